//! DeleteTopics, by name or by id.
//!
//! The controller is told ids only. A command whose answer was lost is sent again, and by then the same name
//! may belong to another topic.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka::messages::delete_topics::{
    DeletableTopicResult, DeleteTopicState, DeleteTopicsRequest, DeleteTopicsResponse,
};
use kafka::{ErrorCode, Str};
use metadata::control::TopicSelector;
use metadata::{ClusterImage, Command, ControlError, Record, Uuid};
use mutants::Mutant;

use super::Context;
use super::forward::{forward, request_timeout, while_in_touch};
use super::refusal::{Refusal, error_fields};

/// The version that has a code of its own for clusters where topics cannot be deleted.
const DISABLED_FROM: i16 = 3;

pub(super) async fn delete_topics(
    context: Context,
    request: DeleteTopicsRequest,
) -> DeleteTopicsResponse {
    let by_name = |name| DeleteTopicState { name: Some(name), topic_id: Uuid::nil() };
    let mut wanted = request.topics;
    wanted.extend(request.topic_names.into_iter().map(by_name));
    if !context.broker.settings.bool("delete.topic.enable") {
        let refusal = if context.version < DISABLED_FROM {
            Refusal::invalid_request("Topic deletion is disabled.")
        } else {
            Refusal::new(ErrorCode::TopicDeletionDisabled, "Topic deletion is disabled.")
        };
        let responses = wanted.iter().map(|it| answer(it, Err(refusal.clone()))).collect();
        return DeleteTopicsResponse { responses, ..Default::default() };
    }
    let timeout = request_timeout(request.timeout_ms);
    let mut image = context.broker.image();
    let mut news = Ok(());
    if wanted.iter().any(|it| id_of(&image, it).is_none()) {
        // It may have been created a moment ago, by way of another broker.
        news =
            while_in_touch(&context, context.broker.membership.controller.catch_up(timeout)).await;
        image = context.broker.image();
    }
    let (accepted, mut responses) = select(&image, wanted);
    let mut known = Vec::new();
    for wanted in accepted {
        match (id_of(&image, &wanted), &news) {
            (Some(id), _) => known.push((wanted, id)),
            (None, Ok(())) => {
                let name = wanted.name.as_deref().map(str::to_owned);
                let unknown = ControlError::UnknownTopicOrPartition(name);
                responses.push(answer(&wanted, Err(unknown.into())));
            }
            (None, Err(error)) => responses.push(answer(&wanted, Err(error.clone().into()))),
        }
    }
    let commands: Vec<Command> = known.iter().map(|(wanted, id)| command(wanted, *id)).collect();
    let outcomes = forward(&context, &commands, timeout).await;
    for ((wanted, id), outcome) in known.iter().zip(outcomes) {
        responses.push(deleted(&image, wanted, *id, outcome));
    }
    DeleteTopicsResponse { responses, ..Default::default() }
}

/// `None`: no topic has this name.
fn id_of(image: &ClusterImage, wanted: &DeleteTopicState) -> Option<Uuid> {
    match &wanted.name {
        Some(name) => image.topics.get(&**name).map(|topic| topic.id),
        None => Some(wanted.topic_id),
    }
}

/// Who is named once and in one way; the rest is answered at once.
fn select(
    image: &ClusterImage,
    wanted: Vec<DeleteTopicState>,
) -> (Vec<DeleteTopicState>, Vec<DeletableTopicResult>) {
    let mut times: BTreeMap<(Option<Str>, Uuid), usize> = BTreeMap::new();
    for it in &wanted {
        *times.entry((it.name.clone(), it.topic_id)).or_default() += 1;
    }
    let mut meant: BTreeMap<Uuid, usize> = BTreeMap::new();
    for (name, topic_id) in times.keys() {
        let it = DeleteTopicState { name: name.clone(), topic_id: *topic_id };
        *meant.entry(id_of(image, &it).unwrap_or_default()).or_default() += 1;
    }
    let refuse = |it: &DeleteTopicState, why: &str| answer(it, Err(Refusal::invalid_request(why)));
    let mut accepted = Vec::new();
    let mut refused = Vec::new();
    for it in wanted {
        // Of several equal ones the first is answered for all.
        let Some(times) = times.remove(&(it.name.clone(), it.topic_id)) else { continue };
        let id = id_of(image, &it);
        let why = match &it.name {
            None if it.topic_id.is_nil() => "Neither topic name nor id were specified.",
            None if times > 1 => "Duplicate topic id.",
            Some(_) if !it.topic_id.is_nil() => "You may not specify both topic name and topic id.",
            Some(_) if times > 1 => "Duplicate topic name.",
            _ if id.is_some_and(|id| meant[&id] > 1) => {
                "The provided topic name maps to an ID that was already supplied."
            }
            _ => {
                accepted.push(it);
                continue;
            }
        };
        refused.push(refuse(&it, why));
    }
    (accepted, refused)
}

