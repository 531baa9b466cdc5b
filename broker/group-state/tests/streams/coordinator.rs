//! Streams groups in the group coordinator: writes, timers, jobs, other group types, and loading.

use coordinator_state::Topic;
use group_state::request::{CommitOffsets, LEAVE_EPOCH};
use group_state::streams::{Status, StreamsError, StreamsHeartbeat, StreamsHeartbeatReply, Tasks};
use group_state::{Config, CoordinatorShard, GroupError, Reply, Request, WriteError};
use kafka::messages::streams_group_describe::DescribedGroup;
use uuid::Uuid;

use super::notation::{tasks, topology};
use super::requests::{commit, heartbeat, in_transaction, join};
use crate::consumer::harness::Harness;
use crate::consumer::requests::{self as others, GROUP, TOPIC};

const SESSION_MS: i64 = 45_000;

fn coordinator(configure: impl FnOnce(&mut Config)) -> Harness {
    let mut it = Harness::with_config(|config| {
        config.streams.assignment_interval_ms.default = 0;
        config.streams_initial_delay_ms.default = 0;
        configure(config);
    });
    it.set_streams_version(1);
    it
}

fn joining(id: &str) -> StreamsHeartbeat {
    join(id, id, topology("0 in:orders"))
}

fn owning(id: &str, epoch: i32, owned: Tasks) -> StreamsHeartbeat {
    StreamsHeartbeat { owned: Some(owned), ..heartbeat(id, epoch) }
}

fn request(heartbeat: StreamsHeartbeat) -> Request {
    Request::StreamsHeartbeat(GROUP.into(), heartbeat.into())
}

fn commit_of(id: &str, epoch: i32, partition: i32) -> CommitOffsets {
    CommitOffsets { group_id: GROUP.into(), ..commit(id, epoch, TOPIC, partition) }
}

impl Harness {
    fn set_streams_version(&mut self, level: i16) {
        self.cluster.features.insert("streams.version".into(), level);
        self.step(CoordinatorShard::metadata_changed);
        self.complete_all_writes();
    }

    fn thread(
        &mut self,
        heartbeat: StreamsHeartbeat,
    ) -> Result<StreamsHeartbeatReply, StreamsError> {
        let Reply::StreamsHeartbeat(reply) = self.send_and_replicate(request(heartbeat)) else {
            panic!("wrong reply")
        };
        reply
    }

    fn describe_streams(&mut self) -> Result<Box<DescribedGroup>, GroupError> {
        let reply = self.send_and_replicate(Request::DescribeStreamsGroup(GROUP.into()));
        let Reply::DescribeStreamsGroup(described) = reply else { panic!("wrong reply") };
        described
    }

    fn join_classic(&mut self) -> Result<(), GroupError> {
        let mut join = others::join("", &[]);
        join.api_version = 3;
        let Reply::Join(reply) = self.send_and_replicate(Request::Join(join)) else {
            panic!("wrong reply")
        };
        reply.result.map(drop)
    }

    fn pass(&mut self, ms: i64) {
        self.advance_clock(ms);
        self.complete_all_writes();
    }

    fn delete_group(&mut self) -> Result<(), GroupError> {
        let reply = self.send_and_replicate(Request::DeleteGroups(vec![GROUP.into()]));
        let Reply::DeleteGroups(results) = reply else { panic!("wrong reply") };
        results[0].1
    }
}

#[test]
fn a_group_is_the_same_after_a_failover_and_a_compaction() {
    let mut it = coordinator(|_| {});
    let first = it.thread(joining("a")).unwrap();
    assert_eq!((first.assignment.as_ref().unwrap().len(), first.heartbeat_interval_ms), (4, 5_000));
    let second = it.thread(joining("b")).unwrap();
    assert_eq!((second.assignment, second.heartbeat_interval_ms), (Some(Tasks::new()), 500));
    it.thread(heartbeat("a", first.member_epoch)).unwrap();
    let before = it.describe_streams().unwrap();
    assert_eq!(before.group_state, "Reconciling");
    it.compact(usize::MAX);
    it.fail_over();
    assert_eq!(it.describe_streams().unwrap(), before);
    assert_eq!(it.group_types_and_states(), [("streams", "Reconciling")]);
}

#[test]
fn a_failed_write_is_undone_and_no_member_hears_of_it() {
    let mut it = coordinator(|_| {});
    for members in [0, 1] {
        let token = it.send(request(joining("b")));
        assert!(!it.replies.contains_key(&token));
        it.finish_write(Err(WriteError::NotEnoughReplicas));
        let error = GroupError::CoordinatorNotAvailable.into();
        assert_eq!(it.replies[&token], Reply::StreamsHeartbeat(Err(error)));
        assert_eq!(it.describe_streams().map_or(0, |it| it.members.len()), members);
        it.thread(joining("a")).unwrap();
    }
}

