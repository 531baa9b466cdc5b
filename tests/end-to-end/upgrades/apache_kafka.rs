//! Tests with Apache Kafka. Version 3.9.1, the last with ZooKeeper, takes over the ensemble and log
//! directories of a Janus cluster, as in `docs/operations/migrate-to-kafka.md`. `janus console`
//! shows a Kafka cluster.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use health::ServerId;
use local_cluster::{KafkaCluster, KafkaOptions, KafkaRelease};
use serde_json::Value;
use tests::{
    Browser, Cluster, Mode, Program, binaries, eventually, janus, kcat, print_uncaptured,
    with_cluster_in,
};
use tokio::runtime::Runtime;

use crate::modes::store_identity::assert_store_rejected;
use crate::tools::console::{TEXT, js_page_contains, search_for_one_record, wait_for_row};
use crate::tools::console_scale::open_view;

const RECORDS: usize = 3000;

/// Settings that reduce the resource use of Apache Kafka's brokers, which share a small test
/// machine.
const SMALL: [(&str, &str); 5] = [
    ("num.network.threads", "1"),
    ("num.io.threads", "2"),
    ("background.threads", "2"),
    ("num.recovery.threads.per.data.dir", "1"),
    ("log.cleaner.dedupe.buffer.size", "33554432"),
];

pub(crate) fn small_kafka_options(release: KafkaRelease) -> KafkaOptions {
    let mut options = KafkaOptions::new(release);
    options.small = true;
    options.settings = SMALL.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let jvm = format!("JAVA_TOOL_OPTIONS={}", tests::QUICK_JVM);
    options.launcher = ["setpriv", "--pdeathsig", "KILL", "env", &jvm].map(str::to_owned).into();
    options
}

/// Checks the web console against an Apache Kafka cluster. If `JANUS_PICTURES` names a directory, a
/// screenshot of every view is saved there.
#[test]
fn the_console_shows_an_apache_kafka_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let runtime = Runtime::new().unwrap();
    let _in_runtime = runtime.enter();
    let options = KafkaOptions { coordinators: 1, ..small_kafka_options(KafkaRelease::Kafka43) };
    let mut kafka = runtime.block_on(KafkaCluster::create(folder.path(), options)).unwrap();
    kafka.start_all().unwrap();
    runtime.block_on(kafka.wait_until_serving()).unwrap();
    let bootstrap = kafka.bootstrap();
    let ask = |words: &str| janus(&format!("--bootstrap {bootstrap} {words}"));
    ask("topics create orders --partitions 6 --replication-factor 3").run_successfully();
    let records: String = (0..5000).map(|it| format!("k-{it}:{{\"order\":{it}}}\n")).collect();
    ask("produce orders --key-separator :").input(records).run_successfully();
    ask("consume orders --group readers --from-beginning --max 2000").run_successfully();

    let mut page = ask("console -o json --port 0").start();
    let line = page.wait_for_line("address", |line| line.contains("url"));
    let address: Value = serde_json::from_str(&line).unwrap();
    let url = address["url"].as_str().unwrap();
    let browser = Browser::open(url);
    browser.wait_for("everything is well", &js_page_contains("All replicas are in sync"));
    let pictures = std::env::var_os("JANUS_PICTURES").map(PathBuf::from);
    for (view, row) in [
        ("brokers", ["2", "running"].as_slice()),
        ("broker/2", &["node.id", "2"]),
        ("controllers", &["active"]),
        ("groups", &["readers", "classic"]),
    ] {
        open_view(&browser, url, view, pictures.as_deref());
        wait_for_row(&browser, row);
    }
    for (view, text) in [
        ("transactions", "The cluster has no transactional IDs"),
        ("users", "The cluster has no SCRAM users"),
        ("acls", "the cluster has no authorizer"),
    ] {
        open_view(&browser, url, view, pictures.as_deref());
        browser.wait_for(text, &js_page_contains(text));
    }
    for view in ["", "topics", "groups", "group/readers", "controllers", "mode", "topic/orders"] {
        open_view(&browser, url, view, pictures.as_deref());
        let text = browser.evaluate(TEXT).to_string();
        let is_broken = ["undefined", "NaN", "null", "[object"].iter().any(|it| text.contains(it));
        assert!(!is_broken, "{view}: {text}");
    }
    search_for_one_record(&browser, "k-4321");

    browser.navigate(url);
    runtime.block_on(kafka.kill(ServerId::broker(2))).unwrap();
    browser.wait_for("it is down", &js_page_contains("Broker 2 is down"));
    browser.wait_for("the others lead", &js_page_contains("new leader"));
    for id in [1, 3] {
        runtime.block_on(kafka.kill(ServerId::broker(id))).unwrap();
    }
}

#[test]
fn apache_kafka_resumes_from_the_data_of_janus() {
    migrate_to_kafka(|_| {});
}

