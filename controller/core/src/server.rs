//! The controller's gRPC listener, which limits the number of connections and detects dead peers.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::{Stream, StreamExt, stream};
use grpc::auth::{AuthGuard, ConnectionAuth};
use grpc::controller_server::ControllerServer;
use grpc::{MESSAGE_BYTES_MAX, Tls};
use telemetry::LogRateLimiter;
use tls::{Acceptor, HandshakeLimiter, HandshakeSlot};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;
use tonic::transport::server::Connected;
use tracing::warn;
use util::procinfo;

use crate::kafka_clients;
use crate::service::ControllerService;

const CONNECTIONS_MAX: usize = 1000;
/// The maximum number of connections that have not made an authenticated call yet. At the limit, a
/// new connection evicts the oldest unauthenticated one.
const HANDSHAKES_MAX: usize = 256;
const HANDSHAKE_GRACE_PERIOD: Duration = Duration::from_millis(200);
/// A connection is closed if no cluster member has made a call on it within this time, so that idle
/// connections cannot use up the connection limit.
const FIRST_CALL_DEADLINE: Duration = Duration::from_secs(10);
/// How long to wait for a peer's first byte before assuming HTTP/2, in which the server may send
/// first. A Kafka client that is slower is disconnected, and learns the reason when it reconnects.
const PROTOCOL_DETECTION_TIMEOUT: Duration = Duration::from_millis(500);
const STREAMS_PER_CONNECTION_MAX: u32 = 256;
/// Keepalives detect a peer that disappears without a TCP reset, as in a host or network failure.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
/// Streams and calls get this long to end once the server stops.
const DRAIN_DEADLINE: Duration = Duration::from_millis(250);
/// The backoff after `accept` fails, for example when file descriptors run out.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(50);

/// Adds the controller's gRPC service to the routes in `others`. `guard` restricts the service to
/// members of the cluster.
pub fn routes(others: Routes, service: ControllerService, guard: AuthGuard) -> Routes {
    let server = ControllerServer::new(service)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    others.add_service(InterceptedService::new(server, guard))
}

/// Serves until `stop` resolves, then briefly drains the calls in progress.
pub async fn serve(
    listener: TcpListener,
    tls: Tls,
    routes: Routes,
    stop: impl Future<Output = ()>,
) -> Result<(), tonic::transport::Error> {
    let (stopping, stopped) = tokio::sync::oneshot::channel::<()>();
    let drained = async {
        stop.await;
        drop(stopping);
        sleep(DRAIN_DEADLINE).await;
    };
    let served = Server::builder()
        .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .add_routes(routes)
        .serve_with_incoming_shutdown(incoming(listener, tls), async {
            stopped.await.ok();
        });
    tokio::select! {
        served = served => served,
        () = drained => Ok(()),
    }
}

type AcceptedConnection = (TcpStream, SocketAddr, OwnedSemaphorePermit, HandshakeSlot);

/// Connections that are ready for HTTP/2. Their handshakes run concurrently.
fn incoming(listener: TcpListener, tls: Tls) -> impl Stream<Item = io::Result<LimitedConnection>> {
    let negotiator = Arc::new(ConnectionNegotiator { tls, log: LogRateLimiter::default() });
    accept(listener)
        .map(move |accepted| negotiator.clone().negotiate(accepted))
        .buffer_unordered(CONNECTIONS_MAX)
        .filter_map(|connection| std::future::ready(connection.map(Ok)))
        .boxed()
}

/// Performs the TLS handshake of new connections, and detects their protocol.
struct ConnectionNegotiator {
    tls: Tls,
    log: LogRateLimiter,
}

