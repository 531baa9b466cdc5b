//! Share groups: their members, start offsets and lag, and resets.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use kafka::ErrorCode;
use kafka::messages::alter_share_group_offsets::*;
use kafka::messages::describe_share_group_offsets::*;
use kafka::messages::{
    ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupHeartbeatRequest,
};

use super::{Group, GroupOffsets, Member, found_unless_other_type};
use crate::Destination::GroupCoordinator;
use crate::outcomes::require_each;
use crate::share_consumer::LEAVE_EPOCH;
use crate::{Client, PartitionName, RoutedResponse, check_error_code};

/// The group type of share groups.
pub const SHARE: &str = "share";

/// A share group's progress in one partition.
#[derive(Clone, Copy, Debug)]
pub struct SharePosition {
    /// The first offset that is not finished. `None` until a consumer has fetched.
    pub start_offset: Option<i64>,
    /// The records from the start offset on that are not finished.
    pub lag: Option<i64>,
}

impl Client {
    pub async fn is_share_group(&mut self, group: &str) -> Result<bool> {
        Ok(self.describe_share_group(group).await?.is_some())
    }

    /// Describes a share group's members. `None` if there is no share group of this name.
    pub(super) async fn describe_share_group(&mut self, group: &str) -> Result<Option<Group>> {
        let request =
            ShareGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
        let code =
            |it: &ShareGroupDescribeResponse| it.groups.first().map_or(0, |it| it.error_code);
        let routed = self.call_with_retries(GroupCoordinator(group), &request, code).await;
        let Some(RoutedResponse { broker: coordinator, response, .. }) =
            found_unless_other_type(routed, code)?
        else {
            return Ok(None);
        };
        let found = response.groups.first().context("the response does not include the group")?;
        let what = format!("cannot describe group '{group}'");
        check_error_code(what, found.error_code, found.error_message.as_deref())?;
        let members = found.members.iter().map(|member| {
            let partitions = member.assignment.topic_partitions.iter().flat_map(|topic| {
                topic.partitions.iter().map(|partition| (topic.topic_name.to_string(), *partition))
            });
            Member {
                id: member.member_id.to_string(),
                client_id: member.client_id.to_string(),
                host: member.client_host.to_string(),
                partitions: partitions.collect(),
                instance_id: None,
                reconciliation: None,
                tasks: None,
            }
        });
        Ok(Some(Group {
            group: group.to_owned(),
            state: found.group_state.to_string(),
            group_type: SHARE,
            protocol: found.assignor_name.to_string(),
            coordinator,
            members: members.collect(),
            offsets: Vec::new(),
            lag: 0,
        }))
    }

    /// Sends each member's last heartbeat for it, because no request removes a member of a share group.
    pub(super) async fn remove_share_members(&mut self, described: &Group) -> Result<()> {
        let group = described.group.as_str();
        for member in &described.members {
            let request = ShareGroupHeartbeatRequest {
                group_id: group.into(),
                member_id: member.id.as_str().into(),
                member_epoch: LEAVE_EPOCH,
                ..Default::default()
            };
            let call =
                self.call_with_retries(GroupCoordinator(group), &request, |it| it.error_code);
            let code = call.await?.response.error_code;
            if code != ErrorCode::UnknownMemberId.code() {
                check_error_code(format!("cannot remove a member of group '{group}'"), code, None)?;
            }
        }
        Ok(())
    }

    /// A share group's position in each partition for which it has state.
    pub async fn share_positions(
        &mut self,
        group: &str,
    ) -> Result<BTreeMap<PartitionName, SharePosition>> {
        let wanted = DescribeShareGroupOffsetsRequestGroup { group_id: group.into(), topics: None };
        let request = DescribeShareGroupOffsetsRequest { groups: vec![wanted] };
        // A partition without a leader has an error and a start offset. Only its lag is unknown.
        let code = |response: &DescribeShareGroupOffsetsResponse| {
            let partitions =
                response.groups.iter().flat_map(|it| &it.topics).flat_map(|it| &it.partitions);
            let codes = partitions.filter(|it| it.start_offset < 0).map(|it| it.error_code);
            response
                .groups
                .iter()
                .map(|it| it.error_code)
                .chain(codes)
                .find(|it| *it != 0)
                .unwrap_or(0)
        };
        let response =
            self.call_with_retries(GroupCoordinator(group), &request, code).await?.response;
        let found = response.groups.first().context("the response does not include the group")?;
        let what = format!("cannot read the offsets of group '{group}'");
        check_error_code(what, code(&response), found.error_message.as_deref())?;
        let known = |value: i64| (value >= 0).then_some(value);
        let positions = found.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| {
                let position =
                    SharePosition { start_offset: known(it.start_offset), lag: known(it.lag) };
                ((topic.topic_name.to_string(), it.partition_index), position)
            })
        });
        Ok(positions.collect())
    }

    pub async fn share_start_offsets(&mut self, group: &str) -> Result<GroupOffsets> {
        let positions = self.share_positions(group).await?.into_iter();
        Ok(positions.filter_map(|(name, it)| Some((name, it.start_offset?))).collect())
    }

    /// Sets the start offsets of an empty share group, which is created if it does not exist. The
    /// records from there on are delivered again.
    pub async fn reset_share_offsets(&mut self, group: &str, offsets: &GroupOffsets) -> Result<()> {
        let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (&(ref topic, partition_index), &start_offset) in offsets {
            let partition =
                AlterShareGroupOffsetsRequestPartition { partition_index, start_offset };
            topics.entry(topic).or_default().push(partition);
        }
        let topics = topics.into_iter().map(|(name, partitions)| {
            AlterShareGroupOffsetsRequestTopic { topic_name: name.into(), partitions }
        });
        let request =
            AlterShareGroupOffsetsRequest { group_id: group.into(), topics: topics.collect() };
        let code = |response: &AlterShareGroupOffsetsResponse| {
            let codes =
                response.responses.iter().flat_map(|it| &it.partitions).map(|it| it.error_code);
            [response.error_code].into_iter().chain(codes).find(|it| *it != 0).unwrap_or(0)
        };
        let response =
            self.call_with_retries(GroupCoordinator(group), &request, code).await?.response;
        let what = format!("cannot reset the offsets of share group '{group}'");
        check_error_code(what, code(&response), response.error_message.as_deref())?;
        let answered = response.responses.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| (topic.topic_name.to_string(), it.partition_index))
        });
        require_each(offsets.keys().cloned(), answered, |(topic, partition)| {
            format!("cannot confirm the offset of {topic}-{partition} for share group '{group}'")
        })
    }
}
