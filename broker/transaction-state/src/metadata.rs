//! What the coordinator stores about one transactional id.

use std::collections::BTreeSet;
use std::sync::Arc;

/// A transactional id or a topic name.
pub type Name = Arc<str>;

/// Topic names and partition indexes.
pub type Partitions = BTreeSet<(Name, i32)>;

/// Groups partition indexes by topic name, the layout used in requests and records.
pub fn by_topic(partitions: &Partitions) -> impl Iterator<Item = (&str, Vec<i32>)> {
    let mut topics: Vec<(&str, Vec<i32>)> = Vec::new();
    for (topic, index) in partitions {
        match topics.last_mut() {
            Some((last, indexes)) if *last == &**topic => indexes.push(*index),
            _ => topics.push((topic, vec![*index])),
        }
    }
    topics.into_iter()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerIdAndEpoch {
    pub id: i64,
    pub epoch: i16,
}

impl ProducerIdAndEpoch {
    /// The value for "no producer" in requests and responses.
    pub const NONE: Self = Self { id: -1, epoch: -1 };

    /// Whether the producer epoch is too high to be bumped for another transaction. The highest
    /// epoch is reserved for markers, so that every producer can be fenced.
    pub(crate) fn is_epoch_exhausted(self) -> bool {
        self.epoch >= i16::MAX - 1
    }
}

/// The transaction protocol of a producer. The values are Kafka's transaction versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransactionProtocol {
    /// The transaction protocol before KIP-890: the producer epoch changes only with InitProducerId
    /// and fencing.
    Classic = 0,
    /// KIP-890: the end of every transaction bumps the epoch.
    EpochBump = 2,
}

impl TransactionProtocol {
    pub(crate) fn from_transaction_version(transaction_version: i16) -> Self {
        if transaction_version >= Self::EpochBump as i16 { Self::EpochBump } else { Self::Classic }
    }
}

/// The state of a transaction. The values are the status codes in `__transaction_state`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    Empty = 0,
    Ongoing = 1,
    PrepareCommit = 2,
    PrepareAbort = 3,
    CompleteCommit = 4,
    CompleteAbort = 5,
}

impl State {
    pub const ALL: [Self; 6] = [
        Self::Empty,
        Self::Ongoing,
        Self::PrepareCommit,
        Self::PrepareAbort,
        Self::CompleteCommit,
        Self::CompleteAbort,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::Ongoing => "Ongoing",
            Self::PrepareCommit => "PrepareCommit",
            Self::PrepareAbort => "PrepareAbort",
            Self::CompleteCommit => "CompleteCommit",
            Self::CompleteAbort => "CompleteAbort",
        }
    }

    /// Whether the commit or abort is decided, but its markers may not all be written yet.
    pub(crate) fn is_prepared(self) -> bool {
        matches!(self, Self::PrepareCommit | Self::PrepareAbort)
    }

    pub(crate) fn is_ongoing_or_prepared(self) -> bool {
        self == Self::Ongoing || self.is_prepared()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionMetadata {
    pub producer: ProducerIdAndEpoch,
    pub state: State,
    pub timeout_ms: i32,
    /// When the latest transaction began; -1 in the state `Empty`.
    pub start_ms: i64,
    pub partitions: Partitions,
    pub(crate) updated_ms: i64,
    pub(crate) protocol: TransactionProtocol,
    /// The producer id before the latest metadata update. Used to recognize a retried request after
    /// an epoch overflow gave the producer a new id.
    pub(crate) previous_producer_id: i64,
    /// The new producer id to use once the prepared transaction completes, if the current id has
    /// run out of epochs.
    pub(crate) next_producer_id: Option<i64>,
    /// The producer's id and epoch before its latest epoch bump. Kept only in memory, because
    /// Kafka's `__transaction_state` records have no field for it.
    pub(crate) bumped_from: Option<ProducerIdAndEpoch>,
}

impl TransactionMetadata {
    /// The id and epoch with which the producer begins its next transaction.
    pub(crate) fn next_producer(&self) -> ProducerIdAndEpoch {
        self.next_producer_id.map_or(self.producer, |id| ProducerIdAndEpoch { id, epoch: 0 })
    }

    /// Estimates the memory used by this transactional id and its metadata, including B-tree
    /// overhead.
    pub(crate) fn size_bytes(&self, id: &str) -> usize {
        256 + id.len() + 48 * self.partitions.len()
    }
}
