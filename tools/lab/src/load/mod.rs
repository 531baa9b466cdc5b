//! A workload that records its full history: paced producers, live readers, a consumer group, and a
//! final read.
//!
//! ```no_run
//! # async fn example() -> anyhow::Result<()> {
//! use lab::load::{LoadOptions, RunningWorkload};
//! let bootstrap = admin_client::Bootstrap::plaintext("localhost:9092");
//! let load = RunningWorkload::start(LoadOptions::new(&bootstrap, "orders")).await?;
//! load.start_phase("kill broker 1");
//! // ... break something, wait ...
//! let report = load.stop_and_check().await?;
//! println!("{}", report.verdict);
//! # Ok(()) }
//! ```
//!
//! Every value is unique and numbered by its producer. The load stops by itself after
//! `records_max` records, which bounds its memory: 40 bytes for each record sent, 16 for each
//! record read, by each reader.

mod commits;
mod evidence;
mod moving;
mod payload;
mod producer;
mod reader;
mod retention;
mod sequences;
pub(crate) mod settings;
mod transactional;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use admin_client::{Bootstrap, Isolation};
use anyhow::{Context, bail, ensure};
use history::{
    ClientAction, FinalReadCoverage, History, InternedPartitionId, MissingRecord, Verdict,
};
use serde::Serialize;
use tokio::task::JoinHandle;
use util::locks::lock;

use crate::client::{self, Settings, TopicSpec};
use crate::final_read::{ReadOutcome, ReadRange};
use crate::gap::{PhaseStalls, StallTracker};
use crate::publisher::{RunClock, SharedStallTracker};

pub use evidence::Acknowledgement;
pub(crate) use moving::{MovedClients, PendingMove};
pub use payload::HEADER_BYTES;
pub(crate) use retention::Retention;

use evidence::{ClientHistories, ProducerHistory};
use moving::BeforeMove;
use producer::ProducerTask;
use reader::{ConsumerHistory, ConsumerRole, ReaderTask};
use transactional::TransactionalTask;

/// How long the workload's warm-up waits for the first acknowledgement while the producers are
/// getting errors. After that, the warm-up fails.
const REJECTION_TIMEOUT_US: u64 = 10_000_000;
/// The maximum number of records that a workload sends. The recorded operations for this many
/// records take about 500 MB of memory.
pub const RECORDS_MAX: u64 = 5_000_000;

/// The workload's configuration. [`LoadOptions::new`] gives small defaults.
#[derive(Debug, Clone)]
pub struct LoadOptions {
    /// `HOST:PORT,...` of any Kafka cluster.
    pub bootstrap: Bootstrap,
    /// The topic; created if it is not there.
    pub topic: String,
    /// The partition count, if the topic has to be created.
    pub partitions: i32,
    /// The replication factor of a new topic. `None` means 3, capped at the number of brokers.
    pub replication_factor: Option<i32>,
    /// The topic configs, if the topic has to be created.
    pub topic_config: Settings,
    /// Records per second, across all producers.
    pub rate: u32,
    /// The most unacknowledged records of a partition. A non-transactional producer skips the
    /// records that are due while the window is full, so a slow cluster lowers the rate instead of
    /// building a backlog. Measurements of outages need `None`.
    pub window: Option<usize>,
    /// Bytes of a record's value, at least [`HEADER_BYTES`].
    pub value_bytes: usize,
    /// The number of producers.
    pub producers: usize,
    /// Makes the producers transactional: each ends a transaction at this interval.
    pub transaction_interval: Option<Duration>,
    /// The number of standalone consumers, each of which reads every partition during the run.
    pub readers: usize,
    /// The number of members in the workload's consumer group.
    pub group_members: usize,
    /// Settings of all clients; see [`client::fast_failover_settings`].
    pub client: Settings,
    /// The librdkafka properties that apply only to producers.
    pub producer: Settings,
    /// Property overrides for all consumers, except the one that reads the topic back at the end.
    pub consumer: Settings,
    /// The workload stops after sending this many records.
    pub records_max: u64,
    /// How long a record may take to be acknowledged before its outcome counts as unknown.
    pub delivery_timeout_ms: u32,
    /// How long consumers may take to reach the log end after the producers have stopped.
    pub final_read_timeout_ms: u32,
}

