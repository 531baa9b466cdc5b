//! Log compaction (`cleanup.policy=compact`), which retains the latest record of each key.
//!
//! ```text
//!  cleanable()        measures the dirty section (under the partition's lock)
//!  plan_cleaning()    selects the segments, and collects producer and transaction state
//!  CleanPlan::execute runs without the lock: builds an OffsetMap of the dirty section, then
//!                     copies all segments up to its end without the superseded records
//!  finish_cleaning()  swaps the copies in, unless the log changed meanwhile
//! ```
//!
//! Offsets never change: a batch keeps its first and last offset, and a segment keeps its base
//! offset. A tombstone is retained for `delete.retention.ms` after the first cleaning that saw it,
//! so that slow consumers still read it; the batch stores this delete horizon (KIP-534). A batch
//! that holds the last sequence number of a known producer is retained even if it becomes empty,
//! and so is the last batch of a cleaning.
//!
//! Cleaning stops at the last stable offset. Aborted records are removed and supersede nothing. A
//! marker whose transaction has no batch left expires like a tombstone. Neither is removed while
//! another replica may need it ([`CleanPlan::with_removal_bound`]).
//!
//! A crash at any point leaves a consistent log. The copies have the suffix `.cleaned` until all
//! are synced, and `.swap` once the replacement is committed; each step renames the `.log` file
//! last. Opening the log deletes `.cleaned` files and completes the swap of `.swap` files.

mod filter;
mod transactions;

use std::collections::HashMap;
use std::ops::{ControlFlow, Range};
use std::path::PathBuf;

use bytes::{Bytes, BytesMut};
use mutants::Mutant;
use records::{BatchError, BatchHeader, RecordIter};

use self::transactions::Transactions;
use crate::aborted::AbortLookup;
use crate::config::LogConfig;
use crate::disk::{PlannedFile, StorageError};
use crate::log::Log;
use crate::offset_map::OffsetMap;
use crate::removal::{Extent, Reason, Removal};
use crate::segment::{AppendFailure, Home, ScanError, Scanner, Segment};
use crate::shared::FileId;

/// The size of the write buffer for a cleaned segment.
const WRITE_BYTES: usize = 512 * 1024;

/// How much of a compacted log could be cleaned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cleanable {
    /// Where the last cleaning ended.
    pub first_dirty_offset: i64,
    /// Records at or above this offset may not be cleaned yet.
    pub first_uncleanable_offset: i64,
    pub clean_bytes: u64,
    pub dirty_bytes: u64,
    /// Whether a record has waited for compaction for `max.compaction.lag.ms`.
    pub overdue: bool,
}

impl Cleanable {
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

/// Why a cleaning failed. The log is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum CleanError {
    #[error("compaction was cancelled")]
    Cancelled,
    /// The log changed during the cleaning, which must be planned again.
    #[error("the log was truncated or replaced during compaction")]
    Superseded,
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A batch cannot be decoded. The log cannot be cleaned until that batch is deleted.
    #[error("{} at byte {position}: {error}", path.display())]
    Corrupt { path: PathBuf, position: u64, error: BatchError },
}

impl From<ScanError> for CleanError {
    fn from(error: ScanError) -> Self {
        match error {
            ScanError::Storage(error) => Self::Storage(error),
            ScanError::Corrupt { path, position, error } => Self::Corrupt { path, position, error },
        }
    }
}

/// A sealed segment to be copied.
#[derive(Debug)]
struct Source {
    base_offset: i64,
    /// Base offset of the segment after it.
    end_offset: i64,
    file_id: FileId,
    file: PlannedFile,
    size: u32,
    index_bytes: usize,
    modified_ms: i64,
}

/// A producer whose state has not expired.
#[derive(Debug)]
struct ActiveProducer {
    epoch: i16,
    /// The last offset of the producer's last data batch in this epoch.
    last_offset: Option<i64>,
}

/// A planned cleaning. Execute it without the partition's lock.
#[derive(Debug)]
pub struct CleanPlan {
    home: Home,
    config: LogConfig,
    sources: Vec<Source>,
    cleanable: Cleanable,
    producers: HashMap<i64, ActiveProducer>,
    aborts: AbortLookup,
    removal_bound: i64,
    truncations: u32,
}

/// Cleaned segments, ready to be swapped in by [`Log::finish_cleaning`].
#[derive(Debug)]
pub struct Cleaned {
    groups: Vec<Group>,
    end_offset: i64,
    truncations: u32,
    pub statistics: CleanStatistics,
}

/// What a cleaning read and kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CleanStatistics {
    pub bytes_read: u64,
    pub bytes_written: u64,
    pub records_read: u64,
    pub records_written: u64,
}

