//! A small Kafka client for administration.
//!
//! [`Pool`] has the connections to a cluster's brokers, and [`snapshot`] reads Metadata responses.
//! The console and the mirror's copier use them for concurrent requests. [`Client`] builds the admin
//! operations on them: it sends one request at a time, and follows roles that move.
//!
//! `janus produce` and `janus consume` use librdkafka, except for share groups. This crate sends the
//! requests that librdkafka does not offer, using the project's own codec. It works with any
//! Kafka broker.

use std::fmt::Display;
use std::io::ErrorKind;
use std::time::Duration;

use anyhow::{Context, Error, Result, bail};
use kafka::messages::MetadataResponse;
use kafka::{ErrorCode, Request};

use crate::snapshot::{MetadataSnapshot, metadata_request};

mod acls;
mod bootstrap;
mod configs;
mod connection;
mod copies;
mod cordon;
mod credentials;
mod delete_records;
mod diagnosis;
mod disks;
mod event_history;
pub mod groups;
mod hedge;
mod internal_topics;
mod keys;
pub mod lag;
mod layout;
mod move_window;
mod mover;
mod offsets;
mod outcomes;
mod pool;
mod position;
mod propagation;
mod reassignment;
mod routing;
pub mod share_consumer;
pub mod snapshot;
mod strays;
mod throttle;
mod topics;
pub mod transactions;
mod wait;

pub use acls::acl_creation;
pub use bootstrap::Bootstrap;
pub use configs::{Change, Resource, suggestion_for_unknown_key};
pub use connection::{ClientError, Connection};
pub use copies::{CatchUpTracker, LaggingReplicas};
pub use credentials::{Credentials, CredentialsError};
pub use delete_records::RecordDeletion;
pub use diagnosis::ClientActivity;
pub use disks::DiskUsage;
pub use event_history::read_event_histories;
pub use internal_topics::{OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC};
pub use keys::partition_of_key;
pub use move_window::IncompleteMoves;
pub use mover::{MoveProgress, Origin};
pub use offsets::{EARLIEST, Isolation, LATEST, Offsets, list_offsets_requests};
pub use outcomes::for_each_leader;
pub use planner as placement;
pub use planner::{PartitionName, ReplicaLayout};
pub use pool::{Pool, PoolError, PoolOptions};
pub use position::Position;
pub use reassignment::ElectionResults;
pub use routing::{Destination, RoutedResponse};
pub use topics::NewTopic;
pub use wait::{RetryState, WaitPolicy};

/// The request timeout, unless the caller has a lower limit.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The broker-side timeout of admin requests. It is below the client's, so that the response
/// arrives in time.
pub const ADMIN_TIMEOUT_MS: i32 = 20_000;
/// Timeout for connection setup, including ApiVersions. A hung broker stays in the metadata until
/// it is fenced.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// After waiting this long, the client diagnoses the cause and retries less often.
const LONG_WAIT: Duration = Duration::from_secs(2);
/// How long to wait for fresher metadata from another broker, which may be paused.
const REDIRECT_TIMEOUT: Duration = Duration::from_secs(1);
const ACL_ADVICE: &str = "an administrator can grant access with `janus acls add`";

/// A client of one cluster.
#[derive(Debug)]
pub struct Client {
    pool: Pool,
    /// The connection for requests that any broker can serve, such as Metadata.
    any: Connection,
    pub cluster_id: Option<String>,
    controller: Option<i32>,
    client_id: &'static str,
    /// The timeout and progress reporting of all retry loops.
    pub wait_policy: WaitPolicy,
}

impl Client {
    /// Connects to the first of `HOST:PORT,...` that responds.
    pub async fn connect(bootstrap: &Bootstrap) -> Result<Self> {
        Self::connect_with(bootstrap, WaitPolicy::default()).await
    }

