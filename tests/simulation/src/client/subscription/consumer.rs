//! The consumer protocol of KIP-848, and what the streams protocol has in common with it.

use std::collections::BTreeSet;

use kafka::messages::consumer_group_heartbeat::TopicPartitions;
use kafka::messages::{ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse};

use super::Subscriber;
use crate::client::wire::RequestError;
use crate::history::{GroupMemberSpec, MemberKind};
use crate::judge::{LogId, now};

const LEAVE_EPOCH: i32 = -1;
const STATIC_LEAVE_EPOCH: i32 = -2;

impl Subscriber<'_> {
    /// Sends a heartbeat, and acknowledges a new assignment at once.
    pub(super) async fn consumer_heartbeat(&mut self) -> Result<(), RequestError> {
        let (epoch, before) = (self.epoch, self.owned.clone());
        self.exchange_heartbeat().await?;
        // Save the assignment that the next heartbeat acknowledges. That heartbeat's response may
        // revoke more partitions, but the member owns them until it acknowledges the revocation.
        let acknowledged = self.owned.clone();
        if acknowledged != before {
            self.exchange_heartbeat().await?;
        }
        let revoked =
            before.iter().find(|old| acknowledged.union(&self.owned).all(|it| it.1 != old.1));
        if let Some((_, index)) = revoked.filter(|_| self.epoch > epoch) {
            if self.config.kind.is_stream_thread() {
                self.client.evidence.borrow_mut().reached.add("task-revoked");
            }
            self.check_fenced_commit(*index, epoch).await;
        }
        Ok(())
    }

    pub(super) async fn consumer_leave(&mut self) -> Result<(), RequestError> {
        let epoch = if self.config.kind.is_static() { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH };
        if self.config.kind.is_stream_thread() {
            return self.streams_leave(epoch).await;
        }
        self.send_heartbeat(self.minimal_request(epoch)).await.map(drop)
    }

    async fn exchange_heartbeat(&mut self) -> Result<(), RequestError> {
        if self.config.kind.is_stream_thread() {
            return self.exchange_streams_heartbeat().await;
        }
        let request = match std::mem::take(&mut self.is_in_sync) {
            true => self.minimal_request(self.epoch),
            false => self.full_request(),
        };
        let sent = now();
        let response = self.send_heartbeat(request).await?;
        let assigned: BTreeSet<LogId> = match &response.assignment {
            Some(assignment) => {
                let topics = assignment.topic_partitions.iter();
                topics
                    .flat_map(|topic| topic.partitions.iter().map(|it| (topic.topic_id, *it)))
                    .collect()
            }
            None => self.owned.clone(),
        };
        self.is_in_sync = assigned == self.owned;
        self.epoch = response.member_epoch;
        self.record_ownership(assigned, sent);
        Ok(())
    }

    fn minimal_request(&self, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
        let is_static = self.config.kind == MemberKind::Static;
        ConsumerGroupHeartbeatRequest {
            group_id: self.config.group.as_str().into(),
            member_id: self.id.clone(),
            member_epoch,
            instance_id: is_static.then(|| format!("instance-{}", self.client.number).into()),
            ..Default::default()
        }
    }

    fn full_request(&self) -> ConsumerGroupHeartbeatRequest {
        let GroupMemberSpec { topic, kind, .. } = self.config;
        let owned: Vec<LogId> = self.owned.iter().copied().collect();
        let owned = owned.chunk_by(|one, other| one.0 == other.0).map(|same| TopicPartitions {
            topic_id: same[0].0,
            partitions: same.iter().map(|it| it.1).collect(),
        });
        let is_regex = *kind == MemberKind::Regex;
        ConsumerGroupHeartbeatRequest {
            rebalance_timeout_ms: GroupMemberSpec::SESSION_MS as i32,
            subscribed_topic_names: Some(if is_regex {
                Vec::new()
            } else {
                vec![topic.as_str().into()]
            }),
            subscribed_topic_regex: is_regex.then(|| format!("{topic}+").into()),
            server_assignor: (*kind == MemberKind::Range).then(|| "range".into()),
            topic_partitions: Some(owned.collect()),
            ..self.minimal_request(self.epoch)
        }
    }

    async fn send_heartbeat(
        &mut self,
        request: ConsumerGroupHeartbeatRequest,
    ) -> Result<ConsumerGroupHeartbeatResponse, RequestError> {
        self.client.wire.call_coordinator(&self.config.group, &request, 1, |it| it.error_code).await
    }
}
