//! The events that all servers recorded, with their timestamps converted to a common clock.

use recorder::{Event, Server};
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
