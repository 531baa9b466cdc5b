//! The state under a replica's lock: the log, and the state machine from `replica_state`.

use std::sync::Arc;

use metadata::MinIsr;
use partition_log::{AppendError, AppendInfo, HighWatermarkSlot, Log, LogError};
use replica_state::{FollowerHalt, FollowerLog, Replica, TruncationGuard, WaiterNotification};

use super::corruption::CorruptionState;
use super::mirroring::Mirroring;
use super::roles::IsrSize;
use super::tiering::Tiering;
use super::trace::FirstCommitTrace;
use super::{AckCondition, LeaderAppended, Offsets};
use crate::replica::waiting::{ProduceCompletion, ReaderSignal};
use crate::replica::{Disks, ReplicaError};

/// A delayed produce request, and the index of this partition within that request.
pub(super) type DelayedProduceSlot = (Arc<ProduceCompletion>, usize);

pub(super) struct State {
    /// The replica's log, or `None` once the replica was deleted or its disk failed.
    pub(super) log: Option<Log>,
    pub(super) replica: Replica<DelayedProduceSlot, Arc<ReaderSignal>>,
    pub(super) guard: TruncationGuard,
    /// Set while this follower has stopped fetching to avoid truncating possibly committed records.
    pub(super) halt: Option<FollowerHalt>,
    pub(super) slot: Option<HighWatermarkSlot>,
    /// Whether the partition has other replicas. If not, the high watermark is not persisted in
    /// `slot`, because it is needed only to keep a follower from truncating committed records.
    pub(super) is_replicated: bool,
    /// Whether the partition awaits its first leader election after a recovery of lost cluster
    /// metadata. The topic configuration may be outdated until then, so retention and compaction
    /// are suspended.
    pub(super) awaits_log_ends: bool,
    /// The leader's purged offset (below which it had removed tombstones) when this follower began
    /// to replicate into an empty log. The follower cannot have missed a tombstone that it needs
    /// below this offset. Lowered if a later leader reports a lower value.
    pub(super) copied_past_purge: i64,
    /// The compacted offset to report until the cleaner checkpoint has the new one.
    pub(super) compacted_offset_max: i64,
    /// The log start offset of this follower's leader, or 0. This log may start earlier.
    pub(super) leader_log_start_offset: i64,
    /// The log start offset in the metadata, which every later leader applies.
    pub(super) recorded_log_start: i64,
    pub(super) corruption: CorruptionState,
    /// The log end offset when the active segment's file was last known to be in place.
    pub(super) file_checked_at: i64,
    /// Whether this replica is queued in the flusher or being synced.
    pub(super) is_flush_requested: bool,
    /// Whether the next flush must cover the whole log, for example because a peer has stalled.
    pub(super) must_flush_all: bool,
    /// `None` while this replica is outside the ISR.
    pub(super) isr: Option<IsrSize>,
    /// Whether the metadata has yet to record that the partition has a log.
    pub(super) is_new: bool,
    pub(super) mirroring: Mirroring,
    pub(super) tiering: Option<Box<Tiering>>,
    pub(super) trace: Option<Box<FirstCommitTrace>>,
}

/// Completes a delayed produce or wakes a delayed fetch, as the replica state machine requests.
pub(super) fn perform_effect(
    effect: WaiterNotification<'_, DelayedProduceSlot, Arc<ReaderSignal>>,
) {
    match effect {
        WaiterNotification::Settled((completion, slot), outcome) => {
            completion.complete_slot(Some(slot), outcome.map_err(ReplicaError::from));
        }
        WaiterNotification::Moved(signal, index) => signal.mark_changed(index),
        WaiterNotification::Woken(signal) => signal.wake(),
    }
}

impl State {
    pub(super) fn new(log: Log, high_watermark: i64, min_isr: MinIsr) -> Self {
        let high_watermark = high_watermark.clamp(log.local_start_offset(), log.log_end_offset());
        Self {
            replica: Replica::new(high_watermark, min_isr),
            leader_log_start_offset: 0,
            recorded_log_start: 0,
            copied_past_purge: 0,
            compacted_offset_max: i64::MAX,
            corruption: CorruptionState::of(&log),
            file_checked_at: log.log_end_offset(),
            log: Some(log),
            guard: TruncationGuard::default(),
            halt: None,
            slot: None,
            is_replicated: false,
            awaits_log_ends: false,
            is_flush_requested: false,
            must_flush_all: false,
            isr: None,
            is_new: false,
            mirroring: Mirroring::Local,
            tiering: None,
            trace: None,
        }
    }

    pub(super) fn follower_log(&self) -> Option<FollowerLog> {
        let log = self.log.as_ref()?;
        Some(FollowerLog {
            start_offset: log.local_start_offset(),
            end_offset: log.log_end_offset(),
            high_watermark: self.replica.high_watermark(),
            last_epoch: log.epoch_of(log.log_end_offset() - 1),
            is_compacted: log.config().compact || log.cleaned_offset().is_some(),
        })
    }

    /// Fails unless this replica serves clients as the leader of `leader_epoch`, which may be -1.
    pub(super) fn check_serves_as_leader(
        &self,
        leader_epoch: i32,
        disks: &Disks,
    ) -> Result<(), ReplicaError> {
        self.replica.leader_in_epoch(leader_epoch)?;
        self.check_tier_allows_clients(disks)
    }

