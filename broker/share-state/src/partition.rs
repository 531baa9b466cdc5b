//! One group's progress in one partition, as a broker keeps it while it leads.
//!
//! ```text
//!  Available --acquire--> Acquired --Accept--> Acknowledged
//!      ^                   |  |  '---Gap-----> Archived <--dead letter--.
//!      '--Release, expiry--'  '--Reject, or the last release--> Archiving
//! ```
//!
//! Changes are never rolled back. Each change to the [stored state](SharePartition::stored) raises
//! the [version](SharePartition::version), and the broker confirms it once that version is written.
//!
//! The limit on locks counts from the written start offset, so a failover repeats at most that many
//! records. The leader archives markers, aborted batches and compacted offsets itself, so they
//! never hold back the start offset. librdkafka would not acknowledge an offset that has no record.

mod claim;

use std::ops::Range;

use mutants::Mutant;

pub use self::claim::Claim;
use crate::acknowledgement::{AcknowledgeError, AcknowledgeType, Acknowledgements};
use crate::ranges::RangeMap;
use crate::settings::DeliveryConfig;
use crate::stored::{Delivery, RecordState, StoredState};

/// Identifies the share session that owns a lock.
pub type SessionId = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Available,
    Acquired {
        owner: SessionId,
        deadline_ms: i64,
    },
    Acknowledged,
    /// The record's dead letter is due once `version` is written.
    Archiving {
        cause: DeadLetterCause,
        version: u64,
    },
    Archived,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Slot {
    status: Status,
    delivery_count: i16,
}

