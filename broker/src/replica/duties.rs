//! Which replicas each periodic task has to visit, so that idle replicas cost it nothing.
//!
//! A replica has a flag for each [`Duty`], and enters the duty's queue when it sets the flag. It
//! leaves the queue once a task finds the flag cleared, or the replica gone.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use kafka::PartitionId;
use util::locks;

use super::Partition;

#[derive(Clone, Copy, Debug)]
pub(super) enum Duty {
    /// The replica has changed since its last ISR check, or a follower lags.
    CheckIsr,
    /// The replica has changed since its last checkpoint, or has records or files that wait.
    FlushAndCheckpoint,
    /// Its topic is compacted.
    Compact,
    /// Another replica's log started after this one's at the last checkpoint.
    ReportEarlierStart,
    /// Its partition has a tier, or is to get one.
    MaintainTier,
    /// Its log has yet to name its tier, or it leads and must verify that tier.
    SettleTier,
    /// It leads, and the metadata lacks its log start offset.
    RecordLogStart,
}

const DUTIES: usize = 7;

/// The duties of one replica.
#[derive(Default)]
pub(super) struct DutyFlags([AtomicBool; DUTIES]);

impl DutyFlags {
    pub(super) fn has(&self, duty: Duty) -> bool {
        self.0[duty as usize].load(Ordering::Relaxed)
    }

    /// Call it under the replica's lock.
    #[inline]
    pub(super) fn set(&self, duty: Duty, is_due: bool, key: PartitionId, queues: &DutyQueues) {
        if self.has(duty) != is_due {
            self.0[duty as usize].store(is_due, Ordering::Relaxed);
            if is_due {
                queues.push(duty, key);
            }
        }
    }
}

#[derive(Default)]
pub(super) struct DutyQueues([Mutex<BTreeSet<PartitionId>>; DUTIES]);

impl DutyQueues {
    fn push(&self, duty: Duty, key: PartitionId) {
        locks::strict::lock(&self.0[duty as usize]).insert(key);
    }

    /// Queues a replica for all its duties. Call it once the `find` of [`Self::due`] returns it.
    pub(super) fn add(&self, partition: &Partition) {
        let all: [Duty; DUTIES] = [
            Duty::CheckIsr,
            Duty::FlushAndCheckpoint,
            Duty::Compact,
            Duty::ReportEarlierStart,
            Duty::MaintainTier,
            Duty::SettleTier,
            Duty::RecordLogStart,
        ];
        all.into_iter()
            .filter(|it| partition.has_duty(*it))
            .for_each(|it| self.push(it, partition.key()));
    }

    /// The replicas that have the duty, in the order of their keys.
    pub(super) fn due(
        &self,
        duty: Duty,
        find: impl Fn(PartitionId) -> Option<Arc<Partition>>,
    ) -> Vec<Arc<Partition>> {
        let queue = &self.0[duty as usize];
        let find_due = |key: PartitionId| find(key).filter(|it| it.has_duty(duty));
        // Appends take the queue's lock, so do not hold it for all lookups.
        let keys = Vec::from_iter(locks::strict::lock(queue).iter().copied());
        let keep_or_remove = |key: PartitionId| {
            find_due(key).or_else(|| {
                let mut queue = locks::strict::lock(queue);
                find_due(key).or_else(|| queue.take(&key).and(None))
            })
        };
        keys.into_iter().filter_map(keep_or_remove).collect()
    }
}