fn command(wanted: &DeleteTopicState, id: Uuid) -> Command {
    let topic = match &wanted.name {
        Some(name) if mutants::active(Mutant::DeleteByName) => {
            TopicSelector::Name(Arc::from(&**name))
        }
        _ => TopicSelector::Id(id),
    };
    Command::DeleteTopic { topic }
}

/// The answer names what was deleted by both name and id.
fn deleted(
    image: &ClusterImage,
    wanted: &DeleteTopicState,
    id: Uuid,
    outcome: Result<Vec<Record>, Refusal>,
) -> DeletableTopicResult {
    let known = image.topic_names.get(&id);
    let removed = match &outcome {
        Ok(records) => records.iter().find_map(|record| match record {
            Record::TopicRemoved(name) => Some(name),
            _ => None,
        }),
        // It was there when it was looked up: the command went through before, and its answer was lost.
        Err(refusal) if refusal.code == ErrorCode::UnknownTopicId && known.is_some() => known,
        Err(_) => return answer(wanted, outcome.map(drop)),
    };
    let name = removed.map(|name| Str::from(&**name));
    answer(&DeleteTopicState { name, topic_id: id }, Ok(()))
}

fn answer(wanted: &DeleteTopicState, outcome: Result<(), Refusal>) -> DeletableTopicResult {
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
    fn a_topic_is_named_once_and_in_one_way() {
        let topic = metadata::Topic { name: "a".into(), id: Uuid::from_u128(1), partitions: 1 };
        let image = ClusterImage::from_records(&[Record::Topic(topic)]);
        for (wanted, accepted, why) in [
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
            let (selected, refused) = select(&image, wanted.clone());
            assert_eq!(selected.len(), accepted, "{wanted:?}");
            assert_eq!(refused.len(), usize::from(accepted == 0), "{wanted:?}");
            for it in refused {
                assert_eq!(it.error_message.as_deref(), Some(why));
                assert_eq!(it.error_code, ErrorCode::InvalidRequest.code());
            }
        }
        // Twice the same topic in different words: nothing is deleted.
        let (selected, refused) = select(&image, vec![by_id(1), by_name("a")]);
        assert_eq!((selected.len(), refused.len()), (0, 2));
    }

    #[test]
    fn the_controller_is_told_ids_only() {
        let id = Uuid::from_u128(1);
        let expected = Command::DeleteTopic { topic: TopicSelector::Id(id) };
        assert_eq!(command(&by_name("a"), id), expected);
        assert_eq!(command(&by_id(1), id), expected);
    }

    #[test]
    fn a_topic_that_is_gone_when_it_is_asked_for_again_was_deleted() {
        let topic = metadata::Topic { name: "a".into(), id: Uuid::from_u128(1), partitions: 1 };
        let image = ClusterImage::from_records(&[Record::Topic(topic)]);
        let gone = |id| Err(Refusal::from(ControlError::UnknownTopicId(Uuid::from_u128(id))));
        let answered = deleted(&image, &by_name("a"), Uuid::from_u128(1), gone(1));
        assert_eq!((answered.error_code, answered.topic_id), (0, Uuid::from_u128(1)));
        let answered = deleted(&image, &by_id(2), Uuid::from_u128(2), gone(2));
        assert_eq!(answered.error_code, ErrorCode::UnknownTopicId.code());
    }
}
