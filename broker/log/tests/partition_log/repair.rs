//! Finds corrupt ranges, and replaces them with the batches of another replica.

use std::fs;
use std::ops::Range;

use bytes::Bytes;
use partition_log::{
    CorruptRange, Log, LogConfig, PreCrashHighWatermark, ReadError, RecoveryOptions, RemovalReason,
    RepairBatches, RepairError, Replaceability,
};
use proptest::prelude::*;

use crate::support::{
    Fixture, committed_offsets, files_with_extension, keyed_batch, read_all, retired_bytes,
    retired_parts,
};
use crate::transactions::{append_in_transaction, clean, compacted_config, end_transaction};

const RECORDS: i64 = 60;

fn filled_replica(config: LogConfig, epoch: i32) -> Fixture {
    let mut fixture = Fixture::new(config, 0);
    for offset in 0..RECORDS {
        let key = format!("key-{}", if offset % 2 == 0 { offset } else { 1 });
        let batch = keyed_batch(&[(key.as_bytes(), Some(b"value"))], 0);
        fixture.log.append_as_leader(batch, epoch, 0).unwrap();
    }
    fixture.log.flush().unwrap();
    fixture
}

fn plain_config() -> LogConfig {
    LogConfig { segment_bytes: 1000, index_interval_bytes: 200, ..LogConfig::KAFKA }
}

/// Inverts 16 bytes of a segment, at a position that wraps around its size.
fn corrupt(fixture: &Fixture, segment: usize, position: usize) {
    let files = files_with_extension(&fixture.directory, "log");
    let path = &files[segment % files.len()];
    let mut bytes = fs::read(path).unwrap();
    let at = position % (bytes.len() - 16);
    bytes[at..at + 16].iter_mut().for_each(|byte| *byte = !*byte);
    fs::write(path, bytes).unwrap();
}

pub(crate) fn find_corrupt_ranges(log: &mut Log) -> Vec<CorruptRange> {
    let (mut offset, mut ranges) = (0, Vec::new());
    while let Some(mut check) = log.plan_scrub(offset, log.log_end_offset()).unwrap() {
        check.scan_more(usize::MAX).unwrap();
        log.rebuild_indexes(&check).unwrap();
        offset = check.offsets.end;
        ranges.extend(check.into_corrupt_ranges());
    }
    ranges
}

fn fetch_range(log: &Log, offsets: Range<i64>) -> RepairBatches {
    let (mut batches, mut offset) = (Vec::new(), offsets.start);
    while offset < offsets.end.min(log.log_end_offset()) {
        let chunks =
            log.plan_read(offset, 1, log.log_end_offset(), true).unwrap().execute().unwrap();
        offset = crate::support::headers(&chunks).last().unwrap().next_offset();
        batches.extend(chunks.concat());
    }
    RepairBatches { batches: Bytes::from(batches), compaction: log.compaction_offsets() }
}

fn repair(log: &mut Log, range: &CorruptRange, source: &Log) -> Result<(), RepairError> {
    let repair =
        log.begin_repair(range, &fetch_range(source, log.offsets_needed_for_repair(range)), 0)?;
    match repair.execute()? {
        Some(segment) => Ok(log.replace_segments(segment)?),
        None => Ok(()),
    }
}

pub(crate) fn repair_all(log: &mut Log, source: &Log) {
    for _ in 0..20 {
        let Some(range) = find_corrupt_ranges(log).into_iter().next() else { return };
        repair(log, &range, source).unwrap();
    }
    panic!("still corrupt: {:?}", find_corrupt_ranges(log));
}

fn segment_contents(fixture: &Fixture) -> Vec<Vec<u8>> {
    files_with_extension(&fixture.directory, "log").iter().map(|it| fs::read(it).unwrap()).collect()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn repairs_restore_the_exact_bytes(places in prop::collection::btree_map(0..5usize, 0..1000usize, 1..5)) {
        let (mut broken, source) = (filled_replica(plain_config(), 0), filled_replica(plain_config(), 0));
        places.iter().for_each(|(segment, position)| corrupt(&broken, *segment, *position));
        prop_assert!(!find_corrupt_ranges(&mut broken.log).is_empty());
        repair_all(&mut broken.log, &source.log);
        prop_assert_eq!(segment_contents(&broken), segment_contents(&source));
    }
}

