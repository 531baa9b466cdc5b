//! Config keys for consumer groups and their offsets.

use crate::key::table;

table! {
    /// Time that the coordinator delays the first rebalance of a new group so that more members can
    /// join.
    "group.initial.rebalance.delay.ms": int = "3000", broker;
    /// Maximum session timeout that a group member can request.
    "group.max.session.timeout.ms": int = "1800000", broker;
    /// Minimum session timeout that a group member can request.
    "group.min.session.timeout.ms": int = "6000", broker;
    /// Maximum number of members in a group.
    "group.max.size": int = "2147483647", at_least(1), broker;
    /// Time that the group coordinator waits to batch writes. Set to -1 for an adaptive delay.
    "group.coordinator.append.linger.ms": int = "-1", at_least(-1), broker, unused;
    /// Number of threads that compute large assignments and evaluate regular expressions.
    "group.coordinator.background.threads": int = "2", at_least(1), broker;
    /// Maximum size of a write buffer that the group coordinator retains for reuse.
    "group.coordinator.cached.buffer.max.bytes": int = "1048588",
        at_least(524_288), broker, cluster_wide, unused;
    /// Rebalance protocols enabled on the group coordinator. `classic` is always enabled, and
    /// `share` has no effect.
    "group.coordinator.rebalance.protocols": list = "classic,consumer,streams",
        one_of(&["consumer", "classic", "share", "streams"]), broker;
    /// Number of group coordinator threads.
    "group.coordinator.threads": int = "4", at_least(1), broker, unused;
    /// Interval between assignment updates for a consumer group.
    "group.consumer.assignment.interval.ms": int = "1000",
        at_least(0), broker, cluster_wide;
    /// Server-side assignors available to consumer groups. The first is the default.
    "group.consumer.assignors": list = "uniform,range", broker;
    /// Default heartbeat interval for consumer group members.
    "group.consumer.heartbeat.interval.ms": int = "5000", at_least(1), broker;
    /// Maximum assignment interval allowed for a consumer group.
    "group.consumer.max.assignment.interval.ms": int = "15000", at_least(0), broker;
    /// Maximum heartbeat interval allowed for a consumer group.
    "group.consumer.max.heartbeat.interval.ms": int = "15000", at_least(1), broker;
    /// Maximum session timeout allowed for a consumer group.
    "group.consumer.max.session.timeout.ms": int = "60000", at_least(1), broker;
    /// Maximum number of members in a group that uses the consumer protocol.
    "group.consumer.max.size": int = "2147483647", at_least(1), broker;
    /// Directions in which groups can migrate between the classic and consumer protocols.
    "group.consumer.migration.policy": string = "bidirectional",
        one_of_ignoring_case(&["DISABLED", "DOWNGRADE", "UPGRADE", "BIDIRECTIONAL"]),
        broker;
    /// Minimum assignment interval allowed for a consumer group.
    "group.consumer.min.assignment.interval.ms": int = "0", at_least(0), broker;
    /// Minimum heartbeat interval allowed for a consumer group.
    "group.consumer.min.heartbeat.interval.ms": int = "5000", at_least(1), broker;
    /// Minimum session timeout allowed for a consumer group.
    "group.consumer.min.session.timeout.ms": int = "45000", at_least(1), broker;
    /// Interval at which regular expression subscriptions are refreshed.
    "group.consumer.regex.refresh.interval.ms": int = "600000",
        at_least(10_000), broker, internal;
    /// Default session timeout for members that use the consumer protocol.
    "group.consumer.session.timeout.ms": int = "45000", at_least(1), broker;
    /// Maximum size of the metadata attached to a committed offset.
    "offset.metadata.max.bytes": int = "4096", broker;
    /// Maximum time to wait for an offset commit to be replicated.
    "offsets.commit.timeout.ms": int = "5000", at_least(1), broker;
    /// Size of the read buffer used to load committed offsets.
    "offsets.load.buffer.size": int = "5242880", at_least(1), broker, unused;
    /// Interval between checks for expired offsets.
    "offsets.retention.check.interval.ms": long = "600000", at_least(1), broker;
    /// Time to retain committed offsets after a group becomes empty.
    "offsets.retention.minutes": int = "10080", at_least(1), broker;
    /// Numeric ID of the compression codec for the offsets topic.
    "offsets.topic.compression.codec": int = "0", broker, unused;
    /// Number of partitions in the offsets topic. Do not change it after the topic is created.
    "offsets.topic.num.partitions": int = "50", at_least(1), broker;
    /// Replication factor of the offsets topic. If it is set, the topic is not created until this many
    /// brokers are registered. Otherwise the topic gains replicas as brokers join.
    "offsets.topic.replication.factor": short = "3", at_least(1), broker,
        adapted("the number of brokers, up to 3");
    /// Segment size of the offsets topic.
    "offsets.topic.segment.bytes": int = "104857600", at_least(1), broker;
    /// Interval between assignment updates for a streams group.
    "group.streams.assignment.interval.ms": int = "1000", at_least(0), broker, cluster_wide;
    /// Default heartbeat interval for streams group members.
    "group.streams.heartbeat.interval.ms": int = "5000", at_least(1), broker;
    /// Time to delay the first rebalance of a streams group so that more members can join.
    "group.streams.initial.rebalance.delay.ms": int = "3000", at_least(0), broker;
    /// Maximum assignment interval allowed for a streams group.
    "group.streams.max.assignment.interval.ms": int = "15000", at_least(0), broker;
    /// Maximum heartbeat interval allowed for a streams group.
    "group.streams.max.heartbeat.interval.ms": int = "15000", at_least(1), broker;
    /// Maximum session timeout allowed for a streams group.
    "group.streams.max.session.timeout.ms": int = "60000", at_least(1), broker;
    /// Maximum number of members in a streams group.
    "group.streams.max.size": int = "2147483647", at_least(1), broker;
    /// Maximum number of standby replicas allowed for a streams group.
    "group.streams.max.standby.replicas": int = "2", at_least(0), broker;
    /// Minimum assignment interval allowed for a streams group.
    "group.streams.min.assignment.interval.ms": int = "0", at_least(0), broker;
    /// Minimum heartbeat interval allowed for a streams group.
    "group.streams.min.heartbeat.interval.ms": int = "5000", at_least(1), broker;
    /// Minimum session timeout allowed for a streams group.
    "group.streams.min.session.timeout.ms": int = "45000", at_least(1), broker;
    /// Number of standby replicas per task.
    "group.streams.num.standby.replicas": int = "0", at_least(0), broker;
    /// Default session timeout for streams group members.
    "group.streams.session.timeout.ms": int = "45000", at_least(1), broker;
    /// Lag up to which a client counts as caught up, and can get an active task.
    "group.streams.acceptable.recovery.lag": long = "10000", at_least(0), broker, internal, unused;
    /// Whether the assignments of streams groups are computed on a background thread.
    "group.streams.assignor.offload.enable": boolean = "true", broker, internal, unused;
    /// Server-side task assignors available to streams groups.
    "group.streams.assignors": list = "sticky", broker, unused;
    /// Maximum number of warm-up replicas allowed for a streams group.
    "group.streams.max.warmup.replicas": int = "20", at_least(0), broker, internal, unused;
    /// Minimum interval between reports of task offsets allowed for a streams group.
    "group.streams.min.task.offset.interval.ms": int = "15000", at_least(1), broker, internal, unused;
    /// Number of warm-up replicas in a streams group.
    "group.streams.num.warmup.replicas": int = "2", at_least(0), broker, internal, unused;
    /// Client tags over which the standby replicas of a task are spread.
    "group.streams.rack.aware.assignment.tags": list = "", broker, unused;
    /// Interval at which members of a streams group report their task offsets.
    "group.streams.task.offset.interval.ms": int = "60000", at_least(1), broker, internal, unused;
    /// Class that stores the descriptions of streams topologies.
    "group.streams.topology.description.plugin.class": class, broker, unused;
    /// Whether the assignments of consumer groups are computed on a background thread.
    "group.consumer.assignor.offload.enable": boolean = "true", broker, internal, unused;
}
