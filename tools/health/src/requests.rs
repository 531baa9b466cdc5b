//! The individual requests of a health probe. The caller sets their timeouts.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use admin_client::{CALL_TIMEOUT, ClientError, Connection, Credentials, DiskUsage};
use anyhow::Result;
use config::{Source, compared};
use kafka::messages::describe_configs::DescribeConfigsResource;
use kafka::messages::{DescribeConfigsRequest, MetadataRequest};
use kafka::{ErrorCode, Request};
use recorder::EnsembleState;
use util::locks;

use crate::Reachability;
use crate::controllers::ControllerError;
use crate::observation::{
    BrokerConfig, BrokerListing, BrokerStorage, RelayedQuorum, RequestFailure, ZooKeeperServerMode,
};
use crate::view::{MetadataView, QuorumView, describe_cluster};

const TOPIC_RESOURCE: i8 = 2;
const BROKER_RESOURCE: i8 = 4;

/// Idle connections to brokers, so that repeated probes do not log in again.
#[derive(Debug)]
pub(crate) struct ConnectionPool {
    pub credentials: Credentials,
    idle: Mutex<BTreeMap<String, Vec<Connection>>>,
}

impl ConnectionPool {
    pub(crate) fn new(credentials: Credentials) -> Self {
        Self { credentials, idle: Mutex::default() }
    }

    pub(crate) fn retain(&self, keep: impl Fn(&String) -> bool) {
        self.lock_idle().retain(|address, _| keep(address));
    }

    /// Sends a health probe's first request to a broker, which fetches the broker list. Reconnects
    /// if the pooled connection is broken. `limit` applies per round trip, so that a TLS handshake
    /// and a login do not count as a hang.
    pub(crate) async fn fetch_broker_listing(
        &self,
        address: &str,
        limit: Duration,
    ) -> Result<BrokerListing, RequestFailure> {
        let reused = self.lock_idle().remove(address).and_then(|mut idle| idle.pop());
        if let Some(mut connection) = reused.map(|it| it.with_timeout(limit)) {
            match list_brokers(&mut connection).await {
                Ok(listing) => {
                    self.put(address, connection);
                    return Ok(listing);
                }
                Err(error) if is_timeout(&error) => return Err(error.into()),
                Err(_) => {}
            }
        }
        let mut connection = Connection::open(address, &self.credentials, limit).await?;
        let listing = list_brokers(&mut connection).await.map_err(|error| match error {
            error if is_timeout(&error) => error.into(),
            // Suggest credentials: a SASL listener responds to ApiVersions, but closes the
            // connection at any other request.
            ClientError::Unreachable { .. } if !self.credentials.uses_sasl() => {
                let advice =
                    "if the listener requires SASL, pass credentials with --command-config";
                RequestFailure {
                    contact: Reachability::Silent,
                    message: format!("{error} ({advice})"),
                }
            }
            error => error.into(),
        })?;
        self.put(address, connection);
        Ok(listing)
    }

    pub(crate) async fn fetch_storage(&self, address: &str) -> Result<BrokerStorage> {
        let mut connection = self.take_or_connect(address).await?;
        let mut storage = BrokerStorage {
            disks: DiskUsage::fetch(&mut connection).await?,
            ..BrokerStorage::default()
        };
        if connection.is_janus() {
            let report = connection.send_strays_request(&strays::StraysRequest::Status).await?;
            let name = |topic: &str, partition| format!("{}-{partition}", topic.escape_debug());
            storage.broker_id = report.broker_id;
            storage.strays = Some(report.stray_count);
            storage.retired_bytes = report.retired_bytes;
            storage.halted = report.halted.iter().map(|it| name(&it.topic, it.partition)).collect();
            // An adding replica that waits for space has lost nothing. It has its own condition.
            let lost = report.offline.iter().filter(|it| !it.is_adding);
            storage.offline = lost.map(|it| name(&it.topic, it.partition)).collect();
            let escaped =
                |all: &[String]| all.iter().map(|it| it.escape_debug().to_string()).collect();
            storage.full_directories = escaped(&report.full_directories);
            storage.corrupt = escaped(&report.corrupt);
            storage.is_stopping = report.is_stopping;
            storage.read_only = escaped(&report.read_only);
            storage.conditions = report.conditions;
        }
        self.put(address, connection);
        Ok(storage)
    }

