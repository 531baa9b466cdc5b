//! Replaces libc's functions that create, rename and remove files. Rust's standard library uses
//! only these for such operations.

use std::ffi::{CStr, OsStr};
use std::os::fd::BorrowedFd;
use std::os::unix::ffi::OsStrExt;

use libc::{AT_FDCWD, c_char, c_int, mode_t};
use rustix::fs::{Mode, OFlags};

use super::files::on_disk;
use super::{answer, kernel};
use crate::kernel::{DirectoryEntry, Errno, Kernel};

/// # Safety
/// `path` is a C string, and `directory` an open directory or AT_FDCWD.
unsafe fn place(directory: c_int, path: *const c_char) -> Result<DirectoryEntry, Errno> {
    // SAFETY: guaranteed by the caller.
    let (base, path) = unsafe { (BorrowedFd::borrow_raw(directory), CStr::from_ptr(path)) };
    DirectoryEntry::find(base, OsStr::from_bytes(path.to_bytes()).as_ref())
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
    if kernel(path_is_readable) == Some(false) {
        return answer(Err(Errno::IO)) as c_int;
    }
    let changes = flags & (libc::O_CREAT | libc::O_TRUNC) != 0;
    let opened = changes.then(|| {
        on_disk(|kernel| {
            let (flags, mode) = (OFlags::from_bits_retain(flags as u32), Mode::from(mode));
            // SAFETY: the caller passes a path.
            kernel.open_file(unsafe { place(directory, path)? }, flags, mode)
        })
    });
    match opened.flatten() {
        Some(opened) => answer(opened.map(|it| it as usize)) as c_int,
        None => real!(SYS_openat, directory, path, flags, mode) as c_int,
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn mkdir(path: *const c_char, mode: mode_t) -> c_int {
    // SAFETY: the caller passes a path.
    let made = on_disk(|kernel| {
        kernel.make_directory(unsafe { place(AT_FDCWD, path)? }, Mode::from(mode))
    });
    match made {
        Some(made) => answer(made.map(|()| 0)) as c_int,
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
    let removed = on_disk(|kernel| kernel.remove(unsafe { place(directory, path)? }, is_directory));
    match removed {
        Some(removed) => answer(removed.map(|()| 0)) as c_int,
        None => real!(SYS_unlinkat, directory, path, flags) as c_int,
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn rename(from: *const c_char, to: *const c_char) -> c_int {
    // SAFETY: the caller passes two paths.
    let renamed =
        on_disk(|kernel| unsafe { kernel.rename(place(AT_FDCWD, from)?, place(AT_FDCWD, to)?) });
    match renamed {
        Some(renamed) => answer(renamed.map(|()| 0)) as c_int,
        None => real!(SYS_renameat2, AT_FDCWD, from, AT_FDCWD, to, 0) as c_int,
    }
}
