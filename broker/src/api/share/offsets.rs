//! DescribeShareGroupOffsets, AlterShareGroupOffsets and DeleteShareGroupOffsets.

use std::collections::{BTreeMap, BTreeSet};

use ::metadata::{ClusterImage, Uuid};
use group_state::request::{DeleteShareOffsets, ResetShareOffsets};
use group_state::{GroupError, Name, Reply, Request, wire};
use kafka::messages::alter_share_group_offsets::*;
use kafka::messages::delete_share_group_offsets::*;
use kafka::messages::describe_share_group_offsets::*;
use kafka::{ErrorCode, PartitionId, Str};
use share_state::{SharePartitionKey, StateReply};

use super::check_enabled;
use crate::api::RequestContext;
use crate::api::budget::limit_duplicates;
use crate::api::error::{ApiError, error_fields};
use crate::api::groups::expect_reply;

pub(in crate::api) async fn describe(
    context: RequestContext,
    mut request: DescribeShareGroupOffsetsRequest,
) -> DescribeShareGroupOffsetsResponse {
    limit_duplicates(&mut request.groups, |it| it.group_id.clone());
    let mut groups = Vec::new();
    for group in request.groups {
        let described = describe_group(&context, &group).await;
        let (error_code, error_message) = error_fields(&described);
        groups.push(DescribeShareGroupOffsetsResponseGroup {
            group_id: group.group_id,
            topics: described.unwrap_or_default(),
            error_code,
            error_message,
        });
    }
    DescribeShareGroupOffsetsResponse { groups, ..Default::default() }
}

async fn describe_group(
    context: &RequestContext,
    request: &DescribeShareGroupOffsetsRequestGroup,
) -> Result<Vec<DescribeShareGroupOffsetsResponseTopic>, ApiError> {
    check_enabled(context)?;
    let (image, group_id) = (context.broker.image(), Name::from(&*request.group_id));
    let wanted: Vec<(Str, Vec<i32>)> = match &request.topics {
        Some(topics) => {
            topics.iter().map(|it| (it.topic_name.clone(), it.partitions.clone())).collect()
        }
        None => {
            let list = Request::ListSharePartitions(group_id.clone());
            let reply = context.broker.groups.call(&group_id, list).await;
            let partitions = expect_reply!(reply, Reply::ListSharePartitions);
            let partitions = Vec::from_iter(partitions.map_err(|it| group_error(&group_id, it))?);
            let topics = partitions.chunk_by(|a, b| a.0 == b.0).filter_map(|run| {
                let name = Str::from(&**image.topic_names.get(&run[0].0)?);
                Some((name, run.iter().map(|it| it.1).collect()))
            });
            topics.collect()
        }
    };
    let existing: BTreeSet<PartitionId> = (wanted.iter())
        .flat_map(|(name, indexes)| indexes.iter().filter_map(|it| find(&image, name, *it).ok()))
        .collect();
    // Read the state first, so that the lag is never negative.
    let states = summaries(context, &group_id, &existing).await;
    let started =
        states.iter().filter(|(_, it)| it.as_ref().is_ok_and(|it| it.state.start_offset >= 0));
    let ends = context.broker.share.high_watermarks(started.map(|it| *it.0).collect()).await;
    let partition = |name: &str, partition_index| {
        let id = find(&image, name, partition_index).ok();
        let state = id.map_or(Ok(StateReply::default()), |id| states[&id].clone());
        let end = id.and_then(|id| ends.get(&id).copied()).transpose();
        let (error_code, error_message) =
            error_fields(&state.as_ref().map_err(|it| *it).and(end).map_err(ApiError::from));
        let StateReply { state, leader_epoch, finished_count, .. } = state.unwrap_or_default();
        let lag = |end: i64| (end - state.start_offset - i64::from(finished_count)).max(0);
        DescribeShareGroupOffsetsResponsePartition {
            partition_index,
            start_offset: state.start_offset,
            leader_epoch,
            lag: end.ok().flatten().map_or(-1, lag),
            error_code,
            error_message,
        }
    };
    let topics = wanted.iter().map(|(name, indexes)| DescribeShareGroupOffsetsResponseTopic {
        topic_name: name.clone(),
        topic_id: topic_id(&image, name),
        partitions: indexes.iter().map(|index| partition(name, *index)).collect(),
    });
    Ok(topics.collect())
}

pub(in crate::api) async fn alter(
    context: RequestContext,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let (image, mut start_offsets) = (context.broker.image(), BTreeMap::new());
    let mut responses = Vec::new();
    for topic in request.topics {
        let partitions = topic.partitions.iter().map(|it| {
            let outcome = match find(&image, &topic.topic_name, it.partition_index) {
                Ok(_) if it.start_offset < -1 => Err(ErrorCode::InvalidRequest),
                found => found.map(|id| start_offsets.insert(id, it.start_offset)),
            };
            let (error_code, error_message) = error_fields(&outcome.map_err(ApiError::from));
            let partition_index = it.partition_index;
            AlterShareGroupOffsetsResponsePartition { partition_index, error_code, error_message }
        });
        responses.push(AlterShareGroupOffsetsResponseTopic {
            partitions: partitions.collect(),
            topic_id: topic_id(&image, &topic.topic_name),
            topic_name: topic.topic_name,
        });
    }
    let outcome = reset(&context, (&*request.group_id).into(), start_offsets).await;
    let (error_code, error_message) = error_fields(&outcome);
    responses.retain(|_| outcome.is_ok());
    AlterShareGroupOffsetsResponse { error_code, error_message, responses, ..Default::default() }
}

