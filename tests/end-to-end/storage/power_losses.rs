//! Brokers lose power, one at a time, while transactions write to a compacted topic with small
//! segments.
//!
//! After each power loss, every replica is read and compared key by key with a model. Each
//! transaction also writes a receipt (a record with the transaction's number) to every partition.
//! The receipts reveal the outcome of a commit that was not acknowledged.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use bytes::Bytes;
use fault_injection::FaultyDisk;
use kafka::messages::fetch::{FetchPartition, FetchRequest, FetchTopic};
use records::{AbortFilter, RecordIter, batches};
use tests::{BackgroundProcess, Cluster, eventually, print_uncaptured, with_cluster};

use crate::storage::disks::start_on_faulty_disk;
use crate::support::wire;

const TOPIC: &str = "accounts";
const PARTITIONS: usize = 3;
/// The number of keys per partition. Most keys are not written again for several power losses, so
/// that no later write hides a wrong value.
const KEYS: u64 = 100;
const TRANSACTIONS_PER_LOSS: usize = 30;
const WRITES_PER_TRANSACTION: usize = 6;
/// The topic's `delete.retention.ms`. A read of the log that takes longer than this may miss a
/// tombstone.
const TOMBSTONE_RETENTION: Duration = Duration::from_secs(2);
/// The injected disk fault: slow syncs, which leave rolled segments unsynced for longer.
const DISK_FAULT: &str = "slow-sync 10";
const SETTINGS: [&str; 8] = [
    // Otherwise a power loss would find almost nothing to discard.
    "log.flush.interval.messages=9223372036854775807",
    "log.cleaner.backoff.ms=100",
    "log.cleaner.dedupe.buffer.size=1048576",
    "log.cleaner.min.cleanable.ratio=0.01",
    "log.segment.delete.delay.ms=100",
    "replica.high.watermark.checkpoint.interval.ms=500",
    // Lets consumers read from followers.
    "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector",
    "transaction.state.log.num.partitions=1",
];

/// A key and its value, or `None` for a tombstone.
type KeyValueWrite = (String, Option<String>);
type LatestValues = BTreeMap<String, String>;

/// A number below `limit` that depends only on `seed`.
fn seeded_random(seed: (&str, usize), limit: u64) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(seed) % limit
}

/// The extra record that each transaction writes, so that readers can tell whether it committed.
/// Keys are reused to keep the log small, but only after the replicas have been checked.
fn receipt_record(transaction: usize) -> KeyValueWrite {
    let key = format!("receipt-{}", transaction % (2 * TRANSACTIONS_PER_LOSS));
    (key, Some(transaction.to_string()))
}

/// The records that a transaction writes to a partition. Each value is the transaction's number.
fn writes(transaction: usize, partition: usize) -> Vec<KeyValueWrite> {
    let value = || transaction.to_string();
    let all = (0..WRITES_PER_TRANSACTION).map(|it| transaction * WRITES_PER_TRANSACTION + it);
    let own =
        all.filter(|it| seeded_random(("partition", *it), PARTITIONS as u64) == partition as u64);
    let write = |it| {
        (
            format!("key-{}", seeded_random(("key", it), KEYS)),
            (seeded_random(("delete", it), 3) > 0).then(value),
        )
    };
    own.map(write).chain([receipt_record(transaction)]).collect()
}

fn apply(table: &mut LatestValues, (key, value): KeyValueWrite) {
    match value {
        Some(value) => table.insert(key, value),
        None => table.remove(&key),
    };
}

/// The producer, and the outcome of each transaction.
struct Workload {
    producer: BackgroundProcess,
    submitted: usize,
    /// Whether each finished transaction is committed; `None` if the producer could not tell.
    outcomes: Vec<Option<bool>>,
}

impl Workload {
    fn submit_transaction(&mut self, commit: bool) {
        let mut line = format!("{} {}", self.submitted, if commit { "commit" } else { "abort" });
        for partition in 0..PARTITIONS {
            for (key, value) in writes(self.submitted, partition) {
                line += &format!(" {partition}:{key}:{}", value.unwrap_or_default());
            }
        }
        self.producer.write_stdin(format!("{line}\n").as_bytes());
        self.submitted += 1;
    }

    fn wait_for_outcomes(&mut self, count: usize) {
        while self.outcomes.len() < count {
            let prefix = format!("transaction {} ", self.outcomes.len());
            let line = self.producer.wait_for_line(&prefix, |line| line.starts_with(&prefix));
            self.outcomes.push((!line.ends_with("unknown")).then(|| line.ends_with("committed")));
        }
    }

    /// Ends a round of writes with a committed transaction. A reader that sees this transaction's
    /// receipt record has read all earlier records.
    fn finish_round(&mut self) {
        eventually("a transaction commits", || {
            self.submit_transaction(true);
            self.wait_for_outcomes(self.submitted);
            (self.outcomes.last() == Some(&Some(true))).then_some(())
        });
    }

