//! Resolves a topic's effective configuration from its overrides, broker configs and defaults.

use std::collections::BTreeMap;

use crate::key::{list_elements, parse_bool};
use crate::{Key, Settings, Source, setting, topic_key};

/// The effective topic configuration that a partition's log uses.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicSettings {
    pub segment_bytes: i32,
    pub segment_ms: i64,
    pub segment_jitter_ms: i64,
    pub segment_index_bytes: i32,
    pub index_interval_bytes: i32,
    /// `retention.ms`. -1 means no time limit.
    pub retention_ms: i64,
    /// `retention.bytes`. A negative value means no size limit.
    pub retention_bytes: i64,
    pub max_message_bytes: i32,
    pub max_decompressed_message_bytes: i32,
    /// Whether `cleanup.policy` includes `delete`.
    pub delete: bool,
    /// Whether `cleanup.policy` includes `compact`.
    pub compact: bool,
    pub delete_retention_ms: i64,
    pub min_compaction_lag_ms: i64,
    pub max_compaction_lag_ms: i64,
    pub min_cleanable_dirty_ratio: f64,
    pub file_delete_delay_ms: i64,
    pub flush_messages: i64,
    pub flush_at_min_isr: bool,
    pub flush_ms: i64,
    /// `None` unless someone has set it, because the default depends on a partition's replicas.
    pub min_insync_replicas: Option<i32>,
    pub unclean_leader_election: bool,
    pub compression_type: CompressionType,
    pub message_timestamp_type: TimestampType,
    pub message_timestamp_before_max_ms: i64,
    pub message_timestamp_after_max_ms: i64,
    pub tiering: TieringSettings,
}

/// A topic's settings for tiered storage. A negative limit means that there is none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TieringSettings {
    /// Whether `remote.storage.enable` is true, and `remote.log.copy.disable` is not.
    pub uploads: bool,
    pub local_retention_ms: i64,
    pub local_retention_bytes: i64,
    pub copy_lag_ms: i64,
    pub copy_lag_bytes: i64,
}

/// The codec with which a topic stores batches (`compression.type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionType {
    /// Keep the codec that the producer used.
    Producer,
    Uncompressed,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

/// Whether record timestamps are the create time or the log append time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    CreateTime,
    LogAppendTime,
}

/// A config synonym, as in DescribeConfigs: one candidate value of a setting, with its key and
/// source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Synonym {
    pub name: &'static str,
    pub value: String,
    pub source: Source,
}

