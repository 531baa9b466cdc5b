//! Keeps the OAuth provider's signing keys up to date, so that a login never waits for the provider.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;
use std::{io, thread};

use authentication::Properties;
use authentication::oauth::{JWKS_URL, Validator};
use config::ConfigError;
use tls::http::HttpProxy;

use crate::scope::ListenerSettings;

const PROXY_URL: &str = "janus.sasl.oauthbearer.jwks.proxy.url";
const FILE_REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// The handle of a thread that fetches a JWKS. The thread ends when this is dropped.
pub struct KeyRefreshHandle(SyncSender<()>);

struct Refresher {
    url: String,
    proxy: Option<HttpProxy>,
    ssl: Properties,
    validator: Arc<Validator>,
    interval: Duration,
    backoff: Duration,
    backoff_max: Duration,
}

impl KeyRefreshHandle {
    /// Fetches the OAuth provider's signing keys, and starts the thread that refreshes them. If the
    /// provider is unavailable, the broker still starts and the thread retries.
    pub(crate) fn start(
        scope: &ListenerSettings<'_>,
        validator: Arc<Validator>,
        ssl: Properties,
    ) -> Result<Option<Self>, ConfigError> {
        let Some(url) = scope.properties.get(JWKS_URL).filter(|url| !url.is_empty()) else {
            tracing::warn!(
                "OAUTHBEARER accepts unsigned tokens, so any client can choose its principal"
            );
            return Ok(None);
        };
        let duration = |name: &str| {
            Duration::from_millis(
                scope
                    .non_negative_setting(&format!("sasl.oauthbearer.jwks.endpoint.{name}"))
                    .max(10),
            )
        };
        let is_remote = url.starts_with("http://") || url.starts_with("https://");
        let refresher = Refresher {
            url: url.clone(),
            proxy: parse_proxy(scope)?,
            ssl,
            validator,
            interval: if is_remote { duration("refresh.ms") } else { FILE_REFRESH_INTERVAL },
            backoff: duration("retry.backoff.ms"),
            backoff_max: duration("retry.backoff.max.ms"),
        };
        let invalid =
            |error| scope.error(JWKS_URL, error, "set it to the https: or file: URL of a JWKS");
        let first = match refresher.fetch_and_install_keys() {
            Err(error) if !is_remote => return Err(invalid(error)),
            first => first,
        };
        let (sender, requests) = sync_channel(1);
        thread::Builder::new()
            .name("jwks".into())
            .spawn(move || refresher.run(first, &requests))
            .map_err(invalid)?;
        Ok(Some(Self(sender)))
    }

    /// Asks for an early refresh, because a token named an unknown key.
    pub fn request_refresh(&self) {
        self.0.try_send(()).ok();
    }
}

fn parse_proxy(scope: &ListenerSettings<'_>) -> Result<Option<HttpProxy>, ConfigError> {
    let url = scope.properties.get(PROXY_URL).filter(|it| !it.is_empty());
    let invalid = |error| scope.error(PROXY_URL, error, "set it to http://HOST:PORT");
    url.map(|it| HttpProxy::parse(it)).transpose().map_err(invalid)
}

/// Checks the settings with which a listener verifies signed tokens. It needs an issuer: tenants that
/// share a provider's keys could otherwise log in as each other's users.
pub(crate) fn check_settings(scope: &ListenerSettings<'_>) -> Result<(), ConfigError> {
    const ISSUER: &str = "sasl.oauthbearer.expected.issuer";
    const ALLOW: &str = "sasl.oauthbearer.allow.unverified.issuer";
    parse_proxy(scope)?;
    let has = |key| scope.properties.get(key).is_some_and(|it| !it.is_empty());
    if !has(JWKS_URL) || has(ISSUER) || scope.properties[ALLOW].eq_ignore_ascii_case("true") {
        return Ok(());
    }
    let reason = "it is not set, so tokens of any issuer could log in";
    Err(scope.error(ISSUER, reason, format!("set it, or accept that with {ALLOW}=true")))
}

impl Refresher {
    fn fetch_and_install_keys(&self) -> io::Result<()> {
        self.validator
            .set_keys(&tls::http::fetch_through(self.proxy.as_ref(), &self.url, None, &self.ssl)?)
            .map_err(io::Error::other)
    }

    fn run(&self, mut last: io::Result<()>, requests: &Receiver<()>) {
        let mut backoff = self.backoff;
        loop {
            let wait;
            (wait, backoff) = match last {
                Ok(()) => (self.interval, self.backoff),
                Err(error) => {
                    tracing::warn!("cannot refresh the keys from {JWKS_URL}: {error}");
                    (backoff, backoff.saturating_mul(2).min(self.backoff_max))
                }
            };
            let request = requests.recv_timeout(wait);
            if request == Err(RecvTimeoutError::Disconnected) {
                return;
            }
            last = self.fetch_and_install_keys();
            if request.is_ok() {
                // Limit the refresh rate, so that unauthenticated clients cannot flood the OAuth
                // provider.
                thread::sleep(self.backoff_max);
            }
        }
    }
}
