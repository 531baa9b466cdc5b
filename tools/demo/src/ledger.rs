//! Records the acknowledged offset of every event. At the end of the run, these offsets are
//! compared with the records read back from the topics.
//!
//! An event is lost if it was acknowledged but is missing from a partition that was read back in
//! full. An event is duplicated if it appears at two offsets of the log. Redelivery to a consumer
//! group is not a duplicate.

use std::collections::{BTreeMap, BTreeSet};

use crate::event::Topic;

/// The maximum number of events per run. Each takes 24 bytes in the ledger.
pub(crate) const EVENTS_MAX: u64 = 20_000_000;

const EXAMPLES_MAX: usize = 5;

/// A record's topic, partition and offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RecordPosition {
    pub topic: Topic,
    pub partition: i32,
    pub offset: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DeliveryState {
    Waiting,
    Acknowledged,
    Unknown,
    NotSent,
}

#[derive(Debug, Clone, Copy)]
struct EventDelivery {
    topic: Topic,
    partition: u16,
    delivery_state: DeliveryState,
    duplicated: bool,
    /// The offset in the broker's acknowledgement, or -1 if unknown.
    acknowledged_offset: i64,
    /// The offset at which the final read of the log found the event, or -1 until then.
    found_offset: i64,
}

/// The delivery state of every event, indexed by sequence number.
#[derive(Debug, Default)]
pub(crate) struct DeliveryLedger {
    entries: Vec<EventDelivery>,
    acknowledged: u64,
    unknown: u64,
    foreign: u64,
    /// The partitions that the end-of-run check could not read to their end offsets.
    unread: BTreeSet<(Topic, i32)>,
}

/// The delivery totals, from comparing the acknowledgements with a final read of the log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct DeliveryTotals {
    pub acknowledged: u64,
    /// The number of acknowledged events found when the topics were read back after the run.
    pub consumed: u64,
    pub lost: u64,
    pub duplicated: u64,
    /// The number of unacknowledged events. `unknown_found` counts those that reached the log
    /// anyway.
    pub unknown: u64,
    pub unknown_found: u64,
    /// Acknowledged events that are in the log at a different offset than the acknowledged one.
    pub misplaced: u64,
    /// The number of records that carry this run's ID but were found in a partition to which the
    /// run never sent them.
    pub foreign: u64,
    pub examples: Vec<String>,
}

impl DeliveryLedger {
    /// Registers an event that is about to be produced, and returns its sequence number.
    pub(crate) fn register_event(&mut self, topic: Topic, partition: i32) -> u64 {
        self.entries.push(EventDelivery {
            topic,
            partition: partition as u16,
            delivery_state: DeliveryState::Waiting,
            duplicated: false,
            acknowledged_offset: -1,
            found_offset: -1,
        });
        self.entries.len() as u64 - 1
    }

    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// Records an acknowledgement. Returns the record's position if the broker reported an offset.
    pub(crate) fn acknowledge(
        &mut self,
        sequence: u64,
        offset: Option<i64>,
    ) -> Option<RecordPosition> {
        let entry = &mut self.entries[sequence as usize];
        entry.delivery_state = DeliveryState::Acknowledged;
        entry.acknowledged_offset = offset.unwrap_or(-1);
        self.acknowledged += 1;
        let (topic, partition) = (entry.topic, i32::from(entry.partition));
        offset.map(|offset| RecordPosition { topic, partition, offset })
    }

    pub(crate) fn mark_outcome_unknown(&mut self, sequence: u64) {
        self.entries[sequence as usize].delivery_state = DeliveryState::Unknown;
        self.unknown += 1;
    }

    pub(crate) fn mark_not_sent(&mut self, sequence: u64) {
        self.entries[sequence as usize].delivery_state = DeliveryState::NotSent;
    }

    pub(crate) fn is_acknowledged(&self, sequence: u64) -> bool {
        self.entries
            .get(sequence as usize)
            .is_some_and(|entry| entry.delivery_state == DeliveryState::Acknowledged)
    }

    /// One more than the highest acknowledged offset of each partition of a topic.
    pub(crate) fn acknowledged_end_offsets(&self, topic: Topic) -> BTreeMap<i32, i64> {
        let mut ends = BTreeMap::new();
        for entry in self.entries.iter().filter(|entry| entry.topic == topic) {
            if entry.delivery_state == DeliveryState::Acknowledged {
                let end: &mut i64 = ends.entry(i32::from(entry.partition)).or_default();
                *end = (*end).max(entry.acknowledged_offset + 1);
            }
        }
        ends
    }

    /// A consumer group's lag: the number of acknowledged events in `topics` at or beyond its
    /// `position` in each partition.
    pub(crate) fn consumer_lag(
        &self,
        topics: &[Topic],
        position: impl Fn(Topic, i32) -> i64,
    ) -> u64 {
        self.entries
            .iter()
            .filter(|entry| {
                entry.delivery_state == DeliveryState::Acknowledged && topics.contains(&entry.topic)
            })
            .filter(|entry| {
                entry.acknowledged_offset >= position(entry.topic, i32::from(entry.partition))
            })
            .count() as u64
    }

    /// Counts the acknowledged events of these topics.
    pub(crate) fn acknowledged_in(&self, topics: &[Topic]) -> u64 {
        self.entries
            .iter()
            .filter(|entry| {
                entry.delivery_state == DeliveryState::Acknowledged && topics.contains(&entry.topic)
            })
            .count() as u64
    }