impl LoadOptions {
    /// The defaults: 1000 records of 100 bytes per second, two producers, one standalone consumer
    /// and two group members.
    pub fn new(bootstrap: &Bootstrap, topic: &str) -> LoadOptions {
        LoadOptions {
            bootstrap: bootstrap.clone(),
            topic: topic.to_owned(),
            partitions: 6,
            replication_factor: None,
            topic_config: Settings::new(),
            rate: 1000,
            window: None,
            value_bytes: 100,
            producers: 2,
            transaction_interval: None,
            readers: 1,
            group_members: 2,
            client: client::fast_failover_settings(3000),
            producer: Settings::new(),
            consumer: Settings::new(),
            records_max: RECORDS_MAX,
            delivery_timeout_ms: 60_000,
            final_read_timeout_ms: 60_000,
        }
    }
}

/// A running workload. Dropping it stops its clients.
pub struct RunningWorkload {
    options: LoadOptions,
    run: SharedLoadState,
    first_offsets: BTreeMap<i32, i64>,
    clients: Clients,
    before_move: BeforeMove,
    retention: Retention,
    /// The time at which the warm-up ended. Consumer group rebalances before this time are not
    /// counted in the report.
    steady_since: Instant,
}

/// The producers and consumers of one cluster.
struct Clients {
    producers: Vec<JoinHandle<anyhow::Result<()>>>,
    readers: Vec<JoinHandle<anyhow::Result<ConsumerHistory>>>,
    _guard: StopWhenDropped,
}

impl Clients {
    /// The standalone consumers start at `first_offsets`.
    async fn start(
        options: &LoadOptions,
        run: &SharedLoadState,
        first_offsets: &BTreeMap<i32, i64>,
    ) -> anyhow::Result<Self> {
        let guard = StopWhenDropped(run.clone());
        let roles = (0..options.readers)
            .map(|index| ConsumerRole::Reader { first_offsets: first_offsets.clone(), index })
            .chain((0..options.group_members).map(|index| ConsumerRole::Member { index }));
        let mut readers = Vec::new();
        for role in roles {
            let task = ReaderTask::new(options, run.clone(), role)?;
            readers.push(tokio::task::spawn_blocking(move || task.run()));
        }
        let mut producers = Vec::new();
        let first = if run.has_moved { options.producers } else { 0 };
        for index in first..first + options.producers {
            producers.push(match options.transaction_interval {
                Some(interval) => tokio::spawn(
                    TransactionalTask::new(options, run.clone(), index).await?.run(interval),
                ),
                None => tokio::spawn(ProducerTask::new(options, run.clone(), index)?.run()),
            });
        }
        Ok(Self { producers, readers, _guard: guard })
    }
}

/// Stops all clients on drop, without waiting for pending records.
struct StopWhenDropped(SharedLoadState);

impl Drop for StopWhenDropped {
    fn drop(&mut self) {
        self.0.abandon();
    }
}

#[derive(Clone)]
struct SharedLoadState {
    id: u64,
    clock: RunClock,
    partitions: i32,
    write_gaps: SharedStallTracker,
    read_gaps: SharedStallTracker,
    /// The tracker of the consumer group's read stalls. `None` if the workload has no consumer
    /// group.
    group_gaps: Option<SharedStallTracker>,
    /// The consumers that have received a record since their assignment last changed.
    reading: Arc<Mutex<BTreeSet<u32>>>,
    /// The second half is for the producers that start after a move to a standby.
    sends: Arc<Vec<Mutex<ProducerHistory>>>,
    /// Whether the clients are those on the standby.
    has_moved: bool,
    /// One more than the highest offset that any member of the group received, per partition.
    group_positions: Arc<Mutex<BTreeMap<i32, i64>>>,
    stop_sending: Arc<AtomicBool>,
    stop_reading: Arc<AtomicBool>,
    /// Tells clients to stop waiting, because the `RunningWorkload` was dropped or its topic no longer exists.
    abandoned: Arc<AtomicBool>,
}

