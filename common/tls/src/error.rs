//! Errors in a TLS configuration.

/// An invalid TLS configuration property. The message never contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {reason}; {suggestion}")]
pub struct Error {
    pub key: &'static str,
    pub reason: String,
    pub suggestion: &'static str,
}

impl Error {
    pub(crate) fn new(
        key: &'static str,
        reason: impl Into<String>,
        suggestion: &'static str,
    ) -> Self {
        Self { key, reason: reason.into(), suggestion }
    }
}
