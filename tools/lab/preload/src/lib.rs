//! Injects disk faults into a real process, as an `LD_PRELOAD` library.
//!
//! ```text
//! LD_PRELOAD=libdisk_faults.so DISK_FAULTS_BELOW=/b1/data DISK_FAULTS_FILE=/b1/disk janus-broker ...
//! echo full > /b1/disk
//! ```
//!
//! Faults apply to all files below `DISK_FAULTS_BELOW`. `DISK_FAULTS_FILE` names the current fault,
//! and may change at any time:
//!
//! | word | what happens |
//! |---|---|
//! | none, or no such file | nothing |
//! | `full` | writes fail with ENOSPC |
//! | `read-only` | writes fail with EROFS |
//! | `failing` | writes and syncs fail with EIO |
//! | `slow 100` | each write and each sync takes 100 ms longer |
//! | `slow-sync 2` | each sync takes 2 ms longer |
//!
//! The file `DISK_FAULTS_FILE.met` is created when a fault affects a call.
//!
//! The library also tracks what would survive a power failure: the extended attribute `user.synced`
//! of a written file is its length at the last sync, in decimal. To simulate a power failure, kill
//! the process and truncate every file to that length.
//!
//! Reads, directory operations and memory maps are not affected, nor are other files, pipes and
//! sockets. A truncation counts as durable immediately.
//!
//! The same library redirects connections (`routes`) and skews the wall clock (`clock`).

mod clock;
mod routes;

use std::ffi::CStr;
use std::fs::File;
use std::mem::MaybeUninit;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::Duration;

use libc::{c_int, c_long, c_void, iovec, off_t, size_t, ssize_t};

/// The extended attribute with a file's length at its last sync, which survives a power failure.
const SYNCED: &CStr = c"user.synced";
/// The maximum number of decimal digits in a `u64` file length.
const DIGITS_MAX: usize = 20;

struct FaultyDisk {
    below: PathBuf,
    control_file: PathBuf,
    met: PathBuf,
}

static DISK: LazyLock<Option<FaultyDisk>> = LazyLock::new(|| {
    let control_file: PathBuf = std::env::var_os("DISK_FAULTS_FILE")?.into();
    let mut met = control_file.clone().into_os_string();
    met.push(".met");
    Some(FaultyDisk {
        below: std::env::var_os("DISK_FAULTS_BELOW")?.into(),
        control_file,
        met: met.into(),
    })
});

/// The kinds of call that a fault can affect.
#[derive(Clone, Copy, PartialEq)]
enum DiskOperation {
    Write,
    Sync,
}

impl FaultyDisk {
    /// Returns the disk that is under fault injection if `descriptor` refers to a file on that
    /// disk, and `None` otherwise.
    fn for_descriptor(descriptor: c_int) -> Option<&'static Self> {
        let disk = DISK.as_ref()?;
        // Skip sockets and pipes first: the `readlink` below costs more than a socket write.
        if !matches!(file_status(descriptor)?.st_mode & libc::S_IFMT, libc::S_IFREG | libc::S_IFDIR)
        {
            return None;
        }
        let path = std::fs::read_link(format!("/proc/self/fd/{descriptor}")).ok()?;
        path.starts_with(&disk.below).then_some(disk)
    }

    /// Sleeps for a slow disk, or returns the errno to fail with.
    fn apply_fault(&self, operation: DiskOperation) -> Result<(), c_int> {
        let fault = std::fs::read_to_string(&self.control_file).unwrap_or_default();
        let mut words = fault.split_whitespace();
        let error = match (words.next(), operation) {
            (None, _)
            | (Some("full" | "read-only"), DiskOperation::Sync)
            | (Some("slow-sync"), DiskOperation::Write) => return Ok(()),
            (Some("full"), DiskOperation::Write) => libc::ENOSPC,
            (Some("read-only"), DiskOperation::Write) => libc::EROFS,
            (Some("failing"), _) => libc::EIO,
            (Some("slow" | "slow-sync"), _) => {
                let milliseconds = words.next().and_then(|number| number.parse().ok());
                let milliseconds = milliseconds.expect("a slow disk takes so many milliseconds");
                std::thread::sleep(Duration::from_millis(milliseconds));
                0
            }
            (Some(word), _) => {
                panic!("{}: unknown disk fault '{word}'", self.control_file.display())
            }
        };
        // Record for the test harness that the fault was hit. The harness may be gone, so ignore
        // errors.
        if !self.met.exists() {
            let _ = File::create(&self.met);
        }
        if error == 0 { Ok(()) } else { Err(error) }
    }
}

