//! Replaces libc's functions that create, rename and remove files. Rust's standard library uses
//! only these for such operations.

use std::ffi::{CStr, OsStr};
use std::os::fd::BorrowedFd;
use std::os::unix::ffi::OsStrExt;

use libc::{AT_FDCWD, c_char, c_int, mode_t};
use rustix::fs::{Mode, OFlags};

use super::files::with_simulated_disk;
use super::{to_c_result, try_with_kernel};
use crate::kernel::{DirectoryEntry, Errno, Kernel};

/// # Safety
/// `path` is a C string, and `directory` an open directory or AT_FDCWD.
unsafe fn resolve_entry(directory: c_int, path: *const c_char) -> Result<DirectoryEntry, Errno> {
    // SAFETY: guaranteed by the caller.
    let (base, path) = unsafe { (BorrowedFd::borrow_raw(directory), CStr::from_ptr(path)) };
    DirectoryEntry::resolve(base, OsStr::from_bytes(path.to_bytes()).as_ref())
}

/// `open64` and `openat64` are variadic in C. A fixed signature works because an omitted mode is
/// never used, and the supported ABIs pass variadic and fixed integer arguments alike.
#[unsafe(no_mangle)]
unsafe extern "C" fn open64(path: *const c_char, flags: c_int, mode: mode_t) -> c_int {
    // SAFETY: the caller passes a path.
    unsafe { openat64(AT_FDCWD, path, flags, mode) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn openat64(
    directory: c_int,
    path: *const c_char,
    flags: c_int,
    mode: mode_t,
) -> c_int {
    // SAFETY: the caller passes a path.
    let name = unsafe { CStr::from_ptr(path) };
    let path_is_readable =
        |kernel: &mut Kernel| kernel.is_readable(OsStr::from_bytes(name.to_bytes()).as_ref());
    if try_with_kernel(path_is_readable) == Some(false) {
        return to_c_result(Err(Errno::IO)) as c_int;
    }
    let changes = flags & (libc::O_CREAT | libc::O_TRUNC) != 0;
    let opened = changes.then(|| {
        with_simulated_disk(|kernel| {
            let (flags, mode) = (OFlags::from_bits_retain(flags as u32), Mode::from(mode));
            // SAFETY: the caller passes a path.
            kernel.open_file(unsafe { resolve_entry(directory, path)? }, flags, mode)
        })
    });
    match opened.flatten() {
        Some(opened) => to_c_result(opened.map(|it| it as usize)) as c_int,
        None => real!(SYS_openat, directory, path, flags, mode) as c_int,
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn mkdir(path: *const c_char, mode: mode_t) -> c_int {
    // SAFETY: the caller passes a path.
    let made = with_simulated_disk(|kernel| {
        kernel.make_directory(unsafe { resolve_entry(AT_FDCWD, path)? }, Mode::from(mode))
    });
    match made {
        Some(made) => to_c_result(made.map(|()| 0)) as c_int,
        None => real!(SYS_mkdirat, AT_FDCWD, path, mode) as c_int,
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn unlink(path: *const c_char) -> c_int {
    // SAFETY: the caller passes a path.
    unsafe { unlinkat(AT_FDCWD, path, 0) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn rmdir(path: *const c_char) -> c_int {
    // SAFETY: the caller passes a path.
    unsafe { unlinkat(AT_FDCWD, path, libc::AT_REMOVEDIR) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn unlinkat(directory: c_int, path: *const c_char, flags: c_int) -> c_int {
    let is_directory = flags & libc::AT_REMOVEDIR != 0;
    // SAFETY: the caller passes a path.
    let removed = with_simulated_disk(|kernel| {
        kernel.remove(unsafe { resolve_entry(directory, path)? }, is_directory)
    });
    match removed {
        Some(removed) => to_c_result(removed.map(|()| 0)) as c_int,
        None => real!(SYS_unlinkat, directory, path, flags) as c_int,
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn rename(from: *const c_char, to: *const c_char) -> c_int {
    // SAFETY: the caller passes two paths.
    let renamed = with_simulated_disk(|kernel| unsafe {
        kernel.rename(resolve_entry(AT_FDCWD, from)?, resolve_entry(AT_FDCWD, to)?)
    });
    match renamed {
        Some(renamed) => to_c_result(renamed.map(|()| 0)) as c_int,
        None => real!(SYS_renameat2, AT_FDCWD, from, AT_FDCWD, to, 0) as c_int,
    }
}