    /// Like [`Self::connect`], with a wait policy whose limit also applies to connecting and to
    /// each request.
    pub async fn connect_with(bootstrap: &Bootstrap, wait_policy: WaitPolicy) -> Result<Self> {
        let pool = Pool::new(bootstrap, pool_options(connection::CLIENT_ID, &wait_policy));
        let any = connect_to_any(&pool, wait_policy.call_timeout()).await?;
        let mut client = Self {
            pool,
            any,
            cluster_id: None,
            controller: None,
            client_id: connection::CLIENT_ID,
            wait_policy,
        };
        let metadata = client.fetch_possibly_stale_metadata(Some(&[])).await;
        match bootstrap.credentials.login {
            // Suggest credentials if Metadata fails, because a SASL listener responds to
            // ApiVersions but closes an unauthenticated connection on Metadata.
            None => metadata.context(
                "cannot fetch metadata (if the listener requires SASL, pass credentials with \
                 --command-config)",
            )?,
            Some(_) => metadata?,
        };
        Ok(client)
    }

    /// The broker IDs in the latest metadata.
    pub fn broker_ids(&self) -> impl Iterator<Item = i32> {
        self.pool.broker_ids().into_iter()
    }

    /// Fetches the metadata of `topics`, or of all topics if `None`. Prefers a broker that is in
    /// contact with the controller.
    pub async fn metadata(&mut self, topics: Option<&[String]>) -> Result<MetadataResponse> {
        let response = self.fetch_possibly_stale_metadata(topics).await?;
        let Some(address) = self.any.fresher_broker_address(&response) else { return Ok(response) };
        let redirected = async {
            let mut connection =
                Connection::open(&address, &self.pool.credentials, self.wait_policy.call_timeout())
                    .await
                    .ok()?;
            let response = connection.call(&metadata_request(topics)).await.ok()?;
            connection.fresher_broker_address(&response).is_none().then_some((connection, response))
        };
        match tokio::time::timeout(REDIRECT_TIMEOUT, redirected).await {
            Ok(Some((connection, response))) => {
                self.any = connection;
                self.update_brokers(&response);
                Ok(response)
            }
            _ => Ok(response),
        }
    }

    /// Like [`Self::metadata`], but fails if the response omits one of `topics`, which would look
    /// like its deletion.
    async fn complete_metadata(&mut self, topics: Option<&[String]>) -> Result<MetadataResponse> {
        let response = self.metadata(topics).await?;
        outcomes::require_each(
            topics.into_iter().flatten().map(String::as_str),
            response.topics.iter().filter_map(|it| it.name.as_deref()),
            |name| format!("cannot describe topic '{name}'"),
        )?;
        Ok(response)
    }

    /// The connected broker's metadata, which may be stale if it cannot reach the controller.
    pub async fn fetch_possibly_stale_metadata(
        &mut self,
        topics: Option<&[String]>,
    ) -> Result<MetadataResponse> {
        let response = self.call(&metadata_request(topics)).await?;
        self.update_brokers(&response);
        Ok(response)
    }

    fn update_brokers(&mut self, response: &MetadataResponse) {
        let metadata = MetadataSnapshot::without_topics(response);
        self.pool.learn_brokers(&metadata);
        self.cluster_id = metadata.cluster_id;
        self.controller = Some(response.controller_id).filter(|id| *id >= 0);
    }

    /// Whether the cluster runs Janus, rather than Apache Kafka.
    pub fn is_janus(&self) -> bool {
        self.any.is_janus()
    }

    /// The finalized `janus.version`, or `None` for Apache Kafka.
    pub async fn janus_version(&mut self) -> Result<Option<i16>> {
        let response = self.call(&connection::api_versions_request()).await?;
        let feature = response.finalized_features.iter().find(|it| &*it.name == "janus.version");
        // Level 1 is not listed.
        Ok(self.is_janus().then(|| feature.map_or(1, |it| it.max_version_level)))
    }

    /// Sends a request to any broker, and fails over to another one if it is unreachable.
    pub async fn call<R: Request>(&mut self, request: &R) -> Result<R::Response> {
        match self.any.with_client_id(self.client_id).call(request).await {
            Err(ClientError::Unreachable { .. }) => {
                self.any = connect_to_any(&self.pool, self.wait_policy.call_timeout()).await?;
                Ok(self.any.with_client_id(self.client_id).call(request).await?)
            }
            other => Ok(other?),
        }
    }

    /// Sends a request to the given broker, once.
    pub async fn call_broker<R: Request>(&mut self, id: i32, request: &R) -> Result<R::Response> {
        self.pool.options = pool_options(self.client_id, &self.wait_policy);
        self.pool.call(id, request).await.map_err(|error| self.explain(error))
    }

