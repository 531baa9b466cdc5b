//! The workload's consumers. Each logs the records that it receives, in delivery order.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use anyhow::Context;
use history::{ClientAction, InternedPartitionId, Operation, OperationOutcome, PolledRecords};
use rdkafka::consumer::{BaseConsumer, Consumer, ConsumerContext, Rebalance};
use rdkafka::message::{BorrowedMessage, Message};
use rdkafka::{ClientContext, Offset, TopicPartitionList};
use util::locks::lock;

use super::commits::PeriodicOffsetCommitter;
use super::payload::{DecodedPayload, decode};
use super::settings::{AUTO_COMMIT, COMMIT_INTERVAL};
use super::{LoadOptions, SharedLoadState, evidence, settings};
use crate::client;
use crate::publisher::RunClock;

/// The maximum number of records that are logged as one poll operation for the checker.
const OPERATION_RECORDS_MAX: usize = 1000;

const FIRST_READER: u32 = 1000;
const FIRST_MEMBER: u32 = 2000;
const FINAL_READER: u32 = 3000;
/// What is added to the id of a consumer that runs on a standby.
const MOVED: u32 = 500;

/// How a consumer gets its partitions.
#[derive(Debug, Clone)]
pub(super) enum ConsumerRole {
    /// A standalone consumer that reads all partitions from `first_offsets`.
    Reader { first_offsets: BTreeMap<i32, i64>, index: usize },
    /// A member of the consumer group.
    Member { index: usize },
    /// The consumer that reads the whole topic after the workload has stopped.
    Final,
}

/// The operations that one consumer recorded.
#[derive(Debug)]
pub(super) struct ConsumerHistory {
    pub role: ConsumerRole,
    pub operations: Vec<Operation>,
    pub of_other_runs: u64,
    pub remarks: Vec<String>,
    /// When the group completed each rebalance that this member took part in.
    pub rebalances: Vec<Instant>,
    run_id: u64,
    id_offset: u32,
    clock: RunClock,
    polls: BTreeMap<InternedPartitionId, PolledRecords>,
    polled: usize,
    /// One more than the highest offset received, per partition. Members of a group share them.
    positions: Arc<Mutex<BTreeMap<i32, i64>>>,
}

impl ConsumerHistory {
    pub(super) fn new(role: ConsumerRole, run: &SharedLoadState) -> ConsumerHistory {
        ConsumerHistory {
            role,
            operations: Vec::new(),
            of_other_runs: 0,
            remarks: Vec::new(),
            rebalances: Vec::new(),
            run_id: run.id,
            id_offset: if run.has_moved { MOVED } else { 0 },
            clock: run.clock,
            polls: BTreeMap::new(),
            polled: 0,
            positions: Arc::default(),
        }
    }

    fn history_client_id(&self) -> u32 {
        match self.role {
            ConsumerRole::Reader { index, .. } => FIRST_READER + self.id_offset + index as u32,
            ConsumerRole::Member { index } => FIRST_MEMBER + self.id_offset + index as u32,
            ConsumerRole::Final => FINAL_READER,
        }
    }

    pub(super) fn push(&mut self, action: ClientAction) {
        self.operations.push(Operation {
            process: self.history_client_id(),
            outcome: OperationOutcome::Ok,
            action,
        });
    }

    /// Logs a consumed record. Returns its scheduled send time, if this run produced it.
    pub(super) fn record_consumed(&mut self, message: &BorrowedMessage<'_>) -> Option<u64> {
        {
            let mut positions = lock(&self.positions);
            let position = positions.entry(message.partition()).or_default();
            *position = (*position).max(message.offset() + 1);
        }
        let (value, intended_us) = match decode(message.payload().unwrap_or(&[]), self.run_id) {
            DecodedPayload::Ours { value, intended_us } => (value, Some(intended_us)),
            DecodedPayload::Foreign { value } => (value, None),
            DecodedPayload::OtherRun => {
                self.of_other_runs += 1;
                return None;
            }
        };
        // The consistency checker identifies a partition by a `InternedPartitionId`, so use the partition index. It
        // is unrelated to the Kafka record key.
        let key = message.partition() as InternedPartitionId;
        let poll = self.polls.entry(key).or_insert_with(|| PolledRecords {
            key,
            rebalanced: false,
            records: Vec::new(),
            received_us: None,
        });
        poll.received_us = Some(self.clock.now_us());
        poll.records.push((message.offset(), value));
        self.polled += 1;
        if self.polled >= OPERATION_RECORDS_MAX {
            self.finish_poll_operation();
        }
        intended_us
    }

    /// Logs the records received since the last call as one poll operation.
    pub(super) fn finish_poll_operation(&mut self) {
        if self.polled > 0 {
            self.polled = 0;
            let polls = std::mem::take(&mut self.polls).into_values().collect();
            self.push(ClientAction::Poll(polls));
        }
    }

