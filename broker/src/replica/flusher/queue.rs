//! Decides which logs of a log directory are synced together.

use std::collections::VecDeque;

/// After a large round, smaller ones sync the file system too for this long. It has few unsynced
/// writes then, and the rest of a large request often comes just after the first part.
const SHARING_MS: i64 = 1_000;
/// A round takes at most this many resting logs, because acknowledgements wait for it too.
const RESTING_PER_ROUND_MAX: usize = 256;

/// Logs that are synced together.
#[derive(Debug, PartialEq)]
pub(super) struct Round<T> {
    pub(super) awaited: Vec<T>,
    pub(super) resting: Vec<T>,
    /// Whether no other round starts before this one has finished.
    is_exclusive: bool,
}

#[derive(Debug)]
pub(super) struct FlushQueue<T> {
    awaited: VecDeque<T>,
    resting: VecDeque<T>,
    has_exclusive_round: bool,
    /// How many running rounds have resting logs. One is enough, and leaves the other threads free.
    resting_rounds: usize,
    shares_until_ms: i64,
}

impl<T> Default for FlushQueue<T> {
    fn default() -> Self {
        Self {
            awaited: VecDeque::new(),
            resting: VecDeque::new(),
            has_exclusive_round: false,
            resting_rounds: 0,
            shares_until_ms: i64::MIN,
        }
    }
}

impl<T> FlushQueue<T> {
    pub(super) fn push_awaited(&mut self, log: T) {
        self.awaited.push_back(log);
    }

    pub(super) fn set_resting(&mut self, logs: Vec<T>) {
        self.resting = logs.into();
    }

    pub(super) fn has_round(&self) -> bool {
        let may_rest = self.resting_rounds == 0 && !self.resting.is_empty();
        !self.has_exclusive_round && (may_rest || !self.awaited.is_empty())
    }

    /// `logs_min` is the number of logs from which one sync of the file system pays, if it is safe.
    pub(super) fn next_round(&mut self, logs_min: Option<usize>, now_ms: i64) -> Option<Round<T>> {
        if !self.has_round() {
            return None;
        }
        let (awaited, resting) = (self.awaited.len(), self.resting.len());
        if logs_min.is_some_and(|it| awaited + resting >= it) {
            self.shares_until_ms = now_ms + SHARING_MS;
        }
        let is_exclusive = logs_min.is_some() && now_ms < self.shares_until_ms;
        let (awaited, resting) = match is_exclusive {
            true => (awaited, resting.min(RESTING_PER_ROUND_MAX)),
            false => (awaited.min(1), usize::from(awaited == 0)),
        };
        self.has_exclusive_round = is_exclusive;
        self.resting_rounds += usize::from(resting > 0);
        let (awaited, resting) = (self.awaited.drain(..awaited), self.resting.drain(..resting));
        Some(Round { awaited: awaited.collect(), resting: resting.collect(), is_exclusive })
    }

    pub(super) fn on_finished(&mut self, round: &Round<T>) {
        self.has_exclusive_round &= !round.is_exclusive;
        self.resting_rounds -= usize::from(!round.resting.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue(awaited: usize, resting: usize) -> FlushQueue<usize> {
        let mut queue = FlushQueue::default();
        (0..awaited).for_each(|it| queue.push_awaited(it));
        queue.set_resting((0..resting).collect());
        queue
    }

    fn sizes(round: &Round<usize>) -> (usize, usize) {
        (round.awaited.len(), round.resting.len())
    }

    #[test]
    fn few_logs_sync_in_parallel_and_resting_ones_take_one_thread() {
        for (logs_min, resting) in [(Some(8), 3), (None, 100)] {
            let mut queue = queue(2, resting);
            let rounds = Vec::from_iter(std::iter::from_fn(|| queue.next_round(logs_min, 0)));
            assert_eq!(Vec::from_iter(rounds.iter().map(sizes)), [(1, 0), (1, 0), (0, 1)]);
            queue.on_finished(&rounds[2]);
            assert!(queue.has_round());
        }
    }

    #[test]
    fn many_logs_share_a_round_and_later_ones_wait_for_the_next() {
        let mut queue = queue(100, 1_000);
        let first = queue.next_round(Some(8), 0).unwrap();
        assert_eq!(sizes(&first), (100, RESTING_PER_ROUND_MAX));
        queue.set_resting(Vec::new());
        (0..3).for_each(|it| queue.push_awaited(it));
        assert_eq!(queue.next_round(Some(8), 1), None);
        queue.on_finished(&first);
        let second = queue.next_round(Some(8), 2).unwrap();
        assert_eq!(sizes(&second), (3, 0));

        queue.on_finished(&second);
        (0..3).for_each(|it| queue.push_awaited(it));
        assert_eq!(sizes(&queue.next_round(Some(8), SHARING_MS).unwrap()), (1, 0));
    }
}
