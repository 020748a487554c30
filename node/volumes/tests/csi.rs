//! CSI drivers see a kubelet: they are registered, asked in their order, and asked again after they or the node process have ended.

use std::fs;
use std::sync::Arc;

use devices::CsiDrivers;
use protocol::Key;
use protocol::store::{ListRequest, ObjectStore};
use protocol::volumes::{Source, VolumeError, Volumes};
use serde_json::{Value, json};
use volumes::NodeVolumes;
use volumes::messages::Ability;

use crate::driver::Driver;
use crate::machine::{Machine, pod, until, wants};

pub const NAME: &str = "disk.example.com";
const BYTES: u64 = 2 << 30;

pub fn volume() -> Value {
    json!({
        "metadata": {"name": "pv-1"},
        "spec": {
            "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
            "csi": {
                "driver": NAME, "volumeHandle": "h1", "fsType": "ext4", "volumeAttributes": {"kind": "fast"},
                "nodePublishSecretRef": {"namespace": "d", "name": "key"},
            },
        },
    })
}

pub async fn join(node: &Arc<NodeVolumes>, driver: &Driver) {
    node.join(1, NAME, &driver.socket, &["1.0.0".to_owned()]).await.unwrap();
}

/// A machine with a Node object, where the driver's volumes need no attaching.
pub async fn machine() -> Machine {
    let machine = Machine::new();
    machine
        .put(
            &Key::new("nodes", "", "n1"),
            json!({"apiVersion": "v1", "kind": "Node", "metadata": {}}),
        )
        .await;
    let driver = json!({"metadata": {}, "spec": {
        "attachRequired": false, "podInfoOnMount": true, "volumeLifecycleModes": ["Persistent", "Ephemeral"],
        "tokenRequests": [{"audience": "vault"}],
    }});
    machine
        .put(&Key::new("csidrivers.storage.k8s.io", "", NAME), driver)
        .await;
    let secret = json!({"metadata": {"namespace": "d"}, "data": {"password": "c2VjcmV0"}});
    machine.put(&Key::new("secrets", "d", "key"), secret).await;
    machine
}

#[tokio::test]
async fn a_volume_is_staged_once_and_taken_back_with_its_last_pod() {
    let machine = machine().await;
    let driver = Driver::new(&machine.path(""));
    let node = machine.start().await;
    let missing = node.publish(&pod("a"), &wants(&volume())).await.unwrap_err();
    assert!(
        matches!(&missing, VolumeError::Waiting(text) if text.contains("not found in the list of registered")),
        "{missing}"
    );
    let _program = driver.serve();
    join(&node, &driver).await;

    let published = node.publish(&pod("a"), &wants(&volume())).await.unwrap();
    assert_eq!(
        published.path,
        machine.path("kubelet/pods/uid-of-a/volumes/kubernetes.io~csi/pv-1/mount")
    );
    assert_eq!(driver.taken(), ["NodeStageVolume h1", "NodePublishVolume h1"]);
    let asked = driver.published.lock().unwrap().clone();
    assert_eq!(
        (asked.context["kind"].as_str(), asked.secrets["password"].as_str()),
        ("fast", "secret")
    );
    assert_eq!(asked.context["csi.storage.k8s.io/pod.name"], "a");
    let tokens: Value = serde_json::from_str(&asked.context["csi.storage.k8s.io/serviceAccount.tokens"]).unwrap();
    assert_eq!(tokens["vault"]["token"], "a/default for vault");
    assert_eq!(node.in_use(), ["kubernetes.io/csi/disk.example.com^h1"]);
    let usage = node.usage(&pod("a").uid).await;
    assert_eq!((usage["v"].used_bytes, usage["v"].claim.as_deref()), (4, Some("data")));

    node.publish(&pod("b"), &wants(&volume())).await.unwrap();
    driver.taken();
    node.unpublish(&pod("a").uid).await.unwrap();
    assert_eq!(driver.taken(), ["NodeUnpublishVolume h1"]);
    node.unpublish(&pod("b").uid).await.unwrap();
    assert_eq!(driver.taken(), ["NodeUnpublishVolume h1", "NodeUnstageVolume h1"]);
    assert!(
        node.in_use().is_empty()
            && !machine
                .path("kubelet/pods/uid-of-b/volumes/kubernetes.io~csi/pv-1")
                .exists()
    );
}

