//! The opening of a connection between brokers: one SASL mechanism of our own, whose token proves
//! membership of the cluster. Ordinary clients never see it advertised.

use kafka::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use kafka::{ErrorCode, Str};

use super::Context;
use crate::peer::MECHANISM;

pub(super) async fn handshake(
    _context: Context,
    request: SaslHandshakeRequest,
) -> SaslHandshakeResponse {
    if &*request.mechanism == MECHANISM {
        return SaslHandshakeResponse::default();
    }
    let error_code = ErrorCode::UnsupportedSaslMechanism.code();
    SaslHandshakeResponse { error_code, ..Default::default() }
}

pub(super) async fn authenticate(
    context: Context,
    request: SaslAuthenticateRequest,
) -> SaslAuthenticateResponse {
    let (broker, caller) = (&context.broker, &context.caller);
    let token = std::str::from_utf8(&request.auth_bytes).unwrap_or_default();
    let proven = broker.options.guard.verify_broker(token);
    // Replicas connect on the inter-broker listener only, whatever a client has got hold of.
    let expected_listener = *caller.listener == *broker.options.inter_broker_listener;
    match proven.filter(|_| expected_listener) {
        Some(id) if caller.authenticate_broker(id) => {
            broker.membership.images.connected(id);
            SaslAuthenticateResponse::default()
        }
        Some(_) => refuse(ErrorCode::IllegalSaslState, "the connection is already authenticated"),
        None => {
            tracing::warn!("{}: not a broker of this cluster", caller.address);
            refuse(ErrorCode::SaslAuthenticationFailed, "not a broker of this cluster")
        }
    }
}

fn refuse(code: ErrorCode, why: &'static str) -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: code.code(),
        error_message: Some(Str::from_static(why)),
        ..Default::default()
    }
}
