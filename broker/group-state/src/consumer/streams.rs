//! Runs a [`StreamsGroup`] as a modern group: writes its changes, keeps its timers, and decides when
//! and where its assignor runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator_state::ClusterMetadataView;
use tracing::info;

use super::ModernGroup;
use crate::Name;
use crate::assignment::ReconciliationState;
use crate::config::{INITIAL_DELAY, STANDBY_REPLICAS};
use crate::context::Context;
use crate::job::{JobId, JobInput};
use crate::reply::{GroupError, StreamsError};
use crate::request::JOIN_EPOCH;
use crate::stream_task::Tasks;
use crate::streams::{StreamsContext, StreamsGroup};
use crate::streams_messages::{Status, StreamsHeartbeat, StreamsHeartbeatReply};

/// The longest heartbeat interval while a member waits for topics, an assignment or its tasks.
const AWAITING_INTERVAL_MS: i32 = 500;

impl ModernGroup {
    /// Handles a heartbeat. A rejected request changes nothing.
    pub(crate) fn streams_heartbeat(
        &mut self,
        context: &mut Context,
        cluster: &dyn ClusterMetadataView,
        request: &StreamsHeartbeat,
    ) -> Result<StreamsHeartbeatReply, StreamsError> {
        let (id, members) = (&request.member_id, self.member_count());
        let before = self.streams_group()?.state().current_assignment(id);
        let mut reply = self.step_streams_group(context, cluster, request)?;
        self.journal_streams_changes(context);
        if self.member_count() > members {
            info!(group = &*self.id, member = &**id, "a member joined");
        } else if self.member_count() < members {
            self.note_removal(context, id, "it left the group");
        }
        let after = self.streams_group()?.state().current_assignment(id);
        if !Arc::ptr_eq(&before, &after) && before.assigned != after.assigned {
            // Each revocation gets the whole rebalance timeout.
            context.timers.cancel(&self.rebalance_timer(id));
        }
        self.update_revocation_timer(context, id);
        if request.member_epoch >= JOIN_EPOCH {
            self.renew_session(context, cluster, id);
            let is_transient = |it: &Status| {
                matches!(it, Status::AssignmentDelayed | Status::MissingInternalTopics(_))
            };
            let is_awaiting = after.progress == ReconciliationState::Unreleased
                || reply.statuses.iter().any(is_transient);
            let longest_ms = if is_awaiting { AWAITING_INTERVAL_MS } else { i32::MAX };
            reply.heartbeat_interval_ms =
                self.configured_heartbeat_interval_ms(&context.config, cluster).min(longest_ms);
        }
        Ok(reply)
    }

    fn step_streams_group(
        &mut self,
        context: &mut Context,
        cluster: &dyn ClusterMetadataView,
        request: &StreamsHeartbeat,
    ) -> Result<StreamsHeartbeatReply, StreamsError> {
        let (config, own) = (&context.config, |key| cluster.group_config(&self.id, key));
        let standbys =
            config.streams_standby_replicas.clamped_override_or_default(own(STANDBY_REPLICAS));
        let streams_context = StreamsContext {
            cluster,
            metadata_version: context.metadata_version,
            wall_ms: context.wall_ms,
            standby_replicas: standbys as usize,
            max_size: config.streams.max_size,
        };
        let delay_ms =
            config.streams_initial_delay_ms.clamped_override_or_default(own(INITIAL_DELAY));
        let since_ms =
            if self.is_empty() { Some(context.monotonic_ms) } else { self.gathering_since_ms };
        self.gathering_since_ms = since_ms.filter(|it| context.monotonic_ms - it < delay_ms.into());
        let is_due =
            self.gathering_since_ms.is_none() && self.may_compute_assignment(context, cluster);
        let Self { id, streams, assigning, assigned_ms, .. } = self;
        let group = streams.as_mut().ok_or(GroupError::NotAStreamsGroup)?;
        group.heartbeat(request, &streams_context, |epoch, spec| {
            if !is_due {
                None
            } else if spec.work_estimate() <= context.config.streams.inline_assignment_max {
                *assigned_ms = Some(context.monotonic_ms);
                Some(spec.assign())
            } else {
                *assigning = Some(context.start_job(id, JobInput::AssignTasks { epoch, spec }));
                None
            }
        })
    }

    pub(super) fn tasks_assigned(
        &mut self,
        context: &mut Context,
        job: JobId,
        epoch: i32,
        targets: BTreeMap<Name, Tasks>,
    ) {
        let is_wanted = self.assigning.take_if(|it| *it == job).is_some() && !self.is_empty();
        if let Some(group) = self.streams.as_mut().filter(|_| is_wanted) {
            self.assigned_ms = Some(context.monotonic_ms);
            group.set_target(epoch, targets, context.wall_ms);
            self.journal_streams_changes(context);
        }
    }

    pub(super) fn remove_streams_member(&mut self, context: &mut Context, id: &Name, reason: &str) {
        if let Some(group) = self.streams.as_mut().filter(|it| it.state().members.contains_key(id))
        {
            group.remove_member(id);
            self.journal_streams_changes(context);
            self.note_removal(context, id, reason);
        }
    }

    fn note_removal(&mut self, context: &Context, id: &Name, reason: &str) {
        info!(group = &*self.id, member = &**id, reason, "removing a member");
        self.member_removed_ms = Some(context.wall_ms);
    }

    pub(crate) fn streams_group(&self) -> Result<&StreamsGroup, GroupError> {
        self.streams.as_deref().ok_or(GroupError::NotAStreamsGroup)
    }
}
