//! Connects fetch sessions (KIP-227) to the replicas that they read. The crate `replica_state`
//! decides the order of the partitions.
//!
//! A session subscribes to offset changes of each of its partitions, so that a fetch reads only the
//! changed ones. A sessionless request uses the same code, with a temporary session that lives as
//! long as the request.

use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use kafka::Str;
use metadata::{BrokerId, Uuid};
use replica_state::{PartitionFetchParams, ReadOutcome, Session, SessionCache, WakeOn};
use security::{Acls, Principal};
use util::locks;

use super::waiting::ReaderSignal;
use super::{Partition, ReplicaError};
use crate::clock::monotonic_ms;
use crate::limits::SESSION_PARTITIONS;

const EXPIRY_INTERVAL: Duration = Duration::from_secs(30);

/// Names a partition in a session: by topic id from version 13 on, else by name.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SessionKey {
    pub topic: Str,
    pub topic_id: Uuid,
    pub partition: i32,
}

/// The local replica of one partition in a fetch session, and the subscription to its changes.
pub struct LocalReplica {
    /// The cached local replica, or `None` while this broker does not host the partition.
    pub partition: Option<Arc<Partition>>,
    pub subscription: Option<usize>,
}

pub type SessionPartition = replica_state::SessionPartition<SessionKey, LocalReplica>;

pub struct FetchSession {
    pub id: i32,
    /// The epoch that the next request must carry.
    pub next_epoch: i32,
    moves: WakeOn,
    pub signal: Arc<ReaderSignal>,
    partitions: Session<SessionKey, LocalReplica>,
    /// Whether the session subscribes to offset changes of its partitions. That takes every
    /// partition's lock, so a request without a session subscribes only when it has to wait.
    subscribes: bool,
    /// The ACLs at the previous fetch.
    acls: Option<Acls>,
    /// The isolation level of the previous fetch.
    read_committed: bool,
}

impl FetchSession {
    /// Creates an empty fetch session. With `id` 0, it lives for only one request.
    pub fn new(id: i32, moves: WakeOn) -> Self {
        Self {
            id,
            next_epoch: 1,
            moves,
            signal: Arc::default(),
            partitions: Session::default(),
            subscribes: id != 0,
            acls: None,
            read_committed: false,
        }
    }

    /// Adds a partition to the session or updates its fetch parameters, so that this fetch reads
    /// it.
    pub fn add_or_update(
        &mut self,
        key: SessionKey,
        wanted: PartitionFetchParams,
        find: impl FnOnce(&SessionKey) -> Option<Arc<Partition>>,
    ) {
        let host = |key: &SessionKey| LocalReplica { partition: find(key), subscription: None };
        if let Some(index) = self.partitions.add_or_update(key, wanted, host)
            && self.subscribes
        {
            self.subscribe(index);
        }
    }

    /// Removes a partition from the session.
    pub fn forget(&mut self, key: &SessionKey) {
        if let Some(entry) = self.partitions.forget(key) {
            unsubscribe(&entry.hosted);
        }
    }

    /// Subscribes to offset changes of all partitions, before a request without a session waits.
    /// Returns false if the subscriptions already exist.
    pub fn subscribe_all(&mut self) -> bool {
        let first = !self.subscribes;
        if first {
            self.subscribes = true;
            let indexes: Vec<u32> = self.partitions.indexes().collect();
            indexes.into_iter().for_each(|index| self.subscribe(index));
        }
        first
    }

    fn subscribe(&mut self, index: u32) {
        let Some(entry) = self.partitions.entry(index) else { return };
        if let Some(partition) = &entry.hosted.partition {
            let subscription = partition.subscribe(self.signal.clone(), index, self.moves);
            entry.hosted.subscription = Some(subscription);
        }
    }

    /// The session indexes of the partitions that this fetch must read, without duplicates.
    pub fn take_partitions_to_read(&mut self) -> Vec<u32> {
        self.partitions.take_partitions_to_read(self.signal.take_changed())
    }

    /// Records the outcome of reading a partition, which decides whether the next fetch rereads it.
    pub fn record_outcome(&mut self, index: u32, outcome: ReadOutcome) {
        self.partitions.record_outcome(index, outcome);
    }

    /// Checks this partition again in the next fetch, even if its offsets do not change.
    pub fn mark_for_reread(&mut self, index: u32) {
        self.partitions.mark_for_reread(index);
    }

    pub fn mark_all_for_reread(&mut self) {
        let indexes: Vec<u32> = self.partitions.indexes().collect();
        indexes.into_iter().for_each(|index| self.mark_for_reread(index));
    }

