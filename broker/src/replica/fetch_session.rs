//! Connects fetch sessions (KIP-227) to the replicas that they read. The crate `replica_state`
//! decides the order of the partitions.
//!
//! A session subscribes to offset changes of each of its partitions, so that a fetch reads only the
//! changed ones. A client that does not use sessions, such as librdkafka, names all its partitions in
//! every request. Its connection keeps a session anyway ([`ConnectionSession`]).

use std::hash::{Hash, Hasher};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;

use kafka::Str;
use metadata::{BrokerId, Position, Uuid};
use replica_state::{PartitionFetchParams, Session, SessionCache, WakeOn};
use security::{Acls, Principal};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, Sleep, sleep_until};
use util::locks;

use super::waiting::ReaderSignal;
use super::{Partition, ReplicaError};
use crate::clock::monotonic_ms;
use crate::limits::SESSION_PARTITIONS;

const EXPIRY_INTERVAL: Duration = Duration::from_secs(30);

/// Names a partition in a session: by topic id from version 13 on, else by name.
#[derive(Clone, Debug, Eq)]
pub struct SessionKey {
    pub topic: Str,
    pub topic_id: Uuid,
    pub partition: i32,
}

impl SessionKey {
    /// Compares no empty names, which would cost a call for every partition.
    #[inline]
    pub fn is_of_topic(&self, name: &str, id: Uuid) -> bool {
        self.topic_id == id
            && self.topic.len() == name.len()
            && (name.is_empty() || *self.topic == *name)
    }
}

impl PartialEq for SessionKey {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.partition == other.partition && self.is_of_topic(&other.topic, other.topic_id)
    }
}

impl Hash for SessionKey {
    fn hash<H: Hasher>(&self, state: &mut H) {
        match self.topic.is_empty() {
            true => state.write(self.topic_id.as_bytes()),
            false => state.write(self.topic.as_bytes()),
        }
        state.write_i32(self.partition);
    }
}

/// The local replica of one partition in a fetch session, and the subscription to its changes.
pub struct LocalReplica {
    pub partition: Arc<Partition>,
    pub subscription: usize,
}

impl LocalReplica {
    fn subscribe(
        partition: Arc<Partition>,
        signal: &Arc<ReaderSignal>,
        index: u32,
        moves: WakeOn,
    ) -> Self {
        Self { subscription: partition.subscribe(signal.clone(), index, moves), partition }
    }
}

impl Drop for LocalReplica {
    fn drop(&mut self) {
        self.partition.unsubscribe(self.subscription);
    }
}

/// Its replica is `None` while this broker does not host the partition.
pub type SessionPartition = replica_state::SessionPartition<SessionKey, Option<LocalReplica>>;

pub struct FetchSession {
    /// 0 if the client does not know of the session.
    pub id: i32,
    /// The epoch that the next request must carry.
    pub next_epoch: i32,
    pub partitions: Session<SessionKey, Option<LocalReplica>>,
    moves: WakeOn,
    signal: Arc<ReaderSignal>,
    /// Ends each long poll. Postponing a timer is much cheaper than setting a new one.
    timer: Option<Pin<Box<Sleep>>>,
    /// The ACLs at the previous fetch.
    acls: Option<Acls>,
    /// The isolation level of the previous fetch.
    read_committed: bool,
}

impl FetchSession {
    fn new(moves: WakeOn) -> Self {
        Self {
            id: 0,
            next_epoch: 1,
            partitions: Session::default(),
            moves,
            signal: Arc::default(),
            timer: None,
            acls: None,
            read_committed: false,
        }
    }

    /// Takes over one partition of a request. `find` looks up its replica if it is new.
    #[inline]
    pub fn request_partition(
        &mut self,
        is_full_request: bool,
        key: &SessionKey,
        wanted: PartitionFetchParams,
        find: impl FnOnce() -> Option<Arc<Partition>>,
    ) {
        let host = |index| Some(LocalReplica::subscribe(find()?, &self.signal, index, self.moves));
        match is_full_request {
            true => self.partitions.list(key, wanted, host),
            false => self.partitions.add_or_update(key, wanted, host),
        }
    }

    /// Replaces `indexes` with those of the partitions that this fetch must read.
    pub fn select_partitions_to_read(&mut self, indexes: &mut Vec<u32>) {
        indexes.clear();
        self.signal.move_changed_into(indexes);
        self.partitions.select_partitions_to_read(indexes);
    }

