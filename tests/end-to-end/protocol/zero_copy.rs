//! Tests that a broker sends records straight from the page cache, and so unchecked, only on request.

use std::fs::File;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::FileExt;

use kafka::messages::FetchRequest;
use kafka::messages::fetch::{FetchPartition, FetchTopic};
use tests::{Cluster, eventually, with_cluster};

use crate::storage::disks::evict;
use crate::support::wire;

pub(crate) const NO_TAIL_CACHE: &str = "janus.log.tail.cache.bytes=0";
/// `janus deploy init` of release 0.5.0 wrote this key, which made brokers skip checks.
pub(crate) const CHECK_EXPIRATION: &str = "janus.fetch.check.expiration.ms";
const VERSION: i16 = 11;

fn produce_lines(cluster: &Cluster, count: usize) -> String {
    let lines: String = (0..count).map(|it| format!("{it:01000}\n")).collect();
    cluster
        .kcat("-P -t orders -X batch.num.messages=30 -X enable.idempotence=true")
        .input(lines.clone())
        .run_successfully();
    lines
}

#[test]
fn consumers_get_every_record_from_regions_that_end_inside_a_batch() {
    with_cluster(&["janus.fetch.zero.copy.enable=true", NO_TAIL_CACHE], |cluster| {
        cluster.create_topic("orders", 1, &["segment.bytes=3000000"]);
        let lines = produce_lines(cluster, 8000);
        let read = cluster.kcat("-C -t orders -e -q -X check.crcs=true").run_successfully();
        assert!(read == lines);
        let read = cluster.janus("consume orders --from-beginning --max 8000");
        assert!(read.run_successfully() == lines);
    });
}

#[test]
fn a_corrupt_record_that_another_program_has_loaded_is_repaired_and_never_served() {
    let expiration = format!("{CHECK_EXPIRATION}=600000");
    let settings = [&expiration, NO_TAIL_CACHE];
    with_cluster(&settings, assert_corruption_is_repaired_and_not_served);
}

pub(crate) fn assert_corruption_is_repaired_and_not_served(cluster: &Cluster) {
    cluster.allow_logged_error("corrupt data in");
    cluster.janus_json(&format!("config set broker default {CHECK_EXPIRATION}=600000"));
    cluster.create_topic("orders", 1, &[]);
    let lines: String = (0..500).map(|it| format!("pay {it:03} {:0990}\n", 0)).collect();
    cluster.kcat("-P -t orders -X batch.num.messages=30").input(&*lines).run_successfully();
    let leader = cluster.wait_for_leader("orders", 0);
    let path = cluster.log_dir(leader).join("orders-0/00000000000000000000.log");
    let intact = std::fs::read(&path).unwrap();
    let position = intact.windows(7).position(|it| it == b"pay 100").unwrap();
    let segment = File::options().write(true).open(&path).unwrap();
    segment.write_all_at(b"pay 900", position as u64).unwrap();
    evict(&segment);
    // As a backup does, load the pages from the disk without the broker's knowledge.
    assert!(std::fs::read(&path).unwrap() != intact);

    let read = cluster.kcat("-C -t orders -e -q -X check.crcs=false").run_successfully();
    assert!(read == lines, "{:?}", read.lines().nth(100).map(|it| &it[..7]));
    eventually("the batch is repaired", || (std::fs::read(&path).ok()? == intact).then_some(()));
    cluster.janus_json(&format!("config unset broker default {CHECK_EXPIRATION}"));
}

/// Sends a Fetch request, and returns once its response has begun to arrive.
fn begin_fetch(address: &str, fetch_offset: i64, partition_max_bytes: i32) -> TcpStream {
    let partition = FetchPartition { fetch_offset, partition_max_bytes, ..Default::default() };
    let topic =
        FetchTopic { topic: "orders".into(), partitions: vec![partition], ..Default::default() };
    let request = FetchRequest { topics: vec![topic], ..Default::default() };
    let mut stream = TcpStream::connect(address).unwrap();
    stream.write_all(&wire::frame(&request, VERSION)).unwrap();
    stream.peek(&mut [0]).unwrap();
    stream
}

/// The response's bytes, and whether all of them have arrived.
fn finish_fetch(mut stream: TcpStream) -> (Vec<u8>, bool) {
    let (mut length, mut response) = ([0; 4], Vec::new());
    stream.read_exact(&mut length).unwrap();
    let length = u32::from_be_bytes(length).into();
    let is_whole =
        stream.take(length).read_to_end(&mut response).is_ok_and(|it| it as u64 == length);
    (response, is_whole)
}

#[test]
fn a_batch_that_changes_on_disk_while_its_response_is_sent_reaches_no_consumer() {
    with_cluster(&[NO_TAIL_CACHE], |cluster| {
        cluster.allow_logged_error("corrupt data in");
        cluster.allow_logged_error("cannot repair");
        cluster.janus_json("topics create orders --partitions 1 --replication-factor 1");
        produce_lines(cluster, 40_000);
        let leader = cluster.wait_for_leader("orders", 0);
        let address =
            format!("127.0.0.1:{}", cluster.status()["brokers"][leader as usize - 1]["port"]);
        let path = cluster.log_dir(leader).join("orders-0/00000000000000000000.log");
        let segment = File::options().read(true).write(true).open(path).unwrap();
        let is_served = |it: &[u8]| it.windows(5).any(|it| it == b"wrong");

        // The sockets hold only the start of such a response while its consumer does not read.
        let (intact, _) = finish_fetch(begin_fetch(&address, 0, 35_000_000));
        let slow = begin_fetch(&address, 0, 35_000_000);
        segment.write_all_at(b"wrong", 30_000_000).unwrap();
        evict(&segment);
        assert!(finish_fetch(slow) == (intact, true));
        for offset in (29_000..30_000).step_by(50) {
            assert!(!is_served(&finish_fetch(begin_fetch(&address, offset, 1 << 20)).0));
        }
    });
}
