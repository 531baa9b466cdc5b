//! Tests zombie servers, which are paused until they have been replaced, and then resume without
//! knowing it.
//!
//! Requests are sent while the server is paused, so that it handles them before it learns of its
//! replacement.

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use bytes::Bytes;
use grpc::SubmitRequest;
use grpc::auth::{Credentials, Role, Secret};
use grpc::client::ControllerClient;
use kafka::messages::ProduceRequest;
use kafka::messages::produce::{PartitionProduceData, TopicProduceData};
use kafka::{Chunks, ErrorCode, Str};
use metadata::control::TopicSelector;
use metadata::{Command, codec};
use records::BatchBuilder;
use tests::{Cluster, SHORT_TIMEOUTS, with_cluster};
use tokio::runtime::Runtime;

use crate::support::wire;

/// A Produce version that identifies topics by name.
const PRODUCE_VERSION: i16 = 9;
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A Produce request for partition 0 with `acks=1`.
pub(crate) fn single_record_request(topic: &str, value: &[u8]) -> Bytes {
    let mut batch = BatchBuilder::new(0);
    batch.push_next(1, None, Some(value));
    let partition =
        PartitionProduceData { index: 0, records: Some(Chunks::from(batch.build().unwrap())) };
    let topic = TopicProduceData {
        name: Str::from(topic),
        partition_data: vec![partition],
        ..Default::default()
    };
    let request =
        ProduceRequest { acks: 1, timeout_ms: 1000, topic_data: vec![topic], ..Default::default() };
    wire::frame(&request, PRODUCE_VERSION)
}

pub(crate) fn read_produce_error(stream: &mut TcpStream) -> ErrorCode {
    let answer = wire::read_response::<ProduceRequest>(stream, PRODUCE_VERSION);
    answer.responses[0].partition_responses[0].error_code.into()
}

#[test]
fn a_leader_that_was_replaced_acknowledges_nothing_when_it_resumes() {
    with_cluster(&[SHORT_TIMEOUTS], |cluster| {
        // The records have timestamps from 1970, so disable retention.
        cluster.create_topic("orders", 1, &["retention.ms=-1"]);
        let leader = cluster.wait_for_leader("orders", 0);
        let broker = &cluster.status()["brokers"][leader as usize - 1];
        let port = broker["port"].as_u64().unwrap() as u16;
        let mut connections: Vec<TcpStream> =
            (0..8).map(|_| TcpStream::connect(("127.0.0.1", port)).unwrap()).collect();

        // Check that the request is valid: the leader acknowledges it before the pause.
        connections[0].set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        connections[0].write_all(&single_record_request("orders", b"before")).unwrap();
        assert_eq!(read_produce_error(&mut connections[0]), ErrorCode::None);

        cluster.janus_json(&format!("pause broker {leader}"));
        cluster.wait_for_status("the leader is replaced", |status| {
            status["brokers"][leader as usize - 1]["leaders"] == 0 && status["offline"] == 0
        });
        for connection in &mut connections {
            connection.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
            connection.write_all(&single_record_request("orders", b"zombie")).unwrap();
        }
        cluster.janus_json(&format!("resume broker {leader}"));
        for connection in &mut connections {
            assert_ne!(
                read_produce_error(connection),
                ErrorCode::None,
                "a zombie acknowledged a record"
            );
        }
        cluster.wait_until_in_sync();
        let read = cluster.kcat("-C -t orders -o beginning -e -q").run_successfully();
        assert_eq!(read, "before\n");
    });
}

#[test]
fn a_controller_that_was_replaced_commits_nothing_when_it_resumes() {
    with_cluster(&[SHORT_TIMEOUTS], |cluster| {
        cluster.create_topic("orders", 1, &[]);
        let runtime = Runtime::new().unwrap();
        let (status, active) = (cluster.status(), cluster.wait_for_active_controller());
        let mut client = connect_to(cluster, active, &runtime);

        cluster.janus_json(&format!("pause controller {active}"));
        cluster.wait_for_status("the controller is replaced", |status| {
            status["controller"]["id"].is_i64() && status["controller"]["id"] != active
        });
        let delete = Command::DeleteTopic { topic: TopicSelector::Name("orders".into()) };
        let mut request = tonic::Request::new(SubmitRequest {
            cluster_id: status["cluster_id"].as_str().unwrap().into(),
            commands: vec![codec::encode_command(&delete).into()],
            principal: "test".into(),
            ..Default::default()
        });
        request.set_timeout(WAIT_TIMEOUT);
        let submitted = runtime.spawn(async move { client.submit(request).await });
        cluster.janus_json(&format!("resume controller {active}"));
        let answer = runtime.block_on(submitted).unwrap();
        let refused = answer.map_or(true, |answer| answer.into_inner().not_active.is_some());
        assert!(refused, "a zombie decided something");
        let topics = cluster.janus_json("topics list").to_string();
        assert!(topics.contains("orders"), "{topics}");
    });
}

/// Connects to a controller. Call it before that controller is paused.
fn connect_to(cluster: &Cluster, controller: i64, runtime: &Runtime) -> ControllerClient {
    let status = cluster.status();
    let controllers = status["controllers"].as_array().unwrap();
    let it = controllers.iter().find(|it| it["id"] == controller).unwrap();
    let secret = Secret::read(&cluster.data_dir().join("secret")).unwrap();
    let cluster_id = status["cluster_id"].as_str().unwrap();
    let credentials = Credentials::new(Some(&secret), cluster_id, Role::Tool, -1);
    let endpoint = it["endpoint"].as_str().unwrap();
    runtime.block_on(grpc::client::connect(endpoint, WAIT_TIMEOUT, credentials)).unwrap()
}
