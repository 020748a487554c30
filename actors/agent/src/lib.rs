//! The node's agent: one actor per pod that is bound to this node, which runs its containers through the runtime; and the
//! heartbeat that keeps the Node object and its Lease.
//!
//! The node process starts it with `start`. It makes no syscall and opens no socket: `PodRuntime` and `ObjectStore` do.
//!
//! ```text
//! /nodes/n1             supervisor
//!   heartbeat           registers the node, keeps its status and its Lease
//!   fence               has pods end in time that may live but once, should the machine be cut off
//!   agent               follows the pods that are bound here
//!   pods                supervisor of the pods' actors: /nodes/n1/pods/default/web
//! ```

pub mod admit;
pub mod agent;
pub mod capacity;
pub mod event;
pub mod fence;
pub mod files;
pub mod heartbeat;
pub mod image_list;
pub mod memory;
pub mod mirrors;
pub mod node_object;
pub mod pod;
pub mod preempt;
pub mod probe_counts;
pub mod table;
pub mod terminations;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use config::kubelet::KubeletSettings;
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use protocol::UnixMillis;
use protocol::devices::Devices;
use protocol::probe::Prober;
use protocol::runtime::PodRuntime;
use protocol::stats::Pressure;
use protocol::store::ObjectStore;
use protocol::volumes::Volumes;
use ractor::{Actor, ActorRef};
use supervision::{
    ActorPath, ChildSpec, Clock, Registry, RestartPolicy, RestartRule, Supervisor, SupervisorArguments,
    SupervisorMessage,
};
use tokio::sync::watch;

use agent::{AgentActor, AgentArguments, pod_child};
use fence::{Fence, FenceActor, FenceArguments};
use heartbeat::{Heartbeat, HeartbeatArguments};
use node_object::{NodeFacts, Standing};
use pod::actor::PodSurroundings;
use pod::certificate::MakeKey;
use pod::environment::PodFacts;
use pod::token::TokenSource;
use table::PodTable;

/// Gives the text of a pod's `/etc/resolv.conf`.
pub type ResolvConf = Arc<dyn Fn(&Pod) -> String + Send + Sync>;

/// What the agent starts with.
pub struct AgentConfig {
    /// What the machine is.
    pub facts: NodeFacts,
    /// Gives the text of a pod's `/etc/resolv.conf`.
    pub resolv_conf: ResolvConf,
    /// Why pods cannot run here at present (no pod network as yet); `None` when they can.
    pub unready: watch::Receiver<Option<String>>,
    /// Tells the time.
    pub clock: Arc<dyn Clock>,
    /// Random bits, for uids and names.
    pub random: Arc<dyn Fn() -> u128 + Send + Sync>,
    /// Who gives tokens of ServiceAccounts.
    pub tokens: Arc<dyn TokenSource>,
    /// Makes the keys of pods' certificates.
    pub make_key: MakeKey,
    /// Who asks containers how they are.
    pub prober: Arc<dyn Prober>,
    /// The DNS domain of the cluster's services.
    pub cluster_domain: String,
    /// How pods are treated.
    pub settings: Arc<KubeletSettings>,
    /// Who gives out devices.
    pub devices: Arc<dyn Devices>,
    /// Who mounts volumes that the runtime does not make; without it pods have none.
    pub volumes: Option<Arc<dyn Volumes>>,
    /// Of what the node is short.
    pub pressure: watch::Receiver<Pressure>,
    /// The manifests in the folder of static pods.
    pub static_pods: watch::Receiver<Arc<Vec<Manifest>>>,
    /// The pods of this node, which the agent fills.
    pub table: Arc<PodTable>,
    /// What becomes of pods that may live but once when the machine is cut off.
    pub fence: Arc<Fence>,
    /// Actors that stand beside the agent's own, below the node's path.
    pub beside: Vec<ChildSpec>,
}

/// What the kernel of a machine gives out beside cores and memory.
#[derive(Clone, Debug, Default)]
pub struct KernelFacts {
    /// How many processes and threads there can be; 0 when that is not known.
    pub threads_max: u64,
    /// Bytes of huge pages, by the size of a page as Kubernetes writes it (`2Mi`).
    pub huge_pages: BTreeMap<String, u64>,
}

/// A file of static pods, as it was found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    /// Where.
    pub path: PathBuf,
    /// What it says.
    pub text: String,
}

/// The context in which this node writes objects: as the kubelet, whose field manager name people know.
pub(crate) fn write_context(now: UnixMillis) -> api::write::WriteContext<'static> {
    api::write::WriteContext {
        now,
        field_manager: "kubelet",
        field_validation: api::write::FieldValidation::Ignore,
        user: "system:node",
        groups: &[],
        ..api::write::WriteContext::default()
    }
}

/// Starts the agent's tree on a machine of whose kernel nothing is known.
pub fn start(
    config: AgentConfig,
    store: Arc<dyn ObjectStore>,
    runtime: Arc<dyn PodRuntime>,
    registry: Registry,
) -> BoxFuture<'static, Result<ActorRef<SupervisorMessage>, ractor::SpawnErr>> {
    start_on(KernelFacts::default(), config, store, runtime, registry)
}

