//! Reads offsets and single batches of the source's partitions from their leaders.

use std::collections::BTreeMap;

use admin_client::{EARLIEST, LATEST};
use kafka::messages::fetch::{FetchPartition, FetchTopic};
use kafka::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use kafka::messages::{FetchRequest, ListOffsetsRequest};
use mirror_protocol::BatchIdentity;
use records::{BatchError, BatchHeader};

use super::{Cluster, Located};
use crate::error::{MirrorError, Result, check};

const FETCH_BYTES: i32 = 16 << 20;
/// What each partition may return in a search for single batches. The first in a request returns
/// one batch of any size.
const PARTITION_BYTES: i32 = 128 << 10;

/// The offsets that a consumer can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SourceRange {
    pub(crate) start: i64,
    pub(crate) end: i64,
}

impl Cluster {
    /// The high watermarks. A new leader reports none until it has reached its predecessor's.
    pub(crate) async fn end_offsets(&self, partitions: &[Located]) -> Vec<Result<i64>> {
        self.list_offsets(partitions, LATEST).await
    }

    pub(crate) async fn ranges(&self, partitions: &[Located]) -> Vec<Result<SourceRange>> {
        let starts = self.list_offsets(partitions, EARLIEST).await;
        let ends = self.end_offsets(partitions).await;
        let range = |(start, end): (Result<i64>, Result<i64>)| {
            let range = SourceRange { start: start?, end: end? };
            (range.start <= range.end)
                .then_some(range)
                .ok_or(MirrorError::incomplete_response(self.side))
        };
        starts.into_iter().zip(ends).map(range).collect()
    }

    async fn list_offsets(&self, partitions: &[Located], timestamp: i64) -> Vec<Result<i64>> {
        let send = |leader, wanted| self.list_offsets_on(leader, wanted, timestamp);
        self.for_each_leader(partitions, |it| it.leader.broker, send).await
    }

    async fn list_offsets_on(
        &self,
        leader: i32,
        wanted: Vec<&Located>,
        timestamp: i64,
    ) -> Result<Vec<Result<i64>>> {
        let topics = wanted.chunk_by(|a, b| a.topic == b.topic).map(|same| ListOffsetsTopic {
            name: (*same[0].topic).into(),
            partitions: Vec::from_iter(same.iter().map(|it| ListOffsetsPartition {
                partition_index: it.id.index,
                current_leader_epoch: it.leader.epoch,
                timestamp,
            })),
        });
        let request =
            ListOffsetsRequest { replica_id: -1, topics: topics.collect(), ..Default::default() };
        let response = self.call(leader, &request).await?;
        let found = BTreeMap::from_iter(response.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| ((&*topic.name, it.partition_index), it))
        }));
        let offset = |it: &&Located| {
            let incomplete = || MirrorError::incomplete_response(self.side);
            let found = found.get(&(&*it.topic, it.id.index)).ok_or_else(incomplete)?;
            check(self.side, format_args!("find the offsets of {it}"), found.error_code)?;
            (found.offset >= 0).then_some(found.offset).ok_or_else(incomplete)
        };
        Ok(wanted.iter().map(offset).collect())
    }

    /// The batch that contains or follows each offset, which must be below the high watermark.
    pub(crate) async fn batches_at(&self, wanted: &[(Located, i64)]) -> Result<Vec<BatchIdentity>> {
        let send = |leader, wanted| self.batches_on(leader, wanted);
        self.for_each_leader(wanted, |it| it.0.leader.broker, send).await.into_iter().collect()
    }

    async fn batches_on(
        &self,
        leader: i32,
        wanted: Vec<&(Located, i64)>,
    ) -> Result<Vec<Result<BatchIdentity>>> {
        let mut found = vec![None; wanted.len()];
        loop {
            let missing = Vec::from_iter((0..wanted.len()).filter(|at| found[*at].is_none()));
            let Some(&first) = missing.first() else {
                return Ok(found.into_iter().flatten().map(Ok).collect());
            };
            let request = single_fetch(missing.iter().map(|at| wanted[*at]));
            let response = self.call(leader, &request).await?;
            check(self.side, "fetch records", response.error_code)?;
            for topic in &response.responses {
                let is_it =
                    |it: &Located| it.id.topic_id == topic.topic_id || *it.topic == *topic.topic;
                for data in &topic.partitions {
                    let matches = |at: &&usize| {
                        wanted[**at].0.id.index == data.partition_index && is_it(&wanted[**at].0)
                    };
                    let Some(&at) = missing.iter().find(matches) else { continue };
                    let partition = &wanted[at].0;
                    check(self.side, format_args!("read {partition}"), data.error_code)?;
                    let bytes = data.records.as_ref().map(|it| it.to_bytes()).unwrap_or_default();
                    found[at] = match BatchHeader::parse(&bytes) {
                        Ok(header) => Some(BatchIdentity::of(&header)),
                        Err(BatchError::Incomplete { .. }) => None,
                        Err(error) => {
                            return Err(MirrorError::Rejected(format!(
                                "cannot read {partition} in {}: {error}",
                                self.side
                            )));
                        }
                    };
                }
            }
            if missing.iter().all(|at| found[*at].is_none()) {
                let (partition, offset) = wanted[first];
                return Err(MirrorError::NotYet(format!(
                    "{} returns no batch of {partition} at offset {offset}",
                    self.side
                )));
            }
        }
    }
}

fn single_fetch<'a>(wanted: impl Iterator<Item = &'a (Located, i64)>) -> FetchRequest {
    let mut topics = Vec::new();
    for (partition, offset) in wanted {
        partition.add_to_fetch(&mut topics, *offset, PARTITION_BYTES);
    }
    FetchRequest { max_bytes: FETCH_BYTES, topics, ..Default::default() }
}

impl Located {
    /// Adds this partition to the topics of a Fetch request.
    pub(crate) fn add_to_fetch(&self, topics: &mut Vec<FetchTopic>, offset: i64, bytes_max: i32) {
        let partition = FetchPartition {
            partition: self.id.index,
            current_leader_epoch: self.leader.epoch,
            fetch_offset: offset,
            partition_max_bytes: bytes_max,
            ..Default::default()
        };
        match topics.last_mut().filter(|it| it.topic_id == self.id.topic_id) {
            Some(topic) => topic.partitions.push(partition),
            None => topics.push(FetchTopic {
                topic: (*self.topic).into(),
                topic_id: self.id.topic_id,
                partitions: vec![partition],
            }),
        }
    }
}
