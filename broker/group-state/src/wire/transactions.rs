//! Converts TxnOffsetCommit requests for the coordinator, and builds their responses.

use coordinator_state::{BatchKind, Topic};
use kafka::ErrorCode;
use kafka::messages::txn_offset_commit::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use kafka::messages::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use uuid::Uuid;

use super::{to_name, to_wire_string};
use crate::TopicPartitions;
use crate::request::{CommitOffsets, CommitPartition, TXN_TOPIC_ID_VERSION};

/// Converts a TxnOffsetCommit request. The caller sets [`CommitOffsets::batch`] once it has
/// verified the transaction.
pub fn convert_txn_offset_commit_request(
    request: &TxnOffsetCommitRequest,
    api_version: i16,
    find: impl Fn(&str, Uuid) -> Option<Topic>,
) -> CommitOffsets {
    let topics = request.topics.iter().map(|topic| {
        let (name, topic_id, count) = match find(&topic.name, topic.topic_id) {
            Some(found) => (found.name, found.id, found.partitions),
            // An empty name tells the response that the id is unknown.
            None => (to_name(&topic.name), topic.topic_id, 0),
        };
        let partitions = topic.partitions.iter().map(|partition| CommitPartition {
            partition: partition.partition_index,
            exists: (0..count).contains(&partition.partition_index),
            offset: partition.committed_offset,
            leader_epoch: partition.committed_leader_epoch,
            metadata: partition.committed_metadata.as_deref().unwrap_or("").to_owned(),
        });
        TopicPartitions { topic: name, topic_id, partitions: partitions.collect() }
    });
    CommitOffsets {
        group_id: to_name(&request.group_id),
        generation_id: request.generation_id_or_member_epoch,
        member_id: to_name(&request.member_id),
        group_instance_id: request.group_instance_id.as_ref().map(to_name),
        retention_time_ms: None,
        topics: topics.collect(),
        api_version,
        batch: BatchKind::Plain,
    }
}

/// Builds the TxnOffsetCommit response. `result` returns a partition's index and error code.
pub fn txn_commit_offsets_response<P>(
    topics: &[TopicPartitions<P>],
    api_version: i16,
    result: impl Fn(&P) -> (i32, ErrorCode),
) -> TxnOffsetCommitResponse {
    let partition = |topic: &TopicPartitions<P>, partition: &P| {
        let (partition_index, mut error) = result(partition);
        if api_version >= TXN_TOPIC_ID_VERSION && topic.topic.is_empty() {
            error = ErrorCode::UnknownTopicId;
        }
        // Send COORDINATOR_NOT_AVAILABLE to older clients, which treat COORDINATOR_LOAD_IN_PROGRESS
        // as fatal (KAFKA-7296).
        if error == ErrorCode::CoordinatorLoadInProgress && api_version < 2 {
            error = ErrorCode::CoordinatorNotAvailable;
        }
        TxnOffsetCommitResponsePartition { partition_index, error_code: error.code() }
    };
    let topics = topics.iter().map(|topic| TxnOffsetCommitResponseTopic {
        name: to_wire_string(&topic.topic),
        topic_id: topic.topic_id,
        partitions: topic.partitions.iter().map(|it| partition(topic, it)).collect(),
    });
    TxnOffsetCommitResponse { topics: topics.collect(), ..Default::default() }
}
