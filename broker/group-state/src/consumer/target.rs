//! Bumps a group's epoch, and computes the target assignment for the new epoch.

use coordinator_state::{ClusterMetadataView, Topic};
use tracing::info;

use super::ModernGroup;
use super::state::{GroupEpoch, ModernGroupChange};
use crate::assignment::{TargetEpoch, metadata_hash};
use crate::assignor::{Assignor, GroupSpec, MemberSpec};
use crate::config::Config;
use crate::context::Context;
use crate::job::{JobInput, JobOutput, JobResult};
use crate::{Name, Partitions};

impl ModernGroup {
    /// The assignor that most members ask for. The order of `group.consumer.assignors` breaks ties.
    pub(super) fn preferred_assignor(&self, config: &Config) -> Assignor {
        let enabled = config.of_type(self.group_type).assignors.iter().rev().copied();
        enabled.max_by_key(|it| self.state.assignors.get(it.name())).unwrap_or(Assignor::Uniform)
    }

    pub(super) fn bump_epoch(&mut self, cluster: &dyn ClusterMetadataView) {
        self.bump_epoch_above(0, cluster);
    }

    pub(super) fn bump_epoch_above(&mut self, floor: i32, cluster: &dyn ClusterMetadataView) {
        let epoch = self.state.epoch().max(self.state.assignment_epoch()).max(floor);
        let epoch = epoch.saturating_add(1);
        let metadata_hash = self.metadata_hash(cluster);
        self.apply_change(ModernGroupChange::GroupEpoch(Some(GroupEpoch { epoch, metadata_hash })));
    }

    fn subscribed_topics(&self, cluster: &dyn ClusterMetadataView) -> impl Iterator<Item = Topic> {
        self.state.topics.keys().filter_map(|name| cluster.topic(name))
    }

    pub(super) fn metadata_hash(&self, cluster: &dyn ClusterMetadataView) -> i64 {
        metadata_hash(self.subscribed_topics(cluster))
    }

    /// Bumps the epoch if a subscribed topic has changed, and computes a target assignment if one
    /// is due.
    pub(super) fn update_target_assignment(
        &mut self,
        context: &mut Context,
        cluster: &dyn ClusterMetadataView,
    ) {
        let version = context.metadata_version;
        if self.checked_version.replace(version) != Some(version) {
            self.follow_subscribed_topics(cluster);
            if self.metadata_hash(cluster)
                != self.state.group_epoch.map_or(0, |it| it.metadata_hash)
            {
                self.bump_epoch(cluster);
            }
        }
        let epoch = self.state.epoch();
        if epoch <= self.state.assignment_epoch() || !self.may_compute_assignment(context, cluster)
        {
            return;
        }
        let config = context.config.of_type(self.group_type);
        let (assignor, spec) =
            (self.preferred_assignor(&context.config), self.assignor_input(cluster));
        if spec.work_estimate() <= config.inline_assignment_max {
            self.set_target(context, epoch, assignor.assign(&spec));
        } else {
            self.assigning =
                Some(context.start_job(&self.id, JobInput::Assign { epoch, assignor, spec }));
        }
    }

    /// Whether no assignment is being computed, and the assignment interval has passed.
    pub(super) fn may_compute_assignment(
        &self,
        context: &Context,
        cluster: &dyn ClusterMetadataView,
    ) -> bool {
        let own = cluster.group_config(&self.id, self.group_type.keys().assignment_interval);
        let bounds = context.config.of_type(self.group_type).assignment_interval_ms;
        let interval_ms = i64::from(bounds.clamped_override_or_default(own));
        self.assigning.is_none()
            && self.assigned_ms.is_none_or(|last| context.monotonic_ms >= last + interval_ms)
    }

    fn assignor_input(&self, cluster: &dyn ClusterMetadataView) -> GroupSpec {
        let members = self.state.members.iter().map(|(id, member)| MemberSpec {
            id: id.clone(),
            instance_id: member.instance_id.clone(),
            named_topics: member.topics.clone(),
            matched_topics: self.state.matched_topics(member).cloned().unwrap_or_default(),
            target: self.state.target_assignment(id),
        });
        let mut topics = Vec::from_iter(self.subscribed_topics(cluster));
        if self.group_type.uses_share_coordinator() {
            let partitions = self.state.share_partitions();
            topics.iter_mut().for_each(|it| it.partitions = partitions.assignable_count(it));
        }
        GroupSpec { topics, members: members.collect() }
    }

    fn set_target(&mut self, context: &Context, epoch: i32, targets: Vec<(Name, Partitions)>) {
        info!(group = &*self.id, epoch, members = targets.len(), "computed a target assignment");
        for (id, target) in targets {
            let is_unchanged = self.state.targets.get(&id).is_some_and(|old| **old == target);
            if !is_unchanged && self.state.members.contains_key(&id) {
                self.apply_change(ModernGroupChange::Target(id, Some(target.into())));
            }
        }
        self.apply_change(ModernGroupChange::TargetEpoch(Some(TargetEpoch {
            epoch,
            timestamp_ms: context.wall_ms,
        })));
        self.assigned_ms = Some(context.monotonic_ms);
    }

    pub(crate) fn job_finished(
        &mut self,
        context: &mut Context,
        cluster: &dyn ClusterMetadataView,
        result: JobResult,
    ) {
        match result.output {
            // Accept an assignment even if it was computed for an older group epoch, so that a
            // group that keeps changing still makes progress.
            JobOutput::Assigned { epoch, targets } => {
                if self.assigning.take_if(|id| *id == result.id).is_some() && !self.is_empty() {
                    self.set_target(context, epoch, targets);
                }
            }
            JobOutput::TasksAssigned { epoch, targets } => {
                self.tasks_assigned(context, result.id, epoch, targets);
            }
            JobOutput::Resolved { pattern, topics } => {
                self.pattern_resolved(context, cluster, result.id, pattern, topics);
            }
        }
    }
}
