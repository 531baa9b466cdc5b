//! The SASL state of one connection. It sees every frame before the request handlers do.
//!
//! ```text
//!  Anonymous --SaslHandshake--> Exchange --SaslAuthenticate...--> Open
//!                                  ^------SaslHandshake (KIP-368)---+
//! ```
//!
//! A listener without SASL starts in `Open`. Every step is synchronous, so a request that is
//! pipelined behind a login sees its result. Brokers use one more mechanism, `JANUS`, which is
//! never advertised.

use std::fmt::Display;
use std::sync::Arc;
use std::task::{Context, Poll};

use authentication::server::{Exchange, INVALID_TOKEN, StepOutcome};
use authentication::{Error, Mechanism};
use bytes::Bytes;
use config::SecurityProtocol;
use grpc::auth::SecretHandle;
use kafka::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use kafka::{ApiKey, Chunks, Decoder, ErrorCode, Message, RequestHeader, Str};
use security::{Principal, ScramCredential, ScramMechanism};
use startup::EnabledMechanism;

use super::revocation::{self, Revocation};
use crate::api::ConnectionState;
use crate::blocking;
use crate::broker::Broker;
use crate::clock::now_ms;
use crate::limits::{LOGIN_FRAME_BYTES, ORDINARY_REQUEST_ELEMENTS};
use crate::metrics::ConnectionMetrics;
use crate::network::ListenerConfig;
use crate::peer::MECHANISM;

/// The limit on ApiVersions requests before login. Clients retry with lower versions, but without a
/// limit unread responses could pile up.
const API_VERSIONS_MAX: u8 = 8;

pub(super) struct SaslSession {
    broker: Arc<Broker>,
    caller: Arc<ConnectionState>,
    config: Arc<ListenerConfig>,
    metrics: Arc<ConnectionMetrics>,
    state: SaslState,
    /// The mechanism of the last successful login.
    mechanism: Option<Mechanism>,
    proof: Option<SecretHandle>,
    /// The stored credential against which the SCRAM login in progress is checked.
    challenged_with: Option<(ScramMechanism, ScramCredential)>,
    certificate_revocation: Option<Revocation>,
    login_revocation: Option<Revocation>,
}

enum SaslState {
    Anonymous {
        api_versions: u8,
    },
    /// A SASL exchange is in progress. After SaslHandshake v0, tokens are `raw`: they have no Kafka
    /// headers.
    Exchange {
        login: PendingLogin,
        raw: bool,
    },
    Open,
    Closed,
}

enum PendingLogin {
    Client(Arc<EnabledMechanism>, Exchange),
    Broker,
    /// The login has failed. The broker responds to the client's next message with this error.
    Failed(AuthenticationFailure),
}

struct AuthenticationFailure {
    /// The error message for the client.
    message: String,
    /// The reason to write to the broker's log. `None` if it was logged already.
    reason: Option<String>,
}

/// What to do after the SASL session has intercepted a request.
pub(super) enum SaslAction {
    Respond(Chunks),
    /// Wait for `connection.failed.authentication.delay.ms`, send this response if any, and close.
    Reject(Option<Chunks>),
    Close,
}

impl SaslSession {
    pub(super) fn new(
        broker: Arc<Broker>,
        caller: Arc<ConnectionState>,
        config: Arc<ListenerConfig>,
        metrics: Arc<ConnectionMetrics>,
    ) -> Self {
        let has_sasl = config.listener.security_protocol.has_sasl();
        let state =
            if has_sasl { SaslState::Anonymous { api_versions: 0 } } else { SaslState::Open };
        Self {
            broker,
            caller,
            config,
            metrics,
            state,
            mechanism: None,
            proof: None,
            challenged_with: None,
            certificate_revocation: None,
            login_revocation: None,
        }
    }

    /// Makes the session end when this certificate is no longer trusted.
    pub(super) fn depend_on_certificate(&mut self, chain: tls::PeerChain) {
        let listener = self.caller.listener.clone();
        self.certificate_revocation =
            Some(revocation::of_certificate(&self.broker, listener, chain));
    }

    /// Whether a credential of this session has just ended. If not, the task is woken when one does.
    pub(super) fn poll_revoked(&mut self, context: &mut Context<'_>) -> bool {
        let pending = [&mut self.certificate_revocation, &mut self.login_revocation];
        let ended = pending.into_iter().flatten().find_map(|it| match it.as_mut().poll(context) {
            Poll::Ready(reason) => Some(reason),
            Poll::Pending => None,
        });
        let Some(reason) = ended else { return false };
        (self.certificate_revocation, self.login_revocation) = (None, None);
        self.metrics.expired.increment();
        let (principal, address) = (self.caller.principal().as_str(), self.caller.address);
        self.metrics
            .log
            .warn(format_args!("closing the session of {principal:?} at {address}: {reason}"));
        true
    }

