//! The part of log compaction that runs without the partition's lock: it builds the offset map of
//! the dirty section, and copies segments without their superseded records.

use std::ops::{ControlFlow, Range};

use bytes::{Bytes, BytesMut};
use mutants::Mutant;
use records::{BatchError, BatchHeader, RecordIter};

use super::transactions::TransactionTracker;
use super::{
    CleanError, CleanPlan, CleanStatistics, CleanableRange, CleanedSegment, SourceSegment,
};
use crate::offset_map::OffsetMap;
use crate::removal::RemovalReason;
use crate::segment::{AppendFailure, IntegrityScanner, Segment, missing_tail_error};

/// The size of the write buffer for a cleaned segment.
const WRITE_BYTES: usize = 512 * 1024;

/// A callback that the cleaner calls with the size of every block that it reads or writes. The
/// callback can throttle the cleaner (`log.cleaner.io.max.bytes.per.second`) or cancel it.
type ProgressCallback<'a> = &'a mut dyn FnMut(usize) -> ControlFlow<()>;

/// One run of the log cleaner over a log, while it is in progress.
pub struct CleanerRun<'a> {
    pub(super) plan: CleanPlan,
    pub(super) transactions: TransactionTracker,
    pub(super) map: &'a mut OffsetMap,
    pub(super) now_ms: i64,
    /// The offset at which this cleaner run ends. The offset map has the keys of all dirty records
    /// below it.
    pub(super) end_offset: i64,
    /// The offset at which the cleaned segment that is being written must end.
    pub(super) segment_end_offset: i64,
    /// An exclusive upper bound on the offsets of the tombstones and transaction markers that this
    /// cleaner run has removed.
    pub(super) purged_offset: i64,
    pub statistics: CleanStatistics,
}

impl CleanPlan {
    /// Builds the offset map for the dirty section, or for as much of it as fits.
    pub fn start_and_build_offset_map<'a>(
        mut self,
        map: &'a mut OffsetMap,
        now_ms: i64,
        progress: ProgressCallback<'_>,
    ) -> Result<CleanerRun<'a>, CleanError> {
        map.clear();
        let mut sources = std::mem::take(&mut self.sources);
        let mut cleaning = CleanerRun {
            transactions: TransactionTracker::new(std::mem::take(&mut self.aborts)),
            end_offset: self.cleanable.first_dirty_offset,
            plan: self,
            map,
            now_ms,
            segment_end_offset: 0,
            purged_offset: 0,
            statistics: CleanStatistics::default(),
        };
        cleaning.build_offset_map(sources.make_contiguous(), progress)?;
        sources.retain(|source| source.base_offset < cleaning.end_offset);
        cleaning.plan.sources = sources;
        Ok(cleaning)
    }
}

