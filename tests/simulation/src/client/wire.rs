//! A client's network layer: one connection per broker, and a cache of partition leaders.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::time::Duration;

use bytes::BytesMut;
use kafka::messages::metadata::MetadataRequestTopic;
use kafka::messages::{FindCoordinatorRequest, MetadataRequest};
use kafka::{ErrorCode, Request};
use metadata::Uuid;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::history::Partition;

/// The client's request timeout. It exceeds the server-side timeout in its requests.
const ANSWER: Duration = Duration::from_secs(4);
const ABANDONED_MAX: usize = 4;
/// The server-side timeout set in requests.
pub const SERVER_TIMEOUT_MS: i32 = 3000;

#[derive(Clone, Debug)]
pub enum RequestError {
    /// The broker returned an error code.
    Refused(ErrorCode),
    /// No response arrived. The request may still have been applied.
    Silence(String),
}

impl RequestError {
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused(code) => Some(*code),
            Self::Silence(_) => None,
        }
    }
}

impl std::fmt::Display for RequestError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Refused(code) => f.write_str(code.name()),
            Self::Silence(why) => write!(f, "no response ({why})"),
        }
    }
}

impl std::error::Error for RequestError {}

/// Converts a response's error code into a result.
pub fn check_error_code(code: i16) -> Result<(), RequestError> {
    match ErrorCode::from(code) {
        ErrorCode::None => Ok(()),
        code => Err(RequestError::Refused(code)),
    }
}

/// Returns the first entry of a list in a response, or an error if the list is empty.
pub fn first_entry<T>(entries: impl IntoIterator<Item = T>) -> Result<T, RequestError> {
    entries.into_iter().next().ok_or_else(|| RequestError::Silence("empty response".into()))
}

pub struct NetworkClient {
    /// Overrides the default request timeout. After a request times out, its connection stays open
    /// for a while, as it would behind a proxy, so that the broker still completes the request.
    pub timeout: Option<Duration>,
    abandoned: VecDeque<TcpStream>,
    /// The broker addresses, indexed by broker id minus 1.
    addresses: Vec<String>,
    connections: BTreeMap<i32, TcpStream>,
    topics: BTreeMap<String, TopicMetadata>,
    coordinators: BTreeMap<String, i32>,
    /// The broker used for requests that any broker can handle.
    favourite: i32,
    correlation_id: i32,
}

struct TopicMetadata {
    id: Uuid,
    /// The leader's broker id by partition index; negative if the partition has no leader.
    leaders: BTreeMap<i32, i32>,
}

impl NetworkClient {
    pub fn new(addresses: Vec<String>) -> Self {
        Self {
            timeout: None,
            abandoned: VecDeque::new(),
            addresses,
            connections: BTreeMap::new(),
            topics: BTreeMap::new(),
            coordinators: BTreeMap::new(),
            favourite: 1,
            correlation_id: 0,
        }
    }

    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// A client of the same brokers that has yet to connect.
    pub fn without_connections(&self) -> Self {
        Self::new(self.addresses.clone())
    }

    /// Sends a request to the given broker.
    pub async fn call<R: Request>(
        &mut self,
        broker: i32,
        request: &R,
        version: i16,
    ) -> Result<R::Response, RequestError> {
        first_entry(self.pipeline(broker, std::slice::from_ref(request), version).await?)
    }

    /// Sends all requests before it reads the first response.
    pub async fn pipeline<R: Request>(
        &mut self,
        broker: i32,
        requests: &[R],
        version: i16,
    ) -> Result<Vec<R::Response>, RequestError> {
        let first_id = self.correlation_id + 1;
        self.correlation_id += requests.len() as i32;
        // Take the connection out of the pool, so that an error drops it. Otherwise a late response
        // could be matched to the next request.
        let mut connection = self.connections.remove(&broker);
        let address = self.addresses.get(broker as usize - 1).cloned().unwrap_or_default();
        let exchanged = async {
            let stream = match connection.take() {
                Some(stream) => stream,
                None => TcpStream::connect(address).await?,
            };
            exchange(connection.insert(stream), first_id, requests, version).await
        };
        let Ok(result) = timeout(self.timeout.unwrap_or(ANSWER), exchanged).await else {
            self.abandoned.extend(connection.filter(|_| self.timeout.is_some()));
            self.abandoned.drain(..self.abandoned.len().saturating_sub(ABANDONED_MAX));
            return Err(RequestError::Silence("timed out".into()));
        };
        let responses = result.map_err(|error| RequestError::Silence(error.to_string()))?;
        self.connections.extend(connection.map(|it| (broker, it)));
        Ok(responses)
    }

