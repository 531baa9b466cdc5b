//! Every kind of file in a log directory, and what shows that damage to it costs no record.
//!
//! A run fails if it finds a file that is not listed here.

use std::fmt::{self, Display, Formatter};
use std::path::Path;
use std::str::FromStr;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coverage {
    /// `simulation sweep` damages it.
    Swept,
    /// It exists only briefly or after other faults. The fault families damage it when they meet
    /// it, and the sweep in the log's own tests damages those of a log.
    Rare,
    /// No broker reads its contents.
    Unread,
}

/// The kinds by file name, or by extension if the name varies.
const KINDS: &[(&str, Coverage)] = &[
    ("log", Coverage::Swept),
    ("index", Coverage::Swept),
    ("timeindex", Coverage::Swept),
    ("txnindex", Coverage::Swept),
    ("snapshot", Coverage::Swept),
    ("leader-epoch-checkpoint", Coverage::Swept),
    ("partition.metadata", Coverage::Swept),
    ("janus-txnindex-checksums", Coverage::Swept),
    ("janus-log-start-offset", Coverage::Swept),
    ("janus-compacted-offset", Coverage::Swept),
    ("janus-purged-offset", Coverage::Swept),
    ("recovery-point-offset-checkpoint", Coverage::Swept),
    ("replication-offset-checkpoint", Coverage::Swept),
    ("log-start-offset-checkpoint", Coverage::Swept),
    ("cleaner-offset-checkpoint", Coverage::Swept),
    ("janus-high-watermarks", Coverage::Swept),
    ("janus-log-dirs", Coverage::Swept),
    ("janus-metadata-checkpoint", Coverage::Swept),
    (".kafka_cleanshutdown", Coverage::Swept),
    ("meta.properties", Coverage::Swept),
    ("janus-skipped-offset", Coverage::Rare),
    ("truncated-recovery-point", Coverage::Rare),
    ("swap", Coverage::Rare),
    ("janus-tier", Coverage::Rare),
    ("janus-move", Coverage::Rare),
    ("janus-stray.json", Coverage::Rare),
    ("janus-metadata-checkpoint.previous", Coverage::Rare),
    (".lock", Coverage::Unread),
    ("janus-reserved-space", Coverage::Unread),
    ("janus-copied-gaps", Coverage::Unread),
    ("janus-repair-copy", Coverage::Unread),
    ("deleted", Coverage::Unread),
    ("cleaned", Coverage::Unread),
    ("tmp", Coverage::Unread),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileKind(usize);

impl FileKind {
    pub const SEGMENT: Self = Self(0);

    pub fn all() -> impl Iterator<Item = Self> {
        (0..KINDS.len()).map(Self)
    }

    pub fn of(path: &Path) -> Option<Self> {
        let named = |name: &std::ffi::OsStr| name.to_str()?.parse().ok();
        named(path.file_name()?).or_else(|| named(path.extension()?))
    }

    pub fn coverage(self) -> Coverage {
        KINDS[self.0].1
    }
}

impl Display for FileKind {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str(KINDS[self.0].0)
    }
}

impl FromStr for FileKind {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        KINDS.iter().position(|it| it.0 == text).map(Self).ok_or(())
    }
}
