//! Finds offsets by timestamp (ListOffsets), using the time index and then decoding a batch.

use std::cmp::Reverse;
use std::ops::Range;

use bytes::Bytes;
use records::{BatchError, BatchHeader, NO_TIMESTAMP, Record, RecordIter};

use crate::log::Log;
use crate::read::ReadError;
use crate::segment::{IntegrityScanner, MaxTimestamp, ScanItem, Segment, missing_tail_error};

/// The maximum number of segments that a lookup by timestamp scans. A second segment is needed if
/// DeleteRecords has removed the matching records of the first.
const SEGMENTS_MAX: usize = 2;

/// A record found by its timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampOffset {
    pub timestamp: i64,
    pub offset: i64,
    pub leader_epoch: i32,
}

/// A lookup of an offset by timestamp, planned under the partition's lock and executed without it.
#[derive(Debug)]
pub struct TimestampSearch {
    target: SearchTarget,
    scope: SearchScope,
}

#[derive(Debug)]
enum SearchTarget {
    /// Searches for the first record with this timestamp or a later one.
    AtOrAfter(Vec<IntegrityScanner>, i64),
    /// Searches for the first record with the largest timestamp. Holds a scanner for each candidate
    /// segment, with that segment's largest timestamp.
    Largest(Vec<(IntegrityScanner, i64)>),
}

/// The limits of a lookup by timestamp: the offsets to search, and the maximum decompressed batch
/// size.
#[derive(Debug)]
struct SearchScope {
    offsets: Range<i64>,
    inflated_bytes_max: usize,
}

impl Log {
    /// Plans the search for the first record whose timestamp is `timestamp` or later, before
    /// `limit_offset`.
    pub fn plan_timestamp_search(
        &self,
        timestamp: i64,
        limit_offset: i64,
    ) -> Result<TimestampSearch, ReadError> {
        let mut scans = Vec::new();
        for (index, segment) in self.segments.iter().enumerate() {
            let end = self.segments.get(index + 1).map_or(self.log_end_offset, |it| it.base_offset);
            let max = segment.max_timestamp(&self.location)?;
            if end <= self.log_start_offset {
                continue;
            }
            if max.is_none_or(|max| max.timestamp < timestamp) {
                if scans.is_empty()
                    && self.must_end_at_next_segment(index)
                    && let Some(offset) =
                        segment.missing_tail_with(&self.location, end, timestamp)?
                {
                    let (path, position) = (segment.log_path(&self.location), segment.size.into());
                    let error = missing_tail_error(end);
                    return Err(ReadError::Corrupt { path, position, offset, error });
                }
                continue;
            }
            let from = segment
                .search_start_for_timestamp(&self.location, timestamp)?
                .max(self.log_start_offset);
            scans.push(segment.integrity_scanner_from(&self.location, from, end)?);
            if scans.len() == SEGMENTS_MAX {
                break;
            }
        }
        Ok(self.new_timestamp_search(SearchTarget::AtOrAfter(scans, timestamp), limit_offset))
    }

    /// Plans the search for the first record with the largest timestamp from the log start offset
    /// up to `limit_offset`.
    pub fn plan_max_timestamp_search(
        &self,
        limit_offset: i64,
    ) -> Result<TimestampSearch, ReadError> {
        let mut scans = Vec::new();
        // The segment with the largest timestamp so far. Only segments whose largest timestamp is
        // known to belong to a record within the searched offsets are considered.
        let mut best: Option<(&Segment, MaxTimestamp)> = None;
        for (index, segment) in self.segments.iter().enumerate() {
            let end = self.segments.get(index + 1).map_or(self.log_end_offset, |it| it.base_offset);
            if end <= self.log_start_offset || segment.base_offset >= limit_offset {
                continue;
            }
            let Some(max) = segment.max_timestamp(&self.location)? else { continue };
            if segment.base_offset < self.log_start_offset || max.offset >= limit_offset {
                scans.push((
                    self.scanner_for_max_timestamp(segment, max, limit_offset)?,
                    max.timestamp,
                ));
            } else if best.is_none_or(|(_, best)| max.timestamp > best.timestamp) {
                best = Some((segment, max));
            }
        }
        if let Some((segment, max)) = best {
            scans
                .push((self.scanner_for_max_timestamp(segment, max, limit_offset)?, max.timestamp));
        }
        Ok(self.new_timestamp_search(SearchTarget::Largest(scans), limit_offset))
    }

    /// Returns a scanner for finding the segment's largest timestamp below `limit_offset`. The scan
    /// starts at a time index entry before that offset, because earlier batches have smaller
    /// timestamps. If DeleteRecords may have removed that entry's record, the scan starts at the
    /// log start offset instead.
    fn scanner_for_max_timestamp(
        &self,
        segment: &Segment,
        max: MaxTimestamp,
        limit_offset: i64,
    ) -> Result<IntegrityScanner, ReadError> {
        let mut from = segment.base_offset;
        // The time index cannot be searched by offset, so look up exponentially earlier timestamps
        // until an entry is below `limit_offset`.
        for exponent in 0..63 {
            let before = segment.search_start_for_timestamp(
                &self.location,
                max.timestamp.saturating_sub((1 << exponent) - 1),
            )?;
            if before < limit_offset {
                from = before;
                break;
            }
        }
        let end_offset = self.segment_end_offset(self.segment_index(segment.base_offset));
        let from = from.max(self.log_start_offset);
        Ok(segment.integrity_scanner_from(&self.location, from, end_offset)?)
    }

