//! Starts scans of a segment, and derives its indexes and its end from them.

use std::ops::Range;
use std::sync::OnceLock;

use records::BatchError;

use super::scanner::Scanner;
use super::{IntegrityScanner, LogLocation, ScanError, ScanItem, Segment, warn_of_corrupt_index};
use crate::config::LogConfig;
use crate::disk::StorageError;
use crate::index::TimeEntry;

/// The result of indexing a segment's batches.
pub(crate) struct IndexedBatches {
    /// The offset after the last batch, or the end of the segment's offsets if it ends with corrupt
    /// bytes.
    pub(crate) end_offset: i64,
    pub(crate) has_markers: bool,
}

impl Segment {
    /// A file position at or before the batch that contains `offset`, according to the offset
    /// index.
    fn position_before(&self, location: &LogLocation, offset: i64) -> Result<u32, StorageError> {
        let entry = self.plan_offset_lookup(location, offset)?.execute()?;
        Ok(entry.map(|entry| entry.position).filter(|position| *position < self.size).unwrap_or(0))
    }

    /// The position of the first batch that ends at or after `offset`, or the segment's size.
    pub(crate) fn position_of(
        &self,
        location: &LogLocation,
        offset: i64,
    ) -> Result<u32, StorageError> {
        let mut batches = self.integrity_scanner_from(location, offset, i64::MAX)?;
        while let Some(item) = batches.next()? {
            match item {
                ScanItem::Batch(at, header, _) if header.last_offset() >= offset => return Ok(at),
                ScanItem::Corrupt { bytes, offsets, .. } if offsets.end > offset => {
                    return Ok(bytes.start);
                }
                _ => {}
            }
        }
        Ok(self.size)
    }

    /// Prepares a loaded segment for appends by scanning from the last index entry to the end.
    /// Returns the offset after the last batch, which the caller must confirm.
    pub(crate) fn prepare_for_appends(&mut self, location: &LogLocation) -> Result<i64, ScanError> {
        self.load_timestamps(location)?;
        let position = self.position_before(location, i64::MAX)?;
        let mut next_offset = self.base_offset;
        let mut scan = self.scan(location, position)?;
        while let Some((at, header)) = scan.next_header()? {
            if header.base_offset < next_offset || !self.can_index_offset(header.last_offset()) {
                let error = BatchError::Corrupt(format!("base offset {}", header.base_offset));
                let path = scan.path().to_owned();
                return Err(ScanError::Corrupt { path, position: at.into(), error });
            }
            next_offset = header.next_offset();
            // Update only the timestamps, in case the time index has lost its last entries. An
            // index interval of `u32::MAX` prevents new index entries.
            if header.check_crc(&scan.batch(at, &header)?).is_ok() {
                self.index_batch(&header, at, u32::MAX);
            }
        }
        Ok(next_offset)
    }

    /// Prepares the segment for a recovery scan from `offset`, below which its records and index
    /// entries are known to be on disk. Returns the file position at which to start the scan, or
    /// `None` if the files do not match `offset`.
    pub(crate) fn prepare_recovery_scan(
        &mut self,
        location: &LogLocation,
        offset: i64,
    ) -> Result<Option<u32>, StorageError> {
        let mut scan = self.scan(location, self.position_before(location, offset - 1)?)?;
        let (mut end_offset, mut newest) = (self.base_offset, records::NO_TIMESTAMP);
        while end_offset < offset {
            match scan.next_header() {
                Ok(Some((_, header))) if header.base_offset >= end_offset => {
                    end_offset = header.next_offset();
                    newest = newest.max(header.max_timestamp);
                }
                Ok(_) | Err(ScanError::Corrupt { .. }) => return Ok(None),
                Err(ScanError::Storage(error)) => return Err(error),
            }
        }
        if end_offset > offset {
            return Ok(None);
        }
        let position = scan.position();
        self.offset_index
            .truncate(&*self.index_file(location)?, |entry| entry.position < position)?;
        let end = offset - self.base_offset;
        let keep = |entry: &TimeEntry| i64::from(entry.relative_offset) < end;
        self.time_index.truncate(&*self.time_index_file(location)?, keep)?;
        match self.load_timestamps(location) {
            // A time index that has lost its last entry lacks the largest timestamp.
            Ok(()) if newest > self.last_indexed_timestamp.max(records::NO_TIMESTAMP) => Ok(None),
            Ok(()) => Ok(Some(position)),
            Err(ScanError::Corrupt { .. }) => Ok(None),
            Err(ScanError::Storage(error)) => Err(error),
        }
    }

