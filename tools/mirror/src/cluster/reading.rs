//! Reads offsets and records of partitions from their leaders.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::time::Duration;

use admin_client::{EARLIEST, LATEST};
use kafka::messages::fetch::{FetchPartition, FetchTopic};
use kafka::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use kafka::messages::{FetchRequest, FetchResponse, ListOffsetsRequest};
use mirror_protocol::BatchIdentity;
use records::{AbortFilter, BatchError, BatchHeader, Record, RecordIter, batches};

use super::{Cluster, Located};
use crate::error::{MirrorError, Result, check};

const FETCH_BYTES: i32 = 16 << 20;
/// What each partition may return in a search for single batches. The first in a request returns
/// one batch of any size.
const PARTITION_BYTES: i32 = 128 << 10;
/// A broker that has the records responds at once. Kafka 3.6 and 3.7 give up a read from tiered storage
/// after this time.
const FETCH_WAIT_MS: i32 = 10_000;
/// How many throttled responses in a row are waited out.
const THROTTLED_FETCHES_MAX: usize = 4;
const SCAN_BYTES: i32 = 1 << 20;
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;
const READ_COMMITTED: i8 = 1;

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
            let response = self.fetch(leader, &request).await?;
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
                return Err(self.no_batch(partition, *offset));
            }
        }
    }

    /// Kafka answers a fetch that exceeds a quota with no partitions, and a time to wait.
    async fn fetch(&self, leader: i32, request: &FetchRequest) -> Result<FetchResponse> {
        for _ in 0..THROTTLED_FETCHES_MAX {
            let response = self.call(leader, request).await?;
            check(self.side, "fetch records", response.error_code)?;
            if response.throttle_time_ms <= 0 || !response.responses.is_empty() {
                return Ok(response);
            }
            tokio::time::sleep(throttle_time(&response)).await;
        }
        Err(MirrorError::NotYet(format!("{} throttles every fetch; raise the quota", self.side)))
    }

    /// Passes each committed record of a partition to `visit`, until that breaks. Returns the last log
    /// start offset that the leader has reported.
    pub(crate) async fn scan(
        &self,
        partition: &Located,
        bytes_per_second: Option<u64>,
        mut visit: impl FnMut(Record) -> ControlFlow<()>,
    ) -> Result<i64> {
        let mut offset = self.ranges(std::slice::from_ref(partition)).await.remove(0)?.start;
        let unreadable = |error: BatchError| {
            MirrorError::Rejected(format!("cannot read {partition} in {}: {error}", self.side))
        };
        loop {
            let mut request = FetchRequest { isolation_level: READ_COMMITTED, ..waiting_fetch() };
            // At the end of the log, there is nothing to wait for.
            request.min_bytes = 0;
            partition.add_to_fetch(&mut request.topics, offset, SCAN_BYTES);
            let response = self.fetch(partition.leader.broker, &request).await?;
            let data = response.responses.into_iter().flat_map(|it| it.partitions).next();
            let data = data.ok_or(MirrorError::incomplete_response(self.side))?;
            check(self.side, format_args!("read {partition}"), data.error_code)?;
            let aborted = data.aborted_transactions.iter().flatten();
            let mut filter = AbortFilter::new(aborted.map(|it| (it.producer_id, it.first_offset)));
            let (bytes, before) =
                (data.records.map(|it| it.to_bytes()).unwrap_or_default(), offset);
            for (range, header) in batches(&bytes).map_while(Result::ok) {
                let batch = bytes.slice(range);
                offset = offset.max(header.next_offset());
                if filter.is_aborted(&header, &batch) || header.is_control() {
                    continue;
                }
                for record in RecordIter::new(&batch, DECOMPRESSED_BYTES_MAX).map_err(unreadable)? {
                    if visit(record.map_err(unreadable)?).is_break() {
                        return Ok(data.log_start_offset);
                    }
                }
            }
            if offset >= data.last_stable_offset {
                return Ok(data.log_start_offset);
            } else if offset == before {
                return Err(self.no_batch(partition, offset));
            }
            if let Some(rate) = bytes_per_second {
                let seconds = bytes.len() as f64 / rate.max(1) as f64;
                tokio::time::sleep(Duration::from_secs_f64(seconds)).await;
            }
        }
    }

    fn no_batch(&self, partition: &Located, offset: i64) -> MirrorError {
        let side = self.side;
        MirrorError::NotYet(format!("{side} returns no batch of {partition} at offset {offset}"))
    }
}

/// How long the broker wants the client to pause.
pub(crate) fn throttle_time(response: &FetchResponse) -> Duration {
    Duration::from_millis(response.throttle_time_ms.clamp(0, 30_000).unsigned_abs().into())
}

fn waiting_fetch() -> FetchRequest {
    FetchRequest {
        max_wait_ms: FETCH_WAIT_MS,
        min_bytes: 1,
        max_bytes: FETCH_BYTES,
        ..Default::default()
    }
}

fn single_fetch<'a>(wanted: impl Iterator<Item = &'a (Located, i64)>) -> FetchRequest {
    let mut topics = Vec::new();
    for (partition, offset) in wanted {
        partition.add_to_fetch(&mut topics, *offset, PARTITION_BYTES);
    }
    FetchRequest { topics, ..waiting_fetch() }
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
