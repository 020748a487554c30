//! `actorium node start`: puts the parts together, in the order in which they need each other, and runs until it is told to
//! stop. It holds no policy: each part decides for itself.
//!
//! Order: the machine can run pods at all; the data directory is this process's alone; the identity; the mesh; gossip;
//! consensus and the store; the API; the runtime with the network behind it; the agent; and, while this node leads, the
//! control plane. What a worker has of it, `worker` starts.

use std::sync::Arc;
use std::time::{Duration, Instant};

use access::User;
use actors::ControlPlaneConfig;
use actors::reviewing::{ReviewedStore, SharedReviewer};
use actors::scheduling::SchedulerSettings;
use agent::fence::Fence;
use api::discovery::BuildVersion;
use cluster::identity::Role;
use cluster::join::JoinService;
use cluster::membership::{MemberFacts, MembershipOptions};
use cluster::{Membership, Mesh, Remoting};
use config::NodeConfiguration;
use consensus::{Consensus, ConsensusConfig, Status, StoreClient};
use futures::future::BoxFuture;
use gateway::addresses::AddressRange;
use gateway::edge::{self, Edge};
use gateway::image_policy::ImagePolicy;
use gateway::service::{Api, ApiConfig, AuditConfig};
use protocol::store::ObjectStore;
use protocol::transport::{Purpose, Transport};
use supervision::{Registry, SystemClock};

use crate::admitting;
use crate::agent_api::ApiGuard;
use crate::auditing;
use crate::authenticating::{self, Known};
use crate::authority::StoreAuthority;
use crate::backups::Backups;
use crate::certificate::ShownCertificate;
use crate::clock::{now, random};
use crate::doors::{ApiReviewer, ClusterAdmin, NodeDoors};
use crate::encryption;
use crate::first_secrets;
use crate::identity::{Settled, settle};
use crate::layers;
use crate::leader::{Leadership, backups, machines};
use crate::leaderless::ask_who_leads;
use crate::machine;
use crate::pods::{self, Surroundings};
use crate::renewal::Renewal;
use crate::signer::ClusterSigner;
pub use crate::start_failure::StartFailure;
use crate::store_keys::StoreKeys;
use crate::tokens::PodTokens;
use crate::{worker, workers};

/// How long each step of a stop may take. All together stay below the ten seconds after which `docker stop` kills.
const HAND_OVER_MAX: Duration = Duration::from_secs(3);
const DOORS_MAX: Duration = Duration::from_secs(1);
const FLUSH_MAX: Duration = Duration::from_secs(4);
const STORE_MAX: Duration = Duration::from_secs(2);

/// A node that runs.
pub struct Node {
    pub(crate) mesh: Mesh,
    pub(crate) membership: Membership,
    /// What a server does for the others.
    pub(crate) served: Option<Served>,
}

/// A server's part in consensus, and its API.
pub(crate) struct Served {
    consensus: Arc<Consensus>,
    edge: Edge,
    api: Arc<Api>,
}

