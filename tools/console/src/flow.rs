//! Computes produce and consume rates from timestamped offset samples.

use std::collections::{BTreeMap, VecDeque};

/// The number of samples kept: two minutes at one per second.
pub(crate) const STEPS_MAX: usize = 120;
/// The window over which the consume rate is averaged. Groups commit only every few seconds, so a
/// shorter one would make the rate spiky.
const READ_WINDOW_MS: u64 = 10_000;
/// The window over which lag growth is measured.
const TREND_WINDOW_MS: u64 = 20_000;
const HISTORY_MS: u64 = 120_000;
/// The produce rate, in records per second, at or above which a partition counts as busy. Only busy
/// partitions are used to measure a write outage, because in slower ones a normal gap between
/// records would look like an outage.
const BUSY_RATE: u64 = 10;

/// The produce rate of one topic.
#[derive(Debug, Default)]
pub(crate) struct TopicProduceTracker {
    /// The end offset of each partition. `None` if it was never read.
    ends: Vec<Option<EndOffsetSample>>,
    /// Records per second for each sample, the newest last.
    pub rates: VecDeque<f32>,
}

#[derive(Clone, Copy, Debug)]
struct EndOffsetSample {
    offset: i64,
    at_ms: u64,
    /// Whether the partition grew at `BUSY_RATE` or more since the previous sample.
    is_fast: bool,
    /// The last time at which the partition's produce rate was at least `BUSY_RATE` in two
    /// consecutive samples. Two are required so that a single burst does not count.
    busy_ms: Option<u64>,
}

impl TopicProduceTracker {
    /// Stores new end offsets, and returns the number of records appended since the previous ones.
    pub(crate) fn update_ends_and_count_appended(
        &mut self,
        now_ms: u64,
        ends: &[(i32, i64)],
    ) -> u64 {
        let mut came = 0;
        for (partition, offset) in ends {
            let Ok(index) = usize::try_from(*partition) else { continue };
            if index >= self.ends.len() {
                self.ends.resize(index + 1, None);
            }
            let before = self.ends[index];
            let grown = before.map_or(0, |it| u64::try_from(offset - it.offset).unwrap_or(0));
            let elapsed_ms = before.map_or(0, |it| now_ms.saturating_sub(it.at_ms));
            let is_fast = grown > 0 && grown.saturating_mul(1000) >= BUSY_RATE * elapsed_ms;
            let busy_ms =
                before.and_then(|it| if is_fast && it.is_fast { Some(now_ms) } else { it.busy_ms });
            self.ends[index] =
                Some(EndOffsetSample { offset: *offset, at_ms: now_ms, is_fast, busy_ms });
            came += grown;
        }
        came
    }

    /// Appends a produce rate sample, and drops the oldest if there are more than `STEPS_MAX`.
    pub(crate) fn push_rate(&mut self, rate: f32) {
        self.rates.push_back(rate);
        if self.rates.len() > STEPS_MAX {
            self.rates.pop_front();
        }
    }

    /// The topic's latest produce rate, in records per second.
    pub(crate) fn rate(&self) -> f32 {
        self.rates.back().copied().unwrap_or(0.0)
    }

    pub(crate) fn end_offset(&self, partition: i32) -> Option<i64> {
        Some(self.partition_end(partition)?.offset)
    }

    /// Whether a partition received a steady stream of records at or after this time.
    pub(crate) fn was_busy_since(&self, partition: i32, since_ms: u64) -> bool {
        self.partition_end(partition).and_then(|it| it.busy_ms).is_some_and(|it| it >= since_ms)
    }

    fn partition_end(&self, partition: i32) -> Option<EndOffsetSample> {
        self.ends.get(usize::try_from(partition).ok()?).copied().flatten()
    }
}

/// A group's committed offsets and lag in one topic, over time.
#[derive(Debug, Default)]
pub(crate) struct GroupProgress {
    committed: BTreeMap<i32, i64>,
    /// Records consumed since monitoring began.
    passed: u64,
    samples: VecDeque<ProgressSample>,
}

#[derive(Clone, Copy, Debug)]
struct ProgressSample {
    at_ms: u64,
    passed: u64,
    lag: i64,
}

