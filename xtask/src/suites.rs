//! `cargo xtask test`: all tests, or one suite, with everything that they need in place.
//!
//! `.ci/run` and people call it. A suite is a test target of the crates `tests` and `fuzz`. One that has `required-features` in
//! its manifest is left out of the plain run and runs only when it is named, with those features.

use crate::images::guest;
use crate::programs::Program;
use crate::system_packages::{self, Purpose};
use crate::workspace::{Target, Workspace, cargo_command};
use crate::{clients, command, go, images, programs, release, up};
use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Which tests to run.
#[derive(Debug, Args)]
pub struct TestArguments {
    /// Run this suite only; `--list` names them.
    #[arg(long, value_name = "NAME")]
    suite: Option<String>,
    /// Test this program, such as an optimized one, instead of the one that is built with the tests.
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// List the suites and run nothing.
    #[arg(long)]
    list: bool,
    /// Run only the tests whose name contains this.
    filter: Option<String>,
}

/// The suite of fuzz targets, and what says how many seconds each of them takes. In the plain run it is a few.
const FUZZ: &str = "fuzz";
const FUZZ_SECONDS: &str = "ACTORIUM_FUZZ_SECONDS";

/// The suite of Go's clients, which are compiled for it alone.
const GO: &str = "go";

/// The suite of Kubernetes' own conformance tests, which are compiled for it alone, and so are the programs in their images.
const CONFORMANCE: &str = "conformance";

/// The suite of CSI drivers' sidecars, which need the kinds of snapshots.
const CSI: &str = "csi";
const SNAPSHOTS: &str = "github.com/kubernetes-csi/external-snapshotter/client/v8";

/// The campaign of faults, whose histories a program in Go judges.
const FAULTS: &str = "faults";

/// The suite that upgrades a cluster, and what names the program with which it begins.
const UPGRADE: &str = "upgrade";
const UPGRADE_FROM: &str = "ACTORIUM_UPGRADE_FROM";

/// The suite that asks kube-apiserver itself, which is compiled for it alone.
const REFERENCE: &str = "reference";

/// The suite of Kubernetes' own device plugin and DRA driver, which are compiled for it alone.
const DEVICES: &str = "devices";

/// The suite that runs other tests on a machine of its own, whose kernel has cgroups of version 2 alone.
const CGROUP2: &str = "cgroup2";

/// Those tests: targets of this workspace, and what is left out of each, since the guest does not have it.
const IN_GUEST: [(&str, &[&str]); 3] = [
    ("apparmor", &[]),
    ("confinement", &[]),
    ("runtime_tests", &["oci_runtime", "another_runtime"]),
];

/// The one of them whose node runs as if in a privileged container.
const CONTAINED: &str = "apparmor";

/// How many times as long as usual tests wait there: all is emulated.
const PATIENCE: &str = "10";

/// How many seeds of each scenario the simulation takes, and which one alone.
const SEEDS_CHOSEN: [&str; 2] = ["SIMULATION_RUNS", "SIMULATION_SEED"];

/// The module that pins Kubernetes, for all suites that take programs of it.
const KUBERNETES: &str = "tests/tests/conformance";

