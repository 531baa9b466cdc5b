//! Discovers the controllers' addresses and finds the active controller.
//!
//! A broker starts with the controllers in its configuration. Controllers that join later have new
//! ids and hosts, which the broker learns from the metadata and from DescribeQuorum responses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use grpc::auth::Credentials;
use grpc::client::{ControllerClient, connect};
use metadata::identity::{ConflictKind, frame};
use metadata::{ClusterImage, ControllerEpoch, ControllerId};
use net::resolver;
use tokio::task::JoinSet;

use super::session::SessionOptions;
use super::{LatestStoreConflict, ReceivedMetadata, epoch};

/// Long enough for TCP and TLS to a controller in another region.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(2_000);
const CALL_TIMEOUT: Duration = Duration::from_millis(2_000);
const BACKOFF: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(200);
/// The maximum interval between the first requests to a standby. A standby may become active at any
/// moment, and the broker's delay in noticing that adds to the failover time.
const ELECTION_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The number of requests at that interval, about two seconds. A longer outage uses the backoff.
const ELECTION_POLLS: u32 = 60;
/// While looking for the active controller, the broker reconnects after this many requests, because
/// the address may resolve to another server by then.
const REQUESTS_PER_CONNECTION: u32 = 8;
/// The maximum number of controllers that are remembered from DescribeQuorum responses.
const DISCOVERED_MAX: usize = 64;

/// The exponential backoff before the next attempt, with jitter so that brokers do not all retry at
/// once.
pub(super) fn backoff(tries: u32) -> Duration {
    backoff_up_to(BACKOFF_MAX, tries)
}

fn backoff_up_to(limit: Duration, tries: u32) -> Duration {
    let longest = (BACKOFF * 2u32.saturating_pow(tries)).min(limit);
    longest.mul_f64(0.5 + rand::random::<f64>() / 2.0)
}

#[derive(Clone, Debug, Default)]
pub struct ControllerAddresses {
    /// The controller addresses (host:port) from the broker's configuration.
    configured: Vec<String>,
    /// Overrides of the controllers' advertised addresses (`janus.peer.address.map`).
    mapped: BTreeMap<ControllerId, String>,
    /// Addresses learned from the DescribeQuorum responses of other controllers.
    discovered: BTreeMap<ControllerId, String>,
}

impl ControllerAddresses {
    pub fn new(configured: Vec<String>, mapped: BTreeMap<ControllerId, String>) -> Self {
        Self { configured, mapped, discovered: BTreeMap::new() }
    }

    /// Remembers the addresses of the quorum members that a controller reported.
    fn remember_quorum_members(&mut self, members: &[grpc::QuorumMember]) {
        for member in members.iter().filter(|it| !it.endpoint.is_empty()) {
            if self.discovered.len() < DISCOVERED_MAX || self.discovered.contains_key(&member.id) {
                self.discovered.insert(member.id, member.endpoint.clone());
            }
        }
    }

    /// Detects that `endpoint` reached the wrong controller, namely a controller `found` that
    /// advertises a different address. Returns the id of the controller that does advertise
    /// `endpoint`. Returns `None` for a bootstrap address that no controller advertises, because it
    /// may lead to any controller.
    fn expected_id_on_mismatch(
        &self,
        image: &ClusterImage,
        endpoint: &str,
        found: ControllerId,
    ) -> Option<ControllerId> {
        let mut own = self.known_addresses(image).filter(|(id, _)| *id == found).peekable();
        if own.peek().is_none() || own.any(|(_, it)| it == endpoint) {
            return None;
        }
        self.known_addresses(image).find(|(_, it)| *it == endpoint).map(|(id, _)| id)
    }

    /// Turns a DescribeQuorum response into an error, dropping its connection, if it came from a
    /// different controller than the one expected at that address.
    fn learn_members_and_verify_responder(
        &mut self,
        image: &ClusterImage,
        mut response: QueryResponse,
    ) -> QueryResponse {
        let Ok((_, reply)) = &response.result else { return response };
        self.remember_quorum_members(&reply.members);
        let (endpoint, found) = (&response.endpoint, reply.answered_by);
        if let Some(expected) = self.expected_id_on_mismatch(image, endpoint, found) {
            let problem = format!("{endpoint} leads to controller {found}, not {expected}");
            response.result = Err(QueryError::WrongNode(problem));
        }
        response
    }

    /// The addresses (host:port) of all configured and discovered controllers.
    pub(super) fn endpoints(&self, image: &ClusterImage) -> BTreeSet<String> {
        self.configured
            .iter()
            .chain(self.known_addresses(image).map(|(_, it)| it))
            .cloned()
            .collect()
    }

