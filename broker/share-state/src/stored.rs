//! The part of a share partition's state that survives a failover, and how two versions merge.

use crate::ranges::RangeMap;

/// The start offset of a group that has not received a record of the partition yet.
pub const UNKNOWN_START: i64 = -1;

/// The stored state of a record. The numbers are Kafka's, and their order decides a merge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordState {
    Available = 0,
    Acknowledged = 2,
    /// The record was rejected or has reached the delivery limit, and its dead letter is due.
    Archiving = 3,
    Archived = 4,
}

/// How often a record was delivered, and with which result. A later version compares higher.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Delivery {
    pub count: i16,
    pub state: RecordState,
}

/// All records below the start offset are finished. An offset above it without a range is available.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredState {
    pub start_offset: i64,
    pub ranges: RangeMap<Delivery>,
}

/// A range as messages and records list it: its first and last offset, state and delivery count.
pub(crate) type StateBatch = (i64, i64, i8, i16);

impl Default for StoredState {
    fn default() -> Self {
        Self::starting_at(UNKNOWN_START)
    }
}

impl StoredState {
    pub fn starting_at(start_offset: i64) -> Self {
        Self { start_offset, ranges: RangeMap::default() }
    }

    /// Takes the higher start offset, and the higher [`Delivery`] of each offset. So the result
    /// depends neither on the order of writes nor on their repetition.
    pub fn merge(&mut self, other: &Self) {
        self.start_offset = self.start_offset.max(other.start_offset);
        self.ranges.overlay(&other.ranges, |old, new| old.map_or(new, |old| old.max(new)));
        self.ranges.restrict(self.start_offset..i64::MAX);
    }

    /// Forgets the offsets from `end_offset` on, because the log has lost their records.
    pub fn truncate(&mut self, end_offset: i64) {
        self.start_offset = self.start_offset.min(end_offset);
        self.ranges.restrict(self.start_offset..end_offset);
    }

    /// The number of finished records above the start offset, which do not count as lag.
    pub fn finished_count(&self) -> i32 {
        let is_finished =
            |it: Delivery| matches!(it.state, RecordState::Acknowledged | RecordState::Archived);
        self.ranges.count(is_finished).try_into().unwrap_or(i32::MAX)
    }

    /// Merges batches in any order. Each batch that starts before the end of its predecessor takes
    /// linear time. `None` if a value is invalid.
    pub(crate) fn from_batches(
        start_offset: i64,
        batches: impl IntoIterator<Item = StateBatch>,
    ) -> Option<Self> {
        let (mut state, mut run) = (Self::starting_at(start_offset), Self::default());
        for (first, last, code, count) in batches {
            let record_state = match code {
                // Code 1 is a lock, which does not survive its leader.
                0 | 1 => RecordState::Available,
                2 => RecordState::Acknowledged,
                3 => RecordState::Archiving,
                4 => RecordState::Archived,
                _ => return None,
            };
            if !(0..=last).contains(&first) || count < 0 {
                return None;
            }
            if run.ranges.end().is_some_and(|end| first < end) {
                state.merge(&std::mem::take(&mut run));
            }
            run.ranges.push(first..last.checked_add(1)?, Delivery { count, state: record_state });
        }
        state.merge(&run);
        (start_offset >= UNKNOWN_START).then_some(state)
    }

    pub(crate) fn batches(&self) -> impl Iterator<Item = StateBatch> {
        self.ranges.iter().map(|(range, it)| (range.start, range.end - 1, it.state as i8, it.count))
    }
}

/// Converts the state batches of a message or record to [`StateBatch`]es.
macro_rules! read_batches {
    ($batches:expr) => {
        $batches
            .iter()
            .map(|it| (it.first_offset, it.last_offset, it.delivery_state, it.delivery_count))
    };
}

/// Lists a [`StoredState`] with the `StateBatch` type of a schema module.
macro_rules! write_batches {
    ($module:ident, $state:expr) => {
        $state
            .batches()
            .map(|(first_offset, last_offset, delivery_state, delivery_count)| {
                $module::StateBatch { first_offset, last_offset, delivery_state, delivery_count }
            })
            .collect()
    };
}

pub(crate) use {read_batches, write_batches};
