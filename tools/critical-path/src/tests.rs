//! Tests of critical paths for which the order of events alone suggests a wrong cause.

mod outages;
mod replays;

use recorder::{
    AgedEvent, BrokerFailure, ClusterHistory, CommitCause, ElectionTrigger, EnsembleState, Epoch,
    Event, LeaderState, MetadataPosition, PartitionId, ProcessHistory, ResignationCause,
    ServerHistory,
};

use super::OutagePhase::*;
use super::*;

const CONTROLLER: Server = Server::Controller(101);
const LEADER: Server = Server::Broker(2);
const EPOCH: Epoch = Epoch { generation: 1, term: 2 };

type Events = Vec<(u64, Server, Event)>;

fn partition() -> PartitionId {
    PartitionId { topic: "orders".into(), index: 0 }
}

fn position(offset: u64) -> MetadataPosition {
    MetadataPosition { epoch: EPOCH, offset }
}

fn metadata_commit_event(at_ms: u64, cause: CommitCause) -> (u64, Server, Event) {
    let event = Event::Committed {
        position: position(at_ms),
        causes: vec![CommitCause::Other, cause],
        records: 1,
        decide_us: 1000,
        commit_us: 4000,
        queued_us: 0,
        changes_brokers: true,
    };
    (at_ms + 5, CONTROLLER, event)
}

/// Builds the events of a leader or ISR change. Generating its metadata records takes 1 ms,
/// committing them 4 ms and publishing them 5 ms. `before` and `after` are ISRs, each with the
/// leader first.
fn leader_change_events(at_ms: u64, cause: CommitCause, before: &[i32], after: &[i32]) -> Events {
    let [before, after] = [before, after].map(|isr| LeaderState {
        leader: isr.first().copied(),
        leader_epoch: 1,
        isr: isr.into(),
    });
    let position = position(at_ms);
    let mut events = vec![
        metadata_commit_event(at_ms, cause),
        (
            at_ms + 9,
            LEADER,
            Event::PartitionChanged { partition: partition(), position, before, after, min_isr: 2 },
        ),
        (
            at_ms + 10,
            LEADER,
            Event::MetadataApplied { position, partitions: 1, leading: 1, omitted: 0 },
        ),
    ];
    if let CommitCause::Fence { broker } = cause {
        let cause = BrokerFailure::SessionExpired { silent_ms: at_ms };
        events
            .insert(0, (at_ms, CONTROLLER, Event::BrokerFailed { broker, cause, silent_ms: None }));
    }
    events
}

fn first_write_events(at_ms: u64) -> Events {
    vec![
        (at_ms, LEADER, Event::FirstAppend { partition: partition(), end_offset: 7 }),
        (at_ms + 3, LEADER, Event::HighWatermarkAdvanced { partition: partition(), offset: 7 }),
    ]
}

fn controller_election_events() -> Events {
    vec![
        (20, CONTROLLER, Event::ElectionStarted { cause: ElectionTrigger::ProcessExited }),
        (24, CONTROLLER, Event::Elected { epoch: EPOCH }),
        (30, CONTROLLER, Event::Loaded { position: position(0), partitions: 1 }),
    ]
}

fn recording(events: &[Events]) -> Vec<RecordedEvent> {
    let events = events.concat().into_iter();
    events
        .map(|(at_ms, server, event)| RecordedEvent { at_us: at_ms * 1000, server, event })
        .collect()
}

fn outage(from_ms: u64, to_ms: u64) -> Outage {
    Outage { fault_us: 0, from_us: from_ms * 1000, to_us: to_ms * 1000 }
}

fn explain(events: &[Events], to_ms: u64) -> CriticalPathSteps {
    let path = explain_write_outage(&recording(events), &partition(), outage(0, to_ms));
    assert_eq!(path.total_us(), to_ms * 1000, "the phases add up to the outage");
    path
}

fn phases(path: &CriticalPathSteps) -> Vec<(OutagePhase, u64)> {
    OutagePhase::ALL
        .into_iter()
        .map(|it| (it, path.phase_us(it) / 1000))
        .filter(|(_, ms)| *ms > 0)
        .collect()
}

