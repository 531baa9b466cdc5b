//! Accepts only requests from the console's own page, and rejects those from other sites in the
//! same browser.
//!
//! Remote visitors, and all visitors of a secured cluster, need the access token that the console
//! prints at startup.

/// The parts of an HTTP request that the guard checks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RequestInfo<'a> {
    /// The `Host` header.
    pub host: &'a str,
    /// The `Origin` header, if the browser sent one.
    pub origin: Option<&'a str>,
    /// `Sec-Fetch-Site`: how the requesting page's origin relates to ours.
    pub site: Option<&'a str>,
    /// Whether the browser is navigating to the console's page, as when following a link. This is
    /// allowed from other sites, because they cannot read the response.
    pub follows_link: bool,
    pub token: Option<&'a str>,
}

/// Why a request is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rejection {
    /// The `Host` header is not a loopback name, so the request may be a DNS rebinding attack.
    Host,
    /// A cross-origin request.
    Origin,
    /// The token is missing or wrong.
    Token,
}

#[derive(Clone, Debug)]
pub(crate) struct AccessGuard {
    /// The access token that requests must carry. `None` accepts only local requests.
    pub token: Option<String>,
}

impl AccessGuard {
    pub(crate) fn check(&self, visitor: RequestInfo<'_>) -> Result<(), Rejection> {
        match &self.token {
            None if !is_this_machine(visitor.host) => return Err(Rejection::Host),
            Some(token) if !visitor.token.is_some_and(|it| constant_time_eq(it, token)) => {
                return Err(Rejection::Token);
            }
            _ => {}
        }
        let is_ours = |origin: &str| {
            let host = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
            host == Some(visitor.host)
        };
        let is_foreign = visitor.site.is_some_and(|it| !["same-origin", "none"].contains(&it));
        match visitor.origin {
            Some(origin) if !is_ours(origin) => Err(Rejection::Origin),
            _ if is_foreign && !visitor.follows_link => Err(Rejection::Origin),
            _ => Ok(()),
        }
    }
}

/// Whether a `Host` header names this machine. Ignores the port, which may be forwarded.
fn is_this_machine(host: &str) -> bool {
    let name = match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|it| it.is_ascii_digit()) => name,
        _ => host,
    };
    ["localhost", "127.0.0.1", "[::1]"].contains(&name)
}

fn constant_time_eq(one: &str, other: &str) -> bool {
    let differences = one.bytes().zip(other.bytes()).fold(0, |all, (a, b)| all | (a ^ b));
    one.len() == other.len() && differences == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cross_origin_requests_are_rejected() {
        let guard = AccessGuard { token: None };
        let ours = RequestInfo { host: "localhost:8080", ..Default::default() };
        let origin = |origin| RequestInfo { origin: Some(origin), ..ours };
        let site = |site| RequestInfo { site: Some(site), ..ours };
        assert_eq!(guard.check(ours), Ok(()), "a program");
        assert_eq!(guard.check(origin("http://localhost:8080")), Ok(()));
        assert_eq!(guard.check(site("same-origin")), Ok(()));
        for foreign in ["http://evil.example", "http://localhost:3000", "null", ""] {
            assert_eq!(guard.check(origin(foreign)), Err(Rejection::Origin), "{foreign}");
        }
        assert_eq!(guard.check(site("cross-site")), Err(Rejection::Origin), "an image, a script");
        let link = RequestInfo { follows_link: true, ..site("cross-site") };
        assert_eq!(guard.check(link), Ok(()), "a colleague has sent an address");
        // Reject foreign host names, as sent in a DNS rebinding attack, where the attacker's name
        // resolves to this machine.
        for host in ["evil.example:8080", "localhost.evil.example", "127.0.0.1.evil.example:80", ""]
        {
            assert_eq!(guard.check(RequestInfo { host, ..ours }), Err(Rejection::Host), "{host}");
        }
        for host in ["127.0.0.1:8080", "[::1]:8080", "localhost"] {
            assert_eq!(guard.check(RequestInfo { host, ..ours }), Ok(()), "{host}");
        }
    }

    #[test]
    fn remote_access_requires_the_token() {
        let guard = AccessGuard { token: Some("secret".into()) };
        let host = "kafka1.example:8080";
        let with = |token| guard.check(RequestInfo { host, token, ..Default::default() });
        assert_eq!(with(Some("secret")), Ok(()));
        for wrong in [None, Some(""), Some("secre"), Some("secrets"), Some("Secret")] {
            assert_eq!(with(wrong), Err(Rejection::Token));
        }
        let foreign = RequestInfo {
            host,
            token: Some("secret"),
            origin: Some("http://evil.example"),
            ..Default::default()
        };
        assert_eq!(guard.check(foreign), Err(Rejection::Origin));
    }
}
