//! Tests that common Kafka clients work unchanged: librdkafka (in kcat and Python), kafka-python
//! and Java.

use std::time::Duration;

use tests::manual::code_blocks;
use tests::{Cluster, Program, java_source, with_cluster};

const CODECS: [&str; 4] = ["gzip", "snappy", "lz4", "zstd"];

pub(crate) fn kcat_produces_consumes_lists_queries_and_joins_a_group(cluster: &Cluster) {
    cluster.create_topic("orders", 2, &[]);
    let lines: String = (0..1000).map(|number| format!("k{number}:v{number}\n")).collect();
    cluster
        .kcat("-P -t orders -p 0 -K : -X acks=all -X enable.idempotence=true -H from=kcat")
        .input(lines.clone())
        .run_successfully();
    let read = cluster.kcat("-C -t orders -p 0 -o beginning -e -q -K :").run_successfully();
    assert_eq!(read, lines);
    let last = cluster.kcat("-C -t orders -p 0 -o -1 -e -q").argument("-f").argument("%o %h %s");
    assert_eq!(last.run_successfully(), "999 from=kcat v999");

    let metadata = cluster.kcat("-L -J").run_successfully();
    let metadata: serde_json::Value = serde_json::from_str(&metadata).unwrap();
    assert_eq!(metadata["brokers"].as_array().unwrap().len(), 3);
    let topic = &metadata["topics"][0];
    assert_eq!((topic["topic"].as_str(), topic["error"].as_str()), (Some("orders"), None));
    for partition in topic["partitions"].as_array().unwrap() {
        assert_eq!(partition["isrs"].as_array().unwrap().len(), 3, "{topic}");
    }

    assert_eq!(cluster.kcat("-Q -t orders:0:0").run_successfully().trim(), "orders [0] offset 0");
    let future = cluster.kcat("-Q -t orders:0:7000000000000").run_successfully();
    assert_eq!(future.trim(), "orders [0] offset -1");

    let group = "-G readers -X auto.offset.reset=earliest -e -q orders";
    assert_eq!(cluster.kcat(group).run_successfully().lines().count(), 1000);
    cluster.kcat("-P -t orders -p 1").input("one more\n").run_successfully();
    assert_eq!(cluster.kcat(group).run_successfully(), "one more\n");
}

pub(crate) fn a_topic_is_auto_created_by_its_first_record(cluster: &Cluster) {
    cluster.kcat("-P -t fresh").input("first\n").run_successfully();
    assert_eq!(cluster.kcat("-C -t fresh -o beginning -e -q").run_successfully(), "first\n");
}

#[test]
fn no_topic_is_created_if_automatic_creation_is_disabled() {
    with_cluster(&["auto.create.topics.enable=false"], |cluster| {
        let refused = cluster
            .kcat("-P -t fresh -X topic.metadata.propagation.max.ms=1000")
            .input("first\n")
            .run();
        assert_eq!(refused.status.code(), Some(1), "{refused}");
        assert_eq!(cluster.status()["topics"], 0);
    });
}

pub(crate) fn confluent_kafka_admin_client_works(cluster: &Cluster) {
    assert_eq!(cluster.python("confluent_admin.py", "").run_successfully(), "done\n");
}

pub(crate) fn partitions_move_between_cooperative_members_one_by_one(cluster: &Cluster) {
    cluster.create_topic("orders", 4, &[]);
    assert_eq!(cluster.python("confluent_group.py", "orders").run_successfully(), "done\n");
}

pub(crate) fn kafka_python_administers_produces_and_consumes(cluster: &Cluster) {
    assert_eq!(cluster.python("kafka_python_client.py", "").run_successfully(), "done\n");
}

pub(crate) fn the_java_example_prints_what_the_manual_shows(cluster: &Cluster) {
    let java = java_source("../docs/examples/java/Hello.java").argument(&cluster.bootstrap);
    check_example(cluster, java);
}

pub(crate) fn the_python_example_prints_what_the_manual_shows(cluster: &Cluster) {
    check_example(cluster, cluster.python("../../../docs/examples/python/hello.py", ""));
}

#[test]
#[ignore = "slow"]
fn soak_the_go_example_prints_what_the_manual_shows() {
    with_cluster(&[], |cluster| {
        let go = Program::new("go")
            .split_args("-C ../docs/examples/go run .")
            .argument(&cluster.bootstrap)
            .env("CGO_ENABLED", "0")
            // Allow extra time: the first run compiles franz-go.
            .timeout(Duration::from_secs(300));
        check_example(cluster, go);
    });
}

/// Runs a client example from the manual on a new topic, and compares its output with the manual's.
fn check_example(cluster: &Cluster, example: Program) {
    cluster.create_topic("greetings", 1, &[]);
    let shown = code_blocks("docs/operations/clients.md", "text");
    assert_eq!(example.argument("greetings").run_successfully(), shown[0]);
}

pub(crate) fn every_client_reads_what_every_client_compressed(cluster: &Cluster) {
    cluster.create_topic("packed", 1, &[]);
    let mut expected = String::new();
    for producer in ["kcat", "confluent", "kafka-python", "java"] {
        for codec in CODECS {
            let value = format!("{producer} {codec} {}", "to be compressed ".repeat(10));
            let lines: String = (0..5).map(|number| format!("{value}{number}\n")).collect();
            produce_compressed(cluster, producer, codec, &lines);
            expected.push_str(&lines);
        }
    }
    let count = expected.lines().count();
    let python = |client| format!("{client} consume packed {count}");
    for (reader, read) in [
        ("kcat", cluster.kcat("-C -t packed -o beginning -e -q")),
        ("confluent", cluster.python("compressed.py", &python("confluent"))),
        ("kafka-python", cluster.python("compressed.py", &python("kafka-python"))),
        (
            "java",
            cluster.kafka_tool(
                "kafka-console-consumer",
                &format!("--topic packed --from-beginning --max-messages {count}"),
            ),
        ),
    ] {
        assert_eq!(read.run_successfully(), expected, "read by {reader}");
    }

    // Check that the log keeps each producer's compression codec.
    let broker = cluster.wait_for_leader("packed", 0);
    let segment = cluster.log_dir(broker).join("packed-0/00000000000000000000.log");
    let dumped =
        tests::kafka_tool("kafka-dump-log", "--files").argument(segment).run_successfully();
    for codec in CODECS {
        let batches = dumped.matches(&format!("compresscodec: {codec} ")).count();
        assert!(batches >= 4, "{batches} batches of {codec} in\n{dumped}");
    }
}

fn produce_compressed(cluster: &Cluster, producer: &str, codec: &str, lines: &str) {
    match producer {
        "kcat" => cluster.kcat(&format!("-P -t packed -z {codec} -X linger.ms=100")).input(lines),
        "java" => cluster
            .kafka_tool(
                "kafka-console-producer",
                &format!("--topic packed --compression-codec {codec} --timeout 100"),
            )
            .input(lines),
        client => {
            let file = cluster.scratch_dir().join("lines");
            std::fs::write(&file, lines).unwrap();
            let words = format!("{client} produce packed {codec} {}", file.display());
            cluster.python("compressed.py", &words)
        }
    }
    .run_successfully();
}
