//! ConsumerGroupHeartbeat and ShareGroupHeartbeat, with which a member joins, subscribes,
//! acknowledges assignments and leaves.

use coordinator_state::ClusterMetadataView;

use super::ModernGroup;
use super::state::{Member, ModernGroupChange};
use crate::Name;
use crate::config::{Config, GroupType};
use crate::context::Context;
use crate::reply::{ConsumerHeartbeatReply, GroupError};
use crate::request::{ConsumerHeartbeat, JOIN_EPOCH, STATIC_LEAVE_EPOCH};

/// The longest heartbeat interval while the members of a share group wait for an assignment.
const AWAITING_ASSIGNMENT_INTERVAL_MS: i32 = 250;

impl ModernGroup {
    /// Handles a heartbeat. A rejected request changes nothing.
    pub(crate) fn heartbeat(
        &mut self,
        context: &mut Context,
        cluster: &dyn ClusterMetadataView,
        request: &ConsumerHeartbeat,
    ) -> Result<ConsumerHeartbeatReply, GroupError> {
        if request.member_epoch < JOIN_EPOCH {
            return self.leave(context, cluster, request);
        }
        let id = &request.member_id;
        self.check_pattern_count(&context.config, request)?;
        if request.member_epoch != JOIN_EPOCH {
            self.validate_member(id, request.instance_id.as_ref())?;
            let current = self.state.current_assignment(id);
            if !current.accepts_epoch(request.member_epoch, request.owned.as_ref()) {
                return Err(GroupError::FencedMemberEpoch);
            }
        } else if let Some(old_id) = self.replaced_member_id(request)? {
            self.replace_static_member(context, &old_id, id);
        } else {
            self.check_capacity(&context.config, id)?;
        }

        let before = self.state.current_assignment(id);
        let member =
            updated_member(self.state.members.get(id).cloned().unwrap_or_default(), request);
        let subscription_changed =
            self.upsert_member_and_bump_epoch(&context.config, cluster, id, member);
        self.start_regex_refresh_if_due(context, id, &request.search);
        if subscription_changed {
            self.follow_subscribed_topics(cluster);
        }
        self.update_target_assignment(context, cluster);
        self.reconcile(cluster, id, request.owned.as_ref(), subscription_changed);
        self.renew_session(context, cluster, id);

        let after = self.state.current_assignment(id);
        let is_changed =
            !std::sync::Arc::ptr_eq(&before, &after) && before.assigned != after.assigned;
        if is_changed {
            // Cancel the running timer, so that each revocation gets the whole rebalance timeout.
            context.timers.cancel(&self.rebalance_timer(id));
        }
        self.update_revocation_timer(context, id);
        Ok(ConsumerHeartbeatReply {
            member_id: id.clone(),
            member_epoch: after.epoch,
            heartbeat_interval_ms: self.heartbeat_interval_ms(&context.config, cluster),
            assignment: (is_changed || request.has_all_fields())
                .then(|| after.assigned.keys().copied().collect()),
        })
    }

    fn heartbeat_interval_ms(&self, config: &Config, cluster: &dyn ClusterMetadataView) -> i32 {
        let interval_ms = self.configured_heartbeat_interval_ms(config, cluster);
        let is_awaiting = match self.group_type {
            GroupType::Consumer | GroupType::Streams => false,
            // A share group's first assignment is never ready for the first heartbeat.
            GroupType::Share => {
                self.state.epoch() > self.state.assignment_epoch()
                    || self.state.share_partitions().has_unfinished_calls()
            }
        };
        if is_awaiting { interval_ms.min(AWAITING_ASSIGNMENT_INTERVAL_MS) } else { interval_ms }
    }

    /// The id of the member that a joining static member replaces.
    fn replaced_member_id(&self, request: &ConsumerHeartbeat) -> Result<Option<Name>, GroupError> {
        let owner = request.instance_id.as_ref().and_then(|it| self.state.static_member_id(it));
        // If the instance id already belongs to this member id, no member is replaced: the member
        // is retrying a join whose response was lost, or rejoining after being fenced.
        let Some(old_id) = owner.filter(|id| **id != request.member_id) else { return Ok(None) };
        // A static member of the classic protocol sends no LeaveGroup when it shuts down, so it
        // always counts as having left.
        let has_left = self.state.current_assignment(old_id).epoch == STATIC_LEAVE_EPOCH
            || self.state.members[old_id].classic.is_some();
        if !has_left {
            Err(GroupError::UnreleasedInstanceId)
        } else if self.state.members.contains_key(&request.member_id) {
            Err(GroupError::InvalidRequest("the member id belongs to another member"))
        } else {
            Ok(Some(old_id.clone()))
        }
    }

    fn check_pattern_count(
        &self,
        config: &Config,
        request: &ConsumerHeartbeat,
    ) -> Result<(), GroupError> {
        let patterns = &self.state.patterns;
        let is_new =
            request.pattern.as_ref().is_some_and(|it| !it.is_empty() && !patterns.contains_key(it));
        if is_new && patterns.len() >= config.consumer.patterns_max {
            return Err(GroupError::InvalidRequest(
                "the group has too many different regular expressions",
            ));
        }
        Ok(())
    }

    fn leave(
        &mut self,
        context: &mut Context,
        cluster: &dyn ClusterMetadataView,
        request: &ConsumerHeartbeat,
    ) -> Result<ConsumerHeartbeatReply, GroupError> {
        let id = &request.member_id;
        self.validate_member(id, request.instance_id.as_ref())?;
        if request.member_epoch == STATIC_LEAVE_EPOCH {
            // Mark the static member as having left, but keep its partitions reserved until its
            // session times out.
            let left = self.state.current_assignment(id).reserved(STATIC_LEAVE_EPOCH);
            self.apply_change(ModernGroupChange::Current(id.clone(), Some(left.into())));
            self.update_revocation_timer(context, id);
        } else {
            self.remove_members_and_bump_epoch(
                context,
                cluster,
                std::slice::from_ref(id),
                "it left the group",
            );
        }
        Ok(ConsumerHeartbeatReply {
            member_id: id.clone(),
            member_epoch: request.member_epoch,
            heartbeat_interval_ms: 0,
            assignment: None,
        })
    }
}

fn updated_member(mut old: Member, request: &ConsumerHeartbeat) -> Member {
    if request.member_epoch == JOIN_EPOCH {
        // Start from the defaults, since a join carries all fields. A restarted static member must
        // not inherit a subscription that it no longer has.
        old = Member { instance_id: old.instance_id, ..Member::default() };
    }
    Member {
        instance_id: request.instance_id.clone().or(old.instance_id),
        rack_id: request.rack_id.clone().or(old.rack_id),
        client_id: request.client_id.clone(),
        client_host: request.client_host.clone(),
        topics: request.topics.clone().unwrap_or(old.topics),
        pattern: request.pattern.clone().or(old.pattern).filter(|it| !it.is_empty()),
        rebalance_timeout_ms: request.rebalance_timeout_ms.unwrap_or(old.rebalance_timeout_ms),
        assignor: request.assignor.clone().or(old.assignor),
        classic: None,
    }
}
