//! Neither a missing segment, nor one wrong checkpoint, nor the leader's retention alone advances
//! the log start offset.

use std::fs;

use partition_log::stray::LogSummary;
use partition_log::{Log, LogConfig, LogError, RecoveryOptions, RemovalReason, Replaceability};

use crate::recovery::{filled_log, unclean_recovery};
use crate::support::{Fixture, batch};

#[test]
fn missing_segments_do_not_advance_the_start_offset_of_a_replicated_log() {
    let mut fixture = filled_log();
    let end = fixture.log.flush().expect("flush");
    fs::remove_file(fixture.directory.join("00000000000000000000.log")).expect("remove");
    let replicated = RecoveryOptions { replicated: true, ..unclean_recovery(end) };
    let opened = Log::open(
        &fixture.directory,
        fixture.config.clone(),
        fixture.shared.clone(),
        replicated,
        0,
    );
    assert!(matches!(opened, Err(LogError::MissingSegments { from: 0, .. })), "{opened:?}");
    let log = fixture.open(RecoveryOptions {
        replaceability: Replaceability::Irreplaceable,
        recovery_point: 0,
        ..replicated
    });
    assert_eq!(
        (log.local_start_offset(), log.first_corrupt_offset(), log.log_end_offset()),
        (0, Some(0), end)
    );
}

#[test]
fn the_summary_of_a_closed_log_starts_where_the_opened_log_does() {
    for reason in [RemovalReason::DeleteRecords, RemovalReason::BelowLogStart] {
        let mut fixture = filled_log();
        fixture.log.advance_log_start_offset(2, reason).expect("advance");
        let end = fixture.log.flush().expect("flush");
        let summary = LogSummary::read(&fixture.directory).expect("read");
        let log = fixture.open(unclean_recovery(end));
        assert_eq!((summary.start_offset, log.local_start_offset()), (2, 2));
    }
}

#[test]
fn a_wrong_log_start_checkpoint_deletes_nothing() {
    let mut fixture = filled_log();
    let end = fixture.log.log_end_offset();
    fixture.log.advance_log_start_offset(2, RemovalReason::DeleteRecords).expect("advance");
    fixture.log.close().expect("close");
    for (log_start_offset, replicated) in [(9, true), (end + 9, true), (end + 9, false)] {
        let log = fixture.open(RecoveryOptions {
            log_start_offset,
            replicated,
            clean_shutdown: true,
            ..unclean_recovery(end)
        });
        assert_eq!((log.local_start_offset(), log.log_end_offset()), (2, end));
    }
}

#[test]
fn a_wrong_start_of_the_first_leader_epoch_deletes_nothing() {
    for start in [0, 2] {
        let mut fixture = filled_log();
        fixture.log.advance_log_start_offset(start, RemovalReason::DeleteRecords).expect("advance");
        let recovery = RecoveryOptions {
            replicated: true,
            ..unclean_recovery(fixture.log.flush().expect("flush"))
        };
        let epochs = fixture.log.leader_epochs().to_vec();
        assert_eq!(fixture.open(recovery).local_start_offset(), start);

        let path = fixture.directory.join("leader-epoch-checkpoint");
        let text = fs::read_to_string(&path).expect("read");
        fs::write(&path, text.replace(&format!("\n0 {start}\n"), "\n0 8\n")).expect("write");
        let log = fixture.open(recovery);
        assert_eq!((log.local_start_offset(), log.leader_epochs()), (start, &*epochs));
    }
}

/// A follower with one record per second, in segments of ten.
fn follower(config: LogConfig) -> Fixture {
    let segment_bytes = 10 * batch(1, 10_000).len() as u32;
    let mut fixture =
        Fixture::new(LogConfig { segment_bytes, index_interval_bytes: 200, ..config }, 0);
    for second in 10..40 {
        fixture.log.append_as_leader(batch(1, second * 1000), 0, 0).unwrap();
    }
    fixture
}

#[test]
fn a_follower_adopts_the_leaders_retention_as_far_as_its_own_agrees() {
    let by_time = LogConfig { retention_ms: 15_500, ..LogConfig::KAFKA };
    let retention_bytes = 15 * batch(1, 10_000).len() as i64;
    let by_size = LogConfig { retention_bytes, ..LogConfig::KAFKA };
    for (config, to) in [by_time, by_size].iter().flat_map(|it| (1..=30).map(move |to| (it, to))) {
        let mut fixture = follower(config.clone());
        fixture.log.follow_leader_retention(to, 40_000).unwrap();
        let log = fixture.reopen_clean();
        let expected = if to <= 15 { to } else { 0 };
        assert_eq!((log.local_start_offset(), log.ordered_start_offset()), (expected, 0), "{to}");
    }
}

#[test]
fn an_ordered_deletion_stays_known_after_retention_and_a_restart() {
    let mut fixture = follower(LogConfig { retention_ms: 5_000, ..LogConfig::KAFKA });
    assert_eq!(fixture.log.delete_old_segments(40_000, 30).unwrap().segments, 2);
    fixture.log.advance_log_start_offset(7, RemovalReason::DeleteRecords).unwrap();
    let log = fixture.reopen_unclean(0);
    assert_eq!((log.local_start_offset(), log.ordered_start_offset()), (20, 7));
}

#[test]
fn an_ordered_deletion_does_not_need_the_leader_epochs_or_a_checkpoint() {
    let mut fixture = follower(LogConfig::KAFKA);
    fixture.log.advance_log_start_offset(30, RemovalReason::DeleteRecords).unwrap();
    (0..2).for_each(|_| _ = fixture.reopen_clean());
    fs::write(fixture.directory.join("leader-epoch-checkpoint"), "0\n0\n").unwrap();
    assert_eq!(fixture.open(unclean_recovery(0)).local_start_offset(), 30);
}

#[test]
fn batches_that_predate_leader_epochs_do_not_count_as_deleted() {
    let mut fixture = Fixture::new(LogConfig::KAFKA, 0);
    for epoch in [-1, -1, 3, 3] {
        fixture.log.append_as_leader(batch(1, 0), epoch, 0).unwrap();
    }
    let replicated = RecoveryOptions { replicated: true, ..unclean_recovery(4) };
    for _ in 0..2 {
        fixture.log.close().unwrap();
        assert_eq!(fixture.open(replicated).local_start_offset(), 0);
    }
}

#[test]
fn records_above_the_high_watermark_do_not_count_toward_the_retention_size() {
    let retention_bytes = 10 * batch(1, 10_000).len() as i64;
    let log = follower(LogConfig { retention_bytes, retention_ms: -1, ..LogConfig::KAFKA }).log;
    let expired =
        [30, 29, 19].map(|high_watermark| log.expired_offsets(0, high_watermark).unwrap());
    assert_eq!(expired, [(20, 20), (10, 10), (0, 0)]);
}
