//! One streams group as a state machine: its members, its epochs and its target assignment.
//!
//! Every operation stages [`StagedChange`]s. The caller writes them in one batch, holds the response
//! until they are replicated, and undoes them if the write fails. The caller also owns the timers:
//! it removes a member whose session or revocation times out, and decides when the assignor runs.

mod commits;
mod describe;
mod heartbeat;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordinator_state::ClusterMetadataView;

use super::change::{GroupEpoch, StreamsChange};
use super::state::StreamsGroupData;
use crate::Name;
use crate::assignment::{TargetEpoch, metadata_hash};
use crate::request::STATIC_LEAVE_EPOCH;
use crate::stream_task::{TaskOffsets, Tasks};
use crate::streams_messages::{Endpoints, Status};
use crate::task_assignor::{AssignmentSpec, MemberSpec};
use crate::topology::{ConfiguredTopology, NotReady, Topology};

/// The `validated_topology_epoch` of a group that is not ready.
const NOT_VALIDATED: i32 = -1;

#[derive(Debug, Default)]
pub struct StreamsGroup {
    state: StreamsGroupData,
    staged: Vec<StagedChange>,
    /// The last check of the topology. `None` if the group has no valid topology.
    topics: Option<TopicCheck>,
    /// Computed on demand, and dropped when the assignments or the topics change.
    endpoints: Option<Arc<Endpoints>>,
    /// The offsets that each member last reported. They are not stored, so a failover loses them.
    task_offsets: BTreeMap<Name, Arc<TaskOffsets>>,
    /// The member that asked the application to shut down. Reset once all members have left.
    shutdown_requested_by: Option<Name>,
}

/// A change that is applied but not written yet.
#[derive(Debug)]
pub struct StagedChange {
    pub change: StreamsChange,
    pub undo: StreamsChange,
}

/// What a heartbeat needs to know about the cluster and the group's settings.
#[derive(Clone, Copy)]
pub struct StreamsContext<'a> {
    pub cluster: &'a dyn ClusterMetadataView,
    /// A counter that changes whenever the cluster's topics may have changed.
    pub metadata_version: u64,
    pub wall_ms: i64,
    /// `streams.num.standby.replicas`.
    pub standby_replicas: usize,
    /// `group.streams.max.size`.
    pub max_size: usize,
}

/// The topology, applied to one version of the cluster's topics.
#[derive(Clone, Debug)]
struct TopicCheck {
    metadata_version: u64,
    metadata_hash: i64,
    topology_epoch: i32,
    /// The error is the status that every member receives.
    ready: Result<Arc<ConfiguredTopology>, Status>,
}

impl StreamsGroup {
    pub fn state(&self) -> &StreamsGroupData {
        &self.state
    }

    /// Applies a change without staging it: a replayed record, or the undo of a failed write.
    /// Undos must be applied in reverse order, and they invalidate a running assignor's result.
    pub fn apply(&mut self, change: StreamsChange) -> StreamsChange {
        match &change {
            StreamsChange::Topology(_) => self.topics = None,
            StreamsChange::Member(id, None) => drop(self.task_offsets.remove(id)),
            _ => {}
        }
        self.endpoints = None;
        self.state.apply_returning_undo(change)
    }

    /// The changes since the last call, oldest first.
    pub fn take_staged(&mut self) -> Vec<StagedChange> {
        std::mem::take(&mut self.staged)
    }

    /// Deletes the assignments that belong to no member, which would block their tasks forever.
    /// They can exist if the load skipped unreadable records.
    pub fn on_loaded(&mut self) {
        let assigned = self.state.currents.keys().chain(self.state.targets.keys());
        let orphans = assigned.filter(|id| !self.state.members.contains_key(*id));
        for id in BTreeSet::from_iter(orphans.cloned()) {
            self.delete_member(&id);
            self.bump_epoch_for_departure();
        }
    }

    /// Removes a member that left or timed out, which releases its tasks.
    pub fn remove_member(&mut self, id: &Name) {
        if self.state.members.contains_key(id) {
            self.delete_member(id);
            self.bump_epoch_for_departure();
            if self.state.members.is_empty() {
                // Nothing is left to assign, and the next member need not wait for the interval.
                self.set_target(self.state.epoch(), BTreeMap::new(), 0);
            }
            self.end_shutdown_if_all_left();
        }
    }

