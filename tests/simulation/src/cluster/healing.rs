//! Checks each change that healing makes to an assignment.

use std::collections::{BTreeMap, BTreeSet};

use metadata::{BrokerId, ClusterImage, Partition, ReplicaState, TopicPartition};

use crate::history::{ClientOperation, History};
use crate::judge::now;
use crate::kernel::{MILLISECOND, Time};

/// The replicas that a partition has once its reassignment has completed.
pub fn target_replicas(partition: &Partition) -> Vec<BrokerId> {
    let replicas = partition.replicas.iter().copied();
    replicas.filter(|it| !partition.removing_replicas.contains(it)).collect()
}

pub struct AutoReassignmentChecker {
    delay: Time,
    /// When each replica was last known to be writable and on an unfenced broker.
    usable_at: BTreeMap<(TopicPartition, BrokerId), Time>,
    /// The partitions and targets that the history's operator asks for.
    requested: BTreeSet<(String, Vec<BrokerId>)>,
}

impl AutoReassignmentChecker {
    pub fn of(history: &History) -> Option<Self> {
        let delay_ms: Time = history.setting("janus.healing.delay.ms")?.parse().ok()?;
        let requested = history.operations().filter_map(|it| match it {
            ClientOperation::Move { of, to } => Some((of.directory_name(), to.clone())),
            _ => None,
        });
        let (delay, requested) = (delay_ms * MILLISECOND, requested.collect());
        Some(Self { delay, usable_at: BTreeMap::new(), requested })
    }

    /// Call it with the image before each metadata commit.
    pub fn record_usable_replicas(&mut self, image: &ClusterImage) {
        for broker in image.brokers.values().filter(|it| !it.fenced) {
            let is_usable = |it: &Partition| it.replica_state(broker.id) == ReplicaState::Online;
            let usable = image.partitions_on(broker.id).filter(|it| is_usable(it));
            self.usable_at.extend(usable.map(|it| ((it.id.clone(), broker.id), now())));
        }
    }

    pub fn check_reassignment(&self, before: &Partition, after: &Partition) -> Result<(), String> {
        let (id, old, new) = (&after.id, target_replicas(before), target_replicas(after));
        if old != new && self.requested.contains(&(id.to_string(), new.clone())) {
            return Ok(());
        }
        // A voluntary move may be cancelled at any time, to make room for healing.
        let is_cancelled = before.is_reassigning()
            && before
                .replicas
                .iter()
                .all(|it| before.adding_replicas.contains(it) != new.contains(it));
        for lost in old.iter().filter(|it| !new.contains(it) && !is_cancelled) {
            let unusable = now() - self.usable_at.get(&(id.clone(), *lost)).copied().unwrap_or(0);
            if unusable < self.delay {
                return Err(format!(
                    "healing moves {id} off broker {lost} after only {} ms",
                    unusable / MILLISECOND
                ));
            }
        }
        if new.len() < old.len() && !is_cancelled {
            return Err(format!("healing lowered the replication factor of {id}"));
        }
        let is_removed =
            |it: &BrokerId| !after.replicas.contains(it) && !before.adding_replicas.contains(it);
        if before.replicas.iter().any(is_removed) {
            let is_new = |it: &BrokerId| {
                before.adding_replicas.contains(it) || !before.replicas.contains(it)
            };
            if new.iter().any(|it| is_new(it) && !after.isr.contains(it)) {
                return Err(format!(
                    "healing removed a replica of {id} before its replacement was in sync"
                ));
            }
            if !self.requested.contains(&(id.to_string(), new)) {
                mutants::mark_reached(mutants::RecoveryPath::Healed);
            }
        }
        Ok(())
    }
}
