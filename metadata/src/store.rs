//! The narrow waist: the one thing that ZooKeeper and raft must both be able to do.

use async_trait::async_trait;
use tokio::sync::watch;

use crate::identity::Conflict;
use crate::{ClusterImage, CommitError, ControllerEpoch, ControllerId, Offset, Record};

/// What a store knows of the election. `leader` is `None` while there is none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    pub epoch: ControllerEpoch,
    pub leader: Option<ControllerId>,
}

/// Durable, fenced storage of cluster metadata, with leader election.
///
/// The contract, checked by [`crate::contract`] on every store:
/// - At most one controller leads in an epoch, and epochs only rise.
/// - `commit` is all or nothing, and durable before it returns.
/// - A commit under an epoch that is no longer the newest changes nothing and is `Fenced`, whoever
///   sends it: also the same controller, elected again since.
/// - `load`, called by the leader of the newest epoch, sees every commit that ever succeeded. One
///   whose outcome was `Unavailable` is either seen by every later `load` or by none.
#[async_trait]
pub trait MetadataStore: Send + Sync {
    /// The current leadership. Changes when an election ends and when a leader is lost.
    fn leadership(&self) -> watch::Receiver<Leadership>;

    /// The committed state. Called by a controller that has just been elected.
    async fn load(&self) -> Result<(Offset, ClusterImage), CommitError>;

    /// Images that were committed lately, oldest first, as far as this store has seen them come. With them
    /// a new leader tells a broker only what it missed.
    fn recent(&self) -> Vec<(Offset, ClusterImage)> {
        Vec::new()
    }

    /// A reason not to serve that the store found itself, when it was last opened or loaded.
    fn conflict(&self) -> Option<Conflict> {
        None
    }

    /// Makes `records` durable, all or nothing, iff `epoch` is still the newest. A batch is at most
    /// [`crate::BATCH_BYTES_MAX`] encoded.
    async fn commit(
        &self,
        epoch: ControllerEpoch,
        records: &[Record],
    ) -> Result<Offset, CommitError>;
}
