//! The agent follows the pods that are bound to this node and gives each an actor. It reads the store and the runtime's
//! events, and forwards what concerns a pod to that pod's actor; it decides nothing about a pod itself.
//!
//! Killed, it is started again by its supervisor and lists anew; the pods' actors do not notice.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::core::v1::Pod;
use protocol::runtime::{RuntimeEvent, SandboxState};
use protocol::store::{Change, ListRequest, Selection, StoreEvent, WatchItem, WatchRequest};
use protocol::volumes::Volumes;
use protocol::{Cause, Key, Object, Resource, Revision, Uid};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use serde_json::json;
use supervision::{ActorPath, ActorView, AdminMessage, ChildSpec, RestartPolicy, RestartRule, SupervisorMessage};
use tokio::sync::watch;

use crate::Manifest;
use crate::files::{self, Files};
use crate::pod::actor::{PodActor, PodArguments, PodSurroundings};
use crate::pod::decide::Event;
use crate::pod::dependency::{Reference, SIGNER, Source, references};
use crate::table::{Found, PodSlot};

/// How soon a watch that ended is opened again.
const REOPEN_MS: u64 = 200;
/// After how long the volumes of a pod that is gone are taken away again that could not be.
const UNPUBLISH_AGAIN: Duration = Duration::from_secs(10);

/// What the agent is told.
pub enum AgentMessage {
    /// Every pod that is bound to this node, as of a revision; those that are missing are gone.
    Listed(Vec<Arc<Object>>),
    /// The store does not say which pods there are.
    Unanswered,
    /// A write to a pod, or to an object that pods name.
    Changed(Arc<StoreEvent>),
    /// The files of static pods have changed, or a pod that another one waited for is gone.
    FilesChanged,
    /// What was left of an earlier static pod under this key is gone.
    Cleared(Key),
    /// From the runtime.
    Runtime(RuntimeEvent),
    /// From the shell.
    Admin(AdminMessage),
}

impl ractor::Message for AgentMessage {}

impl From<AdminMessage> for AgentMessage {
    fn from(message: AdminMessage) -> Self {
        AgentMessage::Admin(message)
    }
}

/// The actor.
pub struct AgentActor;

/// What it starts with.
#[derive(Clone)]
pub struct AgentArguments {
    /// What all pods share.
    pub shared: Arc<PodSurroundings>,
    /// The pods' supervisor.
    pub supervisor: ActorRef<SupervisorMessage>,
    /// The path of this node.
    pub node: ActorPath,
    /// The files of static pods.
    pub files: watch::Receiver<Arc<Vec<Manifest>>>,
    /// Its entry in the registry.
    pub view: Option<ActorView>,
}

/// Its state.
pub struct AgentState {
    arguments: AgentArguments,
    found: HashMap<Uid, SandboxState>,
    listed: bool,
    files: Files,
    /// Which pods name an object, by its namespace.
    dependents: BTreeMap<(String, Reference), HashSet<Uid>>,
    followers: Vec<tokio::task::AbortHandle>,
}

impl Drop for AgentState {
    fn drop(&mut self) {
        for follower in &self.followers {
            follower.abort();
        }
    }
}

impl Actor for AgentActor {
    type Msg = AgentMessage;
    type State = AgentState;
    type Arguments = AgentArguments;

