//! Translates what the application meant to produce to a topic into sends, and explains the anomalies
//! that the checker finds in them.
//!
//! A retry may go to another partition, so the partitions of a topic form one log, end to end. A
//! record's value is the index of its intended write.

use std::collections::HashMap;

use history::OperationOutcome;

use super::ClientSideCause;
use super::findings::Findings;
use super::index::{Attempt, IndexedHistory};
use super::retries::IntendedWrite;
use super::translation::{Translation, indexes};
use crate::event::{
    Digest, Event, FindingKind, ReadBackLog, StoredRecord, TimedEvent, TransactionState,
};
use crate::narration::describe_outcome;

/// How long a failed record must have gone without a retry when the application is stopped.
const ABANDONED_AFTER_US: u64 = 2_000_000;

/// A committed record of the topic.
pub(super) struct StoredCopy<'h, 'a> {
    pub log: &'a ReadBackLog,
    pub record: &'a StoredRecord,
    /// The attempt that has stored it, as far as that can be told.
    pub attempt: Option<&'h Attempt<'a>>,
    write: Option<usize>,
}

pub(super) fn check<'h, 'a>(
    history: &IndexedHistory<'a>,
    topic: &str,
    writes: &[IntendedWrite<'h, 'a>],
    findings: &mut Findings<'_, 'a>,
) -> Vec<StoredCopy<'h, 'a>> {
    let acknowledged =
        writes.iter().filter(|it| it.acknowledged.is_some() || it.first.batch.acks == 0).count();
    findings.verdict.acknowledged += acknowledged as u64;
    findings.verdict.unacknowledged += (writes.len() - acknowledged) as u64;
    let (copies, contents) =
        (match_copies(history, topic, writes), history.committed_copies(topic));
    let (mut translation, mut streams) = (Translation::new(), HashMap::new());
    let mut predecessors = HashMap::new();
    for (index, write) in writes.iter().enumerate() {
        // The order of two records is known only if both were first sent on one connection, to the
        // partition and in the transaction in which they ended.
        let first = write.first.batch;
        let is_ordered = contents.get(&write.digest) == Some(&1)
            && write.acknowledged.is_some_and(|(it, _)| {
                it.batch.partition == first.partition
                    && (!first.transactional || it.transaction == write.first.transaction)
            });
        let mut process = index;
        if is_ordered {
            let stream = streams.entry((first.connection, first.partition.1)).or_insert([index; 2]);
            predecessors.insert(index, std::mem::replace(&mut stream[1], index));
            process = stream[0];
        }
        let is_owed = must_be_stored(history, write, contents.contains_key(&write.digest));
        let outcome = if is_owed { OperationOutcome::Ok } else { OperationOutcome::Info };
        translation.send(process as u32, outcome, index as u64);
    }
    // A history of another program may not say how its batches are numbered.
    let sequence = |it: &StoredCopy<'_, '_>| match it.log.batches.is_empty() {
        true => it.attempt?.batch.producer,
        false => it.log.sequence_at(it.record.offset),
    };
    translation
        .sequences((0..).zip(&copies).filter_map(|(at, it)| Some((at, sequence(it)?))).collect());
    let value =
        |at: i64, it: &StoredCopy<'_, '_>| it.write.unwrap_or(writes.len() + at as usize) as u64;
    let verdict =
        translation.check((0..).zip(&copies).map(|(at, it)| (at, value(at, it))).collect());

    if verdict.phantom.count > 0 && !history.is_input(topic) {
        findings.mark_incomplete(format!("records in the topic {topic} bypassed the proxy"));
    }
    let mut report = |kind, cause, index: usize, what: String, other: Option<&'a TimedEvent>| {
        let IntendedWrite { first, last, .. } = writes[index];
        let events = [first.entry, last.entry].into_iter().chain(other);
        findings.count(kind, cause, topic, || (example_of(history, first, what), events.collect()));
    };
    for index in indexes(&verdict.lost) {
        let write = &writes[index];
        let (kind, cause, what) = explain_loss(history, write);
        let moved = history.leader_change_after(write.last.batch);
        report(kind, cause, index, what, moved.filter(|_| kind == FindingKind::Lost));
    }
    let without_idempotence = |index: usize| {
        writes[index].first.batch.producer.is_none().then_some(ClientSideCause::NoIdempotence)
    };
    let duplicated = indexes(&verdict.duplicated).map(|it| (it, without_idempotence(it)));
    let resent = indexes(&verdict.resent).map(|it| (it, Some(ClientSideCause::NewSequence)));
    for (index, cause) in duplicated.chain(resent) {
        report(
            FindingKind::Duplicated,
            cause,
            index,
            "a record that was retried is stored twice".into(),
            None,
        );
    }
    for index in indexes(&verdict.reordered) {
        let earlier = predecessors[&index];
        let cause = without_idempotence(earlier).filter(|_| writes[earlier].is_retried());
        let [one, other] = [earlier, index].map(|it| writes[it].acknowledged.map_or(0, |it| it.1));
        let what = format!("offset {one} was sent before offset {other}");
        report(FindingKind::Reordered, cause, earlier, what, Some(writes[index].last.entry));
    }
    copies
}

