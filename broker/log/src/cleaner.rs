//! Log compaction (`cleanup.policy=compact`), which retains the latest record of each key.
//!
//! ```text
//!  cleanable_range             measures the dirty section (under the partition's lock)
//!  plan_cleaning               selects the segments, and collects producer and transaction state
//!  start_and_build_offset_map  builds an OffsetMap of the dirty section, without the lock
//!  clean_next_segment_group    copies a few segments without their superseded records, likewise
//!  replace_segments            swaps that copy in, unless the log changed meanwhile
//!  finish_cleaning             moves the start of the dirty section, after the last copy
//! ```
//!
//! Offsets never change: a batch keeps its first and last offset, and a segment keeps its base
//! offset. A tombstone is retained for `delete.retention.ms` after the first cleaning that saw it,
//! so that slow consumers still read it; the batch stores this delete horizon (KIP-534). A batch
//! that holds the last sequence number of a known producer is retained even if it becomes empty,
//! and so is the last batch of each cleaned segment, which therefore ends where the next one
//! starts.
//!
//! Cleaning stops at the last stable offset. Aborted records are removed and supersede nothing. A
//! marker whose transaction has no batch left expires like a tombstone. Neither is removed while
//! another replica may need it ([`CleanPlan::keeping_tombstones_from`]).
//!
//! Only one copy exists at a time, so a cleaning needs space for one segment.
//!
//! A crash at any point leaves a consistent log, because segments are replaced in order. A copy has
//! the suffix `.cleaned` until it is synced, and `.swap` once the replacement is committed; each
//! step renames the `.log` file last. Opening the log deletes `.cleaned` files and completes the
//! swap of `.swap` files.

mod copying;
mod filter;
mod transactions;

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::path::PathBuf;

use records::BatchError;

pub use self::copying::CleanerRun;
use crate::aborted::AbortLookup;
use crate::config::LogConfig;
use crate::directory;
use crate::disk::{DeferredFileHandle, StorageError};
use crate::log::Log;
use crate::removal::{RemovalExtent, RemovalPermit, RemovalReason};
use crate::segment::{LogLocation, ScanError, Segment};
use crate::shared::FileId;

/// How much of a compacted log could be cleaned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanableRange {
    /// The first offset that is not compacted yet, where the last cleaner run ended.
    pub first_dirty_offset: i64,
    /// Records at or above this offset may not be cleaned yet.
    pub first_uncleanable_offset: i64,
    pub clean_bytes: u64,
    pub dirty_bytes: u64,
    /// Whether a record has waited for compaction for `max.compaction.lag.ms`.
    pub overdue: bool,
}

impl CleanableRange {
    /// The fraction of the cleanable bytes that is dirty.
    pub fn dirty_ratio(&self) -> f64 {
        match self.clean_bytes + self.dirty_bytes {
            0 => 0.0,
            all => self.dirty_bytes as f64 / all as f64,
        }
    }

    /// Whether the topic's configuration calls for a cleaning. If several logs are due, the caller
    /// should clean the one with the highest dirty ratio first.
    pub fn is_due(&self, config: &LogConfig) -> bool {
        self.dirty_bytes > 0
            && (self.overdue || self.dirty_ratio() > config.min_cleanable_dirty_ratio)
    }
}

/// Why a run of the log cleaner stopped early. Segments that the run has already replaced are not
/// rolled back.
#[derive(Debug, thiserror::Error)]
pub enum CleanError {
    #[error("compaction was cancelled")]
    Cancelled,
    /// The log changed while the cleaner was running, so the run must be planned again.
    #[error("the log was truncated or replaced during compaction")]
    Superseded,
    #[error(transparent)]
    Storage(#[from] StorageError),
    #[error(
        "cleaning a segment in {} needs {needed} bytes, and the disk has {free} to spare; free some \
         space, or lower segment.bytes",
        directory.display()
    )]
    NoSpace { directory: PathBuf, needed: u64, free: u64 },
    /// A batch cannot be decoded. The log cannot be cleaned until that batch is repaired or
    /// deleted.
    #[error("{} at byte {position}: {error}", path.display())]
    Corrupt { path: PathBuf, position: u64, error: BatchError },
}

impl CleanError {
    /// The base offset of the segment that is corrupt, if that is the error.
    pub fn corrupt_segment(&self) -> Option<i64> {
        let Self::Corrupt { path, .. } = self else { return None };
        directory::parse_file_offset(path.file_name()?.to_str()?, "log")
    }
}

impl From<ScanError> for CleanError {
    fn from(error: ScanError) -> Self {
        match error {
            ScanError::Storage(error) => Self::Storage(error),
            ScanError::Corrupt { path, position, error } => Self::Corrupt { path, position, error },
        }
    }
}

