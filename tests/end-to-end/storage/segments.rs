//! Log storage: compatibility with `kafka-dump-log`, retention and compaction.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use tests::{Cluster, Segment, eventually, kafka_tool, segments_in, with_cluster};

/// Settings for fast retention and compaction.
const EAGER: [&str; 4] = [
    "log.initial.task.delay.ms=0",
    "log.retention.check.interval.ms=200",
    "log.segment.delete.delay.ms=100",
    "log.cleaner.backoff.ms=100",
];

#[test]
#[ignore = "slow"]
fn soak_kafka_dump_log_reads_every_file_of_a_used_cluster() {
    with_cluster(&["log.segment.bytes=1048576"], |cluster| {
        cluster.create_topic("orders", 2, &[]);
        let line = "a line of text that is as long as many lines are, to fill the segments soon";
        let mut written = 0;
        for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
            let lines: String =
                (0..20_000).map(|number| format!("{codec}-{number}\t{line} {number}\n")).collect();
            // Kill a leader while producing, so that logs are truncated and recovered.
            let mut producer = cluster
                .kcat(&format!("-P -t orders -z {codec} -X acks=all -X enable.idempotence=true"))
                .argument("-K\t")
                .start();
            let (first, second) = lines.split_at(lines.len() / 2);
            producer.write_stdin(first.as_bytes());
            let broker = cluster.kill("leader orders 0");
            producer.write_stdin(second.as_bytes());
            cluster.janus_json(&format!("start broker {broker}"));
            cluster.wait_until_in_sync();
            let (status, said) = producer.close_stdin_and_wait();
            assert!(status.success(), "{said:?}");
            written += 20_000;
        }
        cluster.kcat("-G billing -X auto.offset.reset=earliest -e -q orders").run_successfully();
        cluster.janus_json("down");

        for broker in 1..=3 {
            let files = files_below(&cluster.log_dir(broker));
            let of_kind = |kind: &str| -> Vec<&PathBuf> {
                files.iter().filter(|path| path.extension().is_some_and(|it| it == kind)).collect()
            };
            let logs = of_kind("log");
            assert!(logs.len() > 4, "the logs of broker {broker} were not rolled: {logs:?}");
            let dumped = dump_log_and_assert_valid(&logs, "--deep-iteration");
            let of_orders =
                logs.iter().filter(|path| partition_dir_name(path).starts_with("orders-"));
            let records: usize = of_orders
                .map(|path| {
                    let from = dumped.find(&format!("Dumping {}", path.display())).unwrap();
                    let section = &dumped[from + 1..];
                    let section = section.split("\nDumping ").next().unwrap();
                    section.lines().filter(|line| line.starts_with("| offset: ")).count()
                })
                .sum();
            assert_eq!(records, written, "records on broker {broker}");

            let indexes = [of_kind("index"), of_kind("timeindex"), of_kind("txnindex")].concat();
            assert!(indexes.len() >= 2 * logs.len(), "{indexes:?}");
            let checked = dump_log_and_assert_valid(&indexes, "--index-sanity-check");
            assert!(checked.contains("passed sanity check"), "{checked}");
            dump_log_and_assert_valid(&indexes, "--verify-index-only");
            let snapshots = of_kind("snapshot");
            assert!(!snapshots.is_empty(), "broker {broker} remembers no producers");
            assert!(
                dump_log_and_assert_valid(&snapshots, "").contains("producerId: "),
                "no producer in {snapshots:?}"
            );

            let groups: Vec<&PathBuf> = logs
                .into_iter()
                .filter(|path| partition_dir_name(path).starts_with("__consumer_offsets-"))
                .filter(|path| path.metadata().unwrap().len() > 0)
                .collect();
            let offsets = dump_log_and_assert_valid(&groups, "--offsets-decoder");
            assert!(offsets.contains(r#""group":"billing""#), "{offsets}");
        }
    });
}

/// Dumps some files with Kafka's tool, which must find nothing wrong with any of them.
fn dump_log_and_assert_valid(files: &[&PathBuf], words: &str) -> String {
    let names: Vec<String> = files.iter().map(|path| path.display().to_string()).collect();
    let dumped = kafka_tool("kafka-dump-log", &format!("{words} --files"))
        .argument(names.join(","))
        .run()
        .assert_success();
    let complaints = [
        "Exception",
        "mismatch",
        "Mismatch",
        "out of order",
        "not found in the log",
        "invalid bytes",
        "isvalid: false",
        "is followed by",
    ];
    let complaint = dumped
        .stdout
        .lines()
        .chain(dumped.stderr.lines())
        // Ignore this false alarm, which Kafka 4.3 prints for every segment that does not begin at
        // 0.
        .filter(|line| !line.trim_start().starts_with("-1 is followed by"))
        .find(|line| complaints.iter().any(|complaint| line.contains(complaint)));
    assert_eq!(complaint, None, "{words}");
    dumped.stdout
}

fn files_below(folder: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        match path.is_dir() {
            true => files.extend(files_below(&path)),
            false => files.push(path),
        }
    }
    files.sort();
    files
}

