//! Tests of broker heartbeat sessions, with timestamps passed in instead of a clock.

use std::collections::BTreeSet;

use controller_core::liveness::{Beat, HeartbeatAction, Sessions};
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

fn beat(id: i32, broker_epoch: i64, applied: u64) -> Beat {
    let applied = Some(applied);
    Beat { id, broker_epoch, applied, want_fence: false, want_shutdown: false, read_only: false }
}

fn sessions() -> Sessions {
    Sessions::new(TIMEOUT_MS, INTERVAL_MS)
}

#[test]
fn a_session_ends_when_no_heartbeat_renews_it() {
    let mut sessions = sessions();
    sessions.begin(&image([broker(1, 10), broker(2, 11)]), 100, 0);
    sessions.beat(&beat(1, 10, 100), 100, 5000);
    assert_eq!(sessions.next_expiry_ms(), Some(9000));

    sessions.expire(8999);
    assert_eq!(sessions.live(), BTreeSet::from([1, 2]));
    sessions.expire(9000);
    assert_eq!(sessions.live(), BTreeSet::from([1]));
    assert_eq!(sessions.next_expiry_ms(), Some(14_000));
    sessions.beat(&beat(2, 11, 100), 100, 13_000);
    assert!(!sessions.expire(14_000));
    assert_eq!(sessions.live(), BTreeSet::from([2]));
}

/// After its session expires, a broker sends two heartbeats without waiting for a response. Both
/// must wait for the controller's pending commands, which may fence the broker.
#[test]
fn a_heartbeat_after_session_expiry_waits_for_pending_decisions() {
    let mut sessions = sessions();
    sessions.begin(&image([broker(1, 10), broker(2, 11)]), 100, 0);
    sessions.beat(&beat(2, 11, 100), 100, 9000);
    sessions.expire(9000);
    let first = sessions.beat(&beat(1, 10, 100), 100, 9100).expect("it had run out");
    assert_eq!(sessions.beat(&beat(1, 10, 100), 100, 9101), Some(first));
    // Let broker 1's session expire and be renewed a second time. Completing the first renewal with
    // `decided` must not complete the second renewal.
    sessions.beat(&beat(2, 11, 100), 100, 18_000);
    sessions.expire(18_200);
    let second = sessions.beat(&beat(1, 10, 100), 100, 18_300).expect("it had run out");
    sessions.decided(1, first);
    assert_eq!(sessions.beat(&beat(1, 10, 100), 100, 18_301), Some(second));
    sessions.decided(1, second);
    assert_eq!(sessions.beat(&beat(1, 10, 100), 100, 18_302), None);
}

#[test]
fn sessions_last_one_interval_longer_while_no_broker_sends_heartbeats() {
    let mut sessions = sessions();
    sessions.begin(&image([broker(1, 10), broker(2, 11)]), 100, 0);
    sessions.beat(&beat(1, 10, 100), 100, 1500);
    // No broker is sending heartbeats, so the controller itself may be partitioned. `expire`
    // returns true to suggest a leadership transfer, and keeps both brokers alive.
    assert!(sessions.expire(9000));
    assert_eq!(sessions.live(), BTreeSet::from([1, 2]));
    assert!(sessions.expire(10_500));
    assert!(sessions.expire(11_000));
    assert_eq!(sessions.live(), BTreeSet::from([1]));
    assert!(sessions.expire(12_500));
    assert_eq!(sessions.live(), BTreeSet::new());
    assert_eq!(sessions.next_expiry_ms(), None);

    sessions.beat(&beat(2, 11, 100), 100, 15_000);
    assert_eq!(sessions.live(), BTreeSet::from([2]));
}

#[test]
fn a_takeover_gives_every_unfenced_broker_a_fresh_session() {
    let mut sessions = sessions();
    sessions.begin(&image([broker(1, 10)]), 100, 0);
    let fenced = Broker { fenced: true, ..broker(3, 12) };
    sessions.begin(&image([broker(2, 11), fenced]), 200, 50_000);
    assert_eq!(sessions.live(), BTreeSet::from([2]));
    assert_eq!(sessions.next_expiry_ms(), Some(59_000));
}