    /// Waits for a change of a partition, or for `deadline`. Returns whether the deadline has passed.
    pub fn poll_change(&mut self, deadline: Instant, context: &mut Context<'_>) -> Poll<bool> {
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(Instant::now())));
        // A reset also starts the timer.
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
        match self.signal.poll_woken(context) {
            Poll::Ready(()) => Poll::Ready(timer.is_elapsed()),
            Poll::Pending => timer.as_mut().poll(context).map(|()| true),
        }
    }

    /// Makes the next fetch check all partitions if the ACLs have changed, so that a revoked
    /// permission also applies to idle partitions.
    pub fn reread_all_if_acls_changed(&mut self, acls: &Acls) {
        if !self.acls.as_ref().is_some_and(|it| it.ptr_eq(acls)) {
            self.acls = Some(acls.clone());
            self.partitions.mark_all_for_reread();
        }
    }

    /// Rechecks all partitions when the client switches from `read_committed` to
    /// `read_uncommitted`, which may make more records visible.
    pub fn reread_all_if_now_uncommitted(&mut self, read_committed: bool) {
        if std::mem::replace(&mut self.read_committed, read_committed) && !read_committed {
            self.partitions.mark_all_for_reread();
        }
    }

    /// Looks up the local replica of the partition at `index` if it has none, because the partition
    /// may have been created or reassigned since.
    pub fn find_missing_replica(
        &mut self,
        index: u32,
        find: impl FnOnce(&SessionKey) -> Option<Arc<Partition>>,
    ) {
        if let Some(entry) = self.partitions.entry(index).filter(|it| it.hosted.is_none()) {
            entry.hosted = find(&entry.key)
                .map(|it| LocalReplica::subscribe(it, &self.signal, index, self.moves));
        }
    }
}

/// What the response for an unchanged partition depends on, besides its fetch parameters.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct FetchCircumstances {
    pub metadata: Position,
    pub version: i16,
    pub read_committed: bool,
    pub accepts_follower: bool,
}

/// A fetch session that the broker caches on a connection for a consumer that sends sessionless
/// Fetch requests. The next request reuses it if the [`FetchCircumstances`] are unchanged.
pub struct ConnectionSession {
    pub session: FetchSession,
    pub circumstances: FetchCircumstances,
    /// Its share of the partitions that all connections may keep.
    share: Option<OwnedSemaphorePermit>,
}

impl ConnectionSession {
    pub fn new(moves: WakeOn, circumstances: FetchCircumstances) -> Self {
        Self { session: FetchSession::new(moves), circumstances, share: None }
    }
}

impl std::fmt::Debug for ConnectionSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "a session of {} partitions", self.session.partitions.peak_len())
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
pub struct FetchSessions {
    cache: Mutex<SessionCache<(Owner, SharedSession)>>,
    /// A permit for each partition that a [`ConnectionSession`] may keep.
    connection_partitions: Arc<Semaphore>,
}

impl FetchSessions {
    pub fn new(slots_max: usize, seed: i32) -> Self {
        Self {
            cache: Mutex::new(SessionCache::new(slots_max, SESSION_PARTITIONS, seed)),
            connection_partitions: Arc::new(Semaphore::new(SESSION_PARTITIONS)),
        }
    }

    /// Whether a connection may keep its session for the next request.
    pub fn try_keep(&self, kept: &mut ConnectionSession) -> bool {
        let partitions = kept.session.partitions.peak_len();
        kept.share.take_if(|it| it.num_permits() < partitions);
        if kept.share.is_none() {
            let permits = self.connection_partitions.clone();
            kept.share = permits.try_acquire_many_owned(partitions as u32).ok();
        }
        kept.share.is_some()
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
        locks::strict::lock(&self.cache)
    }
}

/// Returns the local replica of a fetch session's partition, or an unknown-topic error.
pub fn local_replica(entry: &SessionPartition) -> Result<&LocalReplica, ReplicaError> {
    entry.hosted.as_ref().ok_or(if entry.key.topic_id.is_nil() {
        ReplicaError::UnknownTopicOrPartition
    } else {
        ReplicaError::UnknownTopicId
    })
}
