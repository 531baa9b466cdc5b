//! Compares what the application produced to a partition with the partition's log.
//!
//! An application may deliberately produce identical records. A record therefore counts as a retry
//! only if an earlier attempt with the same content and timestamp was not acknowledged.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};

use super::{ClientSideCause, FindingKind, IndexedHistory, Verdict};
use crate::event::{Digest, Event, ProducedBatch, ReadBackLog, TimedEvent, TransactionState};

/// How long a Produce request must wait on a former leader before a write stall is attributed to
/// the producer's request timeout.
const STALE_WAIT_MIN_US: u64 = 1_000_000;

/// One attempt to produce a batch: the time at which its outcome became known, in microseconds, and
/// the batch.
type ProduceAttempt<'a> = (u64, &'a ProducedBatch);

/// One record that the application meant to produce, with all its retries.
struct IntendedWrite<'a> {
    digest: Digest,
    timestamp: i64,
    first: &'a ProducedBatch,
    last: ProduceAttempt<'a>,
    offset: Option<i64>,
}

impl IntendedWrite<'_> {
    fn is_retried(&self) -> bool {
        !std::ptr::eq(self.first, self.last.1)
    }
}

/// Checks the application's writes to one partition. Returns the latencies of the records that were
/// acknowledged after the first fault.
pub(super) fn check(
    evidence: &IndexedHistory<'_>,
    entries: &[&TimedEvent],
    log: &ReadBackLog,
    verdict: &mut Verdict,
) -> Vec<u64> {
    let mut attempts = Vec::from_iter(entries.iter().filter_map(|entry| match &entry.event {
        Event::Produce(batch) => Some((entry.at_us, batch)),
        _ => None,
    }));
    attempts.sort_by_key(|(_, batch)| batch.sent_us);
    let writes = merge_retries(&attempts);
    let acknowledged = writes.iter().filter(|it| it.offset.is_some() || it.first.acks == 0).count();
    verdict.acknowledged += acknowledged as u64;
    verdict.unacknowledged += (writes.len() - acknowledged) as u64;
    let mut copies: HashMap<Digest, usize> = HashMap::new();
    log.committed().for_each(|it| *copies.entry(it.digest).or_default() += 1);
    let mut checker = WriteChecker { evidence, log, writes: &writes, verdict };
    checker.report_unaccounted_records();
    checker.report_reordered_records(&copies);
    checker.report_lost_records(copies);
    checker.collect_latencies_and_report_slow(&waits_on_former_leader(entries, &attempts))
}

fn merge_retries<'a>(attempts: &[ProduceAttempt<'a>]) -> Vec<IntendedWrite<'a>> {
    let mut writes: Vec<IntendedWrite<'a>> = Vec::new();
    let mut unacknowledged: HashMap<(Digest, i64), VecDeque<usize>> = HashMap::new();
    let mut acknowledged_sequences = HashSet::new();
    for &(at_us, batch) in attempts {
        // Ignore a resend of a batch that the proxy already saw acknowledged. The client resends
        // such a batch if it times out just as the response arrives.
        if acknowledged_sequences.contains(&batch.producer) {
            continue;
        }
        if batch.offset.is_some() && batch.producer.is_some() {
            acknowledged_sequences.insert(batch.producer);
        }
        for (delta, &(digest, timestamp)) in (0..).zip(&batch.records) {
            let (last, offset) = ((at_us, batch), batch.offset.map(|it| it.saturating_add(delta)));
            let retried = unacknowledged.get_mut(&(digest, timestamp)).and_then(|earlier| {
                let (failed_us, failed) = writes[*earlier.front()?].last;
                let has_ended = failed_us < batch.sent_us || failed.connection != batch.connection;
                has_ended.then(|| earlier.pop_front())?
            });
            match retried {
                Some(index) => (writes[index].last, writes[index].offset) = (last, offset),
                None => {
                    writes.push(IntendedWrite { digest, timestamp, first: batch, last, offset })
                }
            }
            if offset.is_none() && batch.acks != 0 {
                unacknowledged
                    .entry((digest, timestamp))
                    .or_default()
                    .push_back(retried.unwrap_or(writes.len() - 1));
            }
        }
    }
    writes
}

/// Finds the periods in which a Produce request kept waiting on a former leader. Maps each start
/// time to its end time.
fn waits_on_former_leader(
    entries: &[&TimedEvent],
    attempts: &[ProduceAttempt<'_>],
) -> BTreeMap<u64, u64> {
    let leaders = Vec::from_iter(entries.iter().filter_map(|entry| match entry.event {
        Event::Leader { broker, .. } => Some((entry.at_us, broker)),
        _ => None,
    }));
    let mut waits = BTreeMap::new();
    for (ended_us, batch) in attempts {
        let moved = leaders
            .iter()
            .find(|(at_us, broker)| *at_us >= batch.sent_us && *broker != batch.broker);
        if let Some((moved_us, _)) =
            moved.filter(|it| ended_us.saturating_sub(it.0) >= STALE_WAIT_MIN_US)
        {
            waits.insert(*moved_us, *ended_us);
        }
    }
    waits
}

struct WriteChecker<'a> {
    evidence: &'a IndexedHistory<'a>,
    log: &'a ReadBackLog,
    writes: &'a [IntendedWrite<'a>],
    verdict: &'a mut Verdict,
}

