//! Tracks broker liveness from heartbeats, and determines the action that each heartbeat requires.
//! The caller passes in the time.
//!
//! A session belongs to one registration (broker id and epoch). Sessions restart when a controller
//! takes over, because heartbeat times are not persisted. They are the controller's only soft
//! state: everything else is in the metadata image.
//!
//! If no broker is sending heartbeats, this controller may itself be partitioned from them.
//! Expiring sessions are then extended by one heartbeat interval, during which another controller
//! may take over (see `handover`).
//!
//! A paused controller receives no heartbeats, and the brokers close their heartbeat streams. So if it
//! notices a broker's session timeout late, it extends that session by the delay, and by at least one
//! heartbeat interval. If no broker sends heartbeats, all get a whole session timeout to reconnect, as
//! after a controller failover.

use std::collections::{BTreeMap, BTreeSet};

use metadata::switch::FIRST_GENERATION;
use metadata::{Broker, BrokerId, ClusterImage, Offset, ReplicaState};

/// If a session's expiry is processed more than this many milliseconds late, the controller process
/// is assumed to have been paused.
const STALL_MS: u64 = 250;

/// The fields of a heartbeat that affect liveness.
#[derive(Clone, Copy, Debug)]
pub struct Heartbeat {
    pub id: BrokerId,
    pub broker_epoch: i64,
    /// The offset of the newest metadata image that the broker has applied. `None` if an earlier
    /// controller published that image.
    pub applied: Option<Offset>,
    /// Whether the broker asks to be fenced, because it is not ready to serve.
    pub want_fence: bool,
    pub want_shutdown: bool,
    /// Whether the broker's disk is full. If so, it should lead only partitions that no other
    /// broker can lead.
    pub read_only: bool,
}

/// The action that the controller must take before it responds to a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeartbeatAction {
    Nothing,
    Unfence,
    Fence,
    BeginControlledShutdown,
    /// Fence the broker and let it shut down. All active brokers have applied the leader changes of
    /// its controlled shutdown.
    Leave,
}

/// How far a broker had applied the metadata at its last heartbeat.
#[derive(Clone, Copy, Debug)]
pub struct BrokerProgress {
    pub id: BrokerId,
    pub applied: Option<Offset>,
    pub heartbeat_age_ms: u64,
    pub caught_up_age_ms: Option<u64>,
}

/// The heartbeat sessions of one active controller.
#[derive(Debug)]
pub struct Sessions {
    timeout_ms: u64,
    heartbeat_interval_ms: u64,
    sessions: BTreeMap<BrokerId, Session>,
    /// How many times a broker has sent a heartbeat after its session expired. The count gives each
    /// such session renewal a unique ID.
    revivals: u64,
    /// Whether the cluster has ever switched between ZooKeeper mode and raft mode. If so, a broker
    /// may still rely on a session that the previous mode's controller granted.
    has_switched: bool,
}

#[derive(Debug)]
struct Session {
    broker_epoch: i64,
    last_heartbeat_ms: u64,
    expires_at_ms: u64,
    /// Whether this controller has received a heartbeat in this session.
    has_heartbeat: bool,
    /// Whether this session's expiry was postponed, because the controller seemed paused or
    /// partitioned. This happens at most once between two heartbeats.
    extended: bool,
    alive: bool,
    /// Set to a unique ID when a heartbeat renews this session after it expired. While it is set,
    /// heartbeat responses wait for pending commits, because one of them may fence the broker.
    revived: Option<u64>,
    /// A metadata offset at or after the broker's registration. The broker is caught up once it has
    /// applied this offset.
    registered_at: Offset,
    applied: Option<Offset>,
    /// The time of the last heartbeat at which the broker had applied all metadata.
    last_caught_up_ms: Option<u64>,
    /// The metadata offset at which controlled shutdown moved the broker's leaderships.
    shutdown_at: Option<Offset>,
}

impl Sessions {
    pub fn new(timeout_ms: u64, heartbeat_interval_ms: u64) -> Self {
        let sessions = BTreeMap::new();
        Self { timeout_ms, heartbeat_interval_ms, sessions, revivals: 0, has_switched: false }
    }

    /// Starts a new session for every unfenced broker in the image, when a controller takes over.
    pub fn start_sessions(&mut self, image: &ClusterImage, offset: Offset, now_ms: u64) {
        self.has_switched = image.mode.as_ref().is_some_and(|it| it.generation > FIRST_GENERATION);
        self.sessions = image
            .brokers
            .values()
            .filter(|broker| !broker.fenced)
            .map(|broker| {
                let shutdown_at = broker.in_controlled_shutdown.then_some(offset);
                (
                    broker.id,
                    Session { shutdown_at, ..self.new_session(broker.epoch, offset, now_ms) },
                )
            })
            .collect();
    }

