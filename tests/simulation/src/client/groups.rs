//! Offsets that a client commits for a group, without being its member.

use kafka::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka::messages::offset_fetch::OffsetFetchRequestTopic;
use kafka::messages::{OffsetCommitRequest, OffsetFetchRequest};

use super::wire::{RequestError, check_error_code};
use super::{Client, is_partitioned};
use crate::history::Partition;
use crate::judge::now;
use crate::kernel::{MILLISECOND, Time};

/// How long a deposed group coordinator may keep responding to clients: one second after its
/// followers' last fetch, plus the time that a failover takes.
const REPLACED_MAX: Time = 1_500 * MILLISECOND;

impl Client {
    pub(super) async fn commit_offset(&mut self, group: &str, of: &Partition) {
        let action = format!("commit {of} for group {group}");
        let done = self.with_retries(&action, &of.topic, async |it: &mut Self| {
            let coordinator = it.wire.coordinator(group).await?;
            let before = it.topic_id(&of.topic);
            let position =
                before.and_then(|id| it.positions.get(&(id, of.index)).copied()).unwrap_or(0);
            let number = it.evidence.borrow_mut().begin_offset_commit();
            let partition = OffsetCommitRequestPartition {
                partition_index: of.index,
                committed_offset: position,
                committed_leader_epoch: -1,
                committed_metadata: Some(number.to_string().into()),
            };
            let topic = OffsetCommitRequestTopic {
                name: of.topic.as_str().into(),
                partitions: vec![partition],
                ..Default::default()
            };
            let request = OffsetCommitRequest {
                group_id: group.into(),
                generation_id_or_member_epoch: -1,
                retention_time_ms: -1,
                topics: vec![topic],
                ..Default::default()
            };
            let response = it.wire.call(coordinator, &request, 8).await;
            let response = it.forget_coordinator_on_error(group, response)?;
            let mut codes =
                response.topics.iter().flat_map(|it| &it.partitions).map(|it| it.error_code);
            let refused = codes.try_for_each(check_error_code);
            it.forget_coordinator_on_error(group, refused)?;
            if let Some(topic) = before.filter(|_| it.topic_id(&of.topic) == before) {
                it.evidence.borrow_mut().record_commit_success(number, topic);
            }
            Ok(position)
        });
        if let Some(position) = done.await {
            self.log_event(format!("committed {position} of {of} for group {group}"));
        }
    }

    pub(super) async fn check_committed_offset(&mut self, group: &str, of: &Partition) {
        let action = format!("fetch the committed offset of group {group} for {of}");
        let told = self.with_retries(&action, &of.topic, async |it: &mut Self| {
            let coordinator = it.wire.coordinator(group).await?;
            let before = it.topic_id(&of.topic);
            let topic = OffsetFetchRequestTopic {
                name: of.topic.as_str().into(),
                partition_indexes: vec![of.index],
            };
            let request = OffsetFetchRequest {
                group_id: group.into(),
                topics: Some(vec![topic]),
                ..Default::default()
            };
            let response = it.wire.call(coordinator, &request, 7).await;
            let response = it.forget_coordinator_on_error(group, response)?;
            let refused = check_error_code(response.error_code);
            it.forget_coordinator_on_error(group, refused)?;
            let Some(found) = response.topics.first().and_then(|it| it.partitions.first()) else {
                return Ok(-1);
            };
            check_error_code(found.error_code)?;
            let number = found.metadata.as_deref().and_then(|it| it.parse().ok());
            if let (Some(number), Some(topic)) = (number, before)
                && !it.may_miss_deletions(coordinator)
            {
                it.evidence.borrow_mut().check_committed_offset(number, topic, group, of);
            }
            Ok(found.committed_offset)
        });
        if let Some(offset) = told.await {
            self.log_event(format!("group {group} has committed {offset} of {of}"));
        }
    }

    /// Whether `broker` may have missed a topic deletion: it is cut off by a network partition, but
    /// may still be acting as a group coordinator.
    fn may_miss_deletions(&self, broker: i32) -> bool {
        let image = self.metadata.image();
        let Some(topic) = image.topics.get("__consumer_offsets") else { return false };
        let mut leaders = (0..topic.partitions)
            .filter_map(|it| self.metadata.leader_and_election_time(topic.id, it));
        is_partitioned(broker)
            && leaders.any(|(leader, since)| {
                leader.is_none_or(|it| it == broker) || now() < since + REPLACED_MAX
            })
    }

    /// Passes a coordinator's response through. On an error, clears the cached coordinator of
    /// `group`, because it may have moved.
    fn forget_coordinator_on_error<T>(
        &mut self,
        group: &str,
        response: Result<T, RequestError>,
    ) -> Result<T, RequestError> {
        response.inspect_err(|_| self.wire.forget_coordinator(group))
    }
}
