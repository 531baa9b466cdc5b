//! Why a backup or a restore failed. Each message says what to do.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use config::ConfigErrors;
use config::directory::{ClusterId, DirectoryError};
use util::words::{count_with_noun, list};

const NAMED_MAX: usize = 10;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {operation} {}: {source}{}", path.display(), advice(source))]
    Io { operation: &'static str, path: PathBuf, source: io::Error },
    /// The command's arguments or the servers' configuration.
    #[error("{0}")]
    Usage(String),
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The object store is unreachable or unfit, or rejects the credentials.
    #[error("{0}")]
    Bucket(String),
    #[error("another backup is writing to {}; wait for it to end", path.display())]
    Busy { path: PathBuf },
    #[error("the broker at {address} gives no backup: {reason}; check it with `janus status`")]
    Broker { address: String, reason: String },
    #[error("{} is corrupt: {reason}", path.display())]
    Corrupt { path: PathBuf, reason: String },
    #[error("{} has format version {version}; use a later release of Janus", path.display())]
    NewerFormat { path: PathBuf, version: u32 },
    #[error(
        "{} belongs to cluster {found}, not to {expected}; use one directory for each cluster",
        path.display()
    )]
    OtherCluster { path: PathBuf, found: String, expected: String },
    #[error(
        "{} has no {what}; name the directory that `janus backup --to` wrote, whose runs `janus \
         backup --list` shows", path.display()
    )]
    NotFound { path: PathBuf, what: String },
    #[error(
        "no run in {} has topic {what}; check its name, and the times that `janus backup --list` \
         shows", path.display()
    )]
    NoTopic { path: PathBuf, what: String },
    #[error("{source}; topic {topic} may be incomplete and read-only until this command succeeds")]
    Unfinished { topic: String, source: Box<Error> },
    #[error(
        "{} does not exist, which may mean that its storage is not mounted; mount that, or create \
         the directory", path.display()
    )]
    NoDestination { path: PathBuf },
    #[error(
        "the backup is incomplete: no part has an in-sync copy of {partitions} in its last run; add \
         the part of every broker, or back up all machines again"
    )]
    Incomplete { partitions: String },
    #[error(
        "{first}{others}; {outcome}; if the cluster still runs, delete what is corrupt and back up again"
    )]
    Damaged { first: Box<Error>, others: String, outcome: &'static str },
    #[error(
        "the backup lacks records or metadata: {what}; add the missing parts or intact files, or \
         restore the rest with --accept-data-loss"
    )]
    DataLoss { what: String },
    #[error(transparent)]
    Cluster(#[from] mirror::MirrorError),
    #[error(
        "{} has data ({entry}); a restore needs directories that no server has used, so move its \
         contents aside", path.display()
    )]
    HasData { path: PathBuf, entry: String },
    #[error("{} lacks {missing} of free space for the logs; add a disk", path.display())]
    NoSpace { path: PathBuf, missing: String },
    #[error("cannot restore {}: {reason}; correct that, and restore again", path.display())]
    Log { path: PathBuf, reason: String },
}

fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        io::ErrorKind::PermissionDenied => "; run the command as root",
        io::ErrorKind::StorageFull => "; free some space, and run the command again",
        _ => "",
    }
}

impl Error {
    pub(crate) fn io(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { operation, path: path.into(), source }
    }

    /// Only wrong contents make a file corrupt. Another failure may pass.
    pub(crate) fn reading(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| match source.kind() {
            io::ErrorKind::InvalidData => Self::corrupt(path, source),
            _ => Self::io("read", path)(source),
        }
    }

    pub(crate) fn corrupt(path: &Path, reason: impl ToString) -> Self {
        Self::Corrupt { path: path.into(), reason: reason.to_string() }
    }

    pub(crate) fn check_cluster(path: &Path, found: &str, expected: ClusterId) -> Result<()> {
        let expected = expected.to_string();
        match found == expected {
            true => Ok(()),
            false => Err(Self::OtherCluster { path: path.into(), found: found.into(), expected }),
        }
    }
}

impl From<ConfigErrors> for Error {
    fn from(errors: ConfigErrors) -> Self {
        Self::Usage(errors.to_string())
    }
}

/// Lists all of a few names, or some of many.
pub(crate) fn name_some(names: &[impl Display]) -> String {
    let first = list(names.iter().take(NAMED_MAX));
    match names.len() > NAMED_MAX {
        true => format!("{}, such as {first}", count_with_noun(names.len(), "partition")),
        false => first,
    }
}
