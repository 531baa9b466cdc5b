//! Turns the active controller's recorded events into entries of the event list.
//!
//! Polling the metadata misses an outage that ends between two polls. The controller records such
//! an outage, with its time and cause.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use recorder::{BrokerFailure, CommitCause, Cursor, EnsembleState, Event, EventPage};
use util::words::{count_with_noun, duration};

use crate::events::{self, EventDedupKey, EventSource};

/// The maximum number of controller processes for which the console remembers how far it has read
/// their events.
const CURSORS_MAX: usize = 16;

pub(crate) type SourcedEvent = (EventSource, events::Event);

/// A period for which the controller had a broker fenced.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Absence {
    /// The broker's last heartbeat if its session expired, or else when it was found to be gone.
    pub since_ms: u64,
    pub fenced_ms: u64,
    pub back_ms: Option<u64>,
}

#[derive(Debug, Default)]
pub(crate) struct ControllerEventReader {
    /// How far the console has read each controller's recorded events, most recently read
    /// controller first. Kept per controller, so that no event is read twice when a former active
    /// controller becomes active again.
    cursors: VecDeque<Cursor>,
    /// The cause and the start of each failure whose broker is not fenced yet.
    failures: BTreeMap<i32, (BrokerFailure, u64)>,
    shutting_down: BTreeSet<i32>,
    /// The latest absence of each broker.
    pub absences: BTreeMap<i32, Absence>,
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
            Event::BrokerFailed { broker, cause, silent_ms } => {
                let since_ms = at_ms.saturating_sub(cause.detection_delay_ms(silent_ms));
                self.failures.insert(broker, (cause, since_ms));
                return None;
            }
            Event::Requested { cause: CommitCause::ControlledShutdown { broker } } => {
                self.shutting_down.insert(broker);
                return None;
            }
            Event::BrokerFenced { broker } => {
                let failure = self.failures.remove(&broker);
                let since_ms = failure.map_or(at_ms, |it| it.1);
                self.absences.insert(broker, Absence { since_ms, fenced_ms: at_ms, back_ms: None });
                let cause = failure.map(|it| format!(": {}", it.0));
                match self.shutting_down.remove(&broker) && cause.is_none() {
                    true => (false, format!("Broker {broker} shut down")),
                    false => (true, format!("Broker {broker} lost{}", cause.unwrap_or_default())),
                }
            }
            Event::BrokerUnfenced { broker } => {
                self.failures.remove(&broker);
                self.shutting_down.remove(&broker);
                let what = match self.absences.get_mut(&broker).filter(|it| it.back_ms.is_none()) {
                    Some(absence) => {
                        absence.back_ms = Some(at_ms);
                        format!(
                            "is back after {}",
                            duration(at_ms.saturating_sub(absence.since_ms))
                        )
                    }
                    None => "joined".into(),
                };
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
            Event::LeadersMoved { .. }
            | Event::ZookeeperSessionEnded
            | Event::ZookeeperDisconnected { .. } => {
                (true, format!("Controller {controller} {event}"))
            }
            Event::EnsembleServer { number, state: EnsembleState::Leader { .. } } => {
                (false, format!("ZooKeeper server {number} {event}"))
            }
            Event::Loaded { position, .. } => {
                (false, format!("Controller {controller} is active in epoch {}", position.epoch))
            }
            Event::ElectionStarted { .. }
            | Event::VoteRequested { .. }
            | Event::ControllerZnodeCreated { .. }
            | Event::ZookeeperReconnected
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
            (41_500, false, "Broker 2 is back after 1.0 s".to_owned()),
            (42_500, false, "Broker 3 shut down".to_owned()),
        ];
        let lines = recorded.ingest_page(50_000, 101, page.clone()).into_iter();
        assert_eq!(Vec::from_iter(lines.map(|(_, it)| (it.at_ms, it.bad, it.text))), expected);
        recorded.ingest_page(51_000, 102, EventPage::default());
        assert_eq!(recorded.ingest_page(52_000, 101, page), []);
    }
}
