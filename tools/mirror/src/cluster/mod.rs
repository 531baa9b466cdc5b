//! A client of the source or the target, for concurrent requests to its brokers.
//!
//! Every new connection checks the cluster id, because an address may come to belong to another
//! cluster. A request is sent once; the callers repeat whole rounds.

mod group_offsets;
mod group_settings;
mod groups;
mod layout;
mod mirrors;
mod reading;
mod settings;
mod share_offsets;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use admin_client::snapshot::metadata_request;
use admin_client::{Bootstrap, Connection, Pool, PoolError, PoolOptions};
use kafka::Request;
use kafka::messages::{OffsetCommitRequest, OffsetFetchRequest};

pub(crate) use self::group_offsets::{Committed, GroupOffsets, NO_OFFSET, Positions};
pub(crate) use self::group_settings::GroupSettings;
pub(crate) use self::groups::{GROUP_PREFIX, GroupKind, GroupKinds, Groups, Outcomes};
pub(crate) use self::layout::{Layout, Leader, Located, TopicLayout};
pub(crate) use self::reading::{SourceRange, throttle_time};
pub(crate) use self::settings::TopicSettings;
use crate::error::{MirrorError, Result, Side, quoted};

pub(crate) const CALL_TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long one broker may take for a request before the next one is asked too.
const PATIENCE: Duration = Duration::from_secs(1);
/// The `client.id` in the brokers' logs and quotas.
const CLIENT_ID: &str = "janus-mirror";
/// The most partitions in one request, unless it is a fetch.
pub(crate) const PARTITIONS_PER_REQUEST: usize = 1_000;
/// The most brokers that are believed, which bounds the connections.
const BROKERS_MAX: usize = 1_000;
/// The last version of OffsetCommit and OffsetFetch that names topics.
const OFFSETS_VERSION: i16 = 9;

pub(crate) struct Cluster {
    pub(crate) side: Side,
    pool: Pool,
    /// Counts the requests for any broker, which take turns because one may have stale metadata.
    turn: AtomicUsize,
}

impl Cluster {
    /// Without `id`, the first cluster that responds is the expected one.
    pub(crate) fn new(side: Side, bootstrap: &Bootstrap, id: Option<Arc<str>>) -> Self {
        let options = PoolOptions {
            client_id: CLIENT_ID,
            connect_timeout: CONNECT_TIMEOUT,
            call_timeout: CALL_TIMEOUT,
            brokers_max: BROKERS_MAX,
            prepare: |connection| {
                connection.limit_version::<OffsetCommitRequest>(OFFSETS_VERSION);
                connection.limit_version::<OffsetFetchRequest>(OFFSETS_VERSION);
            },
        };
        Self { side, pool: Pool::new(bootstrap, options).pinned_to(id), turn: AtomicUsize::new(1) }
    }

    /// The cluster id, once a broker has responded.
    pub(crate) fn id(&self) -> Option<Arc<str>> {
        self.pool.pinned_id()
    }

    pub(crate) fn broker_ids(&self) -> Vec<i32> {
        self.pool.broker_ids()
    }

    /// Opens a connection that the caller keeps.
    pub(crate) async fn connect(&self, broker: i32) -> Result<Connection> {
        let address = self.pool.address_of(broker).map_err(|it| self.explain(it))?;
        self.pool.open(&address).await.map_err(|it| self.explain(it))
    }

    pub(crate) async fn call_on<R: Request>(
        &self,
        connection: &mut Connection,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response> {
        connection.set_timeout(timeout);
        connection.call(request).await.map_err(|it| MirrorError::of_client(self.side, &it))
    }

    pub(crate) async fn call<R: Request>(&self, broker: i32, request: &R) -> Result<R::Response> {
        self.call_within(broker, request, CALL_TIMEOUT).await
    }

    pub(crate) async fn call_within<R: Request>(
        &self,
        broker: i32,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response> {
        let address = self.pool.address_of(broker).map_err(|it| self.explain(it))?;
        self.pool.call_at(&address, request, timeout).await.map_err(|it| self.explain(it))
    }

    /// Sends a request that changes nothing to one broker after the other, until one responds.
    pub(crate) async fn ask_any<R: Request>(&self, request: &R) -> Result<R::Response> {
        Ok(self.first_response(request).await?.1)
    }

    /// Sends a request that any broker forwards to the controller, to one that has just responded.
    pub(crate) async fn call_any<R: Request>(&self, request: &R) -> Result<R::Response> {
        let (address, _) = self.first_response(&metadata_request::<&str>(Some(&[]))).await?;
        self.pool.call_at(&address, request, CALL_TIMEOUT).await.map_err(|it| self.explain(it))
    }

    async fn first_response<R: Request>(&self, request: &R) -> Result<(String, R::Response)> {
        let addresses = self.pool.addresses(self.turn.fetch_add(1, Ordering::Relaxed));
        self.pool.first_response(addresses, PATIENCE, request).await.map_err(|errors| {
            let errors = errors.into_iter().map(|it| self.explain(it));
            // A rejected login says more than another broker's silence.
            let error = errors.reduce(|kept, it| if it.is_retriable() { kept } else { it });
            error.unwrap_or_else(|| MirrorError::Usage(format!("{} has no address", self.side)))
        })
    }

    fn explain(&self, error: PoolError) -> MirrorError {
        let side = self.side;
        match error {
            PoolError::Client(error) => MirrorError::of_client(side, &error),
            PoolError::UnknownBroker(..0) => {
                MirrorError::NotYet(format!("a partition has no leader in {side}"))
            }
            PoolError::UnknownBroker(broker) => {
                MirrorError::NotYet(format!("broker {broker} of {side} is down"))
            }
            PoolError::NoClusterId { .. } => MirrorError::NotYet(quoted(&error.to_string())),
            PoolError::OtherCluster { address, found, expected } => MirrorError::Rejected(format!(
                "{address} belongs to cluster {found}, but {side} of this mirror is cluster {expected}"
            )),
        }
    }

    /// Calls `send` with the partitions of each leader, and returns the outcomes in the order of
    /// `partitions`. `send` returns one outcome for each partition that it is given.
    async fn for_each_leader<'a, P, T, F>(
        &self,
        partitions: &'a [P],
        leader_of: fn(&P) -> i32,
        send: impl Fn(i32, Vec<&'a P>) -> F,
    ) -> Vec<Result<T>>
    where
        F: Future<Output = Result<Vec<Result<T>>>>,
    {
        let incomplete = MirrorError::incomplete_response(self.side);
        admin_client::for_each_leader(
            partitions,
            leader_of,
            PARTITIONS_PER_REQUEST,
            incomplete,
            send,
        )
        .await
    }
}
