//! Record batches as JSON values, including invalid ones.

use anyhow::Result;
use bytes::Bytes;
use records::{BatchBuilder, BatchError, Codec, HEADER_BYTES, RecordIter};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

const MAGIC_AT: usize = 16;
const CRC_AT: usize = 17;
const ATTRIBUTES_AT: usize = 21;

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum BatchDefect {
    Crc,
    Magic,
    Truncated,
    Count,
    LastOffset,
    BaseOffset,
    MaxTimestamp,
    Control,
    NoRecords,
    NoBatch,
    TwoBatches,
}

impl BatchDefect {
    pub(crate) const ALL: [Self; 11] = [
        Self::Crc,
        Self::Magic,
        Self::Truncated,
        Self::Count,
        Self::LastOffset,
        Self::BaseOffset,
        Self::MaxTimestamp,
        Self::Control,
        Self::NoRecords,
        Self::NoBatch,
        Self::TwoBatches,
    ];
}

#[derive(Deserialize)]
struct BatchSpec {
    codec: u8,
    /// The producer id, producer epoch and base sequence.
    producer: (i64, i16, i32),
    transactional: bool,
    /// The timestamp, key and value of each record.
    records: Vec<(i64, Option<String>, Option<String>)>,
    defect: Option<BatchDefect>,
}

pub(crate) fn encode(value: &Value) -> Result<Vec<u8>> {
    let batch = BatchSpec::deserialize(value)?;
    let mut builder = BatchBuilder::new(0);
    builder.compression = Codec::from_id(batch.codec)?;
    (builder.producer_id, builder.producer_epoch, builder.base_sequence) = batch.producer;
    builder.is_transactional = batch.transactional;
    match batch.defect {
        Some(BatchDefect::LastOffset) => builder.last_offset = Some(9),
        Some(BatchDefect::BaseOffset) => builder.base_offset = 7,
        Some(BatchDefect::MaxTimestamp) => builder.max_timestamp = Some(-1),
        Some(BatchDefect::Control) => builder.is_control = true,
        Some(BatchDefect::NoRecords) => return Ok(builder.build()?.into()),
        _ => {}
    }
    for (timestamp, key, value) in &batch.records {
        let [key, value] = [key, value].map(|it| it.as_deref().map(str::as_bytes));
        builder.push_next(*timestamp, key, value);
    }
    let mut bytes = builder.build()?.to_vec();
    match batch.defect {
        Some(BatchDefect::Crc) => bytes[CRC_AT] ^= 1,
        Some(BatchDefect::Magic) => bytes[MAGIC_AT] = 1,
        Some(BatchDefect::Truncated) => bytes.truncate(bytes.len() - 1),
        Some(BatchDefect::Count) => {
            bytes[HEADER_BYTES - 1] += 1;
            let crc = records::crc32c(&bytes[ATTRIBUTES_AT..]);
            bytes[CRC_AT..ATTRIBUTES_AT].copy_from_slice(&crc.to_be_bytes());
        }
        Some(BatchDefect::NoBatch) => bytes.clear(),
        Some(BatchDefect::TwoBatches) => bytes.extend_from_within(..),
        _ => {}
    }
    Ok(bytes)
}

/// The complete batches of a fetch response. Clients ignore a partial one at the end.
pub(crate) fn decode(bytes: &Bytes) -> Result<Vec<Value>> {
    let mut batches = Vec::new();
    for batch in records::batches(bytes) {
        if let Err(BatchError::Incomplete { .. }) = batch {
            break;
        }
        let (range, header) = batch?;
        let batch = bytes.slice(range);
        header.check_crc(&batch)?;
        let mut contents = Vec::new();
        for record in RecordIter::new(&batch, 1 << 20)? {
            let record = record?;
            let content = format!("{} {:?} {:?}", record.offset, record.key, record.value);
            contents.push(json!({"Content": content, "Timestamp": record.timestamp}));
        }
        batches.push(json!({
            "BaseOffset": header.base_offset, "LastOffset": header.last_offset(),
            "LeaderEpoch": header.partition_leader_epoch, "Attributes": header.attributes,
            "MaxTimestamp": header.max_timestamp, "ProducerId": header.producer_id,
            "ProducerEpoch": header.producer_epoch, "BaseSequence": header.base_sequence,
            "Records": contents,
        }));
    }
    Ok(batches)
}
