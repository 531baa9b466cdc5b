//! Derives the messages that the replay draws between lanes: votes, commits and session expiries.

use recorder::{BrokerFailure, ElectionTrigger, EnsembleState, Event, EventCategory, Server};
use serde::{Deserialize, Serialize};

use crate::control::MetadataCommit;
use crate::recording::{RecordedEvent, ServerRecording, Window, events_between};
use crate::store;

const ARROWS_MAX: usize = 60;
/// How long after the outage a poll may still show a ZooKeeper server joining its leader.
const AFTERWARDS_US: u64 = 100_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ArrowKind {
    VoteRequest,
    Vote,
    Commit,
    Publish,
    Expiry,
}

/// A message between two lanes. Times are in milliseconds since the fault.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Arrow {
    pub kind: ArrowKind,
    pub from: String,
    pub to: String,
    pub from_ms: f64,
    pub to_ms: f64,
    pub label: String,
}

/// The arrows from the fault to the end of the outage. The last ones are kept.
pub(crate) fn arrows(recording: &ServerRecording, window: Window) -> Vec<Arrow> {
    let events =
        events_between(&recording.events, window.fault_us, window.resumed_us + AFTERWARDS_US);
    let known =
        |at_us: u64| recording.earlier.iter().chain(events_between(&recording.events, 0, at_us));
    let ensemble_leader =
        |at_us| known(at_us + AFTERWARDS_US).rfind(|it| store::is_leader(it)).map(|it| it.server);
    let last = events
        .iter()
        .filter_map(MetadataCommit::from_event)
        .rfind(|it| it.recorded.at_us <= window.resumed_us);
    let mut arrows = Vec::new();
    for it in events {
        let mut add = |kind, from: (Server, u64), to: (Server, u64), label: String| {
            let [from_ms, to_ms] = [from.1, to.1].map(|it| window.ms_since_fault(it));
            arrows.push(Arrow {
                kind,
                from: from.0.to_string(),
                to: to.0.to_string(),
                from_ms,
                to_ms,
                label,
            });
        };
        let (here, now) = ((it.server, it.at_us), |server| (server, it.at_us));
        let zookeeper = ensemble_leader(it.at_us).map(now);
        match (&it.event, zookeeper) {
            (Event::EnsembleServer { state: EnsembleState::Follower, .. }, Some(leader)) => {
                add(ArrowKind::Vote, here, leader, "follows".into());
            }
            _ if window.resumed_us < it.at_us => {}
            (Event::VoteRequested { voter, term, pre_vote: false }, _) => {
                add(
                    ArrowKind::VoteRequest,
                    here,
                    now(Server::Controller(*voter)),
                    format!("asks for a vote, term {term}"),
                );
            }
            (Event::Voted { candidate, pre_vote: false, granted, .. }, _) => {
                let label = if *granted { "votes for it" } else { "denies its vote" };
                add(ArrowKind::Vote, here, now(Server::Controller(*candidate)), label.into());
            }
            (Event::ElectionStarted { cause: ElectionTrigger::ZnodeDeleted }, Some(leader)) => {
                add(ArrowKind::Expiry, leader, here, "/controller is deleted".into());
            }
            (Event::ControllerZnodeCreated { .. }, Some(leader)) => {
                add(ArrowKind::VoteRequest, here, leader, "creates /controller".into());
            }
            (
                Event::BrokerFailed { broker, cause: BrokerFailure::ZnodeDeleted, .. },
                Some(leader),
            ) => {
                add(ArrowKind::Expiry, leader, here, format!("session of broker {broker} expired"));
            }
            (Event::BrokerFailed { broker, cause, .. }, _) => {
                let is_expiry = matches!(
                    cause,
                    BrokerFailure::SessionExpired { .. } | BrokerFailure::ZnodeDeleted
                );
                let label = if is_expiry { "session expired" } else { "process is gone" };
                add(ArrowKind::Expiry, here, now(Server::Broker(*broker)), label.into());
            }
            (Event::Committed { position, .. }, _)
                if it.event.scope() == EventCategory::Cluster
                    || last.as_ref().is_some_and(|it| it.position == *position) =>
            {
                let Some(commit) = MetadataCommit::from_event(it) else { continue };
                for server in quorum(known(it.at_us), it.server, zookeeper.map(|it| it.0)) {
                    add(
                        ArrowKind::Commit,
                        (it.server, commit.decided_us),
                        now(server),
                        "commit".into(),
                    );
                }
            }
            (
                Event::MetadataApplied { position, leading: 1.., .. }
                | Event::RequestForwarded { position, .. },
                _,
            ) => {
                let mut commits = events.iter().filter_map(MetadataCommit::from_event);
                let is_shown = it.event.scope() == EventCategory::Cluster
                    || last.as_ref().is_some_and(|it| it.position == *position);
                if let Some(commit) = commits.find(|it| is_shown && it.position == *position) {
                    add(
                        ArrowKind::Publish,
                        (commit.recorded.server, commit.recorded.at_us),
                        here,
                        "new metadata".into(),
                    );
                }
            }
            _ => {}
        }
    }
    arrows.split_off(arrows.len().saturating_sub(ARROWS_MAX))
}

/// The servers to which `controller` sends a commit: the ensemble's leader, or the raft voters that
/// have not exited. `known` has the events up to the commit.
fn quorum<'a>(
    known: impl Iterator<Item = &'a RecordedEvent>,
    controller: Server,
    ensemble_leader: Option<Server>,
) -> Vec<Server> {
    let (mut voters, mut is_zookeeper) = (std::collections::BTreeSet::new(), false);
    for it in known.filter(|it| matches!(it.server, Server::Controller(_))) {
        match it.event {
            Event::Exited => drop(voters.remove(&it.server)),
            Event::Started => drop(voters.insert(it.server)),
            _ => is_zookeeper = it.uses_zookeeper().unwrap_or(is_zookeeper),
        }
    }
    match is_zookeeper {
        true => Vec::from_iter(ensemble_leader),
        false => voters.into_iter().filter(|it| *it != controller).collect(),
    }
}
