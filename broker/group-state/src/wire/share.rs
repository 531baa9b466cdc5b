//! Converts ShareGroupHeartbeat and ShareGroupDescribe messages for the coordinator.

use std::sync::Arc;

use kafka::Str;
use kafka::messages::share_group_describe::DescribedGroup;
use kafka::messages::share_group_heartbeat::{Assignment, TopicPartitions};
use kafka::messages::{ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse};

use super::{Client, error_code_of, error_message, to_name, to_wire_string};
use crate::config::GroupType;
use crate::pattern::TopicSearch;
use crate::reply::{ConsumerHeartbeatReply, GroupError};
use crate::request::ConsumerHeartbeat;
use crate::{Name, Partitions, by_topic};

/// Converts a ShareGroupHeartbeat request to the heartbeat of a member that never has to revoke.
pub fn convert_share_heartbeat(
    request: &ShareGroupHeartbeatRequest,
    client: Client<'_>,
) -> ConsumerHeartbeat {
    let topics = request.subscribed_topic_names.as_ref();
    ConsumerHeartbeat {
        group_type: GroupType::Share,
        group_id: to_name(&request.group_id),
        member_id: to_name(&request.member_id),
        member_epoch: request.member_epoch,
        instance_id: None,
        rack_id: request.rack_id.as_ref().map(to_name),
        client_id: client.id.into(),
        client_host: client.host.into(),
        rebalance_timeout_ms: Some(0),
        topics: topics.map(|it| Arc::new(it.iter().map(to_name).collect())),
        pattern: None,
        assignor: None,
        owned: Some(Partitions::new()),
        search: TopicSearch(Arc::new(|_| Default::default())),
    }
}

pub fn share_heartbeat_response(
    group_id: &str,
    reply: Result<ConsumerHeartbeatReply, GroupError>,
) -> ShareGroupHeartbeatResponse {
    match reply {
        Ok(status) => ShareGroupHeartbeatResponse {
            member_id: Some(to_wire_string(&status.member_id)),
            member_epoch: status.member_epoch,
            heartbeat_interval_ms: status.heartbeat_interval_ms,
            assignment: status.assignment.map(|assigned| Assignment {
                topic_partitions: by_topic(&assigned)
                    .map(|(topic_id, partitions)| TopicPartitions { topic_id, partitions })
                    .collect(),
            }),
            ..Default::default()
        },
        Err(error) => {
            let (error_code, error_message) = error_fields(group_id, error);
            ShareGroupHeartbeatResponse { error_code, error_message, ..Default::default() }
        }
    }
}

/// One group of the response to ShareGroupDescribe.
pub fn described_share_group(
    group_id: &Name,
    result: Result<DescribedGroup, GroupError>,
) -> DescribedGroup {
    result.unwrap_or_else(|error| {
        let (error_code, error_message) = error_fields(group_id, error);
        let group_id = to_wire_string(group_id);
        DescribedGroup { group_id, error_code, error_message, ..Default::default() }
    })
}

/// The error code and the message of a response that concerns one group.
pub fn error_fields(group_id: &str, error: GroupError) -> (i16, Option<Str>) {
    (error_code_of(Err(error)), Some(error_message(group_id, error)))
}
