//! Helpers for an experiment's Kafka clients: configuration, topic creation and offset lookup.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

pub use admin_client::partition_of_key;
use admin_client::{Bootstrap, Client, EARLIEST, Isolation, LATEST, NewTopic};
use anyhow::{Context, Result, ensure};
use kafka::messages::MetadataResponse;
use rdkafka::ClientConfig;

/// How long to wait for a connection to the cluster, and for a topic's leaders.
const WAIT_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// The default replication factor of new topics, capped at the number of brokers.
const REPLICATION_FACTOR: usize = 3;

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
pub async fn ensure_topics(bootstrap: &Bootstrap, topics: &[TopicSpec]) -> Result<Vec<i32>> {
    let mut client = connect(bootstrap).await?;
    let default_factor = client.broker_ids().count().min(REPLICATION_FACTOR) as i32;
    let mut counts = Vec::new();
    for topic in topics {
        let factor = topic.replication_factor.unwrap_or(default_factor);
        let new = NewTopic {
            name: topic.name.clone(),
            partitions: Some(topic.partitions),
            replication_factor: Some(factor.try_into().context("invalid replication factor")?),
            configs: topic.config.clone(),
        };
        client.create_topic(&new, true).await?;
        let metadata = wait_for_leaders(&mut client, &topic.name, 1).await?;
        counts.push(metadata.topics[0].partitions.len() as i32);
    }
    Ok(counts)
}

/// The end offsets of a topic's first `partitions`, for a reader with this isolation level.
pub async fn log_end_offsets(
    bootstrap: &Bootstrap,
    topic: &str,
    partitions: i32,
    isolation: Isolation,
) -> Result<BTreeMap<i32, i64>> {
    list_offsets(bootstrap, topic, partitions, LATEST, isolation).await
}

pub(crate) async fn log_start_offsets(
    bootstrap: &Bootstrap,
    topic: &str,
    partitions: i32,
) -> Result<Vec<i64>> {
    let starts = list_offsets(bootstrap, topic, partitions, EARLIEST, Isolation::Committed).await?;
    Ok(starts.into_values().collect())
}

async fn list_offsets(
    bootstrap: &Bootstrap,
    topic: &str,
    partitions: i32,
    timestamp: i64,
    isolation: Isolation,
) -> Result<BTreeMap<i32, i64>> {
    let mut client = connect(bootstrap).await?;
    let mut metadata = wait_for_leaders(&mut client, topic, partitions as usize).await?;
    metadata.topics[0].partitions.retain(|it| it.partition_index < partitions);
    let offsets = client.wait_for_all_offsets(&metadata, timestamp, isolation).await?;
    Ok(offsets.into_iter().map(|((_, partition), offset)| (partition, offset)).collect())
}

/// Retries, because the brokers may still be starting.
async fn connect(bootstrap: &Bootstrap) -> Result<Client> {
    let deadline = Instant::now() + WAIT_MAX;
    loop {
        match Client::connect(bootstrap).await {
            Err(_) if Instant::now() < deadline => tokio::time::sleep(RETRY_PAUSE).await,
            result => return result,
        }
    }
}

/// Returns a topic's metadata once it has at least `partitions_min` partitions, all with a leader.
async fn wait_for_leaders(
    client: &mut Client,
    topic: &str,
    partitions_min: usize,
) -> Result<MetadataResponse> {
    let deadline = Instant::now() + WAIT_MAX;
    loop {
        let metadata = client.metadata(Some(&[topic.to_owned()])).await?;
        if let [found] = &metadata.topics[..]
            && found.error_code == 0
            && found.partitions.len() >= partitions_min
            && found.partitions.iter().all(|it| it.leader_id >= 0)
        {
            return Ok(metadata);
        }
        ensure!(
            Instant::now() < deadline,
            "topic '{topic}' has partitions without a leader after {} s",
            WAIT_MAX.as_secs()
        );
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
