//! Handles JoinGroup, SyncGroup, Heartbeat and LeaveGroup for a classic group.

use std::collections::BTreeMap;

use bytes::Bytes;
use tracing::info;

use crate::context::{Context, DeferredTransition, InFlightWrite, StaticMemberReplacement};
use crate::group::{ClassicGroup, ClassicGroupState};
use crate::member::Member;
use crate::reply::{GroupError, JoinReply, MemberLeaveResult, Reply, SyncSuccess};
use crate::request::{Heartbeat, Join, LeavingMember, Protocol, Sync};
use crate::{Name, ReplyToken, records, subscription};

/// The first JoinGroup version in which a new member must obtain a member id and then join again
/// with it (KIP-394).
pub(crate) const MEMBER_ID_REQUIRED_VERSION: i16 = 4;
/// The first JoinGroup version in which the leader can be told to keep the current assignment
/// (KIP-814).
const SKIP_ASSIGNMENT_VERSION: i16 = 9;

impl ClassicGroup {
    /// Handles JoinGroup.
    pub(crate) fn join(&mut self, context: &mut Context, join: Join, token: ReplyToken) {
        let reject = |context: &mut Context, member_id: Name, error: GroupError| {
            context.reply(token, Reply::Join(JoinReply::failed(member_id, error)));
        };
        if !self.has_capacity_for(context, &join.member_id) {
            // The group is full. Remove the joining member if it already belongs to the group,
            // which can happen after `group.max.size` was lowered.
            self.remove_member(context, &join.member_id);
            reject(context, Name::default(), GroupError::GroupMaxSizeReached);
            return self.complete_if_all_joined(context);
        }
        if !self.supports_protocols(&join.protocol_type, &join.protocols) {
            return reject(context, join.member_id, GroupError::InconsistentGroupProtocol);
        }
        if join.member_id.is_empty() {
            self.join_new(context, join, token);
        } else if self.pending_members.contains(&join.member_id) && join.group_instance_id.is_none()
        {
            self.add_member(context, join.member_id.clone(), join, token);
        } else if let Err(error) =
            self.validate_member(&join.member_id, join.group_instance_id.as_deref())
        {
            reject(context, join.member_id, error);
        } else {
            self.rejoin(context, join, token);
        }
    }

    /// Whether `group.max.size` allows this member to join. Outside a rebalance, an existing member
    /// is always accepted. During a rebalance, only the members that have already rejoined count
    /// towards the limit.
    fn has_capacity_for(&self, context: &Context, member_id: &str) -> bool {
        let size_max = context.config.group_max_size;
        match self.state {
            ClassicGroupState::Empty | ClassicGroupState::Dead => true,
            ClassicGroupState::PreparingRebalance => {
                let member = self.members.get(member_id);
                member.is_some_and(|member| member.join.is_some()) || self.joined_count() < size_max
            }
            ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => {
                self.members.contains_key(member_id) || self.members.len() < size_max
            }
        }
    }

    fn join_new(&mut self, context: &mut Context, join: Join, token: ReplyToken) {
        let member_id = join.new_member_id();
        let known = join.group_instance_id.as_ref().and_then(|id| self.static_members.get(id));
        if let Some(old_id) = known.cloned() {
            return self.rejoin_static_member(context, &old_id, member_id, join, token);
        }
        let is_static = join.group_instance_id.is_some();
        if is_static || join.api_version < MEMBER_ID_REQUIRED_VERSION {
            return self.add_member(context, member_id, join, token);
        }
        // A new member stays pending until it rejoins with its id. Otherwise a client that times
        // out and retries would leave an orphaned member behind each time.
        let error = if self.pending_members.len() < context.config.pending_members_max {
            info!(group = &*self.id, member = &*member_id, "assigned a member id to a new member");
            self.schedule_session(context, &member_id, join.session_timeout_ms.into());
            self.pending_members.insert(member_id.clone());
            GroupError::MemberIdRequired
        } else {
            GroupError::GroupMaxSizeReached
        };
        context.reply(token, Reply::Join(JoinReply::failed(member_id, error)));
    }

    fn add_member(
        &mut self,
        context: &mut Context,
        member_id: Name,
        join: Join,
        token: ReplyToken,
    ) {
        if let Some(initial) = &mut self.initial_delay {
            initial.member_added = true;
        }
        let member = Member {
            id: member_id.clone(),
            group_instance_id: join.group_instance_id,
            client_id: join.client_id,
            client_host: join.client_host,
            session_timeout_ms: join.session_timeout_ms,
            rebalance_timeout_ms: join.rebalance_timeout_ms,
            protocols: join.protocols,
            assignment: Bytes::new(),
            is_new: true,
            join: Some(token),
            sync: None,
        };
        self.insert_member(member, &join.protocol_type);
        self.schedule_session(context, &member_id, context.config.new_member_join_timeout_ms);
        let reason = rebalance_reason("a member joined", join.reason.as_ref());
        self.rebalance_or_complete(context, &reason);
    }

