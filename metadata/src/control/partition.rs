//! ISR changes that partition leaders propose, replica states that brokers report, and elections
//! that operators request.

use std::sync::Arc;

use super::election::{ElectionRules, edit_partition_and_elect};
use super::state::CommandContext;
use super::{AlterPartition, CommandResult, Election, SetReplicaState, replica_states, tier};
use crate::{
    BrokerId, BrokerIds, ControlError, LogFacts, Partition, Record, ReplicaState, TopicPartition,
    Uuid,
};

/// Changes an ISR (KIP-497, KIP-903). The checks and their order are Kafka's. The result is one
/// [`Record::Partition`]. If its leader is not the sender, then a reassignment was completed or the
/// sender is giving up leadership, which corresponds to Kafka's NEW_LEADER_ELECTED.
///
/// Unlike in Kafka, a leader may propose an ISR without itself, if its log is corrupt or none of
/// its followers can reach it.
pub(super) fn alter(state: CommandContext<'_>, request: &AlterPartition) -> CommandResult {
    state.check_broker_epoch(request.broker, request.broker_epoch)?;
    let partition = find_by_id(state, request.topic_id, request.partition)?;
    check_leader_and_epochs(partition, request)?;
    check_isr(partition, request)?;
    for (member, epoch) in &request.isr {
        // A read-only replica may stay in the ISR, but may not join it. `election::edit_partition_and_elect` removes
        // it from the ISR as soon as a writable member can take over.
        let may_be_in_sync = match partition.replica_state(*member) {
            ReplicaState::Online => true,
            ReplicaState::ReadOnly => partition.isr.contains(member),
            ReplicaState::Offline => false,
        };
        if !may_be_in_sync || !may_be_in_isr(state, request.broker, *member, *epoch) {
            return Err(ControlError::IneligibleReplica(*member));
        }
    }
    let resigns = request.isr.iter().all(|(member, _)| *member != request.broker);
    let rules = match resigns {
        // The leader is removing itself from the ISR, so its log may be corrupt. Treat that as an
        // unclean shutdown, so that it is not elected again until it has caught up.
        true => ElectionRules::new(state).with_unclean_shutdown(request.broker),
        false => ElectionRules::new(state),
    };
    let after = edit_partition_and_elect(partition, rules, |after| {
        after.isr = request.isr.iter().map(|(member, _)| *member).collect();
        after.recovering = request.recovering;
        if after.is_new() {
            after.states = after.states.with_log(LogFacts { is_new: false, ..after.states.log });
        }
        // A leader in controlled shutdown stays in the ISR only while no active member can take
        // over.
        if after.isr.iter().any(|it| state.image.is_active(*it)) {
            after.isr.retain(|it| state.image.is_active(*it));
        }
    });
    Ok(vec![after.map_or_else(|| Record::Partition(partition.clone()), Record::from)])
}

/// Checks the request's leader and partition epochs. If they are higher than this controller knows,
/// this controller is stale.
fn check_leader_and_epochs(
    partition: &Partition,
    request: &AlterPartition,
) -> Result<(), ControlError> {
    if request.leader_epoch > partition.leader_epoch
        || request.partition_epoch > partition.partition_epoch
    {
        return Err(ControlError::NotController);
    }
    if request.leader_epoch < partition.leader_epoch {
        let (got, current) = (request.leader_epoch, partition.leader_epoch);
        return Err(ControlError::FencedLeaderEpoch { got, current });
    }
    if partition.leader != Some(request.broker) {
        return Err(ControlError::InvalidRequest(format!(
            "broker {} does not lead {}",
            request.broker, partition.id
        )));
    }
    if request.partition_epoch < partition.partition_epoch {
        let (got, current) = (request.partition_epoch, partition.partition_epoch);
        return Err(ControlError::InvalidUpdateVersion { got, current });
    }
    Ok(())
}

fn check_isr(partition: &Partition, request: &AlterPartition) -> Result<(), ControlError> {
    let invalid = |why: String| Err(ControlError::InvalidRequest(why));
    let members = || request.isr.iter().map(|(member, _)| *member);
    for (index, member) in members().enumerate() {
        if !partition.replicas.contains(&member) {
            return invalid(format!("{member} is not a replica of {}", partition.id));
        }
        if members().take(index).any(|it| it == member) {
            return invalid(format!("{member} appears twice in the ISR of {}", partition.id));
        }
    }
    // Unlike in Kafka, a leader may leave the ISR, but other members must remain.
    if request.isr.is_empty() {
        return invalid(format!("the ISR of {} would be empty", partition.id));
    }
    if request.recovering && request.isr.len() > 1 {
        return invalid(format!("{} cannot grow its ISR while it is recovering", partition.id));
    }
    if request.recovering && !partition.recovering {
        return invalid(format!("{} has already recovered", partition.id));
    }
    Ok(())
}

/// Whether `member` may be in the ISR. A follower must be active, and fetch with its registered
/// broker epoch (KIP-903). The leader may be in controlled shutdown, because this request hands
/// over its leadership.
fn may_be_in_isr(
    state: CommandContext<'_>,
    leader: BrokerId,
    member: BrokerId,
    epoch: i64,
) -> bool {
    state.image.brokers.get(&member).is_some_and(|broker| {
        !broker.fenced
            && (!broker.in_controlled_shutdown || member == leader)
            && (epoch == -1 || epoch == broker.epoch)
    })
}

