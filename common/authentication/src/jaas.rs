//! Parses `sasl.jaas.config` and JAAS files.
//!
//! ```text
//! file  = { NAME "{" { entry } "}" ";" }
//! entry = CLASS FLAG { KEY "=" VALUE } ";"
//! ```

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;

use crate::{ConfigError, Mechanism, Properties, non_empty_property};

pub(crate) const KEY: &str = "sasl.jaas.config";

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
const OAUTH: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
/// The JDK's module, and IBM's.
const KERBEROS: [&str; 2] = [
    "com.sun.security.auth.module.Krb5LoginModule",
    "com.ibm.security.auth.module.Krb5LoginModule",
];
const DIGEST: &str = "org.apache.zookeeper.server.auth.DigestLoginModule";

/// One login module and its options.
#[derive(Clone, PartialEq, Eq)]
pub struct LoginModuleEntry {
    pub class: String,
    pub options: Properties,
}

/// A parsed JAAS file: the login module entries of each section, by section name.
pub type File = BTreeMap<String, Vec<LoginModuleEntry>>;

/// A syntax error. It quotes no input, which may be a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected {expected} at line {line}, column {column}")]
pub struct SyntaxError {
    expected: &'static str,
    line: usize,
    column: usize,
}

impl LoginModuleEntry {
    /// The `username` and `password` options.
    pub fn credentials(&self) -> Option<(&str, &str)> {
        non_empty_property(&self.options, "username")
            .zip(non_empty_property(&self.options, "password"))
    }

    pub fn is_for_mechanism(&self, mechanism: Mechanism) -> bool {
        let class = match mechanism {
            Mechanism::Plain => PLAIN,
            Mechanism::ScramSha256 | Mechanism::ScramSha512 => SCRAM,
            Mechanism::OAuthBearer => OAUTH,
            Mechanism::Gssapi => return KERBEROS.contains(&self.class.as_str()),
        };
        self.class == class
    }

    /// Rejects a module that has no client in Janus.
    pub fn check_class_supported(&self) -> Result<(), ConfigError> {
        if [PLAIN, SCRAM, OAUTH, DIGEST].contains(&self.class.as_str()) {
            return Ok(());
        }
        let reason = format!("login module {} is not supported", self.class.escape_debug());
        Err(ConfigError::new(KEY, reason, "use Kafka's PLAIN, SCRAM or OAUTHBEARER login module"))
    }
}

impl fmt::Debug for LoginModuleEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Entry").field("class", &self.class).finish_non_exhaustive()
    }
}

/// Returns the JAAS options for a SASL mechanism: from `sasl.jaas.config` if it is set, otherwise
/// from the mechanism's login modules in `section` of the JAAS file.
pub fn login_module_options(
    mechanism: Mechanism,
    properties: &Properties,
    section: &[LoginModuleEntry],
) -> Result<Properties, ConfigError> {
    if let Some(text) = non_empty_property(properties, KEY) {
        let entry = parse_entry(text).map_err(|error| {
            ConfigError::new(KEY, error, "write CLASS required KEY=\"VALUE\" ...;")
        })?;
        if !entry.is_for_mechanism(mechanism) {
            entry.check_class_supported()?;
        }
        return Ok(entry.options);
    }
    let mut others = section.iter().filter(|entry| !entry.is_for_mechanism(Mechanism::Gssapi));
    others.try_for_each(LoginModuleEntry::check_class_supported)?;
    // Iterate in reverse, so that the first entry's options overwrite those of later ones.
    let entries = section.iter().rev().filter(|entry| entry.is_for_mechanism(mechanism));
    Ok(entries.flat_map(|entry| entry.options.clone()).collect())
}

/// Parses exactly one entry.
pub fn parse_entry(text: &str) -> Result<LoginModuleEntry, SyntaxError> {
    let mut parser = Parser { text, rest: text };
    let entry = parser.entry()?;
    if parser.skip_trivia_and_check_end() {
        Ok(entry)
    } else {
        Err(parser.error("only one login module"))
    }
}

pub fn parse_file(text: &str) -> Result<File, SyntaxError> {
    let mut parser = Parser { text, rest: text.trim_start_matches('\u{feff}') };
    let mut file = File::new();
    while !parser.skip_trivia_and_check_end() {
        let name = parser.parse_word_or_quoted("a section name")?;
        if file.contains_key(&name) {
            return Err(parser.error("a section name that is not used yet"));
        }
        parser.expect('{', "'{'")?;
        let entries = file.entry(name).or_default();
        while !parser.consume_symbol('}') {
            entries.push(parser.entry()?);
        }
        parser.expect(';', "';'")?;
    }
    Ok(file)
}

