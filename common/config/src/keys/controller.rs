//! Config keys for the controllers, the raft quorum and ZooKeeper.

use crate::key::table;

table! {
    /// Comma-separated host:port addresses used to discover the controllers. The list does not need
    /// to include every controller.
    "controller.quorum.bootstrap.servers": list = "", each("", "HOST:PORT"), both;
    /// Static list of all controllers, as comma-separated id@host:port entries.
    "controller.quorum.voters": list = "", each("@", "ID@HOST:PORT"), both;
    /// Time that a controller waits without contact from a leader before it starts an election.
    "controller.quorum.election.timeout.ms": int = "1000", at_least(0), controller;
    /// Time without a successful fetch from the leader after which a voter becomes a candidate.
    "controller.quorum.fetch.timeout.ms": int = "2000", at_least(0), controller, unused;
    /// Maximum backoff between election attempts.
    "controller.quorum.election.backoff.max.ms": int = "1000", at_least(0), controller, unused;
    /// Time that the quorum leader waits to batch writes before it flushes them.
    "controller.quorum.append.linger.ms": int = "25", at_least(0), controller, unused;
    /// Timeout for requests between controllers.
    "controller.quorum.request.timeout.ms": int = "2000", at_least(0), controller, unused;
    /// Backoff before retrying a failed request to another controller.
    "controller.quorum.retry.backoff.ms": int = "20", at_least(0), controller, unused;
    /// Maximum size of a fetch from the metadata log.
    "controller.quorum.fetch.max.bytes": int = "1048576", at_least(1), controller, unused;
    /// Maximum size of a fetch from a metadata snapshot.
    "controller.quorum.fetch.snapshot.max.bytes": int = "1048576", at_least(1), controller, unused;
    /// Whether a controller joins the quorum automatically.
    "controller.quorum.auto.join.enable": boolean = "false", controller, unused;
    /// Socket timeout for connections between controllers and brokers.
    "controller.socket.timeout.ms": int = "30000", both, unused;
    /// Processing time above which a controller event is always logged.
    "controller.performance.always.log.threshold.ms": long = "2000",
        at_least(0), controller, internal, unused;
    /// Interval at which controller performance statistics are logged.
    "controller.performance.sample.period.ms": long = "60000",
        at_least(100), controller, internal, unused;
    /// Directory in which the controller stores metadata. Defaults to the first entry of log.dirs.
    "metadata.log.dir": string, controller;
    /// Number of bytes appended to the metadata log before a new snapshot is taken.
    "metadata.log.max.record.bytes.between.snapshots": long = "20971520", at_least(1), controller;
    /// Maximum time between metadata snapshots.
    "metadata.log.max.snapshot.interval.ms": long = "3600000", at_least(0), controller, unused;
    /// Maximum size of a metadata log segment.
    "metadata.log.segment.bytes": int = "1073741824", at_least(8_388_608), controller, unused;
    /// Maximum age of a metadata log segment before it is rolled.
    "metadata.log.segment.ms": long = "604800000", controller, unused;
    /// Interval at which an idle controller writes no-op records.
    "metadata.max.idle.interval.ms": int = "500", at_least(0), controller, unused;
    /// Maximum total size of retained metadata log segments and snapshots.
    "metadata.max.retention.bytes": long = "104857600", controller, unused;
    /// Retention time for metadata log segments and snapshots.
    "metadata.max.retention.ms": long = "604800000", controller, unused;
    /// Delay before obsolete metadata files are deleted.
    "internal.metadata.delete.delay.millis": long = "60000", controller, internal, unused;
    /// Overrides the metadata log segment size. For testing only.
    "internal.metadata.log.segment.bytes": int, controller, internal, unused;
    /// Maximum size of a batch in the metadata log.
    "internal.metadata.max.batch.size.in.bytes": int = "8388608", controller, internal, unused;
    /// ZooKeeper connection string: comma-separated host:port addresses, optionally followed by a
    /// chroot path. The default port is 2181. A host name may resolve to several servers.
    "zookeeper.connect": string, connect, both;
    /// Session timeout requested from ZooKeeper. A server whose session expires is considered failed.
    "zookeeper.session.timeout.ms": int = "18000", at_least(1), both,
        adapted("broker.session.timeout.ms if that is set, or else 18000");
    /// Timeout for connecting to ZooKeeper. Defaults to the session timeout.
    "zookeeper.connection.timeout.ms": int, at_least(1), both, unused;
    /// Maximum number of outstanding requests to ZooKeeper.
    "zookeeper.max.in.flight.requests": int = "10", at_least(1), both, unused;
    /// Whether znodes are protected with ACLs.
    "zookeeper.set.acl": boolean = "false", both;
    /// Socket class that the ZooKeeper Java client uses for TLS.
    "zookeeper.clientCnxnSocket": string, both, unused;
    /// Enables TLS for ZooKeeper connections.
    "zookeeper.ssl.client.enable": boolean = "false", both;
    /// TLS cipher suites enabled for ZooKeeper connections.
    "zookeeper.ssl.cipher.suites": list, both, rejected("if TLS is enabled");
    /// Enables certificate revocation list checks for ZooKeeper connections.
    "zookeeper.ssl.crl.enable": boolean = "false", both, rejected("if it is true and TLS is enabled");
    /// TLS versions enabled for ZooKeeper connections.
    "zookeeper.ssl.enabled.protocols": list,
        both, rejected("if it lacks TLSv1.2 and TLS is enabled");
    /// Hostname verification algorithm for ZooKeeper connections.
    "zookeeper.ssl.endpoint.identification.algorithm": string = "HTTPS",
        both, rejected("if it is empty and TLS is enabled");
    /// Path to the keystore for ZooKeeper connections.
    "zookeeper.ssl.keystore.location": string, both;
    /// Keystore password for ZooKeeper connections.
    "zookeeper.ssl.keystore.password": password, both;
    /// Keystore format for ZooKeeper connections.
    "zookeeper.ssl.keystore.type": string, both;
    /// Enables OCSP certificate checks for ZooKeeper connections.
    "zookeeper.ssl.ocsp.enable": boolean = "false", both, rejected("if it is true and TLS is enabled");
    /// Preferred TLS version for ZooKeeper connections.
    "zookeeper.ssl.protocol": string = "TLSv1.2", both, unused;
    /// Path to the truststore for ZooKeeper connections.
    "zookeeper.ssl.truststore.location": string, both;
    /// Truststore password for ZooKeeper connections.
    "zookeeper.ssl.truststore.password": password, both;
    /// Truststore format for ZooKeeper connections.
    "zookeeper.ssl.truststore.type": string, both;
}
