//! The state machine that copies one partition. It uses no clock and does no I/O.
//!
//! ```text
//!  Inspecting --> (Reporting) --> Copying <--> Locating
//!                                 ^  '------------'--> Stopping
//!                                 v                       ^
//!                           ComparingKeys ----------------'
//! ```
//!
//! After a failure of the target, the partition is inspected again. After one of the source, its
//! last batch is compared again. Records that the source has deleted go only when `offsets` allows it.

use bytes::Bytes;
use metadata::StopReason;
use mirror_protocol::{Access, Append, BatchIdentity, Inspection, LogPosition, PartitionId};
use mutants::Mutant;
use records::{BatchError, BatchHeader, batches};

use crate::cluster::{Leader, Located, SourceRange};
use crate::progress::Progress;

/// While the settings cannot be read, what was found counts for this long.
const UNWATCHED_MS_MAX: i64 = 10_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// The log end offset in the target is unknown.
    Inspecting,
    /// The log is empty and compacted. That time is committed first, because the next copier needs
    /// it to tell whether a tombstone may be missing.
    Reporting,
    Copying,
    /// The source's log start and end offsets are needed.
    Locating,
    /// The source has compacted records that were not copied, and a tombstone may be among them.
    ComparingKeys,
    /// The topic must be stopped. The text says what was found.
    Stopping(StopReason, String),
}

/// How long the source's cleaner keeps a tombstone, and for which time that is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Tombstones {
    /// Set if the source is compacted.
    pub(super) lifetime_ms: Option<i64>,
    pub(super) watched_since_ms: i64,
    pub(super) watched_until_ms: i64,
}

/// What the source returned for a partition.
pub(super) struct Fetched {
    pub(super) range: SourceRange,
    pub(super) records: Bytes,
    /// When the request was sent, and when its response arrived.
    pub(super) sent_ms: i64,
    pub(super) received_ms: i64,
}

#[derive(Debug)]
pub(super) struct PartitionCopy {
    pub(super) source: Located,
    pub(super) target: PartitionId,
    pub(super) target_leader: Leader,
    pub(super) tombstones: Tombstones,
    /// When the source last had a record for every key of the log.
    keys_compared_ms: Option<i64>,
    pub(super) phase: Phase,
    pub(super) progress: Progress,
    /// The target's log after the last inspection or append. All of it is committed.
    position: Option<LogPosition>,
    /// The last batch of the log, or of those on their way to it.
    last_batch: Option<BatchIdentity>,
    /// `last_batch`, until it is found in the source.
    uncompared: Option<BatchIdentity>,
    source_start: i64,
    /// The offset below which the next append deletes records.
    allowed_start: i64,
    /// Whether the log may drop all its records, to continue at the source's log start offset.
    may_restart: bool,
    /// The end of the last offsets that the source deleted before they were copied.
    skipped_below: i64,
    /// The offset after the batches that are queued or being appended.
    next_offset: i64,
    queue: Vec<Bytes>,
    /// The log end offset that the append in flight will reach.
    appending_to: Option<i64>,
    /// The log end offset at which a restart of the log was requested.
    restarts_at: Option<i64>,
    /// A high watermark of the source that the log has yet to reach, and when it was seen.
    mark: Option<(i64, i64)>,
}

impl PartitionCopy {
    pub(super) fn new(source: Located, target: PartitionId, progress: Progress) -> Self {
        Self {
            source,
            target,
            target_leader: Leader::NONE,
            tombstones: Tombstones::default(),
            keys_compared_ms: None,
            phase: Phase::Inspecting,
            progress: Progress { problem: None, ..progress },
            position: None,
            last_batch: None,
            uncompared: None,
            source_start: 0,
            allowed_start: 0,
            may_restart: false,
            skipped_below: 0,
            next_offset: 0,
            queue: Vec::new(),
            appending_to: None,
            restarts_at: None,
            mark: None,
        }
    }

    /// Forgets the target's log, and the batches on their way to it.
    pub(super) fn reset(&mut self) {
        (self.phase, self.position, self.appending_to) = (Phase::Inspecting, None, None);
        self.queue = Vec::new();
    }

