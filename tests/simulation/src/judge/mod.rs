//! Checks the invariants of a simulation run against the clients' results, the metadata and the
//! replicas' files.
//!
//! The clients and the `play` module report some violations during the run. This module checks the
//! remaining invariants at the end.

mod abort_index;
mod committed_view;
mod decisions;
mod directories;
mod evidence;
mod exposure;
mod flushing;
mod growth;
mod healing;
mod last_copy;
mod mirror;
mod ownership;
mod purges;
mod queues;
mod quorum;
mod replicas;
mod throttling;
mod tiers;
mod transactions;
mod users;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use lab_history::FinalReadCoverage;
use metadata::{ClusterImage, Uuid};

pub use directories::{check_directories, check_file_kinds};
pub use evidence::{
    CheckerEvidence, ClientRecord, Event, LAST_READER, OPERATOR, WAIT_TIMEOUT, now,
};
pub use flushing::find_unsynced;
pub use growth::{find_ungrown_partition, min_isr};
pub use healing::HealingChecker;
pub use last_copy::{check_committed_records_on_disk, exempt_destroyed_records};
pub use mirror::{LogView, check_mirror, decode_entries, is_compacted};
pub use purges::CompactionPurgeChecker;
pub use queues::{check_queues, now_us};
pub use quorum::{QuorumChecker, Surroundings};
pub use replicas::{
    check_compacted_replicas, check_replicas_match, files_in, is_intact, is_ordered, segments_in,
};
pub use throttling::ThrottledReassignments;
pub use tiers::{TierChecker, check_needless_strays, find_unfinished_tier};
pub use transactions::{LogId, ObservedRead, Transaction, TransactionalWrite, check_transactions};
pub use users::{Access, check_users};

use crate::history::{ClientOperation, History, Setting};
use evidence::PartitionEvidence;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The kind of violation as one word, such as `lost`.
    pub kind: &'static str,
    /// The affected partition or topic.
    pub subject: String,
    pub what: String,
}

/// Whether retention or compaction may remove a topic's records during this run.
#[derive(Clone, Copy, Debug, Default)]
struct CleanupPolicy {
    expires: bool,
    compacts: bool,
}

impl CleanupPolicy {
    fn of(history: &History, topic: &str) -> Self {
        // A copy has the settings of its source.
        let topic = history.source_of(topic).unwrap_or(topic);
        let altered =
            history.clients.iter().flat_map(|it| &it.steps).filter_map(|step| {
                match &step.operation {
                    ClientOperation::Alter { topic: name, setting } if name == topic => {
                        Some(setting)
                    }
                    _ => None,
                }
            });
        let created = history.topic(topic).into_iter().flat_map(|it| &it.settings);
        created.chain(altered).fold(Self::default(), |policy, setting| Self {
            expires: policy.expires || can_expire(setting),
            compacts: policy.compacts
                || setting.key == "cleanup.policy" && setting.value.contains("compact"),
        })
    }
}

/// Whether records reach the limit of this topic setting during a run. One wrong clock must not
/// change that.
fn can_expire(Setting { key, value }: &Setting) -> bool {
    let outlasts_run = key == "retention.ms"
        && value.parse().is_ok_and(|it: u64| it >= History::LONG_RETENTION_MS);
    key.starts_with("retention.") && value != "-1" && !outlasts_run
}

/// Checks the clients' results after the final read.
pub fn check_evidence(history: &History, evidence: &mut CheckerEvidence, image: &ClusterImage) {
    let logs = std::mem::take(&mut evidence.logs);
    for ((topic, _), log) in &logs {
        let policy = CleanupPolicy::of(history, &log.partition.topic);
        let trimmed_to = evidence.deleted_before_offset(log);
        check_history_anomalies(log, policy, trimmed_to, evidence);
        if image.topic_names.contains_key(topic) {
            check_committed_records_readable(log, policy, trimmed_to, evidence);
            if !evidence.metadata_lost {
                check_deleted_records_stay_deleted(log, evidence);
            }
            if policy.compacts && !policy.expires && log.found_all {
                check_latest_values(log, &log.found, "readers end", trimmed_to, evidence);
            }
        } else {
            check_deletion_was_requested(*topic, log, evidence);
        }
    }
    evidence.logs = logs;
}

/// Runs the `lab_history` checker, ignoring gaps that retention, compaction or DeleteRecords can
/// explain.
fn check_history_anomalies(
    log: &PartitionEvidence,
    policy: CleanupPolicy,
    trimmed_to: i64,
    evidence: &mut CheckerEvidence,
) {
    let complete = !policy.expires && !policy.compacts && trimmed_to == 0;
    let verdict = lab_history::check(&log.history, FinalReadCoverage::Partial);
    for (kind, finding) in verdict.violations() {
        if complete || !matches!(kind, "lost" | "skipped") {
            let example = finding.examples.first().cloned().unwrap_or_default();
            evidence.report_violation(kind, &log.partition, format!("{kind}: {example}"));
        }
    }
}

