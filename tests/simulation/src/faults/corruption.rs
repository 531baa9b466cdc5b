//! Corrupts flushed batches of running brokers, and tracks them until they are repaired.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};

use metadata::BrokerIds;
use records::batches;

use crate::cluster::{Cluster, id_of};
use crate::history::Partition;
use crate::judge::{LogId, files_in, is_intact, is_ordered, segments_in};
use crate::kernel::NodeId;
use crate::system_calls::try_with_kernel;

const CORRUPT_BYTES: u64 = 16;
/// The position of the base offset's last byte in a batch. The batch CRC does not cover it.
const BASE_OFFSET_LAST_BYTE: u64 = 7;

struct CorruptBatch {
    log: LogId,
    partition: Partition,
    node: NodeId,
    offsets: Range<i64>,
    /// The corrupt batch's `offsets`, widened by the offset gaps on both sides. A replica can prove
    /// that compaction caused a gap only while both neighboring batches are intact.
    extent: Range<i64>,
    /// Whether the broker was one of the partition's replicas at the last review.
    is_assigned: bool,
}

#[derive(Default)]
pub struct CorruptionInjector {
    batches: Vec<CorruptBatch>,
    /// The replica assignment of each corrupted partition at the last check, to detect
    /// reassignments.
    replicas: BTreeMap<LogId, BrokerIds>,
}

impl CorruptionInjector {
    /// Corrupts a random batch that is below the checkpointed recovery point and intact on another
    /// replica. Returns a description of it.
    pub fn inject(
        &mut self,
        cluster: &mut Cluster,
        of: &Partition,
        node: NodeId,
    ) -> Option<String> {
        let topic =
            cluster.metadata.with_image(|image| image.topics.get(&*of.topic).map(|it| it.id))?;
        let directory = cluster.replica_directory(node, of);
        let flushed = checkpointed_recovery_point(&directory, of)?;
        let mut candidates = intact_batches(segments_in(&directory));
        let stored = candidates.clone();
        candidates.retain(|(_, _, offsets)| offsets.end <= flushed);
        let draw = |limit: usize| try_with_kernel(|it| it.random.below(limit as u64));
        let index = draw(candidates.len().max(1))? as usize;
        let (file, bytes, offsets) = candidates.get(index)?.clone();
        let bit = 1 << draw(8)?;
        let flips_offset = draw(4)? == 0 && is_base_offset_flip_detectable(&candidates, index, bit);
        let log = (topic, of.index);
        let known = self.batches.iter().filter(|it| (it.log, it.node) == (log, node));
        let extent =
            offset_range_with_gaps(&directory, &stored, index, known.map(|it| it.offsets.start));
        let batch =
            CorruptBatch { log, partition: of.clone(), node, offsets, extent, is_assigned: true };
        let is_known = self.batches.iter().any(|it| it.node == node && it.overlaps(&batch));
        if is_known || !self.has_intact_copy(cluster, &batch, 0) {
            return None;
        }
        let (within, len, bits) = match flips_offset {
            true => (BASE_OFFSET_LAST_BYTE, 1, bit),
            false => (draw(bytes.len() - CORRUPT_BYTES as usize)?, CORRUPT_BYTES, u8::MAX),
        };
        let at = bytes.start as u64 + within;
        cluster.world.flip_bits(&file, at..at + len, bits).ok()?;
        let what =
            format!("offsets {:?} at byte {at} of {}", batch.offsets, file.file_name()?.display());
        self.replicas.insert(batch.log, replicas_of(cluster, batch.log));
        self.batches.push(batch);
        Some(what)
    }

    /// Stops tracking a corrupt batch once its replica is repaired and in the ISR, or was
    /// reassigned and removed. A broker that is down keeps its log, and may be assigned it again.
    pub fn forget_repaired(&mut self, cluster: &Cluster) {
        self.batches.retain_mut(|batch| {
            let in_sync = cluster.metadata.with_image(|image| {
                let state = image.partition(image.topic_names.get(&batch.log.0)?, batch.log.1)?;
                let broker = id_of(batch.node);
                state.replicas.contains(&broker).then(|| state.isr.contains(&broker))
            });
            batch.is_assigned = in_sync.is_some();
            let directory = cluster.replica_directory(batch.node, &batch.partition);
            match in_sync {
                Some(in_sync) => !(in_sync && is_intact(&directory)),
                None => !replicas_of(cluster, batch.log).is_empty() && !is_intact(&directory),
            }
        });
    }

    /// Returns the partitions in which a fault or reassignment has just removed the last intact
    /// copy of a corrupt batch. The check runs only after those events, so that a broker that
    /// itself deletes the last intact copy is still reported as a bug.
    pub fn find_newly_unrepairable(
        &mut self,
        cluster: &Cluster,
        after_fault: bool,
    ) -> Vec<(LogId, String)> {
        let mut found = Vec::new();
        for batch in self.batches.iter().filter(|it| it.is_assigned) {
            let is_due =
                after_fault || self.replicas[&batch.log] != replicas_of(cluster, batch.log);
            let is_corrupt =
                || !is_intact(&cluster.replica_directory(batch.node, &batch.partition));
            // The offset below which compaction has removed tombstones. A replica that missed one
            // of them cannot serve a repair, because it could bring back deleted keys.
            let purged = || purged_offset(&cluster.replica_directory(batch.node, &batch.partition));
            if is_due && !self.has_intact_copy(cluster, batch, purged()) && is_corrupt() {
                found.push((batch.log, batch.partition.topic.clone()));
            }
        }
        self.replicas.iter_mut().for_each(|(log, it)| *it = replicas_of(cluster, *log));
        found
    }

