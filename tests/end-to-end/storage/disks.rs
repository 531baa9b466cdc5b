//! Disk faults: full, slow, read-only, unreadable, corrupt, or belonging to another server.
//!
//! The error must name the file, no corrupt data may be served, and no acknowledged record may be
//! lost. Everything else must stay available, and the cluster must recover once space or a replica
//! is back.
//!
//! Each disk is a small tmpfs mounted over a broker's directory, so these tests need root. Slow
//! disks are simulated by preloading `libdisk_faults.so`.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::net::TcpStream;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::thread;

use kafka::ErrorCode;
use kafka::messages::FetchRequest;
use kafka::messages::fetch::{FetchPartition, FetchTopic};
use tests::{Cluster, Mode, Program, eventually, segments_in, with_cluster, with_cluster_in};

use crate::failover::zombies::{read_produce_error, single_record_request};
use crate::support::load::{assert_no_violations, under_load, wait_for_acknowledgements};
use crate::support::wire;

/// The size of a test disk: large enough for a test's records, and small enough to fill quickly.
const DISK_MEGABYTES: usize = 128;

/// The name of a broker's second log directory, a sibling of its first.
pub(crate) const SECOND_DIRECTORY: &str = "second";

/// A file system that is unmounted on drop.
pub(crate) struct Mount {
    directory: PathBuf,
}

impl Mount {
    /// Mounts an empty tmpfs over `directory`.
    pub(crate) fn tmpfs_over(directory: &Path, options: &str) -> Self {
        let mounted = Program::new("mount")
            .split_args(&format!("-t tmpfs -o {options} janus-test"))
            .argument(directory)
            .run();
        assert!(mounted.status.success(), "a disk of its own takes root and mount: {mounted}");
        Self { directory: directory.to_owned() }
    }

    /// Bind-mounts `directory` read-only over itself.
    pub(crate) fn read_only(directory: &Path) -> Self {
        Program::new("mount")
            .split_args("-o bind,ro")
            .argument(directory)
            .argument(directory)
            .run_successfully();
        Self { directory: directory.to_owned() }
    }

    /// Moves a stopped broker's data to a small disk.
    pub(crate) fn move_broker_to_small_disk(cluster: &Cluster, broker: i64) -> Self {
        let directory = cluster.log_dir(broker);
        let large = directory.with_file_name("large");
        fs::rename(&directory, &large).unwrap();
        fs::create_dir(&directory).unwrap();
        let mount = Self::tmpfs_over(&directory, &format!("size={DISK_MEGABYTES}m"));
        Program::new("cp")
            .split_args("-a")
            .argument(large.join("."))
            .argument(&directory)
            .run_successfully();
        mount
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        // Unmount lazily, because a broker may still have open files after a panic.
        let unmounted = Program::new("umount").split_args("-l").argument(&self.directory).run();
        if !unmounted.status.success() {
            eprintln!("{unmounted}");
        }
    }
}

/// Writes a file until nothing more fits on its disk.
pub(crate) fn fill_disk(path: &Path) {
    let mut file = File::create(path).unwrap();
    for block in [1 << 20, 4096, 1] {
        let block = vec![0; block];
        let error = loop {
            if let Err(error) = file.write_all(&block) {
                break error;
            }
        };
        assert_eq!(error.kind(), ErrorKind::StorageFull, "{error}");
    }
}

fn segments_of(cluster: &Cluster, broker: i64, partition: &str) -> Vec<PathBuf> {
    let first = cluster.log_dir(broker);
    let second = first.with_file_name(SECOND_DIRECTORY);
    let segments =
        segments_in(&first.join(partition)).or_else(|_| segments_in(&second.join(partition)));
    segments.unwrap().into_iter().map(|it| it.path).collect()
}

/// The bytes of a partition's log on one broker, from its first segment to its last.
fn read_log_bytes(cluster: &Cluster, broker: i64, partition: &str) -> Vec<u8> {
    let segments = segments_of(cluster, broker, partition);
    segments.iter().flat_map(|segment| fs::read(segment).unwrap()).collect()
}

