//! Tests the health check on simulated clusters, local and remote, with and without the cluster
//! secret.

use std::collections::BTreeMap;

use conditions::{ConditionKind, ConditionList, kinds};
use grpc::{DescribeQuorumReply, QuorumMember};
use metadata::{Broker, ClusterImage, Partition, Record, ReplicaStates, Topic, Uuid, contract};
use serde_json::{Value, json};

use crate::model::compute_status;
use crate::observation::{
    BrokerConfig, BrokerListing, BrokerStorage, LocalServer, LocalState, Observation,
    RelayedQuorum, RequestFailure, ZooKeeperServerMode, ensemble_addresses,
};
use crate::server_id::{Mode, Role, ServerId};
use crate::status::{BrokerState, ControllerRole, Status};
use crate::view::{BrokerView, MetadataView, PartitionView, QuorumView};
use crate::{Health, Reachability, StopCheck, Subject};

const CONNECT: &str = "zookeeper-1:1,zookeeper-2:1,zookeeper-3:1/janus";
const NOW_MS: i64 = 1_000_000;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Access {
    Local,
    WithSecret,
    WithoutSecret,
}

/// A simulated cluster with three servers of each role, whose failures have already been detected.
/// One partition has a replica on every broker, and `min.insync.replicas` is 2.
#[derive(Clone, Debug)]
struct SimulatedCluster {
    mode: Mode,
    /// The failed servers, and how each appears to the health probe: `Refused` if killed, `Silent`
    /// if hung.
    faults: BTreeMap<ServerId, Reachability>,
}

fn address(server: ServerId) -> String {
    format!("{}-{}:1", server.role, server.id)
}

fn ids(role: Role) -> [i32; 3] {
    if role == Role::Controller { [101, 102, 103] } else { [1, 2, 3] }
}

fn failure<T>(contact: Reachability) -> Result<T, RequestFailure> {
    Err(RequestFailure { contact, message: "no response".into() })
}

impl SimulatedCluster {
    fn new(mode: Mode, killed: &[ServerId]) -> Self {
        Self { mode, faults: killed.iter().map(|id| (*id, Reachability::Refused)).collect() }
    }

    /// Every combination of healthy, killed and hung servers.
    fn all(mode: Mode) -> Vec<Self> {
        let mut worlds = vec![Self::new(mode, &[])];
        for server in worlds[0].servers() {
            for mut world in worlds.clone() {
                for fault in [Reachability::Refused, Reachability::Silent] {
                    world.faults.insert(server, fault);
                    worlds.push(world.clone());
                }
            }
        }
        worlds
    }

    fn servers(&self) -> Vec<ServerId> {
        let ensemble = (self.mode == Mode::ZooKeeper).then_some(Role::ZooKeeper);
        let roles = ensemble.into_iter().chain([Role::Controller, Role::Broker]);
        roles.flat_map(|role| ids(role).map(|id| ServerId { role, id })).collect()
    }

    fn running_ids(&self, role: Role) -> Vec<i32> {
        let is_up = |id: &i32| !self.faults.contains_key(&ServerId { role, id: *id });
        ids(role).into_iter().filter(is_up).collect()
    }

    fn active_controller_id(&self) -> Option<i32> {
        let store = if self.mode == Mode::Raft { Role::Controller } else { Role::ZooKeeper };
        self.running_ids(Role::Controller)
            .first()
            .copied()
            .filter(|_| self.running_ids(store).len() >= 2)
    }

    fn expected_health(&self) -> Health {
        match self.active_controller_id().is_some() && self.running_ids(Role::Broker).len() >= 2 {
            false => Health::Failing,
            true if self.faults.is_empty() => Health::Healthy,
            true => Health::Degraded,
        }
    }

