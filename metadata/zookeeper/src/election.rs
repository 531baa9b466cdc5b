//! Controller election as in Kafka, with fast failover when the leader's process has exited.
//!
//! ```text
//!   read and watch /controller
//!     missing          create it and increment /controller_epoch, in one transaction
//!     another owner    follow, and monitor the owner's process
//!     this session     lead
//!   on any change: read it again
//! ```
//!
//! Incrementing `/controller_epoch` fences all earlier leaders, so it is safe to take over from a
//! leader that may still be alive: a process that appears dead, an earlier session of this
//! controller, or a leader that requests a transfer. A takeover deletes and recreates `/controller`
//! and increments the epoch in one transaction, conditional on the version of the epoch that was
//! read.
//!
//! After the cluster switches to raft, the ensemble keeps a persistent `/controller` that no
//! session owns. This prevents the election of a stale controller or of an Apache Kafka broker,
//! until the cluster switches back with a newer generation.
//!
//! The election runs sequentially in one task per store. A step may block while the ensemble is
//! unreachable; the lease expires independently of it (see `lease`).
//!
//! A `/controller` with this controller's id belongs to an earlier session only if it was created
//! before this one registered. Otherwise a second process uses the id, and keeps the znode.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, OptionFuture};
use metadata::identity::ConflictKind;
use metadata::{BrokerId, ControllerEpoch, ControllerId, ModeRecord, StoreLocation};
use mutants::Mutant;
use net::probe;
use recorder::{ElectionTrigger, Event, record};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};
use util::clock::now_ms;
use zookeeper_client::{Client, Error, MultiReadResult, MultiWriteResult, Stat};

use crate::access::AclPolicy;
use crate::config::{EnsembleSettings, OpenError, ZooKeeperConfig};
use crate::leadership::{ElectionState, LeaderTerm};
use crate::registration::ControllerSessions;
use crate::session::{SessionError, is_connection_loss, retry_on_connection_loss};
use crate::znodes::coordination::ControllerZnode;
use crate::znodes::{
    BROKER_IDS, CANDIDATES, CONTROLLER, CONTROLLER_EPOCH, MODE, candidate_path, coordination, json,
};
use crate::{lease, registration, session};

/// Backoff before a new session is requested.
const RECONNECT_PAUSE: Duration = Duration::from_millis(500);
/// Backoff before rechecking an error that an operator must fix.
const REPAIR_PAUSE: Duration = Duration::from_secs(2);
/// Maximum number of attempts to write the persistent `/controller` znode that blocks ZooKeeper
/// elections after the cluster has switched to raft.
const MARK_ATTEMPTS_MAX: usize = 5;
/// How long a controller stays out of elections after it resigns.
const RESIGN_BACKOFF: Duration = Duration::from_secs(1);

/// A request from the store to the election task.
pub(crate) enum Request {
    /// Give up leadership, and let the other controllers contend first.
    Resign(oneshot::Sender<()>),
    /// Ask controller `to` to take over leadership. `to: None` cancels a pending transfer.
    Transfer { to: Option<ControllerId>, done: oneshot::Sender<()> },
    /// Read the election znodes again, because `/controller_epoch` may have changed.
    Recheck,
    /// Release the znodes of this session, and end the election task.
    Close(oneshot::Sender<()>),
}

/// The task that contends for leadership. It starts a new session whenever one ends.
pub(crate) struct ElectionTask {
    pub(crate) ensemble: EnsembleSettings,
    pub(crate) config: Arc<ZooKeeperConfig>,
    pub(crate) state: Arc<ElectionState>,
    pub(crate) requests: mpsc::Receiver<Request>,
    /// After a resignation, this controller does not contend before this time.
    pub(crate) resigned_until: Option<Instant>,
}

/// Signals that the store was closed, so this controller takes no further part in elections.
struct Closed;

