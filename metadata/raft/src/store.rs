//! The implementation of [`MetadataStore`] on a raft quorum.

use std::fmt::Display;
use std::os::unix::fs::PermissionsExt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use grpc::auth::{AuthGuard, Credentials, Role};
use grpc::raft_server::RaftServer;
use metadata::codec::encode_records;
use metadata::identity::StoreConflict;
use metadata::{
    BATCH_BYTES_MAX, ClusterImage, CommitError, ControllerEpoch, Leadership, MetadataStore,
    ModeRecord, Offset, Position, PreparedCommit, Record, Uuid,
};
use openraft::async_runtime::WatchReceiver;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::impls::leader_id_std::LeaderId;
use openraft::vote::RaftLeaderId;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinSet;
use tonic::service::interceptor::InterceptedService;
use util::locks;

use crate::addresses::AddressTracker;
use crate::catch_up::CatchUpTimes;
use crate::config::{OpenError, RaftConfig};
use crate::connections::PeerConnections;
use crate::database::{Database, IDENTITY, corrupt, read_error_to_open_error};
use crate::divergence::DivergenceCheck;
use crate::failover::Failover;
use crate::groups::Groups;
use crate::leadership::{LeadershipPublisher, RaftStatus};
use crate::log::{LogStore, READ_BYTES_MAX};
use crate::machine::{SharedState, State, StateMachine};
use crate::peer::PeerFactory;
use crate::recording::LogRecorder;
use crate::rocks::Rocks;
use crate::sender::RequestInterceptor;
use crate::service::RaftService;
use crate::snapshot::SnapshotFile;
use crate::storage::{BlockingWorkMode, Storage};
use crate::thread::RaftThread;
use crate::types::{ApplyResult, Batch, Raft};
use crate::voting::Voting;
use crate::wire::Identity;
use crate::{bootstrap, joint_consensus, snapshot};

/// Limits how long an unresponsive disk can delay the controller's shutdown.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Cluster metadata in a raft quorum of controllers.
///
/// Every controller keeps one open, whether it leads or not. [`RaftStore::raft_service`] must be
/// served at the endpoint that `initial_controllers` and the other members have for this
/// controller. Close the store before the process exits, because RocksDB must not be running then.
pub struct RaftStore {
    pub(crate) raft: Raft,
    pub(crate) links: Arc<PeerConnections>,
    /// Serializes voter changes, so that the voter set cannot change between validating a change
    /// and proposing it to raft.
    pub(crate) changing: Arc<Semaphore>,
    config: RaftConfig,
    database: Database,
    state: SharedState,
    pub(crate) service: Arc<RaftService>,
    leadership: watch::Receiver<Leadership>,
    pub(crate) catch_up: Arc<Mutex<CatchUpTimes>>,
    /// Background tasks, which are aborted when the store is closed or dropped.
    tasks: Mutex<JoinSet<()>>,
    /// The thread that runs raft. `None` in a simulation, which has one thread for everything.
    thread: Option<Arc<RaftThread>>,
}

impl RaftStore {
    /// Opens the store, replays its log, and joins or bootstraps the quorum.
    ///
    /// Returns as soon as the store is usable, without waiting for an election. Must be called
    /// inside a tokio runtime.
    pub async fn open(config: RaftConfig) -> Result<Self, OpenError> {
        config.check()?;
        // Remove unfinished snapshots before opening RocksDB, because they may have filled the
        // disk.
        snapshot::remove_unfinished(&config.directory)?;
        let storage = Arc::new(Rocks::open(&config.directory, config.directory_id)?);
        Self::open_on(storage, config).await
    }

