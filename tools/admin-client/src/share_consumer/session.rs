//! A share consumer's session with one broker. Each ShareFetch request acknowledges the records of
//! the previous response.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result};
use kafka::messages::share_fetch::{
    AcknowledgementBatch, FetchPartition, FetchTopic, ForgottenTopic, PartitionData,
};
use kafka::messages::{ShareFetchRequest, ShareFetchResponse};
use kafka::{ErrorCode, PartitionId};
use records::{Record, RecordIter};

use super::{Acknowledge, ShareConsumer, ShareHandler};
use crate::routing::RETRY_INTERVAL;
use crate::{CONNECT_TIMEOUT, ClientError, Connection, check_error_code};

const FINAL_EPOCH: i32 = -1;
/// The defaults of Kafka's share consumer.
const MAX_WAIT_MS: i32 = 500;
const MAX_BYTES: i32 = 50 << 20;
const DECOMPRESSED_BYTES_MAX: usize = 256 << 20;
/// The acknowledgement of an acquired offset that has no record.
const GAP: i8 = 0;

pub(super) struct Session<'a> {
    consumer: &'a ShareConsumer,
    pub(super) address: String,
    /// A session lasts as long as its connection.
    connection: Option<Connection>,
    epoch: i32,
    partitions: BTreeSet<PartitionId>,
    /// What the next request acknowledges, or the request in flight.
    acknowledgements: BTreeMap<PartitionId, Vec<AcknowledgementBatch>>,
    must_back_off: bool,
}

