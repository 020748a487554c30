//! What keeps an address of the cluster or a port of the nodes from being given to two Services: an object for each, which is
//! written and deleted with the Service (`write::service_addresses`). Where the control plane runs, `keep` puts right what came
//! about otherwise: Services that went with their namespace, and those that are older than the reservations. It also keeps the
//! ServiceCIDR of the range that addresses are given of, and says of others that they are not used.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use api::access::Access;
use parking_lot::Mutex;
use protocol::store::{ObjectStore, Precondition, Proposal, ProposeError, Write};
use protocol::{Cause, Draft, Key, Object, Resource, Revision, Uid, UnixMillis};
use serde_json::{Value, json};
use tokio::sync::Notify;

use crate::answers::write::addresses::AddressRange;
use crate::custom::definitions::{KeepError, put};
use crate::request::Now;
use crate::stored::follow::{Follower, follow};

const SERVICES: &str = "services";
/// The resource of the objects that keep a cluster address from being given twice.
pub(crate) const IP_ADDRESSES: &str = "ipaddresses.networking.k8s.io";
/// The same for ports of the nodes. No kind has it, so the API does not reach it.
pub(crate) const NODE_PORTS: &str = "nodeports.internal.actorium.io";
const NETWORKS: &str = "servicecidrs.networking.k8s.io";
/// The ServiceCIDR of the range that every cluster has.
const NETWORK: &str = "kubernetes";
const MANAGED_BY: &str = "ipaddress.kubernetes.io/managed-by";
const MANAGER: &str = "actorium";

/// A Service and its reservations are written at once and heard of one by one.
const SETTLE: Duration = Duration::from_millis(200);
/// When it tries again what could not be written.
const AGAIN: Duration = Duration::from_secs(1);

/// What a Service holds of the cluster's addresses and of the nodes' ports.
#[derive(Default)]
pub(crate) struct Held {
    pub(crate) addresses: BTreeSet<Ipv4Addr>,
    pub(crate) ports: BTreeSet<u16>,
}

impl Held {
    pub(crate) fn of(service: &Value) -> Held {
        let spec = service.at(&["spec"]);
        if spec.text("type") == "ExternalName" {
            return Held::default();
        }
        let addresses = spec.items("clusterIPs").iter().chain([spec.at(&["clusterIP"])]);
        let ports = spec.items("ports").iter().map(|port| port.int("nodePort"));
        let ports = ports.chain([spec.int("healthCheckNodePort")]).flatten();
        Held {
            addresses: addresses.filter_map(|address| address.as_str()?.parse().ok()).collect(),
            ports: ports
                .filter_map(|port| u16::try_from(port).ok())
                .filter(|port| *port != 0)
                .collect(),
        }
    }

    /// The objects that reserve it.
    pub(crate) fn keys(&self) -> BTreeSet<Key> {
        let addresses = self.addresses.iter().map(|address| address_key(*address));
        let ports = self.ports.iter().map(|port| Key::new(NODE_PORTS, "", port.to_string()));
        addresses.chain(ports).collect()
    }
}

pub(crate) fn address_key(address: Ipv4Addr) -> Key {
    Key::new(IP_ADDRESSES, "", address.to_string())
}

/// How a reservation names its Service.
pub(crate) fn parent(namespace: &str, name: &str) -> Value {
    json!({"group": "", "resource": SERVICES, "namespace": namespace, "name": name})
}

/// The object that reserves an address or a port: an IPAddress (networking.k8s.io/v1), or one of the cluster's own.
pub(crate) fn reservation(key: Key, parent: &Value, uid: &str, now: UnixMillis) -> Result<Write, KeepError> {
    let is_port = key.resource.as_str() == NODE_PORTS;
    let (version, kind) = if is_port {
        ("internal.actorium.io/v1", "NodePort")
    } else {
        ("networking.k8s.io/v1", "IPAddress")
    };
    let mut object = json!({
        "apiVersion": version, "kind": kind,
        "metadata": {"name": &*key.name, "uid": uid, "creationTimestamp": now.rfc3339()},
        "spec": {"parentRef": parent},
    });
    if !is_port {
        object["metadata"]["labels"] = json!({MANAGED_BY: MANAGER, "ipaddress.kubernetes.io/ip-family": "IPv4"});
    }
    Ok(Write::Put {
        key,
        precondition: Precondition::Absent,
        draft: Draft::encode(&object, Vec::new())?,
    })
}