#[test]
fn a_segment_that_lost_its_tail_is_reported_corrupt_and_repaired() {
    let (mut broken, source) =
        (filled_replica(compacted_config(1000), 0), filled_replica(compacted_config(1000), 0));
    let path = &files_with_extension(&broken.directory, "log")[1];
    let bytes = fs::read(path).unwrap();
    let (first, header) = records::batches(&bytes).next().unwrap().unwrap();
    broken.log.close().unwrap();
    fs::write(path, &bytes[first]).unwrap();
    let log = broken.open(RecoveryOptions { clean_shutdown: true, ..RecoveryOptions::default() });

    let read = log.plan_read(header.next_offset(), 100, RECORDS, true).unwrap().execute();
    assert!(matches!(read, Err(ReadError::Corrupt { .. })), "{read:?}");
    repair_all(log, &source.log);
    assert_eq!(read_all(log), read_all(&source.log));
}

#[test]
fn a_copy_of_another_epoch_or_an_incomplete_one_is_rejected() {
    let mut broken = filled_replica(plain_config(), 0);
    corrupt(&broken, 1, 300);
    let (before, range) =
        (segment_contents(&broken), find_corrupt_ranges(&mut broken.log).remove(0));

    let diverged = repair(&mut broken.log, &range, &filled_replica(plain_config(), 1).log);
    assert!(matches!(diverged, Err(RepairError::Diverged(_))), "{diverged:?}");
    let empty = broken.log.begin_repair(&range, &RepairBatches::default(), 0);
    assert!(matches!(empty, Err(RepairError::Incomplete(_))), "{empty:?}");
    assert_eq!(segment_contents(&broken), before);
}

#[test]
fn a_differently_compacted_replica_can_be_a_repair_source() {
    for compacts_source in [false, true] {
        let (mut broken, mut source) =
            (filled_replica(compacted_config(1000), 0), filled_replica(compacted_config(1000), 0));
        clean(if compacts_source { &mut source.log } else { &mut broken.log }, RECORDS, 0);
        // Corrupt several batches, so that the range spans the offset gaps between them.
        (100..260).step_by(40).for_each(|position| corrupt(&broken, 0, position));
        repair_all(&mut broken.log, &source.log);

        clean(&mut broken.log, RECORDS, 0);
        clean(&mut source.log, RECORDS, 0);
        assert_eq!(read_all(&broken.log), read_all(&source.log));
        assert_eq!(read_all(broken.reopen_unclean(0)), read_all(&source.log));
    }
}

#[test]
fn a_copy_that_could_bring_back_a_deleted_key_is_rejected() {
    let (mut broken, source) =
        (filled_replica(compacted_config(1000), 0), filled_replica(compacted_config(1000), 0));
    broken.log.set_tombstone_purge_offset(RECORDS).unwrap();
    change_batch(&broken, 3, |batch| batch.fill(0));
    let range = find_corrupt_ranges(&mut broken.log).remove(0);
    let rejected = repair(&mut broken.log, &range, &source.log);
    assert!(matches!(rejected, Err(RepairError::CompactedDifferently)), "{rejected:?}");
}

#[test]
fn a_matching_batch_is_restored_regardless_of_compaction_state() {
    let (mut broken, source) =
        (filled_replica(compacted_config(1000), 0), filled_replica(compacted_config(1000), 0));
    broken.log.set_tombstone_purge_offset(RECORDS).unwrap();
    corrupt(&broken, 0, 300);
    repair_all(&mut broken.log, &source.log);
    assert!(segment_contents(&broken) == segment_contents(&source));
}

