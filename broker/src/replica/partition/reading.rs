//! Log reads by consumers, followers and coordinators, each limited to the offsets that it may see.

use std::sync::Arc;

use bytes::Bytes;
use metadata::BrokerId;
use mutants::Mutant;
use partition_log::{AbortLookup, Log, PlannedRead, ReadError};
use replica_state::{FollowerLogStart, FollowerProgress};

use super::state::{State, offline_error, perform_effect};
use super::{LeaderLogStart, Partition};
use crate::replica::ReplicaError;

/// What kind of reader fetches, and how far it may read.
#[derive(Clone, Copy, Debug)]
pub enum Reader {
    /// A consumer, which reads up to the high watermark or the last stable offset.
    Client { read_committed: bool, accepts_follower: bool },
    /// This broker itself, which reads up to the log end offset.
    Local,
    /// A follower, which reads up to the log end offset. Its fetch acknowledges all records below
    /// the fetch offset.
    Follower { id: BrokerId, epoch: i64, compacted_offset: i64 },
}

impl Reader {
    pub fn is_follower(self) -> bool {
        matches!(self, Self::Follower { .. })
    }

    pub fn reads_committed(self) -> bool {
        matches!(self, Self::Client { read_committed: true, .. })
    }
}

#[derive(Clone, Copy, Debug)]
pub struct PartitionFetch {
    pub offset: i64,
    pub max_bytes: usize,
    /// The leader epoch that the reader expects, or -1 if it sent none.
    pub current_leader_epoch: i32,
    /// The epoch of the last record that the reader has, or -1 if it sent none.
    pub last_fetched_epoch: i32,
    pub log_start: FollowerLogStart,
    pub reader: Reader,
    /// Return one batch even when it is larger than `max_bytes`.
    pub at_least_one_batch: bool,
}

#[derive(Default)]
pub struct FetchResult {
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    /// The start of the local log, which is all that a follower copies.
    pub log_start: LeaderLogStart,
    /// The first offset that a consumer can read.
    pub log_start_offset: i64,
    /// If the reader's log has diverged: the largest common epoch and its end offset.
    pub diverging: Option<(i32, i64)>,
    pub data: Option<PlannedRead>,
    /// For a `read_committed` consumer: finds the aborted transactions in `data`.
    pub aborts: AbortLookup,
    /// The offset up to which all other replicas have compacted. Sent to a follower of a compacted
    /// topic, which may remove tombstones only below it.
    pub removal_bound: Option<i64>,
    /// The offset below which compaction has removed tombstones and transaction markers. Sent only
    /// to followers. `None` if the log was never compacted.
    pub purged_offset: Option<i64>,
    /// Whether the reader may see records at or after the fetch offset, even if they did not fit
    /// into `data`.
    pub has_more: bool,
    /// Whether this fetch made the follower eligible to join the ISR.
    pub may_join_isr: bool,
    /// The leader epoch, if the follower has the whole log and must record that (`in_sync`).
    pub confirmed_epoch: Option<i32>,
    /// Whether the records are in the tier, and the reader is woken once they are downloaded.
    pub awaits_download: bool,
    /// The producer state at the fetch offset, for a follower whose log is empty and follows the tier.
    pub producer_snapshot: Option<Bytes>,
}

