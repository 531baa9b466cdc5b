//! Decides when this voter campaigns: after the election timeout, and at once when the leader's
//! process has exited.
//!
//! A campaign starts with pre-votes, which change no state. Only if a majority grants them does
//! the voter raise its term.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::VoteRequest;
use recorder::{ElectionTrigger, Event, record};
use tokio::time::{Instant, sleep_until};

use crate::connections::PeerConnections;
use crate::lease::reached_by_majority;
use crate::peer::Peer;
use crate::types::{NodeKey, Raft, Vote};
use crate::voting::Voting;

/// The number of campaigns in quick succession after a start or the leader's exit.
const HURRIED_CAMPAIGNS: u32 = 8;

pub(crate) struct Failover {
    raft: Raft,
    links: Arc<PeerConnections>,
    voting: Arc<Voting>,
    /// The highest raft term that any voter has reported in a pre-vote response. The next pre-vote
    /// request must use a higher term, or that voter would reject it.
    highest_term: AtomicU64,
}

/// The election timer. No campaign starts while a lease granted to the leader is valid.
struct Schedule {
    at: Instant,
    /// This voter's raft term and vote when the timer was set.
    vote: Vote,
    /// The remaining campaigns that do not wait for the election timeout.
    hurried: u32,
}

impl Failover {
    pub(crate) fn new(raft: Raft, links: Arc<PeerConnections>, voting: Arc<Voting>) -> Self {
        Self { raft, links, voting, highest_term: AtomicU64::new(0) }
    }

    /// Campaigns whenever this voter lacks a leader, until raft stops. With `hurries_at_start`, a
    /// restart of all controllers does not wait for the election timeout.
    pub(crate) async fn run(self, hurries_at_start: bool) {
        let mut metrics = self.raft.server_metrics();
        let mut next = if hurries_at_start { self.hurry(None) } else { self.wait_from(None) };
        // Campaigns overlap, because a voter that does not respond must not delay the next one.
        let (mut campaigns, mut probes) = (FuturesUnordered::new(), FuturesUnordered::new());
        loop {
            tokio::select! {
                biased;
                changed = metrics.changed() => match changed {
                    Ok(()) if self.voting.own_vote() == next.vote => {}
                    Ok(()) => next = self.after_vote_change(&next),
                    Err(_) => return,
                },
                () = self.voting.wait_for_broken_stream(), if probes.is_empty() => {
                    probes.push(self.voting.release_exited_leader());
                }
                Some(exited) = probes.next() => if let Some(leader) = exited {
                    tracing::info!(
                        "The process of leader {leader} has exited; starting an election immediately"
                    );
                    record(Event::ElectionStarted { cause: ElectionTrigger::ProcessExited });
                    next = self.hurry(Some(leader));
                },
                Some(ended) = campaigns.next() => if let Some(retry_at) = ended {
                    next.at = next.at.max(retry_at);
                },
                () = sleep_until(next.at) => {
                    let (is_due, later) = self.on_timer(&next);
                    campaigns.extend(is_due.then(|| self.campaign(next.hurried == 0)));
                    next = later;
                }
            }
        }
    }

    /// Returns whether to campaign now, and the next schedule.
    fn on_timer(&self, due: &Schedule) -> (bool, Schedule) {
        let (now, vote, timing) = (Instant::now(), self.voting.own_vote(), self.links.timing);
        if let Some(hurried) = due.hurried.checked_sub(1) {
            let at = now + self.stagger_step().mul_f64(2.0 + random());
            return (true, Schedule { at, vote, hurried });
        }
        match self.voting.promised_until(vote).filter(|it| now < *it + timing.campaign_delay()) {
            // A promise can end early, so look again soon.
            Some(until) if until > now + timing.lease => (false, self.wait_from(None)),
            Some(until) => (false, self.wait_from(Some(until))),
            None => (true, self.wait_from(None)),
        }
    }

    /// Resets the election timer after this voter has voted, or has learned of a new leader.
    fn after_vote_change(&self, before: &Schedule) -> Schedule {
        let vote = self.voting.own_vote();
        let next = match before.hurried {
            hurried @ 1.. if !vote.committed => {
                let at = Instant::now() + self.stagger_step().mul_f64(2.0 + random());
                Schedule { at, vote, hurried }
            }
            _ => self.wait_from(None),
        };
        Schedule { at: next.at.max(before.at), ..next }
    }