impl ElectionTask {
    /// Runs until the store is closed or Kafka is found on the ensemble. `opened` receives the
    /// result of the first attempt to start a session. An unreachable ensemble is retried
    /// indefinitely.
    pub(crate) async fn run(mut self, opened: oneshot::Sender<Result<(), OpenError>>) {
        let mut opened = Some(opened);
        let mut report_open = |result| drop(opened.take().map(|opened| opened.send(result)));
        let mut tree = None;
        loop {
            let (config, state) = (self.config.clone(), self.state.clone());
            let term = state.epoch().term;
            let session = match registration::start_session(
                &self.ensemble,
                &config,
                term,
                &mut tree,
            )
            .await
            {
                Ok(session) => session,
                // Apache Kafka is using this ensemble. Stop instead of retrying, or this controller
                // would seize the metadata as soon as Kafka's brokers were down for a restart.
                Err(SessionError::Rejected(error @ OpenError::KafkaRunning { .. })) => {
                    tracing::error!("{error}");
                    return report_open(Err(error));
                }
                Err(SessionError::WrongEnsemble(reason)) => {
                    tracing::warn!(
                        "ZooKeeper {} may be the ensemble of another cluster: {reason}. Closed the \
                         connection; the address will be resolved again",
                        config.connect
                    );
                    // Report a conflict ("another cluster's ensemble") only if this process has had
                    // a session before. At startup, a session that already uses this controller id
                    // may just belong to the machine that this one replaces.
                    state.set_conflict(tree.map(|_| ConflictKind::Foreign.with_detail(&reason)));
                    report_open(Ok(()));
                    sleep(REPAIR_PAUSE).await;
                    continue;
                }
                Err(SessionError::Rejected(error)) => {
                    tracing::error!("{error}");
                    state.set_conflict(error.conflict());
                    report_open(Err(error));
                    sleep(REPAIR_PAUSE).await;
                    continue;
                }
                Err(SessionError::Lost(error)) => {
                    tracing::warn!("ZooKeeper {} cannot be reached: {error}", config.connect);
                    report_open(Ok(()));
                    sleep(RECONNECT_PAUSE).await;
                    continue;
                }
            };
            report_open(Ok(()));
            record(Event::ZookeeperConnected);
            let began = Instant::now();
            state.set_conflict(None);
            state.begin_session(&session.bulk);
            let leased = lease::keep_renewing(&session.client, |renewal| {
                state.set_lease(renewal.is_some());
            });
            let ensemble = self.ensemble.clone();
            let ended = tokio::select! {
                ended = self.run_session(&session) => ended,
                error = leased => Err(error),
                error = session::wait_until_ended(&session.bulk) => Err(error),
                () = registration::wait_until_wrong_ensemble(&session.client, &ensemble, &config) => {
                    tracing::warn!("{} led to the wrong ensemble; reconnecting", config.connect);
                    tree = None;
                    Err(Error::ClientClosed)
                }
            };
            state.end_session();
            match ended {
                Ok(Closed) => return,
                Err(error) => {
                    tracing::warn!(
                        "ZooKeeper session {} ended: {error}",
                        session.client.session_id()
                    );
                    record(Event::ZookeeperSessionEnded);
                    // Back off before reconnecting if the ZooKeeper session ended immediately, to
                    // avoid a tight loop of failing sessions.
                    if began.elapsed() < RECONNECT_PAUSE {
                        sleep(RECONNECT_PAUSE).await;
                    }
                }
            }
        }
    }

    async fn run_session(&mut self, session: &ControllerSessions) -> Result<Closed, Error> {
        let client = &session.client;
        let mut live = self.publish_and_watch_live_brokers(client).await?;
        let mut candidates = self.publish_and_watch_candidates(client).await?;
        let mut mode = self.publish_and_watch_mode(client).await?;
        loop {
            let (view, mut changed) = read_and_watch_election_znodes(client).await?;
            let Some(view) = view else {
                sleep(REPAIR_PAUSE).await;
                continue;
            };
            if view.lock.as_ref().is_some_and(|lock| lock.value.term.is_none() && lock.owner != 0) {
                let connect = self.config.connect.clone();
                let error = OpenError::KafkaRunning { connect, path: CONTROLLER.into() };
                tracing::error!(
                    "This controller stays out of elections until it is restarted. {error}"
                );
                return Ok(Closed);
            }
            if self.is_leader(client, &view) {
                live = self.lead(session, &view).await?;
            } else {
                self.follow(client, &view);
            }
            if let Some(why) = self.election_reason(session, &view) {
                tracing::info!("Starting a controller election: {why}");
                let cause = match view.lock {
                    Some(_) => ElectionTrigger::Takeover,
                    None => ElectionTrigger::ZnodeDeleted,
                };
                record(Event::ElectionStarted { cause });
                self.try_to_become_leader(client, &view).await?;
                continue;
            }
            let mut ended = self.wait_for_leader_exit(client, &view);
            loop {
                let resigned_until = self.resigned_until.filter(|_| view.lock.is_none());
                tokio::select! {
                    () = &mut changed => break,
                    () = &mut live => live = self.publish_and_watch_live_brokers(client).await?,
                    () = &mut candidates => candidates = self.publish_and_watch_candidates(client).await?,
                    () = &mut mode => mode = self.publish_and_watch_mode(client).await?,
                    () = &mut ended => {
                        let leader = view.lock.as_ref().map(|it| it.value.controller);
                        tracing::info!("The process of active controller {leader:?} has exited; taking over");
                        record(Event::ElectionStarted { cause: ElectionTrigger::ProcessExited });
                        self.state.become_follower(self.epoch(view.term), None);
                        self.try_to_become_leader(client, &view).await?;
                        break;
                    }
                    Some(()) = OptionFuture::from(resigned_until.map(sleep_until)) => break,
                    Some(request) = self.requests.recv() => {
                        match self.handle(client, &view, request).await? {
                            NextAction::Stay => {}
                            NextAction::Recheck => break,
                            NextAction::Close => return Ok(Closed),
                        }
                    }
                }
            }
        }
    }

