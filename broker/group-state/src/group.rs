//! A classic group: its members, generation, leader and selected protocol.
//!
//! This module tracks the membership. `rebalance` moves the group through its states, and
//! `membership` serves its members' requests.
//!
//! ```text
//!            first member                all joined, or timeout
//!   Empty ------------------> Preparing ---------------------------> Completing
//!     ^                        ^  |  ^                                   |
//!     |   no member joined     |  |  |  a member joins, leaves, fails    | leader's assignment
//!     +------------------------+--+  |  or does not sync                 | is replicated
//!                              |     +-----------------------------------+
//!                              +--------------------- Stable <-----------+
//! ```

use std::collections::{BTreeMap, BTreeSet};

use crate::context::Context;
use crate::member::Member;
use crate::reply::{GroupError, JoinReply, Reply};
use crate::request::Protocol;
use crate::timers::Timer;
use crate::{Name, ReplyToken};

/// The protocol type whose member metadata the coordinator parses.
pub(crate) const CONSUMER: &str = "consumer";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClassicGroupState {
    /// The group has no members, but may have offsets.
    Empty,
    /// Waiting for members to join the next generation.
    PreparingRebalance,
    /// Waiting for the leader's assignment.
    CompletingRebalance,
    /// The rebalance is complete, and the assignment is replicated.
    Stable,
    /// The group does not exist. Used only in DescribeGroups responses.
    Dead,
}

impl ClassicGroupState {
    /// The name Kafka gives the state.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Empty => "Empty",
            Self::PreparingRebalance => "PreparingRebalance",
            Self::CompletingRebalance => "CompletingRebalance",
            Self::Stable => "Stable",
            Self::Dead => "Dead",
        }
    }
}

/// The delay of a group's first rebalance, which is extended while new members keep joining.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InitialDelay {
    pub(crate) delay_ms: i64,
    pub(crate) remaining_ms: i64,
    pub(crate) member_added: bool,
}

/// A classic group. The crate accesses its fields directly, and must keep the invariants that
/// `check_invariants` asserts.
#[derive(Debug)]
pub(crate) struct ClassicGroup {
    pub(crate) id: Name,
    pub(crate) state: ClassicGroupState,
    /// When the group entered its state. Unknown for records older than value version 2.
    pub(crate) state_timestamp_ms: Option<i64>,
    pub(crate) generation_id: i32,
    /// The protocol type, such as `consumer`; `None` if the group has only ever committed offsets.
    pub(crate) protocol_type: Option<Name>,
    pub(crate) protocol_name: Option<Name>,
    pub(crate) leader: Option<Name>,
    pub(crate) members: BTreeMap<Name, Member>,
    /// Member ids by group instance id.
    pub(crate) static_members: BTreeMap<Name, Name>,
    /// Members that have received an id but have not joined with it yet (KIP-394).
    pub(crate) pending_members: BTreeSet<Name>,
    /// Members of the current generation that have not sent SyncGroup yet.
    pub(crate) pending_sync: BTreeSet<Name>,
    /// The topics that the members subscribe to; `None` if the coordinator cannot parse them.
    pub(crate) subscribed_topics: Option<BTreeSet<Name>>,
    /// Set while the group waits out the delay of its first rebalance.
    pub(crate) initial_delay: Option<InitialDelay>,
    /// Whether the write of this generation's assignment is in flight.
    pub(crate) is_assigning: bool,
    /// How many members support each protocol.
    protocol_counts: BTreeMap<Name, usize>,
    /// The number of members that await a JoinGroup response.
    joined: usize,
}

impl ClassicGroup {
    /// Creates an empty group in generation 0.
    pub(crate) fn new(id: Name, now_ms: i64) -> Self {
        Self {
            id,
            state: ClassicGroupState::Empty,
            state_timestamp_ms: Some(now_ms),
            generation_id: 0,
            protocol_type: None,
            protocol_name: None,
            leader: None,
            members: BTreeMap::new(),
            static_members: BTreeMap::new(),
            pending_members: BTreeSet::new(),
            pending_sync: BTreeSet::new(),
            subscribed_topics: None,
            initial_delay: None,
            is_assigning: false,
            protocol_counts: BTreeMap::new(),
            joined: 0,
        }
    }

