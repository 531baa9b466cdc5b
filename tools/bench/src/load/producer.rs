//! The producer of a load: one thread that sends unthrottled or at a fixed rate, and counts
//! deliveries.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use admin_client::Bootstrap;
use anyhow::{Context, Result, bail};
use hdrhistogram::Histogram;
use lab::client::{self, Settings};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{
    BaseProducer, BaseRecord, DeliveryResult, Producer as _, ProducerContext, PurgeConfig,
};
use rdkafka::{ClientContext, Message};
use util::locks;

use super::consumer::{SharedState, latency_histogram};
use super::payload::{ValueGenerator, ValueHeader};
use super::{LoadSpec, SendRate};
use crate::pages::PrefaultedPages;

/// The number of records between two checks of the delivery reports and the clock.
const RECORDS_BETWEEN_LOOKS: u64 = 64;

/// The longest sleep of a paced producer, so that it keeps polling for delivery reports.
const SLEEP_MAX: Duration = Duration::from_millis(5);

/// The poll interval while a transaction commit waits for outstanding acknowledgements. The client
/// library's own flush waits in steps of 100 ms.
const COMMIT_POLL_INTERVAL: Duration = Duration::from_micros(50);

/// How long a producer pauses when it waits for acknowledgements.
const PAUSE: Duration = Duration::from_micros(500);

/// Counts the delivery reports.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeliveryContext(Arc<DeliveryCounts>);

#[derive(Debug, Default)]
struct DeliveryCounts {
    acknowledged: AtomicU64,
    failed: AtomicU64,
    first_failure: OnceLock<String>,
    latencies: OnceLock<(Arc<SharedState>, Mutex<Histogram<u64>>)>,
}

impl DeliveryCounts {
    fn record_latency(&self, message: &impl Message) {
        if let Some((shared, latencies)) = self.latencies.get()
            && let Some(header) = message.payload().and_then(ValueHeader::read)
            && header.intended_us >= shared.latency_from_us.load(Ordering::Relaxed)
        {
            let latency_us = shared.now_us().saturating_sub(header.intended_us);
            locks::strict::lock(latencies).saturating_record(latency_us);
        }
    }
}

impl ClientContext for DeliveryContext {}

impl ProducerContext for DeliveryContext {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        match result {
            Ok(message) => {
                self.0.record_latency(message);
                self.0.acknowledged.fetch_add(1, Ordering::Relaxed)
            }
            Err((error, _)) => {
                self.0.first_failure.get_or_init(|| error.to_string());
                self.0.failed.fetch_add(1, Ordering::Relaxed)
            }
        };
    }
}

impl DeliveryContext {
    /// Processes the delivery reports that have arrived, or sleeps for `pause` if there are none.
    /// Polling with a timeout instead would busy-wait for the last millisecond and take a core from
    /// the cluster.
    fn poll_or_sleep(&self, producer: &BaseProducer<Self>, pause: Duration) {
        if !self.poll_reports(producer) {
            thread::sleep(pause);
        }
    }

    /// Polls all pending delivery reports. Returns whether any record was acknowledged.
    fn poll_reports(&self, producer: &BaseProducer<Self>) -> bool {
        let acknowledged = || self.0.acknowledged.load(Ordering::Relaxed);
        let first = acknowledged();
        loop {
            let before = acknowledged();
            producer.poll(Duration::ZERO);
            if acknowledged() == before {
                return before > first;
            }
        }
    }

    /// Fails if a delivery has failed or the load was cancelled.
    fn fail_if_undelivered_or_cancelled(&self, sent: u64, shared: &SharedState) -> Result<()> {
        if shared.is_cancelled() {
            bail!("interrupted");
        }
        match self.0.failed.load(Ordering::Relaxed) {
            0 => Ok(()),
            failed => bail!(
                "{failed} of {sent} records were not acknowledged: {}",
                self.0.first_failure.get().map_or("unknown", String::as_str)
            ),
        }
    }
}

/// The benchmark's librdkafka producer, with its counts of sent records and commits.
pub(crate) struct Producer {
    producer: BaseProducer<DeliveryContext>,
    deliveries: DeliveryContext,
    topic: String,
    partitions: u64,
    run: u64,
    values: ValueGenerator,
    sent: u64,
    is_transactional: bool,
    commits: u64,
}

