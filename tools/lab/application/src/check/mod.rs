//! Checks an application's history (its recorded Kafka traffic) for anomalies, such as lost or
//! duplicated records. An anomaly is attributed to a cause only if the history has evidence for
//! that cause.
//!
//! Three rules cover them. Every record that was sent is stored once (`retries`, `writes`). A
//! consumer gets every record from its position on (`reads`, `queues`, `pipeline`). Every recurring activity
//! resumes after the faults (`crate::activity`).

mod findings;
mod index;
mod pipeline;
mod queues;
mod reads;
mod retries;
#[cfg(test)]
mod tests;
mod topics;
mod verdict;
mod waits;
mod writes;

use std::collections::BTreeMap;

use self::findings::Findings;
use self::index::{IndexedHistory, PartitionEvents};
use crate::activity::{Activity, Stopped};
use crate::event::{Event, FindingKind, History};

pub use topics::{ReadSummary, TopicSummary, WriteSummary};
pub use verdict::{ClientSideCause, Evidence, Finding, LatencyPercentiles, Verdict};
pub use waits::{RecordWait, Waits};

pub fn check(history: &History) -> Verdict {
    check_and_measure(history).0
}

/// Also returns how long each record waited.
pub fn check_and_measure(history: &History) -> (Verdict, Waits) {
    let history = IndexedHistory::of(history);
    let (mut findings, mut waits) = (Findings::new(&history), Waits::default());
    let (mut deliveries, mut unread, mut latencies) = (BTreeMap::new(), None, Vec::new());
    for (topic, attempts) in &history.attempts {
        if attempts.iter().all(|it| history.log(&it.batch.partition).is_some()) {
            let writes = retries::merge(&history, topic, attempts, &mut findings);
            writes::check(&history, topic, &writes, &mut findings);
            latencies.extend(waits.measure_writes(&history, topic, &writes, &mut findings));
        }
    }
    for (partition, PartitionEvents { entries, log }) in &history.partitions {
        if let Some(log) = log {
            deliveries.insert(
                *partition,
                reads::check(&history, entries, log, &mut waits, &mut findings),
            );
            if !history.attempts.contains_key(&*partition.0) && log.committed().next().is_some() {
                writes::report_bypass(&history, &partition.0, &mut findings);
            }
        } else if entries.iter().any(|it| {
            matches!(
                it.event,
                Event::Produce(_) | Event::Fetch { .. } | Event::Share(_) | Event::Input { .. }
            )
        }) {
            unread = Some(format!("{partition} was not read back"));
        }
    }
    let redeliveries = queues::check(&history, &mut findings);
    // Output is missing for good only if the recording is complete and all input was read.
    let has_finished =
        findings.verdict.incomplete.is_empty() && unread.is_none() && history.stopped.is_empty();
    pipeline::check_one_output_per_input(&history, &deliveries, has_finished, &mut findings);
    history.stopped.iter().for_each(|it| report_stopped(&history, it, &mut findings));
    check_latency(&history, latencies, &mut findings);
    let mut verdict = findings.finish();
    if history.incomplete.is_empty() {
        let is_idle = verdict.acknowledged == 0 && verdict.consumed == 0;
        let idle = is_idle.then(|| "the application produced and consumed no record".to_owned());
        let unmeasured =
            (history.expected.read_gap_ms.is_some() && verdict.consumed == 0).then(|| {
                "limits.read_gap_ms is set, but the application consumed no record".to_owned()
            });
        verdict.incomplete.extend(unread.or(idle).or(unmeasured));
    }
    verdict.topics = topics::summarize(&history, &waits);
    for (topic, counts) in redeliveries {
        let read = verdict.topics.get_mut(topic).and_then(|it| it.read.as_mut());
        read.into_iter().for_each(|it| it.redeliveries = Some(counts.clone()));
    }
    (verdict, waits)
}

fn report_stopped<'a>(
    history: &IndexedHistory<'a>,
    stopped: &Stopped,
    findings: &mut Findings<'_, 'a>,
) {
    if !stopped.is_certain {
        return findings.mark_incomplete(stopped.text.clone());
    }
    let is_occurrence = |event: &Event| match (&stopped.activity, event) {
        (Activity::Writing(topic), Event::Produce(it)) => it.partition.0 == *topic,
        (Activity::WritingAs(topic, client), Event::Produce(it)) => {
            it.partition.0 == *topic && history.clients.id(event) == Some(client)
        }
        (Activity::WritingPartition(id), Event::Produce(it)) => it.partition == *id,
        (Activity::Reading(topic), _) => event.received().is_some_and(|it| it.0.0 == *topic),
        (Activity::Committing(name), Event::Commit { group, .. })
        | (
            Activity::Membership(name),
            Event::Heartbeat { group, .. } | Event::Leave { group, .. },
        ) => name == group,
        _ => false,
    };
    let last = history.entries.iter().rfind(|it| is_occurrence(&it.event));
    let waited =
        history.entries.iter().filter(|it| matches!(it.event, Event::Recovered | Event::Deadline));
    let topic = stopped.topics.first().map_or("", String::as_str);
    findings
        .add_alone(
            FindingKind::Stopped,
            topic,
            stopped.text.clone(),
            last.into_iter().chain(waited).collect(),
        )
        .is_read = !stopped.activity.is_write();
}

fn check_latency(
    history: &IndexedHistory<'_>,
    latencies_us: Vec<u64>,
    findings: &mut Findings<'_, '_>,
) {
    findings.verdict.write_latency = LatencyPercentiles::of(latencies_us);
    if let (Some(latency), Some(limit)) =
        (findings.verdict.write_latency, history.expected.write_p99_ms)
        && latency.p99_ms > f64::from(limit)
    {
        let example =
            format!("the 99th percentile is {:.0} ms, and the limit is {limit} ms", latency.p99_ms);
        findings.add_alone(FindingKind::HighLatency, "", example, Vec::new());
    }
}
