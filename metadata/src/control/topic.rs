//! Topic creation and deletion, partition creation, and the validation of names and assignments.

use std::sync::Arc;

use super::state::CommandContext;
use super::{CommandResult, CreateTopic, TopicSelector, configs, placement, replica_states, tier};
use crate::assignment_size::{
    ASSIGNMENT_BYTES_MAX, Assignment, MOVING_ASSIGNMENT_BYTES_MAX, json_bytes,
};
use crate::{
    BrokerId, BrokerIds, Config, ConfigResource, ControlError, FactorSource, LogFacts, Partition,
    Record, ReplicaStates, Topic, TopicPartition, is_internal_topic,
};

/// The maximum length of a topic name, as in Kafka. It leaves space for the partition number in a
/// log directory's name.
const NAME_LEN_MAX: usize = 249;

/// Creates a topic. The partition records come first and the [`Record::Topic`] last, because
/// partitions without a topic are invisible. The caller reads the result from that last record. A
/// retry with the same topic id returns the same result.
pub(super) fn create(state: CommandContext<'_>, request: &CreateTopic) -> CommandResult {
    check_name(&request.name)?;
    if let Some(before) = state.image.topics.get(&request.name) {
        if before.id == request.id && !request.validate_only {
            return Ok(existing_topic_records(state, before));
        }
        return Err(ControlError::TopicAlreadyExists(request.name.clone()));
    }
    if let Some(other) = find_colliding_topic(state, &request.name) {
        let reason = format!("Topic '{}' collides with existing topic: {other}", request.name);
        return Err(ControlError::InvalidTopic(reason));
    }
    if request.id.is_nil() || state.image.topic_names.contains_key(&request.id) {
        let reason = format!("topic id {} is already in use or reserved", request.id);
        return Err(ControlError::InvalidRequest(reason));
    }
    configs::check_topic(state, &request.name, &request.configs)?;
    let (assignments, source) = validate_or_place_assignments(state, request)?;
    check_assignment_json_size(
        &request.name,
        assignments.iter().map(|replicas| [&**replicas, &[], &[]]),
    )?;
    let partitions: Vec<Partition> = assignments
        .into_iter()
        .enumerate()
        .map(|(number, replicas)| {
            let is_explicit = !request.assignments.is_empty();
            new_partition(state, &request.name, number as i32, replicas, is_explicit, source)
        })
        .collect();
    if request.validate_only {
        return Ok(Vec::new());
    }
    let mut records = Vec::new();
    let resource = ConfigResource::Topic(request.name.clone());
    if state.image.has_parts_of(&request.name) {
        records.push(Record::TopicRemoved(request.name.clone()));
    }
    if !request.configs.is_empty() {
        records.push(Record::Config(Config { resource, values: request.configs.clone() }));
    }
    let count = partitions.len() as i32;
    records.extend(partitions.into_iter().map(Record::from));
    let (name, id) = (request.name.clone(), request.id);
    records.push(Record::Topic(Topic { name, id, partitions: count }));
    Ok(records)
}

/// Deletes a topic, its partitions, its configuration and its tiers.
pub(super) fn delete(state: CommandContext<'_>, topic: &TopicSelector) -> CommandResult {
    if !state.defaults.delete_topic_enable {
        return Err(ControlError::PolicyViolation(super::DELETION_DISABLED.into()));
    }
    let name = match topic {
        TopicSelector::Name(name) => {
            let found = state.image.topics.get(name).map(|it| it.name.clone());
            found.ok_or_else(|| ControlError::UnknownTopicOrPartition(Some(name.to_string())))?
        }
        TopicSelector::Id(id) => {
            state.image.topic_names.get(id).cloned().ok_or(ControlError::UnknownTopicId(*id))?
        }
    };
    let former = state.image.former_mirror_record(&name);
    let tiers = tier::deletions(state.image.tiers_of(state.image.topics[&name].id));
    Ok(former.into_iter().chain(tiers).chain([Record::TopicRemoved(name)]).collect())
}

