//! The transaction coordinator's timers, with deadlines on the monotonic clock.

use std::collections::{BTreeMap, BTreeSet};

use coordinator_state::ReplyToken;

use crate::metadata::Name;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// A request for this transactional id times out.
    Request(ReplyToken, Name),
    /// The ongoing transaction of this id times out.
    Transaction(Name),
    /// The periodic removal of idle transactional ids.
    Expiration,
}

#[derive(Debug, Default)]
pub(crate) struct Timers {
    deadlines: BTreeMap<Timer, i64>,
    by_deadline: BTreeSet<(i64, Timer)>,
}

impl Timers {
    /// Sets a timer's deadline, replacing any previous one.
    pub(crate) fn set(&mut self, timer: Timer, deadline_ms: i64) {
        self.cancel(&timer);
        self.deadlines.insert(timer.clone(), deadline_ms);
        self.by_deadline.insert((deadline_ms, timer));
    }

    pub(crate) fn cancel(&mut self, timer: &Timer) {
        if let Some((timer, deadline_ms)) = self.deadlines.remove_entry(timer) {
            self.by_deadline.remove(&(deadline_ms, timer));
        }
    }

    pub(crate) fn next_ms(&self) -> Option<i64> {
        self.by_deadline.first().map(|(deadline_ms, _)| *deadline_ms)
    }

    pub(crate) fn pop_due(&mut self, now_ms: i64) -> Option<Timer> {
        self.next_ms().filter(|deadline_ms| *deadline_ms <= now_ms)?;
        let (_, timer) = self.by_deadline.pop_first()?;
        self.deadlines.remove(&timer);
        Some(timer)
    }
}
