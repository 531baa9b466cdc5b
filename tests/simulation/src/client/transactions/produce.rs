//! Writes the records of a transaction, with several requests in flight on one connection.

use std::collections::VecDeque;

use kafka::ErrorCode;
use kafka::messages::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use lab_history::OperationOutcome;
use records::BatchBuilder;

use super::{Producer, RetryPolicy};
use crate::client::wire::{RequestError, SERVER_TIMEOUT_MS, check_error_code, first_entry};
use crate::client::writing::{TRANSACTIONAL_KEY, encode_record};
use crate::history::{ClientOperation, Partition};
use crate::judge::{ClientRecord, LogId, TransactionalWrite};
use crate::kernel::MILLISECOND;
use crate::system_calls::try_with_kernel;

const KEYS: u64 = 3;
const VALUE_BYTES: usize = 20;
/// The error that the simulated client itself returns if a topic is deleted during a transaction.
const TOPIC_DELETED: RequestError = RequestError::Refused(ErrorCode::InconsistentTopicId);

impl Producer<'_> {
    /// Writes the transaction's records to a random, non-empty subset of its partitions.
    pub(super) async fn write_to_random_partitions(
        &mut self,
        retries: RetryPolicy,
    ) -> Result<(), RequestError> {
        let mut partitions = self.config.to.clone();
        partitions.rotate_left(self.random.below(self.config.to.len() as u64) as usize);
        partitions.truncate(self.random.between((1, 4)) as usize);
        for to in &partitions {
            self.write_to(to, retries).await?;
        }
        Ok(())
    }

    async fn write_to(&mut self, to: &Partition, retries: RetryPolicy) -> Result<(), RequestError> {
        let log = (self.client.topic_id(&to.topic).ok_or(TOPIC_DELETED)?, to.index);
        if self.is_classic() {
            self.retry(&format!("add {to}"), retries, async |it: &mut Self| {
                it.add_partition(to).await
            })
            .await?;
        }
        let batches = if self.random.below(4) == 0 { 3 } else { 1 };
        let mut pending: VecDeque<TransactionalWrite> =
            (0..batches).map(|_| self.next_write(log)).collect();
        let send = async |it: &mut Self| {
            while !pending.is_empty() {
                it.send_pending_writes(log, to, &mut pending)
                    .await
                    .inspect_err(|_| it.client.wire.invalidate_metadata(&to.topic))?;
            }
            Ok(())
        };
        let result = self.retry(&format!("write to {to}"), retries, send).await;
        pending.into_iter().for_each(|write| self.record_write(to, write, OperationOutcome::Info));
        result
    }

    fn next_write(&mut self, log: LogId) -> TransactionalWrite {
        let number = self.client.evidence.borrow_mut().next_record_number();
        // Give one in five records a unique key, so that it survives compaction.
        let key = if self.random.below(5) == 0 { KEYS + number } else { self.random.below(KEYS) };
        TransactionalWrite { log, number, key, tombstone: self.random.below(10) == 0, offset: None }
    }

    /// Sends one request per record, and removes the acknowledged records from `pending`.
    async fn send_pending_writes(
        &mut self,
        log: LogId,
        to: &Partition,
        pending: &mut VecDeque<TransactionalWrite>,
    ) -> Result<(), RequestError> {
        if self.client.topic_id(&to.topic) != Some(log.0) {
            return Err(TOPIC_DELETED);
        }
        let (_, leader) = self.client.wire.leader(to).await?;
        let sequence = self.session.sequences.get(&log).copied().unwrap_or(0);
        // Send the first batch alone. Before KIP-890, an unknown producer may start at any
        // sequence, so a second batch could overtake it.
        let in_flight = if self.is_classic() && sequence == 0 { 1 } else { pending.len() };
        let requests = pending.iter().take(in_flight).zip(sequence..);
        let requests: Vec<ProduceRequest> =
            requests.map(|(write, sequence)| self.produce_request(to, write, sequence)).collect();
        let version = if self.is_classic() { 10 } else { 13 };
        for response in self.client.wire.pipeline(leader, &requests, version).await? {
            let response =
                first_entry(response.responses.into_iter().flat_map(|it| it.partition_responses))?;
            if ErrorCode::from(response.error_code) == ErrorCode::OutOfOrderSequenceNumber {
                self.report_unexplained_sequence_error(leader, log, to);
            }
            check_error_code(response.error_code)?;
            *self.session.sequences.entry(log).or_default() += 1;
            let write = first_entry(pending.pop_front())?;
            self.record_write(
                to,
                TransactionalWrite { offset: Some(response.base_offset), ..write },
                OperationOutcome::Ok,
            );
        }
        Ok(())
    }

    fn produce_request(
        &self,
        to: &Partition,
        write: &TransactionalWrite,
        sequence: i32,
    ) -> ProduceRequest {
        let mut batch = BatchBuilder::new(0);
        (batch.producer_id, batch.producer_epoch) = (self.session.id, self.session.epoch);
        (batch.base_sequence, batch.is_transactional) = (sequence, true);
        let time_ms =
            try_with_kernel(|kernel| kernel.wall_clock() / MILLISECOND).unwrap_or_default() as i64;
        let key = Some(format!("{TRANSACTIONAL_KEY}{}", write.key).into());
        batch.push(&records::Record {
            key,
            ..encode_record(0, time_ms, &record_of(write), VALUE_BYTES)
        });
        let records = Some(batch.build().expect("a batch of one small record is valid").into());
        let mut topic = TopicProduceData {
            partition_data: vec![PartitionProduceData { index: to.index, records }],
            ..Default::default()
        };
        match self.is_classic() {
            true => topic.name = to.topic.as_str().into(),
            false => topic.topic_id = write.log.0,
        }
        ProduceRequest {
            transactional_id: Some(self.config.id.as_str().into()),
            acks: -1,
            timeout_ms: SERVER_TIMEOUT_MS,
            topic_data: vec![topic],
        }
    }

    /// Records a transactional write for the checker. It is also recorded as a plain write, for the
    /// `read_uncommitted` and durability checks.
    fn record_write(&self, to: &Partition, write: TransactionalWrite, outcome: OperationOutcome) {
        let result =
            write.offset.map_or("is not acknowledged".into(), |it| format!("is at offset {it}"));
        self.log_event(format!("record {} with key {} for {to} {result}", write.number, write.key));
        self.update_transaction(|it| it.writes.push(write));
        let (client, records) = (self.client.number, [record_of(&write)]);
        self.client.evidence.borrow_mut().record_produce(
            client,
            (write.log.0, to),
            &records,
            outcome,
            write.offset,
        );
    }

    /// Reports OUT_OF_ORDER_SEQUENCE_NUMBER as an invariant violation, because the producer's
    /// earlier batches were all acknowledged. Does nothing if the leader may have deleted or lost
    /// those batches.
    fn report_unexplained_sequence_error(&self, leader: i32, log: LogId, to: &Partition) {
        let history = &self.client.history;
        let loses_records = history
            .operations()
            .any(|it| matches!(it, ClientOperation::Trim { of, .. } if of == to))
            || history.topic(&to.topic).is_some_and(|it| it.setting("retention.bytes").is_some());
        if !loses_records && !self.client.may_lack_records(log.0) {
            let what = format!(
                "broker {leader} rejected the next batch of transaction {} for {to} as out of order",
                self.transaction
            );
            self.client.evidence.borrow_mut().report_violation("sequence", "transaction", what);
        }
    }
}

fn record_of(write: &TransactionalWrite) -> ClientRecord {
    ClientRecord { number: write.number, key: None, tombstone: write.tombstone }
}
