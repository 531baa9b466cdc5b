//! Checks compaction against a history of all appends: the latest record of each key is retained,
//! offsets never change, and a crash at any point leaves a consistent log.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::ControlFlow;
use std::path::Path;

use bytes::Bytes;
use partition_log::{
    CleanError, CleanStatistics, Log, LogConfig, OffsetMap, RecoveryOptions, RemovalReason,
    SharedLogResources,
};
use proptest::prelude::*;
use records::{BatchBuilder, Codec, Record};

use crate::support::{Fixture, keyed_batch, read_all, run_cleaning, temporary_directory};

const DELETE_RETENTION_MS: i64 = 1000;

fn config() -> LogConfig {
    LogConfig {
        compact: true,
        delete: false,
        segment_bytes: 1500,
        index_interval_bytes: 200,
        delete_retention_ms: DELETE_RETENTION_MS,
        file_delete_delay_ms: 0,
        ..LogConfig::KAFKA
    }
}

fn clean_with(log: &mut Log, map: &mut OffsetMap, now_ms: i64) -> (i64, CleanStatistics) {
    let cleanable = log.cleanable_range(log.log_end_offset(), now_ms).expect("cleanable");
    let plan = log.plan_cleaning(cleanable).expect("plan");
    run_cleaning(log, plan, map, now_ms)
}

fn clean(log: &mut Log, now_ms: i64) -> i64 {
    clean_with(log, &mut OffsetMap::new(0), now_ms).0
}

#[derive(Clone, Debug)]
enum Step {
    /// Appends records, each given as its key and whether it has a value (false: a tombstone).
    Append {
        records: Vec<(u8, bool)>,
        codec: u8,
        producer: Option<u8>,
    },
    Clean {
        wait_ms: i64,
    },
    ReopenClean,
    ReopenUnclean,
}

fn step_strategy() -> impl Strategy<Value = Step> {
    let records = prop::collection::vec((0u8..10, prop::bool::weighted(0.8)), 1..6);
    prop_oneof![
        10 => (records, 0u8..5, prop::option::of(0u8..3))
            .prop_map(|(records, codec, producer)| Step::Append { records, codec, producer }),
        3 => (0i64..800).prop_map(|wait_ms| Step::Clean { wait_ms }),
        1 => Just(Step::ReopenClean),
        1 => Just(Step::ReopenUnclean),
    ]
}

struct Model {
    fixture: Fixture,
    history: BTreeMap<i64, Record>,
    sequences: BTreeMap<u8, i32>,
    now_ms: i64,
    checkpoint: Option<i64>,
    /// The time at which each tombstone was first seen by the cleaner, by offset.
    tombstones: BTreeMap<i64, i64>,
}

impl Model {
    fn apply(&mut self, step: &Step) {
        match step {
            Step::Append { records, codec, producer } => self.append(records, *codec, *producer),
            Step::Clean { wait_ms } => {
                self.now_ms += wait_ms;
                let end = clean(&mut self.fixture.log, self.now_ms);
                assert!(end >= self.checkpoint.unwrap_or(0));
                self.checkpoint = Some(end);
                for (offset, record) in self.history.range(..end) {
                    if record.value.is_none() {
                        self.tombstones.entry(*offset).or_insert(self.now_ms);
                    }
                }
                self.assert_matches_history(true);
            }
            Step::ReopenClean => drop(self.fixture.reopen_clean()),
            Step::ReopenUnclean => drop(self.fixture.reopen_unclean(0)),
        }
        self.assert_matches_history(false);
    }

