//! Removes offsets and groups: on request, when they expire (KIP-211), and with their topics.
//!
//! A broker learns that it is a coordinator from a metadata update, so it has seen every topic that
//! the previous coordinator knew, and cannot mistake one of them for deleted.

use std::collections::{BTreeMap, BTreeSet};

use coordinator_state::ClusterMetadataView;
use tracing::info;
use uuid::Uuid;

use crate::consumer::ModernGroup;
use crate::context::InFlightWrite;
use crate::coordinator::{Coordinator, DeletedGroup};
use crate::group::{ClassicGroup, ClassicGroupState};
use crate::offsets::{OffsetKey, is_same_topic};
use crate::reply::{GroupError, PartitionResult, Reply};
use crate::request::DeleteOffsets;
use crate::timers::Timer;
use crate::{Name, ReplyToken, records};

/// The size in bytes of a tombstone record, excluding the group id and topic name: lengths,
/// partition index, attributes and deltas.
const TOMBSTONE_OVERHEAD: usize = 32;

/// The offsets and groups to delete with one batch of tombstones.
#[derive(Default)]
struct Tombstones {
    offsets: Vec<OffsetKey>,
    groups: Vec<DeletedGroup>,
    bytes: usize,
}

impl Coordinator {
    pub(crate) fn delete_offsets(&mut self, delete: &DeleteOffsets, token: ReplyToken) {
        let group_id = &delete.group_id;
        let (classic, consumer) = (self.groups.get(group_id), self.modern_groups.get(group_id));
        let error = match classic {
            None if consumer.is_none() => Some(GroupError::GroupIdNotFound),
            // Reject a non-empty group whose protocol type is not `consumer`: the coordinator
            // cannot tell which topics its members subscribe to.
            Some(it)
                if it.state != ClassicGroupState::Empty && !it.has_consumer_protocol_type() =>
            {
                Some(GroupError::NonEmptyGroup)
            }
            _ => None,
        };
        if let Some(error) = error {
            return self.context.reply(token, Reply::DeleteOffsets(Err(error)));
        }
        let mut tombstones = Tombstones::default();
        let mut results = Vec::with_capacity(delete.topics.len());
        for topic in &delete.topics {
            let is_subscribed = classic.is_some_and(|it| it.may_be_subscribed_to(&topic.topic))
                || consumer.is_some_and(|it| it.may_be_subscribed_to(&topic.topic));
            results.push(topic.map(|&partition| {
                if is_subscribed {
                    let result = Err(GroupError::GroupSubscribedToTopic);
                    return PartitionResult { partition, result };
                }
                let key =
                    OffsetKey { group_id: group_id.clone(), topic: topic.topic.clone(), partition };
                if self.offsets.transactional_and_latest(&key).next().is_some() {
                    tombstones.offsets.push(key);
                }
                PartitionResult { partition, result: Ok(()) }
            }));
        }
        self.write_tombstones(tombstones, vec![(token, Reply::DeleteOffsets(Ok(results)))]);
    }

    pub(crate) fn delete_groups(&mut self, group_ids: &[Name], token: ReplyToken) {
        let mut results = Vec::with_capacity(group_ids.len());
        let mut tombstones = Tombstones::default();
        let mut seen = BTreeSet::new();
        for group_id in group_ids.iter().filter(|id| seen.insert(*id)) {
            let result = self.remove_empty_group(group_id).map(|group| {
                tombstones.offsets.extend(self.offsets.keys_of(group_id));
                tombstones.groups.push(group);
            });
            results.push((group_id.clone(), result));
        }
        self.write_tombstones(tombstones, vec![(token, Reply::DeleteGroups(results))]);
    }

