//! Group commit: schedules every sync of the logs, on threads that serve no client.
//!
//! A log directory syncs in rounds. A round of many logs syncs their file system once, if that is
//! known to be safe ([`FileSystem`]). Otherwise each log is a round of its own, and several run in
//! parallel. A partition is queued at most once, and one sync covers everything that was appended
//! before it began. So the queue is bounded by the number of partitions, and a slower disk gets larger
//! syncs instead of more.

mod queue;

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use config::{DynamicSettings, setting};
use mutants::RecoveryPath;
use partition_log::FileSystem;
use util::locks;

use self::queue::{FlushQueue, Round};
use super::Partition;
use super::partition::PlannedFlush;
use crate::blocking;
use crate::clock::monotonic_ms;

/// The scheduler of one log directory.
#[derive(Debug)]
pub struct Flusher {
    file_system: Option<FileSystem>,
    state: Mutex<FlusherState>,
}

#[derive(Debug, Default)]
struct FlusherState {
    queue: FlushQueue<Arc<Partition>>,
    threads: usize,
    /// Whether one of the `threads` has yet to take its first round.
    is_starting: bool,
    /// The maximum number of flush threads (`num.io.threads`).
    threads_max: usize,
    /// How long a sync is delayed to cover more appends (`janus.log.flush.linger.ms`).
    linger: Duration,
}

impl Flusher {
    pub(super) fn new(file_system: Option<FileSystem>) -> Self {
        Self { file_system, state: Mutex::default() }
    }

    pub(super) fn configure(&self, settings: &DynamicSettings) {
        let mut state = self.lock();
        state.threads_max = settings.get(setting!("num.io.threads")).unsigned_abs() as usize;
        state.linger = Duration::from_millis(
            settings.get(setting!("janus.log.flush.linger.ms")).unsigned_abs(),
        );
    }

    /// Schedules a sync that something waits for, after `janus.log.flush.linger.ms`.
    pub(super) fn schedule_flush(self: &Arc<Self>, partition: Arc<Partition>) {
        let linger = self.lock().linger;
        if linger.is_zero() {
            return self.enqueue(partition);
        }
        let this = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(linger).await;
            this.enqueue(partition);
        });
    }

    fn enqueue(self: &Arc<Self>, partition: Arc<Partition>) {
        let mut state = self.lock();
        state.queue.push_awaited(partition);
        self.add_thread_if_needed(&mut state);
    }

    /// Replaces the list of the logs that rest, and get a full flush when there is time.
    pub(super) fn set_resting(self: &Arc<Self>, partitions: Vec<Arc<Partition>>) {
        let mut state = self.lock();
        state.queue.set_resting(partitions);
        self.add_thread_if_needed(&mut state);
    }

    fn add_thread_if_needed(self: &Arc<Self>, state: &mut FlusherState) {
        if state.queue.has_round() && !state.is_starting && state.threads < state.threads_max.max(1)
        {
            (state.threads, state.is_starting) = (state.threads + 1, true);
            let this = self.clone();
            // The task runs when the current one has paused, so that a request for many partitions
            // gets one round.
            tokio::spawn(async { blocking::run_on_flush_thread(this.run_rounds()) });
        }
    }

    async fn run_rounds(self: Arc<Self>) {
        let mut finished = None;
        while let Some(round) = self.next_round_or_retire_thread(finished) {
            self.run_round(&round).await;
            finished = Some(round);
        }
    }

    /// Returns `None` if the calling flush thread must exit.
    fn next_round_or_retire_thread(
        self: &Arc<Self>,
        finished: Option<Round<Arc<Partition>>>,
    ) -> Option<Round<Arc<Partition>>> {
        let mut state = self.lock();
        match &finished {
            Some(round) => state.queue.on_finished(round),
            None => state.is_starting = false,
        }
        let logs_min = self.file_system.as_ref().map(FileSystem::logs_per_sync_min);
        let is_needed = state.threads <= state.threads_max.max(1);
        let next = is_needed.then(|| state.queue.next_round(logs_min, monotonic_ms())).flatten();
        state.threads -= usize::from(next.is_none());
        self.add_thread_if_needed(&mut state);
        next
    }

    async fn run_round(&self, round: &Round<Arc<Partition>>) {
        let awaited = round.awaited.iter().map(|it| (it, true));
        let mut members = Vec::from_iter(awaited.chain(round.resting.iter().map(|it| (it, false))));
        // Rounds of two log directories may both have a partition that has just moved.
        members.sort_by_key(|(it, _)| (it.topic_id, it.id.partition));
        let file_system = self.file_system.as_ref().filter(|_| members.len() > 1);
        let mut flushes: Vec<PlannedFlush<'_>> = Vec::with_capacity(members.len());
        for (partition, is_awaited) in members {
            let planned = match is_awaited {
                true => Some(partition.plan_requested_flush().await),
                false => partition.plan_resting_flush().await,
            };
            let Some(mut flush) = planned else { continue };
            if file_system.is_some() {
                flush.close_files();
            }
            flushes.push(flush);
        }
        blocking::yield_between_steps().await;
        let synced = file_system.filter(|_| flushes.iter().any(PlannedFlush::has_work));
        let outcome = match synced {
            Some(it) => {
                it.sync().inspect(|()| mutants::mark_reached(RecoveryPath::FileSystemSynced))
            }
            None => self.file_system.as_ref().map_or(Ok(()), FileSystem::check),
        };
        match outcome.map_err(Arc::new) {
            Ok(()) => flushes.iter_mut().for_each(|it| it.execute(synced)),
            Err(error) => flushes.iter_mut().for_each(|it| it.fail(error.clone())),
        }
        blocking::yield_between_steps().await;
        flushes.into_iter().for_each(|it| _ = it.finish());
    }

    fn lock(&self) -> MutexGuard<'_, FlusherState> {
        locks::strict::lock(&self.state)
    }
}
