//! Volumes of CSI drivers, as the kubelet treats them: waited for until they are attached, staged once for the node, published for each pod,
//! and taken back in the opposite order. Drivers see a kubelet: the same calls, folders and names.
//!
//! Invariant: a volume is unstaged only when no pod of the node has it.

mod drivers;
mod members;
pub mod messages;
mod volume;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::access::Access as _;
use base64::Engine;
use devices::grpc::Refusal;
use devices::messages::Empty;
use protocol::runtime::PodIdentity;
use protocol::store::ObjectStore;
use protocol::volumes::{FsGroup, PublishedVolume, VolumeError, VolumeUsage, WantedVolume};
use protocol::{Key, Uid};
use serde_json::{Value, json};

use crate::PodTokens;
use crate::release::unmount;
use crate::turns::Turns;
use drivers::{Driver, Drivers};
use messages::{Ability, AskStats, Entries, Expand, Publish, Range, Stage, Stats, Unpublish, Unstage};
pub(crate) use volume::{CsiVolume, SecretName};

/// How a driver's own object says that its volumes are treated.
struct Manners {
    attaches: bool,
    tells_of_pods: bool,
    /// `File`, `None` or `ReadWriteOnceWithFSType`.
    group_policy: String,
    tokens: Vec<Value>,
    tokens_are_secrets: bool,
    lifecycles: Vec<Value>,
    /// It wants to publish again from time to time, as tokens and secrets change.
    publishes_again: bool,
}

impl Manners {
    fn of(driver: Option<&Value>) -> Manners {
        let spec = driver.unwrap_or(&Value::Null).at(&["spec"]);
        let policy = spec.text("fsGroupPolicy");
        Manners {
            // A driver without an object of its own has its volumes attached.
            attaches: spec.at(&["attachRequired"]).as_bool().unwrap_or(true),
            tells_of_pods: spec.flag("podInfoOnMount"),
            group_policy: if policy.is_empty() {
                "ReadWriteOnceWithFSType"
            } else {
                policy
            }
            .to_owned(),
            tokens: spec.items("tokenRequests").to_vec(),
            tokens_are_secrets: spec.flag("serviceAccountTokenInSecrets"),
            lifecycles: spec.items("volumeLifecycleModes").to_vec(),
            publishes_again: spec.flag("requiresRepublish"),
        }
    }

    fn gives_group(&self, volume: &CsiVolume, read_only: bool) -> bool {
        match self.group_policy.as_str() {
            _ if read_only || volume.is_block => false,
            "None" => false,
            "File" => true,
            _ => !volume.fs_type.is_empty() && volume.is_for_one_node,
        }
    }

    /// Whether the driver has volumes that live as this one does.
    fn check(&self, volume: &CsiVolume) -> Result<(), VolumeError> {
        let wanted = if volume.is_inline { "Ephemeral" } else { "Persistent" };
        let has = match self.lifecycles.as_slice() {
            [] => !volume.is_inline,
            modes => modes.iter().any(|mode| mode == wanted),
        };
        let refusal = || {
            let driver = &volume.driver;
            VolumeError::Failed(format!(
                "volume mode \"{wanted}\" not supported by driver {driver} (see its CSIDriver object)"
            ))
        };
        has.then_some(()).ok_or_else(refusal)
    }
}

/// The drivers of this node, and what their volumes need of the cluster.
pub(crate) struct Csi {
    pub node: String,
    pub kubelet_dir: PathBuf,
    pub store: Arc<dyn ObjectStore>,
    pub tokens: PodTokens,
    pub drivers: Drivers,
    /// One at a time stages or unstages a volume.
    turns: Turns<String>,
}

/// Where a volume stands, for calls about it.
struct Call<'a> {
    driver: &'a Driver,
    volume: &'a CsiVolume,
    manners: &'a Manners,
    group: Option<FsGroup>,
    publish_context: Entries,
}

impl Csi {
    pub fn new(node: String, kubelet_dir: PathBuf, store: Arc<dyn ObjectStore>, tokens: PodTokens) -> Csi {
        Csi {
            node,
            kubelet_dir,
            store,
            tokens,
            drivers: Drivers::default(),
            turns: Turns::default(),
        }
    }

