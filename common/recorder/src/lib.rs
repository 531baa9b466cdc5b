//! The flight recorder: a bounded log of the events that make up a failover.
//!
//! `event` has the types and `describe` their sentences. `log` keeps the newest events in memory,
//! and `journal` the rare ones in a file. Like logging, the recorder is global to a process. Nothing
//! is recorded per record or per fetch.

mod describe;
mod event;
mod history;
mod journal;
mod log;

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{LazyLock, Mutex, MutexGuard, OnceLock};
use std::thread::{self, Thread};
use std::time::Instant;

use util::clock::unix_time;
use util::locks;

pub use event::{
    BrokerFailure, CommitCause, ElectionTrigger, EnsembleState, Epoch, Event, EventCategory,
    LeaderState, MetadataPosition, PartitionId, ResignationCause,
};
pub use history::{AgedEvent, ClusterHistory, ProcessHistory, Server, ServerHistory};
pub use log::{Cursor, EventPage, ReplicaSample, TimestampedEvent};

use journal::{Journal, JournalEntry};
use log::EventLog;

static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);
static LOG: LazyLock<Mutex<EventLog>> = LazyLock::new(|| Mutex::new(EventLog::new(unix_us())));
/// The thread that writes the journal.
static WRITER: OnceLock<Thread> = OnceLock::new();
static IS_JOURNAL_ENABLED: AtomicBool = AtomicBool::new(false);
/// What the journal had when this process opened it.
static EARLIER: OnceLock<Vec<JournalEntry>> = OnceLock::new();

/// Records that an event happens now.
pub fn record(event: Event) {
    let is_kept = event.scope() == EventCategory::Cluster;
    lock_event_log().push(uptime_us(), unix_us(), event);
    if let Some(writer) = WRITER.get().filter(|_| is_kept) {
        writer.unpark();
    }
}

/// Returns the recorded events after the cursor `after` whose class is in `scopes`, oldest first.
pub fn read(after: Cursor, scopes: &[EventCategory]) -> EventPage {
    lock_event_log().read(after, scopes, uptime_us())
}

/// Returns the cluster events of the last `age_max_us`, of earlier processes and of this one.
pub fn history(age_max_us: u64) -> Vec<ProcessHistory> {
    let (now_us, page) = (unix_us(), read(Cursor::default(), &[EventCategory::Cluster]));
    let earlier = EARLIER.get().map_or(&[][..], Vec::as_slice);
    let earlier = earlier.chunk_by(|one, other| one.process == other.process).map(|entries| {
        let last = &entries[entries.len() - 1].entry;
        let uptime_us = now_us.cast_signed().saturating_sub_unsigned(last.unix_us);
        let uptime_us = uptime_us.saturating_add_unsigned(last.uptime_us);
        ProcessHistory::new(entries.iter().map(|it| &it.entry), false, uptime_us, age_max_us)
    });
    let own =
        ProcessHistory::new(page.events.iter(), true, page.uptime_us.cast_signed(), age_max_us);
    earlier.chain([own]).collect()
}

/// Lets [`open_journal`] take effect. Only a program that is a single server may call it.
pub fn enable_journal() {
    IS_JOURNAL_ENABLED.store(true, Ordering::Relaxed);
}

/// Keeps this process's cluster events in `directory`, which the caller has locked. A thread of its
/// own writes them, so a disk that hangs delays nothing else.
pub fn open_journal(directory: &Path) -> io::Result<()> {
    if !IS_JOURNAL_ENABLED.swap(false, Ordering::Relaxed) {
        return Ok(());
    }
    let (journal, entries) = Journal::open(directory)?;
    EARLIER.get_or_init(|| entries);
    let writer = thread::Builder::new().name("events".into()).spawn(|| write_journal(journal))?;
    WRITER.get_or_init(|| writer.thread().clone()).unpark();
    Ok(())
}

fn write_journal(mut journal: Journal) {
    let mut cursor = Cursor::default();
    loop {
        thread::park();
        let page = read(cursor, &[EventCategory::Cluster]);
        cursor = page.next;
        for entry in page.events {
            journal.append(&JournalEntry { process: cursor.process, entry }).ok();
        }
    }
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
