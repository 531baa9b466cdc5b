//! The copier's progress, which it commits to a group in the target.
//!
//! A partition's committed offset is the end of its copied records. The rest is JSON in that
//! offset's metadata. Times are Unix times in milliseconds, by the copier's clock.

use std::collections::BTreeMap;

use mirror_protocol::{Access, LogPosition};
use serde::{Deserialize, Serialize};

use crate::cluster::{Cluster, Committed, GROUP_PREFIX, GroupOffsets, PartitionName};
use crate::error::{MirrorError, Result};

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
    /// Why some selected topics are not mirrored. They have no progress, so a copier's first partition
    /// reports it.
    #[serde(skip_serializing_if = "is_default")]
    pub(crate) rejected: Option<String>,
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

pub(crate) async fn load(
    target: &Cluster,
    mirror: &str,
) -> Result<BTreeMap<PartitionName, Progress>> {
    let offsets = target.offsets_of(&[group_of(mirror)]).await?.pop_first().unwrap_or_default().1;
    let decode = |(name, it): (PartitionName, Committed)| {
        let progress = serde_json::from_str(&it.metadata).unwrap_or_default();
        (name, Progress { end_offset: it.offset, ..progress })
    };
    Ok(offsets.into_iter().map(decode).collect())
}

pub(crate) async fn commit(
    target: &Cluster,
    mirror: &str,
    progress: impl IntoIterator<Item = (PartitionName, Progress)>,
) -> Result<()> {
    let encode = |(name, it): (PartitionName, Progress)| {
        let metadata = serde_json::to_string(&it).expect("plain data is valid JSON");
        (name, Committed { offset: it.end_offset, metadata })
    };
    let offsets: GroupOffsets = progress.into_iter().map(encode).collect();
    let group = group_of(mirror);
    match target.commit(&[(group.clone(), offsets)].into()).await?.is_empty() {
        true => Ok(()),
        false => Err(MirrorError::Rejected(format!("group {group} has members; stop them"))),
    }
}
