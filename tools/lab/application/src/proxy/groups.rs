//! Derives the events of group membership from requests, in every group protocol.

use bytes::Bytes;
use kafka::messages::{
    ConsumerGroupHeartbeatRequest, ConsumerProtocolSubscription, HeartbeatRequest,
    JoinGroupRequest, LeaveGroupRequest, ShareGroupHeartbeatRequest, StreamsGroupHeartbeatRequest,
    SyncGroupRequest,
};
use kafka::{ApiKey, Data, Decoder, Message, Str};

use super::session::{RequestId, Result};
use crate::event::Event;

/// Returns the event that a request is by itself, and the one that its success would be.
pub(super) fn events_of_request(
    id: &RequestId,
    connection: u64,
    body: &mut Decoder,
) -> Result<(Option<Event>, Option<Event>)> {
    let join = |group: &Str, topics: &[Str], session_timeout_ms| {
        let topics = topics.iter().map(Str::to_string).collect();
        Some(Event::Join { connection, group: group.to_string(), topics, session_timeout_ms })
    };
    let heartbeat = |group: &Str| Some(Event::Heartbeat { connection, group: group.to_string() });
    let leave = |group: &Str| Some(Event::Leave { connection, group: group.to_string() });
    let modern = |group: &Str, epoch: i32, topics: Option<Vec<Str>>| match epoch {
        ..0 => (leave(group), None),
        _ => (topics.and_then(|it| join(group, &it, None)), heartbeat(group)),
    };
    Ok(match id.api {
        ApiKey::JoinGroup => {
            let request = JoinGroupRequest::decode(body, id.version)?;
            let protocol =
                request.protocols.first().filter(|_| request.protocol_type == "consumer");
            let subscription = protocol.and_then(|it| {
                ConsumerProtocolSubscription::from_versioned_or_newer(it.metadata.clone()).ok()
            });
            let timeout_ms = request.session_timeout_ms.try_into().ok();
            (join(&request.group_id, &subscription.unwrap_or_default().topics, timeout_ms), None)
        }
        ApiKey::SyncGroup => {
            (None, heartbeat(&SyncGroupRequest::decode(body, id.version)?.group_id))
        }
        ApiKey::Heartbeat => {
            (None, heartbeat(&HeartbeatRequest::decode(body, id.version)?.group_id))
        }
        ApiKey::LeaveGroup => (leave(&LeaveGroupRequest::decode(body, id.version)?.group_id), None),
        ApiKey::ConsumerGroupHeartbeat => {
            let request = ConsumerGroupHeartbeatRequest::decode(body, id.version)?;
            modern(&request.group_id, request.member_epoch, request.subscribed_topic_names)
        }
        ApiKey::ShareGroupHeartbeat => {
            let request = ShareGroupHeartbeatRequest::decode(body, id.version)?;
            modern(&request.group_id, request.member_epoch, request.subscribed_topic_names)
        }
        ApiKey::StreamsGroupHeartbeat => {
            let request = StreamsGroupHeartbeatRequest::decode(body, id.version)?;
            let inputs = request.topology.map(|topology| {
                let inputs = topology.subtopologies.into_iter().flat_map(|it| {
                    let repartitioned = it.repartition_source_topics.into_iter().map(|it| it.name);
                    it.source_topics.into_iter().chain(repartitioned)
                });
                inputs.collect()
            });
            modern(&request.group_id, request.member_epoch, inputs)
        }
        _ => (None, None),
    })
}

/// Whether a response confirms a membership.
pub(super) fn is_confirmation(id: &RequestId, frame: &Bytes) -> Result<bool> {
    let error_code = match id.api {
        ApiKey::SyncGroup => id.decode_response::<SyncGroupRequest>(frame)?.error_code,
        ApiKey::Heartbeat => id.decode_response::<HeartbeatRequest>(frame)?.error_code,
        ApiKey::ConsumerGroupHeartbeat => {
            id.decode_response::<ConsumerGroupHeartbeatRequest>(frame)?.error_code
        }
        ApiKey::ShareGroupHeartbeat => {
            id.decode_response::<ShareGroupHeartbeatRequest>(frame)?.error_code
        }
        ApiKey::StreamsGroupHeartbeat => {
            id.decode_response::<StreamsGroupHeartbeatRequest>(frame)?.error_code
        }
        _ => return Ok(false),
    };
    Ok(error_code == 0)
}