impl Partition {
    /// Prepares a log read for a fetch. A follower's fetch also acknowledges all records below its
    /// offset.
    ///
    /// Re-enables notifications for the reader's `subscription`, so that the next offset change
    /// wakes the reader again.
    pub fn fetch(
        self: &Arc<Self>,
        fetch: &PartitionFetch,
        subscription: Option<usize>,
        now_ms: i64,
    ) -> Result<FetchResult, ReplicaError> {
        let mut state = self.lock_and_clear_idle();
        if let Some(key) = subscription {
            state.replica.rearm_subscription(key);
        }
        let on_follower = state.check_fetch_and_is_follower_read(fetch)?;
        if !fetch.reader.is_follower() {
            let allowed = state.check_tier_allows_clients(&self.disks);
            allowed.map_err(|error| if on_follower { ReplicaError::NotLeader } else { error })?;
        }
        let diverging = diverging_epoch(state.log.as_mut().ok_or_else(offline_error)?, fetch)?;
        let (log, high_watermark) =
            (state.log.as_ref().ok_or_else(offline_error)?, state.replica.high_watermark());
        let mut fetched = FetchResult {
            high_watermark,
            last_stable_offset: log.last_stable_offset(high_watermark),
            log_start: LeaderLogStart {
                offset: state.visible_start_offset(),
                ..LeaderLogStart::of(log, high_watermark)
            },
            log_start_offset: state.log_start_offset(),
            diverging,
            ..FetchResult::default()
        };
        if state.tier().is_none() {
            fetched.log_start_offset = fetched.log_start.offset;
        }
        if fetched.diverging.is_some() {
            return Ok(fetched);
        }
        let tiered = fetched.log_start_offset..fetched.log_start.offset;
        if tiered.contains(&fetch.offset) && !fetch.reader.is_follower() {
            return self.fetch_from_tier(&state, fetch, fetched);
        }
        if matches!(fetch.reader, Reader::Client { .. })
            && fetch.offset < fetched.log_start_offset
            && !self.is_log_start_final(&state)
        {
            return Err(ReplicaError::NotLeader);
        }
        let read_committed = fetch.reader.reads_committed();
        if read_committed && let Err(error) = state.check_transaction_state_complete(&self.disks) {
            return Err(if on_follower { ReplicaError::NotLeader } else { error });
        }
        if read_committed && (log.local_start_offset()..high_watermark).contains(&fetch.offset) {
            let unverified = Vec::from_iter(log.segments_with_unverified_aborts(fetch.offset));
            if !unverified.is_empty() {
                // Let the fetch wait. The end of each scan wakes it.
                unverified.into_iter().for_each(|it| self.schedule_scan_locked(&mut state, it));
                return Ok(fetched);
            }
        }
        let is_active = |mutant| on_follower && mutants::active(mutant);
        let limit = match fetch.reader {
            Reader::Client { .. }
                if read_committed && !is_active(Mutant::FollowerServesAboveLso) =>
            {
                fetched.last_stable_offset
            }
            Reader::Client { .. } if !is_active(Mutant::FollowerServesAboveHighWatermark) => {
                high_watermark
            }
            _ => log.log_end_offset(),
        };
        fetched.has_more = fetch.offset < limit;
        let planned: Result<(), ReadError> = log
            .plan_read(fetch.offset, fetch.max_bytes, limit, fetch.at_least_one_batch)
            .and_then(|read| {
                if read_committed {
                    fetched.aborts = log.plan_abort_lookup(fetch.offset, &read)?;
                }
                fetched.data = Some(read);
                Ok(())
            });
        planned.map_err(|error| self.handle_read_error_locked(&mut state, fetch.offset, &error))?;
        if let Reader::Follower { id, epoch, compacted_offset } = fetch.reader {
            fetched.purged_offset = state
                .log
                .as_ref()
                .filter(|it| it.may_have_gaps())
                .map(|it| it.compaction_offsets().purged);
            if fetch.log_start.offset == fetch.offset
                && fetched.log_start_offset < fetch.offset
                && fetched.has_more
            {
                fetched.producer_snapshot =
                    self.producer_snapshot_if_tiered(&state, fetch.offset)?;
            }
            let leader = state.replica.leader_in_epoch(-1)?;
            // Reject the fetch of a follower whose replica is marked offline, so that it retries.
            // Otherwise its fetch offset would be ignored now, and an incremental fetch session
            // would not send it again while the partition is idle.
            if leader.is_offline(id) {
                return Err(ReplicaError::NotLeader);
            }
            fetched.removal_bound = state
                .compacted_offset()
                .map(|own| own.min(leader.min_follower_compacted_offset(Some(id))));
            let lacks_epoch = fetch.last_fetched_epoch < leader.leader_epoch
                && !mutants::active(Mutant::ForgetInSyncEpoch);
            let is_needed = high_watermark < limit || !leader.is_in_isr(id);
            fetched.confirmed_epoch =
                (lacks_epoch && is_needed && fetch.offset == limit).then_some(leader.leader_epoch);
            let acknowledgement = FollowerProgress {
                broker: id,
                broker_epoch: epoch,
                fetch_offset: fetch.offset,
                log_start_offset: fetch.log_start.offset,
                leader_log_start_offset: fetched.log_start.required_of(fetch.log_start),
                compacted_offset,
                lacks_epoch,
            };
            fetched.may_join_isr = state.replica.record_follower_fetch(
                &acknowledgement,
                limit,
                now_ms,
                perform_effect,
            );
            state.persist_and_propagate_high_watermark(&self.disks);
            let offsets = state.offsets().ok_or_else(offline_error)?;
            fetched.high_watermark = offsets.high_watermark;
            fetched.last_stable_offset = offsets.last_stable_offset;
        }
        Ok(fetched)
    }

    /// Selects a consumer's preferred read replica. See [`replica_state::Replica::preferred_read_replica`].
    pub fn preferred_read_replica(
        &self,
        consumer: u64,
        offset: i64,
        candidates: &[BrokerId],
    ) -> Option<BrokerId> {
        self.lock_keeping_idle().replica.preferred_read_replica(consumer, offset, candidates)
    }
}

impl State {
    /// Checks that this replica may serve the fetch, and returns whether it does so as a follower.
    fn check_fetch_and_is_follower_read(
        &mut self,
        fetch: &PartitionFetch,
    ) -> Result<bool, ReplicaError> {
        let accepts_follower =
            matches!(fetch.reader, Reader::Client { accepts_follower: true, .. });
        if !(accepts_follower && self.replica.is_readable_follower() && self.halt.is_none()) {
            let leader = self.replica.leader_in_epoch(fetch.current_leader_epoch)?;
            return match fetch.reader {
                Reader::Follower { id, .. } if !leader.has_follower(id) => {
                    Err(ReplicaError::UnknownTopicOrPartition)
                }
                _ => Ok(false),
            };
        }
        self.replica.check_follower(fetch.current_leader_epoch)?;
        let start_offset = self.visible_start_offset();
        let log = self.log.as_mut().ok_or_else(offline_error)?;
        // A follower never returns an out-of-range or divergence error, which would make the
        // consumer reset its position. It sends the consumer to the leader instead.
        let has_position = (start_offset..=log.log_end_offset()).contains(&fetch.offset)
            && matches!(diverging_epoch(log, fetch), Ok(None));
        if has_position { Ok(true) } else { Err(ReplicaError::NotLeader) }
    }
}

/// The largest common epoch and its end offset, if the reader has records that this log lacks.
fn diverging_epoch(
    log: &mut Log,
    fetch: &PartitionFetch,
) -> Result<Option<(i32, i64)>, ReplicaError> {
    if fetch.last_fetched_epoch < 0 || mutants::active(Mutant::IgnoreLeaderEpoch) {
        return Ok(None);
    }
    let (epoch, end_offset) = log
        .end_offset_for_epoch(fetch.last_fetched_epoch)
        .map_err(|error| ReplicaError::Storage(error.to_string()))?;
    if end_offset < 0 {
        return Err(ReplicaError::OffsetOutOfRange);
    }
    Ok((epoch < fetch.last_fetched_epoch || end_offset < fetch.offset)
        .then_some((epoch, end_offset)))
}
