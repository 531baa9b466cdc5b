//! Checks that each input record has exactly one committed output record with the same key.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::ClientSideCause;
use super::findings::Findings;
use super::index::{Attempt, IndexedHistory};
use super::reads::RecordConsumption;
use crate::event::{Digest, Event, FindingKind, TimedEvent, TopicPartition, TransactionState};

/// What the output topic has, by key.
#[derive(Default)]
struct Output<'h, 'a> {
    committed: HashMap<Digest, u32>,
    open: HashSet<Digest>,
    /// The first and the last attempt that was acknowledged.
    attempts: HashMap<Digest, [&'h Attempt<'a>; 2]>,
    is_transactional: bool,
    /// For each process that a fault ended, by restart count: an attempt that it left unacknowledged.
    cut_short: BTreeMap<usize, &'h Attempt<'a>>,
}

impl<'h, 'a> Output<'h, 'a> {
    fn of(history: &'h IndexedHistory<'a>, topic: &str) -> Self {
        let mut output = Self::default();
        for stored in history.logs_of(topic).flat_map(|it| &it.records) {
            match stored.state {
                TransactionState::Committed => {
                    *output.committed.entry(stored.key).or_default() += 1
                }
                TransactionState::Open => drop(output.open.insert(stored.key)),
                TransactionState::Aborted => {}
            }
        }
        for attempt in history.attempts.get(topic).into_iter().flatten() {
            let batch = attempt.batch;
            output.is_transactional |= batch.transactional;
            if history.restarts_at(u64::MAX) > attempt.restarts
                && (batch.offset.is_none() || batch.transactional && !attempt.is_committed)
            {
                output.cut_short.insert(attempt.restarts, attempt);
            }
            let offsets =
                batch.offset.into_iter().flat_map(|it| it..i64::MAX).take(batch.records.len());
            for stored in offsets.filter_map(|it| history.log(&batch.partition)?.record_at(it)) {
                output.attempts.entry(stored.key).or_insert([attempt; 2])[1] = attempt;
            }
        }
        output
    }
}

pub(super) fn check_one_output_per_input<'a>(
    history: &IndexedHistory<'a>,
    deliveries: &BTreeMap<&TopicPartition, Vec<RecordConsumption<'a>>>,
    has_finished: bool,
    findings: &mut Findings<'_, 'a>,
) {
    let (Some(input), Some(topic)) = (&history.expected.input, &history.expected.output) else {
        return;
    };
    if history.partitions_of(topic).any(|it| it.log.is_none()) {
        return;
    }
    if let Some(log) = history.logs_of(topic).find(|it| it.start > 0) {
        let partition = &log.partition;
        return findings.mark_incomplete(format!(
            "{partition} has deleted records, so the output cannot be checked"
        ));
    }
    let output = Output::of(history, topic);
    if output.open.iter().any(|key| !output.committed.contains_key(key)) {
        findings.mark_incomplete(format!("{topic} has records of an open transaction"));
    }
    // What the producer duplicated or lost also shows as duplicate or missing output, and must not be
    // attributed to a second cause.
    let has_duplicates = findings.has(FindingKind::Duplicated, topic);
    let has_losses =
        findings.has(FindingKind::Lost, topic) || findings.has(FindingKind::Abandoned, topic);
    for events in history.partitions_of(input) {
        let Some((log, deliveries)) =
            events.log.and_then(|it| Some((it, deliveries.get(&it.partition)?)))
        else {
            continue;
        };
        let (partition, commits) = (&log.partition, Commits::of(&events.entries));
        // An application may simply drop records. So missing output is blamed on an early commit only
        // if some commit preceded its output, or was made while output was never written.
        let commits_first = log.records.iter().any(|it| {
            let sent_us = output.attempts.get(&it.key).map(|it| it[0].batch.sent_us);
            commits.first_beyond(it.offset).is_some_and(|it| Some(it.at_us) < sent_us)
        });
        let fetches_of = |offset: i64| {
            let has_offset = move |it: &&TimedEvent| matches!(it.event, Event::Fetch { from, to, .. } if (from..to).contains(&offset));
            events.entries.iter().copied().filter(has_offset).take(2)
        };
        for (stored, delivery) in log.records.iter().zip(deliveries) {
            let (offset, fetches) = (stored.offset, delivery.count);
            match output.committed.get(&stored.key) {
                None if has_finished
                    && delivery.passed_by.is_none()
                    && !output.open.contains(&stored.key) =>
                {
                    let commit = commits.first_beyond(offset);
                    let unwritten =
                        commit.and_then(|it| output.cut_short.get(&history.restarts_at(it.at_us)));
                    let is_early =
                        commit.is_some() && !has_losses && (commits_first || unwritten.is_some());
                    let cause = is_early.then_some(ClientSideCause::CommitBeforeProcessing);
                    findings.count(FindingKind::Unprocessed, cause, topic, || {
                        let example = format!(
                            "{partition}: {topic} has no record with the key of offset {offset}"
                        );
                        let stop = history.entries.iter().find(|it| {
                            it.event == Event::Stop
                                && commit.is_some_and(|commit| it.at_us > commit.at_us)
                        });
                        (
                            example,
                            fetches_of(offset)
                                .chain(commit)
                                .chain(unwritten.map(|it| it.entry))
                                .chain(stop.filter(|_| is_early))
                                .collect(),
                        )
                    });
                }
                Some(count @ 2..) if fetches > 1 || !has_duplicates => {
                    let cause =
                        match (fetches > 1, output.is_transactional, commits.has_transactional) {
                            (true, false, _) => Some(ClientSideCause::NoTransaction),
                            (true, true, false) => Some(ClientSideCause::OffsetsOutsideTransaction),
                            _ => None,
                        };
                    findings.count(FindingKind::Reprocessed, cause, topic, || {
                        let example = format!("{partition}: {topic} has {count} records with the key of offset {offset}");
                        let written = output.attempts.get(&stored.key).into_iter().flatten();
                        (example, written.map(|it| it.entry).chain(fetches_of(offset)).collect())
                    });
                }
                _ => {}
            }
        }
    }
    // A failed write did no harm if its input got another output.
    if has_finished && !findings.has(FindingKind::Unprocessed, topic) {
        findings
            .verdict
            .findings
            .retain(|it| it.kind != FindingKind::Abandoned || it.topic != *topic);
    }
}

/// The offset commits of one partition.
#[derive(Default)]
struct Commits<'a> {
    /// Those outside a transaction that advanced the offset, by offset.
    advancing: BTreeMap<i64, &'a TimedEvent>,
    has_transactional: bool,
}

impl<'a> Commits<'a> {
    fn of(entries: &[&'a TimedEvent]) -> Self {
        let mut commits = Self::default();
        for &entry in entries {
            match entry.event {
                Event::Commit { transactional: true, .. } => commits.has_transactional = true,
                Event::Commit { offset, .. }
                    if commits.advancing.range(offset..).next().is_none() =>
                {
                    commits.advancing.insert(offset, entry);
                }
                _ => {}
            }
        }
        commits
    }

    fn first_beyond(&self, offset: i64) -> Option<&'a TimedEvent> {
        self.advancing.range(offset.saturating_add(1)..).next().map(|it| *it.1)
    }
}
