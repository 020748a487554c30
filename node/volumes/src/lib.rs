//! Volumes of a node that outlive their pods, behind `protocol::volumes::Volumes`: those on its own disk, which it makes and deletes, paths
//! and servers that a PersistentVolume names, and those of CSI drivers, for which this node is a kubelet. It never decides which claim
//! has which volume: the control plane does.
//!
//! ```text
//! source     from a volume's objects to the way in which it is made there
//! ways       making it there, and taking it away
//! disks      volumes on the node's own disk, held to their sizes by `quota`
//! keeper     what becomes of these when their objects change: they grow, and they are deleted
//! csi        drivers, for which `rounds` looks from time to time what has changed, and `growth` has file systems grow
//! room       how much room there is for new volumes
//! records    what is there for whom, on the disk before each step
//! ```
//!
//! # Invariants
//!
//! - Data are deleted when the volume's object is being deleted, its reclaim policy is Delete, and no pod has it; nothing else deletes any.
//! - A volume that was there before and is missing on the disk is never made anew: that would show an empty volume for a lost one.
//! - A file system that does not answer holds up nobody but who uses it (`asking`).
//! - After a kill at any point the next process finishes or takes back what was begun.
#![allow(clippy::disallowed_methods)] // acting code: it waits, and draws uids

mod asking;
mod csi;
mod disks;
mod edits;
mod fs_group;
mod growth;
mod keeper;
mod local;
mod loops;
mod programs;
mod quota;
mod records;
mod release;
mod room;
mod rounds;
mod source;
mod subvolumes;
mod turns;
mod ways;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use async_trait::async_trait;
use devices::CsiDrivers;
use futures::future::{BoxFuture, join_all};
use protocol::Uid;
use protocol::runtime::PodIdentity;
use protocol::store::ObjectStore;
use protocol::volumes::{Publication, PublishedVolume, Source, VolumeError, VolumeUsage, Volumes, WantedVolume};
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use asking::Asking;
pub use csi::messages;
use csi::{Csi, CsiVolume};
use disks::Disks;
use records::{Record, Records};
pub use release::release_all;
use source::Way;
use turns::Turns;

/// What is there for whom.
const PUBLISHED: &str = "published.json";
/// How long a pod's actor waits for one answer, within what `Volumes` promises. The work goes on.
const ANSWER_MAX: Duration = Duration::from_secs(115);
/// How long is waited for what a volume holds. Who does not say it by then is left out.
const USAGE_LIMIT: Duration = Duration::from_secs(2);

/// Gives a token of a pod's ServiceAccount: for the pod, the account, an audience (empty for the API's) and a validity in seconds. It
/// returns the token and when it expires, in RFC 3339.
pub type PodTokens = Arc<
    dyn Fn(PodIdentity, String, String, Option<i64>) -> BoxFuture<'static, Result<(String, String), String>>
        + Send
        + Sync,
>;

/// Where volumes are, and who this node is.
#[derive(Clone, Debug)]
pub struct VolumeSettings {
    /// This node's name.
    pub node_name: String,
    /// The volumes of its own disk, and what it remembers of others.
    pub data_dir: PathBuf,
    /// The kubelet's folder, which drivers' pods mount: `/var/lib/kubelet`.
    pub kubelet_dir: PathBuf,
}

/// The volumes of this node.
pub struct NodeVolumes {
    shared: Arc<Shared>,
    _followers: [AbortOnDropHandle<()>; 2],
}

/// What all that is under way needs.
struct Shared {
    settings: VolumeSettings,
    store: Arc<dyn ObjectStore>,
    disks: Arc<Disks>,
    records: Records,
    csi: Csi,
    /// One at a time makes volumes of a pod, or takes them away.
    pods: Turns<Uid>,
    /// One at a time makes, grows or deletes a volume of the disk.
    volumes: Turns<String>,
    /// File systems that may not answer.
    asking: Asking,
    /// How much room the cluster was told of, plus one; zero for nothing.
    told_room: AtomicU64,
    /// A pod has let its volumes go: some may wait for that.
    let_go: Notify,
}

