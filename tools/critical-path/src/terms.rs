//! Derives the intervals without a serving controller, by epoch.
//!
//! Only the end of the epoch that was serving opens such an interval. Events of other epochs say
//! nothing about it: a replaced controller may wake up and resign long after its successor took over.

use recorder::{Epoch, Event, ResignationCause, Server};

use crate::control::{load_after, takeover_epoch};
use crate::recording::{RecordedEvent, events_between};

/// How much later than a broker a standby may learn of a new active controller.
const FOLLOW_US: u64 = 200_000;
/// How long after an election the first broker has found its winner.
const FOUND_US: u64 = 2_000_000;
/// How long after a planned takeover the previous controller may resign.
const HANDOVER_US: u64 = 500_000;

/// The end of one term of service, and the takeover that followed it.
pub(crate) struct Interruption<'a> {
    /// The successor's own event, or if that is missing the first sign of its term.
    pub takeover: &'a RecordedEvent,
    pub successor: Server,
    pub epoch: Epoch,
    pub loaded: Option<&'a RecordedEvent>,
    /// The controller that served before, if any server recorded which.
    pub previous: Option<Server>,
    /// The last event that shows the previous term in service.
    pub served: &'a RecordedEvent,
    /// The events between `served` and `takeover`.
    pub between: &'a [RecordedEvent],
    /// The previous controller's own end of its term, unless it noticed that only later.
    pub resigned: Option<(&'a RecordedEvent, ResignationCause)>,
}

impl<'a> Interruption<'a> {
    /// The interruption that the takeover at `index` ended. `None` for a cluster's first controller,
    /// and for one that never served.
    pub(crate) fn ended_at(events: &'a [RecordedEvent], index: usize) -> Option<Self> {
        let (index, successor, epoch, loaded) = match events[index].event {
            Event::ControllerFollowed { controller, epoch } => {
                (first_sign(events, index, epoch)?, Server::Controller(controller), epoch, None)
            }
            _ => {
                let own = &events[index];
                (index, own.server, takeover_epoch(own)?, Some(load_after(events, own)?))
            }
        };
        let (takeover, earlier) = (&events[index], &events[..index]);
        let serves = |it: &RecordedEvent| {
            takeover_epoch(it).filter(|own| *own <= epoch && load_after(events, it).is_some())
        };
        // The previous controller's own events may be missing, but a broker registered with it.
        let served = earlier
            .iter()
            .rposition(|it| it.event == Event::ControllerConnected || serves(it).is_some())?;
        let (served, between) = (&events[served], &earlier[served + 1..]);
        // A controller that was away learns of a term late. The winner of a later election, which no
        // broker has found, never served.
        let election = between.iter().find(|it| {
            matches!(
                it.event,
                Event::ElectionStarted { .. }
                    | Event::Elected { .. }
                    | Event::Voted { pre_vote: false, .. }
            )
        });
        let known_us = election.unwrap_or(takeover).at_us.max(served.at_us + FOLLOW_US);
        let known = events_between(earlier, 0, known_us);
        let followed = known.iter().filter_map(|it| match it.event {
            Event::ControllerFollowed { controller, epoch: theirs } if theirs < epoch => {
                Some((theirs, Server::Controller(controller)))
            }
            _ => None,
        });
        let own = known.iter().rev().find_map(|it| Some((serves(it)?, it.server)));
        let mut term = followed.chain(own).max().map(|(epoch, server)| (Some(epoch), server));
        // An older release records only which controller it no longer follows.
        if !events.iter().any(|it| matches!(it.event, Event::ControllerFollowed { .. })) {
            let lost = between.iter().find_map(|it| match it.event {
                Event::ControllerLost { controller } if it.server == takeover.server => {
                    Some(Server::Controller(controller))
                }
                _ => None,
            });
            let other = lost.filter(|it| term.is_none_or(|term| term.1 != *it));
            term = other.map(|it| (None, it)).or(term);
        }
        let (previous_epoch, previous) = (term.and_then(|it| it.0), term.map(|it| it.1));
        let resignation = |it: &'a RecordedEvent| match it.event {
            Event::Resigned { epoch, cause }
                if Some(it.server) == previous && previous_epoch.is_none_or(|it| it == epoch) =>
            {
                Some((it, cause))
            }
            _ => None,
        };
        let after = events_between(events, takeover.at_us, takeover.at_us + HANDOVER_US);
        let resigned = between.iter().find_map(resignation).or_else(|| {
            after.iter().find_map(resignation).filter(|it| it.1 == ResignationCause::Shutdown)
        });
        Some(Self { takeover, successor, epoch, loaded, previous, served, between, resigned })
    }

    /// The events of the previous controller since it last served.
    pub(crate) fn of_previous(&self) -> impl Iterator<Item = &'a RecordedEvent> {
        self.between.iter().filter(|it| Some(it.server) == self.previous)
    }

    /// When the previous controller was paused, if its term ended during that pause or right after it.
    pub(crate) fn pause_start_us(&self, events: &[RecordedEvent]) -> Option<u64> {
        let ended_us = self.resigned.map_or(self.takeover.at_us, |it| it.0.at_us);
        let later = events_between(events, ended_us.saturating_sub(HANDOVER_US), u64::MAX);
        let own = later.iter().filter(|it| Some(it.server) == self.previous);
        own.filter_map(pause_start_us)
            .next()
            .filter(|it| (self.served.at_us..ended_us).contains(it))
    }

    /// The previous controller's request to stop, if that ended its term.
    pub(crate) fn shutdown(&self) -> Option<&'a RecordedEvent> {
        let is_end = |it: &&RecordedEvent| {
            matches!(it.event, Event::ShutdownRequested | Event::Started | Event::Resigned { .. })
        };
        let requested = self.of_previous().find(is_end);
        let resigned = self.resigned.filter(|it| it.1 == ResignationCause::Shutdown);
        requested.filter(|it| it.event == Event::ShutdownRequested).or(resigned.map(|it| it.0))
    }
}

