//! Serves members that use the classic protocol within a consumer group (KIP-848), during a
//! migration.
//!
//! Each JoinGroup advances the member's reconciliation by one step, and SyncGroup returns the
//! resulting assignment. The member epoch serves as the generation id. No member is the group
//! leader. A Heartbeat response tells a member to rejoin when its reconciliation can advance.

use coordinator_state::ClusterMetadataView;

use super::state::{ClassicProtocolState, Member};
use super::{ModernGroup, embedded};
use crate::Name;
use crate::assignment::ReconciliationState;
use crate::context::Context;
use crate::group::CONSUMER;
use crate::membership::MEMBER_ID_REQUIRED_VERSION;
use crate::reply::{GroupError, JoinReply, JoinSuccess, MemberLeaveResult, SyncSuccess};
use crate::request::{Heartbeat, Join, LeavingMember, Sync};

impl ModernGroup {
    pub(crate) fn classic_join(
        &mut self,
        context: &mut Context,
        cluster: &dyn ClusterMetadataView,
        join: &Join,
    ) -> JoinReply {
        let member_id =
            if join.member_id.is_empty() { join.new_member_id() } else { join.member_id.clone() };
        match self.try_classic_join(context, cluster, &member_id, join) {
            result @ (Ok(_) | Err(GroupError::MemberIdRequired)) => JoinReply { member_id, result },
            Err(error) => JoinReply::failed(join.member_id.clone(), error),
        }
    }

    fn try_classic_join(
        &mut self,
        context: &mut Context,
        cluster: &dyn ClusterMetadataView,
        id: &Name,
        join: &Join,
    ) -> Result<JoinSuccess, GroupError> {
        let protocol = join.protocols.first().filter(|_| self.shares_classic_protocol(join));
        let protocol = protocol.ok_or(GroupError::InconsistentGroupProtocol)?;
        let subscription = embedded::decode_subscription(&protocol.metadata, cluster)
            .ok_or(GroupError::InconsistentGroupProtocol)?;
        let instance_id = join.group_instance_id.as_ref();
        let is_new = join.member_id.is_empty();
        if instance_id.is_some() && !is_new {
            self.validate_member(id, instance_id)?;
        } else if let Some(old_id) =
            instance_id.and_then(|it| self.state.static_member_id(it)).cloned()
        {
            self.replace_static_member(context, &old_id, id);
        } else {
            self.check_capacity(&context.config, id)?;
            if is_new && instance_id.is_none() && join.api_version >= MEMBER_ID_REQUIRED_VERSION {
                return Err(GroupError::MemberIdRequired);
            }
        }

        let member = Member {
            instance_id: instance_id.cloned(),
            rack_id: subscription.rack_id,
            client_id: join.client_id.clone(),
            client_host: join.client_host.clone(),
            topics: subscription.topics,
            pattern: None,
            rebalance_timeout_ms: join.rebalance_timeout_ms,
            assignor: None,
            classic: Some(ClassicProtocolState {
                session_timeout_ms: join.session_timeout_ms,
                protocols: join.protocols.clone(),
            }),
        };
        let subscription_changed =
            self.upsert_member_and_bump_epoch(&context.config, cluster, id, member);
        self.update_target_assignment(context, cluster);
        self.reconcile(cluster, id, Some(&subscription.owned), subscription_changed);
        self.renew_session(context, cluster, id);
        // The member must send SyncGroup within its rebalance timeout.
        context.schedule(self.rebalance_timer(id), join.rebalance_timeout_ms.into());
        Ok(JoinSuccess {
            generation_id: self.state.current_assignment(id).epoch,
            protocol_type: Some(join.protocol_type.clone()),
            protocol_name: Some(protocol.name.clone()),
            leader: Name::default(),
            skip_assignment: false,
            members: Vec::new(),
        })
    }

    /// Whether the joining consumer shares a protocol (assignor) with all classic members. Without
    /// a common one, the group could not be downgraded to a classic group.
    fn shares_classic_protocol(&self, join: &Join) -> bool {
        let is_shared = |name: &Name| {
            let mut others = self.state.members.values().filter_map(|it| it.classic.as_ref());
            others.all(|other| other.protocols.iter().any(|it| it.name == *name))
        };
        &*join.protocol_type == CONSUMER && join.protocols.iter().any(|it| is_shared(&it.name))
    }

