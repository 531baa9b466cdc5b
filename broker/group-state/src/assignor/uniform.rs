//! The uniform assignor.
//!
//! Topics with the same subscribers form a pool of interchangeable partitions. Members keep their
//! partitions, unassigned ones go to the least loaded subscriber, and then partitions move from the
//! most to the least loaded subscriber of each pool. If all members have the same subscription,
//! there is one pool, loads differ by at most one, and no balanced assignment moves fewer
//! partitions.

use std::collections::{BTreeMap, BTreeSet};

use kafka::PartitionId;

use super::GroupSpec;
use crate::Partitions;

/// The maximum number of balancing passes. Several can be needed, because balancing one pool
/// (topics with the same subscribers) can unbalance another. Stopping early leaves a valid but less
/// even assignment.
const ROUNDS_MAX: usize = 32;

struct SameSubscribersPool {
    /// The partitions of each subscriber, keyed by member index.
    assigned: BTreeMap<usize, Vec<PartitionId>>,
    unassigned: Vec<PartitionId>,
}

pub(super) fn assign(spec: &GroupSpec) -> Vec<Partitions> {
    let mut pools = pools_by_subscribers(spec);
    let mut loads = vec![0; spec.members.len()];
    for (&member, partitions) in pools.iter().flat_map(|pool| &pool.assigned) {
        loads[member] += partitions.len();
    }
    // Assign the topics with the fewest subscribers first.
    pools.sort_by_key(|pool| pool.assigned.len());
    for pool in &mut pools {
        pool.assign_unassigned(&mut loads);
    }
    for _ in 0..ROUNDS_MAX {
        if pools.iter_mut().map(|pool| pool.balance(&mut loads)).sum::<usize>() == 0 {
            break;
        }
    }
    let mut targets = vec![Partitions::new(); spec.members.len()];
    for (member, partitions) in pools.into_iter().flat_map(|pool| pool.assigned) {
        targets[member].extend(partitions);
    }
    targets
}

/// Groups topics with the same subscribers into pools. Each partition starts with its previous
/// owner, if that member still subscribes to the topic.
fn pools_by_subscribers(spec: &GroupSpec) -> Vec<SameSubscribersPool> {
    let mut owners = BTreeMap::new();
    for (index, member) in spec.members.iter().enumerate() {
        owners.extend(member.target.iter().map(|partition| (*partition, index)));
    }
    let pools = spec.topics_by_subscribers().into_iter().map(|(subscribers, topics)| {
        let assigned = subscribers.into_iter().map(|member| (member, Vec::new())).collect();
        let mut pool = SameSubscribersPool { assigned, unassigned: Vec::new() };
        for topic in topics {
            for partition in (0..topic.partitions).map(|index| (topic.id, index)) {
                let kept = owners.get(&partition).and_then(|owner| pool.assigned.get_mut(owner));
                kept.unwrap_or(&mut pool.unassigned).push(partition);
            }
        }
        // Balancing takes partitions from the end of a member's list. Sort by partition index, so
        // that a member gives up some partitions of each topic rather than whole topics.
        for partitions in pool.assigned.values_mut() {
            partitions.sort_by_key(|&(_, index)| index);
        }
        pool
    });
    pools.collect()
}

impl SameSubscribersPool {
    fn members_by_load(&self, loads: &[usize]) -> BTreeSet<(usize, usize)> {
        self.assigned.keys().map(|&member| (loads[member], member)).collect()
    }

    fn assign_unassigned(&mut self, loads: &mut [usize]) {
        let mut receivers = self.members_by_load(loads);
        for partition in std::mem::take(&mut self.unassigned) {
            self.assign_to_least_loaded(partition, &mut receivers, loads);
        }
    }

    /// Moves partitions from the most to the least loaded subscribers. Returns how many moved.
    fn balance(&mut self, loads: &mut [usize]) -> usize {
        let mut members = self.members_by_load(loads);
        let mut moved = 0;
        while let Some((load, donor)) = members.pop_last()
            && members.first().is_some_and(|(lowest, _)| lowest + 1 < load)
        {
            // Skip a member that owns no partition of the topics being balanced.
            let Some(partition) = self.assigned.get_mut(&donor).and_then(Vec::pop) else {
                continue;
            };
            self.assign_to_least_loaded(partition, &mut members, loads);
            loads[donor] -= 1;
            members.insert((loads[donor], donor));
            moved += 1;
        }
        moved
    }

    fn assign_to_least_loaded(
        &mut self,
        partition: PartitionId,
        members: &mut BTreeSet<(usize, usize)>,
        loads: &mut [usize],
    ) {
        let (_, member) = members.pop_first().expect("a pool has a subscriber");
        self.assigned.entry(member).or_default().push(partition);
        loads[member] += 1;
        members.insert((loads[member], member));
    }
}
