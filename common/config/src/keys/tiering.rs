//! Config keys for tiered storage. Those of Kafka's plugins and thread pools have no effect.

use crate::key::table;

table! {
    /// Memory for the records that are being uploaded, or were downloaded for consumers.
    "janus.remote.memory.bytes": long = "268435456", at_least(65_536), broker;
    /// The size of a full object. At most an eighth of janus.remote.memory.bytes applies.
    "janus.remote.object.bytes": int = "33554432", between(512, 268_435_456), broker, internal;
    /// Longest time between two uploads of a partition that has new records.
    "janus.remote.upload.interval.ms": long = "3600000", at_least(0), broker, cluster_wide;
    /// Size of the newer records after which a segment is copied to remote storage.
    "log.remote.copy.lag.bytes": long = "-1", at_least(-1), broker, cluster_wide;
    /// Age after which a segment is copied to remote storage.
    "log.remote.copy.lag.ms": long = "0", at_least(-1), broker, cluster_wide;
    /// Maximum time that a fetch request waits for data from remote storage.
    "remote.fetch.max.wait.ms": int = "500", at_least(1), broker, cluster_wide;
    /// Timeout for offset lookups in remote storage.
    "remote.list.offsets.request.timeout.ms": long = "30000",
        at_least(1), broker, cluster_wide;
    /// Maximum size of the local cache of remote index files.
    "remote.log.index.file.cache.total.size.bytes": long = "1073741824",
        at_least(1), broker, cluster_wide, unused;
    /// Time to keep a remote index file in the cache.
    "remote.log.index.file.cache.ttl.ms": long = "900000", at_least(-1), broker, internal, unused;
    /// Number of threads that copy segments to remote storage.
    "remote.log.manager.copier.thread.pool.size": int = "10",
        at_least(1), broker, cluster_wide, unused;
    /// Maximum rate of copying to remote storage, in bytes per second.
    "remote.log.manager.copy.max.bytes.per.second": long = "9223372036854775807",
        at_least(1), broker, cluster_wide;
    /// Number of samples retained for the remote copy quota.
    "remote.log.manager.copy.quota.window.num": int = "11", at_least(1), broker, unused;
    /// Duration of each sample for the remote copy quota.
    "remote.log.manager.copy.quota.window.size.seconds": int = "1", at_least(1), broker, unused;
    /// Number of threads that delete expired remote segments.
    "remote.log.manager.expiration.thread.pool.size": int = "10",
        at_least(1), broker, cluster_wide, unused;
    /// Maximum rate of fetching from remote storage, in bytes per second.
    "remote.log.manager.fetch.max.bytes.per.second": long = "9223372036854775807",
        at_least(1), broker, cluster_wide;
    /// Number of samples retained for the remote fetch quota.
    "remote.log.manager.fetch.quota.window.num": int = "11", at_least(1), broker, unused;
    /// Duration of each sample for the remote fetch quota.
    "remote.log.manager.fetch.quota.window.size.seconds": int = "1", at_least(1), broker, unused;
    /// Number of threads that run tiered storage tasks for follower replicas.
    "remote.log.manager.follower.thread.pool.size": int = "2",
        at_least(1), broker, cluster_wide, unused;
    /// Interval between runs of tiered storage tasks.
    "remote.log.manager.task.interval.ms": long = "30000", at_least(1), broker;
    /// Maximum backoff before retrying a failed tiered storage task.
    "remote.log.manager.task.retry.backoff.max.ms": long = "30000",
        at_least(1), broker, internal, unused;
    /// Initial backoff before retrying a failed tiered storage task.
    "remote.log.manager.task.retry.backoff.ms": long = "500", at_least(1), broker, internal, unused;
    /// Random jitter applied to the retry backoff of tiered storage tasks.
    "remote.log.manager.task.retry.jitter": double = "0.2",
        fraction(0.0, 0.5), broker, internal, unused;
    /// Deprecated name for remote.log.manager.follower.thread.pool.size.
    "remote.log.manager.thread.pool.size": int = "2", at_least(1), broker, unused;
    /// Maximum size of the custom metadata that a remote storage plugin can attach to a segment.
    "remote.log.metadata.custom.metadata.max.bytes": int = "128", at_least(0), broker, unused;
    /// Class that manages the metadata of remote segments.
    "remote.log.metadata.manager.class.name": string =
        "org.apache.kafka.server.log.remote.metadata.storage.TopicBasedRemoteLogMetadataManager",
        not_empty, broker, unused;
    /// Class path of the remote log metadata manager.
    "remote.log.metadata.manager.class.path": string, broker, unused;
    /// Prefix of the properties passed to the remote log metadata manager.
    "remote.log.metadata.manager.impl.prefix": string = "rlmm.config.", not_empty, broker, unused;
    /// Listener that the remote log metadata manager connects to.
    "remote.log.metadata.manager.listener.name": string, not_empty, broker, unused;
    /// Maximum number of queued remote reads.
    "remote.log.reader.max.pending.tasks": int = "100", at_least(1), broker, unused;
    /// Number of threads that read from remote storage.
    "remote.log.reader.threads": int = "10", at_least(1), broker, cluster_wide, unused;
    /// Class that implements remote storage.
    "remote.log.storage.manager.class.name": string, not_empty, broker, unused;
    /// Class path of the remote storage manager.
    "remote.log.storage.manager.class.path": string, broker, unused;
    /// Prefix of the properties passed to the remote storage manager.
    "remote.log.storage.manager.impl.prefix": string = "rsm.config.", not_empty, broker, unused;
    /// Enables Kafka's plugins for tiered storage. Set janus.remote.url instead.
    "remote.log.storage.system.enable": boolean = "false", broker, refused;
}
