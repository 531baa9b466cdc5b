//! Derives each server's role over time, from its own events and samples alone.
//!
//! A server that is isolated or paused therefore keeps the role that it believes it has.

use std::collections::BTreeMap;

use recorder::{
    ElectionTrigger, EnsembleState, Epoch, Event, ReplicaSample, ResignationCause, Server,
};
use serde::{Deserialize, Serialize};
use util::words::count_with_noun;

use crate::recording::{RecordedEvent, ServerRecording, Window};

/// The resolution of a replay's times.
const SAMPLE_US: u64 = 100;

/// What a server is to its partition, to the controllers or to the ensemble.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Role {
    Leader,
    Follower,
    Candidate,
    /// It runs, but may not serve.
    Fenced,
    Down,
    Unknown,
}

/// A role that lasts until the next change.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RoleChange {
    pub at_ms: f64,
    pub role: Role,
    /// For example, `active, term 2`.
    pub label: String,
}

struct Roles<'a> {
    recording: &'a ServerRecording,
    changes: BTreeMap<Server, Vec<(u64, Role, String)>>,
    /// The generation that serves. The elections in the target of a switch change no role.
    generation: Option<u32>,
    /// The leader epoch that each broker has received, but not applied yet.
    received: BTreeMap<Server, i32>,
}

/// A broker's role is that for `partition`. Without one, it is whether it leads any that change.
pub(crate) fn role_changes(
    recording: &ServerRecording,
    window: Window,
    partition: Option<i32>,
) -> BTreeMap<Server, Vec<RoleChange>> {
    let samples = recording.samples.iter().flat_map(|(server, samples)| {
        samples.iter().filter_map(move |(at_us, replicas)| {
            Some((*at_us, *server, *replicas.iter().find(|it| Some(it.partition) == partition)?))
        })
    });
    let mut samples = Vec::from_iter(samples.filter(|it| it.0 <= window.end_us));
    samples.sort_by_key(|it| it.0);
    let mut roles =
        Roles { recording, changes: BTreeMap::new(), generation: None, received: BTreeMap::new() };
    let mut samples = samples.into_iter().peekable();
    let events = recording.earlier.iter().chain(&recording.events);
    for it in events.take_while(|it| it.at_us <= window.end_us) {
        while let Some((at_us, server, sample)) = samples.next_if(|sample| sample.0 < it.at_us) {
            roles.apply_sample(at_us, server, sample);
        }
        match it.server {
            Server::Broker(_) => roles.apply_to_broker(it, window, partition),
            Server::Controller(_) => roles.apply_to_controller(it),
            Server::ZooKeeper(_) => roles.apply_to_zookeeper(it),
        }
    }
    samples.for_each(|(at_us, server, sample)| roles.apply_sample(at_us, server, sample));
    let visible = |changes: Vec<(u64, Role, String)>| {
        let first = changes.iter().rposition(|it| it.0 <= window.start_us).unwrap_or(0);
        let change = |(at_us, role, label): (u64, _, _)| RoleChange {
            at_ms: window.ms_since_fault(at_us.max(window.start_us)),
            role,
            label,
        };
        changes.into_iter().skip(first).map(change).collect()
    };
    roles.changes.into_iter().map(|(server, changes)| (server, visible(changes))).collect()
}

