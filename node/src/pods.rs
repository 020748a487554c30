//! The side of the node process that runs pods: the network, the runtime with its images, devices, static pods and the agent. Servers
//! and workers start it alike, when the store and the mesh are there.

use std::path::PathBuf;
use std::sync::Arc;

use admission::Selection;
use agent::fence::Fence;
use agent::memory::Memory;
use agent::pod::token::TokenSource;
use agent::table::PodTable;
use agent::{AgentConfig, KernelFacts};
use cluster::{Membership, Mesh};
use config::NodeConfiguration;
use config::node::ClusterSettings;
use devices::{ContainerHere, CsiDrivers, DeviceSettings, NodeDevices, PodHere};
use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::{Container, Pod};
use kubelet::peers::StatsService;
use kubelet::server::Guard;
use pressure::PressureConfig;
use probes::Probes;
use protocol::Uid;
use protocol::runtime::{PodIdentity, PodRuntime, ResourceLimits};
use protocol::stats::{Meter, Pressure};
use protocol::store::ObjectStore;
use protocol::transport::Purpose;
use runtime::stats::CgroupMeter;
use runtime::{LinuxRuntime, LogBounds, RuntimeConfig};
use rustls::ServerConfig;
use supervision::{ActorPath, Registry, SystemClock};
use tokio::sync::watch;

use crate::clock::random;
use crate::doors::LogService;
use crate::pod_network::NodeNetwork;
use crate::sessions::SessionService;
use crate::shelf::RunDirectory;
use crate::start::StartFailure;
use crate::{agent_api, image_door, layers, machine, pod_keys, resource_slices, static_pods, volumes};

/// Where vendors' device plugins and DRA drivers look for the kubelet.
pub(crate) const KUBELET_DIR: &str = "/var/lib/kubelet";
/// Where they put CDI files, by the specification.
const CDI_DIRS: [&str; 2] = ["/etc/cdi", "/var/run/cdi"];

/// What pods need of the cluster: a server has it in its own process, a worker asks for it.
pub struct Surroundings {
    /// The store.
    pub store: Arc<dyn ObjectStore>,
    /// The same, where webhooks and policies judge what the agent writes.
    pub agents_store: Arc<dyn ObjectStore>,
    /// Who gives tokens of ServiceAccounts.
    pub tokens: Arc<dyn TokenSource>,
    /// Who may read the kubelet's API.
    pub guard: Arc<dyn Guard>,
    /// What becomes of pods that may live but once when the machine is cut off.
    pub fence: Arc<Fence>,
    /// Where the agent's actors are registered.
    pub registry: Registry,
    /// The admission plugins that are on.
    pub plugins: Selection,
}

/// Starts all of it, and yields why pods cannot run here at present.
pub fn start<'a>(
    config: &'a NodeConfiguration,
    settings: &'a ClusterSettings,
    (mesh, membership): (&'a Mesh, &'a Membership),
    tls: ServerConfig,
    with: Surroundings,
) -> BoxFuture<'a, Result<watch::Receiver<Option<String>>, StartFailure>> {
    Box::pin(async move {
        let network = NodeNetwork::new(config.clone(), settings.clone());
        tokio::spawn(Arc::clone(&network).run(Arc::clone(&with.store)));
        let runtime = open_runtime(config, &network, (mesh, membership)).await?;
        release_orphans(&network, runtime.as_ref()).await;
        let shelf = Box::new(RunDirectory::of(&config.data_dir));
        let table = Arc::new(PodTable::with(Memory::on(shelf)));
        let logs = LogService {
            runtime: Arc::clone(&runtime),
            table: Arc::clone(&table),
        };
        mesh.serve(Purpose::Logs, Arc::new(logs));
        let meter = CgroupMeter::new(Arc::clone(&runtime), &config.data_dir)?;
        tokio::spawn(Arc::clone(&meter).run());
        let kubelet = agent_api::start(
            config,
            Arc::clone(&with.store),
            Arc::clone(&runtime),
            Arc::clone(&meter) as _,
            Arc::clone(&with.guard),
            (tls, Arc::clone(&table)),
        )
        .await;
        let for_pressure: Arc<dyn Meter> = Arc::clone(&meter) as _;
        mesh.serve(Purpose::Stats, Arc::new(StatsService { meter }));
        let sessions = SessionService {
            runtime: Arc::clone(&runtime),
            table: Arc::clone(&table),
            kubelet,
        };
        mesh.serve_raw(Purpose::Sessions, Arc::new(sessions));
        let domain = settings.cluster_domain.clone();
        start_agent(config, &network, &runtime, domain, (for_pressure, table), with).await?;
        Ok(network.unready())
    })
}