    pub(super) fn missed_unclean_election(&self) -> bool {
        self.follower_log().is_some_and(|log| self.guard.missed_unclean_election(&log))
    }

    /// Writes the high watermark and the acknowledged offset of a replicated partition to the high
    /// watermark file, without an fsync. Also stops tracking the transactions that completed below
    /// the high watermark. Call it whenever either offset may have changed.
    pub(super) fn persist_and_propagate_high_watermark(&mut self, disks: &Disks) {
        let high_watermark = self.replica.high_watermark();
        self.trace.take_if(|it| it.on_high_watermark_advanced(high_watermark));
        if let Some(log) = &mut self.log {
            log.forget_replicated_transactions(high_watermark);
        }
        let acknowledged = self.acknowledged_offset();
        if let (Some(slot), Some(log)) = (&mut self.slot, &self.log)
            && self.is_replicated
            && !slot.is_at(high_watermark, acknowledged)
            && let Err(error) =
                disks.run_offloading_if_slow(|| slot.write(log, high_watermark, acknowledged))
        {
            disks.handle_write_error(&error);
        }
    }

    /// The replica's current offsets, or `None` once the log is gone.
    pub(super) fn offsets(&self) -> Option<Offsets> {
        let log = self.log.as_ref()?;
        Some(Offsets {
            log_start_offset: self.log_start_offset(),
            local_start_offset: log.local_start_offset(),
            high_watermark: self.replica.high_watermark(),
            last_stable_offset: log.last_stable_offset(self.replica.high_watermark()),
            log_end_offset: log.log_end_offset(),
        })
    }

    pub(super) fn log_end_offset(&self) -> i64 {
        self.log.as_ref().map_or(self.replica.high_watermark(), Log::log_end_offset)
    }

    /// The offset up to which the log is durably compacted. `None` unless the topic is compacted.
    pub(super) fn compacted_offset(&self) -> Option<i64> {
        let log = self.log.as_ref().filter(|log| log.config().compact)?;
        Some(log.cleaned_offset().unwrap_or(0).min(self.compacted_offset_max))
    }

    /// Appends for a client or a coordinator, as the leader. `write` gets the log and the leader epoch.
    pub(super) fn append(
        &mut self,
        disks: &Disks,
        acks_all: bool,
        wait: Option<(&Arc<ProduceCompletion>, usize, AckCondition)>,
        write: impl FnOnce(&mut Log, i32) -> Result<AppendInfo, AppendError>,
    ) -> Result<LeaderAppended, ReplicaError> {
        self.check_clients_may_write(disks)?;
        self.append_unchecked(disks, acks_all, wait, write)
    }

    /// Like [`Self::append`], but also if the topic is a read-only mirror.
    pub(super) fn append_unchecked(
        &mut self,
        disks: &Disks,
        acks_all: bool,
        wait: Option<(&Arc<ProduceCompletion>, usize, AckCondition)>,
        write: impl FnOnce(&mut Log, i32) -> Result<AppendInfo, AppendError>,
    ) -> Result<LeaderAppended, ReplicaError> {
        let leader_epoch = self.replica.check_leader_append(acks_all)?;
        self.check_producer_state_complete(disks)?;
        let log = self.log.as_mut().ok_or_else(offline_error)?;
        // Reject all appends on a full disk. A small batch may still fit after a larger one was
        // rejected, which would reorder the producer's records.
        if !disks.is_writable(log.directory()) {
            return Err(unwritable_error());
        }
        let appended =
            write(log, leader_epoch).map_err(|error| handle_append_error(disks, log, error))?;
        let required = appended.last_offset + 1;
        let (log_end_offset, log_start_offset) = (log.log_end_offset(), self.log_start_offset());
        if let Some(trace) = &mut self.trace {
            trace.on_append(required);
        }
        self.update_flush_limit();
        if let Some((completion, slot, when)) = wait {
            completion.add_pending_partition();
            let producer = (completion.clone(), slot);
            match when {
                AckCondition::WhenReplicated => {
                    self.replica.wait_for_replication(required, producer, perform_effect)
                }
                AckCondition::WhenFlushed => {
                    self.replica.wait_for_flush(required, producer, perform_effect)
                }
            }
        }
        if !appended.duplicate {
            self.replica.on_append(log_end_offset, perform_effect);
        }
        self.persist_and_propagate_high_watermark(disks);
        Ok(LeaderAppended {
            appended,
            log_start_offset,
            awaits_flush: self.is_new || self.needs_flush(),
        })
    }
}

pub(super) fn unwritable_error() -> ReplicaError {
    ReplicaError::Storage("the log directory of this replica has failed or is full".into())
}

pub(super) fn offline_error() -> ReplicaError {
    ReplicaError::Storage("the replica is offline or was removed".into())
}

/// Converts the error of a failed append, and reports an I/O error to [`Disks`].
pub(super) fn handle_append_error(disks: &Disks, log: &Log, error: AppendError) -> ReplicaError {
    match &error {
        AppendError::Io(storage) if log.has_failed() => disks.fail_directory(storage),
        AppendError::Io(storage) => disks.handle_write_error(storage),
        _ => {}
    }
    error.into()
}

pub(super) fn handle_log_error(disks: &Disks, error: LogError) -> ReplicaError {
    if let LogError::Storage(storage) = &error {
        disks.handle_write_error(storage);
    }
    ReplicaError::Storage(error.to_string())
}
