//! The trait that the ZooKeeper store and the raft store both implement.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use tokio::sync::watch;

use crate::identity::StoreConflict;
use crate::{
    ClusterImage, CommitError, ControllerEpoch, ControllerId, Fingerprint, Offset, Position,
    Record, codec,
};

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

    /// Like [`Self::commit`], but the store may reuse the controller's work.
    async fn commit_prepared(
        &self,
        epoch: ControllerEpoch,
        prepared: &Arc<PreparedCommit>,
    ) -> Result<Offset, CommitError> {
        self.commit(epoch, &prepared.records).await
    }
}

/// The records of one commit, which the active controller has already encoded and applied.
#[derive(Debug)]
pub struct PreparedCommit {
    pub records: Vec<Record>,
    pub encoded: Bytes,
    /// The image that results from the records.
    pub image: Arc<ClusterImage>,
    /// Identifies the image that they were applied to.
    before: (Fingerprint, Option<Position>),
}

impl PreparedCommit {
    pub fn new(before: &ClusterImage, records: Vec<Record>, image: ClusterImage) -> Self {
        let encoded = codec::encode_records(&records).into();
        Self {
            records,
            encoded,
            image: Arc::new(image),
            before: (before.fingerprint, before.copied),
        }
    }

    /// Whether [`Self::image`] is the result of applying the batch `encoded` to `image`.
    pub fn is_result_of(&self, image: &ClusterImage, encoded: &[u8]) -> bool {
        self.before == (image.fingerprint, image.copied) && self.encoded == encoded
    }
}