impl CleanerRun<'_> {
    /// Whether the disk is over half full, or lacks the space to copy a whole segment. The files of
    /// replaced segments should then be unlinked at once.
    pub fn is_short_of_space(&self) -> bool {
        let remaining: u64 = self.plan.sources.iter().map(|it| u64::from(it.size)).sum();
        let location = &self.plan.location;
        let disk = (location.shared.host.disk_space)(&location.directory);
        disk.is_ok_and(|it| it.free_bytes < it.total_bytes / 2)
            || location.free_bytes_for_background_work()
                < remaining.min(self.plan.config.segment_bytes.into())
    }

    /// Compacts the next group of segments into one new segment. `None` when none are left.
    pub fn clean_next_segment_group(
        &mut self,
        progress: ProgressCallback<'_>,
    ) -> Result<Option<CleanedSegment>, CleanError> {
        let sources = self.take_next_segment_group()?;
        let (Some(first), Some(last)) = (sources.first(), sources.last()) else { return Ok(None) };
        self.segment_end_offset = last.end_offset;
        let location = self.plan.location.clone();
        let mut segment = Segment::create_cleaned(&location, first.base_offset, last.modified_ms)?;
        let copied = self.copy_retained_records(&mut segment, &sources, progress);
        if let Err(error) = copied.and_then(|()| Ok(segment.seal_and_sync_cleaned(&location)?)) {
            segment.discard(&location)?;
            return Err(error);
        }
        Ok(Some(CleanedSegment {
            sources: sources.iter().map(|it| it.file_id).collect(),
            segment,
            end_offset: last.end_offset,
            purged_offset: self.purged_offset,
            truncations: self.plan.truncations,
            reason: RemovalReason::Compaction,
        }))
    }

    /// The offset up to which this cleaner run has compacted the log. `None` if segments remain to
    /// be cleaned, or if the log was truncated after the run was planned.
    pub(super) fn cleaned_offset(&self, truncations: u32) -> Option<i64> {
        (self.plan.sources.is_empty() && self.plan.truncations == truncations)
            .then_some(self.end_offset)
    }

    fn build_offset_map(
        &mut self,
        sources: &[SourceSegment],
        progress: ProgressCallback<'_>,
    ) -> Result<(), CleanError> {
        let CleanableRange { first_dirty_offset, first_uncleanable_offset, .. } =
            self.plan.cleanable;
        for source in sources.iter().filter(|it| it.end_offset > first_dirty_offset) {
            let mut batches = source.batches()?;
            while let Some((at, header, batch)) = batches.next()? {
                if header.base_offset >= first_uncleanable_offset {
                    return Ok(());
                }
                report_progress_or_cancel(progress, batch.len())?;
                if header.last_offset() < first_dirty_offset || header.is_control() {
                    continue;
                }
                if self.transactions.aborted_transaction_of(&header)?.is_some()
                    && !mutants::active(Mutant::AbortedValueSupersedes)
                {
                    continue;
                }
                let records =
                    RecordIter::new(&batch, self.plan.config.stored_decompressed_bytes_max());
                for record in records.map_err(|error| source.corruption_error(at, error))? {
                    let record = record.map_err(|error| source.corruption_error(at, error))?;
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

    /// Takes the next adjacent segments to merge, so that small segments do not accumulate.
    /// Together they must fit into one segment and into the free disk space.
    fn take_next_segment_group(&mut self) -> Result<Vec<SourceSegment>, CleanError> {
        let CleanPlan { location, config, sources, .. } = &mut self.plan;
        let Some(first) = sources.front() else { return Ok(Vec::new()) };
        let free = location.free_bytes_for_background_work();
        if free == 0 {
            let (directory, needed) = (location.directory.clone(), first.size.into());
            return Err(CleanError::NoSpace { directory, needed, free });
        }
        let (mut bytes, mut index_bytes) = (0, 0);
        let fitting = sources.iter().take_while(|source| {
            bytes += u64::from(source.size);
            index_bytes += source.index_bytes;
            bytes <= free.min(config.segment_bytes.into())
                && index_bytes <= config.segment_index_bytes as usize
                && source.end_offset - first.base_offset <= i32::MAX.into()
        });
        // Take at least one segment, even if it exceeds the free space: it may fit once compacted.
        let count = fitting.count().max(1);
        Ok(sources.drain(..count).collect())
    }

    fn copy_retained_records(
        &mut self,
        cleaned: &mut Segment,
        sources: &[SourceSegment],
        progress: ProgressCallback<'_>,
    ) -> Result<(), CleanError> {
        let mut buffer = BytesMut::new();
        let mut buffered = Vec::new();
        for source in sources {
            let mut batches = source.batches()?;
            while let Some((at, header, batch)) = batches.next()? {
                report_progress_or_cancel(progress, batch.len())?;
                self.statistics.bytes_read += batch.len() as u64;
                self.statistics.records_read += header.records_count as u64;
                let abort = self.transactions.aborted_transaction_of(&header)?;
                let kept = if header.is_control() {
                    self.filter_marker(&header, batch)
                } else {
                    self.transactions.record_transactional_batch(&header);
                    match abort {
                        Some(_) => self.empty_batch_if_header_needed(&header),
                        None => self.filter_records(&header, batch),
                    }
                };
                let Some(kept) = kept.map_err(|error| source.corruption_error(at, error))? else {
                    continue;
                };
                if let Some(abort) = abort.filter(|it| it.last_offset == header.last_offset()) {
                    cleaned.append_to_txn_index(&self.plan.location, abort)?;
                }
                let header =
                    BatchHeader::parse(&kept).map_err(|it| source.corruption_error(at, it))?;
                self.statistics.bytes_written += kept.len() as u64;
                self.statistics.records_written += header.records_count as u64;
                buffered.push((buffer.len()..buffer.len() + kept.len(), header));
                buffer.extend_from_slice(&kept);
                if buffer.len() >= WRITE_BYTES {
                    report_progress_or_cancel(progress, buffer.len())?;
                    self.write(cleaned, &mut buffer, &mut buffered, source)?;
                }
            }
        }
        report_progress_or_cancel(progress, buffer.len())?;
        self.write(cleaned, &mut buffer, &mut buffered, &sources[0])
    }

    fn write(
        &self,
        cleaned: &mut Segment,
        buffer: &mut BytesMut,
        batches: &mut Vec<(Range<usize>, BatchHeader)>,
        source: &SourceSegment,
    ) -> Result<(), CleanError> {
        let location = &self.plan.location;
        let spare_bytes = location.free_bytes_for_background_work();
        if spare_bytes < buffer.len() as u64 {
            return Err(CleanError::NoSpace {
                directory: location.directory.clone(),
                needed: u64::from(source.size.max(cleaned.size)).max(buffer.len() as u64),
                free: spare_bytes + u64::from(cleaned.size),
            });
        }
        let appended = cleaned.append(location, &self.plan.config, buffer, batches);
        appended.map_err(|failure| match failure {
            AppendFailure::Unchanged(error) | AppendFailure::PartialWrite(error) => error,
        })?;
        buffer.clear();
        batches.clear();
        Ok(())
    }
}

fn report_progress_or_cancel(
    progress: ProgressCallback<'_>,
    bytes: usize,
) -> Result<(), CleanError> {
    match progress(bytes) {
        ControlFlow::Continue(()) => Ok(()),
        ControlFlow::Break(()) => Err(CleanError::Cancelled),
    }
}

/// Reads the batches of a segment that is being compacted. A corrupt batch is an error, because a
/// corrupt key could supersede a valid record. An offset gap is an error, because merging segments
/// would hide the lost records.
struct VerifyingBatchReader<'a> {
    source: &'a SourceSegment,
    scan: IntegrityScanner,
}

impl VerifyingBatchReader<'_> {
    fn next(&mut self) -> Result<Option<(u32, BatchHeader, Bytes)>, CleanError> {
        let (source, next) = (self.source, self.scan.next_or_fail()?);
        if next.is_none() && source.is_contiguous && !self.scan.remaining_offsets().is_empty() {
            return Err(source.corruption_error(source.size, missing_tail_error(source.end_offset)));
        }
        Ok(next)
    }
}

impl SourceSegment {
    fn batches(&self) -> Result<VerifyingBatchReader<'_>, CleanError> {
        let file = self.file.open()?.ok_or(CleanError::Superseded)?;
        let scan = IntegrityScanner::new(file, self.size, self.base_offset..self.end_offset)?;
        Ok(VerifyingBatchReader { source: self, scan })
    }

    fn corruption_error(&self, position: u32, error: BatchError) -> CleanError {
        CleanError::Corrupt { path: self.file.path().to_owned(), position: position.into(), error }
    }
}
