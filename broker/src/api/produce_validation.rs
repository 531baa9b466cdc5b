//! Validates the batches of a Produce request before any partition is locked for the append, and
//! reports rejected records in the response.

use bytes::Bytes;
use kafka::Str;
use kafka::messages::produce::{BatchIndexAndErrorMessage, PartitionProduceResponse};
use metadata::TopicPartition;
use partition_log::{AppendError, LogConfig, RecordError, ValidatedRecords};
use records::{BatchError, BatchHeader, Codec};

use crate::blocking;
use crate::replica::ReplicaError;

/// The first Produce version that may carry zstd (KIP-110).
const ZSTD_VERSION: i16 = 7;
/// How many bytes one request may decompress on the network thread, where it blocks other
/// connections.
const INLINE_BYTES: usize = 4 << 20;
/// A byte that is compressed again counts as this many of them.
const RECOMPRESSION_COST: usize = 128;
/// The limit on record errors in one response. Once it is reached, each further partition lists
/// only its first record error.
const RECORD_ERRORS_MAX: usize = 10_000;

/// Validates the batches of one request, within per-request budgets.
pub(super) struct Validator {
    version: i16,
    now_ms: i64,
    /// How many more bytes this request may decompress on the network thread ([`INLINE_BYTES`]).
    inline_bytes: usize,
    /// How many more record errors the response may list ([`RECORD_ERRORS_MAX`]).
    record_errors: usize,
}

impl Validator {
    pub(super) fn new(version: i16, now_ms: i64) -> Self {
        Self { version, now_ms, inline_bytes: INLINE_BYTES, record_errors: RECORD_ERRORS_MAX }
    }

    /// Validates the records of one partition.
    pub(super) fn validate(
        &mut self,
        records: Bytes,
        config: &LogConfig,
    ) -> Result<ValidatedRecords, AppendError> {
        let codec =
            check_single_supported_batch(&records, self.version)?.and_then(|it| it.codec().ok());
        let is_recompressed =
            config.compression.is_some_and(|it| it != Codec::None && Some(it) != codec);
        let cost = if is_recompressed { records.len() * RECOMPRESSION_COST } else { 0 };
        let inline = self.inline_bytes.checked_sub(cost).map(|left| {
            self.inline_bytes = left;
            ValidatedRecords::with_decompression_budget(
                &records,
                config,
                self.now_ms,
                &mut self.inline_bytes,
            )
        });
        let mut result = match inline {
            // The request's budget is used up. Move the other connections to another thread, and
            // validate with the topic's size limit.
            None | Some(Err(AppendError::DecompressedTooLarge { .. })) => {
                self.inline_bytes = 0;
                blocking::in_place(|| ValidatedRecords::new(records, config, self.now_ms))
            }
            Some(result) => result,
        };
        if let Err(AppendError::Records(errors)) = &mut result {
            errors.listed.truncate(self.record_errors.max(1));
            self.record_errors = self.record_errors.saturating_sub(errors.listed.len());
        }
        result
    }
}

/// Checks that a partition's records are exactly one v2 batch, in a codec that the Produce version
/// allows. Returns the batch header, or `None` if the header is corrupt.
pub(super) fn check_single_supported_batch(
    records: &[u8],
    version: i16,
) -> Result<Option<BatchHeader>, AppendError> {
    let invalid = |reason: &str| Err(AppendError::InvalidRecord(reason.into()));
    match BatchHeader::parse_checking_magic_and_length(records) {
        Ok(header) if header.size_bytes() > records.len() => {
            invalid("the record batch is incomplete")
        }
        Ok(header) if version < ZSTD_VERSION && header.codec() == Ok(Codec::Zstd) => {
            let reason = format!("zstd requires Produce version {ZSTD_VERSION} or later");
            Err(AppendError::UnsupportedCompressionType(BatchError::Invalid(reason)))
        }
        Ok(header) if header.size_bytes() < records.len() => {
            invalid("there is more than one record batch for the partition")
        }
        Err(error @ (BatchError::UnsupportedFormat(_) | BatchError::Incomplete { .. })) => {
            invalid(&error.to_string())
        }
        header => Ok(header.ok()),
    }
}

/// Lists the records that caused the rejection (KIP-467), with the messages that Kafka sends.
pub(super) fn add_record_errors(
    response: &mut PartitionProduceResponse,
    partition: &TopicPartition,
    error: &ReplicaError,
) {
    let ReplicaError::Append(error) = error else { return };
    let AppendError::Records(errors) = &**error else { return };
    let messages = errors
        .listed
        .iter()
        .map(|(index, error)| (*index, record_error_message(partition, *index, *error)));
    if !errors.has_invalid_timestamp {
        let first = messages.clone().take(3);
        let first: Vec<String> = first
            .map(|(index, text)| format!("RecordError(batchIndex={index}, message='{text}')"))
            .collect();
        response.error_message = Some(Str::from(format!(
            "{errors}, and only showing the first three errors at most: [{}]",
            first.join(", ")
        )));
    }
    response.record_errors = messages
        .map(|(batch_index, text)| BatchIndexAndErrorMessage {
            batch_index,
            batch_index_error_message: Some(Str::from(text)),
        })
        .collect();
}

fn record_error_message(partition: &TopicPartition, index: i32, error: RecordError) -> String {
    match error {
        RecordError::MissingKey => {
            format!(
                "Compacted topic cannot accept message without key in topic partition {partition}"
            )
        }
        RecordError::TimestampOutOfRange { timestamp, earliest, latest } => format!(
            "Timestamp {timestamp} of message with offset {index} is out of range. The timestamp \
             should be within [{earliest}, {latest}]"
        ),
        RecordError::TimestampType => {
            "Producer should not set timestamp type to LogAppendTime.".into()
        }
    }
}
