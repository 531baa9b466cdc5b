//! A transactional producer of the workload. Each transaction contains the records whose scheduled
//! send time has passed since the previous transaction.
//!
//! A record counts as acknowledged when its transaction has committed. After any error the producer
//! is replaced, as if the application had restarted. Initializing the new producer makes the
//! coordinator complete or abort the open transaction.

use std::ops::Range;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use admin_client::Isolation;
use anyhow::Context;
use history::{
    ClientAction, InternedPartitionId, Operation, OperationOutcome, RequestTimeSpan, SentRecord,
    TransactionStep,
};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::producer::{FutureProducer, FutureRecord, Producer};
use util::locks::lock;

use super::evidence::{Acknowledgement, SendOutcome, partition_of};
use super::payload::{encode, pack_producer_and_sequence, unpack_producer_and_sequence};
use super::settings::{TRANSACTION_TIMEOUT, transactional_id};
use super::{LoadOptions, SharedLoadState, settings};
use crate::client;
use crate::publisher::SendSchedule;

/// The timeout of one blocking librdkafka call. It is short, so that an interrupted run exits soon.
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
const ABORT_ONE_IN: u32 = 5;
/// The maximum number of records per transaction. It ensures that a whole transaction fits into
/// librdkafka's send queue.
const TRANSACTION_RECORDS_MAX: usize = 50_000;
const TRANSACTION_BYTES_MAX: usize = 64 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum TransactionEnd {
    Commit,
    Abort,
}

pub(super) struct TransactionalTask {
    index: usize,
    run: SharedLoadState,
    options: LoadOptions,
    schedule: SendSchedule,
    producer: FutureProducer,
}

impl TransactionalTask {
    /// Creates a transactional producer. Fails if the cluster does not support transactions.
    pub(super) async fn new(
        options: &LoadOptions,
        run: SharedLoadState,
        index: usize,
    ) -> anyhow::Result<Self> {
        let interval_us = 1e6 * options.producers as f64 / f64::from(options.rate);
        let schedule = SendSchedule { clock: run.clock, first_us: 0.0, interval_us };
        let producer = create_producer(options, index)?;
        let mut task = Self { index, run, options: options.clone(), schedule, producer };
        task.init_transactions().await?;
        task.schedule.first_us = task.run.clock.now_us() as f64;
        Ok(task)
    }

    pub(super) async fn run(mut self, interval: Duration) -> anyhow::Result<()> {
        let records_max = self.options.records_max / self.options.producers as u64;
        let limit =
            (TRANSACTION_BYTES_MAX / self.options.value_bytes).clamp(1, TRANSACTION_RECORDS_MAX);
        let mut ticks = tokio::time::interval(interval);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut next = 0;
        while next < records_max
            && self.schedule.wait_until_due(next, &self.run.stop_sending).await.is_some()
        {
            ticks.tick().await;
            let now_us = self.run.clock.now_us();
            let due = (next..records_max)
                .take(limit)
                .take_while(|it| self.schedule.due_us(*it) <= now_us);
            let sequences = next..next + due.count() as u64;
            next = sequences.end;
            let aborts = rand::random_ratio(1, ABORT_ONE_IN);
            if self
                .run_transaction(
                    sequences,
                    if aborts { TransactionEnd::Abort } else { TransactionEnd::Commit },
                )
                .await
                .is_err()
            {
                self.producer = create_producer(&self.options, self.index)?;
                self.init_transactions().await?;
            }
        }
        Ok(())
    }

    async fn init_transactions(&self) -> anyhow::Result<()> {
        let (id, from_us) =
            (transactional_id(&self.options.topic, self.index), self.run.clock.now_us());
        let result = self.call_with_retry(|it| it.init_transactions(CALL_TIMEOUT)).await;
        result.with_context(|| format!("cannot initialize the transactional producer {id}"))?;
        self.record_operation(
            OperationOutcome::Ok,
            ClientAction::Init(
                id.into(),
                RequestTimeSpan { from_us, to_us: self.run.clock.now_us() },
            ),
        );
        Ok(())
    }

    async fn run_transaction(&self, sequences: Range<u64>, end: TransactionEnd) -> KafkaResult<()> {
        lock(&self.run.sends[self.index])
            .outcomes
            .resize(sequences.end as usize, SendOutcome::UNKNOWN);
        let send = |sequence| SentRecord {
            key: partition_of(self.index, sequence, self.run.partitions) as InternedPartitionId,
            offset: None,
            value: pack_producer_and_sequence(self.index, sequence),
        };
        let mut sends: Vec<SentRecord> = sequences.map(send).collect();
        if end == TransactionEnd::Commit {
            for gaps in self.run.consumer_stall_trackers().chain([&self.run.write_gaps]) {
                sends
                    .iter()
                    .for_each(|it| lock(gaps).record_send(it.key as usize, self.due_us(it)));
            }
        }
        let produced = self.begin_transaction_and_send(&mut sends).await;
        let mut steps: Vec<TransactionStep> =
            sends.iter().copied().map(TransactionStep::Send).collect();
        let (outcome, result) = match (produced, end) {
            (Err(error), _) => (OperationOutcome::Fail, Err(error)),
            (Ok(()), TransactionEnd::Abort) => (
                OperationOutcome::Fail,
                self.call_with_retry(|it| it.abort_transaction(CALL_TIMEOUT)).await,
            ),
            (Ok(()), TransactionEnd::Commit) => {
                steps.push(TransactionStep::Commit(self.run.clock.now_us()));
                let result = self.call_with_retry(|it| it.commit_transaction(CALL_TIMEOUT)).await;
                (if result.is_ok() { OperationOutcome::Ok } else { OperationOutcome::Info }, result)
            }
        };
        if end == TransactionEnd::Commit {
            sends.iter().for_each(|send| self.record_send_outcome(send, outcome));
        }
        self.record_operation(outcome, ClientAction::Transaction(steps));
        result
    }

