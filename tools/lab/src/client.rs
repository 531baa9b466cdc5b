//! Helpers for an experiment's Kafka clients: configuration, topic creation and offset lookup.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use admin_client::Bootstrap;
pub use admin_client::partition_of_key;
use anyhow::{Context, bail};
use rdkafka::ClientConfig;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};

/// How long one administrative request may take.
const ADMIN_TIMEOUT: Duration = Duration::from_secs(30);

/// The backoff between retries of an admin, metadata or offset request.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The default replication factor of new topics, capped at the number of brokers.
const REPLICATION_FACTOR: usize = 3;

type Admin = AdminClient<DefaultClientContext>;

/// Settings of librdkafka, in the order in which they are set.
pub type Settings = Vec<(String, String)>;

/// Returns librdkafka settings that make a client detect a dead or paused broker quickly.
///
/// By default librdkafka waits 60 s for a paused broker and up to 10 s before reconnecting, so a
/// measured stall would reflect the client instead of the cluster. `session_timeout_ms` is the
/// cluster's broker session timeout. The request timeout is one second shorter, because librdkafka
/// checks timeouts only once a second. The client is then already refreshing its metadata
/// frequently when the broker is fenced.
pub fn fast_failover_settings(session_timeout_ms: u32) -> Settings {
    [
        ("socket.timeout.ms", session_timeout_ms.saturating_sub(1000).max(1000)),
        ("topic.metadata.refresh.interval.ms", 250),
        ("reconnect.backoff.ms", 20),
        ("reconnect.backoff.max.ms", 200),
        ("retry.backoff.ms", 20),
        ("retry.backoff.max.ms", 200),
        ("topic.metadata.refresh.fast.interval.ms", 50),
    ]
    .into_iter()
    .map(|(key, value)| (key.to_owned(), value.to_string()))
    .collect()
}

/// A client configuration for this cluster.
pub fn config(bootstrap: &Bootstrap, settings: &Settings) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap.to_string());
    config.extend(bootstrap.credentials.to_librdkafka_settings());
    for (key, value) in settings {
        config.set(key, value);
    }
    config
}

/// Pairs of names that librdkafka has for one property.
const ALIASES: [(&str, &str); 2] =
    [("linger.ms", "queue.buffering.max.ms"), ("message.timeout.ms", "delivery.timeout.ms")];

/// Applies `settings` to a client configuration, overriding a property even if it was set under a
/// librdkafka alias.
pub(crate) fn apply_settings(config: &mut ClientConfig, settings: &Settings) {
    for (key, value) in settings {
        if let Some((one, other)) = ALIASES.iter().find(|(one, other)| one == key || other == key) {
            config.remove(one).remove(other);
        }
        config.set(key, value);
    }
}

/// The effective settings whose values are not librdkafka's defaults.
pub(crate) fn non_default_settings(settings: &Settings) -> BTreeMap<String, String> {
    let mut config = ClientConfig::new();
    apply_settings(&mut config, settings);
    // Set `acks` to its default value, because librdkafka reports the defaults of topic-level
    // properties only if at least one such property is set.
    let defaults = ClientConfig::new().set("acks", "all").create_native_config().ok();
    let effective = config.create_native_config().ok();
    let differs = |key: &str| {
        let [default, value] = [&defaults, &effective].map(|it| it.as_ref()?.get(key).ok());
        default.is_none() || default != value
    };
    let keys = settings.iter().map(|(key, _)| key).filter(|key| differs(key));
    keys.filter_map(|key| Some((key.clone(), config.get(key)?.to_owned()))).collect()
}

/// A topic that must exist before an experiment starts.
#[derive(Debug, Clone)]
pub struct TopicSpec {
    pub name: String,
    /// The partition count, if the topic has to be created.
    pub partitions: i32,
    /// The replication factor of a new topic. `None` means 3, capped at the number of brokers.
    pub replication_factor: Option<i32>,
    /// The topic configs, if the topic has to be created.
    pub config: Settings,
}

