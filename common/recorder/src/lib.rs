//! The flight recorder: a bounded, in-memory log of the events that make up a failover.
//!
//! `event` has the types and `describe` their sentences. `log` keeps the newest events. Like logging,
//! the recorder is global to a process. Nothing is recorded per record or per fetch.

mod describe;
mod event;
mod log;

use std::sync::{LazyLock, Mutex, MutexGuard};
use std::time::Instant;

use util::clock::unix_time;
use util::locks;

pub use event::{
    BrokerFailure, CommitCause, ElectionTrigger, Epoch, Event, EventCategory, LeaderState,
    MetadataPosition, PartitionId,
};
pub use log::{Cursor, EventPage, ReplicaSample, TimestampedEvent};

use log::EventLog;

static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);
static LOG: LazyLock<Mutex<EventLog>> = LazyLock::new(|| Mutex::new(EventLog::new(unix_us())));

/// Records that an event happens now.
pub fn record(event: Event) {
    lock_event_log().push(uptime_us(), unix_us(), event);
}

/// Returns the recorded events after the cursor `after` whose class is in `scopes`, oldest first.
pub fn read(after: Cursor, scopes: &[EventCategory]) -> EventPage {
    lock_event_log().read(after, scopes, uptime_us())
}

fn lock_event_log() -> MutexGuard<'static, EventLog> {
    locks::lock(&LOG)
}

fn uptime_us() -> u64 {
    STARTED.elapsed().as_micros() as u64
}

fn unix_us() -> u64 {
    unix_time().as_micros() as u64
}
