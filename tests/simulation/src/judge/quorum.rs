//! Checks that connected servers have a controller. It knows only the state of the links and what
//! the controllers answer to DescribeQuorum.
//!
//! Two servers are connected if each gets responses from the other.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use grpc::DescribeQuorumReply;

use crate::cluster::{ClusterLayout, id_of};
use crate::kernel::{NodeId, SECOND, Time};

/// Five default election timeouts.
const ELECTION_MAX: Time = 5 * SECOND;
/// The ZooKeeper session timeout plus five seconds.
const SESSION_AND_ELECTION_MAX: Time = 8 * SECOND;
/// How many round trips an election may take on top of its timeouts.
const ROUND_TRIPS_MAX: u64 = 20;
/// How soon the controllers must say that they have lost committed entries.
const LOSS_REPORT_MAX: Time = 10 * SECOND;

/// The kind of a violation, and its description.
type Failure = (&'static str, String);

/// The state of the network and the servers, which changes only when a fault starts or ends.
pub struct Surroundings<'a> {
    pub is_connected: &'a dyn Fn(NodeId, NodeId) -> bool,
    /// The round trip between two controllers, if a fault has lengthened it.
    pub round_trip: Time,
    /// Whether the quorum may be unavailable although its servers are connected: a mode switch has
    /// paused metadata writes, or another kind of fault is active, such as a full disk.
    pub is_disturbed: bool,
    /// Whether the controllers may hand over the leadership on purpose.
    pub may_transfer: bool,
    /// When a controller was elected without committed entries, because its voters had lost them.
    pub entries_lost_at: Option<Time>,
}

#[derive(Clone, Copy)]
struct ActiveController {
    node: NodeId,
    generation: u32,
    term: u64,
    is_raft: bool,
    seen_at: Time,
}

pub struct QuorumChecker {
    layout: ClusterLayout,
    /// The time that a new controller needs to load the metadata from a throttled ZooKeeper ensemble.
    load_time: Time,
    /// Since when each pair of servers is connected. A running server is connected to itself.
    connected_since: BTreeMap<(NodeId, NodeId), Time>,
    /// The longest round trip so far. Leases and timeouts may still be adapted to it.
    round_trip: Time,
    transferable_at: Time,
    active: Option<ActiveController>,
    /// The raft voters in the active controller's last DescribeQuorum response.
    voters: Vec<NodeId>,
    /// Since when the active controller has served without interruption.
    elected_at: Time,
    /// The highest generation and term that any controller has reported.
    highest: (u32, u64),
    /// The offsets that raft leaders have reported as committed, oldest first.
    committed: VecDeque<(Time, u64)>,
    has_seen_rejection: bool,
    has_lost_entries: bool,
    failure: Option<Failure>,
}

impl QuorumChecker {
    pub fn new(layout: ClusterLayout, load_time: Time) -> Self {
        Self {
            layout,
            load_time,
            connected_since: BTreeMap::new(),
            round_trip: 0,
            transferable_at: 0,
            active: None,
            voters: Vec::new(),
            elected_at: 0,
            highest: (0, 0),
            committed: VecDeque::new(),
            has_seen_rejection: false,
            has_lost_entries: false,
            failure: None,
        }
    }

    /// Records the current surroundings, and returns the first violation so far.
    pub fn check(&mut self, seen: &Surroundings<'_>, now: Time) -> Option<Failure> {
        if let Some(lost_at) = seen.entries_lost_at {
            self.has_lost_entries = true;
            let what = "committed entries are lost, and no controller says so".to_owned();
            return (!self.has_seen_rejection && now > lost_at + LOSS_REPORT_MAX)
                .then_some(("silent-loss", what));
        }
        self.check_some_controller_is_active(now);
        let servers = self.layout.controller_nodes().start..self.layout.zookeeper_nodes().end;
        for pair in pairs(servers) {
            match !seen.is_disturbed && (seen.is_connected)(pair.0, pair.1) {
                true => drop(self.connected_since.entry(pair).or_insert(now)),
                false => drop(self.connected_since.remove(&pair)),
            }
        }
        self.round_trip = self.round_trip.max(seen.round_trip);
        if seen.may_transfer {
            self.transferable_at = now;
        }
        self.failure.clone()
    }