#[test]
fn waiting_for_the_old_leader_is_attributed_to_the_client_not_the_controller() {
    let failover =
        leader_change_events(3000, CommitCause::Fence { broker: 1 }, &[1, 2, 3], &[2, 3]);
    let unfenced = vec![metadata_commit_event(20_000, CommitCause::Unfence { broker: 1 })];
    let rejoined = leader_change_events(
        20_100,
        CommitCause::AlterPartition { broker: 2 },
        &[2, 3],
        &[2, 3, 1],
    );
    let path = explain(&[failover, unfenced, rejoined, first_write_events(20_500)], 20_503);
    assert_eq!(
        phases(&path),
        [(Detect, 3000), (Decide, 1), (Commit, 4), (Publish, 5), (Client, 17_490), (Replicate, 3)]
    );
    assert_eq!(path.steps[0].settings, ["broker.session.timeout.ms"]);
}

#[test]
fn writes_below_the_minimum_isr_wait_for_isr_recovery() {
    let failover = leader_change_events(200, CommitCause::Fence { broker: 1 }, &[1, 2], &[2]);
    let rejoined =
        leader_change_events(5000, CommitCause::AlterPartition { broker: 2 }, &[2], &[2, 3]);
    let path = explain(&[failover, rejoined, first_write_events(5100)], 5103);
    assert_eq!([Detect, IsrRecovery, Client].map(|it| path.phase_us(it) / 1000), [200, 4790, 90]);
}

#[test]
fn an_isr_shrink_has_no_new_leader_and_no_client_phase() {
    let shrink = leader_change_events(3000, CommitCause::Fence { broker: 1 }, &[2, 1, 3], &[2, 3]);
    let path =
        explain(&[shrink, first_write_events(3007).split_off(1), first_write_events(3011)], 3011);
    assert_eq!(
        phases(&path),
        [(Detect, 3000), (Decide, 1), (Commit, 4), (Publish, 5), (Client, 1)]
    );
    assert!(path.steps.iter().all(|it| !it.event.contains("became the leader")));
}

#[test]
fn a_new_controller_is_elected_before_it_detects_the_broker() {
    let path = explain(
        &[
            controller_election_events(),
            leader_change_events(80, CommitCause::Fence { broker: 1 }, &[1, 2, 3], &[2, 3]),
        ],
        90,
    );
    let steps: Vec<_> = path.steps.iter().map(|it| (it.phase, it.to_us / 1000)).take(4).collect();
    assert_eq!(steps, [(Detect, 20), (Elect, 24), (Load, 30), (Detect, 80)]);
}

#[test]
fn the_time_before_a_missing_event_is_unexplained() {
    let failover =
        || leader_change_events(100, CommitCause::Fence { broker: 1 }, &[1, 2, 3], &[2, 3]);
    let unexplained_ms = |events: &[Events]| explain(events, 203).phase_us(Unexplained) / 1000;
    assert_eq!(unexplained_ms(&[failover(), first_write_events(200)]), 0);
    assert_eq!(unexplained_ms(&[failover().split_off(1), first_write_events(200)]), 100);
    assert_eq!(unexplained_ms(&[failover().split_off(2), first_write_events(200)]), 110);
    assert_eq!(unexplained_ms(&[failover()]), 93);
    let of_another_broker =
        leader_change_events(100, CommitCause::Fence { broker: 4 }, &[1, 2, 3], &[2, 3]);
    assert_eq!(unexplained_ms(&[of_another_broker, first_write_events(200)]), 110);
}

#[test]
fn only_events_before_the_end_of_the_outage_count() {
    let events = recording(&[
        leader_change_events(100, CommitCause::Fence { broker: 1 }, &[1, 2, 3], &[2, 3]),
        first_write_events(400),
    ]);
    assert_eq!(
        phases(&explain_write_outage(&events, &partition(), outage(40, 50))),
        [(Unexplained, 10)]
    );
    // The critical path must include failure detection even if the client's stall began only after
    // the failover.
    assert_eq!(
        explain_write_outage(&events, &partition(), outage(399, 403)).phase_us(Detect),
        100_000
    );
}

