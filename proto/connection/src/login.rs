//! The SASL login of a connection.

use std::io;
use std::time::Duration;

use authentication::client::ClientCredentials;
use kafka::ErrorCode;
use kafka::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use tokio::task::spawn_blocking;
use tokio::time::Instant;
use util::clock::now_ms;

use crate::{Connection, Error};

/// The versions of SaslHandshake and SaslAuthenticate to send.
#[derive(Clone, Copy, Debug)]
pub struct SaslVersions {
    pub handshake: i16,
    pub authenticate: i16,
}

impl Connection {
    /// Logs in, with `timeout` for each request. Returns when to log in again, if the session
    /// expires.
    ///
    /// Fetching a token and SCRAM's key derivation are slow. They run on blocking threads, so that
    /// the task's other requests do not time out.
    pub async fn log_in(
        &mut self,
        login: ClientCredentials,
        versions: SaslVersions,
        timeout: Duration,
    ) -> Result<Option<Instant>, Error> {
        let mechanism = login.mechanism().name();
        let started = spawn_blocking(move || login.start_exchange(now_ms(), tls::http::fetch));
        let (mut exchange, first) = started.await.map_err(io::Error::other)??;
        self.sasl_handshake(mechanism, versions.handshake, timeout).await?;
        let (mut next, mut renew_at) = (Some(first), None);
        while let Some(bytes) = next {
            let (request, sent_at) =
                (SaslAuthenticateRequest { auth_bytes: bytes.into() }, Instant::now());
            let response = self.call(&request, versions.authenticate, timeout).await?;
            let code = ErrorCode::from(response.error_code);
            if code != ErrorCode::None {
                let reason = response.error_message.as_deref().unwrap_or(code.message()).into();
                return Err(Error::LoginRejected { code, reason });
            }
            let lifetime_ms = u64::try_from(response.session_lifetime_ms).ok().filter(|ms| *ms > 0);
            renew_at =
                lifetime_ms.and_then(|ms| sent_at.checked_add(Duration::from_millis(ms / 5 * 4)));
            let step = move || exchange.step(&response.auth_bytes).map(|next| (exchange, next));
            (exchange, next) = spawn_blocking(step).await.map_err(io::Error::other)??;
        }
        Ok(renew_at)
    }

    async fn sasl_handshake(
        &mut self,
        mechanism: &'static str,
        version: i16,
        timeout: Duration,
    ) -> Result<(), Error> {
        let request = SaslHandshakeRequest { mechanism: mechanism.into() };
        let response = self.call(&request, version, timeout).await?;
        let code = ErrorCode::from(response.error_code);
        if code == ErrorCode::None {
            return Ok(());
        }
        let enabled = Vec::from_iter(response.mechanisms.iter().map(|it| &**it)).join(", ");
        let reason = match enabled.is_empty() {
            true => "the listener does not use SASL (security.protocol SSL or PLAINTEXT)".into(),
            false => format!(
                "the listener does not accept {mechanism}; its SASL mechanisms are [{enabled}]"
            ),
        };
        Err(Error::LoginRejected { code, reason })
    }
}