    /// As [`RaftStore::open`], with the log in `storage`. Snapshots are files in the directory.
    ///
    /// The future is boxed so that openraft is compiled here, once, and not again in every program
    /// that opens a store.
    pub fn open_on(
        storage: Arc<dyn Storage>,
        config: RaftConfig,
    ) -> BoxFuture<'static, Result<Self, OpenError>> {
        match storage.blocking_work() {
            BlockingWorkMode::OnThreads => Self::join_on_raft_thread(storage, config).boxed(),
            BlockingWorkMode::InPlace => Self::join_quorum(storage, config).boxed(),
        }
    }

    /// Runs [`RaftStore::join_quorum`] on a dedicated raft thread, where the tasks that it spawns also
    /// run.
    async fn join_on_raft_thread(
        storage: Arc<dyn Storage>,
        config: RaftConfig,
    ) -> Result<Self, OpenError> {
        let thread = RaftThread::start()?;
        let joined = thread.spawn(Self::join_quorum(storage, config)).await;
        let store = joined.map_err(std::io::Error::other)??;
        Ok(Self { thread: Some(Arc::new(thread)), ..store })
    }

    async fn join_quorum(storage: Arc<dyn Storage>, config: RaftConfig) -> Result<Self, OpenError> {
        let openraft = config.to_openraft_config()?;
        let (key, timing, directory) = (config.key(), config.timing(), config.directory.clone());
        std::fs::create_dir_all(&directory)?;
        // Restrict access, because the log and the snapshots contain SCRAM credentials. A failure
        // is tolerated, because some file systems have no permission bits.
        if let Err(error) = std::fs::set_permissions(&directory, PermissionsExt::from_mode(0o700)) {
            tracing::warn!("Cannot hide {} from other users: {error}", directory.display());
        }
        let blocking_work = storage.blocking_work();
        let (database, newest) = open_verified(storage, &config).await?;
        let log = LogStore::new(database.clone())
            .with_recorder(LogRecorder { generation: config.generation })
            .await
            .map_err(read_error_to_open_error)?;
        let machine = StateMachine::new(directory.clone(), newest, blocking_work);
        let state = machine.state();
        let role = Role::Controller;
        let credentials =
            Credentials::new(config.secret.as_ref(), &config.cluster_id, role, config.node_id)
                .with_tls(config.tls.clone());
        let links = Arc::new(PeerConnections::new(
            Identity { cluster_id: config.cluster_id.as_str().into(), key },
            timing,
            blocking_work,
            RequestInterceptor::new(credentials, config.group),
            config.peer_address_map.clone(),
        ));
        let raft = Raft::new(key, Arc::new(openraft), PeerFactory(links.clone()), log, machine)
            .await
            .map_err(|error| OpenError::Io(std::io::Error::other(error)))?;
        // Send a no-op request to wait until openraft's metrics show the state on disk. openraft
        // publishes that state before it handles any request.
        raft.with_raft_state(|_| ()).await.map_err(std::io::Error::other)?;
        let voting = Voting::new(raft.clone(), links.clone(), config.fast_failover);

        let mut tasks = JoinSet::new();
        let generation = config.generation;
        let initial_epoch = ControllerEpoch { generation, term: 0 };
        let (publish, leadership) =
            watch::channel(Leadership { epoch: initial_epoch, leader: None });
        let catch_up: Arc<Mutex<CatchUpTimes>> = Arc::default();
        let publisher = LeadershipPublisher {
            raft: raft.clone(),
            links: links.clone(),
            generation,
            leadership: publish,
            catch_up: catch_up.clone(),
        };
        tasks.spawn(publisher.run());
        tasks.spawn(joint_consensus::keep_finishing_stalled_changes(raft.clone(), key));
        let configured = config.addresses.clone();
        tasks.spawn(AddressTracker { raft: raft.clone(), links: links.clone(), configured }.run());
        let failover = Failover::new(raft.clone(), links.clone(), voting.clone());
        tasks.spawn(failover.run(config.fast_failover));
        if bootstrap::is_bootstrapper(key, &config.initial_controllers) {
            let initial = config.initial_controllers.clone();
            tasks.spawn(bootstrap::run(raft.clone(), links.clone(), initial));
        }
        let service = Arc::new(RaftService {
            raft: raft.clone(),
            links: links.clone(),
            voting,
            divergence: Arc::new(DivergenceCheck::new(raft.clone())),
            directory,
            incoming: Semaphore::new(1),
            warnings: Default::default(),
        });
        let tasks = Mutex::new(tasks);
        Ok(Self {
            raft,
            links,
            changing: Arc::new(Semaphore::new(1)),
            config,
            database,
            state,
            service,
            leadership,
            catch_up,
            tasks,
            thread: None,
        })
    }

    /// The gRPC service through which the other controllers reach this store's raft group, and no
    /// other. It checks each caller's authentication token.
    pub fn raft_service(
        &self,
    ) -> InterceptedService<RaftServer<impl grpc::raft_server::Raft + use<>>, AuthGuard> {
        let groups = Groups::default();
        self.register_in(&groups);
        groups.service(self.config.secret.clone(), &self.config.cluster_id)
    }

    /// Registers this store in `groups`, which then routes its peers' requests to it.
    pub fn register_in(&self, groups: &Groups) {
        groups.add(self.config.group, &self.service);
    }

    /// The id of this store's raft group.
    pub fn group(&self) -> Uuid {
        self.config.group
    }

    /// The latest `ModeRecord` that this controller has applied. It says which ZooKeeper ensemble
    /// or raft quorum is in use.
    pub fn mode(&self) -> watch::Receiver<Option<Arc<ModeRecord>>> {
        self.state.subscribe_to_mode()
    }

    /// Returns the metadata image that this controller has applied so far, and its offset. A
    /// standby lags behind the leader by one heartbeat.
    ///
    /// The offset is that of the last entry with metadata records, and ignores later no-op entries.
    /// An election therefore does not change it, and brokers that have the image need no update.
    pub fn applied_image(&self) -> (Offset, ClusterImage) {
        let state = self.state.lock();
        (state.offset, state.image.clone())
    }

    /// How the raft leader's log diverges from this controller's committed entries, if it does.
    pub fn divergence(&self) -> Option<StoreConflict> {
        self.service.divergence.conflict()
    }

    /// Whether this controller follows a leader that has not renewed its lease for the longest lease.
    pub fn is_leader_silent(&self) -> bool {
        let voting = &self.service.voting;
        let until = voting.promised_until(voting.own_vote());
        until.is_some_and(|it| it.elapsed() > self.links.timing.lease_max())
    }

    /// Replays the whole local log, including entries that are not known to be committed. If the
    /// other controllers are lost, this may be the only copy of acknowledged changes.
    pub fn read_including_uncommitted(&self) -> std::io::Result<(Position, ClusterImage)> {
        let mut state = self.state.lock().clone();
        let log = LogStore::new(self.database.clone());
        loop {
            let next = state.applied.map_or(0, |applied| applied.index + 1);
            let entries = log.read(next, u64::MAX, READ_BYTES_MAX)?;
            if entries.is_empty() {
                return Ok((Position { epoch: state.epoch, offset: state.offset }, state.image));
            }
            entries.into_iter().try_for_each(|entry| state.apply_entry(entry, None).map(drop))?;
        }
    }

    pub async fn transfer_leadership_and_close(&self) {
        if self.describe().members.len() > 1
            && let Err(error) = self.transfer_leadership(None).await
        {
            tracing::debug!("Shutting down without a leadership transfer: {error}");
        }
        self.close().await;
    }

    /// Closes the store without a leadership transfer. The directory can be reopened immediately.
    /// Closing continues if this future is dropped, because a partly closed store could not be
    /// closed again.
    pub async fn close(&self) {
        locks::strict::lock(&self.tasks).abort_all();
        let (raft, database) = (self.raft.clone(), self.database.clone());
        let thread = self.thread.clone();
        let closing = tokio::spawn(async move {
            if let Err(error) = raft.shutdown().await {
                tracing::warn!("raft did not stop cleanly: {error}");
            }
            if let Err(error) = database.wait_until_flushed().await {
                tracing::warn!("cannot sync the raft log while closing it: {error}");
            }
            // Some of openraft's tasks outlive its shutdown. Stop them first, or they would log
            // errors about the closed log.
            if let Some(thread) = thread {
                thread.shut_down().await;
            }
            database.storage.close().await;
        });
        match tokio::time::timeout(CLOSE_TIMEOUT, closing).await {
            Ok(closed) => closed.expect("closing does not panic"),
            Err(_) => tracing::warn!("Timed out closing the raft log: the disk is not responding"),
        }
    }

    async fn commit_encoded(
        &self,
        epoch: ControllerEpoch,
        records: Bytes,
    ) -> Result<Offset, CommitError> {
        let current = self.leadership.borrow().epoch;
        if epoch < current || epoch.generation != self.config.generation {
            return Err(CommitError::Fenced { ours: epoch, current });
        }
        let unknown = |reason: &dyn Display| CommitError::Unavailable(reason.to_string());
        if records.len() > BATCH_BYTES_MAX {
            // Keep an oversized batch out of the log: every peer would reject it on every retry.
            let reason = format!("a batch of {} bytes cannot be sent", records.len());
            return Err(CommitError::Refused(reason));
        }
        let batch = Batch { epoch, records };
        let (responder, outcome) = ProgressResponder::complete_only();
        // Make the write conditional on the term, so that openraft appends the batch only if this
        // controller still leads in that term.
        let term = LeaderId::<u64, _>::new(epoch.term, self.config.key()).to_committed();
        let write = self.raft.write(batch).with_leader(term).responder(responder);
        write.await.map_err(|error| unknown(&error))?;
        let timeout = self.links.timing.commit_timeout();
        let outcome = tokio::select! {
            outcome = outcome => outcome.map_err(|_| unknown(&"raft stopped"))?,
            () = self.wait_until_deposed(epoch) => return Err(unknown(&"leadership was lost")),
            () = tokio::time::sleep(timeout) => {
                return Err(unknown(&format!("no majority responded within {timeout:?}")));
            }
        };
        match outcome {
            Ok(written) => match written.data {
                ApplyResult::Done => Ok(written.log_id.index),
                ApplyResult::Fenced(current) => Err(CommitError::Fenced { ours: epoch, current }),
            },
            Err(error @ ClientWriteError::LogEntryDiscarded(_)) => Err(unknown(&error)),
            Err(error) => Err(self.await_rejection_error(epoch, error).await),
        }
    }

    /// Returns the error for a commit that was rejected before it was written: `Fenced` if a newer
    /// epoch has begun, otherwise `Unavailable`. Waits up to two heartbeat intervals, because a
    /// deposed leader may learn of the newer epoch late.
    async fn await_rejection_error(
        &self,
        ours: ControllerEpoch,
        reason: impl Display,
    ) -> CommitError {
        let mut leadership = self.leadership.clone();
        let newer = leadership.wait_for(|now| now.epoch > ours);
        match tokio::time::timeout(self.links.timing.heartbeat * 2, newer).await {
            Ok(Ok(now)) => CommitError::Fenced { ours, current: now.epoch },
            _ => CommitError::Unavailable(reason.to_string()),
        }
    }

    /// Returns when a later epoch has begun. A commit needs no lease, because a majority confirms
    /// the leadership by storing the entry.
    async fn wait_until_deposed(&self, epoch: ControllerEpoch) {
        let mut leadership = self.leadership.clone();
        // An error means that raft has stopped, so this controller no longer leads either.
        let _ = leadership.wait_for(|now| now.epoch != epoch).await;
    }
}

