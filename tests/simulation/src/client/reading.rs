//! A client's Fetch and ListOffsets requests.

use bytes::Bytes;
use kafka::ErrorCode;
use kafka::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use kafka::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use metadata::Uuid;
use records::{BatchError, Record, RecordIter, batches};

use super::Client;
use super::wire::{RequestError, check_error_code, first_entry};
use super::writing::decode_record;
use crate::history::Partition;
use crate::judge::{ClientRecord, LAST_READER};

const LATEST: i64 = -1;
/// The maximum decompressed size of a batch.
pub const BATCH_BYTES_MAX: usize = 64 << 20;
/// The fetch size limit. Some batches exceed it, to test that a broker still returns the first one.
const FETCH_BYTES: i32 = 1 << 20;

struct FetchResult {
    records: Vec<(i64, ClientRecord)>,
    next: i64,
    /// The high watermark.
    end: i64,
    /// The log start offset, if the fetch offset was out of range.
    out_of_range: Option<i64>,
}

/// Returns the records of all batches but control batches, and the offset after the last batch.
pub(super) fn decode_batches(set: &Bytes) -> Result<(Vec<Record>, Option<i64>), BatchError> {
    let (mut records, mut next) = (Vec::new(), None);
    // Stop at the first parse error: a fetch response may end with a partial batch.
    for (range, header) in batches(set).map_while(Result::ok) {
        header.check_crc(&set[range.clone()])?;
        let all = RecordIter::new(&set.slice(range), BATCH_BYTES_MAX)?;
        records.extend(
            all.collect::<Result<Vec<_>, _>>()?.into_iter().filter(|_| !header.is_control()),
        );
        next = Some(header.next_offset());
    }
    Ok((records, next))
}

impl Client {
    pub(super) async fn read_to_end(&mut self, from: &Partition) {
        let action = format!("read {from}");
        let mut count = 0;
        loop {
            let step = self.with_retries(&action, &from.topic, async |it: &mut Self| {
                it.fetch_next_records(from).await
            });
            match step.await {
                Some((read, false)) => count += read,
                Some((read, true)) => {
                    count += read;
                    break;
                }
                None => return,
            }
        }
        if self.number == LAST_READER
            && let Some(topic) = self.topic_id(&from.topic)
            && !self.evidence.borrow().exposure.is_exempt((topic, from.index))
        {
            self.evidence.borrow_mut().partition_entry(topic, from).found_all = true;
        }
        self.log_event(format!("read {count} records of {from}, to the end"));
    }

    pub(super) async fn reread_from_start(&mut self, from: &Partition) {
        if let Some(topic) = self.topic_id(&from.topic) {
            self.positions.remove(&(topic, from.index));
        }
        self.read_to_end(from).await;
    }

    /// Fetches once. Returns the number of records, and whether the client has reached the end
    /// offset.
    async fn fetch_next_records(
        &mut self,
        from: &Partition,
    ) -> Result<(usize, bool), RequestError> {
        let (topic, leader) = self.wire.leader(from).await?;
        let place = (topic, from.index);
        let generation = self.evidence.borrow().exposure.exemption_change_count(place);
        if self.generations.insert(place, generation).unwrap_or(0) != generation {
            self.positions.remove(&place);
        }
        let known = self.positions.get(&place).copied();
        let position = known.unwrap_or(0);
        let fetched = self.fetch(topic, leader, from, position).await?;
        if self.evidence.borrow().exposure.exemption_change_count(place) != generation {
            return Ok((0, false));
        }
        if let Some(first) = fetched.out_of_range {
            if position >= first && known.is_some() {
                if self.may_lack_records(topic) {
                    return Err(RequestError::Refused(ErrorCode::OffsetOutOfRange));
                }
                let what = format!(
                    "client {} has read {from} up to {position}, and now broker {leader} reports a lower log end offset",
                    self.number
                );
                self.evidence.borrow_mut().report_violation("lost", from, what);
            }
            self.positions.remove(&place);
            if first > position {
                self.positions.insert(place, first);
                let mut evidence = self.evidence.borrow_mut();
                evidence.record_fetch(self.number, (topic, from), &[], true);
                let log = evidence.partition_entry(topic, from);
                log.expired_below = log.expired_below.max(first);
                if self.number == LAST_READER {
                    // Retention advanced the log start offset during the final read. Drop the
                    // records below it.
                    let found = &mut evidence.partition_entry(topic, from).found;
                    *found = found.split_off(&first);
                }
            }
            return Err(RequestError::Refused(ErrorCode::OffsetOutOfRange));
        }
        let count = fetched.records.len();
        self.evidence.borrow_mut().record_fetch(
            self.number,
            (topic, from),
            &fetched.records,
            known.is_none(),
        );
        self.positions.insert(place, fetched.next);
        if fetched.next == position && position < fetched.end {
            return Err(RequestError::Silence(format!(
                "empty fetch at offset {position}, below the high watermark {}",
                fetched.end
            )));
        }
        let mut end = fetched.end;
        if fetched.next >= end && self.number == LAST_READER {
            // Get the end offset from ListOffsets, which fails while a new leader's high watermark
            // is stale.
            end = self.latest_offset(from).await?;
        }
        Ok((count, fetched.next >= end))
    }