    /// Compares one replica with the expected records. Returns how many committed records
    /// compaction has removed from it.
    fn verify_replica(&mut self, cluster: &Cluster, broker: usize, partition: usize) -> usize {
        let replica = format!("{TOPIC}-{partition} on broker {broker}");
        let records = eventually(&format!("{replica} has the last receipt"), || {
            let begin = Instant::now();
            let records = read_committed(cluster, broker, partition)?;
            let is_complete = *records.last()? == receipt_record(self.submitted - 1);
            (is_complete && begin.elapsed() < TOMBSTONE_RETENTION / 2).then_some(records)
        });
        let mut found = LatestValues::new();
        records.iter().for_each(|write| apply(&mut found, write.clone()));

        let (mut expected, mut written) = (LatestValues::new(), 0);
        for (transaction, outcome) in self.outcomes.iter_mut().enumerate() {
            // If the producer never learned whether this transaction committed, take the outcome
            // from the first replica that is read. All other replicas must agree.
            if *outcome.get_or_insert_with(|| records.contains(&receipt_record(transaction))) {
                let writes = writes(transaction, partition);
                written += writes.len();
                writes.into_iter().for_each(|write| apply(&mut expected, write));
            }
        }
        for (key, value) in &records {
            let Some(transaction) = value else { continue };
            let outcome = self.outcomes[transaction.parse::<usize>().unwrap()];
            assert_eq!(outcome, Some(true), "{replica} shows {key} of aborted {transaction}");
        }
        for key in expected.keys().chain(found.keys()) {
            assert_eq!(found.get(key), expected.get(key), "{key} in {replica}");
        }
        written.checked_sub(records.len()).expect("no record is duplicated")
    }
}

/// The committed records of one replica, which may be a follower. `None` after an error.
fn read_committed(
    cluster: &Cluster,
    broker: usize,
    partition: usize,
) -> Option<Vec<KeyValueWrite>> {
    let mut stream = TcpStream::connect(cluster.bootstrap.split(',').nth(broker - 1)?).ok()?;
    let (mut fetch_offset, mut records) = (0, Vec::new());
    loop {
        let partitions = vec![FetchPartition {
            partition: partition as i32,
            fetch_offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        }];
        let topics = vec![FetchTopic { topic: TOPIC.into(), partitions, ..Default::default() }];
        let request = FetchRequest { isolation_level: 1, topics, ..Default::default() };
        let data = wire::call(&mut stream, &request, 12).responses.remove(0).partitions.remove(0);
        if data.error_code != 0 {
            return None;
        }
        if fetch_offset >= data.last_stable_offset {
            return (data.last_stable_offset == data.high_watermark).then_some(records);
        }
        let aborted = data.aborted_transactions.iter().flatten();
        let mut filter = AbortFilter::new(aborted.map(|it| (it.producer_id, it.first_offset)));
        let bytes = Some(data.records?.to_bytes()).filter(|it| !it.is_empty())?;
        for (range, header) in batches(&bytes).map(Result::unwrap) {
            let batch = bytes.slice(range);
            if !filter.is_aborted(&header, &batch) && !header.is_control() {
                let text = |bytes: Bytes| String::from_utf8(bytes.into()).unwrap();
                let inner = RecordIter::new(&batch, 1 << 20).unwrap().map(Result::unwrap);
                records.extend(inner.map(|it| (text(it.key.unwrap()), it.value.map(text))));
            }
            fetch_offset = header.next_offset();
        }
    }
}

/// Kills a broker, discards what it has not synced, and starts it again. Returns the lost bytes.
fn cut_power_and_restart(cluster: &Cluster, broker: i64) -> u64 {
    cluster.kill(&format!("broker {broker}"));
    let data = cluster.log_dir(broker);
    let disk = FaultyDisk { control_file: data.with_file_name("disk"), data };
    let lost = lab::discard_unsynced_data(&disk).unwrap();
    start_on_faulty_disk(cluster, broker, DISK_FAULT);
    lost.expect("the file system has extended attributes")
}

#[test]
#[ignore = "slow"]
fn soak_power_losses_lose_and_resurrect_nothing_in_a_compacted_topic() {
    let losses = std::env::var("JANUS_TEST_POWER_LOSSES").map_or(100, |it| it.parse().unwrap());
    with_cluster(&SETTINGS, |cluster| {
        for broker in 1..=3 {
            cluster.janus_json(&format!("stop broker {broker}"));
            start_on_faulty_disk(cluster, broker, DISK_FAULT);
        }
        cluster.wait_until_in_sync();
        let retention = format!("delete.retention.ms={}", TOMBSTONE_RETENTION.as_millis());
        let configs = ["cleanup.policy=compact", "internal.segment.bytes=1500", &retention];
        cluster.create_topic(TOPIC, PARTITIONS as i32, &configs);
        let producer = cluster.python("transactions_from_stdin.py", TOPIC).start();
        let mut workload = Workload { producer, submitted: 0, outcomes: Vec::new() };
        let (mut lost_bytes, mut compacted) = (0, 0);
        for loss in 0..losses {
            let first = workload.submitted;
            for transaction in first..first + TRANSACTIONS_PER_LOSS {
                workload.submit_transaction(seeded_random(("abort", transaction), 4) > 0);
            }
            let before =
                1 + seeded_random(("moment", loss), TRANSACTIONS_PER_LOSS as u64 / 2) as usize;
            workload.wait_for_outcomes(first + before);
            lost_bytes +=
                cut_power_and_restart(cluster, 1 + seeded_random(("broker", loss), 3) as i64);
            workload.finish_round();
            cluster.wait_until_in_sync();
            let replicas = (1..=3).flat_map(|broker| (0..PARTITIONS).map(move |it| (broker, it)));
            compacted =
                replicas.map(|(broker, it)| workload.verify_replica(cluster, broker, it)).sum();
            // Restore the preferred leaders, so that the next power loss hits a leader again.
            cluster.janus_json(&format!("topics elect {TOPIC}"));
        }
        print_uncaptured(format!(
            "  {losses} power losses discarded {lost_bytes} bytes; {} transactions, {compacted} \
             records compacted on all replicas",
            workload.submitted
        ));
        assert!(lost_bytes > 0 && compacted > 0, "the run has shown nothing");
    });
}
