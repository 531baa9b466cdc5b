//! Formats and opens log directories: `meta.properties`, and a lock against a second process.
//!
//! Formatting records the cluster ID, node ID and directory ID. An unformatted or mismatched
//! directory is rejected: a server that started on it could serve another cluster's records, or
//! vote as a node whose disk was lost.

use std::fs::{File, TryLockError};
use std::os::unix::fs::MetadataExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs, io};

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;
use util::{atomic_file, text};
use uuid::Uuid;

use crate::properties;

pub(crate) const META_PROPERTIES: &str = "meta.properties";
pub(crate) const LOCK: &str = ".lock";
/// The metadata log of Kafka in KRaft mode. It identifies a Kafka directory, whose
/// `meta.properties` has the same format as Janus's.
pub(crate) const KRAFT_LOG: &str = "__cluster_metadata-0";
pub(crate) const KRAFT_BOOTSTRAP: &str = "bootstrap.checkpoint";
/// Exists while `janus restore` writes to a directory.
pub const RESTORE_MARKER: &str = "unfinished-restore";

/// A cluster ID: 16 random bytes as 22 characters of base64url. It never starts with a dash, which
/// could be mistaken for a flag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ClusterId(Uuid);

impl ClusterId {
    /// Creates a cluster ID from random bytes that the caller supplies.
    pub fn from_random_bytes(bytes: [u8; 16]) -> Self {
        let mut uuid = uuid::Builder::from_random_bytes(bytes).into_uuid().into_bytes();
        // Avoid a leading dash: the first six bits give the first base64url character, and 62 is
        // `-`.
        if uuid[0] >> 2 == 62 {
            uuid[0] &= 0x7f;
        }
        Self(Uuid::from_bytes(uuid))
    }

    /// Parses a cluster ID. The error explains why the text is invalid.
    pub fn parse(text: &str) -> Result<Self, String> {
        let wrong = |why: &str| {
            format!(
                "invalid cluster ID '{text}': {why}; expected 22 characters from A-Z a-z 0-9 - _"
            )
        };
        if text.starts_with('-') {
            return Err(wrong("it starts with a dash"));
        }
        parse_uuid(text).map(Self).ok_or_else(|| {
            wrong(if text.len() == 22 {
                "it is not a base64url-encoded UUID, which ends in A, Q, g or w"
            } else {
                "it has the wrong length"
            })
        })
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format_uuid(&self.0))
    }
}

/// Formats a UUID as Kafka does: 22 characters of base64url.
pub fn format_uuid(uuid: &Uuid) -> String {
    BASE64_URL_SAFE_NO_PAD.encode(uuid.as_bytes())
}

/// Parses a UUID in Kafka's 22-character base64url form. Rejects non-canonical encodings.
pub fn parse_uuid(text: &str) -> Option<Uuid> {
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(text).ok()?;
    Uuid::from_slice(&bytes).ok()
}

/// A log directory that belongs to this node and that no other process uses while this value lives.
#[derive(Debug)]
pub struct FormattedDirectory {
    pub path: PathBuf,
    pub cluster_id: ClusterId,
    pub node_id: i32,
    /// The random ID assigned at formatting. A wiped and reformatted disk gets a new one.
    pub directory_id: Uuid,
    _lock: Lock,
    marker: RemovalDetector,
}

impl FormattedDirectory {
    pub fn removal_detector(&self) -> RemovalDetector {
        self.marker.clone()
    }
}

/// An open handle on a log directory's `meta.properties`, used to detect that the directory was
/// removed or replaced while the server runs.
#[derive(Clone, Debug)]
pub struct RemovalDetector {
    directory: PathBuf,
    /// The `meta.properties` file, kept open so that no other file can reuse its inode number.
    file: Arc<File>,
}

impl RemovalDetector {
    /// How often servers call [`RemovalDetector::check_not_replaced`].
    pub const CHECK_INTERVAL: Duration = Duration::from_secs(1);

    /// Fails if the log directory was deleted, moved, restored or unmounted. Without this check,
    /// writes to open files would keep succeeding, but would be lost at the next start.
    pub fn check_not_replaced(&self) -> Result<(), DirectoryError> {
        let is_replaced =
            match (self.file.metadata(), self.directory.join(META_PROPERTIES).metadata()) {
                (Ok(open), Ok(named)) => (open.dev(), open.ino()) != (named.dev(), named.ino()),
                (_, named) => named.is_err_and(|error| error.kind() == io::ErrorKind::NotFound),
            };
        match is_replaced {
            true => Err(DirectoryError::Replaced { path: self.directory.clone() }),
            false => Ok(()),
        }
    }
}

