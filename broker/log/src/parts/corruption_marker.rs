//! Remembers across restarts that a replay has skipped corrupt batches.

use std::path::Path;

use crate::directory::Listing;
use crate::disk::{self, StorageError};
use crate::text_file;

const MARKER_FILE: &str = "janus-skipped-offset";

/// The first corrupt offset that the producer state lacks. It is kept on disk until a repair.
#[derive(Debug)]
pub(crate) struct CorruptionMarker {
    offset: Option<i64>,
    stored: Option<i64>,
}

impl CorruptionMarker {
    pub(crate) fn load(directory: &Path, listing: &Listing) -> Result<Self, StorageError> {
        let stored = listing.read_offset_file(directory, MARKER_FILE)?;
        Ok(Self { offset: stored, stored })
    }

    pub(crate) fn first_offset(&self) -> Option<i64> {
        self.offset
    }

    pub(crate) fn add(&mut self, skipped_offset: Option<i64>) {
        self.offset = self.offset.into_iter().chain(skipped_offset).min();
    }

    /// Forgets the offset before the state is rebuilt. The file stays until [`Self::clear`].
    pub(crate) fn take(&mut self) -> Option<i64> {
        self.offset.take()
    }

    pub(crate) fn clear(&mut self, directory: &Path) -> Result<(), StorageError> {
        self.offset = None;
        if self.stored.is_some() {
            disk::remove(&directory.join(MARKER_FILE))?;
            self.stored = None;
        }
        Ok(())
    }

    /// Makes the offset durable, if there is one.
    pub(crate) fn write(&mut self, directory: &Path) -> Result<(), StorageError> {
        if let Some(offset) = self.offset.filter(|it| Some(*it) != self.stored) {
            text_file::write_offset(&directory.join(MARKER_FILE), offset)?;
            self.stored = Some(offset);
        }
        Ok(())
    }
}