#[test]
fn a_silent_member_and_one_that_does_not_revoke_are_removed() {
    let mut it = coordinator(|_| {});
    let a = it.thread(joining("a")).unwrap();
    let b = it.thread(joining("b")).unwrap();
    it.thread(heartbeat("a", a.member_epoch)).unwrap();
    it.pass(29_000);
    it.thread(owning("a", a.member_epoch, a.assignment.unwrap())).unwrap();
    it.pass(1_000);
    assert_eq!(it.thread(heartbeat("a", a.member_epoch)), Err(GroupError::UnknownMemberId.into()));
    assert_eq!(it.thread(heartbeat("b", b.member_epoch)).unwrap().assignment.unwrap().len(), 4);
    it.fail_over();
    it.pass(SESSION_MS - 1);
    assert_eq!(it.group_types_and_states(), [("streams", "Stable")]);
    it.pass(1);
    assert_eq!(it.group_types_and_states(), [("streams", "Empty")]);
}

#[test]
fn an_empty_group_waits_for_more_members_and_a_job_assigns_a_large_one() {
    let mut it = coordinator(|config| {
        config.streams_initial_delay_ms.default = 3_000;
        config.streams.inline_assignment_max = 0;
    });
    let a = it.thread(joining("a")).unwrap();
    assert_eq!(a.statuses, [Status::AssignmentDelayed]);
    it.pass(2_999);
    let b = it.thread(joining("b")).unwrap();
    assert!(it.jobs.is_empty());
    it.pass(1);
    it.thread(heartbeat("a", a.member_epoch)).unwrap();
    it.thread(heartbeat("b", b.member_epoch)).unwrap();
    assert_eq!(it.jobs.len(), 1);
    it.run_jobs();
    for (id, epoch) in [("a", a.member_epoch), ("b", b.member_epoch)] {
        assert_eq!(it.thread(heartbeat(id, epoch)).unwrap().assignment.unwrap().len(), 2);
    }
}

#[test]
fn a_corrected_delay_releases_a_waiting_group() {
    let mut it = coordinator(|_| {});
    let key = (GROUP.into(), "streams.initial.rebalance.delay.ms".into());
    it.cluster.group_configs.insert(key, i32::MAX.to_string());
    let a = it.thread(joining("a")).unwrap();
    assert_eq!(a.statuses, [Status::AssignmentDelayed]);
    it.cluster.group_configs.clear();
    assert_eq!(it.thread(heartbeat("a", a.member_epoch)).unwrap().statuses, []);
}

#[test]
fn missing_internal_topics_are_reported_until_they_exist() {
    let mut it = coordinator(|_| {});
    let reply = it.thread(join("a", "a", topology("0 in:orders log:store"))).unwrap();
    let [Status::MissingInternalTopics(topics)] = &reply.statuses[..] else { panic!("{reply:?}") };
    assert_eq!((&*topics[0].name, topics[0].partitions), ("store", 4));
    assert_eq!(it.group_types_and_states(), [("streams", "NotReady")]);
    it.cluster.topics.push(Topic { name: "store".into(), id: Uuid::from_u128(2), partitions: 4 });
    it.step(CoordinatorShard::metadata_changed);
    assert_eq!(it.thread(heartbeat("a", reply.member_epoch)).unwrap().assignment.unwrap().len(), 4);
}

#[test]
fn an_invalid_request_creates_no_group() {
    let mut it = coordinator(|_| {});
    assert!(it.thread(join("a", "a", topology("0 in:__consumer_offsets"))).is_err());
    for id in [" ".into(), "x".repeat(40_000).into()] {
        let reply = it.send_and_replicate(Request::StreamsHeartbeat(id, joining("a").into()));
        let Reply::StreamsHeartbeat(Err(StreamsError::Group(error))) = reply else {
            panic!("{reply:?}")
        };
        assert!(matches!(error, GroupError::InvalidRequest(_)));
    }
    assert_eq!(it.thread(heartbeat("a", 3)), Err(GroupError::GroupIdNotFound.into()));
    assert!(it.log.is_empty() && it.group_types_and_states().is_empty());
}

