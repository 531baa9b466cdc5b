//! Limits the bytes that the copier holds in memory, and the rate at which it reads them.

use std::ops::RangeInclusive;
use std::time::Duration;

use tokio::time::Instant;

/// The limit on the bytes that are being fetched, queued or appended. One batch may exceed it.
const IN_FLIGHT_BYTES_MAX: usize = 64 << 20;
/// The part of it for the fetches from all brokers, and for the backlogs of all brokers.
const FETCH_BYTES: usize = 12 << 20;
const BACKLOG_BYTES: usize = 8 << 20;
pub(super) const ONE_FETCH_BYTES: RangeInclusive<usize> = (1 << 20)..=(4 << 20);
/// With a limited rate, a fetch has at least this size.
const LIMITED_FETCH_BYTES_MIN: usize = 16 << 10;

#[derive(Debug, Default)]
pub(super) struct Budget {
    bytes_per_second: Option<u64>,
    /// When the rate allows the next fetch.
    pub(super) spent_until: Option<Instant>,
}

/// What the pipeline holds.
pub(super) struct Load {
    pub(super) source_brokers: usize,
    pub(super) target_brokers: usize,
    /// The bytes that are being fetched, queued or appended.
    pub(super) bytes: usize,
    /// The largest backlog of a target broker that is not slow.
    pub(super) backlog_bytes: usize,
}

impl Budget {
    pub(super) fn new(bytes_per_second: Option<u64>) -> Self {
        Self { bytes_per_second, spent_until: None }
    }

    /// The size of the next fetch, unless too much is in flight.
    pub(super) fn room_for_fetch(&self, load: &Load) -> Option<usize> {
        let (sources, targets) = (load.source_brokers.max(1), load.target_brokers.max(1));
        let mut bytes =
            (FETCH_BYTES / sources).clamp(*ONE_FETCH_BYTES.start(), *ONE_FETCH_BYTES.end());
        if let Some(rate) = self.bytes_per_second {
            let share = usize::try_from(rate / 4).unwrap_or(usize::MAX) / sources;
            bytes = bytes.min(share.max(LIMITED_FETCH_BYTES_MIN));
        }
        bytes = bytes.min(IN_FLIGHT_BYTES_MAX / 2 / sources).max(1);
        (load.backlog_bytes < BACKLOG_BYTES / targets && load.bytes + bytes <= IN_FLIGHT_BYTES_MAX)
            .then_some(bytes)
    }

    pub(super) fn spend(&mut self, bytes: usize, now: Instant) {
        if let Some(rate) = self.bytes_per_second.filter(|_| bytes > 0) {
            let since = self.spent_until.unwrap_or(now).max(now);
            self.spent_until =
                Some(since + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64));
        }
    }
}
