//! A consumer that long-polls the leader or a follower, with either isolation level.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use kafka::ErrorCode;
use kafka::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use kafka::messages::list_offsets::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic};
use records::{BatchError, ControlRecord, RecordIter, batches};
use tokio::time::{sleep, timeout};

use super::wire::{RequestError, check_error_code, first_entry};
use super::{BATCH_BYTES_MAX, Client, PAUSE, decode_record};
use crate::history::{Partition, PollingConsumer};
use crate::judge::{LogId, ObservedRead, now};
use crate::kernel::{MILLISECOND, SECOND, Time};

const LATEST: i64 = -1;
const MAX_WAIT_MS: u64 = 1_000;
/// In a healthy cluster, an acknowledged record reaches a waiting consumer within this time.
const WAKE_UP_TIMEOUT: Duration = Duration::from_millis(200);
/// How long a fault may affect fetches after it ends: until broker leases and unanswered requests
/// have expired.
pub(super) const STALENESS_MAX: Time = 6 * SECOND;
/// A follower learns that it has left the ISR, or loses its lease, within this time.
const LEASE_MAX: Time = 4 * SECOND;

/// A simulated consumer's fetch state: the partition, broker, offset and options of its next Fetch.
pub(super) struct FetchCursor {
    pub log: LogId,
    pub broker: i32,
    pub offset: i64,
    pub read_committed: bool,
    pub rack: Option<i32>,
    pub max_wait_ms: u64,
    pub max_bytes: i32,
}

impl FetchCursor {
    /// Creates a cursor for `read_committed` fetches that return without waiting.
    pub(super) fn new(log: LogId, broker: i32) -> Self {
        Self {
            log,
            broker,
            offset: 0,
            read_committed: true,
            rack: None,
            max_wait_ms: 0,
            max_bytes: 1 << 20,
        }
    }
}

impl Client {
    pub(super) async fn poll(&mut self, consumer: &PollingConsumer) {
        let PollingConsumer { from, stay_ms, read_committed, rack } = consumer;
        let until = now() + stay_ms * MILLISECOND;
        let (mut offsets, mut since) = (BTreeMap::new(), now());
        while now() < until && self.topic_id(&from.topic).is_some() {
            let result = async {
                let (topic, leader) = self.wire.leader(from).await?;
                let offset = offsets.entry(topic).or_insert(0);
                let mut cursor = FetchCursor {
                    offset: *offset,
                    read_committed: *read_committed,
                    rack: *rack,
                    max_wait_ms: MAX_WAIT_MS,
                    ..FetchCursor::new((topic, from.index), leader)
                };
                let result = self.poll_until(from, &mut cursor, until, &mut since).await;
                *offset = cursor.offset;
                result
            };
            let Err(failure) = result.await else { return };
            self.wire.invalidate_metadata(&from.topic);
            self.log_event(format!("cannot poll {from} yet: {failure}"));
            if self.report_if_retries_overdue(since, &format!("poll {from}"), &from.topic, &failure)
            {
                return;
            }
            sleep(2 * PAUSE).await;
        }
    }

    /// Polls the partition, starting at the leader and following preferred read replica redirects.
    async fn poll_until(
        &mut self,
        from: &Partition,
        cursor: &mut FetchCursor,
        until: Time,
        last_success: &mut Time,
    ) -> Result<(), RequestError> {
        let mut leaders = BTreeSet::from([cursor.broker]);
        let mut in_sync_at = now();
        while now() < until {
            let (broker, sent) = (cursor.broker, now());
            let records = self.fetch_and_record(from, cursor).await?;
            if cursor.broker != broker {
                self.log_event(format!("was redirected to broker {} for {from}", cursor.broker));
                in_sync_at = now();
                sleep(PAUSE).await;
                continue;
            }
            *last_success = now();
            let image = self.metadata.image();
            let state = image.partition(&from.topic.as_str().into(), from.index);
            leaders.extend(state.and_then(|it| it.leader));
            if state.is_none_or(|it| it.isr.contains(&broker))
                || leaders.contains(&broker)
                || self.evidence.borrow().store_tampered
            {
                in_sync_at = now();
            } else if sent > in_sync_at + LEASE_MAX + MAX_WAIT_MS * MILLISECOND {
                let what = format!("broker {broker} serves {from} long after it has left the ISR");
                self.evidence.borrow_mut().report_violation("follower", from, what);
            }
            if cursor.read_committed && !records.is_empty() {
                self.list_and_record_stable_offset(from).await?;
            }
        }
        Ok(())
    }

    /// Fetches once, records the response for the checker and advances the cursor. Returns a map
    /// from each fetched offset to the unique number that identifies its record.
    pub(super) async fn fetch_and_record(
        &mut self,
        from: &Partition,
        cursor: &mut FetchCursor,
    ) -> Result<BTreeMap<i64, u64>, RequestError> {
        let FetchCursor { log, broker, offset, .. } = *cursor;
        let data = self.long_poll(from, cursor).await?;
        if ErrorCode::from(data.error_code) == ErrorCode::OffsetOutOfRange {
            if offset < data.log_start_offset {
                cursor.offset = data.log_start_offset;
                return Ok(BTreeMap::new());
            }
            if !self.may_lack_records(log.0) {
                let what = format!(
                    "broker {broker} reports that offset {offset} of {from} is out of range"
                );
                self.evidence.borrow_mut().report_violation("lost", from, what);
            }
        }
        check_error_code(data.error_code)?;
        if data.preferred_read_replica > 0 {
            cursor.broker = data.preferred_read_replica;
            return Ok(BTreeMap::new());
        }
        let (offsets, records) =
            visible_records(&data, offset).map_err(|it| RequestError::Silence(it.to_string()))?;
        let limit =
            if cursor.read_committed { data.last_stable_offset } else { data.high_watermark };
        let mut evidence = self.evidence.borrow_mut();
        if offsets.end > limit.min(data.high_watermark).max(offset) {
            let what = format!(
                "broker {broker} returned offsets {offsets:?} of {from} with last stable offset {} and high watermark {}",
                data.last_stable_offset, data.high_watermark
            );
            evidence.report_violation("unstable", from, what);
        }
        let committed = &mut evidence.partition_entry(log.0, from).committed;
        for (offset, number) in &records {
            committed.entry(*offset).or_insert(*number);
        }
        cursor.offset = offsets.end;
        let unstable =
            cursor.read_committed.then_some(data.last_stable_offset..data.high_watermark);
        let read = ObservedRead {
            log,
            broker,
            at: now(),
            offsets,
            records: records.clone(),
            unstable,
            log_start: data.log_start_offset,
        };
        evidence.transactions.reads.push(read);
        Ok(records)
    }

