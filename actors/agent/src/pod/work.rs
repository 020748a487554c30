//! Carries out what a pod's actor has decided. Whatever takes time runs in a task that answers with an event. It decides nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::PodStatus;
use parking_lot::{Mutex, MutexGuard};
use protocol::devices::Devices;
use protocol::probe::{Answer, Prober, Question};
use protocol::runtime::{
    ContainerSpec, PodRuntime, PullPolicy, RegistryCredential, RuntimeError, SandboxSpec, VolumeSpec,
};
use protocol::volumes::Volumes;
use protocol::{Uid, UnixMillis};
use ractor::{ActorRef, ActorStatus};
use supervision::Clock;

use super::actor::{PodActorState, PodMessage};
use super::certificate::CertificateWish;
use super::certificate_requests;
use super::decide::{Effect, Event};
use super::dependency::{Dependencies, Reference};
use super::devices::{Withheld, wants_any};
use super::entry;
use super::env_files::{FileTexts, VolumeFile};
use super::health::Subject;
use super::hooks::{Hook, Moment};
use super::images::ImageUser;
use super::persistent;
use super::resize;
use super::store::{give_devices, publish_volumes, remove_pod, resolve, tokens, write_status};
use super::token::{self, TokenWish};
use crate::{event, fence};

/// The most that is read of a file of variables.
const FILE_BYTES_MAX: usize = 1 << 20;
/// After how long a volume is updated again that could not be.
const UPDATE_AGAIN: Duration = Duration::from_secs(5);
/// After how long the volumes of a pod that is over are unmounted again that could not be.
const RELEASE_AGAIN: Duration = Duration::from_secs(10);

/// The newest content of volumes that is not written as yet.
#[derive(Default)]
pub struct VolumeUpdates {
    waiting: Mutex<BTreeMap<String, VolumeSpec>>,
    turn: tokio::sync::Mutex<()>,
}

impl VolumeUpdates {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, VolumeSpec>> {
        self.waiting.lock()
    }

    async fn turn(&self) -> tokio::sync::MutexGuard<'_, ()> {
        self.turn.lock().await
    }
}

impl PodActorState {
    pub(super) fn carry_out(&mut self, myself: &ActorRef<PodMessage>, effect: Effect) {
        tracing::debug!(cause = %self.cause(), pod = %self.identity.name, ?effect, "effect");
        match effect {
            Effect::ResolveDependencies(references, tokens, certificates) => {
                self.resolve(myself, references, tokens, certificates);
            }
            Effect::StartSandbox(spec) => self.start_sandbox(myself, *spec),
            Effect::EnsureImage {
                user,
                reference,
                policy,
                credentials,
            } => {
                let (runtime, clock) = (self.runtime(), Arc::clone(&self.arguments.shared.clock));
                let image = Wanted {
                    user,
                    reference,
                    policy,
                    credentials,
                };
                answer_with(myself, ensure_image(runtime, clock, myself.clone(), image));
            }
            Effect::StartContainer(spec) => self.start_container(myself, spec),
            Effect::SignalContainer { container, signal } => self.signal(container, signal),
            Effect::UpdateVolume(volume) => self.update_volume(myself, volume),
            Effect::AskAdmission => self.ask_admission(myself),
            Effect::GiveDevices(containers) => self.give_devices(myself, containers),
            Effect::PublishVolumes => {
                let (shared, identity) = (Arc::clone(&self.arguments.shared), self.identity.clone());
                let pod = self.pod.pod.clone();
                answer_with(myself, async move {
                    Event::VolumesPublished(publish_volumes(&shared, &identity, &pod).await)
                });
            }
            Effect::ReadFiles {
                container,
                attempt,
                files,
            } => self.read_files(myself, (container, attempt), files),
            Effect::AskRoom(wanted) => self.ask_room(myself, wanted),
            Effect::Resize { whole, containers } => {
                let (runtime, uid) = (self.runtime(), self.identity.uid.clone());
                answer_with(myself, async move {
                    Event::Resized(runtime.resize(&uid, &whole, &containers).await)
                });
            }
            Effect::Probe {
                subject,
                question,
                limit_ms,
            } => self.probe(myself, subject, question, limit_ms),
            Effect::RunHook {
                container,
                attempt,
                moment,
                hook,
                limit_ms,
            } => self.run_hook(myself, (container, attempt, moment), hook, limit_ms),
            Effect::MeasureUsage => {
                let (runtime, uid) = (self.runtime(), self.identity.uid.clone());
                answer_with(myself, async move { Event::UsageMeasured(runtime.usage(&uid).await) });
            }
            Effect::StopSandbox => self.stop_sandbox(myself),
            Effect::RemoveSandbox => self.remove_sandbox(myself),
            Effect::WriteStatus(status) if self.writing => self.next_status = Some(status),
            Effect::WriteStatus(status) => self.write_status(myself, status),
            // Who watches the pod is to see its last status before it goes.
            Effect::RemovePod if self.writing => self.removal_waits = true,
            Effect::RemovePod => self.remove_pod(myself),
            Effect::Record {
                container,
                warning,
                reason,
                message,
            } => self.record(&container, warning, &reason, &message),
            Effect::SetTimer { token, at } => self.set_timer(myself, token, at),
            Effect::Stop => self.stop(),
        }
    }

