//! Reads and commits the offsets of consumer groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka::ErrorCode;
use kafka::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka::messages::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchResponseGroup};
use kafka::messages::{OffsetCommitRequest, OffsetFetchRequest};
use metadata::TopicPartition;
use security::Operation;

use super::{Cluster, Outcomes, PARTITIONS_PER_REQUEST};
use crate::error::{MirrorError, Result};

/// Committing this offset leaves the group without one.
pub(crate) const NO_OFFSET: i64 = -1;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Committed {
    pub(crate) offset: i64,
    pub(crate) metadata: String,
}

impl Committed {
    pub(crate) fn at(offset: i64) -> Self {
        Self { offset, metadata: String::new() }
    }
}

pub(crate) type GroupOffsets = BTreeMap<TopicPartition, Committed>;

/// Where a group continues: its committed offsets, or the start offsets of a share group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Positions {
    pub(crate) offsets: GroupOffsets,
    /// The partitions for which an open transaction has written another offset.
    pub(crate) unstable: BTreeSet<TopicPartition>,
}

impl Cluster {
    /// Only a request for stable offsets shows an open transaction, but it hides the offset that was
    /// committed before. So such groups are asked twice.
    pub(super) async fn committed_offsets(
        &self,
        broker: i32,
        groups: &[&str],
    ) -> Result<Outcomes<Positions>> {
        let mut all = self.fetch_offsets(broker, groups, true).await?;
        let is_unstable =
            |it: &&str| matches!(all.get(*it), Some(Ok(it)) if !it.unstable.is_empty());
        let unstable = Vec::from_iter(groups.iter().copied().filter(is_unstable));
        if !unstable.is_empty() {
            let again = self.fetch_offsets(broker, &unstable, false).await;
            for (group, last) in self.outcome_of_each(&unstable, again) {
                let unstable = all.remove(&group).and_then(Result::ok).unwrap_or_default().unstable;
                all.insert(group, last.map(|it| Positions { unstable, ..it }));
            }
        }
        Ok(all)
    }

    async fn fetch_offsets(
        &self,
        broker: i32,
        groups: &[&str],
        require_stable: bool,
    ) -> Result<Outcomes<Positions>> {
        let wanted = groups.iter().map(|it| OffsetFetchRequestGroup {
            group_id: (*it).into(),
            topics: None,
            ..Default::default()
        });
        let request =
            OffsetFetchRequest { groups: wanted.collect(), require_stable, ..Default::default() };
        let found = self.call(broker, &request).await?.groups;
        Ok(found.iter().map(|it| (it.group_id.to_string(), self.read_offsets(it))).collect())
    }

    fn read_offsets(&self, found: &OffsetFetchResponseGroup) -> Result<Positions> {
        let check =
            |code| self.check_group(&found.group_id, Operation::Describe, "read the offsets", code);
        if found.error_code != ErrorCode::GroupIdNotFound.code() {
            check(found.error_code)?;
        }
        let mut positions = Positions::default();
        for topic in &found.topics {
            let name: Arc<str> = (*topic.name).into();
            for it in &topic.partitions {
                let partition = TopicPartition::new(name.clone(), it.partition_index);
                if it.error_code == ErrorCode::UnstableOffsetCommit.code() {
                    positions.unstable.insert(partition);
                    continue;
                }
                check(it.error_code)?;
                if it.committed_offset >= 0 {
                    let metadata = it.metadata.as_deref().unwrap_or_default().to_owned();
                    let committed = Committed { offset: it.committed_offset, metadata };
                    positions.offsets.insert(partition, committed);
                }
            }
        }
        Ok(positions)
    }

    /// Commits without a leader epoch, because the source's epochs mean nothing here.
    pub(super) async fn commit_offsets(
        &self,
        broker: i32,
        group: &str,
        offsets: &GroupOffsets,
    ) -> Result<()> {
        let mut outcome = Ok(());
        for chunk in Vec::from_iter(offsets).chunks(PARTITIONS_PER_REQUEST) {
            let topics = chunk.chunk_by(|a, b| a.0.topic == b.0.topic).map(|same| {
                OffsetCommitRequestTopic {
                    name: (*same[0].0.topic).into(),
                    partitions: Vec::from_iter(same.iter().map(|(name, it)| {
                        OffsetCommitRequestPartition {
                            partition_index: name.partition,
                            committed_offset: it.offset,
                            committed_leader_epoch: -1,
                            committed_metadata: Some(it.metadata.as_str().into()),
                        }
                    })),
                    ..Default::default()
                }
            });
            let request = OffsetCommitRequest {
                group_id: group.into(),
                topics: topics.collect(),
                ..Default::default()
            };
            let topics = self.call(broker, &request).await?.topics;
            let codes = topics
                .iter()
                .flat_map(|topic| topic.partitions.iter().map(|it| (&*topic.name, it.error_code)));
            outcome = outcome.and(self.check_commit(group, chunk.len(), codes)?);
        }
        outcome
    }

    /// Checks the topic and error code of each of `count` partitions. The inner error concerns a
    /// partition that does not exist, and leaves the other offsets committed.
    pub(super) fn check_commit<'a>(
        &self,
        group: &str,
        count: usize,
        codes: impl Iterator<Item = (&'a str, i16)>,
    ) -> Result<Result<()>> {
        let (mut outcome, mut answered) = (Ok(()), 0);
        for (topic, code) in codes {
            answered += 1;
            let checked = self.check_group(group, Operation::Read, "commit the offsets", code);
            match ErrorCode::from(code) {
                ErrorCode::TopicAuthorizationFailed => {
                    let needed = Operation::Read;
                    return Err(MirrorError::missing_permission(self.side, needed, "topic", topic));
                }
                ErrorCode::UnknownTopicOrPartition => outcome = checked,
                _ => checked?,
            }
        }
        (answered == count).then_some(outcome).ok_or(MirrorError::incomplete_response(self.side))
    }
}
