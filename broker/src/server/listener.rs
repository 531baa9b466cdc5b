//! Accepting connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use config::SecurityProtocol;
use security::Principal;
use socket2::SockRef;
use tls::{Handshake, Handshakes, Stream};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::connection::Connection;
use super::quota::{ConnectionQuota, Permit};
use super::session::Session;
use crate::api::Caller;
use crate::broker::Broker;
use crate::limits::PENDING_HANDSHAKES;
use crate::metrics::Connections;
use crate::network::ListenerConfig;

/// How long the kernel tries to deliver an answer, whatever `net.ipv4.tcp_retries2` says. That is set low
/// on our servers, so that they notice each other's deaths.
const UNACKNOWLEDGED_FOR: Duration = Duration::from_secs(120);

/// A port that is listened on, before anything is accepted.
pub struct Bound {
    pub name: Arc<str>,
    pub address: SocketAddr,
    listener: TcpListener,
}

/// Binds the first of these addresses that can be bound. Port 0 lets the system choose.
pub async fn bind(name: &str, addresses: &[SocketAddr]) -> io::Result<Bound> {
    let listener = TcpListener::bind(addresses).await?;
    let address = listener.local_addr()?;
    Ok(Bound { name: name.into(), address, listener })
}

/// Accepts until the task is dropped, which closes the connections. Those beyond a limit wait in the
/// kernel's queue; the port stays open, since controllers take a refused connection for a dead broker.
pub(super) async fn serve(bound: Bound, broker: Arc<Broker>, quota: Arc<ConnectionQuota>) {
    let Bound { name, listener, .. } = bound;
    let metrics = broker.metrics.listener(&name);
    let timeout =
        Duration::from_millis(broker.settings.i64("janus.handshake.timeout.ms").unsigned_abs());
    let mut handshakes = Handshakes::new(PENDING_HANDSHAKES, timeout);
    let mut connections = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            biased;
            Some(_) = connections.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        let (stream, address) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                // Out of descriptors, usually: connections end and make room.
                metrics
                    .log
                    .warn(format_args!("cannot accept a connection on listener {name}: {error}"));
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        prepare(&stream);
        // IPv4 clients of a listener for both look like IPv6 ones.
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        let ip_rate = broker.image().connection_creation_rate(address.ip());
        let permit = match quota.acquire(&name, address.ip(), ip_rate).await {
            Ok(permit) => permit,
            Err(reason) => {
                metrics.rejected.increment();
                metrics.log.warn(format_args!("rejected a connection from {address}: {reason}"));
                continue;
            }
        };
        let Some(config) = broker.network.config().listeners.get(&*name).cloned() else { continue };
        let is_secured = config.listener.security_protocol != SecurityProtocol::Plaintext;
        let handshake = if is_secured { Some(handshakes.begin().await) } else { None };
        let caller = Arc::new(Caller::new(name.clone(), address));
        metrics.opened.increment();
        let accepted =
            Accepted { broker: broker.clone(), caller, config, metrics: metrics.clone(), permit };
        connections.spawn(accepted.run(stream, handshake));
    }
}

/// A connection that is counted until this is dropped.
struct Accepted {
    broker: Arc<Broker>,
    caller: Arc<Caller>,
    config: Arc<ListenerConfig>,
    metrics: Arc<Connections>,
    permit: Permit,
}

impl Accepted {
    async fn run(self, socket: TcpStream, mut handshake: Option<Handshake>) {
        if !self.permit.delay.is_zero() {
            tokio::time::sleep(self.permit.delay).await;
        }
        let (broker, caller) = (self.broker.clone(), self.caller.clone());
        let session =
            Session::new(broker.clone(), caller.clone(), self.config.clone(), self.metrics.clone());
        let stream = match &mut handshake {
            None => Ok(socket.into()),
            Some(handshake) => tokio::select! {
                stream = self.negotiate(socket) => stream,
                error = handshake => Err(error),
            },
        };
        match stream {
            Ok(stream) => Connection::new(stream, broker, caller, session, handshake).run().await,
            // A port probe, or a client that gave up.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
            Err(error) => session.report(format_args!("TLS: {error}")),
        }
    }

    /// Performs the TLS handshake, if any. On an SSL listener the certificate determines the principal.
    async fn negotiate(&self, socket: TcpStream) -> io::Result<Stream> {
        let Some(acceptor) = &self.config.security.tls else { return Ok(socket.into()) };
        let stream = acceptor.accept(socket).await?;
        let Some(rules) = &self.config.security.mapping_rules else { return Ok(stream) };
        if let Some(tls::Certificate { subject, .. }) = stream.peer_certificate() {
            let unmapped = || {
                io::Error::other(format!("ssl.principal.mapping.rules has no rule for {subject:?}"))
            };
            self.caller.authenticate(Principal::user(&rules.apply(&subject).ok_or_else(unmapped)?));
        }
        self.metrics.authenticated.increment();
        Ok(stream)
    }
}

impl Drop for Accepted {
    fn drop(&mut self) {
        self.metrics.closed.increment();
    }
}

/// Small answers must not wait for an acknowledgement of the previous ones, and an outage that ends in time
/// must not end the connection: a client would wait for an answer that the kernel has given up to send.
fn prepare(stream: &TcpStream) {
    let socket = SockRef::from(stream);
    let prepared = stream
        .set_nodelay(true)
        .and_then(|()| socket.set_keepalive(true))
        .and_then(|()| socket.set_tcp_user_timeout(Some(UNACKNOWLEDGED_FOR)));
    if let Err(error) = prepared {
        tracing::debug!("socket options: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connections_of_clients_outlive_an_outage() {
        let bound = bind("PLAINTEXT", &["127.0.0.1:0".parse().unwrap()]).await.unwrap();
        let _client = TcpStream::connect(bound.address).await.unwrap();
        let (stream, _) = bound.listener.accept().await.unwrap();
        prepare(&stream);
        let timeout = SockRef::from(&stream).tcp_user_timeout().unwrap();
        assert_eq!(timeout, Some(UNACKNOWLEDGED_FOR), "the system's own may be a second");
    }
}
