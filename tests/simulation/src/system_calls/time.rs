//! Replaces libc's clock and sleep functions with simulated time.

use libc::{c_int, timespec};

use super::try_with_kernel;

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: c_int, to: *mut timespec) -> c_int {
    let time = try_with_kernel(|kernel| {
        kernel.count_clock_read();
        if clock == libc::CLOCK_REALTIME { kernel.wall_clock() } else { kernel.monotonic() }
    });
    let Some(time) = time else { return real!(SYS_clock_gettime, clock, to) as c_int };
    let (tv_sec, tv_nsec) = ((time / 1_000_000_000) as i64, (time % 1_000_000_000) as i64);
    // SAFETY: the caller passes a writable `timespec`.
    unsafe { to.write(timespec { tv_sec, tv_nsec }) };
    0
}

/// Replaces libc's `clock_nanosleep`. It returns immediately, because sleeping would block all
/// simulated nodes, which share one thread. The log cleaner's I/O throttling thus has no effect.
#[unsafe(no_mangle)]
unsafe extern "C" fn clock_nanosleep(
    clock: c_int,
    flags: c_int,
    time: *const timespec,
    left: *mut timespec,
) -> c_int {
    match try_with_kernel(|_| ()) {
        Some(()) => 0,
        None => real!(SYS_clock_nanosleep, clock, flags, time, left) as c_int,
    }
}
