//! Produces batches of numbered records, with or without idempotence.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kafka::ErrorCode;
use kafka::messages::InitProducerIdRequest;
use kafka::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use lab_history::OperationOutcome;
use metadata::{ConfigResource, Uuid};
use records::BatchBuilder;

use super::wire::{RequestError, SERVER_TIMEOUT_MS, check_error_code};
use super::{Client, had_no_side_effects, is_partitioned};
use crate::history::{Partition, ProducerKind};
use crate::judge::{ClientRecord, find_unsynced, min_isr, now};
use crate::kernel::{MILLISECOND, SECOND, Time};
use crate::system_calls::try_with_kernel;

/// How long a leader may act on stale metadata: its broker lease expires within this time.
const OLD_NEWS_MAX: Time = 4 * SECOND;

/// How long a producer retries a batch if the partition may have lost the producer's earlier
/// batches.
const DELIVERY_TIMEOUT: Time = 5 * SECOND;

/// The state of an idempotent producer.
#[derive(Clone, Debug, Default)]
pub struct ProducerSession {
    id: i64,
    epoch: i16,
    /// The next sequence number, by topic id and partition. All lower sequence numbers are
    /// acknowledged.
    sequences: BTreeMap<(Uuid, i32), i32>,
    /// The offset of the last acknowledged record in each partition.
    pub(super) last_offsets: BTreeMap<Partition, i64>,
}

impl Client {
    pub(super) async fn produce(
        &mut self,
        to: &Partition,
        records: u32,
        bytes: u32,
        key: Option<u32>,
    ) {
        let next = |_| ClientRecord {
            number: self.evidence.borrow_mut().next_record_number(),
            key,
            tombstone: false,
        };
        let records: Vec<ClientRecord> = (0..records).map(next).collect();
        self.produce_and_record(to, &records, bytes as usize).await;
    }

    pub(super) async fn produce_tombstone(&mut self, to: &Partition, key: u32) {
        let number = self.evidence.borrow_mut().next_record_number();
        self.produce_and_record(to, &[ClientRecord { number, key: Some(key), tombstone: true }], 0)
            .await;
    }

