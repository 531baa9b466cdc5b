//! The follower's replication throttles: the replica fetcher omits throttled partitions from its
//! fetch session while their rate is exceeded, and holds back a copy that would fill its disk.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka::PartitionId;
use kafka::messages::fetch::PartitionData;
use tokio::time::Instant;

use super::{
    Fetcher, FetcherOptions, FollowedPartition, PartitionOutcome, STORAGE_ERROR_BACKOFF, Throttles,
};
use crate::logs::LogManager;
use crate::replica::fetch_fields;
use crate::replica::throttles::FOLLOWER_THROTTLES;

/// Throttled partitions are fetched in round-robin order. This is the delay before the next
/// partition is admitted if the current one has nothing to fetch.
const TURN_INTERVAL: Duration = Duration::from_millis(50);

/// The index in [`Throttles::followers`] of the throttle that applies to a partition.
pub(super) fn throttle_of(
    throttles: &Throttles,
    options: &FetcherOptions,
    following: &FollowedPartition,
) -> Option<usize> {
    throttles.followers.iter().position(|it| {
        it.is_configured()
            && it.applies(&options.images.load(), &following.partition.id, options.me)
    })
}

/// Removes the records from `data` if they are for a replica that is catching up and has no space, and
/// returns whether it did. The replica still takes the leader's offsets, which allow its deletion.
pub(super) fn drop_records_without_space(
    logs: &LogManager,
    key: PartitionId,
    following: &FollowedPartition,
    data: &mut PartitionData,
) -> bool {
    let bytes = data.records.as_ref().map_or(0, |it| it.len());
    let needed = || following.partition.read_log(|log, _| log.space_for_append(bytes));
    // Only a replica that is behind the high watermark can be an incomplete copy.
    let gives_way = bytes > 0
        && following.sent_fetch_offset < data.high_watermark
        && !logs.admit_to_copy(key, || needed().unwrap_or(0));
    if gives_way {
        fetch_fields::drop_records(data);
    }
    gives_way
}

impl PartitionOutcome {
    pub(super) fn delayed_if(self, lacks_space: bool) -> Self {
        match self {
            Self::Nothing | Self::Advanced if lacks_space => {
                Self::Delayed { backoff: STORAGE_ERROR_BACKOFF }
            }
            outcome => outcome,
        }
    }
}

impl Fetcher {
    /// Returns the throttled partitions that the next Fetch request may include, with the bytes
    /// that each may fetch. Partitions that exceed their rate wait in a queue.
    pub(super) fn admit_throttled_partitions(&mut self) -> BTreeMap<PartitionId, i32> {
        let mut admitted = BTreeMap::new();
        let delays = (0..FOLLOWER_THROTTLES).filter_map(|at| self.admit(at, &mut admitted));
        self.throttled_until = delays.min().map(|delay| Instant::now() + delay);
        admitted
    }

    /// Admits the partitions of one throttle. Returns when to check it again if others must wait.
    fn admit(&mut self, at: usize, admitted: &mut BTreeMap<PartitionId, i32>) -> Option<Duration> {
        let (throttle, queue) = (&self.throttles.followers[at], &mut self.throttled[at]);
        if !throttle.is_configured() && queue.first().is_none() {
            return None;
        }
        let applies = |key: &PartitionId| {
            let following = self.following.get(key);
            following.and_then(|it| throttle_of(&self.throttles, &self.options, it)) == Some(at)
        };
        if throttle.may_exempt() {
            self.stale.extend(queue.take_if(|key| !applies(key)));
        }
        let queued: Vec<PartitionId> = self.stale.extract_if(.., applies).collect();
        queued.iter().for_each(|key| queue.push(*key));
        let allowance = throttle.allowance();
        let mut budget = allowance.unwrap_or(0);
        let bytes_max = self.options.partition_bytes_max;
        let bytes_max = bytes_max.min(i32::try_from(budget).unwrap_or(i32::MAX)).max(1);
        while budget > 0
            && let Some(key) = queue.pop()
        {
            if applies(&key) {
                budget = budget.saturating_sub(bytes_max as usize);
                admitted.insert(key, bytes_max);
            }
            self.stale.insert(key);
        }
        for key in queued.into_iter().filter(|key| queue.contains(key)) {
            if let Some(following) = self.following.get_mut(&key).filter(|it| it.in_session) {
                following.in_session = false;
                following.since_request = self.requests_sent + 1;
                self.forgotten.insert(key);
            }
        }
        queue.first().map(|_| allowance.err().unwrap_or(TURN_INTERVAL))
    }
}
