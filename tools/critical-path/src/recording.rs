//! The events that all servers recorded, with their timestamps converted to a common clock.

use std::collections::BTreeMap;

use recorder::{Event, ReplicaSample, Server, StoreEvent};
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
    pub(crate) fn is_switch_step(&self, name: &str) -> bool {
        matches!(&self.event, Event::SwitchStep { step, .. } if step == name)
    }

    /// Whether the controllers are elected through ZooKeeper or by raft, if this event shows that.
    pub(crate) fn uses_zookeeper(&self) -> Option<bool> {
        match self.event {
            Event::ZookeeperConnected | Event::ControllerZnodeCreated { .. } => Some(true),
            Event::VoteRequested { .. } | Event::Voted { .. } => Some(false),
            _ => None,
        }
    }
}

/// An event of a metadata store, and the controller that recorded it.
#[derive(Clone, Debug)]
pub struct RecordedStoreEvent {
    pub at_us: u64,
    pub server: Server,
    pub event: StoreEvent,
}

/// The servers' recorded events. Times are in microseconds on one clock.
#[derive(Debug, Default)]
pub struct ServerRecording {
    /// The events of all servers, in chronological order.
    pub events: Vec<RecordedEvent>,
    /// The events from before the clock's start that say who led. Their time is 0.
    pub earlier: Vec<RecordedEvent>,
    /// The events of the controllers' stores, in chronological order.
    pub store: Vec<RecordedStoreEvent>,
    pub samples: BTreeMap<Server, Vec<(u64, Vec<ReplicaSample>)>>,
    /// Whether some server events were dropped because a buffer was full.
    pub overflowed: bool,
}

impl ServerRecording {
    /// Whether the store of `generation` is ZooKeeper, if the events show that.
    pub(crate) fn is_zookeeper(&self, generation: u32) -> Option<bool> {
        let mut events = self.earlier.iter().chain(&self.events);
        let of_switch = events.clone().find_map(|it| match &it.event {
            Event::SwitchStep { generation: of, to: Some(to), .. } => {
                // A switch changes the mode, so it also shows that of the previous generation.
                let distance = of.checked_sub(generation).filter(|it| *it <= 1)?;
                Some((to == "zookeeper") == (distance == 0))
            }
            _ => None,
        });
        let of_store = || {
            let mut own = self.store.iter().filter(|it| it.event.generation() == Some(generation));
            own.find_map(|it| match it.event {
                StoreEvent::ZnodesWritten { .. } | StoreEvent::ZnodesRead { .. } => Some(true),
                StoreEvent::Copied { .. } => None,
                _ => Some(false),
            })
        };
        // An older release shows it only by how a controller of that generation was elected.
        let of_election = || {
            let mut last = None;
            events.find_map(|it| {
                last = it.uses_zookeeper().or(last);
                matches!(it.event, Event::Elected { epoch } if epoch.generation == generation)
                    .then_some(last)?
            })
        };
        of_store().or(of_switch).or_else(of_election)
    }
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
