//! The rebalance of a classic group: starting it, completing it, and expiring members.

use std::collections::BTreeMap;

use bytes::Bytes;
use tracing::{debug, info, warn};

use crate::context::{Context, InFlightWrite, StaticMemberReplacement};
use crate::group::{ClassicGroup, ClassicGroupState, InitialDelay};
use crate::reply::{GroupError, JoinReply, JoinSuccess, JoinedMember, Reply, SyncSuccess};
use crate::timers::Timer;
use crate::{Name, records, subscription};

/// The minimum delay before retrying a rebalance that no member has joined. A minimum is needed
/// because clients can set a rebalance timeout of zero.
const POSTPONED_REBALANCE_MS: i64 = 100;

impl ClassicGroup {
    /// Starts a rebalance, or completes the one in progress if all members have joined.
    pub(crate) fn rebalance_or_complete(&mut self, context: &mut Context, reason: &str) {
        match self.state {
            ClassicGroupState::PreparingRebalance | ClassicGroupState::Dead => {
                self.complete_if_all_joined(context)
            }
            ClassicGroupState::Empty
            | ClassicGroupState::CompletingRebalance
            | ClassicGroupState::Stable => {
                self.prepare_rebalance(context, reason);
            }
        }
    }

    /// Starts a rebalance, in which all members must rejoin.
    pub(crate) fn prepare_rebalance(&mut self, context: &mut Context, reason: &str) {
        if self.state == ClassicGroupState::CompletingRebalance {
            self.clear_assignments_and_fail_syncs(context, GroupError::RebalanceInProgress);
        }
        self.pending_sync.clear();
        self.is_assigning = false;
        context.timers.cancel(&Timer::Sync { group_id: self.id.clone() });

        let is_initial = self.state == ClassicGroupState::Empty;
        self.transition_to(context, ClassicGroupState::PreparingRebalance);
        info!(group = &*self.id, generation = self.generation_id, reason, "preparing to rebalance");
        if is_initial {
            // Delay the first rebalance. Most groups start all their members at once, so this saves
            // one rebalance per member.
            let delay_ms = i64::from(context.config.group_initial_rebalance_delay_ms);
            let remaining_ms = (self.rebalance_timeout_ms() - delay_ms).max(0);
            let delay = InitialDelay { delay_ms, remaining_ms, member_added: false };
            self.initial_delay = Some(delay);
            context.schedule(Timer::Join { group_id: self.id.clone() }, delay_ms);
        } else if self.has_all_joined() {
            self.complete_join(context);
        } else {
            let timeout_ms = self.rebalance_timeout_ms();
            context.schedule(Timer::Join { group_id: self.id.clone() }, timeout_ms);
        }
    }

    /// Completes the join phase if all members have joined. The first rebalance always waits for
    /// its initial delay.
    pub(crate) fn complete_if_all_joined(&mut self, context: &mut Context) {
        let is_preparing = self.state == ClassicGroupState::PreparingRebalance;
        if is_preparing && self.initial_delay.is_none() && self.has_all_joined() {
            self.complete_join(context);
        }
    }

    /// Handles the expiry of the join timer: extends the initial delay or completes the join phase.
    pub(crate) fn join_timed_out(&mut self, context: &mut Context) {
        if self.state != ClassicGroupState::PreparingRebalance {
            return;
        }
        match &mut self.initial_delay {
            Some(initial) if initial.member_added && initial.remaining_ms > 0 => {
                let full_delay_ms = i64::from(context.config.group_initial_rebalance_delay_ms);
                let delay_ms = full_delay_ms.min(initial.remaining_ms);
                let remaining_ms = (initial.remaining_ms - initial.delay_ms).max(0);
                *initial = InitialDelay { delay_ms, remaining_ms, member_added: false };
                context.schedule(Timer::Join { group_id: self.id.clone() }, delay_ms);
            }
            _ => self.complete_join(context),
        }
    }

    /// Starts the next generation with the members that rejoined and all static members.
    pub(crate) fn complete_join(&mut self, context: &mut Context) {
        context.timers.cancel(&Timer::Join { group_id: self.id.clone() });
        let absent = self.members.values().filter(|member| member.join.is_none());
        let absent: Vec<Name> =
            absent.filter(|member| !member.is_static()).map(|member| member.id.clone()).collect();
        for member_id in absent {
            info!(group = &*self.id, member = &*member_id, "removing a member that did not rejoin");
            self.remove_member(context, &member_id);
        }
        if !self.members.is_empty() && !self.ensure_leader_has_rejoined() {
            // Postpone the rebalance, because only static members remain and none has rejoined.
            // Static members stay in the group until their sessions expire.
            warn!(group = &*self.id, "no member rejoined; postponing the rebalance");
            let timeout_ms = self.rebalance_timeout_ms().max(POSTPONED_REBALANCE_MS);
            return context.schedule(Timer::Join { group_id: self.id.clone() }, timeout_ms);
        }

        self.generation_id = self.generation_id.wrapping_add(1).max(0);
        self.pending_sync.clear();
        self.protocol_name = self.select_protocol();
        self.subscribed_topics = subscription::topics(self);
        if self.members.is_empty() {
            self.transition_to(context, ClassicGroupState::Empty);
            info!(group = &*self.id, generation = self.generation_id, "the group is now empty");
            // Persist the empty group without waiting for the write. If the write is lost, the next
            // coordinator loads the previous generation's members, and their sessions expire.
            let record = records::group_metadata_record(self, &BTreeMap::new());
            context.write(vec![record], InFlightWrite::default());
        } else {
            self.transition_to(context, ClassicGroupState::CompletingRebalance);
            self.send_join_responses(context);
        }
    }

