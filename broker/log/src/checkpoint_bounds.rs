//! Overrides the checkpoint files of the log directory after a truncation.
//!
//! Those files are written only periodically, so their recovery point and cleaner offset may exceed
//! the new log end offset. After an unclean shutdown, recovery would then treat a torn batch as
//! corruption of flushed data, and the cleaner would treat new records as already cleaned. The file
//! `truncated-recovery-point` caps both offsets until the next checkpoint.

use std::path::Path;

use crate::directory::Listing;
use crate::disk::{self, StorageError};
use crate::log::Log;
use crate::text_file;

const FILE_NAME: &str = "truncated-recovery-point";

#[derive(Debug)]
pub(crate) struct CheckpointBounds {
    /// An upper bound on the offsets that the checkpoint files hold for this log.
    checkpointed_offset: i64,
    /// The offset in `truncated-recovery-point`.
    limit: Option<i64>,
}

impl CheckpointBounds {
    pub(crate) fn load(
        directory: &Path,
        listing: &Listing,
        checkpointed_offset: i64,
    ) -> Result<Self, StorageError> {
        Ok(Self { checkpointed_offset, limit: listing.read_offset_file(directory, FILE_NAME)? })
    }

    /// The part of a checkpointed offset that no truncation has invalidated.
    pub(crate) fn cap(&self, checkpointed: i64) -> i64 {
        self.limit.map_or(checkpointed, |limit| limit.min(checkpointed))
    }

    fn lower_to(&mut self, directory: &Path, end_offset: i64) -> Result<(), StorageError> {
        if end_offset < self.limit.unwrap_or(self.checkpointed_offset) {
            text_file::write_offset(&directory.join(FILE_NAME), end_offset)?;
            self.limit = Some(end_offset);
        }
        Ok(())
    }

    pub(crate) fn check_invariants(&self, log_end_offset: i64) -> Result<(), &'static str> {
        match self.cap(self.checkpointed_offset) <= log_end_offset {
            true => Ok(()),
            false => Err("the checkpoint files are valid beyond the log end offset"),
        }
    }
}

impl Log {
    /// Lowers every stored offset that exceeds `end_offset`, the log end offset after a truncation.
    pub(crate) fn cap_checkpointed_offsets(&mut self, end_offset: i64) -> Result<(), StorageError> {
        let previous = self.recovery_point().max(self.cleaned_offset.unwrap_or(0));
        self.checkpoints.checkpointed_offset = self.checkpoints.checkpointed_offset.max(previous);
        self.flush.on_truncation(end_offset);
        self.cleaned_offset = self.cleaned_offset.map(|offset| offset.min(end_offset));
        let directory = &self.location.directory;
        self.checkpoints.lower_to(directory, end_offset)?;
        if self.corruption.first_offset() >= Some(end_offset) {
            self.corruption.clear(directory)?;
        }
        let active_base_offset = self.active_base_offset();
        self.compaction.truncate(directory, active_base_offset, end_offset)
    }

    /// Returns `Some` if the checkpoint files are stale after a truncation and must be rewritten.
    /// The value is the log's truncation count, to pass to [`Self::on_checkpoints_written`].
    pub fn pending_checkpoint_correction(&self) -> Option<u32> {
        self.checkpoints.limit.map(|_| self.truncations.count())
    }

    /// Ends the override, once the checkpoint files have been rewritten. Does nothing if the log
    /// was truncated again after [`Self::pending_checkpoint_correction`] returned `truncations`.
    pub fn on_checkpoints_written(&mut self, truncations: u32) -> Result<(), StorageError> {
        if truncations == self.truncations.count() {
            self.checkpoints.checkpointed_offset = 0;
            if self.checkpoints.limit.take().is_some() {
                disk::remove(&self.location.directory.join(FILE_NAME))?;
            }
        }
        Ok(())
    }
}