/// The byte ranges of a file's comments and white space, up to its first syntax error.
pub fn comments(text: &str) -> Vec<Range<usize>> {
    let (mut parser, mut comments) = (Parser { text, rest: text }, Vec::new());
    loop {
        let start = text.len() - parser.rest.len();
        let is_end = parser.skip_trivia_and_check_end();
        comments.push(start..text.len() - parser.rest.len());
        let is_symbol = parser.next_if(|it| "=;{}".contains(it)).is_some();
        if is_end || (!is_symbol && parser.parse_word_or_quoted("a word").is_err()) {
            return comments;
        }
    }
}

struct Parser<'a> {
    text: &'a str,
    rest: &'a str,
}

impl Parser<'_> {
    fn entry(&mut self) -> Result<LoginModuleEntry, SyntaxError> {
        let class = self.parse_word_or_quoted("a login module")?;
        let flags = "required, requisite, sufficient or optional";
        let flag = self.parse_word_or_quoted(flags)?.to_lowercase();
        if !["required", "requisite", "sufficient", "optional"].contains(&flag.as_str()) {
            return Err(self.error(flags));
        }
        let mut options = Properties::new();
        while !self.consume_symbol(';') {
            let key = self.parse_word_or_quoted("an option or ';'")?;
            self.expect('=', "'='")?;
            options.insert(key, self.parse_word_or_quoted("a value")?);
        }
        Ok(LoginModuleEntry { class, options })
    }

    fn parse_word_or_quoted(&mut self, expected: &'static str) -> Result<String, SyntaxError> {
        if let Some(quote) = ['"', '\''].into_iter().find(|quote| self.consume_symbol(*quote)) {
            return self.parse_quoted(quote).ok_or_else(|| self.error("a closing quote"));
        }
        let end = self
            .rest
            .find(|it: char| it.is_whitespace() || it.is_control() || "=;{}\"'/".contains(it));
        let (word, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
        self.rest = rest;
        if word.is_empty() { Err(self.error(expected)) } else { Ok(word.into()) }
    }

    fn parse_quoted(&mut self, quote: char) -> Option<String> {
        let mut value = String::new();
        loop {
            match self.next_if(|it| it != '\n' && it != '\r')? {
                '\\' => value.push(self.parse_escape()?),
                end if end == quote => return Some(value),
                other => value.push(other),
            }
        }
    }

    /// Parses an escape sequence as Java's `StreamTokenizer` does.
    fn parse_escape(&mut self) -> Option<char> {
        Some(match self.next_if(|_| true)? {
            'a' => '\x07',
            'b' => '\x08',
            'f' => '\x0c',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\x0b',
            first @ '0'..='7' => {
                let more = std::iter::from_fn(|| self.next_if(|it| it.is_digit(8))?.to_digit(8));
                let more = more.take(if first <= '3' { 2 } else { 1 });
                char::from_u32(more.fold(first.to_digit(8)?, |code, digit| code * 8 + digit))?
            }
            other => other,
        })
    }

    fn expect(&mut self, symbol: char, expected: &'static str) -> Result<(), SyntaxError> {
        if self.consume_symbol(symbol) { Ok(()) } else { Err(self.error(expected)) }
    }

    fn consume_symbol(&mut self, symbol: char) -> bool {
        !self.skip_trivia_and_check_end() && self.next_if(|it| it == symbol).is_some()
    }

    fn next_if(&mut self, wanted: impl Fn(char) -> bool) -> Option<char> {
        let next = self.rest.chars().next().filter(|it| wanted(*it))?;
        self.rest = &self.rest[next.len_utf8()..];
        Some(next)
    }

    fn skip_trivia_and_check_end(&mut self) -> bool {
        loop {
            self.rest = self.rest.trim_start();
            if let Some(comment) = self.rest.strip_prefix("//") {
                self.rest = comment.split_once(['\n', '\r']).map_or("", |(_, rest)| rest);
            } else if let Some((_, rest)) =
                self.rest.strip_prefix("/*").and_then(|it| it.split_once("*/"))
            {
                self.rest = rest;
            } else {
                return self.rest.is_empty();
            }
        }
    }

    fn error(&self, expected: &'static str) -> SyntaxError {
        let read = &self.text[..self.text.len() - self.rest.len()];
        let column = 1 + read.chars().rev().take_while(|it| *it != '\n').count();
        SyntaxError { expected, line: 1 + read.matches('\n').count(), column }
    }
}
