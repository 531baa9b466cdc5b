//! Keeps the sockets and timers watched while a network thread is in a long step.
//!
//! Only one of tokio's worker threads waits in epoll. When a single task becomes ready, that thread
//! runs it and wakes no other worker, so no socket or timer is polled until the task yields. No
//! estimate can tell which steps are long: a disk may hang on any write.
//!
//! So a thread that wakes sets an alarm. If the alarm rings while a thread is still busy, the watchdog
//! wakes an idle thread, which takes over the watch. Under load the alarm is only postponed now and
//! then, which costs much less than a second wake-up for every request.

use std::io;
use std::os::fd::OwnedFd;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rustix::time::{
    Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use tokio::runtime::{Builder, Handle};
use util::locks;

/// The longest time for which nobody watches.
const UNWATCHED_MAX: Duration = Duration::from_millis(2);
/// The alarm is postponed only if it would ring sooner than this.
const POSTPONE_BELOW: Duration = Duration::from_micros(500);
/// A broker whose threads wake at most [`QUIET_WAKE_UPS`] times within this time is quiet.
const QUIET_WINDOW: Duration = Duration::from_millis(100);
const QUIET_WAKE_UPS: u32 = 16;

/// Decides when to set and cancel the alarm.
struct Alarm {
    threads: usize,
    busy: usize,
    rings_at: Instant,
    /// The wake-ups since `window_began`.
    wake_ups: u32,
    window_began: Instant,
}

impl Alarm {
    /// Threads start busy.
    fn new(threads: usize, now: Instant) -> Self {
        Self { threads, busy: threads, rings_at: now, wake_ups: 0, window_began: now }
    }

    /// Returns whether to set the alarm.
    fn on_wake_up(&mut self, now: Instant) -> bool {
        self.busy += 1;
        if now >= self.window_began + QUIET_WINDOW {
            (self.wake_ups, self.window_began) = (0, now);
        }
        self.wake_ups = self.wake_ups.saturating_add(1);
        let is_due = self.rings_at < now + POSTPONE_BELOW;
        if is_due {
            self.rings_at = now + UNWATCHED_MAX;
        }
        is_due
    }

    /// Returns whether to cancel the alarm. Only a quiet broker does, whose alarm would otherwise ring
    /// after every heartbeat.
    fn on_sleep(&mut self) -> bool {
        self.busy = self.busy.saturating_sub(1);
        let cancels = self.busy == 0 && self.wake_ups <= QUIET_WAKE_UPS;
        if cancels {
            self.rings_at = self.window_began;
        }
        cancels
    }

    fn needs_another_thread(&self) -> bool {
        (1..self.threads).contains(&self.busy)
    }
}

pub(super) struct Watchdog {
    alarm: Mutex<Alarm>,
    timer: OwnedFd,
}

impl Watchdog {
    pub(super) fn install(builder: &mut Builder, threads: usize) -> io::Result<Arc<Self>> {
        let timer = timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        let this = Arc::new(Self { alarm: Mutex::new(Alarm::new(threads, Instant::now())), timer });
        let (waking, sleeping) = (this.clone(), this.clone());
        builder.on_thread_unpark(move || {
            waking.set_if(|it| it.on_wake_up(Instant::now()), UNWATCHED_MAX)
        });
        builder.on_thread_park(move || sleeping.set_if(Alarm::on_sleep, Duration::ZERO));
        Ok(this)
    }

    /// A delay of zero cancels the alarm.
    fn set_if(&self, decide: impl FnOnce(&mut Alarm) -> bool, delay: Duration) {
        let mut alarm = locks::lock(&self.alarm);
        if decide(&mut alarm) {
            let it_value = Timespec { tv_sec: 0, tv_nsec: delay.subsec_nanos().into() };
            let once = Itimerspec { it_interval: Timespec::default(), it_value };
            // It fails only for invalid arguments.
            timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &once).ok();
        }
    }

    /// Runs on a thread of its own until the process ends.
    pub(super) fn start(self: Arc<Self>, runtime: Handle) -> io::Result<()> {
        let watch = move || {
            while rustix::io::retry_on_intr(|| rustix::io::read(&self.timer, &mut [0; 8])).is_ok() {
                if locks::lock(&self.alarm).needs_another_thread() {
                    // The thread that runs this finds no other work, and so begins to watch.
                    runtime.spawn(async {});
                }
            }
        };
        std::thread::Builder::new().name("watchdog".into()).spawn(watch).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often the alarm is set and cancelled in a second of short steps.
    fn system_calls(steps: u32) -> (usize, usize) {
        let start = Instant::now();
        let mut alarm = Alarm { busy: 0, ..Alarm::new(2, start) };
        let (mut set, mut cancelled) = (0, 0);
        for step in 0..steps {
            let now = start + Duration::from_secs(1) * step / steps;
            set += usize::from(alarm.on_wake_up(now));
            assert!(
                alarm.needs_another_thread()
                    && (now + POSTPONE_BELOW..=now + UNWATCHED_MAX).contains(&alarm.rings_at)
            );
            cancelled += usize::from(alarm.on_sleep());
        }
        (set, cancelled)
    }

    #[test]
    fn every_step_has_an_alarm_which_a_busy_broker_seldom_sets_and_a_quiet_one_cancels() {
        assert_eq!(system_calls(20), (20, 20));
        let (set, cancelled) = system_calls(50_000);
        assert!(set + cancelled < 1_000, "{set} and {cancelled}");
    }
}
