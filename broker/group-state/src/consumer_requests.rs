//! Routes requests and write results to modern groups, and replaces a group when it converts
//! to or from the classic protocol.

use coordinator_state::ClusterMetadataView;
use tracing::info;

use crate::config::GroupType;
use crate::consumer::{Downgrade, ModernGroup, RollbackState};
use crate::context::Context;
use crate::coordinator::Coordinator;
use crate::group::ClassicGroup;
use crate::reply::{GroupError, Reply};
use crate::request::{JOIN_EPOCH, Request};
use crate::{EventContext, Name, ReplyToken};

impl Coordinator {
    pub(crate) fn modern_group(
        &self,
        id: &Name,
        group_type: GroupType,
    ) -> Result<&ModernGroup, GroupError> {
        match self.modern_groups.get(id) {
            Some(group) if group.group_type == group_type => Ok(group),
            _ if self.has_group(id) => Err(GroupError::not_of_type(group_type)),
            _ => Err(GroupError::GroupIdNotFound),
        }
    }

    /// Rejects a request that the type of its group does not have. Classic and consumer groups
    /// convert to each other, and so do empty classic and streams groups.
    pub(crate) fn check_group_type(&self, request: &Request) -> Result<(), GroupError> {
        let (id, error) = match request {
            Request::StreamsHeartbeat(id, _) => {
                return self
                    .modern_groups
                    .get(id)
                    .map_or(Ok(()), |it| it.streams_group().map(drop));
            }
            Request::ConsumerHeartbeat(it) => match it.group_type {
                GroupType::Consumer | GroupType::Streams => {
                    (&it.group_id, GroupError::NotAConsumerGroup)
                }
                GroupType::Share => {
                    let found = self.modern_group(&it.group_id, GroupType::Share);
                    return if self.has_group(&it.group_id) { found.map(drop) } else { Ok(()) };
                }
            },
            Request::CommitOffsets(it) if it.knows_member_epochs() => {
                (&it.group_id, GroupError::NotAConsumerGroup)
            }
            Request::CommitOffsets(it) => (&it.group_id, GroupError::IllegalGeneration),
            Request::DeleteOffsets(it) => (&it.group_id, GroupError::NotAConsumerGroup),
            Request::Join(it) => (&it.group_id, GroupError::InconsistentGroupProtocol),
            other => match other.group_and_member_id() {
                Some((id, _)) => (id, GroupError::UnknownMemberId),
                None => return Ok(()),
            },
        };
        let Some(group) = self.modern_groups.get(id) else { return Ok(()) };
        match (group.group_type, request) {
            (GroupType::Consumer, _)
            | (GroupType::Streams, Request::CommitOffsets(_) | Request::DeleteOffsets(_)) => Ok(()),
            (GroupType::Streams, Request::Join(_)) if group.is_empty() => Ok(()),
            (GroupType::Share | GroupType::Streams, _) => Err(error),
        }
    }

    /// Serves a join, sync, heartbeat or leave request for an existing modern group. Returns any
    /// other request to the caller, unhandled.
    pub(crate) fn serve_if_modern_group(
        &mut self,
        token: ReplyToken,
        request: Request,
        cluster: &dyn ClusterMetadataView,
    ) -> Option<Request> {
        let context = &mut self.context;
        let Some((group_id, member_id)) = request.group_and_member_id() else {
            return Some(request);
        };
        let Some(group) = self.modern_groups.get_mut(group_id) else { return Some(request) };
        if group.is_write_overdue() {
            // The group's pending write to `__consumer_offsets` has timed out. Reject the request
            // but renew the member's session, so that slow replication does not expire members.
            member_id.into_iter().for_each(|id| group.renew_session(context, cluster, id));
            context.reply(token, request.error_reply(GroupError::CoordinatorNotAvailable));
            return None;
        }
        if let Request::Join(join) = &request
            && group.is_empty()
            && group.downgrade.is_none()
        {
            if let Err(error) = join.validate_for_empty_group() {
                context.reply(token, request.error_reply(error));
                return None;
            }
            group.downgrade_empty(context);
        }
        if let Some(downgrade) = &mut group.downgrade {
            downgrade.parked.push((token, request));
            return None;
        }
        let reply = match &request {
            Request::ConsumerHeartbeat(it) => {
                Reply::ConsumerHeartbeat(group.heartbeat(context, cluster, it))
            }
            Request::StreamsHeartbeat(_, it) => {
                Reply::StreamsHeartbeat(group.streams_heartbeat(context, cluster, it))
            }
            Request::Join(it) => Reply::Join(group.classic_join(context, cluster, it)),
            Request::Sync(it) => Reply::Sync(group.classic_sync(context, cluster, it)),
            Request::Heartbeat(it) => {
                Reply::Heartbeat(group.classic_heartbeat(context, cluster, it))
            }
            Request::Leave(it) => {
                Reply::Leave(Ok(group.classic_leave(context, cluster, &it.members)))
            }
            _ => return Some(request),
        };
        group.downgrade_if_all_classic(context, cluster);
        group.queue_staged_batch(context);
        group.reply_once_replicated(context, token, reply);
        None
    }