impl SharedLoadState {
    fn abandon(&self) {
        for word in [&self.abandoned, &self.stop_sending, &self.stop_reading] {
            word.store(true, Ordering::Relaxed);
        }
    }

    fn consumer_stall_trackers(&self) -> impl Iterator<Item = &SharedStallTracker> {
        self.group_gaps.iter().chain([&self.read_gaps])
    }
}

/// The final results of a workload.
#[derive(Debug, Serialize)]
pub struct LoadReport {
    /// The consistency checker's result: pass, fail or unknown, with the anomalies found.
    pub verdict: Verdict,
    /// The acknowledged records that a standby may have lacked when the clients moved to it. For the
    /// checker, their outcome is unknown.
    #[serde(skip)]
    pub at_risk: u64,
    /// Those of them that the standby does lack.
    #[serde(skip)]
    pub not_copied: Vec<MissingRecord>,
    /// The number of records passed to the producers.
    pub sent: u64,
    /// True if the workload stopped early because it had sent `records_max` records.
    pub cut_off: bool,
    /// The longest write stall of each phase: warm-up, steady state, then one phase per fault.
    pub write_gaps: Vec<PhaseStalls>,
    /// The longest read stall of each phase, from a record's scheduled send time until the first
    /// standalone consumer received it.
    pub read_gaps: Vec<PhaseStalls>,
    /// The consumer group's longest stall in each measurement phase, from a record's scheduled send
    /// time until any member received it. Empty without a group.
    pub group_gaps: Vec<PhaseStalls>,
    /// The highest number of rebalances that any one group member took part in after the warm-up.
    pub rebalances: u64,
    /// The number of records that the consumer group received more than once.
    pub redelivered: u64,
    /// The number of consumed records that were ignored because an earlier run had produced them to
    /// the same topic.
    pub of_other_runs: u64,
    /// Whether the end-of-run verification read reached the end of every partition.
    pub final_read_complete: bool,
    /// One error message for each producer that stopped with a fatal error.
    pub stopped: Vec<String>,
    /// Warnings that the topic could not be read back to its end, or that a consumer stopped early.
    pub remarks: Vec<String>,
    /// The error of a producer's first failed delivery.
    #[serde(skip)]
    pub delivery_error: Option<String>,
    /// The librdkafka settings of the workload's clients. They are reported because they affect the
    /// length of every measured stall.
    pub client: Settings,
    /// Every acknowledgement, in the order of its arrival.
    #[serde(skip)]
    pub acknowledgements: Vec<Acknowledgement>,
    /// The producers' timeouts and connection failures, with their times.
    #[serde(skip)]
    pub producer_errors: Vec<(u64, String)>,
    /// The client operations that the checker verified.
    #[serde(skip)]
    pub history: History,
}

