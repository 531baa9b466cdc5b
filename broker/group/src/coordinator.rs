//! One shard of the coordinator: the groups and offsets of one partition of `__consumer_offsets`.

use std::collections::BTreeMap;

use ::coordinator::{Refusal, Replayed};
use tracing::warn;

use crate::admission;
use crate::config::Config;
use crate::context::{Context, InFlight, Outcome};
use crate::describe;
use crate::group::Group;
use crate::offsets::Offsets;
use crate::rebalance::ReplaceError;
use crate::reply::{GroupError, JoinReply, Reply};
use crate::request::{Join, Leave, Request, Sync};
use crate::timers::Timer;
use crate::{Effects, Moment, Name, ReplyToken, Shard, WriteError, WriteId, records};

/// See the crate's description for how it is driven.
#[derive(Debug)]
pub struct Coordinator {
    pub(crate) groups: BTreeMap<Name, Group>,
    pub(crate) offsets: Offsets,
    pub(crate) context: Context,
    /// The last write to the offsets topic failed.
    writes_fail: bool,
}

/// What a shard holds, for the metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Gauges {
    /// Groups by state (`NumGroups`, `NumGroupsStable` and so on).
    pub groups: BTreeMap<&'static str, usize>,
    /// Committed offsets (`NumOffsets`).
    pub offsets: usize,
    /// Writes that wait for replication.
    pub writes_in_flight: usize,
}

impl Shard for Coordinator {
    type Config = Config;
    type Request = Request;
    type Reply = Reply;
    type Call = std::convert::Infallible;
    type Outcome = std::convert::Infallible;
    type ReplayError = records::RecordError;

    fn new(config: Config) -> Self {
        let (groups, offsets) = (BTreeMap::new(), Offsets::new());
        Self { groups, offsets, context: Context::new(config), writes_fail: false }
    }

    /// Records of other kinds of groups (KIP-848 and later) are skipped.
    fn replay(&mut self, record: Replayed<'_>) -> Result<(), Self::ReplayError> {
        let entry = records::decode(record.key, record.value)?;
        if let Some(entry) = entry {
            self.restore(entry);
        }
        Ok(())
    }

    fn loaded(&mut self, moment: &Moment<'_>) -> Effects {
        self.context.advance(moment);
        self.finish_loading(moment);
        self.context.take_effects()
    }

    fn handle(&mut self, token: ReplyToken, request: Request, moment: &Moment<'_>) -> Effects {
        self.context.advance(moment);
        let writes_in_flight = self.context.writes_in_flight();
        if let Err(error) = admission::admit(&request, &self.context.config, writes_in_flight) {
            self.context.reply(token, request.refuse(error));
            return self.context.take_effects();
        }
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
            Request::CommitOffsets(commit) => self.commit_offsets(commit, token, moment),
            Request::FetchOffsets(fetch) => self.fetch_offsets(fetch, token),
            Request::DeleteOffsets(delete) => self.delete_offsets(&delete, token),
            Request::DeleteGroups(group_ids) => self.delete_groups(&group_ids, token),
            Request::DescribeGroups(request) => {
                let described = describe::describe(&self.groups, &request);
                self.context.reply(token, Reply::DescribeGroups(described));
            }
            Request::ListGroups(request) => {
                let listed = describe::list(&self.groups, &request);
                self.context.reply(token, Reply::ListGroups(Ok(listed)));
            }
        }
        self.context.take_effects()
    }

    /// A write whose replication is slow has no outcome yet: the shard itself refuses those who wait
    /// for it after `offsets.commit.timeout.ms`, and still takes its outcome later.
    fn written(
        &mut self,
        id: WriteId,
        result: Result<(), WriteError>,
        moment: &Moment<'_>,
    ) -> Effects {
        self.context.advance(moment);
        let Some(write) = self.context.take_write(id) else { return Effects::default() };
        for key in &write.offsets {
            match result {
                Ok(()) => self.offsets.commit(id, key),
                Err(_) => {
                    self.offsets.abort(id, key);
                    self.remove_if_unused(&key.group_id);
                }
            }
        }
        // Clients try again ten times a second each: the first failure says it for all that follow.
        let failed_before = std::mem::replace(&mut self.writes_fail, result.is_err());
        if let Err(error) = result
            && !failed_before
        {
            warn!(?id, %error, "failed to write to the offsets topic");
        }
        self.settle(write, result.map_err(|error| Unwritten::Refused(error.into())));
        self.context.take_effects()
    }

    fn called(&mut self, outcome: Self::Outcome, _: &Moment<'_>) -> Effects {
        match outcome {}
    }

    fn tick(&mut self, moment: &Moment<'_>) -> Effects {
        self.context.advance(moment);
        while let Some(timer) = self.context.timers.pop_due(self.context.monotonic_ms) {
            match timer {
                Timer::Join { group_id } => {
                    self.with_group(&group_id, |group, context| group.join_timed_out(context));
                }
                Timer::Sync { group_id } => {
                    self.with_group(&group_id, |group, context| group.sync_timed_out(context));
                }
                Timer::Session { group_id, member_id } => {
                    self.with_group(&group_id, |group, context| {
                        group.session_timed_out(context, &member_id);
                    })
                }
                Timer::Write(id) => {
                    warn!(?id, "a write to the offsets topic timed out");
                    let overdue = self.context.expire_write(id);
                    self.settle(overdue, Err(Unwritten::Overdue));
                }
                Timer::OffsetExpiry => self.expire_offsets(),
            }
        }
        self.context.take_effects()
    }

    /// There always is something to do: offsets expire.
    fn next_timer_ms(&self) -> Option<i64> {
        self.context.timers.next_ms()
    }

    fn topics_deleted(&mut self, moment: &Moment<'_>) -> Effects {
        self.context.advance(moment);
        self.forget_topics(moment);
        self.context.take_effects()
    }

    fn unload(mut self) -> Vec<(ReplyToken, Reply)> {
        for group in self.groups.values_mut() {
            group.refuse_all(&mut self.context, GroupError::NotCoordinator);
        }
        for write in self.context.take_writes() {
            for (token, reply) in write.replies {
                self.context.reply(token, reply.fail(GroupError::NotCoordinator));
            }
            for (token, fetch) in write.fetches {
                let reply = Request::FetchOffsets(fetch).refuse(GroupError::NotCoordinator);
                self.context.reply(token, reply);
            }
        }
        self.context.take_effects().replies
    }

    fn refuse(request: &Request, refusal: Refusal) -> Reply {
        request.refuse(refusal.into())
    }
}

