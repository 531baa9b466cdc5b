//! Damage to one file of a log changes nothing that a client sees once the log is repaired.

use std::fs;
use std::path::Path;

use partition_log::{Log, LogConfig, ReadError, RemovalReason};

use crate::repair::repair_all;
use crate::support::{Fixture, batch, committed_offsets, files_with_extension};
use crate::transactions::{append_in_transaction, end_transaction};

const DAY_MS: i64 = 86_400_000;
const NOW_MS: i64 = 20_000 * DAY_MS;
const RECORDS: i64 = 30;

fn flip_bit(path: &Path, position: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[position] ^= 1;
    fs::write(path, bytes).unwrap();
}

/// Three committed transactions, an aborted one, and an open one with offsets 8 and 9.
fn transactional_log() -> Fixture {
    let mut fixture = Fixture::new(LogConfig::KAFKA, 0);
    for commit in [true, false, true, true] {
        append_in_transaction(&mut fixture.log, 1, 0);
        end_transaction(&mut fixture.log, 1, commit);
    }
    (0..2).for_each(|key| append_in_transaction(&mut fixture.log, 1, key));
    fixture
}

#[test]
fn a_truncation_that_passes_a_corrupt_batch_changes_no_transaction() {
    let mut intact = transactional_log();
    let bytes = fs::read(&files_with_extension(&intact.directory, "log")[0]).unwrap();
    let positions = Vec::from_iter(records::batches(&bytes).map(|it| it.unwrap().0.start));
    let finish = |log: &mut Log| {
        assert_eq!(log.truncate_to(9, RemovalReason::Diverged).unwrap(), 9);
        end_transaction(log, 1, false);
    };
    finish(&mut intact.log);
    // The length, the magic byte, the attributes and the producer id of each batch.
    for position in positions.iter().flat_map(|at| [11, 16, 22, 50].map(|field| at + field)) {
        let mut fixture = transactional_log();
        flip_bit(&files_with_extension(&fixture.directory, "log")[0], position);
        finish(&mut fixture.log);
        repair_all(&mut fixture.log, &intact.log);
        fixture.log.rebuild_state_after_repair().unwrap();
        assert_eq!(fixture.log.first_corrupt_offset(), None, "byte {position}");
        assert_eq!(committed_offsets(&fixture.log), [0, 4, 6], "byte {position}");
        assert_eq!(committed_offsets(fixture.reopen_clean()), [0, 4, 6], "byte {position}");
    }
}

#[test]
fn incomplete_producer_state_stays_marked_across_a_restart() {
    let mut fixture = transactional_log();
    flip_bit(&files_with_extension(&fixture.directory, "log")[0], 50);
    fixture.log.truncate_to(9, RemovalReason::Diverged).unwrap();
    assert_eq!(fixture.log.first_corrupt_offset(), Some(0));
    assert_eq!(fixture.reopen_clean().first_corrupt_offset(), Some(0));
}

/// A closed log of three segments. Only its first records are older than the retention time.
fn log_with_few_expired_records() -> Fixture {
    let config = LogConfig {
        segment_bytes: 10 * batch(1, NOW_MS).len() as u32,
        segment_ms: i64::MAX,
        index_interval_bytes: 200,
        retention_ms: DAY_MS,
        ..LogConfig::KAFKA
    };
    let mut fixture = Fixture::new(config, 0);
    for offset in 0..RECORDS {
        let age_ms = if offset < 5 { 2 * DAY_MS } else { 0 };
        fixture.log.append_as_leader(batch(1, NOW_MS - age_ms + offset), 1, NOW_MS).unwrap();
    }
    fixture.log.close().unwrap();
    fixture
}

fn assert_retention_and_time_lookups(log: &mut Log, damage: &str) {
    let expired = log.delete_old_segments(NOW_MS, RECORDS).unwrap();
    assert_eq!((expired.segments, log.log_end_offset()), (0, RECORDS), "{damage}");
    for offset in 5..RECORDS {
        let found = log.plan_timestamp_search(NOW_MS + offset, RECORDS).unwrap().execute().unwrap();
        assert_eq!(found.map(|it| it.offset), Some(offset), "{damage}");
    }
    let newest = log.plan_max_timestamp_search(RECORDS).unwrap().execute().unwrap();
    assert_eq!(newest.map(|it| it.offset), Some(RECORDS - 1), "{damage}");
    let expired = log.delete_old_segments(NOW_MS + 2 * DAY_MS, RECORDS).unwrap();
    assert_eq!(expired.segments, 3, "{damage}");
}

