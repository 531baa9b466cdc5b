//! Delayed requests of a partition: producers wait for the high watermark, and readers for an
//! offset to change.

use std::collections::VecDeque;

use crate::Rejection;

/// A notification for a delayed producer or reader. `P` is a produce request and `R` a reader; the
/// broker chooses both types.
#[derive(Debug)]
pub enum WaiterNotification<'a, P, R> {
    /// The producer's request is complete: its records may be acknowledged, or it has failed.
    Settled(P, Result<(), Rejection>),
    /// Notifies a delayed read that one of the partition's offsets has changed. The `u32` is the
    /// index under which the reader subscribed to the partition.
    Moved(&'a R, u32),
    /// Wakes a delayed read, because the offset change that it waits for has occurred.
    Woken(&'a R),
}

/// Delayed produce requests, ordered by the offset that they wait for.
#[derive(Debug)]
pub(crate) struct DelayedProduces<P>(VecDeque<(i64, P)>);

impl<P> Default for DelayedProduces<P> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<P> DelayedProduces<P> {
    pub(crate) fn insert_at_offset(&mut self, offset: i64, producer: P) {
        let at = self.0.partition_point(|(waiting, _)| *waiting <= offset);
        self.0.insert(at, (offset, producer));
    }

    /// Removes the next producer whose records are all below `limit`.
    pub(crate) fn pop_completed(&mut self, limit: i64) -> Option<P> {
        self.0.pop_front_if(|(offset, _)| *offset <= limit).map(|(_, producer)| producer)
    }

    pub(crate) fn drain(&mut self) -> impl Iterator<Item = P> {
        self.0.drain(..).map(|(_, producer)| producer)
    }
}

/// Which of a partition's offsets must change to wake a delayed request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WakeOn {
    /// Wake when the log end offset advances. Used by follower fetches.
    LogEnd,
    /// Wake when the log end offset or the high watermark advances. Used by followers that serve
    /// consumers, which need the high watermark without delay.
    LogEndOrHighWatermark,
    /// Wake when the high watermark advances. Used by consumer fetches.
    HighWatermark,
    /// Wake when a follower's log start offset advances. Used by DeleteRecords.
    LogStart,
}

#[derive(Debug)]
struct Subscription<R> {
    reader: R,
    index: u32,
    moves: WakeOn,
    /// Whether the reader was notified of a change since its last read. This prevents the partition
    /// from being added twice to the reader's list of changed partitions.
    notified: bool,
    /// Whether the reader was woken since its last read.
    woken: bool,
}

/// The readers that are subscribed to one partition.
#[derive(Debug)]
pub(crate) struct SubscribedReaders<R> {
    slots: Vec<Option<Subscription<R>>>,
}

impl<R> Default for SubscribedReaders<R> {
    fn default() -> Self {
        Self { slots: Vec::new() }
    }
}

impl<R> SubscribedReaders<R> {
    pub(crate) fn subscribe(&mut self, reader: R, index: u32, moves: WakeOn) -> usize {
        let subscription =
            Some(Subscription { reader, index, moves, notified: false, woken: false });
        match self.slots.iter().position(Option::is_none) {
            Some(free) => {
                self.slots[free] = subscription;
                free
            }
            None => {
                self.slots.push(subscription);
                self.slots.len() - 1
            }
        }
    }

    pub(crate) fn unsubscribe(&mut self, key: usize) {
        if let Some(slot) = self.slots.get_mut(key) {
            *slot = None;
        }
        while self.slots.last().is_some_and(Option::is_none) {
            self.slots.pop();
        }
        self.slots.shrink_to(4);
    }

    /// Re-enables notifications for a subscribed reader, such as a delayed fetch. Call it before
    /// each read, so that the reader learns of the next offset change.
    pub(crate) fn rearm(&mut self, key: usize) {
        if let Some(Some(subscription)) = self.slots.get_mut(key) {
            subscription.notified = false;
            subscription.woken = false;
        }
    }

    /// Notifies all subscribed readers that an offset has changed, but wakes only the readers that
    /// wait for that kind of offset. Readers that are not woken, such as followers after a high
    /// watermark change, see the change at their next read.
    pub(crate) fn notify_offset_change<P>(
        &mut self,
        moves: WakeOn,
        effects: impl FnMut(WaiterNotification<'_, P, R>),
    ) {
        let is_either = matches!(moves, WakeOn::LogEnd | WakeOn::HighWatermark);
        self.notify(
            |it| it.moves == moves || is_either && it.moves == WakeOn::LogEndOrHighWatermark,
            effects,
        );
    }

    /// Wakes every reader, for example after the replica's role or ISR has changed.
    pub(crate) fn wake_all<P>(&mut self, effects: impl FnMut(WaiterNotification<'_, P, R>)) {
        self.notify(|_| true, effects);
    }

    fn notify<P>(
        &mut self,
        wakes: impl Fn(&Subscription<R>) -> bool,
        mut effects: impl FnMut(WaiterNotification<'_, P, R>),
    ) {
        for subscription in self.slots.iter_mut().flatten() {
            if !std::mem::replace(&mut subscription.notified, true) {
                effects(WaiterNotification::Moved(&subscription.reader, subscription.index));
            }
            if !subscription.woken && wakes(subscription) {
                subscription.woken = true;
                effects(WaiterNotification::Woken(&subscription.reader));
            }
        }
    }
}
