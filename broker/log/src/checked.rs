//! Remembers which bytes of a segment file are known to be valid in the page cache.
//!
//! Bytes are checked when this process appends them, or reads and verifies them. That says nothing
//! about the disk, so whatever may load pages of the file from it calls [`FileChecks::forget`].
//! Another process can read evicted pages back into the page cache without the broker's knowledge,
//! so a CRC check is trusted only for `janus.fetch.check.expiration.ms`.
//!
//! Checked bytes are sent unread only while the kernel says that all their pages are cached. A read
//! from the disk forgets the checks of the whole file, because read-ahead loads other pages too. So
//! does a non-blocking read that misses the cache, because it starts such a read.

use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard};

use util::locks::lock;

/// A file with more ranges forgets the one that expires first.
const RANGES_MAX: usize = 32;
/// Adjacent checks are merged if that costs the later one at most 1/8 of its lifetime.
const MERGED_SHARE: i64 = 8;

/// Counts how often the checks of a file were forgotten. A file can be open several times, so its
/// path selects the counter. Files that share one only have their bytes checked more often.
static GENERATIONS: [AtomicU64; 4096] = [const { AtomicU64::new(0) }; 4096];

/// The byte ranges of an open `.log` file whose record batches have passed a CRC check.
#[derive(Debug)]
pub(crate) struct FileChecks {
    generation: &'static AtomicU64,
    ranges: Mutex<CheckedRanges>,
}

impl FileChecks {
    pub(crate) fn of(path: &Path) -> Self {
        let hash = records::crc32c(path.as_os_str().as_encoded_bytes()) as usize;
        Self { generation: &GENERATIONS[hash % GENERATIONS.len()], ranges: Mutex::default() }
    }

    /// Voids the checks of all handles of the file.
    pub(crate) fn forget(&self) {
        self.generation.fetch_add(1, Ordering::SeqCst);
    }

    pub(crate) fn current(&self) -> MutexGuard<'_, CheckedRanges> {
        let mut ranges = lock(&self.ranges);
        ranges.enter_generation(self.generation.load(Ordering::SeqCst));
        ranges
    }
}

/// The time of a check, and for how long it holds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CheckTime {
    pub(crate) now_ms: i64,
    pub(crate) lifetime_ms: i64,
}

#[derive(Debug)]
struct CheckedRange {
    /// Whole batches.
    bytes: Range<u32>,
    checked_ms: i64,
}

#[derive(Debug, Default)]
pub(crate) struct CheckedRanges {
    ranges: Vec<CheckedRange>,
    generation: u64,
    /// The time of the last append.
    pub(crate) appended_ms: i64,
}

impl CheckedRanges {
    /// Changes after [`FileChecks::forget`]. A reader must discard the result of a CRC check if the
    /// generation changed while it read the batches.
    pub(crate) fn generation(&self) -> u64 {
        self.generation
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    fn enter_generation(&mut self, generation: u64) {
        if std::mem::replace(&mut self.generation, generation) != generation {
            self.ranges = Vec::new();
        }
    }

    pub(crate) fn add(&mut self, bytes: Range<u32>, CheckTime { now_ms, lifetime_ms }: CheckTime) {
        let continues = |it: &&mut CheckedRange| {
            (it.bytes.start..=it.bytes.end).contains(&bytes.start)
                && now_ms - it.checked_ms <= lifetime_ms / MERGED_SHARE
        };
        if let Some(range) = self.ranges.iter_mut().rev().find(continues) {
            range.bytes.end = range.bytes.end.max(bytes.end);
            return;
        }
        // The ranges are in the order in which they expire.
        let expired =
            self.ranges.iter().take_while(|it| now_ms - it.checked_ms >= lifetime_ms).count();
        self.ranges.drain(..expired.max((self.ranges.len() + 1).saturating_sub(RANGES_MAX)));
        self.ranges.push(CheckedRange { bytes, checked_ms: now_ms });
    }

    /// The position of the first byte from `position` on that is not checked.
    pub(crate) fn checked_until(&self, mut position: u32, time: CheckTime) -> u32 {
        let current =
            self.ranges.iter().filter(|it| time.now_ms - it.checked_ms < time.lifetime_ms);
        while let Some(range) = current.clone().find(|it| it.bytes.contains(&position)) {
            position = range.bytes.end;
        }
        position
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LIFETIME_MS: i64 = 80;

    fn at(now_ms: i64) -> CheckTime {
        CheckTime { now_ms, lifetime_ms: LIFETIME_MS }
    }

    #[test]
    fn steady_appends_stay_checked_in_few_ranges() {
        let mut checked = CheckedRanges::default();
        (0..1000).for_each(|it| checked.add(it * 10..it * 10 + 10, at(it.into())));
        assert!(checked.ranges.len() <= 9);
        assert_eq!(checked.checked_until(9300, at(999)), 10_000);
        assert_eq!(checked.checked_until(9190, at(999)), 9190);
    }

    proptest! {
        #[test]
        fn no_byte_counts_as_checked_without_a_current_check(
            steps in prop::collection::vec((0..200_u32, 0..20_u32, 0..6_i64), 0..200),
        ) {
            let (mut checked, mut times) = (CheckedRanges::default(), [None; 220]);
            let mut now_ms = 0;
            for (start, length, passed_ms) in steps {
                now_ms += passed_ms;
                if length == 0 {
                    checked.enter_generation(checked.generation + 1);
                    times.fill(None);
                } else {
                    checked.add(start..start + length, at(now_ms));
                    times[start as usize..(start + length) as usize].fill(Some(now_ms));
                    prop_assert!(checked.checked_until(start, at(now_ms)) >= start + length);
                }
                prop_assert!(checked.ranges.len() <= RANGES_MAX);
                for position in (0..220).filter(|it| checked.checked_until(*it, at(now_ms)) > *it) {
                    prop_assert!(times[position as usize].is_some_and(|it| now_ms - it < LIFETIME_MS));
                }
            }
        }
    }
}