    fn rejoin(&mut self, context: &mut Context, join: Join, token: ReplyToken) {
        let member = &self.members[&join.member_id];
        let is_unchanged = member.protocols == join.protocols;
        let needs_rebalance = match self.state {
            ClassicGroupState::PreparingRebalance => true,
            ClassicGroupState::CompletingRebalance => !is_unchanged,
            // The leader's JoinGroup always starts a rebalance: it may have seen a change that is
            // not in any member's metadata, such as a topic's partition count.
            ClassicGroupState::Stable => !is_unchanged || self.is_leader(&join.member_id),
            ClassicGroupState::Empty | ClassicGroupState::Dead => {
                let error = GroupError::UnknownMemberId;
                let reply = JoinReply::failed(join.member_id, error);
                return context.reply(token, Reply::Join(reply));
            }
        };
        if !needs_rebalance {
            // Repeat the JoinGroup response, which the member probably missed.
            let mut reply = self.joined_reply(&join.member_id);
            if self.state == ClassicGroupState::Stable
                && let Ok(joined) = &mut reply.result
            {
                joined.members = Vec::new();
            }
            return context.reply(token, Reply::Join(reply));
        }
        self.update_and_park_join(context, &join.member_id, &join.protocols, &join, token);
        let reason = rebalance_reason("a member rejoined", join.reason.as_ref());
        self.rebalance_or_complete(context, &reason);
    }

    /// Handles a static member that rejoins without a member id: it replaces its previous
    /// incarnation under a new id.
    fn rejoin_static_member(
        &mut self,
        context: &mut Context,
        old_id: &Name,
        member_id: Name,
        join: Join,
        token: ReplyToken,
    ) {
        info!(
            group = &*self.id,
            member = &**old_id,
            successor = &*member_id,
            "a static member rejoined"
        );
        let previous_leader = self.leader_id();
        let predecessor = self.replace_static_member(context, old_id, member_id.clone());
        self.renew_session(context, &member_id);
        self.update_and_park_join(context, &member_id, &join.protocols, &join, token);
        match self.state {
            // Start another rebalance: the leader may be assigning partitions to the old member id,
            // so the new id would receive none.
            ClassicGroupState::CompletingRebalance => {
                let reason = rebalance_reason("a static member rejoined", join.reason.as_ref());
                self.prepare_rebalance(context, &reason);
            }
            ClassicGroupState::Stable
                if subscription::topics_differ(self, &predecessor, &self.members[&member_id]) =>
            {
                let reason = rebalance_reason(
                    "a static member changed its subscription",
                    join.reason.as_ref(),
                );
                self.prepare_rebalance(context, &reason);
            }
            ClassicGroupState::Stable if self.select_protocol() == self.protocol_name => {
                self.subscribed_topics = subscription::topics(self);
                let replacement = StaticMemberReplacement {
                    group_id: self.id.clone(),
                    generation_id: self.generation_id,
                    predecessor,
                    member_id,
                    token,
                    previous_leader,
                    can_skip_assignment: join.api_version >= SKIP_ASSIGNMENT_VERSION,
                };
                let assignments = self.members.values();
                let assignments =
                    assignments.map(|member| (member.id.clone(), member.assignment.clone()));
                let record = records::group_metadata_record(self, &assignments.collect());
                let outcome = Some(DeferredTransition::Replaced(replacement));
                context.write(vec![record], InFlightWrite { outcome, ..InFlightWrite::default() });
            }
            ClassicGroupState::Stable => {
                let reason = rebalance_reason(
                    "a static member changed the selected protocol",
                    join.reason.as_ref(),
                );
                self.prepare_rebalance(context, &reason);
            }
            ClassicGroupState::PreparingRebalance
            | ClassicGroupState::Empty
            | ClassicGroupState::Dead => {
                self.complete_if_all_joined(context);
            }
        }
    }

    fn update_and_park_join(
        &mut self,
        context: &mut Context,
        member_id: &str,
        protocols: &[Protocol],
        join: &Join,
        token: ReplyToken,
    ) {
        let (session_ms, rebalance_ms) = (join.session_timeout_ms, join.rebalance_timeout_ms);
        self.update_member(member_id, protocols.to_vec(), session_ms, rebalance_ms);
        self.park_join(context, member_id, token);
    }