    /// Sets the randomized election timer. It counts from `lease_end`, when the lease granted to the
    /// leader expires, or else from now.
    fn wait_from(&self, lease_end: Option<Instant>) -> Schedule {
        let delay = self.links.timing.campaign_delay().mul_f64(1.0 + random() / 2.0);
        let stagger = self.voting.round_trip() * self.rank(None);
        let at = lease_end.unwrap_or_else(Instant::now) + delay + stagger;
        Schedule { at, vote: self.voting.own_vote(), hurried: 0 }
    }

    /// Schedules an election without waiting for the election timeout. Voters with higher node ids
    /// start later, to avoid a split vote.
    fn hurry(&self, exited: Option<NodeKey>) -> Schedule {
        let at = Instant::now() + self.stagger_step() * self.rank(exited);
        Schedule { at, vote: self.voting.own_vote(), hurried: HURRIED_CAMPAIGNS }
    }

    fn stagger_step(&self) -> Duration {
        let step = self.links.timing.election_timeout / 20;
        step.clamp(Duration::from_millis(20), Duration::from_millis(60)) + self.voting.round_trip()
    }

    /// The number of voters with a lower node id than this controller, not counting the `exited`
    /// leader. It staggers the elections, to avoid a split vote.
    fn rank(&self, exited: Option<NodeKey>) -> u32 {
        let me = self.links.identity.key;
        let before = self.raft.voter_ids().filter(|it| Some(*it) != exited && *it < me).count();
        u32::try_from(before).unwrap_or(u32::MAX)
    }

    /// Requests pre-votes. If a majority grants them, starts an election, and returns the earliest
    /// time for another campaign.
    async fn campaign(&self, is_after_timeout: bool) -> Option<Instant> {
        let (me, started) = (self.links.identity.key, Instant::now());
        let metrics = self.raft.metrics().borrow_watched().clone();
        let (members, committed) =
            (&metrics.membership_config, &metrics.committed_membership_config);
        // A voter whose removal is not committed may have the longest log.
        let is_voter = members.voter_ids().chain(committed.voter_ids()).any(|it| it == me);
        let (own, last_log_id) = self.voting.vote_and_last_log_id().await.ok()?;
        if !is_voter || metrics.state == ServerState::Leader || self.voting.has_leader(own) {
            return None;
        }
        let term = own.leader_id.term.max(self.highest_term.load(Relaxed)).checked_add(1)?;
        let request_pre_vote = async |voter: NodeKey| {
            let peer = Peer::new(voter, members.get_node(&voter)?, self.links.clone());
            let request = VoteRequest::new(Vote::new(term, me), last_log_id);
            let response = peer.request_pre_vote(request).await.ok()?;
            self.highest_term.fetch_max(response.vote.leader_id.term, Relaxed);
            response.vote_granted.then_some(voter)
        };
        let others = members.voter_ids().filter(|it| *it != me);
        let mut responses = FuturesUnordered::from_iter(others.map(request_pre_vote));
        let mut granted = BTreeSet::from([me]);
        while !reached_by_majority(members.get_joint_config(), |it| granted.contains(it))? {
            granted.extend(responses.next().await?);
        }
        // The voters may have found a leader since they granted pre-votes that arrive this late.
        let took =
            Some(started.elapsed()).filter(|it| *it < self.links.timing.response_timeout())?;
        // Leave time for the votes. Candidates that split them have usually granted each other's
        // pre-votes, so they retry in the order of their ids.
        let round_trips = 1.5 + 2.0 * granted.range(..me).count() as f64 + random();
        let pause = took.min(self.links.timing.election_timeout).mul_f64(round_trips);
        if is_after_timeout {
            record(Event::ElectionStarted { cause: ElectionTrigger::Timeout });
        }
        self.voting.elect(own).await.ok()?.then(|| Instant::now() + pause)
    }
}

fn random() -> f64 {
    rand::random()
}
