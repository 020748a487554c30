//! The audit webhook: events are posted to a server of the operator's as an EventList, after kube-apiserver's
//! `--audit-webhook-*`. In batch mode they wait behind a queue with a bound, and one task gathers them; in the blocking
//! modes each event is posted by itself while its request waits. What was not taken is posted again after growing
//! pauses, whatever the reason; after five attempts it is lost, counted, and said in the node's log.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::receipt::{Confirm, Counters, Mode, confirm};
use crate::outgoing::https::Https;
use crate::outgoing::receiver::Receiver;
use crate::throttle::Throttle;

/// How many bytes of events are held, those that are posted at the moment included.
const HELD_BYTES_MAX: u64 = 64 << 20;
/// How many batches are posted at the same time. Kubernetes bounds only how many begin in a second.
const UNDER_WAY_MAX: u32 = 32;

/// How events are posted.
pub struct WebhookOptions {
    /// Who takes them.
    pub receiver: Receiver,
    /// Who waits for that.
    pub mode: Mode,
    /// The first pause between two attempts.
    pub initial_backoff: Duration,
    /// How many events may wait.
    pub buffer_events: usize,
    /// How many are posted at once.
    pub batch_events: usize,
    /// How long a batch waits to be full.
    pub batch_wait: Duration,
    /// How often batches are posted, where that is limited.
    pub throttle: Option<Throttle>,
    /// Random bits for the length of pauses.
    pub random: Arc<dyn Fn() -> u128 + Send + Sync>,
}

/// The way to the receiver.
pub struct AuditWebhook {
    /// Who waits for events.
    pub(super) mode: Mode,
    queue: mpsc::Sender<Queued>,
    poster: Arc<Poster>,
    runtime: Handle,
}

enum Queued {
    Event(Bytes),
    /// Everything before it shall be posted now.
    Flush(oneshot::Sender<()>),
}

impl AuditWebhook {
    /// Starts to gather and post, on the runtime that this is called on.
    pub fn start(options: WebhookOptions) -> AuditWebhook {
        let (queue, queued) = mpsc::channel(options.buffer_events);
        let poster = Arc::new(Poster {
            receiver: options.receiver,
            https: Https::default(),
            initial_backoff: options.initial_backoff,
            random: options.random,
            counters: Counters::of("webhook"),
        });
        let batches = Batches {
            queued,
            events_max: options.batch_events,
            wait: options.batch_wait,
            throttle: options.throttle,
            poster: Arc::clone(&poster),
        };
        tokio::spawn(batches.run());
        AuditWebhook {
            mode: options.mode,
            queue,
            poster,
            runtime: Handle::current(),
        }
    }

    /// What became of events.
    pub fn counters(&self) -> &Counters {
        &self.poster.counters
    }

    /// Posts an event, or queues it. It does not wait; `told` hears when the event was taken.
    pub(super) fn send(&self, event: Bytes, told: Confirm) {
        let bytes = event.len();
        if !self.poster.counters.hold(bytes, HELD_BYTES_MAX) {
            self.poster.counters.lose(1, &"audit buffer queue blocked");
            return confirm(told, false);
        }
        if self.mode != Mode::Batch {
            let poster = Arc::clone(&self.poster);
            // Not where the caller is: a stream's end is told by whatever thread drops it.
            self.runtime
                .spawn(async move { confirm(told, poster.post(vec![event]).await) });
            return;
        }
        if self.queue.try_send(Queued::Event(event)).is_err() {
            self.poster.counters.release(bytes);
            self.poster.counters.lose(1, &"audit buffer queue blocked");
        }
    }

    /// Posts what waits, and waits until that is done.
    pub async fn flush(&self) {
        let (done, waits) = oneshot::channel();
        if self.queue.send(Queued::Flush(done)).await.is_ok() {
            let _ = waits.await;
        }
    }
}

