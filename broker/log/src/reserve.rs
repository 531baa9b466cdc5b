//! Space that is set aside in each log directory, because deleting records on a full disk takes a
//! few writes.

use std::io;
use std::path::{Path, PathBuf};

use crate::disk::{self, DiskFile, StorageError};

const FILE_NAME: &str = "janus-reserved-space";
/// The reserve is at most the disk's size divided by this, which matters on small disks.
const DISK_SHARE: u64 = 32;

/// The free space that a full disk must regain before its replicas may lead again, so that it does
/// not fill up again right away.
pub const FREE_BYTES_MIN: usize = 16 << 20;

/// Reserves `bytes` in every directory. Fails, and reserves nothing more, unless [`FREE_BYTES_MIN`]
/// are free in addition to any missing reserve. If a disk `was_full`, a test write of that size
/// must also succeed.
pub fn take(directories: &[PathBuf], bytes: u64, was_full: bool) -> Result<(), StorageError> {
    let mut missing = Vec::new();
    for directory in directories {
        let path = directory.join(FILE_NAME);
        if bytes > 0 {
            let disk = rustix::fs::statvfs(directory)
                .map_err(|error| StorageError::new("inspect", directory, error.into()))?;
            let bytes = bytes.min(disk.f_blocks.saturating_mul(disk.f_frsize) / DISK_SHARE);
            let needed = bytes.saturating_sub(path.metadata().map_or(0, |it| it.len()));
            // Check the free space before the test write, which could use up the space that
            // deleting records needs.
            let available = disk.f_bavail.saturating_mul(disk.f_frsize);
            // A missing reserve requires free space too: at startup it is the only sign that the
            // disk was full.
            let needs_room = needed > 0 || was_full;
            if disk.f_blocks > 0 && needs_room && available < needed + FREE_BYTES_MIN as u64 {
                return Err(StorageError::new("allocate", &path, rustix::io::Errno::NOSPC.into()));
            }
            missing.extend((needed > 0).then_some((path, bytes)));
        }
        if was_full {
            disk::probe_free_space(directory, FREE_BYTES_MIN)?;
        }
    }
    missing
        .into_iter()
        .try_for_each(|(path, bytes)| DiskFile::open_or_create(&path)?.allocate(bytes))
}

pub fn release(directory: &Path) -> Result<(), StorageError> {
    disk::remove(&directory.join(FILE_NAME))
}

/// Fails if the disk of a formatted directory cannot be read or is read-only. Changes nothing.
pub fn probe(directory: &Path) -> Result<(), StorageError> {
    let path = directory.join("meta.properties");
    disk::read_small(&path)?
        .ok_or_else(|| StorageError::new("read", &path, io::ErrorKind::NotFound.into()))?;
    DiskFile::open(&path).map(drop)
}
