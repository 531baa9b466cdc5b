//! Decides which brokers hold the replicas of a partition. No I/O.
//!
//! ```text
//!  stripe      new partitions                        the controller
//!  replace     replicas that must leave a broker     healing, `janus brokers drain`
//!  rebalance   the next few voluntary moves          continuous balancing
//!  balance     all moves towards an even cluster     `janus topics move --balance`
//!  resize      more or fewer replicas                `janus topics move --replication-factor`
//!  assign      the brokers that an operator names    `janus topics move --to`
//! ```
//!
//! Every plan for existing partitions starts from a [`ReplicaLayout`], and goes through
//! `AssignmentPlan`. So all of them count racks, free space, preferred leaders and the moves in
//! progress in the same way.

mod balance;
mod brokers;
mod layout;
mod leaders;
mod load;
mod rebalance;
mod replace;
mod resize;
mod stripe;
#[cfg(test)]
mod tests;
pub mod throttles;

pub use self::balance::balance;
pub use self::brokers::{Availability, Broker, Brokers, Disk, free_space_margin};
pub use self::layout::{PartitionName, PartitionSizes, Placement, ReplicaLayout};
pub use self::leaders::even_out_leaders;
use self::load::AssignmentPlan;
pub use self::rebalance::rebalance;
pub use self::replace::{
    Blocked, DrainError, LeavingReplica, Obstacle, ReplacementPlan, drain, replace,
};
pub use self::resize::{FORMER_REPLICATION_FACTOR, ResizeError, grow, resize};
pub use self::stripe::{PlacementError, stripe};

/// The client id with which a tool submits the replicas that the planner chose. The partition does
/// not get an explicit assignment, as it does from any other client.
pub const PLANNER_CLIENT_ID: &str = "janus-planner";
/// The client id with which a tool removes a partition's explicit assignment.
pub const RELEASE_CLIENT_ID: &str = "janus-release";

/// The error for a plan that copies more to a broker than its disks can take.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the plan copies {} to broker {broker}, which can spare only {}; free space there, or choose \
     another broker",
    util::words::bytes(*.needed_bytes),
    util::words::bytes(*.spare_bytes)
)]
pub struct NoSpace {
    pub broker: i32,
    pub needed_bytes: u64,
    pub spare_bytes: u64,
}

/// Assigns every partition to exactly these brokers, with preferred leaders in round-robin order.
pub fn assign(layout: &ReplicaLayout, to: &[i32]) -> Result<Vec<Placement>, NoSpace> {
    let mut plan = AssignmentPlan::of(layout);
    let before = Vec::from_iter(to.iter().map(|id| plan.spare_bytes(*id)));
    for index in 0..layout.partitions.len() {
        for &broker in to {
            if let Some(spare_bytes) = plan.size_limit_exceeded(index, broker) {
                return Err(NoSpace { broker, needed_bytes: plan.size(index), spare_bytes });
            }
        }
        let mut replicas = to.to_vec();
        replicas.rotate_left(index % to.len().max(1));
        plan.set_replicas(index, replicas);
    }
    for (&broker, before) in to.iter().zip(before) {
        let after = plan.spare_bytes(broker);
        if after < before.min(0) {
            let (needed_bytes, spare_bytes) = (after.abs_diff(before), before.max(0) as u64);
            return Err(NoSpace { broker, needed_bytes, spare_bytes });
        }
    }
    Ok(plan.finish())
}