/// Finds what earlier node processes have left, and follows the volumes of this node's disk from then on.
///
/// # Errors
///
/// The data directory cannot be used.
pub async fn start(
    settings: VolumeSettings,
    store: Arc<dyn ObjectStore>,
    tokens: PodTokens,
) -> io::Result<Arc<NodeVolumes>> {
    let root = settings.data_dir.join("disk");
    let disks = tokio::task::spawn_blocking(move || Disks::open(root)).await??;
    if !disks.is_enforced() {
        tracing::info!(
            path = %settings.data_dir.display(),
            "volumes on this node's disk can grow beyond their sizes: the file system has no project quotas (mount option prjquota)"
        );
    }
    let (node, kubelet_dir) = (settings.node_name.clone(), settings.kubelet_dir.clone());
    let shared = Arc::new(Shared {
        records: Records::open(settings.data_dir.join(PUBLISHED)),
        csi: Csi::new(node, kubelet_dir, Arc::clone(&store), tokens),
        settings,
        store,
        disks: Arc::new(disks),
        pods: Turns::default(),
        volumes: Turns::default(),
        asking: Asking::default(),
        told_room: AtomicU64::new(0),
        let_go: Notify::new(),
    });
    let followers = [
        tokio::spawn(keeper::follow(Arc::clone(&shared))),
        tokio::spawn(rounds::follow(Arc::clone(&shared))),
    ];
    Ok(Arc::new(NodeVolumes {
        shared,
        _followers: followers.map(AbortOnDropHandle::new),
    }))
}

impl NodeVolumes {
    /// Looks at once what has changed for volumes of drivers: file systems grow with their volumes, and drivers that want it publish
    /// again. The node does so by itself each minute.
    pub async fn look_around(&self) {
        self.shared.round().await;
    }
}

#[async_trait]
impl CsiDrivers for NodeVolumes {
    async fn join(&self, number: u64, name: &str, socket: &Path, versions: &[String]) -> Result<(), String> {
        let csi = &self.shared.csi;
        let info = csi.drivers.join(number, name, socket, versions).await?;
        let told = csi.tell_of(name, &info).await;
        told.inspect_err(|_| {
            csi.drivers.leave(name, number);
        })
    }

    /// What its volumes hold stays mounted.
    async fn leave(&self, name: &str, number: u64) {
        if self.shared.csi.drivers.leave(name, number)
            && let Err(reason) = self.shared.csi.tell_of_end(name).await
        {
            tracing::warn!(
                driver = name,
                reason,
                "the cluster still believes that this CSI driver runs here"
            );
        }
    }
}

#[async_trait]
impl Volumes for NodeVolumes {
    async fn publish(&self, pod: &PodIdentity, volume: &WantedVolume) -> Result<PublishedVolume, VolumeError> {
        let (shared, pod, volume) = (Arc::clone(&self.shared), pod.clone(), volume.clone());
        answer(tokio::spawn(async move { shared.publish(&pod, &volume).await })).await
    }

    async fn unpublish(&self, pod: &Uid) -> Result<(), VolumeError> {
        let (shared, pod) = (Arc::clone(&self.shared), pod.clone());
        answer(tokio::spawn(async move { shared.unpublish(&pod).await })).await
    }

    fn published(&self) -> Vec<Publication> {
        self.shared.records.publications()
    }

    fn in_use(&self) -> Vec<String> {
        self.shared.records.in_use()
    }

    async fn usage(&self, pod: &Uid) -> BTreeMap<String, VolumeUsage> {
        let records = self.shared.records.of_pod(pod).into_iter();
        let asked = records.map(|(name, record)| async move {
            let usage = tokio::time::timeout(USAGE_LIMIT, self.shared.usage(pod, &record)).await;
            let mut usage = usage.ok()??;
            usage.claim = record.claim;
            Some((name, usage))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }
}

/// The answer of work that goes on when nobody waits for it any more.
async fn answer<T>(work: tokio::task::JoinHandle<Result<T, VolumeError>>) -> Result<T, VolumeError> {
    match tokio::time::timeout(ANSWER_MAX, work).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(error)) => Err(VolumeError::Failed(format!("the node's own work ended early: {error}"))),
        Err(_) => Err(VolumeError::Failed(format!(
            "timed out waiting for the condition: still at work after {} seconds",
            ANSWER_MAX.as_secs()
        ))),
    }
}

