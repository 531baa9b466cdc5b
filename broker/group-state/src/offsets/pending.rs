//! Offset commits of transactions that are still open.
//!
//! Of two commits for one partition, the later record wins, regardless of when the markers arrive.
//! Compaction uses the same rule, so a compacted log yields the same offsets.

use super::{CommittedOffset, OffsetKey, OffsetStore};
use crate::WriteId;

/// One transactional offset commit. The commits for a partition are kept in log order.
#[derive(Debug)]
pub(super) struct PendingTxnCommit {
    write: WriteId,
    producer_id: i64,
    /// The offset to commit; `None` once a later record for the same partition has superseded it.
    pub(super) value: Option<CommittedOffset>,
}

impl OffsetStore {
    pub(crate) fn has_pending_txn_commit(
        &self,
        group_id: &str,
        topic: &str,
        partition: i32,
    ) -> bool {
        self.pending.get(group_id, topic, partition).is_some()
    }

    /// Stores a transactional offset commit as pending. `write` is the write that appends it.
    pub(crate) fn stage_pending(
        &mut self,
        write: WriteId,
        producer_id: i64,
        key: &OffsetKey,
        value: CommittedOffset,
    ) {
        self.pending.entry(key).or_default().push(PendingTxnCommit {
            write,
            producer_id,
            value: Some(value),
        });
    }

    /// Marks a transactional offset commit as replicated, so that the producer's next transaction
    /// marker commits or aborts it. Drops that transaction's earlier commits for the partition.
    pub(crate) fn mark_pending_replicated(
        &mut self,
        write: WriteId,
        producer_id: i64,
        key: &OffsetKey,
    ) {
        self.update_pending(key, |records| {
            let is_own = |it: &PendingTxnCommit| it.producer_id == producer_id && it.write <= write;
            let last = records.iter().rposition(is_own).unwrap_or(0);
            records.extract_if(..last, |it| is_own(it)).for_each(drop);
        });
        self.transactions.entry(producer_id).or_default().insert(key.clone());
    }

    /// Commits or aborts a producer's pending offsets. Call it after the transaction marker,
    /// identified by `write`, has been replicated.
    pub(crate) fn end_transaction(&mut self, write: WriteId, producer_id: i64, commit: bool) {
        for key in self.transactions.remove(&producer_id).unwrap_or_default() {
            let mut committed = None;
            self.update_pending(&key, |records| {
                let is_own =
                    |it: &PendingTxnCommit| it.producer_id == producer_id && it.write <= write;
                let Some(index) = records.iter().position(is_own) else { return };
                committed = records.remove(index).value.filter(|_| commit);
                if commit {
                    records[..index].iter_mut().for_each(|earlier| earlier.value = None);
                }
            });
            if committed.is_some() {
                self.set_committed(&key, committed);
            }
        }
    }

    /// Invalidates a partition's earlier offset commits in open transactions, once a later
    /// non-transactional commit or tombstone for it is replicated.
    pub(super) fn supersede_pending(
        &mut self,
        write: WriteId,
        key: &OffsetKey,
        is_tombstone: bool,
    ) {
        self.update_pending(key, |records| {
            records.retain(|it| !is_tombstone || it.write > write);
            records.iter_mut().filter(|it| it.write <= write).for_each(|it| it.value = None);
        });
    }

    /// Discards the pending offsets of a write that never reached the log.
    pub(super) fn discard_pending(&mut self, write: WriteId, key: &OffsetKey) {
        self.update_pending(key, |records| records.retain(|it| it.write != write));
    }

    fn update_pending(&mut self, key: &OffsetKey, update: impl FnOnce(&mut Vec<PendingTxnCommit>)) {
        let Some(mut records) = self.pending.remove(key) else { return };
        update(&mut records);
        if !records.is_empty() {
            self.pending.entry(key).or_insert(records);
        }
    }
}
