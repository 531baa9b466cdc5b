//! The changes of a modern group that are not replicated yet, and the responses that wait for
//! them.
//!
//! A group has at most one write in flight. Otherwise a write could succeed after an earlier one
//! that it depends on has failed. The operations that arrive meanwhile share the next batch, and no
//! operation spans two batches.

use std::collections::VecDeque;
use std::mem::take;

use super::{ModernGroup, ModernGroupChange, RollbackState};
use crate::context::{Context, DeferredTransition, InFlightWrite};
use crate::reply::{GroupError, Reply};
use crate::streams::{StagedChange, StreamsChange};
use crate::{Record, ReplyToken};

/// An upper bound of the bytes that a record takes in a batch besides its key and value.
const RECORD_OVERHEAD: usize = 24;

#[derive(Debug, Default)]
pub(super) struct UnreplicatedChanges {
    /// The group changes made by the request or timeout that is being handled.
    open: ChangeBatch,
    /// The batches of group changes that are not replicated yet. Only the first is being written.
    batches: VecDeque<ChangeBatch>,
    /// Whether the write in flight has exceeded `offsets.commit.timeout.ms`. The write may still
    /// succeed.
    is_overdue: bool,
}

#[derive(Debug, Default)]
struct ChangeBatch {
    records: Vec<Record>,
    bytes: usize,
    undo: Vec<Undo>,
    replies: Vec<(ReplyToken, Reply)>,
}

#[derive(Debug)]
enum Undo {
    Partitions(ModernGroupChange),
    Tasks(StreamsChange),
}

pub(super) fn record_size(record: &Record) -> usize {
    RECORD_OVERHEAD + record.key.len() + record.value.as_ref().map_or(0, |value| value.len())
}

impl ModernGroup {
    /// Applies a change to the group, and adds its record to the current operation's batch.
    pub(super) fn apply_change(&mut self, change: ModernGroupChange) {
        self.stage_record(self.encode(&change));
        self.journal.open.undo.push(Undo::Partitions(self.state.apply_returning_undo(change)));
    }

    /// Adds what a streams group has changed to the current operation's batch, and cancels the
    /// timers of the members that are gone.
    pub(super) fn journal_streams_changes(&mut self, context: &mut Context) {
        let staged = self.streams.as_mut().map(|it| it.take_staged());
        for StagedChange { change, undo } in staged.unwrap_or_default() {
            if let StreamsChange::Member(id, None) = &change {
                self.cancel_member_timers(context, id);
            }
            self.stage_record(change.encode(&self.id));
            self.journal.open.undo.push(Undo::Tasks(undo));
        }
    }

    /// Adds a `__consumer_offsets` record to the current operation's batch, without applying it to
    /// the group's state.
    pub(super) fn stage_record(&mut self, record: Record) {
        self.journal.open.bytes += record_size(&record);
        self.journal.open.records.push(record);
    }

    pub(super) fn has_staged_records(&self) -> bool {
        !self.journal.open.records.is_empty()
    }

    pub(crate) fn is_replicated(&self) -> bool {
        self.journal.batches.is_empty()
    }

    pub(crate) fn is_write_overdue(&self) -> bool {
        self.journal.is_overdue
    }

    /// Ends the operation in progress, and queues its changes for writing.
    pub(crate) fn queue_staged_batch(&mut self, context: &mut Context) {
        if !self.has_staged_records() {
            return;
        }
        let open = take(&mut self.journal.open);
        let batches = &mut self.journal.batches;
        match batches.iter_mut().skip(1).next_back() {
            Some(last) if last.bytes + open.bytes <= context.config.write_bytes_max => {
                last.records.extend(open.records);
                last.undo.extend(open.undo);
                last.bytes += open.bytes;
            }
            _ => batches.push_back(open),
        }
        if batches.len() == 1 {
            self.write_oldest_batch(context);
        }
    }

    /// Sends a response once all changes so far are replicated.
    pub(crate) fn reply_once_replicated(
        &mut self,
        context: &mut Context,
        token: ReplyToken,
        reply: Reply,
    ) {
        match self.journal.batches.back_mut() {
            Some(batch) => batch.replies.push((token, reply)),
            None => context.reply(token, reply),
        }
    }

    fn write_oldest_batch(&mut self, context: &mut Context) {
        if let Some(batch) = self.journal.batches.front_mut() {
            let outcome = Some(DeferredTransition::ModernGroup(self.id.clone()));
            context.write(
                take(&mut batch.records),
                InFlightWrite { outcome, ..InFlightWrite::default() },
            );
        }
    }

    pub(crate) fn write_succeeded(&mut self, context: &mut Context) {
        self.origin = RollbackState::Stored;
        self.journal.is_overdue = false;
        for (token, reply) in self.journal.batches.pop_front().unwrap_or_default().replies {
            context.reply(token, reply);
        }
        self.write_oldest_batch(context);
    }

    pub(crate) fn write_timed_out(&mut self, context: &mut Context) {
        self.journal.is_overdue = true;
        self.reject_waiting(context, GroupError::CoordinatorNotAvailable);
    }

    /// Rolls the group back to its replicated state.
    pub(crate) fn roll_back_failed_write(&mut self, context: &mut Context, error: GroupError) {
        self.reject_waiting(context, error);
        for undo in take(&mut self.journal).batches.into_iter().flat_map(|it| it.undo).rev() {
            if let Undo::Partitions(ModernGroupChange::Member(member_id, None))
            | Undo::Tasks(StreamsChange::Member(member_id, None)) = &undo
            {
                self.cancel_member_timers(context, member_id);
                self.deleted_topic_epochs.remove(member_id);
            }
            match undo {
                Undo::Partitions(undo) => drop(self.state.apply_returning_undo(undo)),
                Undo::Tasks(undo) => drop(self.streams.as_mut().map(|it| it.apply(undo))),
            }
        }
        self.downgrade = None;
        self.checked_version = None;
        self.assigning = None;
        self.refreshes.clear();
    }

    pub(crate) fn reject_waiting(&mut self, context: &mut Context, error: GroupError) {
        for (token, reply) in self.journal.batches.iter_mut().flat_map(|it| take(&mut it.replies)) {
            context.reply(token, reply.into_error_reply(error));
        }
        for (token, request) in self.downgrade.iter_mut().flat_map(|it| take(&mut it.parked)) {
            context.reply(token, request.error_reply(error));
        }
        self.state_calls.reject_waiting(context, error);
    }
}
