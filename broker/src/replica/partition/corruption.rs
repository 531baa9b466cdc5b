//! Tracks the corruption found in a replica's log. Readers, the log cleaner and the background scan
//! (scrubber) report it here, and the `repair` module fetches intact copies.
//!
//! A rebuild of the producer state may have to skip a corrupt commit marker, and the producer's
//! next abort would then abort that transaction too. So until the batch is repaired, the log is not
//! cleaned, and appends and `read_committed` fetches fail. If the repair fails, a leader resigns or
//! accepts appends again. The fetches resume only once every replica has responded that it lacks
//! the batch, because further waiting would block consumers forever.

use std::collections::{BTreeMap, BTreeSet};

use mutants::Mutant;
use partition_log::{
    CorruptRange, Log, LogError, ReadError, RemovalReason, SegmentScrub, StorageError,
};
use replica_state::Role;

use super::Partition;
use super::state::{State, perform_effect};
use crate::replica::ReplicaError;
use crate::replica::disks::Disks;

#[derive(Default)]
pub(super) struct CorruptionState {
    /// The base offsets of the segments that must be scanned for corruption.
    suspects: BTreeSet<i64>,
    /// The corrupt ranges found by each segment's last scan, keyed by the segment's base offset.
    /// Intact segments have no entry.
    found: BTreeMap<i64, Vec<CorruptRange>>,
    /// Whether the last repair has failed, and no other replica is expected to serve the records.
    is_unrepairable: bool,
    /// The start offsets of the ranges that every replica has answered that it lacks.
    without_other_copy: BTreeSet<i64>,
    /// Whether a range was repaired since the producer state was last rebuilt.
    has_repaired: bool,
    /// Whether a repair has failed since the log was last intact.
    has_failed: bool,
    /// Whether this replica has resigned as the leader since its log was last intact.
    has_resigned: bool,
}

impl CorruptionState {
    /// Creates the corruption state of a newly opened log. Schedules a scan of the segments in
    /// which log recovery may have skipped corrupt batches.
    pub(super) fn of(log: &Log) -> Self {
        let mut state = Self::default();
        state.suspect_skipped_batches(log);
        state
    }

    /// Schedules a scan of the segments whose corrupt batches the producer state may lack.
    pub(super) fn suspect_skipped_batches(&mut self, log: &Log) {
        if let Some(offset) = log.first_corrupt_offset() {
            self.suspects.extend(log.segment_base_offsets_from(offset));
            self.without_other_copy.clear();
        }
    }

    /// Whether no repair can add anything to the producer state.
    fn is_beyond_repair(&self, log: &Log) -> bool {
        let is_lost = |range: &CorruptRange| self.without_other_copy.contains(&range.offsets.start);
        let is_settled = self.suspects.is_empty() && !self.has_repaired;
        is_settled && self.ranges(log).next().is_some() && self.ranges(log).all(is_lost)
    }

    pub(super) fn needs_repair(&self) -> bool {
        !self.suspects.is_empty() || !self.found.is_empty()
    }

    /// The known corrupt ranges that still exist in the log.
    pub(super) fn ranges<'a>(&'a self, log: &'a Log) -> impl Iterator<Item = &'a CorruptRange> {
        self.found.values().flatten().filter(|range| log.is_corrupt_range_current(range))
    }
}

impl State {
    /// Fails while the producer state lacks corrupt batches that a repair may still supply. With
    /// that state, a leader could accept a duplicate, or reject a batch as out of order.
    pub(super) fn check_producer_state_complete(&self, disks: &Disks) -> Result<(), ReplicaError> {
        self.fail_if_awaiting_repair(disks, |_| !self.corruption.is_unrepairable)
    }

    /// Fails while a `read_committed` consumer could get aborted records, or miss committed ones.
    /// Unlike an append, such a fetch keeps failing while a replica that may have the batch is down.
    pub(super) fn check_transaction_state_complete(
        &self,
        disks: &Disks,
    ) -> Result<(), ReplicaError> {
        self.fail_if_awaiting_repair(disks, |log| {
            !self.corruption.is_beyond_repair(log) && log.may_have_corrupt_txn_state()
        })
    }

    fn fail_if_awaiting_repair(
        &self,
        disks: &Disks,
        must_wait: impl FnOnce(&Log) -> bool,
    ) -> Result<(), ReplicaError> {
        let Some((log, offset)) =
            self.log.as_ref().and_then(|it| Some((it, it.first_corrupt_offset()?)))
        else {
            return Ok(());
        };
        if !self.is_replicated || !must_wait(log) {
            return Ok(());
        }
        if !self.corruption.needs_repair() {
            disks.corruption_found().notify_one();
        }
        let directory = log.directory().display();
        Err(ReplicaError::Storage(format!("{directory} awaits the repair of offset {offset}")))
    }
}

impl Partition {
    /// Handles a log read that failed at `offset`. Returns the error for the reader, which depends
    /// on whether another replica may have the record.
    pub fn handle_read_error(&self, offset: i64, error: &ReadError) -> ReplicaError {
        self.handle_read_error_locked(&mut self.lock_and_clear_idle(), offset, error)
    }