#[test]
fn a_corrupt_batch_before_a_compacted_gap_needs_no_copy_of_that_gap() {
    let (mut broken, source) =
        (filled_replica(compacted_config(1000), 0), filled_replica(compacted_config(1000), 0));
    clean(&mut broken.log, RECORDS, 0);
    let before = segment_contents(&broken);
    change_batch(&broken, 1, |batch| batch[16] ^= 0xff);
    let range = find_corrupt_ranges(&mut broken.log).remove(0);
    assert_eq!(range.offsets, 2..4, "the header rules out offset 1, but not the removed offset 3");
    // Copy only offset 2, as if the other replica were corrupt at offset 3.
    let part = fetch_range(&source.log, 2..3);
    let part = broken.log.find_matching_batches(&range, &part).unwrap();
    broken.log.begin_repair(&range, &part, 0).unwrap().execute().unwrap();
    assert!(segment_contents(&broken) == before);

    change_batch(&broken, 0, |batch| batch[16] ^= 0xff);
    let range = find_corrupt_ranges(&mut broken.log).remove(0);
    let repair = broken.log.begin_repair(&range, &fetch_range(&source.log, 0..2), 0).unwrap();
    assert!(repair.execute().unwrap().is_none() && segment_contents(&broken) == before);
}

#[test]
fn a_marker_that_recovery_skipped_takes_effect_after_its_repair() {
    let [mut broken, source] = [(); 2].map(|()| {
        let mut fixture = Fixture::new(LogConfig::KAFKA, 0);
        append_in_transaction(&mut fixture.log, 7, 1);
        end_transaction(&mut fixture.log, 7, false);
        append_in_transaction(&mut fixture.log, 7, 2);
        end_transaction(&mut fixture.log, 7, true);
        fixture.log.flush().unwrap();
        fixture
    });
    let (marker, _) = records::batches(&segment_contents(&broken)[0]).nth(1).unwrap().unwrap();
    corrupt(&broken, 0, marker.end - 16);
    let replaceability = Replaceability::Irreplaceable;
    broken.open(RecoveryOptions {
        recovery_point: 4,
        replaceability,
        ..RecoveryOptions::default()
    });
    let log = broken.reopen_clean();
    assert_eq!(log.first_corrupt_offset(), Some(1), "a restart must not forget the skipped batch");

    repair_all(log, &source.log);
    log.rebuild_state_after_repair().unwrap();
    assert_eq!(committed_offsets(log), [2]);
    assert_eq!(broken.reopen_clean().first_corrupt_offset(), None);
}

#[test]
fn a_range_is_assembled_from_the_parts_that_several_replicas_have() {
    let (mut broken, source) =
        (filled_replica(plain_config(), 0), filled_replica(plain_config(), 0));
    // Zero three whole batches, so that the repair cannot match them and must rewrite the segment.
    (1..4).rev().for_each(|index| change_batch(&broken, index, |batch| batch.fill(0)));
    let range = find_corrupt_ranges(&mut broken.log).remove(0);
    let first = fetch_range(&source.log, range.offsets.start..range.offsets.start + 1);
    let segment = broken.log.begin_repair(&range, &first, 0).unwrap().execute().unwrap();
    broken.log.replace_segments(segment.unwrap()).unwrap();
    assert_eq!(
        find_corrupt_ranges(&mut broken.log)[0].offsets,
        range.offsets.start + 1..range.offsets.end
    );

    repair_all(&mut broken.log, &source.log);
    assert_eq!(segment_contents(&broken), segment_contents(&source));
}

/// Applies `change` to the batch with this index in the first segment.
fn change_batch(fixture: &Fixture, index: usize, change: impl Fn(&mut [u8])) {
    let path = &files_with_extension(&fixture.directory, "log")[0];
    let mut bytes = fs::read(path).unwrap();
    let (range, _) = records::batches(&bytes).nth(index).unwrap().unwrap();
    change(&mut bytes[range]);
    fs::write(path, bytes).unwrap();
}

fn one_segment_config() -> LogConfig {
    LogConfig { segment_bytes: 100_000, ..plain_config() }
}

