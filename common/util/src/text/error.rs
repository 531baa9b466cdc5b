//! Why input cannot be read as text, and where.

use std::path::PathBuf;
use std::{fmt, io};

/// A place in a text. Both numbers start at 1, and the column counts characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub line: u64,
    pub column: u64,
}

/// Why input cannot be read as text.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Io(io::Error),
    #[error("the input is larger than {bytes_max} bytes; check that it is the right file")]
    TooLarge { bytes_max: u64 },
    #[error("line {line} is longer than {bytes_max} bytes; check that it is the right file")]
    LineTooLong { line: u64, bytes_max: usize },
    #[error(
        "{at} has a zero byte, so this is a binary file, or UTF-16 without a byte order mark; save \
         it as UTF-8 text"
    )]
    Binary { at: Position },
    #[error("{at} is not valid {encoding}; save the file as UTF-8 text")]
    Malformed { at: Position, encoding: &'static str },
}

/// An [`Error`] with the file in which it occurred.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {}: {error}", path.display())]
pub struct FileError {
    pub path: PathBuf,
    pub error: Error,
}

impl Error {
    /// The line of the error, if it has one.
    pub fn line(&self) -> Option<u64> {
        match self {
            Self::LineTooLong { line, .. } => Some(*line),
            Self::Binary { at } | Self::Malformed { at, .. } => Some(at.line),
            Self::Io(_) | Self::TooLarge { .. } => None,
        }
    }
}

impl FileError {
    pub fn is_not_found(&self) -> bool {
        matches!(&self.error, Error::Io(error) if error.kind() == io::ErrorKind::NotFound)
    }
}

/// Drops the path, for callers whose own error names the file.
impl From<FileError> for io::Error {
    fn from(error: FileError) -> Self {
        error.error.into()
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        match error {
            Error::Io(error) => error,
            other => Self::new(io::ErrorKind::InvalidData, other),
        }
    }
}

impl Position {
    /// The position of the character that follows `text`, which begins at line `first_line`.
    pub(super) fn after(text: &str, first_line: u64) -> Self {
        let last = text.rsplit('\n').next().unwrap_or_default();
        let line = first_line + text.matches('\n').count() as u64;
        Self { line, column: last.chars().count() as u64 + 1 }
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}