    pub(super) fn handle_read_error_locked(
        &self,
        state: &mut State,
        offset: i64,
        error: &ReadError,
    ) -> ReplicaError {
        // Whether records are affected. An index is rebuilt without another replica.
        let (offset, lacks_records) = match error {
            ReadError::OffsetOutOfRange { .. } => return ReplicaError::OffsetOutOfRange,
            ReadError::Storage(error) if error.is_out_of_resources() => {
                return ReplicaError::Storage(error.to_string());
            }
            ReadError::Storage(StorageError { path, .. }) => (
                Log::segment_of_file(path).unwrap_or(offset),
                path.extension().is_some_and(|it| it == "log"),
            ),
            ReadError::Corrupt { offset, .. } => {
                let were_epochs_wrong = state.log.as_mut().map(Log::verify_leader_epochs);
                (*offset, !matches!(were_epochs_wrong, Some(Ok(true))))
            }
        };
        self.schedule_scan_locked(state, offset);
        // Clients do not retry CORRUPT_MESSAGE, so return it only if no repair is possible.
        let is_final = lacks_records && (state.corruption.is_unrepairable || !state.is_replicated);
        match state.replica.leader_in_epoch(-1) {
            Err(rejection) => rejection.into(),
            Ok(_) if is_final => ReplicaError::Corrupt(error.to_string()),
            Ok(_) => ReplicaError::Storage(error.to_string()),
        }
    }

    /// Schedules a corruption scan of the segment that contains `offset`.
    pub fn schedule_scan(&self, offset: i64) {
        self.schedule_scan_locked(&mut self.lock_keeping_idle(), offset);
    }

    pub(super) fn schedule_scan_locked(&self, state: &mut State, offset: i64) {
        let State { log: Some(log), corruption, .. } = state else { return };
        let segment = log.segment_base_offset_of(offset);
        let is_known = corruption
            .ranges(log)
            .any(|range| range.segment == segment && range.offsets.end > offset);
        if !is_known && corruption.suspects.insert(segment) {
            self.disks.corruption_found().notify_one();
        }
    }

    pub fn needs_repair(&self) -> bool {
        let state = self.lock_keeping_idle();
        let needs_repair =
            |log: &Log| state.corruption.needs_repair() || log.first_corrupt_offset().is_some();
        state.log.as_ref().is_some_and(needs_repair)
    }

    pub fn has_failed_repair(&self) -> bool {
        self.lock_keeping_idle().corruption.has_failed
    }

    /// Returns the base offsets of the segments to scan for corruption, including corrupt segments
    /// that have changed since their last scan. A segment stays listed until it is passed to
    /// [`Self::record_scan`] or [`Self::unschedule_scan`].
    pub fn segments_to_scan(&self) -> Vec<i64> {
        let State { log: Some(log), corruption, .. } = &mut *self.lock_keeping_idle() else {
            return Vec::new();
        };
        let changed =
            corruption.found.extract_if(.., |_, ranges| !log.is_corrupt_range_current(&ranges[0]));
        corruption.suspects.extend(changed.map(|(segment, _)| segment));
        let unopenable = corruption.found.iter().filter(|(_, ranges)| ranges[0].is_unopenable());
        corruption.suspects.extend(unopenable.map(|(segment, _)| *segment));
        corruption.suspects.iter().copied().collect()
    }

    pub fn unschedule_scan(&self, segment: i64) {
        self.lock_keeping_idle().corruption.suspects.remove(&segment);
    }

    /// Plans a corruption scan of the segment at `offset`.
    pub fn plan_scan(&self, offset: i64) -> Result<Option<SegmentScrub>, StorageError> {
        let State { log: Some(log), .. } = &mut *self.lock_keeping_idle() else { return Ok(None) };
        log.plan_scrub(offset, log.log_end_offset())
    }