#[test]
fn an_admin_request_waits_for_its_broker_to_find_the_new_controller() {
    let request = vec![
        (70, LEADER, Event::ControllerConnected),
        metadata_commit_event(70, CommitCause::Other),
        (78, LEADER, Event::RequestForwarded { position: position(70), took_us: 75_000 }),
    ];
    let path =
        explain_admin_outage(&recording(&[controller_election_events(), request]), outage(0, 78));
    assert_eq!(
        phases(&path),
        [(Detect, 20), (Elect, 4), (Load, 6), (Decide, 1), (Commit, 4), (Publish, 43)]
    );
}

#[test]
fn a_stall_after_the_failover_is_not_attributed_to_it() {
    let events = recording(&[
        leader_change_events(40, CommitCause::Fence { broker: 1 }, &[1, 2, 3], &[2, 3]),
        first_write_events(70),
    ]);
    let path = explain_write_outage(&events, &partition(), outage(92, 125));
    assert_eq!([path.total_us(), path.phase_us(Unexplained)], [33_000; 2]);
}

#[test]
fn a_follower_catches_up_only_after_its_downtime() {
    for back in [Event::Started, Event::Resumed] {
        let failover = leader_change_events(200, CommitCause::Fence { broker: 1 }, &[1, 2], &[2]);
        let back = vec![(4000, Server::Broker(3), back.clone()), (4500, Server::Broker(1), back)];
        let rejoined =
            leader_change_events(5000, CommitCause::AlterPartition { broker: 2 }, &[2], &[2, 3]);
        let path = explain(&[failover, back, rejoined, first_write_events(5100)], 5103);
        assert_eq!([Downtime, IsrRecovery].map(|it| path.phase_us(it) / 1000), [3790, 1000]);
    }
}

#[test]
fn the_pause_of_a_controller_counts_as_downtime_not_as_detection() {
    let resumed = || vec![(15, CONTROLLER, Event::Resumed)];
    let failover =
        || leader_change_events(80, CommitCause::Fence { broker: 1 }, &[1, 2, 3], &[2, 3]);
    for election in [Vec::new(), controller_election_events()] {
        assert_eq!(explain(&[resumed(), election, failover()], 90).phase_us(Downtime), 15_000);
    }
    let request = vec![
        metadata_commit_event(15, CommitCause::Other),
        (21, LEADER, Event::RequestForwarded { position: position(15), took_us: 20_000 }),
    ];
    let path = explain_admin_outage(&recording(&[resumed(), request]), outage(0, 21));
    assert_eq!(phases(&path), [(Downtime, 15), (Decide, 1), (Commit, 4), (Publish, 1)]);
}

#[test]
fn the_time_in_which_the_client_was_still_served_is_a_lead_in() {
    let failover =
        leader_change_events(3000, CommitCause::Fence { broker: 1 }, &[1, 2, 3], &[2, 3]);
    let events = recording(&[failover, first_write_events(5000)]);
    let mut path = explain_write_outage(&events, &partition(), outage(3007, 5003));
    let lead_in = path.split_off_lead_in(3_007_000);
    assert_eq!(phases(&lead_in), [(Detect, 3000), (Decide, 1), (Commit, 4), (Publish, 2)]);
    assert_eq!(phases(&path), [(Publish, 3), (Client, 1990), (Replicate, 3)]);
}

