//! Scans a segment for corrupt batches, missing records and wrong entries in its three indexes,
//! without the partition's lock.
//!
//! The scan bypasses the page cache, so that it checks the data on disk and does not evict pages
//! that consumers need.

use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mutants::{Mutant, RecoveryPath};

use crate::abort_index::AbortIndex;
use crate::directory::parse_file_offset;
use crate::disk::{DiskFile, StorageError};
use crate::epochs::LeaderEpochCache;
use crate::log::{Log, LogError};
use crate::producers::ProducerStates;
use crate::segment::{
    AbortVerifier, IndexVerifier, IntegrityScanner, ScanItem, missing_tail_error,
};
use crate::shared::FileId;

/// The maximum number of corrupt ranges that one scan reports. The next scan finds the rest once
/// these are repaired.
const RANGES_MAX: usize = 1_000;

/// What a corrupt range has in place of its batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Damage {
    Corrupt,
    /// The disk fails to return some of the bytes.
    Unreadable,
    /// The file cannot be opened, so the range is the whole segment.
    Unopenable,
}

/// A part of a segment whose records are unreadable or missing.
#[derive(Clone, Debug)]
pub struct CorruptRange {
    /// The affected offsets: those between the intact batches before and after the range.
    pub offsets: Range<i64>,
    /// The base offset of the segment that contains the range.
    pub segment: i64,
    pub(crate) bytes: Range<u32>,
    pub(crate) damage: Damage,
    /// The bytes of all unreadable ranges that the same scan has found, in order.
    pub(crate) unreadable_in_segment: Arc<[Range<u32>]>,
    pub(crate) file_id: FileId,
    truncations: u32,
    path: PathBuf,
    cause: String,
}

impl CorruptRange {
    /// Whether the segment's file could not be opened. The cause may pass, and is cheap to check.
    pub fn is_unopenable(&self) -> bool {
        self.damage == Damage::Unopenable
    }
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
    /// `None` if the file cannot be opened.
    batches: Option<IntegrityScanner>,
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
    abort_index: Option<Arc<AbortIndex>>,
    has_unverified_aborts: bool,
    /// Set by the first step.
    aborts: Option<AbortVerifier>,
    is_done: bool,
}

impl Log {
    /// Prepares a corruption scan of the segment that contains `offset`, or of the first segment if
    /// the log starts after `offset`. The scan ends at `limit_offset`. Returns `None` if there is
    /// nothing to scan below that limit.
    pub fn plan_scrub(
        &mut self,
        offset: i64,
        limit_offset: i64,
    ) -> Result<Option<SegmentScrub>, StorageError> {
        let index = self.segment_index(offset.max(self.log_start_offset));
        if offset.max(self.log_start_offset) >= limit_offset.min(self.log_end_offset) {
            if self.log_start_offset == self.log_end_offset {
                // No read can use the index of deleted records.
                self.segments[index].mark_aborts_verified();
            }
            return Ok(None);
        }
        self.verify_leader_epochs()?;
        let segment = &self.segments[index];
        let (offsets, path) = (self.segment_offsets(index), segment.log_path(&self.location));
        let opened = DiskFile::open_uncached(&path)
            .and_then(|it| IntegrityScanner::new(Arc::new(it), segment.size, offsets.clone()));
        let (batches, open_error) = match opened {
            Err(error) if error.is_unreadable_file() => (None, Some(error)),
            opened => (Some(opened?.allowing_gaps(self.may_have_gaps())), None),
        };
        let mut scrub = SegmentScrub {
            batches,
            offsets,
            epochs: LeaderEpochCache::clone(&self.epochs),
            size: segment.size,
            is_contiguous: self.must_end_at_next_segment(index),
            limit_offset,
            file_id: segment.file_id(),
            truncations: self.truncations.count(),
            path,
            ranges: Vec::new(),
            is_sealed: index + 1 < self.segments.len(),
            indexes: None,
            abort_index: segment.aborts.clone(),
            has_unverified_aborts: segment.has_unverified_aborts(),
            aborts: None,
            is_done: open_error.is_some(),
        };
        if let Some(error) = open_error {
            let cause = format!("cannot open the file: {}", error.source);
            scrub.add_range(0..segment.size, scrub.offsets.clone(), Damage::Unopenable, cause);
        }
        Ok(Some(scrub))
    }

    /// The base offset of the segment to which one of this log's files belongs.
    pub fn segment_of_file(path: &Path) -> Option<i64> {
        parse_file_offset(path.file_name()?.to_str()?, path.extension()?.to_str()?)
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
        range.truncations == self.truncations.count()
            && self.segments[index].file_id() == range.file_id
            && self.segment_end_offset(index) > self.log_start_offset
    }

