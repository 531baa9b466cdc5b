//! Log recovery after a kill: a broker keeps all records without rereading all segments.

use std::fs;
use std::os::unix::fs::FileExt;

use serde_json::Value;
use tests::{Cluster, eventually, print_uncaptured, segments_in, with_cluster};

/// Settings under which an idle log is flushed quickly.
const RESTING: [&str; 3] = [
    "janus.log.rest.ms=500",
    "replica.high.watermark.checkpoint.interval.ms=500",
    "log.segment.bytes=1048576",
];

/// Waits until a broker's recovery point checkpoint covers this many records of a topic.
fn wait_until_synced(cluster: &Cluster, broker: i64, topic: &str, records: i64) {
    let checkpoint = cluster.log_dir(broker).join("recovery-point-offset-checkpoint");
    eventually("everything is synced", || {
        let text = fs::read_to_string(&checkpoint).ok()?;
        let offset = |line: &str| -> Option<i64> {
            let (_, offset) = line.strip_prefix(topic)?.strip_prefix(' ')?.split_once(' ')?;
            offset.trim_end().parse().ok()
        };
        (text.lines().filter_map(offset).sum::<i64>() == records).then_some(())
    });
}

/// Kills and restarts a broker, and returns its entry in `janus status`.
fn kill_and_restart(cluster: &Cluster, broker: usize) -> Value {
    cluster.kill(&format!("broker {broker}"));
    cluster.janus_json(&format!("start broker {broker}"));
    let status = cluster.wait_for_status("the broker is back", |status| {
        status["brokers"][broker - 1]["state"] == "running" && status["offline"] == 0
    });
    status["brokers"][broker - 1].clone()
}

#[test]
#[ignore = "slow"]
fn soak_log_recovery_of_an_idle_broker_reads_little_after_a_kill() {
    const PARTITIONS: usize = 2_000;
    const RUNS: i64 = 3;
    const LINES: i64 = 10_000;
    const LINE_BYTES: usize = 10_000;
    const READ_BYTES_MAX: u64 = 50_000_000;
    with_cluster(&RESTING[..2], |cluster| {
        // Stop the other brokers, so that one gets all partitions.
        cluster.janus_json("stop broker 2");
        cluster.janus_json("stop broker 3");
        cluster.janus_json(&format!(
            "topics create orders --partitions {PARTITIONS} --replication-factor 1"
        ));
        let input = cluster.scratch_dir().join("lines");
        fs::write(&input, format!("{}\n", "x".repeat(LINE_BYTES)).repeat(LINES as usize)).unwrap();
        for _ in 0..RUNS {
            let words = "-P -t orders -X acks=all -X sticky.partitioning.linger.ms=0";
            cluster.kcat(words).input_from(&input).run_successfully();
        }
        fs::remove_file(&input).unwrap();
        wait_until_synced(cluster, 1, "orders", RUNS * LINES);

        let broker = kill_and_restart(cluster, 1);
        let io = fs::read_to_string(format!("/proc/{}/io", broker["pid"])).unwrap();
        let read = io.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap();
        let read: u64 = read.parse().unwrap();
        print_uncaptured(format!(
            "  {PARTITIONS} partitions, {} MB: {} MB read at the start",
            RUNS * LINES * LINE_BYTES as i64 / 1_000_000,
            read / 1_000_000
        ));
        assert!(read < READ_BYTES_MAX, "{read} bytes were read");
        let some = cluster.kcat("-C -t orders -p 7 -o beginning -e -q").run_successfully();
        assert!(some.lines().count() > 1 && some.lines().all(|line| line.len() == LINE_BYTES));
    });
}

