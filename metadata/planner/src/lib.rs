//! Decides which brokers hold the replicas of a partition. No I/O.
//!
//! The controller places new partitions with [`stripe()`]. Tools plan reassignments with
//! [`balance()`] and [`drain`], which move as few replicas as possible. All three take the same
//! [`Brokers`] input, and none reduces the number of racks that a partition spans unless it must.

mod balance;
mod brokers;
mod load;
mod stripe;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use self::balance::balance;
pub use self::brokers::{Availability, Broker, Brokers};
use self::load::AssignmentPlan;
pub use self::stripe::{PlacementError, stripe};

/// A topic and a partition number.
pub type PartitionName = (String, i32);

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

/// The error when a broker cannot be drained, because no other broker is available to take one of
/// its replicas.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{topic}-{partition} has replication factor {replication_factor}, and no other broker is \
     available to replace broker {leaving}; add or uncordon a broker first"
)]
pub struct NoReplacement {
    topic: String,
    partition: i32,
    replication_factor: usize,
    leaving: i32,
}

/// The size of each partition in bytes. A partition that is not in the map counts as empty.
pub type PartitionSizes = BTreeMap<PartitionName, u64>;

impl Placement {
    pub fn name(&self) -> PartitionName {
        (self.topic.clone(), self.partition)
    }
}

/// Assigns partitions to exactly these brokers, with preferred leaders in round-robin order.
pub fn assign_to_brokers(partitions: &[Placement], to: &[i32]) -> Vec<Placement> {
    let placed = partitions.iter().enumerate().map(|(turn, placement)| {
        let mut replicas = to.to_vec();
        replicas.rotate_left(turn % to.len().max(1));
        Placement { replicas, ..placement.clone() }
    });
    changed_placements(partitions, placed.collect())
}

/// Plans to move every replica off the broker `leaving`.
pub fn drain(
    partitions: &[Placement],
    brokers: &Brokers,
    sizes: &PartitionSizes,
    leaving: i32,
) -> Result<Vec<Placement>, NoReplacement> {
    let mut brokers = brokers.clone();
    brokers.exclude(leaving);
    let mut load = AssignmentPlan::of(partitions, &brokers, sizes);
    for index in load.partitions_largest_first() {
        if !load.replicas(index).contains(&leaving) {
            continue;
        }
        let Some(target) = load.best_target(index, leaving) else {
            let Placement { topic, partition, replicas } = partitions[index].clone();
            let replication_factor = replicas.len();
            return Err(NoReplacement { topic, partition, replication_factor, leaving });
        };
        load.move_replica(index, leaving, target);
    }
    Ok(changed_placements(partitions, load.finish()))
}

fn changed_placements(before: &[Placement], after: Vec<Placement>) -> Vec<Placement> {
    let pairs = before.iter().zip(after);
    pairs.filter(|(before, after)| *before != after).map(|(_, after)| after).collect()
}
