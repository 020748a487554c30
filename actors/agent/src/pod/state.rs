//! What a pod's actor knows: the API object as last seen, what the runtime said, what is under way, and how often what
//! failed. All of it can be rebuilt from the API object and the runtime's list of sandboxes.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Container, Pod, PodStatus};
use protocol::UnixMillis;
use protocol::restarts::Pace;
use protocol::runtime::{ContainerExit, ContainerPhase, ContainerUser, SandboxState, VolumeSpec, signal_number};

use super::backoff::Backoff;
use super::certificate::Certificates;
use super::dependency::Dependencies;
use super::devices::Given;
use super::env_files::FilesOfStart;
use super::environment::PodFacts;
use super::ephemeral;
use super::eviction::{Eviction, is_limited};
use super::health::Health;
use super::images::{self, VolumeImage};
use super::persistent::Publishing;
use super::resize::Resize;
use super::status::{own_part, phase};
use super::stop::Stopping;
use super::token::Tokens;
use crate::admit::was_let_in;

/// What a container is asked to stop by when neither it nor its image says otherwise.
pub const SIGTERM: i32 = 15;

/// The sandbox's part of the state.
#[derive(Clone, Debug, PartialEq)]
pub enum Sandbox {
    /// It is not known as yet whether one exists.
    Unknown,
    /// None exists.
    Absent,
    /// It was asked for.
    Starting,
    /// It could not be started; tried again after `Progress::sandbox_backoff`.
    Failed {
        /// What went wrong.
        message: String,
    },
    /// It runs.
    Running {
        /// The pod's addresses.
        addresses: Vec<IpAddr>,
    },
    /// It is being ended, since its pod has finished.
    Stopping,
    /// It has ended with its pod. What that wrote is on the disk.
    Stopped,
    /// It is being removed.
    Removing,
    /// It is gone for good: the pod is over.
    Removed,
}

/// Where a container's image is.
#[derive(Clone, Debug, PartialEq)]
pub enum Image {
    /// Not asked for as yet.
    Unasked,
    /// It is being pulled.
    Pulling,
    /// It is present.
    Present {
        /// Its digest.
        digest: String,
    },
    /// It could not be made present.
    Failed {
        /// `ErrImagePull`, `ErrImageNeverPull`, `InvalidImageName`.
        reason: &'static str,
        /// What the registry said.
        message: String,
    },
}

/// What a container does.
#[derive(Clone, Debug, PartialEq)]
pub enum Run {
    /// Not started as yet in this attempt.
    Waiting,
    /// It cannot be started: reason and message, such as `CreateContainerConfigError`.
    Refused {
        /// The reason that the status shows.
        reason: &'static str,
        /// What is wrong.
        message: String,
    },
    /// The runtime was asked to start it.
    Starting,
    /// Its program runs, and its postStart hook has not ended: it does not count as running.
    Beginning {
        /// Since when.
        started_at: UnixMillis,
    },
    /// It runs.
    Running {
        /// Since when.
        started_at: UnixMillis,
    },
    /// It ended.
    Ended(Ending),
}

/// How a start of a container ended, with the reason that the status shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    /// Exit code, signal, times, last words.
    pub exit: ContainerExit,
    /// `Completed`, `Error`, `OOMKilled`, `StartError` or `ContainerStatusUnknown`.
    pub reason: &'static str,
}

impl Ending {
    /// Of a container that ran.
    pub fn of(exit: ContainerExit) -> Ending {
        let reason = match (exit.oom_killed, exit.exit_code) {
            (true, _) => "OOMKilled",
            (false, 0) => "Completed",
            _ => "Error",
        };
        Ending { exit, reason }
    }

    /// Of a container whose program could not be executed. Kubernetes shows exit code 128 for it.
    pub fn start_error(now: UnixMillis, message: String) -> Ending {
        Ending {
            exit: without_run(128, now, message),
            reason: "StartError",
        }
    }

    /// Of a container that was killed with its sandbox, the pod's time being over.
    pub fn killed(now: UnixMillis, started_at: UnixMillis) -> Ending {
        Ending::of(ContainerExit {
            started_at,
            signal: Some(9),
            ..without_run(137, now, String::new())
        })
    }

    /// Of a container that was lost with its sandbox.
    pub fn lost(now: UnixMillis, started_at: UnixMillis) -> Ending {
        let message = "The container could not be located when the pod's sandbox died".to_owned();
        let exit = ContainerExit {
            started_at,
            ..without_run(137, now, message)
        };
        Ending::unknown(exit)
    }

    /// Of a container that did not run when its pod ended.
    pub fn absent(now: UnixMillis) -> Ending {
        let message = "The container could not be located when the pod was terminated".to_owned();
        Ending::unknown(without_run(137, now, message))
    }