    /// Serves a heartbeat for a group that does not exist or is a classic group. `heartbeat` passes
    /// it to the new group.
    pub(crate) fn create_modern_group_on_heartbeat<E: From<GroupError>>(
        &mut self,
        token: ReplyToken,
        (id, group_type, member_epoch): (&Name, GroupType, i32),
        cluster: &dyn ClusterMetadataView,
        heartbeat: impl FnOnce(&mut ModernGroup, &mut Context) -> Result<Reply, E>,
    ) -> Result<(), E> {
        let classic = self.groups.get(id);
        match (member_epoch, classic) {
            (JOIN_EPOCH, None) if self.has_reached_group_limit() => {
                return Err(GroupError::GroupMaxSizeReached.into());
            }
            (JOIN_EPOCH, _) => {}
            (_, None) => return Err(GroupError::GroupIdNotFound.into()),
            // The sender was a member of a modern group that has become a classic group since the
            // member timed out. Return UNKNOWN_MEMBER_ID so that the client rejoins;
            // GROUP_ID_NOT_FOUND would be fatal to it.
            (1.., Some(_)) => return Err(GroupError::UnknownMemberId.into()),
            (_, Some(_)) => return Err(GroupError::not_of_type(group_type).into()),
        }
        let context = &mut self.context;
        let mut group =
            ModernGroup::create_or_upgrade(id, group_type, classic, &context.config, cluster)
                .inspect_err(|error| info!(group = &**id, %error, "rejected a member"))?;
        let reply = heartbeat(&mut group, context)?;
        if let Some(mut classic) = self.groups.remove(id) {
            info!(group = &**id, "converting the classic group to a {} group", group_type.name());
            classic.suspend(context);
            group.origin = RollbackState::Upgraded(Box::new(classic));
            group.restore_timers(context, cluster);
        }
        group.queue_staged_batch(context);
        group.reply_once_replicated(context, token, reply);
        self.modern_groups.insert(id.clone(), group);
        Ok(())
    }

    /// Runs an operation on a modern group that is not triggered by a member, such as a timeout.
    pub(crate) fn update_modern_group(
        &mut self,
        id: &Name,
        cluster: &dyn ClusterMetadataView,
        operation: impl FnOnce(&mut ModernGroup, &mut Context),
    ) {
        if let Some(group) = self.modern_groups.get_mut(id).filter(|it| it.downgrade.is_none()) {
            operation(group, &mut self.context);
            group.downgrade_if_all_classic(&self.context, cluster);
            group.queue_staged_batch(&mut self.context);
            group.continue_state_calls(&mut self.context, cluster);
        }
    }

    pub(crate) fn modern_write_succeeded(&mut self, id: &Name, event_context: &EventContext<'_>) {
        let Some(group) = self.modern_groups.get_mut(id) else { return };
        group.write_succeeded(&mut self.context);
        group.continue_state_calls(&mut self.context, event_context.cluster);
        if group.is_replicated()
            && let Some(Downgrade { classic, parked }) = group.downgrade.take()
        {
            let old_type = group.group_type.name();
            info!(group = &**id, "converted the {old_type} group to a classic group");
            self.revert_to_classic_or_remove(id, Some(*classic));
            for (token, request) in parked {
                self.serve(token, request, event_context);
            }
        }
    }

    pub(crate) fn modern_write_failed(
        &mut self,
        id: &Name,
        error: GroupError,
        cluster: &dyn ClusterMetadataView,
    ) {
        let Some(group) = self.modern_groups.get_mut(id) else { return };
        group.roll_back_failed_write(&mut self.context, error);
        match std::mem::replace(&mut group.origin, RollbackState::Stored) {
            RollbackState::Stored => {
                group.restore_timers(&mut self.context, cluster);
                group.retry_state_calls(&mut self.context);
            }
            RollbackState::Upgraded(classic) => {
                self.revert_to_classic_or_remove(id, Some(*classic))
            }
            RollbackState::New => {
                // The group's creation failed. If offsets were committed meanwhile, keep an empty
                // classic group to hold them.
                let has_offsets = !self.offsets.keys_of(id).is_empty();
                let classic =
                    has_offsets.then(|| ClassicGroup::new(id.clone(), self.context.wall_ms));
                self.revert_to_classic_or_remove(id, classic);
            }
        }
    }

    fn revert_to_classic_or_remove(&mut self, id: &Name, classic: Option<ClassicGroup>) {
        if let Some(group) = self.modern_groups.remove(id) {
            group.cancel_timers(&mut self.context);
        }
        if let Some(mut classic) = classic {
            classic.resume(&mut self.context);
            self.groups.insert(id.clone(), classic);
        }
    }
}
