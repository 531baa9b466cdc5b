//! Lets the controller use one handle for whichever metadata store is current, across switches
//! between ZooKeeper and raft.
//!
//! Only `event_loop` changes which stores are open. `step` says what it must do next, and `search`
//! asks the other controllers where the metadata is.

mod event_loop;
mod search;
mod step;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use grpc::{Leases, ZnodeLease};
use metadata::identity::StoreConflict;
use metadata::switch::StoreHint;
use metadata::{
    BrokerId, ClusterImage, CommitError, ControllerEpoch, ControllerId, Leadership, MetadataStore,
    ModeRecord, Offset, Position, Record, StoreLocation,
};
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::service::Routes;
use util::locks;
use uuid::Uuid;

use self::event_loop::EventLoop;
use super::progress::SwitchProgress;
use super::{CredentialCleaner, StoreProvider};
use crate::peers::Peers;
use crate::quorum::{CoordinationBackend, QuorumChange, QuorumState, StoreError};
use crate::watch::MetadataPublisher;

/// How long a starting controller waits for its peers to say which store holds the metadata.
const PEER_QUERY_TIMEOUT: Duration = Duration::from_secs(1);

/// A single handle that delegates to whichever of this controller's open metadata stores is
/// current. Clones share the stores.
#[derive(Clone)]
pub struct StoreMultiplexer(Arc<Inner>);

struct Inner {
    me: ControllerId,
    /// The factory that opens metadata stores. `None` if the process uses a single store for its
    /// whole lifetime.
    stores: Option<Arc<dyn StoreProvider>>,
    state: watch::Sender<OpenStores>,
    leadership: watch::Sender<Leadership>,
    lease_holders: watch::Sender<Option<BTreeSet<BrokerId>>>,
    progress: Arc<SwitchProgress>,
    /// The latest request from `janus mode recover`: which metadata store to use, and which older
    /// stores to abandon.
    requested_hint: watch::Sender<Option<StoreHint>>,
}

/// The open metadata stores, kept in one value so that they are updated atomically.
struct OpenStores {
    /// Which store holds the metadata, and which one is the target of a switch.
    hint: StoreHint,
    home: Arc<OpenStore>,
    target: Option<Arc<OpenStore>>,
    /// Whether the peers have been asked which store holds the metadata since this process started.
    peers_queried: bool,
}

pub(crate) struct OpenStore {
    pub(crate) store: StoreLocation,
    /// The store's generation number, which increases with every mode switch or recovery.
    pub(crate) generation: u32,
    pub(crate) quorum: Arc<dyn CoordinationBackend>,
    /// The metadata that this controller copied into this store in a mode switch. It is cached so
    /// that the controller need not load the store when it becomes active.
    pub(super) written: Mutex<Option<(ControllerEpoch, Offset, ClusterImage)>>,
    /// Whether the store is being closed deliberately, as opposed to having failed.
    closing: AtomicBool,
}

impl OpenStore {
    fn new(
        store: StoreLocation,
        generation: u32,
        quorum: Arc<dyn CoordinationBackend>,
    ) -> Arc<Self> {
        let (written, closing) = (Mutex::default(), AtomicBool::new(false));
        Arc::new(Self { store, generation, quorum, written, closing })
    }

    fn id(&self) -> (&StoreLocation, u32) {
        (&self.store, self.generation)
    }

    async fn close(&self) {
        self.closing.store(true, Ordering::Relaxed);
        self.quorum.close().await;
    }
}

impl StoreMultiplexer {
    /// Creates a multiplexer that uses a single store for the lifetime of the process.
    pub fn with_single_store(me: ControllerId, quorum: Arc<dyn CoordinationBackend>) -> Self {
        let home = StoreLocation::Raft { group: Uuid::nil(), voters: Vec::new() };
        let generation = quorum.store().leadership().borrow().epoch.generation;
        let hint = StoreHint { generation, home, target: None, lost_before: 0 };
        Self::start(me, None, hint, quorum)
    }

