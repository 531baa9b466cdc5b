//! Tiered storage: which records of a partition are in the object store, and which cluster may
//! write there.
//!
//! A [`Tier`] is the commit record of the objects. So a failover and DeleteRecords never wait for the
//! bucket, and an object that no committed manifest names does not count.

use std::fmt;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The topic setting that makes the leaders create tiers.
pub const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";

/// The records of one partition that are in the bucket. They are committed history: an offset below
/// `end_offset` never gets another record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tier {
    /// Random. It names the tier's keys, so a topic that is created again shares none of them.
    pub id: Uuid,
    pub topic_id: Uuid,
    pub partition: i32,
    pub state: TierState,
    /// The partition's log start offset, unless the tier is empty and the log starts later.
    pub start_offset: i64,
    pub end_offset: i64,
    /// `None` until a tier that only a log or an operator has named is verified.
    pub manifest: Option<ManifestSummary>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TierState {
    Active,
    /// The bucket may have a newer manifest than this record. The partition serves no client until
    /// its leader has committed that one.
    Unverified {
        /// The last unclean election before the record came into doubt, or -1. It may have given up
        /// the records of an earlier manifest that was never committed.
        unclean_epoch: i32,
    },
    /// The partition has continued without these records. They stay until an operator decides.
    Stray,
    /// The objects are to be deleted, and then this record.
    Deleted,
}

/// Identifies a tier, together with its partition. Ordered by partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TierName {
    pub topic_id: Uuid,
    pub partition: i32,
    pub id: Uuid,
}

/// Names a manifest of a tier. Later manifests are greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ManifestId {
    pub leader_epoch: i32,
    pub sequence: u64,
    /// Random, so that no write replaces another.
    pub nonce: u32,
}

/// What a leader must know of a manifest to decide that nothing is due, without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestSummary {
    pub id: ManifestId,
    pub start_offset: i64,
    pub end_offset: i64,
    pub size_bytes: u64,
    /// The largest timestamp of a record, or -1.
    pub max_timestamp: i64,
    /// The time of the last upload, or else of the tier's creation.
    pub uploaded_ms: i64,
    pub oldest: Option<OldestObject>,
    /// `None` if the manifest is empty, or ends in a gap.
    pub last_batch: Option<LastBatch>,
}

/// The object that retention deletes next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OldestObject {
    /// The time from which its age counts.
    pub newest_ms: i64,
    pub size_bytes: u64,
}

/// Identifies the batch at the end of a tier, which a leader's log must have too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastBatch {
    pub leader_epoch: i32,
    pub crc: u32,
}

/// The tokens by which this cluster recognizes its bucket. They change every minute, so a copy of
/// the cluster soon has others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketTokens {
    pub token: Uuid,
    /// The bucket has this one until a broker has written `token` there.
    pub previous: Option<Uuid>,
}

impl Tier {
    /// The record of a tier of which only the id is known.
    pub fn unverified((topic_id, partition): (Uuid, i32), id: Uuid) -> Self {
        let state = TierState::Unverified { unclean_epoch: -1 };
        Self { id, topic_id, partition, state, start_offset: 0, end_offset: 0, manifest: None }
    }

    pub fn name(&self) -> TierName {
        TierName { topic_id: self.topic_id, partition: self.partition, id: self.id }
    }

    /// Whether the partition's log continues this tier.
    pub fn is_attached(&self) -> bool {
        matches!(self.state, TierState::Active | TierState::Unverified { .. })
    }

    pub fn is_empty(&self) -> bool {
        self.start_offset >= self.end_offset
    }

    /// Whether the leader of `leader_epoch` may rely on this record. A verification also raises the
    /// partition's leader epoch to that of its manifest, and a failover can fall between the two.
    pub fn is_verified_in(&self, leader_epoch: i32) -> bool {
        self.state == TierState::Active
            && self.manifest.is_some_and(|it| it.id.leader_epoch <= leader_epoch)
    }

    pub fn last_batch(&self) -> Option<LastBatch> {
        self.manifest.filter(|_| !self.is_empty())?.last_batch
    }

    /// The record after the deletion of all offsets below `offset`.
    pub(crate) fn without_offsets_below(&self, offset: i64) -> Self {
        let (start_offset, end_offset) =
            (self.start_offset.max(offset), self.end_offset.max(offset));
        Self { start_offset, end_offset, ..self.clone() }
    }
}

impl TierState {
    pub fn name(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Unverified { .. } => "unverified",
            Self::Stray => "stray",
            Self::Deleted => "deleted",
        }
    }
}

impl fmt::Display for TierState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl BucketTokens {
    pub fn contains(&self, token: Uuid) -> bool {
        self.token == token || self.previous == Some(token)
    }
}
