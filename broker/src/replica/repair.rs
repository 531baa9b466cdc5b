//! Repairs corrupt ranges of a log with intact copies from other replicas, one partition at a time.
//!
//! During the repair, the replica stays in the ISR and keeps its role, and no intact record is
//! removed. So all records survive as long as each is intact on at least one replica, even if every
//! replica has some corruption.
//!
//! A read that finds an error marks its segment as suspect. This task scans the segment, and
//! fetches each corrupt range from the in-sync replicas, then from the others, and last from
//! retired logs and strays. Fencing the broker instead would move all its leaders.

mod sources;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use kafka::PartitionId;
use metadata::{BrokerId, ClusterImage};
use partition_log::{CompactionOffsets, CorruptRange, Log, RepairBatches, RepairError};
use tokio::time::Instant;

pub use self::sources::{ANY_REPLICA, read_intact_batches};
use self::sources::{RepairSources, SourceError};
use super::{Partition, ReplicaManager};
use crate::blocking;
use crate::clock::now_ms;
use crate::control::ImagePublisher;
use crate::metrics::Metrics;
use crate::peer::{PeerOptions, RoundConnections};

/// The pause before a repaired segment is scanned again to verify the repair.
const VERIFY_PAUSE: Duration = Duration::from_millis(10);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The number of repair attempts for a replica before retries slow to [`SLOW_RETRY_PAUSE`].
const QUICK_ROUNDS: u32 = 120;
const SLOW_RETRY_PAUSE: Duration = Duration::from_secs(30);

pub struct Repairer {
    pub replicas: Arc<ReplicaManager>,
    pub images: ImagePublisher,
    pub peer: PeerOptions,
    pub metrics: Arc<Metrics>,
}

/// The retry state of a replica whose corrupt log is being repaired.
#[derive(Clone)]
struct RetryState {
    rounds: u32,
    due: Instant,
    /// The last repair error that was logged for this replica.
    reported: String,
}

/// Why no broker could supply intact batches for a corrupt range.
struct RepairFailure {
    reasons: Vec<String>,
    /// Whether every replica has responded, so that a retry is unlikely to find intact batches.
    is_final: bool,
}

impl Repairer {
    /// Repairs corrupt logs as they are reported, until the task is dropped.
    pub async fn run(self) {
        let this = Arc::new(self);
        let mut attempts: BTreeMap<PartitionId, RetryState> = BTreeMap::new();
        loop {
            let due = attempts.values().map(|it| it.due).min();
            let partitions: Vec<Arc<Partition>> = tokio::select! {
                () = this.replicas.disks().corruption_found().notified() => this.replicas.all_open().to_vec(),
                () = tokio::time::sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {
                    attempts.keys().filter_map(|key| this.replicas.get(*key)).collect()
                }
            };
            let (this, before) = (this.clone(), std::mem::take(&mut attempts));
            match blocking::spawn_blocking_future(async move {
                this.run_round(partitions, before).await
            })
            .await
            {
                Ok(after) => attempts = after,
                Err(error) => tracing::error!("a repair failed: {error}"),
            }
        }
    }

    /// Tries to repair each corrupt replica whose backoff has elapsed. Returns those still corrupt.
    async fn run_round(
        &self,
        mut partitions: Vec<Arc<Partition>>,
        mut before: BTreeMap<PartitionId, RetryState>,
    ) -> BTreeMap<PartitionId, RetryState> {
        let mut sources = RepairSources {
            peer: &self.peer,
            replicas: &self.replicas,
            connections: RoundConnections::default(),
        };
        let mut after = BTreeMap::new();
        partitions.retain(|it| it.needs_repair());
        for partition in partitions {
            let key = (partition.topic_id, partition.id.partition);
            let first = RetryState { rounds: 0, due: Instant::now(), reported: String::new() };
            let mut attempts = before.remove(&key).unwrap_or(first);
            if attempts.due <= Instant::now() {
                let has_repaired = self.repair(&partition, &mut sources, &mut attempts).await;
                attempts.rounds = attempts.rounds.saturating_add(1);
                attempts.due = Instant::now()
                    + match (attempts.rounds < QUICK_ROUNDS, has_repaired) {
                        (true, true) => VERIFY_PAUSE,
                        (true, false) => RETRY_PAUSE,
                        (false, _) => SLOW_RETRY_PAUSE,
                    };
            }
            if partition.needs_repair() {
                after.insert(key, attempts);
            }
        }
        after
    }

