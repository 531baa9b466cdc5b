//! Loads the group coordinator's state by replaying its `__consumer_offsets` partition from the
//! start.
//!
//! Clusters that release 0.3.0 adopted may have records of share groups that have since lost their
//! state. So those groups are left out while `share.version` is 0.
//!
//! While `streams.version` is 0, streams groups are left out too, and other groups may take their
//! ids. The later record wins. The loser gets tombstones, or it would return when the winner's
//! records are deleted and compacted away.

use std::collections::BTreeSet;

use coordinator_state::ReplayedRecord;
use mutants::Mutant;
use tracing::{debug, warn};

use crate::config::GroupType;
use crate::consumer::{self, ModernGroup, ModernGroupChange, RollbackState};
use crate::context::InFlightWrite;
use crate::coordinator::{Coordinator, ReplayedStreamsGroup};
use crate::group::{ClassicGroup, ClassicGroupState};
use crate::member::Member;
use crate::records::{self, GroupMetadata, OffsetOrGroupRecord, RecordError};
use crate::request::Protocol;
use crate::streams::StreamsChange;
use crate::timers::Timer;
use crate::{EventContext, Name, WriteId, subscription};

/// The write id given to replayed records. It sorts before the ids of all new writes.
const REPLAYED: WriteId = WriteId(0);

impl Coordinator {
    pub(crate) fn replay_record(&mut self, record: ReplayedRecord<'_>) -> Result<(), RecordError> {
        match records::decode(record.key, record.value)? {
            Some(OffsetOrGroupRecord::Offset(key, value)) => {
                if value.is_some() {
                    // Release 0.3.0 skips a share group's records, and lets consumers use its id.
                    self.remove_modern_group(&key.group_id, GroupType::Share);
                    self.ensure_group(&key.group_id, None);
                }
                match (record.producer_id, value) {
                    (Some(producer_id), Some(value)) => {
                        self.offsets.stage_pending(REPLAYED, producer_id, &key, value);
                        self.offsets.mark_pending_replicated(REPLAYED, producer_id, &key);
                    }
                    (_, value) => self.offsets.apply_replicated(REPLAYED, &key, value),
                }
            }
            Some(OffsetOrGroupRecord::Group(group_id, Some(metadata))) => {
                self.supersede_streams_group(&group_id);
                self.modern_groups.remove(&group_id);
                self.groups.insert(group_id.clone(), group_from_metadata(&group_id, metadata));
            }
            Some(OffsetOrGroupRecord::Group(group_id, None)) => drop(self.groups.remove(&group_id)),
            None => {
                if let Some((id, group_type, change)) = consumer::decode(record.key, record.value)?
                {
                    self.replay_modern_group_change(id, group_type, change);
                } else if let Some((id, change)) = StreamsChange::decode(record.key, record.value)?
                {
                    self.replay_streams_change(id, change);
                }
            }
        }
        Ok(())
    }

    /// Replays one record of a modern group. Compaction may have removed the group's earlier
    /// records, so any record except a tombstone creates the group, and replaces a group of another
    /// type with the same id.
    fn replay_modern_group_change(
        &mut self,
        id: Name,
        group_type: GroupType,
        change: ModernGroupChange,
    ) {
        if change == ModernGroupChange::GroupEpoch(None) {
            return self.remove_modern_group(&id, group_type);
        }
        if !change.is_tombstone() && self.modern_group(&id, group_type).is_err() {
            self.supersede_streams_group(&id);
            self.groups.remove(&id);
            let group = ModernGroup::new(id.clone(), group_type, RollbackState::Stored);
            self.modern_groups.insert(id.clone(), group);
        }
        if let Some(group) =
            self.modern_groups.get_mut(&id).filter(|it| it.group_type == group_type)
        {
            group.state.apply_returning_undo(change);
        }
    }

    fn replay_streams_change(&mut self, id: Name, change: StreamsChange) {
        if change == StreamsChange::GroupEpoch(None) {
            return drop(self.replayed_streams_groups.remove(&id));
        }
        if !change.is_tombstone() {
            self.groups.remove(&id);
            self.modern_groups.remove(&id);
            let new = || ReplayedStreamsGroup {
                group: ModernGroup::new(id.clone(), GroupType::Streams, RollbackState::Stored),
                is_superseded: false,
            };
            self.replayed_streams_groups.entry(id.clone()).or_insert_with(new).is_superseded =
                false;
        }
        let replayed = self.replayed_streams_groups.get_mut(&id);
        if let Some(group) = replayed.and_then(|it| it.group.streams.as_mut()) {
            group.apply(change);
        }
    }

    fn supersede_streams_group(&mut self, id: &Name) {
        if let Some(replayed) = self.replayed_streams_groups.get_mut(id) {
            replayed.is_superseded = true;
        }
    }

    fn remove_modern_group(&mut self, id: &Name, group_type: GroupType) {
        if self.modern_groups.get(id).is_some_and(|it| it.group_type == group_type) {
            self.modern_groups.remove(id);
        }
    }

