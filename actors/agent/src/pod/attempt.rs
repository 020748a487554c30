//! A start of a container, from the runtime's answer to its end and to what follows: a new start, or none. A container whose image
//! was changed while it ran is started anew with it. Pure; `decide` calls it.

use protocol::UnixMillis;
use protocol::restarts::Pace;
use protocol::runtime::{ContainerExit, ContainerPhase, ContainerState, RuntimeError};

use super::backoff::Backoff;
use super::decide::{Effect, RESOLVE_AGAIN_MS};
use super::env_files::FilesOfStart;
use super::health;
use super::hooks::{self, Moment};
use super::state::{ContainerRecord, Ending, Image, PodState, Role, Run};
use super::status;
use super::stop::{self, Step, Then};

/// The kubelet replaces a container in one step and tells of it afterwards, so that clients count on a pod still being ready right after
/// they have named another image. A replacement that takes longer than this is told as it goes.
const QUIET_MS: u64 = 1_000;

/// How long a postStart hook may take: Kubernetes names no bound, and a client needs one.
const POST_START_MS: u64 = 7 * 24 * 3_600_000;

/// Where the record of a start is, unless the container was started once more since.
fn place(state: &PodState, container: &str, attempt: u32) -> Option<usize> {
    let mut records = state.containers.iter();
    records.position(|record| record.name == container && record.attempt == attempt)
}

/// The runtime has answered.
pub(super) fn started(
    state: &mut PodState,
    now: UnixMillis,
    container: &str,
    attempt: u32,
    result: Result<ContainerState, RuntimeError>,
    effects: &mut Vec<Effect>,
) {
    if result.is_ok() {
        // The end of a short program can be heard of before its start.
        for (reason, message) in [("Created", "Container created"), ("Started", "Container started")] {
            effects.push(Effect::normal(reason, message.to_owned()).of(container));
        }
    }
    let Some(at) = place(state, container, attempt).filter(|at| state.containers[*at].run == Run::Starting) else {
        return;
    };
    let pace = state.restart_pace();
    let record = &mut state.containers[at];
    match result {
        Ok(started) => {
            record.image_stop_signal = started.stop_signal;
            record.user = started.user;
            match started.phase {
                ContainerPhase::Running { started_at, .. } => {
                    record.run = Run::Beginning { started_at };
                    if !hooks::run(state, at, Moment::PostStart, POST_START_MS, effects) {
                        state.containers[at].run = Run::Running { started_at };
                        health::begin(state, at, now);
                    }
                }
                ContainerPhase::Exited(exit) => ended(record, now, Ending::of(exit), pace),
            }
        }
        Err(RuntimeError::Configuration { reason }) => {
            effects.push(Effect::warning("Failed", format!("Error: {reason}")).of(container));
            record.run = Run::Refused {
                reason: "CreateContainerConfigError",
                message: reason,
            };
            state.resolve_again_at = Some(now.plus_ms(RESOLVE_AGAIN_MS));
        }
        Err(error) => {
            let message = format!("Error: failed to start container {container:?}: {error}");
            effects.push(Effect::warning("Failed", message).of(container));
            ended(record, now, Ending::start_error(now, error.to_string()), pace);
        }
    }
}

/// A container has ended.
pub(super) fn exited(
    state: &mut PodState,
    now: UnixMillis,
    container: &str,
    attempt: u32,
    exit: ContainerExit,
    effects: &mut Vec<Effect>,
) {
    let Some(at) = place(state, container, attempt).filter(|at| state.containers[*at].may_run()) else {
        return;
    };
    let pace = state.restart_pace();
    let record = &mut state.containers[at];
    ended(record, now, Ending::of(exit), pace);
    let then = record.stopping.take().map(|stopping| stopping.then);
    record.owes_restart = then == Some(Then::Restart);
    let record = &state.containers[at];
    if status::restarts(state, record) && status::restarts_all(state, record) {
        state.starts_anew = true;
    }
    let ends = state.termination.is_some() || state.eviction.is_some();
    match then {
        Some(Then::Resize) if !ends => next(&mut state.containers[at]),
        Some(Then::Replace) if !ends => {
            next(&mut state.containers[at]);
            forget_image(&mut state.containers[at]);
        }
        _ => announce_backoff(state, now, container, effects),
    }
}