fn file_status(descriptor: c_int) -> Option<libc::stat64> {
    let mut status = MaybeUninit::<libc::stat64>::uninit();
    // SAFETY: `fstat64` has initialized `status` if it returns 0.
    unsafe { (libc::fstat64(descriptor, status.as_mut_ptr()) == 0).then(|| status.assume_init()) }
}

fn file_length(descriptor: c_int) -> Option<u64> {
    let status = file_status(descriptor)?;
    (status.st_mode & libc::S_IFMT == libc::S_IFREG).then_some(status.st_size as u64)
}

fn synced_length(descriptor: c_int) -> Option<u64> {
    let mut text = [0u8; DIGITS_MAX];
    // SAFETY: the length passed is that of the buffer.
    let read = unsafe {
        libc::fgetxattr(descriptor, SYNCED.as_ptr(), text.as_mut_ptr().cast(), text.len())
    };
    std::str::from_utf8(text.get(..usize::try_from(read).ok()?)?).ok()?.parse().ok()
}

/// Stores a file's synced length in an extended attribute, if the file system supports them.
fn set_synced_length(descriptor: c_int, length: u64) {
    let text = length.to_string();
    // SAFETY: the name is NUL-terminated, and the length passed is that of the value.
    unsafe {
        libc::fsetxattr(descriptor, SYNCED.as_ptr(), text.as_ptr().cast(), text.len(), 0);
    }
}

fn fail_with_errno(error: c_int) -> c_long {
    // SAFETY: the address is that of this thread's errno.
    unsafe { *libc::__errno_location() = error };
    -1
}

fn intercept_write(descriptor: c_int, write: impl FnOnce() -> c_long) -> c_long {
    if let Some(disk) = FaultyDisk::for_descriptor(descriptor) {
        if let Err(error) = disk.apply_fault(DiskOperation::Write) {
            return fail_with_errno(error);
        }
        // On the first write to a file, record its existing length as synced, so that older data
        // survives a simulated power failure.
        if synced_length(descriptor).is_none()
            && let Some(length) = file_length(descriptor)
        {
            set_synced_length(descriptor, length);
        }
    }
    write()
}

fn intercept_sync(descriptor: c_int, sync: impl FnOnce() -> c_long) -> c_long {
    let Some(disk) = FaultyDisk::for_descriptor(descriptor) else { return sync() };
    if let Err(error) = disk.apply_fault(DiskOperation::Sync) {
        return fail_with_errno(error);
    }
    // Read the file's length before the sync, because data that is appended during the sync may not
    // be made durable by it.
    let length = file_length(descriptor);
    let result = sync();
    if let Some(length) = length.filter(|_| result == 0) {
        set_synced_length(descriptor, length);
    }
    result
}

/// Collects the files below a directory that have unsynced writes, each with its length. They stay
/// open, because they may be renamed during the sync.
fn collect_unsynced(directory: &Path, found: &mut Vec<(File, u64)>) {
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        if entry.file_type().is_ok_and(|it| it.is_dir()) {
            collect_unsynced(&entry.path(), found);
        } else if entry.file_type().is_ok_and(|it| it.is_file())
            && let Ok(file) = File::open(entry.path())
            && let Some(length) = file_length(file.as_raw_fd())
            && synced_length(file.as_raw_fd()).is_some_and(|synced| synced < length)
        {
            found.push((file, length));
        }
    }
}

