//! `janus produce`: produces one record per input line.

mod input;
mod transaction;

use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use admin_client::{Bootstrap, ClientActivity};
use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use futures::future::OptionFuture;
use rdkafka::ClientConfig;
use rdkafka::client::{ClientContext, OAuthToken};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{DeliveryResult, Header, OwnedHeaders};
use rdkafka::producer::{BaseRecord, Producer, ProducerContext, ThreadedProducer};
use serde_json::json;
use util::UsageError;
use util::words::plain_count_with_noun;

use self::input::{Input, LINE_BYTES_MAX, ReadAs};
use self::transaction::Transaction;
use crate::arguments::{GlobalOptions, parse_key_value};
use crate::commands::up::ShutdownSignals;
use crate::escapes::unescape;
use crate::librdkafka::OAuthContext;
use crate::output::Output;

/// The producer's `message.max.bytes`: enough for the longest line with its key and headers.
const MESSAGE_BYTES_MAX: u64 = LINE_BYTES_MAX + (1 << 20);
/// How long to wait while the producer's queue is full.
const QUEUE_FULL_PAUSE: Duration = Duration::from_millis(5);
/// Extra time added to the producer's timeout. The admin client that monitors progress then times
/// out first, and can report the cause.
const GRACE: Duration = Duration::from_secs(5);

/// Produce records to a topic, one per input line
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  echo hello | janus produce orders\n  \
    printf 'k1:a\\nk2:b\\n' | janus produce orders --key-separator : --header source=shell")]
pub(crate) struct Produce {
    /// Topic name
    topic: String,
    /// Read lines from a file instead of stdin
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// How to read the input [default: text for a regular file, bytes for stdin and pipes]
    #[arg(long, value_name = "KIND", value_enum)]
    read_as: Option<ReadAs>,
    /// Split each line into key and value at the first occurrence of C; use \t for a tab
    #[arg(long, value_name = "C", value_parser = |text: &str| Ok::<_, Infallible>(unescape(text)))]
    key_separator: Option<String>,
    /// Header to add to every record (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_key_value)]
    header: Vec<(String, String)>,
    /// Partition to produce to [default: chosen by key]
    #[arg(long, value_name = "P")]
    partition: Option<i32>,
    /// Acknowledgements required for each write: all in-sync replicas (all), the leader (1) or none
    /// (0)
    #[arg(long, default_value = "all", value_parser = ["all", "-1", "0", "1"])]
    acks: String,
    /// Compression codec
    #[arg(long, default_value = "none", value_parser = ["none", "gzip", "snappy", "lz4", "zstd"])]
    compression: String,
    /// Write all records in one transaction with this transactional ID. It is committed at the end
    /// of the input, and aborted after an error or Ctrl-C
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new())]
    transactional: Option<String>,
    /// Time after which the coordinator aborts the transaction
    #[arg(long, value_name = "SECONDS", default_value_t = 300, requires = "transactional", value_parser = clap::value_parser!(u64).range(1..=2_000_000))]
    transaction_timeout: u64,
}

/// Counts what the brokers acknowledged and keeps the first failure.
#[derive(Debug, Default)]
struct DeliveryCounts {
    sent: AtomicU64,
    acknowledged: AtomicU64,
    failure: OnceLock<String>,
}

impl DeliveryCounts {
    /// The number of acknowledged records. `None` while no record is in flight.
    fn acknowledged_if_in_flight(&self) -> Option<u64> {
        let acknowledged = self.acknowledged.load(Ordering::Relaxed);
        (self.sent.load(Ordering::Relaxed) > acknowledged).then_some(acknowledged)
    }
}

/// The producer's callback context. The producer owns it, so the delivery counters are shared
/// through an `Arc`.
#[derive(Clone, Debug)]
struct DeliveryContext(Arc<DeliveryCounts>, OAuthContext);

impl ClientContext for DeliveryContext {
    const ENABLE_REFRESH_OAUTH_TOKEN: bool = true;

