//! Several log directories on one broker, and clusters without free space.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use kafka::ErrorCode;
use kafka::messages::alter_replica_log_dirs::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use kafka::messages::delete_records::{DeleteRecordsPartition, DeleteRecordsTopic};
use kafka::messages::{AlterReplicaLogDirsRequest, DeleteRecordsRequest, DescribeLogDirsRequest};
use serde_json::Value;
use tests::{Cluster, eventually, http, with_cluster};

use crate::storage::disks::{
    Mount, SECOND_DIRECTORY, assert_logs_are_equal, fill_disk, lines, produce,
};
use crate::support::load::{assert_no_violations, under_load, wait_for_acknowledgements};
use crate::support::wire;

const PARTITIONS: [&str; 6] =
    ["orders-0", "orders-1", "orders-2", "orders-3", "orders-4", "orders-5"];

/// Gives broker 3 a second log directory. Its trailing slash must not appear in any report.
fn add_directory(cluster: &Cluster) -> PathBuf {
    let first = cluster.log_dir(3);
    let (second, config) =
        (first.with_file_name(SECOND_DIRECTORY), first.with_file_name("server.properties"));
    cluster.janus_json("stop broker 3");
    let both = format!("log.dirs={},{}/", first.display(), second.display());
    let text = fs::read_to_string(&config).unwrap();
    let text = text.lines().map(|it| if it.starts_with("log.dirs=") { &both } else { it });
    fs::write(&config, Vec::from_iter(text).join("\n")).unwrap();
    let id = cluster.status()["cluster_id"].as_str().unwrap().to_owned();
    let format = cluster.janus(&format!("format --ignore-formatted --cluster-id {id} --config"));
    format.argument(config).run_successfully();
    cluster.janus_json("start broker 3");
    second
}

fn connect(cluster: &Cluster, broker: i64) -> TcpStream {
    let port = cluster.status()["brokers"][broker as usize - 1]["port"].as_u64().unwrap();
    TcpStream::connect(("127.0.0.1", port as u16)).unwrap()
}

fn move_to_log_dir(cluster: &Cluster, directory: &Path, partitions: &[i32]) -> Vec<i16> {
    let topics =
        vec![AlterReplicaLogDirTopic { name: "orders".into(), partitions: partitions.into() }];
    let dirs = vec![AlterReplicaLogDir { path: directory.to_str().unwrap().into(), topics }];
    let response = wire::call(&mut connect(cluster, 3), &AlterReplicaLogDirsRequest { dirs }, 2);
    response.results[0].partitions.iter().map(|it| it.error_code).collect()
}

/// For each directory of broker 3: its error code, and how many current and future logs of `orders`
/// it has.
fn describe_log_dirs(cluster: &Cluster) -> Vec<(i16, usize, usize)> {
    let response =
        wire::call(&mut connect(cluster, 3), &DescribeLogDirsRequest { topics: None }, 4);
    Vec::from_iter(response.results.iter().map(|directory| {
        let topics = directory.topics.iter().filter(|it| &*it.name == "orders");
        let (future, current): (Vec<_>, Vec<_>) =
            topics.flat_map(|it| &it.partitions).partition(|it| it.is_future_key);
        (directory.error_code, current.len(), future.len())
    }))
}

fn wait_for_layout(cluster: &Cluster, wanted: [(i16, usize, usize); 2]) {
    eventually(&format!("the layout {wanted:?}"), || {
        (describe_log_dirs(cluster) == wanted).then_some(())
    });
}

/// The ISR and leader epoch of a partition of `orders`, and how often a leader has changed the ISR.
fn isr_epoch_and_update_count(cluster: &Cluster, partition: usize) -> (Value, Value, usize) {
    let described = &cluster.janus_json("topics describe orders")[0]["partitions"][partition];
    let update = format!("orders-{partition}: ISR updated");
    let updates = cluster.logs().iter().map(|(_, log)| log.matches(&update).count()).sum();
    (described["isr"].clone(), described["leader_epoch"].clone(), updates)
}