#[test]
fn brokers_get_one_more_interval_after_a_controller_stall() {
    let mut sessions = sessions();
    sessions.begin(&image([broker(1, 10), broker(2, 11)]), 100, 0);
    // Simulate a long pause of the controller process, by not calling `expire` until 60 seconds
    // have passed.
    sessions.expire(60_000);
    assert_eq!(sessions.live(), BTreeSet::from([1, 2]));
    sessions.beat(&beat(1, 10, 100), 100, 60_100);
    // The controller is paused again. Only broker 1 has sent a heartbeat since the first pause, so
    // only its session is extended again.
    sessions.expire(90_000);
    assert_eq!(sessions.live(), BTreeSet::from([1]));
}

#[test]
fn a_broker_is_unfenced_once_it_has_applied_its_own_registration() {
    let fenced = Broker { fenced: true, ..broker(1, 10) };
    let image = image([fenced]);
    let mut sessions = sessions();
    sessions.begin(&ClusterImage::default(), 90, 0);

    let behind = Beat { applied: None, ..beat(1, 10, 0) };
    sessions.beat(&behind, 100, 0);
    assert_eq!(sessions.action(&behind, &image, &sessions.live()), HeartbeatAction::Nothing);
    let behind = beat(1, 10, 99);
    sessions.beat(&behind, 105, 0);
    assert!(!sessions.is_caught_up(1));
    assert_eq!(sessions.action(&behind, &image, &sessions.live()), HeartbeatAction::Nothing);

    let ready = beat(1, 10, 100);
    sessions.beat(&ready, 110, 0);
    assert!(sessions.is_caught_up(1));
    assert_eq!(sessions.action(&ready, &image, &sessions.live()), HeartbeatAction::Unfence);
    // A broker that is not in the set of live brokers (empty here) stays fenced, even though it
    // sends heartbeats.
    assert_eq!(sessions.action(&ready, &image, &BTreeSet::new()), HeartbeatAction::Nothing);
    let recovering = Beat { want_fence: true, ..ready };
    assert_eq!(sessions.action(&recovering, &image, &sessions.live()), HeartbeatAction::Nothing);
}

#[test]
fn a_new_incarnation_must_catch_up_again() {
    let mut sessions = sessions();
    sessions.begin(&image([broker(1, 10)]), 100, 0);
    sessions.beat(&beat(1, 10, 500), 500, 0);
    assert!(sessions.is_caught_up(1));
    sessions.beat(&beat(1, 20, 599), 600, 0);
    assert!(!sessions.is_caught_up(1));
}

#[test]
fn a_serving_broker_can_ask_to_be_fenced() {
    let image = image([broker(1, 10)]);
    let mut sessions = sessions();
    sessions.begin(&image, 100, 0);
    let beat = Beat { want_fence: true, ..beat(1, 10, 100) };
    sessions.beat(&beat, 100, 0);
    assert_eq!(sessions.action(&beat, &image, &sessions.live()), HeartbeatAction::Fence);
}

