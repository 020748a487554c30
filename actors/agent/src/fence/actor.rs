//! The actor `/nodes/NAME/fence`: after each contact it tells the parents of the pods concerned the new time at which they end them. Its
//! supervisor restarts it always; it keeps nothing that it could not find out again.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use protocol::Uid;
use protocol::runtime::{Expiry, SandboxState};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use serde_json::json;
use supervision::{ActorView, AdminMessage};
use tokio::task::AbortHandle;

use super::{Contact, Presence, concerns};
use crate::node_object::LEASE_PERIOD_MS;
use crate::pod::actor::PodSurroundings;

/// How soon pods are looked at again of which one does not end in time as yet.
const LOOK_AGAIN: Duration = Duration::from_secs(2);

/// How long there is no contact before it is asked whether anybody leads: longer than the Lease's period, and well below the shortest limit.
const SILENCE: Duration = Duration::from_millis(LEASE_PERIOD_MS + 1_000);

/// What the actor is told.
pub(crate) enum FenceMessage {
    /// There was contact, or it is time to look again.
    Look,
    /// From the shell.
    Admin(AdminMessage),
}

impl ractor::Message for FenceMessage {}

impl From<AdminMessage> for FenceMessage {
    fn from(message: AdminMessage) -> Self {
        FenceMessage::Admin(message)
    }
}

/// The actor.
pub(crate) struct FenceActor;

/// What it starts with.
pub(crate) struct FenceArguments {
    pub shared: Arc<PodSurroundings>,
    /// Its entry in the registry.
    pub view: ActorView,
}

/// Its state.
pub(crate) struct FenceState {
    arguments: FenceArguments,
    /// What each parent was told.
    told: HashMap<Uid, Option<Expiry>>,
    era: u64,
    follower: AbortHandle,
}

impl Drop for FenceState {
    fn drop(&mut self) {
        self.follower.abort();
    }
}

impl Actor for FenceActor {
    type Msg = FenceMessage;
    type State = FenceState;
    type Arguments = FenceArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<FenceMessage>,
        arguments: FenceArguments,
    ) -> Result<FenceState, ActorProcessingErr> {
        myself.send_message(FenceMessage::Look)?;
        let follower = tokio::spawn(follow(Arc::clone(&arguments.shared), myself));
        Ok(FenceState {
            arguments,
            told: HashMap::new(),
            era: 0,
            follower: follower.abort_handle(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<FenceMessage>,
        message: FenceMessage,
        state: &mut FenceState,
    ) -> Result<(), ActorProcessingErr> {
        state.arguments.view.count_message();
        match message {
            FenceMessage::Look => {
                let contact = *state.arguments.shared.fence.contact.borrow();
                if let Some(contact) = contact
                    && !state.tell(contact).await
                {
                    myself.send_after(LOOK_AGAIN, || FenceMessage::Look);
                }
                state.arguments.view.summarize(state.summary());
            }
            FenceMessage::Admin(message) => state.answer(message),
        }
        Ok(())
    }
}

/// Tells the actor of each contact. When there is none, it may be that nobody leads.
async fn follow(shared: Arc<PodSurroundings>, myself: ActorRef<FenceMessage>) {
    let mut contacts = shared.fence.contact.subscribe();
    let mut patience = SILENCE;
    loop {
        match tokio::time::timeout(patience, contacts.changed()).await {
            Ok(Ok(())) if myself.send_message(FenceMessage::Look).is_ok() => patience = SILENCE,
            Ok(_) => return,
            Err(_) => {
                shared.fence.ask_who_leads(|| shared.runtime.uptime_ms()).await;
                patience = LOOK_AGAIN;
            }
        }
    }
}

impl FenceState {
    /// Tells the parents when to end their pods. False when one could not be told.
    async fn tell(&mut self, contact: Contact) -> bool {
        let shared = Arc::clone(&self.arguments.shared);
        if self.era != 0 && self.era != contact.era {
            tracing::warn!(
                "this machine was cut off for so long that the pods of its StatefulSets have ended; those that were not replaced start again"
            );
        }
        self.era = contact.era;
        let Ok(mut sandboxes) = shared.runtime.sandboxes().await else {
            return false;
        };
        sandboxes.retain(|sandbox| sandbox.alive);
        let is_here = |uid: &Uid| sandboxes.iter().any(|sandbox| sandbox.pod.uid == *uid);
        self.told.retain(|uid, _| is_here(uid));
        shared.fence.forget_all_but(is_here);
        let mut is_kept = true;
        for sandbox in &sandboxes {
            is_kept &= self.tell_one(&shared, sandbox, contact).await;
        }
        shared.fence.keeps(is_kept && contact.expiry.is_some());
        is_kept
    }

    async fn tell_one(&mut self, shared: &PodSurroundings, sandbox: &SandboxState, contact: Contact) -> bool {
        let uid = &sandbox.pod.uid;
        // One that the agent has not heard of as yet may be concerned.
        let Some(slot) = shared.table.slot(uid) else {
            return false;
        };
        let is_concerned = concerns(&slot.latest.lock());
        if !is_concerned || self.told.get(uid) == Some(&contact.expiry) {
            return true;
        }
        match shared
            .fence
            .look(shared.store.as_ref(), &sandbox.pod, contact.era)
            .await
        {
            Presence::Here => {}
            // It is about to end here, and its time stays as it was.
            Presence::Gone => return true,
            Presence::Unknown => return false,
        }
        let told = shared.runtime.expire(uid, contact.expiry).await;
        if told.is_ok() {
            self.told.insert(uid.clone(), contact.expiry);
            shared.table.memory.keep_expiry(uid, contact.expiry);
        }
        told.inspect_err(|error| tracing::debug!(pod = %sandbox.pod.name, %error, "the pod does not end by itself"))
            .is_ok()
            || contact.expiry.is_none()
    }

    fn summary(&self) -> String {
        let shared = &self.arguments.shared;
        let contact = *shared.fence.contact.borrow();
        let now_ms = shared.runtime.uptime_ms();
        match contact.map(|contact| (contact.holds(now_ms), contact.expiry)) {
            None => "no contact with the cluster so far".to_owned(),
            Some((_, None)) => "pods of StatefulSets run on if this machine is cut off".to_owned(),
            Some((false, _)) => "cut off: pods of StatefulSets have ended".to_owned(),
            Some((true, Some(expiry))) => format!(
                "{} pods of StatefulSets end in {} s without contact",
                self.told.len(),
                expiry.kill_at_ms.saturating_sub(now_ms) / 1000
            ),
        }
    }

    fn answer(&self, message: AdminMessage) {
        const UNDERSTANDS: &str = "ask: why, state";
        let answer = match &message {
            AdminMessage::Ask { question, .. } if question == "why" => Ok(json!({ "why": self.summary() }).to_string()),
            AdminMessage::Ask { question, .. } if question == "state" => {
                let contact = *self.arguments.shared.fence.contact.borrow();
                let pods: Vec<&str> = self.told.keys().map(Uid::as_str).collect();
                Ok(json!({ "contact": format!("{contact:?}"), "pods": pods }).to_string())
            }
            _ => Err(UNDERSTANDS.to_owned()),
        };
        let (AdminMessage::Ask { reply, .. } | AdminMessage::Tell { reply, .. }) = message;
        let _ = reply.send(answer); // whoever asked may have gone
    }
}