    fn unknown(exit: ContainerExit) -> Ending {
        Ending {
            exit,
            reason: "ContainerStatusUnknown",
        }
    }
}

fn without_run(exit_code: i32, now: UnixMillis, message: String) -> ContainerExit {
    ContainerExit {
        exit_code,
        signal: None,
        oom_killed: false,
        started_at: now,
        finished_at: now,
        message,
    }
}

/// What a container is for its pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It runs before the others, or beside them as a sidecar.
    Init,
    /// It is what the pod is for.
    App,
    /// It was added to look into the pod.
    Ephemeral,
}

/// One container of the pod.
#[derive(Clone, Debug)]
pub struct ContainerRecord {
    /// Its name.
    pub name: String,
    /// Where in the list of its role it stands.
    pub index: usize,
    /// What it is for the pod.
    pub role: Role,
    /// Which start this is, from zero: the restart count.
    pub attempt: u32,
    /// Its image.
    pub image: Image,
    /// The image as it was named when it was asked for, which is the one that runs.
    pub reference: Option<String>,
    /// What its variables take from files of volumes.
    pub files: FilesOfStart,
    /// The signal by which the image wants to be stopped, known when it was started.
    pub image_stop_signal: Option<i32>,
    /// As whom it was started last.
    pub user: Option<ContainerUser>,
    /// What it does.
    pub run: Run,
    /// How the start before this one ended.
    pub last_ending: Option<Ending>,
    /// Waits between restarts.
    pub restart_backoff: Backoff,
    /// Waits between pulls.
    pub pull_backoff: Backoff,
    /// How it is, while it runs.
    pub health: Health,
    /// How it is being stopped.
    pub stopping: Option<Stopping>,
    /// Whether it is started again however it ended: it was stopped for that.
    pub owes_restart: bool,
}

impl ContainerRecord {
    /// One that was not started as yet.
    pub fn new(container: &Container, index: usize, role: Role) -> ContainerRecord {
        ContainerRecord {
            name: container.name.clone(),
            index,
            role,
            attempt: 0,
            image: Image::Unasked,
            reference: None,
            files: FilesOfStart::Unasked,
            image_stop_signal: None,
            user: None,
            run: Run::Waiting,
            last_ending: None,
            restart_backoff: Backoff::default(),
            pull_backoff: Backoff::default(),
            health: Health::default(),
            stopping: None,
            owes_restart: false,
        }
    }

    /// Whether it runs.
    pub fn is_running(&self) -> bool {
        matches!(self.run, Run::Running { .. })
    }

    /// Whether it has a process that can be told something.
    pub fn has_process(&self) -> bool {
        matches!(self.run, Run::Running { .. } | Run::Beginning { .. })
    }

    /// Whether a process of it may exist.
    pub fn may_run(&self) -> bool {
        self.has_process() || self.run == Run::Starting
    }
}

/// Whether the node has let the pod in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Not asked for as yet.
    Unasked,
    /// The node judges it.
    Asked,
    /// It was let in, by this process or one before.
    Given,
}

/// Deletion, once it was asked for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Termination {
    /// When the grace period ends and what still runs is killed.
    pub kill_at: UnixMillis,
}

/// A pod's whole state.
#[derive(Clone, Debug)]
pub struct PodState {
    /// The API object as last seen, with the resources that this node granted. Where it was granted what it asks for, the agent's table
    /// has the same.
    pub pod: Arc<Pod>,
    /// Facts of node and pod for the downward API.
    pub facts: PodFacts,
    /// Whether it was let in. Nothing is made for it before.
    pub admission: Admission,
    /// ConfigMaps, Secrets and services, once they were read.
    pub dependencies: Option<Dependencies>,
    /// Whether they are being read.
    pub resolving: bool,
    /// Whether one of them has changed since that began.
    pub resolve_more: bool,
    /// The tokens that its volumes show.
    pub tokens: Tokens,
    /// The certificates that its volumes show.
    pub certificates: Certificates,
    /// The sandbox.
    pub sandbox: Sandbox,
    /// Waits between tries to start the sandbox.
    pub sandbox_backoff: Backoff,
    /// Why the volumes cannot be prepared, if so.
    pub volume_problem: Option<String>,
    /// The volumes as the runtime has them, to update what changed.
    pub volumes: Vec<VolumeSpec>,
    /// The images that its volumes show.
    pub volume_images: Vec<VolumeImage>,
    /// How far the volumes are that the machine mounts.
    pub publishing: Publishing,
    /// The devices that it was given.
    pub devices: Given,
    /// When ConfigMaps and Secrets are read again because something was missing.
    pub resolve_again_at: Option<UnixMillis>,
    /// Whether all containers are being ended so that all are started anew.
    pub starts_anew: bool,
    /// Init containers in order, then the app's, then ephemeral ones.
    pub containers: Vec<ContainerRecord>,
    /// The specifications of the ephemeral ones.
    pub ephemeral: Vec<Container>,
    /// What is asked for and not granted, and what is granted and not in force.
    pub resize: Resize,
    /// Deletion, once it was asked for.
    pub termination: Option<Termination>,
    /// Eviction, once it was decided.
    pub eviction: Option<Eviction>,
    /// When the pod's use of the disk is measured; `None` while nothing of it is limited or a measurement is under way.
    pub measure_at: Option<UnixMillis>,
    /// Until when no status is told, because a container is being replaced by one of another image.
    pub quiet_until: UnixMillis,
    /// Whether the API object is gone.
    pub forgotten: bool,
    /// Its object is being removed, and nothing else is to be done about the pod until that is answered.
    pub is_leaving: bool,
    /// The status last written or read, to write only changes.
    pub written: Option<PodStatus>,
    /// What was written and has not come back from the store, oldest first: what comes back otherwise was written by others.
    pub unheard: VecDeque<PodStatus>,
    /// The number of the newest timer; older ones are stale.
    pub timer: u64,
    /// For when the newest timer is set.
    pub timer_at: Option<UnixMillis>,
    /// When something else than a probe is due: until then a probe's turn needs no look at the whole state.
    pub work_at: Option<UnixMillis>,
}