    /// Rebuilds the indexes that contradict the batches which `scrub` has scanned, unless their
    /// segment has changed since. Returns the files of those indexes.
    pub fn rebuild_indexes(&mut self, scrub: &SegmentScrub) -> Result<Vec<PathBuf>, LogError> {
        let index = self.segment_index(scrub.offsets.start);
        let segment = &mut self.segments[index];
        let mut rebuilt = Vec::new();
        let is_current =
            scrub.truncations == self.truncations.count() && scrub.file_id == segment.file_id();
        if !is_current || !scrub.is_done || scrub.limit_offset < scrub.offsets.end {
            return Ok(rebuilt);
        }
        // Corrupt batches cannot refute an index.
        let is_intact = scrub.ranges.is_empty();
        if is_intact && scrub.indexes.as_ref().is_some_and(IndexVerifier::needs_rebuild) {
            segment.remove_index_files(&self.location)?;
            segment.rebuild_indexes(&self.location, &self.config, scrub.offsets.end)?;
            segment.seal(&self.location)?;
            segment.index_files(&self.location)?.iter().try_for_each(|it| it.sync())?;
            rebuilt.extend(["index", "timeindex"].map(|it| scrub.path.with_extension(it)));
        }
        if is_intact && scrub.aborts.as_ref().is_some_and(AbortVerifier::needs_rebuild) {
            segment.aborts_are_lost = true;
            let result = self.rebuild_abort_indexes();
            self.segments[index].aborts_are_lost = false;
            result?;
            rebuilt.push(scrub.path.with_extension("txnindex"));
        }
        if scrub.has_unverified_aborts || !rebuilt.is_empty() {
            self.segments[index].mark_aborts_verified();
            self.write_abort_checksums();
        }
        if !rebuilt.is_empty() {
            mutants::mark_reached(RecoveryPath::IndexRebuilt);
        }
        Ok(rebuilt)
    }
}

impl SegmentScrub {
    /// Scans about `bytes_max` more bytes of the segment for corruption. Returns the number of
    /// bytes read.
    pub fn scan_more(&mut self, bytes_max: usize) -> Result<usize, StorageError> {
        if self.aborts.is_none() && !self.is_done {
            self.read_indexes()?;
        }
        let mut read = 0;
        while read < bytes_max && !self.is_done {
            let Some(batches) = &mut self.batches else { break };
            let (item, remaining) = (batches.next()?, batches.remaining_offsets());
            match item {
                Some(ScanItem::Batch(at, header, batch)) => {
                    read += batch.len();
                    self.indexes.iter_mut().for_each(|it| it.verify_against_batch(at, &header));
                    self.aborts.iter_mut().for_each(|it| it.verify_against_batch(&header, &batch));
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
                    let missing = remaining.clone();
                    if self.is_contiguous && !missing.is_empty() {
                        let cause = missing_tail_error(missing.end).to_string();
                        self.record_corrupt_range(self.size..self.size, missing, cause);
                    }
                    self.is_done = true;
                }
            }
            self.is_done |= remaining.start >= self.limit_offset || self.ranges.len() >= RANGES_MAX;
        }
        Ok(read)
    }

    fn read_indexes(&mut self) -> Result<(), StorageError> {
        let base_offset = self.offsets.start;
        if self.is_sealed {
            self.indexes = Some(IndexVerifier::new(&self.path, base_offset, self.size)?);
        }
        // After a compaction, the snapshot may contradict a correct index. So use it only once.
        let snapshot = match self.path.parent().filter(|_| self.has_unverified_aborts) {
            Some(directory) => ProducerStates::read_snapshot(directory, base_offset)?,
            None => None,
        };
        let (index, snapshot) = (self.abort_index.take(), snapshot.map(|it| (base_offset, it)));
        self.aborts = Some(AbortVerifier::new(&self.path, index, snapshot)?);
        Ok(())
    }

    /// Whether the scan checks a transaction index without a checksum, for which reads may wait.
    pub fn is_first_check_of_aborts(&self) -> bool {
        self.has_unverified_aborts
    }

    /// Whether the segment's file could not be opened.
    pub fn is_unopenable(&self) -> bool {
        self.batches.is_none()
    }

    pub fn is_done(&self) -> bool {
        self.is_done
    }

    /// Returns the corrupt ranges that the scan found. The log may have changed since, so check
    /// each one with [`Log::is_corrupt_range_current`].
    pub fn into_corrupt_ranges(mut self) -> Vec<CorruptRange> {
        let unreadable = self.ranges.iter().filter(|it| it.damage == Damage::Unreadable);
        let unreadable = Arc::from_iter(unreadable.map(|it| it.bytes.clone()));
        self.ranges.iter_mut().for_each(|it| it.unreadable_in_segment = Arc::clone(&unreadable));
        self.ranges
    }

    fn record_corrupt_range(&mut self, bytes: Range<u32>, offsets: Range<i64>, cause: String) {
        match self.batches.as_ref().and_then(|it| it.check_readable(bytes.clone()).err()) {
            Some(_) if mutants::active(Mutant::SkipUnreadableBlock) => {}
            Some(error) => {
                self.add_range(bytes, offsets, Damage::Unreadable, error.source.to_string());
            }
            None => self.add_range(bytes, offsets, Damage::Corrupt, cause),
        }
    }

    fn add_range(&mut self, bytes: Range<u32>, offsets: Range<i64>, damage: Damage, cause: String) {
        self.ranges.push(CorruptRange {
            damage,
            unreadable_in_segment: Arc::default(),
            offsets,
            segment: self.offsets.start,
            bytes,
            file_id: self.file_id,
            truncations: self.truncations,
            path: self.path.clone(),
            cause,
        });
    }
}
