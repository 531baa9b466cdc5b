//! Passes the recorded share sessions to the checker of queues, one group and partition at a time.

use std::collections::BTreeMap;

use history::queue::{
    Acknowledgement, Delivery, Exchange, FinalLog, Leadership, LoggedRecord, QueueHistory,
    QueueVerdict, RedeliveryCause,
};
use history::{OperationOutcome, RequestTimeSpan};
use kafka::ErrorCode;

use super::findings::Findings;
use super::index::{IndexedHistory, PartitionEvents};
use crate::event::{
    Event, FindingKind, ReadBackLog, ReadBackShareGroup, ShareExchange, TransactionState,
};

/// How long after a leader change the lab may notice it. It asks the brokers in turn.
const LEADER_POLL_US: u64 = 3_000_000;

pub(super) type Redeliveries = BTreeMap<RedeliveryCause, u64>;

/// Returns the redeliveries of each topic that a share group has consumed.
pub(super) fn check<'a>(
    history: &IndexedHistory<'a>,
    findings: &mut Findings<'_, 'a>,
) -> BTreeMap<&'a str, Redeliveries> {
    let (mut session_ends, mut groups) = (BTreeMap::new(), BTreeMap::new());
    for entry in history.entries {
        match &entry.event {
            Event::ShareSessionEnd { session, alive_us, .. } => {
                _ = session_ends.insert(*session, *alive_us)
            }
            Event::ShareGroup(it) => _ = groups.insert(&*it.group, it),
            _ => {}
        }
    }
    let mut verdicts = BTreeMap::<&str, QueueVerdict>::new();
    for (partition, events) in &history.partitions {
        for (name, observed) in observe(events) {
            let (Some(group), Some(log)) = (groups.get(name), events.log) else {
                findings.mark_incomplete(format!("share group {name:?} was not read back"));
                continue;
            };
            let position = group.positions.iter().find(|it| it.0 == **partition);
            let (start_offset, lag) = position.map_or((0, 0), |it| (it.1, it.2));
            if lag > 0 && history.is_input(&partition.0) && history.stopped.is_empty() {
                findings
                    .mark_incomplete(format!("share group {name:?} has not finished {partition}"));
            }
            let mut queue = QueueHistory {
                name: format!("group {name}, {partition}"),
                delivery_limit: group.delivery_limit,
                lock_duration_us: group.lock_duration_ms.saturating_mul(1_000),
                session_ends: session_ends.clone(),
                leaderships: leaderships(events),
                final_log: Some(final_log(log, group, start_offset)),
                ..observed
            };
            if log.compacted {
                queue.allow_compaction();
            }
            queue.check(verdicts.entry(&partition.0).or_default());
        }
    }
    for (topic, verdict) in &verdicts {
        for (name, violation) in verdict.violations() {
            let kind = if name == "unprocessed" {
                FindingKind::Skipped
            } else {
                FindingKind::Misdelivered
            };
            let example = violation.examples.first().cloned().unwrap_or_default();
            findings.add_alone(kind, topic, example, Vec::new()).count = violation.count;
        }
    }
    verdicts.into_iter().map(|(topic, verdict)| (topic, verdict.redeliveries)).collect()
}

/// What each share group's consumers have sent and received in one partition.
fn observe<'a>(events: &PartitionEvents<'a>) -> BTreeMap<&'a str, QueueHistory> {
    let mut queues = BTreeMap::<_, QueueHistory>::new();
    for entry in &events.entries {
        let Event::Share(it) = &entry.event else { continue };
        let span = RequestTimeSpan { from_us: it.sent_us, to_us: entry.at_us };
        let (exchange, outcome) =
            (Exchange { session: it.session, broker: it.broker, span }, outcome_of(it));
        let queue = queues.entry(&*it.group).or_default();
        queue.lost_fetches.extend(it.is_lost.then_some(exchange));
        for &(from, to, delivery_count) in &it.delivered {
            // A history file may claim any range.
            let to = to.min(events.log.map_or(from, |it| it.end).saturating_add(1));
            let from = from.max(events.log.map_or(from, |it| it.start));
            queue.deliveries.push(Delivery { exchange, offsets: from..to, delivery_count });
        }
        for &(from, to, kind) in &it.acknowledged {
            queue.acknowledgements.push(Acknowledgement {
                exchange,
                offsets: from..to,
                kind,
                outcome,
            });
        }
    }
    queues
}

fn outcome_of(exchange: &ShareExchange) -> OperationOutcome {
    match exchange.error_code.map(ErrorCode::from) {
        Some(ErrorCode::None) => OperationOutcome::Ok,
        Some(
            ErrorCode::InvalidRecordState
            | ErrorCode::InvalidRequest
            | ErrorCode::InvalidShareSessionEpoch
            | ErrorCode::ShareSessionNotFound,
        ) => OperationOutcome::Fail,
        _ => OperationOutcome::Info,
    }
}

fn leaderships(events: &PartitionEvents<'_>) -> Vec<Leadership> {
    let mut previous = None;
    let seen = events.entries.iter().filter_map(|it| {
        let Event::Leader { broker, epoch, .. } = it.event else { return None };
        let is_continued = epoch.is_some_and(|it| previous == Some((broker, it.wrapping_sub(1))));
        previous = epoch.map(|it| (broker, it));
        let began =
            RequestTimeSpan { from_us: it.at_us.saturating_sub(LEADER_POLL_US), to_us: it.at_us };
        Some(Leadership { broker, began, is_continued })
    });
    seen.collect()
}

/// The records from `start_offset` on are still in the queue, so nothing is required of them.
fn final_log(log: &ReadBackLog, group: &ReadBackShareGroup, start_offset: i64) -> FinalLog {
    let records = log.records.iter().map(|it| {
        let is_hidden = group.read_committed && it.state != TransactionState::Committed;
        let visible_from_us = if is_hidden { u64::MAX } else { 0 };
        (
            it.offset,
            LoggedRecord { visible_from_us, is_required: !is_hidden && it.offset < start_offset },
        )
    });
    FinalLog { log_start_offset: log.start, records: records.collect(), dead_letters: None }
}
