//! Decides which attempts to produce to a topic carry the same record.
//!
//! Equal sequence numbers prove a retry. Without them, equal content after an attempt that was not
//! acknowledged is a retry, on any partition of the topic. But an application may also mean to send
//! equal records. If it repeats acknowledged content, a retry and a new record look alike, and the
//! verdict is unknown. Timestamps prove nothing, because some libraries set them for each attempt.

use std::collections::{HashMap, HashSet};

use super::index::{Attempt, IndexedHistory};
use crate::event::{Digest, FindingKind, TransactionState};

/// The shortest wait after which a library may time a request out and leave its connection open.
const REQUEST_TIMEOUT_MIN_US: u64 = 1_000_000;

/// One record that the application meant to produce, with all its retries.
pub(super) struct IntendedWrite<'h, 'a> {
    pub digest: Digest,
    pub timestamp: i64,
    pub first: &'h Attempt<'a>,
    pub last: &'h Attempt<'a>,
    /// The last Produce attempt that the broker acknowledged, and the offset that it gave the record.
    pub acknowledged: Option<(&'h Attempt<'a>, i64)>,
    /// Whether a later record with equal content may have been a retry of this one.
    pub is_in_doubt: bool,
}

impl IntendedWrite<'_, '_> {
    pub(super) fn is_retried(&self) -> bool {
        !std::ptr::eq(self.first, self.last)
    }
}

/// When an application sent content again that needed no retry.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Repetition {
    Never,
    OnlyAfterFaults,
    AlsoWithoutFaults,
}

/// Also returns why the topic may have duplicates that its contents do not show, and of which kind.
pub(super) fn merge<'h, 'a>(
    history: &IndexedHistory<'a>,
    topic: &str,
    attempts: &'h [Attempt<'a>],
) -> (Vec<IntendedWrite<'h, 'a>>, Option<(FindingKind, &'static str)>) {
    let (mut writes, repetition) = merge_attempts(history, attempts, Repetition::Never);
    if repetition != Repetition::Never {
        writes = merge_attempts(history, attempts, repetition).0;
        mark_doubts(history, &mut writes);
    }
    let doubt = if writes.iter().any(|it| it.is_in_doubt) {
        let why = "the application sends equal records, so a retry looks like a new record; make \
                   them distinct, or enable idempotence";
        Some((FindingKind::Duplicated, why))
    } else if repetition == Repetition::OnlyAfterFaults {
        let why =
            "the application sent acknowledged records again after a fault, and may have meant to";
        Some((FindingKind::Duplicated, why))
    } else {
        let why = "the application sent stored records again after its restart, and may have meant \
                   to; name its output in application.output, or allow duplicates";
        repeats_after_restart(history, topic, &writes).then_some((FindingKind::Reprocessed, why))
    };
    (writes, doubt)
}

/// Matches by content only if `known` is [`Repetition::Never`]. Also returns the repetition seen.
fn merge_attempts<'h, 'a>(
    history: &IndexedHistory<'a>,
    attempts: &'h [Attempt<'a>],
    known: Repetition,
) -> (Vec<IntendedWrite<'h, 'a>>, Repetition) {
    let (mut writes, mut seen) = (Vec::<IntendedWrite<'h, 'a>>::new(), Repetition::Never);
    let (mut by_content, mut by_sequence) = (HashMap::new(), HashMap::new());
    let mut acknowledged_batches = HashSet::new();
    for attempt in attempts {
        let batch = attempt.batch;
        // A client that times out just as the response arrives sends the batch again, and the broker
        // recognizes it.
        let identity =
            batch.producer.map(|it| (batch.partition.1, it, batch.records.first().map(|it| it.0)));
        if identity.is_some_and(|it| acknowledged_batches.contains(&it)) {
            continue;
        }
        acknowledged_batches.extend(identity.filter(|_| batch.offset.is_some()));
        for (delta, &(digest, timestamp)) in (0..).zip(&batch.records) {
            let sequence = batch.producer.map(|(id, epoch, base)| {
                (batch.partition.1, id, epoch, i64::from(base) + delta, digest)
            });
            let mut retried: Option<usize> = sequence.and_then(|it| by_sequence.remove(&it));
            if retried.is_none()
                && let Some(&index) = by_content.get(&(attempt.process, digest))
            {
                let earlier: &IntendedWrite<'_, '_> = &writes[index];
                if may_be_retried(earlier.last, attempt) {
                    retried = (known == Repetition::Never).then_some(index);
                } else if history.is_calm(earlier.last.batch.sent_us, batch.sent_us) {
                    seen = Repetition::AlsoWithoutFaults;
                } else {
                    seen = seen.max(Repetition::OnlyAfterFaults);
                }
            }
            let index = retried.unwrap_or_else(|| {
                let (first, last) = (attempt, attempt);
                writes.push(IntendedWrite {
                    digest,
                    timestamp,
                    first,
                    last,
                    acknowledged: None,
                    is_in_doubt: false,
                });
                writes.len() - 1
            });
            writes[index].last = attempt;
            match batch.offset {
                Some(base) => {
                    writes[index].acknowledged = Some((attempt, base.saturating_add(delta)))
                }
                None => by_sequence.extend(sequence.map(|it| (it, index))),
            }
            by_content.insert((attempt.process, digest), index);
        }
    }
    (writes, seen)
}

