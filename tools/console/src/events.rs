//! The console's event list. It merges two sources: the events that the active controller records,
//! and the changes that the console detects by polling.
//!
//! The controller's event has the exact time and the cause, but is lost if the controller fails
//! before the console reads it. So a change detected by polling is shown until the controller's
//! matching event replaces it.

use std::collections::VecDeque;

use serde::Serialize;

const EVENTS_MAX: usize = 200;
/// The deduplication window for a change that both the console's polling and the controller report.
/// The two reports may be a session timeout or a polling interval apart.
const SAME_CHANGE_MS: u64 = 30_000;

/// An entry in the console's event list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Event {
    /// Milliseconds since 1970.
    pub at_ms: u64,
    /// The event's description, without a final full stop.
    pub text: String,
    /// Whether the event reports a failure.
    pub bad: bool,
}

/// A cluster change that the console may learn of twice, by polling and from the controller's
/// recorded events. Used to deduplicate the event list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EventDedupKey {
    BrokerLeft(i32),
    BrokerJoined(i32),
    ControllerElected(i32),
    /// Partition leaders changed. The console's polling and the controller's events group the
    /// partitions differently, so their entries do not match one to one.
    Leaders,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EventSource {
    Polled(EventDedupKey),
    Recorded(EventDedupKey),
    /// The event has only one source, so it needs no deduplication.
    Only,
}

/// The console's recent events, the newest first.
#[derive(Debug, Default)]
pub(crate) struct EventList(VecDeque<(EventSource, Event)>);

impl EventList {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Event> {
        self.0.iter().map(|(_, event)| event)
    }

    pub(crate) fn add_deduplicated(&mut self, mut source: EventSource, event: Event) {
        match source {
            EventSource::Polled(change) => {
                if let Some(index) = self.find_duplicate(EventSource::Recorded(change), event.at_ms)
                {
                    if change != EventDedupKey::Leaders {
                        self.0[index].0 = EventSource::Only;
                    }
                    return;
                }
            }
            EventSource::Recorded(change) => {
                while let Some(index) =
                    self.find_duplicate(EventSource::Polled(change), event.at_ms)
                {
                    self.0.remove(index);
                    if change != EventDedupKey::Leaders {
                        source = EventSource::Only;
                        break;
                    }
                }
            }
            EventSource::Only => {}
        }
        let index = self.0.partition_point(|(_, it)| event.at_ms < it.at_ms);
        self.0.insert(index, (source, event));
        self.0.truncate(EVENTS_MAX);
    }

    fn find_duplicate(&self, source: EventSource, at_ms: u64) -> Option<usize> {
        let matching = self.0.iter().enumerate().filter(|(_, it)| it.0 == source);
        let (distance, index) =
            matching.map(|(index, it)| (it.1.at_ms.abs_diff(at_ms), index)).min()?;
        (distance <= SAME_CHANGE_MS).then_some(index)
    }
}

#[cfg(test)]
mod tests {
    use super::EventSource::{Polled, Recorded};
    use super::*;

    #[test]
    fn each_outage_is_listed_once_even_if_only_one_source_reports_it() {
        let (left, mut list) = (EventDedupKey::BrokerLeft(1), EventList::default());
        let reports = [
            (Polled(left), 1010),
            (Recorded(left), 1000),
            (Recorded(left), 2000),
            (Polled(left), 2010),
            (Polled(left), 3010),
            (Recorded(EventDedupKey::BrokerLeft(2)), 4000),
        ];
        for (source, at_ms) in reports {
            list.add_deduplicated(source, Event { at_ms, text: String::new(), bad: true });
        }
        assert_eq!(Vec::from_iter(list.iter().map(|it| it.at_ms)), [4000, 3010, 2000, 1000]);
    }
}
