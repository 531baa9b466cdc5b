//! Scans a segment for corrupt batches, missing records and wrong index entries, without the
//! partition's lock.
//!
//! The scan bypasses the page cache, so that it checks the data on disk and does not evict pages
//! that consumers need.

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use crate::disk::{DiskFile, StorageError};
use crate::epochs::LeaderEpochCache;
use crate::log::Log;
use crate::segment::{IndexVerifier, IntegrityScanner, ScanItem, missing_tail_error};
use crate::shared::{FileId, segment_path};

/// The maximum number of corrupt ranges that one scan reports. The next scan finds the rest once
/// these are repaired.
const RANGES_MAX: usize = 1_000;

/// A part of a segment whose records are unreadable or missing.
#[derive(Clone, Debug)]
pub struct CorruptRange {
    /// The affected offsets: those between the intact batches before and after the range.
    pub offsets: Range<i64>,
    /// The base offset of the segment that contains the range.
    pub segment: i64,
    pub(crate) bytes: Range<u32>,
    /// Whether the disk fails to return some of the bytes.
    pub(crate) is_unreadable: bool,
    /// The bytes of all unreadable ranges that the same scan has found, in order.
    pub(crate) unreadable_in_segment: Arc<[Range<u32>]>,
    pub(crate) file_id: FileId,
    truncations: u32,
    path: PathBuf,
    cause: String,
}

impl fmt::Display for CorruptRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { offsets: Range { start, end }, bytes, path, cause, .. } = self;
        write!(f, "{} at byte {}, offsets [{start}, {end}): {cause}", path.display(), bytes.start)
    }
}

/// A scan of one segment for corruption, which the caller advances at its own pace.
#[derive(Debug)]
pub struct SegmentScrub {
    /// The offsets to scan: from the segment's base offset to the next one's, or to the log end.
    pub offsets: Range<i64>,
    batches: IntegrityScanner,
    /// The log's leader epoch cache, to verify each batch's epoch, which the CRC does not cover.
    epochs: LeaderEpochCache,
    size: u32,
    is_contiguous: bool,
    limit_offset: i64,
    file_id: FileId,
    truncations: u32,
    path: PathBuf,
    ranges: Vec<CorruptRange>,
    is_sealed: bool,
    /// Set by the first step, and only for a sealed segment, whose indexes are complete.
    indexes: Option<IndexVerifier>,
    is_done: bool,
}

impl Log {
    /// Prepares a corruption scan of the segment that contains `offset`, or of the first segment if
    /// the log starts after `offset`. The scan ends at `limit_offset`. Returns `None` if there is
    /// nothing to scan below that limit.
    pub fn plan_scrub(
        &self,
        offset: i64,
        limit_offset: i64,
    ) -> Result<Option<SegmentScrub>, StorageError> {
        let offset = offset.max(self.log_start_offset);
        if offset >= limit_offset.min(self.log_end_offset) {
            return Ok(None);
        }
        let index = self.segment_index(offset);
        let segment = &self.segments[index];
        let offsets = segment.base_offset..self.segment_end_offset(index);
        let path = segment_path(&self.location.directory, segment.base_offset, "log");
        let file = Arc::new(DiskFile::open_uncached(&path)?);
        Ok(Some(SegmentScrub {
            batches: IntegrityScanner::new(file, segment.size, offsets.clone())?,
            offsets,
            epochs: self.epochs.clone(),
            size: segment.size,
            is_contiguous: self.must_end_at_next_segment(index),
            limit_offset,
            file_id: segment.file_id(),
            truncations: self.truncations,
            path,
            ranges: Vec::new(),
            is_sealed: index + 1 < self.segments.len(),
            indexes: None,
            is_done: false,
        }))
    }

    /// The base offset of the segment that contains `offset`.
    pub fn segment_base_offset_of(&self, offset: i64) -> i64 {
        self.segments[self.segment_index(offset)].base_offset
    }

    /// The base offsets of the segment that contains `offset` and of all later ones.
    pub fn segment_base_offsets_from(&self, offset: i64) -> impl Iterator<Item = i64> {
        self.segments[self.segment_index(offset)..].iter().map(|it| it.base_offset)
    }

