//! Keeps a log's leader epochs in Kafka's `leader-epoch-checkpoint`.
//!
//! The file is synced before the recovery point passes the first batch of a new epoch. Epochs below
//! the recovery point are therefore read from the file, and later ones from the batches.

use std::ops::Deref;
use std::path::Path;

use crate::checkpoint::{self, CheckpointError};
use crate::disk::{self, DiskFile, StorageError};
use crate::epochs::{FILE_NAME, LeaderEpochCache};

/// The leader epoch cache, and how it relates to its file.
#[derive(Debug, Default)]
pub(crate) struct EpochCheckpoint {
    cache: LeaderEpochCache,
    is_unwritten: bool,
    /// False after the file is loaded, because the previous process may not have synced it.
    is_synced: bool,
    /// The entries of lower epochs come from a file without a checksum.
    unverified_below: Option<i32>,
    was_loaded: bool,
}

impl Deref for EpochCheckpoint {
    type Target = LeaderEpochCache;

    fn deref(&self) -> &LeaderEpochCache {
        &self.cache
    }
}

impl EpochCheckpoint {
    /// Returns `None` if the file has no entry or is corrupt.
    pub(crate) fn load(directory: &Path) -> Result<Option<Self>, StorageError> {
        let path = directory.join(FILE_NAME);
        let loaded = checkpoint::read_lines(&path)
            .and_then(|it| Ok((LeaderEpochCache::parse(&path, &it.entries)?, it.is_verified)));
        match loaded {
            Ok((cache, is_verified)) => Ok(cache.last().map(|_| Self {
                cache,
                unverified_below: (!is_verified).then_some(i32::MAX),
                was_loaded: true,
                ..Self::default()
            })),
            Err(CheckpointError::Storage(error)) => Err(error),
            Err(corrupt) => {
                tracing::warn!(error = %corrupt, "reading the leader epochs from the log instead");
                Ok(None)
            }
        }
    }

    /// False if the log was opened without the file, so that every entry comes from the batches.
    pub(crate) fn was_loaded(&self) -> bool {
        self.was_loaded
    }

    pub(crate) fn is_verified(&self) -> bool {
        self.unverified_below.is_none()
    }

    /// Applies a change to the cache, which returns whether it changed anything.
    pub(crate) fn update(&mut self, change: impl FnOnce(&mut LeaderEpochCache) -> bool) {
        self.is_unwritten |= change(&mut self.cache);
    }

    /// Writes any change without syncing it, which is enough to survive a process crash.
    pub(crate) fn write(&mut self, directory: &Path) -> Result<(), StorageError> {
        if self.is_unwritten {
            let lines = self.entries().iter().map(|it| format!("{} {}", it.epoch, it.start_offset));
            let contents = match self.is_verified() {
                true => checkpoint::encode(lines),
                false => checkpoint::encode_without_checksum(lines).into_bytes(),
            };
            disk::write_atomically_unsynced(&directory.join(FILE_NAME), &contents)?;
            (self.is_unwritten, self.is_synced) = (false, false);
        }
        Ok(())
    }

    /// Returns the file and its entries if it needs a sync. The file is written now, under the
    /// partition's lock, because a background flush could overwrite newer epochs.
    pub(crate) fn plan_sync(
        &mut self,
        directory: &Path,
    ) -> Result<Option<(LeaderEpochCache, DiskFile)>, StorageError> {
        if !self.is_unwritten && self.is_synced {
            return Ok(None);
        }
        self.is_unwritten = true;
        self.write(directory)?;
        Ok(Some((self.cache.clone(), DiskFile::open(&directory.join(FILE_NAME))?)))
    }

    pub(crate) fn on_synced(&mut self, synced: &LeaderEpochCache) {
        self.is_synced |= synced.entries() == self.entries();
    }

    pub(crate) fn is_verified_from(&self, epoch: i32) -> bool {
        self.unverified_below <= Some(epoch)
    }

    /// The next write adds the checksum.
    pub(crate) fn mark_verified(&mut self) {
        (self.unverified_below, self.is_unwritten) = (None, true);
    }

    /// A file with one entry is then verified, but is not rewritten for its checksum alone.
    pub(crate) fn mark_last_verified(&mut self) {
        self.unverified_below = self.last().map(|it| it.epoch).filter(|_| self.entries().len() > 1);
    }

    pub(crate) fn replace(&mut self, rebuilt: LeaderEpochCache) {
        (self.cache, self.is_unwritten) = (rebuilt, true);
    }
}