/// Creates the topics that do not exist, and returns the partition count of each topic, in order.
///
/// Existing topics are not modified.
pub async fn ensure_topics(
    bootstrap: &Bootstrap,
    topics: &[TopicSpec],
) -> anyhow::Result<Vec<i32>> {
    let admin: Admin =
        config(bootstrap, &Settings::new()).create().context("cannot create a Kafka client")?;
    let admin = Arc::new(admin);
    let deadline = Instant::now() + ADMIN_TIMEOUT;
    while !try_create_missing_topics(&admin, bootstrap, topics).await? {
        if Instant::now() >= deadline {
            let seconds = ADMIN_TIMEOUT.as_secs();
            bail!("cannot create topics: no active controller found within {seconds} s");
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    let names: Vec<String> = topics.iter().map(|topic| topic.name.clone()).collect();
    tokio::task::spawn_blocking(move || wait_for_leaders(&admin, &names))
        .await
        .context("interrupted while waiting for partition leaders")?
}

/// Creates the missing topics. Returns false if the request reached an Apache Kafka broker that is
/// no longer the controller. The caller then retries, which looks up the controller again.
async fn try_create_missing_topics(
    admin: &Arc<Admin>,
    bootstrap: &Bootstrap,
    topics: &[TopicSpec],
) -> anyhow::Result<bool> {
    let metadata = tokio::task::spawn_blocking({
        let admin = Arc::clone(admin);
        move || admin.inner().fetch_metadata(None, ADMIN_TIMEOUT)
    });
    let metadata = metadata.await.context("the metadata request was interrupted")?;
    let brokers = metadata
        .with_context(|| format!("cannot reach a Kafka cluster at {bootstrap}; is it running?"))?
        .brokers()
        .len();
    let replication_factor = |topic: &TopicSpec| {
        topic.replication_factor.unwrap_or(brokers.min(REPLICATION_FACTOR) as i32)
    };
    let new_topics: Vec<NewTopic<'_>> = topics
        .iter()
        .map(|topic| {
            let replication = TopicReplication::Fixed(replication_factor(topic));
            let new = NewTopic::new(&topic.name, topic.partitions, replication);
            topic.config.iter().fold(new, |new, (key, value)| new.set(key, value))
        })
        .collect();
    let options = AdminOptions::new()
        .request_timeout(Some(ADMIN_TIMEOUT))
        .operation_timeout(Some(ADMIN_TIMEOUT));
    let created = admin.create_topics(&new_topics, &options).await;
    for result in created.context("cannot create topics")? {
        match result {
            Ok(_) | Err((_, RDKafkaErrorCode::TopicAlreadyExists)) => {}
            Err((_, RDKafkaErrorCode::NotController)) => return Ok(false),
            Err((name, RDKafkaErrorCode::InvalidConfig)) => {
                let config = topics.iter().filter(|it| it.name == name).flat_map(|it| &it.config);
                let config: Vec<_> = config.map(|(key, value)| format!("{key}={value}")).collect();
                bail!("cannot create the topic {name}: invalid setting in {}", config.join(", "))
            }
            Err((name, error)) => bail!("cannot create the topic {name}: {error}"),
        }
    }
    Ok(true)
}

/// Waits until every partition of the topics has a leader, and returns their partition counts.
fn wait_for_leaders(admin: &Admin, names: &[String]) -> anyhow::Result<Vec<i32>> {
    let deadline = Instant::now() + ADMIN_TIMEOUT;
    loop {
        let metadata = admin
            .inner()
            .fetch_metadata(None, ADMIN_TIMEOUT)
            .context("cannot fetch the cluster's metadata")?;
        let counts: Vec<Option<i32>> = names
            .iter()
            .map(|name| {
                let topic = metadata.topics().iter().find(|topic| topic.name() == name)?;
                let led: HashSet<i32> = topic
                    .partitions()
                    .iter()
                    .filter(|partition| partition.leader() >= 0)
                    .map(|partition| partition.id())
                    .collect();
                let all = !led.is_empty() && led.len() == topic.partitions().len();
                all.then_some(led.len() as i32)
            })
            .collect();
        if counts.iter().all(Option::is_some) {
            return Ok(counts.into_iter().flatten().collect());
        }
        if Instant::now() >= deadline {
            bail!(
                "the topics {names:?} have partitions without a leader after {} s",
                ADMIN_TIMEOUT.as_secs()
            );
        }
        std::thread::sleep(RETRY_PAUSE);
    }
}

pub async fn log_end_offsets(
    bootstrap: &Bootstrap,
    settings: &Settings,
    topic: &str,
    partitions: i32,
) -> anyhow::Result<BTreeMap<i32, i64>> {
    let config = config(bootstrap, settings);
    let topic = topic.to_owned();
    tokio::task::spawn_blocking(move || {
        let consumer: BaseConsumer = config.create().context("cannot create a Kafka consumer")?;
        (0..partitions)
            .map(|partition| {
                let (_, end) = fetch_watermarks_with_retry(&consumer, &topic, partition)
                    .with_context(|| {
                        format!("cannot fetch the end offset of {topic}-{partition}")
                    })?;
                Ok((partition, end))
            })
            .collect()
    })
    .await
    .context("the end offset lookup panicked")?
}

/// Blocks the calling thread.
pub(crate) fn log_start_offsets(
    config: &ClientConfig,
    topic: &str,
    partitions: i32,
) -> anyhow::Result<Vec<i64>> {
    let consumer: BaseConsumer = config.create().context("cannot create a Kafka consumer")?;
    let starts = (0..partitions)
        .map(|it| fetch_watermarks_with_retry(&consumer, topic, it).map(|(start, _)| start));
    starts
        .collect::<Result<_, _>>()
        .with_context(|| format!("cannot fetch the start offsets of {topic}"))
}

/// Fetches a partition's start and end offsets. Retries on errors, because the leader of a new
/// partition may not have received the metadata update yet.
fn fetch_watermarks_with_retry(
    consumer: &BaseConsumer,
    topic: &str,
    partition: i32,
) -> Result<(i64, i64), KafkaError> {
    let deadline = Instant::now() + ADMIN_TIMEOUT;
    loop {
        match consumer.fetch_watermarks(topic, partition, ADMIN_TIMEOUT) {
            Ok(offsets) => return Ok(offsets),
            Err(error) if Instant::now() >= deadline => return Err(error),
            Err(_) => std::thread::sleep(RETRY_PAUSE),
        }
    }
}
