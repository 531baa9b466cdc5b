//! Why a tier cannot be read or written.

use bucket::{BucketError, Failure};
use tier_state::FormatError;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TierError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("cannot use {key}: {error}")]
    Format { key: String, error: FormatError },
    #[error("no replica could supply offsets [{start_offset}, {end_offset}) for the upload")]
    Gap { start_offset: i64, end_offset: i64 },
    #[error("the tier has no verified manifest with offset {0}")]
    Unlisted(i64),
    #[error("this broker has not found the cluster's token in the bucket")]
    NotOwned,
    #[error("too many reads wait for the bucket")]
    Overloaded,
}

impl TierError {
    pub(crate) fn format(key: &str) -> impl FnOnce(FormatError) -> Self {
        move |error| Self::Format { key: key.into(), error }
    }

    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Bucket(it) if it.failure == Failure::NotFound)
    }

    pub fn is_conflict(&self) -> bool {
        matches!(self, Self::Bucket(it) if it.failure == Failure::Conflict)
    }

    /// Whether the bucket has answered, and lacks the records or has corrupt ones.
    pub fn is_loss(&self) -> bool {
        match self {
            Self::Bucket(it) => matches!(it.failure, Failure::NotFound | Failure::TooLarge),
            Self::Format { error, .. } => matches!(error, FormatError::Corrupt(_)),
            Self::Gap { .. } | Self::Unlisted(_) => true,
            Self::NotOwned | Self::Overloaded => false,
        }
    }
}