#[test]
fn controlled_shutdown_waits_until_active_brokers_apply_the_leader_changes() {
    let leave = Beat { want_shutdown: true, ..beat(1, 10, 100) };
    let mut image = image([broker(1, 10), broker(2, 11), broker(3, 12)]);
    image.apply(&partition(1, &[1, 2]));
    let mut sessions = sessions();
    sessions.begin(&image, 100, 0);
    sessions.beat(&leave, 100, 0);
    assert_eq!(
        sessions.action(&leave, &image, &sessions.live()),
        HeartbeatAction::BeginControlledShutdown
    );

    // Move the partition's leadership to broker 2 at metadata offset 101. Broker 1 may not shut
    // down until all other brokers have applied that offset.
    image.apply(&Record::Broker(Broker { in_controlled_shutdown: true, ..broker(1, 10) }));
    image.apply(&partition(2, &[2]));
    sessions.shutdown_began(1, 10, 101);
    sessions.beat(&beat(2, 11, 101), 101, 0);
    assert_eq!(sessions.action(&leave, &image, &sessions.live()), HeartbeatAction::Nothing);
    // Let broker 3's session expire, so that broker 1's controlled shutdown stops waiting for
    // broker 3 to apply the metadata.
    sessions.beat(&beat(2, 11, 101), 101, 5000);
    sessions.expire(9000);
    assert_eq!(sessions.action(&leave, &image, &sessions.live()), HeartbeatAction::Leave);
}

#[test]
fn only_leaderships_that_can_move_hold_up_a_shutdown() {
    let leave = Beat { want_shutdown: true, ..beat(1, 10, 100) };
    let leaving = Broker { in_controlled_shutdown: true, ..broker(1, 10) };
    let mut image = image([leaving, Broker { fenced: true, ..broker(2, 11) }]);
    let mut sessions = sessions();
    sessions.begin(&image, 100, 0);

    image.apply(&partition(1, &[1, 2]));
    assert_eq!(sessions.action(&leave, &image, &sessions.live()), HeartbeatAction::Leave);
    // Unfence broker 2 before broker 1's controlled shutdown completes. Broker 1 must then hand its
    // partition leadership over first.
    image.apply(&Record::Broker(broker(2, 11)));
    assert_eq!(
        sessions.action(&leave, &image, &sessions.live()),
        HeartbeatAction::BeginControlledShutdown
    );
    image.apply(&Record::Broker(Broker { fenced: true, ..broker(1, 10) }));
    assert_eq!(sessions.action(&leave, &image, &sessions.live()), HeartbeatAction::Leave);
}

#[test]
fn a_read_only_broker_leads_only_what_no_other_can() {
    let full = Beat { want_fence: true, read_only: true, ..beat(1, 10, 100) };
    let mut image = image([broker(1, 10), broker(2, 11)]);
    image.apply(&partition(1, &[1]));
    let mut sessions = sessions();
    sessions.begin(&image, 100, 0);
    sessions.beat(&full, 100, 0);
    let action = |beat: &Beat, image: &_| sessions.action(beat, image, &sessions.live());
    assert_eq!(action(&full, &image), HeartbeatAction::BeginControlledShutdown);
    image.apply(&Record::Broker(Broker { in_controlled_shutdown: true, ..broker(1, 10) }));
    assert_eq!(action(&full, &image), HeartbeatAction::Nothing);
    assert_eq!(action(&beat(1, 10, 100), &image), HeartbeatAction::Unfence, "it has space again");
    image.apply(&partition(2, &[2]));
    assert_eq!(action(&full, &image), HeartbeatAction::Fence);
    image.apply(&Record::Broker(Broker { fenced: true, ..broker(1, 10) }));
    assert_eq!(action(&full, &image), HeartbeatAction::Nothing);
}

#[test]
fn a_read_only_broker_is_not_unfenced_for_an_offline_replica() {
    let full = Beat { want_fence: true, read_only: true, ..beat(1, 10, 100) };
    let mut image = image([Broker { fenced: true, ..broker(1, 10) }]);
    let mut sessions = sessions();
    sessions.beat(&full, 100, 0);
    let eligible =
        Partition { elr: vec![1].into(), ..contract::partition("orders", 0, &[1]).without_isr() };
    for (state, expected) in [
        (ReplicaState::ReadOnly, HeartbeatAction::Unfence),
        (ReplicaState::Offline, HeartbeatAction::Nothing),
    ] {
        let states = eligible.states.with(1, state);
        image.apply(&Record::from(Partition { states, ..eligible.clone() }));
        assert_eq!(sessions.action(&full, &image, &sessions.live()), expected);
    }
}