/// Asserts that all three brokers have identical logs of `partitions`. They must be stopped.
pub(crate) fn assert_logs_are_equal(cluster: &Cluster, partitions: &[&str]) {
    for partition in partitions {
        let first = read_log_bytes(cluster, 1, partition);
        assert!(!first.is_empty(), "{partition} is empty");
        for broker in [2, 3] {
            let other = read_log_bytes(cluster, broker, partition);
            assert!(other == first, "{partition} differs between broker 1 and broker {broker}");
        }
    }
}

#[test]
fn as_root_a_broker_with_a_full_disk_is_fenced_until_space_is_freed() {
    with_cluster(&[], |cluster| {
        cluster.allow_logged_error("No space left on device");
        cluster.janus_json("stop broker 3");
        let disk = Mount::move_broker_to_small_disk(cluster, 3);
        cluster.janus_json("start broker 3");
        cluster.wait_until_in_sync();
        let filler = cluster.log_dir(3).join("filler");
        let report = under_load(cluster, |load| {
            load.start_phase("a disk is full");
            fill_disk(&filler);
            cluster.wait_for_status("the broker has stepped back", |status| {
                let broker = &status["brokers"][2];
                broker["state"] == "fenced" && broker["leaders"] == 0 && status["offline"] == 0
            });
            wait_for_acknowledgements(load);

            load.start_phase("it dies meanwhile");
            cluster.kill("broker 3");
            cluster.janus_json("start --no-wait broker 3");
            eventually("the new process finds the disk full", || {
                let log = cluster.janus("logs broker 3").run_successfully();
                log.rsplit_once("starting broker 3")?.1.contains("is fenced until").then_some(())
            });
            wait_for_acknowledgements(load);

            load.start_phase("there is space");
            fs::remove_file(&filler).unwrap();
            cluster.wait_until_in_sync();
            wait_for_acknowledgements(load);
        });
        assert_no_violations(&report);
        let log = cluster.janus("logs broker 3").run_successfully();
        assert!(log.contains("this broker is fenced until"), "{log}");
        assert!(log.contains("disk space is available again"), "{log}");
        cluster.janus_json("down");
        let partitions = ["orders-0", "orders-1", "orders-2", "orders-3", "orders-4", "orders-5"];
        assert_logs_are_equal(cluster, &partitions);
        drop(disk);
    });
}

/// Lines that contain their topic and line number.
pub(crate) fn lines(topic: &str, count: usize) -> String {
    (0..count).map(|number| format!("{topic} {number} {}\n", "x".repeat(100))).collect()
}

/// Writes lines in many small batches.
pub(crate) fn produce(cluster: &Cluster, lines: &str) {
    let words = "-P -t orders -X acks=all -X batch.num.messages=500";
    cluster.kcat(words).input(lines).run_successfully();
}

/// Changes one byte in the middle of a partition's first segment, and returns the segment.
fn corrupt_segment(cluster: &Cluster, broker: i64, partition: &str) -> PathBuf {
    let segment = cluster.log_dir(broker).join(partition).join("00000000000000000000.log");
    corrupt_byte_at(cluster, broker, partition, fs::metadata(&segment).unwrap().len() / 2);
    segment
}

/// Changes the byte at `position`, counted from the start of a partition's first segment. As with a
/// faulty disk, the change reaches the page cache only when somebody reads the file.
fn corrupt_byte_at(cluster: &Cluster, broker: i64, partition: &str, mut position: u64) {
    for segment in segments_of(cluster, broker, partition) {
        let file = File::options().read(true).write(true).open(&segment).unwrap();
        match position.checked_sub(file.metadata().unwrap().len()) {
            Some(rest) => position = rest,
            None => {
                let mut byte = [0];
                file.read_exact_at(&mut byte, position).unwrap();
                file.write_all_at(&[byte[0] ^ 0x40], position).unwrap();
                return evict(&file);
            }
        }
    }
    panic!("the log of {partition} is too short");
}

/// Writes a file's pages to the disk and evicts them, so that the next read comes from the disk.
pub(crate) fn evict(file: &File) {
    file.sync_data().unwrap();
    rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
}

/// Settings for small segments, so that most records are in rolled segments and soon read from
/// disk.
const SMALL_AND_COLD: [&str; 2] =
    ["log.segment.bytes=1048576", "replica.high.watermark.checkpoint.interval.ms=100"];

