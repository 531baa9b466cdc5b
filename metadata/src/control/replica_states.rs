//! Keeps a partition's replica states (such as offline or read-only) consistent with its replicas,
//! ISR and ELR. Below `janus.version` 4 they stay empty.

use super::state::CommandContext;
use crate::features::REPLICA_STATES;
use crate::{BrokerId, Partition, RemovedReplica, ReplicaStates};

/// The maximum number of removed replicas that a partition's metadata lists. If a broker comes back
/// after its entry was evicted from the list, it leaves the unused log on disk instead of deleting
/// it.
const REMOVED_MAX: usize = 8;

/// Updates `after.states` (offline, read-only and removed replicas, and the last known ELR) when a
/// partition changes from `before` to `after`. The caller must have set the new leader epoch.
pub(super) fn update(
    state: CommandContext<'_>,
    before: &Partition,
    after: &mut Partition,
    min_isr: usize,
    stopped_uncleanly: Option<BrokerId>,
) {
    if state.image.janus_version() < REPLICA_STATES {
        return;
    }
    let mut states = ReplicaStates::clone(&after.states);
    let is_replica = |id: &BrokerId| after.replicas.contains(id);
    states.offline.retain(is_replica);
    states.read_only.retain(is_replica);

    // While the ISR is below `min.insync.replicas`, keep former ISR and ELR members in the last
    // known ELR. The high watermark does not advance meanwhile, so each of them once had every
    // committed record.
    if state.defaults.elr_enabled && after.isr.len() < min_isr {
        let former = before.isr.iter().chain(&before.elr).chain(&before.states.last_known_elr);
        let is_eligible = |id: &BrokerId| after.isr.contains(id) || after.elr.contains(id);
        states.last_known_elr =
            former.copied().filter(|id| is_replica(id) && !is_eligible(id)).collect();
        states.last_known_elr.sort_unstable();
        states.last_known_elr.dedup();
    } else {
        states.last_known_elr.clear();
    }

    let mut eligible = after.isr.iter().chain(&after.elr).peekable();
    let may_have_lost_records =
        eligible.peek().is_some() && eligible.all(|id| stopped_uncleanly == Some(*id));
    let is_unreconciled = |id: &BrokerId| match may_have_lost_records {
        true => stopped_uncleanly != Some(*id),
        false => !after.isr.contains(id) && may_have_records_leader_lost(before, *id),
    };
    states.unreconciled = after.replicas.iter().copied().filter(is_unreconciled).collect();

    states.removed.retain(|it| !is_replica(&it.broker));
    if may_have_lost_records {
        // The partition's last eligible replica shut down uncleanly, and may have lost records that
        // the removed replicas still have. Mark the removed replicas so that their brokers keep the
        // logs.
        states.removed.iter_mut().for_each(|it| it.leader_epoch = RemovedReplica::KEEP_RECORDS);
    }
    for &broker in before.replicas.iter().filter(|id| !is_replica(id)) {
        let leader_epoch = match is_unreconciled(&broker) {
            true => RemovedReplica::KEEP_RECORDS,
            // Do not add an active broker to the partition's list of removed replicas. An active
            // broker promptly sees the `DeletionProof` record, which is enough to let it delete the
            // log.
            false if state.image.is_active(broker) => continue,
            false => after.leader_epoch,
        };
        states.removed.push(RemovedReplica { broker, leader_epoch });
    }
    let excess = states.removed.len().saturating_sub(REMOVED_MAX);
    states.removed.drain(..excess);
    after.states = states.into();
}

/// Whether a present or former replica may have committed records that the leader has lost.
fn may_have_records_leader_lost(partition: &Partition, id: BrokerId) -> bool {
    partition.states.unreconciled.contains(&id) && !partition.isr.contains(&id)
        || partition.removal_epoch(id) == Some(RemovedReplica::KEEP_RECORDS)
}

/// Updates the replica states after an unclean election of the partition's leader. The leader's log
/// becomes authoritative. If the leader's replica was offline, that state is cleared, and the
/// broker starts with an empty or restored log.
pub(super) fn record_unclean_election(state: CommandContext<'_>, partition: &mut Partition) {
    if state.image.janus_version() < REPLICA_STATES {
        return;
    }
    let mut states = ReplicaStates::clone(&partition.states);
    states.unclean_epoch = Some(partition.leader_epoch);
    states.last_known_elr.clear();
    states.offline.retain(|id| partition.leader != Some(*id));
    partition.states = states.into();
}
