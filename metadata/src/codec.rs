//! Records, commands and outcomes as bytes: one byte of format version, then postcard.
//!
//! The raft log, snapshots, znode extras and gRPC all carry this. A postcard enum is its variant's
//! number, and a struct its fields in order: that is why variants are only ever appended and a
//! changed entity gets a new variant. `tests/codec.rs` pins the bytes.
//!
//! The format version of a message is the lowest `janus.version` that has all of its contents. An older server
//! therefore reads every message that it understands, and reports the others as too new instead of corrupt.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::features::{INITIAL, LATEST, Level};
use crate::{Command, Outcome, Record};

/// The newest format that this build reads.
pub const FORMAT_VERSION: u8 = LATEST as u8;

/// The first byte of every hashed value. It never changes, because different builds compare fingerprints.
const HASHED_FORMAT: u8 = 1;

/// Encoded size at which the driver cuts a batch: tonic receives 4 MiB, jute 1 MiB.
pub const BATCH_BYTES_MAX: usize = 1 << 20;

/// An encoded value up to this size is put on the stack to be hashed.
const SMALL_BYTES_MAX: usize = 512;

/// Why bytes are not what they should be.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// A newer program wrote this.
    #[error(
        "format {found} is newer than {FORMAT_VERSION}, the latest that this build supports; \
         upgrade this server first"
    )]
    NewerFormat { found: u8 },
    #[error("corrupt {what}: {reason}")]
    Malformed { what: &'static str, reason: String },
}

/// Encodes a batch of records.
pub fn encode_records(records: &[Record]) -> Vec<u8> {
    encode(level_of(records), records)
}

/// Decodes a batch of records.
pub fn decode_records(bytes: &[u8]) -> Result<Vec<Record>, DecodeError> {
    decode(bytes, "records")
}

/// Encodes what a broker or a tool asks of the controller.
pub fn encode_command(command: &Command) -> Vec<u8> {
    encode(command.level(), command)
}

/// Decodes what a broker or a tool asks of the controller.
pub fn decode_command(bytes: &[u8]) -> Result<Command, DecodeError> {
    decode(bytes, "command")
}

/// Encodes the controller's answer to a command.
pub fn encode_outcome(outcome: &Outcome) -> Vec<u8> {
    let level = match outcome {
        Ok(records) => level_of(records),
        Err(error) => error.level(),
    };
    encode(level, outcome)
}

/// Decodes the controller's answer to a command.
pub fn decode_outcome(bytes: &[u8]) -> Result<Outcome, DecodeError> {
    decode(bytes, "outcome")
}

/// What a record adds to an encoded batch, in bytes.
pub fn encoded_len(record: &Record) -> usize {
    postcard::serialize_with_flavor(record, postcard::ser_flavors::Size::default())
        .expect("counting bytes cannot fail")
}

/// The most bytes that a batch has beyond its records: the version and the count.
pub const BATCH_OVERHEAD_BYTES: usize = 1 + 10;

/// Cuts records into batches that are at most [`BATCH_BYTES_MAX`] encoded. A single record that is
/// larger than that makes a batch of its own, which stores refuse.
pub fn batches(records: &[Record]) -> impl Iterator<Item = &[Record]> {
    let mut rest = records;
    std::iter::from_fn(move || {
        let mut bytes = BATCH_OVERHEAD_BYTES;
        let fitting = rest.iter().take_while(|record| {
            bytes += encoded_len(record);
            bytes <= BATCH_BYTES_MAX
        });
        let count = fitting.count().max(1).min(rest.len());
        let (batch, after) = rest.split_at(count);
        rest = after;
        (!batch.is_empty()).then_some(batch)
    })
}

fn level_of(records: &[Record]) -> Level {
    records.iter().map(Record::level).max().unwrap_or(INITIAL)
}

pub(crate) fn encode<T: Serialize + ?Sized>(level: Level, value: &T) -> Vec<u8> {
    let format = u8::try_from(level).unwrap_or(u8::MAX);
    postcard::to_extend(value, vec![format]).expect("memory takes everything")
}

/// Reads the encoded value. Where it is small, as almost all are, no memory is allocated: a broker's death changes
/// 100,000 entries, and every image hashes each of them.
pub(crate) fn with_encoded<T: Serialize + ?Sized, R>(
    value: &T,
    read: impl FnOnce(&[u8]) -> R,
) -> R {
    let mut buffer = [0; SMALL_BYTES_MAX];
    buffer[0] = HASHED_FORMAT;
    match postcard::to_slice(value, &mut buffer[1..]).map(|body| body.len()) {
        Ok(length) => read(&buffer[..=length]),
        Err(_) => read(&encode(HASHED_FORMAT.into(), value)),
    }
}

/// Lengths inside are not trusted: serde allocates little ahead of the bytes that are there.
pub(crate) fn decode<T: DeserializeOwned>(
    bytes: &[u8],
    what: &'static str,
) -> Result<T, DecodeError> {
    let malformed = |reason: String| DecodeError::Malformed { what, reason };
    match bytes.split_first() {
        None => Err(malformed("the input is empty".into())),
        Some((0, _)) => Err(malformed("invalid format version 0".into())),
        Some((&found, _)) if found > FORMAT_VERSION => Err(DecodeError::NewerFormat { found }),
        Some((_, body)) => match postcard::take_from_bytes(body) {
            Ok((value, [])) => Ok(value),
            Ok((_, rest)) => Err(malformed(format!("{} trailing bytes", rest.len()))),
            Err(error) => Err(malformed(error.to_string())),
        },
    }
}
