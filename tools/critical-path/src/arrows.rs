//! Derives the messages that the replay draws between lanes: votes, commits and session expiries.
//!
//! A message arrives only if its receiver recorded it. A ZooKeeper server records nothing, so its
//! response stands in, and its own report says whether it was the leader.

use std::collections::BTreeMap;

use recorder::{
    BrokerFailure, ElectionTrigger, EnsembleState, EntryContent, Event, EventCategory, Server,
    StoreEvent,
};
use serde::{Deserialize, Serialize};

use crate::control::MetadataCommit;
use crate::recording::{RecordedEvent, ServerRecording, Window, events_between};
use crate::store;

const ARROWS_MAX: usize = 60;
/// How long after the outage a poll may still show a ZooKeeper server joining its leader.
const AFTERWARDS_US: u64 = 100_000;
/// What a server records later than this after a message was sent is a repetition of it.
const DELIVERY_US: u64 = 1_000_000;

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
    /// Whether the receiver did not record it.
    #[serde(default)]
    pub is_lost: bool,
}

struct Arrows<'a> {
    recording: &'a ServerRecording,
    window: Window,
    /// The last commit of the outage, which is drawn even if it is a routine one.
    last: Option<MetadataCommit<'a>>,
    found: Vec<Arrow>,
}

/// The arrows from the fault to the end of the outage. The last ones are kept.
pub(crate) fn arrows(recording: &ServerRecording, window: Window) -> Vec<Arrow> {
    let during = events_between(&recording.events, window.fault_us, window.resumed_us);
    let last = during.iter().filter_map(MetadataCommit::from_event).next_back();
    let mut arrows = Arrows { recording, window, last, found: Vec::new() };
    for it in events_between(&recording.events, window.fault_us, window.resumed_us + AFTERWARDS_US)
    {
        arrows.add_zookeeper_message(it);
    }
    during.iter().for_each(|it| arrows.add_vote(it));
    during.iter().for_each(|it| arrows.add_publication(it, during));
    arrows.add_raft_entries(during);
    let mut found = arrows.found;
    found.sort_by(|one, other| one.from_ms.total_cmp(&other.from_ms));
    found.split_off(found.len().saturating_sub(ARROWS_MAX))
}

impl<'a> Arrows<'a> {
    /// `to` has the time at which the receiver recorded the message, if it did.
    fn add(
        &mut self,
        kind: ArrowKind,
        from: (Server, u64),
        to: (Server, Option<u64>),
        label: &str,
    ) {
        let from_ms = self.window.ms_since_fault(from.1);
        self.found.push(Arrow {
            kind,
            from: from.0.to_string(),
            to: to.0.to_string(),
            from_ms,
            to_ms: to.1.map_or(from_ms, |it| self.window.ms_since_fault(it).max(from_ms)),
            label: label.into(),
            is_lost: to.1.is_none(),
        });
    }

    /// The events that `receiver` recorded while a message sent at `sent_us` could arrive.
    fn on_arrival(
        &self,
        receiver: Server,
        sent_us: u64,
    ) -> impl Iterator<Item = &'a RecordedEvent> + use<'a> {
        let [from_us, to_us] = [sent_us.saturating_sub(AFTERWARDS_US), sent_us + DELIVERY_US];
        events_between(&self.recording.events, from_us, to_us)
            .iter()
            .filter(move |it| it.server == receiver)
    }

    fn is_drawn(&self, commit: &MetadataCommit<'_>) -> bool {
        commit.recorded.event.scope() == EventCategory::Cluster
            || self.last.as_ref().is_some_and(|it| it.position == commit.position)
    }

