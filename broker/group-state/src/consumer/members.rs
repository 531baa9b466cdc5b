//! Adding, updating, replacing and removing members of either protocol.

use std::collections::BTreeSet;
use std::sync::Arc;

use coordinator_state::ClusterMetadataView;
use tracing::info;

use super::ModernGroup;
use super::state::{CurrentAssignment, Member, ModernGroupChange};
use crate::Name;
use crate::config::Config;
use crate::context::Context;
use crate::reply::GroupError;

impl ModernGroup {
    /// Looks up the member that sent a request, and validates its instance id.
    pub(super) fn validate_member(
        &self,
        member_id: &Name,
        instance_id: Option<&Name>,
    ) -> Result<&Member, GroupError> {
        match instance_id.map(|it| self.state.static_member_id(it)) {
            Some(None) => Err(GroupError::UnknownMemberId),
            Some(Some(owner)) if owner != member_id => Err(GroupError::FencedInstanceId),
            _ => self.state.members.get(member_id).ok_or(GroupError::UnknownMemberId),
        }
    }

    pub(super) fn check_capacity(
        &self,
        config: &Config,
        member_id: &Name,
    ) -> Result<(), GroupError> {
        let members = &self.state.members;
        if members.len() >= config.of_type(self.group_type).max_size
            && !members.contains_key(member_id)
        {
            return Err(GroupError::GroupMaxSizeReached);
        }
        Ok(())
    }

    /// Stores a member, and bumps the group epoch if that affects the assignment. Returns whether
    /// its subscription changed.
    pub(super) fn upsert_member_and_bump_epoch(
        &mut self,
        config: &Config,
        cluster: &dyn ClusterMetadataView,
        id: &Name,
        new: Member,
    ) -> bool {
        let old = self.state.members.get(id);
        if old == Some(&new) {
            return false;
        }
        if old.is_none() {
            info!(group = &*self.id, member = &**id, "a member joined");
        }
        let old = old.cloned().unwrap_or_default();
        let (topics_changed, pattern_changed) =
            (old.topics != new.topics, old.pattern != new.pattern);
        // If the subscription regex changed, bump the group epoch here only if the old or the new
        // regex has already been resolved to topics. Otherwise the epoch is bumped when the new
        // regex is resolved.
        let matches_changed = pattern_changed
            && (self.state.matched_topics(&old).is_some()
                || self.state.matched_topics(&new).is_some());
        let assignor = self.preferred_assignor(config);
        self.apply_change(ModernGroupChange::Member(id.clone(), Some(new)));
        self.delete_regex_if_unused(old.pattern);
        if topics_changed || matches_changed || assignor != self.preferred_assignor(config) {
            self.bump_epoch(cluster);
        }
        topics_changed || pattern_changed
    }

    /// Transfers a static member's subscription and partitions to its new member id.
    pub(super) fn replace_static_member(
        &mut self,
        context: &mut Context,
        old_id: &Name,
        new_id: &Name,
    ) {
        info!(
            group = &*self.id,
            member = &**old_id,
            successor = &**new_id,
            "a static member rejoined"
        );
        let member = self.state.members.get(old_id).cloned();
        let target = self.state.target_assignment(old_id);
        let current = Arc::unwrap_or_clone(self.state.current_assignment(old_id));
        let current = CurrentAssignment { epoch: 0, previous_epoch: 0, ..current };
        self.delete_member(context, old_id);
        self.apply_change(ModernGroupChange::Member(new_id.clone(), member));
        self.apply_change(ModernGroupChange::Target(new_id.clone(), Some(target)));
        self.apply_change(ModernGroupChange::Current(new_id.clone(), Some(current.into())));
        // Discard an assignment that is being computed, because it uses the old member id.
        self.assigning = None;
    }

    /// Removes members, which releases their partitions.
    pub(crate) fn remove_members_and_bump_epoch(
        &mut self,
        context: &mut Context,
        cluster: &dyn ClusterMetadataView,
        ids: &[Name],
        reason: &str,
    ) {
        if self.streams.is_some() {
            return ids.iter().for_each(|id| self.remove_streams_member(context, id, reason));
        }
        let before = self.state.members.len();
        for id in ids {
            let Some(member) = self.state.members.get(id) else { continue };
            info!(group = &*self.id, member = &**id, reason, "removing a member");
            let pattern = member.pattern.clone();
            self.delete_member(context, id);
            self.delete_regex_if_unused(pattern);
        }
        if self.state.members.len() < before {
            self.member_removed_ms = Some(context.wall_ms);
            self.bump_epoch(cluster);
        }
    }

    fn delete_member(&mut self, context: &mut Context, id: &Name) {
        self.cancel_member_timers(context, id);
        self.deleted_topic_epochs.remove(id);
        self.apply_change(ModernGroupChange::Current(id.clone(), None));
        self.apply_change(ModernGroupChange::Target(id.clone(), None));
        self.apply_change(ModernGroupChange::Member(id.clone(), None));
    }

    /// Called after the group is loaded from the log. Starts the members' session timers. Also
    /// deletes assignments and regular expressions that belong to no member; these can exist if the
    /// load skipped unreadable records.
    pub(crate) fn on_loaded(&mut self, context: &mut Context, cluster: &dyn ClusterMetadataView) {
        let state = &self.state;
        let assigned = state.currents.keys().chain(state.targets.keys());
        let orphans: BTreeSet<Name> =
            assigned.filter(|id| !state.members.contains_key(*id)).cloned().collect();
        let patterns: Vec<Name> = state.resolved.keys().cloned().collect();
        for id in &orphans {
            self.delete_member(context, id);
        }
        for pattern in patterns {
            self.delete_regex_if_unused(Some(pattern));
        }
        if self.has_staged_records() {
            self.bump_epoch(cluster);
        }
        self.streams.iter_mut().for_each(|it| it.on_loaded());
        self.journal_streams_changes(context);
        self.resume_state_calls(cluster);
        self.queue_staged_batch(context);
        self.continue_state_calls(context, cluster);
        self.restore_timers(context, cluster);
    }
}