#[test]
fn a_corrupt_batch_is_never_served_and_is_repaired_from_another_replica() {
    with_cluster(&SMALL_AND_COLD, |cluster| {
        cluster.allow_logged_error("corrupt data in");
        cluster.create_topic("orders", 1, &[]);
        let written = lines("orders", 50_000);
        produce(cluster, &written);
        let leader = cluster.wait_for_leader("orders", 0);
        let segment = corrupt_segment(cluster, leader, "orders-0");
        // Retry until the broker reads the corrupt file instead of its intact in-memory cache.
        let log = eventually("the batch is repaired", || {
            let read = cluster.kcat("-C -t orders -o beginning -e -q").run_successfully();
            assert!(read == written, "something wrong was served");
            let log = cluster.janus(&format!("logs broker {leader}")).run_successfully();
            log.contains("orders-0: repaired ").then_some(log)
        });
        let words = format!("orders-0: corrupt data in {}", segment.display());
        assert!(log.contains(&words), "{log}");
        assert!(!log.contains("orders-0: truncated"), "{log}");
        assert_eq!(cluster.wait_for_leader("orders", 0), leader);
        cluster.janus_json("down");
        assert_logs_are_equal(cluster, &["orders-0"]);
    });
}

#[test]
fn the_scrubber_alone_repairs_ten_batches_on_each_replica() {
    let scrubbing = [
        "janus.log.scrub.interval.ms=1000",
        "janus.log.scrub.max.bytes.per.second=1000000000",
        "janus.log.rest.ms=300",
    ];
    with_cluster(&[&SMALL_AND_COLD[..], &scrubbing].concat(), |cluster| {
        cluster.allow_logged_error("corrupt data in");
        // Allow "cannot repair" errors: the replica that a broker copies from may itself have an
        // unrepaired batch in the same range.
        cluster.allow_logged_error("cannot repair");
        cluster.create_topic("orders", 1, &[]);
        produce(cluster, &lines("orders", 50_000));
        cluster.wait_until_in_sync();
        let intact = read_log_bytes(cluster, cluster.wait_for_leader("orders", 0), "orders-0");
        let are_intact =
            || (1..=3).all(|broker| read_log_bytes(cluster, broker, "orders-0") == intact);
        eventually("all replicas have the records", || are_intact().then_some(()));

        // Corrupt each of the first 30 batches on one replica, rotating through the brokers.
        let batches = records::batches(&intact).map(|it| it.unwrap().0).take(30);
        let mut count = 0;
        for (batch, broker) in batches.zip([1, 2, 3].into_iter().cycle()) {
            corrupt_byte_at(cluster, broker, "orders-0", (batch.start + batch.len() / 2) as u64);
            count += 1;
        }
        assert_eq!(count, 30);
        eventually("all replicas are intact again", || are_intact().then_some(()));
        cluster.wait_until_in_sync();
    });
}

#[test]
fn a_corrupt_batch_of_a_sole_replica_is_an_error_and_other_batches_are_served() {
    with_cluster(&SMALL_AND_COLD, |cluster| {
        cluster.allow_logged_error("corrupt data in");
        cluster.allow_logged_error("cannot repair");
        cluster.janus_json("topics create orders --partitions 1 --replication-factor 1");
        let written = lines("orders", 50_000);
        produce(cluster, &written);
        let leader = cluster.wait_for_leader("orders", 0);
        let segment = corrupt_segment(cluster, leader, "orders-0");
        let (read, said) = eventually("the damage is found", || {
            let read = cluster.kcat("-C -t orders -o beginning -e -q").run();
            (!read.status.success()).then_some((read.stdout, read.stderr))
        });
        assert!(said.contains("Broker: Invalid message"), "{said}");
        assert!(!read.is_empty() && written.starts_with(&read), "something wrong was served");
        // Check that consuming stopped exactly at the corrupt batch, by reading the next offset.
        // Older librdkafka versions do not print the failing offset.
        let next = cluster.kcat(&format!("-C -t orders -o {} -e -q", read.lines().count())).run();
        assert!(next.stdout.is_empty() && next.stderr.contains("Invalid message"), "{next}");
        // Records after the corrupt batch are still served, and producers are unaffected.
        let tail = cluster.kcat("-C -t orders -o 40000 -e -q").run_successfully();
        assert!(tail == written[written.len() - tail.len()..] && tail.lines().count() == 10_000);
        cluster.kcat("-P -t orders -X acks=all").input("one more\n").run_successfully();
        assert_eq!(cluster.kcat("-C -t orders -o 50000 -e -q").run_successfully(), "one more\n");
        assert_corruption_is_reported_until_deleted(cluster, leader, &segment);
    });
}