/// Starts everything.
pub fn start(config: NodeConfiguration) -> BoxFuture<'static, Result<Node, StartFailure>> {
    Box::pin(async move {
        let begun = Instant::now();
        let scheduler = scheduler_settings(&config)?;
        let (admission, image_policy) = admitting::settings(&config)?;
        let audit = config.audit.as_ref().map(auditing::read).transpose()?;
        let mut known = authenticating::read(&config.authentication)?;
        layers::check(&config)?;
        let backup = config.backup.as_ref().map(backups::check).transpose();
        backup.map_err(StartFailure::Backup)?;
        check_machine()?;
        // Before anything is made or asked for: a port in use must leave nothing behind.
        let socket = cluster::mesh::bind_socket(config.mesh_bind())?;
        drop(edge::bind(api_bind(&config))?);
        make_data_dir(&config)?;
        let settled = match settle(&config, now(), random() as u64).await {
            Ok(settled) => settled,
            Err(failure) => {
                leave_no_directory(&config);
                return Err(failure.into());
            }
        };
        let mesh = Mesh::start_on(&settled.identity, socket)?;
        if settled.identity.facts.role()? == Role::Worker {
            return worker::start((config, settled), mesh, admission.plugins, begun).await;
        }
        let transport: Arc<dyn Transport> = Arc::new(mesh.clone());
        let keys = StoreKeys::open(&config.pki_dir())?;
        mesh.serve(Purpose::Keys, keys.service());
        // Before the others can send this one their log.
        keys.begin(&settled, &mesh).await?;
        encryption::follow(&config, Arc::clone(keys.ring())).await?;
        let consensus_config = ConsensusConfig {
            ring: Arc::clone(keys.ring()),
            ..ConsensusConfig::new(config.name.clone(), settled.raft_id, config.data_dir.join("store"))
        };
        let consensus = Consensus::start(consensus_config, Arc::clone(&transport)).await?;
        mesh.serve(Purpose::Consensus, consensus.service());
        mesh.serve(Purpose::Store, consensus.store_service());
        if settled.founder {
            consensus
                .bootstrap()
                .await
                .map_err(|error| StartFailure::Bootstrap(error.to_string()))?;
        }
        let membership = start_membership(&config, &settled, Role::Server, &mesh);
        let candidates = {
            let (membership, consensus) = (membership.clone(), Arc::clone(&consensus));
            Arc::new(move || {
                let members = membership.members();
                let live = members
                    .iter()
                    .filter(|member| member.status.is_live() && member.facts.https_address.is_some())
                    .map(|member| member.name.clone());
                live.chain(consensus.status().voters.into_values()).collect()
            })
        };
        let client = StoreClient::new(Arc::clone(&transport), Some(Arc::clone(&consensus)), candidates);
        let store: Arc<dyn ObjectStore> = Arc::clone(&client) as Arc<dyn ObjectStore>;
        let registry = Registry::new(Arc::new(SystemClock));
        let told = Arc::new(Backups {
            store: client,
            mesh: mesh.clone(),
            settings: settled.settings.clone(),
        });
        mesh.serve(Purpose::Backup, Arc::clone(&told) as _);
        let admin = ClusterAdmin::new(
            config.name.clone(),
            registry.clone(),
            (mesh.clone(), membership.clone()),
            Arc::clone(&consensus),
            Arc::clone(&told),
        );
        let authority = Arc::new(StoreAuthority {
            store: Arc::clone(&store),
            membership: membership.clone(),
            settings: settled.settings.clone(),
            validity: config.certificate_validity,
        });
        mesh.serve(Purpose::Join, JoinService::new(Arc::clone(&authority) as _));
        let audit = audit.map(auditing::Prepared::open).transpose()?;
        let certificate = ShownCertificate::new(&settled.identity)?;
        known.follow();
        let (edge, api) = start_gateway(
            &config,
            (&settled, &certificate),
            &store,
            &mesh,
            (&admin, &consensus),
            (admission.clone(), image_policy, audit),
            known,
        )?;
        workers::serve(&mesh, &store, &api, authority);
        let issuer = api.issuer();
        first_secrets::keep(&config, &settled, &store).await?;

        let reviewer = SharedReviewer(Arc::new(ApiReviewer { api: Arc::clone(&api) }));
        let agents_store: Arc<dyn ObjectStore> = Arc::new(ReviewedStore::new(
            Arc::clone(&store),
            Some(reviewer.clone()),
            User::node(config.name.as_str()),
        ));
        let surroundings = Surroundings {
            store: Arc::clone(&store),
            agents_store,
            tokens: Arc::new(PodTokens {
                issuer: Arc::clone(&issuer),
                node: config.name.clone(),
            }),
            guard: Arc::new(ApiGuard {
                api: Arc::clone(&api),
                node: config.name.clone(),
            }),
            fence: fence(&config, &consensus, &mesh, &membership),
            registry: registry.clone(),
            plugins: admission.plugins,
        };
        let tls = certificate.server(&settled.identity)?;
        let unready = pods::start(&config, &settled.settings, (&mesh, &membership), tls, surroundings).await?;
        let leadership = Leadership {
            keys,
            consensus: Arc::clone(&consensus),
            membership: membership.clone(),
            mesh: mesh.clone(),
            store: Arc::clone(&store),
            registry,
            api: Arc::clone(&api),
            backups: config.backup.clone().map(|settings| {
                Arc::new(backups::Schedule {
                    settings,
                    backups: told,
                    api: Arc::clone(&api),
                    node: config.name.clone(),
                })
            }),
            config: control_plane_config(
                &config,
                (&settled, &store),
                (scheduler, admission),
                Arc::new(ClusterSigner {
                    store: Arc::clone(&store),
                    issuer,
                    api: Arc::clone(&api),
                }),
                reviewer,
            ),
        };
        tokio::spawn(leadership.run());
        match Remoting::start(&mesh, &settled.identity, admin.handler()).await {
            Ok(remoting) => admin.set_remoting(remoting),
            Err(error) => tracing::error!(%error, "the shell reaches no other node's actors from here"),
        }
        tokio::spawn(tell_voteless(Arc::clone(&consensus), membership.clone()));
        tokio::spawn(announce_ready(Arc::clone(&store), config.clone(), begun, unready));
        let (own, for_renewal) = (config.name.clone(), Arc::clone(&consensus));
        let issuer = move || Some(for_renewal.status().leader.unwrap_or_else(|| own.clone()));
        let renewal = Renewal {
            mesh: mesh.clone(),
            shown: certificate,
            config,
            issuer: Box::new(issuer),
            served: Some((api.cluster_ca().clone(), store)),
        };
        tokio::spawn(renewal.keep(settled.identity));
        let served = Some(Served { consensus, edge, api });
        Ok(Node {
            mesh,
            membership,
            served,
        })
    })
}

