//! Proof that this broker still counts as alive, by its own monotonic clock.
//!
//! A lease runs from the moment a question was *sent* whose answer arrived: whoever answered cannot
//! have counted from an earlier one. Who cannot renew stops by itself and does not wait to be told.
//!
//! Once a lease has run out, an answer alone does not bring it back: the broker may have been replaced
//! meanwhile, and would act on what it knew before. It must have applied what the controller has
//! decided since.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Whose answers renew a lease.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeaseSource {
    /// The active controller, by heartbeats.
    Controller,
    /// The ensemble at this connect string, by the session that holds this broker's znode.
    Ensemble(String),
}

/// Until when a witness vouches for this broker.
#[derive(Clone, Copy, Debug)]
struct Vouched {
    until_ms: i64,
    /// False: it is held ahead of a switch, and will count later.
    counts: bool,
}

/// Shared between those who renew and the request path, which asks.
///
/// With several witnesses all of them must have answered: any one of them may be the one that counts.
#[derive(Debug, Default)]
pub struct Lease {
    /// A witness that is not here is not asked.
    vouched: Mutex<BTreeMap<LeaseSource, Vouched>>,
    valid_until_ms: AtomicI64,
    /// When it ran out, while the broker has not caught up since; 0: it has.
    lapsed_at_ms: AtomicI64,
    /// For how long the controllers believe in a broker that has fallen silent; 0: not heard yet.
    session_ms: AtomicI64,
    suspended: AtomicBool,
}

impl Lease {
    /// The witnesses from now on, and whether each of them counts. A new one has not vouched yet.
    ///
    /// One that begins to count while it does not vouch is a lease that ran out: the controllers may have
    /// given up this broker for it already.
    pub fn require(&self, witnesses: impl IntoIterator<Item = (LeaseSource, bool)>, now_ms: i64) {
        let mut vouched = self.vouched();
        let before = std::mem::take(&mut *vouched);
        *vouched = witnesses
            .into_iter()
            .map(|(witness, counts)| {
                let until_ms = before.get(&witness).map_or(0, |it| it.until_ms);
                (witness, Vouched { until_ms, counts })
            })
            .collect();
        let was_valid_until_ms = self.valid_until_ms.load(Ordering::Relaxed);
        self.publish(&vouched);
        if was_valid_until_ms > 0 && self.valid_until_ms.load(Ordering::Relaxed) < now_ms {
            self.note_lapse(was_valid_until_ms.min(now_ms - 1));
        }
    }

    /// The witness answered a question that was sent at `sent_ms` (monotonic).
    pub fn renew(&self, witness: &LeaseSource, sent_ms: i64, duration_ms: i64, now_ms: i64) {
        let mut vouched = self.vouched();
        let until = self.valid_until_ms.load(Ordering::Relaxed);
        if until > 0 && now_ms > until {
            self.note_lapse(until);
        }
        if *witness == LeaseSource::Controller {
            self.session_ms.store(duration_ms, Ordering::Relaxed);
        }
        if let Some(it) = vouched.get_mut(witness) {
            it.until_ms = it.until_ms.max(sent_ms + duration_ms);
            self.publish(&vouched);
        }
    }

    /// The lease ran out at `at_ms`, unless it had run out before.
    fn note_lapse(&self, at_ms: i64) {
        if self.lapsed_at_ms.load(Ordering::Relaxed) == 0 {
            self.lapsed_at_ms.store(at_ms.max(1), Ordering::Relaxed);
        }
    }

    /// The witness vouches for somebody else, or for nobody.
    pub fn lapse(&self, witness: &LeaseSource, now_ms: i64) {
        let mut vouched = self.vouched();
        if let Some(it) = vouched.get_mut(witness) {
            it.until_ms = it.until_ms.min(now_ms - 1);
            self.publish(&vouched);
        }
    }

    /// The broker has applied everything that was decided before an answer of the controller.
    pub fn caught_up(&self) {
        let _vouched = self.vouched();
        self.lapsed_at_ms.store(0, Ordering::Relaxed);
        self.suspended.store(false, Ordering::Relaxed);
    }

    /// The metadata stream has ended. If the broker's port also refuses the controller, as behind a failed proxy, the
    /// controller replaces it before the lease expires. Lasts until [`Lease::caught_up`].
    pub fn suspend(&self) {
        self.suspended.store(true, Ordering::Relaxed);
    }

    /// Whether the broker may have been replaced although its lease is valid.
    pub fn is_suspended(&self) -> bool {
        self.suspended.load(Ordering::Relaxed)
    }

