//! Deletes the old runs of a part, but never the last copy of a partition that still exists.
//!
//! A run that has such copies is reduced to them. A part relies only on a later run of another part,
//! so two parts never rely on each other.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use metadata::{ClusterImage, TopicPartition};

use crate::error::{Error, Result};
use crate::manifest::{LogCopy, Manifest, PartitionKey};
use crate::objects::{ObjectWriter, sync};
use crate::part::Part;
use crate::run::saved_partitions;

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
    let mut uncovered = BTreeMap::from_iter(saved_partitions(image).map(|(key, it)| (key, &it.id)));
    for (_, logs) in kept.iter().filter_map(|it| part.read_run(*it).ok()) {
        for log in logs.iter().filter(|it| it.objects().all(|it| objects.has(it))) {
            uncovered.remove(&log.key());
        }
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
        let is_last = |it: &&LogCopy| {
            uncovered.contains_key(&it.key())
                && elsewhere.get(&it.key()).is_none_or(|it| *it <= run)
        };
        let last = Vec::from_iter(logs.iter().filter(is_last));
        for log in &last {
            staying.extend(uncovered.get(&log.key()).map(|it| (*it).clone()));
            // An earlier copy may be intact where this one is not.
            if log.objects().all(|it| objects.has(it)) {
                uncovered.remove(&log.key());
            }
        }
        if last.is_empty() {
            part.delete_manifest(run)?;
        } else if last.len() < logs.len() {
            reduce(part, manifest, &last, objects)?;
        }
    }
    sync(&part.path)?;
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
fn copies_in_other_parts(own: &Part, image: &ClusterImage) -> BTreeMap<PartitionKey, Timestamp> {
    let parts = own.path.parent().and_then(|it| Part::all_in(it).ok()).unwrap_or_default();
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
