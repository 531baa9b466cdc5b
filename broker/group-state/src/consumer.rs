//! Modern groups, whose work the coordinator assigns: consumer groups (KIP-848), share groups
//! (KIP-932), whose differences are in `share`, and streams groups (KIP-1071), which have their own
//! state and share only the journal and the timers (`streams`, `sessions`).
//!
//! The group epoch rises when members, subscriptions or topics change. An assignor then computes a
//! target assignment (`target`), and each member converges to it with its own heartbeats
//! (`heartbeat`, `reconcile`). In a consumer group, a member receives a partition only after the
//! previous owner has revoked it or was removed.
//!
//! All persistent state (`state`) changes through [`ModernGroupChange`]s, each of which is one record
//! (`records`). The `journal` writes them, holds responses until they are replicated, and undoes
//! them if a write fails. Members that use the classic protocol are served by `classic`, and
//! `migration` converts a group in both directions.

mod classic;
mod describe;
mod embedded;
mod heartbeat;
mod journal;
mod members;
mod migration;
mod offsets;
mod patterns;
mod reconcile;
mod records;
mod sessions;
mod share;
mod state;
mod streams;
mod target;

use std::collections::BTreeMap;

use crate::Name;
use crate::config::GroupType;
use crate::group::ClassicGroup;
use crate::job::JobId;
use crate::streams::StreamsGroup;
use journal::UnreplicatedChanges;
pub(crate) use migration::Downgrade;
pub(crate) use offsets::RejectedPartitions;
use patterns::PatternRefresh;
pub(crate) use records::decode;
use share::StateCalls;
pub(crate) use state::ModernGroupChange;
use state::ModernGroupData;

#[derive(Debug)]
pub(crate) struct ModernGroup {
    pub(crate) id: Name,
    pub(crate) group_type: GroupType,
    /// The group's persistent state, including changes that are not replicated yet.
    pub(crate) state: ModernGroupData,
    /// The state of a streams group, whose `state` stays empty.
    pub(crate) streams: Option<Box<StreamsGroup>>,
    journal: UnreplicatedChanges,
    pub(crate) origin: RollbackState,
    pub(crate) downgrade: Option<Downgrade>,
    /// The value of the metadata change counter (`Context::metadata_version`) when the subscribed
    /// topics were last checked for changes.
    checked_version: Option<u64>,
    /// The job that is computing the next target assignment.
    assigning: Option<JobId>,
    /// Monotonic time of the last target assignment.
    assigned_ms: Option<i64>,
    /// Monotonic time since which a streams group that was empty waits for more members.
    gathering_since_ms: Option<i64>,
    /// For each subscription regex, the state of the latest search for matching topics.
    refreshes: BTreeMap<Name, PatternRefresh>,
    /// Wall-clock time at which a member was last removed, if that happened on this coordinator.
    member_removed_ms: Option<i64>,
    /// For each member id, the last member epoch in which the member owned partitions of a deleted
    /// topic. Used to reject late offset commits for that topic. The map is not persisted, so it is
    /// lost in a coordinator failover.
    deleted_topic_epochs: BTreeMap<Name, i32>,
    state_calls: StateCalls,
}

/// Determines what a group reverts to if its next write fails.
#[derive(Debug)]
pub(crate) enum RollbackState {
    /// The group has records in the log, so a failed write reverts it to its replicated state.
    Stored,
    /// The group has no record in the log yet, so a failed write removes it.
    New,
    /// The group is being upgraded from this classic group, which a failed write restores.
    Upgraded(Box<ClassicGroup>),
}

impl ModernGroup {
    pub(crate) fn new(id: Name, group_type: GroupType, origin: RollbackState) -> Self {
        Self {
            id,
            group_type,
            state: ModernGroupData::default(),
            streams: (group_type == GroupType::Streams).then(Box::default),
            journal: UnreplicatedChanges::default(),
            origin,
            downgrade: None,
            checked_version: None,
            assigning: None,
            assigned_ms: None,
            gathering_since_ms: None,
            refreshes: BTreeMap::new(),
            member_removed_ms: None,
            deleted_topic_epochs: BTreeMap::new(),
            state_calls: StateCalls::default(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.member_count() == 0
    }

    /// Whether the share coordinator may have state for this group.
    pub(crate) fn has_share_state(&self) -> bool {
        !self.state.share_partitions().is_empty() || !self.state_calls.is_idle()
    }
}
