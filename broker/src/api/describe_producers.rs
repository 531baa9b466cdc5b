//! DescribeProducers: the active producers in a partition's producer state.

use std::collections::BTreeSet;

use kafka::ErrorCode;
use kafka::messages::describe_producers::{
    DescribeProducersRequest, DescribeProducersResponse, PartitionResponse, ProducerState,
    TopicResponse,
};
use metadata::ClusterImage;
use metadata::control::check_topic_name;

use super::RequestContext;
use super::error::{ApiError, error_fields};

pub(super) async fn describe_producers(
    context: RequestContext,
    request: DescribeProducersRequest,
) -> DescribeProducersResponse {
    let image = context.broker.image();
    let mut seen = BTreeSet::new();
    let topics = request.topics.into_iter().map(|topic| TopicResponse {
        partitions: topic
            .partition_indexes
            .iter()
            .map(|index| {
                let producers = match seen.insert((topic.name.clone(), *index)) {
                    true => producers(&context, &image, &topic.name, *index),
                    false => Err(ApiError::invalid_request("Duplicate partition.")),
                };
                let (error_code, error_message) = error_fields(&producers);
                PartitionResponse {
                    partition_index: *index,
                    error_code,
                    error_message,
                    active_producers: producers.unwrap_or_default(),
                }
            })
            .collect(),
        name: topic.name,
    });
    DescribeProducersResponse { topics: topics.collect(), ..Default::default() }
}

/// Lists the active producers of a partition. Followers serve this request as well as the leader,
/// because an admin client may address a specific broker.
fn producers(
    context: &RequestContext,
    image: &ClusterImage,
    topic: &str,
    partition: i32,
) -> Result<Vec<ProducerState>, ApiError> {
    check_topic_name(topic)?;
    let unknown = ApiError::from(ErrorCode::UnknownTopicOrPartition);
    let topic = image.topics.get(topic).ok_or(unknown.clone())?;
    image.partition(&topic.name, partition).ok_or(unknown)?;
    let replica = context.broker.replicas.find(topic.id, partition)?;
    // A mirror's producers belong to the source. Tools would report their transactions as hanging.
    if replica.is_read_only_mirror() {
        return Ok(Vec::new());
    }
    let producers = replica.with_log(|log, _| {
        let producers = log.producers().map(|(producer_id, state)| ProducerState {
            producer_id,
            producer_epoch: i32::from(state.producer_epoch),
            last_sequence: state.last_sequence(),
            last_timestamp: state.last_timestamp,
            coordinator_epoch: state.coordinator_epoch,
            current_txn_start_offset: state.transaction_start.unwrap_or(-1),
        });
        producers.collect()
    });
    producers.ok_or(ErrorCode::NotLeaderOrFollower.into())
}
