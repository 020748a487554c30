//! Owns hollow nodes: Node objects whose machines do nothing but say of each pod that it runs, and of themselves that they live. Called by
//! the scale program. They speak to the API as kubelets do, but for one watch that they all share.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures::StreamExt;
use serde_json::json;
use shell::client::Client;
use tokio::sync::{mpsc, watch};

use super::sighting::{Pod, Sighting};
use super::{JSON, refused};
use crate::node::NodeError;

const MERGE_PATCH: &str = "application/merge-patch+json";
/// How often a hollow node says that it lives; after 40 s without it counts as lost.
const LIVES: Duration = Duration::from_secs(20);

/// The nodes, while they are hollow.
pub struct Hollow {
    clients: Arc<Vec<Client>>,
    next: AtomicUsize,
    /// How many pods are Ready, and when the last became so.
    pub ready: watch::Receiver<(usize, Instant)>,
    /// Whether nodes keep still for a while.
    pub rests: Arc<AtomicBool>,
}

impl Hollow {
    /// Registers so many nodes and begins to run what is bound to them.
    pub async fn start(clients: Vec<Client>, count: usize) -> Result<Hollow, NodeError> {
        let clients = Arc::new(clients);
        register(&clients, count).await?;
        let rests = Arc::new(AtomicBool::new(false));
        tokio::spawn(live(Arc::clone(&clients), count, Arc::clone(&rests)));
        let list = clients[0].get("/api/v1/pods?limit=1").await;
        let list = list.map_err(|why| refused("the list of pods", why))?;
        let revision = list["metadata"]["resourceVersion"].as_str().unwrap_or("0").to_owned();
        let (bound, to_run) = mpsc::unbounded_channel();
        let (told, ready) = watch::channel((0, Instant::now()));
        tokio::spawn(follow(Arc::clone(&clients), revision, bound, told));
        tokio::spawn(run(Arc::clone(&clients), to_run));
        Ok(Hollow {
            clients,
            next: AtomicUsize::new(0),
            ready,
            rests,
        })
    }

    /// Connections take turns.
    pub fn client(&self) -> &Client {
        &self.clients[self.next.fetch_add(1, Ordering::Relaxed) % self.clients.len()]
    }

    /// Waits until so many pods are Ready; says when the last became so.
    pub async fn until(&mut self, count: usize, patience: Duration) -> Result<Instant, NodeError> {
        let arrived = tokio::time::timeout(patience, self.ready.wait_for(|(ready, _)| *ready >= count)).await;
        if let Ok(Ok(at)) = arrived.map(|ready| ready.map(|ready| ready.1)) {
            return Ok(at);
        }
        let ready = self.ready.borrow().0;
        let why = format!("{ready} are, {} s after the first was asked for", patience.as_secs());
        Err(refused(&format!("{count} pods are to be Ready"), why))
    }
}

fn name(number: usize) -> String {
    format!("hollow-{number}")
}

/// Does the same for each number, over all connections.
pub async fn each<F, W>(clients: &Arc<Vec<Client>>, count: usize, work: F) -> Result<(), NodeError>
where
    F: Fn(Arc<Vec<Client>>, usize, usize) -> W + Copy + Send + 'static,
    W: Future<Output = Result<(), NodeError>> + Send,
{
    let lanes = (0..clients.len()).map(|lane| {
        let clients = Arc::clone(clients);
        tokio::spawn(async move {
            for number in (lane..count).step_by(clients.len()) {
                work(Arc::clone(&clients), lane, number).await?;
            }
            Ok::<(), NodeError>(())
        })
    });
    for lane in lanes.collect::<Vec<_>>() {
        lane.await.map_err(|error| refused("a client's task", error))??;
    }
    Ok(())
}

async fn register(clients: &Arc<Vec<Client>>, count: usize) -> Result<(), NodeError> {
    each(clients, count, |clients, lane, number| async move {
        let name = name(number);
        let node = json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name}}).to_string();
        let made = clients[lane].request("POST", "/api/v1/nodes", JSON, JSON, node.into_bytes());
        made.await.map_err(|why| refused(&format!("node {name}"), why))?;
        let room = json!({"cpu": "32", "memory": "256Gi", "pods": "110"});
        let ready = json!({"type": "Ready", "status": "True", "reason": "KubeletReady"});
        let status = json!({"status": {"allocatable": room, "capacity": room, "conditions": [ready]}}).to_string();
        let path = format!("/api/v1/nodes/{name}/status");
        let told = clients[lane].request("PATCH", &path, MERGE_PATCH, JSON, status.into_bytes());
        told.await.map_err(|why| refused(&path, why))?;
        Ok(())
    })
    .await
}

/// Renews every node's Lease until the program ends.
async fn live(clients: Arc<Vec<Client>>, count: usize, rests: Arc<AtomicBool>) {
    // Spread over the time that they have.
    let mut turns = tokio::time::interval(LIVES / count as u32);
    for number in (0..count).cycle() {
        while rests.load(Ordering::Relaxed) {
            tokio::time::sleep(Duration::from_millis(50)).await;
            turns.reset();
        }
        turns.tick().await;
        // No node waits for another, or all would count as lost when answers are slow.
        tokio::spawn(renew(Arc::clone(&clients), number));
    }
}

