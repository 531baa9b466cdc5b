//! Queries a cluster's servers and collects their responses for the health check.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::time::{Duration, Instant};

use admin_client::Bootstrap;
use anyhow::{Result, bail};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use grpc::DescribeQuorumReply;
use grpc::auth::{Credentials, Secret};
use tokio::time::timeout;

use crate::controllers::{SECRET_REJECTED, fetch_image, query_controller, tool_credentials};
use crate::distance::time_out_by_distance;
use crate::failover::{StatusSource, status_rechecking_during_failover};
use crate::model::compute_status;
use crate::observation::{
    BrokerConfig, BrokerListing, BrokerStorage, LocalState, Observation, RelayedQuorum,
    RequestFailure, ZooKeeperServerMode, ensemble_addresses, failures,
};
use crate::requests::{ConnectionPool, query_zookeeper_server_mode, resolve_addresses};
use crate::server_id::{Role, ServerId};
use crate::status::Status;
use crate::view::MetadataView;
use crate::{Reachability, StopCheck};

/// How long a server may take for one round trip, by default.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(1500);
/// Request timeouts grow to this multiple of the first broker's response time.
const LATENCY_FACTOR: u32 = 4;
/// The timeout for fetching all metadata from a server that has just responded.
const METADATA_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of brokers to send DescribeQuorum to. Several are asked because any one may
/// be partitioned from the controllers.
const RELAYS_MAX: usize = 3;
/// The maximum number of servers that one health check contacts.
const SERVERS_MAX: usize = 1000;
/// The maximum number of topics whose `min.insync.replicas` a health check reads.
const TOPICS_MAX: usize = 1000;

/// Checks one cluster, once or repeatedly.
#[derive(Debug)]
pub struct Probe {
    target: ProbedCluster,
    /// The broker addresses that the previous health check found. They are used if the bootstrap
    /// servers go down.
    known_brokers: Vec<String>,
    connections: ConnectionPool,
    response_timeout: Duration,
    /// The cluster id and the controllers' addresses, if the user named them.
    controllers: Option<(String, Vec<String>)>,
}

/// A cluster whose files and processes are on this machine.
pub trait LocalSource: Debug + Send + Sync {
    fn client_credentials(&self) -> admin_client::Credentials;

    /// The cluster's current state, and the credentials for its controllers.
    fn read(&self) -> Result<(LocalState, Credentials)>;
}

#[derive(Debug)]
enum ProbedCluster {
    Local(Box<dyn LocalSource>),
    Remote { bootstrap: Bootstrap, secret: Option<Secret> },
}

impl Status {
    /// The health of a remote cluster. It is an error if no broker responds.
    pub async fn fetch(bootstrap: &Bootstrap, secret: Option<&Secret>) -> Result<Self> {
        let status = Probe::remote(bootstrap, secret.cloned()).status().await?;
        match status.unreachable_error() {
            Some(problem) => bail!("{problem}"),
            None => Ok(status),
        }
    }

    /// The error message if a remote cluster could not be reached.
    pub fn unreachable_error(&self) -> Option<&str> {
        let is_unknown = self.cluster_id.is_empty() && self.brokers.is_empty();
        self.problems.first().map(String::as_str).filter(|_| is_unknown)
    }
}

impl Probe {
    pub fn local(cluster: impl LocalSource + 'static) -> Self {
        Self::new(ProbedCluster::Local(Box::new(cluster)))
    }

    /// Creates a probe for any Kafka cluster. Given the cluster secret, it also queries the
    /// controllers of a Janus cluster.
    pub fn remote(bootstrap: &Bootstrap, secret: Option<Secret>) -> Self {
        Self::new(ProbedCluster::Remote { bootstrap: bootstrap.clone(), secret })
    }

    fn new(target: ProbedCluster) -> Self {
        let credentials = match &target {
            ProbedCluster::Local(cluster) => cluster.client_credentials(),
            ProbedCluster::Remote { bootstrap, .. } => bootstrap.credentials.clone(),
        };
        Self {
            target,
            known_brokers: Vec::new(),
            connections: ConnectionPool::new(credentials),
            response_timeout: RESPONSE_TIMEOUT,
            controllers: None,
        }
    }

    pub fn with_response_timeout(self, response_timeout: Duration) -> Self {
        Self { response_timeout, ..self }
    }

