//! Selects topics and groups by regular expressions.

use std::fmt;
use std::str::FromStr;

use regex::Regex;
use regex_automata::hybrid::dfa::DFA;
use regex_automata::{Anchored, Input};
use serde::{Deserialize, Serialize};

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

    /// Whether a matching name can start with `prefix`. It is also true if that cannot be decided.
    fn may_match_prefix(&self, prefix: &str) -> bool {
        let is_ruled_out = || {
            let automaton = DFA::new(self.regex.as_str()).ok()?;
            let (cache, input) =
                (&mut automaton.create_cache(), Input::new("").anchored(Anchored::Yes));
            let start = automaton.start_state_forward(cache, &input).ok()?;
            let end =
                prefix.bytes().try_fold(start, |state, it| automaton.next_state(cache, state, it));
            Some(end.ok()?.is_dead())
        };
        is_ruled_out() != Some(true)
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

/// The names that match one pattern and none of some others.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    included: Pattern,
    excluded: Vec<Pattern>,
}

/// A [`Selection`] as the progress stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SelectionText {
    included: String,
    excluded: Vec<String>,
}

impl Selection {
    /// Without `included`, every name is included.
    pub fn new(included: Option<Pattern>, excluded: Option<Pattern>) -> Self {
        Self { included: included.unwrap_or_default(), excluded: Vec::from_iter(excluded) }
    }

    pub fn matches(&self, name: &str) -> bool {
        self.included.matches(name) && !self.excludes(name)
    }

    /// Whether an included name can start with `prefix`, whatever is excluded.
    pub(crate) fn may_match_prefix(&self, prefix: &str) -> bool {
        self.included.may_match_prefix(prefix)
    }

    /// Whether an expression says which names are included.
    pub(crate) fn is_explicit(&self) -> bool {
        self.included.text != EVERY_NAME
    }

    pub(crate) fn excludes(&self, name: &str) -> bool {
        self.excluded.iter().any(|it| it.matches(name))
    }

    pub(crate) fn with_exclusions_of(mut self, other: &Self) -> Self {
        self.excluded.extend(other.excluded.iter().cloned());
        self
    }

    pub(crate) fn text(&self) -> SelectionText {
        let excluded = self.excluded.iter().map(ToString::to_string).collect();
        SelectionText { included: self.included.to_string(), excluded }
    }

    /// The flags that make this selection of topics.
    pub(crate) fn topic_flags(&self) -> String {
        let excluded = self.excluded.iter().map(|it| format!(" --exclude-topics '{it}'"));
        format!("--topics '{}'{}", self.included, String::from_iter(excluded))
    }
}

impl From<Pattern> for Selection {
    fn from(included: Pattern) -> Self {
        Self::new(Some(included), None)
    }
}

impl SelectionText {
    pub(crate) fn parse(&self) -> Option<Selection> {
        let excluded = self.excluded.iter().map(|it| it.parse().ok()).collect::<Option<_>>()?;
        Some(Selection { included: self.included.parse().ok()?, excluded })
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

    #[test]
    fn a_prefix_may_match_if_some_name_continues_it() {
        let pattern: Pattern = r"shop\..*\.v[0-9]+|orders".parse().unwrap();
        let prefixes = ["sh", "shop.payroll.", "orders", "orders.", "hr."];
        assert_eq!(
            prefixes.map(|it| pattern.may_match_prefix(it)),
            [true, true, true, false, false]
        );
    }

    #[test]
    fn a_stored_selection_keeps_its_exclusions() {
        let selection = Selection::new("shop.*".parse().ok(), "shop.payroll".parse().ok());
        let stored = selection.text().parse().unwrap();
        assert_eq!(
            ["shop.a", "shop.payroll", "a"].map(|it| stored.matches(it)),
            [true, false, false]
        );
    }
}