#[test]
#[ignore = "slow"]
fn soak_janus_resumes_after_apache_kafka_once_the_operator_accepts_its_changes() {
    migrate_to_kafka(|cluster| {
        cluster.allow_logged_error("metadata store rejected");
        for data in (1..=3).map(|id| cluster.log_dir(id)) {
            fs::rename(data.join("meta.properties.janus"), data.join("meta.properties")).unwrap();
        }
        cluster.janus_json("start --no-wait all");
        assert_store_rejected(cluster, "edited");
        cluster.janus_json("mode recover --yes --use controller-101");
        cluster.wait_until_in_sync();
        cluster.janus_json("mode switch --to zookeeper");
        for (topic, records) in [("orders", RECORDS), ("empty", 1), ("from-kafka", 1)] {
            let read =
                cluster.kcat(&format!("-C -t {topic} -o beginning -e -q")).run_successfully();
            assert_eq!(read.lines().count(), records, "{topic}");
        }
    });
}

/// Runs Kafka on the data of a stopped cluster, stops it, and calls `afterwards`.
fn migrate_to_kafka(afterwards: impl FnOnce(&Cluster)) {
    with_cluster_in(Mode::ZooKeeper, &[], |cluster| {
        cluster.create_topic("orders", 6, &["retention.ms=86400000"]);
        cluster.create_topic("empty", 3, &[]);
        let lines: Vec<String> = (0..RECORDS).map(|number| format!("order {number}")).collect();
        cluster.kcat("-P -t orders -X acks=all").input(lines.join("\n") + "\n").run_successfully();
        cluster
            .janus(&format!("consume orders --group billing --from-beginning --max {RECORDS}"))
            .run_successfully();
        // Kill a broker, so that the data that Kafka takes over has been through an unclean
        // shutdown. Stopping all brokers below also leaves partitions without a leader.
        cluster.kill("broker 1");
        cluster.wait_for_status("the others lead", |status| status["offline"] == 0);
        cluster.janus_json("start broker 1");
        cluster.wait_until_in_sync();

        let status = cluster.status();
        let connect = status["zookeeper"]["connect"].as_str().unwrap().to_owned();
        let cluster_id = status["cluster_id"].as_str().unwrap();
        for server in [
            "broker 1",
            "broker 2",
            "broker 3",
            "controller 101",
            "controller 102",
            "controller 103",
        ] {
            cluster.janus_json(&format!("stop {server}"));
        }
        let folder = cluster.scratch_dir().join("kafka");
        let mut options = small_kafka_options(KafkaRelease::Kafka39);
        options.coordinators = 0;
        options.settings.push(("zookeeper.connect".into(), connect));
        let runtime = Runtime::new().unwrap();
        let _in_runtime = runtime.enter();
        let mut kafka = runtime.block_on(KafkaCluster::create(&folder, options)).unwrap();
        for id in 1..=3 {
            let data = cluster.log_dir(id);
            let properties = format!("version=0\nbroker.id={id}\ncluster.id={cluster_id}\n");
            fs::copy(data.join("meta.properties"), data.join("meta.properties.janus")).unwrap();
            fs::write(data.join("meta.properties"), properties).unwrap();
            let theirs = folder.join(format!("broker-{id}")).join("data");
            fs::remove_dir_all(&theirs).unwrap();
            symlink(&data, theirs).unwrap();
        }
        kafka.start_all().unwrap();
        runtime.block_on(kafka.wait_until_serving()).unwrap();

        let bootstrap = kafka.bootstrap();
        let ask = |words: &str| -> Value {
            let text = janus(&format!("--bootstrap {bootstrap} {words} -o json")).run().stdout;
            serde_json::from_str(&text).unwrap_or(Value::Null)
        };
        let status =
            eventually("Kafka leads every partition, and all replicas are in sync", || {
                let status = ask("status");
                let healthy = status["offline"] == 0 && status["under_replicated"] == 0;
                // Check the partition count too: a broker without metadata lists no topics, and
                // looks healthy.
                (healthy && status["partitions"] == 6 + 3 + 50).then_some(status)
            });
        // A Janus controller started on Kafka's ensemble must exit instead of becoming a standby.
        cluster.allow_logged_error("Apache Kafka is running");
        let properties = cluster.data_dir().join("controller-101/server.properties");
        let error = Program::new(binaries().join("janus-controller"))
            .argument(properties)
            .run()
            .expect_failure(2);
        assert!(error.contains("Apache Kafka is running"), "{error}");

        let read =
            kcat(&format!("-b {bootstrap} -C -t orders -o beginning -e -q")).run_successfully();
        let (read, written): (BTreeSet<&str>, _) = (read.lines().collect(), lines.iter());
        assert_eq!(read, written.map(String::as_str).collect(), "every record is there");
        assert_eq!(ask("groups describe billing")["lag"], 0);
        kcat(&format!("-b {bootstrap} -P -t empty -X acks=all")).input("a\n").run_successfully();
        ask("topics create from-kafka --partitions 1 --replication-factor 3");
        kcat(&format!("-b {bootstrap} -P -t from-kafka -X acks=all"))
            .input("a\n")
            .run_successfully();
        print_uncaptured(format!(
            "  Apache Kafka {} leads {} partitions",
            kafka.version(),
            status["partitions"]
        ));
        for id in 1..=3 {
            runtime.block_on(kafka.stop(ServerId::broker(id))).unwrap();
        }
        afterwards(cluster);
    });
}