    /// Whether the group has never had a member and has no pending one. It may have offsets.
    pub(crate) fn never_had_members(&self) -> bool {
        self.state == ClassicGroupState::Empty
            && self.protocol_type.is_none()
            && self.pending_members.is_empty()
            && self.generation_id == 0
    }

    pub(crate) fn is_leader(&self, member_id: &str) -> bool {
        self.leader.as_deref() == Some(member_id)
    }

    /// The leader's id, empty when there is none.
    pub(crate) fn leader_id(&self) -> Name {
        self.leader.clone().unwrap_or_default()
    }

    pub(crate) fn has_consumer_protocol_type(&self) -> bool {
        self.protocol_type.as_deref() == Some(CONSUMER)
    }

    /// Whether a consumer subscribes to the topic. True for every topic if the subscriptions cannot
    /// be parsed.
    pub(crate) fn may_be_subscribed_to(&self, topic: &str) -> bool {
        match &self.subscribed_topics {
            Some(topics) => topics.contains(topic),
            None => self.has_consumer_protocol_type(),
        }
    }

    /// The largest rebalance timeout among the members.
    pub(crate) fn rebalance_timeout_ms(&self) -> i64 {
        self.members.values().map(|member| member.rebalance_timeout_ms).max().unwrap_or(0).into()
    }

    pub(crate) fn has_all_joined(&self) -> bool {
        self.joined == self.members.len() && self.pending_members.is_empty()
    }

    pub(crate) fn joined_count(&self) -> usize {
        self.joined
    }