    async fn produce_and_record(&mut self, to: &Partition, records: &[ClientRecord], bytes: usize) {
        let numbers = match records {
            [one] => format!("record {}", one.number),
            [first, .., last] => format!("records {} to {}", first.number, last.number),
            [] => return,
        };
        let action = match records {
            [ClientRecord { tombstone: true, key: Some(key), .. }] => {
                format!("erase key {key} in {to} ({numbers})")
            }
            _ => format!("write {numbers} to {to}"),
        };
        // The id of the topic to which a failed attempt may have appended the records.
        let mut doubtful = None;
        let started = now();
        let written = self
            .with_retries(&action, &to.topic, async |it: &mut Self| {
                let (topic, leader) = it.wire.leader(to).await?;
                if it.evidence.borrow().unverified_disk {
                    return Err(RequestError::Silence(
                        "producers are paused for the runbook".into(),
                    ));
                }
                if let Some(other) = doubtful.take_if(|doubtful| *doubtful != topic) {
                    it.evidence.borrow_mut().record_produce(
                        it.number,
                        (other, to),
                        records,
                        OperationOutcome::Info,
                        None,
                    );
                }
                let sent = now();
                let outcome = it.send_batch(topic, leader, to, records, bytes, None).await;
                if outcome.is_ok() {
                    it.check_synced(leader, topic, to, records[0].number);
                }
                match outcome {
                    Ok(_) if it.producer == ProducerKind::Hasty => {
                        it.check_was_leader(leader, topic, to, sent)
                    }
                    Ok(_) => it.check_min_isr(leader, topic, to, sent),
                    Err(_) => {}
                }
                match outcome {
                    // Treat a persistent NOT_LEADER_OR_FOLLOWER after data loss as a sequence
                    // error: a newly elected leader returns this code for a sequence gap.
                    Err(failure @ RequestError::Refused(ErrorCode::NotLeaderOrFollower))
                        if now() > started + DELIVERY_TIMEOUT
                            && it.evidence.borrow().exposure.was_exempt((topic, to.index))
                            && it.session.is_some() =>
                    {
                        it.session = None;
                        Ok((topic, Err(failure)))
                    }
                    Err(failure) if had_no_side_effects(&failure) => Err(failure),
                    // The partition has lost earlier batches of this producer, so get a new
                    // producer id.
                    Err(failure @ RequestError::Refused(ErrorCode::OutOfOrderSequenceNumber))
                        if it.evidence.borrow().exposure.was_exempt((topic, to.index)) =>
                    {
                        it.session = None;
                        Ok((topic, Err(failure)))
                    }
                    // Do not retry: the batch could arrive after the producer id has expired, and
                    // be stored twice.
                    Err(failure) if it.history.has_expirations() => {
                        it.session = None;
                        it.wire.invalidate_metadata(&to.topic);
                        Ok((topic, Err(failure)))
                    }
                    Err(failure) if it.producer == ProducerKind::Idempotent => {
                        doubtful = Some(topic);
                        Err(failure)
                    }
                    Err(failure) => {
                        it.wire.invalidate_metadata(&to.topic);
                        Ok((topic, Err(failure)))
                    }
                    Ok(offset) => Ok((topic, Ok(offset))),
                }
            })
            .await;
        let (topic, outcome, offset, said) = match written {
            Some((topic, Ok(offset))) if self.producer == ProducerKind::Hasty => (
                topic,
                OperationOutcome::Info,
                None,
                format!("acknowledged with acks=1 at {offset}"),
            ),
            Some((topic, Ok(offset))) => {
                // Treat a negative offset as unknown: a broker acknowledges a duplicate of an older
                // batch without its offset.
                let offset = (offset >= 0).then_some(offset);
                if let Some((session, first)) = self.session.as_mut().zip(offset) {
                    session.last_offsets.insert(to.clone(), first + records.len() as i64 - 1);
                }
                let said = offset.map_or("duplicate".into(), |it| format!("acknowledged at {it}"));
                (topic, OperationOutcome::Ok, offset, said)
            }
            Some((topic, Err(failure))) => {
                (topic, OperationOutcome::Info, None, failure.to_string())
            }
            None => {
                self.session = None;
                let Some(topic) = doubtful else { return };
                (topic, OperationOutcome::Info, None, "abandoned".into())
            }
        };
        self.log_event(format!("{action}: {said}"));
        self.evidence.borrow_mut().record_produce(
            self.number,
            (topic, to),
            records,
            outcome,
            offset,
        );
    }

    /// Checks that the ISR met `min.insync.replicas` for a successful acks=all request that was
    /// sent at `sent`.
    fn check_min_isr(&self, broker: i32, topic: Uuid, to: &Partition, sent: Time) {
        let own = self.history.topic(&to.topic).and_then(|it| it.setting("min.insync.replicas"));
        let needs_two = match self.history.has_defaults {
            true => self.metadata.with_image(|image| {
                let partition = image.partition(&to.topic.as_str().into(), to.index);
                partition.is_some_and(|it| min_isr(&self.history, image, it) > 1)
            }),
            false => own != Some("1"),
        };
        // Skip a leader that is fenced or affected by a network partition: it may keep using its
        // last known ISR while those followers fetch from it. Checking for fencing is not enough,
        // because a partitioned broker stays unfenced for a session timeout after each controller
        // election.
        let in_touch =
            self.metadata.with_image(|image| image.is_active(broker)) && !is_partitioned(broker);
        let alone_since = self.metadata.leader_only_isr_since(topic, to.index).filter(|_| in_touch);
        if needs_two && alone_since.is_some_and(|since| sent > since + OLD_NEWS_MAX) {
            let what = format!(
                "client {} got an acknowledgement for {to}, whose ISR is below min.insync.replicas",
                self.number
            );
            self.evidence.borrow_mut().report_violation("unsafe", to, what);
        }
    }

