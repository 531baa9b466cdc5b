//! Keeps earlier readings of cumulative metrics, to derive values for the last one to two minutes.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use util::locks;

/// The minimum time between two stored readings.
const WINDOW: Duration = Duration::from_secs(60);

/// Stores earlier readings of a cumulative value, so that a scrape can compute its recent increase.
///
/// Readings are taken only during scrapes, so updating the value costs nothing extra.
#[derive(Debug)]
pub struct RecentReadings<T>(Mutex<[(Instant, T); 2]>);

impl<T: Clone> RecentReadings<T> {
    /// Stores `value` as the first reading, taken now.
    pub fn new(value: T) -> Self {
        let now = (Instant::now(), value);
        Self(Mutex::new([now.clone(), now]))
    }

    /// Returns the metric's value from one to two minutes ago (or its initial value), with the time
    /// of that reading. Also stores the current `value`, at most once a minute.
    pub fn record_and_get_baseline(&self, now: Instant, value: &T) -> (Instant, T) {
        let mut readings = locks::lock(&self.0);
        let earlier = readings[0].clone();
        if now.duration_since(readings[1].0) >= WINDOW {
            readings.swap(0, 1);
            readings[1] = (now, value.clone());
        }
        earlier
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_baseline_is_one_to_two_windows_old() {
        let recent = RecentReadings::new(0);
        let begin = recent.0.lock().unwrap()[0].0;
        let read = |seconds, value| {
            recent.record_and_get_baseline(begin + Duration::from_secs(seconds), &value).1
        };
        assert_eq!([read(1, 1), read(59, 59), read(60, 60)], [0, 0, 0]);
        assert_eq!([read(61, 61), read(119, 119), read(120, 120)], [0, 0, 0]);
        assert_eq!([read(121, 121), read(179, 179)], [60, 60]);
    }
}