    /// Scans the segments suspected of corruption, and tries once to repair each corrupt range.
    /// Returns whether any range was repaired.
    async fn repair(
        &self,
        partition: &Arc<Partition>,
        sources: &mut RepairSources<'_>,
        attempts: &mut RetryState,
    ) -> bool {
        for segment in partition.segments_to_scan() {
            self.scan_segment(partition, segment);
        }
        let (mut has_repaired, mut report) = (false, None);
        for range in partition.corrupt_ranges() {
            match self.repair_range(partition, &range, sources).await {
                Ok(repaired) => has_repaired |= repaired,
                Err(RepairFailure { reasons, is_final }) => {
                    if partition.record_repair_failure_and_maybe_resign(&range, is_final) {
                        self.replicas.request_isr_check(partition);
                    }
                    report.get_or_insert_with(|| format!("{range} ({})", reasons.join("; ")));
                }
            }
        }
        if let Some(report) = report.filter(|it| *it != attempts.reported) {
            tracing::error!(
                "{}: cannot repair {report}. Start the other replicas, restore the file while this \
                 broker is stopped, or delete the records up to the end of the range",
                partition.id
            );
            attempts.reported = report;
        }
        partition.clear_corruption_if_repaired();
        has_repaired
    }

    fn scan_segment(&self, partition: &Arc<Partition>, segment: i64) {
        partition.unschedule_scan(segment);
        let searched = partition.plan_scan(segment).and_then(|check| {
            let Some(mut check) = check else { return Ok(0) };
            check.scan_more(usize::MAX)?;
            Ok(partition.record_scan(check))
        });
        match searched {
            Ok(found) => self.metrics.corrupt_ranges_found.add(found as u64),
            Err(error) => {
                tracing::warn!("{}: cannot check a segment; retrying: {error}", partition.id);
                partition.rescan(segment);
            }
        }
    }

    /// Repairs one corrupt range from another replica. Returns false if the range no longer exists
    /// in the log.
    async fn repair_range(
        &self,
        partition: &Partition,
        range: &CorruptRange,
        sources: &mut RepairSources<'_>,
    ) -> Result<bool, RepairFailure> {
        let (image, key) = (self.images.load(), (partition.topic_id, partition.id.partition));
        let needed = |log: &Log, _| {
            log.is_corrupt_range_current(range).then(|| log.offsets_needed_for_repair(range))
        };
        let Some(needed) = partition.read_log(needed).flatten() else { return Ok(false) };
        let mut failure = RepairFailure { reasons: Vec::new(), is_final: true };
        // Holds batches that cover only part of the corrupt range. They are used as a last resort,
        // because each partial repair costs a segment rewrite.
        let mut partial = None;
        let replicas = source_brokers(&image, partition, self.peer.me);
        // A broker that a reassignment has removed may still have a retired log.
        let others = image.brokers.values().filter(|it| !it.fenced && !replicas.contains(&it.id));
        for broker in replicas.iter().copied().chain(others.map(|it| it.id)) {
            match sources.read(&image, broker, key, needed.clone()).await {
                Ok((copy, true)) => {
                    if let Some(repaired) = self
                        .apply_fetched_range(partition, range, broker, &copy, &mut failure)
                        .await
                    {
                        return Ok(repaired);
                    }
                }
                Ok((copy, false)) => partial = partial.or(Some((broker, copy))),
                Err(error) => {
                    if replicas.contains(&broker) {
                        failure.add(broker, &error, error.is_data_confirmed_unavailable());
                    }
                    let recognize = |copy: &RepairBatches| {
                        Some((
                            broker,
                            partition
                                .read_log(|log, _| log.find_matching_batches(range, copy))??,
                        ))
                    };
                    if let SourceError::UnknownCompaction(copy) = &error {
                        partial = partial.or_else(|| recognize(copy));
                    }
                    if !error.is_data_confirmed_unavailable()
                        || broker == self.peer.me
                        || partial.is_some()
                    {
                        continue;
                    }
                    // The source broker cannot supply the start of the range either, so read its
                    // batches after the corruption. Those may suffice if this replica has already
                    // compacted the earlier records away.
                    let later = sources.read_after_corruption(&image, broker, key, needed.clone());
                    partial = later.await.and_then(|copy| recognize(&copy));
                }
            }
        }
        match partial {
            Some((broker, copy)) => self
                .apply_fetched_range(partition, range, broker, &copy, &mut failure)
                .await
                .ok_or(failure),
            None => Err(failure),
        }
    }

