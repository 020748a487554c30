//! What a pod's actor hears and what it asks for.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use protocol::UnixMillis;
use protocol::devices::HeldDevices;
use protocol::probe::{Answer, Question};
use protocol::runtime::{
    ContainerExit, ContainerSpec, ContainerState, PodUsage, PresentImage, PullPolicy, RegistryCredential,
    ResourceLimits, RuntimeError, SandboxSpec, SandboxState, VolumeSpec,
};
use protocol::volumes::PublishedVolume;

use super::certificate::CertificateWish;
use super::dependency::{Dependencies, Reference};
use super::devices::{Gift, Withheld};
use super::env_files::{FileTexts, VolumeFile};
use super::health::Subject;
use super::hooks::{Hook, Moment};
use super::images::ImageUser;
use super::persistent::Unmounted;
use super::resize::{Amounts, Shortage};
use super::token::TokenWish;
use crate::admit::Refusal;

/// What happened.
#[derive(Debug)]
pub enum Event {
    /// The API object was read or has changed.
    PodChanged(Arc<Pod>),
    /// The API object is gone: someone removed it by force.
    PodRemoved,
    /// What the runtime has of this pod, asked when the actor starts.
    SandboxFound(Option<SandboxState>),
    /// ConfigMaps, Secrets and services were read.
    DependenciesResolved(Dependencies),
    /// One of them has changed.
    DependencyChanged(Reference),
    /// The store is followed again after a gap, in which anything may have changed.
    StoreReturned,
    /// The answer to `StartSandbox`.
    SandboxStarted(Result<SandboxState, RuntimeError>),
    /// The sandbox's parent process died.
    SandboxDied(String),
    /// The answer to `StopSandbox`.
    SandboxStopped(Result<(), RuntimeError>),
    /// The answer to `RemoveSandbox`.
    SandboxRemoved(Result<(), RuntimeError>),
    /// The answer to `EnsureImage`.
    ImageEnsured {
        /// Whom it is for.
        user: ImageUser,
        /// The image, or why not.
        result: Result<PresentImage, RuntimeError>,
        /// How long the registry was asked for; `None` when it was not.
        pulled_ms: Option<u64>,
    },
    /// The answer to `StartContainer`.
    ContainerStarted {
        /// The container.
        container: String,
        /// Which start.
        attempt: u32,
        /// Its state, or why not.
        result: Result<ContainerState, RuntimeError>,
    },
    /// A container ended.
    ContainerExited {
        /// The container.
        container: String,
        /// Which start.
        attempt: u32,
        /// How.
        exit: ContainerExit,
    },
    /// The answer to `AskAdmission`.
    Admitted(Result<(), Refusal>),
    /// The answer to `AskRoom`.
    RoomAnswered(Result<(), Shortage>),
    /// The answer to `Resize`.
    Resized(Result<(), RuntimeError>),
    /// The answer to `MeasureUsage`.
    UsageMeasured(Result<PodUsage, RuntimeError>),
    /// The node is short of something, and ends this pod.
    EvictedByNode {
        /// Why, in the kubelet's words.
        message: String,
        /// How long its containers have to end.
        grace_ms: u64,
    },
    /// The node has taken a critical pod, for which this one makes room.
    Preempted,
    /// The answer to `GiveDevices`: what each of the containers gets with its next start.
    DevicesGiven(Result<Gift, Withheld>),
    /// Which devices the pod's containers have, and whether they work.
    DevicesSeen(HeldDevices),
    /// The answer to `PublishVolumes`: where each volume is, by its name.
    VolumesPublished(Result<BTreeMap<String, PublishedVolume>, Unmounted>),
    /// The answer to `ReadFiles`.
    FilesRead {
        /// The container.
        container: String,
        /// Which start.
        attempt: u32,
        /// What they hold.
        files: FileTexts,
    },
    /// The answer to `Probe`.
    Probed {
        /// What was asked.
        subject: Subject,
        /// What came of it.
        answer: Answer,
    },
    /// The answer to `RunHook`.
    HookEnded {
        /// The container.
        container: String,
        /// Which start.
        attempt: u32,
        /// Which hook.
        moment: Moment,
        /// Why it failed, if so.
        result: Result<(), String>,
    },
    /// The runtime asks the registry for an image, which is not on the node or is to be compared.
    ImagePulling(ImageUser),
    /// A timer rang; stale tokens are dropped.
    TimerRang(u64),
    /// The API has a mirror of this static pod, which does not tell its status as yet.
    Mirrored {
        /// Since when the node has the pod, if the mirror knows it from before.
        since: Option<Time>,
    },
    /// The status could not be written.
    StatusRefused,
    /// The API object could not be removed.
    RemovalRefused,
}