/// What was heard of the store.
#[derive(Default)]
struct Picture {
    services: BTreeMap<Key, BTreeSet<Key>>,
    reserved: BTreeMap<Key, Reserved>,
    networks: BTreeMap<Key, (Value, Revision)>,
}

struct Reserved {
    parent: Value,
    revision: Revision,
    /// People may make IPAddresses for things of their own.
    is_ours: bool,
}

impl Picture {
    fn take(&mut self, key: &Key, object: &Object) {
        let Ok(value) = object.value() else { return };
        let revision = object.header.revision;
        match key.resource.as_str() {
            SERVICES => {
                self.services.insert(key.clone(), Held::of(&value).keys());
            }
            NETWORKS => {
                self.networks.insert(key.clone(), (value, revision));
            }
            resource => {
                let reserved = Reserved {
                    parent: value.at(&["spec", "parentRef"]).clone(),
                    revision,
                    is_ours: resource == NODE_PORTS || value.at(&["metadata", "labels"]).text(MANAGED_BY) == MANAGER,
                };
                self.reserved.insert(key.clone(), reserved);
            }
        }
    }

    fn forget(&mut self, key: &Key) {
        self.services.remove(key);
        self.reserved.remove(key);
        self.networks.remove(key);
    }

    /// What is held and not reserved, and by whom.
    fn missing(&self, range: &AddressRange) -> Vec<(Key, Value)> {
        let [_, dns] = range.own();
        let network = json!({"group": "networking.k8s.io", "resource": "servicecidrs", "name": NETWORK});
        let held = self.services.iter().flat_map(|(service, held)| {
            let parent = parent(&service.namespace, &service.name);
            held.iter().map(move |key| (key.clone(), parent.clone()))
        });
        held.chain([(address_key(dns), network)])
            .filter(|(key, _)| !self.reserved.contains_key(key))
            .collect()
    }

    /// What is reserved for a Service that does not hold it.
    fn stray(&self) -> Vec<(Key, Key, Revision)> {
        let reserved = self.reserved.iter().filter(|(_, reserved)| reserved.is_ours);
        let of_services = reserved.filter(|(_, reserved)| reserved.parent.text("resource") == SERVICES);
        let named = of_services.map(|(key, reserved)| {
            let (namespace, name) = (reserved.parent.text("namespace"), reserved.parent.text("name"));
            (key, Key::new(SERVICES, namespace, name), reserved.revision)
        });
        named
            .filter(|(key, service, _)| !self.services.get(service).is_some_and(|held| held.contains(key)))
            .map(|(key, service, revision)| (key.clone(), service, revision))
            .collect()
    }
}

#[derive(Default)]
struct Known {
    picture: Mutex<Picture>,
    changed: Notify,
}

impl Follower for Known {
    fn listed(&self, resource: &Resource, items: &[(Key, Arc<Object>)]) {
        let mut picture = self.picture.lock();
        let listed: BTreeSet<&Key> = items.iter().map(|(key, _)| key).collect();
        let is_gone = |key: &Key| key.resource == *resource && !listed.contains(key);
        picture.services.retain(|key, _| !is_gone(key));
        picture.reserved.retain(|key, _| !is_gone(key));
        picture.networks.retain(|key, _| !is_gone(key));
        items.iter().for_each(|(key, object)| picture.take(key, object));
    }

    fn changed(&self, key: &Key, object: &Object) {
        self.picture.lock().take(key, object);
        self.changed.notify_one();
    }

