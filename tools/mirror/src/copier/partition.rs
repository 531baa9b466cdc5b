//! The state machine that copies one partition. It uses no clock and does no I/O.
//!
//! ```text
//!  Inspecting --> (Reporting) --> Copying <--> Locating
//!                                    '------------'--> Stopping
//! ```
//!
//! After a failure of the target, the partition is inspected again. After one of the source, its
//! last batch is compared again.

use bytes::Bytes;
use metadata::StopReason;
use mirror_protocol::{Access, Append, BatchIdentity, Inspection, LogPosition, PartitionId};
use mutants::Mutant;
use records::{BatchError, BatchHeader, batches};

use crate::cluster::{Leader, Located, SourceRange};
use crate::progress::Progress;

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
    /// The topic must be stopped. The text says what was found.
    Stopping(StopReason, String),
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
    /// Set if the source is compacted.
    pub(super) tombstone_lifetime_ms: Option<i64>,
    pub(super) phase: Phase,
    pub(super) progress: Progress,
    /// The target's log after the last inspection or append. All of it is committed.
    position: Option<LogPosition>,
    /// The last batch of the log, or of those on their way to it.
    last_batch: Option<BatchIdentity>,
    /// `last_batch`, until it is found in the source.
    uncompared: Option<BatchIdentity>,
    source_start: i64,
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
            tombstone_lifetime_ms: None,
            phase: Phase::Inspecting,
            progress: Progress { problem: None, ..progress },
            position: None,
            last_batch: None,
            uncompared: None,
            source_start: 0,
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
        if let Phase::Copying | Phase::Locating | Phase::Stopping(..) = self.phase {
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
            && (self.tombstone_lifetime_ms.is_some() || self.progress.empty_ms.is_none())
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
        (self.position, self.progress.end_offset, self.next_offset) = (Some(position), end, end);
        self.last_batch = inspection.batch;
        self.uncompared =
            self.last_batch.filter(|_| !mutants::active(Mutant::MirrorSkipsComparison));
        self.note_if_empty(now_ms);
        self.phase = Phase::Reporting;
        if self.tombstone_lifetime_ms.is_none() || position.log_start_offset < end {
            self.on_reported();
        }
        true
    }

    pub(super) fn on_reported(&mut self) {
        self.phase = Phase::Copying;
        self.apply_source_range();
    }

    pub(super) fn fetch_offset(&self) -> Option<i64> {
        (self.phase == Phase::Copying).then(|| match self.uncompared {
            Some(last) => last.next_offset - 1,
            None => self.next_offset.max(self.source_start),
        })
    }

    /// Notes the source's offsets, even from a response whose records come too late.
    pub(super) fn note_source_range(&mut self, range: SourceRange) {
        (self.source_start, self.progress.source_end) = (range.start, Some(range.end));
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
        self.progress.seen_ms = Some(at_ms);
        if source_end <= self.progress.end_offset {
            self.progress.complete_ms = self.progress.complete_ms.max(Some(at_ms));
            (self.progress.problem, self.mark) = (None, None);
        } else {
            self.mark.get_or_insert((source_end, at_ms));
        }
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
                Err(error) => Err((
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
                Err((reason, found)) => {
                    // The batches before it are copied first. The next fetch returns it again.
                    if was_idle && accepted.is_empty() {
                        self.phase = Phase::Stopping(reason, found);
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

    /// Returns whether the batch is new. It is not if it is the log's last batch.
    fn check_batch(
        &mut self,
        header: &BatchHeader,
        batch: &[u8],
        is_first: bool,
        now_ms: i64,
    ) -> Result<bool, (StopReason, String)> {
        let (offset, expected) = (header.base_offset, self.next_offset.max(self.source_start));
        let unreadable = |why: &dyn ToString| {
            (StopReason::Unreadable, format!("offset {offset}: {}", why.to_string()))
        };
        header.check_crc(batch).and_then(|()| header.codec()).map_err(|it| unreadable(&it))?;
        if let Some(last) = self.uncompared.filter(|it| offset < it.next_offset) {
            if !last.matches(&BatchIdentity::of(header)) {
                return Err((
                    StopReason::Diverged,
                    format!("it has another batch at offset {offset}"),
                ));
            }
            self.uncompared = None;
            return Ok(false);
        }
        if offset < self.next_offset && is_first && header.next_offset() > self.next_offset {
            return Err((
                StopReason::Diverged,
                format!("its batch at offset {offset} overlaps the copy"),
            ));
        }
        if offset < self.next_offset {
            return Err(unreadable(&"the batch is out of order"));
        }
        let is_compacted = offset > expected || !header.has_all_records();
        if is_compacted && !self.is_empty() && self.may_have_missed_tombstone(now_ms) {
            let found = format!(
                "it was compacted at offset {expected}, longer than delete.retention.ms after the copy was last complete"
            );
            return Err((StopReason::Stale, found));
        }
        // Compaction has removed the log's last batch from the source.
        self.uncompared = None;
        Ok(true)
    }

    fn may_have_missed_tombstone(&self, now_ms: i64) -> bool {
        let is_too_old = |lifetime_ms| {
            self.progress
                .complete_ms
                .max(self.progress.empty_ms)
                .is_none_or(|it| now_ms.saturating_sub(it) > lifetime_ms)
        };
        self.tombstone_lifetime_ms.is_some_and(is_too_old)
            && !mutants::active(Mutant::MirrorIgnoresStaleness)
    }

    /// Whether there are batches to append, or records that the source has deleted.
    pub(super) fn has_append(&self) -> bool {
        let Some(position) = self.position.filter(|_| self.appending_to.is_none()) else {
            return false;
        };
        // The log restarts with the source's first batch, which may begin below its log start offset.
        let can_follow = self.source_start <= position.log_end_offset
            || self.progress.source_end == Some(self.source_start);
        !self.queue.is_empty()
            || self.is_verified() && self.source_start > position.log_start_offset && can_follow
    }

    pub(super) fn take_append(&mut self) -> Option<Append> {
        let position = self.position.filter(|_| self.has_append())?;
        self.appending_to = Some(self.next_offset);
        let (end, source_start_offset) =
            (position.log_end_offset, if self.is_verified() { self.source_start } else { 0 });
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
        (self.position, self.progress.end_offset) = (Some(position), position.log_end_offset);
        self.restarts_at = None;
        if self.is_verified() {
            self.progress.problem = None;
        }
        if let Some((_, at_ms)) =
            self.mark.take_if(|(offset, _)| *offset <= position.log_end_offset)
        {
            self.progress.complete_ms = self.progress.complete_ms.max(Some(at_ms));
        }
        true
    }
}

#[cfg(test)]
mod tests;
