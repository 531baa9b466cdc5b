//! The group coordinator for one partition of `__consumer_offsets`, with its groups and offsets.

use std::collections::BTreeMap;

use ::coordinator_state::{BatchKind, Rejection, ReplayedRecord};
use bytes::Bytes;
use tracing::warn;

use crate::admission;
use crate::config::{Config, GroupType};
use crate::consumer::{self, ModernGroup};
use crate::context::{Context, DeferredTransition, InFlightWrite};
use crate::group::ClassicGroup;
use crate::job::{Task, TaskResult};
use crate::offsets::OffsetStore;
use crate::rebalance::ReplaceError;
use crate::records::OffsetOrGroupRecord;
use crate::reply::{GroupError, JoinReply, Reply};
use crate::request::{Join, Leave, Request, Sync};
use crate::streams::StreamsChange;
use crate::timers::Timer;
use crate::{
    CoordinatorShard, Effects, EventContext, Name, ReplyToken, WriteError, WriteId, records,
};

/// The group coordinator for one partition of `__consumer_offsets` (a shard). The crate
/// documentation describes how the broker drives it.
#[derive(Debug)]
pub struct Coordinator {
    /// The classic groups, including those that only store offsets. A group id is never both here
    /// and in `modern_groups`.
    pub(crate) groups: BTreeMap<Name, ClassicGroup>,
    /// The consumer groups, share groups and streams groups.
    pub(crate) modern_groups: BTreeMap<Name, ModernGroup>,
    /// The share groups that were loaded while share groups were disabled. They do not occupy their ids.
    pub(crate) disabled_groups: BTreeMap<Name, ModernGroup>,
    /// The streams groups of the log, until streams groups are enabled. They do not occupy their ids.
    pub(crate) replayed_streams_groups: BTreeMap<Name, ReplayedStreamsGroup>,
    /// Groups whose tombstones are in flight. They are restored if the write fails.
    pub(crate) deleted: BTreeMap<WriteId, Vec<DeletedGroup>>,
    pub(crate) offsets: OffsetStore,
    pub(crate) context: Context,
    /// Whether the last write to the offsets topic failed. Used to log repeated failures once.
    writes_fail: bool,
}

#[derive(Debug)]
pub(crate) struct ReplayedStreamsGroup {
    pub(crate) group: ModernGroup,
    /// Whether a group of another type has a later record under the same id.
    pub(crate) is_superseded: bool,
}

#[derive(Debug)]
pub(crate) enum DeletedGroup {
    Classic(Box<ClassicGroup>),
    Modern(Box<ModernGroup>),
}

/// The numbers of groups, offsets and pending writes of one `__consumer_offsets` partition, for
/// metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gauges {
    /// Groups by state (`NumGroups`, `NumGroupsStable` and so on).
    pub groups: BTreeMap<&'static str, usize>,
    /// Committed offsets (`NumOffsets`).
    pub offsets: usize,
    /// Writes that wait for replication.
    pub writes_in_flight: usize,
}

impl CoordinatorShard for Coordinator {
    type Config = Config;
    type Request = Request;
    type Reply = Reply;
    type Task = Task;
    type TaskResult = TaskResult;
    type ReplayError = records::RecordError;

    fn new(config: Config) -> Self {
        Self {
            groups: BTreeMap::new(),
            modern_groups: BTreeMap::new(),
            disabled_groups: BTreeMap::new(),
            replayed_streams_groups: BTreeMap::new(),
            deleted: BTreeMap::new(),
            offsets: OffsetStore::new(),
            context: Context::new(config),
            writes_fail: false,
        }
    }

    fn replay(&mut self, record: ReplayedRecord<'_>) -> Result<(), Self::ReplayError> {
        self.replay_record(record)
    }

    fn replay_marker(&mut self, producer_id: i64, commit: bool) {
        self.replay_transaction_marker(producer_id, commit);
    }

    fn on_loaded(&mut self, event_context: &EventContext<'_>) -> Effects {
        self.context.update_clocks(event_context);
        self.finish_loading(event_context);
        self.context.take_effects()
    }

