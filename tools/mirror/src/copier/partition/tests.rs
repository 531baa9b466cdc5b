//! Tests of the decisions to continue or to stop a partition.

use metadata::Uuid;
use records::BatchBuilder;

use super::*;

fn batch(offset: i64, records: usize, value: &str) -> Bytes {
    let mut builder = BatchBuilder::new(offset);
    (0..records).for_each(|_| builder.push_next(0, Some(b"key"), Some(value.as_bytes())));
    builder.build().unwrap()
}

fn position(start: i64, end: i64) -> LogPosition {
    LogPosition {
        leader_epoch: 3,
        access: Access::Copier,
        log_start_offset: start,
        last_stable_offset: end,
        high_watermark: end,
        log_end_offset: end,
        mirrored_end_offset: end,
    }
}

fn inspect(copy: &mut PartitionCopy, start: i64, end: i64, last: Option<&Bytes>) {
    let batch = last.map(|it| BatchIdentity::of(&BatchHeader::parse(it).unwrap()));
    copy.reset();
    let inspection = Inspection {
        position: position(start, end),
        batch,
        open_transactions: Vec::new(),
        is_end_final: true,
    };
    assert!(copy.on_inspected(&inspection, 0));
}

/// A partition whose log has the offsets 0 to 9, and ends with `batch(8, 2, "a")`.
fn copied(progress: Progress) -> PartitionCopy {
    let id = PartitionId { topic_id: Uuid::from_u128(1), index: 0 };
    let source = Located { topic: "t".into(), id, leader: Leader { broker: 1, epoch: 0 } };
    let mut copy = PartitionCopy::new(source, id, progress);
    inspect(&mut copy, 0, 10, Some(&batch(8, 2, "a")));
    copy
}

fn fetch(copy: &mut PartitionCopy, (start, end): (i64, i64), batches: &[Bytes], at_ms: i64) {
    let (range, records) = (SourceRange { start, end }, batches.concat().into());
    copy.on_fetched(Fetched { range, records, sent_ms: at_ms, received_ms: at_ms });
    copy.observe(at_ms);
}

fn watched(since_ms: i64) -> Tombstones {
    Tombstones { lifetime_ms: Some(100), watched_since_ms: since_ms, watched_until_ms: i64::MAX }
}

fn stop_reason(copy: &PartitionCopy) -> Option<StopReason> {
    match copy.phase {
        Phase::Stopping(reason, _) => Some(reason),
        _ => None,
    }
}

#[test]
fn only_whole_batches_after_an_equal_last_batch_are_appended() {
    let mut copy = copied(Progress::default());
    assert_eq!((copy.fetch_offset(), copy.has_append()), (Some(9), false));
    let (next, cut) = (batch(10, 3, "b"), batch(13, 1, "c").slice(..30));
    fetch(&mut copy, (0, 14), &[batch(8, 2, "a"), next.clone(), cut], 5);
    let append = copy.take_append().unwrap();
    assert_eq!((append.log_end_offset, append.records.to_bytes()), (10, next));
    assert_eq!(copy.fetch_offset(), Some(13));
    assert!(!copy.on_appended(position(0, 12)), "another copier or a shorter log");
}

#[test]
fn another_batch_or_a_shorter_log_is_a_divergence() {
    for other in [batch(8, 2, "other"), batch(9, 1, "a"), batch(8, 3, "a")] {
        let mut copy = copied(Progress::default());
        fetch(&mut copy, (0, 20), &[other], 0);
        assert_eq!(stop_reason(&copy), Some(StopReason::Diverged));
    }
    for (end, reason) in [(9, Some(StopReason::Diverged)), (10, None)] {
        let mut copy = copied(Progress::default());
        fetch(&mut copy, (0, 9), &[], 0);
        assert_eq!(copy.phase, Phase::Locating, "a new leader's high watermark may be late");
        copy.on_located(SourceRange { start: 0, end });
        assert_eq!(stop_reason(&copy), reason);
    }
}

#[test]
fn a_bad_batch_stops_the_topic_after_the_batches_before_it() {
    let mut corrupt = batch(11, 1, "c").to_vec();
    *corrupt.last_mut().unwrap() ^= 1;
    let mut legacy = batch(11, 1, "c").to_vec();
    legacy[16] = 1;
    for bad in [corrupt.into(), legacy.into(), batch(5, 1, "c")] {
        let mut copy = copied(Progress::default());
        fetch(&mut copy, (0, 12), &[batch(8, 2, "a"), batch(10, 1, "b"), bad.clone()], 0);
        assert_eq!(copy.take_append().unwrap().records.to_bytes(), batch(10, 1, "b"));
        assert!(copy.on_appended(position(0, 11)) && stop_reason(&copy).is_none());
        fetch(&mut copy, (0, 12), &[bad], 0);
        assert_eq!(stop_reason(&copy), Some(StopReason::Unreadable));
    }
}

