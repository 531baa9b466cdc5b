//! Rejects SaslHandshake and SaslAuthenticate requests that arrive outside of SASL authentication.
//! `server::session` handles the authentication itself.

use kafka::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use kafka::{ErrorCode, Str};

use super::RequestContext;

pub(super) async fn reject_handshake(
    _: RequestContext,
    _: SaslHandshakeRequest,
) -> SaslHandshakeResponse {
    SaslHandshakeResponse { error_code: ErrorCode::IllegalSaslState.code(), ..Default::default() }
}

pub(super) async fn reject_authenticate(
    _: RequestContext,
    _: SaslAuthenticateRequest,
) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: ErrorCode::IllegalSaslState.code(),
        error_message: Some(Str::from_static("no SASL exchange is in progress")),
        ..Default::default()
    }
}
