//! Presents the store that currently serves as the only store to the rest of the controller.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::pending;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use metadata::identity::Conflict;
use metadata::switch::{Hint, Seen};
use metadata::target::{check_origin, is_empty};
use metadata::{
    BrokerId, ClusterImage, CommitError, ControllerEpoch, ControllerId, Leadership, MetadataStore,
    ModeRecord, Offset, Position, Record, Store,
};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tonic::service::Routes;
use tracing::info;
use uuid::Uuid;

use grpc::{Leases, ZnodeLease};

use super::copy::{Copy, Copying};
use super::progress::{Prepared, Progress};
use super::{Stores, copy};
use crate::peers::Peers;
use crate::quorum::{Quorum, QuorumChange, QuorumState, StoreError};
use crate::watch::Publication;

/// The backoff before retrying a failed step.
const RETRY_BACKOFF: Duration = Duration::from_millis(500);
/// How often a controller asks its peers which store holds the metadata, while no active controller
/// is known.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);
/// How often a controller asks its peers which store holds the metadata, while an active controller
/// is known. If all peers have switched to another store, it would not find out otherwise.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a starting controller waits for its peers to say which store holds the metadata.
const PEER_QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Presents all stores that this controller has open as one. Clones share the stores.
#[derive(Clone)]
pub struct StoreMultiplexer(Arc<Inner>);

struct Inner {
    me: ControllerId,
    /// `None` if the process uses a single store for its whole lifetime.
    stores: Option<Arc<dyn Stores>>,
    hint: watch::Sender<Hint>,
    /// Whether the current hint (which store holds the metadata) is on disk, so that the store is
    /// found after a restart.
    hint_persisted: AtomicBool,
    home: watch::Sender<Arc<Opened>>,
    target: watch::Sender<Option<Arc<Opened>>>,
    leadership: watch::Sender<Leadership>,
    lease_holders: watch::Sender<Option<BTreeSet<BrokerId>>>,
    progress: Arc<Progress>,
    /// Whether the peers have been asked which store holds the metadata since this process started.
    peers_queried: watch::Sender<bool>,
    /// The hint that a recovery last requested, to move to a new store or to abandon older ones.
    requested_hint: watch::Sender<Option<Hint>>,
}

/// An open metadata store.
pub(crate) struct Opened {
    pub(crate) store: Store,
    /// The generation in which the store serves or will serve.
    pub(crate) generation: u32,
    pub(crate) quorum: Arc<dyn Quorum>,
    /// The final image that this controller wrote as the target's leader. It saves loading the
    /// store when this controller becomes active.
    pub(super) written: Mutex<Option<(ControllerEpoch, Offset, ClusterImage)>>,
    /// Whether the store is being closed deliberately, as opposed to having failed.
    closing: AtomicBool,
}

impl Opened {
    fn new(store: Store, generation: u32, quorum: Arc<dyn Quorum>) -> Arc<Self> {
        let (written, closing) = (Mutex::default(), AtomicBool::new(false));
        Arc::new(Self { store, generation, quorum, written, closing })
    }

    fn is(&self, store: &Store, generation: u32) -> bool {
        self.store == *store && self.generation == generation
    }

    async fn close(&self) {
        self.closing.store(true, Ordering::Relaxed);
        self.quorum.close().await;
    }
}

impl StoreMultiplexer {
    /// Creates a multiplexer that uses a single store for the lifetime of the process.
    pub fn fixed(me: ControllerId, quorum: Arc<dyn Quorum>) -> Self {
        let home = Store::Raft { group: Uuid::nil(), voters: Vec::new() };
        let generation = quorum.store().leadership().borrow().epoch.generation;
        let hint = Hint { generation, home, target: None, lost_before: 0 };
        Self::start(me, None, hint, quorum)
    }

    /// Creates a multiplexer that follows mode switches. `home` is the already open store that
    /// holds the metadata.
    pub fn new(
        me: ControllerId,
        stores: Arc<dyn Stores>,
        hint: Hint,
        home: Arc<dyn Quorum>,
    ) -> Self {
        Self::start(me, Some(stores), hint, home)
    }

