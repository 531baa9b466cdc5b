//! Measures how long records waited to be acknowledged or fetched, and reports the slow writes.

use std::collections::BTreeMap;

use super::ClientSideCause;
use super::findings::Findings;
use super::index::{Attempt, IndexedHistory};
use super::retries::IntendedWrite;
use super::writes::example_of;
use crate::event::{FindingKind, TimedEvent};

/// How long a Produce request must wait on a former leader before a write stall is attributed to
/// the producer's request timeout.
const STALE_WAIT_MIN_US: u64 = 1_000_000;
/// How far a timestamp may lie from the time of sending, without a fault, if it is that of creation.
const TIMESTAMP_AGE_MAX_US: u64 = 1_000_000;

/// The time for which one record waited, in microseconds since the recording began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordWait {
    pub partition: i32,
    pub from_us: u64,
    pub to_us: u64,
}

/// The waits of each topic's records.
#[derive(Debug, Default)]
pub struct Waits {
    /// From a record's creation to its acknowledgement.
    pub writes: BTreeMap<String, Vec<RecordWait>>,
    /// From a record's acknowledgement until the application fetched it.
    pub reads: BTreeMap<String, Vec<RecordWait>>,
}

impl Waits {
    /// Returns the latencies of the records that were acknowledged after the first fault.
    pub(super) fn measure_writes<'a>(
        &mut self,
        history: &IndexedHistory<'a>,
        topic: &str,
        writes: &[IntendedWrite<'_, 'a>],
        findings: &mut Findings<'_, 'a>,
    ) -> Vec<u64> {
        let created_us = |it: &IntendedWrite<'_, '_>| {
            let created_ms =
                u64::try_from(it.timestamp.saturating_sub(history.expected.start_unix_ms));
            created_ms.unwrap_or(u64::MAX).saturating_mul(1000)
        };
        // A disconnected producer buffers records, and only their timestamps show that wait. They are
        // believed if they followed the clock before the fault.
        let last_calm =
            writes.iter().rfind(|it| Some(it.first.batch.sent_us) < history.first_fault_us);
        let follows_clock = last_calm.is_some_and(|it| {
            created_us(it).abs_diff(it.first.batch.sent_us) <= TIMESTAMP_AGE_MAX_US
        });
        let (stale, mut latencies) = (waits_on_former_leader(history, topic), Vec::new());
        let waits = self.writes.entry(topic.to_owned()).or_default();
        for write in writes {
            let (batch, to_us) = (write.first.batch, write.last.entry.at_us);
            let earliest_us =
                if follows_clock { history.started_us(batch.sent_us) } else { batch.sent_us };
            let from_us = created_us(write).clamp(earliest_us, batch.sent_us);
            if write.acknowledged.is_some() || batch.acks == 0 {
                waits.push(RecordWait { partition: batch.partition.1, from_us, to_us });
            }
            let Some(wait_us) = history.duration_after_first_fault_us(from_us, to_us) else {
                continue;
            };
            latencies.extend(write.acknowledged.map(|_| wait_us));
            let limit = history.expected.write_gap_ms.filter(|it| wait_us > u64::from(*it) * 1000);
            let Some(limit) = limit else { continue };
            let stale =
                stale.iter().find(|(moved, it)| moved.at_us < to_us && it.entry.at_us > from_us);
            let cause = stale.map(|_| ClientSideCause::LongRequestTimeout);
            findings.count(FindingKind::SlowWrite, cause, topic, || {
                let what =
                    format!("a record waited {} ms, and the limit is {limit} ms", wait_us / 1000);
                let waited = stale.into_iter().flat_map(|(moved, it)| [*moved, it.entry]);
                let events = [write.first.entry, write.last.entry].into_iter().chain(waited);
                (example_of(history, write.first, what), events.collect())
            });
        }
        latencies
    }
}

/// For each leader change, the Produce request that kept waiting longest on the former leader.
fn waits_on_former_leader<'h, 'a>(
    history: &'h IndexedHistory<'a>,
    topic: &str,
) -> Vec<(&'a TimedEvent, &'h Attempt<'a>)> {
    let mut waits = BTreeMap::new();
    let slow = history.attempts[topic]
        .iter()
        .filter(|it| it.entry.at_us.saturating_sub(it.batch.sent_us) >= STALE_WAIT_MIN_US);
    for attempt in slow {
        let moved = history.leader_change_after(attempt.batch);
        if let Some(moved) =
            moved.filter(|it| attempt.entry.at_us.saturating_sub(it.at_us) >= STALE_WAIT_MIN_US)
        {
            let longest = waits.entry(moved.at_us).or_insert((moved, attempt));
            if longest.1.entry.at_us < attempt.entry.at_us {
                longest.1 = attempt;
            }
        }
    }
    waits.into_values().collect()
}
