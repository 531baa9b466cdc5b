//! Keeps the newest events of the metadata store, and of the older ones those around a failover.
//!
//! Every commit has such events, so a busy cluster would soon evict the ones that explain an outage.
//! An event is also built only when it is read, which keeps the work off the path of a commit.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::store::StoreEvent;

const RECENT_MAX: usize = 256;
const KEPT_MAX: usize = 512;
/// How many events before and after a mark are kept.
const AROUND: u64 = 16;

#[derive(Clone)]
pub(crate) enum Source {
    Ready(Arc<StoreEvent>),
    Deferred(Arc<dyn Fn() -> StoreEvent + Send + Sync>),
    Discarded,
}

#[derive(Clone)]
pub(crate) struct Entry {
    pub sequence: u64,
    pub uptime_us: u64,
    pub source: Source,
}

#[derive(Default)]
pub(crate) struct StoreLog {
    kept: VecDeque<Entry>,
    recent: VecDeque<Entry>,
    /// How many events were pushed.
    count: u64,
    /// The distinct values of `count` at the marks that are near an entry of `recent`.
    marks: VecDeque<u64>,
}

impl Source {
    pub(crate) fn build(&self) -> StoreEvent {
        match self {
            Self::Ready(event) => StoreEvent::clone(event),
            Self::Deferred(build) => build(),
            Self::Discarded => StoreEvent::Discarded,
        }
    }
}

impl StoreLog {
    /// Keeps the events around this moment for longer.
    pub(crate) fn mark(&mut self) {
        if self.marks.back() != Some(&self.count) {
            self.marks.push_back(self.count);
        }
    }

    pub(crate) fn push(&mut self, entry: Entry) {
        if self.recent.len() == RECENT_MAX
            && let Some(oldest) = self.recent.pop_front()
        {
            self.keep_or_discard(oldest, self.count - RECENT_MAX as u64);
        }
        self.count += 1;
        self.recent.push_back(entry);
    }

    /// `number` is how many events preceded `entry`.
    fn keep_or_discard(&mut self, mut entry: Entry, number: u64) {
        while self.marks.front().is_some_and(|mark| mark + AROUND <= number) {
            self.marks.pop_front();
        }
        if self.marks.front().is_none_or(|mark| number + AROUND < *mark) {
            if let Some(Entry { source: Source::Discarded, sequence, .. }) = self.kept.back_mut() {
                *sequence = entry.sequence;
                return;
            }
            entry.source = Source::Discarded;
        }
        if self.kept.len() == KEPT_MAX {
            self.kept.pop_front();
        }
        self.kept.push_back(entry);
    }

    /// The entries after the sequence number `after`, oldest first.
    pub(crate) fn read(&self, after: u64) -> Vec<Entry> {
        self.kept.iter().chain(&self.recent).filter(|it| after < it.sequence).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn push(log: &mut StoreLog, index: u64) {
        let event = StoreEvent::RaftCommitted { generation: 1, index };
        log.push(Entry { sequence: index, uptime_us: index, source: Source::Ready(event.into()) });
    }

    #[test]
    fn the_events_around_a_mark_outlast_later_commits_and_gaps_are_shown() {
        let mut log = StoreLog::default();
        (1..=1000).for_each(|index| push(&mut log, index));
        log.mark();
        (1001..=100_000).for_each(|index| push(&mut log, index));
        let index = |it: &Entry| match it.source.build() {
            StoreEvent::RaftCommitted { index, .. } => Some(index),
            _ => None,
        };
        let (kept, recent) = ((985..=1016).map(Some), (99_745..=100_000).map(Some));
        let expected = [None].into_iter().chain(kept).chain([None]).chain(recent);
        assert_eq!(Vec::from_iter(log.read(0).iter().map(index)), Vec::from_iter(expected));
        assert_eq!(index(&log.read(50_000)[0]), None, "a reader learns what it has missed");
    }

    #[test]
    fn constant_marks_do_not_grow_the_log() {
        let mut log = StoreLog::default();
        for index in 1..=100_000 {
            log.mark();
            log.mark();
            push(&mut log, index);
        }
        assert_eq!(log.read(0).len(), RECENT_MAX + KEPT_MAX);
        assert!(log.marks.len() as u64 <= RECENT_MAX as u64 + AROUND + 1);
    }
}
