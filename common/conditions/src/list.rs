//! The bounded list of one server's conditions, and the form in which tools receive it.

use std::collections::BTreeMap;
use std::fmt::Display;

use serde::{Deserialize, Serialize};

use crate::catalogue::{ConditionKind, Severity};

/// The maximum number of messages per kind. Further instances are only counted.
pub const MESSAGES_MAX: usize = 10;
const MESSAGE_CHARS_MAX: usize = 1000;

/// All instances of one kind on one server. It repeats the catalogue's entry, so that a tool can
/// show the kinds of a newer release. The field names must not change, because scripts read them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    pub name: String,
    pub title: String,
    pub severity: Severity,
    /// The number of instances, including those without a message.
    pub count: usize,
    /// What is wrong and where, for the first instances.
    pub messages: Vec<String>,
    pub remedy: String,
    pub manual: String,
}

/// Collects the conditions of a server.
#[derive(Debug, Default)]
pub struct ConditionList(BTreeMap<&'static str, Condition>);

impl ConditionList {
    /// Adds one instance. `message` names what is wrong and where, and is formatted only if it is
    /// kept. It identifies the instance in the log, so it must not contain an age or a counter.
    pub fn add(&mut self, kind: &ConditionKind, message: impl Display) {
        let condition = self.0.entry(kind.name).or_insert_with(|| Condition {
            name: kind.name.into(),
            title: kind.title.into(),
            severity: kind.severity,
            count: 0,
            messages: Vec::new(),
            remedy: kind.remedy.into(),
            manual: kind.manual.into(),
        });
        condition.count += 1;
        if condition.messages.len() < MESSAGES_MAX {
            let message = message.to_string().replace(char::is_control, " ");
            condition.messages.push(message.chars().take(MESSAGE_CHARS_MAX).collect());
        }
    }

    /// One condition for each kind that was added, sorted by name.
    pub fn finish(self) -> Vec<Condition> {
        self.0.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds;

    #[test]
    fn messages_are_bounded_single_lines_and_every_instance_is_counted() {
        let mut list = ConditionList::default();
        list.add(kinds::REPLICA_OFFLINE, "x".repeat(5000));
        (0..100).for_each(|at| list.add(kinds::CORRUPT_DATA, format_args!("file\n{at}")));
        let [corrupt, offline] = <[_; 2]>::try_from(list.finish()).unwrap();
        assert_eq!((corrupt.count, corrupt.messages.len()), (100, MESSAGES_MAX));
        assert_eq!(corrupt.messages[0], "file 0");
        assert_eq!((offline.count, offline.messages[0].len()), (1, MESSAGE_CHARS_MAX));
    }
}