    async fn pre_start(
        &self,
        myself: ActorRef<AgentMessage>,
        arguments: AgentArguments,
    ) -> Result<AgentState, ActorProcessingErr> {
        let shared = &arguments.shared;
        let events = shared.runtime.events();
        let sandboxes = shared.runtime.sandboxes().await?;
        let found = sandboxes
            .into_iter()
            .map(|sandbox| (sandbox.pod.uid.clone(), sandbox))
            .collect();
        // First of all: static pods need no store, and what the runtime has of them is no orphan.
        myself.send_message(AgentMessage::FilesChanged)?;
        let followers = vec![
            tokio::spawn(follow_files(arguments.files.clone(), myself.clone())).abort_handle(),
            tokio::spawn(follow_store(Arc::clone(shared), myself.clone())).abort_handle(),
            tokio::spawn(follow_runtime(events, myself)).abort_handle(),
        ];
        Ok(AgentState {
            arguments,
            found,
            listed: false,
            files: Files::default(),
            dependents: BTreeMap::new(),
            followers,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<AgentMessage>,
        message: AgentMessage,
        state: &mut AgentState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            AgentMessage::Listed(pods) => state.listed(&pods),
            AgentMessage::Unanswered => state.recall(),
            AgentMessage::Changed(event) => state.changed(&event),
            AgentMessage::FilesChanged => state.files_changed(&myself),
            AgentMessage::Cleared(key) => {
                state.files.cleared(&key);
                state.files_changed(&myself);
            }
            AgentMessage::Runtime(event) => state.runtime_event(event),
            AgentMessage::Admin(message) => state.answer(message),
        }
        if let Some(view) = &state.arguments.view {
            view.count_message();
            view.summarize(format!("{} pods", state.arguments.shared.table.all().len()));
        }
        Ok(())
    }
}

async fn follow_files(mut files: watch::Receiver<Arc<Vec<Manifest>>>, myself: ActorRef<AgentMessage>) {
    while files.changed().await.is_ok() {
        if myself.send_message(AgentMessage::FilesChanged).is_err() {
            return;
        }
    }
}

async fn follow_runtime(mut events: protocol::runtime::EventStream, myself: ActorRef<AgentMessage>) {
    while let Some(event) = events.next().await {
        if myself.send_message(AgentMessage::Runtime(event)).is_err() {
            return;
        }
    }
}

/// Lists, then watches from the list's revision; begins anew when the watch is lost.
async fn follow_store(shared: Arc<PodSurroundings>, myself: ActorRef<AgentMessage>) {
    let mut after: Option<Revision> = None;
    loop {
        let from = match after {
            Some(revision) => revision,
            None => match list(&shared, &myself).await {
                Some(revision) => revision,
                None => {
                    let _ = myself.send_message(AgentMessage::Unanswered); // this task ends with the actor
                    tokio::time::sleep(Duration::from_millis(REOPEN_MS)).await;
                    continue;
                }
            },
        };
        after = watch(&shared, &myself, from).await;
        if myself.get_status() >= ractor::ActorStatus::Stopping {
            return;
        }
        tokio::time::sleep(Duration::from_millis(REOPEN_MS)).await;
    }
}

async fn list(shared: &PodSurroundings, myself: &ActorRef<AgentMessage>) -> Option<Revision> {
    let selector = format!("spec.nodeName={}", shared.facts.node_name);
    let fields = protocol::selector::FieldSelector::parse(&selector, &["spec.nodeName"]).ok()?;
    let page = shared
        .store
        .list(ListRequest {
            fields,
            ..ListRequest::all("pods")
        })
        .await;
    let page = page
        .inspect_err(|error| tracing::debug!(%error, "pods were not listed"))
        .ok()?;
    let pods = page.items.into_iter().map(|(_, object)| object).collect();
    myself.send_message(AgentMessage::Listed(pods)).ok()?;
    Some(page.revision)
}

/// Forwards events until the watch ends. Returns the revision to continue from, or `None` to list again.
async fn watch(shared: &PodSurroundings, myself: &ActorRef<AgentMessage>, from: Revision) -> Option<Revision> {
    let named = Source::ALL.map(|source| Resource::new(source.resource()));
    let resources = [Resource::new("pods")].into_iter().chain(named).collect();
    // The leader sends of the pods only those of this node: a pod that is bound to it shows up as created.
    let own = |resource: &str| Selection::field(resource, "spec.nodeName", &shared.facts.node_name);
    let selections = vec![own("pods"), own(Source::CertificateRequest.resource())];
    let request = WatchRequest {
        selections,
        resources,
        after: Some(from),
        ..WatchRequest::default()
    };
    let mut last = from;
    let mut items = match shared.store.watch(request).await {
        Ok(items) => items,
        Err(error) => {
            tracing::debug!(%error, "pods are not watched");
            return matches!(error, protocol::store::ReadError::Unavailable { .. }).then_some(last);
        }
    };
    while let Some(item) = items.next().await {
        match item {
            WatchItem::Event(event) => {
                last = event.revision;
                myself.send_message(AgentMessage::Changed(event)).ok()?;
            }
            WatchItem::Progress(revision) => last = last.max(revision),
            WatchItem::Lost(error) => {
                tracing::info!(%error, "the watch of pods was lost; listing again");
                return None;
            }
        }
    }
    Some(last)
}

/// Takes the volumes of a pod away that no longer exists: another node may wait for them.
async fn unpublish(volumes: Option<Arc<dyn Volumes>>, pod: Uid) {
    let Some(volumes) = volumes else { return };
    while let Err(error) = volumes.unpublish(&pod).await {
        tracing::warn!(%pod, %error, "the volumes of a pod that no longer exists were not taken away; tried again");
        tokio::time::sleep(UNPUBLISH_AGAIN).await;
    }
}

impl AgentState {
    /// Gives the pods that run their actors, by what the process before this one knew. Once the store has answered, none is left to be found.
    fn recall(&mut self) {
        let shared = Arc::clone(&self.arguments.shared);
        let memory = &shared.table.memory;
        memory.set_counts(!self.listed);
        let running = self
            .found
            .iter()
            .filter(|(uid, sandbox)| sandbox.alive && shared.table.slot(uid).is_none());
        let pods: Vec<Object> = running.filter_map(|(uid, _)| memory.object(uid)).collect();
        if pods.is_empty() {
            return;
        }
        tracing::warn!(
            pods = pods.len(),
            "no server answers; pods that run are looked after as they were last known"
        );
        let slots: Vec<_> = pods
            .iter()
            .filter_map(|pod| self.pod_present(pod, Cause::default()))
            .collect();
        let told = pods
            .into_iter()
            .filter_map(|pod| Some((memory.expiry(&pod.header.uid)?, pod.header.uid)));
        shared.fence.resume(told, shared.runtime.uptime_ms());
        slots.into_iter().for_each(|slot| self.start(slot));
    }

