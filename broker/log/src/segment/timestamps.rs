//! The timestamps of a segment.
//!
//! The time index has no checksum, and retention deletes by it. So an entry counts only if the
//! batch that it names has that timestamp.

use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;

use records::{BatchError, NO_TIMESTAMP};

use super::{LogLocation, MaxTimestamp, ScanError, ScanItem, Segment, or_without_index};
use crate::config::LogConfig;
use crate::disk::StorageError;
use crate::index::TimeEntry;

/// What the batches say about an entry of the time index.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TimeEntryValidity {
    Confirmed,
    Refuted,
    /// The entry's batch is corrupt.
    Unknown,
}

/// The largest timestamp that a scan has found.
enum ScannedMax {
    Verified(MaxTimestamp),
    WithoutCorruptBatches(MaxTimestamp),
}

impl Segment {
    /// An offset below which all records have timestamps less than `timestamp`.
    pub(crate) fn search_start_for_timestamp(
        &self,
        location: &LogLocation,
        timestamp: i64,
    ) -> Result<i64, StorageError> {
        let file = || self.time_index_file(location);
        let lookup = self.time_index.plan_floor_lookup(timestamp.saturating_sub(1), file);
        let entry = or_without_index(lookup.and_then(|it| it.execute()), None)?;
        Ok(
            match entry
                .map(|it| self.with_absolute_offset(it))
                .filter(|it| it.timestamp < timestamp)
            {
                Some(entry)
                    if self.verify_time_entry(location, entry)? == TimeEntryValidity::Confirmed =>
                {
                    entry.offset
                }
                _ => self.base_offset,
            },
        )
    }

    /// The time from which retention counts: the largest timestamp, or that of the last append if
    /// the records have none.
    pub(crate) fn newest_ms(&self, location: &LogLocation) -> Result<i64, StorageError> {
        Ok(self.max_timestamp(location)?.map_or(self.appended_ms, |max| max.timestamp))
    }

    /// The largest timestamp in the segment, or `None` if no record has one.
    pub(crate) fn max_timestamp(
        &self,
        location: &LogLocation,
    ) -> Result<Option<MaxTimestamp>, StorageError> {
        let max = match self.max_timestamp.get() {
            Some(known) => Some(*known),
            None if self.size == 0 => None,
            None => {
                let indexed = self.last_time_entry(location)?;
                match self.scan_for_max_timestamp(location, indexed) {
                    Ok(ScannedMax::Verified(max)) => Some(*self.max_timestamp.get_or_init(|| max)),
                    // A corrupt batch may have the indexed timestamp. Ask again after its repair.
                    Ok(ScannedMax::WithoutCorruptBatches(max)) => {
                        indexed.filter(|it| it.timestamp > max.timestamp).or(Some(max))
                    }
                    Err(error) if error.is_out_of_resources() => return Err(error),
                    // A segment whose file cannot be opened must still expire.
                    Err(_) => indexed,
                }
            }
        };
        Ok(max.filter(|it| it.timestamp > NO_TIMESTAMP))
    }

    /// The offset at which the batches end, if that is below `end_offset` and the missing ones may
    /// have reached `timestamp`. Call [`Self::max_timestamp`] first.
    pub(crate) fn missing_tail_with(
        &self,
        location: &LogLocation,
        end_offset: i64,
        timestamp: i64,
    ) -> Result<Option<i64>, StorageError> {
        let scanned = i64::from(self.scanned_offsets.load(Relaxed));
        let found = (self.size == 0 || scanned > 0).then_some(self.base_offset + scanned);
        let Some(found) = found.filter(|it| *it < end_offset) else { return Ok(None) };
        let is_older = |it: MaxTimestamp| it.offset >= found && it.timestamp < timestamp;
        Ok((!self.last_time_entry(location)?.is_some_and(is_older)).then_some(found))
    }

