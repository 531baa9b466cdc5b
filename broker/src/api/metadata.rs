//! Metadata: the brokers on the client's listener, and topics with their leaders. Also auto-creates
//! topics.

use std::collections::BTreeSet;
use std::time::Duration;

use ::metadata::control::check_topic_name;
use ::metadata::{BrokerId, ClusterImage, Partition, ReplicaState, Topic, is_internal_topic};
use kafka::messages::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseBroker,
    MetadataResponsePartition, MetadataResponseTopic,
};
use kafka::{ErrorCode, Str};

use super::RequestContext;
use super::lookup::endpoint_of;
use super::topics_on_demand::create_topics_on_demand;
use crate::clock::monotonic_ms;

/// The value of authorized operations that were not requested or are unknown (KIP-430).
pub(super) const OPERATIONS_UNKNOWN: i32 = i32::MIN;
/// All topic operations, as bits of Kafka's AclOperation. Reported when there is no authorizer.
pub(super) const TOPIC_OPERATIONS: i32 = 0b0000_1101_1111_1000;
pub(super) const GROUP_OPERATIONS: i32 = 0b0000_1101_0100_1000;
pub(super) const CLUSTER_OPERATIONS: i32 = 0b0001_1111_1010_0000;

/// The first version that supports lookup by topic id. Earlier versions have the field, but their
/// responses cannot omit the name.
const TOPIC_ID_VERSION: i16 = 12;

const AUTO_CREATE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn metadata(
    context: RequestContext,
    request: MetadataRequest,
) -> MetadataResponse {
    // Version 0 requests all topics with an empty list, and later versions with null.
    let all = match &request.topics {
        None => true,
        Some(topics) => context.version == 0 && topics.is_empty(),
    };
    let mut wanted = request.topics.unwrap_or_default();
    // Ignore the name if there is a topic id: Java's admin client sends an empty name with it.
    wanted.iter_mut().filter(|it| !it.topic_id.is_nil()).for_each(|it| it.name = None);
    if context.version < TOPIC_ID_VERSION && wanted.iter().any(|it| it.name.is_none()) {
        return reject_all(wanted);
    }
    let mut seen = BTreeSet::new();
    wanted.retain(|it| seen.insert((it.name.clone(), it.topic_id)));
    let creates = context.version < 4 || request.allow_auto_topic_creation;
    let mut create_errors = Vec::new();
    if creates && context.broker.options.auto_create_topics {
        create_errors = create_missing_topics(&context, &wanted).await;
    }
    let image = context.broker.membership.images.load_after_pending_fencing().await;
    let named = |wanted: &MetadataRequestTopic| describe_requested_topic(&image, wanted, &context);
    let mut topics: Vec<MetadataResponseTopic> = if all {
        image.topics.values().map(|it| describe_topic(&image, it, &context)).collect()
    } else {
        wanted.iter().map(named).collect()
    };
    for (name, code) in create_errors {
        for topic in topics.iter_mut().filter(|it| it.name.as_ref() == Some(&name)) {
            *topic = MetadataResponseTopic {
                error_code: code.code(),
                name: Some(name.clone()),
                ..Default::default()
            };
        }
    }
    for topic in topics.iter_mut().filter(|it| it.name.is_some()) {
        topic.topic_authorized_operations = if request.include_topic_authorized_operations {
            TOPIC_OPERATIONS
        } else {
            OPERATIONS_UNKNOWN
        };
    }
    MetadataResponse {
        brokers: brokers(&image, &context),
        cluster_id: Some(Str::from(&*context.broker.options.cluster_id)),
        controller_id: controller_for_clients(&image, &context),
        topics,
        cluster_authorized_operations: if request.include_cluster_authorized_operations {
            CLUSTER_OPERATIONS
        } else {
            OPERATIONS_UNKNOWN
        },
        ..Default::default()
    }
}

fn reject_all(wanted: Vec<MetadataRequestTopic>) -> MetadataResponse {
    let topics = wanted.into_iter().map(|it| MetadataResponseTopic {
        error_code: ErrorCode::InvalidRequest.code(),
        name: Some(it.name.unwrap_or_default()),
        topic_id: it.topic_id,
        ..Default::default()
    });
    MetadataResponse { topics: topics.collect(), ..Default::default() }
}

fn brokers(image: &ClusterImage, context: &RequestContext) -> Vec<MetadataResponseBroker> {
    let named = image
        .brokers
        .values()
        .filter(|it| context.broker.membership.images.is_listed_in_metadata_responses(it));
    named
        .filter_map(|it| endpoint_of(image, it.id, &context.caller.listener))
        .map(|(broker, host, port)| MetadataResponseBroker {
            node_id: broker.id,
            host: Str::from(host),
            port: i32::from(port),
            rack: broker.rack.as_deref().map(Str::from),
        })
        .collect()
}

/// The broker id that is reported to clients as the controller. As in Kafka, this is a live broker,
/// because any broker forwards admin requests. This broker reports itself, since the client can
/// evidently reach it, unless its lease has expired.
pub(super) fn controller_for_clients(image: &ClusterImage, context: &RequestContext) -> i32 {
    let has_lease = context.broker.membership.lease.is_valid(monotonic_ms());
    admin_forwarding_broker(image, context.broker.options.id, has_lease).unwrap_or(-1)
}

