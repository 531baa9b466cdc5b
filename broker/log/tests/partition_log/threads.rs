//! Tests a log with real threads that append, flush, compact and read concurrently, which the
//! deterministic simulation cannot do.
//!
//! As in a broker, each thread prepares its operation under the log's lock and executes it without
//! the lock. A seed determines what is written, and the OS scheduler determines the interleaving.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Mutex, MutexGuard};
use std::thread;

use bytes::Bytes;
use partition_log::{
    Log, LogConfig, OffsetMap, RecoveryOptions, TransactionalBatchInfo, ValidatedRecords,
};
use records::{AbortFilter, BatchBuilder, Record, RecordIter, batches};

use crate::support::{Fixture, INFLATED_BYTES_MAX, headers, read_committed};
use crate::transactions::{compacted_config, end_transaction};

const KEYS: u64 = 40;
const PRODUCERS: u64 = 3;
const ROUNDS: usize = 50;
const WRITES_PER_ROUND: usize = 20;

/// A key and its value, or `None` for a tombstone.
type KeyValue = (Bytes, Option<Bytes>);
type LatestValues = BTreeMap<Bytes, Bytes>;

/// The log under test and its expected contents, which the threads share under one lock.
struct LogAndModel {
    log: Log,
    /// The expected contents of the log: every committed write, keyed by offset.
    committed: BTreeMap<i64, KeyValue>,
    /// The offset up to which the log was compacted when the reader thread began its scan. The
    /// cleaner must keep later tombstones for that reader, as it would for a follower.
    removal_bound: i64,
}

fn lock(partition: &Mutex<LogAndModel>) -> MutexGuard<'_, LogAndModel> {
    thread::yield_now();
    partition.lock().expect("no other thread has failed")
}

fn latest_values(writes: impl Iterator<Item = KeyValue>) -> LatestValues {
    let mut latest = BTreeMap::new();
    latest.extend(writes);
    latest.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
}

fn key_and_value(record: &Record) -> KeyValue {
    (record.key.clone().unwrap(), record.value.clone())
}

struct Writer {
    random: u64,
    /// The writes of each open transaction by offset.
    open: BTreeMap<i64, Vec<(i64, KeyValue)>>,
}

impl Writer {
    fn random_below(&mut self, limit: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.random >> 33) % limit
    }

    /// Appends a plain record, a transactional record or a marker.
    fn append_random(&mut self, LogAndModel { log, committed, .. }: &mut LogAndModel) {
        let producer_id = self.random_below(PRODUCERS) as i64;
        if self.random_below(3) == 0
            && let Some(writes) = self.open.remove(&producer_id)
        {
            let commit = self.random_below(3) > 0;
            end_transaction(log, producer_id, commit);
            return committed.extend(writes.into_iter().filter(|_| commit));
        }
        let offset = log.log_end_offset();
        let key = Bytes::from(self.random_below(KEYS).to_string());
        let value = (self.random_below(4) > 0).then(|| Bytes::from(offset.to_string()));
        let mut batch = BatchBuilder::new(0);
        batch.push_next(0, Some(&key), value.as_deref());
        if self.random_below(2) == 0 {
            log.append_as_leader(batch.build().unwrap(), 1, 0).unwrap();
            committed.insert(offset, (key, value));
            return;
        }
        let base_sequence = log.producer(producer_id).map_or(0, |it| it.last_sequence() + 1);
        (batch.producer_id, batch.producer_epoch) = (producer_id, 0);
        (batch.base_sequence, batch.is_transactional) = (base_sequence, true);
        let write = TransactionalBatchInfo {
            producer_id,
            producer_epoch: 0,
            base_sequence,
            bumps_epoch: false,
        };
        let guard = log.start_verification(&write, 0).unwrap();
        let batch = ValidatedRecords::new(batch.build().unwrap(), log.config(), 0).unwrap();
        log.append_validated(batch.with_guard(guard), 1, 0).unwrap();
        self.open.entry(producer_id).or_default().push((offset, (key, value)));
    }
}

fn flush(partition: &Mutex<LogAndModel>, round: usize) {
    let plan = {
        let log = &mut lock(partition).log;
        match round % 3 {
            0 => log.plan_flush(log.active_base_offset()),
            1 => log.plan_flush(log.log_end_offset()),
            _ => log.plan_full_flush().map(Some),
        }
    };
    if let Some(plan) = plan.unwrap() {
        plan.execute().unwrap();
        lock(partition).log.on_flushed(&plan);
    }
}