/// Runs the tests that were asked for.
pub fn run(workspace: &Workspace, arguments: &TestArguments) -> Result<()> {
    let suites = suites(
        &workspace.package("tests")?.targets,
        &workspace.package("fuzz")?.targets,
    );
    if arguments.list {
        for suite in &suites {
            let note = if suite.required_features.is_empty() {
                "in the plain run"
            } else {
                "only when named"
            };
            println!("{:<24} {note}", suite.name);
        }
        return Ok(());
    }
    let selection = selection(&suites, arguments)?;
    let named = |path: &PathBuf| {
        path.canonicalize()
            .with_context(|| format!("there is no {}", path.display()))
    };
    let binary = arguments.binary.as_ref().map(named).transpose()?;
    system_packages::ensure(&[Purpose::Build, Purpose::Run, Purpose::Test])?;
    let clients = clients::ensure(workspace)?;
    images::run(workspace, false, false)?;
    let built = up::build(workspace, &selection)?;
    let mut test = cargo_command(workspace)?;
    test.env("ACTORIUM_BIN", binary.unwrap_or(built))
        .env("ACTORIUM_IMAGES", images::directory(workspace))
        .env("ACTORIUM_KUBECTL", clients.kubectl)
        .env("ACTORIUM_HELM", clients.helm)
        .env("ACTORIUM_PYTHON", clients.python)
        .env("ACTORIUM_JAVASCRIPT_CLIENT", clients.javascript)
        .env("ACTORIUM_REGISTRY", clients.registry);
    if !SEEDS_CHOSEN.iter().any(|variable| std::env::var_os(variable).is_some()) {
        test.env(SEEDS_CHOSEN[0], "150");
    }
    // Of the suites of the plain run, one needs something of its own.
    equip(workspace, arguments.suite.as_deref().unwrap_or(FAULTS), &mut test)?;
    if let Some(images) = own_images(workspace, arguments.suite.as_deref())? {
        test.env("ACTORIUM_IMAGES", images);
    }
    let mut words: Vec<String> = arguments.filter.iter().cloned().collect();
    if arguments.suite.is_some() {
        // A suite prints what it measured.
        words.push("--nocapture".to_owned());
    }
    let mut programs = programs::built(workspace, &selection)?;
    if arguments.suite.as_deref() == Some(CGROUP2) {
        programs = build_guest(workspace, programs, arguments.filter.as_deref(), &mut test)?;
        // The filter is about the tests that run there.
        words.drain(..arguments.filter.iter().len());
    }
    programs::run(programs, &test, &words)?;
    if arguments.suite.is_none() {
        // The examples in the documentation of functions.
        let words = arguments.filter.iter();
        command::run(test.args(["test", "--quiet", "--workspace", "--doc"]).args(words))?;
    }
    Ok(())
}

/// Compiles and builds what a suite alone needs, and tells the tests where it is.
fn equip(workspace: &Workspace, suite: &str, test: &mut Command) -> Result<()> {
    match suite {
        GO => {
            let program = workspace.target.join("clients/go-suite");
            println!("compiling Go's clients (the first time takes minutes)");
            go::tests(&workspace.root.join("tests/tests/go"), ".", &program, &[])?;
            test.env("ACTORIUM_GO_SUITE", program);
        }
        CONFORMANCE => {
            let programs = ConformancePrograms::ensure(workspace)?;
            test.env("ACTORIUM_IMAGES", programs.images)
                .env("ACTORIUM_CONFORMANCE_SUITE", programs.suite)
                .env("ACTORIUM_REPORTS", workspace.target.join(CONFORMANCE).join("reports"))
                .env("ACTORIUM_GINKGO", programs.runner);
        }
        REFERENCE => {
            println!("compiling kube-apiserver (the first time takes many minutes)");
            let module = workspace.root.join(KUBERNETES);
            let directory = workspace.target.join(REFERENCE);
            for (package, name, variable) in [
                ("go.etcd.io/etcd/server/v3", "etcd", "ACTORIUM_ETCD"),
                (
                    "k8s.io/kubernetes/cmd/kube-apiserver",
                    "kube-apiserver",
                    "ACTORIUM_KUBE_APISERVER",
                ),
            ] {
                let program = directory.join(name);
                go::program(&module, package, &program)?;
                test.env(variable, program);
            }
        }
        FAULTS => {
            let program = workspace.target.join("clients/checker");
            go::program(&workspace.root.join("tests/tests/faults/checker"), ".", &program)?;
            test.env("ACTORIUM_CHECKER", program);
        }
        UPGRADE if std::env::var_os(UPGRADE_FROM).is_none() => {
            test.env(UPGRADE_FROM, release::program(workspace)?);
        }
        CSI => {
            let kinds = go::folder(&workspace.root.join("tests/tests/csi"), SNAPSHOTS)?;
            test.env("ACTORIUM_SNAPSHOT_KINDS", kinds.join("config/crd"));
        }
        DEVICES => {
            println!("compiling Kubernetes' device plugin and DRA driver (the first time takes minutes)");
            let module = workspace.root.join(KUBERNETES);
            let images = workspace.target.join(DEVICES);
            images::build(&module.join("devices.toml"), &images, false, false)?;
            test.env("ACTORIUM_IMAGES", images)
                .env("ACTORIUM_KUBERNETES", go::folder(&module, "k8s.io/kubernetes")?);
        }
        FUZZ if std::env::var_os(FUZZ_SECONDS).is_none() => {
            test.env(FUZZ_SECONDS, "60");
        }
        _ => {}
    }
    Ok(())
}

