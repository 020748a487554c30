//! Volumes on the node's own disk: data outlive pods and node processes, and go with their object alone.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};

use protocol::Key;
use protocol::volumes::node_disk::{FINALIZER, MADE_BYTES, PROBLEM};
use protocol::volumes::{FsGroup, VolumeError, Volumes};
use serde_json::{Value, json};

use crate::machine::{Machine, is_there, on_disk, pod, until, wants};

fn key() -> Key {
    Key::new("persistentvolumes", "", "pvc-1")
}

/// Marks the volume as deleted, after its claim.
async fn delete(machine: &Machine) {
    machine
        .change(&key(), |value| {
            value["status"]["phase"] = json!("Released");
            value["metadata"]["deletionTimestamp"] = json!("2026-01-01T00:00:00Z");
            value["metadata"]["deletionGracePeriodSeconds"] = json!(0);
        })
        .await;
}

#[tokio::test]
async fn data_outlive_the_pod_and_the_node_process_and_go_with_the_volume() {
    let machine = Machine::new();
    let volume = machine.put(&key(), on_disk("1Gi", "Delete")).await;
    let node = machine.start().await;
    let first = node.publish(&pod("a"), &wants(&volume)).await.unwrap();
    fs::write(first.path.join("row"), "1").unwrap();
    assert_eq!(
        machine.get(&key()).await.unwrap()["metadata"]["annotations"][MADE_BYTES],
        "1073741824"
    );
    drop(node);

    let node = machine.start().await;
    assert_eq!(
        node.published()[0].published.as_ref(),
        Some(&first),
        "the next node process knows it"
    );
    assert_eq!(node.publish(&pod("a"), &wants(&volume)).await.unwrap(), first);
    assert!(node.usage(&pod("a").uid).await["v"].capacity_bytes > 0);
    // Its object is deleted under the pod: the data wait for the pod's end.
    delete(&machine).await;
    node.unpublish(&pod("b").uid).await.unwrap();
    assert_eq!(fs::read_to_string(first.path.join("row")).unwrap(), "1");
    node.unpublish(&pod("a").uid).await.unwrap();
    until("the volume is gone", || async { machine.get(&key()).await.is_none() }).await;
    assert!(!is_there(&first.path) && node.published().is_empty());
}

#[tokio::test]
async fn data_stay_when_the_policy_says_so_and_are_had_again_by_their_name() {
    let machine = Machine::new();
    let volume = machine.put(&key(), on_disk("1Gi", "Retain")).await;
    let node = machine.start().await;
    let published = node.publish(&pod("a"), &wants(&volume)).await.unwrap();
    fs::write(published.path.join("row"), "1").unwrap();
    node.unpublish(&pod("a").uid).await.unwrap();
    delete(&machine).await;
    until("the object is gone", || async { machine.get(&key()).await.is_none() }).await;
    assert!(is_there(&published.path.join("row")));

    let again = machine.put(&key(), on_disk("1Gi", "Retain")).await;
    let published = node.publish(&pod("b"), &wants(&again)).await.unwrap();
    assert_eq!(fs::read_to_string(published.path.join("row")).unwrap(), "1");
}

#[tokio::test]
async fn a_volume_that_is_lost_is_not_taken_for_a_new_one() {
    let machine = Machine::new();
    let stale = machine.put(&key(), on_disk("1Gi", "Delete")).await;
    let node = machine.start().await;
    node.publish(&pod("a"), &wants(&stale)).await.unwrap();
    node.unpublish(&pod("a").uid).await.unwrap();
    fs::remove_dir_all(machine.path("volumes/disk/pvc-1")).unwrap();
    // Also for a pod's actor that read the object before.
    let refused = node.publish(&pod("b"), &wants(&stale)).await.unwrap_err();
    assert!(
        matches!(&refused, VolumeError::Failed(text) if text.contains("not there any more")),
        "{refused}"
    );

    let mut elsewhere = stale;
    elsewhere["spec"]["csi"]["volumeAttributes"]["node"] = json!("n2");
    let refused = node.publish(&pod("b"), &wants(&elsewhere)).await.unwrap_err();
    assert!(refused.to_string().contains("on the disk of node n2"), "{refused}");
}

