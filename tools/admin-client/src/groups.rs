//! Groups of all types: members, committed offsets, lag, and offset resets.

mod share;
mod streams;

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail};
use kafka::messages::LeaveGroupRequest;
use kafka::messages::consumer_group_describe::TopicPartitions;
use kafka::messages::leave_group::MemberIdentity;
use kafka::messages::list_groups::ListedGroup;
use kafka::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka::messages::offset_fetch::{OffsetFetchRequestGroup, OffsetFetchResponse};
use kafka::messages::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, ConsumerProtocolAssignment,
    DeleteGroupsRequest, DeleteGroupsResponse, DescribeGroupsRequest, DescribeGroupsResponse,
    ListGroupsRequest, MetadataResponse, OffsetCommitRequest, OffsetCommitResponse,
    OffsetFetchRequest,
};
use kafka::{Data, ErrorCode};
use serde::Serialize;

pub use self::share::{SHARE, SharePosition};
pub use self::streams::{STREAMS, StreamTasks};
use crate::Destination::GroupCoordinator;
use crate::outcomes::{require_count, require_each};
use crate::routing::fail_if_retriable;
use crate::{
    Client, ClientError, EARLIEST, Isolation, LATEST, OFFSETS_TOPIC, PartitionName, Position,
    RoutedResponse, check_error_code,
};

/// A group, its members and its offsets.
#[derive(Clone, Debug, Serialize)]
pub struct Group {
    /// The group ID.
    pub group: String,
    /// The group state, such as `Stable`.
    pub state: String,
    /// The group type: `classic`, `consumer`, `share` or `streams`.
    #[serde(rename = "type")]
    pub group_type: &'static str,
    /// The partition assignor.
    pub protocol: String,
    /// The broker ID of the group coordinator.
    pub coordinator: i32,
    /// The current members.
    pub members: Vec<Member>,
    /// One entry per partition that has a committed offset or is assigned to a member.
    pub offsets: Vec<PartitionOffset>,
    /// The group's total lag, over all partitions whose lag is known.
    pub lag: i64,
}

/// A consumer in a group.
#[derive(Clone, Debug, Serialize)]
pub struct Member {
    /// The member ID, assigned by the coordinator.
    pub id: String,
    pub client_id: String,
    pub host: String,
    /// The partitions assigned to the member.
    #[serde(serialize_with = "serialize_partition_names")]
    pub partitions: Vec<PartitionName>,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<String>,
    /// The member's progress toward its target assignment. `None` in a classic group.
    #[serde(flatten)]
    pub reconciliation: Option<Reconciliation>,
    /// Only in a streams group.
    #[serde(flatten)]
    pub tasks: Option<StreamTasks>,
}

/// How far a member has converged to the assignment that the coordinator computed (KIP-848).
#[derive(Clone, Debug, Serialize)]
pub struct Reconciliation {
    /// The member's `group.protocol`, or `unknown`. A group has members of both protocols while it
    /// migrates.
    pub protocol: &'static str,
    /// The member epoch.
    pub epoch: i32,
    /// The member's target assignment.
    #[serde(serialize_with = "serialize_partition_names")]
    pub target_partitions: Vec<PartitionName>,
}

/// A group's offset and lag in one partition.
#[derive(Clone, Debug, Serialize)]
pub struct PartitionOffset {
    pub topic: String,
    pub partition: i32,
    /// The committed offset, or the start offset of a share group.
    pub committed: Option<i64>,
    /// The partition's end offset.
    pub end: Option<i64>,
    /// The records between the committed offset and the end offset that are not finished.
    pub lag: Option<i64>,
    /// The ID of the group member that the partition is assigned to, or of the first one.
    pub member: Option<String>,
}

/// Offsets of a group by partition.
pub type GroupOffsets = BTreeMap<PartitionName, i64>;

/// A group's offsets before and after a reset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OffsetReset {
    /// The committed offsets before the reset. Omits partitions that had none.
    pub before: GroupOffsets,
    /// The new offsets, clamped to the log's start and end offsets.
    pub after: GroupOffsets,
    pub is_share_group: bool,
}

impl Client {
    /// Every group by its ID, with the ID of its coordinator.
    pub async fn list_groups(&mut self) -> Result<BTreeMap<String, (i32, ListedGroup)>> {
        let mut wait = self.wait_policy.start();
        loop {
            match self.try_list_groups().await {
                Ok(groups) => return Ok(groups),
                Err(error) => self.back_off_if_retriable(&mut wait, error).await?,
            }
        }
    }