/// A hook has ended, or its client has. One that nobody waits for any more changes nothing.
pub(super) fn hook_ended(
    state: &mut PodState,
    now: UnixMillis,
    (container, attempt, moment): (&str, u32, Moment),
    has_succeeded: bool,
    effects: &mut Vec<Effect>,
) {
    let Some(at) = place(state, container, attempt) else {
        return;
    };
    let record = &mut state.containers[at];
    match (moment, &record.run, &mut record.stopping) {
        (Moment::PreStop, _, Some(stopping)) if stopping.step == Step::Hook => {
            stopping.step = Step::Turn;
            if !has_succeeded {
                let message = "PreStopHook failed".to_owned();
                effects.push(Effect::warning("FailedPreStopHook", message).of(container));
            }
        }
        (Moment::PostStart, Run::Beginning { started_at }, _) => {
            record.run = Run::Running {
                started_at: *started_at,
            };
            if has_succeeded {
                health::begin(state, at, now);
                return;
            }
            let message = "PostStartHook failed".to_owned();
            effects.push(Effect::warning("FailedPostStartHook", message).of(container));
            let (grace_ms, why) = (state.grace_ms(), "FailedPostStartHook".to_owned());
            stop::one(state, at, now, grace_ms, Then::AsPolicySays, why, effects);
        }
        _ => {}
    }
}

/// Notes how a start ended, and how long the next one waits.
pub(super) fn ended(record: &mut ContainerRecord, now: UnixMillis, ending: Ending, pace: Pace) {
    let ran_ms = ending.exit.finished_at.since_ms(ending.exit.started_at);
    record.restart_backoff.failed_restart(now, ran_ms, pace);
    record.run = Run::Ended(ending);
}

fn announce_backoff(state: &PodState, now: UnixMillis, container: &str, effects: &mut Vec<Effect>) {
    for record in status::crash_loops(state, now).filter(|record| record.name == container) {
        let pod = status::full_name(&state.pod);
        let message = format!("Back-off restarting failed container {} in pod {pod}", record.name);
        effects.push(Effect::warning("BackOff", message).of(container));
    }
}

/// From here on the container is to be started once more.
pub(super) fn next(record: &mut ContainerRecord) {
    if let Run::Ended(ending) = std::mem::replace(&mut record.run, Run::Waiting) {
        record.last_ending = Some(ending);
    }
    record.attempt += 1;
    record.files = FilesOfStart::Unasked;
    record.user = None;
    record.owes_restart = false;
}

/// Another image is another program: what became of the earlier one holds nothing up.
fn forget_image(record: &mut ContainerRecord) {
    record.image = Image::Unasked;
    record.pull_backoff = Backoff::default();
    record.restart_backoff = Backoff::default();
}

/// Has containers use the images that the pod names now: those that run are started anew, whatever their restart policy says. Init
/// containers that end by themselves are left to end.
pub(super) fn follow_images(state: &mut PodState, now: UnixMillis, effects: &mut Vec<Effect>) {
    for at in 0..state.containers.len() {
        let record = &state.containers[at];
        let named = state.spec_of(record).and_then(|container| container.image.as_ref());
        if record.reference.is_none() || record.reference.as_ref() == named || record.image == Image::Pulling {
            continue;
        }
        let is_lasting = record.role == Role::App || state.is_sidecar(record);
        let is_to_start = match record.run {
            Run::Waiting | Run::Refused { .. } => true,
            Run::Ended(_) => status::restarts(state, record),
            _ => false,
        };
        if is_to_start {
            forget_image(&mut state.containers[at]);
        } else if record.has_process() && record.stopping.is_none() && is_lasting {
            let message = format!("Container {} definition changed, will be restarted", record.name);
            let grace_ms = state.grace_ms();
            stop::one(state, at, now, grace_ms, Then::Replace, message, effects);
            state.quiet_until = now.plus_ms(QUIET_MS);
        }
    }
}
