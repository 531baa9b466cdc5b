//! The verifying reader, through which every scan of a segment goes. It divides the file into intact
//! batches and the corrupt bytes between them.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use records::{BatchError, BatchHeader, HEADER_BYTES};

use super::ScanError;
use super::scanner::Scanner;
use super::verifier::BatchVerifier;
use crate::disk::{DiskFile, StorageError};

pub(crate) enum ScanItem {
    /// An intact batch (valid CRC and plausible offsets), with its file position.
    Batch(u32, BatchHeader, Bytes),
    /// A range of bytes that contains no intact batch. `offsets` is the gap between the intact
    /// batches before and after it.
    Corrupt { bytes: Range<u32>, offsets: Range<i64>, error: BatchError },
}

#[derive(Debug)]
pub(crate) struct IntegrityScanner {
    file: Arc<DiskFile>,
    scan: Scanner,

    size: u32,
    /// The file position after the last batch or corrupt range that was returned.
    position: u32,
    verifier: BatchVerifier,
}

impl IntegrityScanner {
    /// Starts a scan of a segment file, given the segment's expected size and offset range.
    pub(crate) fn new(
        file: Arc<DiskFile>,
        size: u32,
        offsets: Range<i64>,
    ) -> Result<Self, StorageError> {
        let end = file.len()?.min(size.into()) as u32;
        let scan = Scanner::new(file.clone(), 0, end);
        let verifier = BatchVerifier { offsets, may_have_gaps: true };
        Ok(Self { scan, file, size, position: 0, verifier })
    }

    pub(crate) fn allowing_gaps(mut self, may_have_gaps: bool) -> Self {
        self.verifier.may_have_gaps = may_have_gaps;
        self
    }

    /// Skips the batches before `position`, which must be the start of a batch.
    pub(crate) fn starting_at(mut self, position: u32) -> Self {
        self.scan.seek(position);
        Self { position, ..self }
    }

    /// Fails if the disk cannot return these bytes of the file.
    pub(crate) fn check_readable(&self, bytes: Range<u32>) -> Result<(), StorageError> {
        self.file.check_readable(bytes)
    }

    /// See [`Scanner::check_was_readable_from`].
    pub(crate) fn check_was_readable_from(&self, position: u32) -> Result<(), StorageError> {
        self.scan.check_was_readable_from(position)
    }

    /// The part of the segment's offset range that the scan has not passed yet.
    pub(crate) fn remaining_offsets(&self) -> Range<i64> {
        self.verifier.offsets.clone()
    }

    pub(crate) fn path(&self) -> &Path {
        self.file.path()
    }

    /// Returns the next batch, for a scan that cannot continue after corrupt bytes.
    pub(crate) fn next_or_fail(&mut self) -> Result<Option<(u32, BatchHeader, Bytes)>, ScanError> {
        match self.next()? {
            Some(ScanItem::Batch(position, header, batch)) => Ok(Some((position, header, batch))),
            Some(ScanItem::Corrupt { bytes, error, .. }) => {
                let (path, position) = (self.path().to_owned(), bytes.start.into());
                Err(ScanError::Corrupt { path, position, error })
            }
            None => Ok(None),
        }
    }

    /// The header of the next intact batch, without advancing the scan.
    pub(crate) fn peek(&mut self) -> Result<Option<BatchHeader>, StorageError> {
        let next = self.next_intact_header();
        self.scan.seek(self.position);
        Ok(next?.map(|(_, header)| header))
    }

    /// What remains of the header at the start of corrupt bytes. Any of its fields may be wrong.
    pub(crate) fn unverified_header_at(
        &mut self,
        position: u32,
    ) -> Result<Option<BatchHeader>, StorageError> {
        self.scan.seek(position);
        let found = self.scan.peek();
        self.scan.seek(self.position);
        match found {
            Ok(found) => Ok(found.map(|(_, header)| header)),
            Err(ScanError::Corrupt { .. }) => Ok(None),
            Err(ScanError::Storage(error)) => Err(error),
        }
    }

    pub(crate) fn next(&mut self) -> Result<Option<ScanItem>, StorageError> {
        let at = self.position;
        if at == self.size {
            return Ok(None);
        }
        // The search for the next intact batch starts after this position.
        let mut rejected = at;
        let error = match self.read_verified_batch()? {
            Ok((header, _)) if self.skip_if_overlapping_after_gap(&header)? => {
                rejected = self.scan.position() - 1;
                BatchError::Corrupt(format!("base offset {}", header.base_offset))
            }
            Ok((header, batch)) => {
                self.position = self.scan.position();
                self.verifier.advance_past(&header);
                return Ok(Some(ScanItem::Batch(at, header, batch)));
            }
            Err(error) => error,
        };
        // To find the batch after a corrupt one, try the corrupt batch's length field first. A
        // byte-by-byte search could mistake a record's value for a batch.
        let mut resumed = self.scan.position();
        let mut next = self.read_verified_batch()?.ok();
        if next.is_none() {
            self.scan.skip_corrupt(rejected, |header| self.verifier.fits(header))?;
            resumed = self.scan.position();
            next = self.read_verified_batch()?.ok();
        }
        let (position, offset) = next
            .map_or((self.size, self.verifier.offsets.end), |(header, _)| {
                (resumed, header.base_offset)
            });
        self.scan.seek(position);
        let mut offsets = self.verifier.offsets.start..offset;
        offsets.start = self
            .base_offset_of_lone_corrupt_batch(at..position, &offsets)?
            .unwrap_or(offsets.start);

        (self.position, self.verifier.offsets.start) = (position, offset);
        Ok(Some(ScanItem::Corrupt { bytes: at..position, offsets, error }))
    }