fn partition_dir_name(path: &Path) -> String {
    path.parent().unwrap().file_name().unwrap().to_string_lossy().into_owned()
}

fn segments(cluster: &Cluster, broker: i64, topic: &str) -> Vec<Segment> {
    segments_in(&cluster.log_dir(broker).join(format!("{topic}-0"))).unwrap()
}

fn first_offset(cluster: &Cluster, topic: &str) -> i64 {
    let answer = cluster.kcat(&format!("-Q -t {topic}:0:-2")).run_successfully();
    answer.trim().rsplit(' ').next().unwrap().parse().unwrap()
}

#[test]
fn retention_deletes_old_segments_by_size_and_by_time() {
    // With these batches, the records that remain exceed the limit only with their headers.
    const RECORDS: i64 = 8200;
    const BATCHES: &str = "-X batch.num.messages=20 -X linger.ms=2000";
    const RETENTION_BYTES: u64 = 2 << 20;
    with_cluster(&EAGER, |cluster| {
        let lines = format!("{}\n", "x".repeat(999)).repeat(RECORDS as usize);
        let by_size = format!("retention.bytes={RETENTION_BYTES}");
        for (topic, limit) in [("large", by_size.as_str()), ("old", "retention.ms=500")] {
            cluster.create_topic(topic, 1, &["segment.bytes=1048576", limit]);
            cluster
                .kcat(&format!("-P -t {topic} -X acks=all {BATCHES}"))
                .input(lines.as_str())
                .run_successfully();
        }
        eventually("everything old is gone", || {
            (first_offset(cluster, "old") == RECORDS).then_some(())
        });

        let bytes = |segments: &[Segment]| segments.iter().map(|it| it.bytes).sum::<u64>();
        let leader = cluster.wait_for_leader("large", 0);
        let kept = eventually("the limit needs the oldest segment", || {
            let kept = segments(cluster, leader, "large");
            (bytes(kept.get(1..)?) < RETENTION_BYTES).then_some(kept)
        });
        assert!(bytes(&kept) >= RETENTION_BYTES, "more was deleted than had to be: {kept:?}");
        let first = first_offset(cluster, "large");
        assert_eq!(
            first, kept[0].base_offset,
            "records of a segment that the limit needs were deleted"
        );
        let left = cluster.kcat("-C -t large -o beginning -e -q").run_successfully();
        assert_eq!(left.lines().count() as i64, RECORDS - first);

        for broker in 1..=3 {
            eventually("no segment ends below the log start offset", || {
                (segments(cluster, broker, "large").get(1)?.base_offset > first).then_some(())
            });
            eventually("only an empty segment remains", || {
                let old = segments(cluster, broker, "old");
                matches!(old[..], [Segment { base_offset: RECORDS, bytes: 0, .. }]).then_some(())
            });
        }
    });
}

#[test]
fn compaction_keeps_the_last_value_of_every_key() {
    with_cluster(&EAGER, |cluster| {
        cluster.create_topic(
            "prices",
            1,
            &[
                "cleanup.policy=compact",
                "segment.ms=200",
                "min.cleanable.dirty.ratio=0.01",
                "delete.retention.ms=100",
            ],
        );
        let write = |records: &str| {
            cluster.kcat("-P -t prices -X acks=all -Z -K :").input(records).run_successfully();
        };
        for round in 0..10 {
            let records = (0..50).map(|key| format!("key-{key}:{round}\n"));
            write(&records.collect::<String>());
        }
        // Write a tombstone for `key-7`.
        write("key-7:\n");
        // The active segment is never compacted, so keep producing to roll it.
        let kept = eventually("old values are gone", || {
            write("filler:x\n");
            let read = cluster
                .kcat("-C -t prices -o beginning -e -q")
                .argument("-f")
                .argument("%k:%s\n")
                .run_successfully();
            let records: Vec<&str> = read.lines().filter(|it| it.starts_with("key-")).collect();
            (records.len() == 49).then(|| {
                let pairs = records.iter().map(|record| record.split_once(':').unwrap());
                pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
            })
        });
        let kept: BTreeMap<String, String> = kept;
        assert_eq!(kept.len(), 49);
        assert!(!kept.contains_key("key-7"));
        assert!(kept.values().all(|value| value == "9"), "{kept:?}");
    });
}
