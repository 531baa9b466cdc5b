//! Runs one load against one cluster: a producer, a consumer, and a meter for the servers' resource
//! usage.
//!
//! ```text
//!  producer thread ──> topic of its own, 16 partitions, 3 replicas ──> consumer thread ──> guard
//!     meter: from the first record that counts to the last one consumed
//! ```
//!
//! One priming record per partition is produced and consumed before the meter starts, which
//! establishes connections, leaders and consumer positions.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use admin_client::Bootstrap;
use anyhow::{Context, Result, anyhow, bail};
use hdrhistogram::Histogram;

use crate::cluster::ServerProcess;
use crate::machine::{CpuMeter, CpuUsage, servers_and_zookeeper_memory_mb};
use crate::pages::PrefaultedPages;
use crate::probe::{BenchmarkTopic, TopicCleanup};
use crate::scenario::Compression;

pub(crate) mod consumer;
mod guard;
pub(crate) mod payload;
pub(crate) mod producer;

use consumer::{ConsumerResult, SharedState};
use guard::SequenceChecker;
use producer::Producer;

/// The default partition count of a load's topic.
pub(crate) const PARTITIONS: i32 = 16;

/// librdkafka's delivery timeout. A record that exceeds it fails the load.
pub(crate) const DELIVERY_TIMEOUT: Duration = Duration::from_secs(180);

/// How long a consumer waits for the next record when it knows that there are more.
const CONSUMER_TIMEOUT: Duration = Duration::from_secs(30);

/// The timeout for consuming the one record per partition that is sent before the measurement
/// starts.
const OPENING_TIMEOUT: Duration = Duration::from_secs(60);

/// The initial period of a fixed-rate load that is excluded from the latencies.
const LATENCY_SKIPPED: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug)]
pub(crate) enum SendRate {
    /// Unthrottled.
    FlatOut,
    /// At a fixed rate, regardless of the cluster's response times (open loop).
    PerSecond(u32),
}

/// How the producer batches records.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Batching {
    /// Large batches, for maximum throughput.
    Throughput,
    /// Large batches and a short producer queue, which each transaction commit can flush well
    /// within the commit interval.
    ShortQueue,
    /// Records are sent immediately, without lingering.
    Latency,
    /// No batching: each Produce request carries exactly one record.
    OneRecord,
}

/// The parameters of a load: one produce and consume workload on one topic.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LoadSpec {
    pub value_bytes: usize,
    pub partitions: i32,
    /// Further partitions, which the consumer reads but the producer leaves empty.
    pub idle_partitions: i32,
    pub compression: Compression,
    pub pace: SendRate,
    pub batching: Batching,
    /// The interval between transaction commits. Zero commits each record, and `None` disables
    /// transactions.
    pub commit_interval: Option<Duration>,
    /// The load ends after this many records or after `seconds_max`, whichever comes first.
    pub records_max: u64,
    /// The time limit of the load.
    pub seconds_max: u64,
    /// Topic configs for this workload, in addition to those that all benchmark topics have.
    pub topic_settings: &'static [(&'static str, &'static str)],
    pub afterwards: TopicCleanup,
}

/// The results and resource usage of one load.
#[derive(Debug)]
pub(crate) struct LoadResult {
    /// The number of records that were acknowledged and consumed during the measurement.
    pub records: u64,
    pub bytes: u64,
    pub commits: u64,
    pub usage: CpuUsage,
    /// The memory in MB at the end of the workload, as (brokers and controllers, ZooKeeper).
    pub memory_mb: (f64, f64),
    /// End-to-end latency from the scheduled send time. Empty for an unthrottled load.
    pub latency_us: Histogram<u64>,
    /// Latency from the scheduled send time to the acknowledgement.
    pub acknowledgement_us: Histogram<u64>,
    /// The run ID in this load's records, which [`LoadSpec::measure_reread`] needs to verify them.
    run: u64,
}