    /// Scans the segment from `position`, which must be the start of a batch.
    pub(super) fn scan(
        &self,
        location: &LogLocation,
        position: u32,
    ) -> Result<Scanner, StorageError> {
        Ok(Scanner::new(self.log_file(location)?, position, self.size))
    }

    /// Scans the segment from a batch at or before the one that contains `offset`. If the index is
    /// corrupt, the scan starts at the beginning of the segment.
    pub(super) fn scan_from_offset(
        &self,
        location: &LogLocation,
        offset: i64,
    ) -> Result<Scanner, StorageError> {
        let mut scan = self.scan(location, self.position_before(location, offset)?)?;
        let is_valid = match scan.peek() {
            Ok(first) => first.is_some_and(|(_, header)| header.base_offset <= offset),
            Err(ScanError::Storage(error)) => return Err(error),
            Err(ScanError::Corrupt { .. }) => false,
        };
        if !is_valid && scan.position() > 0 {
            warn_of_corrupt_index(scan.path());
            scan = self.scan(location, 0)?;
        }
        Ok(scan)
    }

    /// Verifies the batches from one at or before that with `offset`. The segment's offsets end at
    /// or before `end_offset`.
    pub(crate) fn integrity_scanner_from(
        &self,
        location: &LogLocation,
        offset: i64,
        end_offset: i64,
    ) -> Result<IntegrityScanner, StorageError> {
        let position = match offset <= self.base_offset {
            true => 0,
            false => self.scan_from_offset(location, offset)?.position(),
        };
        self.integrity_scanner_at(location, position, self.base_offset..end_offset)
    }

    /// Verifies the batches from the one at `position`, which must lie within `offsets`.
    pub(crate) fn integrity_scanner_at(
        &self,
        location: &LogLocation,
        position: u32,
        offsets: Range<i64>,
    ) -> Result<IntegrityScanner, StorageError> {
        // An index cannot hold a higher offset.
        let offsets = offsets.start..offsets.end.min(self.base_offset + (1 << 31));
        let batches = IntegrityScanner::new(self.log_file(location)?, self.size, offsets)?;
        Ok(batches.starting_at(position))
    }

    /// Indexes the intact batches from the start of `offsets` on.
    pub(crate) fn index_intact_batches(
        &mut self,
        location: &LogLocation,
        offsets: Range<i64>,
        interval_bytes: u32,
    ) -> Result<IndexedBatches, StorageError> {
        let mut batches = self.integrity_scanner_from(location, offsets.start, offsets.end)?;
        let (mut follows_corruption, mut has_markers) = (false, false);
        while let Some(found) = batches.next()? {
            let ScanItem::Batch(position, header, _) = found else {
                follows_corruption = true;
                continue;
            };
            if std::mem::take(&mut follows_corruption) {
                self.index_after_corruption(&header, position);
            }
            self.index_batch(&header, position, interval_bytes);
            has_markers |= header.is_control();
        }
        Ok(IndexedBatches { end_offset: batches.remaining_offsets().start, has_markers })
    }

    /// Replaces the offset and time indexes with those of the intact batches.
    pub(crate) fn rebuild_indexes(
        &mut self,
        location: &LogLocation,
        config: &LogConfig,
        end_offset: i64,
    ) -> Result<IndexedBatches, StorageError> {
        self.reset_indexes(location)?;
        let offsets = self.base_offset..end_offset;
        self.index_intact_batches(location, offsets, config.index_interval_bytes).inspect_err(
            |_| {
                self.max_timestamp = OnceLock::new();
            },
        )
    }
}
