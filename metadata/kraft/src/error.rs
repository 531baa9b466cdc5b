//! Why a metadata log cannot be read.

use std::io;
use std::path::PathBuf;

#[derive(Debug, thiserror::Error)]
#[error("cannot read {}: {error}; {}", path.display(), error.advice())]
pub struct ReadError {
    pub path: PathBuf,
    pub error: LogError,
}

#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("it ends within the batch at byte {0}")]
    Truncated(usize),
    #[error("{0}")]
    Corrupt(String),
    #[error("it has {0}, which this release of Janus does not know")]
    TooNew(String),
}

impl LogError {
    fn advice(&self) -> &'static str {
        match self {
            Self::Io(_) => "check metadata.log.dir and the permissions",
            Self::Truncated(_) | Self::Corrupt(_) => {
                "back up this node's directories before Kafka starts, because it drops all metadata \
                 after the corruption; see docs/operations/migrate-from-kafka.md#a-corrupt-metadata-log"
            }
            Self::TooNew(_) => "use a newer release of Janus",
        }
    }

    pub(crate) fn at_byte(self, position: usize) -> Self {
        match self {
            Self::Corrupt(reason) => Self::Corrupt(format!("batch at byte {position}: {reason}")),
            other => other,
        }
    }
}

pub(crate) fn corrupt(reason: impl ToString) -> LogError {
    LogError::Corrupt(reason.to_string())
}

impl From<records::BatchError> for LogError {
    fn from(error: records::BatchError) -> Self {
        corrupt(error)
    }
}

impl From<kafka::DecodeError> for LogError {
    fn from(error: kafka::DecodeError) -> Self {
        corrupt(format!("{error} of a record"))
    }
}