    /// Forgets the source's log, which may be another one behind a new connection or leader.
    pub(super) fn compare_again(&mut self) {
        self.uncompared =
            self.last_batch.filter(|_| !mutants::active(Mutant::MirrorSkipsComparison));
        self.mark = None;
        // Batches that follow deleted offsets need the log start offset that explains the gap.
        if self.position.is_some_and(|it| it.log_end_offset < self.source_start) {
            self.reset();
        }
        self.source_start = 0;
        if let Phase::Copying | Phase::Locating | Phase::ComparingKeys | Phase::Stopping(..) =
            self.phase
        {
            self.phase = if self.position.is_some() { Phase::Copying } else { Phase::Inspecting };
        }
    }

    pub(super) fn queued_bytes(&self) -> usize {
        self.queue.iter().map(Bytes::len).sum()
    }

    pub(super) fn target_epoch(&self) -> Option<i32> {
        self.position.map(|it| it.leader_epoch)
    }

    /// What the target's log should be, unless an append may be changing it.
    pub(super) fn expected_position(&self) -> Option<LogPosition> {
        self.position.filter(|_| self.phase == Phase::Copying && self.appending_to.is_none())
    }

    /// Whether the log is known to be a part of the log of the source's current leader.
    pub(super) fn is_verified(&self) -> bool {
        self.phase == Phase::Copying && self.uncompared.is_none()
    }

    /// Whether every transaction that began below `offset` in the source has ended in the target.
    pub(super) fn is_stable_at(&self, offset: i64) -> bool {
        self.is_verified() && self.position.is_some_and(|it| it.last_stable_offset >= offset)
    }

    /// Whether the log has no record that the source still has, and none is on its way.
    fn is_empty(&self) -> bool {
        self.position
            .is_some_and(|it| it.log_start_offset.max(self.source_start) >= self.next_offset)
    }

    /// Records when the target's log was last empty. Tombstones that the source's log cleaner removed
    /// before then do not matter, because the target had no record for them to delete.
    fn note_if_empty(&mut self, at_ms: i64) {
        if self.is_empty()
            && (self.tombstones.lifetime_ms.is_some() || self.progress.empty_ms.is_none())
        {
            self.progress.empty_ms = self.progress.empty_ms.max(Some(at_ms));
        }
    }

    /// Returns false if the log cannot be continued yet.
    pub(super) fn on_inspected(&mut self, inspection: &Inspection, now_ms: i64) -> bool {
        let position = inspection.position;
        if position.access != Access::Copier || position.high_watermark < position.log_end_offset {
            return false;
        }
        let end = position.log_end_offset;
        if end < self.progress.end_offset {
            // Nothing says when the log had the records that it still has.
            (self.progress.complete_ms, self.progress.empty_ms, self.mark) = (None, None, None);
        }
        if let Some(from) = self.restarts_at.take_if(|it| *it != end) {
            let skipped = (position.log_start_offset - from).max(0);
            self.progress.skipped = self.progress.skipped.saturating_add(skipped);
        }
        self.set_position(position);
        self.next_offset = end;
        self.last_batch = inspection.batch;
        self.uncompared =
            self.last_batch.filter(|_| !mutants::active(Mutant::MirrorSkipsComparison));
        self.note_if_empty(now_ms);
        self.phase = Phase::Reporting;
        if self.tombstones.lifetime_ms.is_none() || position.log_start_offset < end {
            self.on_reported();
        }
        true
    }

    fn set_position(&mut self, position: LogPosition) {
        if position.log_start_offset > self.progress.end_offset {
            self.skipped_below = position.log_start_offset;
        }
        (self.position, self.progress.end_offset) = (Some(position), position.log_end_offset);
    }

    pub(super) fn source_start(&self) -> i64 {
        self.source_start
    }

    pub(super) fn skipped_below(&self) -> i64 {
        self.skipped_below
    }

    /// Whether the source's log starts later than this one.
    pub(super) fn has_deleted_records(&self) -> bool {
        self.position.is_some_and(|it| it.log_start_offset < self.source_start)
    }

