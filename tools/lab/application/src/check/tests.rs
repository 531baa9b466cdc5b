//! Tests of the application checker: each simulated client bug must be reported as exactly the
//! expected anomaly and cause.

mod outputs;
mod queues;

use history::VerdictKind;

use super::ClientSideCause::*;
use super::FindingKind::*;
use super::*;
use crate::Library;
use crate::event::{
    Digest, Expectations, ProducedBatch, ReadBackLog, StoredRecord, TimedEvent, TopicPartition,
    TransactionState,
};

const SECOND: u64 = 1_000_000;
const START: Event = Event::Start { instance: 0 };
const STOP: Event = Event::Stop { instance: 0, exited: false };

fn partition(topic: &str) -> TopicPartition {
    TopicPartition(topic.into(), 0)
}

/// Events are spaced one second apart.
struct HistoryBuilder(History);

impl HistoryBuilder {
    fn new() -> Self {
        Self::calm().fault()
    }

    fn calm() -> Self {
        Self(History::default())
    }

    fn fault(self) -> Self {
        self.then(Event::Fault { what: "killed broker 1".into() })
    }

    fn heartbeat(self, group: &str) -> Self {
        self.then(Event::Heartbeat { connection: 0, group: group.into() })
    }

    fn now(&self) -> u64 {
        (self.0.entries.len() as u64 + 1) * SECOND
    }

    fn then(mut self, event: Event) -> Self {
        self.0.entries.push(TimedEvent { at_us: self.now(), event });
        self
    }

    fn send(self, digests: &[Digest], offset: Option<i64>) -> Self {
        self.send_with(digests, offset, |_| {})
    }

    fn send_with(
        self,
        digests: &[Digest],
        offset: Option<i64>,
        change: impl Fn(&mut ProducedBatch),
    ) -> Self {
        let records = digests.iter().map(|it| (*it, -1)).collect();
        let sent_us = self.now() - 1;
        let mut batch = ProducedBatch {
            sent_us,
            partition: partition("out"),
            acks: -1,
            records,
            offset,
            ..ProducedBatch::default()
        };
        change(&mut batch);
        self.then(Event::Produce(batch))
    }

    fn fetch(self, topic: &str, from: i64, to: i64) -> Self {
        self.then(Event::Fetch {
            connection: 0,
            partition: partition(topic),
            from,
            to,
            read_committed: false,
        })
    }

    fn commit(self, offset: i64, transactional: bool) -> Self {
        self.then(Event::Commit {
            connection: 0,
            group: "g".into(),
            partition: partition("in"),
            offset,
            transactional,
        })
    }

    fn final_log(self, topic: &str, digests: &[Digest]) -> Self {
        self.final_log_with(topic, digests, |_| {})
    }

    fn final_log_with(
        self,
        topic: &str,
        digests: &[Digest],
        change: impl Fn(&mut ReadBackLog),
    ) -> Self {
        let stored = |(offset, &digest)| StoredRecord {
            offset,
            digest,
            key: digest,
            state: TransactionState::Committed,
        };
        let records = (0..).zip(digests).map(stored).collect();
        let mut log = ReadBackLog {
            partition: partition(topic),
            end: digests.len() as i64,
            records,
            ..ReadBackLog::default()
        };
        change(&mut log);
        self.then(Event::Log(log))
    }

    fn expecting(mut self, change: impl Fn(&mut Expectations)) -> Self {
        change(&mut self.0.expectations);
        self
    }

    /// Serializes and parses the events, then runs the checker on them.
    fn verdict(self) -> Verdict {
        let mut text = Vec::new();
        crate::file::write(&self.then(Event::End).0, &mut text).unwrap();
        assert!(crate::file::is_application_history(&text));
        check(&crate::file::read(&*text).unwrap())
    }

    #[track_caller]
    fn assert_finding(self, kind: FindingKind, count: u64, cause: Option<ClientSideCause>) {
        let verdict = self.verdict();
        let found = Vec::from_iter(verdict.findings.iter().map(|it| (it.kind, it.count, it.cause)));
        assert_eq!(found, [(kind, count, cause)]);
        assert_eq!((verdict.kind(), verdict.incomplete), (VerdictKind::Fail, Vec::new()));
    }

    #[track_caller]
    fn assert_unknown(self, reason: &str) {
        let verdict = self.verdict();
        assert!(
            verdict.kind() == VerdictKind::Unknown && verdict.incomplete[0].contains(reason),
            "{verdict:?}"
        );
    }

