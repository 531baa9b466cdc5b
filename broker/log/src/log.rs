//! The log of one partition: its parts, its offsets and the invariants between them.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mutants::Mutant;
use records::BatchError;
use uuid::Uuid;

use crate::abort_checksums::TxnIndexChecksums;
use crate::checkpoint::CheckpointError;
use crate::compaction_state::{CompactionOffsets, CompactionState};
use crate::config::LogConfig;
use crate::directory;
use crate::disk::{self, StorageError};
use crate::parts::{
    AppendTimes, CheckpointBounds, CorruptionMarker, EpochCheckpoint, FlushState, OrderedDeletion,
    PendingUnlinks, TierMarker, Truncations,
};
use crate::producers::{ProducerState, ProducerStates};
use crate::segment::{LogLocation, ScanError, Segment};
use crate::shared::segment_path;
use crate::tail::TailCache;
use crate::verification::Verifications;

/// One partition's log, created by [`Log::open`].
#[derive(Debug)]
pub struct Log {
    pub(crate) location: LogLocation,
    pub(crate) config: LogConfig,
    pub(crate) topic_id: Option<Uuid>,
    /// The log's segments, sorted by base offset. Never empty; the last is the active segment.
    pub(crate) segments: Vec<Segment>,
    pub(crate) log_start_offset: i64,
    pub(crate) log_end_offset: i64,
    pub(crate) ordered_deletion: OrderedDeletion,
    pub(crate) tier: TierMarker,
    pub(crate) flush: FlushState,
    pub(crate) checkpoints: CheckpointBounds,
    /// The offset up to which the log has been compacted, or `None` if it never was.
    pub(crate) cleaned_offset: Option<i64>,
    pub(crate) compaction: CompactionState,
    pub(crate) corruption: CorruptionMarker,
    pub(crate) epochs: EpochCheckpoint,
    pub(crate) producers: ProducerStates,
    /// Whether a failed truncation may have left the producer state and the transaction index
    /// inconsistent with the log.
    pub(crate) producers_are_stale: bool,
    pub(crate) verifications: Verifications,
    /// Offset of the newest producer snapshot; -1: there is none.
    pub(crate) snapshot_offset: i64,
    /// The checksums of the transaction indexes, as stored in their checksum file.
    pub(crate) abort_checksums: TxnIndexChecksums,
    pub(crate) tail: Arc<TailCache>,
    pub(crate) times: AppendTimes,
    pub(crate) truncations: Truncations,
    pub(crate) unlinks: PendingUnlinks,
}

/// A truncation point: the start of a batch in a segment file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TruncationPoint {
    pub(crate) segment: usize,
    pub(crate) position: u32,
    pub(crate) offset: i64,
}

/// Why a log cannot be opened or changed.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// The log directory is offline. `KAFKA_STORAGE_ERROR`.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// A checkpoint file is malformed.
    #[error(transparent)]
    Checkpoint(CheckpointError),
    /// Flushed data is corrupt, and must be replicated from another replica.
    #[error("{} at byte {position}: {error}", path.display())]
    Corrupt { path: PathBuf, position: u64, error: BatchError },
    /// Flushed records are missing, and must be replicated from another replica.
    #[error(
        "{} ends at offset {log_end_offset}, below its recovery point {recovery_point}; if the replica stays offline, \
         restart this broker to replicate it from the leader",
        directory.display()
    )]
    Short { directory: PathBuf, log_end_offset: i64, recovery_point: i64 },
    /// The oldest segments are gone, although neither retention nor DeleteRecords removed them.
    #[error("{} lacks the segments with offsets [{from}, {to})", directory.display())]
    MissingSegments { directory: PathBuf, from: i64, to: i64 },
    /// The directory belongs to another topic of the same name. `INCONSISTENT_TOPIC_ID`.
    #[error("{} belongs to topic id {found}, not {expected}", directory.display())]
    InconsistentTopicId { directory: PathBuf, found: Uuid, expected: Uuid },
    /// The directory was written by another program or a newer version.
    #[error("{}: {what}", path.display())]
    Unreadable { path: PathBuf, what: String },
}

impl From<ScanError> for LogError {
    fn from(error: ScanError) -> Self {
        match error {
            ScanError::Storage(error) => Self::Storage(error),
            ScanError::Corrupt { path, position, error } => Self::Corrupt { path, position, error },
        }
    }
}

impl From<CheckpointError> for LogError {
    fn from(error: CheckpointError) -> Self {
        match error {
            CheckpointError::Storage(error) => Self::Storage(error),
            malformed => Self::Checkpoint(malformed),
        }
    }
}