impl Node {
    /// Says that this node will be back, hands leadership on, closes the doors and the store. Pods run on, and the others leave
    /// them alone for a while.
    pub fn stop(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let Node {
                mesh,
                membership,
                served,
            } = self;
            let Some(Served { consensus, edge, api }) = served else {
                membership.pause().await;
                return mesh.close().await;
            };
            // Those who have gone before take nothing over.
            let handing_over = async { tokio::join!(membership.pause(), consensus.step_down()) };
            if tokio::time::timeout(HAND_OVER_MAX, handing_over).await.is_err() {
                tracing::info!("no other node has taken the lead over in time");
            }
            if tokio::time::timeout(DOORS_MAX, edge.stop()).await.is_err() {
                tracing::warn!("connections of clients were still open");
            }
            let flushing = async {
                if tokio::time::timeout(FLUSH_MAX, api.flush_audit()).await.is_err() {
                    tracing::warn!("the last audit events were not taken in time, and are lost");
                }
            };
            let closing = async {
                if tokio::time::timeout(STORE_MAX, consensus.shutdown()).await.is_err() {
                    tracing::warn!("the store was not put on disk in time; the next start repeats the log instead");
                }
                mesh.close().await;
            };
            tokio::join!(flushing, closing);
        })
    }
}

/// What becomes of pods that may live but once when this machine is cut off. They are replaced by a majority alone, and where there is
/// none without this machine, or nobody leads, they live on.
fn fence(config: &NodeConfiguration, consensus: &Arc<Consensus>, mesh: &Mesh, membership: &Membership) -> Arc<Fence> {
    let (consensus, own) = (Arc::clone(consensus), config.name.clone());
    let is_needed = move || {
        let voters = consensus.status().voters;
        voters.len() <= 2 && voters.values().any(|voter| *voter == own)
    };
    Arc::new(Fence::new(
        config.isolation_limit,
        is_needed,
        ask_who_leads(mesh, membership),
    ))
}

