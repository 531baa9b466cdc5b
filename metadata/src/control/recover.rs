//! The active controller's part of a metadata recovery, which rebuilds a lost store.

use std::collections::{BTreeMap, BTreeSet};

use super::election::{ElectionRules, edit_partition_and_elect};
use super::state::CommandContext;
use super::{CommandResult, replica_states, topic};
use crate::log_election::{self, ElectionDecision};
use crate::log_report::{LogReports, LogState, OpenLogState, Retention};
use crate::recovery::{RecoveryCommand, RestoreTopic};
use crate::{BrokerId, Config, ConfigResource, ControlError, Record};

pub(super) fn decide(state: CommandContext<'_>, step: &RecoveryCommand) -> CommandResult {
    let image = state.image;
    match step {
        RecoveryCommand::Elect { partitions, reports, accept_data_loss } => {
            let changed = partitions.iter().filter_map(|(topic_id, index)| {
                let partition = image.partition(image.topic_names.get(topic_id)?, *index)?;
                let verdict = partition.needs_log_reports().then(|| {
                    log_election::elect(image, *topic_id, partition, reports, *accept_data_loss)
                });
                let Some(ElectionDecision::Change(mut after)) = verdict else { return None };
                let min_isr = state.min_insync_replicas(&after);
                replica_states::update(state, partition, &mut after, min_isr);
                if after.recovering && after.leader.is_some() {
                    replica_states::record_unclean_election(&mut after);
                }
                // The new ISR may complete a reassignment, and no leader will propose it again.
                let is_led = after.leader.is_some() && !after.recovering;
                let completed = (is_led && after.is_reassigning())
                    .then(|| edit_partition_and_elect(&after, ElectionRules::new(state), |_| {}));
                Some(Record::from(completed.flatten().unwrap_or(after)))
            });
            Ok(extend_retention(state, reports).chain(changed).collect())
        }
        RecoveryCommand::ClearIsr { topic_id, partition, partition_epoch } => {
            let name = image.topic_names.get(topic_id);
            let before = name.and_then(|name| image.partition(name, *partition));
            let before = before.ok_or(ControlError::UnknownTopicId(*topic_id))?;
            if before.partition_epoch != *partition_epoch {
                let (got, current) = (*partition_epoch, before.partition_epoch);
                return Err(ControlError::InvalidUpdateVersion { got, current });
            }
            let mut after =
                before.without_leader_isr_and_elr().with_epochs_bumped_above(before.leader_epoch);
            let min_isr = state.min_insync_replicas(&after);
            replica_states::update(state, before, &mut after, min_isr);
            Ok(vec![Record::from(after)])
        }
        RecoveryCommand::Restore(request) => restore_topic(state, request),
    }
}

/// Raises topic retention settings to those that brokers report. Metadata recovered from an older
/// copy may have a shorter retention, which would delete records that the brokers have kept.
fn extend_retention(
    state: CommandContext<'_>,
    reports: &LogReports,
) -> impl Iterator<Item = Record> {
    let mut topics: BTreeMap<ConfigResource, Retention> = BTreeMap::new();
    for ((topic_id, index), log) in reports.values().flat_map(|it| &it.logs) {
        if let LogState::Open(OpenLogState { retention: Some(retention), .. }) = log.state
            && let Some(name) = state.image.topic_names.get(topic_id)
            && state.image.partition(name, *index).is_some_and(|it| it.awaits_log_ends())
        {
            let kept = topics.entry(ConfigResource::Topic(name.clone())).or_insert(retention);
            *kept = kept.union(retention);
        }
    }
    topics.into_iter().filter_map(move |(resource, retention)| {
        let before = state.image.configs.get(&resource).map(|it| &**it);
        let mut values = before.cloned().unwrap_or_default();
        retention.raise_topic_configs_to_match(&mut values);
        (before != Some(&values)).then_some(Record::Config(Config { resource, values }))
    })
}

fn restore_topic(state: CommandContext<'_>, request: &RestoreTopic) -> CommandResult {
    let RestoreTopic { name, id, replicas, .. } = request;
    topic::check_name(name)?;
    if state.image.topics.get(name).is_some_and(|it| it.id != *id) {
        return Err(ControlError::TopicAlreadyExists(name.clone()));
    }
    if let Some(other) = state.image.topic_names.get(id).filter(|other| *other != name) {
        return Err(ControlError::TopicAlreadyExists(other.clone()));
    }
    if id.is_nil() {
        return Err(ControlError::InvalidRequest("the topic id is reserved".into()));
    }
    if let Some(other) = topic::find_colliding_topic(state, name).filter(|other| other != name) {
        let reason = format!("Topic '{name}' collides with existing topic: {other}");
        return Err(ControlError::InvalidTopic(reason));
    }
    let is_valid = |it: &Vec<BrokerId>| {
        it.iter().min().is_some_and(|id| *id >= 0) && BTreeSet::from_iter(it).len() == it.len()
    };
    if replicas.is_empty() || !replicas.iter().all(is_valid) {
        let reason = format!("every partition of topic {name} needs a list of distinct replicas");
        return Err(ControlError::InvalidReplicaAssignment(reason));
    }
    topic::check_assignment_json_size(
        name,
        replicas.iter().map(|replicas| [&**replicas, &[], &[]]),
    )?;
    Ok(request.records(state.image))
}