/// An exclusive lock on a log directory, released on drop.
#[derive(Debug)]
pub(crate) struct Lock(File);

impl Drop for Lock {
    /// Unlocks the directory explicitly. Closing the file is not enough, because a child process
    /// that has been forked but has not yet called `exec` shares the descriptor and so keeps the
    /// lock.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}

/// Why a directory cannot be used. Each message names the path and what to do.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    #[error(
        "{} is not formatted; if its disk is not mounted, mount it; if it is new, run: janus format \
         --config FILE --cluster-id ID", path.display()
    )]
    NotFormatted { path: PathBuf },
    #[error(
        "{} is already formatted for node {node_id} of cluster {cluster_id}; only an empty \
         directory can be formatted", path.display()
    )]
    AlreadyFormatted { path: PathBuf, cluster_id: ClusterId, node_id: i32 },
    #[error(
        "{} belongs to cluster {found}, not to {expected}; set log.dirs to a directory of this \
         cluster, or format an empty directory", path.display()
    )]
    ForeignCluster { path: PathBuf, found: ClusterId, expected: ClusterId },
    #[error(
        "{} belongs to node {found}, but node.id is {expected}; set node.id={found}, or set \
         log.dirs to this node's directory", path.display()
    )]
    OtherNode { path: PathBuf, found: i32, expected: i32 },
    #[error(
        "{} is in use by another process; stop that process or use a different directory",
        path.display()
    )]
    Locked { path: PathBuf },
    #[error(
        "{} is in use by a running Apache Kafka server, which holds its .lock file; nothing was \
         changed; stop Kafka first, or use another directory", path.display()
    )]
    LockedByKafka { path: PathBuf },
    #[error(
        "{} contains the metadata of an Apache Kafka cluster in KRaft mode ({file}); the \
         directory was not modified; take it over with `janus adopt` \
         (docs/operations/migrate-from-kafka.md), or use an empty directory", path.display()
    )]
    OfKafka { path: PathBuf, file: &'static str },
    #[error(
        "{} belongs to an Apache Kafka broker in ZooKeeper mode; nothing was changed; take it over \
         with `janus adopt` (docs/operations/migrate-from-kafka.md)", path.display()
    )]
    NotAdopted { path: PathBuf },
    #[error(
        "{} or its meta.properties was deleted or replaced while this server was running; see \
         docs/operations/recovery.md, and stop a server before you change its files", path.display()
    )]
    Replaced { path: PathBuf },
    #[error("the restore of {} did not finish; run `janus restore` again", path.display())]
    UnfinishedRestore { path: PathBuf },
    #[error("{} cannot be used: {reason}; repair it, or restore it from a replica", path.display())]
    Unreadable { path: PathBuf, reason: String },
    #[error("{} cannot be used: {reason}; {advice}", path.display())]
    Inaccessible { path: PathBuf, reason: String, advice: &'static str },
}

impl DirectoryError {
    /// Whether the directory looks like a disk that is not mounted yet, so that a restart may help.
    pub fn may_be_unmounted(&self) -> bool {
        matches!(self, Self::NotFormatted { path } if is_missing_or_empty(path))
    }
}

fn is_missing_or_empty(directory: &Path) -> bool {
    match fs::read_dir(directory) {
        Ok(entries) => entries
            .flatten()
            .all(|it| [LOCK, "lost+found"].iter().any(|own| it.file_name() == *own)),
        Err(error) => error.kind() == io::ErrorKind::NotFound,
    }
}

/// Whether formatting creates a file of this name, or it can exist before.
pub fn is_file_of_new_directory(name: &str) -> bool {
    let own = [META_PROPERTIES, LOCK, crate::pinned_features::FILE, crate::initial_users::FILE];
    own.contains(&name) || name == "lost+found"
}

