//! Assigns the standby tasks, around the finished assignment of the active tasks.
//!
//! A member's load counts the tasks of both roles. Equal loads can be impossible: of two processes,
//! each holds every task, however many threads it has.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};

use super::loads::Loads;
use super::{LocalState, NumberedTask, StateHolder};

struct Standbys<'a> {
    /// For each task, the member on which it is active.
    owners: &'a [usize],
    /// For each task, the members that have a standby.
    members: Vec<Vec<usize>>,
    loads: Loads,
    /// The number of standbys of each stateful task.
    replicas: usize,
}

/// Returns the members that have a standby of each task.
pub(super) fn assign(
    tasks: &[NumberedTask<'_>],
    holders: &[StateHolder],
    owners: &[usize],
    replicas: usize,
    loads: Loads,
) -> Vec<Vec<usize>> {
    let replicas = replicas.min(loads.process_count() - 1);
    let mut stateful = Vec::from_iter((0..tasks.len()).filter(|it| tasks[*it].is_stateful));
    let fair_load = (tasks.len() + stateful.len() * replicas).div_ceil(loads.member_count());
    let mut standbys = Standbys { owners, members: vec![Vec::new(); tasks.len()], loads, replicas };

    let holders = holders.iter().filter(|it| tasks[it.task].is_stateful);
    for holder in holders.clone().filter(|it| it.state == LocalState::Standby) {
        if standbys.is_incomplete(holder.task) && standbys.is_eligible(holder.task, holder.member) {
            standbys.add(holder.task, holder.member);
        }
    }
    for holder in holders {
        standbys.move_to_state(holder, fair_load);
    }
    let with_state = standbys.members.clone();
    stateful.sort_by_key(|task| owners[*task]);
    for tasks_of_owner in stateful.chunk_by(|a, b| owners[*a] == owners[*b]) {
        standbys.spread(tasks_of_owner, fair_load);
    }
    // Every move lowers the sum of the squared loads, so this loop ends.
    while standbys.balance(|task, member| with_state[task].contains(&member)) > 0 {}
    standbys.members
}

impl Standbys<'_> {
    fn is_incomplete(&self, task: usize) -> bool {
        self.members[task].len() < self.replicas
    }

    /// Whether the member's process does not hold the task yet.
    fn is_eligible(&self, task: usize, member: usize) -> bool {
        let mut holders = self.members[task].iter().chain([&self.owners[task]]);
        !holders.any(|it| self.loads.share_process(*it, member))
    }

    fn lightest(&self, accepts: impl Fn(usize) -> bool) -> usize {
        let found = self.loads.lightest_per_process().find(|it| accepts(*it));
        found.expect("there are more processes than standbys of a task")
    }

    fn add(&mut self, task: usize, member: usize) {
        self.members[task].push(member);
        self.loads.increment(member);
    }

    /// Moves a standby if that improves the balance, and returns whether it did.
    fn move_if_lighter(&mut self, task: usize, from: usize, to: usize) -> bool {
        let is_lighter = self.loads.of(to) + 1 < self.loads.of(from);
        if is_lighter {
            self.members[task].retain(|it| *it != from);
            self.loads.decrement(from);
            self.add(task, to);
        }
        is_lighter
    }

    /// Gives the holder's process a standby that is missing or is on an overloaded member, unless
    /// that would overload the process.
    fn move_to_state(&mut self, holder: &StateHolder, fair_load: usize) {
        let task = holder.task;
        let members = [holder.member, self.loads.lightest_sibling(holder.member)];
        let Some(to) = members.into_iter().find(|it| self.loads.of(*it) < fair_load) else {
            return;
        };
        if !self.is_eligible(task, to) {
            return;
        }
        let heaviest = self.members[task].iter().copied().max_by_key(|it| self.loads.of(*it));
        if self.is_incomplete(task) {
            self.add(task, to);
        } else if let Some(from) = heaviest.filter(|it| self.loads.of(*it) >= fair_load) {
            self.move_if_lighter(task, from, to);
        }
    }

    /// Adds the missing standbys of one owner's tasks. They go to different members if possible,
    /// because each member can take over only a few tasks if the owner fails.
    fn spread(&mut self, tasks: &[usize], fair_load: usize) {
        let mut used = BTreeSet::from_iter(tasks.iter().flat_map(|it| &self.members[*it]).copied());
        for &task in tasks {
            while self.is_incomplete(task) {
                let unused = (self.loads.lightest_per_process())
                    .take_while(|it| self.loads.of(*it) < fair_load)
                    .find(|it| !used.contains(it) && self.is_eligible(task, *it));
                let member = unused.unwrap_or_else(|| {
                    used.clear();
                    self.lightest(|it| self.is_eligible(task, it))
                });
                used.insert(member);
                self.add(task, member);
            }
        }
    }

    /// Offers each standby once to the lightest member that may take it, always from the heaviest
    /// member. Returns the number of moves. Standbys without state are offered first, because moving
    /// them costs nothing.
    fn balance(&mut self, has_state: impl Fn(usize, usize) -> bool) -> usize {
        let mut offers = vec![Vec::new(); self.loads.member_count()];
        for (task, members) in self.members.iter().enumerate() {
            members.iter().for_each(|member| offers[*member].push(task));
        }
        for (member, tasks) in offers.iter_mut().enumerate() {
            tasks.sort_by_cached_key(|task| Reverse(has_state(*task, member)));
        }
        let mut heaviest =
            BinaryHeap::from_iter((0..offers.len()).map(|it| (self.loads.of(it), it)));
        let mut moves = 0;
        while let Some((_, from)) = heaviest.pop() {
            let Some(task) = offers[from].pop() else { continue };
            let to = self
                .lightest(|it| self.loads.share_process(it, from) || self.is_eligible(task, it));
            moves += usize::from(self.move_if_lighter(task, from, to));
            heaviest.push((self.loads.of(from), from));
        }
        moves
    }
}