    /// Whether this record is a redelivery: the consumer group has already consumed its offset or a
    /// later one. A redelivery does not count as progress.
    fn is_redelivery(&self, message: &BorrowedMessage<'_>) -> bool {
        matches!(self.role, ConsumerRole::Member { .. })
            && lock(&self.positions)
                .get(&message.partition())
                .is_some_and(|it| message.offset() < *it)
    }

    fn has_reached(&self, ends: &BTreeMap<i32, i64>) -> bool {
        let positions = lock(&self.positions);
        let reached = |(partition, end)| positions.get(partition).is_some_and(|it| it >= end);
        ends.iter().all(reached)
    }
}

/// A rebalance listener that tracks the partitions assigned to a consumer.
#[derive(Default)]
struct AssignmentListener {
    assigned: Mutex<BTreeSet<InternedPartitionId>>,
    changes: Mutex<Vec<Vec<InternedPartitionId>>>,
    rebalances: Mutex<Vec<Instant>>,
    commits: Option<PeriodicOffsetCommitter>,
}

impl ClientContext for AssignmentListener {}

impl ConsumerContext for AssignmentListener {
    fn pre_rebalance(&self, consumer: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        if let (Some(commits), Rebalance::Revoke(_)) = (&self.commits, rebalance) {
            commits.suspend_and_commit(consumer);
        }
    }

    /// Records the consumer's new assignment. This callback must not call into the consumer: after
    /// a closing consumer's last revocation, librdkafka may discard the request, and the call would
    /// never return.
    fn post_rebalance(&self, _: &BaseConsumer<Self>, rebalance: &Rebalance<'_>) {
        let keys = |list: &TopicPartitionList| -> BTreeSet<InternedPartitionId> {
            list.elements()
                .iter()
                .map(|element| element.partition() as InternedPartitionId)
                .collect()
        };
        if let Rebalance::Assign(_) = rebalance {
            lock(&self.rebalances).push(Instant::now());
        }
        let mut assigned = lock(&self.assigned);
        *assigned = match rebalance {
            Rebalance::Assign(added) => &*assigned | &keys(added),
            Rebalance::Revoke(revoked) => &*assigned - &keys(revoked),
            Rebalance::Error(_) => BTreeSet::new(),
        };
        lock(&self.changes).push(assigned.iter().copied().collect());
        self.commits.iter().for_each(PeriodicOffsetCommitter::resume_commits);
    }
}

pub(super) struct ReaderTask {
    consumer: Arc<BaseConsumer<AssignmentListener>>,
    log: ConsumerHistory,
    run: SharedLoadState,
    finish_timeout: Duration,
    /// Whether the consumer has received a record since its assignment last changed.
    is_reading: bool,
}

impl ReaderTask {
    pub(super) fn new(
        options: &LoadOptions,
        run: SharedLoadState,
        role: ConsumerRole,
    ) -> anyhow::Result<ReaderTask> {
        let mut config = client::config(&options.bootstrap, &options.client);
        config.set("group.id", settings::group_id(&options.topic));
        client::apply_settings(&mut config, &settings::consumer_settings(options));
        // Group members commit through `PeriodicOffsetCommitter`, unless the experiment sets
        // `enable.auto.commit` and so leaves commits to librdkafka.
        let mut commits = None;
        if options.consumer.iter().all(|(key, _)| key != AUTO_COMMIT) {
            let interval_ms = config
                .get(COMMIT_INTERVAL)
                .and_then(|it| it.parse().ok())
                .with_context(|| format!("{COMMIT_INTERVAL} must be a number of milliseconds"))?;
            commits = matches!(role, ConsumerRole::Member { .. })
                .then(|| PeriodicOffsetCommitter::new(Duration::from_millis(interval_ms)));
        }
        let consumer: BaseConsumer<AssignmentListener> = config
            .create_with_context(AssignmentListener { commits, ..AssignmentListener::default() })
            .context("cannot create a Kafka consumer")?;
        let mut log = ConsumerHistory::new(role, &run);
        match log.role.clone() {
            ConsumerRole::Reader { first_offsets, .. } => {
                let mut list = TopicPartitionList::new();
                for (partition, offset) in &first_offsets {
                    list.add_partition_offset(&options.topic, *partition, Offset::Offset(*offset))?;
                }
                consumer.assign(&list).context("cannot assign partitions")?;
                log.push(ClientAction::Assign(
                    first_offsets.keys().map(|p| *p as InternedPartitionId).collect(),
                ));
            }
            ConsumerRole::Member { .. } => {
                log.positions = run.group_positions.clone();
                consumer.subscribe(&[&options.topic]).context("cannot subscribe")?;
            }
            ConsumerRole::Final => {}
        }
        let finish_timeout = Duration::from_millis(u64::from(options.final_read_timeout_ms));
        Ok(ReaderTask { consumer: Arc::new(consumer), log, run, finish_timeout, is_reading: false })
    }

