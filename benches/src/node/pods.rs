//! Owns pods on a node: a real node process on a machine of its own, pods by POST, and a watch that says when each runs. Called
//! by `node_speed`. It must wait for every pod that it made.

use super::{Aim, Figure, NodeError, busybox, failed};
use crate::run::live::api;
use ::tests::cluster::{Cluster, NodeOptions, resident_bytes};
use futures::StreamExt;
use futures::future::try_join_all;
use serde_json::{Value, json};
use shell::client::Client;
use std::collections::HashMap;
use std::time::{Duration, Instant};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

const PODS: &str = "/api/v1/namespaces/default/pods";
const JSON: &str = "application/json";
/// How long a pod may take before the run has failed.
const PATIENCE: Duration = Duration::from_secs(120);
/// Connections that create pods at once.
const CLIENTS: usize = 8;
/// How long a node that has just started is left alone before it counts as idle.
const SETTLE: Duration = Duration::from_secs(20);
/// Addresses of a node's range that no pod gets: the network's, the bridge's and the broadcast address.
const RESERVED: usize = 3;

/// What becomes of a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Step {
    Runs,
    Gone,
}

/// How much is measured.
#[derive(Clone, Copy, Debug)]
pub struct Amounts {
    /// Pods, one after the other.
    pub single: usize,
    /// Pods at once.
    pub many: usize,
    /// How long the idle node is looked at.
    pub idle: Duration,
}

/// The node, and the watch of its pods.
struct Scene {
    cluster: Cluster,
    clients: Vec<Client>,
    sightings: UnboundedReceiver<(String, Step, Instant)>,
}

fn refused(what: &str, why: impl std::fmt::Display) -> NodeError {
    NodeError::Api {
        what: what.to_owned(),
        why: why.to_string(),
    }
}

/// A cluster of one node that takes so many pods. Called before any thread is started.
pub fn start_node(pods_max: usize) -> Result<Cluster, NodeError> {
    let program = api::binary().map_err(|error| NodeError::Missing(error.to_string()))?;
    let image = busybox()?;
    // SAFETY: no other thread has been started in this process.
    unsafe { std::env::set_var("ACTORIUM_BIN", program) };
    let mut cluster = Cluster::empty(1);
    let addresses = (pods_max + RESERVED).next_power_of_two();
    let mask_size = (u32::BITS - addresses.ilog2()).min(24);
    cluster.add(NodeOptions {
        kubelet: Some(format!("maxPods: {pods_max}\n")),
        arguments: vec!["--node-cidr-mask-size".to_owned(), mask_size.to_string()],
        ..NodeOptions::default()
    });
    let (done, said) = cluster.import_image(0, &image);
    if done {
        Ok(cluster)
    } else {
        Err(refused("the image", said))
    }
}

/// Measures an idle node, then single pods, then many at once, then as many with probes.
pub async fn measure(cluster: Cluster, amounts: Amounts) -> Result<Vec<Figure>, NodeError> {
    let mut figures = vec![load(&cluster, amounts.idle, "an idle node without pods", 0.3).await?];
    let mut scene = Scene::open(cluster).await?;
    figures.extend(scene.single(amounts.single).await?);
    figures.extend(scene.many(amounts.many).await?);
    figures.push(scene.probed(amounts.idle).await?);
    Ok(figures)
}

/// Nanoseconds that all threads of a process have run.
fn ran_ns(pid: u32) -> Result<u64, NodeError> {
    let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).map_err(failed("the node's process"))?;
    let of = |task: std::fs::DirEntry| {
        let text = std::fs::read_to_string(task.path().join("schedstat")).unwrap_or_default();
        text.split(' ')
            .next()
            .and_then(|text| text.parse::<u64>().ok())
            .unwrap_or(0)
    };
    Ok(tasks.flatten().map(of).sum())
}

/// The share of a core that the node takes when it is left alone.
async fn load(cluster: &Cluster, time: Duration, what: &str, aim: f64) -> Result<Figure, NodeError> {
    tokio::time::sleep(SETTLE.min(time)).await;
    let (before, begun) = (ran_ns(cluster.pid(0))?, Instant::now());
    tokio::time::sleep(time).await;
    let ran = ran_ns(cluster.pid(0))?.saturating_sub(before);
    let share = ran as f64 / begun.elapsed().as_nanos() as f64 * 100.0;
    let what = format!("{what}, over {} s", time.as_secs());
    Ok(Figure::new(what, share, "% of a core", Aim::AtMost(aim)))
}

