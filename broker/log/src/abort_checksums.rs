//! Checksums of the transaction indexes (`.txnindex`), because Kafka's index format has none. A
//! wrong or missing index entry would expose aborted records to consumers.
//!
//! The checksum file is never synced. It may be outdated after a power loss or after running an
//! older release. That is harmless, because a mismatch only causes the index to be rebuilt from the
//! batches. An index without a checksum is compared with them before it is first used.
//! In a log with transactions, so is the absence of an index, unless this file confirms it.

use std::path::Path;

use crate::directory::Listing;
use crate::disk::{self, StorageError};
use crate::segment::{LogLocation, Segment};

/// The checksum file. It has one line, a [`Checksum`], per segment with aborted transactions.
const FILE_NAME: &str = "janus-txnindex-checksums";
/// Starts an optional line with [`TxnIndexChecksums::complete_from`], which older releases skip.
const COMPLETE_FROM: &str = "complete-from ";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Checksum {
    base_offset: i64,
    /// The checksum covers the transaction index entries whose abort markers are below this offset.
    end_offset: i64,
    value: u32,
}

impl Checksum {
    fn of_segment(segment: &Segment) -> Option<Self> {
        let index = segment.aborts.as_ref().filter(|it| it.end_offset() > 0)?;
        if segment.has_unverified_aborts() {
            return None;
        }
        Some(Self {
            base_offset: segment.base_offset,
            end_offset: index.end_offset(),
            value: index.checksum(),
        })
    }

    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split(' ');
        Some(Self {
            base_offset: fields.next()?.parse().ok()?,
            end_offset: fields.next()?.parse().ok()?,
            value: fields.next()?.parse().ok()?,
        })
    }

    fn to_line(self) -> String {
        format!("{} {} {}\n", self.base_offset, self.end_offset, self.value)
    }

    fn position_in(&self, segments: &[Segment]) -> Option<usize> {
        segments.binary_search_by_key(&self.base_offset, |it| it.base_offset).ok()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TxnIndexChecksums {
    checksums: Vec<Checksum>,
    /// From this base offset on, a segment that has neither an index nor a checksum has no aborted
    /// transactions. 0 if the file has checksums and does not say.
    complete_from: Option<i64>,
}

impl TxnIndexChecksums {
    pub(crate) fn read(directory: &Path, listing: &Listing) -> Result<Self, StorageError> {
        if !listing.has(FILE_NAME) {
            return Ok(Self::default());
        }
        let bytes = disk::read_small_masked(&directory.join(FILE_NAME))?.unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let checksums = Vec::from_iter(text.lines().filter_map(Checksum::parse));
        let stated = text.lines().find_map(|it| it.strip_prefix(COMPLETE_FROM)?.parse().ok());
        Ok(Self { complete_from: stated.or(checksums.first().map(|_| 0)), checksums })
    }

    /// Marks the segments whose transaction index may have been lost without a trace.
    /// `has_transactions` tells whether the producer state has seen any.
    pub(crate) fn distrust_absent_indexes(
        &self,
        listing: &Listing,
        segments: &mut [Segment],
        has_transactions: bool,
    ) {
        let is_evidence = |name: &str| name == FILE_NAME || name.ends_with(".txnindex");
        if has_transactions || listing.names().any(is_evidence) {
            let complete_from = self.complete_from.unwrap_or(i64::MAX);
            let uncovered = segments.iter_mut().take_while(|it| it.base_offset < complete_from);
            uncovered.for_each(Segment::distrust_absent_aborts);
        }
    }

    /// Marks each transaction index for a rebuild if it does not match its stored checksum.
    pub(crate) fn invalidate_mismatched_indexes(
        &self,
        location: &LogLocation,
        segments: &mut [Segment],
    ) -> Result<(), StorageError> {
        for expected in &self.checksums {
            let Some(position) = expected.position_in(segments) else { continue };
            let segment = &mut segments[position];
            let found = match &segment.aborts {
                Some(index) if index.end_offset() > expected.end_offset => Some(
                    index
                        .entries_below(&*segment.txn_index_file(location)?, expected.end_offset)?
                        .checksum(),
                ),
                index => index.as_ref().map(|it| it.checksum()),
            };
            if found != Some(expected.value) {
                let path = segment.log_path(location).with_extension("txnindex");
                tracing::warn!("{} does not match its checksum; rebuilding it", path.display());
                segment.aborts = None;
                segment.invalidate_txn_index(location)?;
            }
            segment.trust_aborts_below(expected.end_offset);
        }
        Ok(())
    }

    /// The base offsets of the segments that had aborted transactions and no longer exist.
    pub(crate) fn missing_segments(&self, segments: &[Segment]) -> impl Iterator<Item = i64> {
        self.checksums
            .iter()
            .filter(|it| it.position_in(segments).is_none())
            .map(|it| it.base_offset)
    }

    /// Rewrites the checksum file if a transaction index has changed. After an error, the next call
    /// tries again.
    pub(crate) fn write_if_changed(
        &mut self,
        directory: &Path,
        segments: &[Segment],
        has_transactions: bool,
    ) {
        let checksums = Vec::from_iter(segments.iter().filter_map(Checksum::of_segment));
        let last_unverified = segments.iter().rfind(|it| it.may_lack_aborts());
        let is_needed = has_transactions
            || self.complete_from.is_some()
            || !checksums.is_empty()
            || last_unverified.is_some();
        let complete_from = is_needed.then(|| last_unverified.map_or(0, |it| it.base_offset + 1));
        let current = Self { checksums, complete_from };
        if current != *self {
            let mut text: String = current.checksums.iter().map(|it| it.to_line()).collect();
            if let Some(offset) = complete_from.filter(|it| *it > 0 || text.is_empty()) {
                text += &format!("{COMPLETE_FROM}{offset}\n");
            }
            match disk::write_atomically_unsynced(&directory.join(FILE_NAME), text.as_bytes()) {
                Ok(()) => *self = current,
                Err(error) => {
                    tracing::warn!(%error, "failed to write the transaction index checksums")
                }
            }
        }
    }
}