    fn start(
        me: ControllerId,
        stores: Option<Arc<dyn Stores>>,
        hint: Hint,
        quorum: Arc<dyn Quorum>,
    ) -> Self {
        let leadership = *quorum.store().leadership().borrow();
        let lease_holders = quorum.lease_holders().map(|live| live.borrow().clone());
        let home = Opened::new(hint.home.clone(), hint.generation, quorum);
        Self(Arc::new(Inner {
            me,
            stores,
            hint: watch::Sender::new(hint),
            hint_persisted: AtomicBool::new(true),
            home: watch::Sender::new(home),
            target: watch::Sender::default(),
            leadership: watch::Sender::new(leadership),
            lease_holders: watch::Sender::new(lease_holders),
            progress: Arc::default(),
            peers_queried: watch::Sender::default(),
            requested_hint: watch::Sender::default(),
        }))
    }

    pub(crate) fn progress(&self) -> &Arc<Progress> {
        &self.0.progress
    }

    pub(crate) fn stores(&self) -> Option<&Arc<dyn Stores>> {
        self.0.stores.as_ref()
    }

    pub(crate) fn hint(&self) -> Hint {
        self.0.hint.borrow().clone()
    }

    /// The brokers that hold a lease (a znode) in the serving store, or `None` if the store has no
    /// leases.
    pub(crate) fn subscribe_lease_holders(&self) -> watch::Receiver<Option<BTreeSet<BrokerId>>> {
        self.0.lease_holders.subscribe()
    }

    /// The leases that brokers must hold for `image`: `base`, the znodes of the serving store, and
    /// those of the target of a switch.
    pub(crate) fn leases(&self, base: &Leases, image: &ClusterImage) -> Leases {
        let mut leases = Leases { znodes: self.znodes(), ..base.clone() };
        let next = image.mode.as_ref().and_then(|mode| mode.next.as_ref());
        if let (Some(stores), Some(next)) = (&self.0.stores, next) {
            let ahead = |it| ZnodeLease { counts: Some(false), ..it };
            leases.znodes.extend(stores.znodes(next).into_iter().map(ahead));
        }
        leases
    }

    pub(crate) fn home(&self) -> Arc<Opened> {
        self.0.home.borrow().clone()
    }

    pub(crate) fn target(&self) -> Option<Arc<Opened>> {
        self.0.target.borrow().clone()
    }

    /// Requests a move to the stores in `hint`, which the other controllers do not know of yet.
    pub(crate) fn move_to(&self, hint: Hint) {
        self.0.requested_hint.send_replace(Some(hint));
    }

    /// Prevents stores older than generation `lost_before` from serving on this controller. The
    /// change is on disk before this returns.
    pub(crate) async fn abandon_stores(&self, lost_before: u32) {
        let mut hints = self.0.hint.subscribe();
        self.move_to(Hint { lost_before, ..self.hint() });
        hints
            .wait_for(|hint| hint.lost_before >= lost_before)
            .await
            .expect("this holds its sender");
    }

    /// Publishes the leadership and the lease holders of the serving store. Returns if that store
    /// stops unexpectedly.
    pub(crate) async fn publish_leadership(&self) {
        let (mut homes, mut hints) = (self.0.home.subscribe(), self.0.hint.subscribe());
        loop {
            let home = homes.borrow_and_update().clone();
            let mut leadership = home.quorum.store().leadership();
            let mut lease_holders = home.quorum.lease_holders();
            loop {
                let mut now = *leadership.borrow_and_update();
                if home.generation < hints.borrow_and_update().lost_before {
                    // The store was abandoned in a recovery but has come back. Hide its leader,
                    // which does not know that.
                    now.leader = None;
                }
                // Publish the brokers first, because a newly elected controller acts on them.
                let live = lease_holders.as_mut().map(|live| live.borrow_and_update().clone());
                self.0.lease_holders.send_if_modified(|known| replace(known, live));
                self.0.leadership.send_if_modified(|known| replace(known, now));
                tokio::select! {
                    biased;
                    _ = homes.changed() => break,
                    _ = hints.changed() => {}
                    changed = leadership.changed() => if changed.is_err() {
                        if !home.closing.load(Ordering::Relaxed) {
                            return;
                        }
                        self.0.leadership.send_modify(|known| known.leader = None);
                        homes.changed().await.ok();
                        break;
                    },
                    () = next(&mut lease_holders) => {}
                }
            }
        }
    }