/// Checks that the condition reaches `janus status`, the metrics and the log, and then ends.
fn assert_corruption_is_reported_until_deleted(cluster: &Cluster, broker: i64, segment: &Path) {
    let file = segment.display().to_string();
    let status = cluster.wait_for_status("it names the file", |it| {
        it["health"] == "degraded" && it["problems"].to_string().contains(&file)
    });
    let problems = status["problems"].to_string();
    assert_eq!(problems.matches("corruption.md#if-a-repair-fails").count(), 1, "{problems}");
    let reported = status["brokers"].as_array().unwrap().iter().find(|it| it["id"] == broker);
    assert_eq!(reported.unwrap()["conditions"][0]["name"], "corrupt_data");
    let has_sample = || {
        let address = reported.unwrap()["metrics"].as_str().unwrap();
        let (_, page) = tests::http(address, "GET", "/metrics", &[], "");
        let series = "janus_conditions{condition=\"corrupt_data\",severity=\"degraded\"";
        !page.lines().find(|it| it.starts_with(series)).unwrap().ends_with(" 0")
    };
    let log = || cluster.janus(&format!("logs broker {broker}")).run_successfully();
    assert!(has_sample());
    assert!(log().contains(&format!("corrupt data in {file}")));

    cluster.janus("topics delete orders --yes").run_successfully();
    cluster.wait_for_status("the condition has ended", |it| it["health"] == "healthy");
    eventually("its series is 0", || (!has_sample()).then_some(()));
    assert!(log().contains("condition corrupt_data has ended"));
}

#[test]
fn as_root_a_broker_that_cannot_write_exits_and_the_cluster_continues() {
    with_cluster(&["replica.high.watermark.checkpoint.interval.ms=100"], |cluster| {
        cluster.allow_logged_error("Read-only file system");
        let report = under_load(cluster, |load| {
            load.start_phase("a disk takes no writes");
            let disk = Mount::read_only(&cluster.log_dir(3));
            cluster.wait_for_status("the broker has ended", |status| {
                let broker = &status["brokers"][2];
                broker["state"] == "down" && broker["leaders"] == 0 && status["offline"] == 0
            });
            wait_for_acknowledgements(load);
            let log = cluster.janus("logs broker 3").run_successfully();
            let last = log.lines().last().unwrap_or_default();
            // Check only that the error names a file in the log directory, because it is
            // unpredictable which write fails first.
            let directory = cluster.log_dir(3).display().to_string();
            let words = [directory.as_str(), "Read-only file system", "repair the disk"];
            assert!(words.iter().all(|word| last.contains(word)), "{last}");
            // Check that the broker cannot restart on the read-only disk.
            let refused = cluster.janus("start broker 3").run();
            assert!(!refused.status.success(), "{refused}");
            assert!(refused.stderr.contains("Read-only file system"), "{refused}");
            let broker = cluster.broker_program(3).run();
            assert_eq!(broker.status.code(), Some(2), "{broker}");

            load.start_phase("the disk is back");
            drop(disk);
            cluster.janus_json("start broker 3");
            cluster.wait_until_in_sync();
            wait_for_acknowledgements(load);
        });
        assert_no_violations(&report);
        cluster.janus_json("down");
        assert_logs_are_equal(cluster, &["orders-0", "orders-1", "orders-2"]);
    });
}

