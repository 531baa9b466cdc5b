//! Judges an application's history (its recorded Kafka traffic).
//!
//! The crate `history` has the rules for records. This module translates the traffic for it, and
//! explains each anomaly with the requests behind it, and with a cause only if they show one.
//!
//! | Rule | Translation |
//! |---|---|
//! | Every record that was sent is stored once | `retries`, `writes` |
//! | A consumer gets every record from its position on | `reads`, `queues` |
//! | Every input has the outputs that it has without faults | `trace`, `commits`, `outputs` |
//!
//! Besides, `waits` applies the limits, and `crate::activity` says what must resume after the faults.

mod commits;
mod findings;
mod index;
mod outputs;
mod queues;
mod reads;
mod retries;
#[cfg(test)]
mod tests;
mod topics;
mod trace;
mod translation;
mod verdict;
mod waits;
mod writes;

use std::collections::{BTreeMap, BTreeSet};

use self::findings::Findings;
use self::index::{IndexedHistory, PartitionEvents};
use self::outputs::OutputChecker;
use self::reads::Consumption;
use crate::activity::{Activity, Stopped};
use crate::event::{Event, FindingKind, History};

pub use topics::{ReadSummary, TopicSummary, WriteSummary};
pub use verdict::{ClientSideCause, Evidence, Finding, LatencyPercentiles, Occasion, Verdict};
pub use waits::{RecordWait, Waits};

pub fn check(history: &History) -> Verdict {
    check_and_measure(history).0
}

/// Also returns how long each record waited.
pub fn check_and_measure(history: &History) -> (Verdict, Waits) {
    let history = IndexedHistory::of(history);
    let (mut findings, mut waits) = (Findings::new(&history), Waits::default());
    let (mut consumptions, mut unread, mut latencies) = (Vec::new(), None, Vec::new());
    for (partition, PartitionEvents { entries, log }) in &history.partitions {
        let moves_records = |it: &Event| {
            matches!(
                it,
                Event::Produce(_) | Event::Fetch { .. } | Event::Share(_) | Event::Input { .. }
            )
        };
        if let Some(log) = log {
            let consumption = Consumption::of(&history, entries, log);
            consumption.check(entries, &mut findings);
            waits.measure_reads(&history, &consumption, &mut findings);
            consumptions.push(consumption);
        } else if entries.iter().any(|it| moves_records(&it.event)) {
            unread = Some(format!("{partition} was not read back"));
        }
    }
    let redeliveries = queues::check(&history, &mut findings);
    let sources =
        Vec::from_iter(consumptions.iter().filter(|it| history.is_input(&it.log.partition.0)));
    let under_way = &commits::tokens_under_way(&history, &consumptions);
    let has_finished =
        findings.verdict.incomplete.is_empty() && unread.is_none() && history.stopped.is_empty();
    let (mut traces, mut doubts) = (BTreeMap::new(), BTreeSet::new());
    for topic in BTreeSet::from_iter(history.partitions.keys().map(|it| it.0.as_str())) {
        let attempts = history.attempts.get(topic).map_or(&[][..], Vec::as_slice);
        if attempts.iter().any(|it| history.log(&it.batch.partition).is_none()) {
            continue;
        }
        let (writes, doubt) = retries::merge(&history, topic, attempts);
        let copies = writes::check(&history, topic, &writes, &mut findings);
        latencies.extend(waits.measure_writes(&history, topic, &writes, &mut findings));
        let checker =
            OutputChecker { history: &history, topic, copies: &copies, under_way, has_finished };
        // Tokens decide what equal contents cannot.
        let (counts, is_judged) =
            check_outputs(&checker, &sources, &mut findings).unwrap_or_default();
        traces.insert(topic, (counts, is_judged));
        if let Some((kind, doubt)) = doubt.filter(|_| !is_judged) {
            doubts.insert(topic);
            if ![FindingKind::Duplicated, kind].iter().any(|it| history.expected.allows(*it, topic))
            {
                findings.mark_incomplete(format!("{topic} may have duplicates: {doubt}"));
            }
        }
    }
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
    for (topic, summary) in &mut verdict.topics {
        let Some(written) = &mut summary.written else { continue };
        (written.outputs, written.traced) = traces.remove(&**topic).unwrap_or_default();
        written.may_duplicate = doubts.contains(&**topic);
    }
    verdict.exits = history
        .entries
        .iter()
        .filter(|it| matches!(it.event, Event::Stop { exited: true, .. }))
        .count();
    for (topic, counts) in redeliveries {
        let read = verdict.topics.get_mut(topic).and_then(|it| it.read.as_mut());
        read.into_iter().for_each(|it| it.redeliveries = Some(counts.clone()));
    }
    (verdict, waits)
}

/// Returns the number of outputs of each input, and whether all of those numbers were judged.
fn check_outputs<'a>(
    checker: &OutputChecker<'_, '_, 'a>,
    sources: &[&Consumption<'a>],
    findings: &mut Findings<'_, 'a>,
) -> Option<(Vec<i32>, bool)> {
    let OutputChecker { history, topic, under_way, has_finished, .. } = *checker;
    if sources.is_empty() || history.is_input(topic) {
        return None;
    }
    let is_whole = history
        .logs_of(topic)
        .all(|it| it.start == 0 && (!it.compacted || history.is_output(topic)));
    let Some(inputs) = is_whole.then(|| trace::trace(history, sources, topic, under_way)).flatten()
    else {
        if has_finished && history.is_output(topic) {
            findings.mark_incomplete(match is_whole {
                true => format!(
                    "the records in {topic} have neither the key nor the token of one input each"
                ),
                false => format!("{topic} has deleted records, so the output cannot be checked"),
            });
        }
        return None;
    };
    let counts = trace::count_outputs(&inputs);
    let is_judged = checker.check(&inputs, &counts, findings);
    Some((counts, is_judged))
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