impl WriteChecker<'_> {
    fn record_finding(
        &mut self,
        kind: FindingKind,
        cause: Option<ClientSideCause>,
        write: &IntendedWrite<'_>,
        what: impl FnOnce() -> String,
    ) {
        self.verdict.count_finding(kind, cause, || {
            let client = self.evidence.client_ids.get(&write.first.connection).unwrap_or(&"");
            format!("{}, client {client:?}: {}", self.log.partition, what())
        });
    }

    fn report_lost_records(&mut self, mut copies: HashMap<Digest, usize>) {
        let (log, mut claimed) = (self.log, HashSet::new());
        // Iterate from the newest write to the oldest, so that if two writes were acknowledged at
        // the same offset, the older one is reported as lost.
        for write in self.writes.iter().rev() {
            let (at_us, batch) = write.last;
            let is_lost = match write.offset.map(|offset| (offset, log.record_at(offset))) {
                Some((offset, Some(stored))) => {
                    stored.digest != write.digest
                        || !claimed.insert(offset)
                        || stored.state == TransactionState::Aborted
                            && self.was_committed(at_us, batch)
                }
                Some((offset, None)) => offset >= log.end || offset >= log.start && !log.compacted,
                None if batch.acks == 0 && log.start == 0 && !log.compacted => {
                    let left = copies.entry(write.digest).or_default();
                    std::mem::replace(left, left.saturating_sub(1)) == 0
                }
                None => false,
            };
            if is_lost {
                let ProducedBatch { broker, acks, .. } = batch;
                self.record_finding(FindingKind::Lost, (*acks >= 0).then_some(ClientSideCause::WeakAcks), write, || match write.offset {
                    Some(offset) => format!("broker {broker} acknowledged offset {offset} with acks={acks}, but the record is gone"),
                    None => format!("a record sent to broker {broker} with acks=0 is not in the log"),
                });
            }
        }
    }

    /// Whether the coordinator acknowledged the commit of a batch's transaction.
    fn was_committed(&self, at_us: u64, batch: &ProducedBatch) -> bool {
        let Some((id, epoch, _)) = batch.producer else { return false };
        let mut ends =
            self.evidence.transaction_ends.range((id, epoch, at_us)..=(id, epoch, u64::MAX));
        ends.next().is_some_and(|(_, committed)| *committed)
    }

    /// Finds records in the log that the application's recorded writes do not account for:
    /// duplicates caused by retries, and records that bypassed the recording proxy.
    fn report_unaccounted_records(&mut self) {
        let mut meant: HashMap<Digest, (usize, Option<&IntendedWrite<'_>>)> = HashMap::new();
        for write in self.writes {
            let (count, retried) = meant.entry(write.digest).or_default();
            *count += 1;
            *retried = retried.or(write.is_retried().then_some(write));
        }
        let mut unseen = 0_u64;
        for stored in self.log.committed() {
            match meant.get_mut(&stored.digest) {
                Some((0, Some(write))) => {
                    let cause =
                        write.first.producer.is_none().then_some(ClientSideCause::NoIdempotence);
                    let example =
                        || format!("offset {} repeats a record that was retried", stored.offset);
                    self.record_finding(FindingKind::Duplicated, cause, write, example);
                }
                Some((0, None)) | None => unseen += 1,
                Some((count, _)) => *count -= 1,
            }
        }
        let partition = &self.log.partition;
        let reason = format!("records in the topic {} bypassed the proxy", partition.0);
        if unseen > 0
            && !self.evidence.is_input(partition)
            && !self.verdict.incomplete.contains(&reason)
        {
            self.verdict.incomplete.push(reason);
        }
    }

    /// Finds records that are stored out of send order. That order is known only among records that
    /// were first sent on the same connection.
    fn report_reordered_records(&mut self, copies: &HashMap<Digest, usize>) {
        let mut lowest_later: HashMap<u64, i64> = HashMap::new();
        for write in self.writes.iter().rev().filter(|it| copies.get(&it.digest) == Some(&1)) {
            let stored = write.offset.and_then(|offset| self.log.record_at(offset));
            let stored = stored
                .filter(|it| it.digest == write.digest && it.state == TransactionState::Committed);
            let Some(offset) = stored.map(|it| it.offset) else { continue };
            let later = lowest_later.entry(write.first.connection).or_insert(offset);
            if offset > *later {
                let cause = (write.is_retried() && write.first.producer.is_none())
                    .then_some(ClientSideCause::NoIdempotence);
                self.record_finding(FindingKind::Reordered, cause, write, || {
                    format!("offset {offset} was sent before offset {later}")
                });
            }
            *later = offset.min(*later);
        }
    }

    fn collect_latencies_and_report_slow(&mut self, stale_waits: &BTreeMap<u64, u64>) -> Vec<u64> {
        let (expected, mut latencies) = (&self.evidence.expected, Vec::new());
        for write in self.writes {
            // Measure the write latency from the record's timestamp if that is earlier than its
            // first send. A disconnected producer buffers records, and the proxy cannot observe
            // that waiting time.
            let created_ms = u64::try_from(write.timestamp.saturating_sub(expected.start_unix_ms));
            let from_us =
                write.first.sent_us.min(created_ms.unwrap_or(u64::MAX).saturating_mul(1000));
            let to_us = write.last.0;
            let Some(wait_us) = self.evidence.duration_after_first_fault_us(from_us, to_us) else {
                continue;
            };
            latencies.extend(write.offset.map(|_| wait_us));
            if let Some(limit) = expected.write_gap_ms.filter(|it| wait_us > u64::from(*it) * 1000)
            {
                let is_stale = stale_waits.range(..to_us).any(|(_, end_us)| *end_us > from_us);
                let example = || {
                    format!("a record waited {} ms, and the limit is {limit} ms", wait_us / 1000)
                };
                self.record_finding(
                    FindingKind::SlowWrite,
                    is_stale.then_some(ClientSideCause::LongRequestTimeout),
                    write,
                    example,
                );
            }
        }
        latencies
    }
}