    /// Has the driver give a volume to a pod. Returns whether the node still has to give the files to the pod's group.
    pub async fn publish(
        &self,
        pod: &PodIdentity,
        wanted: &WantedVolume,
        volume: &CsiVolume,
    ) -> Result<(PublishedVolume, bool), VolumeError> {
        let driver = self.drivers.get(&volume.driver).await?;
        let manners = self.manners(volume).await?;
        manners.check(volume)?;
        let publish_context = match manners.attaches && !volume.is_inline {
            true => self.attached(volume).await?,
            false => Entries::new(),
        };
        let mounts_group = driver.can(Ability::MountGroup);
        let call = Call {
            driver: &driver,
            volume,
            manners: &manners,
            group: wanted.fs_group.filter(|_| mounts_group),
            publish_context,
        };
        let _turn = self.turns.take(volume.in_use()).await;
        let staging_path = match driver.can(Ability::Stage) && !volume.is_inline {
            true => Some(self.stage(&call).await?),
            false => None,
        };
        let target = volume.target_path(&self.kubelet_dir, &pod.uid);
        self.give(&call, pod, wanted, staging_path.as_deref(), &target).await?;
        let published = PublishedVolume {
            path: target,
            is_block: volume.is_block,
            read_only: wanted.read_only,
            group: None,
        };
        Ok((
            published,
            !mounts_group && manners.gives_group(volume, wanted.read_only),
        ))
    }

    async fn manners(&self, volume: &CsiVolume) -> Result<Manners, VolumeError> {
        let key = Key::new("csidrivers.storage.k8s.io", "", volume.driver.as_str());
        Ok(Manners::of(self.read(&key).await?.as_ref()))
    }

    /// Whether the driver wants a volume published again although it is there.
    pub async fn publishes_again(&self, volume: &CsiVolume) -> Result<bool, VolumeError> {
        Ok(self.manners(volume).await?.publishes_again)
    }

    async fn stage(&self, call: &Call<'_>) -> Result<PathBuf, VolumeError> {
        let volume = call.volume;
        let path = volume.staging_path(&self.kubelet_dir);
        make_directory(&path).await?;
        let question = Stage {
            volume_id: volume.handle.clone(),
            publish_context: call.publish_context.clone(),
            staging_path: path.display().to_string(),
            capability: Some(volume.capability(call.group, call.driver.can(Ability::SingleNodeMultiWriter))),
            secrets: self.secret(volume.stage_secret.as_ref()).await?,
            context: volume.attributes.clone(),
        };
        let staged = call.driver.call::<Empty>("NodeStageVolume", &question).await;
        self.answered(volume, "MountDevice", staged)?;
        Ok(path)
    }

    async fn give(
        &self,
        call: &Call<'_>,
        pod: &PodIdentity,
        wanted: &WantedVolume,
        staging_path: Option<&Path>,
        target: &Path,
    ) -> Result<(), VolumeError> {
        let volume = call.volume;
        if let Some(above) = target.parent() {
            make_directory(above).await?;
        }
        let mut secrets = self.secret(volume.publish_secret.as_ref()).await?;
        let mut context = volume.attributes.clone();
        if call.manners.tells_of_pods {
            context.extend(told_of(pod, &wanted.service_account, volume.is_inline));
        }
        if !call.manners.tokens.is_empty() {
            let tokens = self
                .pod_tokens(pod, &wanted.service_account, &call.manners.tokens)
                .await?;
            let into = if call.manners.tokens_are_secrets {
                &mut secrets
            } else {
                &mut context
            };
            into.insert("csi.storage.k8s.io/serviceAccount.tokens".to_owned(), tokens);
        }
        let question = Publish {
            volume_id: volume.handle.clone(),
            publish_context: call.publish_context.clone(),
            staging_path: staging_path.map_or(String::new(), |path| path.display().to_string()),
            target_path: target.display().to_string(),
            capability: Some(volume.capability(call.group, call.driver.can(Ability::SingleNodeMultiWriter))),
            read_only: wanted.read_only,
            secrets,
            context,
        };
        let published = call.driver.call::<Empty>("NodePublishVolume", &question).await;
        self.answered(volume, "SetUp", published).map(|_| ())
    }

    /// Has the driver take a volume back from a pod, and off the node when `is_last`.
    pub async fn unpublish(
        &self,
        pod: &Uid,
        volume: &CsiVolume,
        is_last: impl Fn() -> bool,
    ) -> Result<(), VolumeError> {
        let target = volume.target_path(&self.kubelet_dir, pod);
        // The folders are made before the first call: without them the driver was never asked.
        let staged = volume.staging_path(&self.kubelet_dir);
        if !has_entry(&staged).await && !target.parent().is_some_and(Path::exists) {
            return Ok(());
        }
        let driver = self.drivers.get(&volume.driver).await?;
        let _turn = self.turns.take(volume.in_use()).await;
        let question = Unpublish {
            volume_id: volume.handle.clone(),
            target_path: target.display().to_string(),
        };
        let unpublished = driver.call::<Empty>("NodeUnpublishVolume", &question).await;
        self.answered(volume, "TearDown", unpublished)?;
        remove_mount(&target).await?;
        if let Some(above) = target.parent().filter(|_| !volume.is_block) {
            let _ = tokio::fs::remove_dir(above).await; // the driver may keep notes there
        }
        if volume.is_inline || !driver.can(Ability::Stage) || !is_last() {
            return Ok(());
        }
        let question = Unstage {
            volume_id: volume.handle.clone(),
            staging_path: staged.display().to_string(),
        };
        let unstaged = driver.call::<Empty>("NodeUnstageVolume", &question).await;
        self.answered(volume, "UnmountDevice", unstaged)?;
        remove_mount(&staged).await
    }

