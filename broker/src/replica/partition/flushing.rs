//! Runs the fsyncs of a replica's log outside the partition's lock, and delays acknowledgements
//! until they complete.
//!
//! While the log needs a flush, a leader keeps its high watermark at or below the recovery point,
//! and a follower does not report its log end offset. Followers fetch during the leader's sync, so
//! the syncs of all replicas overlap.

use std::sync::Arc;

use mutants::Mutant;
use partition_log::{FlushPlan, HighWatermarkSlot, Log, SlotSync, StorageError};
use tokio::sync::MutexGuard;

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

/// A sync of one log between its planning and its end. The log's files keep their paths meanwhile.
struct PlannedFlush<'a> {
    partition: &'a Arc<Partition>,
    _syncing: MutexGuard<'a, ()>,
    /// Whether it is the one that [`State::is_flush_requested`] refers to.
    is_requested: bool,
    /// `None` if planning has failed.
    plan: Option<Option<FlushPlan>>,
    slot: Option<SlotSync>,
}

impl PlannedFlush<'_> {
    /// Syncs the files, and returns whether that has succeeded. Blocks.
    async fn execute(self) -> bool {
        blocking::yield_between_steps().await;
        let synced = self.plan.as_ref().map_or(Ok(()), |plan| {
            plan.as_ref().map_or(Ok(()), FlushPlan::execute)?;
            self.slot.as_ref().map_or(Ok(()), SlotSync::execute)
        });
        blocking::yield_between_steps().await;
        self.finish(synced.err().as_ref())
    }

    /// Releases the acknowledgements that the sync covers, and queues another sync if records that
    /// were appended meanwhile need it. After an error, reports it and returns false. The next append
    /// or the periodic maintenance task then retries.
    fn finish(self, error: Option<&StorageError>) -> bool {
        let Self { partition, plan, slot, .. } = &self;
        let (mut state, disks) = (partition.lock_and_clear_idle(), &partition.disks);
        state.is_flush_requested &= !self.is_requested;
        let Some(plan) = plan else { return false };
        // A log that was deleted meanwhile needs no sync.
        let Some(log) = &mut state.log else { return true };
        match error {
            None => plan.iter().for_each(|plan| log.on_flushed(plan)),
            Some(error) if error.is_out_of_descriptors() => disks.handle_write_error(error),
            // Fail the log instead of retrying: the kernel may have dropped the dirty pages, and a
            // second sync would succeed without them.
            Some(error) => {
                log.mark_failed();
                disks.fail_directory(error);
            }
        }
        let has_succeeded = error.is_none() && !log.has_failed();
        if has_succeeded {
            state.slot.iter_mut().zip(slot).for_each(|(slot, sync)| slot.on_synced(sync));
            state.review_acknowledged(disks, false);
        }
        state.update_flush_limit();
        state.persist_and_propagate_high_watermark(disks);
        if has_succeeded {
            partition.request_flush_if_due(&mut state);
        }
        drop(state);
        partition.flushed.notify_waiters();
        has_succeeded
    }
}

impl Partition {
    /// Requests a sync if `flush.messages` or a segment roll calls for one, and none is queued or
    /// running.
    pub(super) fn request_flush_if_due(self: &Arc<Self>, state: &mut State) {
        let Some(log) = state.log.as_ref().filter(|_| !state.is_flush_requested) else { return };
        if state.needs_flush() || state.must_flush_all || log.has_unflushed_sealed_segments() {
            let flusher = &self.disks.flushers()[self.disks.flusher_index(log.directory())];
            state.is_flush_requested = true;
            flusher.schedule_flush(self.clone());
        }
    }

    /// Requests the sync that `flush.ms` calls for, or that has failed before. Returns the index of
    /// the log's flusher if the log has been idle for `rest_ms`, and needs a full flush.
    pub(crate) fn request_overdue_flush(self: &Arc<Self>, rest_ms: i64) -> Option<usize> {
        let mut state = self.lock_keeping_idle();
        state.must_flush_all |= state.log.as_ref()?.exceeds_flush_ms();
        self.request_flush_if_due(&mut state);
        let resting = state.log.as_ref().filter(|it| it.needs_idle_flush(rest_ms));
        resting.map(|it| self.disks.flusher_index(it.directory()))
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

    /// Runs the sync that [`Self::request_flush_if_due`] has queued. Blocks like [`Self::flush`].
    pub(crate) async fn run_requested_flush(self: &Arc<Self>) {
        let must_flush_all = std::mem::take(&mut self.lock_keeping_idle().must_flush_all);
        let planned = self.plan_flush(|log| match must_flush_all || log.reached_flush_messages() {
            true => log.plan_flush(log.log_end_offset()),
            false => log.plan_flush(log.active_base_offset()),
        });
        PlannedFlush { is_requested: true, ..planned.await }.execute().await;
    }

    /// Runs the full flush of a resting log, unless another sync is queued, which means that the log
    /// no longer rests. Blocks like [`Self::flush`].
    pub(crate) async fn run_resting_flush(self: &Arc<Self>) {
        if !self.lock_keeping_idle().is_flush_requested {
            self.flush_all().await;
        }
    }

    /// Syncs the whole log, including its indexes. Blocks like [`Self::flush`].
    pub(crate) async fn flush_all(self: &Arc<Self>) -> bool {
        self.flush(plan_full_flush).await
    }

    /// Syncs the log files that `plan` selects. On an error, reports it and returns false. Blocks,
    /// so the caller must run it through [`blocking::spawn_blocking_future`].
    pub(crate) async fn flush(
        self: &Arc<Self>,
        plan: impl FnOnce(&mut Log) -> Result<Option<FlushPlan>, StorageError>,
    ) -> bool {
        self.plan_flush(plan).await.execute().await
    }

    async fn plan_flush(
        self: &Arc<Self>,
        plan: impl FnOnce(&mut Log) -> Result<Option<FlushPlan>, StorageError>,
    ) -> PlannedFlush<'_> {
        let syncing = self.syncing.lock().await;
        let mut state = self.lock_and_clear_idle();
        let plan = state.log.as_mut().map_or(Ok(None), plan);
        PlannedFlush {
            partition: self,
            _syncing: syncing,
            is_requested: false,
            plan: plan.inspect_err(|error| self.disks.handle_write_error(error)).ok(),
            slot: state.slot.as_ref().and_then(HighWatermarkSlot::pending_sync),
        }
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

fn plan_full_flush(log: &mut Log) -> Result<Option<FlushPlan>, StorageError> {
    (!log.is_fully_flushed()).then(|| log.plan_full_flush()).transpose()
}
