//! Reads a properties file as plain keys and values, such as the one given to `--command-config`.

use std::collections::BTreeMap;
use std::path::Path;

use util::text;

use crate::properties;

const BYTES_MAX: u64 = 4 << 20;

/// Why a file cannot be used. Never quotes the file, which contains passwords.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the file: {0}")]
    Read(text::Error),
    #[error("invalid syntax on line {line}; {suggestion}")]
    Syntax { line: usize, suggestion: &'static str },
}

/// Reads all properties. As in Kafka, values are trimmed and the last value of a key applies.
pub fn read(path: &Path) -> Result<BTreeMap<String, String>, Error> {
    Ok(read_properties(path)?.into_iter().map(|it| (it.key, it.value.trim().to_owned())).collect())
}

/// Like [`read`], for the file of an Apache Kafka server, which reads it as Latin-1 and trims only
/// ASCII characters.
pub fn read_as_kafka(path: &Path) -> Result<BTreeMap<String, String>, Error> {
    let text = text::read_latin1(path, BYTES_MAX).map_err(|it| Error::Read(it.error))?;
    let trim = |value: &str| value.trim_matches(|it| it <= ' ').to_owned();
    Ok(parse(&text)?.into_iter().map(|it| (it.key, trim(&it.value))).collect())
}

pub(crate) fn read_properties(path: &Path) -> Result<Vec<properties::Property>, Error> {
    parse(&read_text(path)?)
}

fn read_text(path: &Path) -> Result<String, Error> {
    text::read_with_comments(path, BYTES_MAX, properties::comments)
        .map_err(|it| Error::Read(it.error))
}

fn parse(text: &str) -> Result<Vec<properties::Property>, Error> {
    let (properties, errors) = properties::parse(text);
    match errors.first() {
        Some(error) => Err(Error::Syntax { line: error.line, suggestion: error.suggestion }),
        None => Ok(properties),
    }
}

/// Returns warnings about values that seem to include quotes or a comment by mistake. Returns none
/// if `path` is a pipe, because a pipe cannot be read a second time.
pub fn quote_and_comment_warnings(path: &Path) -> Vec<String> {
    let text = path.is_file().then(|| read_text(path).ok()).flatten();
    let (properties, _) = properties::parse(&text.unwrap_or_default());
    let warning = |it: &properties::Property| {
        Some(format!("{}:{}: {}", path.display(), it.line, it.pitfall?))
    };
    properties.iter().filter_map(warning).collect()
}
