//! Checks the batches of a snapshot (KIP-630) and of the following segments, and applies their records.

use std::io::Read;

use bytes::Bytes;
use kafka::{DecodeError, Decoder};
use metadata::adopted::LogEnd;
use records::{BatchError, BatchHeader, Codec, ControlRecord, HEADER_BYTES, RecordIter};

use crate::conversion::convert;
use crate::error::corrupt;
use crate::state::ReplayedMetadata;
use crate::{KraftMetadata, LogError};

/// The maximum size of a batch to read: twice the largest that Kafka writes.
const BATCH_BYTES_MAX: usize = 16 << 20;

const SNAPSHOT_HEADER: ControlRecord = ControlRecord::Other(3);
const SNAPSHOT_FOOTER: ControlRecord = ControlRecord::Other(4);
const VOTERS: ControlRecord = ControlRecord::Other(6);

/// The state of a KRaft log that has been replayed up to some offset. The default is an empty log
/// without a snapshot.
#[derive(Default)]
pub struct Replay {
    state: ReplayedMetadata,
    voters: Vec<i32>,
    snapshot_end: LogEnd,
    end: LogEnd,
    /// The offset after the last batch of the segments, even if the snapshot covers that batch.
    segments_end: i64,
}

impl Replay {
    pub fn from_snapshot(end: LogEnd, file: impl Read) -> Result<Self, LogError> {
        let mut replay = Self { snapshot_end: end, end, ..Self::default() };
        let (mut next_offset, mut is_complete) = (0, false);
        for_each_batch(file, |header, batch| {
            check_offset(header.base_offset, next_offset)?;
            let control = replay.verify_and_apply_batch(header, batch)?;
            if next_offset == 0 && control != Some(SNAPSHOT_HEADER) {
                return Err(corrupt("the snapshot has no header"));
            }
            (next_offset, is_complete) = (header.next_offset(), control == Some(SNAPSHOT_FOOTER));
            Ok(())
        })?;
        if !is_complete {
            return Err(corrupt("the snapshot has no footer"));
        }
        // A snapshot at offset 0 was written by `kafka-storage format`. Keep its voters but discard
        // its records, because the first leader writes its own bootstrap records to the log.
        if end.offset == 0 {
            replay.state = ReplayedMetadata::default();
        }
        Ok(replay)
    }

    /// Checks and applies the batches of a segment. On [`LogError::Truncated`], all complete
    /// batches have been applied.
    pub fn apply_segment(&mut self, base_offset: i64, file: impl Read) -> Result<(), LogError> {
        if base_offset > self.end.offset {
            check_offset(base_offset, self.end.offset)?;
        }
        self.segments_end = base_offset;
        for_each_batch(file, |header, batch| {
            // Validate the offset here and the epoch below, because the CRC covers neither.
            check_offset(header.base_offset, self.segments_end)?;
            self.segments_end = header.next_offset();
            // Skip a batch that the snapshot covers, even if its CRC is wrong.
            if self.segments_end <= self.snapshot_end.offset {
                return Ok(());
            }
            check_offset(header.base_offset, self.end.offset)?;
            // Check the leader epoch. It may increase only at a control batch, because each new
            // leader writes one first.
            let (before, epoch) = (self.end.epoch, header.partition_leader_epoch);
            if epoch < before || (epoch > before && !header.is_control()) {
                return Err(corrupt(format!("epoch {epoch} cannot follow epoch {before}")));
            }
            self.verify_and_apply_batch(header, batch)?;
            self.end = LogEnd { epoch, offset: self.segments_end };
            Ok(())
        })
    }

    /// Fails if the metadata log's end offset is below `offset`, the offset of one of its snapshots.
    pub(crate) fn check_log_reaches_offset(&self, offset: i64) -> Result<(), LogError> {
        let end = self.segments_end;
        match end >= offset {
            true => Ok(()),
            false => Err(corrupt(format!("it ends at offset {end}, but once reached {offset}"))),
        }
    }

    pub fn finish(self) -> Result<KraftMetadata, LogError> {
        convert(self.state, self.end, self.voters)
    }

    /// Checks the CRC of a batch and applies its records. For a control batch, returns its first record.
    fn verify_and_apply_batch(
        &mut self,
        header: &BatchHeader,
        batch: &Bytes,
    ) -> Result<Option<ControlRecord>, LogError> {
        header.check_crc(batch)?;
        if header.codec()? != Codec::None {
            return Err(LogError::TooNew("a compressed batch".into()));
        }
        let mut first = None;
        for record in RecordIter::new(batch, BATCH_BYTES_MAX)? {
            let record = record?;
            let control = header.is_control().then(|| ControlRecord::parse(&record)).transpose()?;
            let value = record.value.unwrap_or_default();
            match control {
                None => self.state.apply_or_buffer_record(value)?,
                Some(VOTERS) => self.voters = decode_voters(value)?,
                Some(_) => {}
            }
            first = first.or(control);
        }
        Ok(first)
    }
}

fn check_offset(found: i64, expected: i64) -> Result<(), LogError> {
    match found == expected {
        true => Ok(()),
        false => Err(corrupt(format!("expected offset {expected}, found {found}"))),
    }
}

fn for_each_batch(
    mut file: impl Read,
    mut visit: impl FnMut(&BatchHeader, &Bytes) -> Result<(), LogError>,
) -> Result<(), LogError> {
    let mut position = 0;
    while let Some((header, batch)) =
        read_batch(&mut file, position).map_err(|it| it.at_byte(position))?
    {
        visit(&header, &batch).map_err(|it| it.at_byte(position))?;
        position += batch.len();
    }
    Ok(())
}

fn read_batch(
    file: &mut impl Read,
    position: usize,
) -> Result<Option<(BatchHeader, Bytes)>, LogError> {
    let mut batch = Vec::new();
    if file.take(HEADER_BYTES as u64).read_to_end(&mut batch)? == 0 {
        return Ok(None);
    }
    let header = match BatchHeader::parse(&batch) {
        Err(BatchError::Incomplete { .. }) => return Err(LogError::Truncated(position)),
        Err(BatchError::UnsupportedFormat(magic)) => return Err(corrupt(format!("magic {magic}"))),
        parsed => parsed?,
    };
    let size = header.size_bytes();
    if size > BATCH_BYTES_MAX {
        return Err(corrupt(format!("its length of {size} bytes is impossible")));
    }
    file.take((size - HEADER_BYTES) as u64).read_to_end(&mut batch)?;
    if batch.len() < size {
        return Err(LogError::Truncated(position));
    }
    Ok(Some((header, batch.into())))
}

/// The ids in a `VotersRecord` (KIP-853).
fn decode_voters(value: Bytes) -> Result<Vec<i32>, LogError> {
    let mut d = Decoder::new(value);
    match d.i16()? {
        0 => Ok(d.array(true, 0, 20, decode_voter)?),
        version => Err(LogError::TooNew(format!("version {version} of the voters record"))),
    }
}

fn decode_voter(d: &mut Decoder, version: i16) -> Result<i32, DecodeError> {
    let (id, _directory) = (d.i32()?, d.uuid()?);
    d.array(true, version, 5, |d, _| {
        let _endpoint = (d.string(true)?, d.string(true)?, d.u16()?);
        d.skip_tags()
    })?;
    let _kraft_versions = (d.i16()?, d.i16()?, d.skip_tags()?);
    d.skip_tags()?;
    Ok(id)
}
