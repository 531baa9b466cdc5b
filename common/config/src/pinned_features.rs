//! `bootstrap-features.properties`: upper bounds for the feature levels of a new cluster.
//!
//! `janus format --feature` writes the file into a controller's metadata directory. The bounds are
//! not stored in `server.properties`, because older releases reject unknown keys there, which would
//! prevent a rollback.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use util::{atomic_file, text};

use crate::properties;

pub const FILE: &str = "bootstrap-features.properties";

/// An error in reading or writing `bootstrap-features.properties`.
#[derive(Debug, thiserror::Error)]
pub enum PinnedFeaturesError {
    #[error("cannot access {}: {error}", path.display())]
    Io { path: PathBuf, error: io::Error },
    #[error("{}, line {line}: expected FEATURE=LEVEL; correct or delete the file", path.display())]
    Malformed { path: PathBuf, line: usize },
}

/// Reads the upper bounds on a new cluster's feature levels. Empty if the file does not exist.
pub fn read(directory: &Path) -> Result<BTreeMap<String, i16>, PinnedFeaturesError> {
    let path = directory.join(FILE);
    let text = match text::read(&path).map_err(io::Error::from) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeMap::new()),
        Err(error) => return Err(PinnedFeaturesError::Io { path, error }),
    };
    let malformed = |line| PinnedFeaturesError::Malformed { path: path.clone(), line };
    let (properties, errors) = properties::parse(&text);
    if let Some(error) = errors.first() {
        return Err(malformed(error.line));
    }
    properties
        .into_iter()
        .map(|it| Ok((it.key, it.value.trim().parse().map_err(|_| malformed(it.line))?)))
        .collect()
}

/// Writes the upper bounds on a new cluster's feature levels atomically and durably, if any are
/// set.
pub fn write(directory: &Path, levels: &BTreeMap<String, i16>) -> Result<(), PinnedFeaturesError> {
    if levels.is_empty() {
        return Ok(());
    }
    let path = directory.join(FILE);
    let lines: Vec<String> =
        levels.iter().map(|(feature, level)| format!("{feature}={level}\n")).collect();
    atomic_file::write(&path, lines.concat().as_bytes())
        .map_err(|error| PinnedFeaturesError::Io { path, error })
}
