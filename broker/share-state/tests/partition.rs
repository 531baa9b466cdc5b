//! Delivery, locks and acknowledgements in one share partition.

use std::ops::Range;

use kafka::ErrorCode;
use share_state::AcknowledgeType::{self, Accept, Gap, Reject, Release, Renew};
use share_state::{
    Acknowledgements, Claim, DeadLetterCause, DeliveryConfig, DroppedRecords, LogBatch, LogRead,
    OffsetReset, SharePartition, StoredState,
};

const CONFIG: DeliveryConfig = DeliveryConfig {
    lock_duration_ms: 1_000,
    delivery_limit: 5,
    locks_max: 100,
    read_committed: false,
    allows_renewal: true,
    has_dead_letters: false,
};
const NOTHING: [(Range<i64>, i16); 0] = [];

/// A share partition whose log has batches of ten records.
struct Queue {
    state: SharePartition,
    config: DeliveryConfig,
    batches: Vec<LogBatch>,
    now_ms: i64,
}

impl Queue {
    fn new(config: DeliveryConfig) -> Self {
        let batch = |index: i64| {
            let offsets = index * 10..index * 10 + 10;
            LogBatch { deliverable: vec![offsets.clone()], offsets }
        };
        let state = SharePartition::load(&StoredState::starting_at(0), &config);
        Self { state, config, batches: (0..30).map(batch).collect(), now_ms: 0 }
    }

    /// Writes the state and tries again, for as long as the start offset advances.
    fn acquire(&mut self, session: u64, wanted: i64, is_exact: bool) -> Vec<(Range<i64>, i16)> {
        loop {
            let written = self.state.start_offset();
            self.state.on_written(written);
            let acquired = self.acquire_once(session, wanted, is_exact);
            if !acquired.is_empty() || self.state.start_offset() == written {
                return acquired;
            }
        }
    }

    fn acquire_once(
        &mut self,
        session: u64,
        wanted: i64,
        is_exact: bool,
    ) -> Vec<(Range<i64>, i16)> {
        let Some(from) = self.state.next_available(0, &self.config) else { return Vec::new() };
        let batches = self.batches.iter().filter(|it| it.offsets.end > from).cloned().collect();
        let mut claim = Claim::new(session, is_exact);
        claim.extend(wanted, self.now_ms + i64::from(self.config.lock_duration_ms));
        let acquired = self.state.acquire(&LogRead { from, batches }, &mut claim, &self.config);
        acquired.into_iter().map(|it| (it.offsets, it.delivery_count)).collect()
    }

    fn acknowledge(
        &mut self,
        session: u64,
        all: &[(Range<i64>, AcknowledgeType)],
    ) -> Result<(), ErrorCode> {
        let all = Acknowledgements(all.iter().cloned().collect());
        self.state.acknowledge(session, all, self.now_ms, &self.config).map_err(|it| it.code())
    }

    fn fail_over(&mut self) {
        self.state = SharePartition::load(&self.state.stored(), &self.config);
    }
}

#[test]
fn only_the_exact_mode_ends_a_delivery_within_a_batch() {
    let mut queue = Queue::new(CONFIG);
    assert_eq!(queue.acquire(1, 13, true), [(0..13, 1)]);
    assert_eq!(queue.acquire(2, 13, false), [(13..30, 1)]);
}

#[test]
fn delivery_runs_exactly_as_far_ahead_as_the_limit_allows() {
    let mut queue = Queue::new(DeliveryConfig { locks_max: 105, ..CONFIG });
    assert_eq!(queue.acquire(1, 500, false), [(0..105, 1)]);
    queue.acknowledge(1, &[(1..105, Accept)]).unwrap();
    assert_eq!(queue.acquire(2, 500, false), NOTHING);
    queue.acknowledge(1, &[(0..1, Gap)]).unwrap();
    assert_eq!(queue.acquire(2, 500, false), [(105..210, 1)]);
}

