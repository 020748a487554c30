//! Rights beyond capabilities: seccomp profiles of the node's folder, AppArmor, procMount, groups. What this machine cannot give is
//! refused.
#![allow(clippy::disallowed_methods)] // tests measure real time

use std::fs;

use crate::machine::*;
use protocol::runtime::*;

async fn refusal(machine: &Machine, security: SecuritySpec) -> String {
    let sandbox = pod();
    machine.runtime().start_sandbox(&sandbox).await.unwrap();
    let spec = ContainerSpec {
        security,
        ..container("main", "true")
    };
    let result = machine.runtime().start_container(&sandbox.pod.uid, &spec).await;
    machine.runtime().remove_sandbox(&sandbox.pod.uid).await.unwrap();
    match result {
        Err(RuntimeError::Configuration { reason }) => reason,
        other => panic!("{other:?}"),
    }
}

fn with_profile(name: &str) -> SecuritySpec {
    SecuritySpec {
        seccomp_profile: Some(name.into()),
        ..SecuritySpec::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_seccomp_profile_of_the_node_is_applied_or_refused() {
    let machine = Machine::new().await;
    let folder = &machine.config.seccomp_profiles;
    fs::create_dir_all(folder.join("team")).unwrap();
    let profile = serde_json::json!({
        "defaultAction": "SCMP_ACT_ALLOW",
        "architectures": ["SCMP_ARCH_X86_64", "SCMP_ARCH_AARCH64"],
        "syscalls": [
            {"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO", "errnoRet": 95},
            {"names": ["kill"], "action": "SCMP_ACT_ERRNO",
             "args": [{"index": 1, "value": 12, "valueTwo": 0, "op": "SCMP_CMP_EQ"}]},
        ],
    });
    fs::write(folder.join("team/no-mkdir.json"), profile.to_string()).unwrap();
    let script = "mkdir /x; kill -12 $$; trap 'echo usr1' 10; kill -10 $$; unshare -u true && echo unfiltered; \
                  cat /proc/self/status";
    for no_new_privileges in [false, true] {
        let mut spec = container("main", script);
        spec.security = SecuritySpec {
            no_new_privileges,
            capabilities_add: vec!["SYS_ADMIN".into()],
            ..with_profile("team/no-mkdir.json")
        };
        let (_, output) = machine.run_container(spec).await;
        for expected in [
            "can't create directory '/x': Operation not supported",
            "can't kill pid",
            "usr1",
            "unfiltered",
            "Seccomp:\t2",
        ] {
            assert!(output.contains(expected), "{expected:?} is not in {output}");
        }
    }
    fs::write(folder.join("listening.json"), r#"{"defaultAction":"SCMP_ACT_NOTIFY"}"#).unwrap();
    fs::write(folder.join("text.json"), "no JSON").unwrap();
    for (name, reason) in [
        ("absent.json", "cannot load seccomp profile"),
        ("../runtime.json", "relative path"),
        ("listening.json", "SCMP_ACT_NOTIFY"),
        ("text.json", "not a seccomp profile"),
    ] {
        let told = refusal(&machine, with_profile(name)).await;
        assert!(told.contains(reason), "{name}: {told}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_container_never_runs_without_the_apparmor_profile_that_it_names() {
    let machine = Machine::new().await;
    let with = |name: &str| SecuritySpec {
        apparmor_profile: Some(name.into()),
        ..SecuritySpec::default()
    };
    // The machine has no AppArmor, or no such profile.
    let told = refusal(&machine, with("actorium-test-absent")).await;
    assert!(
        told.contains("AppArmor") && told.contains("actorium-test-absent"),
        "{told}"
    );
    let spec = ContainerSpec {
        security: with("unconfined"),
        ..container("main", "echo runs")
    };
    assert_eq!(machine.run_container(spec).await.1, "runs\n");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn proc_is_unmasked_on_request() {
    let machine = Machine::new().await;
    for proc_unmasked in [false, true] {
        let sandbox = SandboxSpec {
            host_users: false,
            ..pod()
        };
        let uid = sandbox.pod.uid.clone();
        machine.runtime().start_sandbox(&sandbox).await.unwrap();
        let mut spec = container(
            "main",
            "[ -c /proc/interrupts ] && echo masked; echo 5 > /proc/sys/kernel/shmmni && cat /proc/sys/kernel/shmmni",
        );
        spec.security.proc_unmasked = proc_unmasked;
        machine.runtime().start_container(&uid, &spec).await.unwrap();
        machine.exit(&uid, "main").await;
        let log = machine.log(&uid, "main").await;
        if proc_unmasked {
            assert_eq!(log, "5\n");
        } else {
            assert!(log.contains("masked") && log.contains("Read-only file system"), "{log}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_images_groups_are_merged_or_left_out() {
    let machine = Machine::new().await;
    for (is_strict, expected) in [(false, "7 1001 1005\n"), (true, "7 1001\n")] {
        let mut spec = container("main", "id -G");
        spec.security = SecuritySpec {
            run_as_user: Some(1000),
            supplemental_groups: vec![7],
            supplemental_groups_strict: is_strict,
            ..SecuritySpec::default()
        };
        let (_, output) = machine.run_container(spec).await;
        let mut groups: Vec<u32> = output.split_whitespace().map(|group| group.parse().unwrap()).collect();
        groups.sort_unstable();
        groups.dedup();
        let groups: Vec<String> = groups.iter().map(u32::to_string).collect();
        assert_eq!(format!("{}\n", groups.join(" ")), expected);
    }
}
