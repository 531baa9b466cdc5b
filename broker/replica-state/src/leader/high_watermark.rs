//! The high watermark, below which every in-sync replica has all records, and the low watermark,
//! below which no replica has any.

use metadata::BrokerId;
use mutants::Mutant;

use super::{Leader, UNKNOWN_OFFSET};

impl Leader {
    /// Whether the high watermark has reached the start offset of this leader epoch. Until then, it
    /// may be lower than the one that the previous leader reported to clients (KIP-207).
    pub fn has_current_high_watermark(&self, high_watermark: i64) -> bool {
        high_watermark >= self.epoch_start_offset || mutants::active(Mutant::NameTheEndTooEarly)
    }

    /// The smallest log start offset among the replicas on live brokers.
    pub fn low_watermark(&self, log_start_offset: i64, is_alive: impl Fn(BrokerId) -> bool) -> i64 {
        let alive = self.followers.iter().filter(|(id, _)| is_alive(**id));
        alive.map(|(_, it)| it.log_start_offset).fold(log_start_offset, i64::min)
    }

    /// The smallest log end offset in the maximal ISR. The high watermark never decreases, and does
    /// not advance while the ISR is smaller than `min_isr` (KIP-966: the records above it could be
    /// lost with one more replica).
    pub fn next_high_watermark(&self, current: i64, log_end_offset: i64, min_isr: usize) -> i64 {
        if !self.has_enough_in_sync(min_isr) {
            return current;
        }
        let members = self.isr.iter().chain(self.pending.iter().flatten());
        let proven = members
            .filter(|id| **id != self.me)
            .map(|id| self.followers.get(id).filter(|it| !it.lacks_epoch))
            .map(|follower| follower.map_or(UNKNOWN_OFFSET, |it| it.log_end_offset))
            .min()
            .unwrap_or(log_end_offset);
        proven.min(log_end_offset).max(current)
    }

    /// Whether the ISR is large enough to acknowledge records.
    pub fn has_enough_in_sync(&self, min_isr: usize) -> bool {
        self.isr.len() >= self.effective_min_isr(min_isr)
            || mutants::active(Mutant::AcknowledgeBelowMinIsr)
    }

    /// `min.insync.replicas`, capped at the number of replicas.
    pub(super) fn effective_min_isr(&self, min_isr: usize) -> usize {
        min_isr.min(self.followers.len() + 1)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn partition(replicas: &[i32], isr: &[i32]) -> metadata::Partition {
        let partition = metadata::contract::partition("orders", 0, replicas);
        metadata::Partition { isr: isr.into(), ..partition }
    }

    #[test]
    fn the_high_watermark_never_decreases() {
        let mut leader = Leader::new(1, &partition(&[1, 2], &[1, 2]), 10, 0);
        leader.record_fetch(2, 1, 3, 10, 5);
        assert_eq!(leader.next_high_watermark(8, 10, 1), 8);
    }

    #[test]
    fn a_fetch_with_a_stale_broker_epoch_is_ignored() {
        let mut leader = Leader::new(1, &partition(&[1, 2], &[1, 2]), 0, 0);
        assert!(leader.record_fetch(2, 4, 6, 10, 1));
        assert!(!leader.record_fetch(2, 3, 10, 10, 2), "the machine lost it with its power");
        assert_eq!(leader.next_high_watermark(0, 10, 1), 6);
        assert_eq!(leader.follower_broker_epoch(2), 4);
    }

    #[test]
    fn a_pending_isr_change_limits_the_high_watermark_to_the_maximal_isr() {
        let mut leader = Leader::new(1, &partition(&[1, 2, 3], &[1, 2]), 0, 0);
        leader.record_fetch(2, 1, 10, 10, 1);
        leader.record_fetch(3, 1, 6, 10, 1);
        leader.mark_isr_pending(BTreeSet::from([1, 2, 3]));
        assert_eq!(leader.next_high_watermark(0, 10, 2), 6);
        leader.clear_pending_isr();
        leader.mark_isr_pending(BTreeSet::from([1]));
        leader.record_fetch(2, 1, 7, 10, 2);
        assert_eq!(leader.next_high_watermark(6, 10, 1), 7);
    }

    #[test]
    fn a_follower_joins_only_with_the_log_start_of_its_leader() {
        let mut leader = Leader::new(1, &partition(&[1, 2], &[1]), 10, 0);
        leader.record_fetch(2, 1, 10, 10, 1);
        leader.update_follower_log_start(2, 0, 10);
        assert!(!leader.may_join_isr(2, 10));
        leader.update_follower_log_start(2, 10, 10);
        assert!(leader.may_join_isr(2, 10));
    }

    #[test]
    fn the_low_watermark_waits_for_every_replica_that_is_alive() {
        let mut leader = Leader::new(1, &partition(&[1, 2, 3], &[1, 2]), 0, 0);
        assert_eq!(leader.low_watermark(7, |_| true), UNKNOWN_OFFSET);
        assert!(leader.update_follower_log_start(2, 5, 0));
        assert!(!leader.update_follower_log_start(2, 5, 0));
        assert_eq!(leader.low_watermark(7, |id| id != 3), 5);
        leader.update_follower_log_start(3, 9, 0);
        assert_eq!(leader.low_watermark(7, |id| id == 3), 7);
    }
}