    /// Sends the JoinGroup responses, and starts the timer within which all members must sync.
    fn send_join_responses(&mut self, context: &mut Context) {
        info!(
            group = &*self.id,
            generation = self.generation_id,
            members = self.members.len(),
            "started a new generation"
        );
        let member_ids: Vec<Name> = self.members.keys().cloned().collect();
        for member_id in member_ids {
            if let Some(token) = self.take_join(&member_id) {
                let joined = self.joined_reply(&member_id);
                context.reply(token, Reply::Join(joined));
            }
            if let Some(member) = self.members.get_mut(&member_id) {
                member.is_new = false;
            }
            self.renew_session(context, &member_id);
            self.pending_sync.insert(member_id);
        }
        let timeout_ms = self.rebalance_timeout_ms();
        context.schedule(Timer::Sync { group_id: self.id.clone() }, timeout_ms);
    }

    /// Builds a member's JoinGroup response for the current generation.
    pub(crate) fn joined_reply(&self, member_id: &Name) -> JoinReply {
        let members =
            if self.is_leader(member_id) { self.member_metadata_for_leader() } else { Vec::new() };
        let joined = JoinSuccess {
            generation_id: self.generation_id,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            leader: self.leader_id(),
            skip_assignment: false,
            members,
        };
        JoinReply { member_id: member_id.clone(), result: Ok(joined) }
    }

    fn member_metadata_for_leader(&self) -> Vec<JoinedMember> {
        let protocol_name = self.protocol_name.clone().unwrap_or_default();
        let members = self.members.values().map(|member| JoinedMember {
            member_id: member.id.clone(),
            group_instance_id: member.group_instance_id.clone(),
            metadata: member.metadata(&protocol_name),
        });
        members.collect()
    }

    /// Removes the members that did not send SyncGroup in time, and starts a rebalance.
    pub(crate) fn sync_timed_out(&mut self, context: &mut Context) {
        let awaits_sync = matches!(
            self.state,
            ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable
        );
        if !awaits_sync || self.pending_sync.is_empty() {
            return;
        }
        for member_id in std::mem::take(&mut self.pending_sync) {
            info!(group = &*self.id, member = &*member_id, "removing a member that did not sync");
            self.remove_member(context, &member_id);
        }
        self.prepare_rebalance(context, "members did not sync in time");
    }

    /// Handles the expiry of a member's session timer.
    pub(crate) fn session_timed_out(&mut self, context: &mut Context, member_id: &str) {
        let is_pending = self.pending_members.contains(member_id);
        // Do not expire a member that awaits a response. Its session restarts with the response.
        let has_failed =
            self.members.get(member_id).is_some_and(|member| !member.is_kept_alive_by_request());
        if !is_pending && !has_failed {
            return;
        }
        info!(group = &*self.id, member = member_id, "removing a member whose session timed out");
        self.remove_member(context, member_id);
        match self.state {
            ClassicGroupState::Stable | ClassicGroupState::CompletingRebalance if has_failed => {
                self.prepare_rebalance(context, "a member's session timed out");
            }
            ClassicGroupState::PreparingRebalance if self.has_all_joined() => {
                self.complete_join(context)
            }
            _ => {}
        }
    }

    /// Called when the write of the leader's assignment is replicated or has failed.
    pub(crate) fn on_assignment_written(
        &mut self,
        context: &mut Context,
        generation_id: i32,
        result: Result<BTreeMap<Name, Bytes>, GroupError>,
    ) {
        // Ignore the result if another rebalance has started meanwhile. That rebalance has already
        // failed the waiting SyncGroup requests.
        if self.state != ClassicGroupState::CompletingRebalance
            || self.generation_id != generation_id
        {
            return;
        }
        self.is_assigning = false;
        match result {
            Ok(mut assignments) => {
                for member in self.members.values_mut() {
                    member.assignment = assignments.remove(&member.id).unwrap_or_default();
                }
                self.transition_to(context, ClassicGroupState::Stable);
                self.send_assignments(context);
                info!(group = &*self.id, generation = generation_id, "the group is stable");
            }
            Err(error) => {
                self.clear_assignments_and_fail_syncs(context, error);
                self.prepare_rebalance(context, "the assignment could not be persisted");
            }
        }
    }

