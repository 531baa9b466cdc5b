//! The environment of the group coordinator's property tests: a simulated log, a clock, and clients
//! that track their responses.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ::coordinator_state::{BatchKind, ReplayedRecord, StaticClusterMetadata, Topic};
use bytes::Bytes;
use uuid::Uuid;

use super::Event;
use crate::group::{ClassicGroup, ClassicGroupState};
use crate::records::{self, OffsetOrGroupRecord};
use crate::reply::{JoinReply, SyncSuccess};
use crate::request::*;
use crate::timers::Timer;
use crate::*;

const PROTOCOLS: [&str; 3] = ["range", "roundrobin", "sticky"];

/// The group coordinator under test, with its simulated log, clock and clients.
pub(super) struct CoordinatorSimulation {
    coordinator: Coordinator,
    log: Vec<Record>,
    in_flight: VecDeque<BatchWrite>,
    waiting: BTreeMap<ReplyToken, PendingRequest>,
    members: Vec<Member>,
    now_ms: i64,
    /// The offset of the wall clock from `now_ms`.
    wall_offset_ms: i64,
    /// The id of the only topic. It changes each time the topic is recreated.
    topic_id: Uuid,
    /// The topic id with which each offset was committed. Offsets with an expiry time are omitted,
    /// because their records store no topic id.
    committed_in: BTreeMap<i64, Uuid>,
    tokens: u64,
}

#[derive(Clone, Debug)]
struct PendingRequest {
    group_id: Name,
    member_id: Name,
    /// The offset that the request commits. Every commit uses a unique offset.
    offset: Option<i64>,
}

/// A client's view of its membership.
#[derive(Clone, Debug)]
struct Member {
    group_id: Name,
    member_id: Name,
    instance_id: Option<Name>,
    generation_id: i32,
}

fn config() -> Config {
    Config { group_max_size: 3, offsets_retention_ms: 500_000, ..Config::kafka_defaults() }
}

fn group_id(number: u8) -> Name {
    Name::from(format!("g{number}"))
}

fn single_partition<P>(partition: P, topic_id: Uuid) -> Vec<TopicPartitions<P>> {
    vec![TopicPartitions { topic: "t".into(), topic_id, partitions: vec![partition] }]
}

/// Builds a member's JoinGroup protocols: bit `i` selects `PROTOCOLS[i]`. The member subscribes to
/// topic `t`, which has committed offsets, or to `u` if bit 2 is set.
fn protocols(bits: u8) -> Vec<Protocol> {
    let topic = if bits & 4 == 0 { b't' } else { b'u' };
    let metadata = [&[0, 0, 0, 0, 0, 1, 0, 1][..], &[topic]].concat();
    let chosen = PROTOCOLS.iter().enumerate().filter(|(bit, _)| bits & (1 << bit) != 0);
    chosen
        .map(|(_, name)| Protocol { name: (*name).into(), metadata: metadata.clone().into() })
        .collect()
}

impl CoordinatorSimulation {
    pub(super) fn new() -> Self {
        let mut world = Self {
            coordinator: Coordinator::new(config()),
            log: Vec::new(),
            in_flight: VecDeque::new(),
            waiting: BTreeMap::new(),
            members: Vec::new(),
            now_ms: 0,
            wall_offset_ms: 0,
            topic_id: Uuid::from_u128(9),
            committed_in: BTreeMap::new(),
            tokens: 0,
        };
        world.step_shard(|shard, event_context| shard.on_loaded(event_context));
        world
    }

