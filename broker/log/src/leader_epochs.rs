//! Answers questions about a log's leader epochs, and verifies them against its batches.
//!
//! A corrupt file is rebuilt from the batches. In a file without a checksum, the last entry is
//! compared with the batches when the log is opened, and the others when one is first needed.

use std::ops::ControlFlow;

use mutants::{Mutant, RecoveryPath};
use records::BatchHeader;

use crate::disk::StorageError;
use crate::epochs::{EpochEntry, FILE_NAME, LeaderEpochCache};
use crate::log::Log;
use crate::segment::{ScanError, ScanItem};

impl Log {
    /// The latest leader epoch in the leader epoch cache; `None` if the cache is empty.
    pub fn last_epoch(&self) -> Option<i32> {
        self.epochs.last().map(|entry| entry.epoch)
    }

    /// The start offset of each leader epoch. See [`Self::verify_leader_epochs`].
    pub fn leader_epochs(&self) -> &[EpochEntry] {
        self.epochs.entries()
    }

    /// The leader epoch of the record at `offset`. See [`Self::verify_leader_epochs`].
    pub fn epoch_of(&self, offset: i64) -> Option<i32> {
        self.epochs.epoch_of(offset)
    }

    /// Begins a leader epoch. A new leader calls it with its log end offset.
    pub fn assign_leader_epoch(&mut self, epoch: i32, start_offset: i64) {
        if mutants::active(Mutant::ForgetProducers) {
            self.producers.clear();
        }
        // Leave the write of the leader epoch checkpoint to the next flush. Until then, recovery
        // reads the epochs from the batches.
        self.epochs.update(|it| it.insert(EpochEntry { epoch, start_offset }));
    }

    /// The largest leader epoch not above `requested_epoch` and its end offset, as returned by
    /// OffsetForLeaderEpoch (KIP-101, KIP-279). Returns `(-1, -1)` if the epoch is unknown.
    pub fn end_offset_for_epoch(
        &mut self,
        requested_epoch: i32,
    ) -> Result<(i32, i64), StorageError> {
        if !self.epochs.is_verified_from(requested_epoch) {
            self.verify_leader_epochs()?;
        }
        Ok(self.epochs.end_offset_for(requested_epoch, self.log_end_offset))
    }

    /// Compares the leader epochs with the batches at their start offsets, unless that was done or
    /// their file has a checksum. Call it before relying on any epoch but the last. Returns whether
    /// they were wrong, and have been rebuilt.
    pub fn verify_leader_epochs(&mut self) -> Result<bool, StorageError> {
        if self.epochs.is_verified() {
            return Ok(false);
        }
        let mut is_wrong = false;
        for entry in self.epochs.entries() {
            is_wrong = is_wrong || !self.confirms_epochs_around(entry.start_offset)?;
        }
        if is_wrong {
            let path = self.location.directory.join(FILE_NAME);
            tracing::warn!("{} contradicts the batches; rebuilding it from them", path.display());
            self.rebuild_epochs(self.last_epoch())?;
        }
        self.epochs.mark_verified();
        Ok(is_wrong)
    }

    /// Verifies the epoch of the last record of a newly opened log, which replication needs at once.
    pub(crate) fn verify_last_epoch(&mut self, epoch_max: Option<i32>) -> Result<(), StorageError> {
        let is_wrong = match self.epochs.is_verified() {
            true => self.ends_in_unlisted_epoch()?,
            false => !self.confirms_epochs_around(self.log_end_offset)?,
        };
        if is_wrong {
            let path = self.location.directory.join(FILE_NAME);
            tracing::warn!("{} contradicts the last batch; rebuilding it", path.display());
            self.rebuild_epochs(epoch_max)?;
            self.epochs.mark_verified();
        } else if !self.epochs.is_verified() {
            self.epochs.mark_last_verified();
        }
        Ok(())
    }

    /// Whether an intact file is outdated, because the last two batches have a newer epoch. One
    /// batch alone may be corrupt.
    fn ends_in_unlisted_epoch(&self) -> Result<bool, StorageError> {
        let batch_before = |offset: i64| {
            let mut found = None;
            if offset > self.log_start_offset {
                self.visit_batches(offset - 1, |item| {
                    if let ScanItem::Batch(_, it, _) = item {
                        found = Some(it).filter(|it| it.base_offset < offset);
                    }
                    ControlFlow::Break(())
                })?;
            }
            Ok::<_, StorageError>(found.map(|it| (it.partition_leader_epoch, it.base_offset)))
        };
        let listed = self.last_epoch().unwrap_or(-1);
        let last = batch_before(self.log_end_offset)?.filter(|it| it.0 > listed);
        let Some((epoch, offset)) = last else { return Ok(false) };
        Ok(batch_before(offset)?.is_some_and(|it| it.0 > listed && it.0 <= epoch))
    }

