//! Tests of broker heartbeat sessions, with timestamps passed in instead of a clock.

use std::collections::BTreeSet;

use controller_core::liveness::{Heartbeat, HeartbeatAction, Sessions};
use metadata::contract::{self, broker};
use metadata::{Broker, ClusterImage, Partition, Record, ReplicaState};

const TIMEOUT_MS: u64 = 9000;
const INTERVAL_MS: u64 = 2000;

fn partition(leader: i32, isr: &[i32]) -> Record {
    let partition = contract::partition("orders", 0, isr);
    Record::from(Partition { leader: Some(leader), ..partition })
}

fn image(brokers: impl IntoIterator<Item = Broker>) -> ClusterImage {
    let records: Vec<Record> = brokers.into_iter().map(Record::Broker).collect();
    ClusterImage::from_records(&records)
}

fn heartbeat(id: i32, broker_epoch: i64, applied: u64) -> Heartbeat {
    let applied = Some(applied);
    Heartbeat {
        id,
        broker_epoch,
        applied,
        want_fence: false,
        want_shutdown: false,
        read_only: false,
    }
}

fn sessions() -> Sessions {
    Sessions::new(TIMEOUT_MS, INTERVAL_MS)
}

#[test]
fn a_session_ends_when_no_heartbeat_renews_it() {
    let mut sessions = sessions();
    sessions.start_sessions(&image([broker(1, 10), broker(2, 11)]), 100, 0);
    sessions.record_heartbeat(&heartbeat(1, 10, 100), 100, 5000);
    assert_eq!(sessions.next_expiry_ms(), Some(9000));

    sessions.expire_or_extend_sessions(8999);
    assert_eq!(sessions.live_brokers(), BTreeSet::from([1, 2]));
    sessions.expire_or_extend_sessions(9000);
    assert_eq!(sessions.live_brokers(), BTreeSet::from([1]));
    assert_eq!(sessions.next_expiry_ms(), Some(14_000));
    sessions.record_heartbeat(&heartbeat(2, 11, 100), 100, 13_000);
    assert!(!sessions.expire_or_extend_sessions(14_000));
    assert_eq!(sessions.live_brokers(), BTreeSet::from([2]));
}

/// After its session expires, a broker sends two heartbeats without waiting for a response. Both
/// must wait for the controller's pending commands, which may fence the broker.
#[test]
fn a_heartbeat_after_session_expiry_waits_for_pending_decisions() {
    let mut sessions = sessions();
    sessions.start_sessions(&image([broker(1, 10), broker(2, 11)]), 100, 0);
    sessions.record_heartbeat(&heartbeat(2, 11, 100), 100, 9000);
    sessions.expire_or_extend_sessions(9000);
    let first =
        sessions.record_heartbeat(&heartbeat(1, 10, 100), 100, 9100).expect("it had run out");
    assert_eq!(sessions.record_heartbeat(&heartbeat(1, 10, 100), 100, 9101), Some(first));
    // Let broker 1's session expire and be renewed a second time. Completing the first renewal with
    // `decided` must not complete the second renewal.
    sessions.record_heartbeat(&heartbeat(2, 11, 100), 100, 18_000);
    sessions.expire_or_extend_sessions(18_200);
    let second =
        sessions.record_heartbeat(&heartbeat(1, 10, 100), 100, 18_300).expect("it had run out");
    sessions.release_held_responses(1, first);
    assert_eq!(sessions.record_heartbeat(&heartbeat(1, 10, 100), 100, 18_301), Some(second));
    sessions.release_held_responses(1, second);
    assert_eq!(sessions.record_heartbeat(&heartbeat(1, 10, 100), 100, 18_302), None);
}

#[test]
fn sessions_last_one_interval_longer_while_no_broker_sends_heartbeats() {
    let mut sessions = sessions();
    sessions.start_sessions(&image([broker(1, 10), broker(2, 11)]), 100, 0);
    sessions.record_heartbeat(&heartbeat(1, 10, 100), 100, 1500);
    // No broker is sending heartbeats, so the controller itself may be partitioned. `expire`
    // returns true to suggest a leadership transfer, and keeps both brokers alive.
    assert!(sessions.expire_or_extend_sessions(9000));
    assert_eq!(sessions.live_brokers(), BTreeSet::from([1, 2]));
    assert!(sessions.expire_or_extend_sessions(10_500));
    assert!(sessions.expire_or_extend_sessions(11_000));
    assert_eq!(sessions.live_brokers(), BTreeSet::from([1]));
    assert!(sessions.expire_or_extend_sessions(12_500));
    assert_eq!(sessions.live_brokers(), BTreeSet::new());
    assert_eq!(sessions.next_expiry_ms(), None);

    sessions.record_heartbeat(&heartbeat(2, 11, 100), 100, 15_000);
    assert_eq!(sessions.live_brokers(), BTreeSet::from([2]));
}

#[test]
fn a_takeover_gives_every_unfenced_broker_a_fresh_session() {
    let mut sessions = sessions();
    sessions.start_sessions(&image([broker(1, 10)]), 100, 0);
    let fenced = Broker { fenced: true, ..broker(3, 12) };
    sessions.start_sessions(&image([broker(2, 11), fenced]), 200, 50_000);
    assert_eq!(sessions.live_brokers(), BTreeSet::from([2]));
    assert_eq!(sessions.next_expiry_ms(), Some(59_000));
}

