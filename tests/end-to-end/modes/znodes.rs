//! Janus writes the same znodes as Apache Kafka 3.9, and `zkCli.sh` can read them and delete
//! `/controller`. These tests run only in ZooKeeper mode.

use std::collections::BTreeSet;
use std::thread;

use health::ServerId;
use local_cluster::{KafkaCluster, KafkaOptions, KafkaRelease};
use serde_json::{Value, json};
use tests::{
    Cluster, EnsembleClient, FULL_ENSEMBLE, KnownDifference, Mode, Program, Tree, eventually,
    kafka_tool, schema_differences, with_cluster_in,
};
use tokio::runtime::Runtime;

/// The allowed differences between Janus's and Kafka's znode trees, each with its reason.
const DIFFERENCES: &str = include_str!("znode_differences.txt");

/// The broker that is killed.
const VICTIM: i64 = 3;

/// Settings that reduce the resource use of Apache Kafka's brokers, which share a small test
/// machine.
const SMALL: [(&str, &str); 7] = [
    ("num.network.threads", "1"),
    ("num.io.threads", "2"),
    ("background.threads", "2"),
    ("num.recovery.threads.per.data.dir", "1"),
    ("log.cleaner.dedupe.buffer.size", "33554432"),
    // Use a session timeout that is long enough for servers that are starved of CPU.
    ("zookeeper.session.timeout.ms", "6000"),
    ("zookeeper.connection.timeout.ms", "60000"),
];

/// The commands to run on both clusters, in order, before `VICTIM` is killed and restarted.
const COMMANDS: [(&str, &str); 9] = [
    ("kafka-topics", "--create --topic plain --partitions 3 --replication-factor 3"),
    (
        "kafka-topics",
        "--create --topic configured --partitions 2 --replication-factor 3 \
         --config retention.ms=3600000 --config cleanup.policy=compact",
    ),
    ("kafka-topics", "--create --topic placed --replica-assignment 1:2,2:1"),
    (
        "kafka-topics",
        "--create --topic removed --partitions 2 --replication-factor 3 --config retention.ms=1",
    ),
    ("kafka-topics", "--alter --topic plain --partitions 5"),
    ("kafka-topics", "--delete --topic removed"),
    (
        "kafka-configs",
        "--entity-type topics --entity-name placed --alter --add-config retention.ms=7200000",
    ),
    (
        "kafka-configs",
        "--entity-type brokers --entity-name 1 --alter --add-config log.cleaner.threads=2",
    ),
    (
        "kafka-configs",
        "--entity-type brokers --entity-default --alter --add-config log.retention.ms=7200000",
    ),
];

/// Runs the admin commands in `COMMANDS`, and waits until their effects are complete.
fn run_admin_commands(bootstrap: &str, ensemble: &EnsembleClient) {
    for (script, words) in COMMANDS {
        kafka_tool(script, &format!("--bootstrap-server {bootstrap} {words}")).run_successfully();
    }
    // Produce with the default idempotent producer, so that the cluster allocates a producer ID.
    let words = format!("--bootstrap-server {bootstrap} --topic plain");
    kafka_tool("kafka-console-producer", &words).input("a\nb\n").run_successfully();
    wait_for_tree(ensemble, "the topic is gone", |tree| {
        !tree.0.keys().any(|path| path.contains("/removed"))
    });
}

fn wait_for_tree(ensemble: &EnsembleClient, what: &str, wanted: impl Fn(&Tree) -> bool) -> Tree {
    eventually(what, || Some(ensemble.tree()).filter(&wanted))
}

fn wait_for_tree_without_victim(ensemble: &EnsembleClient) -> Tree {
    wait_for_tree(ensemble, "the victim is out of every ISR", |tree| {
        !tree.has(&broker_znode_path(VICTIM))
            && tree.partition_states().all(|(_, state)| !is_in_isr(&state, VICTIM))
    })
}

fn wait_for_tree_with_victim(ensemble: &EnsembleClient) -> Tree {
    wait_for_tree(ensemble, "every replica is in sync", |tree| {
        let mut elsewhere = tree.partition_states().filter(|(path, _)| !path.contains("/placed/"));
        tree.has(&broker_znode_path(VICTIM))
            && elsewhere.all(|(_, state)| is_in_isr(&state, VICTIM))
    })
}

