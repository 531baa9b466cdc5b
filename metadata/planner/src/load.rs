//! Tracks each broker's replicas, leaders, bytes and free space while reassignments are planned.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use crate::brokers::Brokers;
use crate::layout::{Placement, ReplicaLayout};

/// Sizes and spare space count up to here, so that their sums cannot overflow.
const PARTITION_BYTES_MAX: u64 = 1 << 44;
const SPARE_BYTES_MAX: u64 = 1 << 61;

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
    after: Vec<Vec<i32>>,
    sizes: Vec<u64>,
    moving: BTreeMap<usize, MoveInProgress<'a>>,
    totals: BTreeMap<i32, BrokerLoad>,
    /// The load by topic and broker. A topic is identified by the index of its first partition.
    topics: BTreeMap<(usize, i32), BrokerLoad>,
    topic_starts: Vec<usize>,
    /// The bytes that each broker has yet to copy, for the moves in progress and the planned ones.
    incoming: BTreeMap<i32, u64>,
    /// The bytes that those moves will remove from each broker.
    outgoing: BTreeMap<i32, u64>,
}

#[derive(Default)]
struct MoveInProgress<'a> {
    leaving: &'a [i32],
    /// The bytes that each adding replica has copied.
    adding: Option<&'a BTreeMap<i32, u64>>,
}

impl<'a> AssignmentPlan<'a> {
    pub(super) fn of(layout: &'a ReplicaLayout) -> Self {
        let ReplicaLayout { partitions, brokers, leaving, adding, sizes, .. } = layout;
        let size = |name: &_| sizes.get(name).map_or(0, |it| PARTITION_BYTES_MAX.min(*it));
        let mut plan = Self {
            brokers,
            before: partitions,
            after: partitions.iter().map(|it| it.replicas.clone()).collect(),
            sizes: partitions.iter().map(|it| size(&it.name())).collect(),
            moving: BTreeMap::new(),
            totals: BTreeMap::new(),
            topics: BTreeMap::new(),
            topic_starts: Vec::with_capacity(partitions.len()),
            incoming: BTreeMap::new(),
            outgoing: BTreeMap::new(),
        };
        for topic in partitions.chunk_by(|a, b| a.topic == b.topic) {
            let start = plan.topic_starts.len();
            plan.topic_starts.resize(start + topic.len(), start);
        }
        // The moves of other partitions than those in `partitions` need space too.
        for (name, copies) in adding {
            for (id, copied) in copies {
                *plan.incoming.entry(*id).or_default() += size(name).saturating_sub(*copied);
            }
            if let Some(index) = layout.index_of(&name.0, name.1) {
                plan.moving.entry(index).or_default().adding = Some(copies);
            }
        }
        for (name, ids) in leaving {
            for id in ids {
                *plan.outgoing.entry(*id).or_default() += size(name);
            }
            if let Some(index) = layout.index_of(&name.0, name.1) {
                plan.moving.entry(index).or_default().leaving = ids;
            }
        }
        (0..partitions.len()).for_each(|index| plan.adjust_load(index, true));
        plan
    }

    /// The placements that differ from the layout.
    pub(super) fn finish(self) -> Vec<Placement> {
        let pairs = self.before.iter().zip(self.after);
        let changed = pairs.filter(|(before, after)| before.replicas != *after);
        changed.map(|(before, replicas)| Placement { replicas, ..before.clone() }).collect()
    }

    pub(super) fn is_moving(&self, index: usize) -> bool {
        self.moving.contains_key(&index)
    }

    pub(super) fn adding_replicas(&self, index: usize) -> impl Iterator<Item = i32> {
        let adding = self.moving.get(&index).and_then(|it| it.adding);
        adding.into_iter().flat_map(|it| it.keys().copied())
    }

    /// Whether `broker` has the whole partition now.
    fn holds(&self, index: usize, broker: i32) -> bool {
        self.moving.get(&index).is_some_and(|it| it.leaving.contains(&broker))
            || self.before[index].replicas.contains(&broker)
                && self.adding_replicas(index).all(|id| id != broker)
    }

    /// The bytes that `broker` has yet to copy if it is to have a replica of the partition.
    fn bytes_to_copy(&self, index: usize, broker: i32) -> u64 {
        if self.holds(index, broker) {
            return 0;
        }
        let copied = self.moving.get(&index).and_then(|it| it.adding?.get(&broker));
        self.size(index).saturating_sub(copied.copied().unwrap_or(0))
    }

    /// The space that is left for further copies, or a negative number if there is too little for
    /// those so far. Leaving replicas free none, because they are deleted only after their copy.
    pub(super) fn spare_bytes(&self, broker: i32) -> i64 {
        let spare = self.brokers.disk(broker).map_or(Some(u64::MAX), |it| it.spare_bytes);
        let incoming = self.incoming.get(&broker).copied().unwrap_or(0);
        spare.map_or(-1, |it| it.min(SPARE_BYTES_MAX) as i64) - incoming as i64
    }

    pub(super) fn fits(&self, index: usize, broker: i32) -> bool {
        self.holds(index, broker)
            || self.bytes_to_copy(index, broker) as i64 <= self.spare_bytes(broker)
                && self.size_limit_exceeded(index, broker).is_none()
    }

    /// The size of the largest replica that fits on `broker`, if the partition needs more there.
    pub(super) fn size_limit_exceeded(&self, index: usize, broker: i32) -> Option<u64> {
        let limit = self.brokers.disk(broker)?.replica_bytes_max?;
        (!self.holds(index, broker) && self.bytes_to_copy(index, broker) > limit).then_some(limit)
    }

