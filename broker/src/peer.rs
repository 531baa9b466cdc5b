//! A connection to another broker's inter-broker listener.
//!
//! After TLS and the listener's own SASL login, if any, the broker authenticates with the SASL
//! mechanism `JANUS`. Its token proves cluster membership and identifies the broker, which is
//! required to fetch as a replica. The peer's cluster id and node id are also verified, because a
//! stale host name can resolve to another broker.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use authentication::client::Login;
use bytes::{Buf, Bytes, BytesMut};
use grpc::auth::{Credentials, Role};
use kafka::messages::describe_configs::DescribeConfigsResource;
use kafka::messages::{
    DescribeClusterRequest, DescribeConfigsRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use kafka::{ErrorCode, Request, Str};
use metadata::{BrokerId, ClusterImage};
use net::resolver;
use telemetry::LogRateLimiter;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout, timeout_at};

use crate::blocking;
use crate::clock::now_ms;
use crate::control::ImagePublisher;

/// The SASL mechanism that only brokers use.
pub const MECHANISM: &str = "JANUS";

const CONNECT_TIMEOUT: Duration = Duration::from_millis(1_000);
const TLS_TIMEOUT: Duration = Duration::from_secs(3);
const PREFETCH_INTERVAL: Duration = Duration::from_secs(1);
/// The resource type of a broker in DescribeConfigs.
const BROKER_RESOURCE: i8 = 4;
/// The size limit for a response from another broker. It exceeds any fetch that a broker requests.
const FRAME_BYTES_MAX: usize = 128 << 20;

#[derive(Clone, Debug)]
pub struct PeerOptions {
    pub me: BrokerId,
    pub cluster_id: Arc<str>,
    pub inter_broker_listener: String,
    pub security: Arc<PeerSecurity>,
    /// Addresses that override the brokers' advertised ones (`janus.peer.address.map`).
    pub addresses: BTreeMap<BrokerId, String>,
}

/// How this broker authenticates to others.
#[derive(Debug, Default)]
pub struct PeerSecurity {
    pub credentials: Credentials,
    pub tls: Option<tls::Connector>,
    /// Whether the listener serves no request before a SASL login.
    pub has_sasl: bool,
    pub login: Option<Login>,
    pub log: LogRateLimiter,
}

/// A failed request to another broker. The caller reconnects, looking up the current leader first.
#[derive(Debug, thiserror::Error)]
pub enum PeerError {
    #[error("broker {0} is not registered with listener {1}")]
    NoAddress(BrokerId, String),
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("{0}")]
    Login(#[from] authentication::Error),
    #[error("the request timed out")]
    TimedOut,
    #[error("the request was rejected: {}", .0.name())]
    Refused(ErrorCode),
    #[error("cannot decode the response: {0}")]
    Garbled(String),
    #[error(
        "{endpoint} leads to the wrong broker ({found}); closing the connection and resolving the address again"
    )]
    WrongPeer { endpoint: String, found: String },
}

impl PeerError {
    fn is_authentication(&self) -> bool {
        match self {
            Self::Io(error) => error.kind() == io::ErrorKind::InvalidData,
            other => matches!(other, Self::Login(_) | Self::Refused(_)),
        }
    }
}

pub struct PeerConnection {
    stream: tls::Stream,
    received: BytesMut,
    client_id: Str,
    correlation_id: i32,
    /// The correlation ids and deadlines of the in-flight requests, oldest first.
    in_flight: std::collections::VecDeque<(i32, Instant)>,
}

impl PeerConnection {
    /// Connects to a broker's inter-broker endpoint and authenticates as this broker.
    pub async fn connect(
        options: &PeerOptions,
        image: &ClusterImage,
        to: BrokerId,
    ) -> Result<Self, PeerError> {
        let endpoint = endpoint(options, image, to)?;
        let connected = Self::open(options, image, to, &endpoint).await;
        match &connected {
            Err(PeerError::WrongPeer { .. }) => resolver::forget(&endpoint),
            Err(error) if error.is_authentication() => {
                resolver::forget(&endpoint);
                options.security.log.warn(format_args!(
                    "failed authentication with broker {to} at {endpoint}: {error}"
                ));
            }
            _ => {}
        }
        connected
    }

