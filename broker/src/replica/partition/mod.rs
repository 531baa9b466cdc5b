//! One replica of one partition on this broker: its log, its role, and the requests that wait for it.
//!
//! Everything happens under one short lock: append, fetch, become leader or follower. It is never held
//! across an await or a cold read. The crate `replica` judges offsets and epochs, [`Log`] keeps the bytes;
//! this folder joins the two, and wakes the requests that wait.

mod appending;
mod flushing;
mod following;
mod fork;
mod reading;
mod report;
mod state;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use metadata::{BrokerId, TopicPartition, Uuid};
use mutants::Mutant;
use partition_log::{
    Appended, CleanError, Cleaned, HighWatermarkSlot, Log, LogConfig, Reason, Removed, StorageError,
};
use replica_state::{Applied, IsrProposal, Moves, Peers, Proposed, Role};
use tokio::sync::Notify;

pub use self::appending::Acknowledge;
pub use self::reading::{Fetch, Fetched, Reader};
use self::state::{State, change_failed, gone, perform};
use super::checkpoints::Kept;
use super::waiting::Signal;
use super::{Disks, ReplicaError};
use crate::metrics::Traffic;

pub struct Partition {
    pub id: TopicPartition,
    pub topic_id: Uuid,
    pub traffic: Arc<Traffic>,
    disks: Arc<Disks>,
    state: Mutex<State>,
    /// What the checkpoint files say of this replica.
    kept: Mutex<Option<Kept>>,
    rests: Rests,
    /// Held by the cleaner, and by a move to another log directory, which needs segments that only grow.
    pub(super) rewriting: Mutex<()>,
    /// Held while files are synced by path, and while a move changes their paths.
    pub(super) syncing: Mutex<()>,
    /// Notified when the log may no longer need a flush.
    flushed: Notify,
}

/// What need not be looked at again before something happens to the replica, however much time passes. Most of
/// 100,000 replicas rest, and to look at each of them every few seconds costs more than all else in an idle cluster.
#[derive(Default)]
struct Rests {
    isr: AtomicBool,
    disk: AtomicBool,
}

/// What appending as leader did.
#[derive(Clone, Copy, Debug)]
pub struct LeaderAppended {
    pub appended: Appended,
    pub log_start_offset: i64,
    /// Even acks=1 has to wait.
    pub awaits_flush: bool,
}

/// What a scrape wants to know of a replica.
#[derive(Clone, Copy, Debug)]
pub struct Measured {
    pub offsets: Offsets,
    pub size_bytes: u64,
    pub segments: usize,
    /// The topic's `min.insync.replicas`.
    pub min_isr: usize,
    /// Records that it lacks as a follower.
    pub follower_lag: Option<i64>,
    pub oldest_transaction_start_ms: Option<i64>,
}

/// What the checkpoint files are to say of a replica.
pub(super) struct Checkpoint {
    pub(super) kept: Kept,
    /// The log was truncated since they were written, and must hear when they are.
    pub(super) truncations: Option<u32>,
}

/// Offsets of a replica at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Offsets {
    pub log_start_offset: i64,
    pub high_watermark: i64,
    pub last_stable_offset: i64,
    pub log_end_offset: i64,
}

/// A subscription that ends with this value, also where a wait is cancelled.
struct Subscription<'a> {
    partition: &'a Partition,
    key: usize,
}

impl Drop for Subscription<'_> {
    fn drop(&mut self) {
        self.partition.unsubscribe(self.key);
    }
}

impl std::fmt::Debug for Partition {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Partition({})", self.id)
    }
}

impl Partition {
    pub fn new(
        id: TopicPartition,
        topic_id: Uuid,
        log: Log,
        high_watermark: i64,
        min_isr: usize,
        traffic: Arc<Traffic>,
        disks: Arc<Disks>,
    ) -> Self {
        let state = State::new(log, high_watermark, min_isr);
        Self {
            id,
            topic_id,
            traffic,
            disks,
            state: Mutex::new(state),
            kept: Mutex::default(),
            rests: Rests::default(),
            rewriting: Mutex::default(),
            syncing: Mutex::default(),
            flushed: Notify::new(),
        }
    }

    /// Makes the high watermark survive a kill.
    pub(super) fn with_slot(self, slot: HighWatermarkSlot) -> Self {
        self.look().slot = Some(slot);
        self
    }