    /// Whether this session owns `/controller`. An earlier session of this controller may still own
    /// it.
    fn owns_lock(&self, client: &Client, lock: &ControllerZnodeWithStat) -> bool {
        lock.owner == client.session_id().0
            || mutants::active(Mutant::TrustLastSession)
                && lock.value.controller == self.config.controller_id
    }

    /// Whether this session owns `/controller`, and no other client has modified
    /// `/controller_epoch` since the election.
    fn is_leader(&self, client: &Client, view: &ElectionSnapshot) -> bool {
        let term = self.state.own_leader_term();
        view.lock.as_ref().is_some_and(|lock| self.owns_lock(client, lock))
            && view.lock.as_ref().is_some_and(|lock| lock.value.term == Some(view.term))
            && view.term >= self.state.epoch().term
            && term.is_none_or(|term| {
                term.epoch.term != view.term || term.epoch_version == view.term_version
            })
    }

    /// Announces this controller as the leader. Publishes the set of live brokers first, because a
    /// newly elected controller acts on that set.
    async fn lead(
        &mut self,
        session: &ControllerSessions,
        view: &ElectionSnapshot,
    ) -> Result<BoxFuture<'static, ()>, Error> {
        let live = self.publish_and_watch_live_brokers(&session.client).await?;
        self.resigned_until = None;
        let epoch = self.epoch(view.term);
        let term = LeaderTerm {
            epoch,
            epoch_version: view.term_version,
            client: session.bulk.clone(),
            access: AclPolicy::of(&self.config.security),
        };
        self.state.become_leader(self.config.controller_id, term);
        Ok(live)
    }

    fn follow(&mut self, client: &Client, view: &ElectionSnapshot) {
        let led = view.lock.as_ref().filter(|lock| lock.value.left.is_none());
        let leader = led.map(|lock| lock.value.controller);
        let other = leader.filter(|leader| *leader != self.config.controller_id);
        if other.is_some() {
            self.resigned_until = None;
        }
        let held = view.lock.as_ref().is_some_and(|lock| self.owns_lock(client, lock));
        if held {
            let (claimed, found) = (view.lock.as_ref().and_then(|it| it.value.term), view.term);
            tracing::warn!(
                "{CONTROLLER_EPOCH} was edited by another client: it is {found}, this controller \
                 was elected in epoch {claimed:?}"
            );
        }
        self.state.become_follower(self.epoch(view.term), other);
    }

    /// Returns the reason for starting an election now, if there is one.
    fn election_reason(
        &self,
        session: &ControllerSessions,
        view: &ElectionSnapshot,
    ) -> Option<&'static str> {
        let me = self.config.controller_id;
        let Some(lock) = &view.lock else {
            let waits = self.resigned_until.is_some_and(|until| Instant::now() < until);
            return (!waits).then_some("there is no active controller");
        };
        if self.owns_lock(&session.client, lock) {
            let edited = !self.is_leader(&session.client, view);
            return edited.then_some("the epoch was edited");
        }
        if let Some(left) = lock.value.left {
            return (self.config.generation > left)
                .then_some("the cluster is switching back to this ensemble");
        }
        if lock.value.controller == me && lock.owner != 0 {
            if lock.created > session.registered {
                tracing::error!(
                    "Another process is active as controller {me}: give each controller a unique node.id"
                );
                return None;
            }
            return self
                .config
                .fast_failover
                .then_some("an earlier session of this controller owns /controller");
        }
        if view.term < self.state.epoch().term {
            // `/controller_epoch` is lower than an epoch that this controller has seen, so it would
            // reject the current leader as stale. Start an election to raise the epoch.
            return Some("the controller epoch went backwards");
        }
        (lock.value.successor == Some(me))
            .then_some("the active controller requested a leadership transfer")
    }

    /// Resolves when another controller is the leader and its process has exited.
    fn wait_for_leader_exit(
        &self,
        client: &Client,
        view: &ElectionSnapshot,
    ) -> BoxFuture<'static, ()> {
        let other = view.lock.as_ref().filter(|lock| {
            self.config.fast_failover
                && lock.value.left.is_none()
                && lock.owner != client.session_id().0
                && lock.value.controller != self.config.controller_id
        });
        let address = other.and_then(|lock| {
            let mapped = self.config.address_map.get(&lock.value.controller);
            mapped.or(lock.value.endpoint.as_ref()).cloned()
        });
        match address {
            Some(address) => async move { probe::wait_for_process_exit(&address).await }.boxed(),
            None => pending().boxed(),
        }
    }

    /// Takes leadership in one transaction, unless another controller wins first. The caller learns
    /// the result by reading `/controller` again.
    async fn try_to_become_leader(
        &self,
        client: &Client,
        view: &ElectionSnapshot,
    ) -> Result<(), Error> {
        self.bump_epoch_and_write_controller_znode(client, view, None).await
    }

    /// Increments `/controller_epoch` and writes `/controller` for this controller. After a switch
    /// to raft, `left` is the raft quorum's generation (its sequence number as a metadata store).
    /// The znode is then persistent, which blocks further elections.
    async fn bump_epoch_and_write_controller_znode(
        &self,
        client: &Client,
        view: &ElectionSnapshot,
        left: Option<u32>,
    ) -> Result<(), Error> {
        let term = view.term.max(self.state.epoch().term) + 1;
        let lock = coordination::encode_controller_znode(&ControllerZnode {
            controller: self.config.controller_id,
            timestamp: now_ms().to_string(),
            term: Some(term),
            endpoint: Some(self.config.endpoint.clone()),
            successor: None,
            left,
        });
        let mut writer = client.new_multi_writer();
        writer.add_set_data(
            CONTROLLER_EPOCH,
            term.to_string().as_bytes(),
            Some(view.term_version),
        )?;
        if view.lock.is_some() {
            writer.add_delete(CONTROLLER, None)?;
        }
        let access = AclPolicy::of(&self.config.security);
        let kind = if left.is_some() { access.persistent() } else { access.ephemeral() };
        writer.add_create(CONTROLLER, &lock, &kind)?;
        match writer.commit().await.map_err(Error::from) {
            Ok(results) => {
                let raised = matches!(results.first(), Some(MultiWriteResult::SetData { .. }));
                debug_assert!(raised, "the first change raises the epoch");
                tracing::debug!("locked under epoch {}, left: {left:?}", self.epoch(term));
                if left.is_none() {
                    record(Event::ControllerZnodeCreated { term });
                }
                Ok(())
            }
            Err(Error::BadVersion | Error::NodeExists | Error::NoNode) => Ok(()),
            Err(error) if is_connection_loss(&error) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn handle(
        &mut self,
        client: &Client,
        view: &ElectionSnapshot,
        request: Request,
    ) -> Result<NextAction, Error> {
        match request {
            Request::Recheck => Ok(NextAction::Recheck),
            Request::Resign(done) => {
                self.release_leadership(client).await?;
                self.resigned_until = Some(Instant::now() + RESIGN_BACKOFF);
                done.send(()).ok();
                Ok(NextAction::Recheck)
            }
            Request::Transfer { to, done } => {
                self.set_successor(client, view, to).await?;
                done.send(()).ok();
                Ok(NextAction::Stay)
            }
            Request::Close(done) => {
                match self.raft_generation_if_abandoned(client).await? {
                    Some(generation) => self.block_further_elections(client, generation).await?,
                    None => self.release_leadership(client).await?,
                }
                let candidate = candidate_path(self.config.controller_id);
                client.delete(&candidate, None).await.ok();
                done.send(()).ok();
                Ok(NextAction::Close)
            }
        }
    }

    /// Deletes `/controller` if this controller is the leader.
    async fn release_leadership(&self, client: &Client) -> Result<(), Error> {
        let Some(term) = self.state.own_leader_term() else { return Ok(()) };
        let mut writer = client.new_check_writer(CONTROLLER_EPOCH, Some(term.epoch_version))?;
        writer.add_delete(CONTROLLER, None)?;
        let written = writer.commit().await.map_err(Error::from);
        self.state.become_follower(term.epoch, None);
        ignore_unless_session_ended(written.map(drop))
    }

    /// If the cluster has switched from this ensemble to raft, returns the generation (the store
    /// sequence number) of the raft quorum.
    async fn raft_generation_if_abandoned(&self, client: &Client) -> Result<Option<u32>, Error> {
        drop(self.publish_and_watch_mode(client).await?);
        let mode = self.state.mode().borrow().clone();
        // The caller blocks ZooKeeper elections if this function returns `Some`. During a switch
        // back to ZooKeeper, only the leader may do that: otherwise a standby's shutdown would
        // depose the leader while it copies the metadata. If the switch is cancelled, the leader
        // blocks elections when it closes its own store.
        let may_mark =
            |mode: &ModeRecord| mode.next.is_none() || self.state.own_leader_term().is_some();
        let left =
            mode.filter(|mode| matches!(mode.serves, StoreLocation::Raft { .. }) && may_mark(mode));
        Ok(left.map(|mode| mode.generation))
    }

    /// Blocks further controller elections in this ensemble after a switch to raft, by writing a
    /// persistent `/controller` znode.
    async fn block_further_elections(&self, client: &Client, generation: u32) -> Result<(), Error> {
        // Retry after a conflict: when the cluster switches to raft, all controllers close their
        // ZooKeeper stores at the same time and race to write `/controller`.
        for _ in 0..MARK_ATTEMPTS_MAX {
            let (Some(view), _) = read_and_watch_election_znodes(client).await? else {
                return Ok(());
            };
            if view.lock.as_ref().is_some_and(|lock| lock.value.left >= Some(generation)) {
                return Ok(());
            }
            self.bump_epoch_and_write_controller_znode(client, &view, Some(generation)).await?;
        }
        Ok(())
    }

    /// Requests a leadership transfer by naming `successor` in `/controller`. Does nothing unless
    /// this controller is the leader.
    async fn set_successor(
        &self,
        client: &Client,
        view: &ElectionSnapshot,
        successor: Option<ControllerId>,
    ) -> Result<(), Error> {
        let (Some(term), Some(held)) = (self.state.own_leader_term(), &view.lock) else {
            return Ok(());
        };
        let lock = coordination::encode_controller_znode(&ControllerZnode {
            successor,
            ..held.value.clone()
        });
        let mut writer = client.new_check_writer(CONTROLLER_EPOCH, Some(term.epoch_version))?;
        writer.add_set_data(CONTROLLER, &lock, None)?;
        ignore_unless_session_ended(writer.commit().await.map_err(Error::from).map(drop))
    }

    /// Publishes the brokers that hold an ephemeral znode. The returned future resolves when that
    /// set changes.
    async fn publish_and_watch_live_brokers(
        &self,
        client: &Client,
    ) -> Result<BoxFuture<'static, ()>, Error> {
        let (names, watcher) =
            retry_on_connection_loss(|| client.list_and_watch_children(BROKER_IDS)).await?;
        let live: BTreeSet<BrokerId> = names.iter().filter_map(|name| name.parse().ok()).collect();
        self.state.set_live_brokers(live);
        Ok(async move { drop(watcher.changed().await) }.boxed())
    }

    /// Publishes the `ModeRecord`, which says which ensemble or raft quorum is in use. The watch is
    /// set before the read, so that no change is missed.
    async fn publish_and_watch_mode(
        &self,
        client: &Client,
    ) -> Result<BoxFuture<'static, ()>, Error> {
        let (_, watcher) = retry_on_connection_loss(|| client.check_and_watch_stat(MODE)).await?;
        let data = session::read(client, MODE).await?;
        match data.map(|data| json::parse_mode(MODE, &data)).transpose() {
            Ok(mode) => self.state.set_mode(mode),
            Err(error) => tracing::error!("{error}"),
        }
        Ok(async move { drop(watcher.changed().await) }.boxed())
    }

    async fn publish_and_watch_candidates(
        &self,
        client: &Client,
    ) -> Result<BoxFuture<'static, ()>, Error> {
        let (names, watcher) =
            retry_on_connection_loss(|| client.list_and_watch_children(CANDIDATES)).await?;
        let mut candidates = BTreeMap::new();
        for id in names.iter().filter_map(|name| name.parse().ok()) {
            let path = candidate_path(id);
            if let Some(data) = session::read(client, &path).await? {
                match coordination::parse_candidate(&path, &data) {
                    Ok(endpoint) => drop(candidates.insert(id, endpoint)),
                    Err(error) => tracing::warn!("{error}"),
                }
            }
        }
        self.state.set_candidates(candidates);
        Ok(async move { drop(watcher.changed().await) }.boxed())
    }

    fn epoch(&self, term: u64) -> ControllerEpoch {
        ControllerEpoch { generation: self.config.generation, term }
    }
}

