//! The 61-byte header of a record batch: reading it, checking it, and patching it in place.
//!
//! ```text
//!  0 base_offset i64 | 8 batch_length i32 | 12 partition_leader_epoch i32 | 16 magic i8 | 17 crc u32
//! 21 attributes i16 | 23 last_offset_delta i32 | 27 base_timestamp i64 | 35 max_timestamp i64
//! 43 producer_id i64 | 51 producer_epoch i16 | 53 base_sequence i32 | 57 records_count i32 | 61 ...
//! ```
//!
//! The CRC covers everything from byte 21 on, so a leader assigns offset and epoch without touching
//! it (KIP-98).

use std::ops::Range;

use crate::{BatchError, Codec};

/// Bytes of a batch header, records excluded.
pub const HEADER_BYTES: usize = 61;
/// The size of the base offset and length fields, which `batch_length` does not include.
pub const LOG_OVERHEAD_BYTES: usize = 12;
/// The producer id of a batch from a non-idempotent producer.
pub const NO_PRODUCER_ID: i64 = -1;
/// The producer epoch of a batch from a non-idempotent producer.
pub const NO_PRODUCER_EPOCH: i16 = -1;
/// The base sequence of a batch from a non-idempotent producer.
pub const NO_SEQUENCE: i32 = -1;
/// The timestamp of a record whose producer set none.
pub const NO_TIMESTAMP: i64 = -1;
/// The leader epoch of a batch that no leader has seen yet.
pub const NO_PARTITION_LEADER_EPOCH: i32 = -1;

const MAGIC_AT: usize = 16;
const CRC_AT: usize = 17;
pub(crate) const ATTRIBUTES_AT: usize = 21;
const MAX_TIMESTAMP_AT: usize = 35;

pub(crate) const CODEC_MASK: i16 = 0x07;
pub(crate) const TIMESTAMP_TYPE_BIT: i16 = 0x08;
pub(crate) const TRANSACTIONAL_BIT: i16 = 0x10;
pub(crate) const CONTROL_BIT: i16 = 0x20;
pub(crate) const DELETE_HORIZON_BIT: i16 = 0x40;

/// Whether the producer or the leader sets a batch's timestamps (`message.timestamp.type`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    /// The producer sets a timestamp on each record.
    CreateTime,
    /// The leader sets one timestamp for the whole batch when it appends it.
    LogAppendTime,
}

/// The header of a record batch. [`BatchHeader::parse`] validates its fields, so that the
/// arithmetic in the methods cannot overflow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// The offset of the batch's first record. It stays the same if compaction removes that record.
    pub base_offset: i64,
    /// The size of the batch, excluding the 12 bytes of the base offset and this field.
    pub batch_length: i32,
    /// Epoch of the leader that appended the batch.
    pub partition_leader_epoch: i32,
    /// CRC-32C of everything from the attributes on.
    pub crc: u32,
    pub attributes: i16,
    /// The last offset minus the base offset. It stays the same if compaction removes records.
    pub last_offset_delta: i32,
    /// The base of the records' timestamp deltas. It is the delete horizon if that attribute is
    /// set.
    pub base_timestamp: i64,
    pub max_timestamp: i64,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub base_sequence: i32,
    /// The number of records in the batch; 0 if compaction has removed all of them.
    pub records_count: i32,
}

impl BatchHeader {
    /// Parses the header at the start of `bytes`, and validates its magic, length, offsets and
    /// counts. `bytes` need not contain the whole batch.
    pub fn parse(bytes: &[u8]) -> Result<Self, BatchError> {
        let header = Self::parse_checking_magic_and_length(bytes)?;
        header.check_structure()?;
        Ok(header)
    }

    /// Parses and validates the header of a batch from a producer. If the CRC matches but the
    /// offsets or counts are impossible, the error is `Invalid` (not retriable), where
    /// [`Self::parse`] would return `Corrupt` (retriable).
    pub fn parse_produced(bytes: &[u8]) -> Result<Self, BatchError> {
        let header = Self::parse_checking_magic_and_length(bytes)?;
        header.validate_produced(bytes)?;
        match header.base_offset {
            0 => Ok(header),
            other => Err(BatchError::Invalid(format!("the base offset must be 0, not {other}"))),
        }
    }

