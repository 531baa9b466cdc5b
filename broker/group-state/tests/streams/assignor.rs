//! The guarantees of the sticky task assignor.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use group_state::Name;
use group_state::streams::{
    AssignmentSpec, ConfiguredSubtopology, ConfiguredTopology, MemberSpec, TaskId, TaskReplica,
    TaskRole, Tasks,
};
use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;
use proptest::sample::select;

use super::notation::tasks;

/// A group without previous targets. A subtopology is a number of tasks, and whether they have state.
fn spec(subtopologies: &[(i32, bool)], processes: &[usize], standbys: usize) -> AssignmentSpec {
    let subtopologies = subtopologies.iter().enumerate().map(|(id, &(tasks, is_stateful))| {
        (id.to_string().into(), ConfiguredSubtopology { tasks, is_stateful, ..Default::default() })
    });
    let topology =
        ConfiguredTopology { subtopologies: subtopologies.collect(), ..Default::default() };
    let members = processes.iter().enumerate().map(|(id, process)| member(id, *process));
    AssignmentSpec {
        topology: topology.into(),
        members: members.collect(),
        standby_replicas: standbys,
    }
}

fn member(id: usize, process: usize) -> MemberSpec {
    let (id, process_id) = (format!("m{id}").into(), format!("p{process}").into());
    MemberSpec { id, process_id, ..MemberSpec::default() }
}

/// Runs the assignor, and makes the result the members' previous targets.
fn reassign(spec: &mut AssignmentSpec) {
    let mut targets = spec.assign();
    for member in &mut spec.members {
        member.target = targets.remove(&member.id).unwrap().into();
    }
    assert!(targets.is_empty());
}

fn in_role(target: &Tasks, role: TaskRole) -> BTreeSet<&TaskId> {
    target.iter().filter(|it| it.role == role).map(|it| &it.task).collect()
}

fn actives(member: &MemberSpec) -> BTreeSet<&TaskId> {
    in_role(&member.target, TaskRole::Active)
}

/// Checks the goals that do not depend on the previous targets.
fn assert_complete_and_balanced(spec: &AssignmentSpec) {
    let processes = BTreeSet::from_iter(spec.members.iter().map(|it| &it.process_id));
    let standbys = spec.standby_replicas.min(processes.len() - 1);
    let mut expected = BTreeMap::new();
    for (id, subtopology) in &spec.topology.subtopologies {
        for task in (0..subtopology.tasks).map(|it| TaskId::new(id.clone(), it)) {
            expected.insert(task.in_role(TaskRole::Active), 1);
            if subtopology.is_stateful && standbys > 0 {
                expected.insert(task.in_role(TaskRole::Standby), standbys);
            }
        }
    }
    let mut found: BTreeMap<TaskReplica, usize> = BTreeMap::new();
    let mut held: BTreeSet<(&Name, &TaskId)> = BTreeSet::new();
    for member in &spec.members {
        for replica in member.target.iter() {
            *found.entry(replica.clone()).or_default() += 1;
            assert!(held.insert((&member.process_id, &replica.task)), "{replica:?} is held twice");
        }
    }
    assert_eq!(found, expected);

    let counts = BTreeSet::from_iter(spec.members.iter().map(|it| actives(it).len()));
    assert!(counts.last().unwrap() - counts.first().unwrap() <= 1, "{counts:?}");
    for from in &spec.members {
        for to in spec.members.iter().filter(|it| it.target.len() + 1 < from.target.len()) {
            let can_move = |task: &TaskId| {
                to.process_id == from.process_id || !held.contains(&(&to.process_id, task))
            };
            let movable =
                in_role(&from.target, TaskRole::Standby).into_iter().find(|it| can_move(it));
            assert_eq!(movable, None, "{} is overloaded compared with {}", from.id, to.id);
        }
    }
}

fn fresh_groups() -> impl Strategy<Value = AssignmentSpec> {
    (vec((1..12, any::<bool>()), 0..4), vec(0..5_usize, 1..9), 0..3_usize)
        .prop_map(|(subtopologies, processes, standbys)| spec(&subtopologies, &processes, standbys))
}

/// Groups with arbitrary previous targets and offsets, including duplicate and unknown tasks.
fn groups() -> impl Strategy<Value = AssignmentSpec> {
    let task = || ("[0-3]", -1..12).prop_map(|(id, partition)| TaskId::new(id, partition));
    let replica = (task(), select(&TaskRole::ALL[..])).prop_map(|(it, role)| it.in_role(role));
    let history = (btree_set(replica, 0..25), btree_map(task(), -3..9_i64, 0..8));
    (fresh_groups(), vec(history, 0..6)).prop_map(|(mut spec, histories)| {
        for (member, (target, offsets)) in spec.members.iter_mut().zip(histories) {
            (member.target, member.offsets) = (target.into(), offsets.into());
        }
        spec
    })
}