/// Whether the application had reason to send the records of `earlier` again when it sent `later`.
fn may_be_retried(earlier: &Attempt<'_>, later: &Attempt<'_>) -> bool {
    let (batch, sent_us) = (earlier.batch, later.batch.sent_us);
    if batch.acks == 0 || earlier.process != later.process || std::ptr::eq(earlier, later) {
        return false;
    }
    let is_in_flight = sent_us <= earlier.entry.at_us;
    let has_timed_out =
        is_in_flight && sent_us.saturating_sub(batch.sent_us) >= REQUEST_TIMEOUT_MIN_US;
    has_timed_out
        || earlier.has_request_failed
            && (!is_in_flight || batch.connection != later.batch.connection)
        || batch.transactional && !earlier.is_committed && earlier.transaction != later.transaction
}

fn mark_doubts(history: &IndexedHistory<'_>, writes: &mut [IntendedWrite<'_, '_>]) {
    let latest: HashMap<_, _> =
        writes.iter().map(|it| ((it.first.process, it.digest), it.first)).collect();
    for write in writes {
        let stored = write
            .acknowledged
            .and_then(|(it, offset)| history.log(&it.batch.partition)?.record_at(offset));
        // A record of an aborted transaction cannot become a duplicate.
        let is_aborted = stored.is_some_and(|it| it.state == TransactionState::Aborted);
        let later = latest[&(write.first.process, write.digest)];
        write.is_in_doubt = !is_aborted
            && later.batch.sent_us >= write.last.batch.sent_us
            && may_be_retried(write.last, later);
    }
}

/// Whether a restarted application stored records that its predecessor had stored. A greeting, the same
/// record at each start and no other, does not count.
fn repeats_after_restart(
    history: &IndexedHistory<'_>,
    topic: &str,
    writes: &[IntendedWrite<'_, '_>],
) -> bool {
    let Some(first) = writes.first().filter(|_| writes.iter().any(|it| it.first.process > 0))
    else {
        return false;
    };
    if history.logs_of(topic).any(|it| it.compacted) {
        return false;
    }
    let copies = history.committed_copies(topic);
    let (mut senders, mut repeated) = (HashMap::new(), HashSet::new());
    for write in writes.iter().filter(|it| copies.get(&it.digest) > Some(&1)) {
        if *senders.entry(write.digest).or_insert(write.first.process) != write.first.process {
            repeated.insert(write.digest);
        }
    }
    let is_greeting = writes.iter().all(|it| it.digest == first.digest);
    !repeated.is_empty() && !is_greeting
}