    pub(crate) fn replay_transaction_marker(&mut self, producer_id: i64, commit: bool) {
        let commit = commit || mutants::active(Mutant::ReplayAbortedOffsets);
        self.offsets.end_transaction(REPLAYED, producer_id, commit);
    }

    /// Starts a full session timeout for every member, and deletes the offsets of topics that were
    /// deleted before this coordinator was loaded.
    pub(crate) fn finish_loading(&mut self, event_context: &EventContext<'_>) {
        let is_disabled = |_: &Name, it: &mut ModernGroup| match it.group_type {
            GroupType::Consumer | GroupType::Streams => false,
            GroupType::Share => !has_share_groups(event_context),
        };
        self.disabled_groups = self.modern_groups.extract_if(.., is_disabled).collect();
        // Create an empty group for offsets whose group does not exist. This preserves the offsets
        // of a group whose type is not enabled.
        for group_id in self.offsets.group_ids() {
            self.ensure_group(&group_id, None);
        }
        let Self { groups, modern_groups, offsets, context, .. } = self;
        debug!(
            groups = groups.len() + modern_groups.len(),
            offsets = offsets.committed_count(),
            "loaded a shard of the coordinator"
        );
        for group in modern_groups.values_mut() {
            group.on_loaded(context, event_context.cluster);
        }
        for group in groups.values_mut() {
            group.resume(context);
            if group.members.len() > context.config.group_max_size {
                warn!(group = &*group.id, "the group exceeds group.max.size");
                group.prepare_rebalance(context, "the group exceeds its maximum size");
            }
        }
        let interval_ms = context.config.offsets_retention_check_interval_ms;
        context.schedule(Timer::OffsetExpiry, interval_ms);
        offsets.fill_missing_topic_ids(&|name| event_context.cluster.topic(name).map(|it| it.id));
        self.delete_offsets_of_deleted_topics(event_context.cluster);
        self.enable_streams_groups(event_context);
    }

    /// Finishes loading the streams groups once they are enabled. Each takes the place of the classic
    /// group that has only held its offsets.
    pub(crate) fn enable_streams_groups(&mut self, event_context: &EventContext<'_>) {
        if event_context.cluster.finalized_feature_level("streams.version") < 1 {
            return;
        }
        self.context.update_clocks(event_context);
        for (id, replayed) in std::mem::take(&mut self.replayed_streams_groups) {
            let ReplayedStreamsGroup { mut group, is_superseded } = replayed;
            let is_taken = self.modern_groups.contains_key(&id)
                || self.groups.get(&id).is_some_and(|it| !it.never_had_members());
            if is_superseded || is_taken {
                self.context.write(group.tombstones(), InFlightWrite::default());
            } else {
                self.groups.remove(&id);
                group.on_loaded(&mut self.context, event_context.cluster);
                self.modern_groups.insert(id, group);
            }
        }
    }

    /// Finishes loading the share groups once they are enabled, which after an adoption or a rebuild
    /// of the metadata is later than the load.
    pub(crate) fn enable_share_groups(&mut self, event_context: &EventContext<'_>) {
        if self.disabled_groups.is_empty() || !has_share_groups(event_context) {
            return;
        }
        self.context.update_clocks(event_context);
        for (id, mut group) in std::mem::take(&mut self.disabled_groups) {
            if !self.groups.contains_key(&id) && !self.modern_groups.contains_key(&id) {
                group.on_loaded(&mut self.context, event_context.cluster);
                self.modern_groups.insert(id, group);
            }
        }
    }
}

fn has_share_groups(event_context: &EventContext<'_>) -> bool {
    event_context.cluster.finalized_feature_level("share.version") >= 1
}

/// Rebuilds a group from its record, which stores only the selected protocol of each member.
fn group_from_metadata(group_id: &Name, metadata: GroupMetadata) -> ClassicGroup {
    let mut group = ClassicGroup::new(group_id.clone(), 0);
    group.state_timestamp_ms = metadata.state_timestamp_ms;
    group.generation_id = metadata.generation_id;
    group.protocol_type = Some(metadata.protocol_type.clone()).filter(|name| !name.is_empty());
    group.protocol_name = metadata.protocol_name.clone();
    let mut instance_ids = BTreeSet::new();
    for loaded in metadata.members {
        let is_duplicate_instance =
            loaded.group_instance_id.as_ref().is_some_and(|id| !instance_ids.insert(id.clone()));
        if is_duplicate_instance || group.members.contains_key(&loaded.member_id) {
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
        group.insert_member(member, &metadata.protocol_type);
    }
    if !group.members.is_empty() {
        // A record with members but no leader comes from the downgrade of a consumer group, which
        // must be followed by a rebalance.
        group.state = if metadata.leader.is_some() {
            ClassicGroupState::Stable
        } else {
            ClassicGroupState::PreparingRebalance
        };
        if let Some(leader) = metadata.leader.filter(|leader| group.members.contains_key(leader)) {
            group.leader = Some(leader);
        }
    }
    group.subscribed_topics = subscription::topics(&group);
    group
}
