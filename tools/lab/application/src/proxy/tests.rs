//! Tests the recording proxy between a scripted client and a scripted broker.

use kafka::ApiKey;
use kafka::messages::offset_commit::OffsetCommitRequestTopic;
use kafka::messages::produce::{
    NodeEndpoint, PartitionProduceData, PartitionProduceResponse, TopicProduceData,
    TopicProduceResponse,
};
use kafka::messages::{OffsetCommitRequest, ProduceRequest, ProduceResponse};

use super::*;
use crate::event::{Event, Expectations};

const VERSION: i16 = 10;

/// A client and a scripted broker, with the proxy between them.
struct ProxyFixture {
    proxy: Proxy,
    client: TcpStream,
    broker: TcpStream,
}

async fn read_frame(stream: &mut TcpStream) -> Option<Bytes> {
    FrameReader { from: stream.split().0, buffer: BytesMut::new() }.next().await.ok().flatten()
}

impl ProxyFixture {
    async fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let brokers = BTreeMap::from([(1, listener.local_addr().unwrap().to_string())]);
        let proxy =
            Proxy::start(&brokers, 1, 0, Recording::start(Expectations::default())).await.unwrap();
        let client = TcpStream::connect(proxy.bootstrap(0)).await.unwrap();
        Self { proxy, client, broker: listener.accept().await.unwrap().0 }
    }

    async fn produce(&mut self, error_code: i16) -> Option<ProduceResponse> {
        let mut batch = records::BatchBuilder::new(0);
        batch.push_next(5, None, Some(b"value"));
        let partition_data =
            vec![PartitionProduceData { index: 0, records: Some(batch.build().unwrap().into()) }];
        let topic_data =
            vec![TopicProduceData { name: "t".into(), partition_data, ..Default::default() }];
        let request = ProduceRequest { acks: -1, topic_data, ..Default::default() };
        let frame = kafka::encode_request(1, None, &request, VERSION).unwrap().to_bytes();
        self.client.write_all(&frame).await.unwrap();
        assert_eq!(read_frame(&mut self.broker).await, Some(frame));

        let partition_responses =
            vec![PartitionProduceResponse { error_code, base_offset: 9, ..Default::default() }];
        let response = ProduceResponse {
            responses: vec![TopicProduceResponse {
                name: "t".into(),
                partition_responses,
                ..Default::default()
            }],
            node_endpoints: vec![NodeEndpoint {
                node_id: 1,
                host: "broker".into(),
                port: 1,
                rack: None,
            }],
            ..Default::default()
        };
        let frame = kafka::encode_response(1, &response, VERSION).unwrap().to_bytes();
        self.broker.write_all(&frame).await.unwrap();
        let frame = read_frame(&mut self.client).await?;
        Some(kafka::decode_response::<ProduceRequest>(frame.slice(4..), 1, VERSION).unwrap())
    }

    async fn close_and_take_events(self) -> Vec<Event> {
        let recording = self.proxy.instances[0].recording.clone();
        self.proxy.close().await;
        recording.finish().entries.into_iter().map(|it| it.event).collect()
    }
}

#[tokio::test]
async fn a_new_leader_in_a_response_has_the_address_of_the_proxy() {
    let mut wired = ProxyFixture::new().await;
    let NodeEndpoint { host, port, .. } = wired.produce(6).await.unwrap().node_endpoints.remove(0);
    assert_eq!(format!("{host}:{port}"), wired.proxy.bootstrap(0));
}

#[tokio::test]
async fn only_a_successful_response_is_dropped_and_it_is_not_recorded_as_an_ack() {
    let mut wired = ProxyFixture::new().await;
    let aim =
        |topic: &str| Aim { side: Side::After, api: ApiKey::Produce, topic: Some(topic.into()) };
    assert_eq!(wired.proxy.intercept(aim("t")).wait(Duration::ZERO).await, None);
    let _other_topic = wired.proxy.intercept(aim("u"));
    assert!(wired.produce(0).await.is_some());
    let mut interception = wired.proxy.intercept(aim("t"));
    let dropped = tokio::spawn(async move { interception.wait(Duration::MAX).await });
    assert!(wired.produce(6).await.is_some());
    assert!(wired.produce(0).await.is_none());
    assert_eq!(dropped.await.unwrap(), Some(Route { instance: 0, broker: 1 }));
    let outcomes =
        wired.close_and_take_events().await.into_iter().filter_map(|event| match event {
            Event::Produce(batch) => Some((batch.error_code, batch.offset)),
            _ => None,
        });
    assert_eq!(Vec::from_iter(outcomes), [(Some(0), Some(9)), (Some(6), None), (None, None)]);
}

#[tokio::test]
async fn a_held_commit_reaches_the_broker_and_the_history_only_if_it_is_released() {
    for is_released in [false, true] {
        let mut wired = ProxyFixture::new().await;
        let aim = Aim { side: Side::Before, api: ApiKey::OffsetCommit, topic: None };
        let mut interception = wired.proxy.intercept(aim);
        let topic = OffsetCommitRequestTopic {
            name: "t".into(),
            partitions: vec![Default::default()],
            ..Default::default()
        };
        let request = OffsetCommitRequest { topics: vec![topic], ..Default::default() };
        let frame = kafka::encode_request(1, None, &request, 8).unwrap().to_bytes();
        wired.client.write_all(&frame).await.unwrap();
        assert_eq!(interception.wait(Duration::MAX).await, Some(Route { instance: 0, broker: 1 }));
        if is_released {
            interception.release()
        } else {
            drop(interception)
        }
        assert_eq!(read_frame(&mut wired.broker).await, is_released.then_some(frame));
        let events = wired.close_and_take_events().await;
        assert_eq!(events.iter().any(|it| matches!(it, Event::Commit { .. })), is_released);
    }
}

#[tokio::test]
async fn a_tls_client_is_disconnected_and_the_recorded_reason_explains_the_fix() {
    let mut wired = ProxyFixture::new().await;
    wired.client.write_all(&[0x16, 3, 1, 2, 0]).await.unwrap();
    assert_eq!(read_frame(&mut wired.client).await, None);
    let events = wired.close_and_take_events().await;
    assert!(matches!(&events[0], Event::Incomplete { reason } if reason.contains("PLAINTEXT")));
}
