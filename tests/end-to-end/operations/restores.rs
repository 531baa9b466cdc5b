//! Restores that meet a running cluster, a damaged backup or an old one.

use std::fs;
use std::path::PathBuf;

use admin_client::Bootstrap;
use lab::load::LoadOptions;
use serde_json::Value;
use tests::{Cluster, Program, SHORT_TIMEOUTS, binaries, eventually, with_cluster};

use super::backups::{
    MACHINES, back_up, backup_dir, consume, lose_ensemble, lose_servers, on_machine, produce,
    restore,
};
use crate::support::load::{assert_no_violations, run_under_load, wait_for_acknowledgements};

const FEW_INTERNAL_PARTITIONS: &str =
    "offsets.topic.num.partitions=2\ntransaction.state.log.num.partitions=1";

fn settings<'a>(more: &[&'a str]) -> Vec<&'a str> {
    [SHORT_TIMEOUTS]
        .into_iter()
        .chain(FEW_INTERNAL_PARTITIONS.lines())
        .chain(more.iter().copied())
        .collect()
}

fn back_up_all(cluster: &Cluster) {
    cluster.wait_until_in_sync();
    MACHINES.iter().for_each(|it| drop(back_up(cluster, *it)));
}

fn restore_topic(cluster: &Cluster, words: &str) -> Program {
    cluster.janus(&format!("-o json restore --topic {words} --from")).argument(backup_dir(cluster))
}

/// Each committed record with its partition, offset and timestamp.
fn records(cluster: &Cluster, topic: &str) -> Vec<String> {
    let all = cluster.kcat(&format!("-C -t {topic} -o beginning -e -q -f %p/%o/%T/%s\\n"));
    let mut lines = Vec::from_iter(all.run_successfully().lines().map(String::from));
    lines.sort();
    lines
}

fn commit_transaction(cluster: &Cluster, topic: &str, partition: i32, lines: &str) {
    let producer = cluster.kcat(&format!("-P -t {topic} -p {partition} -X transactional.id=shop"));
    producer.input(lines.to_owned()).run_successfully();
}

/// Leaves a transaction open in partition 0. The next one aborts it.
fn abandon_transaction(cluster: &Cluster, topic: &str) {
    let read = || {
        let all = format!("-C -t {topic} -p 0 -e -q -X isolation.level=read_uncommitted");
        cluster.kcat(&all).run_successfully().len()
    };
    let (before, words) = (read(), format!("-P -t {topic} -p 0 -X transactional.id=shop"));
    let mut open = cluster.kcat(&words).split_args("-X linger.ms=0").start();
    eventually("a transaction is open", || {
        open.write_stdin(format!("{:05000}\n", 0).as_bytes());
        (read() > before).then_some(())
    });
    open.kill();
}

fn has_condition(cluster: &Cluster, name: &str) -> bool {
    cluster.status().to_string().contains(&format!("\"{name}\""))
}

#[test]
fn a_deleted_transactional_topic_returns_while_another_is_written_to() {
    with_cluster(&settings(&["default.replication.factor=3"]), |cluster| {
        cluster.janus_json(
            "topics create orders --partitions 3 --replication-factor 2 --config max.message.bytes=70000 \
             --config min.insync.replicas=1",
        );
        commit_transaction(cluster, "orders", 0, "deleted\nfirst\n");
        abandon_transaction(cluster, "orders");
        commit_transaction(cluster, "orders", 0, "second\n");
        commit_transaction(cluster, "orders", 1, "third\n");
        cluster.janus_json("topics delete-records orders --partition 0 --before 1 --yes");
        cluster.janus_json("groups reset-offsets billing --topic orders --to latest --execute");
        commit_transaction(cluster, "orders", 1, "unread\n");
        abandon_transaction(cluster, "orders");
        let saved = records(cluster, "orders");
        assert_eq!(saved.len(), 4, "{saved:?}");
        back_up_all(cluster);
        let error = restore_topic(cluster, "orders").run().expect_failure(1);
        assert!(error.contains("never overwrites"), "{error}");
        cluster.janus_json("topics delete orders --yes");
        back_up_all(cluster);

        cluster.create_topic("other", 1, &[]);
        let options = LoadOptions::new(&Bootstrap::plaintext(&cluster.bootstrap), "other");
        let report = run_under_load(options, |load| {
            wait_for_acknowledgements(load);
            let restored = restore_topic(cluster, "orders --groups").run_successfully();
            let restored: Value = serde_json::from_str(&restored).unwrap();
            assert_eq!(restored["topic"]["aborted_transactions"], 1);
            wait_for_acknowledgements(load);
        });
        assert_no_violations(&report);

        assert_eq!(records(cluster, "orders"), saved);
        let described = cluster.janus_json("topics describe orders");
        assert_eq!(described[0]["partitions"][2]["replicas"].as_array().unwrap().len(), 2);
        assert!(described.to_string().contains("70000"), "{described}");
        commit_transaction(cluster, "orders", 0, "new\n");
        let resumed = cluster.kcat("-G billing -e -q -X auto.offset.reset=error orders");
        let resumed = resumed.run_successfully();
        assert!(["unread\nnew\n", "new\nunread\n"].contains(&&*resumed), "{resumed}");
    });
}

