//! Moves replicas between the log directories of this broker, one at a time. A replica keeps
//! serving requests while it is moved.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use config::{DynamicSettings, setting};
use kafka::PartitionId;
use partition_log::relocation::CopyPassPlan;
use util::locks;

use super::Partition;
use super::hosted::HostedReplicas;
use super::states::LocalReplicaStates;
use crate::blocking;
use crate::logs::{LogDirMove, LogManager, MoveError};

/// A log is moved between directories in repeated copy passes. Once a pass transfers at most this
/// many bytes, the rest is copied under the partition's lock.
const LAST_PASS_BYTES: u64 = 4 << 20;
/// The maximum number of copy passes when moving a log between directories. A move that needs more
/// cannot keep up with the producers.
const PASSES_MAX: usize = 100;
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(100);

struct Move {
    key: PartitionId,
    partition: Arc<Partition>,
    /// The index of the destination log directory.
    to: usize,
    copied_bytes: AtomicU64,
    is_cancelled: AtomicBool,
}

#[derive(Default)]
struct Queue {
    moves: BTreeMap<PartitionId, Arc<Move>>,
    has_worker: bool,
}

pub struct DirectoryMoves {
    logs: Arc<LogManager>,
    hosted: Arc<HostedReplicas>,
    states: Arc<LocalReplicaStates>,
    queue: Mutex<Queue>,
    bytes_per_second: AtomicU64,
}

impl DirectoryMoves {
    pub(super) fn new(
        logs: Arc<LogManager>,
        hosted: Arc<HostedReplicas>,
        states: Arc<LocalReplicaStates>,
    ) -> Self {
        Self { logs, hosted, states, queue: Mutex::default(), bytes_per_second: AtomicU64::new(0) }
    }

    pub(super) fn configure(&self, settings: &DynamicSettings) {
        let rate = settings.get(setting!("replica.alter.log.dirs.io.max.bytes.per.second"));
        self.bytes_per_second.store(rate.unsigned_abs(), Relaxed);
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        locks::strict::lock(&self.queue)
    }

    fn is_in_directory(&self, key: PartitionId, directory: usize) -> bool {
        self.logs.directories().directory_of(key) == Some(directory)
    }

    /// Queues a move of the replica to log directory `to`, and cancels any earlier move of it. If
    /// the replica is already in `to`, it stays there.
    pub fn request_move(self: &Arc<Self>, key: PartitionId, to: usize) -> Result<(), MoveError> {
        let partition = self.hosted.get(key).ok_or(MoveError::NoReplica)?;
        let mut queue = self.queue();
        if queue.moves.get(&key).is_some_and(|it| it.to == to) {
            return Ok(());
        }
        let is_there = self.is_in_directory(key, to);
        if !is_there && self.logs.directories().is_cordoned(to) {
            return Err(MoveError::Cordoned);
        }
        if !is_there && !self.logs.health().has_space(to) {
            return Err(MoveError::Full);
        }
        let (copied_bytes, is_cancelled) = Default::default();
        let new = Arc::new(Move { key, partition, to, copied_bytes, is_cancelled });
        match queue.moves.remove(&key) {
            // Cancel the earlier move. It may complete anyway, so queue the new move even if the
            // replica is in the target directory now.
            Some(previous) => previous.is_cancelled.store(true, Relaxed),
            None if is_there => return Ok(()),
            None => {}
        }
        queue.moves.insert(key, new);
        if !std::mem::replace(&mut queue.has_worker, true) {
            blocking::spawn_blocking_future(self.clone().run());
        }
        Ok(())
    }

    /// The replicas that are being moved to a directory, and the bytes copied so far.
    pub fn moving_to(&self, directory: usize) -> Vec<(Arc<Partition>, u64)> {
        let queue = self.queue();
        let moves = queue.moves.values();
        let moves =
            moves.filter(|it| it.to == directory && !self.is_in_directory(it.key, directory));
        moves.map(|it| (it.partition.clone(), it.copied_bytes.load(Relaxed))).collect()
    }

    /// The next queued move between log directories, or `None` if the worker must stop.
    fn peek_next_or_retire_worker(&self) -> Option<Arc<Move>> {
        let mut queue = self.queue();
        let next = queue.moves.values().next().cloned();
        queue.has_worker = next.is_some();
        next
    }

