//! Kubernetes' own tests, unmodified, at the version that `go.mod` pins, by several processes at once against a cluster of three nodes.
//! Each test here is one of their lists. All of `official` must pass, and of the others all but those in `unfit`. Runs only when it is
//! named (`cargo xtask test --suite conformance [LIST]`), since the tests take half an hour to compile at first.
//! `ACTORIUM_CONFORMANCE_RUN=REGEX` runs the tests whose name fits instead of the lists.
//! `ACTORIUM_CONFORMANCE_PROCESSES=N` runs so many at a time; an optimized program can bear more of them.

mod unfit;

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use serde_json::Value;
use tests::registry::Registry;
use tests::{Cluster, NodeOptions};

/// What makes a cluster conformant.
const OFFICIAL: &str = r"\[Conformance\]";

/// Set for the process that runs a list.
const IS_APART: &str = "ACTORIUM_CONFORMANCE_APART";

/// Tests at a time for each processor. Most wait for something most of the time; more of them starve the nodes.
const PROCESSES_EACH: usize = 2;

/// What is read of a report: a test and how it ended.
struct Outcome {
    name: String,
    state: String,
    message: String,
    log: String,
}

/// Runs the tests whose name fits, and returns how they ended.
fn run(cluster: &Cluster, (pattern, skipped): (&str, &[&str]), directory: &Path) -> Vec<Outcome> {
    let program = |variable: &str| {
        std::env::var_os(variable).unwrap_or_else(|| {
            panic!("{variable} is not set: run `cargo xtask test --suite conformance`, which compiles the tests")
        })
    };
    let report = directory.join("report.json");
    let processes = match std::env::var("ACTORIUM_CONFORMANCE_PROCESSES") {
        Ok(number) => number.parse().expect("ACTORIUM_CONFORMANCE_PROCESSES is a number"),
        Err(_) => std::thread::available_parallelism().map_or(1, usize::from) * PROCESSES_EACH,
    };
    let mut command = Command::new(program("ACTORIUM_GINKGO"));
    command
        .current_dir(directory)
        .args(["--no-color", "--succinct", "--timeout=2h"])
        // Else nobody reads the last words of a process that panics.
        .arg("--output-interceptor-mode=none")
        .arg(format!("--procs={processes}"))
        .arg(format!("--focus={pattern}"))
        .arg("--json-report=report.json");
    if !skipped.is_empty() {
        command.arg(format!("--skip={}", skipped.join("|")));
    }
    command
        .arg(program("ACTORIUM_CONFORMANCE_SUITE"))
        .args([
            "--",
            "--provider=skeleton",
            "--disable-log-dump",
            "--allowed-not-ready-nodes=0",
        ])
        .arg(format!("--kubeconfig={}", cluster.kubeconfig(0).display()))
        .arg(format!("--kubectl-path={}", program("ACTORIUM_KUBECTL").display()))
        .arg(format!("--report-dir={}", directory.display()));
    let status = command.status().expect("the tests run");
    let report =
        std::fs::read(&report).unwrap_or_else(|error| panic!("no report ({error}); the run ended with {status}"));
    let report: Value = serde_json::from_slice(&report).expect("the report is JSON");
    let suites = report.as_array().into_iter().flatten();
    let specs = suites.flat_map(|suite| suite["SpecReports"].as_array().into_iter().flatten());
    // What was not chosen is told as skipped, too, but without a reason.
    let ran = specs.filter(|spec| spec["State"] != "skipped" || spec["Failure"].is_object());
    let ran = ran.filter(|spec| spec["LeafNodeType"] == "It" || spec["State"] != "passed");
    ran.map(outcome).collect()
}

fn outcome(spec: &Value) -> Outcome {
    let containers = spec["ContainerHierarchyTexts"].as_array().into_iter().flatten();
    let words = containers.chain([&spec["LeafNodeText"]]).filter_map(Value::as_str);
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    Outcome {
        name: words.collect::<Vec<_>>().join(" "),
        state: text(&spec["State"]),
        message: text(&spec["Failure"]["Message"]),
        log: text(&spec["CapturedGinkgoWriterOutput"]),
    }
}

