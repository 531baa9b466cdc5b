//! Binds the ports of this broker, before it advertises any address.

use std::io;

use config::{Listener, Listeners, Settings, setting};
use tokio::net::TcpListener;

use super::{RunError, fatal_error};
use crate::server::{self, BoundListener};

pub(super) struct BoundPorts {
    /// The listeners for clients and other brokers.
    pub(super) listeners: Vec<BoundListener>,
    /// The advertised addresses of `listeners`.
    pub(super) advertised: Vec<metadata::Listener>,
    /// The listeners of the metrics endpoint (`janus.metrics.listener`).
    pub(super) metrics: Vec<TcpListener>,
}

impl BoundPorts {
    pub(super) async fn bind(settings: &Settings, wanted: &Listeners) -> Result<Self, RunError> {
        let mut listeners = Vec::new();
        let mut advertised = Vec::new();
        for listener in &wanted.listeners {
            let bound = bind(listener).await.map_err(|error| {
                fatal_error(format!("cannot bind {}: {error}", listener.bind_address()))
            })?;
            advertised.push(to_advertised_listener(listener, bound.address.port()));
            listeners.push(bound);
        }
        let mut metrics = Vec::new();
        for address in settings.get(setting!("janus.metrics.listener")) {
            let listener = TcpListener::bind(address).await;
            metrics.push(
                listener.map_err(|error| fatal_error(format!("cannot bind {address}: {error}")))?,
            );
        }
        Ok(Self { listeners, advertised, metrics })
    }
}

async fn bind(listener: &Listener) -> io::Result<BoundListener> {
    server::bind(&listener.name, &listener.bind_addresses()?).await
}

fn to_advertised_listener(listener: &Listener, bound_port: u16) -> metadata::Listener {
    metadata::Listener {
        name: listener.name.clone(),
        host: listener.advertised_host.clone(),
        port: if listener.advertised_port == 0 { bound_port } else { listener.advertised_port },
        security_protocol: listener.security_protocol.to_string(),
    }
}
