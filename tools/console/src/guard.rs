//! Accepts only requests from the console's own page, and rejects those from other sites in the
//! same browser.
//!
//! Remote visitors, and all visitors of a secured cluster, need the access token that the console
//! prints at startup.

/// The parts of an HTTP request that the guard checks.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Visitor<'a> {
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
pub(crate) enum Refusal {
    /// The `Host` header is not a loopback name, so the request may be a DNS rebinding attack.
    Host,
    /// A cross-origin request.
    Origin,
    /// The token is missing or wrong.
    Token,
}

#[derive(Clone, Debug)]
pub(crate) struct Guard {
    /// The access token that requests must carry. `None` accepts only local requests.
    pub token: Option<String>,
}

impl Guard {
    pub(crate) fn check(&self, visitor: Visitor<'_>) -> Result<(), Refusal> {
        match &self.token {
            None if !is_this_machine(visitor.host) => return Err(Refusal::Host),
            Some(token) if !visitor.token.is_some_and(|it| is_equal(it, token)) => {
                return Err(Refusal::Token);
            }
            _ => {}
        }
        let is_ours = |origin: &str| {
            let host = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
            host == Some(visitor.host)
        };
        let is_foreign = visitor.site.is_some_and(|it| !["same-origin", "none"].contains(&it));
        match visitor.origin {
            Some(origin) if !is_ours(origin) => Err(Refusal::Origin),
            _ if is_foreign && !visitor.follows_link => Err(Refusal::Origin),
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

/// Compares in constant time.
fn is_equal(one: &str, other: &str) -> bool {
    let differences = one.bytes().zip(other.bytes()).fold(0, |all, (a, b)| all | (a ^ b));
    one.len() == other.len() && differences == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_foreign_page_reaches_nothing() {
        let guard = Guard { token: None };
        let ours = Visitor { host: "localhost:8080", ..Default::default() };
        let origin = |origin| Visitor { origin: Some(origin), ..ours };
        let site = |site| Visitor { site: Some(site), ..ours };
        assert_eq!(guard.check(ours), Ok(()), "a program");
        assert_eq!(guard.check(origin("http://localhost:8080")), Ok(()));
        assert_eq!(guard.check(site("same-origin")), Ok(()));
        for foreign in ["http://evil.example", "http://localhost:3000", "null", ""] {
            assert_eq!(guard.check(origin(foreign)), Err(Refusal::Origin), "{foreign}");
        }
        assert_eq!(guard.check(site("cross-site")), Err(Refusal::Origin), "an image, a script");
        let link = Visitor { follows_link: true, ..site("cross-site") };
        assert_eq!(guard.check(link), Ok(()), "a colleague has sent an address");
        // Reject foreign host names, as sent in a DNS rebinding attack, where the attacker's name
        // resolves to this machine.
        for host in ["evil.example:8080", "localhost.evil.example", "127.0.0.1.evil.example:80", ""]
        {
            assert_eq!(guard.check(Visitor { host, ..ours }), Err(Refusal::Host), "{host}");
        }
        for host in ["127.0.0.1:8080", "[::1]:8080", "localhost"] {
            assert_eq!(guard.check(Visitor { host, ..ours }), Ok(()), "{host}");
        }
    }

    #[test]
    fn from_elsewhere_one_needs_the_token() {
        let guard = Guard { token: Some("secret".into()) };
        let host = "kafka1.example:8080";
        let with = |token| guard.check(Visitor { host, token, ..Default::default() });
        assert_eq!(with(Some("secret")), Ok(()));
        for wrong in [None, Some(""), Some("secre"), Some("secrets"), Some("Secret")] {
            assert_eq!(with(wrong), Err(Refusal::Token));
        }
        let foreign = Visitor {
            host,
            token: Some("secret"),
            origin: Some("http://evil.example"),
            ..Default::default()
        };
        assert_eq!(guard.check(foreign), Err(Refusal::Origin));
    }
}