    /// Consumes until the workload has stopped and all acknowledged records have arrived, or
    /// `finish_timeout` expires.
    pub(super) fn run(self) -> anyhow::Result<ConsumerHistory> {
        let consumer = &*self.consumer.clone();
        std::thread::scope(|scope| {
            let (_running, stop) = mpsc::channel();
            // Commit on a separate thread, so that waiting for the coordinator does not delay
            // reads.
            if let Some(commits) = &consumer.context().commits {
                scope.spawn(move || commits.commit_periodically(consumer, &stop));
            }
            self.consume_until_caught_up()
        })
    }

    fn consume_until_caught_up(mut self) -> anyhow::Result<ConsumerHistory> {
        let mut last_error = None;
        let mut ends: Option<(BTreeMap<i32, i64>, Instant)> = None;
        while !self.run.abandoned.load(Ordering::Relaxed) {
            if ends.is_none() && self.run.stop_reading.load(Ordering::Relaxed) {
                let deadline = Instant::now() + self.finish_timeout;
                ends = Some((evidence::acknowledged_end_offsets(&self.run), deadline));
            }
            if let Some((ends, deadline)) = &ends {
                if self.log.has_reached(ends) {
                    break;
                }
                if Instant::now() >= *deadline {
                    let last_error: Option<String> = last_error;
                    self.log.remarks.push(format!(
                        "consumer {} did not reach the end of the log{}",
                        self.log.history_client_id(),
                        last_error.map(|error| format!(": {error}")).unwrap_or_default()
                    ));
                    break;
                }
            }
            if let Err(error) = self.poll_and_record() {
                last_error = Some(error.to_string());
            }
        }
        self.log.rebalances = std::mem::take(&mut lock(&self.consumer.context().rebalances));
        Ok(self.log)
    }

    /// Waits up to 100 ms for a record, then drains all buffered records.
    fn poll_and_record(&mut self) -> Result<(), rdkafka::error::KafkaError> {
        let gaps = match self.log.role {
            ConsumerRole::Reader { index: 0, .. } => Some(&self.run.read_gaps),
            ConsumerRole::Member { .. } => self.run.group_gaps.as_ref(),
            _ => None,
        };
        let mut timeout = Duration::from_millis(100);
        loop {
            let polled = self.consumer.poll(timeout);
            for keys in std::mem::take(&mut *lock(&self.consumer.context().changes)) {
                self.log.finish_poll_operation();
                self.log.push(ClientAction::Subscribe(keys));
                self.is_reading = false;
                lock(&self.run.reading).remove(&self.log.history_client_id());
            }
            match polled {
                Some(Ok(message)) => {
                    let partition = message.partition() as usize;
                    if !std::mem::replace(&mut self.is_reading, true) {
                        lock(&self.run.reading).insert(self.log.history_client_id());
                    }
                    let is_redelivery = self.log.is_redelivery(&message);
                    match self.log.record_consumed(&message).zip(gaps) {
                        Some((due_us, gaps)) if is_redelivery => {
                            lock(gaps).discard_pending(partition, due_us)
                        }
                        Some((due_us, gaps)) => {
                            lock(gaps).record_ack(partition, due_us, self.run.clock.now_us())
                        }
                        None => {}
                    }
                }
                Some(Err(error)) => return Err(error),
                None => {
                    self.log.finish_poll_operation();
                    return Ok(());
                }
            }
            timeout = Duration::ZERO;
        }
    }
}

#[cfg(test)]
mod tests {
    use rdkafka::ClientConfig;
    use rdkafka::error::{KafkaError, RDKafkaErrorCode};

    use super::*;

    fn partitions(ids: &[i32]) -> TopicPartitionList {
        let mut list = TopicPartitionList::new();
        for id in ids {
            list.add_partition("orders", *id);
        }
        list
    }

    #[test]
    fn assignments_are_recorded_without_querying_a_closed_consumer() {
        let consumer: BaseConsumer<AssignmentListener> = ClientConfig::new()
            .set("group.id", "orders-load")
            .create_with_context(AssignmentListener::default())
            .unwrap();
        consumer.close_queue().unwrap();
        while !consumer.closed() {
            consumer.poll(Duration::from_millis(10));
        }
        let assignments = consumer.context();
        for rebalance in [
            // Simulate an eager rebalance, which revokes all assigned partitions.
            Rebalance::Assign(&partitions(&[1, 0])),
            Rebalance::Revoke(&partitions(&[0, 1])),
            // Simulate cooperative rebalances, which assign or revoke only the partitions that
            // move.
            Rebalance::Assign(&partitions(&[2])),
            Rebalance::Assign(&partitions(&[3])),
            Rebalance::Revoke(&partitions(&[2])),
            Rebalance::Error(KafkaError::Rebalance(RDKafkaErrorCode::Fail)),
        ] {
            assignments.post_rebalance(&consumer, &rebalance);
        }
        let expected = [vec![0, 1], vec![], vec![2], vec![2, 3], vec![3], vec![]];
        assert_eq!(*lock(&assignments.changes), expected);
    }
}
