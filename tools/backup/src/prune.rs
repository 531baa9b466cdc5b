//! Deletes the old runs of a part, but never the last copy of a partition that still exists, or of
//! the records that an unclean election of it has given up.
//!
//! A run that has such copies is reduced to them. A part relies only on a later run of another part,
//! so two parts never rely on each other.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use kafka::PartitionId;
use metadata::{ClusterImage, TopicPartition};

use crate::error::{Error, Result};
use crate::manifest::{LogCopy, Manifest, saved_partitions};
use crate::objects::ObjectWriter;
use crate::part::Part;

/// Keeps the last `keep` runs. `image` is the current metadata. Returns the partitions whose copies
/// stay in earlier runs.
pub(crate) fn prune(
    part: &Part,
    keep: usize,
    image: &ClusterImage,
    objects: &mut ObjectWriter,
) -> Result<Vec<TopicPartition>> {
    let runs = part.runs()?;
    let (old, kept) = runs.split_at(runs.len().saturating_sub(keep));
    let existing = BTreeMap::from_iter(saved_partitions(image));
    // The copies in the later runs that stay, if they have all their files.
    let mut later = BTreeMap::<PartitionId, Vec<LogCopy>>::new();
    let is_whole = |log: &LogCopy| log.objects().all(|it| part.objects.has(it));
    for (_, logs) in kept.iter().filter_map(|it| part.read_run(*it).ok()) {
        logs.into_iter()
            .filter(is_whole)
            .for_each(|it| later.entry(it.key()).or_default().push(it));
    }
    let elsewhere = LazyCell::new(|| copies_in_other_parts(part, image));
    let mut staying = Vec::new();
    for &run in old.iter().rev() {
        let (manifest, logs) = match part.read_run(run) {
            Err(Error::Corrupt { .. }) => {
                part.delete_manifest(run)?;
                continue;
            }
            read => read?,
        };
        let is_last = |log: &&LogCopy| {
            let Some(partition) = existing.get(&log.key()) else { return false };
            let later = Vec::from_iter(later.get(&log.key()).into_iter().flatten());
            log.has_given_up_records(partition, &later)
                || later.is_empty() && elsewhere.get(&log.key()).is_none_or(|it| *it <= run)
        };
        let last = Vec::from_iter(logs.iter().filter(is_last));
        for &log in &last {
            staying.push(existing[&log.key()].id.clone());
            later.entry(log.key()).or_default().extend(is_whole(log).then(|| log.clone()));
        }
        if last.is_empty() {
            part.delete_manifest(run)?;
        } else if last.len() < logs.len() {
            reduce(part, manifest, &last, objects)?;
        }
    }
    part.sync()?;
    delete_unused_objects(part)?;
    Ok(Vec::from_iter(BTreeSet::from_iter(staying)))
}

fn reduce(
    part: &Part,
    mut manifest: Manifest,
    logs: &[&LogCopy],
    objects: &mut ObjectWriter,
) -> Result<()> {
    let list = objects.add_bytes(&serde_json::to_vec(logs).expect("plain data is JSON"))?;
    manifest.broker.iter_mut().for_each(|it| it.logs = list);
    part.write_manifest(&Manifest { is_reduced: true, ..manifest })
}

/// When another part last copied each partition. A part that cannot be read counts for nothing.
fn copies_in_other_parts(own: &Part, image: &ClusterImage) -> BTreeMap<PartitionId, Timestamp> {
    let parts = own.with_siblings().unwrap_or_default();
    let mut newest = BTreeMap::new();
    for part in parts.iter().filter(|it| it.name() != own.name()) {
        let Some(run) = part.newest_run(None).ok().flatten() else { continue };
        let Ok((manifest, logs)) = part.read_run(run) else { continue };
        if Some(&*manifest.cluster_id) != image.cluster_id.as_deref() {
            continue;
        }
        for log in logs.iter().filter(|it| it.objects().all(|it| part.objects.has(it))) {
            let time = newest.entry(log.key()).or_insert(run);
            *time = run.max(*time);
        }
    }
    newest
}

/// Deletes the objects that no manifest names. While a manifest is corrupt, all objects stay.
pub(crate) fn delete_unused_objects(part: &Part) -> Result<()> {
    let mut named = BTreeSet::new();
    for run in part.runs()? {
        let (manifest, logs) = part.read_run(run)?;
        named.extend(manifest.objects_with(&logs).into_iter().map(|it| it.sha256));
    }
    part.objects.retain(&named)
}