/// Formats `directory` for a node by writing `meta.properties`, and creates it if necessary. The
/// caller supplies the random directory ID.
pub fn format(
    directory: &Path,
    cluster_id: ClusterId,
    node_id: i32,
    directory_id: Uuid,
) -> Result<(), DirectoryError> {
    let unreadable = |error: io::Error| to_directory_error(directory, error);
    reject_kraft_directory(directory)?;
    fs::create_dir_all(directory).map_err(unreadable)?;
    // If a running server has locked a formatted directory, continue and return `AlreadyFormatted`
    // instead of `Locked`. The caller can then skip this directory and format a new disk.
    let _lock = match lock(directory) {
        Err(DirectoryError::Locked { .. }) if directory.join(META_PROPERTIES).exists() => None,
        locked => Some(locked?),
    };
    if let Some(meta) = read_meta_properties(directory)? {
        return Err(DirectoryError::AlreadyFormatted {
            path: directory.into(),
            cluster_id: meta.cluster_id,
            node_id: meta.node_id,
        });
    }
    let text = format!(
        "version=1\ncluster.id={cluster_id}\nnode.id={node_id}\ndirectory.id={}\n",
        format_uuid(&directory_id)
    );
    close_to_other_users(directory);
    write_meta_properties(directory, &text).map_err(unreadable)
}

/// Takes all permissions from the users outside a directory's group. That is impossible for a directory
/// of another owner, in which the server's umask protects the files instead. One that is shared like
/// `/tmp` stays as it is.
fn close_to_other_users(directory: &Path) {
    const OTHERS: u32 = 0o007;
    const STICKY: u32 = 0o1000;
    let mode = fs::metadata(directory).map(|it| it.permissions().mode()).unwrap_or_default();
    if mode & OTHERS != 0 && mode & STICKY == 0 {
        fs::set_permissions(directory, fs::Permissions::from_mode(mode & !OTHERS)).ok();
    }
}

/// Locks and opens a formatted directory. Fails unless it belongs to `node_id`, and to `cluster` if
/// that is given.
pub fn lock_and_open(
    directory: &Path,
    node_id: i32,
    cluster: Option<ClusterId>,
) -> Result<FormattedDirectory, DirectoryError> {
    let opened = lock_for_restore(directory, node_id, cluster)?;
    close_to_other_users(directory);
    match directory.join(RESTORE_MARKER).exists() {
        true => Err(DirectoryError::UnfinishedRestore { path: directory.into() }),
        false => Ok(opened),
    }
}

/// Like [`lock_and_open`], but accepts what an interrupted restore has left.
pub fn lock_for_restore(
    directory: &Path,
    node_id: i32,
    cluster: Option<ClusterId>,
) -> Result<FormattedDirectory, DirectoryError> {
    if is_missing_or_empty(directory) {
        return Err(DirectoryError::NotFormatted { path: directory.into() });
    }
    reject_kraft_directory(directory)?;
    let lock = lock(directory)?;
    let meta = read_meta_properties(directory)?
        .ok_or_else(|| DirectoryError::NotFormatted { path: directory.into() })?;
    let file = File::open(directory.join(META_PROPERTIES))
        .map_err(|it| to_directory_error(directory, it))?;
    match cluster {
        Some(expected) if expected != meta.cluster_id => Err(DirectoryError::ForeignCluster {
            path: directory.into(),
            found: meta.cluster_id,
            expected,
        }),
        _ if meta.node_id != node_id => Err(DirectoryError::OtherNode {
            path: directory.into(),
            found: meta.node_id,
            expected: node_id,
        }),
        _ => Ok(FormattedDirectory {
            path: directory.into(),
            cluster_id: meta.cluster_id,
            node_id,
            directory_id: meta.directory_id,
            _lock: lock,
            marker: RemovalDetector { directory: directory.into(), file: Arc::new(file) },
        }),
    }
}

/// Rejects a log directory that belongs to Apache Kafka in KRaft mode. Its `meta.properties` looks
/// like Janus's, but a Janus broker would lack the metadata of its topics and treat their logs as
/// orphaned.
pub fn reject_kraft_directory(directory: &Path) -> Result<(), DirectoryError> {
    // Treat the KRaft metadata log as present only if it is a directory, because migrating to Janus
    // replaces it with a plain file.
    let log = directory.join(KRAFT_LOG).is_dir().then_some(KRAFT_LOG);
    match log.or(directory.join(KRAFT_BOOTSTRAP).exists().then_some(KRAFT_BOOTSTRAP)) {
        Some(file) => Err(DirectoryError::OfKafka { path: directory.into(), file }),
        None => Ok(()),
    }
}

/// The cluster and the node of a directory, or `None` if it is not formatted. Takes no lock.
pub fn read_identity(directory: &Path) -> Result<Option<(ClusterId, i32)>, DirectoryError> {
    Ok(read_meta_properties(directory)?.map(|it| (it.cluster_id, it.node_id)))
}

