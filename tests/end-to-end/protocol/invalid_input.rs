//! Sends invalid input to every port while a well-behaved load runs.
//!
//! Servers must return the right error or close the connection, stay alive, and keep within their
//! memory bound (`docs/reference/limits.md`). The load must lose no records. Its write gaps and the
//! latencies of one well-behaved client are printed.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kafka::messages::fetch::{FetchPartition, FetchTopic};
use kafka::messages::incremental_alter_configs::{AlterConfigsResource, AlterableConfig};
use kafka::messages::list_offsets::{ListOffsetsPartition, ListOffsetsTopic};
use kafka::messages::produce::{PartitionProduceData, TopicProduceData};
use kafka::messages::{
    ApiVersionsRequest, FetchRequest, IncrementalAlterConfigsRequest, ListOffsetsRequest,
    ProduceRequest,
};
use kafka::{Chunks, ErrorCode, Str};
use records::{BatchBuilder, Codec};
use tests::{Cluster, eventually, print_uncaptured, quick_or_soak, with_cluster};

use crate::support::load::{assert_no_violations, under_load, wait_for_acknowledgements};
use crate::support::wire::{self, call};

const WAIT_TIMEOUT: Duration = Duration::from_secs(60);
/// A Produce version that identifies topics by name.
const PRODUCE_VERSION: i16 = 9;
const FETCH_VERSION: i16 = 11;
const LIST_OFFSETS_VERSION: i16 = 7;
const ALTER_CONFIGS_VERSION: i16 = 1;
/// The config resource type of client metrics subscriptions.
const CLIENT_METRICS: i8 = 16;

/// A broker's peak memory limit in these tests, derived in `docs/reference/limits.md`.
const BROKER_BYTES_MAX: u64 = 704 << 20;
/// How many Fetch requests a slow reader sends on one connection without reading any response.
const UNREAD_FETCHES: usize = 200;
/// The number of connections that each send half a request.
const HALF_REQUESTS: usize = 200;
/// How many connections with a half-sent request the broker must close before the test continues.
/// By then the broker has also read from connections that initially had to wait.
const HALF_REQUESTS_CLOSED: usize = 8;
/// Time between two records of the well-behaved client.
const HONEST_INTERVAL: Duration = Duration::from_millis(5);
/// A decompressed batch size that exceeds the broker's limit.
const BOMB_BYTES: usize = 200 << 20;

/// Every port of every server, with its name.
fn ports(cluster: &Cluster) -> Vec<(String, u16)> {
    let status = cluster.status();
    let port = |endpoint: &str| endpoint.rsplit(':').next().unwrap().parse::<u16>().unwrap();
    let mut ports = Vec::new();
    for it in status["brokers"].as_array().unwrap() {
        let name = format!("broker {}", it["id"]);
        let clients = it["port"].as_u64().unwrap() as u16;
        ports.push((name.clone(), clients));
        // `janus up` puts the inter-broker listener 200 ports above the client listener.
        ports.push((format!("{name} replication"), clients + 200));
        ports.push((format!("{name} metrics"), port(it["metrics"].as_str().unwrap())));
    }
    for it in status["controllers"].as_array().unwrap() {
        let name = format!("controller {}", it["id"]);
        ports.push((name.clone(), port(it["endpoint"].as_str().unwrap())));
        ports.push((format!("{name} metrics"), port(it["metrics"].as_str().unwrap())));
    }
    ports
}

pub(crate) fn pids(cluster: &Cluster) -> Vec<u64> {
    let status = cluster.status();
    let servers = ["brokers", "controllers"].map(|kind| status[kind].as_array().unwrap().clone());
    servers.concat().iter().map(|it| it["pid"].as_u64().expect("it runs")).collect()
}

/// Resident memory of a process, now (`VmRSS`) or at its peak (`VmHWM`).
pub(crate) fn resident_memory(pid: u64, line: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let line = status.lines().find_map(|it| it.strip_prefix(line)?.strip_prefix(':')).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
}

fn broker_resident_bytes(cluster: &Cluster) -> Vec<u64> {
    let resident = |pid| resident_memory(pid, "VmRSS");
    let status = cluster.status();
    let brokers = status["brokers"].as_array().unwrap();
    brokers.iter().map(|it| resident(it["pid"].as_u64().unwrap())).collect()
}