    /// Stores the assignor's result for a group epoch. A result for an older epoch is accepted, so
    /// that a group that keeps changing still makes progress.
    pub fn set_target(&mut self, epoch: i32, targets: BTreeMap<Name, Tasks>, wall_ms: i64) {
        // A static member changes its id without a new group epoch. The assignor must run again,
        // because no later epoch would correct the result.
        let misses_members = !targets.keys().eq(self.state.members.keys());
        if epoch <= self.state.assignment_epoch() || epoch >= self.state.epoch() && misses_members {
            return;
        }
        for (id, target) in targets {
            let is_unchanged = self.state.targets.get(&id).is_some_and(|old| **old == target);
            if !is_unchanged && self.state.members.contains_key(&id) {
                self.stage(StreamsChange::Target(id, Some(target.into())));
            }
        }
        self.stage(StreamsChange::TargetEpoch(Some(TargetEpoch { epoch, timestamp_ms: wall_ms })));
    }

    fn stage(&mut self, change: StreamsChange) {
        let undo = self.apply(change.clone());
        self.staged.push(StagedChange { change, undo });
    }

    fn delete_member(&mut self, id: &Name) {
        self.stage(StreamsChange::Current(id.clone(), None));
        self.stage(StreamsChange::Target(id.clone(), None));
        self.stage(StreamsChange::Member(id.clone(), None));
    }

    fn end_shutdown_if_all_left(&mut self) {
        let has_left = |id: &Name| self.state.current_assignment(id).epoch == STATIC_LEAVE_EPOCH;
        if self.state.members.keys().all(has_left) {
            self.shutdown_requested_by = None;
        }
    }

    fn next_epoch(&self) -> i32 {
        self.state.epoch().max(self.state.assignment_epoch()).saturating_add(1)
    }

    fn bump_epoch_for_departure(&mut self) {
        let old = self.state.group_epoch.clone().unwrap_or(GroupEpoch {
            epoch: 0,
            metadata_hash: 0,
            validated_topology_epoch: NOT_VALIDATED,
            assignment_configs: Vec::new(),
        });
        self.stage(StreamsChange::GroupEpoch(Some(GroupEpoch { epoch: self.next_epoch(), ..old })));
    }

    /// Checks the topology against the cluster's topics, unless those are unchanged.
    fn check_topics(&mut self, context: &StreamsContext<'_>) -> Option<TopicCheck> {
        if self.topics.as_ref().is_none_or(|it| it.metadata_version != context.metadata_version) {
            self.topics = TopicCheck::new(self.state.topology.as_ref()?, context);
            self.endpoints = None;
        }
        self.topics.clone()
    }

    fn assignor_input(
        &self,
        topology: Arc<ConfiguredTopology>,
        standby_replicas: usize,
    ) -> AssignmentSpec {
        let members = self.state.members.iter().map(|(id, member)| MemberSpec {
            id: id.clone(),
            process_id: member.process_id.clone(),
            target: self.state.target_assignment(id),
            offsets: self.task_offsets.get(id).cloned().unwrap_or_default(),
        });
        AssignmentSpec { topology, members: members.collect(), standby_replicas }
    }
}

impl TopicCheck {
    /// `None` if the topology is invalid.
    fn new(topology: &Topology, context: &StreamsContext<'_>) -> Option<Self> {
        let ready = match topology.configure(context.cluster) {
            Ok(it) if it.missing_topics.is_empty() => Ok(it.into()),
            Ok(it) => Err(Status::MissingInternalTopics(it.missing_topics.into())),
            Err(NotReady::Invalid(_)) => return None,
            Err(reason) => Err(Status::NotReady(reason.into())),
        };
        let names = BTreeSet::from_iter(topology.topics());
        Some(Self {
            metadata_version: context.metadata_version,
            metadata_hash: metadata_hash(names.iter().filter_map(|it| context.cluster.topic(it))),
            topology_epoch: topology.epoch,
            ready,
        })
    }

    /// The group's record for these topics and settings.
    fn group_epoch(&self, epoch: i32, standby_replicas: usize) -> GroupEpoch {
        let is_ready = self.ready.is_ok();
        GroupEpoch {
            epoch,
            metadata_hash: self.metadata_hash,
            validated_topology_epoch: if is_ready { self.topology_epoch } else { NOT_VALIDATED },
            assignment_configs: vec![(
                "num.standby.replicas".into(),
                standby_replicas.to_string().into(),
            )],
        }
    }
}