    fn runtime(&self) -> Arc<dyn PodRuntime> {
        Arc::clone(&self.arguments.shared.runtime)
    }

    fn start_container(&self, myself: &ActorRef<PodMessage>, spec: Box<ContainerSpec>) {
        let (shared, identity) = (Arc::clone(&self.arguments.shared), self.identity.clone());
        let lives_once = fence::concerns(&self.pod.pod);
        answer_with(myself, async move {
            let admitted = match lives_once {
                true => {
                    let told = shared.fence.admit(&*shared.runtime, &*shared.store, &identity).await;
                    told.map(|expiry| shared.table.memory.keep_expiry(&identity.uid, expiry))
                }
                false => Ok(()),
            };
            let result = match admitted {
                Ok(()) => shared.runtime.start_container(&identity.uid, &spec).await,
                Err(error) => Err(error),
            };
            Event::ContainerStarted {
                container: spec.name.clone(),
                attempt: spec.attempt,
                result,
            }
        });
    }

    fn signal(&self, container: String, signal: i32) {
        let (runtime, pod) = (self.runtime(), self.identity.clone());
        tokio::spawn(async move {
            if let Err(error) = runtime.signal_container(&pod.uid, &container, signal).await {
                tracing::warn!(pod = %pod.name, %container, %error, "a container was not signalled");
            }
        });
    }

    fn update_volume(&self, myself: &ActorRef<PodMessage>, volume: VolumeSpec) {
        let (name, updates) = (volume.name.clone(), Arc::clone(&self.volume_updates));
        updates.lock().insert(name.clone(), volume);
        let (runtime, pod, myself) = (self.runtime(), self.identity.clone(), myself.clone());
        tokio::spawn(async move {
            while !has_ended(&myself) {
                let turn = updates.turn().await;
                // Two contents that follow each other closely may arrive here in any order: the newest is taken.
                let newest = updates.lock().remove(&name);
                let Some(volume) = newest else { return };
                let error = match runtime.update_volume(&pod.uid, &volume).await {
                    // What is not there is made with its newest content.
                    Ok(()) | Err(RuntimeError::NotFound { .. }) => return,
                    Err(error) => error,
                };
                updates.lock().entry(name.clone()).or_insert(volume);
                drop(turn);
                tracing::warn!(pod = %pod.name, volume = %name, %error, "a volume was not updated; tried again");
                tokio::time::sleep(UPDATE_AGAIN).await;
            }
        });
    }

    fn ask_admission(&self, myself: &ActorRef<PodMessage>) {
        let (shared, uid) = (Arc::clone(&self.arguments.shared), self.identity.uid.clone());
        let is_static = self.arguments.slot.is_static;
        answer_with(myself, async move {
            Event::Admitted(entry::ask(&shared, &uid, is_static).await)
        });
    }

    fn give_devices(&self, myself: &ActorRef<PodMessage>, containers: Vec<String>) {
        let (shared, identity) = (Arc::clone(&self.arguments.shared), self.identity.clone());
        let (pod, told) = (self.pod.pod.clone(), myself.clone());
        answer_with(myself, async move {
            let given = give_devices(&shared, &identity, &pod, &containers).await;
            if let Err(Withheld::Short(_)) = &given {
                // It is refused, and keeps nothing of what it got before.
                let _ = shared.devices.release(&identity.uid).await;
            }
            let held = Event::DevicesSeen(shared.devices.held(&identity.uid));
            let _ = told.send_message(PodMessage::Event(Box::new(held)));
            Event::DevicesGiven(given)
        });
    }

