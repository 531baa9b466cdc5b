//! Lists groups, and reads and commits their offsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::{join_all, try_join_all};
use kafka::ErrorCode;
use kafka::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka::messages::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchResponseGroup};
use kafka::messages::{
    FindCoordinatorRequest, ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest,
};
use security::Operation;

use super::{Cluster, PARTITIONS_PER_REQUEST, PartitionName};
use crate::error::{MirrorError, Result, check, quoted};

/// The start of the name of the group in which a copier stores its progress.
pub(crate) const GROUP_PREFIX: &str = "janus-mirror.";
const GROUPS_PER_REQUEST: usize = 100;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Committed {
    pub(crate) offset: i64,
    pub(crate) metadata: String,
}

pub(crate) type GroupOffsets = BTreeMap<PartitionName, Committed>;
/// The offsets of each group.
pub(crate) type Groups = BTreeMap<String, GroupOffsets>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ListedGroup {
    pub(crate) has_members: bool,
    pub(crate) offsets: GroupOffsets,
    /// The partitions whose offsets an open transaction has written. `offsets` omits them.
    pub(crate) unstable: BTreeSet<PartitionName>,
}

impl Cluster {
    /// The wanted groups with their stable offsets, from every broker or why that one failed.
    /// Share groups and the groups of copiers are never listed.
    pub(crate) async fn list_groups(
        &self,
        is_wanted: &impl Fn(&str) -> bool,
    ) -> Vec<Result<BTreeMap<String, ListedGroup>>> {
        let each = self.broker_ids().into_iter().map(|broker| async move {
            let response = self.call(broker, &ListGroupsRequest::default()).await?;
            check(self.side, "list the groups", response.error_code)?;
            let groups = response.groups.iter().filter(|it| {
                it.protocol_type != "share"
                    && !it.group_id.starts_with(GROUP_PREFIX)
                    && is_wanted(&it.group_id)
            });
            let states =
                BTreeMap::from_iter(groups.map(|it| (it.group_id.to_string(), &*it.group_state)));
            let mut groups =
                self.fetch_offsets(broker, &Vec::from_iter(states.keys()), true).await?;
            for (name, group) in &mut groups {
                group.has_members = !matches!(states.get(name), Some(&("Empty" | "Dead")));
            }
            Ok(groups)
        });
        join_all(each).await
    }

    /// The offsets of these groups. One that does not exist has none.
    pub(crate) async fn offsets_of(&self, groups: &[String]) -> Result<Groups> {
        let coordinators = self.coordinators(groups.iter()).await?;
        let each =
            coordinators.iter().map(|(broker, groups)| self.fetch_offsets(*broker, groups, false));
        Ok(try_join_all(each)
            .await?
            .into_iter()
            .flatten()
            .map(|(name, it)| (name, it.offsets))
            .collect())
    }

    /// Commits offsets without a leader epoch, because the source's epochs mean nothing here. Returns
    /// the groups that have members, which keep their offsets. One group's failure stops no other.
    pub(crate) async fn commit(&self, groups: &Groups) -> Result<Vec<String>> {
        let coordinators = self.coordinators(groups.keys()).await?;
        let each = coordinators.into_iter().map(|(broker, names)| async move {
            let mut outcomes = Vec::new();
            for name in names {
                let committed = self.commit_group(broker, name, &groups[name]).await;
                let is_unreachable = matches!(committed, Err(MirrorError::Unreachable { .. }));
                outcomes.extend(committed.map(|it| (!it).then(|| name.clone())).transpose());
                if is_unreachable {
                    break;
                }
            }
            outcomes
        });
        join_all(each).await.into_iter().flatten().collect()
    }

