//! Limits on the number and the creation rate of connections.
//!
//! As in Kafka, a broker or listener limit delays new connections, and a per-IP limit closes them.
//! The inter-broker listener is counted separately, so that clients cannot stop replication.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, Once};
use std::time::Duration;

use tls::HandshakeLimiter;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};
use util::locks;

use crate::network::NetworkConfig;

/// The burst window of the connection rate limits: up to rate × `WINDOW` connections are accepted
/// without delay. It is also the longest delay that a per-IP rate limit imposes.
const WINDOW: Duration = Duration::from_secs(1);
/// How often a listener at its limit tries to evict a connection that has sent no request.
const EVICTION_INTERVAL: Duration = Duration::from_millis(100);
/// Caps the interval between connections (1 / rate), which would overflow for a rate near zero.
const INTERVAL_SECONDS_MAX: f64 = 3600.0;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum LimitScope {
    Broker,
    Side { is_inter_broker: bool },
    Listener(Arc<str>),
    Ip(IpAddr),
}

pub(super) struct ConnectionQuota {
    config: watch::Receiver<Arc<NetworkConfig>>,
    /// The number of file descriptors that all listeners together may use.
    descriptors: usize,
    /// Learns the number of connections whenever it changes.
    on_count: Box<dyn Fn(usize) + Send + Sync>,
    state: Mutex<ConnectionUsage>,
    released: Notify,
    warning: Once,
}

#[derive(Default)]
struct ConnectionUsage {
    counts: BTreeMap<LimitScope, usize>,
    /// For each connection rate limit, the time at which all connections accepted so far would have
    /// been accepted at exactly that rate. Each new connection advances the time by 1 / rate.
    schedules: BTreeMap<LimitScope, Instant>,
    prune_above: usize,
}

/// Counts a connection toward the limits for as long as this value lives.
pub(super) struct Permit {
    quota: Arc<ConnectionQuota>,
    subjects: [LimitScope; 4],
    /// How long to delay the connection to enforce the connection rate limit of its IP address.
    pub(super) delay: Duration,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Rejection {
    #[error("its address has reached max.connections.per.ip")]
    IpCount,
    #[error("its address exceeds its connection_creation_rate quota")]
    IpRate,
    #[error("the listener was removed")]
    Removed,
}

impl ConnectionQuota {
    pub(super) fn new(
        config: watch::Receiver<Arc<NetworkConfig>>,
        descriptors: usize,
        on_count: impl Fn(usize) + Send + Sync + 'static,
    ) -> Self {
        on_count(0);
        Self {
            config,
            descriptors,
            on_count: Box::new(on_count),
            state: Mutex::default(),
            released: Notify::new(),
            warning: Once::new(),
        }
    }

    /// Waits until the listener may serve another connection. At the limit, it evicts the oldest
    /// connection that has not completed its handshake or first request.
    pub(super) async fn acquire(
        self: &Arc<Self>,
        listener: &Arc<str>,
        ip: IpAddr,
        ip_rate: Option<f64>,
        silent: &HandshakeLimiter,
    ) -> Result<Permit, Rejection> {
        let mut changes = self.config.clone();
        loop {
            let released = self.released.notified();
            let config = changes.borrow_and_update().clone();
            if let Some((permit, delay)) = self.try_acquire(&config, listener, ip, ip_rate)? {
                if !delay.is_zero() {
                    sleep(delay).await;
                }
                return Ok(permit);
            }
            silent.evict_oldest();
            tokio::select! {
                () = sleep(EVICTION_INTERVAL) => {}
                () = released => {}
                Ok(()) = changes.changed() => {}
            }
        }
    }

