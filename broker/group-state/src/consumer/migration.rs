//! Converts a classic group into a consumer group and back, each in one batch, while the members
//! keep running.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use coordinator_state::ClusterMetadataView;

use super::state::{
    ClassicProtocolState, CurrentAssignment, GroupEpoch, Member, ModernGroupChange,
};
use super::{ModernGroup, RollbackState, embedded, journal};
use crate::assignment::TargetEpoch;
use crate::config::{Config, GroupType};
use crate::context::Context;
use crate::group::{CONSUMER, ClassicGroup, ClassicGroupState};
use crate::member::Member as ClassicMember;
use crate::reply::GroupError;
use crate::request::Request;
use crate::{Name, Partitions, Record, ReplyToken, records, subscription};

/// A pending downgrade of a consumer group to a classic group. The consumer group does not change
/// until the downgrade's records are replicated.
#[derive(Debug)]
pub(crate) struct Downgrade {
    pub(crate) classic: Box<ClassicGroup>,
    /// Requests that are deferred until the classic group can serve them.
    pub(crate) parked: Vec<(ReplyToken, Request)>,
}

impl ModernGroup {
    /// Creates a modern group. If `classic` is given, that classic group is upgraded: the new
    /// group's first write deletes its record.
    pub(crate) fn create_or_upgrade(
        id: &Name,
        group_type: GroupType,
        classic: Option<&ClassicGroup>,
        config: &Config,
        cluster: &dyn ClusterMetadataView,
    ) -> Result<Self, GroupError> {
        let mut group = Self::new(id.clone(), group_type, RollbackState::New);
        let mut initial = GroupEpoch { epoch: group.state.epoch(), metadata_hash: 0 };
        if classic.is_some() {
            group.stage_record(records::group_tombstone(id));
        }
        let classic = classic.filter(|it| !it.members.is_empty());
        if group.streams.is_some() {
            // The first heartbeat writes the group's records. No running application converts.
            return classic.map_or(Ok(group), |_| Err(GroupError::NotAStreamsGroup));
        }
        if let Some(classic) = classic {
            check_upgrade(classic, config)?;
            let epoch = classic.generation_id.max(initial.epoch);
            group.convert_classic_members(classic, cluster)?;
            group.apply_change(ModernGroupChange::TargetEpoch(Some(TargetEpoch {
                epoch,
                timestamp_ms: 0,
            })));
            // If the classic group is not fully assigned, store a wrong metadata hash on purpose.
            // The mismatch forces a new target assignment, which completes the interrupted
            // rebalance.
            let hash = group.metadata_hash(cluster);
            let metadata_hash =
                if group.is_fully_assigned(classic, cluster) { hash } else { !hash };
            initial = GroupEpoch { epoch, metadata_hash };
        }
        group.apply_change(ModernGroupChange::GroupEpoch(Some(initial)));
        Ok(group)
    }

    /// Whether the classic group is stable and has assigned every subscribed partition. Being
    /// stable is not enough, because the group leader's metadata may lack new partitions.
    fn is_fully_assigned(&self, classic: &ClassicGroup, cluster: &dyn ClusterMetadataView) -> bool {
        let topics = self.state.topics.keys().filter_map(|name| cluster.topic(name));
        let partitions: usize = topics.map(|topic| topic.partitions as usize).sum();
        let assigned =
            self.state.members.keys().map(|id| self.subscribed_target(cluster, id).len());
        classic.state == ClassicGroupState::Stable && assigned.sum::<usize>() == partitions
    }

    fn convert_classic_members(
        &mut self,
        classic: &ClassicGroup,
        cluster: &dyn ClusterMetadataView,
    ) -> Result<(), GroupError> {
        let assignor = classic.protocol_name.as_deref().unwrap_or_default();
        let mut adopted = Vec::new();
        let mut taken = Partitions::new();
        // Do not carry new members over to the consumer group. They own no partitions and may not
        // have received their member ids, so they can simply rejoin.
        for member in classic.members.values().filter(|member| !member.is_new) {
            let subscription = (member.protocols.first())
                .and_then(|protocol| embedded::decode_subscription(&protocol.metadata, cluster))
                .ok_or(GroupError::CannotUpgrade("a member's subscription is malformed"))?;
            let mut target = embedded::decode_assignment(&member.assignment, assignor, cluster)?;
            target.retain(|partition| taken.insert(*partition));
            adopted.push((member, subscription, target));
        }
        let epoch = classic.generation_id;
        for (member, subscription, target) in adopted {
            // Also assign the member the partitions that its subscription reports as owned. During
            // a cooperative rebalance, a member can still own partitions that are missing from
            // every assignment.
            let claimed = subscription.owned.iter().filter(|partition| taken.insert(**partition));
            let assigned = target.iter().chain(claimed).map(|it| (*it, epoch)).collect();
            let current = CurrentAssignment {
                epoch,
                previous_epoch: epoch,
                assigned,
                ..CurrentAssignment::default()
            };
            let converted = Member {
                instance_id: member.group_instance_id.clone(),
                rack_id: subscription.rack_id,
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                topics: subscription.topics,
                pattern: None,
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                assignor: None,
                classic: Some(ClassicProtocolState {
                    session_timeout_ms: member.session_timeout_ms,
                    protocols: member.protocols.clone(),
                }),
            };
            self.apply_change(ModernGroupChange::Member(member.id.clone(), Some(converted)));
            self.apply_change(ModernGroupChange::Target(member.id.clone(), Some(Arc::new(target))));
            self.apply_change(ModernGroupChange::Current(
                member.id.clone(),
                Some(Arc::new(current)),
            ));
        }
        Ok(())
    }

