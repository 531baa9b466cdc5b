//! A share group's calls to the share coordinator.
//!
//! The group first stores what it intends, and calls once that is replicated. So a new group
//! coordinator finishes what its predecessor began, and with an epoch that is at least as high.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator_state::ClusterMetadataView;
use kafka::PartitionId;
use mutants::Mutant;

use super::partitions::StatePartitions;
use crate::ReplyToken;
use crate::consumer::{ModernGroup, ModernGroupChange};
use crate::context::Context;
use crate::job::{JobId, StateCall, StateCallResult, StateChange, Task};
use crate::reply::{GroupError, Reply};
use crate::timers::Timer;

/// The pause after a failed call.
const RETRY_BACKOFF_MS: i64 = 500;
/// The start offset that leaves the choice to `share.auto.offset.reset`.
const UNKNOWN_START: i64 = -1;

/// The progress of a share group's calls. It is not stored.
#[derive(Debug, Default)]
pub(crate) struct StateCalls {
    running: Option<JobId>,
    /// The start offsets of the reset in progress.
    pub(super) resets: BTreeMap<PartitionId, i64>,
    /// The state epoch of the last reset that may have been sent.
    reset_epoch: Option<i32>,
    /// The reset or deletion that waits until no call is unfinished.
    pub(super) waiting: Option<(ReplyToken, Reply)>,
}

impl StateCalls {
    pub(crate) fn is_idle(&self) -> bool {
        self.running.is_none() && self.waiting.is_none()
    }

    /// Fails the reset or deletion in progress.
    pub(crate) fn reject_waiting(&mut self, context: &mut Context, error: GroupError) {
        self.resets.clear();
        if let Some((token, reply)) = self.waiting.take() {
            context.reply(token, reply.into_error_reply(error));
        }
    }

    fn changes(
        &self,
        partitions: &StatePartitions,
        cluster: &dyn ClusterMetadataView,
    ) -> Vec<(PartitionId, StateChange)> {
        let mut changes = Vec::new();
        for (id, state) in &partitions.0 {
            let Some(topic) = cluster.topic_by_id(*id) else { continue };
            if state.is_deleting {
                changes.extend((0..topic.partitions).map(|it| ((*id, it), StateChange::Delete)));
            }
            // The group must not skip the first records of a partition that is added to its topic.
            let start_offset = if state.initialized.is_empty() { UNKNOWN_START } else { 0 };
            let existing = state.initializing.range(0..topic.partitions);
            changes.extend(existing.map(|index| (*id, *index)).map(
                |it| match self.resets.get(&it) {
                    Some(offset) => (it, StateChange::Reset(*offset)),
                    None => (it, StateChange::Create(start_offset)),
                },
            ));
        }
        changes
    }
}

impl ModernGroup {
    /// Changes the stored list of partitions. Bumps the group epoch, because it is the state epoch
    /// of the next call, and because the assignable partitions may change.
    pub(super) fn update_state_partitions(
        &mut self,
        cluster: &dyn ClusterMetadataView,
        update: impl FnOnce(&mut StatePartitions),
    ) {
        let before = self.state.share_partitions();
        let mut after = StatePartitions::clone(&before);
        update(&mut after);
        if after != *before {
            self.apply_change(ModernGroupChange::StatePartitions(Some(Arc::new(after))));
            self.bump_epoch(cluster);
        }
    }

    /// Starts to initialize the subscribed partitions that have no state, and forgets deleted
    /// topics. The share coordinator removes their state by itself.
    pub(crate) fn follow_subscribed_topics(&mut self, cluster: &dyn ClusterMetadataView) {
        if !self.group_type.uses_share_coordinator() {
            return;
        }
        let topics = Vec::from_iter(self.state.topics.keys().filter_map(|it| cluster.topic(it)));
        self.update_state_partitions(cluster, |partitions| {
            partitions.0.retain(|id, state| {
                let exists = cluster.topic_by_id(*id).is_some();
                if !exists {
                    state.initializing.clear();
                }
                exists || !state.is_deleting && cluster.may_be_lost_in_recovery(*id)
            });
            topics.iter().for_each(|it| _ = partitions.add_missing(it));
        });
    }