/// The index of the first event of the term that a standby began to follow at `index`, if the term's
/// controller recorded none, no standby knew of it earlier, and a broker found it.
pub(crate) fn first_sign(events: &[RecordedEvent], index: usize, epoch: Epoch) -> Option<usize> {
    let is_known = |it: &RecordedEvent| matches!(it.event, Event::ControllerFollowed { epoch: known, .. } if epoch <= known);
    if events[..index].iter().rev().any(is_known)
        || events.iter().any(|it| takeover_epoch(it) == Some(epoch))
    {
        return None;
    }
    let at_us = events[index].at_us;
    let near = at_us.saturating_sub(FOLLOW_US)..at_us + FOUND_US;
    let found = events
        .iter()
        .position(|it| it.event == Event::ControllerConnected && near.contains(&it.at_us));
    Some(found?.min(index))
}

/// When the process of `recorded` stopped running, if the event ends a pause.
pub(crate) fn pause_start_us(recorded: &RecordedEvent) -> Option<u64> {
    let Event::WasPaused { paused_ms } = recorded.event else { return None };
    Some(recorded.at_us.saturating_sub(paused_ms.saturating_mul(1000)))
}

/// Whether `server` was the active controller or an unfenced broker at `at_us`, by its own events.
pub(crate) fn was_serving(events: &[RecordedEvent], server: Server, at_us: u64) -> bool {
    let own = events_between(events, 0, at_us).iter().rev().filter(|it| it.server == server);
    let mut states = own.filter_map(|it| match it.event {
        Event::Loaded { .. } => Some(true),
        Event::FencingLearned { is_fenced } => Some(!is_fenced),
        Event::Resigned { .. } | Event::Started => Some(false),
        _ => None,
    });
    states.next().unwrap_or(false)
}