/// Adds partitions to a topic, `count` being the new total.
pub(super) fn create_partitions(
    state: CommandContext<'_>,
    name: &Arc<str>,
    count: i32,
    assignments: Option<&[Vec<BrokerId>]>,
) -> CommandResult {
    let unknown = || ControlError::UnknownTopicOrPartition(Some(name.to_string()));
    let topic = state.image.topics.get(name).ok_or_else(unknown)?;
    let current = topic.partitions;
    if count == current {
        let reason = format!("Topic already has {current} partition(s).");
        return Err(ControlError::InvalidPartitions(reason));
    }
    if count < current {
        return Err(ControlError::InvalidPartitions(format!(
            "The topic {name} currently has {current} partition(s); {count} would not be an \
             increase."
        )));
    }
    let first = state.image.partition(name, 0).ok_or_else(unknown)?;
    let (replication_factor, source) = match (assignments, first.states.factor_source) {
        (Some(_), _) => (first.replicas.len(), FactorSource::Unrecorded),
        (None, source @ FactorSource::Cluster) => {
            (placement::default_replication_factor(state.image), source)
        }
        (None, source) => (first.replicas.len(), source),
    };
    let (current, total) = (current as usize, count as usize);
    check_estimated_assignment_size(name, total, replication_factor)?;
    let placed = match assignments {
        Some(assignments) if assignments.len() != total - current => {
            return Err(ControlError::InvalidReplicaAssignment(format!(
                "Attempted to add {} additional partition(s), but only {} assignment(s) were \
                 specified.",
                total - current,
                assignments.len()
            )));
        }
        Some(assignments) => {
            for (offset, replicas) in assignments.iter().enumerate() {
                check_assignment(state, replicas, Some(replication_factor))?;
                placement::check_uncordoned(state.image, replicas)?;
                check_has_active_replica(state, current + offset, replicas)?;
            }
            assignments.to_vec()
        }
        None => {
            placement::place(state.image, topic.id, current, total, (replication_factor, source))?
        }
    };
    let existing = state.image.partitions_of(name).map(|it| it.assignment());
    let added = placed.iter().map(|replicas| [&**replicas, &[], &[]]);
    check_assignment_json_size(name, existing.chain(added))?;
    let mut records: Vec<Record> = placed
        .into_iter()
        .enumerate()
        .map(|(offset, replicas)| {
            let number = (current + offset) as i32;
            new_partition(state, name, number, replicas, assignments.is_some(), source)
        })
        .map(Record::from)
        .collect();
    records.push(Record::Topic(Topic { partitions: count, ..Topic::clone(topic) }));
    Ok(records)
}

fn validate_or_place_assignments(
    state: CommandContext<'_>,
    request: &CreateTopic,
) -> Result<(Vec<Vec<BrokerId>>, FactorSource), ControlError> {
    let invalid = |why: &str| Err(ControlError::InvalidRequest(why.into()));
    if !request.assignments.is_empty() {
        if request.replication_factor != -1 {
            return invalid(
                "A manual partition assignment was specified, but replication factor was not set \
                 to -1.",
            );
        }
        if request.partitions != -1 {
            return invalid(
                "A manual partition assignment was specified, but numPartitions was not set to -1.",
            );
        }
        check_estimated_assignment_size(&request.name, request.assignments.len(), 1)?;
        let replication_factor = request.assignments[0].len();
        for (number, replicas) in request.assignments.iter().enumerate() {
            check_assignment(state, replicas, Some(replication_factor))?;
            placement::check_uncordoned(state.image, replicas)?;
            check_has_active_replica(state, number, replicas)?;
        }
        return Ok((request.assignments.clone(), FactorSource::Unrecorded));
    }
    let chosen = match request.replication_factor {
        -1 if is_internal_topic(&request.name) => None,
        -1 => state.defaults.default_replication_factor,
        requested => Some(requested),
    };
    let (replication_factor, source) = match chosen {
        None => (placement::default_replication_factor(state.image), FactorSource::Cluster),
        Some(chosen @ 1..) => (chosen as usize, FactorSource::User),
        Some(_) => {
            return Err(ControlError::InvalidReplicationFactor(
                "Replication factor must be larger than 0, or -1 to use the default value.".into(),
            ));
        }
    };
    let partitions = match request.partitions {
        -1 => state.defaults.num_partitions,
        requested => requested,
    };
    if partitions < 1 {
        return Err(ControlError::InvalidPartitions(
            "Number of partitions was set to an invalid non-positive value.".into(),
        ));
    }
    let partitions = partitions as usize;
    check_estimated_assignment_size(&request.name, partitions, replication_factor)?;
    let placed =
        placement::place(state.image, request.id, 0, partitions, (replication_factor, source));
    Ok((placed?, source))
}