    fn reply(&self, from: i32) -> DescribeQuorumReply {
        let (up, is_raft) = (self.running_ids(Role::Controller), self.mode == Mode::Raft);
        let member = |id: i32| QuorumMember {
            id,
            endpoint: address(ServerId::controller(id)),
            directory_id: if is_raft { format!("disk-{id}") } else { String::new() },
            voter: true,
            log_end_offset: -1,
            last_fetch_timestamp_ms: match self.active_controller_id() == Some(from) {
                _ if !is_raft => -1,
                true if !up.contains(&id) => NOW_MS - 60_000,
                false if id != from => -1,
                _ => NOW_MS,
            },
            last_caught_up_timestamp_ms: if is_raft { NOW_MS } else { -1 },
        };
        let members = ids(Role::Controller).into_iter().filter(|id| is_raft || up.contains(id));
        DescribeQuorumReply {
            answered_by: from,
            active_id: self.active_controller_id().unwrap_or(-1),
            mode: self.mode.to_string(),
            generation: 1,
            epoch: Some(grpc::Epoch { generation: 1, term: 3 }),
            members: members.map(member).collect(),
            zookeeper_connect: if is_raft { String::new() } else { CONNECT.into() },
            ..Default::default()
        }
    }

    /// The simulated cluster's metadata. Without an active controller, no broker is fenced.
    fn view(&self) -> MetadataView {
        let serving = match self.active_controller_id() {
            Some(_) => self.running_ids(Role::Broker),
            None => ids(Role::Broker).into(),
        };
        let broker = |id: i32| {
            let fenced = !serving.contains(&id);
            (id, BrokerView { host: format!("broker-{id}"), port: 1, fenced, ..Default::default() })
        };
        let partition = PartitionView {
            topic: "orders".into(),
            partition: 0,
            leader: serving.first().copied(),
            replicas: vec![1, 2, 3],
            isr: serving.clone(),
            offline_logs: Vec::new(),
            awaited: Vec::new(),
        };
        MetadataView {
            cluster_id: Some("id".into()),
            brokers: ids(Role::Broker).map(broker).into(),
            controllers: BTreeMap::new(),
            incarnations: BTreeMap::new(),
            topics: 1,
            partitions: vec![partition],
        }
    }

    fn local_state(&self) -> LocalState {
        let server = |id: ServerId| LocalServer {
            endpoint: address(id),
            pid: (self.faults.get(&id) != Some(&Reachability::Refused)).then_some(7),
            metrics: Some("metrics:1".into()),
            directory_id: Some(format!("disk-{}", id.id)),
        };
        LocalState {
            cluster_id: "id".into(),
            mode: self.mode.to_string(),
            servers: self.servers().into_iter().map(|id| (id, server(id))).collect(),
            zookeeper_connect: (self.mode == Mode::ZooKeeper).then(|| CONNECT.into()),
            needs_own_ensemble: self.mode == Mode::ZooKeeper,
            has_external_ensemble: false,
            store_problem: None,
        }
    }

    fn respond<T>(&self, server: ServerId, response: T) -> (String, Result<T, RequestFailure>) {
        (address(server), self.faults.get(&server).map_or(Ok(response), |it| failure(*it)))
    }

    /// Simulates the responses that a health probe collects with the given kind of `access` to the
    /// cluster.
    fn observe(&self, access: Access) -> Observation {
        let mut seen = Observation {
            local: (access == Access::Local).then(|| self.local_state()),
            has_secret: access != Access::WithoutSecret,
            brokers: ids(Role::Broker).map(|id| self.respond(ServerId::broker(id), ())).into(),
            ..Default::default()
        };
        let view = self.view();
        if !self.running_ids(Role::Broker).is_empty() {
            let (cluster_id, brokers) = (view.cluster_id.clone(), view.brokers.clone());
            seen.listing = Some(BrokerListing { cluster_id, brokers, controller_id: Some(1) });
            let relayed =
                self.active_controller_id().map(|id| QuorumView::of_reply(&self.reply(id)));
            seen.relayed = relayed.map_or(RelayedQuorum::TimedOut, RelayedQuorum::Described);
            seen.view = Some(view.clone());
            seen.min_isr.insert("orders".into(), 2);
        }
        if seen.has_secret && seen.cluster_id().is_some() {
            let reply = |id| self.respond(ServerId::controller(id), self.reply(id));
            seen.controllers = ids(Role::Controller).map(reply).into();
            if self.active_controller_id().is_some() {
                let registered =
                    ids(Role::Controller).map(|id| (id, address(ServerId::controller(id))));
                seen.view = Some(MetadataView { controllers: registered.into(), ..view });
            }
        }
        if seen.zookeeper_connect().is_some() {
            let mode = |id| match self.running_ids(Role::ZooKeeper)[..] {
                [] | [_] => ZooKeeperServerMode::NotServing,
                [leader, ..] if leader == id => ZooKeeperServerMode::Leader,
                _ => ZooKeeperServerMode::Follower,
            };
            seen.zookeeper = ids(Role::ZooKeeper)
                .map(|id| self.respond(ServerId::zookeeper(id), mode(id)))
                .into();
        }
        seen
    }
}

