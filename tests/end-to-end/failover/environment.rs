//! Servers in a faulty environment: stale and slow DNS, a low open file limit, log directories
//! that Janus cannot use, and missing controllers.

use std::fs::{self, File};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use kafka::Chunks;
use kafka::messages::produce::{PartitionProduceData, TopicProduceData};
use kafka::messages::{ApiVersionsRequest, MetadataRequest, ProduceRequest};
use records::BatchBuilder;
use rustix::fs::{FlockOperation, fcntl_lock};
use tests::{Cluster, Mode, Program, binaries, eventually, janus, with_cluster, with_cluster_in};

use crate::support::preload;
use crate::support::wire::call;

/// A message in format v1 without a key, with the value `old`.
const V1_MESSAGE: &[u8] = b"\0\0\0\0\0\0\0\0\0\0\0\x19\x98\x0f\xaa\x1f\x01\0\0\0\0\0\0\0\0\0\xff\xff\xff\xff\0\0\0\x03old";

/// Host names under `.test`, for the programs that are started through [`FakeDns::apply_to`].
struct FakeDns {
    directory: PathBuf,
    library: String,
}

impl FakeDns {
    fn new(cluster: &Cluster) -> Self {
        let directory = cluster.scratch_dir().to_owned();
        Self { library: preload::compile("test_dns", "", &directory), directory }
    }

    fn apply_to(&self, program: Program) -> Program {
        let directory = self.directory.to_str().unwrap();
        program.env("LD_PRELOAD", &self.library).env("TEST_DNS", directory)
    }

    fn set(&self, name: &str, address: &str) {
        fs::write(self.directory.join(name), address).unwrap();
    }

    fn make_lookup_hang(&self, name: &str) {
        fs::remove_file(self.directory.join(name)).unwrap();
    }
}

fn properties_path(cluster: &Cluster, server: &str) -> PathBuf {
    cluster.data_dir().join(server).join("server.properties")
}

fn set_server_property(cluster: &Cluster, server: &str, key: &str, value: &str) {
    let path = properties_path(cluster, server);
    let text = config::set_in_text(&fs::read_to_string(&path).unwrap(), key, value);
    fs::write(path, text).unwrap();
}

/// The port on which a server listens for other servers.
fn internal_port(cluster: &Cluster, server: &str) -> u16 {
    let text = fs::read_to_string(properties_path(cluster, server)).unwrap();
    let listeners = text.lines().find(|line| line.starts_with("listeners=")).unwrap();
    listeners.rsplit(':').next().unwrap().parse().unwrap()
}

/// Forwards connections from `127.0.0.2:from` to `127.0.0.1:to`.
fn spawn_port_forwarder(from: u16, to: u16) {
    let listener = TcpListener::bind(("127.0.0.2", from)).unwrap();
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect(("127.0.0.1", to)) else { return };
            let back = (server.try_clone().unwrap(), client.try_clone().unwrap());
            for (mut source, mut target) in [(client, server), back] {
                std::thread::spawn(move || {
                    std::io::copy(&mut source, &mut target).ok();
                    target.shutdown(Shutdown::Both).ok();
                });
            }
        }
    });
}

fn wait_for_log(cluster: &Cluster, server: &str, text: &str) {
    let is_logged =
        || cluster.logs().iter().any(|(name, log)| name == server && log.contains(text));
    eventually(&format!("{server} logs '{text}'"), || is_logged().then_some(()));
}

#[test]
fn a_follower_leaves_the_wrong_broker_and_resolves_the_name_again() {
    with_cluster(&[], |cluster| {
        cluster.create_topic("events", 3, &[]);
        cluster.janus_json("stop broker 3");
        let [first, second] = ["broker-1", "broker-2"].map(|it| internal_port(cluster, it));
        spawn_port_forwarder(first, second);
        spawn_port_forwarder(second, first);
        let map = format!("1=peer.test:{first},2=peer.test:{second}");
        set_server_property(cluster, "broker-3", "janus.peer.address.map", &map);
        let dns = FakeDns::new(cluster);
        dns.set("peer.test", "127.0.0.2");
        dns.apply_to(cluster.janus("start broker 3")).run_successfully();
        wait_for_log(cluster, "broker-3", "leads to the wrong broker");
        dns.set("peer.test", "127.0.0.1");
        cluster.wait_until_in_sync();
    });
}

