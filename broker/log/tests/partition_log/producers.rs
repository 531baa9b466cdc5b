//! The state of idempotent producers, across clean and unclean shutdowns.

use std::cell::Cell;
use std::fs;

use partition_log::{
    AppendError, AppendInfo, Host, LogConfig, ProducerError, RecoveryOptions, RemovalReason,
    SharedLogResources, ValidatedRecords,
};

use crate::support::{Fixture, idempotent_batch};

thread_local! {
    /// The monotonic clock of the logs that [`fixture_with_manual_clock`] creates.
    static MONOTONIC_MS: Cell<i64> = const { Cell::new(0) };
}

/// Creates a log whose monotonic clock advances only in [`advance_past_new_log_period`].
fn fixture_with_manual_clock(config: LogConfig) -> Fixture {
    let host = Host { monotonic_ms: || MONOTONIC_MS.get(), ..Host::REAL };
    let mut fixture = Fixture::new(config, 0);
    fixture.shared = SharedLogResources::on_host(host, 0, 100);
    fixture.directory.set_file_name("topic-1");
    fixture.open(RecoveryOptions { clean_shutdown: true, ..RecoveryOptions::default() });
    fixture
}

/// Ends the period in which a new log requires producers to start at sequence 0.
fn advance_past_new_log_period() {
    MONOTONIC_MS.set(MONOTONIC_MS.get() + 10_000);
}

fn append(
    fixture: &mut Fixture,
    epoch: i16,
    sequence: i32,
    count: i64,
) -> Result<AppendInfo, AppendError> {
    fixture.log.append_as_leader(idempotent_batch(5, epoch, sequence, count), 0, 0)
}

/// Advances the clock past the period in which a new log requires sequence 0, and then appends a
/// producer's first batch with `sequence`.
fn start_producer_at_sequence(fixture: &mut Fixture, sequence: i32) {
    advance_past_new_log_period();
    append(fixture, 0, sequence, 1).expect("begins anywhere");
}

fn small_segments() -> LogConfig {
    LogConfig { segment_bytes: 600, ..LogConfig::KAFKA }
}

fn is_out_of_order(appended: Result<AppendInfo, AppendError>) -> bool {
    matches!(appended, Err(AppendError::OutOfOrderSequence(_)))
}

#[test]
fn sequence_numbers_wrap() {
    let mut fixture = fixture_with_manual_clock(LogConfig::KAFKA);
    start_producer_at_sequence(&mut fixture, i32::MAX - 1);
    append(&mut fixture, 0, i32::MAX, 3).expect("across the end");
    let again = append(&mut fixture, 0, i32::MAX, 3).expect("again");
    assert!(again.duplicate);
    assert_eq!((again.base_offset, again.last_offset), (1, 3));
    append(&mut fixture, 0, 2, 1).expect("goes on behind the wrap");
    assert!(is_out_of_order(append(&mut fixture, 0, i32::MAX, 1)));
}

/// KAFKA-15591: a producer's first batch may be rejected before this broker learns that it is the
/// leader. The second batch must not be accepted in its place.
#[test]
fn the_first_batch_of_a_new_log_begins_at_sequence_0() {
    let mut fixture = fixture_with_manual_clock(LogConfig::KAFKA);
    // Write with another producer first, to check that the sequence 0 rule also applies to a log
    // that is not empty.
    fixture.log.append_as_leader(idempotent_batch(6, 0, 0, 1), 0, 0).expect("append");
    assert!(is_out_of_order(append(&mut fixture, 0, 5, 1)));
    let after_a_clock_step =
        fixture.log.append_as_leader(idempotent_batch(5, 0, 5, 1), 0, 3_600_000);
    assert!(is_out_of_order(after_a_clock_step));
    append(&mut fixture, 0, 0, 5).expect("the one before it");
    append(&mut fixture, 0, 5, 1).expect("again");
    // Two seconds after its creation, a log accepts any first sequence number: the producer may
    // have written to a deleted topic of the same name.
    start_producer_at_sequence(&mut fixture_with_manual_clock(LogConfig::KAFKA), 5);
}

#[test]
fn an_unknown_producer_does_not_start_above_its_rejected_batch() {
    let mut fixture = fixture_with_manual_clock(LogConfig::KAFKA);
    advance_past_new_log_period();
    let mut send = |sequence| {
        let records =
            ValidatedRecords::new(idempotent_batch(5, 0, sequence, 1), &LogConfig::KAFKA, 0);
        fixture.log.append_validated(records.expect("valid").with_max_first_sequence(Some(3)), 0, 0)
    };
    assert!(matches!(
        send(4),
        Err(AppendError::OutOfOrderSequence(ProducerError::OutOfOrderSequence { expected: 3, .. }))
    ));
    // `with_max_first_sequence` lets the producer start at 3 or lower. After it starts at 2,
    // sequences 3 and 4 are accepted in order.
    for sequence in 2..5 {
        send(sequence).expect("append");
    }
}

#[test]
fn retries_of_the_last_five_batches_are_duplicates_and_older_ones_are_rejected() {
    let mut fixture = Fixture::new(LogConfig::KAFKA, 0);
    for sequence in 0..7 {
        append(&mut fixture, 0, sequence, 1).expect("append");
    }
    for sequence in 2..7 {
        let again = append(&mut fixture, 0, sequence, 1).expect("again");
        assert_eq!((again.duplicate, again.base_offset), (true, i64::from(sequence)));
    }
    assert!(is_out_of_order(append(&mut fixture, 0, 1, 1)));
    assert!(is_out_of_order(append(&mut fixture, 0, 6, 2)), "the same start, another end");
    assert_eq!(fixture.log.log_end_offset(), 7);
}

