//! DeleteTopics, by name or by id.
//!
//! Commands to the controller contain only topic ids. A command whose response was lost is resent,
//! and by then the name may belong to another topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::setting;
use kafka::messages::delete_topics::{
    DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use kafka::{ErrorCode, Str};
use metadata::control::{DELETION_DISABLED, TopicSelector};
use metadata::{ClusterImage, Command, ControlError, Record, Uuid};
use mutants::Mutant;

use super::RequestContext;
use super::error::{ApiError, error_fields};
use super::forward::{forward, request_timeout, while_lease_valid};

/// The first version that supports TOPIC_DELETION_DISABLED.
const DISABLED_FROM: i16 = 3;

pub(super) async fn delete_topics(
    context: RequestContext,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let by_name = |name| DeleteTopicState { name: Some(name), topic_id: Uuid::nil() };
    let mut wanted = request.topics;
    wanted.extend(request.topic_names.into_iter().map(by_name));
    if !context.broker.settings.get(setting!("delete.topic.enable")) {
        let error = deletion_disabled_error(context.version);
        let responses = wanted.iter().map(|it| topic_result(it, Err(error.clone()))).collect();
        return DeleteTopicsResponse { responses, ..Default::default() };
    }
    let timeout = request_timeout(request.timeout_ms);
    let mut image = context.broker.image();
    let mut caught_up = Ok(());
    if wanted.iter().any(|it| id_of(&image, it).is_none()) {
        // The topic may just have been created through another broker, so catch up with the
        // controller.
        caught_up =
            while_lease_valid(&context, context.broker.membership.controller.catch_up(timeout))
                .await;
        image = context.broker.image();
    }
    let (accepted, mut responses) = split_valid_topics(&image, wanted);
    let mut known = Vec::new();
    for wanted in accepted {
        match (id_of(&image, &wanted), &caught_up) {
            (Some(id), _) => known.push((wanted, id)),
            (None, Ok(())) => {
                let name = wanted.name.as_deref().map(str::to_owned);
                let unknown = ControlError::UnknownTopicOrPartition(name);
                responses.push(topic_result(&wanted, Err(unknown.into())));
            }
            (None, Err(error)) => responses.push(topic_result(&wanted, Err(error.clone().into()))),
        }
    }
    let commands: Vec<Command> =
        known.iter().map(|(wanted, id)| build_command(wanted, *id)).collect();
    let outcomes = forward(&context, &commands, timeout).await;
    for ((wanted, id), outcome) in known.iter().zip(outcomes) {
        let outcome = outcome.map_err(|error| match error.message == DELETION_DISABLED {
            true => deletion_disabled_error(context.version),
            false => error,
        });
        responses.push(deletion_result(&image, wanted, *id, outcome));
    }
    DeleteTopicsResponse { responses, ..Default::default() }
}

fn deletion_disabled_error(version: i16) -> ApiError {
    if version < DISABLED_FROM {
        return ApiError::invalid_request(DELETION_DISABLED);
    }
    ApiError::new(ErrorCode::TopicDeletionDisabled, DELETION_DISABLED)
}

/// Returns the id of a requested topic, or `None` if no topic has the requested name.
fn id_of(image: &ClusterImage, wanted: &DeleteTopicState) -> Option<Uuid> {
    match &wanted.name {
        Some(name) => image.topics.get(&**name).map(|topic| topic.id),
        None => Some(wanted.topic_id),
    }
}

/// Splits the request into valid entries and error results. A topic must be listed once, by either
/// name or id.
fn split_valid_topics(
    image: &ClusterImage,
    wanted: Vec<DeleteTopicState>,
) -> (Vec<DeleteTopicState>, Vec<DeletableTopicResult>) {
    let mut occurrences: BTreeMap<(Option<Str>, Uuid), usize> = BTreeMap::new();
    for it in &wanted {
        *occurrences.entry((it.name.clone(), it.topic_id)).or_default() += 1;
    }
    let mut references: BTreeMap<Uuid, usize> = BTreeMap::new();
    for (name, topic_id) in occurrences.keys() {
        let it = DeleteTopicState { name: name.clone(), topic_id: *topic_id };
        *references.entry(id_of(image, &it).unwrap_or_default()).or_default() += 1;
    }
    let reject = |it: &DeleteTopicState, reason: &str| {
        topic_result(it, Err(ApiError::invalid_request(reason)))
    };
    let mut accepted = Vec::new();
    let mut rejected = Vec::new();
    for it in wanted {
        // Return a single result for duplicate entries in the request.
        let Some(occurrences) = occurrences.remove(&(it.name.clone(), it.topic_id)) else {
            continue;
        };
        let id = id_of(image, &it);
        let reason = match &it.name {
            None if it.topic_id.is_nil() => "Neither topic name nor id were specified.",
            None if occurrences > 1 => "Duplicate topic id.",
            Some(_) if !it.topic_id.is_nil() => "You may not specify both topic name and topic id.",
            Some(_) if occurrences > 1 => "Duplicate topic name.",
            _ if id.is_some_and(|id| references[&id] > 1) => {
                "The provided topic name maps to an ID that was already supplied."
            }
            _ => {
                accepted.push(it);
                continue;
            }
        };
        rejected.push(reject(&it, reason));
    }
    (accepted, rejected)
}

fn build_command(wanted: &DeleteTopicState, id: Uuid) -> Command {
    let topic = match &wanted.name {
        Some(name) if mutants::active(Mutant::DeleteByName) => {
            TopicSelector::Name(Arc::from(&**name))
        }
        _ => TopicSelector::Id(id),
    };
    Command::DeleteTopic { topic }
}

/// Builds the DeleteTopics result for one topic. A successful result has both the topic's name and
/// its id.
fn deletion_result(
    image: &ClusterImage,
    wanted: &DeleteTopicState,
    id: Uuid,
    outcome: Result<Vec<Record>, ApiError>,
) -> DeletableTopicResult {
    let known = image.topic_names.get(&id);
    let removed = match &outcome {
        Ok(records) => records.iter().find_map(|record| match record {
            Record::TopicRemoved(name) => Some(name),
            _ => None,
        }),
        // Report success: the topic existed when this broker looked it up, so an earlier attempt
        // deleted it and the controller's response was lost.
        Err(error) if error.code == ErrorCode::UnknownTopicId && known.is_some() => known,
        Err(_) => return topic_result(wanted, outcome.map(drop)),
    };
    let name = removed.map(|name| Str::from(&**name));
    topic_result(&DeleteTopicState { name, topic_id: id }, Ok(()))
}

fn topic_result(wanted: &DeleteTopicState, outcome: Result<(), ApiError>) -> DeletableTopicResult {
    let (error_code, error_message) = error_fields(&outcome);
    DeletableTopicResult {
        name: wanted.name.clone(),
        topic_id: wanted.topic_id,
        error_code,
        error_message,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn by_name(name: &'static str) -> DeleteTopicState {
        DeleteTopicState { name: Some(Str::from_static(name)), topic_id: Uuid::nil() }
    }

    fn by_id(id: u128) -> DeleteTopicState {
        DeleteTopicState { name: None, topic_id: Uuid::from_u128(id) }
    }

    #[test]
    fn a_topic_must_be_listed_once_by_either_name_or_id() {
        let topic = metadata::Topic { name: "a".into(), id: Uuid::from_u128(1), partitions: 1 };
        let image = ClusterImage::from_records(&[Record::Topic(topic)]);
        for (wanted, accepted, reason) in [
            (vec![by_name("a"), by_name("b"), by_id(7)], 3, ""),
            (vec![by_name("b"), by_name("b")], 0, "Duplicate topic name."),
            (vec![by_id(7), by_id(7), by_id(7)], 0, "Duplicate topic id."),
            (
                vec![DeleteTopicState { topic_id: Uuid::from_u128(7), ..by_name("b") }],
                0,
                "You may not specify both topic name and topic id.",
            ),
            (vec![by_id(0)], 0, "Neither topic name nor id were specified."),
        ] {
            let (selected, rejected) = split_valid_topics(&image, wanted.clone());
            assert_eq!(selected.len(), accepted, "{wanted:?}");
            assert_eq!(rejected.len(), usize::from(accepted == 0), "{wanted:?}");
            for it in rejected {
                assert_eq!(it.error_message.as_deref(), Some(reason));
                assert_eq!(it.error_code, ErrorCode::InvalidRequest.code());
            }
        }
        // A topic that is listed by both id and name is not deleted.
        let (selected, rejected) = split_valid_topics(&image, vec![by_id(1), by_name("a")]);
        assert_eq!((selected.len(), rejected.len()), (0, 2));
    }

    #[test]
    fn commands_contain_only_topic_ids() {
        let id = Uuid::from_u128(1);
        let expected = Command::DeleteTopic { topic: TopicSelector::Id(id) };
        assert_eq!(build_command(&by_name("a"), id), expected);
        assert_eq!(build_command(&by_id(1), id), expected);
    }

    #[test]
    fn a_resent_deletion_of_a_known_topic_succeeds() {
        let topic = metadata::Topic { name: "a".into(), id: Uuid::from_u128(1), partitions: 1 };
        let image = ClusterImage::from_records(&[Record::Topic(topic)]);
        let gone = |id| Err(ApiError::from(ControlError::UnknownTopicId(Uuid::from_u128(id))));
        let result = deletion_result(&image, &by_name("a"), Uuid::from_u128(1), gone(1));
        assert_eq!((result.error_code, result.topic_id), (0, Uuid::from_u128(1)));
        let result = deletion_result(&image, &by_id(2), Uuid::from_u128(2), gone(2));
        assert_eq!(result.error_code, ErrorCode::UnknownTopicId.code());
    }
}
