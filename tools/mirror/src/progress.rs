//! The copier's progress, which it commits to a group in the target.
//!
//! A partition's committed offset is the end of its copied records. The rest is JSON in that
//! offset's metadata. Times are Unix times in milliseconds, by the copier's clock.
//!
//! What concerns the whole mirror is stored with its partitions too, because only those can have an
//! offset: the first has the [`Summary`], and the names of the copied groups are spread over all.

use std::collections::BTreeMap;

use metadata::TopicPartition;
use mirror_protocol::{Access, LogPosition};
use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, Committed, GROUP_PREFIX, GroupKind, GroupKinds, GroupOffsets};
use crate::error::{MirrorError, Result};
use crate::selection::{Selection, SelectionText};

/// The default of `offset.metadata.max.bytes`.
const METADATA_BYTES_MAX: usize = 4096;
/// The part of it for the names of groups.
const GROUP_NAME_BYTES_MAX: usize = 2500;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Progress {
    #[serde(skip)]
    pub(crate) end_offset: i64,
    /// The source's high watermark at `seen_ms`.
    pub(crate) source_end: Option<i64>,
    pub(crate) seen_ms: Option<i64>,
    /// The latest time at which the log had all records that the source had then.
    pub(crate) complete_ms: Option<i64>,
    /// The latest time at which the log was empty. It is kept current only for a compacted topic.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) empty_ms: Option<i64>,
    pub(crate) reported_ms: i64,
    /// How many offsets the source deleted before they were copied.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) skipped: i64,
    /// Whether the groups' offsets wait for this partition.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) holds_offsets: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) problem: Option<String>,
    /// How many partitions of the source the topic lacks.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) missing_partitions: usize,
    /// The offsets in the partitions that the source has added to a promoted topic. The topic's first
    /// partition reports them.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) added_offsets: i64,
    /// Why some selected topics are not mirrored. They have no progress, so a copier's first partition
    /// reports it.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) rejected: Option<String>,
    /// When the copier that reports this was started, which tells two copiers apart.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) started_ms: i64,
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) summary: Option<Box<Summary>>,
    /// Some of the groups that are copied, by their names in the source.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) groups: GroupKinds,
}

/// What a copier reports about the mirror as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Summary {
    /// The topics and the groups that it selects. `None` if the expressions are too long to store.
    pub(crate) selected: Option<(SelectionText, SelectionText)>,
    pub(crate) groups: GroupsProgress,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct GroupsProgress {
    /// How many groups of the source read the mirrored topics.
    pub(crate) count: usize,
    /// The group whose offsets in the target are the oldest, and when the source had them. Without
    /// groups, the time is that of the last complete listing.
    pub(crate) oldest: Option<String>,
    pub(crate) copied_ms: Option<i64>,
    /// Why the oldest group, or else another one, is not being copied.
    pub(crate) problem: Option<String>,
    /// How many groups have a problem, or may not be described.
    pub(crate) failed: usize,
    /// What is not copied of groups that may not be described, or of their settings.
    pub(crate) warning: Option<String>,
}

/// The progress of every partition, by its name in the target.
pub(crate) type MirrorProgress = BTreeMap<TopicPartition, Progress>;

/// The latest summary.
pub(crate) fn summary(all: &MirrorProgress) -> Option<&Summary> {
    let reporting = all.values().filter(|it| it.summary.is_some());
    reporting.max_by_key(|it| it.reported_ms)?.summary.as_deref()
}

/// The topics and the groups that the copier selects, if it has stored them.
pub(crate) fn selections(all: &MirrorProgress) -> Option<(Selection, Selection)> {
    let (topics, groups) = summary(all)?.selected.as_ref()?;
    topics.parse().zip(groups.parse())
}

pub(crate) fn copied_groups(all: &MirrorProgress) -> GroupKinds {
    all.values().flat_map(|it| it.groups.clone()).collect()
}

