//! Handlers for the classic group protocol, and for the offset and group administration APIs of
//! both group protocols.

use ::metadata::{ClusterImage, Uuid};
use group_state::reply::FetchedOffset;
use group_state::{GroupError, Name, Reply, Request, TopicPartitions, wire};
use kafka::ErrorCode;
use kafka::messages::*;

use super::RequestContext;
use super::budget::{duplicate_limiter, limit_duplicates};

/// The limit on filter values in ListGroups, because each is compared with every group. Fewer than
/// 20 distinct values are meaningful.
const LIST_FILTERS_MAX: usize = 100;

/// Unwraps a coordinator reply. A reply type that does not match the request is a bug in the
/// coordinator.
macro_rules! expect_reply {
    ($reply:expr, $kind:path) => {
        match $reply {
            $kind(it) => it,
            other => unreachable!("{other:?} answers another request"),
        }
    };
}
pub(super) use expect_reply;

pub(super) async fn join_group(
    context: RequestContext,
    request: JoinGroupRequest,
) -> JoinGroupResponse {
    let host = format!("/{}", context.caller.address.ip());
    let client = wire::Client { id: &context.client_id, host: &host };
    let join = wire::convert_join_request(&request, context.version, client, Uuid::new_v4());
    let reply = context.broker.groups.call(&request.group_id, Request::Join(join)).await;
    wire::join_response(&expect_reply!(reply, Reply::Join), context.version)
}

pub(super) async fn sync_group(
    context: RequestContext,
    request: SyncGroupRequest,
) -> SyncGroupResponse {
    let sync = Request::Sync(wire::convert_sync_request(&request, context.version));
    let reply = context.broker.groups.call(&request.group_id, sync).await;
    wire::sync_response(&expect_reply!(reply, Reply::Sync))
}

pub(super) async fn heartbeat(
    context: RequestContext,
    request: HeartbeatRequest,
) -> HeartbeatResponse {
    let heartbeat = Request::Heartbeat(wire::convert_heartbeat_request(&request));
    let reply = context.broker.groups.call(&request.group_id, heartbeat).await;
    wire::heartbeat_response(expect_reply!(reply, Reply::Heartbeat))
}

pub(super) async fn leave_group(
    context: RequestContext,
    request: LeaveGroupRequest,
) -> LeaveGroupResponse {
    let leave = Request::Leave(wire::convert_leave_request(&request, context.version));
    let reply = context.broker.groups.call(&request.group_id, leave).await;
    wire::leave_response(&expect_reply!(reply, Reply::Leave), context.version)
}

pub(super) async fn offset_commit(
    context: RequestContext,
    request: OffsetCommitRequest,
) -> OffsetCommitResponse {
    let image = context.broker.image();
    let (commit, rejected) =
        wire::convert_offset_commit_request(&request, context.version, |name, id| {
            resolve_topic(&image, name, id)
        });
    let commit = Request::CommitOffsets(commit);
    let reply = context.broker.groups.call(&request.group_id, commit).await;
    wire::commit_offsets_response(&expect_reply!(reply, Reply::CommitOffsets), rejected)
}

pub(super) async fn offset_fetch(
    context: RequestContext,
    mut request: OffsetFetchRequest,
) -> OffsetFetchResponse {
    limit_duplicates(&mut request.groups, |it| it.group_id.clone());
    let image = context.broker.image();
    // An unknown topic that is requested by name has no offsets, which is not an error.
    let find = |_: &Name, name: &str, id: Uuid| match resolve_topic(&image, name, id) {
        Err(ErrorCode::UnknownTopicOrPartition) => Err(ErrorCode::None),
        found => found,
    };
    let topic_exists = |it: &TopicPartitions<FetchedOffset>| {
        image.topics.get(&it.topic).is_some_and(|topic| topic.id == it.topic_id)
    };
    let mut groups = Vec::new();
    for mut group in wire::convert_offset_fetch_request(&request, context.version, find) {
        // Limit duplicate partitions, because each committed offset can have kilobytes of metadata.
        let mut admit = duplicate_limiter();
        for topic in group.request.topics.iter_mut().flatten() {
            topic.partitions.retain(|partition| admit((topic.topic_id, *partition)));
        }
        let query = Request::FetchOffsets(group.request.clone());
        let reply = context.broker.groups.call(&group.request.group_id, query).await;
        let mut found = expect_reply!(reply, Reply::FetchOffsets);
        if let Ok(topics) = &mut found {
            // Hide the offsets of deleted topics, which the coordinator may not have removed yet.
            topics.retain(topic_exists);
        }
        groups.push(wire::offset_fetch_response_group(group, &found));
    }
    wire::fetch_offsets_response(&request, groups, context.version)
}

