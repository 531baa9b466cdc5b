//! Plants each violation of a share group's guarantees in a correct history.

use std::collections::BTreeSet;

use history::queue::AcknowledgeType::{self, Accept, Reject, Release, Renew};
use history::queue::{
    Acknowledgement, Delivery, Exchange, FinalLog, Leadership, LoggedRecord, QueueHistory,
    QueueVerdict, RedeliveryCause, Reset,
};
use history::{OperationOutcome, RequestTimeSpan, VerdictKind};

const SECOND: u64 = 1_000_000;

/// Offset 0 of a partition that broker 1 leads, with locks of 30 s and a limit of 3 deliveries.
struct Queue(QueueHistory);

fn exchange(second: u64, session: u64, broker: i32) -> Exchange {
    let span = RequestTimeSpan { from_us: second * SECOND, to_us: second * SECOND + 1_000 };
    Exchange { session, broker, span }
}

impl Queue {
    fn new() -> Self {
        let records = [(0, LoggedRecord::COMMITTED)].into();
        Self(QueueHistory {
            delivery_limit: 3,
            lock_duration_us: 30 * SECOND,
            first_offset: Some(0),
            final_log: Some(FinalLog { records, ..FinalLog::default() }),
            ..QueueHistory::default()
        })
        .elect(0, 1)
    }

    fn elect(mut self, second: u64, broker: i32) -> Self {
        let began = exchange(second, 0, broker).span;
        self.0.leaderships.push(Leadership { broker, began, is_continued: false });
        self
    }

    fn deliver(mut self, exchange: Exchange, delivery_count: i16) -> Self {
        self.0.deliveries.push(Delivery { exchange, offsets: 0..1, delivery_count });
        self
    }

    fn send(
        mut self,
        exchange: Exchange,
        kind: AcknowledgeType,
        outcome: OperationOutcome,
    ) -> Self {
        self.0.acknowledgements.push(Acknowledgement { exchange, offsets: 0..1, kind, outcome });
        self
    }

    fn confirm(self, exchange: Exchange, kind: AcknowledgeType) -> Self {
        self.send(exchange, kind, OperationOutcome::Ok)
    }

    /// Delivers the record to a new session, which accepts it.
    fn finish(self, second: u64, broker: i32, delivery_count: i16) -> Self {
        let delivered = self.deliver(exchange(second, 9, broker), delivery_count);
        delivered.confirm(exchange(second + 1, 9, broker), Accept)
    }

    fn with(mut self, change: impl FnOnce(&mut QueueHistory)) -> Self {
        change(&mut self.0);
        self
    }

    fn with_log(self, change: impl FnOnce(&mut FinalLog)) -> Self {
        self.with(|it| change(it.final_log.as_mut().unwrap()))
    }

    fn verdict(&self) -> QueueVerdict {
        let mut verdict = QueueVerdict::default();
        self.0.check(&mut verdict);
        verdict
    }

    fn violations(&self) -> Vec<&'static str> {
        self.verdict().violations().map(|it| it.0).collect()
    }
}

fn held() -> Queue {
    Queue::new().deliver(exchange(1, 1, 1), 1)
}

#[test]
fn only_a_drained_partition_passes() {
    assert_eq!(Queue::new().finish(1, 1, 1).verdict().kind(), VerdictKind::Pass);
    let unread = Queue::new().finish(1, 1, 1).with(|it| it.final_log = None);
    assert_eq!(unread.verdict().kind(), VerdictKind::Unknown);
}

#[test]
fn each_redelivery_needs_a_cause_and_is_counted_under_it() {
    let reset = Reset { start_offset: 0, from_us: 2 * SECOND, confirmed_us: Some(3 * SECOND) };
    let ended = held().with(|it| it.session_ends.extend([(1, 2 * SECOND)]));
    for (queue, cause) in [
        (held().confirm(exchange(2, 1, 1), Release).finish(5, 1, 2), RedeliveryCause::Release),
        (held().with(|it| it.resets.push(reset)).finish(5, 1, 1), RedeliveryCause::Reset),
        (held().elect(2, 2).finish(5, 2, 1), RedeliveryCause::LeaderChange),
        (held().elect(2, 1).finish(5, 1, 1), RedeliveryCause::LeaderChange),
        (ended.finish(5, 1, 2), RedeliveryCause::SessionEnd),
        (held().finish(31, 1, 2), RedeliveryCause::LockExpiry),
    ] {
        assert_eq!(queue.verdict().kind(), VerdictKind::Pass, "{cause:?}");
        assert_eq!(queue.verdict().redeliveries, [(cause, 1)].into());
    }
    assert_eq!(held().finish(5, 1, 2).violations(), ["delivered_while_locked"]);
    let continued = held().elect(2, 1).with(|it| it.leaderships[1].is_continued = true);
    assert_eq!(continued.finish(5, 1, 1).violations(), ["delivered_while_locked"]);
    let renewed = held().confirm(exchange(20, 1, 1), Renew);
    assert_eq!(renewed.finish(31, 1, 2).violations(), ["delivered_while_locked"]);
}

