//! The latest committed metadata image, and ways to wait for a newer one.

use std::sync::{Arc, Mutex, MutexGuard};

use metadata::identity::SeenMetadata;
use metadata::{Broker, BrokerId, ClusterImage, ControllerEpoch, Offset, Position};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use util::locks;

use super::deaths::{FENCING_TIMEOUT, SuspectedAndFencedBrokers};

/// A metadata image with its position: the controller epoch and offset, compared in that order.
#[derive(Clone, Debug, Default)]
pub struct PositionedImage {
    pub image: Arc<ClusterImage>,
    pub epoch: ControllerEpoch,
    pub offset: Offset,
}

impl PositionedImage {
    pub(super) fn to_seen_metadata(&self) -> SeenMetadata {
        SeenMetadata::of(Position { epoch: self.epoch, offset: self.offset }, &self.image)
    }

    pub fn position(&self) -> (ControllerEpoch, Offset) {
        (self.epoch, self.offset)
    }

    pub fn id(&self) -> super::received::ImageId {
        (self.position(), self.image.fingerprint.value())
    }
}

/// The shared handle through which applied images are published to the rest of the broker.
#[derive(Clone, Debug)]
pub struct ImagePublisher {
    newest: Arc<arc_swap::ArcSwap<PositionedImage>>,
    changed: watch::Sender<(ControllerEpoch, Offset)>,
    deaths: Arc<Mutex<SuspectedAndFencedBrokers>>,
}

impl Default for ImagePublisher {
    fn default() -> Self {
        let changed = watch::Sender::new((ControllerEpoch::default(), 0));
        Self { newest: Arc::default(), changed, deaths: Arc::default() }
    }
}

impl ImagePublisher {
    /// The current image. Load it once per request to get a consistent view.
    pub fn load(&self) -> Arc<ClusterImage> {
        self.newest.load().image.clone()
    }

    pub fn load_with_position(&self) -> Arc<PositionedImage> {
        self.newest.load_full()
    }

    pub fn publish(&self, published: PositionedImage) {
        let position = published.position();
        self.broker_failures().on_image_change(&self.load(), &published.image, Instant::now());
        self.newest.store(Arc::new(published));
        self.changed.send_replace(position);
    }

    pub fn has_no_image(&self) -> bool {
        self.newest.load().epoch == ControllerEpoch::default()
    }

    pub async fn wait_for_first(&self) {
        let none = PositionedImage::default().position();
        // Ignore the result: `self` owns the watch sender, so the channel cannot close.
        self.changed.subscribe().wait_for(|position| *position != none).await.ok();
    }

    /// A receiver that is notified whenever an image is published.
    pub fn changes(&self) -> watch::Receiver<(ControllerEpoch, Offset)> {
        self.changed.subscribe()
    }

    /// Marks broker `id` as possibly dead, because a connection to it broke. The controller may be
    /// about to fence it.
    pub fn suspect_broker(&self, id: BrokerId) {
        self.broker_failures().suspect(id, &self.load(), Instant::now());
    }

    /// Records that the broker has connected or reconnected, so responses no longer wait for it to
    /// be fenced.
    pub fn on_broker_connected(&self, id: BrokerId) {
        self.broker_failures().on_connected(id);
    }

    pub fn on_inbound_opened(&self, id: BrokerId) {
        self.broker_failures().on_inbound_opened(id);
    }

    pub fn on_inbound_closed(&self, id: BrokerId) {
        self.broker_failures().on_inbound_closed(id, &self.load(), Instant::now());
    }

    /// Returns the metadata image for responses that name partition leaders. If a broker is
    /// suspected to be dead, it first waits briefly for the controller to fence that broker.
    pub async fn load_after_pending_fencing(&self) -> Arc<ClusterImage> {
        let mut changed = self.changed.subscribe();
        // One suspicion may follow another, but the requests behind this one wait too.
        let limit = Instant::now() + FENCING_TIMEOUT;
        loop {
            changed.mark_unchanged();
            let image = self.load();
            let until = self.broker_failures().fencing_deadline(&image, Instant::now());
            let Some(until) = until.filter(|_| Instant::now() < limit) else { return image };
            // Wait for a newer metadata image or the deadline. The watch channel cannot close,
            // because `self` owns its sender.
            timeout_at(until.min(limit), changed.changed()).await.ok();
        }
    }

    /// Whether Metadata responses list this broker: it is unfenced, or was fenced very recently.
    pub fn is_listed_in_metadata_responses(&self, broker: &Broker) -> bool {
        !broker.fenced
            || self.broker_failures().is_recently_fenced(broker.id, broker.epoch, Instant::now())
    }

    fn broker_failures(&self) -> MutexGuard<'_, SuspectedAndFencedBrokers> {
        locks::lock(&self.deaths)
    }

    /// Waits until the published image includes the commit at this epoch and offset.
    pub async fn wait_for(&self, epoch: ControllerEpoch, offset: Offset) {
        let mut changed = self.changed.subscribe();
        // Ignore the result: `self` owns the watch sender, so the channel cannot close.
        changed.wait_for(|position| *position >= (epoch, offset)).await.ok();
    }
}
