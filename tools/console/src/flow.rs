//! Computes produce and consume rates from timestamped offset samples.

use std::collections::{BTreeMap, VecDeque};

/// The number of samples kept: two minutes at one per second.
pub(crate) const STEPS_MAX: usize = 120;
/// The window over which the consume rate is averaged. Groups commit only every few seconds, so a
/// shorter one would make the rate spiky.
const READ_WINDOW_MS: u64 = 10_000;
/// The window over which lag growth is measured.
const TREND_WINDOW_MS: u64 = 20_000;
/// The window for growth that is too slow, or commits that are too rare, for `TREND_WINDOW_MS`.
const SLOW_TREND_WINDOW_MS: u64 = 60_000;
/// A consumer group counts as stalled on a partition if it has lag and commits no offset for twice its
/// commit interval. That timeout is clamped to this range.
const STALL_MIN_MS: u64 = 15_000;
const STALL_MAX_MS: u64 = 120_000;
/// The same timeout while the commit interval is unknown. Kafka Streams commits every 30 s.
const STALL_DEFAULT_MS: u64 = 35_000;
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
///
/// Consumer lag rises between offset commits even if the group keeps up. Lag growth is therefore
/// computed from each partition's *backlog*: the lag just after its latest offset commit, or the
/// current lag if the group has stopped committing.
#[derive(Debug, Default)]
pub(crate) struct GroupProgress {
    partitions: BTreeMap<i32, PartitionProgress>,
    samples: VecDeque<ProgressSample>,
}

#[derive(Clone, Copy, Debug, Default)]
struct ProgressSample {
    at_ms: u64,
    lag: i64,
    /// Records consumed since monitoring began.
    passed: u64,
    /// Records appended since monitoring began.
    appended: i64,
    /// The change of the backlog since monitoring began.
    backlog_change: i64,
}

#[derive(Clone, Copy, Debug)]
struct PartitionProgress {
    committed: i64,
    /// The end offset at the latest poll.
    end: i64,
    backlog: i64,
    /// False while `backlog` is only the lag at the first poll, which came between two commits.
    is_backlog_known: bool,
    commit_ms: Option<u64>,
    stall_after_ms: u64,
    /// The latest time at which the group committed or had no lag.
    progress_ms: u64,
}

impl PartitionProgress {
    fn new(now_ms: u64, committed: i64, end: i64) -> Self {
        Self {
            committed,
            end,
            backlog: (end - committed).max(0),
            is_backlog_known: end <= committed,
            commit_ms: None,
            stall_after_ms: STALL_DEFAULT_MS,
            progress_ms: now_ms,
        }
    }

    /// Can appear negative, because end offsets and committed offsets are sampled at different
    /// times, so it is clamped at zero.
    fn lag(&self) -> i64 {
        (self.end - self.committed).max(0)
    }

    /// Applies the offsets of a poll, and returns by how much the backlog changed.
    fn update(&mut self, now_ms: u64, committed: i64, end: i64) -> i64 {
        let before = *self;
        (self.committed, self.end) = (committed, end);
        if committed != before.committed {
            if let Some(previous_ms) = self.commit_ms.replace(now_ms) {
                let interval_ms = now_ms.saturating_sub(previous_ms);
                self.stall_after_ms = (2 * interval_ms).clamp(STALL_MIN_MS, STALL_MAX_MS);
            }
            // Count only the records that were certainly there before the commit.
            self.backlog = (before.end - committed).max(0);
            (self.is_backlog_known, self.progress_ms) = (true, now_ms);
            return if before.is_backlog_known { self.backlog - before.backlog } else { 0 };
        }
        if self.lag() == 0 {
            self.progress_ms = now_ms;
        } else if self.progress_ms + self.stall_after_ms < now_ms {
            (self.is_backlog_known, self.backlog) = (true, self.lag());
        }
        self.backlog - before.backlog
    }
}

impl GroupProgress {
    /// Stores the group's latest committed offsets.
    pub(crate) fn record_commits(
        &mut self,
        now_ms: u64,
        committed: BTreeMap<i32, i64>,
        flow: &TopicProduceTracker,
    ) {
        let previous = self.samples.back().copied().unwrap_or_default();
        let mut sample = ProgressSample { at_ms: now_ms, lag: 0, ..previous };
        self.partitions.retain(|index, _| committed.contains_key(index));
        for (index, offset) in committed {
            let Some(end) = flow.end_offset(index) else { continue };
            let new = PartitionProgress::new(now_ms, offset, end);
            let partition = self.partitions.entry(index).or_insert(new);
            sample.passed += u64::try_from(offset - partition.committed).unwrap_or(0);
            sample.appended += (end - partition.end).max(0);
            sample.backlog_change += partition.update(now_ms, offset, end);
            sample.lag += partition.lag();
        }
        self.samples.push_back(sample);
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
        self.window(READ_WINDOW_MS).map_or(0.0, |it| it.rate(|sample| sample.passed as i64))
    }

