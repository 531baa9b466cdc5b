//! Suspends openraft's timer ticks while no timer can expire, to save CPU.
//!
//! openraft wakes twenty times a second to check its timers, which is most of the work of a
//! controller in an idle cluster. A follower's only timer is the leader lease, which every message
//! from the leader resets. Its ticks therefore resume only after half a lease without a message. A
//! leader needs no ticks, because this module triggers its heartbeats. Candidates, and followers
//! without a leader, always tick.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;

use crate::config::Timing;
use crate::types::{NodeKey, Raft};

/// The sender and the time of the last message received from a leader.
#[derive(Debug, Default)]
pub(crate) struct LeaderContact(Mutex<Option<(NodeKey, Instant)>>);

impl LeaderContact {
    /// Records that a message from `from` was accepted.
    pub(crate) fn record(&self, from: NodeKey) {
        *locks::lock(&self.0) = Some((from, Instant::now()));
    }

    /// The time since the last message from `leader`, or `None` if the last message came from
    /// another controller.
    fn time_since(&self, leader: NodeKey) -> Option<Duration> {
        let last = *locks::lock(&self.0);
        last.filter(|(from, _)| *from == leader).map(|(_, at)| at.elapsed())
    }
}

/// What this controller currently needs a timer for.
enum Need {
    /// openraft's ticks can be suspended for this long, because no raft timer can expire sooner.
    Nothing(Duration),
    /// The leader must send the next heartbeat.
    Heartbeat,
    /// openraft must keep ticking, because the election timeout may expire.
    Election,
}

/// Suspends and resumes the ticks of `raft` until it is shut down.
pub(crate) async fn run(raft: Raft, leader_contact: Arc<LeaderContact>, timing: Timing) {
    let silence_max = timing.lease / 2;
    let mut metrics = raft.server_metrics();
    loop {
        let need = {
            let metrics = metrics.borrow_watched();
            let leader = metrics.current_leader.filter(|_| metrics.state == ServerState::Follower);
            let silence = leader.and_then(|leader| leader_contact.time_since(leader));
            match silence.and_then(|silence| silence_max.checked_sub(silence)) {
                Some(left) if !left.is_zero() => Need::Nothing(left),
                _ if metrics.state == ServerState::Leader => Need::Heartbeat,
                _ => Need::Election,
            }
        };
        raft.runtime_config().tick(matches!(need, Need::Election));
        let again = match need {
            Need::Nothing(left) => left,
            Need::Heartbeat => {
                if raft.trigger().heartbeat().await.is_err() {
                    return;
                }
                timing.heartbeat
            }
            Need::Election => silence_max,
        };
        // Wait for a change in raft's state or the timeout. Exit if the channel closes, which means
        // that raft has shut down.
        let changed = tokio::time::timeout(again, metrics.changed());
        if changed.await.is_ok_and(|changed| changed.is_err()) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn only_the_last_sender_has_a_contact_time() {
        let key = |id: i32| NodeKey { id, directory_id: Uuid::from_u128(id as u128) };
        let leader_contact = LeaderContact::default();
        assert_eq!(leader_contact.time_since(key(1)), None);
        leader_contact.record(key(1));
        assert!(leader_contact.time_since(key(1)).is_some());
        leader_contact.record(key(2));
        assert_eq!(leader_contact.time_since(key(1)), None);
        assert!(leader_contact.time_since(key(2)).is_some());
    }
}
