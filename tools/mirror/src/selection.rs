//! Selects topics and groups by a regular expression.

use std::fmt;
use std::str::FromStr;

use regex::Regex;

use crate::MirrorError;

const EVERY_NAME: &str = "(?s).*";

/// A regular expression that must match a whole name, as in a consumer's subscription.
#[derive(Clone, Debug)]
pub struct Pattern {
    text: String,
    regex: Regex,
}

impl Pattern {
    pub fn matches(&self, name: &str) -> bool {
        self.regex.is_match(name)
    }

    /// Whether no expression was given.
    pub(crate) fn is_default(&self) -> bool {
        self.text == EVERY_NAME
    }
}

impl Default for Pattern {
    /// Matches every name.
    fn default() -> Self {
        EVERY_NAME.parse().expect("a valid expression")
    }
}

impl FromStr for Pattern {
    type Err = MirrorError;

    fn from_str(text: &str) -> Result<Self, MirrorError> {
        // The text alone is compiled first, because `a)|(b` is valid only inside the anchors.
        let regex = Regex::new(text).and_then(|_| Regex::new(&format!("^(?:{text})$")));
        let regex = regex.map_err(|error| MirrorError::Usage(error.to_string()))?;
        Ok(Self { text: text.to_owned(), regex })
    }
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names() {
        let pattern: Pattern = "orders|pay.*".parse().unwrap();
        assert!(pattern.matches("orders") && pattern.matches("payments"));
        assert!(!pattern.matches("orders-2") && !pattern.matches("prepay"));
        assert!("a)|(b".parse::<Pattern>().is_err() && "*".parse::<Pattern>().is_err());
    }
}