    /// Whether everybody who counts vouches for this broker. False before anybody does.
    pub fn is_valid(&self, now_ms: i64) -> bool {
        now_ms <= self.valid_until_ms()
    }

    /// For how long the controllers believe in a broker that has fallen silent; `None`: not known yet.
    pub fn session_ms(&self) -> Option<i64> {
        Some(self.session_ms.load(Ordering::Relaxed)).filter(|it| *it > 0)
    }

    /// When it ran out, or will.
    pub fn valid_until_ms(&self) -> i64 {
        match self.lapsed_at_ms.load(Ordering::Relaxed) {
            0 => self.valid_until_ms.load(Ordering::Relaxed),
            lapsed_at_ms => lapsed_at_ms,
        }
    }

    fn publish(&self, vouched: &BTreeMap<LeaseSource, Vouched>) {
        let counting = vouched.values().filter(|it| it.counts);
        let until = counting.map(|it| it.until_ms).min().unwrap_or_default();
        self.valid_until_ms.store(until, Ordering::Relaxed);
    }

    fn vouched(&self) -> MutexGuard<'_, BTreeMap<LeaseSource, Vouched>> {
        self.vouched.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counting(witnesses: &[&LeaseSource]) -> Vec<(LeaseSource, bool)> {
        witnesses.iter().map(|witness| ((*witness).clone(), true)).collect()
    }

    #[test]
    fn everybody_who_counts_must_vouch() {
        let lease = Lease::default();
        let (controller, ensemble) = (LeaseSource::Controller, LeaseSource::Ensemble("a:1".into()));
        lease.renew(&controller, 100, 50, 100);
        assert!(!lease.is_valid(100), "nobody said that heartbeats count");
        lease.require(counting(&[&controller]), 100);
        lease.renew(&controller, 100, 50, 100);
        assert!(lease.is_valid(150) && !lease.is_valid(151));
        lease.renew(&controller, 90, 50, 110);
        assert!(lease.is_valid(150), "an answer that comes late takes nothing back");
        lease.lapse(&controller, 120);
        assert!(!lease.is_valid(120));
        assert_eq!(lease.valid_until_ms(), 119, "until then it was valid");

        // A broker that has just started waits for the answers of all, and has missed nothing.
        let lease = Lease::default();
        lease.require(counting(&[&controller, &ensemble]), 100);
        lease.renew(&controller, 100, 50, 100);
        assert!(!lease.is_valid(100), "the ensemble has not answered");
        lease.renew(&ensemble, 110, 20, 112);
        assert!(lease.is_valid(130) && !lease.is_valid(131));
    }

    #[test]
    fn a_witness_is_kept_ahead_of_a_switch_and_counts_after_it() {
        let lease = Lease::default();
        let (controller, ensemble) = (LeaseSource::Controller, LeaseSource::Ensemble("a:1".into()));
        lease.require([(controller.clone(), true), (ensemble.clone(), false)], 100);
        lease.renew(&controller, 100, 50, 100);
        assert!(lease.is_valid(150), "the ensemble does not count yet");
        lease.renew(&ensemble, 110, 20, 112);
        lease.require(counting(&[&controller, &ensemble]), 120);
        assert!(lease.is_valid(130) && !lease.is_valid(131), "nothing was interrupted");
        lease.require(counting(&[&controller]), 125);
        assert!(lease.is_valid(150));
    }

    #[test]
    fn a_witness_that_does_not_vouch_when_it_begins_to_count_ends_the_lease() {
        for vouched_before in [false, true] {
            let lease = Lease::default();
            let (controller, ensemble) =
                (LeaseSource::Controller, LeaseSource::Ensemble("a:1".into()));
            lease.require([(controller.clone(), true), (ensemble.clone(), false)], 100);
            lease.renew(&controller, 100, 50, 100);
            if vouched_before {
                lease.renew(&ensemble, 100, 10, 100);
            }
            lease.require(counting(&[&controller, &ensemble]), 120);
            lease.renew(&ensemble, 121, 20, 122);
            assert!(!lease.is_valid(122), "somebody else may lead since the switch");
            lease.caught_up();
            assert!(lease.is_valid(122));
        }
    }

    #[test]
    fn an_answer_after_the_end_counts_only_with_the_news() {
        let lease = Lease::default();
        lease.require(counting(&[&LeaseSource::Controller]), 100);
        lease.renew(&LeaseSource::Controller, 100, 50, 101);
        lease.renew(&LeaseSource::Controller, 160, 50, 161);
        assert!(!lease.is_valid(161), "somebody else may lead since 150");
        assert_eq!(lease.valid_until_ms(), 150);
        lease.caught_up();
        assert!(lease.is_valid(210) && !lease.is_valid(211));
    }
}