/// Opens the runtime with all that the operator has set for it.
async fn open_runtime(
    config: &NodeConfiguration,
    network: &Arc<NodeNetwork>,
    (mesh, membership): (&Mesh, &Membership),
) -> Result<Arc<dyn PodRuntime>, StartFailure> {
    let program = std::env::current_exe().map_err(|source| StartFailure::DataDirectory {
        path: "/proc/self/exe".into(),
        source,
    })?;
    let mut runtime_config = RuntimeConfig::new(&config.data_dir, config.name.as_str(), program);
    runtime_config.insecure_registries = config.insecure_registries.clone();
    runtime_config.image_sources = layers::start(config, mesh, membership, Purpose::Layers)?;
    runtime_config.image_verification = config.kubelet.image_verification.clone();
    runtime_config.image_collection = (&config.kubelet.images).into();
    runtime_config.image_maximum_age = config.kubelet.images.maximum_age;
    runtime_config.logs = LogBounds {
        file_bytes_max: config.kubelet.logs.bytes_max,
        files_max: config.kubelet.logs.files_max,
    };
    runtime_config.handlers = config.runtime_handlers.clone();
    runtime_config.all_pods = all_pods(config);
    let opened = LinuxRuntime::open(
        runtime_config,
        Arc::clone(network) as Arc<dyn protocol::runtime::SandboxNetwork>,
    )
    .await?;
    let runtime: Arc<dyn PodRuntime> = Arc::new(opened);
    if let Err(error) = image_door::serve(&config.data_dir, Arc::clone(&runtime)) {
        tracing::warn!(%error, "`actorium image remove` and `prune` do not reach this node process");
    }
    Ok(runtime)
}

/// What all pods together may have: what the operator has not reserved.
fn all_pods(config: &NodeConfiguration) -> ResourceLimits {
    let reserved = &config.kubelet.reserved;
    let memory = machine::memory_bytes().checked_sub(config.reserved.memory_bytes);
    ResourceLimits {
        memory_limit_bytes: memory.and_then(|bytes| bytes.checked_sub(reserved.memory_bytes)),
        pids_max: (reserved.pids > 0).then(|| machine::threads_max().saturating_sub(reserved.pids)),
        ..ResourceLimits::default()
    }
}

/// Without it the node works, but addresses of removed pods stay taken: no reason not to start.
async fn release_orphans(network: &NodeNetwork, runtime: &dyn PodRuntime) {
    let released = match runtime.sandboxes().await {
        Ok(sandboxes) => {
            let present = sandboxes.into_iter().map(|sandbox| sandbox.pod.uid).collect();
            network.release_all_but(&present).await
        }
        Err(error) => Err(error.to_string()),
    };
    if let Err(reason) = released {
        tracing::warn!(reason, "addresses of pods that no longer exist were not taken back");
    }
}

/// Starts the agent, and what it works with: devices, static pods, and the actor that sees when the node runs short.
async fn start_agent(
    config: &NodeConfiguration,
    network: &Arc<NodeNetwork>,
    runtime: &Arc<dyn PodRuntime>,
    cluster_domain: String,
    (meter, table): (Arc<dyn Meter>, Arc<PodTable>),
    with: Surroundings,
) -> Result<(), StartFailure> {
    let (store, tokens) = (&with.agents_store, with.tokens);
    let for_dns = Arc::clone(network);
    let settings = Arc::new(config.kubelet.clone());
    for (field, how) in &settings.done_otherwise {
        tracing::info!(
            field,
            how,
            "the KubeletConfiguration asks for what is done otherwise here"
        );
    }
    let volumes = volumes::start(config, store, Arc::clone(&tokens));
    let volumes = volumes.await.map_err(StartFailure::Volumes)?;
    let csi = Some(Arc::clone(&volumes) as _);
    let devices = start_devices(config, store, runtime.as_ref(), Arc::clone(&table), csi).await?;
    let (told, pressure) = tokio::sync::watch::channel(Pressure::default());
    let path = ActorPath::root().child("nodes").child(config.name.as_str());
    let beside = pressure::children(
        &path,
        PressureConfig {
            settings: Arc::clone(&settings),
            meter,
            runtime: Arc::clone(runtime),
            table: Arc::clone(&table),
            told: Arc::new(told),
            clock: Arc::new(SystemClock),
        },
    );
    let usual = || config.data_dir.join("static-pods");
    let static_pods = static_pods::follow(&settings.static_pods.clone().unwrap_or_else(usual));
    let agent_config = AgentConfig {
        facts: machine::facts(config, network.pods_max(), with.plugins),
        resolv_conf: Arc::new(move |pod| for_dns.resolv_conf(pod)),
        unready: network.unready(),
        clock: Arc::new(SystemClock),
        random: Arc::new(random),
        tokens,
        make_key: Arc::new(pod_keys::make),
        prober: Arc::new(prober(runtime)?),
        cluster_domain,
        settings,
        devices,
        volumes: Some(volumes),
        pressure,
        static_pods,
        table,
        fence: with.fence,
        beside,
    };
    let kernel = KernelFacts {
        threads_max: machine::threads_max(),
        huge_pages: machine::huge_pages(),
    };
    agent::start_on(
        kernel,
        agent_config,
        Arc::clone(store),
        Arc::clone(runtime),
        with.registry,
    )
    .await
    .map(|_| ())
    .map_err(|error| StartFailure::Agent(error.to_string()))
}