    /// Makes the probe query these remote controllers even if no broker responds. Requires the
    /// cluster secret.
    pub fn with_controllers(self, cluster_id: String, addresses: Vec<String>) -> Self {
        Self { controllers: Some((cluster_id, addresses)), ..self }
    }

    /// Probes the cluster. Servers that are down appear in the status, but rejected credentials are
    /// an error.
    pub async fn status(&mut self) -> Result<Status> {
        status_rechecking_during_failover(self).await
    }

    /// Whether a server can stop without an outage.
    pub async fn can_stop(&mut self, server: ServerId, allow_downtime: bool) -> Result<StopCheck> {
        let mut seen = self.observe().await?;
        let partitions = seen.view.iter().flat_map(|it| &it.partitions);
        let hosted =
            partitions.filter(|it| server.role == Role::Broker && it.isr.contains(&server.id));
        let topics = Vec::from_iter(BTreeSet::from_iter(hosted.map(|it| &*it.topic)));
        if let Some((broker, _)) = seen.brokers.iter().find(|(_, it)| it.is_ok()) {
            for topics in topics.chunks(TOPICS_MAX) {
                let min_isr =
                    timeout(METADATA_TIMEOUT, self.connections.min_isr(broker, topics)).await;
                seen.min_isr.extend(min_isr.ok().and_then(Result::ok).unwrap_or_default());
            }
        }
        StopCheck::of(&seen, server, allow_downtime)
    }

    async fn observe(&mut self) -> Result<Observation> {
        let mut round = ProbeRound::new(&self.connections, self.response_timeout);
        match &self.target {
            ProbedCluster::Local(cluster) => round.query_local_servers(&**cluster)?,
            ProbedCluster::Remote { bootstrap, secret } => {
                round.secret = secret.as_ref();
                round.seen.has_secret = secret.is_some();
                if let Some((secret, (id, addresses))) =
                    secret.as_ref().zip(self.controllers.as_ref())
                {
                    round.credentials = Some(tool_credentials(secret, id, &bootstrap.credentials));
                    round.seen.named_cluster_id = Some(id.clone());
                    addresses.iter().for_each(|address| round.query_controller(address));
                }
                let bootstrap = bootstrap.split(',').map(str::trim).filter(|it| !it.is_empty());
                round.seen.bootstrap = bootstrap.clone().map(str::to_owned).collect();
                for address in bootstrap.chain(self.known_brokers.iter().map(String::as_str)) {
                    round.query_broker(address);
                }
            }
        }
        round.await_responses().await;
        let seen = round.finish_with_metadata().await;
        if let Some(listing) = &seen.listing {
            self.known_brokers = listing.brokers.values().map(|it| it.address()).collect();
        }
        self.connections.retain(|address| seen.brokers.get(address).is_some_and(Result::is_ok));
        check_credentials(&seen)?;
        Ok(seen)
    }
}

impl StatusSource for Probe {
    async fn sample(&mut self) -> Result<Status> {
        Ok(compute_status(&self.observe().await?))
    }
}

/// Fails if servers reject our credentials, so that they are not reported as down.
fn check_credentials(seen: &Observation) -> Result<()> {
    let is_rejection = |it: &&RequestFailure| it.contact == Reachability::Rejected;
    if seen.listing.is_none()
        && seen.view.is_none()
        && let Some(failure) = failures(&seen.brokers).find(is_rejection)
    {
        bail!("{}", failure.message);
    }
    let none_accepts = seen.controllers.values().all(Result::is_err);
    if seen.local.is_none()
        && none_accepts
        && failures(&seen.controllers).any(|it| is_rejection(&it))
    {
        let advice = if seen.named_cluster_id.is_some() { ", and check --cluster-id" } else { "" };
        bail!("{SECRET_REJECTED}{advice}");
    }
    Ok(())
}

/// The outcome of one request, with the address that it was sent to.
enum Response {
    Broker(String, Result<BrokerListing, RequestFailure>),
    Storage(String, Result<BrokerStorage, String>),
    Relayed(String, RelayedQuorum),
    Configured(String, i32, BrokerConfig),
    /// A ZooKeeper connect string, and the server addresses that it resolves to.
    Resolved(String, Vec<String>),
    Controller(String, Box<Result<DescribeQuorumReply, RequestFailure>>),
    ZooKeeper(String, Result<ZooKeeperServerMode, RequestFailure>),
}

