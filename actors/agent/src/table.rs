//! The pods of this node that have an actor: the latest API object of each and the way to its mailbox. Shared between the
//! agent, which fills it from the store, and the pods' actors, which register themselves at each start; so that either
//! can be restarted without the other.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use k8s_openapi::api::core::v1::{Node, Pod};
use parking_lot::{Mutex, RwLock};
use protocol::runtime::SandboxState;
use protocol::stats::Pressure;
use protocol::{Cause, Uid};
use ractor::ActorRef;
use static_pods::StaticPod;
use supervision::ActorPath;
use tokio::sync::watch;

use crate::admit::{self, Candidate, Refusal};
use crate::memory::Memory;
use crate::mirrors::Settling;
use crate::pod::actor::PodMessage;
use crate::pod::decide::Event;
use crate::pod::resize::{self, Amounts, Shortage};
use crate::probe_counts::ProbeCounts;
use crate::terminations::Terminations;

/// One pod.
pub struct PodSlot {
    /// Its actor's path.
    pub path: ActorPath,
    /// The API object as last seen.
    pub latest: Mutex<Arc<Pod>>,
    /// What the runtime had of it when the agent started; taken by the actor's first start.
    pub found: Mutex<Option<Found>>,
    /// Whether the API object is gone.
    pub removed: Mutex<bool>,
    /// Whether it comes from a file of the node, and not from the API.
    pub is_static: bool,
    /// What its probes found.
    pub probes: ProbeCounts,
    /// How far it is.
    life: watch::Sender<Life>,
    /// What set the last change of the API object in motion: the actor's writes and effects carry it on.
    pub cause: Mutex<Cause>,
    /// Whether the node has let it in: it holds a place from then on.
    admitted: AtomicBool,
    /// What the pod was granted by a resize of this process's time; before the first, what its API object tells.
    granted: Mutex<Option<Amounts>>,
    mailbox: Mutex<Option<ActorRef<PodMessage>>>,
}

/// How far a pod is, for those that wait for its end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Life {
    /// Something of it runs, or will.
    Lives,
    /// It has ended for good: nothing of it runs any more.
    Over,
    /// Nothing of it is left, and its actor is gone.
    Gone,
}

/// What the runtime had of a pod when the agent started.
pub enum Found {
    /// Nothing.
    Nothing,
    /// A sandbox.
    Sandbox(Box<SandboxState>),
}

impl PodSlot {
    /// A pod without an actor as yet.
    pub fn new(path: ActorPath, pod: Arc<Pod>, found: Found) -> PodSlot {
        let ran = matches!(found, Found::Sandbox(_)) || admit::was_let_in(&pod);
        PodSlot {
            admitted: AtomicBool::new(ran),
            path,
            latest: Mutex::new(pod),
            found: Mutex::new(Some(found)),
            removed: Mutex::new(false),
            is_static: false,
            probes: ProbeCounts::default(),
            life: watch::Sender::new(Life::Lives),
            cause: Mutex::new(Cause::default()),
            granted: Mutex::new(None),
            mailbox: Mutex::new(None),
        }
    }

    /// The same for a pod from a file.
    pub fn of_file(path: ActorPath, pod: &StaticPod, found: Found) -> PodSlot {
        PodSlot {
            is_static: true,
            ..PodSlot::new(path, Arc::clone(&pod.pod), found)
        }
    }

    /// Its actor says how far it is.
    pub fn reached(&self, life: Life) {
        // Its actor says a last word after it has gone.
        let is_news = |known: &mut Life| *known != Life::Gone && std::mem::replace(known, life) != life;
        self.life.send_if_modified(is_news);
    }

    /// Waits until nothing of it runs any more.
    pub async fn ended(&self) {
        self.reaches(Life::Over).await;
    }

    /// Waits until nothing of it is left.
    pub async fn gone(&self) {
        self.reaches(Life::Gone).await;
    }

    async fn reaches(&self, life: Life) {
        // The sender lives as long as this.
        let _ = self.life.subscribe().wait_for(|known| *known >= life).await;
    }

    /// The API object of a pod that holds a place on the node: it was let in, and is not over.
    pub fn placed(&self) -> Option<Arc<Pod>> {
        let is_over = *self.life.borrow() != Life::Lives;
        if !self.admitted.load(Ordering::Acquire) || *self.removed.lock() || is_over {
            return None;
        }
        let latest = Arc::clone(&self.latest.lock());
        let phase = latest.status.as_ref().and_then(|status| status.phase.as_deref());
        (!matches!(phase, Some("Succeeded" | "Failed"))).then_some(latest)
    }

    /// What it has of the node; nothing when it is over.
    fn granted(&self) -> Amounts {
        let Some(latest) = self.placed() else {
            return Amounts::default();
        };
        if let Some(granted) = *self.granted.lock() {
            return granted;
        }
        let mut pod = Pod::clone(&latest);
        resize::grant_as_told(&mut pod);
        pod.spec.as_ref().map(resize::requests).unwrap_or_default()
    }

    /// The actor has started: events go to it from now on.
    pub fn started(&self, actor: ActorRef<PodMessage>) {
        *self.mailbox.lock() = Some(actor);
    }

    /// Hands an event to the actor. One that is between two starts misses it and reads the slot when it starts.
    pub fn send(&self, event: Event) {
        if let Some(actor) = self.mailbox.lock().as_ref() {
            // A stopped actor is started again by its supervisor and reads the newest state.
            let _ = actor.send_message(PodMessage::Event(Box::new(event)));
        }
    }
}

