//! This controller's view of the election, as published to the rest of the program.
//!
//! Leadership depends on two inputs: the contents of `/controller` (`election`), and whether this
//! session's lease is valid (`lease`). Both are combined here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use metadata::identity::StoreConflict;
use metadata::{BrokerId, ControllerEpoch, ControllerId, Leadership, ModeRecord};
use tokio::sync::watch;
use util::locks;
use zookeeper_client::Client;

/// A term in which this controller was elected.
#[derive(Clone, Debug)]
pub(crate) struct LeaderTerm {
    pub(crate) epoch: ControllerEpoch,
    /// The znode version of `/controller_epoch` after the election. While it is unchanged, no other
    /// controller has been elected.
    pub(crate) epoch_version: i32,
    /// The client that reads and writes the metadata znodes.
    pub(crate) client: Client,
    pub(crate) access: crate::access::AclPolicy,
}

pub(crate) struct ElectionState {
    state: Mutex<State>,
    leadership: watch::Sender<Leadership>,
    live: watch::Sender<BTreeSet<BrokerId>>,
    mode: watch::Sender<Option<Arc<ModeRecord>>>,
    renewals: watch::Sender<()>,
}

struct State {
    /// The leadership last read from `/controller` and `/controller_epoch`.
    seen: Leadership,
    lease_valid: bool,
    /// How many times the ZooKeeper session lease has expired.
    lapses: u64,
    conflict: Option<StoreConflict>,
    session: Option<(Client, Duration)>,
    term: Option<LeaderTerm>,
    candidates: BTreeMap<ControllerId, String>,
}

impl ElectionState {
    pub(crate) fn new(generation: u32) -> Self {
        let seen = Leadership { epoch: ControllerEpoch { generation, term: 0 }, leader: None };
        Self {
            state: Mutex::new(State {
                seen,
                lease_valid: false,
                lapses: 0,
                conflict: None,
                session: None,
                term: None,
                candidates: BTreeMap::new(),
            }),
            leadership: watch::Sender::new(seen),
            live: watch::Sender::default(),
            mode: watch::Sender::default(),
            renewals: watch::Sender::default(),
        }
    }

    pub(crate) fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    pub(crate) fn live_brokers(&self) -> watch::Receiver<BTreeSet<BrokerId>> {
        self.live.subscribe()
    }

    /// The last `ModeRecord` read. It says which ZooKeeper ensemble or raft quorum is in use.
    pub(crate) fn mode(&self) -> watch::Receiver<Option<Arc<ModeRecord>>> {
        self.mode.subscribe()
    }

    /// The reason why the metadata in the znodes must not be served, if there is one.
    pub(crate) fn conflict(&self) -> Option<StoreConflict> {
        self.lock().conflict.clone()
    }

    pub(crate) fn set_conflict(&self, conflict: Option<StoreConflict>) {
        self.lock().conflict = conflict;
    }

    pub(crate) fn set_mode(&self, mode: Option<ModeRecord>) {
        let mode = mode.map(Arc::new);
        self.mode.send_if_modified(|known| std::mem::replace(known, mode.clone()) != mode);
    }

    /// The highest controller epoch seen so far.
    pub(crate) fn epoch(&self) -> ControllerEpoch {
        self.lock().seen.epoch
    }

    /// This controller's current term as leader, or `None` if it is not the leader. Stays set while
    /// the session lease is expired.
    pub(crate) fn own_leader_term(&self) -> Option<LeaderTerm> {
        self.lock().term.clone()
    }

    /// The client for reading the metadata znodes, while there is a session.
    pub(crate) fn client(&self) -> Option<Client> {
        self.lock().session.as_ref().map(|(client, _)| client.clone())
    }

    /// The negotiated session timeout, while there is a session.
    pub(crate) fn session_timeout(&self) -> Option<Duration> {
        self.lock().session.as_ref().map(|(_, timeout)| *timeout)
    }

    /// Whether the lease is valid, which means that the ensemble has responded recently.
    pub(crate) fn has_valid_lease(&self) -> bool {
        self.lock().lease_valid
    }

    pub(crate) fn candidates(&self) -> BTreeMap<ControllerId, String> {
        self.lock().candidates.clone()
    }