#[test]
fn a_flipped_bit_in_a_base_offset_is_repaired_and_never_served() {
    for (index, bit) in [0, 10, 33, 58, 59].into_iter().flat_map(|it| (0..8).map(move |b| (it, b)))
    {
        let (mut broken, source) =
            (filled_replica(one_segment_config(), 0), filled_replica(one_segment_config(), 0));
        change_batch(&broken, index, |batch| batch[7] ^= 1 << bit);
        for bytes_max in [1, 100_000] {
            let mut offset = 0;
            while let Ok(chunks) =
                broken.log.plan_read(offset, bytes_max, RECORDS, true).unwrap().execute()
                && !chunks.is_empty()
            {
                for header in crate::support::headers(&chunks) {
                    assert_eq!(header.base_offset, offset, "batch {index}, bit {bit}");
                    offset = header.next_offset();
                }
            }
        }
        // A read at the corrupt base offset, by a consumer or a repair, must not return wrong
        // records.
        let wrong = (index ^ (1 << bit)) as i64;
        let read = |log: &Log| log.plan_read(wrong, 1, RECORDS, true).ok()?.execute().ok();
        let served = read(&broken.log).filter(|it| !it.is_empty());
        assert!(served.is_none() || served == read(&source.log), "batch {index}, bit {bit}");
        repair_all(&mut broken.log, &source.log);
        assert!(segment_contents(&broken) == segment_contents(&source), "batch {index}, bit {bit}");
    }
}

#[test]
fn a_raised_base_offset_before_a_corrupt_batch_is_repaired_and_never_served() {
    // Byte 16 is the magic, without which the header does not parse.
    for (config, position) in
        [(plain_config(), 16), (plain_config(), 70), (compacted_config(1), 70)]
    {
        let config = LogConfig { segment_bytes: 100_000, ..config };
        let (mut broken, source) = (filled_replica(config.clone(), 0), filled_replica(config, 0));
        change_batch(&broken, 11, |batch| batch[position] ^= 1);
        change_batch(&broken, 10, |batch| batch[7] ^= 1);
        let served = broken.log.plan_read(11, 1, RECORDS, true).unwrap().execute();
        assert!(served.is_err(), "byte {position}: {served:?}");
        repair_all(&mut broken.log, &source.log);
        assert!(segment_contents(&broken) == segment_contents(&source), "byte {position}");
    }
}

#[test]
fn batches_that_a_corrupt_base_offset_hides_are_not_removed() {
    let (mut broken, source) =
        (filled_replica(one_segment_config(), 0), filled_replica(one_segment_config(), 0));
    // Shift the base offsets of two adjacent batches equally, so that they seem intact.
    change_batch(&broken, 11, |batch| batch[7] ^= 32);
    change_batch(&broken, 10, |batch| batch[7] ^= 32);
    let (before, range) =
        (segment_contents(&broken), find_corrupt_ranges(&mut broken.log).remove(0));
    let result = repair(&mut broken.log, &range, &source.log);
    assert!(matches!(result, Err(RepairError::WouldRemove(12))), "{result:?}");
    assert!(segment_contents(&broken) == before);
}

#[test]
fn replicas_that_are_corrupt_on_both_sides_of_a_compacted_gap_repair_each_other() {
    let mut replicas = [(); 3].map(|()| filled_replica(compacted_config(1000), 0));
    replicas.iter_mut().for_each(|it| {
        clean(&mut it.log, RECORDS, 0);
    });
    let [mut first, mut second, intact] = replicas;
    change_batch(&first, 2, |batch| batch[65] ^= 1);
    change_batch(&second, 3, |batch| batch[65] ^= 1);

    let range = find_corrupt_ranges(&mut first.log).remove(0);
    let partial = fetch_range(&second.log, range.offsets.start..range.offsets.end - 1);
    assert!(first.log.begin_repair(&range, &partial, 0).unwrap().execute().unwrap().is_none());
    repair_all(&mut second.log, &first.log);
    assert!(
        segment_contents(&first) == segment_contents(&intact)
            && segment_contents(&second) == segment_contents(&intact)
    );
}

#[test]
fn a_corrupt_leader_epoch_is_repaired() {
    let (mut broken, source) =
        (filled_replica(plain_config(), 0), filled_replica(plain_config(), 0));
    change_batch(&broken, 3, |batch| batch[15] ^= 64);
    repair_all(&mut broken.log, &source.log);
    assert!(segment_contents(&broken) == segment_contents(&source));
}

