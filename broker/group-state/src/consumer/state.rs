//! The persistent state of a consumer or share group, and indexes over it.
//!
//! There is one field per record type. Any record can be applied in any state, so replay works no
//! matter which records compaction has removed.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::replace;
use std::sync::Arc;

use coordinator_state::ClusterMetadataView;
use kafka::PartitionId;

use super::share::StatePartitions;
use crate::assignment::{INITIAL_EPOCH, MemberAssignment, TargetEpoch, set_or_remove};
use crate::request::Protocol;
use crate::{Name, Partitions, TopicNames, by_topic};

/// A change to a group's state, stored as one `__consumer_offsets` record. `None` is a
/// tombstone.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum ModernGroupChange {
    GroupEpoch(Option<GroupEpoch>),
    TargetEpoch(Option<TargetEpoch>),
    Member(Name, Option<Member>),
    Target(Name, Option<Arc<Partitions>>),
    Current(Name, Option<Arc<CurrentAssignment>>),
    /// Only in a consumer group.
    Pattern(Name, Option<ResolvedPattern>),
    /// Only in a share group.
    StatePartitions(Option<Arc<StatePartitions>>),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct GroupEpoch {
    pub(super) epoch: i32,
    /// A hash of the ids and partition counts of the subscribed topics.
    pub(super) metadata_hash: i64,
}

/// A member's identity and subscription.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Member {
    pub(super) instance_id: Option<Name>,
    pub(super) rack_id: Option<Name>,
    pub(super) client_id: Name,
    pub(super) client_host: Name,
    pub(super) topics: TopicNames,
    pub(super) pattern: Option<Name>,
    pub(super) rebalance_timeout_ms: i32,
    pub(super) assignor: Option<Name>,
    /// Set if the member uses the classic protocol.
    pub(super) classic: Option<ClassicProtocolState>,
}

#[derive(Clone, Debug, PartialEq)]
pub(super) struct ClassicProtocolState {
    pub(super) session_timeout_ms: i32,
    /// The protocols that the member supports. Never empty; the member uses the first one.
    pub(super) protocols: Vec<Protocol>,
}

/// Partitions, each with the member epoch at which it was assigned (KIP-1251).
pub(super) type OwnedPartitions = BTreeMap<PartitionId, i32>;

pub(crate) type CurrentAssignment = MemberAssignment<PartitionId>;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ResolvedPattern {
    pub(super) topics: TopicNames,
    pub(super) timestamp_ms: i64,
}

/// The persistent state of a group. Modified only by [`ModernGroupData::apply_returning_undo`].
#[derive(Debug, Default, PartialEq)]
pub(crate) struct ModernGroupData {
    pub(super) group_epoch: Option<GroupEpoch>,
    pub(super) target_epoch: Option<TargetEpoch>,
    pub(super) members: BTreeMap<Name, Member>,
    pub(super) targets: BTreeMap<Name, Arc<Partitions>>,
    pub(super) currents: BTreeMap<Name, Arc<CurrentAssignment>>,
    pub(super) resolved: BTreeMap<Name, ResolvedPattern>,
    share_partitions: Option<Arc<StatePartitions>>,

    /// Reference counts of the topics that members subscribe to, by name or by regular expression.
    pub(super) topics: RefCounts<Name>,
    pub(super) patterns: RefCounts<Name>,
    pub(super) assignors: RefCounts<Name>,
    /// Reference counts of the partitions that members own or are still revoking.
    pub(super) owned: RefCounts<PartitionId>,
    pub(super) classic_members: usize,
    /// Pairs of instance id and member id, for the static members.
    instances: BTreeSet<(Name, Name)>,
}

impl ModernGroupChange {
    pub(crate) fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Self::GroupEpoch(None)
                | Self::TargetEpoch(None)
                | Self::Member(_, None)
                | Self::Target(_, None)
                | Self::Current(_, None)
                | Self::Pattern(_, None)
                | Self::StatePartitions(None)
        )
    }
}

impl CurrentAssignment {
    /// The assignment of a share group's member, which never revokes or waits.
    pub(super) fn shared(
        epoch: i32,
        previous_epoch: i32,
        partitions: impl IntoIterator<Item = PartitionId>,
    ) -> Self {
        let assigned = partitions.into_iter().map(|it| (it, 0)).collect();
        Self { epoch, previous_epoch, assigned, ..Self::default() }
    }

    /// Whether the member has or is revoking partitions of a topic that no longer exists.
    pub(super) fn has_deleted_topic(&self, cluster: &dyn ClusterMetadataView) -> bool {
        by_topic(self.owned()).any(|(id, _)| cluster.topic_by_id(id).is_none())
    }
}