fn count_future_logs(directory: &Path) -> usize {
    let names = fs::read_dir(directory).unwrap().map(|it| it.unwrap().file_name());
    names.filter(|it| it.to_string_lossy().ends_with("-future")).count()
}

#[test]
fn replicas_move_between_directories_while_they_serve() {
    with_cluster(&["log.segment.bytes=1048576"], |cluster| {
        let (first, second) = (cluster.log_dir(3), add_directory(cluster));
        let all = [0, 1, 2, 3, 4, 5];
        let rate = "replica.alter.log.dirs.io.max.bytes.per.second";
        let report = under_load(cluster, |load| {
            let errors = [ErrorCode::LogDirNotFound.code(), ErrorCode::ReplicaNotAvailable.code()];
            assert_eq!(move_to_log_dir(cluster, Path::new("/missing"), &[0]), errors[..1]);
            assert_eq!(move_to_log_dir(cluster, &second, &[6]), errors[1..]);
            assert_eq!(move_to_log_dir(cluster, &second, &all), [0; 6]);
            wait_for_layout(cluster, [(0, 0, 0), (0, 6, 0)]);
            wait_for_acknowledgements(load);

            cluster.janus_json(&format!("config set broker 3 {rate}=1"));
            cluster.wait_for_metadata();
            move_to_log_dir(cluster, &first, &[0, 1]);
            wait_for_layout(cluster, [(0, 0, 2), (0, 6, 0)]);
            move_to_log_dir(cluster, &second, &[0]);
            wait_for_layout(cluster, [(0, 0, 1), (0, 6, 0)]);
            eventually("the copy has begun", || (count_future_logs(&first) == 1).then_some(()));
            load.start_phase("the broker dies during a move");
            cluster.kill("broker 3");
            cluster.janus_json("start broker 3");
            assert_eq!(
                (describe_log_dirs(cluster), count_future_logs(&first)),
                (vec![(0, 0, 0), (0, 6, 0)], 0)
            );

            cluster.janus_json(&format!("config unset broker 3 {rate}"));
            cluster.wait_until_in_sync();
            cluster.janus_json("topics elect orders");
            move_to_log_dir(cluster, &first, &all);
            wait_for_layout(cluster, [(0, 6, 0), (0, 0, 0)]);
            load.start_phase("the broker dies after the moves");
            cluster.kill("broker 3");
            cluster.janus_json("start broker 3");
            cluster.wait_until_in_sync();
        });
        assert_no_violations(&report);
        let log = cluster.janus("logs broker 3").run_successfully();
        // A killed leader may retire an uncommitted tail, but no move may leave a stray.
        let is_loss = |it: &str| log.contains(it);
        assert!(!is_loss("replicating the log again") && !is_loss(" as stray "), "{log}");
        cluster.janus_json("down");
        assert_logs_are_equal(cluster, &PARTITIONS);
    });
}

#[test]
fn deleting_a_topic_ends_its_move_and_deletes_the_copy() {
    with_cluster(&["replica.alter.log.dirs.io.max.bytes.per.second=1"], |cluster| {
        cluster.create_topic("orders", 1, &[]);
        produce(cluster, &lines("orders", 100));
        let second = add_directory(cluster);
        assert_eq!(move_to_log_dir(cluster, &second, &[0]), [0]);
        eventually("the copy has begun", || (count_future_logs(&second) == 1).then_some(()));
        cluster.janus_json("topics delete orders --yes");
        eventually("the copy is deleted", || (count_future_logs(&second) == 0).then_some(()));
    });
}

