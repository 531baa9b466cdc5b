//! Routes requests and write results to consumer groups, and replaces a group when it converts
//! between the classic and the consumer protocol.

use coordinator_state::Cluster;
use tracing::info;

use crate::consumer::{ConsumerGroup, Downgrade, RollbackState};
use crate::context::Context;
use crate::coordinator::Coordinator;
use crate::group::Group;
use crate::reply::{GroupError, Reply};
use crate::request::{ConsumerHeartbeat, JOIN_EPOCH, Request};
use crate::{EventContext, Name, ReplyToken};

impl Coordinator {
    /// Serves a join, sync, heartbeat or leave request for an existing consumer group. Returns any
    /// other request to the caller, unhandled.
    pub(crate) fn serve_consumer_group(
        &mut self,
        token: ReplyToken,
        request: Request,
        cluster: &dyn Cluster,
    ) -> Option<Request> {
        let context = &mut self.context;
        let Some((group_id, member_id)) = request.group_and_member_id() else {
            return Some(request);
        };
        let Some(group) = self.consumer_groups.get_mut(group_id) else { return Some(request) };
        if group.is_write_overdue() {
            // The group's pending write to `__consumer_offsets` has timed out. Reject the request
            // but renew the member's session, so that slow replication does not expire members.
            member_id.into_iter().for_each(|id| group.renew_session(context, cluster, id));
            context.reply(token, request.reject(GroupError::CoordinatorNotAvailable));
            return None;
        }
        if let Request::Join(join) = &request
            && group.is_empty()
            && group.downgrade.is_none()
        {
            if let Err(error) = join.check_first_member() {
                context.reply(token, request.reject(error));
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
        group.flush(context);
        group.reply(context, token, reply);
        None
    }

    /// Serves a heartbeat for a group that does not exist or is a classic group.
    pub(crate) fn create_consumer_group(
        &mut self,
        token: ReplyToken,
        request: &ConsumerHeartbeat,
        cluster: &dyn Cluster,
    ) -> Result<(), GroupError> {
        let id = &request.group_id;
        let classic = self.groups.get(id);
        match (request.member_epoch, classic) {
            (JOIN_EPOCH, None) if self.is_full() => return Err(GroupError::GroupMaxSizeReached),
            (JOIN_EPOCH, _) => {}
            (_, None) => return Err(GroupError::GroupIdNotFound),
            // The sender was a member of a consumer group that has become a classic group since the
            // member timed out. Return UNKNOWN_MEMBER_ID so that the client rejoins;
            // GROUP_ID_NOT_FOUND would be fatal to it.
            (1.., Some(_)) => return Err(GroupError::UnknownMemberId),
            (_, Some(_)) => return Err(GroupError::NotAConsumerGroup),
        }
        let context = &mut self.context;
        let mut group = ConsumerGroup::create(id, classic, &context.config, cluster)
            .inspect_err(|error| info!(group = &**id, %error, "rejected a member"))?;
        let status = group.heartbeat(context, cluster, request)?;
        if let Some(mut classic) = self.groups.remove(id) {
            info!(group = &**id, "converting the classic group to a consumer group");
            classic.suspend(context);
            group.origin = RollbackState::Upgraded(Box::new(classic));
            group.restore_timers(context, cluster);
        }
        group.flush(context);
        group.reply(context, token, Reply::ConsumerHeartbeat(Ok(status)));
        self.consumer_groups.insert(id.clone(), group);
        Ok(())
    }

    /// Runs an operation on a consumer group that is not triggered by a request, such as a timeout.
    pub(crate) fn with_consumer_group(
        &mut self,
        id: &Name,
        cluster: &dyn Cluster,
        operation: impl FnOnce(&mut ConsumerGroup, &mut Context),
    ) {
        if let Some(group) = self.consumer_groups.get_mut(id).filter(|it| it.downgrade.is_none()) {
            operation(group, &mut self.context);
            group.downgrade_if_all_classic(&self.context, cluster);
            group.flush(&mut self.context);
        }
    }

    pub(crate) fn consumer_write_succeeded(&mut self, id: &Name, event_context: &EventContext<'_>) {
        let Some(group) = self.consumer_groups.get_mut(id) else { return };
        group.write_succeeded(&mut self.context);
        if group.is_replicated()
            && let Some(Downgrade { classic, parked }) = group.downgrade.take()
        {
            info!(group = &**id, "converted the consumer group to a classic group");
            self.replace_consumer_group(id, Some(*classic));
            for (token, request) in parked {
                self.serve(token, request, event_context);
            }
        }
    }

    pub(crate) fn consumer_write_failed(
        &mut self,
        id: &Name,
        error: GroupError,
        cluster: &dyn Cluster,
    ) {
        let Some(group) = self.consumer_groups.get_mut(id) else { return };
        group.write_failed(&mut self.context, error);
        match std::mem::replace(&mut group.origin, RollbackState::Stored) {
            RollbackState::Stored => group.restore_timers(&mut self.context, cluster),
            RollbackState::Upgraded(classic) => self.replace_consumer_group(id, Some(*classic)),
            RollbackState::New => {
                // The group's creation failed. If offsets were committed meanwhile, keep an empty
                // classic group to hold them.
                let has_offsets = !self.offsets.keys_of(id).is_empty();
                let classic = has_offsets.then(|| Group::new(id.clone(), self.context.wall_ms));
                self.replace_consumer_group(id, classic);
            }
        }
    }

    fn replace_consumer_group(&mut self, id: &Name, classic: Option<Group>) {
        if let Some(group) = self.consumer_groups.remove(id) {
            group.cancel_timers(&mut self.context);
        }
        if let Some(mut classic) = classic {
            classic.resume(&mut self.context);
            self.groups.insert(id.clone(), classic);
        }
    }
}