/// Runs the present test once more as a machine of its own, with its own first process and mounts. Tests of volumes run commands in the mounts
/// of process 1, which must be the nodes' and not those of whoever runs the suite.
fn apart(list: &str) {
    static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
    let _turn = ONE_AT_A_TIME.lock().unwrap_or_else(PoisonError::into_inner);
    // Names are made of the process's number, which is this one's there. The shell stays, to reap orphans.
    let first = format!(
        r#"mount --make-rshared / && echo {} > /proc/sys/kernel/ns_last_pid && "$@"; exit $?"#,
        std::process::id() - 1
    );
    let status = Command::new("unshare")
        .args(["--pid", "--kill-child", "--mount-proc", "bash", "-c", &first, "init"])
        .arg(std::env::current_exe().expect("this program"))
        .args([list, "--exact", "--nocapture"])
        .env(IS_APART, "1")
        .status();
    assert!(
        status.expect("`unshare` (util-linux) runs").success(),
        "what failed stands above"
    );
}

#[test]
fn official() {
    passes("official", OFFICIAL);
}

#[test]
fn node() {
    passes("node", r"\[NodeConformance\]");
}

#[test]
fn workloads() {
    passes("workloads", r"\[sig-(apps|scheduling)\]");
}

#[test]
fn autoscaling() {
    passes("autoscaling", r"\[sig-autoscaling\]");
}

#[test]
fn local_volumes() {
    passes("local_volumes", r"PersistentVolumes-local");
}

fn passes(list: &str, pattern: &str) {
    let chosen = std::env::var("ACTORIUM_CONFORMANCE_RUN").ok();
    if chosen.is_some() && pattern != OFFICIAL {
        return;
    }
    if std::env::var_os(IS_APART).is_none() {
        return apart(list);
    }
    let (list, pattern, skipped) = match &chosen {
        Some(chosen) => ("chosen", chosen.as_str(), unfit::here()),
        None if pattern == OFFICIAL => (list, pattern, Vec::new()),
        None => (list, pattern, [unfit::here(), vec![OFFICIAL]].concat()),
    };
    let mut cluster = Cluster::empty(47);
    // Tests that pull always ask here, and no registry elsewhere.
    let registry = Registry::start(cluster.directory(), cluster.free_address());
    registry.push_all(&tests::cluster::images());
    let mirrors = cluster.directory().join("registries.yaml");
    let text = format!("mirrors: {{\"*\": {{endpoint: [\"http://{}\"]}}}}\n", registry.address);
    std::fs::write(&mirrors, text).expect("the cluster's directory can be written");
    for index in 0..3 {
        cluster.add(NodeOptions {
            arguments: vec!["--registries-file".to_owned(), mirrors.display().to_string()],
            ..NodeOptions::default()
        });
        cluster.import_images(index);
        cluster.kubectl(index); // the kubeconfig is there when this returns
    }
    let directory = PathBuf::from(std::env::var_os("ACTORIUM_REPORTS").expect("xtask names a folder")).join(list);
    let _ = std::fs::remove_dir_all(&directory); // the reports of the last run, if there was one
    std::fs::create_dir_all(&directory).expect("reports can be written");
    let outcomes = run(&cluster, (pattern, &skipped), &directory);
    for index in 0..3 {
        std::fs::write(directory.join(format!("node-{index}.log")), cluster.log(index))
            .expect("reports can be written");
    }
    let (passed, skipped) = report(&outcomes, &directory);
    assert!(
        passed > 0,
        "no test has a name that fits {pattern}, or a process of the run ended early"
    );
    let excused = if pattern == OFFICIAL { 0 } else { skipped };
    assert_eq!(passed + excused, outcomes.len());
    drop((registry, cluster));
    // The process that started this one counts the test.
    std::process::exit(0);
}

/// Writes the log and says how it went. Returns how many tests passed, and how many found that they are for another kind of cluster.
fn report(outcomes: &[Outcome], directory: &Path) -> (usize, usize) {
    let mut whole = String::new();
    for Outcome {
        name,
        state,
        message,
        log,
    } in outcomes
    {
        let _ = writeln!(whole, "{state} {name}\n{log}{message}");
        if state != "passed" {
            println!("{state} {name}\n    {message}");
        }
    }
    std::fs::write(directory.join("e2e.log"), whole).expect("reports can be written");
    let [passed, skipped] =
        ["passed", "skipped"].map(|state| outcomes.iter().filter(|outcome| outcome.state == state).count());
    println!("junit_01.xml and e2e.log are in {}", directory.display());
    println!(
        "{passed} passed, {} failed, {skipped} skipped",
        outcomes.len() - passed - skipped
    );
    (passed, skipped)
}