#[test]
#[ignore = "slow"]
fn soak_an_interrupted_restore_of_a_topic_continues_across_a_failover() {
    with_cluster(&settings(&[]), |cluster| {
        cluster.create_topic("orders", 1, &[]);
        let orders = produce(cluster, "orders", 0..8_000);
        back_up_all(cluster);
        cluster.janus_json("topics delete orders --yes");
        let slowly = || restore_topic(cluster, "orders --rate 1MB").start();
        let await_records = |count: usize| {
            eventually("the topic grows", || {
                let read =
                    cluster.kcat("-C -t orders -e -q -X allow.auto.create.topics=false").run();
                (read.stdout.lines().count() >= count).then_some(())
            });
        };
        let first = slowly();
        await_records(1);
        first.kill();
        cluster.janus("produce orders").input("early\n".to_owned()).run().expect_failure(1);
        back_up_all(cluster);
        let second = slowly();
        await_records(3_000);
        cluster.kill(&format!("broker {}", cluster.wait_for_leader("orders", 0)));
        assert!(second.close_stdin_and_wait().0.success());
        assert!(consume(cluster, "orders") == orders, "other records than were backed up");
    });
}

fn restore_broker(cluster: &Cluster, lost: i64) {
    cluster.kill(&format!("broker {lost}"));
    fs::remove_dir_all(cluster.log_dir(lost)).unwrap();
    let file = cluster.data_dir().join(format!("broker-{lost}/server.properties"));
    let command = cluster.janus("restore --from").argument(backup_dir(cluster));
    command.argument("--broker").argument(file).run_successfully();
}

#[test]
#[ignore = "slow"]
fn soak_restored_logs_that_name_no_history_win_no_election() {
    with_cluster(&settings(&[]), |cluster| {
        cluster.create_topic("orders", 1, &[]);
        abandon_transaction(cluster, "orders");
        back_up_all(cluster);
        commit_transaction(cluster, "orders", 0, &"after the backup\n".repeat(100));
        let saved = records(cluster, "orders");
        restore_broker(cluster, 3);
        // A restore with 0.4.0 leaves no such file.
        fs::remove_file(cluster.log_dir(3).join("janus-metadata-checkpoint")).ok();
        cluster.janus("start broker 3").run_successfully();
        cluster.wait_until_in_sync();
        assert_eq!(records(cluster, "orders"), saved);
    });
}

#[test]
#[ignore = "slow"]
fn soak_restored_brokers_change_nothing_in_the_cluster_that_kept_running() {
    with_cluster(&settings(&[]), |cluster| {
        cluster.allow_logged_error("metadata store rejected");
        cluster.create_topic("orders", 1, &[]);
        abandon_transaction(cluster, "orders");
        back_up_all(cluster);
        commit_transaction(cluster, "orders", 0, "after the backup\n");
        let saved = records(cluster, "orders");
        // The second time, the restored brokers outnumber the one that is left.
        for (lost, named) in [(3, "broker 3"), (2, "broker 2, broker 3")] {
            restore_broker(cluster, lost);
            cluster.janus(&format!("start --no-wait broker {lost}")).run_successfully();
            eventually("the status names the broker", || {
                let problem = cluster.status()["store_problem"].to_string();
                (problem.contains(named) && problem.contains("Replacing a machine")).then_some(())
            });
            cluster.janus_json(&format!("topics create after-{lost} --replication-factor 1"));
            assert_eq!(records(cluster, "orders"), saved);
        }
    });
}

/// The largest files of a part, largest first.
fn largest_objects(cluster: &Cluster, number: i64) -> Vec<PathBuf> {
    let list = |path: PathBuf| fs::read_dir(path).unwrap().map(|it| it.unwrap().path());
    let objects = backup_dir(cluster).join(format!("broker-{number}/objects"));
    let mut files = Vec::from_iter(list(objects).flat_map(list));
    files.sort_by_key(|it| std::cmp::Reverse(it.metadata().unwrap().len()));
    files
}