    pub(crate) async fn fetch_quorum(&self, address: &str) -> RelayedQuorum {
        let response = match self.call(address, &QuorumView::request()).await {
            Ok(response) => response,
            Err(ClientError::Unsupported { .. }) => return RelayedQuorum::Unsupported,
            Err(_) => return RelayedQuorum::NotAsked,
        };
        let partitions = response.topics.iter().flat_map(|it| &it.partitions);
        let code = partitions.map(|it| it.error_code).next().unwrap_or(response.error_code);
        match ErrorCode::from(code) {
            ErrorCode::ClusterAuthorizationFailed => RelayedQuorum::Denied,
            ErrorCode::RequestTimedOut
            | ErrorCode::NotController
            | ErrorCode::NotLeaderOrFollower => RelayedQuorum::TimedOut,
            _ => QuorumView::of(&response)
                .map_or(RelayedQuorum::Unsupported, RelayedQuorum::Described),
        }
    }

    /// Reads the configuration of broker `id`, which must be the broker at `address`.
    pub(crate) async fn fetch_config(&self, address: &str, id: i32) -> Result<BrokerConfig> {
        let keys = [
            "controller.quorum.bootstrap.servers",
            "controller.quorum.voters",
            "zookeeper.connect",
        ];
        let all = Vec::from_iter(compared::keys_with_synonyms().chain(keys));
        let resources = vec![resource(BROKER_RESOURCE, &id.to_string(), &all)];
        let request = DescribeConfigsRequest { resources, ..Default::default() };
        let response = self.call(address, &request).await?;
        let configs = || response.results.iter().flat_map(|it| &it.configs);
        let value = |key: &str| configs().find(|it| &*it.name == key)?.value.as_deref();
        let dynamic = configs().filter(|it| it.config_source == Source::DynamicDefault.wire_id());
        let [servers, voters, connect] = keys.map(value);
        let count = |list: Option<&str>| {
            list.unwrap_or_default().split(',').filter(|it| !it.trim().is_empty()).count()
        };
        let entries = servers.into_iter().chain(voters).flat_map(|list| list.split(','));
        let endpoints = entries.filter_map(|it| it.rsplit('@').next()).map(str::trim);
        Ok(BrokerConfig {
            controllers: endpoints.filter(|it| !it.is_empty()).map(str::to_owned).collect(),
            zookeeper_connect: connect.map(str::to_owned),
            controller_count: count(servers).max(count(voters)),
            compared: compared::normalized_values(value),
            dynamic: dynamic.map(|it| it.name.to_string()).collect(),
        })
    }

    pub(crate) async fn fetch_view(&self, address: &str) -> Result<MetadataView> {
        let mut connection = self.take_or_connect(address).await?;
        let metadata = connection.call(&metadata_request(None)).await?;
        let cluster = describe_cluster(&mut connection).await?;
        self.put(address, connection);
        Ok(MetadataView::of_metadata(&metadata, cluster.as_ref()))
    }

    /// Reads `min.insync.replicas` of topics. Omits those whose configs we may not describe.
    pub(crate) async fn min_isr(
        &self,
        address: &str,
        topics: &[&str],
    ) -> Result<BTreeMap<Arc<str>, usize>> {
        let resources =
            topics.iter().map(|it| resource(TOPIC_RESOURCE, it, &["min.insync.replicas"]));
        let request =
            DescribeConfigsRequest { resources: resources.collect(), ..Default::default() };
        let response = self.call(address, &request).await?;
        let minimums = response.results.iter().filter_map(|it| {
            let value = it.configs.first()?.value.as_deref()?.parse().ok()?;
            Some(((&*it.resource_name).into(), value))
        });
        Ok(minimums.collect())
    }

    async fn call<R: Request>(
        &self,
        address: &str,
        request: &R,
    ) -> Result<R::Response, ClientError> {
        let mut connection = self.take_or_connect(address).await?;
        let response = connection.call(request).await?;
        self.put(address, connection);
        Ok(response)
    }

    /// Takes an idle connection out of the pool, or opens one. A request that fails or is cancelled
    /// therefore drops its connection.
    async fn take_or_connect(&self, address: &str) -> Result<Connection, ClientError> {
        let idle = self.lock_idle().get_mut(address).and_then(Vec::pop);
        match idle {
            Some(connection) => Ok(connection),
            None => Connection::open(address, &self.credentials, CALL_TIMEOUT).await,
        }
    }