/// All pods of this node, by uid.
#[derive(Default)]
pub struct PodTable {
    /// What is kept for the next process.
    pub memory: Memory,
    /// How containers ended.
    pub terminations: Terminations,
    slots: RwLock<HashMap<Uid, Arc<PodSlot>>>,
    /// The pods of the node's files.
    statics: RwLock<Vec<StaticPod>>,
    /// By the uid of its mirror in the API, the uid that a static pod has on the node.
    mirrored: RwLock<HashMap<Uid, Uid>>,
    /// Mirrors that are being made right.
    pub settling: Settling,
    /// Held while a place or a grant is decided, so that two pods are not given the same room.
    granting: Mutex<()>,
}

impl PodTable {
    /// An empty one, of whose pods the next process will know.
    pub fn with(memory: Memory) -> PodTable {
        PodTable {
            memory,
            ..PodTable::default()
        }
    }

    /// The slot of a pod.
    pub fn slot(&self, uid: &Uid) -> Option<Arc<PodSlot>> {
        self.slots.read().get(uid).cloned()
    }

    /// Adds a pod.
    pub fn insert(&self, uid: Uid, slot: Arc<PodSlot>) {
        self.slots.write().insert(uid, slot);
    }

    /// Forgets a pod of which nothing is left.
    pub fn remove(&self, uid: &Uid) {
        self.slots.write().remove(uid);
        self.memory.forget(uid);
    }

    /// All pods.
    pub fn all(&self) -> Vec<(Uid, Arc<PodSlot>)> {
        self.slots
            .read()
            .iter()
            .map(|(uid, slot)| (uid.clone(), Arc::clone(slot)))
            .collect()
    }

    /// Lets a pod in if it fits the node beside those that were let in before it. Of several that do not fit together, the one
    /// that asks first wins. One that was let in is not judged again. A critical pod is let in although others must end first:
    /// they are returned, and have lost their places already.
    ///
    /// # Errors
    ///
    /// Why it does not fit.
    pub fn admit(&self, uid: &Uid, node: &Node, pressure: Pressure) -> Result<Vec<Arc<PodSlot>>, Refusal> {
        let _granting = self.granting.lock();
        let Some(own) = self.slot(uid) else {
            return Ok(Vec::new());
        };
        if own.admitted.load(Ordering::Acquire) {
            return Ok(Vec::new());
        }
        let wanted = Candidate {
            pod: &Arc::clone(&own.latest.lock()),
            is_static: own.is_static,
        };
        let placed = self
            .all()
            .into_iter()
            .filter_map(|(_, slot)| Some((slot.placed()?, slot)));
        let placed: Vec<(Arc<Pod>, Arc<PodSlot>)> = placed.collect();
        let others: Vec<Candidate<'_>> = placed
            .iter()
            .map(|(pod, slot)| Candidate {
                pod,
                is_static: slot.is_static,
            })
            .collect();
        let victims = admit::admit(wanted, node, pressure, &others)?;
        own.admitted.store(true, Ordering::Release);
        let victims = victims.into_iter().map(|at| Arc::clone(&placed[at].1));
        let victims: Vec<Arc<PodSlot>> = victims.collect();
        for victim in &victims {
            victim.admitted.store(false, Ordering::Release);
        }
        Ok(victims)
    }

    /// Grants a pod these requests if the node has room for them beside its other pods, or if they do not grow.
    ///
    /// # Errors
    ///
    /// What the node lacks.
    pub fn grant(&self, uid: &Uid, wanted: Amounts, allocatable: Amounts) -> Result<(), Shortage> {
        let _granting = self.granting.lock();
        let mut used = Amounts::default();
        let mut own = None;
        for (other, slot) in self.all() {
            if other == *uid {
                own = Some(slot);
                continue;
            }
            let granted = slot.granted();
            used.cpu_milli = used.cpu_milli.saturating_add(granted.cpu_milli);
            used.memory_bytes = used.memory_bytes.saturating_add(granted.memory_bytes);
        }
        let granted = own.as_ref().map(|slot| slot.granted()).unwrap_or_default();
        resize::room(wanted, granted, used, allocatable)?;
        if let Some(slot) = own {
            *slot.granted.lock() = Some(wanted);
        }
        Ok(())
    }

    /// The pods of the node's files.
    pub fn statics(&self) -> Vec<StaticPod> {
        self.statics.read().clone()
    }

    /// The files have changed.
    pub fn set_statics(&self, pods: Vec<StaticPod>) {
        *self.statics.write() = pods;
    }

    /// A mirror is in the API. True when that is news.
    pub fn mirrored(&self, mirror: Uid, pod: Uid) -> bool {
        self.mirrored.write().insert(mirror, pod.clone()) != Some(pod)
    }

    /// Whether this is the uid of a mirror that is known.
    pub fn is_mirrored(&self, mirror: &Uid) -> bool {
        self.mirrored.read().contains_key(mirror)
    }

    /// A mirror is gone.
    pub fn unmirrored(&self, mirror: &Uid) {
        self.mirrored.write().remove(mirror);
    }

    /// The uid under which the runtime has the pod that the API shows with this one. They differ for static pods alone: who comes
    /// from the API with a pod's uid (logs, exec, measures) asks here first.
    pub fn uid_on_node(&self, uid: &Uid) -> Uid {
        self.mirrored.read().get(uid).unwrap_or(uid).clone()
    }

    /// Whether an actor has this path.
    pub fn has_path(&self, path: &ActorPath) -> bool {
        self.slots.read().values().any(|slot| slot.path == *path)
    }
}
