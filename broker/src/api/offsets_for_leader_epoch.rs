//! OffsetForLeaderEpoch (KIP-101, KIP-320): the end offset of a leader epoch, which consumers use
//! to detect truncation.

use kafka::ErrorCode;
use kafka::messages::offset_for_leader_epoch::{
    EpochEndOffset, OffsetForLeaderEpochRequest, OffsetForLeaderEpochResponse,
    OffsetForLeaderTopicResult,
};

use super::RequestContext;
use super::lookup::{find_replica, find_topic};
use crate::replica::ReplicaError;

pub(super) async fn offsets_for_leader_epoch(
    context: RequestContext,
    request: OffsetForLeaderEpochRequest,
) -> OffsetForLeaderEpochResponse {
    let image = context.broker.image();
    let topics = request
        .topics
        .into_iter()
        .map(|topic| {
            let found = find_topic(&image, &topic.topic, Default::default());
            let partitions = topic
                .partitions
                .iter()
                .map(|wanted| {
                    let result = found.clone().and_then(|id| {
                        let partition =
                            find_replica(&context.broker.replicas, &image, id, wanted.partition)?;
                        let epoch = wanted.leader_epoch;
                        partition.with_leader_log(wanted.current_leader_epoch, |log, _| {
                            let end = log.end_offset_for_epoch(epoch);
                            end.map_err(|error| ReplicaError::Storage(error.to_string()))
                        })?
                    });
                    let (code, (leader_epoch, end_offset)) = match result {
                        Ok(end) => (ErrorCode::None, end),
                        Err(error) => (error.code(), (-1, -1)),
                    };
                    EpochEndOffset {
                        error_code: code.code(),
                        partition: wanted.partition,
                        leader_epoch,
                        end_offset,
                    }
                })
                .collect();
            OffsetForLeaderTopicResult { topic: topic.topic, partitions }
        })
        .collect();
    OffsetForLeaderEpochResponse { topics, ..Default::default() }
}