proptest! {
    #[test]
    fn any_history_gives_a_complete_balanced_and_stable_assignment(mut spec in groups()) {
        reassign(&mut spec);
        assert_complete_and_balanced(&spec);
        let first = spec.clone();
        reassign(&mut spec);
        prop_assert_eq!(spec, first);
    }

    #[test]
    fn the_fewest_active_tasks_move(
        mut spec in groups(),
        leaving in 0..4_usize,
        joining in vec(0..7_usize, 0..5),
    ) {
        reassign(&mut spec);
        let total: usize = spec.members.iter().map(|it| actives(it).len()).sum();
        spec.members.drain(..leaving.min(spec.members.len() - 1));
        spec.members.extend(joining.iter().zip(100..).map(|(process, id)| member(id, *process)));
        let before = spec.members.clone();
        reassign(&mut spec);
        assert_complete_and_balanced(&spec);

        let (quota, remainder) = (total / before.len(), total % before.len());
        let counts = before.iter().map(|it| actives(it).len());
        let above_quota = counts.clone().filter(|it| *it > quota).count();
        let best = counts.map(|it| it.min(quota)).sum::<usize>() + above_quota.min(remainder);
        let kept = before.iter().zip(&spec.members).map(|(a, b)| (&actives(a) & &actives(b)).len());
        prop_assert_eq!(kept.sum::<usize>(), best);
    }

    #[test]
    fn restarted_processes_get_their_old_active_tasks(mut spec in groups()) {
        reassign(&mut spec);
        let by_process = |spec: &AssignmentSpec| -> BTreeMap<TaskId, Name> {
            let owners = spec.members.iter().flat_map(|member| {
                actives(member).into_iter().map(|task| (task.clone(), member.process_id.clone()))
            });
            owners.collect()
        };
        let before = by_process(&spec);
        for member in &mut spec.members {
            // A standby lags a little, but less than the offsets of different tasks differ.
            let sum = |it: &TaskReplica| i64::from(it.task.partition) * 100 - it.role as i64;
            let offsets = member.target.iter().map(|it| (it.task.clone(), sum(it)));
            (member.offsets, member.target) = (Arc::new(offsets.collect()), Arc::default());
        }
        spec.members.reverse();
        reassign(&mut spec);
        prop_assert_eq!(by_process(&spec), before);
    }

    #[test]
    fn a_new_group_spreads_each_subtopology(mut spec in fresh_groups()) {
        reassign(&mut spec);
        for (id, subtopology) in &spec.topology.subtopologies {
            for member in &spec.members {
                let count = actives(member).iter().filter(|it| it.subtopology == *id).count();
                prop_assert!(count <= (subtopology.tasks as usize).div_ceil(spec.members.len()));
            }
        }
    }
}

#[test]
fn a_group_without_members_has_no_targets() {
    assert_eq!(spec(&[(4, true)], &[], 1).assign(), BTreeMap::new());
}

#[test]
fn few_tasks_are_spread_over_the_processes() {
    let mut spec = spec(&[(2, false)], &[0, 0, 1, 1], 0);
    reassign(&mut spec);
    assert_eq!(Vec::from_iter(spec.members.iter().map(|it| it.target.len())), [1, 0, 1, 0]);
}

#[test]
fn the_standbys_of_a_failed_member_take_over() {
    let mut spec = spec(&[(20, true)], &[0, 1, 2, 3, 4], 1);
    reassign(&mut spec);
    for failed in 0..5 {
        let mut spec = spec.clone();
        spec.members.remove(failed);
        let before = spec.members.clone();
        reassign(&mut spec);
        for (old, new) in before.iter().zip(&spec.members) {
            let held = old.target.iter().map(|it| &it.task).collect();
            assert!(actives(new).is_subset(&held), "{old:?} became {new:?}");
        }
    }
}

#[test]
fn a_returning_process_takes_the_tasks_whose_state_it_has() {
    let mut spec = spec(&[(6, true)], &[0, 1, 2], 1);
    spec.members[0].target = tasks("0_0 0_1 0_2 s0_3 s0_4 s0_5").into();
    spec.members[1].target = tasks("0_3 0_4 0_5 s0_0 s0_1 s0_2").into();
    spec.members[2].offsets = Arc::new([0, 1, 3, 4].map(|it| (TaskId::new("0", it), 50)).into());
    reassign(&mut spec);
    assert_eq!(*spec.members[2].target, tasks("0_0 s0_1 0_3 s0_4"));
}

#[test]
fn a_new_thread_takes_tasks_from_its_own_process() {
    let mut spec = spec(&[(4, true)], &[0, 1, 1, 0], 0);
    spec.members[0].target = tasks("0_0 0_1").into();
    spec.members[1].target = tasks("0_2 0_3").into();
    reassign(&mut spec);
    assert!(spec.members[3].target.is_subset(&tasks("0_0 0_1")));
    assert!(spec.members[2].target.is_subset(&tasks("0_2 0_3")));
}

#[test]
fn a_large_group_moves_little_when_a_process_joins() {
    let processes = Vec::from_iter((0..196).map(|it| it / 4));
    let mut spec = spec(&[(200, true); 10], &processes, 2);
    reassign(&mut spec);
    spec.members.extend((196..200).map(|id| member(id, 49)));
    assert_eq!(spec.work_estimate(), 3 * 2_000 + 200);
    let before = spec.members.clone();
    reassign(&mut spec);
    assert_complete_and_balanced(&spec);

    let moved =
        before.iter().zip(&spec.members).map(|(a, b)| b.target.difference(&a.target).count());
    assert_eq!(moved.sum::<usize>(), 4 * 30, "only the new members receive tasks");
    for new in &spec.members[196..] {
        let subtopologies = BTreeSet::from_iter(actives(new).into_iter().map(|it| &it.subtopology));
        assert!(subtopologies.len() >= 8, "{new:?}");
    }
}
