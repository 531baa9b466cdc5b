//! The election after the last eligible replica has returned from an unclean shutdown (KIP-966).
//!
//! That replica may have lost the end of its log in a power failure, or run on a restored disk. It
//! stays in the ELR, but the controller clears the partition's last known leader, to signal that
//! the logs must be compared first. All replicas then report their log ends. The controller waits
//! indefinitely for members of the last known ELR, and up to a timeout for other brokers that are
//! down.

use mutants::{Mutant, RecoveryPath};
use uuid::Uuid;

use crate::features::{Level, REPLICA_STATES};
use crate::log_report::{
    LogReports, LogState, OpenLogState, electable_replicas, most_complete_replicas,
};
use crate::{BrokerId, BrokerIds, ClusterImage, DeletionCause, Partition, ReplicaState};

/// The minimum `janus.version` for unclean recovery. At lower levels, brokers do not report the log
/// end offsets that this election compares.
pub const LEVEL: Level = 3;

/// Chooses a leader after the last ISR or ELR member has returned from an unclean shutdown: that
/// replica, unless another has a more complete log. Returns `None` if the election has to wait.
///
/// The election needs the log end offsets of the returning replica, the [`replicas_that_must_report`], and
/// all other replicas that have an entry in `reports`, even an empty one.
pub fn elect(
    image: &ClusterImage,
    topic_id: Uuid,
    partition: &Partition,
    reports: &LogReports,
) -> Option<Partition> {
    let last = partition.unverified_last_elr_member().filter(|it| reports.contains_key(it))?;
    if replicas_that_must_report(image, partition).iter().any(|id| !reports.contains_key(id)) {
        return None;
    }
    let mut logs = Vec::new();
    for id in &partition.replicas {
        let Some((report, broker)) = reports.get(id).zip(image.brokers.get(id)) else { continue };
        match report.logs.get(&(topic_id, partition.id.partition))?.state {
            _ if report.broker_epoch != broker.epoch => return None,
            LogState::Open(log) if log.leader_epoch >= partition.leader_epoch => {
                logs.push((*id, log))
            }
            LogState::Offline => {}
            _ => return None,
        }
    }
    // Elect no leader if the last ISR or ELR member has no usable log. Electing another replica
    // could lose data, which only an operator may accept.
    if image.janus_version() >= REPLICA_STATES && logs.iter().all(|(id, _)| *id != last) {
        return None;
    }
    let epoch = logs.iter().map(|(_, log)| log.leader_epoch).max().unwrap_or(0);
    let best =
        best_leader_candidates(last, logs, || last_unclean_epoch(image, topic_id, partition));
    let leader = *electable_replicas(image, partition, best).first()?;
    mutants::mark_reached(RecoveryPath::UncleanRecovery);
    Some(Partition {
        leader: Some(leader),
        isr: BrokerIds::from_iter([leader]),
        elr: BrokerIds::new(),
        ..partition.with_epochs_bumped_above(epoch)
    })
}

/// The replicas whose log ends [`elect`] waits for without a timeout: the members of the last known
/// ELR, except for unregistered brokers and offline logs.
pub fn replicas_that_must_report(image: &ClusterImage, partition: &Partition) -> BrokerIds {
    if partition.unverified_last_elr_member().is_none()
        || mutants::active(Mutant::ForgetLastKnownElr)
    {
        return BrokerIds::new();
    }
    let may_return = |id: &BrokerId| {
        image.brokers.contains_key(id) && partition.replica_state(*id) != ReplicaState::Offline
    };
    partition.states.last_known_elr.iter().copied().filter(may_return).collect()
}

fn best_leader_candidates(
    last: BrokerId,
    mut logs: Vec<(BrokerId, OpenLogState)>,
    unclean_epoch: impl FnOnce() -> Option<i32>,
) -> BrokerIds {
    let only_last = BrokerIds::from_iter([last]);
    // The log of `last` (the last ISR or ELR member) can be offline here only below `janus.version`
    // 4. Elect `last` anyway, so that its log is not overwritten from another leader.
    let Some(&(_, own)) = logs.iter().find(|(id, _)| *id == last) else { return only_last };
    if own.end.epoch.is_none() {
        // The log of `last` (the last ISR or ELR member) is empty, so leader epochs cannot show
        // whether another log diverged from it. Keep another log as a candidate only if it extends
        // past `end` and its high watermark has reached `end`.
        let end = own.end.offset;
        logs.retain(|(id, log)| *id == last || log.committed.offset >= end && log.end.offset > end);
    }
    if most_complete_replicas(logs.clone()).contains(&last) {
        return only_last;
    }
    // Ignore logs whose last leader epoch precedes the last unclean election, so that records
    // discarded by that election do not reappear.
    let unclean_epoch = unclean_epoch();
    logs.retain(|(id, log)| *id == last || log.end.epoch >= unclean_epoch);
    Some(most_complete_replicas(logs)).filter(|best| !best.contains(&last)).unwrap_or(only_last)
}

fn last_unclean_epoch(image: &ClusterImage, topic_id: Uuid, partition: &Partition) -> Option<i32> {
    if let Some(epoch) = partition.unclean_epoch() {
        return Some(epoch);
    }
    let index = partition.id.partition;
    let deletion_proofs = image.deletion_proofs.values().filter(|it| it.topic_id == topic_id);
    let epochs = deletion_proofs.filter_map(|it| match it.cause {
        DeletionCause::UncleanElection { partition, leader_epoch } if partition == index => {
            Some(leader_epoch)
        }
        _ => None,
    });
    epochs.max()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_report::LogEnd;

    fn log(epoch: impl Into<Option<i32>>, high_watermark: i64, offset: i64) -> OpenLogState {
        let end = LogEnd { epoch: epoch.into(), offset };
        OpenLogState {
            end,
            committed: LogEnd { offset: high_watermark, ..end },
            ..OpenLogState::default()
        }
    }

    #[test]
    fn the_last_replica_leads_unless_another_has_a_more_complete_log() {
        let deposed =
            OpenLogState { epoch_start_offset: 5, committed: log(1, 5, 5).end, ..log(2, 5, 30) };
        for (case, own, other, unclean_epoch, leader) in [
            ("equal", log(1, 5, 10), log(1, 10, 10), None, 1),
            ("lost tail", log(1, 10, 10), log(1, 10, 11), None, 2),
            ("restored", log(1, 10, 30), log(2, 20, 20), None, 2),
            ("lost everything", log(None, 0, 0), log(0, 0, 1), None, 2),
            ("tail of an earlier leader", log(2, 10, 10), log(1, 5, 30), None, 1),
            ("tail of a later leader", log(1, 10, 10), deposed, None, 1),
            ("emptied by retention", log(None, 10, 10), log(1, 5, 30), None, 1),
            ("given up", log(1, 10, 10), log(1, 20, 20), Some(2), 1),
        ] {
            assert_eq!(
                *best_leader_candidates(1, vec![(2, other), (1, own)], || unclean_epoch),
                [leader],
                "{case}"
            );
        }
        assert_eq!(*best_leader_candidates(1, vec![(2, log(1, 10, 10))], || None), [1], "offline");
    }
}
