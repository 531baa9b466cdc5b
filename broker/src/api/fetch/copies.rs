//! Serves intact batches to another broker that is repairing its corrupt log. Both leaders and
//! followers do this.

use kafka::messages::fetch::{FetchRequest, FetchResponse, FetchableTopicResponse, PartitionData};
use kafka::{Chunks, ErrorCode};

use super::error_response;
use crate::blocking;
use crate::broker::Broker;
use crate::replica::fetch_fields::LeaderFields;
use crate::replica::read_intact_batches;

/// Serves a single-partition Fetch request from a broker that is repairing its corrupt log.
pub(super) async fn serve_repair_fetch(broker: &Broker, request: &FetchRequest) -> FetchResponse {
    let [topic] = &request.topics[..] else { return error_response(ErrorCode::InvalidRequest) };
    let [wanted] = &topic.partitions[..] else { return error_response(ErrorCode::InvalidRequest) };
    let (replicas, key) = (broker.replicas.clone(), (topic.topic_id, wanted.partition));
    let (offset, bytes_max) = (wanted.fetch_offset, wanted.partition_max_bytes.max(1) as usize);
    let read = blocking::run(move || read_intact_batches(&replicas, key, offset, bytes_max)).await;

    let mut data = PartitionData { partition_index: wanted.partition, ..Default::default() };
    match read {
        Ok(Ok(copy)) => {
            let fields = LeaderFields {
                compacted_offset: Some(copy.compaction.compacted),
                purged_offset: Some(copy.compaction.purged),
                ..LeaderFields::default()
            };
            fields.write(&mut data);
            data.records = Some(Chunks::from(copy.batches));
        }
        Ok(Err(error)) => data.error_code = error.code().code(),
        Err(_) => data.error_code = ErrorCode::KafkaStorageError.code(),
    }
    let topic = FetchableTopicResponse {
        topic: topic.topic.clone(),
        topic_id: topic.topic_id,
        partitions: vec![data],
    };
    FetchResponse { responses: vec![topic], ..Default::default() }
}
