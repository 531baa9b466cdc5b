//! Builders of the requests that the tests send, for one group and one topic.

use std::sync::Arc;

use bytes::Bytes;
use coordinator_state::BatchKind;
use group_state::request::{
    CommitOffsets, CommitPartition, ConsumerHeartbeat, FetchOffsets, Heartbeat, Join, Protocol,
    Sync,
};
use group_state::{Name, Request, TopicPartitions, TopicSearch};
use kafka::Data;
use kafka::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, consumer_protocol_assignment,
    consumer_protocol_subscription,
};
use uuid::Uuid;

pub(crate) const GROUP: &str = "g";
pub(crate) const TOPIC: &str = "orders";
pub(crate) const TOPIC_ID: Uuid = Uuid::from_u128(1);
pub(crate) const REBALANCE_TIMEOUT_MS: i32 = 30_000;

pub(crate) fn full_heartbeat(
    member_id: &str,
    member_epoch: i32,
    owned: &[i32],
) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group_type: group_state::GroupType::Consumer,
        group_id: GROUP.into(),
        member_id: member_id.into(),
        member_epoch,
        instance_id: None,
        rack_id: None,
        client_id: "client".into(),
        client_host: "/127.0.0.1".into(),
        rebalance_timeout_ms: Some(REBALANCE_TIMEOUT_MS),
        topics: Some(Arc::new([TOPIC.into()].into())),
        pattern: None,
        assignor: None,
        owned: Some(owned.iter().map(|index| (TOPIC_ID, *index)).collect()),
        search: topic_search_over(&[TOPIC]),
    }
}

pub(crate) fn topic_search_over(topics: &'static [&'static str]) -> TopicSearch {
    TopicSearch(Arc::new(|pattern| {
        topics.iter().filter(|it| pattern.matches(it)).map(|it| Name::from(*it)).collect()
    }))
}

/// Builds a JoinGroup request in version 3, in which a new member joins without first requesting a
/// member id.
pub(crate) fn join(member_id: &str, owned: &[i32]) -> Join {
    let owned = consumer_protocol_subscription::TopicPartition {
        topic: TOPIC.into(),
        partitions: owned.to_vec(),
    };
    let subscription = ConsumerProtocolSubscription {
        topics: vec![TOPIC.into()],
        owned_partitions: vec![owned],
        ..Default::default()
    };
    Join {
        group_id: GROUP.into(),
        member_id: member_id.into(),
        group_instance_id: None,
        client_id: "classic".into(),
        client_host: "/127.0.0.1".into(),
        new_member_uuid: Uuid::nil(),
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: REBALANCE_TIMEOUT_MS,
        protocol_type: "consumer".into(),
        protocols: vec![Protocol {
            name: "range".into(),
            metadata: subscription.to_versioned(1).unwrap(),
        }],
        reason: None,
        api_version: 3,
    }
}

pub(crate) fn sync(
    member_id: &str,
    generation_id: i32,
    assignments: Vec<(Name, Bytes)>,
) -> Request {
    Request::Sync(Sync {
        group_id: GROUP.into(),
        generation_id,
        member_id: member_id.into(),
        group_instance_id: None,
        protocol_type: None,
        protocol_name: None,
        assignments,
        api_version: 3,
    })
}

pub(crate) fn classic_heartbeat(member_id: &str, generation_id: i32) -> Request {
    Request::Heartbeat(Heartbeat {
        group_id: GROUP.into(),
        generation_id,
        member_id: member_id.into(),
        group_instance_id: None,
    })
}

pub(crate) fn assignment(partitions: Vec<i32>, user_data: Option<Bytes>) -> Bytes {
    let topic = consumer_protocol_assignment::TopicPartition { topic: TOPIC.into(), partitions };
    ConsumerProtocolAssignment { assigned_partitions: vec![topic], user_data }
        .to_versioned(1)
        .unwrap()
}

pub(crate) fn assigned_partitions(assignment: Bytes) -> Vec<i32> {
    let decoded = ConsumerProtocolAssignment::from_versioned(assignment).unwrap();
    decoded.assigned_partitions.into_iter().flat_map(|it| it.partitions).collect()
}

pub(crate) fn single_partition<P>(partition: P) -> Vec<TopicPartitions<P>> {
    vec![TopicPartitions { topic: TOPIC.into(), topic_id: TOPIC_ID, partitions: vec![partition] }]
}

pub(crate) fn commit(
    member_id: &str,
    generation_id: i32,
    partition: i32,
    offset: i64,
) -> CommitOffsets {
    CommitOffsets {
        group_id: GROUP.into(),
        generation_id,
        member_id: member_id.into(),
        group_instance_id: None,
        retention_time_ms: None,
        topics: single_partition(CommitPartition {
            partition,
            exists: true,
            offset,
            leader_epoch: -1,
            metadata: String::new(),
        }),
        api_version: 9,
        batch: BatchKind::Plain,
    }
}

pub(crate) fn fetch() -> FetchOffsets {
    FetchOffsets {
        group_id: GROUP.into(),
        topics: Some(single_partition(0)),
        require_stable: false,
        member: None,
    }
}
