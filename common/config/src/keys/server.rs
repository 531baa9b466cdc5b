//! Config keys for a server's identity, data directories and lifecycle.

use crate::key::table;

table! {
    /// ID of this server. It must be unique across all brokers and controllers in the cluster.
    "node.id": int, at_least(0), both;
    /// Legacy alias for node.id.
    "broker.id": int = "-1", both;
    /// Roles of this server. If set, it must include broker for janus-broker and controller for
    /// janus-controller.
    "process.roles": list, one_of(&["broker", "controller"]), both;
    /// Rack or availability zone of this broker. Replicas are distributed across racks.
    "broker.rack": string, broker;
    /// Directory that stores partition data. Used if log.dirs is not set. A new broker needs one of the two
    /// keys: the default applies only if that directory already has the broker's data.
    "log.dir": list = "/tmp/kafka-logs", broker,
        adapted("none for a new server");
    /// Comma-separated directories that store partition data.
    "log.dirs": list, broker;
    /// Log directories that get no new replicas. A dynamic value of * cordons the whole broker.
    "cordoned.log.dirs": list = "", broker, per_broker;
    /// Time after which a broker restarts itself if the logs in a failed log directory do not close.
    "log.dir.failure.timeout.ms": long = "30000", at_least(1), broker;
    /// Interval at which a broker sends heartbeats to the active controller.
    "broker.heartbeat.interval.ms": int = "2000", both;
    /// Time without a heartbeat after which the controller fences a broker.
    "broker.session.timeout.ms": int = "9000", controller;
    /// Time after which a broker exits if the controller keeps rejecting its ID or its addresses.
    /// Keep it above the session timeout. A broker waits for an unreachable controller without limit.
    "initial.broker.registration.timeout.ms": int = "60000", broker;
    /// Whether a broker transfers partition leadership before it shuts down.
    "controlled.shutdown.enable": boolean = "true", broker;
    /// Number of threads for background tasks.
    "background.threads": int = "10", at_least(1), broker, cluster_wide, unused;
    /// Maximum number of threads that sync the logs of one log directory.
    "num.io.threads": int = "8", at_least(1), broker, cluster_wide,
        adapted("2 per CPU core, at least 8");
    /// Number of threads that handle requests and replication.
    "num.network.threads": int = "3", at_least(1), broker,
        adapted("the CPU cores");
    /// Number of logs per data directory that are loaded, recovered or closed concurrently.
    "num.recovery.threads.per.data.dir": int = "2", at_least(1), broker;
    /// Number of threads that move replicas between log directories.
    "num.replica.alter.log.dirs.threads": int, broker, unused;
    /// Timeout for requests to other servers.
    "request.timeout.ms": int = "30000", both, unused;
    /// Whether a topic is created automatically when a client requests one that does not exist.
    "auto.create.topics.enable": boolean = "true", broker;
    /// Whether clients can delete topics. Both the broker and the active controller must allow it.
    "delete.topic.enable": boolean = "true", both;
    /// Whether the controller periodically moves leadership back to preferred replicas.
    "auto.leader.rebalance.enable": boolean = "true", controller;
    /// Interval between checks for leader imbalance.
    "leader.imbalance.check.interval.seconds": long = "300", at_least(1), controller;
    /// Percentage of leader imbalance per broker that triggers a preferred leader election.
    "leader.imbalance.per.broker.percentage": int = "10", between(0, 100), controller;
    /// Whether an out-of-sync replica can become leader when no in-sync replica is available.
    /// Enabling this can lose acknowledged records.
    "unclean.leader.election.enable": boolean = "false", both, cluster_wide;
    /// Interval between checks for offline partitions that require an unclean leader election.
    "unclean.leader.election.interval.ms": long = "300000", at_least(1), controller, internal;
    /// Default replication factor for new topics. Unless it is set, a topic in a cluster of fewer than
    /// three brokers gets a replica on each, and gains replicas as brokers join.
    "default.replication.factor": int = "3", both,
        adapted("the number of brokers, up to 3");
    /// Default number of partitions for new topics.
    "num.partitions": int = "1", at_least(1), both;
    /// Minimum number of in-sync replicas, including the leader, required to accept a write with acks=all.
    /// The highest value in any server's file applies. Unless it is set, a partition with fewer than three
    /// replicas needs one.
    "min.insync.replicas": int = "2", at_least(1), both, cluster_wide,
        adapted("2 from three replicas, or else 1");
    /// Names of the providers that resolve variables in other values from files or the environment.
    "config.providers": list = "", both;
    /// Metrics reporter classes. Janus exposes Prometheus metrics instead.
    "metric.reporters": list = "org.apache.kafka.common.metrics.JmxReporter",
        both, cluster_wide, unused;
    /// Number of samples retained for each metric.
    "metrics.num.samples": int = "2", at_least(1), both, unused;
    /// Most detailed level at which metrics are recorded.
    "metrics.recording.level": string = "INFO", both, unused;
    /// Duration of each metrics sample.
    "metrics.sample.window.ms": long = "30000", at_least(1), both, unused;
    /// Polling interval for the reporters in kafka.metrics.reporters.
    "kafka.metrics.polling.interval.secs": int = "10", at_least(1), both, unused;
    /// Reporter classes for Yammer metrics.
    "kafka.metrics.reporters": list = "", both, unused;
    /// Maximum size of the metrics that a client can push in one request, also after decompression.
    "telemetry.max.bytes": int = "1048576", at_least(1), broker;
    /// Policy class that validates configuration changes.
    "alter.config.policy.class.name": class, controller, refused;
    /// Policy class that validates topic creation requests.
    "create.topic.policy.class.name": class, controller, refused;
    /// Enables unstable API versions.
    "unstable.api.versions.enable": boolean = "false", both, internal, unused;
    /// Enables unstable feature versions.
    "unstable.feature.versions.enable": boolean = "false", both, internal, unused;
    /// Maximum time allowed for server startup.
    "server.max.startup.time.ms": long = "9223372036854775807",
        at_least(0), broker, internal, unused;
}
