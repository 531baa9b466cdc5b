//! One partition's log, in Kafka's on-disk format.
//!
//! ```text
//!  leader:   ValidatedRecords --> append_validated: patches headers -.
//!  follower: append_as_follower --> checks --------------------------+--> active segment (one write)
//!                                                                    +--> tail cache (by reference)
//!                                                                    '--> indexes, epochs, producers
//!  read --> tail cache, or a DiskRead: a plan that runs without the partition's lock
//! ```
//!
//! Read `log`, `validate`, `append`, `read`, `segment`, `index`, `tail`, `open`, `cleaner`, then
//! the rest. All I/O is blocking and goes through `disk`, and the wall-clock time is always an
//! argument. A [`Log`] has one writer at a time, which its owner enforces with a lock. Slow
//! operations are planned under that lock and executed without it: [`DiskRead`],
//! [`TimestampSearch`], [`FlushPlan`], [`CleanPlan`], [`SegmentScrub`], [`PendingRepairIo`].
//!
//! Invariants, of which [`Log::check_invariants`] checks those that need no I/O:
//! - Batches are stored in offset order. A segment ends at or before the next one's base offset,
//!   and only the last segment is appended to.
//! - A segment that this crate has sealed or cleaned ends exactly at the next one's base offset, so
//!   a gap there means that records are lost.
//! - `log_start_offset` and `recovery_point` are at most `log_end_offset`.
//! - Records below the recovery point are synced, and so are their leader epochs. Recovery never
//!   truncates them.
//! - Records are removed only with a [`RemovalReason`], which `removal` logs.
//! - A producer snapshot is written last: once the recovery point reaches it, everything below it
//!   is on disk, indexes included, and is not read again when the log is opened.
//! - The tail cache is contiguous, ends at the log end offset, and holds only batches that are also
//!   in a segment file.
//! - An index entry points to the start of a batch. Indexes may lag behind the log, and a lookup
//!   that finds nothing starts at the beginning of the segment.
//! - Every batch returned by this crate has a valid CRC: cached batches were checked on append, and
//!   batches from disk are checked on read. Only a [`SegmentRegion`] is unchecked.
//! - No file is believed unchecked. It has a checksum (`text_file`), or is compared with the batches.
//! - After a failed write that could not be undone, or a failed sync, the log rejects appends and
//!   cannot be closed cleanly.
//! - No file contents cause a panic, and no allocation exceeds the size of the file being read or
//!   the configured limit.
//! - Every abort marker whose transaction has a batch in the log has an entry in the transaction
//!   index of its segment, and every entry has its marker. Entries below the recovery point are
//!   synced.
//!
//! This crate neither reads the tier of a partition nor computes the high watermark.
//!
//! | File | Verified by | If it is wrong |
//! |---|---|---|
//! | `.log` | Each batch's CRC, offsets and leader epoch | Repaired |
//! | `.index`, `.timeindex` | The batch that an entry names, before its use | Rebuilt |
//! | `.txnindex` | `janus-txnindex-checksums`, or else the batches | Rebuilt |
//! | `.snapshot` | Its CRC | An older one is used |
//! | `leader-epoch-checkpoint` | Its checksum, and the batches | Rebuilt |
//! | A log directory's checkpoints | Their checksums | Ignored and rewritten |
//! | A log's offset files | Their checksums | Reset to a cautious value |
//! | `partition.metadata` | The topic id in the metadata | Rewritten |
//!
//! `docs/operations/corruption.md` lists what this does not detect.

mod abort_checksums;
mod abort_index;
mod aborted;
mod append;
mod append_error;
mod backup;
mod buffers;
pub mod checkpoint;
mod cleaner;
mod compaction_state;
mod config;
mod contiguity;
mod directory;
mod disk;
mod epochs;
mod flush;
mod high_watermarks;
mod host;
mod in_sync;
mod index;
mod leader_epochs;
mod legacy;
mod log;
mod log_start;
mod mirror;
mod offset_map;
mod open;
mod parts;
mod producers;
mod read;
mod recovery_scan;
pub mod relocation;
mod removal;
mod repair;
mod replay;
pub mod reserve;
mod retention;
mod retired;
mod scrub;
mod segment;
mod shared;
pub mod stray;
mod tail;
mod text_file;
mod tiered;
mod timestamps;
mod transactions;
mod truncation;
mod unreadable;
mod unstable;
mod validate;
mod verification;

pub use abort_index::AbortedTransaction;
pub use aborted::AbortLookup;
pub use append::AppendInfo;
pub use append_error::{AppendError, RecordError, RecordErrors};
pub use backup::SegmentFile;
pub use cleaner::{
    CleanError, CleanPlan, CleanStatistics, CleanableRange, CleanedSegment, CleanerRun,
};
pub use compaction_state::CompactionOffsets;
pub use config::LogConfig;
pub use directory::{
    PartitionDirectoryKind, has_corrupt_topic_id, has_torn_topic_id, topic_id_of, write_topic_id,
};
pub use disk::{StorageError, sync_directory};
pub use epochs::EpochEntry;
pub use flush::FlushPlan;
pub use high_watermarks::{HighWatermarkFile, HighWatermarkSlot, PreCrashHighWatermark, SlotSync};
pub use host::{DiskSpace, Host};
pub use in_sync::{Acknowledged, InSyncEpoch, InSyncRecord};
pub use legacy::{LegacySegment, find_legacy_segment};
pub use log::{BrokenInvariant, Log, LogError};
pub use offset_map::OffsetMap;
pub use open::{RecoveryOptions, Replaceability};
pub use producers::{ProducedBatch, ProducerError, ProducerState};
pub use read::{DiskRead, PlannedRead, ReadError, SegmentRegion};
pub use removal::RemovalReason;
pub use repair::{PendingRepairIo, REPAIR_BYTES_MAX, RepairBatches, RepairError};
pub use retention::{DeletedLog, Limits, RetentionResult};
pub use scrub::{CorruptRange, SegmentScrub};
pub use segment::ScanError;
pub use shared::SharedLogResources;
pub use timestamps::{TimestampOffset, TimestampSearch};
pub use validate::ValidatedRecords;
pub use verification::{TransactionalBatchInfo, VerificationGuard};
