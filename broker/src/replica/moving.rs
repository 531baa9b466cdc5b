//! Moves replicas between the log directories of this broker, one at a time, while they serve.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use config::Settings;
use metadata::Uuid;
use partition_log::StorageError;
use partition_log::relocation::{FutureLog, Interrupted};

use super::checkpoints::{CheckpointOffsets, name_of};
use super::stray_store::{names_in, remove_files};
use super::{Partition, ReplicaKey, Replicas, maintenance};
use crate::clock::now_ms;

/// Once a copy pass transfers at most this many bytes, the rest is copied under the partition's
/// lock.
const LAST_PASS_BYTES: u64 = 4 << 20;
/// The maximum number of copy passes. A move that needs more cannot keep up with the producers.
const PASSES_MAX: usize = 100;
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    #[error("this broker has no such replica")]
    NoReplica,
    #[error("the log directory is cordoned")]
    Cordoned,
    #[error("it was cancelled, or the replica is halted or was removed")]
    Cancelled,
    #[error("the copy does not catch up; raise replica.alter.log.dirs.io.max.bytes.per.second")]
    TooSlow,
    #[error(transparent)]
    Storage(#[from] StorageError),
}

struct Move {
    partition: Arc<Partition>,
    /// Index into the log directories.
    to: usize,
    copied_bytes: AtomicU64,
    is_cancelled: AtomicBool,
}

impl Move {
    fn is_wanted(&self) -> bool {
        !self.is_cancelled.load(Relaxed) && self.partition.read_log(|_, _| ()).is_some()
    }
}

#[derive(Default)]
struct Queue {
    moves: BTreeMap<ReplicaKey, Arc<Move>>,
    has_worker: bool,
}

#[derive(Default)]
pub(super) struct DirectoryMoves {
    queue: Mutex<Queue>,
    bytes_per_second: AtomicU64,
    placement: Mutex<()>,
}

impl DirectoryMoves {
    pub(super) fn configure(&self, settings: &Settings) {
        let rate = settings.i64("replica.alter.log.dirs.io.max.bytes.per.second");
        self.bytes_per_second.store(rate.unsigned_abs(), Relaxed);
    }

    /// No replica changes its directory while the guard exists. Take it before any other lock.
    pub(super) fn hold_placement(&self) -> MutexGuard<'_, ()> {
        self.placement.lock().expect("no panic under this lock")
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().expect("no panic under this lock")
    }
}

impl Replicas {
    /// Queues a move, which replaces any other move of this replica. A move to its current
    /// directory only cancels the other one.
    pub fn move_replica(self: &Arc<Self>, key: ReplicaKey, to: usize) -> Result<(), MoveError> {
        let partition = self.hosted(key).ok_or(MoveError::NoReplica)?;
        let mut queue = self.moves.queue();
        if queue.moves.get(&key).is_some_and(|it| it.to == to) {
            return Ok(());
        }
        let is_there = self.placed.lock().expect("no panic under this lock").get(&key) == Some(&to);
        if !is_there && self.is_cordoned(to) {
            return Err(MoveError::Cordoned);
        }
        let (copied_bytes, is_cancelled) = Default::default();
        let new = Arc::new(Move { partition, to, copied_bytes, is_cancelled });
        match queue.moves.remove(&key) {
            // The cancelled move may still complete, so the new one is needed even if the replica
            // is in the target directory now.
            Some(previous) => previous.is_cancelled.store(true, Relaxed),
            None if is_there => return Ok(()),
            None => {}
        }
        queue.moves.insert(key, new);
        if !std::mem::replace(&mut queue.has_worker, true) {
            let this = self.clone();
            crate::blocking::run(move || this.run_moves());
        }
        Ok(())
    }

    pub fn is_cordoned(&self, directory: usize) -> bool {
        self.cordoned.lock().expect("no panic under this lock").contains(&directory)
    }

    /// The replicas that are being moved to a directory, and the bytes copied so far.
    pub fn moving_to(&self, directory: usize) -> Vec<(Arc<Partition>, u64)> {
        let queue = self.moves.queue();
        let placed = self.placed.lock().expect("no panic under this lock");
        let moves = queue.moves.iter();
        let moves =
            moves.filter(|(key, it)| it.to == directory && placed.get(key) != Some(&directory));
        moves.map(|(_, it)| (it.partition.clone(), it.copied_bytes.load(Relaxed))).collect()
    }

    fn run_moves(&self) {
        loop {
            let mut queue = self.moves.queue();
            let Some((key, next)) = queue.moves.first_key_value() else {
                queue.has_worker = false;
                return;
            };
            let (key, next) = (*key, next.clone());
            drop(queue);
            let (id, target) = (&next.partition.id, self.directories()[next.to].path.display());
            match self.run_move(key, &next) {
                Ok(()) => tracing::info!("{id} is now in {target}"),
                Err(error) => tracing::warn!("{id} was not moved to {target}: {error}"),
            }
            self.moves.queue().moves.retain(|_, it| !Arc::ptr_eq(it, &next));
        }
    }

