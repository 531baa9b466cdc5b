//! The members of share groups, and the groups' calls to the share coordinator.

use group_state::request::{ConsumerHeartbeat, DeleteShareOffsets, LEAVE_EPOCH, ResetShareOffsets};
use group_state::{
    CoordinatorShard, GroupError, GroupType, Reply, Request, StateCall, StateChange, Task,
    TaskResult,
};

use super::harness::Harness;
use super::requests::*;

fn harness() -> Harness {
    let mut it = Harness::with_config(|config| config.share.assignment_interval_ms.default = 0);
    it.cluster.features.insert("share.version".into(), 1);
    it
}

fn share_heartbeat(member_id: &str, member_epoch: i32) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        group_type: GroupType::Share,
        ..full_heartbeat(member_id, member_epoch, &[])
    }
}

/// Takes the only pending call to the share coordinator.
fn take_call(it: &mut Harness) -> StateCall {
    it.complete_all_writes();
    let Ok([Task::ShareState(call)]) = <[Task; 1]>::try_from(std::mem::take(&mut it.jobs)) else {
        panic!("expected one call")
    };
    call
}

fn finish_call(it: &mut Harness, call: StateCall, succeeds: bool) {
    let result = call.finish(if succeeds { Vec::new() } else { vec![TOPIC_ID] });
    it.step(|shard, context| shard.on_task_completed(TaskResult::ShareState(result), context));
    it.complete_all_writes();
}

fn changes(call: &StateCall) -> Vec<(i32, StateChange)> {
    call.changes.iter().map(|((_, index), change)| (*index, *change)).collect()
}

/// A group whose member `a` has all partitions. Returns its epoch.
fn stable_group() -> (Harness, i32) {
    let mut it = harness();
    let (epoch, _) = it.heartbeat(share_heartbeat("a", 0)).unwrap();
    let call = take_call(&mut it);
    finish_call(&mut it, call, true);
    let (epoch, partitions) = it.heartbeat(share_heartbeat("a", epoch)).unwrap();
    assert_eq!(partitions, [0, 1, 2, 3]);
    (it, epoch)
}

#[test]
fn a_partition_is_assigned_only_after_its_initialization_which_survives_a_failover() {
    let mut it = harness();
    let (epoch, partitions) = it.heartbeat(share_heartbeat("a", 0)).unwrap();
    assert!(partitions.is_empty());
    let first = take_call(&mut it);
    assert_eq!(changes(&first), [0, 1, 2, 3].map(|index| (index, StateChange::Create(-1))));
    it.fail_over();
    let second = take_call(&mut it);
    assert!(second.changes == first.changes && second.state_epoch >= first.state_epoch);
    finish_call(&mut it, second, false);
    let (epoch, partitions) = it.heartbeat(share_heartbeat("a", epoch)).unwrap();
    assert!(partitions.is_empty());
    it.advance_clock(500);
    let third = take_call(&mut it);
    finish_call(&mut it, third, true);
    assert_eq!(it.heartbeat(share_heartbeat("a", epoch)).unwrap().1, [0, 1, 2, 3]);
}

#[test]
fn members_get_partitions_without_a_revocation_and_keep_them_through_a_failover() {
    let (mut it, epoch) = stable_group();
    let (other_epoch, other) = it.heartbeat(share_heartbeat("b", 0)).unwrap();
    assert_eq!(other, [2, 3]);
    it.fail_over();
    assert!(it.jobs.is_empty(), "initialized partitions are left alone");
    assert_eq!(it.heartbeat(share_heartbeat("a", epoch)), Ok((other_epoch, vec![0, 1])));
    assert_eq!(it.group_types_and_states(), [("share", "Stable")]);
    assert_eq!(
        it.heartbeat(share_heartbeat("a", other_epoch + 1)),
        Err(GroupError::FencedMemberEpoch)
    );
}

#[test]
fn an_added_partition_starts_at_its_first_record() {
    let (mut it, epoch) = stable_group();
    it.cluster.topics[0].partitions = 5;
    it.step(CoordinatorShard::metadata_changed);
    it.heartbeat(share_heartbeat("a", epoch)).unwrap();
    assert_eq!(changes(&take_call(&mut it)), [(4, StateChange::Create(0))]);
}

#[test]
fn a_group_returns_when_share_groups_are_enabled_after_the_load() {
    let (mut it, _) = stable_group();
    it.cluster.features.insert("share.version".into(), 0);
    it.fail_over();
    assert_eq!(it.group_types_and_states(), []);
    it.cluster.features.insert("share.version".into(), 1);
    it.step(CoordinatorShard::metadata_changed);
    assert_eq!(it.group_types_and_states(), [("share", "Stable")]);
}

#[test]
fn a_group_has_one_type_and_never_expires() {
    let (mut it, _) = stable_group();
    assert_eq!(it.heartbeat(full_heartbeat("b", 0, &[])), Err(GroupError::NotAConsumerGroup));
    it.heartbeat(share_heartbeat("a", LEAVE_EPOCH)).unwrap();
    assert!(it.commit(commit("", -1, 0, 7)).is_err());
    it.advance_clock(365 * 86_400_000);
    it.complete_all_writes();
    assert_eq!(it.group_types_and_states(), [("share", "Empty")]);
}

#[test]
fn only_an_empty_group_is_reset_and_with_a_higher_state_epoch() {
    let (mut it, _) = stable_group();
    let reset = Request::ResetShareOffsets(ResetShareOffsets {
        group_id: GROUP.into(),
        start_offsets: [((TOPIC_ID, 1), 7)].into(),
        stored_state_epoch: 40,
    });
    let rejected = it.send_and_replicate(reset.clone());
    assert_eq!(rejected, Reply::ResetShareOffsets(Err(GroupError::NonEmptyGroup)));
    it.heartbeat(share_heartbeat("a", LEAVE_EPOCH)).unwrap();
    let token = it.send(reset);
    let call = take_call(&mut it);
    assert!(changes(&call) == [(1, StateChange::Reset(7))] && call.state_epoch > 40);
    assert!(!it.replies.contains_key(&token));
    finish_call(&mut it, call, true);
    assert_eq!(it.replies[&token], Reply::ResetShareOffsets(Ok(())));
}

#[test]
fn a_group_is_deleted_after_its_state_and_a_failover_resumes_that() {
    let (mut it, _) = stable_group();
    it.heartbeat(share_heartbeat("a", LEAVE_EPOCH)).unwrap();
    let delete = Request::DeleteGroups(vec![GROUP.into()]);
    let deleted = |result| Reply::DeleteGroups(vec![(GROUP.into(), result)]);
    assert_eq!(it.send_and_replicate(delete.clone()), deleted(Err(GroupError::HasShareState)));
    it.send(Request::DeleteShareOffsets(DeleteShareOffsets {
        group_id: GROUP.into(),
        topic_ids: None,
    }));
    take_call(&mut it);
    it.fail_over();
    let call = take_call(&mut it);
    assert_eq!(changes(&call), [0, 1, 2, 3].map(|index| (index, StateChange::Delete)));
    finish_call(&mut it, call, true);
    assert_eq!(it.send_and_replicate(delete), deleted(Ok(())));
    it.compact(usize::MAX);
    assert!(it.log.is_empty(), "every record has a tombstone");
}
