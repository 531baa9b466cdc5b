//! Groups whose members all use the consumer protocol.

use std::sync::Arc;

use group_state::request::{
    CommitOffsets, ConsumerHeartbeat, DeleteOffsets, FetchOffsets, LEAVE_EPOCH, STATIC_LEAVE_EPOCH,
};
use group_state::{
    Config, Coordinator, CoordinatorShard, GroupConfigError, GroupError, Reply, Request, WriteError,
};
use kafka::ErrorCode;

use super::harness::Harness;
use super::requests::*;

const ALL: [i32; 4] = [0, 1, 2, 3];

/// Builds a group in which member `a` has been told to revoke two partitions for member `b`.
fn group_with_pending_revocation() -> Harness {
    let mut it = Harness::new();
    assert_eq!(it.heartbeat(full_heartbeat("a", 0, &[])), Ok((2, ALL.into())));
    assert_eq!(it.heartbeat(full_heartbeat("b", 0, &[])), Ok((3, vec![])));
    assert_eq!(it.heartbeat(full_heartbeat("a", 2, &ALL)), Ok((2, vec![0, 1])));
    it
}

#[test]
fn a_partition_moves_only_after_its_revocation() {
    let mut it = group_with_pending_revocation();
    it.fail_over();
    assert_eq!(it.heartbeat(full_heartbeat("b", 3, &[])), Ok((3, vec![])));
    assert_eq!(it.group_types_and_states(), [("consumer", "Reconciling")]);
    assert_eq!(it.describe().unwrap().members[0].assignment.topic_partitions[0].partitions, ALL);
    assert_eq!(it.heartbeat(full_heartbeat("a", 2, &[0, 1])), Ok((3, vec![0, 1])));
    assert_eq!(it.heartbeat(full_heartbeat("b", 3, &[])), Ok((3, vec![2, 3])));
    assert_eq!(it.group_types_and_states(), [("consumer", "Stable")]);

    let writes = it.log.len();
    let idle = ConsumerHeartbeat { topics: None, owned: None, ..full_heartbeat("a", 3, &[]) };
    assert_eq!(it.heartbeat_status(idle).unwrap().assignment, None);
    assert_eq!(it.log.len(), writes, "a stable group writes nothing");
}

#[test]
fn only_the_current_and_the_previous_epoch_are_accepted() {
    let mut it = group_with_pending_revocation();
    for _retry in 0..2 {
        assert_eq!(it.heartbeat(full_heartbeat("a", 2, &[0, 1])), Ok((3, vec![0, 1])));
    }
    for fenced in
        [full_heartbeat("a", 2, &ALL), full_heartbeat("a", 1, &[]), full_heartbeat("a", 4, &[])]
    {
        assert_eq!(it.heartbeat(fenced), Err(GroupError::FencedMemberEpoch));
    }
}

#[test]
fn a_member_that_does_not_revoke_is_removed() {
    let mut it = group_with_pending_revocation();
    it.advance_clock(i64::from(REBALANCE_TIMEOUT_MS) - 1);
    assert!(it.heartbeat(full_heartbeat("a", 2, &ALL)).is_ok());
    it.advance_clock(1);
    assert_eq!(it.heartbeat(full_heartbeat("a", 2, &ALL)), Err(GroupError::UnknownMemberId));
    assert_eq!(it.commit(commit("a", 2, 0, 7)), Err(GroupError::UnknownMemberId));
    assert_eq!(it.heartbeat(full_heartbeat("b", 3, &[])), Ok((4, ALL.into())));
}

#[test]
fn an_older_epoch_commits_only_partitions_owned_since_then() {
    let mut it = group_with_pending_revocation();
    assert_eq!(it.commit(commit("a", 2, 3, 7)), Ok(()));
    it.heartbeat(full_heartbeat("a", 2, &[0, 1])).unwrap();
    it.heartbeat(full_heartbeat("b", LEAVE_EPOCH, &[])).unwrap();
    assert_eq!(it.heartbeat(full_heartbeat("a", 3, &[0, 1])), Ok((4, ALL.into())));
    it.fail_over();
    assert_eq!(it.commit(commit("a", 2, 0, 7)), Ok(()));
    assert_eq!(it.commit(commit("a", 2, 3, 7)), Err(GroupError::StaleMemberEpoch));
    assert_eq!(it.commit(commit("a", 5, 0, 7)), Err(GroupError::StaleMemberEpoch));
    assert_eq!(it.commit(commit("", -1, 0, 7)), Err(GroupError::UnknownMemberId));
    assert_eq!(
        it.commit(CommitOffsets { api_version: 8, ..commit("a", 4, 0, 7) }),
        Err(GroupError::UnsupportedVersion)
    );
    let stale = Request::FetchOffsets(FetchOffsets { member: Some(("a".into(), 3)), ..fetch() });
    assert_eq!(
        it.send_and_replicate(stale),
        Reply::FetchOffsets(Err(GroupError::StaleMemberEpoch))
    );
}