    /// Creates a multiplexer that changes metadata stores when the cluster switches between
    /// ZooKeeper and raft. `home` is the current store, already open.
    pub fn new(
        me: ControllerId,
        stores: Arc<dyn StoreProvider>,
        hint: StoreHint,
        home: Arc<dyn CoordinationBackend>,
    ) -> Self {
        Self::start(me, Some(stores), hint, home)
    }

    fn start(
        me: ControllerId,
        stores: Option<Arc<dyn StoreProvider>>,
        hint: StoreHint,
        quorum: Arc<dyn CoordinationBackend>,
    ) -> Self {
        let leadership = *quorum.store().leadership().borrow();
        let lease_holders = quorum.subscribe_leased_brokers().map(|live| live.borrow().clone());
        let home = OpenStore::new(hint.home.clone(), hint.generation, quorum);
        Self(Arc::new(Inner {
            me,
            stores,
            state: watch::Sender::new(OpenStores {
                hint,
                home,
                target: None,
                peers_queried: false,
            }),
            leadership: watch::Sender::new(leadership),
            lease_holders: watch::Sender::new(lease_holders),
            progress: Arc::default(),
            requested_hint: watch::Sender::default(),
        }))
    }

    pub(crate) fn progress(&self) -> &Arc<SwitchProgress> {
        &self.0.progress
    }

    pub(crate) fn store_provider(&self) -> Option<&Arc<dyn StoreProvider>> {
        self.0.stores.as_ref()
    }

    pub(crate) fn credential_cleaner(
        &self,
        publication: Arc<MetadataPublisher>,
    ) -> Option<CredentialCleaner> {
        let multiplexer = self.clone();
        self.0.stores.clone()?.credential_cleaner(Box::new(move || {
            let Some(current) = publication.current() else { return false };
            let mode = current.image.mode.as_deref();
            mode.is_none_or(|it| it.next.is_none())
                && multiplexer.store_hint().is_store_serving(mode)
                && multiplexer.holds_lease()
        }))
    }

    pub(crate) fn store_hint(&self) -> StoreHint {
        self.0.state.borrow().hint.clone()
    }

    /// The brokers that hold a lease (a znode) in the serving store, or `None` if the store has no
    /// leases.
    pub(crate) fn subscribe_lease_holders(&self) -> watch::Receiver<Option<BTreeSet<BrokerId>>> {
        self.0.lease_holders.subscribe()
    }

    /// Returns the liveness settings for brokers: `base`, plus the ephemeral znodes that they must
    /// create in the current metadata store and in the target store of any mode switch.
    pub(crate) fn broker_lease_settings(&self, base: &Leases, image: &ClusterImage) -> Leases {
        let mut leases = Leases { znodes: self.broker_lease_znodes(), ..base.clone() };
        let next = image.mode.as_ref().and_then(|mode| mode.next.as_ref());
        if let (Some(stores), Some(next)) = (&self.0.stores, next) {
            let ahead = |it| ZnodeLease { counts: Some(false), ..it };
            leases.znodes.extend(stores.broker_lease_znodes(next).into_iter().map(ahead));
        }
        leases
    }

    pub(crate) fn current_store(&self) -> Arc<OpenStore> {
        self.0.state.borrow().home.clone()
    }

    pub(crate) fn target_store(&self) -> Option<Arc<OpenStore>> {
        self.0.state.borrow().target.clone()
    }

    /// Makes this controller open the metadata stores in `hint`, which a metadata recovery has
    /// chosen. The other controllers find out when they query this controller.
    pub(crate) fn request_recovered_store(&self, hint: StoreHint) {
        self.0.requested_hint.send_replace(Some(hint));
    }

    /// Stops this controller from using metadata stores whose generation (sequence number) is below
    /// `lost_before`. The change is on disk before this returns.
    pub(crate) async fn abandon_stores(&self, lost_before: u32) {
        let mut states = self.0.state.subscribe();
        self.request_recovered_store(StoreHint { lost_before, ..self.store_hint() });
        states
            .wait_for(|it| it.hint.lost_before >= lost_before)
            .await
            .expect("this holds its sender");
    }

    /// Opens and closes metadata stores as mode switches and recoveries require. Returns only if
    /// the current store stops unexpectedly.
    pub(crate) async fn run(&self, peers: &Peers, publication: &Arc<MetadataPublisher>) {
        EventLoop::new(self, peers, publication).run().await;
    }
}

