//! Keeps a terminal from interpreting control characters in untrusted text.

use std::borrow::Cow;

/// Escapes a name or a table cell: `\n`, `\t`, `\u{1b}`. The result is one line without tabs.
///
/// Backslashes are left alone, so escaping twice changes nothing.
pub fn escape(text: &str) -> Cow<'_, str> {
    escape_if(text, is_unsafe)
}

/// Like [`escape`], but keeps line feeds and tabs: for whole messages.
pub fn escape_lines(text: &str) -> Cow<'_, str> {
    escape_if(text, |it| is_unsafe(it) && !matches!(it, '\n' | '\t'))
}

/// Like [`escape_lines`], for data of any kind. Bytes that are not UTF-8 become `\xff`.
pub fn escape_bytes(bytes: &[u8]) -> String {
    let chunks = bytes.utf8_chunks();
    chunks
        .map(|it| format!("{}{}", escape_lines(it.valid()), it.invalid().escape_ascii()))
        .collect()
}

/// Escapes terminal control characters that JSON allows in strings. The result parses to the same
/// JSON value.
pub fn escape_json(json: &str) -> String {
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        match character > ' ' && is_unsafe(character) {
            true => escaped.push_str(&format!("\\u{:04x}", u32::from(character))),
            false => escaped.push(character),
        }
    }
    escaped
}

/// Whether `character` is unsafe to print: a control character, a line separator, a bidirectional
/// override or an invisible character.
fn is_unsafe(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{200b}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}'
        )
}

fn escape_if(text: &str, must_escape: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&must_escape) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 8);
    for character in text.chars() {
        match must_escape(character) {
            true => escaped.extend(character.escape_debug()),
            false => escaped.push(character),
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_become_visible() {
        assert_eq!(escape("\x1b]0;title\x07\r\n\t\u{9b}"), r"\u{1b}]0;title\u{7}\r\n\t\u{9b}");
        assert_eq!(escape_lines("a\n\tb\x1b[31m\r"), "a\n\tb\\u{1b}[31m\\r");
    }

    #[test]
    fn bytes_and_json_are_escaped_in_their_own_syntax() {
        assert_eq!(escape_bytes(b"\xc3\xbc\x9b\x1b\n"), "ü\\x9b\\u{1b}\n");
        assert_eq!(escape_json("[\n \"ü\u{9b}\u{202e}\"]"), "[\n \"ü\\u009b\\u202e\"]");
    }

    #[test]
    fn nothing_unsafe_survives_and_escaping_twice_changes_nothing() {
        let all: String = ('\0'..='\u{ffff}').collect();
        let escaped = escape(&all);
        assert!(!escaped.contains(is_unsafe));
        assert_eq!(escape(&escaped), escaped);
    }

    #[test]
    fn ordinary_text_is_unchanged() {
        let text = "Grüße 注文 👩\u{200d}💻 e\u{301} \"a\" 'b' C:\\data";
        assert_eq!(escape(text), text);
    }
}
