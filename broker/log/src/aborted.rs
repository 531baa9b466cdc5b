//! Finds the aborted transactions that overlap a range of offsets.
//!
//! An aborted transaction is indexed in the segment that holds its marker, which may be many
//! segments after its records. The lookup and the read of those records are prepared in one step
//! under the partition's lock, so that a compaction cannot complete between them.

use std::ops::Range;
use std::sync::Arc;

use mutants::Mutant;

use crate::abort_index::{AbortIndex, AbortedTransaction};
use crate::disk::{DeferredFileHandle, DiskFile, StorageError};
use crate::log::Log;
use crate::read::{PlannedRead, ReadError};

/// A transaction is assumed to end within this many bytes of the log, unless an index says
/// otherwise. It bounds the segments that are verified for one read.
const TRANSACTION_BYTES_MAX: u64 = 1 << 30;

/// A snapshot of the transaction indexes that are relevant to a range of offsets.
#[derive(Debug, Default)]
pub struct AbortLookup {
    indexes: Vec<(Arc<AbortIndex>, Option<DeferredFileHandle>)>,
    /// The transactions of records that are not in the log.
    known: Vec<AbortedTransaction>,
}

impl AbortLookup {
    /// A lookup that finds exactly these transactions.
    pub fn of(known: Vec<AbortedTransaction>) -> Self {
        Self { indexes: Vec::new(), known }
    }

    /// Whether there is no transaction index to search, so [`Self::execute`] finds nothing.
    pub fn is_empty(&self) -> bool {
        self.indexes.is_empty() && self.known.is_empty()
    }

    /// Whether [`Self::execute`] may block to read a transaction index file.
    pub fn reads_disk(&self) -> bool {
        self.indexes.iter().any(|(_, file)| file.is_some())
    }

    /// Returns the aborted transactions that overlap `offsets`, ordered by marker offset. `offsets`
    /// must be within the range for which this lookup was planned.
    pub fn execute(&self, offsets: Range<i64>) -> Result<Vec<AbortedTransaction>, StorageError> {
        let mut found = self.known.clone();
        for (index, file) in &self.indexes {
            if let Some(file) = file.as_ref().filter(|_| index.needs_file(&offsets)) {
                let missing =
                    || StorageError::new("open", file.path(), std::io::ErrorKind::NotFound.into());
                index.find_in_file(&*file.open()?.ok_or_else(missing)?, &offsets, &mut found)?;
            }
            found.extend(index.find_in_memory(&offsets));
        }
        Ok(found)
    }
}

impl Log {
    /// The segments that a scan must verify before a `read_committed` read at `offset`, because
    /// their transaction indexes have no checksum.
    pub fn segments_with_unverified_aborts(&self, offset: i64) -> impl Iterator<Item = i64> {
        let first = self.segment_index(offset);
        let read = offset..self.segment_end_offset((first + 1).min(self.segments.len() - 1));
        let mut bytes_before = 0;
        self.segments[first..].iter().filter_map(move |segment| {
            let is_near =
                bytes_before <= TRANSACTION_BYTES_MAX + u64::from(self.segments[first].size);
            bytes_before += u64::from(segment.size);
            let overlaps = |index: &Arc<AbortIndex>| {
                index.needs_file(&read) || index.find_in_memory(&read).next().is_some()
            };
            let is_needed = || is_near || segment.aborts.as_ref().is_some_and(overlaps);
            (segment.has_unverified_aborts() && is_needed()).then_some(segment.base_offset)
        })
    }

    /// The first segment whose transaction index a scan must verify before the log is cleaned.
    pub fn first_segment_with_unverified_aborts(&self) -> Option<i64> {
        let segments = &self.segments[self.segment_index(self.log_start_offset)..];
        segments.iter().find(|it| it.has_unverified_aborts()).map(|it| it.base_offset)
    }

    /// Prepares the lookup of the aborted transactions that overlap `read`, which starts at offset
    /// `from`. The lookup can then run without the partition's lock.
    pub fn plan_abort_lookup(
        &self,
        from: i64,
        read: &PlannedRead,
    ) -> Result<AbortLookup, StorageError> {
        let end_offset = match read {
            PlannedRead::Tail(chunks)
                if chunks.is_empty() || mutants::active(Mutant::NoAbortsOnTailReads) =>
            {
                return Ok(AbortLookup::default());
            }
            PlannedRead::Tail(_) => self.log_end_offset,
            PlannedRead::Cold(cold) => cold.end_offset_max(),
        };
        self.plan_abort_lookup_for_range(from..end_offset, |_, file| DeferredFileHandle::Open(file))
    }

    /// Returns the aborted transactions in an offset range. It may read from disk, so do not call
    /// it under a contended lock.
    pub fn aborted_transactions(
        &self,
        offsets: Range<i64>,
    ) -> Result<Vec<AbortedTransaction>, ReadError> {
        Ok(self
            .plan_abort_lookup_for_range(offsets.clone(), DeferredFileHandle::new)?
            .execute(offsets)?)
    }

    pub(crate) fn plan_abort_lookup_for_range(
        &self,
        offsets: Range<i64>,
        keep: fn(usize, Arc<DiskFile>) -> DeferredFileHandle,
    ) -> Result<AbortLookup, StorageError> {
        let first = self.segments.partition_point(|it| it.base_offset <= offsets.start);
        let mut indexes = Vec::new();
        for segment in &self.segments[first.saturating_sub(1)..] {
            let Some(index) = &segment.aborts else { continue };
            if index.needs_file(&offsets) {
                let file = keep(indexes.len(), segment.txn_index_file(&self.location)?);
                indexes.push((index.clone(), Some(file)));
            } else if index.find_in_memory(&offsets).next().is_some() {
                indexes.push((index.clone(), None));
            }
        }
        Ok(AbortLookup { indexes, known: Vec::new() })
    }
}