    /// Queries every broker, because each lists only the groups that it coordinates.
    async fn try_list_groups(&mut self) -> Result<BTreeMap<String, (i32, ListedGroup)>> {
        let coordinators = self.leaders_and_epochs(OFFSETS_TOPIC).await?;
        let mut all = BTreeMap::new();
        for broker in Vec::from_iter(self.broker_ids()) {
            let listed = self.call_broker(broker, &ListGroupsRequest::default()).await?;
            let code = listed.error_code;
            fail_if_retriable(code, || format!("broker {broker} is still loading group metadata"))?;
            check_error_code(format!("cannot list the groups of broker {broker}"), code, None)?;
            all.extend(listed.groups.into_iter().map(|it| (it.group_id.to_string(), (broker, it))));
        }
        self.check_coordinators_unchanged(OFFSETS_TOPIC, &coordinators).await.map(|()| all)
    }

    /// Finds a group's coordinator, and waits until it has loaded the group.
    pub async fn wait_for_group_coordinator(&mut self, group: &str) -> Result<i32> {
        Ok(self.call_describe_groups(group).await?.broker)
    }

    async fn call_describe_groups(
        &mut self,
        group: &str,
    ) -> Result<RoutedResponse<DescribeGroupsResponse>> {
        let request = DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() };
        let code = |it: &DescribeGroupsResponse| it.groups.first().map_or(0, |it| it.error_code);
        self.call_with_retries(GroupCoordinator(group), &request, code).await
    }

    /// Describes a group's state, members, offsets and lag.
    pub async fn describe_group(&mut self, name: &str) -> Result<Group> {
        let mut group = match self.describe_modern_group(name).await? {
            Some(group) => group,
            None => self.describe_classic_group(name).await?,
        };
        let (committed, shared) = match group.group_type {
            SHARE => (GroupOffsets::new(), self.share_positions(name).await?),
            _ => (self.committed_offsets(name).await?, BTreeMap::new()),
        };
        let assigned = group.members.iter().flat_map(|member| member.partitions.iter().cloned());
        let partitions: BTreeSet<PartitionName> =
            committed.keys().chain(shared.keys()).cloned().chain(assigned).collect();
        let topics: BTreeSet<String> = partitions.iter().map(|(topic, _)| topic.clone()).collect();
        let topics: Vec<String> = topics.into_iter().collect();
        let metadata = self.metadata(Some(&topics)).await?;
        let ends = self.list_uncommitted_offsets(&metadata, LATEST).await?;
        let markers = self.count_markers_in_small_backlogs(&metadata, &committed, &ends).await;
        let offset = |name: PartitionName| {
            let owns = |member: &&Member| member.partitions.contains(&name);
            let committed = committed.get(&name).copied();
            let end = ends.get(&name).and_then(|end| end.as_ref().ok()).copied();
            let markers = markers.get(&name).copied().unwrap_or(0);
            let lag = committed.zip(end).map(|(committed, end)| (end - committed - markers).max(0));
            let (committed, lag) =
                shared.get(&name).map_or((committed, lag), |it| (it.start_offset, it.lag));
            PartitionOffset {
                committed,
                end,
                lag,
                member: group.members.iter().find(owns).map(|member| member.id.clone()),
                topic: name.0,
                partition: name.1,
            }
        };
        group.offsets = partitions.into_iter().map(offset).collect();
        group.lag = group.offsets.iter().filter_map(|offset| offset.lag).sum();
        Ok(group)
    }

    /// Describes a group of the types that DescribeGroups does not find.
    async fn describe_modern_group(&mut self, group: &str) -> Result<Option<Group>> {
        if let found @ Some(_) = self.describe_consumer_group(group).await? {
            return Ok(found);
        }
        match self.describe_share_group(group).await? {
            None => self.describe_streams_group(group).await,
            found => Ok(found),
        }
    }

    /// Describes a KIP-848 group. `None` for a classic group, or if the broker does not support
    /// ConsumerGroupDescribe.
    async fn describe_consumer_group(&mut self, group: &str) -> Result<Option<Group>> {
        let request =
            ConsumerGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
        let code =
            |it: &ConsumerGroupDescribeResponse| it.groups.first().map_or(0, |it| it.error_code);
        let routed = self.call_with_retries(GroupCoordinator(group), &request, code).await;
        let Some(RoutedResponse { broker: coordinator, response, .. }) =
            found_unless_other_type(routed, code)?
        else {
            return Ok(None);
        };
        let found = response.groups.first().context("the response does not include the group")?;
        check_error_code(
            format!("cannot describe group '{group}'"),
            found.error_code,
            found.error_message.as_deref(),
        )?;
        let names = |topics: &[TopicPartitions]| {
            let all = topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|partition| (topic.topic_name.to_string(), *partition))
            });
            all.collect()
        };
        let members = found.members.iter().map(|member| Member {
            id: member.member_id.to_string(),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            partitions: names(&member.assignment.topic_partitions),
            instance_id: member.instance_id.as_deref().map(str::to_owned),
            reconciliation: Some(Reconciliation {
                protocol: match member.member_type {
                    0 => "classic",
                    1 => "consumer",
                    _ => "unknown",
                },
                epoch: member.member_epoch,
                target_partitions: names(&member.target_assignment.topic_partitions),
            }),
            tasks: None,
        });
        Ok(Some(Group {
            group: group.to_owned(),
            state: found.group_state.to_string(),
            group_type: "consumer",
            protocol: found.assignor_name.to_string(),
            coordinator,
            members: members.collect(),
            offsets: Vec::new(),
            lag: 0,
        }))
    }

    async fn describe_classic_group(&mut self, group: &str) -> Result<Group> {
        let RoutedResponse { broker: coordinator, response, .. } =
            self.call_describe_groups(group).await?;
        let found = response
            .groups
            .into_iter()
            .next()
            .context("the response does not include the group")?;
        let what = format!("cannot describe group '{group}'");
        check_error_code(&what, found.error_code, found.error_message.as_deref())?;
        // Treat the state Dead as not found, because older brokers report a nonexistent group that
        // way.
        if found.group_state == "Dead" {
            bail!("{what}: the group does not exist; run `janus groups list` to list groups");
        }
        let members = found.members.iter().map(|member| Member {
            id: member.member_id.to_string(),
            client_id: member.client_id.to_string(),
            host: member.client_host.to_string(),
            partitions: decode_assignment(member.member_assignment.clone()),
            instance_id: member.group_instance_id.as_deref().map(str::to_owned),
            reconciliation: None,
            tasks: None,
        });
        Ok(Group {
            group: group.to_owned(),
            state: found.group_state.to_string(),
            group_type: "classic",
            protocol: found.protocol_data.to_string(),
            coordinator,
            members: members.collect(),
            offsets: Vec::new(),
            lag: 0,
        })
    }

    /// Every offset that a group has committed.
    pub async fn committed_offsets(&mut self, group: &str) -> Result<GroupOffsets> {
        let metadata = self.metadata(None).await?;
        let wanted =
            OffsetFetchRequestGroup { group_id: group.into(), topics: None, ..Default::default() };
        let request = OffsetFetchRequest { groups: vec![wanted], ..Default::default() };
        let code =
            |response: &OffsetFetchResponse| response.groups.first().map_or(0, |it| it.error_code);
        let response =
            self.call_with_retries(GroupCoordinator(group), &request, code).await?.response;
        let found = response.groups.first().context("the response does not include the group")?;
        check_error_code(
            format!("cannot read the offsets of group '{group}'"),
            found.error_code,
            None,
        )?;
        let mut committed = BTreeMap::new();
        for topic in &found.topics {
            // Look up the topic name, because newer OffsetFetch versions return only the topic ID.
            let named = metadata.topics.iter().find(|it| it.topic_id == topic.topic_id);
            let name = match named.and_then(|topic| topic.name.as_ref()) {
                Some(name) if topic.name.is_empty() => name.to_string(),
                _ => topic.name.to_string(),
            };
            for it in topic.partitions.iter().filter(|it| it.committed_offset >= 0) {
                committed.insert((name.clone(), it.partition_index), it.committed_offset);
            }
        }
        Ok(committed)
    }

    /// Computes, without committing them, the offsets for resetting a group to `position` in a
    /// topic or partition.
    pub async fn plan_reset(
        &mut self,
        group: &str,
        topic: &str,
        partition: Option<i32>,
        position: Position,
    ) -> Result<OffsetReset> {
        let mut metadata = self.metadata(Some(&[topic.to_owned()])).await?;
        restrict_to_partition(&mut metadata, topic, partition)?;
        let is_share_group = self.is_share_group(group).await?;
        let before = match is_share_group {
            true => self.share_start_offsets(group).await?,
            false => self.committed_offsets(group).await?,
        };
        let first = self.wait_for_all_offsets(&metadata, EARLIEST, Isolation::Uncommitted).await?;
        let end = self.wait_for_all_offsets(&metadata, LATEST, Isolation::Uncommitted).await?;
        let at_time = match position {
            Position::TimestampMs(time_ms) => {
                self.wait_for_all_offsets(&metadata, time_ms, Isolation::Uncommitted).await?
            }
            _ => BTreeMap::new(),
        };
        let mut after = BTreeMap::new();
        for (name, end) in end {
            let first = first.get(&name).copied().unwrap_or(0);
            let target = match position {
                Position::Earliest => first,
                Position::Latest => end,
                Position::Offset(offset) => offset,
                Position::Shift(by) => {
                    before.get(&name).copied().unwrap_or(first).saturating_add(by)
                }
                // ListOffsets returns -1 if no record is at or after the timestamp. Use the end
                // offset in that case.
                Position::TimestampMs(_) => {
                    at_time.get(&name).copied().filter(|it| *it >= 0).unwrap_or(end)
                }
            };
            after.insert(name, target.clamp(first, end));
        }
        Ok(OffsetReset { before, after, is_share_group })
    }

    pub async fn apply_reset(&mut self, group: &str, reset: &OffsetReset) -> Result<()> {
        match reset.is_share_group {
            true => self.reset_share_offsets(group, &reset.after).await,
            false => self.commit_offsets(group, &reset.after).await,
        }
    }

    /// Commits offsets on behalf of an empty group.
    pub async fn commit_offsets(&mut self, group: &str, offsets: &GroupOffsets) -> Result<()> {
        let mut topics: BTreeMap<&str, Vec<OffsetCommitRequestPartition>> = BTreeMap::new();
        for ((topic, partition), offset) in offsets {
            topics.entry(topic).or_default().push(OffsetCommitRequestPartition {
                partition_index: *partition,
                committed_offset: *offset,
                // Send empty offset metadata, because some brokers reject null.
                committed_metadata: Some("".into()),
                ..Default::default()
            });
        }
        let names: Vec<String> = topics.keys().map(ToString::to_string).collect();
        let metadata = self.metadata(Some(&names)).await?;
        let id = |name: &str| {
            let topic = metadata.topics.iter().find(|topic| topic.name.as_deref() == Some(name));
            topic.map(|topic| topic.topic_id).unwrap_or_default()
        };
        let topics = topics.into_iter().map(|(name, partitions)| OffsetCommitRequestTopic {
            name: name.into(),
            topic_id: id(name),
            partitions,
        });
        let request = OffsetCommitRequest {
            group_id: group.into(),
            topics: topics.collect(),
            ..Default::default()
        };
        let code = |response: &OffsetCommitResponse| {
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.map(|partition| partition.error_code).find(|code| *code != 0).unwrap_or(0)
        };
        let response =
            self.call_with_retries(GroupCoordinator(group), &request, code).await?.response;
        for it in response.topics.iter().flat_map(|topic| &topic.partitions) {
            let partition = it.partition_index;
            let what =
                format!("cannot commit the offset of partition {partition} for group '{group}'");
            check_error_code(what, it.error_code, None)?;
        }
        let answered = response.topics.iter().flat_map(|topic| {
            // Look up the topic name, because newer OffsetCommit versions return only the topic ID.
            let by_id = request.topics.iter().find(|it| it.topic_id == topic.topic_id);
            let name = by_id.filter(|_| topic.name.is_empty()).map_or(&topic.name, |it| &it.name);
            topic.partitions.iter().map(|it| (name.to_string(), it.partition_index))
        });
        require_each(offsets.keys().cloned(), answered, |(topic, partition)| {
            format!("cannot confirm the offset of {topic}-{partition} for group '{group}'")
        })
    }

    /// Removes all members of a group, as the expiry of their sessions would.
    pub async fn remove_group_members(&mut self, group: &str) -> Result<()> {
        let described = match self.describe_modern_group(group).await? {
            Some(it) if it.group_type == SHARE => return self.remove_share_members(&it).await,
            Some(it) if it.group_type == STREAMS => return self.remove_streams_members(&it).await,
            Some(described) => described,
            None => self.describe_classic_group(group).await?,
        };
        let members = Vec::from_iter(described.members.iter().map(|it| MemberIdentity {
            member_id: it.id.as_str().into(),
            group_instance_id: it.instance_id.as_deref().map(Into::into),
            reason: None,
        }));
        if members.is_empty() {
            return Ok(());
        }
        let request = LeaveGroupRequest { group_id: group.into(), members, ..Default::default() };
        let routed =
            self.call_with_retries(GroupCoordinator(group), &request, |it| it.error_code).await?;
        let what = format!("cannot remove the members of group '{group}'");
        check_error_code(&what, routed.response.error_code, None)?;
        let results = routed.response.members;
        // An unknown member has left meanwhile.
        for it in results.iter().filter(|it| it.error_code != ErrorCode::UnknownMemberId.code()) {
            check_error_code(&what, it.error_code, None)?;
        }
        require_count(&what, request.members.len(), results.len())
    }

    /// Deletes a group that has no members, and its offsets.
    pub async fn delete_group(&mut self, group: &str) -> Result<()> {
        let request = DeleteGroupsRequest { groups_names: vec![group.into()] };
        let code = |response: &DeleteGroupsResponse| {
            response.results.first().map_or(0, |result| result.error_code)
        };
        let before = self.call_describe_groups(group).await?.response.groups;
        let existed = before.iter().any(|it| it.error_code == 0 && it.group_state != "Dead");
        let existed = existed || matches!(self.describe_modern_group(group).await, Ok(Some(_)));
        let RoutedResponse { response, is_repeated, .. } =
            self.call_with_retries(GroupCoordinator(group), &request, code).await?;
        let result = response.results.first().context("the response does not include the group")?;
        if is_repeated && existed && result.error_code == ErrorCode::GroupIdNotFound.code() {
            return Ok(());
        }
        check_error_code(format!("cannot delete group '{group}'"), result.error_code, None)
    }
}