/// The state of one health probe while it queries all servers.
struct ProbeRound<'a> {
    connections: &'a ConnectionPool,
    secret: Option<&'a Secret>,
    credentials: Option<Credentials>,
    start: Instant,
    /// How long the first broker took to respond, including TLS and the login.
    latency: Option<Duration>,
    seen: Observation,
    asked: BTreeSet<(Role, String)>,
    pending: FuturesUnordered<BoxFuture<'a, Response>>,
    /// Pending DescribeQuorum requests sent through brokers. They are cancelled once the active
    /// controller is known.
    relays: FuturesUnordered<BoxFuture<'a, Response>>,
    relays_sent: usize,
    /// A broker that has reached the active controller, and so has current metadata.
    current_broker: Option<String>,
    /// The first broker that responded with metadata.
    first_broker: Option<String>,
    response_timeout: Duration,
}

impl<'a> ProbeRound<'a> {
    fn new(connections: &'a ConnectionPool, response_timeout: Duration) -> Self {
        Self {
            connections,
            secret: None,
            credentials: None,
            start: Instant::now(),
            latency: None,
            seen: Observation::default(),
            asked: BTreeSet::new(),
            pending: FuturesUnordered::new(),
            relays: FuturesUnordered::new(),
            relays_sent: 0,
            current_broker: None,
            first_broker: None,
            response_timeout,
        }
    }

    fn query_local_servers(&mut self, cluster: &dyn LocalSource) -> Result<()> {
        let (local, credentials) = cluster.read()?;
        self.credentials = Some(credentials);
        self.seen.has_secret = true;
        self.seen.local = Some(local.clone());
        for (id, server) in &local.servers {
            match id.role {
                Role::Controller => self.query_controller(&server.endpoint),
                _ if server.pid.is_none() => {}
                Role::Broker => self.query_broker(&server.endpoint),
                Role::ZooKeeper => self.query_zookeeper(&server.endpoint),
            }
        }
        if local.has_external_ensemble {
            self.query_ensemble();
        }
        Ok(())
    }

    async fn await_responses(&mut self) {
        loop {
            if self.pending.is_empty() && self.knows_active_controller() {
                return;
            }
            let response = tokio::select! {
                Some(response) = self.pending.next() => response,
                Some(response) = self.relays.next() => response,
                else => return,
            };
            self.record_and_follow_up(response);
            if self.seen.local.is_none() {
                self.query_ensemble();
            }
        }
    }

    fn knows_active_controller(&self) -> bool {
        self.seen.relayed.active().is_some()
            || self.seen.direct_quorum_responses().confirmed_active_id().is_some()
    }

    fn record_and_follow_up(&mut self, response: Response) {
        match response {
            Response::Broker(address, Ok(listing)) => self.receive_listing(address, listing),
            Response::Broker(address, Err(failure)) => {
                self.seen.brokers.insert(address, Err(failure));
            }
            Response::Storage(address, storage) => drop(self.seen.storage.insert(address, storage)),
            Response::Relayed(address, relayed) => {
                let voters = relayed.view().into_iter().flat_map(|it| &it.controllers);
                voters.for_each(|(id, it)| self.query_member(*id, &it.endpoint));
                if relayed.active().is_some() {
                    self.current_broker.get_or_insert(address);
                }
                self.seen.relayed.keep_more_informative(relayed);
            }
            Response::Configured(address, id, configured) => {
                self.query_storage(address);
                // Query the controllers named in the broker's configuration. While no controller is
                // active, that is the only way to find them in a remote cluster.
                if self.seen.local.is_none() {
                    configured.controllers.iter().for_each(|it| self.query_controller(it));
                }
                self.seen.configured.insert(id, configured);
            }
            Response::Resolved(connect, servers) => {
                servers.iter().for_each(|address| self.query_zookeeper(address));
                self.seen.resolved_ensembles.insert(connect, servers);
            }
            Response::Controller(address, reply) => {
                let members = reply.iter().flat_map(|it| &it.members);
                members.for_each(|it| self.query_member(it.id, &it.endpoint));
                self.seen.controllers.insert(address, *reply);
            }
            Response::ZooKeeper(address, mode) => drop(self.seen.zookeeper.insert(address, mode)),
        }
        // Use a broker's `zookeeper.connect` only if brokers do not support DescribeQuorum, as in
        // Apache Kafka with ZooKeeper. A Janus broker's config may still name an ensemble that is
        // unused since a switch to raft mode.
        if matches!(self.seen.relayed, RelayedQuorum::Unsupported) {
            self.seen.kafka_ensemble =
                self.seen.configured.values().find_map(|it| it.zookeeper_connect.clone());
        }
    }

