//! Moves one member a step towards its target assignment.

use std::collections::BTreeMap;

use coordinator_state::ClusterMetadataView;
use kafka::PartitionId;
use mutants::Mutant;

use super::ModernGroup;
use super::state::{CurrentAssignment, ModernGroupChange};
use crate::config::GroupType;
use crate::{Name, Partitions};

impl ModernGroup {
    /// Advances a member's assignment. `reported` holds the partitions that the member reports as
    /// owned; `None` means no change since its last report.
    pub(super) fn reconcile(
        &mut self,
        cluster: &dyn ClusterMetadataView,
        id: &Name,
        reported: Option<&Partitions>,
        subscription_changed: bool,
    ) {
        let current = self.state.current_assignment(id);
        let may_own = |partition: &PartitionId| reported.is_none_or(|it| it.contains(partition));
        let is_waiting = self.state.is_reconciled(id) || current.revoking.keys().any(may_own);
        if is_waiting && !subscription_changed {
            return;
        }
        let target = self.subscribed_target(cluster, id);
        let is_taken = |partition: &PartitionId| {
            self.state.owned.contains_key(partition)
                && !mutants::active(Mutant::AssignBeforeRevocation)
        };
        let epoch = self.state.assignment_epoch();
        let next = match self.group_type {
            GroupType::Consumer | GroupType::Streams => {
                current.next(epoch, &target, may_own, is_taken)
            }
            GroupType::Share => CurrentAssignment::shared(epoch, current.epoch, target),
        };
        if next != *current {
            if current.has_deleted_topic(cluster) {
                self.deleted_topic_epochs.insert(id.clone(), current.epoch);
            }
            self.apply_change(ModernGroupChange::Current(id.clone(), Some(next.into())));
        }
    }

    /// The member's target, without the topics that were deleted or unsubscribed from since it was
    /// computed.
    pub(super) fn subscribed_target(
        &self,
        cluster: &dyn ClusterMetadataView,
        id: &Name,
    ) -> Partitions {
        let member = &self.state.members[id];
        let matched = self.state.matched_topics(member);
        let mut subscribed = BTreeMap::new();
        let mut target = Partitions::clone(&self.state.target_assignment(id));
        target.retain(|(topic_id, _)| {
            *subscribed.entry(*topic_id).or_insert_with(|| {
                cluster.topic_by_id(*topic_id).is_some_and(|topic| {
                    member.topics.contains(&topic.name)
                        || matched.is_some_and(|it| it.contains(&topic.name))
                })
            })
        });
        target
    }
}