impl Roles<'_> {
    fn set(&mut self, at_us: u64, server: Server, role: Role, label: impl Into<String>) {
        let (changes, label) = (self.changes.entry(server).or_default(), label.into());
        if changes.last().is_none_or(|it| (it.1, &it.2) != (role, &label)) {
            changes.push((at_us, role, label));
        }
    }

    fn role(&self, server: Server) -> Role {
        self.changes.get(&server).and_then(|it| it.last()).map_or(Role::Unknown, |it| it.1)
    }

    fn apply_sample(&mut self, at_us: u64, server: Server, sample: ReplicaSample) {
        match self.changes.get_mut(&server).and_then(|it| it.last_mut()) {
            // The lab notes an exit when it sends the signal, which the process may outlast.
            Some((down_us, Role::Down, _)) => *down_us = at_us + SAMPLE_US,
            // A fenced broker still follows.
            Some((_, Role::Fenced, _)) if !sample.is_leader => {}
            _ => self.set_replica(at_us, server, sample.is_leader, sample.leader_epoch),
        }
    }

    fn set_replica(&mut self, at_us: u64, server: Server, is_leader: bool, epoch: i32) {
        match is_leader {
            true => {
                self.set(at_us, server, Role::Leader, format!("partition leader, epoch {epoch}"))
            }
            false => self.set(at_us, server, Role::Follower, "follower"),
        }
    }

    fn apply_to_broker(
        &mut self,
        recorded: &RecordedEvent,
        window: Window,
        partition: Option<i32>,
    ) {
        let RecordedEvent { at_us, server, event } = recorded;
        let (role, label) = match *event {
            Event::Exited => (Role::Down, "down".into()),
            Event::Started => (Role::Fenced, "starting".into()),
            Event::FencingLearned { is_fenced: true } => (Role::Fenced, "fenced".into()),
            Event::FencingLearned { is_fenced: false } if self.role(*server) != Role::Leader => {
                (Role::Follower, "running".into())
            }
            // An older release does not record that it was unfenced.
            Event::ControllerConnected if !self.records_fencing(*server) => {
                (Role::Follower, "running".into())
            }
            Event::PartitionChanged { partition: ref id, ref after, .. }
                if Some(id.index) == partition =>
            {
                self.received.insert(*server, after.leader_epoch);
                return;
            }
            Event::MetadataApplied { .. } if let Some(epoch) = self.received.remove(server) => {
                return self.set_replica(*at_us, *server, true, epoch);
            }
            Event::MetadataApplied { leading: leading @ 1.., .. }
                if partition.is_none() && (window.fault_us..=window.resumed_us).contains(at_us) =>
            {
                (Role::Leader, format!("leads {}", count_with_noun(leading, "changed partition")))
            }
            _ => return,
        };
        self.set(*at_us, *server, role, label);
    }

    fn records_fencing(&self, server: Server) -> bool {
        let mut events = self.recording.earlier.iter().chain(&self.recording.events);
        events.any(|it| it.server == server && matches!(it.event, Event::FencingLearned { .. }))
    }

    fn apply_to_controller(&mut self, RecordedEvent { at_us, server, event }: &RecordedEvent) {
        if let Event::Elected { epoch } | Event::ControllerFollowed { epoch, .. } = event {
            self.generation = self.generation.max(Some(epoch.generation));
        }
        let is_zookeeper = |generation| self.recording.is_zookeeper(generation);
        // ZooKeeper mode calls a term an epoch.
        let term = |Epoch { generation, term }| match is_zookeeper(generation) {
            Some(true) => format!("epoch {term}"),
            _ => format!("term {term}"),
        };
        let is_standby = self.role(*server) != Role::Leader;
        let may_elect = |in_zookeeper: bool| {
            is_standby && self.generation.and_then(is_zookeeper) != Some(!in_zookeeper)
        };
        let (role, label) = match *event {
            Event::Exited => (Role::Down, "down".into()),
            Event::Elected { epoch } | Event::ServingAgain { epoch } => {
                (Role::Leader, format!("active controller, {}", term(epoch)))
            }
            Event::Resigned { cause: ResignationCause::StoreUnavailable, epoch } => {
                let what = match is_zookeeper(epoch.generation) {
                    Some(false) => "has no majority",
                    _ => "waits for its store",
                };
                (Role::Fenced, format!("{what}, {}", term(epoch)))
            }
            Event::Started | Event::Resigned { .. } => (Role::Follower, "standby".into()),
            Event::ControllerFollowed { epoch, .. } => {
                (Role::Follower, format!("standby, {}", term(epoch)))
            }
            Event::ControllerLost { .. } | Event::ZookeeperConnected
                if matches!(self.role(*server), Role::Fenced | Role::Unknown) =>
            {
                (Role::Follower, "standby".into())
            }
            Event::ElectionStarted { cause }
                if match cause {
                    ElectionTrigger::Timeout => may_elect(false),
                    ElectionTrigger::ProcessExited => {
                        is_standby && self.generation.and_then(is_zookeeper) == Some(true)
                    }
                    _ => may_elect(true),
                } =>
            {
                (Role::Candidate, "candidate".into())
            }
            Event::VoteRequested { term, pre_vote: false, .. } if may_elect(false) => {
                (Role::Candidate, format!("candidate, term {term}"))
            }
            Event::Voted { term, pre_vote: false, granted: true, .. } if may_elect(false) => {
                (Role::Follower, format!("standby, term {term}"))
            }
            _ => return,
        };
        self.set(*at_us, *server, role, label);
    }

    fn apply_to_zookeeper(&mut self, RecordedEvent { at_us, server, event }: &RecordedEvent) {
        let (role, label) = match *event {
            Event::Exited => (Role::Down, "down".into()),
            Event::EnsembleServer { state, .. } => match state {
                EnsembleState::Leader { epoch } => {
                    (Role::Leader, format!("ZooKeeper leader, epoch {epoch}"))
                }
                EnsembleState::Follower => (Role::Follower, "follower".into()),
                EnsembleState::Electing => (Role::Candidate, "electing".into()),
                EnsembleState::Down => (Role::Down, "down".into()),
                EnsembleState::Unresponsive | EnsembleState::Unknown => {
                    (Role::Unknown, "does not respond".into())
                }
            },
            _ => return,
        };
        self.set(*at_us, *server, role, label);
    }
}