    fn run_move(&self, key: ReplicaKey, job: &Move) -> Result<(), MoveError> {
        if self.placed.lock().expect("no panic under this lock").get(&key) == Some(&job.to) {
            return Ok(());
        }
        let _rewriting = job.partition.rewriting.lock().expect("no panic under this lock");
        let (target, id) = (&self.directories()[job.to], &job.partition.id);
        let name = format!("{}-{}", id.topic, id.partition);
        let mut future = FutureLog::create(&target.path, name, Uuid::new_v4())?;
        let mut is_committed = false;
        let moved = self
            .copy(job, &mut future)
            .and_then(|()| self.switch(key, job, &mut future, &mut is_committed));
        if !is_committed {
            // Delete the copy in the target directory: if it is complete, the next start could use
            // it although it is outdated by then.
            future.discard().inspect_err(|error| self.disks().fail(error))?;
        }
        moved
    }

    fn copy(&self, job: &Move, future: &mut FutureLog) -> Result<(), MoveError> {
        let mut last_block = Instant::now();
        let mut pace = |bytes: u64| {
            job.copied_bytes.fetch_add(bytes, Relaxed);
            while job.is_wanted() {
                let rate = self.moves.bytes_per_second.load(Relaxed).max(1);
                let due = Duration::from_secs_f64(bytes as f64 / rate as f64);
                let Some(remaining) = due.checked_sub(last_block.elapsed()) else {
                    last_block = Instant::now();
                    return ControlFlow::Continue(());
                };
                std::thread::sleep(remaining.min(CANCEL_CHECK_INTERVAL));
            }
            ControlFlow::Break(())
        };
        for _ in 0..PASSES_MAX {
            let pass = job.partition.read_log(|log, _| log.plan_pass());
            let copied =
                future.catch_up(&pass.ok_or(MoveError::Cancelled)?, now_ms(), &mut pace)?;
            if !job.is_wanted() {
                return Err(MoveError::Cancelled);
            }
            if copied <= LAST_PASS_BYTES {
                return Ok(());
            }
            // Sync now, so that the final pass has little to sync.
            maintenance::sync(&job.partition, now_ms(), 0);
        }
        Err(MoveError::TooSlow)
    }

    /// Copies the rest of the log and switches the replica to the target directory. Sets
    /// `is_committed` once the original may be gone, after which the copy must not be discarded.
    fn switch(
        &self,
        key: ReplicaKey,
        job: &Move,
        future: &mut FutureLog,
        is_committed: &mut bool,
    ) -> Result<(), MoveError> {
        let (target, name) = (&self.directories()[job.to], name_of(&job.partition.id));
        let _placement = self.moves.hold_placement();
        let _syncing = job.partition.syncing.lock().expect("no panic under this lock");
        // Held to the end, so that a removal of the replica finds its log in the right directory.
        let mut placed = self.placed.lock().expect("no panic under this lock");
        let directory = placed.get_mut(&key).ok_or(MoveError::Cancelled)?;
        let switched = job.partition.relocate(|log, high_watermark| {
            log.complete_copy(future, now_ms()).inspect_err(|error| {
                if log.has_failed() {
                    self.disks().fail(error);
                }
            })?;
            target.write(|| vec![(name.clone(), CheckpointOffsets::of(log, high_watermark))])?;
            partition_log::sync_directory(&target.path)?;
            let mut slot = target.high_watermarks().slot(key)?;
            slot.write(log, high_watermark)?;
            *is_committed = true;
            let original = log.switch_to(future, Uuid::new_v4());
            remove_files(original.inspect_err(|error| self.disks().fail(error))?);
            Ok::<_, StorageError>(slot)
        });
        let unused = match switched.ok_or(MoveError::Cancelled)? {
            Ok(()) => &self.directories()[std::mem::replace(directory, job.to)],
            Err(error) => {
                if !*is_committed {
                    target.forget(|it| *it == name).ok();
                    target.high_watermarks().release(|it| *it == key).ok();
                }
                return Err(error.into());
            }
        };
        let forgotten = unused.forget(|it| *it == name);
        if let Err(error) =
            forgotten.and_then(|()| unused.high_watermarks().release(|it| *it == key))
        {
            self.disks().report(&error);
        }
        Ok(())
    }

    /// At startup, handles the copies left by interrupted moves: discards a copy if the original
    /// log is still current, and otherwise makes it the replica's log if it is complete.
    pub(super) fn finish_interrupted_moves(&self) {
        for directory in self.directories() {
            let finish = |file: String| {
                let Some(copy) = Interrupted::at(directory.path.join(&file))? else {
                    return Ok(());
                };
                let holders =
                    self.directories().iter().filter(|it| it.path.join(&copy.name).is_dir());
                let holders: BTreeSet<Uuid> = holders.map(|it| it.id).collect();
                // An existing log normally wins over the copy. But if the broker last ran without
                // this directory, that log may have been created since and be incomplete.
                let is_superseded = holders.contains(&directory.id)
                    || !(holders.is_empty() || copy.is_complete && self.was_left_out(directory));
                match (is_superseded, copy.is_complete) {
                    (true, _) => copy.discard(),
                    (false, true) => copy.promote(),
                    (false, false) => {
                        let path = directory.path.join(file);
                        tracing::warn!(
                            "keeping {}, a partial copy of a missing log",
                            path.display()
                        );
                        Ok(())
                    }
                }
            };
            if let Err(error) = names_in(&directory.path).into_iter().try_for_each(finish) {
                self.disks().report(&error);
            }
        }
    }
}