    #[track_caller]
    fn assert_passes(self) {
        let verdict = self.verdict();
        assert_eq!(verdict.kind(), VerdictKind::Pass, "{verdict:?}");
    }
}

fn make_idempotent(batch: &mut ProducedBatch) {
    batch.producer = Some((7, 0, 0));
}

fn pipeline_history() -> HistoryBuilder {
    let topics =
        |it: &mut Expectations| (it.input, it.output) = (Some("in".into()), Some("out".into()));
    HistoryBuilder::new().expecting(topics).final_log("in", &[1, 2, 3])
}

#[test]
fn a_retry_that_is_stored_twice_is_a_duplicate() {
    let run = || {
        HistoryBuilder::new()
            .send(&[1, 2], None)
            .send(&[1, 2], Some(2))
            .final_log("out", &[1, 2, 1, 2])
    };
    run().assert_finding(Duplicated, 2, Some(NoIdempotence));
    run().expecting(|it| it.allow = vec![Duplicated.into()]).assert_passes();
    let run = HistoryBuilder::new().send_with(&[1], None, make_idempotent).send_with(
        &[1],
        Some(1),
        make_idempotent,
    );
    run.final_log("out", &[1, 1]).assert_finding(Duplicated, 1, None);
}

#[test]
fn equal_records_and_deduplicated_retries_are_legal() {
    HistoryBuilder::calm()
        .send(&[1, 1], Some(0))
        .send(&[1], Some(2))
        .final_log("out", &[1; 3])
        .assert_passes();
    let in_flight = |it: &mut ProducedBatch| it.sent_us = 2 * SECOND;
    let run = HistoryBuilder::calm().send(&[1], Some(0)).send_with(&[1], None, in_flight);
    run.send_with(&[1], None, in_flight).final_log("out", &[1; 3]).assert_passes();
    for first in [None, Some(0)] {
        let run = HistoryBuilder::new().send_with(&[1], first, make_idempotent);
        run.send_with(&[1], Some(0), make_idempotent).final_log("out", &[1]).assert_passes();
    }
}

#[test]
fn a_loss_is_blamed_on_acks_only_if_they_were_weak() {
    for (acks, offset, cause) in
        [(1, Some(0), Some(WeakAcks)), (0, None, Some(WeakAcks)), (-1, Some(0), None)]
    {
        let run = HistoryBuilder::new().send_with(&[1, 2], offset, |it| it.acks = acks);
        run.send(&[3], Some(0)).final_log("out", &[3]).assert_finding(Lost, 2, cause);
    }
    HistoryBuilder::calm()
        .send(&[1], Some(0))
        .send(&[1], Some(0))
        .final_log("out", &[1])
        .assert_finding(Lost, 1, None);
}

#[test]
fn retention_and_compaction_lose_nothing() {
    let without_first = |start, compacted| {
        HistoryBuilder::new().send(&[1, 2], Some(0)).final_log_with("out", &[1, 2], |log| {
            (log.start, log.compacted) = (start, compacted);
            log.records.remove(0);
        })
    };
    without_first(1, false).assert_passes();
    without_first(0, true).assert_passes();
    without_first(0, false).assert_finding(Lost, 1, None);
}

#[test]
fn an_aborted_record_must_be_neither_committed_nor_consumed() {
    let run = |committed| {
        HistoryBuilder::new()
            .send_with(&[1], Some(0), make_idempotent)
            .then(Event::EndTransaction {
                producer_id: 7,
                producer_epoch: 0,
                committed,
                aborted: false,
                connection: 0,
            })
            .final_log_with("out", &[1], |log| log.records[0].state = TransactionState::Aborted)
    };
    run(false).assert_passes();
    run(true).assert_finding(Lost, 1, None);
    run(false).fetch("out", 0, 1).assert_finding(AbortedRead, 1, Some(ReadUncommitted));
}

#[test]
fn a_retry_stored_after_a_later_record_counts_as_reordered() {
    let run = HistoryBuilder::new().send(&[1], None).send(&[2], Some(0)).send(&[1], Some(1));
    run.final_log("out", &[2, 1]).assert_finding(Reordered, 1, Some(NoIdempotence));
}

