//! A client of the source or the target, for concurrent requests to its brokers.
//!
//! Every new connection checks the cluster id, because an address may come to belong to another
//! cluster. A request is sent once; the callers repeat whole rounds.

mod groups;
mod layout;
mod mirrors;
mod reading;
mod settings;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use admin_client::{Bootstrap, Connection, Credentials};
use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use kafka::Request;
use kafka::messages::{MetadataRequest, OffsetCommitRequest, OffsetFetchRequest};
use util::locks;

pub(crate) use self::groups::{Committed, GROUP_PREFIX, GroupOffsets, Groups, ListedGroup};
pub(crate) use self::layout::{Layout, Leader, Located, PartitionName, TopicLayout};
pub(crate) use self::reading::SourceRange;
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
const IDLE_CONNECTIONS_MAX: usize = 4;
/// The last version of OffsetCommit and OffsetFetch that names topics.
const OFFSETS_VERSION: i16 = 9;

pub(crate) struct Cluster {
    pub(crate) side: Side,
    bootstrap: Vec<String>,
    credentials: Credentials,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    id: Option<Arc<str>>,
    /// The address of every broker in the latest metadata.
    brokers: BTreeMap<i32, String>,
    idle: BTreeMap<String, Vec<Connection>>,
    /// Counts the requests for any broker, which take turns because one may have stale metadata.
    turn: usize,
}

impl Cluster {
    /// Without `id`, the first cluster that responds is the expected one.
    pub(crate) fn new(side: Side, bootstrap: &Bootstrap, id: Option<Arc<str>>) -> Self {
        Self {
            side,
            bootstrap: config::address::bootstrap_servers(bootstrap),
            credentials: bootstrap.credentials.clone(),
            state: Mutex::new(State { id, ..State::default() }),
        }
    }

    /// The cluster id, once a broker has responded.
    pub(crate) fn id(&self) -> Option<Arc<str>> {
        locks::lock(&self.state).id.clone()
    }

    pub(crate) fn broker_ids(&self) -> Vec<i32> {
        locks::lock(&self.state).brokers.keys().copied().collect()
    }

    fn address_of(&self, broker: i32) -> Result<String> {
        let address = locks::lock(&self.state).brokers.get(&broker).cloned();
        address.ok_or_else(|| match broker {
            ..0 => MirrorError::NotYet(format!("a partition has no leader in {}", self.side)),
            _ => MirrorError::NotYet(format!("broker {broker} of {} is down", self.side)),
        })
    }

    /// Opens a connection that the caller keeps.
    pub(crate) async fn connect(&self, broker: i32) -> Result<Connection> {
        self.open(&self.address_of(broker)?).await
    }

