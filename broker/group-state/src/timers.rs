//! The group coordinator's timers. They are totally ordered, so that they fire in a deterministic
//! order.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Name, WriteId};

/// Identifies a timer. Each value has at most one deadline.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Timer {
    /// The time for a group's members to join a rebalance has expired.
    Join { group_id: Name },
    /// The time for a group's members to send SyncGroup has expired.
    Sync { group_id: Name },
    /// The session of a member or a pending member has expired.
    Session { group_id: Name, member_id: Name },
    /// A member of a consumer group has not revoked its partitions, rejoined or synced in time.
    Rebalance { group_id: Name, member_id: Name },
    /// A share group may repeat a failed call to the share coordinator.
    StateCall { group_id: Name },
    /// A write has not been replicated in time.
    Write(WriteId),
    /// The periodic check for expired offsets and empty groups.
    OffsetExpiry,
}

/// The set of armed timers.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    by_deadline: BTreeSet<(i64, Timer)>,
    deadlines: BTreeMap<Timer, i64>,
}

impl Timers {
    /// Arms the timer, or moves it when it is armed already.
    pub(crate) fn schedule(&mut self, timer: Timer, deadline_ms: i64) {
        self.cancel(&timer);
        self.by_deadline.insert((deadline_ms, timer.clone()));
        self.deadlines.insert(timer, deadline_ms);
    }

    /// Disarms the timer, if it is armed.
    pub(crate) fn cancel(&mut self, timer: &Timer) {
        if let Some((timer, deadline_ms)) = self.deadlines.remove_entry(timer) {
            self.by_deadline.remove(&(deadline_ms, timer));
        }
    }

    /// Disarms and returns the earliest timer that is due.
    pub(crate) fn pop_due(&mut self, now_ms: i64) -> Option<Timer> {
        if self.next_ms()? > now_ms {
            return None;
        }
        let (_, timer) = self.by_deadline.pop_first()?;
        self.deadlines.remove(&timer);
        Some(timer)
    }

    /// The deadline of the earliest timer.
    pub(crate) fn next_ms(&self) -> Option<i64> {
        self.by_deadline.first().map(|(deadline_ms, _)| *deadline_ms)
    }

    /// Whether the timer is set.
    pub(crate) fn is_armed(&self, timer: &Timer) -> bool {
        self.deadlines.contains_key(timer)
    }
}