    fn listed(&mut self, pods: &[Arc<Object>]) {
        let table = Arc::clone(&self.arguments.shared.table);
        table.memory.set_counts(false);
        for (_, slot) in table.all() {
            slot.send(Event::StoreReturned);
        }
        let present: HashSet<Uid> = pods.iter().map(|object| object.header.uid.clone()).collect();
        // Who holds a place, and who has left, is known before any pod asks for one.
        let unstarted: Vec<Arc<PodSlot>> = pods
            .iter()
            .filter_map(|object| self.pod_present(object, Cause::default()))
            .collect();
        for (uid, slot) in self.arguments.shared.table.all() {
            if !present.contains(&uid) && !slot.is_static {
                *slot.removed.lock() = true;
                slot.send(Event::PodRemoved);
            }
        }
        table.memory.forget_all_but(|uid| present.contains(uid));
        for slot in unstarted {
            self.start(slot);
        }
        if !std::mem::replace(&mut self.listed, true) {
            self.remove_orphans(&present);
        }
    }

    /// Sandboxes and volumes of pods that were removed while no node process ran.
    fn remove_orphans(&mut self, present: &HashSet<Uid>) {
        let volumes = self.arguments.shared.volumes.clone();
        let published = volumes.iter().flat_map(|volumes| volumes.published());
        let table = &self.arguments.shared.table;
        let left = published.map(|publication| publication.pod.uid);
        let left: HashSet<Uid> = left
            .filter(|uid| !present.contains(uid) && table.slot(uid).is_none())
            .collect();
        // Those with a sandbox have their volumes until it is gone.
        for uid in left.iter().filter(|uid| !self.found.contains_key(uid)) {
            tokio::spawn(unpublish(volumes.clone(), uid.clone()));
        }
        let known = &self.arguments.shared.table;
        let orphans = self
            .found
            .drain()
            .filter(|(uid, _)| !present.contains(uid) && known.slot(uid).is_none());
        for (uid, sandbox) in orphans.collect::<Vec<_>>() {
            let runtime = Arc::clone(&self.arguments.shared.runtime);
            let volumes = volumes.clone().filter(|_| left.contains(&uid));
            tokio::spawn(async move {
                let (namespace, name) = (&sandbox.pod.namespace, &sandbox.pod.name);
                tracing::info!(%namespace, %name, %uid, "removing what is left of a pod that no longer exists");
                if let Err(error) = runtime.remove_sandbox(&uid).await {
                    tracing::warn!(%uid, %error, "the remains of a pod were not removed");
                    return;
                }
                unpublish(volumes, uid).await;
            });
        }
    }