pub(super) async fn offset_delete(
    context: RequestContext,
    request: OffsetDeleteRequest,
) -> OffsetDeleteResponse {
    let image = context.broker.image();
    let (delete, rejected) = wire::convert_offset_delete_request(&request, |name| {
        resolve_topic(&image, name, Uuid::nil())
    });
    let delete = Request::DeleteOffsets(delete);
    let reply = context.broker.groups.call(&request.group_id, delete).await;
    let response =
        wire::delete_offsets_response(&expect_reply!(reply, Reply::DeleteOffsets), rejected);
    for topic in &response.topics {
        let deleted = topic.partitions.iter().filter(|it| it.error_code == 0);
        let partitions = Vec::from_iter(deleted.map(|it| it.partition_index));
        if !partitions.is_empty() {
            let (group, topic) =
                (&request.group_id[..request.group_id.floor_char_boundary(512)], &topic.name);
            context.audit(format_args!("deleted the offsets of group {group:?} for topic {topic}, partitions {partitions:?}"));
        }
    }
    response
}

pub(super) async fn delete_groups(
    context: RequestContext,
    request: DeleteGroupsRequest,
) -> DeleteGroupsResponse {
    let names = request.groups_names.iter().map(|it| Name::from(&**it)).collect();
    let mut results = Vec::new();
    for (_, ids) in context.broker.groups.split_by_offsets_partition(names) {
        let Some(first) = ids.first().cloned() else { continue };
        let reply = context.broker.groups.call(&first, Request::DeleteGroups(ids)).await;
        for (id, mut result) in expect_reply!(reply, Reply::DeleteGroups) {
            if result == Err(GroupError::HasShareState) {
                result = super::share::offsets::delete_group(&context, &id).await;
            }
            if result.is_ok() {
                context.audit(format_args!("deleted group {id:?}"));
            }
            results.push(wire::delete_group_result(&id, result));
        }
    }
    DeleteGroupsResponse { results, ..Default::default() }
}

pub(super) async fn describe_groups(
    context: RequestContext,
    mut request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    limit_duplicates(&mut request.groups, Clone::clone);
    let mut groups = Vec::new();
    for (_, ids) in
        context.broker.groups.split_by_offsets_partition(wire::group_ids_to_describe(&request))
    {
        let Some(first) = ids.first().cloned() else { continue };
        let query = Request::DescribeGroups(group_state::request::DescribeGroups {
            group_ids: ids,
            api_version: context.version,
        });
        let reply = context.broker.groups.call(&first, query).await;
        for (id, result) in expect_reply!(reply, Reply::DescribeGroups) {
            let mut group = wire::described_group(&id, &result);
            if request.include_authorized_operations && group.error_code == 0 {
                group.authorized_operations = super::metadata::GROUP_OPERATIONS;
            }
            groups.push(group);
        }
    }
    DescribeGroupsResponse { groups, ..Default::default() }
}

pub(super) async fn list_groups(
    context: RequestContext,
    request: ListGroupsRequest,
) -> ListGroupsResponse {
    if request.states_filter.len() + request.types_filter.len() > LIST_FILTERS_MAX {
        let error_code = ErrorCode::InvalidRequest.code();
        return ListGroupsResponse { error_code, ..Default::default() };
    }
    let query = Request::ListGroups(wire::convert_list_groups_request(&request));
    let mut listed = Vec::new();
    let mut problem = None;
    for reply in context.broker.groups.call_all(query).await {
        match expect_reply!(reply, Reply::ListGroups) {
            Ok(groups) => listed.extend(groups),
            // Skip a partition of the offsets topic whose leadership has just moved away.
            Err(GroupError::NotCoordinator) => {}
            Err(error) => problem = Some(error),
        }
    }
    let mut response = wire::list_groups_response(&listed);
    if let Some(error) = problem {
        response.error_code = ErrorCode::from(error).code();
    }
    response
}

pub(super) fn resolve_topic(
    image: &ClusterImage,
    name: &str,
    id: Uuid,
) -> Result<wire::Topic, ErrorCode> {
    if !id.is_nil() {
        let name = image.topic_names.get(&id);
        let topic =
            name.and_then(|name| image.topics.get(name)).ok_or(ErrorCode::UnknownTopicId)?;
        return Ok(to_wire_topic(topic));
    }
    image.topics.get(name).map(|it| to_wire_topic(it)).ok_or(ErrorCode::UnknownTopicOrPartition)
}

fn to_wire_topic(topic: &::metadata::Topic) -> wire::Topic {
    wire::Topic { name: topic.name.clone(), id: topic.id, partitions: topic.partitions }
}
