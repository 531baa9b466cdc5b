//! Moves a log's files and checkpoint entries to another log directory, and cleans up after moves
//! that a crash interrupted.

use std::collections::BTreeSet;
use std::sync::Arc;

use kafka::PartitionId;
use metadata::{TopicPartition, Uuid};
use mutants::RecoveryPath;
use partition_log::relocation::{CopyPassPlan, FutureLog, InterruptedMove, ThrottleCallback};
use partition_log::{HighWatermarkSlot, Log, StorageError};

use super::budget::NoSpace;
use super::checkpoints::{CheckpointOffsets, PartitionName, name_of};
use super::directories::Directories;
use super::stray_store::{names_in, remove_files_in_background};
use crate::clock::now_ms;

#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    #[error("this broker has no such replica")]
    NoReplica,
    #[error("the log directory is cordoned")]
    Cordoned,
    #[error("the log directory is full; free space there, or choose another one")]
    Full,
    #[error("{0}; free space there, or choose another directory")]
    NoSpace(#[from] NoSpace),
    #[error("it was cancelled, or the replica is halted or was removed")]
    Cancelled,
    #[error("the copy does not catch up; raise replica.alter.log.dirs.io.max.bytes.per.second")]
    TooSlow,
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// A callback that switches a log to the target directory of a move. It takes the log and its high
/// watermark, and returns the log's slot in the target directory's high watermark file.
pub type SwitchLogFn<'a> =
    &'a mut dyn FnMut(&mut Log, i64) -> Result<HighWatermarkSlot, StorageError>;

/// An in-progress move of an open log to another log directory. The caller must end it with
/// [`LogDirMove::discard_copy_unless_switched`].
pub struct LogDirMove {
    directories: Arc<Directories>,
    key: PartitionId,
    name: PartitionName,
    to: usize,
    future: FutureLog,
    /// Whether the switch to the target directory has begun. From then on the source log may be
    /// gone, so the copy in the target must be kept.
    is_committed: bool,
}

impl LogDirMove {
    pub(super) fn begin(
        directories: Arc<Directories>,
        key: PartitionId,
        id: &TopicPartition,
        to: usize,
    ) -> Result<Self, StorageError> {
        let directory_name = format!("{}-{}", id.topic, id.partition);
        let future = FutureLog::create(&directories[to].path, directory_name, Uuid::new_v4())?;
        Ok(Self { directories, key, name: name_of(id), to, future, is_committed: false })
    }

    /// Copies to the target directory whatever has changed in the log since the previous call.
    /// Returns the number of record bytes copied.
    pub fn catch_up(
        &mut self,
        pass: &CopyPassPlan,
        pace: ThrottleCallback<'_>,
    ) -> Result<u64, StorageError> {
        self.future.copy_changes(pass, now_ms(), pace)
    }

    /// Copies the rest of the log and switches it to the target directory. `with_log` must call its
    /// argument under the partition's lock, or return `None` if the log cannot be moved.
    pub fn switch(
        &mut self,
        with_log: impl FnOnce(SwitchLogFn<'_>) -> Option<Result<(), StorageError>>,
    ) -> Result<(), MoveError> {
        let (directories, key) = (self.directories.clone(), self.key);
        let _moves = directories.lock_moves();
        // Hold the placement lock until the switch is complete, so that a concurrent removal of the
        // replica looks in the right log directory.
        let mut placement = directories.placement();
        let from = placement.directory_of(key).ok_or(MoveError::Cancelled)?;
        if [from, self.to].into_iter().any(|at| directories.health().has_failed(at)) {
            return Err(MoveError::Cancelled);
        }
        let mut switch = |log: &mut Log, high_watermark: i64| self.switch_log(log, high_watermark);
        if let Err(error) = with_log(&mut switch).ok_or(MoveError::Cancelled)? {
            if !self.is_committed {
                let target = &directories[self.to];
                target.remove_entries(|it| *it == self.name).ok();
                target.high_watermarks().free_slots(|it| *it == key).ok();
            }
            return Err(error.into());
        }
        placement.insert(key, self.to);
        let unused = &directories[from];
        let forgotten = unused.remove_entries(|it| *it == self.name);
        if let Err(error) =
            forgotten.and_then(|()| unused.high_watermarks().free_slots(|it| *it == key))
        {
            directories.health().handle_write_error(&error);
        }
        Ok(())
    }

    fn switch_log(
        &mut self,
        log: &mut Log,
        high_watermark: i64,
    ) -> Result<HighWatermarkSlot, StorageError> {
        let (target, health) = (&self.directories[self.to], self.directories.health());
        log.close_and_finish_future_log(&mut self.future, now_ms()).inspect_err(|error| {
            if log.has_failed() {
                health.fail_directory(error);
            }
        })?;
        target.update_checkpoints(|| {
            vec![(self.name.clone(), CheckpointOffsets::of(log, high_watermark))]
        })?;
        partition_log::sync_directory(&target.path)?;
        let mut slot = target.high_watermarks().get_or_allocate_slot(self.key)?;
        slot.write(log, high_watermark, log.log_end_offset())?;
        self.is_committed = true;
        let original = log.replace_with_future_log(&self.future, Uuid::new_v4());
        // Exit if the switch fails: only startup recovery can tell which directory has the log.
        remove_files_in_background(
            original.inspect_err(|error| health.request_process_exit(&error.path, error))?,
        );
        Ok(slot)
    }

    /// Ends the move, and deletes the copy in the target directory unless it has replaced the
    /// original log. A leftover complete copy would become outdated, and the next startup might use
    /// it.
    pub fn discard_copy_unless_switched(self) -> Result<(), StorageError> {
        let Self { directories, future, is_committed, .. } = self;
        if is_committed {
            return Ok(());
        }
        future.discard().inspect_err(|error| directories.health().fail_directory(error))
    }
}

/// At startup, cleans up the log copies left by interrupted moves between log directories. A copy
/// is discarded if the original log is still current. Otherwise a complete copy becomes the
/// replica's log.
pub(super) fn finish_interrupted_moves(directories: &Directories) {
    for directory in directories.iter() {
        let finish = |file: String| {
            let Some(copy) = InterruptedMove::from_path(directory.path.join(&file))? else {
                return Ok(());
            };
            mutants::mark_reached(RecoveryPath::InterruptedMove);
            let holders = directories.iter().filter(|it| it.path.join(&copy.name).is_dir());
            let holders: BTreeSet<Uuid> = holders.map(|it| it.id).collect();
            // Discard the interrupted move's copy if the partition has a log. The exception is a
            // complete copy in a directory that was unused during the broker's previous run,
            // because that run may have created a new, incomplete log elsewhere.
            let is_superseded = holders.contains(&directory.id)
                || !(holders.is_empty()
                    || copy.is_complete && directories.was_unused_last_run(directory));
            match (is_superseded, copy.is_complete) {
                (true, _) => copy.discard(),
                (false, true) => copy.promote(),
                (false, false) => {
                    let path = directory.path.join(file);
                    tracing::warn!("keeping {}, a partial copy of a missing log", path.display());
                    Ok(())
                }
            }
        };
        if let Err(error) = names_in(&directory.path).into_iter().try_for_each(finish) {
            directories.health().handle_write_error(&error);
        }
    }
}
