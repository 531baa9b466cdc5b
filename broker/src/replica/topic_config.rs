//! Resolves a topic's log configuration from its overrides, the broker's settings and the defaults.

use std::collections::BTreeMap;
use std::sync::Arc;

use config::{CompressionType, DynamicSettings, Settings, TieringSettings, TopicSettings, setting};
use metadata::control::enables_tiering;
use metadata::deletion_defaults::broker_settings;
use metadata::{BrokerId, ClusterImage, ConfigResource, MinIsr, MirrorState, Topic};
use partition_log::LogConfig;
use records::Codec;

/// The part of a topic's configuration that a partition uses.
#[derive(Clone)]
pub(super) struct TopicConfig {
    pub(super) log: LogConfig,
    pub(super) min_isr: MinIsr,
    pub(super) mirror: Option<MirrorState>,
    pub(super) tiering: TieringSettings,
}

/// The topics whose leaders are to upload their records to the bucket.
pub(crate) fn uploading_topics<'a>(
    settings: &Settings,
    image: &'a ClusterImage,
    me: BrokerId,
) -> impl Iterator<Item = &'a Arc<Topic>> {
    let settings = broker_settings(settings, image, me);
    image.configs.iter().filter_map(move |(resource, values)| match resource {
        ConfigResource::Topic(name) if enables_tiering(values) => {
            image.topics.get(name).filter(|_| resolve(&settings, image, name).tiering.uploads)
        }
        _ => None,
    })
}

/// A cache of the resolved topic configurations for one image.
pub(super) struct TopicConfigs<'a> {
    image: &'a ClusterImage,
    settings: DynamicSettings,
    resolved: BTreeMap<Arc<str>, TopicConfig>,
}

impl<'a> TopicConfigs<'a> {
    /// Creates an empty cache. `settings` are the static settings of broker `me`.
    pub(super) fn new(settings: &Settings, image: &'a ClusterImage, me: BrokerId) -> Self {
        let settings = broker_settings(settings, image, me);
        Self { image, settings, resolved: BTreeMap::new() }
    }

    pub(super) fn image(&self) -> &'a ClusterImage {
        self.image
    }

    /// The broker's settings, including the dynamic configuration.
    pub(super) fn broker_settings(&self) -> &DynamicSettings {
        &self.settings
    }

    pub(super) fn of(&mut self, topic: &Arc<str>) -> TopicConfig {
        let resolve = || resolve(&self.settings, self.image, topic);
        self.resolved.entry(topic.clone()).or_insert_with(resolve).clone()
    }
}

fn resolve(broker: &DynamicSettings, image: &ClusterImage, topic: &str) -> TopicConfig {
    let overrides = image.configs.get(&ConfigResource::Topic(topic.into()));
    let mirror = image.mirror_of(topic).map(|it| it.state);
    let empty = Default::default();
    let topic = TopicSettings::resolve(broker, overrides.map_or(&empty, |it| &**it));
    let log = LogConfig {
        segment_bytes: topic.segment_bytes as u32,
        segment_ms: topic.segment_ms,
        segment_jitter_ms: topic.segment_jitter_ms,
        segment_index_bytes: topic.segment_index_bytes as u32,
        index_interval_bytes: topic.index_interval_bytes as u32,
        retention_ms: topic.retention_ms,
        is_expiration_paused: metadata::backup::is_expiration_paused(image),
        retention_bytes: topic.retention_bytes.max(-1),
        max_message_bytes: topic.max_message_bytes as u32,
        max_decompressed_message_bytes: topic.max_decompressed_message_bytes as u32,
        // A mirror deletes only what its source has deleted.
        delete: topic.delete && mirror.is_none_or(MirrorState::is_promoted),
        // The controller does not reject a default that comes from the brokers' files.
        compact: topic.compact && !overrides.is_some_and(|it| enables_tiering(it)),
        delete_retention_ms: topic.delete_retention_ms,
        min_compaction_lag_ms: topic.min_compaction_lag_ms,
        max_compaction_lag_ms: topic.max_compaction_lag_ms,
        min_cleanable_dirty_ratio: topic.min_cleanable_dirty_ratio,
        file_delete_delay_ms: topic.file_delete_delay_ms,
        flush_messages: topic.flush_messages,
        flush_ms: topic.flush_ms,
        flush_at_min_isr: topic.flush_at_min_isr,
        timestamp_type: match topic.message_timestamp_type {
            config::TimestampType::CreateTime => records::TimestampType::CreateTime,
            config::TimestampType::LogAppendTime => records::TimestampType::LogAppendTime,
        },
        timestamp_before_max_ms: topic.message_timestamp_before_max_ms,
        timestamp_after_max_ms: topic.message_timestamp_after_max_ms,
        compression: match topic.compression_type {
            CompressionType::Producer => None,
            CompressionType::Uncompressed => Some(Codec::None),
            CompressionType::Gzip => Some(Codec::Gzip),
            CompressionType::Snappy => Some(Codec::Snappy),
            CompressionType::Lz4 => Some(Codec::Lz4),
            CompressionType::Zstd => Some(Codec::Zstd),
        },
        validate_compressed_records: broker
            .get(setting!("janus.produce.validate.compressed.records")),
        producer_id_expiration_ms: i64::from(broker.get(setting!("producer.id.expiration.ms"))),
    };
    TopicConfig {
        log,
        min_isr: MinIsr::new(topic.min_insync_replicas),
        mirror,
        tiering: TieringSettings {
            // The records of a stopped mirror may yet be truncated.
            uploads: topic.tiering.uploads && !matches!(mirror, Some(MirrorState::Stopped(_))),
            ..topic.tiering
        },
    }
}