/// Finds the write of each committed record: by its acknowledged offset, and otherwise by content.
fn match_copies<'h, 'a>(
    history: &IndexedHistory<'a>,
    topic: &str,
    writes: &[IntendedWrite<'h, 'a>],
) -> Vec<StoredCopy<'h, 'a>> {
    let stored = history.logs_of(topic).flat_map(|log| log.committed().map(move |it| (log, it)));
    let mut copies = Vec::from_iter(stored.map(|(log, record)| StoredCopy {
        log,
        record,
        attempt: None,
        write: None,
    }));
    let (mut unplaced, mut retried) = (HashMap::<Digest, Vec<usize>>::new(), HashMap::new());
    // Of two writes that were acknowledged at one offset, the older is the one that is lost.
    for (index, write) in writes.iter().enumerate().rev() {
        let at = write.acknowledged.and_then(|(attempt, offset)| {
            let place = |it: &StoredCopy<'_, '_>| (it.log.partition.1, it.record.offset);
            copies.binary_search_by_key(&(attempt.batch.partition.1, offset), place).ok()
        });
        match at.map(|it| &mut copies[it]) {
            Some(copy) if copy.write.is_none() && copy.record.digest == write.digest => {
                (copy.write, copy.attempt) = (Some(index), write.acknowledged.map(|it| it.0))
            }
            _ if write.acknowledged.is_none() || write.is_retried() => {
                unplaced.entry(write.digest).or_default().push(index)
            }
            _ => {}
        }
        retried.extend(write.is_retried().then_some((write.digest, index)));
    }
    for copy in copies.iter_mut().filter(|it| it.write.is_none()) {
        let digest = &copy.record.digest;
        copy.write = unplaced.get_mut(digest).and_then(Vec::pop).or(retried.get(digest).copied());
        copy.attempt = copy.write.map(|it| writes[it].first);
    }
    copies
}

/// Whether the application has gone on as if a record was stored, and neither retention nor
/// compaction explains its absence.
fn must_be_stored(
    history: &IndexedHistory<'_>,
    write: &IntendedWrite<'_, '_>,
    is_content_stored: bool,
) -> bool {
    let attempt = write.acknowledged.map_or(write.last, |it| it.0);
    let Some(log) = history.log(&attempt.batch.partition) else { return false };
    match write.acknowledged.map(|it| (it.1, log.record_at(it.1))) {
        Some((_, Some(it)))
            if it.digest == write.digest && it.state != TransactionState::Committed =>
        {
            it.state == TransactionState::Aborted && attempt.is_committed
        }
        Some((offset, stored)) => {
            stored.is_some() || offset >= log.end || offset >= log.start && !log.compacted
        }
        None => {
            !write.is_in_doubt
                && (log.start == 0 && !log.compacted || attempt.batch.error_code.is_some())
                && (attempt.batch.acks == 0 || was_given_up(history, attempt, is_content_stored))
        }
    }
}

/// Whether the application outlived a failed attempt on a healthy cluster. An aborted transaction
/// withdraws its records, and so does a crash before the application had moved on.
fn was_given_up(
    history: &IndexedHistory<'_>,
    attempt: &Attempt<'_>,
    is_content_stored: bool,
) -> bool {
    let after_us = attempt.entry.at_us.saturating_add(ABANDONED_AFTER_US);
    let has_moved_on = || {
        let attempts = &history.attempts[&*attempt.batch.partition.0];
        let mut later =
            attempts[attempts.partition_point(|it| it.batch.sent_us < after_us)..].iter();
        later.any(|it| {
            (it.process, &it.batch.partition) == (attempt.process, &attempt.batch.partition)
                && it.batch.offset.is_some()
        })
    };
    (!attempt.batch.transactional || attempt.is_committed)
        && match history.has_successor(attempt.process) {
            false => {
                (history.recovered_us.is_some() || !history.has_starts)
                    && after_us <= history.end_us()
            }
            true => !is_content_stored && has_moved_on(),
        }
}

fn explain_loss(
    history: &IndexedHistory<'_>,
    write: &IntendedWrite<'_, '_>,
) -> (FindingKind, Option<ClientSideCause>, String) {
    let batch = write.acknowledged.map_or(write.last, |it| it.0).batch;
    let (broker, acks) = (batch.broker, batch.acks);
    match write.acknowledged {
        Some((_, offset)) => {
            // Waiting for the followers would have helped only if one of them took over.
            let leaders = &history.partitions[&batch.partition].entries;
            let is_unwatched = !leaders.iter().any(|it| matches!(it.event, Event::Leader { .. }));
            let is_weak =
                acks >= 0 && (is_unwatched || history.leader_change_after(batch).is_some());
            let what = format!(
                "broker {broker} acknowledged offset {offset} with acks={acks}, but the record is gone"
            );
            (FindingKind::Lost, is_weak.then_some(ClientSideCause::WeakAcks), what)
        }
        None if acks == 0 => {
            let what = format!("a record sent to broker {broker} with acks=0 is not in the log");
            (FindingKind::Lost, Some(ClientSideCause::WeakAcks), what)
        }
        None => {
            let what =
                format!("the last attempt, to broker {broker}, got {}", describe_outcome(batch));
            (FindingKind::Abandoned, Some(ClientSideCause::NoRetry), what)
        }
    }
}

/// Begins an example with the partition and the client of an attempt.
pub(super) fn example_of(
    history: &IndexedHistory<'_>,
    attempt: &Attempt<'_>,
    what: String,
) -> String {
    let client = history.clients.id(&attempt.entry.event).unwrap_or_default();
    format!("{}, client {client:?}: {what}", attempt.batch.partition)
}