    fn new_session(&self, broker_epoch: i64, registered_at: Offset, now_ms: u64) -> Session {
        Session {
            broker_epoch,
            last_heartbeat_ms: now_ms,
            expires_at_ms: now_ms + self.timeout_ms,
            has_heartbeat: false,
            extended: false,
            alive: true,
            revived: None,
            registered_at,
            applied: None,
            last_caught_up_ms: None,
            shutdown_at: None,
        }
    }

    /// Renews a broker's session. The caller has checked the broker epoch against the metadata
    /// image at `offset`.
    ///
    /// If the session had expired, returns an ID for this renewal. A pending commit may be about to
    /// fence the broker, so the caller must wait for pending commits before it responds, and then
    /// pass the ID to [`Sessions::release_held_responses`]. Until then, later heartbeats also return an ID,
    /// because their responses must also wait.
    pub fn record_heartbeat(
        &mut self,
        beat: &Heartbeat,
        offset: Offset,
        now_ms: u64,
    ) -> Option<u64> {
        let known = self.sessions.get(&beat.id).map(|session| session.broker_epoch);
        if known != Some(beat.broker_epoch) {
            self.sessions.insert(beat.id, self.new_session(beat.broker_epoch, offset, now_ms));
        }
        let session = self.sessions.get_mut(&beat.id).expect("it was just opened");
        session.last_heartbeat_ms = now_ms;
        session.has_heartbeat = true;
        session.expires_at_ms = now_ms + self.timeout_ms;
        session.extended = false;
        session.applied = session.applied.max(beat.applied);
        if session.applied >= Some(offset) {
            session.last_caught_up_ms = Some(now_ms);
        }
        if !std::mem::replace(&mut session.alive, true) {
            self.revivals += 1;
            session.revived = Some(self.revivals);
        }
        session.revived
    }

