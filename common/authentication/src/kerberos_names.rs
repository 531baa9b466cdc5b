//! `sasl.kerberos.principal.to.local.rules`: from a Kerberos principal to a user name.

use fancy_regex::Regex;

use crate::ConfigError;
use crate::mapping::{compile, expand_replacement};

/// An ordered list of rules. The first one that matches applies.
#[derive(Clone, Debug)]
pub struct NameRules(Vec<Option<Rule>>);

/// `RULE:[COMPONENTS:FORMAT](PATTERN)s/FROM/TO/g/L`. `DEFAULT` has none.
#[derive(Clone, Debug)]
struct Rule {
    components: usize,
    /// `$0` is the realm, and `$1` and `$2` are the components.
    format: String,
    pattern: Option<Regex>,
    substitution: Option<Substitution>,
    case: fn(&str) -> String,
}

#[derive(Clone, Debug)]
struct Substitution {
    from: Regex,
    to: String,
    is_global: bool,
}

impl NameRules {
    pub const KEY: &str = "sasl.kerberos.principal.to.local.rules";

    /// As in Kafka, every comma separates two rules.
    pub fn parse(text: &str) -> Result<Self, ConfigError> {
        let rules = text.split(',').map(str::trim).filter(|it| !it.is_empty());
        let rules = (1..).zip(rules).map(|(number, text)| match text {
            "DEFAULT" => Ok(None),
            _ => Rule::parse(text).map(Some).map_err(|reason| format!("rule {number} {reason}")),
        });
        let rules: Result<Vec<_>, _> = rules.collect();
        let rules =
            rules.and_then(|it| if it.is_empty() { Err("it has no rule".into()) } else { Ok(it) });
        let suggestion = "write RULE:[COMPONENTS:FORMAT](PATTERN)s/FROM/TO/[g][/L|/U] or DEFAULT";
        rules.map(Self).map_err(|reason| ConfigError::new(Self::KEY, reason, suggestion))
    }

    /// The user name of a principal, or `None` if it must be rejected.
    pub fn apply(&self, principal: &str, default_realm: &str) -> Option<String> {
        // An escaped separator would be mistaken for a real one.
        let (name, realm) = principal.split_once('@').filter(|_| !principal.contains('\\'))?;
        let parts = Vec::from_iter([realm].into_iter().chain(name.split('/')));
        if parts.len() > 3 || realm.contains(['@', '/']) {
            return None;
        }
        for rule in &self.0 {
            let user = match rule {
                None => (realm == default_realm).then(|| parts[1].to_owned()),
                // A pattern that exceeds its backtracking limit rejects the client.
                Some(rule) => rule.apply(&parts).ok()?,
            };
            if let Some(user) = user {
                return Some(user).filter(|it| !it.is_empty() && !it.contains(['@', '/']));
            }
        }
        None
    }
}

impl Rule {
    fn parse(text: &str) -> Result<Self, String> {
        let malformed = || "is malformed".to_owned();
        let regex =
            |pattern: &str| compile(pattern).map_err(|it| format!("has an invalid pattern: {it}"));
        let (head, mut rest) =
            text.strip_prefix("RULE:[").and_then(|it| it.split_once(']')).ok_or_else(malformed)?;
        let (components, format) = head.split_once(':').ok_or_else(malformed)?;
        let components: u8 = components.parse().map_err(|_| malformed())?;
        if fill(format, &vec![""; usize::from(components) + 1]).is_none() {
            return Err(format!("has a format with other parameters than $0 to ${components}"));
        }
        let (mut pattern, mut substitution) = (None, None);
        if let Some(opened) = rest.strip_prefix('(') {
            let whole;
            (whole, rest) = opened.split_once(')').ok_or_else(malformed)?;
            pattern = Some(regex(&format!(r"\A(?:{whole})\z"))?);
        }
        if let Some(opened) = rest.strip_prefix("s/") {
            let [from, to, flags] = Vec::from_iter(opened.splitn(3, '/'))[..] else {
                return Err(malformed());
            };
            rest = flags.strip_prefix('g').unwrap_or(flags);
            let is_global = rest.len() < flags.len();
            substitution = Some(Substitution { from: regex(from)?, to: to.into(), is_global });
        }
        let case = match rest.strip_prefix('/').unwrap_or(rest) {
            "" => str::to_owned,
            "L" => str::to_lowercase,
            "U" => str::to_uppercase,
            _ => return Err(malformed()),
        };
        Ok(Self {
            components: components.into(),
            format: format.into(),
            pattern,
            substitution,
            case,
        })
    }

    /// `parts` are the realm and the components.
    fn apply(&self, parts: &[&str]) -> Result<Option<String>, fancy_regex::Error> {
        let Some(name) = fill(&self.format, parts).filter(|_| parts.len() == self.components + 1)
        else {
            return Ok(None);
        };
        if let Some(pattern) = &self.pattern
            && !pattern.is_match(&name)?
        {
            return Ok(None);
        }
        let Some(Substitution { from, to, is_global }) = &self.substitution else {
            return Ok(Some((self.case)(&name)));
        };
        let (mut user, mut copied) = (String::new(), 0);
        for captures in
            from.captures_iter(name.as_str()).take(if *is_global { usize::MAX } else { 1 })
        {
            let captures = captures?;
            let found = captures.get(0).map_or(copied..copied, |it| it.range());
            user += name.get(copied..found.start).unwrap_or_default();
            user += &expand_replacement(to, &captures);
            copied = found.end;
        }
        Ok(Some((self.case)(&(user + &name[copied..]))))
    }
}

/// Replaces each `$NUMBER` with that part. `None` if there is no such part.
fn fill(format: &str, parts: &[&str]) -> Option<String> {
    let mut pieces = format.split('$');
    let first = pieces.next()?.to_owned();
    pieces.try_fold(first, |filled, piece| {
        let (number, text) = piece.split_at(piece.bytes().take_while(u8::is_ascii_digit).count());
        Some(filled + parts.get(number.parse::<usize>().ok()?)? + text)
    })
}
