//! A planned move of topics and groups.

use std::net::TcpStream;
use std::time::Instant;

use kafka::Chunks;
use kafka::messages::ProduceRequest;
use kafka::messages::produce::{PartitionProduceData, TopicProduceData};
use serde_json::json;
use tests::{Browser, Cluster, eventually, http};

use super::sites::{SMALL, lines, logs, produce, read, sorted, with_sites, with_small_sites};
use crate::support::wire;
use crate::tools::console::{js_page_contains, start_console_with_args};

/// Runs one transaction on partition 0 with librdkafka.
fn transact(cluster: &Cluster, outcome: &str, values: std::ops::Range<u32>) {
    let writes: String = values.map(|it| format!(" 0:k:{it}")).collect();
    let script = cluster.python("transactions_from_stdin.py", "orders");
    let output = script.input(format!("0 {outcome}{writes}\n")).run_successfully();
    assert!(output.starts_with(&format!("transaction 0 {outcome}")), "{output}");
}

/// Produces a batch as it is to partition 0, and returns the offset that the leader acknowledges.
fn send_batch(cluster: &Cluster, batch: &[u8]) -> i64 {
    let mut batch = batch.to_vec();
    records::set_base_offset(&mut batch, 0);
    let records = Some(Chunks::from_iter([batch.into()]));
    let partition_data = vec![PartitionProduceData { index: 0, records }];
    let topic_data =
        vec![TopicProduceData { name: "orders".into(), partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 30_000, topic_data, ..Default::default() };
    eventually("the leader accepts the batch", || {
        cluster.bootstrap.split(',').find_map(|broker| {
            let response = wire::call(&mut TcpStream::connect(broker).ok()?, &request, 11);
            let response = &response.responses[0].partition_responses[0];
            (response.error_code == 0).then_some(response.base_offset)
        })
    })
}

#[test]
fn a_transactional_topic_moves_with_its_offsets_while_the_copier_is_killed() {
    with_sites(&SMALL, &[], |mirror| {
        let (source, target) = (mirror.source, mirror.target);
        source.janus_json("topics create orders --partitions 1");
        produce(source, "orders", 0, 0..1000);
        source.janus_json("topics delete-records orders --all --yes");
        for first in [1000, 1020, 1040] {
            let copier = mirror.start_copier("--topics orders");
            transact(source, "commit", first..first + 10);
            transact(source, "abort", 0..10);
            produce(source, "orders", 0, first + 10..first + 20);
            copier.kill();
        }
        let _copier = mirror.start_copier("--topics orders");
        mirror.wait_until_equal("orders");
        let rejected = target.janus("produce orders").input("early\n").run().expect_failure(1);
        assert!(rejected.contains("Policy violation"), "{rejected}");
        let rejected = target.janus("topics delete-records orders --all --yes").run();
        assert!(rejected.expect_failure(1).contains("POLICY_VIOLATION"));

        assert_eq!(mirror.confirm("promote", "")["topics"], json!(["orders"]));
        assert_eq!(read(target, "orders", "%o=%s"), read(source, "orders", "%o=%s"));
        let mirrored = logs(source, "orders").unwrap().remove(0);
        assert_eq!(mirrored.offsets.start, 1000);

        // A new producer with a mirrored id sends the sequence numbers that the mirrored one has sent.
        let batches = mirrored.headers().zip(&mirrored.batches);
        let firsts = batches.filter(|(it, _)| !it.is_transactional() && it.base_sequence == 0);
        let firsts = Vec::from_iter(firsts.map(|(_, batch)| batch));
        produce(target, "orders", 0, 1060..1070);
        assert!(send_batch(target, firsts[1]) > mirrored.offsets.end);
        for server in ["broker 1", "broker 2", "broker 3"] {
            target.kill(server);
        }
        target.janus_json("start all");
        assert!(send_batch(target, firsts[2]) > mirrored.offsets.end);
        produce(target, "orders", 0, 1070..1080);
        transact(target, "commit", 1080..1090);
        let mut values = read(target, "orders", "%s");
        values.dedup();
        assert_eq!(values, sorted(1000..1090));
    });
}

#[test]
fn a_group_continues_after_promotion_and_new_topics_partitions_and_settings_follow() {
    let source_settings = [SMALL[0], SMALL[1], "log.retention.ms=987654321"];
    with_sites(&source_settings, &[], |mirror| {
        let (source, target) = (mirror.source, mirror.target);
        source.janus_json("topics create orders --partitions 2 --config flush.messages=7");
        source.janus_json("topics create other");
        produce(source, "orders", 0, 0..50);
        produce(source, "orders", 1, 50..100);
        let _copier = mirror.start_copier("--topics orders|later");
        mirror.wait_until_equal("orders");

        source.janus_json("topics alter orders --partitions 3 --config segment.ms=123456789");
        source.janus_json("topics create later --partitions 1");
        produce(source, "orders", 2, 100..150);
        produce(source, "later", 0, 0..10);
        let consume = |cluster: &Cluster, words| {
            let words = format!("consume orders --group billing --from-beginning {words}");
            cluster.janus(&words).run_successfully()
        };
        let before = consume(source, "--max 70");

        // `promote` fails while a consumer group in the source cluster still has members.
        let mut member = source.janus("consume later --group audit --from-beginning").start();
        member.wait_for_line("the last record", |it| it == "9");
        eventually("the promotion names the group", || {
            let error = mirror.command("promote", "--yes --timeout 1").run().expect_failure(1);
            error.contains("group audit still has members").then_some(())
        });
        member.interrupt();
        member.close_stdin_and_wait();

        let status = mirror.wait_for_topic("orders", "no lag", |it| {
            it["lag_records"] == 0 && it["partitions"] == 3
        });
        assert_eq!(status["state"], "following");
        eventually("the settings are copied", || {
            let described = target.janus_json("topics describe orders").to_string();
            assert!(!described.contains("flush.messages"), "{described}");
            (described.contains("987654321") && described.contains("123456789")).then_some(())
        });
        assert_eq!(mirror.confirm("promote", "")["topics"], json!(["later", "orders"]));
        assert!(!target.janus_json("topics list").to_string().contains("other"));
        produce(target, "orders", 0, 150..160);
        let after = consume(target, "--until-end");
        let mut consumed = Vec::from_iter(before.lines().chain(after.lines()));
        consumed.sort();
        assert_eq!(consumed, sorted(0..160));

        produce(source, "orders", 1, 0..5);
        mirror.wait_for_topic("orders", "the late writes show", |it| it["left_records"] == 5);
        assert_eq!(read(target, "orders", "%s"), sorted(0..160));
        produce(target, "orders", 1, 0..50);
        target.janus_json("topics delete-records orders --all --yes");
        produce(source, "orders", 1, 5..7);
        mirror.wait_for_topic("orders", "they still show", |it| it["left_records"] == 7);
    });
}

#[test]
fn a_promotion_waits_for_a_group_that_needs_records_which_the_old_primary_deleted() {
    with_small_sites(|mirror| {
        let (source, target) = (mirror.source, mirror.target);
        target.janus_json("topics create orders --partitions 1");
        produce(target, "orders", 0, 0..100);
        let first = mirror.reversed("first");
        let copier = first.start_copier("--topics orders");
        first.wait_until_equal("orders");
        first.fail_over();
        drop(copier);
        target.janus_json("topics delete-records orders --partition 0 --before 60 --yes");
        let consume = |words| source.janus(&format!("consume orders --group billing {words}"));
        consume("--from-beginning --max 10").run_successfully();

        let _copier = mirror.start_copier("--topics orders --existing");
        mirror.wait_for_stop("orders", "unverified");
        mirror.confirm("resume", "");
        eventually("the promotion names the group", || {
            let error = mirror.command("promote", "--yes --timeout 3").run().expect_failure(1);
            error.contains("which starts at 60 in the target").then_some(())
        });
        consume("--max 50").run_successfully();
        mirror.confirm("promote", "");
    });
}

#[test]
fn the_log_start_follows_the_source_and_skipped_records_and_outages_are_reported() {
    with_sites(&SMALL, &[], |mirror| {
        let (source, target) = (mirror.source, mirror.target);
        source.janus_json("topics create orders --partitions 1");
        produce(source, "orders", 0, 0..100);
        let copier = mirror.start_copier("--topics orders");
        source.janus_json("topics delete-records orders --partition 0 --before 40 --yes");
        mirror.wait_until_equal("orders");
        mirror.wait_for_topic("orders", "no lag", |it| it["lag_records"] == 0);
        copier.kill();

        produce(source, "orders", 0, 100..150);
        produce(source, "orders", 0, 150..200);
        source.janus_json("topics delete-records orders --partition 0 --before 150 --yes");
        source.janus_json("stop broker 1");
        let port = std::net::TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let _copier = mirror.start_copier(&format!("--topics orders --metrics {port}"));
        let waiting = mirror.wait_for_topic("orders", "a problem", |it| it["problem"].is_string());
        assert!(waiting["source_seen_ms"].is_i64() && waiting["state"] == "following", "{waiting}");

        // A replica that is down must also restart its log.
        target.kill("broker 3");
        source.janus_json("start broker 1");
        mirror.wait_until_equal("orders");
        mirror.wait_for_topic("orders", "the skip shows", |it| it["skipped_records"] == 50);
        let (_, page) = http(&port.to_string(), "GET", "/metrics", &[], "");
        let skipped = r#"janus_mirror_skipped_records{mirror="m",topic="orders"} 50"#;
        assert!(page.contains(skipped), "{page}");
        let (_console, url) = start_console_with_args(target, "--port 0");
        let browser = Browser::open(&format!("{url}#mirrors"));
        browser.wait_for("the skip shows", &js_page_contains("the source deleted 50 records"));
        target.janus_json("start broker 3");
        target.wait_until_in_sync();
        target.janus_json("topics move orders --to 3,1,2");
        target.janus_json("topics elect orders");
        assert_eq!(read(target, "orders", "%s"), sorted(150..200));
    });
}

#[test]
fn the_rate_is_limited_and_a_prefix_renames_topics_and_groups() {
    with_small_sites(|mirror| {
        let (source, target) = (mirror.source, mirror.target);
        source.janus_json("topics create orders --partitions 1");
        let batches = source.kcat("-P -t orders -X batch.num.messages=500");
        batches.input(lines(100_000..130_000)).run_successfully();
        source.janus("consume orders --group billing --from-beginning --max 7").run_successfully();
        let bytes: usize = logs(source, "orders").unwrap()[0].batches.iter().map(Vec::len).sum();

        let started = Instant::now();
        let words = format!("--topics .* --prefix east. --rate {}", bytes / 4);
        let _copier = mirror.start_copier(&words);
        mirror.wait_for_topic("east.orders", "no lag", |it| it["lag_records"] == 0);
        assert!(started.elapsed().as_secs() >= 2, "{:?}", started.elapsed());
        mirror.confirm("promote", "");
        let next = target.janus("consume east.orders --group east.billing --max 1");
        assert_eq!(next.run_successfully(), "100007\n");
    });
}
