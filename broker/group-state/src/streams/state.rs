//! The persistent state of a streams group, and indexes over it.
//!
//! There is one field per record type. Any record can be applied in any state, so replay works no
//! matter which records compaction has removed, even while a task seems to have two owners.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::replace;
use std::sync::Arc;

use super::change::{CurrentTasks, GroupEpoch, Member, StreamsChange};
use crate::Name;
use crate::assignment::{INITIAL_EPOCH, TargetEpoch, set_or_remove};
use crate::stream_task::{TaskId, TaskRole, Tasks};
use crate::topology::Topology;

/// Modified only by applying a [`StreamsChange`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsGroupData {
    pub group_epoch: Option<GroupEpoch>,
    pub topology: Option<Arc<Topology>>,
    pub target_epoch: Option<TargetEpoch>,
    pub members: BTreeMap<Name, Member>,
    pub targets: BTreeMap<Name, Arc<Tasks>>,
    pub currents: BTreeMap<Name, Arc<CurrentTasks>>,

    /// The tasks that members own or are still revoking, with the member's id and role.
    owners: BTreeSet<(TaskId, Name, TaskRole)>,
    /// Pairs of instance id and member id, for the static members.
    instances: BTreeSet<(Name, Name)>,
    /// For each source or repartition topic, the subtopologies that read it.
    readers: BTreeMap<Name, BTreeSet<Name>>,
}

impl StreamsGroupData {
    pub(super) fn apply_returning_undo(&mut self, change: StreamsChange) -> StreamsChange {
        match change {
            StreamsChange::GroupEpoch(new) => {
                StreamsChange::GroupEpoch(replace(&mut self.group_epoch, new))
            }
            StreamsChange::Topology(new) => StreamsChange::Topology(self.set_topology(new)),
            StreamsChange::TargetEpoch(new) => {
                StreamsChange::TargetEpoch(replace(&mut self.target_epoch, new))
            }
            StreamsChange::Member(id, new) => {
                let old = self.set_member(&id, new);
                StreamsChange::Member(id, old)
            }
            StreamsChange::Target(id, new) => {
                let old = set_or_remove(&mut self.targets, &id, new);
                StreamsChange::Target(id, old)
            }
            StreamsChange::Current(id, new) => {
                let old = self.set_current(&id, new);
                StreamsChange::Current(id, old)
            }
        }
    }

    fn set_topology(&mut self, new: Option<Arc<Topology>>) -> Option<Arc<Topology>> {
        self.readers.clear();
        for subtopology in new.iter().flat_map(|it| &it.subtopologies) {
            for topic in subtopology.inputs() {
                self.readers.entry(topic.clone()).or_default().insert(subtopology.id.clone());
            }
        }
        replace(&mut self.topology, new)
    }

    fn set_member(&mut self, id: &Name, new: Option<Member>) -> Option<Member> {
        let entry = |member: &Member| Some((member.instance_id.clone()?, id.clone()));
        if let Some(old) = self.members.get(id).and_then(entry) {
            self.instances.remove(&old);
        }
        self.instances.extend(new.as_ref().and_then(entry));
        set_or_remove(&mut self.members, id, new)
    }

    fn set_current(
        &mut self,
        id: &Name,
        new: Option<Arc<CurrentTasks>>,
    ) -> Option<Arc<CurrentTasks>> {
        for old in self.currents.get(id).iter().flat_map(|it| it.owned()) {
            self.owners.remove(&(old.task.clone(), id.clone(), old.role));
        }
        let owned = new.iter().flat_map(|it| it.owned());
        self.owners.extend(owned.map(|it| (it.task.clone(), id.clone(), it.role)));
        set_or_remove(&mut self.currents, id, new)
    }

    pub fn epoch(&self) -> i32 {
        self.group_epoch.as_ref().map_or(INITIAL_EPOCH, |it| it.epoch)
    }

    pub fn assignment_epoch(&self) -> i32 {
        self.target_epoch.map_or(INITIAL_EPOCH, |it| it.epoch)
    }

    pub fn current_assignment(&self, member_id: &str) -> Arc<CurrentTasks> {
        self.currents.get(member_id).cloned().unwrap_or_default()
    }

    pub fn target_assignment(&self, member_id: &str) -> Arc<Tasks> {
        self.targets.get(member_id).cloned().unwrap_or_default()
    }

    /// The state that ListGroups and StreamsGroupDescribe report. It depends only on the records,
    /// so a new coordinator reports the same state.
    pub fn state_name(&self) -> &'static str {
        let validated = self.group_epoch.as_ref().map(|it| it.validated_topology_epoch);
        let is_reconciled =
            |id: &Name| self.current_assignment(id).is_reconciled(self.assignment_epoch());
        if self.members.is_empty() {
            "Empty"
        } else if self.topology.as_ref().is_none_or(|it| Some(it.epoch) != validated) {
            "NotReady"
        } else if self.epoch() > self.assignment_epoch() {
            "Assigning"
        } else if self.members.keys().all(is_reconciled) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// The changes that delete the group, in the order that Kafka's replay requires.
    pub fn tombstones(&self) -> Vec<StreamsChange> {
        (self.currents.keys().map(|id| StreamsChange::Current(id.clone(), None)))
            .chain(self.targets.keys().map(|id| StreamsChange::Target(id.clone(), None)))
            .chain([StreamsChange::TargetEpoch(None)])
            .chain(self.members.keys().map(|id| StreamsChange::Member(id.clone(), None)))
            .chain([StreamsChange::GroupEpoch(None), StreamsChange::Topology(None)])
            .collect()
    }

    pub(super) fn static_member_id(&self, instance_id: &Name) -> Option<&Name> {
        let (found, id) = self.instances.range((instance_id.clone(), Name::default())..).next()?;
        (found == instance_id).then_some(id)
    }

    /// The members that own a task or are still revoking it, with their roles.
    pub(super) fn owners(&self, task: &TaskId) -> impl Iterator<Item = (&Name, TaskRole)> {
        let from = self.owners.range((task.clone(), Name::default(), TaskRole::Active)..);
        from.take_while(move |it| it.0 == *task).map(|(_, id, role)| (id, *role))
    }

    /// The ids of the subtopologies that read a topic.
    pub(super) fn readers(&self, topic: &str) -> impl Iterator<Item = &Name> {
        self.readers.get(topic).into_iter().flatten()
    }
}
