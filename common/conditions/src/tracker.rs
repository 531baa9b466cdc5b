//! Compares successive lists of conditions, to find the instances that have started or ended.

use std::collections::{BTreeMap, BTreeSet};

use crate::catalogue::{ConditionKind, kinds};
use crate::list::{Condition, MESSAGES_MAX};

#[derive(Debug, PartialEq, Eq)]
pub enum Change {
    Started(&'static ConditionKind, String),
    Ended(&'static ConditionKind, String),
}

/// The messages that have started and not ended, at most [`MESSAGES_MAX`] per kind.
#[derive(Debug, Default)]
pub struct ConditionTracker(BTreeMap<&'static str, BTreeSet<String>>);

impl ConditionTracker {
    /// Returns the changes since the previous call.
    pub fn update(&mut self, conditions: &[Condition]) -> Vec<Change> {
        let mut changes = Vec::new();
        for &kind in kinds::ALL {
            let current = conditions.iter().find(|it| it.name == kind.name);
            let messages = current.map_or(&[][..], |it| &it.messages);
            let known = self.0.entry(kind.name).or_default();
            // An instance that is absent from a truncated list may still exist.
            if current.is_none_or(|it| it.count == messages.len()) {
                let ended = known.extract_if(.., |it| !messages.contains(it));
                changes.extend(ended.map(|it| Change::Ended(kind, it)));
            }
            for message in messages {
                if known.len() < MESSAGES_MAX && known.insert(message.clone()) {
                    changes.push(Change::Started(kind, message.clone()));
                }
            }
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;
    use crate::ConditionList;

    const KIND: &ConditionKind = kinds::CORRUPT_DATA;

    fn update(tracker: &mut ConditionTracker, instances: Range<usize>) -> Vec<Change> {
        let mut list = ConditionList::default();
        instances.for_each(|it| list.add(KIND, it));
        tracker.update(&list.finish())
    }

    #[test]
    fn an_instance_starts_once_and_ends_once() {
        let tracker = &mut ConditionTracker::default();
        let started = |it: &str| Change::Started(KIND, it.into());
        let ended = |it: &str| Change::Ended(KIND, it.into());
        assert_eq!(update(tracker, 0..1), [started("0")]);
        assert_eq!(update(tracker, 0..1), []);
        assert_eq!(update(tracker, 1..2), [ended("0"), started("1")]);
        assert_eq!(update(tracker, 0..0), [ended("1")]);
        assert_eq!(update(tracker, 0..0), []);
    }

    #[test]
    fn nothing_ends_while_the_list_is_truncated() {
        let tracker = &mut ConditionTracker::default();
        assert_eq!(update(tracker, 0..100).len(), MESSAGES_MAX);
        assert_eq!(update(tracker, 50..100), []);
        assert_eq!(update(tracker, 0..0).len(), MESSAGES_MAX);
    }
}