    /// Whether the source has deleted the next records, and the log may not follow it yet.
    pub(super) fn awaits_restart(&self) -> bool {
        self.is_verified() && self.next_offset < self.source_start && !self.may_skip()
    }

    /// A log that never had a record has nothing to keep.
    fn may_skip(&self) -> bool {
        self.may_restart || self.progress.end_offset == 0
    }

    /// Allows one attempt to delete the records below a log start offset that the source has had.
    pub(super) fn allow_deletion(&mut self, offset: i64) {
        self.allowed_start = offset.min(self.source_start);
        self.may_restart |= self.allowed_start > self.next_offset;
    }

    /// The log start offset that the next append asks for.
    fn start_to_follow(&self, position: LogPosition) -> i64 {
        if !self.is_verified() {
            0
        } else if position.log_end_offset < self.source_start && self.may_skip() {
            self.source_start
        } else {
            self.allowed_start.min(self.source_start).min(position.log_end_offset)
        }
    }

    /// What keeps the log from being equal to the source's, as far as their offsets show.
    pub(super) fn remaining_work(&self) -> Option<String> {
        let (position, source_end) = self.position.zip(self.progress.source_end)?;
        if position.log_end_offset != source_end {
            Some(format!(
                "ends at offset {}, and at {source_end} in the source; stop its producers, and keep the \
                 copier running",
                position.log_end_offset
            ))
        } else if position.last_stable_offset < source_end {
            Some(format!("has an open transaction from offset {}", position.last_stable_offset))
        } else {
            let what = "still has records that the source has deleted; keep the copier running";
            self.has_deleted_records().then(|| what.into())
        }
    }

    pub(super) fn on_reported(&mut self) {
        self.phase = Phase::Copying;
        self.apply_source_range();
    }

    pub(super) fn fetch_offset(&self) -> Option<i64> {
        (self.phase == Phase::Copying && !self.awaits_restart()).then(|| match self.uncompared {
            Some(last) => last.next_offset - 1,
            None => self.next_offset.max(self.source_start),
        })
    }

    /// Notes the source's offsets, even from a response whose records come too late.
    pub(super) fn note_source_range(&mut self, range: SourceRange) {
        (self.source_start, self.progress.source_end) = (range.start, Some(range.end));
        self.may_restart &= self.progress.end_offset < range.start;
        if self.phase == Phase::Copying {
            self.apply_source_range();
        }
    }

    fn apply_source_range(&mut self) {
        self.uncompared.take_if(|it| it.next_offset <= self.source_start);
        // A new leader's high watermark may only be late.
        if self.progress.source_end.is_some_and(|it| it < self.next_offset) {
            self.phase = Phase::Locating;
        }
    }

    pub(super) fn on_out_of_range(&mut self) {
        self.phase = Phase::Locating;
    }

    pub(super) fn on_located(&mut self, range: SourceRange) {
        self.phase = Phase::Copying;
        self.note_source_range(range);
        if range.end < self.next_offset {
            let found =
                format!("it ends at offset {}, and the copy at {}", range.end, self.next_offset);
            self.phase = Phase::Stopping(StopReason::Diverged, found);
        }
    }

    /// Notes that the source's offsets were as last seen at `at_ms`.
    pub(super) fn observe(&mut self, at_ms: i64) {
        let Some(source_end) = self.progress.source_end.filter(|_| self.is_verified()) else {
            return;
        };
        self.progress.seen_ms = self.progress.seen_ms.max(Some(at_ms));
        self.pass_mark();
        if source_end <= self.progress.end_offset {
            self.progress.complete_ms = self.progress.complete_ms.max(Some(at_ms));
            (self.progress.problem, self.mark) = (None, None);
        } else {
            self.mark.get_or_insert((source_end, at_ms));
        }
    }

    /// The log may reach a mark through the appends of another copier too.
    fn pass_mark(&mut self) {
        let reached = self.mark.take_if(|(offset, _)| *offset <= self.progress.end_offset);
        self.progress.complete_ms = self.progress.complete_ms.max(reached.map(|it| it.1));
    }

