//! Adds the controller's steps to an outage's critical path: its election, the generation of
//! metadata records, and their commit.

use recorder::{Cause, ControllerFailure, Epoch, Event, Position};

use crate::path::{Builder, Phase};
use crate::recording::{Recorded, Server, between, of_server};

pub(crate) const ZOOKEEPER_SESSION: &str = "zookeeper.session.timeout.ms";

/// A controller's commit of a batch of metadata records.
pub(crate) struct Commit<'a> {
    pub recorded: &'a Recorded,
    pub position: Position,
    pub causes: &'a [Cause],
    /// When the controller began to generate the batch's metadata records.
    pub began_us: u64,
    pub decided_us: u64,
}

impl<'a> Commit<'a> {
    pub(crate) fn of(recorded: &'a Recorded) -> Option<Self> {
        let Event::Committed { position, causes, decide_us, commit_us, .. } = &recorded.event
        else {
            return None;
        };
        let decided_us = recorded.at_us.saturating_sub(*commit_us);
        let began_us = decided_us.saturating_sub(*decide_us);
        Some(Self { recorded, position: *position, causes, began_us, decided_us })
    }

    /// Extends an outage's critical path with the controller's work on this batch: queueing,
    /// generating the metadata records and committing them.
    pub(crate) fn add_to(&self, path: &mut Builder, events: &[Recorded]) {
        // Add the wait for the previous metadata batch: the controller commits one at a time.
        let earlier = of_server(events, self.recorded.server, self.began_us);
        let earlier = earlier.filter_map(Commit::of).rfind(|it| it.position < self.position);
        if let Some(earlier) = earlier.filter(|it| path.is_during(it.began_us, it.recorded.at_us)) {
            path.until(Phase::Commit, earlier.recorded, &[]);
        }
        let decided = format!("decided the records for metadata offset {}", self.position.offset);
        path.step(Phase::Decide, self.decided_us, &self.recorded.server, &decided, &[]);
        path.until(Phase::Commit, self.recorded, &[]);
    }
}

/// Adds the controller election and metadata load for `epoch` to the path. Returns false if no such
/// election was recorded up to `to_us`.
pub(crate) fn add_election(
    path: &mut Builder,
    events: &[Recorded],
    epoch: Epoch,
    to_us: u64,
) -> bool {
    let events = between(events, 0, to_us);
    let Some(elected) = events.iter().rfind(|it| it.event == Event::Elected { epoch }) else {
        return false;
    };
    let (winner, before) = (elected.server, between(events, 0, elected.at_us));
    let is_voter = |server| {
        of_server(before, server, u64::MAX).any(|it| {
            matches!(it.event, Event::Voted { term, pre_vote: false, granted: true, .. } if term == epoch.term)
        })
    };
    let (mut has_begun, mut is_detected) = (false, false);
    for it in before {
        let is_own = it.server == winner;
        match &it.event {
            Event::SwitchStep { generation, step }
                if *generation == epoch.generation && step == "left" =>
            {
                path.until(Phase::Commit, it, &[]);
            }
            Event::Started | Event::Resumed if is_own || is_voter(it.server) => {
                path.until(Phase::Downtime, it, &[])
            }
            Event::ZookeeperConnected if is_own => path.until(Phase::Downtime, it, &[]),
            Event::ElectionStarted { cause } if is_own && !is_detected => {
                let is_expiry = *cause == ControllerFailure::ZnodeDeleted;
                path.until(Phase::Detect, it, is_expiry.then_some(ZOOKEEPER_SESSION).as_slice());
                is_detected = true;
            }
            Event::VoteRequested { .. } | Event::Voted { granted: true, .. }
                if is_own && !has_begun =>
            {
                path.until(Phase::Detect, it, election_timeout(before, it));
                is_detected = true;
            }
            Event::Voted { candidate, term, pre_vote: false, granted: true }
                if has_begun && Server::Controller(*candidate) == winner && *term == epoch.term =>
            {
                path.until(Phase::Elect, it, &[]);
            }
            Event::ControllerZnodeCreated { .. } if is_own && has_begun => {
                path.until(Phase::Elect, it, &[])
            }
            _ => continue,
        }
        has_begun = true;
    }
    path.until(if has_begun { Phase::Elect } else { Phase::Unexplained }, elected, &[]);
    let is_load = |it: &&Recorded| matches!(it.event, Event::Loaded { position, .. } if position.epoch == epoch);
    if let Some(loaded) = events.iter().rfind(is_load) {
        path.until(Phase::Load, loaded, &[]);
    }
    true
}

/// Adds the time that `server` was down or paused to the critical path. Returns whether it had any
/// downtime.
pub(crate) fn add_downtime(
    path: &mut Builder,
    events: &[Recorded],
    server: Server,
    to_us: u64,
) -> bool {
    let mut was_down = false;
    for it in of_server(events, server, to_us) {
        if matches!(it.event, Event::Started | Event::Resumed | Event::LogsRecovered { .. }) {
            path.until(Phase::Downtime, it, &[]);
            was_down = true;
        }
    }
    was_down
}

/// Returns the config key of the raft election timeout if that timeout triggered `vote`, and
/// otherwise an empty list. The other possible triggers are a leadership transfer, which has no
/// pre-vote, and the exit of the leader's process, which is recorded as `ElectionStarted`.
fn election_timeout(events: &[Recorded], vote: &Recorded) -> &'static [&'static str] {
    let is_pre_vote = matches!(
        vote.event,
        Event::VoteRequested { pre_vote: true, .. } | Event::Voted { pre_vote: true, .. }
    );
    let has_exited = events.iter().any(|it| matches!(it.event, Event::ElectionStarted { .. }));
    if is_pre_vote && !has_exited { &["controller.quorum.election.timeout.ms"] } else { &[] }
}
