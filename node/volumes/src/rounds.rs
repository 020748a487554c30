//! What drivers' volumes need while pods have them. A driver's resizer gives a volume its size, and the node the file system; drivers that
//! want it publish again, with fresh tokens and secrets. Nobody tells a node of it, as it may read only what its pods use: it looks from
//! time to time, as the kubelet does, and asks then how the volumes are.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use protocol::Key;
use protocol::runtime::PodIdentity;
use protocol::volumes::node_disk::volume_key;
use protocol::volumes::{Source, VolumeError, WantedVolume};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use crate::csi::CsiVolume;
use crate::records::Record;
use crate::source::Way;
use crate::{Shared, edits};

/// How often is looked, which is as often as the kubelet looks at a pod.
const EVERY: Duration = Duration::from_secs(60);
/// How soon is looked again when something failed. It doubles, up to `EVERY`.
const RETRY: Duration = Duration::from_secs(1);

/// Looks until the node process ends.
pub(crate) async fn follow(shared: Arc<Shared>) {
    while !shared.tell_room().await {
        tokio::time::sleep(RETRY).await;
    }
    let mut failures = 0;
    loop {
        let wait = if failures == 0 {
            EVERY
        } else {
            RETRY * 2_u32.saturating_pow(failures)
        };
        tokio::time::sleep(wait.min(EVERY)).await;
        failures = if shared.round().await {
            0
        } else {
            failures.saturating_add(1)
        };
    }
}

impl Shared {
    /// A driver that does not answer holds up its own volumes alone. False when something has to be tried again.
    pub(crate) async fn round(&self) -> bool {
        self.tell_room().await;
        let all = self.records.publications().into_iter();
        let records = all.filter_map(|one| Some((self.records.of(&one.pod.uid, &one.name)?, one.name)));
        let looked = join_all(records.map(|(record, name)| self.look_at(record, name))).await;
        looked.into_iter().all(|is_well| is_well)
    }

    async fn look_at(&self, record: Record, name: String) -> bool {
        let (Way::Csi(volume), Some(published)) = (&record.way, &record.published) else {
            return true;
        };
        if let Some(ailment) = self.csi.ailment(&record.pod.uid, volume).await {
            self.warn(&record.pod, format!("Volume {name}: {ailment:.900}")).await;
        }
        let again = self.publish_again(&name, &record, volume).await;
        if let Err(error) = &again {
            tracing::warn!(volume = volume.name, %error, "a volume was not published again; what it shows may be old");
        }
        let Some(claim) = record.claim.as_ref().filter(|_| !published.read_only) else {
            return again.is_ok();
        };
        let claim = Key::new("persistentvolumeclaims", &*record.pod.namespace, &**claim);
        match (self.read(&claim).await, self.read(&volume_key(&volume.name)).await) {
            (Ok(claim), Ok(object)) => self.grow(&record.pod, volume, &claim, &object).await && again.is_ok(),
            (Err(error), _) | (_, Err(error)) => {
                tracing::debug!(volume = volume.name, %error, "whether a volume has grown is looked at later");
                false
            }
        }
    }

    /// Tells of a volume that is not well in an Event of its pod: one for the same words, as long as it is kept.
    async fn warn(&self, pod: &PodIdentity, message: String) {
        let name = format!("{}.{}", pod.uid, hex::encode(&Sha256::digest(&message)[..8]));
        let now = files::now().rfc3339();
        let event = json!({
            "metadata": {"name": name},
            "involvedObject": {"apiVersion": "v1", "kind": "Pod", "namespace": pod.namespace, "name": pod.name, "uid": pod.uid},
            "type": "Warning", "reason": "VolumeConditionAbnormal", "message": message,
            "source": {"component": "kubelet", "host": self.settings.node_name},
            "firstTimestamp": now, "lastTimestamp": now, "count": 1,
        });
        let key = Key::new("events", &*pod.namespace, name);
        if let Err(error) = edits::create(self.store.as_ref(), &key, event).await {
            tracing::warn!(pod = pod.name, told = message, %error, "a volume is not well, and no Event says so");
        }
    }

    /// An object; null when there is none.
    async fn read(&self, key: &Key) -> Result<Value, VolumeError> {
        let object = self.store.read(key).await;
        let object = object.map_err(|error| VolumeError::Waiting(error.to_string()))?;
        Ok(object.and_then(|object| object.value().ok()).unwrap_or_default())
    }

    async fn publish_again(&self, name: &str, record: &Record, volume: &CsiVolume) -> Result<(), VolumeError> {
        if !self.csi.publishes_again(volume).await? {
            return Ok(());
        }
        let pod = &record.pod;
        let _turn = self.pods.take(pod.uid.clone()).await;
        if self.records.of(&pod.uid, name).is_none() {
            return Ok(()); // it was taken away in the meantime
        }
        let wanted = WantedVolume {
            name: name.to_owned(),
            source: Source::Inline(Value::Null), // it is in the record
            read_only: record.published.as_ref().is_some_and(|published| published.read_only),
            fs_group: record.fs_group,
            service_account: record.service_account.clone(),
        };
        self.csi.publish(pod, &wanted, volume).await.map(drop)
    }
}