/// A sealed segment that the cleaner reads and compacts.
#[derive(Debug)]
struct SourceSegment {
    base_offset: i64,
    /// The base offset of the next segment in the log.
    end_offset: i64,
    file_id: FileId,
    file: DeferredFileHandle,
    size: u32,
    index_bytes: usize,
    modified_ms: i64,
    /// Whether the segment's last batch must end exactly at `end_offset`, so that a gap there means
    /// lost records.
    is_contiguous: bool,
}

/// A producer whose state has not expired, so that the cleaner must keep the header of its last
/// batch.
#[derive(Debug)]
struct ActiveProducer {
    epoch: i16,
    /// The last offset of the producer's last data batch in this epoch.
    last_offset: Option<i64>,
}

/// The input of one log cleaner run, collected under the partition's lock. Execute it without that
/// lock.
#[derive(Debug)]
pub struct CleanPlan {
    location: LogLocation,
    config: LogConfig,
    /// The segments that the cleaner has yet to compact in this run.
    sources: VecDeque<SourceSegment>,
    cleanable: CleanableRange,
    producers: HashMap<i64, ActiveProducer>,
    aborts: AbortLookup,
    removal_bound: i64,
    truncations: u32,
}

/// A new segment, ready to replace consecutive old ones in [`Log::replace_segments`].
#[derive(Debug)]
pub struct CleanedSegment {
    pub(crate) sources: Vec<FileId>,
    pub(crate) segment: Segment,
    pub(crate) end_offset: i64,
    /// All tombstones and transaction markers that the cleaner removed are below this offset.
    pub(crate) purged_offset: i64,
    pub(crate) truncations: u32,
    pub(crate) reason: RemovalReason,
}

/// Statistics on how much data one cleaner run read and retained.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanStatistics {
    pub bytes_read: u64,
    pub bytes_written: u64,
    pub records_read: u64,
    pub records_written: u64,
}

impl Log {
    /// Computes the cleanable range of the log. It contains only whole segments below the last
    /// stable offset; otherwise the segment that contains that offset would be cleaned repeatedly.
    pub fn cleanable_range(
        &self,
        high_watermark: i64,
        now_ms: i64,
    ) -> Result<CleanableRange, StorageError> {
        let stable_offset = match self.may_have_corrupt_txn_state()
            || self.first_segment_with_unverified_aborts().is_some()
        {
            true => self.log_start_offset,
            false => self.last_stable_offset(high_watermark),
        };
        let known = self.log_start_offset..=self.log_end_offset;
        let cleaned_offset = self.cleaned_offset.filter(|offset| known.contains(offset));
        let first_dirty_offset = cleaned_offset.unwrap_or(self.log_start_offset);
        let mut first_uncleanable_offset = self.active_base_offset().min(stable_offset);
        let mut cleanable = CleanableRange {
            first_dirty_offset,
            first_uncleanable_offset,
            clean_bytes: 0,
            dirty_bytes: 0,
            overdue: false,
        };
        for (index, segment) in self.segments.iter().enumerate() {
            let end = self.segments.get(index + 1).map_or(self.log_end_offset, |it| it.base_offset);
            if end > first_uncleanable_offset {
                first_uncleanable_offset = first_uncleanable_offset.min(segment.base_offset);
                break;
            }
            if end <= first_dirty_offset {
                cleanable.clean_bytes += u64::from(segment.size);
                continue;
            }
            if self.config.min_compaction_lag_ms > 0 {
                let newest = segment.max_timestamp(&self.location)?;
                let newest_ms = newest.map_or(segment.modified_ms, |max| max.timestamp);
                if newest_ms > now_ms.saturating_sub(self.config.min_compaction_lag_ms) {
                    first_uncleanable_offset = segment.base_offset;
                    break;
                }
            }
            cleanable.dirty_bytes += u64::from(segment.size);
            cleanable.overdue |= self.exceeds_max_compaction_lag(segment, now_ms)?;
        }
        cleanable.first_uncleanable_offset = first_uncleanable_offset.max(first_dirty_offset);
        Ok(cleanable)
    }

    fn exceeds_max_compaction_lag(
        &self,
        segment: &Segment,
        now_ms: i64,
    ) -> Result<bool, StorageError> {
        if self.config.max_compaction_lag_ms == i64::MAX || segment.size == 0 {
            return Ok(false);
        }
        let first =
            match segment.integrity_scanner_from(&self.location, 0, i64::MAX)?.next_or_fail() {
                Ok(first) => first.map(|(_, header, _)| header.max_timestamp).filter(|it| *it >= 0),
                Err(ScanError::Storage(error)) => return Err(error),
                Err(ScanError::Corrupt { .. }) => None,
            };
        let first_ms = first.unwrap_or(segment.modified_ms);
        Ok(now_ms.saturating_sub(first_ms) > self.config.max_compaction_lag_ms)
    }

