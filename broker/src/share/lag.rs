//! Asks the leaders of partitions for their high watermarks, from which a group's lag is computed.

use std::collections::BTreeMap;
use std::slice;

use futures::future::join_all;
use kafka::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use kafka::messages::{ListOffsetsRequest, ListOffsetsResponse};
use kafka::{ErrorCode, PartitionId};
use metadata::TopicPartition;

use super::coordinator::partition_of;
use super::services::Services;
use crate::peer_channel::BatchedRequest;

/// The timestamp that asks for the latest offset.
const LATEST: i64 = -1;

impl BatchedRequest for ListOffsetsRequest {
    type Item = TopicPartition;
    type Result = Result<i64, ErrorCode>;
    const VERSION: i16 = 10;
    const CONNECTIONS: usize = 1;

    /// A request may name a partition only once, so a repetition starts the next request.
    fn from_items(items: Vec<TopicPartition>) -> Vec<Self> {
        let topic = |id: &TopicPartition| ListOffsetsTopic {
            name: (&*id.topic).into(),
            partitions: vec![ListOffsetsPartition {
                partition_index: id.partition,
                timestamp: LATEST,
                ..Default::default()
            }],
        };
        let request = |ids: &[TopicPartition]| Self {
            replica_id: -1,
            topics: ids.iter().map(topic).collect(),
            ..Self::default()
        };
        if items.is_empty() {
            vec![request(&[])]
        } else {
            items.chunk_by(|a, b| a < b).map(request).collect()
        }
    }

    fn results(response: ListOffsetsResponse) -> Vec<Self::Result> {
        let partitions = response.topics.iter().flat_map(|it| &it.partitions);
        let result = |code, offset| if code == ErrorCode::None { Ok(offset) } else { Err(code) };
        partitions.map(|it| result(it.error_code.into(), it.offset)).collect()
    }
}

pub(super) async fn high_watermarks(
    services: &Services,
    partitions: Vec<PartitionId>,
) -> BTreeMap<PartitionId, Result<i64, ErrorCode>> {
    let image = &services.image();
    let query = |id: PartitionId| async move {
        let partition = partition_of(image, id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let (id, leader) = (&partition.id, partition.leader.ok_or(ErrorCode::LeaderNotAvailable)?);
        let found = services.offsets.call(leader, slice::from_ref(id), id.clone()).await;
        found.unwrap_or(Err(ErrorCode::LeaderNotAvailable))
    };
    let found = join_all(partitions.iter().copied().map(query)).await;
    partitions.into_iter().zip(found).collect()
}
