//! The second meanings that fields of Kafka's Fetch have between Janus brokers.
//!
//! Kafka's followers do not use these fields, or not these values. The encoding is released, so it
//! stays. Give a new fact a tagged field instead.
//!
//! | Message | Field | Meaning | Without one |
//! |---|---|---|---|
//! | Request | `HighWatermark` | The follower's compacted offset | `i64::MAX` |
//! | Request | `LogStartOffset` | -2 - N: the follower's log starts at N, and hides records | N |
//! | Response | `LastStableOffset` | -2 - N: only the deletion below N is ordered | -1 or more |
//! | Response | `SnapshotId.EndOffset` | How far all replicas, or a repair's copy, are compacted | -1 |
//! | Response | `AbortedTransactions` | One entry of producer -1, with the sender's purged offset | None |
//! | Response | `CurrentLeader`, without an error | The follower has the leader's whole log | Epoch -1 |

use kafka::messages::fetch::{AbortedTransaction, FetchPartition, LeaderIdAndEpoch, PartitionData};

use super::{FollowerLogStart, LeaderLogStart};

const NO_PRODUCER: i64 = -1;
const NOT_COMPACTED: i64 = i64::MAX;

/// What a follower tells its leader about a partition, besides its position.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FollowerFields {
    pub log_start: FollowerLogStart,
    /// The offset up to which the log is durably compacted. `None` unless the topic is compacted.
    pub compacted_offset: Option<i64>,
}

impl FollowerFields {
    pub fn write(self, request: &mut FetchPartition) {
        let FollowerLogStart { offset, hides_records } = self.log_start;
        request.log_start_offset = if hides_records { flip(offset) } else { offset };
        request.high_watermark = self.compacted_offset.unwrap_or(NOT_COMPACTED);
    }

    pub fn read(request: &FetchPartition) -> Self {
        let hides_records = request.log_start_offset < -1;
        let offset =
            if hides_records { flip(request.log_start_offset) } else { request.log_start_offset };
        Self {
            log_start: FollowerLogStart { offset, hides_records },
            compacted_offset: Some(request.high_watermark).filter(|it| *it != NOT_COMPACTED),
        }
    }
}

/// What a leader, or the source of a repair, tells another broker about a partition.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct LeaderFields {
    /// The part of the log start offset that was ordered. `None` if that is all of it.
    pub ordered_offset: Option<i64>,
    /// A follower may remove tombstones and transaction markers only below this offset.
    pub compacted_offset: Option<i64>,
    /// The offset below which the sender has removed tombstones and transaction markers. `None` if
    /// its log was never compacted.
    pub purged_offset: Option<i64>,
    /// The leader, if it confirms that the follower has its whole log.
    pub confirmation: Option<LeaderIdAndEpoch>,
}

impl LeaderFields {
    /// Call it after the response has its log start offset and its last stable offset.
    pub fn write(self, response: &mut PartitionData) {
        if let Some(offset) = self.ordered_offset.filter(|it| *it < response.log_start_offset) {
            response.last_stable_offset = flip(offset);
        }
        response.snapshot_id.end_offset = self.compacted_offset.unwrap_or(-1);
        let entry = |first_offset| AbortedTransaction { producer_id: NO_PRODUCER, first_offset };
        response.aborted_transactions = self.purged_offset.map(|it| vec![entry(it)]);
        response.current_leader = self.confirmation.unwrap_or_default();
    }

    pub fn read(response: &PartitionData) -> Self {
        let purged_offset = match response.aborted_transactions.as_deref() {
            Some([AbortedTransaction { producer_id: NO_PRODUCER, first_offset }]) => {
                Some(*first_offset)
            }
            _ => None,
        };
        let leader = &response.current_leader;
        Self {
            ordered_offset: Some(response.last_stable_offset).filter(|it| *it < -1).map(flip),
            compacted_offset: Some(response.snapshot_id.end_offset).filter(|it| *it >= 0),
            purged_offset,
            confirmation: (leader.leader_epoch >= 0).then(|| leader.clone()),
        }
    }

    /// The leader's log start offset in the `response` that has these fields.
    pub fn log_start(&self, response: &PartitionData) -> LeaderLogStart {
        let offset = response.log_start_offset;
        let ordered = self.ordered_offset.map_or(offset, |it| it.min(offset));
        LeaderLogStart { offset, ordered, high_watermark: response.high_watermark }
    }
}

/// Removes the records of a response, and the confirmation that depends on them.
pub fn drop_records(response: &mut PartitionData) {
    (response.records, response.current_leader) = (None, LeaderIdAndEpoch::default());
}

/// Converts between an offset and a value below -1, which Kafka never sends.
fn flip(value: i64) -> i64 {
    -2 - value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_followers_fields_have_their_released_encoding() {
        let hiding = FollowerFields {
            log_start: FollowerLogStart { offset: 5, hides_records: true },
            compacted_offset: Some(7),
        };
        for (fields, encoded) in [(hiding, (-7, 7)), (FollowerFields::default(), (0, i64::MAX))] {
            let mut request = FetchPartition::default();
            fields.write(&mut request);
            assert_eq!((request.log_start_offset, request.high_watermark), encoded);
            assert_eq!(FollowerFields::read(&request), fields);
        }
    }

    #[test]
    fn a_leaders_fields_have_their_released_encoding() {
        let plain = PartitionData { log_start_offset: 10, ..PartitionData::default() };
        assert_eq!(LeaderFields::read(&plain), LeaderFields::default());
        assert_eq!(LeaderFields::default().log_start(&plain).ordered, 10);
        let leader = LeaderIdAndEpoch { leader_id: 1, leader_epoch: 3 };
        let fields = LeaderFields {
            ordered_offset: Some(4),
            compacted_offset: Some(8),
            purged_offset: Some(6),
            confirmation: Some(leader.clone()),
        };
        let mut response = plain;
        fields.clone().write(&mut response);
        assert_eq!((response.last_stable_offset, response.snapshot_id.end_offset), (-6, 8));
        let entry = AbortedTransaction { producer_id: -1, first_offset: 6 };
        assert_eq!(response.aborted_transactions, Some(vec![entry]));
        assert_eq!(response.current_leader, leader);
        assert_eq!(
            (fields.log_start(&response).ordered, LeaderFields::read(&response)),
            (4, fields)
        );
    }
}
