//! Disk space that the broker can free when a log directory is full. There are two sources:
//! - A preallocated reserve file, which is needed because even deleting records takes a few writes.
//! - New replicas that replace lost ones and are not fully replicated yet.

use std::hash::{DefaultHasher, Hasher};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::disk::{self, DiskFile, StorageError};
use crate::host::{DiskSpace, Host};

const FILE_NAME: &str = "janus-reserved-space";
const TEST_FILE_NAME: &str = "room.tmp";
const REPAIR_COPY: &str = "janus-repair-copy";
/// Caps the reserved space at 1/32 of the disk, which matters on small disks.
const DISK_SHARE: u64 = 32;
const HEADROOM_BYTES_MAX: u64 = 16 << 20;

/// The size of the reserve file, which is freed when the disk fills up, given
/// `janus.log.dir.reserved.bytes`.
pub fn size_bytes(disk: DiskSpace, configured_bytes: u64) -> u64 {
    configured_bytes.min(disk.total_bytes / DISK_SHARE)
}

/// The free space that a full disk must regain in addition to its reserve, so that it does not fill
/// up again right away.
pub fn resume_headroom_bytes(disk: DiskSpace) -> u64 {
    match disk.total_bytes {
        0 => HEADROOM_BYTES_MAX,
        total_bytes => HEADROOM_BYTES_MAX.min(total_bytes / 4),
    }
}

/// Allocates the reserve file of a log directory. Fails without allocating unless the disk has
/// [`resume_headroom_bytes`] free beyond the space that the file still needs. If the disk `was_full`, a
/// test write of that size must also succeed next to the reserve, because the reported free space
/// does not reflect quotas. After a failure there is no reserve.
pub fn allocate(
    host: Host,
    directory: &Path,
    configured_bytes: u64,
    was_full: bool,
) -> Result<(), StorageError> {
    if configured_bytes == 0 && !was_full {
        return Ok(());
    }
    let (path, test_file) = (directory.join(FILE_NAME), directory.join(TEST_FILE_NAME));
    // Remove the test file that a crash may have left behind.
    disk::remove(&test_file)?;
    let space =
        (host.disk_space)(directory).map_err(StorageError::error_mapper("inspect", directory))?;
    let bytes = size_bytes(space, configured_bytes);
    let missing_bytes = bytes.saturating_sub(allocated_bytes(&path));
    // Check the free space if the disk was full or the reserve file is missing. At startup, a
    // missing reserve file is the only sign that the disk was full. Do this before the test write,
    // which could use up the space needed to delete records.
    if (missing_bytes > 0 || was_full)
        && space.total_bytes > 0
        && space.free_bytes < missing_bytes + resume_headroom_bytes(space)
    {
        return Err(StorageError::new("allocate", &path, rustix::io::Errno::NOSPC.into()));
    }
    let headroom_bytes = resume_headroom_bytes(space);
    let allocated = || {
        if was_full {
            // One allocation fails under a quota without taking the space that deletions need.
            DiskFile::create(&test_file)?.allocate(missing_bytes + headroom_bytes)?;
            disk::remove(&test_file)?;
        }
        if missing_bytes > 0 {
            DiskFile::open_or_create(&path)?.allocate(bytes)?;
        }
        if allocated_bytes(&path) < bytes {
            fill(&path, bytes)?;
        }
        // With the reserve in place, do what has failed: create a file, and append to it.
        if was_full { fill(&test_file, headroom_bytes) } else { Ok(()) }
    };
    let allocated = allocated();
    disk::remove(&test_file)?;
    allocated.or_else(|error| release(directory).and(Err(error)))
}

/// The space that a file takes. The length of a sparse file says nothing about that.
fn allocated_bytes(path: &Path) -> u64 {
    path.metadata().map_or(0, |it| it.len().min(it.blocks() * 512))
}

