//! The metrics that clients push to a broker (KIP-714). Nothing here has a clock, a socket or a lock.
//!
//! ```text
//! Subscriptions --select--> Selection --+
//! OTLP bytes ----------------decode-----+--> Series --> Reports --> /metrics, and the console
//! ```
//!
//! Anyone who can connect may push. So a client without a subscription leaves no state, the reports
//! have a memory limit, and no text that a client chooses can break the metrics page.

pub mod otlp;
mod reports;
mod series;
mod subscriptions;

use kafka::ErrorCode;

pub use reports::{Report, Reports, write_series};
pub use series::{Decoded, Series, decode};
pub use subscriptions::{ClientIdentity, MatchError, Selection, Subscriptions, validate_match};

/// Why a push is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PushError {
    #[error("the client instance id is reserved")]
    ReservedId,
    #[error("the client has already sent its last metrics")]
    Terminated,
    #[error("the subscription has changed")]
    UnknownSubscription,
    #[error("the push interval has not passed")]
    TooFrequent,
    #[error("the compression type is unknown")]
    UnknownCompression,
    #[error("the metrics exceed telemetry.max.bytes")]
    TooLarge,
    #[error("the metrics are not in the OTLP format")]
    Undecodable,
}

impl From<PushError> for ErrorCode {
    fn from(error: PushError) -> Self {
        match error {
            PushError::ReservedId | PushError::Terminated => Self::InvalidRequest,
            PushError::UnknownSubscription => Self::UnknownSubscriptionId,
            PushError::TooFrequent => Self::ThrottlingQuotaExceeded,
            PushError::UnknownCompression => Self::UnsupportedCompressionType,
            PushError::TooLarge => Self::TelemetryTooLarge,
            PushError::Undecodable => Self::InvalidRecord,
        }
    }
}
