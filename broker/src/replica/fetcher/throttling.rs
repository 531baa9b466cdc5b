//! The follower's replication throttle: the replica fetcher omits throttled partitions from its
//! fetch session while `follower.replication.throttled.rate` is exceeded.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use super::{Fetcher, FetcherOptions, FollowedPartition, ReplicaKey, Throttles};

/// Throttled partitions are fetched in round-robin order. This is the delay before the next
/// partition is admitted if the current one has nothing to fetch.
const TURN_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn is_throttled(
    throttles: &Throttles,
    options: &FetcherOptions,
    following: &FollowedPartition,
) -> bool {
    throttles.follower.is_configured()
        && throttles.follower.applies(&options.images.load(), &following.partition.id, options.me)
}

impl Fetcher {
    /// Returns the throttled partitions that the next Fetch request may include, and the bytes that
    /// each may fetch. Partitions that exceed the rate wait in a queue.
    pub(super) fn admit_throttled_partitions(&mut self) -> (BTreeSet<ReplicaKey>, i32) {
        let (mut admitted, mut bytes_max) = (BTreeSet::new(), self.options.partition_bytes_max);
        self.throttled_until = None;
        if !self.throttles.follower.is_configured() && self.throttled.first().is_none() {
            return (admitted, bytes_max);
        }
        let applies = |key: &ReplicaKey| {
            self.following
                .get(key)
                .is_some_and(|it| is_throttled(&self.throttles, &self.options, it))
        };
        let queued: Vec<ReplicaKey> = self.stale.extract_if(.., applies).collect();
        queued.iter().for_each(|key| self.throttled.push(*key));
        let allowance = self.throttles.follower.allowance();
        let mut budget = allowance.unwrap_or(0);
        bytes_max = bytes_max.min(i32::try_from(budget).unwrap_or(i32::MAX)).max(1);
        while budget > 0
            && let Some(key) = self.throttled.pop()
        {
            if applies(&key) {
                budget = budget.saturating_sub(bytes_max as usize);
                admitted.insert(key);
            }
            self.stale.insert(key);
        }
        for key in queued.into_iter().filter(|key| self.throttled.contains(key)) {
            if let Some(following) = self.following.get_mut(&key).filter(|it| it.in_session) {
                following.in_session = false;
                following.since_request = self.requests_sent + 1;
                self.forgotten.insert(key);
            }
        }
        let delay = allowance.err().unwrap_or(TURN_INTERVAL);
        self.throttled_until = self.throttled.first().map(|_| Instant::now() + delay);
        (admitted, bytes_max)
    }
}
