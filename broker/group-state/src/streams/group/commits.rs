//! Which offset commits a streams group accepts, and which offsets it keeps.

use std::collections::BTreeSet;

use mutants::Mutant;

use super::StreamsGroup;
use crate::request::CommitOffsets;
use crate::stream_task::{TaskId, TaskRole};
use crate::{GroupError, Name};

impl StreamsGroup {
    /// Validates an OffsetCommit or TxnOffsetCommit request.
    pub fn validate_commit(&self, commit: &CommitOffsets) -> Result<(), GroupError> {
        let (epoch, is_transactional) = (commit.generation_id, commit.producer_id().is_some());
        if epoch < 0 && self.state.members.is_empty()
            || is_transactional && commit.has_no_member_identity()
        {
            return Ok(());
        }
        self.validate_member(&commit.member_id, None)?;
        if !commit.knows_member_epochs() && !is_transactional {
            return Err(GroupError::UnsupportedVersion);
        }
        let current = self.state.current_assignment(&commit.member_id);
        let partitions = commit.topics.iter().flat_map(|topic| {
            topic.partitions.iter().filter(|it| it.exists).map(|it| (&*topic.topic, it.partition))
        });
        let may_commit = |(topic, partition): (&str, i32)| {
            let tasks = || self.state.readers(topic).map(|it| TaskId::new(it.clone(), partition));
            let has_owner = |task| self.state.owners(&task).any(|it| it.1 == TaskRole::Active);
            // A commit can race with the heartbeat that bumps the member epoch, so an older epoch
            // is valid if the task has been active on the member since then (KIP-1251).
            tasks().any(|task| current.has_owned_since(&task.in_role(TaskRole::Active), epoch))
                // A member can lose a task without a new epoch. Unlike Kafka, reject its transaction
                // if the task has another owner, which would process the same records again.
                || epoch == current.epoch && !(is_transactional && tasks().any(has_owner))
        };
        if epoch <= current.epoch && BTreeSet::from_iter(partitions).into_iter().all(may_commit)
            || mutants::active(Mutant::AcceptFormerTaskOwner)
        {
            Ok(())
        } else if commit.knows_member_epochs() {
            Err(GroupError::StaleMemberEpoch)
        } else {
            Err(GroupError::IllegalGeneration)
        }
    }

    /// Validates the member epoch of an OffsetFetch request.
    pub fn validate_fetch(&self, member_id: &Name, epoch: i32) -> Result<(), GroupError> {
        self.validate_member(member_id, None)?;
        let is_current = epoch == self.state.current_assignment(member_id).epoch;
        if is_current { Ok(()) } else { Err(GroupError::StaleMemberEpoch) }
    }

    /// Whether a running application reads the topic, so that its offsets must be kept.
    pub fn may_be_subscribed_to(&self, topic: &str) -> bool {
        let is_read = self.state.topology.is_none() || self.state.readers(topic).next().is_some();
        is_read && !self.state.members.is_empty()
    }
}
