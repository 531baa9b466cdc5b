//! The sticky task assignor, which computes the target assignment of a streams group.
//!
//! Its goals, in order of priority:
//!
//! 1. Each task is active on one member. A stateful task has the configured number of standbys, as
//!    far as there are processes: no process holds a task twice.
//! 2. The members' numbers of active tasks differ by at most one (`active`).
//! 3. As few active tasks as possible move.
//! 4. No standby could move to a member that has two tasks fewer (`standby`).
//! 5. A task that moves goes to a process that has its state, because a restore from the changelog
//!    is slow. This choice is greedy.
//!
//! Like Kafka 4.4's assignor, it ignores racks and client tags, and assigns no warm-up tasks. Tasks,
//! members and processes are numbered, so that the work is done on vectors.

mod active;
mod loads;
mod standby;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::Name;
use crate::stream_task::{TaskId, TaskOffsets, TaskRole, Tasks};
use crate::topology::ConfiguredTopology;
use loads::Loads;

/// The input of the assignor. It is cheap to build, because it shares the large sets with the group.
#[derive(Clone, Debug, PartialEq)]
pub struct AssignmentSpec {
    pub topology: Arc<ConfiguredTopology>,
    pub members: Vec<MemberSpec>,
    /// `num.standby.replicas`, which the caller limits to `group.streams.max.standby.replicas`.
    pub standby_replicas: usize,
}

#[derive(Clone, Debug, Default, PartialEq)]
pub struct MemberSpec {
    pub id: Name,
    pub process_id: Name,
    /// The member's previous target assignment.
    pub target: Arc<Tasks>,
    /// The offsets that the member last reported. They give a restarted process its old tasks.
    pub offsets: Arc<TaskOffsets>,
}

/// A task, at the index that is its number. The tasks of a subtopology are consecutive.
struct NumberedTask<'a> {
    subtopology: &'a Name,
    /// The index of the subtopology's first task in the list of all tasks.
    first: usize,
    is_stateful: bool,
}

/// A member whose process has the state of a task.
struct StateHolder {
    task: usize,
    member: usize,
    state: LocalState,
}

/// How recent the state of a task is. Greater is better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum LocalState {
    /// The state is on disk, with this sum of offsets.
    Stored(i64),
    Standby,
    Active,
}

impl AssignmentSpec {
    /// The number of replicas plus reported offsets, as an estimate of the assignor's work.
    pub fn work_estimate(&self) -> usize {
        let replicas = self.topology.subtopologies.values().map(|it| {
            let standbys = if it.is_stateful { self.standby_replicas } else { 0 };
            it.tasks as usize * (1 + standbys.min(self.members.len()))
        });
        replicas.chain(self.members.iter().map(|it| 1 + it.offsets.len())).sum()
    }

    /// The new target assignment of every member.
    pub fn assign(&self) -> BTreeMap<Name, Tasks> {
        if self.members.is_empty() {
            return BTreeMap::new();
        }
        let (members, processes) = self.number_members();
        let tasks = self.number_tasks();
        let holders = self.state_holders(&members, &tasks);
        let mut loads = Loads::new(processes);
        let owners = active::assign(&tasks, &holders, &mut loads);
        let standbys = standby::assign(&tasks, &holders, &owners, self.standby_replicas, loads);

        let mut targets = vec![Vec::new(); members.len()];
        for (number, task) in tasks.iter().enumerate() {
            let id = TaskId::new(task.subtopology.clone(), (number - task.first) as i32);
            targets[owners[number]].push(id.in_role(TaskRole::Active));
            for member in &standbys[number] {
                targets[*member].push(id.in_role(TaskRole::Standby));
            }
        }
        let targets = targets.into_iter().map(Tasks::from_iter);
        members.iter().map(|it| it.id.clone()).zip(targets).collect()
    }

    /// The members in the order of their numbers, and the number of each one's process. The first
    /// threads of all processes come first, so that ties spread tasks over the processes.
    fn number_members(&self) -> (Vec<&MemberSpec>, Vec<usize>) {
        let mut processes: BTreeMap<&Name, Vec<&MemberSpec>> = BTreeMap::new();
        for member in &self.members {
            processes.entry(&member.process_id).or_default().push(member);
        }
        let mut members = Vec::with_capacity(self.members.len());
        for (process, threads) in processes.into_values().enumerate() {
            members
                .extend(threads.into_iter().enumerate().map(|(thread, it)| (thread, process, it)));
        }
        members.sort_unstable_by_key(|(thread, process, _)| (*thread, *process));
        members.into_iter().map(|(_, process, member)| (member, process)).unzip()
    }

    fn number_tasks(&self) -> Vec<NumberedTask<'_>> {
        let mut tasks = Vec::new();
        for (subtopology, it) in &self.topology.subtopologies {
            let (first, is_stateful) = (tasks.len(), it.is_stateful);
            tasks.extend((0..it.tasks).map(|_| NumberedTask { subtopology, first, is_stateful }));
        }
        tasks
    }

    /// Lists the holders of all tasks, best first. Tasks that do not exist are left out.
    fn state_holders(
        &self,
        members: &[&MemberSpec],
        tasks: &[NumberedTask<'_>],
    ) -> Vec<StateHolder> {
        let subtopologies: BTreeMap<&Name, &[NumberedTask<'_>]> =
            tasks.chunk_by(|a, b| a.first == b.first).map(|it| (it[0].subtopology, it)).collect();
        let number = |id: &TaskId| {
            let partition = usize::try_from(id.partition).ok()?;
            Some(subtopologies.get(&id.subtopology)?.get(partition)?.first + partition)
        };
        let mut holders = Vec::new();
        for (member, spec) in members.iter().enumerate() {
            let running = spec.target.iter().map(|it| match it.role {
                TaskRole::Active => (&it.task, LocalState::Active),
                TaskRole::Standby | TaskRole::Warmup => (&it.task, LocalState::Standby),
            });
            let stored = spec.offsets.iter().map(|(id, sum)| (id, LocalState::Stored(*sum)));
            let held = running.chain(stored);
            holders.extend(
                held.filter_map(|(id, state)| {
                    Some(StateHolder { task: number(id)?, member, state })
                }),
            );
        }
        // Compare the holders of one task first. The offsets of different tasks are unrelated, so
        // across tasks the order is by rank: every task's best holder precedes any second best.
        holders.sort_unstable_by_key(|it| (it.task, Reverse(it.state), it.member));
        let ranks =
            Vec::from_iter(holders.chunk_by(|a, b| a.task == b.task).flat_map(|it| 0..it.len()));
        let mut ranked = Vec::from_iter(ranks.into_iter().zip(holders));
        ranked.sort_unstable_by_key(|(rank, it)| (*rank, it.task));
        ranked.into_iter().map(|(_, holder)| holder).collect()
    }
}