#[test]
fn as_root_a_broker_continues_without_a_failed_directory() {
    with_cluster(&["replica.high.watermark.checkpoint.interval.ms=100"], |cluster| {
        cluster.allow_logged_error("Read-only file system");
        cluster.allow_logged_error("is offline");
        let second = add_directory(cluster);
        let pid = || cluster.status()["brokers"][2]["pid"].as_i64().unwrap();
        let storage_error = ErrorCode::KafkaStorageError.code();
        let report = under_load(cluster, |load| {
            let before = pid();
            let is_spared = |it: &usize| cluster.log_dir(3).join(PARTITIONS[*it]).is_dir();
            let spared = Vec::from_iter((0..PARTITIONS.len()).filter(is_spared));
            assert_eq!(spared.len(), 3);
            let histories =
                || Vec::from_iter(spared.iter().map(|it| isr_epoch_and_update_count(cluster, *it)));
            let histories_before = histories();
            load.start_phase("one of two disks takes no writes");
            let disk = Mount::read_only(&second);
            cluster.wait_for_status("the failed directory is reported", |status| {
                status["brokers"][2]["failed_directory"] == second.to_str().unwrap()
            });
            wait_for_layout(cluster, [(0, 6, 0), (storage_error, 0, 0)]);
            cluster.wait_for_status("all replicas are in sync", |it| it["under_replicated"] == 0);
            wait_for_acknowledgements(load);
            assert_eq!(pid(), before);
            assert_eq!(histories(), histories_before, "partitions {spared:?} keep their ISR");
            assert_eq!(move_to_log_dir(cluster, &second, &[0]), [storage_error]);

            cluster.janus_json("stop broker 3");
            cluster.janus_json("start broker 3");
            assert_eq!(describe_log_dirs(cluster), [(0, 6, 0), (storage_error, 0, 0)]);
            drop(disk);
            cluster.janus_json("stop broker 3");
            cluster.janus_json("start broker 3");
            assert_eq!(describe_log_dirs(cluster), [(0, 6, 0), (0, 0, 0)]);
            cluster.wait_until_in_sync();
        });
        assert_no_violations(&report);
        cluster.janus_json("down");
        assert_logs_are_equal(cluster, &PARTITIONS);
    });
}

#[test]
fn as_root_a_full_directory_affects_only_its_own_replicas() {
    // Use a long lag limit, so that no replica leaves the ISR for lagging during the test.
    with_cluster(&["replica.lag.time.max.ms=600000"], |cluster| {
        cluster.allow_logged_error("No space left on device");
        cluster.janus_json("stop broker 3");
        let disk = Mount::move_broker_to_small_disk(cluster, 3);
        cluster.janus_json("start broker 3");
        let (first, second) = (cluster.log_dir(3), add_directory(cluster));
        cluster.wait_until_in_sync();
        cluster.create_topic("orders", 2, &[]);
        assert!(first.join("orders-0").is_dir() && second.join("orders-1").is_dir());
        let isr_size =
            |partition| isr_epoch_and_update_count(cluster, partition).0.as_array().unwrap().len();
        let write = |topic: &str, partition: i32| {
            let words = format!("-P -t {topic} -p {partition} -X acks=all");
            cluster.kcat(&words).input(lines(topic, 100)).run_successfully();
        };
        write("orders", 0);
        let before = isr_epoch_and_update_count(cluster, 1);

        fill_disk(&first.join("filler"));
        write("orders", 0);
        eventually("the replica in the full directory leaves the ISR", || {
            (isr_size(0) == 2).then_some(())
        });
        write("orders", 1);
        assert_eq!(isr_epoch_and_update_count(cluster, 1), before);
        let status = cluster.status();
        assert_eq!(status["brokers"][2]["state"], "running");
        let address = status["brokers"][2]["metrics"].as_str().unwrap();
        let (_, metrics) = http(address, "GET", "/metrics", &[], "");
        for (directory, is_full) in [(&first, 1), (&second, 0)] {
            let path = directory.display();
            let sample = format!("janus_log_directory_full{{directory=\"{path}\"}} {is_full}");
            assert!(metrics.contains(&sample), "{sample}");
        }
        cluster.create_topic("later", 1, &["min.insync.replicas=3"]);
        write("later", 0);
        assert!(second.join("later-0").is_dir());

        assert_eq!(move_to_log_dir(cluster, &first, &[1]), [ErrorCode::KafkaStorageError.code()]);
        assert_eq!(move_to_log_dir(cluster, &second, &[0]), [0]);
        wait_for_layout(cluster, [(0, 0, 0), (0, 2, 0)]);
        cluster.wait_until_in_sync();
        fs::remove_file(first.join("filler")).unwrap();
        cluster.janus_json("down");
        assert_logs_are_equal(cluster, &["orders-0", "orders-1", "later-0"]);
        drop(disk);
    });
}

