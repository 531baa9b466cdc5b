//! Compares what the application meant to produce to a topic with the topic's logs. Every record
//! ends as stored once and in order, or in a finding.

use std::collections::{HashMap, HashSet};

use super::ClientSideCause;
use super::findings::Findings;
use super::index::{Attempt, IndexedHistory};
use super::retries::IntendedWrite;
use crate::event::{Digest, FindingKind, ProducedBatch, TimedEvent, TransactionState};
use crate::narration::describe_outcome;

/// How long a failed record must have gone without a retry when the application is stopped.
const ABANDONED_AFTER_US: u64 = 2_000_000;

pub(super) fn check<'a>(
    history: &IndexedHistory<'a>,
    topic: &str,
    writes: &[IntendedWrite<'_, 'a>],
    findings: &mut Findings<'_, 'a>,
) {
    let acknowledged =
        writes.iter().filter(|it| it.acknowledged.is_some() || it.first.batch.acks == 0).count();
    findings.verdict.acknowledged += acknowledged as u64;
    findings.verdict.unacknowledged += (writes.len() - acknowledged) as u64;
    let mut copies = history.committed_copies(topic);
    let mut checker = WriteChecker { history, topic, writes, findings };
    checker.report_unaccounted_records();
    checker.report_reordered_records(&copies);
    checker.report_lost_records(&mut copies);
    checker.report_records_without_acknowledgement(copies);
}