fn pod(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": {
        "terminationGracePeriodSeconds": 0,
        "containers": [{
            "name": "main", "image": "actorium.local/busybox:1", "command": ["sleep", "100000"],
            "resources": {"requests": {"cpu": "1m", "memory": "1Mi"}},
        }],
    }})
}

impl Scene {
    async fn open(cluster: Cluster) -> Result<Scene, NodeError> {
        let clients = (0..CLIENTS).map(|_| cluster.client(0).map_err(|why| refused("a client", why)));
        let clients = clients.collect::<Result<Vec<Client>, NodeError>>()?;
        let list = clients[0].get(&format!("{PODS}?limit=1")).await;
        let list = list.map_err(|why| refused("the list of pods", why))?;
        let revision = list["metadata"]["resourceVersion"].as_str().unwrap_or("0");
        let path = format!("{PODS}?watch=true&resourceVersion={revision}&timeoutSeconds=3600");
        let stream = clients[0]
            .stream(&path, JSON)
            .await
            .map_err(|why| refused("the watch", why))?;
        let (sender, sightings) = unbounded_channel();
        tokio::spawn(async move {
            let mut stream = Box::pin(stream);
            let mut buffer: Vec<u8> = Vec::new();
            while let Some(Ok(part)) = stream.next().await {
                let at = Instant::now();
                buffer.extend_from_slice(&part);
                while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
                    let line: Vec<u8> = buffer.drain(..=end).collect();
                    // Nobody listens after the run.
                    if let Some((name, step)) = read_line(&line)
                        && sender.send((name, step, at)).is_err()
                    {
                        return;
                    }
                }
            }
        });
        Ok(Scene {
            cluster,
            clients,
            sightings,
        })
    }

    /// Creates a pod and says when it was asked for.
    async fn create(&self, client: usize, name: &str) -> Result<Instant, NodeError> {
        let body = pod(name).to_string().into_bytes();
        let begun = Instant::now();
        let created = self.clients[client % CLIENTS]
            .request("POST", PODS, JSON, JSON, body)
            .await;
        created
            .map(|_| begun)
            .map_err(|why| refused(&format!("pod {name}"), why))
    }

    /// Waits until so many pods have come so far, and says when each had.
    async fn until(&mut self, wanted: Step, count: usize) -> Result<HashMap<String, Instant>, NodeError> {
        let mut seen = HashMap::new();
        while seen.len() < count {
            let next = tokio::time::timeout(PATIENCE, self.sightings.recv()).await;
            let Ok(Some((name, step, at))) = next else {
                let what = format!("{} of {count} pods are seen {wanted:?}", seen.len());
                return Err(refused(
                    &what,
                    format!("and no more within {} s\n{}", PATIENCE.as_secs(), self.cluster.logs()),
                ));
            };
            if step == wanted {
                seen.entry(name).or_insert(at);
            }
        }
        Ok(seen)
    }

    async fn remove(&self, name: &str) -> Result<(), NodeError> {
        let path = format!("{PODS}/{name}");
        let removed = self.clients[0].request("DELETE", &path, JSON, JSON, Vec::new()).await;
        removed.map(drop).map_err(|why| refused("a pod's removal", why))
    }

    /// One after the other, each on a node without pods.
    async fn single(&mut self, count: usize) -> Result<Vec<Figure>, NodeError> {
        const WARM_UP: usize = 3;
        let mut times_ms = Vec::new();
        for number in 0..count + WARM_UP {
            let name = format!("single-{number}");
            let begun = self.create(0, &name).await?;
            let seen = self.until(Step::Runs, 1).await?;
            let took = seen
                .values()
                .map(|at| at.saturating_duration_since(begun))
                .max()
                .unwrap_or_default();
            times_ms.extend((number >= WARM_UP).then_some(took.as_secs_f64() * 1e3));
            self.remove(&name).await?;
            self.until(Step::Gone, 1).await?;
        }
        let aims = [Aim::AtMost(60.0), Aim::AtMost(200.0)];
        Ok(Figure::pair(
            "a pod from POST to the news that it runs",
            &mut times_ms,
            aims,
        ))
    }

    /// The pods that are there make room for as many that are asked by HTTP whether they live and are ready, each every ten seconds.
    async fn probed(&mut self, time: Duration) -> Result<Figure, NodeError> {
        let listed = self.clients[0]
            .get(PODS)
            .await
            .map_err(|why| refused("the list of pods", why))?;
        let count = listed["items"].as_array().map_or(0, Vec::len);
        for number in 0..count {
            self.remove(&format!("many-{number}")).await?;
        }
        self.until(Step::Gone, count).await?;
        for number in 0..count {
            let mut pod = pod(&format!("probed-{number}"));
            let container = &mut pod["spec"]["containers"][0];
            container["command"] = json!(["httpd", "-f", "-p", "8080", "-h", "/etc"]);
            for probe in ["livenessProbe", "readinessProbe"] {
                container[probe] = json!({"httpGet": {"port": 8080, "path": "/hosts"}});
            }
            let created = self.clients[0].request("POST", PODS, JSON, JSON, pod.to_string().into_bytes());
            created.await.map_err(|why| refused("a pod with probes", why))?;
        }
        self.until(Step::Runs, count).await?;
        load(
            &self.cluster,
            time,
            &format!("a node with {count} pods that have two probes each"),
            5.0,
        )
        .await
    }

    /// As many at once as were asked for and the node has addresses for.
    async fn many(&mut self, wanted: usize) -> Result<Vec<Figure>, NodeError> {
        let node = self.clients[0]
            .get(&format!("/api/v1/nodes/{}", self.cluster.nodes[0].name))
            .await;
        let node = node.map_err(|why| refused("the node", why))?;
        let count = wanted.min(room(node["spec"]["podCIDR"].as_str().unwrap_or_default()));
        if count < wanted {
            eprintln!(
                "the node's range {} has no room for more than {count} pods",
                node["spec"]["podCIDR"]
            );
        }
        let begun = Instant::now();
        let this = &*self;
        let creating = (0..CLIENTS).map(|client| async move {
            for number in (client..count).step_by(CLIENTS) {
                this.create(client, &format!("many-{number}")).await?;
            }
            Ok::<(), NodeError>(())
        });
        try_join_all(creating).await?;
        let seen = self.until(Step::Runs, count).await?;
        let last = seen.values().max().copied().unwrap_or(begun);
        let rate = count as f64 / last.saturating_duration_since(begun).as_secs_f64();
        let resident = resident_bytes(self.cluster.pid(0)) as f64 / f64::from(1 << 20);
        Ok(vec![
            Figure::new(
                format!("{count} pods at once, from the first POST to the last that runs"),
                rate,
                "pods/s",
                Aim::AtLeast(50.0),
            ),
            Figure::new(
                format!("resident memory of the node process with {count} pods, API and store included"),
                resident,
                "MiB",
                Aim::AtMost(200.0),
            ),
        ])
    }
}

