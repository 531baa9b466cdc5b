//! The implementation of [`MetadataStore`] on a ZooKeeper ensemble.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex as SyncMutex};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::{BoxFuture, FutureExt};
use metadata::codec::encode_records;
use metadata::features::{DATA_SAFETY, JANUS_VERSION, SECURITY};
use metadata::identity::{ConflictKind, StoreConflict, digest};
use metadata::{
    BATCH_BYTES_MAX, BrokerId, ClusterImage, CommitError, ControllerEpoch, ControllerId,
    Leadership, MetadataStore, ModeRecord, Offset, Position, Record, Uuid, migration, switch,
};
use tokio::sync::{Mutex, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;
use util::locks;

use crate::commit::{self, CommitCursor, WriteError};
use crate::config::{EnsembleSettings, OpenError, ZooKeeperConfig};
use crate::credentials::UnprotectedCredentials;
use crate::election::{ElectionTask, Request};
use crate::leadership::{ElectionState, LeaderTerm};
use crate::load::{self, LoadedMetadata};
use crate::znodes::plan::{CHANGES_BYTES_MAX, Change, Limits, TooLarge, Transaction};
use crate::znodes::{Znode, plan};

/// A transaction whose outcome is still unknown after this time is abandoned.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for an in-flight ZooKeeper request after leadership is lost, so that the caller
/// gets a definite result instead of an unknown outcome.
const DEPOSED_GRACE: Duration = Duration::from_millis(250);
/// A leadership transfer is cancelled if the successor has not taken over within this time.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long to wait for the store to close. If closing times out, the controller's ephemeral znodes
/// remain until the session expires.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);
/// The lower bound of the transaction size limit, which is halved after repeated disconnects. A
/// transaction this small cannot be the cause of a disconnect.
const TRANSACTION_BYTES_MIN: usize = 16 << 10;
/// Capacity of the request queue of the election task.
const REQUEST_QUEUE_CAPACITY: usize = 16;
/// When loading the metadata reveals znode changes by other ZooKeeper clients, at most this many
/// are logged individually.
const FINDINGS_MAX: usize = 20;

/// Cluster metadata in the znodes of a ZooKeeper ensemble.
///
/// Every controller, active or standby, keeps a store open, and contends for leadership while it is
/// open. Dropping the store acts like a process crash: the ensemble notices only when the session
/// expires. Close it to let another controller take over immediately.
pub struct ZooKeeperStore {
    config: Arc<ZooKeeperConfig>,
    ensemble: EnsembleSettings,
    state: Arc<ElectionState>,
    requests: mpsc::Sender<Request>,
    /// The cached contents of the znodes. The lock serializes loads and commits.
    cache: Mutex<Cache>,
    committed: AtomicU64,
    /// The current size limit of a transaction. It is halved when ZooKeeper repeatedly closes the
    /// connection on a transaction, which suggests that the request is too large.
    transaction_bytes_max: AtomicUsize,
    /// The election task, which is aborted when the store is dropped.
    tasks: SyncMutex<JoinSet<()>>,
}

/// This controller's in-memory cache of the metadata in ZooKeeper.
#[derive(Default)]
struct Cache {
    /// The metadata in the znodes as of this controller's last load or commit.
    tree: Option<CachedTree>,
    /// A write whose outcome is unknown, so that the cached `tree` may be outdated.
    unsettled: Option<UnresolvedCommit>,
    /// The number of session lease expiries at the time of the last metadata load. A higher count
    /// later shows that the lease has expired since.
    lapses: u64,
}

struct UnresolvedCommit {
    epoch: ControllerEpoch,
    /// The commit's unique token, and the metadata image that results if ZooKeeper applied the
    /// commit.
    commit: Option<(Uuid, ClusterImage)>,
}

struct CachedTree {
    epoch: ControllerEpoch,
    cursor: CommitCursor,
    image: ClusterImage,
}

impl CachedTree {
    /// Whether the metadata image matches the checksum stored with the last commit, if there is
    /// one. A mismatch means that another ZooKeeper client edited the znodes.
    fn matches_committed_digest(&self) -> bool {
        self.cursor.digest.is_none_or(|committed| committed == digest(&self.image))
    }
}

/// This controller's view of the ZooKeeper ensemble and of the live controllers.
#[derive(Clone, Debug)]
pub struct EnsembleView {
    /// The configured ZooKeeper connect string: `host:port,...` and the chroot.
    pub connect: String,
    /// Whether the session lease is valid, which means that ZooKeeper has responded recently.
    pub connected: bool,
    /// The negotiated session timeout. `None` if there is no session.
    pub session_timeout: Option<Duration>,
    pub leadership: Leadership,
    /// The newest metadata offset that this store loaded or committed.
    pub committed_offset: Offset,
    /// The live controllers, including the active one.
    pub candidates: Vec<Candidate>,
}

/// A controller that holds a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Candidate {
    pub id: ControllerId,
    /// The `host:port` of the controller's gRPC services.
    pub endpoint: String,
}

