//! A coordinator's timers. They are totally ordered, so that they fire in a deterministic order.

use std::collections::{BTreeMap, BTreeSet};

/// The set of armed timers. A value of `T` identifies a timer, which has at most one deadline.
#[derive(Debug)]
pub struct Timers<T> {
    by_deadline: BTreeSet<(i64, T)>,
    deadlines: BTreeMap<T, i64>,
}

impl<T> Default for Timers<T> {
    fn default() -> Self {
        Self { by_deadline: BTreeSet::new(), deadlines: BTreeMap::new() }
    }
}

impl<T: Clone + Ord> Timers<T> {
    /// Arms the timer, or moves it when it is armed already.
    pub fn schedule(&mut self, timer: T, deadline_ms: i64) {
        self.cancel(&timer);
        self.by_deadline.insert((deadline_ms, timer.clone()));
        self.deadlines.insert(timer, deadline_ms);
    }

    /// Disarms the timer, if it is armed.
    pub fn cancel(&mut self, timer: &T) {
        if let Some((timer, deadline_ms)) = self.deadlines.remove_entry(timer) {
            self.by_deadline.remove(&(deadline_ms, timer));
        }
    }

    /// Disarms and returns the earliest timer that is due.
    pub fn pop_due(&mut self, now_ms: i64) -> Option<T> {
        if self.next_ms()? > now_ms {
            return None;
        }
        let (_, timer) = self.by_deadline.pop_first()?;
        self.deadlines.remove(&timer);
        Some(timer)
    }

    /// The deadline of the earliest timer.
    pub fn next_ms(&self) -> Option<i64> {
        self.by_deadline.first().map(|(deadline_ms, _)| *deadline_ms)
    }

    /// Whether the timer is set.
    pub fn is_armed(&self, timer: &T) -> bool {
        self.deadlines.contains_key(timer)
    }
}