impl Coordinator {
    /// What the shard holds.
    pub fn gauges(&self) -> Gauges {
        let mut groups = BTreeMap::new();
        for group in self.groups.values() {
            *groups.entry(group.state.as_str()).or_default() += 1;
        }
        let writes_in_flight = self.context.writes_in_flight();
        Gauges { groups, offsets: self.offsets.count(), writes_in_flight }
    }

    fn join(&mut self, mut join: Join, token: ReplyToken) {
        normalise(&mut join);
        if let Some(group) = self.groups.get_mut(&join.group_id) {
            return group.join(&mut self.context, join, token);
        }
        let refused = if !join.member_id.is_empty() {
            Some(GroupError::UnknownMemberId)
        } else if self.groups.len() >= self.context.config.groups_max {
            Some(GroupError::GroupMaxSizeReached)
        } else {
            None
        };
        if let Some(error) = refused {
            let reply = JoinReply::failed(join.member_id, error);
            return self.context.reply(token, Reply::Join(reply));
        }
        let mut group = Group::new(join.group_id.clone(), self.context.wall_ms);
        // The log learns of the group before its first generation, so that it is known, if not
        // remembered in detail, wherever the shard moves. Nothing depends on that write.
        let record = records::new_group(&group);
        group.join(&mut self.context, join, token);
        if !group.is_vacant() {
            self.context.write(vec![record], InFlight::default());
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
            let reply = Request::Leave(leave).refuse(GroupError::UnknownMemberId);
            return self.context.reply(token, reply);
        };
        let left = group.leave(&mut self.context, &leave.members);
        self.context.reply(token, Reply::Leave(Ok(left)));
    }

    /// Does what depended on a write.
    fn settle(&mut self, write: InFlight, result: Result<(), Unwritten>) {
        for (token, reply) in write.replies {
            let reply = match &result {
                Ok(()) => reply,
                Err(unwritten) => reply.fail(unwritten.reason()),
            };
            self.context.reply(token, reply);
        }
        for (token, fetch) in write.fetches {
            let reply = match &result {
                Ok(()) => self.committed_offsets(&fetch),
                Err(unwritten) => Request::FetchOffsets(fetch).refuse(unwritten.reason()),
            };
            self.context.reply(token, reply);
        }
        match write.outcome {
            None => {}
            Some(Outcome::Assigned { group_id, generation_id, assignments }) => {
                let result = result.map(|()| assignments).map_err(|error| error.reason());
                self.with_group(&group_id, |group, context| {
                    group.assigned(context, generation_id, result);
                });
            }
            Some(Outcome::Replaced(replacement)) => {
                let result = result.map_err(|unwritten| match unwritten {
                    Unwritten::Refused(error) => ReplaceError::Refused(error),
                    Unwritten::Overdue => ReplaceError::Overdue,
                });
                let group_id = replacement.group_id.clone();
                self.with_group(&group_id, |group, context| {
                    group.replaced(context, replacement, result);
                });
            }
            Some(Outcome::Deleted(groups)) if result.is_err() => {
                for mut group in groups {
                    // Those who were about to join have joined anew, if they still want to.
                    group.pending_members.clear();
                    self.groups.entry(group.id.clone()).or_insert(group);
                }
            }
            Some(Outcome::Deleted(_)) => {}
        }
    }

    fn with_group(&mut self, group_id: &Name, act: impl FnOnce(&mut Group, &mut Context)) {
        if let Some(group) = self.groups.get_mut(group_id) {
            act(group, &mut self.context);
        }
    }

    /// Undoes the creation of a group by a commit that failed.
    fn remove_if_unused(&mut self, group_id: &Name) {
        let is_vacant = self.groups.get(group_id).is_some_and(Group::is_vacant);
        if is_vacant && self.offsets.latest_of(group_id).is_empty() {
            self.groups.remove(group_id);
        }
    }
}

/// Why those who wait for a write are refused.
enum Unwritten {
    /// It is not in the log.
    Refused(GroupError),
    /// It may or may not be replicated later.
    Overdue,
}

impl Unwritten {
    fn reason(&self) -> GroupError {
        match self {
            Self::Refused(error) => *error,
            Self::Overdue => GroupError::CoordinatorNotAvailable,
        }
    }
}

/// Evens out what clients may say in odd ways.
fn normalise(join: &mut Join) {
    join.rebalance_timeout_ms = join.rebalance_timeout_ms.max(0);
    let mut names = std::collections::BTreeSet::new();
    join.protocols.retain(|protocol| names.insert(protocol.name.clone()));
}
