//! A small Kafka client for administration: one connection to each broker, one request at a time.
//!
//! `produce` and `consume` use librdkafka. This crate sends the requests that librdkafka does not
//! offer, using the project's own codec. It works with any Kafka broker.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt::Display;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use kafka::messages::metadata::MetadataRequestTopic;
use kafka::messages::{
    DescribeGroupsRequest, FindCoordinatorRequest, MetadataRequest, MetadataResponse,
};
use kafka::{ErrorCode, Request};

mod acls;
mod bootstrap;
mod configs;
mod connection;
mod copies;
mod cordon;
mod credentials;
mod diagnosis;
mod disks;
pub mod groups;
mod internal_topics;
mod keys;
pub mod lag;
mod offsets;
mod position;
mod propagation;
mod reassignment;
mod strays;
mod throttle;
mod topics;
pub mod transactions;
mod wait;
pub mod words;

pub use acls::acl_creation;
pub use bootstrap::Bootstrap;
pub use configs::{Change, Resource, nearest_key};
pub use connection::{ClientError, Connection};
pub use copies::{Behind, Copies};
pub use credentials::{Credentials, CredentialsError};
pub use diagnosis::Work;
pub use disks::Disks;
pub use internal_topics::{OFFSETS_TOPIC, TRANSACTION_STATE_TOPIC};
pub use keys::partition_of_key;
pub use offsets::{EARLIEST, Isolation, LATEST, Offsets, PartitionName};
pub use planner as placement;
pub use position::Position;
pub use reassignment::{Elections, Layout, MoveProgress};
pub use topics::NewTopic;
pub use wait::{Wait, WaitPolicy};