    /// Calls `step` on the coordinator at the current simulated time, and checks the replies and
    /// writes that it returns.
    fn step_shard(&mut self, step: impl FnOnce(&mut Coordinator, &EventContext<'_>) -> Effects) {
        let cluster = self.cluster();
        let event_context = self.event_context(&cluster);
        let effects = step(&mut self.coordinator, &event_context);
        self.check_and_apply_effects(effects);
    }

    fn cluster(&self) -> StaticClusterMetadata {
        let topics = vec![Topic { name: "t".into(), id: self.topic_id, partitions: 2 }];
        StaticClusterMetadata { topics, ..StaticClusterMetadata::default() }
    }

    fn event_context<'a>(&self, cluster: &'a StaticClusterMetadata) -> EventContext<'a> {
        EventContext {
            monotonic_ms: self.now_ms,
            wall_ms: self.now_ms + self.wall_offset_ms,
            leader_epoch: 0,
            cluster,
        }
    }

    /// Applies an event, and checks the invariants.
    pub(super) fn step(&mut self, event: Event) {
        match event {
            Event::JoinNew { group, client, is_static, version, protocols } => {
                let member = Member {
                    group_id: group_id(group),
                    member_id: Name::default(),
                    instance_id: is_static.then(|| Name::from(format!("i{client}"))),
                    generation_id: -1,
                };
                self.join(member, version, protocols);
            }
            Event::RebalanceAll { group } => self.rejoin_and_sync_all_members(&group_id(group)),
            Event::Fetch { group, partition, require_stable } => {
                let group_id = group_id(group);
                let topics = partition.map(|partition| single_partition(partition, self.topic_id));
                let fetch = FetchOffsets {
                    group_id: group_id.clone(),
                    topics,
                    require_stable,
                    member: None,
                };
                self.request(&group_id, Request::FetchOffsets(fetch));
            }
            Event::DeleteOffsets { group, partition } => {
                let group_id = group_id(group);
                let topics = single_partition(partition, Uuid::nil());
                let delete = DeleteOffsets { group_id: group_id.clone(), topics };
                self.request(&group_id, Request::DeleteOffsets(delete));
            }
            Event::DeleteGroups { group } => {
                let group_id = group_id(group);
                self.request(&group_id, Request::DeleteGroups(vec![group_id.clone()]));
            }
            Event::CommitSimple { group, partition, retention_ms } => {
                let member = Member {
                    group_id: group_id(group),
                    member_id: Name::default(),
                    instance_id: None,
                    generation_id: -1,
                };
                self.commit(member, partition, retention_ms);
            }
            Event::TopicReplaced { is_notified } => {
                self.topic_id = Uuid::from_u128(self.topic_id.as_u128() + 1);
                if is_notified {
                    self.step_shard(|shard, event_context| shard.topics_deleted(event_context));
                }
            }
            Event::SetClock { by_ms } => self.wall_offset_ms += by_ms,
            Event::Advance { by_ms } => self.advance_clock(by_ms),
            Event::Written { error } => self.complete_next_write(error.map_or(Ok(()), Err)),
            Event::Reload { appended } => self.reload(appended),
            Event::Member { choice, act } => {
                let index = choice.checked_rem(self.members.len());
                if let Some(member) = index.map(|index| self.members[index].clone()) {
                    self.perform_action(member, act);
                }
            }
        }
        self.check_invariants();
    }

    fn perform_action(&mut self, member: Member, act: super::MemberAction) {
        let Member { group_id, member_id, instance_id, generation_id } = member.clone();
        let request = match act {
            super::MemberAction::Rejoin { protocols } => return self.join(member, 9, protocols),
            super::MemberAction::Commit { partition } => {
                return self.commit(member, partition, None);
            }
            super::MemberAction::Sync => return self.sync(member),
            super::MemberAction::Heartbeat => Request::Heartbeat(Heartbeat {
                group_id: group_id.clone(),
                generation_id,
                member_id: member_id.clone(),
                group_instance_id: instance_id,
            }),
            super::MemberAction::Leave => Request::Leave(Leave {
                group_id: group_id.clone(),
                members: vec![LeavingMember {
                    member_id: member_id.clone(),
                    group_instance_id: instance_id,
                    reason: None,
                }],
            }),
        };
        self.request_as(&group_id, &member_id, None, request);
    }

    /// Runs a full rebalance: every known member of the group sends JoinGroup, waits for the
    /// response, and sends SyncGroup.
    fn rejoin_and_sync_all_members(&mut self, group_id: &Name) {
        for act in [super::MemberAction::Rejoin { protocols: 7 }, super::MemberAction::Sync] {
            for member in self.members.clone() {
                if member.group_id == *group_id {
                    self.perform_action(member, act.clone());
                }
            }
            if matches!(act, super::MemberAction::Rejoin { .. }) {
                self.advance_clock(7_000);
            }
        }
    }

    fn join(&mut self, member: Member, api_version: i16, bits: u8) {
        let Member { group_id, member_id, instance_id, .. } = member;
        let join = Join {
            group_id: group_id.clone(),
            member_id: member_id.clone(),
            group_instance_id: instance_id,
            client_id: "c".into(),
            client_host: "/127.0.0.1".into(),
            new_member_uuid: Uuid::from_u128(self.tokens.into()),
            session_timeout_ms: 10_000,
            rebalance_timeout_ms: 60_000,
            protocol_type: "consumer".into(),
            protocols: protocols(bits),
            reason: None,
            api_version,
        };
        self.request_as(&group_id, &member_id, None, Request::Join(join));
    }

    fn sync(&mut self, member: Member) {
        let Member { group_id, member_id, instance_id, generation_id } = member;
        // Build an assignment whose bytes are unique to this request. Omit one member on purpose,
        // to cover members that the leader assigns nothing.
        let members = self.members.iter().filter(|other| other.group_id == group_id).skip(1);
        let share = |other: &Member| {
            (other.member_id.clone(), Bytes::from(format!("{}:{}", self.tokens, other.member_id)))
        };
        let sync = Sync {
            group_id: group_id.clone(),
            generation_id,
            member_id: member_id.clone(),
            group_instance_id: instance_id,
            protocol_type: None,
            protocol_name: None,
            assignments: members.map(share).collect(),
            api_version: 4,
        };
        self.request_as(&group_id, &member_id, None, Request::Sync(sync));
    }

    fn commit(&mut self, member: Member, partition: i32, retention_ms: Option<i64>) {
        let Member { group_id, member_id, instance_id, generation_id } = member;
        let offset = self.tokens as i64;
        // A retention time requires OffsetCommit version 4 or lower, which has no leader epoch
        // field.
        let (leader_epoch, api_version) = if retention_ms.is_some() { (-1, 4) } else { (1, 10) };
        if retention_ms.is_none() {
            self.committed_in.insert(offset, self.topic_id);
        }
        let metadata = "m".into();
        let partition = CommitPartition { partition, exists: true, offset, leader_epoch, metadata };
        let commit = CommitOffsets {
            group_id: group_id.clone(),
            generation_id,
            member_id: member_id.clone(),
            group_instance_id: instance_id,
            retention_time_ms: retention_ms,
            batch: BatchKind::Plain,
            topics: single_partition(partition, self.topic_id),
            api_version,
        };
        self.request_as(&group_id, &member_id, Some(offset), Request::CommitOffsets(commit));
    }

    fn request(&mut self, group_id: &Name, request: Request) {
        self.request_as(group_id, &Name::default(), None, request);
    }

    fn request_as(
        &mut self,
        group_id: &Name,
        member_id: &Name,
        offset: Option<i64>,
        request: Request,
    ) {
        self.tokens += 1;
        let token = ReplyToken(self.tokens);
        let (group_id, member_id) = (group_id.clone(), member_id.clone());
        self.waiting.insert(token, PendingRequest { group_id, member_id, offset });
        self.step_shard(|shard, event_context| shard.handle(token, request, event_context));
    }

    fn advance_clock(&mut self, by_ms: i64) {
        let until_ms = self.now_ms + by_ms;
        while let Some(due_ms) = self.coordinator.next_timer_ms().filter(|due| *due <= until_ms) {
            self.now_ms = self.now_ms.max(due_ms);
            self.step_shard(|shard, event_context| shard.tick(event_context));
            self.check_invariants();
        }
        self.now_ms = until_ms;
    }

    fn complete_next_write(&mut self, result: Result<(), WriteError>) {
        let Some(write) = self.in_flight.pop_front() else { return };
        if result.is_ok() {
            self.log.extend(write.records);
        }
        self.step_shard(|shard, event_context| {
            shard.on_write_completed(write.id, result, event_context)
        });
    }

    /// Completes all writes in flight successfully.
    pub(super) fn complete_all_writes(&mut self) {
        while !self.in_flight.is_empty() {
            self.complete_next_write(Ok(()));
            self.check_invariants();
        }
    }

    /// Simulates a coordinator failover, in which only the first `appended` writes in flight have
    /// reached the log.
    pub(super) fn reload(&mut self, appended: usize) {
        for write in std::mem::take(&mut self.in_flight).into_iter().take(appended) {
            self.log.extend(write.records);
        }
        let (loaded, effects) = self.load();
        let replies = std::mem::replace(&mut self.coordinator, loaded).unload();
        self.check_and_apply_effects(Effects { replies, ..Effects::default() });
        assert!(self.waiting.is_empty(), "an unloaded shard leaves nobody waiting");
        self.check_and_apply_effects(effects);
    }

    fn load(&self) -> (Coordinator, Effects) {
        let mut loaded = Coordinator::new(config());
        for record in &self.log {
            loaded
                .replay(ReplayedRecord::non_transactional(0, &record.key, record.value.as_ref()))
                .expect("what was written is read");
        }
        let effects = loaded.on_loaded(&self.event_context(&self.cluster()));
        (loaded, effects)
    }

    /// Checks the replies, and updates the clients' state from them.
    fn check_and_apply_effects(&mut self, effects: Effects) {
        let mut generations: BTreeMap<Name, BTreeSet<i32>> = BTreeMap::new();
        for (token, reply) in effects.replies {
            let waiting = self.waiting.remove(&token).expect("a token is answered once");
            let group_id = &waiting.group_id;
            match reply {
                Reply::Join(JoinReply { member_id, result: Ok(joined) }) => {
                    generations.entry(group_id.clone()).or_default().insert(joined.generation_id);
                    let is_listed = joined.members.iter().any(|it| it.member_id == member_id);
                    assert!(joined.members.is_empty() || is_listed, "a leader is a member");
                    self.track_member(group_id, &member_id, joined.generation_id);
                }
                Reply::Join(JoinReply { member_id, result: Err(GroupError::MemberIdRequired) }) => {
                    self.track_member(group_id, &member_id, -1);
                }
                Reply::Join(JoinReply { result: Err(error), .. })
                | Reply::Sync(Err(error))
                | Reply::Heartbeat(Err(error)) => {
                    if matches!(error, GroupError::UnknownMemberId | GroupError::FencedInstanceId) {
                        self.untrack_member(group_id, &waiting.member_id);
                    }
                }
                Reply::Sync(Ok(synced)) => self.assert_assignment_is_logged(&waiting, &synced),
                Reply::CommitOffsets(topics) => {
                    for partition in topics.iter().flat_map(|topic| &topic.partitions) {
                        let mut logged =
                            self.logged_offsets(group_id, partition.partition).into_iter();
                        let is_logged = logged.any(|offset| Some(offset) == waiting.offset);
                        assert!(
                            partition.result.is_err() || is_logged,
                            "commits are written first"
                        );
                    }
                }
                Reply::FetchOffsets(Ok(topics)) => {
                    for topic in &topics {
                        for found in topic.partitions.iter().filter(|it| it.offset != -1) {
                            let logged = self.logged_offsets(group_id, found.partition);
                            assert!(
                                logged.contains(&found.offset),
                                "only written offsets are seen"
                            );
                            let committed_in = self.committed_in.get(&found.offset);
                            assert!(
                                committed_in.is_none_or(|id| *id == topic.topic_id),
                                "an offset is seen in the topic that it was committed in"
                            );
                        }
                    }
                }
                _ => {}
            }
        }
        assert!(generations.values().all(|it| it.len() == 1), "one round, one generation");
        self.in_flight.extend(effects.writes);
    }

    fn track_member(&mut self, group_id: &Name, member_id: &Name, generation_id: i32) {
        let member = self.coordinator.groups.get(group_id).and_then(|it| it.members.get(member_id));
        let instance_id = member.and_then(|member| member.group_instance_id.clone());
        self.untrack_member(group_id, member_id);
        let (group_id, member_id) = (group_id.clone(), member_id.clone());
        self.members.push(Member { group_id, member_id, instance_id, generation_id });
    }

    fn untrack_member(&mut self, group_id: &Name, member_id: &Name) {
        self.members.retain(|it| (&it.group_id, &it.member_id) != (group_id, member_id));
    }

    fn assert_assignment_is_logged(&self, waiting: &PendingRequest, synced: &SyncSuccess) {
        let is_logged = self.log.iter().any(|record| match decoded(record) {
            OffsetOrGroupRecord::Group(id, Some(group)) => {
                id == waiting.group_id
                    && group.members.iter().any(|member| {
                        member.member_id == waiting.member_id
                            && member.assignment == synced.assignment
                    })
            }
            _ => false,
        });
        assert!(is_logged, "an assignment is written first");
    }

    /// All offsets that were ever written to the log for a partition of the topic.
    fn logged_offsets(&self, group_id: &Name, partition: i32) -> Vec<i64> {
        let found = self.log.iter().filter_map(|record| match decoded(record) {
            OffsetOrGroupRecord::Offset(key, Some(value)) => {
                (key.group_id == *group_id && key.partition == partition).then_some(value.offset)
            }
            _ => None,
        });
        found.collect()
    }

    /// Asserts the invariants that hold after every event.
    pub(super) fn check_invariants(&self) {
        let timers = &self.coordinator.context.timers;
        assert!(timers.is_armed(&Timer::OffsetExpiry));
        for group in self.coordinator.groups.values() {
            group.check_invariants();
            let is_assigning =
                self.coordinator.context.is_assignment_in_flight(&group.id, group.generation_id);
            assert!(!group.is_assigning || is_assigning, "an assignment has an end");
            let group_id = group.id.clone();
            match group.state {
                ClassicGroupState::PreparingRebalance => {
                    assert!(timers.is_armed(&Timer::Join { group_id }))
                }
                ClassicGroupState::CompletingRebalance if group.pending_sync.is_empty() => {
                    assert!(group.is_assigning, "all have synced, so the leader has");
                }
                ClassicGroupState::CompletingRebalance => {
                    assert!(timers.is_armed(&Timer::Sync { group_id }))
                }
                ClassicGroupState::Stable | ClassicGroupState::Empty | ClassicGroupState::Dead => {}
            }
            let waiting = group.members.values().filter(|member| member.is_kept_alive_by_request());
            let waiting: BTreeSet<&Name> = waiting.map(|member| &member.id).collect();
            for member_id in group.members.keys().chain(&group.pending_members) {
                let (group_id, member_id) = (group.id.clone(), member_id.clone());
                let awaits_response = waiting.contains(&member_id);
                let has_session_timer = timers.is_armed(&Timer::Session { group_id, member_id });
                assert!(has_session_timer || awaits_response, "every member can time out");
            }
        }
    }

    /// Asserts that replaying the log into a new coordinator gives the state of the running one.
    pub(super) fn check_replay(&self) {
        let (loaded, effects) = self.load();
        assert_eq!(effects, Effects::default(), "what was written is within bounds");
        for group_id in loaded.groups.keys() {
            assert!(self.coordinator.groups.contains_key(group_id), "{group_id} is too many");
        }
        for group in self.coordinator.groups.values() {
            let reloaded = loaded.groups.get(&group.id).expect("a group in memory is in the log");
            // Skip a rebalancing group, because part of its state is not written yet.
            if matches!(group.state, ClassicGroupState::Stable | ClassicGroupState::Empty) {
                assert_eq!(persisted_fields(group), persisted_fields(reloaded));
            }
            let offsets: Vec<_> = self.coordinator.offsets.committed_by_group(&group.id).collect();
            let reloaded_offsets: Vec<_> = loaded.offsets.committed_by_group(&group.id).collect();
            assert_eq!(offsets, reloaded_offsets);
        }
        assert_eq!(self.coordinator.offsets.committed_count(), loaded.offsets.committed_count());
    }
}

/// The fields of a group that are persisted in its `__consumer_offsets` record.
fn persisted_fields(group: &ClassicGroup) -> impl PartialEq + std::fmt::Debug {
    let protocol_name = group.protocol_name.clone().unwrap_or_default();
    let members = group.members.values().map(|member| {
        (
            (member.id.clone(), member.group_instance_id.clone()),
            (member.client_id.clone(), member.client_host.clone()),
            (member.session_timeout_ms, member.rebalance_timeout_ms),
            member.metadata(&protocol_name),
            member.assignment.clone(),
        )
    });
    let was_emptied = group.state == ClassicGroupState::Empty && group.generation_id > 0;
    (
        (group.id.clone(), group.state, group.generation_id, group.leader.clone()),
        (group.protocol_type.clone(), group.protocol_name.clone()),
        group.subscribed_topics.clone(),
        group.state_timestamp_ms.filter(|_| was_emptied),
        members.collect::<Vec<_>>(),
    )
}

fn decoded(record: &Record) -> OffsetOrGroupRecord {
    let entry = records::decode(&record.key, record.value.as_ref()).expect("it was written");
    entry.expect("it is of a known kind")
}
