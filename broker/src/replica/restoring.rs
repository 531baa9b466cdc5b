//! Operator commands on strays (logs that are kept but not served): list, delete, adopt and
//! restore. All functions here block.

use std::collections::BTreeMap;
use std::sync::Arc;

use metadata::Uuid;
use partition_log::Log;
use strays::{Reason, Report, Stray, StrayId};

use super::checkpoints::{CheckpointOffsets, name_of};
use super::replicas::Ended;
use super::stray_store::Entry;
use super::{ReplicaError, ReplicaKey, Replicas, StrayError};
use crate::clock::now_ms;

/// An operator's request that this broker lead a partition with the records of a stray or of its
/// halted follower. Dropping it withdraws the request.
pub struct Replacement {
    key: ReplicaKey,
    stray: Option<StrayId>,
    /// The election must start a leader epoch above this one.
    pub log_epoch: i32,
}

impl Replicas {
    /// Lists the strays. This works before the first metadata has arrived.
    pub fn strays(&self) -> Vec<Stray> {
        self.stray_store.list()
    }

    pub fn report(&self) -> Report {
        let strays = self.strays();
        Report { stray_count: strays.len(), strays, halted: self.halted(), offline: self.offline() }
    }

    pub fn delete_stray(&self, id: &StrayId) -> Result<(), StrayError> {
        Ok(self.stray_store.delete(&self.stray_store.get(id)?, partition_log::Reason::Operator)?)
    }

    /// Relabels a stray with this topic, so that it becomes the log when its partition is assigned
    /// to this broker.
    pub fn adopt_stray(
        &self,
        id: &StrayId,
        topic: String,
        topic_id: Uuid,
    ) -> Result<(), StrayError> {
        Ok(self.stray_store.update(self.stray_store.get(id)?, |entry| {
            (entry.stray.topic, entry.stray.topic_id) = (topic, Some(topic_id));
            (entry.stray.reason, entry.previous_epoch) = (Reason::Unassigned, None);
        })?)
    }

    /// Checks that the stray, or else the halted replica, can become the partition's log at the
    /// next unclean election.
    pub fn stage_replacement(
        &self,
        key: ReplicaKey,
        stray: Option<StrayId>,
    ) -> Result<Arc<Replacement>, StrayError> {
        if matches!(self.find(key.0, key.1), Err(ReplicaError::NotLeader)) {
            return Err(StrayError::NotAssigned);
        }
        let partition = self.hosted(key);
        let last_epoch = match &stray {
            None => {
                partition
                    .as_ref()
                    .and_then(|it| it.describe_halt())
                    .ok_or(StrayError::NotHalted)?
                    .last_epoch
            }
            Some(id) if (id.topic_id, id.partition) != (Some(key.0), key.1) => {
                return Err(StrayError::NotFound);
            }
            Some(id) => {
                let entry = self.stray_store.get(id)?;
                if entry.previous_epoch.is_some() {
                    let checked = partition
                        .as_ref()
                        .and_then(|it| it.read_log(|log, _| check_continuation(log, &entry)));
                    checked.ok_or(StrayError::NoContinuation(entry.stray.start_offset))??;
                }
                entry.stray.last_epoch
            }
        };
        let current = partition.map_or(-1, |it| it.leader_epoch());
        let replacement =
            Arc::new(Replacement { key, stray, log_epoch: last_epoch.unwrap_or(-1).max(current) });
        self.staged.lock().expect("no panic under this lock").push(Arc::downgrade(&replacement));
        Ok(replacement)
    }

    /// Checks that the replacement has succeeded. Call it after the election has been applied.
    pub fn check_replacement(&self, replacement: &Replacement) -> Result<(), StrayError> {
        if replacement.stray.as_ref().is_some_and(|id| self.stray_store.get(id).is_ok()) {
            return Err(StrayError::NotRestored);
        }
        Ok(self.find(replacement.key.0, replacement.key.1).map(drop)?)
    }

    /// Applies the requested replacements for which `image` shows this broker elected: closes each
    /// replica that is to be replaced by a stray, and splices in the stray if it holds only the end
    /// of a log. Returns the other strays, which replace the whole log when the replica is
    /// reopened.
    pub(super) async fn begin_replacements(
        &self,
        image: &metadata::ClusterImage,
    ) -> BTreeMap<ReplicaKey, Entry> {
        let is_elected = |it: &Replacement| {
            let topic = image.topic_by_id(&it.key.0);
            let state = topic.and_then(|topic| image.partition(&topic.name, it.key.1));
            state.is_some_and(|state| {
                state.recovering
                    && state.leader == Some(self.options.me)
                    && state.leader_epoch > it.log_epoch
            })
        };
        let due: Vec<Arc<Replacement>> = self
            .staged
            .lock()
            .expect("no panic under this lock")
            .extract_if(.., |it| it.upgrade().is_none_or(|it| is_elected(&it)))
            .filter_map(|it| it.upgrade())
            .collect();
        let mut chosen = BTreeMap::new();
        for replacement in due {
            let Some(Ok(entry)) = replacement.stray.as_ref().map(|id| self.stray_store.get(id))
            else {
                continue;
            };
            for mut ended in self.end(vec![replacement.key]).await {
                if entry.previous_epoch.is_some()
                    && let Err(error) = self.splice(&mut ended, replacement.key.0, &entry)
                {
                    tracing::error!(
                        "{}: failed to restore {}: {error}",
                        ended.id,
                        entry.stray.name
                    );
                }
                let checkpointed =
                    (name_of(&ended.id), CheckpointOffsets::of(&ended.log, ended.high_watermark));
                if let Err(error) = self.directories()[ended.directory].write(|| vec![checkpointed])
                {
                    self.disks().report(&error);
                }
            }
            if entry.previous_epoch.is_none() {
                chosen.insert(replacement.key, entry);
            }
        }
        chosen
    }

    /// Replaces the end of a log with a stray. The replaced records become a new stray.
    fn splice(&self, ended: &mut Ended, topic_id: Uuid, entry: &Entry) -> Result<(), StrayError> {
        let (log, start_offset) = (&mut ended.log, entry.stray.start_offset);
        check_continuation(log, entry)?;
        if start_offset < log.log_end_offset() {
            let copy = log.plan_suffix_copy(start_offset)?;
            self.stray_store.keep_suffix(&ended.id, topic_id, &copy, ended.high_watermark)?;
        }
        log.truncate_to(start_offset, partition_log::Reason::KeptAsStray)?;
        log.append_stray(&entry.path, now_ms())?;
        ended.high_watermark = entry.stray.high_watermark;
        Ok(self.stray_store.delete(entry, partition_log::Reason::Restored)?)
    }
}

fn check_continuation(log: &Log, suffix: &Entry) -> Result<(), StrayError> {
    let start_offset = suffix.stray.start_offset;
    let continues = start_offset <= log.log_end_offset()
        && log.epoch_of(start_offset - 1) == suffix.previous_epoch;
    continues.then_some(()).ok_or(StrayError::NoContinuation(start_offset))
}