    /// Sends a request to the coordinator of a group, which is looked up again after any error.
    pub async fn call_coordinator<R: Request>(
        &mut self,
        group: &str,
        request: &R,
        version: i16,
        code: fn(&R::Response) -> i16,
    ) -> Result<R::Response, RequestError> {
        let coordinator = self.coordinator(group).await?;
        let response = self.call(coordinator, request, version).await;
        response
            .and_then(|it| check_error_code(code(&it)).map(|()| it))
            .inspect_err(|_| self.forget_coordinator(group))
    }

    /// Sends a request to any broker. If it does not respond, the next request goes to another one.
    pub async fn call_any_broker<R: Request>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, RequestError> {
        let answer = self.call(self.favourite, request, version).await;
        if answer.is_err() {
            self.rotate_default_broker();
        }
        answer
    }

    fn rotate_default_broker(&mut self) {
        self.favourite = self.favourite % self.addresses.len() as i32 + 1;
    }

    /// The topic id and leader of a partition, according to this client's metadata cache.
    pub async fn leader(&mut self, of: &Partition) -> Result<(Uuid, i32), RequestError> {
        if !self.topics.contains_key(&of.topic) {
            self.refresh_metadata(&of.topic).await?;
        }
        let topic = &self.topics[&of.topic];
        match topic.leaders.get(&of.index) {
            Some(leader) if *leader > 0 => Ok((topic.id, *leader)),
            _ => {
                self.topics.remove(&of.topic);
                Err(RequestError::Refused(ErrorCode::LeaderNotAvailable))
            }
        }
    }

    async fn refresh_metadata(&mut self, name: &str) -> Result<(), RequestError> {
        let topic = MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
        let request = MetadataRequest {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let answer = self.call_any_broker(&request, 12).await?;
        let Some(topic) = answer.topics.first() else {
            return Err(RequestError::Silence("the response lacks the topic".into()));
        };
        if let Err(refused) = check_error_code(topic.error_code) {
            // Ask another broker next time, as it may have newer metadata.
            self.rotate_default_broker();
            return Err(refused);
        }
        let leaders = topic.partitions.iter().map(|it| (it.partition_index, it.leader_id));
        let topic = TopicMetadata { id: topic.topic_id, leaders: leaders.collect() };
        self.topics.insert(name.to_owned(), topic);
        Ok(())
    }

    /// Drops a topic's stale metadata from the cache.
    pub fn invalidate_metadata(&mut self, topic: &str) {
        self.topics.remove(topic);
    }

    /// The coordinator of a group, according to this client's cache.
    pub async fn coordinator(&mut self, group: &str) -> Result<i32, RequestError> {
        if let Some(known) = self.coordinators.get(group) {
            return Ok(*known);
        }
        let request = FindCoordinatorRequest { key: group.into(), ..Default::default() };
        let answer = self.call_any_broker(&request, 3).await?;
        check_error_code(answer.error_code).inspect_err(|_| self.rotate_default_broker())?;
        self.coordinators.insert(group.to_owned(), answer.node_id);
        Ok(answer.node_id)
    }

    pub fn forget_coordinator(&mut self, group: &str) {
        self.coordinators.remove(group);
    }
}

async fn exchange<R: Request>(
    stream: &mut TcpStream,
    first_id: i32,
    requests: &[R],
    version: i16,
) -> io::Result<Vec<R::Response>> {
    for (id, request) in (first_id..).zip(requests) {
        let frame = kafka::encode_request(id, Some("simulation".into()), request, version)
            .map_err(io::Error::other)?;
        for chunk in frame.0.iter().flat_map(kafka::Piece::in_memory) {
            stream.write_all(chunk).await?;
        }
    }
    let mut responses = Vec::new();
    for id in (first_id..).take(requests.len()) {
        let mut frame = BytesMut::zeroed(stream.read_i32().await? as usize);
        stream.read_exact(&mut frame).await?;
        responses.push(
            kafka::decode_response::<R>(frame.freeze(), id, version).map_err(io::Error::other)?,
        );
    }
    Ok(responses)
}
