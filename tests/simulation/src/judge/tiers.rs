//! Checks that a tier is committed history, that uploads catch up, and that a deleted tier leaves no
//! key. It reads the bucket itself.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use metadata::{ClusterImage, ManifestId, MirrorState, Tier, TierState, Uuid};
use tier_state::{Contents, Manifest, Page, Span, keys};

use super::last_copy::{CommittedRecord, decode_intact_records};
use super::{CheckerEvidence, CleanupPolicy, LogId, files_in};
use crate::cluster::Cluster;
use crate::history::{BucketFault, ClientOperation, FaultKind, History, Machine};
use crate::system_calls::try_with_kernel;

#[derive(Default)]
pub struct TierChecker {
    /// The number of each record that a committed manifest has ever had, by offset.
    records: BTreeMap<LogId, BTreeMap<i64, u64>>,
    /// The last manifest of each tier that was read.
    manifests: BTreeMap<Uuid, ManifestId>,
    /// The keys of the objects that were read.
    objects: BTreeSet<String>,
    deleted: BTreeSet<Uuid>,
    strays: BTreeSet<Uuid>,
}

impl TierChecker {
    /// Reads what was committed since the last call.
    pub fn observe(
        &mut self,
        history: &History,
        image: &ClusterImage,
        evidence: &mut CheckerEvidence,
    ) {
        if let Some(what) = try_with_kernel(|it| it.bucket.violation.take()).flatten() {
            evidence.report_violation("bucket", "", what);
        }
        for tier in image.tiers.values().filter(|it| it.state == TierState::Stray) {
            // `janus mirror resume` has given the tier up, and the partition is copied again.
            if self.strays.insert(tier.id) {
                self.records.remove(&(tier.topic_id, tier.partition));
            }
        }
        for tier in image.tiers.values() {
            if tier.state == TierState::Deleted {
                self.deleted.insert(tier.id);
                // Disabling a tier may delete the records below its end, and no others.
                if let Some(log) = evidence.logs.get_mut(&(tier.topic_id, tier.partition))
                    && history.disables_tier(&log.partition.topic)
                {
                    log.trimmed_to = log.trimmed_to.max(tier.end_offset);
                }
            } else if let Some(manifest) = committed_manifest(tier)
                && self.manifests.insert(tier.id, manifest.id) != Some(manifest.id)
                && let Err(what) = self.read_new_objects(tier, &manifest)
            {
                let partition = format!("{}/{}", manifest.topic, manifest.partition);
                evidence.report_violation("tier", &partition, format!("{partition}: {what}"));
            }
        }
    }

    fn read_new_objects(&mut self, tier: &Tier, manifest: &Manifest) -> Result<(), String> {
        let known = self.records.entry((tier.topic_id, tier.partition)).or_default();
        for (key, span) in objects_of(tier.id, Span::from(&manifest.spans, tier.start_offset)) {
            if !self.objects.insert(key.clone()) {
                continue;
            }
            let batches = read_batches(&key, &span).ok_or(format!("the bucket lacks {key}"))?;
            for (offset, number) in decode_intact_records(&batches) {
                if let Some(first) = known.insert(offset, number).filter(|it| *it != number) {
                    return Err(format!("offset {offset} had record {first}, and now {number}"));
                }
            }
        }
        Ok(())
    }

    /// Checks that the final read has returned every record that was ever tiered, and is not deleted.
    /// That holds even for a partition that has lost all its replicas.
    pub fn check_final_read(&self, history: &History, evidence: &mut CheckerEvidence) {
        let lost = self.records.iter().find_map(|(id, tiered)| {
            let log = evidence.logs.get(id).filter(|it| it.found_all)?;
            let start = match CleanupPolicy::of(history, &log.partition.topic).expires {
                true => *log.found.keys().next()?,
                false => evidence.deleted_with_source(history, log),
            };
            let found = |offset| log.found.get(offset).map(|it| it.number);
            let (offset, number) = tiered.range(start..).find(|it| found(it.0) != Some(*it.1))?;
            let what = format!(
                "record {number} was tiered at {offset} of {}, and the final read found {:?}",
                log.partition,
                found(offset)
            );
            Some((log.partition.clone(), what))
        });
        if let Some((partition, what)) = lost {
            evidence.report_violation("tier", partition, what);
        }
    }

    /// Checks that the bucket has no key of a tier whose record was purged.
    pub fn check_purges(&self, evidence: &mut CheckerEvidence) {
        let left = self.deleted.iter().find_map(|id| list(&keys::tier(*id)).pop());
        if let Some(key) = left.filter(|_| !evidence.metadata_lost) {
            evidence.report_violation("tier", "", format!("{key} outlives its deleted tier"));
        }
    }
}

