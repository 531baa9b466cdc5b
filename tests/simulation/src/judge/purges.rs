//! Checks that compaction removes no transaction marker or tombstone that an assigned replica has
//! yet to fetch.
//!
//! Such a replica notices the removal and copies the whole log again, so clients would not see the
//! bug. The checker compares the segment files between one look at the cluster and the next.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use bytes::Bytes;
use config::directory::format_uuid;
use metadata::{BrokerId, Uuid};

use super::committed_view::read_log;
use super::{CheckerEvidence, CleanupPolicy, LogId, files_in, segments_in};
use crate::cluster::{Cluster, id_of};
use crate::history::{ClientOperation, History};
use crate::kernel::{NodeId, Time};
use crate::system_calls::try_with_kernel;

#[derive(Default)]
pub struct CompactionPurgeChecker(BTreeMap<LogId, WatchedPartition>);

#[derive(Default)]
struct WatchedPartition {
    /// When the partition was last reassigned, and how often it was exposed.
    era: (Time, u32),
    /// The highest end offset that any replica has had.
    end: i64,
    replicas: BTreeMap<BrokerId, ReplicaSnapshot>,
}

struct ReplicaSnapshot {
    /// The log's directory, and the number of its broker's power cuts.
    disk: (PathBuf, u64),
    start: i64,
    /// The base offset of the active segment, which compaction does not change.
    active: i64,
    end: i64,
    offsets: BTreeSet<i64>,
    /// The last offset of each key.
    keys: BTreeMap<Bytes, i64>,
    /// The markers, and the tombstones with their keys, that have a delete horizon. Only compaction
    /// sets one, so they are committed and no truncation removes them.
    expiring: BTreeMap<i64, Option<Bytes>>,
    /// The partition's end when this replica was first seen in the ISR with this log. Whatever is
    /// below may have been removed before it was assigned, or before it lost records.
    needs_from: Option<i64>,
}

impl CompactionPurgeChecker {
    /// Looks at every compacted partition. `corrupt` lists the brokers that have a corrupt batch.
    pub fn check_for_premature_purges(
        &mut self,
        history: &History,
        cluster: &Cluster,
        corrupt: &[BrokerId],
        evidence: &mut CheckerEvidence,
    ) {
        // Brokers may act on assignments that a replaced store lacks, and a leader with an
        // unverified disk may lack committed records.
        if evidence.store_tampered || evidence.metadata_lost || evidence.unverified_disk {
            return self.0.values_mut().for_each(|it| it.replicas.clear());
        }
        let image = cluster.metadata.image();
        for partition in
            image.partitions.values().filter(|it| is_compact_only(history, &it.id.topic))
        {
            let Some(topic) = image.topics.get(&partition.id.topic) else { continue };
            let (log, name) = ((topic.id, partition.id.partition), partition.id.to_string());
            let watched = self.0.entry(log).or_default();
            let mut before = std::mem::take(&mut watched.replicas);
            let era = (
                cluster.metadata.reassigned_at(log.0, log.1),
                evidence.exposure.exemption_change_count(log),
            );
            if std::mem::replace(&mut watched.era, era) != era || evidence.exposure.is_exempt(log) {
                before.clear();
            }
            for node in cluster.layout.broker_nodes().filter(|it| !corrupt.contains(&id_of(*it))) {
                let replica = ReplicaSnapshot::read(cluster, node, topic.id, &name);
                watched.replicas.extend(replica.map(|it| (id_of(node), it)));
            }
            watched.end = watched.replicas.values().map(|it| it.end).fold(watched.end, i64::max);
            before.retain(|broker, old| {
                watched
                    .replicas
                    .get(broker)
                    .is_some_and(|it| it.disk == old.disk && it.end >= old.end)
            });
            for (broker, replica) in &mut watched.replicas {
                // A member of the ISR is known to the leader, unlike a replica that was just added.
                let joined = partition.isr.contains(broker).then_some(watched.end);
                replica.needs_from = before.get(broker).and_then(|it| it.needs_from).or(joined);
            }
            if let Some(what) = watched.find_premature_purge(&before) {
                evidence.report_violation("purge", &partition.id.topic, format!("{name}: {what}"));
            }
        }
    }
}

impl WatchedPartition {
    fn find_premature_purge(&self, before: &BTreeMap<BrokerId, ReplicaSnapshot>) -> Option<String> {
        let mut expiring =
            before.iter().flat_map(|(broker, old)| old.expiring.iter().map(move |it| (broker, it)));
        expiring.find_map(|(broker, (offset, key))| {
            let replica = &self.replicas[broker];
            let is_superseded = |key: &Bytes| {
                self.replicas.values().any(|it| it.keys.get(key).is_some_and(|last| last > offset))
            };
            if !(replica.start..replica.active).contains(offset)
                || replica.offsets.contains(offset)
                || key.as_ref().is_some_and(is_superseded)
            {
                return None;
            }
            let (other, ReplicaSnapshot { end, .. }) = self.replicas.iter().find(|(_, it)| {
                it.needs_from.is_some_and(|from| from.max(it.end) <= *offset)
            })?;
            let what = if key.is_some() { "tombstone" } else { "marker" };
            Some(format!(
                "broker {broker} removed the {what} at offset {offset}, although the log of broker {other} ends at {end}"
            ))
        })
    }
}

impl ReplicaSnapshot {
    /// Returns `None` unless the broker has exactly one intact log of the partition `name`, without
    /// an interrupted swap of segments.
    fn read(cluster: &Cluster, node: NodeId, topic: Uuid, name: &str) -> Option<Self> {
        let directories = cluster.directories(node).into_iter().map(|it| it.join(name));
        let [directory] = Vec::from_iter(directories.filter(|it| it.is_dir())).try_into().ok()?;
        let owner = std::fs::read_to_string(directory.join("partition.metadata")).ok()?;
        let is_swap = |path: PathBuf| path.extension().is_some_and(|it| it == "swap");
        if !owner.contains(&format_uuid(&topic)) || files_in(&directory).any(is_swap) {
            return None;
        }
        let active = segments_in(&directory).last()?.file_stem()?.to_str()?.parse().ok()?;
        let log = read_log(&directory)?;
        let (mut offsets, mut keys, mut expiring) =
            (BTreeSet::new(), BTreeMap::new(), BTreeMap::new());
        for (header, record) in log.records {
            let key = record.key.filter(|_| !header.is_control());
            offsets.insert(record.offset);
            keys.extend(key.clone().map(|key| (key, record.offset)));
            if header.delete_horizon_ms().is_some()
                && (header.is_control() || record.value.is_none())
            {
                expiring.insert(record.offset, key);
            }
        }
        Some(Self {
            disk: (directory, try_with_kernel(|it| it.nodes[node].power_losses)?),
            start: log.offsets.start,
            active,
            end: log.offsets.end.max(active),
            offsets,
            keys,
            expiring,
            needs_from: None,
        })
    }
}

/// Whether compaction removes records of `topic`, and neither retention nor DeleteRecords does.
fn is_compact_only(history: &History, topic: &str) -> bool {
    let CleanupPolicy { compacts, expires } = CleanupPolicy::of(history, topic);
    let trims =
        |it: &ClientOperation| matches!(it, ClientOperation::Trim { of, .. } if of.topic == topic);
    compacts && !expires && !history.operations().any(trims)
}