#[test]
fn a_wait_is_blamed_on_the_timeout_only_if_another_leader_was_reachable() {
    for (broker, unreachable, cause) in
        [(2, false, Some(LongRequestTimeout)), (0, false, None), (2, true, None)]
    {
        HistoryBuilder::new()
            .expecting(|it| it.write_gap_ms = Some(2000))
            .then(Event::Leader { partition: partition("out"), broker, epoch: None, unreachable })
            .send_with(&[1], None, |it| it.sent_us = SECOND)
            .send(&[1], Some(0))
            .final_log("out", &[1])
            .assert_finding(SlowWrite, 1, cause);
    }
}

#[test]
fn read_gap_and_p99_latency_limits_are_enforced() {
    let run = || {
        HistoryBuilder::new()
            .send_with(&[1], Some(0), |it| it.sent_us = SECOND)
            .fetch("out", 0, 1)
            .final_log("out", &[1])
    };
    run()
        .expecting(|it| (it.read_gap_ms, it.write_p99_ms) = (Some(1000), Some(1000)))
        .assert_passes();
    run().expecting(|it| it.read_gap_ms = Some(999)).assert_finding(SlowRead, 1, None);
    run().expecting(|it| it.write_p99_ms = Some(999)).assert_finding(HighLatency, 1, None);
}

#[test]
fn a_skip_is_blamed_on_the_reset_only_if_it_ends_at_the_latest_offset() {
    for (offset, cause) in [(2, Some(ResetToLatest)), (3, None)] {
        let run = pipeline_history().then(Event::LatestOffset {
            connection: 0,
            partition: partition("in"),
            offset,
        });
        run.fetch("in", 2, 3)
            .send(&[3], Some(0))
            .final_log("out", &[3])
            .assert_finding(Skipped, 2, cause);
    }
}

#[test]
fn committed_input_without_output_counts_as_unprocessed() {
    let run = |output| {
        pipeline_history()
            .fetch("in", 0, 3)
            .commit(3, false)
            .send(output, Some(0))
            .final_log("out", output)
    };
    run(&[1, 2, 3]).assert_passes();
    run(&[1, 3]).assert_finding(Unprocessed, 1, Some(CommitBeforeProcessing));
    run(&[7, 8, 9]).assert_unknown("neither the key nor the token");
    let flushed = pipeline_history().fetch("in", 0, 3).send(&[1, 3], Some(0)).commit(3, false);
    flushed.final_log("out", &[1, 3]).assert_finding(Unprocessed, 1, None);
    let sent = pipeline_history().fetch("in", 0, 3).send(&[1, 2, 3], Some(0));
    let open =
        sent.final_log_with("out", &[1, 2, 3], |log| log.records[2].state = TransactionState::Open);
    assert_eq!(open.verdict().reasons(), ["out has records of an open transaction"]);
    let exited = run(&[1]).then(Event::Incomplete { reason: "the application exited".into() });
    assert_eq!(exited.verdict().kind(), VerdictKind::Unknown);
}

#[test]
fn duplicate_output_is_explained_by_how_offsets_are_committed() {
    let cases = [
        (false, false, Some(NoTransaction)),
        (true, false, Some(OffsetsOutsideTransaction)),
        (true, true, None),
    ];
    for (output, offsets, cause) in cases {
        let run = pipeline_history().fetch("in", 0, 2).fetch("in", 1, 3).commit(3, offsets);
        let run = run.send_with(&[1, 2, 2, 3], Some(0), |it| it.transactional = output);
        run.final_log("out", &[1, 2, 2, 3]).assert_finding(Reprocessed, 1, cause);
    }
}

#[test]
fn missing_evidence_is_never_a_pass() {
    let sent = || HistoryBuilder::new().send(&[1], Some(0));
    let input = || {
        sent().final_log("out", &[1]).then(Event::Input {
            partition: partition("in"),
            offset: 0,
            sent_us: None,
        })
    };
    for (verdict, reason) in [
        (input().verdict(), "in-0 was not read back"),
        (input().final_log("in", &[]).verdict(), "in-0 has lost some of the lab's input"),
        (HistoryBuilder::new().verdict(), "the application produced and consumed no record"),
        (sent().verdict(), "out-0 was not read back"),
        (sent().final_log("out", &[1, 2]).verdict(), "records in the topic out bypassed the proxy"),
        (check(&sent().final_log("out", &[1]).0), "the history is truncated"),
    ] {
        assert_eq!(
            (verdict.kind(), verdict.reasons()),
            (VerdictKind::Unknown, vec![reason.into()])
        );
    }
}