/// Consecutive source segments and the cleaned segment that replaces them.
#[derive(Debug)]
struct Group {
    sources: Vec<FileId>,
    cleaned: Segment,
}

impl Log {
    /// Computes the cleanable range of the log. It contains only whole segments below the last
    /// stable offset; otherwise the segment that contains that offset would be cleaned repeatedly.
    pub fn cleanable(&self, high_watermark: i64, now_ms: i64) -> Result<Cleanable, StorageError> {
        let stable_offset = self.last_stable_offset(high_watermark);
        let known = self.log_start_offset..=self.log_end_offset;
        let cleaned_offset = self.cleaned_offset.filter(|offset| known.contains(offset));
        let first_dirty_offset = cleaned_offset.unwrap_or(self.log_start_offset);
        let mut first_uncleanable_offset = self.active_base_offset().min(stable_offset);
        let mut cleanable = Cleanable {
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
                let newest = segment.max_timestamp(&self.home)?;
                let newest_ms = newest.map_or(segment.modified_ms, |max| max.timestamp);
                if newest_ms > now_ms.saturating_sub(self.config.min_compaction_lag_ms) {
                    first_uncleanable_offset = segment.base_offset;
                    break;
                }
            }
            cleanable.dirty_bytes += u64::from(segment.size);
            cleanable.overdue |= self.is_overdue(segment, now_ms)?;
        }
        cleanable.first_uncleanable_offset = first_uncleanable_offset.max(first_dirty_offset);
        Ok(cleanable)
    }

    fn is_overdue(&self, segment: &Segment, now_ms: i64) -> Result<bool, StorageError> {
        if self.config.max_compaction_lag_ms == i64::MAX || segment.size == 0 {
            return Ok(false);
        }
        let first = match segment.scan(&self.home, 0)?.next_header() {
            Ok(first) => first.map(|(_, header)| header.max_timestamp).filter(|it| *it >= 0),
            Err(ScanError::Storage(error)) => return Err(error),
            Err(ScanError::Corrupt { .. }) => None,
        };
        let first_ms = first.unwrap_or(segment.modified_ms);
        Ok(now_ms.saturating_sub(first_ms) > self.config.max_compaction_lag_ms)
    }

    /// Plans the cleaning of the given range.
    pub fn plan_cleaning(&self, cleanable: Cleanable) -> Result<CleanPlan, StorageError> {
        let mut sources = Vec::new();
        for pair in self.segments.windows(2) {
            let [segment, next] = pair else { continue };
            if segment.base_offset >= cleanable.first_uncleanable_offset {
                break;
            }
            sources.push(Source {
                base_offset: segment.base_offset,
                end_offset: next.base_offset,
                file_id: segment.file_id(),
                file: PlannedFile::new(sources.len(), segment.log(&self.home)?),
                size: segment.size,
                index_bytes: segment.index_bytes(),
                modified_ms: segment.modified_ms,
            });
        }
        let producers = self.producers.iter().map(|(id, state)| {
            let last_offset = state.batches.back().map(|batch| batch.last_offset);
            (id, ActiveProducer { epoch: state.producer_epoch, last_offset })
        });
        let end_offset = sources.last().map_or(0, |source| source.end_offset);
        Ok(CleanPlan {
            home: self.home.clone(),
            config: self.config.clone(),
            sources,
            cleanable,
            producers: producers.collect(),
            aborts: self.plan_aborts(0..end_offset, PlannedFile::new)?,
            removal_bound: i64::MAX,
            truncations: self.truncations,
        })
    }

    /// Swaps in the cleaned segments. Returns the first dirty offset for the next cleaning.
    pub fn finish_cleaning(&mut self, cleaned: Cleaned, now_ms: i64) -> Result<i64, CleanError> {
        let superseded = self.has_failed
            || cleaned.truncations != self.truncations
            || cleaned.groups.iter().any(|group| self.range_of(group).is_none());
        if superseded {
            for group in cleaned.groups {
                group.cleaned.discard(&self.home)?;
            }
            return Err(CleanError::Superseded);
        }
        // If a rename fails, the files no longer match `segments`, and the log must be reopened.
        self.has_failed = true;
        let delete_at_ms = now_ms.saturating_add(self.config.file_delete_delay_ms);
        let extent = Extent::Superseded(self.log_start_offset, cleaned.end_offset);
        let removal = Removal::begin(&self.home.directory, extent, Reason::Compaction);
        for mut group in cleaned.groups {
            let range = self.range_of(&group).expect("all groups were found just now");
            group.cleaned.restage(&self.home, ".swap")?;
            for segment in &self.segments[range.clone()] {
                let kept = segment.base_offset == group.cleaned.base_offset;
                let retired =
                    segment.retire(&self.home, if kept { &["snapshot"] } else { &[] }, &removal)?;
                self.retired.extend(retired.into_iter().map(|path| (path, delete_at_ms)));
            }
            group.cleaned.restage(&self.home, "")?;
            self.segments.splice(range, [group.cleaned]);
        }
        self.has_failed = false;
        self.directory_changes += 1;
        self.tail.forget_before(cleaned.end_offset);
        self.cleaned_offset = Some(cleaned.end_offset);
        Ok(cleaned.end_offset)
    }

    /// The indexes of a group's source segments, or `None` if any of them has left the log.
    fn range_of(&self, group: &Group) -> Option<Range<usize>> {
        let source = group.sources.first()?;
        let first = self.segments.iter().position(|segment| segment.file_id() == *source)?;
        let range = first..first + group.sources.len();
        let found = self.segments.get(range.clone())?.iter().map(Segment::file_id);
        found.eq(group.sources.iter().copied()).then_some(range)
    }
}

