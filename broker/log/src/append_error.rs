//! Why an append is rejected.

use std::fmt;

use records::BatchError;

use crate::disk::StorageError;
use crate::producers::ProducerError;

/// The maximum number of record errors in a response. A compressed batch may hold millions of
/// invalid records.
const RECORD_ERRORS_MAX: usize = 1_000;

/// Why nothing was appended. Each variant is one Kafka error code.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// `CORRUPT_MESSAGE`: corrupted in transit; the producer retries.
    #[error("{0}")]
    CorruptMessage(String),
    /// `INVALID_RECORD`: the batch fails validation, and a retry would fail again.
    #[error("{0}")]
    InvalidRecord(String),
    /// Individual records are invalid: `INVALID_TIMESTAMP` if any has a bad timestamp, otherwise
    /// `INVALID_RECORD`.
    #[error("{0}")]
    Records(RecordErrors),
    /// `INVALID_RECORD`: the decompressed size exceeds a limit derived from `max.message.bytes`.
    #[error("the batch decompresses to more than {bytes_max} bytes; send smaller batches")]
    DecompressedTooLarge { bytes_max: usize },
    /// `UNKNOWN_SERVER_ERROR`, as in Kafka: the batch cannot be decompressed.
    #[error("{0}")]
    Decompression(BatchError),
    /// `MESSAGE_TOO_LARGE`: one batch exceeds `max.message.bytes`.
    #[error("a batch of {bytes} bytes exceeds max.message.bytes ({bytes_max})")]
    MessageTooLarge { bytes: usize, bytes_max: usize },
    /// `RECORD_LIST_TOO_LARGE`: all batches together exceed `segment.bytes`.
    #[error("{bytes} bytes in one append exceed segment.bytes ({bytes_max})")]
    RecordListTooLarge { bytes: usize, bytes_max: usize },
    /// `OUT_OF_ORDER_SEQUENCE_NUMBER`: the batch does not continue its producer's sequence.
    #[error("{0}")]
    OutOfOrderSequence(ProducerError),
    /// `INVALID_PRODUCER_EPOCH`: the producer is fenced by a newer epoch.
    #[error("{0}")]
    InvalidProducerEpoch(ProducerError),
    /// `UNSUPPORTED_FOR_MESSAGE_FORMAT`: message format v0 or v1.
    #[error("{0}")]
    UnsupportedForMessageFormat(BatchError),
    /// `UNSUPPORTED_COMPRESSION_TYPE`: the batch's codec is not supported.
    #[error("{0}")]
    UnsupportedCompressionType(BatchError),
    /// The batches fetched from the leader do not continue this follower's log. The follower must
    /// fetch again from its log end offset.
    #[error("batches from offset {first} do not continue the log at {log_end_offset}")]
    OffsetsOutOfOrder { first: i64, log_end_offset: i64 },
    /// `INVALID_TXN_STATE`: the batch does not match the state of its producer's transaction.
    #[error("{0}")]
    InvalidTransactionState(ProducerError),
    /// `TRANSACTION_COORDINATOR_FENCED`: the marker has a stale coordinator epoch.
    #[error("{0}")]
    CoordinatorFenced(ProducerError),
    /// `KAFKA_STORAGE_ERROR`: a file system call failed.
    #[error(transparent)]
    Io(#[from] StorageError),
    /// `KAFKA_STORAGE_ERROR`: an earlier write failed and could not be undone.
    #[error("the log is offline after a failed write")]
    Offline,
}

impl From<BatchError> for AppendError {
    fn from(error: BatchError) -> Self {
        match error {
            BatchError::UnsupportedFormat(_) => Self::UnsupportedForMessageFormat(error),
            BatchError::UnsupportedCompression(_) => Self::UnsupportedCompressionType(error),
            BatchError::Incomplete { .. } | BatchError::Corrupt(_) => {
                Self::CorruptMessage(error.to_string())
            }
            BatchError::Invalid(_) => Self::InvalidRecord(error.to_string()),
            BatchError::TooLarge { limit_bytes } => {
                Self::DecompressedTooLarge { bytes_max: limit_bytes }
            }
            BatchError::Decompression { .. } => Self::Decompression(error),
        }
    }
}

impl From<ProducerError> for AppendError {
    fn from(error: ProducerError) -> Self {
        match error {
            ProducerError::InvalidEpoch { .. } => Self::InvalidProducerEpoch(error),
            ProducerError::OutOfOrderSequence { .. } => Self::OutOfOrderSequence(error),
            ProducerError::TransactionOpen { .. } | ProducerError::Unverified { .. } => {
                Self::InvalidTransactionState(error)
            }
            ProducerError::CoordinatorFenced { .. } => Self::CoordinatorFenced(error),
        }
    }
}

/// Why a well-formed record is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordError {
    /// The topic is compacted and the record has no key.
    MissingKey,
    /// Outside `message.timestamp.before.max.ms` or `message.timestamp.after.max.ms`.
    TimestampOutOfRange { timestamp: i64, earliest: i64, latest: i64 },
    /// The producer set the timestamp type `LogAppendTime`.
    TimestampType,
}

/// The rejected records of a batch (KIP-467).
#[derive(Debug, Default)]
pub struct RecordErrors {
    /// The first errors, each with the index of its record in the batch.
    pub listed: Vec<(i32, RecordError)>,
    pub total: usize,
    /// Whether any rejected record, listed or not, has an invalid timestamp.
    pub has_invalid_timestamp: bool,
}

impl RecordErrors {
    pub(crate) fn push(&mut self, index: i32, error: RecordError) {
        self.total += 1;
        self.has_invalid_timestamp |= error != RecordError::MissingKey;
        if self.listed.len() < RECORD_ERRORS_MAX {
            self.listed.push((index, error));
        }
    }
}

impl fmt::Display for RecordErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("One or more records have been rejected due to ")?;
        match self.has_invalid_timestamp {
            true => f.write_str("invalid timestamp"),
            false => write!(f, "{} record errors in total", self.total),
        }
    }
}
