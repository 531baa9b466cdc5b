//! Replaces the C library's functions for system calls, so that tokio, mio, std, hyper and all
//! other code reach the simulated kernel. On a thread without one, these functions make the real
//! system call.
//!
//! That works because an executable's own symbols take precedence over those of a shared library.
//! Each function has the signature and the contract of the one that it replaces, so callers
//! guarantee that each pointer is valid for the length that they pass.
//!
//! rustix makes system calls without the C library. The servers use it only to read from the page
//! cache, and for facts about the machine; both may reach the real kernel.

use std::cell::Cell;
use std::ptr::null_mut;

use libc::{c_void, ssize_t};

use crate::kernel::{Errno, Kernel};

/// Makes the real system call. Use only calls that every architecture has: arm64 lacks the legacy
/// ones, such as `mkdir`.
macro_rules! real {
    ($number:ident, $($argument:expr),*) => {{
        // SAFETY: the arguments are the caller's own, and the kernel checks them.
        unsafe { libc::syscall(libc::$number, $($argument),*) }
    }};
}

mod files;
mod names;
mod randomness;
mod sockets;
mod time;
mod waiting;

pub use self::randomness::reset_random_seed;

thread_local! {
    static KERNEL: Cell<*mut Kernel> = const { Cell::new(null_mut()) };
}

/// Installs `kernel` as this thread's simulated kernel. It is never freed, because destructors may
/// still make system calls.
pub fn boot(kernel: Kernel) {
    KERNEL.set(Box::into_raw(Box::new(kernel)));
}

/// Runs `work` on this thread's simulated kernel. Returns `None` if the thread has none, or if the
/// call is reentrant.
pub fn try_with_kernel<T>(work: impl FnOnce(&mut Kernel) -> T) -> Option<T> {
    /// A drop guard that restores the thread-local kernel pointer, even if `work` panics.
    struct RestoreKernelGuard(*mut Kernel);
    impl Drop for RestoreKernelGuard {
        fn drop(&mut self) {
            KERNEL.set(self.0);
        }
    }
    let kernel = KERNEL.replace(null_mut());
    if kernel.is_null() {
        return None;
    }
    let _back = RestoreKernelGuard(kernel);
    // SAFETY: the pointer comes from `boot`, is never freed, and is exclusive until `RestoreKernelGuard` restores
    // it.
    Some(work(unsafe { &mut *kernel }))
}

/// Converts a result to the C convention: a value, or -1 and `errno`.
fn to_c_result(result: Result<usize, Errno>) -> ssize_t {
    match result {
        Ok(value) => value as ssize_t,
        Err(error) => {
            // SAFETY: `errno` is this thread's.
            unsafe { *libc::__errno_location() = error.raw_os_error() };
            -1
        }
    }
}

/// The caller's buffer as a slice.
///
/// # Safety
/// `length` bytes at `from` can be read for as long as the system call lasts.
unsafe fn bytes<'a>(from: *const c_void, length: usize) -> &'a [u8] {
    match length {
        0 => &[],
        // SAFETY: guaranteed by the caller.
        _ => unsafe { std::slice::from_raw_parts(from.cast(), length) },
    }
}
