//! Which offset commits and fetches a consumer group accepts, and which offsets it keeps.

use coordinator_state::ClusterMetadataView;

use super::ModernGroup;
use crate::reply::GroupError;
use crate::request::CommitOffsets;
use crate::{Name, Partitions};

/// The partitions that are rejected from an otherwise valid offset commit, because their offsets
/// may belong to a deleted topic of the same name.
pub(crate) struct RejectedPartitions {
    pub(crate) partitions: Partitions,
    pub(crate) error: GroupError,
}

impl ModernGroup {
    /// Validates an offset commit, and returns any partitions to reject individually. An error
    /// rejects the whole commit.
    pub(crate) fn validate_commit(
        &self,
        commit: &CommitOffsets,
        cluster: &dyn ClusterMetadataView,
    ) -> Result<Option<RejectedPartitions>, GroupError> {
        if let Some(streams) = &self.streams {
            return streams.validate_commit(commit).map(|()| None);
        }
        let (epoch, is_transactional) = (commit.generation_id, commit.producer_id().is_some());
        if epoch < 0 && self.is_empty() || is_transactional && commit.has_no_member_identity() {
            return Ok(None);
        }
        let member = self.validate_member(&commit.member_id, None)?;
        let knows_epochs = member.classic.is_none() && commit.knows_member_epochs();
        if member.classic.is_none() && !knows_epochs && !is_transactional {
            return Err(GroupError::UnsupportedVersion);
        }
        let current = self.state.current_assignment(&commit.member_id);
        if epoch > current.epoch {
            return Err(stale_epoch_error(knows_epochs));
        }
        // An offset commit can race with the heartbeat that bumps the member epoch. Accept an older
        // epoch if the member has owned the committed partitions since that epoch (KIP-1251).
        let partitions = commit.topics.iter().flat_map(|topic| {
            topic.partitions.iter().filter(|it| it.exists).map(|it| (topic.topic_id, it.partition))
        });
        let unowned: Partitions =
            partitions.filter(|it| !current.has_owned_since(it, epoch)).collect();
        if unowned.is_empty() {
            return Ok(None);
        }
        // If one of the member's assigned topics was deleted, reject the member's commits for all
        // partitions that it does not own. Such a commit may be meant for the deleted topic,
        // because clients commit by topic name (or look up the id when sending). The check cannot
        // be narrower, because the group does not store the names of deleted topics.
        let revoked_epoch = self.deleted_topic_epochs.get(&commit.member_id);
        if revoked_epoch.is_some_and(|it| epoch <= *it) || current.has_deleted_topic(cluster) {
            return Ok(Some(RejectedPartitions {
                partitions: unowned,
                error: non_retriable_commit_error(knows_epochs && !is_transactional),
            }));
        }
        if epoch == current.epoch { Ok(None) } else { Err(stale_epoch_error(knows_epochs)) }
    }

    pub(crate) fn validate_fetch(&self, member_id: &Name, epoch: i32) -> Result<(), GroupError> {
        if let Some(streams) = &self.streams {
            return streams.validate_fetch(member_id, epoch);
        }
        let member = self.validate_member(member_id, None)?;
        if epoch == self.state.current_assignment(member_id).epoch {
            Ok(())
        } else {
            Err(stale_epoch_error(member.classic.is_none()))
        }
    }

    /// Whether a member may be subscribed to the topic. True for every topic while a regular
    /// expression has not been evaluated yet.
    pub(crate) fn may_be_subscribed_to(&self, topic: &str) -> bool {
        self.state.topics.contains_key(topic)
            || self.state.resolved.len() < self.state.patterns.len()
            || self.streams.as_ref().is_some_and(|it| it.may_be_subscribed_to(topic))
    }

    /// The time at which an offset's retention period started, or `None` if the offset cannot
    /// expire yet. In an empty group the period starts no earlier than the last member's departure.
    /// Otherwise a restart of all members would expire the offsets of an idle topic.
    pub(crate) fn retention_start_ms(&self, topic: &str, committed_ms: i64) -> Option<i64> {
        let emptied_ms = self.member_removed_ms.filter(|_| self.is_empty());
        (self.is_replicated() && !self.may_be_subscribed_to(topic))
            .then(|| committed_ms.max(emptied_ms.unwrap_or(i64::MIN)))
    }
}

fn stale_epoch_error(knows_epochs: bool) -> GroupError {
    if knows_epochs { GroupError::StaleMemberEpoch } else { GroupError::IllegalGeneration }
}

fn non_retriable_commit_error(knows_epochs: bool) -> GroupError {
    if knows_epochs { GroupError::UnknownMemberId } else { GroupError::IllegalGeneration }
}
