//! The identity of a client.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// A type and a name, such as `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Principal(Arc<str>);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("principal {0:?} is not of the form TYPE:NAME, for example User:alice")]
pub struct InvalidPrincipal(String);

impl Principal {
    pub fn user(name: &str) -> Self {
        Self(format!("User:{name}").into())
    }

    /// The principal of a client that has not authenticated.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// The name without the principal type: `alice` for `User:alice`.
    pub fn name(&self) -> &str {
        self.0.split_once(':').map_or("", |(_, name)| name)
    }

    /// Describes a likely typo in a syntactically valid principal, such as `user:` for `User:`.
    pub fn likely_typo(&self) -> Option<&'static str> {
        let kind = self.0.split_once(':').map_or("", |(kind, _)| kind);
        if kind != "User" && kind.trim_matches(['"', '\'', ' ']).eq_ignore_ascii_case("user") {
            return Some("the type must be written as User, without quotes");
        }
        // Detect a comma-separated list of principals. Commas are expected only in a distinguished
        // name.
        let parts = self.name().split(',').map(str::trim);
        let is_list = self.name().contains(',') && !self.name().contains('=');
        (is_list || parts.skip(1).any(|it| it.starts_with("User:")))
            .then_some("a comma does not separate principals")
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for Principal {
    type Err = InvalidPrincipal;

    fn from_str(text: &str) -> Result<Self, InvalidPrincipal> {
        match text.contains(':') {
            true => Ok(Self(text.into())),
            false => Err(InvalidPrincipal(text.chars().take(200).collect())),
        }
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_and_misspelled_types_are_reported_as_typos() {
        let mistake = |text: &str| text.parse::<Principal>().unwrap().likely_typo();
        for text in ["user:a", "\"User:a\"", "User:a,b", "User:a,User:b", "User:CN=a, User:CN=b"] {
            assert!(mistake(text).is_some(), "{text}");
        }
        for text in ["User:a", "User:*", "User:CN=a,O=b\\, Inc.", "Group:a"] {
            assert_eq!(mistake(text), None, "{text}");
        }
    }
}
