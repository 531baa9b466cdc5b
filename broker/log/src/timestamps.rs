//! Finds offsets by timestamp (ListOffsets), using the time index and then decoding a batch.

use std::cmp::Reverse;
use std::ops::Range;

use bytes::Bytes;
use records::{BatchError, BatchHeader, NO_TIMESTAMP, Record, RecordIter};

use crate::log::Log;
use crate::read::ReadError;
use crate::segment::{MaxTimestamp, Scanner, Segment};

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
    AtOrAfter(Vec<Scanner>, i64),
    /// Searches for the first record with the largest timestamp. Holds a scanner for each candidate
    /// segment, with that segment's largest timestamp.
    Largest(Vec<(Scanner, i64)>),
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
            if end <= self.log_start_offset || max.is_none_or(|max| max.timestamp < timestamp) {
                continue;
            }
            let from = segment
                .search_start_for_timestamp(&self.location, timestamp)?
                .max(self.log_start_offset);
            scans.push(segment.scan_from_offset(&self.location, from)?);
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
    ) -> Result<Scanner, ReadError> {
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
        Ok(segment.scan_from_offset(&self.location, from.max(self.log_start_offset))?)
    }

    fn new_timestamp_search(&self, target: SearchTarget, limit_offset: i64) -> TimestampSearch {
        let offsets = self.log_start_offset..limit_offset.min(self.log_end_offset);
        let inflated_bytes_max = self.config.stored_decompressed_bytes_max();
        TimestampSearch { target, scope: SearchScope { offsets, inflated_bytes_max } }
    }
}

impl TimestampSearch {
    /// Reads batch headers, and the records of the few batches that can hold the result.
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
        scans: Vec<Scanner>,
        timestamp: i64,
    ) -> Result<Option<TimestampOffset>, ReadError> {
        let mut found = None;
        for mut scan in scans {
            while found.is_none()
                && let Some((at, header)) = self.next_header(&mut scan)?
            {
                if header.max_timestamp >= timestamp {
                    self.for_each_record_in_range(&mut scan, at, &header, |record| {
                        found = found.or((record.timestamp >= timestamp).then_some(record));
                    })?;
                }
            }
        }
        Ok(found)
    }

    fn find_max_timestamp(
        &self,
        scans: Vec<(Scanner, i64)>,
    ) -> Result<Option<TimestampOffset>, ReadError> {
        let rank = |record: TimestampOffset| (record.timestamp, Reverse(record.offset));
        let mut found = None;
        let mut consider = |record: TimestampOffset| {
            if record.timestamp > NO_TIMESTAMP && Some(rank(record)) > found.map(rank) {
                found = Some(record);
            }
        };
        for (mut scan, segment_max) in scans {
            let mut best: Option<(u32, BatchHeader)> = None;
            while let Some((at, header)) = self.next_header(&mut scan)? {
                if header.base_offset < self.offsets.start
                    || header.next_offset() > self.offsets.end
                {
                    // This batch is only partly within the searched offsets, so check each record:
                    // the header's maximum timestamp may belong to an excluded one.
                    self.for_each_record_in_range(&mut scan, at, &header, &mut consider)?;
                } else if best.is_none_or(|(_, best)| header.max_timestamp > best.max_timestamp) {
                    best = Some((at, header));
                    if header.max_timestamp >= segment_max {
                        break;
                    }
                }
            }
            if let Some((at, header)) = best {
                self.for_each_record_in_range(&mut scan, at, &header, &mut consider)?;
            }
        }
        Ok(found)
    }

    /// Returns the next non-empty batch that overlaps the searched offsets.
    fn next_header(&self, scan: &mut Scanner) -> Result<Option<(u32, BatchHeader)>, ReadError> {
        let unreadable = |error| ReadError::from_scan(error, self.offsets.start);
        while let Some((at, header)) = scan.next_header().map_err(unreadable)? {
            if header.base_offset >= self.offsets.end {
                break;
            }
            // A corrupt timestamp would make the search skip the batch.
            if header.last_offset() >= self.offsets.start {
                read_verified(scan, at, &header)?;
            }
            if header.last_offset() >= self.offsets.start && header.records_count > 0 {
                return Ok(Some((at, header)));
            }
        }
        Ok(None)
    }

    /// Calls `visit` for each record of a batch that is in range.
    fn for_each_record_in_range(
        &self,
        scan: &mut Scanner,
        at: u32,
        header: &BatchHeader,
        mut visit: impl FnMut(TimestampOffset),
    ) -> Result<(), ReadError> {
        let batch = read_verified(scan, at, header)?;
        let corrupt = |error| corrupt_batch_error(scan, at, header, error);
        let leader_epoch = header.partition_leader_epoch;
        for record in RecordIter::new(&batch, self.inflated_bytes_max).map_err(corrupt)? {
            let Record { timestamp, offset, .. } = record.map_err(corrupt)?;
            if self.offsets.contains(&offset) {
                visit(TimestampOffset { timestamp, offset, leader_epoch });
            }
        }
        Ok(())
    }
}

/// The bytes of the batch at `at`, if its CRC is valid.
fn read_verified(scan: &mut Scanner, at: u32, header: &BatchHeader) -> Result<Bytes, ReadError> {
    let batch =
        scan.batch(at, header).map_err(|it| ReadError::from_scan(it, header.base_offset))?;
    header.check_crc(&batch).map_err(|error| corrupt_batch_error(scan, at, header, error))?;
    Ok(batch)
}

fn corrupt_batch_error(
    scan: &Scanner,
    at: u32,
    header: &BatchHeader,
    error: BatchError,
) -> ReadError {
    let (path, offset) = (scan.path().to_owned(), header.base_offset);
    ReadError::Corrupt { path, position: at.into(), offset, error }
}
