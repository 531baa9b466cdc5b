//! The record batch (Kafka's message format v2) as a view of bytes. No IO, no clock.
//!
//! ```text
//!  Produce / Fetch / .log file
//!     bytes --> batches()        one (range, BatchHeader) per batch: lengths, magic, structure
//!                 |--> scan_records()                     checks every record, without allocating
//!                 |--> set_base_offset(), ...             patches the header in place
//!                 '--> RecordIter    opens a batch, with a limit on what it may inflate to
//!     BatchBuilder --> bytes         for coordinators, tools and the log cleaner
//! ```
//!
//! Read `header`, `record`, `compression`, `builder`, then `scan` and `stream`, which a leader uses
//! to validate produced batches. Every function that decompresses takes a limit, since a kilobyte
//! can expand to gigabytes.
//!
//! What this does not do: the formats v0 and v1 (Kafka 4 does not accept them either, KIP-724), and
//! any decision about where a batch goes.

mod builder;
mod compression;
mod header;
mod legacy;
mod lz4;
mod reader;
mod record;
mod scan;
mod stream;
mod transaction;

pub use builder::{BatchBuilder, recompress_and_renumber};
pub use compression::{Codec, compress, decompress};
pub use header::{
    BatchHeader, Batches, HEADER_BYTES, LOG_OVERHEAD_BYTES, NO_PARTITION_LEADER_EPOCH,
    NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, NO_TIMESTAMP, TimestampType, batches, crc32c,
    increment_sequence, max_timestamp, set_base_offset, set_log_append_time, set_max_timestamp,
    set_partition_leader_epoch,
};
pub use legacy::LegacyHeader;
pub use reader::{BatchReader, ReadBatchError};
pub use record::{ControlRecord, Record, RecordIter};
pub use scan::{RecordSummary, scan_records};
pub use transaction::{AbortFilter, BARRIER_PRODUCER_ID, Marker, PROMOTION_COORDINATOR_EPOCH};

/// Why a record batch cannot be read or accepted. Each variant calls for different handling.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The bytes end inside a batch. Wait for more, or ignore it: a fetch may end in a partial
    /// batch.
    #[error("a batch at byte {at} needs {needs} bytes, but only {has} are available")]
    Incomplete { at: usize, needs: usize, has: usize },
    /// The data is in the legacy message format v0 or v1 (`UNSUPPORTED_FOR_MESSAGE_FORMAT`).
    #[error("message format v{0} is not supported; clients must send record batches (v2)")]
    UnsupportedFormat(i8),
    /// The batch is corrupt, and the sender should retry (`CORRUPT_MESSAGE`).
    #[error("corrupt record batch: {0}")]
    Corrupt(String),
    /// The batch is intact but invalid, so a retry does not help (`INVALID_RECORD`).
    #[error("invalid record batch: {0}")]
    Invalid(String),
    /// The CRC matches, but consumers could not decompress the records. Kafka responds with
    /// `UNKNOWN_SERVER_ERROR`.
    #[error("cannot decompress the {codec} record batch: {reason}")]
    Decompression { codec: Codec, reason: String },
    /// A codec that no Kafka version defines. `UNSUPPORTED_COMPRESSION_TYPE`.
    #[error("unknown compression codec {0}")]
    UnsupportedCompression(u8),
    /// The batch's records decompress to more than `limit_bytes`.
    #[error("the batch decompresses to more than {limit_bytes} bytes")]
    TooLarge { limit_bytes: usize },
}