    /// Has the driver give the file system the size of the volume. False when it never has to.
    pub async fn expand(&self, pod: &Uid, volume: &CsiVolume, bytes: u64) -> Result<bool, VolumeError> {
        let driver = self.drivers.get(&volume.driver).await?;
        if !driver.can(Ability::Expand) {
            return Ok(false);
        }
        let _turn = self.turns.take(volume.in_use()).await;
        let question = Expand {
            volume_id: volume.handle.clone(),
            path: volume.target_path(&self.kubelet_dir, pod).display().to_string(),
            range: Some(Range {
                required_bytes: bytes as i64,
                limit_bytes: 0,
            }),
            staging_path: match driver.can(Ability::Stage) {
                true => volume.staging_path(&self.kubelet_dir).display().to_string(),
                false => String::new(),
            },
            capability: Some(volume.capability(None, driver.can(Ability::SingleNodeMultiWriter))),
            secrets: self.secret(volume.expand_secret.as_ref()).await?,
        };
        let expanded = driver.call::<Empty>("NodeExpandVolume", &question).await;
        self.answered(volume, "NodeExpandVolume", expanded).map(|_| true)
    }

    /// What a volume holds, if its driver tells.
    pub async fn usage(&self, pod: &Uid, volume: &CsiVolume) -> Option<VolumeUsage> {
        let driver = self.drivers.get(&volume.driver).await.ok()?;
        if !driver.can(Ability::Stats) {
            return None;
        }
        let question = self.about(pod, volume);
        let stats: Stats = driver.call("NodeGetVolumeStats", &question).await.ok()?;
        let of = |unit: i32| {
            stats
                .usage
                .iter()
                .find(|usage| usage.unit == unit)
                .copied()
                .unwrap_or_default()
        };
        let (bytes, files) = (of(1), of(2));
        let count = |number: i64| u64::try_from(number).unwrap_or(0);
        Some(VolumeUsage {
            claim: None,
            capacity_bytes: count(bytes.total),
            used_bytes: count(bytes.used),
            available_bytes: count(bytes.available),
            inodes: count(files.total),
            inodes_used: count(files.used),
        })
    }

    fn about(&self, pod: &Uid, volume: &CsiVolume) -> AskStats {
        AskStats {
            volume_id: volume.handle.clone(),
            path: volume.target_path(&self.kubelet_dir, pod).display().to_string(),
            staging_path: String::new(),
        }
    }

    /// What is wrong with a volume, where its driver can tell and does.
    pub async fn ailment(&self, pod: &Uid, volume: &CsiVolume) -> Option<String> {
        let (driver, question) = (self.drivers.get(&volume.driver).await.ok()?, self.about(pod, volume));
        if driver.can(Ability::Health) {
            let told: messages::ToldHealth = driver.call("NodeGetVolumeHealth", &question).await.ok()?;
            let all = told
                .health?
                .ailments
                .into_iter()
                .map(|one| format!("{}: {}", one.reason, one.message));
            return all.reduce(|first, next| format!("{first}; {next}"));
        }
        if !driver.can(Ability::Condition) {
            return None;
        }
        let told: messages::ToldCondition = driver.call("NodeGetVolumeStats", &question).await.ok()?;
        told.condition
            .filter(|condition| condition.is_abnormal)
            .map(|condition| condition.message)
    }

    /// Waits for nobody: an attacher has to attach the volume first, and says what came of it.
    async fn attached(&self, volume: &CsiVolume) -> Result<Entries, VolumeError> {
        let name = volume.attachment(&self.node);
        let waiting = |problem: String| {
            let (pv, driver) = (&volume.name, &volume.driver);
            Err(VolumeError::Waiting(format!(
                "AttachVolume.Attach for volume \"{pv}\" by {driver} is not done: {problem}"
            )))
        };
        let Some(attachment) = self
            .read(&Key::new("volumeattachments.storage.k8s.io", "", name.as_str()))
            .await?
        else {
            return waiting(format!("there is no VolumeAttachment {name} yet"));
        };
        let status = attachment.at(&["status"]);
        if status.flag("attached") {
            let metadata = status.at(&["attachmentMetadata"]).as_object().into_iter().flatten();
            return Ok(metadata
                .filter_map(|(name, text)| Some((name.clone(), text.as_str()?.to_owned())))
                .collect());
        }
        match status.at(&["attachError"]).text("message") {
            "" => waiting(format!("VolumeAttachment {name} waits for the driver's attacher")),
            message => waiting(message.to_owned()),
        }
    }

