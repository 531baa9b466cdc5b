//! How replicas tell each other about compaction, in fields of a Fetch response that Kafka's
//! followers do not use.
//!
//! `SnapshotId.EndOffset` says how far replicas have compacted. The only entry of
//! `AbortedTransactions`, with producer id -1, has the offset below which the sender has removed
//! tombstones and markers. A log that was never compacted omits it. Older releases ignore that
//! entry, and never send it.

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
