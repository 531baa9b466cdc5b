//! A connection to one broker. It negotiates API versions when it opens, and then sends one request
//! at a time.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use authentication::client::ClientCredentials;
use connection::{Error, SaslVersions};
use kafka::messages::{
    ApiVersionsRequest, ApiVersionsResponse, MetadataResponse, SaslAuthenticateRequest,
    SaslHandshakeRequest,
};
use kafka::{DecodeError, EncodeError, ErrorCode, Message, Request};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::Instant;

use crate::credentials::Credentials;
use crate::hedge::first_success;
use crate::snapshot::address_of;

/// The `client.id` that brokers use in their logs and quotas.
pub(crate) const CLIENT_ID: &str = "janus";
/// The maximum response size, which guards against a bogus frame length.
const RESPONSE_BYTES_MAX: usize = 256 << 20;
/// How long to try one IP address of a host name before also trying the next one.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// The APIs that every Janus broker serves in version 0, and omits from ApiVersions.
const JANUS_APIS: [kafka::ApiKey; 6] = [
    kafka::ApiKey::JanusStrays,
    kafka::ApiKey::JanusEvents,
    kafka::ApiKey::JanusEventHistory,
    kafka::ApiKey::JanusMirror,
    kafka::ApiKey::JanusTier,
    kafka::ApiKey::JanusClientMetrics,
];

/// Why a request got no response.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The broker cannot be reached. Try another broker, or the same one later.
    #[error("no response from {address}: {source}")]
    Unreachable { address: String, source: io::Error },
    /// TLS or SASL failed. A retry with the same credentials fails again.
    #[error("cannot authenticate to {address}: {reason}; {}", authentication_advice(reason))]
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

impl ClientError {
    fn new(address: &str, error: Error) -> Self {
        let unreachable = |source| Self::Unreachable { address: address.into(), source };
        match error {
            Error::Io(source) => unreachable(source),
            Error::TimedOut(_) => unreachable(io::Error::new(io::ErrorKind::TimedOut, error)),
            Error::TlsRequired | Error::ResponseSize(_) | Error::NoRequest => {
                unreachable(io::Error::other(error))
            }
            Error::Encode(source) => Self::Encode { address: address.into(), source },
            Error::Decode { message, source } => {
                Self::Malformed { address: address.into(), message, source }
            }
            Error::Login(_) | Error::LoginRejected { .. } => {
                authentication_error(address, &error.to_string())
            }
        }
    }
}

type Result<T> = std::result::Result<T, ClientError>;

