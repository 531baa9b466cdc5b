//! The connections to a cluster's brokers, for concurrent requests.
//!
//! The pool sends a request once; its users decide what to repeat. A request takes its connection
//! out of the pool, so a cancelled one cannot leave its response for the next.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use kafka::Request;
use kafka::messages::MetadataResponse;
use util::locks;

use crate::connection::CLIENT_ID;
use crate::hedge::first_success;
use crate::snapshot::{MetadataSnapshot, metadata_request};
use crate::{Bootstrap, ClientError, Connection, Credentials};

/// The most idle connections to one address.
const IDLE_CONNECTIONS_MAX: usize = 4;
/// The longest cluster id that is kept. A broker chooses it, and messages repeat it.
const CLUSTER_ID_CHARS_MAX: usize = 300;

/// Why a request through a [`Pool`] got no response.
#[derive(Debug, thiserror::Error)]
pub enum PoolError {
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The latest metadata does not list the broker. Refresh it, and try again.
    #[error("broker {0} is not available")]
    UnknownBroker(i32),
    /// The broker may still be starting. Try again.
    #[error("{address} reports no cluster id")]
    NoClusterId { address: String },
    /// The address does not belong to the pinned cluster.
    #[error("{address} belongs to cluster {found}, not to cluster {expected}")]
    OtherCluster { address: String, found: Arc<str>, expected: Arc<str> },
}

type Result<T, E = PoolError> = std::result::Result<T, E>;

/// What differs between the users of a [`Pool`].
#[derive(Clone, Copy, Debug)]
pub struct PoolOptions {
    /// The `client.id` in the brokers' logs and quotas.
    pub client_id: &'static str,
    /// The timeout of each step of a connection's setup.
    pub connect_timeout: Duration,
    pub call_timeout: Duration,
    /// The most brokers that are believed, which bounds the connections.
    pub brokers_max: usize,
    /// Adjusts each new connection.
    pub prepare: fn(&mut Connection),
}

impl PoolOptions {
    /// The options of the `janus` command, with one timeout for connecting and for requests.
    pub fn with_timeout(timeout: Duration) -> Self {
        Self {
            client_id: CLIENT_ID,
            connect_timeout: timeout,
            call_timeout: timeout,
            brokers_max: usize::MAX,
            prepare: |_| {},
        }
    }
}

/// The addresses of one cluster's brokers, and the idle connections to them.
#[derive(Debug)]
pub struct Pool {
    bootstrap: Vec<String>,
    pub(crate) credentials: Credentials,
    pub(crate) options: PoolOptions,
    is_pinned: bool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    pinned_id: Option<Arc<str>>,
    /// The address of every broker in the latest metadata.
    brokers: BTreeMap<i32, String>,
    idle: BTreeMap<String, Vec<Connection>>,
}

impl Pool {
    /// Creates a pool that knows no brokers yet. It connects on demand.
    pub fn new(bootstrap: &Bootstrap, options: PoolOptions) -> Self {
        Self {
            bootstrap: config::address::bootstrap_servers(bootstrap),
            credentials: bootstrap.credentials.clone(),
            options,
            is_pinned: false,
            state: Mutex::default(),
        }
    }

    /// Makes every new connection check the cluster id, because an address may come to belong to
    /// another cluster. Without `id`, the first cluster that responds is the expected one.
    pub fn pinned_to(self, id: Option<Arc<str>>) -> Self {
        locks::lock(&self.state).pinned_id = id;
        Self { is_pinned: true, ..self }
    }

    /// The cluster id of a pinned pool, once it is known.
    pub fn pinned_id(&self) -> Option<Arc<str>> {
        locks::lock(&self.state).pinned_id.clone()
    }

    /// Replaces the brokers, and closes the idle connections to those that have left or moved.
    pub fn learn_brokers(&self, metadata: &MetadataSnapshot) {
        let listed = metadata.brokers.iter().take(self.options.brokers_max);
        let listed = listed.map(|(id, it)| (*id, it.address.clone()));
        let State { brokers, idle, .. } = &mut *locks::lock(&self.state);
        let before = std::mem::replace(brokers, listed.collect());
        idle.retain(|address, _| {
            brokers.values().any(|it| it == address)
                || self.bootstrap.contains(address) && before.values().all(|it| it != address)
        });
    }

    /// The `HOST:PORT` of each broker in the latest metadata.
    pub fn brokers(&self) -> BTreeMap<i32, String> {
        locks::lock(&self.state).brokers.clone()
    }

    pub fn broker_ids(&self) -> Vec<i32> {
        locks::lock(&self.state).brokers.keys().copied().collect()
    }