    fn handle(
        &mut self,
        token: ReplyToken,
        request: Request,
        event_context: &EventContext<'_>,
    ) -> Effects {
        self.context.update_clocks(event_context);
        let writes_in_flight = self.context.writes_in_flight();
        match admission::check_admission(&request, &self.context.config, writes_in_flight) {
            Ok(()) => self.serve(token, request, event_context),
            Err(error) => self.context.reply(token, request.error_reply(error)),
        }
        self.context.take_effects()
    }

    /// Handles the final result of a write. This is not called on a timeout: the coordinator itself
    /// fails the waiting requests after `offsets.commit.timeout.ms`, and still applies a result
    /// that arrives later.
    fn on_write_completed(
        &mut self,
        id: WriteId,
        result: Result<(), WriteError>,
        event_context: &EventContext<'_>,
    ) -> Effects {
        self.context.update_clocks(event_context);
        let Some(write) = self.context.take_write(id) else { return Effects::default() };
        let deleted = self.deleted.remove(&id).unwrap_or_default();
        match (result, write.transaction) {
            (Ok(()), None | Some(BatchKind::Plain)) => {
                write.offsets.iter().for_each(|key| self.offsets.apply_staged_up_to(id, key));
            }
            (Ok(()), Some(BatchKind::Transactional { producer_id, .. })) => {
                write
                    .offsets
                    .iter()
                    .for_each(|key| self.offsets.mark_pending_replicated(id, producer_id, key));
            }
            (Ok(()), Some(BatchKind::Marker(marker))) => {
                self.offsets.end_transaction(id, marker.producer_id, marker.commit);
            }
            (Err(_), _) => {
                write.offsets.iter().for_each(|key| self.offsets.discard_failed_write(id, key));
                for keys in write.offsets.chunk_by(|a, b| a.group_id == b.group_id) {
                    self.remove_if_unused(&keys[0].group_id);
                }
                deleted.into_iter().for_each(|group| self.undelete(group));
            }
        }
        // Log only the first of consecutive failures, because each client retries ten times a
        // second.
        let failed_before = std::mem::replace(&mut self.writes_fail, result.is_err());
        if let Err(error) = result
            && !failed_before
        {
            warn!(?id, %error, "failed to write to the offsets topic");
        }
        self.complete_write(
            write,
            result.map_err(|error| WriteFailure::Failed(error.into())),
            event_context,
        );
        self.context.take_effects()
    }

    fn on_task_completed(
        &mut self,
        result: TaskResult,
        event_context: &EventContext<'_>,
    ) -> Effects {
        self.context.update_clocks(event_context);
        let cluster = event_context.cluster;
        match result {
            TaskResult::Computed(result) => {
                self.context.jobs_running -= 1;
                self.update_modern_group(&result.group_id.clone(), cluster, |group, context| {
                    group.job_finished(context, cluster, result);
                });
            }
            TaskResult::ShareState(result) => {
                self.update_modern_group(
                    &result.call.group_id.clone(),
                    cluster,
                    |group, context| {
                        group.state_call_finished(context, cluster, result);
                    },
                );
            }
        }
        self.context.take_effects()
    }

    fn tick(&mut self, event_context: &EventContext<'_>) -> Effects {
        self.context.update_clocks(event_context);
        while let Some(timer) = self.context.timers.pop_due(self.context.monotonic_ms) {
            match timer {
                Timer::Join { group_id } => {
                    self.with_classic_group(&group_id, |group, context| {
                        group.join_timed_out(context)
                    });
                }
                Timer::Sync { group_id } => {
                    self.with_classic_group(&group_id, |group, context| {
                        group.sync_timed_out(context)
                    });
                }
                Timer::Session { group_id, member_id } => {
                    self.with_classic_group(&group_id, |group, context| {
                        group.session_timed_out(context, &member_id);
                    });
                    self.update_modern_group(&group_id, event_context.cluster, |group, context| {
                        group.remove_members_and_bump_epoch(
                            context,
                            event_context.cluster,
                            &[member_id],
                            "session timeout",
                        );
                    });
                }
                Timer::Rebalance { group_id, member_id } => {
                    self.update_modern_group(&group_id, event_context.cluster, |group, context| {
                        group.remove_members_and_bump_epoch(
                            context,
                            event_context.cluster,
                            &[member_id],
                            "rebalance timeout",
                        );
                    });
                }
                Timer::StateCall { group_id } => {
                    self.update_modern_group(&group_id, event_context.cluster, |_, _| {});
                }
                Timer::Write(id) => {
                    warn!(?id, "a write to the offsets topic timed out");
                    let overdue = self.context.take_timed_out_waiters(id);
                    self.complete_write(overdue, Err(WriteFailure::TimedOut), event_context);
                }
                Timer::OffsetExpiry => self.expire_offsets_and_empty_groups(event_context.cluster),
            }
        }
        self.context.take_effects()
    }

