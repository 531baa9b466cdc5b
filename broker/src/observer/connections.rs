//! Metrics of connections and authentication, by listener.

use telemetry::{Kind, MetricsPage};

use crate::metrics::{ConnectionMetrics, Metrics};
use crate::network::NetworkConfig;

pub(super) fn write_oauth_keys_missing(network: &NetworkConfig, page: &mut MetricsPage) {
    let help = "1 while a listener cannot verify tokens, because it has not loaded the JWKS";
    let mut family = page.start_family("janus_oauth_keys_missing", Kind::Gauge, help);
    for (name, listener) in &network.listeners {
        family.write_sample(&[("listener", name)], u8::from(listener.security.lacks_keys()));
    }
}

pub(super) fn write(metrics: &Metrics, page: &mut MetricsPage) {
    let listeners = metrics.listeners();
    let mut family = |name: &str, kind, help, value: fn(&ConnectionMetrics) -> u64| {
        let name = format!("kafka_server_socket_server_metrics_{name}");
        let mut family = page.start_family(&name, kind, help);
        for (listener, connections) in &listeners {
            family.write_sample(&[("listener", listener)], value(connections));
        }
    };
    family("connection_count", Kind::Gauge, "Open connections", |it| {
        it.opened.get().saturating_sub(it.closed.get())
    });
    family("connection_creation_total", Kind::Counter, "Connections accepted", |it| {
        it.opened.get()
    });
    family("connection_close_total", Kind::Counter, "Connections closed", |it| it.closed.get());
    family(
        "connection_rejected_total",
        Kind::Counter,
        "Connections closed by a limit of their IP address",
        |it| it.rejected.get(),
    );
    family("successful_authentication_total", Kind::Counter, "Successful authentications", |it| {
        it.authenticated.get()
    });
    family(
        "failed_authentication_total",
        Kind::Counter,
        "Failed TLS handshakes and SASL logins",
        |it| it.failed_authentications.get(),
    );
    family(
        "successful_reauthentication_total",
        Kind::Counter,
        "Successful re-authentications",
        |it| it.reauthenticated.get(),
    );
    family("failed_reauthentication_total", Kind::Counter, "Failed re-authentications", |it| {
        it.failed_reauthentications.get()
    });
    family(
        "expired_connections_killed_total",
        Kind::Counter,
        "Connections closed because their session expired",
        |it| it.expired.get(),
    );
}
