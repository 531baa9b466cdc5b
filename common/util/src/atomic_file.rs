//! Replaces a file so that readers, and a restart after a power loss, find the old or the new one.
//!
//! The contents are written to `FILE.tmp` and synced. That file is then renamed, and the directory
//! is synced. The caller must keep writes of one file from overlapping.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// Replaces a file atomically and durably.
pub fn write(path: &Path, contents: &[u8]) -> io::Result<()> {
    replace(path, contents, 0o666)
}

/// Like [`write()`], for a file that may contain credentials. Only its owner can read it.
pub fn write_private(path: &Path, contents: &[u8]) -> io::Result<()> {
    replace(path, contents, 0o600)
}

/// Replaces a file atomically, without an fsync. Use it for a file that only passes information to
/// a running process and need not survive a crash.
pub fn write_unsynced(path: &Path, contents: &[u8]) -> io::Result<()> {
    let temporary = temporary_path(path);
    fs::write(&temporary, contents)?;
    fs::rename(&temporary, path)
}

/// Durably renames `temporary` to `path`, for callers that stream the contents themselves.
/// `temporary` must be in the same directory, and already written and synced.
pub fn rename_durably(temporary: &Path, path: &Path) -> io::Result<()> {
    fs::rename(temporary, path)?;
    let directory = path.parent().filter(|it| !it.as_os_str().is_empty());
    File::open(directory.unwrap_or(Path::new(".")))?.sync_all()
}

fn replace(path: &Path, contents: &[u8], mode: u32) -> io::Result<()> {
    let temporary = temporary_path(path);
    let mut file = unlink_and_create(&temporary, mode)?;
    let synced = file.write_all(contents).and_then(|()| file.sync_all());
    synced.and_then(|()| rename_durably(&temporary, path)).inspect_err(|_| {
        // Remove the temporary file after a failure, because the disk may be full.
        fs::remove_file(&temporary).ok();
    })
}

fn temporary_path(path: &Path) -> PathBuf {
    path.with_added_extension("tmp")
}

/// Creates an empty file. An existing file is unlinked first, because it may have other
/// permissions, and another user may have it open.
fn unlink_and_create(path: &Path, mode: u32) -> io::Result<File> {
    let create = || File::options().write(true).create_new(true).mode(mode).open(path);
    match create() {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            fs::remove_file(path).and_then(|()| create())
        }
        created => created,
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_file_is_replaced_and_no_temporary_file_remains() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.json");
        write(&path, b"the first version").unwrap();
        write(&path, b"second").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"second");
        write_unsynced(&path, b"third").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"third");
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_private_file_does_not_reuse_a_leftover_temporary_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("secret");
        fs::write(temporary_path(&path), "left by a crash").unwrap();
        let leftover = File::open(temporary_path(&path)).unwrap();
        write_private(&path, b"password").unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o077, 0);
        assert_eq!(io::read_to_string(leftover).unwrap(), "left by a crash");
    }

    #[test]
    fn a_failed_write_removes_its_temporary_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a-directory");
        fs::create_dir(&path).unwrap();
        assert!(write(&path, b"contents").is_err());
        assert!(!temporary_path(&path).exists());
    }
}
