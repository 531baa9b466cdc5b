//! Overrides the checkpoint files of the log directory after a truncation.
//!
//! Those files are written only periodically, so their recovery point and cleaner offset may exceed
//! the new log end offset. After an unclean shutdown, recovery would then treat a torn batch as
//! corruption of flushed data, and the cleaner would treat new records as already cleaned. The file
//! `truncated-recovery-point` caps both offsets until the next checkpoint.

use std::path::Path;

use crate::directory::Listing;
use crate::disk::{self, StorageError};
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

    /// Caps the checkpoints at `end_offset`. They may hold any offset up to `previous`.
    pub(crate) fn lower_to(
        &mut self,
        directory: &Path,
        previous: i64,
        end_offset: i64,
    ) -> Result<(), StorageError> {
        self.checkpointed_offset = self.checkpointed_offset.max(previous);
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

    pub(crate) fn is_overriding(&self) -> bool {
        self.limit.is_some()
    }

    pub(crate) fn on_checkpoints_written(&mut self, directory: &Path) -> Result<(), StorageError> {
        self.checkpointed_offset = 0;
        self.limit.take().map_or(Ok(()), |_| disk::remove(&directory.join(FILE_NAME)))
    }
}