#[tokio::test]
async fn a_driver_and_a_node_that_end_in_the_middle_leave_nothing_behind() {
    let machine = machine().await;
    let driver = Driver::new(&machine.path(""));
    let program = driver.serve();
    let node = machine.start().await;
    join(&node, &driver).await;
    *driver.fails.lock().unwrap() = Some("NodePublishVolume");
    let failed = node.publish(&pod("a"), &wants(&volume())).await.unwrap_err();
    assert!(failed.to_string().contains("the disk is on fire"), "{failed}");
    drop(program);
    drop(node);

    // The next node process knows what was begun, and the driver's next program what it is asked to take back.
    let node = machine.start().await;
    assert_eq!(node.published()[0].published, None);
    assert!(matches!(
        node.unpublish(&pod("a").uid).await,
        Err(VolumeError::Waiting(_))
    ));
    let _program = driver.serve();
    join(&node, &driver).await;
    driver.taken();
    node.unpublish(&pod("a").uid).await.unwrap();
    assert_eq!(driver.taken(), ["NodeUnpublishVolume h1", "NodeUnstageVolume h1"]);
    assert!(node.published().is_empty());
}

#[tokio::test]
async fn a_volume_waits_until_it_is_attached() {
    let machine = machine().await;
    let key = Key::new("csidrivers.storage.k8s.io", "", NAME);
    machine.change(&key, |value| value["spec"] = json!({})).await;
    let driver = Driver::new(&machine.path(""));
    let _program = driver.serve();
    let node = machine.start().await;
    join(&node, &driver).await;
    let waits = node.publish(&pod("a"), &wants(&volume())).await.unwrap_err();
    assert_eq!(waits.reason(), "FailedAttachVolume");
    let name = waits
        .to_string()
        .split(' ')
        .find(|word| word.starts_with("csi-"))
        .unwrap()
        .to_owned();
    let attached = json!({"metadata": {}, "spec": {"nodeName": "n1"}, "status": {
        "attached": true, "attachmentMetadata": {"device": "sdb"},
    }});
    machine
        .put(&Key::new("volumeattachments.storage.k8s.io", "", name), attached)
        .await;
    node.publish(&pod("a"), &wants(&volume())).await.unwrap();
    assert_eq!(driver.published.lock().unwrap().publish_context["device"], "sdb");
}

#[tokio::test]
async fn the_cluster_knows_which_drivers_run_here() {
    let machine = machine().await;
    let driver = Driver::new(&machine.path(""));
    let _program = driver.serve();
    let node = machine.start().await;
    assert!(
        node.join(1, NAME, &driver.socket, &["0.3.0".to_owned()])
            .await
            .unwrap_err()
            .contains("are supported")
    );
    join(&node, &driver).await;
    let csi_node = Key::new("csinodes.storage.k8s.io", "", "n1");
    let drivers = |value: Value| value["spec"]["drivers"].clone();
    assert_eq!(
        drivers(machine.get(&csi_node).await.unwrap()),
        json!([{
            "name": NAME, "nodeID": "node-1", "topologyKeys": ["disk.example.com/rack"], "allocatable": {"count": 7},
        }])
    );
    let of_node = machine.get(&Key::new("nodes", "", "n1")).await.unwrap()["metadata"].clone();
    assert_eq!(of_node["labels"]["disk.example.com/rack"], "r1");
    assert_eq!(
        of_node["annotations"]["csi.volume.kubernetes.io/nodeid"],
        format!("{{\"{NAME}\":\"node-1\"}}")
    );
    // One that has registered again under another number stays.
    node.leave(NAME, 0).await;
    assert_eq!(
        drivers(machine.get(&csi_node).await.unwrap()).as_array().unwrap().len(),
        1
    );
    node.leave(NAME, 1).await;
    assert_eq!(drivers(machine.get(&csi_node).await.unwrap()), json!([]));
}