    pub(super) fn is_authenticated(&self) -> bool {
        matches!(self.state, SaslState::Open)
    }

    pub(super) fn is_plaintext(&self) -> bool {
        self.config.listener.security_protocol == SecurityProtocol::Plaintext
    }

    pub(super) fn permits_frame(&self, length: usize) -> bool {
        let has_sasl = || self.config.listener.security_protocol.has_sasl();
        self.is_authenticated()
            || (length <= LOGIN_FRAME_BYTES
                && (!has_sasl() || length <= self.config.security.login_bytes_max))
    }

    /// Handles a frame that belongs to a login. Returns `None` if the frame is for the request
    /// handlers.
    pub(super) fn intercept_sasl_frame(&mut self, frame: &Bytes) -> Option<SaslAction> {
        let is = |key: ApiKey| frame.starts_with(&(key as i16).to_be_bytes());
        match &mut self.state {
            SaslState::Open | SaslState::Anonymous { .. } if is(ApiKey::SaslHandshake) => {
                self.handshake(frame)
            }
            SaslState::Open => self.has_expired().then(|| {
                self.metrics.expired.increment();
                SaslAction::Close
            }),
            SaslState::Anonymous { api_versions }
                if is(ApiKey::ApiVersions) && *api_versions < API_VERSIONS_MAX =>
            {
                *api_versions += 1;
                None
            }
            _ => Some(match std::mem::replace(&mut self.state, SaslState::Closed) {
                SaslState::Exchange { login, raw: true } => self.handle_raw_token(login, frame),
                SaslState::Exchange { login, .. } if is(ApiKey::SaslAuthenticate) => {
                    self.authenticate(login, frame)
                }
                _ => self.reject("it sent a request before it had logged in with SASL", None),
            }),
        }
    }

    fn has_expired(&self) -> bool {
        self.caller.has_session_expired()
            || self.proof.as_ref().is_some_and(SecretHandle::is_rotated_out)
    }

    fn handshake(&mut self, frame: &Bytes) -> Option<SaslAction> {
        let Some((header, request)) = decode::<SaslHandshakeRequest>(frame) else {
            return Some(self.reject("malformed SaslHandshake request", None));
        };
        let is_broker = &*request.mechanism == MECHANISM;
        if self.caller.authenticated_broker_id().is_some()
            || !(is_broker || self.config.listener.security_protocol.has_sasl())
        {
            return None;
        }
        // Check the current listener config, so that a client cannot re-authenticate with a SASL
        // mechanism that has since been disabled.
        let current = self.broker.network.config();
        let enabled = current
            .listeners
            .get(&*self.caller.listener)
            .map_or(&[][..], |it| &it.security.mechanisms);
        let respond = |error: ErrorCode| {
            let mechanisms =
                enabled.iter().map(|it| Str::from_static(it.mechanism.name())).collect();
            encode(&header, &SaslHandshakeResponse { error_code: error.code(), mechanisms })
        };
        let login = match enabled.iter().find(|it| it.mechanism.name() == &*request.mechanism) {
            None if is_broker => PendingLogin::Broker,
            None => {
                let name: String = request.mechanism.escape_debug().take(32).collect();
                let response = respond(ErrorCode::UnsupportedSaslMechanism);
                return Some(
                    self.reject(format!("SASL mechanism {name} is not enabled"), response),
                );
            }
            Some(chosen) if self.mechanism.is_some_and(|first| first != chosen.mechanism) => {
                PendingLogin::Failed(AuthenticationFailure::new(
                    "the SASL mechanism cannot change during re-authentication",
                ))
            }
            // SCRAM users are unknown until metadata arrives. Close the connection instead of
            // rejecting the login, which clients would not retry.
            Some(it)
                if it.mechanism.name().starts_with("SCRAM")
                    && self.broker.membership.images.has_no_image() =>
            {
                return Some(SaslAction::Close);
            }
            Some(it) if it.verifier.lacks_keys() => {
                self.report_failure(
                    "the keys from sasl.oauthbearer.jwks.endpoint.url are not loaded yet",
                );
                return Some(SaslAction::Close);
            }
            Some(chosen) => PendingLogin::Client(chosen.clone(), chosen.verifier.start_exchange()),
        };
        self.state = SaslState::Exchange { login, raw: header.api_version == 0 };
        Some(respond(ErrorCode::None).map_or(SaslAction::Close, SaslAction::Respond))
    }

