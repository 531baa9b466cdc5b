//! Brokers delete a log only if the metadata proves that it was deleted or moved. Followers keep
//! committed records.

use std::fs;
use std::ops::Range;
use std::path::Path;

use serde_json::Value;
use tests::{Cluster, Program, eventually, http, janus, with_cluster};

/// Settings under which no checkpoint is written during a test, and one replica is enough to serve.
const SETTINGS: [&str; 2] =
    ["replica.high.watermark.checkpoint.interval.ms=3600000", "min.insync.replicas=1"];

fn lines(offsets: Range<i64>) -> String {
    offsets.map(|offset| format!("{offset}\n")).collect()
}

/// Produces records whose values are their offsets. The last is sent separately, so that the
/// followers learn that the others are committed.
fn produce(cluster: &Cluster, topic: &str, offsets: Range<i64>) {
    for part in [offsets.start..offsets.end - 1, offsets.end - 1..offsets.end] {
        cluster
            .kcat(&format!("-P -t {topic} -p 0 -X acks=all"))
            .input(lines(part))
            .run_successfully();
    }
}

fn assert_serves(cluster: &Cluster, topic: &str, offsets: Range<i64>) {
    let expected: String = offsets.map(|offset| format!("{offset}={offset},")).collect();
    cluster.wait_for_metadata();
    let read = cluster.kcat(&format!("-C -t {topic} -p 0 -e -q -X fetch.wait.max.ms=10 -f %o=%s,"));
    assert_eq!(read.run_successfully(), expected);
}

fn directories(cluster: &Cluster, broker: i64, prefix: &str) -> Vec<String> {
    let entries = fs::read_dir(cluster.log_dir(broker)).unwrap();
    let names = entries.map(|it| it.unwrap().file_name().into_string().unwrap());
    names.filter(|name| name.starts_with(prefix)).collect()
}

fn copy(from: &Path, to: &Path) {
    Program::new("cp").split_args("-a").argument(from).argument(to).run_successfully();
}

fn list_strays(cluster: &Cluster, topic: &str, part: &str) -> Vec<Value> {
    cluster.janus_json(&format!("strays list {topic}"))[part].as_array().unwrap().clone()
}

fn metrics(cluster: &Cluster, broker: usize) -> String {
    let status = cluster.status();
    http(status["brokers"][broker - 1]["metrics"].as_str().unwrap(), "GET", "/metrics", &[], "").1
}

/// Deletes a topic while a broker is down, and runs `meanwhile` before the broker returns.
fn check_deletion_while_broker_is_down(cluster: &Cluster, meanwhile: impl Fn()) {
    let long = "x".repeat(249);
    for topic in ["deleted", "moved", &long] {
        cluster.create_topic(topic, 1, &[]);
        produce(cluster, topic, 0..10);
    }
    cluster.kill("broker 3");
    cluster.janus_json(&format!("topics delete deleted {long} --yes"));
    cluster.janus_json(&format!("topics create {long} --partitions 1 --replication-factor 3"));
    cluster.janus_json("topics move moved --to 1,2");
    meanwhile();
    cluster.janus_json("start broker 3");
    assert_eq!(list_strays(cluster, "", "strays"), [] as [Value; 0]);
    cluster.wait_until_in_sync();
    eventually("the files are removed", || {
        let left = [(1, "deleted"), (3, "deleted"), (3, "moved"), (3, "xxx")];
        (left.map(|(broker, name)| directories(cluster, broker, name).len()) == [0, 0, 0, 1])
            .then_some(())
    });
    let log = cluster.janus("logs broker 3").run_successfully();
    assert!(log.contains("deleted-0: the topic was deleted"), "{log}");
    let is_moved = |it: &str| it.contains("moved-0") && it.contains("the replica was reassigned");
    assert!(log.lines().any(is_moved), "{log}");
}

#[test]
fn deletion_frees_the_disk_of_a_broker_that_was_down() {
    with_cluster(&[], |cluster| {
        check_deletion_while_broker_is_down(cluster, || {
            drop(cluster.janus_json("restart controller active"))
        });
    });
}

