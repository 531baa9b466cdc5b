//! The time for which a connection is muted because its client exceeded a quota.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use security::QuotaKey;
use util::locks;

use crate::clock::monotonic_ms;

/// The throttle times of one connection. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct ConnectionThrottle(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    /// The time in milliseconds until which the connection is muted by any quota, or 0 if it was
    /// never muted.
    until_ms: AtomicI64,
    violations: Mutex<BTreeMap<QuotaKey, QuotaViolation>>,
}

#[derive(Debug)]
struct QuotaViolation {
    client_id: String,
    /// The quota from which `until_ms` was computed. `None` if the controller imposed the throttle,
    /// because it does not report its quota.
    rate: Option<f64>,
    until_ms: i64,
}

impl ConnectionThrottle {
    /// Mutes the connection for at least `time` from now, rounded down to milliseconds.
    pub fn mute_for_at_least(
        &self,
        key: QuotaKey,
        client_id: &str,
        rate: Option<f64>,
        time: Duration,
    ) {
        let time_ms = i32::try_from(time.as_millis()).unwrap_or(i32::MAX);
        if time_ms == 0 {
            return;
        }
        let (until_ms, mut violations) = (monotonic_ms() + i64::from(time_ms), self.violations());
        if violations.get(&key).is_none_or(|it| it.until_ms < until_ms) {
            violations.insert(key, QuotaViolation { client_id: client_id.into(), rate, until_ms });
            self.0.until_ms.fetch_max(until_ms, Ordering::Relaxed);
        }
    }

    /// Shortens the throttle time if a quota was raised or removed. A lower quota does not extend
    /// it.
    pub fn shorten_if_quota_raised(&self, quota: impl Fn(QuotaKey, &str) -> Option<f64>) {
        let (now_ms, mut violations) = (monotonic_ms(), self.violations());
        for (key, violation) in violations.iter_mut().filter(|(_, it)| it.until_ms > now_ms) {
            let rate = quota(*key, &violation.client_id);
            let share = rate.map_or(0.0, |new| (violation.rate.unwrap_or(new) / new).min(1.0));
            violation.until_ms = now_ms + ((violation.until_ms - now_ms) as f64 * share) as i64;
            violation.rate = rate;
        }
        let until_ms = violations.values().map(|it| it.until_ms).max();
        self.0.until_ms.store(until_ms.unwrap_or(0), Ordering::Relaxed);
    }

    fn violations(&self) -> MutexGuard<'_, BTreeMap<QuotaKey, QuotaViolation>> {
        locks::lock(&self.0.violations)
    }

    pub fn was_ever_muted(&self) -> bool {
        self.0.until_ms.load(Ordering::Relaxed) != 0
    }

    pub fn remaining(&self) -> Option<Duration> {
        let remaining_ms = self
            .was_ever_muted()
            .then(|| self.0.until_ms.load(Ordering::Relaxed) - monotonic_ms())?;
        (remaining_ms > 0).then(|| Duration::from_millis(remaining_ms.unsigned_abs()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_throttle_time_is_shortened_only_by_a_change_of_its_own_quota() {
        let (throttle, key) = (ConnectionThrottle::default(), QuotaKey::ProducerByteRate);
        throttle.mute_for_at_least(key, "app", Some(10.0), Duration::from_secs(8 * 3600));
        for (rate, hours) in [(Some(10.0), 8), (Some(40.0), 2), (Some(1.0), 2), (None, 0)] {
            throttle.shorten_if_quota_raised(|asked, client_id| {
                rate.filter(|_| (asked, client_id) == (key, "app"))
            });
            assert_eq!(throttle.remaining().unwrap_or_default().as_secs().div_ceil(3600), hours);
        }
    }
}