impl Batching {
    fn settings(self) -> Vec<(&'static str, String)> {
        let (linger_ms, records, bytes, queue_records) = match self {
            Self::Throughput => (5, 10_000, 131_072, 500_000),
            Self::ShortQueue => (5, 10_000, 131_072, 8_192),
            Self::Latency => (0, 10_000, 131_072, 500_000),
            // Keep the producer's queue short, because a longer one would only add queueing delay.
            Self::OneRecord => (0, 1, 131_072, 100),
        };
        vec![
            ("linger.ms", linger_ms.to_string()),
            ("batch.num.messages", records.to_string()),
            ("batch.size", bytes.to_string()),
            ("queue.buffering.max.messages", queue_records.to_string()),
            ("queue.buffering.max.kbytes", "65536".to_owned()),
        ]
    }
}

impl LoadSpec {
    pub(crate) fn compression_type(&self) -> &'static str {
        match self.compression {
            Compression::Plain => "none",
            Compression::Lz4 => "lz4",
            Compression::Zstd => "zstd",
        }
    }

    pub(crate) async fn run_on_new_topic(
        &self,
        bootstrap: &Bootstrap,
        servers: Vec<ServerProcess>,
    ) -> Result<LoadResult> {
        let topic = self.create_topic(bootstrap).await?;
        flush_dirty_pages().await?;
        let outcome = self.run_on_topic(&topic, servers).await;
        let left = topic.clean_up_and_settle(self.afterwards).await;
        let outcome = outcome?;
        left.map(|()| outcome)
    }

    pub(crate) async fn create_topic(&self, bootstrap: &Bootstrap) -> Result<BenchmarkTopic> {
        BenchmarkTopic::create(
            bootstrap,
            &unique_topic_name(),
            self.partitions + self.idle_partitions,
            self.topic_settings,
        )
        .await
    }

    /// Runs the load on an empty topic.
    pub(crate) async fn run_on_topic(
        &self,
        topic: &BenchmarkTopic,
        servers: Vec<ServerProcess>,
    ) -> Result<LoadResult> {
        let load = *self;
        topic
            .run_blocking(move |bootstrap, topic, cancelled| {
                load.produce_consume_and_measure(bootstrap, topic, servers, cancelled)
            })
            .await
    }

    /// Measures a new consumer that reads everything that this load has written.
    pub(crate) async fn measure_reread(
        &self,
        topic: &BenchmarkTopic,
        written: &LoadResult,
        servers: Vec<ServerProcess>,
    ) -> Result<CpuUsage> {
        let (partitions, run) = (self.partitions, written.run);
        let records = written.records + partitions as u64;
        let read = topic.run_blocking(move |bootstrap, topic, cancelled| {
            let shared = Arc::new(SharedState::new(cancelled));
            let meter = CpuMeter::start(servers)?;
            ConsumerThread::start(bootstrap, topic, partitions, run, &shared)?
                .finish_and_verify(records, &shared)?;
            meter.read()
        });
        read.await
    }

    fn produce_consume_and_measure(
        &self,
        bootstrap: &Bootstrap,
        topic: &str,
        servers: Vec<ServerProcess>,
        cancelled: Arc<AtomicBool>,
    ) -> Result<LoadResult> {
        let bytes = self.records_max.checked_mul(self.value_bytes as u64);
        // Pre-fault memory for the brokers' page cache, to keep page faults out of the measurement.
        // `bytes` is `None` for a workload without a record limit, which gets no such memory.
        let mut pages =
            PrefaultedPages::new(bytes.unwrap_or(0)).context("cannot reserve memory")?;
        let run = new_run_id();
        let shared = Arc::new(SharedState::new(cancelled));
        let reader = ConsumerThread::start(
            bootstrap,
            topic,
            self.partitions + self.idle_partitions,
            run,
            &shared,
        )?;
        let mut producer = Producer::new(self, bootstrap, topic, run)?;
        producer.send_to_each_partition(&shared)?;
        producer.flush_and_commit(&shared)?;
        reader.wait_until_received(producer.sent(), &shared)?;

        let (opening, opening_commits) = (producer.sent(), producer.commits());
        if let SendRate::PerSecond(_) = self.pace {
            let from_us = shared.now_us() + LATENCY_SKIPPED.as_micros() as u64;
            shared.latency_from_us.store(from_us, Ordering::Relaxed);
            producer.record_ack_latencies(&shared);
        }
        let meter = CpuMeter::start(servers.clone())?;
        producer.send_load(self, &mut pages, &shared)?;
        let memory_mb = servers_and_zookeeper_memory_mb(&servers)?;
        producer.flush_and_commit(&shared)?;
        let received = reader.finish_and_verify(producer.sent(), &shared)?;
        let usage = meter.read()?;
        let records = producer.sent() - opening;
        Ok(LoadResult {
            records,
            bytes: records * self.value_bytes as u64,
            commits: producer.commits() - opening_commits,
            usage,
            memory_mb,
            latency_us: received.latency_us,
            acknowledgement_us: producer.ack_latency_histogram(),
            run,
        })
    }
}