/// Writes a file that takes its whole size even on a file system that compresses or deduplicates.
fn fill(path: &Path, bytes: u64) -> Result<(), StorageError> {
    // Use large writes, because each write has a high latency on a slow disk.
    const BLOCK_BYTES: u64 = 1 << 20;
    let file = DiskFile::create(path)?;
    for position in (0..bytes).step_by(BLOCK_BYTES as usize) {
        let mut block = vec![0; BLOCK_BYTES.min(bytes - position) as usize];
        for (chunk, index) in block.as_chunks_mut().0.iter_mut().zip(position..) {
            let mut hasher = DefaultHasher::new();
            hasher.write_u64(index);
            *chunk = hasher.finish().to_ne_bytes();
        }
        file.write_at(position, &block)?;
    }
    file.sync()
}

pub fn release(directory: &Path) -> Result<(), StorageError> {
    disk::remove(&directory.join(FILE_NAME))
}

/// Checks that a log directory's disk is readable and not read-only, by reading `meta.properties`
/// and opening it for writing. Changes nothing.
pub fn check_directory_is_usable(directory: &Path) -> Result<(), StorageError> {
    let path = directory.join("meta.properties");
    disk::read_small(&path)?
        .ok_or_else(|| StorageError::new("read", &path, io::ErrorKind::NotFound.into()))?;
    DiskFile::open(&path).map(drop)
}

/// Creates the marker file of a new log that is being replicated to replace a lost replica. The
/// log's first sync makes the marker durable.
pub fn mark_incomplete_replacement(partition_directory: &Path) -> Result<(), StorageError> {
    disk::write_non_atomically(&partition_directory.join(REPAIR_COPY), &[])
}

pub fn is_incomplete_replacement(partition_directory: &Path) -> bool {
    partition_directory.join(REPAIR_COPY).exists()
}

/// Removes the file that marks a log as the incomplete replacement of a lost replica. The caller
/// must sync the directory.
pub fn unmark_incomplete_replacement(partition_directory: &Path) -> Result<(), StorageError> {
    disk::remove(&partition_directory.join(REPAIR_COPY))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a fake host whose disks have a capacity of 64,000 bytes, of which `FREE_BYTES` are
    /// free.
    fn host<const FREE_BYTES: u64>() -> Host {
        let disk_space: fn(&Path) -> io::Result<DiskSpace> =
            |_| Ok(DiskSpace { total_bytes: 64_000, free_bytes: FREE_BYTES });
        Host { disk_space, ..Host::REAL }
    }

    #[test]
    fn a_full_small_disk_resumes_once_a_quarter_of_it_plus_the_reserve_is_free() {
        let directory = tempfile::tempdir().unwrap();
        let (path, configured_bytes) = (directory.path(), 1 << 20);
        assert!(allocate(host::<15_999>(), path, 0, true).unwrap_err().is_out_of_space());
        allocate(host::<16_000>(), path, 0, true).unwrap();
        let error = allocate(host::<17_999>(), path, configured_bytes, true).unwrap_err();
        assert!(error.is_out_of_space());
        assert_eq!(path.read_dir().unwrap().count(), 0);

        allocate(host::<18_000>(), path, configured_bytes, true).unwrap();
        assert_eq!(path.join(FILE_NAME).metadata().unwrap().len(), 2_000);
        allocate(host::<0>(), path, configured_bytes, false).unwrap();
        release(path).unwrap();
        assert!(
            allocate(host::<0>(), path, configured_bytes, false).unwrap_err().is_out_of_space()
        );
    }

    #[test]
    fn a_sparse_file_is_no_reserve() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE_NAME);
        std::fs::File::create(&path).unwrap().set_len(1 << 20).unwrap();
        allocate(Host::REAL, directory.path(), 1 << 20, false).unwrap();
        assert!(path.metadata().unwrap().blocks() * 512 >= 1 << 20);
    }

    #[test]
    fn the_test_write_is_no_larger_than_requested() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(TEST_FILE_NAME);
        for bytes in [0, 16_000, (1 << 20) + 1] {
            fill(&path, bytes).unwrap();
            assert_eq!(path.metadata().unwrap().len(), bytes);
        }
    }
}