fn servers_with_problems(status: &Status) -> Vec<ServerId> {
    let servers = status.reasons.iter().flat_map(|reason| {
        let role = match reason.subject {
            Subject::ZooKeeper => Role::ZooKeeper,
            Subject::Controllers => Role::Controller,
            _ => Role::Broker,
        };
        reason.servers.iter().map(move |id| ServerId { role, id: *id })
    });
    let mut servers: Vec<ServerId> = servers.collect();
    servers.sort();
    servers
}

#[test]
fn local_and_remote_verdicts_are_right_for_every_combination_of_failures() {
    let worlds =
        [SimulatedCluster::all(Mode::Raft), SimulatedCluster::all(Mode::ZooKeeper)].concat();
    assert_eq!(worlds.len(), 3_usize.pow(6) + 3_usize.pow(9));
    for world in worlds {
        for access in [Access::Local, Access::WithSecret, Access::WithoutSecret] {
            let status = compute_status(&world.observe(access));
            let context =
                || format!("{access:?} {world:?} {:?} {:?}", status.problems, status.unchecked);
            let is_blind = access == Access::WithoutSecret && world.mode == Mode::ZooKeeper;
            if is_blind && world.expected_health() != Health::Failing {
                let brokers = SimulatedCluster {
                    faults: world.faults.clone().split_off(&ServerId::broker(0)),
                    ..world
                };
                assert_eq!(status.health, brokers.expected_health(), "{}", context());
                assert_eq!(status.unchecked[0].subject, Subject::Controllers, "{}", context());
                continue;
            }
            assert_eq!(status.health, world.expected_health(), "{}", context());
            if status.health != Health::Failing {
                assert!(
                    servers_with_problems(&status).iter().eq(world.faults.keys()),
                    "{}",
                    context()
                );
                assert!(status.unchecked.is_empty(), "{}", context());
            }
        }
    }
}

#[test]
fn a_voter_that_responds_without_the_committed_log_does_not_count() {
    let world = SimulatedCluster::new(Mode::Raft, &[]);
    let mut reply = world.reply(101);
    reply.members[1].last_caught_up_timestamp_ms = NOW_MS - 10_000;
    for access in [Access::Local, Access::WithSecret, Access::WithoutSecret] {
        let mut seen = world.observe(access);
        seen.relayed = RelayedQuorum::Described(QuorumView::of_reply(&reply));
        let active = seen.controllers.values_mut().flatten().find(|it| it.answered_by == 101);
        active.into_iter().for_each(|it| it.clone_from(&reply));
        let status = compute_status(&seen);
        assert_eq!(status.health, Health::Degraded, "{access:?}");
        assert_eq!(servers_with_problems(&status), [ServerId::controller(102)]);
        let can_stop =
            |id| StopCheck::of(&seen, ServerId::controller(id), false).is_ok_and(|it| it.is_safe());
        assert!(!can_stop(103), "{access:?}");
        assert!(can_stop(102) || access == Access::WithoutSecret, "{access:?}");
    }
}