    async fn open(
        options: &PeerOptions,
        image: &ClusterImage,
        to: BrokerId,
        endpoint: &str,
    ) -> Result<Self, PeerError> {
        let socket = timeout(CONNECT_TIMEOUT, resolver::connect(endpoint))
            .await
            .map_err(|_| PeerError::TimedOut)??;
        let stream = match &options.security.tls {
            None => socket.into(),
            Some(tls) => {
                let handshake = tls.connect(&advertised_listener(options, image, to)?.host, socket);
                timeout(TLS_TIMEOUT, handshake).await.map_err(|_| PeerError::TimedOut)??
            }
        };
        let mut connection = Self::from_stream(stream, options.me);
        if let Some(login) = &options.security.login {
            connection.log_in(login.clone()).await?;
        }
        match connection.verify_identity(options, to).await? {
            Some(found) => Err(PeerError::WrongPeer { endpoint: endpoint.into(), found }),
            None => Ok(connection),
        }
    }

    async fn log_in(&mut self, login: Login) -> Result<(), PeerError> {
        let mechanism = Str::from_static(login.mechanism().name());
        let started = blocking::run(move || login.start(now_ms(), tls::http::fetch));
        let (mut exchange, first) = started.await.map_err(io::Error::other)??;
        check_error_code(self.call(&SaslHandshakeRequest { mechanism }, 1).await?.error_code)?;
        let mut next = Some(first);
        while let Some(message) = next {
            let response =
                self.call(&SaslAuthenticateRequest { auth_bytes: message.into() }, 2).await?;
            check_error_code(response.error_code)?;
            next = exchange.step(&response.auth_bytes)?;
        }
        Ok(())
    }

    /// Authenticates as this broker and verifies the peer's cluster id and node id, in two round
    /// trips. Returns a description of any mismatch.
    async fn verify_identity(
        &mut self,
        options: &PeerOptions,
        expected: BrokerId,
    ) -> Result<Option<String>, PeerError> {
        // Check the cluster id first if the listener allows it, so that this broker's token is not
        // sent to another cluster, which would reject it.
        let checks_cluster = !options.security.has_sasl || options.security.login.is_some();
        if checks_cluster {
            self.send(&DescribeClusterRequest::default(), 0, CONNECT_TIMEOUT).await?;
        }
        self.send(
            &SaslHandshakeRequest { mechanism: Str::from_static(MECHANISM) },
            1,
            CONNECT_TIMEOUT,
        )
        .await?;
        if checks_cluster {
            let cluster = self.receive::<DescribeClusterRequest>(0).await?;
            check_error_code(cluster.error_code)?;
            if *cluster.cluster_id != *options.cluster_id {
                return Ok(Some(format!(
                    "it belongs to cluster {}",
                    cluster.cluster_id.escape_debug()
                )));
            }
        }
        check_error_code(self.receive::<SaslHandshakeRequest>(1).await?.error_code)?;
        let token = options.security.credentials.token_text(Role::Broker, options.me);
        self.send(&SaslAuthenticateRequest { auth_bytes: token.into() }, 2, CONNECT_TIMEOUT)
            .await?;
        // Verify the peer's node id with DescribeConfigs. Brokers of every release return only
        // their own configuration, so the request fails if the peer has another id.
        let resource = DescribeConfigsResource {
            resource_type: BROKER_RESOURCE,
            resource_name: Str::from(expected.to_string()),
            configuration_keys: Some(vec![Str::from_static("node.id")]),
        };
        let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
        self.send(&request, 1, CONNECT_TIMEOUT).await?;
        check_error_code(self.receive::<SaslAuthenticateRequest>(2).await?.error_code)?;
        let node = self.receive::<DescribeConfigsRequest>(1).await?.results.pop();
        let node = node.ok_or_else(|| PeerError::Garbled("no DescribeConfigs result".into()))?;
        if node.error_code == ErrorCode::InvalidRequest.code() {
            let message = node.error_message.unwrap_or_default();
            return Ok(Some(format!("it responded: {}", message.escape_debug())));
        }
        check_error_code(node.error_code).map(|()| None)
    }

    fn from_stream(stream: tls::Stream, me: BrokerId) -> Self {
        Self {
            stream,
            received: BytesMut::new(),
            client_id: Str::from(format!("broker-{me}")),
            correlation_id: 0,
            in_flight: std::collections::VecDeque::new(),
        }
    }

    async fn call<R: Request>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, PeerError> {
        self.send(request, version, CONNECT_TIMEOUT).await?;
        self.receive::<R>(version).await
    }