    /// Downgrades the group to a classic group if the request or timeout being handled leaves only
    /// classic members. The downgrade is written together with the changes of that request or
    /// timeout.
    pub(crate) fn downgrade_if_all_classic(
        &mut self,
        context: &Context,
        cluster: &dyn ClusterMetadataView,
    ) {
        let (config, members) = (&context.config, self.state.members.len());
        let is_wanted = self.has_staged_records()
            && config.consumer.allows_downgrade
            && self.state.classic_members == members
            && (1..=config.group_max_size).contains(&members);
        if !is_wanted {
            return;
        }
        let Some(mut classic) = self.to_classic(context, cluster) else { return };
        let assignments: BTreeMap<Name, Bytes> =
            classic.members.values().map(|it| (it.id.clone(), it.assignment.clone())).collect();
        // Write the classic group's record without a leader. A coordinator that loads such a record
        // after a failover starts a rebalance, which must follow every downgrade.
        let leader = classic.leader.take();
        let mut batch = self.tombstones();
        batch.push(records::group_metadata_record(&classic, &assignments));
        classic.leader = leader;
        // Downgrade only if all records fit into one batch. A larger group stays a consumer group.
        if batch.iter().map(journal::record_size).sum::<usize>() <= config.write_bytes_max {
            self.start_downgrade(classic, batch);
        }
    }

    /// Converts an empty group to a classic group, which every migration policy allows.
    pub(crate) fn downgrade_empty(&mut self, context: &mut Context) {
        let classic = ClassicGroup::new(self.id.clone(), context.wall_ms);
        let mut batch = self.tombstones();
        batch.push(records::new_group_record(&classic));
        self.start_downgrade(classic, batch);
        self.queue_staged_batch(context);
    }

    fn start_downgrade(&mut self, classic: ClassicGroup, batch: Vec<Record>) {
        batch.into_iter().for_each(|record| self.stage_record(record));
        self.downgrade = Some(Downgrade { classic: Box::new(classic), parked: Vec::new() });
    }

    fn to_classic(
        &self,
        context: &Context,
        cluster: &dyn ClusterMetadataView,
    ) -> Option<ClassicGroup> {
        let mut group = ClassicGroup::new(self.id.clone(), context.wall_ms);
        for (id, member) in &self.state.members {
            let (classic, current) = (member.classic.as_ref()?, self.state.current_assignment(id));
            let metadata = &classic.protocols.first()?.metadata;
            let converted = ClassicMember {
                id: id.clone(),
                group_instance_id: member.instance_id.clone(),
                client_id: member.client_id.clone(),
                client_host: member.client_host.clone(),
                session_timeout_ms: classic.session_timeout_ms,
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                protocols: classic.protocols.clone(),
                assignment: embedded::encode_assignment(&current.assigned, metadata, cluster),
                is_new: false,
                join: None,
                sync: None,
            };
            group.insert_member(converted, &CONSUMER.into());
            group.generation_id = group.generation_id.max(current.epoch);
        }
        group.protocol_name = Some(group.select_protocol()?);
        group.subscribed_topics = subscription::topics(&group);
        // Start the downgraded group with a rebalance, so that one member is told that it is the
        // group leader. In the classic protocol, only the leader watches for new partitions.
        group.state = ClassicGroupState::PreparingRebalance;
        Some(group)
    }
}

fn check_upgrade(classic: &ClassicGroup, config: &Config) -> Result<(), GroupError> {
    let reason = if !config.consumer.allows_upgrade {
        "group.consumer.migration.policy does not allow it"
    } else if !classic.has_consumer_protocol_type() {
        "its members are not consumers"
    } else if classic.members.len() > config.consumer.max_size {
        "it exceeds group.consumer.max.size"
    } else {
        return Ok(());
    };
    Err(GroupError::CannotUpgrade(reason))
}
