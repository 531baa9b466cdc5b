//! The broker's lease: the period during which the controllers are sure to consider the broker
//! alive, measured on the broker's monotonic clock.
//!
//! A renewal counts from the time its request was *sent*, because the responder cannot have started
//! its timer earlier. A broker that cannot renew its lease fences itself without waiting for the
//! controller.
//!
//! A response alone does not restore an expired lease, because the broker may have lost its
//! leaderships meanwhile and would act on stale metadata. The broker must first catch up with the
//! controller's metadata.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Mutex, MutexGuard};

use util::locks;

/// A service that confirms this broker's liveness, and so renews its lease.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LeaseSource {
    /// The active controller, through heartbeats.
    Controller,
    /// The ZooKeeper ensemble at this connect string, through the session that holds this broker's
    /// znode.
    Ensemble(String),
}

/// Until when one [`LeaseSource`] (the controller or ZooKeeper) considers this broker alive.
#[derive(Clone, Copy, Debug)]
struct LeaseGrant {
    until_ms: i64,
    /// Whether the broker's lease expires when `until_ms` passes. False for a lease source that is
    /// only renewed in preparation for a switch between ZooKeeper and Raft.
    counts: bool,
}

/// The broker's lease (the period during which the controller considers it alive), shared between
/// the tasks that renew it and the request handlers that check it.
///
/// If the lease has several sources (heartbeats and ZooKeeper), each must be renewed, because the
/// controller may use any of them to fence the broker.
#[derive(Debug, Default)]
pub struct Lease {
    /// Until when each required lease source (the controller or ZooKeeper) considers this broker
    /// alive. Renewals from other sources are ignored.
    grants: Mutex<BTreeMap<LeaseSource, LeaseGrant>>,
    valid_until_ms: AtomicI64,
    /// The time at which the lease expired. 0 if it has not expired, or if the broker has caught up
    /// with the metadata since.
    lapsed_at_ms: AtomicI64,
    /// The controllers' broker session timeout, or 0 if it is not known yet.
    session_ms: AtomicI64,
    suspended: AtomicBool,
}

impl Lease {
    /// Sets the sources (controller or ZooKeeper) that renew the lease. Each `bool` says whether
    /// the lease's validity depends on that source. A new source starts out expired. Depending on
    /// an expired source expires the whole lease, because the controllers may already have fenced
    /// this broker.
    pub fn set_sources(&self, sources: impl IntoIterator<Item = (LeaseSource, bool)>, now_ms: i64) {
        let mut grants = self.grants();
        let before = std::mem::take(&mut *grants);
        *grants = sources
            .into_iter()
            .map(|(source, counts)| {
                let until_ms = before.get(&source).map_or(0, |it| it.until_ms);
                (source, LeaseGrant { until_ms, counts })
            })
            .collect();
        let was_valid_until_ms = self.valid_until_ms.load(Ordering::Relaxed);
        self.update_valid_until(&grants);
        if was_valid_until_ms > 0 && self.valid_until_ms.load(Ordering::Relaxed) < now_ms {
            self.record_expiration(was_valid_until_ms.min(now_ms - 1));
        }
    }

    /// Extends the lease from `source` to `duration_ms` after `sent_ms`, the monotonic time at
    /// which the broker sent the renewal request.
    pub fn renew(&self, source: &LeaseSource, sent_ms: i64, duration_ms: i64, now_ms: i64) {
        let mut grants = self.grants();
        let until = self.valid_until_ms.load(Ordering::Relaxed);
        if until > 0 && now_ms > until {
            self.record_expiration(until);
        }
        if *source == LeaseSource::Controller {
            self.session_ms.store(duration_ms, Ordering::Relaxed);
        }
        if let Some(it) = grants.get_mut(source) {
            it.until_ms = it.until_ms.max(sent_ms + duration_ms);
            self.update_valid_until(&grants);
        }
    }

    /// Records that the lease expired at `at_ms`, unless an earlier expiration is recorded.
    fn record_expiration(&self, at_ms: i64) {
        if self.lapsed_at_ms.load(Ordering::Relaxed) == 0 {
            self.lapsed_at_ms.store(at_ms.max(1), Ordering::Relaxed);
        }
    }

    /// Expires the lease from `source` immediately, because that source has stopped confirming this
    /// broker's session.
    pub fn expire(&self, source: &LeaseSource, now_ms: i64) {
        let mut grants = self.grants();
        if let Some(it) = grants.get_mut(source) {
            it.until_ms = it.until_ms.min(now_ms - 1);
            self.update_valid_until(&grants);
        }
    }

    /// Lets an expired or suspended lease become valid again. Call it once the broker has applied
    /// all metadata up to the position in a heartbeat response.
    pub fn on_caught_up(&self) {
        let _grants = self.grants();
        self.lapsed_at_ms.store(0, Ordering::Relaxed);
        self.suspended.store(false, Ordering::Relaxed);
    }

    /// Suspends the lease until [`Lease::on_caught_up`]. Call it when the metadata stream ends: if the
    /// controller also cannot connect to the broker's port, for example behind a failed proxy, it
    /// fences the broker before the lease expires.
    pub fn suspend(&self) {
        self.suspended.store(true, Ordering::Relaxed);
    }