    /// The growth of the backlog in records per second, or zero if the timing of the polls could
    /// account for it. `None` until there are enough samples.
    pub(crate) fn lag_growth(&self) -> Option<f32> {
        let watched = self.samples.back()?.at_ms - self.samples.front()?.at_ms;
        if watched < TREND_WINDOW_MS / 2 || !self.partitions.values().any(|it| it.is_backlog_known)
        {
            return None;
        }
        let growth = |window_ms: u64| {
            let window = self.window(window_ms)?;
            let produce_rate = window.rate(|it| it.appended);
            let growth = window.rate(|it| it.backlog_change);
            // A backlog is uncertain by what is appended between two polls of the committed
            // offsets, and again between two polls of the end offsets.
            let noise = 2.0 * produce_rate / window.polls as f32;
            // The backlog jumps when a stall is noticed, although the records came gradually.
            (growth.abs() > noise).then_some(growth.min(produce_rate))
        };
        let slow_growth = || growth(SLOW_TREND_WINDOW_MS).filter(|it| *it > 0.0);
        Some(growth(TREND_WINDOW_MS).or_else(slow_growth).unwrap_or(0.0))
    }

    fn window(&self, window_ms: u64) -> Option<Window> {
        let last = *self.samples.back()?;
        let mut earlier = self.samples.iter().enumerate().filter(|(_, it)| it.at_ms < last.at_ms);
        // If no earlier sample lies within the averaging window, use the latest one before the
        // window. This happens in large clusters, which are polled infrequently.
        let latest = earlier.clone().next_back();
        let (index, first) =
            earlier.find(|(_, it)| it.at_ms + window_ms >= last.at_ms).or(latest)?;
        Some(Window { first: *first, last, polls: self.samples.len() - 1 - index })
    }
}

/// The recent samples of a group over which a rate is averaged.
struct Window {
    first: ProgressSample,
    last: ProgressSample,
    polls: usize,
}

impl Window {
    /// The change of a counter per second.
    fn rate(&self, counter: impl Fn(&ProgressSample) -> i64) -> f32 {
        let seconds = (self.last.at_ms - self.first.at_ms) as f32 / 1000.0;
        (counter(&self.last) - counter(&self.first)) as f32 / seconds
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
        assert_eq!(progress.lag_growth(), Some(0.0));
        // The consume rate must stay correct when two samples are further apart than its window.
        progress.record_commits(60_000, BTreeMap::from([(0, 5_600)]), &flow);
        assert_eq!(progress.consume_rate(), 100.0);
    }

    /// Polls a group about once a second for three minutes, and returns its lag growth at each poll.
    /// Two partitions get 45 records per second each. The consumer of each commits the offset
    /// `position(ms)` every `interval_ms`, the second one 2 s before the first.
    fn growths(interval_ms: i64, position: impl Fn(i64) -> i64) -> Vec<f32> {
        let (mut flow, mut progress) = (TopicProduceTracker::default(), GroupProgress::default());
        let poll = |number: i64| {
            let now = number * 1013;
            let end = end_at(now - number * 37 % 1000);
            flow.update_ends_and_count_appended(now as u64, &[(0, end), (1, end)]);
            let committed = |shift: i64| position(now - (now + shift) % interval_ms);
            progress.record_commits(
                now as u64,
                [(0, committed(0)), (1, committed(2000))].into(),
                &flow,
            );
            progress.lag_growth().unwrap_or(0.0)
        };
        (0..180).map(poll).collect()
    }

    fn end_at(ms: i64) -> i64 {
        100_000 + ms * 45 / 1000
    }

    #[test]
    fn the_lag_of_a_group_that_keeps_up_never_grows() {
        for interval_ms in [100, 5_000, 30_000] {
            for backlog in [0, 20_000] {
                let growths = growths(interval_ms, |ms| end_at(ms) - backlog);
                assert!(growths.iter().all(|it| *it == 0.0), "{interval_ms} ms: {growths:?}");
            }
        }
    }

    #[test]
    fn the_lag_of_a_slow_group_grows() {
        for (interval_ms, percent) in [(5_000, 50), (5_000, 90), (30_000, 50)] {
            let growths = growths(interval_ms, |ms| end_at(ms * percent / 100));
            let deficit = 0.9 * (100 - percent) as f32;
            let is_close = |it: &f32| (0.5 * deficit..2.0 * deficit).contains(it);
            assert!(growths[70..].iter().all(is_close), "{percent} %: {growths:?}");
        }
    }

    #[test]
    fn the_lag_of_a_group_that_stopped_committing_grows_until_it_catches_up() {
        let stalled = growths(5_000, |ms| end_at(if ms < 120_000 { ms.min(30_000) } else { ms }));
        assert!(stalled[50..115].iter().all(|it| (60.0..100.0).contains(it)), "{stalled:?}");
        assert!(stalled[125..].iter().all(|it| *it <= 0.0), "{stalled:?}");
        let never = growths(5_000, |_| 0);
        assert!(never[40..].iter().all(|it| (60.0..100.0).contains(it)), "{never:?}");
    }
}