    pub fn address_of(&self, broker: i32) -> Result<String> {
        let address = locks::lock(&self.state).brokers.get(&broker).cloned();
        address.ok_or(PoolError::UnknownBroker(broker))
    }

    /// The brokers' addresses, rotated by `turn`, and then the other bootstrap addresses.
    pub fn addresses(&self, turn: usize) -> Vec<String> {
        let mut addresses = Vec::from_iter(self.brokers().into_values());
        let first = turn % addresses.len().max(1);
        addresses.rotate_left(first);
        for address in &self.bootstrap {
            if !addresses.contains(address) {
                addresses.push(address.clone());
            }
        }
        addresses
    }

    /// Opens a connection that the caller keeps.
    pub async fn open(&self, address: &str) -> Result<Connection> {
        let PoolOptions { client_id, connect_timeout, call_timeout, prepare, .. } = self.options;
        let mut connection =
            Box::pin(Connection::open(address, &self.credentials, connect_timeout)).await?;
        prepare(connection.with_client_id(client_id));
        if self.is_pinned {
            let response = connection.call(&metadata_request::<&str>(Some(&[]))).await?;
            self.check_cluster(address, &MetadataSnapshot::of(&response))?;
        }
        Ok(connection.with_timeout(call_timeout))
    }

    fn check_cluster(&self, address: &str, metadata: &MetadataSnapshot) -> Result<()> {
        let found = metadata.cluster_id.iter().flat_map(|it| it.chars()).take(CLUSTER_ID_CHARS_MAX);
        let found: Arc<str> = String::from_iter(found).replace(char::is_control, " ").into();
        if found.is_empty() {
            return Err(PoolError::NoClusterId { address: address.into() });
        }
        let expected = locks::lock(&self.state).pinned_id.get_or_insert(found.clone()).clone();
        if expected != found {
            return Err(PoolError::OtherCluster { address: address.into(), found, expected });
        }
        if self.broker_ids().is_empty() {
            self.learn_brokers(metadata);
        }
        Ok(())
    }

    /// Takes an idle connection, or opens one. [`Self::give_back`] returns it.
    pub async fn take(&self, address: &str) -> Result<Connection> {
        let idle = locks::lock(&self.state).idle.get_mut(address).and_then(Vec::pop);
        match idle {
            Some(connection) => Ok(connection),
            None => Box::pin(self.open(address)).await,
        }
    }

    /// Keeps a connection whose requests have all got their responses.
    pub fn give_back(&self, connection: Connection) {
        let mut state = locks::lock(&self.state);
        let idle = state.idle.entry(connection.address.clone()).or_default();
        idle.push(connection);
        idle.truncate(IDLE_CONNECTIONS_MAX);
    }

    pub async fn call<R: Request>(&self, broker: i32, request: &R) -> Result<R::Response> {
        self.call_at(&self.address_of(broker)?, request, self.options.call_timeout).await
    }

    /// A failure also closes the idle connections to `address`, which are likely to be broken too.
    pub async fn call_at<R: Request>(
        &self,
        address: &str,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response> {
        let mut connection = self.take(address).await?.with_timeout(timeout);
        let response = connection.with_client_id(self.options.client_id).call(request).await;
        match response {
            Ok(_) => self.give_back(connection),
            Err(_) => drop(locks::lock(&self.state).idle.remove(address)),
        }
        Ok(response?)
    }

    /// Sends each broker its request, concurrently.
    pub async fn call_each<R: Request>(
        &self,
        requests: Vec<(i32, R)>,
    ) -> Vec<(i32, Result<R::Response>)> {
        let call = |(id, request)| async move { (id, self.call(id, &request).await) };
        join_all(requests.into_iter().map(call)).await
    }

    /// Sends a request that changes nothing to one address after the other, each `delay` after the
    /// last or when one fails. Returns the first response with its address, or all errors.
    pub async fn first_response<R: Request>(
        &self,
        addresses: Vec<String>,
        delay: Duration,
        request: &R,
    ) -> Result<(String, R::Response), Vec<PoolError>> {
        let call = |address: String| async move {
            let response = self.call_at(&address, request, self.options.call_timeout).await?;
            Ok((address, response))
        };
        first_success(addresses, delay, call).await
    }

    /// [`Connection::fresher_broker_address`] for the `metadata` that `address` has just returned.
    pub fn fresher_broker_address(
        &self,
        address: &str,
        metadata: &MetadataResponse,
    ) -> Option<String> {
        locks::lock(&self.state).idle.get(address)?.last()?.fresher_broker_address(metadata)
    }
}

#[cfg(test)]
mod tests;
