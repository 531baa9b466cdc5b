//! Requests of a client: one connection to each broker, one request at a time, and what it remembers of leaders.

use std::collections::BTreeMap;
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

/// How long a client waits for one answer. That is longer than the timeout that it gives to brokers.
const ANSWER: Duration = Duration::from_secs(4);
/// The timeout that requests give to brokers.
pub const SERVER_TIMEOUT_MS: i32 = 3000;

/// Why a request did not do what it should.
#[derive(Clone, Debug)]
pub enum Failure {
    /// A broker said so.
    Refused(ErrorCode),
    /// There was no answer. The request may have been carried out all the same.
    Silence(String),
}

impl Failure {
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Refused(code) => Some(*code),
            Self::Silence(_) => None,
        }
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Refused(code) => f.write_str(code.name()),
            Self::Silence(why) => write!(f, "no response ({why})"),
        }
    }
}

impl std::error::Error for Failure {}

/// Turns a code of an answer into a result.
pub fn accept(code: i16) -> Result<(), Failure> {
    match ErrorCode::from(code) {
        ErrorCode::None => Ok(()),
        code => Err(Failure::Refused(code)),
    }
}

pub struct Wire {
    /// The addresses of broker 1, 2 and so on.
    addresses: Vec<String>,
    connections: BTreeMap<i32, TcpStream>,
    topics: BTreeMap<String, Topic>,
    coordinators: BTreeMap<String, i32>,
    /// The broker that gets requests which any broker can answer.
    favourite: i32,
    correlation_id: i32,
}

struct Topic {
    id: Uuid,
    /// By partition; negative where there is no leader.
    leaders: BTreeMap<i32, i32>,
}

impl Wire {
    pub fn new(addresses: Vec<String>) -> Self {
        Self {
            addresses,
            connections: BTreeMap::new(),
            topics: BTreeMap::new(),
            coordinators: BTreeMap::new(),
            favourite: 1,
            correlation_id: 0,
        }
    }

    /// Asks one broker.
    pub async fn ask<R: Request>(
        &mut self,
        broker: i32,
        request: &R,
        version: i16,
    ) -> Result<R::Response, Failure> {
        self.correlation_id += 1;
        let id = self.correlation_id;
        // After an error the connection is not used again: the next answer on it would belong to an old request.
        let connection = self.connections.remove(&broker);
        let address = self.addresses.get(broker as usize - 1).cloned().unwrap_or_default();
        let asked = async {
            let mut stream = match connection {
                Some(stream) => stream,
                None => TcpStream::connect(address).await?,
            };
            let answer = exchange(&mut stream, id, request, version).await?;
            Ok::<_, io::Error>((stream, answer))
        };
        let (stream, answer) = match timeout(ANSWER, asked).await {
            Ok(Ok(answered)) => answered,
            Ok(Err(error)) => return Err(Failure::Silence(error.to_string())),
            Err(_) => return Err(Failure::Silence("timed out".into())),
        };
        self.connections.insert(broker, stream);
        Ok(answer)
    }

    /// Asks a broker, and another one the next time if this one does not answer.
    pub async fn ask_any<R: Request>(
        &mut self,
        request: &R,
        version: i16,
    ) -> Result<R::Response, Failure> {
        let answer = self.ask(self.favourite, request, version).await;
        if answer.is_err() {
            self.favourite = self.favourite % self.addresses.len() as i32 + 1;
        }
        answer
    }

    /// Topic id and leader of a partition, as this client knows them.
    pub async fn leader(&mut self, of: &Partition) -> Result<(Uuid, i32), Failure> {
        if !self.topics.contains_key(&of.topic) {
            self.learn(&of.topic).await?;
        }
        let topic = &self.topics[&of.topic];
        match topic.leaders.get(&of.index) {
            Some(leader) if *leader > 0 => Ok((topic.id, *leader)),
            _ => {
                self.topics.remove(&of.topic);
                Err(Failure::Refused(ErrorCode::LeaderNotAvailable))
            }
        }
    }

    async fn learn(&mut self, name: &str) -> Result<(), Failure> {
        let topic = MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
        let request = MetadataRequest {
            topics: Some(vec![topic]),
            allow_auto_topic_creation: false,
            ..Default::default()
        };
        let answer = self.ask_any(&request, 12).await?;
        let Some(topic) = answer.topics.first() else {
            return Err(Failure::Silence("the response lacks the topic".into()));
        };
        if let Err(refused) = accept(topic.error_code) {
            // Another broker may know more.
            self.favourite = self.favourite % self.addresses.len() as i32 + 1;
            return Err(refused);
        }
        let leaders = topic.partitions.iter().map(|it| (it.partition_index, it.leader_id));
        let topic = Topic { id: topic.topic_id, leaders: leaders.collect() };
        self.topics.insert(name.to_owned(), topic);
        Ok(())
    }

    /// Forgets what this client knows of a topic, which was wrong.
    pub fn forget(&mut self, topic: &str) {
        self.topics.remove(topic);
    }

    /// The coordinator of a group, as this client knows it.
    pub async fn coordinator(&mut self, group: &str) -> Result<i32, Failure> {
        if let Some(known) = self.coordinators.get(group) {
            return Ok(*known);
        }
        let request = FindCoordinatorRequest { key: group.into(), ..Default::default() };
        let answer = self.ask_any(&request, 3).await?;
        accept(answer.error_code)?;
        self.coordinators.insert(group.to_owned(), answer.node_id);
        Ok(answer.node_id)
    }

    pub fn forget_coordinator(&mut self, group: &str) {
        self.coordinators.remove(group);
    }
}

async fn exchange<R: Request>(
    stream: &mut TcpStream,
    id: i32,
    request: &R,
    version: i16,
) -> io::Result<R::Response> {
    let frame = kafka::encode_request(id, Some("simulation".into()), request, version)
        .map_err(io::Error::other)?;
    for chunk in frame.0 {
        stream.write_all(&chunk).await?;
    }
    let length = stream.read_i32().await?;
    let mut answer = BytesMut::zeroed(length as usize);
    stream.read_exact(&mut answer).await?;
    kafka::decode_response::<R>(answer.freeze(), id, version).map_err(io::Error::other)
}