impl<'a> Session<'a> {
    pub(super) fn new(consumer: &'a ShareConsumer, address: String) -> Self {
        let (partitions, acknowledgements) = Default::default();
        Self {
            consumer,
            address,
            connection: None,
            epoch: 0,
            partitions,
            acknowledgements,
            must_back_off: false,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.connection.is_some()
    }

    /// Fetches from `partitions`. Without any, it closes the session.
    pub(super) async fn exchange(
        mut self,
        partitions: BTreeSet<PartitionId>,
        max_records: i32,
    ) -> (Self, Result<ShareFetchResponse, ClientError>) {
        if std::mem::take(&mut self.must_back_off) {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
        let request = self.request(partitions, max_records);
        let ShareConsumer { bootstrap, wait_policy, .. } = self.consumer;
        let called = async {
            let mut connection = match self.connection.take() {
                Some(connection) => connection,
                None => {
                    let timeout = wait_policy.call_timeout();
                    Connection::open(
                        &self.address,
                        &bootstrap.credentials,
                        CONNECT_TIMEOUT.min(timeout),
                    )
                    .await?
                    .with_timeout(timeout)
                }
            };
            let response = connection.call(&request).await?;
            self.connection =
                (response.error_code == 0 && self.epoch != FINAL_EPOCH).then_some(connection);
            Ok(response)
        };
        let response = called.await;
        (self, response)
    }

    fn request(
        &mut self,
        partitions: BTreeSet<PartitionId>,
        max_records: i32,
    ) -> ShareFetchRequest {
        self.epoch = match self.connection {
            None => 0,
            Some(_) if partitions.is_empty() => FINAL_EPOCH,
            Some(_) => self.epoch.checked_add(1).unwrap_or(1),
        };
        let mut named = self.acknowledgements.clone();
        let added = partitions.iter().filter(|it| self.epoch == 0 || !self.partitions.contains(it));
        added.for_each(|it| _ = named.entry(*it).or_default());
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for ((topic_id, partition_index), acknowledgement_batches) in named {
            topics
                .entry(topic_id)
                .or_default()
                .push(FetchPartition { partition_index, acknowledgement_batches });
        }
        let known = self.partitions.iter().chain(self.acknowledgements.keys());
        let removed =
            BTreeSet::from_iter(known.filter(|it| self.epoch > 0 && !partitions.contains(it)));
        let forgotten =
            removed.into_iter().map(|it| ForgottenTopic { topic_id: it.0, partitions: vec![it.1] });
        let request = ShareFetchRequest {
            group_id: Some(self.consumer.group.as_str().into()),
            member_id: Some(self.consumer.member_id.as_str().into()),
            share_session_epoch: self.epoch,
            max_wait_ms: MAX_WAIT_MS,
            min_bytes: 1,
            max_bytes: MAX_BYTES,
            max_records,
            batch_size: max_records,
            share_acquire_mode: self.consumer.is_exact.into(),
            is_renew_ack: false,
            topics: topics
                .into_iter()
                .map(|(topic_id, partitions)| FetchTopic { topic_id, partitions })
                .collect(),
            forgotten_topics_data: forgotten.collect(),
        };
        self.partitions = partitions;
        request
    }

    /// Passes a response's records to `handler`, or releases them if the consumer `is_stopping`.
    /// Returns false after an error that a change of leaders can explain.
    pub(super) fn handle(
        &mut self,
        response: Result<ShareFetchResponse, ClientError>,
        handler: &mut impl ShareHandler,
        is_stopping: bool,
    ) -> Result<bool> {
        let sent = std::mem::take(&mut self.acknowledgements);
        let response = match response {
            Err(ClientError::Unreachable { .. }) => {
                self.must_back_off = true;
                return Ok(false);
            }
            response => response?,
        };
        let mut is_well = self.check(response.error_code, response.error_message.as_deref())?;
        for topic in &response.responses {
            for data in &topic.partitions {
                let id = (topic.topic_id, data.partition_index);
                // If an acknowledgement has failed, its records are delivered again.
                let confirmed = sent.get(&id).filter(|_| data.acknowledge_error_code == 0);
                let counts =
                    confirmed.into_iter().flatten().map(|it| it.last_offset - it.first_offset + 1);
                handler.confirmed(counts.sum::<i64>().unsigned_abs());
                is_well &= self.check(data.error_code, data.error_message.as_deref())?;
                if !data.acquired_records.is_empty() && self.is_open() {
                    let batches = process(data, handler, is_stopping).with_context(|| {
                        format!("cannot consume {}-{}", self.consumer.topic, data.partition_index)
                    })?;
                    self.acknowledgements.insert(id, batches);
                }
            }
        }
        handler.flush()?;
        self.must_back_off = !is_well && self.acknowledgements.is_empty();
        Ok(is_well)
    }

    /// Whether there is no error. Fails unless the error is retriable.
    fn check(&self, code: i16, message: Option<&str>) -> Result<bool> {
        if !ErrorCode::from(code).retriable() {
            check_error_code(format_args!("cannot read '{}'", self.consumer.topic), code, message)?;
        }
        Ok(code == 0)
    }
}

fn process(
    data: &PartitionData,
    handler: &mut impl ShareHandler,
    is_stopping: bool,
) -> Result<Vec<AcknowledgementBatch>> {
    let (bytes, mut all) = (data.records.to_bytes(), Vec::<Record>::new());
    for (range, header) in records::batches(&bytes).map_while(Result::ok) {
        header.check_crc(&bytes[range.clone()])?;
        if !header.is_control() {
            for record in RecordIter::new(&bytes.slice(range), DECOMPRESSED_BYTES_MAX)? {
                all.push(record?);
            }
        }
    }
    let mut batches = Vec::<AcknowledgementBatch>::new();
    for acquired in &data.acquired_records {
        let (mut next, end) = (acquired.first_offset, acquired.last_offset.saturating_add(1));
        let from_first = &all[all.partition_point(|it| it.offset < next)..];
        for record in from_first.iter().take_while(|it| it.offset < end) {
            let chosen = match is_stopping || handler.wanted() <= 0 {
                true => Acknowledge::Release,
                false => handler.process(data.partition_index, record, acquired.delivery_count)?,
            };
            push_gap(&mut batches, next, record.offset);
            match batches.last_mut().filter(|it| it.last_offset + 1 == record.offset) {
                Some(last) if last.acknowledge_types != [GAP] => {
                    last.last_offset += 1;
                    last.acknowledge_types.push(chosen as i8);
                }
                _ => batches.push(AcknowledgementBatch {
                    first_offset: record.offset,
                    last_offset: record.offset,
                    acknowledge_types: vec![chosen as i8],
                }),
            }
            next = record.offset + 1;
        }
        push_gap(&mut batches, next, end);
    }
    for AcknowledgementBatch { acknowledge_types: types, .. } in &mut batches {
        if types.iter().all(|it| *it == types[0]) {
            types.truncate(1);
        }
    }
    Ok(batches)
}

fn push_gap(batches: &mut Vec<AcknowledgementBatch>, first_offset: i64, end: i64) {
    if first_offset < end {
        batches.push(AcknowledgementBatch {
            first_offset,
            last_offset: end - 1,
            acknowledge_types: vec![GAP],
        });
    }
}