#[test]
fn strays_of_an_earlier_version_return_or_can_be_restored() {
    with_cluster(&SETTINGS, |cluster| {
        cluster.create_topic("orders", 1, &[]);
        produce(cluster, "orders", 0..100);
        cluster.janus_json("down");
        // Rename the logs with a `-stray` suffix, as an earlier release did when it started with
        // empty metadata. Also give brokers 2 and 3 new empty logs, as if they had later received
        // the correct metadata.
        for broker in 1..=3 {
            let directory = cluster.log_dir(broker);
            let stray = |topic| directory.join(format!("{topic}-0.{broker:032x}-stray"));
            let log = directory.join("orders-0");
            fs::rename(&log, stray("orders")).unwrap();
            if broker > 1 {
                fs::create_dir(&log).unwrap();
                fs::write(log.join("00000000000000000000.log"), "").unwrap();
                copy(&stray("orders").join("partition.metadata"), &log);
            }
            for name in ["replication-offset-checkpoint", "recovery-point-offset-checkpoint"] {
                fs::write(directory.join(name), "0\n0\n").unwrap();
            }
            fs::write(directory.join("janus-high-watermarks"), "").unwrap();
            copy(&stray("orders"), &stray("forgotten"));
            let id = "version: 0\ntopic_id: forgottenforgottenforA";
            fs::write(stray("forgotten").join("partition.metadata"), id).unwrap();
        }
        cluster.janus_json("up --detach");
        cluster.wait_until_in_sync();
        produce(cluster, "orders", 100..110);
        assert_serves(cluster, "orders", 0..110);

        assert!(metrics(cluster, 1).contains("\njanus_stray_logs 1\n"));
        let remote =
            |words: &str| janus(&format!("--bootstrap {} strays {words}", cluster.bootstrap));
        assert_eq!(remote("list").run_successfully().matches("forgottenforgottenforA").count(), 3);
        assert!(remote("delete forgotten").run().expect_failure(2).contains("--yes"));
        assert!(
            remote("delete ../data/orders-0 --yes").run().expect_failure(1).contains("no stray")
        );
        remote("delete forgotten --broker 3 --yes").run_successfully();
        eventually("it is removed", || {
            directories(cluster, 3, "forgotten").is_empty().then_some(())
        });
        remote("restore forgotten").run_successfully();
        cluster.wait_until_in_sync();
        produce(cluster, "forgotten", 100..105);
        assert_serves(cluster, "forgotten", 0..105);
        assert!(list_strays(cluster, "", "strays").is_empty());
    });
}

#[test]
fn followers_keep_the_committed_records_that_their_leader_lacks() {
    let trusting = ["janus.unclean.recovery.timeout.ms=0"];
    with_cluster(&[&SETTINGS[..], &trusting].concat(), |cluster| {
        let topics = ["kept", "dropped"];
        let log = |topic| cluster.log_dir(1).join(format!("{topic}-0"));
        for topic in topics {
            cluster.create_topic(topic, 1, &[]);
            produce(cluster, topic, 0..10);
            copy(&log(topic), &cluster.scratch_dir().join(topic));
            produce(cluster, topic, 10..110);
        }
        cluster.janus_json("config set topic dropped unclean.leader.election.enable=true");
        // Make broker 1 the last ISR member. It is then restarted with older logs.
        cluster.kill("broker 2");
        cluster.kill("broker 3");
        eventually("broker 1 is alone", || {
            let is_alone = |topic| {
                cluster.janus_json(&format!("topics describe {topic}"))[0]["partitions"][0]["isr"]
                    == serde_json::json!([1])
            };
            topics.into_iter().all(is_alone).then_some(())
        });
        cluster.kill("broker 1");
        for topic in topics {
            fs::remove_dir_all(log(topic)).unwrap();
            copy(&cluster.scratch_dir().join(topic), &log(topic));
        }
        // A restored disk does not know how long its logs have been.
        fs::write(cluster.log_dir(1).join("janus-high-watermarks"), "").unwrap();
        cluster.janus_json("start broker 1");
        cluster.janus_json("start all");
        cluster.wait_until_in_sync();
        assert_serves(cluster, "kept", 0..110);
        assert_serves(cluster, "dropped", 0..10);

        cluster.janus_json("strays restore dropped --broker 3 --as rescued");
        assert_serves(cluster, "rescued", 10..110);
        produce(cluster, "dropped", 10..15);
        let unnamed =
            cluster.janus("strays restore dropped --replace --yes").run().expect_failure(1);
        assert!(unnamed.contains("name the stray's directory"), "{unnamed}");
        let stray = &directories(cluster, 2, "dropped-0.")[0];
        cluster.janus_json(&format!("strays restore {stray} --replace --yes"));
        cluster.wait_until_in_sync();
        assert_serves(cluster, "dropped", 0..110);
        let displaced = list_strays(cluster, "", "strays");
        assert_eq!(
            displaced.iter().map(|it| it["end_offset"].clone()).collect::<Vec<_>>(),
            [15; 3]
        );
    });
}

