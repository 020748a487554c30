//! How many Events this node's API takes: the admission plugin EventRateLimit counts here.

use std::num::NonZeroUsize;
use std::time::{Duration, Instant};

use admission::event_rate_limit::{EventRateLimit, EventRateLimits, Scope, refusal};
use api::status::Status;
use lru::LruCache;
use parking_lot::Mutex;
use serde_json::Value;

use crate::throttle::Throttle;

/// The limits and what was counted under them.
pub struct EventRate {
    begun: Instant,
    counted: Mutex<Vec<(EventRateLimit, LruCache<String, Throttle>)>>,
}

impl EventRate {
    /// Nothing is counted yet.
    pub fn new(limits: &EventRateLimits) -> EventRate {
        let counted = limits.0.iter().map(|limit| {
            let size = NonZeroUsize::new(limit.cache_size).unwrap_or(NonZeroUsize::MIN);
            (*limit, LruCache::new(size))
        });
        EventRate {
            begun: Instant::now(),
            counted: Mutex::new(counted.collect()),
        }
    }

    /// Counts an Event, or refuses it: 429.
    pub fn take(&self, event: &Value, namespace: &str, user: &str) -> Result<(), Status> {
        self.take_at(self.begun.elapsed(), event, namespace, user)
    }

    fn take_at(&self, now: Duration, event: &Value, namespace: &str, user: &str) -> Result<(), Status> {
        let mut reached: Vec<(Scope, String)> = Vec::new();
        for (limit, counted) in &mut *self.counted.lock() {
            let key = limit.scope.key(event, namespace, user);
            let fresh = || Throttle::new(u64::from(limit.per_second) * 1000, u64::from(limit.burst));
            let throttle = counted.get_or_insert_mut(key.clone(), fresh);
            if !throttle.try_take(now) {
                reached.push((limit.scope, key));
            }
        }
        match reached.as_slice() {
            [] => Ok(()),
            reached => Err(refusal(reached)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_has_a_burst_and_then_an_even_share_until_it_is_forgotten() {
        let limit = EventRateLimit {
            scope: Scope::User,
            per_second: 1,
            burst: 2,
            cache_size: 2,
        };
        let rate = EventRate::new(&EventRateLimits(vec![limit]));
        let passes = |seconds: u64, user: &str| {
            rate.take_at(Duration::from_secs(seconds), &Value::Null, "d", user)
                .map_err(|status| status.code)
        };
        assert_eq!(
            [passes(0, "a"), passes(0, "a"), passes(0, "a")],
            [Ok(()), Ok(()), Err(429)]
        );
        assert_eq!(
            [passes(0, "b"), passes(1, "a"), passes(1, "a")],
            [Ok(()), Ok(()), Err(429)]
        );
        assert_eq!(passes(1, "c"), Ok(()), "b has to go for it");
        assert_eq!(passes(1, "a"), Err(429), "a was asked about later");
    }
}
