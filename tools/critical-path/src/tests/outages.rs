//! Tests of which outages the events show, and whether they were planned.

use super::*;

const OTHER: Server = Server::Controller(102);

fn epoch(generation: u32, term: u64) -> Epoch {
    Epoch { generation, term }
}

fn takeover(at_ms: u64, server: Server, epoch: Epoch) -> Events {
    let position = MetadataPosition { epoch, offset: at_ms };
    vec![
        (at_ms, server, Event::Elected { epoch }),
        (at_ms, server, Event::Loaded { position, partitions: 1 }),
        (at_ms + 20, LEADER, Event::ControllerConnected),
    ]
}

fn disconnected(at_ms: u64, silent_ms: u64) -> (u64, Server, Event) {
    let reason = String::new();
    (at_ms, LEADER, Event::ControllerDisconnected { reason, silent_ms: Some(silent_ms) })
}

/// The title, the start, the duration and whether it was planned.
fn outages(events: &[Events]) -> Vec<(String, u64, u64, bool)> {
    let mut events = events.concat();
    events.sort_by_key(|it| it.0);
    let incidents = find_incidents(&history(&[events], false, 0)).into_iter();
    let row =
        |it: Incident| (it.title, it.began_unix_ms - 100_000, it.duration_ms as u64, it.is_planned);
    incidents.map(row).collect()
}

#[test]
fn a_replaced_controller_that_wakes_up_opens_no_outage() {
    let cause = ResignationCause::StoreUnavailable;
    // Controller 102 took over at 2 s, and its events are missing because it was killed at 25 s.
    for has_followed in [true, false] {
        let followed = Event::ControllerFollowed { controller: 102, epoch: epoch(1, 2) };
        let mut events = vec![
            (2020, LEADER, Event::ControllerConnected),
            (11_000, CONTROLLER, Event::Resigned { epoch: epoch(1, 1), cause }),
            (25_000, CONTROLLER, Event::ElectionStarted { cause: ElectionTrigger::ProcessExited }),
            (25_001, CONTROLLER, Event::ControllerLost { controller: 102 }),
            disconnected(25_001, 1),
        ];
        events.extend(has_followed.then_some((11_001, CONTROLLER, followed)));
        let found = outages(&[
            takeover(0, CONTROLLER, epoch(1, 1)),
            events,
            takeover(25_100, CONTROLLER, epoch(1, 3)),
        ]);
        assert_eq!(found, [("Controller 102 failed".into(), 25_000, 120, false)]);
    }
}

#[test]
fn a_shutdown_is_planned_although_it_looks_like_an_exit() {
    let end = vec![
        (5000, OTHER, Event::ShutdownRequested),
        (5030, CONTROLLER, Event::ElectionStarted { cause: ElectionTrigger::ProcessExited }),
    ];
    let found =
        outages(&[takeover(0, OTHER, epoch(1, 1)), end, takeover(5050, CONTROLLER, epoch(1, 2))]);
    assert_eq!(found, [("Controller 102 shut down".into(), 5000, 70, true)]);
}

#[test]
fn a_pause_is_one_outage_with_or_without_an_election() {
    let pause = vec![(5700, OTHER, Event::WasPaused { paused_ms: 700 })];
    let first = takeover(0, OTHER, epoch(1, 1));
    let found = outages(&[first.clone(), pause.clone()]);
    assert_eq!(found, [("Controller 102 was paused".into(), 5000, 700, false)]);
    // The controller resumes just too late, and a broker hears from it once more.
    let election = vec![
        (5500, CONTROLLER, Event::ElectionStarted { cause: ElectionTrigger::Timeout }),
        disconnected(5720, 10),
    ];
    let found = outages(&[first, pause, election, takeover(5750, CONTROLLER, epoch(1, 2))]);
    assert_eq!(found, [("Controller 102 failed".into(), 5000, 770, false)]);
}

#[test]
fn partitions_are_unavailable_until_the_last_has_enough_replicas() {
    let counts = |at_ms, leaderless, under_min_isr| {
        let position = position(at_ms - 5);
        (at_ms, CONTROLLER, Event::PartitionsUnavailable { position, leaderless, under_min_isr })
    };
    let events = vec![
        counts(10, 0, 0),
        metadata_commit_event(1000, CommitCause::ControlledShutdown { broker: 3 }),
        counts(1005, 0, 3),
        counts(30_005, 0, 1),
        counts(31_005, 0, 0),
    ];
    let title = "3 partitions had too few in-sync replicas after broker 3 shut down";
    assert_eq!(outages(&[events]), [(title.into(), 1005, 30_000, true)]);
}

fn switch(at_ms: u64, from: Server, to: Server, generation: u32, mode: &str) -> Events {
    let steps = ["planned", "copying", "copied", "frozen", "left", "serving"];
    let steps = steps.into_iter().zip([from, to, to, from, from, to]).zip(0..);
    let mut events = Vec::from_iter(steps.map(|((step, server), index)| {
        let event = Event::SwitchStep { generation, step: step.into(), to: Some(mode.into()) };
        (at_ms + 100 * index, server, event)
    }));
    events.extend(takeover(at_ms + 510, to, epoch(generation, 1)));
    events
}

