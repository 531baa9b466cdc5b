//! Persists how far a log was compacted and where it may have gaps, for replication and recovery.
//!
//! Each value is a small file in the partition directory, so it moves with the log. Apache Kafka
//! and older releases do not read these files.

use std::path::Path;

use crate::contiguity::{marker_path, parse_marker};
use crate::directory::Listing;
use crate::disk::{self, StorageError};
use crate::text_file;

const PURGED: &str = "janus-purged-offset";
const COMPACTED: &str = "janus-compacted-offset";
const COPIED_GAPS: &str = "janus-copied-gaps";

/// How far a log was compacted, and how far its tombstones were removed. Replicas compare these
/// offsets to decide whether one of them can safely copy records from another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompactionOffsets {
    /// The offset up to which the log is compacted. No record below it is aborted, or superseded by
    /// another one below it.
    pub compacted: i64,
    /// All tombstones and transaction markers that compaction has removed are below this offset.
    pub purged: i64,
}

impl CompactionOffsets {
    /// The worst-case offsets, for batches from a log whose compaction progress is unknown: any
    /// tombstone may have been removed. Such a batch can repair a corrupt batch only if it matches
    /// the remaining bytes of that batch.
    pub const UNKNOWN: Self = Self { compacted: 0, purged: i64::MAX };

    /// Reads the compaction offsets from the directory of a log that is not open.
    pub(crate) fn read(directory: &Path) -> Result<Self, StorageError> {
        let read = |name| text_file::read_offset(&directory.join(name));
        let (compacted, purged) = (read(COMPACTED)?.unwrap_or(Some(0)), read(PURGED)?);
        let offsets = compacted.zip(purged.unwrap_or(Some(0)));
        Ok(offsets.map_or(Self::UNKNOWN, |(compacted, purged)| Self { compacted, purged }))
    }

    /// Whether this log may have removed a tombstone or transaction marker, at or above `from`,
    /// that the `other` replica still needs because it has not compacted that far.
    pub(crate) fn has_purged_beyond(self, other: Self, from: i64) -> bool {
        from < self.purged && other.compacted.max(other.purged) < self.purged
    }
}

#[derive(Debug, Default)]
pub(crate) struct CompactionState {
    offsets: CompactionOffsets,
    /// The offset from which segments have no gaps: each one ends exactly where the next starts.
    /// Earlier segments may have been compacted by Kafka or an older release, which can leave such
    /// gaps.
    contiguous_from: Option<i64>,
    /// The offset up to which Kafka or an older release has compacted the log. `load` sets it, and
    /// `adopt_cleaner_checkpoint` consumes it.
    foreign_cleaned: Option<i64>,
    /// Whether the log has offset gaps that were replicated from a compacted replica. Independent
    /// of the current `cleanup.policy`.
    has_copied_gaps: bool,
    /// Whether the stored purged offset was corrupt, and is only an upper bound.
    is_purged_unknown: bool,
}

impl CompactionState {
    /// Loads a log's compaction state. Also returns the first dirty offset, which is derived from
    /// `checkpointed`, the log's entry in the cleaner checkpoint. The log has lost no tombstone at
    /// or above `purged_max`.
    pub(crate) fn load(
        directory: &Path,
        listing: &Listing,
        checkpointed: Option<i64>,
        purged_max: i64,
    ) -> Result<(Self, Option<i64>), StorageError> {
        let mut state = Self { has_copied_gaps: listing.has(COPIED_GAPS), ..Self::default() };
        if listing.has(COMPACTED) {
            // With 0, no repair could use a replica that has since removed tombstones.
            let (path, witness) = (directory.join(COMPACTED), checkpointed.unwrap_or(0));
            state.offsets.compacted = text_file::read_offset_or_reset(&path, witness)?.unwrap_or(0);
        }
        if listing.has(PURGED) {
            state.is_purged_unknown =
                text_file::read_offset(&directory.join(PURGED))? == Some(None);
            let safe = purged_max.max(state.offsets.compacted);
            let purged = text_file::read_offset_or_reset(&directory.join(PURGED), safe)?;
            state.offsets.purged = purged.unwrap_or(0);
        }
        let markers = listing.names().filter_map(parse_marker);
        let mut markers: Vec<i64> = markers.collect();
        markers.sort_unstable();
        state.contiguous_from = markers.pop();
        markers.into_iter().try_for_each(|it| disk::remove(&marker_path(directory, it)))?;

        let Some(checkpointed) = checkpointed.filter(|it| *it > state.offsets.compacted) else {
            return Ok((state, checkpointed));
        };
        // The cleaner checkpoint is ahead of the offset in `janus-compacted-offset`. If one of
        // Janus's own state files is missing, Kafka or an older release has compacted the log.
        // Otherwise a repair of corrupt batches has lowered the offset in that file.
        if state.contiguous_from.is_none() || !listing.has(COMPACTED) {
            state.foreign_cleaned = Some(checkpointed);
        }
        state.allow_gaps_below(directory, checkpointed)?;
        let cleaned_offset =
            if listing.has(COMPACTED) { state.offsets.compacted } else { checkpointed };
        Ok((state, Some(cleaned_offset)))
    }

