//! Tracks which brokers are alive, from their heartbeat sessions and, in ZooKeeper mode, their
//! ephemeral znodes.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::pending;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use metadata::{BrokerId, ClusterImage, Offset};
use recorder::BrokerFailure;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use util::locks;

use crate::liveness::{BrokerProgress, Heartbeat, HeartbeatAction, Sessions};

/// Tracks broker heartbeat sessions for concurrent tasks. It wraps [`Sessions`] with a clock and a
/// lock, which is only held briefly.
#[derive(Debug)]
pub struct BrokerHeartbeatManager {
    started: Instant,
    sessions: Mutex<Sessions>,
    /// The brokers that have an ephemeral znode in ZooKeeper. `None` in raft mode, where liveness
    /// depends only on heartbeats.
    lease_holders: watch::Receiver<Option<BTreeSet<BrokerId>>>,
    live: watch::Sender<BTreeSet<BrokerId>>,
    all_silent: Notify,
}

impl BrokerHeartbeatManager {
    /// Creates the broker liveness tracker. A broker is alive while it sends heartbeats and, in
    /// ZooKeeper mode, is in `lease_holders` (the brokers with an ephemeral znode).
    pub fn new(
        session_timeout: Duration,
        interval: Duration,
        lease_holders: watch::Receiver<Option<BTreeSet<BrokerId>>>,
    ) -> Self {
        let ms = |duration: Duration| duration.as_millis() as u64;
        Self {
            started: Instant::now(),
            sessions: Mutex::new(Sessions::new(ms(session_timeout), ms(interval))),
            lease_holders,
            live: watch::Sender::default(),
            all_silent: Notify::new(),
        }
    }

    /// The brokers that have an unexpired heartbeat session and, in ZooKeeper mode, an ephemeral
    /// znode.
    pub fn live_brokers(&self) -> watch::Receiver<BTreeSet<BrokerId>> {
        self.live.subscribe()
    }

    /// Updates the set of live brokers whenever their ephemeral znodes change. Never returns.
    pub async fn watch_lease_holders(&self) -> ! {
        let mut lease_holders = self.lease_holders.clone();
        while lease_holders.changed().await.is_ok() {
            self.publish_live_brokers(&self.lock());
        }
        match pending::<Infallible>().await {}
    }

    /// Starts a new heartbeat session for every unfenced broker in `image`. Called when this
    /// controller becomes active.
    pub fn start_sessions(&self, image: &ClusterImage, offset: Offset) {
        let mut sessions = self.lock();
        sessions.start_sessions(image, offset, self.now_ms());
        self.publish_live_brokers(&sessions);
    }

    /// Renews a broker's session on a heartbeat. `offset` is that of the metadata image against
    /// which its broker epoch was checked. See [`Sessions::record_heartbeat`] for the result.
    pub fn record_heartbeat(&self, beat: &Heartbeat, offset: Offset) -> Option<u64> {
        let mut sessions = self.lock();
        let was_exempt = !sessions.requires_store_lease(beat.id);
        let revived = sessions.record_heartbeat(beat, offset, self.now_ms());
        if was_exempt || !self.live.borrow().contains(&beat.id) {
            self.publish_live_brokers(&sessions);
        }
        revived
    }

    /// Stops delaying the heartbeat responses of a broker that returned after its session expired.
    /// Call it once any fencing caused by that expiry is committed. See [`Sessions::release_held_responses`].
    pub fn release_held_responses(&self, id: BrokerId, revival: u64) {
        self.lock().release_held_responses(id, revival);
    }

    /// The time since the broker's last heartbeat, or since its session began.
    pub fn heartbeat_age_ms(&self, id: BrokerId) -> Option<u64> {
        self.lock().heartbeat_age_ms(id, self.now_ms())
    }

    /// Why a broker is not in the live set.
    pub fn failure_cause(&self, id: BrokerId) -> BrokerFailure {
        let silent_ms = self.lock().expired_heartbeat_age_ms(id, self.now_ms());
        let lacks_znode = self.lease_holders.borrow().as_ref().is_some_and(|it| !it.contains(&id));
        match silent_ms {
            Some(silent_ms) => BrokerFailure::SessionExpired { silent_ms },
            None if lacks_znode => BrokerFailure::ZnodeDeleted,
            None => BrokerFailure::Unknown,
        }
    }

    pub fn expire_sessions(&self) {
        let mut sessions = self.lock();
        if sessions.expire_or_extend_sessions(self.now_ms()) {
            self.all_silent.notify_one();
        }
        self.publish_live_brokers(&sessions);
    }

    /// Completes when a broker's session expires and no other broker's heartbeats arrive either.
    /// This suggests that this controller is partitioned from the brokers.
    pub async fn wait_until_all_silent(&self) {
        self.all_silent.notified().await;
    }

    /// When [`BrokerHeartbeatManager::expire_sessions`] must be called next.
    pub fn next_expiry(&self) -> Option<Instant> {
        let expiry_ms = self.lock().next_expiry_ms()?;
        Some(self.started + Duration::from_millis(expiry_ms))
    }

    pub fn broker_progress(&self) -> Vec<BrokerProgress> {
        self.lock().broker_progress(self.now_ms())
    }

    pub fn is_caught_up(&self, id: BrokerId) -> bool {
        self.lock().has_applied_registration(id)
    }

    pub fn required_action(
        &self,
        beat: &Heartbeat,
        image: &ClusterImage,
        live: &BTreeSet<BrokerId>,
    ) -> HeartbeatAction {
        self.lock().required_action(beat, image, live)
    }

    /// Records that controlled shutdown moved the broker's partition leaderships at metadata offset
    /// `offset`.
    pub fn record_controlled_shutdown(&self, id: BrokerId, broker_epoch: i64, offset: Offset) {
        self.lock().record_controlled_shutdown(id, broker_epoch, offset);
    }

    fn publish_live_brokers(&self, sessions: &Sessions) {
        let mut live = sessions.live_brokers();
        if let Some(lease_holders) = &*self.lease_holders.borrow() {
            live.retain(|id| lease_holders.contains(id) || !sessions.requires_store_lease(*id));
        }
        self.live.send_if_modified(|published| {
            let changed = *published != live;
            *published = live;
            changed
        });
    }

    fn lock(&self) -> MutexGuard<'_, Sessions> {
        locks::lock(&self.sessions)
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }
}