    async fn run(self: Arc<Self>) {
        while let Some(job) = self.peek_next_or_retire_worker() {
            let moved = self.run_move(&job).await;
            let (id, target) = (&job.partition.id, self.logs.directories()[job.to].path.display());
            match moved {
                Ok(()) => tracing::info!("{id} is now in {target}"),
                Err(error) => tracing::warn!("{id} was not moved to {target}: {error}"),
            }
            // Recheck whether the replica is read-only, because the move may have taken it out of a
            // full log directory.
            self.states.mark_changed(job.key);
            self.queue().moves.retain(|_, it| !Arc::ptr_eq(it, &job));
        }
    }

    async fn run_move(&self, job: &Move) -> Result<(), MoveError> {
        if self.is_in_directory(job.key, job.to) {
            return Ok(());
        }
        let _rewriting = job.partition.rewriting.lock().await;
        let mut relocation = self.begin(job)?;
        let moved = self.copy_and_switch(job, &mut relocation).await;
        relocation.discard_copy_unless_switched()?;
        moved
    }

    fn begin(&self, job: &Move) -> Result<LogDirMove, MoveError> {
        self.check_can_continue(job)?;
        self.logs.begin_move(job.key, &job.partition.id, job.to, &|key| self.hosted.size_bytes(key))
    }

    fn check_can_continue(&self, job: &Move) -> Result<(), MoveError> {
        if job.is_cancelled.load(Relaxed) || job.partition.read_log(|_, _| ()).is_none() {
            return Err(MoveError::Cancelled);
        }
        self.logs.health().has_space(job.to).then_some(()).ok_or(MoveError::Full)
    }

    async fn copy_and_switch(
        &self,
        job: &Move,
        relocation: &mut LogDirMove,
    ) -> Result<(), MoveError> {
        let mut last_block = Instant::now();
        for _ in 0..PASSES_MAX {
            let pass = job.partition.read_log(|log, _| log.plan_copy_pass());
            let pass = pass.ok_or(MoveError::Cancelled)?;
            blocking::yield_between_steps().await;
            let copied_bytes = self.run_copy_pass(job, relocation, &pass, &mut last_block)?;
            blocking::yield_between_steps().await;
            if copied_bytes <= LAST_PASS_BYTES {
                let _syncing = job.partition.syncing.lock().await;
                self.check_can_continue(job)?;
                return relocation.switch(|switch| job.partition.relocate(switch));
            }
            // Sync the source log now, so that the final copy pass, which holds the partition's
            // lock, has little left to sync.
            job.partition.flush_all().await;
        }
        Err(MoveError::TooSlow)
    }

    /// Runs one throttled round of copying a log to another log directory. Returns the bytes of
    /// records copied.
    fn run_copy_pass(
        &self,
        job: &Move,
        relocation: &mut LogDirMove,
        pass: &CopyPassPlan,
        last_block: &mut Instant,
    ) -> Result<u64, MoveError> {
        let mut interrupted = Ok(());
        let copied_bytes = relocation.catch_up(pass, &mut |bytes| {
            job.copied_bytes.fetch_add(bytes, Relaxed);
            interrupted = self.throttle_copy(job, bytes, *last_block);
            *last_block = Instant::now();
            if interrupted.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        interrupted.and_then(|()| self.check_can_continue(job))?;
        Ok(copied_bytes)
    }

    /// Throttles a move between log directories. Sleeps long enough that the `bytes` copied since
    /// `last_block` stay within the rate limit.
    fn throttle_copy(&self, job: &Move, bytes: u64, last_block: Instant) -> Result<(), MoveError> {
        loop {
            self.check_can_continue(job)?;
            let rate = self.bytes_per_second.load(Relaxed).max(1);
            let due = Duration::from_secs_f64(bytes as f64 / rate as f64);
            let remaining = due.saturating_sub(last_block.elapsed());
            if remaining.is_zero() {
                return Ok(());
            }
            std::thread::sleep(remaining.min(CANCEL_CHECK_INTERVAL));
        }
    }
}
