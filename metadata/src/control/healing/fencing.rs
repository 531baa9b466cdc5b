//! Measures for how long each broker has been fenced.
//!
//! The controller and every broker do this, each on its own monotonic clock. A new active
//! controller takes over the brokers' measurements, so that a failover does not delay healing.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::{BrokerId, ClusterImage};

#[derive(Clone, Copy, Debug)]
struct Fenced {
    since: Duration,
    /// For how long it had been fenced at `since`. `None` if that was seen to be the start.
    earlier: Option<Duration>,
}

#[derive(Debug, Default)]
pub struct FencingTimes {
    fenced: BTreeMap<BrokerId, Fenced>,
    has_observed: bool,
}

impl FencingTimes {
    /// Call it with every image in which the brokers differ. An unregistered broker that has
    /// replicas counts as fenced.
    pub fn observe(&mut self, image: &ClusterImage, now: Duration) {
        let known = image.brokers.keys().chain(image.by_broker.keys());
        let fenced = known.filter(|id| image.brokers.get(*id).is_none_or(|it| it.fenced));
        let new = Fenced { since: now, earlier: (!self.has_observed).then_some(Duration::ZERO) };
        self.fenced = fenced.map(|id| (*id, self.fenced.get(id).copied().unwrap_or(new))).collect();
        self.has_observed = true;
    }

    /// Takes over another server's measurement of a broker that was already fenced in the first
    /// observed image.
    pub fn adopt(&mut self, broker: BrokerId, fenced_for: Duration, now: Duration) {
        if let Some(Fenced { since, earlier: Some(earlier) }) = self.fenced.get_mut(&broker) {
            *earlier = fenced_for.saturating_sub(now - *since).max(*earlier);
        }
    }

    pub fn durations(&self, now: Duration) -> BTreeMap<BrokerId, Duration> {
        let duration =
            |it: &Fenced| (now - it.since).saturating_add(it.earlier.unwrap_or_default());
        self.fenced.iter().map(|(id, it)| (*id, duration(it))).collect()
    }
}