    /// Records where the final read of the log found an event of this run.
    pub(crate) fn record_read_back(&mut self, sequence: Option<u64>, place: RecordPosition) {
        let entry =
            sequence.and_then(|sequence| self.entries.get_mut(sequence as usize)).filter(|entry| {
                entry.topic == place.topic && i32::from(entry.partition) == place.partition
            });
        let Some(entry) = entry else {
            self.foreign += 1;
            return;
        };
        if entry.found_offset < 0 {
            entry.found_offset = place.offset;
        } else if entry.found_offset != place.offset {
            entry.duplicated = true;
        }
    }

    /// Marks partitions as incompletely read, so that their missing events do not count as lost.
    pub(crate) fn mark_partitions_incompletely_read(&mut self, topic: Topic, partitions: &[i32]) {
        self.unread.extend(partitions.iter().map(|partition| (topic, *partition)));
    }

    /// Counts the consumed, lost and duplicated events, by comparing the acknowledgements with the
    /// records read back from the log.
    pub(crate) fn totals(&self) -> DeliveryTotals {
        let mut balance = DeliveryTotals {
            foreign: self.foreign,
            unknown: self.unknown,
            ..DeliveryTotals::default()
        };
        for (sequence, entry) in self.entries.iter().enumerate() {
            let found = entry.found_offset >= 0;
            let mut note = |words: &str| {
                if balance.examples.len() < EXAMPLES_MAX {
                    balance.examples.push(format!(
                        "event {sequence} {words} ({}-{}, acknowledged at offset {}, found at {})",
                        entry.topic.name(),
                        entry.partition,
                        entry.acknowledged_offset,
                        entry.found_offset
                    ));
                }
            };
            if entry.duplicated {
                note("is duplicated in the log");
                balance.duplicated += 1;
            }
            match (entry.delivery_state, found) {
                (DeliveryState::Acknowledged, false)
                    if self.unread.contains(&(entry.topic, i32::from(entry.partition))) => {}
                (DeliveryState::Acknowledged, false) => {
                    note("was acknowledged but is missing from the log");
                    balance.lost += 1;
                }
                (DeliveryState::Acknowledged, true) => {
                    balance.consumed += 1;
                    let is_elsewhere =
                        ![-1, entry.found_offset].contains(&entry.acknowledged_offset);
                    if is_elsewhere && !entry.duplicated {
                        note("is not at its acknowledged offset");
                        balance.misplaced += 1;
                    }
                }
                (_, true) => balance.unknown_found += 1,
                (_, false) => {}
            }
        }
        balance.acknowledged = self.acknowledged;
        balance
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn click_position(partition: i32, offset: i64) -> RecordPosition {
        RecordPosition { topic: Topic::Clicks, partition, offset }
    }

    /// Builds a test ledger with four events in one partition: three acknowledged at offsets 0, 1
    /// and 2, and one with an unknown outcome.
    fn ledger() -> DeliveryLedger {
        let mut ledger = DeliveryLedger::default();
        for offset in 0..3 {
            let sequence = ledger.register_event(Topic::Clicks, 4);
            ledger.acknowledge(sequence, Some(offset));
        }
        let unknown = ledger.register_event(Topic::Clicks, 4);
        ledger.mark_outcome_unknown(unknown);
        ledger
    }

    #[test]
    fn nothing_is_lost_or_duplicated_if_every_event_is_read_once() {
        let mut ledger = ledger();
        (0..3).for_each(|offset| {
            ledger.record_read_back(Some(offset as u64), click_position(4, offset))
        });
        let balance = ledger.totals();
        assert_eq!((balance.acknowledged, balance.consumed, balance.lost), (3, 3, 0));
        assert_eq!((balance.duplicated, balance.unknown, balance.unknown_found), (0, 1, 0));
        assert!(balance.examples.is_empty());
    }

    #[test]
    fn an_acknowledged_event_missing_from_the_log_is_lost() {
        let mut ledger = ledger();
        ledger.record_read_back(Some(0), click_position(4, 0));
        ledger.record_read_back(Some(2), click_position(4, 2));
        let balance = ledger.totals();
        assert_eq!((balance.consumed, balance.lost), (2, 1));
        assert!(balance.examples[0].contains("event 1 was acknowledged"), "{balance:?}");
    }

    #[test]
    fn events_in_an_unread_partition_are_not_lost() {
        let mut ledger = ledger();
        ledger.record_read_back(Some(0), click_position(4, 0));
        ledger.mark_partitions_incompletely_read(Topic::Clicks, &[4]);
        let balance = ledger.totals();
        assert_eq!((balance.acknowledged, balance.consumed, balance.lost), (3, 1, 0));
    }

    #[test]
    fn one_event_at_two_offsets_is_duplicated_once() {
        let mut ledger = ledger();
        for offset in [0, 7, 8] {
            ledger.record_read_back(Some(0), click_position(4, offset));
        }
        ledger.record_read_back(Some(3), click_position(4, 9));
        let balance = ledger.totals();
        assert_eq!((balance.duplicated, balance.unknown_found), (1, 1));
    }

    #[test]
    fn foreign_and_misplaced_records_are_detected() {
        let mut ledger = ledger();
        ledger.record_read_back(Some(99), click_position(4, 50));
        ledger.record_read_back(None, click_position(4, 51));
        ledger.record_read_back(Some(0), click_position(5, 0));
        ledger.record_read_back(Some(1), click_position(4, 11));
        let balance = ledger.totals();
        assert_eq!((balance.foreign, balance.misplaced, balance.lost), (3, 1, 2));
    }

    #[test]
    fn consumer_lag_counts_acknowledged_events_beyond_the_group_position() {
        let ledger = ledger();
        assert_eq!(ledger.consumer_lag(&Topic::ALL, |_, _| 1), 2);
        assert_eq!(ledger.consumer_lag(&[Topic::Transactions], |_, _| 0), 0);
        assert_eq!(ledger.acknowledged_end_offsets(Topic::Clicks), BTreeMap::from([(4, 3)]));
    }
}