    /// Parses a header, validating only its magic and length.
    pub fn parse_checking_magic_and_length(bytes: &[u8]) -> Result<Self, BatchError> {
        if let Some(&magic) = bytes.get(MAGIC_AT) {
            match magic as i8 {
                2 => (),
                old @ (0 | 1) => return Err(BatchError::UnsupportedFormat(old)),
                other => return Err(BatchError::Corrupt(format!("unknown magic {other}"))),
            }
        }
        if bytes.len() < HEADER_BYTES {
            return Err(BatchError::Incomplete { at: 0, needs: HEADER_BYTES, has: bytes.len() });
        }
        let header = Self {
            base_offset: i64::from_be_bytes(array_at(bytes, 0)),
            batch_length: i32::from_be_bytes(array_at(bytes, 8)),
            partition_leader_epoch: i32::from_be_bytes(array_at(bytes, 12)),
            crc: u32::from_be_bytes(array_at(bytes, CRC_AT)),
            attributes: i16::from_be_bytes(array_at(bytes, ATTRIBUTES_AT)),
            last_offset_delta: i32::from_be_bytes(array_at(bytes, 23)),
            base_timestamp: i64::from_be_bytes(array_at(bytes, 27)),
            max_timestamp: i64::from_be_bytes(array_at(bytes, MAX_TIMESTAMP_AT)),
            producer_id: i64::from_be_bytes(array_at(bytes, 43)),
            producer_epoch: i16::from_be_bytes(array_at(bytes, 51)),
            base_sequence: i32::from_be_bytes(array_at(bytes, 53)),
            records_count: i32::from_be_bytes(array_at(bytes, 57)),
        };
        if header.batch_length < (HEADER_BYTES - LOG_OVERHEAD_BYTES) as i32 {
            let length = header.batch_length;
            return Err(BatchError::Corrupt(format!("batch length {length} is below 49")));
        }
        Ok(header)
    }

    fn check_structure(&self) -> Result<(), BatchError> {
        let corrupt = |what: String| Err(BatchError::Corrupt(what));
        if !(0..=i64::MAX - (1 << 32)).contains(&self.base_offset) {
            return corrupt(format!("base offset {}", self.base_offset));
        }
        if self.last_offset_delta < 0 {
            return corrupt(format!("last offset delta {}", self.last_offset_delta));
        }
        // Check that the record count is at most `last_offset_delta + 1`. Subtract 1 from the count
        // instead, because that addition could overflow.
        if self.records_count < 0 || self.records_count - 1 > self.last_offset_delta {
            return corrupt(format!(
                "{} records within {} offsets",
                self.records_count,
                i64::from(self.last_offset_delta) + 1
            ));
        }
        Ok(())
    }

    /// Bytes of the whole batch, header included.
    pub fn size_bytes(&self) -> usize {
        LOG_OVERHEAD_BYTES + self.batch_length as usize
    }

    pub fn last_offset(&self) -> i64 {
        self.base_offset + i64::from(self.last_offset_delta)
    }

    /// The offset after the batch's last offset.
    pub fn next_offset(&self) -> i64 {
        self.last_offset() + 1
    }

    /// Whether the batch has a record at each of its offsets, so that compaction has removed none.
    pub fn has_all_records(&self) -> bool {
        self.records_count - 1 == self.last_offset_delta
    }

    /// The batch's compression codec. Fails if Kafka does not define the codec id.
    pub fn codec(&self) -> Result<Codec, BatchError> {
        Codec::from_id((self.attributes & CODEC_MASK) as u8)
    }

    pub fn timestamp_type(&self) -> TimestampType {
        match self.attributes & TIMESTAMP_TYPE_BIT {
            0 => TimestampType::CreateTime,
            _ => TimestampType::LogAppendTime,
        }
    }

    pub fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL_BIT != 0
    }

    /// Whether this is a control batch, which holds markers instead of client records.
    pub fn is_control(&self) -> bool {
        self.attributes & CONTROL_BIT != 0
    }

    /// When the tombstones of the batch may be removed (KIP-534); `None` until the cleaner set it.
    pub fn delete_horizon_ms(&self) -> Option<i64> {
        (self.attributes & DELETE_HORIZON_BIT != 0).then_some(self.base_timestamp)
    }

    /// Whether the batch is from an idempotent or transactional producer.
    pub fn has_producer_id(&self) -> bool {
        self.producer_id > NO_PRODUCER_ID
    }

    /// Sequence number of the last record. Sequence numbers wrap from `i32::MAX` to 0.
    pub fn last_sequence(&self) -> i32 {
        match self.base_sequence {
            NO_SEQUENCE => NO_SEQUENCE,
            base => increment_sequence(base, self.last_offset_delta),
        }
    }

    /// Compares the CRC with the bytes of the whole batch.
    pub fn check_crc(&self, batch: &[u8]) -> Result<(), BatchError> {
        let covered = batch
            .get(ATTRIBUTES_AT..self.size_bytes())
            .ok_or(BatchError::Incomplete { at: 0, needs: self.size_bytes(), has: batch.len() })?;
        let computed = crc32c(covered);
        if computed != self.crc {
            return Err(BatchError::Corrupt(format!(
                "CRC is {computed:#010x}, but the stored CRC is {:#010x}",
                self.crc
            )));
        }
        Ok(())
    }

    /// Runs the checks that a leader applies to a produced batch, beyond those of [`Self::parse`].
    pub fn validate_produced(&self, batch: &[u8]) -> Result<(), BatchError> {
        self.check_crc(batch)?;
        self.codec()?;
        let invalid = |what: String| Err(BatchError::Invalid(what));
        if self.records_count <= 0 {
            return invalid(format!("it declares {} records", self.records_count));
        }
        if self.records_count - 1 != self.last_offset_delta {
            return invalid(format!(
                "it declares {} records and a last offset delta of {}",
                self.records_count, self.last_offset_delta
            ));
        }
        if self.has_producer_id() && (self.base_sequence < 0 || self.producer_epoch < 0) {
            return invalid(format!(
                "producer {} with epoch {} and sequence {}",
                self.producer_id, self.producer_epoch, self.base_sequence
            ));
        }
        if self.is_control() {
            return invalid("clients may not write control records".into());
        }
        Ok(())
    }
}

