//! Adds an offset to the wall clock. Monotonic clocks and the times of files are not affected.
//!
//! The file `CLOCK_SKEW_FILE` has two native 64-bit integers: the offset in milliseconds, which may
//! change at any time, and the number of skewed readings so far.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use libc::{c_int, c_void, clockid_t, pthread_cond_t, pthread_mutex_t, timespec, timeval};

const SECOND_NS: i64 = 1_000_000_000;
/// The threshold that tells wall clock deadlines from monotonic ones, in seconds (about 31 years).
/// A monotonic clock counts uptime, so it never exceeds this value.
const UPTIME_MAX_S: i64 = 1_000_000_000;

#[repr(C)]
struct SharedClockSkew {
    offset_ms: AtomicI64,
    readings: AtomicI64,
}

type ClockGettime = unsafe extern "C" fn(clockid_t, *mut timespec) -> c_int;

static SKEW: OnceLock<&SharedClockSkew> = OnceLock::new();
/// libc's own `clock_gettime`, which avoids a system call.
static ORIGINAL: OnceLock<ClockGettime> = OnceLock::new();

// Initializes the clock skew when the library is loaded. Doing so on the first clock read would
// allocate, and allocators themselves read the clock.
#[used]
#[unsafe(link_section = ".init_array")]
static INITIALIZE: extern "C" fn() = initialize;

extern "C" fn initialize() {
    // SAFETY: the symbol has this signature, and a null pointer becomes `None`.
    let original = unsafe {
        std::mem::transmute::<*mut c_void, Option<ClockGettime>>(libc::dlsym(
            libc::RTLD_NEXT,
            c"clock_gettime".as_ptr(),
        ))
    };
    let _ = (original.map(|it| ORIGINAL.set(it)), mmap_skew_file().map(|it| SKEW.set(it)));
}

fn mmap_skew_file() -> Option<&'static SharedClockSkew> {
    let path = std::env::var_os("CLOCK_SKEW_FILE")?;
    let file =
        File::options().read(true).write(true).create(true).truncate(false).open(path).ok()?;
    file.set_len(size_of::<SharedClockSkew>() as u64).ok()?;
    let access = libc::PROT_READ | libc::PROT_WRITE;
    // SAFETY: the mapping is aligned, lies within the file, and is never unmapped. Any bit pattern
    // is a valid `SharedClockSkew`.
    unsafe {
        let memory = libc::mmap(
            std::ptr::null_mut(),
            size_of::<SharedClockSkew>(),
            access,
            libc::MAP_SHARED,
            file.as_raw_fd(),
            0,
        );
        (memory != libc::MAP_FAILED).then(|| &*memory.cast::<SharedClockSkew>())
    }
}

fn read_skew_ms_and_count() -> i64 {
    let Some(skew) = SKEW.get() else { return 0 };
    let offset_ms = skew.offset_ms.load(Relaxed);
    if offset_ms != 0 {
        skew.readings.fetch_add(1, Relaxed);
    }
    offset_ms
}

fn shifted(time: timespec, ms: i64) -> timespec {
    let ns = time.tv_nsec + ms * 1_000_000;
    timespec {
        tv_sec: time.tv_sec.saturating_add(ns.div_euclid(SECOND_NS)),
        tv_nsec: ns.rem_euclid(SECOND_NS),
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    // SAFETY: the caller guarantees that `time` is writable. It is read only after a successful
    // call has initialized it.
    unsafe {
        let result = match ORIGINAL.get() {
            Some(original) => original(clock, time),
            None => libc::syscall(libc::SYS_clock_gettime, clock, time) as c_int,
        };
        if result == 0 && matches!(clock, libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE) {
            *time = shifted(*time, read_skew_ms_and_count());
        }
        result
    }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn gettimeofday(time: *mut timeval, _zone: *mut c_void) -> c_int {
    let mut now = timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: `now` is writable, and so is `time` unless it is null.
    unsafe {
        let result = clock_gettime(libc::CLOCK_REALTIME, &raw mut now);
        if !time.is_null() {
            time.write(timeval { tv_sec: now.tv_sec, tv_usec: now.tv_nsec / 1000 });
        }
        result
    }
}

unsafe extern "C" {
    fn pthread_cond_clockwait(
        condition: *mut pthread_cond_t,
        mutex: *mut pthread_mutex_t,
        clock: clockid_t,
        deadline: *const timespec,
    ) -> c_int;
}

/// Overrides libc's `pthread_cond_timedwait` to remove the injected skew from a wall clock
/// deadline, because the kernel compares the deadline with the true time. Otherwise a process whose
/// clock is set back would time out immediately and busy-loop.
#[unsafe(no_mangle)]
unsafe extern "C" fn pthread_cond_timedwait(
    condition: *mut pthread_cond_t,
    mutex: *mut pthread_mutex_t,
    deadline: *const timespec,
) -> c_int {
    // SAFETY: `pthread_cond_clockwait` has the same requirements for its pointers as
    // `pthread_cond_timedwait`, and the caller guarantees those.
    unsafe {
        match (*deadline).tv_sec > UPTIME_MAX_S {
            true => pthread_cond_clockwait(
                condition,
                mutex,
                libc::CLOCK_REALTIME,
                &shifted(*deadline, -read_skew_ms_and_count()),
            ),
            false => pthread_cond_clockwait(condition, mutex, libc::CLOCK_MONOTONIC, deadline),
        }
    }
}
