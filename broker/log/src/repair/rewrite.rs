//! The part of a repair that runs without the partition's lock: it syncs the overwritten bytes, or
//! writes a new segment file.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use mutants::RecoveryPath;

use super::{RepairError, Replacement};
use crate::abort_index::AbortedTransaction;
use crate::cleaner::CleanedSegment;
use crate::config::LogConfig;
use crate::disk::{DiskFile, StorageError};
use crate::removal::RemovalReason;
use crate::segment::{LogLocation, Segment, end_offset_of_intact_batches};
use crate::shared::FileId;
use crate::unreadable::FILLER;

const BLOCK_BYTES: u32 = 1 << 20;

/// The disk I/O that completes the repair of a corrupt segment. It runs without the partition's
/// lock. The log must not be compacted or moved meanwhile.
#[derive(Debug)]
pub struct PendingRepairIo(pub(super) RepairAction);

#[derive(Debug)]
pub(super) enum RepairAction {
    Sync(Arc<DiskFile>),
    Rewrite(Box<SegmentRewrite>),
}

#[derive(Debug)]
pub(super) struct SegmentRewrite {
    pub(super) location: LogLocation,
    pub(super) config: LogConfig,
    /// `None` if the file cannot be opened.
    pub(super) source: Option<Arc<DiskFile>>,
    pub(super) file_id: FileId,
    pub(super) size: u32,
    pub(super) offsets: Range<i64>,
    pub(super) modified_ms: i64,
    pub(super) replaced: Range<u32>,
    /// The ranges that may be copied as corrupt bytes. Any other read error fails the rewrite,
    /// because it may be transient, and this replica may have the only intact copy.
    pub(super) unreadable: Arc<[Range<u32>]>,
    pub(super) replacement: Replacement,
    pub(super) aborts: Vec<AbortedTransaction>,
    pub(super) truncations: u32,
}

impl PendingRepairIo {
    /// Makes the repaired batches durable. Returns a new segment if the repair had to rewrite the
    /// file; pass that segment to [`crate::Log::replace_segments`].
    pub fn execute(self) -> Result<Option<CleanedSegment>, RepairError> {
        match self.0 {
            RepairAction::Sync(file) => Ok(file.sync().map(|()| None)?),
            RepairAction::Rewrite(rewrite) => rewrite.execute().map(Some),
        }
    }
}

impl SegmentRewrite {
    fn execute(&self) -> Result<CleanedSegment, RepairError> {
        let mut segment =
            Segment::create_cleaned(&self.location, self.offsets.start, self.modified_ms)?;
        if let Err(error) = self.write(&mut segment) {
            segment.discard(&self.location)?;
            return Err(error);
        }
        mutants::mark_reached(RecoveryPath::RepairByRewrite);
        Ok(CleanedSegment {
            sources: vec![self.file_id],
            segment,
            end_offset: self.offsets.end,
            purged_offset: 0,
            truncations: self.truncations,
            reason: match self.source {
                Some(_) => RemovalReason::Repaired,
                None => RemovalReason::Unreadable,
            },
        })
    }

    fn write(&self, segment: &mut Segment) -> Result<(), RepairError> {
        let file = segment.log_file(&self.location)?;
        let mut append = |bytes: &[u8]| {
            file.write_at(segment.size.into(), bytes)?;
            segment.size += bytes.len() as u32;
            Ok::<(), StorageError>(())
        };
        self.copy(0..self.replaced.start, &mut append)?;
        append(&self.replacement.batches)?;
        self.copy(self.replaced.end..self.size, &mut append)?;

        // Reject a new file that ends beyond this segment's offsets: recovery uses the last batch
        // of a `.swap` file to decide which segments it replaces.
        if end_offset_of_intact_batches(file, segment.size, self.offsets.start)? > self.offsets.end
        {
            return Err(RepairError::CorruptEnd);
        }
        segment.index_intact_batches(
            &self.location,
            self.offsets.clone(),
            self.config.index_interval_bytes,
        )?;
        self.aborts
            .iter()
            .try_for_each(|abort| segment.append_to_txn_index(&self.location, *abort))?;
        Ok(segment.seal_and_sync_cleaned(&self.location)?)
    }

    fn copy(
        &self,
        bytes: Range<u32>,
        append: &mut impl FnMut(&[u8]) -> Result<(), StorageError>,
    ) -> Result<(), RepairError> {
        let Some(source) = &self.source else {
            // A few corrupt bytes stand for the rest of the file, so that the next scan finds it.
            return if bytes.is_empty() { Ok(()) } else { Ok(append(FILLER)?) };
        };
        let mut position = bytes.start;
        while position < bytes.end {
            let next = self.unreadable.iter().find(|it| it.end > position);
            let is_known_unreadable = next.is_some_and(|it| it.start <= position);
            let end =
                next.map_or(u32::MAX, |it| if is_known_unreadable { it.end } else { it.start });
            let (at, len) = (position.into(), BLOCK_BYTES.min(end.min(bytes.end) - position));
            let block = match is_known_unreadable {
                true => source.read_masking_bad_blocks(Bytes::new(), at, len as usize),
                false => source.read_at(at, len as usize),
            };
            match block {
                Err(error) if error.is_media_error() => return Err(RepairError::Unreadable(error)),
                block => append(&block?)?,
            }
            position += len;
        }
        Ok(())
    }
}
