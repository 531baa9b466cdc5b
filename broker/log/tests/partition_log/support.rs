//! Batches and logs for the tests.

use std::cell::Cell;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use partition_log::{
    CleanPlan, CleanStatistics, Host, Log, LogConfig, OffsetMap, RecoveryOptions,
    SharedLogResources,
};
use records::{AbortFilter, BatchBuilder, BatchHeader, Record, RecordIter, batches};

pub(crate) const INFLATED_BYTES_MAX: usize = 64 << 20;

thread_local! {
    /// The monotonic clock of this test's fixtures.
    pub(crate) static MONOTONIC_MS: Cell<i64> = const { Cell::new(0) };
}

/// Runs the log cleaner with the given plan. Returns the first dirty offset for the next run.
pub(crate) fn run_cleaning(
    log: &mut Log,
    plan: CleanPlan,
    map: &mut OffsetMap,
    now_ms: i64,
) -> (i64, CleanStatistics) {
    let mut no_throttle = |_| ControlFlow::Continue(());
    let mut cleaning = plan.start_and_build_offset_map(map, now_ms, &mut no_throttle).expect("map");
    while let Some(cleaned) = cleaning.clean_next_segment_group(&mut no_throttle).expect("copy") {
        log.replace_segments(cleaned).expect("swap");
    }
    (log.finish_cleaning(&cleaning).expect("finish"), cleaning.statistics)
}

/// A log in a directory of its own.
pub(crate) struct Fixture {
    pub(crate) log: Log,
    pub(crate) config: LogConfig,
    pub(crate) shared: Arc<SharedLogResources>,
    pub(crate) directory: PathBuf,
    root: tempfile::TempDir,
}

impl Fixture {
    pub(crate) fn new(config: LogConfig, tail_bytes: usize) -> Self {
        let root = temporary_directory();
        let directory = root.path().join("topic-0");
        let host = Host { monotonic_ms: || MONOTONIC_MS.get(), ..Host::REAL };
        let shared = SharedLogResources::on_host(host, tail_bytes, 100);
        let recovery = RecoveryOptions {
            recovery_point: 0,
            log_start_offset: 0,
            clean_shutdown: true,
            ..RecoveryOptions::default()
        };
        let log = Log::open(&directory, config.clone(), shared.clone(), recovery, 0);
        Self { log: log.expect("open"), config, shared, directory, root }
    }

    pub(crate) fn reopen_clean(&mut self) -> &mut Log {
        self.log.close().expect("close");
        let log_start_offset = self.log.local_start_offset();
        self.open(RecoveryOptions {
            recovery_point: 0,
            log_start_offset,
            clean_shutdown: true,
            ..RecoveryOptions::default()
        })
    }

    pub(crate) fn reopen_unclean(&mut self, recovery_point: i64) -> &mut Log {
        let log_start_offset = self.log.local_start_offset();
        self.open(RecoveryOptions {
            recovery_point,
            log_start_offset,
            clean_shutdown: false,
            ..RecoveryOptions::default()
        })
    }

    /// Flushes the records and indexes, as a broker does for an idle log.
    pub(crate) fn full_flush(&mut self) {
        let plan = self.log.plan_full_flush().expect("plan");
        plan.execute().expect("sync");
        self.log.on_flushed(&plan);
    }

    /// Returns the log and the guard that keeps its temporary directory alive.
    pub(crate) fn into_parts(self) -> (Log, tempfile::TempDir) {
        (self.log, self.root)
    }

    pub(crate) fn open(&mut self, recovery: RecoveryOptions) -> &mut Log {
        let log = Log::open(&self.directory, self.config.clone(), self.shared.clone(), recovery, 0);
        self.log = log.expect("open");
        &mut self.log
    }
}

/// Creates a temporary directory, on tmpfs if available, because these tests sync very often.
pub(crate) fn temporary_directory() -> tempfile::TempDir {
    let memory = Path::new("/dev/shm");
    let root = if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() };
    tempfile::tempdir_in(root).expect("a temporary directory")
}

/// A batch of `count` records with distinct keys and values, and timestamps from `timestamp` on.
pub(crate) fn batch(count: i64, timestamp: i64) -> Bytes {
    let mut builder = BatchBuilder::new(0);
    fill(&mut builder, count, timestamp);
    builder.build().expect("build")
}

pub(crate) fn produced_batch(count: i64) -> Bytes {
    batch(count, 0)
}

