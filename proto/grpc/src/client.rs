//! How brokers, controllers and tools reach a controller.

use std::io;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use net::resolver;
use tonic::codegen::{BoxFuture, Service};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint, Uri};
use util::errors::root_cause;

use crate::MESSAGE_BYTES_MAX;
use crate::auth::Credentials;
use crate::controller_client::ControllerClient as Generated;

/// A gRPC channel that adds the caller's authentication token to every request.
pub type AuthenticatedChannel = InterceptedService<Channel, Credentials>;
/// A client of one controller. Cheap to clone; clones share the connection.
pub type ControllerClient = Generated<AuthenticatedChannel>;

/// The HTTP/2 ping interval. Pings detect a dead host or network, which sends no TCP reset.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);

/// Why connecting to a controller failed.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The address is invalid, so the configuration must be fixed.
    #[error("'{endpoint}' is not HOST:PORT: {source}")]
    Address { endpoint: String, source: tonic::transport::Error },
    /// The controller is unreachable. Try another one, or retry later.
    #[error("cannot connect to {endpoint}: {}", root_cause(.source))]
    Unreachable { endpoint: String, source: tonic::transport::Error },
}

/// Connects to `host:port`, or fails within `deadline`. If the connection breaks later, calls in
/// flight and streams fail, and the next call reconnects. Callers should limit each call with
/// `Request::set_timeout`.
pub async fn connect(
    endpoint: &str,
    deadline: Duration,
    credentials: Credentials,
) -> Result<ControllerClient, ConnectError> {
    let channel = connect_channel(endpoint, deadline, Connector::new(&credentials)).await?;
    Ok(Generated::with_interceptor(channel, credentials)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX))
}

async fn connect_channel(
    endpoint: &str,
    deadline: Duration,
    connector: Connector,
) -> Result<Channel, ConnectError> {
    let name = || endpoint.to_owned();
    Endpoint::from_shared(format!("http://{endpoint}"))
        .map_err(|source| ConnectError::Address { endpoint: name(), source })?
        .connect_timeout(deadline)
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .connect_with_connector(connector)
        .await
        .map_err(|source| ConnectError::Unreachable { endpoint: name(), source })
}

/// Opens the sockets of a channel through [`resolver`], so that slow DNS does not block it.
#[derive(Clone, Debug)]
pub struct Connector(Option<tls::Connector>);

impl Connector {
    pub fn new(credentials: &Credentials) -> Self {
        Self(credentials.tls.clone())
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<tls::Stream>;
    type Error = io::Error;
    type Future = BoxFuture<Self::Response, io::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let tls = self.0.clone();
        Box::pin(async move {
            let endpoint = uri.authority().map_or("", |authority| authority.as_str());
            let socket = resolver::connect(endpoint).await?;
            let Some(tls) = tls else { return Ok(TokioIo::new(socket.into())) };
            let stream = tls.connect(uri.host().unwrap_or_default(), socket).await;
            // Forget the cached address if TLS fails: it may be stale and lead to another host.
            stream.map(TokioIo::new).inspect_err(|_| resolver::evict_cached_addresses(endpoint))
        })
    }
}
