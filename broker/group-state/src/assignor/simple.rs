//! The assignor of share groups. Every partition gets a member, and every member a partition.

use std::collections::BTreeSet;

use kafka::PartitionId;

use super::GroupSpec;
use crate::Partitions;

/// Returns the target of each member of `spec`, in order.
pub(super) fn assign(spec: &GroupSpec) -> Vec<Partitions> {
    let mut targets = vec![Partitions::new(); spec.members.len()];
    for (members, topics) in spec.topics_by_subscribers() {
        let partitions = topics.iter().flat_map(|it| (0..it.partitions).map(|at| (it.id, at)));
        let previous = members.iter().map(|index| &*spec.members[*index].target);
        for (index, share) in members.iter().zip(divide(partitions.collect(), previous.collect())) {
            targets[*index].extend(share);
        }
    }
    targets
}

/// Gives every partition the same number of members, and keeps what it can of `previous`.
fn divide(mut partitions: Vec<PartitionId>, previous: Vec<&Partitions>) -> Vec<Partitions> {
    partitions.sort_unstable();
    let mut shares = vec![Partitions::new(); previous.len()];
    if partitions.is_empty() {
        return shares;
    }
    let sharing = shares.len().div_ceil(partitions.len());
    let mut vacancies = vec![sharing; partitions.len()];
    let total = sharing * partitions.len();
    let (quota, mut above_quota) = (total / shares.len(), total % shares.len());
    for (share, previous) in shares.iter_mut().zip(previous) {
        for at in previous.iter().filter_map(|it| partitions.binary_search(it).ok()) {
            if vacancies[at] > 0 && share.len() < quota + usize::from(above_quota > 0) {
                vacancies[at] -= 1;
                above_quota -= usize::from(share.len() == quota);
                share.insert(partitions[at]);
            }
        }
    }
    let mut by_load = BTreeSet::from_iter(shares.iter().map(Partitions::len).zip(0..));
    for (partition, vacancies) in partitions.into_iter().zip(vacancies) {
        for _ in 0..vacancies {
            let lacks_it = |(_, member): &&(usize, usize)| !shares[*member].contains(&partition);
            let Some(&(load, member)) = by_load.iter().find(lacks_it) else { break };
            by_load.remove(&(load, member));
            by_load.insert((load + 1, member));
            shares[member].insert(partition);
        }
    }
    shares
}