#[test]
fn a_running_server_can_stop_exactly_if_the_cluster_would_not_fail_without_it() {
    let worlds =
        [SimulatedCluster::all(Mode::Raft), SimulatedCluster::all(Mode::ZooKeeper)].concat();
    for world in worlds.into_iter().filter(|it| it.expected_health() != Health::Failing) {
        for server in world.servers().into_iter().filter(|it| !world.faults.contains_key(it)) {
            let mut without = world.clone();
            without.faults.insert(server, Reachability::Refused);
            let is_safe = without.expected_health() != Health::Failing;
            let check = |access| StopCheck::of(&world.observe(access), server, false);
            for access in [Access::Local, Access::WithSecret] {
                assert_eq!(
                    check(access).unwrap().is_safe(),
                    is_safe,
                    "{server} {access:?} {world:?}"
                );
            }
            let blind = check(Access::WithoutSecret).is_ok_and(|it| it.is_safe());
            assert!(is_safe || !blind, "{server} {world:?}");
        }
    }
}

#[test]
fn an_address_that_leads_to_another_broker_is_failing() {
    let mut seen = SimulatedCluster::new(Mode::Raft, &[]).observe(Access::WithoutSecret);
    let storage = BrokerStorage { broker_id: Some(1), ..Default::default() };
    seen.storage.insert("broker-2:1".into(), Ok(storage));
    let status = compute_status(&seen);
    assert_eq!((status.health, status.brokers[1].size_bytes), (Health::Failing, None));
    assert_eq!(
        status.reasons[0].summary,
        "broker 2 advertises broker-2:1, where broker 1 responds"
    );
}

/// Whether `found` contains every field of `wanted`, recursively.
fn contains(found: &Value, wanted: &Value) -> bool {
    match (found, wanted) {
        (Value::Object(found), Value::Object(wanted)) => {
            wanted.iter().all(|(key, wanted)| found.get(key).is_some_and(|it| contains(it, wanted)))
        }
        (Value::Array(found), Value::Array(wanted)) => {
            found.len() == wanted.len() && found.iter().zip(wanted).all(|(a, b)| contains(a, b))
        }
        _ => found == wanted,
    }
}

#[test]
fn the_status_json_keeps_its_released_fields() {
    let world =
        SimulatedCluster::new(Mode::Raft, &[ServerId::controller(102), ServerId::broker(2)]);
    let mut seen = world.observe(Access::Local);
    let view = seen.view.as_mut().unwrap();
    view.brokers.remove(&3);
    view.brokers.get_mut(&1).unwrap().epoch = Some(12);
    view.partitions.push(PartitionView {
        partition: 1,
        leader: None,
        isr: vec![],
        ..view.partitions[0].clone()
    });
    let expected = json!({
        "health": "failing", "store_problem": null, "cluster_id": "id", "mode": "raft", "generation": 1,
        "problems": [
            "1 partition has no leader: orders-1",
            "controller 102 is down",
            "broker 2 is down; `janus start broker 2` starts it",
            "broker 3 is starting",
            "2 partitions have out-of-sync replicas: orders-0, orders-1",
        ],
        "bootstrap": "broker-1:1,broker-2:1,broker-3:1",
        "controller": {"id": 101, "epoch": 3},
        "brokers": [
            {"id": 1, "state": "running", "host": "broker-1", "port": 1, "pid": 7, "metrics": "metrics:1",
             "epoch": 12, "leaders": 1, "replicas": 2},
            {"id": 2, "state": "down", "pid": null, "leaders": 0, "replicas": 2},
            {"id": 3, "state": "starting", "pid": 7, "epoch": null},
        ],
        "controllers": [
            {"id": 101, "role": "active", "endpoint": "controller-101:1", "pid": 7, "metrics": "metrics:1"},
            {"id": 102, "role": "down", "pid": null},
            {"id": 103, "role": "standby"},
        ],
        "zookeeper": null, "topics": 1, "partitions": 2, "under_replicated": 2, "offline": 1,
        "offline_partitions": ["orders-1"], "under_min_isr_partitions": [],
    });
    let found = serde_json::to_value(compute_status(&seen)).unwrap();
    assert!(contains(&found, &expected), "{found}");

    let remote = compute_status(&world.observe(Access::WithoutSecret));
    assert_eq!(remote.bootstrap, "broker-1:1,broker-3:1");
    assert_eq!((remote.mode, remote.brokers[0].pid), (None, None));
    assert_eq!(remote.brokers[1].state, BrokerState::Fenced);
}