    /// Whether the lease is suspended because the metadata stream has ended. The broker may then
    /// have been fenced although the lease has not expired.
    pub fn is_suspended(&self) -> bool {
        self.suspended.load(Ordering::Relaxed)
    }

    /// Whether the lease is unexpired at every source (the controller or ZooKeeper) that it depends
    /// on. False before the first renewal.
    pub fn is_valid(&self, now_ms: i64) -> bool {
        now_ms <= self.valid_until_ms()
    }

    /// The controllers' broker session timeout, or `None` if it is not known yet.
    pub fn session_ms(&self) -> Option<i64> {
        Some(self.session_ms.load(Ordering::Relaxed)).filter(|it| *it > 0)
    }

    /// When the lease expired or will expire.
    pub fn valid_until_ms(&self) -> i64 {
        match self.lapsed_at_ms.load(Ordering::Relaxed) {
            0 => self.valid_until_ms.load(Ordering::Relaxed),
            lapsed_at_ms => lapsed_at_ms,
        }
    }

    fn update_valid_until(&self, grants: &BTreeMap<LeaseSource, LeaseGrant>) {
        let counting = grants.values().filter(|it| it.counts);
        let until = counting.map(|it| it.until_ms).min().unwrap_or_default();
        self.valid_until_ms.store(until, Ordering::Relaxed);
    }

    fn grants(&self) -> MutexGuard<'_, BTreeMap<LeaseSource, LeaseGrant>> {
        locks::lock(&self.grants)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn required(sources: &[&LeaseSource]) -> Vec<(LeaseSource, bool)> {
        sources.iter().map(|source| ((*source).clone(), true)).collect()
    }

    #[test]
    fn the_lease_needs_a_grant_from_every_required_source() {
        let lease = Lease::default();
        let (controller, ensemble) = (LeaseSource::Controller, LeaseSource::Ensemble("a:1".into()));
        lease.renew(&controller, 100, 50, 100);
        assert!(!lease.is_valid(100), "nobody said that heartbeats count");
        lease.set_sources(required(&[&controller]), 100);
        lease.renew(&controller, 100, 50, 100);
        assert!(lease.is_valid(150) && !lease.is_valid(151));
        lease.renew(&controller, 90, 50, 110);
        assert!(lease.is_valid(150), "an answer that comes late takes nothing back");
        lease.expire(&controller, 120);
        assert!(!lease.is_valid(120));
        assert_eq!(lease.valid_until_ms(), 119, "until then it was valid");

        // A broker that has just started needs a response from every lease source, but its lease is
        // valid without a call to `on_caught_up`.
        let lease = Lease::default();
        lease.set_sources(required(&[&controller, &ensemble]), 100);
        lease.renew(&controller, 100, 50, 100);
        assert!(!lease.is_valid(100), "the ensemble has not answered");
        lease.renew(&ensemble, 110, 20, 112);
        assert!(lease.is_valid(130) && !lease.is_valid(131));
    }

    #[test]
    fn a_source_affects_the_lease_only_once_it_is_required() {
        let lease = Lease::default();
        let (controller, ensemble) = (LeaseSource::Controller, LeaseSource::Ensemble("a:1".into()));
        lease.set_sources([(controller.clone(), true), (ensemble.clone(), false)], 100);
        lease.renew(&controller, 100, 50, 100);
        assert!(lease.is_valid(150), "the ensemble does not count yet");
        lease.renew(&ensemble, 110, 20, 112);
        lease.set_sources(required(&[&controller, &ensemble]), 120);
        assert!(lease.is_valid(130) && !lease.is_valid(131), "nothing was interrupted");
        lease.set_sources(required(&[&controller]), 125);
        assert!(lease.is_valid(150));
    }

    #[test]
    fn requiring_a_source_without_a_valid_grant_expires_the_lease() {
        for renewed_before in [false, true] {
            let lease = Lease::default();
            let (controller, ensemble) =
                (LeaseSource::Controller, LeaseSource::Ensemble("a:1".into()));
            lease.set_sources([(controller.clone(), true), (ensemble.clone(), false)], 100);
            lease.renew(&controller, 100, 50, 100);
            if renewed_before {
                lease.renew(&ensemble, 100, 10, 100);
            }
            lease.set_sources(required(&[&controller, &ensemble]), 120);
            lease.renew(&ensemble, 121, 20, 122);
            assert!(!lease.is_valid(122), "somebody else may lead since the switch");
            lease.on_caught_up();
            assert!(lease.is_valid(122));
        }
    }

    #[test]
    fn an_expired_lease_is_restored_only_after_catching_up() {
        let lease = Lease::default();
        lease.set_sources(required(&[&LeaseSource::Controller]), 100);
        lease.renew(&LeaseSource::Controller, 100, 50, 101);
        lease.renew(&LeaseSource::Controller, 160, 50, 161);
        assert!(!lease.is_valid(161), "somebody else may lead since 150");
        assert_eq!(lease.valid_until_ms(), 150);
        lease.on_caught_up();
        assert!(lease.is_valid(210) && !lease.is_valid(211));
    }
}