fn new_partition(
    state: CommandContext<'_>,
    topic: &Arc<str>,
    number: i32,
    replicas: Vec<BrokerId>,
    is_explicit: bool,
    source: FactorSource,
) -> Partition {
    let active = |id: &BrokerId| state.image.is_active(*id);
    let isr: BrokerIds = replicas.iter().copied().filter(active).collect();
    let log = LogFacts { is_new: true, deleted_below: 0 };
    let factor_source = replica_states::stored_factor_source(state, source, replicas.len());
    let states = ReplicaStates { log, is_explicit, factor_source, ..ReplicaStates::default() };
    Partition {
        id: TopicPartition { topic: topic.clone(), partition: number },
        leader: isr.first().copied(),
        replicas: replicas.into(),
        isr,
        elr: BrokerIds::new(),
        last_known_leader: None,
        leader_epoch: 0,
        partition_epoch: 0,
        recovering: false,
        adding_replicas: BrokerIds::new(),
        removing_replicas: BrokerIds::new(),
        states: states.into(),
    }
}

fn existing_topic_records(state: CommandContext<'_>, topic: &Topic) -> Vec<Record> {
    let partitions = state.image.partitions_of(&topic.name);
    let partitions = partitions.map(|it| Record::Partition(it.clone()));
    partitions.chain([Record::Topic(topic.clone())]).collect()
}

/// Validates a manual assignment: every replica is a registered broker, and appears once.
pub(super) fn check_assignment(
    state: CommandContext<'_>,
    replicas: &[BrokerId],
    replication_factor: Option<usize>,
) -> Result<(), ControlError> {
    let invalid = |why: String| Err(ControlError::InvalidReplicaAssignment(why));
    if replicas.is_empty() {
        return invalid("The manual partition assignment includes an empty replica list.".into());
    }
    for (index, broker) in replicas.iter().enumerate() {
        if !state.image.brokers.contains_key(broker) {
            return invalid(format!(
                "The manual partition assignment includes broker {broker}, but no such broker is \
                 registered."
            ));
        }
        if replicas[..index].contains(broker) {
            return invalid(format!(
                "The manual partition assignment includes the broker {broker} more than once."
            ));
        }
    }
    if let Some(expected) = replication_factor.filter(|it| *it != replicas.len()) {
        return invalid(format!(
            "The manual partition assignment includes a partition with {} replica(s), but this is \
             not consistent with previous partitions, which have {expected} replica(s).",
            replicas.len()
        ));
    }
    Ok(())
}

/// Requires an active replica, so that the new partition has a leader.
fn check_has_active_replica(
    state: CommandContext<'_>,
    partition: usize,
    replicas: &[BrokerId],
) -> Result<(), ControlError> {
    if replicas.iter().any(|id| state.image.is_active(*id)) {
        return Ok(());
    }
    Err(ControlError::InvalidReplicaAssignment(format!(
        "All brokers specified in the manual partition assignment for partition {partition} are \
         fenced or in controlled shutdown."
    )))
}

