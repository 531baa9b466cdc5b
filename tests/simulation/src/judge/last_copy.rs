//! Checks that Janus never destroys the last copy of a committed record.
//!
//! A record may be missing only if injected faults destroyed its last intact copy. If any other
//! committed record is on no disk and in no tier, a broker has destroyed it. The checker reads the files itself
//! and does not depend on what brokers report.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use metadata::Uuid;
use records::{RecordIter, batches};

use super::evidence::PartitionEvidence;
use super::tiers::tiered_records;
use super::{CheckerEvidence, CleanupPolicy};
use crate::client::{BATCH_BYTES_MAX, decode_record};
use crate::cluster::Cluster;
use crate::history::History;

/// A committed record's offset, and the unique number that its producer gave it.
pub(super) type CommittedRecord = (i64, u64);

/// Reports a violation if a committed record is on no disk. The report replaces any earlier
/// violation, which is usually a symptom of the loss.
pub fn check_committed_records_on_disk(
    history: &History,
    cluster: &Cluster,
    evidence: &mut CheckerEvidence,
) {
    let destroyed = evidence.logs.iter().find_map(|((topic, _), log)| {
        let name = &log.partition.topic;
        if evidence.may_be_deleted(*topic, name)
            || evidence.beyond_the_model.contains(name)
            || evidence.exposure.ignores_violation("destroyed", name)
        {
            return None;
        }
        let mut missing = must_be_retained(log, history);
        missing.retain(|(offset, _)| *offset >= evidence.deleted_before_offset(log));
        let missing = missing_from_all_disks(cluster, *topic, log, missing);
        let (offset, number) = missing.first()?;
        let what = format!(
            "no disk has a copy of {} committed records of {}; the first is record {number} at offset {offset}",
            missing.len(),
            log.partition
        );
        Some((log.partition.clone(), what))
    });
    if let Some((partition, what)) = destroyed {
        evidence.violation = None;
        evidence.report_violation("destroyed", partition, what);
    }
}

/// Exempts the records that a fault has just erased from every disk, so that brokers are not blamed
/// for losing them. Call it before any broker runs again.
pub fn exempt_destroyed_records(cluster: &Cluster, evidence: &mut CheckerEvidence) {
    for ((topic, _), log) in &mut evidence.logs {
        let destroyed =
            missing_from_all_disks(cluster, *topic, log, log.formerly_committed.clone());
        log.formerly_committed.retain(|it| !destroyed.contains(it));
    }
}

/// Returns the subset of `records` that is neither in the tier nor intact on any broker's disk.
fn missing_from_all_disks(
    cluster: &Cluster,
    topic: Uuid,
    log: &PartitionEvidence,
    mut records: BTreeSet<CommittedRecord>,
) -> BTreeSet<CommittedRecord> {
    let place = (topic, log.partition.index);
    for tiered in cluster.metadata.with_image(|image| tiered_records(image, place)) {
        records.remove(&tiered);
    }
    // Look up the topic's current name: `janus strays restore --as` may have renamed it.
    let renamed = cluster.metadata.with_image(|image| image.topic_names.get(&topic).cloned());
    let names = [Some(log.partition.topic.as_str()), renamed.as_deref()].into_iter().flatten();
    let mut files = names.flat_map(|name| {
        log_files_on_all_brokers(cluster, format!("{name}-{}", log.partition.index))
    });
    while !records.is_empty()
        && let Some(file) = files.next()
    {
        remove_records_found_in(&file, &mut records);
    }
    records
}

/// The committed records that neither retention nor compaction may remove.
fn must_be_retained(log: &PartitionEvidence, history: &History) -> BTreeSet<CommittedRecord> {
    let policy = CleanupPolicy::of(history, &log.partition.topic);
    if policy.expires || policy.compacts {
        return BTreeSet::new();
    }
    let committed = log.committed.iter().map(|(offset, number)| (*offset, *number));
    committed.chain(log.formerly_committed.iter().copied()).collect()
}

/// A partition's log files on all brokers, including those in `-stray` directories and outside
/// `log.dirs`.
fn log_files_on_all_brokers(cluster: &Cluster, replica: String) -> impl Iterator<Item = PathBuf> {
    let list = |directory: PathBuf| {
        std::fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path())
    };
    let is_copy = move |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.strip_prefix(&replica).is_some_and(|rest| rest.is_empty() || rest.ends_with("-stray"))
    };
    let directories = cluster.layout.broker_nodes().flat_map(|node| cluster.directories(node));
    let files = directories.flat_map(list).filter(is_copy).flat_map(list);
    files.filter(|path| path.extension().is_some_and(|it| it == "log"))
}

fn remove_records_found_in(file: &Path, missing: &mut BTreeSet<CommittedRecord>) {
    let bytes = Bytes::from(std::fs::read(file).unwrap_or_default());
    for found in decode_intact_records(&bytes) {
        missing.remove(&found);
    }
}

/// The clients' records in the intact batches of `bytes`.
pub(super) fn decode_intact_records(bytes: &Bytes) -> impl Iterator<Item = CommittedRecord> {
    let batch_at = |position: usize| {
        let (range, header) = batches(&bytes[position..]).next()?.ok()?;
        let batch = bytes.slice(position..position + range.end);
        header.check_crc(&batch).ok().map(|()| batch)
    };
    let mut position = 0;
    // Scan for intact batches, advancing byte by byte after a corrupt header, because the next
    // batch may start anywhere.
    let intact = std::iter::from_fn(move || {
        let (start, batch) = (position..bytes.len()).find_map(|at| Some((at, batch_at(at)?)))?;
        position = start + batch.len();
        Some(batch)
    });
    let intact = intact.filter_map(|batch| RecordIter::new(&batch, BATCH_BYTES_MAX).ok());
    let records = intact.flat_map(|records| records.map_while(Result::ok));
    records.filter_map(|record| Some((record.offset, decode_record(&record)?.number)))
}
