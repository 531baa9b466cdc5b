//! Counters and latency histograms for the request path. Updates use relaxed atomics, and neither
//! lock nor allocate.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::{Family, RecentReadings};

/// A monotonically increasing counter metric.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    pub fn increment(&self) {
        self.add(1);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The number of histogram buckets: four per power of two of microseconds, up to 67 s. This bounds
/// the error of a quantile to one eighth.
const BUCKETS: usize = 100;

/// The quantiles that Kafka's summaries have.
const QUANTILES: [(&str, f64); 6] = [
    ("0.5", 0.5),
    ("0.75", 0.75),
    ("0.95", 0.95),
    ("0.98", 0.98),
    ("0.99", 0.99),
    ("0.999", 0.999),
];

/// A histogram of durations.
#[derive(Debug)]
pub struct Histogram {
    counts: [AtomicU64; BUCKETS],
    sum_us: AtomicU64,
    recent: RecentReadings<HistogramSnapshot>,
}

/// May combine several histograms.
#[derive(Clone, Debug)]
pub struct HistogramSnapshot {
    counts: Box<[u64; BUCKETS]>,
    sum_us: u64,
}

impl Default for Histogram {
    fn default() -> Self {
        let counts = std::array::from_fn(|_| AtomicU64::new(0));
        Self {
            counts,
            sum_us: AtomicU64::new(0),
            recent: RecentReadings::new(HistogramSnapshot::default()),
        }
    }
}

impl Default for HistogramSnapshot {
    fn default() -> Self {
        Self { counts: Box::new([0; BUCKETS]), sum_us: 0 }
    }
}

impl Histogram {
    /// Records one duration, at the cost of two atomic additions.
    pub fn record(&self, took: Duration) {
        let us = u64::try_from(took.as_micros()).unwrap_or(u64::MAX);
        self.counts[bucket_of(us)].fetch_add(1, Ordering::Relaxed);
        self.sum_us.fetch_add(us, Ordering::Relaxed);
    }

    /// Covers all durations recorded so far.
    pub fn snapshot(&self) -> HistogramSnapshot {
        HistogramSnapshot {
            counts: Box::new(std::array::from_fn(|at| self.counts[at].load(Ordering::Relaxed))),
            sum_us: self.sum_us.load(Ordering::Relaxed),
        }
    }

    /// Two snapshots: all recorded durations, and those of the last one to two minutes.
    pub fn total_and_recent_snapshots(&self) -> (HistogramSnapshot, HistogramSnapshot) {
        let all = self.snapshot();
        let (_, earlier) = self.recent.record_and_get_baseline(Instant::now(), &all);
        let counts = std::array::from_fn(|at| all.counts[at].saturating_sub(earlier.counts[at]));
        let sum_us = all.sum_us.saturating_sub(earlier.sum_us);
        let recent = HistogramSnapshot { counts: Box::new(counts), sum_us };
        (all, recent)
    }

    /// Writes a Prometheus summary in milliseconds. As in Kafka, the count and sum are cumulative.
    /// The quantiles cover the last one to two minutes.
    pub fn write_summary_ms(&self, family: &mut Family<'_>, labels: &[(&str, &str)]) {
        let (all, recent) = self.total_and_recent_snapshots();
        all.write_summary_ms(&recent, family, labels);
    }

    pub fn write_histogram_seconds(&self, family: &mut Family<'_>, labels: &[(&str, &str)]) {
        self.snapshot().write_histogram_seconds(family, labels);
    }
}

impl HistogramSnapshot {
    /// The number of recorded durations.
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Adds the durations of another snapshot to this one.
    pub fn merge(&mut self, other: &Self) {
        for (mine, theirs) in self.counts.iter_mut().zip(&*other.counts) {
            *mine += theirs;
        }
        self.sum_us = self.sum_us.wrapping_add(other.sum_us);
    }

    /// The duration at `quantile` (0 to 1) in milliseconds; 0 if the snapshot is empty.
    pub fn quantile_ms(&self, quantile: f64) -> f64 {
        let rank = (self.count() as f64 * quantile).ceil() as u64;
        let mut seen = 0;
        let at = self.counts.iter().position(|count| {
            seen += count;
            seen >= rank.max(1)
        });
        at.map_or(0.0, |at| bucket_end_us(at) as f64 / 1_000.0)
    }