    /// The deadline of the next timer. Never `None` after loading, because the offset expiry timer
    /// is always armed.
    fn next_timer_ms(&self) -> Option<i64> {
        self.context.timers.next_ms()
    }

    fn topics_deleted(&mut self, event_context: &EventContext<'_>) -> Effects {
        self.context.update_clocks(event_context);
        self.delete_offsets_of_deleted_topics(event_context.cluster);
        self.metadata_changed(event_context)
    }

    /// Records that the cluster metadata has changed. Each modern group rechecks its subscribed
    /// topics on its next heartbeat.
    fn metadata_changed(&mut self, event_context: &EventContext<'_>) -> Effects {
        self.enable_share_groups(event_context);
        self.enable_streams_groups(event_context);
        self.context.metadata_version += 1;
        self.context.take_effects()
    }

    fn unload(mut self) -> Vec<(ReplyToken, Reply)> {
        for group in self.groups.values_mut() {
            group.reject_all_waiting(&mut self.context, GroupError::NotCoordinator);
        }
        for group in self.modern_groups.values_mut() {
            group.reject_waiting(&mut self.context, GroupError::NotCoordinator);
        }
        for write in self.context.take_writes() {
            for (token, reply) in write.replies {
                self.context.reply(token, reply.into_error_reply(GroupError::NotCoordinator));
            }
            for (token, fetch) in write.fetches {
                let reply = Request::FetchOffsets(fetch).error_reply(GroupError::NotCoordinator);
                self.context.reply(token, reply);
            }
        }
        self.context.take_effects().replies
    }

    fn describe_key(key: &Bytes) -> Option<String> {
        let group_id = match records::decode(key, None).ok()? {
            Some(OffsetOrGroupRecord::Offset(offset, _)) => offset.group_id,
            Some(OffsetOrGroupRecord::Group(group_id, _)) => group_id,
            None => match consumer::decode(key, None).ok()? {
                Some((group_id, ..)) => group_id,
                None => StreamsChange::decode(key, None).ok()??.0,
            },
        };
        Some(format!("group {group_id:?}"))
    }

    fn rejection_reply(request: &Request, rejection: Rejection) -> Reply {
        request.error_reply(rejection.into())
    }
}

impl Coordinator {
    /// Counts this coordinator's groups, offsets and writes in flight.
    pub fn gauges(&self) -> Gauges {
        let mut groups = BTreeMap::new();
        for group in self.all_groups() {
            *groups.entry(group.state).or_default() += 1;
        }
        let writes_in_flight = self.context.writes_in_flight();
        Gauges { groups, offsets: self.offsets.committed_count(), writes_in_flight }
    }

    pub(crate) fn has_group(&self, id: &str) -> bool {
        self.groups.contains_key(id) || self.modern_groups.contains_key(id)
    }

    pub(crate) fn has_reached_group_limit(&self) -> bool {
        self.groups.len() + self.modern_groups.len() >= self.context.config.groups_max
    }

    /// Creates an empty classic group for offsets whose group does not exist.
    pub(crate) fn ensure_group(&mut self, id: &Name, created_ms: Option<i64>) {
        if !self.has_group(id) {
            let mut group = ClassicGroup::new(id.clone(), 0);
            group.state_timestamp_ms = created_ms;
            self.groups.insert(id.clone(), group);
        }
    }

