//! Decides whether this controller may vote or campaign, by the lease that it holds or has granted.
//!
//! A voter keeps its promise to the leader unless that leader has exited, has restarted, or has
//! asked for a transfer. The process has exited if its streams have ended and its port refuses
//! connections. Each voter checks that for itself, so one voter that cannot reach the leader never
//! disrupts a majority that can.

use std::sync::Arc;
use std::time::Duration;

use net::probe;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::Fatal;
use openraft::raft::{VoteRequest, VoteResponse};
use tokio::sync::{Mutex, Notify, watch};
use tokio::time::{Instant, timeout};

use crate::connections::PeerConnections;
use crate::lease::VoterLease;
use crate::types::{LogId, NodeKey, Raft, TypeConfig, Vote};

type Stopped = Fatal<TypeConfig>;

/// How much later than its port the streams of an exited process may be seen to close.
const STREAM_END_TIMEOUT: Duration = Duration::from_millis(50);

pub(crate) struct Voting {
    raft: Raft,
    links: Arc<PeerConnections>,
    /// Whether the leader's lease may be revoked early when its port refuses connections.
    detects_exit: bool,
    lease: watch::Sender<VoterLease>,
    /// Held from the check of the lease until openraft has the vote. Otherwise a leader could be
    /// granted a lease in between.
    deciding: Mutex<()>,
    broken_stream: Notify,
}

/// An open AppendEntries stream.
///
/// Waiting for a read error would miss a broken one. When a connection closes, the response stream
/// may be dropped first, and openraft then drops the request stream without reading it again.
pub(crate) struct OpenStream {
    voting: Arc<Voting>,
    from: NodeKey,
    is_closed_by_peer: bool,
}

impl OpenStream {
    pub(crate) fn mark_closed_by_peer(mut self) {
        self.is_closed_by_peer = true;
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.voting.lease.send_modify(|it| it.on_stream_ended(self.from));
        if !self.is_closed_by_peer && self.voting.own_vote().leader_id.voted_for == self.from {
            self.voting.broken_stream.notify_one();
        }
    }
}

impl Voting {
    pub(crate) fn new(raft: Raft, links: Arc<PeerConnections>, detects_exit: bool) -> Arc<Self> {
        let own = raft.metrics().borrow_watched().vote;
        let lease = VoterLease::new(links.identity.key, own, links.timing, Instant::now());
        let (lease, deciding, broken_stream) =
            (watch::Sender::new(lease), Mutex::new(()), Notify::new());
        Arc::new(Self { raft, links, detects_exit, lease, deciding, broken_stream })
    }

    pub(crate) fn open_stream(self: &Arc<Self>, from: NodeKey) -> OpenStream {
        self.lease.send_modify(|it| it.on_stream_opened(from));
        OpenStream { voting: self.clone(), from, is_closed_by_peer: false }
    }

    /// See [`VoterLease::grant`]. Call it before openraft sees the request.
    pub(crate) async fn grant_lease(&self, leader: Vote, requested: Option<Duration>) -> Duration {
        let (_deciding, mut granted) = (self.deciding.lock().await, Duration::ZERO);
        self.lease.send_modify(|it| granted = it.grant(leader, requested, Instant::now()));
        granted
    }

    pub(crate) fn release_lease(&self, leader: Vote) {
        self.lease.send_modify(|it| it.release(leader, Instant::now()));
    }

    /// Returns when a stream from the leader has broken since the last call.
    pub(crate) async fn wait_for_broken_stream(&self) {
        self.broken_stream.notified().await;
    }

    /// Ends the promise to the leader if its process has exited, and then returns that leader.
    pub(crate) async fn release_exited_leader(&self) -> Option<NodeKey> {
        let vote = self.bound_to(self.own_vote()).filter(|_| self.detects_exit)?;
        let leader = vote.leader_id.voted_for;
        let membership = self.raft.metrics().borrow_watched().membership_config.clone();
        let address = self.links.current_address(leader, &membership.get_node(&leader)?.endpoint);
        if !probe::is_refused_within_short_timeout(&address, self.round_trip()).await {
            return None;
        }
        let mut lease = self.lease.subscribe();
        let ended = lease.wait_for(|it| !it.has_stream_from(leader));
        drop(timeout(STREAM_END_TIMEOUT, ended).await.ok()?.ok()?);
        self.release_lease(vote);
        Some(leader)
    }

