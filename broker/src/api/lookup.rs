//! Looks up topics, replicas and broker endpoints in the metadata image.

use std::sync::Arc;

use kafka::{ErrorCode, Str};
use metadata::{Broker, BrokerId, ClusterImage, Uuid};

use crate::replica::{Partition, ReplicaError, ReplicaManager};

/// Resolves a requested topic to its id. The request's id takes precedence over its name.
pub(super) fn find_topic(image: &ClusterImage, name: &str, id: Uuid) -> Result<Uuid, ReplicaError> {
    if !id.is_nil() {
        return image.topic_by_id(&id).map(|it| it.id).ok_or(ReplicaError::UnknownTopicId);
    }
    image.topics.get(name).map(|it| it.id).ok_or(ReplicaError::UnknownTopicOrPartition)
}

/// The local replica of a partition. The error distinguishes a partition that is hosted elsewhere
/// from one that does not exist.
pub(super) fn find_replica(
    replicas: &ReplicaManager,
    image: &ClusterImage,
    topic_id: Uuid,
    index: i32,
) -> Result<Arc<Partition>, ReplicaError> {
    replicas.find(topic_id, index).map_err(|error| {
        let exists =
            image.topic_by_id(&topic_id).is_some_and(|it| (0..it.partitions).contains(&index));
        if exists { error } else { ReplicaError::UnknownTopicOrPartition }
    })
}

/// Whether an error code means that the client has stale leader information.
pub(super) fn is_wrong_leader(code: i16) -> bool {
    code == ErrorCode::NotLeaderOrFollower.code() || code == ErrorCode::FencedLeaderEpoch.code()
}

/// A partition's leader (-1 if it has none) and leader epoch, for a Produce or Fetch response
/// (KIP-951). `None` if the partition does not exist.
pub(super) fn find_current_leader(
    image: &ClusterImage,
    topic: &str,
    topic_id: Uuid,
    index: i32,
) -> Option<(BrokerId, i32)> {
    let name = image.topic_names.get(&find_topic(image, topic, topic_id).ok()?)?;
    image.partition(name, index).map(|it| (it.leader.unwrap_or(-1), it.leader_epoch))
}

/// The endpoints of `leaders` on a listener (KIP-951). `endpoint` builds the response's own type
/// for each.
pub(super) fn node_endpoints<T>(
    image: &ClusterImage,
    listener: &str,
    mut leaders: Vec<BrokerId>,
    endpoint: impl Fn(BrokerId, Str, i32, Option<Str>) -> T,
) -> Vec<T> {
    leaders.sort_unstable();
    leaders.dedup();
    let reachable = leaders.into_iter().filter_map(|id| endpoint_of(image, id, listener));
    reachable
        .map(|(broker, host, port)| {
            let rack = broker.rack.as_deref().map(Str::from);
            endpoint(broker.id, Str::from(host), i32::from(port), rack)
        })
        .collect()
}

/// A broker's advertised host and port on a listener, if it has that listener.
pub(super) fn endpoint_of<'a>(
    image: &'a ClusterImage,
    id: BrokerId,
    listener: &str,
) -> Option<(&'a Broker, &'a str, u16)> {
    let broker = image.brokers.get(&id)?;
    let endpoint = broker.listeners.iter().find(|it| it.name == listener)?;
    Some((broker, &endpoint.host, endpoint.port))
}