    pub(crate) fn serve(
        &mut self,
        token: ReplyToken,
        mut request: Request,
        event_context: &EventContext<'_>,
    ) {
        if let Request::Join(join) = &mut request {
            normalize_join(join);
        }
        if let Err(error) = self.check_group_type(&request) {
            return self.context.reply(token, request.error_reply(error));
        }
        let cluster = event_context.cluster;
        let Some(request) = self.serve_if_modern_group(token, request, event_context.cluster)
        else {
            return;
        };
        match request {
            Request::Join(join) => self.join(join, token),
            Request::Sync(sync) => self.sync(sync, token),
            Request::Heartbeat(heartbeat) => {
                let result = match self.groups.get(&heartbeat.group_id) {
                    Some(group) => group.heartbeat(&mut self.context, &heartbeat),
                    None => Err(GroupError::UnknownMemberId),
                };
                self.context.reply(token, Reply::Heartbeat(result));
            }
            Request::Leave(leave) => self.leave(leave, token),
            Request::CommitOffsets(commit) => self.commit_offsets(commit, token, event_context),
            Request::FetchOffsets(fetch) => self.fetch_offsets(fetch, token),
            Request::DeleteOffsets(delete) => self.delete_offsets(&delete, token),
            Request::DeleteGroups(group_ids) => self.delete_groups(&group_ids, token),
            Request::WriteMarker(marker) => self.write_marker(marker, token),
            Request::ConsumerHeartbeat(it) => {
                let sender = (&it.group_id, it.group_type, it.member_epoch);
                let served = self.create_modern_group_on_heartbeat(
                    token,
                    sender,
                    cluster,
                    |group, context| {
                        group.heartbeat(context, cluster, &it).map(Ok).map(Reply::ConsumerHeartbeat)
                    },
                );
                if let Err(error) = served {
                    self.context.reply(token, Reply::ConsumerHeartbeat(Err(error)));
                }
            }
            Request::StreamsHeartbeat(id, it) => {
                let sender = (&id, GroupType::Streams, it.member_epoch);
                let served = it.validate().and_then(|()| {
                    self.create_modern_group_on_heartbeat(
                        token,
                        sender,
                        cluster,
                        |group, context| {
                            group
                                .streams_heartbeat(context, cluster, &it)
                                .map(Ok)
                                .map(Reply::StreamsHeartbeat)
                        },
                    )
                });
                if let Err(error) = served {
                    self.context.reply(token, Reply::StreamsHeartbeat(Err(error)));
                }
            }
            Request::DescribeStreamsGroup(id) => {
                let group = self.modern_group(&id, GroupType::Streams);
                let described =
                    group.and_then(|it| Ok(it.streams_group()?.describe(&id, cluster).into()));
                self.context.reply(token, Reply::DescribeStreamsGroup(described));
            }
            Request::DescribeGroups(it) => {
                self.context.reply(token, self.describe_classic_groups(&it))
            }
            Request::DescribeConsumerGroups(ids) => self
                .context
                .reply(token, self.describe_consumer_groups(&ids, event_context.cluster)),
            Request::DescribeShareGroups(ids) => {
                self.context.reply(token, self.describe_share_groups(&ids, cluster));
            }
            Request::ListSharePartitions(id) => {
                let group = self.modern_group(&id, GroupType::Share);
                let partitions = group.map(ModernGroup::initialized_partitions);
                self.context.reply(token, Reply::ListSharePartitions(partitions));
            }
            Request::ResetShareOffsets(reset) => {
                if let Err(error) = self.reset_share_offsets(token, &reset, cluster) {
                    self.context.reply(token, Reply::ResetShareOffsets(Err(error)));
                }
            }
            Request::DeleteShareOffsets(delete) => {
                if let Err(error) = self.delete_share_offsets(token, &delete, cluster) {
                    self.context.reply(token, Reply::DeleteShareOffsets(Err(error)));
                }
            }
            Request::ListGroups(it) => self.context.reply(token, self.list_groups(&it)),
        }
    }

    fn join(&mut self, join: Join, token: ReplyToken) {
        if let Some(group) = self.groups.get_mut(&join.group_id) {
            return group.join(&mut self.context, join, token);
        }
        let rejection = if !join.member_id.is_empty() {
            Some(GroupError::UnknownMemberId)
        } else if self.has_reached_group_limit() {
            Some(GroupError::GroupMaxSizeReached)
        } else {
            None
        };
        if let Some(error) = rejection {
            let reply = JoinReply::failed(join.member_id, error);
            return self.context.reply(token, Reply::Join(reply));
        }
        let mut group = ClassicGroup::new(join.group_id.clone(), self.context.wall_ms);
        // Write an empty group record before the first generation, so that the group still exists
        // after a coordinator failover. No response depends on this write.
        let record = records::new_group_record(&group);
        group.join(&mut self.context, join, token);
        if !group.never_had_members() {
            self.context.write(vec![record], InFlightWrite::default());
            self.groups.insert(group.id.clone(), group);
        }
    }