struct MetaProperties {
    cluster_id: ClusterId,
    node_id: i32,
    directory_id: Uuid,
}

fn read_meta_properties(directory: &Path) -> Result<Option<MetaProperties>, DirectoryError> {
    let path = directory.join(META_PROPERTIES);
    let text = match text::read(&path).map_err(io::Error::from) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(to_directory_error(&path, error)),
    };
    let (properties, errors) = properties::parse(&text);
    if properties.iter().any(|it| it.key == "version" && it.value.trim() == "0") {
        return Err(DirectoryError::NotAdopted { path: directory.into() });
    }
    let find = |key: &str| {
        let found = properties.iter().rev().find(|it| it.key == key);
        found.map(|it| it.value.trim()).ok_or_else(|| format!("{key} is missing"))
    };
    let meta = || -> Result<MetaProperties, String> {
        if let Some(error) = errors.first() {
            return Err(format!("line {}: {}", error.line, error.reason));
        }
        let version = find("version")?;
        if version != "1" {
            return Err(format!("unsupported version {version} (expected 1)"));
        }
        let node_id = find("node.id")?;
        let directory_id = find("directory.id")?;
        Ok(MetaProperties {
            cluster_id: ClusterId::parse(find("cluster.id")?)?,
            node_id: node_id.parse().map_err(|_| format!("node.id '{node_id}' is not a number"))?,
            directory_id: parse_uuid(directory_id)
                .ok_or_else(|| format!("directory.id '{directory_id}' is not a valid ID"))?,
        })
    };
    meta().map(Some).map_err(|reason| DirectoryError::Unreadable { path, reason })
}

/// Writes atomically and durably.
pub(crate) fn write_meta_properties(directory: &Path, text: &str) -> io::Result<()> {
    atomic_file::write(&directory.join(META_PROPERTIES), text.as_bytes())
}

pub(crate) fn lock(directory: &Path) -> Result<Lock, DirectoryError> {
    let path = directory.join(LOCK);
    let file = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path)
        .map_err(|error| to_directory_error(&path, error))?;
    match file.try_lock() {
        Ok(()) => take_kafka_lock(Lock(file), directory),
        Err(TryLockError::WouldBlock) => Err(DirectoryError::Locked { path: directory.into() }),
        Err(TryLockError::Error(error)) => Err(to_directory_error(&path, error)),
    }
}

/// Keeps Apache Kafka from using the directory by also taking the `fcntl` lock that Kafka uses. On
/// a local file system, Janus's own `flock` does not block that lock.
fn take_kafka_lock(lock: Lock, directory: &Path) -> Result<Lock, DirectoryError> {
    let try_lock = || fcntl_lock(&lock.0, FlockOperation::NonBlockingLockExclusive);
    let locked = try_lock().or_else(|_| {
        // Release this process's `flock` and retry, because on NFS it conflicts with `fcntl` locks.
        lock.0.unlock().ok();
        try_lock().inspect(|()| drop(lock.0.try_lock()))
    });
    match locked {
        Ok(()) => Ok(lock),
        Err(Errno::AGAIN | Errno::ACCESS) => {
            Err(DirectoryError::LockedByKafka { path: directory.into() })
        }
        Err(error) => Err(to_directory_error(&directory.join(LOCK), error.into())),
    }
}

pub(crate) fn to_directory_error(path: &Path, error: io::Error) -> DirectoryError {
    let (path, reason) = (path.into(), error.to_string());
    match access_advice(&error) {
        Some(advice) => DirectoryError::Inaccessible { path, reason, advice },
        None => DirectoryError::Unreadable { path, reason },
    }
}

