//! Syncs a log's files.

use std::path::PathBuf;
use std::sync::Arc;

use crate::directory;
use crate::disk::{self, DeferredFileHandle, DiskFile, StorageError};
use crate::epochs::LeaderEpochCache;
use crate::log::Log;

impl Log {
    /// All records below this offset have been flushed to disk.
    pub fn recovery_point(&self) -> i64 {
        self.flush.recovery_point()
    }

    /// Whether the oldest unsynced record is older than `flush.ms` allows.
    pub fn exceeds_flush_ms(&self) -> bool {
        self.flush
            .unsynced_since_ms()
            .is_some_and(|since| self.location.monotonic_ms() - since >= self.config.flush_ms)
    }

    /// Whether a sealed segment has records that are not synced.
    pub fn has_unflushed_sealed_segments(&self) -> bool {
        self.flush.recovery_point() < self.active_base_offset()
    }

    /// Whether `flush.messages` requires a sync before the records above the recovery point are
    /// acknowledged. Appends never sync: that is left to the caller.
    pub fn reached_flush_messages(&self) -> bool {
        let messages = if self.syncs_every_append() { 1 } else { self.config.flush_messages };
        self.log_end_offset.saturating_sub(self.flush.recovery_point()) >= messages
    }

    /// Whether every record is synced before it is acknowledged.
    pub fn syncs_every_append(&self) -> bool {
        self.flush.is_forced() || self.config.flush_messages == 1
    }

    /// Sets whether the log behaves as with `flush.messages=1`, whatever its configuration says.
    pub fn force_flush_of_every_append(&mut self, is_forced: bool) {
        self.flush.set_forced(is_forced);
    }

    /// Makes the last truncation durable.
    pub fn sync_truncation(&mut self) -> Result<(), StorageError> {
        let file = self.active_segment().log_file(&self.location)?;
        let synced = file.sync().and_then(|()| disk::sync_directory(&self.location.directory));
        synced.inspect_err(|error| {
            if !error.is_out_of_descriptors() {
                self.flush.mark_failed();
            }
        })
    }

    /// Syncs everything up to the log end. Returns the new recovery point.
    pub fn flush(&mut self) -> Result<i64, StorageError> {
        if let Some(plan) = self.plan_flush(self.log_end_offset)? {
            self.execute_flush(&plan)?;
        }
        Ok(self.flush.recovery_point())
    }

    fn execute_flush(&mut self, plan: &FlushPlan) -> Result<(), StorageError> {
        if let Err(error) = plan.execute() {
            // Take the log offline instead of retrying. After a failed sync the kernel may drop the
            // dirty pages, so a retry could succeed without writing them.
            if !error.is_out_of_descriptors() {
                self.flush.mark_failed();
            }
            return Err(error);
        }
        self.on_flushed(plan);
        Ok(())
    }

    /// Plans a flush that moves the recovery point to `to`. Pass [`Self::active_base_offset`] to
    /// flush the sealed segments, or the log end offset to flush all. Execute the plan without the
    /// partition's lock, then call [`Self::on_flushed`].
    pub fn plan_flush(&mut self, to: i64) -> Result<Option<FlushPlan>, StorageError> {
        let to = to.min(self.log_end_offset);
        match to <= self.flush.recovery_point() {
            true => Ok(None),
            false => self.build_flush_plan(to, false).map(Some),
        }
    }

    /// Whether a full flush is due: the log has been idle for `idle_ms`, and crash recovery would
    /// have to scan some of its records.
    pub fn needs_idle_flush(&self, idle_ms: i64) -> bool {
        self.needs_recovery_scan() && self.times.idle_ms(&self.location) >= idle_ms
    }

    /// Whether recovery after an unclean shutdown would scan records of this log.
    fn needs_recovery_scan(&self) -> bool {
        self.active_segment().size > 0 && self.snapshot_offset < self.log_end_offset
    }

    /// Whether everything is flushed and recovery would scan nothing. If so, no flush becomes due
    /// until the log changes.
    pub fn is_fully_flushed(&self) -> bool {
        self.flush.recovery_point() >= self.log_end_offset && !self.needs_recovery_scan()
    }

    /// Plans a flush of everything, including the indexes, so that the next startup reads almost
    /// nothing even after a crash. [`Self::on_flushed`] then writes a producer snapshot, which tells
    /// recovery that it can skip these records.
    pub fn plan_full_flush(&mut self) -> Result<FlushPlan, StorageError> {
        self.segments.last_mut().expect("a log has an active segment").seal(&self.location)?;
        self.build_flush_plan(self.log_end_offset, true)
    }