/// The response to a request that describes one type of group. `None` if the group has another type,
/// or the cluster lacks this one.
fn found_unless_other_type<R>(
    routed: Result<RoutedResponse<R>>,
    code: impl Fn(&R) -> i16,
) -> Result<Option<RoutedResponse<R>>> {
    let routed = match routed {
        Err(error) if matches!(error.downcast_ref(), Some(ClientError::Unsupported { .. })) => {
            return Ok(None);
        }
        routed => routed?,
    };
    let is_other = matches!(
        code(&routed.response).into(),
        ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion | ErrorCode::InvalidGroupId
    );
    Ok((!is_other).then_some(routed))
}

/// Decodes a member's assignment. Empty if it does not use the consumer protocol.
fn decode_assignment(bytes: bytes::Bytes) -> Vec<PartitionName> {
    let Ok(assignment) = ConsumerProtocolAssignment::from_versioned(bytes) else {
        return Vec::new();
    };
    let topics = assignment
        .assigned_partitions
        .iter()
        .flat_map(|it| it.partitions.iter().map(|partition| (it.topic.to_string(), *partition)));
    topics.collect()
}

/// Formats partitions as `TOPIC-PARTITION`.
pub fn partition_names(partitions: &[PartitionName]) -> Vec<String> {
    partitions.iter().map(|(topic, partition)| format!("{topic}-{partition}")).collect()
}

fn serialize_partition_names<S: serde::Serializer>(
    partitions: &[PartitionName],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    partition_names(partitions).serialize(serializer)
}

/// Restricts `metadata` to the requested partition, if any. Fails if the topic or partition does
/// not exist.
fn restrict_to_partition(
    metadata: &mut MetadataResponse,
    name: &str,
    partition: Option<i32>,
) -> Result<()> {
    let topic = metadata.topics.first_mut().context("the response does not include the topic")?;
    check_error_code(format!("cannot find topic '{name}'"), topic.error_code, None)?;
    if let Some(partition) = partition {
        topic.partitions.retain(|it| it.partition_index == partition);
        if topic.partitions.is_empty() {
            bail!("topic '{name}' has no partition {partition}");
        }
    }
    Ok(())
}
