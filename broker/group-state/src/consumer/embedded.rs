//! The subscriptions and assignments that classic consumers embed in JoinGroup and SyncGroup.

use std::sync::Arc;

use bytes::Bytes;
use coordinator_state::ClusterMetadataView;
use kafka::messages::consumer_protocol_assignment::TopicPartition;
use kafka::messages::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use kafka::{Data, Str};

use super::state::OwnedPartitions;
use crate::admission::NAME_BYTES_MAX;
use crate::records::{encode, to_name, to_wire_string};
use crate::reply::GroupError;
use crate::{Name, Partitions, TopicNames, by_topic};

/// The client-side assignors that need no user data in their assignments, so that an upgrade of a
/// classic group can drop it. Such user data exists only because librdkafka copies it from the
/// subscription.
const BUILT_IN_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

pub(super) struct Subscription {
    pub(super) topics: TopicNames,
    pub(super) rack_id: Option<Name>,
    /// The partitions that the member owns. Empty with an eager assignor, which revokes all
    /// partitions before it joins.
    pub(super) owned: Partitions,
}

pub(super) fn decode_subscription(
    metadata: &Bytes,
    cluster: &dyn ClusterMetadataView,
) -> Option<Subscription> {
    let decoded = ConsumerProtocolSubscription::from_versioned_or_newer(metadata.clone()).ok()?;
    if decoded.topics.iter().chain(&decoded.rack_id).any(|it| it.len() > NAME_BYTES_MAX) {
        return None;
    }
    let owned = decoded.owned_partitions.into_iter().map(|it| (it.topic, it.partitions));
    Some(Subscription {
        topics: Arc::new(decoded.topics.iter().map(to_name).collect()),
        rack_id: decoded.rack_id.as_ref().filter(|it| !it.is_empty()).map(to_name),
        owned: resolve_topic_ids(owned, cluster),
    })
}

pub(super) fn decode_assignment(
    bytes: &Bytes,
    assignor: &str,
    cluster: &dyn ClusterMetadataView,
) -> Result<Partitions, GroupError> {
    if bytes.is_empty() {
        return Ok(Partitions::new());
    }
    let decoded = ConsumerProtocolAssignment::from_versioned_or_newer(bytes.clone())
        .map_err(|_| GroupError::CannotUpgrade("a member's assignment is malformed"))?;
    if decoded.user_data.is_some_and(|data| !data.is_empty())
        && !BUILT_IN_ASSIGNORS.contains(&assignor)
    {
        return Err(GroupError::CannotUpgrade(
            "its assignor attaches user data to assignments; switch to a built-in assignor first",
        ));
    }
    Ok(resolve_topic_ids(
        decoded.assigned_partitions.into_iter().map(|it| (it.topic, it.partitions)),
        cluster,
    ))
}

/// Encodes an assignment for a classic consumer, in the consumer protocol version that its
/// subscription used.
pub(super) fn encode_assignment(
    assigned: &OwnedPartitions,
    subscription: &[u8],
    cluster: &dyn ClusterMetadataView,
) -> Bytes {
    let version = subscription.first_chunk().map_or(0, |bytes| i16::from_be_bytes(*bytes));
    let topics = by_topic(assigned.keys()).filter_map(|(id, partitions)| {
        Some(TopicPartition { topic: to_wire_string(&cluster.topic_by_id(id)?.name), partitions })
    });
    let assignment =
        ConsumerProtocolAssignment { assigned_partitions: topics.collect(), user_data: None };
    encode(&assignment, version.clamp(0, *ConsumerProtocolAssignment::VERSIONS.end()))
}

fn resolve_topic_ids(
    topics: impl Iterator<Item = (Str, Vec<i32>)>,
    cluster: &dyn ClusterMetadataView,
) -> Partitions {
    let known = topics.filter_map(|(name, indexes)| Some((cluster.topic(&name)?.id, indexes)));
    known.flat_map(|(id, indexes)| indexes.into_iter().map(move |index| (id, index))).collect()
}