    /// Reads the batches from the last index entry on, because later entries may be lost. Those
    /// are few unless timestamps go backwards. Reads all batches if the entry is wrong.
    fn scan_for_max_timestamp(
        &self,
        location: &LogLocation,
        indexed: Option<MaxTimestamp>,
    ) -> Result<ScannedMax, StorageError> {
        let check = indexed.map(|it| self.verify_time_entry(location, it)).transpose()?;
        let none = MaxTimestamp { timestamp: NO_TIMESTAMP, offset: self.base_offset };
        let mut max =
            indexed.filter(|_| check == Some(TimeEntryValidity::Confirmed)).unwrap_or(none);
        let mut batches = self.integrity_scanner_from(location, max.offset, i64::MAX)?;
        let (mut is_intact, mut end_offset) = (true, self.base_offset);
        while let Some(found) = batches.next()? {
            let ScanItem::Batch(_, header, _) = found else {
                is_intact = false;
                continue;
            };
            end_offset = header.next_offset();
            if header.max_timestamp > max.timestamp {
                max =
                    MaxTimestamp { timestamp: header.max_timestamp, offset: header.last_offset() };
            }
        }
        Ok(if is_intact {
            self.scanned_offsets
                .store(u32::try_from(end_offset - self.base_offset).unwrap_or(0), Relaxed);
            ScannedMax::Verified(max)
        } else {
            ScannedMax::WithoutCorruptBatches(max)
        })
    }

    fn verify_time_entry(
        &self,
        location: &LogLocation,
        entry: MaxTimestamp,
    ) -> Result<TimeEntryValidity, StorageError> {
        let mut scan = self.scan_from_offset(location, entry.offset)?;
        let mut check = || {
            while let Some((at, header)) = scan.next_header()? {
                if header.last_offset() < entry.offset {
                    continue;
                }
                if header.base_offset <= entry.offset && header.max_timestamp == entry.timestamp {
                    return Ok(TimeEntryValidity::Confirmed);
                }
                if header.check_crc(&scan.batch(at, &header)?).is_err() {
                    return Ok(TimeEntryValidity::Unknown);
                }
                break;
            }
            Ok(TimeEntryValidity::Refuted)
        };
        match check() {
            Ok(check) => Ok(check),
            Err(ScanError::Corrupt { .. }) => Ok(TimeEntryValidity::Unknown),
            Err(ScanError::Storage(error)) => Err(error),
        }
    }

    fn last_time_entry(
        &self,
        location: &LogLocation,
    ) -> Result<Option<MaxTimestamp>, StorageError> {
        let last = or_without_index(self.time_index.last(|| self.time_index_file(location)), None)?;
        Ok(last.map(|it| self.with_absolute_offset(it)))
    }

    fn with_absolute_offset(&self, entry: TimeEntry) -> MaxTimestamp {
        let offset = self.base_offset + i64::from(entry.relative_offset);
        MaxTimestamp { timestamp: entry.timestamp, offset }
    }

    /// Loads the largest and first timestamps of the active segment from the time index and the
    /// first batch. Fails if the batches refute the index.
    pub(super) fn load_timestamps(&mut self, location: &LogLocation) -> Result<(), ScanError> {
        if let Some(entry) = self.last_time_entry(location)? {
            if self.verify_time_entry(location, entry)? == TimeEntryValidity::Refuted {
                let error = BatchError::Corrupt("no batch matches the last entry".into());
                let position = self.time_index.bytes() as u64;
                let path = self.path(location, "timeindex");
                return Err(ScanError::Corrupt { path, position, error });
            }
            self.last_indexed_timestamp = entry.timestamp;
            self.max_timestamp = entry.into();
        }
        let first = self.scan(location, 0)?.peek()?;
        self.first_timestamp = first.map(|(_, header)| header.max_timestamp);
        Ok(())
    }

    /// Prepares the segment for appends after its records from `end_offset` on were truncated.
    /// Returns the log end offset, which is lower if compaction has left a gap there.
    pub(crate) fn resume_after_truncation(
        &mut self,
        location: &LogLocation,
        config: &LogConfig,
        end_offset: i64,
    ) -> Result<i64, StorageError> {
        let end = end_offset - self.base_offset;
        let keep = |entry: &TimeEntry| i64::from(entry.relative_offset) < end;
        self.time_index.truncate(&*self.time_index_file(location)?, keep)?;
        self.last_indexed_timestamp = i64::MIN;
        (self.max_timestamp, *self.scanned_offsets.get_mut()) = (OnceLock::new(), 0);
        self.bytes_since_entry = 0;
        let indexed = match self.load_timestamps(location) {
            // The interval prevents new index entries, so this only updates the timestamps.
            Ok(()) => self.index_intact_batches(location, end_offset..end_offset, u32::MAX),
            Err(ScanError::Corrupt { .. }) => self.rebuild_indexes(location, config, end_offset),
            Err(ScanError::Storage(error)) => Err(error),
        };
        Ok(indexed?.end_offset)
    }
}