#[test]
fn every_record_key_is_described_with_its_group_id() {
    let mut it = group_with_pending_revocation();
    it.commit(commit("a", 2, 0, 7)).unwrap();
    let mut classic = Harness::new();
    classic.send_and_replicate(Request::Join(join("", &[])));
    for record in it.log.iter().chain(&classic.log).flat_map(|write| &write.records) {
        assert_eq!(Coordinator::describe_key(&record.key).as_deref(), Some("group \"g\""));
    }
}

#[test]
fn a_static_member_restarts_without_a_new_epoch() {
    let mut it = Harness::with_config(|config| config.consumer.max_size = 1);
    let fixed = |id, epoch| ConsumerHeartbeat {
        instance_id: Some("i".into()),
        ..full_heartbeat(id, epoch, &[])
    };
    for _retry in 0..2 {
        assert_eq!(it.heartbeat(fixed("old", 0)), Ok((2, ALL.into())));
    }
    assert_eq!(it.heartbeat(fixed("new", 0)), Err(GroupError::UnreleasedInstanceId));
    it.heartbeat(fixed("old", STATIC_LEAVE_EPOCH)).unwrap();
    assert_eq!(it.heartbeat(full_heartbeat("other", 0, &[])), Err(GroupError::GroupMaxSizeReached));
    assert_eq!(it.heartbeat(fixed("new", 0)), Ok((2, ALL.into())));
    assert_eq!(it.heartbeat(fixed("old", 2)), Err(GroupError::FencedInstanceId));
}

#[test]
fn topic_changes_are_found_with_and_without_a_notification() {
    let mut it = Harness::new();
    it.heartbeat(full_heartbeat("a", 0, &[])).unwrap();
    it.cluster.topics[0].partitions = 5;
    it.fail_over();
    assert_eq!(it.heartbeat(full_heartbeat("a", 2, &ALL)), Ok((3, vec![0, 1, 2, 3, 4])));
    it.cluster.topics.clear();
    it.step(CoordinatorShard::topics_deleted);
    assert_eq!(it.heartbeat(full_heartbeat("a", 3, &ALL)), Ok((3, vec![])));
}

#[test]
fn a_pattern_is_resolved_in_the_background_and_follows_permissions() {
    let mut it = Harness::with_config(|config| config.consumer.patterns_max = 1);
    let matching = |epoch, topics| ConsumerHeartbeat {
        topics: None,
        pattern: Some("ord.*".into()),
        search: topic_search_over(topics),
        ..full_heartbeat("a", epoch, &[])
    };
    assert_eq!(it.heartbeat(matching(0, &[TOPIC])), Ok((1, vec![])));
    it.run_jobs();
    assert_eq!(it.heartbeat(matching(1, &[TOPIC])), Ok((2, ALL.into())));
    assert!(it.jobs.is_empty());
    let second = ConsumerHeartbeat { pattern: Some("x".into()), ..full_heartbeat("b", 0, &[]) };
    assert!(matches!(it.heartbeat(second), Err(GroupError::InvalidRequest(_))));

    it.step(CoordinatorShard::metadata_changed);
    it.advance_clock(1_000);
    it.heartbeat(matching(2, &[])).unwrap();
    it.run_jobs();
    assert_eq!(it.heartbeat(matching(2, &[])), Ok((3, vec![])));
}

#[test]
fn a_large_assignment_is_computed_in_the_background() {
    let mut it = Harness::new();
    it.cluster.topics[0].partitions = 5_000;
    assert_eq!(it.heartbeat(full_heartbeat("a", 0, &[])), Ok((1, vec![])));
    assert_eq!(it.group_types_and_states(), [("consumer", "Assigning")]);
    it.run_jobs();
    assert_eq!(it.heartbeat(full_heartbeat("a", 1, &[])), Ok((2, (0..5_000).collect())));
}