#[test]
fn a_record_that_is_never_fetched_waits_until_the_application_stops() {
    let run = HistoryBuilder::new().send(&[1, 2], Some(0)).fetch("out", 0, 1).then(STOP);
    run.final_log("out", &[1, 2])
        .expecting(|it| it.read_gap_ms = Some(1500))
        .assert_finding(SlowRead, 1, None);
}

#[test]
fn a_retry_is_recognized_with_a_new_timestamp_and_on_another_partition() {
    let retry = |it: &mut ProducedBatch| (it.records[0].1, it.partition.1) = (500, 1);
    let run = HistoryBuilder::new()
        .send(&[1], None)
        .send_with(&[1], Some(0), retry)
        .final_log("out", &[1]);
    run.final_log_with("out", &[1], |it| it.partition.1 = 1).assert_finding(
        Duplicated,
        1,
        Some(NoIdempotence),
    );
}

#[test]
fn a_retry_is_recognized_while_its_first_attempt_is_still_waiting() {
    let run =
        HistoryBuilder::new().send(&[1], Some(0)).send_with(&[1], Some(1), |it| it.sent_us = 0);
    run.final_log("out", &[1, 1]).assert_finding(Duplicated, 1, Some(NoIdempotence));
}

#[test]
fn a_retry_among_equal_records_is_unknown_without_sequence_numbers() {
    let run = |producer: fn(i32) -> Option<(i64, i16, i32)>, stored: &[Digest]| {
        let run = HistoryBuilder::calm()
            .send_with(&[1, 1], Some(0), |it| it.producer = producer(0))
            .fault();
        let retried = |it: &mut ProducedBatch| it.producer = producer(2);
        let last = stored.len() as i64 - 1;
        run.send_with(&[1], None, retried)
            .send_with(&[1], Some(last), retried)
            .final_log("out", stored)
    };
    run(|it| Some((7, 0, it)), &[1; 3]).assert_passes();
    run(|_| None, &[1; 4]).assert_unknown("a retry looks like a new record");
    run(|_| None, &[1; 4]).expecting(|it| it.allow = vec![Duplicated.into()]).assert_passes();
}

#[test]
fn acknowledged_content_that_is_repeated_only_after_a_fault_never_passes() {
    let run = HistoryBuilder::new().send(&[1], Some(0)).send(&[1], Some(1));
    run.final_log("out", &[1, 1]).assert_unknown("sent acknowledged records again");
    let run = |again: &[Digest], stored: &[Digest]| {
        let run = HistoryBuilder::new().then(START).send(&[1, 2], Some(0)).then(STOP);
        run.then(START).send(again, Some(2)).final_log("out", stored)
    };
    run(&[2], &[1, 2, 2]).assert_unknown("after its restart");
    run(&[1, 2], &[1, 2, 1, 2]).assert_unknown("after its restart");
    let run = HistoryBuilder::calm()
        .send(&[1], Some(0))
        .fault()
        .then(Event::Recovered)
        .send(&[1], Some(1));
    run.final_log("out", &[1, 1]).assert_unknown("sent acknowledged records again");
}

#[test]
fn a_transaction_that_is_repeated_after_a_lost_commit_response_is_a_duplicate() {
    let run = |first_state| {
        let of = |sequence| {
            move |it: &mut ProducedBatch| {
                (it.producer, it.transactional) = (Some((7, 0, sequence)), true)
            }
        };
        let end = |committed| Event::EndTransaction {
            connection: 0,
            producer_id: 7,
            producer_epoch: 0,
            committed,
            aborted: false,
        };
        let run = HistoryBuilder::new().send_with(&[1], Some(0), of(0)).then(end(false));
        let run = run.send_with(&[1], Some(1), of(1)).then(end(true));
        run.final_log_with("out", &[1, 1], |it| it.records[0].state = first_state)
    };
    run(TransactionState::Aborted).assert_passes();
    run(TransactionState::Committed).assert_finding(Duplicated, 1, Some(NewSequence));
}