/// Opens the raft log's database and the newest valid snapshot. Fails if a log entry is missing
/// from both.
async fn open_verified(
    storage: Arc<dyn Storage>,
    config: &RaftConfig,
) -> Result<(Database, Option<(SnapshotFile, State)>), OpenError> {
    let (key, directory) = (config.key(), &config.directory);
    let snapshot_index = snapshot::highest_index(directory)?;
    let was_used = snapshot_index.is_some()
        || storage.last_entry().map_err(read_error_to_open_error)?.is_some();
    if was_used && storage.get(IDENTITY).map_err(read_error_to_open_error)?.is_none() {
        return Err(corrupt(directory.display(), "it has metadata, but no voter identity"));
    }
    let database = Database::open(storage, directory, &config.cluster_id, key).await?;
    let log = LogStore::new(database.clone());
    let newest = snapshot::load_newest_and_remove_temporary(directory)?;
    let covered = newest.as_ref().and_then(|(_, state)| state.applied);
    log.check_startup_state_readable().await.map_err(read_error_to_open_error)?;
    let purged = log.last_purged_id().map_err(read_error_to_open_error)?;
    if purged > covered {
        return Err(OpenError::Corrupt(format!(
            "the raft log of {} begins after a snapshot that is missing or corrupt",
            directory.display()
        )));
    }
    if let Some(missing) =
        log.find_first_lost_entry(covered, snapshot_index).map_err(read_error_to_open_error)?
    {
        return Err(corrupt(directory.display(), format!("raft entry {missing} is missing")));
    }
    Ok((database, newest))
}

