//! Which brokers are alive by their heartbeats, and what a heartbeat asks for. Pure: time comes in.
//!
//! A session belongs to one registration (broker id and epoch). It starts afresh when a controller
//! takes over, because the time of the last heartbeat died with its predecessor, and it is the only
//! soft state of a controller: everything else is in the image.
//!
//! When no broker at all is heard, it may be this controller that is cut off. Then sessions that run out
//! last one heartbeat interval longer, in which another controller may take over (`handover`).

use std::collections::{BTreeMap, BTreeSet};

use metadata::switch::FIRST_GENERATION;
use metadata::{Broker, BrokerId, ClusterImage, Offset};

/// A timer that fires this much too late says that this process stood still. Brokers could not be
/// heard then, and get one more heartbeat interval.
const STALL_MS: u64 = 250;

/// One heartbeat, as far as liveness is concerned.
#[derive(Clone, Copy, Debug)]
pub struct Beat {
    pub id: BrokerId,
    pub broker_epoch: i64,
    /// Offset of the newest image that the broker has applied; `None` if that was published by an
    /// earlier controller.
    pub applied: Option<Offset>,
    /// The broker is not ready to serve.
    pub want_fence: bool,
    pub want_shutdown: bool,
    /// Its disk is full, so it should lead only what no other broker can.
    pub read_only: bool,
}

/// What must happen before a heartbeat is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeartbeatAction {
    Nothing,
    Unfence,
    Fence,
    BeginControlledShutdown,
    /// Leaderships have moved and are known to all: fence the broker and let it go.
    Leave,
}

/// The heartbeat sessions of one active controller.
#[derive(Debug)]
pub struct Sessions {
    timeout_ms: u64,
    heartbeat_interval_ms: u64,
    sessions: BTreeMap<BrokerId, Session>,
    /// Sessions that had run out and were renewed.
    revivals: u64,
    /// The cluster has switched its mode, so brokers may follow a controller that asked for other proofs.
    has_switched: bool,
}

#[derive(Debug)]
struct Session {
    broker_epoch: i64,
    heard_at_ms: u64,
    expires_at_ms: u64,
    /// This controller has heard the broker, not only of it.
    heard: bool,
    /// Was given more time, because the broker may be heard again.
    extended: bool,
    alive: bool,
    /// It had run out, and the broker was heard again: the last time that happened, until a decision has passed since.
    revived: Option<u64>,
    /// An image that holds the registration. The broker is caught up once it has applied this one.
    registered_at: Offset,
    applied: Option<Offset>,
    /// The image in which the broker leads nothing any more.
    shutdown_at: Option<Offset>,
}

impl Sessions {
    pub fn new(timeout_ms: u64, heartbeat_interval_ms: u64) -> Self {
        let sessions = BTreeMap::new();
        Self { timeout_ms, heartbeat_interval_ms, sessions, revivals: 0, has_switched: false }
    }

    /// A controller takes over with this image: every broker that counted as alive gets a fresh
    /// session.
    pub fn begin(&mut self, image: &ClusterImage, offset: Offset, now_ms: u64) {
        self.has_switched = image.mode.as_ref().is_some_and(|it| it.generation > FIRST_GENERATION);
        self.sessions = image
            .brokers
            .values()
            .filter(|broker| !broker.fenced)
            .map(|broker| {
                let shutdown_at = broker.in_controlled_shutdown.then_some(offset);
                (broker.id, Session { shutdown_at, ..self.open(broker.epoch, offset, now_ms) })
            })
            .collect();
    }

    fn open(&self, broker_epoch: i64, registered_at: Offset, now_ms: u64) -> Session {
        Session {
            broker_epoch,
            heard_at_ms: now_ms,
            expires_at_ms: now_ms + self.timeout_ms,
            heard: false,
            extended: false,
            alive: true,
            revived: None,
            registered_at,
            applied: None,
            shutdown_at: None,
        }
    }

    /// Renews a session. The caller has checked that the epoch is that of the image at `offset`.
    /// `Some` if it had run out already: the broker may be about to be fenced for it. Every answer must wait until a
    /// decision has passed, and then [`Sessions::decided`] is told this number.
    pub fn beat(&mut self, beat: &Beat, offset: Offset, now_ms: u64) -> Option<u64> {
        let known = self.sessions.get(&beat.id).map(|session| session.broker_epoch);
        if known != Some(beat.broker_epoch) {
            self.sessions.insert(beat.id, self.open(beat.broker_epoch, offset, now_ms));
        }
        let session = self.sessions.get_mut(&beat.id).expect("it was just opened");
        session.heard_at_ms = now_ms;
        session.heard = true;
        session.expires_at_ms = now_ms + self.timeout_ms;
        session.extended = false;
        session.applied = session.applied.max(beat.applied);
        if !std::mem::replace(&mut session.alive, true) {
            self.revivals += 1;
            session.revived = Some(self.revivals);
        }
        session.revived
    }

    /// What was decided when a session was renewed is committed.
    pub fn decided(&mut self, id: BrokerId, revival: u64) {
        if let Some(session) = self.sessions.get_mut(&id) {
            session.revived = session.revived.filter(|last| *last != revival);
        }
    }