#[test]
fn a_controller_that_hangs_is_not_active_although_the_others_still_name_it() {
    let mut seen = SimulatedCluster::new(Mode::Raft, &[]).observe(Access::Local);
    seen.controllers.insert("controller-101:1".into(), failure(Reachability::Silent));
    seen.relayed = RelayedQuorum::TimedOut;
    let status = compute_status(&seen);
    assert_eq!((status.health, status.controller), (Health::Failing, None));
    assert_eq!(status.controllers[0].role, ControllerRole::Down);
}

#[test]
fn a_leader_that_cannot_commit_is_failing_although_a_follower_still_names_it() {
    let world = SimulatedCluster::new(Mode::Raft, &[ServerId::controller(102)]);
    for access in [Access::Local, Access::WithSecret] {
        let mut seen = world.observe(access);
        let leader = DescribeQuorumReply { active_id: -1, ..world.reply(101) };
        seen.controllers.insert("controller-101:1".into(), Ok(leader));
        seen.relayed = RelayedQuorum::TimedOut;
        let status = compute_status(&seen);
        assert_eq!((status.health, status.controller), (Health::Failing, None));
        assert!(status.problems[0].contains("janus quorum recover"), "{:?}", status.problems);
    }
}

#[test]
fn a_leader_without_followers_is_failing_before_it_steps_down() {
    let mut seen = SimulatedCluster::new(Mode::Raft, &[]).observe(Access::WithSecret);
    for address in ["controller-102:1", "controller-103:1"] {
        seen.controllers.insert(address.into(), failure(Reachability::Refused));
    }
    let problem = &compute_status(&seen).problems[0];
    assert!(problem.starts_with("the controllers have no majority: 1 of 3 running"), "{problem}");
}

#[test]
fn a_non_voting_controller_gets_one_suggested_command() {
    let world = SimulatedCluster::new(Mode::Raft, &[ServerId::controller(103)]);
    for access in [Access::Local, Access::WithSecret] {
        let mut seen = world.observe(access);
        let empty =
            DescribeQuorumReply { members: vec![], active_id: -1, epoch: None, ..world.reply(103) };
        seen.controllers.insert("controller-103:1".into(), Ok(empty));
        if let Some(local) = &mut seen.local {
            let server = local.servers.get_mut(&ServerId::controller(103)).unwrap();
            (server.pid, server.directory_id) = (Some(7), Some("new".into()));
        }
        let status = compute_status(&seen);
        assert_eq!(status.problems, ["controller 103 has no vote; run `janus quorum replace 103`"]);
        assert_eq!(
            (status.controllers[2].role, status.controllers[2].voter),
            (ControllerRole::Observer, Some(false))
        );

        seen.controllers.values_mut().flatten().for_each(|it| it.members.retain(|it| it.id != 103));
        let add = "controller 103 has no vote; run `janus quorum add 103@controller-103:1`";
        assert_eq!(compute_status(&seen).problems, [add]);
    }
}

#[test]
fn a_responding_but_partitioned_controller_degrades_the_cluster() {
    for mode in [Mode::Raft, Mode::ZooKeeper] {
        let world = SimulatedCluster::new(mode, &[ServerId::controller(103)]);
        let mut seen = world.observe(Access::WithSecret);
        seen.controllers.insert("controller-103:1".into(), Ok(world.reply(103)));
        assert_eq!(
            compute_status(&seen).problems,
            ["controller 103 is cut off from the active controller"]
        );
    }
}