    /// The used and the total bytes of a broker's disks once all moves have ended.
    fn used_and_total_bytes(&self, broker: i32) -> Option<(f64, f64)> {
        let disk = self.brokers.disk(broker).filter(|it| it.total_bytes > 0)?;
        let bytes = |of: &BTreeMap<i32, u64>| of.get(&broker).copied().unwrap_or(0) as f64;
        let used = disk.total_bytes.saturating_sub(disk.free_bytes) as f64;
        Some((used + bytes(&self.incoming) - bytes(&self.outgoing), disk.total_bytes as f64))
    }

    /// How full a broker's disks are once all moves have ended and it has `more_bytes`.
    pub(super) fn fill_percent(&self, broker: i32, more_bytes: u64) -> Option<f64> {
        let (used, total) = self.used_and_total_bytes(broker)?;
        Some((used + more_bytes as f64) * 100.0 / total)
    }

    /// The bytes that must leave a broker for its disks to be `percent` full.
    pub(super) fn bytes_above(&self, broker: i32, percent: f64) -> u64 {
        let space = self.used_and_total_bytes(broker);
        space.map_or(0, |(used, total)| (used - total * percent / 100.0) as u64)
    }

    pub(super) fn partitions_largest_first(&self) -> Vec<usize> {
        let mut indexes: Vec<usize> = (0..self.after.len()).collect();
        indexes.sort_by_key(|index| Reverse(self.sizes[*index]));
        indexes
    }

    pub(super) fn replicas(&self, index: usize) -> &[i32] {
        &self.after[index]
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
        self.topics.get(&(self.topic_starts[index], broker)).copied().unwrap_or_default()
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
    /// racks, or leave a rack for a broker without one, only if `source` is unavailable.
    pub(super) fn can_move(&self, index: usize, source: i32, target: i32) -> bool {
        let leaves_racks =
            self.brokers.rack(source).is_some() && self.brokers.rack(target).is_none();
        !self.replicas(index).contains(&target)
            && self.fits(index, target)
            && (self.preserves_rack_count(index, source, target) && !leaves_racks
                || !self.brokers.is_available(source))
    }

    pub(super) fn eligible_target_brokers(
        &self,
        index: usize,
        source: i32,
    ) -> impl Iterator<Item = i32> {
        self.brokers.available().filter(move |id| self.can_move(index, source, *id))
    }

    pub(super) fn best_target(&self, index: usize, source: i32) -> Option<i32> {
        self.best_target_among(index, source, self.eligible_target_brokers(index, source))
    }

    /// Chooses a new broker for the replica on `source`. Prefers a broker in an unused rack, then
    /// one that has a rack, then one that still has the partition, then the one with the fewest
    /// replicas of the topic, then the one with the least data.
    pub(super) fn best_target_among(
        &self,
        index: usize,
        source: i32,
        candidates: impl Iterator<Item = i32>,
    ) -> Option<i32> {
        candidates.min_by_key(|id| {
            let total = self.broker_total(*id);
            let bytes = if self.size(index) > 0 { total.bytes } else { 0 };
            let in_topic = self.topic_load(index, *id).replicas;
            let racks = (
                self.shares_rack_with_other_replica(index, source, *id),
                !self.preserves_rack_count(index, source, *id),
                self.brokers.rack(*id).is_none(),
            );
            (racks, !self.holds(index, *id), in_topic, bytes, total.replicas)
        })
    }

    pub(super) fn move_replica(&mut self, index: usize, source: i32, target: i32) {
        let replicas = self.replicas(index).iter();
        self.set_replicas(
            index,
            replicas.map(|id| if *id == source { target } else { *id }).collect(),
        );
    }

    pub(super) fn prefer_leader(&mut self, index: usize, position: usize) {
        let mut replicas = self.after[index].clone();
        replicas.swap(0, position);
        self.set_replicas(index, replicas);
    }

    /// Makes another replica the preferred leader if its broker has clearly fewer of them: in the
    /// topic, or else in all, if that does not make the topic less even. Returns whether it did.
    pub(super) fn even_out_preferred_leader(&mut self, index: usize) -> bool {
        let replicas = self.replicas(index);
        let leaders = |at: usize| {
            (self.topic_load(index, replicas[at]).leaders, self.broker_total(replicas[at]).leaders)
        };
        let others = (1..replicas.len()).filter(|at| self.brokers.is_available(replicas[*at]));
        let Some(position) = others.min_by_key(|at| leaders(*at)) else { return false };
        let ((in_topic, total), (other_in_topic, other_total)) = (leaders(0), leaders(position));
        let helps =
            in_topic > other_in_topic + 1 || in_topic > other_in_topic && total > other_total + 1;
        if helps {
            self.prefer_leader(index, position);
        }
        helps
    }

    pub(super) fn set_replicas(&mut self, index: usize, replicas: Vec<i32>) {
        self.adjust_load(index, false);
        let (size, before) = (self.size(index), std::mem::take(&mut self.after[index]));
        for &id in before.iter().filter(|id| !replicas.contains(id)) {
            match self.holds(index, id) {
                true => *self.outgoing.entry(id).or_default() += size,
                false => *self.incoming.entry(id).or_default() -= self.bytes_to_copy(index, id),
            }
        }
        for id in BTreeSet::from_iter(replicas.iter().copied().filter(|id| !before.contains(id))) {
            match self.holds(index, id) {
                true => *self.outgoing.entry(id).or_default() -= size,
                false => *self.incoming.entry(id).or_default() += self.bytes_to_copy(index, id),
            }
        }
        self.after[index] = replicas;
        self.adjust_load(index, true);
    }

    /// Adds a partition to the load of its brokers, or subtracts it if `adds` is false.
    fn adjust_load(&mut self, index: usize, adds: bool) {
        let (topic, size) = (self.topic_starts[index], self.sizes[index]);
        for (position, id) in self.after[index].iter().enumerate() {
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
