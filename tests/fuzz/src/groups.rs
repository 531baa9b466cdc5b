//! Sequences of group requests, with their embedded subscriptions, assignments and regular
//! expressions.

use std::sync::Arc;

use bytes::Bytes;
use coordinator_state::{ClusterMetadataView, CoordinatorShard, Record, ReplyToken};
use group_state::{Config, Coordinator, Request, TopicSearch, wire};
use kafka::messages::*;
use kafka::{ApiKey, Data, Decoder, ErrorCode, Message, RequestHeader, Str};
use uuid::Uuid;

use crate::framing;
use crate::requests::frame;
use crate::shard::{ShardHarness, TOPIC, cluster};

const REQUESTS_MAX: usize = 32;

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let requests = migration_requests();
    (1..=requests.len()).map(|count| framing::join(&requests[..count])).collect()
}

/// Returns the requests of a protocol migration, as a fuzzing seed: a classic member commits an
/// offset, then a KIP-848 member joins and leaves.
fn migration_requests() -> Vec<Vec<u8>> {
    let (group_id, member_id) = (|| Str::from("g"), || Str::from(format!("c-{}", Uuid::nil())));
    let subscription =
        ConsumerProtocolSubscription { topics: vec![TOPIC.into()], ..Default::default() };
    let protocol = join_group::JoinGroupRequestProtocol {
        name: "range".into(),
        metadata: subscription.to_versioned(3).unwrap(),
    };
    let join = JoinGroupRequest {
        group_id: group_id(),
        group_instance_id: Some("c".into()),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![protocol],
        ..Default::default()
    };
    let partitions = consumer_protocol_assignment::TopicPartition {
        topic: TOPIC.into(),
        partitions: vec![0, 1, 2, 3],
    };
    let assignment =
        ConsumerProtocolAssignment { assigned_partitions: vec![partitions], user_data: None };
    let assignment = sync_group::SyncGroupRequestAssignment {
        member_id: member_id(),
        assignment: assignment.to_versioned(3).unwrap(),
    };
    let sync = SyncGroupRequest {
        group_id: group_id(),
        generation_id: 1,
        member_id: member_id(),
        assignments: vec![assignment],
        ..Default::default()
    };
    let offsets = offset_commit::OffsetCommitRequestTopic {
        name: TOPIC.into(),
        partitions: vec![Default::default()],
        ..Default::default()
    };
    let commit = OffsetCommitRequest {
        group_id: group_id(),
        generation_id_or_member_epoch: 1,
        member_id: member_id(),
        topics: vec![offsets],
        ..Default::default()
    };
    let heartbeat = HeartbeatRequest {
        group_id: group_id(),
        generation_id: 1,
        member_id: member_id(),
        ..Default::default()
    };
    let consumer = |member_epoch| ConsumerGroupHeartbeatRequest {
        group_id: group_id(),
        member_id: "m".into(),
        member_epoch,
        instance_id: Some("i".into()),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_regex: Some(r"\Qord\E.*".into()),
        server_assignor: Some("uniform".into()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let leave =
        LeaveGroupRequest { group_id: group_id(), member_id: member_id(), ..Default::default() };
    let frames = [
        frame(&join, 9),
        frame(&sync, 4),
        frame(&commit, 9),
        frame(&consumer(0), 1),
        frame(&heartbeat, 4),
        frame(&JoinGroupRequest { member_id: member_id(), ..join }, 9),
        frame(&consumer(1), 1),
        frame(&consumer(-1), 1),
        frame(&leave, 2),
    ];
    frames.map(Option::unwrap).into()
}

pub(crate) fn fuzz(input: &[u8]) -> Option<()> {
    let (running, requests) = run_requests(input)?;
    assert_eq!(running.expire_and_unload(), requests, "every request gets one reply");
    Some(())
}

pub(crate) fn load_coordinator(log: &[Record]) -> Option<ShardHarness<Coordinator>> {
    ShardHarness::<Coordinator>::load(Config::kafka_defaults(), log, |job| Some(job.run_locally()))
}

/// Runs the input's requests on a new group coordinator. Returns it and the number of requests.
pub(crate) fn run_requests(input: &[u8]) -> Option<(ShardHarness<Coordinator>, usize)> {
    let frames = (0..).zip(framing::split(input)).take(REQUESTS_MAX);
    let requests: Vec<Request> = frames
        .map(|(index, frame)| decode(frame, Uuid::from_u128(index)))
        .collect::<Option<_>>()?;
    let (mut running, count) = (load_coordinator(&[])?, requests.len());
    for (token, request) in (0..).map(ReplyToken).zip(requests) {
        running.run_event_and_effects(|shard, event_context| {
            shard.handle(token, request, event_context)
        });
        running.advance_clock(3_000);
    }
    Some((running, count))
}

fn decode(frame: Bytes, uuid: Uuid) -> Option<Request> {
    let body = &mut Decoder::new(frame);
    let RequestHeader { api_key, api_version: version, .. } = RequestHeader::decode(body).ok()?;
    let client = wire::Client { id: "c", host: "/127.0.0.1" };
    Some(match api_key {
        ApiKey::JoinGroup => {
            Request::Join(wire::convert_join_request(&read(body, version)?, version, client, uuid))
        }
        ApiKey::SyncGroup => {
            Request::Sync(wire::convert_sync_request(&read(body, version)?, version))
        }
        ApiKey::Heartbeat => {
            Request::Heartbeat(wire::convert_heartbeat_request(&read(body, version)?))
        }
        ApiKey::LeaveGroup => {
            Request::Leave(wire::convert_leave_request(&read(body, version)?, version))
        }
        ApiKey::OffsetCommit => {
            let resolve =
                |name: &str, _| cluster().topic(name).ok_or(ErrorCode::UnknownTopicOrPartition);
            Request::CommitOffsets(
                wire::convert_offset_commit_request(&read(body, version)?, version, resolve).0,
            )
        }
        ApiKey::ConsumerGroupHeartbeat => {
            let search = TopicSearch(Arc::new(|pattern| {
                pattern.matches(TOPIC).then(|| TOPIC.into()).into_iter().collect()
            }));
            Request::ConsumerHeartbeat(wire::convert_consumer_heartbeat(
                &read(body, version)?,
                version,
                client,
                || uuid,
                search,
            ))
        }
        _ => return None,
    })
}

fn read<M: Message>(body: &mut Decoder, version: i16) -> Option<M> {
    M::decode(body, version).ok()
}
