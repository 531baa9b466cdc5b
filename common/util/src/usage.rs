//! The error for input that the user must correct.

/// An invalid flag, file or setting. `janus` exits with status 2.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct UsageError(String);

impl UsageError {
    pub fn new(reason: impl Into<String>) -> Self {
        Self(reason.into())
    }
}
