//! The share sessions of a broker. Each belongs to one connection, and ends with it.
//!
//! A request takes its session out of the table, and its [`SessionLease`] puts it back. So a session
//! needs no lock, and one that was replaced meanwhile is dropped instead.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use kafka::ErrorCode;
use security::Principal;
use share_state::{FINAL_EPOCH, INITIAL_EPOCH, SessionId, next_epoch};
use util::locks;

use super::persister::LedPartitions;
use super::session::{Interruption, Session};
use crate::limits::SESSION_PARTITIONS;

/// How many more partitions than the cluster has a session may name. The consumer's metadata may be
/// newer or older than this broker's.
const UNKNOWN_PARTITIONS_MAX: usize = 1_000;

/// It includes the principal, so that no other user can end a session or use its locks.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SessionKey {
    pub group_id: Arc<str>,
    pub member_id: Arc<str>,
    pub principal: Principal,
}

pub struct ShareSessions {
    sessions_max: usize,
    led: Arc<LedPartitions>,
    table: Mutex<Table>,
    /// The source of the ids of sessions and connections.
    last_id: AtomicU64,
}

#[derive(Default)]
struct Table {
    slots: BTreeMap<SessionKey, Slot>,
    partitions: usize,
}

struct Slot {
    id: SessionId,
    connection: u64,
    next_epoch: i32,
    partitions: usize,
    interruption: Arc<Interruption>,
    /// `None` during a request.
    session: Option<Session>,
}

impl Table {
    /// The caller drops the slot after it has unlocked the table.
    fn remove(&mut self, key: &SessionKey) -> Option<Slot> {
        let slot = self.slots.remove(key)?;
        self.partitions -= slot.partitions;
        slot.interruption.trigger();
        Some(slot)
    }
}

/// Ends the share sessions of a connection when it is dropped.
#[derive(Default)]
pub struct ConnectionSessions(OnceLock<(u64, Arc<ShareSessions>)>);

impl std::fmt::Debug for ConnectionSessions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ConnectionSessions({:?})", self.0.get().map(|it| it.0))
    }
}

impl Drop for ConnectionSessions {
    fn drop(&mut self) {
        let Some((connection, sessions)) = self.0.get() else { return };
        let mut table = locks::strict::lock(&sessions.table);
        let own = table.slots.iter().filter(|(_, it)| it.connection == *connection);
        let keys = Vec::from_iter(own.map(|(key, _)| key.clone()));
        let ended = Vec::from_iter(keys.iter().map(|key| table.remove(key)));
        drop(table);
        drop(ended);
    }
}

impl ShareSessions {
    pub(super) fn new(sessions_max: usize, led: Arc<LedPartitions>) -> Self {
        Self { sessions_max, led, table: Mutex::default(), last_id: AtomicU64::new(0) }
    }

    pub fn count(&self) -> usize {
        locks::strict::lock(&self.table).slots.len()
    }

    /// Takes a session for a request with this epoch. [`INITIAL_EPOCH`] replaces the member's
    /// session, and [`FINAL_EPOCH`] ends it with the lease.
    pub fn lease(
        self: &Arc<Self>,
        connection: &ConnectionSessions,
        key: SessionKey,
        epoch: i32,
    ) -> Result<SessionLease, ErrorCode> {
        let next_id = || self.last_id.fetch_add(1, Ordering::Relaxed);
        let (connection, _) = *connection.0.get_or_init(|| (next_id(), self.clone()));
        let _replaced;
        let mut table = locks::strict::lock(&self.table);
        if epoch == INITIAL_EPOCH {
            _replaced = table.remove(&key);
            if table.slots.len() >= self.sessions_max {
                return Err(ErrorCode::ShareSessionLimitReached);
            }
            let id = next_id();
            let session = Session::new(id, key.group_id.clone(), self.led.clone());
            let (interruption, session) = (session.interruption.clone(), Some(session));
            let slot =
                Slot { id, connection, next_epoch: epoch, partitions: 0, interruption, session };
            table.slots.insert(key.clone(), slot);
        }
        let slot = table.slots.get_mut(&key).filter(|it| it.connection == connection);
        let slot = slot.ok_or(ErrorCode::ShareSessionNotFound)?;
        let is_expected = epoch == slot.next_epoch || epoch == FINAL_EPOCH;
        let session =
            slot.session.take_if(|_| is_expected).ok_or(ErrorCode::InvalidShareSessionEpoch)?;
        slot.next_epoch = next_epoch(epoch);
        let (id, session, is_final) = (slot.id, Some(session), epoch == FINAL_EPOCH);
        Ok(SessionLease { sessions: self.clone(), key, id, session, is_final })
    }
}

pub struct SessionLease {
    sessions: Arc<ShareSessions>,
    key: SessionKey,
    id: SessionId,
    session: Option<Session>,
    is_final: bool,
}

impl SessionLease {
    /// Counts the session's partitions against the limits, and ends a session that exceeds one.
    pub fn check_size(&mut self, cluster_partitions: usize) -> Result<(), ErrorCode> {
        let count = self.partition_count();
        let mut table = locks::strict::lock(&self.sessions.table);
        let Table { slots, partitions } = &mut *table;
        let slot = slots.get_mut(&self.key).filter(|it| it.id == self.id);
        let slot = slot.ok_or(ErrorCode::ShareSessionNotFound)?;
        let grows = count > slot.partitions;
        *partitions = *partitions - std::mem::replace(&mut slot.partitions, count) + count;
        let is_too_large =
            *partitions > SESSION_PARTITIONS || count > cluster_partitions + UNKNOWN_PARTITIONS_MAX;
        if grows && is_too_large {
            self.is_final = true;
            return Err(ErrorCode::ShareSessionLimitReached);
        }
        Ok(())
    }
}

impl Deref for SessionLease {
    type Target = Session;

    fn deref(&self) -> &Session {
        self.session.as_ref().expect("only drop takes it")
    }
}

impl DerefMut for SessionLease {
    fn deref_mut(&mut self) -> &mut Session {
        self.session.as_mut().expect("only drop takes it")
    }
}

impl Drop for SessionLease {
    fn drop(&mut self) {
        self.remove_forgotten();
        let mut table = locks::strict::lock(&self.sessions.table);
        match table.slots.get_mut(&self.key).filter(|it| it.id == self.id) {
            Some(_) if self.is_final => drop(table.remove(&self.key)),
            Some(slot) => slot.session = self.session.take(),
            None => {}
        }
    }
}
