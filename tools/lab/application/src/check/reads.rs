//! Compares what the application consumed from a partition with the partition's log.

use std::collections::BTreeSet;
use std::ops::Range;

use super::{ClientSideCause, FindingKind, IndexedHistory, Verdict};
use crate::event::{Event, ReadBackLog, TimedEvent, TransactionState};

/// Whether, when and how often the application under test received one record of the log.
#[derive(Clone, Copy, Default)]
pub(super) struct RecordConsumption {
    pub count: u32,
    /// Whether the consumer moved past the record without receiving it.
    pub is_skipped: bool,
    acknowledged_us: Option<u64>,
    first_us: Option<u64>,
    is_uncommitted: bool,
}

/// Checks the application's reads of one partition. Returns, for each record in `log`, whether and
/// how often the application received it.
pub(super) fn check(
    evidence: &IndexedHistory<'_>,
    entries: &[&TimedEvent],
    log: &ReadBackLog,
    verdict: &mut Verdict,
) -> Vec<RecordConsumption> {
    let mut deliveries = vec![RecordConsumption::default(); log.records.len()];
    let (mut starts, mut latest) = (BTreeSet::new(), BTreeSet::new());
    for &&TimedEvent { at_us, ref event } in entries {
        let mut acknowledge = |offset: i64, count: usize| {
            let range = record_index_range(log, offset, offset.saturating_add(count as i64));
            deliveries[range].iter_mut().for_each(|it| it.acknowledged_us = Some(at_us));
        };
        match event {
            Event::Input { offset, .. } => acknowledge(*offset, 1),
            Event::Produce(batch) => {
                batch.offset.into_iter().for_each(|it| acknowledge(it, batch.records.len()))
            }
            Event::LatestOffset { offset, .. } => drop(latest.insert(*offset)),
            Event::Commit { offset, .. } => drop(starts.insert(*offset)),
            Event::Fetch { from, to, read_committed, .. } => {
                starts.insert(*from);
                for delivery in &mut deliveries[record_index_range(log, *from, *to)] {
                    delivery.count += 1;
                    delivery.first_us.get_or_insert(at_us);
                    delivery.is_uncommitted |= !read_committed;
                }
            }
            _ => {}
        }
    }
    let partition = &log.partition;
    if entries.iter().any(|it| matches!(it.event, Event::Input { offset, .. } if offset >= log.end))
    {
        verdict.incomplete.push(format!("{partition} has lost some of the lab's input"));
    }
    // Decide whether the application must keep consuming this partition. If the experiment names an
    // input topic, only that topic qualifies, because the application may read other topics just
    // once to restore its state.
    let is_followed =
        !starts.is_empty() && (evidence.expected.input.is_none() || evidence.is_input(partition));
    for (stored, delivery) in log.records.iter().zip(&mut deliveries) {
        let (offset, acknowledged_us) = (stored.offset, delivery.acknowledged_us);
        let measure = |until_us: u64, verdict: &mut Verdict| {
            let wait_us = acknowledged_us
                .and_then(|it| evidence.duration_after_first_fault_us(it.min(until_us), until_us));
            let Some(wait_ms) = wait_us.map(|it| it as f64 / 1000.0) else { return };
            verdict.read_gap_ms = Some(wait_ms.max(verdict.read_gap_ms.unwrap_or(0.0)));
            if let Some(limit) = evidence.expected.read_gap_ms.filter(|it| wait_ms > f64::from(*it))
            {
                verdict.count_finding(FindingKind::SlowRead, None, || {
                    format!("{partition}: offset {offset} waited {wait_ms:.0} ms, and the limit is {limit} ms")
                });
            }
        };
        match (stored.state, delivery.first_us) {
            (TransactionState::Aborted, _) if delivery.is_uncommitted => {
                let example =
                    || format!("{partition}: offset {offset} belongs to an aborted transaction");
                verdict.count_finding(
                    FindingKind::AbortedRead,
                    Some(ClientSideCause::ReadUncommitted),
                    example,
                );
            }
            (TransactionState::Committed, None) => {
                let Some(next) = starts.range(offset.saturating_add(1)..).next() else {
                    if let Some(stop_us) = evidence.last_stop_us.filter(|_| is_followed) {
                        measure(stop_us, verdict);
                    }
                    continue;
                };
                delivery.is_skipped = true;
                let cause = latest.contains(next).then_some(ClientSideCause::ResetToLatest);
                verdict.count_finding(FindingKind::Skipped, cause, || {
                    format!("{partition}: offsets {offset} to {} were never fetched", next - 1)
                });
            }
            (TransactionState::Committed, Some(at_us)) => {
                verdict.consumed += 1;
                measure(at_us, verdict);
            }
            _ => {}
        }
    }
    deliveries
}

/// The index range in `log.records` of the offsets `from..to`.
fn record_index_range(log: &ReadBackLog, from: i64, to: i64) -> Range<usize> {
    let index = |offset| log.records.partition_point(|it| it.offset < offset);
    index(from)..index(to.max(from))
}
