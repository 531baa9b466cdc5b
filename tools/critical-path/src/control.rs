//! Adds the controller's steps to an outage's critical path: its election, the detection of a failed
//! broker, the generation of metadata records, and their commit.

use recorder::{
    BrokerFailure, CommitCause, ElectionTrigger, Epoch, Event, MetadataPosition, ResignationCause,
    Server,
};

use crate::path::{CriticalPathBuilder, Milestone, OutagePhase};
use crate::recording::{RecordedEvent, events_between, server_events_until};
use crate::store::store_milestones;

const BROKER_SESSION: &str = "broker.session.timeout.ms";
const ZOOKEEPER_SESSION: &str = "zookeeper.session.timeout.ms";
/// How much later than the active controller a standby may notice a failure, beyond its own timeout.
const ELECTION_SLACK_US: u64 = 1_000_000;
const ELECTION_TIMEOUT: &str = "controller.quorum.election.timeout.ms";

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
            earlier.add_commit_to_path(path, events);
        }
        let decided = format!("decided the records for metadata offset {}", self.position.offset);
        path.add_step(OutagePhase::Decide, self.decided_us, &self.recorded.server, &decided, &[]);
        self.add_commit_to_path(path, events);
    }

    pub(crate) fn add_commit_to_path(
        &self,
        path: &mut CriticalPathBuilder,
        events: &[RecordedEvent],
    ) {
        let RecordedEvent { server, at_us, .. } = *self.recorded;
        path.extend_through(store_milestones(events, server, self.decided_us, at_us));
        path.extend_to_event(OutagePhase::Commit, self.recorded, &[]);
    }

    /// The event that made the controller run the command `cause`.
    pub(crate) fn trigger<'e>(
        &self,
        events: &'e [RecordedEvent],
        cause: CommitCause,
    ) -> Option<&'e RecordedEvent> {
        server_events_until(events, self.recorded.server, self.decided_us).rfind(|it| {
            match it.event {
                Event::BrokerFailed { broker, cause: BrokerFailure::Restarted, .. } => {
                    cause == CommitCause::Register { broker }
                }
                Event::BrokerFailed { broker, .. } => cause == CommitCause::Fence { broker },
                Event::Requested { cause: requested } => requested == cause,
                _ => false,
            }
        })
    }
}

/// Adds the detection of a failed broker, which ends at the event `failed`.
pub(crate) fn add_detection_steps(
    path: &mut CriticalPathBuilder,
    events: &[RecordedEvent],
    failed: &RecordedEvent,
) {
    let settings: &[&str] = match failed.event {
        Event::BrokerFailed { cause: BrokerFailure::SessionExpired { .. }, .. } => {
            &[BROKER_SESSION]
        }
        Event::BrokerFailed { cause: BrokerFailure::ZnodeDeleted, .. } => {
            // A new leader of the ensemble starts every session's timeout again.
            path.extend_through(store_milestones(
                events,
                failed.server,
                path.now_us(),
                failed.at_us,
            ));
            &[ZOOKEEPER_SESSION]
        }
        Event::BrokerFailed { cause: BrokerFailure::Restarted, broker, .. } => {
            add_downtime_steps(path, events, Server::Broker(broker), failed.at_us);
            &[]
        }
        _ => &[],
    };
    path.extend_to_event(OutagePhase::Detect, failed, settings);
}

/// The epoch in which a controller begins to serve with this event.
pub(crate) fn takeover_epoch(recorded: &RecordedEvent) -> Option<Epoch> {
    match recorded.event {
        Event::Elected { epoch } | Event::ServingAgain { epoch } => Some(epoch),
        _ => None,
    }
}

/// The events of `controller` among `later`, until it resigns or restarts.
pub(crate) fn while_active<'a>(
    later: impl IntoIterator<Item = &'a RecordedEvent>,
    controller: Server,
) -> impl Iterator<Item = &'a RecordedEvent> {
    let own = later.into_iter().filter(move |it| it.server == controller);
    own.take_while(|it| !matches!(it.event, Event::Resigned { .. } | Event::Started))
}

