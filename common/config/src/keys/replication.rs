//! Config keys for follower replication and the ISR.

use crate::key::table;

table! {
    /// Number of replica fetchers per source broker. A change applies to a
    /// partition with its next leader epoch.
    "num.replica.fetchers": int = "1", at_least(1), broker, cluster_wide,
        adapted("a quarter of num.network.threads, from 1 to 8");
    /// Backoff before retrying a failed replica fetch.
    "replica.fetch.backoff.ms": int = "1000", at_least(0), broker, unused;
    /// Maximum number of bytes per partition that a follower requests in one fetch.
    "replica.fetch.max.bytes": int = "1048576", at_least(0), broker;
    /// Minimum number of bytes that a follower fetch waits for, up to replica.fetch.wait.max.ms.
    "replica.fetch.min.bytes": int = "1", broker;
    /// Maximum number of bytes that a follower requests in one fetch, across all partitions.
    "replica.fetch.response.max.bytes": int = "10485760", at_least(0), broker;
    /// Maximum time that a follower fetch waits for new records.
    "replica.fetch.wait.max.ms": int = "500", broker;
    /// Interval between high watermark checkpoints.
    "replica.high.watermark.checkpoint.interval.ms": long = "5000", broker;
    /// Time after which a follower that has not caught up with the leader is removed from the ISR.
    "replica.lag.time.max.ms": long = "30000", broker;
    /// `org.apache.kafka.common.replica.RackAwareReplicaSelector` lets consumers fetch from a follower in their rack.
    "replica.selector.class": string, broker;
    /// Size of the socket receive buffer for replication.
    "replica.socket.receive.buffer.bytes": int = "65536", broker, unused;
    /// Timeout for replica fetch requests.
    "replica.socket.timeout.ms": int = "30000", broker, unused;
    /// Number of samples retained for replication quotas.
    "replication.quota.window.num": int = "11", at_least(1), broker, unused;
    /// Duration of each sample for replication quotas.
    "replication.quota.window.size.seconds": int = "1", at_least(1), broker, unused;
    /// Number of samples retained for the quota on moves between log directories.
    "alter.log.dirs.replication.quota.window.num": int = "11", at_least(1), broker, unused;
    /// Duration of each sample for the quota on moves between log directories.
    "alter.log.dirs.replication.quota.window.size.seconds": int = "1", at_least(1), broker, unused;
    /// Whether an empty follower starts replicating from the last tiered offset.
    "follower.fetch.last.tiered.offset.enable": boolean = "false", broker, cluster_wide, unused;
    /// Maximum rate at which a leader sends data for throttled replicas, in bytes per second.
    "leader.replication.throttled.rate": long = "9223372036854775807",
        at_least(0), broker, cluster_wide;
    /// Maximum rate at which a follower fetches data for throttled replicas, in bytes per second.
    "follower.replication.throttled.rate": long = "9223372036854775807",
        at_least(0), broker, cluster_wide;
    /// Maximum rate of replica moves between log directories, in bytes per second.
    "replica.alter.log.dirs.io.max.bytes.per.second": long = "9223372036854775807",
        at_least(0), broker, cluster_wide;
}