/// Why a leadership transfer failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// Only the active controller can transfer leadership.
    #[error("this controller is not the leader")]
    NotLeader,
    /// The requested successor is not alive.
    #[error("controller {0} has no session with ZooKeeper")]
    NoCandidate(ControllerId),
    #[error("no other controller has a session with ZooKeeper")]
    Alone,
    /// The transfer timed out, and may be retried.
    #[error("controller {0} did not take over within {HANDOVER_TIMEOUT:?}")]
    NotTaken(ControllerId),
}

/// Checks that an ensemble can hold the image, given the limit of 1 MiB per znode. Takes about a
/// second for a large cluster.
pub fn check_image_fits(image: &ClusterImage) -> Result<(), TooLarge> {
    let limits = Limits { chroot: "", bytes_max: CHANGES_BYTES_MAX };
    plan::find_oversized(image, limits).map_or(Ok(()), Err)
}

impl ZooKeeperStore {
    /// Starts a session and contends for leadership. The election completes asynchronously.
    ///
    /// Returns when the ensemble has responded, or after a session timeout without a response. In
    /// that case the store retries indefinitely, and logs any later rejection. Must be called
    /// inside a tokio runtime.
    ///
    /// The future is boxed so that the client library is compiled here, once, and not again in
    /// every program that opens a store.
    pub fn open(config: ZooKeeperConfig) -> BoxFuture<'static, Result<Self, OpenError>> {
        Self::join_election(config).boxed()
    }

    async fn join_election(config: ZooKeeperConfig) -> Result<Self, OpenError> {
        let ensemble = EnsembleSettings::new(
            &config.connect,
            &config.server_address_map,
            config.session_timeout_ms,
        )?;
        let config = Arc::new(config);
        let state = Arc::new(ElectionState::new(config.generation));
        let (requests, received) = mpsc::channel(REQUEST_QUEUE_CAPACITY);
        let (opened_sender, opened) = oneshot::channel();
        let election = ElectionTask {
            ensemble: ensemble.clone(),
            config: config.clone(),
            state: state.clone(),
            requests: received,
            resigned_until: None,
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(election.run(opened_sender));
        // With `zookeeper.set.acl`, use a quarter of the size limit. This leaves space for each
        // znode's ACL, which ZooKeeper expands to one entry per authenticated identity of the
        // session.
        let transaction_bytes_max = CHANGES_BYTES_MAX / if config.security.set_acl { 4 } else { 1 };
        let store = Self {
            config,
            ensemble,
            state,
            requests,
            cache: Mutex::default(),
            committed: AtomicU64::new(0),
            transaction_bytes_max: AtomicUsize::new(transaction_bytes_max),
            tasks: SyncMutex::new(tasks),
        };
        opened.await.unwrap_or(Ok(())).map(|()| store)
    }

    /// Starts recording the states of the ensemble's servers, until the store is closed.
    pub fn observe_ensemble(&self) {
        let observing = crate::observer::observe(self.ensemble.clone(), self.state.clone());
        locks::strict::lock(&self.tasks).spawn(observing);
    }

    /// The brokers that hold an ephemeral znode in `/brokers/ids`. The set keeps its last value
    /// while the ensemble is unreachable.
    pub fn live_brokers(&self) -> watch::Receiver<BTreeSet<BrokerId>> {
        self.state.live_brokers()
    }

    /// The last `ModeRecord` that this controller has seen. It says which ZooKeeper ensemble or
    /// raft quorum is in use.
    pub fn mode(&self) -> watch::Receiver<Option<Arc<ModeRecord>>> {
        self.state.mode()
    }

    /// Reads the current tree from the ensemble, including changes by other clients.
    pub async fn read(&self) -> Result<(Position, ClusterImage), CommitError> {
        let no_session = || CommitError::Unavailable("there is no session with ZooKeeper".into());
        let client = self.state.client().ok_or_else(no_session)?;
        let loaded = load::load(&client).await;
        let LoadedMetadata { cursor, tree } =
            loaded.map_err(|error| CommitError::Unavailable(error.to_string()))?;
        Ok((Position { epoch: self.state.epoch(), offset: cursor.offset }, tree.image))
    }

    /// Returns this store's view of the ensemble and of the controllers.
    pub fn describe(&self) -> EnsembleView {
        let candidates = self.state.candidates().into_iter();
        EnsembleView {
            connect: self.config.connect.clone(),
            connected: self.state.has_valid_lease(),
            session_timeout: self.state.session_timeout(),
            leadership: *self.state.leadership().borrow(),
            committed_offset: self.committed.load(Ordering::Relaxed),
            candidates: candidates.map(|(id, endpoint)| Candidate { id, endpoint }).collect(),
        }
    }

    /// Gives up leadership if this controller has it, and stays out of elections for a second.
    pub async fn resign(&self) {
        self.send_request(Request::Resign).await;
    }

    /// Transfers leadership to `to`, or to any other controller if it is `None`. There is no gap
    /// without a leader: this controller leads until the successor takes over.
    pub async fn transfer_leadership(&self, to: Option<ControllerId>) -> Result<(), TransferError> {
        let me = self.config.controller_id;
        let mut leadership = self.state.leadership();
        let Leadership { epoch, leader } = *leadership.borrow_and_update();
        if leader != Some(me) {
            return Err(TransferError::NotLeader);
        }
        let candidates = self.state.candidates();
        let successor = match to {
            Some(successor) if successor == me => return Ok(()),
            Some(successor) if candidates.contains_key(&successor) => successor,
            Some(successor) => return Err(TransferError::NoCandidate(successor)),
            None => {
                let mut others = candidates.keys().filter(|id| **id != me);
                *others.next().ok_or(TransferError::Alone)?
            }
        };
        self.send_request(|done| Request::Transfer { to: Some(successor), done }).await;
        let taken = leadership.wait_for(|now| now.epoch > epoch);
        if timeout(HANDOVER_TIMEOUT, taken).await.is_ok() {
            return Ok(());
        }
        self.send_request(|done| Request::Transfer { to: None, done }).await;
        Err(TransferError::NotTaken(successor))
    }

    /// Gives up leadership and deletes this session's ephemeral znodes. The store cannot be used
    /// afterwards.
    pub async fn close(&self) {
        if timeout(CLOSE_TIMEOUT, self.send_request(Request::Close)).await.is_err() {
            tracing::warn!(
                "ZooKeeper did not respond; this controller's ephemeral znodes will be removed when its session expires"
            );
        }
        locks::strict::lock(&self.tasks).abort_all();
        self.state.end_session();
    }

    /// Sends a request to the election task and waits for its completion. Returns immediately if
    /// the task has ended, and may block while the ensemble is unreachable.
    async fn send_request(&self, request: impl FnOnce(oneshot::Sender<()>) -> Request) {
        let (done, response) = oneshot::channel();
        if self.requests.send(request(done)).await.is_ok() {
            response.await.ok();
        }
    }

    async fn load_in_term(
        &self,
        term: &LeaderTerm,
        cache: &mut Cache,
    ) -> Result<(Offset, ClusterImage), CommitError> {
        let lapses = self.state.lease_expiry_count();
        let is_intact = cache.tree.as_ref().is_some_and(CachedTree::matches_committed_digest);
        if cache.lapses == lapses
            || !is_intact
            || !self.fence_writes_and_try_reuse_cache(term, cache).await?
        {
            self.reload_cache_and_delete_leftovers(term, cache).await?;
            self.migrate_if_adopting_kafka(term, cache).await?;
        }
        cache.lapses = lapses;
        let tree = cache.tree.as_ref().expect("it has just been read or recalled");
        let edited =
            || ConflictKind::Edited.with_detail("another client changed or deleted znodes");
        self.state.set_conflict((!tree.matches_committed_digest()).then(edited));
        self.committed.store(tree.cursor.offset, Ordering::Relaxed);
        Ok((tree.cursor.offset, tree.image.clone()))
    }

    /// Tries to reuse the cached metadata after the session lease expired, and returns whether it
    /// could. This is safe if the controller epoch is unchanged, because no other controller can
    /// have written. It avoids rereading all znodes, which may take so long that the lease expires
    /// again.
    async fn fence_writes_and_try_reuse_cache(
        &self,
        term: &LeaderTerm,
        cache: &mut Cache,
    ) -> Result<bool, CommitError> {
        let Some(tree) = cache.tree.as_ref().filter(|tree| tree.epoch == term.epoch) else {
            return Ok(false);
        };
        let (cursor, last) = self.while_leading(term, commit::fence_in_flight_writes(term)).await?;
        let image = match cache.unsettled.take().and_then(|it| it.commit) {
            _ if cursor.offset == tree.cursor.offset => tree.image.clone(),
            Some((token, image)) if token == last && cursor.offset == tree.cursor.offset + 1 => {
                image
            }
            _ => return Ok(false),
        };
        cache.tree = Some(CachedTree { epoch: term.epoch, cursor, image });
        Ok(true)
    }

    async fn reload_cache_and_delete_leftovers(
        &self,
        term: &LeaderTerm,
        cache: &mut Cache,
    ) -> Result<(), CommitError> {
        cache.tree = None;
        if cache.unsettled.as_ref().is_some_and(|it| it.epoch == term.epoch) {
            self.while_leading(term, commit::fence_in_flight_writes(term)).await?;
        }
        let LoadedMetadata { mut cursor, tree } =
            self.while_leading(term, load::load(&term.client)).await?;
        cache.unsettled = None;
        log_external_changes(&tree.findings);
        for name in &tree.leftovers {
            cursor = self.finish_topic_deletion(term, cursor, name, cache).await?;
        }
        cache.tree = Some(CachedTree { epoch: term.epoch, cursor, image: tree.image });
        Ok(())
    }

    /// When Janus first takes over Apache Kafka's znodes, migrates them to the `janus.version` of a
    /// new cluster. Kafka's own features stay off, so that Kafka can return.
    async fn migrate_if_adopting_kafka(
        &self,
        term: &LeaderTerm,
        cache: &mut Cache,
    ) -> Result<(), CommitError> {
        let is_unused =
            |it: &CachedTree| it.image.feature_levels.is_none() && it.image.controllers.is_empty();
        if !self.config.may_adopt_kafka_metadata() || !cache.tree.as_ref().is_some_and(is_unused) {
            return Ok(());
        }
        let tree = cache.tree.take();
        let inherited =
            self.while_leading(term, load::read_security_metadata(&term.client)).await?.records();
        let image = &cache.tree.insert(tree.expect("it is unused")).image;
        if image.cluster_id.is_some() || !image.topics.is_empty() || !inherited.is_empty() {
            let level = self.config.adoption_level;
            let records = migration::migrate(image, migration::levels_raised_to(image, level));
            // Drop the cache on failure, so that the next load retries this migration.
            let written = self.write(term, &records, &inherited, cache).await;
            written.inspect_err(|_| cache.tree = None)?;
            tracing::info!("Adopted Kafka's metadata at {JANUS_VERSION} {level}");
        }
        Ok(())
    }

    /// Deletes the znodes left by an interrupted topic deletion.
    async fn finish_topic_deletion(
        &self,
        term: &LeaderTerm,
        mut cursor: CommitCursor,
        name: &Arc<str>,
        cache: &mut Cache,
    ) -> Result<CommitCursor, CommitError> {
        let path = Znode::Topic(name.clone()).path();
        tracing::info!("Removing the remaining znodes of deleted topic {name}");
        let mut paths = vec![path.clone()];
        let below = commit::descendants(&term.client, &path).await;
        paths.extend(below.map_err(|error| CommitError::Unavailable(error.to_string()))?);
        let changes = paths.into_iter().rev().map(|path| Change::Delete { path }).collect();
        cache.unsettled = Some(UnresolvedCommit { epoch: term.epoch, commit: None });
        for changes in plan::chunks(changes, self.limits()) {
            let write = commit::write(term, cursor, Uuid::new_v4(), changes, None);
            cursor = self.while_leading(term, write).await?;
        }
        cache.unsettled = None;
        Ok(cursor)
    }

    async fn commit_in_term(
        &self,
        term: &LeaderTerm,
        records: &[Record],
        cache: &mut Cache,
    ) -> Result<Offset, CommitError> {
        let current = cache.tree.as_ref().is_some_and(|tree| tree.epoch == term.epoch);
        if !current || cache.unsettled.is_some() {
            self.load_in_term(term, cache).await?;
        }
        let tree = cache.tree.as_ref().expect("it has just been loaded");
        switch::reject_commit_after_switch(tree.image.mode.as_deref(), term.epoch, records)?;
        let is_credential =
            |it: &Record| matches!(it, Record::UserCredential(it) if it.credential.is_some());
        if !self.config.allow_credentials && records.iter().any(is_credential) {
            return Err(CommitError::Refused(UnprotectedCredentials.to_string()));
        }
        let raises = |it: &Record| {
            matches!(it, Record::FeatureLevels(_)) && it.required_janus_version() >= SECURITY
        };
        if tree.image.janus_version() < SECURITY
            && let Some(last) = records.iter().position(raises)
        {
            let inherited = match with_timeout(load::read_security_metadata(&term.client)).await {
                Ok(image) => image.records(),
                Err(WriteError::Edited(reason)) => return Err(CommitError::Refused(reason)),
                Err(error) => return Err(CommitError::Unavailable(error.to_string())),
            };
            if !inherited.is_empty() {
                // Raising `janus.version` adds Kafka's existing ACLs, credentials and quotas to the
                // image, so return an error that makes the caller reload.
                self.write(term, &records[..=last], &inherited, cache).await?;
                return Err(CommitError::Unavailable(
                    "reloading with Kafka's ACLs, credentials and quotas".into(),
                ));
            }
        }
        self.write(term, records, &[], cache).await
    }

    /// Writes `records` to ZooKeeper. `inherited` holds ACLs, credentials and quotas that Apache
    /// Kafka already stored there. Those are not written again, only added to the cached image with
    /// the last transaction.
    async fn write(
        &self,
        term: &LeaderTerm,
        records: &[Record],
        inherited: &[Record],
        cache: &mut Cache,
    ) -> Result<Offset, CommitError> {
        let tree = cache.tree.as_ref().expect("the caller has loaded it");
        let mut cursor = tree.cursor;
        // Split the records into transactions. The size limit may have been lowered after
        // disconnects, which is only a guess at the server's limit, so try larger limits before
        // rejecting a record as too large.
        let within = |bytes_max| {
            plan::plan(&tree.image, records, term.epoch.term, Limits { bytes_max, ..self.limits() })
        };
        let steps = within(self.limits().bytes_max)
            .or_else(|_| within(CHANGES_BYTES_MAX / 4 * 3))
            .or_else(|_| within(CHANGES_BYTES_MAX))
            .map_err(|error| CommitError::Refused(error.to_string()))?;
        let count = steps.len();
        tracing::debug!("{} records take {count} transactions", records.len());
        for (done, Transaction { changes, mut image }) in steps.into_iter().enumerate() {
            inherited.iter().filter(|_| done + 1 == count).for_each(|record| image.apply(record));
            let (epoch, token) = (term.epoch, Uuid::new_v4());
            cache.unsettled =
                Some(UnresolvedCommit { epoch, commit: Some((token, image.clone())) });
            cursor.digest = (image.janus_version() >= DATA_SAFETY).then(|| digest(&image));
            let before = cache.tree.as_ref().map(|it| &it.image);
            let write = with_timeout(commit::write(term, cursor, token, changes, before));
            cursor = match self.while_leading(term, write).await {
                Ok(cursor) => cursor,
                // Part of the batch is already written, so return `Unavailable` (outcome unknown).
                // Other errors would tell the caller that nothing changed.
                Err(error) if done > 0 => {
                    let reason = format!("after {done} of {count} transactions: {error}");
                    return Err(CommitError::Unavailable(reason));
                }
                Err(error) => {
                    if matches!(error, CommitError::Fenced { .. }) {
                        cache.unsettled = None;
                    }
                    return Err(error);
                }
            };
            cache.tree = Some(CachedTree { epoch, cursor, image });
            cache.unsettled = None;
        }
        // Clear any reported conflict about znodes that another client edited, because this write
        // may have replaced those znodes, as a mode switch does.
        self.state.set_conflict(None);
        self.committed.store(cursor.offset, Ordering::Relaxed);
        Ok(cursor.offset)
    }

    /// Runs `work`, and abandons it shortly after this controller loses leadership.
    async fn while_leading<T>(
        &self,
        term: &LeaderTerm,
        work: impl Future<Output = Result<T, WriteError>>,
    ) -> Result<T, CommitError> {
        let mut work = pin!(crate::session::keeping_alive(&term.client, work));
        let done = tokio::select! {
            biased;
            done = &mut work => done,
            () = self.state.wait_until_deposed(self.config.controller_id, term.epoch) => {
                let lost = || WriteError::Unknown("leadership was lost".into());
                timeout(DEPOSED_GRACE, work).await.unwrap_or_else(|_| Err(lost()))
            }
        };
        match done {
            Ok(done) => Ok(done),
            Err(error) => {
                // Any write error may mean lost leadership, so make the election task recheck.
                self.requests.try_send(Request::Recheck).ok();
                Err(match error {
                    WriteError::Fenced { current } => {
                        CommitError::Fenced { ours: term.epoch, current }
                    }
                    WriteError::Disconnects { bytes, .. } => {
                        if bytes / 2 >= TRANSACTION_BYTES_MIN {
                            self.transaction_bytes_max.fetch_min(bytes / 2, Ordering::Relaxed);
                        }
                        CommitError::Unavailable(error.to_string())
                    }
                    WriteError::Unknown(reason) => CommitError::Unavailable(reason),
                    WriteError::Edited(reason) => {
                        self.state.set_conflict(Some(ConflictKind::Edited.with_detail(&reason)));
                        CommitError::Unavailable(reason)
                    }
                })
            }
        }
    }

    /// The error for a commit in an epoch in which this controller is not the leader. Reads the
    /// epoch from the ensemble, because this controller may have missed an election.
    async fn not_leader_error(&self, ours: ControllerEpoch) -> CommitError {
        let unavailable = |reason: String| CommitError::Unavailable(reason);
        let Some(client) = self.state.client() else {
            return unavailable("there is no session with ZooKeeper".into());
        };
        match with_timeout(commit::read_epoch_and_offset(&client)).await {
            Ok((term, ..)) => {
                let current = ControllerEpoch { generation: self.config.generation, term };
                let current = current.max(self.state.epoch());
                if current > ours {
                    CommitError::Fenced { ours, current }
                } else {
                    unavailable(format!("this controller is not the leader in epoch {ours}"))
                }
            }
            Err(error) => unavailable(error.to_string()),
        }
    }

    fn limits(&self) -> Limits<'_> {
        let bytes_max = self.transaction_bytes_max.load(Ordering::Relaxed);
        Limits { chroot: &self.ensemble.chroot, bytes_max }
    }
}

