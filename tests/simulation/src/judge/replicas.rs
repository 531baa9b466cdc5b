//! Checks that the replicas of a partition have identical logs below the high watermark.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use metadata::ClusterImage;
use records::{RecordIter, batches};

use super::{CheckerEvidence, CleanupPolicy, ClientRecord, check_latest_values};
use crate::client::{BATCH_BYTES_MAX, decode_record};
use crate::cluster::{Cluster, id_of};
use crate::history::{History, Partition};
use crate::kernel::NodeId;

/// (last offset, CRC, leader epoch) of each batch by its first offset.
type BatchFingerprints = BTreeMap<i64, (i64, u32, i32)>;

/// Compares all in-sync replicas of partitions that are not compacted.
pub fn check_replicas_match(
    history: &History,
    cluster: &Cluster,
    image: &ClusterImage,
    evidence: &mut CheckerEvidence,
) {
    let compacted: Vec<&str> = evidence
        .logs
        .values()
        .filter(|log| {
            !log.keys.is_empty() || CleanupPolicy::of(history, &log.partition.topic).compacts
        })
        .map(|log| &*log.partition.topic)
        .collect();
    let is_sound = |broker: i32| !evidence.damaged.contains(&broker);
    let mut differences = Vec::new();
    for ((topic, index), log) in &evidence.logs {
        let name = &log.partition.topic;
        let Some(partition) =
            image.topic_names.get(topic).and_then(|it| image.partition(it, *index))
        else {
            continue;
        };
        if compacted.contains(&&**name) {
            continue;
        }
        // Compare up to the last offset that was read or acknowledged, which is below the high
        // watermark.
        let read = log.found.keys().next_back();
        let Some(last) = read.max(log.acknowledged.keys().next_back()) else { continue };
        let replicas = cluster
            .layout
            .broker_nodes()
            .filter(|node| is_sound(id_of(*node)) && partition.isr.contains(&id_of(*node)));
        let directories: Vec<(i32, PathBuf)> = replicas
            .map(|node| {
                (
                    id_of(node),
                    cluster.replica_directory(node, &partition_under_current_name(partition)),
                )
            })
            .collect();
        let replicas: Vec<(i32, BatchFingerprints)> = directories
            .iter()
            .map(|(id, directory)| (*id, read_batch_fingerprints(directory)))
            .collect();
        let Some(start) = log.found.keys().next() else { continue };
        let mut first = match CleanupPolicy::of(history, name).expires || history.is_tiered(name) {
            // Start at the highest log start offset, because the replicas' segments end at
            // different offsets.
            true => {
                let starts = replicas.iter().filter_map(|(_, it)| it.range(start..).next());
                // Take the first segment's base offset into account, because a truncation can leave
                // a replica without any batch.
                let bases = directories.iter().filter_map(|(_, it)| first_base_offset(it));
                starts.map(|(first, _)| *first).chain(bases).fold(*start, i64::max)
            }
            false => *start,
        };
        // A leader with a restored disk, or from an unclean election, may still have records that
        // DeleteRecords removed from its followers. Skip them if the metadata, which stores the log
        // start offset, was lost.
        if (evidence.outdated_disk || evidence.exposure.was_exempt((*topic, *index)))
            && evidence.metadata_lost
        {
            first = first.max(evidence.deleted_before_offset(log));
            if let Some(mirror) = image.mirror_of(&partition.id.topic) {
                first = first.max(evidence.deleted_from_source((mirror.source.topic_id, *index)));
            }
        }
        let shared = |batches: &BatchFingerprints| -> BatchFingerprints {
            let shared = batches.range(first..).take_while(|(offset, _)| *offset <= last);
            shared.map(|(offset, batch)| (*offset, *batch)).collect()
        };
        let Some((one, batches)) = replicas.first() else { continue };
        let batches = shared(batches);
        for (other, others) in &replicas[1..] {
            let others = shared(others);
            if batches != others {
                let offset = batches
                    .keys()
                    .chain(others.keys())
                    .filter(|offset| batches.get(offset) != others.get(offset))
                    .min();
                differences.push((
                    log.partition.clone(),
                    format!(
                        "brokers {one} and {other} have different records in {} from offset {} on, below the high \
                         watermark",
                        log.partition,
                        offset.copied().unwrap_or_default()
                    ),
                ));
            }
        }
    }
    for (partition, what) in differences {
        evidence.report_violation("replicas", partition, what);
    }
}