    /// Sends a request. A later [`PeerConnection::receive`] returns the response, which must arrive
    /// within `time_limit` from now.
    pub async fn send<R: Request>(
        &mut self,
        request: &R,
        version: i16,
        time_limit: Duration,
    ) -> Result<(), PeerError> {
        let deadline = Instant::now() + time_limit;
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let frame = kafka::encode_request(
            self.correlation_id,
            Some(self.client_id.clone()),
            request,
            version,
        )
        .map_err(|error| PeerError::Garbled(error.to_string()))?;
        let written = timeout_at(deadline, self.stream.write_all_buf(&mut frame.to_bytes())).await;
        written.map_err(|_| PeerError::TimedOut)??;
        timeout_at(deadline, self.stream.flush()).await.map_err(|_| PeerError::TimedOut)??;
        self.in_flight.push_back((self.correlation_id, deadline));
        Ok(())
    }

    /// Waits for the response to the oldest request. Cancel-safe: received bytes are kept, and
    /// calling it again does not extend the deadline.
    pub async fn receive<R: Request>(&mut self, version: i16) -> Result<R::Response, PeerError> {
        let oldest = self.in_flight.front().copied();
        let (due, deadline) =
            oldest.ok_or_else(|| PeerError::Garbled("no request is in flight".into()))?;
        let frame = timeout_at(deadline, self.read_frame()).await;
        let frame = frame.map_err(|_| PeerError::TimedOut)??;
        self.in_flight.pop_front();
        kafka::decode_response::<R>(frame, due, version)
            .map_err(|error| PeerError::Garbled(error.to_string()))
    }

    async fn read_frame(&mut self) -> Result<Bytes, PeerError> {
        loop {
            if let Some(prefix) = self.received.first_chunk::<4>() {
                let length = i32::from_be_bytes(*prefix);
                let length = usize::try_from(length)
                    .ok()
                    .filter(|length| *length <= FRAME_BYTES_MAX)
                    .ok_or_else(|| PeerError::Garbled(format!("a frame of {length} bytes")))?;
                if self.received.len() >= 4 + length {
                    self.received.advance(4);
                    let frame = self.received.split_to(length).freeze();
                    return Ok(frame);
                }
                self.received.reserve(4 + length - self.received.len());
            } else {
                self.received.reserve(4 << 10);
            }
            if self.stream.read_buf(&mut self.received).await? == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
            }
        }
    }
}

/// Resolves the names of all servers as they appear in the metadata, so that a failover to a server
/// that this broker has never contacted does not wait for DNS.
pub(crate) async fn prefetch_addresses(options: PeerOptions, images: ImagePublisher) {
    let mut changes = images.changes();
    loop {
        let image = images.load();
        let brokers = image.brokers.keys().filter_map(|id| endpoint(&options, &image, *id).ok());
        brokers.for_each(|endpoint| resolver::prefetch(&endpoint));
        for controller in image.controllers.values() {
            resolver::prefetch(
                options.addresses.get(&controller.id).unwrap_or(&controller.endpoint),
            );
        }
        drop(image);
        tokio::time::sleep(PREFETCH_INTERVAL).await;
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// `HOST:PORT` of a broker's inter-broker listener.
fn endpoint(
    options: &PeerOptions,
    image: &ClusterImage,
    to: BrokerId,
) -> Result<String, PeerError> {
    if let Some(mapped) = options.addresses.get(&to) {
        return Ok(mapped.clone());
    }
    advertised_listener(options, image, to)
        .map(|listener| format!("{}:{}", listener.host, listener.port))
}

fn advertised_listener<'a>(
    options: &PeerOptions,
    image: &'a ClusterImage,
    to: BrokerId,
) -> Result<&'a metadata::Listener, PeerError> {
    let name = &options.inter_broker_listener;
    let listeners = image.brokers.get(&to).into_iter().flat_map(|broker| &broker.listeners);
    let listener = listeners.into_iter().find(|it| it.name == *name);
    listener.ok_or_else(|| PeerError::NoAddress(to, name.clone()))
}

fn check_error_code(code: i16) -> Result<(), PeerError> {
    match ErrorCode::from(code) {
        ErrorCode::None => Ok(()),
        code => Err(PeerError::Refused(code)),
    }
}

#[cfg(test)]
mod tests {
    use kafka::messages::FetchRequest;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn a_request_times_out_even_if_receive_is_cancelled_repeatedly() {
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(silent.local_addr().unwrap()).await.unwrap();
        let mut connection = PeerConnection::from_stream(stream.into(), 1);
        let time_limit = Duration::from_millis(100);
        connection.send(&FetchRequest::default(), 17, time_limit).await.unwrap();
        let response = loop {
            tokio::select! {
                response = connection.receive::<FetchRequest>(17) => break response,
                // Keep cancelling `receive` before its time limit. It must still time out.
                () = tokio::time::sleep(time_limit / 10) => {}
            }
        };
        assert!(matches!(response, Err(PeerError::TimedOut)));
    }
}
