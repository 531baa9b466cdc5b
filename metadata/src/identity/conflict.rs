//! Why a metadata store is rejected, and what the operator can do.

use serde::{Deserialize, Serialize};

/// How a metadata store conflicts with the metadata that servers saw earlier. The variants are
/// serialized by index, so add new ones only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConflictKind {
    Empty,
    Foreign,
    Older,
    Forked,
    Edited,
    /// The server was restored from a backup, but the store was not, or from another backup.
    Restored,
}

/// The error for a metadata store that contradicts the metadata that a server saw earlier, for
/// example because the store was wiped or restored from a backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("metadata store rejected as {}: {detail}; {}", kind.name(), kind.remedy())]
pub struct StoreConflict {
    pub kind: ConflictKind,
    /// The evidence of the conflict, for the error message.
    pub detail: String,
}

impl ConflictKind {
    pub fn with_detail(self, detail: impl Into<String>) -> StoreConflict {
        StoreConflict { kind: self, detail: detail.into() }
    }

    /// Whether the metadata store is empty or belongs to another cluster than the server does. In
    /// that case either the store or the server may be misconfigured.
    pub fn is_unrelated(self) -> bool {
        matches!(self, Self::Empty | Self::Foreign | Self::Restored)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::Foreign | Self::Restored => "foreign",
            Self::Older => "outdated",
            Self::Forked => "forked",
            Self::Edited => "edited",
        }
    }

    fn remedy(self) -> &'static str {
        match self {
            Self::Empty | Self::Foreign => {
                "check the servers' data directories and, in ZooKeeper mode, the address and chroot in \
                 zookeeper.connect, or run \
                 `janus mode recover` if the store is lost"
            }
            Self::Older | Self::Forked => {
                "put the newest data of the store back, or run `janus mode recover`"
            }
            Self::Restored => {
                "a restore needs an empty store, and the same backup on every machine; if the \
                 cluster still runs, keep its store, empty this server's directories, and follow \
                 \"Replacing a machine\" in docs/operations/changing-a-cluster.md"
            }
            Self::Edited => "undo the change, or run `janus mode recover`",
        }
    }
}