#[test]
#[ignore = "slow"]
fn soak_a_follower_that_missed_an_unclean_election_keeps_its_suffix() {
    with_cluster(&SETTINGS, |cluster| {
        cluster.create_topic("orders", 1, &["unclean.leader.election.enable=true"]);
        produce(cluster, "orders", 0..10);
        cluster.janus_json("stop broker 1");
        cluster.janus_json("stop broker 2");
        produce(cluster, "orders", 10..110);
        cluster.kill("broker 3");
        cluster.janus_json("start broker 1");
        cluster.janus_json("start broker 2");
        produce(cluster, "orders", 10..15);
        // Delete `unclean.leader.election.enable`, so that only the config's tombstone in the
        // metadata shows that unclean elections were once allowed.
        cluster.janus_json("topics alter orders --delete-config unclean.leader.election.enable");
        cluster.janus_json("restart broker 1");
        cluster.janus_json("restart controller active");
        cluster.janus_json("start broker 3");
        cluster.wait_until_in_sync();
        assert_eq!(directories(cluster, 3, "orders-0.").len(), 1, "the suffix was not kept");
        assert_serves(cluster, "orders", 0..15);
        cluster.janus_json("strays restore orders --as lost");
        assert_serves(cluster, "lost", 10..110);
    });
}

#[test]
#[ignore = "slow"]
fn soak_a_directory_that_is_left_out_of_log_dirs_and_put_back_loses_nothing() {
    with_cluster(&SETTINGS, |cluster| {
        cluster.allow_logged_error("missing from log.dirs");
        cluster.create_topic("orders", 1, &[]);
        produce(cluster, "orders", 0..100);
        let id = cluster.status()["cluster_id"].as_str().unwrap().to_owned();
        let (first, second) = (cluster.log_dir(1), cluster.scratch_dir().join("second"));
        let properties = first.with_file_name("server.properties");
        let original = fs::read_to_string(&properties).unwrap();
        let restart_with = |log_dirs: &str| {
            cluster.janus_json("stop broker 1");
            let others = original.lines().filter(|line| !line.starts_with("log.dirs"));
            let others: String = others.map(|line| format!("{line}\n")).collect();
            fs::write(&properties, format!("{others}log.dirs={log_dirs}\n")).unwrap();
            janus(&format!("format --ignore-formatted --cluster-id {id} --config"))
                .argument(&properties)
                .run_successfully();
            cluster.janus_json("start broker 1");
        };
        let both = format!("{},{}", first.display(), second.display());
        cluster.janus_json("stop broker 2");
        cluster.janus_json("stop broker 3");
        restart_with(&both);
        restart_with(second.to_str().unwrap());
        cluster.janus_json("start all");
        assert!(!second.join("orders-0").exists(), "an empty log replaced the missing one");
        assert_eq!(cluster.status()["brokers"][0]["offline_replicas"][0], "orders-0");
        restart_with(&both);
        cluster.wait_until_in_sync();
        assert_serves(cluster, "orders", 0..100);
    });
}