/// Records the state of a replica, and changes the ISR and the leader as that state requires.
pub(super) fn set_replica_state(
    state: CommandContext<'_>,
    request: &SetReplicaState,
) -> CommandResult {
    let broker = request.broker;
    state.check_broker_epoch(broker, request.broker_epoch)?;
    let key = (request.topic_id, request.partition);
    let partition = find_for_replica(state, key, broker, request.leader_epoch)?;
    if partition.replica_state(broker) == request.state {
        return Ok(Vec::new());
    }
    let states = partition.states.with_replica_state(broker, request.state);
    let after = match request.state {
        // Treat an offline replica like an unclean shutdown, because its log may come back
        // truncated or restored from a backup.
        ReplicaState::Offline => edit_partition_and_elect(
            partition,
            ElectionRules::new(state).with_unclean_shutdown(broker),
            |after| {
                after.states = states;
                after.isr.retain(|it| *it != broker);
            },
        ),
        ReplicaState::Online | ReplicaState::ReadOnly => {
            edit_partition_and_elect(partition, ElectionRules::new(state), |after| {
                after.states = states
            })
        }
    };
    Ok(after.into_iter().map(Record::from).collect())
}

/// Ends the leader's epoch, so that all replicas stop writing and report their logs. This is the
/// state that an unclean shutdown of the whole ISR leaves.
pub(super) fn compare_logs(
    state: CommandContext<'_>,
    key: (Uuid, i32),
    follower: BrokerId,
    leader_epoch: i32,
) -> CommandResult {
    let before = find_for_replica(state, key, follower, leader_epoch)?;
    let Some(leader) = before.leader else { return Ok(Vec::new()) };
    let mut after = Partition {
        elr: BrokerIds::from_iter([leader]),
        last_known_leader: None,
        ..before.without_leader_isr_and_elr().with_epochs_bumped_above(leader_epoch)
    };
    let min_isr = state.min_insync_replicas(&after);
    replica_states::update(state, before, &mut after, min_isr);
    Ok(vec![Record::from(after)])
}

pub(super) fn record_deletion(
    state: CommandContext<'_>,
    key: (Uuid, i32),
    leader: BrokerId,
    leader_epoch: i32,
    offset: i64,
) -> CommandResult {
    let before = find_for_leader(state, key, leader, leader_epoch)?;
    let mut records = Vec::from_iter(tier::after_deletion(state.image, key, offset));
    if offset > before.states.log.deleted_below {
        records.push(Record::from(Partition {
            states: before.states.with_log(LogFacts { deleted_below: offset, ..before.states.log }),
            partition_epoch: before.partition_epoch + 1,
            ..Partition::clone(before)
        }));
    }
    Ok(records)
}

/// Like [`find_for_replica`], but fails unless `leader` leads the partition.
pub(super) fn find_for_leader(
    state: CommandContext<'_>,
    key: (Uuid, i32),
    leader: BrokerId,
    leader_epoch: i32,
) -> Result<&Arc<Partition>, ControlError> {
    let partition = find_for_replica(state, key, leader, leader_epoch)?;
    if partition.leader != Some(leader) {
        let reason = format!("broker {leader} does not lead {}", partition.id);
        return Err(ControlError::InvalidRequest(reason));
    }
    Ok(partition)
}

/// Finds the partition of a report that a replica has made in `leader_epoch`. Fails unless that is
/// still the partition's epoch.
fn find_for_replica(
    state: CommandContext<'_>,
    (topic_id, index): (Uuid, i32),
    broker: BrokerId,
    leader_epoch: i32,
) -> Result<&Arc<Partition>, ControlError> {
    let partition = find_by_id(state, topic_id, index)?;
    let (got, current) = (leader_epoch, partition.leader_epoch);
    if got > current {
        return Err(ControlError::NotController);
    }
    if got < current {
        return Err(ControlError::FencedLeaderEpoch { got, current });
    }
    if !partition.replicas.contains(&broker) {
        let reason = format!("{broker} is not a replica of {}", partition.id);
        return Err(ControlError::InvalidRequest(reason));
    }
    Ok(partition)
}

/// Runs an election that an ElectLeaders request asks for.
pub(super) fn elect_leader(
    state: CommandContext<'_>,
    id: &TopicPartition,
    election: Election,
) -> CommandResult {
    if !state.image.topics.contains_key(&id.topic) {
        return Err(ControlError::UnknownTopicOrPartition(Some(id.topic.to_string())));
    }
    let partition = find(state, id)?;
    let (rules, is_needed, otherwise) = match election {
        Election::Preferred => (
            ElectionRules::new(state).preferred(),
            partition.leader != partition.replicas.first().copied(),
            ControlError::PreferredLeaderNotAvailable,
        ),
        Election::Unclean => (
            ElectionRules::new(state).unclean(),
            partition.leader.is_none(),
            ControlError::EligibleLeadersNotAvailable,
        ),
    };
    if !is_needed {
        return Err(ControlError::ElectionNotNeeded);
    }
    match edit_partition_and_elect(partition, rules, |_| {}).filter(|after| after.leader.is_some())
    {
        Some(after) => Ok(vec![Record::from(after)]),
        None => Err(otherwise),
    }
}

fn find_by_id(
    state: CommandContext<'_>,
    topic_id: Uuid,
    partition: i32,
) -> Result<&Arc<Partition>, ControlError> {
    let topic = state.image.topic_by_id(&topic_id).ok_or(ControlError::UnknownTopicId(topic_id))?;
    find(state, &TopicPartition { topic: topic.name.clone(), partition })
}

fn find<'a>(
    state: CommandContext<'a>,
    id: &TopicPartition,
) -> Result<&'a Arc<Partition>, ControlError> {
    let found = state.image.partitions.get(id);
    found.ok_or_else(|| ControlError::UnknownTopicOrPartition(Some(id.to_string())))
}
