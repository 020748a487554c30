//! Owns the measurement of a whole cluster that is large: Deployments on hollow nodes, with a real node process that serves the API and
//! runs the store, the scheduler and the control plane's actors. Called by the program `scale`. It must say where the time went.

#![allow(clippy::disallowed_methods)] // it measures a system that runs in real time

pub mod hollow;
mod sighting;

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ::tests::cluster::{Cluster, resident_bytes};
use serde_json::json;

use crate::node::{Aim, Figure, NodeError};
use crate::run::live::{api, cpu_seconds};
use hollow::Hollow;

/// After so long, actors that have nothing to do sleep.
const ASLEEP: Duration = Duration::from_secs(40);
const JSON: &str = "application/json";
const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

/// How large it is.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// Hollow nodes.
    pub nodes: usize,
    /// Deployments.
    pub deployments: usize,
    /// Pods of each.
    pub replicas: usize,
    /// Connections of the hollow nodes and of who creates.
    pub clients: usize,
    /// How long a step may take before the run has failed.
    pub patience: Duration,
    /// How long the cluster is looked at when nothing happens.
    pub idle: Duration,
}

fn refused(what: &str, why: impl std::fmt::Display) -> NodeError {
    NodeError::Api {
        what: what.to_owned(),
        why: why.to_string(),
    }
}

/// Starts the node process. Called before any thread is started.
pub fn start() -> Result<Cluster, NodeError> {
    let program = api::binary().map_err(|error| NodeError::Missing(error.to_string()))?;
    // SAFETY: no other thread has been started in this process.
    unsafe { std::env::set_var("ACTORIUM_BIN", program) };
    Ok(Cluster::start(1, 1))
}

/// Measures everything.
pub async fn measure(mut cluster: Cluster, size: Size) -> Result<Vec<Figure>, NodeError> {
    let clients = || {
        let client = |_| cluster.client(0).map_err(|why| refused("a client", why));
        (0..size.clients.max(1)).map(client).collect::<Result<Vec<_>, _>>()
    };
    let own = format!("/api/v1/nodes/{}", cluster.nodes[0].name);
    let cordon = json!({"spec": {"unschedulable": true}}).to_string().into_bytes();
    let first = &clients()?[0];
    let cordoned = first.request("PATCH", &own, "application/merge-patch+json", JSON, cordon);
    cordoned.await.map_err(|why| refused("the node's cordon", why))?;
    let mut hollow = Hollow::start(clients()?, size.nodes).await?;
    let pods = size.deployments * size.replicas;
    let mut figures = fill(&cluster, &mut hollow, size, pods).await?;
    figures.push(idle(&cluster, &hollow, size.idle).await);
    figures.push(succeed(&mut cluster, &hollow, size).await?);
    Ok(figures)
}

/// Everything is created, and becomes Ready.
async fn fill(cluster: &Cluster, hollow: &mut Hollow, size: Size, pods: usize) -> Result<Vec<Figure>, NodeError> {
    let pid = cluster.pid(0);
    let (before, cpu, own) = (resident_bytes(pid), cpu_seconds(pid), cpu_seconds(std::process::id()));
    let begun = Instant::now();
    for number in 0..size.deployments {
        let created = hollow
            .client()
            .request("POST", DEPLOYMENTS, JSON, JSON, deployment(number, size.replicas));
        created.await.map_err(|why| refused("a Deployment", why))?;
    }
    let created = begun.elapsed();
    let ended = hollow.until(pods, size.patience).await? - begun;
    let (after, used, ours) = (resident_bytes(pid), cpu_seconds(pid), cpu_seconds(std::process::id()));
    let of = |after: (f64, f64), before: (f64, f64)| after.0 + after.1 - before.0 - before.1;
    let what = format!(
        "{pods} pods of {} Deployments on {} nodes, from the first POST until all are Ready (the Deployments were there after {:.1} s; \
         the node process took {:.1} s of processor time, the hollow nodes {:.1} s)",
        size.deployments,
        size.nodes,
        created.as_secs_f64(),
        of(used, cpu),
        of(ours, own)
    );
    let each = |resident: u64| resident.saturating_sub(before) as f64 / pods.max(1) as f64 / 1024.0;
    tokio::time::sleep(ASLEEP).await;
    let memory = format!(
        "resident memory of the node process for each idle pod ({:.1} KiB when the last became Ready)",
        each(after)
    );
    Ok(vec![
        Figure::new(what, ended.as_secs_f64(), "s", Aim::AtMost(60.0)),
        Figure::new(memory, each(resident_bytes(pid)), "KiB", Aim::AtMost(8.0)),
    ])
}

fn deployment(number: usize, replicas: usize) -> Vec<u8> {
    let (name, requests) = (
        format!("d{number}"),
        json!({"requests": {"cpu": "10m", "memory": "16Mi"}}),
    );
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {
            "replicas": replicas, "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {"containers": [{"name": "c", "image": "i", "resources": requests}]},
            },
        },
    });
    deployment.to_string().into_bytes()
}

/// Nothing happens, and the nodes' Leases are not renewed for a moment.
async fn idle(cluster: &Cluster, hollow: &Hollow, time: Duration) -> Figure {
    hollow.rests.store(true, Ordering::Relaxed);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let before = cpu_seconds(cluster.pid(0));
    let begun = Instant::now();
    tokio::time::sleep(time).await;
    let after = cpu_seconds(cluster.pid(0));
    hollow.rests.store(false, Ordering::Relaxed);
    let share = (after.0 + after.1 - before.0 - before.1) / begun.elapsed().as_secs_f64() * 100.0;
    let what = format!("processor time when nothing happens, over {} s", time.as_secs());
    Figure::new(what, share, "% of a core", Aim::AtMost(2.0))
}

/// The process is killed and started again: the control plane begins with all that there is.
async fn succeed(cluster: &mut Cluster, hollow: &Hollow, size: Size) -> Result<Figure, NodeError> {
    cluster.kill_node(0);
    cluster.start_node(0);
    let path = format!("{DEPLOYMENTS}/d0");
    let wanted = size.replicas + 1;
    let more = json!({"spec": {"replicas": wanted}}).to_string().into_bytes();
    let begun = loop {
        let client = hollow.client();
        let scaled = client.request("PATCH", &path, "application/merge-patch+json", JSON, more.clone());
        if scaled.await.is_ok() {
            break Instant::now();
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    let ended = loop {
        let told = hollow.client().get(&path).await.unwrap_or_default();
        if told["status"]["readyReplicas"] == wanted {
            break Instant::now();
        }
        if begun.elapsed() > size.patience {
            return Err(refused(
                "a Deployment that a new leader scales",
                format!("it is not Ready: {told}"),
            ));
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    let what = "a new leader, from its first answer until a Deployment that was scaled then has its pod Ready";
    let took = ended.saturating_duration_since(begun).as_secs_f64();
    Ok(Figure::new(what, took, "s", Aim::AtMost(2.0)))
}
