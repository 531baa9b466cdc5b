//! Derives each server's role over time from the events.

use std::collections::BTreeMap;

use recorder::{
    BrokerFailure, ElectionTrigger, EnsembleState, Event, ReplicaSample, ResignationCause, Server,
};
use serde::{Deserialize, Serialize};
use util::words::count_with_noun;

use crate::recording::{RecordedEvent, ServerRecording, Window};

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

#[derive(Default)]
struct Roles {
    changes: BTreeMap<Server, Vec<(u64, Role, String)>>,
    /// Whether the controllers are elected through ZooKeeper, where a term is called an epoch.
    is_zookeeper: bool,
}

/// A broker's role is that for `partition`. Without one, it is whether it gains or loses leaders.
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
    let (mut roles, mut samples) = (Roles::default(), samples.into_iter().peekable());
    let events = recording.earlier.iter().chain(&recording.events);
    for it in events.take_while(|it| it.at_us <= window.end_us) {
        while let Some((at_us, server, sample)) = samples.next_if(|sample| sample.0 < it.at_us) {
            roles.apply_sample(at_us, server, sample);
        }
        match it.server {
            Server::Broker(_) => roles.apply_to_broker(it, partition),
            Server::Controller(_) => {
                roles.apply_to_controller(it);
                roles.apply_controllers_view_of_brokers(it, window, partition);
            }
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

impl Roles {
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
        if !matches!(self.role(server), Role::Fenced | Role::Down) {
            self.set_replica(at_us, server, sample.is_leader, sample.leader_epoch);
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
        RecordedEvent { at_us, server, event }: &RecordedEvent,
        partition: Option<i32>,
    ) {
        match event {
            Event::Exited => self.set(*at_us, *server, Role::Down, "down"),
            Event::Started => self.set(*at_us, *server, Role::Fenced, "starting"),
            Event::PartitionChanged { partition: id, after, .. } if Some(id.index) == partition => {
                self.set_replica(*at_us, *server, true, after.leader_epoch);
            }
            _ => {}
        }
    }

    fn apply_controllers_view_of_brokers(
        &mut self,
        recorded: &RecordedEvent,
        window: Window,
        partition: Option<i32>,
    ) {
        let at_us = recorded.at_us;
        let is_shown =
            partition.is_none() && (window.fault_us..=window.resumed_us).contains(&at_us);
        match recorded.event {
            Event::BrokerFailed { broker, cause: BrokerFailure::ProcessExited, .. } => {
                self.set(at_us, Server::Broker(broker), Role::Down, "down");
            }
            Event::BrokerFenced { broker } if self.role(Server::Broker(broker)) != Role::Down => {
                self.set(at_us, Server::Broker(broker), Role::Fenced, "fenced");
            }
            Event::BrokerUnfenced { broker } => {
                let label = if partition.is_some() { "follower" } else { "running" };
                self.set(at_us, Server::Broker(broker), Role::Follower, label);
            }
            Event::LeadersMoved { from, to, partitions } if is_shown => {
                let count = count_with_noun(partitions, "partition");
                if let Some(to) = to {
                    self.set(
                        at_us,
                        Server::Broker(to),
                        Role::Leader,
                        format!("new leader of {count}"),
                    );
                }
                // Only the move shows that the failed broker was a leader.
                let old = from.and_then(|it| self.changes.get_mut(&Server::Broker(it)));
                let old = old.and_then(|it| it.iter_mut().rfind(|it| it.1 == Role::Follower));
                old.into_iter()
                    .for_each(|it| (it.1, it.2) = (Role::Leader, "partition leader".into()));
            }
            _ => {}
        }
    }

    fn apply_to_controller(&mut self, recorded: &RecordedEvent) {
        let RecordedEvent { at_us, server, event } = recorded;
        self.is_zookeeper = recorded.uses_zookeeper().unwrap_or(self.is_zookeeper);
        let unit = if self.is_zookeeper { "epoch" } else { "term" };
        let (role, label) = match *event {
            Event::Exited => (Role::Down, "down".into()),
            Event::Elected { epoch } | Event::ServingAgain { epoch } => {
                let servers = Vec::from_iter(self.changes.keys().copied());
                for other in servers.into_iter().filter(|it| it != server) {
                    match (other, self.role(other)) {
                        (Server::Controller(_), Role::Candidate | Role::Fenced) => {
                            self.set(*at_us, other, Role::Follower, "standby")
                        }
                        (Server::Controller(_), Role::Leader) => {
                            self.set(*at_us, other, Role::Fenced, "replaced")
                        }
                        _ => {}
                    }
                }
                (Role::Leader, format!("active controller, {unit} {epoch}"))
            }
            Event::Resigned { cause: ResignationCause::StoreUnavailable, epoch } => {
                (Role::Fenced, format!("waits for its store, {unit} {epoch}"))
            }
            Event::Started | Event::Resigned { .. } => (Role::Follower, "standby".into()),
            Event::ControllerLost { .. } | Event::ZookeeperConnected
                if matches!(self.role(*server), Role::Fenced | Role::Unknown) =>
            {
                (Role::Follower, "standby".into())
            }
            Event::ElectionStarted { cause }
                if self.is_zookeeper || cause == ElectionTrigger::Timeout =>
            {
                (Role::Candidate, "candidate".into())
            }
            Event::VoteRequested { term, pre_vote: false, .. }
                if self.role(*server) != Role::Leader =>
            {
                (Role::Candidate, format!("candidate, term {term}"))
            }
            Event::Voted { term, pre_vote: false, granted: true, .. } => {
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