    fn receive_listing(&mut self, address: String, listing: BrokerListing) {
        self.latency.get_or_insert(self.start.elapsed());
        let ids = self.seen.cluster_id().zip(listing.cluster_id.as_deref());
        if let Some((_, found)) = ids.filter(|(expected, found)| expected != found) {
            let message = format!("{address} belongs to cluster {found}");
            self.seen
                .brokers
                .insert(address, Err(RequestFailure { contact: Reachability::Refused, message }));
            return;
        }
        if let Some((secret, cluster_id)) = self.secret.zip(listing.cluster_id.as_deref()) {
            self.credentials.get_or_insert_with(|| {
                tool_credentials(secret, cluster_id, &self.connections.credentials)
            });
        }
        for (id, broker) in &listing.brokers {
            if self.seen.local_server(ServerId::broker(*id)).is_none() {
                self.query_broker(&broker.address());
            }
        }
        let id = listing.brokers.iter().find(|(_, it)| it.address() == address).map(|(id, _)| *id);
        if !listing.brokers.is_empty() {
            self.first_broker.get_or_insert(address.clone());
        }
        self.query_quorum_and_config(&address, id);
        self.seen.brokers.insert(address, Ok(()));
        let known = self.seen.listing.get_or_insert_with(|| listing.clone());
        known.controller_id = known.controller_id.or(listing.controller_id);
        for (id, broker) in listing.brokers {
            known.brokers.entry(id).or_insert(broker);
        }
    }

    /// Sends DescribeQuorum, if still needed, and DescribeConfigs to a broker. `id` is `None` for
    /// an address that no broker advertises.
    fn query_quorum_and_config(&mut self, address: &str, id: Option<i32>) {
        let (connections, limit) = (self.connections, self.request_timeout());
        if self.relays_sent < RELAYS_MAX && !self.knows_active_controller() {
            self.relays_sent += 1;
            let address = address.to_owned();
            self.relays.push(Box::pin(async move {
                let relayed = timeout(limit, connections.fetch_quorum(&address)).await;
                Response::Relayed(address, relayed.unwrap_or(RelayedQuorum::TimedOut))
            }));
        }
        let local = self.seen.local_servers(Role::Broker).find(|it| it.1.endpoint == address);
        let Some(id) = id.or(local.map(|it| it.0)) else { return };
        let address = address.to_owned();
        self.pending.push(Box::pin(async move {
            let configured = timeout(limit, connections.fetch_config(&address, id)).await;
            Response::Configured(
                address,
                id,
                configured.ok().and_then(Result::ok).unwrap_or_default(),
            )
        }));
    }

    /// Queries a broker's log directories. Runs after DescribeConfigs and reuses its connection, to
    /// avoid another login.
    fn query_storage(&mut self, address: String) {
        let (connections, limit) = (self.connections, self.request_timeout());
        self.pending.push(Box::pin(async move {
            let storage = match timeout(limit, connections.fetch_storage(&address)).await {
                Ok(storage) => storage.map_err(|error| format!("{error:#}")),
                Err(_) => Err(RequestFailure::timed_out(&address, limit).message),
            };
            Response::Storage(address, storage)
        }));
    }

    fn query_broker(&mut self, address: &str) {
        let (connections, to, limit) =
            (self.connections, address.to_owned(), self.request_timeout());
        let request = async move { connections.fetch_broker_listing(&to, limit).await };
        self.queue_request_once(Role::Broker, address, request.boxed(), Response::Broker);
    }

    /// Queries a controller that the quorum lists at `address`. Skips a running local controller,
    /// which is queried at its own port instead, because `address` may be that of a proxy.
    fn query_member(&mut self, id: i32, address: &str) {
        let local = self.seen.local_server(ServerId::controller(id));
        if local.is_none_or(|it| it.pid.is_none()) {
            self.query_controller(address);
        }
    }

