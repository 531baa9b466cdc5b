//! Appends the writes of a coordinator shard (the state of one internal topic partition) to that
//! partition, each as one batch.
//!
//! A batch that exceeds the topic's size limit is compressed. The members of a large group repeat
//! the same subscription, so such a batch usually shrinks to a small fraction of its size.

use std::sync::Arc;

use bytes::Bytes;
use coordinator_state::{BatchKind, BatchWrite, WriteError};
use kafka::ErrorCode;
use partition_log::{AppendError, LogConfig, VerificationGuard};
use records::{BatchBuilder, Codec};

use crate::blocking;
use crate::clock::{monotonic_ms, now_ms};
use crate::limits::DECOMPRESSED_BYTES;
use crate::replica::{Partition, ProduceCompletion, ReplicaError};

/// The minimum time between two warnings about failed writes to one partition. Clients retry such
/// writes and would flood the log.
const WARNING_INTERVAL_MS: i64 = 10_000;

pub(super) struct Appender {
    partition: Arc<Partition>,
    leader_epoch: i32,
    /// Maps a record key to a description of its group or transaction, for log messages
    /// ([`coordinator_state::CoordinatorShard::describe_key`]).
    owner: fn(&Bytes) -> Option<String>,
    warned_ms: Option<i64>,
}

impl Appender {
    pub(super) fn new(
        partition: Arc<Partition>,
        leader_epoch: i32,
        owner: fn(&Bytes) -> Option<String>,
    ) -> Self {
        Self { partition, leader_epoch, owner, warned_ms: None }
    }

    /// Appends a coordinator's records as one batch. The result is stored in slot 0 of `completion`
    /// once the batch is replicated.
    pub(super) fn append(
        &mut self,
        write: &BatchWrite,
        completion: &Arc<ProduceCompletion>,
    ) -> Result<(), WriteError> {
        let now_ms = now_ms();
        let mut builder = BatchBuilder::new(0);
        let guard = match write.batch {
            BatchKind::Plain => None,
            BatchKind::Transactional { producer_id, producer_epoch, guard } => {
                (builder.producer_id, builder.producer_epoch) = (producer_id, producer_epoch);
                (builder.is_transactional, builder.base_sequence) = (true, 0);
                Some(VerificationGuard(guard))
            }
            BatchKind::Marker(marker) => return self.append_marker(marker, completion, now_ms),
        };
        for record in &write.records {
            builder.push_next(now_ms, Some(&record.key), record.value.as_deref());
        }
        let (partition, leader_epoch) = (&self.partition, self.leader_epoch);
        let append = |batch: Bytes| {
            let wait = Some((completion, 0));
            let appended = match guard {
                None => partition.append_in_epoch(leader_epoch, batch, wait, now_ms),
                Some(_) => partition.append_transactional_in_epoch(
                    leader_epoch,
                    batch,
                    guard,
                    wait,
                    now_ms,
                ),
            };
            appended.map(drop).map_err(|error| to_write_error(&error))
        };
        let mut result = build(&builder).and_then(append);
        if result != Err(WriteError::TooLarge) {
            return result;
        }
        let config = partition.config_for_append(true).map_err(|error| to_write_error(&error))?;
        let mut bytes = builder.size_bytes();
        builder.compression = codec_for_oversized_batch(&config, bytes);
        if builder.compression != Codec::None {
            result = blocking::in_place(|| {
                let batch = build(&builder)?;
                bytes = batch.len();
                append(batch)
            });
        }
        if result == Err(WriteError::TooLarge) {
            self.warn_write_failed(write, &too_large_message(&config, builder.size_bytes(), bytes));
        }
        result
    }

    fn append_marker(
        &self,
        marker: coordinator_state::Marker,
        completion: &Arc<ProduceCompletion>,
        now_ms: i64,
    ) -> Result<(), WriteError> {
        let marker = records::Marker {
            producer_id: marker.producer_id,
            producer_epoch: marker.producer_epoch,
            coordinator_epoch: marker.coordinator_epoch,
            commit: marker.commit,
            transaction_version: marker.transaction_version as i8,
        };
        let wait = Some((completion, 0));
        let appended = self.partition.append_marker(Some(self.leader_epoch), &marker, wait, now_ms);
        appended.map(drop).map_err(|error| to_write_error(&error))
    }

