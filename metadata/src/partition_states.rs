//! A partition's offline, read-only and former replicas, and the facts about its log.
//!
//! Most partitions have no such replicas. Such a partition needs only one extra pointer in memory,
//! and is encoded and hashed exactly as at earlier versions.
//!
//! The states are part of the partition's record, so that they are committed atomically with the
//! resulting change of leader. KIP-858's directory ids would enlarge every partition, and cannot
//! say that a single log is lost.
//!
//! A partition with states has a higher format version, which older releases reject. Its JSON only
//! gains the member `states`, so scripts that read exports or znodes keep working.

use std::ops::Deref;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::features::{INITIAL, Level, RELEASE_0_4, RELEASE_0_6, REPLICA_STATES};
use crate::{BrokerId, FactorSource, Partition};

/// Whether a replica can use its log, as its broker last reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaState {
    Online,
    /// The replica's log directory is full. The replica cannot join the ISR, and leads only if no
    /// other replica can.
    ReadOnly,
    /// The replica's log is missing or cannot be opened. The replica cannot join the ISR, and only
    /// an operator can elect it.
    Offline,
}

/// The offline, read-only and former replicas of a partition. [`SharedReplicaStates`] wraps it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaStates {
    pub offline: Vec<BrokerId>,
    pub read_only: Vec<BrokerId>,
    /// The last known ELR (KIP-966): replicas that lost their eligibility for leadership while the
    /// ISR was below `min.insync.replicas`. Each had all committed records, and may still have
    /// them.
    pub last_known_elr: Vec<BrokerId>,
    /// Written only by release 0.3.0, and dropped with the partition's next change. Until then it is
    /// part of the metadata's fingerprint.
    pub removed: Vec<RemovedReplica>,
    /// The leader epoch that the last unclean election started.
    pub unclean_epoch: Option<i32>,
    #[serde(
        default,
        skip_serializing_if = "LogFacts::is_empty",
        deserialize_with = "deserialize_if_human_readable"
    )]
    pub log: LogFacts,
    /// Whether a user named the partition's brokers, so that continuous balancing leaves it alone.
    #[serde(
        default,
        skip_serializing_if = "std::ops::Not::not",
        deserialize_with = "deserialize_if_human_readable"
    )]
    pub is_explicit: bool,
    #[serde(
        default,
        skip_serializing_if = "FactorSource::is_unrecorded",
        deserialize_with = "deserialize_if_human_readable"
    )]
    pub factor_source: FactorSource,
}

/// What the metadata knows about a partition's log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogFacts {
    /// Whether no leader has opened a log yet. Until one has, no record is acknowledged, so a
    /// missing log is no loss.
    pub is_new: bool,
    /// The offset below which DeleteRecords has deleted the records. No leader serves them again.
    pub deleted_below: i64,
}

impl LogFacts {
    const EMPTY: Self = Self { is_new: false, deleted_below: 0 };

    pub fn is_empty(&self) -> bool {
        *self == Self::EMPTY
    }
}

/// An entry of [`ReplicaStates::removed`]: a replica that was removed while its broker was not active.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedReplica {
    pub broker: BrokerId,
    pub leader_epoch: i32,
}

/// A shared, immutable pointer to a partition's [`ReplicaStates`]. Empty states are always stored
/// as `None`, which saves an allocation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SharedReplicaStates(Option<Arc<ReplicaStates>>);

static EMPTY: ReplicaStates = ReplicaStates {
    offline: Vec::new(),
    read_only: Vec::new(),
    last_known_elr: Vec::new(),
    removed: Vec::new(),
    unclean_epoch: None,
    log: LogFacts::EMPTY,
    is_explicit: false,
    factor_source: FactorSource::Unrecorded,
};