    pub(crate) fn begin_session(&self, client: &Client) {
        self.lock().session = Some((client.clone(), client.session_timeout()));
    }

    /// Clears the session, and the term, lease and leader that depended on it.
    pub(crate) fn end_session(&self) {
        self.update_and_publish_leadership(|state| {
            state.session = None;
            state.term = None;
            state.lease_valid = false;
            state.seen.leader = None;
        });
    }

    /// Records that this controller is the leader.
    pub(crate) fn become_leader(&self, me: ControllerId, term: LeaderTerm) {
        self.update_and_publish_leadership(|state| {
            state.seen = Leadership { epoch: term.epoch, leader: Some(me) };
            state.term = Some(term);
        });
    }

    /// Records that another controller is the leader, or that there is none. The published epoch
    /// never decreases, even if `/controller_epoch` does.
    pub(crate) fn become_follower(&self, epoch: ControllerEpoch, leader: Option<ControllerId>) {
        self.update_and_publish_leadership(|state| {
            let current = epoch >= state.seen.epoch;
            let epoch = epoch.max(state.seen.epoch);
            state.seen = Leadership { epoch, leader: leader.filter(|_| current) };
            state.term = None;
        });
    }

    pub(crate) fn set_lease(&self, valid: bool) {
        self.update_and_publish_leadership(|state| {
            state.lapses += u64::from(state.lease_valid && !valid);
            state.lease_valid = valid;
        });
        self.renewals.send_if_modified(|()| valid);
    }

    /// Changes whenever the lease is renewed.
    pub(crate) fn renewals(&self) -> watch::Receiver<()> {
        self.renewals.subscribe()
    }

    pub(crate) fn lease_expiry_count(&self) -> u64 {
        self.lock().lapses
    }

    pub(crate) fn set_live_brokers(&self, brokers: BTreeSet<BrokerId>) {
        self.live.send_if_modified(|live| std::mem::replace(live, brokers.clone()) != brokers);
    }

    pub(crate) fn set_candidates(&self, candidates: BTreeMap<ControllerId, String>) {
        self.lock().candidates = candidates;
    }

    /// Waits until controller `me` is no longer the leader in `epoch`.
    pub(crate) async fn wait_until_deposed(&self, me: ControllerId, epoch: ControllerEpoch) {
        let ours = Leadership { epoch, leader: Some(me) };
        let mut leadership = self.leadership();
        // This cannot fail, because `self` owns the sender.
        leadership.wait_for(|now| *now != ours).await.ok();
    }

    fn update_and_publish_leadership(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.lock();
        change(&mut state);
        let Leadership { epoch, leader } = state.seen;
        let now = Leadership { epoch, leader: leader.filter(|_| state.lease_valid) };
        // Publish under the lock, so that updates are published in order.
        if self.leadership.send_if_modified(|before| std::mem::replace(before, now) != now) {
            tracing::info!(epoch = %now.epoch, leader = ?now.leader, "leadership");
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        locks::strict::lock(&self.state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn epoch(term: u64) -> ControllerEpoch {
        ControllerEpoch { generation: 3, term }
    }

    #[test]
    fn there_is_no_leader_without_a_lease() {
        let state = ElectionState::new(3);
        let leadership = state.leadership();
        let now = || *leadership.borrow();
        assert_eq!(now(), Leadership { epoch: epoch(0), leader: None });
        state.become_follower(epoch(4), Some(1));
        assert_eq!(now(), Leadership { epoch: epoch(4), leader: None });
        state.set_lease(true);
        assert_eq!(now(), Leadership { epoch: epoch(4), leader: Some(1) });
        state.set_lease(false);
        assert_eq!(now(), Leadership { epoch: epoch(4), leader: None });
    }

    #[test]
    fn epochs_only_rise() {
        let state = ElectionState::new(3);
        state.set_lease(true);
        state.become_follower(epoch(4), Some(1));
        state.become_follower(epoch(2), Some(2));
        assert_eq!(*state.leadership().borrow(), Leadership { epoch: epoch(4), leader: None });
        state.end_session();
        assert_eq!(state.epoch(), epoch(4));
    }
}