#[test]
fn a_sole_replica_keeps_its_offsets_and_its_readable_records() {
    with_cluster(&RESTING, |cluster| {
        cluster.allow_logged_error("unreadable");
        cluster.allow_logged_error("skipping corrupt records");
        cluster.allow_logged_error("no other replica is in sync");
        cluster.allow_logged_error("Is a directory");
        cluster.allow_logged_error("corrupt data in");
        cluster.allow_logged_error("cannot repair");
        cluster.janus_json("topics create orders --partitions 1 --replication-factor 1");
        // Use 100 kB records, so that each fills one batch and a segment holds ten of them.
        let line = |number: i64| format!("{number} {}\n", "x".repeat(100_000));
        let lines: String = (0..30).map(line).collect();
        let one_by_one = "-P -t orders -X acks=all -X batch.num.messages=1";
        cluster.kcat(one_by_one).input(lines).run_successfully();
        let broker = cluster.wait_for_leader("orders", 0);
        wait_until_synced(cluster, broker, "orders", 30);

        let segments = segments_in(&cluster.log_dir(broker).join("orders-0")).unwrap();
        let [first, .., last] = &segments[..] else { panic!("{segments:?}") };
        let (first, begin, last) = (&first.path, last.base_offset, &last.path);
        cluster.kill(&format!("broker {broker}"));
        fs::remove_file(first).unwrap();
        fs::create_dir(first).unwrap();
        // Corrupt the first batch of the active segment, which startup must not need to read.
        let file = fs::File::options().write(true).open(last).unwrap();
        file.write_all_at(b"damage", 1000).unwrap();
        cluster.janus_json(&format!("start broker {broker}"));

        eventually("writing goes on", || {
            let written = cluster.kcat(one_by_one).input("one more\n").run();
            written.status.success().then_some(())
        });
        let read = |offset: i64| cluster.kcat(&format!("-C -t orders -o {offset} -c 1 -e -q"));
        assert_eq!(read(30).run_successfully(), "one more\n");
        for readable in [begin - 1, begin + 1, 29] {
            assert_eq!(read(readable).run_successfully(), line(readable));
        }
        for damaged in [0, begin] {
            assert!(!read(damaged).run().status.success(), "{damaged} was served");
        }
    });
}

/// A broker that is stopped before log recovery has finished must not record a clean shutdown.
/// Recovery after a power loss may take minutes, so an operator may well stop the broker during it.
#[test]
fn a_stop_during_log_recovery_is_not_a_clean_shutdown() {
    with_cluster(&[], |cluster| {
        let mark = cluster.log_dir(3).join(".kafka_cleanshutdown");
        let start_and_stop = || {
            // Start the broker while no controller is available, so that it cannot begin log
            // recovery.
            let broker = cluster.broker_program(3);
            let mut broker =
                broker.split_args("--override controlled.shutdown.enable=false").start();
            broker.wait_for_line("port", |line| line.contains("listening on"));
            broker.terminate();
            let (status, said) = broker.close_stdin_and_wait();
            assert!(status.success(), "{said:?}");
            fs::read_to_string(&mark).ok()
        };
        cluster.janus_json("kill broker 3");
        cluster.janus_json("down");
        assert_eq!(start_and_stop(), None);

        cluster.janus_json("up --detach");
        cluster.wait_until_in_sync();
        cluster.janus_json("down");
        let clean = fs::read_to_string(&mark).unwrap();
        assert_eq!(start_and_stop(), Some(clean), "nothing was written since");
    });
}

#[test]
fn leftover_files_of_a_deleted_topic_are_removed_at_the_next_start() {
    with_cluster(&[], |cluster| {
        cluster.janus_json("stop broker 3");
        let left = |name: &str| {
            let folder = cluster.log_dir(3).join(format!("{name}-0.{:032x}-{name}", 1));
            fs::create_dir(&folder).unwrap();
            fs::write(folder.join("00000000000000000000.log"), "records").unwrap();
            folder
        };
        let (deleted, stray) = (left("delete"), left("stray"));
        cluster.janus_json("start broker 3");
        eventually("it is gone", || (!deleted.exists()).then_some(()));
        assert!(stray.exists(), "somebody may want to look at it");
    });
}
