//! Binds listener ports and accepts connections.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use config::{SecurityProtocol, setting};
use security::Principal;
use socket2::SockRef;
use tls::{HandshakeLimiter, HandshakeSlot, Stream};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use super::connection::Connection;
use super::quota::{ConnectionQuota, Permit};
use super::session::SaslSession;
use crate::api::ConnectionState;
use crate::broker::Broker;
use crate::limits::PENDING_HANDSHAKES;
use crate::metrics::ConnectionMetrics;
use crate::network::ListenerConfig;

/// The `TCP_USER_TIMEOUT` of accepted connections. It overrides `net.ipv4.tcp_retries2`, which is
/// set low on Janus hosts so that servers detect each other's failures quickly.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(120);

/// A listening socket that does not accept connections yet.
pub struct BoundListener {
    pub name: Arc<str>,
    pub address: SocketAddr,
    listener: TcpListener,
}

/// Binds the first of these addresses that can be bound. Port 0 lets the system choose.
pub async fn bind(name: &str, addresses: &[SocketAddr]) -> io::Result<BoundListener> {
    let listener = TcpListener::bind(addresses).await?;
    let address = listener.local_addr()?;
    Ok(BoundListener { name: name.into(), address, listener })
}

/// Accepts connections until the task is dropped, which closes them. Connections over a limit wait
/// in the kernel's backlog. The port stays open, because controllers treat a refused connection as
/// a dead broker.
pub(super) async fn serve(bound: BoundListener, broker: Arc<Broker>, quota: Arc<ConnectionQuota>) {
    let BoundListener { name, listener, .. } = bound;
    let metrics = broker.metrics.listener(&name);
    let timeout = Duration::from_millis(
        broker.settings.get(setting!("janus.handshake.timeout.ms").widen_to_i64()).unsigned_abs(),
    );
    let protocol =
        broker.network.config().listeners.get(&*name).map(|it| it.listener.security_protocol);
    let mut handshakes = match protocol {
        // Set no handshake timeout or limit on a plaintext listener, which has no handshake. A
        // silent connection is evicted only when a connection limit is reached.
        Some(SecurityProtocol::Plaintext) => HandshakeLimiter::new(usize::MAX, Duration::MAX),
        _ => HandshakeLimiter::new(PENDING_HANDSHAKES, timeout),
    };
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
                // `accept` usually fails because the process is out of file descriptors. Back off
                // and retry, because some may be freed meanwhile.
                metrics
                    .log
                    .warn(format_args!("cannot accept a connection on listener {name}: {error}"));
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        configure_socket(&stream);
        // On a dual-stack listener, IPv4 clients appear with IPv4-mapped IPv6 addresses.
        let address = SocketAddr::new(address.ip().to_canonical(), address.port());
        let ip_rate = broker.image().connection_creation_rate(address.ip());
        let permit = match quota.acquire(&name, address.ip(), ip_rate, &handshakes).await {
            Ok(permit) => permit,
            Err(reason) => {
                metrics.rejected.increment();
                metrics.log.warn(format_args!("rejected a connection from {address}: {reason}"));
                continue;
            }
        };
        let Some(config) = broker.network.config().listeners.get(&*name).cloned() else { continue };
        let handshake = handshakes.acquire_or_evict().await;
        let mut caller = ConnectionState::new(name.clone(), address);
        caller.is_zero_copy = config.security.tls.is_none()
            && broker.settings.get(config::setting!("janus.fetch.zero.copy.enable"));
        let caller = Arc::new(caller);
        metrics.opened.increment();
        let accepted = AcceptedConnection {
            broker: broker.clone(),
            caller,
            config,
            metrics: metrics.clone(),
            permit,
        };
        connections.spawn(telemetry::confine_panics(accepted.run(stream, handshake)));
    }
}

/// An accepted connection. It counts toward the connection limits until it is dropped.
struct AcceptedConnection {
    broker: Arc<Broker>,
    caller: Arc<ConnectionState>,
    config: Arc<ListenerConfig>,
    metrics: Arc<ConnectionMetrics>,
    permit: Permit,
}

impl AcceptedConnection {
    async fn run(self, socket: TcpStream, mut handshake: HandshakeSlot) {
        if !self.permit.delay.is_zero() {
            tokio::time::sleep(self.permit.delay).await;
        }
        let (broker, caller) = (self.broker.clone(), self.caller.clone());
        let mut session = SaslSession::new(
            broker.clone(),
            caller.clone(),
            self.config.clone(),
            self.metrics.clone(),
        );
        let stream = tokio::select! {
            biased;
            stream = self.tls_handshake(socket) => stream,
            error = &mut handshake => Err(error),
        };
        match stream {
            Ok(stream) => {
                if let Some(chain) = stream.peer_chain() {
                    session.depend_on_certificate(chain);
                }
                Connection::new(stream, broker, caller, session, handshake).run().await;
            }
            // The peer disconnected during the handshake, as port probes and timed-out clients do.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {}
            Err(error) => session.report_failure(format_args!("TLS: {error}")),
        }
    }

    /// Performs the TLS handshake, if any. On an SSL listener the certificate determines the
    /// principal.
    async fn tls_handshake(&self, socket: TcpStream) -> io::Result<Stream> {
        let Some(acceptor) = &self.config.security.tls else { return Ok(socket.into()) };
        let stream = acceptor.accept(socket).await?;
        let Some(rules) = &self.config.security.mapping_rules else { return Ok(stream) };
        if let Some(tls::Certificate { subject, .. }) = stream.peer_certificate() {
            let unmapped = || {
                io::Error::other(format!("ssl.principal.mapping.rules has no rule for {subject:?}"))
            };
            self.caller
                .try_set_principal(Principal::user(&rules.apply(&subject).ok_or_else(unmapped)?));
        }
        self.metrics.authenticated.increment();
        Ok(stream)
    }
}

impl Drop for AcceptedConnection {
    fn drop(&mut self) {
        self.metrics.closed.increment();
    }
}

/// Disables Nagle's algorithm, so that small responses are not delayed, and lets the connection
/// survive a short network outage. Otherwise a client would wait for a response that the kernel has
/// stopped retransmitting.
fn configure_socket(stream: &TcpStream) {
    let socket = SockRef::from(stream);
    let prepared = stream
        .set_nodelay(true)
        .and_then(|()| socket.set_keepalive(true))
        .and_then(|()| socket.set_tcp_user_timeout(Some(TCP_USER_TIMEOUT)));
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
        configure_socket(&stream);
        let timeout = SockRef::from(&stream).tcp_user_timeout().unwrap();
        assert_eq!(timeout, Some(TCP_USER_TIMEOUT), "the system's own may be a second");
    }
}