impl RunningWorkload {
    /// Creates the topic if it is missing, and starts the consumers and producers in the
    /// background. Returns once every partition has acknowledged a record.
    pub async fn start(options: LoadOptions) -> anyhow::Result<RunningWorkload> {
        ensure!(options.rate > 0, "the workload rate must be at least 1 record per second");
        ensure!(options.producers > 0, "the workload requires at least 1 producer");
        ensure!(
            options.value_bytes >= HEADER_BYTES,
            "the record size must be at least {HEADER_BYTES} bytes, but is {}",
            options.value_bytes
        );
        let topic = TopicSpec {
            name: options.topic.clone(),
            partitions: options.partitions,
            replication_factor: options.replication_factor,
            config: options.topic_config.clone(),
        };
        let counts = client::ensure_topics(&options.bootstrap, &[topic]).await?;
        let partitions = counts[0];
        let first_offsets = client::log_end_offsets(
            &options.bootstrap,
            &options.topic,
            partitions,
            Isolation::Committed,
        )
        .await?;

        let unix = util::clock::unix_time();
        let gaps = || Arc::new(Mutex::new(StallTracker::new(partitions as usize)));
        let mut sends = Vec::new();
        sends.resize_with(2 * options.producers, || Mutex::new(ProducerHistory::default()));
        let run = SharedLoadState {
            id: unix.as_nanos() as u64 ^ u64::from(std::process::id()).rotate_left(48),
            clock: RunClock::start(),
            partitions,
            write_gaps: gaps(),
            read_gaps: gaps(),
            group_gaps: (options.group_members > 0).then(gaps),
            reading: Arc::default(),
            sends: Arc::new(sends),
            has_moved: false,
            group_positions: Arc::default(),
            stop_sending: Arc::default(),
            stop_reading: Arc::default(),
            abandoned: Arc::default(),
        };
        let clients = Clients::start(&options, &run, &first_offsets).await?;
        let load = RunningWorkload {
            options,
            run,
            first_offsets,
            clients,
            before_move: BeforeMove::default(),
            retention: Retention::default(),
            steady_since: Instant::now(),
        };
        load.wait_for_first_acks().await?;
        Ok(load)
    }

