//! A voter's side of the lease: how long it must neither vote nor campaign.

use std::collections::BTreeMap;
use std::time::Duration;

use mutants::Mutant;
use tokio::time::Instant;

use crate::config::Timing;
use crate::types::{NodeKey, Vote};

#[derive(Debug)]
pub(crate) struct VoterLease {
    timing: Timing,
    promise: Option<Promise>,
    /// The number of open AppendEntries streams from each controller that has any.
    streams: BTreeMap<NodeKey, usize>,
    /// The round trip to the leader, judging by the lease that it last asked for.
    round_trip: Duration,
}

#[derive(Clone, Copy, Debug)]
struct Promise {
    leader: Vote,
    until: Instant,
    origin: Origin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    Requested,
    /// This voter has restarted, and may have granted a lease before.
    Assumed,
    Released,
}

impl VoterLease {
    /// The state after a start with the stored vote `own`. Promises are not stored, so a follower
    /// assumes the longest, until it hears from its leader.
    pub(crate) fn new(me: NodeKey, own: Vote, timing: Timing, now: Instant) -> Self {
        let is_follower = own.committed && own.leader_id.voted_for != me;
        let promise =
            Promise { leader: own, until: now + timing.lease_max(), origin: Origin::Assumed };
        let promise = is_follower.then_some(promise);
        Self { timing, promise, streams: BTreeMap::new(), round_trip: Duration::ZERO }
    }

    /// Handles an AppendEntries request, and returns the lease that it grants. A leader of an
    /// earlier release requests nothing, and relies on the shortest lease.
    pub(crate) fn grant(
        &mut self,
        leader: Vote,
        requested: Option<Duration>,
        now: Instant,
    ) -> Duration {
        let granted = requested.unwrap_or(self.timing.lease).min(self.timing.lease_max());
        let mut until = now + granted;
        match self.promise {
            Some(known) if known.leader > leader => return Duration::ZERO,
            Some(known) if known.leader == leader => match known.origin {
                Origin::Released if mutants::active(Mutant::KeepSuspicion) => return granted,
                Origin::Assumed => {}
                _ if granted.is_zero() => return granted,
                Origin::Requested | Origin::Released => until = until.max(known.until),
            },
            _ => {}
        }
        self.promise = Some(Promise { leader, until, origin: Origin::Requested });
        self.round_trip = self.timing.round_trip_for(granted);
        granted
    }

    /// Ends the promise to a leader that has exited or resigned. If that was a mistake, the
    /// leader's next request renews the promise.
    pub(crate) fn release(&mut self, leader: Vote, now: Instant) {
        if let Some(promise) = self.promise.as_mut().filter(|it| it.leader == leader) {
            *promise = Promise { leader, until: promise.until.min(now), origin: Origin::Released };
        }
    }

    /// The end of the last promise, which may have passed. `None` if this voter has moved on to
    /// the later vote `own`.
    pub(crate) fn promised_until(&self, own: Vote) -> Option<Instant> {
        self.promise.filter(|it| !own.gt(&it.leader)).map(|it| it.until)
    }

    /// The leader that holds an unexpired lease from this voter, if any.
    pub(crate) fn bound_to(&self, own: Vote, now: Instant) -> Option<Vote> {
        self.promise.filter(|_| self.promised_until(own) > Some(now)).map(|it| it.leader)
    }

    pub(crate) fn round_trip(&self) -> Duration {
        self.round_trip
    }

    pub(crate) fn has_stream_from(&self, peer: NodeKey) -> bool {
        self.streams.contains_key(&peer)
    }

    pub(crate) fn on_stream_opened(&mut self, from: NodeKey) {
        *self.streams.entry(from).or_default() += 1;
    }

    pub(crate) fn on_stream_ended(&mut self, from: NodeKey) {
        self.streams.entry(from).and_modify(|count| *count -= 1);
        self.streams.retain(|_, count| *count > 0);
    }
}
