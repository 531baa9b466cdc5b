//! Tests both sides of the lease.

use tokio::time::Instant;
use uuid::Uuid;

use super::*;
use crate::config::Timing;
use crate::types::Vote;

const TIMING: Timing = Timing { election_timeout: ms(1000), lease: ms(600), heartbeat: ms(250) };

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

fn key(id: i32) -> NodeKey {
    NodeKey { id, directory_id: Uuid::nil() }
}

fn vote(term: u64) -> Vote {
    Vote::new_committed(term, key(1))
}

fn leader_of(voters: i32) -> LeaderLease {
    let mut lease = LeaderLease::new(key(1), TIMING);
    lease.set_voters(&[(1..=voters).map(key).collect()]);
    lease
}

/// Exchanges one heartbeat with voter `id`, and returns the time of the response.
fn heartbeat(lease: &mut LeaderLease, id: i32, sent_at: Instant, round_trip: Duration) -> Instant {
    let (from, leader, now) = (key(id), vote(1), sent_at + round_trip);
    let granted = lease.to_request(leader, from, sent_at);
    lease.on_round_trip(from, sent_at, now);
    lease.on_acknowledged(Acknowledgement { from, leader, sent_at, granted }, now);
    now
}

#[test]
fn a_change_of_voters_needs_both_majorities() {
    let sets = [BTreeSet::from([1, 2, 3].map(key)), BTreeSet::from([3, 4, 5, 6].map(key))];
    assert_eq!(reached_by_majority(&sets, |it| it.id), Some(2));
    assert_eq!(reached_by_majority(&sets, |it| -it.id), Some(-5));
    assert_eq!(reached_by_majority(&[], |it| it.id), None);
}

#[test]
fn the_lease_has_no_gap_up_to_the_longest_round_trip() {
    for round_trip in (0..=TIMING.round_trip_max().as_millis() as u64).step_by(20).map(ms) {
        let (mut lease, mut now) = (leader_of(3), Instant::now());
        for round in 0..20 {
            let until = lease.valid_until(vote(1), now);
            let answered = heartbeat(&mut lease, 2, now, round_trip);
            assert!(round < 2 || until > Some(answered), "{round_trip:?}, round {round}");
            now = answered.max(now + TIMING.heartbeat);
        }
        assert_eq!(lease.too_distant(now), []);
    }
}

#[test]
fn only_a_lasting_delay_is_too_distant() {
    let mut lease = leader_of(3);
    let mut now = heartbeat(&mut lease, 2, Instant::now(), ms(1));
    for expected in [0, 0, 1] {
        now = heartbeat(&mut lease, 2, now, ms(1900));
        assert_eq!(lease.too_distant(now).len(), expected);
    }
    assert_eq!(lease.too_distant(now + ms(60_000)), []);
}

#[test]
fn one_pause_lengthens_one_request() {
    let mut lease = leader_of(3);
    let now = heartbeat(&mut lease, 2, Instant::now(), ms(900));
    assert_eq!(lease.to_request(vote(1), key(2), now), ms(2500));
    let now = heartbeat(&mut lease, 2, now, ms(1));
    assert_eq!(lease.to_request(vote(1), key(2), now), TIMING.lease);
}

#[test]
fn a_leader_asks_for_a_lease_only_while_a_majority_responds() {
    let mut lease = leader_of(5);
    let now = heartbeat(&mut lease, 2, Instant::now(), ms(1));
    assert_eq!(lease.to_request(vote(1), key(2), now), Duration::ZERO);
    let now = heartbeat(&mut lease, 3, now, ms(1));
    assert_eq!(lease.to_request(vote(1), key(2), now), TIMING.lease);
    assert_eq!(lease.valid_until(vote(1), now), None, "nothing is granted yet");
}

#[test]
fn a_lease_ends_with_its_term_its_connection_or_a_transfer() {
    let granted = || {
        let (mut lease, now) = (leader_of(3), Instant::now());
        lease.on_vote_granted(key(2), now);
        let now = heartbeat(&mut lease, 2, now, ms(1));
        assert_eq!(lease.valid_until(vote(1), now), Some(now + ms(599)));
        (lease, now)
    };
    let (mut lease, now) = granted();
    assert_eq!(lease.valid_until(vote(2), now), None);
    lease.on_connection_lost(key(2));
    assert_eq!(lease.valid_until(vote(1), now), None);
    let (mut lease, now) = granted();
    lease.on_transfer(vote(1));
    assert!(!lease.has_majority(vote(1), now));
}

#[test]
fn a_leader_has_no_majority_once_it_has_seen_a_later_vote() {
    let mut lease = leader_of(3);
    let now = heartbeat(&mut lease, 2, Instant::now(), ms(1));
    assert!(lease.has_majority(vote(1), now));
    // The successor rejects a heartbeat before its vote request arrives.
    lease.on_transfer(vote(1));
    for later in [Vote::new(2, key(2)), Vote::new_committed(2, key(2)), Vote::new(2, key(1))] {
        assert!(!lease.has_majority(later, now), "{later}");
    }
}

#[test]
fn a_released_promise_is_renewed_by_the_next_request() {
    let now = Instant::now();
    let mut lease = VoterLease::new(key(2), Vote::new(0, key(2)), TIMING, now);
    assert_eq!(lease.grant(vote(1), None, now), TIMING.lease);
    lease.release(vote(1), now);
    assert_eq!(lease.bound_to(vote(1), now), None);
    lease.grant(vote(1), Some(ms(600)), now);
    assert_eq!(lease.bound_to(vote(1), now + ms(599)), Some(vote(1)));
    assert_eq!(lease.bound_to(vote(2), now), None);
}

#[test]
fn a_later_request_never_shortens_a_promise() {
    let now = Instant::now();
    let mut lease = VoterLease::new(key(2), vote(2), TIMING, now);
    assert_eq!(lease.promised_until(vote(2)), Some(now + TIMING.lease_max()));
    assert_eq!(lease.grant(vote(2), Some(ms(2000)), now), ms(2000));
    for (leader, requested) in [(vote(2), 600), (vote(2), 0), (vote(1), 3000)] {
        lease.grant(leader, Some(ms(requested)), now);
        assert_eq!(lease.promised_until(vote(2)), Some(now + ms(2000)));
    }
    assert_eq!(lease.grant(vote(2), Some(Duration::MAX), now), TIMING.lease_max());
}
