//! Building a batch from records: for coordinators, tools, and the log cleaner.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::header::{
    ATTRIBUTES_AT, CODEC_MASK, CONTROL_BIT, DELETE_HORIZON_BIT, HEADER_BYTES, LOG_OVERHEAD_BYTES,
    NO_PARTITION_LEADER_EPOCH, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, NO_TIMESTAMP,
    TIMESTAMP_TYPE_BIT, TRANSACTIONAL_BIT, write_crc,
};
use crate::record::{check_length, read_varint, read_varlong};
use crate::{BatchError, BatchHeader, Codec, Record, TimestampType, compress, decompress};

/// Collects records and encodes them as one batch. Set the public fields as needed, push records in
/// the order of their offsets, then build.
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    pub base_offset: i64,
    /// Overrides the batch's last offset, to preserve it when compaction removes the last records.
    pub last_offset: Option<i64>,
    pub partition_leader_epoch: i32,
    pub compression: Codec,
    /// The batch's timestamp type. With `LogAppendTime`, the largest record timestamp becomes the
    /// batch's append time.
    pub timestamp_type: TimestampType,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub base_sequence: i32,
    pub is_transactional: bool,
    pub is_control: bool,
    /// The delete horizon, which replaces the base timestamp (KIP-534). Set it before adding any
    /// record.
    pub delete_horizon_ms: Option<i64>,
    /// Overrides the batch's max timestamp, so that a compacted batch keeps its original value.
    pub max_timestamp: Option<i64>,
    records: BytesMut,
    scratch: BytesMut,
    count: i32,
    base_timestamp: Option<i64>,
    largest_timestamp: i64,
    last_pushed: i64,
    overflow: bool,
}

impl BatchBuilder {
    /// Starts an uncompressed batch with no producer id and `CreateTime` timestamps.
    pub fn new(base_offset: i64) -> Self {
        Self {
            base_offset,
            last_offset: None,
            partition_leader_epoch: NO_PARTITION_LEADER_EPOCH,
            compression: Codec::None,
            timestamp_type: TimestampType::CreateTime,
            producer_id: NO_PRODUCER_ID,
            producer_epoch: NO_PRODUCER_EPOCH,
            base_sequence: NO_SEQUENCE,
            is_transactional: false,
            is_control: false,
            delete_horizon_ms: None,
            max_timestamp: None,
            records: BytesMut::new(),
            scratch: BytesMut::new(),
            count: 0,
            base_timestamp: None,
            largest_timestamp: NO_TIMESTAMP,
            last_pushed: base_offset,
            overflow: false,
        }
    }

    /// Starts a batch with the offsets, epoch, producer, sequence and codec of `header`, to hold a
    /// subset of that batch's records.
    pub fn from_header(header: &BatchHeader) -> Result<Self, BatchError> {
        Ok(Self {
            last_offset: Some(header.last_offset()),
            partition_leader_epoch: header.partition_leader_epoch,
            compression: header.codec()?,
            timestamp_type: header.timestamp_type(),
            producer_id: header.producer_id,
            producer_epoch: header.producer_epoch,
            base_sequence: header.base_sequence,
            is_transactional: header.is_transactional(),
            is_control: header.is_control(),
            delete_horizon_ms: header.delete_horizon_ms(),
            ..Self::new(header.base_offset)
        })
    }

    /// Appends a record at its own offset, which may leave a gap.
    pub fn push(&mut self, record: &Record) {
        self.push_parts(
            record.offset,
            record.timestamp,
            record.key.as_deref(),
            record.value.as_deref(),
            &record.headers,
        );
    }

    /// Appends a record at the next offset.
    pub fn push_next(&mut self, timestamp: i64, key: Option<&[u8]>, value: Option<&[u8]>) {
        let offset = if self.count == 0 { self.base_offset } else { self.last_pushed + 1 };
        self.push_parts(offset, timestamp, key, value, &[]);
    }

