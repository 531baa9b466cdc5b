//! Parses `server.properties`, which has the syntax of Java's `Properties`.
//!
//! A line is a comment (`#` or `!`), or a key and a value separated by `=`, `:` or white space. A
//! backslash at the end of a line continues it; elsewhere it escapes the next character.

use std::iter::Peekable;
use std::ops::Range;
use std::path::Path;
use std::str::Chars;

use util::text;

/// One key and its value, and the line on which it begins, counted from 1.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Property {
    pub(crate) line: usize,
    pub(crate) key: String,
    pub(crate) value: String,
    /// A warning if the value seems to include something by mistake, such as quotes or a comment.
    pub(crate) pitfall: Option<&'static str>,
    /// The keys that this property's continuation lines would set if they were separate properties.
    /// Used to detect an accidental trailing backslash.
    pub(crate) continued_keys: Vec<String>,
}

const COMMENT: &str = "the value includes the '#' and what follows; move the comment to its own \
                       line, or write \\# to keep it";
const QUOTES: &str = "the value includes its quotes; remove them, or write \\\" to keep them";

/// A syntax error in a properties file, with its line and a suggested fix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SyntaxError {
    pub(crate) line: usize,
    pub(crate) reason: String,
    pub(crate) suggestion: &'static str,
}

/// Reads the text of a properties file. Its comments may have any encoding.
pub fn read_properties_text(path: impl AsRef<Path>) -> Result<String, text::FileError> {
    text::read_with_comments(path, text::FILE_BYTES_MAX, comments)
}

pub(crate) fn comments(text: &str) -> Vec<Range<usize>> {
    let (mut comments, mut start, mut is_continued) = (Vec::new(), 0, false);
    for line in text.split('\n') {
        if !is_continued && line.trim_start().starts_with(['#', '!']) {
            comments.push(start..start + line.len());
        } else {
            is_continued = ends_with_continuation(line);
        }
        start += line.len() + 1;
    }
    comments
}

pub(crate) fn parse(text: &str) -> (Vec<Property>, Vec<SyntaxError>) {
    let (mut properties, mut errors) = (Vec::new(), Vec::new());
    let mut lines = text.lines().enumerate();
    while let Some((number, line)) = lines.next() {
        let line = line.trim_start();
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        let mut whole = line.to_string();
        let (mut complete, mut continued_keys) = (true, Vec::new());
        while complete && ends_with_continuation(&whole) {
            whole.pop();
            match lines.next() {
                Some((_, next)) => {
                    continued_keys.extend(next.split_once('=').map(|(key, _)| key.trim().into()));
                    whole.push_str(next.trim_start());
                }
                None => complete = false,
            }
        }
        let line = number + 1;
        let mut wrong = |reason: String, suggestion| {
            errors.push(SyntaxError { line, reason, suggestion });
        };
        match parse_property(line, &whole) {
            // Reject a backslash at the very end of the file, although Java accepts it. It suggests
            // a truncated file or an unfinished edit.
            _ if !complete => wrong(
                "the file ends with a line continuation backslash".into(),
                "remove the backslash or complete the value",
            ),
            Ok(property) if property.key.is_empty() => {
                wrong("missing key before the separator".into(), "use the form key=value");
            }
            Ok(property) => properties.push(Property { continued_keys, ..property }),
            Err(why) => wrong(why, "use the character itself, or \\\\ for a literal backslash"),
        }
    }
    (properties, errors)
}

/// Parses the text after a key's separator. Unlike in a file, a line break that no backslash escapes
/// is part of the value, so that an environment variable can hold a PEM block.
pub(crate) fn parse_value(text: &str) -> Result<String, String> {
    let mut joined = String::new();
    let mut is_continued = false;
    for line in text.split_inclusive('\n') {
        let line = if is_continued { line.trim_start_matches(is_blank) } else { line };
        let content = line.trim_end_matches(['\r', '\n']);
        is_continued = ends_with_continuation(content);
        joined.push_str(if is_continued { &content[..content.len() - 1] } else { line });
    }
    let (mut characters, mut value) = (joined.chars().peekable(), String::new());
    while let Some(next) = characters.next() {
        unescape(next, &mut characters, &mut value)?;
    }
    Ok(value)
}