    pub(super) async fn fetch_partition(
        &mut self,
        topic: Uuid,
        leader: i32,
        index: i32,
        position: i64,
    ) -> Result<PartitionData, RequestError> {
        let partition = FetchPartition {
            partition: index,
            current_leader_epoch: -1,
            fetch_offset: position,
            partition_max_bytes: FETCH_BYTES,
            ..Default::default()
        };
        let wanted =
            FetchTopic { topic_id: topic, partitions: vec![partition], ..Default::default() };
        let request = FetchRequest {
            max_wait_ms: 0,
            max_bytes: FETCH_BYTES,
            session_epoch: -1,
            topics: vec![wanted],
            ..Default::default()
        };
        let answer = self.wire.call(leader, &request, 13).await?;
        check_error_code(answer.error_code)?;
        first_entry(answer.responses.into_iter().flat_map(|it| it.partitions))
    }

    async fn fetch(
        &mut self,
        topic: Uuid,
        leader: i32,
        from: &Partition,
        position: i64,
    ) -> Result<FetchResult, RequestError> {
        let data = self.fetch_partition(topic, leader, from.index, position).await?;
        let mut fetched = FetchResult {
            records: Vec::new(),
            next: position,
            end: data.high_watermark,
            out_of_range: None,
        };
        if ErrorCode::from(data.error_code) == ErrorCode::OffsetOutOfRange {
            fetched.out_of_range = Some(data.log_start_offset);
            return Ok(fetched);
        }
        check_error_code(data.error_code)?;
        let decoded = decode_batches(&data.records.unwrap_or_default().to_bytes());
        let (records, next) = decoded
            .map_err(|error| RequestError::Silence(format!("{from} from {position}: {error}")))?;
        for record in records.iter().filter(|it| it.offset >= position) {
            // Give an undecodable record an id number that no client uses, so that the checker
            // reports a record that was never produced.
            let phantom = ClientRecord { number: u64::MAX, key: None, tombstone: false };
            fetched.records.push((record.offset, decode_record(record).unwrap_or(phantom)));
        }
        fetched.next = next.unwrap_or(position);
        Ok(fetched)
    }

    pub(super) async fn check_end_offset(&mut self, of: &Partition) {
        let action = format!("list the end offset of {of}");
        let told = self.with_retries(&action, &of.topic, async |it: &mut Self| {
            let before = it.topic_id(&of.topic);
            let least = before.map(|topic| it.evidence.borrow_mut().min_end_offset(topic, of));
            let (id, _) = it.wire.leader(of).await?;
            let end = it.latest_offset(of).await?;
            if Some(end) < least && it.may_lack_records(id) {
                return Err(RequestError::Refused(ErrorCode::OffsetNotAvailable));
            }
            // ListOffsets identifies the topic by name, so ignore the response if the topic was
            // recreated meanwhile.
            if let (Some(topic), Some(least)) = (before, least)
                && it.topic_id(&of.topic) == before
            {
                it.evidence.borrow_mut().check_end_offset(topic, of, least, end);
            }
            Ok(end)
        });
        if let Some(end) = told.await {
            self.log_event(format!("{of} ends at {end}"));
        }
    }

    pub(super) async fn latest_offset(&mut self, of: &Partition) -> Result<i64, RequestError> {
        self.list_offset(of, LATEST).await
    }

    pub(super) async fn earliest_offset(&mut self, of: &Partition) -> Result<i64, RequestError> {
        self.list_offset(of, admin_client::EARLIEST).await
    }

    async fn list_offset(&mut self, of: &Partition, timestamp: i64) -> Result<i64, RequestError> {
        let (_, leader) = self.wire.leader(of).await?;
        let partition =
            ListOffsetsPartition { partition_index: of.index, current_leader_epoch: -1, timestamp };
        let topic =
            ListOffsetsTopic { name: of.topic.as_str().into(), partitions: vec![partition] };
        let request =
            ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
        let answer = self.wire.call(leader, &request, 6).await?;
        let answer = answer.topics.first().and_then(|it| it.partitions.first());
        let answer = answer.ok_or_else(|| RequestError::Silence("empty response".into()))?;
        check_error_code(answer.error_code)?;
        Ok(answer.offset)
    }
}