    /// Starts the next call, or answers the waiting request if none is left.
    pub(crate) fn continue_state_calls(
        &mut self,
        context: &mut Context,
        cluster: &dyn ClusterMetadataView,
    ) {
        if !self.group_type.uses_share_coordinator()
            || self.state_calls.running.is_some()
            || !self.is_replicated()
            || context.timers.is_armed(&Timer::StateCall { group_id: self.id.clone() })
        {
            return;
        }
        let partitions = self.state.share_partitions();
        if self.state_calls.reset_epoch.is_some_and(|it| it >= self.state.epoch())
            && partitions.has_unfinished_calls()
        {
            // A reset that has failed must not take effect later, so the retry gets a higher epoch.
            self.bump_epoch(cluster);
            self.queue_staged_batch(context);
        } else if partitions.has_unfinished_calls() {
            if !self.state_calls.resets.is_empty() {
                self.state_calls.reset_epoch = Some(self.state.epoch());
            }
            let id = context.next_job_id();
            self.state_calls.running = Some(id);
            context.start_task(Task::ShareState(StateCall {
                id,
                group_id: self.id.clone(),
                state_epoch: self.state.epoch(),
                changes: self.state_calls.changes(&partitions, cluster),
            }));
        } else if let Some((token, reply)) = self.state_calls.waiting.take() {
            context.reply(token, reply);
        }
    }

    pub(crate) fn state_call_finished(
        &mut self,
        context: &mut Context,
        cluster: &dyn ClusterMetadataView,
        StateCallResult { call, failed_topics }: StateCallResult,
    ) {
        if self.state_calls.running.take_if(|id| *id == call.id).is_none() {
            return;
        }
        self.state_calls.resets.clear();
        self.update_state_partitions(cluster, |partitions| {
            for ((id, index), change) in call.changes {
                let Some(state) = partitions.0.get_mut(&id) else { continue };
                if failed_topics.contains(&id) {
                    continue;
                } else if change == StateChange::Delete {
                    partitions.0.remove(&id);
                } else if state.initializing.remove(&index) {
                    state.initialized.insert(index);
                }
            }
            // Give up the partitions that do not exist, so that the calls end.
            for (id, state) in &mut partitions.0 {
                let count = cluster.topic_by_id(*id).map_or(0, |it| it.partitions);
                state.initializing.retain(|index| (0..count).contains(index));
            }
        });
        self.follow_subscribed_topics(cluster);
        // The members have waited for these partitions, so the assignment interval does not apply.
        self.assigned_ms = None;
        if !failed_topics.is_empty() {
            self.state_calls.reject_waiting(context, GroupError::CoordinatorNotAvailable);
            self.retry_state_calls(context);
        }
    }

    /// Continues the unfinished calls after a pause.
    pub(crate) fn retry_state_calls(&self, context: &mut Context) {
        if self.state.share_partitions().has_unfinished_calls() {
            context.schedule(Timer::StateCall { group_id: self.id.clone() }, RETRY_BACKOFF_MS);
        }
    }

    /// Resumes the calls of a group that was loaded from the log.
    pub(crate) fn resume_state_calls(&mut self, cluster: &dyn ClusterMetadataView) {
        if mutants::active(Mutant::RepeatInitialization) {
            let known = self.state.share_partitions();
            for (id, state) in &known.0 {
                let all = state.initialized.iter().map(|index| ((*id, *index), UNKNOWN_START));
                self.state_calls.resets.extend(all);
            }
            self.update_state_partitions(cluster, |partitions| {
                partitions.0.values_mut().for_each(|it| it.initializing.extend(&it.initialized));
            });
        }
        self.follow_subscribed_topics(cluster);
        // The previous coordinator may have sent a reset with the current epoch.
        self.state_calls.reset_epoch = Some(self.state.epoch());
    }
}
