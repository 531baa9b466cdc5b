//! Checks that a mirror holds a prefix of a log that its source once had, and keeps what it removes.
//!
//! The checks use only the brokers' files, what consumers read and the state that an operator sees.
//! The writes to a promoted topic are checked like those to any other topic.

mod ages;
mod offsets;
mod source;
mod states;
mod view;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use metadata::{Mirror, Uuid};

use self::source::{ObservedLogs, topic_id_in};
use self::view::{Entries, Entry};
pub use self::view::{LogView, decode_entries};
use super::committed_view::read_log;
use super::last_copy::decode_intact_records;
use super::tiers::stray_records;
use super::{CheckerEvidence, CleanupPolicy, LogId, files_in, segments_in};
use crate::cluster::{Cluster, id_of};
use crate::history::{History, Partition};

#[derive(Default)]
pub struct MirrorEvidence {
    pub observed: ObservedLogs,
    /// Whether a `promote` or a `failover` has begun.
    pub may_be_promoted: bool,
    /// Whether one of them has ended while some topics were not promoted.
    pub is_partly_promoted: bool,
    /// Whether the operator has finished the failover, so that clients may move.
    pub has_failed_over: bool,
    pub resumes_running: u32,
    /// The offset and the unique number of each record that a `resume` has just removed.
    pub removed: Vec<(Partition, BTreeSet<(i64, u64)>)>,
    /// For each copy, the last metadata recovery that it was created or resumed after.
    may_follow_in: BTreeMap<Uuid, u32>,
    /// The offsets of inputs that a copy had before the source deleted them.
    held_inputs: BTreeSet<(LogId, i64)>,
    source_ends: BTreeMap<LogId, Vec<ages::SourceEnd>>,
}

/// Checks the state of each mirrored topic, the files of its replicas, and its strays.
pub fn check_mirror(history: &History, cluster: &Cluster, evidence: &mut CheckerEvidence) {
    if history.mirror.is_none() {
        return;
    }
    evidence.mirror.observed.observe_writes(history);
    evidence.check_mirror_states(history, &cluster.metadata);
    check_strays(cluster, evidence);
    let image = cluster.metadata.image();
    for mirror in image.mirrored_topics() {
        for index in image.partitions_of(&mirror.topic).map(|it| it.id.partition) {
            let copy = Partition { topic: mirror.topic.to_string(), index };
            for node in cluster.layout.broker_nodes() {
                let directory = cluster.replica_directory(node, &copy);
                let is_copy = topic_id_in(&directory) == Some(mirror.topic_id);
                let Some(log) = read_log(&directory).filter(|_| is_copy) else { continue };
                let entries = log.records.into_iter();
                let entries = entries.map(|(header, it)| (it.offset, Entry::new(&header, it)));
                let found = evidence.find_prefix_error(history, mirror, index, &entries.collect());
                if let Some(found) = found {
                    let what = format!("{copy} on broker {} {found}", id_of(node));
                    evidence.report_violation("mirror-prefix", &copy, what);
                }
            }
        }
    }
}

fn check_strays(cluster: &Cluster, evidence: &mut CheckerEvidence) {
    for (copy, mut records) in std::mem::take(&mut evidence.mirror.removed) {
        let directories = cluster.layout.broker_nodes().flat_map(|it| cluster.directories(it));
        let strays = directories.flat_map(|it| files_in(&it)).filter(|it| {
            let name = it.file_name().unwrap_or_default().to_string_lossy();
            name.starts_with(&format!("{}.", copy.directory_name())) && name.ends_with("-stray")
        });
        for segment in strays.flat_map(|it| segments_in(&it)) {
            let bytes = Bytes::from(std::fs::read(segment).unwrap_or_default());
            decode_intact_records(&bytes).for_each(|it| _ = records.remove(&it));
        }
        cluster.metadata.with_image(stray_records).iter().for_each(|it| _ = records.remove(it));
        if let Some((offset, number)) = records.first() {
            let what = format!(
                "resume removed record {number} at offset {offset} of {copy}, and no stray has it"
            );
            evidence.report_violation("mirror-strays", &copy, what);
        }
    }
}

impl CheckerEvidence {
    /// Whether the faults allow a leader of this partition to have lacked committed records.
    pub fn may_have_lost_records(&self, log: LogId) -> bool {
        self.exposure.was_exempt(log) || self.metadata_lost || self.had_unverified_disk
    }