    fn read_files(
        &self,
        myself: &ActorRef<PodMessage>,
        (container, attempt): (String, u32),
        files: BTreeSet<VolumeFile>,
    ) {
        let (runtime, uid) = (self.runtime(), self.identity.uid.clone());
        answer_with(myself, async move {
            Event::FilesRead {
                container,
                attempt,
                files: read_files(runtime.as_ref(), &uid, files).await,
            }
        });
    }

    fn ask_room(&self, myself: &ActorRef<PodMessage>, wanted: resize::Amounts) {
        let shared = &self.arguments.shared;
        let allocatable = resize::Amounts {
            cpu_milli: shared.facts.allocatable_cpu_milli,
            memory_bytes: shared.facts.allocatable_memory_bytes,
        };
        let answer = shared.table.grant(&self.identity.uid, wanted, allocatable);
        answer_with(myself, std::future::ready(Event::RoomAnswered(answer)));
    }

    fn probe(&self, myself: &ActorRef<PodMessage>, subject: Subject, question: Box<Question>, limit_ms: u64) {
        let prober = Arc::clone(&self.arguments.shared.prober);
        let slot = Arc::clone(&self.arguments.slot);
        answer_with(myself, async move {
            let answer = prober.ask(&question, Duration::from_millis(limit_ms)).await;
            slot.probes.count(&subject.container, subject.kind, &answer);
            Event::Probed { subject, answer }
        });
    }

    fn run_hook(
        &self,
        myself: &ActorRef<PodMessage>,
        (container, attempt, moment): (String, u32, Moment),
        hook: Result<Box<Hook>, String>,
        limit_ms: u64,
    ) {
        let (prober, name) = (Arc::clone(&self.arguments.shared.prober), self.identity.name.clone());
        answer_with(myself, async move {
            let result = run_hook(prober.as_ref(), hook, Duration::from_millis(limit_ms)).await;
            if let Err(reason) = &result {
                // Not in the event: what a hook writes may be secret.
                tracing::info!(pod = %name, %container, ?moment, reason, "a hook failed");
            }
            Event::HookEnded {
                container,
                attempt,
                moment,
                result,
            }
        });
    }

    fn stop_sandbox(&self, myself: &ActorRef<PodMessage>) {
        let (runtime, uid, lenders) = (self.runtime(), self.identity.uid.clone(), self.lenders());
        let asker = myself.clone();
        answer_with(myself, async move {
            let mut stopped = runtime.stop_sandbox(&uid).await;
            if stopped.is_ok() {
                stopped = lenders.release(&uid).await;
            }
            if stopped.is_err() && lenders.volumes.is_some() {
                // The object may stay for days, and others wait for the volume.
                tokio::spawn(async move {
                    while !has_ended(&asker) && lenders.release(&uid).await.is_err() {
                        tokio::time::sleep(RELEASE_AGAIN).await;
                    }
                });
            }
            Event::SandboxStopped(stopped)
        });
    }

    fn remove_sandbox(&self, myself: &ActorRef<PodMessage>) {
        let (runtime, uid, lenders) = (self.runtime(), self.identity.uid.clone(), self.lenders());
        answer_with(myself, async move {
            Event::SandboxRemoved(match runtime.remove_sandbox(&uid).await {
                Ok(()) => lenders.release(&uid).await,
                failed => failed,
            })
        });
    }

    /// Who has to take back what the pod has, if it has anything.
    fn lenders(&self) -> Lenders {
        let shared = &self.arguments.shared;
        Lenders {
            devices: wants_any(&self.pod.pod).then(|| Arc::clone(&shared.devices)),
            volumes: shared
                .volumes
                .clone()
                .filter(|_| !persistent::wanted(&self.pod.pod).is_empty()),
        }
    }

    fn start_sandbox(&self, myself: &ActorRef<PodMessage>, mut spec: SandboxSpec) {
        spec.resolv_conf = (self.arguments.shared.resolv_conf)(&self.pod.pod);
        let runtime = self.runtime();
        answer_with(myself, async move {
            Event::SandboxStarted(runtime.start_sandbox(&spec).await)
        });
    }

