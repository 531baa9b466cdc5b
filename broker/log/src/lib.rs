//! One partition's log, in the format that Kafka has on disk.
//!
//! ```text
//!  leader:   Validated --> append_validated: patches headers -.
//!  follower: append_as_follower --> checks ------------------ +--> active segment (one write)
//!                                                             +--> tail cache (by reference)
//!                                                             '--> indexes, epochs, producers
//!  read --> tail cache, or a ColdRead: a plan that runs without the partition's lock
//! ```
//!
//! Read `log`, `validate`, `append`, `read`, `segment`, `index`, `tail`, `open`, `cleaner`, then the rest. All
//! IO blocks and goes through `disk`; all time is an argument; a [`Log`] has one writer at a time,
//! which its owner sees to with a lock. What takes long is a plan made under that lock and executed
//! without it: [`ColdRead`], [`TimestampSearch`], [`FlushPlan`], [`CleanPlan`].
//!
//! Invariants:
//! - Batches stand in files in the order of their offsets. The end of a segment is at or before the
//!   next one's base offset; only the last one is appended to.
//! - `log_start_offset` and `recovery_point` are at most `log_end_offset`.
//! - What is below the recovery point was synced, and the epochs of it too. It is never cut away.
//! - Records are removed only with a [`Reason`], which `removal` logs.
//! - A producer snapshot is written last: once the recovery point reaches it, everything below it
//!   is on disk, indexes included, and is not read again when the log is opened.
//! - What is in the tail cache is also in the file, is one piece, and ends at the log's end.
//! - An index entry names a position where a batch begins; indexes may lag behind the log, and a
//!   lookup that finds nothing starts at the segment's beginning.
//! - A batch leaves this crate with a CRC that is right: the tail's were checked when they were
//!   appended, those from the disk are checked when they are read.
//! - After a write that failed and could not be undone, or a sync that failed, nothing is appended
//!   any more, and the log does not close properly.
//! - Nothing panics on any contents of any file, and no allocation is larger than the file at hand
//!   or the limit of the configuration.
//! - Every abort marker whose transaction has a batch in the log has an entry in the transaction index
//!   of its segment, and every entry has its marker. Entries below the recovery point are synced.
//!
//! What this does not do: remote storage, and deciding what the high watermark is.

mod abort_index;
mod aborted;
mod append;
mod append_error;
mod buffers;
pub mod checkpoint;
mod cleaner;
mod config;
mod directory;
mod disk;
mod epochs;
mod high_watermarks;
mod index;
mod legacy;
mod lock;
mod log;
mod offset_map;
mod open;
mod producers;
mod read;
pub mod relocation;
mod removal;
mod replay;
pub mod reserve;
mod retention;
mod segment;
mod shared;
pub mod stray;
mod tail;
mod timestamps;
mod transactions;
mod truncation;
mod unstable;
mod validate;
mod verification;

pub use abort_index::AbortedTransaction;
pub use aborted::AbortLookup;
pub use append::Appended;
pub use append_error::{AppendError, RecordError, RecordErrors};
pub use cleaner::{CleanError, CleanPlan, CleanStatistics, Cleanable, Cleaned};
pub use config::LogConfig;
pub use directory::{PartitionDirectory, has_torn_topic_id, topic_id_of, write_topic_id};
pub use disk::{StorageError, sync_directory};
pub use epochs::EpochEntry;
pub use high_watermarks::{HighWatermarkSlot, HighWatermarks};
pub use legacy::{LegacySegment, find_legacy_segment};
pub use log::{FlushPlan, Log, LogError};
pub use offset_map::OffsetMap;
pub use open::{Recovery, Worth};
pub use producers::{ProducedBatch, ProducerError, ProducerState};
pub use read::{ColdRead, Read, ReadError};
pub use removal::Reason;
pub use retention::{DeletedLog, Removed};
pub use segment::WalkError;
pub use shared::Shared;
pub use timestamps::{TimestampOffset, TimestampSearch};
pub use validate::Validated;
pub use verification::{TransactionalWrite, VerificationGuard};
