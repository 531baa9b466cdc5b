//! The heartbeats and commits of a streams group, one rule at a time.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator_state::StaticClusterMetadata;
use group_state::GroupError;
use group_state::request::{CommitOffsets, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use group_state::streams::{
    CurrentTasks, Endpoint, Status, StreamsChange, StreamsError, StreamsGroup, StreamsHeartbeat,
    StreamsHeartbeatReply, TaskId, Tasks,
};
use kafka::ErrorCode;

use super::notation::{cluster, create_topic, tasks, topology};
use super::records::kafka_changes;
use super::requests::{commit, context, heartbeat, in_transaction, join};

/// Two stateful tasks, whose changelog exists.
const STATEFUL: &str = "0 in:two log:pair";

#[derive(Default)]
struct Fixture {
    group: StreamsGroup,
    cluster: StaticClusterMetadata,
    metadata_version: u64,
    /// If set, it replaces the assignor's result.
    targets: Option<Vec<(&'static str, &'static str)>>,
}

impl Fixture {
    fn new() -> Self {
        Self { cluster: cluster(), ..Self::default() }
    }

    fn send(&mut self, request: &StreamsHeartbeat) -> Result<StreamsHeartbeatReply, StreamsError> {
        self.metadata_version += 1;
        let context = context(&self.cluster, self.metadata_version);
        self.group.heartbeat(request, &context, |_, spec| match self.targets.take() {
            Some(targets) => Some(targets.iter().map(|it| (it.0.into(), tasks(it.1))).collect()),
            None => Some(spec.assign()),
        })
    }

    fn join(&mut self, id: &str, process_id: &str) -> Tasks {
        self.send(&join(id, process_id, topology(STATEFUL))).unwrap().assignment.unwrap()
    }

    /// Reports the member's tasks, and returns those that it must run next.
    fn report(&mut self, id: &str, owned: &str) -> Tasks {
        let request = StreamsHeartbeat { owned: Some(tasks(owned)), ..self.heartbeat(id) };
        self.send(&request).unwrap().assignment.unwrap_or(tasks(owned))
    }

    fn heartbeat(&self, id: &str) -> StreamsHeartbeat {
        heartbeat(id, self.group.state().current_assignment(id).epoch)
    }

    fn poll(&mut self, id: &str) -> StreamsHeartbeatReply {
        self.send(&self.heartbeat(id)).unwrap()
    }

    #[track_caller]
    fn assert_rejects(&mut self, request: &StreamsHeartbeat, code: ErrorCode) {
        self.group.take_staged();
        assert_eq!(self.send(request).map_err(|it| ErrorCode::from(&it)), Err(code));
        assert!(self.group.take_staged().is_empty());
    }
}

fn codes(reply: &StreamsHeartbeatReply) -> Vec<i8> {
    reply.statuses.iter().map(Status::code).collect()
}

fn as_static(request: StreamsHeartbeat) -> StreamsHeartbeat {
    StreamsHeartbeat { instance_id: Some("static".into()), ..request }
}

/// Removes what differs from Kafka's log: the hash, the timestamps and the topology's position.
fn comparable(change: StreamsChange) -> Option<StreamsChange> {
    match change {
        StreamsChange::GroupEpoch(Some(mut it)) => {
            it.metadata_hash = 0;
            Some(StreamsChange::GroupEpoch(Some(it)))
        }
        StreamsChange::TargetEpoch(Some(_)) | StreamsChange::Topology(Some(_)) => None,
        other => Some(other),
    }
}

#[test]
fn the_heartbeats_that_kafka_received_cause_the_same_records() {
    let kafka = kafka_changes("shop");
    let [StreamsChange::Member(_, Some(member)), StreamsChange::Topology(Some(sent)), ..] =
        &kafka[..]
    else {
        panic!("{kafka:?}")
    };
    let client = |id, process_id| StreamsHeartbeat {
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        ..join(id, process_id, (**sent).clone())
    };
    let mut a = StreamsHeartbeat {
        rack_id: member.rack_id.clone(),
        endpoint: member.endpoint.clone(),
        client_tags: Some(member.client_tags.clone()),
        ..as_static(client("a", "process-a"))
    };
    let mut b = client("b", "process-b");
    let step = |fixture: &mut Fixture, request: &mut StreamsHeartbeat| {
        let reply = fixture.send(request).unwrap();
        (request.member_epoch, request.topology) = (reply.member_epoch, None);
        request.owned = reply.assignment.or(request.owned.take());
    };
    let mut fixture = Fixture::new();
    step(&mut fixture, &mut a);
    create_topic(&mut fixture.cluster, "shop-store", 2);
    create_topic(&mut fixture.cluster, "shop-r", 2);
    step(&mut fixture, &mut a);
    step(&mut fixture, &mut b);
    step(&mut fixture, &mut a);
    step(&mut fixture, &mut a);
    step(&mut fixture, &mut b);
    a.member_epoch = STATIC_LEAVE_EPOCH;
    step(&mut fixture, &mut a);

    let written = fixture.group.take_staged().into_iter().filter_map(|it| comparable(it.change));
    let before_replacement = kafka.into_iter().take(20).filter_map(comparable);
    assert_eq!(Vec::from_iter(written), Vec::from_iter(before_replacement));
}

#[test]
fn a_group_that_kafka_wrote_keeps_its_tasks_and_is_deleted_in_the_same_order() {
    let changes = kafka_changes("shop");
    let mut fixture = Fixture::new();
    create_topic(&mut fixture.cluster, "shop-store", 2);
    create_topic(&mut fixture.cluster, "shop-r", 2);
    for change in &changes[..19] {
        fixture.group.apply(change.clone());
    }
    assert_eq!(fixture.group.state().state_name(), "Stable");
    let reply = fixture.poll("b");
    assert_eq!((reply.member_epoch, reply.assignment), (5, None), "only the hash differs");

    let (kept, tombstones) = changes.split_at(changes.len() - 3);
    let mut group = StreamsGroup::default();
    kept.iter().for_each(|it| drop(group.apply(it.clone())));
    assert_eq!(group.state().tombstones(), tombstones);
}

#[test]
fn a_group_has_no_tasks_until_its_topics_exist() {
    let mut fixture = Fixture::new();
    let reply = fixture.send(&join("a", "p", topology("0 in:orders log:@store"))).unwrap();
    assert_eq!((codes(&reply), reply.assignment), (vec![1], Some(Tasks::new())));
    create_topic(&mut fixture.cluster, "orders", 2);
    let reply = fixture.poll("a");
    assert_eq!(codes(&reply), [3]);
    assert_eq!(reply.statuses[0].to_string(), "missing internal topics: app-store");
    assert_eq!(fixture.group.state().state_name(), "NotReady");
    create_topic(&mut fixture.cluster, "app-store", 2);
    let reply = fixture.poll("a");
    assert_eq!((codes(&reply), reply.assignment), (vec![], Some(tasks("0_0 0_1"))));
    assert_eq!(fixture.group.state().state_name(), "Stable");

    fixture.cluster.topics.iter_mut().find(|it| &*it.name == "orders").unwrap().partitions = 3;
    let reply = fixture.poll("a");
    assert_eq!((codes(&reply), reply.assignment), (vec![2], Some(Tasks::new())));
}

#[test]
fn a_task_changes_its_role_without_being_closed() {
    let mut fixture = Fixture::new();
    fixture.join("a", "p");
    fixture.targets = Some(vec![("a", "0_0 0_1"), ("b", "s0_0 s0_1")]);
    assert_eq!(fixture.join("b", "q"), tasks("s0_0 s0_1"));
    fixture.targets = Some(vec![("a", "0_0 s0_1"), ("b", "s0_0 0_1"), ("c", "")]);
    fixture.join("c", "r");
    assert_eq!(fixture.report("b", "s0_0 s0_1"), tasks("s0_0 s0_1"));
    assert_eq!(fixture.report("a", "0_0 0_1"), tasks("0_0 s0_1"));
    assert_eq!(fixture.report("b", "s0_0 s0_1"), tasks("s0_0 s0_1"));
    assert_eq!(fixture.group.state().state_name(), "Reconciling");
    fixture.report("a", "0_0 s0_1");
    assert_eq!(fixture.report("b", "s0_0 s0_1"), tasks("s0_0 0_1"));
}

#[test]
fn a_sibling_waits_for_a_standby_whose_promotion_was_not_applied() {
    let mut fixture = Fixture::new();
    fixture.targets = Some(vec![("a", "s0_0")]);
    fixture.join("a", "p");
    fixture.targets = Some(vec![("a", "0_0"), ("b", "")]);
    fixture.join("b", "p");
    assert_eq!(fixture.report("a", "s0_0"), tasks("0_0"));
    fixture.targets = Some(vec![("a", ""), ("b", "0_0"), ("c", "")]);
    fixture.join("c", "q");
    assert_eq!(fixture.report("a", "s0_0"), tasks(""));
    assert_eq!(fixture.report("b", ""), tasks(""));
    fixture.report("a", "");
    assert_eq!(fixture.report("b", ""), tasks("0_0"));
}

#[test]
fn an_invalid_request_changes_nothing() {
    let valid = || join("a", "p", topology(STATEFUL));
    let long: Arc<str> = "x".repeat(40_000).into();
    let mut long_config = topology(STATEFUL);
    long_config.subtopologies[0].changelog_topics[0].configs.push(("key".into(), long.clone()));
    let large = topology(&format!("0{}", format!(" in:{}", &long[..200]).repeat(3_000)));
    let mut fixture = Fixture::new();
    for request in [
        StreamsHeartbeat { member_id: " ".into(), ..valid() },
        StreamsHeartbeat { instance_id: Some("".into()), ..valid() },
        StreamsHeartbeat { rack_id: Some("".into()), ..valid() },
        StreamsHeartbeat { rebalance_timeout_ms: None, ..valid() },
        StreamsHeartbeat { owned: None, ..valid() },
        StreamsHeartbeat { owned: Some(tasks("0_0")), ..valid() },
        StreamsHeartbeat { topology: None, ..valid() },
        StreamsHeartbeat { member_epoch: 1, ..valid() },
        StreamsHeartbeat { process_id: Some(long.clone()), ..valid() },
        StreamsHeartbeat { endpoint: Some(Endpoint { host: long.clone(), port: 1 }), ..valid() },
        StreamsHeartbeat { client_tags: Some([("zone".into(), long.clone())].into()), ..valid() },
        heartbeat("a", STATIC_LEAVE_EPOCH),
        heartbeat("a", -3),
        join("a", "p", long_config),
        join("a", "p", large),
        join("a", "p", topology("0 regex:.*")),
    ] {
        fixture.assert_rejects(&request, ErrorCode::InvalidRequest);
    }
    fixture
        .assert_rejects(&join("a", "p", topology("0 from:r")), ErrorCode::StreamsInvalidTopology);
    fixture.assert_rejects(&heartbeat("a", 1), ErrorCode::UnknownMemberId);
    for id in ["a", "b", "c", "d", "e", "a"] {
        fixture.join(id, "p");
    }
    fixture.assert_rejects(&join("f", "p", topology(STATEFUL)), ErrorCode::GroupMaxSizeReached);
    fixture.assert_rejects(&heartbeat("a", 99), ErrorCode::FencedMemberEpoch);
}

#[test]
fn a_valid_topology_cannot_change() {
    let with_epoch = |id, text, epoch| {
        let mut topology = topology(text);
        topology.epoch = epoch;
        join(id, "p", topology)
    };
    let mut fixture = Fixture::new();
    fixture.group.apply(StreamsChange::Topology(Some(topology("0 from:unwritten").into())));
    fixture.send(&with_epoch("a", "0 in:two; 1 in:three", 5)).unwrap();
    assert_eq!(codes(&fixture.send(&with_epoch("b", "1 in:three; 0 in:two", 5)).unwrap()), []);
    assert_eq!(codes(&fixture.send(&with_epoch("c", "0 in:five", 4)).unwrap()), [0]);
    fixture.assert_rejects(&with_epoch("d", "0 in:five", 5), ErrorCode::InvalidRequest);
    fixture.assert_rejects(&with_epoch("d", "0 in:two; 1 in:three", 6), ErrorCode::InvalidRequest);
}

#[test]
fn a_static_member_returns_to_its_tasks_without_a_rebalance() {
    let mut fixture = Fixture::new();
    let epoch = fixture.send(&as_static(join("a", "p", topology(STATEFUL)))).unwrap().member_epoch;
    let successor = as_static(join("b", "p", topology(STATEFUL)));
    fixture.assert_rejects(&successor, ErrorCode::UnreleasedInstanceId);
    fixture.send(&as_static(heartbeat("a", STATIC_LEAVE_EPOCH))).unwrap();
    let reply = fixture.send(&successor).unwrap();
    assert_eq!((reply.member_epoch, reply.assignment), (epoch, Some(tasks("0_0 0_1"))));
    fixture.assert_rejects(&as_static(heartbeat("a", epoch)), ErrorCode::FencedInstanceId);
}

#[test]
fn a_late_assignment_for_a_replaced_member_id_is_computed_again() {
    let mut fixture = Fixture::new();
    fixture.send(&as_static(join("a", "p", topology(STATEFUL)))).unwrap();
    let mut jobs = Vec::new();
    for request in [
        join("b", "q", topology(STATEFUL)),
        as_static(heartbeat("a", STATIC_LEAVE_EPOCH)),
        as_static(join("c", "p", topology(STATEFUL))),
    ] {
        let postpone = |epoch, spec| {
            jobs.push((epoch, spec));
            None
        };
        fixture.group.heartbeat(&request, &context(&fixture.cluster, 0), postpone).unwrap();
    }
    let (epoch, spec) = &jobs[0];
    fixture.group.set_target(*epoch, spec.assign(), 0);
    assert_eq!(fixture.group.state().state_name(), "Assigning");
    assert_eq!(fixture.poll("c").assignment, Some(tasks("0_0 s0_1")));
}

#[test]
fn reported_offsets_reach_the_assignor_unless_they_are_useless() {
    let offsets = |id: &str, count| Vec::from_iter((-1..count).map(|it| (TaskId::new(id, it), 7)));
    let reported = [offsets("0", 20_000), offsets("stateless", 2), offsets("unknown", 2)].concat();
    let request = StreamsHeartbeat {
        task_offsets: Some(reported.into_iter().collect()),
        ..join("a", "p", topology("stateless in:two; 0 in:two log:pair"))
    };
    let mut input = None;
    let reply = StreamsGroup::default().heartbeat(&request, &context(&cluster(), 0), |_, spec| {
        input = Some(spec);
        None
    });
    assert_eq!(codes(&reply.unwrap()), [5]);
    let expected = BTreeMap::from_iter(offsets("0", 10_000).into_iter().skip(1));
    assert!(*input.unwrap().members[0].offsets == expected);
}

#[test]
fn a_shutdown_lasts_until_all_members_have_left() {
    let mut fixture = Fixture::new();
    fixture.join("a", "p");
    fixture.send(&as_static(join("b", "q", topology(STATEFUL)))).unwrap();
    let leave = StreamsHeartbeat { shutdown_application: true, ..heartbeat("a", LEAVE_EPOCH) };
    fixture.send(&leave).unwrap();
    assert_eq!(fixture.poll("b").statuses, [Status::ShutdownApplication("a".into())]);
    fixture.send(&as_static(heartbeat("b", STATIC_LEAVE_EPOCH))).unwrap();
    assert_eq!(fixture.send(&as_static(join("c", "q", topology(STATEFUL)))).unwrap().statuses, []);
}

#[test]
fn endpoints_are_sent_when_they_change() {
    let endpoint = Endpoint { host: "a.example".into(), port: 80 };
    let request = join("a", "p", topology("0 in:two in:three"));
    let mut fixture = Fixture::new();
    let reply = fixture.send(&StreamsHeartbeat { endpoint: Some(endpoint.clone()), ..request });
    let endpoints = reply.unwrap().endpoints.unwrap();
    let active = [("two".into(), [0, 1].into()), ("three".into(), [0, 1, 2].into())].into();
    let [member] = &endpoints.members[..] else { panic!("{endpoints:?}") };
    assert_eq!((&member.endpoint, &member.active, member.standby.len()), (&endpoint, &active, 0));

    let informed = StreamsHeartbeat { endpoints_epoch: endpoints.epoch, ..fixture.heartbeat("a") };
    assert_eq!(fixture.send(&informed).unwrap().endpoints, None);
    fixture.cluster.topics.retain(|it| &*it.name != "two");
    assert_eq!(fixture.send(&informed).unwrap().endpoints.unwrap().members, []);
}

#[test]
fn only_a_continuous_owner_commits_with_an_old_epoch() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.group.validate_commit(&commit("", -1, "two", 0)), Ok(()));
    fixture.join("a", "p");
    fixture.join("b", "q");
    fixture.report("a", "0_0 0_1");
    fixture.report("a", "0_0 s0_1");
    fixture.poll("b");
    for (commit, expected) in [
        (commit("a", 3, "two", 0), Ok(())),
        (commit("a", 2, "two", 0), Ok(())),
        (commit("a", 1, "two", 0), Err(GroupError::StaleMemberEpoch)),
        (commit("a", 4, "two", 0), Err(GroupError::StaleMemberEpoch)),
        (commit("a", 2, "two", 1), Err(GroupError::StaleMemberEpoch)),
        (commit("a", 2, "pair", 0), Err(GroupError::StaleMemberEpoch)),
        (commit("", -1, "two", 0), Err(GroupError::UnknownMemberId)),
        (
            CommitOffsets { api_version: 8, ..commit("a", 3, "two", 0) },
            Err(GroupError::UnsupportedVersion),
        ),
        (commit("a", 3, "two", 1), Ok(())),
        (in_transaction(commit("a", 3, "two", 1)), Err(GroupError::IllegalGeneration)),
        (in_transaction(commit("a", 3, "five", 1)), Ok(())),
        (in_transaction(commit("a", 2, "two", 0)), Ok(())),
        (in_transaction(commit("a", 2, "two", 1)), Err(GroupError::IllegalGeneration)),
    ] {
        assert_eq!(fixture.group.validate_commit(&commit), expected, "{commit:?}");
    }
}

#[test]
fn a_running_application_keeps_the_offsets_of_its_inputs() {
    let mut fixture = Fixture::new();
    fixture.send(&join("a", "p", topology("0 in:two out:r log:c; 1 from:r"))).unwrap();
    let subscribed =
        |group: &StreamsGroup| ["two", "r", "c"].map(|it| group.may_be_subscribed_to(it));
    assert_eq!(subscribed(&fixture.group), [true, true, false]);
    fixture.group.remove_member(&"a".into());
    assert_eq!(subscribed(&fixture.group), [false; 3]);
}

#[test]
fn loading_releases_the_tasks_of_an_unknown_member() {
    let assigned = tasks("0_0").into_iter().map(|it| (it, 1)).collect();
    let orphan = CurrentTasks { epoch: 1, assigned, ..CurrentTasks::default() };
    let mut fixture = Fixture::new();
    fixture.group.apply(StreamsChange::Current("lost".into(), Some(orphan.into())));
    fixture.group.on_loaded();
    assert_eq!(fixture.join("a", "p"), tasks("0_0 0_1"));
}
