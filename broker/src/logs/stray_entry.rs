//! The description of one stray or retired log, which is stored in its directory.

use std::path::{Path, PathBuf};

use metadata::{ClusterImage, Uuid};
use partition_log::stray::LogSummary;
use partition_log::{PartitionDirectoryKind, stray};
use records::BatchHeader;
use serde::{Deserialize, Serialize};
use strays::{Stray, StrayReason};

use super::checkpoints::{CheckpointOffsets, PartitionName};
use crate::clock::now_ms;

/// What a log records about the bytes that it retires.
#[derive(Clone, Copy, Deserialize)]
struct RetiredPart {
    retired_ms: i64,
    /// Set if the records from this offset on are committed, and the leader has deleted them.
    committed_from: Option<i64>,
    #[serde(default)]
    is_left_behind: bool,
    #[serde(default)]
    was_uncommitted: bool,
    end_offset: i64,
    last_epoch: Option<i32>,
    previous_epoch: Option<i32>,
}

/// A stray or a retired log, with what is needed to reopen it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StrayEntry {
    pub stray: Stray,
    /// If this entry holds only the records removed by a truncation, the leader epoch of the record
    /// just before them. `None` for a whole log.
    pub(super) previous_epoch: Option<i32>,
    /// Unused, but after a rollback, 0.5.0 cannot read a description without it.
    #[serde(default)]
    is_held: bool,
    /// When the records were displaced. `None` if an earlier release or an operator did that.
    #[serde(default)]
    pub retired_ms: Option<i64>,
    /// Whether the records are displaced in the ordinary course of a failover or a reassignment.
    #[serde(default)]
    pub is_expected: bool,
    /// Whether a replica that had lost nothing saw the records above its high watermark. Otherwise an
    /// election that did not wait for this broker may have given up committed records.
    #[serde(default)]
    pub was_uncommitted: bool,
    /// Whether these are all records of a follower whose log ended below its leader's first offset.
    #[serde(default)]
    pub is_left_behind: bool,
    /// Whether the last comparison has shown that the partition does not have these records.
    #[serde(skip)]
    pub is_spare: bool,
    /// The header of the last batch, once it was looked for. Empty if it is corrupt.
    #[serde(skip)]
    last_header: Option<Vec<u8>>,
    recovery_point: i64,
    cleaned_offset: Option<i64>,
    #[serde(skip)]
    pub(super) path: PathBuf,
}

impl StrayEntry {
    pub(super) fn new(
        path: PathBuf,
        (topic, partition): PartitionName,
        topic_id: Option<Uuid>,
        reason: StrayReason,
        summary: LogSummary,
        checkpointed: CheckpointOffsets,
    ) -> Self {
        let stray = Stray {
            name: path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            log_dir: path.parent().unwrap_or(&path).display().to_string(),
            topic,
            partition,
            topic_id,
            reason,
            start_offset: summary.start_offset.max(checkpointed.log_start_offset),
            end_offset: summary.end_offset,
            last_epoch: summary.last_epoch,
            high_watermark: checkpointed.high_watermark,
            size_bytes: summary.size_bytes,
        };
        let CheckpointOffsets { recovery_point, cleaned_offset, .. } = checkpointed;
        Self {
            stray,
            previous_epoch: None,
            is_held: true,
            retired_ms: Some(now_ms()),
            is_expected: false,
            was_uncommitted: false,
            is_left_behind: false,
            is_spare: false,
            last_header: None,
            recovery_point,
            cleaned_offset,
            path,
        }
    }

