//! What a pod's actor does next. Pure: `decide` takes the state and one event, and appends effects. It is level-triggered:
//! each event first records what happened, then `advance` looks at the whole state and asks for what is missing.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, PodStatus};
use protocol::UnixMillis;

pub use super::message::{Effect, Event};
use super::state::{Admission, Image, PodState, Role, Run, Sandbox, Termination};
use super::{
    attempt, devices, ephemeral, eviction, giving_up, health, images, persistent, resize, sandbox, start, status, stop,
    volumes,
};

/// How long a pod that misses a ConfigMap or Secret waits before it looks again, should no event announce it.
pub(super) const RESOLVE_AGAIN_MS: u64 = 5_000;
/// Statuses that are expected back from the store. One that is forgotten is at worst written once more, which changes
/// nothing.
const UNHEARD_MAX: usize = 8;

/// Records the event and appends what is to be done.
pub fn decide(state: &mut PodState, now: UnixMillis, event: Event, effects: &mut Vec<Effect>) {
    if is_routine(state, now, &event) {
        state.timer_at = None;
    } else if let Event::Probed { subject, answer } = event {
        if health::answered(state, now, &subject, answer, effects) {
            advance(state, now, effects);
        }
    } else {
        record(state, now, event, effects);
        advance(state, now, effects);
    }
    health::ask(state, now, effects);
    set_timer(state, now, effects);
    state.assert_invariants();
}

/// Whether the timer rang for probes alone. Most of what a node hears is that and their answers, so it is kept cheap.
fn is_routine(state: &PodState, now: UnixMillis, event: &Event) -> bool {
    let rang = matches!(event, Event::TimerRang(token) if *token == state.timer);
    rang && state.work_at.is_none_or(|at| at > now)
}

fn record(state: &mut PodState, now: UnixMillis, event: Event, effects: &mut Vec<Effect>) {
    match event {
        Event::PodChanged(pod) => pod_changed(state, now, pod, effects),
        Event::PodRemoved => {
            state.forgotten = true;
            state.termination.get_or_insert(Termination { kill_at: now }).kill_at = now;
        }
        Event::SandboxFound(found) => sandbox::found(state, now, found, effects),
        Event::DependenciesResolved(mut dependencies) => {
            state.resolving = false;
            state.resolve_again_at = None;
            state.tokens.merge(&mut dependencies, now);
            state.certificates.merge(&mut dependencies, now, effects);
            state.dependencies = Some(dependencies);
            forget_refusals(state);
            update_volumes(state, effects);
            if std::mem::take(&mut state.resolve_more) {
                ask_dependencies(state, now, effects);
            }
        }
        Event::DependencyChanged(_) | Event::StoreReturned if state.resolving => state.resolve_more = true,
        Event::DependencyChanged(_) | Event::StoreReturned => ask_dependencies(state, now, effects),
        Event::SandboxStarted(result) => sandbox::started(state, now, result, effects),
        Event::SandboxDied(reason) => sandbox::died(state, now, &reason, effects),
        Event::SandboxStopped(result) => sandbox::stopped(state, result, effects),
        Event::SandboxRemoved(result) => sandbox::removed(state, now, result, effects),
        Event::ImagePulling(user) => images::pulling(state, &user, effects),
        Event::ImageEnsured {
            user,
            result,
            pulled_ms,
        } => images::ensured(state, now, &user, result, pulled_ms, effects),
        Event::HookEnded {
            container,
            attempt,
            moment,
            result,
        } => attempt::hook_ended(state, now, (&container, attempt, moment), result.is_ok(), effects),
        Event::ContainerStarted {
            container,
            attempt,
            result,
        } => attempt::started(state, now, &container, attempt, result, effects),
        Event::ContainerExited {
            container,
            attempt,
            exit,
        } => attempt::exited(state, now, &container, attempt, exit, effects),
        Event::FilesRead {
            container,
            attempt,
            files,
        } => start::files_read(state, &container, attempt, files),
        Event::Admitted(answer) => giving_up::admission_answered(state, now, answer, effects),
        Event::RoomAnswered(answer) => resize::answered(state, now, answer, effects),
        Event::Resized(result) => resize::resized(state, now, result, effects),
        Event::UsageMeasured(result) => giving_up::measured(state, now, result, effects),
        Event::EvictedByNode { message, grace_ms } => {
            giving_up::evict(state, now, (eviction::REASON, message), grace_ms, effects);
        }
        Event::Preempted => {
            let why = (eviction::PREEMPTED, eviction::PREEMPTED_FOR.to_owned());
            giving_up::evict(state, now, why, state.grace_ms(), effects);
        }
        Event::DevicesGiven(answer) => giving_up::devices_answered(state, now, answer, effects),
        Event::VolumesPublished(answer) => persistent::answered(state, now, answer, effects),
        Event::DevicesSeen(held) => state.devices.held = held,
        Event::Probed { .. } => {}
        Event::TimerRang(token) => {
            if token == state.timer {
                state.timer_at = None;
            }
            if state.resolve_again_at.is_some_and(|at| at <= now) {
                ask_dependencies(state, now, effects);
            }
        }
        Event::Mirrored { since } => {
            let mut told = state
                .written
                .take()
                .or_else(|| state.pod.status.clone())
                .unwrap_or_default();
            told.start_time = since.or(told.start_time);
            Arc::make_mut(&mut state.pod).status = Some(told);
        }
        Event::StatusRefused => {
            state.written = None;
            state.unheard.clear();
        }
        Event::RemovalRefused => {
            state.is_leaving = false;
            state.resolve_again_at = Some(now.plus_ms(RESOLVE_AGAIN_MS));
        }
    }
}