/// Checks that no record is served below the offset of an acknowledged DeleteRecords request, or
/// below a log start offset that a client has seen.
fn check_deleted_records_stay_deleted(log: &PartitionEvidence, evidence: &mut CheckerEvidence) {
    if let Some((offset, _)) = log.found.range(..log.deleted_below).next() {
        let (partition, end) = (&log.partition, log.deleted_below);
        let what = format!("{partition} serves offset {offset}, but was deleted below {end}");
        evidence.report_violation("undeleted", partition, what);
    } else if let Some((offset, _)) = log.found.range(..log.expired_below).next() {
        let (partition, end) = (&log.partition, log.expired_below);
        let what =
            format!("{partition} serves offset {offset}, but a client saw it start at {end}");
        evidence.report_violation("unexpired", partition, what);
    }
}

/// Checks that every committed record that was not deleted is readable at its offset.
fn check_committed_records_readable(
    log: &PartitionEvidence,
    policy: CleanupPolicy,
    trimmed_to: i64,
    evidence: &mut CheckerEvidence,
) {
    if policy.compacts || !log.found_all {
        return;
    }
    let first_found = log.found.keys().next().copied().unwrap_or(i64::MAX);
    let expired = |offset: i64| policy.expires && offset < first_found;
    let wanted =
        log.committed.iter().filter(|(offset, _)| **offset >= trimmed_to && !expired(**offset));
    let missing: Vec<_> = wanted
        .filter(|(offset, number)| log.found.get(offset).map(|it| it.number) != Some(**number))
        .collect();
    let Some((offset, number)) = missing.first() else { return };
    let there = match log.found.get(offset) {
        Some(other) => format!("there is record {}", other.number),
        None => "there is nothing".to_owned(),
    };
    let what = format!(
        "record {number} was committed at {offset} of {}, and now {there} ({} of {} committed records are lost)",
        log.partition,
        missing.len(),
        log.committed.len()
    );
    evidence.report_violation("lost", &log.partition, what);
}

/// Checks that `found`, a whole compacted log, has the latest value of each key. `readers` is for
/// the error message.
fn check_latest_values(
    log: &PartitionEvidence,
    found: &BTreeMap<i64, ClientRecord>,
    readers: &str,
    trimmed_to: i64,
    evidence: &mut CheckerEvidence,
) {
    for (key, records) in &log.keys {
        let Some((offset, (number, tombstone))) = records.last_key_value() else { continue };
        if *offset < trimmed_to {
            continue;
        }
        let found = found.iter().rev().find(|(_, record)| record.key == Some(*key));
        let what = match found {
            Some((found, _)) if found >= offset => continue,
            None if *tombstone || log.perhaps_erased.contains(key) => continue,
            Some((found, record)) => {
                let last = if *tombstone { "was deleted" } else { "got a new value" };
                format!(
                    "key {key} of {} {last} at {offset} (record {number}), and {readers} with record {} at {found}",
                    log.partition, record.number
                )
            }
            None => format!(
                "key {key} of {} has record {number} at {offset} as its value, and {readers} without it",
                log.partition
            ),
        };
        evidence.report_violation("compaction", &log.partition, what);
    }
}

/// Checks that each DeleteTopics request deleted at most one topic of a given name, even if a
/// broker forwarded it to a controller several times.
pub fn check_deletion_counts(deletions: &BTreeMap<Arc<str>, u32>, evidence: &mut CheckerEvidence) {
    for (name, count) in deletions {
        let wanted = evidence.deletions_wanted.get(&**name).copied().unwrap_or(0);
        if *count > wanted {
            let what = format!(
                "{count} topics {name} were deleted, and clients sent {wanted} requests for it"
            );
            evidence.report_violation("deleted", name, what);
        }
    }
}

/// Checks that a topic has disappeared only if a client deleted it.
fn check_deletion_was_requested(
    topic: Uuid,
    log: &PartitionEvidence,
    evidence: &mut CheckerEvidence,
) {
    let name = &log.partition.topic;
    if !evidence.may_be_deleted(topic, name) {
        let what = format!(
            "topic {name} is missing or has a different topic id, but no client deleted it"
        );
        evidence.report_violation("vanished", name, what);
    }
}

/// Describes why a cluster is unhealthy: inactive brokers, and under-replicated or leaderless
/// partitions.
pub fn health_problems(image: &ClusterImage, brokers: usize) -> Vec<String> {
    let active = image.brokers.values().filter(|it| !it.fenced && !it.in_controlled_shutdown);
    let active: BTreeSet<i32> = active.map(|it| it.id).collect();
    let absent = (1..=brokers as i32).filter(|id| !active.contains(id));
    let absent = absent.map(|id| format!("broker {id} is not active"));
    let lacking = image
        .partitions
        .values()
        .filter(|it| it.isr.len() < it.replicas.len() || it.leader.is_none());
    let lacking =
        lacking.map(|it| format!("{} has {:?} of {:?} in sync", it.id, it.isr, it.replicas));
    absent.chain(lacking).collect()
}