/// What must hold before anything is made.
fn check_machine() -> Result<(), StartFailure> {
    cluster::identity::install_crypto_provider();
    refuse(runtime::preflight())?;
    // After the runtime's: without root rights this would complain of the same once more, in other words.
    network::preflight().map_err(|error| StartFailure::Machine(vec![format!("  network: {error}")]))
}

fn refuse(missing: Vec<runtime::MissingFeature>) -> Result<(), StartFailure> {
    if missing.is_empty() {
        return Ok(());
    }
    Err(StartFailure::Machine(
        missing
            .into_iter()
            .map(|m| format!("  {}: {}", m.feature, m.message))
            .collect(),
    ))
}

/// The data directory, readable by root alone, on a file system that can hold pods.
fn make_data_dir(config: &NodeConfiguration) -> Result<(), StartFailure> {
    use std::os::unix::fs::PermissionsExt;
    let failed = |source| StartFailure::DataDirectory {
        path: config.data_dir.clone(),
        source,
    };
    std::fs::create_dir_all(&config.data_dir).map_err(failed)?;
    std::fs::set_permissions(&config.data_dir, std::fs::Permissions::from_mode(0o700)).map_err(failed)?;
    refuse(runtime::preflight_data_dir(&config.data_dir)).inspect_err(|_| leave_no_directory(config))
}

/// Removes the data directory of a node that did not start, when it holds nothing: then it was made just now.
fn leave_no_directory(config: &NodeConfiguration) {
    let _ = std::fs::remove_dir(&config.data_dir);
}

/// Begins to gossip. A worker tells of no API and no vote.
pub(crate) fn start_membership(config: &NodeConfiguration, settled: &Settled, role: Role, mesh: &Mesh) -> Membership {
    let is_server = role == Role::Server;
    let zone = config
        .labels
        .get("topology.kubernetes.io/zone")
        .cloned()
        .unwrap_or_default();
    Membership::start(
        mesh,
        MembershipOptions {
            address: config.mesh_address(),
            facts: MemberFacts {
                https_address: is_server.then(|| config.https_address()),
                raft_id: settled.raft_id,
                zone,
                version: env!("CARGO_PKG_VERSION").to_owned(),
                leaving: false,
                voteless: config.voteless || !is_server,
            },
            seeds: settled.seeds.clone(),
            memory: Some(config.data_dir.join("members")),
        },
    )
}

fn start_gateway(
    config: &NodeConfiguration,
    (settled, certificate): (&Settled, &Arc<ShownCertificate>),
    store: &Arc<dyn ObjectStore>,
    mesh: &Mesh,
    (admin, consensus): (&Arc<ClusterAdmin>, &Arc<Consensus>),
    (admission, image_policy, audit): (admission::Settings, Option<ImagePolicy>, Option<AuditConfig>),
    known: Known,
) -> Result<(Edge, Arc<Api>), StartFailure> {
    let range = settled.settings.service_cidr.to_string();
    let service_range = AddressRange::parse(&range).map_err(|error| StartFailure::Tls(error.to_string()))?;
    let [for_readiness, for_metrics, for_leading] = std::array::from_fn(|_| Arc::clone(consensus));
    let api = Arc::new(Api::new(ApiConfig {
        store: Arc::clone(store),
        nodes: Arc::new(NodeDoors { mesh: mesh.clone() }),
        admin: Arc::clone(admin) as Arc<dyn protocol::admin::AdminDoor>,
        service_range,
        anonymous: known.anonymous,
        foreign_tokens: known.tokens,
        admission,
        image_policy,
        cluster_ca: settled.identity.authority_pem.clone(),
        address: config.https_address().to_string(),
        version: BuildVersion {
            git_version: machine::kubernetes_version(),
            platform: format!("linux/{}", machine::architecture()),
            ..BuildVersion::default()
        },
        now: Arc::new(now),
        random: Arc::new(random),
        readiness: Arc::new(move || readiness(&for_readiness.status())),
        metrics: Arc::new(move || metrics(&for_metrics)),
        requests_in_flight_max: u64::from(config.requests_in_flight_max),
        audit,
        leads: Arc::new(move || for_leading.status().is_leader),
    }));
    let served = Arc::clone(&api);
    let tls = certificate.server(&settled.identity)?;
    let edge = edge::start(api_bind(config), tls, served, Arc::new(random))?;
    Ok((edge, api))
}

