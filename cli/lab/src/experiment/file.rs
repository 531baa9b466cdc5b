//! From the text of an experiment to what it means, and from a mistake to a line and a suggestion.

use std::path::Path;

use serde::{Deserialize, Deserializer, de};

use super::Experiment;

/// An experiment that cannot be read, with the place and what to do.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file is not there, or not readable.
    #[error("cannot read {path}: {source}; run `janus lab list` to list built-in experiments")]
    Io {
        /// As it was given.
        path: String,
        /// What the system says.
        source: std::io::Error,
    },
    /// The text is wrong in this line.
    #[error("{name}, line {line}: {reason}")]
    Malformed {
        /// The file.
        name: String,
        /// Counted from 1.
        line: usize,
        /// What is wrong, and what may have been meant.
        reason: String,
    },
}

impl Experiment {
    /// Reads a file.
    pub fn read(path: &Path) -> Result<(Self, String), FileError> {
        let text = std::fs::read_to_string(path)
            .map_err(|source| FileError::Io { path: path.display().to_string(), source })?;
        let mut experiment = Self::parse(&path.display().to_string(), &text)?;
        experiment.name =
            path.file_stem().map(|stem| stem.to_string_lossy().into_owned()).unwrap_or_default();
        Ok((experiment, text))
    }

    /// Understands the text of a file of this name.
    pub fn parse(name: &str, text: &str) -> Result<Self, FileError> {
        let mut experiment: Self =
            toml::from_str(text).map_err(|error| toml_error(name, text, &error))?;
        name.clone_into(&mut experiment.name);
        Ok(experiment)
    }
}

/// Says in which line of a file the mistake is, and what may have been meant.
pub(crate) fn toml_error(name: &str, text: &str, error: &toml::de::Error) -> FileError {
    let at = error.span().map_or(0, |span| span.start.min(text.len()));
    let line = text.as_bytes()[..at].iter().filter(|byte| **byte == b'\n').count() + 1;
    let reason = with_suggestion(error.message());
    FileError::Malformed { name: name.to_owned(), line, reason }
}

/// Adds the known name that is nearest to an unknown one.
fn with_suggestion(message: &str) -> String {
    // serde says: unknown field `repeat`, expected one of `about`, `repeats`, ...
    let message = message.trim();
    let mut names = message.split('`').skip(1).step_by(2);
    let is_unknown = message.starts_with("unknown ");
    let meant = names.next().filter(|_| is_unknown).and_then(|name| nearest(name, names));
    match meant {
        Some(meant) => {
            let what = message.split(", expected").next().unwrap_or(message);
            format!("{what}; did you mean `{meant}`?")
        }
        None => message.to_owned(),
    }
}

/// The known word that was probably meant, if any is near.
pub(super) fn nearest<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let bound = (word.chars().count() / 3).clamp(1, 5);
    known
        .map(|known| (strsim::damerau_levenshtein(word, known), known))
        .filter(|(distance, _)| *distance <= bound)
        .min()
        .map(|(_, known)| known)
}

/// A whole number between two bounds.
pub(super) fn within<'de, D: Deserializer<'de>, const MIN: u32, const MAX: u32>(
    deserializer: D,
) -> Result<u32, D::Error> {
    let number = i64::deserialize(deserializer)?;
    let fits = u32::try_from(number).ok().filter(|number| (MIN..=MAX).contains(number));
    fits.ok_or_else(|| de::Error::custom(format!("{number} is not between {MIN} and {MAX}")))
}

/// A list that holds something.
pub(super) fn at_least_one<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    deserializer: D,
) -> Result<Vec<T>, D::Error> {
    let list = Vec::deserialize(deserializer)?;
    match list.is_empty() {
        true => Err(de::Error::custom("an experiment requires at least one [[fault]]")),
        false => Ok(list),
    }
}