/// The request timeout, unless the caller has a lower limit.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The broker-side timeout of admin requests. It is below the client's, so that the response
/// arrives in time.
pub const ADMIN_TIMEOUT_MS: i32 = 20_000;
/// Timeout for connection setup, including ApiVersions. A hung broker stays in the metadata until
/// it is fenced.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// After waiting this long, the client diagnoses the cause and retries less often.
const LONG_WAIT: Duration = Duration::from_secs(2);
const LONG_RETRY_INTERVAL: Duration = Duration::from_millis(500);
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
            wait_policy,
        };
        let metadata = client.cached_metadata(Some(&[])).await;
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
    pub fn brokers(&self) -> impl Iterator<Item = i32> {
        self.brokers.keys().copied()
    }

    /// Fetches the metadata of `topics`, or of all topics if `None`. Prefers a broker that is in
    /// contact with the controller.
    pub async fn metadata(&mut self, topics: Option<&[String]>) -> Result<MetadataResponse> {
        let response = self.cached_metadata(topics).await?;
        let Some(address) = self.any.redirect(&response) else { return Ok(response) };
        let redirected = async {
            let mut connection =
                Connection::open(&address, &self.credentials, self.wait_policy.call_timeout())
                    .await
                    .ok()?;
            let response = connection.call(&metadata_request(topics)).await.ok()?;
            connection.redirect(&response).is_none().then_some((connection, response))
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
    pub async fn cached_metadata(&mut self, topics: Option<&[String]>) -> Result<MetadataResponse> {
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

    /// Sends a request to any broker, and fails over to another one if it is unreachable.
    pub async fn call<R: Request>(&mut self, request: &R) -> Result<R::Response> {
        match self.any.call(request).await {
            Err(ClientError::Unreachable { .. }) => {
                let known = self.brokers.values().chain(&self.bootstrap).cloned();
                self.any = connect_to_any(
                    &Vec::from_iter(known),
                    &self.credentials,
                    self.wait_policy.call_timeout(),
                )
                .await?;
                Ok(self.any.call(request).await?)
            }
            other => Ok(other?),
        }
    }

    /// Sends a request to the given broker.
    pub async fn call_broker<R: Request>(&mut self, id: i32, request: &R) -> Result<R::Response> {
        let address = self.brokers.get(&id).with_context(|| {
            let known: Vec<String> = self.brokers().map(|id| id.to_string()).collect();
            format!("broker {id} is not available; available brokers: {}", known.join(", "))
        })?;
        let connection = match self.connections.entry(id) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(
                connect_to_broker(address, &self.credentials, self.wait_policy.call_timeout())
                    .await?,
            ),
        };
        let answer = connection.call(request).await;
        if answer.is_err() {
            self.connections.remove(&id);
        }
        Ok(answer?)
    }

    /// Sends a request to the broker that Metadata names as the controller, as admin clients do.
    pub async fn call_controller<R: Request>(&mut self, request: &R) -> Result<R::Response> {
        match self.controller.filter(|id| self.brokers.contains_key(id)) {
            Some(id) => self.call_broker(id, request).await,
            None => self.call(request).await,
        }
    }

    /// Sends an admin request to the controller. `code` extracts the response's error code. On
    /// NOT_CONTROLLER, refreshes the metadata and retries.
    pub async fn administer<R: Request>(
        &mut self,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response> {
        Ok(self.administer_again(request, code).await?.0)
    }

    /// Like [`Self::administer`], but also returns whether it retried. If so, an earlier attempt
    /// may have been applied despite its error.
    pub(crate) async fn administer_again<R: Request>(
        &mut self,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<(R::Response, bool)> {
        let mut wait = self.wait_policy.wait();
        let mut again = false;
        loop {
            let response = self.call_controller(request).await?;
            if ErrorCode::from(code(&response)) != ErrorCode::NotController {
                return Ok((response, again));
            }
            again = true;
            wait.still_waiting("no broker can reach an active controller")?;
            tokio::time::sleep(RETRY_INTERVAL).await;
            self.metadata(Some(&[])).await?;
        }
    }

    /// Finds a group's coordinator. Retries while it is unavailable or still loading.
    pub async fn coordinator(&mut self, group: &str) -> Result<i32> {
        let mut wait = self.wait_policy.wait();
        loop {
            match self.try_coordinator(group).await? {
                Ok(id) => return Ok(id),
                Err(error) if coordinator_is_missing(error) => {
                    self.wait_for_coordinator(&mut wait, group, error).await?;
                }
                Err(error @ ErrorCode::GroupAuthorizationFailed) => {
                    bail!("not authorized to access group '{group}' ({error}); {ACL_ADVICE}")
                }
                Err(error) => bail!("no coordinator for group '{group}': {error}"),
            }
        }
    }

    async fn wait_for_coordinator(
        &mut self,
        wait: &mut Wait,
        group: &str,
        error: ErrorCode,
    ) -> Result<()> {
        let mut reason = format!("group '{group}' has no coordinator: {error}");
        let is_long = wait.waited() >= LONG_WAIT;
        if is_long && let Some(problem) = self.diagnose_group(group).await {
            reason = problem;
        }
        wait.still_waiting(&reason)?;
        let pause = if is_long { LONG_RETRY_INTERVAL } else { RETRY_INTERVAL };
        tokio::time::sleep(pause).await;
        Ok(())
    }

    /// Sends a request to a group's coordinator. `code` extracts the response's error code. Retries
    /// while the coordinator has moved, is loading, or has too few in-sync replicas.
    pub async fn call_coordinator<R: Request>(
        &mut self,
        group: &str,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response> {
        let mut wait = self.wait_policy.wait();
        loop {
            let coordinator = self.coordinator(group).await?;
            let response = self.call_broker(coordinator, request).await?;
            let error = ErrorCode::from(code(&response));
            if !coordinator_is_missing(error) {
                return Ok(response);
            }
            self.wait_for_coordinator(&mut wait, group, error).await?;
        }
    }

    async fn try_coordinator(
        &mut self,
        group: &str,
    ) -> Result<std::result::Result<i32, ErrorCode>> {
        let request =
            FindCoordinatorRequest { coordinator_keys: vec![group.into()], ..Default::default() };
        let response = self.call(&request).await?;
        let found =
            response.coordinators.first().context("the response does not include a coordinator")?;
        let (id, error) = (found.node_id, ErrorCode::from(found.error_code));
        if error != ErrorCode::None {
            return Ok(Err(error));
        }
        if !self.brokers.contains_key(&id) {
            self.metadata(Some(&[])).await?;
        }
        // Check with DescribeGroups that the coordinator is ready. FindCoordinator returns a broker
        // before it has loaded the offsets partition.
        let request = DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() };
        let response = self.call_broker(id, &request).await?;
        let group = response.groups.first().context("the response does not include the group")?;
        Ok(match ErrorCode::from(group.error_code) {
            error if coordinator_is_missing(error) => Err(error),
            _ => Ok(id),
        })
    }
}

async fn connect_to_broker(
    address: &str,
    credentials: &Credentials,
    timeout: Duration,
) -> Result<Connection> {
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

/// Whether to look up the coordinator again and retry.
fn coordinator_is_missing(error: ErrorCode) -> bool {
    matches!(
        error,
        ErrorCode::CoordinatorNotAvailable
            | ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::NotCoordinator
    )
}

/// Converts a response's error code into an error that names the operation and the cause.
pub fn check(what: impl Display, code: i16, message: Option<&str>) -> Result<()> {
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