/// Where the API listens.
pub(crate) fn api_bind(config: &NodeConfiguration) -> std::net::SocketAddr {
    std::net::SocketAddr::new(config.bind_address, config.https_port)
}

/// Whether this node's API should be asked. A node without a vote, as one that never had it or was removed, reaches the
/// store through the others, and cannot say of itself whether there is a leader.
fn readiness(status: &Status) -> Result<(), String> {
    match (&status.failed, &status.leader) {
        (Some(failed), _) => Err(format!(
            "consensus has stopped on this node: {failed}. Remove the cause and start the node process again; pods run on"
        )),
        (None, None) if status.voters.is_empty() || status.removed => Ok(()),
        (None, None) => Err("no leader is known: less than half of the voters answer".to_owned()),
        (None, Some(_)) => Ok(()),
    }
}

/// Tells the other members when this node's consensus has stopped, as after an error of its disk: the autopilot then puts
/// another one in its place. The process runs on: its pods need it, and its API goes on through the others.
async fn tell_voteless(consensus: Arc<Consensus>, membership: Membership) {
    let mut watched = consensus.watch_status();
    let stopped = watched.wait_for(|status| status.failed.is_some());
    if stopped.await.is_err() {
        return;
    }
    if let Some(member) = membership.member(consensus.node()) {
        let facts = MemberFacts {
            voteless: true,
            ..member.facts
        };
        membership.set_facts(facts).await;
    }
}

fn metrics(consensus: &Consensus) -> String {
    let (status, progress) = (consensus.status(), consensus.progress());
    let mut text = String::new();
    let mut gauge = |name: &str, help: &str, value: u64| {
        text.push_str(&format!("# HELP {name} {help}\n# TYPE {name} gauge\n{name} {value}\n"));
    };
    gauge(
        "actorium_consensus_is_leader",
        "Whether this node leads.",
        u64::from(status.is_leader),
    );
    gauge(
        "actorium_consensus_disk_is_slow",
        "Whether syncs of the log have been too slow to lead with lately.",
        u64::from(consensus.has_slow_disk()),
    );
    gauge("actorium_consensus_term", "The consensus term.", status.term);
    gauge(
        "actorium_consensus_voters",
        "How many members vote.",
        status.voters.len() as u64,
    );
    gauge(
        "actorium_consensus_last_log_index",
        "Index of the last log entry.",
        progress.last_log,
    );
    gauge(
        "actorium_consensus_last_applied_index",
        "Index of the last applied entry.",
        progress.last_applied,
    );
    gauge(
        "actorium_consensus_log_syncs_total",
        "How often the log was synced to disk.",
        consensus.log_syncs(),
    );
    text
}

/// What the node is told of scheduling. Read at the start, so that a mistake is heard of then and not when the node leads.
fn scheduler_settings(config: &NodeConfiguration) -> Result<SchedulerSettings, StartFailure> {
    let Some(path) = &config.scheduler_config else {
        return Ok(SchedulerSettings::default());
    };
    let text = config::text::read(path)
        .map_err(|error| StartFailure::SchedulerConfiguration(format!("{}: {error}", path.display())))?;
    SchedulerSettings::parse(&text).map_err(|error| {
        let told = protocol::document::told(path, &text, &error.to_string());
        StartFailure::SchedulerConfiguration(told)
    })
}