/// A relation between the parts of a log that does not hold.
#[derive(Debug, thiserror::Error)]
#[error("{}: {what}", directory.display())]
pub struct BrokenInvariant {
    directory: PathBuf,
    what: &'static str,
}

impl Log {
    /// Checks the relations that hold between any two operations, unless the log has failed. Does
    /// no I/O.
    pub fn check_invariants(&self) -> Result<(), BrokenInvariant> {
        if self.has_failed() || self.producers_are_stale {
            return Ok(());
        }
        let (start, end) = (self.log_start_offset, self.log_end_offset);
        let aborts_are_inside = |(index, segment): (usize, &Segment)| {
            !segment.has_abort_from(self.segment_end_offset(index))
        };
        let relations = [
            (
                self.segments.is_sorted_by(|a, b| a.base_offset < b.base_offset),
                "the segments are not in offset order",
            ),
            (self.active_base_offset() <= end, "the active segment starts after the log end"),
            (start <= end, "the log start offset is above the log end offset"),
            (self.segments[0].base_offset <= start, "the log starts before its first segment"),
            (self.ordered_start_offset() <= start, "an ordered deletion is not applied"),
            (self.cleaned_offset <= Some(end), "the log is cleaned beyond its end"),
            (self.snapshot_offset <= end, "the producer snapshot is above the log end offset"),
            (self.epochs.last().is_none_or(|it| it.start_offset <= end), "an epoch starts late"),
            (
                self.segments.iter().enumerate().all(aborts_are_inside),
                "a transaction index has a marker beyond its segment",
            ),
            (
                self.producers.unstable.first_open_offset() < Some(end),
                "an open transaction starts beyond the log end",
            ),
        ];
        let broken = relations.into_iter().find(|(holds, _)| !holds);
        broken
            .map_or(Ok(()), |(_, what)| Err(what))
            .and_then(|()| self.flush.check_invariants(end))
            .and_then(|()| self.checkpoints.check_invariants(end))
            .map_err(|what| BrokenInvariant { directory: self.location.directory.clone(), what })
    }

    /// Offset of the first record that this log can return. The partition starts earlier if it has a
    /// tier.
    pub fn local_start_offset(&self) -> i64 {
        self.log_start_offset
    }

    /// The offset that the next appended record will get.
    pub fn log_end_offset(&self) -> i64 {
        self.log_end_offset
    }

    /// The offset up to which the log has been compacted, or `None` if it never was.
    pub fn cleaned_offset(&self) -> Option<i64> {
        self.cleaned_offset
    }

    /// The first corrupt offset that a rebuild of the producer state has skipped. That state is
    /// incomplete until [`Self::rebuild_state_after_repair`] clears this.
    pub fn first_corrupt_offset(&self) -> Option<i64> {
        self.corruption.first_offset()
    }

    pub fn compaction_offsets(&self) -> CompactionOffsets {
        self.compaction.offsets()
    }

    /// Durably stores `offset` as the upper bound on the tombstones and transaction markers that
    /// compaction has removed. A follower calls this before it appends records from a leader that
    /// has removed some.
    pub fn set_tombstone_purge_offset(&mut self, offset: i64) -> Result<(), StorageError> {
        self.compaction.set_purged(&self.location.directory, offset)
    }

    /// Conservatively records every offset that is missing from `record_set` as a tombstone or
    /// marker removed by the leader's cleaner. A follower calls this before appending, if its
    /// leader does not report how far it has removed tombstones.
    pub fn raise_purged_offset_past_gaps(&mut self, record_set: &[u8]) -> Result<(), StorageError> {
        let (mut next_offset, mut purged) = (self.log_end_offset, self.compaction_offsets().purged);
        for (_, header) in records::batches(record_set).map_while(Result::ok) {
            if i64::from(header.records_count) < header.next_offset() - header.base_offset {
                purged = purged.max(header.next_offset());
            } else if header.base_offset > next_offset {
                purged = purged.max(header.base_offset);
            }
            next_offset = header.next_offset();
        }
        self.set_tombstone_purge_offset(purged)
    }

    /// Whether compaction may have removed offsets between the batches.
    pub fn may_have_gaps(&self) -> bool {
        self.config.compact
            || self.compaction.has_replicated_gaps()
            || self.cleaned_offset.is_some()
            || self.compaction.offsets() != CompactionOffsets::default()
    }

    /// The index of the segment that contains `offset`, or 0 if `offset` precedes all segments.
    pub(crate) fn segment_index(&self, offset: i64) -> usize {
        self.segments.partition_point(|it| it.base_offset <= offset).saturating_sub(1)
    }