    /// Whether a member with these protocols is compatible with the group.
    pub(crate) fn supports_protocols(&self, protocol_type: &str, protocols: &[Protocol]) -> bool {
        if self.state == ClassicGroupState::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        let supported_by_all = |name: &Name| {
            self.protocol_counts.get(name).copied().unwrap_or(0) == self.members.len()
        };
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|protocol| supported_by_all(&protocol.name))
    }

    /// Selects, among the protocols that all members support, the one that most members prefer.
    pub(crate) fn select_protocol(&self) -> Option<Name> {
        let is_candidate = |name: &Name| self.protocol_counts[name] == self.members.len();
        let mut votes: BTreeMap<&Name, usize> = BTreeMap::new();
        for member in self.members.values() {
            let names = member.protocols.iter().map(|protocol| &protocol.name);
            let choice = names.into_iter().find(|name| is_candidate(name))?;
            *votes.entry(choice).or_default() += 1;
        }
        let winner = votes.into_iter().max_by_key(|(_, votes)| *votes);
        winner.map(|(name, _)| name.clone())
    }

    /// Checks that the sender of a request is a current member and is not fenced.
    pub(crate) fn validate_member(
        &self,
        member_id: &str,
        group_instance_id: Option<&str>,
    ) -> Result<(), GroupError> {
        if let Some(instance_id) = group_instance_id {
            match self.static_members.get(instance_id) {
                None => return Err(GroupError::UnknownMemberId),
                Some(current) if &**current != member_id => {
                    return Err(GroupError::FencedInstanceId);
                }
                Some(_) => {}
            }
        }
        if self.members.contains_key(member_id) { Ok(()) } else { Err(GroupError::UnknownMemberId) }
    }

    /// Adds a member. The first member sets the protocol type and becomes the leader.
    pub(crate) fn insert_member(&mut self, member: Member, protocol_type: &Name) {
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type.clone());
        }
        self.leader.get_or_insert_with(|| member.id.clone());
        if let Some(instance_id) = &member.group_instance_id {
            self.static_members.insert(instance_id.clone(), member.id.clone());
        }
        self.pending_members.remove(&member.id);
        self.increment_protocol_counts(&member.protocols);
        self.joined += usize::from(member.join.is_some());
        let previous = self.members.insert(member.id.clone(), member);
        assert!(previous.is_none(), "member ids are fresh");
    }

    /// Removes a member or a pending member, and fails its waiting JoinGroup or SyncGroup.
    pub(crate) fn remove_member(&mut self, context: &mut Context, member_id: &str) {
        let timer = Timer::Session { group_id: self.id.clone(), member_id: member_id.into() };
        context.timers.cancel(&timer);
        self.pending_members.remove(member_id);
        self.pending_sync.remove(member_id);
        let Some(mut member) = self.members.remove(member_id) else { return };
        self.decrement_protocol_counts(&member.protocols);
        self.reject_member_requests(
            context,
            &mut member,
            GroupError::UnknownMemberId,
            Name::default(),
        );
        if let Some(instance_id) = &member.group_instance_id {
            self.static_members.remove(instance_id);
        }
        if self.is_leader(member_id) {
            self.leader = self.members.keys().next().cloned();
        }
    }

    /// Moves a static member to a new member id and fences the old id. Returns the old member.
    pub(crate) fn replace_static_member(
        &mut self,
        context: &mut Context,
        old_id: &str,
        new_id: Name,
    ) -> Member {
        let mut old = self.members.remove(old_id).expect("static members are members");
        let timer = Timer::Session { group_id: self.id.clone(), member_id: old.id.clone() };
        context.timers.cancel(&timer);
        let fenced_id = old.id.clone();
        self.reject_member_requests(context, &mut old, GroupError::FencedInstanceId, fenced_id);
        if self.is_leader(old_id) {
            self.leader = Some(new_id.clone());
        }
        if self.pending_sync.remove(old_id) {
            self.pending_sync.insert(new_id.clone());
        }
        if let Some(instance_id) = &old.group_instance_id {
            self.static_members.insert(instance_id.clone(), new_id.clone());
        }
        let new = Member { id: new_id.clone(), is_new: false, ..old.clone() };
        self.members.insert(new_id, new);
        old
    }

    /// Updates the protocols and timeouts of a member that rejoins.
    pub(crate) fn update_member(
        &mut self,
        member_id: &str,
        protocols: Vec<Protocol>,
        session_timeout_ms: i32,
        rebalance_timeout_ms: i32,
    ) {
        let member = self.members.get_mut(member_id).expect("only members are updated");
        let previous = std::mem::replace(&mut member.protocols, protocols.clone());
        member.session_timeout_ms = session_timeout_ms;
        member.rebalance_timeout_ms = rebalance_timeout_ms;
        self.decrement_protocol_counts(&previous);
        self.increment_protocol_counts(&protocols);
    }

    /// Defers a member's JoinGroup response until the rebalance completes.
    pub(crate) fn park_join(&mut self, context: &mut Context, member_id: &str, token: ReplyToken) {
        let member = self.members.get_mut(member_id).expect("only members wait");
        match member.join.replace(token) {
            None => self.joined += 1,
            // The member sent JoinGroup again, so fail its earlier request. That connection is
            // probably closed, but every request needs a response.
            Some(previous) => {
                let reply = JoinReply::failed(member.id.clone(), GroupError::RebalanceInProgress);
                context.reply(previous, Reply::Join(reply));
            }
        }
    }

    /// Takes the token of a member's waiting JoinGroup. The caller must respond to it.
    pub(crate) fn take_join(&mut self, member_id: &str) -> Option<ReplyToken> {
        let token = self.members.get_mut(member_id)?.join.take()?;
        self.joined -= 1;
        Some(token)
    }

    /// Defers a member's SyncGroup response until the assignment is replicated.
    pub(crate) fn park_sync(&mut self, context: &mut Context, member_id: &str, token: ReplyToken) {
        let member = self.members.get_mut(member_id).expect("only members wait");
        if let Some(previous) = member.sync.replace(token) {
            context.reply(previous, Reply::Sync(Err(GroupError::RebalanceInProgress)));
        }
    }

    /// Restarts a member's session timer with its session timeout.
    pub(crate) fn renew_session(&self, context: &mut Context, member_id: &str) {
        let Some(member) = self.members.get(member_id) else { return };
        self.schedule_session(context, &member.id, member.session_timeout_ms.into());
    }

    /// Restarts a member's session timer with the given timeout.
    pub(crate) fn schedule_session(
        &self,
        context: &mut Context,
        member_id: &Name,
        timeout_ms: i64,
    ) {
        let timer = Timer::Session { group_id: self.id.clone(), member_id: member_id.clone() };
        context.schedule(timer, timeout_ms);
    }

    /// Fails the waiting JoinGroup and SyncGroup requests of all members.
    pub(crate) fn reject_all_waiting(&mut self, context: &mut Context, error: GroupError) {
        for (id, mut member) in std::mem::take(&mut self.members) {
            self.reject_member_requests(context, &mut member, error, id.clone());
            self.members.insert(id, member);
        }
    }

    /// Stops the timers and fails the waiting requests of a group that is being deleted or
    /// upgraded. The group is resumed if the deletion or upgrade cannot be written.
    pub(crate) fn suspend(&mut self, context: &mut Context) {
        let is_interrupted =
            self.joined > 0 || self.state == ClassicGroupState::CompletingRebalance;
        self.reject_all_waiting(context, GroupError::RebalanceInProgress);
        self.cancel_timers(context);
        self.pending_members.clear();
        if is_interrupted {
            self.state = ClassicGroupState::PreparingRebalance;
        }
    }

    /// Restarts the members' session timers and any unfinished rebalance. Called after the group is
    /// loaded or downgraded to classic, or after its deletion or upgrade fails.
    pub(crate) fn resume(&mut self, context: &mut Context) {
        for member_id in self.members.keys() {
            self.renew_session(context, member_id);
        }
        if self.state == ClassicGroupState::PreparingRebalance {
            self.prepare_rebalance(context, "the group is migrating between protocols");
        }
    }

    fn cancel_timers(&self, context: &mut Context) {
        context.timers.cancel(&Timer::Join { group_id: self.id.clone() });
        context.timers.cancel(&Timer::Sync { group_id: self.id.clone() });
        for member_id in self.members.keys().chain(&self.pending_members) {
            let timer = Timer::Session { group_id: self.id.clone(), member_id: member_id.clone() };
            context.timers.cancel(&timer);
        }
    }

    fn reject_member_requests(
        &mut self,
        context: &mut Context,
        member: &mut Member,
        error: GroupError,
        member_id: Name,
    ) {
        if let Some(token) = member.join.take() {
            self.joined -= 1;
            context.reply(token, Reply::Join(JoinReply::failed(member_id, error)));
        }
        if let Some(token) = member.sync.take() {
            context.reply(token, Reply::Sync(Err(error)));
        }
    }

    fn increment_protocol_counts(&mut self, protocols: &[Protocol]) {
        for protocol in protocols {
            *self.protocol_counts.entry(protocol.name.clone()).or_default() += 1;
        }
    }

    fn decrement_protocol_counts(&mut self, protocols: &[Protocol]) {
        for protocol in protocols {
            if let Some(count) = self.protocol_counts.get_mut(&protocol.name) {
                *count -= 1;
                if *count == 0 {
                    self.protocol_counts.remove(&protocol.name);
                }
            }
        }
    }
}

