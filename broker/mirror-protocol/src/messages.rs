//! The requests and responses. The order of variants and fields is part of the wire format.

use std::collections::BTreeMap;
use std::sync::Arc;

use kafka::{Chunks, ErrorCode};
use metadata::control::MirrorChange;
use metadata::{Mirror, MirrorSource, Uuid};
use serde::{Deserialize, Serialize};

use crate::BatchIdentity;

/// The value of [`Probe::batch_at`] that asks for the last batch of the log.
pub const LAST_BATCH: i64 = -1;
/// The mirrored end offset of a promoted log if only its tier has that place, and does not show it.
pub const IN_TIER: i64 = -1;
/// How many open transactions an [`Inspection`] lists.
pub const OPEN_TRANSACTIONS_MAX: usize = 100;

/// The lists and `Inspect` need Describe on the cluster, and the others need Alter.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum MirrorRequest {
    /// With `is_current`, the broker first catches up with the active controller.
    List {
        is_current: bool,
    },
    Create(Vec<NewTopic>),
    Change(Vec<MirrorChange>),
    /// This and the following requests go to the partitions' leader.
    Inspect(Vec<Probe>),
    Append(Vec<Append>),
    Truncate(Truncation),
    /// Like `Create`, with a replication factor instead of the cluster's default.
    CreateReplicated(NewTopic, i16),
    /// The topics that the mirror with this name has promoted, and that were deleted or taken over
    /// since.
    ListFormer(Arc<str>),
}

/// The lists have one entry for each entry of the request, in its order.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum MirrorResponse {
    Failed(Failure),
    Listed(Vec<Mirror>),
    /// The response to the requests that create, change or truncate.
    Changed(Vec<Outcome<()>>),
    Inspected(Vec<Outcome<Inspection>>),
    Appended(Vec<Outcome<LogPosition>>),
}

pub type Outcome<T> = Result<T, Failure>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    code: i16,
    pub message: String,
}

impl Failure {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code: code.code(), message: message.into() }
    }

    pub fn code(&self) -> ErrorCode {
        self.code.into()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewTopic {
    pub topic: Arc<str>,
    pub partitions: i32,
    pub configs: BTreeMap<String, String>,
    /// The name of the mirror.
    pub name: Arc<str>,
    pub source: MirrorSource,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PartitionId {
    pub topic_id: Uuid,
    pub index: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe {
    pub partition: PartitionId,
    /// Asks for the batch that contains or follows this offset, or for [`LAST_BATCH`].
    pub batch_at: Option<i64>,
}

/// Appends batches, if the log still has this leader epoch and this end offset. So a retry or a
/// second copier writes nothing twice.
///
/// If the source has deleted the offsets that would continue the log, the leader restarts the log
/// after them in a new leader epoch, and the append fails with `FENCED_LEADER_EPOCH`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Append {
    pub partition: PartitionId,
    pub leader_epoch: i32,
    pub log_end_offset: i64,
    /// The leader deletes the records below it, once the metadata has the offset. The position in the
    /// response says whether it has.
    pub source_start_offset: i64,
    /// Whole batches, or none.
    #[serde(skip)]
    pub records: Chunks,
}

/// Truncates the log of a stopped topic to `offset`, if it still has this leader epoch. Every
/// replica keeps the removed records as a stray.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Truncation {
    pub partition: PartitionId,
    pub leader_epoch: i32,
    pub offset: i64,
}

/// Who may write to a partition, according to its leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    Copier,
    /// The topic is stopped, or its promotion has not been completed in this partition.
    Nobody,
    Clients,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPosition {
    pub leader_epoch: i32,
    pub access: Access,
    pub log_start_offset: i64,
    pub last_stable_offset: i64,
    pub high_watermark: i64,
    pub log_end_offset: i64,
    /// Where the source's batches end: the log end offset, until the topic is promoted.
    pub mirrored_end_offset: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    pub position: LogPosition,
    /// `None` if no batch was asked for, or if the log has none at or after that offset.
    pub batch: Option<BatchIdentity>,
    /// The first offset and the producer id of the oldest open transactions.
    pub open_transactions: Vec<(i64, i64)>,
    /// Whether no clean election can bring back records that this leader lacks.
    pub is_end_final: bool,
}