#[test]
fn the_batches_after_a_corrupt_header_are_readable() {
    let broken = filled_replica(one_segment_config(), 0);
    change_batch(&broken, 0, |batch| batch[16] = 9);
    let read = |offset| broken.log.plan_read(offset, 1, RECORDS, true).unwrap().execute();
    assert!(matches!(read(0), Err(ReadError::Corrupt { .. })));
    assert_eq!(crate::support::headers(&read(1).unwrap())[0].base_offset, 1);
}

#[test]
fn a_segment_that_cannot_be_opened_is_replaced_and_retired() {
    for (segment, step) in [(1, RECORDS), (1, 5), (4, RECORDS)] {
        let (mut broken, source) =
            (filled_replica(plain_config(), 0), filled_replica(plain_config(), 0));
        let path = &files_with_extension(&broken.directory, "log")[segment];
        fs::remove_file(path).unwrap();
        fs::create_dir(path).unwrap();

        let range = find_corrupt_ranges(&mut broken.log).remove(0);
        assert!(range.is_unopenable() && range.to_string().contains(path.to_str().unwrap()));
        let offsets = range.offsets.start..range.offsets.end.min(range.offsets.start + step);
        let repair = broken.log.begin_repair(&range, &fetch_range(&source.log, offsets), 0);
        broken.log.replace_segments(repair.unwrap().execute().unwrap().unwrap()).unwrap();
        repair_all(&mut broken.log, &source.log);
        assert!(segment_contents(&broken).concat() == segment_contents(&source).concat());
        assert_eq!(retired_bytes(&broken).len(), 1);
    }
}

#[test]
fn a_log_that_another_program_has_opened_may_have_gaps() {
    let mut log = filled_replica(compacted_config(1000), 0);
    log.log.close().unwrap();
    // Imitate Kafka or an older release: remove the `.deleted` files, as opening the log does, and
    // leave a gap after a segment, as the cleaner may.
    files_with_extension(&log.directory, "deleted")
        .iter()
        .for_each(|it| fs::remove_file(it).unwrap());
    let path = &files_with_extension(&log.directory, "log")[1];
    let bytes = fs::read(path).unwrap();
    fs::write(path, &bytes[records::batches(&bytes).next().unwrap().unwrap().0]).unwrap();
    let log = log.open(RecoveryOptions::default());
    assert_eq!((log.log_end_offset(), find_corrupt_ranges(log).len()), (RECORDS, 0));
}

#[test]
fn a_log_that_another_program_has_cleaned_may_lack_tombstones() {
    let mut log = filled_replica(compacted_config(1000), 0);
    log.log.close().unwrap();
    files_with_extension(&log.directory, "deleted")
        .iter()
        .for_each(|it| fs::remove_file(it).unwrap());
    let opened =
        log.open(RecoveryOptions { cleaned_offset: Some(40), ..RecoveryOptions::default() });
    assert_eq!(opened.compaction_offsets().purged, 40);
    assert_eq!(log.open(RecoveryOptions::default()).compaction_offsets().purged, 40);
}

#[test]
fn recovery_does_not_treat_batches_after_a_corrupt_base_offset_as_a_torn_write() {
    let (mut broken, source) =
        (filled_replica(one_segment_config(), 0), filled_replica(one_segment_config(), 0));
    broken.log.close().unwrap();
    change_batch(&broken, 58, |batch| batch[7] ^= 128);
    let replaceability = Replaceability::Irreplaceable;
    let log = broken.open(RecoveryOptions {
        recovery_point: RECORDS,
        replaceability,
        ..RecoveryOptions::default()
    });
    assert_eq!(log.log_end_offset(), RECORDS);
    repair_all(log, &source.log);
    assert_eq!(read_all(log), read_all(&source.log));
}