    /// Whether the batches just before and after `offset` have the epochs that the cache gives them.
    fn confirms_epochs_around(&self, offset: i64) -> Result<bool, StorageError> {
        let mut is_confirmed = true;
        self.visit_batches((offset - 1).max(self.log_start_offset), |item| {
            let ScanItem::Batch(_, header, _) = item else { return ControlFlow::Continue(()) };
            let epoch = header.partition_leader_epoch;
            let offsets = [header.base_offset, header.last_offset()];
            let cached = offsets.map(|it| self.epoch_of(it.max(self.log_start_offset)));
            is_confirmed &= epoch == -1
                || header.last_offset() < self.log_start_offset
                || cached == [Some(epoch); 2];
            match header.last_offset() >= offset {
                true => ControlFlow::Break(()),
                false => ControlFlow::Continue(()),
            }
        })?;
        Ok(is_confirmed)
    }

    /// Replaces the leader epochs with those of the intact batches. Returns the first corrupt range
    /// in which an epoch may start, so that the result may be wrong there. No batch can have an
    /// epoch above `epoch_max`.
    pub(crate) fn rebuild_epochs(
        &mut self,
        epoch_max: Option<i32>,
    ) -> Result<Option<ScanError>, StorageError> {
        let mut builder = EpochCacheBuilder::default();
        self.visit_batches(self.segments[0].base_offset, |item| {
            match item {
                ScanItem::Batch(_, header, _) => builder.add_batch(&header, &self.epochs),
                ScanItem::Corrupt { bytes, offsets, error } => {
                    let segment = &self.segments[self.segment_index(offsets.start)];
                    let (path, position) = (segment.log_path(&self.location), bytes.start.into());
                    builder.add_corruption(
                        offsets.start,
                        ScanError::Corrupt { path, position, error },
                    );
                }
            }
            ControlFlow::Continue(())
        })?;
        let (mut rebuilt, uncertain) = builder.finish(epoch_max.unwrap_or(i32::MAX), &self.epochs);
        // Keep the epoch of a leader that has appended nothing yet.
        for entry in self.leader_epochs().iter().filter(|it| it.start_offset >= self.log_end_offset)
        {
            rebuilt.insert_if_newer(*entry);
        }
        rebuilt.truncate_start(self.log_start_offset);
        if rebuilt.entries() != self.leader_epochs() {
            self.epochs.replace(rebuilt);
            mutants::mark_reached(RecoveryPath::EpochsRebuilt);
        }
        Ok(uncertain)
    }
}

/// Derives the leader epochs from the batches. The CRC does not cover a batch's epoch, so a new
/// epoch counts only if the next batch does not have a lower one.
#[derive(Default)]
struct EpochCacheBuilder {
    cache: LeaderEpochCache,
    previous: Option<EpochEntry>,
    /// The first offset of the corrupt range after the previous batch, and its error.
    corruption: Option<(i64, ScanError)>,
    uncertain: Option<ScanError>,
}

impl EpochCacheBuilder {
    fn add_batch(&mut self, header: &BatchHeader, stored: &LeaderEpochCache) {
        let (epoch, mut start_offset) = (header.partition_leader_epoch, header.base_offset);
        match (self.previous, self.corruption.take()) {
            // Records before the first epoch would count as deleted.
            (None, Some((offset, error))) => {
                start_offset = offset;
                self.uncertain = (epoch > 0).then_some(error);
            }
            (Some(previous), Some((_, error))) if previous.epoch != epoch => {
                self.uncertain.get_or_insert(error);
            }
            _ => {}
        }
        self.settle_previous(epoch, stored);
        self.previous = Some(EpochEntry { epoch, start_offset });
    }

    /// Adds the epoch of the previous batch, or else its stored epoch, if it fits below `epoch_max`.
    fn settle_previous(&mut self, epoch_max: i32, stored: &LeaderEpochCache) {
        let Some(previous) = self.previous else { return };
        let plausible = self.cache.last().map_or(0, |it| it.epoch)..=epoch_max;
        let candidates = [Some(previous.epoch), stored.epoch_of(previous.start_offset)];
        if let Some(epoch) = candidates.into_iter().flatten().find(|it| plausible.contains(it)) {
            self.cache.insert_if_newer(EpochEntry { epoch, ..previous });
        }
    }

    fn add_corruption(&mut self, offset: i64, error: ScanError) {
        self.corruption.get_or_insert((offset, error));
    }

    fn finish(
        mut self,
        epoch_max: i32,
        stored: &LeaderEpochCache,
    ) -> (LeaderEpochCache, Option<ScanError>) {
        self.settle_previous(epoch_max, stored);
        (self.cache, self.uncertain.or(self.corruption.map(|it| it.1)))
    }
}
