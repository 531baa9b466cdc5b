//! Loads a coordinator shard (the state of one internal topic partition) by replaying the
//! partition's log.
//!
//! A failed replay is retried with backoff for as long as this broker is the leader. Meanwhile,
//! clients are told that the coordinator is loading. A corrupt log is reported, so that another
//! replica takes over. If no other replica can, unreadable records are skipped, unless the shard
//! requires a [strict load](CoordinatorShard::STRICT_LOAD).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator_state::{CoordinatorShard, ReplayedRecord};
use metadata::ClusterImage;
use mutants::Mutant;
use partition_log::{PlannedRead, ReadError};
use records::{BatchError, BatchHeader, ControlRecord, RecordIter, batches};
use tokio::sync::{Semaphore, mpsc};

use crate::clock::monotonic_ms;
use crate::control::ImagePublisher;
use crate::replica::{Partition, PartitionFetch, Reader, ReplicaError};

const READ_BYTES: usize = 4 << 20;
/// The maximum decompressed size of a batch during loading. It is the batch format's own limit,
/// because the batch may have been written under a higher `max.message.bytes`.
const STORED_BYTES_MAX: usize = i32::MAX as usize;
/// How long a coordinator waits for the records that it has loaded to be replicated, so that
/// another failover cannot undo its responses to clients. After the timeout it starts serving
/// anyway, so that reads work even with too few in-sync replicas. The timeout does not apply if
/// [`CoordinatorShard::STRICT_LOAD`] is set.
const REPLICATION_WAIT: Duration = Duration::from_secs(2);
/// The initial backoff after a failed replay. It doubles with each failure.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
const RETRY_BACKOFF_MAX: Duration = Duration::from_secs(10);
/// Once the retry backoff exceeds this, a replay skips corrupt records, provided that no other
/// replica can be elected leader.
const SKIP_CORRUPT_AFTER: Duration = Duration::from_secs(2);

/// Rebuilds coordinator state by replaying partitions of the coordinator's internal topic.
pub(super) struct Loader<S: CoordinatorShard> {
    pub(super) config: S::Config,
    pub(super) images: ImagePublisher,
    /// The channel for reporting partitions whose local logs cannot be read, so that another
    /// replica can take over as leader.
    pub(super) corrupt_partitions: mpsc::Sender<Arc<Partition>>,
    /// Bounds how many logs are replayed at a time. Each replay keeps a processor busy.
    pub(super) loads: Arc<Semaphore>,
}

impl<S: CoordinatorShard> Clone for Loader<S> {
    fn clone(&self) -> Self {
        let Self { config, images, corrupt_partitions, loads } = self;
        let (config, images) = (config.clone(), images.clone());
        Self {
            config,
            images,
            corrupt_partitions: corrupt_partitions.clone(),
            loads: loads.clone(),
        }
    }
}

impl<S: CoordinatorShard> Loader<S> {
    /// Replays the partition's log and returns the coordinator state. The caller must then call
    /// [`CoordinatorShard::on_loaded`].
    pub(super) async fn load_with_retries(
        &self,
        partition: &Arc<Partition>,
        leader_epoch: i32,
    ) -> S {
        let mut backoff = RETRY_BACKOFF;
        loop {
            let started_ms = monotonic_ms();
            // Skip corrupt records only after several retries, and only if no other replica can
            // become the leader.
            let skip_corrupt = !S::STRICT_LOAD
                && backoff > SKIP_CORRUPT_AFTER
                && partition.is_only_eligible_leader();
            match self.replay(partition, leader_epoch, skip_corrupt).await {
                Ok((shard, end_offset)) => {
                    let took_ms = monotonic_ms() - started_ms;
                    // Most partitions of a new cluster are empty, and would flood the log.
                    if end_offset > 0 {
                        tracing::info!(
                            "{}: loaded the coordinator state up to offset {end_offset} in \
                             {took_ms} ms",
                            partition.id
                        );
                    }
                    Self::wait_for_replication(partition, leader_epoch, end_offset).await;
                    self.wait_for_image(partition, leader_epoch).await;
                    if end_offset > 0 {
                        let took_us = (monotonic_ms() - started_ms).unsigned_abs() * 1_000;
                        let partition = partition.flight_recorder_id();
                        recorder::record(recorder::Event::CoordinatorLoaded { partition, took_us });
                    }
                    return shard;
                }
                Err(error) => {
                    tracing::warn!("{}: cannot load the coordinator state: {error}", partition.id);
                    // Report the partition as possibly corrupt. If the queue is full, the report is
                    // only delayed, because the ISR task also checks all partitions periodically.
                    self.corrupt_partitions.try_send(partition.clone()).ok();
                }
            }
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(RETRY_BACKOFF_MAX);
        }
    }

