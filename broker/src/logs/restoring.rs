//! Replaces the log of a replica with a stray at an operator's request. The swap happens when this
//! broker becomes the partition's leader through an unclean election.

use std::sync::{Arc, Mutex, MutexGuard, Weak};

use kafka::PartitionId;
use metadata::{BrokerId, ClusterImage};
use partition_log::Log;
use strays::StrayId;
use util::locks;

use super::checkpoints::{CheckpointOffsets, name_of};
use super::directories::Directories;
use super::disposal::ClosedLog;
use super::stray_entry::StrayEntry;
use super::stray_store::{StrayError, StrayStore};
use crate::clock::now_ms;

/// An operator's request to make this broker a partition's leader, in order to recover records that
/// the current leader lacks. They come from `stray` or, if that is `None`, from this broker's
/// halted follower. Dropping the value withdraws the request.
pub struct RestoreRequest {
    pub key: PartitionId,
    pub stray: Option<StrayId>,
    /// The highest leader epoch found in the log to restore or in the current replica. The unclean
    /// election must start a higher epoch.
    pub log_epoch: i32,
}

pub struct RestoreRequests {
    me: BrokerId,
    directories: Arc<Directories>,
    strays: Arc<StrayStore>,
    staged: Mutex<Vec<Weak<RestoreRequest>>>,
}

impl RestoreRequests {
    pub(super) fn new(
        me: BrokerId,
        directories: Arc<Directories>,
        strays: Arc<StrayStore>,
    ) -> Self {
        Self { me, directories, strays, staged: Mutex::default() }
    }

    fn staged(&self) -> MutexGuard<'_, Vec<Weak<RestoreRequest>>> {
        locks::strict::lock(&self.staged)
    }

    pub fn stage(&self, replacement: RestoreRequest) -> Arc<RestoreRequest> {
        let replacement = Arc::new(replacement);
        self.staged().push(Arc::downgrade(&replacement));
        replacement
    }

    /// Removes the pending restore requests for which `image` shows this broker as the uncleanly
    /// elected leader. Returns the strays to restore.
    pub fn take_elected(&self, image: &ClusterImage) -> Vec<(PartitionId, StrayEntry)> {
        let is_elected = |it: &RestoreRequest| {
            let topic = image.topic_by_id(&it.key.0);
            let state = topic.and_then(|topic| image.partition(&topic.name, it.key.1));
            state.is_some_and(|state| {
                state.recovering
                    && state.leader == Some(self.me)
                    && state.leader_epoch > it.log_epoch
            })
        };
        let due: Vec<Arc<RestoreRequest>> = self
            .staged()
            .extract_if(.., |it| it.upgrade().is_none_or(|it| is_elected(&it)))
            .filter_map(|it| it.upgrade())
            .collect();
        due.iter()
            .filter_map(|it| Some((it.key, self.strays.get(it.stray.as_ref()?).ok()?)))
            .collect()
    }

    /// Checks that `suffix`, the records that were saved before a truncation, can be put back into
    /// `log`. They must leave no offset gap, match the preceding leader epoch, and fit on disk.
    pub fn check_suffix_restorable(
        &self,
        log: &Log,
        suffix: &StrayEntry,
    ) -> Result<(), StrayError> {
        let start_offset = suffix.stray.start_offset;
        let continues = start_offset <= log.log_end_offset()
            && log.epoch_of(start_offset - 1) == suffix.previous_epoch;
        if !continues {
            return Err(StrayError::NoContinuation(start_offset));
        }
        self.strays.check_space(log.directory(), suffix.stray.size_bytes)
    }

    /// Prepares to replace the log `closed` with the stray `entry`. If `entry` holds only records
    /// saved before a truncation, they are written back into `closed` here. A whole log is swapped
    /// in later, when the replica is reopened.
    pub fn prepare_log_replacement(&self, mut closed: ClosedLog, entry: &StrayEntry) {
        if entry.is_suffix()
            && let Err(error) = self.restore_suffix(&mut closed, entry)
        {
            tracing::error!("{}: failed to restore {}: {error}", closed.id, entry.stray.name);
        }
        let checkpointed =
            (name_of(&closed.id), CheckpointOffsets::of(&closed.log, closed.high_watermark));
        if let Err(error) =
            self.directories[closed.directory].update_checkpoints(|| vec![checkpointed])
        {
            self.directories.health().handle_write_error(&error);
        }
    }

    /// Writes records that were saved before a truncation (`entry`) back into the log. Any records
    /// that they overwrite are first saved to another stray.
    fn restore_suffix(&self, closed: &mut ClosedLog, entry: &StrayEntry) -> Result<(), StrayError> {
        let (log, start_offset) = (&mut closed.log, entry.stray.start_offset);
        self.check_suffix_restorable(log, entry)?;
        if start_offset < log.log_end_offset() {
            let copy = log.plan_suffix_backup(start_offset)?;
            self.strays.save_log_suffix_as_stray(
                &closed.id,
                closed.key.0,
                &copy,
                closed.high_watermark,
            )?;
        }
        log.truncate_to(start_offset, partition_log::RemovalReason::KeptAsStray)?;
        log.append_stray(&entry.path, now_ms())?;
        closed.high_watermark = entry.stray.high_watermark;
        Ok(self.strays.delete(entry, partition_log::RemovalReason::Restored)?)
    }
}