    /// Takes a high watermark that the source had at `at_ms`, while it throttles the fetches.
    pub(super) fn on_throttled_end(&mut self, end: i64, at_ms: i64) {
        if self.phase == Phase::Copying && Some(end) >= self.progress.source_end {
            self.progress.source_end = Some(end);
            self.observe(at_ms);
            if self.lacks_batch() {
                let problem = "the source throttles the copier; raise its quota if the lag grows";
                self.progress.problem = Some(problem.into());
            }
        }
    }

    pub(super) fn note_withheld_records(&mut self) {
        if let Some(offset) = self.fetch_offset().filter(|_| self.lacks_batch()) {
            let problem =
                format!("the source returns no records of {} at offset {offset}", self.source);
            self.progress.problem = Some(problem);
        }
    }

    /// Whether the source has a batch at the fetch offset.
    pub(super) fn lacks_batch(&self) -> bool {
        self.fetch_offset().is_some_and(|it| Some(it) < self.progress.source_end)
    }

    /// Takes the offset of a value whose key the source no longer has, if there is one.
    pub(super) fn on_keys_compared(&mut self, erased: Option<i64>, now_ms: i64) {
        self.keys_compared_ms = Some(now_ms);
        self.phase = erased.map_or(Phase::Copying, |offset| {
            let found = format!("it has erased the key of the record at offset {offset}");
            Phase::Stopping(StopReason::Stale, found)
        });
    }

    /// Queues the whole batches that continue the log.
    pub(super) fn on_fetched(&mut self, fetched: Fetched) {
        let Some(fetch_offset) = self.fetch_offset() else { return };
        self.note_source_range(fetched.range);
        self.note_if_empty(fetched.sent_ms);
        let (was_idle, mut accepted) = (self.next_offset == self.progress.end_offset, 0..0);
        // The first batch after deleted offsets must begin an append, which restarts the log.
        if self.fetch_offset() != Some(fetch_offset)
            || self.next_offset < self.source_start && !was_idle
        {
            return;
        }
        for batch in batches(&fetched.records) {
            let checked = match batch {
                Err(BatchError::Incomplete { .. }) => break,
                Err(error) => Err(Phase::Stopping(
                    StopReason::Unreadable,
                    format!("after offset {}: {error}", self.next_offset),
                )),
                Ok((bytes, header)) => {
                    let is_new = self.check_batch(
                        &header,
                        &fetched.records[bytes.clone()],
                        bytes.start == 0,
                        fetched.received_ms,
                    );
                    is_new.map(|is_new| (bytes, header, is_new))
                }
            };
            match checked {
                Ok((bytes, _, false)) => accepted = bytes.end..bytes.end,
                Ok((bytes, header, true)) => {
                    (accepted.end, self.next_offset) = (bytes.end, header.next_offset());
                    self.last_batch = Some(BatchIdentity::of(&header));
                }
                Err(phase) => {
                    // The batches before it are copied first. The next fetch returns it again.
                    if was_idle && accepted.is_empty() {
                        self.phase = phase;
                    }
                    break;
                }
            }
        }
        if !accepted.is_empty() {
            self.queue.push(fetched.records.slice(accepted));
            // Kafka reads the high watermark of a response before its records.
            self.progress.source_end = self.progress.source_end.max(Some(self.next_offset));
        }
    }

    /// Compares the batch that the source returns for the log's last offset. Returns false if there is
    /// nothing to compare it with, or if compaction has removed the log's last batch from the source.
    pub(super) fn compare_last_batch(&mut self, theirs: &BatchIdentity) -> Result<bool, String> {
        let offset = theirs.base_offset;
        let Some(last) = self.uncompared.filter(|it| offset < it.next_offset) else {
            return Ok(false);
        };
        if !last.matches(theirs) {
            return Err(format!("it has another batch at offset {offset}"));
        }
        self.uncompared = None;
        Ok(true)
    }