/// Gathers events.
struct Batches {
    queued: mpsc::Receiver<Queued>,
    events_max: usize,
    wait: Duration,
    throttle: Option<Throttle>,
    poster: Arc<Poster>,
}

impl Batches {
    /// Until nobody can send events any more.
    async fn run(mut self) {
        let (begun, under_way) = (Instant::now(), Arc::new(Semaphore::new(UNDER_WAY_MAX as usize)));
        loop {
            let (batch, ending) = self.gather().await;
            if !batch.is_empty() {
                if let Some(throttle) = &mut self.throttle {
                    tokio::time::sleep(throttle.take(begun.elapsed())).await;
                }
                let seat = Arc::clone(&under_way).acquire_owned().await;
                let poster = Arc::clone(&self.poster);
                tokio::spawn(async move {
                    poster.post(batch).await;
                    drop(seat);
                });
            }
            match ending {
                Ending::Due => {}
                Ending::Flush(done) => {
                    let _all = under_way.acquire_many(UNDER_WAY_MAX).await;
                    let _ = done.send(());
                }
                Ending::Closed => return,
            }
            self.poster.counters.complain();
        }
    }

    /// As many events as make a batch, or as came in time.
    async fn gather(&mut self) -> (Vec<Bytes>, Ending) {
        let wait = tokio::time::sleep(self.wait);
        tokio::pin!(wait);
        let mut batch = Vec::new();
        while batch.len() < self.events_max {
            tokio::select! {
                queued = self.queued.recv() => match queued {
                    Some(Queued::Event(event)) => batch.push(event),
                    Some(Queued::Flush(done)) => return (batch, Ending::Flush(done)),
                    None => return (batch, Ending::Closed),
                },
                () = &mut wait => break,
            }
        }
        (batch, Ending::Due)
    }
}

/// Why a batch is complete.
enum Ending {
    /// It is full, or has waited long enough.
    Due,
    /// Somebody waits for everything.
    Flush(oneshot::Sender<()>),
    /// Nothing comes any more.
    Closed,
}

/// Posts events.
struct Poster {
    receiver: Receiver,
    https: Https,
    initial_backoff: Duration,
    random: Arc<dyn Fn() -> u128 + Send + Sync>,
    counters: Counters,
}

impl Poster {
    /// Posts events until they are taken, or lost. Says which.
    async fn post(&self, events: Vec<Bytes>) -> bool {
        let (count, held) = (events.len() as u64, events.iter().map(Bytes::len).sum());
        let list = event_list(&events);
        drop(events);
        let posted = self
            .receiver
            .post(&self.https, list, self.initial_backoff, &*self.random)
            .await;
        let is_taken = posted.map_err(|why| self.counters.lose(count, &why)).is_ok();
        self.counters.release(held);
        if is_taken {
            self.counters
                .written
                .fetch_add(count, std::sync::atomic::Ordering::Relaxed);
        }
        is_taken
    }
}

/// The document that is posted.
fn event_list(events: &[Bytes]) -> Bytes {
    const HEAD: &[u8] = br#"{"kind":"EventList","apiVersion":"audit.k8s.io/v1","metadata":{},"items":["#;
    let size = events.iter().map(|event| event.len() + 1).sum::<usize>();
    let mut list = BytesMut::with_capacity(HEAD.len() + size + 2);
    list.extend_from_slice(HEAD);
    for (index, event) in events.iter().enumerate() {
        if index > 0 {
            list.extend_from_slice(b",");
        }
        list.extend_from_slice(event);
    }
    list.extend_from_slice(b"]}");
    list.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_make_a_list() {
        let events = [Bytes::from_static(b"{\"a\":1}"), Bytes::from_static(b"{\"b\":2}")];
        let list: serde_json::Value = serde_json::from_slice(&event_list(&events)).unwrap();
        assert_eq!(
            list,
            serde_json::json!({"kind": "EventList", "apiVersion": "audit.k8s.io/v1", "metadata": {}, "items": [{"a": 1}, {"b": 2}]})
        );
    }
}
