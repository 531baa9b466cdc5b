//! A commit to a store: under which epoch it is made, where it stands, and why it may fail.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Position of a committed batch: a raft index, a counter kept in ZooKeeper. Opaque, increasing
/// under one [`ControllerEpoch`].
pub type Offset = u64;

/// The reign of one active controller. Only the newest may commit. `generation` rises with a change of mode, so
/// that a raft term of 1 still outranks a ZooKeeper controller epoch of 57.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ControllerEpoch {
    pub generation: u32,
    pub term: u64,
}

impl fmt::Display for ControllerEpoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.generation, self.term)
    }
}

/// One committed state of the metadata. A copy keeps the position up to which it has followed its source: it
/// survives a new leader of the copy, which must not take anything older.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    pub epoch: ControllerEpoch,
    pub offset: Offset,
}

/// Why a commit failed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum CommitError {
    /// Another epoch has begun. Step down; do not retry.
    #[error("fenced: epoch {ours} is behind {current}")]
    Fenced { ours: ControllerEpoch, current: ControllerEpoch },
    /// These records are more than the store can ever take, and nothing has changed. Refuse the command that led
    /// to them, and go on.
    #[error("rejected: {0}")]
    Refused(String),
    /// The outcome is unknown. Step down, and load before serving again.
    #[error("store unavailable: {0}")]
    Unavailable(String),
}
