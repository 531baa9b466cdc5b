//! Compares what the application consumed from a partition with the partition's log.
//!
//! A fetch is no promise to read the whole partition: an application may look at the last record of
//! its output when it starts. It owes all of its input, and of any other topic only the records from
//! a position that it had reached or committed.

use std::collections::HashMap;
use std::ops::Range;

use super::ClientSideCause;
use super::findings::Findings;
use super::index::IndexedHistory;
use super::waits::{RecordWait, Waits};
use crate::activity::Activity;
use crate::event::{Event, FindingKind, ReadBackLog, TimedEvent, TransactionState};

/// Whether, when and how often the application under test received one record of the log.
#[derive(Clone, Copy, Default)]
pub(super) struct RecordConsumption<'a> {
    pub count: u32,
    /// The fetch or commit with which the consumer moved past the record without receiving it.
    pub passed_by: Option<&'a TimedEvent>,
    acknowledged: Option<&'a TimedEvent>,
    first: Option<&'a TimedEvent>,
    is_uncommitted: bool,
}

/// Checks the application's reads of one partition. Returns, for each record in `log`, whether and
/// how often the application received it.
pub(super) fn check<'a>(
    history: &IndexedHistory<'a>,
    entries: &[&'a TimedEvent],
    log: &ReadBackLog,
    waits: &mut Waits,
    findings: &mut Findings<'_, 'a>,
) -> Vec<RecordConsumption<'a>> {
    let (partition, topic) = (&log.partition, log.partition.0.as_str());
    if entries.iter().any(|it| matches!(it.event, Event::Input { offset, .. } if offset >= log.end))
    {
        findings.mark_incomplete(format!("{partition} has lost some of the lab's input"));
    }
    let is_followed = history.activities.is_owed(&Activity::Reading(topic.to_owned()))
        || history.activities.groups_of(topic).next().is_some()
        || !history.has_starts && history.expected.input.is_none();
    let (deliveries, position) = follow_consumer(history, entries, log, is_followed);
    let lookups = HashMap::from_iter(entries.iter().filter_map(|it| match it.event {
        Event::LatestOffset { offset, .. } => Some((offset, *it)),
        _ => None,
    }));
    let mut own_waits = Vec::new();
    for (stored, delivery) in log.records.iter().zip(&deliveries) {
        let offset = stored.offset;
        let until_us = match (stored.state, delivery.first, delivery.passed_by) {
            (TransactionState::Aborted, Some(fetch), _) if delivery.is_uncommitted => {
                findings.count(
                    FindingKind::AbortedRead,
                    Some(ClientSideCause::ReadUncommitted),
                    topic,
                    || {
                        let example = format!(
                            "{partition}: offset {offset} belongs to an aborted transaction"
                        );
                        (example, [fetch].into_iter().chain(delivery.acknowledged).collect())
                    },
                );
                None
            }
            (TransactionState::Committed, Some(fetch), _) => {
                findings.verdict.consumed += 1;
                // A look at an old record is no wait for it.
                is_followed.then_some(fetch.at_us)
            }
            (TransactionState::Committed, None, Some(passed_by)) => {
                report_skipped(&lookups, log, offset, passed_by, findings);
                None
            }
            (TransactionState::Committed, None, None) => history
                .last_stop_us
                .filter(|_| is_followed && position.is_some_and(|it| it <= offset)),
            _ => None,
        };
        let (Some(acknowledged), Some(to_us)) = (delivery.acknowledged, until_us) else { continue };
        // A share group's delivery gap includes the time in which the leader took no records.
        let from_us = match (&acknowledged.event, delivery.first.map(|it| &it.event)) {
            (Event::Input { sent_us: Some(sent_us), .. }, Some(Event::Share(_))) => *sent_us,
            _ => acknowledged.at_us,
        };
        let from_us = from_us.min(to_us);
        own_waits.push(RecordWait { partition: partition.1, from_us, to_us });
        let Some(wait_us) = history.duration_after_first_fault_us(from_us, to_us) else { continue };
        let wait_ms = wait_us as f64 / 1000.0;
        findings.verdict.read_gap_ms =
            Some(wait_ms.max(findings.verdict.read_gap_ms.unwrap_or(0.0)));
        if let Some(limit) = history.expected.read_gap_ms.filter(|it| wait_ms > f64::from(*it)) {
            findings.count(FindingKind::SlowRead, None, topic, || {
                let example = format!("{partition}: offset {offset} waited {wait_ms:.0} ms, and the limit is {limit} ms");
                (example, delivery.first.into_iter().chain([acknowledged]).collect())
            });
        }
    }
    if !own_waits.is_empty() {
        waits.reads.entry(topic.to_owned()).or_default().extend(own_waits);
    }
    deliveries
}