fn admin_forwarding_broker(
    image: &ClusterImage,
    me: BrokerId,
    has_lease: bool,
) -> Option<BrokerId> {
    let mut active = image.brokers.keys().copied().filter(|id| image.is_active(*id));
    let mine = image.is_active(me).then_some(me);
    if has_lease && mine.is_some() { mine } else { active.find(|id| *id != me).or(mine) }
}

fn describe_requested_topic(
    image: &ClusterImage,
    wanted: &MetadataRequestTopic,
    context: &RequestContext,
) -> MetadataResponseTopic {
    let reject = |code: ErrorCode| MetadataResponseTopic {
        error_code: code.code(),
        name: wanted.name.clone(),
        topic_id: wanted.topic_id,
        ..Default::default()
    };
    match &wanted.name {
        Some(name) => match image.topics.get(&**name) {
            Some(topic) => describe_topic(image, topic, context),
            None if check_topic_name(name).is_err() => reject(ErrorCode::InvalidTopicException),
            None => reject(ErrorCode::UnknownTopicOrPartition),
        },
        None => match image.topic_by_id(&wanted.topic_id) {
            Some(topic) => describe_topic(image, topic, context),
            None => reject(ErrorCode::UnknownTopicId),
        },
    }
}

fn describe_topic(
    image: &ClusterImage,
    topic: &Topic,
    context: &RequestContext,
) -> MetadataResponseTopic {
    let broker = &context.broker;
    let lease_expired = broker.may_have_been_replaced();
    let partitions = image
        .partitions_of(&topic.name)
        .map(|partition| describe_partition(image, partition, context, lease_expired))
        .collect();
    MetadataResponseTopic {
        error_code: ErrorCode::None.code(),
        name: Some(Str::from(&*topic.name)),
        topic_id: topic.id,
        is_internal: is_internal_topic(&topic.name),
        partitions,
        ..Default::default()
    }
}

/// Builds a partition's metadata. `lease_expired` means that this broker has lost contact with the
/// controllers, and may have been replaced as a leader without knowing it.
pub(super) fn describe_partition(
    image: &ClusterImage,
    partition: &Partition,
    context: &RequestContext,
    lease_expired: bool,
) -> MetadataResponsePartition {
    let is_offline = |id: &i32| {
        partition.replica_state(*id) == ReplicaState::Offline
            || endpoint_of(image, *id, &context.caller.listener).is_none_or(|it| it.0.fenced)
    };
    // Do not report this broker as the leader if it has lost contact with both the controller and
    // its followers. It may have been replaced, and clients would be directed here forever.
    let leader = partition
        .leader
        .filter(|_| !lease_expired || !context.broker.has_lost_followers(partition));
    let code = match leader {
        None => ErrorCode::LeaderNotAvailable,
        Some(id) if endpoint_of(image, id, &context.caller.listener).is_none() => {
            ErrorCode::ListenerNotFound
        }
        Some(_) => ErrorCode::None,
    };
    MetadataResponsePartition {
        error_code: code.code(),
        partition_index: partition.id.partition,
        leader_id: leader.unwrap_or(-1),
        leader_epoch: partition.leader_epoch,
        replica_nodes: partition.replicas.to_vec(),
        isr_nodes: partition.isr.to_vec(),
        offline_replicas: partition.replicas.iter().copied().filter(is_offline).collect(),
    }
}

/// Auto-creates the requested topics that do not exist. Returns the topics to report with an error.
async fn create_missing_topics(
    context: &RequestContext,
    wanted: &[MetadataRequestTopic],
) -> Vec<(Str, ErrorCode)> {
    let image = context.broker.image();
    let missing: Vec<Str> = wanted
        .iter()
        .filter_map(|it| it.name.clone())
        .filter(|name| !image.topics.contains_key(&**name) && check_topic_name(name).is_ok())
        .collect();
    if missing.is_empty() {
        return Vec::new();
    }
    let deleted = missing
        .iter()
        .filter(|it| context.broker.deleted_topics.remove_if_recent(it, monotonic_ms()));
    let mut errors: Vec<_> =
        deleted.map(|it| (it.clone(), ErrorCode::UnknownTopicOrPartition)).collect();
    errors.extend(create_topics_on_demand(context, &missing, AUTO_CREATE_TIMEOUT).await);
    errors
}

#[cfg(test)]
mod tests {
    use ::metadata::{Broker, Record, contract};

    use super::*;

    fn broker(id: BrokerId, fenced: bool) -> Record {
        Record::Broker(Broker { fenced, ..contract::broker(id, 1) })
    }

    #[test]
    fn admin_requests_go_to_a_broker_that_reaches_the_controller() {
        let image = ClusterImage::from_records(&[broker(1, false), broker(2, false)]);
        assert_eq!(admin_forwarding_broker(&image, 1, true), Some(1));
        assert_eq!(admin_forwarding_broker(&image, 1, false), Some(2));
        let alone = ClusterImage::from_records(&[broker(1, false), broker(2, true)]);
        assert_eq!(admin_forwarding_broker(&alone, 1, false), Some(1), "there is nobody else");
        assert_eq!(admin_forwarding_broker(&alone, 2, true), Some(1));
        assert_eq!(admin_forwarding_broker(&ClusterImage::default(), 1, true), None);
    }
}