    /// Returns a permit and how long the listener must pause, or `None` if the connection must wait
    /// for a free slot.
    fn try_acquire(
        self: &Arc<Self>,
        config: &NetworkConfig,
        name: &Arc<str>,
        ip: IpAddr,
        ip_rate: Option<f64>,
    ) -> Result<Option<(Permit, Duration)>, Rejection> {
        let own = config.listeners.get(&**name).ok_or(Rejection::Removed)?;
        let side = LimitScope::Side { is_inter_broker: own.is_inter_broker };
        let subjects =
            [LimitScope::Broker, side, LimitScope::Listener(name.clone()), LimitScope::Ip(ip)];
        let [broker, side, listener, address] = &subjects;
        let (mut state, now) = (self.state(), Instant::now());
        if state.is_full(address, Some(*config.per_ip_overrides.get(&ip).unwrap_or(&config.per_ip)))
        {
            return Err(Rejection::IpCount);
        }
        if state.is_full(side, config.limits.connections)
            || state.is_full(listener, own.limits.connections)
        {
            return Ok(None);
        }
        // Cap client connections and inter-broker connections at 7/8 of the file descriptors each,
        // so that neither kind can starve the other.
        if state.is_full(broker, Some(self.descriptors))
            || state.is_full(side, Some(self.descriptors - self.descriptors / 8))
        {
            self.warning.call_once(|| {
                tracing::warn!(
                    "new connections must wait because the open file limit is too low; raise the \
                     hard limit (ulimit -Hn, LimitNOFILE)"
                );
            });
            return Ok(None);
        }
        let is_exempt = own.is_inter_broker && config.listeners.len() > 1;
        let delay = state
            .charge_rate(address, ip_rate.filter(|_| !is_exempt), now, WINDOW)
            .ok_or(Rejection::IpRate)?;
        let rates =
            [(broker, config.limits.rate.filter(|_| !is_exempt)), (listener, own.limits.rate)];
        let pauses = rates.map(|(subject, rate)| {
            state.charge_rate(subject, rate.map(|it| it as f64), now, Duration::MAX)
        });
        subjects.iter().for_each(|subject| *state.counts.entry(subject.clone()).or_default() += 1);
        (self.on_count)(state.count(&LimitScope::Broker));
        let pause = pauses.into_iter().flatten().max().unwrap_or_default();
        Ok(Some((Permit { quota: self.clone(), subjects, delay }, pause)))
    }

    fn state(&self) -> MutexGuard<'_, ConnectionUsage> {
        locks::lock(&self.state)
    }
}

impl ConnectionUsage {
    fn count(&self, subject: &LimitScope) -> usize {
        self.counts.get(subject).copied().unwrap_or(0)
    }

    fn is_full(&self, subject: &LimitScope, limit: Option<usize>) -> bool {
        limit.is_some_and(|limit| self.count(subject) >= limit)
    }

    /// Charges a new connection to a connection rate limit, and returns how long to delay the
    /// connection. Charges nothing and returns `None` if the delay would exceed `delay_max`.
    fn charge_rate(
        &mut self,
        subject: &LimitScope,
        rate: Option<f64>,
        now: Instant,
        delay_max: Duration,
    ) -> Option<Duration> {
        let Some(rate) = rate else { return Some(Duration::ZERO) };
        if self.schedules.len() > self.prune_above {
            self.schedules.retain(|_, until| *until > now);
            self.prune_above = 2 * self.schedules.len() + 64;
        }
        let interval = Duration::from_secs_f64(rate.recip().abs().min(INTERVAL_SECONDS_MAX));
        let until = self.schedules.entry(subject.clone()).or_insert(now);
        let next = now.max(*until) + interval;
        let delay =
            Some(next.saturating_duration_since(now + WINDOW)).filter(|it| *it <= delay_max)?;
        *until = next;
        Some(delay)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.quota.state();
        for subject in &self.subjects {
            match state.counts.get_mut(subject) {
                Some(count) if *count > 1 => *count -= 1,
                _ => drop(state.counts.remove(subject)),
            }
        }
        (self.quota.on_count)(state.count(&LimitScope::Broker));
        self.quota.released.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_enforced_over_thirty_seconds_and_ignores_rejected_attempts() {
        let (mut state, start) = (ConnectionUsage::default(), Instant::now());
        let attempts = (0..30_000).map(|ms| start + Duration::from_millis(ms));
        let served = attempts.filter_map(|now| {
            Some(now + state.charge_rate(&LimitScope::Broker, Some(10.0), now, WINDOW)?)
        });
        assert_eq!(served.filter(|at| *at <= start + Duration::from_secs(30)).count(), 310);
    }

    #[test]
    fn idle_addresses_are_forgotten() {
        let (mut state, start) = (ConnectionUsage::default(), Instant::now());
        for index in 0..10_000_u32 {
            let address = LimitScope::Ip(index.to_be_bytes().into());
            state.charge_rate(&address, Some(1.0), start + WINDOW * index, WINDOW);
        }
        assert!(state.schedules.len() < 100);
    }
}
