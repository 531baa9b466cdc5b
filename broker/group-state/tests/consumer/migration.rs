//! Conversions between classic groups and consumer groups.

use bytes::Bytes;
use group_state::request::{ConsumerHeartbeat, Join, LEAVE_EPOCH};
use group_state::{GroupError, Name, Reply, Request, WriteError};

use super::harness::Harness;
use super::requests::*;

const REJOIN: Reply = Reply::Heartbeat(Err(GroupError::RebalanceInProgress));

/// Sends JoinGroup and SyncGroup for a classic member. If the member is the leader, it assigns
/// `own` to itself. Returns its member id, generation and partitions.
pub(crate) fn join_and_sync(it: &mut Harness, join: Join, own: Bytes) -> (Name, i32, Vec<i32>) {
    let Reply::Join(reply) = it.send_and_replicate(Request::Join(join)) else {
        panic!("wrong reply")
    };
    let (id, generation) = (reply.member_id, reply.result.unwrap().generation_id);
    let Reply::Sync(synced) = it.send_and_replicate(sync(&id, generation, vec![(id.clone(), own)]))
    else {
        panic!("wrong reply")
    };
    (id, generation, assigned_partitions(synced.unwrap().assignment))
}

pub(crate) fn full_assignment() -> Bytes {
    assignment(vec![0, 1, 2, 3], None)
}

#[test]
fn a_cooperative_member_keeps_running_through_an_upgrade_and_a_downgrade() {
    let mut it = Harness::new();
    let (id, ..) = join_and_sync(&mut it, join("", &[]), full_assignment());
    it.commit(commit(&id, 1, 0, 7)).unwrap();
    let writes = it.log.len();
    assert_eq!(it.heartbeat(full_heartbeat("new", 0, &[])), Ok((2, vec![])));
    assert_eq!(it.log.len(), writes + 1, "an upgrade is one batch");

    assert_eq!(it.send_and_replicate(classic_heartbeat(&id, 1)), REJOIN);
    assert_eq!(
        join_and_sync(&mut it, join(&id, &[0, 1, 2, 3]), full_assignment()),
        (id.clone(), 1, vec![0, 1])
    );
    assert_eq!(it.heartbeat(full_heartbeat("new", 2, &[])), Ok((2, vec![])));
    assert_eq!(
        join_and_sync(&mut it, join(&id, &[0, 1]), full_assignment()),
        (id.clone(), 2, vec![0, 1])
    );
    assert_eq!(it.heartbeat(full_heartbeat("new", 2, &[])), Ok((2, vec![2, 3])));

    let writes = it.log.len();
    it.heartbeat(full_heartbeat("new", LEAVE_EPOCH, &[])).unwrap();
    assert_eq!(it.log.len(), writes + 1, "a downgrade is one batch");
    it.compact(usize::MAX);
    it.fail_over();
    assert_eq!(
        it.send_and_replicate(classic_heartbeat(&id, 2)),
        REJOIN,
        "the released partitions need an owner"
    );
    assert_eq!(join_and_sync(&mut it, join(&id, &[0, 1]), full_assignment()).1, 3);
    assert_eq!(
        (it.group_types_and_states(), it.fetch_committed_offset(true)),
        (vec![("classic", "Stable")], Some(7))
    );
}

#[test]
fn an_upgrade_respects_partitions_that_are_being_revoked() {
    let mut it = Harness::new();
    let (id, ..) = join_and_sync(&mut it, join("", &[]), full_assignment());
    join_and_sync(&mut it, join(&id, &[0, 1, 2, 3]), assignment(vec![0, 1], None));
    assert_eq!(it.heartbeat(full_heartbeat("new", 0, &[])), Ok((3, vec![])));
}

#[test]
fn a_static_member_changes_its_protocol_in_place() {
    let mut it = Harness::new();
    let classic = || Join { group_instance_id: Some("i".into()), ..join("", &[]) };
    join_and_sync(&mut it, classic(), full_assignment());
    let upgraded =
        ConsumerHeartbeat { instance_id: Some("i".into()), ..full_heartbeat("new", 0, &[]) };
    assert_eq!(it.heartbeat(upgraded), Ok((1, vec![0, 1, 2, 3])));
    it.send_and_replicate(Request::Join(classic()));
    assert_eq!(it.group_types_and_states(), [("classic", "PreparingRebalance")]);
}

#[test]
fn user_data_of_a_built_in_assignor_does_not_block_an_upgrade() {
    let mut it = Harness::new();
    let mut sticky = join("", &[]);
    sticky.protocols[0].name = "cooperative-sticky".into();
    join_and_sync(&mut it, sticky, assignment(vec![0, 1, 2, 3], Some(Bytes::from("echo"))));
    assert_eq!(it.heartbeat(full_heartbeat("new", 0, &[])), Ok((2, vec![])));
}

#[test]
fn a_rejected_or_failed_upgrade_leaves_the_classic_group_running() {
    let with_user_data = assignment(vec![0], Some(Bytes::from("tasks")));
    for (allowed, own) in [(false, full_assignment()), (true, with_user_data)] {
        let mut it = Harness::with_config(|config| config.consumer.allows_upgrade = allowed);
        let mut custom = join("", &[]);
        custom.protocols[0].name = "stream".into();
        let (id, ..) = join_and_sync(&mut it, custom, own);
        assert!(matches!(
            it.heartbeat(full_heartbeat("new", 0, &[])),
            Err(GroupError::CannotUpgrade(_))
        ));
        assert_eq!(it.send_and_replicate(classic_heartbeat(&id, 1)), Reply::Heartbeat(Ok(())));
    }
    let mut it = Harness::new();
    join_and_sync(&mut it, join("", &[]), full_assignment());
    it.send(Request::ConsumerHeartbeat(full_heartbeat("new", 0, &[])));
    it.finish_write(Err(WriteError::TooLarge));
    assert_eq!(it.group_types_and_states(), [("classic", "Stable")]);
    it.advance_clock(45_000);
    assert_eq!(it.group_types_and_states(), [("classic", "Empty")]);
}

#[test]
fn without_online_migration_only_an_empty_group_changes_its_type() {
    let mut it = Harness::with_config(|config| {
        config.consumer.allows_upgrade = false;
        config.consumer.allows_downgrade = false;
    });
    it.commit(commit("", -1, 0, 7)).unwrap();
    it.heartbeat(full_heartbeat("new", 0, &[])).unwrap();
    join_and_sync(&mut it, join("", &[]), full_assignment());
    it.heartbeat(full_heartbeat("new", LEAVE_EPOCH, &[])).unwrap();
    assert_eq!(it.group_types_and_states(), [("consumer", "Assigning")]);
    it.advance_clock(45_000);
    join_and_sync(&mut it, join("", &[]), full_assignment());
    assert_eq!(
        (it.group_types_and_states(), it.fetch_committed_offset(true)),
        (vec![("classic", "Stable")], Some(7))
    );
}
