//! Runs the fsyncs of a replica's log outside the partition's lock, and delays acknowledgements
//! until they complete.
//!
//! While the log needs a flush, a leader keeps its high watermark at or below the recovery point,
//! and a follower does not report its log end offset. Followers fetch during the leader's sync, so
//! the syncs of all replicas overlap.

use std::sync::Arc;

use mutants::Mutant;
use partition_log::{FlushPlan, HighWatermarkSlot, Log, SlotSync, StorageError};

use super::Partition;
use super::roles::IsrSize;
use super::state::{State, perform_effect};
use crate::blocking;

impl State {
    pub(super) fn needs_flush(&self) -> bool {
        self.log.as_ref().is_some_and(Log::reached_flush_messages) || self.needs_slot_sync()
    }

    fn needs_slot_sync(&self) -> bool {
        self.slot.as_ref().is_some_and(HighWatermarkSlot::needs_sync)
    }

    /// Limits acknowledgements to the recovery point while the log needs a flush. Call it after the
    /// log has changed, before the high watermark can advance.
    pub(super) fn update_flush_limit(&mut self) {
        if let Some(log) = &self.log {
            let limit = match self.is_new || self.needs_slot_sync() {
                true => Some(self.replica.high_watermark()),
                false => log.reached_flush_messages().then(|| log.recovery_point()),
            };
            self.replica.set_flush_limit(limit, log.log_end_offset(), perform_effect);
        }
    }

    pub(super) fn set_isr_size(&mut self, isr: Option<IsrSize>) {
        self.isr = isr;
        self.force_flushes_if_at_risk(self.replica.min_isr());
    }

    /// Applies `janus.flush.at.min.isr`.
    pub(super) fn force_flushes_if_at_risk(&mut self, min_isr: usize) {
        let is_at_risk = self.isr.is_some_and(|it| it.is_at_risk(min_isr))
            && !mutants::active(Mutant::SkipFlushAtMinIsr);
        if let Some(log) = &mut self.log {
            log.force_flush_of_every_append(is_at_risk && log.config().flush_at_min_isr);
        }
    }
}

impl Partition {
    /// Requests a sync if `flush.messages` or a segment roll calls for one, and none is queued or
    /// running.
    pub(super) fn request_flush_if_due(self: &Arc<Self>, state: &mut State) {
        let is_due = state.needs_flush()
            || state.must_flush_all
            || state.log.as_ref().is_some_and(Log::has_unflushed_sealed_segments);
        let is_due = is_due && state.log.is_some();
        if is_due && !std::mem::replace(&mut state.is_flush_requested, true) {
            self.disks.flusher().schedule_flush(self.clone());
        }
    }

    /// Requests a sync of all records. Returns false if they are already synced.
    pub(crate) fn request_flush(self: &Arc<Self>) -> bool {
        let mut state = self.lock_keeping_idle();
        let is_due = state.log.as_ref().is_some_and(|it| it.recovery_point() < it.log_end_offset());
        state.must_flush_all |= is_due;
        self.request_flush_if_due(&mut state);
        is_due
    }

    /// Waits until the records that are now in the log are synced. Returns false if the log is gone.
    pub async fn sync_log(self: &Arc<Self>) -> bool {
        let Ok(offsets) = self.offsets() else { return false };
        loop {
            let flushed = self.flushed.notified();
            let is_synced = |log: &Log, _| {
                log.recovery_point() >= offsets.log_end_offset.min(log.log_end_offset())
            };
            match self.read_log(is_synced) {
                Some(false) => _ = self.request_flush(),
                outcome => return outcome.is_some(),
            }
            flushed.await;
        }
    }

    /// Runs a queued fsync of the log, and queues another if records appended meanwhile require it.
    /// Blocks. After an error, the next append or the periodic maintenance task retries.
    pub(crate) async fn run_requested_flush(self: &Arc<Self>) {
        let must_flush_all = std::mem::take(&mut self.lock_keeping_idle().must_flush_all);
        let flushed = self.flush(|log| match must_flush_all || log.reached_flush_messages() {
            true => log.plan_flush(log.log_end_offset()),
            false => log.plan_flush(log.active_base_offset()),
        });
        let has_succeeded = flushed.await;
        let mut state = self.lock_keeping_idle();
        state.is_flush_requested = false;
        if has_succeeded {
            self.request_flush_if_due(&mut state);
        }
    }

    /// Syncs the whole log, including its indexes. Blocks like [`Self::flush`].
    pub(crate) async fn flush_all(self: &Arc<Self>) -> bool {
        self.flush(|log| match log.is_fully_flushed() {
            true => Ok(None),
            false => log.plan_full_flush().map(Some),
        })
        .await
    }

    /// Syncs the log files that `plan` selects. On an error, reports it and returns false. Blocks,
    /// so the caller must run it through [`blocking::spawn_blocking_future`].
    pub(crate) async fn flush(
        self: &Arc<Self>,
        plan: impl FnOnce(&mut Log) -> Result<Option<FlushPlan>, StorageError>,
    ) -> bool {
        let _syncing = self.syncing.lock().await;
        let slot_sync = self.lock_keeping_idle().slot.as_ref().and_then(|it| it.pending_sync());
        let planned = self.with_log(|log, _| {
            let plan = plan(log)?;
            let flushed_to = plan.as_ref().map(FlushPlan::recovery_point);
            Ok((plan, log.config().flush_messages == 1 && flushed_to == Some(log.log_end_offset())))
        });
        let (plan, covers_acknowledged) = match planned.transpose() {
            Ok(planned) => planned.unwrap_or_default(),
            Err(error) => {
                self.disks.handle_write_error(&error);
                return false;
            }
        };
        blocking::yield_between_steps().await;
        let synced = plan.as_ref().map_or(Ok(()), FlushPlan::execute);
        let synced = synced.and_then(|()| slot_sync.as_ref().map_or(Ok(()), SlotSync::execute));
        blocking::yield_between_steps().await;
        let mut state = self.lock_and_clear_idle();
        // A log that was deleted meanwhile needs no sync.
        let Some(log) = &mut state.log else { return true };
        match &synced {
            Ok(()) => plan.iter().for_each(|plan| log.on_flushed(plan)),
            Err(error) if error.is_out_of_descriptors() => self.disks.handle_write_error(error),
            // Fail the log instead of retrying: the kernel may have dropped the dirty pages, and a
            // second sync would succeed without them.
            Err(error) => {
                log.mark_failed();
                self.disks.fail_directory(error);
            }
        }
        let has_succeeded = synced.is_ok() && !log.has_failed();
        if has_succeeded {
            state.slot.iter_mut().zip(&slot_sync).for_each(|(slot, sync)| slot.on_synced(sync));
            state.review_acknowledged(&self.disks, false, covers_acknowledged);
        }
        state.update_flush_limit();
        state.persist_and_propagate_high_watermark(&self.disks);
        if has_succeeded && state.needs_slot_sync() {
            self.request_flush_if_due(&mut state);
        }
        drop(state);
        self.flushed.notify_waiters();
        has_succeeded
    }

    /// Whether acknowledgements wait for a sync.
    pub(crate) fn needs_flush(&self) -> bool {
        self.lock_keeping_idle().needs_flush()
    }

    /// Returns once the log needs no flush, or has been closed or deleted.
    pub async fn wait_until_flushed(&self) {
        loop {
            let flushed = self.flushed.notified();
            if !self.needs_flush() {
                return;
            }
            flushed.await;
        }
    }
}
