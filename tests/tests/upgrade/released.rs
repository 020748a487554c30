//! Every release's data directory opens with all its objects, and its commands and flags are still there. The folders lie in
//! `ACTORIUM_RELEASED`, or beside the repository in `shared/released`.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use regex::Regex;
use serde_json::Value;
use tests::{Cluster, NodeOptions};

fn releases() -> Vec<PathBuf> {
    let beside = || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../shared/released");
    let all = std::env::var_os("ACTORIUM_RELEASED").map_or_else(beside, PathBuf::from);
    let entries = fs::read_dir(&all).into_iter().flatten().flatten();
    let found: Vec<_> = entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect();
    assert!(
        !found.is_empty(),
        "{} has no releases: name their folder in ACTORIUM_RELEASED",
        all.display()
    );
    found
}

#[test]
fn data_directories_open_with_every_object() {
    for release in releases() {
        let mut cluster = Cluster::empty(60);
        let archive = File::open(release.join("data-directory.tar.gz")).unwrap();
        tar::Archive::new(flate2::read::GzDecoder::new(archive))
            .unpack(cluster.directory())
            .unwrap();
        fs::rename(cluster.directory().join("actorium"), cluster.next_data_dir()).unwrap();
        // It names the address of then; the node writes a new one.
        fs::remove_file(cluster.next_data_dir().join("kubeconfig")).unwrap();
        cluster.add(NodeOptions {
            name: Some("solo".to_owned()),
            ..NodeOptions::default()
        });
        let kubectl = cluster.kubectl(0);
        let objects: Vec<Value> = serde_json::from_slice(&fs::read(release.join("objects.json")).unwrap()).unwrap();
        assert!(!objects.is_empty());
        for object in objects {
            let [kind, name, namespace] =
                ["kind", "name", "namespace"].map(|field| object[field].as_str().unwrap_or("default"));
            let found = kubectl.get(&format!("{kind} {name} -n {namespace}"));
            assert_eq!(found["metadata"]["uid"], object["uid"], "{object}");
        }
    }
}

#[test]
fn commands_and_flags_are_still_there() {
    let flags = Regex::new(r"(?m)^ {2,6}((?:-\w, )?--[\w-]+)").unwrap();
    let flags_of = |help: &str| {
        flags
            .captures_iter(help)
            .map(|found| found[1].to_owned())
            .collect::<Vec<_>>()
    };
    for release in releases() {
        for page in fs::read_to_string(release.join("commands.txt"))
            .unwrap()
            .split("$ actorium")
            .skip(1)
        {
            let (words, then) = page.split_once('\n').unwrap();
            let now = Command::new(tests::cluster::binary())
                .args(words.split_whitespace())
                .arg("--help")
                .output()
                .unwrap();
            let now = flags_of(&String::from_utf8_lossy(&now.stdout));
            for flag in flags_of(then) {
                assert!(
                    now.iter().any(|known| known.ends_with(&flag)),
                    "actorium{words} has lost {flag}"
                );
            }
        }
    }
}
