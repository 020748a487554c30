//! Who waits for an event to be where it belongs, and what is counted of events that get there and of those that do not. Shared
//! by the backends.

use std::fmt::Display;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::oneshot;

/// Losses are said in the node's log at most this often.
pub(super) const COMPLAIN_EVERY: Duration = Duration::from_secs(10);

/// Whether requests wait for their events: the modes of kube-apiserver's backends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// They do not.
    Batch,
    /// They do. An event that cannot be written is lost, and the request goes on.
    Blocking,
    /// They do, and a request is refused when its receipt cannot be written.
    BlockingStrict,
}

/// By which a backend says whether it has written an event, where somebody waits for that.
pub(super) type Confirm = Option<oneshot::Sender<bool>>;

/// Says so. Whoever waited may have gone.
pub(super) fn confirm(confirm: Confirm, is_written: bool) {
    if let Some(confirm) = confirm {
        let _ = confirm.send(is_written);
    }
}

/// What a request waits for after an event. Dropped, nobody waits.
#[derive(Default)]
#[must_use = "requests wait for backends that block"]
pub struct Receipts(Vec<(oneshot::Receiver<bool>, bool)>);

impl Receipts {
    /// What a backend of this mode is given with the event.
    pub(super) fn expect(&mut self, mode: Mode) -> Confirm {
        if mode == Mode::Batch {
            return None;
        }
        let (told, waits) = oneshot::channel();
        self.0.push((waits, mode == Mode::BlockingStrict));
        Some(told)
    }

    /// Waits. False when a request must not go on, as its event was lost.
    pub async fn settled(self) -> bool {
        let mut may_go_on = true;
        for (waits, is_strict) in self.0 {
            let is_written = waits.await.unwrap_or(false);
            may_go_on &= is_written || !is_strict;
        }
        may_go_on
    }
}

/// What became of a backend's events.
#[derive(Debug)]
pub struct Counters {
    plugin: &'static str,
    /// Written.
    pub written: AtomicU64,
    /// Lost: there was no room for them, or they were not taken.
    pub lost: AtomicU64,
    held_bytes: AtomicU64,
    told: Mutex<Told>,
}

#[derive(Debug, Default)]
struct Told {
    lost: u64,
    at: Option<Instant>,
    why: String,
}

impl Counters {
    /// Those of a plugin, by its name in Kubernetes.
    pub(super) fn of(plugin: &'static str) -> Counters {
        Counters {
            plugin,
            written: AtomicU64::new(0),
            lost: AtomicU64::new(0),
            held_bytes: AtomicU64::new(0),
            told: Mutex::default(),
        }
    }

    /// Takes room for an event, unless the events that are held fill `most` bytes already.
    pub(super) fn hold(&self, bytes: usize, most: u64) -> bool {
        let has_room = self.held_bytes.fetch_add(bytes as u64, Ordering::Relaxed) < most;
        if !has_room {
            self.release(bytes);
        }
        has_room
    }

    /// Gives it back.
    pub(super) fn release(&self, bytes: usize) {
        self.held_bytes.fetch_sub(bytes as u64, Ordering::Relaxed);
    }

    /// Events are lost.
    pub(super) fn lose(&self, events: u64, why: &dyn Display) {
        self.lost.fetch_add(events, Ordering::Relaxed);
        self.told.lock().why = why.to_string();
        self.complain();
    }

    /// Says in the node's log what was lost since that was last said, unless it was a moment ago.
    pub(super) fn complain(&self) {
        let mut told = self.told.lock();
        let lost = self.lost.load(Ordering::Relaxed);
        if lost == told.lost || told.at.is_some_and(|at| at.elapsed() < COMPLAIN_EVERY) {
            return;
        }
        let (plugin, events, why) = (self.plugin, lost - told.lost, told.why.as_str());
        tracing::error!(plugin, events, why, "audit events were lost");
        (told.lost, told.at) = (lost, Some(Instant::now()));
    }

    /// Its line of `apiserver_audit_error_total`.
    pub(super) fn error_metric(&self) -> String {
        let lost = self.lost.load(Ordering::Relaxed);
        format!("apiserver_audit_error_total{{plugin=\"{}\"}} {lost}\n", self.plugin)
    }
}