fn flip_a_bit(path: &PathBuf) {
    let mut bytes = fs::read(path).unwrap();
    bytes[1000] ^= 1;
    fs::write(path, bytes).unwrap();
}

fn create_scratch_on_broker_3(cluster: &Cluster) {
    cluster.janus_json("topics create scratch --partitions 1 --replication-factor 1");
    cluster.janus_json("topics move scratch --to 3");
}

#[test]
#[ignore = "slow"]
fn soak_a_damaged_backup_restores_what_is_intact() {
    with_cluster(&settings(&[]), |cluster| {
        cluster.create_topic("orders", 1, &[]);
        create_scratch_on_broker_3(cluster);
        let (orders, first) =
            (produce(cluster, "orders", 0..900), produce(cluster, "scratch", 0..10));
        back_up_all(cluster);
        produce(cluster, "scratch", 10..500);
        cluster.janus_json("groups reset-offsets readers --topic scratch --to latest --execute");
        back_up_all(cluster);
        largest_objects(cluster, 3)[..2].iter().for_each(flip_a_bit);
        let verify = cluster.janus("backup --verify").argument(backup_dir(cluster));
        assert!(verify.run().expect_failure(1).contains("a restore would lose data"));

        lose_servers(cluster);
        lose_ensemble(cluster);
        let error = on_machine(cluster, 3, "restore --from").run().expect_failure(1);
        assert!(error.contains("scratch-0 is old") && !error.contains("orders-0"), "{error}");
        on_machine(cluster, 3, "restore --accept-data-loss --from").run_successfully();
        for number in [1, 2] {
            on_machine(cluster, number, "restore --from").run_successfully();
        }
        cluster.janus("up --detach").run_successfully();
        cluster.wait_until_in_sync();
        assert!(consume(cluster, "orders") == orders, "other records than were backed up");
        assert_eq!(consume(cluster, "scratch"), first);
        let new = produce(cluster, "scratch", 600..601);
        assert_eq!(cluster.janus_json("groups describe readers")["lag"], 1);
        cluster.janus_json("topics move scratch --to 1");
        assert_eq!(consume(cluster, "scratch"), first + &new);
    });
}

#[test]
#[ignore = "slow"]
fn soak_the_last_copy_of_an_offline_partition_outlives_the_later_runs() {
    with_cluster(&settings(&[]), |cluster| {
        cluster.allow_logged_error("scratch-0");
        cluster.create_topic("orders", 1, &[]);
        create_scratch_on_broker_3(cluster);
        let (mut orders, scratch) =
            (produce(cluster, "orders", 0..10), produce(cluster, "scratch", 0..10));
        back_up_all(cluster);
        cluster.janus("stop broker 3").run_successfully();
        fs::remove_dir_all(cluster.log_dir(3).join("scratch-0")).unwrap();
        cluster.janus("start broker 3").run_successfully();
        for round in 1..=4 {
            orders += &produce(cluster, "orders", round * 10..round * 10 + 10);
            [1, 2].iter().for_each(|it| drop(back_up(cluster, *it)));
            on_machine(cluster, 3, "backup --to").run();
        }
        lose_servers(cluster);
        lose_ensemble(cluster);
        restore(cluster);
        cluster.janus("up --detach").run_successfully();
        cluster.wait_until_in_sync();
        assert_eq!([consume(cluster, "orders"), consume(cluster, "scratch")], [orders, scratch]);
    });
}

#[test]
#[ignore = "slow"]
fn soak_the_backup_keeps_the_records_whose_loss_was_accepted() {
    with_cluster(&settings(&[]), |cluster| {
        cluster.allow_logged_error("scratch-0");
        create_scratch_on_broker_3(cluster);
        let scratch = produce(cluster, "scratch", 0..10);
        back_up_all(cluster);
        cluster.janus("stop broker 3").run_successfully();
        fs::remove_dir_all(cluster.log_dir(3).join("scratch-0")).unwrap();
        cluster.janus("start broker 3").run_successfully();
        cluster.janus("mode recover --accept-data-loss --yes").run_successfully();
        produce(cluster, "scratch", 10..30);
        on_machine(cluster, 3, "backup --keep 1 --to").run_successfully();
        let verified =
            cluster.janus_json(&format!("backup --verify {}", backup_dir(cluster).display()));
        let before = verified["warnings"][0].as_str().unwrap().rsplit_once(' ').unwrap().1;
        restore_topic(cluster, &format!("scratch --as lost --before {before}")).run_successfully();
        assert_eq!(consume(cluster, "lost"), scratch);
    });
}

