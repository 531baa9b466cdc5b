//! Looks up partition offsets with ListOffsets.

use std::collections::BTreeMap;

use anyhow::Result;
use kafka::ErrorCode;
use kafka::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use kafka::messages::{ListOffsetsRequest, MetadataResponse};

use super::Client;

/// The ListOffsets timestamp for the end offset.
pub const LATEST: i64 = -1;
/// The ListOffsets timestamp for the log start offset.
pub const EARLIEST: i64 = -2;

/// A consumer's `isolation.level`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Isolation {
    /// All records below the high watermark.
    Uncommitted,
    /// The records below the last stable offset that were not aborted.
    #[default]
    Committed,
}

impl Isolation {
    /// The value of the `IsolationLevel` field in Fetch and ListOffsets requests.
    pub fn level(self) -> i8 {
        (self == Self::Committed).into()
    }
}

/// Topic and partition.
pub type PartitionName = (String, i32);
/// The offset or error code of each partition.
pub type Offsets = BTreeMap<PartitionName, std::result::Result<i64, ErrorCode>>;

impl Client {
    /// The offset of the first record at or after a timestamp ([`LATEST`], [`EARLIEST`], or
    /// milliseconds) for every partition of the topics in `metadata`. Past the last record the
    /// offset is -1.
    pub async fn offsets(
        &mut self,
        metadata: &MetadataResponse,
        timestamp: i64,
    ) -> Result<Offsets> {
        self.visible_offsets(metadata, timestamp, Isolation::Uncommitted).await
    }

    /// Like [`Self::offsets`], for a reader with this isolation level.
    pub async fn visible_offsets(
        &mut self,
        metadata: &MetadataResponse,
        timestamp: i64,
        isolation: Isolation,
    ) -> Result<Offsets> {
        let mut offsets = Offsets::new();
        let mut by_leader: BTreeMap<i32, BTreeMap<String, Vec<i32>>> = BTreeMap::new();
        for topic in &metadata.topics {
            let name = topic.name.as_ref().map(|name| name.to_string()).unwrap_or_default();
            for partition in &topic.partitions {
                let number = partition.partition_index;
                if partition.leader_id < 0 {
                    offsets.insert((name.clone(), number), Err(ErrorCode::LeaderNotAvailable));
                    continue;
                }
                let topics = by_leader.entry(partition.leader_id).or_default();
                topics.entry(name.clone()).or_default().push(number);
            }
        }
        for (leader, topics) in by_leader {
            let topics = topics.into_iter().map(|(name, partitions)| ListOffsetsTopic {
                name: name.into(),
                partitions: partitions
                    .into_iter()
                    .map(|partition_index| ListOffsetsPartition {
                        partition_index,
                        timestamp,
                        ..Default::default()
                    })
                    .collect(),
            });
            let request = ListOffsetsRequest {
                replica_id: -1,
                isolation_level: isolation.level(),
                topics: topics.collect(),
                ..Default::default()
            };
            let response = self.call_broker(leader, &request).await?;
            for topic in &response.topics {
                for partition in &topic.partitions {
                    let offset = match ErrorCode::from(partition.error_code) {
                        ErrorCode::None => Ok(partition.offset),
                        error => Err(error),
                    };
                    offsets.insert((topic.name.to_string(), partition.partition_index), offset);
                }
            }
        }
        Ok(offsets)
    }
}
