//! Edits single keys of a properties file, and keeps its comments, order and spelling.

use std::fmt;

use crate::properties::{self, ends_with_continuation};

/// A line that is not valid in a properties file.
#[derive(Debug, thiserror::Error)]
#[error("line {line}: {reason}; {suggestion}")]
pub struct InvalidLine {
    line: usize,
    reason: String,
    suggestion: &'static str,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PropertiesFile(Vec<Entry>);

/// A comment, an empty line, or a property with its continuation lines.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    key: Option<String>,
    value: String,
    text: String,
}

impl PropertiesFile {
    pub fn parse(text: &str) -> Result<Self, InvalidLine> {
        let (properties, errors) = properties::parse(text);
        if let Some(it) = errors.into_iter().next() {
            return Err(InvalidLine {
                line: it.line,
                reason: it.reason,
                suggestion: it.suggestion,
            });
        }
        let mut properties = properties.into_iter().peekable();
        let (mut lines, mut entries) = ((1..).zip(text.lines()), Vec::new());
        while let Some((number, line)) = lines.next() {
            let mut entry = Entry { key: None, value: String::new(), text: line.to_owned() };
            if let Some(property) = properties.next_if(|it| it.line == number) {
                (entry.key, entry.value) = (Some(property.key), property.value.trim().to_owned());
                while ends_with_continuation(&entry.text)
                    && let Some((_, next)) = lines.next()
                {
                    entry.text.extend(["\n", next]);
                }
            }
            entries.push(entry);
        }
        Ok(Self(entries))
    }

    pub fn keys(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|it| it.key.as_deref())
    }

    /// The last value of a key.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.entry(key).map(|it| it.value.as_str())
    }

    /// Gives `key` the value that it has in `source`, or removes it if it has none there.
    pub fn copy_key(&mut self, key: &str, source: &Self) {
        if self.get(key) == source.get(key) {
            return;
        }
        let position = self.0.iter().position(|it| it.key.as_deref() == Some(key));
        self.remove(key);
        if let Some(entry) = source.entry(key) {
            self.0.insert(position.unwrap_or(self.0.len()), entry.clone());
        }
    }

    pub fn remove(&mut self, key: &str) {
        self.0.retain(|it| it.key.as_deref() != Some(key));
    }

    fn entry(&self, key: &str) -> Option<&Entry> {
        self.0.iter().rfind(|it| it.key.as_deref() == Some(key))
    }
}

impl fmt::Display for PropertiesFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|entry| writeln!(f, "{}", entry.text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_copied_keys_change() {
        let mut file = PropertiesFile::parse("# a=0 \\\na : 1,\\\n  2\nb 2\na=3\nc=4").unwrap();
        let source = PropertiesFile::parse("d=\\u00e9\\\n x\na=5\nb=2").unwrap();
        ["a", "b", "c", "d"].into_iter().for_each(|key| file.copy_key(key, &source));
        assert_eq!(file.to_string(), "# a=0 \\\na=5\nb 2\nd=\\u00e9\\\n x\n");
        assert_eq!(file.get("d"), Some("\u{e9}x"));
    }
}