/// Checks that a follower that was only restarted keeps no stray of records that the tier has. After a
/// leader change, it may be unable to tell.
pub fn check_needless_strays(history: &History, cluster: &Cluster, evidence: &mut CheckerEvidence) {
    let has_only_restarts = history.faults.iter().all(|it| {
        matches!(
            it.what,
            FaultKind::Kill(Machine::Broker(_))
                | FaultKind::Settle
                | FaultKind::Bucket { fault: BucketFault::Slow, .. }
        )
    });
    let has_only_restarts = has_only_restarts
        && !history
            .operations()
            .any(|it| matches!(it, ClientOperation::Move { .. } | ClientOperation::Delete { .. }));
    let image = cluster.metadata.image();
    let tiered = image.tiers.values().filter_map(|it| image.partition_of_tier(it));
    for partition in tiered.filter(|it| has_only_restarts && it.leader_epoch == 0) {
        let directories = cluster.layout.broker_nodes().flat_map(|it| cluster.directories(it));
        let strays = directories.flat_map(|it| files_in(&it)).filter(|it| {
            let name = it.file_name().unwrap_or_default().to_string_lossy();
            name.starts_with(&format!("{}.", partition.id)) && name.ends_with("-stray")
        });
        if let Some(stray) = strays.min() {
            let what = format!("{} keeps records that the tier has", stray.display());
            evidence.report_violation("stray", &partition.id.topic, what);
        }
    }
}

/// Describes an upload or a purge that is still due after the final read.
pub fn find_unfinished_tier(
    history: &History,
    image: &ClusterImage,
    evidence: &CheckerEvidence,
) -> Option<String> {
    if let Some(tier) = image.tiers.values().find(|it| it.state == TierState::Deleted) {
        return Some(format!("the deleted tier {} is not purged", tier.id));
    }
    history.setting("janus.remote.upload.interval.ms")?;
    evidence.logs.iter().find_map(|((topic, index), log)| {
        let (name, last) = (image.topic_names.get(topic)?, *log.found.keys().next_back()?);
        let configs = image.configs.get(&metadata::ConfigResource::Topic(name.clone()))?;
        let is_due = configs.get(metadata::REMOTE_STORAGE_ENABLE)? == "true"
            && !evidence.beyond_the_model.contains(&log.partition.topic)
            && !evidence.exposure.voids_transactions
            && image.mirror_of(name).is_none_or(|it| !matches!(it.state, MirrorState::Stopped(_)));
        let end = image.tier_of(*topic, *index).map(|it| it.end_offset);
        (is_due && end <= Some(last))
            .then(|| format!("the tier of {} ends at {end:?}, below {}", log.partition, last + 1))
    })
}

/// The records that a partition's tier has. While the metadata does not say which manifest is
/// current, each one in the bucket counts.
pub(super) fn tiered_records(image: &ClusterImage, log: LogId) -> Vec<CommittedRecord> {
    let manifests = match image.tier_of(log.0, log.1).and_then(|it| committed_manifest(it)) {
        Some(manifest) => vec![manifest],
        None => {
            let ids = list(keys::TIERS).into_iter();
            let ids = ids.filter_map(|key| keys::tier_of(&key).zip(keys::manifest_id_of(&key)));
            let all = ids.filter_map(|(tier, id)| read_manifest(tier, id));
            all.filter(|it| (it.topic_id, it.partition) == log).collect()
        }
    };
    records_of(&manifests)
}

/// The records of the tiers that partitions have continued without.
pub(super) fn stray_records(image: &ClusterImage) -> Vec<CommittedRecord> {
    let strays = image.tiers.values().filter(|it| it.state == TierState::Stray);
    records_of(&Vec::from_iter(strays.filter_map(|it| read_manifest(it.id, it.manifest?.id))))
}

fn records_of(manifests: &[Manifest]) -> Vec<CommittedRecord> {
    let objects = manifests.iter().flat_map(|it| objects_of(it.tier, &it.spans));
    let batches = objects.filter_map(|(key, span)| read_batches(&key, &span));
    batches.flat_map(|it| Vec::from_iter(decode_intact_records(&it))).collect()
}

fn committed_manifest(tier: &Tier) -> Option<Manifest> {
    read_manifest(tier.id, tier.manifest.filter(|_| tier.state == TierState::Active)?.id)
}

fn read_manifest(tier: Uuid, id: ManifestId) -> Option<Manifest> {
    Manifest::decode(&read(&keys::manifest(tier, id))?, tier, id).ok()
}

/// The key and the span of each object, including those in pages.
fn objects_of(tier: Uuid, spans: &[Span]) -> Vec<(String, Span)> {
    let objects = |span: &Span| match span.contents {
        Contents::Object { nonce, .. } => vec![(keys::object(tier, span.end_offset, nonce), *span)],
        Contents::Gap => Vec::new(),
        Contents::Page { nonce } => {
            let bytes = read(&keys::page(tier, span.end_offset, nonce)).unwrap_or_default();
            let listed = Page::decode(&bytes, tier, span).map_or(Vec::new(), |it| it.spans);
            objects_of(tier, Span::from(&listed, span.start_offset))
        }
    };
    spans.iter().flat_map(objects).collect()
}

fn read_batches(key: &str, span: &Span) -> Option<Bytes> {
    read(key).map(|it| it.slice(..it.len().min(span.size_bytes as usize)))
}

fn read(key: &str) -> Option<Bytes> {
    try_with_kernel(|it| Some(it.bucket_objects().get(key)?.bytes.clone()))?
}

fn list(prefix: &str) -> Vec<String> {
    let listed = try_with_kernel(|kernel| {
        kernel.bucket_objects().keys().filter(|it| it.starts_with(prefix)).cloned().collect()
    });
    listed.unwrap_or_default()
}
