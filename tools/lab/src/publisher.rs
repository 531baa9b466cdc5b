//! A producer that sends on a schedule and measures the write stalls that faults cause.
//!
//! Latency counts from the scheduled send time that the caller provides. Delivery reports arrive
//! through a callback on librdkafka's thread, each with the `RecordContext` of its record.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Context;
use rdkafka::ClientContext;
use rdkafka::client::DefaultClientContext;
use rdkafka::config::ClientConfig;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::Message;
use rdkafka::producer::{
    BaseRecord, DeliveryResult, Producer, ProducerContext, PurgeConfig, ThreadedProducer,
};
use util::locks::lock;

use crate::gap::StallTracker;

/// How long to wait when the client's queue is full before trying again.
const FULL_QUEUE_PAUSE: Duration = Duration::from_millis(5);
/// The connection error that stands for the timeout of a Produce request.
pub(crate) const PRODUCE_TIMED_OUT: &str = "gave up on a Produce request that had timed out";
/// The number of connection errors that a producer keeps.
const ERRORS_MAX: usize = 1000;

/// Microseconds since the start of a run, on the monotonic clock.
#[derive(Debug, Clone, Copy)]
pub struct RunClock {
    start: Instant,
    start_unix_us: u64,
}

impl RunClock {
    /// Starts the clock at zero.
    pub fn start() -> RunClock {
        let unix = util::clock::unix_time();
        RunClock { start: Instant::now(), start_unix_us: unix.as_micros() as u64 }
    }

    /// Microseconds since the start of the run.
    pub fn now_us(&self) -> u64 {
        self.start.elapsed().as_micros() as u64
    }

    /// Converts a time on this clock to milliseconds since the Unix epoch.
    pub fn unix_ms(&self, at_us: u64) -> i64 {
        ((self.start_unix_us + at_us) / 1000) as i64
    }

    /// Sleeps until `at_us` on this clock. Returns immediately if that time has passed.
    pub async fn sleep_until(&self, at_us: u64) {
        tokio::time::sleep_until((self.start + Duration::from_micros(at_us)).into()).await;
    }
}

/// The shortest sleep between sends. Records that become due meanwhile are sent in one burst.
const TICK_US: u64 = 2000;

/// The longest sleep between checks of the stop flag while waiting to send a record.
const STOP_CHECK_US: u64 = 100_000;

/// A producer's send times: evenly spaced, and independent of acknowledgements.
#[derive(Debug, Clone, Copy)]
pub struct SendSchedule {
    pub clock: RunClock,
    /// The first record's scheduled send time, in microseconds since the run started.
    pub first_us: f64,
    /// Microseconds between two records.
    pub interval_us: f64,
}

impl SendSchedule {
    /// A record's scheduled send time, in microseconds since the run started.
    pub fn due_us(&self, sequence: u64) -> u64 {
        (self.first_us + self.interval_us * sequence as f64) as u64
    }

    /// Waits until a record's scheduled send time and returns it. Returns `None` once `stop` is
    /// set.
    pub async fn wait_until_due(&self, sequence: u64, stop: &AtomicBool) -> Option<u64> {
        let due_us = self.due_us(sequence);
        loop {
            if stop.load(Ordering::Relaxed) {
                return None;
            }
            let now_us = self.clock.now_us();
            if now_us >= due_us {
                return Some(due_us);
            }
            // Sleep for at least one tick, to avoid a wake-up per record.
            self.clock.sleep_until(due_us.clamp(now_us + TICK_US, now_us + STOP_CHECK_US)).await;
        }
    }
}

/// Per-record context that is passed to the delivery callback.
#[derive(Debug, Clone, Copy)]
pub struct RecordContext {
    /// The caller's ID for the record.
    pub tag: u64,
    /// The index of the record's partition in the stall tracker, `StallTracker`.
    pub slot: usize,
    /// The record's scheduled send time.
    pub intended_us: u64,
}

#[derive(Debug, Clone)]
pub enum DeliveryOutcome {
    /// The record was acknowledged. Holds its offset, or `None` if it was acknowledged only
    /// implicitly, by the response for a later record of the same partition.
    Acknowledged(Option<i64>),
    /// Delivery failed, but the record may still be in the log.
    Unknown(KafkaError),
    /// Delivery failed, and the record is certainly not in the log.
    NotSent(KafkaError),
}

type OnDelivery = Box<dyn Fn(RecordContext, DeliveryOutcome) + Send + Sync>;

/// The stall measurements of a run, shared by all its producers.
pub type SharedStallTracker = Arc<Mutex<StallTracker>>;

struct DeliveryTracker {
    clock: RunClock,
    gaps: SharedStallTracker,
    outstanding: AtomicU64,
    on_delivery: OnDelivery,
    errors: Mutex<Vec<(u64, String)>>,
}

impl DeliveryTracker {
    fn note_error(&self, text: String) {
        let mut errors = lock(&self.errors);
        if errors.len() < ERRORS_MAX {
            errors.push((self.clock.now_us(), text));
        }
    }
}

impl ClientContext for DeliveryTracker {
    fn error(&self, _: KafkaError, reason: &str) {
        // Strip the timings from the message, so that repeated errors have the same text.
        let reason = reason.split(" (after ").next().unwrap_or(reason);
        self.note_error(format!("reported: {reason}"));
    }

    /// librdkafka reports the timeout of a request only in its log.
    fn log(&self, level: RDKafkaLogLevel, facility: &str, message: &str) {
        if facility == "REQTMOUT" && message.contains("ProduceRequest") {
            self.note_error(PRODUCE_TIMED_OUT.into());
        }
        DefaultClientContext.log(level, facility, message);
    }
}

