//! Plans to change the replication factor of partitions. It keeps as many replicas as it can.

use util::words::{bytes, plain_count_with_noun};

use crate::layout::{Placement, ReplicaLayout};
use crate::leaders;
use crate::load::AssignmentPlan;
use crate::replace::{Obstacle, choose_target};

/// The topic config in which a restore records the replication factor that a topic has lost.
pub const FORMER_REPLICATION_FACTOR: &str = "janus.former.replication.factor";

/// Stands for the broker of a replica that does not exist yet.
const NO_BROKER: i32 = -1;

/// Why a partition cannot get another replica.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ResizeError {
    #[error(
        "{partition} cannot have {factor} replicas, because only {} can hold it; add, start or \
         uncordon a broker first",
        plain_count_with_noun(*.brokers, "broker")
    )]
    TooFewBrokers { partition: String, factor: usize, brokers: usize },
    #[error(
        "another replica of {partition} needs {}, and broker {broker}, which has the most space, \
         could spare only {}; free space or add a broker first",
        bytes(*.needed_bytes),
        bytes(*.spare_bytes)
    )]
    NoSpace { partition: String, needed_bytes: u64, broker: i32, spare_bytes: u64 },
}

/// Plans to give every partition `factor` replicas, or none if one cannot have them.
pub fn resize(layout: &ReplicaLayout, factor: usize) -> Result<Vec<Placement>, ResizeError> {
    let mut plan = AssignmentPlan::of(layout);
    let mut changed = plan.partitions_largest_first();
    changed.retain(|index| plan.replicas(*index).len() != factor);
    for &index in &changed {
        while plan.replicas(index).len() < factor {
            let target = choose_target(layout, &plan, index, NO_BROKER).map_err(|it| {
                error_of(&layout.partitions[index], it, factor, plan.replicas(index))
            })?;
            plan.set_replicas(index, [plan.replicas(index), &[target]].concat());
        }
        while plan.replicas(index).len() > factor
            && let Some(broker) = least_useful_replica(layout, &plan, index)
        {
            let staying = plan.replicas(index).iter().copied().filter(|id| *id != broker);
            plan.set_replicas(index, staying.collect());
        }
    }
    changed.sort_unstable();
    leaders::even_out(&mut plan, &changed, usize::MAX);
    Ok(plan.finish())
}

/// Plans to give the partitions at the ascending `positions` up to `factor` replicas, as far as there
/// are brokers for them. At most `changes_max` partitions change.
pub fn grow(
    layout: &ReplicaLayout,
    positions: &[usize],
    factor: usize,
    changes_max: usize,
) -> Vec<Placement> {
    let mut plan = AssignmentPlan::of(layout);
    let has_grown = |&index: &usize| {
        while plan.replicas(index).len() < factor
            && let Ok(target) = choose_target(layout, &plan, index, NO_BROKER)
        {
            plan.set_replicas(index, [plan.replicas(index), &[target]].concat());
        }
        plan.replicas(index).len() > layout.partitions[index].replicas.len()
    };
    let changed = Vec::from_iter(positions.iter().copied().filter(has_grown).take(changes_max));
    leaders::even_out(&mut plan, &changed, usize::MAX);
    plan.finish()
}

fn error_of(of: &Placement, obstacle: Obstacle, factor: usize, placed: &[i32]) -> ResizeError {
    let partition = format!("{}-{}", of.topic, of.partition);
    match obstacle {
        Obstacle::NoBroker => {
            ResizeError::TooFewBrokers { partition, factor, brokers: placed.len() }
        }
        Obstacle::NoSpace { broker, needed_bytes, spare_bytes } => {
            ResizeError::NoSpace { partition, needed_bytes, broker, spare_bytes }
        }
    }
}

/// Prefers a replica that is out of sync, then one that adds no rack, then a cordoned one, then the
/// one whose broker has the most.
fn least_useful_replica(
    layout: &ReplicaLayout,
    plan: &AssignmentPlan<'_>,
    index: usize,
) -> Option<i32> {
    let (brokers, replicas) = (&layout.brokers, plan.replicas(index));
    let out_of_sync = layout.out_of_sync.get(&layout.partitions[index].name());
    replicas.iter().copied().max_by_key(|&id| {
        let adds_no_rack =
            plan.shares_rack_with_other_replica(index, id, id) || brokers.rack(id).is_none();
        (
            (brokers.is_down(id), out_of_sync.is_some_and(|it| it.contains(&id))),
            adds_no_rack,
            !brokers.is_available(id),
            plan.topic_load(index, id).replicas,
            id != replicas[0],
            plan.broker_total(id).bytes,
        )
    })
}
