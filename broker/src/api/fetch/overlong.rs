//! Rejects topics in a Fetch request whose names exceed the maximum topic name length. They are
//! kept out of the fetch session, which would hash and authorize the long name once per partition.

use kafka::ErrorCode;
use kafka::messages::fetch::{FetchRequest, FetchableTopicResponse, PartitionData};
use security::Operation;

use super::empty_partition_data;
use crate::api::RequestContext;
use crate::api::access::RequestAuthorizer;
use crate::api::produce_order::TOPIC_NAME_BYTES_MAX;

/// Removes topics with overlong names from the request, and returns their error responses.
pub(super) fn reject_overlong_topic_names(
    context: &RequestContext,
    request: &mut FetchRequest,
) -> Vec<FetchableTopicResponse> {
    request.forgotten_topics_data.retain(|it| it.topic.len() <= TOPIC_NAME_BYTES_MAX);
    let mut responses = Vec::new();
    for topic in request.topics.extract_if(.., |it| it.topic.len() > TOPIC_NAME_BYTES_MAX) {
        let denial = RequestAuthorizer::new(context).and_then(|gate| {
            gate.check_topic_or_id(Operation::Read, &topic.topic, topic.topic_id).err()
        });
        let error_code = denial.unwrap_or(ErrorCode::UnknownTopicOrPartition).code();
        let partitions = topic
            .partitions
            .iter()
            .map(|it| PartitionData { error_code, ..empty_partition_data(it.partition) });
        responses.push(FetchableTopicResponse {
            topic: topic.topic,
            topic_id: topic.topic_id,
            partitions: partitions.collect(),
        });
        request.max_wait_ms = 0;
    }
    responses
}