#[test]
fn a_resumed_controller_gives_the_brokers_a_whole_session_to_reconnect() {
    for resumed_ms in [9500, 14_000, 60_000] {
        let mut sessions = sessions();
        sessions.start_sessions(&image([broker(1, 10), broker(2, 11)]), 100, 0);
        sessions.expire_or_extend_sessions(resumed_ms);
        sessions.expire_or_extend_sessions(resumed_ms + 8999);
        assert_eq!(sessions.live_brokers(), BTreeSet::from([1, 2]), "{resumed_ms}");
        sessions.record_heartbeat(&heartbeat(1, 10, 100), 100, resumed_ms + 8999);
        sessions.expire_or_extend_sessions(resumed_ms + 9000);
        assert_eq!(sessions.live_brokers(), BTreeSet::from([1]), "{resumed_ms}");
    }
}

#[test]
fn a_late_expiry_is_postponed_by_its_lateness_if_another_broker_sends_heartbeats() {
    for (resumed_ms, expiry_ms) in [(9500, 11_500), (14_000, 19_000), (60_000, 69_000)] {
        let mut sessions = sessions();
        sessions.start_sessions(&image([broker(1, 10), broker(2, 11)]), 100, 0);
        sessions.record_heartbeat(&heartbeat(1, 10, 100), 100, resumed_ms);
        sessions.expire_or_extend_sessions(resumed_ms);
        assert_eq!(sessions.next_expiry_ms(), Some(expiry_ms), "{resumed_ms}");
    }
}

#[test]
fn a_session_is_extended_only_once_between_two_heartbeats() {
    let mut sessions = sessions();
    sessions.start_sessions(&image([broker(1, 10), broker(2, 11)]), 100, 0);
    // Simulate a long pause of the controller process, by not calling `expire` until 60 seconds
    // have passed.
    sessions.expire_or_extend_sessions(60_000);
    assert_eq!(sessions.live_brokers(), BTreeSet::from([1, 2]));
    sessions.record_heartbeat(&heartbeat(1, 10, 100), 100, 60_100);
    // The controller is paused again. Only broker 1 has sent a heartbeat since the first pause, so
    // only its session is extended again.
    sessions.expire_or_extend_sessions(90_000);
    assert_eq!(sessions.live_brokers(), BTreeSet::from([1]));
}

#[test]
fn a_broker_is_unfenced_once_it_has_applied_its_own_registration() {
    let fenced = Broker { fenced: true, ..broker(1, 10) };
    let image = image([fenced]);
    let mut sessions = sessions();
    sessions.start_sessions(&ClusterImage::default(), 90, 0);

    let behind = Heartbeat { applied: None, ..heartbeat(1, 10, 0) };
    sessions.record_heartbeat(&behind, 100, 0);
    assert_eq!(
        sessions.required_action(&behind, &image, &sessions.live_brokers()),
        HeartbeatAction::Nothing
    );
    let behind = heartbeat(1, 10, 99);
    sessions.record_heartbeat(&behind, 105, 0);
    assert!(!sessions.has_applied_registration(1));
    assert_eq!(
        sessions.required_action(&behind, &image, &sessions.live_brokers()),
        HeartbeatAction::Nothing
    );

    let ready = heartbeat(1, 10, 100);
    sessions.record_heartbeat(&ready, 110, 0);
    assert!(sessions.has_applied_registration(1));
    assert_eq!(
        sessions.required_action(&ready, &image, &sessions.live_brokers()),
        HeartbeatAction::Unfence
    );
    // A broker that is not in the set of live brokers (empty here) stays fenced, even though it
    // sends heartbeats.
    assert_eq!(
        sessions.required_action(&ready, &image, &BTreeSet::new()),
        HeartbeatAction::Nothing
    );
    let recovering = Heartbeat { want_fence: true, ..ready };
    assert_eq!(
        sessions.required_action(&recovering, &image, &sessions.live_brokers()),
        HeartbeatAction::Nothing
    );
}

#[test]
fn a_new_incarnation_must_catch_up_again() {
    let mut sessions = sessions();
    sessions.start_sessions(&image([broker(1, 10)]), 100, 0);
    sessions.record_heartbeat(&heartbeat(1, 10, 500), 500, 0);
    assert!(sessions.has_applied_registration(1));
    sessions.record_heartbeat(&heartbeat(1, 20, 599), 600, 0);
    assert!(!sessions.has_applied_registration(1));
}

#[test]
fn a_serving_broker_can_ask_to_be_fenced() {
    let image = image([broker(1, 10)]);
    let mut sessions = sessions();
    sessions.start_sessions(&image, 100, 0);
    let beat = Heartbeat { want_fence: true, ..heartbeat(1, 10, 100) };
    sessions.record_heartbeat(&beat, 100, 0);
    assert_eq!(
        sessions.required_action(&beat, &image, &sessions.live_brokers()),
        HeartbeatAction::Fence
    );
}