    /// Whether a corrupt range that a scan found is still in this log. False if its segment was
    /// truncated, replaced or deleted during or after the scan.
    pub fn is_corrupt_range_current(&self, range: &CorruptRange) -> bool {
        let index = self.segment_index(range.segment);
        range.truncations == self.truncations
            && self.segments[index].file_id() == range.file_id
            && self.segment_end_offset(index) > self.log_start_offset
    }

    /// Rebuilds the offset and time indexes of the segment that `scrub` has scanned, unless that
    /// segment has changed since. Returns its file if it did.
    pub fn rebuild_indexes(
        &mut self,
        scrub: &SegmentScrub,
    ) -> Result<Option<PathBuf>, StorageError> {
        let index = self.segment_index(scrub.offsets.start);
        let segment = &mut self.segments[index];
        if scrub.truncations != self.truncations || scrub.file_id != segment.file_id() {
            return Ok(None);
        }
        // An open index file may be one that was deleted.
        segment.close_files(&self.location);
        segment.rebuild_indexes(&self.location, &self.config, scrub.offsets.end)?;
        segment.seal(&self.location)?;
        segment.index_files(&self.location)?.iter().try_for_each(|it| it.sync())?;
        Ok(Some(scrub.path.clone()))
    }
}

impl SegmentScrub {
    /// Scans about `bytes_max` more bytes of the segment for corruption. Returns the number of
    /// bytes read.
    pub fn scan_more(&mut self, bytes_max: usize) -> Result<usize, StorageError> {
        if self.is_sealed && self.indexes.is_none() {
            self.indexes = Some(IndexVerifier::new(&self.path, self.offsets.start, self.size)?);
        }
        let mut read = 0;
        while read < bytes_max && !self.is_done {
            match self.batches.next()? {
                Some(ScanItem::Batch(at, header, batch)) => {
                    read += batch.len();
                    self.indexes.iter_mut().for_each(|it| it.verify_against_batch(at, &header));
                    if let Err(error) = self.epochs.check_batch_epoch(&header) {
                        let offsets = header.base_offset..header.next_offset();
                        self.record_corrupt_range(
                            at..at + batch.len() as u32,
                            offsets,
                            error.to_string(),
                        );
                    }
                }
                Some(ScanItem::Corrupt { bytes, offsets, error }) => {
                    read += bytes.len();
                    self.record_corrupt_range(bytes, offsets, error.to_string());
                }
                None => {
                    let missing = self.batches.remaining_offsets();
                    if self.is_contiguous && !missing.is_empty() {
                        let cause = missing_tail_error(missing.end).to_string();
                        self.record_corrupt_range(self.size..self.size, missing, cause);
                    }
                    self.is_done = true;
                }
            }
            self.is_done |= self.batches.remaining_offsets().start >= self.limit_offset
                || self.ranges.len() >= RANGES_MAX;
        }
        Ok(read)
    }

    /// Whether all batches are intact, and an index contradicts them. See [`Log::rebuild_indexes`].
    pub fn has_corrupt_index(&self) -> bool {
        self.ranges.is_empty()
            && self.is_done
            && self.limit_offset >= self.offsets.end
            && self.indexes.as_ref().is_some_and(IndexVerifier::needs_rebuild)
    }

    pub fn is_done(&self) -> bool {
        self.is_done
    }

    /// Returns the corrupt ranges that the scan found. The log may have changed since, so check
    /// each one with [`Log::is_corrupt_range_current`].
    pub fn into_corrupt_ranges(mut self) -> Vec<CorruptRange> {
        let unreadable = self.ranges.iter().filter(|it| it.is_unreadable);
        let unreadable = Arc::from_iter(unreadable.map(|it| it.bytes.clone()));
        self.ranges.iter_mut().for_each(|it| it.unreadable_in_segment = Arc::clone(&unreadable));
        self.ranges
    }

    fn record_corrupt_range(&mut self, bytes: Range<u32>, offsets: Range<i64>, cause: String) {
        let unreadable = self.batches.check_readable(bytes.clone()).err();
        self.ranges.push(CorruptRange {
            is_unreadable: unreadable.is_some(),
            unreadable_in_segment: Arc::default(),
            offsets,
            segment: self.offsets.start,
            bytes,
            file_id: self.file_id,
            truncations: self.truncations,
            path: self.path.clone(),
            cause: unreadable.map_or(cause, |error| error.source.to_string()),
        });
    }
}