/// The producer settings that override librdkafka's defaults.
pub(crate) fn settings(load: &LoadSpec) -> Settings {
    let mut settings = load.batching.settings();
    settings.extend([
        ("acks", "all".to_owned()),
        ("enable.idempotence", "true".to_owned()),
        ("message.timeout.ms", super::DELIVERY_TIMEOUT.as_millis().to_string()),
        // Use a short retry backoff, because Kafka may be slow to report a new partition's leader.
        // Janus gets the same setting for a fair comparison.
        ("retry.backoff.ms", "50".to_owned()),
        ("retry.backoff.max.ms", "250".to_owned()),
        ("compression.type", load.compression_type().to_owned()),
    ]);
    if load.commit_interval.is_some() {
        settings.push(("transactional.id", "bench".to_owned()));
        settings.push(("transaction.timeout.ms", super::DELIVERY_TIMEOUT.as_millis().to_string()));
    }
    settings.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

impl Producer {
    pub(crate) fn new(
        load: &LoadSpec,
        bootstrap: &Bootstrap,
        topic: &str,
        run: u64,
    ) -> Result<Self> {
        let deliveries = DeliveryContext::default();
        let producer: BaseProducer<DeliveryContext> = client::config(bootstrap, &settings(load))
            .create_with_context(deliveries.clone())
            .context("cannot create a Kafka producer")?;
        let is_transactional = load.commit_interval.is_some();
        if is_transactional {
            producer
                .init_transactions(super::DELIVERY_TIMEOUT)
                .context("cannot initialize transactions")?;
            producer.begin_transaction().context("cannot begin a transaction")?;
        }
        Ok(Self {
            is_transactional,
            commits: 0,
            producer,
            deliveries,
            topic: topic.to_owned(),
            partitions: load.partitions as u64,
            run,
            values: ValueGenerator::new(load.value_bytes),
            sent: 0,
        })
    }

    /// Switches to another topic and resets the counters. Call it after [`Self::wait_for_deliveries`].
    pub(crate) fn switch_topic(&mut self, topic: &str, partitions: i32) {
        self.topic = topic.to_owned();
        self.partitions = partitions as u64;
        self.sent = 0;
        self.deliveries.0.acknowledged.store(0, Ordering::Relaxed);
    }

    /// The records passed to librdkafka so far.
    pub(crate) fn sent(&self) -> u64 {
        self.sent
    }

    pub(crate) fn commits(&self) -> u64 {
        self.commits
    }

    /// Starts recording acknowledgement latencies. Delivery reports are polled when the next record
    /// is due, so each latency includes up to one send interval.
    pub(crate) fn record_ack_latencies(&self, shared: &Arc<SharedState>) {
        self.deliveries
            .0
            .latencies
            .get_or_init(|| (shared.clone(), Mutex::new(latency_histogram())));
    }

    pub(crate) fn ack_latency_histogram(&self) -> Histogram<u64> {
        let latencies = self.deliveries.0.latencies.get();
        latencies.map_or_else(latency_histogram, |(_, it)| locks::strict::lock(it).clone())
    }

    pub(crate) fn send_to_each_partition(&mut self, shared: &SharedState) -> Result<()> {
        for _ in 0..self.partitions {
            self.send_next_record(shared.now_us(), shared)?;
        }
        Ok(())
    }

    /// Sends until the load's record limit or time limit is reached.
    pub(crate) fn send_load(
        &mut self,
        load: &LoadSpec,
        pages: &mut PrefaultedPages,
        shared: &SharedState,
    ) -> Result<()> {
        let limit = Duration::from_secs(load.seconds_max);
        match load.pace {
            SendRate::FlatOut => self.send_unthrottled(load, limit, pages, shared),
            SendRate::PerSecond(rate) => {
                let records = load.records_max.min(u64::from(rate) * load.seconds_max);
                self.send_at_fixed_rate(rate, records, shared)
            }
        }
    }

    fn send_unthrottled(
        &mut self,
        load: &LoadSpec,
        limit: Duration,
        pages: &mut PrefaultedPages,
        shared: &SharedState,
    ) -> Result<()> {
        let begin = Instant::now();
        let mut last_commit = begin;
        for number in 0..load.records_max {
            if number > 0 && load.commit_interval.is_some_and(|it| last_commit.elapsed() >= it) {
                let started = Instant::now();
                self.flush_and_commit(shared)?;
                // Measure the commit interval from the start of the commit that just finished, to
                // keep a fixed rate. If that commit took longer than the interval, measure from
                // now.
                last_commit = if Some(started.elapsed()) < load.commit_interval {
                    started
                } else {
                    Instant::now()
                };
            }
            self.send_next_record(shared.now_us(), shared)?;
            if number % RECORDS_BETWEEN_LOOKS == 0 {
                self.producer.poll(Duration::ZERO);
                pages
                    .release_for_sent_bytes(number * load.value_bytes as u64)
                    .context("cannot free memory")?;
                if begin.elapsed() > limit {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Sends at a fixed rate. A record that is sent late still carries its scheduled send time, so
    /// that latencies do not suffer from coordinated omission.
    fn send_at_fixed_rate(&mut self, rate: u32, records: u64, shared: &SharedState) -> Result<()> {
        let interval_us = 1e6 / f64::from(rate);
        let first_us = shared.now_us() as f64;
        for number in 0..records {
            let intended_us = (first_us + number as f64 * interval_us) as u64;
            loop {
                let now_us = shared.now_us();
                if now_us >= intended_us {
                    break;
                }
                self.deliveries.poll_reports(&self.producer);
                thread::sleep(Duration::from_micros(intended_us - now_us).min(SLEEP_MAX));
            }
            self.send_next_record(intended_us, shared)?;
        }
        Ok(())
    }

    fn send_next_record(&mut self, intended_us: u64, shared: &SharedState) -> Result<()> {
        let partition = (self.sent % self.partitions) as i32;
        let sequence = self.sent / self.partitions;
        let header = ValueHeader { run: self.run, sequence, intended_us };
        let value = self.values.value(self.sent, header);
        let mut record =
            BaseRecord::<(), [u8]>::to(&self.topic).partition(partition).payload(value);
        loop {
            match self.producer.send(record) {
                Ok(()) => break,
                Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), back)) => {
                    record = back;
                    self.deliveries.fail_if_undelivered_or_cancelled(self.sent, shared)?;
                    self.deliveries.poll_or_sleep(&self.producer, PAUSE);
                }
                Err((error, _)) => return Err(error).context("cannot send a record"),
            }
        }
        self.sent += 1;
        Ok(())
    }

    /// Makes all records visible: waits for their acknowledgements, and commits if there is a
    /// transaction.
    pub(crate) fn flush_and_commit(&mut self, shared: &SharedState) -> Result<()> {
        if !self.is_transactional {
            return self.wait_for_deliveries(shared);
        }
        while self.producer.in_flight_count() > 0 && !shared.is_cancelled() {
            self.deliveries.poll_or_sleep(&self.producer, COMMIT_POLL_INTERVAL);
        }
        self.wait_for_deliveries(shared)?;
        self.producer
            .commit_transaction(super::DELIVERY_TIMEOUT)
            .context("cannot commit a transaction")?;
        self.commits += 1;
        self.producer.begin_transaction().context("cannot begin a transaction")
    }

    /// Waits for the delivery reports of all sent records. Any failed delivery is an error.
    pub(crate) fn wait_for_deliveries(&self, shared: &SharedState) -> Result<()> {
        let counts = &self.deliveries.0;
        // This loop needs no deadline: librdkafka fails a record after its delivery timeout.
        while counts.acknowledged.load(Ordering::Relaxed) < self.sent {
            self.deliveries.fail_if_undelivered_or_cancelled(self.sent, shared)?;
            self.deliveries.poll_or_sleep(&self.producer, PAUSE);
        }
        self.deliveries.fail_if_undelivered_or_cancelled(self.sent, shared)
    }
}

impl Drop for Producer {
    fn drop(&mut self) {
        // Purge pending records, so that closing the producer of a cancelled load does not block.
        self.producer.purge(PurgeConfig::default().queue().inflight());
    }
}