    /// Ends the sessions that ran out. True if one did while no broker at all is heard.
    pub fn expire(&mut self, now_ms: u64) -> bool {
        let all_silent = self.are_all_silent(now_ms);
        let mut expired = false;
        for session in self.sessions.values_mut() {
            if !session.alive || session.expires_at_ms > now_ms {
                continue;
            }
            expired = true;
            let stalled = now_ms - session.expires_at_ms > STALL_MS;
            if !session.extended && (stalled || all_silent) {
                session.extended = true;
                session.expires_at_ms = now_ms + self.heartbeat_interval_ms;
            } else {
                session.alive = false;
            }
        }
        expired && all_silent
    }

    /// Whether every broker has missed more than one heartbeat.
    fn are_all_silent(&self, now_ms: u64) -> bool {
        let mut alive = self.sessions.values().filter(|session| session.alive);
        alive.all(|session| now_ms - session.heard_at_ms > 2 * self.heartbeat_interval_ms)
    }

    /// Whether the broker counts as dead as soon as nothing but heartbeats proves that it lives.
    ///
    /// After a switch of the mode it holds that other proof for nobody until it has found this controller:
    /// its own lease rests on the controller before, and outlives its znode.
    pub fn must_be_witnessed(&self, id: BrokerId) -> bool {
        !self.has_switched || self.sessions.get(&id).is_none_or(|session| session.heard)
    }

    /// When [`Sessions::expire`] must be called next.
    pub fn next_expiry_ms(&self) -> Option<u64> {
        let alive = self.sessions.values().filter(|session| session.alive);
        alive.map(|session| session.expires_at_ms).min()
    }

    pub fn live(&self) -> BTreeSet<BrokerId> {
        self.sessions.iter().filter(|(_, session)| session.alive).map(|(id, _)| *id).collect()
    }

    /// Whether the broker has applied an image that holds its own registration.
    pub fn is_caught_up(&self, id: BrokerId) -> bool {
        self.sessions.get(&id).is_some_and(|session| session.applied >= Some(session.registered_at))
    }

    /// The leaderships of the broker have moved in the image at `offset`.
    pub fn shutdown_began(&mut self, id: BrokerId, broker_epoch: i64, offset: Offset) {
        if let Some(session) = self.sessions.get_mut(&id)
            && session.broker_epoch == broker_epoch
        {
            session.shutdown_at = Some(offset);
        }
    }

    /// What a heartbeat asks for, given the image and the live set.
    pub fn wish(
        &self,
        beat: &Beat,
        image: &ClusterImage,
        live: &BTreeSet<BrokerId>,
    ) -> HeartbeatAction {
        let Some(broker) = image.brokers.get(&beat.id) else { return HeartbeatAction::Nothing };
        // Where something else counts as well, the broker must hold that, too: it would be fenced again at once.
        let is_ready = || self.is_caught_up(beat.id) && live.contains(&beat.id);
        match beat {
            Beat { want_shutdown: true, .. } if broker.fenced => HeartbeatAction::Leave,
            Beat { want_shutdown: true, .. } => self.wish_to_shut_down(broker, image),
            Beat { read_only: true, .. } => wish_to_read(broker, image, is_ready()),
            Beat { want_fence: true, .. } if !broker.fenced => HeartbeatAction::Fence,
            Beat { want_fence: false, .. } if !image.is_active(beat.id) && is_ready() => {
                HeartbeatAction::Unfence
            }
            _ => HeartbeatAction::Nothing,
        }
    }

    fn wish_to_shut_down(&self, broker: &Broker, image: &ClusterImage) -> HeartbeatAction {
        if !broker.in_controlled_shutdown || leads_movable(broker.id, image) {
            return HeartbeatAction::BeginControlledShutdown;
        }
        let Some(shutdown_at) = self.sessions.get(&broker.id).and_then(|it| it.shutdown_at) else {
            return HeartbeatAction::BeginControlledShutdown;
        };
        // Bounded: a broker that does not report is not alive for long.
        let known_to_all = self
            .sessions
            .iter()
            .filter(|(id, session)| session.alive && image.is_active(**id))
            .all(|(_, session)| session.applied >= Some(shutdown_at));
        if known_to_all { HeartbeatAction::Leave } else { HeartbeatAction::Nothing }
    }
}

/// The controller fences a broker with a full disk, unless a partition has no other possible leader. It then keeps the
/// broker in controlled shutdown, where it leads only such partitions, joins no ISR and gets no new replicas.
fn wish_to_read(broker: &Broker, image: &ClusterImage, is_ready: bool) -> HeartbeatAction {
    let id = broker.id;
    if broker.fenced {
        let is_needed = image.partitions_on(id).any(|it| {
            let is_eligible =
                it.isr.is_empty() && it.elr.contains(&id) && it.unverified_replica().is_none();
            it.leader.is_none() && (it.isr.contains(&id) || is_eligible)
        });
        return if is_needed && is_ready {
            HeartbeatAction::Unfence
        } else {
            HeartbeatAction::Nothing
        };
    }
    if !broker.in_controlled_shutdown || leads_movable(id, image) {
        return HeartbeatAction::BeginControlledShutdown;
    }
    if image.partitions_on(id).any(|it| it.leader == Some(id)) {
        HeartbeatAction::Nothing
    } else {
        HeartbeatAction::Fence
    }
}

/// Whether the broker leads a partition that another broker could lead.
fn leads_movable(id: BrokerId, image: &ClusterImage) -> bool {
    let hosted = image.by_broker.get(&id).into_iter().flatten();
    hosted
        .filter_map(|partition| image.partitions.get(partition))
        .filter(|partition| partition.leader == Some(id))
        .any(|partition| partition.isr.iter().any(|other| *other != id && image.is_active(*other)))
}