/// Starts the agent's tree. It runs until the returned supervisor is stopped; the pods' containers run on.
pub fn start_on(
    kernel: KernelFacts,
    config: AgentConfig,
    store: Arc<dyn ObjectStore>,
    runtime: Arc<dyn PodRuntime>,
    registry: Registry,
) -> BoxFuture<'static, Result<ActorRef<SupervisorMessage>, ractor::SpawnErr>> {
    Box::pin(async move {
        let node = ActorPath::root().child("nodes").child(&config.facts.name);
        let files = config.static_pods.clone();
        let heartbeat = HeartbeatArguments {
            facts: config.facts.clone(),
            kernel: kernel.clone(),
            settings: Arc::clone(&config.settings),
            devices: Arc::clone(&config.devices),
            volumes: config.volumes.clone(),
            pressure: config.pressure.clone(),
            runtime: Arc::clone(&runtime),
            store: Arc::clone(&store),
            clock: Arc::clone(&config.clock),
            random: Arc::clone(&config.random),
            unready: config.unready.clone(),
            fence: Arc::clone(&config.fence),
            view: None,
        };
        let permanent = RestartPolicy::actor(RestartRule::Permanent);
        let heartbeat = ChildSpec::actor(node.child("heartbeat"), "heartbeat", permanent, move |context| {
            (
                Heartbeat,
                HeartbeatArguments {
                    view: Some(context.view.clone()),
                    ..heartbeat.clone()
                },
            )
        });
        let (clock, beside) = (Arc::clone(&config.clock), config.beside.clone());
        let shared = Arc::new(surroundings(&kernel, config, store, runtime));
        let fence = fence_child(&node, &shared);
        let mut children = vec![heartbeat, fence, pods_child(&node, &shared, &registry, files)];
        children.extend(beside);
        let arguments = SupervisorArguments {
            registry,
            clock,
            children,
        };
        let (supervisor, _) = Actor::spawn(None, Supervisor, arguments).await?;
        Ok(supervisor)
    })
}

/// What all pods share.
fn surroundings(
    kernel: &KernelFacts,
    config: AgentConfig,
    store: Arc<dyn ObjectStore>,
    runtime: Arc<dyn PodRuntime>,
) -> PodSurroundings {
    let all = capacity::capacity(&config.facts, kernel);
    let allocatable = capacity::allocatable(&all, &config.facts, &config.settings);
    let facts = PodFacts {
        node_name: config.facts.name.clone(),
        cluster_domain: config.cluster_domain,
        host_ip: config.facts.address.clone(),
        allocatable_cpu_milli: allocatable.cpu_milli,
        allocatable_memory_bytes: allocatable.memory_bytes,
        allocatable_storage_bytes: allocatable.ephemeral_storage_bytes,
        memory_bytes: all.memory_bytes,
        pids_max: capacity::pod_pids_max(&config.settings, kernel),
        mounts_volumes: config.volumes.is_some(),
        unsafe_sysctls: config.settings.allowed_unsafe_sysctls.clone().into(),
        ..PodFacts::default()
    };
    let standing = Standing {
        capacity: all,
        allocatable,
        ..Standing::default()
    };
    PodSurroundings {
        store,
        runtime,
        prober: config.prober,
        clock: config.clock,
        table: config.table,
        initial_node: Arc::new(node_object::initial(&config.facts, &standing)),
        facts,
        resolv_conf: config.resolv_conf,
        random: config.random,
        tokens: config.tokens,
        make_key: config.make_key,
        devices: config.devices,
        volumes: config.volumes,
        pressure: config.pressure,
        fence: config.fence,
    }
}

/// Who sees to it that pods which may live but once end in time.
fn fence_child(node: &ActorPath, shared: &Arc<PodSurroundings>) -> ChildSpec {
    let (shared, permanent) = (Arc::clone(shared), RestartPolicy::actor(RestartRule::Permanent));
    ChildSpec::actor(node.child("fence"), "fence", permanent, move |context| {
        let (shared, view) = (Arc::clone(&shared), context.view.clone());
        (FenceActor, FenceArguments { shared, view })
    })
}

/// The supervisor of the pods, with the agent beside them: at each start it begins with the pods that are known.
fn pods_child(
    node: &ActorPath,
    shared: &Arc<PodSurroundings>,
    registry: &Registry,
    files: watch::Receiver<Arc<Vec<Manifest>>>,
) -> ChildSpec {
    let (node, shared, registry) = (node.clone(), Arc::clone(shared), registry.clone());
    let clock = Arc::clone(&shared.clock);
    let path = node.child("pods");
    let policy = RestartPolicy::actor(RestartRule::Permanent);
    let start: supervision::StartChild = Arc::new(move |context| {
        let (node, shared, files) = (node.clone(), Arc::clone(&shared), files.clone());
        let known = shared.table.all();
        let children = known
            .into_iter()
            .map(|(_, slot)| pod_child(slot, Arc::clone(&shared)))
            .collect();
        let arguments = SupervisorArguments {
            registry: registry.clone(),
            clock: Arc::clone(&clock),
            children,
        };
        Box::pin(async move {
            let (actor, _) = Actor::spawn_linked(None, Supervisor, arguments, context.supervisor).await?;
            let agent = AgentArguments {
                shared,
                supervisor: actor.clone(),
                node: node.clone(),
                files,
                view: None,
            };
            let policy = RestartPolicy::actor(RestartRule::Permanent);
            let spec = ChildSpec::actor(node.child("agent"), "agent", policy, move |context| {
                (
                    AgentActor,
                    AgentArguments {
                        view: Some(context.view.clone()),
                        ..agent.clone()
                    },
                )
            });
            // The supervisor was started a moment ago.
            let _ = actor.send_message(SupervisorMessage::Start { spec, reply: None });
            Ok(supervision::StartedChild {
                cell: actor.get_cell(),
                inbox: Arc::new(actor),
            })
        })
    });
    ChildSpec {
        path,
        kind: "supervisor",
        policy,
        start,
    }
}