#[async_trait]
impl MetadataStore for StoreMultiplexer {
    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.0.leadership.subscribe()
    }

    async fn load(&self) -> Result<(Offset, ClusterImage), CommitError> {
        if self.0.stores.is_some() {
            // Wait until the other controllers have been asked which metadata store is current. A
            // recovery may have replaced this controller's store while it was down.
            let mut states = self.0.state.subscribe();
            timeout(PEER_QUERY_TIMEOUT, states.wait_for(|it| it.peers_queried)).await.ok();
        }
        let home = self.current_store();
        let led = home.quorum.store().leadership().borrow().epoch;
        // Do not load the old metadata store if a mode switch away from it is already committed.
        // Loading it would delay the new store's leader, which reads the old store to verify the
        // copied metadata.
        let latest =
            home.quorum.subscribe_mode_record().borrow().as_ref().map_or(0, |it| it.generation);
        if self.0.stores.is_some() && latest > self.store_hint().generation {
            let current = ControllerEpoch { generation: latest, term: 0 };
            return Err(CommitError::Fenced { ours: led, current });
        }
        let written = locks::lock(&home.written).take();
        let (offset, image) = match written {
            Some((epoch, offset, image)) if epoch == led => (offset, image),
            _ => home.quorum.store().load().await?,
        };
        let mode = image.mode.as_deref();
        if self.0.stores.is_some() && !self.store_hint().is_store_serving(mode) {
            let generation = mode.map_or(home.generation, |mode| mode.generation);
            let current = ControllerEpoch { generation, term: 0 };
            return Err(CommitError::Fenced { ours: led, current });
        }
        Ok((offset, image))
    }

    fn holds_lease(&self) -> bool {
        self.current_store().quorum.store().holds_lease()
    }

    fn conflict(&self) -> Option<StoreConflict> {
        self.current_store().quorum.store().conflict()
    }

    fn recent_images(&self) -> Vec<(Offset, ClusterImage)> {
        self.current_store().quorum.store().recent_images()
    }

    async fn commit(
        &self,
        epoch: ControllerEpoch,
        records: &[Record],
    ) -> Result<Offset, CommitError> {
        let home = self.current_store();
        home.quorum.store().commit(epoch, records).await
    }

    async fn commit_prepared(
        &self,
        epoch: ControllerEpoch,
        prepared: &Arc<metadata::PreparedCommit>,
    ) -> Result<Offset, CommitError> {
        let home = self.current_store();
        home.quorum.store().commit_prepared(epoch, prepared).await
    }
}

#[async_trait]
impl CoordinationBackend for StoreMultiplexer {
    fn store(&self) -> Arc<dyn MetadataStore> {
        Arc::new(self.clone())
    }

    async fn read_metadata(&self) -> Result<(Position, ClusterImage), StoreError> {
        let home = self.current_store();
        home.quorum.read_metadata().await
    }

    fn state(&self) -> QuorumState {
        self.current_store().quorum.state()
    }

    fn log_divergence(&self) -> Option<StoreConflict> {
        self.current_store().quorum.log_divergence()
    }

    async fn transfer_leadership(&self, to: Option<ControllerId>) -> Result<(), StoreError> {
        let home = self.current_store();
        home.quorum.transfer_leadership(to).await
    }

    async fn change_voters(&self, change: QuorumChange) -> Result<(), StoreError> {
        let home = self.current_store();
        home.quorum.change_voters(change).await
    }

    fn subscribe_mode_record(&self) -> watch::Receiver<Option<Arc<ModeRecord>>> {
        self.current_store().quorum.subscribe_mode_record()
    }

    fn broker_lease_znodes(&self) -> Vec<ZnodeLease> {
        self.current_store().quorum.broker_lease_znodes()
    }

    fn routes(&self) -> Routes {
        self.0
            .stores
            .as_ref()
            .map_or_else(|| self.current_store().quorum.routes(), |it| it.grpc_routes())
    }

    async fn close(&self) {
        if let Some(target) = self.target_store() {
            target.close().await;
        }
        self.current_store().close().await;
    }
}
