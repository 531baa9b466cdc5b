//! Computes the new ISR, ELR, leader and epochs of one partition.
//!
//! The rules are Kafka's (KIP-966), with additions:
//!
//! - Replicas that leave the ISR while it is below `min.insync.replicas` stay *eligible* (ELR): the
//!   high watermark does not advance meanwhile, so they have every committed record. The ELR is
//!   cleared once the ISR is large enough.
//! - The current leader stays if it can. Otherwise the leader is the first replica in assignment
//!   order that is active and in the ISR, or in the ELR if the ISR is empty. A broker in controlled
//!   shutdown, or a read-only replica, leads only if no other replica can.
//! - A read-only replica leaves an ISR that has an active, writable member. An offline replica
//!   leaves like one that shut down uncleanly, and is never elected.
//! - If there is no such replica and the topic allows unclean elections, the last known leader is
//!   elected, or else the first active replica. It is then the only ISR member, and recovering
//!   until it reports otherwise or loses the leadership.
//! - A replica that shut down uncleanly leaves the ISR and the ELR, unless it is the last member of
//!   their union. If no eligible replica is active, `crate::log_election` compares the logs.
//! - Without ELR the last member of an ISR is never dropped.
//! - After a metadata recovery the ISR and the ELR are empty, and `crate::log_election` elects the
//!   leader. The topic's configuration does not override that; only a requested unclean election
//!   does.

use mutants::Mutant;

use super::replica_states;
use super::state::CommandContext;
use crate::{BrokerId, BrokerIds, Partition, ReplicaState};

/// The parameters of one partition's leader election and ISR update: the election type, and any
/// brokers whose state differs from the metadata image.
#[derive(Clone, Copy)]
pub(super) struct ElectionRules<'a> {
    state: CommandContext<'a>,
    /// A broker that this election treats as fenced, whatever its state in the metadata image.
    leaving: Option<BrokerId>,
    /// A broker that this election treats as active, whatever its state in the metadata image.
    joining: Option<BrokerId>,
    /// A broker that may have lost records that it had acknowledged.
    stopped_uncleanly: Option<BrokerId>,
    election: ElectionKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ElectionKind {
    /// Elect a new leader only if the current one can no longer lead.
    Needed,
    /// The preferred replica takes over if it can.
    Preferred,
    /// A replica outside the ISR and the ELR may be elected, regardless of the topic's
    /// configuration.
    Unclean,
}

impl<'a> ElectionRules<'a> {
    pub(super) fn new(state: CommandContext<'a>) -> Self {
        Self {
            state,
            leaving: None,
            joining: None,
            stopped_uncleanly: None,
            election: ElectionKind::Needed,
        }
    }

    pub(super) fn with_leaving_broker(self, id: BrokerId) -> Self {
        Self { leaving: Some(id), ..self }
    }

    pub(super) fn with_joining_broker(self, id: BrokerId) -> Self {
        Self { joining: Some(id), ..self }
    }

    pub(super) fn with_unclean_shutdown(self, id: BrokerId) -> Self {
        Self { leaving: Some(id), stopped_uncleanly: Some(id), ..self }
    }

    pub(super) fn preferred(self) -> Self {
        Self { election: ElectionKind::Preferred, ..self }
    }

    pub(super) fn unclean(self) -> Self {
        Self { election: ElectionKind::Unclean, ..self }
    }

    /// Whether the election must first compare the replicas' logs, because the last eligible
    /// replica shut down uncleanly and may have lost records that others have.
    fn must_verify_last_replica(&self, partition: &Partition) -> bool {
        self.stopped_uncleanly.is_some_and(|id| *partition.elr == [id])
            && partition.isr.is_empty()
            && partition.replicas.len() > 1
            && !self.state.defaults.unclean_recovery_timeout.is_zero()
            && !self.state.unclean_leader_election(&partition.id.topic)
    }