fn assert_memory_is_bounded(cluster: &Cluster, after: &str) {
    let bytes = broker_resident_bytes(cluster);
    let megabytes: Vec<u64> = bytes.iter().map(|it| it >> 20).collect();
    print_uncaptured(format!("  memory of the brokers after {after}: {megabytes:?} MiB"));
    assert!(bytes.iter().all(|it| *it <= BROKER_BYTES_MAX), "{after}: {megabytes:?} MiB");
}

fn connect(port: u16) -> TcpStream {
    let stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    stream
}

/// Sends bytes, and returns what is received until the connection closes or fails.
fn send_and_read_until_closed(port: u16, bytes: &[u8]) -> Vec<u8> {
    let mut stream = connect(port);
    // Ignore write errors: the server may close the connection before everything is sent.
    stream.write_all(bytes).ok();
    stream.shutdown(std::net::Shutdown::Write).ok();
    let mut answer = Vec::new();
    match (&stream).take(1 << 20).read_to_end(&mut answer) {
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
            panic!("port {port} neither answers nor closes")
        }
        _ => answer,
    }
}

fn framed(body: &[u8]) -> Vec<u8> {
    [&(body.len() as u32).to_be_bytes(), body].concat()
}

/// Deterministic pseudo-random bytes.
fn random_bytes(seed: u64, bytes: usize) -> Vec<u8> {
    let mut state = seed | 1;
    let mut next = || {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state as u8
    };
    (0..bytes).map(|_| next()).collect()
}

/// Byte sequences that are not valid requests.
fn garbage() -> Vec<Vec<u8>> {
    let header = |api_key: i16, version: i16| {
        [&api_key.to_be_bytes()[..], &version.to_be_bytes(), &[0, 0, 0, 7, 0xff, 0xff]].concat()
    };
    let metadata_of_many_topics = [&header(3, 1)[..], &i32::MAX.to_be_bytes()].concat();
    let produce_of_many_topics =
        [&header(0, 3)[..], &[0xff, 0xff, 0, 1, 0, 0, 0, 9], &i32::MAX.to_be_bytes()].concat();
    let mut garbage: Vec<Vec<u8>> = (1..=8).map(|seed| random_bytes(seed * 7919, 4096)).collect();
    garbage.extend([
        i32::MAX.to_be_bytes().to_vec(),
        i32::MIN.to_be_bytes().to_vec(),
        (-1i32).to_be_bytes().to_vec(),
        // Half a frame.
        [&1000u32.to_be_bytes()[..], &random_bytes(3, 500)].concat(),
        framed(&[]),
        framed(&[0]),
        framed(&header(999, 0)),
        framed(&header(3, 99)),
        framed(&header(3, -1)),
        framed(&metadata_of_many_topics),
        framed(&produce_of_many_topics),
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(),
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".iter().copied().chain(random_bytes(5, 2000)).collect(),
    ]);
    garbage
}

fn produce(stream: &mut TcpStream, topic: &str, batch: Bytes) -> ErrorCode {
    produce_with_acks(1, stream, topic, batch)
}

fn produce_with_acks(acks: i16, stream: &mut TcpStream, topic: &str, batch: Bytes) -> ErrorCode {
    let data = PartitionProduceData { index: 0, records: Some(Chunks::from(batch)) };
    let topic = TopicProduceData {
        name: Str::from(topic),
        partition_data: vec![data],
        ..Default::default()
    };
    let request = ProduceRequest {
        acks,
        timeout_ms: WAIT_TIMEOUT.as_millis() as i32,
        topic_data: vec![topic],
        transactional_id: None,
    };
    let answer = call(stream, &request, PRODUCE_VERSION);
    answer.responses[0].partition_responses[0].error_code.into()
}

fn batch(codec: Codec, key: Option<&[u8]>, value: &[u8]) -> Vec<u8> {
    let mut batch = BatchBuilder::new(0);
    batch.compression = codec;
    batch.push_next(1_000, key, Some(value));
    batch.build().unwrap().to_vec()
}

/// A batch with a valid CRC whose header contradicts its records.
fn batch_with_false_header(edit: impl Fn(&mut [u8])) -> Bytes {
    let mut bytes = batch(Codec::None, None, b"truth");
    edit(&mut bytes);
    let crc = records::crc32c(&bytes[21..]);
    bytes[17..21].copy_from_slice(&crc.to_be_bytes());
    bytes.into()
}

