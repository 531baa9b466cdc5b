//! Moves one member a step towards its target assignment.
//!
//! A task is active on one member at a time, and only one thread of a process can open its state.
//! So a member receives a task only after the members in its way have revoked it. A member that
//! keeps a task in another role never closes it, because that would lose in-memory state.

use std::collections::BTreeMap;

use mutants::Mutant;

use super::change::CurrentTasks;
use super::state::StreamsGroupData;
use crate::Name;
use crate::assignment::ReconciliationState;
use crate::stream_task::{TaskId, TaskReplica, TaskRole, Tasks};

/// The member's next assignment, or `None` if it stays. `reported` holds the tasks that the member
/// reports as owned; `None` means no change since its last report.
pub(super) fn next_assignment(
    state: &StreamsGroupData,
    id: &Name,
    reported: Option<&Tasks>,
) -> Option<CurrentTasks> {
    let (current, target) = (state.current_assignment(id), state.target_assignment(id));
    // A member that has not applied a change of role yet reports the task in its old role.
    let has_old_role = |owned: &Tasks, task: &TaskId| {
        role_in(owned, task).is_some_and(|it| !current.assigned.contains_key(&task.in_role(it)))
    };
    let may_own = |it: &TaskReplica| {
        reported.is_none_or(|owned| owned.contains(it) || has_old_role(owned, &it.task))
    };
    if current.is_reconciled(state.assignment_epoch()) || current.revoking.keys().any(may_own) {
        return None;
    }
    let is_taken = |it: &TaskReplica| {
        is_taken(state, id, it) && !mutants::active(Mutant::AssignTaskBeforeRevocation)
    };

    // A standby that changes its role is not revoked. It runs until the new role is free.
    let (converting, assigned): (BTreeMap<_, _>, _) =
        current.assigned.clone().into_iter().partition(|(it, _)| {
            it.role != TaskRole::Active
                && role_in(&target, &it.task).is_some_and(|to| to != it.role)
        });
    let remaining = CurrentTasks { assigned, revoking: current.revoking.clone(), ..*current };
    let mut next = remaining.next(state.assignment_epoch(), &target, may_own, is_taken);
    for (replica, epoch) in converting {
        if !TaskRole::ALL.iter().any(|it| next.assigned.contains_key(&replica.task.in_role(*it))) {
            next.assigned.insert(replica, epoch);
        }
    }
    if next.progress == ReconciliationState::Unrevoked {
        // An active task becomes a standby with the same response that revokes it.
        let demoted = next.revoking.keys().map(|it| it.task.in_role(TaskRole::Standby));
        next.assigned.extend(demoted.filter(|it| target.contains(it)).map(|it| (it, 0)));
    }
    next.assigned.iter_mut().filter(|it| it.0.role != TaskRole::Active).for_each(|it| *it.1 = 0);
    (next != *current).then_some(next)
}

/// Whether another member prevents member `id` from running the replica.
pub(super) fn is_taken(state: &StreamsGroupData, id: &Name, replica: &TaskReplica) -> bool {
    let process = |id: &Name| state.members.get(id).map(|it| &it.process_id);
    state.owners(&replica.task).filter(|(owner, _)| *owner != id).any(|(owner, role)| {
        role == TaskRole::Active && replica.role == TaskRole::Active
            || process(owner) == process(id)
    })
}

fn role_in(tasks: &Tasks, task: &TaskId) -> Option<TaskRole> {
    let first = tasks.range(task.in_role(TaskRole::Active)..).next()?;
    (first.task == *task).then_some(first.role)
}