/// Reports that a topic has records which neither the lab nor the application's traffic explains.
pub(super) fn report_bypass(
    history: &IndexedHistory<'_>,
    topic: &str,
    findings: &mut Findings<'_, '_>,
) {
    if !history.is_input(topic) {
        findings.mark_incomplete(format!("records in the topic {topic} bypassed the proxy"));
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

struct WriteChecker<'c, 'h, 'f, 'a> {
    history: &'c IndexedHistory<'a>,
    topic: &'c str,
    writes: &'c [IntendedWrite<'h, 'a>],
    findings: &'c mut Findings<'f, 'a>,
}

impl<'a> WriteChecker<'_, '_, '_, 'a> {
    /// `describe` returns the example, and an event to show besides the write's own attempts.
    fn report(
        &mut self,
        kind: FindingKind,
        cause: Option<ClientSideCause>,
        write: &IntendedWrite<'_, 'a>,
        describe: impl FnOnce() -> (String, Option<&'a TimedEvent>),
    ) {
        self.findings.count(kind, cause, self.topic, || {
            let (what, other) = describe();
            let events = [write.first.entry, write.last.entry].into_iter().chain(other);
            (example_of(self.history, write.first, what), events.collect())
        });
    }

    /// Takes the records that were acknowledged and are stored out of `copies`.
    fn report_lost_records(&mut self, copies: &mut HashMap<Digest, usize>) {
        let (history, mut claimed) = (self.history, HashSet::new());
        // Iterate from the newest write to the oldest, so that if two writes were acknowledged at
        // the same offset, the older one is reported as lost.
        for write in self.writes.iter().rev() {
            let Some((attempt, offset)) = write.acknowledged else { continue };
            let Some(log) = history.log(&attempt.batch.partition) else { continue };
            let is_lost = match log.record_at(offset) {
                Some(stored)
                    if stored.digest != write.digest
                        || !claimed.insert((log.partition.1, offset)) =>
                {
                    true
                }
                Some(stored) if stored.state == TransactionState::Committed => {
                    take_copy(copies, write.digest);
                    false
                }
                Some(stored) => stored.state == TransactionState::Aborted && attempt.is_committed,
                None => offset >= log.end || offset >= log.start && !log.compacted,
            };
            if is_lost {
                let ProducedBatch { broker, acks, .. } = attempt.batch;
                self.report(FindingKind::Lost, (*acks >= 0).then_some(ClientSideCause::WeakAcks), write, || {
                    let what = format!("broker {broker} acknowledged offset {offset} with acks={acks}, but the record is gone");
                    (what, history.leader_change_after(attempt.batch))
                });
            }
        }
    }

    /// Finds the records that got no acknowledgement and are not among the remaining `copies`.
    fn report_records_without_acknowledgement(&mut self, mut copies: HashMap<Digest, usize>) {
        let history = self.history;
        for write in self.writes.iter().filter(|it| it.acknowledged.is_none()) {
            let batch = write.last.batch;
            let is_log_whole =
                history.log(&batch.partition).is_some_and(|it| it.start == 0 && !it.compacted);
            if take_copy(&mut copies, write.digest)
                || write.is_in_doubt
                || !is_log_whole && batch.error_code.is_none()
            {
                continue;
            }
            let broker = batch.broker;
            if batch.acks == 0 {
                self.report(FindingKind::Lost, Some(ClientSideCause::WeakAcks), write, || {
                    let what =
                        format!("a record sent to broker {broker} with acks=0 is not in the log");
                    (what, history.leader_change_after(batch))
                });
            } else if self.was_given_up(write.last, copies.contains_key(&write.digest)) {
                self.report(FindingKind::Abandoned, Some(ClientSideCause::NoRetry), write, || {
                    (
                        format!(
                            "the last attempt, to broker {broker}, got {}",
                            describe_outcome(batch)
                        ),
                        None,
                    )
                });
            }
        }
    }

    /// Whether the application outlived a failed attempt on a healthy cluster, and went on as if its
    /// records were stored. An aborted transaction withdraws them, and so does a crash before the
    /// application had moved on.
    fn was_given_up(&self, attempt: &Attempt<'_>, is_content_stored: bool) -> bool {
        let history = self.history;
        let end_us =
            history.last_stop_us.or(history.entries.last().map(|it| it.at_us)).unwrap_or(0);
        let has_moved_on = || {
            let attempts = &history.attempts[self.topic];
            let after_us = attempt.entry.at_us.saturating_add(ABANDONED_AFTER_US);
            let later =
                attempts[attempts.partition_point(|it| it.batch.sent_us < after_us)..].iter();
            let mut later = later.take_while(|it| it.restarts == attempt.restarts);
            later.any(|it| {
                it.batch.partition == attempt.batch.partition && it.batch.offset.is_some()
            })
        };
        (!attempt.batch.transactional || attempt.is_committed)
            && match attempt.restarts == history.restarts_at(end_us) {
                true => {
                    (history.recovered_us.is_some() || !history.has_starts)
                        && end_us.saturating_sub(attempt.entry.at_us) >= ABANDONED_AFTER_US
                }
                false => !is_content_stored && has_moved_on(),
            }
    }

    /// Finds records in the logs that the application's recorded writes do not account for:
    /// duplicates caused by retries, and records that bypassed the recording proxy.
    fn report_unaccounted_records(&mut self) {
        let mut meant: HashMap<Digest, (usize, Option<&IntendedWrite<'_, 'a>>)> = HashMap::new();
        for write in self.writes {
            let (count, retried) = meant.entry(write.digest).or_default();
            *count += 1;
            *retried = retried.or(write.is_retried().then_some(write));
        }
        for log in self.history.logs_of(self.topic) {
            for stored in log.committed() {
                match meant.get_mut(&stored.digest) {
                    Some((0, Some(write))) => {
                        let cause = match (write.first.batch.producer, write.last.batch.producer) {
                            (None, _) => Some(ClientSideCause::NoIdempotence),
                            (first, last) => {
                                (first != last).then_some(ClientSideCause::NewSequence)
                            }
                        };
                        self.report(FindingKind::Duplicated, cause, write, || {
                            (
                                format!(
                                    "offset {} of {} repeats a record that was retried",
                                    stored.offset, log.partition
                                ),
                                None,
                            )
                        });
                    }
                    Some((0, None)) | None => {
                        report_bypass(self.history, self.topic, self.findings)
                    }
                    Some((count, _)) => *count -= 1,
                }
            }
        }
    }

    /// Finds records that are stored out of send order. That order is known only among records that
    /// were first sent on the same connection, to the partition and transaction that they ended in.
    fn report_reordered_records(&mut self, copies: &HashMap<Digest, usize>) {
        let mut lowest_later: HashMap<(u64, i32), (i64, &TimedEvent)> = HashMap::new();
        for write in self.writes.iter().rev().filter(|it| copies.get(&it.digest) == Some(&1)) {
            let (Some((attempt, offset)), first) = (write.acknowledged, write.first.batch) else {
                continue;
            };
            let stored = self.history.log(&first.partition).and_then(|it| it.record_at(offset));
            if stored.is_none_or(|it| {
                it.digest != write.digest || it.state != TransactionState::Committed
            }) || first.transactional && attempt.transaction != write.first.transaction
            {
                continue;
            }
            let lowest = lowest_later
                .entry((first.connection, first.partition.1))
                .or_insert((offset, attempt.entry));
            let (later, entry) = *lowest;
            if offset <= later {
                *lowest = (offset, attempt.entry);
                continue;
            }
            let cause = (write.is_retried() && first.producer.is_none())
                .then_some(ClientSideCause::NoIdempotence);
            self.report(FindingKind::Reordered, cause, write, || {
                (format!("offset {offset} was sent before offset {later}"), Some(entry))
            });
        }
    }
}

/// Returns whether a copy was left.
fn take_copy(copies: &mut HashMap<Digest, usize>, digest: Digest) -> bool {
    copies.get_mut(&digest).is_some_and(|left| std::mem::replace(left, left.saturating_sub(1)) > 0)
}