/// The sequence number `increment` records after `sequence`: wraps from `i32::MAX` to 0.
pub fn increment_sequence(sequence: i32, increment: i32) -> i32 {
    ((i64::from(sequence) + i64::from(increment)) & i64::from(i32::MAX)) as i32
}

/// CRC-32C (Castagnoli), as record batches use it.
pub fn crc32c(bytes: &[u8]) -> u32 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, bytes) as u32
}

/// The batches of a record set in order; see [`Batches`].
pub fn batches(record_set: &[u8]) -> Batches<'_> {
    Batches { record_set, at: 0 }
}

/// Iterates over the batches of a record set, yielding each one's byte range and header. It stops
/// after an error. A truncated last batch yields [`BatchError::Incomplete`].
#[derive(Clone, Debug)]
pub struct Batches<'a> {
    record_set: &'a [u8],
    at: usize,
}

impl Iterator for Batches<'_> {
    type Item = Result<(Range<usize>, BatchHeader), BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        let at = self.at;
        let rest = &self.record_set[at..];
        if rest.is_empty() {
            return None;
        }
        self.at = self.record_set.len();
        let header = match BatchHeader::parse(rest) {
            Ok(header) => header,
            Err(BatchError::Incomplete { needs, has, .. }) => {
                return Some(Err(BatchError::Incomplete { at, needs, has }));
            }
            Err(error) => return Some(Err(error)),
        };
        let needs = header.size_bytes();
        if needs > rest.len() {
            return Some(Err(BatchError::Incomplete { at, needs, has: rest.len() }));
        }
        self.at = at + needs;
        Some(Ok((at..at + needs, header)))
    }
}

/// Sets the base offset of the first batch in `batch`. The CRC does not cover this field.
pub fn set_base_offset(batch: &mut [u8], base_offset: i64) {
    batch[..8].copy_from_slice(&base_offset.to_be_bytes());
}

/// Sets the leader epoch of the first batch in `batch`. The CRC does not cover this field.
pub fn set_partition_leader_epoch(batch: &mut [u8], leader_epoch: i32) {
    batch[12..MAGIC_AT].copy_from_slice(&leader_epoch.to_be_bytes());
}

/// Sets the log append time of a single batch, and recomputes its CRC.
pub fn set_log_append_time(batch: &mut [u8], log_append_time_ms: i64) {
    let attributes = i16::from_be_bytes(array_at(batch, ATTRIBUTES_AT)) | TIMESTAMP_TYPE_BIT;
    batch[ATTRIBUTES_AT..ATTRIBUTES_AT + 2].copy_from_slice(&attributes.to_be_bytes());
    set_max_timestamp(batch, log_append_time_ms);
}

/// Reads the max timestamp from the header of a batch.
pub fn max_timestamp(batch: &[u8]) -> i64 {
    i64::from_be_bytes(array_at(batch, MAX_TIMESTAMP_AT))
}

/// Sets the max timestamp of a single batch, and recomputes its CRC.
pub fn set_max_timestamp(batch: &mut [u8], max_timestamp: i64) {
    batch[MAX_TIMESTAMP_AT..MAX_TIMESTAMP_AT + 8].copy_from_slice(&max_timestamp.to_be_bytes());
    write_crc(batch);
}

pub(crate) fn write_crc(batch: &mut [u8]) {
    let crc = crc32c(&batch[ATTRIBUTES_AT..]);
    batch[CRC_AT..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
}

fn array_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    bytes[at..at + N].try_into().expect("a slice of N bytes is an array of N bytes")
}