    async fn wait_for_first_acks(&self) -> anyhow::Result<()> {
        let answered = || lock(&self.run.write_gaps).all_partitions_acked_in_phase();
        let limit_us = u64::from(self.options.delivery_timeout_ms) * 1000;
        while !answered() && self.run.clock.now_us() < limit_us {
            if self.run.clock.now_us() > REJECTION_TIMEOUT_US
                && self.acknowledged_count() == 0
                && let Some(error) =
                    self.run.sends.iter().find_map(|it| lock(it).first_error.clone())
            {
                bail!(
                    "{} rejects the workload's records, which have no keys: {error}; check the \
                     settings of the topic and the producers",
                    self.options.topic
                );
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        if !answered() {
            bail!(
                "a partition of {} acknowledged no records in {} s; check that all brokers are \
                 running and that every partition has a leader",
                self.options.topic,
                limit_us / 1_000_000
            );
        }
        self.start_phase("steady");
        Ok(())
    }

    /// Waits until every consumer has received a record, and the consumer group has received a
    /// record from every partition.
    pub(crate) async fn wait_for_steady_consumers(&mut self) -> anyhow::Result<()> {
        let LoadOptions { readers, group_members, final_read_timeout_ms, .. } = self.options;
        let expected = readers + group_members.min(self.run.partitions as usize);
        let deadline = Instant::now() + Duration::from_millis(final_read_timeout_ms.into());
        loop {
            let reading = lock(&self.run.reading).len();
            if expected <= reading
                && self
                    .run
                    .consumer_stall_trackers()
                    .all(|it| lock(it).all_partitions_acked_in_phase())
            {
                break;
            }
            ensure!(
                Instant::now() < deadline,
                "the consumers were not steady after {} s ({reading} of {expected} receive records); \
                 check load.consumer and the group coordinator",
                final_read_timeout_ms / 1000
            );
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        // Exclude the records sent before the group formed from the stall measurement, because with
        // `auto.offset.reset=latest` the consumers never receive them.
        self.run.consumer_stall_trackers().for_each(|it| lock(it).discard_all_pending());
        self.steady_since = Instant::now();
        Ok(())
    }

    /// Sets the retention limits that the checker assumes for the topic, so that records that
    /// retention may delete do not count as lost.
    pub(crate) fn set_expected_retention(&mut self, retention: Retention) {
        self.retention = retention;
    }

    /// The monotonic clock that timestamps the workload's sends, acknowledgements and reads.
    pub fn clock(&self) -> RunClock {
        self.run.clock
    }

    /// Starts a new measurement phase. Stalls are attributed to this fault until the next call.
    pub fn start_phase(&self, name: &str) {
        let now_us = self.run.clock.now_us();
        lock(&self.run.write_gaps).start_phase(name, now_us);
        self.run.consumer_stall_trackers().for_each(|it| lock(it).start_phase(name, now_us));
    }

    /// The stall trackers of the producers, the first standalone consumer and the consumer group.
    pub(crate) fn stall_trackers(
        &self,
    ) -> (SharedStallTracker, SharedStallTracker, Option<SharedStallTracker>) {
        (self.run.write_gaps.clone(), self.run.read_gaps.clone(), self.run.group_gaps.clone())
    }

    /// Notifies the clients that the topic no longer exists, so that they stop waiting for it. The
    /// end-of-run read of the topic then returns no records.
    pub(crate) fn mark_topic_deleted(&self) {
        self.run.abandoned.store(true, Ordering::Relaxed);
    }

    /// The longest write stall since the last [`Self::start_phase`], including an ongoing one.
    pub fn longest_write_stall_ms(&self) -> u64 {
        lock(&self.run.write_gaps).longest_stall_in_phase_ms(self.run.clock.now_us())
    }

    /// Whether every partition has acknowledged a record since the last [`Self::start_phase`].
    pub fn all_partitions_acked_in_phase(&self) -> bool {
        lock(&self.run.write_gaps).all_partitions_acked_in_phase()
    }

    /// The time since the oldest unacknowledged record was scheduled, in milliseconds.
    pub fn oldest_unacked_age_ms(&self) -> u64 {
        lock(&self.run.write_gaps).oldest_unacked_age_ms(self.run.clock.now_us())
    }

    pub fn acknowledged_count(&self) -> u64 {
        self.run.sends.iter().map(|log| lock(log).acknowledged).sum()
    }

    /// Stops the producers, waits for pending deliveries, reads the topic to its end and runs the
    /// checker.
    pub async fn stop_and_check(self) -> anyhow::Result<LoadReport> {
        let RunningWorkload {
            options,
            run,
            first_offsets,
            clients: Clients { producers, readers, _guard },
            before_move: BeforeMove { mut logs, at_risk },
            retention,
            steady_since,
        } = self;
        let (mut stopped, mut remarks) = (Vec::new(), Vec::new());
        run.stop_sending.store(true, Ordering::Relaxed);
        for producer in producers {
            if let Err(error) = producer.await.context("a workload producer panicked")? {
                stopped.push(format!("{error:#}"));
            }
        }
        let finish = |gaps: &SharedStallTracker| {
            let gaps =
                std::mem::replace(&mut *lock(gaps), StallTracker::new(run.partitions as usize));
            gaps.finish(run.clock.now_us())
        };
        let write_gaps = finish(&run.write_gaps);

        let settled = match options.transaction_interval {
            Some(_) if !run.abandoned.load(Ordering::Relaxed) => {
                transactional::wait_until_transactions_end(&options, run.partitions).await?
            }
            _ => Vec::new(),
        };
        run.stop_reading.store(true, Ordering::Relaxed);
        for reader in readers {
            logs.push(reader.await.context("a workload consumer panicked")??);
        }
        let read_gaps = finish(&run.read_gaps);
        let group_gaps = run.group_gaps.as_ref().map(finish).unwrap_or_default();
        let rebalances =
            |log: &ConsumerHistory| log.rebalances.iter().filter(|at| steady_since < **at).count();
        let rebalances = logs.iter().map(rebalances).max().unwrap_or(0) as u64;

        let (mut final_log, end) = final_read(&options, &run, &first_offsets, retention).await?;
        let final_read = match &end {
            // If a transaction is still open, treat the end-of-run read as incomplete. The
            // transaction hides later records from a `read_committed` consumer, and they must not
            // be reported as lost.
            ReadOutcome::Complete if settled.iter().any(transactional::has_hanging_transaction) => {
                FinalReadCoverage::Partial
            }
            ReadOutcome::Complete => FinalReadCoverage::Complete,
            ReadOutcome::Partial { partitions, last_error } => {
                remarks.push(format!(
                    "the final read did not reach the end of partitions {partitions:?}{}",
                    last_error.as_ref().map(|error| format!(": {error}")).unwrap_or_default()
                ));
                FinalReadCoverage::Partial
            }
        };
        let not_copied = moving::not_copied(&at_risk, &final_log);
        settled.into_iter().for_each(|it| final_log.push(it));
        logs.push(final_log);
        remarks.extend(logs.iter().flat_map(|log| log.remarks.iter().cloned()));
        let redelivered = evidence::count_redeliveries(&logs);
        let of_other_runs = logs.last().map_or(0, |log| log.of_other_runs);
        let acknowledgements = evidence::take_sorted_acknowledgements(&run);
        let evidence = ClientHistories { topic: &options.topic, run: &run, logs };
        let sent = evidence.sent_count();
        let (mut history, mut verdict) = check(evidence.into_history(), final_read).await?;
        if verdict.duplicated.count > 0 {
            sequences::add(&mut history, &verdict, &options.bootstrap, &options.topic).await;
            (history, verdict) = check(history, final_read).await?;
        }
        Ok(LoadReport {
            verdict,
            at_risk: at_risk.len() as u64,
            not_copied,
            sent,
            cut_off: sent >= options.records_max,
            write_gaps,
            read_gaps,
            group_gaps,
            rebalances,
            redelivered,
            of_other_runs,
            final_read_complete: final_read == FinalReadCoverage::Complete,
            stopped,
            remarks,
            delivery_error: run.sends.iter().find_map(|it| lock(it).first_error.clone()),
            client: options.client,
            acknowledgements,
            producer_errors: run
                .sends
                .iter()
                .flat_map(|it| lock(it).connection_errors.clone())
                .collect(),
            history,
        })
    }
}

async fn check(
    history: History,
    final_read: FinalReadCoverage,
) -> anyhow::Result<(History, Verdict)> {
    let checked = tokio::task::spawn_blocking(move || {
        let verdict = history::check(&history, final_read);
        (history, verdict)
    });
    checked.await.context("the checker crashed")
}

/// Reads everything that is in the topic, from its beginning to its end.
async fn final_read(
    options: &LoadOptions,
    run: &SharedLoadState,
    first_offsets: &BTreeMap<i32, i64>,
    retention: Retention,
) -> anyhow::Result<(ConsumerHistory, ReadOutcome)> {
    let ends = evidence::acknowledged_end_offsets(run);
    let extents: BTreeMap<i32, ReadRange> = first_offsets
        .iter()
        .map(|(partition, first)| {
            let expected_end = ends.get(partition).copied().unwrap_or(*first);
            (*partition, ReadRange { from: None, expected_end })
        })
        .collect();
    let config = client::config(&options.bootstrap, &options.client);
    let topic = options.topic.clone();
    let limit = Duration::from_millis(u64::from(options.final_read_timeout_ms));
    let mut log = ConsumerHistory::new(ConsumerRole::Final, run);
    // Record an assign operation for this consumer even if it reads nothing. The checker assumes
    // that the last consumer in the recorded operations is the one that read the whole topic.
    log.push(ClientAction::Assign(
        first_offsets.keys().map(|partition| *partition as InternedPartitionId).collect(),
    ));
    if run.abandoned.load(Ordering::Relaxed) {
        return Ok((log, ReadOutcome::Complete));
    }
    let read = tokio::task::spawn_blocking(move || {
        let end = crate::final_read::read_topic(config, &topic, &extents, limit, |message| {
            log.record_consumed(message);
        })?;
        log.finish_poll_operation();
        anyhow::Ok((log, end))
    });
    let (mut log, end) = read.await.context("the final read crashed")??;
    if retention.may_delete(run.clock.now_us()) {
        let mut starts =
            client::log_start_offsets(&options.bootstrap, &options.topic, run.partitions).await?;
        evidence::cap_log_starts_by_retention(run, retention, options.value_bytes, &mut starts);
        (0..).zip(starts).for_each(|(key, start)| log.push(ClientAction::LogStart(key, start)));
    }
    Ok((log, end))
}
