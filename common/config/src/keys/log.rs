//! Config keys for log storage, retention, flushing and cleaning. Most are topic config defaults.

use crate::key::table;

table! {
    /// Maximum size of a log segment before a new segment is rolled.
    "log.segment.bytes": int = "1073741824", at_least(1_048_576), broker, cluster_wide;
    /// Maximum age of a log segment before a new segment is rolled, even if it is not full.
    "log.roll.ms": long, broker, cluster_wide;
    /// Maximum age of a log segment, in hours. Used if log.roll.ms is not set.
    "log.roll.hours": int = "168", at_least(1), broker;
    /// Upper bound of the random jitter that shortens the segment roll time.
    "log.roll.jitter.ms": long, broker, cluster_wide;
    /// Upper bound of the segment roll jitter, in hours. Used if log.roll.jitter.ms is not set.
    "log.roll.jitter.hours": int = "0", at_least(0), broker;
    /// Maximum size of a segment's offset index.
    "log.index.size.max.bytes": int = "10485760", at_least(4), broker, cluster_wide;
    /// Number of bytes appended to the log between offset index entries.
    "log.index.interval.bytes": int = "4096", at_least(0), broker, cluster_wide;
    /// Time to retain records before they become eligible for deletion. Set to -1 for no limit.
    "log.retention.ms": long, between_or(1, i64::MAX, -1), broker, cluster_wide;
    /// Retention time in minutes. Used if log.retention.ms is not set.
    "log.retention.minutes": int, between_or(1, i64::MAX, -1), broker;
    /// Retention time in hours. Used if neither log.retention.ms nor log.retention.minutes is set.
    "log.retention.hours": int = "168", between_or(1, i64::MAX, -1), broker;
    /// Size of a partition above which its oldest segments are deleted. Set to -1 for no limit.
    "log.retention.bytes": long = "-1", broker, cluster_wide;
    /// Interval between checks for segments that are eligible for deletion.
    "log.retention.check.interval.ms": long = "300000", at_least(1), broker;
    /// Default cleanup policy for topics: delete, compact, or both.
    "log.cleanup.policy": list = "delete", one_of(&["compact", "delete"]), broker, cluster_wide;
    /// Enables the log cleaner, which compacts topics.
    "log.cleaner.enable": boolean = "true", broker;
    /// Maximum number of partitions compacted concurrently.
    "log.cleaner.threads": int = "1", at_least(0), broker, cluster_wide;
    /// Time that the log cleaner waits when no partition needs compaction.
    "log.cleaner.backoff.ms": long = "15000", at_least(0), broker, cluster_wide;
    /// Total memory for the offset maps that the log cleaner uses to deduplicate keys.
    "log.cleaner.dedupe.buffer.size": long = "134217728", broker, cluster_wide,
        adapted("128 MiB, at most 1/16 of the memory limit");
    /// Total memory for the log cleaner's I/O buffers.
    "log.cleaner.io.buffer.size": int = "524288", at_least(0), broker, cluster_wide, unused;
    /// Maximum load factor of the log cleaner's offset map.
    "log.cleaner.io.buffer.load.factor": double = "0.9", broker, cluster_wide, unused;
    /// Maximum combined read and write rate of the log cleaner, in bytes per second.
    "log.cleaner.io.max.bytes.per.second": double = "1.7976931348623157E308", broker, cluster_wide;
    /// Time to retain tombstones in a compacted topic.
    "log.cleaner.delete.retention.ms": long = "86400000", at_least(0), broker, cluster_wide;
    /// Fraction of a log that must be uncompacted before it is eligible for compaction.
    "log.cleaner.min.cleanable.ratio": double = "0.5", fraction(0.0, 1.0), broker, cluster_wide;
    /// Minimum age of a record before compaction can remove it.
    "log.cleaner.min.compaction.lag.ms": long = "0", at_least(0), broker, cluster_wide;
    /// Maximum time before a record becomes eligible for compaction.
    "log.cleaner.max.compaction.lag.ms": long = "9223372036854775807",
        at_least(1), broker, cluster_wide;
    /// Delay before the files of a deleted segment are removed from disk.
    "log.segment.delete.delay.ms": long = "60000", at_least(0), broker, cluster_wide;
    /// Number of records appended to a partition before it is flushed to disk. With 1, a record is
    /// acknowledged only once it is on disk.
    "log.flush.interval.messages": long = "1", at_least(1), broker, cluster_wide;
    /// Maximum time that a record remains unflushed before its partition is flushed to disk.
    "log.flush.interval.ms": long, broker, cluster_wide;
    /// Interval between checks for partitions that need to be flushed.
    "log.flush.scheduler.interval.ms": long = "9223372036854775807", broker;
    /// Maximum interval between recovery point checkpoints. They are also written with the high watermarks.
    "log.flush.offset.checkpoint.interval.ms": int = "60000", at_least(0), broker;
    /// Maximum interval between log start offset checkpoints. They are also written with the high watermarks.
    "log.flush.start.offset.checkpoint.interval.ms": int = "60000", at_least(0), broker;
    /// Whether record timestamps are set by the producer (CreateTime) or by the broker
    /// (LogAppendTime).
    "log.message.timestamp.type": string = "CreateTime",
        one_of(&["CreateTime", "LogAppendTime"]), broker, cluster_wide;
    /// Maximum amount by which a record's timestamp can be earlier than the broker's clock.
    "log.message.timestamp.before.max.ms": long = "9223372036854775807",
        at_least(0), broker, cluster_wide;
    /// Maximum amount by which a record's timestamp can be later than the broker's clock.
    "log.message.timestamp.after.max.ms": long = "3600000", at_least(0), broker, cluster_wide;
    /// Whether to preallocate disk space for new segments.
    "log.preallocate": boolean = "false", broker, cluster_wide, unused;
    /// Delay after startup before background log tasks first run.
    "log.initial.task.delay.ms": long = "30000", at_least(0), broker, internal, unused;
    /// Maximum size of a partition on local disk when tiered storage is enabled.
    "log.local.retention.bytes": long = "-2", at_least(-2), broker, cluster_wide;
    /// Retention time on local disk when tiered storage is enabled.
    "log.local.retention.ms": long = "-2", at_least(-2), broker, cluster_wide;
    /// Maximum size of one record of a compressed batch, after decompression.
    "max.decompressed.message.bytes": int = "2147483639",
        between(1, 2_147_483_639), broker, cluster_wide;
    /// Maximum size of a record batch, after compression.
    "message.max.bytes": int = "1048588", at_least(0), broker, cluster_wide;
    /// Compression codec for stored batches. The value producer keeps the producer's codec.
    "compression.type": string = "producer",
        one_of(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]),
        broker, cluster_wide;
    /// Compression level that the broker uses for gzip.
    "compression.gzip.level": int = "-1", between_or(1, 9, -1), broker, cluster_wide, unused;
    /// Compression level that the broker uses for lz4.
    "compression.lz4.level": int = "9", between(1, 17), broker, cluster_wide, unused;
    /// Compression level that the broker uses for zstd.
    "compression.zstd.level": int = "3", between(-131_072, 22), broker, cluster_wide, unused;
    /// Time after which a partition leader expires the state of an idle producer.
    "producer.id.expiration.ms": int = "86400000", at_least(1), broker, cluster_wide;
    /// Interval between checks for expired producer IDs.
    "producer.id.expiration.check.interval.ms": int = "600000", at_least(1), broker, internal, unused;
}
