//! Tracks when each broker last fetched from this one, across all partitions. Incremental fetches
//! omit idle partitions, so a partition alone cannot tell whether its followers are alive.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

use metadata::BrokerId;
use util::locks;

/// The fetch times of each follower. The Fetch handler updates them, and the ISR task reads them.
#[derive(Debug, Default)]
pub struct FollowerFetchTimes(Mutex<BTreeMap<BrokerId, FetchTimes>>);

#[derive(Debug, Clone, Copy)]
struct FetchTimes {
    last_ms: i64,
    /// When the follower's latest burst of Fetch requests began.
    burst_ms: i64,
    /// When the follower's second most recent burst of Fetch requests began.
    previous_burst_ms: Option<i64>,
}

/// Fetch requests within this window count as one burst. A leader that resumes from a pause reads
/// all its queued requests in a single burst.
const BURST_MS: i64 = 100;

impl FollowerFetchTimes {
    pub fn record_fetch(&self, broker: BrokerId, now_ms: i64) {
        let first = FetchTimes { last_ms: now_ms, burst_ms: now_ms, previous_burst_ms: None };
        let mut contacts = self.lock();
        let contact = contacts.entry(broker).or_insert(first);
        contact.last_ms = now_ms;
        if now_ms >= contact.burst_ms + BURST_MS {
            (contact.previous_burst_ms, contact.burst_ms) = (Some(contact.burst_ms), now_ms);
        }
    }

    /// Whether the follower sent two bursts of Fetch requests since `since_ms`. A single burst
    /// proves nothing, because it may consist of old requests from a socket buffer.
    pub fn has_fetched_repeatedly_since(&self, broker: BrokerId, since_ms: i64) -> bool {
        let previous = self.lock().get(&broker).and_then(|it| it.previous_burst_ms);
        previous.is_some_and(|at_ms| at_ms >= since_ms)
    }

    /// When the broker's last Fetch request arrived, or `None` if it has sent none.
    pub fn last_fetch_ms(&self, broker: BrokerId) -> Option<i64> {
        self.lock().get(&broker).map(|it| it.last_ms)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<BrokerId, FetchTimes>> {
        locks::lock(&self.0)
    }
}