    /// Accepts the cleaner checkpoint of a log that Kafka or an older release has compacted. Those
    /// programs do not record which tombstones and markers they removed, so assume that any below
    /// the checkpoint may be gone. The caller must first verify that the checkpoint is not stale.
    pub(crate) fn adopt_cleaner_checkpoint(
        &mut self,
        directory: &Path,
        cleaned_offset: i64,
        end_offset: i64,
    ) {
        self.offsets.compacted = self.offsets.compacted.max(cleaned_offset);
        let Some(foreign) = self.foreign_cleaned.take().filter(|it| *it <= end_offset) else {
            return;
        };
        let purged = self.offsets.purged.max(foreign);
        // Only warn if the write fails, because the log must open even on a full disk.
        if let Err(error) = self.set_purged(directory, purged) {
            tracing::warn!(%error, "failed to record how far tombstones were removed");
            self.offsets.purged = purged;
        }
    }

    pub(crate) fn offsets(&self) -> CompactionOffsets {
        self.offsets
    }

    /// Whether the purged offset must be derived from the batches. True at most once.
    pub(crate) fn take_purged_unknown(&mut self) -> bool {
        std::mem::take(&mut self.is_purged_unknown)
    }

    pub(crate) fn has_replicated_gaps(&self) -> bool {
        self.has_copied_gaps
    }

    /// Durably records that the log has offset gaps from another replica's compaction. Call it
    /// before appending a batch after such a gap.
    pub(crate) fn mark_replicated_gap(&mut self, directory: &Path) -> Result<(), StorageError> {
        if !self.has_copied_gaps {
            disk::write_non_atomically(&directory.join(COPIED_GAPS), &[])?;
            disk::sync_directory(directory)?;
            self.has_copied_gaps = true;
        }
        Ok(())
    }

    /// Whether the segment at `base_offset` is known to have ended exactly at the next segment's
    /// base offset, so that a gap there means lost records.
    pub(crate) fn is_contiguous(&self, base_offset: i64) -> bool {
        self.contiguous_from.is_some_and(|from| base_offset >= from)
    }

    /// Records that there are no offset gaps between the segments from `base_offset` on. Does
    /// nothing if `contiguous_from` is already set. Call it before rolling the segment at
    /// `base_offset`.
    pub(crate) fn mark_contiguous_from(
        &mut self,
        directory: &Path,
        base_offset: i64,
    ) -> Result<(), StorageError> {
        match self.contiguous_from {
            None => self.set_contiguous_from(directory, Some(base_offset)),
            Some(_) => Ok(()),
        }
    }

    /// Durably records that a segment that starts below `offset` may be followed by an offset gap,
    /// so that such a gap is not reported as lost records.
    pub(crate) fn allow_gaps_below(
        &mut self,
        directory: &Path,
        offset: i64,
    ) -> Result<(), StorageError> {
        if self.contiguous_from.is_none_or(|from| from >= offset) {
            return Ok(());
        }
        self.set_contiguous_from(directory, Some(offset))?;
        disk::sync_directory(directory)
    }

    /// Durably sets [`CompactionOffsets::purged`].
    pub(crate) fn set_purged(&mut self, directory: &Path, offset: i64) -> Result<(), StorageError> {
        if offset != self.offsets.purged {
            text_file::write_offset(&directory.join(PURGED), offset)?;
            self.offsets.purged = offset;
        }
        Ok(())
    }

    /// Durably stores the offset up to which this log is compacted. The value must survive a crash,
    /// because other replicas remove tombstones below it. If this log then appeared less compacted,
    /// their batches could no longer be used to repair it.
    pub(crate) fn set_compacted(
        &mut self,
        directory: &Path,
        offset: i64,
    ) -> Result<(), StorageError> {
        if offset != self.offsets.compacted {
            text_file::write_offset(&directory.join(COMPACTED), offset)?;
            self.offsets.compacted = offset;
        }
        Ok(())
    }

    /// Drops the compaction state for offsets from `end_offset` on, after a log truncation.
    pub(crate) fn truncate(
        &mut self,
        directory: &Path,
        active_base_offset: i64,
        end_offset: i64,
    ) -> Result<(), StorageError> {
        if self.contiguous_from > Some(active_base_offset) {
            self.set_contiguous_from(directory, None)?;
        }
        self.set_compacted(directory, self.offsets.compacted.min(end_offset))?;
        self.set_purged(directory, self.offsets.purged.min(end_offset))
    }

    fn set_contiguous_from(
        &mut self,
        directory: &Path,
        offset: Option<i64>,
    ) -> Result<(), StorageError> {
        if let Some(offset) = offset {
            disk::write_non_atomically(&marker_path(directory, offset), &[])?;
        }
        let before = std::mem::replace(&mut self.contiguous_from, offset);
        before.map_or(Ok(()), |before| disk::remove(&marker_path(directory, before)))
    }
}
