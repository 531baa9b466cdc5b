//! Copies the bytes of a [`LogCut`] while the broker appends, compacts, truncates and deletes.
//!
//! Open files survive a compaction or a deletion. A truncation shows as batches that do not fit the
//! cut. In both cases the caller can ask for a new cut, and what was copied is not copied again.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::{FileExt, MetadataExt};

use kafka::PartitionId;
use metadata::backup::{LogCut, SegmentCut};
use records::{BatchHeader, BatchReader, HEADER_BYTES};

use crate::error::Error;
use crate::manifest::{BatchIdentity, LogCopy, Piece, SegmentCopy};
use crate::objects::{BUFFER_BYTES, ObjectWriter};

#[derive(Debug, thiserror::Error)]
pub(crate) enum CopyError {
    /// The log has changed since the cut, or is corrupt.
    #[error("{0}")]
    Source(String),
    #[error(transparent)]
    Backup(#[from] Error),
}

pub(crate) struct LogCopier {
    pub(crate) objects: ObjectWriter,
    /// The newest pieces of each segment, by its base offset.
    pieces: BTreeMap<(PartitionId, i64), Vec<Piece>>,
}

impl LogCopier {
    /// `earlier` are the copies that the part has, oldest first.
    pub(crate) fn new(objects: ObjectWriter, earlier: Vec<LogCopy>) -> Self {
        let segments = earlier.into_iter().flat_map(|log| {
            let key = log.key();
            log.segments.into_iter().map(move |it| ((key, it.base_offset), it.pieces))
        });
        Self { objects, pieces: segments.collect() }
    }

    pub(crate) fn copy(&mut self, key: PartitionId, cut: &LogCut) -> Result<LogCopy, CopyError> {
        let files = cut.segments.iter().map(open).collect::<Result<Vec<_>, _>>()?;
        let (mut segments, mut end_offset) = (Vec::new(), 0);
        for (segment, file) in cut.segments.iter().zip(files) {
            if segment.base_offset < end_offset {
                return Err(unfit(segment, "it overlaps the previous segment"));
            }
            let pieces = self.copy_segment(key, segment, file, cut.last_epoch)?;
            end_offset = pieces.last().map_or(segment.base_offset, |it| it.last_batch.next_offset);
            segments.push(SegmentCopy { base_offset: segment.base_offset, pieces });
        }
        if end_offset != cut.end_offset || segments.is_empty() {
            let reason = format!("the log ends at offset {end_offset}, not {}", cut.end_offset);
            return Err(CopyError::Source(reason));
        }
        let epochs = segments.iter().flat_map(|it| &it.pieces).map(|it| it.last_batch.leader_epoch);
        Ok(LogCopy {
            topic_id: key.0,
            partition: key.1,
            start_offset: cut.start_offset,
            end_offset,
            last_epoch: epochs.fold(cut.last_epoch, i32::max),
            segments,
        })
    }

    fn copy_segment(
        &mut self,
        key: PartitionId,
        segment: &SegmentCut,
        mut file: File,
        last_epoch: i32,
    ) -> Result<Vec<Piece>, CopyError> {
        let pieces = self.pieces.entry((key, segment.base_offset)).or_default();
        let mut position = 0_u64;
        let unchanged = pieces.iter().take_while(|piece| {
            position = position.saturating_add(piece.object.bytes);
            position <= segment.bytes
                && batch_ending_at(&file, position, piece.last_batch.bytes)
                    == Some(piece.last_batch)
                && self.objects.has(&piece.object)
        });
        pieces.truncate(unchanged.count());
        let mut position: u64 = pieces.iter().map(|it| it.object.bytes).sum();
        if position == segment.bytes {
            return Ok(pieces.clone());
        }

        file.seek(SeekFrom::Start(position)).map_err(|error| unfit(segment, error))?;
        let rest = BufReader::with_capacity(BUFFER_BYTES, file.take(segment.bytes - position));
        let (mut incoming, mut last) =
            (self.objects.begin()?, pieces.last().map(|it| it.last_batch));
        let mut last_timestamp = None;
        for batch in BatchReader::new(rest) {
            let (header, bytes) =
                batch.map_err(|error| unfit(segment, format!("at byte {position}: {error}")))?;
            if header.base_offset < last.map_or(segment.base_offset, |it| it.next_offset)
                || (0..header.partition_leader_epoch).contains(&last_epoch)
            {
                return Err(unfit(
                    segment,
                    format!("the batch at byte {position} is out of order"),
                ));
            }
            if let Some(last_batch) = last.filter(|_| incoming.is_full_before(bytes.len())) {
                let object = self.objects.finish(incoming)?;
                pieces.push(Piece { object, last_batch, last_timestamp });
                incoming = self.objects.begin()?;
            }
            incoming.write(&bytes)?;
            position += bytes.len() as u64;
            last = Some(BatchIdentity::of(&header));
            last_timestamp = self.objects.is_remote().then_some(header.max_timestamp);
        }
        let last_batch = last.filter(|_| position == segment.bytes);
        let last_batch = last_batch.ok_or_else(|| unfit(segment, "it has been truncated"))?;
        pieces.push(Piece { object: self.objects.finish(incoming)?, last_batch, last_timestamp });
        Ok(pieces.clone())
    }
}

fn open(segment: &SegmentCut) -> Result<File, CopyError> {
    let file = File::open(&segment.path).map_err(|error| unfit(segment, error))?;
    match file.metadata().map_err(|error| unfit(segment, error))?.ino() == segment.inode {
        true => Ok(file),
        false => Err(unfit(segment, "it has been replaced")),
    }
}

fn batch_ending_at(file: &File, end: u64, bytes: u64) -> Option<BatchIdentity> {
    let mut header = [0; HEADER_BYTES];
    file.read_exact_at(&mut header, end.checked_sub(bytes)?).ok()?;
    BatchHeader::parse(&header).ok().as_ref().map(BatchIdentity::of)
}

fn unfit(segment: &SegmentCut, reason: impl std::fmt::Display) -> CopyError {
    CopyError::Source(format!("{}: {reason}", segment.path.display()))
}
