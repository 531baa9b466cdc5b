//! The wall clocks of the other brokers, which the controller reports in its heartbeat responses.
//!
//! Whatever a broker deletes without asking a replica, it deletes only by a time that another
//! broker's clock has reached too. The last report keeps counting while there is no controller.

use std::sync::Mutex;

use util::{locks, words};

use crate::clock::{monotonic_ms, now_ms};

/// Clocks that differ by less count as equal.
const TOLERANCE_MS: i64 = 120_000;

/// The earliest and the latest of the clocks, each minus this broker's monotonic time.
#[derive(Debug, Default)]
pub struct OtherClocks(Mutex<Option<(i64, i64)>>);

impl OtherClocks {
    pub fn record(&self, clocks: grpc::Clocks) {
        let offset = |ms: i64| ms.saturating_sub(monotonic_ms());
        *locks::lock(&self.0) = Some((offset(clocks.earliest_ms), offset(clocks.latest_ms)));
    }

    /// The earliest and the latest of the clocks. `None` until another broker has reported one.
    fn read(&self) -> Option<(i64, i64)> {
        let time = |offset: i64| offset.saturating_add(monotonic_ms());
        locks::lock(&self.0).map(|(earliest, latest)| (time(earliest), time(latest)))
    }

    pub fn are_known(&self) -> bool {
        self.read().is_some()
    }

    /// This broker's time `own_ms`, or an earlier one if it is ahead of all other clocks.
    pub fn confirm(&self, own_ms: i64) -> i64 {
        self.read().map_or(own_ms, |(_, latest)| own_ms.min(latest.saturating_add(TOLERANCE_MS)))
    }

    /// The current time by which this broker may delete.
    pub fn confirmed_now_ms(&self) -> i64 {
        self.confirm(now_ms())
    }

    /// Says how far this broker's clock is ahead of all others, or behind them.
    pub fn describe_difference(&self) -> Option<String> {
        let ((earliest, latest), own_ms) = (self.read()?, now_ms());
        let nearest = own_ms.clamp(earliest.min(latest), latest);
        let direction = if own_ms > nearest { "ahead of" } else { "behind" };
        let minutes = own_ms.abs_diff(nearest).div_ceil(60_000);
        (own_ms.abs_diff(nearest) > TOLERANCE_MS.unsigned_abs()).then(|| {
            let distance = words::duration(minutes.saturating_mul(60_000));
            format!(
                "this broker's clock is about {distance} {direction} those of the other brokers"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    #[test]
    fn a_time_counts_once_another_clock_has_reached_it() {
        let (clocks, now_ms) = (OtherClocks::default(), now_ms());
        assert_eq!((clocks.confirm(now_ms), clocks.describe_difference()), (now_ms, None));
        clocks.record(grpc::Clocks { earliest_ms: now_ms - HOUR_MS, latest_ms: now_ms });
        assert_eq!((clocks.confirm(now_ms), clocks.describe_difference()), (now_ms, None));
        assert!(clocks.confirm(now_ms + 24 * HOUR_MS) < now_ms + HOUR_MS);
        clocks.record(grpc::Clocks { earliest_ms: now_ms + HOUR_MS, latest_ms: now_ms + HOUR_MS });
        assert!(clocks.describe_difference().unwrap().contains("behind"));
    }
}
