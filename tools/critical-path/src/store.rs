//! Finds the steps in which a controller waited for ZooKeeper: the ensemble's own election, and the
//! controller's reconnection.

use recorder::{EnsembleState, Event, Server};

use crate::path::{Milestone, OutagePhase};
use crate::recording::{RecordedEvent, events_between};

/// The ZooKeeper setting that limits, in ticks, how long a follower waits for a silent leader.
pub const SYNC_LIMIT: &str = "syncLimit";
/// How much later than its effects a poll may show the state of a ZooKeeper server.
const POLL_DELAY_US: u64 = 150_000;

/// What `controller` had to wait for in `from_us..=to_us` before it could use ZooKeeper. Empty in
/// raft mode.
pub(crate) fn store_milestones(
    events: &[RecordedEvent],
    controller: Server,
    from_us: u64,
    to_us: u64,
) -> Vec<Milestone<'_>> {
    let mut milestones = ensemble_election(events, from_us, to_us);
    let connected = events_between(events, from_us, to_us).iter().rfind(|it| {
        it.server == controller
            && matches!(it.event, Event::ZookeeperConnected | Event::ZookeeperReconnected)
    });
    milestones.extend(connected.map(|it| Milestone::new(OutagePhase::Store, it, &[])));
    // The controller cannot have used the ensemble before it had a leader.
    let used_us = connected.map_or(to_us, |it| it.at_us);
    let is_led =
        milestones.iter().any(|it| it.at_us <= used_us + POLL_DELAY_US && is_leader(it.end));
    let used_us = if is_led { used_us } else { to_us };
    milestones.iter_mut().for_each(|it| it.at_us = it.at_us.min(used_us));
    milestones
}

/// The last election of the ensemble's leader that ended in `from_us..=to_us`.
fn ensemble_election(events: &[RecordedEvent], from_us: u64, to_us: u64) -> Vec<Milestone<'_>> {
    let known = events_between(events, 0, to_us + POLL_DELAY_US);
    let Some(index) = known.iter().rposition(is_leader).filter(|it| from_us <= known[*it].at_us)
    else {
        return Vec::new();
    };
    let (elected, previous) = (&known[index], known[..index].iter().rposition(is_leader));
    let Some(previous) = previous.filter(|it| known[*it].event != elected.event) else {
        return Vec::new();
    };
    let (old_leader, between) = (known[previous].server, &known[previous + 1..index]);
    // Servers that were still joining the previous leader are not part of this election.
    let began = between.iter().rposition(|it| {
        state(it) == Some(EnsembleState::Follower) && it.at_us + 1_000_000 < elected.at_us
    });
    let between = &between[began.map_or(0, |it| it + 1)..];
    let mut milestones = Vec::new();
    let mut has_begun = false;
    for (at, it) in
        between.iter().enumerate().filter(|it| matches!(it.1.server, Server::ZooKeeper(_)))
    {
        let last_state =
            |server| between[..at].iter().rev().filter(|it| it.server == server).find_map(state);
        match it.event {
            Event::Resumed | Event::Repaired if has_begun => {
                milestones.push(Milestone::new(OutagePhase::Downtime, it, &[]));
            }
            Event::EnsembleServer { state: EnsembleState::Electing, .. } => {
                if matches!(
                    last_state(it.server),
                    Some(EnsembleState::Down | EnsembleState::Unresponsive)
                ) {
                    milestones.push(Milestone::new(OutagePhase::Downtime, it, &[]));
                } else if !has_begun && (it.server != old_leader || elected.server == old_leader) {
                    let has_exited = between.iter().any(|it| {
                        it.server == old_leader && state(it) == Some(EnsembleState::Down)
                    });
                    let settings: &[&str] = if has_exited { &[] } else { &[SYNC_LIMIT] };
                    milestones.push(Milestone::new(OutagePhase::Store, it, settings));
                } else {
                    continue;
                }
                has_begun = true;
            }
            _ => {}
        }
    }
    milestones.push(Milestone::new(OutagePhase::Store, elected, &[]));
    milestones
}

pub(crate) fn state(recorded: &RecordedEvent) -> Option<EnsembleState> {
    match recorded.event {
        Event::EnsembleServer { state, .. } if matches!(recorded.server, Server::ZooKeeper(_)) => {
            Some(state)
        }
        _ => None,
    }
}

pub(crate) fn is_leader(recorded: &RecordedEvent) -> bool {
    matches!(state(recorded), Some(EnsembleState::Leader { .. }))
}