fn control_plane_config(
    config: &NodeConfiguration,
    (settled, store): (&Settled, &Arc<dyn ObjectStore>),
    (scheduler, admission): (SchedulerSettings, admission::Settings),
    signer: Arc<ClusterSigner>,
    reviewer: SharedReviewer,
) -> ControlPlaneConfig {
    let mut control = ControlPlaneConfig {
        cluster_cidr: settled.settings.cluster_cidr.to_string(),
        node_prefix: settled.settings.node_cidr_mask_size,
        service_cidr: settled.settings.service_cidr.to_string(),
        scheduler,
        ..ControlPlaneConfig::default()
    };
    control.node.default_toleration_seconds = u64::from(config.unreachable_toleration_seconds);
    control.node.restart_grace_seconds = u64::from(config.node_restart_grace_seconds);
    control.admission = Some(admission);
    control.signer = Some(signer);
    control.reviewer = Some(reviewer);
    control.provider = machines::provider(config, store);
    control
}

/// Says in the log when the node is Ready, and how long that took.
pub(crate) async fn announce_ready(
    store: Arc<dyn ObjectStore>,
    config: NodeConfiguration,
    begun: Instant,
    mut unready: tokio::sync::watch::Receiver<Option<String>>,
) {
    if unready.wait_for(Option::is_none).await.is_err() {
        return;
    }
    let key = protocol::Key::new("nodes", "", config.name.as_str());
    loop {
        if let Ok(Some(stored)) = store.read(&key).await
            && stored.value().is_ok_and(|node| takes_pods(&node))
        {
            let elapsed_ms = begun.elapsed().as_millis() as u64;
            let kubeconfig = Some(&config.kubeconfig).filter(|path| path.exists());
            let kubeconfig = kubeconfig.map(|path| tracing::field::display(path.display()));
            tracing::info!(node = %config.name, api = %format!("https://{}", config.https_address()), kubeconfig, elapsed_ms, "ready");
            return;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Whether a node is Ready, and the taint that it registered with is gone.
fn takes_pods(node: &serde_json::Value) -> bool {
    let any = |list: &serde_json::Value, holds: &dyn Fn(&serde_json::Value) -> bool| {
        list.as_array().is_some_and(|items| items.iter().any(holds))
    };
    let is_ready = |condition: &serde_json::Value| condition["type"] == "Ready" && condition["status"] == "True";
    let (not_ready, _) = admission::NOT_READY_TAINT;
    any(&node["status"]["conditions"], &is_ready) && !any(&node["spec"]["taints"], &|taint| taint["key"] == not_ready)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_ready_unless_its_consensus_has_stopped_or_knows_no_leader_that_it_should_know() {
        let voters = |names: &[&str]| {
            let numbered = names.iter().enumerate();
            numbered.map(|(id, name)| (id as u64, (*name).into())).collect()
        };
        let follower = Status {
            leader: Some("n1".into()),
            voters: voters(&["n1", "n2", "n3"]),
            ..Status::default()
        };
        let leaderless = Status {
            leader: None,
            ..follower.clone()
        };
        let cases = [
            ("a follower", follower.clone(), None),
            ("a node that never had a vote", Status::default(), None),
            ("a voter without a leader", leaderless.clone(), Some("less than half")),
            (
                "a voter that was replaced while it was away",
                Status {
                    removed: true,
                    ..leaderless
                },
                None,
            ),
            (
                "a voter whose disk failed",
                Status {
                    failed: Some("No space left on device".to_owned()),
                    ..follower
                },
                Some("No space left on device. Remove the cause"),
            ),
        ];
        for (case, status, expected) in cases {
            let outcome = readiness(&status).err();
            match expected {
                None => assert_eq!(outcome, None, "{case}"),
                Some(words) => assert!(
                    outcome.as_deref().is_some_and(|text| text.contains(words)),
                    "{case}: {outcome:?}"
                ),
            }
        }
    }
}