enum NextAction {
    Stay,
    Recheck,
    Close,
}

/// A consistent snapshot of `/controller` and `/controller_epoch`.
struct ElectionSnapshot {
    term: u64,
    /// Version of `/controller_epoch`.
    term_version: i32,
    lock: Option<ControllerZnodeWithStat>,
}

struct ControllerZnodeWithStat {
    value: ControllerZnode,
    /// The session that owns the znode, or 0 if the znode is persistent.
    owner: i64,
    /// The zxid that created the znode.
    created: i64,
}

/// Reads `/controller` and `/controller_epoch` atomically, and watches `/controller`. The view is
/// `None` if either value cannot be parsed.
async fn read_and_watch_election_znodes(
    client: &Client,
) -> Result<(Option<ElectionSnapshot>, BoxFuture<'static, ()>), Error> {
    let (results, watcher) = retry_on_connection_loss(|| async {
        let mut reader = client.new_multi_reader();
        reader.add_get_data(CONTROLLER_EPOCH)?;
        reader.add_get_data(CONTROLLER)?;
        if mutants::active(Mutant::WatchAfterReading) {
            let read = reader.commit().await?;
            return Ok((read, client.check_and_watch_stat(CONTROLLER).await?.1));
        }
        let watched = client.check_and_watch_stat(CONTROLLER);
        let read = reader.commit();
        let (_, watcher) = watched.await?;
        Ok((read.await?, watcher))
    })
    .await?;
    let changed = async move { drop(watcher.changed().await) }.boxed();
    let mut values = results.into_iter().map(|result| match result {
        MultiReadResult::Data { data, stat } => Some((data, stat)),
        _ => None,
    });
    let (epoch, lock) = (values.next().flatten(), values.next().flatten());
    let Some((epoch, Stat { version, .. })) = epoch else {
        tracing::warn!("{CONTROLLER_EPOCH} was deleted by another client");
        return Err(Error::NoNode);
    };
    let view = coordination::parse_controller_epoch(CONTROLLER_EPOCH, &epoch).and_then(|term| {
        let lock = lock.map(|(data, stat)| {
            let value = coordination::parse_controller_znode(CONTROLLER, &data)?;
            Ok(ControllerZnodeWithStat { value, owner: stat.ephemeral_owner, created: stat.czxid })
        });
        Ok(ElectionSnapshot { term, term_version: version, lock: lock.transpose()? })
    });
    if let Err(error) = &view {
        tracing::error!("{error}; delete the znode or restore a valid value");
    }
    Ok((view.ok(), changed))
}

/// Filters the result of a write to the election znodes, keeping only errors that end the session.
/// Other errors can be ignored, because the next read of `/controller` shows whether the write took
/// effect.
fn ignore_unless_session_ended(written: Result<(), Error>) -> Result<(), Error> {
    match written {
        Err(error @ (Error::SessionExpired | Error::ClientClosed | Error::AuthFailed)) => {
            Err(error)
        }
        _ => Ok(()),
    }
}
