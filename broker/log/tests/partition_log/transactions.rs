//! Verification, marker checks, the transaction index, and what compaction does to transactions.

use std::fs;

use partition_log::{
    AppendError, AppendInfo, Log, LogConfig, OffsetMap, RecoveryOptions, RemovalReason,
    TransactionalBatchInfo, ValidatedRecords, VerificationGuard, stray,
};
use records::{BatchBuilder, Marker};
use uuid::Uuid;

use crate::support::{
    Fixture, committed_offsets, files_with_extension, idempotent_batch, keyed_batch, read_all,
};

fn classic_write(producer_id: i64, base_sequence: i32) -> TransactionalBatchInfo {
    TransactionalBatchInfo { producer_id, producer_epoch: 0, base_sequence, bumps_epoch: false }
}

fn epoch_bumping_write(producer_epoch: i16, base_sequence: i32) -> TransactionalBatchInfo {
    TransactionalBatchInfo { producer_id: 1, producer_epoch, base_sequence, bumps_epoch: true }
}

fn marker(producer_epoch: i16, transaction_version: i8) -> Marker {
    Marker {
        producer_id: 1,
        producer_epoch,
        coordinator_epoch: 5,
        commit: true,
        transaction_version,
    }
}

fn append(
    log: &mut Log,
    write: TransactionalBatchInfo,
    guard: Option<VerificationGuard>,
    key: u8,
) -> Result<AppendInfo, AppendError> {
    let mut batch = BatchBuilder::new(0);
    (batch.producer_id, batch.producer_epoch) = (write.producer_id, write.producer_epoch);
    (batch.base_sequence, batch.is_transactional) = (write.base_sequence, true);
    batch.push_next(0, Some(&[key]), Some(b"value"));
    let batch = ValidatedRecords::new(batch.build().unwrap(), log.config(), 0)?;
    log.append_validated(batch.with_guard(guard), 1, 0)
}

fn append_verified(
    log: &mut Log,
    write: TransactionalBatchInfo,
    key: u8,
) -> Result<AppendInfo, AppendError> {
    let guard = log.start_verification(&write, 0)?;
    append(log, write, guard, key)
}

/// Appends the next record of a producer that uses the transaction protocol before KIP-890.
pub(crate) fn append_in_transaction(log: &mut Log, producer_id: i64, key: u8) {
    let sequence = log.producer(producer_id).map_or(0, |it| it.last_sequence() + 1);
    append_verified(log, classic_write(producer_id, sequence), key).unwrap();
}

pub(crate) fn end_transaction(log: &mut Log, producer_id: i64, commit: bool) {
    log.append_marker(&Marker { producer_id, commit, ..marker(0, 0) }, 1, 0).unwrap();
}

pub(crate) fn clean(log: &mut Log, high_watermark: i64, removal_bound: i64) {
    let plan = log
        .plan_cleaning(log.cleanable_range(high_watermark, 0).unwrap())
        .unwrap()
        .keeping_tombstones_from(removal_bound);
    crate::support::run_cleaning(log, plan, &mut OffsetMap::new(0), 0);
}

pub(crate) fn compacted_config(segment_bytes: u32) -> LogConfig {
    LogConfig {
        compact: true,
        delete: false,
        delete_retention_ms: 0,
        segment_bytes,
        ..LogConfig::KAFKA
    }
}

fn empty_log() -> Fixture {
    Fixture::new(LogConfig::KAFKA, 1 << 20)
}

#[test]
fn a_batch_verified_before_a_marker_is_rejected_after_it() {
    let log = &mut empty_log().log;
    let is_rejected = |result| matches!(result, Err(AppendError::InvalidTransactionState(_)));
    assert!(is_rejected(append(log, classic_write(1, 0), None, 0)));
    let stale = log.start_verification(&classic_write(1, 0), 0).unwrap();
    end_transaction(log, 1, false);
    let fresh = log.start_verification(&classic_write(1, 0), 0).unwrap();
    assert!(is_rejected(append(log, classic_write(1, 0), stale, 0)));
    append(log, classic_write(1, 0), fresh, 0).unwrap();
    assert_eq!(log.start_verification(&classic_write(1, 1), 0).unwrap(), None);
    assert!(is_rejected(log.append_as_leader(idempotent_batch(1, 0, 1, 1), 1, 0)), "a plain batch");
    end_transaction(log, 1, true);
    assert!(is_rejected(append(log, classic_write(1, 1), fresh, 0)));
    assert!(append_verified(log, classic_write(1, 0), 0).unwrap().duplicate);
    assert_eq!(
        append_verified(log, classic_write(1, 1), 0).unwrap().base_offset,
        3,
        "a late retry blocks nothing"
    );
}

#[test]
fn a_marker_from_another_leader_invalidates_the_verification_guard() {
    let log = &mut empty_log().log;
    let guard = log.start_verification(&classic_write(1, 0), 0).unwrap();
    log.append_as_follower(marker(0, 0).to_batch(0), 0).unwrap();
    assert!(matches!(
        append(log, classic_write(1, 0), guard, 0),
        Err(AppendError::InvalidTransactionState(_))
    ));
}

