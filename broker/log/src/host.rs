//! The operating system services that logs use besides files: the clock, disk statistics and boot
//! id. Simulations and tests substitute their own.

use std::io;
use std::path::Path;
use std::sync::OnceLock;
use std::time::Instant;

use util::procinfo;
use uuid::Uuid;

/// The size and free space of the file system that holds a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The file system's size, or 0 if it reports none, in which case `free_bytes` is meaningless.
    pub total_bytes: u64,
    /// The space that this process may still use.
    pub free_bytes: u64,
}

/// The clock, the disk statistics and the boot id of a machine.
#[derive(Clone, Copy, Debug)]
pub struct Host {
    /// Reads the monotonic clock, for durations that need not survive a restart.
    pub monotonic_ms: fn() -> i64,
    pub disk_space: fn(&Path) -> io::Result<DiskSpace>,
    /// Returns the kernel's boot id, if known. It changes whenever the page cache is lost.
    pub boot_id: fn() -> Option<Uuid>,
}

impl Host {
    /// The real clock, disk statistics and boot id, as opposed to simulated ones.
    pub const REAL: Self = Self { monotonic_ms, disk_space, boot_id };
}

fn monotonic_ms() -> i64 {
    static START: OnceLock<Instant> = OnceLock::new();
    START.get_or_init(Instant::now).elapsed().as_millis() as i64
}

fn boot_id() -> Option<Uuid> {
    procinfo::boot_id()?.parse().ok()
}

fn disk_space(directory: &Path) -> io::Result<DiskSpace> {
    let disk = rustix::fs::statvfs(directory)?;
    Ok(DiskSpace {
        total_bytes: disk.f_blocks.saturating_mul(disk.f_frsize),
        free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
    })
}
