//! Runs each command against two fake brokers, and moves every role from broker 1 to broker 2
//! before each of the command's requests in turn.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use kafka::messages::*;
use kafka::{ApiKey, Decoder, ErrorCode, Message, RequestHeader};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::{Bootstrap, Client, NewTopic, Position, WaitPolicy};

/// The end offset of the only partition, `orders-0`.
const END: i64 = 100;
/// The requests after the failover during which lookups still name broker 1.
const STALE_REQUESTS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Failover {
    /// Broker 1 rejects the requests for its former roles.
    Move,
    /// Broker 1 closes its connections.
    Crash,
    /// Like `Move`, but lookups never name broker 2.
    Stuck,
}

struct MockBrokers {
    ports: [u16; 2],
    failover: Failover,
    /// The number of requests before the failover.
    after: usize,
    /// Whether CreateTopics fails with TOPIC_ALREADY_EXISTS, and DeleteGroups with
    /// GROUP_ID_NOT_FOUND, even on the right broker.
    is_futile: bool,
    requests: Mutex<usize>,
}

/// Builds a message from the fields that differ from its default.
macro_rules! with {
    ($($path:ident)::+ { $($fields:tt)* }) => { $($path)::+ { $($fields)*, ..Default::default() } };
}

impl MockBrokers {
    async fn start(failover: Failover, after: usize, is_futile: bool) -> Arc<Self> {
        let bind = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let listeners = [bind().await, bind().await];
        let ports = listeners.each_ref().map(|it| it.local_addr().unwrap().port());
        let brokers = Arc::new(Self { ports, failover, after, is_futile, requests: Mutex::new(0) });
        for (id, listener) in (1..).zip(listeners) {
            let brokers = brokers.clone();
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    tokio::spawn(brokers.clone().serve(id, stream));
                }
            });
        }
        brokers
    }

    async fn client(&self, limit: Duration) -> Client {
        let bootstrap = Bootstrap::plaintext(format!("127.0.0.1:{}", self.ports[1]));
        Client::connect_with(&bootstrap, WaitPolicy::new(limit, |_| {})).await.unwrap()
    }

    async fn serve(self: Arc<Self>, id: i32, mut stream: TcpStream) -> Option<()> {
        loop {
            let mut frame = vec![0; stream.read_u32().await.ok()? as usize];
            stream.read_exact(&mut frame).await.ok()?;
            let header = RequestHeader::decode(&mut Decoder::new(frame.into())).unwrap();
            stream.write_all(&self.respond(id, &header)?).await.ok()?;
        }
    }

    fn respond(&self, id: i32, header: &RequestHeader) -> Option<Bytes> {
        let mut requests = self.requests.lock().unwrap();
        *requests += 1;
        let owner = if *requests > self.after { 2 } else { 1 };
        let is_stale = self.failover == Failover::Stuck || *requests <= self.after + STALE_REQUESTS;
        let named = if is_stale { 1 } else { 2 };
        let is_down = |id, owner| self.failover == Failover::Crash && id < owner;
        if is_down(id, owner) {
            return None;
        }
        let unless_owner = |error: ErrorCode| if id == owner { 0 } else { error.code() };
        let coordinator = unless_owner(ErrorCode::NotCoordinator);
        let leader = unless_owner(ErrorCode::NotLeaderOrFollower);
        let change = |moved: ErrorCode, futile: ErrorCode| match id == owner && self.is_futile {
            true => futile.code(),
            false => unless_owner(moved),
        };
        Some(match header.api_key {
            ApiKey::ApiVersions => encode(header, kafka::api_versions_response()),
            ApiKey::Metadata => {
                let live = (1..).zip(self.ports).filter(|(id, _)| !is_down(*id, named));
                let brokers = live.map(|(node_id, port)| {
                    let (host, port) = ("127.0.0.1".into(), port.into());
                    with!(metadata::MetadataResponseBroker { node_id, host, port })
                });
                let partitions =
                    vec![with!(metadata::MetadataResponsePartition { leader_id: named })];
                let name = Some("orders".into());
                let topics = vec![with!(metadata::MetadataResponseTopic { name, partitions })];
                let brokers = brokers.collect();
                encode(header, with!(MetadataResponse { brokers, controller_id: named, topics }))
            }
            ApiKey::FindCoordinator => {
                let coordinators = vec![with!(find_coordinator::Coordinator { node_id: named })];
                encode(header, with!(FindCoordinatorResponse { coordinators }))
            }
            ApiKey::ConsumerGroupDescribe => {
                let is_classic = ErrorCode::GroupIdNotFound.code();
                let error_code = if id == owner { is_classic } else { coordinator };
                let groups = vec![with!(consumer_group_describe::DescribedGroup { error_code })];
                encode(header, with!(ConsumerGroupDescribeResponse { groups }))
            }
            ApiKey::ShareGroupDescribe => {
                let error_code =
                    if id == owner { ErrorCode::GroupIdNotFound.code() } else { coordinator };
                let groups = vec![with!(share_group_describe::DescribedGroup { error_code })];
                encode(header, with!(ShareGroupDescribeResponse { groups }))
            }
            ApiKey::StreamsGroupDescribe => {
                let error_code =
                    if id == owner { ErrorCode::GroupIdNotFound.code() } else { coordinator };
                let groups = vec![with!(streams_group_describe::DescribedGroup { error_code })];
                encode(header, with!(StreamsGroupDescribeResponse { groups }))
            }
            ApiKey::DescribeGroups => {
                let groups = vec![with!(describe_groups::DescribedGroup {
                    error_code: coordinator,
                    group_state: if self.is_futile { "Dead" } else { "Empty" }.into()
                })];
                encode(header, with!(DescribeGroupsResponse { groups }))
            }
            ApiKey::OffsetFetch => {
                let partitions = vec![with!(offset_fetch::OffsetFetchResponsePartitions {
                    committed_offset: 40
                })];
                let topics = vec![with!(offset_fetch::OffsetFetchResponseTopics {
                    name: "orders".into(),
                    partitions
                })];
                let groups = vec![with!(offset_fetch::OffsetFetchResponseGroup {
                    error_code: coordinator,
                    topics
                })];
                encode(header, with!(OffsetFetchResponse { groups }))
            }
            ApiKey::DeleteGroups => {
                let error_code = change(ErrorCode::NotCoordinator, ErrorCode::GroupIdNotFound);
                let results = vec![with!(delete_groups::DeletableGroupResult { error_code })];
                encode(header, with!(DeleteGroupsResponse { results }))
            }
            ApiKey::ListOffsets => {
                let partitions = vec![with!(list_offsets::ListOffsetsPartitionResponse {
                    error_code: leader,
                    offset: END
                })];
                let name = "orders".into();
                let topics = vec![list_offsets::ListOffsetsTopicResponse { name, partitions }];
                encode(header, with!(ListOffsetsResponse { topics }))
            }
            ApiKey::CreateTopics => {
                let error_code = change(ErrorCode::NotController, ErrorCode::TopicAlreadyExists);
                let topics = vec![with!(create_topics::CreatableTopicResult { error_code })];
                encode(header, with!(CreateTopicsResponse { topics }))
            }
            ApiKey::DescribeTransactions => {
                let transaction_states = vec![with!(describe_transactions::TransactionState {
                    error_code: coordinator,
                    producer_id: 7
                })];
                encode(header, with!(DescribeTransactionsResponse { transaction_states }))
            }
            ApiKey::ListTransactions => {
                let listed = (id == owner).then(Default::default);
                let transaction_states = Vec::from_iter(listed);
                encode(header, with!(ListTransactionsResponse { transaction_states }))
            }
            ApiKey::DescribeProducers => {
                let active_producers =
                    vec![with!(describe_producers::ProducerState { current_txn_start_offset: 5 })];
                let partitions = vec![with!(describe_producers::PartitionResponse {
                    error_code: leader,
                    active_producers
                })];
                let name = "orders".into();
                let topics = vec![describe_producers::TopicResponse { name, partitions }];
                encode(header, with!(DescribeProducersResponse { topics }))
            }
            other => panic!("the fake brokers do not serve {other:?}"),
        })
    }
}