/// Formats an escaped `key=value` line, including its line break.
pub fn property_line(key: &str, value: &str) -> String {
    let value = value.replace('\\', r"\\").replace('\n', r"\n").replace('\r', r"\r");
    format!("{key}={value}\n")
}

/// Sets a key in the text of a file, and leaves all other lines as they are.
pub fn set_in_text(text: &str, key: &str, value: &str) -> String {
    let starts = Vec::from_iter(parse(text).0.iter().filter(|it| it.key == key).map(|it| it.line));
    let (mut edited, mut new_line) = (String::new(), Some(property_line(key, value)));
    let mut is_continued = false;
    for (number, line) in (1..).zip(text.lines()) {
        if is_continued || starts.contains(&number) {
            is_continued = ends_with_continuation(line);
            edited.extend(new_line.take());
        } else {
            edited.extend([line, "\n"]);
        }
    }
    edited.extend(new_line);
    edited
}

fn is_blank(character: char) -> bool {
    matches!(character, ' ' | '\t' | '\u{c}')
}

/// Whether the line ends with an odd number of backslashes, and so continues on the next line.
pub(crate) fn ends_with_continuation(line: &str) -> bool {
    line.bytes().rev().take_while(|byte| *byte == b'\\').count() % 2 == 1
}

fn parse_property(line: usize, text: &str) -> Result<Property, String> {
    let is_blank = |it: &char| is_blank(*it);
    let mut characters = text.chars().peekable();
    let mut key = String::new();
    while let Some(next) = characters.next_if(|it| !is_blank(it) && !matches!(it, '=' | ':')) {
        unescape(next, &mut characters, &mut key)?;
    }
    while characters.next_if(is_blank).is_some() {}
    if characters.next_if(|it| matches!(it, '=' | ':')).is_some() {
        while characters.next_if(is_blank).is_some() {}
    }
    let pitfall = quote_or_comment_warning(&characters.clone().collect::<String>());
    let mut value = String::new();
    while let Some(next) = characters.next() {
        unescape(next, &mut characters, &mut value)?;
    }
    Ok(Property { line, key, value, pitfall, continued_keys: Vec::new() })
}

/// Returns a warning if a raw value has shell or YAML syntax, such as quotes or a trailing comment.
fn quote_or_comment_warning(value: &str) -> Option<&'static str> {
    if value.contains(" #") || value.contains("\t#") || value.starts_with("# ") {
        return Some(COMMENT);
    }
    is_quoted(value.trim_end()).then_some(QUOTES)
}

pub(crate) fn is_quoted(value: &str) -> bool {
    let is_quote = |it| matches!(it, '"' | '\'' | '“' | '”' | '‘' | '’');
    value.strip_prefix(is_quote).is_some_and(|inner| inner.ends_with(is_quote))
}

fn unescape(
    next: char,
    characters: &mut Peekable<Chars<'_>>,
    into: &mut String,
) -> Result<(), String> {
    if next != '\\' {
        into.push(next);
        return Ok(());
    }
    match characters.next() {
        Some('t') => into.push('\t'),
        Some('n') => into.push('\n'),
        Some('r') => into.push('\r'),
        Some('f') => into.push('\u{c}'),
        Some('u') => {
            let malformed = || "\\u must be followed by four hexadecimal digits".to_string();
            let first = parse_code_unit(characters).ok_or_else(malformed)?;
            let mut units = vec![first];
            // Combine a UTF-16 surrogate pair, which is written as two `\u` escapes.
            if (0xD800..0xDC00).contains(&first) {
                let escaped = characters.next() == Some('\\') && characters.next() == Some('u');
                let second = if escaped { parse_code_unit(characters) } else { None };
                units.push(second.ok_or_else(malformed)?);
            }
            into.push_str(&String::from_utf16(&units).map_err(|_| malformed())?);
        }
        Some(other) => into.push(other),
        None => {}
    }
    Ok(())
}