    fn append(&mut self, records: &[(u8, bool)], codec: u8, producer: Option<u8>) {
        let mut builder = BatchBuilder::new(0);
        builder.compression = Codec::ALL[usize::from(codec)];
        if let Some(producer) = producer {
            let sequence = self.sequences.entry(producer).or_default();
            builder.producer_id = producer.into();
            builder.producer_epoch = 0;
            builder.base_sequence = *sequence;
            *sequence += records.len() as i32;
        }
        let first = self.fixture.log.log_end_offset();
        for (index, (key, has_value)) in records.iter().enumerate() {
            let offset = first + index as i64;
            let record = Record {
                offset,
                timestamp: offset * 10,
                key: Some(Bytes::from(format!("key-{key}"))),
                value: has_value.then(|| Bytes::from(format!("value-{offset}"))),
                headers: vec![(Bytes::from_static(b"h"), None)],
            };
            builder.push(&Record { offset: index as i64, ..record.clone() });
            self.history.insert(offset, record);
        }
        let appended =
            self.fixture.log.append_as_leader(builder.build().expect("build"), 0, self.now_ms);
        assert_eq!(appended.expect("append").base_offset, first);
    }

    fn assert_matches_history(&self, just_cleaned: bool) {
        let found = read_all(&self.fixture.log);
        let clean_until = self.checkpoint.unwrap_or(0);
        let mut latest: BTreeMap<&[u8], i64> = BTreeMap::new();
        let mut latest_clean: BTreeMap<&[u8], i64> = BTreeMap::new();
        for (offset, record) in &self.history {
            let key = record.key.as_deref().expect("every record has a key");
            latest.insert(key, *offset);
            if *offset < clean_until {
                latest_clean.insert(key, *offset);
            }
        }
        for record in &found {
            assert_eq!(Some(record), self.history.get(&record.offset), "nothing is changed");
        }
        let offsets: BTreeSet<i64> = found.iter().map(|record| record.offset).collect();
        for (offset, record) in &self.history {
            let key = record.key.as_deref().expect("every record has a key");
            let there = offsets.contains(offset);
            if *offset >= clean_until || record.value.is_some() && latest_clean[key] == *offset {
                assert!(there, "{record:?} is missing");
            } else if latest_clean[key] != *offset {
                assert!(!there, "{record:?} is superseded");
            } else {
                let until_ms = self.tombstones[offset] + DELETE_RETENTION_MS;
                assert!(there || self.now_ms >= until_ms, "the tombstone {record:?} went early");
                assert!(!there || !just_cleaned || self.now_ms < until_ms, "{record:?} stays");
            }
        }
        assert_eq!(self.fixture.log.log_end_offset(), self.history.len() as i64);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 60, ..ProptestConfig::default() })]

    #[test]
    fn the_latest_record_of_every_key_stays(steps in prop::collection::vec(step_strategy(), 1..80)) {
        let mut model = Model {
            fixture: Fixture::new(config(), 2000),
            history: BTreeMap::new(),
            sequences: BTreeMap::new(),
            now_ms: 0,
            checkpoint: None,
            tombstones: BTreeMap::new(),
        };
        for step in &steps {
            model.apply(step);
        }
        // Without snapshots, the producer state must be rebuilt from the compacted log.
        for entry in fs::read_dir(&model.fixture.directory).expect("list") {
            let path = entry.expect("entry").path();
            if path.extension().is_some_and(|it| it == "snapshot") {
                fs::remove_file(path).expect("remove");
            }
        }
        let log = model.fixture.reopen_unclean(0);
        let known: BTreeMap<i64, i32> =
            log.producers().map(|(id, state)| (id, state.last_sequence() + 1)).collect();
        let expected: BTreeMap<i64, i32> =
            model.sequences.iter().map(|(id, next)| (i64::from(*id), *next)).collect();
        prop_assert_eq!(known, expected);
    }
}

/// An uncleaned log with many versions of a few keys.
fn dirty_log() -> Fixture {
    let mut fixture = Fixture::new(config(), 0);
    for round in 0..60 {
        let key = format!("key-{}", round % 7);
        let record_set = keyed_batch(&[(key.as_bytes(), Some(b"some value or other"))], round);
        fixture.log.append_as_leader(record_set, 0, 0).expect("append");
    }
    assert!(fixture.log.segment_count() > 3);
    fixture
}