#[test]
fn controlled_shutdown_waits_until_active_brokers_apply_the_leader_changes() {
    let leave = Heartbeat { want_shutdown: true, ..heartbeat(1, 10, 100) };
    let mut image = image([broker(1, 10), broker(2, 11), broker(3, 12)]);
    image.apply(&partition(1, &[1, 2]));
    let mut sessions = sessions();
    sessions.start_sessions(&image, 100, 0);
    sessions.record_heartbeat(&leave, 100, 0);
    assert_eq!(
        sessions.required_action(&leave, &image, &sessions.live_brokers()),
        HeartbeatAction::BeginControlledShutdown
    );

    // Move the partition's leadership to broker 2 at metadata offset 101. Broker 1 may not shut
    // down until all other brokers have applied that offset.
    image.apply(&Record::Broker(Broker { in_controlled_shutdown: true, ..broker(1, 10) }));
    image.apply(&partition(2, &[2]));
    sessions.record_controlled_shutdown(1, 10, 101);
    sessions.record_heartbeat(&heartbeat(2, 11, 101), 101, 0);
    assert_eq!(
        sessions.required_action(&leave, &image, &sessions.live_brokers()),
        HeartbeatAction::Nothing
    );
    // Let broker 3's session expire, so that broker 1's controlled shutdown stops waiting for
    // broker 3 to apply the metadata.
    sessions.record_heartbeat(&heartbeat(2, 11, 101), 101, 5000);
    sessions.expire_or_extend_sessions(9000);
    assert_eq!(
        sessions.required_action(&leave, &image, &sessions.live_brokers()),
        HeartbeatAction::Leave
    );
}

#[test]
fn only_leaderships_that_can_move_hold_up_a_shutdown() {
    let leave = Heartbeat { want_shutdown: true, ..heartbeat(1, 10, 100) };
    let leaving = Broker { in_controlled_shutdown: true, ..broker(1, 10) };
    let mut image = image([leaving, Broker { fenced: true, ..broker(2, 11) }]);
    let mut sessions = sessions();
    sessions.start_sessions(&image, 100, 0);

    image.apply(&partition(1, &[1, 2]));
    assert_eq!(
        sessions.required_action(&leave, &image, &sessions.live_brokers()),
        HeartbeatAction::Leave
    );
    // Unfence broker 2 before broker 1's controlled shutdown completes. Broker 1 must then hand its
    // partition leadership over first.
    image.apply(&Record::Broker(broker(2, 11)));
    assert_eq!(
        sessions.required_action(&leave, &image, &sessions.live_brokers()),
        HeartbeatAction::BeginControlledShutdown
    );
    image.apply(&Record::Broker(Broker { fenced: true, ..broker(1, 10) }));
    assert_eq!(
        sessions.required_action(&leave, &image, &sessions.live_brokers()),
        HeartbeatAction::Leave
    );
}

#[test]
fn a_read_only_broker_leads_only_partitions_with_no_other_candidate() {
    let full = Heartbeat { want_fence: true, read_only: true, ..heartbeat(1, 10, 100) };
    let mut image = image([broker(1, 10), broker(2, 11)]);
    image.apply(&partition(1, &[1]));
    let mut sessions = sessions();
    sessions.start_sessions(&image, 100, 0);
    sessions.record_heartbeat(&full, 100, 0);
    let action = |beat: &Heartbeat, image: &_| {
        sessions.required_action(beat, image, &sessions.live_brokers())
    };
    assert_eq!(action(&full, &image), HeartbeatAction::BeginControlledShutdown);
    image.apply(&Record::Broker(Broker { in_controlled_shutdown: true, ..broker(1, 10) }));
    assert_eq!(action(&full, &image), HeartbeatAction::Nothing);
    assert_eq!(
        action(&heartbeat(1, 10, 100), &image),
        HeartbeatAction::Unfence,
        "it has space again"
    );
    image.apply(&partition(2, &[2]));
    assert_eq!(action(&full, &image), HeartbeatAction::Fence);
    image.apply(&Record::Broker(Broker { fenced: true, ..broker(1, 10) }));
    assert_eq!(action(&full, &image), HeartbeatAction::Nothing);
}

#[test]
fn a_read_only_broker_is_not_unfenced_for_an_offline_replica() {
    let full = Heartbeat { want_fence: true, read_only: true, ..heartbeat(1, 10, 100) };
    let mut image = image([Broker { fenced: true, ..broker(1, 10) }]);
    let mut sessions = sessions();
    sessions.record_heartbeat(&full, 100, 0);
    let eligible = Partition {
        elr: vec![1].into(),
        ..contract::partition("orders", 0, &[1]).without_leader_isr_and_elr()
    };
    for (state, expected) in [
        (ReplicaState::ReadOnly, HeartbeatAction::Unfence),
        (ReplicaState::Offline, HeartbeatAction::Nothing),
    ] {
        let states = eligible.states.with_replica_state(1, state);
        image.apply(&Record::from(Partition { states, ..eligible.clone() }));
        assert_eq!(sessions.required_action(&full, &image, &sessions.live_brokers()), expected);
    }
}