    /// Publishes the brokers that are ready for the target store. Never returns.
    pub(crate) async fn publish_prepared(&self) -> ! {
        let mut targets = self.0.target.subscribe();
        loop {
            let target = targets.borrow_and_update().clone();
            let mut lease_holders =
                target.as_ref().and_then(|target| target.quorum.lease_holders());
            loop {
                let prepared = match (&target, &mut lease_holders) {
                    (None, _) => Prepared::Unknown,
                    (Some(_), None) => Prepared::All,
                    (Some(_), Some(live)) => Prepared::Only(live.borrow_and_update().clone()),
                };
                self.0.progress.set_prepared(prepared);
                tokio::select! {
                    biased;
                    _ = targets.changed() => break,
                    () = next(&mut lease_holders) => {}
                }
            }
        }
    }

    /// Opens and closes stores as the metadata moves, and runs the copy task while this controller
    /// leads the target. Never returns.
    pub(crate) async fn follow(&self, peers: &Peers, publication: &Arc<Publication>) -> ! {
        let Some(stores) = &self.0.stores else { forever().await };
        let mut copying = Copying::default();
        let (mut peer_hint, mut requested_hint) = (None, self.0.requested_hint.subscribe());
        // Keep one poll of the peers running across iterations. Otherwise frequent events in an
        // obsolete store would keep restarting it, and this controller would never learn of the new
        // one.
        let mut search = pin!(self.search(peers, publication, Duration::ZERO));
        loop {
            let (home, target) = (self.home(), self.target());
            let mut home_mode = Some(home.quorum.mode());
            let mut target_mode = target.as_ref().map(|target| target.quorum.mode());
            let mut leadership = target.as_ref().map(|target| target.quorum.store().leadership());

            let mut hint = self.hint();
            let seen = home_mode.as_mut().and_then(|mode| mode.borrow_and_update().clone());
            hint = seen.map_or(hint.clone(), |mode| hint.learn(Seen::Home(&mode)));
            let seen = target_mode.as_mut().and_then(|mode| mode.borrow_and_update().clone());
            hint = seen.map_or(hint.clone(), |mode| hint.learn(Seen::Target(&mode)));
            // Keep what the peer said about the stores, so that it is applied again if writing it
            // to disk fails.
            hint = peer_hint.as_ref().map_or(hint.clone(), |peer| hint.learn(Seen::Peer(peer)));
            let requested = requested_hint.borrow_and_update().clone();
            hint = requested.map_or(hint.clone(), |requested| hint.learn(Seen::Peer(&requested)));
            match self.reconcile_stores(&**stores, &hint, &mut copying).await {
                Ok(true) => {
                    // The stores have changed, so the last reported problem is obsolete.
                    self.0.progress.report().problem.clear();
                    continue;
                }
                Ok(false) => {}
                Err(reason) => {
                    self.0.progress.report_problem(reason.to_string());
                    tokio::select! {
                        () = sleep(RETRY_BACKOFF) => {}
                        Ok(()) = requested_hint.changed() => {}
                        hint = &mut search => {
                            peer_hint = Some(hint);
                            search.set(self.search(peers, publication, RETRY_BACKOFF));
                        }
                    }
                    continue;
                }
            }

            let led = leadership.as_mut().map(|it| *it.borrow_and_update());
            let epoch = led.filter(|it| it.leader == Some(self.0.me)).map(|it| it.epoch);
            copying.lead(epoch, |epoch| Copy {
                target: target.clone().expect("it is led"),
                epoch,
                source: home.clone(),
                lost_before: hint.lost_before,
                active: self.0.leadership.subscribe(),
                peers: peers.clone(),
                publication: publication.clone(),
                progress: self.0.progress.clone(),
            });
            tokio::select! {
                biased;
                () = next(&mut home_mode) => {}
                () = next(&mut target_mode) => {}
                () = next(&mut leadership) => {}
                () = copying.failed() => {}
                hint = &mut search => {
                    peer_hint = Some(hint);
                    search.set(self.search(peers, publication, RETRY_BACKOFF));
                }
                Ok(()) = requested_hint.changed() => {}
            }
        }
    }

