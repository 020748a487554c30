//! Pods that may live but once, those of StatefulSets, on a machine that may be cut off from its cluster: they end here before the
//! cluster makes them anew elsewhere (`protocol::fencing`). The actor `/nodes/NAME/fence` sees to it.
//!
//! The pod's parent process keeps the time, so that it passes also when this process is gone. What holds:
//!
//! - The node's Lease promises nothing before the parent of every such pod has been told when to end it.
//! - A cluster that nobody leads replaces nothing, so there pods live on: whoever leads it next counts the time from then.
//! - Nothing of such a pod starts before its parent knows, and before the store was seen to have the pod after the last contact that
//!   others may have waited for in vain.

mod actor;
mod contact;

use std::collections::HashMap;
use std::time::Duration;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use protocol::fencing::{PODS_END_AFTER, is_fenced};
use protocol::runtime::{Expiry, PodIdentity, PodRuntime, RuntimeError};
use protocol::store::ObjectStore;
use protocol::{Key, Uid};
use serde_json::{Value, json};
use tokio::sync::watch;

pub(crate) use actor::{FenceActor, FenceArguments};
pub use contact::Contact;

/// Finds out whether nobody leads the cluster. False when that is not certain.
pub type AskWhoLeads = Box<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>;

/// How soon the store is asked again that did not answer.
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// What the agent's actors know of the machine's contact.
pub struct Fence {
    limit: Option<Duration>,
    is_needed: Box<dyn Fn() -> bool + Send + Sync>,
    nobody_leads: AskWhoLeads,
    contact: watch::Sender<Option<Contact>>,
    /// The era in which the store was last seen to have a pod.
    seen: Mutex<HashMap<Uid, u64>>,
    /// Whether every pod that it concerns ends in time.
    is_kept: watch::Sender<bool>,
}

/// What goes with a renewal of the Lease.
pub(crate) struct Terms {
    limit: Option<Duration>,
    pub is_promised: bool,
}

/// Whether the store has a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Presence {
    Here,
    Gone,
    Unknown,
}

/// Whether a pod may live but once.
pub(crate) fn concerns(pod: &Pod) -> bool {
    let owners = pod.metadata.owner_references.iter().flatten();
    let mut controllers = owners.filter(|owner| owner.controller == Some(true));
    controllers.any(|controller| is_fenced(&controller.kind))
}

impl Fence {
    /// Pods live without contact for as long as `limit`, or for ever. `is_needed` says whether there is no majority without this machine:
    /// then nobody can replace its pods. `nobody_leads` is asked when there was no contact for longer than usual.
    pub fn new(
        limit: Option<Duration>,
        is_needed: impl Fn() -> bool + Send + Sync + 'static,
        nobody_leads: AskWhoLeads,
    ) -> Fence {
        Fence {
            limit,
            is_needed: Box::new(is_needed),
            nobody_leads,
            contact: watch::Sender::new(None),
            seen: Mutex::default(),
            is_kept: watch::Sender::new(false),
        }
    }

    /// What the next renewal of the Lease says.
    pub(crate) fn terms(&self) -> Terms {
        let limit = self.limit.filter(|_| !(self.is_needed)());
        Terms {
            limit,
            is_promised: limit.is_some() && *self.is_kept.borrow(),
        }
    }

    /// The majority has taken a renewal that was asked for and answered at these instants.
    pub(crate) fn renewed(&self, terms: &Terms, when: (u64, u64)) {
        let limit_ms = terms.limit.map(|limit| limit.as_millis() as u64);
        self.contact
            .send_modify(|contact| *contact = Some(Contact::next(*contact, when, limit_ms)));
    }

    /// Takes up where the process before this one was, by what it has told the pods' parents. A pod whose time has come may have been
    /// replaced, and waits for the store.
    pub(crate) fn resume(&self, told: impl Iterator<Item = (Option<Expiry>, Uid)>, now_ms: u64) {
        let told = told.map(|(expiry, pod)| (Contact { era: 1, expiry }, pod));
        let (contacts, pods): (Vec<_>, Vec<_>) = told.filter(|(contact, _)| contact.holds(now_ms)).unzip();
        let earliest = contacts
            .into_iter()
            .min_by_key(|contact| contact.expiry.map_or(u64::MAX, |expiry| expiry.kill_at_ms));
        self.contact.send_if_modified(|contact| {
            let (None, Some(earliest)) = (*contact, earliest) else {
                return false;
            };
            self.seen.lock().extend(pods.into_iter().map(|pod| (pod, earliest.era)));
            *contact = Some(earliest);
            true
        });
    }

