//! Keeps a partition's replica states (such as offline or read-only) consistent with its replicas,
//! ISR and ELR.
//!
//! An operator's election of an offline replica raises the leader epoch, so that a delayed report
//! from its broker cannot undo it. It also sets `recovering`, which lets that leader start with an
//! empty log, but only once.

use super::state::CommandContext;
use crate::features::RELEASE_0_6;
use crate::{BrokerId, FULL_REPLICATION_FACTOR, FactorSource, Partition, ReplicaStates};

/// Updates `after.states` when a partition changes from `before` to `after`.
pub(super) fn update(
    state: CommandContext<'_>,
    before: &Partition,
    after: &mut Partition,
    min_isr: usize,
) {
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
    states.removed.clear();
    // A move counts with the smaller of its two assignments, because it may be cancelled.
    let factor = after.replica_counts().settled.min(after.target_replicas().count());
    states.factor_source = stored_factor_source(state, states.factor_source, factor);
    after.states = states.into();
}

/// What a partition with `factor` replicas stores of `source`.
pub(super) fn stored_factor_source(
    state: CommandContext<'_>,
    source: FactorSource,
    factor: usize,
) -> FactorSource {
    match factor < FULL_REPLICATION_FACTOR && state.image.janus_version() >= RELEASE_0_6 {
        true => source,
        false => FactorSource::Unrecorded,
    }
}

/// Updates the replica states after an unclean election of the partition's leader. The leader's log
/// becomes authoritative. If the leader's replica was offline, that state is cleared, and the
/// broker starts with an empty or restored log.
pub(super) fn record_unclean_election(partition: &mut Partition) {
    let mut states = ReplicaStates::clone(&partition.states);
    states.unclean_epoch = Some(partition.leader_epoch);
    states.last_known_elr.clear();
    states.offline.retain(|id| partition.leader != Some(*id));
    partition.states = states.into();
}