    /// Opens the stores that `hint` names and closes the others. Returns whether anything changed.
    async fn reconcile_stores(
        &self,
        stores: &dyn Stores,
        hint: &Hint,
        copying: &mut Copying,
    ) -> Result<bool, StoreError> {
        let (home, target) = (self.home(), self.target());
        let next_generation = hint.generation + 1;
        let (mut requested_hint, mut home_mode) =
            (self.0.requested_hint.subscribe(), home.quorum.mode());
        let wanted = |opened: &Arc<Opened>| {
            let next = hint.target.as_ref().is_some_and(|it| opened.is(it, next_generation));
            opened.is(&hint.home, hint.generation) || next
        };
        let home_stays = home.is(&hint.home, hint.generation);
        let target_stays = match (&target, &hint.target) {
            (Some(target), Some(next)) => target.is(next, next_generation),
            (target, next) => target.is_none() && next.is_none(),
        };
        let hint_persisted = self.0.hint_persisted.load(Ordering::Relaxed);
        if home_stays && target_stays && *hint == self.hint() && hint_persisted {
            return Ok(false);
        }

        // The target now holds the metadata. It is already open, so switch to it before recording
        // that on disk: a slow or full disk must not prolong the pause in metadata changes.
        if let Some(opened) = target.clone().filter(|it| it.is(&hint.home, hint.generation)) {
            copying.finish().await;
            info!(
                "The metadata is in {} now, generation {}",
                describe(&hint.home),
                hint.generation
            );
            self.0.hint.send_replace(hint.clone());
            self.0.target.send_replace(None);
            self.0.home.send_replace(opened);
            let (cleaner, generation) = (self.0.stores.clone(), hint.generation);
            tokio::spawn(async move {
                home.close().await;
                if let Some(stores) = cleaner {
                    stores.remove_credentials(&home.store, generation).await;
                }
            });
            self.remember(stores, hint).await?;
            return Ok(true);
        }

        // Record the store on disk before opening it, so that it is found after a crash.
        self.remember(stores, hint).await?;
        self.0.hint.send_replace(hint.clone());
        if let Some(opened) = target.filter(|it| !wanted(it)) {
            copying.stop().await;
            info!("Closing {}, which is no longer needed", describe(&opened.store));
            self.0.target.send_replace(None);
            opened.close().await;
        }
        if !home_stays {
            info!(
                "The metadata is in {} now, generation {}",
                describe(&hint.home),
                hint.generation
            );
            // Close the old store first: its session must end before a new one begins.
            home.close().await;
            let quorum = stores.open(&hint.home_to_open(), hint.generation).await?;
            self.0.home.send_replace(Opened::new(hint.home.clone(), hint.generation, quorum));
        }
        if let Some(next) = hint.target.as_ref().filter(|_| self.target().is_none()) {
            // An unreachable target must not delay an abort or a recovery.
            tokio::select! {
                biased;
                checked = self.check_target(stores, next) => checked?,
                Ok(()) = requested_hint.changed() => return Ok(true),
                Ok(()) = home_mode.changed() => return Ok(true),
            }
            info!("Preparing {} for generation {next_generation}", describe(next));
            let quorum = stores.open(next, next_generation).await?;
            self.0.target.send_replace(Some(Opened::new(next.clone(), next_generation, quorum)));
        }
        Ok(true)
    }

    /// Checks that a target store belongs to no other cluster. It may have changed since the switch
    /// was planned, and opening it makes this controller a candidate in its leader election.
    async fn check_target(&self, stores: &dyn Stores, target: &Store) -> Result<(), StoreError> {
        let found = stores.inspect(target).await?.image;
        if !is_empty(&found) {
            let (_, source) = self.read().await?;
            check_origin(&source, &found)?;
        }
        Ok(())
    }

