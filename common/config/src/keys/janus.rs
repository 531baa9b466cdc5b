//! Config keys that exist only in Janus.

use crate::key::table;

table! {
    /// Path to the shared secret that brokers and controllers use to authenticate to each other.
    "janus.cluster.secret.file": string, both;
    /// Allows listeners on non-loopback interfaces without a cluster secret.
    "janus.insecure": boolean = "false", both;
    /// Overrides the addresses used to connect to brokers and controllers, by node ID.
    "janus.peer.address.map": list = "", each("=", "ID=HOST:PORT"), both;
    /// Overrides the addresses used to connect to the servers in the ZooKeeper connection string.
    "janus.zookeeper.address.map": list = "", address_map, both;
    /// Kinds of Kafka metadata in ZooKeeper that a controller may ignore instead of rejecting the
    /// ensemble. An adoption cannot ignore SCRAM credentials, quotas, or the ACLs of a cluster with an authorizer.
    "janus.zookeeper.ignored.metadata": list = "",
        one_of(&[
            "acls", "scram-credentials", "quotas", "delegation-tokens", "topic-deletions",
            "reassignments", "kraft-migration", "tiered-storage",
        ]),
        controller;
    /// Whether to fence a broker immediately when its connection closes and its port refuses
    /// connections, without waiting for the session timeout.
    "janus.fence.on.process.death": boolean = "true", controller;
    /// How long a partition waits for replicas that are down, after its last eligible replica has
    /// returned from an unclean shutdown. The most complete log then leads. With 0, that replica
    /// leads at once, even if it lost records. The wait for the last known eligible replicas has no
    /// limit.
    "janus.unclean.recovery.timeout.ms": int = "15000", at_least(0), controller;
    /// Whether a newly elected controller probes brokers that have not reconnected.
    "janus.probe.brokers.on.takeover": boolean = "true", controller;
    /// Whether the controller replaces replicas that stay unusable, because their broker is absent or
    /// their disk is full or has failed.
    "janus.healing.enable": boolean = "true", both, cluster_wide;
    /// Time that a replica must be unusable before it is replaced.
    "janus.healing.delay.ms": long = "1800000", at_least(0), both, cluster_wide;
    /// Healing waits while a larger share of the brokers is absent. One broker is always allowed.
    "janus.healing.max.absent.brokers.percentage": int = "40", between(0, 100), both, cluster_wide;
    /// Pauses healing and balancing until it is unset.
    "janus.healing.maintenance": boolean = "false", both, cluster_wide;
    /// Pauses healing and balancing for this time, counted from the last change of the value. The
    /// controller then removes it. Only the cluster-wide dynamic value counts.
    "janus.healing.pause.ms": long, at_least(0), both, cluster_wide;
    /// Bytes per second at which a broker copies reassigned replicas while healing or balancing is
    /// enabled, unless follower.replication.throttled.rate applies.
    "janus.healing.throttled.rate": long = "52428800", at_least(1), broker, cluster_wide;
    /// Whether the controller moves replicas to emptier brokers, and off disks that are filling.
    "janus.balancing.enable": boolean = "false", both, cluster_wide;
    /// Balancing starts no move while this many reassignments are in progress.
    "janus.balancing.max.moves": int = "5", between(1, 1000), both, cluster_wide;
    /// While it is set, no record, tombstone or committed offset is deleted for its age. A restore sets
    /// it if something would expire at the first start. Only the cluster-wide dynamic value counts.
    "janus.expiration.paused": boolean = "false", broker, cluster_wide;
    /// A broker reports its backup as overdue if no complete run of `janus backup` has started within
    /// this time. Unset, it reports nothing.
    "janus.backup.max.age.ms": long, at_least(1), broker, cluster_wide;
    /// The throttle rates that a move with --throttle has replaced, and restores when it ends.
    "janus.replaced.throttled.rates": string, broker, per_broker, internal;
    /// Whether a broker fences itself when it cannot renew its lease before it expires.
    "janus.self.fencing": boolean = "true", broker;
    /// Address of the HTTP listener for metrics, events and health probes. If empty, the listener is
    /// disabled.
    "janus.metrics.listener": list = "", each("", "HOST:PORT"), both;
    /// Idle time after which a partition is flushed to disk, so that it does not need log recovery
    /// at the next startup.
    "janus.log.rest.ms": long = "15000", at_least(0), broker;
    /// Rate at which a broker reads its logs in the background to find corrupt batches. 0 turns that off.
    "janus.log.scrub.max.bytes.per.second": long = "4194304", at_least(0), broker, cluster_wide;
    /// Shortest time between the starts of two passes over all logs in search of corrupt batches.
    "janus.log.scrub.interval.ms": long = "86400000", at_least(100), broker, cluster_wide;
    /// Default of the topic setting janus.flush.at.min.isr.
    "janus.log.flush.at.min.isr": boolean = "true", broker, cluster_wide;
    /// Time that a partition waits for more records before a sync that flush.messages requires. Saves
    /// disk operations and adds latency.
    "janus.log.flush.linger.ms": long = "0", between(0, 1000), broker, cluster_wide;
    /// Sends older records to consumers straight from the page cache, on listeners without TLS. The broker
    /// then does not check their CRC, so consumers must set check.crcs=true.
    "janus.fetch.zero.copy.enable": boolean = "false", broker;
    /// The broker checks every read, whatever the value. Only janus.fetch.zero.copy.enable skips the check.
    "janus.fetch.check.expiration.ms": long = "0", at_least(0), broker, cluster_wide, unused;
    /// Memory for the newest records of all partitions.
    "janus.log.tail.cache.bytes": long = "33554432", at_least(0), broker,
        adapted("32 MiB, at most 1/64 of the memory limit");
    /// Total size of unread responses beyond which each connection is limited to 1 MiB.
    "janus.queued.max.response.bytes": long = "268435456", at_least(1), broker,
        adapted("256 MiB, at most 1/8 of the memory limit");
    /// Memory for the metrics that clients push. Further series are dropped.
    "janus.telemetry.memory.bytes": long = "33554432", at_least(0), broker;
    /// The limit on topics, partitions, groups and other elements in a client's request, in addition to five
    /// for each partition of the cluster. An element takes up to 1 KiB while the request runs.
    "janus.request.max.elements": int = "200000", at_least(1000), broker;
    /// Space that the broker reserves in each log directory and releases when the disk is full, so that
    /// deletions still work. At most 1/32 of the disk is reserved.
    "janus.log.dir.reserved.bytes": long = "16777216", at_least(0), broker;
    /// Whether the leader decompresses produced batches to validate every record. If false, it trusts the
    /// header of a compressed batch, so a faulty producer can store records that consumers cannot read or
    /// that retention deletes early.
    "janus.produce.validate.compressed.records": boolean = "true", broker;
    /// Directory for server log files. If not set, the server logs to stderr.
    "janus.log.dir": string, both;
    /// Size at which the server log file is rotated.
    "janus.log.file.bytes": long = "104857600", at_least(1024), both;
    /// Number of server log files to retain, including the current file.
    "janus.log.files": int = "10", between(1, 1000), both;
    /// Format of the server log: Kafka-style text, or one JSON object per line.
    "janus.log.format": string = "text", one_of(&["text", "json"]), both;
}