    fn put(&self, address: &str, connection: Connection) {
        let connection = connection.with_timeout(CALL_TIMEOUT);
        self.lock_idle().entry(address.to_owned()).or_default().push(connection);
    }

    fn lock_idle(&self) -> MutexGuard<'_, BTreeMap<String, Vec<Connection>>> {
        locks::lock(&self.idle)
    }
}

fn is_timeout(error: &ClientError) -> bool {
    matches!(error, ClientError::Unreachable { source, .. } if source.kind() == ErrorKind::TimedOut)
}

async fn list_brokers(connection: &mut Connection) -> Result<BrokerListing, ClientError> {
    let (view, controller_id) = match describe_cluster(connection).await? {
        Some(cluster) => (MetadataView::of_cluster(&cluster), cluster.controller_id),
        None => {
            let metadata = connection.call(&metadata_request(Some(Vec::new()))).await?;
            (MetadataView::of_metadata(&metadata, None), metadata.controller_id)
        }
    };
    let controller_id = Some(controller_id).filter(|id| *id >= 0);
    Ok(BrokerListing { cluster_id: view.cluster_id, brokers: view.brokers, controller_id })
}

fn metadata_request(
    topics: Option<Vec<kafka::messages::metadata::MetadataRequestTopic>>,
) -> MetadataRequest {
    MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() }
}

fn resource(resource_type: i8, name: &str, keys: &[&str]) -> DescribeConfigsResource {
    DescribeConfigsResource {
        resource_type,
        resource_name: name.into(),
        configuration_keys: Some(keys.iter().map(|key| (*key).into()).collect()),
    }
}

/// Resolves `HOST:PORT` to its addresses, if there are several. Uses only one IP version, because a
/// server may have an address in each.
pub(crate) async fn resolve_addresses(name: &str) -> Option<Vec<String>> {
    let mut addresses = Vec::from_iter(tokio::net::lookup_host(name).await.ok()?);
    let is_ipv4 = addresses.first()?.is_ipv4();
    addresses.retain(|it| it.is_ipv4() == is_ipv4);
    addresses.sort();
    addresses.dedup();
    (addresses.len() > 1).then(|| addresses.iter().map(ToString::to_string).collect())
}

pub(crate) async fn query_zookeeper_server_mode(
    address: &str,
) -> Result<ZooKeeperServerMode, RequestFailure> {
    match net::zookeeper::srvr(address).await {
        Ok(response) => Ok(match EnsembleState::from_srvr(Some(Ok(response))) {
            Some(EnsembleState::Leader { .. }) => ZooKeeperServerMode::Leader,
            Some(EnsembleState::Follower) => ZooKeeperServerMode::Follower,
            Some(_) => ZooKeeperServerMode::NotServing,
            None => ZooKeeperServerMode::Undisclosed,
        }),
        // The server is up but may require TLS: such a port closes the connection or sends an
        // alert.
        Err(error)
            if matches!(error.kind(), ErrorKind::ConnectionReset | ErrorKind::InvalidData) =>
        {
            Ok(ZooKeeperServerMode::Undisclosed)
        }
        Err(error) => Err(RequestFailure {
            contact: reachability_from_error(&error),
            message: format!("{address}: {error}"),
        }),
    }
}

fn reachability_from_error(error: &std::io::Error) -> Reachability {
    if error.kind() == ErrorKind::ConnectionRefused {
        Reachability::Refused
    } else {
        Reachability::Silent
    }
}

impl RequestFailure {
    pub(crate) fn timed_out(address: &str, limit: Duration) -> Self {
        let message = format!("no response from {address} within {} ms", limit.as_millis());
        Self { contact: Reachability::Silent, message }
    }
}

impl From<ClientError> for RequestFailure {
    fn from(error: ClientError) -> Self {
        let contact = match &error {
            ClientError::Unreachable { source, .. } => reachability_from_error(source),
            ClientError::Authentication { .. } => Reachability::Rejected,
            _ => Reachability::Silent,
        };
        Self { contact, message: error.to_string() }
    }
}

impl From<ControllerError> for RequestFailure {
    fn from(error: ControllerError) -> Self {
        let contact = match &error {
            ControllerError::Rejected(_) => Reachability::Rejected,
            ControllerError::Unreachable(error) => {
                let mut causes = error.chain().filter_map(|it| it.downcast_ref());
                causes.next().map_or(Reachability::Silent, reachability_from_error)
            }
        };
        Self { contact, message: error.to_string() }
    }
}
