//! How a shard comes to be: the log of its partition is replayed into it, from the start.

use std::collections::BTreeSet;

use tracing::{info, warn};

use crate::coordinator::Coordinator;
use crate::group::{Group, State};
use crate::member::Member;
use crate::records::{Entry, GroupMetadata};
use crate::request::Protocol;
use crate::timers::Timer;
use crate::{Moment, Name, subscription};

impl Coordinator {
    /// Takes over what a record says.
    pub(crate) fn restore(&mut self, entry: Entry) {
        let Self { groups, offsets, context, .. } = self;
        match entry {
            Entry::Offset(key, value) => {
                if value.is_some() && !groups.contains_key(&key.group_id) {
                    let mut group = Group::new(key.group_id.clone(), context.wall_ms);
                    group.state_timestamp_ms = None;
                    groups.insert(key.group_id.clone(), group);
                }
                offsets.set(&key, value);
            }
            Entry::Group(group_id, Some(metadata)) => {
                let group = restored(&group_id, metadata);
                groups.insert(group_id, group);
            }
            Entry::Group(group_id, None) => {
                groups.remove(&group_id);
            }
        }
    }

    /// The log is replayed: every member has a whole session to be heard of from now on, and what
    /// happened to topics while nobody coordinated is made up for.
    pub(crate) fn finish_loading(&mut self, moment: &Moment<'_>) {
        let Self { groups, offsets, context, .. } = self;
        info!(
            groups = groups.len(),
            offsets = offsets.count(),
            "loaded a shard of the coordinator"
        );
        for group in groups.values_mut() {
            for member_id in group.members.keys() {
                group.renew_session(context, member_id);
            }
            if group.members.len() > context.config.group_max_size {
                warn!(group = &*group.id, "the group exceeds group.max.size");
                group.prepare_rebalance(context, "the group exceeds its maximum size");
            }
        }
        let interval_ms = context.config.offsets_retention_check_interval_ms;
        context.schedule(Timer::OffsetExpiry, interval_ms);
        offsets.assign_topic_ids(&|name| moment.cluster.topic(name).map(|it| it.id));
        self.forget_topics(moment);
    }
}

/// A group as its record says. Its members are known by what they use, not by all they support.
fn restored(group_id: &Name, metadata: GroupMetadata) -> Group {
    let mut group = Group::new(group_id.clone(), 0);
    group.state_timestamp_ms = metadata.state_timestamp_ms;
    group.generation_id = metadata.generation_id;
    group.protocol_type = Some(metadata.protocol_type.clone()).filter(|name| !name.is_empty());
    group.protocol_name = metadata.protocol_name.clone();
    let mut instance_ids = BTreeSet::new();
    for loaded in metadata.members {
        let is_twin =
            loaded.group_instance_id.as_ref().is_some_and(|id| !instance_ids.insert(id.clone()));
        if is_twin || group.members.contains_key(&loaded.member_id) {
            warn!(
                group = &**group_id,
                member = &*loaded.member_id,
                "duplicate member in the group metadata"
            );
            continue;
        }
        let name = metadata.protocol_name.clone().unwrap_or_default();
        let member = Member {
            id: loaded.member_id,
            group_instance_id: loaded.group_instance_id,
            client_id: loaded.client_id,
            client_host: loaded.client_host,
            session_timeout_ms: loaded.session_timeout_ms,
            rebalance_timeout_ms: loaded.rebalance_timeout_ms,
            protocols: vec![Protocol { name, metadata: loaded.subscription }],
            assignment: loaded.assignment,
            is_new: false,
            join: None,
            sync: None,
        };
        group.insert(member, &metadata.protocol_type);
    }
    if !group.members.is_empty() {
        group.state = State::Stable;
        if let Some(leader) = metadata.leader.filter(|leader| group.members.contains_key(leader)) {
            group.leader = Some(leader);
        }
    }
    group.subscribed_topics = subscription::topics(&group);
    group
}
