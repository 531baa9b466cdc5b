//! A small Kafka client for administration: one connection to each broker, one request at a time.
//!
//! `janus produce` and `janus consume` use librdkafka, except for share groups. This crate sends the
//! requests that librdkafka does not offer, using the project's own codec. It works with any
//! Kafka broker.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt::Display;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use kafka::messages::metadata::MetadataRequestTopic;
use kafka::messages::{MetadataRequest, MetadataResponse};
use kafka::{ErrorCode, Request};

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
mod internal_topics;
mod keys;
pub mod lag;
mod layout;
mod move_window;
mod mover;
mod offsets;
mod position;
mod propagation;
mod reassignment;
mod routing;
pub mod share_consumer;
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
pub use offsets::{EARLIEST, Isolation, LATEST, Offsets, PartitionName};
pub use planner as placement;
pub use planner::ReplicaLayout;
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
    bootstrap: Vec<String>,
    credentials: Credentials,
    /// The connection for requests that any broker can serve, such as Metadata.
    any: Connection,
    /// host:port of every broker that clients may use.
    brokers: BTreeMap<i32, String>,
    connections: BTreeMap<i32, Connection>,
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
        let credentials = bootstrap.credentials.clone();
        let bootstrap = config::address::bootstrap_servers(bootstrap);
        let any = connect_to_any(&bootstrap, &credentials, wait_policy.call_timeout()).await?;
        let mut client = Self {
            bootstrap,
            credentials,
            any,
            brokers: BTreeMap::new(),
            connections: BTreeMap::new(),
            cluster_id: None,
            controller: None,
            client_id: connection::CLIENT_ID,
            wait_policy,
        };
        let metadata = client.fetch_possibly_stale_metadata(Some(&[])).await;
        match client.credentials.login {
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
        self.brokers.keys().copied()
    }

    /// Fetches the metadata of `topics`, or of all topics if `None`. Prefers a broker that is in
    /// contact with the controller.
    pub async fn metadata(&mut self, topics: Option<&[String]>) -> Result<MetadataResponse> {
        let response = self.fetch_possibly_stale_metadata(topics).await?;
        let Some(address) = self.any.fresher_broker_address(&response) else { return Ok(response) };
        let redirected = async {
            let mut connection =
                Connection::open(&address, &self.credentials, self.wait_policy.call_timeout())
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
        self.brokers = response
            .brokers
            .iter()
            .map(|broker| (broker.node_id, format!("{}:{}", broker.host, broker.port)))
            .collect();
        self.cluster_id = response.cluster_id.as_ref().map(|id| id.to_string());
        self.controller = Some(response.controller_id).filter(|id| *id >= 0);
    }

    /// The finalized `janus.version`, or `None` for Apache Kafka and for level 1.
    pub async fn janus_version(&mut self) -> Result<Option<i16>> {
        let response = self.call(&connection::api_versions_request()).await?;
        let feature = response.finalized_features.iter().find(|it| &*it.name == "janus.version");
        Ok(feature.map(|it| it.max_version_level))
    }

    /// Sends a request to any broker, and fails over to another one if it is unreachable.
    pub async fn call<R: Request>(&mut self, request: &R) -> Result<R::Response> {
        match self.any.with_client_id(self.client_id).call(request).await {
            Err(ClientError::Unreachable { .. }) => {
                let known = self.brokers.values().chain(&self.bootstrap).cloned();
                self.any = connect_to_any(
                    &Vec::from_iter(known),
                    &self.credentials,
                    self.wait_policy.call_timeout(),
                )
                .await?;
                Ok(self.any.with_client_id(self.client_id).call(request).await?)
            }
            other => Ok(other?),
        }
    }

    /// Sends a request to the given broker, once.
    pub async fn call_broker<R: Request>(&mut self, id: i32, request: &R) -> Result<R::Response> {
        let client_id = self.client_id;
        let answer = self.connection(id).await?.with_client_id(client_id).call(request).await;
        if answer.is_err() {
            self.connections.remove(&id);
        }
        Ok(answer?)
    }

    async fn connection(&mut self, id: i32) -> Result<&mut Connection> {
        let address = self.brokers.get(&id).ok_or_else(|| {
            let known: Vec<String> = self.broker_ids().map(|id| id.to_string()).collect();
            let known = known.join(", ");
            routing::RetriableError(format!(
                "broker {id} is not available; available brokers: {known}"
            ))
        })?;
        Ok(match self.connections.entry(id) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(
                connect_to_broker(address, &self.credentials, self.wait_policy.call_timeout())
                    .await?,
            ),
        })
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
        self.controller.filter(|id| self.brokers.contains_key(id))
    }
}

async fn connect_to_broker(
    address: &str,
    credentials: &Credentials,
    timeout: Duration,
) -> Result<Connection, ClientError> {
    Ok(Connection::open(address, credentials, CONNECT_TIMEOUT.min(timeout))
        .await?
        .with_timeout(timeout))
}

fn metadata_request(topics: Option<&[String]>) -> MetadataRequest {
    let by_name = |name: &String| MetadataRequestTopic {
        name: Some(name.as_str().into()),
        ..Default::default()
    };
    MetadataRequest {
        topics: topics.map(|topics| topics.iter().map(by_name).collect()),
        allow_auto_topic_creation: false,
        ..Default::default()
    }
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
async fn connect_to_any(
    addresses: &[String],
    credentials: &Credentials,
    timeout: Duration,
) -> Result<Connection> {
    let (mut failures, mut rejection, mut timed_out) = (Vec::new(), None, false);
    let mut openings: futures::stream::FuturesUnordered<_> =
        addresses.iter().map(|address| Connection::open(address, credentials, timeout)).collect();
    while let Some(opened) = futures::StreamExt::next(&mut openings).await {
        match opened {
            Ok(connection) => return Ok(connection),
            Err(error @ ClientError::Authentication { .. }) => rejection = Some(error),
            Err(error) => {
                timed_out |= matches!(&error, ClientError::Unreachable { source, .. } if source.kind() == std::io::ErrorKind::TimedOut);
                failures.push(error.to_string());
            }
        }
    }
    if let Some(rejection) = rejection {
        return Err(rejection.into());
    }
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
