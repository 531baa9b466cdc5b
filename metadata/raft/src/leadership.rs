//! Determines from openraft's metrics which controller may act as the leader.
//!
//! openraft considers a node the leader from its election until it sees a higher term. This module
//! is stricter in two ways. The leader must have applied an entry of its own term, so that it has
//! every committed entry. It must also hold the lease.

use std::sync::{Arc, Mutex};

use futures::future::OptionFuture;
use metadata::{ControllerEpoch, Leadership};
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};
use util::locks;

use crate::catch_up::CatchUpTimes;
use crate::connections::PeerConnections;
use crate::types::{Metrics, NodeKey, Raft};

/// The parts of openraft's metrics that determine the leadership.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RaftStatus {
    me: NodeKey,
    term: u64,
    leader: Option<NodeKey>,
    leads: bool,
    applied_term: Option<u64>,
    /// When the lease ends, if this controller holds it.
    lease_end: Option<Instant>,
}

impl RaftStatus {
    pub(crate) fn of(metrics: &Metrics, links: &PeerConnections) -> Self {
        Self {
            me: links.identity.key,
            term: metrics.current_term,
            leader: metrics.current_leader,
            leads: metrics.state == ServerState::Leader && metrics.running_state.is_ok(),
            applied_term: metrics.last_applied.map(|it| it.leader_id.term),
            lease_end: links.lease.borrow().valid_until(metrics.vote, Instant::now()),
        }
    }

    fn leadership(&self, generation: u32) -> Leadership {
        let epoch = ControllerEpoch { generation, term: self.term };
        let leader = self.leader.filter(|leader| *leader != self.me || self.may_serve());
        Leadership { epoch, leader: leader.map(|leader| leader.id) }
    }

    pub(crate) fn may_serve(&self) -> bool {
        self.leads && self.applied_term == Some(self.term) && self.lease_end.is_some()
    }
}

/// Publishes which controller is active, based on openraft's metrics and the leader's lease.
pub(crate) struct LeadershipPublisher {
    pub raft: Raft,
    pub links: Arc<PeerConnections>,
    pub generation: u32,
    pub leadership: watch::Sender<Leadership>,
    pub catch_up: Arc<Mutex<CatchUpTimes>>,
}

impl LeadershipPublisher {
    /// Publishes leadership changes until raft stops, and then publishes that there is no leader.
    pub(crate) async fn run(self) {
        let (mut metrics, mut lease) = (self.raft.metrics(), self.links.lease.subscribe());
        loop {
            let (status, stopped) = {
                let metrics = metrics.borrow_watched();
                let voter_sets = metrics.membership_config.get_joint_config();
                self.links.lease.send_modify(|it| it.set_voters(voter_sets));
                lease.mark_unchanged();
                self.track_followers(&metrics);
                (RaftStatus::of(&metrics, &self.links), metrics.running_state.clone().err())
            };
            let now = status.leadership(self.generation);
            if self.leadership.send_if_modified(|before| std::mem::replace(before, now) != now) {
                tracing::info!(epoch = %now.epoch, leader = ?now.leader, "leadership");
            }
            if let Some(error) = stopped {
                tracing::error!("raft stopped: {error}");
                break;
            }
            tokio::select! {
                changed = metrics.changed() => if changed.is_err() { break },
                _ = lease.changed(), if status.leads => {}
                Some(()) = OptionFuture::from(status.lease_end.map(sleep_until)) => {}
            }
        }
        self.leadership.send_modify(|it| it.leader = None);
    }

    fn track_followers(&self, metrics: &Metrics) {
        if metrics.current_term != self.leadership.borrow().epoch.term {
            *locks::strict::lock(&self.catch_up) = CatchUpTimes::default();
        }
        let matched = metrics.replication.iter().flatten();
        let matched = matched.map(|(key, matched)| (*key, matched.map(|it| it.index)));
        let committed = metrics.cluster_committed.map(|it| it.index);
        let reverted =
            locks::strict::lock(&self.catch_up).update(matched, committed, Instant::now());
        for NodeKey { id, .. } in reverted {
            tracing::warn!(
                "Controller {id} has lost raft entries that it had stored, as after a restore of its \
                 disk. It is sent them again. Until then, do not stop another controller"
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    fn key(id: i32) -> NodeKey {
        NodeKey { id, directory_id: Uuid::from_u128(id as u128) }
    }

    fn leading() -> RaftStatus {
        RaftStatus {
            me: key(1),
            term: 7,
            leader: Some(key(1)),
            leads: true,
            applied_term: Some(7),
            lease_end: Some(Instant::now()),
        }
    }

    fn leader(status: RaftStatus) -> Option<i32> {
        let leadership = status.leadership(3);
        assert_eq!(leadership.epoch, ControllerEpoch { generation: 3, term: status.term });
        leadership.leader
    }

    #[test]
    fn a_leader_needs_an_applied_entry_of_its_term_and_a_valid_lease() {
        assert_eq!(leader(leading()), Some(1));
        assert_eq!(leader(RaftStatus { applied_term: Some(6), ..leading() }), None);
        assert_eq!(leader(RaftStatus { applied_term: None, ..leading() }), None);
        assert_eq!(leader(RaftStatus { lease_end: None, ..leading() }), None);
        assert_eq!(leader(RaftStatus { leads: false, ..leading() }), None);
    }

    #[test]
    fn a_follower_reports_its_leader() {
        let follower = RaftStatus { me: key(2), leads: false, lease_end: None, ..leading() };
        assert_eq!(leader(follower), Some(1));
        assert_eq!(leader(RaftStatus { leader: None, ..follower }), None);
    }
}