    /// The id and address of each controller known from the metadata or from DescribeQuorum.
    fn known_addresses<'a>(
        &'a self,
        image: &'a ClusterImage,
    ) -> impl Iterator<Item = (ControllerId, &'a String)> {
        let registered = image.controllers.values().map(|it| (it.id, &it.endpoint));
        let discovered = self.discovered.iter().map(|(id, endpoint)| (*id, endpoint));
        let reached = registered.chain(discovered);
        reached.map(|(id, endpoint)| (id, self.mapped.get(&id).unwrap_or(endpoint)))
    }
}

/// Connects to any registered controller, whether or not it is active.
#[derive(Clone)]
pub struct ControllerConnector {
    addresses: ControllerAddresses,
    credentials: Credentials,
}

impl ControllerConnector {
    pub(super) fn new(addresses: ControllerAddresses, credentials: Credentials) -> Self {
        Self { addresses, credentials }
    }

    pub fn connect(
        &self,
        image: &ClusterImage,
        id: ControllerId,
        timeout: Duration,
    ) -> impl Future<Output = Option<ControllerClient>> + use<> {
        let endpoint = self.addresses.known_addresses(image).find(|it| it.0 == id);
        let (endpoint, credentials) = (endpoint.map(|it| it.1.clone()), self.credentials.clone());
        async move { connect(&endpoint?, timeout, credentials).await.ok() }
    }
}

/// Why a DescribeQuorum request to a controller failed.
enum QueryError {
    /// The controller does not accept this broker as a member of its cluster.
    Rejected(String),
    /// The controller that responded is in this cluster, but is not the one expected at the
    /// address.
    WrongNode(String),
    /// Any other error. A retry may succeed.
    Unknown(String),
}

struct QueryResponse {
    endpoint: String,
    result: Result<(ControllerClient, grpc::DescribeQuorumReply), QueryError>,
}

impl QueryResponse {
    /// The epoch of the controller that responded, if it is active.
    fn active_epoch(&self) -> Option<ControllerEpoch> {
        let (_, reply) = self.result.as_ref().ok()?;
        let active = reply.active_id >= 0 && reply.active_id == reply.answered_by;
        active.then(|| epoch::from_wire(reply.epoch))
    }
}

/// Sends DescribeQuorum to one controller after the delay `after`.
async fn describe_quorum_after_delay(
    options: SessionOptions,
    endpoint: String,
    report: Option<grpc::StoreReport>,
    after: Duration,
    connection: Option<ControllerClient>,
) -> QueryResponse {
    tokio::time::sleep(after).await;
    let pending = async {
        let mut client = match connection {
            Some(client) => client,
            None => connect(&endpoint, CONNECT_TIMEOUT, options.credentials)
                .await
                .map_err(|error| QueryError::Unknown(error.to_string()))?,
        };
        let mut request = tonic::Request::new(grpc::DescribeQuorumRequest {
            cluster_id: options.cluster_id.to_string(),
            seeks_active: true,
            report,
            include_settings: false,
        });
        request.set_timeout(CALL_TIMEOUT);
        match client.describe_quorum(request).await {
            Ok(reply) => Ok((client, reply.into_inner())),
            Err(status) => {
                let text = format!("{endpoint}: {}", status.message());
                Err(match status.code() {
                    tonic::Code::FailedPrecondition | tonic::Code::Unauthenticated => {
                        QueryError::Rejected(text)
                    }
                    _ => QueryError::Unknown(text),
                })
            }
        }
    };
    let result = pending.await;
    QueryResponse { endpoint, result }
}

pub(super) struct ActiveController {
    pub(super) endpoint: String,
    pub(super) client: ControllerClient,
    pub(super) build: Option<grpc::Build>,
}

