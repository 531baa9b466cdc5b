//! Replays a partition's log into a new shard.
//!
//! A replay that fails is tried again after a pause, for as long as this broker leads. Clients are told
//! meanwhile that the coordinator is loading. A corrupt log is reported, so that another replica takes over. If
//! there is none, unreadable records are skipped, unless the shard requires a [strict load](Shard::STRICT_LOAD).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use coordinator_state::{Replayed, Shard};
use metadata::ClusterImage;
use mutants::Mutant;
use partition_log::{Read, ReadError};
use records::{BatchError, BatchHeader, ControlRecord, RecordIter, batches};
use tokio::sync::{Semaphore, mpsc};

use crate::clock::monotonic_ms;
use crate::control::Images;
use crate::limits::DECOMPRESSED_BYTES;
use crate::replica::{Fetch, Partition, Reader, ReplicaError};

const READ_BYTES: usize = 4 << 20;
/// How long a loaded shard waits until all that it loaded is replicated: before that, another failure could
/// take back what clients were told. Afterwards it serves anyway, unless it loads strictly. With too few
/// replicas in sync nothing can be written, but everything can be read.
const REPLICATION_WAIT: Duration = Duration::from_secs(2);
/// Before a log that could not be read is tried again; doubled each time.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(10);
/// When the pause has become longer than this, a log that no other replica has is replayed without what is damaged.
const PASS_OVER_AFTER: Duration = Duration::from_secs(2);

/// What loading needs, besides the partition.
pub(super) struct Loader<S: Shard> {
    pub(super) config: S::Config,
    pub(super) images: Images,
    /// Hears of partitions whose logs cannot be read here.
    pub(super) damaged: mpsc::Sender<Arc<Partition>>,
    /// Bounds how many logs are replayed at a time. Each replay keeps a processor busy.
    pub(super) loads: Arc<Semaphore>,
}

impl<S: Shard> Clone for Loader<S> {
    fn clone(&self) -> Self {
        let Self { config, images, damaged, loads } = self;
        let (config, images) = (config.clone(), images.clone());
        Self { config, images, damaged: damaged.clone(), loads: loads.clone() }
    }
}

impl<S: Shard> Loader<S> {
    /// Returns the shard once everything is replayed, ready for [`Shard::loaded`].
    pub(super) async fn load(&self, partition: &Arc<Partition>, leader_epoch: i32) -> S {
        let mut pause = RETRY_PAUSE;
        loop {
            let started_ms = monotonic_ms();
            // What cannot be read for so long is lost.
            let pass_over = !S::STRICT_LOAD && pause > PASS_OVER_AFTER && partition.leads_alone();
            match self.replay(partition, leader_epoch, pass_over).await {
                Ok((shard, end_offset)) => {
                    let took_ms = monotonic_ms() - started_ms;
                    tracing::debug!("{}: replayed to {end_offset} in {took_ms} ms", partition.id);
                    Self::wait_for_replication(partition, leader_epoch, end_offset).await;
                    self.wait_for_image(partition, leader_epoch).await;
                    return shard;
                }
                Err(error) => {
                    tracing::warn!("{}: cannot load the coordinator state: {error}", partition.id);
                    // The ISR task knows which partitions are damaged, and looks at all from time to
                    // time: a full queue only delays it.
                    self.damaged.try_send(partition.clone()).ok();
                }
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_PAUSE_MAX);
        }
    }

    /// Replays every record up to the log end, and returns that offset. Records that are not replicated yet
    /// count, too: this leader will replicate them. `pass_over`: what cannot be read is left out.
    async fn replay(
        &self,
        partition: &Partition,
        leader_epoch: i32,
        pass_over: bool,
    ) -> Result<(S, i64), ReplicaError> {
        let _permit = self.loads.acquire().await;
        let mut shard = S::new(self.config.clone());
        let offsets = partition.offsets()?;
        let mut at = offsets.log_start_offset;
        let mut damaged_from = None;
        while at < offsets.log_end_offset {
            let fetch = Fetch {
                offset: at,
                // The first record behind the damage is looked for offset by offset.
                max_bytes: if damaged_from.is_some() { 1 } else { READ_BYTES },
                current_leader_epoch: leader_epoch,
                last_fetched_epoch: -1,
                log_start_offset: -1,
                reader: Reader::Local,
                at_least_one_batch: true,
            };
            let next = match partition.fetch(&fetch, None, monotonic_ms()) {
                Err(error) => Err(error),
                Ok(fetched) => {
                    let read = fetched.data.unwrap_or(Read::Tail(Vec::new()));
                    let name = partition.id.clone();
                    let fed = crate::blocking::run(move || {
                        let next = feed(&mut shard, read, &name);
                        (shard, next)
                    });
                    let next;
                    (shard, next) =
                        fed.await.map_err(|error| ReplicaError::Storage(error.to_string()))?;
                    next.map_err(|error| match error {
                        FeedError::Read(error) => partition.unreadable(at, &error),
                        error => ReplicaError::Corrupt(error.to_string()),
                    })
                }
            };
            let next = next.and_then(|next| {
                next.ok_or_else(|| ReplicaError::Corrupt(format!("no batch at offset {at}")))
            });
            at = match next {
                Ok(next) => {
                    if let Some(from) = damaged_from.take() {
                        tracing::error!(
                            "{}: skipped unreadable offsets {from} to {at}",
                            partition.id
                        );
                    }
                    next
                }
                Err(ReplicaError::Corrupt(_)) if pass_over => {
                    damaged_from.get_or_insert(at);
                    // Many offsets may be damaged: other tasks get a turn.
                    tokio::task::yield_now().await;
                    at + 1
                }
                Err(error) => return Err(error),
            };
        }
        if let Some(from) = damaged_from {
            tracing::error!("{}: skipped unreadable offsets {from} to {at}", partition.id);
        }
        Ok((shard, at))
    }