    async fn open(&self, address: &str) -> Result<Connection> {
        let opened = Box::pin(Connection::open(address, &self.credentials, CONNECT_TIMEOUT)).await;
        let mut connection = opened.map_err(|it| MirrorError::of_client(self.side, &it))?;
        connection.with_client_id(CLIENT_ID);
        connection.limit_version::<OffsetCommitRequest>(OFFSETS_VERSION);
        connection.limit_version::<OffsetFetchRequest>(OFFSETS_VERSION);
        let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        let response = self.call_on(&mut connection, &request, CONNECT_TIMEOUT).await?;
        let found: Arc<str> = quoted(response.cluster_id.as_deref().unwrap_or_default()).into();
        let mut state = locks::lock(&self.state);
        if found.is_empty() {
            return Err(MirrorError::NotYet(format!("{address} reports no cluster id")));
        }
        let expected = state.id.get_or_insert_with(|| found.clone());
        if *expected != found {
            return Err(MirrorError::Rejected(format!(
                "{address} belongs to cluster {found}, but {} of this mirror is cluster {expected}",
                self.side
            )));
        }
        if state.brokers.is_empty() {
            state.brokers = layout::addresses(&response);
        }
        Ok(connection)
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

    async fn call_at<R: Request>(
        &self,
        address: &str,
        request: &R,
        timeout: Duration,
    ) -> Result<R::Response> {
        let idle = locks::lock(&self.state).idle.get_mut(address).and_then(Vec::pop);
        let mut connection = match idle {
            Some(connection) => connection,
            None => Box::pin(self.open(address)).await?,
        };
        let response = self.call_on(&mut connection, request, timeout).await;
        let mut state = locks::lock(&self.state);
        if response.is_ok() {
            let idle = state.idle.entry(address.to_owned()).or_default();
            idle.push(connection);
            idle.truncate(IDLE_CONNECTIONS_MAX);
        } else {
            state.idle.remove(address);
        }
        response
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
        self.call_at(&self.address_of(broker)?, request, timeout).await
    }

    /// Sends a request that changes nothing to one broker after the other, until one responds.
    pub(crate) async fn ask_any<R: Request>(&self, request: &R) -> Result<R::Response> {
        Ok(self.first_response(request).await?.1)
    }

    /// Sends a request that any broker forwards to the controller, to one that has just responded.
    pub(crate) async fn call_any<R: Request>(&self, request: &R) -> Result<R::Response> {
        let probe = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        let (address, _) = self.first_response(&probe).await?;
        self.call_at(&address, request, CALL_TIMEOUT).await
    }

    async fn first_response<R: Request>(&self, request: &R) -> Result<(String, R::Response)> {
        let (mut addresses, mut attempts) =
            (self.next_addresses().into_iter(), FuturesUnordered::new());
        let mut failure: Option<MirrorError> = None;
        loop {
            attempts.extend(addresses.next().map(|address| async move {
                let response = self.call_at(&address, request, CALL_TIMEOUT).await;
                response.map(|it| (address, it))
            }));
            match tokio::time::timeout(PATIENCE, attempts.next()).await {
                Ok(Some(Ok(response))) => return Ok(response),
                // A rejected login says more than another broker's silence.
                Ok(Some(Err(error))) if failure.as_ref().is_none_or(|_| !error.is_retriable()) => {
                    failure = Some(error);
                }
                Ok(None) => break,
                Ok(Some(Err(_))) | Err(_) => {}
            }
        }
        Err(failure.unwrap_or_else(|| MirrorError::Usage(format!("{} has no address", self.side))))
    }

    fn next_addresses(&self) -> Vec<String> {
        let mut state = locks::lock(&self.state);
        state.turn = state.turn.wrapping_add(1);
        let mut addresses = Vec::from_iter(state.brokers.values().cloned());
        let first = state.turn % addresses.len().max(1);
        addresses.rotate_left(first);
        let others =
            Vec::from_iter(self.bootstrap.iter().filter(|it| !addresses.contains(it)).cloned());
        addresses.extend(others);
        addresses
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
        let mut by_leader: BTreeMap<i32, Vec<usize>> = BTreeMap::new();
        for (at, partition) in partitions.iter().enumerate() {
            by_leader.entry(leader_of(partition)).or_default().push(at);
        }
        let send = &send;
        let leaders = by_leader.into_iter().map(|(leader, indexes)| async move {
            let mut outcomes = Vec::with_capacity(indexes.len());
            for chunk in indexes.chunks(PARTITIONS_PER_REQUEST) {
                let error =
                    match send(leader, chunk.iter().map(|at| &partitions[*at]).collect()).await {
                        Ok(sent) if sent.len() == chunk.len() => {
                            outcomes.extend(sent);
                            continue;
                        }
                        Ok(_) => MirrorError::incomplete_response(self.side),
                        Err(error) => error,
                    };
                outcomes.resize_with(indexes.len(), || Err(error.clone()));
                break;
            }
            indexes.into_iter().zip(outcomes)
        });
        let mut outcomes = Vec::from_iter(join_all(leaders).await.into_iter().flatten());
        outcomes.sort_by_key(|(at, _)| *at);
        outcomes.into_iter().map(|(_, outcome)| outcome).collect()
    }
}