    /// Persists which stores to open. If that fails, [`Self::reconcile_stores`] retries.
    async fn remember(&self, stores: &dyn Stores, hint: &Hint) -> Result<(), StoreError> {
        self.0.hint_persisted.store(false, Ordering::Relaxed);
        stores.remember(hint).await?;
        self.0.hint_persisted.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Asks the other controllers which store holds the metadata, until one reports a newer
    /// generation or a lost store. The leader of a store asks too: an ensemble that the cluster no
    /// longer uses elects whichever controller returns to it.
    ///
    /// Waits for `delay` first, because a hint that could not be applied would be found again
    /// immediately.
    async fn search(&self, peers: &Peers, publication: &Publication, delay: Duration) -> Hint {
        sleep(delay).await;
        loop {
            if *self.0.peers_queried.borrow() {
                let other = self.0.leadership.borrow().leader.is_some_and(|it| it != self.0.me);
                let has_active = other || publication.current().is_some();
                sleep(if has_active { RECHECK_INTERVAL } else { SEARCH_INTERVAL }).await;
            }
            let known = self.hint();
            let mut endpoints: BTreeSet<String> =
                self.0.stores.iter().flat_map(|stores| stores.controllers()).collect();
            for store in [Some(&known.home), known.target.as_ref()].into_iter().flatten() {
                if let Store::Raft { voters, .. } = store {
                    let others = voters.iter().filter(|it| it.id != self.0.me);
                    endpoints.extend(others.map(|it| peers.address(it.id, &it.endpoint)));
                }
            }
            let mut queries = JoinSet::new();
            for endpoint in endpoints {
                let peers = peers.clone();
                queries.spawn(async move { copy::fetch_hint(&peers, &endpoint).await });
            }
            while let Some(response) = queries.join_next().await {
                if let Ok(Some((_, hint))) = response
                    && (hint.generation > known.generation || hint.lost_before > known.lost_before)
                {
                    return hint;
                }
            }
            self.0.peers_queried.send_replace(true);
        }
    }
}

/// Describes a store for the log.
fn describe(store: &Store) -> String {
    match store {
        Store::Raft { group, .. } if group.is_nil() => "the first raft quorum".into(),
        Store::Raft { group, .. } => format!("raft quorum {group}"),
        Store::ZooKeeper { connect } => format!("ZooKeeper {connect}"),
    }
}

async fn forever() -> ! {
    match pending::<Infallible>().await {}
}

/// Returns when the value changes. Never returns if there is no receiver or the sender is gone.
async fn next<T>(value: &mut Option<watch::Receiver<T>>) {
    if let Some(value) = value
        && value.changed().await.is_ok()
    {
        return;
    }
    forever().await
}

fn replace<T: PartialEq>(known: &mut T, now: T) -> bool {
    let changed = *known != now;
    *known = now;
    changed
}

#[async_trait]
impl MetadataStore for StoreMultiplexer {
    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.subscribe()
    }

    async fn load(&self) -> Result<(Offset, ClusterImage), CommitError> {
        if self.0.stores.is_some() {
            // Wait until the peers have been asked which store holds the metadata: an abandoned
            // quorum may be back without knowing that it was replaced.
            let mut peers_queried = self.0.peers_queried.subscribe();
            timeout(PEER_QUERY_TIMEOUT, peers_queried.wait_for(|peers_queried| *peers_queried))
                .await
                .ok();
        }
        let home = self.home();
        let led = home.quorum.store().leadership().borrow().epoch;
        let written = home.written.lock().unwrap_or_else(PoisonError::into_inner).take();
        let (offset, image) = match written {
            Some((epoch, offset, image)) if epoch == led => (offset, image),
            _ => home.quorum.store().load().await?,
        };
        let mode = image.mode.as_deref();
        if self.0.stores.is_some() && !self.hint().serves(mode) {
            let generation = mode.map_or(home.generation, |mode| mode.generation);
            let current = ControllerEpoch { generation, term: 0 };
            return Err(CommitError::Fenced { ours: led, current });
        }
        Ok((offset, image))
    }

    fn conflict(&self) -> Option<Conflict> {
        self.home().quorum.store().conflict()
    }

    fn recent(&self) -> Vec<(Offset, ClusterImage)> {
        self.home().quorum.store().recent()
    }

    async fn commit(
        &self,
        epoch: ControllerEpoch,
        records: &[Record],
    ) -> Result<Offset, CommitError> {
        let home = self.home();
        home.quorum.store().commit(epoch, records).await
    }
}

#[async_trait]
impl Quorum for StoreMultiplexer {
    fn store(&self) -> Arc<dyn MetadataStore> {
        Arc::new(self.clone())
    }

    async fn read(&self) -> Result<(Position, ClusterImage), StoreError> {
        let home = self.home();
        home.quorum.read().await
    }

    fn state(&self) -> QuorumState {
        self.home().quorum.state()
    }

    fn divergence(&self) -> Option<Conflict> {
        self.home().quorum.divergence()
    }

    async fn transfer_leadership(&self, to: Option<ControllerId>) -> Result<(), StoreError> {
        let home = self.home();
        home.quorum.transfer_leadership(to).await
    }

    async fn change(&self, change: QuorumChange) -> Result<(), StoreError> {
        let home = self.home();
        home.quorum.change(change).await
    }

    fn mode(&self) -> watch::Receiver<Option<Arc<ModeRecord>>> {
        self.home().quorum.mode()
    }

    fn znodes(&self) -> Vec<ZnodeLease> {
        self.home().quorum.znodes()
    }

    fn routes(&self) -> Routes {
        self.0.stores.as_ref().map_or_else(|| self.home().quorum.routes(), |it| it.routes())
    }

    async fn close(&self) {
        if let Some(target) = self.target() {
            target.close().await;
        }
        self.home().close().await;
    }
}
