//! The encoding of records, commands and outcomes: one byte of format version, then postcard.
//!
//! The raft log, snapshots, the extra fields of znodes and gRPC all use this encoding. Postcard
//! encodes an enum variant by its index and a struct as its fields in order, so variants are only
//! ever appended and a changed entity gets a new variant. `tests/codec.rs` pins the bytes.
//!
//! The format version of a message is the lowest `janus.version` that has all of its contents. An
//! older server therefore reads every message that it understands, and reports the others as too
//! new instead of corrupt.

use std::convert::Infallible;

use postcard::ser_flavors::Flavor;
use serde::Serialize;
use serde::de::DeserializeOwned;
use util::errors::root_cause;

use crate::features::{INITIAL, LATEST, Level};
use crate::{Command, CommandResult, Record};

/// The newest format that this build reads.
pub const FORMAT_VERSION: u8 = LATEST as u8;

/// The format version byte of values that are encoded for hashing. It never changes, because
/// different builds compare the hashes.
const HASHED_FORMAT: u8 = 1;

/// The maximum encoded size of a batch. tonic accepts messages of 4 MiB, and ZooKeeper (jute) of 1
/// MiB.
pub const BATCH_BYTES_MAX: usize = 1 << 20;

/// Values up to this encoded size are hashed from a buffer on the stack.
const SMALL_BYTES_MAX: usize = 512;

/// Why decoding failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The data was written by a newer release, in a format that this build cannot read.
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
    encode(required_janus_version(records), records)
}

/// Decodes a batch of records.
pub fn decode_records(bytes: &[u8]) -> Result<Vec<Record>, DecodeError> {
    decode(bytes, "records")
}

/// Encodes a command that a broker or a tool sends to the controller.
pub fn encode_command(command: &Command) -> Vec<u8> {
    encode(command.required_janus_version(), command)
}

/// Decodes a command that a broker or a tool sends to the controller.
pub fn decode_command(bytes: &[u8]) -> Result<Command, DecodeError> {
    decode(bytes, "command")
}

/// Encodes the controller's response to a command.
pub fn encode_outcome(outcome: &CommandResult) -> Vec<u8> {
    let level = match outcome {
        Ok(records) => required_janus_version(records),
        Err(error) => error.required_janus_version(),
    };
    encode(level, outcome)
}

/// Decodes the controller's response to a command.
pub fn decode_outcome(bytes: &[u8]) -> Result<CommandResult, DecodeError> {
    decode(bytes, "outcome")
}

/// The number of bytes that a record adds to an encoded batch.
pub fn encoded_len(record: &Record) -> usize {
    postcard::serialized_size(record).expect("counting bytes cannot fail")
}

/// The maximum size of a batch header: the format version and the record count.
pub const BATCH_OVERHEAD_BYTES: usize = 1 + 10;

/// Splits records into batches of at most [`BATCH_BYTES_MAX`] encoded bytes. A single record that
/// is larger than that gets a batch of its own, which stores reject.
pub fn split_into_batches(records: &[Record]) -> impl Iterator<Item = &[Record]> {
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

fn required_janus_version(records: &[Record]) -> Level {
    records.iter().map(Record::required_janus_version).max().unwrap_or(INITIAL)
}

pub(crate) fn encode<T: Serialize + ?Sized>(level: Level, value: &T) -> Vec<u8> {
    let format = u8::try_from(level).unwrap_or(u8::MAX);
    postcard::serialize_with_flavor(value, Appending(vec![format]))
        .expect("memory takes everything")
}

/// An output buffer for the postcard serializer that pushes single bytes. Most encoded fields are
/// one byte long, and postcard's built-in buffers call `memcpy` for each.
struct Appending(Vec<u8>);

impl Flavor for Appending {
    type Output = Vec<u8>;
    type PushError = Infallible;
    type FinalizeError = Infallible;

    #[inline]
    fn try_push(&mut self, byte: u8) -> Result<(), Infallible> {
        self.0.push(byte);
        Ok(())
    }

    fn finalize(self) -> Result<Vec<u8>, Infallible> {
        Ok(self.0)
    }
}

/// The number of records in a batch that [`decode_records`] has accepted, and their bytes.
pub(crate) fn split_record_count(batch: &[u8]) -> (usize, &[u8]) {
    postcard::take_from_bytes(&batch[1..]).expect("a valid batch begins with its length")
}

/// Encodes `value` for hashing, and passes the bytes to `read`. Small values, which are the vast
/// majority, are encoded without allocating. That matters because a broker failure can change
/// 100,000 metadata entries, each of which is hashed.
pub(crate) fn with_bytes_for_hashing<T: Serialize + ?Sized, R>(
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

/// Decodes a value. A corrupt length field cannot exhaust memory, because serde limits what it
/// preallocates.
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
            Err(error) => Err(malformed(root_cause(&error))),
        },
    }
}
