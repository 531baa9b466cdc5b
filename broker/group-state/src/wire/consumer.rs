//! Converts ConsumerGroupHeartbeat and ConsumerGroupDescribe messages for the coordinator.

use std::sync::Arc;

use kafka::Str;
use kafka::messages::consumer_group_describe::DescribedGroup;
use kafka::messages::consumer_group_heartbeat::{Assignment, ResponseTopicPartitions};
use kafka::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};
use uuid::Uuid;

use super::{Client, error_code_of, to_name, to_wire_string};
use crate::config::GroupType;
use crate::pattern::TopicSearch;
use crate::reply::{ConsumerHeartbeatReply, GroupError};
use crate::request::{ConsumerHeartbeat, JOIN_EPOCH};
use crate::{Name, by_topic};

/// Converts a ConsumerGroupHeartbeat request. In version 0 the coordinator chooses a new member's
/// id; in later versions the client does (KIP-1082).
pub fn convert_consumer_heartbeat(
    request: &ConsumerGroupHeartbeatRequest,
    api_version: i16,
    client: Client<'_>,
    new_member_uuid: impl FnOnce() -> Uuid,
    search: TopicSearch,
) -> ConsumerHeartbeat {
    let needs_id =
        api_version == 0 && request.member_epoch == JOIN_EPOCH && request.member_id.is_empty();
    let owned = request.topic_partitions.as_ref().map(|topics| {
        topics
            .iter()
            .flat_map(|it| it.partitions.iter().map(|index| (it.topic_id, *index)))
            .collect()
    });
    ConsumerHeartbeat {
        group_type: GroupType::Consumer,
        group_id: to_name(&request.group_id),
        member_id: if needs_id {
            new_member_uuid().to_string().into()
        } else {
            to_name(&request.member_id)
        },
        member_epoch: request.member_epoch,
        instance_id: request.instance_id.as_ref().map(to_name),
        rack_id: request.rack_id.as_ref().map(to_name),
        client_id: client.id.into(),
        client_host: client.host.into(),
        rebalance_timeout_ms: Some(request.rebalance_timeout_ms).filter(|ms| *ms != -1),
        topics: request
            .subscribed_topic_names
            .as_ref()
            .map(|it| Arc::new(it.iter().map(to_name).collect())),
        pattern: request.subscribed_topic_regex.as_ref().map(to_name),
        assignor: request.server_assignor.as_ref().map(to_name),
        owned,
        search,
    }
}

pub fn consumer_heartbeat_response(
    reply: Result<ConsumerHeartbeatReply, GroupError>,
) -> ConsumerGroupHeartbeatResponse {
    match reply {
        Ok(status) => ConsumerGroupHeartbeatResponse {
            member_id: Some(to_wire_string(&status.member_id)),
            member_epoch: status.member_epoch,
            heartbeat_interval_ms: status.heartbeat_interval_ms,
            assignment: status.assignment.map(|assigned| Assignment {
                topic_partitions: by_topic(&assigned)
                    .map(|(topic_id, partitions)| ResponseTopicPartitions { topic_id, partitions })
                    .collect(),
            }),
            ..Default::default()
        },
        Err(error) => ConsumerGroupHeartbeatResponse {
            error_code: error_code_of(Err(error)),
            error_message: Some(Str::from(error.to_string())),
            ..Default::default()
        },
    }
}

/// One group of the response to ConsumerGroupDescribe.
pub fn described_consumer_group(
    group_id: &Name,
    result: Result<DescribedGroup, GroupError>,
) -> DescribedGroup {
    result.unwrap_or_else(|error| DescribedGroup {
        group_id: to_wire_string(group_id),
        error_code: error_code_of(Err(error)),
        error_message: Some(super::error_message(group_id, error)),
        ..Default::default()
    })
}