    /// Begins a transaction, sends the records and fills in their offsets.
    async fn begin_transaction_and_send(&self, sends: &mut [SentRecord]) -> KafkaResult<()> {
        self.producer.begin_transaction()?;
        let (mut bytes, mut deliveries) = (Vec::new(), Vec::new());
        for send in &*sends {
            encode(
                &mut bytes,
                self.run.id,
                send.value,
                self.due_us(send),
                self.options.value_bytes,
            );
            let record = FutureRecord::<(), _>::to(&self.options.topic)
                .partition(send.key as i32)
                .payload(&bytes);
            deliveries.push(self.producer.send_result(record).map_err(|(error, _)| error)?);
        }
        for (send, delivery) in sends.iter_mut().zip(deliveries) {
            let delivery = delivery.await.map_err(|_| KafkaError::Canceled)?;
            send.offset = Some(delivery.map_err(|(error, _)| error)?.offset).filter(|it| *it >= 0);
        }
        Ok(())
    }

    /// Runs a blocking call of the client, and repeats it after a retriable error.
    async fn call_with_retry(
        &self,
        call: fn(&FutureProducer) -> KafkaResult<()>,
    ) -> KafkaResult<()> {
        let deadline =
            Instant::now() + Duration::from_millis(self.options.delivery_timeout_ms.into());
        loop {
            let producer = self.producer.clone();
            let result = tokio::task::spawn_blocking(move || call(&producer)).await;
            let result = result.unwrap_or(Err(KafkaError::Canceled));
            let is_retriable =
                matches!(&result, Err(KafkaError::Transaction(it)) if it.is_retriable());
            if !is_retriable
                || Instant::now() >= deadline
                || self.run.abandoned.load(Ordering::Relaxed)
            {
                return result;
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    fn record_send_outcome(&self, send: &SentRecord, outcome: OperationOutcome) {
        let (partition, due_us, at_us) =
            (send.key as usize, self.due_us(send), self.run.clock.now_us());
        if outcome != OperationOutcome::Ok {
            lock(&self.run.write_gaps).record_failure(partition, due_us);
            self.run
                .consumer_stall_trackers()
                .for_each(|it| lock(it).discard_pending(partition, due_us));
            return;
        }
        lock(&self.run.write_gaps).record_ack(partition, due_us, at_us);
        let mut log = lock(&self.run.sends[self.index]);
        log.outcomes[unpack_producer_and_sequence(send.value).1 as usize] =
            SendOutcome::acknowledged(send.offset);
        log.acknowledged += 1;
        log.acknowledgements.push(Acknowledgement {
            value: send.value,
            partition: partition as i32,
            due_us,
            at_us,
        });
    }

    fn record_operation(&self, outcome: OperationOutcome, action: ClientAction) {
        let operation = Operation { process: self.index as u32, outcome, action };
        lock(&self.run.sends[self.index]).transactions.push(operation);
    }

    fn due_us(&self, send: &SentRecord) -> u64 {
        self.schedule.due_us(unpack_producer_and_sequence(send.value).1)
    }
}

fn create_producer(options: &LoadOptions, index: usize) -> anyhow::Result<FutureProducer> {
    let mut config = client::config(&options.bootstrap, &options.client);
    config
        .set("client.id", format!("janus-load-{index}"))
        .set("transactional.id", transactional_id(&options.topic, index));
    client::apply_settings(&mut config, &settings::producer_settings(options));
    config.create().context("cannot create a Kafka producer")
}

/// Waits until no transaction is open on the topic, or until every transaction should have timed
/// out. Returns each partition's last stable offset and high watermark as an [`ClientAction::Settled`].
pub(super) async fn wait_until_transactions_end(
    options: &LoadOptions,
    partitions: i32,
) -> anyhow::Result<Vec<ClientAction>> {
    let deadline = Instant::now()
        + TRANSACTION_TIMEOUT
        + Duration::from_millis(options.final_read_timeout_ms.into());
    let list = |isolation| {
        client::log_end_offsets(&options.bootstrap, &options.topic, partitions, isolation)
    };
    let ends = list(Isolation::Uncommitted).await?;
    loop {
        let offsets = list(Isolation::Committed).await?.into_iter();
        let settled: Vec<ClientAction> = offsets
            .map(|(index, stable)| ClientAction::Settled {
                key: index as InternedPartitionId,
                stable,
                end: ends[&index],
            })
            .collect();
        if !settled.iter().any(has_hanging_transaction) || Instant::now() >= deadline {
            return Ok(settled);
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}

pub(super) fn has_hanging_transaction(settled: &ClientAction) -> bool {
    matches!(settled, ClientAction::Settled { stable, end, .. } if stable < end)
}