    fn query_controller(&mut self, address: &str) {
        let Some(credentials) = self.credentials.clone() else { return };
        let (to, cluster_id) =
            (address.to_owned(), self.seen.cluster_id().unwrap_or_default().to_owned());
        let request = async move {
            query_controller(&to, &cluster_id, &credentials, METADATA_TIMEOUT)
                .await
                .map_err(RequestFailure::from)
        };
        let wrap = |address, reply| Response::Controller(address, Box::new(reply));
        self.queue_request_once(Role::Controller, address, request.boxed(), wrap);
    }

    fn query_ensemble(&mut self) {
        let connect = self.seen.zookeeper_connect().unwrap_or_default();
        let (listed, limit) = (ensemble_addresses(&connect), self.request_timeout());
        if listed.len() != 1 {
            listed.iter().for_each(|address| self.query_zookeeper(address));
        } else if !self.seen.resolved_ensembles.contains_key(&connect) {
            // Resolve the connect string's only host name, because it may stand for all servers of
            // the ensemble.
            self.seen.resolved_ensembles.insert(connect.clone(), listed.clone());
            self.pending.push(Box::pin(async move {
                let servers = timeout(limit, resolve_addresses(&listed[0])).await;
                Response::Resolved(connect, servers.ok().flatten().unwrap_or(listed))
            }));
        }
    }

    fn query_zookeeper(&mut self, address: &str) {
        let to = address.to_owned();
        let request = async move { query_zookeeper_server_mode(&to).await };
        self.queue_request_once(Role::ZooKeeper, address, request.boxed(), Response::ZooKeeper);
    }

    /// Queues this probe's first request to a server. Skips servers that were already contacted.
    fn queue_request_once<T: 'a>(
        &mut self,
        role: Role,
        address: &str,
        request: BoxFuture<'a, Result<T, RequestFailure>>,
        wrap: fn(String, Result<T, RequestFailure>) -> Response,
    ) {
        // Give brokers a longer overall timeout, because a broker query takes several round trips,
        // each with its own timeout.
        let limit = if role == Role::Broker {
            METADATA_TIMEOUT.max(self.response_timeout)
        } else {
            self.request_timeout()
        };
        let address = address.to_owned();
        if address.is_empty()
            || self.asked.len() >= SERVERS_MAX
            || !self.asked.insert((role, address.clone()))
        {
            return;
        }
        self.pending.push(Box::pin(async move {
            let result = tokio::select! {
                biased;
                result = request => result,
                waited = time_out_by_distance(&address, limit) => {
                    Err(RequestFailure::timed_out(&address, waited))
                }
            };
            wrap(address, result)
        }));
    }

    /// The timeout of the next request. It shrinks over time to half of `response_timeout`, so that
    /// the whole health probe takes about 4/3 of `response_timeout`. It is raised if the first
    /// broker responded slowly, because each request may need to authenticate.
    fn request_timeout(&self) -> Duration {
        let full = self.response_timeout;
        let limit = (full * 4 / 3).saturating_sub(self.start.elapsed()).clamp(full / 2, full);
        (self.latency.unwrap_or_default() * LATENCY_FACTOR).min(METADATA_TIMEOUT).max(limit)
    }

    /// Reads the partitions from the active controller, or else from the most up-to-date broker.
    async fn finish_with_metadata(self) -> Observation {
        let Self { mut seen, connections, credentials, .. } = self;
        let broker = self.current_broker.or(self.first_broker);
        let active =
            seen.direct_quorum_responses().confirmed_active_id().and_then(|id| seen.reply_of(id));
        if let Some(((address, reply), credentials)) = active.zip(credentials) {
            let image = fetch_image(address, &reply.cluster_id, &credentials).await;
            seen.view = image.map(|image| MetadataView::of_image(&image));
        }
        let Some(broker) = broker else { return seen };
        if seen.view.is_none() {
            let view = timeout(METADATA_TIMEOUT, connections.fetch_view(&broker)).await;
            seen.view = view.ok().and_then(Result::ok);
        }
        let partitions = seen.view.iter().flat_map(|view| &view.partitions);
        let topics: BTreeSet<&str> =
            partitions.filter(|it| it.is_under_replicated()).map(|it| &*it.topic).collect();
        if !topics.is_empty() {
            let topics: Vec<&str> = topics.into_iter().take(TOPICS_MAX).collect();
            let min_isr =
                timeout(self.response_timeout / 2, connections.min_isr(&broker, &topics)).await;
            seen.min_isr = min_isr.ok().and_then(Result::ok).unwrap_or_default();
        }
        seen
    }
}