    /// Reads the stray at `path`. Ignores its description file if the directory name recorded there
    /// is another, which means that the directory was renamed by hand or by another release.
    pub(super) fn read(path: PathBuf) -> Option<Self> {
        let name = &*path.file_name()?.to_str()?.to_owned();
        let PartitionDirectoryKind::Partition { topic, partition } =
            PartitionDirectoryKind::parse(name.strip_suffix("-stray")?.rsplit_once('.')?.0)?
        else {
            return None;
        };
        let topic_id = partition_log::topic_id_of(&path).ok().flatten();
        let description = stray::read_stray_metadata(&path).ok().flatten();
        let part =
            description.as_ref().and_then(|it| serde_json::from_slice::<RetiredPart>(it).ok());
        let description = description.map(|it| serde_json::from_slice::<Self>(&it).ok());
        // Check whether the directory may hold only the records removed by a truncation, because
        // those must not be restored as a whole log.
        let may_be_suffix = description
            .as_ref()
            .is_some_and(|it| it.as_ref().is_none_or(|it| it.previous_epoch.is_some()));
        if let Some(entry) = description.flatten()
            && entry.stray.name == name
            && entry.stray.start_offset <= entry.stray.end_offset
        {
            let log_dir = path.parent()?.display().to_string();
            return Some(Self {
                stray: Stray { log_dir, topic_id, partition, ..entry.stray },
                path,
                ..entry
            });
        }
        let summary = LogSummary::read(&path).unwrap_or_default();
        let reason = match part.is_some() || may_be_suffix && summary.start_offset > 0 {
            true => StrayReason::Truncated,
            // A full disk has no space for the description of a log that failed to open.
            false if summary.has_unreadable_end => StrayReason::Corrupt,
            false => StrayReason::Unknown,
        };
        let checkpointed = CheckpointOffsets::without_checkpoint(&summary);
        let mut entry =
            Self::new(path, (topic, partition), topic_id, reason, summary, checkpointed);
        (entry.retired_ms, entry.is_expected) = (part.map(|it| it.retired_ms), part.is_some());
        if let Some(part) = part {
            (entry.previous_epoch, entry.was_uncommitted) =
                (part.previous_epoch, part.was_uncommitted);
            entry.stray.end_offset = entry.stray.end_offset.max(part.end_offset);
            entry.stray.last_epoch = part.last_epoch.or(entry.stray.last_epoch);
        }
        if let Some(start_offset) = part.and_then(|it| it.committed_from) {
            let end_offset = entry.stray.end_offset;
            entry.stray.start_offset = start_offset.max(entry.stray.start_offset).min(end_offset);
            (entry.stray.high_watermark, entry.recovery_point) = (end_offset, end_offset);
            entry.is_left_behind = part.is_some_and(|it| it.is_left_behind);
            entry.is_expected = entry.is_left_behind;
        }
        Some(entry)
    }

    /// Rereads the topic id and offsets of a stray whose files were unreadable before. Returns the
    /// updated entry, or `None` if nothing changed.
    pub(super) fn reread_if_incomplete(&self) -> Option<Self> {
        let summary = (self.stray.size_bytes == 0)
            .then(|| LogSummary::read(&self.path).ok().filter(|it| it.size_bytes > 0))
            .flatten();
        let topic_id =
            self.stray.topic_id.or_else(|| partition_log::topic_id_of(&self.path).ok()?);
        if summary.is_none() && topic_id == self.stray.topic_id {
            return None;
        }
        let mut stray = Stray { topic_id, ..self.stray.clone() };
        if let Some(LogSummary { start_offset, end_offset, last_epoch, size_bytes, .. }) = summary {
            let start_offset = start_offset.max(stray.start_offset);
            stray = Stray { start_offset, end_offset, last_epoch, size_bytes, ..stray };
        }
        Some(Self { stray, last_header: None, ..self.clone() })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// The partition of these records, if the metadata has it.
    pub fn partition<'a>(&self, image: &'a ClusterImage) -> Option<&'a metadata::Partition> {
        let topic = image.topic_by_id(&self.stray.topic_id?)?;
        image.partition(&topic.name, self.stray.partition).map(|it| &**it)
    }

    /// Whether this needs no operator. A whole log does if its partition cannot be served.
    pub(super) fn is_retired(&self, image: &ClusterImage) -> bool {
        let is_served = || self.partition(image).is_some_and(|it| it.leader.is_some());
        self.is_expected && (self.stray.reason == StrayReason::Truncated || is_served())
    }

    /// The header of the last batch, if it is intact. The first call reads the last segment.
    pub(super) fn last_header(&mut self) -> Option<Vec<u8>> {
        let (path, end_offset) = (&self.path, self.stray.end_offset);
        let is_last =
            |it: &Vec<u8>| BatchHeader::parse(it).is_ok_and(|it| it.next_offset() == end_offset);
        let read = || stray::last_header(path, end_offset, i32::MAX).ok().flatten().filter(is_last);
        Some(self.last_header.get_or_insert_with(|| read().unwrap_or_default()).clone())
            .filter(|it| !it.is_empty())
    }

    /// Whether this entry holds only the records removed by a truncation, instead of a whole log.
    pub fn is_suffix(&self) -> bool {
        self.previous_epoch.is_some()
    }

    /// The checkpoint offsets to use when this stray is reopened as a replica's log.
    pub(super) fn checkpointed(&self) -> CheckpointOffsets {
        CheckpointOffsets {
            high_watermark: self.stray.high_watermark,
            recovery_point: self.recovery_point,
            log_start_offset: self.stray.start_offset,
            cleaned_offset: self.cleaned_offset,
        }
    }

    pub(super) fn encode_description(&self) -> Vec<u8> {
        serde_json::to_vec_pretty(self).expect("plain data is valid JSON")
    }
}
