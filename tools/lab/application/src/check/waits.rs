//! Measures how long records waited to be acknowledged or fetched, and reports the slow ones.

use std::collections::{BTreeMap, HashMap};

use super::ClientSideCause;
use super::findings::Findings;
use super::index::{Attempt, IndexedHistory};
use super::reads::Consumption;
use super::retries::IntendedWrite;
use super::writes::example_of;
use crate::activity::Activity;
use crate::event::{Event, FindingKind, TimedEvent, TransactionState};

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
    /// From the first attempt that the client could have made to the record's acknowledgement.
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
        if writes.is_empty() {
            return Vec::new();
        }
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
        let due_times = overdue_writes(history, topic, writes);
        let waits = self.writes.entry(topic.to_owned()).or_default();
        for (index, write) in writes.iter().enumerate() {
            let (batch, to_us) = (write.first.batch, write.last.entry.at_us);
            let earliest_us =
                if follows_clock { history.started_us(write.first.process) } else { batch.sent_us };
            let from_us = created_us(write).clamp(earliest_us, batch.sent_us);
            let from_us = due_times.get(&index).map_or(from_us, |it| from_us.min(*it));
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
                let what = format!("a record waited {} ms, more than {limit} ms", wait_us / 1000);
                let waited = stale.into_iter().flat_map(|(moved, it)| [*moved, it.entry]);
                let events = [write.first.entry, write.last.entry].into_iter().chain(waited);
                (example_of(history, write.first, what), events.collect())
            });
        }
        latencies
    }

    pub(super) fn measure_reads<'a>(
        &mut self,
        history: &IndexedHistory<'a>,
        consumption: &Consumption<'a>,
        findings: &mut Findings<'_, 'a>,
    ) {
        let partition = &consumption.log.partition;
        let records = consumption.log.records.iter().zip(&consumption.deliveries);
        // A look at an old record is no wait for it.
        for (stored, delivery) in records
            .filter(|it| consumption.is_followed && it.0.state == TransactionState::Committed)
        {
            let is_ahead = consumption.position.is_some_and(|it| it <= stored.offset);
            let until_us =
                delivery.first.map(|it| it.at_us).or(history.last_stop_us.filter(|_| is_ahead));
            let (Some(acknowledged), Some(to_us)) = (delivery.acknowledged, until_us) else {
                continue;
            };
            // A share group's delivery gap includes the time in which the leader took no records.
            let from_us = match (&acknowledged.event, delivery.first.map(|it| &it.event)) {
                (Event::Input { sent_us: Some(sent_us), .. }, Some(Event::Share(_))) => *sent_us,
                _ => acknowledged.at_us,
            };
            let wait = RecordWait { partition: partition.1, from_us: from_us.min(to_us), to_us };
            self.reads.entry(partition.0.clone()).or_default().push(wait);
            let Some(wait_us) = history.duration_after_first_fault_us(wait.from_us, to_us) else {
                continue;
            };
            let (wait_ms, offset) = (wait_us as f64 / 1000.0, stored.offset);
            findings.verdict.read_gap_ms =
                Some(wait_ms.max(findings.verdict.read_gap_ms.unwrap_or(0.0)));
            if let Some(limit) = history.expected.read_gap_ms.filter(|it| wait_ms > f64::from(*it))
            {
                findings.count(FindingKind::SlowRead, None, &partition.0, || {
                    let example = format!("{partition}: offset {offset} waited {wait_ms:.0} ms, and the limit is {limit} ms");
                    (example, delivery.first.into_iter().chain([acknowledged]).collect())
                });
            }
        }
    }
}

/// The proxy sees no attempt while a client cannot connect. So if a producer that was writing steadily
/// falls silent during the faults, its next write has waited since it was due. Returns those times, by
/// the index of the write.
fn overdue_writes(
    history: &IndexedHistory<'_>,
    topic: &str,
    writes: &[IntendedWrite<'_, '_>],
) -> HashMap<usize, u64> {
    let is_stored =
        |it: &usize| writes[*it].acknowledged.is_some() || writes[*it].last.batch.acks == 0;
    let mut order = Vec::from_iter((0..writes.len()).filter(is_stored));
    order.sort_by_key(|it| writes[*it].last.entry.at_us);
    let (mut previous, mut due) = (BTreeMap::new(), HashMap::new());
    for index in order {
        let Attempt { entry, process, .. } = *writes[index].last;
        let client = history.clients.id(&entry.event).unwrap_or_default();
        for activity in
            [Activity::Writing(topic.into()), Activity::WritingAs(topic.into(), client.into())]
        {
            let usual_us = history.activities.usual_gap_us(&activity);
            if let (Some(last_us), Some(usual_us)) =
                (previous.insert(activity, entry.at_us), usual_us)
                && !history.is_calm(last_us, entry.at_us)
            {
                let due_us = last_us.max(history.started_us(process)).saturating_add(usual_us);
                due.entry(index).and_modify(|it: &mut u64| *it = due_us.min(*it)).or_insert(due_us);
            }
        }
    }
    due
}

/// For each change to a leader that the application could reach, the Produce request that kept waiting
/// longest on the former leader.
fn waits_on_former_leader<'h, 'a>(
    history: &'h IndexedHistory<'a>,
    topic: &str,
) -> Vec<(&'a TimedEvent, &'h Attempt<'a>)> {
    let mut waits = BTreeMap::new();
    let slow = history
        .attempts
        .get(topic)
        .into_iter()
        .flatten()
        .filter(|it| it.entry.at_us.saturating_sub(it.batch.sent_us) >= STALE_WAIT_MIN_US);
    for attempt in slow {
        let moved = history.leader_change_after(attempt.batch);
        let moved = moved.filter(|it| matches!(it.event, Event::Leader { unreachable: false, .. }));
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
