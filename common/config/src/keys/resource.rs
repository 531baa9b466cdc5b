//! Config keys of groups and client metrics subscriptions.

use crate::key::table;

table! {
    /// Interval between assignment updates for this consumer group.
    "consumer.assignment.interval.ms": int = "1000", at_least(0), group;
    /// Heartbeat interval for members of this consumer group.
    "consumer.heartbeat.interval.ms": int = "5000", at_least(1), group;
    /// Session timeout for members of this consumer group.
    "consumer.session.timeout.ms": int = "45000", at_least(1), group;
    /// Interval between assignment updates for this share group.
    "share.assignment.interval.ms": int = "1000", at_least(0), group;
    /// Where this share group starts: latest, earliest, or by_duration:PnDTnHnMnS.
    "share.auto.offset.reset": string = "latest", group;
    /// Maximum number of times that a record is delivered to this share group.
    "share.delivery.count.limit": int = "5", at_least(2), group;
    /// Heartbeat interval for members of this share group.
    "share.heartbeat.interval.ms": int = "5000", at_least(1), group;
    /// Whether this share group reads uncommitted transactional records.
    "share.isolation.level": string = "read_uncommitted",
        one_of(&["read_committed", "read_uncommitted"]), group;
    /// Maximum number of locked records per share partition.
    "share.partition.max.record.locks": int = "2000", at_least(100), group;
    /// Time that a record stays locked after delivery to a share consumer.
    "share.record.lock.duration.ms": int = "30000", at_least(1000), group;
    /// Whether members of this share group can renew record locks.
    "share.renew.acknowledge.enable": boolean = "true", group;
    /// Session timeout for members of this share group.
    "share.session.timeout.ms": int = "45000", at_least(1), group;
    /// Interval between assignment updates for this streams group.
    "streams.assignment.interval.ms": int = "1000", at_least(0), group;
    /// Heartbeat interval for members of this streams group.
    "streams.heartbeat.interval.ms": int = "5000", at_least(1), group;
    /// Time to delay the first rebalance of a streams group so that more members can join.
    "streams.initial.rebalance.delay.ms": int = "3000", at_least(0), group;
    /// Number of standby replicas per task.
    "streams.num.standby.replicas": int = "0", at_least(0), group;
    /// Session timeout for members of this streams group.
    "streams.session.timeout.ms": int = "45000", at_least(1), group;
    /// Whether this consumer group's assignments are computed on a background thread.
    "consumer.assignor.offload.enable": boolean = "true", group, internal, unused;
    /// Whether a dead letter of this share group has a copy of the record.
    "errors.deadletterqueue.copy.record.enable": boolean = "false", group;
    /// Topic for the dead letters of this share group.
    "errors.deadletterqueue.topic.name": string = "", group;
    /// Whether this share group's assignments are computed on a background thread.
    "share.assignor.offload.enable": boolean = "true", group, internal, unused;
    /// Lag up to which a client of this streams group counts as caught up.
    "streams.acceptable.recovery.lag": long = "10000", at_least(0), group, internal, unused;
    /// Task assignor of this streams group.
    "streams.assignor.name": string, group, unused;
    /// Whether this streams group's assignments are computed on a background thread.
    "streams.assignor.offload.enable": boolean = "true", group, internal, unused;
    /// Number of warm-up replicas in this streams group.
    "streams.num.warmup.replicas": int = "2", at_least(0), group, internal, unused;
    /// Client tags over which this streams group spreads the standby replicas of a task.
    "streams.rack.aware.assignment.tags": list = "", group, unused;
    /// Interval at which members of this streams group report their task offsets.
    "streams.task.offset.interval.ms": int = "60000", at_least(1), group, internal, unused;
    /// Interval at which clients push metrics for this subscription.
    "interval.ms": int = "300000", between(100, 3_600_000), client_metrics;
    /// Criteria that select the clients for this subscription.
    "match": list = "", client_metrics;
    /// Name prefixes of the metrics that this subscription collects.
    "metrics": list = "", client_metrics;
}