    /// Whether the replica is writable and its broker active.
    fn may_lead(&self, partition: &Partition, id: BrokerId) -> bool {
        self.is_active(id) && partition.replica_state(id) == ReplicaState::Online
    }

    /// Whether the replica may lead if no better candidate exists. It must be able to serve reads,
    /// but may be read-only or on a broker in controlled shutdown.
    fn may_lead_as_last_resort(&self, partition: &Partition, id: BrokerId) -> bool {
        (self.is_active(id) || self.is_unfenced(id))
            && partition.replica_state(id) != ReplicaState::Offline
    }

    fn is_active(&self, id: BrokerId) -> bool {
        self.leaving != Some(id) && (self.joining == Some(id) || self.state.image.is_active(id))
    }

    fn is_unfenced(&self, id: BrokerId) -> bool {
        self.leaving != Some(id)
            && self.state.image.brokers.get(&id).is_some_and(|broker| !broker.fenced)
    }
}

/// Applies the requested change `edit`, such as a new ISR or new replicas, and then updates the
/// ELR, the leader and the epochs. Returns `None` if nothing changes.
pub(super) fn edit_partition_and_elect(
    before: &Partition,
    rules: ElectionRules<'_>,
    edit: impl FnOnce(&mut Partition),
) -> Option<Partition> {
    let mut after = before.clone();
    edit(&mut after);
    remove_read_only_from_isr(&mut after, rules);
    complete_reassignment_if_in_sync(&mut after, rules.state);
    let min_insync_replicas = rules.state.min_insync_replicas(&after);
    update_elr(before, &mut after, rules, min_insync_replicas);
    let unverified = before.unverified_last_elr_member();
    let is_unclean = elect_and_report_if_unclean(&mut after, rules, unverified);
    if after.leader != before.leader || after.leader.is_none() {
        after.recovering =
            is_unclean || (after.recovering && mutants::active(Mutant::KeepAcceptedLoss));
    }
    if after.isr.len() >= min_insync_replicas {
        after.elr.clear();
    }
    after.last_known_leader = match (after.leader, before.leader) {
        (Some(_), _) => None,
        (None, _) if unverified.is_some() || rules.must_verify_last_replica(&after) => None,
        (None, Some(lost)) => Some(lost),
        // Metadata imported from Kafka's znodes has no last known leader, so fall back to an ELR
        // member. An ELR without a last known leader would be mistaken for an unclean shutdown,
        // which delays the election until the logs are compared.
        (None, None) => before.last_known_leader.or(after.elr.first().copied()),
    };
    let replica_removed = before.replicas.iter().any(|it| !after.replicas.contains(it));
    // Bump the leader epoch when a replica goes offline, because the replica may return with a
    // different log. The new epoch fences the replica's old fetches. It also makes the leader reset
    // that follower's tracked offset, even if the leader never sees the offline state.
    let replica_lost = after.leader.is_some()
        && after.states.offline.iter().any(|it| !before.states.offline.contains(it));
    if after.leader != before.leader || replica_removed || replica_lost {
        after.leader_epoch += 1;
    }
    replica_states::update(rules.state, before, &mut after, min_insync_replicas);
    if is_unclean {
        replica_states::record_unclean_election(&mut after);
    }
    if after == *before {
        return None;
    }
    after.partition_epoch += 1;
    Some(after)
}

/// Removes the read-only replicas from an ISR that has a member which can accept writes.
fn remove_read_only_from_isr(after: &mut Partition, rules: ElectionRules<'_>) {
    if !after.states.read_only.is_empty() && after.isr.iter().any(|it| rules.may_lead(after, *it)) {
        let read_only = &after.states.read_only;
        after.isr.retain(|it| !read_only.contains(it));
    }
}