/// A connection to a broker. It must not be reused after an error.
#[derive(Debug)]
pub struct Connection {
    pub(crate) address: String,
    inner: connection::Connection,
    timeout: Duration,
    /// API key -> the versions that the broker serves.
    versions: BTreeMap<i16, (i16, i16)>,
    login: Option<Arc<ClientCredentials>>,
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
        let handshake = |it| Self::handshake(address, it, credentials, timeout);
        let errors = match first_success(resolved, ATTEMPT_DELAY, handshake).await {
            Ok(connection) => return Ok(connection),
            Err(errors) => errors,
        };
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
                        io::ErrorKind::InvalidData => authentication_error(address, &reason),
                        kind => unreachable(io::Error::new(kind, reason)),
                    }
                })?
            }
        };
        let mut connection = Self {
            address: address.into(),
            inner: connection::Connection::new(stream, CLIENT_ID.into(), RESPONSE_BYTES_MAX),
            timeout,
            versions: BTreeMap::new(),
            login: credentials.login.clone(),
            reauthenticate_at: None,
        };
        let served = connection.negotiate().await.map_err(|error| match error {
            // Detect a TLS failure: the listener requires TLS, or it rejected our certificate,
            // which TLS 1.3 reports only after the handshake.
            Error::TlsRequired => authentication_error(address, &error.to_string()),
            Error::Io(source) if source.kind() == io::ErrorKind::InvalidData => {
                authentication_error(address, &source.to_string())
            }
            other => ClientError::new(address, other),
        })?;
        connection.versions = served
            .api_keys
            .iter()
            .map(|api| (api.api_key, (api.min_version, api.max_version)))
            .collect();
        if served.supported_features.iter().any(|it| &*it.name == "janus.version") {
            connection.versions.extend(JANUS_APIS.map(|api| (api.code(), (0, 0))));
        }
        Ok(connection)
    }

    /// Replaces the request timeout.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Replaces the timeout of the following requests.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Sends `R` in no version above `version`.
    pub fn limit_version<R: Request>(&mut self, version: i16) {
        if let Some((_, max)) = self.versions.get_mut(&R::API_KEY) {
            *max = version.min(*max);
        }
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
    pub fn fresher_broker_address(&self, metadata: &MetadataResponse) -> Option<String> {
        let mut brokers =
            metadata.brokers.iter().filter_map(|it| Some((it.node_id, address_of(it)?)));
        let (own_id, _) = brokers.clone().find(|(_, address)| *address == self.address)?;
        let (id, address) = brokers.find(|(id, _)| *id == metadata.controller_id)?;
        (self.is_janus() && id != own_id).then_some(address)
    }

    /// Sends a request in the newest version that both sides support and waits for the response.
    pub async fn call<R: Request>(&mut self, request: &R) -> Result<R::Response> {
        if self.reauthenticate_at.is_some_and(|at| at <= Instant::now()) {
            self.authenticate().await?;
        }
        let response =
            self.inner.call(request, self.highest_common_version::<R>()?, self.timeout).await;
        response.map_err(|error| ClientError::new(&self.address, error))
    }

    /// Sets the client id of the following requests.
    pub fn with_client_id(&mut self, client_id: &'static str) -> &mut Self {
        self.inner.set_client_id(client_id.into());
        self
    }

    /// Performs SASL authentication. Returns a boxed future, so that the generic callers do not
    /// compile a copy of the SASL exchange for each Kafka request type.
    fn authenticate(&mut self) -> futures::future::BoxFuture<'_, Result<()>> {
        Box::pin(async {
            let Some(login) = self.login.as_deref().cloned() else { return Ok(()) };
            let versions = SaslVersions {
                handshake: self.highest_common_version::<SaslHandshakeRequest>()?,
                authenticate: self.highest_common_version::<SaslAuthenticateRequest>()?,
            };
            let renew_at = self.inner.log_in(login, versions, self.timeout).await;
            self.reauthenticate_at = renew_at.map_err(|it| ClientError::new(&self.address, it))?;
            Ok(())
        })
    }

    /// The version in which [`Self::call`] sends a request.
    pub fn highest_common_version<R: Request>(&self) -> Result<i16> {
        let unsupported =
            || ClientError::Unsupported { address: self.address.clone(), message: R::NAME };
        let (min, max) = *self.versions.get(&R::API_KEY).ok_or_else(unsupported)?;
        let version = max.min(*R::VERSIONS.end());
        if version < min.max(*R::VERSIONS.start()) { Err(unsupported()) } else { Ok(version) }
    }

    /// Sends ApiVersions. Falls back to version 0 if the broker rejects our version (KIP-511).
    async fn negotiate(&mut self) -> std::result::Result<ApiVersionsResponse, Error> {
        let request = api_versions_request();
        let newest = *ApiVersionsRequest::VERSIONS.end();
        self.inner.send(&request, newest, self.timeout).await?;
        let frame = self.inner.receive_frame().await?;
        // Read the error code before decoding: in every ApiVersions version it follows the 4-byte
        // correlation ID.
        if frame.bytes.get(4..6) != Some(&ErrorCode::UnsupportedVersion.code().to_be_bytes()) {
            return frame.decode::<ApiVersionsRequest>(newest);
        }
        self.inner.call(&ApiVersionsRequest::default(), 0, self.timeout).await
    }
}

pub(crate) fn api_versions_request() -> ApiVersionsRequest {
    ApiVersionsRequest {
        client_software_name: CLIENT_ID.into(),
        client_software_version: env!("CARGO_PKG_VERSION").into(),
        ..Default::default()
    }
}

fn authentication_advice(reason: &str) -> &'static str {
    match reason.contains("certificate") && reason.contains("expired") {
        true => "renew that certificate, or check the clock",
        false => "check --command-config",
    }
}

fn authentication_error(address: &str, reason: &str) -> ClientError {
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
    use tokio::io::AsyncWriteExt as _;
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