impl ConnectionNegotiator {
    async fn negotiate(
        self: Arc<Self>,
        (socket, address, permit, mut slot): AcceptedConnection,
    ) -> Option<LimitedConnection> {
        let negotiation = async {
            let mut socket = self.accept_tls_or_plaintext(socket, address).await?;
            // Let the peer send first, because a Kafka client cannot skip HTTP/2's first frame.
            let first_byte = match timeout(PROTOCOL_DETECTION_TIMEOUT, socket.read_u8()).await {
                Ok(read) => Some(read.ok()?),
                Err(_) => None,
            };
            if first_byte == Some(kafka_clients::FIRST_BYTE) {
                let reason = kafka_clients::REASON;
                self.log.warn(format_args!("Rejecting a Kafka client at {address}: {reason}"));
                kafka_clients::reject(socket).await.ok();
                return None;
            }
            Some((socket, first_byte))
        };
        let (socket, first_byte) = tokio::select! {
            negotiated = negotiation => negotiated?,
            _ = &mut slot => return None,
        };
        Some(LimitedConnection {
            socket,
            first_byte,
            admission: ConnectionAuth::default(),
            slot: Some(slot),
            _permit: permit,
        })
    }

    async fn accept_tls_or_plaintext(
        &self,
        socket: TcpStream,
        address: SocketAddr,
    ) -> Option<tls::Stream> {
        let Some(acceptor) = &self.tls.acceptor else { return Some(socket.into()) };
        if self.tls.is_optional && !Acceptor::starts_with_handshake(&socket).await.ok()? {
            return Some(socket.into());
        }
        let result = acceptor.accept(socket).await;
        // Log only TLS protocol errors, because port probes cause disconnects and timeouts.
        if let Some(error) =
            result.as_ref().err().filter(|it| it.kind() == io::ErrorKind::InvalidData)
        {
            self.log.warn(format_args!("TLS handshake with {address} failed: {error}"));
        }
        result.ok()
    }
}

/// Accepts connections up to the limit; further clients wait in the kernel's backlog. A failed
/// `accept` does not end the stream.
fn accept(listener: TcpListener) -> impl Stream<Item = AcceptedConnection> {
    // Use at most half of the file descriptors. The rest are for the metadata store and outgoing
    // connections.
    let share = procinfo::open_file_limit().map_or(usize::MAX, |limit| limit / 2);
    let limit = CONNECTIONS_MAX.min(share);
    let slots = HandshakeLimiter::new(HANDSHAKES_MAX.min(limit / 2), FIRST_CALL_DEADLINE)
        .with_grace_period(HANDSHAKE_GRACE_PERIOD);
    let state = (listener, Arc::new(Semaphore::new(limit)), slots);
    stream::unfold(state, |(listener, permits, mut slots)| async move {
        let permit = permits.clone().acquire_owned().await.ok()?;
        loop {
            match listener.accept().await {
                Ok((socket, address)) => {
                    // Ignore a failure: it means that the peer has disconnected, which the first
                    // read reports.
                    socket.set_nodelay(true).ok();
                    let slot = slots.acquire_or_evict().await;
                    return Some(((socket, address, permit, slot), (listener, permits, slots)));
                }
                Err(error) => {
                    warn!("Cannot accept a connection: {error}");
                    sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    })
}

/// A connection that counts against the connection limit until it is dropped.
struct LimitedConnection {
    socket: tls::Stream,
    /// The byte that was read to detect the protocol, until the HTTP/2 server has received it.
    first_byte: Option<u8>,
    admission: ConnectionAuth,
    /// This connection's slot in the limit on unauthenticated connections. It is released on the
    /// first authenticated call.
    slot: Option<HandshakeSlot>,
    _permit: OwnedSemaphorePermit,
}

impl Connected for LimitedConnection {
    /// A handle attached to every gRPC request. The authentication layer uses it to mark the
    /// connection as authenticated.
    type ConnectInfo = ConnectionAuth;

    fn connect_info(&self) -> ConnectionAuth {
        self.admission.clone()
    }
}

impl AsyncRead for LimitedConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.admission.is_authenticated() {
            self.slot = None;
        } else if self.slot.as_mut().is_none_or(|slot| Pin::new(slot).poll(context).is_ready()) {
            // Close the connection. It did not authenticate in time, was evicted by newer
            // unauthenticated connections, or used a cluster secret that is no longer valid.
            self.slot = None;
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        if let Some(byte) = self.first_byte.take_if(|_| buffer.remaining() > 0) {
            buffer.put_slice(&[byte]);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.socket).poll_read(context, buffer)
    }
}

impl AsyncWrite for LimitedConnection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