    fn sync(&mut self, sync: Sync, token: ReplyToken) {
        match self.groups.get_mut(&sync.group_id) {
            Some(group) => group.sync(&mut self.context, sync, token),
            None => self.context.reply(token, Reply::Sync(Err(GroupError::UnknownMemberId))),
        }
    }

    fn leave(&mut self, leave: Leave, token: ReplyToken) {
        let Some(group) = self.groups.get_mut(&leave.group_id) else {
            let reply = Request::Leave(leave).error_reply(GroupError::UnknownMemberId);
            return self.context.reply(token, reply);
        };
        let left = group.leave(&mut self.context, &leave.members);
        self.context.reply(token, Reply::Leave(Ok(left)));
    }

    /// Completes the requests and the group transition that waited for a write.
    fn complete_write(
        &mut self,
        write: InFlightWrite,
        result: Result<(), WriteFailure>,
        event_context: &EventContext<'_>,
    ) {
        for (token, reply) in write.replies {
            let reply = match &result {
                Ok(()) => reply,
                Err(failure) => reply.into_error_reply(failure.reason()),
            };
            self.context.reply(token, reply);
        }
        for (token, fetch) in write.fetches {
            let reply = match &result {
                Ok(()) => self.committed_offsets(&fetch),
                Err(failure) => Request::FetchOffsets(fetch).error_reply(failure.reason()),
            };
            self.context.reply(token, reply);
        }
        match write.outcome {
            None => {}
            Some(DeferredTransition::Assigned { group_id, generation_id, assignments }) => {
                let result = result.map(|()| assignments).map_err(|error| error.reason());
                self.with_classic_group(&group_id, |group, context| {
                    group.on_assignment_written(context, generation_id, result);
                });
            }
            Some(DeferredTransition::Replaced(replacement)) => {
                let result = result.map_err(|failure| match failure {
                    WriteFailure::Failed(error) => ReplaceError::Failed(error),
                    WriteFailure::TimedOut => ReplaceError::TimedOut,
                });
                let group_id = replacement.group_id.clone();
                self.with_classic_group(&group_id, |group, context| {
                    group.on_replacement_written(context, replacement, result);
                });
            }
            Some(DeferredTransition::ModernGroup(id)) => match result {
                Ok(()) => self.modern_write_succeeded(&id, event_context),
                Err(WriteFailure::Failed(error)) => {
                    self.modern_write_failed(&id, error, event_context.cluster)
                }
                Err(WriteFailure::TimedOut) => {
                    if let Some(group) = self.modern_groups.get_mut(&id) {
                        group.write_timed_out(&mut self.context);
                    }
                }
            },
        }
    }

    fn with_classic_group(
        &mut self,
        group_id: &Name,
        act: impl FnOnce(&mut ClassicGroup, &mut Context),
    ) {
        if let Some(group) = self.groups.get_mut(group_id) {
            act(group, &mut self.context);
        }
    }

    /// Removes a group that was created only for an offset commit, after that commit failed.
    fn remove_if_unused(&mut self, group_id: &Name) {
        let is_unused = self.groups.get(group_id).is_some_and(ClassicGroup::never_had_members);
        if is_unused && self.offsets.keys_of(group_id).is_empty() {
            self.groups.remove(group_id);
        }
    }
}

/// Why the requests that wait for a write fail.
enum WriteFailure {
    /// The write failed and is not in the log.
    Failed(GroupError),
    /// The write timed out. It may or may not be replicated later.
    TimedOut,
}

impl WriteFailure {
    fn reason(&self) -> GroupError {
        match self {
            Self::Failed(error) => *error,
            Self::TimedOut => GroupError::CoordinatorNotAvailable,
        }
    }
}

/// Clamps a negative rebalance timeout, and removes duplicate protocols.
fn normalize_join(join: &mut Join) {
    join.rebalance_timeout_ms = join.rebalance_timeout_ms.max(0);
    let mut names = std::collections::BTreeSet::new();
    join.protocols.retain(|protocol| names.insert(protocol.name.clone()));
}