#[tokio::test]
async fn a_pods_own_volume_lives_as_long_as_the_pod() {
    let machine = machine().await;
    let driver = Driver::new(&machine.path(""));
    let _program = driver.serve();
    let node = machine.start().await;
    join(&node, &driver).await;
    let mut wanted = wants(&Value::Null);
    wanted.source = Source::Inline(json!({"name": "v", "csi": {"driver": NAME, "volumeAttributes": {"size": "1"}}}));
    node.publish(&pod("a"), &wanted).await.unwrap();
    let asked = driver.published.lock().unwrap().clone();
    assert!(asked.volume_id.starts_with("csi-") && asked.staging_path.is_empty());
    assert_eq!(asked.context["csi.storage.k8s.io/ephemeral"], "true");
    assert!(node.in_use().is_empty());
    node.unpublish(&pod("a").uid).await.unwrap();
    let id = asked.volume_id;
    assert_eq!(
        driver.taken(),
        [format!("NodePublishVolume {id}"), format!("NodeUnpublishVolume {id}")]
    );
}

#[tokio::test]
async fn a_file_system_grows_after_its_volume() {
    let machine = machine().await;
    let driver = Driver::new(&machine.path(""));
    let _program = driver.serve();
    let node = machine.start().await;
    join(&node, &driver).await;
    let volume_key = Key::new("persistentvolumes", "", "pv-1");
    let claim_key = Key::new("persistentvolumeclaims", "d", "data");
    let stored = machine.put(&volume_key, volume()).await;
    let claim = json!({
        "metadata": {"namespace": "d"}, "spec": {"volumeName": "pv-1"},
        "status": {"phase": "Bound", "capacity": {"storage": "1Gi"}, "conditions": [{"type": "FileSystemResizePending"}]},
    });
    machine.put(&claim_key, claim).await;
    node.publish(&pod("a"), &wants(&stored)).await.unwrap();
    driver.taken();
    machine
        .change(&volume_key, |value| value["spec"]["capacity"]["storage"] = json!("2Gi"))
        .await;
    node.look_around().await;
    until("the claim says so", || async {
        let status = machine.get(&claim_key).await.unwrap()["status"].clone();
        status["capacity"]["storage"] == "2Gi" && status["conditions"].is_null()
    })
    .await;
    assert_eq!(driver.taken(), [format!("NodeExpandVolume h1 {BYTES}")]);
    fs::metadata(machine.path("kubelet/pods/uid-of-a/volumes/kubernetes.io~csi/pv-1/mount")).unwrap();
}

#[tokio::test]
async fn a_driver_that_wants_it_publishes_again_with_fresh_secrets() {
    let machine = machine().await;
    let driver = Driver::new(&machine.path(""));
    let _program = driver.serve();
    let node = machine.start().await;
    join(&node, &driver).await;
    node.publish(&pod("a"), &wants(&volume())).await.unwrap();
    driver.taken();
    node.look_around().await;
    assert!(driver.taken().is_empty(), "this one does not want it");
    let key = Key::new("csidrivers.storage.k8s.io", "", NAME);
    machine
        .change(&key, |value| value["spec"]["requiresRepublish"] = json!(true))
        .await;
    machine
        .change(&Key::new("secrets", "d", "key"), |value| {
            value["data"]["password"] = json!("bmV3")
        })
        .await;
    node.look_around().await;
    assert_eq!(driver.published.lock().unwrap().secrets["password"], "new");
}

#[tokio::test]
async fn a_pod_is_told_once_when_its_volume_is_not_well() {
    for (ability, words) in [
        (Ability::Condition, "Volume v: one disk is left"),
        (Ability::Health, "Volume v: Degraded: one disk is left"),
    ] {
        let machine = machine().await;
        let driver = Driver::new(&machine.path(""));
        driver.health.lock().unwrap().0 = ability;
        let (_program, node) = (driver.serve(), machine.start().await);
        join(&node, &driver).await;
        node.publish(&pod("a"), &wants(&volume())).await.unwrap();
        let told = async || {
            node.look_around().await;
            let events = machine.store.list(ListRequest::all("events")).await.unwrap().items;
            Vec::from_iter(
                events
                    .iter()
                    .map(|(_, event)| event.value().unwrap()["message"].clone()),
            )
        };
        assert!(told().await.is_empty());
        driver.health.lock().unwrap().1 = Some("one disk is left".to_owned());
        assert_eq!([told().await, told().await], [[words], [words]]);
        node.unpublish(&pod("a").uid).await.unwrap();
    }
}