const NEVER_DELIVERED: Slot = Slot { status: Status::Available, delivery_count: 0 };

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeadLetterCause {
    Rejected,
    DeliveryLimit,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetters {
    pub offsets: Range<i64>,
    pub delivery_count: i16,
    pub cause: DeadLetterCause,
}

/// The batches that a read of the log has returned. No offset from `from` to their end is missing,
/// except those that compaction has removed.
#[derive(Clone, Debug)]
pub struct LogRead {
    pub from: i64,
    pub batches: Vec<LogBatch>,
}

#[derive(Clone, Debug)]
pub struct LogBatch {
    pub offsets: Range<i64>,
    /// The offsets that have a record to deliver. Compaction may have removed some. There are none
    /// in a transaction marker, or in a batch that the isolation level hides.
    pub deliverable: Vec<Range<i64>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcquiredRange {
    pub offsets: Range<i64>,
    pub delivery_count: i16,
}

/// Counts of offsets that were archived without an accept or a dead letter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DroppedRecords {
    pub rejected: i64,
    pub at_delivery_limit: i64,
    /// Retention or DeleteRecords has removed them.
    pub deleted: i64,
}

#[derive(Debug)]
pub struct SharePartition {
    /// The first offset that is not finished.
    start_offset: i64,
    /// The limit on record locks counts from here, so a failover repeats at most that many records.
    written_start_offset: i64,
    dropped: DroppedRecords,
    slots: RangeMap<Slot>,
    version: u64,
    /// No lock expires before this time.
    next_expiry_ms: i64,
}

impl SharePartition {
    /// Resumes from a state with a known start offset. Its version is 0.
    pub fn load(stored: &StoredState, config: &DeliveryConfig) -> Self {
        let slot = |Delivery { count, state }| {
            let status = match state {
                RecordState::Available => Status::Available,
                RecordState::Acknowledged => Status::Acknowledged,
                RecordState::Archived => Status::Archived,
                RecordState::Archiving if count >= config.delivery_limit => {
                    Status::Archiving { cause: DeadLetterCause::DeliveryLimit, version: 0 }
                }
                RecordState::Archiving => {
                    Status::Archiving { cause: DeadLetterCause::Rejected, version: 0 }
                }
            };
            Some(Slot { status, delivery_count: count })
        };
        let (start_offset, slots) = (stored.start_offset, stored.ranges.filter_map(slot));
        let mut partition = Self {
            start_offset,
            written_start_offset: start_offset,
            dropped: DroppedRecords::default(),
            slots,
            version: 0,
            next_expiry_ms: i64::MAX,
        };
        if mutants::active(Mutant::GapCountsAsDone) {
            let known = start_offset..partition.slots.end().unwrap_or(start_offset);
            let done = Slot { status: Status::Archived, delivery_count: 0 };
            partition.slots.overlay(&[(known, done)].into_iter().collect(), Option::unwrap_or);
        }
        partition.advance_start_offset();
        partition.written_start_offset = partition.start_offset;
        partition
    }

    pub fn start_offset(&self) -> i64 {
        self.start_offset
    }

    pub fn version(&self) -> u64 {
        self.version
    }

    /// Raises the version without a change, so that the state is written.
    pub fn require_write(&mut self) -> u64 {
        self.version += 1;
        self.version
    }

    /// Notes that a state with this start offset is written.
    pub fn on_written(&mut self, start_offset: i64) {
        self.written_start_offset = start_offset;
    }

    /// The records that were dropped since the last call.
    pub fn take_dropped(&mut self) -> DroppedRecords {
        std::mem::take(&mut self.dropped)
    }

    /// The state to write. It has no locks: after a failover, their deliveries are not counted.
    pub fn stored(&self) -> StoredState {
        let ranges = self.slots.filter_map(|Slot { status, delivery_count }| {
            let (state, count) = match status {
                Status::Available => (RecordState::Available, delivery_count),
                Status::Acquired { .. } => (RecordState::Available, delivery_count - 1),
                Status::Acknowledged => (RecordState::Acknowledged, delivery_count),
                Status::Archiving { .. } => (RecordState::Archiving, delivery_count),
                Status::Archived => (RecordState::Archived, delivery_count),
            };
            (count > 0 || state != RecordState::Available).then_some(Delivery { count, state })
        });
        StoredState { start_offset: self.start_offset, ranges }
    }

    /// The first offset from `from` on that may be delivered, if the log has it. `None` while the
    /// limit on record locks is reached.
    pub fn next_available(&self, from: i64, config: &DeliveryConfig) -> Option<i64> {
        let mut pieces = self.slots.pieces(self.within_limit(from..i64::MAX, config));
        let is_available =
            |slot: Option<Slot>| slot.is_none_or(|it| it.status == Status::Available);
        pieces.find(|(_, slot)| is_available(*slot)).map(|(offsets, _)| offsets.start)
    }

    /// Locks the available records of `read`, as far as `claim` allows.
    pub fn acquire(
        &mut self,
        read: &LogRead,
        claim: &mut Claim,
        config: &DeliveryConfig,
    ) -> Vec<AcquiredRange> {
        self.archive_undeliverable(read, config);
        let acquired = Status::Acquired { owner: claim.owner, deadline_ms: claim.deadline_ms };
        let (mut changes, mut has_exhausted) = (RangeMap::default(), false);
        for batch in &read.batches {
            if claim.is_complete() {
                break;
            }
            let runs = batch.deliverable.iter().map(|it| it.start.max(read.from)..it.end);
            let runs = runs.map(|it| self.within_limit(it, config));
            for (piece, slot) in runs.flat_map(|it| self.slots.pieces(it)) {
                let Slot { status: Status::Available, delivery_count } =
                    slot.unwrap_or(NEVER_DELIVERED)
                else {
                    continue;
                };
                if delivery_count >= config.delivery_limit {
                    // The limit was lowered since the last delivery.
                    changes.push(piece, self.released(delivery_count, config));
                    has_exhausted = true;
                    continue;
                }
                let available_from = |count| {
                    self.slots
                        .count(|it| it.status == Status::Available && it.delivery_count >= count)
                };
                let length = piece.end - piece.start;
                let end = piece.start + claim.take(length, delivery_count, config, available_from);
                let delivery_count = delivery_count + 1;
                changes.push(piece.start..end, Slot { status: acquired, delivery_count });
            }
        }
        self.slots.overlay(&changes, |_, slot| slot);
        self.next_expiry_ms = self.next_expiry_ms.min(claim.deadline_ms);
        if has_exhausted {
            self.finish_releasing(config);
        }
        let locked = changes.iter().filter(|(_, slot)| slot.status == acquired);
        locked
            .map(|(offsets, it)| AcquiredRange { offsets, delivery_count: it.delivery_count })
            .collect()
    }

    /// Applies all acknowledgements or none. As in Kafka, those below the start offset are ignored.
    pub fn acknowledge(
        &mut self,
        owner: SessionId,
        Acknowledgements(mut changes): Acknowledgements,
        now_ms: i64,
        config: &DeliveryConfig,
    ) -> Result<(), AcknowledgeError> {
        if !config.allows_renewal && changes.count(|it| it == AcknowledgeType::Renew) > 0 {
            return Err(AcknowledgeError::RenewalDisabled);
        }
        changes.restrict(self.start_offset..i64::MAX);
        for (offsets, _) in changes.iter() {
            if self.slots.end().is_some_and(|end| offsets.end > end) {
                return Err(AcknowledgeError::NotDelivered(offsets.end - 1));
            }
            let mut pieces = self.slots.pieces(offsets);
            if let Some((piece, _)) = pieces.find(|it| it.1.and_then(Slot::owner) != Some(owner)) {
                return Err(AcknowledgeError::NotAcquired(piece.start));
            }
        }
        let deadline_ms = now_ms + i64::from(config.lock_duration_ms);
        let mut slots = std::mem::take(&mut self.slots);
        slots.overlay(&changes, |old, kind| {
            let delivery_count = old.map_or(0, |it| it.delivery_count);
            let status = match kind {
                AcknowledgeType::Gap => Status::Archived,
                AcknowledgeType::Accept => Status::Acknowledged,
                AcknowledgeType::Release => return self.released(delivery_count, config),
                AcknowledgeType::Reject => self.given_up(DeadLetterCause::Rejected),
                AcknowledgeType::Renew => Status::Acquired { owner, deadline_ms },
            };
            Slot { status, delivery_count }
        });
        self.slots = slots;
        self.next_expiry_ms = self.next_expiry_ms.min(deadline_ms);
        if changes.count(|it| it != AcknowledgeType::Renew) > 0 {
            self.finish_releasing(config);
        }
        Ok(())
    }

    pub fn has_locks_of(&self, owner: SessionId) -> bool {
        self.slots.iter().any(|(_, slot)| slot.owner() == Some(owner))
    }

    pub fn prolong_locks_of(&mut self, session: SessionId, time_ms: i64) {
        self.slots = self.slots.filter_map(|mut slot| {
            if let Status::Acquired { owner, deadline_ms } = &mut slot.status
                && *owner == session
            {
                *deadline_ms = deadline_ms.saturating_add(time_ms);
            }
            Some(slot)
        });
    }

    /// Releases the records of a share session that has ended.
    pub fn release_locks_of(&mut self, session: SessionId, config: &DeliveryConfig) {
        self.release_locks(|owner, _| owner == session, config);
    }

    /// The time at which to call [`Self::expire_locks`] next.
    pub fn next_expiry_ms(&self) -> i64 {
        self.next_expiry_ms
    }

    /// Releases the records whose locks have expired, and returns their number.
    pub fn expire_locks(&mut self, now_ms: i64, config: &DeliveryConfig) -> i64 {
        let expired = self.release_locks(|_, deadline_ms| deadline_ms <= now_ms, config);
        let deadlines = self.slots.iter().filter_map(|(_, slot)| match slot.status {
            Status::Acquired { deadline_ms, .. } => Some(deadline_ms),
            _ => None,
        });
        self.next_expiry_ms = deadlines.min().unwrap_or(i64::MAX);
        expired
    }

    /// Archives the records that retention or DeleteRecords has removed. Locks and due dead
    /// letters remain.
    pub fn follow_log_start(&mut self, log_start_offset: i64) {
        let deleted = std::iter::once(self.start_offset..log_start_offset);
        self.dropped.deleted += self.archive(deleted, |it| it == Status::Available);
    }

    /// The dead letters that may be produced, given the last version that was written.
    pub fn due_dead_letters(&self, written_version: u64) -> Vec<DeadLetters> {
        let due = self.slots.iter().filter_map(|(offsets, slot)| match slot.status {
            Status::Archiving { cause, version } if version <= written_version => {
                Some(DeadLetters { offsets, delivery_count: slot.delivery_count, cause })
            }
            _ => None,
        });
        due.collect()
    }

    /// Archives the records below `end_offset` among `letters`, which have been produced.
    pub fn complete_dead_letters(&mut self, letters: &[DeadLetters], end_offset: i64) {
        let produced = letters.iter().map(|it| it.offsets.start..it.offsets.end.min(end_offset));
        self.archive(produced, |_| true);
    }

    /// Whether any dead letter is pending.
    pub fn has_given_up_records(&self) -> bool {
        self.slots.iter().any(|(_, it)| matches!(it.status, Status::Archiving { .. }))
    }

    /// Archives the records whose dead letters are pending, without those letters.
    pub fn drop_dead_letters(&mut self) {
        for DeadLetters { offsets, cause, .. } in self.due_dead_letters(u64::MAX) {
            *match cause {
                DeadLetterCause::Rejected => &mut self.dropped.rejected,
                DeadLetterCause::DeliveryLimit => &mut self.dropped.at_delivery_limit,
            } += offsets.end - offsets.start;
        }
        let known = self.start_offset..self.slots.end().unwrap_or(self.start_offset);
        self.archive([known], |it| matches!(it, Status::Archiving { .. }));
    }

    /// The part of `offsets` that the limit on record locks allows to deliver.
    fn within_limit(&self, offsets: Range<i64>, config: &DeliveryConfig) -> Range<i64> {
        let end = self.written_start_offset.saturating_add(config.locks_max);
        offsets.start.max(self.start_offset)..offsets.end.min(end)
    }

    /// Archives the offsets without a deliverable record, which would hold back the start offset.
    fn archive_undeliverable(&mut self, read: &LogRead, config: &DeliveryConfig) {
        let (mut skipped, mut at) = (RangeMap::default(), read.from);
        for offsets in read.batches.iter().flat_map(|it| &it.deliverable) {
            skipped.push(at..offsets.start, ());
            at = at.max(offsets.end);
        }
        skipped.push(at..read.batches.last().map_or(at, |it| it.offsets.end), ());
        // Ignore ranges that start beyond the limit, so that the state stays bounded.
        let end = self.within_limit(0..i64::MAX, config).end;
        let skipped = skipped.iter().map(|(it, ())| it).take_while(|it| it.start < end);
        self.archive(skipped, |it| it == Status::Available);
    }

    /// Archives those of the sorted `offsets` that are not finished, and whose status `applies`.
    /// Returns their number.
    fn archive(
        &mut self,
        offsets: impl IntoIterator<Item = Range<i64>>,
        applies: impl Fn(Status) -> bool,
    ) -> i64 {
        let clip = |it: Range<i64>| it.start.max(self.start_offset)..it.end;
        let pieces = offsets.into_iter().flat_map(|it| self.slots.pieces(clip(it)));
        let changes = RangeMap::from_iter(pieces.filter_map(|(piece, slot)| {
            let slot = slot.unwrap_or(NEVER_DELIVERED);
            (!slot.is_finished() && applies(slot.status))
                .then_some((piece, Slot { status: Status::Archived, ..slot }))
        }));
        if !changes.is_empty() {
            self.slots.overlay(&changes, |_, slot| slot);
            self.finish_change();
        }
        changes.count(|_| true)
    }

    fn release_locks(
        &mut self,
        applies: impl Fn(SessionId, i64) -> bool,
        config: &DeliveryConfig,
    ) -> i64 {
        let changes = self.slots.filter_map(|slot| match slot.status {
            Status::Acquired { owner, deadline_ms } if applies(owner, deadline_ms) => {
                Some(self.released(slot.delivery_count, config))
            }
            _ => None,
        });
        if !changes.is_empty() {
            self.slots.overlay(&changes, |_, slot| slot);
            self.finish_releasing(config);
        }
        changes.count(|_| true)
    }

    fn released(&self, delivery_count: i16, config: &DeliveryConfig) -> Slot {
        let status = match delivery_count < config.delivery_limit {
            true => Status::Available,
            false => self.given_up(DeadLetterCause::DeliveryLimit),
        };
        Slot { status, delivery_count }
    }

    /// The status of a record that the change in progress gives up.
    fn given_up(&self, cause: DeadLetterCause) -> Status {
        Status::Archiving { cause, version: self.version + 1 }
    }

    /// Ends a change that may have given records up.
    fn finish_releasing(&mut self, config: &DeliveryConfig) {
        self.finish_change();
        if !config.has_dead_letters && self.has_given_up_records() {
            self.drop_dead_letters();
        }
    }

    fn finish_change(&mut self) {
        self.version += 1;
        self.advance_start_offset();
    }

    fn advance_start_offset(&mut self) {
        let pieces = self.slots.pieces(self.start_offset..i64::MAX);
        let finished = pieces.take_while(|(_, slot)| slot.is_some_and(Slot::is_finished));
        if let Some((last, _)) = finished.last() {
            self.start_offset = last.end;
            self.slots.restrict(last.end..i64::MAX);
        }
    }
}

impl Slot {
    fn owner(self) -> Option<SessionId> {
        match self.status {
            Status::Acquired { owner, .. } => Some(owner),
            _ => None,
        }
    }

    fn is_finished(self) -> bool {
        matches!(self.status, Status::Acknowledged | Status::Archived)
    }
}