    async fn read(&self, key: &Key) -> Result<Option<Value>, VolumeError> {
        let read = self.store.read(key).await;
        let object = read.map_err(|error| VolumeError::Waiting(format!("{key} cannot be read: {error}")))?;
        Ok(object.and_then(|object| object.value().ok()))
    }

    async fn secret(&self, name: Option<&SecretName>) -> Result<Entries, VolumeError> {
        let Some((namespace, name)) = name else {
            return Ok(Entries::new());
        };
        let secret = self
            .read(&Key::new("secrets", namespace.as_str(), name.as_str()))
            .await?;
        let Some(secret) = secret else {
            let text = format!("failed to find the secret {name} in the namespace {namespace}");
            return Err(VolumeError::Failed(text));
        };
        let engine = base64::engine::general_purpose::STANDARD;
        let data = secret.at(&["data"]).as_object().into_iter().flatten();
        let decoded = data.filter_map(|(name, value)| {
            let bytes = engine.decode(value.as_str()?).ok()?;
            Some((name.clone(), String::from_utf8_lossy(&bytes).into_owned()))
        });
        Ok(decoded.collect())
    }

    /// The tokens that a driver wants of a pod's account, by audience, as JSON.
    async fn pod_tokens(&self, pod: &PodIdentity, account: &str, wishes: &[Value]) -> Result<String, VolumeError> {
        let mut given = BTreeMap::new();
        for wish in wishes {
            let audience = wish.text("audience");
            let asked = (self.tokens)(
                pod.clone(),
                account.to_owned(),
                audience.to_owned(),
                wish.int("expirationSeconds"),
            );
            let (token, expires) = asked.await.map_err(VolumeError::Failed)?;
            given.insert(audience, json!({"token": token, "expirationTimestamp": expires}));
        }
        Ok(json!(given).to_string())
    }

    /// Makes the kubelet's words of a driver's refusal.
    fn answered<T>(&self, volume: &CsiVolume, step: &str, answer: Result<T, Refusal>) -> Result<T, VolumeError> {
        const UNAVAILABLE: u32 = 14;
        answer.map_err(|refusal| {
            if refusal.code == UNAVAILABLE {
                self.drivers.lost(&volume.driver);
            }
            let text = |kind: &str| format!("{kind}.{step} failed for volume \"{}\" : {refusal}", volume.name);
            match volume.is_block {
                true => VolumeError::NotMapped(text("MapVolume")),
                false => VolumeError::Failed(text("MountVolume")),
            }
        })
    }
}

fn told_of(pod: &PodIdentity, account: &str, is_inline: bool) -> [(String, String); 5] {
    [
        ("pod.name", pod.name.as_str()),
        ("pod.namespace", pod.namespace.as_str()),
        ("pod.uid", pod.uid.as_str()),
        ("serviceAccount.name", account),
        ("ephemeral", if is_inline { "true" } else { "false" }),
    ]
    .map(|(name, text)| (format!("csi.storage.k8s.io/{name}"), text.to_owned()))
}

async fn make_directory(path: &Path) -> Result<(), VolumeError> {
    if has_entry(path).await {
        return Ok(());
    }
    let made = tokio::fs::create_dir_all(path).await;
    made.map_err(|error| VolumeError::Failed(format!("failed to create dir {}: {error}", path.display())))
}

/// Whether there is something of this name. What is mounted there is not asked: it may not answer.
async fn has_entry(path: &Path) -> bool {
    let (Some(above), Some(name)) = (path.parent(), path.file_name()) else {
        return false;
    };
    let Ok(mut entries) = tokio::fs::read_dir(above).await else {
        return false;
    };
    while let Ok(Some(entry)) = entries.next_entry().await {
        if entry.file_name() == name {
            return true;
        }
    }
    false
}

/// Removes what a driver has left of a mount: by the specification nothing, by some drivers an empty directory, and by one that died in
/// the middle and does not know of it any more the mount itself. What is not empty stays.
async fn remove_mount(path: &Path) -> Result<(), VolumeError> {
    unmount(path).await?;
    let removed = match tokio::fs::symlink_metadata(path).await {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Ok(facts) if facts.is_dir() => tokio::fs::remove_dir(path).await,
        Ok(_) => tokio::fs::remove_file(path).await,
        Err(error) => Err(error),
    };
    removed.map_err(|error| VolumeError::Failed(format!("the driver has left {}: {error}", path.display())))
}
