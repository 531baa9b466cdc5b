//! The start offset of each leader epoch (KIP-101, KIP-279). Replicas compare these entries to find
//! where their logs diverge.

use std::ops::Range;
use std::path::Path;

use records::{BatchError, BatchHeader};

use crate::checkpoint::CheckpointError;

/// The name of the leader epoch checkpoint file in a partition's directory.
pub(crate) const FILE_NAME: &str = "leader-epoch-checkpoint";

/// The size of a checkpoint file without epochs: two lines, the version `0` and the count `0`.
pub(crate) const EMPTY_FILE_BYTES: u64 = 4;

/// The leader epoch and end offset returned for an unknown epoch (Kafka's `UNDEFINED_EPOCH` and
/// `UNDEFINED_EPOCH_OFFSET`).
pub(crate) const UNDEFINED: (i32, i64) = (-1, -1);

/// The first offset of a leader epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEntry {
    pub epoch: i32,
    pub start_offset: i64,
}

/// The leader epoch cache of a log. Epochs and start offsets both strictly increase.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaderEpochCache {
    entries: Vec<EpochEntry>,
}

impl LeaderEpochCache {
    /// Parses the lines of the checkpoint file at `path`.
    pub(crate) fn parse(path: &Path, lines: &[Vec<String>]) -> Result<Self, CheckpointError> {
        let mut epochs = Self::default();
        for (index, fields) in lines.iter().enumerate() {
            let malformed = |expected| CheckpointError::malformed(path, index + 3, expected);
            let parsed = match fields.as_slice() {
                [epoch, offset] => epoch.parse().ok().zip(offset.parse().ok()),
                _ => None,
            };
            let (epoch, start_offset) = parsed.ok_or_else(|| malformed("two numbers"))?;
            // Kafka may keep an epoch without records, which starts where the next one does.
            if epochs.last().is_some_and(|it| epoch <= it.epoch || start_offset < it.start_offset) {
                return Err(malformed("higher numbers than in the line before"));
            }
            epochs.insert(EpochEntry { epoch, start_offset });
        }
        Ok(epochs)
    }

    pub(crate) fn entries(&self) -> &[EpochEntry] {
        &self.entries
    }

    pub(crate) fn last(&self) -> Option<EpochEntry> {
        self.entries.last().copied()
    }

    /// Adds an epoch and removes conflicting entries. Returns whether the cache changed.
    pub(crate) fn insert(&mut self, entry: EpochEntry) -> bool {
        let needed = entry.epoch >= 0
            && entry.start_offset >= 0
            && self.last().is_none_or(|last| {
                last.epoch != entry.epoch || entry.start_offset < last.start_offset
            });
        if needed {
            let kept = self.entries.iter().take_while(|known| {
                known.epoch < entry.epoch && known.start_offset < entry.start_offset
            });
            self.entries.truncate(kept.count());
            self.entries.push(entry);
        }
        needed
    }

    /// Adds a batch's leader epoch if it is higher than all cached epochs. Returns whether the
    /// cache changed.
    pub(crate) fn insert_if_newer(&mut self, entry: EpochEntry) -> bool {
        self.last().is_none_or(|last| last.epoch < entry.epoch) && self.insert(entry)
    }

    /// The largest known epoch that is not above the requested one, and where it ends.
    pub(crate) fn end_offset_for(&self, requested: i32, log_end_offset: i64) -> (i32, i64) {
        let Some(last) = self.last() else { return UNDEFINED };
        if requested < 0 {
            return UNDEFINED;
        }
        if requested == last.epoch {
            return (requested, log_end_offset);
        }
        let higher = self.entries.partition_point(|entry| entry.epoch <= requested);
        match (higher.checked_sub(1), self.entries.get(higher)) {
            (_, None) => UNDEFINED,
            // The requested epoch is older than every epoch in the log, so its records have been
            // deleted. Return the start of the first known epoch, from which the follower can
            // continue.
            (None, Some(first)) => (requested, first.start_offset),
            (Some(floor), Some(higher)) => (self.entries[floor].epoch, higher.start_offset),
        }
    }

    /// The epoch that an offset of the log belongs to.
    pub(crate) fn epoch_of(&self, offset: i64) -> Option<i32> {
        let after = self.entries.partition_point(|entry| entry.start_offset <= offset);
        Some(self.entries[after.checked_sub(1)?].epoch)
    }

    /// The entries that cover `offsets`.
    pub(crate) fn covering(&self, offsets: Range<i64>) -> Self {
        let end = self.entries.partition_point(|it| it.start_offset < offsets.end);
        let after = self.entries[..end].partition_point(|it| it.start_offset <= offsets.start);
        Self { entries: self.entries[after.saturating_sub(1)..end].to_vec() }
    }

    /// Checks a batch's leader epoch, which its CRC does not cover. A batch that predates leader
    /// epochs has -1.
    pub(crate) fn check_batch_epoch(&self, header: &BatchHeader) -> Result<(), BatchError> {
        let epoch = header.partition_leader_epoch;
        // The cache starts at the log start offset, which may be inside the batch.
        match self.epoch_of(header.base_offset).or_else(|| self.epoch_of(header.last_offset())) {
            Some(cached) if epoch != -1 && epoch != cached => Err(BatchError::Corrupt(format!(
                "leader epoch {epoch}, but {FILE_NAME} has {cached}"
            ))),
            _ => Ok(()),
        }
    }

    /// Drops the epochs that begin at or after the log's new end.
    pub(crate) fn truncate_end(&mut self, end_offset: i64) -> bool {
        let kept = self.entries.partition_point(|entry| entry.start_offset < end_offset);
        let changed = kept < self.entries.len();
        self.entries.truncate(kept);
        changed
    }

    /// Drops the epochs that end before the new log start offset, and moves the start of the epoch
    /// that contains this offset up to it.
    pub(crate) fn truncate_start(&mut self, start_offset: i64) -> bool {
        let after = self.entries.partition_point(|entry| entry.start_offset <= start_offset);
        let Some(containing) = after.checked_sub(1) else { return false };
        let changed = containing > 0 || self.entries[containing].start_offset != start_offset;
        self.entries.drain(..containing);
        self.entries[0].start_offset = start_offset;
        changed
    }

    pub(crate) fn clear(&mut self) -> bool {
        self.entries.clear();
        true
    }
}
