//! Turns the active controller's recorded events into entries of the event list.
//!
//! Polling the metadata misses an outage that ends between two polls. The controller records such
//! an outage, with its time and cause.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use recorder::{BrokerFailure, CommitCause, Cursor, Event, EventPage};
use util::words::{count_with_noun, duration};

use crate::events::{self, EventDedupKey, EventSource};

/// The maximum number of controller processes for which the console remembers how far it has read
/// their events.
const CURSORS_MAX: usize = 16;

pub(crate) type SourcedEvent = (EventSource, events::Event);

#[derive(Debug, Default)]
pub(crate) struct ControllerEventReader {
    /// How far the console has read each controller's recorded events, most recently read
    /// controller first. Kept per controller, so that no event is read twice when a former active
    /// controller becomes active again.
    cursors: VecDeque<Cursor>,
    failures: BTreeMap<i32, BrokerFailure>,
    shutting_down: BTreeSet<i32>,
    fenced_at_ms: BTreeMap<i32, u64>,
}

impl ControllerEventReader {
    pub(crate) fn cursor(&self) -> Cursor {
        self.cursors.front().copied().unwrap_or_default()
    }

    pub(crate) fn ingest_page(
        &mut self,
        now_ms: u64,
        controller: i32,
        page: EventPage,
    ) -> Vec<SourcedEvent> {
        let known = self.cursors.iter().position(|it| it.process == page.next.process);
        let read = known.and_then(|it| self.cursors.remove(it)).map_or(0, |it| it.after);
        self.cursors.push_front(page.next);
        self.cursors.truncate(CURSORS_MAX);
        let mut lines = Vec::new();
        if page.overflowed && known == Some(0) {
            let text = format!("Some events of controller {controller} were lost");
            lines.push((EventSource::Only, events::Event { at_ms: now_ms, text, bad: true }));
        }
        for entry in page.events.into_iter().filter(|it| read < it.sequence) {
            let at_ms =
                now_ms.saturating_sub(page.uptime_us.saturating_sub(entry.uptime_us) / 1000);
            lines.extend(self.track_and_describe(at_ms, controller, &entry.event).map(
                |(bad, text)| {
                    (source_of(controller, &entry.event), events::Event { at_ms, text, bad })
                },
            ));
        }
        lines
    }

    fn track_and_describe(
        &mut self,
        at_ms: u64,
        controller: i32,
        event: &Event,
    ) -> Option<(bool, String)> {
        Some(match *event {
            Event::BrokerFailed { broker, cause, .. } => {
                self.failures.insert(broker, cause);
                return None;
            }
            Event::Requested { cause: CommitCause::ControlledShutdown { broker } } => {
                self.shutting_down.insert(broker);
                return None;
            }
            Event::BrokerFenced { broker } => {
                self.fenced_at_ms.insert(broker, at_ms);
                let cause = self.failures.remove(&broker).map(|it| format!(": {it}"));
                match self.shutting_down.remove(&broker) && cause.is_none() {
                    true => (false, format!("Broker {broker} shut down")),
                    false => (true, format!("Broker {broker} lost{}", cause.unwrap_or_default())),
                }
            }
            Event::BrokerUnfenced { broker } => {
                self.failures.remove(&broker);
                self.shutting_down.remove(&broker);
                let away =
                    self.fenced_at_ms.remove(&broker).map(|it| duration(at_ms.saturating_sub(it)));
                let what = away.map_or("joined".into(), |it| format!("is back after {it}"));
                (false, format!("Broker {broker} {what}"))
            }
            Event::LeadersMoved { from, to: Some(to), partitions } => {
                let from = from.map(|it| format!(" from broker {it}")).unwrap_or_default();
                (
                    false,
                    format!(
                        "Broker {to} took over {}{from}",
                        count_with_noun(partitions, "partition")
                    ),
                )
            }
            Event::LeadersMoved { .. } | Event::ZookeeperSessionEnded => {
                (true, format!("Controller {controller} {event}"))
            }
            Event::Loaded { position, .. } => {
                (false, format!("Controller {controller} is active in epoch {}", position.epoch))
            }
            Event::ElectionStarted { .. }
            | Event::VoteRequested { .. }
            | Event::ControllerZnodeCreated { .. }
            | Event::SwitchStep { .. } => (false, format!("Controller {controller} {event}")),
            _ => return None,
        })
    }
}

fn source_of(controller: i32, event: &Event) -> EventSource {
    EventSource::Recorded(match *event {
        Event::BrokerFenced { broker } => EventDedupKey::BrokerLeft(broker),
        Event::BrokerUnfenced { broker } => EventDedupKey::BrokerJoined(broker),
        Event::LeadersMoved { .. } => EventDedupKey::Leaders,
        Event::Loaded { .. } => EventDedupKey::ControllerElected(controller),
        _ => return EventSource::Only,
    })
}

#[cfg(test)]
mod tests {
    use recorder::TimestampedEvent;

    use super::*;

    #[test]
    fn an_outage_between_two_reads_is_listed_once_with_its_time_and_cause() {
        let events = [
            Event::BrokerFailed { broker: 2, cause: BrokerFailure::ProcessExited, silent_ms: None },
            Event::BrokerFenced { broker: 2 },
            Event::BrokerUnfenced { broker: 2 },
            Event::Requested { cause: CommitCause::ControlledShutdown { broker: 3 } },
            Event::BrokerFenced { broker: 3 },
        ];
        let entry = |(sequence, event)| TimestampedEvent {
            sequence,
            uptime_us: sequence * 500_000,
            unix_us: 0,
            event,
        };
        let page = EventPage {
            next: Cursor { process: 7, after: 5 },
            uptime_us: 10_000_000,
            events: (1..).zip(events).map(entry).collect(),
            ..EventPage::default()
        };
        let mut recorded = ControllerEventReader::default();
        let expected = [
            (41_000, true, "Broker 2 lost: its process has exited".to_owned()),
            (41_500, false, "Broker 2 is back after 500 ms".to_owned()),
            (42_500, false, "Broker 3 shut down".to_owned()),
        ];
        let lines = recorded.ingest_page(50_000, 101, page.clone()).into_iter();
        assert_eq!(Vec::from_iter(lines.map(|(_, it)| (it.at_ms, it.bad, it.text))), expected);
        recorded.ingest_page(51_000, 102, EventPage::default());
        assert_eq!(recorded.ingest_page(52_000, 101, page), []);
    }
}
