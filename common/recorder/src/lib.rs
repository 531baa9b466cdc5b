//! The flight recorder: a bounded log of the events that make up a failover.
//!
//! `event` has the types and `describe` their sentences. `log` keeps the newest events in memory,
//! and `journal` the rare ones in a file. `store` and `store_log` are the same for what the metadata
//! store writes. Like logging, the recorder is global to a process. Nothing is recorded per record or
//! per fetch.

mod describe;
mod event;
mod history;
mod journal;
mod log;
mod store;
mod store_log;

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex, MutexGuard, OnceLock};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use util::clock::unix_time;
use util::locks;

pub use event::{
    BrokerFailure, CommitCause, ElectionTrigger, EnsembleState, Epoch, Event, EventCategory,
    LeaderState, MetadataPosition, PartitionId, ResignationCause, SLOW_COMMIT_US,
};
pub use history::{AgedEvent, ClusterHistory, ProcessHistory, Server, ServerHistory};
pub use log::{Cursor, EventPage, ReplicaSample, TimestampedEvent, TimestampedStoreEvent};
pub use store::{EntryContent, StoreEvent, Znode, ZnodeChange, ZnodeOperation};

use journal::{Journal, JournalEntry};
use log::EventLog;
use store_log::Source;

/// How often the journal's thread wakes up to notice that the process was paused.
const TICK: Duration = Duration::from_millis(200);
/// A tick that is late by this much shows a pause.
const LATE_MIN: Duration = Duration::from_millis(100);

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

/// Records that the metadata store changes now.
pub fn record_store(event: StoreEvent) {
    let source = Source::Ready(Arc::new(event));
    lock_event_log().push_store(uptime_us(), source);
}

/// Like [`record_store`], for an event that is costly to build. Each read calls `build`.
pub fn record_store_lazily(build: impl Fn() -> StoreEvent + Send + Sync + 'static) {
    let source = Source::Deferred(Arc::new(build));
    lock_event_log().push_store(uptime_us(), source);
}

/// Keeps the store events around this moment for longer, as a cluster event does.
pub fn keep_store_events() {
    lock_event_log().store.mark();
}

/// Like [`read`], with the events of the metadata store.
pub fn read_with_store(after: Cursor, scopes: &[EventCategory]) -> EventPage {
    let (page, entries) = read_with_store_entries(after, scopes);
    let store = entries
        .iter()
        .map(|it| TimestampedStoreEvent { uptime_us: it.uptime_us, event: it.source.build() });
    EventPage { store: store.collect(), ..page }
}

fn read_with_store_entries(
    after: Cursor,
    scopes: &[EventCategory],
) -> (EventPage, Vec<store_log::Entry>) {
    let log = lock_event_log();
    (log.read(after, scopes, uptime_us()), log.read_store(after))
}

/// Returns the recorded events after the cursor `after` whose class is in `scopes`, oldest first.
pub fn read(after: Cursor, scopes: &[EventCategory]) -> EventPage {
    lock_event_log().read(after, scopes, uptime_us())
}

/// Returns the cluster events of the last `age_max_us`, of earlier processes and of this one.
/// Store events name topics, so they are returned only to a caller that asks for them.
pub fn history(age_max_us: u64, has_store_events: bool) -> Vec<ProcessHistory> {
    let now_us = unix_us();
    let (page, store) = read_with_store_entries(Cursor::default(), &[EventCategory::Cluster]);
    let earlier = EARLIER.get().map_or(&[][..], Vec::as_slice);
    let earlier = earlier.chunk_by(|one, other| one.process == other.process).map(|entries| {
        let last = &entries[entries.len() - 1].entry;
        let uptime_us = now_us.cast_signed().saturating_sub_unsigned(last.unix_us);
        let uptime_us = uptime_us.saturating_add_unsigned(last.uptime_us);
        ProcessHistory::new(entries.iter().map(|it| &it.entry), false, uptime_us, age_max_us)
    });
    let mut own =
        ProcessHistory::new(page.events.iter(), true, page.uptime_us.cast_signed(), age_max_us);
    if has_store_events {
        own.add_store_events(&store, page.uptime_us, age_max_us);
    }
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
        let parked = Instant::now();
        thread::park_timeout(TICK);
        if parked.elapsed() > TICK + LATE_MIN {
            // The pause began at some time during the tick.
            let paused_ms = (parked.elapsed() - TICK / 2).as_millis() as u64;
            record(Event::WasPaused { paused_ms });
        }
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
