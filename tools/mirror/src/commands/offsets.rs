//! Moves the offsets of the target's groups when a command changes what a log holds.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use metadata::TopicPartition;
use serde::Serialize;

use super::MirrorAdmin;
use crate::cluster::{Committed, GROUP_PREFIX, GroupKind, Groups};
use crate::error::{MirrorError, Result};

pub(super) type Ranges = BTreeMap<TopicPartition, RangeInclusive<i64>>;

/// A committed offset, or the start offset of a share group, that a command has moved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ResetOffset {
    pub group: String,
    pub partition: String,
    pub from: i64,
    pub to: i64,
    /// False if the group has kept its offset.
    pub is_reset: bool,
    /// Why it has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

#[derive(Debug, Default)]
pub(super) struct Resets {
    pub(super) offsets: Vec<ResetOffset>,
    /// Why the offsets of some groups could not be checked.
    pub(super) warnings: Vec<String>,
}

/// What becomes of the records that a share group has finished beyond its start offset, if that stays.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Finished {
    Kept,
    Forgotten,
}

impl MirrorAdmin {
    /// Moves the offsets of the wanted groups into `ranges`. Beyond the end, a group would skip the
    /// next records. Below the start, `auto.offset.reset` could make a consumer group skip all others.
    ///
    /// Each group has its own outcome. Only an error that a retry may remove fails the whole.
    pub(super) async fn reset_offsets(
        &self,
        ranges: &Ranges,
        finished: Finished,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Resets> {
        let (mut resets, mut changes) = (Resets::default(), Groups::new());
        if ranges.is_empty() {
            return Ok(resets);
        }
        let is_wanted = |it: &str| !it.starts_with(GROUP_PREFIX) && is_wanted(it);
        let kinds = self.target.list_groups(&is_wanted).await.complete()?.groups;
        for (group, found) in self.target.positions(&kinds).await {
            let offsets = match lasting(found)? {
                Ok(found) => found.offsets,
                Err(error) => {
                    resets.warnings.push(format!("cannot check the offsets of a group: {error}"));
                    continue;
                }
            };
            let kind = kinds[&group];
            for (partition, it) in offsets {
                let Some(range) = ranges.get(&partition) else { continue };
                let to = it.offset.max(*range.start()).min(*range.end());
                let is_due = match kind {
                    GroupKind::Consumer => to != it.offset,
                    // A broker raises the start offset by itself.
                    GroupKind::Share => to < it.offset || finished == Finished::Forgotten,
                };
                if is_due {
                    resets.offsets.push(ResetOffset {
                        group: group.clone(),
                        partition: partition.to_string(),
                        from: it.offset,
                        to,
                        is_reset: true,
                        problem: None,
                    });
                    let change = changes.entry(group.clone()).or_insert((kind, BTreeMap::new()));
                    change.1.insert(partition, Committed { offset: to, ..it });
                }
            }
        }
        for (group, outcome) in self.target.commit(&changes).await {
            let Err(error) = lasting(outcome)? else { continue };
            for it in resets.offsets.iter_mut().filter(|it| it.group == group) {
                (it.is_reset, it.problem) = (false, Some(error.to_string()));
            }
        }
        Ok(resets)
    }
}

/// Makes an error that a retry may remove the outer one.
pub(super) fn lasting<T>(outcome: Result<T>) -> Result<Result<T, MirrorError>> {
    match outcome {
        Err(error) if error.is_retriable() => Err(error),
        outcome => Ok(outcome),
    }
}