#[test]
fn the_dirty_ratio_and_compaction_lags_decide_when_to_clean() {
    let mut fixture = dirty_log();
    let end = fixture.log.log_end_offset();
    let active = fixture.log.active_base_offset();
    let all = fixture.log.cleanable_range(end, 0).expect("cleanable");
    assert_eq!((all.first_dirty_offset, all.first_uncleanable_offset), (0, active));
    assert_eq!(all.dirty_ratio(), 1.0);
    assert!(all.is_due(&config()));

    let checkpoint = clean(&mut fixture.log, 0);
    assert_eq!(checkpoint, active);
    let nothing = fixture.log.cleanable_range(end, 0).expect("cleanable");
    assert_eq!(nothing.dirty_bytes, 0);
    assert!(!nothing.is_due(&config()));
    // A cleaner offset beyond the log end offset is stale and must be ignored.
    let stale = RecoveryOptions { cleaned_offset: Some(1000), ..RecoveryOptions::default() };
    for (fixture, cleaned_offset) in [(&mut fixture, active), (&mut dirty_log(), 0)] {
        let log = fixture.open(stale);
        assert_eq!(
            log.cleanable_range(end, 0).expect("cleanable").first_dirty_offset,
            cleaned_offset
        );
        assert_eq!(log.compaction_offsets().compacted, cleaned_offset);
    }

    let fixture = &mut dirty_log();
    fixture.log.update_config(LogConfig { min_compaction_lag_ms: 100, ..config() });
    let lagging = fixture.log.cleanable_range(end, 120).expect("cleanable");
    assert!(lagging.first_uncleanable_offset < active && lagging.first_uncleanable_offset > 0);
    let overdue =
        LogConfig { max_compaction_lag_ms: 100, min_cleanable_dirty_ratio: 1.0, ..config() };
    fixture.log.update_config(overdue.clone());
    assert!(!fixture.log.cleanable_range(end, 100).expect("cleanable").is_due(&overdue));
    assert!(fixture.log.cleanable_range(end, 101).expect("cleanable").is_due(&overdue));
}

/// Covers a high watermark that stalls inside a sealed segment, as when a follower is down.
#[test]
fn a_segment_containing_the_high_watermark_is_not_cleaned_repeatedly() {
    let mut fixture = dirty_log();
    let stable_offset = fixture.log.active_base_offset() - 1;
    let before = fixture.log.cleanable_range(stable_offset, 0).expect("cleanable");
    assert!(before.is_due(&config()));
    let plan = fixture.log.plan_cleaning(before).expect("plan");
    let (cleaned_offset, _) = run_cleaning(&mut fixture.log, plan, &mut OffsetMap::new(0), 0);
    assert!(cleaned_offset < stable_offset);
    let after = fixture.log.cleanable_range(stable_offset, 0).expect("cleanable");
    assert!(!after.is_due(&config()), "{after:?}");
}

#[test]
fn records_appended_after_a_truncation_are_dirty() {
    let mut fixture = dirty_log();
    let cleaned_offset = clean(&mut fixture.log, 0);
    assert!(cleaned_offset > 20);
    let truncated = fixture.log.truncate_to(20, RemovalReason::Diverged).expect("truncate");
    for _ in 0..60 {
        let record_set = keyed_batch(&[(b"key-0", Some(b"some value or other"))], 0);
        fixture.log.append_as_leader(record_set, 1, 0).expect("append");
    }
    let end = fixture.log.flush().expect("flush");
    assert_eq!(
        fixture.log.cleanable_range(end, 0).expect("cleanable").first_dirty_offset,
        truncated
    );
    // Simulate a crash before the checkpoints reflect the truncation.
    let checkpoints = RecoveryOptions {
        recovery_point: cleaned_offset,
        cleaned_offset: Some(cleaned_offset),
        ..RecoveryOptions::default()
    };
    let cleanable = fixture.open(checkpoints).cleanable_range(end, 0).expect("cleanable");
    assert_eq!(cleanable.first_dirty_offset, truncated);
}

