//! Syncs all logs of a log directory at once, with `syncfs`.
//!
//! A sync of 500 appended files on ext4 then takes a few device writes instead of a thousand. But
//! `syncfs` reports each write error only once, and cannot name the file. Nor can a later sync of the file
//! tell: after ext4 has failed to commit its journal, `fdatasync` succeeds for the files of that commit.
//! So an error fails the whole log directory.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::io::Errno;

use crate::disk::{DiskFile, StorageError};
use crate::high_watermarks;
use crate::host::Host;

/// The file system of a log directory.
#[derive(Debug)]
pub struct FileSystem {
    path: PathBuf,
    /// `syncfs` reports the errors since this was opened, even if another program has seen them.
    directory: File,
    device: u64,
    logs_per_sync_min: usize,
    has_failed: AtomicBool,
}

impl FileSystem {
    /// Call it before any log of the directory is written. `None` if each file must be synced.
    pub fn open(host: Host, log_directory: &Path) -> Option<Self> {
        let logs_per_sync_min = (host.logs_per_sync_min)(log_directory)?;
        let directory = File::open(log_directory).ok()?;
        let (device, path) = (directory.metadata().ok()?.dev(), log_directory.to_owned());
        let has_failed = AtomicBool::new(false);
        Some(Self { path, directory, device, logs_per_sync_min, has_failed })
    }

    /// From how many logs on [`Self::sync`] is the better choice.
    pub fn logs_per_sync_min(&self) -> usize {
        self.logs_per_sync_min
    }

    /// Whether [`Self::sync`] covers a log. Its directory may be a link to another disk.
    pub fn contains(&self, log: &Path) -> bool {
        log.metadata().is_ok_and(|it| it.dev() == self.device)
    }

    /// Whether [`Self::sync`] covers a log's entry in the high watermark file. It needs no system call.
    pub fn contains_slot_of(&self, log: &Path) -> bool {
        log.parent() == Some(&self.path)
    }

    /// Makes all writes so far durable. Calls must not overlap, because only one of them would see an
    /// error.
    pub fn sync(&self) -> Result<(), StorageError> {
        self.check()?;
        let synced = page_cache::sync_file_system(&self.directory)
            .map_err(StorageError::error_mapper("sync", &self.path))
            // `syncfs` may succeed without writing if the file system was shut down, or has become
            // read-only after an error. No file can be opened for writing then.
            .and_then(|()| DiskFile::open(&self.path.join(high_watermarks::FILE_NAME)));
        if synced.as_ref().is_err_and(|it| !it.is_out_of_descriptors()) {
            self.has_failed.store(true, Ordering::Relaxed);
        }
        synced.map(drop)
    }

    /// Fails once a sync has failed.
    pub fn check(&self) -> Result<(), StorageError> {
        match self.has_failed.load(Ordering::Relaxed) {
            true => Err(StorageError::new("sync", &self.path, Errno::IO.into())),
            false => Ok(()),
        }
    }
}
