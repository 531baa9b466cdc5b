//! Transactions through the CLI and the console, on Janus's own logs and on one that Kafka wrote.

use std::fs;
use std::net::TcpStream;

use kafka::messages::FetchRequest;
use kafka::messages::fetch::{FetchPartition, FetchTopic};
use serde_json::{Value, json};
use tests::{BackgroundProcess, Browser, Cluster, eventually, http, with_cluster};

use crate::support::wire::call;
use crate::tools::console::{js_page_contains, start_console_with_args, wait_for_row};

const SETTINGS: [&str; 2] =
    ["transaction.state.log.num.partitions=3", "offsets.topic.num.partitions=3"];

fn consume(cluster: &Cluster, options: &str) -> String {
    let lines = cluster
        .janus(&format!("consume orders --from-beginning --until-end {options}"))
        .run_successfully();
    lines.split_whitespace().collect::<Vec<_>>().join(" ")
}

fn wait_for_consumed_suffix(cluster: &Cluster, options: &str, suffix: &str) -> String {
    eventually(suffix, || Some(consume(cluster, options)).filter(|it| it.ends_with(suffix)))
}

/// Starts a transaction with one record, whose value is the transactional id.
fn begin_transaction(cluster: &Cluster, id: &str) -> BackgroundProcess {
    let mut producer = cluster.janus(&format!("produce orders --transactional {id}")).start();
    producer.write_stdin(format!("{id}\n").as_bytes());
    wait_for_consumed_suffix(cluster, "--isolation uncommitted", id);
    producer
}

fn oldest_transaction_seconds(cluster: &Cluster) -> f64 {
    let leader = &cluster.status()["brokers"][cluster.wait_for_leader("orders", 0) as usize - 1];
    let (_, page) = http(leader["metrics"].as_str().unwrap(), "GET", "/metrics", &[], "");
    let sample =
        page.lines().find_map(|it| it.strip_prefix("janus_oldest_open_transaction_age_seconds "));
    sample.unwrap().parse().unwrap()
}

/// Changes the isolation level within a fetch session. `fetch_offset` is the last stable offset.
fn a_fetch_session_can_change_its_isolation_level(cluster: &Cluster, fetch_offset: i64) {
    let leader =
        cluster.bootstrap.split(',').nth(cluster.wait_for_leader("orders", 0) as usize - 1);
    let broker = &mut TcpStream::connect(leader.unwrap()).unwrap();
    let partitions =
        vec![FetchPartition { fetch_offset, partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: "orders".into(), partitions, ..Default::default() }];
    let first = FetchRequest { isolation_level: 1, session_epoch: 0, topics, ..Default::default() };
    let committed = call(broker, &first, 12);
    assert!(committed.responses[0].partitions[0].records.as_ref().unwrap().is_empty());
    let session_id = committed.session_id;
    let next = FetchRequest { session_id, session_epoch: 1, ..Default::default() };
    let uncommitted = call(broker, &next, 12).responses;
    assert_eq!(uncommitted.len(), 1, "the open transaction is now readable");
    assert!(!uncommitted[0].partitions[0].records.as_ref().unwrap().is_empty());
}

fn shown_by_console(url: &str, request: &Value) -> String {
    let host =
        url.trim_start_matches("http://").trim_end_matches('/').replace("localhost", "127.0.0.1");
    eventually("the console knows the topic", || {
        let (_, body) = http(&host, "POST", "/read", &[], &request.to_string());
        let lines = body.lines().filter_map(|it| serde_json::from_str::<Value>(it).ok());
        let records: Vec<Value> =
            lines.filter_map(|it| it["records"].as_array().cloned()).flatten().collect();
        let values: Vec<&str> = records.iter().filter_map(|it| it["value"].as_str()).collect();
        (!values.is_empty()).then(|| values.join(" "))
    })
}

#[test]
fn a_signal_that_arrives_with_the_end_of_the_input_aborts() {
    with_cluster(&SETTINGS, |cluster| {
        cluster.create_topic("orders", 1, &[]);
        for number in 0..8 {
            let producer = begin_transaction(cluster, &format!("partial-{number}"));
            producer.terminate();
            let (status, lines) = producer.close_stdin_and_wait();
            assert_eq!(status.code(), Some(1), "{lines:?}");
        }
        assert_eq!(consume(cluster, ""), "");
    });
}

