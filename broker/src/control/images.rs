//! The latest committed metadata image, and ways to wait for a newer one.

use std::sync::{Arc, Mutex, MutexGuard};

use metadata::identity::Mark;
use metadata::{Broker, BrokerId, ClusterImage, ControllerEpoch, Offset, Position};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::deaths::Deaths;

/// A metadata image with its position: the controller epoch and offset, compared in that order.
#[derive(Clone, Debug, Default)]
pub struct Published {
    pub image: Arc<ClusterImage>,
    pub epoch: ControllerEpoch,
    pub offset: Offset,
}

impl Published {
    pub(super) fn mark(&self) -> Mark {
        Mark::of(Position { epoch: self.epoch, offset: self.offset }, &self.image)
    }

    pub fn position(&self) -> (ControllerEpoch, Offset) {
        (self.epoch, self.offset)
    }
}

/// The shared handle through which applied images are published to the rest of the broker.
#[derive(Clone, Debug)]
pub struct Images {
    newest: Arc<arc_swap::ArcSwap<Published>>,
    changed: watch::Sender<(ControllerEpoch, Offset)>,
    deaths: Arc<Mutex<Deaths>>,
}

impl Default for Images {
    fn default() -> Self {
        let changed = watch::Sender::new((ControllerEpoch::default(), 0));
        Self { newest: Arc::default(), changed, deaths: Arc::default() }
    }
}

impl Images {
    /// The current image. Load it once per request to get a consistent view.
    pub fn load(&self) -> Arc<ClusterImage> {
        self.newest.load().image.clone()
    }

    pub fn published(&self) -> Arc<Published> {
        self.newest.load_full()
    }

    pub fn publish(&self, published: Published) {
        let position = published.position();
        self.deaths().on_image_change(&self.load(), &published.image, Instant::now());
        self.newest.store(Arc::new(published));
        self.changed.send_replace(position);
    }

    /// Whether no image has been applied yet.
    pub fn is_empty(&self) -> bool {
        self.newest.load().epoch == ControllerEpoch::default()
    }

    /// Waits until the first image has been published.
    pub async fn first(&self) {
        let none = Published::default().position();
        // Ignore the result: `self` owns the watch sender, so the channel cannot close.
        self.changed.subscribe().wait_for(|position| *position != none).await.ok();
    }

    /// A receiver that is notified whenever an image is published.
    pub fn changes(&self) -> watch::Receiver<(ControllerEpoch, Offset)> {
        self.changed.subscribe()
    }

    /// Marks broker `id` as possibly dead, because a connection to it broke. The controller may be
    /// about to fence it.
    pub fn suspect(&self, id: BrokerId) {
        self.deaths().suspect(id, &self.load(), Instant::now());
    }

    /// Records that the broker has connected or reconnected, so responses no longer wait for it to
    /// be fenced.
    pub fn connected(&self, id: BrokerId) {
        self.deaths().connected(id);
    }

    /// Returns the metadata image for responses that name partition leaders. If a broker is
    /// suspected to be dead, it first waits briefly for the controller to fence that broker.
    pub async fn settled(&self) -> Arc<ClusterImage> {
        let mut changed = self.changed.subscribe();
        loop {
            changed.mark_unchanged();
            let image = self.load();
            let until = self.deaths().wait_until(&image, Instant::now());
            let Some(until) = until else { return image };
            // Wait for a newer metadata image or the deadline. The watch channel cannot close,
            // because `self` owns its sender.
            timeout_at(until, changed.changed()).await.ok();
        }
    }

    /// Whether Metadata responses list this broker: it is unfenced, or was fenced very recently.
    pub fn is_listed(&self, broker: &Broker) -> bool {
        !broker.fenced || self.deaths().is_recent(broker.id, broker.epoch, Instant::now())
    }

    fn deaths(&self) -> MutexGuard<'_, Deaths> {
        locks::lock(&self.deaths)
    }

    /// Waits until the published image includes the commit at this epoch and offset.
    pub async fn wait_for(&self, epoch: ControllerEpoch, offset: Offset) {
        let mut changed = self.changed.subscribe();
        // Ignore the result: `self` owns the watch sender, so the channel cannot close.
        changed.wait_for(|position| *position >= (epoch, offset)).await.ok();
    }
}