    /// There was no contact for a while: is there anybody to have it with?
    async fn ask_who_leads(&self, uptime_ms: impl Fn() -> u64) {
        let Some(limit) = self.limit else { return };
        let asked_ms = uptime_ms();
        if !(self.nobody_leads)().await {
            return;
        }
        let when = (asked_ms, uptime_ms());
        self.contact.send_if_modified(|contact| {
            let next = contact.map(|contact| contact.prolonged(when, limit.as_millis() as u64));
            std::mem::replace(contact, next) != next
        });
    }

    /// Every pod that it concerns ends in time, or one does not.
    fn keeps(&self, is_kept: bool) {
        self.is_kept
            .send_if_modified(|known| std::mem::replace(known, is_kept) != is_kept);
    }

    /// Tells when the Lease has to promise something else.
    pub(crate) fn changes(&self) -> watch::Receiver<bool> {
        self.is_kept.subscribe()
    }

    /// Nothing is left of any other pod.
    fn forget_all_but(&self, present: impl Fn(&Uid) -> bool) {
        self.seen.lock().retain(|uid, _| present(uid));
    }

    async fn look(&self, store: &dyn ObjectStore, pod: &PodIdentity, era: u64) -> Presence {
        if self.seen.lock().get(&pod.uid) == Some(&era) {
            return Presence::Here;
        }
        let key = Key::new("pods", pod.namespace.as_str(), pod.name.as_str());
        match store.read(&key).await {
            Ok(Some(stored)) if stored.header.uid == pod.uid => {
                self.seen.lock().insert(pod.uid.clone(), era);
                Presence::Here
            }
            Ok(_) => Presence::Gone,
            Err(_) => Presence::Unknown,
        }
    }

    /// Waits until something of a pod may start, and has its parent told when to end it, which is returned.
    pub(crate) async fn admit(
        &self,
        runtime: &dyn PodRuntime,
        store: &dyn ObjectStore,
        pod: &PodIdentity,
    ) -> Result<Option<Expiry>, RuntimeError> {
        let mut contacts = self.contact.subscribe();
        loop {
            let contact = *contacts.borrow_and_update();
            let Some(contact) = contact.filter(|contact| contact.holds(runtime.uptime_ms())) else {
                let _ = contacts.changed().await; // the sender lives as long as this
                continue;
            };
            match self.look(store, pod, contact.era).await {
                Presence::Here => {}
                Presence::Gone => {
                    return Err(RuntimeError::Failed {
                        doing: "starting a container".to_owned(),
                        reason: "the pod was removed while this machine was cut off".to_owned(),
                    });
                }
                Presence::Unknown => {
                    tokio::time::sleep(ASK_AGAIN).await;
                    continue;
                }
            }
            if let Err(error) = runtime.expire(&pod.uid, contact.expiry).await
                && contact.expiry.is_some()
            {
                // The next renewal of the Lease takes the promise back.
                self.keeps(false);
                tracing::warn!(pod = %pod.name, %error, "the pod does not end by itself should this machine be cut off");
            }
            return Ok(contact.expiry);
        }
    }
}

impl Terms {
    /// Writes the promise into a Lease, or takes it out.
    pub(crate) fn write(&self, lease: &mut Value) {
        let promised = self.limit.filter(|_| self.is_promised);
        if let Some(limit) = promised {
            lease["metadata"]["annotations"][PODS_END_AFTER] = json!(limit.as_secs().to_string());
        } else if let Some(Value::Object(annotations)) = lease.pointer_mut("/metadata/annotations") {
            annotations.remove(PODS_END_AFTER);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, Ordering};

    use super::*;

    #[tokio::test]
    async fn time_without_contact_counts_only_while_somebody_may_lead() {
        let is_leaderless = Arc::new(AtomicBool::new(false));
        let told = Arc::clone(&is_leaderless);
        let ask: AskWhoLeads = Box::new(move || {
            let told = told.load(Ordering::Relaxed);
            Box::pin(async move { told })
        });
        let fence = Fence::new(Some(Duration::from_secs(60)), || false, ask);
        fence.renewed(&fence.terms(), (1_000, 1_001));
        let ends_at = || {
            let contact = *fence.contact.borrow();
            contact
                .and_then(|contact| contact.expiry)
                .map(|expiry| expiry.kill_at_ms)
        };
        fence.ask_who_leads(|| 20_000).await;
        assert_eq!(ends_at(), Some(61_000), "somebody may lead");
        is_leaderless.store(true, Ordering::Relaxed);
        fence.ask_who_leads(|| 30_000).await;
        assert_eq!(ends_at(), Some(90_000));
    }
}
