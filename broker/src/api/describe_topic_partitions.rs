//! DescribeTopicPartitions (KIP-966): topics in pages, sorted by name, with their eligible leader
//! replicas.

use std::collections::BTreeSet;

use ::metadata::control::check_topic_name;
use ::metadata::{ClusterImage, Partition, is_internal_topic};
use config::setting;
use kafka::messages::describe_topic_partitions::{
    Cursor, DescribeTopicPartitionsRequest, DescribeTopicPartitionsResponse,
    DescribeTopicPartitionsResponsePartition as DescribedPartition,
    DescribeTopicPartitionsResponseTopic as DescribedTopic, ResponseCursor,
};
use kafka::{ErrorCode, Str};

use super::RequestContext;
use super::metadata::{TOPIC_OPERATIONS, describe_partition};

pub(super) async fn describe_topic_partitions(
    context: RequestContext,
    request: DescribeTopicPartitionsRequest,
) -> DescribeTopicPartitionsResponse {
    let named: BTreeSet<&str> = request.topics.iter().map(|it| &*it.name).collect();
    let is_invalid = |cursor: &Cursor| {
        cursor.partition_index < 0 || !named.is_empty() && !named.contains(&*cursor.topic_name)
    };
    if request.cursor.as_ref().is_some_and(is_invalid) {
        let topics =
            request.topics.iter().map(|it| error_topic(&it.name, ErrorCode::InvalidRequest));
        return DescribeTopicPartitionsResponse { topics: topics.collect(), ..Default::default() };
    }
    let image = context.broker.membership.images.load_after_pending_fencing().await;
    let start = request.cursor.unwrap_or_default();
    let limit = context.broker.settings.get(setting!("max.request.partition.size.limit"));
    let limit = limit.min(request.response_partition_limit).max(1);
    if named.is_empty() {
        let remaining =
            image.topics.keys().map(|it| &**it).skip_while(|it| **it < *start.topic_name);
        let visible = remaining.filter(|name| context.can_describe_topic(&image, name));
        describe_page(&context, &image, visible, &start, limit)
    } else {
        describe_page(&context, &image, named.range(&*start.topic_name..).copied(), &start, limit)
    }
}

fn describe_page<'a>(
    context: &RequestContext,
    image: &ClusterImage,
    names: impl Iterator<Item = &'a str>,
    start: &Cursor,
    mut remaining_partitions: i32,
) -> DescribeTopicPartitionsResponse {
    let mut response = DescribeTopicPartitionsResponse::default();
    let lease_expired = context.broker.may_have_been_replaced();
    for name in names {
        let cursor =
            |partition_index| Some(ResponseCursor { topic_name: name.into(), partition_index });
        if remaining_partitions == 0 {
            response.next_cursor = cursor(0);
            break;
        }
        let Some(topic) = image.topics.get(name) else {
            let code = check_topic_name(name)
                .map_or(ErrorCode::InvalidTopicException, |()| ErrorCode::UnknownTopicOrPartition);
            response.topics.push(DescribedTopic {
                topic_authorized_operations: TOPIC_OPERATIONS,
                ..error_topic(name, code)
            });
            continue;
        };
        let first = if *name == *start.topic_name {
            start.partition_index.min(topic.partitions)
        } else {
            0
        };
        let end = topic.partitions.min(first.saturating_add(remaining_partitions));
        remaining_partitions -= end - first;
        let partitions = (first..end).filter_map(|index| image.partition(&topic.name, index));
        response.topics.push(DescribedTopic {
            error_code: ErrorCode::None.code(),
            name: Some(name.into()),
            topic_id: topic.id,
            is_internal: is_internal_topic(name),
            partitions: partitions
                .map(|it| to_described_partition(context, image, it, lease_expired))
                .collect(),
            topic_authorized_operations: TOPIC_OPERATIONS,
        });
        if end < topic.partitions {
            response.next_cursor = cursor(end);
            break;
        }
    }
    response
}

fn to_described_partition(
    context: &RequestContext,
    image: &ClusterImage,
    partition: &Partition,
    lease_expired: bool,
) -> DescribedPartition {
    let described = describe_partition(image, partition, context, lease_expired);
    DescribedPartition {
        error_code: ErrorCode::None.code(),
        partition_index: described.partition_index,
        leader_id: if described.error_code == 0 { described.leader_id } else { -1 },
        leader_epoch: described.leader_epoch,
        replica_nodes: described.replica_nodes,
        isr_nodes: described.isr_nodes,
        eligible_leader_replicas: Some(partition.elr.to_vec()),
        last_known_elr: Some(last_known_elr(partition)),
        offline_replicas: described.offline_replicas,
    }
}

/// The partition's last known ELR. As in Kafka, the last known leader comes first.
fn last_known_elr(partition: &Partition) -> Vec<i32> {
    let leader = partition.last_known_leader;
    let others = partition.states.last_known_elr.iter().copied().filter(|id| Some(*id) != leader);
    leader.into_iter().chain(others).collect()
}

fn error_topic(name: &str, code: ErrorCode) -> DescribedTopic {
    DescribedTopic {
        error_code: code.code(),
        name: Some(Str::from(name)),
        is_internal: is_internal_topic(name),
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use ::metadata::contract::{partition, sample_replica_states};

    use super::*;

    #[test]
    fn the_last_known_elr_starts_with_the_last_known_leader() {
        let remembering =
            Partition { states: sample_replica_states(), ..partition("orders", 0, &[1, 2, 3, 4]) };
        assert_eq!(last_known_elr(&remembering), [1, 4]);
        let leaderless = Partition { last_known_leader: Some(4), ..remembering };
        assert_eq!(last_known_elr(&leaderless), [4, 1]);
    }
}