#[test]
fn a_confirmed_acknowledgement_binds_later_leaders_but_not_a_replaced_one() {
    for kind in [Accept, Reject] {
        let done = held().confirm(exchange(2, 1, 1), kind).elect(3, 2).finish(5, 2, 1);
        assert_eq!(done.violations(), ["delivered_after_acknowledgement"]);
    }
    let late = held().elect(2, 2).finish(3, 2, 1).confirm(exchange(9, 1, 1), Accept);
    assert_eq!(late.violations(), ["delivered_after_acknowledgement"]);
    let unknown = held().send(exchange(2, 1, 1), Accept, OperationOutcome::Info);
    assert_eq!(unknown.elect(3, 2).finish(5, 2, 1).verdict().kind(), VerdictKind::Pass);
    let stale = Queue::new().elect(1, 2).finish(2, 2, 1).deliver(exchange(5, 1, 1), 1);
    assert_eq!(stale.verdict().kind(), VerdictKind::Pass);
}

#[test]
fn a_delivery_count_lies_between_the_last_confirmed_release_and_the_limit() {
    let released = held().confirm(exchange(2, 1, 1), Release).elect(3, 2);
    assert_eq!(released.finish(5, 2, 1).violations(), ["wrong_delivery_count"]);
    assert_eq!(Queue::new().finish(1, 1, 4).violations(), ["wrong_delivery_count"]);
}

#[test]
fn a_record_is_finished_only_by_an_acknowledgement_the_limit_or_its_deletion() {
    let failed = held().send(exchange(2, 1, 1), Accept, OperationOutcome::Fail);
    let lose = |count| held().with(|it| it.lost_fetches = vec![exchange(40, 2, 1); count]);
    // Without `first_offset`, the first delivery shows where the group began.
    for queue in [Queue::new(), held().with(|it| it.first_offset = None), failed, lose(1)] {
        assert_eq!(queue.violations(), ["unprocessed"]);
    }
    let exhausted = Queue::new().deliver(exchange(1, 1, 1), 3);
    for queue in [exhausted, lose(2), held().with_log(|it| it.log_start_offset = 1)] {
        assert!(queue.violations().is_empty());
    }
    let reset = Reset { start_offset: 0, from_us: 5 * SECOND, confirmed_us: Some(6 * SECOND) };
    let ignored = Queue::new().finish(1, 1, 1).with(|it| it.resets.push(reset));
    assert_eq!(ignored.violations(), ["unprocessed"]);
}

#[test]
fn only_committed_records_are_delivered() {
    let hidden_until =
        |visible_from_us| [(0, LoggedRecord { visible_from_us, is_required: false })];
    for records in [[].into(), hidden_until(u64::MAX).into(), hidden_until(2 * SECOND).into()] {
        let queue = Queue::new().finish(1, 1, 1).with_log(|it| it.records = records);
        assert_eq!(queue.violations(), ["undeliverable"]);
    }
}

#[test]
fn a_rejected_record_needs_its_dead_letter() {
    let rejected = |letters: BTreeSet<i64>| {
        held().confirm(exchange(2, 1, 1), Reject).with_log(|it| it.dead_letters = Some(letters))
    };
    assert_eq!(rejected([].into()).violations(), ["missing_dead_letter"]);
    assert_eq!(rejected([0].into()).verdict().kind(), VerdictKind::Pass);
}

#[test]
fn a_released_record_wakes_a_waiting_consumer() {
    let span = RequestTimeSpan { from_us: SECOND, to_us: 4 * SECOND };
    let waiting =
        held().with(|it| it.undisturbed_fetches.push(Exchange { span, ..exchange(0, 2, 1) }));
    let queue = waiting.confirm(exchange(2, 1, 1), Release).finish(5, 1, 2);
    assert_eq!(queue.violations(), ["missed_wake_up"]);
}