impl Shared {
    async fn publish(&self, pod: &PodIdentity, wanted: &WantedVolume) -> Result<PublishedVolume, VolumeError> {
        let _turn = self.pods.take(pod.uid.clone()).await;
        let way = Way::of(wanted, &self.settings.node_name).map_err(VolumeError::Failed)?;
        let way = match way {
            Way::Csi(volume) => Way::Csi(volume.for_pod(&pod.uid, &pod.namespace, &wanted.name).into()),
            other => other,
        };
        let known = self.records.of(&pod.uid, &wanted.name);
        let was_there = known.as_ref().is_some_and(|known| known.published.is_some());
        let mut record = Record {
            pod: pod.clone(),
            in_use: in_use(&way),
            claim: claim(&wanted.source),
            published: known.and_then(|known| known.published),
            service_account: wanted.service_account.clone(),
            fs_group: wanted.fs_group,
            way,
        };
        self.note(pod, &wanted.name, &record)?;
        let (mut published, takes_group) = self.make(pod, wanted, &record.way).await?;
        published.group = group(&wanted.source);
        // Once: a pod may have changed its files since.
        if let Some(group) = wanted
            .fs_group
            .filter(|_| takes_group && !was_there && !published.is_block)
        {
            let (path, read_only) = (published.path.clone(), wanted.read_only);
            let given = tokio::task::spawn_blocking(move || fs_group::give(&path, group, read_only)).await;
            let given = given.unwrap_or_else(|error| Err(io::Error::other(error)));
            given.map_err(|error| {
                let name = &wanted.name;
                VolumeError::Failed(format!("applyFSGroup failed for vol {name}: {error}"))
            })?;
        }
        record.published = Some(published.clone());
        self.note(pod, &wanted.name, &record)?;
        if let (Way::Csi(volume), Source::Persistent { claim, volume: object }) = (&record.way, &wanted.source)
            && !wanted.read_only
        {
            // A pod may have its volume although the file system is smaller: it is tried again.
            self.grow(pod, volume, claim, object).await;
        }
        Ok(published)
    }

    fn note(&self, pod: &PodIdentity, name: &str, record: &Record) -> Result<(), VolumeError> {
        let noted = self.records.put(&pod.uid, name, record.clone());
        noted.map_err(|error| {
            VolumeError::Failed(format!(
                "{} cannot be written: {error}",
                self.settings.data_dir.display()
            ))
        })
    }

    async fn unpublish(&self, pod: &Uid) -> Result<(), VolumeError> {
        let _turn = self.pods.take(pod.clone()).await;
        let mut failed = None;
        for (name, record) in self.records.of_pod(pod) {
            // One that cannot be taken away does not keep the others.
            match self.take_away(pod, &name, &record).await {
                Ok(()) => self.records.remove(pod, &name),
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        self.let_go.notify_one();
        failed.map_or(Ok(()), Err)
    }
}

fn in_use(way: &Way) -> Option<String> {
    match way {
        Way::Csi(volume) if !volume.is_inline => Some(CsiVolume::in_use(volume)),
        _ => None,
    }
}

fn claim(source: &Source) -> Option<String> {
    match source {
        Source::Persistent { claim, .. } => claim["metadata"]["name"].as_str().map(str::to_owned),
        Source::Inline(_) => None,
    }
}

/// The group that whoever made the volume says its users must have.
fn group(source: &Source) -> Option<u32> {
    match source {
        Source::Persistent { volume, .. } => volume["metadata"]["annotations"]["pv.beta.kubernetes.io/gid"]
            .as_str()?
            .parse()
            .ok(),
        Source::Inline(_) => None,
    }
}
