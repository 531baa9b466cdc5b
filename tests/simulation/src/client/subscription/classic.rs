//! The classic protocol with eager rebalancing: a member gives up all partitions before it joins
//! again.

use std::collections::BTreeSet;

use kafka::messages::consumer_protocol_assignment::TopicPartition;
use kafka::messages::join_group::JoinGroupRequestProtocol;
use kafka::messages::sync_group::SyncGroupRequestAssignment;
use kafka::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupRequest,
    JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
};
use kafka::{Data, ErrorCode};

use super::Subscriber;
use crate::client::wire::{RequestError, check_error_code};
use crate::history::GroupMemberSpec;
use crate::judge::now;

const PROTOCOL_VERSION: i16 = 1;

impl Subscriber<'_> {
    pub(super) async fn classic_heartbeat(&mut self) -> Result<(), RequestError> {
        if self.epoch == 0 || self.known_partitions != self.topic_partitions() {
            self.reset_membership();
            let joined = self.join().await?;
            return self.sync(joined).await;
        }
        let (group, sent) = (&self.config.group, now());
        let request = HeartbeatRequest {
            group_id: group.as_str().into(),
            generation_id: self.epoch,
            member_id: self.id.clone(),
            ..Default::default()
        };
        self.client.wire.call_coordinator(group, &request, 3, |it| it.error_code).await?;
        self.record_ownership(self.owned.clone(), sent);
        Ok(())
    }

    pub(super) async fn classic_leave(&mut self) -> Result<(), RequestError> {
        let group = &self.config.group;
        let request = LeaveGroupRequest {
            group_id: group.as_str().into(),
            member_id: self.id.clone(),
            ..Default::default()
        };
        self.client.wire.call_coordinator(group, &request, 2, |it| it.error_code).await.map(drop)
    }

    async fn join(&mut self) -> Result<JoinGroupResponse, RequestError> {
        let GroupMemberSpec { group, topic, .. } = self.config;
        let subscription = ConsumerProtocolSubscription {
            topics: vec![topic.as_str().into()],
            ..Default::default()
        };
        let metadata = subscription.to_versioned(PROTOCOL_VERSION).expect("a valid subscription");
        let request = JoinGroupRequest {
            group_id: group.as_str().into(),
            session_timeout_ms: GroupMemberSpec::SESSION_MS as i32,
            rebalance_timeout_ms: GroupMemberSpec::SESSION_MS as i32,
            member_id: self.id.clone(),
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol { name: "roundrobin".into(), metadata }],
            ..Default::default()
        };
        let response = self.client.wire.call_coordinator(group, &request, 5, |it| {
            match ErrorCode::from(it.error_code) {
                ErrorCode::MemberIdRequired => 0,
                _ => it.error_code,
            }
        });
        let response = response.await?;
        self.id = response.member_id.clone();
        check_error_code(response.error_code).map(|()| response)
    }

    async fn sync(&mut self, joined: JoinGroupResponse) -> Result<(), RequestError> {
        let GroupMemberSpec { group, topic, .. } = self.config;
        self.known_partitions = self.topic_partitions();
        // Compute the assignments if this member is the group leader. Other members get an empty
        // member list.
        let assignments = joined.members.iter().enumerate().map(|(index, member)| {
            let partitions = self.known_partitions.iter().skip(index).step_by(joined.members.len());
            let assigned = TopicPartition {
                topic: topic.as_str().into(),
                partitions: partitions.map(|it| it.1).collect(),
            };
            let assignment =
                ConsumerProtocolAssignment { assigned_partitions: vec![assigned], user_data: None };
            let assignment = assignment.to_versioned(PROTOCOL_VERSION).expect("a valid assignment");
            SyncGroupRequestAssignment { member_id: member.member_id.clone(), assignment }
        });
        let request = SyncGroupRequest {
            group_id: group.as_str().into(),
            generation_id: joined.generation_id,
            member_id: self.id.clone(),
            assignments: assignments.collect(),
            ..Default::default()
        };
        let sent = now();
        let response =
            self.client.wire.call_coordinator(group, &request, 3, |it| it.error_code).await?;
        let assignment = ConsumerProtocolAssignment::from_versioned(response.assignment);
        let topics = assignment
            .map_err(|error| RequestError::Silence(error.to_string()))?
            .assigned_partitions;
        let topic_id = self.client.topic_id(topic).unwrap_or_default();
        let owned: BTreeSet<_> =
            topics.iter().flat_map(|it| &it.partitions).map(|it| (topic_id, *it)).collect();
        self.epoch = joined.generation_id;
        self.record_ownership(owned, sent);
        Ok(())
    }
}