    /// Returns the base offset stored in the corrupt `bytes`, if their length field shows that they
    /// are exactly one batch. A repair can then start at that offset, and need not fetch earlier
    /// offsets that compaction has removed.
    fn base_offset_of_lone_corrupt_batch(
        &self,
        bytes: Range<u32>,
        offsets: &Range<i64>,
    ) -> Result<Option<i64>, StorageError> {
        if u64::from(bytes.end) > self.file.len()? || bytes.len() < HEADER_BYTES {
            return Ok(None);
        }
        let start =
            self.file.read_masking_bad_blocks(Bytes::new(), bytes.start.into(), HEADER_BYTES)?;
        let (mut fields, size) = (&start[..], bytes.len());
        let (base_offset, length) = (fields.get_i64(), fields.get_i32());
        let is_single = usize::try_from(length) == Ok(size - (HEADER_BYTES - fields.len()));
        // If the CRC of this corrupt batch is valid, the corruption must be in the base offset,
        // which the CRC does not cover. Do not use the base offset then.
        let is_trusted = is_single && crc_valid_headers(self.file.clone(), bytes)?.is_empty();
        Ok((is_trusted && offsets.contains(&base_offset)).then_some(base_offset))
    }

    /// Whether the batch just read follows an offset gap and overlaps the next batch. If so, one of
    /// the two base offsets is corrupt, which CRCs cannot detect. The scanner then skips both
    /// batches, unless a third batch confirms the offsets of the second, in which case it skips
    /// only the first. If the second batch is corrupt, the first is also skipped, unless compaction
    /// may have left the gap and what remains of the second header does not overlap.
    fn skip_if_overlapping_after_gap(
        &mut self,
        header: &BatchHeader,
    ) -> Result<bool, StorageError> {
        if !self.verifier.follows_gap(header) {
            return Ok(false);
        }
        let overlaps = |it: &(u32, BatchHeader)| it.1.base_offset < header.next_offset();
        let first_end = self.scan.position();
        let next = self.next_intact_header()?;
        let Some((second_at, second)) = next.filter(overlaps) else {
            let is_doubtful = next.map_or(self.size, |it| it.0) > first_end && {
                let remains = self.unverified_header_at(first_end)?;
                self.verifier.doubts(header, remains.as_ref(), true)
            };
            self.scan.seek(first_end);
            return Ok(is_doubtful);
        };
        let second_end = self.scan.position();
        let third = self.next_intact_header()?.filter(overlaps);
        let is_confirmed = third.is_some_and(|(_, it)| it.base_offset >= second.next_offset());
        self.scan.seek(if is_confirmed { second_at } else { second_end });
        Ok(true)
    }

    /// Returns the position and header of the next batch that has a valid CRC and plausible
    /// offsets, skipping corrupt bytes.
    fn next_intact_header(&mut self) -> Result<Option<(u32, BatchHeader)>, StorageError> {
        let at = self.scan.position();
        if let Ok((header, _)) = self.read_verified_batch()? {
            return Ok(Some((at, header)));
        }
        self.scan.skip_corrupt(at, |header| self.verifier.fits(header))?;
        let at = self.scan.position();
        Ok(self.read_verified_batch()?.ok().map(|(header, _)| (at, header)))
    }

    fn read_verified_batch(
        &mut self,
    ) -> Result<Result<(BatchHeader, Bytes), BatchError>, StorageError> {
        match self.scan.next_batch() {
            Ok(Some((_, header, batch))) => {
                Ok(self.verifier.check(&header, &batch).map(|()| (header, batch)))
            }
            Ok(None) => Ok(Err(BatchError::Corrupt("the file ends early".into()))),
            Err(ScanError::Corrupt { error, .. }) => Ok(Err(error)),
            Err(ScanError::Storage(error)) => Err(error),
        }
    }
}

/// The headers of the batches within `bytes` that have a valid CRC, whatever their offsets.
pub(crate) fn crc_valid_headers(
    file: Arc<DiskFile>,
    bytes: Range<u32>,
) -> Result<Vec<BatchHeader>, StorageError> {
    let end = file.len()?.min(bytes.end.into()) as u32;
    let (mut scan, mut found) = (Scanner::new(file, bytes.start.min(end), end), Vec::new());
    loop {
        let at = scan.position();
        match scan.next_batch() {
            Ok(None) => return Ok(found),
            Ok(Some((_, header, batch))) if header.check_crc(&batch).is_ok() => found.push(header),
            Ok(Some(_)) | Err(ScanError::Corrupt { .. }) => {
                scan.skip_corrupt(at, |_| true)?;
            }
            Err(ScanError::Storage(error)) => return Err(error),
        }
    }
}

/// The offset after the last intact batch of a segment whose end offset is unknown.
pub(crate) fn end_offset_of_intact_batches(
    file: Arc<DiskFile>,
    size: u32,
    base_offset: i64,
) -> Result<i64, StorageError> {
    let mut batches = IntegrityScanner::new(file, size, base_offset..i64::MAX)?;
    let mut end = base_offset;
    while let Some(found) = batches.next()? {
        if let ScanItem::Batch(_, header, _) = found {
            end = header.next_offset();
        }
    }
    Ok(end)
}