/// The event with which the controller of `takeover` had loaded the metadata, unless it stopped first.
pub(crate) fn load_after<'a>(
    events: &'a [RecordedEvent],
    takeover: &RecordedEvent,
) -> Option<&'a RecordedEvent> {
    let later = events_between(events, takeover.at_us, u64::MAX).iter();
    let later = later.skip_while(|it| !std::ptr::eq(*it, takeover));
    while_active(later, takeover.server).find(|it| matches!(it.event, Event::Loaded { .. }))
}

/// Whether the election of `winner` began too late for a timeout to explain it. The previous
/// controller then noticed after one timeout that its store was gone, and no election was possible.
pub(crate) fn waited_for_store(before: &[RecordedEvent], from_us: u64, winner: Server) -> bool {
    let is_loss = |it: &&RecordedEvent| {
        matches!(it.event, Event::Resigned { cause: ResignationCause::StoreUnavailable, .. })
    };
    let Some(lost) = before.iter().find(is_loss) else { return false };
    let is_election = |it: &&RecordedEvent| {
        matches!(it.event, Event::ElectionStarted { .. }) && lost.server != winner
    };
    let began_us = before.iter().find(is_election).or(before.last()).map_or(0, |it| it.at_us);
    began_us.saturating_sub(lost.at_us) > lost.at_us.saturating_sub(from_us) + ELECTION_SLACK_US
}

/// Adds each time that a controller began to serve, from the end of the path to `to_us` and up to
/// `epoch`. Returns false if there is none.
pub(crate) fn add_takeover_steps(
    path: &mut CriticalPathBuilder,
    events: &[RecordedEvent],
    epoch: Epoch,
    to_us: u64,
) -> bool {
    let mut is_any = false;
    for takeover in events_between(events, path.now_us(), to_us) {
        let Some(epoch) = takeover_epoch(takeover).filter(|it| *it <= epoch) else { continue };
        let (winner, from_us) = (takeover.server, path.now_us());
        let loaded = load_after(events, takeover).filter(|it| it.at_us <= to_us);
        // A controller that lost its store again before it had loaded the metadata never served.
        if loaded.is_none() && matches!(takeover.event, Event::ServingAgain { .. }) {
            continue;
        }
        let mut milestones = store_milestones(events, winner, from_us, takeover.at_us);
        let before = events_between(events, from_us, takeover.at_us);
        let phase = match takeover.event {
            Event::ServingAgain { .. } => {
                let is_back = |it: &&RecordedEvent| {
                    it.server == winner
                        && matches!(
                            it.event,
                            Event::Resumed | Event::Repaired | Event::WasPaused { .. }
                        )
                };
                let back = before.iter().rfind(is_back);
                milestones.extend(back.map(|it| Milestone::new(OutagePhase::Downtime, it, &[])));
                OutagePhase::Store
            }
            _ => match election_milestones(before, winner, epoch) {
                election if election.is_empty() => OutagePhase::Unexplained,
                mut election => {
                    if waited_for_store(before, from_us, winner) {
                        let detections =
                            election.iter_mut().filter(|it| it.phase == OutagePhase::Detect);
                        detections
                            .for_each(|it| (it.phase, it.settings) = (OutagePhase::Store, &[]));
                    }
                    milestones.extend(election);
                    OutagePhase::Elect
                }
            },
        };
        path.extend_through(milestones);
        // Raft calls an epoch a term, as its votes do.
        let mut text = takeover.event.to_string();
        let mut earlier = events_between(events, 0, takeover.at_us).iter().rev();
        if earlier.find_map(RecordedEvent::uses_zookeeper) == Some(false) {
            text = text.replace("epoch", "term");
        }
        path.add_step(phase, takeover.at_us, &winner, &text, &[]);
        if let Some(loaded) = loaded {
            path.extend_through(store_milestones(events, winner, takeover.at_us, loaded.at_us));
            path.extend_to_event(OutagePhase::Load, loaded, &[]);
        }
        is_any = true;
    }
    is_any
}