impl PodState {
    /// A pod that was just bound, or found after a restart of the node process.
    pub fn new(pod: impl Into<Arc<Pod>>, facts: PodFacts) -> PodState {
        let mut pod = pod.into();
        let resize = Resize::of(&mut pod);
        let spec = pod.spec.clone().unwrap_or_default();
        let ephemeral = ephemeral::containers(&pod);
        let lists = [
            (Role::Init, spec.init_containers.unwrap_or_default()),
            (Role::App, spec.containers),
            (Role::Ephemeral, ephemeral.clone()),
        ];
        let mut containers = Vec::new();
        for (role, list) in &lists {
            let records = list.iter().enumerate();
            containers.extend(records.map(|(index, container)| ContainerRecord::new(container, index, *role)));
        }
        let admission = match was_let_in(&pod) {
            true => Admission::Given,
            false => Admission::Unasked,
        };
        let (eviction, limited) = (Eviction::of_status(&pod), is_limited(&pod));
        let volume_images = images::of_volumes(&pod);
        let mut state = PodState {
            pod,
            facts,
            admission,
            dependencies: None,
            resolving: false,
            resolve_more: false,
            tokens: Tokens::default(),
            certificates: Certificates::default(),
            sandbox: Sandbox::Unknown,
            sandbox_backoff: Backoff::default(),
            volume_problem: None,
            volumes: Vec::new(),
            volume_images,
            publishing: Publishing::default(),
            devices: Given::default(),
            resolve_again_at: None,
            starts_anew: false,
            containers,
            ephemeral,
            resize,
            termination: None,
            eviction,
            quiet_until: UnixMillis(0),
            measure_at: limited.then_some(UnixMillis(0)),
            forgotten: false,
            is_leaving: false,
            written: None,
            unheard: VecDeque::new(),
            timer: 0,
            timer_at: None,
            work_at: None,
        };
        let told = state.pod.status.clone();
        state.written = told.map(|status| own_part(&state, status));
        state
    }

    /// The container's specification.
    pub fn spec_of(&self, record: &ContainerRecord) -> Option<&Container> {
        let spec = self.pod.spec.as_ref()?;
        match record.role {
            Role::Init => spec.init_containers.as_ref()?.get(record.index),
            Role::App => spec.containers.get(record.index),
            Role::Ephemeral => self.ephemeral.get(record.index),
        }
    }

    /// Where a container stands in the pod, as events name it: `spec.containers{web}`. Empty for the pod itself.
    pub fn field_path(&self, container: &str) -> String {
        let Some(record) = self.containers.iter().find(|record| record.name == container) else {
            return String::new();
        };
        let list = match record.role {
            Role::Init => "initContainers",
            Role::App => "containers",
            Role::Ephemeral => "ephemeralContainers",
        };
        format!("spec.{list}{{{container}}}")
    }

    /// How long its containers wait before they are started again. What says nothing sensible was refused when it was written.
    pub fn restart_pace(&self) -> Pace {
        let annotations = self.pod.metadata.annotations.as_ref();
        Pace::of(|name| annotations?.get(name).map(String::as_str)).unwrap_or_default()
    }

