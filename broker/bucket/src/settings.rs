//! Reads the `janus.remote.*` settings, and reports a wrong one by name.

use std::time::Duration;

use config::{Settings, setting};
use hyper::Uri;

pub(crate) const URL: &str = "janus.remote.url";

/// A wrong or missing setting. Its text contains no secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{setting}: {reason}; {remedy}")]
pub struct OpenError {
    /// The name of the setting.
    pub setting: String,
    pub reason: String,
    pub remedy: String,
}

impl OpenError {
    pub(crate) fn new(setting: &str, reason: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { setting: setting.into(), reason: reason.into(), remedy: remedy.into() }
    }
}

/// The value of a setting. An empty one counts as unset, as templates often produce it.
pub(crate) fn value<'a>(settings: &'a Settings, name: &str) -> Option<&'a str> {
    settings.raw_value_by_name(name).map(str::trim).filter(|it| !it.is_empty())
}

pub(crate) fn timeout(settings: &Settings) -> Duration {
    let timeout_ms = settings.get(setting!("janus.remote.request.timeout.ms"));
    Duration::from_millis(timeout_ms.unsigned_abs().into())
}

/// Fails if one of `names` is set, although `because` leaves it without effect.
pub(crate) fn reject_unused(
    settings: &Settings,
    names: &[&str],
    because: &str,
) -> Result<(), OpenError> {
    match names.iter().find(|name| value(settings, name).is_some()) {
        Some(name) => Err(OpenError::new(name, format!("it has no effect {because}"), "remove it")),
        None => Ok(()),
    }
}

/// Validates the URL of a server. Errors do not repeat it, because it may contain a password.
pub(crate) fn http_url(name: &str, url: &str) -> Result<Uri, OpenError> {
    let invalid =
        |reason| OpenError::new(name, reason, "use https://HOST:PORT or http://HOST:PORT");
    let uri: Uri = url.parse().map_err(|_| invalid("it is not a URL"))?;
    let Some(("http" | "https", authority)) = uri.scheme_str().zip(uri.authority()) else {
        return Err(invalid("it does not begin with https:// or http://"));
    };
    if url.contains(['@', '?', '#']) {
        return Err(invalid("it has a user, a password, a query or a fragment"));
    }
    let has_port = authority.as_str() != authority.host();
    if authority.host().is_empty() || has_port && authority.port_u16().is_none() {
        return Err(invalid("its host or port is invalid"));
    }
    Ok(uri)
}