#[test]
fn an_unknown_producer_cannot_skip_its_first_batch() {
    let log = &mut empty_log().log;
    assert!(matches!(
        append_verified(log, epoch_bumping_write(0, 1), 0),
        Err(AppendError::OutOfOrderSequence(_))
    ));
    log.start_verification(&classic_write(2, 7), 0).unwrap();
    assert!(matches!(
        append_verified(log, classic_write(2, 8), 0),
        Err(AppendError::OutOfOrderSequence(_))
    ));
    append_verified(log, classic_write(2, 7), 0).unwrap();
}

#[test]
fn a_repeated_marker_is_accepted_until_the_next_transaction_opens() {
    let log = &mut empty_log().log;
    let is_stale = |result| matches!(result, Err(AppendError::InvalidProducerEpoch(_)));
    append_verified(log, epoch_bumping_write(0, 0), 0).unwrap();
    let next = log.start_verification(&epoch_bumping_write(1, 0), 0).unwrap();
    log.append_marker(&marker(1, 2), 1, 0).unwrap();
    log.append_marker(&marker(1, 2), 1, 0).unwrap();
    let superseded =
        |log: &Log| [marker(0, 0), marker(1, 2), marker(2, 2)].map(|it| log.is_stale_marker(&it));
    assert_eq!(superseded(log), [true, false, false]);
    assert!(is_stale(append(log, epoch_bumping_write(0, 1), next, 0)));
    append(log, epoch_bumping_write(1, 0), next, 0).unwrap();
    assert!(is_stale(log.append_marker(&marker(1, 2), 1, 0)));
    assert!(is_stale(log.append_marker(&marker(0, 0), 1, 0)));
    assert_eq!(superseded(log), [true, true, false]);
    let zombie = log.append_marker(&Marker { coordinator_epoch: 4, ..marker(2, 2) }, 1, 0);
    assert!(matches!(zombie, Err(AppendError::CoordinatorFenced(_))));
    assert_eq!((log.last_stable_offset(4), log.log_end_offset()), (3, 4));
}

#[test]
fn the_last_stable_offset_stays_between_log_start_and_high_watermark() {
    let log = &mut empty_log().log;
    (0..3).for_each(|key| append_in_transaction(log, 1, key));
    log.advance_log_start_offset(2, RemovalReason::DeleteRecords).unwrap();
    assert_eq!((log.last_stable_offset(3), log.oldest_transaction_start_ms()), (2, Some(0)));
    end_transaction(log, 1, true);
    assert_eq!([3, 4].map(|it| log.last_stable_offset(it)), [2, 4]);
    assert_eq!(log.oldest_transaction_start_ms(), None);
}

/// One long aborted transaction around 900 short ones, of which every third commits. Returns the
/// committed offsets.
fn append_many_aborted_transactions(log: &mut Log) -> Vec<i64> {
    append_in_transaction(log, 2, 0);
    for number in 0..900 {
        append_in_transaction(log, 1, 0);
        end_transaction(log, 1, number % 3 == 0);
    }
    end_transaction(log, 2, false);
    (1..1800).step_by(6).collect()
}

#[test]
fn only_recent_aborts_stay_in_memory() {
    let log = &mut empty_log().log;
    let committed = append_many_aborted_transactions(log);
    let reads_disk = |from| {
        log.plan_abort_lookup(from, &log.plan_read(from, 300, 1802, true).unwrap())
            .unwrap()
            .reads_disk()
    };
    assert_eq!([0, 1700].map(reads_disk), [true, false]);
    assert_eq!(committed_offsets(log), committed);
    log.truncate_to(502, RemovalReason::Diverged).unwrap();
    end_transaction(log, 1, true);
    end_transaction(log, 2, true);
    assert_eq!(committed_offsets(log), [&[0], &committed[..84], &[501]].concat());
}

#[test]
fn a_corrupt_index_fails_reads_and_is_rebuilt_at_the_next_start() {
    let mut fixture = Fixture::new(LogConfig { segment_bytes: 30_000, ..LogConfig::KAFKA }, 0);
    let committed = append_many_aborted_transactions(&mut fixture.log);
    let indexes = files_with_extension(&fixture.directory, "txnindex");
    let good = fs::read(&indexes[1]).unwrap();
    let foreign = fs::read(&indexes[0]).unwrap();
    for bad in [good[..50].to_vec(), vec![0; good.len()], vec![0xff; good.len()], foreign] {
        fs::write(&indexes[1], bad).unwrap();
        assert!(fixture.log.aborted_transactions(0..1802).is_err());
        assert_eq!(committed_offsets(fixture.reopen_clean()), committed);
        assert_eq!(fs::read(&indexes[1]).unwrap(), good);
    }
}

