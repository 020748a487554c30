//! The real consensus, log and store of three voters in one thread, over a network in memory and in virtual time.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use consensus::StoreClient;
use futures::future::join_all;
use protocol::Revision;
use protocol::store::{ObjectStore, Precondition};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::time::{Instant, sleep, timeout};

use crate::history::{History, REGISTERS, Registers};
use crate::in_process::{Cluster, key, name, put, value};

const VOTERS: u64 = 3;
/// A machine without a vote.
const OUTSIDER: u64 = 9;
const FAULTS_EACH: usize = 2;

/// The clients of the machines that run. A voter's own one still reaches it when it is cut off.
type Clients = RefCell<BTreeMap<u64, Arc<StoreClient>>>;

impl Registers for StoreClient {
    async fn read(&self, register: usize) -> Option<(u64, u64)> {
        let found = ObjectStore::read(self, &key(register.to_string())).await.ok()?;
        Some(found.map_or((0, 0), |object| (value(&object), object.header.revision.0)))
    }

    async fn write(&self, register: usize, revision: u64, value: u64) -> bool {
        let precondition = match revision {
            0 => Precondition::Absent,
            _ => Precondition::Revision(Revision(revision)),
        };
        self.propose(put(&key(register.to_string()), precondition, value))
            .await
            .is_ok()
    }
}

fn virtual_ns() -> u64 {
    static BEGUN: LazyLock<Instant> = LazyLock::new(Instant::now);
    BEGUN.elapsed().as_nanos() as u64
}

async fn work(history: &History, clients: &Clients, id: u64, mut dice: StdRng) {
    loop {
        sleep(Duration::from_millis(dice.random_range(1..300))).await;
        let Some(client) = clients.borrow().get(&id).cloned() else {
            continue;
        };
        let (register, writes) = (dice.random_range(0..REGISTERS), dice.random_bool(0.5));
        let patience = Duration::from_millis(500);
        if writes {
            let _ = timeout(patience, history.change(&*client, register)).await;
        } else {
            let _ = timeout(patience, history.read(&*client, register)).await;
        }
    }
}

async fn disturb(cluster: &mut Cluster, clients: &Clients, dice: &mut StdRng) {
    for _ in 0..FAULTS_EACH {
        sleep(Duration::from_millis(dice.random_range(0..600))).await;
        let (any, leader) = (dice.random_range(1..=VOTERS), cluster.leader().await);
        let victim = if dice.random_bool(0.6) { leader } else { any };
        let (own, other) = (name(victim), name(1 + victim % VOTERS));
        cluster.mesh.delay(dice.random_range(1..40));
        match dice.random_range(0..7) {
            0 | 1 => cluster.mesh.isolate(&own, &cluster.names()),
            2 => cluster.mesh.isolate(&own, &[other]),
            3 => cluster.mesh.cut_one_way(&own, &other),
            4 => cluster.mesh.lose(dice.random_range(50..500)),
            5 => cluster.mesh.delay(dice.random_range(50..200)),
            _ => {
                clients.borrow_mut().remove(&victim);
                cluster.stop(victim).await;
            }
        }
        sleep(Duration::from_millis(dice.random_range(100..2500))).await;
        cluster.mesh.heal();
        if !cluster.nodes.contains_key(&victim) {
            cluster.start(victim).await;
            clients
                .borrow_mut()
                .insert(victim, cluster.nodes[&victim].client.clone());
        }
    }
}

async fn run(seed: u64) -> Result<usize, String> {
    // What a disk does is `real`'s business.
    let directory = tempfile::tempdir_in("/dev/shm").expect("a folder in memory");
    let mut cluster = Cluster::new(directory.path());
    cluster.mesh.seed(seed);
    cluster.configure = |config| {
        config.lease_clock_ns = virtual_ns;
        // Who was away is sent a snapshot.
        config.retention.log_entries = 24;
    };
    cluster.form(VOTERS).await;
    let outsider = cluster.client(&name(OUTSIDER), None);
    let clients = cluster.nodes.iter().map(|(id, node)| (*id, node.client.clone()));
    let clients: Clients = RefCell::new(clients.chain([(OUTSIDER, outsider.clone())]).collect());
    let (history, mut dice) = (History::default(), StdRng::seed_from_u64(seed));
    let working = [1, 2, 3, OUTSIDER].map(|id| work(&history, &clients, id, StdRng::from_rng(&mut dice)));
    tokio::select! {
        _ = join_all(working) => {}
        () = disturb(&mut cluster, &clients, &mut dice) => {}
    }
    let healed = timeout(Duration::from_secs(30), async {
        for register in 0..REGISTERS {
            while !history.change(&*outsider, register).await {
                sleep(Duration::from_millis(50)).await;
            }
        }
    });
    healed.await.map_err(|_| "no write is taken after the faults")?;
    if let Some(failed) = cluster.nodes.values().find_map(|node| node.consensus.status().failed) {
        return Err(failed);
    }
    cluster.stop_all().await;
    history.judge()
}

#[test]
fn histories_are_linearizable() {
    let (seeds, mut operations) = (crate::seeds(50), 0);
    for seed in seeds.clone() {
        let (ended, end) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .start_paused(true)
                .build();
            let judged = runtime.expect("a runtime").block_on(run(seed));
            ended.send(judged)
        });
        // Virtual time stands still while something tries again and again without a pause.
        let judged = end.recv_timeout(tests::patience(Duration::from_secs(120)));
        let judged = judged.unwrap_or_else(|error| Err(format!("it has not ended: {error}")));
        operations += judged.unwrap_or_else(|why| panic!("seed {seed}: {why}"));
    }
    println!("measured: simulated seeds {seeds:?}: {operations} operations, all linearizable");
}
