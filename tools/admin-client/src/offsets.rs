//! Looks up partition offsets with ListOffsets.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, anyhow};
use kafka::ErrorCode;
use kafka::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use kafka::messages::{ListOffsetsRequest, MetadataResponse};

use crate::routing::RetriableError;
use crate::snapshot::MetadataSnapshot;
use crate::{Client, PartitionName};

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

/// The offset or error code of each partition.
pub type Offsets = BTreeMap<PartitionName, std::result::Result<i64, ErrorCode>>;

impl Client {
    /// The offset of the first record at or after a timestamp ([`LATEST`], [`EARLIEST`], or
    /// milliseconds) for every partition of the topics in `metadata`. Past the last record the
    /// offset is -1. Follows leaders that move, but does not wait for a partition that has none.
    pub async fn list_uncommitted_offsets(
        &mut self,
        metadata: &MetadataResponse,
        timestamp: i64,
    ) -> Result<Offsets> {
        self.list_offsets_with_isolation(metadata, timestamp, Isolation::Uncommitted).await
    }

    /// Like [`Self::list_uncommitted_offsets`], for a reader with this isolation level.
    pub async fn list_offsets_with_isolation(
        &mut self,
        metadata: &MetadataResponse,
        timestamp: i64,
        isolation: Isolation,
    ) -> Result<Offsets> {
        let has_moved = |error| error == ErrorCode::NotLeaderOrFollower;
        self.list_offsets(metadata, timestamp, isolation, has_moved).await
    }

    /// Like [`Self::list_offsets_with_isolation`], but waits until every partition has returned its offset.
    pub async fn wait_for_all_offsets(
        &mut self,
        metadata: &MetadataResponse,
        timestamp: i64,
        isolation: Isolation,
    ) -> Result<BTreeMap<PartitionName, i64>> {
        let offsets =
            self.list_offsets(metadata, timestamp, isolation, ErrorCode::retriable).await?;
        let each = offsets.into_iter().map(|(name, offset)| match offset {
            Ok(offset) => Ok((name, offset)),
            Err(error) => Err(anyhow!(describe_offset_error(&name, error))),
        });
        each.collect()
    }

    async fn list_offsets(
        &mut self,
        metadata: &MetadataResponse,
        timestamp: i64,
        isolation: Isolation,
        is_retried: fn(ErrorCode) -> bool,
    ) -> Result<Offsets> {
        let (mut pending, mut offsets) = (leaders(metadata), Offsets::new());
        let mut wait = self.wait_policy.start();
        loop {
            let asked = self.query_leaders(&pending, timestamp, isolation, &mut offsets).await;
            pending.retain(|name, _| offsets.get(name).is_none_or(|it| it.is_err_and(is_retried)));
            let failed = pending.keys().find_map(|name| Some((name, offsets.get(name)?.err()?)));
            let error = match (asked, failed) {
                (Err(error), _) => error,
                (Ok(()), Some((name, error))) => {
                    RetriableError(describe_offset_error(name, error)).into()
                }
                (Ok(()), None) => return Ok(offsets),
            };
            self.back_off_if_retriable(&mut wait, error).await?;
            let topics = BTreeSet::from_iter(pending.keys().map(|(topic, _)| topic.clone()));
            let current = leaders(&self.metadata(Some(&Vec::from_iter(topics))).await?);
            for (name, leader) in &mut pending {
                *leader = current.get(name).copied().unwrap_or(-1);
            }
        }
    }

    /// Asks each leader once, and adds its answers to `offsets`.
    async fn query_leaders(
        &mut self,
        leaders: &BTreeMap<PartitionName, i32>,
        timestamp: i64,
        isolation: Isolation,
        offsets: &mut Offsets,
    ) -> Result<()> {
        for (name, _) in leaders.iter().filter(|(_, leader)| **leader < 0) {
            offsets.insert(name.clone(), Err(ErrorCode::LeaderNotAvailable));
        }
        let led = leaders.iter().filter(|(_, leader)| **leader >= 0);
        let led = led.map(|((topic, index), leader)| (*leader, (topic.as_str(), *index)));
        for (leader, request) in list_offsets_requests(led, timestamp, isolation) {
            let response = self.call_broker(leader, &request).await?;
            // A partition that the response omits keeps this error.
            for (name, _) in leaders.iter().filter(|(_, it)| **it == leader) {
                offsets.insert(name.clone(), Err(ErrorCode::UnknownServerError));
            }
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
        Ok(())
    }
}

/// One ListOffsets request for each leader of `partitions`, which are given with their leaders.
pub fn list_offsets_requests<S: AsRef<str> + Ord>(
    partitions: impl Iterator<Item = (i32, (S, i32))>,
    timestamp: i64,
    isolation: Isolation,
) -> Vec<(i32, ListOffsetsRequest)> {
    let mut by_leader: BTreeMap<i32, BTreeMap<S, Vec<ListOffsetsPartition>>> = BTreeMap::new();
    for (leader, (topic, partition_index)) in partitions {
        let wanted = ListOffsetsPartition { partition_index, timestamp, ..Default::default() };
        by_leader.entry(leader).or_default().entry(topic).or_default().push(wanted);
    }
    let topic =
        |(name, partitions): (S, _)| ListOffsetsTopic { name: name.as_ref().into(), partitions };
    let request = |topics: BTreeMap<_, _>| ListOffsetsRequest {
        replica_id: -1,
        isolation_level: isolation.level(),
        topics: topics.into_iter().map(topic).collect(),
        ..Default::default()
    };
    by_leader.into_iter().map(|(leader, topics)| (leader, request(topics))).collect()
}

/// The leader of each partition in `metadata`; negative if it has none.
fn leaders(metadata: &MetadataResponse) -> BTreeMap<PartitionName, i32> {
    let metadata = MetadataSnapshot::of(metadata);
    let partitions = metadata.partitions();
    partitions.map(|(name, it)| ((name.to_string(), it.index), it.leader.unwrap_or(-1))).collect()
}

fn describe_offset_error((topic, partition): &PartitionName, error: ErrorCode) -> String {
    format!("cannot find the offsets of {topic}-{partition}: {error}")
}