/// Gives the machine of the suite `cgroup2` the programs that run there, and returns the others.
fn build_guest(
    workspace: &Workspace,
    programs: Vec<Program>,
    filter: Option<&str>,
    test: &mut Command,
) -> Result<Vec<Program>> {
    let (here, mut there): (Vec<_>, Vec<_>) = programs
        .into_iter()
        .partition(|program| program.name().ends_with(&format!("/{CGROUP2}")));
    // The short ones first.
    there.sort_by_key(|program| IN_GUEST.iter().position(|(name, _)| program.name().ends_with(name)));
    let mut job = format!("export ACTORIUM_PATIENCE={PATIENCE}\n");
    let mut files = Vec::new();
    for (name, value) in test.get_envs().filter_map(|(name, value)| Some((name, value?))) {
        // Of the clients only kubectl is of use there.
        if ["ACTORIUM_BIN", "ACTORIUM_IMAGES", "ACTORIUM_KUBECTL"]
            .iter()
            .any(|wanted| name == *wanted)
        {
            job.push_str(&format!("export {}={}\n", name.to_string_lossy(), guest::quoted(value)));
            files.push(PathBuf::from(value));
        }
    }
    for program in &there {
        let target = program.name().rsplit('/').next().unwrap_or_default();
        let skipped = IN_GUEST
            .iter()
            .find(|(name, _)| *name == target)
            .map_or(&[][..], |(_, skipped)| skipped);
        let skipped = skipped.iter().flat_map(|name| ["--skip", name]);
        let words: Vec<&str> = ["--nocapture", "--test-threads=2"]
            .into_iter()
            .chain(skipped)
            .chain(filter)
            .collect();
        let lines = guest::run_tests(target, program.file(), program.directory(), &words);
        job.push_str(&if target == CONTAINED {
            guest::contained(&lines)
        } else {
            lines
        });
        files.push(program.file().to_owned());
    }
    // Programs that tests start by the path at which cargo has put them.
    let beside = workspace.program().parent().map(Path::to_owned).unwrap_or_default();
    files.extend(["intruder", "pod-parent-test"].map(|name| beside.join(name)));
    let directory = workspace.target.join(CGROUP2);
    guest::build(&directory, files.iter().map(PathBuf::as_path), &job)?;
    test.env("ACTORIUM_GUEST", directory);
    Ok(here)
}

/// Builds the images of a suite that has recipes beside its code, for it alone, and returns where they are.
fn own_images(workspace: &Workspace, suite: Option<&str>) -> Result<Option<PathBuf>> {
    let Some(suite) = suite.filter(|suite| *suite != CONFORMANCE) else {
        return Ok(None);
    };
    let recipes = workspace.root.join("tests/tests").join(suite).join("images.toml");
    if !recipes.is_file() {
        return Ok(None);
    }
    let directory = workspace.target.join("suites").join(suite);
    images::build(&recipes, &directory, false, false)?;
    Ok(Some(directory))
}

/// What the suite `conformance` runs, all compiled from the module beside it.
struct ConformancePrograms {
    images: PathBuf,
    suite: PathBuf,
    /// Runs the suite in several processes.
    runner: PathBuf,
}

impl ConformancePrograms {
    fn ensure(workspace: &Workspace) -> Result<ConformancePrograms> {
        let module = workspace.root.join(KUBERNETES);
        let directory = workspace.target.join(CONFORMANCE);
        let programs = ConformancePrograms {
            images: directory.join("images"),
            suite: directory.join("e2e.test"),
            runner: directory.join("ginkgo"),
        };
        println!("compiling Kubernetes' conformance tests (the first time takes half an hour)");
        images::build(&module.join("images.toml"), &programs.images, false, false)?;
        // The tests ask themselves which release they are of, which Kubernetes' own build tells them.
        let (major, minor) = kubernetes_release(&std::fs::read_to_string(module.join("go.mod"))?)?;
        let release = [("gitMajor", major), ("gitMinor", minor)]
            .map(|(name, number)| format!("k8s.io/component-base/version.{name}={number}"));
        go::tests(&module, "k8s.io/kubernetes/test/e2e", &programs.suite, &release)?;
        go::program(&module, "github.com/onsi/ginkgo/v2/ginkgo", &programs.runner)?;
        Ok(programs)
    }
}

