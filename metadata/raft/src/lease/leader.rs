//! The leader's side of the lease: what it asks of each voter, and how long it may serve.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use mutants::Mutant;
use tokio::time::Instant;

use super::reached_by_majority;
use super::round_trips::RoundTrips;
use crate::config::Timing;
use crate::types::{NodeKey, Vote};

/// A voter's response to an AppendEntries request, by which it accepts the sender as its leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Acknowledgement {
    pub from: NodeKey,
    pub leader: Vote,
    pub sent_at: Instant,
    /// The lease that the voter has granted. It started after `sent_at`.
    pub granted: Duration,
}

#[derive(Debug)]
pub(crate) struct LeaderLease {
    me: NodeKey,
    timing: Timing,
    voter_sets: Vec<BTreeSet<NodeKey>>,
    peers: BTreeMap<NodeKey, PeerState>,
    /// The vote under which this controller has begun to transfer its leadership.
    resigned: Option<Vote>,
}

#[derive(Debug, Default)]
struct PeerState {
    round_trips: RoundTrips,
    heard_at: Option<Instant>,
    grant: Option<(Vote, Instant)>,
}

impl LeaderLease {
    pub(crate) fn new(me: NodeKey, timing: Timing) -> Self {
        Self { me, timing, voter_sets: Vec::new(), peers: BTreeMap::new(), resigned: None }
    }

    pub(crate) fn set_voters(&mut self, voter_sets: &[BTreeSet<NodeKey>]) {
        if self.voter_sets != voter_sets {
            self.voter_sets = voter_sets.to_vec();
            self.peers.retain(|key, _| voter_sets.iter().any(|it| it.contains(key)));
        }
    }

    /// The lease to ask of `to`. A leader that no majority responds to asks for none, so that the
    /// voters which it still reaches can elect another.
    pub(crate) fn to_request(&self, leader: Vote, to: NodeKey, now: Instant) -> Duration {
        let may_ask =
            self.has_majority(leader, now) || mutants::active(Mutant::RenewLeaseWithoutMajority);
        if may_ask { self.length_for(&to) } else { Duration::ZERO }
    }

    /// Whether this controller leads under `vote`, and a majority still responds to it.
    pub(crate) fn has_majority(&self, vote: Vote, now: Instant) -> bool {
        let leads =
            vote.committed && vote.leader_id.voted_for == self.me && self.resigned != Some(vote);
        let responds = |key: &NodeKey| self.responds(key, now);
        leads
            && (reached_by_majority(&self.voter_sets, responds) == Some(true)
                || self.valid_until(vote, now).is_some())
    }

    pub(crate) fn responds(&self, voter: &NodeKey, now: Instant) -> bool {
        *voter == self.me
            || self.heard_at(voter).is_some_and(|at| now < at + self.length_for(voter))
    }

    /// When the lease ends. `None` if this leader does not hold it `now`.
    pub(crate) fn valid_until(&self, leader: Vote, now: Instant) -> Option<Instant> {
        let granted_until = |key: &NodeKey| match *key == self.me {
            true => Some(now + self.timing.lease_max()),
            false => self.peers.get(key)?.grant.filter(|it| it.0 == leader).map(|it| it.1),
        };
        let until = reached_by_majority(&self.voter_sets, granted_until).flatten();
        until.filter(|until| now < *until && self.resigned != Some(leader))
    }

    /// The peers whose round trip is too long for any lease.
    pub(crate) fn too_distant(&self, now: Instant) -> Vec<(NodeKey, Duration)> {
        let since = now.checked_sub(self.timing.commit_timeout() * 2);
        let bounds = self.peers.iter().filter_map(|(key, it)| {
            it.round_trips.lower_bound(since).map(|round_trip| (*key, round_trip))
        });
        bounds.filter(|(_, round_trip)| *round_trip > self.timing.round_trip_max()).collect()
    }

    pub(crate) fn on_round_trip(&mut self, to: NodeKey, sent_at: Instant, now: Instant) {
        self.peers.entry(to).or_default().round_trips.record(sent_at, now);
    }

    pub(crate) fn on_vote_granted(&mut self, from: NodeKey, now: Instant) {
        self.peers.entry(from).or_default().heard_at = Some(now);
    }

    pub(crate) fn on_acknowledged(&mut self, acknowledgement: Acknowledgement, now: Instant) {
        let Acknowledgement { from, leader, sent_at, granted } = acknowledgement;
        let factor = if mutants::active(Mutant::OutliveLease) { 4 } else { 1 };
        let (peer, until) = (self.peers.entry(from).or_default(), sent_at + granted * factor);
        peer.heard_at = Some(now);
        if peer.grant.is_none_or(|it| it.0 < leader || it.0 == leader && it.1 < until) {
            peer.grant = Some((leader, until));
        }
    }

    /// Stops relying on a voter whose connection has broken. That voter may now conclude that this
    /// process has exited, or may itself have restarted.
    pub(crate) fn on_connection_lost(&mut self, to: NodeKey) {
        self.peers.entry(to).or_default().grant = None;
    }

    /// Gives up the lease, because the voters will elect the successor despite their promises.
    pub(crate) fn on_transfer(&mut self, leader: Vote) {
        self.resigned = Some(leader);
    }

    /// When the peer last accepted this controller as the leader, or voted for it.
    pub(crate) fn heard_at(&self, peer: &NodeKey) -> Option<Instant> {
        self.peers.get(peer)?.heard_at
    }

    pub(crate) fn round_trip(&self, peer: &NodeKey) -> Duration {
        self.peers.get(peer).map(|it| it.round_trips.estimate()).unwrap_or_default()
    }

    fn length_for(&self, peer: &NodeKey) -> Duration {
        self.timing.lease_for(self.round_trip(peer))
    }
}