#[test]
fn failovers_do_not_depend_on_dns() {
    with_cluster(&[], |cluster| {
        cluster.create_topic("events", 3, &[]);
        cluster.janus_json("down");
        let role = |id| if id < 100 { "broker" } else { "controller" };
        let servers = [1, 2, 3, 101, 102, 103].map(|id| (id, format!("{}-{id}", role(id))));
        let endpoint = |server: &str| format!("peer.test:{}", internal_port(cluster, server));
        let map = servers.each_ref().map(|(id, server)| format!("{id}={}", endpoint(server)));
        let bootstrap = format!("hangs.test:1,{}", endpoint("controller-101"));
        for (id, server) in &servers {
            set_server_property(cluster, server, "janus.peer.address.map", &map.join(","));
            if role(*id) == "broker" {
                set_server_property(
                    cluster,
                    server,
                    "controller.quorum.bootstrap.servers",
                    &bootstrap,
                );
            }
        }
        let dns = FakeDns::new(cluster);
        dns.set("peer.test", "127.0.0.1");
        dns.apply_to(cluster.janus("up --detach")).run_successfully();
        cluster.wait_until_in_sync();

        dns.make_lookup_hang("peer.test");
        cluster.kill(&format!("controller {}", cluster.wait_for_active_controller()));
        cluster.create_topic("later", 3, &["min.insync.replicas=3"]);
        cluster.janus("produce later").input("record\n").run_successfully();
    });
}

#[test]
fn a_broker_serves_more_partitions_than_it_may_open_files() {
    const PARTITIONS: i32 = 200;
    with_cluster_in(Mode::Raft, &[], |cluster| {
        cluster.janus_json("stop broker 2");
        cluster.janus_json("stop broker 3");
        cluster.kill("broker 1");
        let janus = Path::new(&std::env::var("JANUS_BIN_DIR").unwrap()).join("janus");
        let limited = Program::new("prlimit").split_args("--nofile=64:160").argument(janus);
        limited
            .argument("--data")
            .argument(cluster.data_dir())
            .split_args("start broker 1")
            .run_successfully();
        let status =
            cluster.wait_for_status("broker 1 runs", |it| it["brokers"][0]["state"] == "running");
        cluster.janus_json(&format!(
            "topics create wide --partitions {PARTITIONS} --replication-factor 1"
        ));

        let address = cluster.bootstrap.split(',').next().unwrap();
        let mut producer = TcpStream::connect(address).unwrap();
        producer.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
        call(&mut producer, &ApiVersionsRequest::default(), 0);
        // Open many idle connections, to check that they cannot use up the file descriptors that
        // the partition logs need.
        let idle: Vec<_> = (0..140).map(|_| TcpStream::connect(address).unwrap()).collect();
        wait_for_log(cluster, "broker-1", "the open file limit is too low");
        let mut batch = BatchBuilder::new(0);
        batch.push_next(-1, None, Some(b"record"));
        let records = Some(Chunks::from(batch.build().unwrap()));
        let partition_data = (0..PARTITIONS)
            .map(|index| PartitionProduceData { index, records: records.clone() })
            .collect();
        let topic_data =
            vec![TopicProduceData { name: "wide".into(), partition_data, ..Default::default() }];
        let request =
            ProduceRequest { acks: 1, timeout_ms: 30_000, topic_data, ..Default::default() };
        eventually("every partition accepts a record", || {
            let response = call(&mut producer, &request, 11);
            response.responses[0]
                .partition_responses
                .iter()
                .all(|it| it.error_code == 0)
                .then_some(())
        });
        drop(idle);
        let consumed = cluster
            .janus(&format!("consume wide --from-beginning --max {PARTITIONS}"))
            .run_successfully();
        assert_eq!(consumed.lines().count(), PARTITIONS as usize);

        let limits =
            fs::read_to_string(format!("/proc/{}/limits", status["brokers"][0]["pid"])).unwrap();
        let files = limits.lines().find_map(|line| line.strip_prefix("Max open files")).unwrap();
        assert_eq!(files.split_whitespace().next(), Some("160"), "the soft limit was raised");
    });
}

