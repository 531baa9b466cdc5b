//! Why a metadata store is rejected, and what the operator can do.

use serde::{Deserialize, Serialize};

/// How a metadata store differs from the metadata that servers saw earlier. The variants are stored
/// by position, so add new ones only at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConflictKind {
    Empty,
    Foreign,
    Older,
    Forked,
    Edited,
}

/// The reason why a store must not serve.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("metadata store rejected as {}: {detail}; {}", kind.name(), kind.remedy())]
pub struct Conflict {
    pub kind: ConflictKind,
    /// The evidence of the conflict, for the error message.
    pub detail: String,
}

impl ConflictKind {
    pub fn because(self, detail: impl Into<String>) -> Conflict {
        Conflict { kind: self, detail: detail.into() }
    }

    /// Whether the store and the server's metadata have no common origin. Either may then be the
    /// misconfigured one.
    pub fn is_unrelated(self) -> bool {
        matches!(self, Self::Empty | Self::Foreign)
    }

    fn name(self) -> &'static str {
        match self {
            Self::Empty => "empty",
            Self::Foreign => "foreign",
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
            Self::Edited => "undo the change, or run `janus mode recover`",
        }
    }
}