/// Validates a topic name. The error messages are Kafka's.
pub fn check_name(name: &str) -> Result<(), ControlError> {
    let invalid =
        |why: String| Err(ControlError::InvalidTopic(format!("Topic name is invalid: {why}")));
    let allowed = |it: char| it.is_ascii_alphanumeric() || "._-".contains(it);
    if name.is_empty() {
        return invalid("the empty string is not allowed".into());
    }
    if name == "." || name == ".." {
        return invalid(format!("'{name}' is not allowed"));
    }
    if name.len() > NAME_LEN_MAX {
        return invalid(format!(
            "the length of '{name}' is longer than the max allowed length {NAME_LEN_MAX}"
        ));
    }
    if !name.chars().all(allowed) {
        return invalid(format!(
            "'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' \
             and '-'"
        ));
    }
    Ok(())
}

/// Finds an existing topic whose name collides with `name`. Metric names replace dots with
/// underscores, so `a.b` and `a_b` collide.
pub(super) fn find_colliding_topic(state: CommandContext<'_>, name: &str) -> Option<Arc<str>> {
    if !name.contains(['.', '_']) {
        return None;
    }
    let unify = |byte: u8| if byte == b'.' { b'_' } else { byte };
    let collides = |it: &&Arc<str>| {
        it.len() == name.len() && it.bytes().map(unify).eq(name.bytes().map(unify))
    };
    state.image.topics.keys().find(collides).cloned()
}

/// Rejects an oversized topic before its assignment is allocated. In JSON every replica takes at
/// least two bytes, and every partition five more.
fn check_estimated_assignment_size(
    name: &str,
    partitions: usize,
    replicas: usize,
) -> Result<(), ControlError> {
    match partitions.saturating_mul(5 + 2 * replicas) {
        bytes if bytes > ASSIGNMENT_BYTES_MAX => Err(too_large(name, partitions, bytes)),
        _ => Ok(()),
    }
}

pub(super) fn check_assignment_json_size<'a>(
    name: &str,
    assignments: impl Iterator<Item = Assignment<'a>>,
) -> Result<(), ControlError> {
    let (mut bytes, mut partitions) = (0, 0);
    for (number, assignment) in (0..).zip(assignments) {
        bytes += json_bytes(number, assignment);
        partitions += 1;
    }
    if bytes > ASSIGNMENT_BYTES_MAX {
        return Err(too_large(name, partitions, bytes));
    }
    Ok(())
}

/// Checks that a topic's assignment stays within the size limit if a partition changes from
/// `before` to `after`.
pub(super) fn check_size_after_reassignment(
    state: CommandContext<'_>,
    before: &Partition,
    after: &Partition,
) -> Result<(), ControlError> {
    let topic = &before.id.topic;
    let others = state.image.assignment_bytes[topic] - before.assignment_bytes();
    let bytes = others + after.assignment_bytes();
    let limit = match after.adding_replicas.len() > after.removing_replicas.len() {
        true => ASSIGNMENT_BYTES_MAX,
        false => MOVING_ASSIGNMENT_BYTES_MAX,
    };
    if bytes > limit {
        return Err(ControlError::InvalidReplicaAssignment(format!(
            "The assignment of topic '{topic}' would take {bytes} bytes, which exceeds the limit of \
             {limit}; reassign fewer partitions at once"
        )));
    }
    Ok(())
}

fn too_large(name: &str, partitions: usize, bytes: usize) -> ControlError {
    ControlError::InvalidPartitions(format!(
        "Topic '{name}' cannot have {partitions} partitions: their assignment takes at least \
         {bytes} bytes, which exceeds the limit of {ASSIGNMENT_BYTES_MAX}; use several topics"
    ))
}

pub(super) fn check_exists(state: CommandContext<'_>, name: &Arc<str>) -> Result<(), ControlError> {
    match state.image.topics.contains_key(name) {
        true => Ok(()),
        false => Err(ControlError::UnknownTopicOrPartition(Some(name.to_string()))),
    }
}