    /// Called when the write that stores a restarted static member's new member id is replicated or
    /// has failed.
    pub(crate) fn on_replacement_written(
        &mut self,
        context: &mut Context,
        replacement: StaticMemberReplacement,
        result: Result<(), ReplaceError>,
    ) {
        let StaticMemberReplacement { generation_id, member_id, token, predecessor, .. } =
            replacement;
        let waits = self.members.get(&member_id).is_some_and(|it| it.join == Some(token));
        if self.state != ClassicGroupState::Stable || self.generation_id != generation_id || !waits
        {
            // A rebalance has started since the write began. Do not respond here, because the
            // rebalance sends the member's JoinGroup response.
            return;
        }
        self.take_join(&member_id);
        match result {
            Ok(()) => {
                let mut reply = self.joined_reply(&member_id);
                if let Ok(joined) = &mut reply.result {
                    if replacement.can_skip_assignment {
                        joined.skip_assignment = self.is_leader(&member_id);
                    } else {
                        joined.leader = replacement.previous_leader;
                        joined.members = Vec::new();
                    }
                }
                context.reply(token, Reply::Join(reply));
                self.renew_session(context, &member_id);
            }
            Err(error) => {
                let reply = JoinReply::failed(Name::default(), error.reason());
                context.reply(token, Reply::Join(reply));
                if let ReplaceError::Failed(_) = error {
                    debug!(
                        group = &*self.id,
                        member = &*predecessor.id,
                        "restoring the replaced static member"
                    );
                    self.replace_static_member(context, &member_id, predecessor.id.clone());
                    self.update_member(
                        &predecessor.id,
                        predecessor.protocols,
                        predecessor.session_timeout_ms,
                        predecessor.rebalance_timeout_ms,
                    );
                    self.renew_session(context, &predecessor.id);
                }
            }
        }
    }

    /// Transitions to another state, and records the time.
    pub(crate) fn transition_to(&mut self, context: &Context, state: ClassicGroupState) {
        self.state = state;
        self.state_timestamp_ms = Some(context.wall_ms);
        self.initial_delay = None;
    }

    /// Keeps the leader if it rejoined, and otherwise elects a member that did. Returns false if no
    /// member rejoined.
    fn ensure_leader_has_rejoined(&mut self) -> bool {
        let has_joined = |id: &Name| self.members.get(id).is_some_and(|it| it.join.is_some());
        if !self.leader.as_ref().is_some_and(has_joined) {
            let joined = self.members.values().find(|member| member.join.is_some());
            let Some(successor) = joined else { return false };
            info!(group = &*self.id, leader = &*successor.id, "the leader did not rejoin");
            self.leader = Some(successor.id.clone());
        }
        true
    }

    fn clear_assignments_and_fail_syncs(&mut self, context: &mut Context, error: GroupError) {
        for member in self.members.values_mut() {
            member.assignment = Bytes::new();
        }
        self.complete_syncs(context, |_| Err(error));
    }

    fn send_assignments(&mut self, context: &mut Context) {
        let protocol_type = self.protocol_type.clone();
        let protocol_name = self.protocol_name.clone();
        self.complete_syncs(context, |assignment| {
            Ok(SyncSuccess {
                protocol_type: protocol_type.clone(),
                protocol_name: protocol_name.clone(),
                assignment: assignment.clone(),
            })
        });
    }

    /// Responds to every waiting SyncGroup, and restarts the sessions of those members, whose
    /// timers may have expired without effect while they waited.
    fn complete_syncs(
        &mut self,
        context: &mut Context,
        response: impl Fn(&Bytes) -> Result<SyncSuccess, GroupError>,
    ) {
        let mut responded = Vec::new();
        for member in self.members.values_mut() {
            if let Some(token) = member.sync.take() {
                context.reply(token, Reply::Sync(response(&member.assignment)));
                responded.push(member.id.clone());
            }
        }
        for member_id in responded {
            self.renew_session(context, &member_id);
        }
    }
}

/// Why the write of a restarted static member's new member id did not succeed.
pub(crate) enum ReplaceError {
    /// The group record with the new member id was not appended, so the old member is restored.
    Failed(GroupError),
    /// The group record with the new member id was appended, but not replicated in time. The client
    /// rejoins and gets another member id.
    TimedOut,
}

impl ReplaceError {
    fn reason(&self) -> GroupError {
        match self {
            Self::Failed(error) => *error,
            Self::TimedOut => GroupError::CoordinatorNotAvailable,
        }
    }
}