#[test]
fn a_corrupt_committed_batch_above_the_recovery_point_does_not_truncate_the_log() {
    let unflushed = || {
        let mut fixture = Fixture::new(plain_config(), 0);
        for offset in 0..RECORDS {
            let batch = keyed_batch(&[(b"key", Some(b"value"))], 0);
            fixture.log.append_as_leader(batch, offset as i32 / 5, 0).unwrap();
        }
        fixture
    };
    let source = unflushed();
    for offset in 0..source.log.segment_base_offsets_from(0).nth(1).unwrap() {
        for high_watermark in [offset, RECORDS] {
            let mut broken = unflushed();
            change_batch(&broken, offset as usize, |batch| batch[65] ^= 1);
            let epoch = source.log.epoch_of(high_watermark - 1).unwrap_or(-1);
            let committed = Some(PreCrashHighWatermark { offset: high_watermark, epoch });
            let log = broken.open(RecoveryOptions {
                committed,
                replicated: true,
                ..RecoveryOptions::default()
            });
            assert_eq!(log.log_end_offset(), high_watermark, "batch {offset}");
            if high_watermark == RECORDS {
                assert_eq!(log.first_corrupt_offset(), Some(offset));
                assert_eq!(log.leader_epochs(), source.log.leader_epochs());
                repair_all(log, &source.log);
                assert_eq!(read_all(log), read_all(&source.log));
            }
        }
    }
}

#[test]
fn the_next_segment_tells_the_epoch_of_a_corrupt_last_batch() {
    let mut fixture = Fixture::new(plain_config(), 0);
    for offset in 0..RECORDS {
        let batch = keyed_batch(&[(b"key", Some(b"value"))], 0);
        fixture.log.append_as_leader(batch, i32::from(offset == RECORDS - 1), 0).unwrap();
    }
    let last = fixture.log.segment_base_offsets_from(0).nth(1).unwrap() - 1;
    change_batch(&fixture, last as usize, |batch| batch[7] = 0);
    let committed = Some(PreCrashHighWatermark { offset: RECORDS, epoch: 1 });
    let log = fixture.open(RecoveryOptions { committed, replicated: true, ..Default::default() });
    assert_eq!((log.log_end_offset(), log.first_corrupt_offset()), (RECORDS, Some(last)));
}

#[test]
fn copies_of_a_compacted_log_repair_each_other_under_any_cleanup_policy() {
    let mut original = filled_replica(compacted_config(1000), 0);
    clean(&mut original.log, RECORDS, 0);
    let [mut broken, source] = [(); 2].map(|()| {
        let mut fixture = Fixture::new(one_segment_config(), 0);
        fixture.log.append_as_follower(fetch_range(&original.log, 0..RECORDS).batches, 0).unwrap();
        fixture.reopen_clean();
        fixture
    });
    change_batch(&broken, 3, |batch| batch.fill(0));
    repair_all(&mut broken.log, &source.log);
    assert!(segment_contents(&broken) == segment_contents(&source));
}

#[test]
fn an_offset_gap_counts_as_purged_if_the_leader_reports_no_purged_offset() {
    let mut leader = filled_replica(compacted_config(1000), 0);
    let mut follower = Fixture::new(compacted_config(1000), 0);
    follower.log.raise_purged_offset_past_gaps(&fetch_range(&leader.log, 0..5).batches).unwrap();
    assert_eq!(follower.log.compaction_offsets().purged, 0);
    clean(&mut leader.log, RECORDS, 0);
    follower.log.raise_purged_offset_past_gaps(&fetch_range(&leader.log, 0..5).batches).unwrap();
    follower.log.append_as_follower(fetch_range(&leader.log, 0..5).batches, 0).unwrap();
    assert_eq!(follower.reopen_unclean(0).compaction_offsets().purged, 4);
}

#[test]
fn a_missing_segment_is_repaired_with_its_aborted_transactions() {
    let [mut broken, source] = [(); 2].map(|()| {
        let mut fixture = Fixture::new(plain_config(), 0);
        for round in 0..10 {
            (0..4).for_each(|key| {
                append_in_transaction(&mut fixture.log, 7, key);
            });
            end_transaction(&mut fixture.log, 7, round % 2 == 1);
        }
        fixture.log.close().unwrap();
        fixture
    });
    let missing = source.log.segment_base_offsets_from(0).nth(1).unwrap();
    for suffix in ["log", "txnindex", "snapshot"] {
        fs::remove_file(broken.directory.join(format!("{missing:020}.{suffix}"))).unwrap();
    }
    let log = broken.open(RecoveryOptions { clean_shutdown: true, ..RecoveryOptions::default() });
    assert_eq!(log.first_corrupt_offset(), Some(missing - 1));
    repair_all(log, &source.log);
    assert_eq!(committed_offsets(log), committed_offsets(&source.log));
}