    /// Records the result of a corruption scan, and rebuilds the indexes that it has refuted.
    /// Returns the number of newly found corrupt ranges.
    pub fn record_scan(&self, check: SegmentScrub) -> usize {
        let State { log: Some(log), replica, corruption, .. } = &mut *self.lock_keeping_idle()
        else {
            return 0;
        };
        let rebuilt = self.disks.run_offloading_if_slow(|| log.rebuild_indexes(&check));
        if rebuilt.is_err() {
            // Try again after the repairer's backoff.
            corruption.suspects.insert(check.offsets.start);
            self.disks.corruption_found().notify_one();
        }
        match rebuilt {
            Ok(paths) => {
                for path in &paths {
                    tracing::warn!("{}: rebuilt the corrupt index {}", self.id, path.display());
                }
                if !paths.is_empty() && log.first_corrupt_offset().is_some() {
                    corruption.suspect_skipped_batches(log);
                    self.disks.corruption_found().notify_one();
                }
            }
            Err(LogError::Storage(error)) if !error.is_unreadable_file() => {
                self.disks.handle_write_error(&error);
            }
            Err(error) => tracing::error!("{}: cannot rebuild an index: {error}", self.id),
        }
        if check.is_first_check_of_aborts() {
            replica.wake_readers(perform_effect);
        }
        let (segment, ranges) = (check.offsets.start, check.into_corrupt_ranges());
        let Some(first) = ranges.first() else {
            if corruption.found.remove(&segment).is_some() {
                // The cause has passed. Confirm that, and rebuild what lacked these batches.
                corruption.suspects.insert(segment);
                corruption.has_repaired = true;
                self.disks.corruption_found().notify_one();
            }
            return 0;
        };
        if mutants::active(Mutant::TruncateCorrupt) && replica.leader_in_epoch(-1).is_err() {
            log.truncate_to(first.offsets.start, RemovalReason::KeptAsStray).ok();
            replica.on_truncation(log.log_end_offset());
            return 0;
        }
        self.disks.corruption_found().notify_one();
        if !log.is_corrupt_range_current(first) {
            // Scan the segment again: it changed during the scan, so the result may be wrong.
            corruption.suspects.insert(segment);
            return 0;
        }
        let known = corruption.found.remove(&segment).unwrap_or_default();
        let new = ranges.iter().filter(|range| known.iter().all(|it| it.offsets != range.offsets));
        let new = new.inspect(|range| tracing::error!("{}: corrupt data in {range}", self.id));
        let count = new.count();
        corruption.found.insert(segment, ranges);
        count
    }

    /// The end of the corrupt range at `offset`, if every replica has answered that it lacks it.
    pub(crate) fn lost_range_end(&self, offset: i64) -> Option<i64> {
        let State { log: Some(log), corruption, .. } = &*self.lock_keeping_idle() else {
            return None;
        };
        let is_lost =
            |it: &&CorruptRange| corruption.without_other_copy.contains(&it.offsets.start);
        corruption
            .ranges(log)
            .filter(is_lost)
            .find(|it| it.offsets.contains(&offset))
            .map(|it| it.offsets.end)
    }

    pub fn corrupt_ranges(&self) -> Vec<CorruptRange> {
        let state = self.lock_keeping_idle();
        state.log.iter().flat_map(|log| state.corruption.ranges(log)).cloned().collect()
    }

    /// Removes a repaired range from the known corruption, and schedules another scan of its
    /// segment to verify the repair.
    pub fn on_repaired(&self, range: &CorruptRange) {
        let corruption = &mut self.lock_keeping_idle().corruption;
        corruption.found.retain(|_, ranges| {
            ranges.retain(|it| (it.segment, &it.offsets) != (range.segment, &range.offsets));
            !ranges.is_empty()
        });
        corruption.suspects.insert(range.segment);
        corruption.has_repaired = true;
    }

    /// Schedules another scan of a segment that has more corruption than its last scan has found.
    pub fn rescan(&self, segment: i64) {
        self.lock_keeping_idle().corruption.suspects.insert(segment);
    }

    /// Records that no replica supplied intact batches for a corrupt range. `is_final` means that
    /// every replica responded. Returns whether this leader now resigns in favor of another
    /// replica.
    pub fn record_repair_failure_and_maybe_resign(
        &self,
        range: &CorruptRange,
        is_final: bool,
    ) -> bool {
        let State { replica, corruption, .. } = &mut *self.lock_and_clear_idle();
        corruption.has_failed = true;
        match is_final {
            true => corruption.without_other_copy.insert(range.offsets.start),
            false => corruption.without_other_copy.remove(&range.offsets.start),
        };
        let Role::Leader(leader) = replica.role() else {
            corruption.is_unrepairable = is_final;
            return false;
        };
        // Resign as leader only if that can help: another replica may have intact copies of the
        // corrupt records, or the records were never committed and the next leader does not need
        // them.
        let may_help = leader.has_other_isr_member()
            && (!is_final || range.offsets.end > replica.high_watermark());
        corruption.is_unrepairable = !may_help;
        let resigns = may_help && !std::mem::replace(&mut corruption.has_resigned, true);
        if resigns {
            replica.set_should_resign(true);
        }
        resigns
    }

    /// Rebuilds the producer state after repairs, and clears the replica's corruption state once
    /// nothing is left to repair. Blocks.
    pub fn clear_corruption_if_repaired(&self) {
        let State { log: Some(log), replica, corruption, .. } = &mut *self.lock_and_clear_idle()
        else {
            return;
        };
        // A range that cannot be repaired must not delay the rebuild after the repair of another.
        let has_verified_repair = corruption.has_repaired && corruption.suspects.is_empty();
        if corruption.needs_repair() && !has_verified_repair {
            return;
        }
        if let Err(error) = log.rebuild_state_after_repair() {
            self.disks.fail_directory_at(log.directory(), &error);
        }
        corruption.has_repaired = false;
        if !corruption.needs_repair() {
            replica.set_should_resign(false);
            *corruption = CorruptionState::of(log);
        }
    }
}