#[cfg(test)]
impl ClassicGroup {
    /// Asserts the group's invariants, which must hold after every event, for any sequence of
    /// requests.
    pub(crate) fn check_invariants(&self) {
        let members = self.members.values();
        assert_eq!(self.joined, members.clone().filter(|member| member.join.is_some()).count());
        assert_eq!(self.leader.is_some(), !self.members.is_empty(), "who has members has a leader");
        assert!(self.leader.iter().all(|leader| self.members.contains_key(leader)));
        assert!(self.pending_members.iter().all(|id| !self.members.contains_key(id)));
        assert!(self.pending_sync.iter().all(|id| self.members.contains_key(id)));
        let statics = members.clone().filter(|member| member.is_static()).count();
        assert_eq!(self.static_members.len(), statics, "instance ids are unique");
        for member in members.clone() {
            let holds = match self.state {
                ClassicGroupState::PreparingRebalance => member.sync.is_none(),
                ClassicGroupState::CompletingRebalance => member.join.is_none(),
                // Do not require `member.join` to be `None` here. In a stable group, the JoinGroup
                // of a restarted static member waits until its new member id is replicated.
                ClassicGroupState::Stable => member.sync.is_none(),
                ClassicGroupState::Empty | ClassicGroupState::Dead => false,
            };
            assert!(holds, "{:?} may not wait so while {:?}", member, self.state);
        }
        assert!(
            self.initial_delay.is_none() || self.state == ClassicGroupState::PreparingRebalance
        );
        assert!(
            self.members.is_empty() || self.select_protocol().is_some(),
            "members share a protocol"
        );
    }
}