#[test]
fn a_gap_is_stale_unless_the_copy_was_complete_recently() {
    let cases = [
        (10, Some(900), None),
        (10, Some(899), Some(StopReason::Stale)),
        (10, None, Some(StopReason::Stale)),
        // The log has lost records since the progress was committed.
        (11, Some(1000), Some(StopReason::Stale)),
    ];
    for (end_offset, complete_ms, reason) in cases {
        let mut copy = copied(Progress { end_offset, complete_ms, ..Progress::default() });
        copy.tombstones = watched(0);
        fetch(&mut copy, (0, 20), &[batch(15, 1, "b")], 1000);
        assert_eq!(stop_reason(&copy), reason, "{end_offset} {complete_ms:?}");
    }
}

#[test]
fn a_copy_that_is_always_behind_is_complete_as_of_the_marks_that_it_reaches() {
    let mut copy = copied(Progress::default());
    fetch(&mut copy, (0, 11), &[batch(8, 2, "a"), batch(10, 1, "b")], 50);
    copy.take_append().unwrap();
    fetch(&mut copy, (0, 12), &[batch(11, 1, "c")], 60);
    assert!(copy.on_appended(position(0, 11)));
    assert_eq!(copy.progress.complete_ms, Some(50));
}

#[test]
fn a_first_copy_is_not_complete_until_it_reaches_a_mark() {
    let mut copy = copied(Progress::default());
    copy.on_out_of_range();
    copy.on_located(SourceRange { start: 31, end: 40 });
    copy.allow_deletion(31);
    fetch(&mut copy, (31, 40), &[batch(31, 1, "a")], 50);
    assert_eq!((copy.progress.empty_ms, copy.progress.complete_ms), (Some(50), None));
}

#[test]
fn the_log_restarts_with_the_first_batch_of_the_source_and_counts_what_it_missed() {
    let mut copy = copied(Progress::default());
    copy.on_out_of_range();
    copy.on_located(SourceRange { start: 31, end: 40 });
    copy.allow_deletion(10);
    assert_eq!((copy.awaits_restart(), copy.fetch_offset()), (true, None));
    copy.allow_deletion(31);
    assert_eq!((copy.fetch_offset(), copy.has_append()), (Some(31), false));
    fetch(&mut copy, (31, 40), &[batch(30, 3, "b")], 0);
    assert_eq!(copy.take_append().unwrap().source_start_offset, 31);
    inspect(&mut copy, 30, 30, None);
    fetch(&mut copy, (31, 40), &[batch(30, 3, "b")], 0);
    assert_eq!((copy.take_append().unwrap().log_end_offset, copy.progress.skipped), (30, 20));
}

#[test]
fn records_that_the_source_has_deleted_stay_until_their_deletion_is_allowed() {
    let mut copy = copied(Progress::default());
    fetch(&mut copy, (7, 11), &[batch(8, 2, "a"), batch(10, 1, "b")], 0);
    assert_eq!(copy.take_append().unwrap().source_start_offset, 0);
    assert!(copy.on_appended(position(0, 11)) && !copy.has_append());
    assert!(copy.remaining_work().unwrap().contains("deleted"));
    copy.allow_deletion(9);
    assert_eq!(copy.take_append().unwrap().source_start_offset, 7);
    assert!(copy.on_appended(position(0, 11)) && !copy.has_append(), "one attempt for each round");
}

#[test]
fn a_gap_from_a_time_without_a_copier_needs_a_comparison_of_the_keys() {
    for (erased, reason) in [(None, None), (Some(3), Some(StopReason::Stale))] {
        let mut copy =
            copied(Progress { end_offset: 10, complete_ms: Some(950), ..Progress::default() });
        copy.tombstones = watched(990);
        fetch(&mut copy, (0, 20), &[batch(15, 1, "b")], 1000);
        assert_eq!((&copy.phase, copy.has_append()), (&Phase::ComparingKeys, false));
        copy.on_keys_compared(erased, 1010);
        fetch(&mut copy, (0, 20), &[batch(15, 1, "b")], 1020);
        assert_eq!((stop_reason(&copy), copy.has_append()), (reason, reason.is_none()));
    }
}

#[test]
fn the_appends_of_another_copier_reach_a_mark_too() {
    let mut copy = copied(Progress::default());
    fetch(&mut copy, (0, 11), &[batch(8, 2, "a"), batch(10, 1, "b")], 50);
    inspect(&mut copy, 0, 11, Some(&batch(10, 1, "b")));
    fetch(&mut copy, (0, 12), &[batch(10, 1, "b"), batch(11, 1, "c")], 60);
    assert_eq!(copy.progress.complete_ms, Some(50));
}
