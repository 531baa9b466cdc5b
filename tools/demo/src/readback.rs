//! Counts the acknowledged events that consumers have read during the run, for display in the web
//! console.
//!
//! An event counts as lost if a consumer passed its acknowledged offset without receiving it. These
//! live counts do not decide whether the run passes: that is decided by reading every partition
//! back after the run.

use std::collections::{BTreeSet, HashMap};

use crate::event::Topic;
use crate::ledger::RecordPosition;

/// Live counts of consumed, lost and duplicated events.
#[derive(Debug, Default)]
pub(crate) struct LiveDeliveryCheck {
    partitions: HashMap<(Topic, i32), PartitionReadState>,
    /// A bitset of the consumed events, indexed by sequence number.
    seen: Vec<u64>,
    /// The number of acknowledged events that were consumed.
    pub read: u64,
    /// The number of acknowledged events that the consumer did not find at their acknowledged
    /// offsets.
    pub lost: u64,
    /// The number of events that were consumed at two offsets.
    pub doubled: u64,
}

#[derive(Debug, Default)]
struct PartitionReadState {
    /// One more than the last offset that was read.
    position: i64,
    /// The offsets that were acknowledged but not yet consumed.
    awaited: BTreeSet<i64>,
    /// The offsets that were consumed before their acknowledgement arrived.
    early: BTreeSet<i64>,
}

impl LiveDeliveryCheck {
    pub(crate) fn record_ack(&mut self, place: RecordPosition) {
        let partition = self.partitions.entry((place.topic, place.partition)).or_default();
        if partition.early.remove(&place.offset) {
            self.read += 1;
        } else if place.offset < partition.position {
            self.lost += 1;
        } else {
            partition.awaited.insert(place.offset);
        }
    }

    /// Records a consumed event. Must be called once per offset, in order within each partition.
    pub(crate) fn record_consumed(&mut self, sequence: u64, place: RecordPosition) {
        if self.mark_seen_and_is_duplicate(sequence) {
            self.doubled += 1;
        }
        let partition = self.partitions.entry((place.topic, place.partition)).or_default();
        let ahead = partition.awaited.split_off(&place.offset);
        self.lost += std::mem::replace(&mut partition.awaited, ahead).len() as u64;
        partition.position = place.offset + 1;
        match partition.awaited.remove(&place.offset) {
            true => self.read += 1,
            false => drop(partition.early.insert(place.offset)),
        }
    }

    /// Marks an event as seen, and returns whether it already was.
    fn mark_seen_and_is_duplicate(&mut self, sequence: u64) -> bool {
        let (word, bit) = ((sequence / 64) as usize, 1 << (sequence % 64));
        if word >= self.seen.len() {
            self.seen.resize(word + 1, 0);
        }
        let was = self.seen[word] & bit != 0;
        self.seen[word] |= bit;
        was
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn click_position(offset: i64) -> RecordPosition {
        RecordPosition { topic: Topic::Clicks, partition: 1, offset }
    }

    #[test]
    fn an_event_may_be_consumed_before_or_after_its_acknowledgement() {
        let mut readback = LiveDeliveryCheck::default();
        readback.record_ack(click_position(0));
        readback.record_consumed(10, click_position(0));
        readback.record_consumed(11, click_position(1));
        assert_eq!((readback.read, readback.lost), (1, 0), "nobody promised the second one yet");
        readback.record_ack(click_position(1));
        assert_eq!((readback.read, readback.lost, readback.doubled), (2, 0, 0));
    }

    #[test]
    fn an_acknowledged_offset_that_the_consumer_skipped_is_lost() {
        let mut readback = LiveDeliveryCheck::default();
        readback.record_ack(click_position(0));
        readback.record_consumed(10, click_position(2));
        assert_eq!(readback.lost, 1, "offset 0 was promised");
        readback.record_ack(click_position(1));
        assert_eq!(readback.lost, 2, "so was offset 1, a little later");
        readback.record_consumed(10, click_position(3));
        assert_eq!(readback.doubled, 1);
    }
}