    /// The mean duration in milliseconds; 0 if the snapshot is empty.
    pub fn mean_ms(&self) -> f64 {
        self.sum_us as f64 / self.count().max(1) as f64 / 1_000.0
    }

    /// Writes a Prometheus summary in milliseconds, with this snapshot's count and sum and the
    /// quantiles of `recent`.
    pub fn write_summary_ms(
        &self,
        recent: &Self,
        family: &mut Family<'_>,
        labels: &[(&str, &str)],
    ) {
        let mut labelled = labels.to_vec();
        for (name, quantile) in QUANTILES {
            labelled.push(("quantile", name));
            family.write_sample(&labelled, recent.quantile_ms(quantile));
            labelled.pop();
        }
        family.write_suffixed_sample("_sum", labels, self.sum_us as f64 / 1_000.0);
        family.write_suffixed_sample("_count", labels, self.count());
    }

    fn write_histogram_seconds(&self, family: &mut Family<'_>, labels: &[(&str, &str)]) {
        let mut seen = 0;
        for (at, count) in self.counts.iter().enumerate() {
            seen += count;
            // Export only power-of-two bounds, from 256 µs up. The last bucket is `+Inf`.
            let end_us = bucket_end_us(at);
            if end_us.is_power_of_two() && end_us >= 256 && at + 1 < BUCKETS {
                let end = (end_us as f64 / 1e6).to_string();
                family.write_suffixed_sample("_bucket", &[labels, &[("le", &end)]].concat(), seen);
            }
        }
        family.write_suffixed_sample("_bucket", &[labels, &[("le", "+Inf")]].concat(), seen);
        family.write_suffixed_sample("_sum", labels, self.sum_us as f64 / 1e6);
        family.write_suffixed_sample("_count", labels, seen);
    }
}

fn bucket_of(us: u64) -> usize {
    if us < 4 {
        return us as usize;
    }
    let power = us.ilog2() as usize;
    let quarter = (us >> (power - 2)) as usize & 3;
    ((power - 1) * 4 + quarter).min(BUCKETS - 1)
}

/// The exclusive upper bound of a bucket, in microseconds.
fn bucket_end_us(at: usize) -> u64 {
    match at {
        0..4 => at as u64 + 1,
        _ => (at as u64 % 4 + 5) << (at / 4 - 1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Kind, MetricsPage};

    #[test]
    fn every_duration_lies_in_the_bucket_that_ends_after_it() {
        let mut before = 0;
        for at in 0..BUCKETS - 1 {
            let end = bucket_end_us(at);
            assert!(end > before);
            assert_eq!([bucket_of(before), bucket_of(end - 1), bucket_of(end)], [at, at, at + 1]);
            before = end;
        }
        assert_eq!(bucket_of(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn quantiles_are_accurate_to_within_25_percent() {
        let histogram = Histogram::default();
        (1..=1_000).for_each(|ms| histogram.record(Duration::from_millis(ms)));
        let (all, recent) = histogram.total_and_recent_snapshots();
        assert_eq!([all.count(), recent.count()], [1_000, 1_000]);
        for (quantile, exact) in [(0.5, 500.0), (0.99, 990.0)] {
            let found = recent.quantile_ms(quantile);
            assert!((exact..exact * 1.25).contains(&found), "{quantile}: {found}");
        }
        assert_eq!(all.mean_ms(), 500.5);
        assert_eq!(HistogramSnapshot::default().quantile_ms(0.99), 0.0);
    }

    #[test]
    fn buckets_are_cumulative_and_end_with_inf() {
        let histogram = Histogram::default();
        for ms in [1, 10, 10, 100_000] {
            histogram.record(Duration::from_millis(ms));
        }
        let mut page = MetricsPage::default();
        histogram.write_histogram_seconds(
            &mut page.start_family("took", Kind::Histogram, "How long"),
            &[],
        );
        let text = page.finish();
        assert!(text.contains("took_bucket{le=\"0.001024\"} 1\n"), "{text}");
        assert!(text.contains("took_bucket{le=\"0.016384\"} 3\n"), "{text}");
        assert!(text.contains("took_bucket{le=\"+Inf\"} 4\ntook_sum 100.021\ntook_count 4\n"));
    }
}