    /// The offsets that the segment at `index` may hold.
    pub(crate) fn segment_offsets(&self, index: usize) -> Range<i64> {
        self.segments[index].base_offset..self.segment_end_offset(index)
    }

    pub(crate) fn segment_end_offset(&self, index: usize) -> i64 {
        self.segments.get(index + 1).map_or(self.log_end_offset, |next| next.base_offset)
    }

    /// Whether the segment at `index` is sealed and must end exactly where the next segment starts.
    pub(crate) fn must_end_at_next_segment(&self, index: usize) -> bool {
        index + 1 < self.segments.len()
            && self.compaction.is_contiguous(self.segments[index].base_offset)
            && !(self.may_have_gaps() && mutants::active(Mutant::TrustCompactedGap))
    }

    /// Bytes of all segments, indexes excluded.
    pub fn size_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| u64::from(segment.size)).sum()
    }

    /// The disk space that an append of `bytes` may need. If it rolls the active segment, it also
    /// writes a producer snapshot.
    pub fn space_for_append(&self, bytes: usize) -> u64 {
        (bytes + self.producers.snapshot_bytes_max()) as u64
    }

    /// How many segments the log has, the active one included.
    pub fn segment_count(&self) -> usize {
        self.segments.len()
    }

    pub fn directory(&self) -> &Path {
        &self.location.directory
    }

    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Replaces the configuration, which takes effect with the next append or retention check.
    pub fn update_config(&mut self, config: LogConfig) {
        self.config = config;
    }

    /// The topic id in `partition.metadata`; `None` until [`Self::assign_topic_id`].
    pub fn topic_id(&self) -> Option<Uuid> {
        self.topic_id
    }

    /// Writes the topic id to `partition.metadata`. Fails if the log has a different topic id.
    pub fn assign_topic_id(&mut self, topic_id: Uuid) -> Result<(), LogError> {
        match self.topic_id {
            Some(found) if found == topic_id => Ok(()),
            Some(found) => Err(LogError::InconsistentTopicId {
                directory: self.location.directory.clone(),
                found,
                expected: topic_id,
            }),
            None => {
                directory::write_topic_id(&self.location.directory, topic_id)?;
                self.topic_id = Some(topic_id);
                Ok(())
            }
        }
    }

    /// The state of each idempotent producer, by producer id (DescribeProducers).
    pub fn producers(&self) -> impl Iterator<Item = (i64, &ProducerState)> {
        self.producers.iter()
    }

    pub fn producer(&self, id: i64) -> Option<&ProducerState> {
        self.producers.get(id)
    }

    /// Expires producers that have not written for `producer_id_expiration_ms`.
    pub fn expire_producers(&mut self, now_ms: i64) {
        self.producers.expire(now_ms, self.config.producer_id_expiration_ms);
        self.verifications.expire(now_ms);
    }

    pub(crate) fn write_abort_checksums(&mut self) {
        let (directory, has_transactions) =
            (&self.location.directory, self.has_transactional_producer());
        self.abort_checksums.write_if_changed(directory, &self.segments, has_transactions);
    }

    /// Writes a producer snapshot at `offset`. This is the last write of a full flush or a segment
    /// roll, so everything below `offset` is on disk or complete in the page cache.
    pub(crate) fn write_producer_snapshot(&mut self, offset: i64) -> Result<(), StorageError> {
        if self.producers_are_stale {
            return Ok(());
        }
        self.write_abort_checksums();
        self.producers.write_snapshot(&self.location.directory, offset)?;
        let before = std::mem::replace(&mut self.snapshot_offset, offset);
        let is_base = self.segments.binary_search_by_key(&before, |it| it.base_offset).is_ok();
        match before < 0 || before == offset || is_base {
            true => Ok(()),
            false => disk::remove(&segment_path(&self.location.directory, before, "snapshot")),
        }
    }

    /// Base offset of the active segment.
    pub fn active_base_offset(&self) -> i64 {
        self.active_segment().base_offset
    }

    /// Fails if appends would go to a file that another program has deleted or replaced.
    pub fn check_active_file_not_replaced(&self) -> Result<(), StorageError> {
        self.active_segment().check_file_not_replaced(&self.location)
    }

    pub(crate) fn active_segment(&self) -> &Segment {
        self.segments.last().expect("a log has an active segment")
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.segments.iter().for_each(|segment| segment.close_files(&self.location));
        self.tail.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_log_is_small() {
        // Count only the structs. A log also has small heap allocations, such as its directory path
        // and its segment list.
        let bytes = size_of::<Log>() + size_of::<Segment>() + size_of::<TailCache>();
        assert!(bytes < 1024, "{bytes} bytes");
    }
}
