//! Assigns the active tasks: balanced, with the fewest moves, and preferably to their state.
//!
//! Every member gets the same quota, and some get one more task. Tasks start at their previous
//! owners, and move only from a member with a surplus to one with free capacity.

use std::cmp::Reverse;

use super::loads::Loads;
use super::{LocalState, NumberedTask, StateHolder};

struct Actives<'a> {
    /// For each task, its member.
    owners: Vec<Option<usize>>,
    loads: &'a mut Loads,
    quota: usize,
    /// How many members must end with one task more than the quota.
    remainder: usize,
    /// How many members have more tasks than the quota now.
    above_quota: usize,
}

/// Returns each task's member, and adds the tasks to the empty `loads`.
pub(super) fn assign(
    tasks: &[NumberedTask<'_>],
    holders: &[StateHolder],
    loads: &mut Loads,
) -> Vec<usize> {
    let members = loads.member_count();
    let mut actives = Actives {
        owners: vec![None; tasks.len()],
        loads,
        quota: tasks.len() / members,
        remainder: tasks.len() % members,
        above_quota: 0,
    };
    for holder in holders.iter().filter(|it| it.state == LocalState::Active) {
        actives.set_owner(holder.task, Some(holder.member));
    }
    // Tasks without an owner choose first. They must move, whereas a member with a surplus can give
    // up any of its tasks.
    for holder in holders {
        if actives.owners[holder.task].is_none() {
            actives.move_to_state(holder);
        }
    }
    for holder in holders {
        if actives.owners[holder.task].is_some_and(|owner| actives.has_surplus(owner)) {
            actives.move_to_state(holder);
        }
    }
    actives.release_surplus(tasks);
    // The least loaded member changes with every task, which spreads each subtopology.
    (0..tasks.len()).map(|task| actives.owner_or_lightest(task)).collect()
}

impl Actives<'_> {
    fn has_surplus(&self, member: usize) -> bool {
        self.loads.of(member) > self.quota + usize::from(self.above_quota <= self.remainder)
    }

    fn has_capacity(&self, member: usize) -> bool {
        self.loads.of(member) < self.quota + usize::from(self.above_quota < self.remainder)
    }

    fn set_owner(&mut self, task: usize, new: Option<usize>) {
        if let Some(old) = std::mem::replace(&mut self.owners[task], new) {
            self.loads.decrement(old);
            self.above_quota -= usize::from(self.loads.of(old) == self.quota);
        }
        if let Some(new) = new {
            self.above_quota += usize::from(self.loads.of(new) == self.quota);
            self.loads.increment(new);
        }
    }

    /// Moves a task to the holder's process, if that has capacity. The holder itself is preferred,
    /// because it can promote a standby without closing its stores.
    fn move_to_state(&mut self, holder: &StateHolder) {
        let members = [holder.member, self.loads.lightest_sibling(holder.member)];
        if let Some(member) = members.into_iter().find(|it| self.has_capacity(*it)) {
            self.set_owner(holder.task, Some(member));
        }
    }

    /// Takes each member's surplus from the subtopologies of which it has the most tasks. Among
    /// those, it prefers the ones that other members have released least, so that a new member
    /// receives a mix.
    fn release_surplus(&mut self, tasks: &[NumberedTask<'_>]) {
        let mut owned = vec![Vec::new(); self.loads.member_count()];
        for (task, owner) in self.owners.iter().enumerate() {
            if let Some(owner) = owner.filter(|it| self.has_surplus(*it)) {
                owned[owner].push(task);
            }
        }
        // Indexed by a subtopology's first task.
        let mut released = vec![0_usize; tasks.len()];
        for (member, owned) in owned.into_iter().enumerate() {
            let subtopologies = owned.chunk_by(|a, b| tasks[*a].first == tasks[*b].first);
            let mut ranked = Vec::from_iter(subtopologies.flat_map(|it| it.iter().enumerate()));
            ranked.sort_by_key(|(rank, task)| (*rank, Reverse(released[tasks[**task].first])));
            while self.has_surplus(member)
                && let Some((_, task)) = ranked.pop()
            {
                self.set_owner(*task, None);
                released[tasks[*task].first] += 1;
            }
        }
    }

    fn owner_or_lightest(&mut self, task: usize) -> usize {
        self.owners[task].unwrap_or_else(|| {
            let member = self.loads.lightest_per_process().next().expect("the group has a member");
            self.set_owner(task, Some(member));
            member
        })
    }
}
