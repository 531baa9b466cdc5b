//! Finds the critical path of an admin request outage: the server events that set its duration.

use recorder::Event;

use crate::control::{
    MetadataCommit, add_downtime_steps, add_reconnection_step, add_takeover_steps,
};
use crate::path::{CriticalPathBuilder, CriticalPathSteps, Outage, OutagePhase};
use crate::recording::{CLOCK_ERROR_US, RecordedEvent, events_between};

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
    let Some((response, position, took_us)) = completed.next_back() else {
        return path.finish(false);
    };
    let commit =
        events.iter().filter_map(MetadataCommit::from_event).find(|it| it.position == position);
    let mut was_unavailable = add_takeover_steps(&mut path, events, position.epoch, response.at_us);
    if let Some(MetadataCommit { recorded, .. }) = commit {
        was_unavailable |= add_downtime_steps(&mut path, events, recorded.server, recorded.at_us);
    }
    was_unavailable |= add_downtime_steps(&mut path, events, response.server, response.at_us);
    let since = events_between(events, path.now_us(), response.at_us);
    let connected = since
        .iter()
        .rfind(|it| it.server == response.server && it.event == Event::ControllerConnected);
    match connected {
        Some(it) if was_unavailable => add_reconnection_step(&mut path, events, it),
        Some(it) => path.extend_to_event(OutagePhase::Unexplained, it, &[]),
        None => {}
    }
    path.start_at_stall_if_empty();
    // Attribute the time before the successful request to the client only if the controller was
    // unavailable. Otherwise the server events do not show why earlier requests failed.
    let phase = if was_unavailable { OutagePhase::Client } else { OutagePhase::Unexplained };
    let received = "received the request that succeeded";
    path.add_step(phase, response.at_us.saturating_sub(took_us), &response.server, &received, &[]);
    if let Some(commit) = commit {
        // The controller may have been waiting for its store with an earlier request.
        let earlier = events_between(events, path.now_us(), commit.began_us).iter();
        let earlier = earlier.filter(|it| it.server == commit.recorded.server);
        earlier
            .filter_map(MetadataCommit::from_event)
            .take(1)
            .for_each(|it| it.add_commit_to_path(&mut path, events));
        commit.add_to_path(&mut path, events);
        path.extend_to_event(OutagePhase::Publish, response, &[]);
    }
    path.finish(true)
}
