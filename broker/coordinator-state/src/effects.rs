//! The output of a coordinator state machine: replies to send, batches to append, and background
//! work for the broker to run.

use std::convert::Infallible;

use bytes::Bytes;

/// Identifies a request until its reply is sent. The caller chooses it, and never reuses it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplyToken(pub u64);

/// Identifies an append to the coordinator's internal topic until its result is known. The
/// coordinator assigns the id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteId(pub u64);

/// The actions that the broker must carry out after a coordinator has handled an event.
#[derive(Debug, PartialEq)]
pub struct Effects<R, C = Infallible> {
    pub replies: Vec<(ReplyToken, R)>,
    /// Batches to append, in this order.
    pub writes: Vec<BatchWrite>,
    pub calls: Vec<C>,
    pub trim: Option<Trim>,
}

/// The steps with which a coordinator deletes the start of a log that is not compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trim {
    /// The writes of these effects contain the coordinator's whole state.
    Prepare,
    /// Those writes are replicated. The broker syncs them, and deletes all earlier records.
    Commit,
}

impl<R, C> Default for Effects<R, C> {
    fn default() -> Self {
        Self { replies: Vec::new(), writes: Vec::new(), calls: Vec::new(), trim: None }
    }
}

/// One record batch to append to the coordinator's partition of its internal topic.
#[derive(Clone, Debug, PartialEq)]
pub struct BatchWrite {
    /// Identifies this write when [`crate::CoordinatorShard::on_write_completed`] reports its
    /// result.
    pub id: WriteId,
    pub batch: BatchKind,
    /// The records of the batch, in order. Empty only if the batch is a transaction marker.
    pub records: Vec<Record>,
}

/// Whether a batch that a coordinator appends has plain records, transactional records or a
/// transaction marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchKind {
    Plain,
    /// Records within a producer's transaction.
    Transactional {
        producer_id: i64,
        producer_epoch: i16,
        /// The log's verification guard (KIP-890), taken before the transaction coordinator
        /// verified the write. The append fails if a marker has invalidated it since.
        guard: u64,
    },
    Marker(Marker),
}

/// A commit or abort marker, which ends a transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Marker {
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub coordinator_epoch: i32,
    pub commit: bool,
    /// The transaction protocol version. From version 2 on, the marker's producer epoch is higher
    /// than that of the transaction's records.
    pub transaction_version: i16,
}

/// A record of the internal topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub key: Bytes,
    /// The record's value, or `None` for a tombstone.
    pub value: Option<Bytes>,
}

/// Why a write failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// Too few replicas are in sync, or the partition does not exist. Clients retry.
    #[error("the write was rejected: not enough in-sync replicas")]
    NotEnoughReplicas,
    /// The broker no longer leads the partition, or its disk failed. Clients must find the new
    /// coordinator.
    #[error("this broker is no longer the leader of the partition")]
    NotLeader,
    /// The batch exceeds `max.message.bytes` of the internal topic, even when compressed.
    #[error("the write exceeds the maximum batch size of the topic")]
    TooLarge,
    /// The producer is fenced. Occurs only for transactional batches and markers.
    #[error("the producer epoch is stale")]
    InvalidProducerEpoch,
    /// The transaction coordinator is fenced. Occurs only for markers.
    #[error("the transaction coordinator's epoch is stale")]
    CoordinatorFenced,
    /// A marker has invalidated the verification guard. Occurs only for transactional batches.
    #[error("the transaction has ended")]
    InvalidTxnState,
    #[error("the write failed")]
    Failed,
}
