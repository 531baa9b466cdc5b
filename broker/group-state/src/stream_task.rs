//! The tasks of a streams group, and the roles in which members run them.

use std::collections::{BTreeMap, BTreeSet};

use crate::Name;

/// One partition of a subtopology. It reads that partition of each of the subtopology's inputs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskId {
    pub subtopology: Name,
    pub partition: i32,
}

/// How a member runs a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskRole {
    /// The member processes the task's input, and commits its offsets.
    Active,
    /// The member keeps a copy of the task's state, by reading its changelogs.
    Standby,
    /// A temporary standby. The records have this role, but the assignor never uses it.
    Warmup,
}

/// A task in one role: the unit that a streams group assigns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskReplica {
    pub task: TaskId,
    pub role: TaskRole,
}

pub type Tasks = BTreeSet<TaskReplica>;

/// For each task whose state is on a process's disk, the sum of the changelog offsets in that state.
pub type TaskOffsets = BTreeMap<TaskId, i64>;

impl TaskRole {
    pub const ALL: [Self; 3] = [Self::Active, Self::Standby, Self::Warmup];
}

impl TaskId {
    pub fn new(subtopology: impl Into<Name>, partition: i32) -> Self {
        Self { subtopology: subtopology.into(), partition }
    }

    pub fn in_role(&self, role: TaskRole) -> TaskReplica {
        TaskReplica { task: self.clone(), role }
    }
}

/// Groups the sorted tasks of one role by subtopology, as messages and records list them.
pub fn by_subtopology<'a>(
    replicas: impl IntoIterator<Item = &'a TaskReplica>,
    role: TaskRole,
) -> impl Iterator<Item = (&'a Name, Vec<i32>)> {
    let tasks = replicas.into_iter().filter(move |it| it.role == role).map(|it| &it.task);
    let mut tasks = tasks.peekable();
    std::iter::from_fn(move || {
        let id = &tasks.peek().copied()?.subtopology;
        let next = || Some(tasks.next_if(|it| it.subtopology == *id)?.partition);
        Some((id, std::iter::from_fn(next).collect()))
    })
}