#[test]
fn segments_that_shrink_are_merged() {
    let mut fixture = dirty_log();
    let before = (fixture.log.segment_count(), fixture.log.size_bytes());
    clean(&mut fixture.log, 0);
    assert_eq!(fixture.log.segment_count(), before.0, "they were full, each on its own");
    assert!(fixture.log.size_bytes() < before.1 / 2);
    let record_set = keyed_batch(&[(b"other", Some(&[b'x'; 1400]))], 0);
    fixture.log.append_as_leader(record_set, 0, 0).expect("append");
    clean(&mut fixture.log, 0);
    assert!(fixture.log.segment_count() < before.0);
    let offsets: Vec<i64> = read_all(&fixture.log).iter().map(|record| record.offset).collect();
    assert_eq!(offsets.len(), 8);
    fixture.reopen_unclean(0);
    let again: Vec<i64> = read_all(&fixture.log).iter().map(|record| record.offset).collect();
    assert_eq!(again, offsets);
}

#[test]
fn cleaning_resumes_where_the_offset_map_filled_up() {
    let mut fixture = Fixture::new(LogConfig { segment_bytes: 50_000, ..config() }, 0);
    for round in 0..2 {
        for batch in 0..20 {
            let keys: Vec<String> = (0..100).map(|key| format!("key-{batch}-{key}")).collect();
            let value = format!("value-{round}");
            let records: Vec<(&[u8], Option<&[u8]>)> =
                keys.iter().map(|key| (key.as_bytes(), Some(value.as_bytes()))).collect();
            fixture.log.append_as_leader(keyed_batch(&records, 0), 0, 0).expect("append");
        }
    }
    fixture
        .log
        .append_as_leader(keyed_batch(&[(b"last", Some(&[0; 49_000]))], 0), 0, 0)
        .expect("append");
    let active = fixture.log.active_base_offset();
    let mut checkpoint = None;
    let mut rounds = 0;
    while checkpoint != Some(active) {
        let next = clean(&mut fixture.log, 0);
        assert!(Some(next) > checkpoint, "every cleaning gets further");
        checkpoint = Some(next);
        rounds += 1;
    }
    assert!(rounds > 2, "2000 keys do not fit into the smallest map");
    assert_eq!(read_all(&fixture.log).len(), 2001);
}

#[test]
fn a_cancelled_cleaning_leaves_no_files() {
    let mut fixture = dirty_log();
    let expected = read_all(&fixture.log);
    let cleanable = fixture.log.cleanable_range(60, 0).expect("cleanable");
    let mut map = OffsetMap::new(0);
    for steps in [0, 30, 60] {
        let plan = fixture.log.plan_cleaning(cleanable).expect("plan");
        let mut left = steps;
        let mut count = |_| match left {
            0 => ControlFlow::Break(()),
            _ => {
                left -= 1;
                ControlFlow::Continue(())
            }
        };
        let cleaning = plan.start_and_build_offset_map(&mut map, 0, &mut count);
        let cancelled = cleaning.and_then(|mut it| it.clean_next_segment_group(&mut count));
        assert!(matches!(cancelled, Err(CleanError::Cancelled)), "after {steps}");
    }
    assert_eq!(read_all(&fixture.log), expected);
    assert!(!file_names(&fixture.directory).iter().any(|name| name.ends_with(".cleaned")));
    let plan = fixture.log.plan_cleaning(cleanable).expect("plan");
    let mut no_throttle = |_| ControlFlow::Continue(());
    let mut cleaning = plan.start_and_build_offset_map(&mut map, 0, &mut no_throttle).expect("map");
    let cleaned =
        cleaning.clean_next_segment_group(&mut no_throttle).expect("copy").expect("a segment");
    fixture.log.truncate_to(40, RemovalReason::Diverged).expect("truncate");
    let superseded = fixture.log.replace_segments(cleaned);
    assert!(matches!(superseded, Err(CleanError::Superseded)));
    assert_eq!(read_all(&fixture.log), expected[..40]);
    assert!(!file_names(&fixture.directory).iter().any(|name| name.ends_with(".cleaned")));
}

fn file_names(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).expect("list");
    let mut names: Vec<String> =
        entries.map(|it| it.expect("entry").file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir(to).expect("create");
    for name in file_names(from) {
        fs::copy(from.join(&name), to.join(&name)).expect("copy");
    }
}

