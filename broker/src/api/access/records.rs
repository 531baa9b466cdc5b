//! The authorization rules for requests that read or write the logs of partitions.

use kafka::messages::*;
use security::Operation::{ClusterAction, Delete, Describe, Read, Write};

use super::{
    Authorize, AuthorizeResult, RequestAuthorizer, append_denied, error_message, map_to_vec,
    remove_denied,
};
use crate::api::produce_order::record_topic_rejected;

impl Authorize for ProduceRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<ProduceResponse> {
        let transaction = self
            .transactional_id
            .as_ref()
            .map_or(Ok(()), |id| gate.check_transactional_id(Write, id));
        let responses = remove_denied(
            &mut self.topic_data,
            |topic| {
                transaction
                    .and_then(|()| gate.check_topic_or_id(Write, &topic.name, topic.topic_id))
            },
            |topic, error| {
                // Remember the rejected batches, so that later batches cannot overtake them.
                // Clients resend a batch that failed with UNKNOWN_TOPIC_ID.
                record_topic_rejected(&gate.context, topic, error);
                produce::TopicProduceResponse {
                    name: topic.name.clone(),
                    topic_id: topic.topic_id,
                    partition_responses: map_to_vec(&topic.partition_data, |it| {
                        produce::PartitionProduceResponse {
                            index: it.index,
                            error_code: error.code(),
                            base_offset: -1,
                            ..Default::default()
                        }
                    }),
                }
            },
        );
        if self.topic_data.is_empty() {
            return Err(ProduceResponse { responses, ..Default::default() });
        }
        append_denied(responses, |response| &mut response.responses)
    }
}

impl Authorize for FetchRequest {
    /// Does nothing, because the Fetch handler authorizes each partition when it reads it. A fetch
    /// session serves partitions that the request does not name, and an ACL may be revoked during a
    /// long poll.
    fn authorize(&mut self, _: &RequestAuthorizer) -> AuthorizeResult<FetchResponse> {
        Ok(None)
    }
}

impl Authorize for ListOffsetsRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<ListOffsetsResponse> {
        use list_offsets::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
        let denied = remove_denied(
            &mut self.topics,
            |topic| gate.check_topic(Describe, &topic.name),
            |topic, error| ListOffsetsTopicResponse {
                name: topic.name.clone(),
                partitions: map_to_vec(&topic.partitions, |it| ListOffsetsPartitionResponse {
                    partition_index: it.partition_index,
                    error_code: error.code(),
                    ..Default::default()
                }),
            },
        );
        append_denied(denied, |response| &mut response.topics)
    }
}

impl Authorize for OffsetForLeaderEpochRequest {
    fn authorize(
        &mut self,
        gate: &RequestAuthorizer,
    ) -> AuthorizeResult<OffsetForLeaderEpochResponse> {
        use offset_for_leader_epoch::{EpochEndOffset, OffsetForLeaderTopicResult};
        if gate.has_cluster_permission(ClusterAction) {
            return Ok(None);
        }
        let denied = remove_denied(
            &mut self.topics,
            |topic| gate.check_topic(Describe, &topic.topic),
            |topic, error| OffsetForLeaderTopicResult {
                topic: topic.topic.clone(),
                partitions: map_to_vec(&topic.partitions, |it| EpochEndOffset {
                    partition: it.partition,
                    error_code: error.code(),
                    ..Default::default()
                }),
            },
        );
        append_denied(denied, |response| &mut response.topics)
    }
}

impl Authorize for DeleteRecordsRequest {
    fn authorize(&mut self, gate: &RequestAuthorizer) -> AuthorizeResult<DeleteRecordsResponse> {
        use delete_records::{DeleteRecordsPartitionResult, DeleteRecordsTopicResult};
        let denied = remove_denied(
            &mut self.topics,
            |topic| gate.check_topic(Delete, &topic.name),
            |topic, error| DeleteRecordsTopicResult {
                name: topic.name.clone(),
                partitions: map_to_vec(&topic.partitions, |it| DeleteRecordsPartitionResult {
                    partition_index: it.partition_index,
                    low_watermark: -1,
                    error_code: error.code(),
                }),
            },
        );
        append_denied(denied, |response| &mut response.topics)
    }
}

impl Authorize for DescribeProducersRequest {
    fn authorize(
        &mut self,
        gate: &RequestAuthorizer,
    ) -> AuthorizeResult<DescribeProducersResponse> {
        use describe_producers::{PartitionResponse, TopicResponse};
        let denied = remove_denied(
            &mut self.topics,
            |topic| gate.check_topic(Read, &topic.name),
            |topic, error| TopicResponse {
                name: topic.name.clone(),
                partitions: map_to_vec(&topic.partition_indexes, |index| PartitionResponse {
                    partition_index: *index,
                    error_code: error.code(),
                    error_message: error_message(error),
                    active_producers: Vec::new(),
                }),
            },
        );
        append_denied(denied, |response| &mut response.topics)
    }
}