#[test]
fn offsets_that_compaction_has_removed_from_a_batch_are_never_delivered() {
    let mut queue = Queue::new(CONFIG);
    let deliverable = vec![1_500..1_501, 2_998..2_999];
    queue.batches = vec![LogBatch { offsets: 0..3_000, deliverable }];
    for offset in [1_500, 2_998] {
        assert_eq!(queue.acquire(1, 500, false), [(offset..offset + 1, 1)]);
        queue.acknowledge(1, &[(offset..offset + 1, Accept)]).unwrap();
    }
    assert_eq!(queue.acquire(1, 500, false), NOTHING);
    assert_eq!(queue.state.start_offset(), 3_000);
}

#[test]
fn a_rejected_request_changes_no_record() {
    let mut queue = Queue::new(CONFIG);
    queue.acquire(1, 10, true);
    queue.acquire(2, 10, true);
    for (foreign, code) in [
        (10..11, ErrorCode::InvalidRecordState),
        (20..21, ErrorCode::InvalidRequest),
        (10..i64::MAX, ErrorCode::InvalidRequest),
    ] {
        assert_eq!(queue.acknowledge(1, &[(0..5, Accept), (foreign, Accept)]), Err(code));
    }
    assert_eq!((queue.state.version(), queue.state.stored()), (0, StoredState::starting_at(0)));
}

#[test]
fn malformed_batches_are_rejected_without_iterating_over_them() {
    for batches in [
        &[(5, 4, &[1][..])][..],
        &[(-1, 4, &[1])],
        &[(0, i64::MAX, &[1])],
        &[(0, i64::MAX - 1, &[1, 1])],
        &[(0, 4, &[])],
        &[(0, 0, &[5])],
        &[(0, 0, &[4])],
        &[(0, 4, &[1]), (4, 5, &[1])],
    ] {
        let error = Acknowledgements::parse(batches.iter().copied(), false).unwrap_err();
        assert_eq!(error.code(), ErrorCode::InvalidRequest, "{batches:?}");
    }
    let parsed = Acknowledgements::parse([(0, 2, &[1, 1, 2][..])], false).unwrap();
    assert_eq!(Vec::from_iter(parsed.0.iter()), [(0..2, Accept), (2..3, Release)]);
}

#[test]
fn a_lock_ends_with_its_time_or_its_session_unless_it_is_renewed() {
    let mut queue = Queue::new(CONFIG);
    queue.acquire(1, 10, true);
    queue.now_ms = 600;
    queue.acknowledge(1, &[(0..4, Renew)]).unwrap();
    assert_eq!(queue.state.expire_locks(999, &CONFIG), 0);
    assert_eq!(queue.state.expire_locks(1_000, &CONFIG), 6);
    assert_eq!(queue.state.next_expiry_ms(), 1_600);
    assert_eq!(queue.acknowledge(1, &[(4..5, Accept)]), Err(ErrorCode::InvalidRecordState));
    assert_eq!(queue.acquire(2, 7, true), [(4..10, 2), (10..11, 1)]);
    queue.state.release_locks_of(1, &CONFIG);
    assert_eq!(queue.acquire(2, 4, true), [(0..4, 2)]);
    queue.config.allows_renewal = false;
    assert_eq!(queue.acknowledge(2, &[(0..1, Renew)]), Err(ErrorCode::InvalidRecordState));
}

#[test]
fn a_new_leader_delivers_all_but_the_finished_records() {
    let mut queue = Queue::new(CONFIG);
    queue.acquire(1, 10, true);
    queue
        .acknowledge(1, &[(0..2, Accept), (4..5, Release), (6..7, Reject), (8..9, Accept)])
        .unwrap();
    queue.fail_over();
    assert_eq!(queue.state.start_offset(), 2);
    assert_eq!(queue.acquire(2, 6, true), [(2..4, 1), (4..5, 2), (5..6, 1), (7..8, 1), (9..10, 1)]);
}

#[test]
fn a_record_that_always_fails_makes_its_last_attempt_alone() {
    let mut queue = Queue::new(CONFIG);
    queue.batches.truncate(1);
    let mut deliveries_of_first = Vec::new();
    while queue.state.start_offset() == 0 {
        let acquired = queue.acquire(1, 500, false);
        deliveries_of_first.push(acquired[0].clone());
        queue.state.release_locks_of(1, &CONFIG);
    }
    assert_eq!(deliveries_of_first, [(0..10, 1), (0..10, 2), (0..10, 3), (0..5, 4), (0..1, 5)]);
}

