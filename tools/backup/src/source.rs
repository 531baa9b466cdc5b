//! Asks the broker on this machine what to copy, with that broker's own inter-broker credentials.

use std::time::Duration;

use bytes::Bytes;
use config::address::{format_host_port, is_wildcard};
use config::directory::ClusterId;
use config::{Listener, Role, ServerConfig};
use connection::{Connection, SaslVersions};
use grpc::auth::{self, Credentials};
use kafka::backup::{BackupRequest, BackupResponse};
use kafka::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use kafka::{ErrorCode, PartitionId, Str};
use metadata::backup::{LogCut, MetadataCut};
use serde::de::DeserializeOwned;
use startup::ServerCredentials;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use util::wait_limit;

use crate::error::{Error, Result};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_BACKOFF: Duration = Duration::from_millis(250);
const SASL_VERSIONS: SaslVersions = SaslVersions { handshake: 1, authenticate: 2 };
const RESPONSE_BYTES_MAX: usize = 1 << 30;

pub(crate) struct LocalBroker {
    listener: Listener,
    credentials: ServerCredentials,
    token: String,
    /// How long to retry one request.
    patience: Duration,
    connection: Option<Connection>,
}

impl LocalBroker {
    pub(crate) fn new(
        server: &ServerConfig,
        cluster_id: ClusterId,
        patience: Duration,
    ) -> Result<Self> {
        let credentials = ServerCredentials::load(Role::Broker, server)?;
        let listener = server.listeners.find_by_name(&server.listeners.inter_broker);
        let listener = listener.expect("a broker has an inter-broker listener").clone();
        let (role, id) = (auth::Role::Broker, server.settings.node_id());
        let token =
            Credentials::new(credentials.secret.as_ref(), &cluster_id.to_string(), role, id)
                .inter_broker_token(role, id);
        Ok(Self { listener, credentials, token, patience, connection: None })
    }

    pub(crate) async fn await_commit_markers(&mut self) -> Result<()> {
        self.call(&BackupRequest::AwaitCommitMarkers).await.map(drop)
    }

    /// The current metadata, and its encoded records.
    pub(crate) async fn metadata(&mut self) -> Result<(MetadataCut, Bytes)> {
        let response = self.call(&BackupRequest::Metadata).await?;
        Ok((self.parse(&response)?, response.records))
    }

    /// The inner error says why the broker has no in-sync log now.
    pub(crate) async fn log(&mut self, key: PartitionId) -> Result<Result<LogCut, String>> {
        let request = BackupRequest::Log { topic_id: key.0, partition: key.1 };
        let response = self.call(&request).await?;
        match failure(&response) {
            Some(reason) => Ok(Err(reason)),
            None => self.parse(&response).map(Ok),
        }
    }

    pub(crate) fn error(&self, reason: impl ToString) -> Error {
        Error::Broker { address: self.address(), reason: reason.to_string() }
    }

    fn parse<T: DeserializeOwned>(&self, response: &BackupResponse) -> Result<T> {
        serde_json::from_slice(&response.cut).map_err(|error| self.error(error))
    }

    async fn call(&mut self, request: &BackupRequest) -> Result<BackupResponse> {
        let deadline = Instant::now() + self.patience;
        loop {
            let reason = match timeout(wait_limit(REQUEST_TIMEOUT), self.try_call(request)).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(reason)) => reason,
                Err(_) => "it does not respond".into(),
            };
            if Instant::now() >= deadline {
                return Err(self.error(reason));
            }
            sleep(RETRY_BACKOFF).await;
        }
    }

    async fn try_call(&mut self, request: &BackupRequest) -> Result<BackupResponse, String> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                let mut connection = self.connect().await.map_err(|it| it.to_string())?;
                // A broker that has restarted knows which replicas are in sync only once it has
                // current metadata.
                let response = exchange(&mut connection, &BackupRequest::Metadata).await?;
                failure(&response).map_or(Ok(connection), Err)?
            }
        };
        let response = exchange(&mut connection, request).await?;
        self.connection = Some(connection);
        let is_about_a_log = matches!(request, BackupRequest::Log { .. });
        failure(&response).filter(|_| !is_about_a_log).map_or(Ok(response), Err)
    }

    fn address(&self) -> String {
        let Listener { host, port, .. } = &self.listener;
        format_host_port(
            if host.is_empty() || is_wildcard(host) { "localhost" } else { host },
            *port,
        )
    }

    async fn connect(&self) -> Result<Connection, connection::Error> {
        let socket = TcpStream::connect(self.address()).await?;
        socket.set_nodelay(true)?;
        let stream = match &self.credentials.inter_broker_tls {
            None => socket.into(),
            Some(tls) => tls.connect(&self.listener.advertised_host, socket).await?,
        };
        let client_id = Str::from_static("janus-backup");
        let mut connection = Connection::new(stream, client_id, RESPONSE_BYTES_MAX);
        if let Some(login) = &self.credentials.inter_broker_login {
            connection.log_in(login.clone(), SASL_VERSIONS, wait_limit(REQUEST_TIMEOUT)).await?;
        }
        let handshake = SaslHandshakeRequest { mechanism: Str::from_static(auth::SASL_MECHANISM) };
        let mut code =
            connection.call(&handshake, 1, wait_limit(REQUEST_TIMEOUT)).await?.error_code;
        if code == 0 {
            let token = SaslAuthenticateRequest { auth_bytes: self.token.clone().into() };
            code = connection.call(&token, 2, wait_limit(REQUEST_TIMEOUT)).await?.error_code;
        }
        match ErrorCode::from(code) {
            ErrorCode::None => Ok(connection),
            code => Err(connection::Error::LoginRejected {
                code,
                reason: "it rejects the cluster secret of this configuration".into(),
            }),
        }
    }
}

async fn exchange(
    connection: &mut Connection,
    request: &BackupRequest,
) -> Result<BackupResponse, String> {
    let response = connection.call(request, 0, wait_limit(REQUEST_TIMEOUT)).await;
    response.map_err(|error| error.to_string())
}

fn failure(response: &BackupResponse) -> Option<String> {
    let code = Some(ErrorCode::from(response.error_code)).filter(|it| *it != ErrorCode::None)?;
    Some(response.error_message.as_deref().unwrap_or(code.message()).to_owned())
}