fn broker_znode_path(broker: i64) -> String {
    format!("/brokers/ids/{broker}")
}

fn is_in_isr(state: &Value, broker: i64) -> bool {
    state["isr"].as_array().unwrap().contains(&json!(broker))
}

/// Kafka's znode trees with one broker down, and after its restart.
fn run_scenario_on_kafka() -> [Tree; 2] {
    let folder = tempfile::tempdir().unwrap();
    let mut options = KafkaOptions::new(KafkaRelease::Kafka39);
    options.coordinators = 1;
    options.small = true;
    options.settings = SMALL.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    // Tie the servers to this process, so that a killed test leaves none behind.
    options.launcher = ["setpriv", "--pdeathsig", "KILL"].map(str::to_owned).into();
    let runtime = Runtime::new().unwrap();
    let _in_runtime = runtime.enter();
    let mut kafka = runtime.block_on(KafkaCluster::create(folder.path(), options)).unwrap();
    kafka.start_all().unwrap();
    runtime.block_on(kafka.wait_until_serving()).unwrap();
    let ensemble = EnsembleClient::connect(&kafka.zookeeper_connect());
    run_admin_commands(&kafka.bootstrap(), &ensemble);
    let victim = ServerId::broker(VICTIM as i32);
    runtime.block_on(kafka.kill(victim)).unwrap();
    let dead = wait_for_tree_without_victim(&ensemble);
    kafka.start(victim).unwrap();
    [dead, wait_for_tree_with_victim(&ensemble)]
}

/// Janus's znode trees with one broker down, and after its restart.
fn run_scenario_on_janus(cluster: &Cluster) -> [Tree; 2] {
    let ensemble = EnsembleClient::connect(&zookeeper_connect(cluster));
    run_admin_commands(&cluster.bootstrap, &ensemble);
    cluster.janus_json(&format!("kill broker {VICTIM}"));
    let dead = wait_for_tree_without_victim(&ensemble);
    cluster.janus_json(&format!("start broker {VICTIM}"));
    [dead, wait_for_tree_with_victim(&ensemble)]
}

fn zookeeper_connect(cluster: &Cluster) -> String {
    cluster.status()["zookeeper"]["connect"].as_str().unwrap().to_owned()
}

#[test]
#[ignore = "slow"]
fn soak_the_znodes_match_those_of_apache_kafka() {
    with_cluster_in(Mode::ZooKeeper, &[], |cluster| {
        let (kafka, janus) = thread::scope(|scope| {
            let kafka = scope.spawn(run_scenario_on_kafka);
            let janus = run_scenario_on_janus(cluster);
            (kafka.join().unwrap(), janus)
        });
        for tree in &kafka {
            for path in [
                "/controller",
                "/brokers/topics/plain/partitions/4/state",
                "/config/topics/configured",
                "/config/brokers/1",
                "/config/brokers/<default>",
            ] {
                assert!(tree.has(path), "Kafka did not write {path}");
            }
        }
        let found: BTreeSet<_> = kafka
            .iter()
            .zip(&janus)
            .flat_map(|(kafka, janus)| schema_differences(("Kafka", kafka), ("Janus", janus)))
            .collect();
        let known = KnownDifference::parse_list(DIFFERENCES);
        let unknown: Vec<String> = found
            .iter()
            .filter(|difference| !known.iter().any(|it| it.covers(difference)))
            .map(ToString::to_string)
            .collect();
        let stale: Vec<&str> = known
            .iter()
            .filter(|it| !found.iter().any(|difference| it.covers(difference)))
            .map(|it| it.line.as_str())
            .collect();
        assert!(
            unknown.is_empty() && stale.is_empty(),
            "differences that are not listed:\n{}\nlisted, but not found:\n{}",
            unknown.join("\n"),
            stale.join("\n")
        );
    });
}