#[test]
fn a_directory_of_a_running_kafka_or_with_old_formats_is_rejected_untouched() {
    with_cluster_in(Mode::Raft, &[], |cluster| {
        cluster.janus_json("stop broker 3");
        let directory = cluster.log_dir(3);
        let listing = || {
            Program::new("find")
                .argument(&directory)
                .split_args("-printf %p,%s,%C@;")
                .run_successfully()
        };
        let rejection = || {
            let before = listing();
            let error = cluster.broker_program(3).run().expect_failure(2);
            assert_eq!(listing(), before);
            error
        };
        // Lock the log directory as a running Kafka broker does with `FileChannel.tryLock`.
        let lock = File::options().write(true).open(directory.join(".lock")).unwrap();
        fcntl_lock(&lock, FlockOperation::NonBlockingLockExclusive).unwrap();
        let error = rejection();
        assert!(error.contains("in use by a running Apache Kafka"), "{error}");
        fcntl_lock(&lock, FlockOperation::Unlock).unwrap();

        let segment = directory.join("old-0/00000000000000000000.log");
        fs::create_dir(segment.parent().unwrap()).unwrap();
        fs::write(&segment, V1_MESSAGE).unwrap();
        let error = rejection();
        assert!(
            error.contains(&format!("{} is in message format v1", segment.display())),
            "{error}"
        );

        let in_use = File::options().write(true).open(cluster.log_dir(1).join(".lock")).unwrap();
        let by_kafka = fcntl_lock(&in_use, FlockOperation::NonBlockingLockExclusive);
        assert!(by_kafka.is_err(), "Kafka cannot lock the directory of a running broker");
    });
}

#[test]
fn a_broker_logs_the_ready_lines_only_once_it_is_unfenced() {
    with_cluster(&[], |cluster| {
        cluster.janus_json("stop broker 3");
        cluster.janus_json("topics create before --partitions 1 --replication-factor 1");
        let address = cluster.bootstrap.split(',').nth(2).unwrap();
        let mut broker = cluster.broker_program(3).start();
        broker.wait_for_line("ready line", |it| {
            it.contains("Transitioning from RECOVERY to RUNNING")
        });
        assert!(broker.output_so_far().contains("recovered: "), "{}", broker.output_so_far());
        // Do not retry: once the broker logs that it is running, its Metadata response must be
        // complete.
        let mut client = TcpStream::connect(address).unwrap();
        let metadata =
            call(&mut client, &MetadataRequest { topics: None, ..Default::default() }, 9);
        assert!(metadata.brokers.iter().any(|it| it.node_id == 3), "{metadata:?}");
        assert!(metadata.topics.iter().any(|it| it.name.as_deref() == Some("before")));
        for line in ["[KafkaServer id=3] started", "Kafka Server started"] {
            broker.wait_for_line(line, |it| it.contains(line));
        }
    });
}

#[test]
fn a_controller_without_voters_logs_what_to_do() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("server.properties");
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let text = format!(
        "node.id=7\nprocess.roles=controller\nlisteners=CONTROLLER://127.0.0.1:0\n\
         log.dirs={}/data\n\
         controller.quorum.bootstrap.servers={}\n",
        directory.path().display(),
        silent.local_addr().unwrap()
    );
    fs::write(&file, text).unwrap();
    janus("format --cluster-id AQEBAQEBAQEBAQEBAQEBAQ --config").argument(&file).run_successfully();
    let mut controller = Program::new(binaries().join("janus-controller")).argument(file).start();
    let warning = controller.wait_for_line("warning", |it| it.contains("no quorum has added it"));
    for advice in ["set controller.quorum.voters=", "janus quorum add 7@127.0.0.1:"] {
        assert!(warning.contains(advice), "{warning}");
    }
}