    fn handle_raw_token(&mut self, login: PendingLogin, token: &[u8]) -> SaslAction {
        let is_gssapi =
            matches!(&login, PendingLogin::Client(it, _) if it.mechanism == Mechanism::Gssapi);
        match self.step_sasl_exchange(login, token, true) {
            // As in Kafka, the last token of GSSAPI has no response.
            Ok(_) if is_gssapi && self.is_authenticated() => SaslAction::Respond(Chunks::default()),
            Ok(token) => {
                let frame = [&(token.len() as u32).to_be_bytes()[..], &token].concat();
                SaslAction::Respond(Bytes::from(frame).into())
            }
            Err(failure) => self.close_and_report_failure(failure.reason, None),
        }
    }

    fn authenticate(&mut self, login: PendingLogin, frame: &Bytes) -> SaslAction {
        let Some((header, request)) = decode::<SaslAuthenticateRequest>(frame) else {
            return self.reject("malformed SaslAuthenticate request", None);
        };
        match self.step_sasl_exchange(login, &request.auth_bytes, false) {
            Ok(token) => {
                let lifetime = self
                    .caller
                    .session_time_left()
                    .filter(|_| self.is_authenticated())
                    .map(|left| (left.as_millis() as i64).max(1));
                let response = SaslAuthenticateResponse {
                    auth_bytes: token.into(),
                    session_lifetime_ms: lifetime.unwrap_or(0),
                    ..Default::default()
                };
                encode(&header, &response).map_or(SaslAction::Close, SaslAction::Respond)
            }
            Err(AuthenticationFailure { message, reason }) => {
                let error_code = ErrorCode::SaslAuthenticationFailed.code();
                let response = SaslAuthenticateResponse {
                    error_code,
                    error_message: Some(message.into()),
                    ..Default::default()
                };
                self.close_and_report_failure(reason, encode(&header, &response))
            }
        }
    }

    /// Runs one step of the SASL exchange, and returns the server's token. The state stays `Closed`
    /// unless this succeeds.
    fn step_sasl_exchange(
        &mut self,
        login: PendingLogin,
        token: &[u8],
        raw: bool,
    ) -> Result<Vec<u8>, AuthenticationFailure> {
        let (enabled, mut exchange) = match login {
            PendingLogin::Client(enabled, exchange) => (enabled, exchange),
            PendingLogin::Broker => return self.complete_broker_login(token).map(|()| Vec::new()),
            PendingLogin::Failed(failure) => return Err(failure),
        };
        let lookup = |user: &str, mechanism| {
            let credential = self.broker.image().scram_credential(user, mechanism).cloned();
            self.challenged_with = credential.clone().map(|it| (mechanism, it));
            credential
        };
        let step = || exchange.step(token, now_ms(), lookup);
        // The Kerberos library reads files.
        let outcome =
            if enabled.mechanism == Mechanism::Gssapi { blocking::in_place(step) } else { step() };
        let (login, challenge) = match outcome {
            Ok(StepOutcome::Authenticated { user, response, expires_ms }) => {
                return self.complete_user_login(&enabled, &user, expires_ms).map(|()| response);
            }
            Ok(StepOutcome::Challenge(challenge)) => {
                (PendingLogin::Client(enabled, exchange), challenge)
            }
            // For an invalid OAUTHBEARER token, send the error as a challenge, and fail the login
            // after the client acknowledges it (RFC 7628).
            Err(error @ (Error::InvalidToken(_) | Error::UnknownKey)) => {
                if let (Error::UnknownKey, Some(refresh)) = (&error, &enabled.key_refresh) {
                    refresh.request_refresh();
                }
                self.report_failure(error);
                (
                    PendingLogin::Failed(AuthenticationFailure {
                        message: INVALID_TOKEN.into(),
                        reason: None,
                    }),
                    INVALID_TOKEN.into(),
                )
            }
            Err(error) => return Err(AuthenticationFailure::of(enabled.mechanism, &error)),
        };
        self.state = SaslState::Exchange { login, raw };
        Ok(challenge)
    }