    fn resolve(
        &self,
        myself: &ActorRef<PodMessage>,
        references: Vec<Reference>,
        wishes: Vec<TokenWish>,
        certificates: Vec<CertificateWish>,
    ) {
        let shared = Arc::clone(&self.arguments.shared);
        let (store, namespace) = (Arc::clone(&shared.store), self.identity.namespace.clone());
        let pod = self.pod.pod.clone();
        let (identity, source) = (self.identity.clone(), Arc::clone(&self.arguments.shared.tokens));
        let (account, asker) = (token::account(&self.pod.pod).to_owned(), myself.clone());
        if self.arguments.slot.is_static && references.is_empty() {
            // It runs also while the store does not answer.
            let nothing = Event::DependenciesResolved(Dependencies::default());
            return answer_with(myself, std::future::ready(nothing));
        }
        answer_with(myself, async move {
            let (name, memory) = (&identity.name, &shared.table.memory);
            if let Some(known) = memory.dependencies(&identity.uid) {
                return Event::DependenciesResolved(known);
            }
            loop {
                // At the same time: neither needs the other, and a pod's start waits for both.
                let read = resolve(store.as_ref(), &namespace, &references);
                let (read, tokens) = futures::join!(read, tokens(source.as_ref(), &identity, &account, &wishes));
                let resolved = read.map_err(|error| error.to_string()).and_then(|read| {
                    Ok(Dependencies {
                        tokens: tokens?,
                        ..read
                    })
                });
                // Last of all: what was asked for is not asked for once more because something else could not be read.
                let resolved = match resolved {
                    Ok(read) => certificate_requests::ask(&shared, &identity, &pod, &certificates)
                        .await
                        .map(|asked| Dependencies { asked, ..read }),
                    failed => failed,
                };
                match resolved {
                    Ok(dependencies) => {
                        if shared.table.slot(&identity.uid).is_some() {
                            memory.keep_dependencies(&identity.uid, &dependencies);
                        }
                        return Event::DependenciesResolved(dependencies);
                    }
                    Err(error) => {
                        tracing::debug!(pod = %name, %error, "the store does not answer; asked again");
                        tokio::time::sleep(Duration::from_millis(500)).await;
                        if has_ended(&asker) {
                            return Event::DependenciesResolved(Dependencies::default()); // nobody hears it
                        }
                    }
                }
            }
        });
    }

    pub(super) fn write_status(&mut self, myself: &ActorRef<PodMessage>, status: Box<PodStatus>) {
        self.writing = true;
        let shared = Arc::clone(&self.arguments.shared);
        let (identity, myself, cause) = (self.identity.clone(), myself.clone(), self.cause());
        tokio::spawn(async move {
            let done = write_status(&shared, &identity, &status, cause).await;
            if !done {
                tokio::time::sleep(Duration::from_millis(500)).await;
            }
            let _ = myself.send_message(PodMessage::StatusWritten { done });
        });
    }

    pub(super) fn remove_pod(&self, myself: &ActorRef<PodMessage>) {
        if self.arguments.slot.is_static {
            // Its mirror goes with its file, and not with it.
            return answer_with(myself, std::future::ready(Event::PodRemoved));
        }
        let cause = self.cause();
        let (store, identity) = (Arc::clone(&self.arguments.shared.store), self.identity.clone());
        answer_with(myself, async move {
            match remove_pod(store.as_ref(), &identity, cause).await {
                true => Event::PodRemoved,
                false => Event::RemovalRefused,
            }
        });
    }

    fn record(&mut self, container: &str, warning: bool, reason: &str, message: &str) {
        let shared = &self.arguments.shared;
        let field_path = self.pod.field_path(container);
        let (now, serial) = (shared.clock.now(), (shared.random)());
        let object = self
            .events
            .occurred_at(&field_path, now, serial, warning, reason, message);
        if self.events.is_worth_writing(now, &object) {
            tokio::spawn(event::write(Arc::clone(&shared.store), self.cause(), object));
        }
    }

