//! StreamsGroupHeartbeat, with which a member joins, acknowledges assignments and leaves.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{StreamsContext, StreamsGroup, TopicCheck};
use crate::reply::StreamsError;
use crate::request::{JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use crate::stream_task::{TaskId, TaskOffsets, Tasks};
use crate::streams::change::{CurrentTasks, Member, StreamsChange};
use crate::streams::reconcile::{is_taken, next_assignment};
use crate::streams_messages::{Endpoints, Status, StreamsHeartbeat, StreamsHeartbeatReply};
use crate::task_assignor::AssignmentSpec;
use crate::topology::Topology;
use crate::{GroupError, Name};

/// The most task offsets that are kept for a member. They only guide the assignor.
const TASK_OFFSETS_MAX: usize = 10_000;

impl StreamsGroup {
    /// Handles a heartbeat. A rejected request changes nothing.
    ///
    /// If the target assignment is outdated, `assign` receives the group epoch and the assignor's
    /// input. It returns `None` to postpone the assignment, or to pass it to
    /// [`set_target`](Self::set_target) later.
    pub fn heartbeat(
        &mut self,
        request: &StreamsHeartbeat,
        context: &StreamsContext<'_>,
        assign: impl FnOnce(i32, AssignmentSpec) -> Option<BTreeMap<Name, Tasks>>,
    ) -> Result<StreamsHeartbeatReply, StreamsError> {
        request.validate()?;
        if request.member_epoch < JOIN_EPOCH {
            return Ok(self.leave(request)?);
        }
        let id = &request.member_id;
        match &request.topology {
            Some(topology) => self.join(request, topology, context)?,
            None => self.check_member_epoch(request)?,
        }
        // Without a valid topology, which only a log can cause, the member must rejoin with its own.
        let topics = self.check_topics(context).ok_or(GroupError::FencedMemberEpoch)?;

        let before = self.state.current_assignment(id);
        let is_placement_changed = self.update_member(request);
        let mut record = topics.group_epoch(self.state.epoch(), context.standby_replicas);
        if is_placement_changed || self.state.group_epoch.as_ref() != Some(&record) {
            record.epoch = self.next_epoch();
            self.stage(StreamsChange::GroupEpoch(Some(record)));
        }
        self.update_target_assignment(&topics, context, assign);
        if let Some(next) = next_assignment(&self.state, id, request.owned.as_ref()) {
            self.stage(StreamsChange::Current(id.clone(), Some(next.into())));
        }

        let after = self.state.current_assignment(id);
        let is_changed = !Arc::ptr_eq(&before, &after) && before.assigned != after.assigned;
        // A member that reports other tasks may have missed a response.
        let is_behind =
            request.owned.as_ref().is_some_and(|it| !it.iter().eq(after.assigned.keys()));
        Ok(StreamsHeartbeatReply {
            member_epoch: after.epoch,
            assignment: (is_changed || is_behind || request.member_epoch == JOIN_EPOCH)
                .then(|| after.assigned.keys().cloned().collect()),
            statuses: self.statuses(id, &topics),
            endpoints: Some(self.endpoints(&topics))
                .filter(|it| it.epoch != request.endpoints_epoch),
            ..StreamsHeartbeatReply::default()
        })
    }

    /// Admits a member. The first one sets the group's topology.
    fn join(
        &mut self,
        request: &StreamsHeartbeat,
        topology: &Arc<Topology>,
        context: &StreamsContext<'_>,
    ) -> Result<(), GroupError> {
        let id = &request.member_id;
        let replaced = self.replaced_member_id(request)?;
        let is_additional = replaced.is_none() && !self.state.members.contains_key(id);
        if is_additional && self.state.members.len() >= context.max_size {
            return Err(GroupError::GroupMaxSizeReached);
        }
        match self.check_topics(context).and(self.state.topology.as_ref()) {
            None => self.stage(StreamsChange::Topology(Some(topology.clone()))),
            Some(own) if topology.epoch < own.epoch || topology.is_equivalent_to(own) => {}
            Some(_) => {
                return Err(GroupError::InvalidRequest(
                    "the topology differs from the group's: note its offsets, delete it and set \
                     them again, or use another application.id",
                ));
            }
        }
        if let Some(old_id) = replaced {
            self.replace_static_member(&old_id, id);
        }
        Ok(())
    }

    /// The id of the member that a joining static member replaces.
    fn replaced_member_id(&self, request: &StreamsHeartbeat) -> Result<Option<Name>, GroupError> {
        let owner = request.instance_id.as_ref().and_then(|it| self.state.static_member_id(it));
        let Some(old_id) = owner.filter(|id| **id != request.member_id) else { return Ok(None) };
        if self.state.current_assignment(old_id).epoch != STATIC_LEAVE_EPOCH {
            Err(GroupError::UnreleasedInstanceId)
        } else if self.state.members.contains_key(&request.member_id) {
            Err(GroupError::InvalidRequest("the member id belongs to another member"))
        } else {
            Ok(Some(old_id.clone()))
        }
    }

    /// Transfers a static member's tasks to its new member id.
    fn replace_static_member(&mut self, old_id: &Name, new_id: &Name) {
        let member = self.state.members.get(old_id).cloned();
        let target = self.state.target_assignment(old_id);
        let current = Arc::unwrap_or_clone(self.state.current_assignment(old_id));
        let current = CurrentTasks { epoch: 0, previous_epoch: 0, ..current };
        self.delete_member(old_id);
        self.stage(StreamsChange::Member(new_id.clone(), member));
        self.stage(StreamsChange::Target(new_id.clone(), Some(target)));
        self.stage(StreamsChange::Current(new_id.clone(), Some(current.into())));
    }

    fn check_member_epoch(&self, request: &StreamsHeartbeat) -> Result<(), GroupError> {
        self.validate_member(&request.member_id, request.instance_id.as_ref())?;
        let current = self.state.current_assignment(&request.member_id);
        if current.accepts_epoch(request.member_epoch, request.owned.as_ref()) {
            Ok(())
        } else {
            Err(GroupError::FencedMemberEpoch)
        }
    }

    /// Stores what the member reports about itself. Returns whether it is new or in another process.
    fn update_member(&mut self, request: &StreamsHeartbeat) -> bool {
        let id = &request.member_id;
        let old = self.state.members.get(id);
        let new = updated_member(old.cloned().unwrap_or_default(), request);
        let is_placement_changed = old.is_none_or(|it| it.process_id != new.process_id);
        if old != Some(&new) {
            self.stage(StreamsChange::Member(id.clone(), Some(new)));
        }
        if is_placement_changed && request.member_epoch == JOIN_EPOCH {
            self.drop_tasks_of_siblings(id);
        }
        if let Some(offsets) = &request.task_offsets {
            let offsets = self.stateful_offsets(offsets);
            self.task_offsets.insert(id.clone(), offsets.into());
        }
        if request.shutdown_application {
            self.shutdown_requested_by.get_or_insert_with(|| id.clone());
        }
        is_placement_changed
    }

    /// A static member that returns in another process cannot keep the tasks that this process
    /// already runs. It has just joined, so it has nothing to revoke.
    fn drop_tasks_of_siblings(&mut self, id: &Name) {
        let old = self.state.current_assignment(id);
        let mut new =
            CurrentTasks { epoch: 0, revoking: BTreeMap::new(), ..CurrentTasks::clone(&old) };
        new.assigned.retain(|replica, _| !is_taken(&self.state, id, replica));
        if new != *old {
            self.stage(StreamsChange::Current(id.clone(), Some(new.into())));
        }
    }

    /// The offsets that the assignor can use, with the topology's copies of the subtopology ids.
    fn stateful_offsets(&self, offsets: &TaskOffsets) -> TaskOffsets {
        let subtopologies = self.state.topology.iter().flat_map(|it| &it.subtopologies);
        let kept = subtopologies.filter(|it| !it.changelog_topics.is_empty()).flat_map(|it| {
            let task = |partition| TaskId::new(it.id.clone(), partition);
            offsets.range(task(0)..=task(i32::MAX)).map(move |(id, sum)| (task(id.partition), *sum))
        });
        kept.take(TASK_OFFSETS_MAX).collect()
    }

    fn update_target_assignment(
        &mut self,
        topics: &TopicCheck,
        context: &StreamsContext<'_>,
        assign: impl FnOnce(i32, AssignmentSpec) -> Option<BTreeMap<Name, Tasks>>,
    ) {
        let epoch = self.state.epoch();
        if epoch <= self.state.assignment_epoch() {
            return;
        }
        let targets = match &topics.ready {
            Ok(it) => assign(epoch, self.assignor_input(it.clone(), context.standby_replicas)),
            // No task can run, so all are revoked at once.
            Err(_) => {
                Some(self.state.members.keys().map(|id| (id.clone(), Tasks::new())).collect())
            }
        };
        if let Some(targets) = targets {
            self.set_target(epoch, targets, context.wall_ms);
        }
    }

    fn statuses(&self, id: &Name, topics: &TopicCheck) -> Vec<Status> {
        let (member, group) = (self.state.members[id].topology_epoch, topics.topology_epoch);
        let statuses = [
            (member < group).then_some(Status::StaleTopology { member, group }),
            (self.state.epoch() > self.state.assignment_epoch())
                .then_some(Status::AssignmentDelayed),
            topics.ready.as_ref().err().cloned(),
            self.shutdown_requested_by.clone().map(Status::ShutdownApplication),
        ];
        statuses.into_iter().flatten().collect()
    }

    /// The list is empty while the group is not ready.
    fn endpoints(&mut self, topics: &TopicCheck) -> Arc<Endpoints> {
        let compute = || topics.ready.as_ref().map(|it| Endpoints::new(&self.state, it));
        self.endpoints.get_or_insert_with(|| compute().unwrap_or_default().into()).clone()
    }

    fn leave(&mut self, request: &StreamsHeartbeat) -> Result<StreamsHeartbeatReply, GroupError> {
        let id = &request.member_id;
        self.validate_member(id, request.instance_id.as_ref())?;
        if request.shutdown_application {
            self.shutdown_requested_by.get_or_insert_with(|| id.clone());
        }
        if request.member_epoch == STATIC_LEAVE_EPOCH {
            // The member's tasks stay reserved until its session times out.
            let left = self.state.current_assignment(id).reserved(STATIC_LEAVE_EPOCH);
            self.stage(StreamsChange::Current(id.clone(), Some(left.into())));
            self.end_shutdown_if_all_left();
        } else {
            self.remove_member(id);
        }
        Ok(StreamsHeartbeatReply { member_epoch: request.member_epoch, ..Default::default() })
    }

    pub(super) fn validate_member(
        &self,
        id: &Name,
        instance_id: Option<&Name>,
    ) -> Result<(), GroupError> {
        match instance_id.map(|it| self.state.static_member_id(it)) {
            Some(Some(owner)) if owner != id => Err(GroupError::FencedInstanceId),
            Some(Some(_)) | None if self.state.members.contains_key(id) => Ok(()),
            _ => Err(GroupError::UnknownMemberId),
        }
    }
}

fn updated_member(mut old: Member, request: &StreamsHeartbeat) -> Member {
    if request.member_epoch == JOIN_EPOCH {
        // A join carries all fields, so a restarted static member does not inherit an endpoint.
        old = Member { instance_id: old.instance_id, ..Member::default() };
    }
    Member {
        instance_id: request.instance_id.clone().or(old.instance_id),
        rack_id: request.rack_id.clone().or(old.rack_id),
        client_id: request.client_id.clone(),
        client_host: request.client_host.clone(),
        rebalance_timeout_ms: request.rebalance_timeout_ms.unwrap_or(old.rebalance_timeout_ms),
        topology_epoch: request.topology.as_ref().map_or(old.topology_epoch, |it| it.epoch),
        process_id: request.process_id.clone().unwrap_or(old.process_id),
        endpoint: request.endpoint.clone().or(old.endpoint),
        client_tags: request.client_tags.clone().unwrap_or(old.client_tags),
    }
}
