//! Token buckets for quotas. A request may overdraw its bucket, and the client is then throttled
//! until the deficit has been refilled.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::time::Duration;

use util::locks;

/// The maximum number of buckets, since clients can invent any number of ids. Further keys share
/// one overflow bucket.
const BUCKETS_MAX: usize = 100_000;
const EVICTION_INTERVAL: Duration = Duration::from_secs(10);
/// The number of intervals into which the [`RateLimit::retention`] window is divided. Recorded usage
/// expires one interval at a time.
const SAMPLES: u32 = 11;
/// The longest throttle time that the protocol can carry.
const DEBT_MAX: Duration = Duration::from_millis(i32::MAX as u64);

#[derive(Clone, Copy, Debug)]
pub struct RateLimit {
    pub per_second: f64,
    /// The bucket's capacity, as the time that it takes to fill at `per_second`.
    pub burst: Duration,
    /// The maximum throttle time. Any usage beyond what this time would refill is not charged.
    pub debt_max: Duration,
    /// How long a client's usage counts toward its quota (a sliding window). `None` means until the
    /// bucket has refilled.
    pub retention: Option<Duration>,
}

impl RateLimit {
    pub const fn new(per_second: f64, burst: Duration) -> Self {
        // Clamp the rate to a finite, positive value, because Kafka's znodes may contain a rate of
        // 0.
        Self {
            per_second: per_second.clamp(1e-6, 1e18),
            burst,
            debt_max: DEBT_MAX,
            retention: None,
        }
    }

    /// The tokens in a full bucket.
    pub fn capacity(&self) -> f64 {
        self.per_second * self.burst.as_secs_f64()
    }
}

#[derive(Debug)]
struct Bucket {
    limit: RateLimit,
    /// The tokens that were consumed and have not been refilled yet.
    used: f64,
    updated: Duration,
    /// The usage in the quota's sliding window, as the start time and tokens used of each interval.
    samples: VecDeque<(Duration, f64)>,
}

impl Bucket {
    fn refill(&mut self, now: Duration) {
        let elapsed = now.saturating_sub(self.updated);
        self.used = (self.used - elapsed.as_secs_f64() * self.limit.per_second).max(0.0);
        self.updated += elapsed;
        if let Some(retention) = self.limit.retention {
            self.samples.retain(|(began, _)| *began + retention > now);
            self.used =
                self.used.min(self.samples.iter().fold(0.0, |sum, (_, tokens)| sum + tokens));
        }
    }

    /// Takes `amount` tokens, and returns the throttle time: how long the bucket stays overdrawn.
    fn charge(&mut self, amount: f64) -> Duration {
        let RateLimit { per_second, burst, debt_max, retention } = self.limit;
        if let Some(retention) = retention {
            match self.samples.back_mut() {
                Some((began, tokens)) if self.updated < *began + retention / SAMPLES => {
                    *tokens += amount
                }
                _ => self.samples.push_back((self.updated, amount)),
            }
        }
        self.used = (self.used + amount).min(per_second * (burst + debt_max).as_secs_f64());
        Duration::from_secs_f64(self.used / per_second).saturating_sub(burst)
    }
}

/// A set of token buckets, one per key. Every `now` argument must come from the same monotonic
/// clock.
#[derive(Debug)]
pub struct TokenBuckets<K>(Mutex<BucketTable<K>>);

#[derive(Debug)]
struct BucketTable<K> {
    buckets: BTreeMap<K, Bucket>,
    overflow: Option<Bucket>,
    next_eviction: Duration,
}

impl<K> Default for TokenBuckets<K> {
    fn default() -> Self {
        Self(Mutex::new(BucketTable {
            buckets: BTreeMap::new(),
            overflow: None,
            next_eviction: Duration::ZERO,
        }))
    }
}

impl<K: Ord + Clone> TokenBuckets<K> {
    /// Takes tokens and returns the throttle time.
    pub fn charge(&self, key: &K, limit: RateLimit, amount: f64, now: Duration) -> Duration {
        self.with_refilled_bucket(key, limit, now, |bucket| bucket.charge(amount))
    }

    /// Takes tokens unless the bucket is in debt. The error is the throttle time.
    pub fn try_charge(
        &self,
        key: &K,
        limit: RateLimit,
        amount: f64,
        now: Duration,
    ) -> Result<(), Duration> {
        self.with_refilled_bucket(key, limit, now, |bucket| match bucket.charge(0.0) {
            Duration::ZERO => {
                bucket.charge(amount);
                Ok(())
            }
            debt => Err(debt),
        })
    }

    fn with_refilled_bucket<T>(
        &self,
        key: &K,
        limit: RateLimit,
        now: Duration,
        update: impl FnOnce(&mut Bucket) -> T,
    ) -> T {
        let state = &mut *locks::lock(&self.0);
        if now >= state.next_eviction {
            state.next_eviction = now + EVICTION_INTERVAL;
            state.buckets.retain(|_, bucket| {
                bucket.refill(now);
                bucket.used > 0.0
            });
        }
        let full = Bucket { limit, used: 0.0, updated: now, samples: VecDeque::new() };
        let bucket = match state.buckets.len() < BUCKETS_MAX || state.buckets.contains_key(key) {
            true => state.buckets.entry(key.clone()).or_insert(full),
            false => state.overflow.get_or_insert(full),
        };
        bucket.refill(now);
        // Scale the usage down when the quota is lowered, so that traffic that was within the old
        // quota causes no throttling.
        bucket.used *= (limit.per_second / bucket.limit.per_second).min(1.0);
        bucket.limit = limit;
        update(bucket)
    }
}
