//! How many replicas a partition has, and how many of them a write needs, unless someone has chosen.
//!
//! A partition gets a replica on up to three brokers, and its minimum ISR is 2 from three replicas on.
//! The minimum is a function of the partition's record, so the controller and the leader see it change
//! together with the ISR. They must: the ELR is valid only if the leader's minimum is not the lower one.

use serde::{Deserialize, Serialize};

use crate::Partition;

/// The default replication factor in a cluster that has enough brokers.
pub const FULL_REPLICATION_FACTOR: usize = 3;

/// Why a partition has fewer than [`FULL_REPLICATION_FACTOR`] replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FactorSource {
    /// It has enough replicas or an explicit assignment, or dates from before `janus.version` 7.
    #[default]
    Unrecorded,
    /// The cluster had too few brokers. The partition gains replicas as more join.
    Cluster,
    /// A user asked for that many.
    User,
}

impl FactorSource {
    pub fn is_unrecorded(&self) -> bool {
        *self == Self::Unrecorded
    }
}

/// A topic's `min.insync.replicas`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MinIsr {
    /// For a partition with fewer than [`FULL_REPLICATION_FACTOR`] replicas.
    partial: usize,
    full: usize,
}

impl MinIsr {
    /// The value that someone has set, or else the default.
    pub fn new(chosen: Option<i32>) -> Self {
        match chosen.map(|it| it.max(1).unsigned_abs() as usize) {
            Some(count) => Self { partial: count, full: count },
            None => Self { partial: 1, full: 2 },
        }
    }

    /// For each partition, the higher of the two.
    pub fn stricter(self, other: Self) -> Self {
        Self { partial: self.partial.max(other.partial), full: self.full.max(other.full) }
    }

    /// The value for a replication factor, which may exceed that factor.
    pub fn for_factor(self, factor: usize) -> usize {
        if factor < FULL_REPLICATION_FACTOR { self.partial } else { self.full }
    }

    /// The size of the ISR that a write needs.
    pub fn for_replicas(self, replicas: ReplicaCounts) -> usize {
        self.for_factor(replicas.settled).min(replicas.required_max)
    }

    pub fn of(self, partition: &Partition) -> usize {
        self.for_replicas(partition.replica_counts())
    }
}

/// What a partition's minimum ISR depends on, apart from its topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaCounts {
    /// The replicas that no reassignment is still adding.
    pub settled: usize,
    required_max: usize,
}

impl ReplicaCounts {
    /// For a replica that has not seen its partition's record yet. It requires the highest minimum.
    pub const UNKNOWN: Self = Self { settled: usize::MAX, required_max: usize::MAX };
}

impl Partition {
    pub fn replica_counts(&self) -> ReplicaCounts {
        let settled = self.replicas.len().saturating_sub(self.adding_replicas.len());
        // Kafka counts adding replicas too. But a broker that joins must not stop the writes.
        let required_max = if self.follows_cluster() { settled } else { self.replicas.len() };
        ReplicaCounts { settled, required_max }
    }

    /// Whether the partition gains replicas as brokers join.
    pub fn follows_cluster(&self) -> bool {
        self.states.factor_source == FactorSource::Cluster
    }
}