#[test]
fn an_unreadable_replica_is_moved_aside_and_replicated_again() {
    with_cluster(&SMALL_AND_COLD, |cluster| {
        cluster.create_topic("orders", 3, &[]);
        let written = lines("orders", 100_000);
        produce(cluster, &written);
        cluster.janus_json("stop broker 3");
        // Root ignores permissions, so cause read errors by swapping files and directories.
        let replicas = ["orders-0", "orders-1"].map(|it| cluster.log_dir(3).join(it));
        let segment = replicas[0].join("00000000000000000000.log");
        fs::remove_file(&segment).unwrap();
        fs::create_dir(&segment).unwrap();
        fs::remove_dir_all(&replicas[1]).unwrap();
        fs::write(&replicas[1], "no directory").unwrap();
        cluster.janus_json("start broker 3");
        cluster.wait_until_in_sync();
        let log = cluster.janus("logs broker 3").run_successfully();
        assert!(log.contains(&format!("cannot read {}", segment.display())), "{log}");
        assert!(log.contains(&format!("cannot create {}", replicas[1].display())), "{log}");
        cluster.janus_json("down");
        assert_logs_are_equal(cluster, &["orders-0", "orders-1", "orders-2"]);
    });
}

#[test]
fn a_log_dir_that_is_in_use_or_from_another_cluster_is_rejected() {
    with_cluster(&[], |cluster| {
        cluster.create_topic("orders", 3, &[]);
        let second = cluster.broker_program(3).run().expect_failure(2);
        let directory = cluster.log_dir(3);
        assert!(second.contains(&format!("{} is in use", directory.display())), "{second}");
        cluster.kcat("-P -t orders -X acks=all").input("undisturbed\n").run_successfully();
        cluster.wait_until_in_sync();

        cluster.janus_json("stop broker 3");
        let meta = directory.join("meta.properties");
        let ours = fs::read_to_string(&meta).unwrap();
        let id = cluster.status()["cluster_id"].as_str().unwrap().to_owned();
        let others = "otheotheotheotheotheoA";
        fs::write(&meta, ours.replace(&id, others)).unwrap();
        let refused = cluster.broker_program(3).run().expect_failure(2);
        let words = [format!("{} names cluster {others}", meta.display()), id];
        assert!(words.iter().all(|word| refused.contains(word)), "{refused}");
        fs::write(&meta, ours).unwrap();
        cluster.janus_json("start broker 3");
        cluster.wait_until_in_sync();
        assert_eq!(
            cluster.kcat("-C -t orders -o beginning -e -q").run_successfully(),
            "undisturbed\n"
        );
    });
}

/// Starts a broker with a disk fault. Returns the file that controls the fault.
pub(crate) fn start_on_faulty_disk(cluster: &Cluster, broker: i64, fault: &str) -> PathBuf {
    let binaries = std::env::var_os("JANUS_BIN_DIR").expect("JANUS_BIN_DIR names the binaries");
    let library = Path::new(&binaries).join("libdisk_faults.so");
    assert!(library.exists(), "run: cargo build --release -p preload");
    let control_file = cluster.log_dir(broker).with_file_name("disk");
    cluster
        .janus(&format!("start broker {broker}"))
        .env("LD_PRELOAD", library.to_str().unwrap())
        .env("DISK_FAULTS_BELOW", cluster.log_dir(broker).to_str().unwrap())
        .env("DISK_FAULTS_FILE", control_file.to_str().unwrap())
        .run_successfully();
    fs::write(&control_file, fault).unwrap();
    control_file
}

