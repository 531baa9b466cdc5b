//! The events that all servers recorded, with their timestamps converted to a common clock.

use std::fmt;

use recorder::Event;
use serde::Serialize;

/// The tolerated error of an event's timestamp after conversion to the lab's clock.
pub(crate) const CLOCK_ERROR_US: u64 = 2000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Server {
    Controller(i32),
    Broker(i32),
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Controller(id) => write!(f, "controller {id}"),
            Self::Broker(id) => write!(f, "broker {id}"),
        }
    }
}

/// An event, and the server that recorded it.
#[derive(Clone, Debug, Serialize)]
pub struct RecordedEvent {
    pub at_us: u64,
    pub server: Server,
    #[serde(flatten)]
    pub event: Event,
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