    /// Sends a long-poll Fetch, and checks that the broker responds promptly once a new record has
    /// been acknowledged to a producer.
    async fn long_poll(
        &mut self,
        from: &Partition,
        cursor: &FetchCursor,
    ) -> Result<PartitionData, RequestError> {
        let partition = FetchPartition {
            partition: from.index,
            current_leader_epoch: -1,
            fetch_offset: cursor.offset,
            partition_max_bytes: cursor.max_bytes,
            ..Default::default()
        };
        let request = FetchRequest {
            max_wait_ms: cursor.max_wait_ms as i32,
            min_bytes: 1,
            max_bytes: cursor.max_bytes,
            isolation_level: cursor.read_committed.into(),
            session_epoch: -1,
            topics: vec![FetchTopic {
                topic_id: cursor.log.0,
                partitions: vec![partition],
                ..Default::default()
            }],
            rack_id: cursor.rack.map(|it| it.to_string()).unwrap_or_default().into(),
            ..Default::default()
        };
        let (sent, mut is_due) = (now(), false);
        let mut response = std::pin::pin!(self.wire.call(cursor.broker, &request, 13));
        let response = loop {
            if let Ok(response) = timeout(WAKE_UP_TIMEOUT, &mut response).await {
                break response?;
            }
            let mut evidence = self.evidence.borrow_mut();
            if is_due
                && evidence
                    .calm_since
                    .is_some_and(|it| it <= self.began || it + STALENESS_MAX < sent)
            {
                let what = format!(
                    "broker {} keeps a fetch of {from} waiting although offset {} is committed",
                    cursor.broker, cursor.offset
                );
                evidence.report_violation("wake-up", from, what);
            }
            is_due = !cursor.read_committed
                && evidence.min_end_offset(cursor.log.0, from) > cursor.offset;
        };
        check_error_code(response.error_code)?;
        first_entry(response.responses.into_iter().flat_map(|it| it.partitions))
    }

    /// Lists the last stable offset, and records it for the checker.
    pub(super) async fn list_and_record_stable_offset(
        &mut self,
        of: &Partition,
    ) -> Result<i64, RequestError> {
        let (topic, leader) = self.wire.leader(of).await?;
        let partition = ListOffsetsPartition {
            partition_index: of.index,
            current_leader_epoch: -1,
            timestamp: LATEST,
        };
        let topics =
            vec![ListOffsetsTopic { name: of.topic.as_str().into(), partitions: vec![partition] }];
        let request =
            ListOffsetsRequest { replica_id: -1, isolation_level: 1, topics, ..Default::default() };
        let sent = now();
        let response = self.wire.call(leader, &request, 6).await?;
        let listed = first_entry(response.topics.into_iter().flat_map(|it| it.partitions))?;
        check_error_code(listed.error_code)?;
        // Skip topics that may be recreated: ListOffsets identifies the topic by name, not by id.
        if !self.history.deletes_topic(&of.topic) && !self.may_lack_records(topic) {
            let mut evidence = self.evidence.borrow_mut();
            evidence.partition_entry(topic, of);
            evidence.transactions.stable_offsets.push((
                (topic, of.index),
                listed.offset,
                sent..now(),
            ));
        }
        Ok(listed.offset)
    }
}

/// Returns the offset range that a fetch response covers, and its records without transaction
/// markers and aborted records.
///
/// This function shares no code with Janus's own consumers, so that it stays an independent check.
pub(super) fn visible_records(
    data: &PartitionData,
    from: i64,
) -> Result<(Range<i64>, BTreeMap<i64, u64>), BatchError> {
    let bytes = data.records.as_ref().map(|it| it.to_bytes()).unwrap_or_default();
    let mut upcoming = data.aborted_transactions.clone().unwrap_or_default();
    let (mut aborted, mut records, mut next) = (BTreeSet::new(), BTreeMap::new(), from);
    // Stop at the first parse error: a fetch response may end with a partial batch.
    for (range, header) in batches(&bytes).map_while(Result::ok) {
        let batch = bytes.slice(range);
        header.check_crc(&batch)?;
        aborted.extend(
            upcoming
                .extract_if(.., |it| it.first_offset <= header.last_offset())
                .map(|it| it.producer_id),
        );
        for record in RecordIter::new(&batch, BATCH_BYTES_MAX)? {
            let record = record?;
            if header.is_control() {
                if matches!(ControlRecord::parse(&record)?, ControlRecord::Abort { .. }) {
                    aborted.remove(&header.producer_id);
                }
            } else if record.offset >= from
                && !(header.is_transactional() && aborted.contains(&header.producer_id))
            {
                records
                    .insert(record.offset, decode_record(&record).map_or(u64::MAX, |it| it.number));
            }
        }
        next = next.max(header.next_offset());
    }
    Ok((from..next, records))
}