    pub fn on_reply(&mut self, node: NodeId, reply: &DescribeQuorumReply, now: Time) {
        self.has_seen_rejection |= reply.store_rejection_message().is_some();
        let (generation, term) = (reply.generation, reply.epoch.map_or(0, |it| it.term));
        let current = self.active.filter(|it| it.is_raft && it.generation == generation);
        if let Some(leader) = current.filter(|_| !self.has_lost_entries) {
            match term > leader.term {
                true => self.check_deposed(leader, node, now),
                false => self.check_caught_up(leader, node, reply, now),
            }
        }
        self.highest = self.highest.max((generation, term));
        let is_newest = self.active.is_none_or(|it| (it.generation, it.term) <= (generation, term));
        if reply.active_id == reply.answered_by && is_newest {
            if self.active.is_none_or(|it| it.generation != generation) {
                self.committed.clear();
            }
            if self.active.is_none_or(|it| it.term != term || it.seen_at + SECOND < now) {
                self.elected_at = now;
            }
            let is_voter =
                |node: &NodeId| reply.members.iter().any(|it| it.id == id_of(*node) && it.voter);
            self.voters = self.layout.controller_nodes().filter(is_voter).collect();
            let is_raft = reply.mode == "raft";
            self.active = Some(ActiveController { node, generation, term, is_raft, seen_at: now });
            self.committed.push_back((now, reply.committed_offset));
        }
    }

    /// Without further responses, nothing shows whether a controller is active.
    pub fn on_watch_ended(&mut self) {
        self.active = None;
    }

    fn check_some_controller_is_active(&mut self, now: Time) {
        let Some(last) = self.active else { return };
        let limit = match last.is_raft {
            true => self.election_max(),
            false => SESSION_AND_ELECTION_MAX + self.load_time,
        };
        let since = now.saturating_sub(limit);
        let connected = match last.is_raft {
            _ if last.seen_at >= since => None,
            true => self.majorities().find(|it| self.are_all_connected(it, since)),
            false => (self.layout.controller_nodes())
                .flat_map(|it| self.layout.zookeeper_nodes().map(move |server| vec![it, server]))
                .find(|it| self.are_all_connected(it, since)),
        };
        if let Some(nodes) = connected {
            let (ids, limit) = (Vec::from_iter(nodes.into_iter().map(id_of)), limit / SECOND);
            let what = format!("no controller was active for {limit} s, with {ids:?} connected");
            self.failure.get_or_insert(("no-controller", what));
        }
    }

    /// Checks the first sign of a term after that of `leader`.
    fn check_deposed(&mut self, leader: ActiveController, by: NodeId, now: Time) {
        let since = now.saturating_sub(self.election_max());
        let followers = self.voters.iter().filter(|it| self.is_connected(leader.node, **it, since));
        if followers.count() > self.voters.len() / 2
            && self.transferable_at < since
            && self.highest <= (leader.generation, leader.term)
        {
            let (id, term, by) = (id_of(leader.node), leader.term, id_of(by));
            let what = format!(
                "controller {by} has left term {term}, whose leader {id} is connected to a majority"
            );
            self.failure.get_or_insert(("deposed", what));
        }
    }

    /// A voter that is connected to the active controller must store what is committed.
    fn check_caught_up(
        &mut self,
        leader: ActiveController,
        node: NodeId,
        reply: &DescribeQuorumReply,
        now: Time,
    ) {
        let since = now.saturating_sub(self.election_max());
        let own = reply.members.iter().find(|it| it.id == reply.answered_by);
        let log_end = own.map_or(-1, |it| it.log_end_offset);
        let due = self.committed.iter().rfind(|(at, _)| *at <= since).map_or(-1, |it| it.1 as i64);
        let has_led = self.elected_at <= since && leader.seen_at + SECOND >= now;
        let is_reached = self.voters.contains(&node) && self.is_connected(leader.node, node, since);
        if has_led && is_reached && log_end < due {
            let what = format!(
                "the log of controller {} ends at {log_end}, although {due} is long committed",
                id_of(node)
            );
            self.failure.get_or_insert(("lagging", what));
        }
    }

    fn election_max(&self) -> Time {
        ELECTION_MAX + ROUND_TRIPS_MAX * self.round_trip
    }

    fn majorities(&self) -> impl Iterator<Item = Vec<NodeId>> {
        let count = self.voters.len();
        let sets = (0..1_u32 << count).filter(move |it| it.count_ones() as usize == count / 2 + 1);
        sets.map(move |set| {
            (0..count).filter(|it| set >> it & 1 == 1).map(|it| self.voters[it]).collect()
        })
    }

    fn are_all_connected(&self, nodes: &[NodeId], since: Time) -> bool {
        nodes.iter().all(|one| nodes.iter().all(|other| self.is_connected(*one, *other, since)))
    }

    fn is_connected(&self, one: NodeId, other: NodeId, since: Time) -> bool {
        self.connected_since.get(&(one.min(other), one.max(other))).is_some_and(|it| *it <= since)
    }
}

fn pairs(nodes: Range<NodeId>) -> impl Iterator<Item = (NodeId, NodeId)> {
    let end = nodes.end;
    nodes.flat_map(move |one| (one..end).map(move |other| (one, other)))
}