#[test]
#[ignore = "slow"]
fn soak_an_old_backup_keeps_its_records_and_offsets_until_the_operator_agrees() {
    let checks = ["log.retention.check.interval.ms=200", "offsets.retention.check.interval.ms=200"];
    let more = [checks[0], checks[1], "offsets.retention.minutes=1"];
    with_cluster(&settings(&more), |cluster| {
        cluster.create_topic("orders", 1, &[]);
        cluster.janus_json("topics create events --partitions 1 --config retention.ms=50000");
        let [events, _] = ["events", "orders"].map(|it| produce(cluster, it, 0..10));
        cluster.janus_json("groups reset-offsets nightly --topic orders --to latest --execute");
        back_up_all(cluster);
        let has_group = || cluster.janus("groups describe nightly").run().status.success();
        for _ in 0..3 {
            let give_up = std::time::Instant::now() + std::time::Duration::from_secs(25);
            eventually("time passes", || {
                (!has_group() || std::time::Instant::now() > give_up).then_some(())
            });
        }
        assert!(!has_group() && consume(cluster, "events").is_empty());
        let topic = restore_topic(cluster, "events --as kept").run_successfully();
        let topic: Value = serde_json::from_str(&topic).unwrap();
        assert_eq!(topic["topic"]["suspended_retention_ms"], 50000);
        assert_eq!(consume(cluster, "kept"), events);

        lose_servers(cluster);
        lose_ensemble(cluster);
        for number in MACHINES {
            let named = on_machine(cluster, number, "restore --from").run_successfully();
            let named = &serde_json::from_str::<Value>(&named).unwrap()["expiring"];
            assert_eq!(named["records"]["events"]["0"], serde_json::json!([0, 10]));
            assert_eq!(named["offsets"]["nightly"][0], "orders");
        }
        cluster.janus("up --detach").run_successfully();
        cluster.wait_until_in_sync();
        // Retention by size shows that the brokers have run their checks.
        cluster.janus_json(
            "topics create sized --partitions 1 --config retention.bytes=1 --config segment.ms=1",
        );
        eventually("a segment is deleted", || {
            produce(cluster, "sized", 0..1);
            let first = cluster.kcat("-C -t sized -c 1 -e -q -f %o").run_successfully();
            first.parse::<i64>().ok().filter(|it| *it > 5)
        });
        assert!(has_group() && has_condition(cluster, "expiration_paused"));
        assert_eq!(consume(cluster, "events"), events);

        cluster.janus_json("config unset broker default janus.expiration.paused");
        eventually("both expire", || {
            (!has_group() && consume(cluster, "events").is_empty()).then_some(())
        });
    });
}

#[test]
#[ignore = "slow"]
fn soak_a_write_that_fails_only_at_its_close_fails_the_run_and_deletes_nothing() {
    with_cluster(&settings(&[]), |cluster| {
        cluster.create_topic("orders", 1, &[]);
        back_up_all(cluster);
        let list =
            || cluster.janus_json(&format!("backup --list {}", backup_dir(cluster).display()));
        let started = |list: Value| {
            Vec::from_iter(list["runs"].as_array().unwrap().iter().map(|it| it["started"].clone()))
        };
        let before = started(list());
        produce(cluster, "orders", 0..90);
        let failing = Program::new("strace")
            .split_args("-f -o /dev/null -e trace=close -e inject=close:error=EIO -P")
            .argument(backup_dir(cluster).join("broker-1/objects/incoming"))
            .argument(binaries().join("janus"))
            .split_args("backup --keep 1 --to")
            .argument(backup_dir(cluster))
            .argument("--broker")
            .argument(cluster.data_dir().join("broker-1/server.properties"));
        let error = failing.run().expect_failure(1);
        assert!(error.contains("Input/output error"), "{error}");
        assert_eq!(started(list()), before);
        cluster.janus("backup --verify").argument(backup_dir(cluster)).run_successfully();
    });
}

#[test]
fn a_backup_is_overdue_until_a_run_reaches_its_destination() {
    with_cluster(&settings(&["janus.backup.max.age.ms=3600000"]), |cluster| {
        let error = on_machine(cluster, 1, "backup --no-create --to").run().expect_failure(1);
        assert!(error.contains("not mounted") && !backup_dir(cluster).exists(), "{error}");
        assert!(back_up(cluster, 1)["warnings"][0].as_str().unwrap().contains("--no-create"));
        assert!(has_condition(cluster, "backup_overdue"));
        for number in [2, 3] {
            on_machine(cluster, number, "backup --no-create --rate 1MB --to").run_successfully();
        }
        assert!(!has_condition(cluster, "backup_overdue"));
        cluster.janus_json("config set broker default janus.backup.max.age.ms=1");
        eventually("it is overdue", || has_condition(cluster, "backup_overdue").then_some(()));
    });
}