    fn warn_write_failed(&mut self, write: &BatchWrite, problem: &str) {
        let now_ms = monotonic_ms();
        if self.warned_ms.is_some_and(|it| now_ms - it < WARNING_INTERVAL_MS) {
            return;
        }
        self.warned_ms = Some(now_ms);
        let owner = write.records.iter().find_map(|it| (self.owner)(&it.key));
        let owner = owner.as_deref().unwrap_or("the coordinator");
        tracing::warn!("{}: cannot store the state of {owner}: {problem}", self.partition.id);
    }
}

fn build(builder: &BatchBuilder) -> Result<Bytes, WriteError> {
    builder.build().map_err(|_| WriteError::TooLarge)
}

/// Chooses the compression codec for an oversized batch. If the topic has its own codec, uses that,
/// because the log would convert the batch to it anyway. Otherwise uses zstd, whose large window
/// finds the repetition among group members' subscriptions.
fn codec_for_oversized_batch(config: &LogConfig, bytes: usize) -> Codec {
    // Do not compress a batch larger than `DECOMPRESSED_BYTES`, because the log may reject it as a
    // decompression bomb.
    if bytes > DECOMPRESSED_BYTES { Codec::None } else { config.compression.unwrap_or(Codec::Zstd) }
}

/// Describes the limit that a batch exceeds, and the remedy. `bytes` is its size after compression.
fn too_large_message(config: &LogConfig, uncompressed_bytes: usize, bytes: usize) -> String {
    let (key, limit) = match bytes > config.max_message_bytes as usize {
        true => ("max.message.bytes", config.max_message_bytes),
        false => ("segment.bytes", config.segment_bytes),
    };
    let alternative = match config.compression {
        Some(_) if uncompressed_bytes <= DECOMPRESSED_BYTES => ", or set compression.type=producer",
        _ => "",
    };
    format!(
        "a batch of {bytes} bytes ({uncompressed_bytes} uncompressed) exceeds {key} ({limit}); \
         raise {key} of this topic{alternative}"
    )
}

pub(super) fn to_write_error(error: &ReplicaError) -> WriteError {
    match error {
        error if error.is_storage() => WriteError::NotLeader,
        ReplicaError::NotEnoughReplicas | ReplicaError::NotEnoughReplicasAfterAppend => {
            WriteError::NotEnoughReplicas
        }
        ReplicaError::NotLeader
        | ReplicaError::FencedLeaderEpoch
        | ReplicaError::UnknownLeaderEpoch => WriteError::NotLeader,
        ReplicaError::Append(error)
            if matches!(
                **error,
                AppendError::MessageTooLarge { .. } | AppendError::RecordListTooLarge { .. }
            ) =>
        {
            WriteError::TooLarge
        }
        _ => match error.code() {
            ErrorCode::InvalidProducerEpoch => WriteError::InvalidProducerEpoch,
            ErrorCode::TransactionCoordinatorFenced => WriteError::CoordinatorFenced,
            ErrorCode::InvalidTxnState => WriteError::InvalidTxnState,
            _ => WriteError::Failed,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_batch_uses_the_topic_codec_or_zstd_if_it_stays_loadable() {
        let with = |compression| LogConfig { compression, ..LogConfig::KAFKA };
        assert_eq!(codec_for_oversized_batch(&with(None), DECOMPRESSED_BYTES), Codec::Zstd);
        assert_eq!(codec_for_oversized_batch(&with(None), DECOMPRESSED_BYTES + 1), Codec::None);
        assert_eq!(codec_for_oversized_batch(&with(Some(Codec::Lz4)), 2 << 20), Codec::Lz4);
        assert_eq!(codec_for_oversized_batch(&with(Some(Codec::None)), 2 << 20), Codec::None);
    }

    #[test]
    fn the_warning_names_the_size_and_the_setting() {
        assert_eq!(
            too_large_message(&LogConfig::KAFKA, 9_000_000, 2_000_000),
            "a batch of 2000000 bytes (9000000 uncompressed) exceeds max.message.bytes (1048588); \
             raise max.message.bytes of this topic"
        );
        let config =
            LogConfig { segment_bytes: 500, compression: Some(Codec::None), ..LogConfig::KAFKA };
        assert_eq!(
            too_large_message(&config, 600, 600),
            "a batch of 600 bytes (600 uncompressed) exceeds segment.bytes (500); raise \
             segment.bytes of this topic, or set compression.type=producer"
        );
    }
}