    /// How long its containers have to end when it does not say otherwise.
    pub fn grace_ms(&self) -> u64 {
        let spec = self.pod.spec.as_ref();
        let seconds = spec
            .and_then(|spec| spec.termination_grace_period_seconds)
            .unwrap_or(30);
        u64::try_from(seconds).unwrap_or(0).saturating_mul(1000)
    }

    /// How a container is asked to stop: `lifecycle.stopSignal`, else its image's `StopSignal`, else SIGTERM.
    pub fn stop_signal(&self, record: &ContainerRecord) -> i32 {
        let lifecycle = self.spec_of(record).and_then(|container| container.lifecycle.as_ref());
        let chosen = lifecycle.and_then(|lifecycle| signal_number(lifecycle.stop_signal.as_deref()?));
        chosen.or(record.image_stop_signal).unwrap_or(SIGTERM)
    }

    /// The record of a container by name.
    pub fn record_mut(&mut self, name: &str) -> Option<&mut ContainerRecord> {
        self.containers.iter_mut().find(|record| record.name == name)
    }

    /// Whether an init container is a sidecar: `restartPolicy: Always`.
    pub fn is_sidecar(&self, record: &ContainerRecord) -> bool {
        record.role == Role::Init && self.spec_of(record).and_then(|c| c.restart_policy.as_deref()) == Some("Always")
    }

    /// The pod's addresses; the node's for a pod on its network.
    pub fn set_addresses(&mut self, addresses: &[IpAddr]) {
        let own: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        self.facts.pod_ips = match own.is_empty() {
            true => self.facts.host_ip.clone(),
            false => own.join(","),
        };
    }

    /// Takes over what the runtime found on the node: a sandbox whose parent process lives.
    pub fn adopt(&mut self, found: &SandboxState) {
        self.admission = Admission::Given;
        self.devices = Given::found();
        self.sandbox = Sandbox::Running {
            addresses: found.addresses.clone(),
        };
        self.set_addresses(&found.addresses);
        for container in &found.containers {
            let reference = self.image_of(&container.name, container.attempt);
            let Some(record) = self.record_mut(&container.name) else {
                continue;
            };
            record.reference = reference;
            record.attempt = container.attempt;
            record.image_stop_signal = container.stop_signal;
            record.user.clone_from(&container.user);
            record.image = Image::Present {
                digest: container.image_digest.clone(),
            };
            record.run = match &container.phase {
                ContainerPhase::Running { started_at, .. } => Run::Running {
                    started_at: *started_at,
                },
                ContainerPhase::Exited(exit) => Run::Ended(Ending::of(exit.clone())),
            };
        }
    }

    /// Which image a start of a container has: the one that the status tells, else the one that the pod names.
    fn image_of(&self, name: &str, attempt: u32) -> Option<String> {
        let status = self.pod.status.iter();
        let mut told = status.flat_map(|status| {
            let init = status.init_container_statuses.iter().flatten();
            let ephemeral = status.ephemeral_container_statuses.iter().flatten();
            init.chain(status.container_statuses.iter().flatten()).chain(ephemeral)
        });
        let told = told.find(|told| told.name == name && u32::try_from(told.restart_count) == Ok(attempt));
        let named = || {
            self.spec_of(self.containers.iter().find(|record| record.name == name)?)?
                .image
                .clone()
        };
        told.map(|told| told.image.clone())
            .filter(|image| !image.is_empty())
            .or_else(named)
    }

    /// Whether nothing of the pod runs or will run: it has finished, was given up or is deleted.
    pub fn is_over(&self) -> bool {
        let ends = self.termination.is_some() || self.eviction.is_some() || phase(self).is_final();
        let starts = matches!(self.sandbox, Sandbox::Unknown | Sandbox::Starting);
        ends && !starts && !self.containers.iter().any(ContainerRecord::may_run)
    }

    /// Panics when the state contradicts the module's invariants: a bug of ours.
    pub fn assert_invariants(&self) {
        let sandbox_runs = matches!(self.sandbox, Sandbox::Running { .. });
        for record in &self.containers {
            // A removal that failed leaves containers about which nothing is known.
            let on_its_way_out = matches!(self.sandbox, Sandbox::Removing | Sandbox::Failed { .. });
            assert!(
                !record.may_run() || sandbox_runs || on_its_way_out,
                "container {} runs without a sandbox",
                record.name
            );
        }
        let app_runs = self
            .containers
            .iter()
            .any(|record| record.role == Role::App && record.may_run());
        let init_done = self
            .containers
            .iter()
            .filter(|record| record.role == Role::Init && !self.is_sidecar(record))
            .all(|record| matches!(&record.run, Run::Ended(ending) if ending.exit.exit_code == 0));
        assert!(
            !app_runs || init_done,
            "a container of the app runs before every init container is done"
        );
    }
}
