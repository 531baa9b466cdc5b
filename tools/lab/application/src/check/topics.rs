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
use crate::progress::SESSION_TIMEOUT_MS;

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
    /// The longest wait of a record.
    pub stall_ms: f64,
    /// Whether each input was traced to its records in the topic, and their number was checked.
    #[serde(default)]
    pub traced: bool,
    /// How many records each input had, as [`Expectations`](crate::event::Expectations) lists them.
    /// Empty without tokens.
    #[serde(skip)]
    pub outputs: Vec<i32>,
    /// Whether there are equal records, which may be duplicates.
    #[serde(default)]
    pub may_duplicate: bool,
}

impl WriteSummary {
    pub fn has_tokens(&self) -> bool {
        !self.outputs.is_empty()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ReadSummary {
    pub groups: BTreeSet<String>,
    /// The longest time until the next offset commit outside a transaction. `None` without any.
    pub commit_interval_ms: Option<f64>,
    pub commits_in_transaction: bool,
    /// The longest session timeout of the members that subscribe to the topic. `None` without any.
    #[serde(default)]
    pub session_timeout_ms: Option<u32>,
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

fn longest_wait_ms(history: &IndexedHistory<'_>, waits: &[RecordWait]) -> f64 {
    let waits =
        waits.iter().filter_map(|it| history.duration_after_first_fault_us(it.from_us, it.to_us));
    waits.max().unwrap_or(0) as f64 / 1000.0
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
    Some(WriteSummary {
        acks: batches.clone().map(|it| it.acks).filter(|it| *it >= 0).min().unwrap_or(-1),
        idempotent: batches.clone().all(|it| it.producer.is_some()),
        transactional: batches.clone().all(|it| it.transactional),
        recurring: recurring || period_us.is_some() && outlasts_fault,
        period_ms: period_us.map(|it| it as f64 / 1000.0),
        stall_ms: longest_wait_ms(history, waits),
        ..WriteSummary::default()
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
    let sessions = history.entries.iter().filter_map(|it| match &it.event {
        Event::Join { topics, session_timeout_ms, .. } if topics.iter().any(|it| it == topic) => {
            Some(session_timeout_ms.unwrap_or(SESSION_TIMEOUT_MS))
        }
        _ => None,
    });
    Some(ReadSummary {
        groups: history.activities.groups_of(topic).cloned().collect(),
        commit_interval_ms: times
            .windows(2)
            .map(|it| it[1] - it[0])
            .max()
            .map(|it| it as f64 / 1000.0),
        commits_in_transaction: commits(true).next().is_some(),
        recurring: history.activities.is_owed(&Activity::Reading(topic.to_owned())),
        stall_ms: longest_wait_ms(history, waits),
        session_timeout_ms: sessions.max(),
        redeliveries: None,
    })
}