    /// Says whether this voter would vote for the candidate, and changes nothing in openraft.
    pub(crate) async fn pre_vote(
        &self,
        request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, Stopped> {
        self.release_if_restarted(&request);
        // The candidate may have detected the exit before this voter did.
        self.release_exited_leader().await;
        let (own, last_log_id) = self.vote_and_last_log_id().await?;
        let is_granted =
            !self.has_leader(own) && request.last_log_id >= last_log_id && request.vote >= own;
        Ok(VoteResponse::new(own, last_log_id, is_granted))
    }

    /// Passes a vote request to openraft, unless a lease forbids it. `is_transfer` says that the
    /// leader of the preceding term has asked the candidate to take over.
    pub(crate) async fn vote(
        &self,
        request: VoteRequest<TypeConfig>,
        is_transfer: bool,
    ) -> Result<VoteResponse<TypeConfig>, Stopped> {
        self.release_if_restarted(&request);
        let _deciding = self.deciding.lock().await;
        let (own, last_log_id) = self.vote_and_last_log_id().await?;
        if !(is_transfer && is_successor_term(own, request.vote)) && self.has_leader(own) {
            return Ok(VoteResponse::new(own, last_log_id, false));
        }
        // openraft ignores its own lease only for a transfer.
        let request = VoteRequest { leadership_transfer_from: Some(own), ..request };
        self.raft.vote(request).await.map_err(|error| error.into_fatal().unwrap_or(Fatal::Stopped))
    }

    /// Starts an election, unless this voter has a leader again, or its vote is no longer `own`.
    pub(crate) async fn elect(&self, own: Vote) -> Result<bool, Stopped> {
        let _deciding = self.deciding.lock().await;
        if self.vote_and_last_log_id().await?.0 != own || self.has_leader(own) {
            return Ok(false);
        }
        self.raft.trigger().elect(false).await.map(|()| true)
    }

    pub(crate) async fn vote_and_last_log_id(&self) -> Result<(Vote, Option<LogId>), Stopped> {
        let own = self.raft.with_raft_state(|state| *state.vote_ref()).await?;
        Ok((own, self.raft.data_metrics().borrow_watched().last_log))
    }

    /// Whether this voter must reject votes: it has granted a leader an unexpired lease, or is
    /// itself a leader that a majority responds to. The raft role follows from the vote `own`,
    /// because openraft's metrics may still show the role in an earlier term.
    pub(crate) fn has_leader(&self, own: Vote) -> bool {
        self.bound_to(own).is_some() || self.links.lease.borrow().has_majority(own, Instant::now())
    }

    pub(crate) fn promised_until(&self, own: Vote) -> Option<Instant> {
        self.lease.borrow().promised_until(own)
    }

    pub(crate) fn round_trip(&self) -> Duration {
        self.lease.borrow().round_trip()
    }

    pub(crate) fn own_vote(&self) -> Vote {
        self.raft.server_metrics().borrow_watched().vote
    }

    fn bound_to(&self, own: Vote) -> Option<Vote> {
        self.lease.borrow().bound_to(own, Instant::now())
    }

    /// A leader that asks for votes in a later term no longer leads, unless its streams show that
    /// the request was delayed.
    fn release_if_restarted(&self, request: &VoteRequest<TypeConfig>) {
        let candidate = request.vote.leader_id;
        let has_restarted = |it: &Vote| {
            it.leader_id.voted_for == candidate.voted_for
                && it.leader_id.term < candidate.term
                && !self.lease.borrow().has_stream_from(candidate.voted_for)
        };
        if let Some(leader) = self.bound_to(self.own_vote()).filter(has_restarted) {
            self.release_lease(leader);
        }
    }
}

/// Whether a transfer to `candidate` can come from the leader that `own` elected. A delayed request
/// from an older transfer must not end a newer lease.
fn is_successor_term(own: Vote, candidate: Vote) -> bool {
    own.committed && own.leader_id.term.checked_add(1) == Some(candidate.leader_id.term)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_overrides_only_the_lease_of_the_preceding_terms_leader() {
        let key = |id| NodeKey { id, directory_id: uuid::Uuid::nil() };
        let candidate = Vote::new(301, key(2));
        assert!(is_successor_term(Vote::new_committed(300, key(1)), candidate));
        assert!(!is_successor_term(Vote::new_committed(299, key(3)), candidate));
        assert!(!is_successor_term(Vote::new_committed(301, key(3)), candidate));
        assert!(!is_successor_term(Vote::new(300, key(3)), candidate));
    }
}
