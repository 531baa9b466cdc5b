//! Moving replicas of a partition to other brokers (KIP-455).
//!
//! During a reassignment the replica list has the target replicas, followed by the removing
//! replicas. Once the adding replicas are in sync, `election::edit_partition_and_elect` drops the removing ones.
//! No replica is dropped while it is one of the `min.insync.replicas` copies of the committed
//! records, not even by a cancellation.

use std::sync::Arc;

use super::election::{ElectionRules, edit_partition_and_elect};
use super::state::CommandContext;
use super::{CommandResult, placement, replica_states, topic};
use crate::{
    BrokerId, BrokerIds, ControlError, FactorSource, LogFacts, Partition, Record, TopicPartition,
    Uuid,
};

/// Starts or changes a reassignment; `None` cancels the one in progress. Returns no records if the
/// partition already has the requested assignment. `is_explicit` is the new value of
/// [`crate::ReplicaStates::is_explicit`], if it changes.
pub(super) fn reassign(
    state: CommandContext<'_>,
    id: &TopicPartition,
    replicas: Option<&[BrokerId]>,
    is_explicit: Option<bool>,
) -> CommandResult {
    topic::check_exists(state, &id.topic)?;
    let unknown = || ControlError::UnknownTopicOrPartition(Some(id.to_string()));
    let partition = state.image.partitions.get(id).ok_or_else(unknown)?;
    let after = match replicas {
        Some(replicas) => begin(state, partition, replicas, is_explicit)?,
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
    replica_states::record_unclean_election(&mut after);
    // The operator wants the records of the restored log, whichever offsets were deleted since.
    after.states = after.states.with_log(LogFacts::default());
    Ok(vec![Record::from(after)])
}

fn begin(
    state: CommandContext<'_>,
    partition: &Arc<Partition>,
    target: &[BrokerId],
    is_explicit: Option<bool>,
) -> Result<Option<Partition>, ControlError> {
    topic::check_assignment(state, target, None)?;
    placement::check_uncordoned(state.image, &without(target, &partition.replicas))?;
    let mut after = with_target(state, partition, target)?;
    if let Some(is_explicit) = is_explicit {
        after.states = after.states.with_explicit_assignment(is_explicit);
    }
    let source = factor_source(state, partition, target, is_explicit);
    after.states = after.states.with_factor_source(source);
    topic::check_size_after_reassignment(state, partition, &after)?;
    Ok(edit_partition_and_elect(partition, ElectionRules::new(state), |it| *it = after))
}

/// Who has decided the replication factor once `partition` is reassigned to `target`.
fn factor_source(
    state: CommandContext<'_>,
    partition: &Partition,
    target: &[BrokerId],
    is_explicit: Option<bool>,
) -> FactorSource {
    let (before, after) = (partition.target_replicas().count(), target.len());
    // Lowering the factor to what the uncordoned brokers allow is the way to remove a broker.
    let is_default = after > before || after >= placement::default_replication_factor(state.image);
    match is_explicit {
        Some(true) => FactorSource::Unrecorded,
        // A plan that moves nothing confirms the factor.
        None if !partition.is_reassigning() && *partition.replicas == *target => FactorSource::User,
        _ if after == before || is_default && partition.follows_cluster() => {
            partition.states.factor_source
        }
        _ => FactorSource::User,
    }
}

fn cancel(
    state: CommandContext<'_>,
    partition: &Arc<Partition>,
) -> Result<Option<Partition>, ControlError> {
    let adding = &partition.adding_replicas;
    if !partition.is_reassigning() {
        return Err(ControlError::NoReassignmentInProgress(partition.id.to_string()));
    }
    let after = with_target(state, partition, &without(&partition.replicas, adding))?;
    Ok(edit_partition_and_elect(partition, ElectionRules::new(state), |it| *it = after))
}

/// The partition on its way from its original replicas to `target`.
fn with_target(
    state: CommandContext<'_>,
    partition: &Partition,
    target: &[BrokerId],
) -> Result<Partition, ControlError> {
    let original = without(&partition.replicas, &partition.adding_replicas);
    let mut removing = without(&original, target);
    // The replicas that an earlier reassignment was adding leave at once, unless they are needed.
    let mut dropped = without(&partition.adding_replicas, target);
    check_eligible_replica_stays(partition, &dropped)?;
    if !state.may_remove_replicas(partition, &dropped) {
        let has_records = |id: &BrokerId| partition.has_had_committed_records(*id);
        removing.extend(dropped.iter().copied().filter(has_records));
        dropped = without(&dropped, &removing);
    }
    Ok(Partition {
        replicas: [target, &removing].concat().into(),
        isr: without(&partition.isr, &dropped),
        adding_replicas: without(target, &original),
        removing_replicas: removing,
        ..partition.clone()
    })
}

/// Fails if only `removed` replicas are in the ISR or the ELR.
fn check_eligible_replica_stays(
    partition: &Partition,
    removed: &[BrokerId],
) -> Result<(), ControlError> {
    if partition.isr.iter().chain(&partition.elr).all(|id| removed.contains(id)) {
        return Err(ControlError::InvalidReplicaAssignment(format!(
            "Unable to revert partition assignment for {} because it would require an unclean \
             leader election.",
            partition.id
        )));
    }
    Ok(())
}

fn without(all: &[BrokerId], removed: &[BrokerId]) -> BrokerIds {
    all.iter().copied().filter(|it| !removed.contains(it)).collect()
}