/// A connection to the leader of partition 0.
fn connect_to_leader(cluster: &Cluster, topic: &str) -> TcpStream {
    connect_to(cluster, cluster.wait_for_leader(topic, 0))
}

fn connect_to(cluster: &Cluster, broker: i64) -> TcpStream {
    connect(client_ports(cluster)[broker as usize - 1])
}

/// The client port of each broker, in broker order.
fn client_ports(cluster: &Cluster) -> Vec<u16> {
    let port = |address: &str| address.rsplit(':').next().unwrap().parse().unwrap();
    cluster.bootstrap.split(',').map(port).collect()
}

/// A well-behaved client that produces one record at a time.
struct WellBehavedClient {
    ends: Arc<AtomicBool>,
    thread: JoinHandle<[Vec<Duration>; 2]>,
}

impl WellBehavedClient {
    fn start(cluster: &Cluster) -> Self {
        let mut brokers = client_ports(cluster).into_iter().cycle();
        let ends = Arc::new(AtomicBool::new(false));
        let asked = ends.clone();
        let thread = std::thread::spawn(move || {
            // Use two batch sizes: the small request is exempt from the broker's request memory
            // limit, and the large one is subject to it.
            let batches =
                [100, 100 << 10].map(|bytes| batch(Codec::None, None, &random_bytes(3, bytes)));
            let mut waited = [Vec::new(), Vec::new()];
            let mut stream = brokers.next().map(connect).expect("there are brokers");
            while !asked.load(Ordering::Relaxed) {
                for (batch, waited) in batches.iter().zip(&mut waited) {
                    let begin = Instant::now();
                    // Try the brokers in turn until one is the leader.
                    loop {
                        match produce_with_acks(-1, &mut stream, "honest", batch.clone().into()) {
                            ErrorCode::None => break,
                            ErrorCode::NotLeaderOrFollower => {
                                stream = brokers.next().map(connect).expect("there are brokers");
                            }
                            error => panic!("an honest client is refused: {error:?}"),
                        }
                    }
                    waited.push(begin.elapsed());
                    std::thread::sleep(HONEST_INTERVAL);
                }
            }
            waited
        });
        Self { ends, thread }
    }

    /// Prints the client's latencies. Panics if any of its records was rejected.
    fn stop_and_report(self, beside: &str) {
        self.ends.store(true, Ordering::Relaxed);
        let waited = self.thread.join().expect("an honest client is served");
        let [small, larger] = waited.map(|mut waited| {
            waited.sort();
            let at = |share: usize| waited[(waited.len() - 1) * share / 100].as_secs_f64() * 1000.0;
            let (median, p99, most) = (at(50), at(99), at(100));
            format!("p50 {median:.1}, p99 {p99:.1}, most {most:.1} ms")
        });
        print_uncaptured(format!("  honest beside {beside}: 100 bytes {small}; 100 KiB {larger}"));
    }
}

fn garbage_gets_no_response(cluster: &Cluster) {
    for (name, port) in ports(cluster) {
        for bytes in garbage() {
            let answer = send_and_read_until_closed(port, &bytes);
            assert!(answer.len() < 64 << 10, "{name} answers {} bytes", answer.len());
        }
    }
}

fn invalid_batches_get_specific_errors(cluster: &Cluster) {
    let mut stream = connect_to_leader(cluster, "plain");
    let mut corrupt = batch(Codec::None, None, b"flip a bit of this");
    *corrupt.last_mut().unwrap() ^= 1;
    assert_eq!(produce(&mut stream, "plain", corrupt.into()), ErrorCode::CorruptMessage);
    // Falsify the record count, the last offset delta, and then the batch length.
    for at in [57..61, 23..27] {
        let lie = batch_with_false_header(|bytes| {
            bytes[at.clone()].copy_from_slice(&1000i32.to_be_bytes())
        });
        let error = produce(&mut stream, "plain", lie);
        assert!(error != ErrorCode::None, "a header that lies at {at:?} was accepted");
    }
    let short =
        batch_with_false_header(|bytes| bytes[8..12].copy_from_slice(&i32::MAX.to_be_bytes()));
    assert!(produce(&mut stream, "plain", short) != ErrorCode::None);
    // Check that the connection is still usable.
    let good = batch(Codec::None, None, b"good").into();
    assert_eq!(produce(&mut stream, "plain", good), ErrorCode::None);
}