fn encode(header: &RequestHeader, response: impl Message) -> Bytes {
    kafka::encode_response(header.correlation_id, &response, header.api_version).unwrap().to_bytes()
}

/// A command, which returns a number from its result.
type Command = fn(&mut Client) -> LocalBoxFuture<'_, Result<i64>>;

async fn assert_survives_failovers(expected: i64, command: Command) {
    assert_in_every_failover(false, command, |result| *result == Ok(expected)).await;
}

async fn assert_in_every_failover(
    is_futile: bool,
    command: Command,
    is_right: impl Fn(&Result<i64, String>) -> bool,
) {
    for failover in [Failover::Move, Failover::Crash] {
        for after in 0.. {
            let brokers = MockBrokers::start(failover, after, is_futile).await;
            let result = command(&mut brokers.client(Duration::from_secs(120)).await).await;
            let result = result.map_err(|error| format!("{error:#}"));
            assert!(is_right(&result), "{failover:?} after {after} requests: {result:?}");
            if *brokers.requests.lock().unwrap() <= after {
                break;
            }
        }
    }
}

#[tokio::test]
async fn a_retry_does_not_turn_an_error_into_success() {
    let create: Command = |client| {
        Box::pin(async { Ok(client.create_topic(&NewTopic::default(), false).await?.into()) })
    };
    let delete: Command =
        |client| Box::pin(async { client.delete_group("typo").await.map(|()| 0) });
    for (command, code) in [(create, "TOPIC_ALREADY_EXISTS"), (delete, "GROUP_ID_NOT_FOUND")] {
        let is_right = |it: &Result<_, String>| it.as_ref().is_err_and(|it| it.contains(code));
        assert_in_every_failover(true, command, is_right).await;
    }
}

