//! `actorium node reset`: removes what a stopped node left on this machine. It refuses while the node process runs.

use std::path::Path;

use crate::leader::machines;
use crate::shelf::RunDirectory;
use crate::volumes;

/// Ends the pods of a data directory and removes their cgroups, mounts and network. Images, keys and the store stay.
pub fn reset(data_dir: &Path) -> Result<(), String> {
    if !data_dir.exists() {
        return Err(format!(
            "{} does not exist: name the node's --data-dir",
            data_dir.display()
        ));
    }
    if !nix::unistd::geteuid().is_root() {
        return Err("only root can remove pods: run this command as root".to_owned());
    }
    if is_running(&data_dir.join("store").join("LOCK")) {
        return Err(format!(
            "the node process of {} is running: stop it first",
            data_dir.display()
        ));
    }
    for step in STEPS {
        step(data_dir)?;
    }
    println!(
        "removed the pods, cgroups and network of the node in {}; the data of PersistentVolumes stay in `volumes` there",
        data_dir.display()
    );
    Ok(())
}

/// A part of what a node leaves, taken away.
type Step = fn(&Path) -> Result<(), String>;

/// What a node leaves on a machine goes in this order: nothing is taken away while something else uses it. No step deletes the data of
/// volumes that outlive their pods: that takes the word of whoever owns them.
const STEPS: [Step; 4] = [machines::end_all, end_pods, release_volumes, remove_network];

fn end_pods(data_dir: &Path) -> Result<(), String> {
    runtime::destroy_all(data_dir).map_err(|error| error.to_string())?;
    RunDirectory::of(data_dir).remove()
}

/// Takes away what is mounted for pods, and the devices of volumes.
fn release_volumes(data_dir: &Path) -> Result<(), String> {
    block_on(async { volumes::release(data_dir).await.map_err(|error| error.to_string()) })
}

fn block_on(work: impl Future<Output = Result<(), String>>) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("no threads for this process: {error}"))?;
    runtime.block_on(work)
}

/// Whether a process holds the store's lock.
fn is_running(lock: &Path) -> bool {
    let Ok(file) = std::fs::File::open(lock) else {
        return false;
    };
    matches!(file.try_lock(), Err(std::fs::TryLockError::WouldBlock))
}

/// Removes the network with its records.
fn remove_network(data_dir: &Path) -> Result<(), String> {
    if let Ok(range) = std::fs::read_to_string(data_dir.join("pod-cidr")) {
        tear_down_network(data_dir, range)?;
    }
    for name in ["network", "pod-cidr"] {
        let path = data_dir.join(name);
        files::remove_tree(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    }
    Ok(())
}

/// Opens the network as the node would, and removes all that it made.
fn tear_down_network(data_dir: &Path, range: String) -> Result<(), String> {
    let settings = crate::identity::settings(data_dir).map_err(|error| error.to_string())?;
    let parse = |text: String| {
        text.trim()
            .parse::<network::Ipv4Cidr>()
            .map_err(|error| error.to_string())
    };
    let config = network::NodeNetworkConfig {
        node_name: "reset".to_owned(),
        pod_cidr: parse(range)?,
        cluster_cidr: parse(settings.cluster_cidr.to_string())?,
        service_cidr: parse(settings.service_cidr.to_string())?,
        bridge: crate::pod_network::BRIDGE.to_owned(),
        mtu: 1500,
        state_dir: data_dir.join("network"),
    };
    block_on(async {
        let network = network::PodNetwork::open(config)
            .await
            .map_err(|error| error.to_string())?;
        network.tear_down().await.map_err(|error| error.to_string())
    })
}