    fn set_timer(&mut self, myself: &ActorRef<PodMessage>, token: u64, at: UnixMillis) {
        if let Some(timer) = self.timer.take() {
            timer.abort();
        }
        let (wait_ms, myself) = (at.since_ms(self.arguments.shared.clock.now()), myself.clone());
        let ring = tokio::spawn(async move {
            tokio::time::sleep(Duration::from_millis(wait_ms)).await;
            let _ = myself.send_message(PodMessage::Event(Box::new(Event::TimerRang(token))));
        });
        self.timer = Some(ring.abort_handle());
    }
}

/// Whether an actor has ended, so that nobody waits for an answer any more.
fn has_ended(actor: &ActorRef<PodMessage>) -> bool {
    actor.get_status() >= ActorStatus::Stopping
}

fn answer_with(myself: &ActorRef<PodMessage>, work: impl Future<Output = Event> + Send + 'static) {
    let myself = myself.clone();
    tokio::spawn(async move {
        let event = work.await;
        // The actor may have ended meanwhile; its successor asks again.
        let _ = myself.send_message(PodMessage::Event(Box::new(event)));
    });
}

/// An image that somebody is to have.
struct Wanted {
    user: ImageUser,
    reference: String,
    policy: PullPolicy,
    credentials: Vec<RegistryCredential>,
}

/// What is there already is not asked of the registry, and people are told so.
async fn ensure_image(
    runtime: Arc<dyn PodRuntime>,
    clock: Arc<dyn Clock>,
    myself: ActorRef<PodMessage>,
    image: Wanted,
) -> Event {
    let (user, reference) = (image.user, image.reference);
    let present = match image.policy {
        PullPolicy::Always => None,
        policy => match runtime.ensure_image(&reference, PullPolicy::Never, &[]).await {
            Err(RuntimeError::ImageAbsent { .. }) if policy != PullPolicy::Never => None,
            known => Some(known),
        },
    };
    if let Some(result) = present {
        return Event::ImageEnsured {
            user,
            result,
            pulled_ms: None,
        };
    }
    let pulling = Event::ImagePulling(user.clone());
    let _ = myself.send_message(PodMessage::Event(Box::new(pulling)));
    let begun = clock.now();
    let result = runtime.ensure_image(&reference, image.policy, &image.credentials).await;
    Event::ImageEnsured {
        user,
        result,
        pulled_ms: Some(clock.now().since_ms(begun)),
    }
}

async fn read_files(runtime: &dyn PodRuntime, pod: &Uid, files: BTreeSet<VolumeFile>) -> FileTexts {
    let mut texts = FileTexts::new();
    for file in files {
        let read = runtime.read_volume(pod, &file.volume, &file.path, FILE_BYTES_MAX).await;
        let text = read.map_err(|error| error.to_string()).and_then(|content| {
            let text = content.map(String::from_utf8).transpose();
            text.map_err(|_| "it is not a text in UTF-8".to_owned())
        });
        texts.insert(file, text);
    }
    texts
}

/// Whom a pod has something of that others wait for.
struct Lenders {
    devices: Option<Arc<dyn Devices>>,
    volumes: Option<Arc<dyn Volumes>>,
}

impl Lenders {
    /// Gives it back once nothing of the pod runs any more. A driver that does not answer is asked again with the sandbox.
    async fn release(&self, pod: &Uid) -> Result<(), RuntimeError> {
        let failed = |what: &str, reason: String| RuntimeError::Failed {
            doing: format!("releasing its {what}"),
            reason,
        };
        if let Some(volumes) = &self.volumes {
            let released = volumes.unpublish(pod).await;
            released.map_err(|error| failed("volumes", error.to_string()))?;
        }
        if let Some(devices) = &self.devices {
            let released = devices.release(pod).await;
            released.map_err(|error| failed("devices", error.to_string()))?;
        }
        Ok(())
    }
}

async fn run_hook(prober: &dyn Prober, hook: Result<Box<Hook>, String>, limit: Duration) -> Result<(), String> {
    match *hook? {
        Hook::Sleep { ms } => {
            tokio::time::sleep(Duration::from_millis(ms).min(limit)).await;
            Ok(())
        }
        Hook::Ask(question) => match prober.ask(&question, limit).await {
            Answer::Success | Answer::Warning(_) => Ok(()),
            Answer::Failure(reason) | Answer::Unknown(reason) => Err(reason),
        },
    }
}