    /// Lets `switch` move the log, given the high watermark, and takes the slot that it returns. `None` if the
    /// replica is halted or its log is gone.
    pub(super) fn relocate<E>(
        &self,
        switch: impl FnOnce(&mut Log, i64) -> Result<HighWatermarkSlot, E>,
    ) -> Option<Result<(), E>> {
        let State { log, replica, slot, halt: None, .. } = &mut *self.lock() else { return None };
        *self.kept.lock().expect("no panic under this lock") = None;
        Some(switch(log.as_mut()?, replica.high_watermark()).map(|new| *slot = Some(new)))
    }

    pub(super) fn leader_epoch(&self) -> i32 {
        self.look().replica.leader_epoch()
    }

    /// For whatever may change the replica.
    fn lock(&self) -> MutexGuard<'_, State> {
        let state = self.look();
        self.rests.isr.store(false, Ordering::Relaxed);
        self.rests.disk.store(false, Ordering::Relaxed);
        state
    }

    /// For what leaves the replica as it is.
    fn look(&self) -> MutexGuard<'_, State> {
        if let Ok(state) = self.state.try_lock() {
            return state;
        }
        self.disks.wait(|| self.state.lock()).expect("no panic under this lock")
    }

    /// Takes over leadership and ISR as the controller committed them.
    pub fn apply(
        self: &Arc<Self>,
        partition: &metadata::Partition,
        me: BrokerId,
        now_ms: i64,
    ) -> Applied {
        let mut state = self.lock();
        state.update_flush_limit();
        self.request_flush(&mut state);
        if partition.recovering && partition.leader.is_some() {
            state.guard.note_unclean_election(partition.leader_epoch);
        }
        state.awaits_log_ends = partition.awaits_log_ends();
        state.is_replicated = partition.replicas.len() > 1;
        let leader_may_lack_records = state.missed_unclean_election();
        let State { log, replica, halt, .. } = &mut *state;
        let Some(log) = log else { return Applied::Unchanged };
        let applied = replica.apply(partition, me, log.log_end_offset(), now_ms, perform);
        match applied {
            Applied::Unchanged => {}
            Applied::Leading => {
                log.assign_leader_epoch(partition.leader_epoch, log.log_end_offset());
                *halt = None;
                if let Err(error) = log.set_hold(None) {
                    self.disks.report(&error);
                }
            }
            Applied::Following { .. } => {
                // The next leader may have the records.
                *halt = halt.filter(|_| partition.leader.is_none());
                if mutants::active(Mutant::TruncateToHighWatermark) {
                    log.truncate_to(replica.high_watermark(), Reason::Diverged).ok();
                }
                if !leader_may_lack_records
                    && log.hold().is_none()
                    && let Some(damage) = replica.cut_damage(partition, me)
                {
                    match log.truncate_damaged(damage) {
                        Ok(end) => {
                            replica.truncated(end);
                            tracing::warn!(
                                "{}: truncated to offset {end} to replicate the corrupt part again",
                                self.id
                            );
                        }
                        Err(error) => self.disks.fail_at(log.directory(), &error),
                    }
                }
            }
        }
        state.record_high_watermark(&self.disks);
        applied
    }

    /// The ISR change to propose now. Nothing else is proposed before it is settled.
    pub fn propose_isr(&self, peers: &Peers<'_>) -> Proposed {
        let mut state = self.look();
        let log_end_offset = state.log_end_offset();
        let proposed = state.replica.propose_isr(log_end_offset, peers);
        let rests = proposed == Proposed::Nothing && !state.replica.awaits_follower(log_end_offset);
        self.rests.isr.store(rests, Ordering::Relaxed);
        proposed
    }

    /// Whether there is nothing to propose before something happens here, as long as no broker falls silent.
    pub fn isr_rests(&self) -> bool {
        self.rests.isr.load(Ordering::Relaxed)
    }

    /// Whether everything is synced, and the checkpoint files know it.
    pub fn disk_rests(&self) -> bool {
        self.rests.disk.load(Ordering::Relaxed)
    }

    /// The controller certainly refused the proposal.
    pub fn withdraw_isr(&self, proposal: &IsrProposal) {
        let mut state = self.lock();
        let log_end_offset = state.log_end_offset();
        state.replica.withdraw_isr(proposal, log_end_offset, perform);
        state.record_high_watermark(&self.disks);
    }

    pub fn subscribe(&self, signal: Arc<Signal>, index: u32, moves: Moves) -> usize {
        self.lock().replica.subscribe(signal, index, moves)
    }

    /// Waits until everything below `offset` is replicated, or this replica stops leading.
    pub async fn wait_for_high_watermark(&self, offset: i64) {
        let signal = Arc::new(Signal::default());
        let key = self.subscribe(signal.clone(), 0, Moves::HighWatermark);
        let _subscription = Subscription { partition: self, key };
        loop {
            let waits = {
                let replica = &mut self.lock().replica;
                replica.looks(key);
                replica.leader(-1).is_ok() && replica.high_watermark() < offset
            };
            if !waits {
                return;
            }
            signal.notified().await;
        }
    }

    pub fn unsubscribe(&self, key: usize) {
        self.lock().replica.unsubscribe(key);
    }

    pub fn offsets(&self) -> Result<Offsets, ReplicaError> {
        self.look().offsets().ok_or_else(gone)
    }

    /// `None` once the replica was deleted or its disk failed.
    pub fn measure(&self) -> Option<Measured> {
        let state = self.look();
        let (log, offsets) = (state.log.as_ref()?, state.offsets()?);
        Some(Measured {
            offsets,
            size_bytes: log.size_bytes(),
            segments: log.segments(),
            min_isr: state.replica.min_isr(),
            follower_lag: state.replica.follower_lag(offsets.log_end_offset),
            oldest_transaction_start_ms: log.oldest_transaction_start_ms(),
        })
    }

    /// Runs `work` on the log if this broker leads the partition under `current_leader_epoch` (-1:
    /// any), with the high watermark.
    pub fn with_leader_log<T>(
        &self,
        current_leader_epoch: i32,
        work: impl FnOnce(&mut Log, i64) -> T,
    ) -> Result<T, ReplicaError> {
        let mut guard = self.lock();
        let State { log, replica, .. } = &mut *guard;
        replica.leader(current_leader_epoch)?;
        Ok(work(log.as_mut().ok_or_else(gone)?, replica.high_watermark()))
    }

    /// Whether this replica can say where the log ends for clients: a new leader has to hear from its
    /// followers first (KIP-207). Once true, it stays so under one leadership.
    pub fn knows_the_end(&self) -> bool {
        let replica = &self.look().replica;
        // A replica that does not lead refuses the request for that reason.
        replica.leader(-1).map_or(true, |it| it.knows_the_end(replica.high_watermark()))
    }

    /// Runs maintenance on the log in any role, with the high watermark; `None` once it is deleted.
    pub fn with_log<T>(&self, work: impl FnOnce(&mut Log, i64) -> T) -> Option<T> {
        let mut guard = self.lock();
        let State { log, replica, .. } = &mut *guard;
        log.as_mut().map(|log| work(log, replica.high_watermark()))
    }

    /// Swaps the segments that compaction made in; `None` once the log is deleted.
    pub fn finish_cleaning(
        &self,
        cleaned: Cleaned,
        now_ms: i64,
    ) -> Option<Result<i64, CleanError>> {
        let (finished, directory) = self.with_log(|log, _| {
            let finished = log.finish_cleaning(cleaned, now_ms);
            // Files and segments no longer agree: the broker ends, and the next start opens the log again.
            if let Err(CleanError::Storage(error)) = &finished
                && log.is_damaged()
            {
                self.disks.fail(error);
            }
            (finished, log.directory().to_owned())
        })?;
        Some(finished.and_then(|offset| {
            // The other replicas remove tombstones and markers once they learn of this offset.
            partition_log::sync_directory(&directory)?;
            self.look().synced_cleaned_offset = offset;
            Ok(offset)
        }))
    }

    /// How far all other replicas are known to have compacted their logs.
    pub fn removal_bound(&self) -> i64 {
        self.look().replica.removal_bound()
    }

    /// Shows `read` the log and the high watermark, whether this broker leads or follows. `None` once the log is deleted.
    pub fn read_log<T>(&self, read: impl FnOnce(&Log, i64) -> T) -> Option<T> {
        let state = self.look();
        state.log.as_ref().map(|log| read(log, state.replica.high_watermark()))
    }

    /// Takes note of what the checkpoint files say of this replica from now on. `None`: they say so already, or the
    /// log is gone. `truncations` is there where the log had to be truncated since they were written.
    pub(super) fn checkpoint(&self) -> Option<Checkpoint> {
        let state = self.look();
        let log = state.log.as_ref()?;
        let now = Kept::of(log, state.replica.high_watermark());
        let truncations = log.corrects_checkpoints();
        let is_news = self.kept.lock().expect("no panic under this lock").replace(now) != Some(now);
        let rests = log.is_at_rest() && truncations.is_none() && !is_news;
        self.rests.disk.store(rests, Ordering::Relaxed);
        (is_news || truncations.is_some()).then_some(Checkpoint { kept: now, truncations })
    }

    /// Deletes the segments that are older or larger than retention allows, and wakes followers: they
    /// delete as much. Forgets producers that have been silent for too long. `None` once the replica is
    /// deleted.
    pub fn retain(&self, now_ms: i64) -> Option<Result<Removed, StorageError>> {
        if !self.has_current_config() {
            return None;
        }
        let mut guard = self.lock();
        let State { log, replica, .. } = &mut *guard;
        let log = log.as_mut()?;
        let log_start_offset = log.log_start_offset();
        let removed = log.delete_old_segments(now_ms, replica.high_watermark());
        log.expire_producers(now_ms);
        if log.log_start_offset() != log_start_offset {
            replica.log_start_moved(log.log_start_offset(), perform);
        }
        Some(removed)
    }

    /// DeleteRecords: everything below `offset` (-1: the high watermark) goes. Returns the new low
    /// watermark.
    pub fn delete_records(&self, offset: i64) -> Result<i64, ReplicaError> {
        let mut guard = self.lock();
        let State { log, replica, .. } = &mut *guard;
        replica.leader(-1)?;
        let log = log.as_mut().ok_or_else(gone)?;
        let offset = if offset == -1 { replica.high_watermark() } else { offset };
        if offset < 0 || offset > replica.high_watermark() {
            return Err(ReplicaError::OffsetOutOfRange);
        }
        if offset > log.log_start_offset() {
            log.advance_log_start_offset(offset, Reason::DeleteRecords)
                .map_err(|error| change_failed(&self.disks, error.into()))?;
            replica.log_start_moved(log.log_start_offset(), perform);
        }
        Ok(log.log_start_offset())
    }

    /// The offset below which no broker that is alive has any record. The subscription hears of the next
    /// move.
    pub fn low_watermark(
        &self,
        subscription: usize,
        is_alive: impl Fn(BrokerId) -> bool,
    ) -> Result<i64, ReplicaError> {
        let mut guard = self.lock();
        let State { log, replica, .. } = &mut *guard;
        replica.looks(subscription);
        let log_start_offset = log.as_ref().ok_or_else(gone)?.log_start_offset();
        Ok(replica.leader(-1)?.low_watermark(log_start_offset, is_alive))
    }

    /// Whether this broker leads, and no other replica can have been elected meanwhile.
    pub fn leads_alone(&self) -> bool {
        matches!(self.look().replica.role(), Role::Leader(leader) if !leader.may_be_replaced())
    }

    /// When this broker began to lead; `None`: it does not.
    pub fn leads_since_ms(&self) -> Option<i64> {
        match self.look().replica.role() {
            Role::Leader(leader) => Some(leader.since_ms),
            _ => None,
        }
    }

    pub fn min_isr(&self) -> usize {
        self.look().replica.min_isr()
    }

    pub fn configure(self: &Arc<Self>, config: LogConfig, min_isr: usize) {
        let mut state = self.lock();
        let Some(log) = &mut state.log else { return };
        log.update_config(config);
        let log_end_offset = log.log_end_offset();
        state.update_flush_limit();
        self.request_flush(&mut state);
        self.flushed.notify_waiters();
        state.replica.configure(min_isr, log_end_offset, perform);
        state.record_high_watermark(&self.disks);
    }

    /// Ends the replica: producers and fetchers are told to look elsewhere. The log is handed out,
    /// to be closed or deleted.
    pub fn take_log(&self) -> Option<Log> {
        let mut state = self.lock();
        state.replica.end(perform);
        (state.halt, state.slot) = (None, None);
        self.flushed.notify_waiters();
        state.log.take()
    }
}
