//! Finds the replicas that are unusable, and for how long each has been.
//!
//! A replica is unusable while its broker is absent, that is, fenced and without heartbeats, or
//! while it is offline or its disk is full.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mutants::Mutant;

use super::Observation;
use crate::control::placement::can_grow;
use crate::{BrokerId, ClusterImage, Partition, ReplicaState, TopicPartition};

#[derive(Debug)]
pub(super) struct LostReplica {
    pub(super) partition: Arc<Partition>,
    pub(super) broker: BrokerId,
    pub(super) is_absent: bool,
    /// What is left of `janus.healing.delay.ms`.
    pub(super) remaining: Duration,
}

impl LostReplica {
    pub(super) fn is_leaving(&self) -> bool {
        self.partition.removing_replicas.contains(&self.broker)
    }

    /// Whether it needs a new broker now, and there is a leader to copy from.
    pub(super) fn is_due(&self) -> bool {
        self.remaining.is_zero()
            && !self.is_leaving()
            && self.partition.leader.is_some()
            && !(mutants::active(Mutant::KeepLostTarget) && self.partition.is_reassigning())
    }

    pub(super) fn is_being_replaced(&self) -> bool {
        self.is_leaving() && self.partition.leader.is_some()
    }
}

#[derive(Debug, Default)]
pub(super) struct LossTracker {
    /// The metadata from which the other fields were derived.
    image: ClusterImage,
    /// Since when each replica has been offline or read-only.
    unwritable_since: BTreeMap<(TopicPartition, BrokerId), Duration>,
    moving: usize,
    growable: usize,
}

impl LossTracker {
    /// The number of reassignments that can make progress, as of the last update.
    pub(super) fn partitions_moving(&self) -> usize {
        self.moving
    }

    /// The number of partitions that can gain a replica, as of the last update.
    pub(super) fn partitions_growable(&self) -> usize {
        self.growable
    }

    /// Returns the unusable replicas, or none if healing is off.
    pub(super) fn update(&mut self, seen: &Observation) -> Vec<LostReplica> {
        seen.committed.iter().for_each(|it| self.forget_recovered(it));
        self.scan_if_changed(seen);
        let Observation { options, image, live, fenced_for, now, .. } = seen;
        if !options.is_enabled {
            return Vec::new();
        }
        let is_absent = |id: &BrokerId| fenced_for.contains_key(id) && !live.contains(id);
        let on_absent = fenced_for.keys().filter(|id| is_absent(id));
        let on_absent = on_absent.flat_map(|id| image.partitions_on(*id).map(|it| (it, *id)));
        let unwritable = self.unwritable_since.keys().filter(|(_, broker)| !is_absent(broker));
        let unwritable =
            unwritable.filter_map(|(id, broker)| Some((image.partitions.get(id)?, *broker)));
        let lost = on_absent.chain(unwritable).map(|(partition, broker)| {
            let since = (partition.replica_state(broker) != ReplicaState::Online)
                .then(|| self.unwritable_since.get(&(partition.id.clone(), broker)))
                .flatten();
            let unusable_for = since.map(|it| *now - *it).max(fenced_for.get(&broker).copied());
            let remaining = match mutants::active(Mutant::HealWithoutDelay) {
                true => Duration::ZERO,
                false => options.delay.saturating_sub(unusable_for.unwrap_or_default()),
            };
            let is_absent = is_absent(&broker);
            LostReplica { partition: partition.clone(), broker, is_absent, remaining }
        });
        lost.collect()
    }

    /// A replica that was usable between two observations starts its delay again.
    fn forget_recovered(&mut self, partition: &Partition) {
        let of_partition = |broker| (partition.id.clone(), broker);
        let all = of_partition(BrokerId::MIN)..=of_partition(BrokerId::MAX);
        let has_recovered = |id| partition.replica_state(id) == ReplicaState::Online;
        self.unwritable_since.extract_if(all, |(_, id), _| has_recovered(*id)).for_each(drop);
    }

    fn scan_if_changed(&mut self, Observation { image, now, .. }: &Observation) {
        if self.image.partitions.ptr_eq(&image.partitions)
            && self.image.brokers.ptr_eq(&image.brokers)
            && self.image.configs.ptr_eq(&image.configs)
        {
            return;
        }
        let before = std::mem::take(&mut self.unwritable_since);
        (self.image, self.moving, self.growable) = (image.clone(), 0, 0);
        for partition in image.partitions.values() {
            self.growable += usize::from(can_grow(image, partition));
            self.moving += usize::from(
                partition.is_reassigning()
                    && partition.leader.is_some()
                    && partition.adding_replicas.iter().all(|id| image.is_active(*id)),
            );
            for broker in partition.states.offline.iter().chain(&partition.states.read_only) {
                let key = (partition.id.clone(), *broker);
                let since = before.get(&key).unwrap_or(now);
                self.unwritable_since.insert(key, *since);
            }
        }
    }
}
