//! Splits a segment file at the batches' length fields, through a buffer.
//!
//! Nothing here is verified, so only this module uses the result: `intact` verifies it, and a
//! position or offset counts only if an index, a checkpoint or a snapshot confirms it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use records::{BatchError, BatchHeader, HEADER_BYTES};

use crate::disk::{DiskFile, StorageError};

/// The first read size of a scan. It grows with each read, because many scans need only one batch.
const READ_BYTES_MIN: usize = 4 * 1024;
const READ_BYTES_MAX: usize = 1024 * 1024;

/// Why a scan stopped before the end of the segment.
#[derive(Debug, thiserror::Error)]
pub enum ScanError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// There is no valid batch at `position`.
    #[error("{} at byte {position}: {error}", path.display())]
    Corrupt { path: PathBuf, position: u64, error: BatchError },
}

/// Reads the batches of a segment's file in order.
#[derive(Debug)]
pub(super) struct Scanner {
    file: Arc<DiskFile>,
    position: u32,
    end: u32,
    /// Bytes of the file from `buffer_at` on.
    buffer: Bytes,
    buffer_at: u32,
    /// The size of the next read.
    read_bytes: usize,
    /// The position after the last block that the disk has failed to return, or 0.
    unreadable_end: u64,
}

impl Scanner {
    pub(super) fn new(file: Arc<DiskFile>, position: u32, end: u32) -> Self {
        Self {
            file,
            position,
            end,
            buffer: Bytes::new(),
            buffer_at: position,
            read_bytes: READ_BYTES_MIN,
            unreadable_end: 0,
        }
    }

    /// Where the next batch begins.
    pub(super) fn position(&self) -> u32 {
        self.position
    }

    /// Continues at `position`, which must be the start of a batch or the end of the segment.
    pub(super) fn seek(&mut self, position: u32) {
        self.position = position;
    }

    pub(super) fn path(&self) -> &Path {
        self.file.path()
    }

    /// Fails if this scan has met an unreadable block from `position` on. Call it before a decision
    /// that holds only if the bytes there stay corrupt.
    pub(super) fn check_was_readable_from(&self, position: u32) -> Result<(), StorageError> {
        match self.unreadable_end > position.into() {
            true => Err(StorageError::new("read", self.path(), rustix::io::Errno::IO.into())),
            false => Ok(()),
        }
    }

    /// The next batch's position and header; its records are not read.
    pub(super) fn next_header(&mut self) -> Result<Option<(u32, BatchHeader)>, ScanError> {
        let Some((at, header)) = self.peek()? else { return Ok(None) };
        self.position = at + header.size_bytes() as u32;
        Ok(Some((at, header)))
    }

    /// Returns the next batch with its records. Its CRC is not checked.
    pub(super) fn next_batch(&mut self) -> Result<Option<(u32, BatchHeader, Bytes)>, ScanError> {
        let Some((at, header)) = self.peek()? else { return Ok(None) };
        let batch = self.batch(at, &header)?;
        self.position = at + header.size_bytes() as u32;
        Ok(Some((at, header, batch)))
    }

    /// The bytes of a batch whose header the scanner has just returned.
    pub(super) fn batch(&mut self, at: u32, header: &BatchHeader) -> Result<Bytes, ScanError> {
        let len = header.size_bytes();
        self.fill(at, len)?;
        let start = (at - self.buffer_at) as usize;
        match self.buffer.len() - start < len {
            true => Err(self.corruption_error(
                at,
                BatchError::Incomplete { at: 0, needs: len, has: self.buffer.len() - start },
            )),
            false => Ok(self.buffer.slice(start..start + len)),
        }
    }

    /// Skips a corrupt batch by searching for the next one that has a valid CRC and satisfies
    /// `fits`. Returns false if there is none.
    pub(super) fn skip_corrupt(
        &mut self,
        corrupt_position: u32,
        fits: impl Fn(&BatchHeader) -> bool,
    ) -> Result<bool, StorageError> {
        for at in corrupt_position + 1..self.end {
            let remaining = (self.end - at) as usize;
            self.fill(at, HEADER_BYTES)?;
            let header = BatchHeader::parse(&self.buffer[(at - self.buffer_at) as usize..]);
            let Ok(header) = header else { continue };
            if header.size_bytes() > remaining || !fits(&header) {
                continue;
            }
            match self.batch(at, &header) {
                Ok(batch) if header.check_crc(&batch).is_ok() => {
                    self.position = at;
                    return Ok(true);
                }
                Err(ScanError::Storage(error)) => return Err(error),
                Ok(_) | Err(ScanError::Corrupt { .. }) => {}
            }
        }
        self.position = self.end;
        Ok(false)
    }

    pub(super) fn peek(&mut self) -> Result<Option<(u32, BatchHeader)>, ScanError> {
        let at = self.position;
        if at >= self.end {
            return Ok(None);
        }
        self.fill(at, HEADER_BYTES)?;
        let header = BatchHeader::parse(&self.buffer[(at - self.buffer_at) as usize..])
            .map_err(|error| self.corruption_error(at, error))?;
        let (needs, has) = (header.size_bytes(), (self.end - at) as usize);
        if needs > has {
            return Err(self.corruption_error(at, BatchError::Incomplete { at: 0, needs, has }));
        }
        Ok(Some((at, header)))
    }

    /// Fills the buffer with `len` bytes from `at`, or up to the end of the segment.
    fn fill(&mut self, at: u32, len: usize) -> Result<(), StorageError> {
        let has = self.buffer_at as usize + self.buffer.len();
        let len = len.min((self.end - at) as usize);
        if at >= self.buffer_at && at as usize + len <= has {
            return Ok(());
        }
        let len = len.max(self.read_bytes).min((self.end - at) as usize);
        self.read_bytes = (4 * self.read_bytes).min(READ_BYTES_MAX);
        let used = std::mem::take(&mut self.buffer);
        let read = self.file.read_masked(used, at.into(), len)?;
        (self.buffer, self.buffer_at) = (read.bytes, at);
        self.unreadable_end = self.unreadable_end.max(read.filler_end);
        Ok(())
    }

    fn corruption_error(&self, position: u32, error: BatchError) -> ScanError {
        ScanError::Corrupt { path: self.path().to_owned(), position: position.into(), error }
    }
}