fn clean(partition: &Mutex<LogAndModel>, _round: usize) {
    let plan = {
        let LogAndModel { log, removal_bound, .. } = &*lock(partition);
        let cleanable = log.cleanable_range(log.recovery_point(), 0).unwrap();
        log.plan_cleaning(cleanable).unwrap().keeping_tombstones_from(*removal_bound)
    };
    let (mut map, mut no_throttle) = (OffsetMap::new(0), |_| ControlFlow::Continue(()));
    let mut cleaning = plan.start_and_build_offset_map(&mut map, 0, &mut no_throttle).unwrap();
    while let Some(cleaned) = cleaning.clean_next_segment_group(&mut no_throttle).unwrap() {
        lock(partition).log.replace_segments(cleaned).unwrap();
        let retired = lock(partition).log.take_all_files_pending_unlink();
        retired.unlink().unwrap();
    }
    lock(partition).log.finish_cleaning(&cleaning).unwrap();
}

/// Reads from the start to the last stable offset, and compares the result with the model.
fn read_and_check_against_model(partition: &Mutex<LogAndModel>, _round: usize) {
    let (mut from, mut records) = (0, Vec::new());
    let mut locked = lock(partition);
    locked.removal_bound = locked.log.compaction_offsets().compacted;
    loop {
        let log = &locked.log;
        let stable_offset = log.last_stable_offset(log.log_end_offset());
        if from >= stable_offset {
            break;
        }
        let read = log.plan_read(from, 500, stable_offset, true).unwrap();
        let lookup = log.plan_abort_lookup(from, &read).unwrap();
        drop(locked);
        thread::yield_now();
        let chunks = read.execute().unwrap();
        let next = headers(&chunks).pop().expect("a batch below the stable offset").next_offset();
        let aborted = lookup.execute(from..next).unwrap();
        let mut filter =
            AbortFilter::new(aborted.iter().map(|it| (it.producer_id, it.first_offset)));
        let bytes = Bytes::from(chunks.concat());
        for (range, header) in batches(&bytes).map(Result::unwrap) {
            let batch = bytes.slice(range);
            if !filter.is_aborted(&header, &batch) && !header.is_control() {
                let inner = RecordIter::new(&batch, INFLATED_BYTES_MAX).unwrap();
                records.extend(inner.map(Result::unwrap));
            }
        }
        from = next;
        locked = lock(partition);
    }
    assert_matches_committed(&records, &locked.committed, from);
}

fn assert_matches_committed(
    records: &[Record],
    committed: &BTreeMap<i64, KeyValue>,
    end_offset: i64,
) {
    assert!(records.is_sorted_by(|one, next| one.offset < next.offset));
    for record in records {
        let offset = record.offset;
        assert_eq!(Some(&key_and_value(record)), committed.get(&offset), "at offset {offset}");
    }
    let expected = latest_values(committed.range(..end_offset).map(|(_, write)| write.clone()));
    assert_eq!(
        latest_values(records.iter().map(key_and_value)),
        expected,
        "below offset {end_offset}"
    );
}

fn run_concurrent_workload(seed: u64) {
    println!("seed {seed}");
    let config = LogConfig { index_interval_bytes: 200, ..compacted_config(600 << (seed % 3)) };
    let fixture = Fixture::new(config.clone(), if seed.is_multiple_of(2) { 0 } else { 4000 });
    let (directory, shared) = (fixture.directory.clone(), fixture.shared.clone());
    let (log, _root) = fixture.into_parts();
    let partition = Mutex::new(LogAndModel { log, committed: BTreeMap::new(), removal_bound: 0 });
    let mut writer = Writer { random: seed, open: BTreeMap::new() };
    thread::scope(|scope| {
        // Start a flusher, a cleaner and a reader thread. Each runs once per round of appends, and
        // the bounded channels keep the writer at most two rounds ahead.
        let jobs: [SyncSender<usize>; 3] =
            [flush, clean, read_and_check_against_model].map(|job| {
                let (sender, rounds) = sync_channel(1);
                let partition = &partition;
                scope.spawn(move || rounds.into_iter().for_each(|round| job(partition, round)));
                sender
            });
        for round in 0..ROUNDS {
            jobs.iter().for_each(|job| job.send(round).expect("no other thread has failed"));
            (0..WRITES_PER_ROUND).for_each(|_| writer.append_random(&mut lock(&partition)));
        }
    });

    let LogAndModel { log, committed, .. } = partition.into_inner().unwrap();
    assert!(log.compaction_offsets().purged > 0, "no tombstone or marker was removed");
    let end_offset = log.log_end_offset();
    let stable_offset = log.last_stable_offset(end_offset);
    assert_matches_committed(&read_committed(&log, 0, end_offset), &committed, stable_offset);

    let recovery =
        RecoveryOptions { recovery_point: log.recovery_point(), ..RecoveryOptions::default() };
    drop(log);
    let recovered = Log::open(&directory, config, shared, recovery, 0).unwrap();
    assert_eq!(recovered.log_end_offset(), end_offset);
    assert_matches_committed(&read_committed(&recovered, 0, end_offset), &committed, stable_offset);
}

#[test]
fn concurrent_appends_flushes_cleanings_and_reads_match_a_model() {
    let seeds = if std::env::var_os("JANUS_SOAK").is_some() { 600 } else { 6 };
    (0..seeds).for_each(run_concurrent_workload);
}
