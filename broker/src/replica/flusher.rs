//! Group commit: schedules every sync of the logs, on threads that serve no client.
//!
//! Each thread syncs one log at a time. It syncs the log's own files and never the whole file system,
//! which would wait for the writes of other programs and report their errors. A partition is queued
//! at most once, and one sync covers everything that was appended before it began. So the queue is
//! bounded by the number of partitions, and a slower disk gets larger syncs instead of more.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use config::{DynamicSettings, setting};
use util::locks;

use super::Partition;
use crate::blocking;

/// The scheduler of one log directory.
#[derive(Debug, Default)]
pub struct Flusher {
    state: Mutex<FlusherState>,
}

#[derive(Debug, Default)]
struct FlusherState {
    queue: FlushQueue<Arc<Partition>>,
    threads: usize,
    /// Whether one of the `threads` has yet to take its first job.
    is_starting: bool,
    /// The maximum number of flush threads (`num.io.threads`).
    threads_max: usize,
    /// How long a sync is delayed to cover more appends (`janus.log.flush.linger.ms`).
    linger: Duration,
}

impl Flusher {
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
        state.queue.awaited.push_back(partition);
        self.add_thread_if_needed(&mut state);
    }

    /// Replaces the list of the logs that rest, and get a full flush when there is time.
    pub(super) fn set_resting(self: &Arc<Self>, partitions: Vec<Arc<Partition>>) {
        let mut state = self.lock();
        state.queue.resting = partitions.into();
        self.add_thread_if_needed(&mut state);
    }

    fn add_thread_if_needed(self: &Arc<Self>, state: &mut FlusherState) {
        if state.queue.has_job() && !state.is_starting && state.threads < state.threads_max.max(1) {
            (state.threads, state.is_starting) = (state.threads + 1, true);
            let this = self.clone();
            // The task runs when the current one has paused, so that the requests that a connection
            // has already received share one sync.
            tokio::spawn(async { blocking::run_on_flush_thread(this.run_jobs()) });
        }
    }

    async fn run_jobs(self: Arc<Self>) {
        let mut finished = None;
        while let Some(job) = self.next_job_or_retire_thread(finished) {
            match &job {
                Job::Awaited(partition) => partition.run_requested_flush().await,
                Job::Resting(partition) => partition.run_resting_flush().await,
            }
            finished = Some(job);
        }
    }

    /// Returns `None` if the calling flush thread must exit.
    fn next_job_or_retire_thread(
        self: &Arc<Self>,
        finished: Option<Job<Arc<Partition>>>,
    ) -> Option<Job<Arc<Partition>>> {
        let mut state = self.lock();
        match &finished {
            Some(job) => state.queue.on_finished(job),
            None => state.is_starting = false,
        }
        let is_needed = state.threads <= state.threads_max.max(1);
        let next = is_needed.then(|| state.queue.next_job()).flatten();
        state.threads -= usize::from(next.is_none());
        self.add_thread_if_needed(&mut state);
        next
    }

    fn lock(&self) -> MutexGuard<'_, FlusherState> {
        locks::strict::lock(&self.state)
    }
}

/// The sync of one log.
#[derive(Debug, PartialEq)]
enum Job<T> {
    Awaited(T),
    Resting(T),
}

#[derive(Debug)]
struct FlushQueue<T> {
    awaited: VecDeque<T>,
    resting: VecDeque<T>,
    /// Resting logs get one thread, which leaves the others free for acknowledgements.
    has_resting_job: bool,
}

impl<T> Default for FlushQueue<T> {
    fn default() -> Self {
        Self { awaited: VecDeque::new(), resting: VecDeque::new(), has_resting_job: false }
    }
}

impl<T> FlushQueue<T> {
    fn has_job(&self) -> bool {
        !self.awaited.is_empty() || !self.has_resting_job && !self.resting.is_empty()
    }

    fn next_job(&mut self) -> Option<Job<T>> {
        if let Some(log) = self.awaited.pop_front() {
            return Some(Job::Awaited(log));
        }
        let log = self.resting.pop_front_if(|_| !self.has_resting_job)?;
        self.has_resting_job = true;
        Some(Job::Resting(log))
    }

    fn on_finished(&mut self, job: &Job<T>) {
        self.has_resting_job &= !matches!(job, Job::Resting(_));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn awaited_logs_sync_first_and_in_parallel_and_resting_ones_take_one_thread() {
        let mut queue =
            FlushQueue { awaited: [1, 2].into(), resting: [3, 4].into(), has_resting_job: false };
        let jobs = Vec::from_iter(std::iter::from_fn(|| queue.next_job()));
        assert_eq!(jobs, [Job::Awaited(1), Job::Awaited(2), Job::Resting(3)]);
        queue.on_finished(&jobs[0]);
        assert!(!queue.has_job());
        queue.on_finished(&jobs[2]);
        assert!(queue.has_job());
        assert_eq!(queue.next_job(), Some(Job::Resting(4)));
    }
}