#[test]
fn as_root_a_cluster_whose_disks_are_all_full_serves_reads_and_deletions() {
    with_cluster(&[], |cluster| {
        cluster.allow_logged_error("No space left on device");
        let disks = [1, 2, 3].map(|id| {
            cluster.janus_json(&format!("stop broker {id}"));
            let disk = Mount::move_broker_to_small_disk(cluster, id);
            cluster.janus_json(&format!("start broker {id}"));
            disk
        });
        cluster.create_topic("orders", 1, &[]);
        cluster.create_topic("bulk", 1, &[]);
        let written = lines("orders", 1000);
        produce(cluster, &written);
        cluster.kcat("-P -t bulk -X acks=all").input(lines("bulk", 300_000)).run_successfully();
        cluster.wait_until_in_sync();
        (1..=3).for_each(|id| fill_disk(&cluster.log_dir(id).join("filler")));
        let record = "x".repeat(100_000);
        eventually("every broker has noticed", || {
            // Once two brokers are fenced, the ISR is smaller than `min.insync.replicas`. The leader
            // would reject acks=all before it appends, and so would not detect its full disk.
            let producer = cluster.kcat("-P -t bulk -X acks=1 -X message.timeout.ms=500");
            producer.input(record.clone()).run();
            let status = cluster.status();
            status["brokers"].as_array()?.iter().all(|it| it["state"] != "running").then_some(())
        });
        eventually("status names the cause without the secret", || {
            let status = tests::janus(&format!("status --bootstrap {}", cluster.bootstrap)).run();
            let expected = ["no broker is serving", "rejects writes to", "out of disk space"];
            expected.iter().all(|it| status.stderr.contains(it)).then(|| status.expect_failure(1))
        });
        let read = || cluster.kcat("-C -t orders -o beginning -e -q").run_successfully();
        assert!(read() == written);

        // Restart the leader, and check that another broker takes over although that broker's disk
        // is also full.
        let leader = cluster.wait_for_leader("orders", 0);
        cluster.kill(&format!("broker {leader}"));
        cluster.janus_json(&format!("start --no-wait broker {leader}"));
        cluster.wait_for_status("there are leaders again", |it| {
            it["offline"] == 0 && it["brokers"][leader as usize - 1]["leaders"] == 0
        });
        assert!(read() == written);

        let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 999 }];
        let topics = vec![DeleteRecordsTopic { name: "orders".into(), partitions }];
        let request = DeleteRecordsRequest { topics, timeout_ms: 1000 };
        eventually("the records are deleted", || {
            let leader = Some(cluster.wait_for_leader("orders", 0)).filter(|it| *it > 0)?;
            let response = wire::call(&mut connect(cluster, leader), &request, 2);
            (response.topics[0].partitions[0].low_watermark == 999).then_some(())
        });
        assert_eq!(read().lines().count(), 1);
        cluster.janus_json("topics delete bulk --yes");
        cluster.wait_until_in_sync();
        produce(cluster, "writable again\n");
        assert_eq!(read().lines().count(), 2);
        cluster.janus_json("down");
        drop(disks);
    });
}