    fn changed(&mut self, event: &StoreEvent) {
        let Some(source) = Source::of_resource(event.key.resource.as_str()) else {
            return match event.change {
                Change::Deleted => {
                    let uid = &event.object.header.uid;
                    self.pod_gone(uid, event.cause);
                    files::object_gone(&self.arguments, &event.key, uid);
                }
                Change::Created | Change::Updated => {
                    self.replaced(event);
                    if let Some(slot) = self.pod_present(&event.object, event.cause) {
                        self.start(slot);
                    }
                }
            };
        };
        let reference = Reference::new(source, &*event.key.name);
        let table = &self.arguments.shared.table;
        if source == Source::CertificateRequest {
            // A pod's own: its names are made while the pod runs, so that no specification has them.
            for owner in event.object.header.owners.iter() {
                if let Some(slot) = table.slot(&owner.uid) {
                    slot.send(Event::DependencyChanged(reference.clone()));
                }
            }
            return;
        }
        let mut changed = vec![reference];
        if source == Source::TrustBundle {
            let signer = event.object.header.field(SIGNER);
            changed.push(Reference::new(Source::TrustOfSigner, signer));
        }
        for reference in changed {
            let dependents = self
                .dependents
                .get(&(event.key.namespace.to_string(), reference.clone()));
            for slot in dependents.into_iter().flatten().filter_map(|uid| table.slot(uid)) {
                slot.send(Event::DependencyChanged(reference.clone()));
            }
        }
    }

    /// A pod of the same name and another uid took the place of one whose removal was not seen.
    fn replaced(&mut self, event: &StoreEvent) {
        if let Some(previous) = event
            .previous
            .as_ref()
            .filter(|p| p.header.uid != event.object.header.uid)
        {
            self.pod_gone(&previous.header.uid, event.cause);
        }
    }

    fn pod_gone(&mut self, uid: &Uid, cause: Cause) {
        for dependents in self.dependents.values_mut() {
            dependents.remove(uid);
        }
        self.arguments.shared.table.memory.forget(uid);
        self.dependents.retain(|_, dependents| !dependents.is_empty());
        if let Some(slot) = self.arguments.shared.table.slot(uid) {
            *slot.removed.lock() = true;
            *slot.cause.lock() = cause;
            slot.send(Event::PodRemoved);
        }
    }

    /// Keeps what is known of a pod. Returns the slot of one that has no actor as yet.
    fn pod_present(&mut self, object: &Object, cause: Cause) -> Option<Arc<PodSlot>> {
        let pod: Pod = match object.parse() {
            Ok(pod) => pod,
            Err(error) => {
                tracing::error!(uid = %object.header.uid, %error, "a stored pod does not parse");
                return None;
            }
        };
        if files::is_mirror(&pod) {
            files::mirror_seen(&self.arguments, &pod);
            return None;
        }
        let uid = object.header.uid.clone();
        self.note_references(&uid, &pod);
        self.arguments.shared.table.memory.keep_object(object);
        // A list that was read has room for four containers or volumes, of some KiB each; its copy for as many as there are.
        let pod = Arc::new(pod.clone());
        if let Some(slot) = self.arguments.shared.table.slot(&uid) {
            *slot.latest.lock() = Arc::clone(&pod);
            *slot.cause.lock() = cause;
            slot.send(Event::PodChanged(pod));
            return None;
        }
        let found = self.found(&uid);
        let slot = Arc::new(PodSlot::new(self.path_for(&pod), pod, found));
        *slot.cause.lock() = cause;
        self.arguments.shared.table.insert(uid, Arc::clone(&slot));
        Some(slot)
    }

    /// Remembers which objects a pod names, so that it hears of their changes.
    fn note_references(&mut self, uid: &Uid, pod: &Pod) {
        let of_pod = pod.metadata.namespace.as_deref().unwrap_or_default();
        for reference in pod.spec.as_ref().map(references).unwrap_or_default() {
            let namespace = reference.source.namespace(of_pod).to_owned();
            let dependents = self.dependents.entry((namespace, reference)).or_default();
            dependents.insert(uid.clone());
        }
    }

