//! Kafka 3.x config keys that have since been removed, but that existing files may still contain.

use crate::key::table;

table! {
    /// Removed. Use advertised.listeners instead.
    "advertised.host.name": string, broker, retired;
    /// Removed. Use advertised.listeners instead.
    "advertised.port": string, broker, retired;
    /// Removed. Janus does not use JMX.
    "auto.include.jmx.reporter": string, both, retired;
    /// Removed. IDs are not generated; set node.id on every server.
    "broker.id.generation.enable": string, broker, retired;
    /// Removed. Brokers and controllers communicate over gRPC.
    "control.plane.listener.name": string, broker, retired;
    /// Removed. Brokers request a controlled shutdown through heartbeats.
    "controlled.shutdown.max.retries": string, broker, retired;
    /// Removed. Brokers request a controlled shutdown through heartbeats.
    "controlled.shutdown.retry.backoff.ms": string, broker, retired;
    /// Removed. Use delegation.token.secret.key instead.
    "delegation.token.master.key": string, both, retired;
    /// Removed. Eligible leader replicas are always enabled.
    "eligible.leader.replicas.enable": string, controller, retired;
    /// Removed. Janus has a single group coordinator implementation.
    "group.coordinator.new.enable": string, broker, retired;
    /// Removed. Use listeners instead.
    "host.name": string, broker, retired;
    /// Removed. The inter-broker protocol version is not configurable.
    "inter.broker.protocol.version": string, broker, retired;
    /// Removed. Only message format v2 is supported.
    "log.message.downconversion.enable": string, broker, retired;
    /// Removed. Only message format v2 is supported.
    "log.message.format.version": string, broker, retired;
    /// Removed. Use log.message.timestamp.before.max.ms and log.message.timestamp.after.max.ms
    /// instead.
    "log.message.timestamp.difference.max.ms": string, broker, retired;
    /// Removed. Offset commits always wait for all in-sync replicas.
    "offsets.commit.required.acks": string, broker, retired;
    /// Removed. Passwords are not stored in the cluster metadata.
    "password.encoder.cipher.algorithm": string, broker, retired;
    /// Removed. Passwords are not stored in the cluster metadata.
    "password.encoder.iterations": string, broker, retired;
    /// Removed. Passwords are not stored in the cluster metadata.
    "password.encoder.key.length": string, broker, retired;
    /// Removed. Passwords are not stored in the cluster metadata.
    "password.encoder.keyfactory.algorithm": string, broker, retired;
    /// Removed. Passwords are not stored in the cluster metadata.
    "password.encoder.old.secret": string, broker, retired;
    /// Removed. Passwords are not stored in the cluster metadata.
    "password.encoder.secret": string, broker, retired;
    /// Removed. Use listeners instead.
    "port": string, broker, retired;
    /// Removed. Static default quotas are not supported.
    "quota.consumer.default": string, broker, retired;
    /// Removed. Static default quotas are not supported.
    "quota.producer.default": string, broker, retired;
    /// Removed. IDs are not generated; set node.id on every server.
    "reserved.broker.max.id": string, broker, retired;
    /// Removed. Use janus mode switch instead.
    "zookeeper.metadata.migration.enable": string, both, retired;
    /// Removed. Use janus mode switch instead.
    "zookeeper.metadata.migration.min.batch.size": string, both, retired;
    /// Removed without a replacement.
    "zookeeper.sync.time.ms": string, both, retired;
}
