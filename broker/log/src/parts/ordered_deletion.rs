//! Stores how far leaders have ordered a log to be deleted.

use std::path::Path;

use crate::directory::Listing;
use crate::disk::{self, StorageError};
use crate::text_file;

/// Older releases write every log start offset to this file, so their deletions count as ordered.
const FILE_NAME: &str = "janus-log-start-offset";

/// The offset below which the deletion of all records was ordered.
#[derive(Debug)]
pub(crate) struct OrderedDeletion {
    offset: i64,
}

impl OrderedDeletion {
    pub(crate) fn load(directory: &Path, listing: &Listing) -> Result<Self, StorageError> {
        Ok(Self { offset: listing.read_offset_file(directory, FILE_NAME)?.unwrap_or(0) })
    }

    /// The offset of a closed log. Unlike [`Self::load`], leaves a corrupt file as it is.
    pub(crate) fn peek(directory: &Path) -> Result<i64, StorageError> {
        Ok(text_file::read_offset(&directory.join(FILE_NAME))?.flatten().unwrap_or(0))
    }

    pub(crate) fn offset(&self) -> i64 {
        self.offset
    }

    /// Syncs the file, because the old offset would cover records that are yet to be appended.
    pub(crate) fn lower_to(&mut self, directory: &Path, log_start_offset: i64) {
        if log_start_offset < self.offset {
            self.offset = log_start_offset;
            warn_if_unrecorded(text_file::write_offset(&directory.join(FILE_NAME), self.offset));
        }
    }

    pub(crate) fn raise_to(&mut self, directory: &Path, offset: i64) {
        self.offset = offset;
        let contents = text_file::with_checksum(&offset.to_string());
        warn_if_unrecorded(disk::write_atomically_unsynced(&directory.join(FILE_NAME), &contents));
    }
}

/// Only logs an error, because deleting records must work on a full disk.
fn warn_if_unrecorded(written: Result<(), StorageError>) {
    if let Err(error) = written {
        tracing::warn!(%error, "failed to record the log start offset");
    }
}
