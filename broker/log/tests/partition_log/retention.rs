//! Which segments retention deletes, and which it must keep.

use std::fs;

use partition_log::{DeletedLog, LogConfig, ReadError, RecoveryOptions, RemovalReason};
use records::BatchBuilder;
use uuid::Uuid;

use crate::support::{Fixture, batch, produced_batch, read_all};

/// Ten segments of one batch of two records each, timestamps 0, 1000, ...
fn ten_segments(config: LogConfig) -> Fixture {
    let config = LogConfig { segment_bytes: 150, file_delete_delay_ms: 500, ..config };
    let mut fixture = Fixture::new(config, 0);
    for round in 0..10 {
        fixture.log.append_as_leader(batch(2, round * 1000), round as i32, 0).expect("append");
    }
    assert_eq!(fixture.log.segment_count(), 10);
    fixture
}

fn count_files(fixture: &Fixture, suffix: &str) -> usize {
    let entries = fs::read_dir(&fixture.directory).expect("list");
    let names = entries.map(|entry| entry.expect("entry").file_name());
    names.filter(|name| name.to_string_lossy().ends_with(suffix)).count()
}

#[test]
fn segments_expire_by_their_largest_timestamp() {
    let mut fixture = ten_segments(LogConfig { retention_ms: 5000, ..LogConfig::KAFKA });
    let removed = fixture.log.delete_old_segments(8500, 20).expect("delete");
    assert_eq!(removed.segments, 4);
    assert_eq!(fixture.log.local_start_offset(), 8);
    assert_eq!(fixture.log.leader_epochs()[0].start_offset, 8);
    assert!(matches!(
        fixture.log.plan_read(7, 1, 20, true),
        Err(ReadError::OffsetOutOfRange { .. })
    ));
    // The files are unlinked only after `file.delete.delay.ms`.
    assert_eq!((count_files(&fixture, ".log"), count_files(&fixture, ".log.deleted")), (6, 4));
    removed.unlink().expect("unlink");
    assert_eq!(count_files(&fixture, ".log.deleted"), 4);
    // Advancing only the monotonic clock by `file.delete.delay.ms` must expire the deleted files,
    // without another retention check.
    crate::support::MONOTONIC_MS.set(fixture.config.file_delete_delay_ms);
    fixture.log.take_files_due_for_unlink().unlink().expect("unlink");
    assert_eq!(
        count_files(&fixture, ".deleted"),
        count_files(&fixture, "janus-contiguous-from-0.deleted")
    );
}

/// Sarama before 1.45.1 sends -1 as a batch's maximum timestamp, so the log must compute it from
/// the records.
#[test]
fn record_timestamps_override_a_wrong_max_timestamp() {
    let mut fixture = Fixture::new(LogConfig { retention_ms: 5000, ..LogConfig::KAFKA }, 0);
    let of_sarama = |timestamps: [i64; 2]| {
        let mut builder = BatchBuilder::new(0);
        builder.max_timestamp = Some(-1);
        for timestamp in timestamps {
            builder.push_next(timestamp, None, Some(b"value"));
        }
        builder.build().expect("build")
    };
    fixture.log.append_as_leader(batch(1, 0), 0, 0).expect("an old record");
    fixture.log.append_as_leader(of_sarama([9000, 9900]), 0, 9900).expect("append");
    assert_eq!(fixture.log.delete_old_segments(10_000, 3).expect("delete").segments, 0);
    let search = fixture.log.plan_timestamp_search(9500, 3).expect("plan");
    let found = search.execute().expect("search").expect("a record");
    assert_eq!((found.offset, found.timestamp), (2, 9900));

    // Without record timestamps, retention uses the time of the append.
    fixture.log.append_as_leader(of_sarama([-1, -1]), 0, 20_000).expect("append");
    assert_eq!(fixture.log.delete_old_segments(1 << 40, 5).expect("delete").segments, 1);
    fixture.log.append_as_leader(of_sarama([-1, -1]), 0, 1 << 41).expect("append");
    assert_eq!(fixture.log.delete_old_segments((1 << 41) + 4000, 7).expect("delete").segments, 0);
}

#[test]
fn a_fully_expired_log_becomes_empty_and_keeps_its_end_offset() {
    let mut fixture = ten_segments(LogConfig { retention_ms: 5000, ..LogConfig::KAFKA });
    fixture.log.delete_old_segments(1 << 40, 20).expect("delete");
    assert_eq!((fixture.log.local_start_offset(), fixture.log.log_end_offset()), (20, 20));
    assert_eq!(
        fixture.log.append_as_leader(produced_batch(1), 10, 0).expect("append").base_offset,
        20
    );
    let reopened = fixture.reopen_clean();
    assert_eq!((reopened.local_start_offset(), reopened.log_end_offset()), (20, 21));
}

#[test]
fn retention_on_a_full_disk_deletes_all_expired_segments_but_the_last() {
    let mut fixture = ten_segments(LogConfig { retention_ms: 5000, ..LogConfig::KAFKA });
    // Make the roll fail: its producer snapshot cannot be written.
    let snapshot = fixture.directory.join(format!("{:020}.snapshot.tmp", 20));
    std::os::unix::fs::symlink("/dev/full", snapshot).expect("link");
    let removed = fixture.log.delete_old_segments(1 << 40, 20).expect("delete");
    assert_eq!((removed.segments, fixture.log.segment_count()), (9, 1));
}