    async fn wait_for_replication(partition: &Partition, leader_epoch: i32, end_offset: i64) {
        let replicated = partition.wait_for_high_watermark(end_offset);
        if !S::STRICT_LOAD {
            tokio::time::timeout(REPLICATION_WAIT, replicated).await.ok();
        } else if !mutants::active(Mutant::ServeUnreplicatedLoad) {
            replicated.await;
            // The wait also ends with the leadership. The records may then be truncated, and the load is cancelled.
            if partition.with_leader_log(leader_epoch, |_, _| ()).is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Waits for the image that made this broker the leader. Every topic that a record names was known to an
    /// earlier leader, and so to this image or an earlier one: a topic that it lacks was deleted.
    async fn wait_for_image(&self, partition: &Partition, leader_epoch: i32) {
        let mut changes = self.images.changes();
        let knows = |image: &ClusterImage| {
            image.partitions.get(&partition.id).is_some_and(|it| it.leader_epoch >= leader_epoch)
        };
        while !knows(&self.images.load()) {
            // The sender lives in `images`.
            changes.changed().await.ok();
        }
    }
}

/// Undecodable data with a valid checksum was written like that, and is the same on every replica.
#[derive(Debug, thiserror::Error)]
enum FeedError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("cannot decode the batch at offset {0}: {1}")]
    Batch(i64, BatchError),
    #[error("offset {0}: {1}")]
    Record(i64, String),
}

/// Replays what was read, and returns the offset that follows; `None`: there was nothing.
fn feed<S: Shard>(
    shard: &mut S,
    read: Read,
    name: &impl std::fmt::Display,
) -> Result<Option<i64>, FeedError> {
    let mut next = None;
    for chunk in read.execute()? {
        for batch in batches(&chunk) {
            // A damaged batch, or one that was cut off. The next read begins with it, and finds out.
            let Ok((range, header)) = batch else { return Ok(next) };
            next = Some(header.next_offset());
            let fed = feed_batch(shard, &header, &chunk.slice(range), name);
            fed.or_else(|error| skip::<S>(error, name))?;
        }
    }
    Ok(next)
}

fn feed_batch<S: Shard>(
    shard: &mut S,
    header: &BatchHeader,
    batch: &Bytes,
    name: &impl std::fmt::Display,
) -> Result<(), FeedError> {
    let corrupt = |error| FeedError::Batch(header.base_offset, error);
    let producer_id = header.is_transactional().then_some(header.producer_id);
    for record in RecordIter::new(batch, DECOMPRESSED_BYTES).map_err(corrupt)? {
        let record = record.map_err(corrupt)?;
        if header.is_control() {
            match ControlRecord::parse(&record).map_err(corrupt)? {
                ControlRecord::Commit { .. } => shard.replay_marker(header.producer_id, true),
                ControlRecord::Abort { .. } => shard.replay_marker(header.producer_id, false),
                ControlRecord::Other(_) => {}
            }
        } else if let Some(key) = &record.key {
            let (offset, value) = (record.offset, record.value.as_ref());
            if let Err(error) = shard.replay(Replayed { offset, producer_id, key, value }) {
                skip::<S>(FeedError::Record(offset, error.to_string()), name)?;
            }
        }
    }
    Ok(())
}

fn skip<S: Shard>(error: FeedError, name: &impl std::fmt::Display) -> Result<(), FeedError> {
    if S::STRICT_LOAD {
        return Err(error);
    }
    tracing::warn!("{name}: {error}; skipping it");
    Ok(())
}