/// The ensemble's leader falls silent at 100 ms, and the active controller outlasts that.
fn ensemble_election_events() -> Events {
    let zookeeper = |at_ms, number, state| {
        (at_ms, Server::ZooKeeper(number), Event::EnsembleServer { number, state })
    };
    vec![
        (0, CONTROLLER, Event::Elected { epoch: EPOCH }),
        (0, CONTROLLER, Event::Loaded { position: position(0), partitions: 1 }),
        zookeeper(0, 1, EnsembleState::Leader { epoch: 1 }),
        (1300, CONTROLLER, Event::ZookeeperDisconnected { silent_ms: 1200 }),
        zookeeper(2100, 2, EnsembleState::Electing),
        zookeeper(2110, 3, EnsembleState::Electing),
        (
            2350,
            CONTROLLER,
            Event::Resigned { epoch: EPOCH, cause: ResignationCause::StoreUnavailable },
        ),
        zookeeper(2500, 3, EnsembleState::Leader { epoch: 2 }),
        (2600, CONTROLLER, Event::ZookeeperReconnected),
        (2610, CONTROLLER, Event::ServingAgain { epoch: EPOCH }),
        (2620, CONTROLLER, Event::Loaded { position: position(0), partitions: 1 }),
        (2650, LEADER, Event::ControllerConnected),
    ]
}

#[test]
fn an_election_in_the_ensemble_is_not_one_of_a_controller() {
    let request = vec![
        metadata_commit_event(2650, CommitCause::Other),
        (2658, LEADER, Event::RequestForwarded { position: position(2650), took_us: 75_000 }),
    ];
    let outage = Outage { fault_us: 100_000, ..outage(100, 2658) };
    let path = explain_admin_outage(&recording(&[ensemble_election_events(), request]), outage);
    assert_eq!(phases(&path), [(Store, 2510), (Load, 10), (Decide, 1), (Commit, 4), (Publish, 33)]);
    let named =
        Vec::from_iter(path.steps.iter().map(|it| (&*it.server, it.settings.join(""))).take(2));
    assert_eq!(named, [("zookeeper 2", SYNC_LIMIT.into()), ("zookeeper 3", String::new())]);
}

/// What the servers return 100 s after the start. The clock of `LEADER` is `skew_ms` ahead.
fn history(events: &[Events], is_running: bool, skew_ms: i64) -> ClusterHistory {
    let of = |server: Server| {
        let observer =
            |it: Server| if matches!(it, Server::ZooKeeper(_)) { CONTROLLER } else { it };
        let own = events.concat().into_iter().filter(|it| observer(it.1) == server);
        let skew_ms = if server == LEADER { skew_ms } else { 0 };
        let aged = own.map(|(at_ms, _, event)| AgedEvent {
            age_us: (100_000 - at_ms as i64 - skew_ms) * 1000,
            event,
        });
        let processes = vec![ProcessHistory {
            is_running,
            is_truncated: false,
            events: aged.collect(),
            store: Vec::new(),
        }];
        ServerHistory { server, read_unix_us: 200_000_000, processes }
    };
    let others = [102, 103].map(Server::Controller).into_iter();
    let other = others.filter(|it| events.concat().iter().any(|own| own.1 == *it));
    ClusterHistory {
        servers: [CONTROLLER, LEADER].into_iter().chain(other).map(of).collect(),
        unread: vec![(Server::Broker(1), "it is fenced".into())],
    }
}

#[test]
fn an_incident_is_ordered_by_cause_whatever_the_clocks_say() {
    let failover =
        [leader_change_events(3000, CommitCause::Fence { broker: 1 }, &[1, 2, 3], &[2, 3])];
    for (is_running, skew_ms, publish_ms) in
        [(true, 0, 5), (true, -5000, 0), (false, 5000, 0), (false, -5000, 0)]
    {
        let [incident] = &find_incidents(&history(&failover, is_running, skew_ms))[..] else {
            panic!()
        };
        assert_eq!((&*incident.title, incident.began_unix_ms), ("Broker 1 failed", 100_000));
        let lengths = [Detect, Commit, Publish].map(|it| incident.steps.phase_us(it) / 1000);
        assert_eq!((lengths, incident.steps.steps.len()), ([3000, 4, publish_ms], 4));
        assert_eq!(incident.story.missing, ["The events of broker 1 are missing: it is fenced."]);
    }
}

