//! Finds new brokers for replicas that must leave theirs. Each replica has its own outcome, so one
//! that has no place blocks no other.

use std::collections::{BTreeMap, BTreeSet};

use util::words::bytes;

use crate::layout::{Placement, ReplicaLayout};
use crate::load::AssignmentPlan;

/// A replica that must leave its broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeavingReplica {
    /// The position of its partition in [`ReplicaLayout::partitions`].
    pub index: usize,
    pub broker: i32,
}

/// Why a replica has no new broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Every available broker already has a replica of the partition.
    NoBroker,
    /// The partition does not fit anywhere. `broker` has the most space left.
    NoSpace { broker: i32, needed_bytes: u64, spare_bytes: u64 },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blocked {
    pub replica: LeavingReplica,
    pub obstacle: Obstacle,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct ReplacementPlan {
    pub moves: Vec<Placement>,
    pub blocked: Vec<Blocked>,
    /// The positions of the partitions whose voluntary moves must be cancelled, so that a blocked
    /// replica fits in a later plan.
    pub cancelled: Vec<usize>,
}

/// Plans a replacement for each of `replicas`, in their order.
///
/// At most `starts_max` partitions start to move; those that are already moving do not count.
/// `voluntary` has the positions of the partitions whose moves may be cancelled to make room.
pub fn replace(
    layout: &ReplicaLayout,
    replicas: &[LeavingReplica],
    voluntary: &[usize],
    starts_max: usize,
) -> ReplacementPlan {
    let mut plan = AssignmentPlan::of(layout);
    let mut voluntary = VoluntaryMoves::of(&plan, voluntary);
    let (mut started, mut blocked, mut cancelled) = (BTreeSet::new(), Vec::new(), Vec::new());
    for &replica @ LeavingReplica { index, broker } in replicas {
        let starts = !plan.is_moving(index) && !started.contains(&index);
        if starts && started.len() >= starts_max {
            continue;
        }
        match choose_target(layout, &plan, index, broker) {
            Ok(target) => {
                let was_preferred = plan.replicas(index).first() == Some(&broker);
                plan.move_replica(index, broker, target);
                if was_preferred {
                    plan.even_out_preferred_leader(index);
                }
                started.extend(starts.then_some(index));
            }
            Err(obstacle) => {
                blocked.push(Blocked { replica, obstacle });
                let candidates = Vec::from_iter(other_brokers(layout, &plan, index));
                cancelled.extend(voluntary.give_way(&plan, index, &candidates));
            }
        }
    }
    let mut moves = plan.finish();
    // A cancelled move may also have had a lost target.
    cancelled.sort_unstable();
    cancelled.dedup();
    moves.retain(|it| {
        let index = layout.index_of(&it.topic, it.partition);
        index.is_none_or(|it| cancelled.binary_search(&it).is_err())
    });
    ReplacementPlan { moves, blocked, cancelled }
}

/// The available brokers that could get a new replica of the partition at `index`.
fn other_brokers(
    layout: &ReplicaLayout,
    plan: &AssignmentPlan<'_>,
    index: usize,
) -> impl Iterator<Item = i32> {
    // A broker that has just been replaced in this partition is still in the layout.
    layout.brokers.available().filter(move |id| {
        !plan.replicas(index).contains(id)
            && !layout.partitions[index].replicas.contains(id)
            && !layout.unusable.contains(&(index, *id))
    })
}

/// Chooses the broker for a replica that the partition at `index` needs in place of `source`.
pub(super) fn choose_target(
    layout: &ReplicaLayout,
    plan: &AssignmentPlan<'_>,
    index: usize,
    source: i32,
) -> Result<i32, Obstacle> {
    let candidates = || other_brokers(layout, plan, index);
    let fitting = candidates().filter(|id| plan.fits(index, *id));
    plan.best_target_among(index, source, fitting).ok_or_else(|| {
        let Some(roomiest) = candidates().max_by_key(|id| plan.spare_bytes(*id)) else {
            return Obstacle::NoBroker;
        };
        Obstacle::NoSpace {
            broker: roomiest,
            needed_bytes: plan.size(index),
            spare_bytes: (plan.spare_bytes(roomiest).max(0) as u64)
                .min(plan.size_limit_exceeded(index, roomiest).unwrap_or(u64::MAX)),
        }
    })
}

/// The voluntary moves in progress, by the broker that they copy to.
struct VoluntaryMoves(BTreeMap<i32, IncomingCopies>);

#[derive(Default)]
struct IncomingCopies {
    /// The positions of the partitions, with the largest last.
    partitions: Vec<usize>,
    bytes: i64,
    /// The bytes that the cancellations so far free, beyond what the blocked replicas need.
    freed_bytes: i64,
}

impl VoluntaryMoves {
    fn of(plan: &AssignmentPlan<'_>, voluntary: &[usize]) -> Self {
        let mut by_broker: BTreeMap<i32, IncomingCopies> = BTreeMap::new();
        let mut voluntary = voluntary.to_vec();
        voluntary.sort_by_key(|index| plan.size(*index));
        for index in voluntary {
            for broker in plan.adding_replicas(index) {
                let copies = by_broker.entry(broker).or_default();
                copies.partitions.push(index);
                copies.bytes += plan.size(index) as i64;
            }
        }
        Self(by_broker)
    }

    /// Returns the moves to cancel so that partition `index` fits on one of `candidates`. Returns
    /// none if that would not be enough.
    fn give_way(
        &mut self,
        plan: &AssignmentPlan<'_>,
        index: usize,
        candidates: &[i32],
    ) -> Vec<usize> {
        let (needed, mut cancelled) = (plan.size(index) as i64, Vec::new());
        for broker in candidates {
            let spare = plan.spare_bytes(*broker);
            let copies = self.0.get_mut(broker);
            let Some(copies) = copies.filter(|it| spare + it.freed_bytes + it.bytes >= needed)
            else {
                continue;
            };
            while spare + copies.freed_bytes < needed
                && let Some(largest) = copies.partitions.pop()
            {
                copies.bytes -= plan.size(largest) as i64;
                copies.freed_bytes += plan.size(largest) as i64;
                cancelled.push(largest);
            }
            copies.freed_bytes -= needed;
            break;
        }
        cancelled
    }
}

/// Why a broker cannot be drained.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DrainError {
    #[error(
        "{partition} has replication factor {replication_factor}, and no other broker is \
         available to replace broker {leaving}; add or uncordon a broker first"
    )]
    NoBroker { partition: String, replication_factor: usize, leaving: i32 },
    #[error(
        "{} of broker {leaving} do not fit on the other brokers: {partition} needs {}, and broker \
         {broker}, which has the most space, could spare only {}; free space or add a broker first",
        bytes(*.excess_bytes),
        bytes(*.needed_bytes),
        bytes(*.spare_bytes)
    )]
    NoSpace {
        leaving: i32,
        excess_bytes: u64,
        partition: String,
        needed_bytes: u64,
        broker: i32,
        spare_bytes: u64,
    },
}