/// Runs one `zkCli.sh` command and returns its output.
pub(crate) fn zk_cli(cluster: &Cluster, command: &str) -> String {
    let finished = Program::new("/usr/share/zookeeper/bin/zkCli.sh")
        .argument("-server")
        .argument(zookeeper_connect(cluster))
        .split_args(command)
        .run()
        .assert_success();
    finished.stdout
}

/// Reads a znode with `zkCli.sh get`, and parses its JSON.
fn get_znode_json(cluster: &Cluster, path: &str) -> Value {
    let printed = zk_cli(cluster, &format!("get {path}"));
    let line = printed.lines().find(|line| line.starts_with('{'));
    let line = line.unwrap_or_else(|| panic!("no value of {path} in:\n{printed}"));
    serde_json::from_str(line).unwrap_or_else(|error| panic!("{path}: {error} in:\n{printed}"))
}

#[test]
fn zk_cli_reads_the_cluster_and_triggers_a_controller_election() {
    with_cluster_in(Mode::ZooKeeper, &[], |cluster| {
        cluster.create_topic("orders", 2, &[]);
        let status = cluster.status();
        let before = (&status["controller"]["id"], status["controller"]["epoch"].as_u64().unwrap());
        assert_eq!(&get_znode_json(cluster, "/controller")["brokerid"], before.0);
        let broker = get_znode_json(cluster, "/brokers/ids/1");
        let port = &status["brokers"][0]["port"];
        assert_eq!((&broker["host"], &broker["port"]), (&json!("127.0.0.1"), port));
        let topic = get_znode_json(cluster, "/brokers/topics/orders");
        let partitions = topic["partitions"].as_object().unwrap();
        assert_eq!(partitions.len(), 2);
        for replicas in partitions.values() {
            let replicas: BTreeSet<i64> =
                replicas.as_array().unwrap().iter().filter_map(Value::as_i64).collect();
            assert_eq!(replicas, [1, 2, 3].into());
        }
        let listed = zk_cli(cluster, "ls /brokers/ids");
        assert!(listed.lines().any(|line| line == "[1, 2, 3]"), "{listed}");

        zk_cli(cluster, "delete /controller");
        let after = cluster.wait_for_status("somebody was elected", |status| {
            status["controller"]["epoch"].as_u64().is_some_and(|epoch| epoch > before.1)
        });
        cluster.create_topic("after", 1, &[]);
        let active = eventually("the znode of who was elected", || {
            let id = get_znode_json(cluster, "/controller")["brokerid"].clone();
            Some(id).filter(|id| *id == cluster.status()["controller"]["id"])
        });
        assert_eq!(active, after["controller"]["id"]);
    });
}

/// Brokers register in the ZooKeeper ensemble that the active controller names. No broker may be
/// fenced if the next controller lists the same ZooKeeper servers in a different order.
#[test]
fn reordering_the_zookeeper_connect_string_fences_no_broker() {
    with_cluster_in(Mode::ZooKeeper, &[FULL_ENSEMBLE], |cluster| {
        cluster.create_topic("orders", 6, &[]);
        let file = cluster.data_dir().join("controller-102/server.properties");
        let text = std::fs::read_to_string(&file).unwrap();
        let reversed = |line: &str| match line.strip_prefix("zookeeper.connect=") {
            Some(servers) => {
                let servers: Vec<&str> = servers.split(',').rev().collect();
                format!("zookeeper.connect={}\n", servers.join(","))
            }
            None => format!("{line}\n"),
        };
        let changed: String = text.lines().map(reversed).collect();
        assert_ne!(changed, text);
        std::fs::write(&file, changed).unwrap();
        cluster.janus_json("restart controller 102");
        cluster.wait_until_in_sync();
        let epochs = || -> Vec<Value> {
            let described = &cluster.janus_json("topics describe orders")[0];
            let partitions = described["partitions"].as_array().unwrap();
            partitions.iter().map(|partition| partition["leader_epoch"].clone()).collect()
        };
        let before = epochs();
        while cluster.wait_for_active_controller() != 102 {
            cluster.kill("controller active");
        }
        // Create a topic, so that every broker receives metadata from the new controller.
        cluster.create_topic("next", 3, &[]);
        cluster.wait_until_in_sync();
        assert_eq!(epochs(), before, "a broker was taken for dead");
    });
}