#[test]
fn a_restored_stray_log_still_filters_aborted_records() {
    let mut fixture = Fixture::new(LogConfig { segment_bytes: 30_000, ..LogConfig::KAFKA }, 0);
    let committed = append_many_aborted_transactions(&mut fixture.log);
    fixture.log.plan_suffix_backup(600).unwrap().execute(Uuid::nil(), b"").unwrap();
    let path = stray::path_for(&fixture.directory, Uuid::nil());
    fixture.log.truncate_to(600, RemovalReason::KeptAsStray).unwrap();
    fixture.log.append_stray(&path, 0).unwrap();
    assert_eq!(committed_offsets(&fixture.log), committed);
    fixture.directory = path;
    let alone =
        fixture.open(RecoveryOptions { recovery_point: 1802, ..RecoveryOptions::default() });
    assert_eq!(committed_offsets(alone), committed[100..]);
}

#[test]
fn a_restored_stray_log_has_its_leader_epochs() {
    let mut fixture = Fixture::new(LogConfig::KAFKA, 0);
    let epochs = [0, 0, 0, 2, 3, 7];
    for epoch in epochs {
        fixture.log.append_as_leader(keyed_batch(&[(b"key", None)], 0), epoch, 0).unwrap();
    }
    fixture.log.plan_suffix_backup(1).unwrap().execute(Uuid::nil(), b"").unwrap();
    fixture.directory = stray::path_for(&fixture.directory, Uuid::nil());
    let alone = fixture.open(RecoveryOptions { recovery_point: 6, ..RecoveryOptions::default() });
    assert_eq!(read_all(alone).len(), 5);
    assert!((1..6).all(|offset| alone.epoch_of(offset) == Some(epochs[offset as usize])));
}

#[test]
fn markers_and_tombstones_stay_until_no_replica_needs_them() {
    let log = &mut Fixture::new(compacted_config(100), 0).log;
    for (key, commit) in [(0, true), (1, true), (1, false), (0, true), (2, false)] {
        append_in_transaction(log, 1, key);
        end_transaction(log, 1, commit);
    }
    for (key, value) in [(b"a", None), (b"b", Some(&b"x"[..])), (b"c", Some(b"x"))] {
        log.append_as_leader(keyed_batch(&[(key, value)], 0), 1, 0).unwrap();
    }
    let after_cleaning = |log: &mut Log, removal_bound| -> Vec<i64> {
        (0..3).for_each(|_| clean(log, 13, removal_bound));
        read_all(log).iter().map(|it| it.offset).collect()
    };
    // Raise the segment size so that the cleaner merges the segments. Otherwise it would keep the
    // last batch of each small segment.
    log.update_config(compacted_config(2000));
    assert_eq!(after_cleaning(log, 0), [1, 2, 3, 5, 6, 7, 9, 10, 11, 12]);
    assert_eq!(after_cleaning(log, 11), [1, 2, 3, 5, 6, 7, 9, 11, 12]);
    assert_eq!(after_cleaning(log, 12), [2, 3, 6, 7, 9, 11, 12], "9 is the producer's last");
    log.expire_producers(i64::MAX);
    assert_eq!(after_cleaning(log, 12), [2, 3, 6, 7, 11, 12]);
    assert_eq!(log.aborted_transactions(0..13).unwrap(), []);
}

#[test]
fn a_planned_read_keeps_its_aborted_transactions_across_a_compaction() {
    let log = &mut Fixture::new(compacted_config(100), 0).log;
    for commit in [false, true, true] {
        append_in_transaction(log, 1, 0);
        end_transaction(log, 1, commit);
    }
    let read = log.plan_read(0, 300, 6, true).unwrap();
    let lookup = log.plan_abort_lookup(0, &read).unwrap();
    (0..3).for_each(|_| clean(log, 6, i64::MAX));
    assert_eq!(log.aborted_transactions(0..1).unwrap().len(), 1, "the marker ends its segment");
    log.update_config(compacted_config(2000));
    (0..3).for_each(|_| clean(log, 6, i64::MAX));
    assert_eq!(log.aborted_transactions(0..1).unwrap(), []);
    assert_eq!((read.execute().unwrap().len(), lookup.execute(0..1).unwrap().len()), (1, 1));
}

#[test]
fn a_transaction_index_that_is_well_formed_but_wrong_is_rebuilt() {
    let mut fixture = Fixture::new(LogConfig { segment_bytes: 30_000, ..LogConfig::KAFKA }, 0);
    let committed = append_many_aborted_transactions(&mut fixture.log);
    fixture.reopen_clean();
    for path in files_with_extension(&fixture.directory, "txnindex") {
        let good = fs::read(&path).unwrap();
        let mut other_producer = good.clone();
        other_producer[9] ^= 8;
        for bad in [Some(other_producer), Some(good[..34].to_vec()), None] {
            bad.map_or_else(|| fs::remove_file(&path), |bad| fs::write(&path, bad)).unwrap();
            assert_eq!(committed_offsets(fixture.reopen_unclean(1802)), committed);
        }
    }
}
