//! What the rest of the broker has of its membership in the cluster: the session's other ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, watch};

use super::{
    Controller, Controllers, Images, Intent, Lease, Received, Session, SessionOptions,
    StoreRejection, Update, Znodes,
};
use crate::clock::monotonic_ms;

/// Updates that may wait to be applied before the metadata stream is not read any further.
pub(super) const UPDATES_MAX: usize = 16;

#[derive(Clone)]
pub struct Membership {
    pub images: Images,
    pub controller: Controller,
    pub lease: Arc<Lease>,
    /// The epoch of this broker's registration; -1 before the first.
    pub broker_epoch: watch::Receiver<i64>,
    /// What the broker wants of the controller.
    pub intent: watch::Sender<Intent>,
    /// Becomes true once the controller lets the broker go.
    pub may_shutdown: watch::Receiver<bool>,
    pub znodes: Arc<Znodes>,
    pub rejection: StoreRejection,
}

impl Membership {
    /// Whether this broker has asked to be replaced everywhere.
    pub fn is_leaving(&self) -> bool {
        *self.intent.borrow() == Intent::ShutDown
    }

    /// The membership, the session that has to run for it, and every update of the metadata, in order.
    /// `lease_addresses`: where to reach ZooKeeper servers instead of where a lease says.
    pub fn new(
        options: SessionOptions,
        controllers: Controllers,
        lease_addresses: BTreeMap<String, String>,
        lease_security: metadata_zookeeper::Security,
        received: Received,
    ) -> (Self, Session, mpsc::Receiver<Update>) {
        let images = Images::default();
        let lease = Arc::new(Lease::default());
        let znodes = Arc::new(Znodes::new(lease_addresses, lease_security));
        let (active, active_controller) = watch::channel(None);
        let (broker_epoch, known_epoch) = watch::channel(-1);
        let (intent, wanted_intent) = watch::channel(Intent::StayFenced);
        let (shutdown, may_shutdown) = watch::channel(false);
        let (updates, received_updates) = mpsc::channel(UPDATES_MAX);
        let membership = Self {
            images: images.clone(),
            controller: Controller::new(
                options.cluster_id.clone(),
                &options.registration.build,
                active_controller,
                images.clone(),
            ),
            lease: lease.clone(),
            broker_epoch: known_epoch,
            intent,
            may_shutdown,
            znodes: znodes.clone(),
            rejection: StoreRejection::default(),
        };
        let session = Session {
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
        };
        (membership, session, received_updates)
    }

    /// The epoch of this broker's registration; -1 before the first.
    pub fn epoch(&self) -> i64 {
        *self.broker_epoch.borrow()
    }

    /// How long this broker's lease lasts if nobody renews it; zero when it has run out.
    pub fn lease_left(&self) -> Duration {
        let left_ms = self.lease.valid_until_ms() + 1 - monotonic_ms();
        Duration::from_millis(left_ms.max(0) as u64)
    }

    /// Whether the controllers still count on this broker, as far as it knows itself.
    pub fn is_in_touch(&self) -> bool {
        self.lease.is_valid(monotonic_ms()) && !self.lease.is_suspended()
    }
}