    /// Checks that with `flush.messages=1` an acknowledged record is synced on the leader, and with
    /// acks=all on the whole ISR.
    fn check_synced(&self, leader: i32, topic: Uuid, to: &Partition, number: u64) {
        // Skip a topic that was restored from broker logs without its metadata, because it has lost
        // its configuration.
        let resource = ConfigResource::Topic(to.topic.as_str().into());
        let has_lost_config = self.evidence.borrow().metadata_lost
            && !self.history.syncs_by_default()
            && self.metadata.with_image(|image| {
                image.configs.get(&resource).is_none_or(|it| !it.contains_key("flush.messages"))
            });
        if has_lost_config || !self.history.syncs_every_record(&to.topic) {
            return;
        }
        let mut brokers = vec![leader];
        // With acks=all, also check the followers in the ISR. Skip this while the metadata awaits
        // recovery, because its ISR may be outdated.
        if self.producer != ProducerKind::Hasty && !self.metadata.awaits_recovery() {
            self.metadata.with_image(|image| {
                let partition =
                    image.topic_names.get(&topic).and_then(|it| image.partition(it, to.index));
                brokers.extend(partition.iter().flat_map(|it| it.isr.iter()));
            });
        }
        let missing = self.evidence.borrow().missing_directory.clone();
        if let Some(broker) = find_unsynced(&brokers, to, number, missing.as_deref()) {
            let what = format!(
                "record {number} of {to} was acknowledged before broker {broker} had synced it"
            );
            self.evidence.borrow_mut().report_violation("unsynced", to, what);
        }
    }

    /// Checks an acknowledged acks=1 request: `broker` must not have lost leadership long before
    /// the request's send time, `sent`.
    fn check_was_leader(&self, broker: i32, topic: Uuid, to: &Partition, sent: Time) {
        let Some((leader, since)) = self.metadata.leader_and_election_time(topic, to.index) else {
            return;
        };
        // Skip the check if no other broker can have taken over: the partition is deleted, or is
        // leaderless with no other eligible replica.
        let has_successor = self.metadata.with_image(|image| {
            let partition =
                image.topic_names.get(&topic).and_then(|it| image.partition(it, to.index));
            leader.is_some()
                || partition.is_some_and(|it| !it.isr.iter().chain(it.elr.iter()).eq([&broker]))
        });
        if leader != Some(broker) && has_successor && sent > since + OLD_NEWS_MAX {
            let what = format!(
                "client {} got an acknowledgement for {to} from broker {broker}, which was replaced long ago",
                self.number
            );
            self.evidence.borrow_mut().report_violation("replaced", to, what);
        }
    }

    /// Sends one Produce request and returns the base offset. Without `sequence`, the batch follows
    /// the last acknowledged one.
    pub(super) async fn send_batch(
        &mut self,
        topic: Uuid,
        leader: i32,
        to: &Partition,
        records: &[ClientRecord],
        bytes: usize,
        sequence: Option<i32>,
    ) -> Result<i64, RequestError> {
        let mut batch = BatchBuilder::new(0);
        let place = (topic, to.index);
        if self.producer == ProducerKind::Idempotent {
            let session = self.get_or_init_session().await?;
            (batch.producer_id, batch.producer_epoch) = (session.id, session.epoch);
            batch.base_sequence = sequence.or(session.sequences.get(&place).copied()).unwrap_or(0);
        }
        let time_ms =
            try_with_kernel(|kernel| kernel.wall_clock() / MILLISECOND).unwrap_or_default() as i64;
        for (offset, record) in records.iter().enumerate() {
            batch.push(&encode_record(offset as i64, time_ms, record, bytes));
        }
        let batch = batch.build().map_err(|error| RequestError::Silence(error.to_string()))?;
        let partition = PartitionProduceData { index: to.index, records: Some(batch.into()) };
        let data = TopicProduceData {
            topic_id: topic,
            partition_data: vec![partition],
            ..Default::default()
        };
        let request = ProduceRequest {
            acks: if self.producer == ProducerKind::Hasty { 1 } else { -1 },
            timeout_ms: SERVER_TIMEOUT_MS,
            topic_data: vec![data],
            ..Default::default()
        };
        let answer = self.wire.call(leader, &request, 13).await?;
        let answer = answer.responses.first().and_then(|it| it.partition_responses.first());
        let answer = answer.ok_or_else(|| RequestError::Silence("empty response".into()))?;
        match check_error_code(answer.error_code) {
            Ok(()) | Err(RequestError::Refused(ErrorCode::DuplicateSequenceNumber)) => {}
            Err(RequestError::Refused(code @ ErrorCode::OutOfOrderSequenceNumber))
                if sequence.is_none()
                    && !self.may_lack_records(topic)
                    && !self.evidence.borrow().exposure.was_exempt(place) =>
            {
                let what = format!(
                    "broker {leader} rejected a batch of client {} for {to} with {}, although every earlier batch \
                     was acknowledged",
                    self.number,
                    code.name()
                );
                self.evidence.borrow_mut().report_violation("sequence", to, what);
                return Err(RequestError::Refused(code));
            }
            Err(failure) => return Err(failure),
        }
        if let Some(session) = &mut self.session {
            *session.sequences.entry(place).or_default() += records.len() as i32;
        }
        Ok(answer.base_offset)
    }