/// Queries all controllers concurrently until one reports that it is active, in an epoch no older
/// than the newest that this broker has seen. If a controller is recovering a lost metadata store,
/// this broker offers its own copy of the metadata.
///
/// Fails if all controllers reject this broker and it has never registered (`is_new`). A broker
/// that has registered before keeps retrying, because the rejection may be temporary.
pub(super) async fn find_active(
    options: &SessionOptions,
    controllers: &mut ControllerAddresses,
    received: &ReceivedMetadata,
    rejection: &LatestStoreConflict,
    is_new: bool,
) -> Result<ActiveController, String> {
    let (known, newest) = (&Arc::new(received.newest().clone()), received.controller_epoch());
    let mark = received.seen_metadata().map(|it| frame::encode(&it)).unwrap_or_default();
    let report = Some(grpc::StoreReport { node_id: options.registration.id, mark: mark.into() });
    let mut pending = JoinSet::new();
    let mut tries: BTreeMap<String, u32> = BTreeMap::new();
    let mut rejected_by = BTreeSet::new();
    let mut logged = BTreeSet::new();
    let mut backoffs = 0;
    loop {
        for endpoint in controllers.endpoints(received.image()) {
            if !tries.contains_key(&endpoint) {
                tries.insert(endpoint.clone(), 0);
                pending.spawn(describe_quorum_after_delay(
                    options.clone(),
                    endpoint,
                    report.clone(),
                    Duration::ZERO,
                    None,
                ));
            }
        }
        let Some(response) = pending.join_next().await else {
            return Err("no controller address is configured".into());
        };
        // Skip a query task that panicked. The panic has already been reported, and other
        // controllers may still respond.
        let Ok(response) = response else { continue };
        let response = controllers.learn_members_and_verify_responder(received.image(), response);
        if let Err(QueryError::WrongNode(problem) | QueryError::Rejected(problem)) =
            &response.result
        {
            resolver::evict_cached_addresses(&response.endpoint);
            if logged.insert(response.endpoint.clone()) {
                tracing::warn!("{problem}; closing the connection and resolving the address again");
            }
        }
        if let Ok((client, reply)) = &response.result
            && let Some(collection) = reply.collection
        {
            options.offers.request(collection, client, known);
        }
        let is_active = response.active_epoch().is_some_and(|epoch| epoch >= newest);
        let mut connection = None;
        let problem = match response.result {
            Ok((client, reply)) if is_active => {
                // A controller that awaits a migration is active. It rejects the registration, but
                // learns this broker's release from it.
                rejection
                    .record_reply(&grpc::DescribeQuorumReply { active_id: -1, ..reply.clone() });
                return Ok(ActiveController {
                    endpoint: response.endpoint,
                    client,
                    build: reply.build,
                });
            }
            Ok((client, reply)) => {
                connection = Some(client);
                rejection.record_reply(&reply);
                rejected_by.remove(&response.endpoint);
                format!("{} is not active", response.endpoint)
            }
            Err(QueryError::Unknown(problem) | QueryError::WrongNode(problem)) => problem,
            Err(QueryError::Rejected(reason)) => {
                rejected_by.insert(response.endpoint.clone());
                reason
            }
        };
        if is_new && rejected_by.len() == tries.len() {
            return Err(problem);
        }
        if rejected_by.len() == tries.len() {
            let detail = "all controllers have another cluster id or secret";
            rejection.record_conflict(&ConflictKind::Foreign.with_detail(detail));
        }
        let tried = tries.entry(response.endpoint.clone()).or_default();
        let after = if connection.is_some() && *tried < ELECTION_POLLS {
            backoff_up_to(ELECTION_POLL_INTERVAL, *tried)
        } else {
            backoffs += 1;
            if backoffs % 100 == 30 {
                let problem = rejection.message().unwrap_or(problem);
                tracing::warn!("still looking for an active controller: {problem}");
            }
            backoff(*tried)
        };
        *tried += 1;
        let connection = connection.filter(|_| !tried.is_multiple_of(REQUESTS_PER_CONNECTION));
        pending.spawn(describe_quorum_after_delay(
            options.clone(),
            response.endpoint,
            report.clone(),
            after,
            connection,
        ));
    }
}

/// Whether one of these controllers is active in a newer epoch than `current`.
pub(super) async fn is_newer_controller_active(
    options: SessionOptions,
    others: BTreeSet<String>,
    current: ControllerEpoch,
) -> bool {
    let query_once = |endpoint| {
        describe_quorum_after_delay(options.clone(), endpoint, None, Duration::ZERO, None)
    };
    let mut pending: JoinSet<QueryResponse> = others.into_iter().map(query_once).collect();
    while let Some(response) = pending.join_next().await {
        if response
            .is_ok_and(|response| response.active_epoch().is_some_and(|epoch| epoch > current))
        {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use metadata::{Controller, Record, Uuid};

    use super::*;

    #[test]
    fn controller_addresses_come_from_the_config_the_metadata_and_responses() {
        let registered = Controller {
            id: 2,
            incarnation: Uuid::nil(),
            endpoint: "b:2".into(),
            directory_id: Uuid::nil(),
        };
        let image = ClusterImage::from_records(&[Record::Controller(registered)]);
        let member = |id, endpoint: &str| grpc::QuorumMember {
            id,
            endpoint: endpoint.into(),
            ..Default::default()
        };
        let mut controllers =
            ControllerAddresses::new(vec!["a:1".into()], [(3, "proxy:3".into())].into());
        controllers.remember_quorum_members(&[member(3, "c:3"), member(4, "")]);
        let found = controllers.endpoints(&image);
        assert_eq!(found, ["a:1", "b:2", "proxy:3"].map(String::from).into());
        let expected =
            |endpoint, found| controllers.expected_id_on_mismatch(&image, endpoint, found);
        assert_eq!((expected("b:2", 3), expected("proxy:3", 2)), (Some(2), Some(3)));
        assert_eq!(expected("b:2", 2), None);
        assert_eq!(expected("a:1", 2), None, "a bootstrap address");
        assert_eq!(expected("b:2", 5), None, "a replacement at the same address");
        controllers
            .remember_quorum_members(&(10..200).map(|id| member(id, "x:1")).collect::<Vec<_>>());
        assert_eq!(controllers.discovered.len(), DISCOVERED_MAX);
    }
}