    /// Makes the next fetch check all partitions if the ACLs have changed, so that a revoked
    /// permission also applies to idle partitions.
    pub fn reread_all_if_acls_changed(&mut self, acls: &Acls) {
        if !self.acls.as_ref().is_some_and(|it| it.ptr_eq(acls)) {
            self.acls = Some(acls.clone());
            self.mark_all_for_reread();
        }
    }

    /// Rechecks all partitions when the client switches from `read_committed` to
    /// `read_uncommitted`, which may make more records visible.
    pub fn reread_all_if_now_uncommitted(&mut self, read_committed: bool) {
        if std::mem::replace(&mut self.read_committed, read_committed) && !read_committed {
            self.mark_all_for_reread();
        }
    }

    pub fn entry(&mut self, index: u32) -> Option<&mut SessionPartition> {
        self.partitions.entry(index)
    }

    /// Looks up the local replica of the session's partition at `index` again, because the
    /// partition may have been created, deleted or reassigned.
    pub fn refresh_replica(
        &mut self,
        index: u32,
        find: impl FnOnce(&SessionKey) -> Option<Arc<Partition>>,
    ) {
        let Some(entry) = self.partitions.entry(index) else { return };
        let found = find(&entry.key);
        let same = match (&found, &entry.hosted.partition) {
            (Some(found), Some(known)) => Arc::ptr_eq(found, known),
            (None, None) => true,
            _ => false,
        };
        if !same {
            unsubscribe(&entry.hosted);
            entry.hosted = LocalReplica { partition: found, subscription: None };
            if self.subscribes {
                self.subscribe(index);
            }
        }
    }
}

impl Drop for FetchSession {
    fn drop(&mut self) {
        self.partitions.entries().for_each(|entry| unsubscribe(&entry.hosted));
    }
}

fn unsubscribe(hosted: &LocalReplica) {
    if let (Some(partition), Some(key)) = (&hosted.partition, hosted.subscription) {
        partition.unsubscribe(key);
    }
}

/// The creator of a fetch session. Only the creator may use the session, because session ids can be
/// guessed.
#[derive(Clone, PartialEq)]
pub enum Owner {
    Broker(BrokerId),
    /// A client's principal, address and client id.
    Client(Principal, IpAddr, Str),
}

type SharedSession = Arc<tokio::sync::Mutex<FetchSession>>;

/// The sessions of all clients and followers, at most `max.incremental.fetch.session.cache.slots`.
pub struct FetchSessions(Mutex<SessionCache<(Owner, SharedSession)>>);

impl FetchSessions {
    pub fn new(slots_max: usize, seed: i32) -> Self {
        Self(Mutex::new(SessionCache::new(slots_max, SESSION_PARTITIONS, seed)))
    }

    /// Returns an id for a new session, evicting others if necessary; `None` if the cache is full.
    pub fn allocate_id_evicting_if_full(&self, follower: bool, now_ms: i64) -> Option<i32> {
        self.lock().allocate_id_evicting_if_full(follower, now_ms)
    }

    /// Caches a session. Returns false if a client's session has too many partitions to fit.
    pub fn insert(&self, session: FetchSession, owner: Owner, follower: bool, now_ms: i64) -> bool {
        let (id, partitions) = (session.id, session.partitions.peak_len());
        let session = Arc::new(tokio::sync::Mutex::new(session));
        let mut cache = self.lock();
        cache.insert(id, (owner, session), follower, now_ms);
        follower || cache.resize_or_evict(id, partitions)
    }

    /// Records that a client's session has grown. Removes it and returns false if it does not fit.
    pub fn resize_or_evict(&self, session: &FetchSession) -> bool {
        self.lock().resize_or_evict(session.id, session.partitions.peak_len())
    }

    /// Periodically removes idle fetch sessions, until the future is dropped.
    pub async fn run_idle_expiry(&self) {
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            self.lock().remove_idle_client_sessions(monotonic_ms());
        }
    }

    pub fn get(&self, id: i32, caller: &Owner, now_ms: i64) -> Option<SharedSession> {
        self.lock()
            .get_and_touch(id, now_ms)
            .and_then(|(owner, session)| (owner == *caller).then_some(session))
    }

    pub fn remove(&self, id: i32, caller: &Owner, now_ms: i64) {
        if self.get(id, caller, now_ms).is_some() {
            self.lock().remove(id);
        }
    }

    fn lock(&self) -> MutexGuard<'_, SessionCache<(Owner, SharedSession)>> {
        locks::strict::lock(&self.0)
    }
}

/// Returns the local replica of a fetch session's partition, or an unknown-topic error.
pub fn local_replica(entry: &SessionPartition) -> Result<&Arc<Partition>, ReplicaError> {
    entry.hosted.partition.as_ref().ok_or(if entry.key.topic_id.is_nil() {
        ReplicaError::UnknownTopicOrPartition
    } else {
        ReplicaError::UnknownTopicId
    })
}
