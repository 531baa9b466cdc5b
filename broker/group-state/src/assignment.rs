//! How a member converges to its target assignment, whatever is assigned: the partitions of a
//! consumer group, or the tasks of a streams group.

use std::collections::{BTreeMap, BTreeSet};

use coordinator_state::Topic;
use mutants::Mutant;

/// The epoch of a group before its first assignment. It is 1 because member epoch 0 means that a
/// member is joining.
pub(crate) const INITIAL_EPOCH: i32 = 1;

/// The version of a group's target assignment.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct TargetEpoch {
    /// The group epoch for which the target assignment was computed.
    pub epoch: i32,
    pub timestamp_ms: i64,
}

/// A member's epoch and current assignment.
#[derive(Clone, Debug, PartialEq)]
pub struct MemberAssignment<T> {
    pub epoch: i32,
    pub previous_epoch: i32,
    pub progress: ReconciliationState,
    /// Each partition or task has the member epoch at which it was assigned (KIP-1251).
    pub assigned: BTreeMap<T, i32>,
    /// What the member was told to revoke and may still be processing.
    pub revoking: BTreeMap<T, i32>,
}

/// The reconciliation state of a member. Consumer groups store the numeric values in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReconciliationState {
    /// The member owns the whole target assignment of its epoch.
    Stable = 0,
    /// The member must revoke partitions or tasks before its epoch advances.
    Unrevoked = 1,
    /// The member waits for other members to revoke partitions or tasks.
    Unreleased = 2,
}

impl<T> Default for MemberAssignment<T> {
    fn default() -> Self {
        Self {
            epoch: 0,
            previous_epoch: 0,
            progress: ReconciliationState::Stable,
            assigned: BTreeMap::new(),
            revoking: BTreeMap::new(),
        }
    }
}

impl<T: Ord + Clone> MemberAssignment<T> {
    /// What is assigned to the member, and what it is still revoking.
    pub fn owned(&self) -> impl Iterator<Item = &T> {
        self.assigned.keys().chain(self.revoking.keys())
    }

    /// Whether the member has owned a partition or task without interruption since `epoch`.
    pub(crate) fn has_owned_since(&self, unit: &T, epoch: i32) -> bool {
        let since = self.assigned.get(unit).or(self.revoking.get(unit));
        since.is_some_and(|since| *since <= epoch)
    }

    pub(crate) fn is_revoking(&self) -> bool {
        self.progress == ReconciliationState::Unrevoked && !self.revoking.is_empty()
    }

    pub(crate) fn is_reconciled(&self, target_epoch: i32) -> bool {
        self.progress == ReconciliationState::Stable && self.epoch == target_epoch
    }

    /// Whether a heartbeat may carry this member epoch. The previous epoch is accepted too (the
    /// member missed a response), if everything that the member reports is still assigned to it.
    pub(crate) fn accepts_epoch(&self, epoch: i32, reported: Option<&BTreeSet<T>>) -> bool {
        let missed_response = epoch < self.epoch
            && epoch == self.previous_epoch
            && reported.is_some_and(|owned| owned.iter().all(|it| self.assigned.contains_key(it)));
        epoch == self.epoch || missed_response
    }

    /// The assignment that stays reserved for a static member that left with `leave_epoch`.
    pub(crate) fn reserved(&self, leave_epoch: i32) -> Self {
        let assigned = self.assigned.keys().map(|it| (it.clone(), 0)).collect();
        Self { epoch: leave_epoch, assigned, revoking: BTreeMap::new(), ..*self }
    }

    /// Computes the member's next assignment. The member first revokes what is not in its target.
    /// Only then does it advance to the target's epoch and receive what is free.
    pub(crate) fn next(
        &self,
        target_epoch: i32,
        target: &BTreeSet<T>,
        may_own: impl Fn(&T) -> bool,
        is_taken: impl Fn(&T) -> bool,
    ) -> Self {
        let previous_epoch = self.epoch;
        let (mut assigned, mut revoking): (BTreeMap<T, i32>, BTreeMap<T, i32>) =
            self.assigned.clone().into_iter().partition(|(unit, _)| target.contains(unit));
        if self.revoking.keys().any(&may_own) {
            revoking.extend(self.revoking.clone());
        }
        if revoking.keys().any(&may_own) {
            let progress = ReconciliationState::Unrevoked;
            return Self { epoch: self.epoch, previous_epoch, progress, assigned, revoking };
        }
        for unit in target {
            if !is_taken(unit) || self.revoking.contains_key(unit) {
                assigned.entry(unit.clone()).or_insert(target_epoch);
            }
        }
        let progress = if assigned.len() < target.len() {
            ReconciliationState::Unreleased
        } else {
            ReconciliationState::Stable
        };
        Self { epoch: target_epoch, previous_epoch, progress, assigned, revoking: BTreeMap::new() }
    }
}

/// Hashes the ids and partition counts of a group's topics. The hash is stored, so that a new
/// coordinator detects changes that its predecessor missed. It differs from Kafka's hash, so a group
/// that Kafka wrote gets one extra epoch bump.
pub(crate) fn metadata_hash(topics: impl Iterator<Item = Topic>) -> i64 {
    const FNV_PRIME: i64 = 0x100_0000_01b3;
    let bytes = topics.flat_map(|topic| {
        let partitions =
            if mutants::active(Mutant::MissNewPartition) { 0 } else { topic.partitions };
        topic.id.into_bytes().into_iter().chain(partitions.to_be_bytes())
    });
    bytes.fold(0, |hash, byte| (hash ^ i64::from(byte)).wrapping_mul(FNV_PRIME))
}

/// Inserts or removes a map's entry, and returns the old value.
pub(crate) fn set_or_remove<K: Ord + Clone, V>(
    map: &mut BTreeMap<K, V>,
    key: &K,
    value: Option<V>,
) -> Option<V> {
    match value {
        Some(value) => map.insert(key.clone(), value),
        None => map.remove(key),
    }
}
