//! The operating system services that logs use besides files: the clock, disk statistics and what
//! a file system promises. Simulations and tests substitute their own.
//!
//! Where a guarantee depends on the kernel, anything but the answer that was asked for means unknown.

use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::OnceLock;
use std::time::Instant;

use rustix::fs::{AtFlags, CWD, StatxFlags, major, minor, statx};
use util::procinfo;
use uuid::Uuid;

use crate::disk::DiskFile;

/// The size and free space of the file system that holds a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The file system's size, or 0 if it reports none, in which case `free_bytes` is meaningless.
    pub total_bytes: u64,
    /// The space that this process may still use.
    pub free_bytes: u64,
}

/// The clock, the disk statistics and the page cache of a machine.
#[derive(Clone, Copy, Debug)]
pub struct Host {
    /// Reads the monotonic clock, for durations that need not survive a restart.
    pub monotonic_ms: fn() -> i64,
    pub disk_space: fn(&Path) -> io::Result<DiskSpace>,
    /// Returns an id that changes whenever the unsynced writes to a directory may be lost: when the
    /// machine boots, and when the file system is mounted again. `None` if it is unknown.
    pub cache_id: fn(&Path) -> Option<Uuid>,
    /// Returns whether a truncation in a directory leaves the bytes of zero-copy reads as they are.
    pub keeps_sent_bytes: fn(&Path) -> bool,
}

impl Host {
    /// The real clock, disk statistics and page cache, as opposed to simulated ones.
    pub const REAL: Self =
        Self { monotonic_ms, disk_space, cache_id, keeps_sent_bytes: DiskFile::keeps_sent_bytes };
}

fn monotonic_ms() -> i64 {
    static START: OnceLock<Instant> = OnceLock::new();
    START.get_or_init(Instant::now).elapsed().as_millis() as i64
}

fn cache_id(directory: &Path) -> Option<Uuid> {
    let boot_id: Uuid = procinfo::boot_id()?.parse().ok()?;
    let mount = superblock_id(directory).or_else(|| mount_id(directory))?;
    Some(Uuid::new_v5(&boot_id, &mount.to_be_bytes()))
}

/// ext4 and XFS create a directory in sysfs when they are mounted, and sysfs reuses no inode number.
/// Unlike a mount id, this stays the same when a container restarts and binds its volume again.
fn superblock_id(directory: &Path) -> Option<u64> {
    let device = directory.metadata().ok()?.dev();
    let link = format!("/sys/dev/block/{}:{}", major(device), minor(device));
    let target = Path::new(&link).read_link().ok()?;
    let name = target.file_name()?;
    let entry = |kind: &&str| Path::new("/sys/fs").join(kind).join(name).metadata().ok();
    ["ext4", "xfs"].iter().find_map(entry).map(|it| it.ino())
}

/// Before Linux 6.8, `statx` returns only an id that the next mount gets again.
fn mount_id(directory: &Path) -> Option<u64> {
    const MNT_ID_UNIQUE: StatxFlags = StatxFlags::from_bits_retain(0x4000);
    let found = statx(CWD, directory, AtFlags::empty(), MNT_ID_UNIQUE).ok()?;
    StatxFlags::from_bits_retain(found.stx_mask).contains(MNT_ID_UNIQUE).then_some(found.stx_mnt_id)
}

fn disk_space(directory: &Path) -> io::Result<DiskSpace> {
    let disk = rustix::fs::statvfs(directory)?;
    Ok(DiskSpace {
        total_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
        free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
    })
}