#[tokio::test]
async fn what_a_kill_left_half_done_is_finished_or_removed() {
    let machine = Machine::new();
    let disk = machine.path("volumes/disk");
    for (leftover, part) in [(".new.pvc-1", "data"), (".gone.pvc-0", "data")] {
        fs::create_dir_all(disk.join(leftover).join(part)).unwrap();
        fs::write(disk.join(leftover).join(part).join("row"), "old").unwrap();
    }
    let volume = machine.put(&key(), on_disk("1Gi", "Delete")).await;
    let node = machine.start().await;
    let published = node.publish(&pod("a"), &wants(&volume)).await.unwrap();
    assert_eq!(fs::read_dir(&published.path).unwrap().count(), 0, "it begins empty");
    until("nothing is left over", || async {
        fs::read_dir(&disk).unwrap().count() == 1
    })
    .await;
}

#[tokio::test]
async fn a_volume_grows_with_its_object() {
    let machine = Machine::new();
    let volume = machine.put(&key(), on_disk("1Gi", "Delete")).await;
    let node = machine.start().await;
    node.publish(&pod("a"), &wants(&volume)).await.unwrap();
    machine
        .change(&key(), |value| value["spec"]["capacity"]["storage"] = json!("2Gi"))
        .await;
    until("it is told", || async {
        machine.get(&key()).await.unwrap()["metadata"]["annotations"][MADE_BYTES] == "2147483648"
    })
    .await;
}

#[tokio::test]
async fn files_belong_to_the_pods_group_once() {
    let machine = Machine::new();
    let volume = machine.put(&key(), on_disk("1Gi", "Delete")).await;
    let node = machine.start().await;
    let mut wanted = wants(&volume);
    let path = node.publish(&pod("a"), &wanted).await.unwrap().path;
    fs::create_dir(path.join("sub")).unwrap();
    fs::write(path.join("sub/file"), "x").unwrap();
    fs::set_permissions(path.join("sub/file"), fs::Permissions::from_mode(0o600)).unwrap();
    std::os::unix::fs::symlink("/etc/hostname", path.join("link")).unwrap();
    let outside = fs::metadata("/etc/hostname").unwrap().gid();
    node.unpublish(&pod("a").uid).await.unwrap();

    wanted.fs_group = Some(FsGroup {
        group: 4711,
        only_on_root_mismatch: true,
    });
    node.publish(&pod("b"), &wanted).await.unwrap();
    let facts = |name: &str| {
        let facts = fs::symlink_metadata(path.join(name)).unwrap();
        (facts.gid(), facts.mode() & 0o7777)
    };
    assert_eq!(
        (facts("sub/file"), facts("").0, facts("sub").1 & 0o2070),
        ((4711, 0o660), 4711, 0o2070)
    );
    assert_eq!(fs::metadata("/etc/hostname").unwrap().gid(), outside);
    // Its root belongs to the group: the rest is left as a pod has made it.
    fs::set_permissions(path.join("sub/file"), fs::Permissions::from_mode(0o600)).unwrap();
    node.publish(&pod("c"), &wanted).await.unwrap();
    assert_eq!(facts("sub/file").1, 0o600);
}

