//! Converts a log directory between Apache Kafka in KRaft mode and Janus.
//!
//! Both read the same `meta.properties`. Kafka's metadata files are renamed, and a plain
//! placeholder file replaces its metadata log directory. The placeholder keeps Kafka from starting
//! with empty metadata, which would make it discard the partitions.

use std::fs::File;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::{fs, io};

use util::atomic_file;

use crate::directory::{
    DirectoryError, KRAFT_BOOTSTRAP, KRAFT_LOG, LOCK, lock, to_directory_error,
};

const NOTICE: &str = "Janus has adopted this directory. `janus adopt undo` returns it to Kafka.\n";
/// The prefix of the line that records the Janus controller's directory. The line is in the
/// placeholder file that replaces Kafka's metadata log after a migration.
const CONTROLLER_PREFIX: &str = "Controller: ";

/// The path of Kafka's metadata log, before or after [`adopt`] has renamed it.
pub fn metadata_log_path(directory: &Path) -> PathBuf {
    let original = directory.join(KRAFT_LOG);
    if !original.is_dir() && is_adopted(directory) {
        backup_path(directory, KRAFT_LOG)
    } else {
        original
    }
}

pub fn is_adopted(directory: &Path) -> bool {
    [KRAFT_LOG, KRAFT_BOOTSTRAP].iter().any(|name| backup_path(directory, name).exists())
}

/// The Janus controller's directory that [`adopt`] recorded for this node, if any.
pub fn controller_directory(directory: &Path) -> Option<PathBuf> {
    let text = fs::read_to_string(directory.join(KRAFT_LOG)).ok()?;
    Some(text.split_once(CONTROLLER_PREFIX)?.1.into())
}

/// Converts a KRaft directory for Janus by renaming Kafka's metadata files. Idempotent.
/// `controller` is the directory of the Janus controller that has imported the metadata.
pub fn adopt(directory: &Path, controller: Option<&Path>) -> Result<(), DirectoryError> {
    edit_locked(directory, || {
        let (log, saved_log) = (directory.join(KRAFT_LOG), backup_path(directory, KRAFT_LOG));
        if log.is_dir() {
            fs::rename(&log, &saved_log)?;
        }
        if saved_log.exists() {
            let controller = controller.map(|it| format!("{CONTROLLER_PREFIX}{}", it.display()));
            let text = NOTICE.to_owned() + &controller.unwrap_or_default();
            atomic_file::write(&log, text.as_bytes())?;
        }
        rename_if_present(
            &directory.join(KRAFT_BOOTSTRAP),
            &backup_path(directory, KRAFT_BOOTSTRAP),
        )
    })
}

/// Reverts [`adopt`], so that Kafka can use the directory again. Idempotent.
pub fn undo_adoption(directory: &Path) -> Result<(), DirectoryError> {
    edit_locked(directory, || {
        rename_if_present(
            &backup_path(directory, KRAFT_BOOTSTRAP),
            &directory.join(KRAFT_BOOTSTRAP),
        )?;
        let (log, saved_log) = (directory.join(KRAFT_LOG), backup_path(directory, KRAFT_LOG));
        if log.is_file() && saved_log.exists() {
            fs::remove_file(&log)?;
        }
        rename_if_present(&saved_log, &log)
    })
}

fn edit_locked(
    directory: &Path,
    edit: impl FnOnce() -> io::Result<()>,
) -> Result<(), DirectoryError> {
    let _lock = lock(directory)?;
    // Give the lock file to the directory's owner, so that the server can open it if root ran this.
    if let Ok(user) = directory.metadata() {
        chown(directory.join(LOCK), Some(user.uid()), Some(user.gid())).ok();
    }
    edit()
        .and_then(|()| File::open(directory)?.sync_all())
        .map_err(|it| to_directory_error(directory, it))
}

fn backup_path(directory: &Path, name: &str) -> PathBuf {
    directory.join(format!("{name}.kafka"))
}

fn rename_if_present(from: &Path, to: &Path) -> io::Result<()> {
    if from.try_exists()? { fs::rename(from, to) } else { Ok(()) }
}
