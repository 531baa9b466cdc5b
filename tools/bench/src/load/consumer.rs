//! The benchmark's consumer. It reads every partition from the beginning, and checks for lost,
//! duplicated and reordered records.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use admin_client::Bootstrap;
use anyhow::{Context, Result};
use hdrhistogram::Histogram;
use lab::client::{self, Settings};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::Message;
use rdkafka::{Offset, TopicPartitionList};

use super::guard::SequenceChecker;

const POLL_TIMEOUT: Duration = Duration::from_millis(100);

/// The latency histogram covers up to ten minutes, with three significant digits.
const LATENCY_US_MAX: u64 = 600_000_000;

/// State shared by the producer and consumer threads of one benchmark workload.
#[derive(Debug)]
pub(crate) struct SharedState {
    /// The origin of all scheduled send times.
    pub begin: Instant,
    /// Records that the consumer has seen.
    pub received: AtomicU64,
    /// The number of records to consume. `u64::MAX` until the producer has finished.
    pub expected: AtomicU64,
    /// Records whose scheduled send time is before this (microseconds since `begin`) are verified,
    /// but excluded from the latency histogram.
    pub latency_from_us: AtomicU64,
    /// Set when the workload is cancelled by dropping its future, so that its threads stop.
    pub cancelled: Arc<AtomicBool>,
}

impl SharedState {
    pub(crate) fn new(cancelled: Arc<AtomicBool>) -> Self {
        Self {
            begin: Instant::now(),
            received: AtomicU64::new(0),
            expected: AtomicU64::new(u64::MAX),
            latency_from_us: AtomicU64::new(u64::MAX),
            cancelled,
        }
    }

    pub(crate) fn now_us(&self) -> u64 {
        self.begin.elapsed().as_micros() as u64
    }

    pub(crate) fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::Relaxed)
    }
}

/// The consumer's results for one workload: its sequence check and its latencies.
#[derive(Debug)]
pub(crate) struct ConsumerResult {
    pub guard: SequenceChecker,
    pub latency_us: Histogram<u64>,
}

pub(super) fn latency_histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_US_MAX, 3).expect("the bounds are constant")
}

/// The consumer settings that override librdkafka's defaults.
pub(crate) fn settings() -> Settings {
    [
        ("enable.auto.commit", "false"),
        ("auto.offset.reset", "earliest"),
        // By default a consumer with a full queue backs off for a second, so once it fell behind,
        // the benchmark would measure the client.
        ("fetch.queue.backoff.ms", "10"),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .into()
}

/// Creates a consumer that is assigned all partitions of a topic, from the beginning.
pub(crate) fn assigned_consumer(
    bootstrap: &Bootstrap,
    topic: &str,
    partitions: i32,
) -> Result<BaseConsumer> {
    let mut config = client::config(bootstrap, &settings());
    // librdkafka requires a group ID even with manual assignment.
    config.set("group.id", "bench");
    let consumer: BaseConsumer = config.create().context("cannot create a Kafka consumer")?;
    let mut list = TopicPartitionList::new();
    for partition in 0..partitions {
        list.add_partition_offset(topic, partition, Offset::Beginning)?;
    }
    consumer.assign(&list).context("cannot assign partitions")?;
    Ok(consumer)
}

/// Consumes until all expected records have arrived. After the producer has finished, gives up if
/// no record arrives for `time_limit`.
pub(crate) fn consume_and_verify(
    consumer: &BaseConsumer,
    mut guard: SequenceChecker,
    shared: &SharedState,
    time_limit: Duration,
) -> Result<ConsumerResult> {
    let mut latency_us = latency_histogram();
    let mut quiet_since = None;
    let mut last_error = None;
    while guard.received() < shared.expected.load(Ordering::Relaxed) && !shared.is_cancelled() {
        match consumer.poll(POLL_TIMEOUT) {
            Some(Ok(message)) => {
                let header = guard.check_and_count_record(
                    message.partition(),
                    message.payload().unwrap_or_default(),
                );
                if let Some(header) = header
                    && header.intended_us >= shared.latency_from_us.load(Ordering::Relaxed)
                {
                    let latency = shared.now_us().saturating_sub(header.intended_us);
                    latency_us.saturating_record(latency);
                }
                shared.received.store(guard.received(), Ordering::Relaxed);
                quiet_since = None;
                continue;
            }
            Some(Err(error)) => last_error = Some(error),
            None => {}
        }
        let known = shared.expected.load(Ordering::Relaxed) != u64::MAX;
        let since = quiet_since.get_or_insert_with(Instant::now);
        if known && since.elapsed() > time_limit {
            break;
        }
    }
    match last_error {
        // librdkafka retries by itself, so an error matters only if no record arrived.
        Some(error) if guard.received() == 0 => {
            Err(error).context("the consumer received no records")
        }
        _ => Ok(ConsumerResult { guard, latency_us }),
    }
}