#[async_trait]
impl MetadataStore for ZooKeeperStore {
    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.state.leadership()
    }

    fn conflict(&self) -> Option<StoreConflict> {
        self.state.conflict()
    }

    async fn load(&self) -> Result<(Offset, ClusterImage), CommitError> {
        let mut cache = self.cache.lock().await;
        if let Some(term) = self.state.own_leader_term() {
            return self.load_in_term(&term, &mut cache).await;
        }
        let (Position { offset, .. }, image) = self.read().await?;
        self.committed.store(offset, Ordering::Relaxed);
        Ok((offset, image))
    }

    /// Commits a batch of records. If its JSON exceeds one ZooKeeper transaction, it is applied as
    /// an ordered series of transactions, each of which leaves a valid state. A failure partway
    /// returns `Unavailable`.
    async fn commit(
        &self,
        epoch: ControllerEpoch,
        records: &[Record],
    ) -> Result<Offset, CommitError> {
        let current = self.state.epoch();
        if epoch < current {
            return Err(CommitError::Fenced { ours: epoch, current });
        }
        let bytes = encode_records(records).len();
        if bytes > BATCH_BYTES_MAX {
            return Err(CommitError::Refused(format!("a batch of {bytes} bytes is too large")));
        }
        let mut cache = self.cache.lock().await;
        match self.state.own_leader_term().filter(|term| term.epoch == epoch) {
            Some(term) => self.commit_in_term(&term, records, &mut cache).await,
            None => Err(self.not_leader_error(epoch).await),
        }
    }
}

async fn with_timeout<T>(
    work: impl Future<Output = Result<T, WriteError>>,
) -> Result<T, WriteError> {
    let late =
        || WriteError::Unknown(format!("ZooKeeper did not respond within {WRITE_TIMEOUT:?}"));
    timeout(WRITE_TIMEOUT, work).await.unwrap_or_else(|_| Err(late()))
}

/// Logs the modifications that other clients made to the tree.
fn log_external_changes(findings: &[String]) {
    for finding in findings.iter().take(FINDINGS_MAX) {
        tracing::warn!("External modification in ZooKeeper: {finding}");
    }
    if let Some(more) = findings.len().checked_sub(FINDINGS_MAX).filter(|more| *more > 0) {
        tracing::warn!("{more} more external modifications are not shown");
    }
}
