//! Finds the critical path of an admin request outage: the server events that set its duration.

use recorder::Event;

use crate::control::{MetadataCommit, add_controller_election_steps, add_downtime_steps};
use crate::path::{CriticalPathBuilder, CriticalPathSteps, Outage, OutagePhase};
use crate::recording::{CLOCK_ERROR_US, RecordedEvent, server_events_until};

/// Explains an interval in which no admin request succeeded. `events` is in chronological order.
pub fn explain_admin_outage(events: &[RecordedEvent], outage: Outage) -> CriticalPathSteps {
    let (events, mut path) = (outage.select_events(events), CriticalPathBuilder::new(outage));
    let completed = events.iter().filter_map(|it| match it.event {
        Event::RequestForwarded { position, took_us } => Some((it, position, took_us)),
        _ => None,
    });
    // Ignore responses within `CLOCK_ERROR_US` of the outage's start, because clock error means
    // that they may have occurred before the outage.
    let mut completed = completed.filter(|(it, ..)| outage.from_us + CLOCK_ERROR_US < it.at_us);
    let Some((response, position, took_us)) = completed.next() else { return path.finish() };
    let commit =
        events.iter().filter_map(MetadataCommit::from_event).find(|it| it.position == position);
    let mut was_unavailable =
        add_controller_election_steps(&mut path, events, position.epoch, response.at_us);
    if let Some(MetadataCommit { recorded, .. }) = commit {
        was_unavailable |= add_downtime_steps(&mut path, events, recorded.server, recorded.at_us);
    }
    let mut own = server_events_until(events, response.server, response.at_us);
    if let Some(connected) = own.rfind(|it| it.event == Event::ControllerConnected) {
        let phase = if was_unavailable { OutagePhase::Publish } else { OutagePhase::Unexplained };
        path.extend_to_event(
            phase,
            connected,
            &["broker.heartbeat.interval.ms"][..usize::from(was_unavailable)],
        );
    }
    path.start_at_stall_if_empty();
    // Attribute the time before the successful request to the client only if the controller was
    // unavailable. Otherwise the server events do not show why earlier requests failed.
    let phase = if was_unavailable { OutagePhase::Client } else { OutagePhase::Unexplained };
    let received = "received the request that succeeded";
    path.add_step(phase, response.at_us.saturating_sub(took_us), &response.server, &received, &[]);
    if let Some(commit) = commit {
        commit.add_to_path(&mut path, events);
        path.extend_to_event(OutagePhase::Publish, response, &[]);
    }
    path.finish()
}
