//! Replaces libc's `getrandom`, to make ids, hash map order and the choices of tokio's `select!`
//! deterministic.
//!
//! The crate `getrandom` looks this function up by name at run time; `build.rs` exports it.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use libc::{c_uint, c_void, size_t, ssize_t};

use super::try_with_kernel;
use crate::kernel::Random;

/// The seed for `getrandom` calls made before the simulated kernel boots or from other threads, so
/// that those calls are also deterministic.
static OUTSIDE: AtomicU64 = AtomicU64::new(1);

/// Resets the `OUTSIDE` seed, so that a run does not depend on what the process did before.
pub fn reset_random_seed() {
    OUTSIDE.store(1, Relaxed);
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(to: *mut c_void, length: size_t, _flags: c_uint) -> ssize_t {
    let fill = |random: &mut Random| {
        for at in (0..length).step_by(8) {
            let drawn = random.next().to_le_bytes();
            let count = drawn.len().min(length - at);
            // SAFETY: the caller passes a buffer of `length` bytes.
            unsafe { to.cast::<u8>().add(at).copy_from_nonoverlapping(drawn.as_ptr(), count) };
        }
    };
    if try_with_kernel(|kernel| fill(&mut kernel.random)).is_none() {
        fill(&mut Random::new(OUTSIDE.fetch_add(1, Relaxed)));
    }
    length as ssize_t
}
