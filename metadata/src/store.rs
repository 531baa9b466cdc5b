//! The trait that the ZooKeeper store and the raft store both implement.

use async_trait::async_trait;
use tokio::sync::watch;

use crate::identity::StoreConflict;
use crate::{ClusterImage, CommitError, ControllerEpoch, ControllerId, Offset, Record};

/// A store's view of the controller election. `leader` is `None` while there is no leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub epoch: ControllerEpoch,
    pub leader: Option<ControllerId>,
}

/// Durable, fenced storage of cluster metadata, with leader election.
///
/// The contract, checked by [`crate::contract`] on every store:
/// - At most one controller leads in an epoch, and epochs only increase.
/// - `commit` is atomic, and durable before it returns.
/// - A commit under an epoch that is no longer the newest changes nothing and returns `Fenced`,
///   even if the same controller has been re-elected since.
/// - `load`, called by the leader of the newest epoch, sees every commit that ever succeeded. A
///   commit that returned `Unavailable` is seen either by every later `load` or by none.
#[async_trait]
pub trait MetadataStore: Send + Sync {
    /// The current leadership. Changes when an election ends and when a leader is lost.
    fn leadership(&self) -> watch::Receiver<Leadership>;

    /// Whether the lease of the leader that [`Self::leadership`] names holds at this instant, if
    /// that is this controller. A process that resumes from a pause may run before the leadership
    /// is updated.
    fn holds_lease(&self) -> bool {
        true
    }

    /// The committed state. Called by a controller that has just been elected.
    async fn load(&self) -> Result<(Offset, ClusterImage), CommitError>;

    /// The recently committed images that this store instance has seen, oldest first. A new active
    /// controller uses them to send a broker only the changes that it missed.
    fn recent_images(&self) -> Vec<(Offset, ClusterImage)> {
        Vec::new()
    }

    /// Returns why this store must not be used, or `None` if it may be. The last open or load may
    /// have found that the store contradicts metadata seen earlier, for example because it was
    /// wiped.
    fn conflict(&self) -> Option<StoreConflict> {
        None
    }

    /// Atomically makes `records` durable, if and only if `epoch` is still the newest. A batch is
    /// at most [`crate::BATCH_BYTES_MAX`] bytes when encoded.
    async fn commit(
        &self,
        epoch: ControllerEpoch,
        records: &[Record],
    ) -> Result<Offset, CommitError>;
}