/// How many pods a range has addresses for.
fn room(range: &str) -> usize {
    let bits = range
        .split_once('/')
        .and_then(|(_, bits)| bits.parse::<u32>().ok())
        .unwrap_or(32);
    (1usize << (32 - bits.min(32))).saturating_sub(RESERVED)
}

/// What a line of the watch says of a pod.
fn read_line(line: &[u8]) -> Option<(String, Step)> {
    let event: Value = serde_json::from_slice(line).ok()?;
    let name = event["object"]["metadata"]["name"].as_str()?.to_owned();
    match event["type"].as_str()? {
        "DELETED" => Some((name, Step::Gone)),
        _ if event["object"]["status"]["phase"] == "Running" => Some((name, Step::Runs)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_is_seen_when_it_runs_and_when_it_has_gone() {
        let line = |kind: &str, phase: &str| {
            let object = json!({"metadata": {"name": "a"}, "status": {"phase": phase}});
            read_line(json!({"type": kind, "object": object}).to_string().as_bytes())
        };
        assert_eq!(line("MODIFIED", "Running"), Some(("a".to_owned(), Step::Runs)));
        assert_eq!(line("DELETED", "Running"), Some(("a".to_owned(), Step::Gone)));
        assert_eq!(line("ADDED", "Pending"), None);
    }

    #[test]
    fn three_addresses_of_a_range_are_no_pods() {
        assert_eq!((room("10.244.0.0/24"), room("10.244.0.0/22"), room("")), (253, 1021, 0));
    }
}
