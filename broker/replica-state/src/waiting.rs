//! What waits for a partition: producers for the high watermark, readers until an offset moves.

use std::collections::VecDeque;

use crate::Refusal;

/// What a change of a replica means for a producer or reader that waits. `P` stands for a producer's
/// request, `R` for a reader; the broker decides what they are.
#[derive(Debug)]
pub enum Effect<'a, P, R> {
    /// The producer's records are replicated, or will not be.
    Settled(P, Result<(), Refusal>),
    /// An offset of a partition has moved since the reader looked. The number is the reader's own.
    Moved(&'a R, u32),
    /// What this reader waits for has happened.
    Woken(&'a R),
}

/// Producers, ordered by the offset that they wait for.
#[derive(Debug)]
pub(crate) struct Producers<P>(VecDeque<(i64, P)>);

impl<P> Default for Producers<P> {
    fn default() -> Self {
        Self(VecDeque::new())
    }
}

impl<P> Producers<P> {
    pub(crate) fn wait(&mut self, offset: i64, producer: P) {
        let at = self.0.partition_point(|(waiting, _)| *waiting <= offset);
        self.0.insert(at, (offset, producer));
    }

    /// The next one whose records all lie below `limit`.
    pub(crate) fn pop_reached(&mut self, limit: i64) -> Option<P> {
        self.0.pop_front_if(|(offset, _)| *offset <= limit).map(|(_, producer)| producer)
    }

    pub(crate) fn drain(&mut self) -> impl Iterator<Item = P> {
        self.0.drain(..).map(|(_, producer)| producer)
    }
}

/// What a reader waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moves {
    /// Followers: any append.
    LogEnd,
    /// Followers that serve consumers, and so need the high watermark without delay.
    LogEndOrHighWatermark,
    /// Clients: what they may read.
    HighWatermark,
    /// DeleteRecords: where the log of a follower begins.
    LogStart,
}

#[derive(Debug)]
struct Subscription<R> {
    reader: R,
    index: u32,
    moves: Moves,
    /// The reader was told of a move and has not looked since: its list holds each partition once.
    told: bool,
    /// The reader was woken and has not looked since.
    woken: bool,
}

/// The readers that want to hear of one partition.
#[derive(Debug)]
pub(crate) struct Readers<R> {
    slots: Vec<Option<Subscription<R>>>,
}

impl<R> Default for Readers<R> {
    fn default() -> Self {
        Self { slots: Vec::new() }
    }
}

impl<R> Readers<R> {
    pub(crate) fn subscribe(&mut self, reader: R, index: u32, moves: Moves) -> usize {
        let subscription = Some(Subscription { reader, index, moves, told: false, woken: false });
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

    /// The reader is about to look: it has to be told of the next move again.
    pub(crate) fn looks(&mut self, key: usize) {
        if let Some(Some(subscription)) = self.slots.get_mut(key) {
            subscription.told = false;
            subscription.woken = false;
        }
    }

    /// Something moved. Readers that wait for it are woken. The others are only told, and find it when
    /// they look next: followers learn the high watermark this way.
    pub(crate) fn moved<P>(&mut self, moves: Moves, effects: impl FnMut(Effect<'_, P, R>)) {
        let is_either = matches!(moves, Moves::LogEnd | Moves::HighWatermark);
        self.tell(
            |it| it.moves == moves || is_either && it.moves == Moves::LogEndOrHighWatermark,
            effects,
        );
    }

    /// The replica's role or ISR changed: every reader looks again.
    pub(crate) fn wake_all<P>(&mut self, effects: impl FnMut(Effect<'_, P, R>)) {
        self.tell(|_| true, effects);
    }

    fn tell<P>(
        &mut self,
        wakes: impl Fn(&Subscription<R>) -> bool,
        mut effects: impl FnMut(Effect<'_, P, R>),
    ) {
        for subscription in self.slots.iter_mut().flatten() {
            if !std::mem::replace(&mut subscription.told, true) {
                effects(Effect::Moved(&subscription.reader, subscription.index));
            }
            if !subscription.woken && wakes(subscription) {
                subscription.woken = true;
                effects(Effect::Woken(&subscription.reader));
            }
        }
    }
}