#[test]
fn a_failed_record_that_is_neither_stored_nor_sent_again_is_abandoned() {
    let rejected =
        || HistoryBuilder::new().then(START).send_with(&[1], None, |it| it.error_code = Some(19));
    let finish = |run: HistoryBuilder, stored: &[Digest]| {
        let run = run.then(Event::Recovered).send(&[2], Some(stored.len() as i64 - 1));
        run.then(STOP).final_log("out", stored)
    };
    finish(rejected(), &[2]).assert_finding(Abandoned, 1, Some(NoRetry));
    assert!(finish(rejected(), &[2]).verdict().reasons()[0].contains("NOT_ENOUGH_REPLICAS"));
    finish(rejected(), &[1, 2]).assert_passes();
    finish(rejected().then(STOP).then(START), &[2]).assert_passes();
    let moved_on = rejected().send(&[3], Some(0)).send(&[4], Some(1)).send(&[5], Some(2));
    finish(moved_on.then(STOP).then(START), &[3, 4, 5, 2]).assert_finding(
        Abandoned,
        1,
        Some(NoRetry),
    );
}

#[test]
fn a_look_at_the_last_record_skips_nothing() {
    let look = |run: HistoryBuilder, offset: i64| {
        run.then(STOP).then(START).fetch("out", offset, offset + 1)
    };
    let run = pipeline_history().then(START).fetch("in", 0, 3).send(&[1, 2, 3], Some(0));
    look(look(run, 0), 2).final_log("out", &[1, 2, 3]).assert_passes();
}

#[test]
fn a_skip_can_be_allowed_for_one_topic() {
    let run = |allow: &str| {
        let run =
            HistoryBuilder::new().send(&[1, 2, 3], Some(0)).fetch("out", 0, 1).fetch("out", 2, 3);
        let allow = vec![allow.to_owned().try_into().unwrap()];
        run.final_log("out", &[1, 2, 3]).expecting(|it| it.allow = allow.clone())
    };
    run("skipped:in").assert_finding(Skipped, 1, None);
    run("skipped:out").assert_passes();
}

fn join(group: &str) -> Event {
    let (group, topics) = (group.into(), vec!["out".into()]);
    Event::Join { connection: 0, group, topics, session_timeout_ms: None }
}

/// A service that has written, read and sent a heartbeat twice, and writes again after the fault.
fn service_history() -> HistoryBuilder {
    let mut run = HistoryBuilder::calm().then(START).then(join("mailer"));
    for offset in 0..2 {
        run = run
            .send(&[offset as Digest], Some(offset))
            .fetch("out", offset, offset + 1)
            .heartbeat("mailer");
    }
    run.fault().then(Event::Recovered).send(&[2], Some(2))
}

#[test]
fn a_living_producer_does_not_hide_a_dead_or_stuck_consumer() {
    let reasons = |run: HistoryBuilder| {
        run.then(Event::Deadline).then(STOP).final_log("out", &[0, 1, 2]).verdict().reasons()
    };
    let stopped = ["the group mailer stopped reading out at the fault"];
    assert_eq!(reasons(service_history()), stopped);
    assert_eq!(reasons(service_history().heartbeat("mailer")), stopped);
    assert_eq!(reasons(service_history().fetch("out", 2, 3).heartbeat("other")), stopped);
    assert_eq!(reasons(service_history().fetch("out", 2, 3).heartbeat("mailer")), [""; 0]);
    let leave = Event::Leave { connection: 0, group: "mailer".into() };
    assert_eq!(
        reasons(service_history().fetch("out", 2, 3).heartbeat("mailer").then(leave)),
        stopped
    );
    let other_group =
        |run: HistoryBuilder| reasons(run.then(join("new")).fetch("out", 2, 3).heartbeat("new"));
    assert_eq!(other_group(service_history()), stopped);
    assert_eq!(other_group(service_history().then(STOP).then(START)), [""; 0]);
}

#[test]
fn only_a_recurring_write_must_resume() {
    let finish = |run: HistoryBuilder| {
        run.fault().then(Event::Recovered).then(Event::Deadline).final_log("out", &[1, 2])
    };
    finish(HistoryBuilder::calm().send(&[1, 2], Some(0))).assert_passes();
    finish(HistoryBuilder::calm().send(&[1], Some(0)).send(&[2], Some(1)))
        .assert_finding(Stopped, 1, None);
}

#[test]
fn a_finding_has_the_requests_behind_it_and_the_remedy_of_their_library() {
    let connect = Event::Connect {
        connection: 0,
        client_id: "clicks".into(),
        library: Some(Library::Librdkafka),
        instance: 0,
    };
    let run = HistoryBuilder::new().then(connect).send(&[1], None).send(&[1], Some(1));
    let finding = run.final_log("out", &[1, 1]).verdict().findings.remove(0);
    assert!(finding.to_string().contains("enable.idempotence=true"), "{finding}");
    assert_eq!(
        Vec::from_iter(finding.evidence.iter().map(|it| format!("{} {}", it.who, it.what))),
        [
            "client clicks sent 1 record for out-0 to broker 0: no response",
            "client clicks sent 1 record for out-0 to broker 0: acknowledged at offset 1"
        ]
    );
}