#[test]
fn only_a_task_s_owner_commits_and_an_outsider_only_to_an_empty_group() {
    let mut it = coordinator(|_| {});
    assert_eq!(it.commit(commit_of("", -1, 0)), Ok(()));
    let a = it.thread(joining("a")).unwrap().member_epoch;
    assert_eq!(it.fetch_committed_offset(false), Some(1), "the classic group's offset stays");
    assert_eq!(it.commit(commit_of("", -1, 0)), Err(GroupError::UnknownMemberId));
    let b = it.thread(joining("b")).unwrap().member_epoch;
    let kept = it.thread(heartbeat("a", a)).unwrap().assignment.unwrap();
    it.thread(owning("a", a, kept)).unwrap();
    let moved = it.thread(owning("b", b, tasks(""))).unwrap().assignment.unwrap();
    let partition = moved.first().unwrap().task.partition;
    assert_eq!(
        it.commit(in_transaction(commit_of("a", a, partition))),
        Err(GroupError::IllegalGeneration)
    );
    assert_eq!(it.commit(in_transaction(commit_of("b", b, partition))), Ok(()));
}

#[test]
fn only_empty_groups_convert_between_the_classic_and_the_streams_protocol() {
    let mut it = coordinator(|_| {});
    it.thread(joining("a")).unwrap();
    assert_eq!(it.join_classic(), Err(GroupError::InconsistentGroupProtocol));
    let consumer = others::full_heartbeat("c", 0, &[]);
    assert_eq!(it.heartbeat(consumer), Err(GroupError::NotAConsumerGroup));
    it.thread(heartbeat("a", LEAVE_EPOCH)).unwrap();
    assert_eq!(it.join_classic(), Ok(()));
    assert_eq!(it.thread(joining("a")), Err(GroupError::NotAStreamsGroup.into()));
    it.pass(10 * SESSION_MS);
    it.thread(joining("a")).unwrap();
    it.fail_over();
    assert_eq!(it.group_types_and_states(), [("streams", "Stable")]);
}

#[test]
fn offsets_expire_only_after_the_application_has_stopped() {
    let mut it = coordinator(|config| {
        (config.offsets_retention_ms, config.offsets_retention_check_interval_ms) = (10_000, 1_000);
    });
    let epoch = it.thread(joining("a")).unwrap().member_epoch;
    it.commit(commit_of("a", epoch, 0)).unwrap();
    it.pass(20_000);
    assert_eq!(it.delete_group(), Err(GroupError::NonEmptyGroup));
    it.thread(heartbeat("a", LEAVE_EPOCH)).unwrap();
    it.pass(9_000);
    assert_eq!(it.fetch_committed_offset(false), Some(1));
    it.pass(1_000);
    it.compact(usize::MAX);
    assert!(it.log.is_empty(), "{:?}", it.log);
}

#[test]
fn a_group_of_an_adopted_log_appears_once_streams_groups_are_enabled() {
    let mut it = coordinator(|_| {});
    let epoch = it.thread(joining("a")).unwrap().member_epoch;
    it.commit(commit_of("a", epoch, 0)).unwrap();
    it.set_streams_version(0);
    it.fail_over();
    assert_eq!(it.group_types_and_states(), [("classic", "Empty")]);
    it.set_streams_version(1);
    assert_eq!(it.thread(heartbeat("a", epoch)).unwrap().member_epoch, epoch);
    assert_eq!(it.fetch_committed_offset(false), Some(1));
}

#[test]
fn a_group_that_is_deleted_while_it_is_left_out_stays_deleted() {
    let mut it = coordinator(|_| {});
    let epoch = it.thread(joining("a")).unwrap().member_epoch;
    it.commit(commit_of("a", epoch, 0)).unwrap();
    it.set_streams_version(0);
    it.fail_over();
    it.delete_group().unwrap();
    it.set_streams_version(1);
    assert_eq!(it.group_types_and_states(), []);
    it.fail_over();
    assert_eq!(it.group_types_and_states(), []);
}

#[test]
fn a_group_whose_id_was_reused_does_not_return_when_its_successor_is_compacted_away() {
    for is_reloaded in [false, true] {
        let mut it = coordinator(|_| {});
        it.thread(joining("a")).unwrap();
        it.set_streams_version(0);
        it.fail_over();
        it.join_classic().unwrap();
        it.pass(10 * SESSION_MS);
        if is_reloaded {
            it.fail_over();
        }
        it.set_streams_version(1);
        assert_eq!(it.group_types_and_states(), [("classic", "Empty")]);
        it.delete_group().unwrap();
        it.compact(usize::MAX);
        it.fail_over();
        assert_eq!(it.group_types_and_states(), []);
    }
}