    /// Replays every record up to the log end offset, and returns that offset. Unreplicated records
    /// are included, because this leader will replicate them. With `skip_corrupt`, unreadable
    /// records are skipped.
    async fn replay(
        &self,
        partition: &Arc<Partition>,
        leader_epoch: i32,
        skip_corrupt: bool,
    ) -> Result<(S, i64), ReplicaError> {
        let _permit = self.loads.acquire().await;
        let mut shard = S::new(self.config.clone());
        let offsets = partition.offsets()?;
        let mut at = offsets.log_start_offset;
        let mut corrupt_from = None;
        while at < offsets.log_end_offset {
            let fetch = PartitionFetch {
                offset: at,
                // After corrupt data, probe offset by offset for the next readable record.
                max_bytes: if corrupt_from.is_some() { 1 } else { READ_BYTES },
                current_leader_epoch: leader_epoch,
                last_fetched_epoch: -1,
                log_start: Default::default(),
                reader: Reader::Local,
                at_least_one_batch: true,
            };
            let next = match partition.fetch(&fetch, None, monotonic_ms()) {
                Err(error) => Err(error),
                Ok(fetched) => {
                    let read = fetched.data.unwrap_or(PlannedRead::Tail(Vec::new()));
                    let name = partition.id.clone();
                    let fed = crate::blocking::run(move || {
                        let next = replay_planned_read(&mut shard, read, &name);
                        (shard, next)
                    });
                    let next;
                    (shard, next) =
                        fed.await.map_err(|error| ReplicaError::Storage(error.to_string()))?;
                    next.map_err(|error| match error {
                        ReplayFailure::Read(error) => partition.handle_read_error(at, &error),
                        error => ReplicaError::Corrupt(error.to_string()),
                    })
                }
            };
            let next = next.and_then(|next| {
                next.ok_or_else(|| ReplicaError::Corrupt(format!("no batch at offset {at}")))
            });
            at = match next {
                Ok(next) => {
                    if let Some(from) = corrupt_from.take() {
                        tracing::error!(
                            "{}: skipped unreadable offsets {from} to {at}",
                            partition.id
                        );
                    }
                    next
                }
                Err(ReplicaError::Corrupt(_)) if skip_corrupt => {
                    corrupt_from.get_or_insert(at);
                    // Yield to other tasks, because the corrupt range may be long.
                    tokio::task::yield_now().await;
                    at + 1
                }
                Err(error) => return Err(error),
            };
        }
        if let Some(from) = corrupt_from {
            tracing::error!("{}: skipped unreadable offsets {from} to {at}", partition.id);
        }
        Ok((shard, at))
    }

    async fn wait_for_replication(partition: &Arc<Partition>, leader_epoch: i32, end_offset: i64) {
        let replicated = partition.wait_for_high_watermark(end_offset);
        if !S::STRICT_LOAD {
            tokio::time::timeout(REPLICATION_WAIT, replicated).await.ok();
        } else if !mutants::active(Mutant::ServeUnreplicatedLoad) {
            replicated.await;
            // If this broker has lost the leadership, the loaded records may be truncated and must
            // not be served. In that case, wait here until the load task is cancelled.
            if partition.with_leader_log(leader_epoch, |_, _| ()).is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Waits for the metadata image that made this broker the leader. Every topic mentioned in the
    /// coordinator's log was created before that image, so the coordinator can treat a topic that
    /// is missing from the image as deleted.
    async fn wait_for_image(&self, partition: &Arc<Partition>, leader_epoch: i32) {
        let mut changes = self.images.changes();
        let has_epoch = |image: &ClusterImage| {
            image.partitions.get(&partition.id).is_some_and(|it| it.leader_epoch >= leader_epoch)
        };
        while !has_epoch(&self.images.load()) {
            // Ignore the result: `images` owns the watch sender, so the channel cannot close.
            changes.changed().await.ok();
        }
    }
}

/// Why replaying a coordinator's log failed. Decoding errors are distinguished from disk
/// corruption, because a record with a valid checksum is the same on every replica.
#[derive(Debug, thiserror::Error)]
enum ReplayFailure {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("cannot decode the batch at offset {0}: {1}")]
    Batch(i64, BatchError),
    #[error("offset {0}: {1}")]
    Record(i64, String),
}

/// Replays the batches of one read. Returns the next offset, or `None` if there was no batch.
fn replay_planned_read<S: CoordinatorShard>(
    shard: &mut S,
    read: PlannedRead,
    name: &impl std::fmt::Display,
) -> Result<Option<i64>, ReplayFailure> {
    let mut next = None;
    for chunk in read.execute()? {
        for batch in batches(&chunk) {
            // Stop at a corrupt or partly read batch. The next read starts at that batch, and
            // reports an error if it is corrupt.
            let Ok((range, header)) = batch else { return Ok(next) };
            next = Some(header.next_offset());
            let fed = replay_batch(shard, &header, &chunk.slice(range), name);
            fed.or_else(|error| skip_unless_strict::<S>(error, name))?;
        }
    }
    Ok(next)
}

fn replay_batch<S: CoordinatorShard>(
    shard: &mut S,
    header: &BatchHeader,
    batch: &Bytes,
    name: &impl std::fmt::Display,
) -> Result<(), ReplayFailure> {
    let corrupt = |error| ReplayFailure::Batch(header.base_offset, error);
    let producer_id = header.is_transactional().then_some(header.producer_id);
    for record in RecordIter::new(batch, STORED_BYTES_MAX).map_err(corrupt)? {
        let record = record.map_err(corrupt)?;
        if header.is_control() {
            match ControlRecord::parse(&record).map_err(corrupt)? {
                ControlRecord::Commit { .. } => shard.replay_marker(header.producer_id, true),
                ControlRecord::Abort { .. } => shard.replay_marker(header.producer_id, false),
                ControlRecord::Other(_) => {}
            }
        } else if let Some(key) = &record.key {
            let (offset, value) = (record.offset, record.value.as_ref());
            if let Err(error) = shard.replay(ReplayedRecord { offset, producer_id, key, value }) {
                skip_unless_strict::<S>(ReplayFailure::Record(offset, error.to_string()), name)?;
            }
        }
    }
    Ok(())
}

fn skip_unless_strict<S: CoordinatorShard>(
    error: ReplayFailure,
    name: &impl std::fmt::Display,
) -> Result<(), ReplayFailure> {
    if S::STRICT_LOAD {
        return Err(error);
    }
    tracing::warn!("{name}: {error}; skipping it");
    Ok(())
}