    /// Opens a connection for the next request to the given broker, unless there is one.
    async fn connect_to_broker(&mut self, id: i32) -> Result<()> {
        self.pool.options = pool_options(self.client_id, &self.wait_policy);
        let address = self.pool.address_of(id).map_err(|error| self.explain(error))?;
        self.pool.give_back(self.pool.take(&address).await.map_err(|error| self.explain(error))?);
        Ok(())
    }

    /// Converts the pool's error into one that the retry loops recognize.
    fn explain(&self, error: PoolError) -> Error {
        match error {
            PoolError::Client(error) => error.into(),
            PoolError::UnknownBroker(_) => {
                let known = Vec::from_iter(self.broker_ids().map(|id| id.to_string())).join(", ");
                routing::RetriableError(format!("{error}; available brokers: {known}")).into()
            }
            _ => error.into(),
        }
    }

    /// Sends a request once to the broker that Metadata names as the controller. It is for health
    /// checks, which must not wait; commands use [`Self::call_controller_with_retries`].
    pub async fn call_controller<R: Request>(&mut self, request: &R) -> Result<R::Response> {
        match self.controller() {
            Some(id) => self.call_broker(id, request).await,
            None => self.call(request).await,
        }
    }

    fn controller(&self) -> Option<i32> {
        self.controller.filter(|id| self.pool.address_of(*id).is_ok())
    }
}

fn pool_options(client_id: &'static str, wait_policy: &WaitPolicy) -> PoolOptions {
    let timeout = wait_policy.call_timeout();
    let connect_timeout = CONNECT_TIMEOUT.min(timeout);
    PoolOptions { client_id, connect_timeout, ..PoolOptions::with_timeout(timeout) }
}

/// Converts a response's error code into an error that names the operation and the cause.
pub fn check_error_code(what: impl Display, code: i16, message: Option<&str>) -> Result<()> {
    match ErrorCode::from(code) {
        ErrorCode::None => Ok(()),
        error => {
            let message = message.filter(|it| !it.is_empty()).unwrap_or(error.message());
            let message = message.trim_end_matches('.');
            match advice(error) {
                Some(advice) => bail!("{what}: {message} ({error}); {advice}"),
                None => bail!("{what}: {message} ({error})"),
            }
        }
    }
}

/// A hint on how to fix `error`, for error codes whose own message has none.
fn advice(error: ErrorCode) -> Option<&'static str> {
    match error {
        ErrorCode::UnknownTopicOrPartition => Some("run `janus topics list` to list topics"),
        ErrorCode::GroupIdNotFound => Some("run `janus groups list` to list groups"),
        ErrorCode::SecurityDisabled => Some("set authorizer.class.name on all servers"),
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed => Some(ACL_ADVICE),
        ErrorCode::NonEmptyGroup => Some(
            "stop the group's consumers first, and wait for the session timeout of static members",
        ),
        ErrorCode::UnknownMemberId => {
            Some("stop the group's consumers before changing its offsets")
        }
        ErrorCode::LeaderNotAvailable => Some("run `janus status` for details"),
        _ => None,
    }
}

/// Connects to all addresses concurrently, because some brokers may be down or paused.
async fn connect_to_any(pool: &Pool, timeout: Duration) -> Result<Connection> {
    let open = |address: String| async move {
        Connection::open(&address, &pool.credentials, timeout).await
    };
    let mut errors = match hedge::first_success(pool.addresses(0), Duration::ZERO, open).await {
        Ok(connection) => return Ok(connection),
        Err(errors) => errors,
    };
    if let Some(at) = errors.iter().rposition(|it| matches!(it, ClientError::Authentication { .. }))
    {
        return Err(errors.swap_remove(at).into());
    }
    let timed_out = errors.iter().any(|it| {
        matches!(it, ClientError::Unreachable { source, .. } if source.kind() == ErrorKind::TimedOut)
    });
    let failures = Vec::from_iter(errors.iter().map(ToString::to_string));
    let advice = match timed_out {
        true => {
            "a broker that has just started does not respond until a controller is active, so check \
                 the controllers as well as the network"
        }
        false => {
            "start a cluster with `janus up --detach`, or specify one with --bootstrap HOST:PORT"
        }
    };
    bail!("no broker is reachable: {}; {advice}", failures.join(", "))
}