#[test]
fn servers_behind_a_firewall_are_unchecked_and_not_down() {
    let hide_ensemble: fn(&mut Observation) =
        |seen| seen.zookeeper.values_mut().for_each(|it| *it = failure(Reachability::Silent));
    let hide_controllers: fn(&mut Observation) =
        |seen| seen.controllers.values_mut().for_each(|it| *it = failure(Reachability::Refused));
    let hide_brokers: fn(&mut Observation) =
        |seen| seen.brokers.values_mut().for_each(|it| *it = failure(Reachability::Refused));
    let deny: fn(&mut Observation) =
        |seen| (seen.relayed, seen.controllers) = (RelayedQuorum::Denied, BTreeMap::new());
    for (mode, hide, subject) in [
        (Mode::ZooKeeper, hide_ensemble, Subject::ZooKeeper),
        (Mode::ZooKeeper, hide_controllers, Subject::Controllers),
        (Mode::Raft, hide_controllers, Subject::Controllers),
        (Mode::Raft, hide_brokers, Subject::Brokers),
        (Mode::Raft, deny, Subject::Controllers),
    ] {
        let mut seen = SimulatedCluster::new(mode, &[]).observe(Access::WithSecret);
        hide(&mut seen);
        let status = compute_status(&seen);
        let unchecked: Vec<Subject> = status.unchecked.iter().map(|it| it.subject).collect();
        assert_eq!((status.problems, unchecked), (vec![], vec![subject]));
    }
}

fn settings(text: &str) -> config::Settings {
    config::Settings::from_text(&format!("node.id=1\n{text}"), "test", &[]).unwrap()
}

fn broker_config(text: &str) -> BrokerConfig {
    let settings = settings(text);
    let compared = config::compared::normalized_values(|key| settings.raw_value_by_name(key));
    BrokerConfig { compared, controller_count: 3, ..Default::default() }
}

#[test]
fn servers_that_disagree_on_a_setting_are_named() {
    for mode in [Mode::Raft, Mode::ZooKeeper] {
        let mut seen = SimulatedCluster::new(mode, &[]).observe(Access::WithSecret);
        assert_eq!(compute_status(&seen).uncompared.len(), 2);
        let files = [(1, "log.retention.hours=-1"), (2, "log.retention.ms=-1"), (3, "")];
        seen.configured = files.map(|(id, text)| (id, broker_config(text))).into();
        seen.configured.get_mut(&1).unwrap().dynamic.insert("min.insync.replicas".into());
        for reply in seen.controllers.values_mut().flatten() {
            let own = if reply.answered_by == 102 { "super.users=User:a" } else { "" };
            let file = settings(&format!("ssl.client.auth=required\nmin.insync.replicas=2\n{own}"));
            for it in config::compared::controller_values(&file) {
                let (key, is_default) = (it.key.into(), it.is_default);
                reply.settings.push(grpc::Setting { key, value: it.value, is_default });
            }
        }
        let status = compute_status(&seen);
        let found = Vec::from_iter(status.problems.iter().filter_map(|it| it.split(';').next()));
        let expected = [
            "servers disagree on log.retention.ms: 604800000 on broker 3, but -1 on brokers 1, 2",
            "servers disagree on super.users: User:a on controller 102, but empty on brokers 1, 2, 3 \
             and controllers 101, 103",
        ];
        assert_eq!(found, expected);
        assert_eq!((status.health, status.uncompared), (Health::Healthy, vec![]));
    }
}