impl ModernGroupData {
    pub(crate) fn apply_returning_undo(&mut self, change: ModernGroupChange) -> ModernGroupChange {
        match change {
            ModernGroupChange::GroupEpoch(new) => {
                ModernGroupChange::GroupEpoch(replace(&mut self.group_epoch, new))
            }
            ModernGroupChange::TargetEpoch(new) => {
                ModernGroupChange::TargetEpoch(replace(&mut self.target_epoch, new))
            }
            ModernGroupChange::Member(id, new) => {
                let old = self.set_member(&id, new);
                ModernGroupChange::Member(id, old)
            }
            ModernGroupChange::Target(id, new) => {
                let old = set_or_remove(&mut self.targets, &id, new);
                ModernGroupChange::Target(id, old)
            }
            ModernGroupChange::Current(id, new) => {
                self.owned.add(new.iter().flat_map(|it| it.owned()));
                let old = set_or_remove(&mut self.currents, &id, new);
                self.owned.remove(old.iter().flat_map(|it| it.owned()));
                ModernGroupChange::Current(id, old)
            }
            ModernGroupChange::Pattern(pattern, new) => {
                self.topics.add(new.iter().flat_map(|it| it.topics.iter()));
                let old = set_or_remove(&mut self.resolved, &pattern, new);
                self.topics.remove(old.iter().flat_map(|it| it.topics.iter()));
                ModernGroupChange::Pattern(pattern, old)
            }
            ModernGroupChange::StatePartitions(new) => {
                ModernGroupChange::StatePartitions(replace(&mut self.share_partitions, new))
            }
        }
    }

    fn set_member(&mut self, id: &Name, new: Option<Member>) -> Option<Member> {
        let old = self.members.remove(id);
        if let Some(old) = &old {
            self.topics.remove(old.topics.iter());
            self.patterns.remove(old.pattern.iter());
            self.assignors.remove(old.assignor.iter());
            self.classic_members -= usize::from(old.classic.is_some());
            if let Some(instance_id) = &old.instance_id {
                self.instances.remove(&(instance_id.clone(), id.clone()));
            }
        }
        if let Some(new) = new {
            self.topics.add(new.topics.iter());
            self.patterns.add(new.pattern.iter());
            self.assignors.add(new.assignor.iter());
            self.classic_members += usize::from(new.classic.is_some());
            self.instances.extend(new.instance_id.clone().map(|it| (it, id.clone())));
            self.members.insert(id.clone(), new);
        }
        old
    }

    pub(super) fn epoch(&self) -> i32 {
        self.group_epoch.map_or(INITIAL_EPOCH, |it| it.epoch)
    }

    pub(super) fn assignment_epoch(&self) -> i32 {
        self.target_epoch.map_or(INITIAL_EPOCH, |it| it.epoch)
    }

    pub(super) fn current_assignment(&self, member_id: &str) -> Arc<CurrentAssignment> {
        self.currents.get(member_id).cloned().unwrap_or_default()
    }

    pub(super) fn target_assignment(&self, member_id: &str) -> Arc<Partitions> {
        self.targets.get(member_id).cloned().unwrap_or_default()
    }

    pub(super) fn share_partitions(&self) -> Arc<StatePartitions> {
        self.share_partitions.clone().unwrap_or_default()
    }

    pub(super) fn static_member_id(&self, instance_id: &Name) -> Option<&Name> {
        let (found, id) = self.instances.range((instance_id.clone(), Name::default())..).next()?;
        (found == instance_id).then_some(id)
    }

    /// The topics that the member's regular expression matches, once it is resolved.
    pub(super) fn matched_topics(&self, member: &Member) -> Option<&TopicNames> {
        Some(&self.resolved.get(member.pattern.as_ref()?)?.topics)
    }

    pub(super) fn is_reconciled(&self, member_id: &str) -> bool {
        self.current_assignment(member_id).is_reconciled(self.assignment_epoch())
    }

    /// Whether the target assignment is up to date and every member has reconciled to it.
    pub(super) fn is_stable(&self) -> bool {
        self.epoch() <= self.assignment_epoch()
            && self.members.keys().all(|id| self.is_reconciled(id))
    }
}

/// A multiset: a reference count for each key.
#[derive(Debug, Default, PartialEq)]
pub(super) struct RefCounts<K>(BTreeMap<K, usize>);

impl<K: Ord + Clone + 'static> RefCounts<K> {
    fn add<'a>(&mut self, keys: impl Iterator<Item = &'a K>) {
        for key in keys {
            *self.0.entry(key.clone()).or_default() += 1;
        }
    }

    fn remove<'a>(&mut self, keys: impl Iterator<Item = &'a K>) {
        for key in keys {
            if let Entry::Occupied(mut count) = self.0.entry(key.clone()) {
                *count.get_mut() -= 1;
                if *count.get() == 0 {
                    count.remove();
                }
            }
        }
    }
}

impl<K> std::ops::Deref for RefCounts<K> {
    type Target = BTreeMap<K, usize>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}
