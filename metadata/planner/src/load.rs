//! An assignment that is being planned, with the replicas, leaders and bytes of each broker.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::{Brokers, PartitionSizes, Placement};

#[derive(Clone, Copy, Default)]
pub(super) struct BrokerLoad {
    pub(super) replicas: usize,
    pub(super) leaders: usize,
    pub(super) bytes: u64,
}

/// A planned assignment and the load that it puts on each broker. Partitions are identified by
/// their index in `before`.
pub(super) struct AssignmentPlan<'a> {
    pub(super) brokers: &'a Brokers,
    before: &'a [Placement],
    after: Vec<Placement>,
    sizes: Vec<u64>,
    totals: BTreeMap<i32, BrokerLoad>,
    topics: BTreeMap<(&'a str, i32), BrokerLoad>,
}

impl<'a> AssignmentPlan<'a> {
    pub(super) fn of(
        partitions: &'a [Placement],
        brokers: &'a Brokers,
        sizes: &PartitionSizes,
    ) -> Self {
        let mut load = Self {
            brokers,
            before: partitions,
            after: partitions.to_vec(),
            sizes: partitions
                .iter()
                .map(|it| sizes.get(&it.name()).copied().unwrap_or(0))
                .collect(),
            totals: BTreeMap::new(),
            topics: BTreeMap::new(),
        };
        (0..partitions.len()).for_each(|index| load.adjust_load(index, true));
        load
    }

    pub(super) fn finish(self) -> Vec<Placement> {
        self.after
    }

    pub(super) fn partitions_largest_first(&self) -> Vec<usize> {
        let mut indexes: Vec<usize> = (0..self.after.len()).collect();
        indexes.sort_by_key(|index| Reverse(self.sizes[*index]));
        indexes
    }

    pub(super) fn replicas(&self, index: usize) -> &[i32] {
        &self.after[index].replicas
    }

    pub(super) fn topic(&self, index: usize) -> &'a str {
        &self.before[index].topic
    }

    pub(super) fn size(&self, index: usize) -> u64 {
        self.sizes[index]
    }

    pub(super) fn broker_total(&self, broker: i32) -> BrokerLoad {
        self.totals.get(&broker).copied().unwrap_or_default()
    }

    /// The load that the topic of partition `index` puts on `broker`.
    pub(super) fn topic_load(&self, index: usize, broker: i32) -> BrokerLoad {
        self.topics.get(&(self.topic(index), broker)).copied().unwrap_or_default()
    }

    /// Whether `broker` is in the same rack as any replica of partition `index`, ignoring the
    /// replica on broker `source`.
    pub(super) fn shares_rack_with_other_replica(
        &self,
        index: usize,
        source: i32,
        broker: i32,
    ) -> bool {
        let mut others = self.replicas(index).iter().filter(|id| **id != source);
        others.any(|id| self.brokers.in_same_rack(*id, broker))
    }

    /// Whether moving a replica of partition `index` from broker `source` to broker `target` is
    /// guaranteed not to reduce the number of racks that the partition spans.
    fn preserves_rack_count(&self, index: usize, source: i32, target: i32) -> bool {
        let is_known = |id: &i32| *id == source || self.brokers.contains(*id);
        self.brokers.in_same_rack(source, target)
            || self.shares_rack_with_other_replica(index, source, source)
            || (self.replicas(index).iter().all(is_known)
                && !self.shares_rack_with_other_replica(index, source, target))
    }

    /// Whether the replica on `source` can move to `target`. The partition may end up in fewer
    /// racks only if `source` is unavailable.
    pub(super) fn can_move(&self, index: usize, source: i32, target: i32) -> bool {
        !self.replicas(index).contains(&target)
            && (self.preserves_rack_count(index, source, target)
                || !self.brokers.is_available(source))
    }

    pub(super) fn eligible_target_brokers(
        &self,
        index: usize,
        source: i32,
    ) -> impl Iterator<Item = i32> {
        self.brokers.available().filter(move |id| self.can_move(index, source, *id))
    }

    /// Chooses a new broker for the replica on `source`. Prefers a broker in an unused rack, then
    /// the one with the fewest replicas of the topic, then the one with the least data.
    pub(super) fn best_target(&self, index: usize, source: i32) -> Option<i32> {
        self.eligible_target_brokers(index, source).min_by_key(|id| {
            let total = self.broker_total(*id);
            let bytes = if self.size(index) > 0 { total.bytes } else { 0 };
            let in_topic = self.topic_load(index, *id).replicas;
            let racks = (
                self.shares_rack_with_other_replica(index, source, *id),
                !self.preserves_rack_count(index, source, *id),
            );
            (racks, in_topic, bytes, total.replicas)
        })
    }

    pub(super) fn move_replica(&mut self, index: usize, source: i32, target: i32) {
        self.edit_replicas_and_update_load(index, |replicas| {
            replicas.iter_mut().filter(|id| **id == source).for_each(|id| *id = target);
        });
    }

    pub(super) fn prefer_leader(&mut self, index: usize, position: usize) {
        self.edit_replicas_and_update_load(index, |replicas| replicas.swap(0, position));
    }

    fn edit_replicas_and_update_load(&mut self, index: usize, change: impl FnOnce(&mut [i32])) {
        self.adjust_load(index, false);
        change(&mut self.after[index].replicas);
        self.adjust_load(index, true);
    }

    /// Adds a partition to the load of its brokers, or subtracts it if `adds` is false.
    fn adjust_load(&mut self, index: usize, adds: bool) {
        let (topic, size) = (self.topic(index), self.sizes[index]);
        for (position, id) in self.after[index].replicas.iter().enumerate() {
            let leaders = usize::from(position == 0);
            let total = self.totals.entry(*id).or_default();
            for share in [total, self.topics.entry((topic, *id)).or_default()] {
                *share = match adds {
                    true => BrokerLoad {
                        replicas: share.replicas + 1,
                        leaders: share.leaders + leaders,
                        bytes: share.bytes + size,
                    },
                    false => BrokerLoad {
                        replicas: share.replicas - 1,
                        leaders: share.leaders - leaders,
                        bytes: share.bytes - size,
                    },
                };
            }
        }
    }
}
