//! Errors in a SASL configuration or exchange. Their messages never contain a secret.

/// An invalid SASL configuration property.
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

/// Why a SASL authentication exchange failed.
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
    /// The token's signing key is not in the cached JWKS, which may be out of date.
    #[error("invalid token: its signing key is not in the JWKS")]
    UnknownKey,
    #[error("cannot obtain a token from sasl.oauthbearer.token.endpoint.url: {0}")]
    TokenEndpoint(String),
    #[error("{0}")]
    Kerberos(String),
    #[error("no rule of sasl.kerberos.principal.to.local.rules gives {0} a user name")]
    UnmappedPrincipal(String),
}
