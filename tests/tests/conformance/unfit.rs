//! Those of Kubernetes' tests that need what a machine may lack. None is a conformance test.

use std::process::Command;

/// Tests that cannot pass on some machines: their names, what the shell can do where they can, and what is lacking elsewhere.
const UNFIT: &[(&str, &str, &str)] = &[
    (
        "PrivilegedPod should enable privileged commands",
        "unshare -n ip link add dummy1 type dummy",
        "the kernel has no dummy interfaces",
    ),
    (
        r"PLR guaranteed qos .*(cpu & mem restart.* resizing (cpu|mem|only)|\] cpu restart resizing (only pod-level )?cpu|\] mem restart resizing (mem|cpu &|only pod-level mem))",
        "echo -998 > /proc/self/oom_score_adj",
        "root may not protect processes from the kernel's choice when memory is short (CAP_SYS_RESOURCE)",
    ),
    (
        "should be able to pull from private registry with secret",
        "false",
        "the private registry is one of Kubernetes' project, whose password it names",
    ),
];

/// The names of those that cannot pass here.
pub fn here() -> Vec<&'static str> {
    let is_fit = |script: &str| {
        let tried = Command::new("sh").args(["-c", script]).output();
        tried.expect("a shell starts").status.success()
    };
    let lacking = UNFIT.iter().filter(|(_, script, _)| !is_fit(script));
    lacking
        .inspect(|(name, _, why)| println!("left out: {name}: {why}"))
        .map(|(name, ..)| *name)
        .collect()
}