    fn build_flush_plan(
        &mut self,
        to: i64,
        is_full_flush: bool,
    ) -> Result<FlushPlan, StorageError> {
        // Also sync the segment that ends at the recovery point. It may have been rolled since its
        // last sync, and rolling writes its indexes.
        let first = self
            .segments
            .partition_point(|segment| segment.base_offset < self.flush.recovery_point())
            .saturating_sub(1);
        self.segments
            .last_mut()
            .expect("a log has an active segment")
            .write_txn_index(&self.location)?;
        let mut has_new_aborts = false;
        let mut files = Vec::new();
        let mut add = |file: Arc<DiskFile>| files.push(DeferredFileHandle::new(files.len(), file));
        for (index, segment) in self.segments.iter().enumerate().skip(first) {
            if segment.base_offset >= to {
                break;
            }
            add(segment.log_file(&self.location)?);
            if segment.has_abort_from(self.flush.recovery_point()) {
                add(segment.txn_index_file(&self.location)?);
                has_new_aborts = true;
            }
            if is_full_flush || index + 1 < self.segments.len() {
                segment.index_files(&self.location)?.into_iter().for_each(&mut add);
            }
        }
        let directory_changes = self.flush.unsynced_directory_changes();
        let names_unsynced = directory_changes.is_some();
        if names_unsynced && !self.flush.was_directory_ever_synced() && self.topic_id.is_some() {
            add(directory::open_partition_metadata(&self.location.directory)?.into());
        }
        let epochs = self.epochs.plan_sync(&self.location.directory)?.map(|(epochs, file)| {
            files.push(DeferredFileHandle::Open(file.into()));
            epochs
        });
        let mut directories = Vec::new();
        if names_unsynced || has_new_aborts || epochs.is_some() {
            directories.push(self.location.directory.clone());
        }
        // Sync the parent too, because the partition directory itself may be new.
        directories
            .extend(self.location.directory.parent().filter(|_| names_unsynced).map(Into::into));
        Ok(FlushPlan {
            files,
            directories,
            directory_changes,
            epochs,
            recovery_point: to,
            is_full_flush,
            truncations: self.truncations.count(),
        })
    }

    /// Advances the recovery point after the flush in `plan` has succeeded.
    pub fn on_flushed(&mut self, plan: &FlushPlan) {
        // Do not advance the recovery point if the log was truncated since the flush was planned,
        // or if the log has failed. After a failed sync, a later sync can succeed although the
        // kernel has dropped the dirty pages.
        if plan.truncations != self.truncations.count() || self.flush.has_failed() {
            return;
        }
        self.flush.on_flushed(plan.recovery_point, plan.directory_changes, self.log_end_offset);
        plan.epochs.iter().for_each(|epochs| self.epochs.on_synced(epochs));
        if plan.is_full_flush
            && plan.recovery_point == self.log_end_offset
            && let Err(error) = self.write_producer_snapshot(self.log_end_offset)
        {
            tracing::warn!(%error, "failed to write a producer snapshot; log recovery will take longer");
        }
    }

    /// Takes the log offline after a [`FlushPlan`] failed. The log then rejects appends and cannot
    /// be closed cleanly.
    pub fn mark_failed(&mut self) {
        self.flush.mark_failed();
    }

    /// Whether a write or sync failed and left the state on disk unknown.
    pub fn has_failed(&self) -> bool {
        self.flush.has_failed()
    }

    /// Flushes the log and writes the indexes and a producer snapshot, which speed up the next
    /// startup. The caller writes the clean shutdown file after closing all logs of a directory.
    pub fn close(&mut self) -> Result<(), StorageError> {
        if self.flush.has_failed() {
            let earlier = std::io::Error::other("an earlier write or sync failed");
            return Err(StorageError::new("close", &self.location.directory, earlier));
        }
        let has_snapshot =
            self.active_segment().size == 0 || self.snapshot_offset == self.log_end_offset;
        if !has_snapshot || self.flush.recovery_point() < self.log_end_offset {
            let plan = self.plan_full_flush()?;
            self.execute_flush(&plan)?;
        }
        self.epochs.write(&self.location.directory)?;
        if self.snapshot_offset != self.log_end_offset {
            self.write_producer_snapshot(self.log_end_offset)?;
        }
        self.segments.last_mut().expect("a log has an active segment").seal(&self.location)?;
        self.segments.iter().for_each(|segment| segment.close_files(&self.location));
        self.tail.clear();
        self.take_all_files_pending_unlink().unlink()
    }
}

/// A prepared flush: the files to sync, and the recovery point that the log has afterwards.
#[derive(Debug)]
pub struct FlushPlan {
    files: Vec<DeferredFileHandle>,
    /// Directories in which files were created, renamed or removed.
    directories: Vec<PathBuf>,
    directory_changes: Option<u64>,
    /// The contents of the leader epoch checkpoint, if that file is among `files`.
    epochs: Option<LeaderEpochCache>,
    recovery_point: i64,
    /// Whether this is a full flush, which also syncs the complete indexes of the active segment.
    is_full_flush: bool,
    truncations: u32,
}

impl FlushPlan {
    /// Syncs the files. After an error the log directory is offline: the page cache may have lost
    /// data, so a successful retry would not prove durability. Report the error with
    /// [`Log::mark_failed`], unless the process only ran out of file descriptors.
    pub fn execute(&self) -> Result<(), StorageError> {
        for file in &self.files {
            file.open()?.map_or(Ok(()), |file| file.sync())?;
        }
        self.directories.iter().try_for_each(|it| disk::sync_directory(it))
    }
}
