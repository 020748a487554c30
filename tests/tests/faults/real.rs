//! Node processes, and clients that reach each of them over HTTPS.

use std::time::Duration;

use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use serde_json::{Value, json};
use tests::https::{Answer, Endpoint};
use tests::wait_for;
use tokio::time::{sleep, timeout};

use crate::history::{History, REGISTERS, Registers};
use crate::servers::{FAULTS, Fault, NO_SYNCS, OWN_CLOCK, Servers};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
/// Clients give up soon, so that they are at work again while the fault still lasts.
const PATIENCE: Duration = Duration::from_millis(700);
const BOUND: Duration = Duration::from_secs(60);

/// The registers of one run, by way of one server.
struct Way {
    endpoint: Endpoint,
    run: u64,
}

impl Way {
    fn all(servers: &Servers, run: u64) -> Vec<Way> {
        let endpoint = |index| Endpoint::load(&servers.cluster.kubeconfig(index)).expect("a kubeconfig");
        (0..servers.disks.len())
            .map(|index| Way {
                endpoint: endpoint(index),
                run,
            })
            .collect()
    }

    fn name(&self, register: usize) -> String {
        format!("run-{}-{register}", self.run)
    }

    async fn ask(&self, method: &str, path: &str, body: &str) -> Option<Answer> {
        let asked = self
            .endpoint
            .once(method, path, &[("Content-Type", "application/json")], body.as_bytes());
        timeout(Duration::from_secs(3), asked).await.ok()?.ok()
    }
}

impl Registers for Way {
    async fn read(&self, register: usize) -> Option<(u64, u64)> {
        let answer = self
            .ask("GET", &format!("{CONFIG_MAPS}/{}", self.name(register)), "")
            .await?;
        if answer.head.code == 404 {
            return Some((0, 0));
        }
        let object: Value = serde_json::from_slice(&answer.body).ok()?;
        let number = |text: &Value| text.as_str()?.parse().ok();
        number(&object["data"]["value"]).zip(number(&object["metadata"]["resourceVersion"]))
    }

    async fn write(&self, register: usize, revision: u64, value: u64) -> bool {
        let name = self.name(register);
        let (method, path, metadata) = match revision {
            0 => ("POST", CONFIG_MAPS.to_owned(), json!({"name": name})),
            _ => (
                "PUT",
                format!("{CONFIG_MAPS}/{name}"),
                json!({"name": name, "resourceVersion": revision.to_string()}),
            ),
        };
        let object = json!({"metadata": metadata, "data": {"value": value.to_string()}});
        let answer = self.ask(method, &path, &object.to_string()).await;
        answer.is_some_and(|answer| answer.head.code < 300)
    }
}

fn block_on<T>(work: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .expect("a runtime")
        .block_on(work)
}

/// One that only reads is not held up by a server that takes no writes, which is where a read would be stale.
async fn work(history: &History, way: &Way, writes: bool) {
    for register in (0..REGISTERS).cycle() {
        if writes {
            let _ = timeout(PATIENCE, history.change(way, register)).await;
        } else {
            let _ = timeout(PATIENCE, history.read(way, register)).await;
        }
        sleep(Duration::from_millis(40)).await;
    }
}

/// Has something befall the servers while clients work. Before and after, every server is ready and takes a write of every register.
fn under_load(servers: &mut Servers, run: u64, befall: impl FnOnce(&mut Servers)) -> Result<usize, String> {
    let (history, ways) = (History::default(), Way::all(servers, run));
    let all_work = |servers: &Servers| {
        for (way, register) in ways
            .iter()
            .flat_map(|way| (0..REGISTERS).map(move |register| (way, register)))
        {
            wait_for(
                &format!("run {run}: {} takes a write", way.endpoint.address),
                BOUND,
                || {
                    let is_ready =
                        block_on(way.ask("GET", "/readyz", "")).is_some_and(|answer| answer.head.code == 200);
                    let works = is_ready && block_on(history.change(way, register));
                    works.then_some(()).ok_or_else(|| servers.cluster.logs())
                },
            );
        }
    };
    all_work(servers);
    std::thread::scope(|scope| {
        let (_goes_on, ended) = tokio::sync::oneshot::channel::<()>();
        let clients = ways
            .iter()
            .flat_map(|way| [true, false].map(|writes| work(&history, way, writes)));
        scope.spawn(|| drop(block_on(futures::future::select(join_all(clients), ended))));
        befall(servers);
    });
    all_work(servers);
    history.judge()
}

#[test]
fn histories_are_linearizable() {
    let mut servers = Servers::start(56, 3, OWN_CLOCK);
    let (seeds, mut operations) = (crate::seeds(FAULTS.len() as u64), 0);
    for seed in seeds.clone() {
        let mut dice = StdRng::seed_from_u64(seed);
        // Each fault hits the leader in its turn, and any other follows at once, anywhere.
        let first = (
            FAULTS[seed as usize % FAULTS.len()],
            servers.cluster.leader(),
            dice.random_range(1500..3500),
        );
        let second = (
            FAULTS[dice.random_range(0..FAULTS.len())],
            dice.random_range(0..3),
            dice.random_range(0..1500),
        );
        let judged = under_load(&mut servers, seed, |servers| {
            for (fault, victim, ms) in [first, second] {
                println!("seed {seed}: {fault:?} on {victim} for {ms} ms");
                std::thread::sleep(Duration::from_millis(dice.random_range(0..300)));
                servers.suffer(fault, victim, Duration::from_millis(ms));
            }
        });
        operations += judged.unwrap_or_else(|why| panic!("seed {seed}: {why}"));
        servers.cluster.await_voters(3);
    }
    println!("measured: real seeds {seeds:?}: {operations} operations, all linearizable");
}

#[test]
fn a_server_that_does_not_sync_is_found() {
    let mut servers = Servers::start(57, 1, NO_SYNCS);
    // Up to here all is on the disk.
    servers.disks[0].stall(Duration::ZERO);
    let judged = under_load(&mut servers, 0, |servers| {
        servers.suffer(Fault::PowerLoss, 0, Duration::ZERO)
    });
    assert!(
        judged.as_ref().is_err_and(|why| why.starts_with("Illegal")),
        "{judged:?}"
    );
}

#[test]
fn a_leader_with_a_slow_disk_says_so_and_gives_the_lead_away() {
    // Too short for the others to take the leader for dead.
    const STALL: Duration = Duration::from_millis(500);
    let mut servers = Servers::start(58, 3, "");
    let slow = servers.cluster.leader();
    let judged = under_load(&mut servers, 0, |Servers { cluster, disks }| {
        wait_for("another one leads", 2 * BOUND, || {
            disks[slow].stall(STALL);
            let is_told = cluster.log(slow).contains("the disk of this node's store is slow");
            (is_told && cluster.leader() != slow)
                .then_some(())
                .ok_or_else(|| cluster.logs())
        });
        for _ in 0..3 {
            disks[slow].stall(4 * STALL);
            assert_ne!(cluster.leader(), slow, "{}", cluster.logs());
        }
        assert!(
            cluster
                .kubectl(slow)
                .run("get --raw /metrics")
                .contains("actorium_consensus_disk_is_slow 1")
        );
    });
    judged.unwrap();
}