    fn complete_user_login(
        &mut self,
        enabled: &EnabledMechanism,
        user: &str,
        mut credential_expires_ms: Option<i64>,
    ) -> Result<(), AuthenticationFailure> {
        if let Some(proved) = self.challenged_with.take() {
            let outdated =
                || AuthenticationFailure::of(enabled.mechanism, &Error::InvalidCredentials);
            let revocation = revocation::of_password(self.broker.clone(), user, proved);
            self.login_revocation = Some(revocation.ok_or_else(outdated)?);
        } else if enabled.mechanism == Mechanism::Gssapi {
            // Not every client can repeat a Kerberos login on an open connection.
            self.login_revocation = credential_expires_ms.take().map(revocation::of_ticket);
        }
        if !self.caller.try_set_principal(Principal::user(user)) {
            return Err(AuthenticationFailure::new(
                "the principal cannot change during re-authentication",
            ));
        }
        match self.mechanism.replace(enabled.mechanism) {
            None => self.metrics.authenticated.increment(),
            Some(_) => self.metrics.reauthenticated.increment(),
        }
        let remaining_ms = credential_expires_ms.map(|at| at.saturating_sub(now_ms()).max(0));
        let lifetime_ms =
            remaining_ms.into_iter().chain(enabled.session_ms_max.map(u64::cast_signed)).min();
        self.caller.start_sasl_session(lifetime_ms);
        self.state = SaslState::Open;
        Ok(())
    }

    /// Authenticates another broker. The cluster secret is valid on every listener, so that the
    /// inter-broker listener can change in a rolling restart. A cluster without a secret trusts the
    /// claimed broker id only on the inter-broker listener, after that listener's own
    /// authentication.
    fn complete_broker_login(&mut self, token: &[u8]) -> Result<(), AuthenticationFailure> {
        let has_logged_in = self.mechanism.is_some() && !self.has_expired();
        let is_trusted = self.config.is_inter_broker
            && (has_logged_in || !self.config.listener.security_protocol.has_sasl());
        let claim =
            self.broker.options.guard.verify_broker(str::from_utf8(token).unwrap_or_default());
        let (id, proof) = claim
            .filter(|(id, proof)| {
                (proof.is_some() || is_trusted) && self.caller.try_set_broker_id(*id)
            })
            .ok_or_else(|| AuthenticationFailure::new("not a broker of this cluster"))?;
        self.broker.membership.images.on_inbound_opened(id);
        // A broker's session depends only on the cluster secret, so that no other rotation or expiry
        // interrupts replication.
        self.caller.start_sasl_session(None);
        (self.certificate_revocation, self.login_revocation) = (None, None);
        (self.state, self.proof) = (SaslState::Open, proof);
        Ok(())
    }

    fn reject(&mut self, reason: impl Into<String>, response: Option<Chunks>) -> SaslAction {
        self.close_and_report_failure(Some(reason.into()), response)
    }

    fn close_and_report_failure(
        &mut self,
        reason: Option<String>,
        response: Option<Chunks>,
    ) -> SaslAction {
        self.state = SaslState::Closed;
        if let Some(reason) = reason {
            self.report_failure(reason);
        }
        SaslAction::Reject(response)
    }

    /// Counts and logs a failed authentication.
    pub(super) fn report_failure(&self, reason: impl Display) {
        match self.mechanism {
            None => self.metrics.failed_authentications.increment(),
            Some(_) => self.metrics.failed_reauthentications.increment(),
        }
        let ConnectionState { address, listener, .. } = &*self.caller;
        self.metrics.log.warn(format_args!(
            "failed authentication with {address} on listener {listener}: {reason}"
        ));
    }
}

impl AuthenticationFailure {
    fn new(reason: &str) -> Self {
        Self { message: format!("Authentication failed: {reason}"), reason: Some(reason.into()) }
    }

    /// Uses Kafka's exact error messages for wrong credentials, because applications match on them.
    fn of(mechanism: Mechanism, error: &Error) -> Self {
        let message = match (mechanism, error) {
            (Mechanism::Plain, Error::InvalidCredentials) => {
                "Authentication failed: Invalid username or password".into()
            }
            (_, Error::InvalidCredentials | Error::Kerberos(_)) => format!(
                "Authentication failed during authentication due to invalid credentials with SASL mechanism {mechanism}"
            ),
            _ => format!("Authentication failed: {error}"),
        };
        Self { message, reason: Some(format!("{mechanism}: {error}")) }
    }
}

fn decode<M: Message>(frame: &Bytes) -> Option<(RequestHeader, M)> {
    let mut body = Decoder::with_element_limit(frame.clone(), ORDINARY_REQUEST_ELEMENTS);
    let header = RequestHeader::decode(&mut body).ok()?;
    kafka::find_supported_api(header.api_key)
        .filter(|served| served.supports_version(header.api_version))?;
    let request = M::decode(&mut body, header.api_version).ok()?;
    Some((header, request))
}

fn encode(header: &RequestHeader, response: &impl Message) -> Option<Chunks> {
    kafka::encode_response(header.correlation_id, response, header.api_version).ok()
}