fn decompression_bombs_do_not_exhaust_memory(cluster: &Cluster) {
    let bomb: Bytes = batch(Codec::Zstd, Some(b"key"), &vec![0; BOMB_BYTES]).into();
    print_uncaptured(format!(
        "  a batch of {} KiB that unpacks to {} MiB",
        bomb.len() >> 10,
        BOMB_BYTES >> 20
    ));
    let mut stream = connect_to_leader(cluster, "compacted");
    let error = produce(&mut stream, "compacted", bomb.clone());
    assert!(error != ErrorCode::None, "a bomb was accepted by a compacted topic");
    let mut stream = connect_to_leader(cluster, "plain");
    assert_eq!(produce(&mut stream, "plain", bomb), ErrorCode::InvalidRecord);
    let partition =
        ListOffsetsPartition { partition_index: 0, timestamp: 500, ..Default::default() };
    let topic = ListOffsetsTopic { name: Str::from("plain"), partitions: vec![partition] };
    let request = ListOffsetsRequest { replica_id: -1, topics: vec![topic], ..Default::default() };
    let answer = call(&mut stream, &request, LIST_OFFSETS_VERSION);
    assert_eq!(answer.topics[0].partitions.len(), 1);
    assert_memory_is_bounded(cluster, "two bombs");
}

fn a_client_cannot_fetch_as_a_replica(cluster: &Cluster) {
    let mut stream = connect_to_leader(cluster, "plain");
    let request = FetchRequest { replica_id: 2, ..Default::default() };
    let answer = call(&mut stream, &request, FETCH_VERSION);
    assert_eq!(ErrorCode::from(answer.error_code), ErrorCode::ClusterAuthorizationFailed);
    let versions = call(&mut stream, &ApiVersionsRequest::default(), 0);
    assert_eq!(ErrorCode::from(versions.error_code), ErrorCode::None);
}

/// Checks that a config that is too large for ZooKeeper is rejected immediately in both modes,
/// without blocking other metadata changes. The test grows a list config with APPEND, using control
/// characters, which take six bytes each in JSON.
fn oversized_configs_are_rejected(cluster: &Cluster) {
    const SET: i8 = 0;
    const APPEND: i8 = 2;
    let mut stream = connect_to(cluster, 1);
    let mut answer_to = |config_operation: i8, value: String| {
        let config = AlterableConfig {
            name: "match".into(),
            config_operation,
            value: Some(value.as_str().into()),
        };
        let resource = AlterConfigsResource {
            resource_type: CLIENT_METRICS,
            resource_name: "subscription".into(),
            configs: vec![config],
        };
        let request =
            IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
        let answer = call(&mut stream, &request, ALTER_CONFIGS_VERSION);
        ErrorCode::from(answer.responses[0].error_code)
    };
    let long = |number: usize| format!("client_id={number}{}", "\u{1}".repeat(30_000));
    assert_eq!(answer_to(SET, long(0)), ErrorCode::None);
    let refused = (1..10).map(|number| answer_to(APPEND, long(number))).find(|it| it.code() != 0);
    // Expect INVALID_REQUEST, which Kafka returns for an oversized config of any resource except
    // topics and groups.
    assert_eq!(refused, Some(ErrorCode::InvalidRequest));
    assert_eq!(answer_to(SET, "client_id=.*".into()), ErrorCode::None);
}