#[test]
fn tools_show_only_committed_records_and_end_open_transactions() {
    with_cluster(&SETTINGS, |cluster| {
        cluster.create_topic("orders", 1, &[]);
        assert_eq!(cluster.janus_json("transactions list"), json!([]));
        let committed =
            cluster.janus("produce orders --transactional done").input("a\nb\n").run_successfully();
        assert_eq!(committed, "2 records committed\n");
        let mut interrupted = begin_transaction(cluster, "interrupted");
        interrupted.interrupt();
        interrupted.wait_for_line("the abort", |line| line.contains("the transaction was aborted"));
        let mut stuck = begin_transaction(cluster, "stuck");
        cluster.janus("produce orders").input("plain\n").run_successfully();
        assert_eq!(consume(cluster, ""), "a b");
        assert!(oldest_transaction_seconds(cluster) > 0.0);
        assert_eq!(consume(cluster, "--isolation read_uncommitted"), "a b interrupted stuck plain");
        a_fetch_session_can_change_its_isolation_level(cluster, 5);
        // Consumers that start past the last stable offset must exit without any records.
        cluster.janus_json("groups reset-offsets ahead --topic orders --to latest --execute");
        for start in ["--offset 6", "--group ahead"] {
            let read = cluster
                .janus(&format!("consume orders --until-end {start}"))
                .run()
                .assert_success();
            assert_eq!(read.stdout, "");
            assert!(read.stderr.contains("an open transaction hides"), "{}", read.stderr);
        }

        let described = cluster.janus_json("transactions describe stuck");
        assert_eq!(described["partitions"], json!(["orders-0"]));
        assert_eq!(cluster.janus_json("transactions list --state ongoing"), json!([described]));
        assert_eq!(cluster.janus_json("transactions list --hanging"), json!([]));
        let (_console, url) = start_console_with_args(cluster, "--port 0");
        let browser = Browser::open(&format!("{url}#transactions"));
        wait_for_row(&browser, &["stuck", "Ongoing", "orders-0"]);
        wait_for_row(&browser, &["done", "CompleteCommit"]);
        drop(browser);
        for (arguments, status, error) in [
            ("describe unknown", 1, "does not exist"),
            ("abort done --yes", 1, "CompleteCommit"),
            ("abort stuck", 2, "--yes"),
            ("abort --topic orders --partition 0 --start-offset 5 --yes", 1, "is not hanging"),
            ("abort --topic orders --partition 0 --start-offset 0 --yes", 1, "no open transaction"),
        ] {
            let stderr =
                cluster.janus(&format!("transactions {arguments}")).run().expect_failure(status);
            assert!(stderr.contains(error), "{arguments}: {stderr}");
        }
        cluster.janus_json("transactions abort stuck --yes");
        stuck.write_stdin(b"fenced\n");
        let (status, lines) = stuck.close_stdin_and_wait();
        assert!(!status.success());
        assert!(lines.iter().any(|it| it.contains("--transaction-timeout")), "{lines:?}");
        assert_eq!(consume(cluster, "--isolation committed"), "a b plain");
        assert_eq!(oldest_transaction_seconds(cluster), 0.0);

        // Check the group's lag at two offsets. At offset 7 it is zero, because only a transaction
        // marker remains.
        for (offset, lag) in [(6, 1), (7, 0)] {
            cluster.janus_json(&format!(
                "groups reset-offsets billing --topic orders --to {offset} --execute"
            ));
            assert_eq!(cluster.janus_json("groups describe billing")["lag"], lag);
        }
        let mut request = json!({ "topic": "orders", "start": "oldest", "limit": 30 });
        assert_eq!(shown_by_console(&url, &request), "a b plain");
        request["isolation"] = "uncommitted".into();
        assert_eq!(shown_by_console(&url, &request), "a b interrupted stuck plain");

        let deleted =
            cluster.janus("topics delete __transaction_state --yes").run().assert_success();
        assert!(deleted.stderr.contains("--hanging"), "{}", deleted.stderr);

        cluster.kill("leader orders 0");
        assert_eq!(wait_for_consumed_suffix(cluster, "", "plain"), "a b plain");
    });
}

#[test]
fn a_transaction_that_kafka_left_open_is_found_and_aborted() {
    with_cluster(&SETTINGS, |cluster| {
        cluster.janus_json(
            "topics create orders --partitions 1 --replication-factor 1 --config retention.ms=-1",
        );
        cluster.wait_for_metadata();
        let broker = cluster.wait_for_leader("orders", 0);
        cluster.janus_json(&format!("stop broker {broker}"));
        let fixture = tests::manual::root().join("broker/log/tests/fixtures/kafka-4.3.0/ledger-0");
        let files = fs::read_dir(&fixture).unwrap().map(|it| it.unwrap().file_name());
        for name in files.filter(|name| name != "partition.metadata") {
            fs::copy(fixture.join(&name), cluster.log_dir(broker).join("orders-0").join(name))
                .unwrap();
        }
        cluster.janus_json(&format!("start broker {broker}"));
        cluster.wait_until_in_sync();
        let served = fs::read_to_string(fixture.with_extension("committed")).unwrap();
        assert_eq!(consume(cluster, "--format %o"), served.trim());

        assert_eq!(cluster.janus_json("transactions list --hanging")[0]["start_offset"], 96);
        let (_console, url) = start_console_with_args(cluster, "--port 0");
        let browser = Browser::open(&format!("{url}#transactions"));
        browser.click("#hanging button");
        browser.wait_for("its abort command", &js_page_contains("--partition 0 --start-offset 96"));
        cluster
            .janus_json("transactions abort --topic orders --partition 0 --start-offset 96 --yes");
        assert_eq!(consume(cluster, "--format %o"), format!("{} 99", served.trim()));
        assert_eq!(cluster.janus_json("transactions list --hanging"), json!([]));
    });
}
