//! Adds the controller's steps to an outage's critical path: its election, the generation of
//! metadata records, and their commit.

use recorder::{CommitCause, ElectionTrigger, Epoch, Event, MetadataPosition};

use crate::path::{CriticalPathBuilder, OutagePhase};
use crate::recording::{RecordedEvent, Server, events_between, server_events_until};

pub(crate) const ZOOKEEPER_SESSION: &str = "zookeeper.session.timeout.ms";

/// A controller's commit of a batch of metadata records.
pub(crate) struct MetadataCommit<'a> {
    pub recorded: &'a RecordedEvent,
    pub position: MetadataPosition,
    pub causes: &'a [CommitCause],
    /// When the controller began to generate the batch's metadata records.
    pub began_us: u64,
    pub decided_us: u64,
}

impl<'a> MetadataCommit<'a> {
    pub(crate) fn from_event(recorded: &'a RecordedEvent) -> Option<Self> {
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
    pub(crate) fn add_to_path(&self, path: &mut CriticalPathBuilder, events: &[RecordedEvent]) {
        // Add the wait for the previous metadata batch: the controller commits one at a time.
        let earlier = server_events_until(events, self.recorded.server, self.began_us);
        let earlier =
            earlier.filter_map(MetadataCommit::from_event).rfind(|it| it.position < self.position);
        if let Some(earlier) = earlier.filter(|it| path.ends_within(it.began_us, it.recorded.at_us))
        {
            path.extend_to_event(OutagePhase::Commit, earlier.recorded, &[]);
        }
        let decided = format!("decided the records for metadata offset {}", self.position.offset);
        path.add_step(OutagePhase::Decide, self.decided_us, &self.recorded.server, &decided, &[]);
        path.extend_to_event(OutagePhase::Commit, self.recorded, &[]);
    }
}

/// Adds the controller election and metadata load for `epoch` to the path. Returns false if no such
/// election was recorded up to `to_us`.
pub(crate) fn add_controller_election_steps(
    path: &mut CriticalPathBuilder,
    events: &[RecordedEvent],
    epoch: Epoch,
    to_us: u64,
) -> bool {
    let events = events_between(events, 0, to_us);
    let Some(elected) = events.iter().rfind(|it| it.event == Event::Elected { epoch }) else {
        return false;
    };
    let (winner, before) = (elected.server, events_between(events, 0, elected.at_us));
    let is_voter = |server| {
        server_events_until(before, server, u64::MAX).any(|it| {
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
                path.extend_to_event(OutagePhase::Commit, it, &[]);
            }
            Event::Started | Event::Resumed if is_own || is_voter(it.server) => {
                path.extend_to_event(OutagePhase::Downtime, it, &[])
            }
            Event::ZookeeperConnected if is_own => {
                path.extend_to_event(OutagePhase::Downtime, it, &[])
            }
            Event::ElectionStarted { cause } if is_own && !is_detected => {
                let is_expiry = *cause == ElectionTrigger::ZnodeDeleted;
                path.extend_to_event(
                    OutagePhase::Detect,
                    it,
                    is_expiry.then_some(ZOOKEEPER_SESSION).as_slice(),
                );
                is_detected = true;
            }
            Event::VoteRequested { .. } | Event::Voted { granted: true, .. }
                if is_own && !has_begun =>
            {
                path.extend_to_event(
                    OutagePhase::Detect,
                    it,
                    election_timeout_settings(before, it),
                );
                is_detected = true;
            }
            Event::Voted { candidate, term, pre_vote: false, granted: true }
                if has_begun && Server::Controller(*candidate) == winner && *term == epoch.term =>
            {
                path.extend_to_event(OutagePhase::Elect, it, &[]);
            }
            Event::ControllerZnodeCreated { .. } if is_own && has_begun => {
                path.extend_to_event(OutagePhase::Elect, it, &[])
            }
            _ => continue,
        }
        has_begun = true;
    }
    path.extend_to_event(
        if has_begun { OutagePhase::Elect } else { OutagePhase::Unexplained },
        elected,
        &[],
    );
    let is_load = |it: &&RecordedEvent| matches!(it.event, Event::Loaded { position, .. } if position.epoch == epoch);
    if let Some(loaded) = events.iter().rfind(is_load) {
        path.extend_to_event(OutagePhase::Load, loaded, &[]);
    }
    true
}

/// Adds the time that `server` was down or paused to the critical path. Returns whether it had any
/// downtime.
pub(crate) fn add_downtime_steps(
    path: &mut CriticalPathBuilder,
    events: &[RecordedEvent],
    server: Server,
    to_us: u64,
) -> bool {
    let mut was_down = false;
    for it in server_events_until(events, server, to_us) {
        if matches!(it.event, Event::Started | Event::Resumed | Event::LogsRecovered { .. }) {
            path.extend_to_event(OutagePhase::Downtime, it, &[]);
            was_down = true;
        }
    }
    was_down
}

/// Returns the config key of the raft election timeout if that timeout triggered `vote`, and
/// otherwise an empty list. The other possible triggers are a leadership transfer, which has no
/// pre-vote, and the exit of the leader's process, which is recorded as `ElectionStarted`.
fn election_timeout_settings(
    events: &[RecordedEvent],
    vote: &RecordedEvent,
) -> &'static [&'static str] {
    let is_pre_vote = matches!(
        vote.event,
        Event::VoteRequested { pre_vote: true, .. } | Event::Voted { pre_vote: true, .. }
    );
    let has_exited = events.iter().any(|it| matches!(it.event, Event::ElectionStarted { .. }));
    if is_pre_vote && !has_exited { &["controller.quorum.election.timeout.ms"] } else { &[] }
}
