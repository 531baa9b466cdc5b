//! The `.txnindex` file of a segment. It exists only if the segment has an abort marker.

use std::sync::Arc;

use super::{LogLocation, Segment};
use crate::abort_index::{AbortIndex, AbortedTransaction};
use crate::disk::{self, DiskFile, StorageError};

/// Added to a segment's `file_id` to get the key of its transaction index in the open file cache.
const FILE_NUMBER: u64 = 3;

impl Segment {
    pub(crate) fn txn_index_file(
        &self,
        location: &LogLocation,
    ) -> Result<Arc<DiskFile>, StorageError> {
        let open = || DiskFile::open_or_create(&self.path(location, "txnindex"));
        location.shared.get_or_open_file(self.file_id + FILE_NUMBER, open)
    }

    /// Loads the transaction index of a segment that ends at or before `end_offset`.
    pub(crate) fn load_txn_index(
        &mut self,
        location: &LogLocation,
        end_offset: i64,
    ) -> Result<(), StorageError> {
        let file = DiskFile::open(&self.path(location, "txnindex"))?;
        self.aborts = AbortIndex::load(&file, self.base_offset..end_offset)?.map(Arc::new);
        self.aborts_are_lost = self.aborts.is_none();
        self.unverified_aborts_from = self.aborts.as_ref().map_or(i64::MAX, |_| self.base_offset);
        Ok(())
    }

    /// Records that a checksum or the batches confirm the entries with markers below `offset`.
    pub(crate) fn trust_aborts_below(&mut self, offset: i64) {
        self.unverified_aborts_from = if self.has_abort_from(offset) { offset } else { i64::MAX };
    }

    /// Whether the transaction index must be compared with the batches before it is used.
    pub(crate) fn has_unverified_aborts(&self) -> bool {
        self.unverified_aborts_from < i64::MAX || self.may_lack_aborts
    }

    /// Records that the batches confirm the transaction index, or its absence.
    pub(crate) fn mark_aborts_verified(&mut self) {
        (self.unverified_aborts_from, self.may_lack_aborts) = (i64::MAX, false);
    }

    /// Records that the file of a segment without a transaction index may have been lost.
    pub(crate) fn distrust_absent_aborts(&mut self) {
        self.may_lack_aborts = self.aborts.is_none() && self.size > 0;
    }

    pub(crate) fn may_lack_aborts(&self) -> bool {
        self.may_lack_aborts
    }

    /// Marks the transaction index for a rebuild, both in memory and on disk in case the process
    /// crashes first. The file is made invalid instead of deleted, because a missing file means
    /// that the segment has no aborted transactions.
    pub(crate) fn invalidate_txn_index(
        &mut self,
        location: &LogLocation,
    ) -> Result<(), StorageError> {
        if !std::mem::replace(&mut self.aborts_are_lost, true) {
            // Invalidate the index by setting its length to one byte, less than one entry. This
            // needs no free disk space.
            DiskFile::open_or_create(&self.path(location, "txnindex"))?.truncate(1)?;
        }
        Ok(())
    }

    /// Adds an aborted transaction to the transaction index. After a write error the entry stays in
    /// memory, and is written with the next entry or before the next sync.
    pub(crate) fn append_to_txn_index(
        &mut self,
        location: &LogLocation,
        entry: AbortedTransaction,
    ) -> Result<(), StorageError> {
        if self.aborts_are_lost {
            return Ok(());
        }
        Arc::make_mut(self.aborts.get_or_insert_default()).push(entry);
        self.write_txn_index(location)
    }

    pub(crate) fn write_txn_index(&mut self, location: &LogLocation) -> Result<(), StorageError> {
        if self.aborts.as_ref().is_some_and(|index| index.has_unwritten()) {
            let file = self.txn_index_file(location)?;
            Arc::make_mut(self.aborts.get_or_insert_default()).write(&file)?;
        }
        Ok(())
    }

    /// Syncs the transaction index and its directory entry, and frees the cached entries.
    pub(crate) fn sync_and_evict_txn_index(
        &mut self,
        location: &LogLocation,
    ) -> Result<(), StorageError> {
        if self.aborts.is_some() {
            self.txn_index_file(location)?.sync()?;
            disk::sync_directory(&location.directory)?;
            self.evict_txn_index_entries();
        }
        Ok(())
    }

    pub(crate) fn evict_txn_index_entries(&mut self) {
        if let Some(index) = &mut self.aborts {
            Arc::make_mut(index).evict_written_entries();
        }
    }

    pub(crate) fn has_abort_from(&self, offset: i64) -> bool {
        self.aborts.as_ref().is_some_and(|index| index.end_offset() > offset)
    }

    /// Removes the aborted transactions whose markers are at or above `offset` from the index.
    pub(crate) fn truncate_txn_index(
        &mut self,
        location: &LogLocation,
        offset: i64,
    ) -> Result<(), StorageError> {
        if self.aborts_are_lost && offset <= self.base_offset {
            AbortIndex::default().truncate_file_at(&*self.txn_index_file(location)?, offset)?;
            self.aborts_are_lost = false;
        } else if let Some(index) = self.aborts.as_ref().filter(|it| it.end_offset() > offset) {
            match index.truncate_file_at(&*self.txn_index_file(location)?, offset) {
                Ok(index) => self.aborts = Some(Arc::new(index)),
                Err(error) if error.is_unreadable_file() => {
                    self.aborts = None;
                    self.invalidate_txn_index(location)?;
                }
                Err(error) => return Err(error),
            }
        }
        self.trust_aborts_below(self.unverified_aborts_from);
        Ok(())
    }

    /// Atomically replaces the segment's transaction index with `file`.
    pub(crate) fn replace_txn_index(
        &mut self,
        location: &LogLocation,
        file: &DiskFile,
    ) -> Result<(), StorageError> {
        file.sync()?;
        location.shared.evict_file(self.file_id + FILE_NUMBER);
        disk::rename(file.path(), &self.path(location, "txnindex"))?;
        disk::sync_directory(&location.directory)?;
        self.load_txn_index(location, i64::MAX)?;
        self.mark_aborts_verified();
        Ok(())
    }
}
