//! A connection to one broker. It negotiates API versions when it opens, and then sends one request
//! at a time.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use authentication::client::Login;
use bytes::{Bytes, BytesMut};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use kafka::messages::{
    ApiVersionsRequest, ApiVersionsResponse, MetadataResponse, SaslAuthenticateRequest,
    SaslHandshakeRequest,
};
use kafka::{DecodeError, EncodeError, ErrorCode, Message, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpStream, lookup_host};
use util::clock::now_ms;

use crate::credentials::Credentials;

/// The `client.id` that brokers use in their logs and quotas.
const CLIENT_ID: &str = "janus";
/// The maximum response size, which guards against a bogus frame length.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// How long to try one IP address of a host name before also trying the next one.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// The first two bytes of a TLS alert.
const TLS_ALERT: usize = 0x1503;

/// Why a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The broker cannot be reached. Try another broker, or the same one later.
    #[error("no response from {address}: {source}")]
    Unreachable { address: String, source: io::Error },
    /// TLS or SASL failed. A retry with the same credentials fails again.
    #[error("cannot authenticate to {address}: {reason}; check --command-config")]
    Authentication { address: String, reason: String },
    /// The broker does not support this API.
    #[error("the broker at {address} does not support a compatible version of {message}")]
    Unsupported { address: String, message: &'static str },
    /// The request sets a field that the negotiated version lacks.
    #[error("the broker at {address} is too old for this request: {source}")]
    Encode { address: String, source: EncodeError },
    /// The response cannot be decoded: the peer is not a Kafka broker, or either side has a bug.
    #[error("invalid {message} from {address}: {source}")]
    Malformed { address: String, message: &'static str, source: DecodeError },
}

type Result<T> = std::result::Result<T, ClientError>;

/// A connection to a broker. It must not be reused after an error.
#[derive(Debug)]
pub struct Connection {
    address: String,
    stream: tls::Stream,
    timeout: Duration,
    /// API key -> the versions that the broker serves.
    versions: BTreeMap<i16, (i16, i16)>,
    correlation_id: i32,
    login: Option<Arc<Login>>,
    /// When the SASL session must be renewed.
    reauthenticate_at: Option<Instant>,
}

impl Connection {
    /// Connects to `host:port` and negotiates API versions. `timeout` applies to each step of the
    /// setup and to every request.
    pub async fn open(address: &str, credentials: &Credentials, timeout: Duration) -> Result<Self> {
        let unreachable = |source| ClientError::Unreachable { address: address.into(), source };
        let resolved =
            io_timeout(timeout, lookup_host(address)).await.map_err(unreachable)?.collect();
        let mut connection =
            Self::connect_to_first_responding(address, resolved, credentials, timeout).await?;
        connection.authenticate().await?;
        Ok(connection)
    }

    /// Connects to the first IP address of a host name that responds to a request. A TCP connection
    /// is not enough, because a hung broker still accepts it.
    async fn connect_to_first_responding(
        address: &str,
        resolved: Vec<SocketAddr>,
        credentials: &Credentials,
        timeout: Duration,
    ) -> Result<Self> {
        let (mut resolved, mut attempts) = (resolved.into_iter(), FuturesUnordered::new());
        let mut errors = Vec::new();
        loop {
            attempts.extend(
                resolved.next().map(|it| Self::handshake(address, it, credentials, timeout)),
            );
            match tokio::time::timeout(ATTEMPT_DELAY, attempts.next()).await {
                Ok(Some(Ok(connection))) => return Ok(connection),
                Ok(Some(Err(error))) => errors.push(error),
                Ok(None) => break,
                Err(_) => {}
            }
        }
        // Report the error from an address that responded, if any, because it is more informative
        // than a connection failure.
        let error =
            errors.into_iter().max_by_key(|it| !matches!(it, ClientError::Unreachable { .. }));
        let source = io::ErrorKind::AddrNotAvailable.into();
        Err(error.unwrap_or(ClientError::Unreachable { address: address.into(), source }))
    }

    async fn handshake(
        address: &str,
        resolved: SocketAddr,
        credentials: &Credentials,
        timeout: Duration,
    ) -> Result<Self> {
        let unreachable = |source| ClientError::Unreachable { address: address.into(), source };
        let stream =
            io_timeout(timeout, TcpStream::connect(resolved)).await.map_err(unreachable)?;
        stream.set_nodelay(true).map_err(unreachable)?;
        let stream = match &credentials.tls {
            None => stream.into(),
            Some(tls) => {
                let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
                let handshake = Box::pin(tls.connect(host.trim_matches(['[', ']']), stream));
                io_timeout(timeout, handshake).await.map_err(|error| {
                    let reason = error.to_string();
                    match error.kind() {
                        io::ErrorKind::InvalidData => rejected(address, &reason),
                        kind => unreachable(io::Error::new(kind, reason)),
                    }
                })?
            }
        };
        let mut connection = Self {
            address: address.into(),
            stream,
            timeout,
            versions: BTreeMap::new(),
            correlation_id: 0,
            login: credentials.login.clone(),
            reauthenticate_at: None,
        };
        let served = connection.negotiate().await.map_err(|error| match error {
            // Detect a TLS failure: the listener requires TLS, or it rejected our certificate,
            // which TLS 1.3 reports only after the handshake.
            ClientError::Unreachable { source, .. }
                if source.kind() == io::ErrorKind::InvalidData =>
            {
                rejected(address, &source.to_string())
            }
            other => other,
        })?;
        connection.versions = served
            .api_keys
            .iter()
            .map(|api| (api.api_key, (api.min_version, api.max_version)))
            .collect();
        if served.supported_features.iter().any(|it| &*it.name == "janus.version") {
            connection.versions.insert(kafka::ApiKey::JanusStrays.code(), (0, 0));
            connection.versions.insert(kafka::ApiKey::JanusEvents.code(), (0, 0));
        }
        Ok(connection)
    }

    /// Replaces the request timeout.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Whether the broker runs Janus, detected by its support for the JanusStrays API.
    pub fn is_janus(&self) -> bool {
        self.versions.contains_key(&kafka::ApiKey::JanusStrays.code())
    }

    /// Returns the address of another broker to query, if this broker's `metadata` may be stale.
    ///
    /// A Janus broker reports its own ID as `controller_id` while it has recent contact with the
    /// controller (a valid lease), and another broker's ID otherwise. The check works only if this
    /// connection uses the broker's advertised address.
    pub fn redirect(&self, metadata: &MetadataResponse) -> Option<String> {
        let mut brokers =
            metadata.brokers.iter().map(|it| (it.node_id, format!("{}:{}", it.host, it.port)));
        let (own_id, _) = brokers.clone().find(|(_, address)| *address == self.address)?;
        let (id, address) = brokers.find(|(id, _)| *id == metadata.controller_id)?;
        (self.is_janus() && id != own_id).then_some(address)
    }

    /// Sends a request in the newest version that both sides support and waits for the response.
    pub async fn call<R: Request>(&mut self, request: &R) -> Result<R::Response> {
        if self.reauthenticate_at.is_some_and(|at| at <= Instant::now()) {
            self.authenticate().await?;
        }
        self.send(request).await
    }

    /// Performs SASL authentication. Returns a boxed future, so that the generic callers do not
    /// compile a copy of the SASL exchange for each Kafka request type.
    fn authenticate(&mut self) -> futures::future::BoxFuture<'_, Result<()>> {
        Box::pin(async {
            match self.login.clone() {
                Some(login) => self.log_in(login).await,
                None => Ok(()),
            }
        })
    }

    async fn log_in(&mut self, login: Arc<Login>) -> Result<()> {
        let address = self.address.clone();
        let failed = |reason: &dyn ToString| rejected(&address, &reason.to_string());
        let mechanism = login.mechanism().name();
        let started =
            tokio::task::spawn_blocking(move || login.start(now_ms(), tls::http::fetch)).await;
        let (mut exchange, first) = started.map_err(|it| failed(&it))?.map_err(|it| failed(&it))?;
        let handshake = self.send(&SaslHandshakeRequest { mechanism: mechanism.into() }).await?;
        if handshake.error_code != ErrorCode::None.code() {
            if handshake.mechanisms.is_empty() {
                return Err(failed(
                    &"the listener does not use SASL (security.protocol SSL or PLAINTEXT)",
                ));
            }
            let enabled: Vec<&str> = handshake.mechanisms.iter().map(|it| &**it).collect();
            return Err(failed(&format!(
                "the listener does not accept {mechanism}; its SASL mechanisms are [{}]",
                enabled.join(", ")
            )));
        }
        let mut next = Some(first);
        while let Some(bytes) = next {
            let sent_at = Instant::now();
            let response = self.send(&SaslAuthenticateRequest { auth_bytes: bytes.into() }).await?;
            let error = ErrorCode::from(response.error_code);
            if error != ErrorCode::None {
                return Err(failed(&response.error_message.as_deref().unwrap_or(error.message())));
            }
            let lifetime_ms = u64::try_from(response.session_lifetime_ms).ok().filter(|ms| *ms > 0);
            self.reauthenticate_at =
                lifetime_ms.and_then(|ms| sent_at.checked_add(Duration::from_millis(ms / 5 * 4)));
            // Run SCRAM's slow key derivation on a blocking thread, so that this task's other
            // requests do not time out.
            let step = move || exchange.step(&response.auth_bytes).map(|next| (exchange, next));
            let stepped = tokio::task::spawn_blocking(step).await;
            (exchange, next) = stepped.map_err(|it| failed(&it))?.map_err(|it| failed(&it))?;
        }
        Ok(())
    }

    async fn send<R: Request>(&mut self, request: &R) -> Result<R::Response> {
        let unsupported =
            || ClientError::Unsupported { address: self.address.clone(), message: R::NAME };
        let (min, max) = *self.versions.get(&R::API_KEY).ok_or_else(unsupported)?;
        let version = max.min(*R::VERSIONS.end());
        if version < min.max(*R::VERSIONS.start()) {
            return Err(unsupported());
        }
        let frame = self.exchange(request, version).await?;
        self.decode::<R>(frame, version)
    }

    /// Sends ApiVersions. Falls back to version 0 if the broker rejects our version (KIP-511).
    async fn negotiate(&mut self) -> Result<ApiVersionsResponse> {
        let request = ApiVersionsRequest {
            client_software_name: CLIENT_ID.into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
        };
        let newest = *ApiVersionsRequest::VERSIONS.end();
        let frame = self.exchange(&request, newest).await?;
        // Read the error code before decoding: in every ApiVersions version it follows the 4-byte
        // correlation ID.
        if frame.get(4..6) != Some(&ErrorCode::UnsupportedVersion.code().to_be_bytes()) {
            return self.decode::<ApiVersionsRequest>(frame, newest);
        }
        let frame = self.exchange(&ApiVersionsRequest::default(), 0).await?;
        self.decode::<ApiVersionsRequest>(frame, 0)
    }

    /// Sends a request and reads its response frame.
    async fn exchange<R: Request>(&mut self, request: &R, version: i16) -> Result<Bytes> {
        self.correlation_id = self.correlation_id.wrapping_add(1);
        let frame =
            kafka::encode_request(self.correlation_id, Some(CLIENT_ID.into()), request, version)
                .map_err(|source| ClientError::Encode { address: self.address.clone(), source })?;
        let answer = io_timeout(self.timeout, self.round_trip(&frame.to_bytes())).await;
        answer.map_err(|source| ClientError::Unreachable { address: self.address.clone(), source })
    }

    async fn round_trip(&mut self, frame: &[u8]) -> io::Result<Bytes> {
        self.stream.write_all(frame).await?;
        self.stream.flush().await?;
        let length = self.stream.read_u32().await? as usize;
        if length >> 16 == TLS_ALERT {
            let reason = "the listener requires TLS (security.protocol SSL or SASL_SSL)";
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        if length > RESPONSE_BYTES_MAX {
            let reason = format!(
                "invalid response size of {length} bytes; check that this is a plaintext Kafka \
                 listener"
            );
            return Err(io::Error::other(reason));
        }
        let mut body = BytesMut::zeroed(length);
        self.stream.read_exact(&mut body).await?;
        Ok(body.freeze())
    }

    fn decode<R: Request>(&self, frame: Bytes, version: i16) -> Result<R::Response> {
        kafka::decode_response::<R>(frame, self.correlation_id, version).map_err(|source| {
            let message = R::Response::NAME;
            ClientError::Malformed { address: self.address.clone(), message, source }
        })
    }
}

fn rejected(address: &str, reason: &str) -> ClientError {
    let reason = reason.replace(char::is_control, " ");
    ClientError::Authentication { address: address.into(), reason }
}

async fn io_timeout<T>(
    limit: Duration,
    work: impl Future<Output = io::Result<T>>,
) -> io::Result<T> {
    match tokio::time::timeout(limit, work).await {
        Ok(result) => result,
        Err(_) => Err(io::Error::new(
            io::ErrorKind::TimedOut,
            format!("timed out after {} ms", limit.as_millis()),
        )),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::{Client, WaitPolicy};

    #[tokio::test]
    async fn an_unresponsive_address_does_not_block_the_next_one() {
        let hung = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let working = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let resolved = vec![hung.local_addr().unwrap(), working.local_addr().unwrap()];
        let serve = async {
            let (mut stream, _) = working.accept().await.unwrap();
            let version = *ApiVersionsRequest::VERSIONS.end();
            let frame =
                kafka::encode_response(1, &ApiVersionsResponse::default(), version).unwrap();
            stream.write_all(&frame.to_bytes()).await.unwrap();
            stream
        };
        let open = async {
            Connection::connect_to_first_responding(
                "name:1",
                resolved,
                &Credentials::default(),
                crate::CALL_TIMEOUT,
            )
            .await
            .unwrap()
        };
        assert_eq!(tokio::join!(open, serve).0.address, "name:1");
    }

    #[tokio::test]
    async fn connecting_respects_the_callers_timeout() {
        let hung = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let bootstrap = format!("PLAINTEXT://{}", hung.local_addr().unwrap());
        let policy = WaitPolicy::new(Duration::from_millis(40), |_| {});
        let error = Client::connect_with(&crate::Bootstrap::plaintext(&bootstrap), policy)
            .await
            .unwrap_err()
            .to_string();
        assert!(error.contains("timed out after 40 ms"), "{error}");
    }
}