    /// Checks that a new producer id is unique. If two producers shared an id, brokers would drop
    /// the batches of one as duplicates.
    pub(super) fn record_unique_producer_id(&self, id: i64) -> Result<(), RequestError> {
        let mut evidence = self.evidence.borrow_mut();
        if evidence.producer_ids.insert(id) {
            return Ok(());
        }
        let what = format!("producer id {id} was assigned twice");
        // Report a duplicate producer id only if no metadata recovery is pending: controllers
        // cannot detect a store restored from a backup while every server with newer metadata is
        // down.
        if !self.metadata.awaits_recovery() {
            evidence.report_violation("producer-id", "", what.clone());
        }
        Err(RequestError::Silence(what))
    }

    pub(super) async fn get_or_init_session(&mut self) -> Result<&ProducerSession, RequestError> {
        if self.session.is_none() {
            let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
            let answer = self.wire.call_any_broker(&request, 4).await?;
            check_error_code(answer.error_code)?;
            let (id, epoch) = (answer.producer_id, answer.producer_epoch);
            if let Err(duplicate) = self.record_unique_producer_id(id) {
                // Back off after receiving a duplicate producer id. Quick retries would use up all
                // duplicate ids, and so hide a broker that still assigns them after a metadata
                // recovery.
                tokio::time::sleep(Duration::from_secs(1)).await;
                return Err(duplicate);
            }
            self.session = Some(ProducerSession { id, epoch, ..ProducerSession::default() });
        }
        Ok(self.session.get_or_insert_default())
    }
}

/// The key of the record header that holds a record's unique number. A header is used because a
/// tombstone has no value.
const NUMBER: &[u8] = b"number";
/// The prefix of record keys written in transactions. These keys are checked separately, because
/// their latest value depends on which transactions committed.
pub(super) const TRANSACTIONAL_KEY: &str = "t";

pub(super) fn encode_record(
    offset: i64,
    timestamp: i64,
    record: &ClientRecord,
    bytes: usize,
) -> records::Record {
    records::Record {
        offset,
        timestamp,
        key: record.key.map(|key| Bytes::from(key.to_string())),
        value: (!record.tombstone).then(|| Bytes::from(vec![b'.'; bytes])),
        headers: vec![(
            Bytes::from_static(NUMBER),
            Some(Bytes::copy_from_slice(&record.number.to_be_bytes())),
        )],
    }
}

/// The inverse of [`encode_record`]. Returns `None` if no simulated client wrote the record.
pub fn decode_record(record: &records::Record) -> Option<ClientRecord> {
    let (name, number) = record.headers.first()?;
    let number = number.as_deref().filter(|_| name == NUMBER)?;
    let key = match &record.key {
        Some(key) if key.starts_with(TRANSACTIONAL_KEY.as_bytes()) => None,
        Some(key) => Some(std::str::from_utf8(key).ok()?.parse().ok()?),
        None => None,
    };
    let number = u64::from_be_bytes(number.try_into().ok()?);
    Some(ClientRecord { number, key, tombstone: record.value.is_none() })
}
