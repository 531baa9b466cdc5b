//! Offsets that a client commits for a group, without being its member.

use kafka::messages::offset_commit::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka::messages::offset_fetch::OffsetFetchRequestTopic;
use kafka::messages::{OffsetCommitRequest, OffsetFetchRequest};

use super::wire::{Failure, accept};
use super::{Client, is_cut_off};
use crate::history::Partition;
use crate::judge::now;
use crate::kernel::{MILLISECOND, Time};

/// How long a deposed group coordinator may keep responding to clients: one second after its
/// followers' last fetch, plus the time that a failover takes.
const REPLACED_MAX: Time = 1_500 * MILLISECOND;

impl Client {
    pub(super) async fn commit(&mut self, group: &str, of: &Partition) {
        let wish = format!("commit {of} for group {group}");
        let done = self.insist(&wish, &of.topic, async |it: &mut Self| {
            let coordinator = it.wire.coordinator(group).await?;
            let before = it.topic_id(&of.topic);
            let position =
                before.and_then(|id| it.positions.get(&(id, of.index)).copied()).unwrap_or(0);
            let number = it.evidence.borrow_mut().commits();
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
            let answer = it.wire.ask(coordinator, &request, 8).await;
            let answer = it.heed_coordinator(group, answer)?;
            let mut codes =
                answer.topics.iter().flat_map(|it| &it.partitions).map(|it| it.error_code);
            let refused = codes.try_for_each(accept);
            it.heed_coordinator(group, refused)?;
            if let Some(topic) = before.filter(|_| it.topic_id(&of.topic) == before) {
                it.evidence.borrow_mut().committed(number, topic);
            }
            Ok(position)
        });
        if let Some(position) = done.await {
            self.tell(format!("committed {position} of {of} for group {group}"));
        }
    }

    pub(super) async fn ask_committed(&mut self, group: &str, of: &Partition) {
        let wish = format!("fetch the committed offset of group {group} for {of}");
        let told = self.insist(&wish, &of.topic, async |it: &mut Self| {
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
            let answer = it.wire.ask(coordinator, &request, 7).await;
            let answer = it.heed_coordinator(group, answer)?;
            let refused = accept(answer.error_code);
            it.heed_coordinator(group, refused)?;
            let Some(found) = answer.topics.first().and_then(|it| it.partitions.first()) else {
                return Ok(-1);
            };
            accept(found.error_code)?;
            let number = found.metadata.as_deref().and_then(|it| it.parse().ok());
            if let (Some(number), Some(topic)) = (number, before)
                && !it.may_miss_deletions(coordinator)
            {
                it.evidence.borrow_mut().saw_committed(number, topic, group, of);
            }
            Ok(found.committed_offset)
        });
        if let Some(offset) = told.await {
            self.tell(format!("group {group} has committed {offset} of {of}"));
        }
    }

    /// Whether `broker` may have missed a topic deletion: it is cut off by a network partition, but
    /// may still be acting as a group coordinator.
    fn may_miss_deletions(&self, broker: i32) -> bool {
        let image = self.metadata.image();
        let Some(topic) = image.topics.get("__consumer_offsets") else { return false };
        let mut leaders =
            (0..topic.partitions).filter_map(|it| self.metadata.leading(topic.id, it));
        is_cut_off(broker)
            && leaders.any(|(leader, since)| {
                leader.is_none_or(|it| it == broker) || now() < since + REPLACED_MAX
            })
    }

    /// Passes a coordinator's response through. On an error, clears the cached coordinator of
    /// `group`, because it may have moved.
    fn heed_coordinator<T>(
        &mut self,
        group: &str,
        answer: Result<T, Failure>,
    ) -> Result<T, Failure> {
        answer.inspect_err(|_| self.wire.forget_coordinator(group))
    }
}
