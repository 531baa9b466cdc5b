//! Tests the error codes that tell a client whether a partition is on another broker or does not
//! exist. `make run NAME=differential` compares many more codes with Apache Kafka's, but only on one broker
//! and without automatic topic creation.

use std::net::TcpStream;

use kafka::ErrorCode;
use kafka::messages::fetch::{FetchPartition, FetchTopic};
use kafka::messages::metadata::{MetadataRequestTopic, MetadataResponseTopic};
use kafka::messages::{DeleteTopicsRequest, FetchRequest, MetadataRequest};
use tests::with_cluster;

use crate::support::wire::call;

fn describe(broker: &mut TcpStream, topic: &MetadataRequestTopic) -> MetadataResponseTopic {
    let request = MetadataRequest { topics: Some(vec![topic.clone(); 2]), ..Default::default() };
    let mut topics = call(broker, &request, 12).topics;
    assert_eq!(topics.len(), 1, "a repeated topic is described once");
    topics.remove(0)
}

#[test]
fn unknown_and_non_local_partitions_get_different_error_codes() {
    with_cluster(&["default.replication.factor=1", "min.insync.replicas=1"], |cluster| {
        let addresses: Vec<&str> = cluster.bootstrap.split(',').collect();
        let connect =
            |index: usize| TcpStream::connect(addresses[index % addresses.len()]).unwrap();
        let by_name = MetadataRequestTopic { name: Some("orders".into()), ..Default::default() };
        let created = describe(&mut connect(0), &by_name);
        let topic_id = created.topic_id;
        cluster.wait_for_metadata();
        // Connect to a broker other than the leader. `connect` takes a 0-based index and broker ids
        // start at 1, so the leader's id selects the next broker.
        let other = &mut connect(created.partitions[0].leader_id as usize);

        let partitions =
            [0, 99].map(|partition| FetchPartition { partition, ..Default::default() });
        let topic = FetchTopic { topic: "orders".into(), topic_id, partitions: partitions.into() };
        let fetch = FetchRequest { topics: vec![topic], ..Default::default() };
        for version in [11, 16] {
            let partitions = call(other, &fetch, version).responses.remove(0).partitions;
            let codes: Vec<ErrorCode> = partitions.iter().map(|it| it.error_code.into()).collect();
            assert_eq!(codes, [ErrorCode::NotLeaderOrFollower, ErrorCode::UnknownTopicOrPartition]);
        }

        let by_id = MetadataRequestTopic { topic_id, name: Some("".into()) };
        assert_eq!(describe(other, &by_id).name, by_name.name);

        let topic_names = vec!["orders".into()];
        let delete = DeleteTopicsRequest { topic_names, timeout_ms: 30_000, ..Default::default() };
        assert_eq!(call(other, &delete, 4).responses[0].error_code, 0);
        cluster.wait_for_metadata();
        let codes = [(); 2].map(|()| ErrorCode::from(describe(other, &by_name).error_code));
        assert_eq!(codes, [ErrorCode::UnknownTopicOrPartition, ErrorCode::None]);
    });
}