fn pod_changed(state: &mut PodState, now: UnixMillis, mut pod: Arc<Pod>, effects: &mut Vec<Effect>) {
    if pod.metadata.deletion_timestamp.is_some() {
        let grace_seconds = pod.metadata.deletion_grace_period_seconds.unwrap_or(30).max(0) as u64;
        let kill_at = now.plus_ms(grace_seconds * 1000);
        match &mut state.termination {
            Some(termination) => termination.kill_at = termination.kill_at.min(kill_at),
            None => state.termination = Some(Termination { kill_at }),
        }
    }
    status_heard(state, pod.status.as_ref());
    resize::pod_changed(state, &mut pod);
    let needs_more = ephemeral::refresh(state, &pod);
    let (old, new) = (&state.pod.metadata, &pod.metadata);
    if old.finalizers != new.finalizers && state.sandbox == Sandbox::Removed {
        state.resolve_again_at = None;
    }
    let is_relabelled = (&old.labels, &old.annotations) != (&new.labels, &new.annotations);
    state.pod = pod;
    if is_relabelled {
        update_volumes(state, effects);
    }
    if needs_more && state.dependencies.is_some() {
        ask_dependencies(state, now, effects);
    }
}

/// A status came back from the store. What others wrote over ours is written again, as the kubelet does: the node's actor
/// says of the pods of a silent machine that they are not ready, and does not know when they are.
fn status_heard(state: &mut PodState, heard: Option<&PodStatus>) {
    let Some(heard) = heard else { return };
    let echo = state.unheard.iter().position(|written| status::is_echo(heard, written));
    match (echo, &state.written) {
        // Those before it were overtaken by it.
        (Some(at), _) => drop(state.unheard.drain(..=at)),
        (None, Some(written)) if status::is_echo(heard, written) => {}
        (None, _) => state.written = Some(status::own_part(state, heard.clone())),
    }
}

fn forget_refusals(state: &mut PodState) {
    state.volume_problem = None;
    for record in &mut state.containers {
        if matches!(record.run, Run::Refused { .. }) {
            record.run = Run::Waiting;
        }
    }
}

fn ask_dependencies(state: &mut PodState, now: UnixMillis, effects: &mut Vec<Effect>) {
    state.resolve_again_at = None;
    if !state.resolving && state.termination.is_none() {
        state.resolving = true;
        let spec = state.pod.spec.as_ref();
        let references = spec.map(super::dependency::references).unwrap_or_default();
        let references = references.into_iter().chain(state.certificates.pending()).collect();
        let tokens = state.tokens.missing(&state.pod, now);
        let certificates = state.certificates.missing(&state.pod, now);
        effects.push(Effect::ResolveDependencies(references, tokens, certificates));
    }
}

/// A running pod sees new content of its ConfigMaps and Secrets in its volumes.
fn update_volumes(state: &mut PodState, effects: &mut Vec<Effect>) {
    let (Sandbox::Running { .. }, Some(dependencies)) = (&state.sandbox, &state.dependencies) else {
        return;
    };
    for volume in volumes::written(&state.pod, dependencies, &state.facts) {
        if !state.volumes.contains(&volume) {
            effects.push(Effect::UpdateVolume(volume.clone()));
            state.volumes.retain(|known| known.name != volume.name);
            state.volumes.push(volume);
        }
    }
}

/// Looks at the whole state and asks for what is missing.
fn advance(state: &mut PodState, now: UnixMillis, effects: &mut Vec<Effect>) {
    if state.sandbox == Sandbox::Unknown {
        return;
    }
    if state.termination.is_none() && state.eviction.is_none() && !status::phase(state).is_final() {
        giving_up::look(state, now, effects);
    }
    if state.termination.is_some() {
        stop::terminate(state, now, effects);
    } else if state.eviction.is_some() {
        stop::give_up(state, now, effects);
    } else if status::phase(state).is_final() {
        stop::finish(state, now, effects);
    } else if !state.starts_anew || starts_anew(state, now, effects) {
        run(state, now, effects);
    }
    let is_undecided = giving_up::awaits_admission(state) || state.resize.awaits_node();
    let is_quiet = now < state.quiet_until && state.termination.is_none();
    if !state.forgotten && !state.is_leaving && !is_history(state) && !is_undecided && !is_quiet {
        write_status(state, now, effects);
    }
}

