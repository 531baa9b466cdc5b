//! The epoch, position and errors of a commit to a metadata store.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The position of a committed batch: a raft log index, or a counter kept in ZooKeeper. It is
/// opaque, and increases within one [`ControllerEpoch`].
pub type Offset = u64;

/// The epoch of an active controller: the pair (`generation`, `term`). Only the newest epoch may
/// commit. `generation` increases with every switch between ZooKeeper and raft, so epochs keep
/// increasing even if the new store starts at a lower term.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ControllerEpoch {
    pub generation: u32,
    pub term: u64,
}

impl From<ControllerEpoch> for recorder::Epoch {
    fn from(ControllerEpoch { generation, term }: ControllerEpoch) -> Self {
        Self { generation, term }
    }
}

impl fmt::Display for ControllerEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.generation, self.term)
    }
}

/// A controller epoch and offset, which identify one committed state of the metadata. During a mode
/// switch, the target store persists the position that it has copied up to, so that it never
/// accepts older metadata after a leader change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    pub epoch: ControllerEpoch,
    pub offset: Offset,
}

/// Why a commit failed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum CommitError {
    /// A newer epoch has begun. The controller must resign, and must not retry.
    #[error("fenced: epoch {ours} is behind {current}")]
    Fenced { ours: ControllerEpoch, current: ControllerEpoch },
    /// The store cannot accept these records, for example because they are too large, and nothing
    /// was written. The controller rejects the command that produced them, and continues.
    #[error("rejected: {0}")]
    Refused(String),
    /// The outcome is unknown. The controller must resign, and reload the metadata before it serves
    /// again.
    #[error("store unavailable: {0}")]
    Unavailable(String),
}