#[test]
fn an_outage_of_the_store_is_one_incident_with_lanes_for_the_ensemble() {
    let [incident] = &find_incidents(&history(&[ensemble_election_events()], true, 0))[..] else {
        panic!()
    };
    assert_eq!(phases(&incident.steps), [(Store, 2510), (Load, 10), (Publish, 30)]);
    let lane = incident.story.lanes.iter().find(|it| it.name == "zookeeper 3").unwrap();
    let labels = Vec::from_iter(lane.timeline.roles.iter().map(|it| &it.label));
    assert_eq!(labels, ["electing", "ZooKeeper leader, epoch 2"]);
}

#[test]
fn extreme_times_in_a_history_do_not_panic() {
    let events = [
        ensemble_election_events(),
        leader_change_events(3000, CommitCause::Fence { broker: 1 }, &[1, 2, 3], &[2, 3]),
    ];
    for (index, age_us) in
        (0..12).flat_map(|it| [i64::MIN, -1 << 61, 0, 200_000_000, i64::MAX].map(|age| (it, age)))
    {
        let mut history = history(&events, index % 2 == 0, 0);
        history.servers[0].processes[0].events[index].age_us = age_us;
        assert!(find_incidents(&history).len() <= 3);
    }
}

#[test]
fn a_failed_controller_is_named_although_its_own_events_are_missing() {
    let events = vec![
        (0, CONTROLLER, Event::Started),
        (100, LEADER, Event::ControllerConnected),
        (4000, CONTROLLER, Event::ElectionStarted { cause: ElectionTrigger::Timeout }),
        (4001, CONTROLLER, Event::ControllerLost { controller: 102 }),
        (4010, CONTROLLER, Event::Elected { epoch: EPOCH }),
        (4010, CONTROLLER, Event::Loaded { position: position(0), partitions: 1 }),
        (
            4200,
            LEADER,
            Event::ControllerDisconnected { reason: String::new(), silent_ms: Some(3200) },
        ),
        (4210, LEADER, Event::ControllerConnected),
    ];
    let [incident] = &find_incidents(&history(&[events], true, 0))[..] else { panic!() };
    assert_eq!(incident.title, "Controller 102 failed");
    assert_eq!(phases(&incident.steps), [(Detect, 3000), (Elect, 10), (Publish, 200)]);
}

#[test]
fn an_isolated_controller_fails_at_its_last_contact_with_anyone() {
    // The second time, it loses only ZooKeeper, and serves the broker until it resigns.
    for (contact_ms, detect_ms) in [(1300, 2700), (3250, 3000)] {
        let (old, next) = (Server::Controller(102), Epoch { term: 3, ..EPOCH });
        let silent_ms = Some(4200 - contact_ms);
        let events = vec![
            (0, old, Event::Elected { epoch: EPOCH }),
            (0, old, Event::Loaded { position: position(0), partitions: 1 }),
            (100, LEADER, Event::ControllerConnected),
            (2200, old, Event::ZookeeperDisconnected { silent_ms: 1200 }),
            (
                3250,
                old,
                Event::Resigned { epoch: EPOCH, cause: ResignationCause::StoreUnavailable },
            ),
            (4000, CONTROLLER, Event::ElectionStarted { cause: ElectionTrigger::Timeout }),
            (4010, CONTROLLER, Event::Elected { epoch: next }),
            (4010, CONTROLLER, Event::Loaded { position: position(0), partitions: 1 }),
            (4200, LEADER, Event::ControllerDisconnected { reason: String::new(), silent_ms }),
            (4210, LEADER, Event::ControllerConnected),
        ];
        let [incident] = &find_incidents(&history(&[events], true, 0))[..] else { panic!() };
        assert_eq!(incident.title, "Controller 102 failed");
        assert_eq!(phases(&incident.steps)[0], (Detect, detect_ms));
    }
}

