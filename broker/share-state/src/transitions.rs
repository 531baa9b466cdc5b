//! How each request changes the stored state of one share partition, and whom it fences.
//!
//! A read fences the earlier leaders. It carries the latest leader epochs of the reader's log, so
//! the state forgets the offsets that an unclean election has lost, even if new records have taken
//! them. The snapshot keeps some of those epochs, in case an earlier leader returns with other
//! records. Only the leader epoch fences, because every recovery raises it, whereas a rebuilt
//! cluster counts its recoveries from the start.
//!
//! The group coordinator repeats an unfinished initialization after a failover. That keeps an
//! existing state; only a reset replaces one.

use kafka::ErrorCode;
use mutants::Mutant;

use crate::operation::{EpochStart, Operation};
use crate::records::{NO_LEADER, Snapshot};

/// The most ranges in a snapshot, which must fit into one batch. A leader has at most 10,000.
pub(crate) const RANGES_MAX: usize = 30_000;
/// How many epochs of the reader's log a snapshot keeps.
const STORED_EPOCHS: usize = 8;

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
        (&Operation::Read { leader_epoch, ref epoch_starts, unclean_epoch }, Some(it)) => {
            if leader_epoch < it.leader_epoch {
                return Err(ErrorCode::FencedLeaderEpoch);
            }
            if Some(leader_epoch) > it.compared_epoch() {
                it.state.truncate(surviving_end_offset(it, epoch_starts, unclean_epoch));
                (it.is_compared, it.leader_epoch) = (true, leader_epoch);
                it.epoch_starts = latest_epochs(epoch_starts);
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

/// The latest epochs of a log that have records, and its current one.
fn latest_epochs(log: &[EpochStart]) -> Vec<EpochStart> {
    let may_have_records = |it: &&[EpochStart]| {
        it[0].start_offset < it[1].start_offset || it[1].leader_epoch == i32::MAX
    };
    let mut epochs = Vec::from_iter(log.windows(2).filter(may_have_records).map(|it| it[0]));
    epochs.split_off(epochs.len().saturating_sub(STORED_EPOCHS))
}

/// The offset up to which a new leader's log has the records that the state describes. Records of
/// later leader epochs were appended afterwards, perhaps in place of lost ones.
fn surviving_end_offset(stored: &Snapshot, log: &[EpochStart], unclean_epoch: i32) -> i64 {
    let end_of = |epochs: &[EpochStart], epoch: i32| {
        epochs.iter().find(|it| it.leader_epoch > epoch).map_or(i64::MAX, |it| it.start_offset)
    };
    let Some(compared_epoch) = stored.compared_epoch() else {
        return log.last().map_or(i64::MAX, |it| it.start_offset);
    };
    let known = &stored.epoch_starts;
    // Without an unclean election, a log lacks only epochs whose records were cleaned up.
    let Some(oldest) = known.first().filter(|_| unclean_epoch > compared_epoch) else {
        return end_of(log, compared_epoch);
    };
    // The logs are equal until their last common epoch ends in either.
    let is_common = |it: &&EpochStart| log.iter().any(|own| own.leader_epoch == it.leader_epoch);
    let before = oldest.leader_epoch.saturating_sub(1);
    match known.iter().rfind(is_common).map(|it| it.leader_epoch) {
        Some(common) => end_of(known, common).min(end_of(log, common)),
        None if known.len() < STORED_EPOCHS => end_of(known, before).min(end_of(log, before)),
        // The logs may have parted in any earlier epoch. The last is the likely one.
        None => {
            let last = log.iter().rfind(|it| it.leader_epoch <= before);
            oldest.start_offset.min(last.map_or(end_of(log, before), |it| it.start_offset))
        }
    }
}
