//! Keeps the OAuth provider's signing keys up to date, so that a login never waits for the provider.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;
use std::{io, thread};

use authentication::Properties;
use authentication::oauth::{JWKS_URL, Validator};
use config::ConfigError;

use crate::scope::ListenerSettings;

const FILE_REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// The handle of a thread that fetches a JWKS. The thread ends when this is dropped.
pub struct KeyRefreshHandle(SyncSender<()>);

struct Refresher {
    url: String,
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

impl Refresher {
    fn fetch_and_install_keys(&self) -> io::Result<()> {
        self.validator
            .set_keys(&tls::http::fetch(&self.url, None, &self.ssl)?)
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