    /// Returns false if the group has members. Ignores partitions that do not exist.
    async fn commit_group(&self, broker: i32, group: &str, offsets: &GroupOffsets) -> Result<bool> {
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
            for topic in self.call(broker, &request).await?.topics {
                for it in &topic.partitions {
                    match ErrorCode::from(it.error_code) {
                        ErrorCode::None | ErrorCode::UnknownTopicOrPartition => {}
                        ErrorCode::UnknownMemberId | ErrorCode::RebalanceInProgress => {
                            return Ok(false);
                        }
                        ErrorCode::GroupAuthorizationFailed => {
                            return Err(self.may_not_read("group", group));
                        }
                        ErrorCode::TopicAuthorizationFailed => {
                            return Err(self.may_not_read("topic", &topic.name));
                        }
                        code => {
                            let action = format!(
                                "commit the offsets of group {} for topic {}",
                                quoted(group),
                                topic.name
                            );
                            return Err(MirrorError::of_code(self.side, action, code));
                        }
                    }
                }
            }
        }
        Ok(true)
    }

    fn may_not_read(&self, kind: &str, name: &str) -> MirrorError {
        MirrorError::missing_permission(self.side, Operation::Read, kind, name)
    }

    async fn coordinators<'a>(
        &self,
        groups: impl Iterator<Item = &'a String>,
    ) -> Result<BTreeMap<i32, Vec<&'a String>>> {
        let mut by_broker: BTreeMap<i32, Vec<&String>> = BTreeMap::new();
        for chunk in Vec::from_iter(groups).chunks(GROUPS_PER_REQUEST) {
            let coordinator_keys = chunk.iter().map(|it| it.as_str().into()).collect();
            let request = FindCoordinatorRequest { coordinator_keys, ..Default::default() };
            let found = self.ask_any(&request).await?.coordinators;
            for group in chunk {
                let found = found.iter().find(|it| *it.key == ***group);
                let found = found.ok_or(MirrorError::incomplete_response(self.side))?;
                if found.error_code == ErrorCode::GroupAuthorizationFailed.code() {
                    return Err(self.may_not_read("group", group));
                }
                check(
                    self.side,
                    format!("find the coordinator of group {}", quoted(group)),
                    found.error_code,
                )?;
                by_broker.entry(found.node_id).or_default().push(group);
            }
        }
        Ok(by_broker)
    }

    async fn fetch_offsets(
        &self,
        broker: i32,
        groups: &[&String],
        require_stable: bool,
    ) -> Result<BTreeMap<String, ListedGroup>> {
        let mut all = BTreeMap::new();
        for chunk in groups.chunks(GROUPS_PER_REQUEST) {
            let wanted = chunk.iter().map(|it| OffsetFetchRequestGroup {
                group_id: it.as_str().into(),
                topics: None,
                ..Default::default()
            });
            let request = OffsetFetchRequest {
                groups: wanted.collect(),
                require_stable,
                ..Default::default()
            };
            let found = self.call(broker, &request).await?.groups;
            for group in chunk {
                let found = found.iter().find(|it| *it.group_id == ***group);
                let found = found.ok_or(MirrorError::incomplete_response(self.side))?;
                all.insert((*group).clone(), self.read_group(found)?);
            }
        }
        Ok(all)
    }

    fn read_group(&self, found: &OffsetFetchResponseGroup) -> Result<ListedGroup> {
        let (mut group, action) = (
            ListedGroup::default(),
            format!("read the offsets of group {}", quoted(&found.group_id)),
        );
        if found.error_code != ErrorCode::GroupIdNotFound.code() {
            check(self.side, &action, found.error_code)?;
        }
        for topic in &found.topics {
            let name: Arc<str> = (*topic.name).into();
            for it in &topic.partitions {
                let partition = PartitionName::new(name.clone(), it.partition_index);
                if it.error_code == ErrorCode::UnstableOffsetCommit.code() {
                    group.unstable.insert(partition);
                    continue;
                }
                check(self.side, &action, it.error_code)?;
                if it.committed_offset >= 0 {
                    let metadata = it.metadata.as_deref().unwrap_or_default().to_owned();
                    group
                        .offsets
                        .insert(partition, Committed { offset: it.committed_offset, metadata });
                }
            }
        }
        Ok(group)
    }
}