/// What is to be done. All are idempotent.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Read these ConfigMaps and Secrets, and the services of the namespace, and ask for these tokens and certificates.
    ResolveDependencies(Vec<Reference>, Vec<TokenWish>, Vec<CertificateWish>),
    /// Start the sandbox; the actor fills in `resolv.conf`.
    StartSandbox(Box<SandboxSpec>),
    /// Make an image present.
    EnsureImage {
        /// Whom it is for.
        user: ImageUser,
        /// The reference.
        reference: String,
        /// When to pull.
        policy: PullPolicy,
        /// Credentials to try.
        credentials: Vec<RegistryCredential>,
    },
    /// Start a container.
    StartContainer(Box<ContainerSpec>),
    /// Send a signal.
    SignalContainer {
        /// The container.
        container: String,
        /// The signal's number.
        signal: i32,
    },
    /// Replace the files of a volume.
    UpdateVolume(VolumeSpec),
    /// Ask the node whether the pod fits it beside the others.
    AskAdmission,
    /// Have the pod's claims prepared, and devices given to these containers.
    GiveDevices(Vec<String>),
    /// Have the machine mount the volumes that it gives, or find them mounted.
    PublishVolumes,
    /// Read files of the pod's volumes, from which variables of a container come.
    ReadFiles {
        /// The container.
        container: String,
        /// Which start.
        attempt: u32,
        /// The files.
        files: BTreeSet<VolumeFile>,
    },
    /// Ask the node to grant these requests of the whole pod.
    AskRoom(Amounts),
    /// Change limits of what runs.
    Resize {
        /// The pod's.
        whole: ResourceLimits,
        /// Its containers', by name.
        containers: Vec<(String, ResourceLimits)>,
    },
    /// Ask a container how it is.
    Probe {
        /// Which container, and what for.
        subject: Subject,
        /// What is asked.
        question: Box<Question>,
        /// How long the answer may take.
        limit_ms: u64,
    },
    /// Run a hook.
    RunHook {
        /// The container.
        container: String,
        /// Which start.
        attempt: u32,
        /// Which hook.
        moment: Moment,
        /// What it does, or why that cannot be done.
        hook: Result<Box<Hook>, String>,
        /// How long it may take.
        limit_ms: u64,
    },
    /// Measure what the pod holds on the disk.
    MeasureUsage,
    /// Give back what a finished pod has of this node, but for what it wrote.
    StopSandbox,
    /// End everything that is left of the pod on this node.
    RemoveSandbox,
    /// Write the status.
    WriteStatus(Box<PodStatus>),
    /// Remove the API object: nothing of the pod is left.
    RemovePod,
    /// Tell people, as an Event object.
    Record {
        /// The container that it is about; empty for the pod.
        container: String,
        /// `Warning` instead of `Normal`.
        warning: bool,
        /// CamelCase reason.
        reason: Cow<'static, str>,
        /// One sentence.
        message: String,
    },
    /// Ring at this instant; replaces the timer before.
    SetTimer {
        /// Comes back in `TimerRang`.
        token: u64,
        /// When.
        at: UnixMillis,
    },
    /// The actor is done.
    Stop,
}

impl Effect {
    /// Something that is as it should be.
    pub(super) fn normal(reason: impl Into<Cow<'static, str>>, message: String) -> Effect {
        Effect::Record {
            container: String::new(),
            warning: false,
            reason: reason.into(),
            message,
        }
    }

    /// Something that people should look at.
    pub(super) fn warning(reason: impl Into<Cow<'static, str>>, message: String) -> Effect {
        Effect::Record {
            container: String::new(),
            warning: true,
            reason: reason.into(),
            message,
        }
    }

    /// Names the container that a record is about.
    pub(super) fn of(mut self, name: &str) -> Effect {
        if let Effect::Record { container, .. } = &mut self {
            name.clone_into(container);
        }
        self
    }
}