#[test]
fn offsets_without_a_deliverable_record_do_not_hold_back_the_start_offset() {
    let mut queue = Queue::new(CONFIG);
    // Compaction has removed the first 200 offsets, and the next batch is aborted.
    queue.batches.drain(..20);
    queue.batches[0].deliverable.clear();
    assert_eq!(queue.acquire(1, 10, true), [(210..220, 1)]);
    assert_eq!(queue.state.start_offset(), 210);
    queue.state.follow_log_start(215);
    queue.acknowledge(1, &[(210..220, Accept)]).unwrap();
    assert_eq!(queue.state.stored(), StoredState::starting_at(220));
}

#[test]
fn a_dead_letter_is_due_once_it_is_stored_and_until_it_is_produced() {
    let mut queue = Queue::new(DeliveryConfig { has_dead_letters: true, ..CONFIG });
    queue.acquire(1, 3, true);
    queue.acknowledge(1, &[(0..2, Reject), (2..3, Accept)]).unwrap();
    assert_eq!(queue.state.due_dead_letters(0), []);
    assert_eq!(queue.state.due_dead_letters(queue.state.version()).len(), 1);
    queue.fail_over();
    queue.state.follow_log_start(3);
    let letters = queue.state.due_dead_letters(0);
    assert_eq!((letters[0].offsets.clone(), letters[0].cause), (0..2, DeadLetterCause::Rejected));
    queue.state.complete_dead_letters(&letters, 1);
    assert_eq!(queue.state.start_offset(), 1);
    queue.state.complete_dead_letters(&letters, 2);
    assert_eq!(queue.state.start_offset(), 3);
}

#[test]
fn delivery_stops_at_the_limit_while_nothing_is_written() {
    let mut queue = Queue::new(CONFIG);
    assert_eq!(queue.acquire_once(1, 500, false), [(0..100, 1)]);
    queue.acknowledge(1, &[(0..100, Accept)]).unwrap();
    assert_eq!(queue.acquire_once(2, 500, false), NOTHING);
    queue.state.on_written(100);
    assert_eq!(queue.acquire_once(2, 500, false), [(100..200, 1)]);
}

#[test]
fn a_locked_record_that_is_deleted_still_gets_its_dead_letter() {
    let mut queue = Queue::new(DeliveryConfig { has_dead_letters: true, ..CONFIG });
    queue.acquire(1, 1, true);
    queue.state.follow_log_start(20);
    queue.acknowledge(1, &[(0..1, Reject)]).unwrap();
    assert_eq!(queue.state.due_dead_letters(u64::MAX)[0].offsets, 0..1);
    assert_eq!(queue.state.take_dropped(), DroppedRecords { deleted: 19, ..Default::default() });
}

#[test]
fn records_that_are_given_up_without_a_dead_letter_are_counted_once() {
    let mut queue = Queue::new(DeliveryConfig { delivery_limit: 1, ..CONFIG });
    queue.acquire(1, 10, true);
    queue.acknowledge(1, &[(0..2, Reject), (2..3, Release), (3..5, Accept)]).unwrap();
    queue.state.expire_locks(1_000, &queue.config);
    let dropped = DroppedRecords { rejected: 2, at_delivery_limit: 6, deleted: 0 };
    assert_eq!((queue.state.take_dropped(), queue.state.start_offset()), (dropped, 10));
    assert_eq!(queue.state.take_dropped(), DroppedRecords::default());
}

#[test]
fn the_offset_reset_takes_kafkas_values() {
    assert_eq!("by_duration:P1DT2S".parse(), Ok(OffsetReset::ByDuration(86_402_000)));
    for invalid in
        ["", "none", "by_duration", "by_duration:1h", "by_duration:-PT1S", "by_duration:P1M"]
    {
        assert!(invalid.parse::<OffsetReset>().is_err(), "{invalid}");
    }
}