    /// Replaces a corrupt range with the batches read from `broker`. `None` after a failure.
    async fn apply_fetched_range(
        &self,
        partition: &Partition,
        range: &CorruptRange,
        broker: BrokerId,
        copy: &RepairBatches,
        failure: &mut RepairFailure,
    ) -> Option<bool> {
        let is_deleted = |log: &Log, _| range.offsets.end <= log.local_start_offset();
        let is_deleted = partition.read_log(is_deleted) == Some(true);
        match replace_range(partition, range, copy).await {
            Ok(()) if is_deleted => {
                tracing::warn!("{}: dropped {range}, whose records were deleted", partition.id);
                partition.on_repaired(range);
                Some(true)
            }
            Ok(()) => {
                tracing::warn!("{}: repaired {range} from broker {broker}", partition.id);
                partition.on_repaired(range);
                self.metrics.corrupt_ranges_repaired.increment();
                Some(true)
            }
            Err(RepairError::Superseded) => Some(false),
            Err(error) => {
                match &error {
                    RepairError::Storage(error) if !error.is_unreadable_file() => {
                        self.replicas.disks().handle_write_error(error);
                    }
                    RepairError::Unreadable(_) => partition.rescan(range.segment),
                    _ => {}
                }
                let is_final = match error {
                    RepairError::Diverged(_) => true,
                    RepairError::CompactedDifferently => {
                        copy.compaction == CompactionOffsets::UNKNOWN
                    }
                    _ => false,
                };
                failure.add(broker, &error, is_final);
                None
            }
        }
    }
}

impl RepairFailure {
    fn add(&mut self, broker: BrokerId, reason: &dyn fmt::Display, is_final: bool) {
        self.reasons.push(format!("broker {broker}: {reason}"));
        self.is_final &= is_final;
    }
}

/// The brokers to ask for intact batches, with unfenced and in-sync brokers first. This broker
/// itself is listed last, because one of its strays may have the batches.
fn source_brokers(image: &ClusterImage, partition: &Partition, me: BrokerId) -> Vec<BrokerId> {
    let Some(state) = image.partitions.get(&partition.id) else { return vec![me] };
    let mut replicas = state.replicas.to_vec();
    replicas.sort_by_key(|id| (*id == me, !image.is_active(*id), !state.isr.contains(id)));
    replicas
}

async fn replace_range(
    partition: &Partition,
    range: &CorruptRange,
    copy: &RepairBatches,
) -> Result<(), RepairError> {
    let _rewriting = partition.rewriting.try_lock().map_err(|_| RepairError::Busy)?;
    let begun = partition.with_log(|log, _| log.begin_repair(range, copy, now_ms()));
    let repair = begun.ok_or(RepairError::Superseded)??;
    blocking::yield_between_steps().await;
    if let Some(segment) = repair.execute()? {
        blocking::yield_between_steps().await;
        partition.replace_segments(segment)?;
    }
    Ok(())
}
