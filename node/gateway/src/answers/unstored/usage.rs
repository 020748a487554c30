//! metrics.k8s.io, where nobody has installed a server for it: which pods and nodes a request means, and what their nodes say that
//! they use. What the objects look like is `api`'s business. A node that does not answer is told of as one that was not measured:
//! whoever looks at the others must not wait for it.

use std::collections::{BTreeMap, BTreeSet};

use api::kinds::{self, Kind};
use api::resource_metrics::{not_measured, of_node, of_pod};
use api::status::Status;
use futures::{StreamExt, stream};
use protocol::node::NodeDoor;
use protocol::stats::NodeStats;
use protocol::store::{ListRequest, ObjectStore};
use protocol::{Key, NodeName, Object, UnixMillis};
use serde_json::Value;

use crate::answers::read::{self, Selectors};
use crate::request::ApiRequest;
use crate::request::path::Target;

/// How many nodes are asked at once.
const ASKED_MAX: usize = 64;

/// The use of all that a request selects, in the order of their names.
pub async fn list(
    store: &dyn ObjectStore,
    nodes: &dyn NodeDoor,
    request: &ApiRequest,
    target: &Target,
    now: UnixMillis,
) -> Result<Vec<Value>, Status> {
    let concerned = concerned(target)?;
    let Selectors { labels, fields } = Selectors::of(request, &concerned)?;
    let list = ListRequest {
        namespace: read::namespace_of(target),
        labels,
        fields,
        ..ListRequest::all(concerned.kind.resource())
    };
    let page = store.list(list).await.map_err(read::read_status)?;
    let found: Vec<(&Key, &Object)> = page.items.iter().map(|(key, object)| (key, &**object)).collect();
    let stats = ask(nodes, &found).await;
    let measured = found
        .iter()
        .map(|(key, object)| told(target.kind, key, object, &stats, now));
    Ok(measured.flatten().collect())
}

/// The use of one pod or node.
pub async fn get(
    store: &dyn ObjectStore,
    nodes: &dyn NodeDoor,
    target: &Target,
    now: UnixMillis,
) -> Result<Value, Status> {
    let concerned = concerned(target)?;
    let key = read::key_of(&concerned);
    let stored = store.read(&key).await.map_err(read::read_status)?;
    let object = stored.ok_or_else(|| Status::not_found(concerned.kind, &key.name))?;
    let stats = ask(nodes, &[(&key, &*object)]).await;
    let measured = told(target.kind, &key, &object, &stats, now);
    measured.ok_or_else(|| not_measured(target.kind, &key.namespace, &key.name))
}

/// The pods or nodes themselves, which have the same name in the core group.
fn concerned(target: &Target) -> Result<Target, Status> {
    let kind = kinds::find("", "v1", target.kind.plural).ok_or_else(Status::no_such_resource)?;
    Ok(Target { kind, ..target.clone() })
}

/// On which node an object is measured: a node on itself. Empty for a pod that is nowhere as yet.
fn node_of<'o>(key: &'o Key, object: &'o Object) -> &'o str {
    if key.namespace.is_empty() {
        &key.name
    } else {
        object.header.field("spec.nodeName")
    }
}

/// What the nodes say on which these objects are.
async fn ask(nodes: &dyn NodeDoor, found: &[(&Key, &Object)]) -> BTreeMap<String, NodeStats> {
    let names: BTreeSet<&str> = found.iter().map(|(key, object)| node_of(key, object)).collect();
    let names: Vec<NodeName> = names
        .into_iter()
        .filter(|name| !name.is_empty())
        .map(NodeName::from)
        .collect();
    let asked = stream::iter(names).map(|name| async move {
        match nodes.stats(&name).await {
            Ok(stats) => Some((name.to_string(), stats)),
            Err(error) => {
                tracing::debug!(node = %name, %error, "a node does not say what it uses");
                None
            }
        }
    });
    let answers = asked.buffer_unordered(ASKED_MAX);
    answers.filter_map(std::future::ready).collect().await
}

fn told(
    kind: &Kind,
    key: &Key,
    object: &Object,
    stats: &BTreeMap<String, NodeStats>,
    now: UnixMillis,
) -> Option<Value> {
    let (node, labels) = (stats.get(node_of(key, object))?, &object.header.labels);
    if key.namespace.is_empty() {
        return of_node(kind, &key.name, labels, node, now);
    }
    // A pod from a file of the node has another uid there than in the API.
    let is_named = |pod: &&protocol::stats::PodStats| pod.namespace == *key.namespace && pod.name == *key.name;
    let mut pods = node.pods.iter();
    let pod = pods
        .find(|pod| pod.uid == object.header.uid)
        .or_else(|| node.pods.iter().find(is_named))?;
    of_pod(kind, labels, pod, now)
}
