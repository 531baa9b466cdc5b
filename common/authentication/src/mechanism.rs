//! The supported SASL mechanisms.

use std::fmt;
use std::str::FromStr;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mechanism {
    Plain,
    ScramSha256,
    ScramSha512,
    OAuthBearer,
    Gssapi,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("SASL mechanism {0} is not supported")]
pub struct UnsupportedMechanism(String);

impl UnsupportedMechanism {
    pub const SUGGESTION: &str = "use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER";
    pub const SUGGESTION_FOR_LISTENERS: &str =
        "use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or GSSAPI";

    /// Janus's own clients have no Kerberos.
    pub(crate) fn gssapi() -> Self {
        Self(Mechanism::Gssapi.name().into())
    }
}

impl Mechanism {
    /// The mechanisms that Janus also has a client for.
    pub const WITH_CLIENT: [Self; 4] =
        [Self::Plain, Self::ScramSha256, Self::ScramSha512, Self::OAuthBearer];

    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
            Self::OAuthBearer => "OAUTHBEARER",
            Self::Gssapi => "GSSAPI",
        }
    }
}

impl FromStr for Mechanism {
    type Err = UnsupportedMechanism;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        let mut all = Self::WITH_CLIENT.into_iter().chain([Self::Gssapi]);
        let known = all.find(|known| known.name().eq_ignore_ascii_case(name.trim()));
        known.ok_or_else(|| UnsupportedMechanism(name.into()))
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