impl GroupProgress {
    /// Stores the group's latest committed offsets.
    pub(crate) fn record_commits(
        &mut self,
        now_ms: u64,
        committed: BTreeMap<i32, i64>,
        flow: &TopicProduceTracker,
    ) {
        for (partition, offset) in &committed {
            let before = self.committed.get(partition).copied().unwrap_or(*offset);
            self.passed += u64::try_from(offset - before).unwrap_or(0);
        }
        let behind =
            |(partition, offset): (&i32, &i64)| Some(flow.end_offset(*partition)? - offset);
        // Clamp each partition's lag at zero. It can appear negative because end offsets and
        // committed offsets are sampled at different times.
        let lag = committed.iter().filter_map(behind).map(|it| it.max(0)).sum();
        self.committed = committed;
        self.samples.push_back(ProgressSample { at_ms: now_ms, passed: self.passed, lag });
        while self.samples.front().is_some_and(|it| it.at_ms + HISTORY_MS < now_ms) {
            self.samples.pop_front();
        }
    }

    /// The latest lag, summed over the partitions.
    pub(crate) fn lag(&self) -> i64 {
        self.samples.back().map_or(0, |it| it.lag)
    }

    /// The lag over time, the newest last.
    pub(crate) fn lag_history(&self) -> impl Iterator<Item = i64> {
        self.samples.iter().map(|it| it.lag)
    }

    /// The consume rate, in records per second.
    pub(crate) fn consume_rate(&self) -> f32 {
        self.rate_over_window(READ_WINDOW_MS, |then, now| (now.passed - then.passed) as f32)
            .unwrap_or(0.0)
    }

    /// The lag growth in records per second. `None` until there are enough samples.
    pub(crate) fn lag_growth(&self) -> Option<f32> {
        let watched = self.samples.back()?.at_ms - self.samples.front()?.at_ms;
        let growth =
            self.rate_over_window(TREND_WINDOW_MS, |then, now| (now.lag - then.lag) as f32);
        growth.filter(|_| watched >= TREND_WINDOW_MS / 2)
    }

    fn rate_over_window(
        &self,
        window_ms: u64,
        change: impl Fn(&ProgressSample, &ProgressSample) -> f32,
    ) -> Option<f32> {
        let now = self.samples.back()?;
        let mut earlier = self.samples.iter().filter(|it| it.at_ms < now.at_ms);
        // If no earlier sample lies within the averaging window, use the latest one before the
        // window. This happens in large clusters, which are polled infrequently.
        let last = earlier.clone().next_back();
        let then = earlier.find(|it| it.at_ms + window_ms >= now.at_ms).or(last)?;
        let seconds = (now.at_ms - then.at_ms) as f32 / 1000.0;
        Some(change(then, now) / seconds)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_records_appended_between_samples_are_counted() {
        let mut flow = TopicProduceTracker::default();
        assert_eq!(
            flow.update_ends_and_count_appended(1000, &[(0, 500), (2, 70)]),
            0,
            "these were there before"
        );
        assert_eq!(flow.update_ends_and_count_appended(2000, &[(0, 510), (2, 70)]), 10);
        assert_eq!(
            flow.update_ends_and_count_appended(3000, &[(0, 0), (1, 4)]),
            0,
            "the topic was made again"
        );
    }

    #[test]
    fn only_a_steady_stream_makes_a_partition_busy() {
        let mut flow = TopicProduceTracker::default();
        // The four partitions get steady traffic, slow traffic, one burst, and no traffic.
        flow.update_ends_and_count_appended(1000, &[(0, 0), (1, 0), (2, 0), (3, 7)]);
        flow.update_ends_and_count_appended(2000, &[(0, 50), (1, 1), (2, 0), (3, 7)]);
        flow.update_ends_and_count_appended(3000, &[(0, 100), (1, 2), (2, 500), (3, 7)]);
        let busy = [0, 1, 2, 3, 9].map(|partition| flow.was_busy_since(partition, 0));
        assert_eq!(busy, [true, false, false, false, false]);
        assert!(flow.was_busy_since(0, 3000) && !flow.was_busy_since(0, 3001));
    }

    #[test]
    fn infrequent_commits_give_a_steady_consume_rate() {
        let (mut flow, mut progress) = (TopicProduceTracker::default(), GroupProgress::default());
        for second in 0..30_u64 {
            flow.update_ends_and_count_appended(second * 1000, &[(0, second as i64 * 100)]);
            // The group commits every five seconds.
            let committed = BTreeMap::from([(0, second as i64 / 5 * 500)]);
            progress.record_commits(second * 1000, committed, &flow);
        }
        assert_eq!((progress.consume_rate(), progress.lag()), (100.0, 400));
        assert!(progress.lag_growth().unwrap().abs() < 25.0);
        // The consume rate must stay correct when two samples are further apart than its window.
        progress.record_commits(60_000, BTreeMap::from([(0, 5_600)]), &flow);
        assert_eq!(progress.consume_rate(), 100.0);
    }
}