    /// The partition and broker of each injected corruption that is not repaired yet. Skips brokers
    /// that are no longer in the partition's replica assignment.
    pub fn unrepaired(&self) -> impl Iterator<Item = (LogId, &Partition, i32)> {
        self.batches
            .iter()
            .filter(|it| it.is_assigned)
            .map(|it| (it.log, &it.partition, id_of(it.node)))
    }

    /// Whether another replica has the data to repair `batch`. Compaction has removed tombstones
    /// below offset `purged`; a replica that may have missed one of them does not count.
    fn has_intact_copy(&self, cluster: &Cluster, batch: &CorruptBatch, purged: i64) -> bool {
        let nodes = replicas_of(cluster, batch.log).into_iter().map(|id| id as usize - 1);
        nodes.filter(|node| *node != batch.node).any(|node| {
            let is_corrupt =
                self.batches.iter().any(|it| it.node == node && it.blocks_repair_of(batch));
            let directory = cluster.replica_directory(node, &batch.partition);
            let end_min = if purged_offset(&directory) < purged { purged } else { 0 };
            let stored = intact_batches(segments_in(&directory));
            // Require only that the log reaches the batch's end: compaction may have removed the
            // batch itself.
            !is_corrupt
                && stored
                    .iter()
                    .any(|(_, _, offsets)| offsets.end >= batch.offsets.end.max(end_min))
        })
    }
}

impl CorruptBatch {
    fn overlaps(&self, other: &Self) -> bool {
        self.log == other.log && intersect(&self.offsets, &other.offsets)
    }

    /// Whether this corrupt batch, with its adjacent offset gaps, overlaps `other`. If so, this
    /// batch's replica cannot be used to repair `other`.
    fn blocks_repair_of(&self, other: &Self) -> bool {
        self.log == other.log && intersect(&self.extent, &other.offsets)
    }
}

fn intersect(a: &Range<i64>, b: &Range<i64>) -> bool {
    a.start < b.end && b.start < a.end
}

/// The offset range of batch `stored[index]`, widened by the offset gaps on both sides. `corrupt`
/// yields the base offsets of corrupt batches, which are not in `stored`.
fn offset_range_with_gaps(
    directory: &Path,
    stored: &[StoredBatch],
    index: usize,
    corrupt: impl Iterator<Item = i64>,
) -> Range<i64> {
    let (file, _, offsets) = &stored[index];
    let base_offset = |path: &PathBuf| path.file_stem()?.to_str()?.parse::<i64>().ok();
    let previous = stored[..index].last().filter(|it| it.0 == *file).map(|it| it.2.end);
    let segments = segments_in(directory);
    let starts = segments.iter().filter_map(base_offset).chain(corrupt);
    let starts = starts.chain(stored.iter().map(|it| it.2.start));
    let end = starts.filter(|it| *it >= offsets.end).min().unwrap_or(offsets.end);
    previous.or(base_offset(file)).unwrap_or(offsets.start)..end
}

fn replicas_of(cluster: &Cluster, (topic, index): LogId) -> BrokerIds {
    cluster.metadata.with_image(|image| {
        let state = image.topic_names.get(&topic).and_then(|it| image.partition(it, index));
        state.map(|it| it.replicas.clone()).unwrap_or_default()
    })
}

/// The file, position and offsets of a batch.
type StoredBatch = (PathBuf, Range<usize>, Range<i64>);

/// Whether a batch no longer fits between its neighbors once this bit of its base offset is
/// flipped.
fn is_base_offset_flip_detectable(batches: &[StoredBatch], index: usize, bit: u8) -> bool {
    let Some([before, batch, after]) = index.checked_sub(1).and_then(|it| batches.get(it..it + 3))
    else {
        return false;
    };
    let start = batch.2.start ^ i64::from(bit);
    let is_adjacent = before.1.end == batch.1.start && batch.1.end == after.1.start;
    is_adjacent && (start < before.2.end || start + batch.2.end - batch.2.start > after.2.start)
}

/// Lists each segment's batches up to its first corrupt one. Skips segments with a corrupt base
/// offset.
fn intact_batches(segments: Vec<PathBuf>) -> Vec<StoredBatch> {
    let mut found = Vec::new();
    for file in segments {
        let bytes = std::fs::read(&file).unwrap_or_default();
        if !is_ordered(&bytes) {
            continue;
        }
        let intact = batches(&bytes).map_while(Result::ok);
        let intact = intact.take_while(|(at, header)| header.check_crc(&bytes[at.clone()]).is_ok());
        found.extend(intact.map(|(at, it)| (file.clone(), at, it.base_offset..it.next_offset())));
    }
    found
}

/// Reads a replica's checkpointed recovery point. Above that offset, log recovery treats corruption
/// as a torn write.
fn checkpointed_recovery_point(directory: &Path, of: &Partition) -> Option<i64> {
    if files_in(directory).any(|it| it.ends_with("truncated-recovery-point")) {
        return None;
    }
    let file = directory.with_file_name("recovery-point-offset-checkpoint");
    let prefix = format!("{} {} ", of.topic, of.index);
    std::fs::read_to_string(file)
        .ok()?
        .lines()
        .find_map(|it| it.strip_prefix(&prefix)?.parse().ok())
}

fn purged_offset(directory: &Path) -> i64 {
    let text = std::fs::read_to_string(directory.join("janus-purged-offset"));
    text.ok().and_then(|it| it.trim().parse().ok()).unwrap_or(0)
}
