//! Reading, writing, truncating and syncing files.

use std::os::fd::BorrowedFd;

use libc::{c_int, c_void, size_t, ssize_t};

use super::{to_c_result, try_with_kernel};
use crate::kernel::{Errno, ExecutionContext, Kernel};

/// Applies a file system change to the running process's simulated disk. Returns `None` if this
/// thread has no simulated kernel, or if the caller is the test harness.
pub(super) fn with_simulated_disk<T>(
    work: impl FnOnce(&mut Kernel) -> Result<T, Errno>,
) -> Option<Result<T, Errno>> {
    let judged = try_with_kernel(|kernel| match kernel.running {
        ExecutionContext::History => None,
        ExecutionContext::Process => {
            Some(kernel.count_change_and_check_power().and_then(|()| work(kernel)))
        }
        ExecutionContext::Remains => Some(Err(Errno::IO)),
    });
    judged.flatten()
}

/// Borrows the caller's descriptor for one system call.
fn borrow<'a>(descriptor: c_int) -> Result<BorrowedFd<'a>, Errno> {
    // SAFETY: the caller keeps the descriptor open during the call, and negative values are
    // rejected.
    if descriptor < 0 {
        Err(Errno::BADF)
    } else {
        Ok(unsafe { BorrowedFd::borrow_raw(descriptor) })
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn read(descriptor: c_int, to: *mut c_void, length: size_t) -> ssize_t {
    match try_with_kernel(|kernel| kernel.before_read(borrow(descriptor)?, None, length)) {
        Some(Err(error)) => to_c_result(Err(error)),
        _ => real!(SYS_read, descriptor, to, length) as ssize_t,
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pread64(
    descriptor: c_int,
    to: *mut c_void,
    length: size_t,
    position: i64,
) -> ssize_t {
    let at = Some(position.max(0) as u64);
    match try_with_kernel(|kernel| kernel.before_read(borrow(descriptor)?, at, length)) {
        Some(Err(error)) => to_c_result(Err(error)),
        _ => real!(SYS_pread64, descriptor, to, length, position) as ssize_t,
    }
}

/// Replaces libc's `write`. Writing to a runtime's eventfd wakes it. The standard streams bypass
/// the simulated disk, even if they are redirected to files.
#[unsafe(no_mangle)]
unsafe extern "C" fn write(descriptor: c_int, from: *const c_void, length: size_t) -> ssize_t {
    if try_with_kernel(|kernel| kernel.handle_eventfd_write(descriptor)) == Some(true) {
        return length as ssize_t;
    }
    let allowed = match descriptor {
        0..=2 => None,
        _ => with_simulated_disk(|kernel| {
            let file = borrow(descriptor)?;
            // Use position 0 if the descriptor is not seekable, such as a pipe. The simulated disk
            // ignores those descriptors.
            let position = rustix::fs::tell(file).unwrap_or(0);
            kernel.before_write(file, position, length)
        }),
    };
    match allowed.unwrap_or(Ok(length)) {
        Ok(length) => real!(SYS_write, descriptor, from, length) as ssize_t,
        Err(error) => to_c_result(Err(error)),
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn pwrite64(
    descriptor: c_int,
    from: *const c_void,
    length: size_t,
    position: i64,
) -> ssize_t {
    let write = |kernel: &mut Kernel| {
        kernel.before_write(borrow(descriptor)?, position.max(0) as u64, length)
    };
    match with_simulated_disk(write).unwrap_or(Ok(length)) {
        Ok(length) => real!(SYS_pwrite64, descriptor, from, length, position) as ssize_t,
        Err(error) => to_c_result(Err(error)),
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn ftruncate64(descriptor: c_int, length: i64) -> c_int {
    let truncate =
        |kernel: &mut Kernel| kernel.before_truncate(borrow(descriptor)?, length.max(0) as u64);
    match with_simulated_disk(truncate).unwrap_or(Ok(())) {
        Ok(()) => real!(SYS_ftruncate, descriptor, length) as c_int,
        Err(error) => to_c_result(Err(error)) as c_int,
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fdatasync(descriptor: c_int) -> c_int {
    match with_simulated_disk(|kernel| kernel.sync(borrow(descriptor)?)) {
        Some(synced) => to_c_result(synced.map(|()| 0)) as c_int,
        None => real!(SYS_fdatasync, descriptor) as c_int,
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fsync(descriptor: c_int) -> c_int {
    match with_simulated_disk(|kernel| kernel.sync(borrow(descriptor)?)) {
        Some(synced) => to_c_result(synced.map(|()| 0)) as c_int,
        None => real!(SYS_fsync, descriptor) as c_int,
    }
}