    fn push_parts(
        &mut self,
        offset: i64,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[(Bytes, Option<Bytes>)],
    ) {
        let base_timestamp =
            *self.base_timestamp.get_or_insert(self.delete_horizon_ms.unwrap_or(timestamp));
        let body = &mut self.scratch;
        body.clear();
        body.put_i8(0);
        put_varlong(body, timestamp.wrapping_sub(base_timestamp));
        put_varlong(body, offset - self.base_offset);
        put_nullable(body, key);
        put_nullable(body, value);
        put_varlong(body, headers.len() as i64);
        for (key, value) in headers {
            put_nullable(body, Some(key));
            put_nullable(body, value.as_deref());
        }
        put_varlong(&mut self.records, body.len() as i64);
        self.records.put_slice(body);
        self.overflow |= i32::try_from(offset - self.base_offset).is_err();
        self.count += 1;
        self.last_pushed = offset;
        self.largest_timestamp = self.largest_timestamp.max(timestamp);
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Bytes of the batch so far, before compression.
    pub fn size_bytes(&self) -> usize {
        HEADER_BYTES + self.records.len()
    }

    /// Encodes the batch. Fails if an offset delta or the size overflows its field.
    pub fn build(&self) -> Result<Bytes, BatchError> {
        // As in Kafka, leave an empty batch uncompressed.
        let compression = if self.count == 0 { Codec::None } else { self.compression };
        let compressed;
        let records: &[u8] = match compression {
            Codec::None => &self.records,
            codec => {
                compressed = compress(codec, &self.records);
                &compressed
            }
        };
        let last_offset = self.last_offset.unwrap_or(self.last_pushed);
        let last_offset_delta = i32::try_from(last_offset - self.base_offset);
        let batch_length = i32::try_from(HEADER_BYTES - LOG_OVERHEAD_BYTES + records.len());
        let (Ok(last_offset_delta), Ok(batch_length), false) =
            (last_offset_delta, batch_length, self.overflow)
        else {
            return Err(BatchError::Invalid("a batch holds 2 GiB and 2^31 offsets at most".into()));
        };
        let mut batch = BytesMut::with_capacity(HEADER_BYTES + records.len());
        batch.put_i64(self.base_offset);
        batch.put_i32(batch_length);
        batch.put_i32(self.partition_leader_epoch);
        batch.put_i8(2);
        batch.put_u32(0);
        batch.put_i16(self.attributes(compression));
        batch.put_i32(last_offset_delta);
        batch.put_i64(self.delete_horizon_ms.or(self.base_timestamp).unwrap_or(NO_TIMESTAMP));
        batch.put_i64(self.max_timestamp.unwrap_or(self.largest_timestamp));
        batch.put_i64(self.producer_id);
        batch.put_i16(self.producer_epoch);
        batch.put_i32(self.base_sequence);
        batch.put_i32(self.count);
        batch.put_slice(records);
        write_crc(&mut batch);
        Ok(batch.freeze())
    }

    fn attributes(&self, compression: Codec) -> i16 {
        let bit = |set: bool, bit: i16| if set { bit } else { 0 };
        i16::from(compression.id())
            | bit(self.timestamp_type == TimestampType::LogAppendTime, TIMESTAMP_TYPE_BIT)
            | bit(self.is_transactional, TRANSACTIONAL_BIT)
            | bit(self.is_control, CONTROL_BIT)
            | bit(self.delete_horizon_ms.is_some(), DELETE_HORIZON_BIT)
    }
}

/// Re-encodes a produced batch with `codec` and consecutive offset deltas. `limit_bytes` caps the
/// decompressed size of its records.
pub fn recompress_and_renumber(
    batch: &Bytes,
    codec: Codec,
    limit_bytes: usize,
) -> Result<Bytes, BatchError> {
    let header = BatchHeader::parse_produced(batch)?;
    let payload = batch.slice(HEADER_BYTES..header.size_bytes());
    let mut source = decompress(header.codec()?, &payload, limit_bytes)?;
    let mut records = BytesMut::with_capacity(source.len());
    let mut prefix = BytesMut::new();
    for offset_delta in 0..header.records_count {
        let length = check_length(read_varint(&mut source)?, &source, "record")?;
        let mut body = source.split_to(length);
        prefix.clear();
        prefix
            .put_u8(body.try_get_u8().map_err(|_| BatchError::Invalid("an empty record".into()))?);
        put_varlong(&mut prefix, read_varlong(&mut body)?);
        read_varint(&mut body)?;
        put_varlong(&mut prefix, offset_delta.into());
        put_varlong(&mut records, (prefix.len() + body.len()) as i64);
        records.put_slice(&prefix);
        records.put_slice(&body);
    }
    drop(source);
    let mut copy = [&batch[..HEADER_BYTES], &compress(codec, &records)].concat();
    let batch_length = i32::try_from(copy.len() - LOG_OVERHEAD_BYTES)
        .map_err(|_| BatchError::TooLarge { limit_bytes: i32::MAX as usize })?;
    (&mut copy[8..LOG_OVERHEAD_BYTES]).put_i32(batch_length);
    (&mut copy[ATTRIBUTES_AT..]).put_i16(header.attributes & !CODEC_MASK | i16::from(codec.id()));
    write_crc(&mut copy);
    Ok(copy.into())
}

fn put_nullable(buffer: &mut BytesMut, bytes: Option<&[u8]>) {
    match bytes {
        None => put_varlong(buffer, -1),
        Some(bytes) => {
            put_varlong(buffer, bytes.len() as i64);
            buffer.put_slice(bytes);
        }
    }
}

/// Writes a zigzag varint. It serves 32-bit fields too, because their encoding is the same.
fn put_varlong(buffer: &mut BytesMut, value: i64) {
    let mut zigzag = ((value << 1) ^ (value >> 63)) as u64;
    while zigzag >= 0x80 {
        buffer.put_u8(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    buffer.put_u8(zigzag as u8);
}
