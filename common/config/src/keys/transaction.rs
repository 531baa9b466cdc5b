//! Config keys for transactions.

use crate::key::table;

table! {
    /// Maximum transaction timeout that a producer can request.
    "transaction.max.timeout.ms": int = "900000", at_least(1), broker;
    /// Time after which an idle transactional ID expires.
    "transactional.id.expiration.ms": int = "604800000", at_least(1), broker;
    /// Memory for transactional IDs and the partitions of their transactions, per partition of the
    /// transaction state topic. At the limit, new IDs are rejected until old ones expire.
    "janus.transaction.state.max.bytes": long = "33554432", at_least(1024), broker;
    /// Interval between checks for timed-out transactions. Janus aborts each transaction when its
    /// timeout expires.
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": int = "10000",
        at_least(1), broker, unused;
    /// Interval between checks for expired transactional IDs.
    "transaction.remove.expired.transaction.cleanup.interval.ms": int = "3600000",
        at_least(1), broker;
    /// Whether to verify that a partition is part of a transaction before appending to it. Janus
    /// always verifies.
    "transaction.partition.verification.enable": boolean = "true", broker, cluster_wide, unused;
    /// Size of the read buffer used to load transaction state.
    "transaction.state.log.load.buffer.size": int = "5242880", at_least(1), broker, unused;
    /// Minimum number of in-sync replicas for the transaction state topic. Unless this key is set, it
    /// applies only if the topic starts with three replicas.
    "transaction.state.log.min.isr": int = "2", at_least(1), broker,
        adapted("2 from three replicas, or else 1");
    /// Number of partitions in the transaction state topic. Do not change it after the topic is
    /// created.
    "transaction.state.log.num.partitions": int = "50", at_least(1), broker;
    /// Replication factor of the transaction state topic. Unless this key is set, a lower
    /// `offsets.topic.replication.factor` applies, or else the topic gains replicas as brokers join.
    "transaction.state.log.replication.factor": short = "3", at_least(1), broker,
        adapted("the number of brokers, up to 3");
    /// Segment size of the transaction state topic.
    "transaction.state.log.segment.bytes": int = "104857600", at_least(1), broker;
    /// Enables two-phase commit with an external coordinator.
    "transaction.two.phase.commit.enable": boolean = "false", broker, unused;
    /// Maximum time that a request waits for the producer's previous transaction to complete before
    /// it is rejected with CONCURRENT_TRANSACTIONS.
    "add.partitions.to.txn.retry.backoff.max.ms": int = "100", at_least(0), broker;
    /// Backoff between attempts to add a partition to a transaction.
    "add.partitions.to.txn.retry.backoff.ms": int = "20", at_least(1), broker, unused;
}