#[test]
fn a_session_that_expired_while_the_ensemble_was_down_is_an_outage_of_the_store() {
    let mut events = ensemble_election_events();
    let next = Epoch { term: 3, ..EPOCH };
    events.retain(|it| it.0 < 2500 && !matches!(it.1, Server::ZooKeeper(_)));
    events.extend([
        (9000, CONTROLLER, Event::ZookeeperConnected),
        (9010, CONTROLLER, Event::ElectionStarted { cause: ElectionTrigger::Takeover }),
        (9020, CONTROLLER, Event::Elected { epoch: next }),
        (9030, CONTROLLER, Event::Loaded { position: position(0), partitions: 1 }),
    ]);
    let [incident] = &find_incidents(&history(&[events], true, 0))[..] else { panic!() };
    assert_eq!(
        (&*incident.title, incident.duration_ms),
        ("The metadata store was unavailable", 8930.0)
    );
    assert!(incident.steps.steps.iter().all(|it| it.settings.is_empty()));
}

#[test]
fn a_later_registration_is_not_the_commit_of_a_fencing() {
    let failed =
        Event::BrokerFailed { broker: 1, cause: BrokerFailure::ProcessExited, silent_ms: None };
    let events = vec![
        (1000, CONTROLLER, failed),
        (7000, LEADER, Event::PeerFenced { broker: 1, silent_ms: 6000 }),
        metadata_commit_event(17_000, CommitCause::Register { broker: 1 }),
    ];
    let [incident] = &find_incidents(&history(&[events], true, 0))[..] else { panic!() };
    assert_eq!(phases(&incident.steps), [(Unexplained, 6000)]);
}

#[test]
fn a_fencing_is_listed_although_the_controllers_events_are_lost() {
    let events = vec![(7000, LEADER, Event::PeerFenced { broker: 1, silent_ms: 3000 })];
    let [incident] = &find_incidents(&history(&[events], true, 0))[..] else { panic!() };
    assert_eq!(phases(&incident.steps), [(Unexplained, 3000)]);
    assert!(incident.story.missing[0].contains("controller that fenced it"));
}

#[test]
fn a_delivery_gap_includes_the_wait_for_acknowledgements_of_other_partitions() {
    let failover = leader_change_events(100, CommitCause::Fence { broker: 1 }, &[1, 2, 3], &[2, 3]);
    let call = |index, group: &str, is_read, took_us| Event::ShareStateCall {
        partition: PartitionId { index: partition().index + index, ..partition() },
        group: group.into(),
        state_partition: PartitionId { topic: "__share_group_state".into(), index: 7 },
        is_read,
        took_us,
    };
    let calls = vec![
        (115, LEADER, call(0, "workers", true, 5_000)),
        (200, LEADER, call(1, "workers", false, 190_000)),
        (210, LEADER, call(1, "others", false, 190_000)),
    ];
    let path =
        explain_delivery_outage(&recording(&[failover, calls]), &partition(), outage(0, 212));
    let phases = phases(&path.unwrap());
    let total = |phase| phases.iter().filter(|it| it.0 == phase).map(|it| it.1).sum::<u64>();
    assert_eq!((total(ShareState), total(Client)), (90, 12), "{phases:?}");
}

#[test]
fn a_delivery_gap_includes_the_loads_of_the_share_coordinator_and_of_the_leader() {
    let failover = leader_change_events(100, CommitCause::Fence { broker: 1 }, &[1, 2, 3], &[2, 3]);
    let state_partition = PartitionId { topic: "__share_group_state".into(), index: 7 };
    let loaded = Event::CoordinatorLoaded { partition: state_partition.clone(), took_us: 90_000 };
    let (group, is_read, took_us) = ("workers".into(), true, 80_000);
    let read =
        Event::ShareStateCall { partition: partition(), group, state_partition, is_read, took_us };
    let loads = vec![(200, Server::Broker(3), loaded), (210, LEADER, read)];
    let explain = |events: &[Events]| {
        explain_delivery_outage(&recording(events), &partition(), outage(0, 212))
    };
    assert_eq!(explain(std::slice::from_ref(&failover)), None);
    assert_eq!(
        phases(&explain(&[failover, loads]).unwrap()),
        [
            (Detect, 100),
            (Decide, 1),
            (Commit, 4),
            (Publish, 5),
            (CoordinatorLoad, 70),
            (ShareState, 10),
            (Client, 22)
        ]
    );
}