/// Checks that every in-sync replica of a compacted partition has each key's latest value, as any
/// may become leader.
pub fn check_compacted_replicas(
    history: &History,
    cluster: &Cluster,
    image: &ClusterImage,
    evidence: &mut CheckerEvidence,
) {
    let logs = std::mem::take(&mut evidence.logs);
    for ((topic, index), log) in &logs {
        let name = &log.partition.topic;
        let policy = CleanupPolicy::of(history, name);
        let partition = image.topic_names.get(topic).and_then(|it| image.partition(it, *index));
        let Some(partition) = partition.filter(|_| policy.compacts && !policy.expires) else {
            continue;
        };
        let trimmed_to = evidence.deleted_before_offset(log);
        let nodes = cluster.layout.broker_nodes();
        let mut values = Vec::new();
        for node in nodes.filter(|node| partition.isr.contains(&id_of(*node))) {
            let directory =
                cluster.replica_directory(node, &partition_under_current_name(partition));
            // Skip a replica with corruption that its broker has not detected yet.
            let Some(found) = read_records(&directory) else { continue };
            let reader = format!("the log of broker {} ends", id_of(node));
            // After data loss, check only the writes acknowledged since the loss: on this replica,
            // compaction may have removed an older value in favor of a record that was then lost.
            let checked_from = match evidence.exposure.was_exempt((*topic, *index)) {
                true => log.acknowledged.keys().next().copied().unwrap_or(i64::MAX),
                false => 0,
            };
            check_latest_values(log, &found, &reader, trimmed_to.max(checked_from), evidence);
            values.push((id_of(node), latest_values(&found)));
        }
        // Do not compare replicas after data loss: a follower may have compacted away a value whose
        // replacement was then lost. Also skip the comparison after DeleteRecords, because each
        // replica deletes its old segments independently.
        let is_comparable = !evidence.exposure.was_exempt((*topic, *index)) && trimmed_to == 0;
        let different = values.windows(2).find(|pair| pair[0].1 != pair[1].1);
        if let Some([(one, ours), (other, theirs)]) = different.filter(|_| is_comparable) {
            let key = ours.keys().chain(theirs.keys()).find(|it| ours.get(it) != theirs.get(it));
            let what = format!(
                "brokers {one} and {other} have different values for key {} of {}",
                key.copied().unwrap_or_default(),
                log.partition
            );
            evidence.report_violation("replicas", &log.partition, what);
        }
    }
    evidence.logs = logs;
}

/// Maps each key to the unique number of its latest record, as seen by a consumer that has read the
/// whole log.
fn latest_values(records: &BTreeMap<i64, ClientRecord>) -> BTreeMap<u32, u64> {
    let latest: BTreeMap<u32, &ClientRecord> =
        records.values().filter_map(|it| Some((it.key?, it))).collect();
    latest.into_iter().filter(|(_, it)| !it.tombstone).map(|(key, it)| (key, it.number)).collect()
}

/// The partition's current name. The operator may have restored its topic under another one.
pub(super) fn partition_under_current_name(partition: &metadata::Partition) -> Partition {
    Partition { topic: partition.id.topic.to_string(), index: partition.id.partition }
}

/// Reads a replica's records by offset. Returns `None` if any batch is corrupt.
fn read_records(directory: &Path) -> Option<BTreeMap<i64, ClientRecord>> {
    let mut found = BTreeMap::new();
    let paths = segments_in(directory);
    let base_offset = |path: &PathBuf| path.file_stem()?.to_str()?.parse::<i64>().ok();
    for (index, path) in paths.iter().enumerate() {
        let bytes = std::fs::read(path).unwrap_or_default();
        let bytes = Bytes::from(Some(bytes).filter(|it| is_ordered(it))?);
        let end_offset = paths.get(index + 1).and_then(base_offset).unwrap_or(i64::MAX);
        for batch in batches(&bytes) {
            let (range, header) = batch.ok().filter(|it| it.1.next_offset() <= end_offset)?;
            base_offset(path).filter(|start| *start <= header.base_offset)?;
            header.check_crc(&bytes[range.clone()]).ok()?;
            if header.is_control() {
                continue;
            }
            for record in RecordIter::new(&bytes.slice(range), BATCH_BYTES_MAX).ok()? {
                let record = record.ok()?;
                found.insert(record.offset, decode_record(&record)?);
            }
        }
    }
    Some(found)
}

pub fn files_in(directory: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    std::fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path())
}

/// The `.log` files of a replica, in order.
pub fn segments_in(directory: &Path) -> Vec<PathBuf> {
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|it| it == "log");
    let mut segments: Vec<PathBuf> = files_in(directory).filter(is_segment).collect();
    segments.sort();
    segments
}

/// The bytes in the segments of a broker's replica.
pub fn replica_bytes(cluster: &Cluster, node: NodeId, partition: &metadata::Partition) -> u64 {
    let directory = cluster.replica_directory(node, &partition_under_current_name(partition));
    segments_in(&directory).iter().filter_map(|it| it.metadata().ok()).map(|it| it.len()).sum()
}

pub fn is_intact(directory: &Path) -> bool {
    read_records(directory).is_some()
}

/// Whether the base offsets of a segment ascend. The CRC does not cover them.
pub fn is_ordered(segment: &[u8]) -> bool {
    let headers = batches(segment).map_while(Result::ok).map(|it| it.1);
    headers.is_sorted_by(|one, next| one.next_offset() <= next.base_offset)
}

fn segment_paths(directory: &Path) -> impl Iterator<Item = PathBuf> {
    segments_in(directory).into_iter()
}

fn first_base_offset(directory: &Path) -> Option<i64> {
    segment_paths(directory).filter_map(|path| path.file_stem()?.to_str()?.parse().ok()).min()
}

fn read_segments(directory: &Path) -> impl Iterator<Item = Vec<u8>> {
    segment_paths(directory).map(|path| std::fs::read(path).unwrap_or_default())
}

fn read_batch_fingerprints(directory: &Path) -> BatchFingerprints {
    let mut found = BatchFingerprints::new();
    for bytes in read_segments(directory) {
        for (range, header) in batches(&bytes).map_while(Result::ok) {
            let crc = bytes[range.start + 17..range.start + 21].try_into().expect("four bytes");
            let epoch = header.partition_leader_epoch;
            found
                .insert(header.base_offset, (header.last_offset(), u32::from_be_bytes(crc), epoch));
        }
    }
    found
}