    /// The offset below which DeleteRecords may have removed the records of a source partition.
    pub(super) fn deleted_from_source(&self, source: LogId) -> i64 {
        self.logs.get(&source).map_or(0, |it| self.deleted_before_offset(it))
    }

    /// Whether a copy may have passed a divergence that its source has removed every trace of.
    fn may_hide_divergence(&self, policy: CleanupPolicy, source: LogId) -> bool {
        self.may_have_lost_records(source) && (policy.compacts || policy.expires)
    }

    /// A copy must begin with entries of one log of the source. Only a promotion adds others, and
    /// no record of the source follows them.
    fn find_prefix_error(
        &self,
        history: &History,
        mirror: &Mirror,
        index: i32,
        entries: &Entries,
    ) -> Option<String> {
        let (source, observed) = ((mirror.source.topic_id, index), &self.mirror.observed);
        let has = |log: &Entries, (offset, it): (&i64, &Entry)| log.get(offset) == Some(it);
        let own = entries.iter().find(|it| !observed.logs_of(source).any(|log| has(log, *it)));
        let own_from = own.map_or(i64::MAX, |it| *it.0);
        let misplaced = entries.range(own_from..).find(|(_, it)| {
            !self.mirror.may_be_promoted
                || it.number().is_some_and(|it| observed.is_from_source(it))
        });
        if let Some((offset, it)) = misplaced {
            return Some(format!(
                "has {} at offset {offset}, but stops being a copy of its source at offset {own_from}",
                it.describe()
            ));
        }
        if self.may_hide_divergence(CleanupPolicy::of(history, &mirror.topic), source) {
            return None;
        }
        let copied = entries.range(self.deleted_from_source(source).min(own_from)..own_from);
        // Every leader has all committed records, unless the partition has lost some.
        let candidates = if self.may_have_lost_records(source) { usize::MAX } else { 1 };
        let mut first_mismatch = None;
        for log in observed.logs_of(source).take(candidates) {
            let (offset, it) = copied.clone().find(|it| !has(log, *it))?;
            first_mismatch.get_or_insert((offset, it));
        }
        let (offset, it) = first_mismatch?;
        Some(format!(
            "is no prefix of a committed log of its source, which has lost {} at offset {offset}",
            it.describe()
        ))
    }

    /// Checks what the leader of a copy serves, in any state of the mirror.
    pub fn check_copy(&mut self, history: &History, mirror: &Mirror, index: i32, view: &LogView) {
        let copy = Partition { topic: mirror.topic.to_string(), index };
        let (policy, source) =
            (CleanupPolicy::of(history, &copy.topic), (mirror.source.topic_id, index));
        let gap = (view.start..view.end).find(|it| !view.entries.contains_key(it));
        let deleted = self.deleted_from_source(source);
        let problem = match gap.filter(|_| !policy.compacts) {
            Some(offset) => Some(format!("lacks offset {offset}")),
            None if view.start > deleted && !policy.expires => Some(format!(
                "starts at offset {}, but its source was deleted only below {deleted}",
                view.start
            )),
            None => self.find_prefix_error(history, mirror, index, &view.entries),
        };
        if let Some(problem) = problem {
            self.report_violation("mirror-prefix", &copy, format!("{copy} {problem}"));
        }
        if let Some(problem) = view.find_isolation_error()
            && !self.may_hide_divergence(policy, source)
        {
            self.report_violation("mirror-isolation", &copy, format!("{copy}: {problem}"));
        }
    }

    /// Says how a copy differs from its source, whose offsets it must have reached.
    pub fn find_difference_to_source(
        &self,
        history: &History,
        mirror: &Mirror,
        index: i32,
        (copy, source): (&LogView, &LogView),
    ) -> Option<String> {
        let (policy, log) =
            (CleanupPolicy::of(history, &mirror.topic), (mirror.source.topic_id, index));
        // A transaction that hangs in the source leaves the committed values open.
        if self.may_hide_divergence(policy, log) || policy.compacts && source.stable < source.end {
            return None;
        }
        copy.find_difference(source, policy.compacts)
    }
}

/// Whether compaction may remove records of a topic or of its copy.
pub fn is_compacted(history: &History, topic: &str) -> bool {
    CleanupPolicy::of(history, topic).compacts
}