async fn renew(clients: Arc<Vec<Client>>, number: usize) {
    const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
    let name = name(number);
    let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string();
    let spec = json!({"holderIdentity": name, "leaseDurationSeconds": 40, "renewTime": now});
    let patch = json!({"spec": spec}).to_string().into_bytes();
    let client = &clients[number % clients.len()];
    let path = format!("{LEASES}/{name}");
    if client.request("PATCH", &path, MERGE_PATCH, JSON, patch).await.is_err() {
        let lease =
            json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": name}, "spec": spec});
        // One that fails is renewed with the next round.
        let _ = client
            .request("POST", LEASES, JSON, JSON, lease.to_string().into_bytes())
            .await;
    }
}

/// A pod that is to run.
struct Bound {
    path: String,
    is_leaving: bool,
}

/// One watch of all pods: who is bound is run, and who is Ready is counted.
async fn follow(
    clients: Arc<Vec<Client>>,
    mut revision: String,
    bound: mpsc::UnboundedSender<Bound>,
    told: watch::Sender<(usize, Instant)>,
) {
    let mut known: HashMap<String, bool> = HashMap::new();
    loop {
        let path =
            format!("/api/v1/pods?watch=true&resourceVersion={revision}&allowWatchBookmarks=true&timeoutSeconds=3600");
        let Ok(stream) = clients[0].stream(&path, JSON).await else {
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        let (mut stream, mut buffer) = (Box::pin(stream), Vec::<u8>::new());
        while let Some(Ok(part)) = stream.next().await {
            buffer.extend_from_slice(&part);
            let mut from = 0;
            while let Some(length) = buffer[from..].iter().position(|byte| *byte == b'\n') {
                let event: Sighting = serde_json::from_slice(&buffer[from..from + length]).unwrap_or_default();
                from += length + 1;
                note(&event, &mut known, &mut revision, &bound, &told);
            }
            buffer.drain(..from);
        }
    }
}

fn note(
    event: &Sighting,
    known: &mut HashMap<String, bool>,
    revision: &mut String,
    bound: &mpsc::UnboundedSender<Bound>,
    told: &watch::Sender<(usize, Instant)>,
) {
    let Pod { metadata, spec, status } = &event.object;
    if let Some(newest) = metadata.resource_version {
        newest.clone_into(revision);
    }
    if !spec.node_name.starts_with("hollow-") {
        return;
    }
    let path = format!("/api/v1/namespaces/{}/pods/{}", metadata.namespace, metadata.name);
    let is_ready = status
        .conditions
        .iter()
        .any(|condition| (condition.r#type, condition.status) == ("Ready", "True"));
    if event.r#type == "DELETED" {
        let was_ready = known.remove(&path) == Some(true);
        told.send_modify(|(ready, _)| *ready -= usize::from(was_ready));
        return;
    }
    let is_leaving = metadata.deletion_timestamp.is_some();
    let before = known.insert(path.clone(), is_ready);
    if before.is_none() || is_leaving {
        let _ = bound.send(Bound { path, is_leaving }); // nobody listens after the run
    }
    if is_ready && before != Some(true) {
        told.send_modify(|(ready, at)| (*ready, *at) = (*ready + 1, Instant::now()));
    }
}

/// Says of each pod that it runs, or that it has gone; over all connections.
async fn run(clients: Arc<Vec<Client>>, to_run: mpsc::UnboundedReceiver<Bound>) {
    let waiting = Arc::new(tokio::sync::Mutex::new(to_run));
    for lane in 0..clients.len() {
        let (clients, waiting) = (Arc::clone(&clients), Arc::clone(&waiting));
        tokio::spawn(async move {
            let mut number = lane;
            loop {
                let Some(pod) = waiting.lock().await.recv().await else {
                    return;
                };
                number += clients.len();
                let client = &clients[lane];
                // What fails shows as pods that never become Ready.
                let _ = if pod.is_leaving {
                    let now = json!({"gracePeriodSeconds": 0}).to_string().into_bytes();
                    client.request("DELETE", &pod.path, JSON, JSON, now).await
                } else {
                    let path = format!("{}/status", pod.path);
                    client.request("PATCH", &path, MERGE_PATCH, JSON, running(number)).await
                };
            }
        });
    }
}

/// The status of a pod that runs.
fn running(number: usize) -> Vec<u8> {
    let ip = format!(
        "10.{}.{}.{}",
        128 + (number >> 16 & 127),
        number >> 8 & 255,
        number & 255
    );
    let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let condition = |kind: &str| json!({"type": kind, "status": "True", "lastTransitionTime": now});
    let conditions = ["PodScheduled", "Initialized", "ContainersReady", "Ready"].map(condition);
    let status = json!({
        "phase": "Running", "podIP": ip, "podIPs": [{"ip": ip}], "startTime": now, "conditions": conditions,
        "containerStatuses": [{
            "name": "c", "image": "i", "imageID": "i", "ready": true, "restartCount": 0, "started": true,
            "state": {"running": {"startedAt": now}},
        }],
    });
    json!({ "status": status }).to_string().into_bytes()
}
