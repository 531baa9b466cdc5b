//! Consumers fetch from the follower in their rack (KIP-392).

use std::io::Write;
use std::net::TcpStream;
use std::time::Duration;

use kafka::ErrorCode;
use kafka::messages::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use tests::{eventually, with_cluster};

use crate::support::wire::{frame, read_response};

const VERSION: i16 = 12;
const SETTINGS: [&str; 2] = [
    "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector",
    "transaction.state.log.num.partitions=1",
];

fn send_fetch(broker: &mut TcpStream, rack: &str, fetch_offset: i64) {
    let partition =
        FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() };
    let topic =
        FetchTopic { topic: "orders".into(), partitions: vec![partition], ..Default::default() };
    // `max_wait_ms` exceeds the socket timeout, so the test fails unless the fetch is woken.
    let request = FetchRequest {
        max_wait_ms: 600_000,
        min_bytes: 1,
        isolation_level: 1,
        rack_id: rack.into(),
        topics: vec![topic],
        ..Default::default()
    };
    broker.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    broker.write_all(&frame(&request, VERSION)).unwrap();
}

fn read_fetch_response(broker: &mut TcpStream) -> PartitionData {
    read_response::<FetchRequest>(broker, VERSION).responses.remove(0).partitions.remove(0)
}

#[test]
fn a_consumer_is_redirected_to_its_rack_and_reads_committed_records_there() {
    with_cluster(&SETTINGS, |cluster| {
        cluster.create_topic("orders", 1, &[]);
        let leader = cluster.wait_for_leader("orders", 0);
        let follower = leader % 3 + 1;
        let connect = |id: i64| {
            TcpStream::connect(cluster.bootstrap.split(',').nth(id as usize - 1).unwrap()).unwrap()
        };
        let fetch = |id, rack, offset| {
            let broker = &mut connect(id);
            send_fetch(broker, rack, offset);
            read_fetch_response(broker)
        };
        cluster.janus("produce orders --transactional writer").input("first\n").run_successfully();
        let path = cluster.data_dir().join(format!("broker-{follower}/server.properties"));
        std::fs::write(&path, std::fs::read_to_string(&path).unwrap() + "\nbroker.rack=east\n")
            .unwrap();
        cluster.janus_json(&format!("restart broker {follower}"));
        let redirect = eventually("the leader redirects", || {
            Some(fetch(leader, "east", 0)).filter(|it| it.preferred_read_replica >= 0)
        });
        assert_eq!(
            (redirect.preferred_read_replica.into(), redirect.records.unwrap().len()),
            (follower, 0)
        );
        assert_eq!(fetch(leader, "west", 0).preferred_read_replica, -1);
        cluster.wait_for_metadata();
        assert_eq!(fetch(follower, "east", 99).error_code, ErrorCode::NotLeaderOrFollower.code());

        let waiting = &mut connect(follower);
        send_fetch(waiting, "east", 2);
        let mut producer = cluster.janus("produce orders --transactional writer").start();
        producer.write_stdin(b"aborted\n");
        let open = eventually("the follower has the record", || {
            Some(fetch(follower, "east", 0)).filter(|it| it.high_watermark == 3)
        });
        assert_eq!(open.last_stable_offset, 2);
        producer.interrupt();
        let woken = read_fetch_response(waiting);
        assert_eq!(
            (woken.last_stable_offset, woken.aborted_transactions.unwrap()[0].first_offset),
            (4, 2)
        );

        cluster.janus("produce orders").input("last\n").run_successfully();
        let read = cluster
            .kcat("-C -t orders -o beginning -c 2 -X client.rack=east -d fetch,topic")
            .run()
            .assert_success();
        assert_eq!(read.stdout, "first\nlast\n");
        assert!(
            read.stderr.contains(&format!("migrating from broker {leader} to {follower}")),
            "{read}"
        );
    });
}