/// Treats the directory of `descriptor` as a file system of its own.
fn intercept_syncfs(descriptor: c_int, sync: impl FnOnce() -> c_long) -> c_long {
    let mut unsynced = Vec::new();
    let result = intercept_sync(descriptor, || {
        if FaultyDisk::for_descriptor(descriptor).is_some() {
            collect_unsynced(Path::new(&format!("/proc/self/fd/{descriptor}")), &mut unsynced);
        }
        sync()
    });
    for (file, length) in unsynced.iter().filter(|_| result == 0) {
        // The file may have been truncated meanwhile.
        let length = file_length(file.as_raw_fd()).map_or(*length, |now| now.min(*length));
        set_synced_length(file.as_raw_fd(), length);
    }
    result
}

fn intercept_truncate(descriptor: c_int, at: off_t, cut: impl FnOnce() -> c_long) -> c_long {
    let Some(disk) = FaultyDisk::for_descriptor(descriptor) else { return cut() };
    if let Err(error) = disk.apply_fault(DiskOperation::Write)
        // Ignore the simulated disk-full error, because truncation frees space and succeeds on a
        // full disk.
        && error != libc::ENOSPC
    {
        return fail_with_errno(error);
    }
    let result = cut();
    if result == 0 && synced_length(descriptor).is_some_and(|synced| synced > at as u64) {
        set_synced_length(descriptor, at as u64);
    }
    result
}

// The functions below override libc's. Each keeps the original's signature and safety contract, and
// passes its arguments to the kernel unchanged.

#[unsafe(no_mangle)]
unsafe extern "C" fn write(file: c_int, from: *const c_void, length: size_t) -> ssize_t {
    // SAFETY: the caller's arguments go unchanged to the kernel, which validates them.
    intercept_write(file, || unsafe { libc::syscall(libc::SYS_write, file, from, length) })
        as ssize_t
}

#[unsafe(no_mangle)]
unsafe extern "C" fn writev(file: c_int, from: *const iovec, count: c_int) -> ssize_t {
    // SAFETY: the caller's arguments go unchanged to the kernel, which validates them.
    intercept_write(file, || unsafe { libc::syscall(libc::SYS_writev, file, from, count) })
        as ssize_t
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pwrite64(
    file: c_int,
    from: *const c_void,
    length: size_t,
    at: off_t,
) -> ssize_t {
    // SAFETY: the caller's arguments go unchanged to the kernel, which validates them.
    let write = || unsafe { libc::syscall(libc::SYS_pwrite64, file, from, length, at) };
    intercept_write(file, write) as ssize_t
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pwrite(
    file: c_int,
    from: *const c_void,
    length: size_t,
    at: off_t,
) -> ssize_t {
    // SAFETY: `pwrite` and `pwrite64` are identical on 64-bit targets.
    unsafe { pwrite64(file, from, length, at) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn ftruncate64(file: c_int, length: off_t) -> c_int {
    // SAFETY: the caller's arguments go unchanged to the kernel, which validates them.
    intercept_truncate(file, length, || unsafe { libc::syscall(libc::SYS_ftruncate, file, length) })
        as c_int
}

#[unsafe(no_mangle)]
unsafe extern "C" fn ftruncate(file: c_int, length: off_t) -> c_int {
    // SAFETY: `ftruncate` and `ftruncate64` are identical on 64-bit targets.
    unsafe { ftruncate64(file, length) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fsync(file: c_int) -> c_int {
    // SAFETY: the caller's arguments go unchanged to the kernel, which validates them.
    intercept_sync(file, || unsafe { libc::syscall(libc::SYS_fsync, file) }) as c_int
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fdatasync(file: c_int) -> c_int {
    // SAFETY: the caller's arguments go unchanged to the kernel, which validates them.
    intercept_sync(file, || unsafe { libc::syscall(libc::SYS_fdatasync, file) }) as c_int
}

#[unsafe(no_mangle)]
unsafe extern "C" fn syncfs(file: c_int) -> c_int {
    // SAFETY: the caller's arguments go unchanged to the kernel, which validates them.
    intercept_syncfs(file, || unsafe { libc::syscall(libc::SYS_syncfs, file) }) as c_int
}