    /// What the runtime had of a pod.
    fn found(&mut self, uid: &Uid) -> Found {
        let sandbox = self.found.remove(uid);
        sandbox.map_or(Found::Nothing, |found| Found::Sandbox(Box::new(found)))
    }

    fn files_changed(&mut self, myself: &ActorRef<AgentMessage>) {
        for pod in self.files.look(&self.arguments, myself, &mut self.found) {
            let uid = pod.uid();
            self.note_references(&uid, &pod.pod);
            let found = self.found(&uid);
            let slot = Arc::new(PodSlot::of_file(self.path_for(&pod.pod), &pod, found));
            self.arguments.shared.table.insert(uid, Arc::clone(&slot));
            self.start(slot);
        }
    }

    fn start(&self, slot: Arc<PodSlot>) {
        let spec = pod_child(slot, Arc::clone(&self.arguments.shared));
        // The supervisor ends only with this actor's own supervisor.
        let _ = self
            .arguments
            .supervisor
            .send_message(SupervisorMessage::Start { spec, reply: None });
    }

    /// `/nodes/n1/pods/default/web`; with a part of the uid while the remains of an older pod of this name are removed.
    fn path_for(&self, pod: &Pod) -> ActorPath {
        let text = |value: &Option<String>| value.clone().unwrap_or_default();
        let folder = self.arguments.node.child("pods").child(&text(&pod.metadata.namespace));
        let path = folder.child(&text(&pod.metadata.name));
        if !self.arguments.shared.table.has_path(&path) {
            return path;
        }
        let uid = text(&pod.metadata.uid);
        folder.child(&format!(
            "{}.{}",
            text(&pod.metadata.name),
            uid.get(..8).unwrap_or(&uid)
        ))
    }

    fn runtime_event(&self, event: RuntimeEvent) {
        let table = &self.arguments.shared.table;
        if let RuntimeEvent::ContainerExited {
            pod, container, exit, ..
        } = &event
            && let Some(slot) = table.slot(pod)
        {
            let latest = Arc::clone(&slot.latest.lock());
            table.terminations.count(&latest, container, exit);
        }
        let (pod, event) = match event {
            RuntimeEvent::ContainerExited {
                pod,
                container,
                attempt,
                exit,
            } => (
                pod,
                Event::ContainerExited {
                    container,
                    attempt,
                    exit,
                },
            ),
            RuntimeEvent::SandboxDied { pod, reason } => (pod, Event::SandboxDied(reason)),
        };
        if let Some(slot) = table.slot(&pod) {
            slot.send(event);
        }
    }

    fn answer(&self, message: AdminMessage) {
        const UNDERSTANDS: &str = "ask: state";
        match message {
            AdminMessage::Ask { question, reply } => {
                let pods = || {
                    self.arguments
                        .shared
                        .table
                        .all()
                        .into_iter()
                        .map(|(_, slot)| slot.path.to_string())
                };
                let answer = match question.as_str() {
                    "state" => Ok(json!({
                        "listed": self.listed,
                        "pods": pods().collect::<Vec<_>>(),
                        "configurationWatched": self.dependents.len(),
                    })
                    .to_string()),
                    _ => Err(UNDERSTANDS.to_owned()),
                };
                let _ = reply.send(answer);
            }
            AdminMessage::Tell { reply, .. } => {
                let _ = reply.send(Err(UNDERSTANDS.to_owned()));
            }
        }
    }
}

/// How a pod's actor is started, each time.
pub fn pod_child(slot: Arc<PodSlot>, shared: Arc<PodSurroundings>) -> ChildSpec {
    let path = slot.path.clone();
    ChildSpec::actor(
        path,
        "pod",
        RestartPolicy::actor(RestartRule::Permanent),
        move |context| {
            let arguments = PodArguments {
                slot: Arc::clone(&slot),
                shared: Arc::clone(&shared),
                view: context.view.clone(),
                supervisor: context.supervisor.clone(),
            };
            (PodActor, arguments)
        },
    )
}