#[async_trait]
impl MetadataStore for RaftStore {
    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Loads the metadata after committing a no-op entry, which resolves all earlier proposals of
    /// this leader. An earlier commit whose outcome was unknown is then either in the returned
    /// image or lost for good.
    async fn load(&self) -> Result<(Offset, ClusterImage), CommitError> {
        let timeout = self.links.timing.commit_timeout();
        match tokio::time::timeout(timeout, self.raft.write_blank()).await {
            Ok(Ok(_)) => Ok(self.applied_image()),
            Ok(Err(error)) => Err(CommitError::Unavailable(error.to_string())),
            Err(_) => {
                Err(CommitError::Unavailable(format!("no majority responded within {timeout:?}")))
            }
        }
    }

    fn holds_lease(&self) -> bool {
        RaftStatus::of(&self.raft.metrics().borrow_watched(), &self.links).may_serve()
    }

    fn recent_images(&self) -> Vec<(Offset, ClusterImage)> {
        self.state.recent_images()
    }

    async fn commit(
        &self,
        epoch: ControllerEpoch,
        records: &[Record],
    ) -> Result<Offset, CommitError> {
        self.commit_encoded(epoch, encode_records(records).into()).await
    }

    async fn commit_prepared(
        &self,
        epoch: ControllerEpoch,
        prepared: &Arc<PreparedCommit>,
    ) -> Result<Offset, CommitError> {
        self.state.expect(prepared);
        self.commit_encoded(epoch, prepared.encoded.clone()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Voter;

    #[tokio::test]
    async fn no_raft_task_holds_the_log_after_closing() {
        let directory = tempfile::tempdir().unwrap();
        let voter = Voter { id: 1, endpoint: "127.0.0.1:1".into(), directory_id: None };
        let config = RaftConfig {
            node_id: 1,
            cluster_id: "test".into(),
            group: Uuid::nil(),
            directory: directory.path().join("metadata"),
            directory_id: Uuid::nil(),
            initial_controllers: vec![voter],
            election_timeout_ms: 1000,
            heartbeat_interval_ms: 100,
            snapshot_after_entries: 1000,
            generation: 1,
            addresses: Default::default(),
            peer_address_map: Default::default(),
            secret: None,
            tls: None,
            fast_failover: true,
        };
        let log: Arc<dyn Storage> =
            Arc::new(Rocks::open(&config.directory, config.directory_id).unwrap());
        let store = RaftStore::open_on(log.clone(), config).await.unwrap();
        store.leadership().wait_for(|now| now.leader.is_some()).await.unwrap();
        store.close().await;
        assert_eq!(Arc::strong_count(&log), 2, "this test has it, and the closed store");
    }
}
