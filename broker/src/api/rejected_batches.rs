//! The batches of idempotent producers that were rejected on one connection and will be sent again.
//!
//! A log accepts any first sequence from a producer that it does not know, because the producer's
//! state may have expired. If the first batch of a new producer is rejected, the pipelined second
//! one could therefore be appended in its place, and the first one would be lost. So a connection
//! remembers the earliest rejected batch of each producer and partition.

use std::collections::BTreeMap;
use std::sync::Arc;

use metadata::Uuid;

/// The limit on remembered batches per connection.
const BATCHES_MAX: usize = 4_096;
/// How many times a client may retry a later batch without resending the earlier, rejected batch.
/// The limit counts retries rather than time, because quota throttling can delay pipelined batches
/// indefinitely, whereas a retry proves that the client has received the rejection.
const RETRIES_MAX: u32 = 10;

/// The producer and the first sequence number of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchId {
    pub(super) producer_id: i64,
    pub(super) producer_epoch: i16,
    pub(super) sequence: i32,
}

/// The partition that a batch was sent to. Fields that this broker's metadata cannot resolve are
/// unset.
#[derive(Clone, Debug)]
pub(super) struct TargetPartition {
    /// The topic name, or `None` if the request has a topic id that this broker does not know.
    pub(super) name: Option<Arc<str>>,
    /// The topic id, or nil if the request has a topic name that this broker does not know.
    pub(super) topic_id: Uuid,
    pub(super) partition: i32,
    /// The leader epoch, if this broker is the leader.
    pub(super) leader_epoch: Option<i32>,
}

/// How to respond to a producer batch that arrives before an earlier, rejected batch is resent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutOfOrderAction {
    /// Return a retriable error, so that the client resends the rejected batch and then this one.
    Retry,
    /// Return OUT_OF_ORDER_SEQUENCE_NUMBER: the client has given up on the rejected batch, which
    /// leaves a gap in its sequence numbers.
    OutOfOrder,
}

#[derive(Debug, Default)]
pub(super) struct RejectedBatches {
    batches: BTreeMap<ProducerPartitionKey, RejectedBatch>,
    is_incomplete: bool,
}

/// The producer id, the partition index and the topic.
type ProducerPartitionKey = (i64, i32, TopicNameOrId);

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum TopicNameOrId {
    Name(Arc<str>),
    Id(Uuid),
}

#[derive(Debug)]
struct RejectedBatch {
    batch: BatchId,
    /// The topic id and leader epoch at the time the batch was rejected. `None` if this broker was
    /// not the leader.
    leadership: Option<(Uuid, i32)>,
    /// The earliest batch that the producer sent after the rejected one, as (base sequence, number
    /// of retries).
    successor: Option<(i32, u32)>,
}

impl RejectedBatches {
    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Whether the connection failed to track a rejected batch. If so, any further batch on the
    /// connection could be appended out of order.
    pub(super) fn has_untracked_batches(&self) -> bool {
        self.is_incomplete
    }

    /// Records that the connection dropped Produce batches without tracking their producers and
    /// sequences, so a later batch could be appended out of order.
    pub(super) fn mark_untracked_batches(&mut self) {
        self.is_incomplete = true;
    }

    /// The highest base sequence that the log may accept from a producer for which it has no state:
    /// the sequence of the producer's rejected batch, if there is one.
    pub(super) fn max_initial_sequence(
        &mut self,
        target: &TargetPartition,
        batch: BatchId,
    ) -> Option<i32> {
        let key = self.resolve_key_and_rekey_by_name(target, batch);
        let rejected = self.batches.get(&key)?.batch;
        (rejected.producer_epoch == batch.producer_epoch).then_some(rejected.sequence)
    }

    /// Remembers a rejected batch that the client will resend. Only the earliest such batch is kept
    /// for each producer and partition.
    pub(super) fn insert(&mut self, target: &TargetPartition, batch: BatchId) {
        let key = self.resolve_key_and_rekey_by_name(target, batch);
        match self.batches.get(&key).map(|it| it.batch) {
            Some(known) if !batch.has_newer_epoch_or_no_later_sequence(known) => {}
            None if self.batches.len() >= BATCHES_MAX => self.mark_untracked_batches(),
            _ => {
                self.batches.insert(key, RejectedBatch::new(target, batch));
            }
        }
    }

    /// Forgets the producer's rejected batch after a successful append, because from then on the
    /// log's producer state enforces the sequence order.
    pub(super) fn on_appended(&mut self, target: &TargetPartition, batch: BatchId) {
        self.remove_if(target, batch, |known| known.producer_epoch <= batch.producer_epoch);
    }

    /// Forgets a batch that was rejected with an error that clients do not retry.
    pub(super) fn on_fatal_error(&mut self, target: &TargetPartition, batch: BatchId) {
        self.remove_if(target, batch, |known| known == batch);
    }

