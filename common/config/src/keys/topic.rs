//! Topic config keys. An unset key falls back to the corresponding broker key.

use crate::key::table;

table! {
    /// Cleanup policy for old records: delete, compact, or both. An empty list disables cleanup.
    "cleanup.policy": list = "delete",
        one_of(&["compact", "delete"]), synonyms(&["log.cleanup.policy"]);
    /// Compression level that the broker uses for gzip.
    "compression.gzip.level": int = "-1",
        between_or(1, 9, -1), synonyms(&["compression.gzip.level"]), unused;
    /// Compression level that the broker uses for lz4.
    "compression.lz4.level": int = "9", between(1, 17), synonyms(&["compression.lz4.level"]), unused;
    /// Compression codec for stored batches. The value producer keeps the producer's codec.
    "compression.type": string = "producer",
        one_of(&["uncompressed", "zstd", "lz4", "snappy", "gzip", "producer"]),
        synonyms(&["compression.type"]);
    /// Compression level that the broker uses for zstd.
    "compression.zstd.level": int = "3",
        between(-131_072, 22), synonyms(&["compression.zstd.level"]), unused;
    /// Time to retain tombstones in a compacted topic.
    "delete.retention.ms": long = "86400000",
        at_least(0), synonyms(&["log.cleaner.delete.retention.ms"]);
    /// Whether share groups may use this topic as a dead-letter queue.
    "errors.deadletterqueue.group.enable": boolean = "false";
    /// Delay before the files of a deleted segment are removed from disk.
    "file.delete.delay.ms": long = "60000", at_least(0), synonyms(&["log.segment.delete.delay.ms"]);
    /// Number of records appended to a partition before it is flushed to disk. With 1, a record is
    /// acknowledged only once it is on disk.
    "flush.messages": long = "1", at_least(1), synonyms(&["log.flush.interval.messages"]);
    /// Maximum time that a record remains unflushed before its partition is flushed to disk.
    "flush.ms": long = "9223372036854775807",
        at_least(0), synonyms(&["log.flush.interval.ms", "log.flush.scheduler.interval.ms"]);
    /// Replicas to throttle on the follower, as comma-separated partition:broker entries, or * for
    /// all.
    "follower.replication.throttled.replicas": list = "", throttled_replicas;
    /// Number of bytes appended to the log between offset index entries.
    "index.interval.bytes": int = "4096", at_least(0), synonyms(&["log.index.interval.bytes"]);
    /// Overrides segment.bytes without enforcing its minimum. For testing only.
    "internal.segment.bytes": int, internal;
    /// The throttled replicas that a move with --throttle has added, and removes when it ends.
    "janus.added.throttled.replicas": list, internal;
    /// Whether a record is flushed to disk before it is acknowledged, despite a higher flush.messages,
    /// while a replica is out of sync and the ISR has no more than min.insync.replicas members.
    "janus.flush.at.min.isr": boolean = "true", synonyms(&["janus.log.flush.at.min.isr"]);
    /// The replication factor that a topic had before a restore without one of its brokers.
    "janus.former.replication.factor": int, at_least(1), internal;
    /// Replicas to throttle on the leader, as comma-separated partition:broker entries, or * for
    /// all.
    "leader.replication.throttled.replicas": list = "", throttled_replicas;
    /// Size of a tiered partition on local disk above which uploaded segments are deleted there. With
    /// -2, retention.bytes applies.
    "local.retention.bytes": long = "-2",
        at_least(-2), synonyms(&["log.local.retention.bytes"]);
    /// Age at which the uploaded segments of a tiered partition are deleted from local disk. With -2,
    /// retention.ms applies.
    "local.retention.ms": long = "-2", at_least(-2), synonyms(&["log.local.retention.ms"]);
    /// Maximum time before a record becomes eligible for compaction.
    "max.compaction.lag.ms": long = "9223372036854775807",
        at_least(1), synonyms(&["log.cleaner.max.compaction.lag.ms"]);
    /// Maximum size of one record of a compressed batch, after decompression.
    "max.decompressed.message.bytes": int = "2147483639",
        between(1, 2_147_483_639), synonyms(&["max.decompressed.message.bytes"]);
    /// Maximum size of a record batch, after compression.
    "max.message.bytes": int = "1048588", at_least(0), synonyms(&["message.max.bytes"]);
    /// Maximum amount by which a record's timestamp can be later than the broker's clock.
    "message.timestamp.after.max.ms": long = "3600000",
        at_least(0), synonyms(&["log.message.timestamp.after.max.ms"]);
    /// Maximum amount by which a record's timestamp can be earlier than the broker's clock.
    "message.timestamp.before.max.ms": long = "9223372036854775807",
        at_least(0), synonyms(&["log.message.timestamp.before.max.ms"]);
    /// Whether record timestamps are set by the producer (CreateTime) or by the broker
    /// (LogAppendTime).
    "message.timestamp.type": string = "CreateTime",
        one_of(&["CreateTime", "LogAppendTime"]), synonyms(&["log.message.timestamp.type"]);
    /// Fraction of a log that must be uncompacted before it is eligible for compaction.
    "min.cleanable.dirty.ratio": double = "0.5",
        fraction(0.0, 1.0), synonyms(&["log.cleaner.min.cleanable.ratio"]);
    /// Minimum age of a record before compaction can remove it.
    "min.compaction.lag.ms": long = "0",
        at_least(0), synonyms(&["log.cleaner.min.compaction.lag.ms"]);
    /// Minimum number of in-sync replicas, including the leader, required to accept a write with acks=all.
    /// Unless it is set, a partition with fewer than three replicas needs one.
    "min.insync.replicas": int = "2", at_least(1), synonyms(&["min.insync.replicas"]),
        adapted("2 from three replicas, or else 1");
    /// Whether to preallocate disk space for new segments.
    "preallocate": boolean = "false", synonyms(&["log.preallocate"]), unused;
    /// Size of the newer records after which a segment may be uploaded, even if it is younger than
    /// remote.copy.lag.ms. With -1, local.retention.bytes applies.
    "remote.copy.lag.bytes": long = "-1",
        at_least(-1), synonyms(&["log.remote.copy.lag.bytes"]);
    /// Age at which a segment may be uploaded. With -1, local.retention.ms applies.
    "remote.copy.lag.ms": long = "0", at_least(-1), synonyms(&["log.remote.copy.lag.ms"]);
    /// Whether to stop copying segments to remote storage.
    "remote.log.copy.disable": boolean = "false";
    /// Whether to delete remote data when tiered storage is disabled.
    "remote.log.delete.on.disable": boolean = "false";
    /// Enables tiered storage for this topic. The brokers need janus.remote.url.
    "remote.storage.enable": boolean = "false";
    /// Size of a partition above which its oldest segments are deleted. Set to -1 for no limit.
    "retention.bytes": long = "-1", synonyms(&["log.retention.bytes"]);
    /// Time to retain records before they become eligible for deletion. Set to -1 for no limit.
    "retention.ms": long = "604800000",
        at_least(-1),
        synonyms(&["log.retention.ms", "log.retention.minutes", "log.retention.hours"]);
    /// Maximum size of a log segment before a new segment is rolled.
    "segment.bytes": int = "1073741824", at_least(1_048_576), synonyms(&["log.segment.bytes"]);
    /// Maximum size of a segment's offset index.
    "segment.index.bytes": int = "10485760", at_least(4), synonyms(&["log.index.size.max.bytes"]);
    /// Upper bound of the random jitter that shortens the segment roll time.
    "segment.jitter.ms": long = "0",
        at_least(0), synonyms(&["log.roll.jitter.ms", "log.roll.jitter.hours"]);
    /// Maximum age of a log segment before a new segment is rolled, even if it is not full.
    "segment.ms": long = "604800000", at_least(1), synonyms(&["log.roll.ms", "log.roll.hours"]);
    /// Whether an out-of-sync replica can become leader when no in-sync replica is available.
    /// Enabling this can lose acknowledged records.
    "unclean.leader.election.enable": boolean = "false",
        synonyms(&["unclean.leader.election.enable"]);
}