#[test]
fn a_log_truncated_for_a_missed_purge_is_retired() {
    let (mut follower, leader) =
        (filled_replica(compacted_config(1000), 0), filled_replica(compacted_config(1000), 0));
    follower.log.truncate_fully_and_start_at(0, RemovalReason::MissedPurge).unwrap();
    assert_eq!(retired_bytes(&follower), segment_contents(&leader));
    assert_eq!(follower.shared.take_retired(), retired_parts(&follower));
}

#[test]
fn the_truncated_files_and_the_hold_of_an_earlier_release_are_taken_over() {
    let mut replica = filled_replica(plain_config(), 0);
    let tail = fetch_range(&replica.log, 50..RECORDS).batches;
    replica.log.truncate_to(50, RemovalReason::KeptAsStray).unwrap();
    fs::write(replica.directory.join("50-60-1700000000000.truncated"), &tail).unwrap();
    fs::write(replica.directory.join("janus-hold"), "40").unwrap();
    assert_eq!(replica.reopen_clean().log_end_offset(), 50);
    assert_eq!(retired_bytes(&replica), [&tail[..]]);
    let read = partition_log::stray::read_truncated_parts(&retired_parts(&replica), 50, 1 << 20);
    assert_eq!(read.unwrap().batches, tail);
    assert!(files_with_extension(&replica.directory, "truncated").is_empty());
    assert!(!replica.directory.join("janus-hold").exists());
}

#[test]
fn a_compacted_backup_replaces_only_the_batches_that_it_matches() {
    let [mut broken, mut source] = [(); 2].map(|()| filled_replica(compacted_config(1000), 0));
    clean(&mut broken.log, RECORDS, 0);
    clean(&mut source.log, RECORDS, 0);
    source.log.truncate_to(0, RemovalReason::Diverged).unwrap();
    // Read the backup from offset 1, which compaction has removed, so that the read starts in an
    // offset gap.
    let paths = retired_parts(&source);
    let backup = partition_log::stray::read_truncated_parts(&paths, 1, 1000).unwrap();

    let before = segment_contents(&broken);
    change_batch(&broken, 1, |batch| batch[3] ^= 0xff);
    let range = find_corrupt_ranges(&mut broken.log).remove(0);
    let part = broken.log.find_matching_batches(&range, &backup).unwrap();
    broken.log.begin_repair(&range, &part, 0).unwrap().execute().unwrap();
    assert!(segment_contents(&broken) == before);

    change_batch(&broken, 1, |batch| batch.fill(0));
    let range = find_corrupt_ranges(&mut broken.log).remove(0);
    assert!(broken.log.find_matching_batches(&range, &backup).is_none());
    let rejected = broken.log.begin_repair(&range, &backup, 0);
    assert!(matches!(rejected, Err(RepairError::CompactedDifferently)), "{rejected:?}");
}

#[test]
fn a_batch_with_a_corrupt_leader_epoch_is_not_served() {
    let (mut broken, source) =
        (filled_replica(one_segment_config(), 0), filled_replica(one_segment_config(), 0));
    change_batch(&broken, 5, |batch| batch[13] ^= 1);
    let read = |offset| broken.log.plan_read(offset, 10_000, RECORDS, true).unwrap().execute();
    assert_eq!(crate::support::headers(&read(0).unwrap()).len(), 5);
    assert!(matches!(read(5), Err(ReadError::Corrupt { offset: 5, .. })));
    assert!(read(6).is_ok());
    repair_all(&mut broken.log, &source.log);
    assert!(segment_contents(&broken) == segment_contents(&source));
}
