//! Config keys for listeners, connections and requests.

use crate::key::table;

table! {
    /// Comma-separated listeners, each in the form NAME://host:port. Omit the host to bind to all
    /// interfaces.
    "listeners": list = "PLAINTEXT://:9092", both, per_broker;
    /// Addresses that clients and other brokers use to connect to this broker. Defaults to
    /// listeners.
    "advertised.listeners": list, broker;
    /// Maps each listener name to a security protocol.
    "listener.security.protocol.map": string =
        "SASL_SSL:SASL_SSL,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT",
        both, per_broker;
    /// Name of the listener for inter-broker traffic.
    "inter.broker.listener.name": string, both;
    /// Security protocol for inter-broker traffic. Used if inter.broker.listener.name is not set.
    "security.inter.broker.protocol": string = "PLAINTEXT",
        one_of(&["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]), broker;
    /// Comma-separated names of the controller listeners.
    "controller.listener.names": list = "CONTROLLER", both;
    /// Listeners that start before the authorizer is initialized.
    "early.start.listeners": list, controller, unused;
    /// Maximum number of connections waiting to be accepted.
    "socket.listen.backlog.size": int = "50", at_least(1), both, unused;
    /// Maximum size of a request. The broker closes a connection that sends a larger request.
    "socket.request.max.bytes": int = "104857600", at_least(1), broker;
    /// Size of the socket receive buffer. Set to -1 for the operating system default.
    "socket.receive.buffer.bytes": int = "102400", broker, unused;
    /// Size of the socket send buffer. Set to -1 for the operating system default.
    "socket.send.buffer.bytes": int = "102400", broker, unused;
    /// Initial timeout for connecting to another server.
    "socket.connection.setup.timeout.ms": long = "10000", both, unused;
    /// Maximum timeout for connecting to another server. The timeout doubles after each failure, up
    /// to this value.
    "socket.connection.setup.timeout.max.ms": long = "30000", both, unused;
    /// Time after which the broker closes an idle connection.
    "connections.max.idle.ms": long = "600000", broker;
    /// Maximum lifetime of an authenticated session before the client must reauthenticate.
    "connections.max.reauth.ms": long = "0", broker;
    /// Delay before closing a connection after authentication fails.
    "connection.failed.authentication.delay.ms": int = "100", at_least(0), broker;
    /// Maximum number of connections to the broker. The limit applies separately to the
    /// inter-broker listener and to all other listeners combined.
    "max.connections": int = "2147483647", at_least(0), broker, cluster_wide;
    /// Maximum number of connections per IP address.
    "max.connections.per.ip": int = "2147483647", at_least(0), broker, cluster_wide;
    /// Per-host overrides of max.connections.per.ip, as comma-separated host:count entries.
    "max.connections.per.ip.overrides": string = "", broker, cluster_wide;
    /// Maximum number of new connections per second.
    "max.connection.creation.rate": int = "2147483647", at_least(0), broker, cluster_wide;
    /// Maximum number of queued requests before the broker stops reading from sockets.
    "queued.max.requests": int = "500", at_least(1), broker, unused;
    /// Maximum total size of in-flight client requests before the broker stops reading from sockets. Set to
    /// -1 for no limit.
    "queued.max.request.bytes": long = "268435456", between_or(1, i64::MAX, -1), broker,
        adapted("256 MiB, at most 1/8 of the memory limit");
    /// Maximum number of partitions described in one response.
    "max.request.partition.size.limit": int = "2000", at_least(1), broker;
    /// Maximum number of cached incremental fetch sessions.
    "max.incremental.fetch.session.cache.slots": int = "1000", at_least(0), broker;
    /// Maximum size of a fetch response.
    "fetch.max.bytes": int = "57671680", at_least(1024), broker,
        adapted("55 MiB, at most 1/32 of the memory limit");
    /// Number of requests between purges of the fetch purgatory.
    "fetch.purgatory.purge.interval.requests": int = "1000", broker, unused;
    /// Number of requests between purges of the produce purgatory.
    "producer.purgatory.purge.interval.requests": int = "1000", broker, unused;
    /// Number of requests between purges of the delete records purgatory.
    "delete.records.purgatory.purge.interval.requests": int = "1", broker, unused;
    /// Number of requests between purges of the share fetch purgatory.
    "share.fetch.purgatory.purge.interval.requests": int = "1000", broker, unused;
    /// Class that computes client quotas.
    "client.quota.callback.class": class, broker, refused;
    /// Number of quota windows for which request time above the quota is remembered.
    "quota.window.num": int = "11", at_least(1), broker;
    /// Length of a quota window. An idle client can use one window of its quota at once.
    "quota.window.size.seconds": int = "1", at_least(1), broker;
    /// Number of windows of its controller mutation quota that an idle client can use at once.
    "controller.quota.window.num": int = "11", at_least(1), both;
    /// Length of a window for controller mutation quotas.
    "controller.quota.window.size.seconds": int = "1", at_least(1), both;
}
