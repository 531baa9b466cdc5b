//! Checks an application's history (its recorded Kafka traffic) for anomalies, such as lost or
//! duplicated records. An anomaly is attributed to a cause only if the history has evidence for
//! that cause.

mod pipeline;
mod reads;
#[cfg(test)]
mod tests;
mod verdict;
mod writes;

use std::collections::BTreeMap;

use crate::event::{
    Event, Expectations, FindingKind, History, ReadBackLog, TimedEvent, TopicPartition,
};

pub use verdict::{ClientSideCause, Finding, LatencyPercentiles, Verdict};

#[derive(Default)]
struct IndexedHistory<'a> {
    expected: Expectations,
    partitions: BTreeMap<&'a TopicPartition, PartitionEvents<'a>>,
    client_ids: BTreeMap<u64, &'a str>,
    /// Whether each transaction committed, keyed by producer ID, producer epoch and the time at
    /// which the transaction ended.
    transaction_ends: BTreeMap<(i64, i16, u64), bool>,
    /// The time of the first injected fault. Only waiting after this time is measured, so that the
    /// application's startup does not count as an outage.
    first_fault_us: Option<u64>,
    last_stop_us: Option<u64>,
}

#[derive(Default)]
struct PartitionEvents<'a> {
    entries: Vec<&'a TimedEvent>,
    log: Option<&'a ReadBackLog>,
}

pub fn check(history: &History) -> Verdict {
    let mut verdict = Verdict::default();
    let evidence = index_history(history, &mut verdict);
    let (mut write_waits, mut deliveries) = (Vec::new(), BTreeMap::new());
    let is_complete = verdict.incomplete.is_empty();
    let mut unread = None;
    for (partition, PartitionEvents { entries, log }) in &evidence.partitions {
        if let Some(log) = log {
            write_waits.extend(writes::check(&evidence, entries, log, &mut verdict));
            deliveries.insert(*partition, reads::check(&evidence, entries, log, &mut verdict));
        } else if entries.iter().any(|it| {
            matches!(it.event, Event::Produce(_) | Event::Fetch { .. } | Event::Input { .. })
        }) {
            unread = Some(format!("{partition} was not read back"));
        }
    }
    // Report missing output only if the recording is complete and all input was read.
    let has_finished = verdict.incomplete.is_empty() && unread.is_none();
    pipeline::check_one_output_per_input(&evidence, &deliveries, has_finished, &mut verdict);
    verdict.write_latency = LatencyPercentiles::of(write_waits);
    if let (Some(latency), Some(limit)) = (verdict.write_latency, evidence.expected.write_p99_ms)
        && latency.p99_ms > f64::from(limit)
    {
        let example = || {
            format!("the 99th percentile is {:.0} ms, and the limit is {limit} ms", latency.p99_ms)
        };
        verdict.count_finding(FindingKind::HighLatency, None, example);
    }
    if is_complete {
        let is_idle = verdict.acknowledged == 0 && verdict.consumed == 0;
        let idle = is_idle.then(|| "the application produced and consumed no record".to_owned());
        let unmeasured =
            (evidence.expected.read_gap_ms.is_some() && verdict.consumed == 0).then(|| {
                "limits.read_gap_ms is set, but the application consumed no record".to_owned()
            });
        verdict.incomplete.extend(unread.or(idle).or(unmeasured));
    }
    for finding in &mut verdict.findings {
        finding.allowed = evidence.expected.allow.contains(&finding.kind);
    }
    verdict.findings.sort_by_key(|it| (it.allowed, it.kind, it.cause.is_none()));
    verdict
}

fn index_history<'a>(history: &'a History, verdict: &mut Verdict) -> IndexedHistory<'a> {
    let mut evidence =
        IndexedHistory { expected: history.expectations.clone(), ..IndexedHistory::default() };
    for entry in &history.entries {
        match &entry.event {
            Event::Produce(crate::event::ProducedBatch { partition, .. })
            | Event::Fetch { partition, .. }
            | Event::LatestOffset { partition, .. }
            | Event::Commit { partition, .. }
            | Event::Input { partition, .. }
            | Event::Leader { partition, .. } => {
                evidence.partitions.entry(partition).or_default().entries.push(entry);
            }
            Event::Log(log) => {
                evidence.partitions.entry(&log.partition).or_default().log = Some(log)
            }
            Event::Connect { connection, client_id } => {
                evidence.client_ids.insert(*connection, client_id);
            }
            Event::EndTransaction { producer_id, producer_epoch, committed } => {
                evidence
                    .transaction_ends
                    .insert((*producer_id, *producer_epoch, entry.at_us), *committed);
            }
            Event::Fault { .. } => {
                evidence.first_fault_us = evidence.first_fault_us.or(Some(entry.at_us))
            }
            Event::Incomplete { reason } => verdict.incomplete.push(reason.clone()),
            Event::Stop => evidence.last_stop_us = Some(entry.at_us),
            Event::End => {}
        }
    }
    if history.entries.last().is_none_or(|it| it.event != Event::End) {
        verdict.incomplete.push("the history is truncated".into());
    }
    evidence
}

impl IndexedHistory<'_> {
    fn duration_after_first_fault_us(&self, from_us: u64, to_us: u64) -> Option<u64> {
        to_us.checked_sub(from_us.max(self.first_fault_us?))
    }

    fn is_input(&self, partition: &TopicPartition) -> bool {
        self.expected.input.as_ref() == Some(&partition.0)
    }
}
