//! Tests that the replay draws only what the servers recorded.

use recorder::{EntryContent, ReplicaSample, StoreEvent};

use super::*;

const WINDOW: Window =
    Window { start_us: 0, fault_us: 1_000_000, resumed_us: 5_000_000, end_us: 20_000_000 };

/// Controller 101 leads term 1, and is isolated at 1 s. 102 is elected with the vote of 103.
fn isolated_leader() -> PlaybackTimelines {
    let [old, new, voter] = [101, 102, 103].map(Server::Controller);
    let [first, second] = [1, 2].map(|term| Epoch { generation: 1, term });
    let events = vec![
        (0, old, Event::Elected { epoch: first }),
        (2000, old, Event::Resigned { epoch: first, cause: ResignationCause::StoreUnavailable }),
        (4000, new, Event::VoteRequested { voter: 101, term: 2, pre_vote: false }),
        (4000, new, Event::VoteRequested { voter: 103, term: 2, pre_vote: false }),
        (4001, voter, Event::Voted { candidate: 102, term: 2, pre_vote: false, granted: true }),
        (4002, new, Event::VoteReceived { voter: 103, term: 2, granted: true }),
        (4010, new, Event::Elected { epoch: second }),
        (13_000, old, Event::ControllerFollowed { controller: 102, epoch: second }),
    ];
    let vote = |term, candidate| StoreEvent::RaftVote {
        generation: 1,
        term,
        candidate,
        is_leader_known: true,
    };
    let entry = |term| StoreEvent::RaftAppended {
        generation: 1,
        index: 8,
        term,
        content: EntryContent::Empty,
    };
    let start = [old, new, voter].into_iter().flat_map(|it| {
        [(0, it, vote(1, 101)), (0, it, StoreEvent::RaftCommitted { generation: 1, index: 7 })]
    });
    let store = start.chain([
        (1100, old, entry(1)),
        (4003, new, vote(2, 102)),
        (4004, new, entry(2)),
        (4005, voter, entry(2)),
        (13_000, old, entry(2)),
    ]);
    let store = store.map(|(at_ms, server, event)| RecordedStoreEvent {
        at_us: at_ms * 1000,
        server,
        event,
    });
    let recording = ServerRecording {
        events: recording(&[events]),
        store: store.collect(),
        ..Default::default()
    };
    PlaybackTimelines::from_recording(&recording, WINDOW, None)
}

fn roles<'a>(timelines: &'a PlaybackTimelines, lane: &str) -> Vec<(f64, &'a str)> {
    timelines.lanes[lane].roles.iter().map(|it| (it.at_ms, &*it.label)).collect()
}

#[test]
fn no_message_reaches_or_leaves_an_isolated_leader() {
    let timelines = isolated_leader();
    let arrows =
        timelines.arrows.iter().map(|it| (&it.from[11..], &it.to[11..], it.kind, it.is_lost));
    assert_eq!(
        Vec::from_iter(arrows),
        [
            ("101", "102", ArrowKind::Commit, true),
            ("101", "103", ArrowKind::Commit, true),
            ("102", "101", ArrowKind::VoteRequest, true),
            ("102", "103", ArrowKind::VoteRequest, false),
            ("103", "102", ArrowKind::Vote, false),
            ("102", "101", ArrowKind::Commit, true),
            ("102", "103", ArrowKind::Commit, false),
        ]
    );
}

#[test]
fn an_isolated_leader_is_a_standby_only_once_it_knows_its_successor() {
    assert_eq!(
        roles(&isolated_leader(), "controller 101"),
        [
            (-1000.0, "active controller, term 1"),
            (1000.0, "has no majority, term 1"),
            (12_000.0, "standby, term 2")
        ]
    );
}

#[test]
fn a_broker_needs_no_controllers_events_for_its_role() {
    let own = vec![
        (0, LEADER, Event::Started),
        (0, LEADER, Event::FencingLearned { is_fenced: false }),
        (2000, CONTROLLER, Event::BrokerFenced { broker: 2 }),
        (3000, LEADER, Event::FencingLearned { is_fenced: true }),
    ];
    let recording = ServerRecording { events: recording(&[own]), ..Default::default() };
    let timelines = PlaybackTimelines::from_recording(&recording, WINDOW, Some(0));
    assert_eq!(roles(&timelines, "broker 2"), [(-1000.0, "running"), (2000.0, "fenced")]);
}

#[test]
fn a_replay_keeps_few_of_many_store_events_and_marks_the_gaps() {
    let store = (0..20_000).map(|index| RecordedStoreEvent {
        at_us: index * 1000,
        server: CONTROLLER,
        event: StoreEvent::RaftCommitted { generation: 1, index },
    });
    let recording = ServerRecording { store: store.collect(), ..Default::default() };
    let store = PlaybackTimelines::from_recording(&recording, WINDOW, None).store;
    let gaps = store.iter().filter(|it| it.event == StoreEvent::Discarded).map(|it| it.at_ms);
    assert_eq!((store.len(), Vec::from_iter(gaps)), (66, vec![17.0, 4017.0]));
}

#[test]
fn a_role_changes_only_after_the_last_sample_of_the_old_one() {
    let mut events = leader_change_events(2000, CommitCause::Fence { broker: 1 }, &[1, 2], &[2]);
    events.push((3000, LEADER, Event::Exited));
    let sample = |at_us, is_leader| {
        let leader_epoch = i32::from(is_leader);
        let sample = ReplicaSample {
            partition: 0,
            is_leader,
            leader_epoch,
            log_end_offset: 0,
            high_watermark: 0,
        };
        (at_us, vec![sample])
    };
    let samples = vec![sample(0, false), sample(2_009_500, false), sample(3_009_900, true)];
    let (events, samples) = (recording(&[events]), [(LEADER, samples)].into());
    let recording = ServerRecording { events, samples, ..Default::default() };
    assert_eq!(
        roles(&PlaybackTimelines::from_recording(&recording, WINDOW, Some(0)), "broker 2"),
        [(-1000.0, "follower"), (1010.0, "partition leader, epoch 1"), (2010.0, "down")]
    );
}
