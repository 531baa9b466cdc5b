//! Checks that a promotion would lose and repeat nothing.

use std::collections::BTreeMap;
use std::ops::Range;

use metadata::Mirror;
use mirror_protocol::{Inspection, LAST_BATCH};

use super::{MirrorAdmin, all_groups, offsets_in_target, prefix_of};
use crate::Pattern;
use crate::cluster::{Cluster, Groups, Located, PartitionName};
use crate::error::{MirrorError, Result, quoted};

/// What the source had when the target had all of it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct EqualState {
    /// The end offsets, by the partitions' names in the target.
    pub(super) ends: BTreeMap<PartitionName, i64>,
    offsets: Groups,
}

impl MirrorAdmin {
    /// Fails with the first difference between the two clusters, which the copier may yet remove.
    /// All `mirrors` must be following their source.
    pub(super) async fn compare(
        &self,
        source: &Cluster,
        mirrors: &[Mirror],
        groups: &Pattern,
    ) -> Result<EqualState> {
        let layout = source.layout().await?;
        let mut pairs: Vec<(Located, (Located, Inspection))> = Vec::new();
        for (mirror, own) in mirrors.iter().zip(self.inspect(mirrors, Some(LAST_BATCH)).await?) {
            let Some(theirs) = layout.partitions_of(&mirror.source.topic, mirror.source.topic_id)
            else {
                return differs(format!(
                    "the source no longer describes topic {}",
                    mirror.source.topic
                ));
            };
            if own.len() < theirs.len() {
                return differs(format!(
                    "topic {} has {} of {} partitions",
                    mirror.topic,
                    own.len(),
                    theirs.len()
                ));
            }
            pairs.extend(theirs.into_iter().zip(own));
        }
        let sources = Vec::from_iter(pairs.iter().map(|(it, _)| it.clone()));
        let (mut source_ends, mut last_batches, mut wanted) =
            (BTreeMap::new(), Vec::new(), Vec::new());
        let mut deleted_here = BTreeMap::new();
        for ((theirs, (own, inspection)), range) in pairs.iter().zip(source.ranges(&sources).await)
        {
            let range = range?;
            check_offsets(own, inspection, range.end)?;
            source_ends.insert(theirs.name(), range.end);
            deleted_here.insert(own.name(), range.start..inspection.position.log_start_offset);
            if let Some(last) = inspection.batch.filter(|_| range.start < range.end) {
                wanted.push((theirs.clone(), range.end - 1));
                last_batches.push((own, last));
            }
        }
        for ((own, last), theirs) in last_batches.into_iter().zip(source.batches_at(&wanted).await?)
        {
            if !last.matches(&theirs) {
                return differs(format!("{own} ends with another batch than the source"));
            }
        }
        let offsets = self.compare_groups(source, mirrors, groups, &source_ends).await?;
        check_groups_can_continue(&offsets, &deleted_here)?;
        let ends =
            pairs.iter().map(|(_, (own, it))| (own.name(), it.position.log_end_offset)).collect();
        Ok(EqualState { ends, offsets })
    }

    async fn compare_groups(
        &self,
        source: &Cluster,
        mirrors: &[Mirror],
        selected: &Pattern,
        ends: &BTreeMap<PartitionName, i64>,
    ) -> Result<Groups> {
        let is_copy = |group: &str| {
            source.id() == self.target.id()
                && mirrors.iter().any(|it| group.starts_with(prefix_of(it)))
        };
        let groups = all_groups(source, &|it| selected.matches(it) && !is_copy(it)).await?;
        for (name, group) in &groups {
            if group.unstable.iter().any(|it| ends.contains_key(it)) {
                return differs(format!(
                    "group {} has offsets in an open transaction in the source",
                    quoted(name)
                ));
            }
            if group.has_members && group.offsets.keys().any(|it| ends.contains_key(it)) {
                return differs(format!(
                    "group {} still has members in the source; stop them, or exclude it with --groups",
                    quoted(name)
                ));
            }
        }
        let wanted =
            offsets_in_target(&groups, &Vec::from_iter(mirrors), |it| ends.get(it).copied());
        let own = self.target.offsets_of(&Vec::from_iter(wanted.keys().cloned())).await?;
        for (group, offsets) in &wanted {
            for (partition, theirs) in offsets {
                let own = own.get(group).and_then(|it| it.get(partition));
                if own != Some(theirs) {
                    let own = own.map_or("no offset".into(), |it| format!("offset {}", it.offset));
                    return differs(format!(
                        "group {} has {own} in {partition}, and {} in the source; run the copier, or exclude the group with --groups",
                        quoted(group),
                        theirs.offset
                    ));
                }
            }
        }
        Ok(wanted)
    }
}

/// `deleted_here` has the offsets that a topic deleted before it was taken over, and that the source
/// still has.
fn check_groups_can_continue(
    groups: &Groups,
    deleted_here: &BTreeMap<PartitionName, Range<i64>>,
) -> Result<()> {
    for (group, offsets) in groups {
        for (partition, it) in offsets {
            if let Some(deleted) =
                deleted_here.get(partition).filter(|deleted| deleted.contains(&it.offset))
            {
                return differs(format!(
                    "group {} is at offset {} of {partition}, which starts at {} in the target; let it catch up in the source, or exclude it with --groups",
                    quoted(group),
                    it.offset,
                    deleted.end
                ));
            }
        }
    }
    Ok(())
}

fn check_offsets(partition: &Located, own: &Inspection, source_end: i64) -> Result<()> {
    let position = own.position;
    if position.high_watermark != source_end || position.log_end_offset != source_end {
        return differs(format!(
            "{partition} ends at offset {}, and at {source_end} in the source; stop its producers, and keep the copier running",
            position.high_watermark
        ));
    }
    if position.last_stable_offset < source_end {
        return differs(format!(
            "{partition} has an open transaction from offset {}",
            position.last_stable_offset
        ));
    }
    Ok(())
}

fn differs<T>(what: String) -> Result<T> {
    Err(MirrorError::NotYet(what))
}
