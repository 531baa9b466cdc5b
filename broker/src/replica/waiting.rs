//! Wakes delayed requests: producers wait for the high watermark, and readers for an offset to
//! change.

use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use tokio::sync::Notify;
use util::locks;

use super::ReplicaError;

/// A delayed produce request, which completes when each of its partitions is replicated or has
/// failed.
#[derive(Debug)]
pub struct ProduceCompletion {
    /// The number of partitions that the produce request still waits for, plus one until all of its
    /// appends have been started.
    open: AtomicUsize,
    outcomes: Mutex<Vec<Option<Result<(), ReplicaError>>>>,
    done: Notify,
}

impl ProduceCompletion {
    /// Creates a completion for `slots` partitions. It waits for one outcome per call of
    /// [`ProduceCompletion::add_pending_partition`].
    pub fn new(slots: usize) -> Arc<Self> {
        Arc::new(Self {
            // Start at 1, so that the request cannot complete before all its appends are done.
            open: AtomicUsize::new(1),
            outcomes: Mutex::new(vec![None; slots]),
            done: Notify::new(),
        })
    }

    pub fn add_pending_partition(&self) {
        self.open.fetch_add(1, Ordering::AcqRel);
    }

    /// Records the result of the partition at index `slot`. Call it once for each partition counted
    /// by [`ProduceCompletion::add_pending_partition`]. Also call it once with `None` after the last `expect`, to signal
    /// that no more partitions will be added.
    pub fn complete_slot(&self, slot: Option<usize>, outcome: Result<(), ReplicaError>) {
        if let Some(slot) = slot {
            locks::strict::lock(&self.outcomes)[slot] = Some(outcome);
        }
        if self.open.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.done.notify_one();
        }
    }

    pub async fn wait(&self) {
        while self.open.load(Ordering::Acquire) > 0 {
            self.done.notified().await;
        }
    }

    /// The result of the request's partition at index `slot`, or `None` while it is pending.
    pub fn outcome(&self, slot: usize) -> Option<Result<(), ReplicaError>> {
        locks::strict::lock(&self.outcomes)[slot].clone()
    }
}

/// Wakes one reader (a fetch session or a long poll), and records which of its partitions changed.
#[derive(Debug, Default)]
pub struct ReaderSignal(Mutex<Changes>);

#[derive(Debug, Default)]
struct Changes {
    moved: Vec<u32>,
    is_woken: bool,
    reader: Option<Waker>,
}

impl ReaderSignal {
    pub(super) fn mark_changed(&self, index: u32) {
        locks::strict::lock(&self.0).moved.push(index);
    }

    pub(super) fn wake(&self) {
        let mut changes = locks::strict::lock(&self.0);
        changes.is_woken = true;
        let reader = changes.reader.take();
        drop(changes);
        reader.into_iter().for_each(Waker::wake);
    }

    /// Wakes the reader for a change in one of its partitions.
    pub fn wake_for(&self, index: u32) {
        self.mark_changed(index);
        self.wake();
    }

    /// Returns the indexes of the partitions that changed since the last call.
    pub fn take_changed(&self) -> Vec<u32> {
        std::mem::take(&mut locks::strict::lock(&self.0).moved)
    }

    /// Like [`Self::take_changed`], for a reader that reads them next, and so needs no wake-up for
    /// them.
    pub(super) fn move_changed_into(&self, indexes: &mut Vec<u32>) {
        let mut changes = locks::strict::lock(&self.0);
        changes.is_woken = false;
        indexes.append(&mut changes.moved);
    }

    pub async fn notified(&self) {
        poll_fn(|context| self.poll_woken(context)).await;
    }

    pub(super) fn poll_woken(&self, context: &Context<'_>) -> Poll<()> {
        let mut changes = locks::strict::lock(&self.0);
        if std::mem::take(&mut changes.is_woken) {
            return Poll::Ready(());
        }
        match &mut changes.reader {
            Some(reader) => reader.clone_from(context.waker()),
            none => *none = Some(context.waker().clone()),
        }
        Poll::Pending
    }
}