#[test]
fn a_slow_disk_delays_only_producers() {
    const WRITERS: usize = 4;
    const RECORDS: usize = 6;
    const READS: usize = 20;
    // Long sessions, so that a stalled test machine does not get a broker fenced.
    let long_sessions = ["broker.session.timeout.ms=10000", "zookeeper.session.timeout.ms=10000"];
    with_cluster(&long_sessions, |cluster| {
        // Without syncs, each record is acknowledged before the next one is written.
        cluster.janus_json(
            "topics create written --partitions 1 --replication-factor 1 --config flush.messages=1000",
        );
        cluster.janus_json("topics create read --partitions 3 --replication-factor 1");
        let broker = cluster.wait_for_leader("written", 0);
        let partition = (0..3).find(|it| cluster.wait_for_leader("read", *it) == broker).unwrap();
        cluster
            .kcat(&format!("-P -t read -p {partition} -X acks=all"))
            .input("there\n")
            .run_successfully();
        cluster.janus_json(&format!("stop broker {broker}"));
        start_on_faulty_disk(cluster, broker, "slow 1000");
        let epoch = || {
            assert_eq!(cluster.wait_for_leader("written", 0), broker);
            cluster.janus_json("topics describe written")[0]["partitions"][0]["leader_epoch"]
                .clone()
        };
        let before = epoch();

        let port = cluster.status()["brokers"][broker as usize - 1]["port"].as_u64().unwrap();
        let connect = || TcpStream::connect(("127.0.0.1", port as u16)).unwrap();
        let partition = FetchPartition {
            partition: partition as i32,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        };
        let topic =
            FetchTopic { topic: "read".into(), partitions: vec![partition], ..Default::default() };
        let fetch = FetchRequest {
            replica_id: -1,
            max_bytes: 1 << 20,
            session_epoch: -1,
            topics: vec![topic],
            ..Default::default()
        };
        let written = AtomicUsize::new(0);
        thread::scope(|scope| {
            for _ in 0..WRITERS {
                scope.spawn(|| {
                    let mut stream = connect();
                    let requests = single_record_request("written", b"slow").repeat(RECORDS);
                    stream.write_all(&requests).unwrap();
                    for _ in 0..RECORDS {
                        assert_eq!(read_produce_error(&mut stream), ErrorCode::None);
                        written.fetch_add(1, Relaxed);
                    }
                });
            }
            eventually("the disk is busy", || (written.load(Relaxed) > 0).then_some(()));
            let mut stream = connect();
            for _ in 0..READS {
                let answer = wire::call(&mut stream, &fetch, 11);
                let read = &answer.responses[0].partitions[0];
                assert!(read.records.as_ref().is_some_and(|it| !it.0.is_empty()), "{read:?}");
            }
            let written = written.load(Relaxed);
            assert!(written < WRITERS * RECORDS / 2, "reads waited for {written} writes");
        });
        // Check that the broker was not fenced, although its disk was busy for longer than the
        // session timeout.
        assert_eq!(epoch(), before, "the broker was fenced");
        // Kill the broker: on the slow disk, a graceful shutdown would take a second for each file.
        cluster.kill(&format!("broker {broker}"));
    });
}

#[test]
fn a_server_whose_files_are_replaced_while_it_runs_stops() {
    with_cluster_in(
        Mode::Raft,
        &["replica.high.watermark.checkpoint.interval.ms=500"],
        |cluster| {
            // Also allow "No such file" errors: the server may write while the test has briefly
            // renamed its directory.
            cluster.allow_logged_error("No such file or directory");
            cluster.allow_logged_error("deleted or replaced");
            cluster.create_topic("orders", 1, &[]);
            let restore = |path: PathBuf| {
                let backup = cluster.scratch_dir().join("backup");
                // Ignore the exit status: `cp` fails on temporary files that vanish meanwhile.
                Program::new("cp").split_args("-a").argument(&path).argument(&backup).run();
                let replaced = tempfile::tempdir_in(cluster.scratch_dir()).unwrap().keep();
                fs::rename(&path, replaced.join("old")).unwrap();
                fs::rename(&backup, &path).unwrap();
            };
            let targets = [
                ("broker 1", cluster.log_dir(1)),
                ("broker 2", cluster.log_dir(2).join("orders-0")),
                ("controller 101", cluster.data_dir().join("controller-101/data/meta.properties")),
            ];
            for (server, path) in targets {
                cluster.kcat("-P -t orders -X acks=all").input("order\n").run_successfully();
                restore(path);
                let (role, id) = server.split_once(' ').unwrap();
                cluster.wait_for_status("the server has stopped", |status| {
                    let mut servers = status[format!("{role}s")].as_array().unwrap().iter();
                    servers.any(|it| it["id"] == id.parse::<i64>().unwrap() && it["pid"].is_null())
                });
                cluster.janus_json(&format!("start {server}"));
                cluster.wait_until_in_sync();
            }
            assert_eq!(cluster.kcat("-C -t orders -e -q").run_successfully(), "order\n".repeat(3));
        },
    );
}