/// The events among `before` that led to the election of `winner` in `epoch`.
fn election_milestones(
    before: &[RecordedEvent],
    winner: Server,
    epoch: Epoch,
) -> Vec<Milestone<'_>> {
    let is_vote = |it: &RecordedEvent| {
        matches!(it.event, Event::Voted { candidate, term, pre_vote: false, granted: true }
            if Server::Controller(candidate) == winner && term == epoch.term)
    };
    let is_voter = |server| before.iter().any(|it| it.server == server && is_vote(it));
    let timed_out = Event::ElectionStarted { cause: ElectionTrigger::Timeout };
    let has_timed_out = before.iter().any(|it| it.event == timed_out);
    let (mut milestones, mut is_detected) = (Vec::new(), false);
    for it in before {
        let (is_own, has_begun) = (it.server == winner, !milestones.is_empty());
        let (phase, settings): (_, &[&str]) = match &it.event {
            Event::SwitchStep { generation, step, .. }
                if *generation == epoch.generation && step == "left" =>
            {
                (OutagePhase::Commit, &[])
            }
            Event::Started | Event::Resumed | Event::Repaired if is_own || is_voter(it.server) => {
                (OutagePhase::Downtime, &[])
            }
            Event::ElectionStarted { cause: ElectionTrigger::ZnodeDeleted }
                if is_own && !is_detected =>
            {
                (OutagePhase::Detect, &[ZOOKEEPER_SESSION])
            }
            Event::ElectionStarted { cause: ElectionTrigger::Timeout }
                if is_own && !is_detected =>
            {
                (OutagePhase::Detect, &[ELECTION_TIMEOUT])
            }
            Event::ElectionStarted { .. } if is_own && !is_detected => (OutagePhase::Detect, &[]),
            // The winner may have voted for a candidate whose own timeout ended first.
            Event::VoteRequested { pre_vote: false, .. }
            | Event::Voted { pre_vote: false, granted: true, .. }
                if is_own && !has_begun =>
            {
                (OutagePhase::Detect, if has_timed_out { &[ELECTION_TIMEOUT] } else { &[] })
            }
            Event::Voted { .. } if has_begun && is_vote(it) => (OutagePhase::Elect, &[]),
            Event::ControllerZnodeCreated { .. } if is_own && has_begun => {
                (OutagePhase::Elect, &[])
            }
            _ => continue,
        };
        is_detected |= phase == OutagePhase::Detect;
        milestones.push(Milestone::new(phase, it, settings));
    }
    milestones
}

/// Adds the time that `server` was down or paused to the critical path. Returns whether it had any
/// downtime.
pub(crate) fn add_downtime_steps(
    path: &mut CriticalPathBuilder,
    events: &[RecordedEvent],
    server: Server,
    to_us: u64,
) -> bool {
    // A controller may have worked on through a fault of its network or disk.
    let is_back = |it: &&RecordedEvent| match it.event {
        Event::Started | Event::Resumed | Event::LogsRecovered { .. } => it.server == server,
        Event::Repaired => it.server == server && matches!(server, Server::Broker(_)),
        _ => false,
    };
    let back = events_between(events, path.now_us(), to_us).iter().filter(is_back);
    let back = Vec::from_iter(back.map(|it| Milestone::new(OutagePhase::Downtime, it, &[])));
    let was_down = !back.is_empty();
    path.extend_through(back);
    was_down
}

/// Adds the time until a broker found the active controller, which ends at the event `connected`.
pub(crate) fn add_reconnection_step(
    path: &mut CriticalPathBuilder,
    events: &[RecordedEvent],
    connected: &RecordedEvent,
) {
    // A broker whose connection stays open looks for another controller only at a heartbeat.
    let waited = events_between(events, path.now_us(), connected.at_us).iter().any(|it| {
        it.server == connected.server && matches!(it.event, Event::ControllerDisconnected { .. })
    });
    let settings: &[&str] = if waited { &["broker.heartbeat.interval.ms"] } else { &[] };
    path.extend_to_event(OutagePhase::Publish, connected, settings);
}
