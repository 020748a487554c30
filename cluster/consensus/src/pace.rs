//! Whether the disk is quick enough to lead on. openraft does nothing else while it waits for a sync: a leader sends no heartbeats, and a
//! follower hears none. `log_store` notes slow syncs here, `candidacy` acts on them.
#![allow(clippy::disallowed_methods)] // acting code: it times syncs

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

/// A sync that takes longer is slow: two heartbeats are missed.
pub const SLOW: Duration = Duration::from_millis(300);

/// For how long a slow sync is held against the disk.
const REMEMBERED: Duration = Duration::from_secs(30);

/// The slow syncs of a disk. Clones share them.
#[derive(Clone, Default)]
pub struct Pace(watch::Sender<Option<(u32, Instant)>>);

impl Pace {
    /// Waits for a sync. A slow one is known while it still lasts, before raft goes on and finds that it has heard nobody.
    pub async fn timed<T>(&self, sync: impl Future<Output = T>) -> T {
        let mut sync = std::pin::pin!(sync);
        let mut count = None;
        loop {
            if let Ok(outcome) = tokio::time::timeout(SLOW, &mut sync).await {
                return outcome;
            }
            let count = *count.get_or_insert_with(|| self.slow_syncs().saturating_add(1));
            self.0.send_replace(Some((count, Instant::now())));
        }
    }

    /// How many syncs were slow since the disk was last quick for a while.
    pub fn slow_syncs(&self) -> u32 {
        let lately = self.0.borrow().filter(|(_, last)| last.elapsed() < REMEMBERED);
        lately.map_or(0, |(count, _)| count)
    }

    /// Changes with each slow sync.
    pub fn changes(&self) -> watch::Receiver<Option<(u32, Instant)>> {
        self.0.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_syncs_count_once_each_until_the_disk_was_quick_for_a_while() {
        let pace = Pace::default();
        for (took, counted) in [(SLOW / 2, 0), (SLOW * 2, 1), (SLOW / 2, 1), (REMEMBERED * 2, 2)] {
            pace.timed(sleep(took)).await;
            assert_eq!(pace.slow_syncs(), counted, "after {took:?}");
        }
        sleep(REMEMBERED).await;
        assert_eq!(pace.slow_syncs(), 0);
    }
}
