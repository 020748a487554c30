//! What the next node process needs to look after running pods while no server answers: each pod's object, and what was read for it.
//!
//! It counts only from a start without the store until the store has first told which pods there are, and only for pods whose sandbox lives:
//! the process then does what the earlier one would have done. Tokens and certificates are not kept; volumes go on showing what they have.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use bincode::{Decode, Encode};
use protocol::codec::{decode, encode};
use protocol::runtime::Expiry;
use protocol::volumes::PublishedVolume;
use protocol::{Object, Uid};

use crate::pod::dependency::Dependencies;

const OBJECT: &str = "object";
const DEPENDENCIES: &str = "dependencies";
const VOLUMES: &str = "volumes";
const EXPIRY: &str = "expiry";

/// A place that outlives the process but not the machine's uptime, and lies on no disk: it holds Secrets.
pub trait Shelf: Send + Sync {
    /// Replaces a part of what is kept of a pod. Where that fails, the earlier content is gone as well.
    fn put(&self, pod: &Uid, part: &str, bytes: &[u8]);
    /// What was put last.
    fn get(&self, pod: &Uid, part: &str) -> Option<Vec<u8>>;
    /// Of which pods something is kept.
    fn pods(&self) -> Vec<Uid>;
    /// Keeps nothing of a pod.
    fn clear(&self, pod: &Uid);
}

/// What is kept of pods; by default nothing.
#[derive(Default)]
pub struct Memory {
    shelf: Option<Box<dyn Shelf>>,
    counts: AtomicBool,
}

impl Memory {
    /// On a shelf.
    pub fn on(shelf: Box<dyn Shelf>) -> Memory {
        Memory {
            shelf: Some(shelf),
            counts: AtomicBool::new(false),
        }
    }

    /// Says whether it stands in for the store.
    pub(crate) fn set_counts(&self, counts: bool) {
        self.counts.store(counts, Ordering::SeqCst);
    }

    fn keep(&self, pod: &Uid, part: &str, value: &impl Encode) {
        if let Some(shelf) = &self.shelf {
            shelf.put(pod, part, &encode(value).unwrap_or_default());
        }
    }

    fn recall<T: Decode<()>>(&self, pod: &Uid, part: &str) -> Option<T> {
        let shelf = self.shelf.as_ref().filter(|_| self.counts.load(Ordering::SeqCst))?;
        decode(&shelf.get(pod, part)?).ok()
    }

    pub(crate) fn keep_object(&self, object: &Object) {
        self.keep(&object.header.uid, OBJECT, object);
    }

    pub(crate) fn object(&self, pod: &Uid) -> Option<Object> {
        self.recall(pod, OBJECT)
    }

    pub(crate) fn keep_dependencies(&self, pod: &Uid, read: &Dependencies) {
        self.keep(pod, DEPENDENCIES, &(&read.contents, &read.binary, &read.services));
    }

    pub(crate) fn dependencies(&self, pod: &Uid) -> Option<Dependencies> {
        let (contents, binary, services) = self.recall(pod, DEPENDENCIES)?;
        Some(Dependencies {
            contents,
            binary,
            services,
            ..Dependencies::default()
        })
    }

    pub(crate) fn keep_volumes(&self, pod: &Uid, volumes: &BTreeMap<String, PublishedVolume>) {
        self.keep(pod, VOLUMES, &serde_json::to_vec(volumes).unwrap_or_default());
    }

    pub(crate) fn volumes(&self, pod: &Uid) -> Option<BTreeMap<String, PublishedVolume>> {
        serde_json::from_slice(&self.recall::<Vec<u8>>(pod, VOLUMES)?).ok()
    }

    /// What the pod's parent was told.
    pub(crate) fn keep_expiry(&self, pod: &Uid, expiry: Option<Expiry>) {
        self.keep(pod, EXPIRY, &expiry.map(|expiry| (expiry.ask_at_ms, expiry.kill_at_ms)));
    }

    pub(crate) fn expiry(&self, pod: &Uid) -> Option<Option<Expiry>> {
        let told: Option<(u64, u64)> = self.recall(pod, EXPIRY)?;
        Some(told.map(|(ask_at_ms, kill_at_ms)| Expiry { ask_at_ms, kill_at_ms }))
    }

    pub(crate) fn forget(&self, pod: &Uid) {
        if let Some(shelf) = &self.shelf {
            shelf.clear(pod);
        }
    }

    pub(crate) fn forget_all_but(&self, is_present: impl Fn(&Uid) -> bool) {
        let kept = self.shelf.iter().flat_map(|shelf| shelf.pods());
        kept.filter(|pod| !is_present(pod)).for_each(|pod| self.forget(&pod));
    }
}