    fn new_timestamp_search(&self, target: SearchTarget, limit_offset: i64) -> TimestampSearch {
        let offsets = self.log_start_offset..limit_offset.min(self.log_end_offset);
        let inflated_bytes_max = self.config.stored_decompressed_bytes_max();
        TimestampSearch { target, scope: SearchScope { offsets, inflated_bytes_max } }
    }
}

impl TimestampSearch {
    /// Decodes only the few batches that can hold the result.
    pub fn execute(self) -> Result<Option<TimestampOffset>, ReadError> {
        match self.target {
            SearchTarget::AtOrAfter(scans, timestamp) => {
                self.scope.find_at_or_after(scans, timestamp)
            }
            SearchTarget::Largest(scans) => self.scope.find_max_timestamp(scans),
        }
    }
}

impl SearchScope {
    fn find_at_or_after(
        &self,
        scans: Vec<IntegrityScanner>,
        timestamp: i64,
    ) -> Result<Option<TimestampOffset>, ReadError> {
        let mut found = None;
        for mut scan in scans {
            while found.is_none()
                && let Some((at, header, batch)) = self.next_batch(&mut scan)?
            {
                if header.max_timestamp >= timestamp {
                    self.for_each_record_in_range(&scan, at, &header, &batch, |record| {
                        found = found.or((record.timestamp >= timestamp).then_some(record));
                    })?;
                }
            }
        }
        Ok(found)
    }

    fn find_max_timestamp(
        &self,
        scans: Vec<(IntegrityScanner, i64)>,
    ) -> Result<Option<TimestampOffset>, ReadError> {
        let rank = |record: TimestampOffset| (record.timestamp, Reverse(record.offset));
        let mut found = None;
        let mut consider = |record: TimestampOffset| {
            if record.timestamp > NO_TIMESTAMP && Some(rank(record)) > found.map(rank) {
                found = Some(record);
            }
        };
        for (mut scan, segment_max) in scans {
            let mut best: Option<(u32, BatchHeader, Bytes)> = None;
            while let Some((at, header, batch)) = self.next_batch(&mut scan)? {
                if header.base_offset < self.offsets.start
                    || header.next_offset() > self.offsets.end
                {
                    // This batch is only partly within the searched offsets, so check each record:
                    // the header's maximum timestamp may belong to an excluded one.
                    self.for_each_record_in_range(&scan, at, &header, &batch, &mut consider)?;
                } else if best.as_ref().is_none_or(|it| header.max_timestamp > it.1.max_timestamp) {
                    best = Some((at, header, batch));
                    if header.max_timestamp >= segment_max {
                        break;
                    }
                }
            }
            if let Some((at, header, batch)) = best {
                self.for_each_record_in_range(&scan, at, &header, &batch, &mut consider)?;
            }
        }
        Ok(found)
    }

    /// Returns the next non-empty batch that overlaps the searched offsets.
    fn next_batch(
        &self,
        scan: &mut IntegrityScanner,
    ) -> Result<Option<(u32, BatchHeader, Bytes)>, ReadError> {
        while let Some(item) = scan.next()? {
            match item {
                ScanItem::Batch(_, header, _) if header.base_offset >= self.offsets.end => break,
                ScanItem::Batch(at, header, batch) => {
                    if header.last_offset() >= self.offsets.start && header.records_count > 0 {
                        return Ok(Some((at, header, batch)));
                    }
                }
                ScanItem::Corrupt { offsets, .. } if offsets.start >= self.offsets.end => break,
                ScanItem::Corrupt { offsets, .. } if offsets.end <= self.offsets.start => {}
                // The corrupt batches may hold the result.
                ScanItem::Corrupt { bytes, offsets, error } => {
                    return Err(corruption_error(scan, bytes.start, offsets.start, error));
                }
            }
        }
        Ok(None)
    }

    /// Calls `visit` for each record of a batch that is in range.
    fn for_each_record_in_range(
        &self,
        scan: &IntegrityScanner,
        at: u32,
        header: &BatchHeader,
        batch: &Bytes,
        mut visit: impl FnMut(TimestampOffset),
    ) -> Result<(), ReadError> {
        let corrupt = |error| corruption_error(scan, at, header.base_offset, error);
        let leader_epoch = header.partition_leader_epoch;
        for record in RecordIter::new(batch, self.inflated_bytes_max).map_err(corrupt)? {
            let Record { timestamp, offset, .. } = record.map_err(corrupt)?;
            if self.offsets.contains(&offset) {
                visit(TimestampOffset { timestamp, offset, leader_epoch });
            }
        }
        Ok(())
    }
}

fn corruption_error(scan: &IntegrityScanner, at: u32, offset: i64, error: BatchError) -> ReadError {
    ReadError::Corrupt { path: scan.path().to_owned(), position: at.into(), offset, error }
}
