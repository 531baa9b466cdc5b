//! The handles through which the rest of the broker uses its session with the controller.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};

use super::discovery::ControllerConnector;
use super::{
    ActiveControllerClient, ControllerAddresses, ControllerSession, ImagePublisher,
    LatestStoreConflict, Lease, MetadataUpdate, ReceivedMetadata, RequestedState, SessionOptions,
    ZnodeLeases,
};
use crate::clock::monotonic_ms;

/// How many updates may be queued for applying before the session stops reading the metadata
/// stream.
pub(super) const UPDATES_MAX: usize = 16;

#[derive(Clone)]
pub struct Membership {
    pub images: ImagePublisher,
    pub controller: ActiveControllerClient,
    pub controllers: ControllerConnector,
    pub lease: Arc<Lease>,
    /// The epoch of this broker's registration; -1 before the first.
    pub broker_epoch: watch::Receiver<i64>,
    /// The state that the broker requests in its heartbeats.
    pub intent: watch::Sender<RequestedState>,
    /// Becomes true once the controller approves the controlled shutdown.
    pub may_shutdown: watch::Receiver<bool>,
    pub znodes: Arc<ZnodeLeases>,
    pub rejection: LatestStoreConflict,
}

impl Membership {
    pub fn is_shutdown_requested(&self) -> bool {
        *self.intent.borrow() == RequestedState::ShutDown
    }

    /// Creates the membership handles. Also returns the controller session, which the caller must
    /// run, and a receiver of all metadata updates in order. `lease_addresses` overrides the
    /// addresses of the ZooKeeper servers on which the broker holds its ephemeral znode.
    pub fn new(
        options: SessionOptions,
        controllers: ControllerAddresses,
        lease_addresses: BTreeMap<String, String>,
        lease_security: metadata_zookeeper::Security,
        received: ReceivedMetadata,
    ) -> (Self, ControllerSession, mpsc::Receiver<MetadataUpdate>) {
        let images = ImagePublisher::default();
        let lease = Arc::new(Lease::default());
        let znodes = Arc::new(ZnodeLeases::new(lease_addresses, lease_security));
        let (active, active_controller) = watch::channel(None);
        let (broker_epoch, known_epoch) = watch::channel(-1);
        let (intent, wanted_intent) = watch::channel(RequestedState::StayFenced);
        let (shutdown, may_shutdown) = watch::channel(false);
        let (updates, received_updates) = mpsc::channel(UPDATES_MAX);
        let membership = Self {
            images: images.clone(),
            controller: ActiveControllerClient::new(
                options.cluster_id.clone(),
                &options.registration.build,
                active_controller,
                images.clone(),
            ),
            controllers: ControllerConnector::new(controllers.clone(), options.credentials.clone()),
            lease: lease.clone(),
            broker_epoch: known_epoch,
            intent,
            may_shutdown,
            znodes: znodes.clone(),
            rejection: LatestStoreConflict::default(),
        };
        let session = ControllerSession {
            options,
            controllers,
            images,
            received,
            rejection: membership.rejection.clone(),
            lease,
            znodes,
            intent: wanted_intent,
            active,
            broker_epoch,
            updates,
            may_shutdown: shutdown,
            last_heard_ms: 0,
        };
        (membership, session, received_updates)
    }

    /// The epoch of this broker's registration; -1 before the first.
    pub fn current_broker_epoch(&self) -> i64 {
        *self.broker_epoch.borrow()
    }

    /// The time until this broker's lease expires unless it is renewed; zero if it has expired.
    pub fn lease_time_left(&self) -> Duration {
        let left_ms = self.lease.valid_until_ms() + 1 - monotonic_ms();
        Duration::from_millis(left_ms.max(0) as u64)
    }

    /// Whether this broker's lease is valid and not suspended.
    pub fn has_active_lease(&self) -> bool {
        self.lease.is_valid(monotonic_ms()) && !self.lease.is_suspended()
    }
}