impl CleanPlan {
    /// Keeps the tombstones and transaction markers that another replica may still need, given that
    /// it has compacted its log only up to `offset`.
    pub fn with_removal_bound(self, offset: i64) -> Self {
        Self { removal_bound: offset, ..self }
    }

    /// Copies the segments without their superseded records. `progress` is called for every block
    /// read or written, and may throttle (`log.cleaner.io.max.bytes.per.second`) or cancel.
    pub fn execute(
        self,
        map: &mut OffsetMap,
        now_ms: i64,
        progress: &mut dyn FnMut(usize) -> ControlFlow<()>,
    ) -> Result<Cleaned, CleanError> {
        let mut cleaning = Cleaning {
            plan: &self,
            transactions: Transactions::new(&self.aborts),
            map,
            now_ms,
            end_offset: self.cleanable.first_dirty_offset,
            statistics: CleanStatistics::default(),
            progress,
        };
        cleaning.map.clear();
        cleaning.map_dirty_part()?;
        let mut groups = Vec::new();
        let copied = cleaning.groups().into_iter().try_for_each(|sources| {
            groups.push(cleaning.copy(sources)?);
            Ok(())
        });
        let (end_offset, statistics) = (cleaning.end_offset, cleaning.statistics);
        cleaning.map.clear();
        match copied {
            Ok(()) => Ok(Cleaned { groups, end_offset, truncations: self.truncations, statistics }),
            Err(error) => {
                for group in groups {
                    group.cleaned.discard(&self.home)?;
                }
                Err(error)
            }
        }
    }
}

/// A cleaning in progress.
struct Cleaning<'a> {
    plan: &'a CleanPlan,
    transactions: Transactions<'a>,
    map: &'a mut OffsetMap,
    now_ms: i64,
    /// The offset map covers all dirty records below this offset.
    end_offset: i64,
    statistics: CleanStatistics,
    progress: &'a mut dyn FnMut(usize) -> ControlFlow<()>,
}

impl<'a> Cleaning<'a> {
    /// Builds the offset map for the dirty section, or for as much of it as fits.
    fn map_dirty_part(&mut self) -> Result<(), CleanError> {
        let Cleanable { first_dirty_offset, first_uncleanable_offset, .. } = self.plan.cleanable;
        for source in &self.plan.sources {
            if source.end_offset <= first_dirty_offset {
                continue;
            }
            let mut scan = source.scan()?;
            while let Some((at, header, batch)) = scan.next_batch()? {
                if header.base_offset >= first_uncleanable_offset {
                    return Ok(());
                }
                self.step(batch.len())?;
                if header.last_offset() < first_dirty_offset || header.is_control() {
                    continue;
                }
                if self.transactions.abort_of(&header)?.is_some()
                    && !mutants::active(Mutant::AbortedValueSupersedes)
                {
                    continue;
                }
                for record in self.open(source, at, &header, &batch)? {
                    let record = record.map_err(|error| source.corrupt(at, error))?;
                    let dirty = record.offset >= first_dirty_offset;
                    if let Some(key) = record.key.filter(|_| dirty) {
                        if !self.map.insert(&key, record.offset) {
                            return Ok(());
                        }
                        self.end_offset = record.offset + 1;
                    }
                }
                self.end_offset = header.next_offset();
            }
            self.end_offset = source.end_offset.min(first_uncleanable_offset);
        }
        Ok(())
    }