#[test]
fn a_crash_at_any_rename_of_a_swap_leaves_a_consistent_log() {
    let mut fixture = dirty_log();
    clean(&mut fixture.log, 0);
    for round in 0..40 {
        let key = format!("key-{}", round % 5);
        fixture
            .log
            .append_as_leader(keyed_batch(&[(key.as_bytes(), Some(b"new"))], 0), 0, 0)
            .expect("append");
    }
    let end = fixture.log.log_end_offset();
    let before = read_all(&fixture.log);
    let root = temporary_directory();
    let cleanable = fixture.log.cleanable_range(end, 0).expect("cleanable");
    let plan = fixture.log.plan_cleaning(cleanable).expect("plan");
    let mut no_throttle = |_| ControlFlow::Continue(());
    fixture.log.flush().expect("flush");
    let latest = |records: &[Record]| -> BTreeMap<Option<Bytes>, Record> {
        records.iter().map(|record| (record.key.clone(), record.clone())).collect()
    };
    let mut map = OffsetMap::new(0);
    let mut cleaning = plan.start_and_build_offset_map(&mut map, 0, &mut no_throttle).expect("map");
    let mut crashes = 0;
    while let Some(cleaned) = cleaning.clean_next_segment_group(&mut no_throttle).expect("copy") {
        let start = root.path().join(format!("start-{crashes}"));
        copy_directory(&fixture.directory, &start);
        fixture.log.replace_segments(cleaned).expect("swap");
        let renames = renames_of_a_swap(&start, &fixture.directory);
        for stop in 0..=renames.len() {
            crashes += 1;
            let directory = root.path().join(format!("stopped-{crashes}"));
            copy_directory(&start, &directory);
            for (from, to) in &renames[..stop] {
                fs::rename(directory.join(from), directory.join(to)).expect("rename");
            }
            for recovery_point in [0, end] {
                let recovery = RecoveryOptions { recovery_point, ..RecoveryOptions::default() };
                let log =
                    Log::open(&directory, config(), SharedLogResources::new(0, 10), recovery, 0);
                let log = log.unwrap_or_else(|error| panic!("after {stop} renames: {error}"));
                let found = read_all(&log);
                assert_eq!(log.log_end_offset(), end);
                assert_eq!(latest(&found), latest(&before), "after {stop} renames");
                assert!(found.iter().all(|record| before.contains(record)));
                if stop == renames.len() {
                    assert_eq!(found, read_all(&fixture.log));
                }
            }
        }
    }
    assert!(crashes > 20);
    assert!(read_all(&fixture.log).len() < before.len());
}

/// Returns, in order, the file renames with which the cleaner replaces old segments by compacted
/// ones. They are derived from the directory's file names before and after compaction.
fn renames_of_a_swap(directory: &Path, after: &Path) -> Vec<(String, String)> {
    let all = file_names(directory);
    let bases = |suffix: &str| -> Vec<String> {
        all.iter().filter_map(|name| name.strip_suffix(suffix)).map(str::to_owned).collect()
    };
    let (groups, logs) = (bases(".log.cleaned"), bases(".log"));
    let remaining = file_names(after);
    let mut renames = Vec::new();
    let mut rename = |from: String, to: String| {
        if all.contains(&from)
            || from.ends_with(".swap") && all.contains(&from.replace("swap", "cleaned"))
        {
            renames.push((from, to));
        }
    };
    for group in &groups {
        for suffix in ["index", "timeindex", "txnindex", "log"] {
            rename(format!("{group}.{suffix}.cleaned"), format!("{group}.{suffix}.swap"));
        }
        let is_gone = |base: &String| !remaining.contains(&format!("{base}.log"));
        let sources = logs.iter().filter(|base| *base == group || is_gone(base));
        for base in sources {
            for suffix in ["log", "index", "timeindex", "txnindex"] {
                rename(format!("{base}.{suffix}"), format!("{base}.{suffix}.deleted"));
            }
        }
        for suffix in ["index", "timeindex", "txnindex", "log"] {
            rename(format!("{group}.{suffix}.swap"), format!("{group}.{suffix}"));
        }
    }
    renames
}