pub(crate) fn idempotent_batch(producer_id: i64, epoch: i16, sequence: i32, count: i64) -> Bytes {
    let mut builder = BatchBuilder::new(0);
    builder.producer_id = producer_id;
    builder.producer_epoch = epoch;
    builder.base_sequence = sequence;
    fill(&mut builder, count, 0);
    builder.build().expect("build")
}

fn fill(builder: &mut BatchBuilder, count: i64, timestamp: i64) {
    for index in 0..count {
        let key = format!("key-{index}");
        let value = format!("value-{timestamp}-{index}");
        builder.push_next(timestamp + index, Some(key.as_bytes()), Some(value.as_bytes()));
    }
}

pub(crate) fn headers(chunks: &[Bytes]) -> Vec<BatchHeader> {
    let all = chunks.iter().flat_map(|chunk| batches(chunk));
    all.map(|batch| batch.expect("a whole batch").1).collect()
}

/// Every record of a log, read in small fetches.
pub(crate) fn read_all(log: &Log) -> Vec<Record> {
    let mut records = Vec::new();
    let mut from = log.local_start_offset();
    loop {
        let read = log.plan_read(from, 300, log.log_end_offset(), true).expect("plan");
        let chunks = read.execute().expect("read");
        if chunks.is_empty() {
            return records;
        }
        for chunk in chunks {
            for batch in batches(&chunk) {
                let (range, header) = batch.expect("a whole batch");
                let batch = chunk.slice(range);
                header.check_crc(&batch).expect("CRC");
                let inner = RecordIter::new(&batch, INFLATED_BYTES_MAX).expect("open");
                records.extend(inner.map(|record| record.expect("record")));
                from = header.next_offset();
            }
        }
    }
}

/// A batch of records with these keys and values, timestamps from `timestamp` on.
pub(crate) fn keyed_batch(records: &[(&[u8], Option<&[u8]>)], timestamp: i64) -> Bytes {
    let mut builder = BatchBuilder::new(0);
    for (index, (key, value)) in records.iter().enumerate() {
        builder.push_next(timestamp + index as i64, Some(key), *value);
    }
    builder.build().expect("build")
}

/// The records that a `read_committed` consumer receives from an offset on, in small fetches.
pub(crate) fn read_committed(log: &Log, mut from: i64, high_watermark: i64) -> Vec<Record> {
    let mut records = Vec::new();
    loop {
        let read =
            log.plan_read(from, 300, log.last_stable_offset(high_watermark), true).expect("plan");
        let lookup = log.plan_abort_lookup(from, &read).expect("plan");
        let chunks = read.execute().expect("read");
        let Some(last) = headers(&chunks).pop() else { return records };
        let aborted = lookup.execute(from..last.next_offset()).expect("look up");
        let mut filter =
            AbortFilter::new(aborted.iter().map(|it| (it.producer_id, it.first_offset)));
        let bytes = Bytes::from(chunks.concat());
        for batch in batches(&bytes) {
            let (range, header) = batch.expect("a whole batch");
            let batch = bytes.slice(range);
            if !filter.is_aborted(&header, &batch) && !header.is_control() {
                let inner = RecordIter::new(&batch, INFLATED_BYTES_MAX).expect("open");
                records.extend(inner.map(|record| record.expect("record")));
            }
        }
        from = last.next_offset();
    }
}

pub(crate) fn committed_offsets(log: &Log) -> Vec<i64> {
    read_committed(log, log.local_start_offset(), log.log_end_offset())
        .iter()
        .map(|it| it.offset)
        .collect()
}

/// The files with this extension, in the order of their offsets.
/// The directories of the bytes that a log has retired.
pub(crate) fn retired_parts(fixture: &Fixture) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(fixture.root.path()).expect("list");
    let paths = entries.map(|it| it.expect("entry").path());
    paths.filter(|it| it.to_string_lossy().ends_with("-stray")).collect()
}

/// The contents of the retired segments, by offset.
pub(crate) fn retired_bytes(fixture: &Fixture) -> Vec<Vec<u8>> {
    let parts = retired_parts(fixture);
    let mut files = Vec::from_iter(parts.iter().flat_map(|it| files_with_extension(it, "log")));
    files.sort_by_key(|it| it.file_name().map(ToOwned::to_owned));
    files.iter().map(|it| std::fs::read(it).unwrap_or_default()).collect()
}

pub(crate) fn files_with_extension(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(directory).expect("list").map(|it| it.expect("entry").path());
    let mut paths: Vec<_> =
        paths.filter(|it| it.extension().is_some_and(|it| it == extension)).collect();
    paths.sort();
    paths
}