    /// Decides how to respond to an out-of-sequence `batch`. `expected` is the next sequence number
    /// that the log accepts. Returns `None` unless the missing batch is one that was rejected on
    /// this connection.
    pub(super) fn out_of_order_action(
        &mut self,
        target: &TargetPartition,
        batch: BatchId,
        expected: i32,
    ) -> Option<OutOfOrderAction> {
        let key = self.resolve_key_and_rekey_by_name(target, batch);
        let rejected = self.batches.get_mut(&key)?;
        let missing = BatchId { sequence: expected, ..batch };
        if rejected.batch != missing || batch.sequence <= expected {
            return None;
        }
        let (sequence, retries) = match rejected.successor {
            Some((lowest, retries)) if lowest < batch.sequence => (lowest, retries),
            Some((lowest, retries)) if lowest == batch.sequence => {
                (lowest, retries.saturating_add(1))
            }
            _ => (batch.sequence, 0),
        };
        rejected.successor = Some((sequence, retries));
        if retries < RETRIES_MAX {
            return Some(OutOfOrderAction::Retry);
        }
        if rejected.leadership.is_some()
            && rejected.leadership == target.topic_id_and_leader_epoch()
        {
            return Some(OutOfOrderAction::OutOfOrder);
        }
        // Stop waiting for the rejected batch, and accept the batch that the producer keeps
        // retrying as its first. Another leader may have acknowledged the rejected batch before the
        // topic was recreated or the producer state expired. OUT_OF_ORDER_SEQUENCE_NUMBER would
        // then be fatal to librdkafka.
        *rejected = RejectedBatch::new(target, BatchId { sequence, ..batch });
        Some(OutOfOrderAction::Retry)
    }

    fn remove_if(
        &mut self,
        target: &TargetPartition,
        batch: BatchId,
        is_done: impl Fn(BatchId) -> bool,
    ) {
        let key = self.resolve_key_and_rekey_by_name(target, batch);
        if self.batches.get(&key).is_some_and(|it| is_done(it.batch)) {
            self.batches.remove(&key);
        }
    }

    /// Returns the map key for a batch. Topics are keyed by name, because a producer continues its
    /// sequence numbers in a recreated topic. An entry that was stored under a then unknown topic
    /// id is re-keyed once the topic name is known.
    fn resolve_key_and_rekey_by_name(
        &mut self,
        target: &TargetPartition,
        batch: BatchId,
    ) -> ProducerPartitionKey {
        let key = |topic| (batch.producer_id, target.partition, topic);
        let by_id = key(TopicNameOrId::Id(target.topic_id));
        let Some(name) = &target.name else { return by_id };
        let by_name = || key(TopicNameOrId::Name(name.clone()));
        if let Some(moved) = self.batches.remove(&by_id)
            && self
                .batches
                .get(&by_name())
                .is_none_or(|it| moved.batch.has_newer_epoch_or_no_later_sequence(it.batch))
        {
            self.batches.insert(by_name(), moved);
        }
        by_name()
    }
}

impl BatchId {
    /// Whether this batch has a newer producer epoch than `other`, or the same epoch and an equal
    /// or lower sequence.
    fn has_newer_epoch_or_no_later_sequence(self, other: Self) -> bool {
        self.producer_epoch > other.producer_epoch
            || self.producer_epoch == other.producer_epoch && self.sequence <= other.sequence
    }
}

impl TargetPartition {
    fn topic_id_and_leader_epoch(&self) -> Option<(Uuid, i32)> {
        self.leader_epoch.map(|epoch| (self.topic_id, epoch))
    }
}