    /// Deletes expired offsets, and groups that have neither members nor offsets.
    pub(crate) fn expire_offsets_and_empty_groups(&mut self, cluster: &dyn ClusterMetadataView) {
        let interval_ms = self.context.config.offsets_retention_check_interval_ms;
        self.context.schedule(Timer::OffsetExpiry, interval_ms);
        if cluster.is_expiration_paused() {
            return;
        }
        let retention_ms = cluster
            .retention_limit("offsets.retention.minutes")
            .map_or(self.context.config.offsets_retention_ms, |minutes| minutes * 60_000);
        let now_ms = cluster.confirm_time_ms(self.context.wall_ms);
        let mut tombstones = Tombstones::default();
        // Share groups do not expire.
        let consumer = self.modern_groups.values().filter(|it| it.group_type.commits_offsets());
        let group_ids: Vec<Name> =
            self.groups.keys().chain(consumer.map(|it| &it.id)).cloned().collect();
        for group_id in group_ids {
            let (expired, kept): (Vec<_>, Vec<_>) = self
                .offsets
                .keys_of(&group_id)
                .into_iter()
                .partition(|key| self.has_expired(key, retention_ms, now_ms));
            self.add_offset_tombstones(&mut tombstones, expired);
            let is_joining =
                self.groups.get(&group_id).is_some_and(|it| !it.pending_members.is_empty());
            if kept.is_empty()
                && !is_joining
                && let Ok(group) = self.remove_empty_group(&group_id)
            {
                let bytes = group.tombstones().len() * (group_id.len() + TOMBSTONE_OVERHEAD);
                self.reserve_tombstone_bytes(&mut tombstones, bytes);
                tombstones.groups.push(group);
            }
        }
        self.write_tombstones(tombstones, Vec::new());
    }

    fn has_expired(&self, key: &OffsetKey, retention_ms: i64, now_ms: i64) -> bool {
        let OffsetKey { group_id, topic, partition } = key;
        let Some(offset) = self.offsets.latest(group_id, topic, *partition) else { return false };
        let committed_ms = offset.commit_timestamp_ms;
        let start_ms = match self.modern_groups.get(group_id) {
            _ if self.offsets.has_pending_txn_commit(group_id, topic, *partition) => None,
            Some(group) => group.retention_start_ms(topic, committed_ms),
            None => retention_start_ms(&self.groups[group_id], topic, committed_ms),
        };
        start_ms.is_some_and(|start_ms| {
            let by_retention = start_ms.saturating_add(retention_ms);
            now_ms >= offset.expire_timestamp_ms.unwrap_or(by_retention)
        })
    }

    /// Deletes the committed offsets of deleted topics, even if a topic was recreated under the
    /// same name. The exception is a topic that a metadata recovery may have lost: it can still be
    /// restored, so its offsets are kept until they expire. Clients do not see those offsets
    /// meanwhile, because the stored topic id does not match.
    pub(crate) fn delete_offsets_of_deleted_topics(&mut self, cluster: &dyn ClusterMetadataView) {
        let mut tombstones = Tombstones::default();
        let mut lost = BTreeMap::new();
        let mut may_be_lost = |id: Uuid| {
            !id.is_nil() && *lost.entry(id).or_insert_with(|| cluster.may_be_lost_in_recovery(id))
        };
        for group_id in self.offsets.group_ids() {
            let mut keys = self.offsets.keys_of(&group_id);
            keys.retain(|key| {
                let is_missing = cluster.topic(&key.topic).is_none_or(|topic| {
                    !self
                        .offsets
                        .transactional_and_latest(key)
                        .any(|it| is_same_topic(topic.id, it.topic_id))
                });
                is_missing
                    && !self
                        .offsets
                        .transactional_and_latest(key)
                        .any(|it| may_be_lost(it.topic_id))
            });
            self.add_offset_tombstones(&mut tombstones, keys);
        }
        self.write_tombstones(tombstones, Vec::new());
    }

