//! Carries compaction progress between replicas, in Fetch response fields that Kafka's followers do
//! not use.
//!
//! `SnapshotId.EndOffset` is the offset up to which the replicas have compacted.
//! `AbortedTransactions` has a single entry, with producer id -1 and the offset below which the
//! sender has removed tombstones and transaction markers. That entry is omitted for a log that was
//! never compacted. Older releases ignore the entry, and never send it.

use kafka::messages::fetch::{AbortedTransaction, PartitionData};

const NO_PRODUCER: i64 = -1;

pub fn set_purged_offset(response: &mut PartitionData, offset: Option<i64>) {
    if let Some(offset) = offset {
        let entry = AbortedTransaction { producer_id: NO_PRODUCER, first_offset: offset };
        response.aborted_transactions = Some(vec![entry]);
    }
}

pub fn purged_offset(response: &PartitionData) -> Option<i64> {
    match response.aborted_transactions.as_deref() {
        Some([AbortedTransaction { producer_id: NO_PRODUCER, first_offset }]) => {
            Some(*first_offset)
        }
        _ => None,
    }
}