impl TopicSettings {
    /// Applies a topic's overrides to the broker's defaults. Overrides were validated when they
    /// were set, so one that this version does not accept falls back to the broker's value.
    pub fn resolve(broker: &Settings, topic: &BTreeMap<String, String>) -> Self {
        let value = |name: &str| effective_value(broker, topic, name);
        let long = |name: &str| parse_number(&value(name));
        let int = |name: &str| {
            i32::try_from(long(name)).expect("the table says that every such key is an INT")
        };
        let policy = value("cleanup.policy");
        let has = |word: &str| list_elements(&policy).any(|it| it == word);
        let segment_bytes = match topic.get("internal.segment.bytes").map(|it| it.trim().parse()) {
            Some(Ok(bytes)) => bytes,
            _ => int("segment.bytes"),
        };
        let flag = |name: &str| parse_bool(&value(name)).expect("validated when it was set");
        let derived = |name: &str, sentinel: i64, from: i64| match long(name) {
            own if own == sentinel => from.max(-1),
            own => own,
        };
        let local_retention_ms = derived("local.retention.ms", -2, long("retention.ms"));
        let local_retention_bytes = derived("local.retention.bytes", -2, long("retention.bytes"));
        Self {
            tiering: TieringSettings {
                uploads: flag("remote.storage.enable") && !flag("remote.log.copy.disable"),
                local_retention_ms,
                local_retention_bytes,
                copy_lag_ms: derived("remote.copy.lag.ms", -1, local_retention_ms),
                copy_lag_bytes: derived("remote.copy.lag.bytes", -1, local_retention_bytes),
            },
            segment_bytes,
            segment_ms: long("segment.ms"),
            segment_jitter_ms: long("segment.jitter.ms"),
            segment_index_bytes: int("segment.index.bytes"),
            index_interval_bytes: int("index.interval.bytes"),
            retention_ms: long("retention.ms").max(-1),
            retention_bytes: long("retention.bytes"),
            max_message_bytes: int("max.message.bytes"),
            max_decompressed_message_bytes: int("max.decompressed.message.bytes"),
            delete: has("delete"),
            compact: has("compact"),
            delete_retention_ms: long("delete.retention.ms"),
            min_compaction_lag_ms: long("min.compaction.lag.ms"),
            max_compaction_lag_ms: long("max.compaction.lag.ms"),
            min_cleanable_dirty_ratio: value("min.cleanable.dirty.ratio")
                .parse()
                .expect("validated when it was set"),
            file_delete_delay_ms: long("file.delete.delay.ms"),
            flush_messages: long("flush.messages"),
            flush_at_min_isr: flag("janus.flush.at.min.isr"),
            flush_ms: long("flush.ms"),
            min_insync_replicas: (topic.contains_key("min.insync.replicas")
                || broker.is_set(setting!("min.insync.replicas")))
            .then(|| int("min.insync.replicas")),
            unclean_leader_election: flag("unclean.leader.election.enable"),
            compression_type: match value("compression.type").as_str() {
                "uncompressed" => CompressionType::Uncompressed,
                "gzip" => CompressionType::Gzip,
                "snappy" => CompressionType::Snappy,
                "lz4" => CompressionType::Lz4,
                "zstd" => CompressionType::Zstd,
                _ => CompressionType::Producer,
            },
            message_timestamp_type: match value("message.timestamp.type").as_str() {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            message_timestamp_before_max_ms: long("message.timestamp.before.max.ms"),
            message_timestamp_after_max_ms: long("message.timestamp.after.max.ms"),
        }
    }
}

impl Default for TopicSettings {
    fn default() -> Self {
        Self::resolve(&Settings::default(), &BTreeMap::new())
    }
}

fn parse_number(value: &str) -> i64 {
    value.parse().expect("validated when it was set")
}

/// The value of a key that Janus uses. A broker default is converted to the topic key's unit.
pub(crate) fn effective_value(
    broker: &Settings,
    topic: &BTreeMap<String, String>,
    name: &str,
) -> String {
    let key = topic_key(name).unwrap_or_else(|| panic!("'{name}' is not a key of topics"));
    described_value(broker, topic, key.for_reading())
}

/// Like [`effective_value`], for any key.
pub(crate) fn described_value(
    broker: &Settings,
    topic: &BTreeMap<String, String>,
    key: &Key,
) -> String {
    if let Some(own) = topic.get(key.name).filter(|it| key.validate(it).is_ok()) {
        return own.trim().to_string();
    }
    match synonyms(broker, key).into_iter().next() {
        Some(synonym) => in_units_of(key, synonym.name, &synonym.value),
        None => key.default.unwrap_or_default().to_string(),
    }
}

/// The broker configs that can supply a topic config's default, highest precedence first. Among
/// keys that differ only in unit, such as `log.roll.ms` and `log.roll.hours`, the one with the
/// smallest unit that is set wins. Only the one with the largest unit has a default.
pub(crate) fn synonyms(broker: &Settings, key: &Key) -> Vec<Synonym> {
    let mut synonyms: Vec<Synonym> = Vec::new();
    for name in key.synonyms {
        let broker_key = crate::server_key(name).expect("synonyms are keys of brokers");
        synonyms.extend(broker.values_by_precedence(broker_key).into_iter().map(
            |(value, source)| Synonym { name: broker_key.name, value: value.to_string(), source },
        ));
    }
    synonyms
}

/// Converts a synonym's value to the unit of `key`: `log.retention.hours=168` becomes
/// `retention.ms=604800000`.
pub(crate) fn in_units_of(key: &Key, synonym: &str, value: &str) -> String {
    let factor = match synonym {
        _ if !key.name.ends_with(".ms") => return value.to_string(),
        it if it.ends_with(".hours") => 3_600_000,
        it if it.ends_with(".minutes") => 60_000,
        _ => return value.to_string(),
    };
    let value = parse_number(value);
    if value < 0 { "-1".into() } else { value.saturating_mul(factor).to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn broker(text: &str) -> Settings {
        Settings::from_text(&format!("node.id=1\n{text}"), "test", &[]).unwrap()
    }

    fn topic(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        pairs.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect()
    }

    #[test]
    fn unset_topic_configs_have_kafkas_defaults() {
        let settings = TopicSettings::default();
        assert_eq!(settings.segment_bytes, 1 << 30);
        assert_eq!(settings.retention_ms, 7 * 24 * 3_600_000);
        assert_eq!(settings.segment_ms, 7 * 24 * 3_600_000);
        assert_eq!(settings.flush_ms, i64::MAX);
        assert_eq!((settings.delete, settings.compact), (true, false));
        assert_eq!(settings.compression_type, CompressionType::Producer);
    }

    #[test]
    fn finer_units_win_over_coarser_ones() {
        let retention =
            |text: &str| TopicSettings::resolve(&broker(text), &BTreeMap::new()).retention_ms;
        assert_eq!(retention("log.retention.hours=1"), 3_600_000);
        assert_eq!(retention("log.retention.hours=1\nlog.retention.minutes=2"), 120_000);
        assert_eq!(retention("log.retention.minutes=2\nlog.retention.ms=3"), 3);
        assert_eq!(retention("log.retention.hours=-1"), -1);
    }

    #[test]
    fn precedence_is_topic_then_broker_then_cluster_default_then_file() {
        let file = broker("log.retention.ms=1\nmin.insync.replicas=2");
        let all = file.with_dynamic(&topic(&[("log.retention.ms", "2")]), &BTreeMap::new());
        let one = all.with_dynamic(
            &topic(&[("log.retention.ms", "2")]),
            &topic(&[("log.retention.ms", "3"), ("node.id", "7"), ("log.roll.ms", "x")]),
        );
        let none = BTreeMap::new();
        assert_eq!(TopicSettings::resolve(&file, &none).retention_ms, 1);
        assert_eq!(TopicSettings::resolve(&all, &none).retention_ms, 2);
        assert_eq!(TopicSettings::resolve(&one, &none).retention_ms, 3);
        assert_eq!(one.node_id(), 1, "a read-only key does not change");
        let own = topic(&[("retention.ms", "4"), ("cleanup.policy", "compact,delete")]);
        let settings = TopicSettings::resolve(&one, &own);
        assert_eq!((settings.retention_ms, settings.min_insync_replicas), (4, Some(2)));
        assert_eq!((settings.delete, settings.compact), (true, true));
        let segments = topic(&[("internal.segment.bytes", "1000")]);
        assert_eq!(TopicSettings::resolve(&one, &segments).segment_bytes, 1000);
    }
}