    /// Stops delaying the heartbeat responses of a broker that returned after its session expired.
    /// Call it once any fencing caused by that expiry is committed. `revival` is the ID that
    /// [`Sessions::record_heartbeat`] returned.
    pub fn release_held_responses(&mut self, id: BrokerId, revival: u64) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.revived = session.revived.filter(|last| *last != revival);
        }
    }

    /// Ends the expired sessions. Returns true if one expired while no broker is sending
    /// heartbeats.
    pub fn expire_or_extend_sessions(&mut self, now_ms: u64) -> bool {
        let all_silent = self.are_all_silent(now_ms);
        let mut expired = false;
        for session in self.sessions.values_mut() {
            if !session.alive || session.expires_at_ms > now_ms {
                continue;
            }
            expired = true;
            let late_ms = now_ms - session.expires_at_ms;
            let stalled = late_ms > STALL_MS;
            if !session.extended && (stalled || all_silent) {
                session.extended = true;
                let extension_ms = if stalled && all_silent {
                    self.timeout_ms
                } else {
                    late_ms.min(self.timeout_ms).max(self.heartbeat_interval_ms)
                };
                session.expires_at_ms = now_ms + extension_ms;
            } else {
                session.alive = false;
            }
        }
        expired && all_silent
    }

    /// Whether every broker has missed more than one heartbeat.
    fn are_all_silent(&self, now_ms: u64) -> bool {
        let mut alive = self.sessions.values().filter(|session| session.alive);
        alive.all(|session| now_ms - session.last_heartbeat_ms > 2 * self.heartbeat_interval_ms)
    }

    /// Whether the broker needs its ephemeral znode in ZooKeeper to count as alive. After a switch
    /// from raft mode, it does not until it has sent this controller a heartbeat. Until then, the
    /// session that the previous controller granted may still be valid.
    pub fn requires_store_lease(&self, id: BrokerId) -> bool {
        !self.has_switched || self.sessions.get(&id).is_none_or(|session| session.has_heartbeat)
    }

    /// When [`Sessions::expire_or_extend_sessions`] must be called next.
    pub fn next_expiry_ms(&self) -> Option<u64> {
        let alive = self.sessions.values().filter(|session| session.alive);
        alive.map(|session| session.expires_at_ms).min()
    }

    pub fn heartbeat_age_ms(&self, id: BrokerId, now_ms: u64) -> Option<u64> {
        Some(now_ms.saturating_sub(self.sessions.get(&id)?.last_heartbeat_ms))
    }

    /// The time since the broker's last heartbeat, if its session has expired.
    pub fn expired_heartbeat_age_ms(&self, id: BrokerId, now_ms: u64) -> Option<u64> {
        self.heartbeat_age_ms(id, now_ms).filter(|_| !self.sessions[&id].alive)
    }

    /// How far each live broker has applied the metadata. Omits brokers that have not sent this
    /// controller a heartbeat yet.
    pub fn broker_progress(&self, now_ms: u64) -> Vec<BrokerProgress> {
        let live = self.sessions.iter().filter(|(_, it)| it.alive && it.has_heartbeat);
        Vec::from_iter(live.map(|(id, it)| BrokerProgress {
            id: *id,
            applied: it.applied,
            heartbeat_age_ms: now_ms.saturating_sub(it.last_heartbeat_ms),
            caught_up_age_ms: it.last_caught_up_ms.map(|at| now_ms.saturating_sub(at)),
        }))
    }

    pub fn live_brokers(&self) -> BTreeSet<BrokerId> {
        self.sessions.iter().filter(|(_, session)| session.alive).map(|(id, _)| *id).collect()
    }

    pub fn has_applied_registration(&self, id: BrokerId) -> bool {
        self.sessions.get(&id).is_some_and(|session| session.applied >= Some(session.registered_at))
    }

    /// Records that controlled shutdown moved the broker's partition leaderships at metadata offset
    /// `offset`.
    pub fn record_controlled_shutdown(&mut self, id: BrokerId, broker_epoch: i64, offset: Offset) {
        if let Some(session) = self.sessions.get_mut(&id)
            && session.broker_epoch == broker_epoch
        {
            session.shutdown_at = Some(offset);
        }
    }

    /// Returns the action that a heartbeat requires, given the image and the live set.
    pub fn required_action(
        &self,
        beat: &Heartbeat,
        image: &ClusterImage,
        live: &BTreeSet<BrokerId>,
    ) -> HeartbeatAction {
        let Some(broker) = image.brokers.get(&beat.id) else { return HeartbeatAction::Nothing };
        // Unfence a broker only if it has caught up and counts as live. In ZooKeeper mode, a broker
        // without its ephemeral znode is not live, and would be fenced again at once.
        let is_ready = || self.has_applied_registration(beat.id) && live.contains(&beat.id);
        match beat {
            Heartbeat { want_shutdown: true, .. } if broker.fenced => HeartbeatAction::Leave,
            Heartbeat { want_shutdown: true, .. } => self.shutdown_action(broker, image),
            Heartbeat { read_only: true, .. } => read_only_action(broker, image, is_ready()),
            Heartbeat { want_fence: true, .. } if !broker.fenced => HeartbeatAction::Fence,
            Heartbeat { want_fence: false, .. } if !image.is_active(beat.id) && is_ready() => {
                HeartbeatAction::Unfence
            }
            _ => HeartbeatAction::Nothing,
        }
    }

    fn shutdown_action(&self, broker: &Broker, image: &ClusterImage) -> HeartbeatAction {
        if !broker.in_controlled_shutdown || leads_movable_partition(broker.id, image) {
            return HeartbeatAction::BeginControlledShutdown;
        }
        let Some(shutdown_at) = self.sessions.get(&broker.id).and_then(|it| it.shutdown_at) else {
            return HeartbeatAction::BeginControlledShutdown;
        };
        // Delay the shutdown until all live, active brokers have applied the metadata with the new
        // partition leaders. A dead broker delays it only until that broker's session expires.
        let known_to_all = self
            .sessions
            .iter()
            .filter(|(id, session)| session.alive && image.is_active(**id))
            .all(|(_, session)| session.applied >= Some(shutdown_at));
        if known_to_all { HeartbeatAction::Leave } else { HeartbeatAction::Nothing }
    }
}

/// Returns the action for a broker with a full disk. It is fenced, unless a partition has no other
/// possible leader. In that case it stays in controlled shutdown, where it leads only such
/// partitions, joins no ISR and gets no new replicas.
fn read_only_action(broker: &Broker, image: &ClusterImage, is_ready: bool) -> HeartbeatAction {
    let id = broker.id;
    if broker.fenced {
        let is_needed = image.partitions_on(id).any(|it| {
            let is_eligible = it.isr.is_empty()
                && it.elr.contains(&id)
                && it.unverified_last_elr_member().is_none();
            it.leader.is_none()
                && (it.isr.contains(&id) || is_eligible)
                && it.replica_state(id) != ReplicaState::Offline
        });
        return if is_needed && is_ready {
            HeartbeatAction::Unfence
        } else {
            HeartbeatAction::Nothing
        };
    }
    if !broker.in_controlled_shutdown || leads_movable_partition(id, image) {
        return HeartbeatAction::BeginControlledShutdown;
    }
    if image.partitions_on(id).any(|it| it.leader == Some(id)) {
        HeartbeatAction::Nothing
    } else {
        HeartbeatAction::Fence
    }
}

/// Whether the broker leads a partition that another broker could lead.
fn leads_movable_partition(id: BrokerId, image: &ClusterImage) -> bool {
    let hosted = image.by_broker.get(&id).into_iter().flatten();
    hosted
        .filter_map(|partition| image.partitions.get(partition))
        .filter(|partition| partition.leader == Some(id))
        .any(|partition| partition.isr.iter().any(|other| *other != id && image.is_active(*other)))
}
