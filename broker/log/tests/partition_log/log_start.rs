//! Neither a missing segment nor one wrong checkpoint advances the log start offset.

use std::fs;

use partition_log::{Log, LogError, RecoveryOptions, RemovalReason, Replaceability};

use crate::recovery::{filled_log, unclean_recovery};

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
        (log.log_start_offset(), log.first_corrupt_offset(), log.log_end_offset()),
        (0, Some(0), end)
    );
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
        assert_eq!((log.log_start_offset(), log.log_end_offset()), (2, end));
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
        assert_eq!(fixture.open(recovery).log_start_offset(), start);

        let path = fixture.directory.join("leader-epoch-checkpoint");
        let text = fs::read_to_string(&path).expect("read");
        fs::write(&path, text.replace(&format!("\n0 {start}\n"), "\n0 8\n")).expect("write");
        let log = fixture.open(recovery);
        assert_eq!((log.log_start_offset(), log.leader_epochs()), (start, &*epochs));
    }
}