#[test]
fn a_failed_write_undoes_the_operations_that_depend_on_it() {
    let mut it = group_with_pending_revocation();
    let before = it.describe();
    let tokens = [full_heartbeat("a", 2, &[0, 1]), full_heartbeat("b", 3, &[])]
        .map(|beat| it.send(Request::ConsumerHeartbeat(beat)));
    assert!(it.replies.is_empty());
    it.finish_write(Err(WriteError::NotEnoughReplicas));
    for token in tokens {
        assert_eq!(
            it.replies[&token],
            Reply::ConsumerHeartbeat(Err(GroupError::CoordinatorNotAvailable))
        );
    }
    assert_eq!(it.describe(), before);
}

#[test]
fn invalid_heartbeats_change_nothing() {
    let mut it = Harness::new();
    let join = || full_heartbeat("a", 0, &[]);
    let long = "x".repeat(40_000);
    for request in [
        full_heartbeat("", 0, &[]),
        full_heartbeat(&long, 0, &[]),
        full_heartbeat("a", 0, &[1]),
        full_heartbeat("a", -3, &[]),
        full_heartbeat("a", STATIC_LEAVE_EPOCH, &[]),
        ConsumerHeartbeat { group_id: "".into(), ..join() },
        ConsumerHeartbeat { topics: None, ..join() },
        ConsumerHeartbeat { topics: Some(Arc::new([long.into()].into())), ..join() },
        ConsumerHeartbeat { rebalance_timeout_ms: None, ..join() },
    ] {
        assert_eq!(it.heartbeat(request).map_err(ErrorCode::from), Err(ErrorCode::InvalidRequest));
    }
    assert_eq!(
        it.heartbeat(ConsumerHeartbeat { assignor: Some("sticky".into()), ..join() }),
        Err(GroupError::UnsupportedAssignor)
    );
    assert_eq!(it.heartbeat(full_heartbeat("a", 1, &[])), Err(GroupError::GroupIdNotFound));
    assert!(it.group_types_and_states().is_empty() && it.log.is_empty());
}

#[test]
fn a_group_overrides_timeouts_within_the_limits() {
    let mut it = Harness::new();
    for (key, value) in
        [("consumer.heartbeat.interval.ms", "99000"), ("consumer.session.timeout.ms", "50000")]
    {
        it.cluster.group_configs.insert((GROUP.into(), key.into()), value.into());
    }
    assert_eq!(
        it.heartbeat_status(full_heartbeat("a", 0, &[])).unwrap().heartbeat_interval_ms,
        15_000
    );
    it.advance_clock(49_999);
    assert_eq!(it.group_types_and_states(), [("consumer", "Stable")]);
    it.advance_clock(1);
    assert_eq!(it.group_types_and_states(), [("consumer", "Empty")]);

    let key = "consumer.session.timeout.ms";
    let short = |name: &str| (name == key).then_some("10");
    let limits = Config::kafka_defaults();
    assert_eq!(
        limits.validate_change(|_| None, short),
        Err(GroupConfigError::OutOfRange { group_type: "consumer", key, min: 45_000, max: 60_000 })
    );
    assert_eq!(limits.validate_change(short, short), Ok(()));
}

#[test]
fn offsets_and_records_are_removed_only_after_the_last_member() {
    let mut it = Harness::with_config(|config| {
        config.offsets_retention_ms = 10_000;
        config.offsets_retention_check_interval_ms = 1_000;
    });
    it.heartbeat(ConsumerHeartbeat { pattern: Some(".*".into()), ..full_heartbeat("a", 0, &[]) })
        .unwrap();
    it.run_jobs();
    it.commit(commit("a", 2, 0, 7)).unwrap();
    it.advance_clock(20_000);
    let delete = Request::DeleteGroups(vec![GROUP.into()]);
    assert_eq!(
        it.send_and_replicate(delete.clone()),
        delete.error_reply(GroupError::NonEmptyGroup)
    );
    it.send_and_replicate(Request::DeleteOffsets(DeleteOffsets {
        group_id: GROUP.into(),
        topics: single_partition(0),
    }));
    it.heartbeat(full_heartbeat("a", LEAVE_EPOCH, &[])).unwrap();
    it.send(delete);
    it.finish_write(Err(WriteError::NotEnoughReplicas));
    it.advance_clock(9_000);
    assert_eq!(
        (it.group_types_and_states(), it.fetch_committed_offset(true)),
        (vec![("consumer", "Empty")], Some(7))
    );
    it.advance_clock(1_000);
    assert_eq!(it.group_types_and_states(), []);
    it.compact(usize::MAX);
    assert_eq!(it.log, []);
}