#[tokio::test]
async fn a_block_volume_is_a_device_that_keeps_its_bytes() {
    let machine = Machine::new();
    let mut value = on_disk("8Mi", "Delete");
    value["spec"]["volumeMode"] = json!("Block");
    let volume: Value = machine.put(&key(), value).await;
    let node = machine.start().await;
    let first = node.publish(&pod("a"), &wants(&volume)).await.unwrap();
    assert!(first.is_block);
    fs::write(&first.path, "written").unwrap();
    assert_eq!(
        node.publish(&pod("b"), &wants(&volume)).await.unwrap().path,
        first.path,
        "one device for all"
    );
    node.unpublish(&pod("a").uid).await.unwrap();
    node.unpublish(&pod("b").uid).await.unwrap();
    let again = node.publish(&pod("c"), &wants(&volume)).await.unwrap();
    assert_eq!(&fs::read(&again.path).unwrap()[..7], b"written");
    machine
        .change(&key(), |value| value["spec"]["capacity"]["storage"] = json!("16Mi"))
        .await;
    until("the device has grown", || async {
        fs::read(&again.path).unwrap().len() == 16 << 20
    })
    .await;
    node.unpublish(&pod("c").uid).await.unwrap();
    delete(&machine).await;
    until("the volume is gone", || async { machine.get(&key()).await.is_none() }).await;
    assert!(!machine.path("volumes/disk/pvc-1").exists());
    assert_eq!(volume["metadata"]["finalizers"], json!([FINALIZER]));
}

#[tokio::test]
async fn a_reset_takes_mounts_and_devices_away_and_leaves_data() {
    let machine = Machine::new();
    let mut value = on_disk("8Mi", "Delete");
    value["spec"]["volumeMode"] = json!("Block");
    let volume: Value = machine.put(&key(), value).await;
    let node = machine.start().await;
    let device = node.publish(&pod("a"), &wants(&volume)).await.unwrap().path;
    fs::write(&device, "written").unwrap();
    let mounted = machine.path("kubelet/pods/uid-of-a/volumes/v");
    fs::create_dir_all(&mounted).unwrap();
    let mount = std::process::Command::new("mount")
        .args(["-t", "tmpfs", "tmpfs"])
        .arg(&mounted)
        .status();
    assert!(mount.unwrap().success());
    fs::write(mounted.join("file"), "").unwrap();
    drop(node);
    volumes::release_all(&machine.settings()).await.unwrap();
    assert!(!mounted.join("file").exists());
    let backing = std::path::Path::new("/sys/block")
        .join(device.file_name().unwrap())
        .join("loop/backing_file");
    let is_busy = || fs::read_to_string(&backing).is_ok_and(|file| file.contains("pvc-1"));
    until("the device is free", || async { !is_busy() }).await;
    let block = fs::read(machine.path("volumes/disk/pvc-1/block")).unwrap();
    assert_eq!(&block[..7], b"written");
    assert!(machine.start().await.published().is_empty());
}

/// A machine whose disk is a Btrfs in a file, and what unmounts it.
struct OnBtrfs(Machine);

impl OnBtrfs {
    fn new() -> OnBtrfs {
        let machine = Machine::new();
        let (image, disk) = (machine.path("image"), machine.path("volumes"));
        fs::File::create(&image).unwrap().set_len(256 << 20).unwrap();
        fs::create_dir(&disk).unwrap();
        run("mkfs.btrfs", &["--quiet".as_ref(), image.as_os_str()]);
        run(
            "mount",
            &["-o".as_ref(), "loop".as_ref(), image.as_os_str(), disk.as_os_str()],
        );
        OnBtrfs(machine)
    }
}

impl Drop for OnBtrfs {
    fn drop(&mut self) {
        run("umount", &["--lazy".as_ref(), self.0.path("volumes").as_os_str()]);
    }
}

