//! ACLs, users and quotas. `tests/compatibility/authorization.py` compares every API with Apache
//! Kafka.

mod enforcement;
mod persistence;
mod quotas;

use std::net::TcpStream;
use std::time::Duration;

use kafka::messages::FetchRequest;
use kafka::messages::fetch::{FetchPartition, FetchTopic};
use tests::Cluster;

const SMALL: &str = "--brokers 1 --controllers 1";
const AUTHORIZER: &str =
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
const OPEN_BY_DEFAULT: &str = "allow.everyone.if.no.acl.found=true";
const FETCH_VERSION: i16 = 12;

fn connect(cluster: &Cluster) -> TcpStream {
    let stream = TcpStream::connect(&cluster.bootstrap).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream
}

/// Reads the first partition from its start, without a session.
fn fetch_request(topic: &str) -> FetchRequest {
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    FetchRequest {
        topics: vec![FetchTopic { topic: topic.into(), partitions, ..Default::default() }],
        ..Default::default()
    }
}

fn logs(cluster: &Cluster) -> String {
    cluster.logs().into_iter().map(|(_, log)| log).collect()
}

fn wait_for_log(cluster: &Cluster, text: &str) {
    tests::eventually(text, || logs(cluster).contains(text).then_some(()));
}
