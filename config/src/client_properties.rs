//! The properties file of a Kafka client, as given to `--command-config`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use crate::properties;

const BYTES_MAX: u64 = 4 << 20;

/// Why a file cannot be used. Never quotes the file, which contains passwords.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot read the file: {0}")]
    Read(io::Error),
    #[error("not a UTF-8 text file of at most 4 MiB; save the client properties as UTF-8")]
    NotText,
    #[error("invalid syntax on line {line}; {suggestion}")]
    Syntax { line: usize, suggestion: &'static str },
}

/// Reads all properties. As in Kafka, values are trimmed and the last value of a key applies.
pub fn read(path: &Path) -> Result<BTreeMap<String, String>, Error> {
    let mut bytes = Vec::new();
    let size = File::open(path).and_then(|file| file.take(BYTES_MAX + 1).read_to_end(&mut bytes));
    let fits = size.map_err(Error::Read)? as u64 <= BYTES_MAX;
    let text = str::from_utf8(&bytes).ok().filter(|text| fits && !text.contains('\0'));
    let text = text.ok_or(Error::NotText)?.trim_start_matches('\u{feff}');
    let (properties, errors) = properties::parse(&text.replace("\r\n", "\n").replace('\r', "\n"));
    if let Some(error) = errors.first() {
        return Err(Error::Syntax { line: error.line, suggestion: error.suggestion });
    }
    Ok(properties.into_iter().map(|it| (it.key, it.value.trim().to_owned())).collect())
}
