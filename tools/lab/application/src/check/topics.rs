//! Summarizes how the application used each topic: its settings as the wire shows them, and its
//! longest stalls.

use std::collections::{BTreeMap, BTreeSet};

use history::queue::RedeliveryCause;
use serde::{Deserialize, Serialize};

use super::index::IndexedHistory;
use super::waits::{RecordWait, Waits};
use crate::Library;
use crate::activity::Activity;
use crate::event::Event;

/// A producer must write to a topic for at least this long before its send interval is reported.
const PERIODIC_US: u64 = 2_000_000;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TopicSummary {
    /// The client library, if it was recognized.
    pub library: Option<Library>,
    /// When the application first used the topic, relative to the first fault.
    pub first_used_ms: f64,
    pub written: Option<WriteSummary>,
    pub read: Option<ReadSummary>,
}

/// The weakest settings with which any batch was produced to a topic.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WriteSummary {
    /// 0, 1, or -1 for `all`.
    pub acks: i16,
    pub idempotent: bool,
    pub transactional: bool,
    /// Whether the writes were going on at the first fault, or went on after it.
    pub recurring: bool,
    /// The longest time between two writes. `None` if all were one burst.
    pub period_ms: Option<f64>,
    /// The longest wait of a record, or the longest unusual time without a write.
    pub stall_ms: f64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ReadSummary {
    pub groups: BTreeSet<String>,
    /// The longest time until the next offset commit outside a transaction. `None` without any.
    pub commit_interval_ms: Option<f64>,
    pub commits_in_transaction: bool,
    /// Whether the reads were going on at the first fault, and so had to resume.
    pub recurring: bool,
    /// The longest time from the acknowledgement of a record until it was fetched.
    pub stall_ms: f64,
    /// If a share group reads the topic, the number of redeliveries for each cause.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redeliveries: Option<BTreeMap<RedeliveryCause, u64>>,
}

pub(super) fn summarize(
    history: &IndexedHistory<'_>,
    waits: &Waits,
) -> BTreeMap<String, TopicSummary> {
    let names = BTreeSet::from_iter(history.partitions.keys().map(|it| &it.0));
    let summaries = names.into_iter().filter_map(|topic| {
        let entries = || history.partitions_of(topic).flat_map(|it| &it.entries);
        let requests = || {
            entries()
                .filter(|it| matches!(it.event, Event::Produce(_)) || it.event.received().is_some())
        };
        let first_us = requests().map(|it| it.at_us).min()?;
        let summary = TopicSummary {
            library: requests().find_map(|it| history.clients.library(&it.event)),
            first_used_ms: (first_us as f64 - history.first_fault_us.unwrap_or(0) as f64) / 1000.0,
            written: summarize_writes(
                history,
                topic,
                waits.writes.get(topic).map_or(&[], Vec::as_slice),
            ),
            read: summarize_reads(
                history,
                topic,
                waits.reads.get(topic).map_or(&[], Vec::as_slice),
            ),
        };
        Some((topic.clone(), summary))
    });
    summaries.collect()
}

fn longest_wait_us(history: &IndexedHistory<'_>, waits: impl Iterator<Item = (u64, u64)>) -> u64 {
    waits
        .filter_map(|(from_us, to_us)| history.duration_after_first_fault_us(from_us, to_us))
        .max()
        .unwrap_or(0)
}

fn summarize_writes(
    history: &IndexedHistory<'_>,
    topic: &str,
    waits: &[RecordWait],
) -> Option<WriteSummary> {
    let batches = history.attempts.get(topic)?.iter().map(|it| it.batch);
    let activity = Activity::Writing(topic.to_owned());
    let recurring = history.activities.is_owed(&activity);
    let mut times = Vec::from_iter(waits.iter().map(|it| it.to_us));
    times.sort_unstable();
    let is_burst =
        times.first().zip(times.last()).is_none_or(|(first, last)| last - first < PERIODIC_US);
    let period_us = times.windows(2).map(|it| it[1] - it[0]).max().filter(|_| !is_burst);
    // Writes that began just before the fault recur too, if they went on long after it.
    let outlasts_fault =
        times.last().zip(history.first_fault_us).is_some_and(|(last, fault)| *last > fault);
    times.retain(|_| recurring);
    let silences = times.windows(2).map(|it| (it[0].max(history.started_us(it[1])), it[1]));
    let usual_us = history.activities.rhythm(&activity).map_or(0, |it| it.longest_gap_us);
    let silence_us = longest_wait_us(history, silences).saturating_sub(usual_us);
    let wait_us = longest_wait_us(history, waits.iter().map(|it| (it.from_us, it.to_us)));
    Some(WriteSummary {
        acks: batches.clone().map(|it| it.acks).filter(|it| *it >= 0).min().unwrap_or(-1),
        idempotent: batches.clone().all(|it| it.producer.is_some()),
        transactional: batches.clone().all(|it| it.transactional),
        recurring: recurring || period_us.is_some() && outlasts_fault,
        period_ms: period_us.map(|it| it as f64 / 1000.0),
        stall_ms: wait_us.max(silence_us) as f64 / 1000.0,
    })
}

fn summarize_reads(
    history: &IndexedHistory<'_>,
    topic: &str,
    waits: &[RecordWait],
) -> Option<ReadSummary> {
    let entries = || history.partitions_of(topic).flat_map(|it| &it.entries);
    let first_us = entries().filter(|it| it.event.received().is_some()).map(|it| it.at_us).min()?;
    let commits = |wanted: bool| {
        entries().filter(move |it| matches!(it.event, Event::Commit { transactional, .. } if transactional == wanted))
    };
    let mut times = Vec::from_iter(commits(false).map(|it| it.at_us).chain([first_us]));
    times.sort_unstable();
    Some(ReadSummary {
        groups: history.activities.groups_of(topic).cloned().collect(),
        commit_interval_ms: times
            .windows(2)
            .map(|it| it[1] - it[0])
            .max()
            .map(|it| it as f64 / 1000.0),
        commits_in_transaction: commits(true).next().is_some(),
        recurring: history.activities.is_owed(&Activity::Reading(topic.to_owned())),
        stall_ms: longest_wait_us(history, waits.iter().map(|it| (it.from_us, it.to_us))) as f64
            / 1000.0,
        redeliveries: None,
    })
}