#[test]
fn a_steady_producer_waits_although_no_attempt_reaches_the_proxy() {
    let run = HistoryBuilder::calm().send(&[1], Some(0)).send(&[2], Some(1)).fault();
    let run = run.heartbeat("g").heartbeat("g").then(Event::Recovered).send(&[3], Some(2));
    let run = run.final_log("out", &[1, 2, 3]).expecting(|it| it.write_gap_ms = Some(3000));
    run.assert_finding(SlowWrite, 1, None);
}

#[test]
fn a_timestamp_that_does_not_follow_the_clock_is_no_wait() {
    let run = |before_ms: i64| {
        let run = HistoryBuilder::calm().fetch("out", 0, 0).fetch("out", 0, 0);
        let run = run
            .send_with(&[1], Some(0), |it| it.records[0].1 = before_ms)
            .fault()
            .then(Event::Recovered);
        let run = run.send_with(&[2], Some(1), |it| it.records[0].1 = 0).final_log("out", &[1, 2]);
        run.expecting(|it| it.write_gap_ms = Some(1000))
    };
    run(0).assert_passes();
    run(3000).assert_finding(SlowWrite, 1, None);
}

#[test]
fn a_living_producer_does_not_hide_another_client_of_its_topic() {
    let connect = |connection, id: &str| Event::Connect {
        connection,
        client_id: id.into(),
        library: None,
        instance: 0,
    };
    let run = |is_at_fault: bool| {
        let mut run = HistoryBuilder::calm().then(connect(0, "a")).then(connect(1, "b"));
        for offset in 0..4 {
            run = run.send_with(&[offset as Digest], Some(offset), |it| {
                it.connection = offset as u64 % 2
            });
        }
        let run =
            run.fault().send_with(&[4], Some(4), |it| it.connection = u64::from(!is_at_fault));
        run.then(Event::Recovered)
            .send(&[5], Some(5))
            .then(Event::Deadline)
            .final_log("out", &[0, 1, 2, 3, 4, 5])
    };
    assert_eq!(run(true).verdict().reasons(), ["the client b stopped writing to out at the fault"]);
    run(false).assert_unknown("may have finished or failed");
}

#[test]
fn writes_to_other_partitions_do_not_hide_one_that_was_given_up() {
    let reasons = |partitions: [i32; 8]| {
        let mut run = HistoryBuilder::calm();
        for (offset, index) in (0..).zip(partitions) {
            run = run.send_with(&[offset as Digest], Some(offset), |it| it.partition.1 = index);
        }
        let run = run.fault().then(Event::Recovered).send(&[8], Some(8)).then(Event::Deadline);
        let stopped = run.verdict().findings.into_iter().filter(|it| it.kind == Stopped);
        Vec::from_iter(stopped.map(|it| it.example))
    };
    assert_eq!(
        reasons([0, 1, 0, 1, 0, 1, 0, 1]),
        ["the application stopped writing to out-1 at the fault"]
    );
    // A sticky partitioner.
    assert!(reasons([0, 0, 0, 0, 1, 1, 1, 1]).is_empty());
}

#[test]
fn a_consumer_without_a_subscription_owes_only_the_partitions_that_it_fetches() {
    let run = HistoryBuilder::calm().fetch("in", 0, 1).commit(1, false).fetch("in", 1, 2).fault();
    let run = run.send_with(&[9], Some(0), |it| it.partition = TopicPartition("in".into(), 1));
    let verdict = run.then(Event::Recovered).then(Event::Deadline).verdict();
    assert_eq!(verdict.findings, []);
}

#[test]
fn a_library_that_goes_on_fetching_does_not_hide_a_dead_poll_loop() {
    let stopped = |committed| {
        let run = HistoryBuilder::calm().heartbeat("g").fetch("in", 0, 2).commit(1, false).fault();
        let run =
            run.then(Event::Recovered).fetch("in", 2, 4).commit(committed, false).heartbeat("g");
        run.then(Event::Deadline).final_log("in", &[1, 2, 3, 4]).verdict().findings.len()
    };
    assert_eq!((stopped(2), stopped(3)), (1, 0));
}