#[tokio::test]
async fn describing_a_group_survives_a_failover() {
    assert_survives_failovers(END - 40, |client| {
        Box::pin(async { Ok(client.describe_group("billing").await?.lag) })
    })
    .await;
}

#[tokio::test]
async fn deleting_a_group_survives_a_failover() {
    assert_survives_failovers(0, |client| {
        Box::pin(async { client.delete_group("billing").await.map(|()| 0) })
    })
    .await;
}

#[tokio::test]
async fn planning_a_reset_survives_a_failover() {
    assert_survives_failovers(END, |client| {
        Box::pin(async {
            let reset = client.plan_reset("billing", "orders", None, Position::Latest).await?;
            Ok(reset.after.values().sum())
        })
    })
    .await;
}

#[tokio::test]
async fn creating_a_topic_survives_a_failover() {
    assert_survives_failovers(1, |client| {
        Box::pin(async { Ok(client.create_topic(&NewTopic::default(), false).await?.into()) })
    })
    .await;
}

#[tokio::test]
async fn the_transaction_commands_survive_a_failover() {
    assert_survives_failovers(7, |client| {
        Box::pin(async { Ok(client.describe_transaction("payments").await?.producer_id) })
    })
    .await;
    assert_survives_failovers(1, |client| {
        Box::pin(async { Ok(client.list_transactions(&[], Vec::new()).await?.len() as i64) })
    })
    .await;
    assert_survives_failovers(1, |client| {
        Box::pin(async { Ok(client.open_transactions(None).await?.len() as i64) })
    })
    .await;
}

#[tokio::test]
async fn a_failover_that_never_ends_fails_at_the_deadline_with_its_cause() {
    let brokers = MockBrokers::start(Failover::Stuck, 0, false).await;
    let mut client = brokers.client(Duration::from_secs(60)).await;
    client.wait_policy = WaitPolicy::new(Duration::from_secs(1), |_| {});
    let error = client.open_transactions(None).await.unwrap_err().to_string();
    assert!(error.ends_with("timed out after 1 s without progress (--timeout)"), "{error}");
}
