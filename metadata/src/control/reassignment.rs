//! Moving replicas of a partition to other brokers (KIP-455).
//!
//! During a reassignment the replica list has the target replicas, followed by the removing
//! replicas. Once the adding replicas are in sync, `election::edit_partition_and_elect` drops the removing ones.

use std::sync::Arc;

use super::election::{ElectionRules, edit_partition_and_elect};
use super::state::CommandContext;
use super::{CommandResult, placement, replica_states, topic};
use crate::{BrokerId, BrokerIds, ControlError, Partition, Record, TopicPartition, Uuid};

/// Starts or changes a reassignment; `None` cancels the one in progress. Returns no records if the
/// partition already has the requested assignment.
pub(super) fn reassign(
    state: CommandContext<'_>,
    id: &TopicPartition,
    replicas: Option<&[BrokerId]>,
) -> CommandResult {
    topic::check_exists(state, &id.topic)?;
    let unknown = || ControlError::UnknownTopicOrPartition(Some(id.to_string()));
    let partition = state.image.partitions.get(id).ok_or_else(unknown)?;
    let after = match replicas {
        Some(replicas) => begin(state, partition, replicas)?,
        None => cancel(state, partition)?,
    };
    Ok(after.into_iter().map(Record::from).collect())
}

/// Makes `broker` the leader by an unclean election, with a leader epoch above `log_epoch`, the
/// last epoch of the log being restored. The broker's replica may be offline, because the broker
/// swaps in the restored log when it applies this election.
pub(super) fn elect_replica_uncleanly(
    state: CommandContext<'_>,
    (topic_id, partition): (Uuid, i32),
    broker: BrokerId,
    log_epoch: i32,
) -> CommandResult {
    let topic = state.image.topic_by_id(&topic_id).ok_or(ControlError::UnknownTopicId(topic_id))?;
    let id = TopicPartition::new(topic.name.clone(), partition);
    let unknown = || ControlError::UnknownTopicOrPartition(Some(id.to_string()));
    let before = state.image.partitions.get(&id).ok_or_else(unknown)?;
    if !state.image.is_active(broker) || !before.replicas.contains(&broker) {
        return Err(ControlError::EligibleLeadersNotAvailable);
    }
    // `log_epoch` comes from a record batch, whose CRC does not cover it, so it may be corrupt.
    // Reject a value that leaves too few leader epochs for later elections.
    if log_epoch > before.leader_epoch.max(i32::MAX - 1_000_000) {
        return Err(ControlError::InvalidRequest(format!("invalid leader epoch {log_epoch}")));
    }
    let mut after = Partition {
        leader: Some(broker),
        isr: BrokerIds::from_iter([broker]),
        elr: BrokerIds::new(),
        last_known_leader: None,
        recovering: true,
        leader_epoch: before.leader_epoch.max(log_epoch) + 1,
        partition_epoch: before.partition_epoch + 1,
        ..Partition::clone(before)
    };
    replica_states::record_unclean_election(state, &mut after);
    Ok(vec![Record::from(after)])
}

fn begin(
    state: CommandContext<'_>,
    partition: &Arc<Partition>,
    target: &[BrokerId],
) -> Result<Option<Partition>, ControlError> {
    topic::check_assignment(state, target, None)?;
    placement::check_uncordoned(state.image, &without(target, &partition.replicas))?;
    let original = without(&partition.replicas, &partition.adding_replicas);
    let adding = without(target, &original);
    let removing = without(&original, target);
    let replicas = [target, &removing].concat();
    topic::check_size_after_reassignment(state, &partition.id, [&replicas, &adding, &removing])?;
    // Replicas that an earlier reassignment was adding, and that are not in the new target, are
    // removed immediately.
    let dropped = without(&partition.replicas, &replicas);
    let isr = checked_isr_without(partition, &dropped)?;
    Ok(edit_partition_and_elect(partition, ElectionRules::new(state), |after| {
        after.replicas = replicas.into();
        after.isr = isr;
        after.adding_replicas = adding;
        after.removing_replicas = removing;
    }))
}

fn cancel(
    state: CommandContext<'_>,
    partition: &Arc<Partition>,
) -> Result<Option<Partition>, ControlError> {
    let adding = &partition.adding_replicas;
    if adding.is_empty() && partition.removing_replicas.is_empty() {
        return Err(ControlError::NoReassignmentInProgress(partition.id.to_string()));
    }
    let isr = checked_isr_without(partition, adding)?;
    Ok(edit_partition_and_elect(partition, ElectionRules::new(state), |after| {
        after.replicas = without(&partition.replicas, adding);
        after.isr = isr;
        after.adding_replicas.clear();
        after.removing_replicas.clear();
    }))
}

/// Returns the ISR without `removed`. Fails if no other replica is in the ISR or the ELR.
fn checked_isr_without(
    partition: &Partition,
    removed: &[BrokerId],
) -> Result<BrokerIds, ControlError> {
    let isr = without(&partition.isr, removed);
    if isr.is_empty() && without(&partition.elr, removed).is_empty() {
        return Err(ControlError::InvalidReplicaAssignment(format!(
            "Unable to revert partition assignment for {} because it would require an unclean \
             leader election.",
            partition.id
        )));
    }
    Ok(isr)
}

fn without(all: &[BrokerId], removed: &[BrokerId]) -> BrokerIds {
    all.iter().copied().filter(|it| !removed.contains(it)).collect()
}
