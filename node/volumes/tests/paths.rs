//! Volumes that name a path of the node, and those that this node does not have.

use std::fs;
use std::process::Command;

use protocol::volumes::{Source, Volumes};
use serde_json::{Value, json};

use crate::machine::{Machine, pod, wants};

fn volume(spec: Value) -> Value {
    json!({"metadata": {"name": "pv"}, "spec": spec})
}

#[tokio::test]
async fn a_path_is_used_as_it_is_and_never_deleted() {
    let machine = Machine::new();
    let node = machine.start().await;
    let path = machine.path("data");
    let host = volume(json!({"hostPath": {"path": path}}));
    assert_eq!(node.publish(&pod("a"), &wants(&host)).await.unwrap().path, path);
    fs::write(path.join("row"), "1").unwrap();
    let local = volume(json!({"local": {"path": path}}));
    let mut wanted = wants(&local);
    wanted.read_only = true;
    assert!(node.publish(&pod("b"), &wanted).await.unwrap().read_only);
    for name in ["a", "b"] {
        node.unpublish(&pod(name).uid).await.unwrap();
    }
    assert_eq!(fs::read_to_string(path.join("row")).unwrap(), "1");
}

#[tokio::test]
async fn what_cannot_be_is_refused_with_its_reason() {
    let machine = Machine::new();
    let node = machine.start().await;
    let file = machine.path("file");
    fs::write(&file, "").unwrap();
    for (spec, words) in [
        (
            json!({"local": {"path": machine.path("absent")}}),
            "No such file or directory",
        ),
        (json!({"local": {"path": file}}), "is not a directory"),
        (
            json!({"hostPath": {"path": file, "type": "Directory"}}),
            "is not Directory",
        ),
        (json!({"hostPath": {"path": "relative"}}), "must be absolute"),
        (
            json!({"hostPath": {"path": file}, "volumeMode": "Block"}),
            "is not a block device",
        ),
        (json!({"rbd": {}}), "no volumes of the kind rbd"),
    ] {
        let refused = node
            .publish(&pod("a"), &wants(&volume(spec.clone())))
            .await
            .unwrap_err();
        assert!(refused.to_string().contains(words), "{spec}: {refused}");
        assert_eq!(refused.reason(), "FailedMount");
    }
    // What never was there is taken away at once.
    node.unpublish(&pod("a").uid).await.unwrap();
    assert!(node.published().is_empty());
    let mut inline = wants(&Value::Null);
    inline.source = Source::Inline(json!({"name": "v", "flexVolume": {}}));
    assert!(
        node.publish(&pod("a"), &inline)
            .await
            .unwrap_err()
            .to_string()
            .contains("flexVolume")
    );
}

/// A file as a disk.
struct Disk(String);

impl Drop for Disk {
    fn drop(&mut self) {
        let _ = Command::new("losetup").args(["--detach", &self.0]).status();
    }
}

#[tokio::test]
async fn a_disk_is_formatted_only_when_it_is_blank() {
    let machine = Machine::new();
    let node = machine.start().await;
    fs::File::create(machine.path("disk"))
        .unwrap()
        .set_len(16 << 20)
        .unwrap();
    let attached = Command::new("losetup")
        .args(["--find", "--show"])
        .arg(machine.path("disk"))
        .output()
        .unwrap();
    let disk = Disk(String::from_utf8(attached.stdout).unwrap().trim().to_owned());
    let local = |file_system: &str| {
        wants(&volume(
            json!({"local": {"path": disk.0, "fsType": file_system}, "mountOptions": ["noexec"]}),
        ))
    };
    let mounts = || fs::read_to_string("/proc/self/mounts").unwrap();

    let mut reads = local("");
    reads.read_only = true;
    let refused = node.publish(&pod("reads"), &reads).await.unwrap_err().to_string();
    assert!(refused.contains("it has no file system"), "{refused}");

    let first = node.publish(&pod("a"), &local("")).await.unwrap().path;
    assert!(mounts().contains(&format!("{} {} ext4 rw,noexec", disk.0, first.display())));
    fs::write(first.join("row"), "1").unwrap();
    node.unpublish(&pod("a").uid).await.unwrap();
    assert!(!mounts().contains(first.to_str().unwrap()));

    node.publish(&pod("other"), &local("xfs")).await.unwrap_err();
    let second = node.publish(&pod("b"), &local("ext4")).await.unwrap().path;
    assert_eq!(fs::read_to_string(second.join("row")).unwrap(), "1");
    node.unpublish(&pod("b").uid).await.unwrap();
}
