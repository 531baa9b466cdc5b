//! Backslash escapes in arguments, for characters that are hard to pass through a shell: `\t`,
//! `\n`, `\\`.

/// Appends the character for `\` followed by `letter`. Unknown escapes are kept as they are.
pub(crate) fn push_unescaped(text: &mut String, letter: Option<char>) {
    match letter {
        Some('n') => text.push('\n'),
        Some('t') => text.push('\t'),
        Some('0') => text.push('\0'),
        Some('\\') | None => text.push('\\'),
        Some(other) => text.extend(['\\', other]),
    }
}

/// Expands all escapes in `text`.
pub(crate) fn unescape(text: &str) -> String {
    let mut meant = String::new();
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' => push_unescaped(&mut meant, letters.next()),
            other => meant.push(other),
        }
    }
    meant
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backslash_escapes_are_expanded() {
        assert_eq!(unescape(r"\t"), "\t");
        assert_eq!(unescape(r"a\\t\x=\"), r"a\t\x=\");
    }
}