fn run(program: &str, arguments: &[&std::ffi::OsStr]) {
    let output = std::process::Command::new(program).args(arguments).output().unwrap();
    assert!(
        output.status.success(),
        "{program}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
}

/// A volume that begins with the data of `pvc-1`.
fn copy() -> Value {
    let mut copy = on_disk("2Gi", "Delete");
    copy["spec"]["csi"]["volumeHandle"] = json!("pvc-2");
    copy["spec"]["csi"]["volumeAttributes"]["copy-of"] = json!("pvc-1");
    copy
}

#[tokio::test]
async fn a_subvolume_is_copied_at_once_while_its_pod_writes_and_before_it_goes() {
    let disk = OnBtrfs::new();
    let machine = &disk.0;
    let original = machine.put(&key(), on_disk("1Gi", "Delete")).await;
    let node = machine.start().await;
    let first = node.publish(&pod("a"), &wants(&original)).await.unwrap();
    fs::write(first.path.join("row"), "1").unwrap();
    fs::set_permissions(&first.path, fs::Permissions::from_mode(0o750)).unwrap();

    let other = Key::new("persistentvolumes", "", "pvc-2");
    machine.put(&other, copy()).await;
    until("the copy is made without a pod", || async {
        let copy = machine.get(&other).await.unwrap();
        copy["metadata"]["annotations"][MADE_BYTES] == "2147483648"
    })
    .await;
    fs::write(first.path.join("row"), "2").unwrap();
    node.unpublish(&pod("a").uid).await.unwrap();
    delete(machine).await;
    until("the original is gone", || async { machine.get(&key()).await.is_none() }).await;
    assert!(!is_there(&first.path));
    let copy = machine.get(&other).await.unwrap();
    let second = node.publish(&pod("b"), &wants(&copy)).await.unwrap();
    assert_eq!(fs::read_to_string(second.path.join("row")).unwrap(), "1");
    assert_eq!(fs::metadata(&second.path).unwrap().mode() & 0o777, 0o750);
}

/// A volume whose files can share blocks, and that is no subvolume.
#[tokio::test]
async fn a_directory_is_copied_when_nobody_writes_to_it_and_stays_until_then() {
    let disk = OnBtrfs::new();
    let machine = &disk.0;
    fs::create_dir_all(machine.path("volumes/disk/pvc-1/data")).unwrap();
    let original = machine.put(&key(), on_disk("1Gi", "Delete")).await;
    let node = machine.start().await;
    let first = node.publish(&pod("a"), &wants(&original)).await.unwrap();
    fs::write(first.path.join("row"), "1").unwrap();
    fs::set_permissions(&first.path, fs::Permissions::from_mode(0o750)).unwrap();

    let copy = machine.put(&Key::new("persistentvolumes", "", "pvc-2"), copy()).await;
    let refused = node.publish(&pod("b"), &wants(&copy)).await.unwrap_err();
    assert!(
        matches!(&refused, VolumeError::Waiting(text) if text.contains("when no pod has it")),
        "{refused:?}"
    );
    let told = |key: Key| async move { machine.get(&key).await.unwrap()["metadata"]["annotations"][PROBLEM].clone() };
    until("the copy says why it is not there", || async {
        let problem = told(Key::new("persistentvolumes", "", "pvc-2")).await;
        problem.as_str().is_some_and(|text| text.contains("when no pod has it"))
    })
    .await;
    delete(machine).await;
    until("the original says why it stays", || async {
        told(key()).await.is_string()
    })
    .await;
    node.unpublish(&pod("a").uid).await.unwrap();
    let second = node.publish(&pod("b"), &wants(&copy)).await.unwrap();
    assert_eq!(fs::read_to_string(second.path.join("row")).unwrap(), "1");
    assert_eq!(fs::metadata(&second.path).unwrap().mode() & 0o777, 0o750);
    until("the original is gone", || async { machine.get(&key()).await.is_none() }).await;
    assert!(!is_there(&first.path));
}

#[tokio::test]
async fn a_disk_that_cannot_share_blocks_makes_no_copies_and_says_what_does() {
    let machine = Machine::new();
    let original = machine.put(&key(), on_disk("1Gi", "Delete")).await;
    let copy = machine.put(&Key::new("persistentvolumes", "", "pvc-2"), copy()).await;
    let node = machine.start().await;
    let first = node.publish(&pod("a"), &wants(&original)).await.unwrap();
    fs::write(first.path.join("row"), "1").unwrap();
    node.unpublish(&pod("a").uid).await.unwrap();
    let refused = node.publish(&pod("b"), &wants(&copy)).await.unwrap_err().to_string();
    assert!(refused.contains("Btrfs, or on XFS with reflink=1"), "{refused}");
    assert!(
        !is_there(&machine.path("volumes/disk/pvc-2")),
        "no half of a copy is left"
    );
}
