//! The steps of a recovery that the active controller decides.

use std::collections::BTreeSet;

use super::state::State;
use super::{Outcome, topic};
use crate::log_report::{self, Verdict};
use crate::recovery::{RestoreTopic, Step};
use crate::{BrokerId, ControlError, Record};

pub(super) fn decide(state: State<'_>, step: &Step) -> Outcome {
    let image = state.image;
    match step {
        Step::Elect { partitions, reports, accept_data_loss } => {
            let changed = partitions.iter().filter_map(|(topic_id, index)| {
                let partition = image.partition(image.topic_names.get(topic_id)?, *index);
                let partition = partition.filter(|it| it.awaits_log_ends())?;
                match log_report::elect(image, *topic_id, partition, reports, *accept_data_loss) {
                    Verdict::Change(after) => Some(Record::from(after)),
                    Verdict::Pending(_) | Verdict::Blocked(_) => None,
                }
            });
            Ok(changed.collect())
        }
        Step::ClearIsr { topic_id, partition, partition_epoch } => {
            let name = image.topic_names.get(topic_id);
            let before = name.and_then(|name| image.partition(name, *partition));
            let before = before.ok_or(ControlError::UnknownTopicId(*topic_id))?;
            if before.partition_epoch != *partition_epoch {
                let (got, current) = (*partition_epoch, before.partition_epoch);
                return Err(ControlError::InvalidUpdateVersion { got, current });
            }
            Ok(vec![Record::from(before.without_isr().after_epoch(before.leader_epoch))])
        }
        Step::Restore(request) => restore(state, request),
    }
}

fn restore(state: State<'_>, request: &RestoreTopic) -> Outcome {
    let RestoreTopic { name, id, replicas, .. } = request;
    topic::check_name(name)?;
    if state.image.topics.get(name).is_some_and(|it| it.id != *id) {
        return Err(ControlError::TopicAlreadyExists(name.clone()));
    }
    if let Some(other) = state.image.topic_names.get(id).filter(|other| *other != name) {
        return Err(ControlError::TopicAlreadyExists(other.clone()));
    }
    let is_valid = |it: &Vec<BrokerId>| !it.is_empty() && BTreeSet::from_iter(it).len() == it.len();
    if replicas.is_empty() || !replicas.iter().all(is_valid) {
        let reason = format!("every partition of topic {name} needs a list of distinct replicas");
        return Err(ControlError::InvalidReplicaAssignment(reason));
    }
    topic::check_size(name, replicas.iter().map(|replicas| [&**replicas, &[], &[]]))?;
    Ok(request.records(state.image))
}