/// Plans to move every replica off the broker `leaving`, or none if one has no place. The plan
/// includes the moves off that broker that are in progress.
pub fn drain(layout: &ReplicaLayout, leaving: i32) -> Result<Vec<Placement>, DrainError> {
    let size = |index: usize| layout.sizes.get(&layout.partitions[index].name()).copied();
    let held = layout.partitions.iter().enumerate().filter(|it| it.1.replicas.contains(&leaving));
    let mut replicas =
        Vec::from_iter(held.map(|it| LeavingReplica { index: it.0, broker: leaving }));
    replicas.sort_by_cached_key(|it| std::cmp::Reverse(size(it.index)));
    let ReplacementPlan { mut moves, blocked, .. } = replace(layout, &replicas, &[], usize::MAX);
    let Some(first) = blocked.first() else {
        moves.extend(layout.partitions_leaving(leaving).cloned());
        return Ok(moves);
    };
    let Placement { topic, partition, replicas } = &layout.partitions[first.replica.index];
    let partition = format!("{topic}-{partition}");
    Err(match first.obstacle.clone() {
        Obstacle::NoBroker => {
            DrainError::NoBroker { partition, replication_factor: replicas.len(), leaving }
        }
        Obstacle::NoSpace { broker, needed_bytes, spare_bytes } => {
            let excess_bytes = blocked.iter().filter_map(|it| size(it.replica.index)).sum();
            DrainError::NoSpace {
                leaving,
                excess_bytes,
                partition,
                needed_bytes,
                broker,
                spare_bytes,
            }
        }
    })
}