    fn gone(&self, key: &Key, _: Revision) {
        self.picture.lock().forget(key);
        self.changed.notify_one();
    }

    fn complete(&self) {
        self.changed.notify_one();
    }
}

/// Keeps the reservations right until it is dropped.
pub async fn keep(store: Arc<dyn ObjectStore>, range: AddressRange, now: Now) {
    let known = Arc::new(Known::default());
    let resources = [SERVICES, IP_ADDRESSES, NODE_PORTS, NETWORKS].map(Resource::new);
    let follower = Arc::clone(&known) as Arc<dyn Follower>;
    let following = follow(Arc::clone(&store), resources.to_vec(), follower);
    let working = async {
        known.changed.notified().await;
        loop {
            tokio::time::sleep(SETTLE).await;
            match repair(store.as_ref(), &known.picture, &range, now()).await {
                Ok(()) => known.changed.notified().await,
                Err(error) => {
                    tracing::debug!(%error, "a Service's address cannot be reserved; trying again");
                    tokio::time::sleep(AGAIN).await;
                }
            }
        }
    };
    tokio::select! {
        () = following => {}
        () = working => {}
    }
}

async fn repair(
    store: &dyn ObjectStore,
    picture: &Mutex<Picture>,
    range: &AddressRange,
    now: UnixMillis,
) -> Result<(), KeepError> {
    let (missing, stray, networks) = {
        let picture = picture.lock();
        let networks = network_writes(&picture.networks, range, now);
        (picture.missing(range), picture.stray(), networks)
    };
    for (key, parent) in missing {
        let uid = Uid::from_bits(rand::random()).to_string();
        write(store, reservation(key, &parent, &uid, now)?).await?;
    }
    for (key, service, revision) in stray {
        // What was heard may be old. A Service that holds nothing now cannot take what is reserved, so this stays true.
        let service = store.read(&service).await.map_err(KeepError::Read)?;
        let held = service.and_then(|service| service.value().ok());
        if !held.is_some_and(|service| Held::of(&service).keys().contains(&key)) {
            let precondition = Precondition::Revision(revision);
            write(store, Write::Delete { key, precondition }).await?;
        }
    }
    for (key, precondition, network) in networks {
        match put(store, &key, precondition, &network).await {
            Err(KeepError::Propose(ProposeError::Refused(_))) => {}
            done => done?,
        }
    }
    Ok(())
}