#[test]
fn sequences_are_checked_across_the_batches_of_one_append() {
    let mut fixture = Fixture::new(LogConfig::KAFKA, 0);
    let two = |second: i32| {
        [&idempotent_batch(5, 0, 0, 2)[..], &idempotent_batch(5, 0, second, 2)[..]].concat().into()
    };
    let rejected = fixture.log.append_as_leader(two(3), 0, 0);
    assert!(matches!(rejected, Err(AppendError::OutOfOrderSequence(_))));
    assert_eq!(fixture.log.producers().count(), 0, "a refused append leaves no trace");
    fixture.log.append_as_leader(two(2), 0, 0).expect("append");
    append(&mut fixture, 0, 4, 1).expect("goes on");
}

#[test]
fn a_new_epoch_fences_the_old_one() {
    let mut fixture = Fixture::new(LogConfig::KAFKA, 0);
    append(&mut fixture, 3, 0, 2).expect("append");
    assert!(is_out_of_order(append(&mut fixture, 4, 2, 1)), "a new epoch begins at 0");
    append(&mut fixture, 4, 0, 1).expect("append");
    let fenced = append(&mut fixture, 3, 2, 1);
    assert!(matches!(fenced, Err(AppendError::InvalidProducerEpoch(_))));
    // A retry of a batch from the old producer epoch is rejected as fenced, not acknowledged as a
    // duplicate.
    let fenced = append(&mut fixture, 3, 0, 2);
    assert!(matches!(fenced, Err(AppendError::InvalidProducerEpoch(_))));
}

#[test]
fn producer_state_survives_clean_and_unclean_shutdowns() {
    let mut fixture = Fixture::new(small_segments(), 0);
    for sequence in 0..20 {
        append(&mut fixture, 0, sequence, 1).expect("append");
    }
    assert!(fixture.log.segment_count() > 2);
    fixture.reopen_clean();
    for sequence in 15..20 {
        assert!(append(&mut fixture, 0, sequence, 1).expect("again").duplicate, "{sequence}");
    }
    assert!(is_out_of_order(append(&mut fixture, 0, 14, 1)));
    append(&mut fixture, 0, 20, 1).expect("append");
    for recovery_point in [0, 10, 21] {
        fixture.reopen_unclean(recovery_point);
        assert!(append(&mut fixture, 0, 20, 1).expect("again").duplicate, "{recovery_point}");
        assert!(is_out_of_order(append(&mut fixture, 0, 22, 1)), "{recovery_point}");
    }
    // Corrupt snapshots are ignored, and the state is rebuilt from the log.
    for entry in fs::read_dir(&fixture.directory).expect("list") {
        let path = entry.expect("entry").path();
        if path.extension().is_some_and(|it| it == "snapshot") {
            let mut bytes = fs::read(&path).expect("read");
            *bytes.last_mut().expect("bytes") ^= 1;
            fs::write(&path, bytes).expect("write");
        }
    }
    fixture.reopen_unclean(21);
    append(&mut fixture, 0, 21, 1).expect("append");
}

#[test]
fn a_truncation_rolls_back_the_producer_state() {
    let mut fixture = Fixture::new(small_segments(), 0);
    for sequence in 0..20 {
        append(&mut fixture, 0, sequence, 1).expect("append");
    }
    for keep in [15, 6, 5] {
        fixture.log.truncate_to(keep, RemovalReason::Diverged).expect("truncate");
        assert!(is_out_of_order(append(&mut fixture, 0, keep as i32 + 1, 1)));
        append(&mut fixture, 0, keep as i32, 1).expect("the removed one is new again");
    }
    fixture.log.truncate_fully_and_start_at(100, RemovalReason::LeaderLogStart).expect("truncate");
    assert_eq!(fixture.log.producers().count(), 0);
}

#[test]
fn a_follower_has_the_same_producer_state_as_the_leader() {
    let mut leader = Fixture::new(LogConfig::KAFKA, 1 << 20);
    let mut follower = Fixture::new(LogConfig::KAFKA, 0);
    for sequence in 0..7 {
        append(&mut leader, 0, sequence, 1).expect("append");
    }
    for chunk in leader.log.plan_read(0, 1 << 20, 7, true).expect("plan").execute().expect("read") {
        follower.log.append_as_follower(chunk, 0).expect("append");
    }
    let states = |fixture: &Fixture| {
        fixture.log.producers().map(|(id, state)| (id, state.clone())).collect::<Vec<_>>()
    };
    assert_eq!(states(&follower), states(&leader));
    assert!(append(&mut follower, 0, 3, 1).expect("again").duplicate);
}

#[test]
fn idle_producers_expire() {
    let config = LogConfig { producer_id_expiration_ms: 1000, ..LogConfig::KAFKA };
    let mut fixture = fixture_with_manual_clock(config);
    append(&mut fixture, 0, 0, 1).expect("append");
    fixture.log.expire_producers(999);
    assert_eq!(fixture.log.producers().count(), 1);
    fixture.log.expire_producers(1000);
    assert_eq!(fixture.log.producers().count(), 0);
    start_producer_at_sequence(&mut fixture, 9);
}

#[test]
fn old_record_timestamps_do_not_expire_a_producer() {
    let config = LogConfig { producer_id_expiration_ms: 1000, ..LogConfig::KAFKA };
    let mut fixture = Fixture::new(config, 0);
    let records = idempotent_batch(5, 0, 0, 1);
    fixture.log.append_as_leader(records.clone(), 0, 5000).expect("append");
    fixture.log.expire_producers(5999);
    assert!(fixture.log.append_as_leader(records, 0, 5999).expect("again").duplicate);
}