/// The release that a `go.mod` requires, major and minor.
fn kubernetes_release(go_mod: &str) -> Result<(String, String)> {
    let required = |line: &str| line.trim().strip_prefix("k8s.io/kubernetes v").map(str::to_owned);
    let version = go_mod.lines().find_map(required);
    let parts = version.as_deref().map(|version| version.split('.').collect::<Vec<_>>());
    match parts.as_deref() {
        Some([major, minor, _]) => Ok(((*major).to_owned(), (*minor).to_owned())),
        _ => bail!("the module of the conformance tests requires no release of k8s.io/kubernetes"),
    }
}

/// The test targets, by name.
fn suites<'t>(tests: &'t [Target], fuzz: &'t [Target]) -> Vec<&'t Target> {
    let mut suites: Vec<&Target> = tests
        .iter()
        .chain(fuzz)
        .filter(|target| target.kind.iter().any(|kind| kind == "test"))
        .collect();
    suites.sort_by(|left, right| left.name.cmp(&right.name));
    suites
}

/// The targets that hold what was asked for, as cargo's arguments. The node's binary is built together with them, because the
/// features that tests want of dependencies change how those are compiled for the binary too.
fn selection(suites: &[&Target], arguments: &TestArguments) -> Result<Vec<String>> {
    if let Some(filter) = arguments.filter.as_ref().filter(|filter| filter.starts_with('-')) {
        bail!("`{filter}` is no part of a test's name");
    }
    let Some(name) = &arguments.suite else {
        return Ok(vec!["--tests".to_owned()]);
    };
    let suite = suites.iter().find(|suite| suite.name == *name).ok_or_else(|| {
        let names: Vec<_> = suites.iter().map(|suite| suite.name.as_str()).collect();
        anyhow!("there is no suite `{name}`; there are: {}", names.join(", "))
    })?;
    let features = suite.required_features.iter();
    let guests = IN_GUEST.iter().filter(|_| name == CGROUP2);
    let guests = guests.flat_map(|(target, _)| ["--test".to_owned(), (*target).to_owned()]);
    Ok(["--test".to_owned(), name.clone()]
        .into_iter()
        .chain(guests)
        .chain(features.flat_map(|feature| ["--features".to_owned(), format!("tests/{feature}")]))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn targets() -> Vec<Target> {
        serde_json::from_value(serde_json::json!([
            {"name": "tests", "kind": ["lib"]},
            {"name": "guestbook", "kind": ["test"]},
            {"name": "clients", "kind": ["test"], "required-features": ["slow"]},
        ]))
        .unwrap()
    }

    fn selected(suite: Option<&str>, filter: Option<&str>) -> Result<String> {
        let targets = targets();
        let arguments = TestArguments {
            suite: suite.map(Into::into),
            binary: None,
            list: false,
            filter: filter.map(Into::into),
        };
        selection(&suites(&targets, &[]), &arguments).map(|words| words.join(" "))
    }

    #[test]
    fn the_release_of_the_conformance_tests_is_that_of_their_module() {
        let release = kubernetes_release("require (\n\tk8s.io/api v0.37.3\n\tk8s.io/kubernetes v1.37.3\n)").unwrap();
        assert_eq!(release, ("1".to_owned(), "37".to_owned()));
        assert!(kubernetes_release("require k8s.io/api v0.37.3").is_err());
    }

    #[test]
    fn suites_are_the_test_targets() {
        let targets = targets();
        let names: Vec<_> = suites(&targets[..2], &targets[2..])
            .into_iter()
            .map(|suite| suite.name.as_str())
            .collect();
        assert_eq!(names, ["clients", "guestbook"]);
    }

    #[test]
    fn a_suite_becomes_its_target_and_its_features() {
        for (suite, filter, words) in [
            (None, Some("leader"), "--tests"),
            (Some("guestbook"), Some("leader"), "--test guestbook"),
            (Some("clients"), None, "--test clients --features tests/slow"),
        ] {
            assert_eq!(selected(suite, filter).unwrap(), words);
        }
        assert!(selected(None, Some("--ignored")).is_err());
    }

    #[test]
    fn a_suite_that_does_not_exist_is_refused_with_those_that_do() {
        let error = selected(Some("ghost"), None).unwrap_err().to_string();
        assert!(
            error.contains("ghost") && error.contains("clients, guestbook"),
            "{error}"
        );
    }
}
