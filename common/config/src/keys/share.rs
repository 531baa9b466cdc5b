//! Config keys for share groups and the share coordinator.

use crate::key::table;

table! {
    /// Whether a missing dead-letter topic of a share group is created.
    "errors.deadletterqueue.auto.create.topics.enable": boolean = "false",
        broker, cluster_wide;
    /// Prefix that the names of dead-letter topics must have.
    "errors.deadletterqueue.topic.name.prefix": string = "dlq.", broker, cluster_wide;
    /// Interval between assignment updates for a share group.
    "group.share.assignment.interval.ms": int = "1000", at_least(0), broker, cluster_wide;
    /// Whether the assignments of share groups are computed on a background thread.
    "group.share.assignor.offload.enable": boolean = "true", broker, internal, unused;
    /// Server-side assignors available to share groups.
    "group.share.assignors": list = "simple", broker, unused;
    /// Maximum number of times that a record is delivered to a share group.
    "group.share.delivery.count.limit": int = "5", between(2, 10), broker;
    /// Class that writes the dead letters of share groups.
    "group.share.dlq.manager.class.name": string =
        "org.apache.kafka.server.share.dlq.DefaultShareGroupDLQManager",
        broker, internal, unused;
    /// Default heartbeat interval for share group members.
    "group.share.heartbeat.interval.ms": int = "5000", at_least(1), broker;
    /// Interval between attempts to initialize share group state.
    "group.share.initialize.retry.interval.ms": int = "30000",
        at_least(1), broker, internal, unused;
    /// Maximum assignment interval allowed for a share group.
    "group.share.max.assignment.interval.ms": int = "15000", at_least(0), broker;
    /// Maximum delivery count limit allowed for a share group.
    "group.share.max.delivery.count.limit": int = "10", between(5, 25), broker;
    /// Maximum heartbeat interval allowed for a share group.
    "group.share.max.heartbeat.interval.ms": int = "15000", at_least(1), broker;
    /// Maximum record lock limit allowed for a share group.
    "group.share.max.partition.max.record.locks": int = "4000",
        between(2000, 10_000), broker;
    /// Maximum record lock duration allowed for a share group.
    "group.share.max.record.lock.duration.ms": int = "60000",
        between(30_000, 3_600_000), broker;
    /// Maximum session timeout allowed for a share group.
    "group.share.max.session.timeout.ms": int = "60000", at_least(1), broker;
    /// Maximum number of share sessions on a broker.
    "group.share.max.share.sessions": int = "2000", at_least(1), broker;
    /// Maximum number of members in a share group.
    "group.share.max.size": int = "200", between(1, 1000), broker;
    /// Minimum assignment interval allowed for a share group.
    "group.share.min.assignment.interval.ms": int = "0", at_least(0), broker;
    /// Minimum delivery count limit allowed for a share group.
    "group.share.min.delivery.count.limit": int = "2", between(2, 5), broker;
    /// Minimum heartbeat interval allowed for a share group.
    "group.share.min.heartbeat.interval.ms": int = "5000", at_least(1), broker;
    /// Minimum record lock limit allowed for a share group.
    "group.share.min.partition.max.record.locks": int = "100", between(100, 2000), broker;
    /// Minimum record lock duration allowed for a share group.
    "group.share.min.record.lock.duration.ms": int = "15000", between(1000, 30_000), broker;
    /// Minimum session timeout allowed for a share group.
    "group.share.min.session.timeout.ms": int = "45000", at_least(1), broker;
    /// Maximum number of locked records per share partition.
    "group.share.partition.max.record.locks": int = "2000", between(100, 10_000), broker;
    /// Class that persists share group state.
    "group.share.persister.class.name": string =
        "org.apache.kafka.server.share.persister.DefaultStatePersister",
        broker, internal, unused;
    /// Time that a record stays locked after delivery to a share consumer.
    "group.share.record.lock.duration.ms": int = "30000", between(1000, 3_600_000), broker;
    /// Default session timeout for share group members.
    "group.share.session.timeout.ms": int = "45000", at_least(1), broker;
    /// Time that the share coordinator waits to batch writes.
    "share.coordinator.append.linger.ms": int = "-1", at_least(-1), broker, unused;
    /// Maximum size of a write buffer that the share coordinator retains for reuse.
    "share.coordinator.cached.buffer.max.bytes": int = "1048588",
        at_least(524_288), broker, cluster_wide, unused;
    /// Interval between snapshots of idle share partitions.
    "share.coordinator.cold.partition.snapshot.interval.ms": int = "300000",
        at_least(1), broker, internal, unused;
    /// Size of the read buffer used to load share group state.
    "share.coordinator.load.buffer.size": int = "5242880", at_least(1), broker, unused;
    /// Number of update records between snapshots of share group state.
    "share.coordinator.snapshot.update.records.per.snapshot": int = "500",
        between(0, 500), broker, unused;
    /// Numeric ID of the compression codec for the share state topic.
    "share.coordinator.state.topic.compression.codec": int = "0", broker, unused;
    /// Minimum number of in-sync replicas for the share state topic. Unless this key is set, it applies
    /// only if the topic starts with three replicas.
    "share.coordinator.state.topic.min.isr": short = "2", at_least(1), broker,
        adapted("2 from three replicas, or else 1");
    /// Number of partitions in the share state topic.
    "share.coordinator.state.topic.num.partitions": int = "50", at_least(1), broker;
    /// Interval at which obsolete records are pruned from the share state topic.
    "share.coordinator.state.topic.prune.interval.ms": int = "300000",
        at_least(1), broker, internal;
    /// Replication factor of the share state topic. Unless this key is set, a lower
    /// `offsets.topic.replication.factor` applies, or else the topic gains replicas as brokers join.
    "share.coordinator.state.topic.replication.factor": short = "3", at_least(1), broker,
        adapted("the number of brokers, up to 3");
    /// Segment size of the share state topic.
    "share.coordinator.state.topic.segment.bytes": int = "104857600", at_least(1), broker;
    /// Number of share coordinator threads.
    "share.coordinator.threads": int = "1", at_least(1), broker, unused;
    /// Maximum time that the share coordinator waits for a write to be replicated.
    "share.coordinator.write.timeout.ms": int = "5000", at_least(1), broker;
}