    fn generate_oauth_token(
        &self,
        config: Option<&str>,
    ) -> Result<OAuthToken, Box<dyn std::error::Error>> {
        self.1.generate_oauth_token(config)
    }
}

impl ProducerContext for DeliveryContext {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, _: ()) {
        match result {
            Ok(_) => drop(self.0.acknowledged.fetch_add(1, Ordering::Relaxed)),
            Err((error, _)) => {
                // Only the first failure is reported.
                let _ = self.0.failure.set(error.to_string());
            }
        }
    }
}

impl Produce {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let transaction = self.transaction()?;
        let bootstrap = common.bootstrap()?;
        // Fail early, with a clear error, if the cluster is unreachable.
        let mut client = common.connect().await?;
        let deliveries = DeliveryContext(Arc::default(), OAuthContext(common.credentials()));
        let counts = deliveries.0.clone();
        let topic = self.topic.clone();
        let limit = client.wait_policy.stall_timeout();
        let mut interrupts = transaction.as_ref().map(|_| ShutdownSignals::new()).transpose()?;
        let (shared, output) = (transaction.clone(), common.output());
        let (ended, end) = tokio::sync::oneshot::channel();
        // Read the input on a detached thread, so that a blocked read cannot keep the command from
        // exiting.
        std::thread::spawn(move || {
            ended.send(self.produce(&bootstrap, deliveries, shared.as_deref(), limit, output))
        });
        let work = ClientActivity::Write { topic: topic.clone() };
        let gave_up = tokio::select! {
            end = end => end.context("the producer panicked")?.err(),
            error = client.watch_for_stall(&work, || counts.acknowledged_if_in_flight()) => Some(error),
            Some(()) = OptionFuture::from(interrupts.as_mut().map(ShutdownSignals::next)) => {
                Some(anyhow!("interrupted"))
            }
        };
        let sent = counts.sent.load(Ordering::Relaxed);
        let acknowledged = counts.acknowledged.load(Ordering::Relaxed);
        let mut document = json!({ "topic": topic, "sent": sent, "acknowledged": acknowledged });
        let failure = gave_up.or_else(|| counts.failure.get().map(|it| anyhow!("{it}")));
        if let Some(transaction) = transaction {
            // Check for Ctrl-C before committing: it also kills the process that writes to our
            // stdin, which can look like a normal end of input.
            let is_interrupted = interrupts.is_some_and(|it| it.has_arrived());
            let failure = failure.or_else(|| is_interrupted.then(|| anyhow!("interrupted")));
            tokio::task::block_in_place(|| transaction.end(failure, limit))?;
            document["committed"] = true.into();
            return Ok(common.output().print_json_or_message(&document, || {
                format!("{} committed", plain_count_with_noun(sent, "record"))
            })?);
        }
        common.output().print_json_or_message(&document, || {
            format!("{} acknowledged", plain_count_with_noun(acknowledged, "record"))
        })?;
        match failure {
            Some(reason) if acknowledged < sent => {
                bail!(
                    "{} of {} not acknowledged: {reason:#}",
                    sent - acknowledged,
                    plain_count_with_noun(sent, "record")
                )
            }
            Some(reason) => Err(reason),
            None => Ok(()),
        }
    }

    fn transaction(&self) -> Result<Option<Arc<Transaction>>> {
        let Some(id) = &self.transactional else { return Ok(None) };
        if !matches!(self.acks.as_str(), "all" | "-1") {
            return Err(UsageError::new("--transactional requires --acks all").into());
        }
        Ok(Some(Arc::new(Transaction::new(
            id.clone(),
            Duration::from_secs(self.transaction_timeout),
        ))))
    }

    fn produce(
        &self,
        bootstrap: &Bootstrap,
        deliveries: DeliveryContext,
        transaction: Option<&Transaction>,
        limit: Duration,
        output: Output,
    ) -> Result<()> {
        let limit = limit + GRACE;
        let mut config = ClientConfig::from_iter(bootstrap.credentials.to_librdkafka_settings());
        config
            .set("bootstrap.servers", bootstrap.to_string())
            .set("client.id", "janus")
            .set("acks", &self.acks)
            // Idempotence requires acks=all. Without it, a retry may duplicate a record.
            .set("enable.idempotence", matches!(self.acks.as_str(), "all" | "-1").to_string())
            .set("compression.type", &self.compression)
            .set("linger.ms", "5")
            // Map keys to the same partitions as the Java producer.
            .set("partitioner", "murmur2_random")
            // Set the producer's size limit high enough for any input line, so that only the
            // brokers' limit applies.
            .set("message.max.bytes", MESSAGE_BYTES_MAX.to_string())
            .set("message.timeout.ms", limit.as_millis().to_string())
            .set("allow.auto.create.topics", "true")
            .set_log_level(rdkafka::config::RDKafkaLogLevel::Critical);
        if let Some(transaction) = transaction {
            transaction.configure(&mut config, limit);
        }
        let producer: ThreadedProducer<DeliveryContext> =
            config.create_with_context(deliveries.clone()).context("cannot create the producer")?;
        let counts = &deliveries.0;
        let warn = move |warning| output.warn(warning);
        let mut input = Input::open(self.file.as_deref(), self.read_as, warn)?;
        transaction.map_or(Ok(()), |it| it.begin(&producer, limit))?;
        let mut line = Vec::new();
        while counts.failure.get().is_none() && input.read_line(&mut line)? {
            self.enqueue_line(&producer, &line)?;
            counts.sent.fetch_add(1, Ordering::Relaxed);
        }
        // Wait for the remaining deliveries. The flush timeout is only a fallback, because each
        // record has its own, shorter delivery timeout.
        producer.flush(limit + GRACE).context("cannot flush the producer")
    }

    fn enqueue_line(
        &self,
        producer: &ThreadedProducer<DeliveryContext>,
        line: &[u8],
    ) -> Result<()> {
        let (key, value) = split_key(line, self.key_separator.as_deref());
        let mut record = BaseRecord::<[u8], [u8]>::to(&self.topic).payload(value);
        if let Some(key) = key {
            record = record.key(key);
        }
        if let Some(partition) = self.partition {
            record = record.partition(partition);
        }
        if !self.header.is_empty() {
            let headers = self.header.iter().fold(OwnedHeaders::new(), |headers, (key, value)| {
                headers.insert(Header { key, value: Some(value) })
            });
            record = record.headers(headers);
        }
        loop {
            match producer.send(record) {
                Ok(()) => return Ok(()),
                Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), back)) => {
                    record = back;
                    std::thread::sleep(QUEUE_FULL_PAUSE);
                }
                Err((error, _)) => {
                    return Err(error)
                        .with_context(|| format!("cannot write to topic '{}'", self.topic));
                }
            }
        }
    }
}

/// Splits a line into key and value. A line without the separator has no key.
fn split_key<'a>(line: &'a [u8], separator: Option<&str>) -> (Option<&'a [u8]>, &'a [u8]) {
    let Some(separator) = separator.map(str::as_bytes).filter(|it| !it.is_empty()) else {
        return (None, line);
    };
    match line.windows(separator.len()).position(|window| window == separator) {
        Some(at) => (Some(&line[..at]), &line[at + separator.len()..]),
        None => (None, line),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_ends_at_the_first_separator() {
        assert_eq!(split_key(b"k:v:w", Some(":")), (Some(&b"k"[..]), &b"v:w"[..]));
        assert_eq!(split_key(b"k=>v", Some("=>")), (Some(&b"k"[..]), &b"v"[..]));
        assert_eq!(split_key(b":v", Some(":")), (Some(&b""[..]), &b"v"[..]));
        assert_eq!(split_key(b"v", Some(":")), (None, &b"v"[..]));
        assert_eq!(split_key(b"k:v", None), (None, &b"k:v"[..]));
    }
}
