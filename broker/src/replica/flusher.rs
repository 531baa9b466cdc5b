//! Group commit: runs the syncs that `flush.messages` and segment rolls require, on threads that
//! serve no client.
//!
//! A partition is queued at most once, and one sync covers everything that was appended before it
//! began. So the queue is bounded by the number of partitions, and a slower disk gets larger syncs
//! instead of more.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use config::{DynamicSettings, setting};
use util::locks;

use super::Partition;
use crate::blocking;

#[derive(Debug, Default)]
pub struct Flusher(Mutex<Queue>);

#[derive(Debug, Default)]
struct Queue {
    partitions: VecDeque<Arc<Partition>>,
    threads: usize,
    /// The maximum number of flush threads (`num.io.threads`).
    threads_max: usize,
    /// How long a sync is delayed to cover more appends (`janus.log.flush.linger.ms`).
    linger: Duration,
}

impl Flusher {
    pub(super) fn configure(&self, settings: &DynamicSettings) {
        let mut queue = self.lock();
        queue.threads_max = settings.get(setting!("num.io.threads")).unsigned_abs() as usize;
        queue.linger = Duration::from_millis(
            settings.get(setting!("janus.log.flush.linger.ms")).unsigned_abs(),
        );
    }

    /// Schedules [`Partition::run_requested_flush`] on a flush thread, after
    /// `janus.log.flush.linger.ms`.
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
        let mut queue = self.lock();
        queue.partitions.push_back(partition);
        if queue.threads < queue.threads_max.max(1) {
            queue.threads += 1;
            drop(queue);
            let this = self.clone();
            blocking::run_on_flush_thread(async move { this.flush_queued_partitions().await });
        }
    }

    async fn flush_queued_partitions(&self) {
        while let Some(partition) = self.dequeue_or_retire_thread() {
            partition.run_requested_flush().await;
        }
    }

    /// Dequeues the next partition to sync. Returns `None` if the calling flush thread must exit.
    fn dequeue_or_retire_thread(&self) -> Option<Arc<Partition>> {
        let mut queue = self.lock();
        let is_needed = queue.threads <= queue.threads_max.max(1);
        let next = if is_needed { queue.partitions.pop_front() } else { None };
        queue.threads -= usize::from(next.is_none());
        next
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        locks::strict::lock(&self.0)
    }
}