/// Starts what gives pods their devices. Whoever has no sandbox has none: its containers would ask anew.
async fn start_devices(
    config: &NodeConfiguration,
    store: &Arc<dyn ObjectStore>,
    runtime: &dyn PodRuntime,
    table: Arc<PodTable>,
    csi: Option<Arc<dyn CsiDrivers>>,
) -> Result<Arc<NodeDevices>, StartFailure> {
    let settings = DeviceSettings {
        node_name: config.name.to_string(),
        data_dir: config.data_dir.join("devices"),
        kubelet_dir: KUBELET_DIR.into(),
        cdi_dirs: CDI_DIRS.map(PathBuf::from).to_vec(),
        pods: Arc::new(move || {
            let slots = table.all().into_iter();
            let placed = slots.filter_map(|(uid, slot)| Some(pod_here(uid, &*slot.placed()?)));
            placed.collect()
        }),
        csi,
    };
    let sandboxes = runtime.sandboxes().await?;
    let present = sandboxes.into_iter().map(|sandbox| sandbox.pod.uid).collect();
    let started = devices::start(settings, present).await;
    let devices = started.map_err(StartFailure::Devices)?;
    let drivers = devices.drivers();
    tokio::spawn(resource_slices::follow(config.name.clone(), Arc::clone(store), drivers));
    Ok(devices)
}

/// A pod as those see it who ask which one has which device.
fn pod_here(uid: Uid, pod: &Pod) -> PodHere {
    // A claim that was not made as yet gives nothing.
    let claims = agent::pod::devices::claims(pod).unwrap_or_default();
    let container = |container: &Container| {
        let used = container
            .resources
            .iter()
            .flat_map(|resources| resources.claims.iter().flatten());
        let used = used.filter_map(|used| claims.iter().find(|(name, ..)| *name == used.name));
        ContainerHere {
            name: container.name.clone(),
            claims: used.map(|(_, claim, _)| claim.clone()).collect(),
        }
    };
    let spec = pod.spec.as_ref();
    let inits = spec.iter().flat_map(|spec| spec.init_containers.iter().flatten());
    let sidecars = inits.filter(|init| init.restart_policy.as_deref() == Some("Always"));
    let containers = sidecars.chain(spec.iter().flat_map(|spec| &spec.containers));
    PodHere {
        identity: PodIdentity {
            uid,
            namespace: pod.metadata.namespace.clone().unwrap_or_default(),
            name: pod.metadata.name.clone().unwrap_or_default(),
        },
        containers: containers.map(container).collect(),
    }
}

/// Asks containers how they are. A command gets no input.
fn prober(runtime: &Arc<dyn PodRuntime>) -> Result<Probes, StartFailure> {
    let runtime = Arc::clone(runtime);
    let run = move |spec: protocol::session::ExecSpec| -> BoxFuture<'static, _> {
        let runtime = Arc::clone(&runtime);
        Box::pin(async move { runtime.exec(&spec, Box::pin(futures::stream::empty())).await })
    };
    Probes::new(Arc::new(run)).map_err(|error| StartFailure::Agent(format!("no TLS for probes: {error}")))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn containers_are_told_with_the_claims_that_they_use() {
        let pod = json!({
            "metadata": {"namespace": "shop", "name": "web"},
            "spec": {
                "resourceClaims": [
                    {"name": "gpu", "resourceClaimName": "shared"}, {"name": "own", "resourceClaimTemplateName": "t"},
                ],
                "initContainers": [{"name": "init"}, {"name": "side", "restartPolicy": "Always"}],
                "containers": [{"name": "main", "resources": {"claims": [{"name": "own"}, {"name": "gpu"}]}}],
            },
            "status": {"resourceClaimStatuses": [{"name": "own", "resourceClaimName": "web-own-x1"}]},
        });
        let here = pod_here(Uid::from("u"), &serde_json::from_value(pod).unwrap());
        assert_eq!(
            (here.identity.namespace.as_str(), here.identity.name.as_str()),
            ("shop", "web")
        );
        let told: Vec<_> = here
            .containers
            .iter()
            .map(|own| format!("{}:{}", own.name, own.claims.join(",")))
            .collect();
        assert_eq!(told, ["side:", "main:web-own-x1,shared"]);
    }
}