    /// Handles SyncGroup.
    pub(crate) fn sync(&mut self, context: &mut Context, sync: Sync, token: ReplyToken) {
        if let Err(error) = self.validate_sync(&sync) {
            return context.reply(token, Reply::Sync(Err(error)));
        }
        if self.pending_sync.remove(&sync.member_id) && self.pending_sync.is_empty() {
            let timer = crate::timers::Timer::Sync { group_id: self.id.clone() };
            context.timers.cancel(&timer);
        }
        if self.state == ClassicGroupState::Stable {
            let synced = SyncSuccess {
                protocol_type: self.protocol_type.clone(),
                protocol_name: self.protocol_name.clone(),
                assignment: self.members[&sync.member_id].assignment.clone(),
            };
            return context.reply(token, Reply::Sync(Ok(synced)));
        }
        self.park_sync(context, &sync.member_id, token);
        // Write the group leader's assignment only once. A retried SyncGroup waits for the write
        // that is already in flight.
        if self.is_leader(&sync.member_id) && !self.is_assigning {
            self.write_assignment(context, sync.assignments);
        }
    }

    fn validate_sync(&self, sync: &Sync) -> Result<(), GroupError> {
        self.validate_member(&sync.member_id, sync.group_instance_id.as_deref())?;
        let differs = |theirs: &Option<Name>, ours: &Option<Name>| {
            theirs.is_some() && ours.is_some() && theirs != ours
        };
        if sync.generation_id != self.generation_id {
            Err(GroupError::IllegalGeneration)
        } else if differs(&sync.protocol_type, &self.protocol_type)
            || differs(&sync.protocol_name, &self.protocol_name)
        {
            Err(GroupError::InconsistentGroupProtocol)
        } else if self.state == ClassicGroupState::PreparingRebalance {
            Err(GroupError::RebalanceInProgress)
        } else {
            Ok(())
        }
    }

    /// Persists the leader's assignment. Members that it omits get an empty assignment.
    fn write_assignment(&mut self, context: &mut Context, assignments: Vec<(Name, Bytes)>) {
        let mut assignments: BTreeMap<Name, Bytes> = assignments.into_iter().collect();
        assignments.retain(|member_id, _| self.members.contains_key(member_id));
        let record = records::group_metadata_record(self, &assignments);
        let group_id = self.id.clone();
        let generation_id = self.generation_id;
        let outcome = Some(DeferredTransition::Assigned { group_id, generation_id, assignments });
        context.write(vec![record], InFlightWrite { outcome, ..InFlightWrite::default() });
        self.is_assigning = true;
    }

    /// Handles Heartbeat.
    pub(crate) fn heartbeat(
        &self,
        context: &mut Context,
        heartbeat: &Heartbeat,
    ) -> Result<(), GroupError> {
        self.validate_member(&heartbeat.member_id, heartbeat.group_instance_id.as_deref())?;
        if heartbeat.generation_id != self.generation_id {
            return Err(GroupError::IllegalGeneration);
        }
        self.renew_session(context, &heartbeat.member_id);
        match self.state {
            ClassicGroupState::PreparingRebalance => Err(GroupError::RebalanceInProgress),
            _ => Ok(()),
        }
    }

    /// Handles LeaveGroup.
    pub(crate) fn leave(
        &mut self,
        context: &mut Context,
        members: &[LeavingMember],
    ) -> Vec<MemberLeaveResult> {
        let left: Vec<MemberLeaveResult> = members
            .iter()
            .map(|leaving| MemberLeaveResult::new(leaving, self.leave_one(context, leaving)))
            .collect();
        if left.iter().any(|member| member.result.is_ok()) && self.state != ClassicGroupState::Empty
        {
            self.rebalance_or_complete(context, "members left");
        }
        left
    }

    fn leave_one(
        &mut self,
        context: &mut Context,
        leaving: &LeavingMember,
    ) -> Result<(), GroupError> {
        let instance_id = leaving.group_instance_id.as_ref();
        let member_id = if leaving.member_id.is_empty() {
            // An admin client can remove a static member by its instance id alone.
            let member_id = instance_id.and_then(|id| self.static_members.get(id));
            member_id.cloned().ok_or(GroupError::UnknownMemberId)?
        } else {
            if !self.pending_members.contains(&leaving.member_id) {
                self.validate_member(&leaving.member_id, instance_id.map(|id| &**id))?;
            }
            leaving.member_id.clone()
        };
        let reason = leaving.reason.as_deref().unwrap_or("not provided");
        info!(group = &*self.id, member = &*member_id, reason, "a member left");
        self.remove_member(context, &member_id);
        Ok(())
    }
}

/// Formats the reason for a rebalance, including the client's own reason (KIP-800).
fn rebalance_reason(what: &str, client_reason: Option<&Name>) -> String {
    format!("{what}; client reason: {}", client_reason.map_or("not provided", |reason| &**reason))
}