impl ProducerContext for DeliveryTracker {
    type DeliveryOpaque = Box<RecordContext>;

    fn delivery(&self, result: &DeliveryResult<'_>, ticket: Box<RecordContext>) {
        let now_us = self.clock.now_us();
        let delivered = match result {
            Ok(message) => {
                DeliveryOutcome::Acknowledged(Some(message.offset()).filter(|offset| *offset >= 0))
            }
            Err((error, _)) if was_never_sent(error) => DeliveryOutcome::NotSent(error.clone()),
            Err((error, _)) => DeliveryOutcome::Unknown(error.clone()),
        };
        {
            let mut gaps = lock(&self.gaps);
            match delivered {
                DeliveryOutcome::Acknowledged(_) => {
                    gaps.record_ack(ticket.slot, ticket.intended_us, now_us);
                }
                _ => gaps.record_failure(ticket.slot, ticket.intended_us),
            }
        }
        (self.on_delivery)(*ticket, delivered);
        self.outstanding.fetch_sub(1, Ordering::Release);
    }
}

/// Whether the error proves that no broker received the record. Other errors are ambiguous: even a
/// record that expires in the client's queue may have been waiting for a retry.
fn was_never_sent(error: &KafkaError) -> bool {
    error.rdkafka_error_code() == Some(RDKafkaErrorCode::MessageSizeTooLarge)
}

/// A Kafka producer that reports each send and delivery to the stall tracker, `StallTracker`.
pub struct StallTrackingProducer {
    producer: ThreadedProducer<DeliveryTracker>,
}

#[derive(Debug, Clone, Copy)]
pub struct OutgoingRecord<'a> {
    pub topic: &'a str,
    /// The partition. The caller chooses it, because stalls are measured per partition.
    pub partition: i32,
    pub key: Option<&'a [u8]>,
    pub value: &'a [u8],
}

impl StallTrackingProducer {
    /// Creates a producer from a client configuration, forcing idempotence and `acks=all`.
    pub fn new_idempotent(
        mut config: ClientConfig,
        clock: RunClock,
        gaps: SharedStallTracker,
        on_delivery: impl Fn(RecordContext, DeliveryOutcome) + Send + Sync + 'static,
    ) -> anyhow::Result<StallTrackingProducer> {
        config.set("enable.idempotence", "true").set("acks", "all");
        Self::from_config(&config, clock, gaps, on_delivery)
    }

    /// Creates a producer without overriding `acks` or `enable.idempotence`.
    pub(crate) fn from_config(
        config: &ClientConfig,
        clock: RunClock,
        gaps: SharedStallTracker,
        on_delivery: impl Fn(RecordContext, DeliveryOutcome) + Send + Sync + 'static,
    ) -> anyhow::Result<StallTrackingProducer> {
        let context = DeliveryTracker {
            clock,
            gaps,
            outstanding: AtomicU64::new(0),
            on_delivery: Box::new(on_delivery),
            errors: Mutex::default(),
        };
        let mut config = config.clone();
        config.set_log_level(RDKafkaLogLevel::Notice);
        let producer =
            config.create_with_context(context).context("cannot create a Kafka producer")?;
        Ok(StallTrackingProducer { producer })
    }

    /// Hands a record to the client, and waits while the client's queue is full.
    ///
    /// An error is either fatal for the producer or permanent for this record.
    pub async fn send(
        &self,
        outgoing: OutgoingRecord<'_>,
        ticket: RecordContext,
    ) -> Result<(), KafkaError> {
        let context = self.producer.context();
        lock(&context.gaps).record_send(ticket.slot, ticket.intended_us);
        context.outstanding.fetch_add(1, Ordering::Relaxed);
        let mut record: BaseRecord<'_, [u8], [u8], Box<RecordContext>> =
            BaseRecord::with_opaque_to(outgoing.topic, Box::new(ticket))
                .partition(outgoing.partition)
                .payload(outgoing.value)
                .timestamp(context.clock.unix_ms(ticket.intended_us));
        record.key = outgoing.key;
        loop {
            match self.producer.send(record) {
                Ok(()) => return Ok(()),
                Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), same)) => {
                    record = same;
                    tokio::time::sleep(FULL_QUEUE_PAUSE).await;
                }
                Err((error, _)) => {
                    lock(&context.gaps).discard_pending(ticket.slot, ticket.intended_us);
                    context.outstanding.fetch_sub(1, Ordering::Release);
                    return Err(error);
                }
            }
        }
    }

    /// librdkafka's description of the producer's fatal error, if any.
    pub fn fatal_error(&self) -> Option<String> {
        self.producer.client().fatal_error().map(|(_, reason)| reason)
    }

    /// The time and the text of each timeout and connection failure so far.
    pub(crate) fn connection_errors(&self) -> Vec<(u64, String)> {
        lock(&self.producer.context().errors).clone()
    }

    /// The number of records that have no delivery report yet.
    pub fn outstanding(&self) -> u64 {
        self.producer.context().outstanding.load(Ordering::Acquire)
    }

    /// Waits for all delivery reports, and purges the remaining records after `limit`.
    pub async fn flush_or_purge(&self, limit: Duration) {
        let deadline = Instant::now() + limit;
        while self.outstanding() > 0 && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        if self.outstanding() > 0 {
            self.producer.purge(PurgeConfig::default().queue().inflight());
            let deadline = Instant::now() + Duration::from_secs(5);
            while self.outstanding() > 0 && Instant::now() < deadline {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        }
    }
}