    /// Selects the segments and collects the producer state for a cleaner run over the `cleanable`
    /// range.
    pub fn plan_cleaning(&self, cleanable: CleanableRange) -> Result<CleanPlan, StorageError> {
        let mut sources = VecDeque::new();
        for (index, pair) in self.segments.windows(2).enumerate() {
            let [segment, next] = pair else { continue };
            if segment.base_offset >= cleanable.first_uncleanable_offset {
                break;
            }
            sources.push_back(SourceSegment {
                base_offset: segment.base_offset,
                end_offset: next.base_offset,
                file_id: segment.file_id(),
                file: DeferredFileHandle::new(sources.len(), segment.log_file(&self.location)?),
                size: segment.size,
                index_bytes: segment.largest_index_bytes(),
                modified_ms: segment.modified_ms,
                is_contiguous: self.must_end_at_next_segment(index),
            });
        }
        let producers = self.producers.iter().map(|(id, state)| {
            let last_offset = state.batches.back().map(|batch| batch.last_offset);
            (id, ActiveProducer { epoch: state.producer_epoch, last_offset })
        });
        let end_offset = sources.back().map_or(0, |source| source.end_offset);
        Ok(CleanPlan {
            location: self.location.clone(),
            config: self.config.clone(),
            sources,
            cleanable,
            producers: producers.collect(),
            aborts: self.plan_abort_lookup_for_range(0..end_offset, DeferredFileHandle::new)?,
            removal_bound: i64::MAX,
            truncations: self.truncations.count(),
        })
    }

    /// Replaces old segments with the compacted or repaired segment that was built from them. Sync
    /// the log's directory before the next call.
    pub fn replace_segments(&mut self, cleaned: CleanedSegment) -> Result<(), CleanError> {
        let is_current = !self.has_failed() && cleaned.truncations == self.truncations.count();
        let range = self.segment_range_of(&cleaned.sources).filter(|_| is_current);
        let CleanedSegment { mut segment, end_offset, purged_offset, reason, .. } = cleaned;
        let purged_offset = self.compaction_offsets().purged.max(purged_offset);
        let prepared = range.ok_or(CleanError::Superseded).and_then(|range| {
            self.set_tombstone_purge_offset(purged_offset)?;
            Ok(range)
        });
        let range = match prepared {
            Ok(range) => range,
            Err(error) => {
                segment.discard(&self.location)?;
                return Err(error);
            }
        };
        // Mark the log as failed until all renames succeed. After a failed rename the files no
        // longer match `segments`, and the log must be reopened.
        self.flush.begin_multi_step_change();
        let delete_at_ms = self.unlink_time_ms();
        let extent = match reason {
            RemovalReason::Repaired | RemovalReason::Unreadable => {
                RemovalExtent::Corrupt(segment.base_offset, end_offset)
            }
            _ => RemovalExtent::Superseded(segment.base_offset, end_offset),
        };
        let removal = RemovalPermit::log_and_issue(&self.location.directory, extent, reason);
        segment.rename_for_stage(&self.location, ".swap")?;
        for old in &self.segments[range.clone()] {
            let kept = old.base_offset == segment.base_offset;
            let path = old.log_path(&self.location);
            if reason.retires() && path.symlink_metadata().is_ok() {
                let retirement =
                    self.begin_retirement(old.base_offset..end_offset, None, reason)?;
                retirement.take(&path, old.base_offset, &removal)?;
            }
            let retired = old.rename_as_deleted(
                &self.location,
                if kept { &["snapshot"] } else { &[] },
                &removal,
            )?;
            self.unlinks.add(retired, delete_at_ms);
        }
        segment.rename_for_stage(&self.location, "")?;
        self.segments.splice(range, [segment]);
        self.flush.finish_multi_step_change();
        self.flush.on_directory_changed();
        self.tail.evict_before(end_offset);
        self.write_abort_checksums();
        Ok(())
    }

    /// Records how far the log is compacted, once a cleaner run has durably replaced all its
    /// segments. Returns the first dirty offset for the next run.
    pub fn finish_cleaning(&mut self, cleaning: &CleanerRun<'_>) -> Result<i64, CleanError> {
        let end_offset =
            cleaning.cleaned_offset(self.truncations.count()).ok_or(CleanError::Superseded)?;
        let compacted = self.compaction_offsets().compacted.max(end_offset);
        self.compaction.set_compacted(&self.location.directory, compacted)?;
        self.cleaned_offset = Some(end_offset);
        Ok(end_offset)
    }

    /// Returns the positions in `self.segments` of the consecutive segments with these file ids, or
    /// `None` if any of them has been deleted or replaced.
    fn segment_range_of(&self, sources: &[FileId]) -> Option<Range<usize>> {
        let source = sources.first()?;
        let first = self.segments.iter().position(|segment| segment.file_id() == *source)?;
        let range = first..first + sources.len();
        let found = self.segments.get(range.clone())?.iter().map(Segment::file_id);
        found.eq(sources.iter().copied()).then_some(range)
    }
}

impl CleanPlan {
    /// Makes the cleaner keep the tombstones and transaction markers that another replica may still
    /// need. `offset` is how far that replica has compacted its log.
    pub fn keeping_tombstones_from(self, offset: i64) -> Self {
        Self { removal_bound: offset, ..self }
    }
}