impl SharedReplicaStates {
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// The lowest `janus.version` that can store these states.
    pub fn required_janus_version(&self) -> Level {
        match (self.is_empty(), self.log.is_empty() && !self.is_explicit) {
            (true, _) => INITIAL,
            _ if !self.factor_source.is_unrecorded() => RELEASE_0_6,
            (false, true) => REPLICA_STATES,
            (false, false) => RELEASE_0_4,
        }
    }

    pub fn with_log(&self, log: LogFacts) -> Self {
        ReplicaStates { log, ..ReplicaStates::clone(self) }.into()
    }

    pub fn with_explicit_assignment(&self, is_explicit: bool) -> Self {
        ReplicaStates { is_explicit, ..ReplicaStates::clone(self) }.into()
    }

    pub fn with_factor_source(&self, factor_source: FactorSource) -> Self {
        ReplicaStates { factor_source, ..ReplicaStates::clone(self) }.into()
    }

    pub fn with_replica_state(&self, broker: BrokerId, state: ReplicaState) -> Self {
        let mut states = ReplicaStates::clone(self);
        for (listed, brokers) in [
            (ReplicaState::Offline, &mut states.offline),
            (ReplicaState::ReadOnly, &mut states.read_only),
        ] {
            brokers.retain(|it| *it != broker);
            if listed == state {
                brokers.push(broker);
                brokers.sort_unstable();
            }
        }
        states.into()
    }
}

impl Partition {
    /// The state of the replica on `broker`.
    pub fn replica_state(&self, broker: BrokerId) -> ReplicaState {
        if self.states.offline.contains(&broker) {
            ReplicaState::Offline
        } else if self.states.read_only.contains(&broker) {
            ReplicaState::ReadOnly
        } else {
            ReplicaState::Online
        }
    }

    pub fn is_reassigning(&self) -> bool {
        !self.adding_replicas.is_empty() || !self.removing_replicas.is_empty()
    }

    /// The replicas that the partition has once its reassignment, if any, has completed.
    pub fn target_replicas(&self) -> impl Iterator<Item = BrokerId> {
        self.replicas.iter().copied().filter(|id| !self.removing_replicas.contains(id))
    }

    /// See [`LogFacts::is_new`].
    pub fn is_new(&self) -> bool {
        self.states.log.is_new
    }

    /// The leader epoch of the last unclean election. `None` for one before `janus.version` 4, which
    /// only a `DeletionProof` records.
    pub fn unclean_epoch(&self) -> Option<i32> {
        self.states.unclean_epoch
    }
}

impl From<ReplicaStates> for SharedReplicaStates {
    fn from(states: ReplicaStates) -> Self {
        Self((states != EMPTY).then(|| Arc::new(states)))
    }
}

impl Deref for SharedReplicaStates {
    type Target = ReplicaStates;

    fn deref(&self) -> &ReplicaStates {
        self.0.as_deref().unwrap_or(&EMPTY)
    }
}

impl Serialize for SharedReplicaStates {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        ReplicaStates::serialize(self, to)
    }
}

impl<'de> Deserialize<'de> for SharedReplicaStates {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        ReplicaStates::deserialize(from).map(Self::from)
    }
}

/// Deserializes an optional field from JSON. For the binary encoding, reads nothing and returns the
/// default: there, a separate record variant carries the field (`crate::stored`).
pub(crate) fn deserialize_if_human_readable<'de, D, T>(from: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    match from.is_human_readable() {
        true => T::deserialize(from),
        false => Ok(T::default()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_removed_replicas_of_an_earlier_release_keep_their_bytes() {
        let removed = vec![RemovedReplica { broker: 3, leader_epoch: i32::MIN }];
        let states = SharedReplicaStates::from(ReplicaStates { removed, ..EMPTY.clone() });
        let stored = [0, 0, 0, 1, 6, 0xff, 0xff, 0xff, 0xff, 0x0f, 0];
        assert_eq!(postcard::to_vec(&states).unwrap(), stored);
        assert_eq!(postcard::from_bytes::<SharedReplicaStates>(&stored).unwrap(), states);
    }
}