/// Connections that repeatedly fetch megabytes and never read the responses.
fn slow_readers_cost_little(cluster: &Cluster) {
    let big = batch(Codec::None, None, &random_bytes(11, 512 << 10));
    let mut stream = connect_to_leader(cluster, "plain");
    for _ in 0..16 {
        assert_eq!(produce(&mut stream, "plain", big.clone().into()), ErrorCode::None);
    }
    let partition = FetchPartition {
        partition: 0,
        fetch_offset: 0,
        partition_max_bytes: 8 << 20,
        current_leader_epoch: -1,
        ..Default::default()
    };
    let topic =
        FetchTopic { topic: Str::from("plain"), partitions: vec![partition], ..Default::default() };
    let request = FetchRequest { session_epoch: -1, topics: vec![topic], ..Default::default() };
    let frame = wire::frame(&request, FETCH_VERSION);
    let readers: Vec<TcpStream> = (0..4)
        .map(|_| {
            let mut reader = connect_to_leader(cluster, "plain");
            reader.set_nonblocking(true).unwrap();
            for _ in 0..UNREAD_FETCHES {
                // Stop sending when the socket buffer is full, because the broker has stopped
                // reading.
                if reader.write_all(&frame).is_err() {
                    break;
                }
            }
            reader
        })
        .collect();
    // Check that the broker still serves other connections while the slow readers are connected.
    let good = batch(Codec::None, None, b"beside slow readers").into();
    assert_eq!(produce(&mut stream, "plain", good), ErrorCode::None);
    assert_memory_is_bounded(cluster, "readers that never read");
    drop(readers);
}

/// A connection that announces a request, sends half of it, and then nothing more.
struct HalfSentRequest {
    stream: TcpStream,
    unsent: usize,
    closed: bool,
}

impl HalfSentRequest {
    fn begin(mut stream: TcpStream, bytes: usize) -> Self {
        stream.write_all(&(bytes as u32).to_be_bytes()).unwrap();
        stream.set_nonblocking(true).unwrap();
        Self { stream, unsent: bytes / 2, closed: false }
    }

    /// Sends as much as the broker accepts, and checks whether it has closed the connection.
    fn send_more(&mut self, chunk: &[u8]) {
        let blocked = |error: &std::io::Error| error.kind() == ErrorKind::WouldBlock;
        while self.unsent > 0 && !self.closed {
            match self.stream.write(&chunk[..chunk.len().min(self.unsent)]) {
                Ok(bytes) => self.unsent -= bytes,
                Err(error) if blocked(&error) => break,
                Err(_) => self.closed = true,
            }
        }
        self.closed |= match self.stream.read(&mut [0]) {
            Ok(_) => true,
            Err(error) => !blocked(&error),
        };
    }
}

/// Opens many connections to the broker that the well-behaved client uses. Each sends half of a
/// request with one of these `sizes`.
fn check_half_sent_requests(cluster: &Cluster, what: &str, sizes: &[usize]) {
    let leader = cluster.wait_for_leader("honest", 0);
    let status = cluster.status();
    let brokers = status["brokers"].as_array().unwrap();
    let pid = brokers.iter().find(|it| it["id"].as_i64() == Some(leader)).unwrap()["pid"].clone();
    let pid = pid.as_u64().unwrap();
    let mut requests: Vec<HalfSentRequest> = (0..HALF_REQUESTS)
        .map(|at| HalfSentRequest::begin(connect_to(cluster, leader), sizes[at % sizes.len()]))
        .collect();
    let chunk = random_bytes(13, 256 << 10);
    let mut most = 0;
    eventually("those that come slowly make room for others", || {
        requests.iter_mut().for_each(|request| request.send_more(&chunk));
        most = most.max(resident_memory(pid, "VmRSS"));
        let closed = requests.iter().filter(|request| request.closed).count();
        (closed >= HALF_REQUESTS_CLOSED).then_some(())
    });
    let announced: usize = (0..HALF_REQUESTS).map(|at| sizes[at % sizes.len()]).sum();
    print_uncaptured(format!(
        "  {HALF_REQUESTS} {what} announce {} MiB; the broker takes {} MiB at most",
        announced >> 20,
        most >> 20
    ));
    assert!(most <= BROKER_BYTES_MAX, "{what}: {} MiB", most >> 20);
    drop(requests);
    // An oversized request that is sent in full must still get MESSAGE_TOO_LARGE.
    for bytes in [3 << 20, 64 << 20] {
        let large: Bytes = batch(Codec::None, None, &vec![0; bytes]).into();
        eventually("the leader answers a large request", || {
            let mut stream = connect_to_leader(cluster, "honest");
            match produce(&mut stream, "honest", large.clone()) {
                ErrorCode::MessageTooLarge => Some(()),
                ErrorCode::NotLeaderOrFollower => None,
                error => panic!("{bytes} bytes: {error:?}"),
            }
        });
    }
}