/// Once every container has ended, all of them are started again, those that begin the pod too. True when that is so.
fn starts_anew(state: &mut PodState, now: UnixMillis, effects: &mut Vec<Effect>) -> bool {
    if !stop::everything_anew(state, now, effects) {
        return false;
    }
    state.starts_anew = false;
    for record in state
        .containers
        .iter_mut()
        .filter(|record| record.role != Role::Ephemeral)
    {
        if matches!(record.run, Run::Ended(_)) {
            attempt::next(record);
        }
    }
    true
}

fn run(state: &mut PodState, now: UnixMillis, effects: &mut Vec<Effect>) {
    // At the same time as its configuration is read, which makes nothing: a start waits for the slower of both alone.
    if state.admission == Admission::Unasked {
        state.admission = Admission::Asked;
        effects.push(Effect::AskAdmission);
    }
    if state.dependencies.is_none() {
        if state.resolve_again_at.is_none() {
            ask_dependencies(state, now, effects);
        }
        return;
    }
    if state.admission != Admission::Given {
        return;
    }
    let due = [state.tokens.due_at(&state.pod), state.certificates.due_at(&state.pod)];
    if due.into_iter().flatten().any(|at| at <= now) {
        ask_dependencies(state, now, effects);
    }
    attempt::follow_images(state, now, effects);
    images::ensure(state, now, effects);
    resize::advance(state, now, effects);
    // At the same time: neither needs the other.
    let has_devices = devices::advance(state, now, effects);
    let has_all = persistent::advance(state, now, effects) && has_devices;
    match &state.sandbox {
        Sandbox::Absent | Sandbox::Failed { .. } if !has_all => {}
        Sandbox::Absent => sandbox::start(state, now, effects),
        Sandbox::Failed { .. } if !state.sandbox_backoff.waits(now) => sandbox::start(state, now, effects),
        Sandbox::Running { .. } => {
            start::start_ephemeral(state, now, effects);
            stop::go_on(state, now, effects);
            start::start_containers(state, now, effects);
            if state.measure_at.is_some_and(|at| at <= now) {
                state.measure_at = None;
                effects.push(Effect::MeasureUsage);
            }
        }
        _ => {}
    }
}

/// Whether the pod ended and its sandbox is gone: what its status says is all that is known of it.
pub(super) fn is_history(state: &PodState) -> bool {
    let told = state.pod.status.as_ref().and_then(|status| status.phase.as_deref());
    state.sandbox == Sandbox::Absent && matches!(told, Some("Succeeded" | "Failed"))
}

/// Tells what has changed.
pub(super) fn write_status(state: &mut PodState, now: UnixMillis, effects: &mut Vec<Effect>) {
    let current = status::status(state, now);
    if state.written.as_ref() != Some(&current) {
        state.written = Some(current.clone());
        if state.unheard.len() == UNHEARD_MAX {
            state.unheard.pop_front();
        }
        state.unheard.push_back(current.clone());
        effects.push(Effect::WriteStatus(Box::new(current)));
    }
}

/// One timer, for the earliest instant at which something becomes due.
fn set_timer(state: &mut PodState, now: UnixMillis, effects: &mut Vec<Effect>) {
    let mut due: Vec<UnixMillis> = Vec::new();
    if let Some(termination) = &state.termination {
        due.push(termination.kill_at);
    } else {
        for record in &state.containers {
            if matches!(record.run, Run::Ended(_)) && status::restarts(state, record) {
                due.push(record.restart_backoff.until());
            }
            if matches!(record.image, Image::Failed { .. }) {
                due.push(record.pull_backoff.until());
            }
        }
        due.extend(state.tokens.due_at(&state.pod));
        due.extend(state.certificates.due_at(&state.pod));
        due.extend(state.resize.due_at());
        due.extend(state.measure_at);
        due.push(state.quiet_until);
        due.extend(state.devices.due_at());
        due.extend(state.publishing.due_at());
        let images = state.volume_images.iter();
        let failed = images.filter(|image| matches!(image.image, Image::Failed { .. }));
        due.extend(failed.map(|image| image.pull_backoff.until()));
        let started = state.written.as_ref().and_then(|status| status.start_time.as_ref());
        due.extend(eviction::deadline(&state.pod, started).filter(|_| state.eviction.is_none()));
    }
    let stopping = state.containers.iter().filter(|record| record.has_process());
    due.extend(stopping.filter_map(|record| Some(record.stopping.as_ref()?.due_at())));
    if matches!(state.sandbox, Sandbox::Failed { .. }) {
        due.push(state.sandbox_backoff.until());
    }
    due.extend(state.resolve_again_at);
    state.work_at = due.into_iter().filter(|at| *at > now).min();
    let next = state.work_at.into_iter().chain(health::due_at(state)).min();
    if next != state.timer_at {
        state.timer_at = next;
        state.timer += 1;
        if let Some(at) = next {
            effects.push(Effect::SetTimer { token: state.timer, at });
        }
    }
}