    /// Returns whether the batch is new, or the phase in which it leaves the partition. The log's last
    /// batch is not new.
    fn check_batch(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        is_first: bool,
        now_ms: i64,
    ) -> Result<bool, Phase> {
        let (offset, expected) = (header.base_offset, self.next_offset.max(self.source_start));
        let diverged = |found| Phase::Stopping(StopReason::Diverged, found);
        let unreadable = |why: &dyn ToString| {
            Phase::Stopping(StopReason::Unreadable, format!("offset {offset}: {}", why.to_string()))
        };
        header.check_crc(batch).and_then(|()| header.codec()).map_err(|it| unreadable(&it))?;
        if self.uncompared.is_some()
            && self.compare_last_batch(&BatchIdentity::of(header)).map_err(diverged)?
        {
            return Ok(false);
        }
        if offset < self.next_offset && is_first && header.next_offset() > self.next_offset {
            return Err(diverged(format!("its batch at offset {offset} overlaps the copy")));
        }
        if offset < self.next_offset {
            return Err(unreadable(&"the batch is out of order"));
        }
        if offset > expected || !header.has_all_records() {
            self.check_no_tombstone_is_missed(expected, now_ms)?;
        } else if header.is_barrier() && header.delete_horizon_ms().is_none() {
            // In a failback, the source's own records follow its barrier, so none is older.
            self.progress.empty_ms =
                self.progress.empty_ms.max(Some(header.max_timestamp.min(now_ms)));
        }
        // Compaction has removed the log's last batch from the source.
        self.uncompared = None;
        Ok(true)
    }

    /// Checks that the source's cleaner, which has removed records from `offset` on, has removed no
    /// tombstone that the log needs.
    fn check_no_tombstone_is_missed(&self, offset: i64, now_ms: i64) -> Result<(), Phase> {
        if self.is_empty() || mutants::active(Mutant::MirrorIgnoresStaleness) {
            return Ok(());
        }
        let Tombstones { lifetime_ms, watched_since_ms, watched_until_ms } = self.tombstones;
        let safe_ms = self.progress.complete_ms.max(self.progress.empty_ms);
        if lifetime_ms.is_some_and(|it| safe_ms.is_none_or(|at| now_ms.saturating_sub(at) > it)) {
            let found = format!(
                "it was compacted at offset {offset}, longer than delete.retention.ms after the copy was last complete"
            );
            return Err(Phase::Stopping(StopReason::Stale, found));
        }
        let is_watched = now_ms <= watched_until_ms;
        let known_since_ms = if is_watched { watched_since_ms } else { now_ms - UNWATCHED_MS_MAX };
        match safe_ms.max(self.keys_compared_ms) >= Some(known_since_ms) {
            true => Ok(()),
            false => Err(Phase::ComparingKeys),
        }
    }

    /// Whether there are batches to append, or records to delete.
    pub(super) fn has_append(&self) -> bool {
        let Some(position) = self.position.filter(|_| self.appending_to.is_none()) else {
            return false;
        };
        // The log restarts with the source's first batch, which may begin below its log start offset.
        let start = self.start_to_follow(position);
        let can_follow =
            start <= position.log_end_offset || self.progress.source_end == Some(start);
        !self.queue.is_empty() || start > position.log_start_offset && can_follow
    }

    pub(super) fn take_append(&mut self) -> Option<Append> {
        let position = self.position.filter(|_| self.has_append())?;
        self.appending_to = Some(self.next_offset);
        let (end, source_start_offset) = (position.log_end_offset, self.start_to_follow(position));
        self.allowed_start = 0;
        // A log that never had a record misses nothing.
        self.restarts_at = (0 < end && end < source_start_offset).then_some(end);
        Some(Append {
            partition: self.target,
            leader_epoch: position.leader_epoch,
            log_end_offset: end,
            source_start_offset,
            records: std::mem::take(&mut self.queue).into_iter().collect(),
        })
    }

    /// Returns false if the log is not what the append should have made it.
    pub(super) fn on_appended(&mut self, position: LogPosition) -> bool {
        if self.appending_to.take() != Some(position.log_end_offset) {
            return false;
        }
        self.set_position(position);
        self.may_restart &= position.log_end_offset < self.source_start;
        self.restarts_at = None;
        if self.is_verified() {
            self.progress.problem = None;
        }
        self.pass_mark();
        true
    }
}

#[cfg(test)]
mod tests;
