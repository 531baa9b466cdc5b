//! How each request changes the stored state of one share partition, and whom it fences.

use kafka::ErrorCode;
use mutants::Mutant;

use crate::operation::{EpochStart, Operation};
use crate::records::{NO_GENERATION, NO_LEADER, Snapshot};

/// The most ranges in a snapshot, which must fit into one batch. A leader has at most 10,000.
pub(crate) const RANGES_MAX: usize = 30_000;

/// Applies an operation to a share partition's snapshot. A rejected operation changes nothing.
pub(crate) fn apply(
    stored: &mut Option<Snapshot>,
    operation: &Operation,
    now_ms: i64,
) -> Result<(), ErrorCode> {
    match (operation, stored.as_mut()) {
        (Operation::Summary, _) => {}
        (Operation::Delete, _) => *stored = None,
        (&Operation::Initialize { state_epoch, start_offset, .. }, None) => {
            *stored = Some(Snapshot::new(state_epoch, start_offset, now_ms));
        }
        (&Operation::Initialize { state_epoch, keeps_state: true, .. }, Some(it)) => {
            it.state_epoch = it.state_epoch.max(state_epoch);
        }
        (&Operation::Initialize { state_epoch, start_offset, .. }, Some(it)) => {
            if state_epoch < it.state_epoch {
                return Err(ErrorCode::FencedStateEpoch);
            }
            // A repeated request must not undo what consumers have done since the first one.
            if state_epoch > it.state_epoch {
                let snapshot_epoch = it.snapshot_epoch;
                *it =
                    Snapshot { snapshot_epoch, ..Snapshot::new(state_epoch, start_offset, now_ms) };
            }
        }
        (Operation::Invalid, _) | (_, None) => return Err(ErrorCode::InvalidRequest),
        (Operation::Read { leader_epoch, recovered_generation, epoch_starts }, Some(it)) => {
            let reader = (*recovered_generation, *leader_epoch);
            if reader < (it.recovered_generation.max(0), it.leader_epoch) {
                return Err(ErrorCode::FencedLeaderEpoch);
            }
            if reader > (it.recovered_generation, it.leader_epoch) {
                it.state.truncate(surviving_end_offset(it, epoch_starts));
                (it.recovered_generation, it.leader_epoch) = reader;
            }
        }
        (Operation::Write { state_epoch, leader_epoch, state }, Some(it)) => {
            let is_stale = *leader_epoch != it.leader_epoch
                && !mutants::active(Mutant::AcceptStaleShareLeader);
            // A deleted and recreated group may use a state epoch again, but has had no leader.
            if *state_epoch != it.state_epoch || it.leader_epoch == NO_LEADER {
                return Err(ErrorCode::FencedStateEpoch);
            } else if is_stale {
                return Err(ErrorCode::FencedLeaderEpoch);
            }
            let mut merged = it.state.clone();
            merged.merge(state);
            if merged.ranges.len() > RANGES_MAX {
                return Err(ErrorCode::MessageTooLarge);
            }
            it.state = merged;
        }
    }
    Ok(())
}

/// The offset up to which a new leader's log has the records that the state describes. Records of
/// later leader epochs were appended afterwards, perhaps in place of lost ones.
fn surviving_end_offset(stored: &Snapshot, epoch_starts: &[EpochStart]) -> i64 {
    // Kafka stores leader epoch 0 with a reset, so its epochs say nothing about the offsets.
    let first_new = match stored.recovered_generation {
        NO_GENERATION => epoch_starts.last(),
        _ => epoch_starts.iter().find(|it| it.leader_epoch > stored.leader_epoch),
    };
    first_new.map_or(i64::MAX, |it| it.start_offset)
}