/// One write. Where it is refused, things have changed meanwhile, and their event comes.
async fn write(store: &dyn ObjectStore, write: Write) -> Result<(), KeepError> {
    match store.propose(Proposal::one(Cause::default(), write)).await {
        Ok(_) | Err(ProposeError::Refused(_)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// The cluster's own ServiceCIDR, where it is missing, and what is to be said of all of them.
fn network_writes(
    networks: &BTreeMap<Key, (Value, Revision)>,
    range: &AddressRange,
    now: UnixMillis,
) -> Vec<(Key, Precondition, Value)> {
    let own = Key::new(NETWORKS, "", NETWORK);
    let mut writes = Vec::new();
    if !networks.contains_key(&own) {
        let mut network = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "ServiceCIDR",
            "metadata": {
                "name": NETWORK, "uid": Uid::from_bits(rand::random()).to_string(), "creationTimestamp": now.rfc3339(),
            },
            "spec": {"cidrs": [range.to_string()]},
        });
        tell(&mut network, range, now);
        writes.push((own, Precondition::Absent, network));
    }
    for (key, (network, revision)) in networks {
        let mut told = network.clone();
        if !network.at(&["metadata"]).has("deletionTimestamp") && tell(&mut told, range, now) {
            writes.push((key.clone(), Precondition::Revision(*revision), told));
        }
    }
    writes
}

/// Says in a ServiceCIDR's status whether Services get addresses of it. Whether that was new.
fn tell(network: &mut Value, range: &AddressRange, now: UnixMillis) -> bool {
    let is_used = network.at(&["spec"]).items("cidrs") == [Value::from(range.to_string())];
    let (status, reason, message) = if is_used {
        ("True", "", "Kubernetes Service CIDR is ready".to_owned())
    } else {
        let text = format!("Services get addresses of {range} alone, which was chosen when the cluster was founded");
        ("False", "NotUsed", text)
    };
    let known = network.at(&["status"]).items("conditions");
    let mut others = known
        .iter()
        .filter(|condition| condition.text("type") != "Ready")
        .cloned()
        .collect::<Vec<_>>();
    if known
        .iter()
        .any(|known| known.text("type") == "Ready" && known.text("status") == status)
    {
        return false;
    }
    others.push(json!({
        "type": "Ready", "status": status, "reason": reason, "message": message, "lastTransitionTime": now.rfc3339(),
    }));
    network["status"]["conditions"] = others.into();
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use store::MemoryStore;

    fn service(name: &str, spec: Value) -> (Key, Value) {
        let value = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "d", "uid": name}, "spec": spec});
        (Key::new(SERVICES, "d", name), value)
    }

    #[test]
    fn a_service_holds_its_addresses_and_ports_once() {
        let (_, web) = service(
            "web",
            json!({"type": "LoadBalancer", "clusterIP": "10.96.0.7", "clusterIPs": ["10.96.0.7"], "healthCheckNodePort": 30005,
                "ports": [{"port": 53, "nodePort": 30001, "protocol": "UDP"}, {"port": 53, "nodePort": 30001}, {"port": 80}]}),
        );
        let names: Vec<String> = Held::of(&web).keys().iter().map(|key| key.name.to_string()).collect();
        assert_eq!(names, ["10.96.0.7", "30001", "30005"]);
        let (_, headless) = service(
            "db",
            json!({"clusterIP": "None", "clusterIPs": ["None"], "ports": [{"port": 80}]}),
        );
        assert!(Held::of(&headless).keys().is_empty());
    }

    #[tokio::test]
    async fn what_services_hold_is_reserved_and_nothing_else() {
        let store: Arc<dyn ObjectStore> = MemoryStore::new();
        let range = AddressRange::parse("10.96.0.0/24").unwrap();
        let (key, web) = service(
            "web",
            json!({"clusterIP": "10.96.0.7", "ports": [{"port": 80, "nodePort": 30080}]}),
        );
        put(store.as_ref(), &key, Precondition::Absent, &web).await.unwrap();
        let lost = reservation(
            address_key(Ipv4Addr::new(10, 96, 0, 9)),
            &parent("d", "gone"),
            "u",
            UnixMillis(0),
        );
        write(store.as_ref(), lost.unwrap()).await.unwrap();
        let kept = tokio::spawn(keep(Arc::clone(&store), range, Arc::new(|| UnixMillis(1))));
        let reserved = |resource: &'static str| {
            let store = Arc::clone(&store);
            async move {
                let page = store.list(protocol::store::ListRequest::all(resource)).await.unwrap();
                page.items
                    .iter()
                    .map(|(key, _)| key.name.to_string())
                    .collect::<Vec<_>>()
            }
        };
        let settled = async {
            while reserved(IP_ADDRESSES).await != ["10.96.0.10", "10.96.0.7"]
                || reserved(NODE_PORTS).await != ["30080"]
                || reserved(NETWORKS).await != [NETWORK]
            {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(10), settled)
            .await
            .expect("it is repaired");
        kept.abort();
    }

    #[test]
    fn a_network_that_nothing_is_given_of_says_so() {
        let range = AddressRange::parse("10.96.0.0/24").unwrap();
        for (cidr, status) in [("10.96.0.0/24", "True"), ("10.100.0.0/24", "False")] {
            let mut network = json!({"spec": {"cidrs": [cidr]}});
            assert!(tell(&mut network, &range, UnixMillis(0)));
            assert_eq!(network["status"]["conditions"][0]["status"], status, "{cidr}");
            assert!(!tell(&mut network, &range, UnixMillis(9)), "it is said once");
        }
    }
}