/// Also returns the consumer's last position. Only that of a followed topic outlasts a restart.
fn follow_consumer<'a>(
    history: &IndexedHistory<'a>,
    entries: &[&'a TimedEvent],
    log: &ReadBackLog,
    is_followed: bool,
) -> (Vec<RecordConsumption<'a>>, Option<i64>) {
    let mut deliveries = vec![RecordConsumption::default(); log.records.len()];
    let (mut position, mut restarts) = (history.is_input(&log.partition.0).then_some(log.start), 0);
    for &entry in entries {
        if std::mem::replace(&mut restarts, history.restarts_at(entry.at_us)) != restarts
            && !is_followed
        {
            position = None;
        }
        let mut acknowledge = |offset: i64, count: usize| {
            let range = record_index_range(log, offset, offset.saturating_add(count as i64));
            deliveries[range].iter_mut().for_each(|it| it.acknowledged = Some(entry));
        };
        let (from, to) = match &entry.event {
            Event::Input { offset, .. } => {
                acknowledge(*offset, 1);
                continue;
            }
            Event::Produce(batch) => {
                batch.offset.into_iter().for_each(|it| acknowledge(it, batch.records.len()));
                continue;
            }
            Event::Commit { offset, .. } if *offset >= 0 => (*offset, *offset),
            Event::Fetch { from, to, read_committed, .. } => {
                for delivery in &mut deliveries[record_index_range(log, *from, *to)] {
                    delivery.count += 1;
                    delivery.first.get_or_insert(entry);
                    delivery.is_uncommitted |= !read_committed;
                }
                (*from, *to)
            }
            Event::Share(it) if let Some(end) = it.delivered_to() => {
                for (from, to, _) in &it.delivered {
                    for delivery in &mut deliveries[record_index_range(log, *from, *to)] {
                        delivery.count += 1;
                        delivery.first.get_or_insert(entry);
                    }
                }
                (end, end)
            }
            _ => continue,
        };
        let passed = record_index_range(log, position.unwrap_or(from), from);
        deliveries[passed].iter_mut().for_each(|it| it.passed_by = it.passed_by.or(Some(entry)));
        position = position.max(Some(to));
    }
    deliveries.iter_mut().filter(|it| it.count > 0).for_each(|it| it.passed_by = None);
    (deliveries, position)
}

/// `lookups` has the requests for the end of the partition, by the offset that they returned.
fn report_skipped<'a>(
    lookups: &HashMap<i64, &'a TimedEvent>,
    log: &ReadBackLog,
    offset: i64,
    passed_by: &'a TimedEvent,
    findings: &mut Findings<'_, 'a>,
) {
    // The checker of queues judges what a share group has passed.
    let (Event::Fetch { from: next, .. } | Event::Commit { offset: next, .. }) = passed_by.event
    else {
        return;
    };
    let lookup = lookups.get(&next).copied();
    findings.count(
        FindingKind::Skipped,
        lookup.map(|_| ClientSideCause::ResetToLatest),
        &log.partition.0,
        || {
            let example =
                format!("{}: offsets {offset} to {} were never fetched", log.partition, next - 1);
            (example, [passed_by].into_iter().chain(lookup).collect())
        },
    );
}

/// The index range in `log.records` of the offsets `from..to`.
fn record_index_range(log: &ReadBackLog, from: i64, to: i64) -> Range<usize> {
    let index = |offset| log.records.partition_point(|it| it.offset < offset);
    index(from)..index(to.max(from))
}
