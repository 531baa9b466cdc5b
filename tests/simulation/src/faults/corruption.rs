//! Corrupts batches, and tracks them until they are repaired.

use std::ops::Range;
use std::path::{Path, PathBuf};

use metadata::BrokerIds;
use records::{BatchHeader, batches};

use super::file_damage::{damage_byte, draw, draw_bits};
use crate::cluster::{Cluster, id_of};
use crate::history::{FileDamage, Partition};
use crate::judge::{LogId, files_in, is_intact, is_ordered, segments_in};
use crate::kernel::NodeId;

const CORRUPT_BYTES: usize = 16;
/// The position of the base offset's last byte in a batch.
const BASE_OFFSET_LAST_BYTE: usize = 7;
/// The bytes of a batch's leader epoch. The CRC covers neither it nor the base offset.
const LEADER_EPOCH_BYTES: Range<usize> = 12..16;
/// A broker treats the whole block around a bad sector as unreadable.
const BLOCK_BYTES: usize = 4096;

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
    /// The batch's bytes after the damage. A wrong base offset or leader epoch can look intact.
    damaged: Vec<u8>,
}

#[derive(Default)]
pub struct CorruptionInjector {
    batches: Vec<CorruptBatch>,
}

impl CorruptionInjector {
    /// Corrupts a random batch that is intact on another replica: one byte as `damage` says, or else
    /// several bytes. Returns a description of it.
    pub fn inject(
        &mut self,
        cluster: &mut Cluster,
        of: &Partition,
        node: NodeId,
        damage: Option<FileDamage>,
    ) -> Option<String> {
        let topic =
            cluster.metadata.with_image(|image| image.topics.get(&*of.topic).map(|it| it.id))?;
        let directory = cluster.replica_directory(node, of);
        let stored = intact_batches(segments_in(&directory));
        let index = draw(stored.len())?;
        let (file, bytes, offsets) = stored.get(index)?.clone();
        let (within, bits) = match damage {
            // Half of the damage goes to the few bytes that the CRC does not cover.
            Some(FileDamage::Byte) if draw(2)? == 0 => single(draw(LEADER_EPOCH_BYTES.end)?),
            Some(_) => single(draw(bytes.len())?),
            None if draw(4)? == 0 => single(BASE_OFFSET_LAST_BYTE),
            None => draw(bytes.len() - CORRUPT_BYTES).map(|at| (at..at + CORRUPT_BYTES, u8::MAX)),
        }?;
        let mut damaged = std::fs::read(&file).ok()?[bytes.clone()].to_vec();
        damaged[within.clone()].iter_mut().for_each(|byte| *byte ^= bits);
        let is_bad_sector = damage == Some(FileDamage::BadSector);
        if !is_bad_sector && looks_intact(&directory, of, &stored, index, &damaged) {
            return None;
        }
        let (log, at) = ((topic, of.index), bytes.start + within.start);
        let known = self.batches.iter().filter(|it| (it.log, it.node) == (log, node));
        let extent =
            offset_range_with_gaps(&directory, &stored, index, known.map(|it| it.offsets.start));
        let partition = of.clone();
        let mut batch =
            CorruptBatch { log, partition, node, offsets, extent, is_assigned: true, damaged };
        if is_bad_sector {
            batch.widen_to_block(&stored, &file, at);
        }
        let is_known = self.batches.iter().any(|it| it.node == node && it.overlaps(&batch));
        if is_known || !self.has_intact_copy(cluster, &batch, 0) {
            return None;
        }
        for position in at..at + within.len() {
            damage_byte(cluster, &file, position as u64, bits, damage.unwrap_or(FileDamage::Byte))?;
        }
        let what = format!(
            "offsets {:?} at byte {at} of {}, byte {} of a batch",
            batch.offsets,
            file.file_name()?.display(),
            within.start
        );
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
                Some(in_sync) => !(in_sync && batch.is_gone_from(&directory)),
                None => {
                    !replicas_of(cluster, batch.log).is_empty() && !batch.is_gone_from(&directory)
                }
            }
        });
    }

    /// Returns the partitions in which a fault has just removed the last intact copy of a corrupt
    /// batch. Call it only after a fault, so that a broker that itself deletes the last intact copy
    /// is still reported as a bug.
    pub fn find_newly_unrepairable(&self, cluster: &Cluster) -> Vec<(LogId, String)> {
        let mut found = Vec::new();
        for batch in self.batches.iter().filter(|it| it.is_assigned) {
            let is_corrupt =
                || !batch.is_gone_from(&cluster.replica_directory(batch.node, &batch.partition));
            // The offset below which compaction has removed tombstones. A replica that missed one
            // of them cannot serve a repair, because it could bring back deleted keys.
            let purged = || purged_offset(&cluster.replica_directory(batch.node, &batch.partition));
            if !self.has_intact_copy(cluster, batch, purged()) && is_corrupt() {
                found.push((batch.log, batch.partition.topic.clone()));
            }
        }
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

/// Whether every other replica is already corrupt in the batch that has this byte of `file`. A
/// broker can be in the ISR with damage that it has not found yet.
pub(super) fn is_last_intact_copy(
    cluster: &Cluster,
    of: &Partition,
    node: NodeId,
    (file, bytes): &(PathBuf, Range<u64>),
) -> bool {
    let stored = intact_batches(vec![file.clone()]);
    let is_hit =
        |it: &&StoredBatch| (it.1.start as u64) < bytes.end && bytes.start < it.1.end as u64;
    let topic = cluster.metadata.with_image(|image| image.topics.get(&*of.topic).map(|it| it.id));
    let replicas = topic.map(|id| replicas_of(cluster, (id, of.index))).unwrap_or_default();
    let others = replicas.into_iter().map(|id| id as usize - 1).filter(|it| *it != node);
    let others = Vec::from_iter(others.map(|it| cluster.replica_directory(it, of)));
    let is_corrupt_at = |directory: &PathBuf, offsets: &Range<i64>| {
        !is_intact(directory)
            && !intact_batches(segments_in(directory)).iter().any(|it| intersect(&it.2, offsets))
    };
    !others.is_empty()
        && stored.iter().filter(is_hit).any(|hit| others.iter().all(|it| is_corrupt_at(it, &hit.2)))
}

/// One byte at `position`, and random bits to flip in it.
fn single(position: usize) -> Option<(Range<usize>, u8)> {
    Some((position..position + 1, draw_bits()?))
}

impl CorruptBatch {
    /// Whether the replica in `directory` is intact again.
    fn is_gone_from(&self, directory: &Path) -> bool {
        let has_batch = |file: &PathBuf| {
            let bytes = std::fs::read(file).unwrap_or_default();
            batches(&bytes).map_while(Result::ok).any(|(at, _)| bytes[at] == self.damaged)
        };
        // Nothing records the base offset or the leader epoch of a deleted batch.
        let is_deleted = first_epoch_start(directory) >= Some(self.offsets.end);
        is_intact(directory) && (is_deleted || !segments_in(directory).iter().any(has_batch))
    }

    /// Adds the batches that share a block with the bad sector at `position`.
    fn widen_to_block(&mut self, stored: &[StoredBatch], file: &Path, position: usize) {
        let block =
            position / BLOCK_BYTES * BLOCK_BYTES..(position / BLOCK_BYTES + 1) * BLOCK_BYTES;
        let is_inside =
            |it: &StoredBatch| it.0 == file && it.1.start < block.end && block.start < it.1.end;
        let first = stored.iter().position(is_inside).unwrap_or(0);
        let last = stored.iter().rposition(is_inside).unwrap_or(0);
        self.offsets = stored[first].2.start..stored[last].2.end;
        // Later appends may go to the same block.
        self.extent = stored[..first].last().map_or(0, |it| it.2.end)
            ..stored.get(last + 1).map_or(i64::MAX, |it| it.2.start);
    }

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

/// Whether no broker could tell that `stored[index]` has become `damaged`: its base offset or its
/// leader epoch has changed, and fits between those of its neighbors. A checkpointed leader epoch
/// is known regardless.
fn looks_intact(
    directory: &Path,
    of: &Partition,
    stored: &[StoredBatch],
    index: usize,
    damaged: &[u8],
) -> bool {
    let Some(header) = BatchHeader::parse(damaged).ok().filter(|it| it.check_crc(damaged).is_ok())
    else {
        return false;
    };
    let (file, bytes, offsets) = &stored[index];
    let (before, after) = (stored[..index].last(), stored.get(index + 1));
    if header.base_offset != offsets.start {
        let gaps = offset_range_with_gaps(directory, stored, index, std::iter::empty());
        let may_have_gaps = files_in(directory)
            .any(|it| it.ends_with("janus-copied-gaps") || it.ends_with("janus-compacted-offset"));
        let is_last = file.metadata().is_ok_and(|it| it.len() == bytes.end as u64);
        let is_open_ended = may_have_gaps && after.is_none_or(|it| it.0 != *file && !is_last);
        let end = if is_open_ended { i64::MAX } else { gaps.end };
        return gaps.start <= header.base_offset && header.next_offset() <= end;
    }
    let epoch_of = |(file, bytes, _): &StoredBatch| {
        let header = BatchHeader::parse(std::fs::read(file).ok()?.get(bytes.clone())?).ok()?;
        Some(header.partition_leader_epoch)
    };
    // The last batch has no upper neighbor, and the next few elections give it one.
    let upper = after.and_then(epoch_of).or(epoch_of(&stored[index]).map(|it| it + 16));
    let neighbors = before.and_then(epoch_of).unwrap_or(0)..=upper.unwrap_or(i32::MAX);
    let epoch = header.partition_leader_epoch;
    epoch == -1
        || neighbors.contains(&epoch)
            && checkpointed_recovery_point(directory, of).is_none_or(|it| it < offsets.end)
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

/// Reads where a replica's first leader epoch starts, which is its log start offset.
fn first_epoch_start(directory: &Path) -> Option<i64> {
    let text = std::fs::read_to_string(directory.join("leader-epoch-checkpoint")).ok()?;
    text.lines().nth(2)?.split_whitespace().nth(1)?.parse().ok()
}

/// Reads a replica's checkpointed recovery point.
fn checkpointed_recovery_point(directory: &Path, of: &Partition) -> Option<i64> {
    if files_in(directory).any(|it| it.ends_with("truncated-recovery-point")) {
        return None;
    }
    let file = directory.with_file_name("recovery-point-offset-checkpoint");
    let prefix = format!("{} {} ", of.topic, of.index);
    std::fs::read_to_string(file)
        .ok()?
        .lines()
        .find_map(|it| it.strip_prefix(&prefix)?.trim().parse().ok())
}

fn purged_offset(directory: &Path) -> i64 {
    let text = std::fs::read_to_string(directory.join("janus-purged-offset"));
    text.ok().and_then(|it| it.trim().parse().ok()).unwrap_or(0)
}