#[test]
fn each_condition_is_one_problem_with_its_remedy() {
    let of = |kind: &ConditionKind| {
        let mut list = ConditionList::default();
        ["here", "there"].iter().for_each(|it| list.add(kind, it));
        list.finish()
    };
    let advice = |kind: &ConditionKind| format!("{} ({})", kind.remedy, kind.manual);
    let mut seen = SimulatedCluster::new(Mode::Raft, &[]).observe(Access::WithSecret);
    let notice = kinds::CERTIFICATE_EXPIRING;
    for reply in seen.controllers.values_mut().flatten() {
        reply.conditions = of(notice).into_iter().map(Into::into).collect();
    }
    let status = compute_status(&seen);
    let line =
        "expiring certificate on controllers 101, 102, 103: on controller 101, here (and 1 more)";
    assert_eq!(status.problems, [format!("{line}; {}", advice(notice))]);
    assert_eq!(status.health, Health::Healthy);

    let (kind, corrupt) = (kinds::CORRUPT_DATA, vec!["orders-0".to_owned()]);
    let failed = "broker 1 cannot repair corrupt records of orders-0";
    let rest = format!("here (and 1 more); {}", advice(kind));
    for (corrupt, conditions, expected) in [
        (Vec::new(), of(kind), format!("corrupt data on broker 1: {rest}")),
        (corrupt, of(kind), format!("{failed}: {rest}")),
    ] {
        let storage = BrokerStorage { corrupt, conditions, ..Default::default() };
        seen.storage.insert("broker-1:1".into(), Ok(storage));
        let status = compute_status(&seen);
        assert_eq!((status.health, status.problems.len()), (Health::Degraded, 2));
        assert_eq!(status.problems[0], expected);
    }
}

#[test]
fn a_full_disk_is_the_named_cause_with_and_without_the_secret() {
    for access in [Access::Local, Access::WithSecret, Access::WithoutSecret] {
        let mut seen = SimulatedCluster::new(Mode::Raft, &[]).observe(access);
        let full = BrokerStorage {
            full_directories: vec!["/disk".into()],
            is_stopping: Some(true),
            ..Default::default()
        };
        seen.view.as_mut().unwrap().brokers.get_mut(&2).unwrap().fenced = true;
        seen.storage.insert("broker-2:1".into(), Ok(full.clone()));
        assert_eq!(compute_status(&seen).problems[0], "broker 2 is fenced: out of disk space");

        let leader = BrokerStorage { read_only: vec!["orders-0".into()], ..full };
        seen.storage.insert("broker-1:1".into(), Ok(leader));
        let status = compute_status(&seen);
        assert_eq!(
            (status.health, status.brokers[0].state),
            (Health::Failing, BrokerState::Stopping)
        );
        assert_eq!(
            status.problems[0],
            "broker 1 rejects writes to orders-0 because a disk is full"
        );
    }
}

#[test]
fn a_bootstrap_address_without_a_broker_is_reported() {
    let mut seen = SimulatedCluster::new(Mode::Raft, &[]).observe(Access::WithSecret);
    seen.bootstrap = vec!["broker-1:1".into(), "other:1".into()];
    seen.brokers.insert("other:1".into(), failure(Reachability::Refused));
    let summary = "no broker of this cluster responds at other:1";
    assert_eq!(compute_status(&seen).unchecked[0].summary, summary);
    seen.configured.insert(1, broker_config("default.replication.factor=4"));
    let status = compute_status(&seen);
    assert_eq!((status.health, &*status.reasons[0].summary), (Health::Degraded, summary));
}

#[test]
fn a_quorum_that_was_recovered_with_one_voter_is_degraded() {
    let world = SimulatedCluster::new(Mode::Raft, &[ServerId::controller(102)]);
    for access in [Access::WithSecret, Access::WithoutSecret] {
        let (mut seen, mut alone) = (world.observe(access), world.reply(101));
        alone.members.truncate(1);
        seen.relayed = RelayedQuorum::Described(QuorumView::of_reply(&alone));
        seen.controllers.values_mut().flatten().for_each(|it| *it = alone.clone());
        assert_eq!(compute_status(&seen).health, Health::Healthy);
        seen.configured.insert(1, broker_config(""));
        let status = compute_status(&seen);
        assert_eq!(status.health, Health::Degraded);
        assert!(status.problems[0].starts_with("the quorum has 1 voter"), "{:?}", status.problems);
    }
}

