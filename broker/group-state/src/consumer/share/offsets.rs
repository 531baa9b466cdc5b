//! Lists, resets and deletes a share group's offsets for administrators.

use std::collections::BTreeSet;

use coordinator_state::ClusterMetadataView;
use uuid::Uuid;

use super::partitions::TopicState;
use crate::consumer::ModernGroup;
use crate::reply::{GroupError, Reply};
use crate::request::ResetShareOffsets;
use crate::{Partitions, ReplyToken, by_topic};

impl ModernGroup {
    /// The partitions for which the group has state.
    pub(crate) fn initialized_partitions(&self) -> Partitions {
        let partitions = self.state.share_partitions();
        let topics = partitions.0.iter();
        topics.flat_map(|(id, it)| it.initialized.iter().map(|index| (*id, *index))).collect()
    }

    /// Checks that the group has no members, and that no other change to its state is under way.
    pub(crate) fn check_offsets_alterable(&self) -> Result<(), GroupError> {
        let is_deleting = self.state.share_partitions().0.values().any(|it| it.is_deleting);
        if !self.is_empty() {
            Err(GroupError::NonEmptyGroup)
        } else if !self.state_calls.is_idle() || is_deleting || self.is_write_overdue() {
            Err(GroupError::CoordinatorLoadInProgress)
        } else {
            Ok(())
        }
    }

    pub(crate) fn reset_share_offsets(
        &mut self,
        cluster: &dyn ClusterMetadataView,
        token: ReplyToken,
        request: &ResetShareOffsets,
    ) {
        self.bump_epoch_above(request.stored_state_epoch, cluster);
        self.update_state_partitions(cluster, |partitions| {
            for (topic_id, indexes) in by_topic(request.start_offsets.keys()) {
                let Some(topic) = cluster.topic_by_id(topic_id) else { continue };
                partitions.add_missing(&topic).initializing.extend(indexes);
            }
        });
        self.state_calls.resets = request.start_offsets.clone();
        self.state_calls.waiting = Some((token, Reply::ResetShareOffsets(Ok(()))));
    }

    /// Deletes the state of some topics, or of all. The reply names those that had state.
    pub(crate) fn delete_share_offsets(
        &mut self,
        cluster: &dyn ClusterMetadataView,
        token: ReplyToken,
        topic_ids: Option<&BTreeSet<Uuid>>,
    ) {
        let mut deleted = BTreeSet::new();
        self.update_state_partitions(cluster, |partitions| {
            for (id, state) in &mut partitions.0 {
                if topic_ids.is_none_or(|it| it.contains(id)) {
                    let name = state.name.clone();
                    *state = TopicState { name, is_deleting: true, ..TopicState::default() };
                    deleted.insert(*id);
                }
            }
        });
        self.state_calls.waiting = Some((token, Reply::DeleteShareOffsets(Ok(deleted))));
    }
}