async fn reset(
    context: &RequestContext,
    group_id: Name,
    start_offsets: BTreeMap<PartitionId, i64>,
) -> Result<(), ApiError> {
    check_enabled(context)?;
    if group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId.into());
    }
    let mut stored_state_epoch = 0;
    for (_, state) in summaries(context, &group_id, &start_offsets.keys().copied().collect()).await
    {
        stored_state_epoch = stored_state_epoch.max(state?.state_epoch);
    }
    let count = start_offsets.len();
    let request =
        ResetShareOffsets { group_id: group_id.clone(), start_offsets, stored_state_epoch };
    let reply = context.broker.groups.call(&group_id, Request::ResetShareOffsets(request)).await;
    expect_reply!(reply, Reply::ResetShareOffsets).map_err(|it| group_error(&group_id, it))?;
    context
        .audit(format_args!("reset the offsets of share group {group_id:?} in {count} partitions"));
    Ok(())
}

pub(in crate::api) async fn delete(
    context: RequestContext,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let (image, group_id) = (context.broker.image(), Name::from(&*request.group_id));
    let topic_ids = request.topics.iter().map(|it| topic_id(&image, &it.topic_name)).collect();
    let deleted = async {
        check_enabled(&context)?;
        let deleted = delete_state(&context, &group_id, Some(topic_ids)).await;
        deleted.map_err(|it| group_error(&group_id, it))
    };
    let deleted = deleted.await;
    let (error_code, error_message) = error_fields(&deleted);
    let mut responses = Vec::new();
    for topic_name in request.topics.into_iter().map(|it| it.topic_name) {
        let (Ok(deleted), topic_id) = (&deleted, topic_id(&image, &topic_name)) else { break };
        let outcome = match deleted.contains(&topic_id) {
            true => Ok(()),
            false if topic_id.is_nil() => Err(ErrorCode::UnknownTopicOrPartition.into()),
            false => Err(ApiError::new(
                ErrorCode::UnknownTopicOrPartition,
                "The group has no offsets for this topic.",
            )),
        };
        if outcome.is_ok() {
            context.audit(format_args!(
                "deleted the offsets of share group {group_id:?} for topic {topic_name}"
            ));
        }
        let (error_code, error_message) = error_fields(&outcome);
        responses.push(DeleteShareGroupOffsetsResponseTopic {
            topic_name,
            topic_id,
            error_code,
            error_message,
        });
    }
    DeleteShareGroupOffsetsResponse { error_code, error_message, responses, ..Default::default() }
}

async fn delete_state(
    context: &RequestContext,
    group_id: &Name,
    topic_ids: Option<BTreeSet<Uuid>>,
) -> Result<BTreeSet<Uuid>, GroupError> {
    let request = DeleteShareOffsets { group_id: group_id.clone(), topic_ids };
    let reply = context.broker.groups.call(group_id, Request::DeleteShareOffsets(request)).await;
    expect_reply!(reply, Reply::DeleteShareOffsets)
}

/// Deletes an empty share group's state, and then the group.
pub(in crate::api) async fn delete_group(
    context: &RequestContext,
    group_id: &Name,
) -> Result<(), GroupError> {
    delete_state(context, group_id, None).await?;
    let request = Request::DeleteGroups(vec![group_id.clone()]);
    let reply = context.broker.groups.call(group_id, request).await;
    expect_reply!(reply, Reply::DeleteGroups).into_iter().try_for_each(|(_, result)| result)
}

async fn summaries(
    context: &RequestContext,
    group_id: &Name,
    partitions: &BTreeSet<PartitionId>,
) -> BTreeMap<PartitionId, share_state::Reply> {
    let key = |&(topic_id, partition): &PartitionId| SharePartitionKey {
        group_id: group_id.clone(),
        topic_id,
        partition,
    };
    let keys = partitions.iter().map(key).collect();
    let replies = context.broker.share.state_client().summaries(keys).await;
    partitions.iter().copied().zip(replies).collect()
}

fn topic_id(image: &ClusterImage, name: &str) -> Uuid {
    image.topics.get(name).map_or(Uuid::nil(), |it| it.id)
}

fn find(image: &ClusterImage, name: &str, index: i32) -> Result<PartitionId, ErrorCode> {
    let topic = image.topics.get(name).filter(|it| (0..it.partitions).contains(&index));
    topic.map(|it| (it.id, index)).ok_or(ErrorCode::UnknownTopicOrPartition)
}

fn group_error(group_id: &str, error: GroupError) -> ApiError {
    let (code, message) = wire::error_fields(group_id, error);
    ApiError::new(code.into(), message.unwrap_or_default().to_string())
}
