//! AlterReplicaLogDirs: starts moving replicas to another log directory of this broker.

use std::path::Path;

use kafka::ErrorCode;
use kafka::messages::alter_replica_log_dirs::{
    AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult, AlterReplicaLogDirsRequest,
    AlterReplicaLogDirsResponse,
};

use super::RequestContext;
use crate::logs::MoveError;

pub(super) async fn alter_replica_log_dirs(
    context: RequestContext,
    request: AlterReplicaLogDirsRequest,
) -> AlterReplicaLogDirsResponse {
    let (replicas, image) = (&context.broker.replicas, context.broker.image());
    build_response(&request, |path, topic, partition| {
        let directories = replicas.logs().directories();
        if directories.is_offline(path) {
            return ErrorCode::KafkaStorageError;
        }
        let Some(to) = directories.find(path) else { return ErrorCode::LogDirNotFound };
        // Return REPLICA_NOT_AVAILABLE for an unknown topic, because Kafka's reassignment tool
        // retries that error until the replica has been created.
        let Some(topic) = image.topics.get(topic) else { return ErrorCode::ReplicaNotAvailable };
        match replicas.log_dir_moves().request_move((topic.id, partition), to) {
            Ok(()) => ErrorCode::None,
            Err(MoveError::NoReplica) => ErrorCode::ReplicaNotAvailable,
            Err(MoveError::Cordoned) => ErrorCode::InvalidReplicaAssignment,
            Err(error) => {
                let (name, path) = (&topic.name, path.display());
                tracing::warn!("{name}-{partition} was not moved to {path}: {error}");
                ErrorCode::KafkaStorageError
            }
        }
    })
}

/// Builds the response, calling `result` for each directory, topic and partition of the request.
pub(super) fn build_response(
    request: &AlterReplicaLogDirsRequest,
    result: impl Fn(&Path, &str, i32) -> ErrorCode,
) -> AlterReplicaLogDirsResponse {
    let mut results = Vec::new();
    for directory in &request.dirs {
        for topic in &directory.topics {
            let partitions =
                topic.partitions.iter().map(|index| AlterReplicaLogDirPartitionResult {
                    partition_index: *index,
                    error_code: result(Path::new(&*directory.path), &topic.name, *index).code(),
                });
            let (topic_name, partitions) = (topic.name.clone(), partitions.collect());
            results.push(AlterReplicaLogDirTopicResult { topic_name, partitions });
        }
    }
    AlterReplicaLogDirsResponse { results, ..Default::default() }
}
