//! The events that all servers recorded, with their timestamps converted to a common clock.

use std::collections::BTreeMap;

use recorder::{Event, ReplicaSample, Server};
use serde::Serialize;

/// The tolerated error of an event's timestamp after conversion to the lab's clock.
pub(crate) const CLOCK_ERROR_US: u64 = 2000;

/// An event, and the server that recorded it.
#[derive(Clone, Debug, Serialize)]
pub struct RecordedEvent {
    pub at_us: u64,
    pub server: Server,
    #[serde(flatten)]
    pub event: Event,
}

impl RecordedEvent {
    /// Whether the controllers are elected through ZooKeeper or by raft, if this event shows that.
    pub(crate) fn uses_zookeeper(&self) -> Option<bool> {
        match self.event {
            Event::ZookeeperConnected | Event::ControllerZnodeCreated { .. } => Some(true),
            Event::VoteRequested { .. } | Event::Voted { .. } => Some(false),
            _ => None,
        }
    }
}

/// The servers' recorded events. Times are in microseconds on one clock.
#[derive(Debug, Default)]
pub struct ServerRecording {
    /// The events of all servers, in chronological order.
    pub events: Vec<RecordedEvent>,
    /// The events from before the clock's start that say who led. Their time is 0.
    pub earlier: Vec<RecordedEvent>,
    pub samples: BTreeMap<Server, Vec<(u64, Vec<ReplicaSample>)>>,
    /// Whether some server events were dropped because a buffer was full.
    pub overflowed: bool,
}

/// The time that the timelines cover, on the clock of the events.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    pub start_us: u64,
    pub fault_us: u64,
    /// When the outage ended.
    pub resumed_us: u64,
    pub end_us: u64,
}

impl Window {
    /// Rounded to one decimal.
    pub fn ms_since_fault(self, at_us: u64) -> f64 {
        ((at_us as f64 - self.fault_us as f64) / 100.0).round() / 10.0
    }
}

/// The part of a chronological list that lies between two times, inclusive.
pub(crate) fn events_between(
    events: &[RecordedEvent],
    from_us: u64,
    to_us: u64,
) -> &[RecordedEvent] {
    let later = &events[events.partition_point(|it| it.at_us < from_us)..];
    &later[..later.partition_point(|it| it.at_us <= to_us)]
}

pub(crate) fn server_events_until(
    events: &[RecordedEvent],
    server: Server,
    to_us: u64,
) -> impl DoubleEndedIterator<Item = &RecordedEvent> + Clone {
    events_between(events, 0, to_us).iter().filter(move |it| it.server == server)
}
