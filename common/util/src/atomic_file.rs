//! Replaces a file so that readers, and a restart after a power loss, find the old or the new one.
//!
//! The contents are written to a temporary file, which is synced and closed. Only if both succeed is
//! it renamed, and the directory synced. A network or FUSE file system may report a failed write no
//! earlier than `close`, whose result a dropped [`File`] discards. The caller must keep writes of one
//! file from overlapping.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

/// Replaces a file atomically and durably.
pub fn write(path: &Path, contents: &[u8]) -> io::Result<()> {
    PendingFile::create(temporary_path(path), 0o666)?.write_and_commit(contents, path)
}

/// Like [`write()`], for a file that may contain credentials. Only its owner can read it.
pub fn write_private(path: &Path, contents: &[u8]) -> io::Result<()> {
    PendingFile::create(temporary_path(path), 0o600)?.write_and_commit(contents, path)
}

/// Like [`write()`], for a path that the user chose. An existing file keeps its owner and mode. What
/// cannot be replaced is written in place: a link, a device, a pipe or a mounted file.
pub fn save(path: &Path, contents: &[u8]) -> io::Result<()> {
    use io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem, ResourceBusy};
    let old = path.symlink_metadata().ok();
    let replace = || {
        let temporary = temporary_path(&path.with_added_extension(std::process::id().to_string()));
        let pending = PendingFile::create(temporary, 0o666)?;
        if let Some((old, file)) = old.as_ref().zip(pending.file.as_ref()) {
            fchown(file, Some(old.uid()), Some(old.gid())).ok();
            file.set_permissions(old.permissions()).ok();
        }
        pending.write_and_commit(contents, path)
    };
    if old.as_ref().is_none_or(|it| it.is_file() && !it.permissions().readonly()) {
        match replace() {
            Err(it)
                if matches!(it.kind(), PermissionDenied | ReadOnlyFilesystem | ResourceBusy) => {}
            replaced => return replaced,
        }
    }
    let mut file = File::create(path)?;
    file.write_all(contents)?;
    if file.metadata()?.is_file() { sync_and_close(file) } else { Ok(()) }
}

/// Like [`save`], but fails if the file exists.
pub fn save_new(path: &Path, contents: &[u8]) -> io::Result<()> {
    File::create_new(path)?;
    save(path, contents).inspect_err(|_| drop(fs::remove_file(path)))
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

/// A file that is being written under a temporary name. Unless it is committed, it is deleted.
#[derive(Debug)]
pub struct PendingFile {
    /// `None` once it is closed.
    file: Option<File>,
    temporary: Option<PathBuf>,
}

impl PendingFile {
    /// An existing file is unlinked first, because it may have other permissions, and another user
    /// may have it open.
    pub fn create(temporary: PathBuf, mode: u32) -> io::Result<Self> {
        let create = || File::options().write(true).create_new(true).mode(mode).open(&temporary);
        let file = match create() {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                fs::remove_file(&temporary).and_then(|()| create())
            }
            created => created,
        };
        Ok(Self { file: Some(file?), temporary: Some(temporary) })
    }

    /// Starts the file that will replace `path`.
    pub fn beside(path: &Path) -> io::Result<Self> {
        Self::create(temporary_path(path), 0o666)
    }

    /// Gives the file its name on the same file system, once its contents are durable.
    pub fn commit(mut self, path: &Path) -> io::Result<()> {
        self.file.take().map_or(Ok(()), sync_and_close)?;
        self.temporary.as_deref().map_or(Ok(()), |it| rename_durably(it, path))?;
        self.temporary = None;
        Ok(())
    }

    fn write_and_commit(mut self, contents: &[u8], path: &Path) -> io::Result<()> {
        self.write_all(contents)?;
        self.commit(path)
    }
}

impl Write for PendingFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.as_mut().map_or(Ok(0), |it| it.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for PendingFile {
    fn drop(&mut self) {
        self.file = None;
        if let Some(temporary) = &self.temporary {
            fs::remove_file(temporary).ok();
        }
    }
}

fn sync_and_close(file: File) -> io::Result<()> {
    file.sync_all()?;
    close_err::Closable::close(file)
}

fn temporary_path(path: &Path) -> PathBuf {
    path.with_added_extension("tmp")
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
    fn a_saved_file_keeps_its_mode_its_links_and_its_neighbors() {
        let directory = tempfile::tempdir().unwrap();
        let [path, link] = ["report", "link"].map(|it| directory.path().join(it));
        fs::write(temporary_path(&path), "the user's").unwrap();
        write_private(&link, b"").and_then(|()| fs::rename(&link, &path)).unwrap();
        save(&path, b"first").unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        std::os::unix::fs::symlink(&path, &link).unwrap();
        save(&link, b"second").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"second");
        assert_eq!(fs::read(temporary_path(&path)).unwrap(), b"the user's");
        save(Path::new("/dev/null"), b"third").unwrap();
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