    fn add_vote(&mut self, sent: &RecordedEvent) {
        let (here, Server::Controller(me)) = ((sent.server, sent.at_us), sent.server) else {
            return;
        };
        match sent.event {
            Event::VoteRequested { voter, term, pre_vote: false } => {
                let voter = Server::Controller(voter);
                let voted = self.on_arrival(voter, sent.at_us).find(|it| {
                    matches!(it.event, Event::Voted { candidate, term: of, pre_vote: false, .. }
                        if (candidate, of) == (me, term))
                });
                let label = format!("asks for a vote, term {term}");
                self.add(ArrowKind::VoteRequest, here, (voter, voted.map(|it| it.at_us)), &label);
            }
            Event::Voted { candidate, term, pre_vote: false, granted } => {
                let candidate = Server::Controller(candidate);
                let received = self.on_arrival(candidate, sent.at_us).find(|it| {
                    matches!(it.event, Event::VoteReceived { voter, term: of, .. }
                        if (voter, of) == (me, term))
                });
                // A candidate that has its majority no longer reads responses.
                let has_won = self
                    .on_arrival(candidate, sent.at_us)
                    .any(|it| matches!(it.event, Event::Elected { epoch } if epoch.term == term));
                if received.is_some() || !has_won {
                    let label = if granted { "votes for it" } else { "denies its vote" };
                    let to = (candidate, received.map(|it| it.at_us));
                    self.add(ArrowKind::Vote, here, to, label);
                }
            }
            _ => {}
        }
    }

    fn is_switching(&self, at_us: u64) -> bool {
        let earlier = events_between(&self.recording.events, self.window.start_us, at_us);
        let last = earlier.iter().rfind(|it| matches!(it.event, Event::SwitchStep { .. }));
        last.is_some_and(|it| it.is_switch_step("planned"))
    }

    fn add_zookeeper_message(&mut self, it: &RecordedEvent) {
        let commit = MetadataCommit::from_event(it).filter(|commit| {
            let generation = commit.position.epoch.generation;
            self.is_drawn(commit) && self.recording.is_zookeeper(generation) == Some(true)
        });
        let (kind, is_sent, label) = match it.event {
            Event::EnsembleServer { state: EnsembleState::Follower, .. } => {
                (ArrowKind::Vote, true, "follows".into())
            }
            _ if self.window.resumed_us < it.at_us => return,
            // During a switch to ZooKeeper, the /controller znode is missing although no session expired.
            Event::ElectionStarted { cause: ElectionTrigger::ZnodeDeleted }
                if !self.is_switching(it.at_us) =>
            {
                (ArrowKind::Expiry, false, "there is no /controller".into())
            }
            Event::ControllerZnodeCreated { .. } => {
                (ArrowKind::VoteRequest, true, "creates /controller".into())
            }
            Event::BrokerFailed { broker, cause: BrokerFailure::ZnodeDeleted, .. } => {
                (ArrowKind::Expiry, false, format!("session of broker {broker} expired"))
            }
            _ if commit.is_some() => (ArrowKind::Commit, true, "writes znodes".into()),
            _ => return,
        };
        let Some(leader) = self.ensemble_leader(it.at_us).filter(|leader| *leader != it.server)
        else {
            return;
        };
        let sent_us = commit.map_or(it.at_us, |it| it.decided_us);
        let (from, to) = if is_sent { (it.server, leader) } else { (leader, it.server) };
        self.add(kind, (from, sent_us), (to, Some(it.at_us)), &label);
    }

    /// The ZooKeeper server that led at `at_us` by its own report, which a poll may show late.
    fn ensemble_leader(&self, at_us: u64) -> Option<Server> {
        let known = events_between(&self.recording.events, 0, at_us + AFTERWARDS_US);
        let mut epochs = BTreeMap::new();
        for it in self.recording.earlier.iter().chain(known) {
            match store::state(it) {
                Some(EnsembleState::Leader { epoch }) => drop(epochs.insert(it.server, epoch)),
                None if it.event != Event::Exited => {}
                _ => drop(epochs.remove(&it.server)),
            }
        }
        epochs.into_iter().max_by_key(|it| it.1).map(|it| it.0)
    }

