//! Mirrored topics: topics that hold another cluster's batches at that cluster's offsets.
//!
//! A [`Mirror`] belongs to its topic as the configuration does. It is written before the
//! [`crate::Topic`], so the topic is never writable by accident, and is removed with it. A promoted one
//! is then kept as a former mirror, so that its copier does not bring the topic back.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// Starts the name of the mirror through which a topic is restored from a backup.
pub const RESTORE_PREFIX: &str = "restore-";

/// Says that a topic is, or once was, a copy of a topic in another cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mirror {
    pub topic: Arc<str>,
    pub topic_id: Uuid,
    /// The name of the mirror, which all topics of one copier share.
    pub name: Arc<str>,
    pub source: MirrorSource,
    pub state: MirrorState,
}

/// The name of a mirror, and of one of its topics in this cluster.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MirroredName {
    pub mirror: Arc<str>,
    pub topic: Arc<str>,
}

/// The topic that a mirrored topic is a copy of.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorSource {
    pub cluster_id: Arc<str>,
    pub topic: Arc<str>,
    pub topic_id: Uuid,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorState {
    /// Only the copier writes to the topic.
    Following,
    /// Nothing writes to the topic, because it may hold the last copy of some records.
    Stopped(StopReason),
    /// Clients write to the topic. In its first `partitions` partitions, the batches with a leader
    /// epoch below `leader_epoch` are the source's.
    Promoted { leader_epoch: i32, partitions: i32 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopReason {
    Diverged,
    Stale,
    Replaced,
    Unreadable,
    Unverified,
}

impl Mirror {
    pub fn mirrored_name(&self) -> MirroredName {
        MirroredName { mirror: self.name.clone(), topic: self.topic.clone() }
    }

    /// Whether the source is a backup. The name then ends with 12 digits of a hash of its contents.
    pub fn is_restore(&self) -> bool {
        let is_hash = |it: &str| it.len() == 12 && it.bytes().all(|it| it.is_ascii_hexdigit());
        self.name.strip_prefix(RESTORE_PREFIX).is_some_and(is_hash)
    }
}

impl fmt::Display for MirroredName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.mirror, self.topic)
    }
}

impl MirrorState {
    pub fn is_promoted(self) -> bool {
        matches!(self, Self::Promoted { .. })
    }

    /// Whether the topic still has a source topic to follow: it is neither promoted nor `replaced`.
    pub fn has_source(self) -> bool {
        !self.is_promoted() && self != Self::Stopped(StopReason::Replaced)
    }

    /// The leader epoch from which clients write to a partition that was mirrored.
    pub fn promotion_epoch(self, partition: i32) -> Option<i32> {
        match self {
            Self::Promoted { leader_epoch, partitions } if partition < partitions => {
                Some(leader_epoch)
            }
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Following => "following",
            Self::Stopped(_) => "stopped",
            Self::Promoted { .. } => "promoted",
        }
    }
}

impl fmt::Display for MirrorState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stopped(reason) => write!(f, "stopped ({})", reason.name()),
            other => f.write_str(other.name()),
        }
    }
}

impl StopReason {
    pub fn name(self) -> &'static str {
        match self {
            Self::Diverged => "diverged",
            Self::Stale => "stale",
            Self::Replaced => "replaced",
            Self::Unreadable => "unreadable",
            Self::Unverified => "unverified",
        }
    }

    /// What has happened, as a clause.
    pub fn explanation(self) -> &'static str {
        match self {
            Self::Diverged => "the source no longer has the last copied records",
            Self::Stale => "the source may have removed tombstones that were not copied",
            Self::Replaced => "the source topic was deleted or recreated",
            Self::Unreadable => "the source has a batch that cannot be copied",
            Self::Unverified => "its records have not been compared with the source",
        }
    }
}
