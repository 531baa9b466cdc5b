//! The log settings of a topic as plain values. The caller parses them from Kafka's properties.

use records::{Codec, TimestampType};

/// The topic configuration that a log uses. Fields are named after Kafka's topic configs, and times
/// are in milliseconds.
#[derive(Clone, Debug, PartialEq)]
pub struct LogConfig {
    /// The log rolls before a segment would exceed this size. At most 2^31 - 1.
    pub segment_bytes: u32,
    /// The log rolls when the first batch of the active segment is this old.
    pub segment_ms: i64,
    /// Up to this much is subtracted from `segment_ms`, so that partitions do not roll together.
    pub segment_jitter_ms: i64,
    /// The log rolls when an index of the active segment reaches this size.
    pub segment_index_bytes: u32,
    /// Bytes of log between two index entries.
    pub index_interval_bytes: u32,
    /// `retention.ms`: the age at which a segment is deleted, or -1 for no limit.
    pub retention_ms: i64,
    /// Suspends `retention.ms` and `delete.retention.ms`.
    pub is_expiration_paused: bool,
    /// Size of the log beyond which the oldest segments are removed; -1: no limit.
    pub retention_bytes: i64,
    /// The largest batch that a producer may send. The limit on the decompressed size of a batch is
    /// a multiple of it.
    pub max_message_bytes: u32,
    /// The largest record that a producer may send in a compressed batch.
    pub max_decompressed_message_bytes: u32,
    /// Whether `cleanup.policy` contains `delete`.
    pub delete: bool,
    /// Whether `cleanup.policy` contains `compact`.
    pub compact: bool,
    /// How long a compacted topic keeps tombstones.
    pub delete_retention_ms: i64,
    pub min_compaction_lag_ms: i64,
    pub max_compaction_lag_ms: i64,
    /// The fraction of a log that must be dirty before it is cleaned.
    pub min_cleanable_dirty_ratio: f64,
    /// How long a deleted file stays on disk with the suffix `.deleted`.
    pub file_delete_delay_ms: i64,
    /// The number of unflushed records that requires a flush; `i64::MAX`: never.
    pub flush_messages: i64,
    /// `janus.flush.at.min.isr`. The log's owner applies it, because it knows the ISR.
    pub flush_at_min_isr: bool,
    /// The age of the oldest unflushed record at which [`crate::Log::exceeds_flush_ms`] returns true;
    /// `i64::MAX`: never.
    pub flush_ms: i64,
    pub timestamp_type: TimestampType,
    /// How far in the past a record's timestamp may be, relative to the broker's clock.
    pub timestamp_before_max_ms: i64,
    /// How far in the future a record's timestamp may be, relative to the broker's clock.
    pub timestamp_after_max_ms: i64,
    /// `compression.type`; `None` keeps the producer's codec.
    pub compression: Option<Codec>,
    /// If false, compressed batches are validated by their header alone when possible.
    pub validate_compressed_records: bool,
    /// A producer's state expires after this long without a write.
    pub producer_id_expiration_ms: i64,
}

impl LogConfig {
    /// The retention time that applies now. Negative if there is none.
    pub fn effective_retention_ms(&self) -> i64 {
        if self.is_expiration_paused { -1 } else { self.retention_ms }
    }

    /// Kafka 4.3's defaults.
    pub const KAFKA: Self = Self {
        segment_bytes: 1 << 30,
        segment_ms: 7 * 24 * 60 * 60 * 1000,
        segment_jitter_ms: 0,
        segment_index_bytes: 10 * 1024 * 1024,
        index_interval_bytes: 4096,
        retention_ms: 7 * 24 * 60 * 60 * 1000,
        is_expiration_paused: false,
        retention_bytes: -1,
        max_message_bytes: 1024 * 1024 + 12,
        max_decompressed_message_bytes: 2_147_483_639,
        delete: true,
        compact: false,
        delete_retention_ms: 24 * 60 * 60 * 1000,
        min_compaction_lag_ms: 0,
        max_compaction_lag_ms: i64::MAX,
        min_cleanable_dirty_ratio: 0.5,
        file_delete_delay_ms: 60 * 1000,
        flush_messages: i64::MAX,
        flush_at_min_isr: false,
        flush_ms: i64::MAX,
        timestamp_type: TimestampType::CreateTime,
        timestamp_before_max_ms: i64::MAX,
        timestamp_after_max_ms: 60 * 60 * 1000,
        compression: None,
        validate_compressed_records: true,
        producer_id_expiration_ms: 24 * 60 * 60 * 1000,
    };

    /// The maximum decompressed size of one batch.
    pub(crate) fn decompressed_bytes_max(&self) -> usize {
        // Allow 64 times `max.message.bytes`: enough for text, which compresses tenfold or more,
        // but not for a decompression bomb.
        (self.max_message_bytes as usize).saturating_mul(64).max(64 << 20)
    }

    /// The maximum decompressed size of a batch that is already in the log, which may have been
    /// accepted under a higher limit.
    pub(crate) fn stored_decompressed_bytes_max(&self) -> usize {
        self.decompressed_bytes_max().max(1 << 30)
    }
}