    /// Groups adjacent segments that fit into one, so that small segments do not accumulate.
    fn groups(&self) -> Vec<&'a [Source]> {
        let config = &self.plan.config;
        let end = self.plan.sources.partition_point(|it| it.base_offset < self.end_offset);
        let mut rest = &self.plan.sources[..end];
        let mut groups = Vec::new();
        while let Some(first) = rest.first() {
            let (mut bytes, mut index_bytes) = (0, 0);
            let fitting = rest.iter().take_while(|source| {
                bytes += u64::from(source.size);
                index_bytes += source.index_bytes;
                bytes <= config.segment_bytes.into()
                    && index_bytes <= config.segment_index_bytes as usize
                    && source.end_offset - first.base_offset <= i32::MAX.into()
            });
            let (group, after) = rest.split_at(fitting.count().max(1));
            groups.push(group);
            rest = after;
        }
        groups
    }

    fn copy(&mut self, sources: &[Source]) -> Result<Group, CleanError> {
        let home = &self.plan.home;
        let last = sources.last().expect("a group has a segment");
        let mut cleaned = Segment::create_cleaned(home, sources[0].base_offset, last.modified_ms)?;
        let copied = self.copy_into(&mut cleaned, sources).and_then(|()| {
            cleaned.seal(home)?;
            cleaned.sync_aborts(home)?;
            let file = cleaned.log(home)?;
            file.set_modified_ms(last.modified_ms)?;
            Ok(file.sync()?)
        });
        match copied {
            Ok(()) => Ok(Group { sources: sources.iter().map(|it| it.file_id).collect(), cleaned }),
            Err(error) => {
                cleaned.discard(home)?;
                Err(error)
            }
        }
    }

    fn copy_into(&mut self, cleaned: &mut Segment, sources: &[Source]) -> Result<(), CleanError> {
        let mut buffer = BytesMut::new();
        let mut batches = Vec::new();
        for source in sources {
            let mut scan = source.scan()?;
            while let Some((at, header, batch)) = scan.next_batch()? {
                self.step(batch.len())?;
                self.statistics.bytes_read += batch.len() as u64;
                self.statistics.records_read += header.records_count as u64;
                header.check_crc(&batch).map_err(|error| source.corrupt(at, error))?;
                let abort = self.transactions.abort_of(&header)?;
                let kept = if header.is_control() {
                    self.filter_marker(&header, batch)
                } else {
                    self.transactions.observe(&header);
                    match abort {
                        Some(_) => self.without_records(&header),
                        None => self.filter_records(&header, batch),
                    }
                };
                let Some(kept) = kept.map_err(|error| source.corrupt(at, error))? else { continue };
                if let Some(abort) = abort.filter(|it| it.last_offset == header.last_offset()) {
                    cleaned.append_abort(&self.plan.home, abort)?;
                }
                let header = BatchHeader::parse(&kept).map_err(|it| source.corrupt(at, it))?;
                self.statistics.bytes_written += kept.len() as u64;
                self.statistics.records_written += header.records_count as u64;
                batches.push((buffer.len()..buffer.len() + kept.len(), header));
                buffer.extend_from_slice(&kept);
                if buffer.len() >= WRITE_BYTES {
                    self.write(cleaned, &mut buffer, &mut batches)?;
                }
            }
        }
        self.write(cleaned, &mut buffer, &mut batches)
    }

    fn write(
        &mut self,
        cleaned: &mut Segment,
        buffer: &mut BytesMut,
        batches: &mut Vec<(Range<usize>, BatchHeader)>,
    ) -> Result<(), CleanError> {
        self.step(buffer.len())?;
        let appended = cleaned.append(&self.plan.home, &self.plan.config, buffer, batches);
        appended.map_err(|failure| match failure {
            AppendFailure::Unchanged(error) | AppendFailure::PartialWrite(error) => error,
        })?;
        buffer.clear();
        batches.clear();
        Ok(())
    }

    fn open(
        &self,
        source: &Source,
        at: u32,
        header: &BatchHeader,
        batch: &Bytes,
    ) -> Result<RecordIter, CleanError> {
        debug_assert_eq!(header.size_bytes(), batch.len());
        RecordIter::new(batch, self.plan.config.inflated_bytes_max())
            .map_err(|error| source.corrupt(at, error))
    }

    fn step(&mut self, bytes: usize) -> Result<(), CleanError> {
        match (self.progress)(bytes) {
            ControlFlow::Continue(()) => Ok(()),
            ControlFlow::Break(()) => Err(CleanError::Cancelled),
        }
    }
}

impl Source {
    fn scan(&self) -> Result<Scanner, CleanError> {
        Ok(Scanner::new(self.file.open()?.ok_or(CleanError::Superseded)?, 0, self.size))
    }

    fn corrupt(&self, position: u32, error: BatchError) -> CleanError {
        CleanError::Corrupt { path: self.file.path().to_owned(), position: position.into(), error }
    }
}