impl RejectedBatch {
    fn new(target: &TargetPartition, batch: BatchId) -> Self {
        Self { batch, leadership: target.topic_id_and_leader_epoch(), successor: None }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn orders_partition() -> TargetPartition {
        let (name, topic_id) = (Some("orders".into()), Uuid::from_u128(1));
        TargetPartition { name, topic_id, partition: 0, leader_epoch: Some(3) }
    }

    fn batch(sequence: i32) -> BatchId {
        BatchId { producer_id: 7, producer_epoch: 0, sequence }
    }

    fn with_rejected(target: &TargetPartition, sequence: i32) -> RejectedBatches {
        let mut rejected = RejectedBatches::default();
        rejected.insert(target, batch(sequence));
        rejected
    }

    /// Sends the batch with sequence 1 `RETRIES_MAX` times, while sequence 0 is still missing.
    fn use_up_retries(rejected: &mut RejectedBatches) {
        for _ in 0..RETRIES_MAX {
            assert_eq!(
                rejected.out_of_order_action(&orders_partition(), batch(1), 0),
                Some(OutOfOrderAction::Retry)
            );
        }
    }

    #[test]
    fn the_earliest_rejected_batch_is_remembered_until_it_is_appended() {
        let mut rejected = with_rejected(&orders_partition(), 5);
        rejected.insert(&orders_partition(), batch(6));
        assert_eq!(rejected.max_initial_sequence(&orders_partition(), batch(7)), Some(5));
        rejected.insert(&orders_partition(), batch(4));
        assert_eq!(rejected.max_initial_sequence(&orders_partition(), batch(7)), Some(4));
        rejected.on_appended(&orders_partition(), batch(4));
        assert!(rejected.is_empty());
    }

    #[test]
    fn other_producers_epochs_and_partitions_are_not_affected() {
        let mut rejected = with_rejected(&orders_partition(), 0);
        let bumped = BatchId { producer_epoch: 1, ..batch(1) };
        assert_eq!(rejected.max_initial_sequence(&orders_partition(), bumped), None);
        let other_producer = BatchId { producer_id: 8, ..batch(1) };
        assert_eq!(rejected.max_initial_sequence(&orders_partition(), other_producer), None);
        assert_eq!(
            rejected.max_initial_sequence(
                &TargetPartition { partition: 1, ..orders_partition() },
                batch(1)
            ),
            None
        );
        assert_eq!(rejected.out_of_order_action(&orders_partition(), batch(9), 5), None);

        rejected.insert(&orders_partition(), bumped);
        rejected.insert(&orders_partition(), batch(0));
        assert_eq!(rejected.max_initial_sequence(&orders_partition(), bumped), Some(1));
    }

    #[test]
    fn a_batch_for_an_unknown_topic_is_found_once_the_topic_is_known() {
        let by_id = TargetPartition { name: None, leader_epoch: None, ..orders_partition() };
        let by_name =
            TargetPartition { topic_id: Uuid::nil(), leader_epoch: None, ..orders_partition() };
        for unknown in [by_id, by_name] {
            let mut rejected = with_rejected(&unknown, 0);
            rejected.insert(&orders_partition(), batch(1));
            assert_eq!(rejected.max_initial_sequence(&orders_partition(), batch(2)), Some(0));
            rejected.on_appended(&orders_partition(), batch(0));
            assert!(rejected.is_empty());
        }
    }

    #[test]
    fn a_fatal_error_forgets_only_the_batch_that_failed() {
        let mut rejected = with_rejected(&orders_partition(), 0);
        rejected.on_fatal_error(&orders_partition(), batch(1));
        assert!(!rejected.is_empty());
        rejected.on_fatal_error(&orders_partition(), batch(0));
        assert!(rejected.is_empty());
    }

    #[test]
    fn only_retries_that_skip_the_rejected_batch_end_in_a_fatal_error() {
        let mut rejected = with_rejected(&orders_partition(), 0);
        for sequence in 1..100 {
            assert_eq!(
                rejected.out_of_order_action(&orders_partition(), batch(sequence), 0),
                Some(OutOfOrderAction::Retry)
            );
        }
        for _ in 0..2 {
            rejected.insert(&orders_partition(), batch(0));
            use_up_retries(&mut rejected);
        }
        assert_eq!(
            rejected.out_of_order_action(&orders_partition(), batch(1), 0),
            Some(OutOfOrderAction::OutOfOrder)
        );
        assert_eq!(rejected.max_initial_sequence(&orders_partition(), batch(1)), Some(0));
    }

    #[test]
    fn a_batch_that_another_leader_may_have_appended_stops_blocking_later_ones() {
        for earlier in [
            TargetPartition { leader_epoch: None, ..orders_partition() },
            TargetPartition { leader_epoch: Some(1), ..orders_partition() },
            TargetPartition { topic_id: Uuid::from_u128(2), ..orders_partition() },
        ] {
            let mut rejected = with_rejected(&earlier, 0);
            use_up_retries(&mut rejected);
            assert_eq!(
                rejected.out_of_order_action(&orders_partition(), batch(1), 0),
                Some(OutOfOrderAction::Retry)
            );
            assert_eq!(rejected.max_initial_sequence(&orders_partition(), batch(2)), Some(1));
        }
    }

    #[test]
    fn an_overflow_is_reported_and_evicts_nothing() {
        let mut rejected = RejectedBatches::default();
        for partition in 0..BATCHES_MAX as i32 {
            rejected.insert(&TargetPartition { partition, ..orders_partition() }, batch(0));
        }
        rejected.insert(&orders_partition(), batch(0));
        assert!(!rejected.has_untracked_batches());
        rejected.insert(&TargetPartition { partition: -1, ..orders_partition() }, batch(0));
        assert!(rejected.has_untracked_batches());
        assert_eq!(rejected.batches.len(), BATCHES_MAX);
        assert_eq!(rejected.max_initial_sequence(&orders_partition(), batch(1)), Some(0));
    }
}