/// Computes the ELR, and ensures that the ISR and the ELR are never both empty.
fn update_elr(before: &Partition, after: &mut Partition, rules: ElectionRules<'_>, min_isr: usize) {
    let former_members = || {
        let union = before.isr.iter().chain(&before.elr).copied();
        union.filter(|it| after.replicas.contains(it) && !after.isr.contains(it))
    };
    if !rules.state.defaults.elr_enabled {
        if after.isr.is_empty() {
            let isr = former_members().collect();
            after.isr = isr;
        }
        after.elr.clear();
        return;
    }
    let mut elr = BrokerIds::new();
    if after.isr.len() < min_isr {
        elr = former_members().filter(|it| rules.stopped_uncleanly != Some(*it)).collect();
    }
    if after.isr.is_empty() && elr.is_empty() {
        elr = former_members().collect();
    }
    elr.sort_unstable();
    elr.dedup();
    after.elr = elr;
}

/// Sets the leader. Returns whether it was elected uncleanly.
fn elect_and_report_if_unclean(
    after: &mut Partition,
    rules: ElectionRules<'_>,
    unverified: Option<BrokerId>,
) -> bool {
    let is_clean = |it: BrokerId| {
        after.isr.contains(&it)
            || (after.isr.is_empty() && after.elr.contains(&it) && unverified.is_none())
    };
    let clean = |it: &BrokerId| is_clean(*it) && rules.may_lead(after, *it);
    let last_resort = |it: &BrokerId| is_clean(*it) && rules.may_lead_as_last_resort(after, *it);
    let current = after.leader;
    let preferred = after.replicas.first().copied();
    let first = match rules.election {
        ElectionKind::Preferred => preferred.filter(clean),
        ElectionKind::Needed | ElectionKind::Unclean => None,
    };
    let clean_leader = first
        .or(current.filter(clean))
        .or_else(|| after.replicas.iter().copied().find(clean))
        .or(current.filter(last_resort))
        .or_else(|| after.replicas.iter().copied().find(last_resort));
    if let Some(leader) = clean_leader {
        if !after.isr.contains(&leader) {
            after.isr = BrokerIds::from_iter([leader]);
            after.elr.retain(|it| *it != leader);
        }
        after.leader = clean_leader;
        return false;
    }
    let unclean = rules.election == ElectionKind::Unclean
        || (rules.state.unclean_leader_election(&after.id.topic) && !after.awaits_log_ends());
    let last_known =
        after.last_known_leader.or(current).or(unverified).filter(|it| after.replicas.contains(it));
    let first_in = |state: ReplicaState| {
        let mut candidates = last_known.into_iter().chain(after.replicas.iter().copied());
        candidates.find(|it| rules.is_active(*it) && after.replica_state(*it) == state)
    };
    let unclean_leader = first_in(ReplicaState::Online)
        .or_else(|| first_in(ReplicaState::ReadOnly))
        .filter(|_| unclean);
    if let Some(leader) = unclean_leader {
        after.isr = BrokerIds::from_iter([leader]);
        after.elr.clear();
    }
    after.leader = unclean_leader;
    unclean_leader.is_some()
}

/// Completes a reassignment once every adding replica, and at least one target replica, is in sync.
/// If the replication factor decreases, all target replicas must be in sync; otherwise in-sync
/// copies would be removed without replacement (KAFKA-15665, KAFKA-19975).
fn complete_reassignment_if_in_sync(after: &mut Partition, state: CommandContext<'_>) {
    if !after.is_reassigning() {
        return;
    }
    let stays = |it: &BrokerId| !after.removing_replicas.contains(it);
    let isr: BrokerIds = after.isr.iter().copied().filter(stays).collect();
    if isr.is_empty() || !after.adding_replicas.iter().all(|it| isr.contains(it)) {
        return;
    }
    let replicas: BrokerIds = after.target_replicas().collect();
    let shrinks = after.adding_replicas.len() < after.removing_replicas.len();
    if shrinks && !replicas.iter().all(|it| isr.contains(it))
        || !state.may_remove_replicas(after, &after.removing_replicas)
    {
        return;
    }
    after.replicas = replicas;
    after.isr = isr;
    after.adding_replicas.clear();
    after.removing_replicas.clear();
}
