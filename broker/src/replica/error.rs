//! The errors of requests for a partition, and their Kafka error codes.

use std::sync::Arc;

use kafka::ErrorCode;
use partition_log::AppendError;
use replica_state::Rejection;
use tier_store::TierError;

#[derive(Clone, Debug, thiserror::Error)]
pub enum ReplicaError {
    #[error("this broker is not the leader of the partition")]
    NotLeader,
    #[error("no such partition on this broker")]
    UnknownTopicOrPartition,
    /// Only a coordinator may write to an internal topic. The current coordinator would not see a
    /// client's records, and the next one would load them as valid state.
    #[error("cannot append to an internal topic")]
    InternalTopic,
    #[error(
        "the topic is a read-only mirror of another cluster's topic; see `janus mirror status`"
    )]
    ReadOnlyMirror,
    /// The sender of a JanusMirror request must inspect the partition again.
    #[error("the mirror's state or its log has changed")]
    MirrorChanged,
    #[error("unknown topic id")]
    UnknownTopicId,
    #[error("the leader epoch in the request is older than the broker's")]
    FencedLeaderEpoch,
    #[error("the leader epoch in the request is newer than the broker's")]
    UnknownLeaderEpoch,
    #[error("the offset is out of range")]
    OffsetOutOfRange,
    /// A new leader's high watermark may still be behind the previous leader's, so it cannot report
    /// offsets yet (KIP-207).
    #[error("the leader's high watermark has not caught up after a leader election")]
    OffsetNotAvailable,
    #[error("fewer replicas in sync than min.insync.replicas")]
    NotEnoughReplicas,
    #[error("the ISR shrank below min.insync.replicas before the records were replicated")]
    NotEnoughReplicasAfterAppend,
    #[error("not replicated within the request's timeout")]
    TimedOut,
    #[error("{0}")]
    Append(Arc<AppendError>),
    /// The log is corrupt and no other replica is in sync, so a retry does not help.
    #[error("corrupt: {0}")]
    Corrupt(String),
    /// The transaction coordinator does not allow the batch.
    #[error("{}", .0.message())]
    Transaction(ErrorCode),
    /// The transaction could not be verified with its coordinator. Reported as
    /// `NOT_ENOUGH_REPLICAS`, which every client retries.
    #[error("cannot verify that the partition is part of the transaction: {}", .0.name())]
    Unverifiable(ErrorCode),
    /// The follower has stopped replicating to avoid truncating committed records. Only replica
    /// fetchers get this error, never clients.
    #[error("the follower is halted because its leader lacks committed records")]
    Halted,
    #[error("storage: {0}")]
    Storage(String),
    #[error("the partition serves no client until its tier is verified; see `janus tier status`")]
    UnverifiedTier,
    #[error("this broker has no janus.remote.url")]
    NoBucket,
    #[error(transparent)]
    Tier(Arc<TierError>),
}

impl ReplicaError {
    /// Whether the request went to the wrong broker, or named a wrong topic, leader epoch or
    /// offset. Such an error is not a failure of this broker.
    pub fn is_misdirected(&self) -> bool {
        matches!(
            self,
            Self::NotLeader
                | Self::UnknownTopicOrPartition
                | Self::InternalTopic
                | Self::ReadOnlyMirror
                | Self::MirrorChanged
                | Self::UnknownTopicId
                | Self::FencedLeaderEpoch
                | Self::UnknownLeaderEpoch
                | Self::OffsetOutOfRange
                | Self::OffsetNotAvailable
        )
    }

    /// Whether this is a disk error, which was already reported where it occurred.
    pub fn is_storage(&self) -> bool {
        match self {
            Self::Storage(_) => true,
            Self::Append(error) => matches!(**error, AppendError::Io(_) | AppendError::Offline),
            _ => false,
        }
    }

    /// The Kafka error code for this error.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::NotLeader | Self::Halted => ErrorCode::NotLeaderOrFollower,
            Self::UnknownTopicOrPartition => ErrorCode::UnknownTopicOrPartition,
            Self::InternalTopic => ErrorCode::InvalidTopicException,
            Self::UnknownTopicId => ErrorCode::UnknownTopicId,
            Self::ReadOnlyMirror => ErrorCode::PolicyViolation,
            Self::FencedLeaderEpoch | Self::MirrorChanged => ErrorCode::FencedLeaderEpoch,
            Self::UnknownLeaderEpoch => ErrorCode::UnknownLeaderEpoch,
            Self::OffsetOutOfRange => ErrorCode::OffsetOutOfRange,
            Self::OffsetNotAvailable => ErrorCode::OffsetNotAvailable,
            Self::Transaction(code) => *code,
            Self::NotEnoughReplicas | Self::Unverifiable(_) => ErrorCode::NotEnoughReplicas,
            Self::NotEnoughReplicasAfterAppend => ErrorCode::NotEnoughReplicasAfterAppend,
            Self::TimedOut => ErrorCode::RequestTimedOut,
            Self::Append(error) => append_code(error),
            Self::Corrupt(_) => ErrorCode::CorruptMessage,
            Self::Storage(_) | Self::UnverifiedTier | Self::NoBucket | Self::Tier(_) => {
                ErrorCode::KafkaStorageError
            }
        }
    }
}

impl From<Rejection> for ReplicaError {
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::NotLeader => Self::NotLeader,
            Rejection::FencedLeaderEpoch => Self::FencedLeaderEpoch,
            Rejection::UnknownLeaderEpoch => Self::UnknownLeaderEpoch,
            Rejection::NotEnoughReplicas => Self::NotEnoughReplicas,
            Rejection::NotEnoughReplicasAfterAppend => Self::NotEnoughReplicasAfterAppend,
        }
    }
}

impl From<AppendError> for ReplicaError {
    fn from(error: AppendError) -> Self {
        Self::Append(Arc::new(error))
    }
}

impl From<TierError> for ReplicaError {
    fn from(error: TierError) -> Self {
        Self::Tier(Arc::new(error))
    }
}

fn append_code(error: &AppendError) -> ErrorCode {
    match error {
        AppendError::CorruptMessage(_) => ErrorCode::CorruptMessage,
        AppendError::Records(errors) if errors.has_invalid_timestamp => ErrorCode::InvalidTimestamp,
        AppendError::InvalidRecord(_)
        | AppendError::Records(_)
        | AppendError::DecompressedTooLarge { .. } => ErrorCode::InvalidRecord,
        AppendError::MessageTooLarge { .. } => ErrorCode::MessageTooLarge,
        AppendError::Decompression(_) => ErrorCode::UnknownServerError,
        AppendError::OutOfOrderSequence(_) => ErrorCode::OutOfOrderSequenceNumber,
        AppendError::InvalidProducerEpoch(_) => ErrorCode::InvalidProducerEpoch,
        AppendError::UnsupportedForMessageFormat(_) => ErrorCode::UnsupportedForMessageFormat,
        AppendError::UnsupportedCompressionType(_) => ErrorCode::UnsupportedCompressionType,
        AppendError::RecordListTooLarge { .. } => ErrorCode::RecordListTooLarge,
        AppendError::InvalidTransactionState(_) => ErrorCode::InvalidTxnState,
        AppendError::CoordinatorFenced(_) => ErrorCode::TransactionCoordinatorFenced,
        AppendError::OffsetsOutOfOrder { .. } | AppendError::Io(_) | AppendError::Offline => {
            ErrorCode::KafkaStorageError
        }
    }
}