fn large_half_sent_requests_take_bounded_memory(cluster: &Cluster) {
    check_half_sent_requests(
        cluster,
        "half-sent large requests",
        &[16 << 20, 32 << 20, 48 << 20, 64 << 20],
    );
}

fn ordinary_half_sent_requests_take_bounded_memory(cluster: &Cluster) {
    check_half_sent_requests(cluster, "half-sent requests", &[3 << 19]);
}

fn idle_connections_cost_little(cluster: &Cluster) {
    let status = cluster.status();
    let port = status["brokers"][0]["port"].as_u64().unwrap() as u16;
    let before = broker_resident_bytes(cluster)[0];
    let idle: Vec<TcpStream> = (0..quick_or_soak(1_000, 10_000))
        .map(|_| {
            let mut stream = connect(port);
            // Send half of a length prefix, so that the broker starts reading a request.
            stream.write_all(&[0, 0]).unwrap();
            stream
        })
        .collect();
    let versions = call(&mut connect(port), &ApiVersionsRequest::default(), 0);
    assert_eq!(ErrorCode::from(versions.error_code), ErrorCode::None);
    let after = broker_resident_bytes(cluster)[0];
    let each = after.saturating_sub(before) / idle.len() as u64;
    print_uncaptured(format!("  {} idle connections take {each} bytes each", idle.len()));
    assert_memory_is_bounded(cluster, "idle connections");
}

/// Requests of various sizes whose total is many times `queued.max.request.bytes`.
#[test]
fn requests_that_do_not_fit_together_are_served_one_after_another() {
    with_cluster(&["queued.max.request.bytes=4194304"], |cluster| {
        cluster.create_topic("plain", 1, &[]);
        // A single request of the last size exceeds `queued.max.request.bytes`.
        let sizes = [100, 100 << 10, 900 << 10, 1_900 << 10, 3 << 20, 20 << 20];
        let report_of_load = under_load(cluster, |_| {
            std::thread::scope(|scope| {
                for bytes in sizes.into_iter().cycle().take(quick_or_soak(2, 4) * sizes.len()) {
                    let mut stream = connect_to_leader(cluster, "plain");
                    scope.spawn(move || {
                        let batch: Bytes = batch(Codec::None, None, &random_bytes(5, bytes)).into();
                        for _ in 0..quick_or_soak(2, 8) {
                            let expected = match bytes {
                                ..1_000_000 => ErrorCode::None,
                                _ => ErrorCode::MessageTooLarge,
                            };
                            let error = produce_with_acks(-1, &mut stream, "plain", batch.clone());
                            assert_eq!(error, expected, "{bytes} bytes");
                        }
                    });
                }
            });
        });
        assert_no_violations(&report_of_load);
        assert_memory_is_bounded(cluster, "more than there is room for");
    });
}

#[test]
fn bad_input_is_rejected_without_affecting_other_clients() {
    with_cluster(&[], |cluster| {
        cluster.create_topic("plain", 1, &[]);
        cluster.create_topic("compacted", 1, &["cleanup.policy=compact"]);
        cluster.create_topic("honest", 1, &[]);
        let before = pids(cluster);
        let report_of_load = under_load(cluster, |load| {
            for (name, hostile) in [
                ("nobody", (|_| {}) as fn(&Cluster)),
                ("garbage on every port", garbage_gets_no_response),
                ("bad batches", invalid_batches_get_specific_errors),
                ("forged replicas", a_client_cannot_fetch_as_a_replica),
                ("bombs", decompression_bombs_do_not_exhaust_memory),
                ("oversized configurations", oversized_configs_are_rejected),
                ("slow readers", slow_readers_cost_little),
                ("large half requests", large_half_sent_requests_take_bounded_memory),
                ("half requests", ordinary_half_sent_requests_take_bounded_memory),
                ("idle connections", idle_connections_cost_little),
            ] {
                let honest = WellBehavedClient::start(cluster);
                load.start_phase(name);
                hostile(cluster);
                wait_for_acknowledgements(load);
                honest.stop_and_report(name);
            }
        });
        assert_no_violations(&report_of_load);
        assert_eq!(pids(cluster), before, "no server died");
        let most: Vec<u64> =
            before.iter().map(|pid| resident_memory(*pid, "VmHWM") >> 20).collect();
        print_uncaptured(format!("  memory of brokers and controllers at its most: {most:?} MiB"));
    });
}
