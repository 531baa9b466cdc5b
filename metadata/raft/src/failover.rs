//! Starts an election immediately when the leader's process is known to have exited.
//!
//! The process has exited if its replication stream broke and its port refuses connections, or if
//! it has already restarted and requests votes. A follower that detects this ends the lease that it
//! granted to that leader, and requests pre-votes. Each peer repeats the check before it responds,
//! so one follower that cannot reach the leader never disrupts a majority that can.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use net::probe;
use openraft::async_runtime::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use recorder::{ElectionTrigger, Event, record};
use tokio::runtime::Handle;

use crate::peer::PeerConnections;
use crate::types::{Metrics, NodeKey, Raft, Vote};

/// The number of pre-vote rounds before falling back to the election timer.
const ROUNDS: u32 = 8;

pub(crate) struct Failover {
    raft: Raft,
    links: Arc<PeerConnections>,
    enabled: bool,
    /// Ensures that only one attempt to get elected runs at a time.
    campaigning: AtomicBool,
}

/// Starts a check of whether the raft leader has exited, if its AppendEntries stream is dropped
/// without the leader having closed it.
///
/// Waiting for a read error is not enough. When a connection closes, the response stream may be
/// dropped first, and openraft then drops the request stream without reading it again.
pub(crate) struct BrokenStreamGuard {
    failover: Arc<Failover>,
    peer: NodeKey,
    has_ended: bool,
}

impl BrokenStreamGuard {
    pub(crate) fn new(failover: Arc<Failover>, peer: NodeKey) -> Self {
        Self { failover, peer, has_ended: false }
    }

    /// Records that the peer has ended the stream itself.
    pub(crate) fn mark_closed_by_peer(mut self) {
        self.has_ended = true;
    }
}

impl Drop for BrokenStreamGuard {
    fn drop(&mut self) {
        if !self.has_ended {
            self.failover.on_stream_broken(self.peer);
        }
    }
}

impl Failover {
    pub(crate) fn new(raft: Raft, links: Arc<PeerConnections>, enabled: bool) -> Arc<Self> {
        Arc::new(Self { raft, links, enabled, campaigning: AtomicBool::new(false) })
    }

    /// Handles a broken stream from `peer`. If it is the leader, checks in the background whether
    /// it has exited.
    fn on_stream_broken(self: &Arc<Self>, peer: NodeKey) {
        if !self.enabled || self.leader().is_none_or(|(leader, _)| leader != peer) {
            return;
        }
        // A stream may also be dropped after its runtime has shut down.
        let Ok(runtime) = Handle::try_current() else { return };
        if self.campaigning.swap(true, SeqCst) {
            return;
        }
        let this = self.clone();
        runtime.spawn(async move {
            this.campaign_if_leader_exited().await;
            this.campaigning.store(false, SeqCst);
        });
    }

    /// Ends the raft leader's lease if its process has exited, so that this voter can vote at once.
    /// Returns whether it ended the lease. `candidate` is the sender of a vote request, if any. If
    /// that is the leader itself, the leader must have restarted.
    pub(crate) async fn revoke_dead_leader_lease(&self, candidate: Option<NodeKey>) -> bool {
        let Some((leader, vote)) = self.leader().filter(|_| self.enabled) else { return false };
        if leader == self.links.identity.key {
            return false;
        }
        let Some(address) = self.address(leader) else { return false };
        if candidate != Some(leader) && !probe::is_refused_within_short_timeout(&address).await {
            return false;
        }
        // End the lease by faking a leadership transfer from the dead leader to itself, which has
        // no other effect in openraft.
        let transfer = TransferLeaderRequest::new(vote, leader, None);
        self.raft.handle_transfer_leader(transfer).await.is_ok()
    }

    /// Starts an election right after startup, so that a restart of all controllers does not wait
    /// for the election timeout. If there is a live leader, no voter grants the pre-vote.
    pub(crate) async fn campaign_at_start(&self) {
        if self.enabled {
            self.elect_staggered(None, |metrics| metrics.current_leader.is_some()).await;
        }
    }

    async fn campaign_if_leader_exited(&self) {
        let Some((leader, vote)) = self.leader() else { return };
        if !self.revoke_dead_leader_lease(None).await {
            return;
        }
        tracing::info!(
            "The process of leader {leader} has exited; starting an election immediately"
        );
        record(Event::ElectionStarted { cause: ElectionTrigger::ProcessExited });
        let replaced = |metrics: &Metrics| metrics.vote != vote && metrics.current_leader.is_some();
        self.elect_staggered(Some(leader), replaced).await;
    }

    /// Tries to get elected, with up to [`ROUNDS`] pre-vote rounds, until `done` returns true.
    /// Voters with higher ids start later, so that candidates do not compete.
    async fn elect_staggered(&self, dead: Option<NodeKey>, done: impl Fn(&Metrics) -> bool) {
        let step = (self.links.timing.election_timeout / 20)
            .clamp(Duration::from_millis(20), Duration::from_millis(60));
        let mut wait = step * self.voter_rank(dead);
        let mut metrics = self.raft.metrics();
        for _ in 0..ROUNDS {
            let elected = tokio::time::timeout(wait, async {
                while !done(&metrics.borrow_watched()) {
                    if metrics.changed().await.is_err() {
                        break;
                    }
                }
            });
            if elected.await.is_ok() || self.raft.trigger().elect(true).await.is_err() {
                return;
            }
            wait = step * 2 + step.mul_f64(rand::random());
        }
    }

    /// This controller's position among the voters, excluding the `dead` one.
    fn voter_rank(&self, dead: Option<NodeKey>) -> u32 {
        let me = self.links.identity.key;
        let alive = self.raft.voter_ids().filter(|voter| Some(*voter) != dead);
        let before = alive.filter(|voter| *voter < me).count();
        u32::try_from(before).unwrap_or(u32::MAX)
    }

    /// The current leader, and this controller's vote for it.
    fn leader(&self) -> Option<(NodeKey, Vote)> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.current_leader.map(|leader| (leader, metrics.vote))
    }

    fn address(&self, key: NodeKey) -> Option<String> {
        let membership = self.raft.metrics().borrow_watched().membership_config.clone();
        let member = membership.get_node(&key)?;
        Some(self.links.current_address(key, &member.endpoint))
    }
}
