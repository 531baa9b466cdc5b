//! `ssl.principal.mapping.rules`: from a certificate's distinguished name to a user name.

use fancy_regex::{Captures, Regex, RegexBuilder};

use crate::ConfigError;

const BACKTRACK_STEPS_MAX: usize = 100_000;

/// An ordered list of principal mapping rules. The first rule that matches the whole distinguished
/// name applies.
#[derive(Clone, Debug)]
pub struct MappingRules(Vec<Rule>);

#[derive(Clone, Debug)]
enum Rule {
    Default,
    Replace { pattern: Box<Regex>, replacement: String, case: fn(&str) -> String },
}

impl MappingRules {
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let (mut rules, mut rest) = (Vec::new(), text);
        loop {
            rest = rest.trim_start_matches(|it: char| it == ',' || it.is_whitespace());
            if rest.is_empty() && !rules.is_empty() {
                return Ok(Self(rules));
            }
            let number = rules.len() + 1;
            let malformed = || invalid_rule_error(format!("rule {number} is malformed"));
            let parts = match rest.strip_prefix("RULE:") {
                Some(body) => {
                    rest = body;
                    Some(
                        take_until_slash(&mut rest)
                            .zip(take_until_slash(&mut rest))
                            .ok_or_else(malformed)?,
                    )
                }
                None => None,
            };
            let (tail, next) = rest.split_once(',').unwrap_or((rest, ""));
            rest = next;
            rules.push(match (parts, tail.trim()) {
                (None, "DEFAULT") => Rule::Default,
                (Some(parts), "") => Rule::new(parts, str::to_owned)?,
                (Some(parts), "L") => Rule::new(parts, str::to_lowercase)?,
                (Some(parts), "U") => Rule::new(parts, str::to_uppercase)?,
                _ => return Err(malformed()),
            });
        }
    }

    /// Maps a certificate's distinguished name to a user name. Returns `None` if the client must be
    /// rejected.
    pub fn apply(&self, name: &str) -> Option<String> {
        for rule in &self.0 {
            let Rule::Replace { pattern, replacement, case } = rule else {
                return Some(name.into());
            };
            // Reject the client if the regex exceeds its backtracking limit, rather than trying a
            // later rule.
            let Some(captures) = pattern.captures(name).ok()? else { continue };
            return Some(case(&expand_replacement(replacement, &captures)));
        }
        None
    }
}

impl Rule {
    fn new(
        (pattern, replacement): (&str, &str),
        case: fn(&str) -> String,
    ) -> Result<Self, ConfigError> {
        let compiled = compile(&format!(r"\A(?:{pattern})\z"))
            .map_err(|error| invalid_rule_error(format!("invalid pattern '{pattern}': {error}")))?;
        Ok(Self::Replace { pattern: Box::new(compiled), replacement: replacement.into(), case })
    }
}

pub(crate) fn compile(pattern: &str) -> Result<Regex, fancy_regex::Error> {
    RegexBuilder::new(pattern).backtrack_limit(BACKTRACK_STEPS_MAX).build()
}

/// Fills in the groups of a match, with the syntax of Java's replacements.
pub(crate) fn expand_replacement(replacement: &str, captures: &Captures<'_, str>) -> String {
    let (mut user, mut rest) = (String::new(), replacement.chars());
    while let Some(character) = rest.next() {
        let text = rest.as_str();
        if character == '\\' {
            user.extend(rest.next());
        } else if character != '$' {
            user.push(character);
        } else if let Some((group, after)) =
            text.strip_prefix('{').and_then(|it| it.split_once('}'))
        {
            user.extend(captures.name(group).map(|it| it.as_str()));
            rest = after.chars();
        } else if let Some((group, after)) = group_number(text, captures.len()) {
            user.extend(captures.get(group).map(|it| it.as_str()));
            rest = after.chars();
        } else {
            user.push('$');
        }
    }
    user
}

/// Parses the number after `$` in a replacement, and also returns the remaining text. As in Java,
/// it takes the longest number that names a capture group.
fn group_number(text: &str, groups: usize) -> Option<(usize, &str)> {
    let digits = text.bytes().take(4).take_while(u8::is_ascii_digit).count();
    (1..=digits).rev().find_map(|length| {
        let number = text[..length].parse().ok().filter(|number| *number < groups)?;
        Some((number, &text[length..]))
    })
}

fn take_until_slash<'a>(text: &mut &'a str) -> Option<&'a str> {
    let mut escaped = false;
    let (part, rest) = text.split_once(|it| {
        let is_end = it == '/' && !escaped;
        escaped = it == '\\' && !escaped;
        is_end
    })?;
    *text = rest;
    Some(part)
}

fn invalid_rule_error(reason: String) -> ConfigError {
    ConfigError::new(
        "ssl.principal.mapping.rules",
        reason,
        "write RULE:PATTERN/REPLACEMENT/[L|U] or DEFAULT",
    )
}
