//! Why input cannot be read as text, and where.

use std::path::PathBuf;
use std::{fmt, io};

use super::encoding::Encoding;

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
    #[error("{at} has a zero byte, so this is not a text file; save it as UTF-8 text")]
    Binary { at: Position },
    #[error("{at} is not valid {encoding}; the file may be truncated, or mix encodings")]
    Malformed { at: Position, encoding: Encoding },
    #[error("the input is {format}, which is not supported; save it as UTF-8 text")]
    Unsupported { format: &'static str },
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
            Self::Io(_) | Self::TooLarge { .. } | Self::Unsupported { .. } => None,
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

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}", self.line, self.column)
    }
}