/// Advice for I/O errors that the host's setup can cause, such as permissions or a read-only mount.
pub fn access_advice(error: &io::Error) -> Option<&'static str> {
    match error.kind() {
        io::ErrorKind::ReadOnlyFilesystem => Some(
            "under systemd, add the directory to ReadWritePaths of the unit; otherwise check the \
             mount options, and the kernel's log for disk errors",
        ),
        io::ErrorKind::PermissionDenied => Some(
            "make the server's user the owner of the directory and its files, for example with \
             `chown -R janus:janus`",
        ),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster() -> ClusterId {
        ClusterId::parse("5L6g3nShT-eMCtK--X86sw").unwrap()
    }

    #[test]
    fn a_formatted_directory_opens_for_its_node_only() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path().join("new");
        let error = lock_and_open(&path, 1, None).unwrap_err();
        assert!(matches!(error, DirectoryError::NotFormatted { .. }), "{error}");
        let id = Uuid::from_bytes([7; 16]);
        format(&path, cluster(), 1, id).unwrap();
        let error = format(&path, cluster(), 1, id).unwrap_err();
        assert!(matches!(error, DirectoryError::AlreadyFormatted { .. }), "{error}");

        let directory = lock_and_open(&path, 1, Some(cluster())).unwrap();
        assert_eq!((directory.cluster_id, directory.directory_id), (cluster(), id));
        let error = lock_and_open(&path, 1, Some(cluster())).unwrap_err();
        assert!(matches!(error, DirectoryError::Locked { .. }), "{error}");
        drop(directory);
        let error = lock_and_open(&path, 2, None).unwrap_err();
        assert!(error.to_string().contains("set node.id=1"), "{error}");
        let other = ClusterId::from_random_bytes([1; 16]);
        let error = lock_and_open(&path, 1, Some(other)).unwrap_err();
        assert!(matches!(error, DirectoryError::ForeignCluster { .. }), "{error}");
        assert!(error.to_string().contains(path.to_str().unwrap()), "{error}");
    }

    #[test]
    fn a_kraft_directory_is_rejected_and_left_unchanged() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path();
        format(path, cluster(), 1, Uuid::from_bytes([7; 16])).unwrap();
        fs::create_dir(path.join("__cluster_metadata-0")).unwrap();
        let before = fs::read_dir(path).unwrap().count();
        for refused in [
            format(path, cluster(), 1, Uuid::from_bytes([8; 16])).unwrap_err(),
            lock_and_open(path, 1, Some(cluster())).unwrap_err(),
        ] {
            let text = refused.to_string();
            assert!(
                text.contains("Apache Kafka") && text.contains("__cluster_metadata-0"),
                "{text}"
            );
        }
        assert_eq!(fs::read_dir(path).unwrap().count(), before);
    }

    #[test]
    fn a_corrupt_or_newer_meta_properties_is_rejected_with_a_reason() {
        let temporary = tempfile::tempdir().unwrap();
        let id = format_uuid(&Uuid::from_bytes([7; 16]));
        for (text, expected) in [
            ("version=1\nnode.id=1\n".to_string(), "directory.id is missing"),
            ("version=2\n".to_string(), "unsupported version 2"),
            ("".to_string(), "version is missing"),
            (
                format!("version=1\nnode.id=x\ncluster.id={}\ndirectory.id={id}", cluster()),
                "is not a number",
            ),
            (
                format!("version=1\nnode.id=1\ncluster.id=x\ndirectory.id={id}"),
                "invalid cluster ID",
            ),
            ("version=\\u12".to_string(), "line 1"),
        ] {
            fs::write(temporary.path().join(META_PROPERTIES), &text).unwrap();
            let error = lock_and_open(temporary.path(), 1, None).unwrap_err().to_string();
            assert!(error.contains(expected) && error.contains("repair it"), "{text}: {error}");
        }
    }

    #[test]
    fn cluster_ids_are_canonical_and_have_no_leading_dash() {
        assert_eq!(cluster().to_string(), "5L6g3nShT-eMCtK--X86sw");
        for text in [
            "",
            "5L6g3nShT-eMCtK--X86s",
            "5L6g3nShT-eMCtK--X86sx",
            "-L6g3nShT-eMCtK--X86sw",
            "5L6g3nShT-eMCtK--X86sw==",
        ] {
            assert!(ClusterId::parse(text).is_err(), "{text}");
        }
        for first in 0..=255 {
            let mut bytes = [first; 16];
            bytes[15] = 0;
            let id = ClusterId::from_random_bytes(bytes);
            assert_eq!(ClusterId::parse(&id.to_string()), Ok(id));
        }
    }

    #[test]
    fn dropping_a_directory_unlocks_it_even_if_a_child_has_the_descriptor() {
        let folder = tempfile::tempdir().unwrap();
        format(folder.path(), cluster(), 1, Uuid::from_bytes([7; 16])).unwrap();
        let first = lock_and_open(folder.path(), 1, None).unwrap();
        // Duplicate the lock's descriptor, as a forked child process does until it calls `exec`.
        let _of_a_child = first._lock.0.try_clone().unwrap();
        assert!(matches!(
            lock_and_open(folder.path(), 1, None),
            Err(DirectoryError::Locked { .. })
        ));
        drop(first);
        lock_and_open(folder.path(), 1, None).unwrap();
    }
}