/// Replaces the summary, and as many names of groups as fit.
pub(crate) fn attach(all: &mut MirrorProgress, summary: Summary, groups: GroupKinds) {
    let bytes_of = |name: &str| name.len() + 16;
    let groups = groups.into_iter().filter(|it| bytes_of(&it.0) <= GROUP_NAME_BYTES_MAX);
    let mut groups = groups.peekable();
    for progress in all.values_mut().rev() {
        (progress.summary, progress.groups) = (None, GroupKinds::new());
        let mut room = GROUP_NAME_BYTES_MAX;
        while let Some((name, kind)) = groups.next_if(|it| bytes_of(&it.0) <= room) {
            room -= bytes_of(&name);
            progress.groups.insert(name, kind);
        }
    }
    if let Some(first) = all.values_mut().next() {
        first.summary = Some(Box::new(summary));
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl Progress {
    /// How many offsets the source had beyond `end_offset` when it was last seen.
    pub(crate) fn lag(&self, end_offset: i64) -> Option<i64> {
        Some(self.source_end?.saturating_sub(end_offset).max(0))
    }
}

/// The end of a log's committed records from the source. A promoted log that has deleted them all no
/// longer shows it.
pub(crate) fn copied_end_offset(log: LogPosition) -> Option<i64> {
    let is_shown = log.access != Access::Clients || log.log_start_offset < log.mirrored_end_offset;
    is_shown.then_some(log.high_watermark.min(log.mirrored_end_offset))
}

pub(crate) fn group_of(mirror: &str) -> String {
    format!("{GROUP_PREFIX}{mirror}")
}

pub(crate) async fn load(target: &Cluster, mirror: &str) -> Result<MirrorProgress> {
    let found = target.positions(&[(group_of(mirror), GroupKind::Consumer)].into()).await;
    let offsets = found.into_values().next().transpose()?.unwrap_or_default().offsets;
    let decode = |(name, it): (TopicPartition, Committed)| {
        let progress = serde_json::from_str(&it.metadata).unwrap_or_default();
        (name, Progress { end_offset: it.offset, ..progress })
    };
    Ok(offsets.into_iter().map(decode).collect())
}

pub(crate) async fn commit(target: &Cluster, mirror: &str, all: MirrorProgress) -> Result<()> {
    let each = all.into_iter().map(|(name, it)| (name, encode(it)));
    let offsets = (GroupKind::Consumer, GroupOffsets::from_iter(each));
    let committed = target.commit(&[(group_of(mirror), offsets)].into()).await;
    committed.into_values().collect::<Result<()>>().map_err(|error| match error {
        MirrorError::HasMembers(group) => MirrorError::Rejected(has_members(&group)),
        error => error,
    })
}

pub(crate) fn has_members(group: &str) -> String {
    format!("group {group} has members, so the copier cannot report its progress; stop them")
}

/// Leaves out the names of groups, the selections and then the summary, until the rest fits.
fn encode(mut progress: Progress) -> Committed {
    loop {
        let metadata = serde_json::to_string(&progress).expect("plain data is valid JSON");
        let is_final = metadata.len() <= METADATA_BYTES_MAX
            || progress.groups.pop_last().is_none()
                && progress.summary.as_mut().and_then(|it| it.selected.take()).is_none()
                && progress.summary.take().is_none();
        if is_final {
            return Committed { offset: progress.end_offset, metadata };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_selections_and_groups_are_stored_as_far_as_they_fit() {
        for (topics, is_stored) in [("t|".repeat(1000), true), ("t|".repeat(3000), false)] {
            let groups = (0..150).map(|it| (format!("group-{it:03}"), GroupKind::Share));
            let (groups, selection) =
                (GroupKinds::from_iter(groups), Selection::new(topics.parse().ok(), None));
            let selected = Some((selection.text(), Selection::default().text()));
            let each = (0..3).map(|it| (TopicPartition::new("t", it), Progress::default()));
            let mut all = MirrorProgress::from_iter(each);
            attach(&mut all, Summary { selected, ..Summary::default() }, groups.clone());
            for progress in all.values_mut() {
                let metadata = encode(progress.clone()).metadata;
                assert!(metadata.len() <= METADATA_BYTES_MAX);
                *progress = serde_json::from_str(&metadata).unwrap();
            }
            assert_eq!((selections(&all).is_some(), copied_groups(&all)), (is_stored, groups));
            assert!(summary(&all).is_some());
        }
    }
}
