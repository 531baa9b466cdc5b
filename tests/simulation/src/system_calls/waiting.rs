//! Replaces libc's epoll calls. A process that blocks in them yields to the scheduler.

use libc::{c_int, epoll_event};

use super::{to_c_result, try_with_kernel};

#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_wait(
    epoll: c_int,
    to: *mut epoll_event,
    max: c_int,
    timeout_ms: c_int,
) -> c_int {
    match try_with_kernel(|kernel| kernel.poll_events(max as usize, timeout_ms)) {
        None => {
            let no_mask = std::ptr::null::<libc::sigset_t>();
            real!(SYS_epoll_pwait, epoll, to, max, timeout_ms, no_mask, 0_usize) as c_int
        }
        Some(Ok(events)) => {
            for (at, (token, flags)) in events.iter().enumerate() {
                let event = epoll_event { events: *flags, u64: *token };
                // SAFETY: the caller's buffer holds `max` events, and `wait` returns at most that
                // many.
                unsafe { to.add(at).write(event) };
            }
            events.len() as c_int
        }
        Some(Err(scheduler)) => {
            // Wake the scheduler only after the call into the simulated kernel has returned,
            // because waking makes another system call (a write to the runtime's eventfd).
            if let Some(scheduler) = scheduler {
                scheduler.wake();
            }
            0
        }
    }
}

/// Registers sockets, and the eventfd that wakes a runtime, with the simulated kernel.
#[unsafe(no_mangle)]
unsafe extern "C" fn epoll_ctl(
    epoll: c_int,
    operation: c_int,
    descriptor: c_int,
    event: *mut epoll_event,
) -> c_int {
    let ours = try_with_kernel(|kernel| {
        if !kernel.is_socket(descriptor) {
            if operation == libc::EPOLL_CTL_ADD && is_eventfd(descriptor) {
                kernel.register_wakeup_eventfd(descriptor);
            }
            return None;
        }
        let wanted = operation != libc::EPOLL_CTL_DEL;
        // SAFETY: the caller passes an event for every operation except `EPOLL_CTL_DEL`.
        let token = wanted.then(|| unsafe { (*event).u64 });
        Some(kernel.set_epoll_token(descriptor, token).map(|()| 0))
    });
    match ours.flatten() {
        Some(result) => to_c_result(result) as c_int,
        None => real!(SYS_epoll_ctl, epoll, operation, descriptor, event) as c_int,
    }
}

fn is_eventfd(descriptor: c_int) -> bool {
    let target = std::fs::read_link(format!("/proc/self/fd/{descriptor}"));
    target.is_ok_and(|it| it.to_string_lossy().contains("eventfd"))
}
