//! Keeps events in one ring buffer per [`EventCategory`], so that a flood of one class of events never
//! evicts those of another.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use crate::event::{Event, EventCategory};
use crate::store::StoreEvent;
use crate::store_log::{self, Source, StoreLog};

/// The maximum number of events in each ring buffer, except that of cluster events.
const EVENTS_MAX: usize = 1024;
const CLUSTER_EVENTS_MAX: usize = 4096;
/// After a burst of this many stalls, one per interval counts as a cluster event and the others as
/// routine. Otherwise an overloaded server would soon evict its failovers.
const STALL_BURST: u64 = 30;
const STALL_INTERVAL_US: u64 = 600_000_000;

/// A reader's position in the event log. If the cursor was issued by another server process, for
/// example before a restart, reading starts at the oldest event.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// Identifies the process by its start time.
    pub process: u64,
    /// The sequence number of the last event that was read.
    pub after: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TimestampedEvent {
    pub sequence: u64,
    /// The process's uptime when the event occurred, on the monotonic clock.
    pub uptime_us: u64,
    pub unix_us: u64,
    #[serde(flatten)]
    pub event: Event,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TimestampedStoreEvent {
    pub uptime_us: u64,
    #[serde(flatten)]
    pub event: StoreEvent,
}

/// The result of one read of the event log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct EventPage {
    pub next: Cursor,
    /// The process's uptime when these events were read. A client uses it to convert event times to
    /// its own clock.
    pub uptime_us: u64,
    /// Whether events after the cursor were evicted before this read.
    pub overflowed: bool,
    pub events: Vec<TimestampedEvent>,
    /// The current state of this server's replicas of the requested topic. Empty if the request
    /// named no topic.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replicas: Vec<ReplicaSample>,
    /// The events of a controller's metadata store.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub store: Vec<TimestampedStoreEvent>,
}

/// The state of a replica at the time when the event log was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaSample {
    pub partition: i32,
    pub is_leader: bool,
    pub leader_epoch: i32,
    pub log_end_offset: i64,
    pub high_watermark: i64,
}

#[derive(Default)]
struct Ring {
    entries: VecDeque<TimestampedEvent>,
    /// The sequence number of the last evicted entry.
    evicted: u64,
}

pub(crate) struct EventLog {
    end: Cursor,
    rings: [Ring; EventCategory::ALL.len()],
    /// When a whole burst of stalls is allowed again.
    stalls_repaid_us: u64,
    pub(crate) store: StoreLog,
}

impl EventLog {
    pub(crate) fn new(process: u64) -> Self {
        Self {
            end: Cursor { process, after: 0 },
            rings: Default::default(),
            stalls_repaid_us: 0,
            store: Default::default(),
        }
    }

    pub(crate) fn push_store(&mut self, uptime_us: u64, source: Source) {
        if matches!(&source, Source::Ready(event) if event.is_lasting()) {
            self.store.mark();
        }
        self.end.after += 1;
        self.store.push(store_log::Entry { sequence: self.end.after, uptime_us, source });
    }

    pub(crate) fn read_store(&self, cursor: Cursor) -> Vec<store_log::Entry> {
        self.store.read(if cursor.process == self.end.process { cursor.after } else { 0 })
    }

    pub(crate) fn push(&mut self, uptime_us: u64, unix_us: u64, event: Event) {
        let mut scope = event.scope();
        if event.is_stall() {
            let repaid_us = self.stalls_repaid_us.max(uptime_us) + STALL_INTERVAL_US;
            match repaid_us - uptime_us <= STALL_BURST * STALL_INTERVAL_US {
                true => self.stalls_repaid_us = repaid_us,
                false => scope = EventCategory::Routine,
            }
        }
        let is_rare = scope == EventCategory::Cluster;
        if is_rare {
            self.store.mark();
        }
        let ring = &mut self.rings[scope as usize];
        if ring.entries.len() == if is_rare { CLUSTER_EVENTS_MAX } else { EVENTS_MAX }
            && let Some(oldest) = ring.entries.pop_front()
        {
            ring.evicted = oldest.sequence;
        }
        self.end.after += 1;
        ring.entries.push_back(TimestampedEvent {
            sequence: self.end.after,
            uptime_us,
            unix_us,
            event,
        });
    }

    pub(crate) fn read(
        &self,
        cursor: Cursor,
        scopes: &[EventCategory],
        uptime_us: u64,
    ) -> EventPage {
        let after = if cursor.process == self.end.process { cursor.after } else { 0 };
        let mut page = EventPage { next: self.end, uptime_us, ..EventPage::default() };
        for Ring { entries, evicted } in scopes.iter().map(|it| &self.rings[*it as usize]) {
            let first = entries.partition_point(|it| it.sequence <= after);
            page.events.extend(entries.range(first..).cloned());
            page.overflowed |= after < *evicted;
        }
        page.events.sort_by_key(|it| it.sequence);
        page
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overflow_is_reported_and_evicts_only_events_of_its_own_scope() {
        let mut log = EventLog::new(7);
        log.push(0, 0, Event::Started);
        (0..100_000).for_each(|broker| log.push(0, 0, Event::Heartbeat { broker }));
        let page = log.read(Cursor::default(), &EventCategory::ALL, 0);
        assert_eq!((page.events.len(), page.overflowed), (EVENTS_MAX + 1, true));
        assert_eq!(page.events[0].event, Event::Started);
        assert!(!log.read(Cursor::default(), &[EventCategory::Cluster], 0).overflowed);

        log.push(0, 0, Event::BrokerFenced { broker: 1 });
        let next = log.read(page.next, &EventCategory::ALL, 0);
        assert_eq!((next.events.len(), next.overflowed), (1, false));
    }

    #[test]
    fn a_day_of_stalls_evicts_no_failover() {
        let mut log = EventLog::new(7);
        log.push(0, 0, Event::BrokerFenced { broker: 1 });
        (0..86_400).for_each(|s| log.push(s * 1_000_000, 0, Event::WasPaused { paused_ms: 300 }));
        let page = log.read(Cursor::default(), &[EventCategory::Cluster], 0);
        assert_eq!((page.events.len(), page.overflowed), (1 + 30 + 143, false));
    }

    #[test]
    fn the_cursor_of_an_earlier_process_skips_nothing() {
        let mut log = EventLog::new(8);
        log.push(0, 0, Event::Started);
        assert_eq!(
            log.read(Cursor { process: 7, after: 50 }, &EventCategory::ALL, 0).events.len(),
            1
        );
    }

    #[test]
    fn the_events_and_causes_of_a_later_release_are_readable() {
        let parse = |fields: &str| {
            let json = format!(r#"{{"sequence":1,"uptime_us":2,"unix_us":3,{fields}}}"#);
            serde_json::from_str::<TimestampedEvent>(&json).unwrap().event
        };
        assert_eq!(parse(r#""event":"future","x":1"#), Event::Unknown);
        let failed = parse(r#""event":"broker_failed","broker":2,"cause":{"type":"future"}"#);
        assert_eq!(
            failed,
            Event::BrokerFailed {
                broker: 2,
                cause: crate::BrokerFailure::Unknown,
                silent_ms: None
            }
        );
    }
}
