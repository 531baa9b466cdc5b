//! Errors of configuration and of exchanges. None contains a secret.

/// A property that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {reason}; {suggestion}")]
pub struct ConfigError {
    pub key: &'static str,
    pub reason: String,
    pub suggestion: String,
}

impl ConfigError {
    pub fn new(key: &'static str, reason: impl ToString, suggestion: impl Into<String>) -> Self {
        Self { key, reason: reason.to_string(), suggestion: suggestion.into() }
    }
}

/// Why an exchange failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("malformed SASL message")]
    Malformed,
    #[error("invalid username or password")]
    InvalidCredentials,
    #[error("the authorization ID differs from the username")]
    AuthorizationId,
    #[error("delegation tokens are not supported")]
    DelegationToken,
    #[error("the server did not prove that it knows the user's credential")]
    ServerSignature,
    #[error("invalid token: {0}")]
    InvalidToken(&'static str),
    /// The key set may be out of date.
    #[error("invalid token: its signing key is not in the JWKS")]
    UnknownKey,
    #[error("cannot obtain a token from sasl.oauthbearer.token.endpoint.url: {0}")]
    TokenEndpoint(String),
}
