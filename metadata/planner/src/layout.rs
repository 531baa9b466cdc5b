//! The input of every plan: where the replicas are, and where they are going.

use std::collections::{BTreeMap, BTreeSet};

use crate::brokers::Brokers;

/// A topic and a partition number.
pub type PartitionName = (String, i32);

/// The size of each partition in bytes. A partition that is not in the map counts as empty.
pub type PartitionSizes = BTreeMap<PartitionName, u64>;

/// The replicas of one partition. The first one is the preferred leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Placement {
    /// The topic name.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The ids of the brokers that hold the replicas.
    pub replicas: Vec<i32>,
}

impl Placement {
    pub fn name(&self) -> PartitionName {
        (self.topic.clone(), self.partition)
    }
}

/// The replica assignment, the reassignments in progress, and the brokers that can take replicas.
#[derive(Clone, Debug, Default)]
pub struct ReplicaLayout {
    /// The partitions to plan for, sorted by name. A partition that is being reassigned has its
    /// target replicas.
    pub partitions: Vec<Placement>,
    pub brokers: Brokers,
    /// The removing replicas of each reassignment in progress.
    pub leaving: BTreeMap<PartitionName, Vec<i32>>,
    /// The adding replicas of each reassignment in progress, with the bytes that each has copied.
    pub adding: BTreeMap<PartitionName, BTreeMap<i32, u64>>,
    pub sizes: PartitionSizes,
    /// The removing replicas that must not stay, because they are offline or read-only. Each is a
    /// position in `partitions` and a broker.
    pub unusable: BTreeSet<(usize, i32)>,
    /// The replicas that are not in the ISR. Only [`crate::resize()`] needs them.
    pub out_of_sync: BTreeMap<PartitionName, Vec<i32>>,
}

impl ReplicaLayout {
    /// The position of a partition in [`Self::partitions`].
    pub fn index_of(&self, topic: &str, partition: i32) -> Option<usize> {
        let key = (topic, partition);
        self.partitions.binary_search_by(|it| (&*it.topic, it.partition).cmp(&key)).ok()
    }

    /// The current replicas of the partition that `planned` reassigns.
    fn current_replicas(&self, planned: &Placement) -> &[i32] {
        let index = self.index_of(&planned.topic, planned.partition);
        index.map_or(&[][..], |at| &self.partitions[at].replicas)
    }

    /// The brokers that get a new replica in the `planned` reassignment.
    pub fn brokers_added_by(&self, planned: &Placement) -> Vec<i32> {
        let current = self.current_replicas(planned);
        planned.replicas.iter().copied().filter(|id| !current.contains(id)).collect()
    }

    /// The number of bytes that new replicas must copy for the `planned` reassignment.
    pub fn bytes_to_copy(&self, planned: &Placement) -> u64 {
        self.sizes
            .get(&planned.name())
            .map_or(0, |size| size * self.brokers_added_by(planned).len() as u64)
    }

    pub fn reduces_rack_count(&self, planned: &Placement) -> bool {
        let (before, after) = (self.current_replicas(planned), &planned.replicas);
        self.brokers.rack_count(after) < self.brokers.rack_count(before)
            || self.brokers.named_rack_count(after) < self.brokers.named_rack_count(before)
    }

    /// Counts a move that has not been submitted yet as if it were in progress.
    pub fn assume_submitted(&mut self, topic: &str, partition: i32, target: &[i32]) {
        let Some(index) = self.index_of(topic, partition) else { return };
        let name = (topic.to_owned(), partition);
        let before = std::mem::replace(&mut self.partitions[index].replicas, target.to_vec());
        let mut adding = self.adding.remove(&name).unwrap_or_default();
        let mut original = self.leaving.remove(&name).unwrap_or_default();
        original.extend(before.into_iter().filter(|id| !adding.contains_key(id)));
        let new = target.iter().filter(|id| !original.contains(id));
        let adding = new.map(|id| (*id, adding.remove(id).unwrap_or(0))).collect();
        original.retain(|id| !target.contains(id));
        self.adding.insert(name.clone(), adding);
        self.leaving.insert(name, original);
    }

    /// The brokers that are down and have replicas.
    pub fn brokers_down(&self) -> BTreeSet<i32> {
        let replicas = self.partitions.iter().flat_map(|it| it.replicas.iter().copied());
        replicas.filter(|id| self.brokers.is_down(*id)).collect()
    }

    /// The partitions that are being reassigned away from a broker.
    pub fn partitions_leaving(&self, id: i32) -> impl Iterator<Item = &Placement> {
        let leaving = self.leaving.iter().filter(move |(_, brokers)| brokers.contains(&id));
        leaving.filter_map(|((topic, partition), _)| {
            Some(&self.partitions[self.index_of(topic, *partition)?])
        })
    }
}