pub(crate) struct ConsumerThread {
    result: mpsc::Receiver<Result<ConsumerResult>>,
}

impl ConsumerThread {
    pub(crate) fn start(
        bootstrap: &Bootstrap,
        topic: &str,
        partitions: i32,
        run: u64,
        shared: &Arc<SharedState>,
    ) -> Result<Self> {
        let consumer = consumer::assigned_consumer(bootstrap, topic, partitions)?;
        let (sender, result) = mpsc::sync_channel(1);
        let shared = Arc::clone(shared);
        thread::Builder::new()
            .name("consumer".into())
            .spawn(move || {
                let guard = SequenceChecker::new(run, partitions);
                let received =
                    consumer::consume_and_verify(&consumer, guard, &shared, CONSUMER_TIMEOUT);
                // Ignore a send error: the receiver is gone if the load was cancelled.
                let _ = sender.send(received);
            })
            .context("cannot start the consumer's thread")?;
        Ok(Self { result })
    }

    fn wait_until_received(&self, records: u64, shared: &SharedState) -> Result<()> {
        let deadline = Instant::now() + OPENING_TIMEOUT;
        while shared.received.load(Ordering::Relaxed) < records {
            if Instant::now() > deadline {
                bail!("the first records were not consumed within {OPENING_TIMEOUT:?}");
            }
            match self.result.recv_timeout(Duration::from_millis(5)) {
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                Ok(Err(error)) => return Err(error),
                Ok(Ok(_)) | Err(_) => bail!("the consumer exited before the workload started"),
            }
        }
        Ok(())
    }

    /// Waits until the consumer has read `records` records. Fails if any were lost, duplicated or
    /// reordered.
    pub(crate) fn finish_and_verify(
        self,
        records: u64,
        shared: &SharedState,
    ) -> Result<ConsumerResult> {
        shared.expected.store(records, Ordering::Relaxed);
        let received = self.result.recv().map_err(|_| anyhow!("the consumer crashed"))??;
        if shared.is_cancelled() {
            bail!("interrupted");
        }
        match received.guard.describe_violations(records) {
            Some(complaint) => bail!("record verification failed: {complaint}"),
            None => Ok(received),
        }
    }
}

pub(crate) fn quantile_ms(latency_us: &Histogram<u64>, quantile: f64) -> f64 {
    latency_us.value_at_quantile(quantile) as f64 / 1e3
}

/// Flushes all dirty pages to disk, so that writeback from an earlier workload does not affect the
/// next measurement.
pub(crate) async fn flush_dirty_pages() -> Result<()> {
    Ok(tokio::task::spawn_blocking(rustix::fs::sync).await?)
}

/// A topic name that is unique within this process.
pub(crate) fn unique_topic_name() -> String {
    static NUMBER: AtomicU32 = AtomicU32::new(0);
    format!("bench-{}", NUMBER.fetch_add(1, Ordering::Relaxed))
}

/// A run ID that is unique within this process.
pub(crate) fn new_run_id() -> u64 {
    static NUMBER: AtomicU64 = AtomicU64::new(1);
    NUMBER.fetch_add(1, Ordering::Relaxed)
}