    fn validate_classic_member(
        &self,
        id: &Name,
        instance_id: Option<&Name>,
        generation_id: i32,
    ) -> Result<&ClassicProtocolState, GroupError> {
        let classic = self
            .validate_member(id, instance_id)?
            .classic
            .as_ref()
            .ok_or(GroupError::UnknownMemberId)?;
        if generation_id != self.state.current_assignment(id).epoch {
            return Err(GroupError::IllegalGeneration);
        }
        Ok(classic)
    }

    pub(crate) fn classic_sync(
        &self,
        context: &mut Context,
        cluster: &dyn ClusterMetadataView,
        sync: &Sync,
    ) -> Result<SyncSuccess, GroupError> {
        let id = &sync.member_id;
        let classic =
            self.validate_classic_member(id, sync.group_instance_id.as_ref(), sync.generation_id)?;
        // Accept any protocol that the member supports, not only its preferred one. A member that
        // joined before the group was upgraded uses the protocol that the classic group selected.
        let protocol = (classic.protocols.iter())
            .find(|it| sync.protocol_name.as_ref().is_none_or(|name| *name == it.name))
            .filter(|_| sync.protocol_type.as_deref().is_none_or(|it| it == CONSUMER))
            .ok_or(GroupError::InconsistentGroupProtocol)?;
        self.renew_session(context, cluster, id);
        let current = self.state.current_assignment(id);
        if current.epoch < self.state.assignment_epoch()
            && current.progress != ReconciliationState::Unrevoked
        {
            self.start_rebalance_timer(context, id);
            return Err(GroupError::RebalanceInProgress);
        }
        context.timers.cancel(&self.rebalance_timer(id));
        Ok(SyncSuccess {
            protocol_type: sync.protocol_type.clone(),
            protocol_name: sync.protocol_name.clone(),
            assignment: embedded::encode_assignment(&current.assigned, &protocol.metadata, cluster),
        })
    }

    pub(crate) fn classic_heartbeat(
        &mut self,
        context: &mut Context,
        cluster: &dyn ClusterMetadataView,
        heartbeat: &Heartbeat,
    ) -> Result<(), GroupError> {
        let id = &heartbeat.member_id;
        self.validate_classic_member(
            id,
            heartbeat.group_instance_id.as_ref(),
            heartbeat.generation_id,
        )?;
        self.renew_session(context, cluster, id);
        self.update_target_assignment(context, cluster);
        let current = self.state.current_assignment(id);
        let must_rejoin = match current.progress {
            _ if current.epoch < self.state.assignment_epoch() => true,
            ReconciliationState::Stable => false,
            ReconciliationState::Unrevoked => true,
            ReconciliationState::Unreleased => (self.subscribed_target(cluster, id).iter())
                .all(|it| current.assigned.contains_key(it) || !self.state.owned.contains_key(it)),
        };
        if must_rejoin {
            self.start_rebalance_timer(context, id);
            return Err(GroupError::RebalanceInProgress);
        }
        Ok(())
    }

    /// Handles LeaveGroup, with which admin clients can remove members of either protocol.
    pub(crate) fn classic_leave(
        &mut self,
        context: &mut Context,
        cluster: &dyn ClusterMetadataView,
        members: &[LeavingMember],
    ) -> Vec<MemberLeaveResult> {
        let mut ids = Vec::new();
        let mut results = Vec::with_capacity(members.len());
        for leaving in members {
            let instance_id = leaving.group_instance_id.as_ref();
            let by_instance = instance_id.and_then(|it| self.state.static_member_id(it));
            let id =
                by_instance.filter(|_| leaving.member_id.is_empty()).unwrap_or(&leaving.member_id);
            let result = self.validate_member(id, instance_id).map(|_| ids.push(id.clone()));
            results.push(MemberLeaveResult::new(leaving, result));
        }
        self.remove_members_and_bump_epoch(context, cluster, &ids, "it left the group");
        results
    }
}