#[test]
fn controllers_that_never_registered_in_zookeeper_mode_are_reported() {
    let world = SimulatedCluster::new(Mode::ZooKeeper, &[102, 103].map(ServerId::controller));
    let mut seen = world.observe(Access::WithSecret);
    seen.view.as_mut().unwrap().controllers.retain(|id, _| *id == 101);
    seen.configured.insert(1, broker_config(""));
    let status = compute_status(&seen);
    assert_eq!(status.health, Health::Degraded);
    assert!(status.problems[0].starts_with("the cluster has 1 controller,"), "{status:?}");
}

#[test]
fn kafka_with_zookeeper_has_its_controller_among_the_brokers() {
    let world =
        SimulatedCluster::new(Mode::ZooKeeper, &[ServerId::zookeeper(3), ServerId::broker(2)]);
    let mut seen = world.observe(Access::WithSecret);
    (seen.relayed, seen.controllers) = (RelayedQuorum::Unsupported, BTreeMap::new());
    seen.listing.as_mut().unwrap().brokers.remove(&2);
    seen.view.as_mut().unwrap().brokers.remove(&2);
    assert_eq!(compute_status(&seen).unchecked[0].summary, "the metadata store was not checked");

    seen.kafka_ensemble = Some(CONNECT.into());
    let status = compute_status(&seen);
    assert_eq!(
        status.problems[..2],
        ["1 ZooKeeper server is down: zookeeper-3:1", "broker 2 is down"]
    );
    assert_eq!((status.health, status.unchecked), (Health::Degraded, vec![]));

    seen.listing.as_mut().unwrap().controller_id = None;
    assert!(compute_status(&seen).problems[0].starts_with("no controller is active"));
}

#[test]
fn a_leader_that_hangs_is_failing_until_it_is_replaced() {
    let mut seen = SimulatedCluster::new(Mode::Raft, &[]).observe(Access::WithoutSecret);
    seen.brokers.insert("broker-1:1".into(), failure(Reachability::Silent));
    let expected =
        ["1 partition has a leader that does not respond: orders-0", "broker 1 does not respond"];
    assert_eq!(compute_status(&seen).problems, expected);
}

#[test]
fn the_brokers_that_block_an_election_are_named_with_the_remedy() {
    let problems = |states: ReplicaStates| {
        let unverified = Partition {
            elr: vec![1].into(),
            last_known_leader: None,
            states: states.into(),
            ..contract::partition("orders", 0, &[1, 2]).without_leader_isr_and_elr()
        };
        let image = ClusterImage::from_records(&[
            Record::Broker(contract::broker(1, 1)),
            Record::Broker(Broker { fenced: true, ..contract::broker(2, 2) }),
            Record::from(unverified),
            Record::Topic(Topic { name: "orders".into(), id: Uuid::max(), partitions: 1 }),
        ]);
        let mut seen = SimulatedCluster::new(Mode::Raft, &[]).observe(Access::WithSecret);
        seen.view.as_mut().unwrap().partitions = MetadataView::of_image(&image).partitions;
        compute_status(&seen).problems
    };
    let remedy = "or continue without those logs with `janus mode recover --accept-data-loss`";
    let offline = problems(ReplicaStates { offline: vec![1], ..Default::default() });
    assert_eq!(offline[0], "1 partition has no leader: orders-0");
    let cause = "broker 1 has offline replicas of partitions without a leader: orders-0";
    assert_eq!(
        offline[1],
        format!("{cause}; start all brokers with their log directories, {remedy}")
    );
    let awaited = problems(ReplicaStates { last_known_elr: vec![2], ..Default::default() });
    let cause = "broker 2 may have committed records that the other replicas lack: orders-0";
    assert_eq!(awaited[1], format!("{cause}; start all brokers, {remedy}"));
    assert_eq!(problems(ReplicaStates::default()), awaited, "any replica may have synced more");
}

#[test]
fn a_connect_string_may_have_a_chroot_and_omit_ports() {
    let addresses = ensemble_addresses("a, b:2182,[::1],[::2]:1/janus/x");
    assert_eq!(addresses, ["a:2181", "b:2182", "[::1]:2181", "[::2]:1"]);
}