#[test]
fn damage_to_the_only_recent_batch_of_a_segment_does_not_expire_it() {
    let config = LogConfig {
        segment_bytes: 3 * batch(3, NOW_MS).len() as u32,
        segment_ms: i64::MAX,
        retention_ms: DAY_MS,
        ..LogConfig::KAFKA
    };
    let batch_bytes = batch(3, NOW_MS).len();
    // Every field of the header but the base offset, which no CRC covers.
    for (position, bit) in (8..records::HEADER_BYTES).flat_map(|at| [(at, 0), (at, 1)]) {
        let mut fixture = Fixture::new(config.clone(), 0);
        for age_ms in [2 * DAY_MS, 0, 2 * DAY_MS, 0] {
            fixture.log.append_as_leader(batch(3, NOW_MS - age_ms), 1, NOW_MS).unwrap();
        }
        fixture.log.close().unwrap();
        let path = files_with_extension(&fixture.directory, "log").remove(0);
        let mut bytes = fs::read(&path).unwrap();
        bytes[batch_bytes + position] ^= 1 << bit;
        fs::write(&path, bytes).unwrap();
        fixture.reopen_clean();
        let expired = fixture.log.delete_old_segments(NOW_MS, 12).unwrap();
        assert_eq!(expired.segments, 0, "byte {position}, bit {bit}");
    }
}

/// Calls `check` with each single damage to each index file: a flipped bit, or a lost end.
fn for_each_damaged_index(check: impl Fn(&mut Fixture, &Path, &[u8], &str)) {
    for (extension, segment) in ["timeindex", "index"].iter().flat_map(|it| [(it, 0), (it, 2)]) {
        let file = |it: &Fixture| files_with_extension(&it.directory, extension).remove(segment);
        let bytes = fs::read(file(&log_with_few_expired_records())).unwrap();
        assert!(bytes.len() >= 16);
        for (position, is_cut) in (0..bytes.len()).flat_map(|at| [(at, false), (at, true)]) {
            let mut fixture = log_with_few_expired_records();
            let path = file(&fixture);
            match is_cut {
                true => fs::write(&path, &bytes[..position]).unwrap(),
                false => flip_bit(&path, position),
            }
            fixture.reopen_clean();
            let damage = format!("{extension} {segment}, byte {position}, cut: {is_cut}");
            check(&mut fixture, &path, &bytes, &damage);
        }
    }
}

#[test]
fn a_damaged_index_changes_neither_retention_nor_a_lookup_by_time() {
    for_each_damaged_index(|it, _, _, damage| {
        assert_retention_and_time_lookups(&mut it.log, damage)
    });
}

#[test]
fn an_active_segment_without_a_live_record_is_deleted() {
    let mut fixture = Fixture::new(LogConfig::KAFKA, 0);
    fixture.log.append_as_leader(batch(3, 0), 1, 0).unwrap();
    fixture.log.advance_log_start_offset(3, RemovalReason::DeleteRecords).unwrap();
    assert_eq!(fixture.log.delete_old_segments(0, 3).unwrap().segments, 1);
    let log = fixture.reopen_clean();
    assert_eq!((log.size_bytes(), log.local_start_offset(), log.log_end_offset()), (0, 3, 3));
}

#[test]
fn the_scrubber_rebuilds_a_damaged_time_index_and_leaves_intact_ones_alone() {
    let rebuilds = |log: &mut Log| {
        let mut scrub = log.plan_scrub(0, RECORDS).unwrap().unwrap();
        scrub.scan_more(usize::MAX).unwrap();
        !log.rebuild_indexes(&scrub).unwrap().is_empty()
    };
    assert!(!rebuilds(log_with_few_expired_records().reopen_clean()));
    for_each_damaged_index(|fixture, path, intact, damage| {
        rebuilds(&mut fixture.log);
        assert!(!rebuilds(&mut fixture.log), "{damage}");
        // A shorter offset index, or one with a later offset in an entry, is still correct.
        if damage.starts_with("timeindex 0") {
            assert_eq!(fs::read(path).unwrap(), intact, "{damage}");
        }
    });
}

#[test]
fn a_search_by_timestamp_does_not_skip_the_lost_end_of_a_segment() {
    let batch_bytes = batch(1, 10_000).len() as u32;
    for kept in [0, 4] {
        let config = LogConfig { segment_bytes: 10 * batch_bytes, ..LogConfig::KAFKA };
        let mut fixture = Fixture::new(config, 0);
        for second in 10..40 {
            fixture.log.append_as_leader(batch(1, second * 1000), 0, 0).unwrap();
        }
        fixture.log.close().unwrap();
        let path = fixture.directory.join("00000000000000000010.log");
        let bytes = fs::read(&path).unwrap();
        fs::write(path, &bytes[..kept * batch_bytes as usize]).unwrap();
        let log = fixture.reopen_clean();
        let search = |second: i64| log.plan_timestamp_search(second * 1000, 30)?.execute();
        assert!(matches!(search(26), Err(ReadError::Corrupt { .. })), "{:?}", search(26));
        assert_eq!([15, 35].map(|it| search(it).unwrap().unwrap().offset), [5, 25]);
    }
}
