//! Subscriptions by regular expression: RE2 syntax, matched against the whole topic name in linear
//! time.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use regex::bytes::{Regex, RegexBuilder};

use crate::Name;

pub(crate) const PATTERN_BYTES_MAX: usize = 16 * 1024;
const COMPILED_BYTES_MAX: usize = 1024 * 1024;

/// A compiled regular expression.
#[derive(Debug)]
pub struct TopicPattern(Regex);

#[derive(Debug, thiserror::Error)]
pub enum PatternError {
    #[error("the regular expression has {0} bytes, but the limit is {PATTERN_BYTES_MAX}")]
    TooLong(usize),
    #[error("the subscription is not a valid RE2 regular expression: {}", error_summary(.0))]
    Invalid(#[from] regex::Error),
}

/// Returns the last line of the error message. The other lines repeat the whole pattern.
fn error_summary(error: &regex::Error) -> String {
    error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
}

impl TopicPattern {
    /// Compiles a pattern. This can take milliseconds, so the broker calls it on a background
    /// thread.
    pub fn compile(pattern: &str) -> Result<Self, PatternError> {
        if pattern.len() > PATTERN_BYTES_MAX {
            return Err(PatternError::TooLong(pattern.len()));
        }
        let pattern = escape_quoted_literals(pattern);
        // Validate the bare pattern first: wrapping it in parentheses to anchor it would make an
        // invalid pattern such as `a)(b` valid.
        build(&pattern)?;
        Ok(Self(build(&format!(r"\A(?:{pattern})\z"))?))
    }

    pub fn matches(&self, topic: &str) -> bool {
        self.0.is_match(topic.as_bytes())
    }
}

/// Compiles without Unicode support if possible: topic names are ASCII, and `\w` then compiles to a
/// far smaller program. Only classes such as `\pL` need Unicode.
fn build(pattern: &str) -> Result<Regex, regex::Error> {
    let mut builder = RegexBuilder::new(pattern);
    builder.size_limit(COMPILED_BYTES_MAX).octal(true);
    builder.unicode(false).build().or_else(|_| builder.unicode(true).build())
}

/// Rewrites RE2's `\Q...\E`, which Java's `Pattern.quote` produces and the `regex` crate lacks.
fn escape_quoted_literals(mut rest: &str) -> String {
    let mut expanded = String::new();
    while let Some((before, after)) = rest.split_once('\\') {
        expanded.push_str(before);
        let mut characters = after.chars();
        let escaped = characters.next();
        rest = characters.as_str();
        if escaped == Some('Q') {
            let literal;
            (literal, rest) = rest.split_once(r"\E").unwrap_or((rest, ""));
            expanded.push_str(&regex::escape(literal));
        } else {
            expanded.push('\\');
            expanded.extend(escaped);
        }
    }
    expanded + rest
}

type Search = dyn Fn(&TopicPattern) -> BTreeSet<Name> + Send + Sync;

/// Finds the topics that match a pattern and that the sender of a heartbeat is authorized to
/// describe.
#[derive(Clone)]
pub struct TopicSearch(pub Arc<Search>);

impl fmt::Debug for TopicSearch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TopicSearch")
    }
}

impl PartialEq for TopicSearch {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names() {
        for (pattern, matching, other) in [
            ("orders", "orders", "orders-eu"),
            ("a|ab", "ab", "abc"),
            ("(^a.*)|(^b$)", "ax", "bx"),
            (r"\Qa.b\E-\d+", "a.b-12", "axb-12"),
            (r"\\Q|x", "x", "Q"),
            (r"(?i)\pL+", "Ab", "a1"),
            (r"\w{1,249}", "a_1", "a-1"),
        ] {
            let compiled = TopicPattern::compile(pattern).unwrap();
            assert!(compiled.matches(matching) && !compiled.matches(other), "{pattern}");
        }
    }

    #[test]
    fn invalid_and_oversized_patterns_are_rejected() {
        let (long, deep) = ("a".repeat(20_000), "(".repeat(5_000) + &")".repeat(5_000));
        for pattern in ["[", "a)(b", "a\\", "(?=a)", "((a{1000}){1000}){1000}", &long, &deep] {
            assert!(TopicPattern::compile(pattern).is_err(), "{pattern}");
        }
    }
}