#[test]
fn nothing_at_or_above_the_high_watermark_is_deleted() {
    let mut fixture = ten_segments(LogConfig { retention_ms: 0, ..LogConfig::KAFKA });
    fixture.log.delete_old_segments(1 << 40, 7).expect("delete");
    assert_eq!(fixture.log.local_start_offset(), 6);
}

#[test]
fn segments_are_deleted_down_to_retention_bytes() {
    let unlimited = LogConfig { retention_ms: -1, retention_bytes: -1, ..LogConfig::KAFKA };
    let mut fixture = ten_segments(unlimited.clone());
    assert_eq!(fixture.log.delete_old_segments(1 << 40, 20).expect("delete").segments, 0);
    let segment_bytes = fixture.log.size_bytes() / 10;
    let limited = LogConfig { retention_bytes: 3 * segment_bytes as i64, ..unlimited };
    fixture.log.update_config(LogConfig { segment_bytes: 150, ..limited });
    fixture.log.delete_old_segments(0, 20).expect("delete");
    assert!((3..=4).contains(&fixture.log.segment_count()), "{}", fixture.log.segment_count());
    assert!(fixture.log.size_bytes() >= 3 * segment_bytes);
}

#[test]
fn delete_records_removes_segments_of_a_compacted_log() {
    let compacted = LogConfig { delete: false, compact: true, ..LogConfig::KAFKA };
    let mut fixture = ten_segments(compacted);
    assert!(
        fixture.log.advance_log_start_offset(9, RemovalReason::DeleteRecords).expect("advance")
    );
    assert!(
        !fixture.log.advance_log_start_offset(5, RemovalReason::DeleteRecords).expect("advance"),
        "never back"
    );
    assert_eq!(fixture.log.delete_old_segments(0, 20).expect("delete").segments, 4);
    assert_eq!(fixture.log.local_start_offset(), 9, "inside a segment");
    assert_eq!(read_all(&fixture.log)[0].offset, 8, "whole batches only");
    let reopened = fixture.reopen_clean();
    assert_eq!(reopened.local_start_offset(), 9);
}

#[test]
fn a_read_that_was_planned_survives_the_removal_of_its_file() {
    let mut fixture = ten_segments(LogConfig { retention_ms: 0, ..LogConfig::KAFKA });
    fixture.log.update_config(LogConfig {
        retention_ms: 0,
        file_delete_delay_ms: 0,
        ..LogConfig::KAFKA
    });
    let planned = fixture.log.plan_read(0, 1000, 20, true).expect("plan");
    fixture.log.delete_old_segments(1 << 40, 20).expect("delete").unlink().expect("unlink");
    assert_eq!(count_files(&fixture, ".log"), 1);
    assert!(!planned.execute().expect("read").is_empty());
}

#[test]
fn segment_ms_rolls_a_segment() {
    let config = LogConfig { segment_ms: 5000, ..LogConfig::KAFKA };
    let mut fixture = Fixture::new(config, 0);
    for timestamp in [0, 4000, 5001, 6000, 9000, 10_500] {
        fixture.log.append_as_leader(batch(1, timestamp), 0, 0).expect("append");
    }
    assert_eq!(fixture.log.segment_count(), 3);
}

#[test]
fn an_append_that_rolls_or_ends_a_rest_notices_a_segment_that_was_deleted_by_hand() {
    for (rests, timestamp) in [(false, 5001), (true, 1)] {
        let mut fixture = Fixture::new(LogConfig { segment_ms: 5000, ..LogConfig::KAFKA }, 0);
        fixture.log.append_as_leader(batch(1, 0), 0, 0).expect("append");
        if rests {
            fixture.full_flush();
        }
        fs::remove_file(fixture.directory.join("00000000000000000000.log")).expect("remove");
        let error = fixture.log.append_as_leader(batch(1, timestamp), 0, 0).expect_err("deleted");
        assert!(error.to_string().contains("deleted or replaced"), "{error}");
    }
}

#[test]
fn deleting_a_log_frees_its_directory_name() {
    let fixture = ten_segments(LogConfig::KAFKA);
    let Fixture { log, directory, .. } = &fixture;
    let parent = directory.parent().expect("parent").to_owned();
    assert_eq!(log.topic_id(), None);
    let (log, _root) = fixture.into_parts();
    let deleted =
        DeletedLog::rename_for_deletion(log.directory(), Uuid::nil(), RemovalReason::TopicDeleted)
            .expect("delete");
    let name = "topic-0.00000000000000000000000000000000-delete";
    assert!(parent.join(name).is_dir() && !parent.join("topic-0").exists());
    deleted.remove().expect("remove");
    assert!(!parent.join(name).exists());
}

#[test]
fn the_log_start_offset_survives_a_crash_before_the_next_checkpoint() {
    let mut fixture = Fixture::new(LogConfig::KAFKA, 0);
    for round in 0..10 {
        fixture.log.append_as_leader(batch(2, round * 1000), round as i32 / 5, 0).expect("append");
    }
    assert!(
        fixture.log.advance_log_start_offset(7, RemovalReason::DeleteRecords).expect("advance")
    );
    // Simulate a crash while the checkpointed log start offset is still 0.
    let reopened = fixture.open(RecoveryOptions::default());
    assert_eq!((reopened.local_start_offset(), reopened.log_end_offset()), (7, 20));
    assert_eq!(reopened.leader_epochs()[0].start_offset, 7);
}