    fn add_publication(&mut self, applied: &RecordedEvent, during: &[RecordedEvent]) {
        let (Event::MetadataApplied { position, leading: 1.., .. }
        | Event::RequestForwarded { position, .. }) = applied.event
        else {
            return;
        };
        if applied.event.scope() != EventCategory::Cluster
            && self.last.as_ref().is_none_or(|it| it.position != position)
        {
            return;
        }
        let mut commits = during.iter().filter_map(MetadataCommit::from_event);
        if let Some(MetadataCommit { recorded, .. }) = commits.find(|it| it.position == position) {
            let (from, to) =
                ((recorded.server, recorded.at_us), (applied.server, Some(applied.at_us)));
            self.add(ArrowKind::Publish, from, to, "new metadata");
        }
    }

    /// Adds the entries that a raft leader sent: the first of its term, those of the commits that are
    /// drawn, and those that never reached another voter.
    fn add_raft_entries(&mut self, during: &[RecordedEvent]) {
        let (recording, Window { fault_us, resumed_us, .. }) = (self.recording, self.window);
        let store = &recording.store;
        // For each store and voter, the term that it leads.
        let mut voters: BTreeMap<(u32, Server), Option<u64>> = BTreeMap::new();
        for (at, it) in store.iter().enumerate().take_while(|it| it.1.at_us <= resumed_us) {
            let (generation, index, term, content) = match &it.event {
                StoreEvent::RaftVote { generation, term, candidate, is_leader_known } => {
                    let leads = *is_leader_known && Server::Controller(*candidate) == it.server;
                    voters.insert((*generation, it.server), leads.then_some(*term));
                    continue;
                }
                StoreEvent::RaftAppended { generation, index, term, content }
                    if fault_us <= it.at_us
                        && voters.get(&(*generation, it.server)) == Some(&Some(*term)) =>
                {
                    (*generation, *index, *term, content)
                }
                _ => continue,
            };
            // A voter that has just started lists the entries on its disk.
            let is_fresh = store[..at].iter().rev().any(|earlier| {
                earlier.server == it.server
                    && matches!(earlier.event, StoreEvent::RaftCommitted { .. })
            });
            let others = voters.keys().filter(|key| key.0 == generation && key.1 != it.server);
            let receipts = Vec::from_iter(others.filter_map(|(_, voter)| {
                Some((*voter, self.receipt(*voter, it.at_us, (generation, index, term))?))
            }));
            let is_drawn = during.iter().filter_map(MetadataCommit::from_event).any(|commit| {
                (commit.position.epoch.generation, commit.position.offset) == (generation, index)
                    && self.is_drawn(&commit)
            });
            let is_alone = receipts.iter().all(|it| it.1.is_none());
            if is_fresh && (is_drawn || is_alone || *content == EntryContent::Empty) {
                let label = format!("entry {index}");
                for to in receipts {
                    self.add(ArrowKind::Commit, (it.server, it.at_us), to, &label);
                }
            }
        }
    }

    /// When `voter` appended the entry with this generation, index and term, if it did. `None` if its
    /// events of that time were discarded.
    fn receipt(&self, voter: Server, sent_us: u64, entry: (u32, u64, u64)) -> Option<Option<u64>> {
        let store = &self.recording.store;
        let known = &store[..store.partition_point(|it| it.at_us <= sent_us + DELIVERY_US)];
        for it in known.iter().rev().filter(|it| it.server == voter) {
            match it.event {
                StoreEvent::RaftAppended { generation, index, term, .. }
                    if (generation, index, term) == entry =>
                {
                    return Some(Some(it.at_us));
                }
                StoreEvent::Discarded if it.at_us <= sent_us + AFTERWARDS_US => return None,
                _ if it.at_us + AFTERWARDS_US < sent_us => break,
                _ => {}
            }
        }
        Some(None)
    }
}