fn parse_code_unit(characters: &mut Peekable<Chars<'_>>) -> Option<u16> {
    let digits: String = characters.by_ref().take(4).collect();
    let hexadecimal = digits.len() == 4 && digits.bytes().all(|it| it.is_ascii_hexdigit());
    if hexadecimal { u16::from_str_radix(&digits, 16).ok() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(text: &str) -> Vec<(usize, String, String)> {
        let (properties, errors) = parse(text);
        assert_eq!(errors, []);
        properties.into_iter().map(|it| (it.line, it.key, it.value)).collect()
    }

    fn pair(text: &str) -> (String, String) {
        let (_, key, value) = pairs(text).remove(0);
        (key, value)
    }

    #[test]
    fn separators_are_equals_colon_and_white_space() {
        for text in ["a=b", "a:b", "a b", "a = b", "  a\t:  b", "a  b"] {
            assert_eq!(pair(text), ("a".into(), "b".into()), "{text:?}");
        }
        assert_eq!(pair("a==b"), ("a".into(), "=b".into()));
        assert_eq!(pair("a"), ("a".into(), "".into()));
        assert_eq!(pair("a=PLAINTEXT://:9092"), ("a".into(), "PLAINTEXT://:9092".into()));
    }

    #[test]
    fn comments_and_empty_lines_are_skipped_and_lines_counted() {
        let text = "# one\n\n! two\n  # three\na=1\r\nb=\\\n   2\\\n   3\nc=4";
        assert_eq!(
            pairs(text),
            [
                (5, "a".into(), "1".into()),
                (6, "b".into(), "23".into()),
                (9, "c".into(), "4".into())
            ]
        );
    }

    #[test]
    fn escape_sequences_are_decoded() {
        assert_eq!(pair("a\\:b\\=c\\ d=e\\tf"), ("a:b=c d".into(), "e\tf".into()));
        assert_eq!(pair("a=\\u0041\\u00e9"), ("a".into(), "A\u{e9}".into()));
        assert_eq!(pair("a=\\ud83d\\ude00"), ("a".into(), "\u{1f600}".into()));
        assert_eq!(pair("a=b\\\\"), ("a".into(), "b\\".into()));
    }

    #[test]
    fn quotes_and_trailing_comments_get_a_warning_unless_escaped() {
        let pitfall = |text| parse(text).0[0].pitfall;
        for text in ["a=\"b\"", "a = 'b' ", "a=\"b\",\"c\"", "a=“b”"] {
            assert_eq!(pitfall(text), Some(QUOTES), "{text}");
        }
        for text in ["a=b # c", "a=b\t#c", "a= # c"] {
            assert_eq!(pitfall(text), Some(COMMENT), "{text}");
        }
        for text in ["a=b#c", "a=#b", "a=b \\#c", "a=\\\"b\\\"", "a=B c=\"d\"", "a=\""] {
            assert_eq!(pitfall(text), None, "{text}");
        }
    }

    #[test]
    fn a_syntax_error_reports_its_line() {
        for text in [
            "\na=\\u12",
            "\na=\\uzzzz",
            "\na=\\ud83d",
            "\na=\\ud83d\\u0041",
            "\na=b\\",
            "\na=b,\\\n  c\\",
            "\n=b",
        ] {
            let (properties, errors) = parse(text);
            assert_eq!((properties.len(), errors[0].line), (0, 2), "{text:?}");
        }
    }

    #[test]
    fn a_written_value_is_read_back_unchanged() {
        for value in [r"RULE:^CN=(\w+)\.ops$/$1/", "one\r\nb=two", r"end\", r"\u12", "=é"] {
            assert_eq!(pairs(&set_in_text("", "a", value)), [(1, "a".into(), value.into())]);
        }
    }

    #[test]
    fn an_edit_replaces_every_spelling_of_its_key() {
        let text = "# a=0\na: 1,\\\n  2\nb=\\\n  a=1\na 1,2\n";
        assert_eq!(set_in_text(text, "a", "3"), "# a=0\na=3\nb=\\\n  a=1\n");
    }
}