    fn remove_empty_group(&mut self, id: &Name) -> Result<DeletedGroup, GroupError> {
        // A modern group with unreplicated changes counts as non-empty, because the write that
        // removes its last member can still fail.
        let has_members = |it: &ModernGroup| !it.is_empty() || !it.is_replicated();
        if self.groups.get(id).is_some_and(|it| it.state != ClassicGroupState::Empty)
            || self.modern_groups.get(id).is_some_and(has_members)
        {
            return Err(GroupError::NonEmptyGroup);
        } else if self.modern_groups.get(id).is_some_and(ModernGroup::has_share_state) {
            return Err(GroupError::HasShareState);
        }
        let group = if let Some(mut group) = self.groups.remove(id) {
            group.suspend(&mut self.context);
            DeletedGroup::Classic(Box::new(group))
        } else {
            let group = self.modern_groups.remove(id).ok_or(GroupError::GroupIdNotFound)?;
            DeletedGroup::Modern(Box::new(group))
        };
        info!(group = &**id, "deleted the group");
        Ok(group)
    }

    /// Restores a group whose deletion failed, unless a new group has its id.
    pub(crate) fn undelete(&mut self, group: DeletedGroup) {
        match group {
            DeletedGroup::Classic(group) if !self.has_group(&group.id) => {
                self.groups.insert(group.id.clone(), *group);
            }
            DeletedGroup::Modern(group) if !self.has_group(&group.id) => {
                self.modern_groups.insert(group.id.clone(), *group);
            }
            _ => {}
        }
    }

    fn add_offset_tombstones(&mut self, tombstones: &mut Tombstones, keys: Vec<OffsetKey>) {
        for key in keys {
            self.reserve_tombstone_bytes(
                tombstones,
                key.group_id.len() + key.topic.len() + TOMBSTONE_OVERHEAD,
            );
            tombstones.offsets.push(key);
        }
    }

    /// Writes the collected tombstones if adding `bytes` would exceed the batch size limit. Used
    /// for deletions that need not be atomic.
    fn reserve_tombstone_bytes(&mut self, tombstones: &mut Tombstones, bytes: usize) {
        if tombstones.bytes + bytes > self.context.config.write_bytes_max {
            self.write_tombstones(std::mem::take(tombstones), Vec::new());
        }
        tombstones.bytes += bytes;
    }

    fn write_tombstones(&mut self, tombstones: Tombstones, replies: Vec<(ReplyToken, Reply)>) {
        let Tombstones { offsets, groups, .. } = tombstones;
        if offsets.is_empty() && groups.is_empty() {
            return replies.into_iter().for_each(|(token, reply)| self.context.reply(token, reply));
        }
        let write = self.context.next_write_id();
        for key in &offsets {
            self.offsets.stage(write, key, None);
        }
        let records = offsets.iter().map(records::offset_tombstone);
        let mut records: Vec<_> =
            records.chain(groups.iter().flat_map(DeletedGroup::tombstones)).collect();
        // A streams group that is left out would return when streams groups are enabled.
        let hidden = groups.iter().filter_map(|it| self.replayed_streams_groups.remove(it.id()));
        records.extend(hidden.flat_map(|it| it.group.tombstones()));
        self.deleted.insert(write, groups);
        self.context.write(records, InFlightWrite { replies, offsets, ..InFlightWrite::default() });
    }
}

impl DeletedGroup {
    fn id(&self) -> &Name {
        match self {
            Self::Classic(group) => &group.id,
            Self::Modern(group) => &group.id,
        }
    }

    fn tombstones(&self) -> Vec<crate::Record> {
        match self {
            Self::Classic(group) => vec![records::group_tombstone(&group.id)],
            Self::Modern(group) => group.tombstones(),
        }
    }
}

/// When the retention of a classic group's offset started; `None` while it cannot expire.
fn retention_start_ms(group: &ClassicGroup, topic: &str, committed_ms: i64) -> Option<i64> {
    match group.state {
        _ if group.may_be_subscribed_to(topic) => None,
        // The group never had members, so retention starts at the commit.
        _ if group.protocol_type.is_none() => Some(committed_ms),
        ClassicGroupState::Empty => Some(group.state_timestamp_ms.unwrap_or(committed_ms)),
        ClassicGroupState::Stable if group.has_consumer_protocol_type() => Some(committed_ms),
        _ => None,
    }
}