#[test]
fn a_switch_has_six_steps_and_its_outage_begins_with_the_freeze() {
    let events = [takeover(0, OTHER, epoch(1, 1)), switch(1000, OTHER, CONTROLLER, 2, "zookeeper")];
    assert_eq!(outages(&events), [("Switch from raft to ZooKeeper".into(), 1300, 230, true)]);
    let story = find_incidents(&history(&events, true, 0)).remove(0).story;
    let steps = Vec::from_iter(story.steps.iter().map(|it| (it.name, it.from_ms, it.is_lead_in)));
    assert_eq!(
        steps,
        [
            ("Plan", 0.0, true),
            ("Copy", 100.0, true),
            ("Catch up", 200.0, true),
            ("Freeze", 300.0, false),
            ("Commit point", 400.0, false),
            ("Serve", 500.0, false)
        ]
    );
}

#[test]
fn the_votes_of_two_quorums_do_not_shift_the_clocks() {
    let vote = Event::Voted { candidate: 102, term: 1, pre_vote: false, granted: true };
    // The first request was lost. The second, for the same term of a new quorum, arrives.
    let request = Event::VoteRequested { voter: 101, term: 1, pre_vote: false };
    let votes =
        vec![(0, OTHER, request.clone()), (40_050, OTHER, request), (40_051, CONTROLLER, vote)];
    let found = outages(&[
        takeover(10, OTHER, epoch(1, 1)),
        switch(1000, OTHER, CONTROLLER, 2, "zookeeper"),
        votes,
        switch(40_000, CONTROLLER, OTHER, 3, "raft"),
    ]);
    assert_eq!(Vec::from_iter(found.iter().map(|it| (it.1, it.2))), [(1300, 230), (40_300, 230)]);
}

#[test]
fn a_pause_ends_as_an_outage_with_a_takeover_whose_own_events_are_missing() {
    let followed = Event::ControllerFollowed { controller: 103, epoch: epoch(1, 2) };
    let events = vec![
        (8000, CONTROLLER, Event::ElectionStarted { cause: ElectionTrigger::ZnodeDeleted }),
        (8010, CONTROLLER, followed),
        disconnected(8090, 3090),
        (8100, LEADER, Event::ControllerConnected),
        (15_000, OTHER, Event::WasPaused { paused_ms: 10_000 }),
    ];
    let found = outages(&[takeover(0, OTHER, epoch(1, 1)), events]);
    assert_eq!(found, [("Controller 102 failed".into(), 5000, 3100, false)]);
}

#[test]
fn a_switch_is_listed_while_its_controllers_are_down() {
    const STANDBY: Server = Server::Controller(103);
    let followed = |controller, generation| Event::ControllerFollowed {
        controller,
        epoch: epoch(generation, 1),
    };
    let around = vec![
        (5, STANDBY, followed(102, 1)),
        disconnected(1400, 0),
        (1515, STANDBY, followed(101, 2)),
    ];
    let all =
        [takeover(0, OTHER, epoch(1, 1)), around, switch(1000, OTHER, CONTROLLER, 2, "zookeeper")]
            .concat();
    for (down, began_ms) in [(&[CONTROLLER][..], 1300), (&[CONTROLLER, OTHER], 1400)] {
        let found =
            outages(&[Vec::from_iter(all.iter().filter(|it| !down.contains(&it.1)).cloned())]);
        let [(title, began, took, true)] = &found[..] else { panic!("{found:?}") };
        assert!(title.starts_with("Switch from"), "{title}");
        assert_eq!((*began, began + took), (began_ms, 1530));
    }
}

#[test]
fn a_freeze_that_times_out_is_a_planned_outage() {
    let step = |at_ms, step: &str| {
        (at_ms, OTHER, Event::SwitchStep { generation: 2, step: step.into(), to: None })
    };
    let events = vec![
        step(1000, "planned"),
        step(2000, "frozen"),
        step(3000, "unfrozen"),
        step(3500, "aborted"),
    ];
    let found = outages(&[takeover(0, OTHER, epoch(1, 1)), events]);
    assert!(matches!(found[..], [(_, 2000, 1000, true)]), "{found:?}");
}

#[test]
fn a_change_that_waits_for_two_commits_is_an_outage() {
    let (position, causes) = (position(7), vec![CommitCause::Other]);
    let (commit_us, queued_us) = (140_000, 180_000);
    let commit = Event::Committed {
        position,
        causes,
        records: 1,
        decide_us: 0,
        commit_us,
        queued_us,
        changes_brokers: false,
    };
    let found = outages(&[vec![(1320, CONTROLLER, commit)]]);
    assert_eq!(found, [("The metadata store was slow to commit".into(), 1000, 320, false)]);
}

#[test]
fn a_partition_that_stays_offline_hides_no_later_outage() {
    let counts = |at_ms, leaderless, under_min_isr| {
        (
            at_ms,
            CONTROLLER,
            Event::PartitionsUnavailable {
                position: position(at_ms - 5),
                leaderless,
                under_min_isr,
            },
        )
    };
    let stopped = metadata_commit_event(1000, CommitCause::ControlledShutdown { broker: 1 });
    let events = vec![stopped, counts(1005, 1, 0), counts(4005, 1, 3), counts(7005, 1, 0)];
    let later = ("3 partitions had too few in-sync replicas".to_owned(), 4005, 3000, false);
    assert_eq!(outages(std::slice::from_ref(&events)), std::slice::from_ref(&later));
    let first = ("1 partition had no leader after broker 1 shut down".into(), 1005, 9000, true);
    assert_eq!(outages(&[events, vec![counts(10_005, 0, 0)]]), [first, later]);
}
