//! A connection keeps a session between sessionless Fetch requests, which no client may notice.

use std::net::TcpStream;

use kafka::Chunks;
use kafka::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka::messages::fetch::{FetchPartition, FetchTopic};
use kafka::messages::produce::{PartitionProduceData, TopicProduceData};
use kafka::messages::{DeleteRecordsRequest, FetchRequest, ProduceRequest};
use records::BatchBuilder;
use tests::{Cluster, eventually};

use crate::support::wire::call;

const TOPIC: &str = "kept-session";
const PARTITIONS: i32 = 12;

/// A Fetch request that includes partitions led by other brokers, and one that does not exist.
fn fetch_request(step: i32) -> FetchRequest {
    let named = (0..=PARTITIONS).map(|it| (it + step) % (PARTITIONS + 1));
    let partitions = named.filter(|it| (it + step) % 7 > 0).map(|partition| FetchPartition {
        partition,
        fetch_offset: i64::from((partition + step / 20) % 3),
        partition_max_bytes: 1 << 20,
        ..Default::default()
    });
    FetchRequest {
        replica_id: -1,
        max_bytes: if step % 5 == 0 { 1 } else { 1 << 20 },
        isolation_level: i8::from(step % 40 >= 30),
        topics: vec![FetchTopic {
            topic: TOPIC.into(),
            partitions: partitions.collect(),
            ..Default::default()
        }],
        ..Default::default()
    }
}

pub(crate) fn a_kept_session_responds_like_a_new_connection(cluster: &Cluster) {
    cluster.create_topic(TOPIC, PARTITIONS as _, &[]);
    let connect = || TcpStream::connect(cluster.bootstrap.split(',').next().unwrap()).unwrap();
    let (mut kept, mut writer, mut with_records) = (connect(), connect(), 0);
    for step in 0..120 {
        let index = step * 5 % PARTITIONS;
        if step % 11 == 10 {
            let partitions = vec![DeleteRecordsPartition { partition_index: index, offset: 1 }];
            let topics = vec![DeleteRecordsTopic { name: TOPIC.into(), partitions }];
            call(&mut writer, &DeleteRecordsRequest { topics, timeout_ms: 30_000 }, 2);
        } else if step % 4 < 3 {
            let mut batch = BatchBuilder::new(0);
            batch.push_next(util::clock::now_ms(), None, Some(b"value"));
            let records = Some(Chunks::from(batch.build().unwrap()));
            let partition_data = vec![PartitionProduceData { index, records }];
            let topic_data =
                vec![TopicProduceData { name: TOPIC.into(), partition_data, ..Default::default() }];
            call(
                &mut writer,
                &ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() },
                11,
            );
        }
        let request = fetch_request(step);
        // The partitions may still be changing, as while their first leaders open their logs.
        let (response, expected) = eventually("two equal responses on new connections", || {
            let before = call(&mut connect(), &request, 12);
            let response = call(&mut kept, &request, 12);
            (call(&mut connect(), &request, 12) == before).then_some((response, before))
        });
        assert_eq!(response, expected, "step {step}");
        let partitions = response.responses.iter().flat_map(|it| &it.partitions);
        with_records +=
            partitions.filter(|it| it.records.as_ref().is_some_and(|it| !it.is_empty())).count();
    }
    assert!(with_records > 50, "{with_records}");
}
