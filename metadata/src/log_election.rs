//! The election by logs (unclean recovery, KIP-966). It runs whenever no active broker is known to
//! have all committed records: after unclean shutdowns, and after a metadata recovery.
//!
//! The *members* of a partition are its ELR and its last known ELR. Each had all committed records,
//! and within the failure model one still has them. After a metadata recovery they are unknown, so
//! every replica counts as one.
//!
//! 1. Wait until the reports must include a complete log: for one member that has lost nothing, or
//!    else for every replica. Any replica may be the only one that had synced when the power failed.
//! 2. Elect the member with the highest leader epoch and, within it, the highest end offset.
//!    Another replica wins only if its log provably continues that one.
//!
//! Whom step 1 needs depends only on what is known about the logs, so a slow broker holds up no more
//! than a dead one. The controller gives the replicas that it does not need some time to report
//! ([`lacks_optional_report`]).
//!
//! `tests/election-model` explores this rule exhaustively.
//!
//! A log's epoch is the last one in which it was in sync, not that of its last record. Suppose that
//! at offset 100, broker 3 has a record of epoch 0, and broker 2 one of epoch 1. Broker 3 leads
//! epoch 2, appends nothing, and commits its record when broker 1 fetches it. By the last records,
//! broker 2 would win, and the committed record would be lost. The high watermark is no better
//! guide, because it is not synced.
//!
//! The last known ELR is kept after an election, because the winner can crash and lose unsynced
//! records before another replica has copied them.

use std::cmp::Reverse;

use mutants::{Mutant, RecoveryPath};
use uuid::Uuid;

use crate::log_report::{LogEnd, LogReports, LogState, OpenLogState};
use crate::{BrokerId, BrokerIds, ClusterImage, DeletionCause, Partition, ReplicaState};

/// The next step for a partition whose election waits for the replicas to report their log ends.
#[derive(Clone, Debug, PartialEq)]
pub enum ElectionDecision {
    Change(Partition),
    /// The election must wait for these brokers, which seem to be running but are not ready yet.
    Pending(BrokerIds),
    /// The election is blocked by these brokers: they are down or their log is offline, and they
    /// may have records that the other replicas lack.
    Blocked(BrokerIds),
}

#[derive(Clone, Copy, Debug)]
struct Candidate {
    id: BrokerId,
    log: OpenLogState,
    is_member: bool,
}

/// What one broker contributes to an election.
enum Answer {
    Log(OpenLogState),
    /// The replica has seen this leader epoch, which is higher than the partition's. So it ignores
    /// the metadata, and may still be writing.
    Ahead(i32),
    Pending,
    /// The broker is down, or its log is offline.
    Unavailable,
    /// The broker is no replica, and has no log.
    Nothing,
}

impl Partition {
    /// The replicas that had all committed records when the ISR fell below `min.insync.replicas`,
    /// or since: the ELR and the last known ELR.
    pub fn former_isr(&self) -> impl Iterator<Item = BrokerId> {
        self.elr.iter().chain(&self.states.last_known_elr).copied()
    }

    /// Whether the replica has all committed records now: it is in the ISR or the ELR.
    pub fn has_committed_records(&self, id: BrokerId) -> bool {
        let is_eligible = self.elr.contains(&id) && self.unverified_last_elr_member().is_none();
        self.isr.contains(&id) || is_eligible
    }

    pub(crate) fn has_had_committed_records(&self, id: BrokerId) -> bool {
        self.isr.contains(&id) || self.former_isr().any(|it| it == id)
    }
}

/// The brokers whose logs an election waits for without a timeout, unless a member has lost nothing.
pub fn awaited_brokers(image: &ClusterImage, partition: &Partition) -> BrokerIds {
    if !partition.needs_log_reports() {
        return BrokerIds::new();
    }
    if partition.awaits_log_ends() {
        // Without a last known leader, the replica list may be outdated.
        let others = image.brokers.keys().filter(|id| !partition.replicas.contains(id));
        let others = others.filter(|_| partition.last_known_leader.is_none());
        return partition.replicas.iter().chain(others).copied().collect();
    }
    let awaits_all = !mutants::active(Mutant::AwaitOnlyCandidates);
    let may_return = |id: BrokerId| {
        (awaits_all || partition.states.last_known_elr.contains(&id))
            && image.brokers.contains_key(&id)
            && !mutants::active(Mutant::ForgetLastKnownElr)
    };
    let replicas = partition.replicas.iter().copied();
    replicas.filter(|id| partition.elr.contains(id) || may_return(*id)).collect()
}

/// Whether one of the reported logs is known to have all committed records.
pub fn has_complete_log(
    image: &ClusterImage,
    topic_id: Uuid,
    partition: &Partition,
    reports: &LogReports,
) -> bool {
    partition.replicas.iter().any(|id| is_complete(image, topic_id, partition, reports, *id))
}

fn is_complete(
    image: &ClusterImage,
    topic_id: Uuid,
    partition: &Partition,
    reports: &LogReports,
    id: BrokerId,
) -> bool {
    let Answer::Log(log) = answer_of(image, topic_id, partition, reports, id) else { return false };
    partition.is_new() || log.has_lost_nothing && partition.has_had_committed_records(id)
}

/// The brokers without whose reports there is no election: none, once a complete log can lead.
fn required_brokers(
    image: &ClusterImage,
    topic_id: Uuid,
    partition: &Partition,
    reports: &LogReports,
) -> BrokerIds {
    let can_lead = |id: &BrokerId| {
        image.is_active(*id) && is_complete(image, topic_id, partition, reports, *id)
    };
    match partition.replicas.iter().any(can_lead) {
        true => BrokerIds::new(),
        false => awaited_brokers(image, partition),
    }
}

/// Whether [`elect`] would go ahead without a registered replica that is down or not ready. Its log
/// may have more records, although none that the failure model protects.
pub fn lacks_optional_report(
    image: &ClusterImage,
    topic_id: Uuid,
    partition: &Partition,
    reports: &LogReports,
) -> bool {
    let required = required_brokers(image, topic_id, partition, reports);
    partition.replicas.iter().filter(|id| !required.contains(id)).any(|id| {
        image.brokers.get(id).is_some_and(|it| it.fenced)
            || matches!(answer_of(image, topic_id, partition, reports, *id), Answer::Pending)
    })
}

/// Elects the replicas with the most complete log. A broker counts as running if it has an entry in
/// `reports`, even an empty one.
///
/// With `accept_data_loss`, an unclean election replaces [`ElectionDecision::Blocked`] if any
/// replica's broker is running. It chooses a replica with an offline log only if no running replica
/// has a log.
pub fn elect(
    image: &ClusterImage,
    topic_id: Uuid,
    partition: &Partition,
    reports: &LogReports,
    accept_data_loss: bool,
) -> ElectionDecision {
    let required = required_brokers(image, topic_id, partition, reports);
    let members = BrokerIds::from_iter(partition.former_isr());
    let (mut pending, mut blocked, mut candidates) =
        (BrokerIds::new(), BrokerIds::new(), Vec::new());
    // A reassignment that the metadata has forgotten may have left the log on any broker.
    let others = image.brokers.keys().filter(|id| !partition.replicas.contains(id));
    for &id in partition.replicas.iter().chain(others.filter(|_| partition.awaits_log_ends())) {
        let (is_replica, is_required) = (partition.replicas.contains(&id), required.contains(&id));
        match answer_of(image, topic_id, partition, reports, id) {
            Answer::Ahead(epoch) => {
                return ElectionDecision::Change(partition.with_epochs_bumped_above(epoch));
            }
            // The broker may have died since its report.
            Answer::Log(_) if is_replica && !is_required && !image.is_active(id) => {}
            Answer::Log(log) => {
                let is_member = members.is_empty()
                    || members.contains(&id)
                    || mutants::active(Mutant::RankDeposedLeader);
                candidates.push(Candidate { id, log, is_member });
            }
            // No loss is accepted while a running replica may still report the records.
            Answer::Pending if is_required || is_replica && accept_data_loss => pending.push(id),
            Answer::Unavailable if is_required => blocked.push(id),
            Answer::Pending | Answer::Unavailable | Answer::Nothing => {}
        }
    }
    if !pending.is_empty() {
        return ElectionDecision::Pending(pending);
    }
    let unclean = !blocked.is_empty() && !has_complete_log(image, topic_id, partition, reports);
    if unclean && !accept_data_loss {
        return ElectionDecision::Blocked(blocked);
    }
    // A log with a leader epoch that the partition never had was written elsewhere, as by a restore.
    // Only a metadata recovery forgets epochs.
    let is_own = |it: &Candidate| it.log.end.epoch <= Some(partition.leader_epoch);
    if !partition.awaits_log_ends() && candidates.iter().any(is_own) {
        candidates.retain(is_own);
    }
    let last_epoch = candidates.iter().filter_map(|it| it.log.end.epoch).max();
    let mut after = partition.with_epochs_bumped_above(last_epoch.unwrap_or(0));
    let best = most_complete(candidates, last_unclean_epoch(image, topic_id, partition));
    let is_replica = |it: &Candidate| partition.replicas.contains(&it.id);
    if !best.is_empty() && !best.iter().any(is_replica) {
        // Add the brokers of the best logs as replicas, and wait for their next reports.
        after.replicas.extend(best.iter().map(|it| it.id));
        return ElectionDecision::Change(after);
    }
    let best = BrokerIds::from_iter(best.into_iter().filter(is_replica).map(|it| it.id));
    after.isr = match best.is_empty() {
        true => partition.replicas.iter().copied().filter(|id| image.is_active(*id)).collect(),
        false => electable_replicas(image, partition, best.clone()),
    };
    let Some(&leader) = after.isr.first().filter(|_| unclean || !best.is_empty()) else {
        return match best.is_empty() {
            true => ElectionDecision::Blocked(blocked),
            false => ElectionDecision::Pending(best),
        };
    };
    if unclean {
        after.isr.truncate(1);
    }
    if !members.is_empty() {
        mutants::mark_reached(RecoveryPath::UncleanRecovery);
    }
    ElectionDecision::Change(Partition {
        leader: Some(leader),
        elr: BrokerIds::new(),
        last_known_leader: None,
        recovering: unclean,
        ..after
    })
}

fn answer_of(
    image: &ClusterImage,
    topic_id: Uuid,
    partition: &Partition,
    reports: &LogReports,
    id: BrokerId,
) -> Answer {
    let (broker, is_replica) = (image.brokers.get(&id), partition.replicas.contains(&id));
    // Ignore a report from an earlier broker epoch: the restart may have truncated the log.
    let report = reports.get(&id).filter(|it| Some(it.broker_epoch) == broker.map(|it| it.epoch));
    let Some(report) = report else {
        let is_running = reports.contains_key(&id) || broker.is_some_and(|it| !it.fenced);
        return if is_running { Answer::Pending } else { Answer::Unavailable };
    };
    match report.logs.get(&(topic_id, partition.id.partition)).map(|log| log.state) {
        Some(LogState::Open(log)) if log.leader_epoch > partition.leader_epoch => {
            Answer::Ahead(log.leader_epoch)
        }
        Some(LogState::Open(log)) if is_replica && log.leader_epoch == partition.leader_epoch => {
            Answer::Log(log)
        }
        Some(LogState::Offline) if is_replica => Answer::Unavailable,
        Some(LogState::Stray(end)) if !is_replica => Answer::Log(OpenLogState {
            end,
            epoch_start_offset: end.offset,
            ..OpenLogState::default()
        }),
        None if !is_replica => Answer::Nothing,
        _ => Answer::Pending,
    }
}

/// Returns the `replicas` that may be elected leader: the writable ones on active brokers or, if
/// there are none, the read-only ones.
fn electable_replicas(
    image: &ClusterImage,
    partition: &Partition,
    mut replicas: BrokerIds,
) -> BrokerIds {
    replicas.retain(|id| image.is_active(*id));
    let is_writable =
        replicas.iter().any(|id| partition.replica_state(*id) == ReplicaState::Online);
    let wanted = if is_writable { ReplicaState::Online } else { ReplicaState::ReadOnly };
    replicas.retain(|id| partition.replica_state(*id) == wanted);
    replicas
}

/// Returns the best logs, which all have the same end, in the order of preference for the leader.
fn most_complete(mut logs: Vec<Candidate>, unclean_epoch: Option<i32>) -> Vec<Candidate> {
    // The records that an unclean election has given up must not return.
    let predates = |it: &Candidate| it.log.end.epoch < unclean_epoch;
    let has_later_member = logs.iter().any(|it| it.is_member && !predates(it));
    logs.retain(|it| {
        !predates(it) || it.is_member && (!has_later_member || it.log.end.epoch.is_none())
    });
    // Beyond the failure model, a leader may have lacked committed records and yet begun an epoch.
    let committed = logs.iter().map(|it| it.log.committed).max().unwrap_or_default();
    logs.retain(|it| it.log.committed == committed || !lacks(&it.log, committed));
    if let Some(end) = highest_end(logs.iter().filter(|it| it.is_member)) {
        logs.retain(|it| it.is_member || continues(&it.log, end));
    }
    let end = highest_end(logs.iter());
    logs.retain(|it| Some(it.log.end) == end);
    let all_corrupt = logs.iter().all(|it| it.log.corrupt);
    logs.retain(|it| all_corrupt || !it.log.corrupt);
    // A replica that has missed a DeleteRecords request would serve the deleted records again.
    logs.sort_by_key(|it| (Reverse(it.log.start_offset), !it.is_member));
    logs
}

fn highest_end<'a>(logs: impl Iterator<Item = &'a Candidate> + Clone) -> Option<LogEnd> {
    let ends = logs.map(|it| it.log.end);
    let latest = ends.clone().max()?;
    // A log that retention or DeleteRecords has emptied has no leader epoch. Choose it anyway if it
    // ends no earlier than the best other log, so that its offsets are not reused.
    let emptied = ends.filter(|end| end.epoch.is_none()).max();
    Some(emptied.filter(|it| it.offset >= latest.offset).unwrap_or(latest))
}

/// Whether `log` is missing records below the high watermark `committed`: it ends below that
/// offset, or has a later leader epoch that starts below it.
fn lacks(log: &OpenLogState, committed: LogEnd) -> bool {
    let is_later = committed.epoch.is_some() && log.end.epoch > committed.epoch;
    (if is_later { log.epoch_start_offset } else { log.end.offset }) < committed.offset
}

/// Whether `log` cannot have replaced a committed record of the log that ends at `end`. A higher
/// leader epoch alone is no proof: a later leader may have committed the older records instead.
fn continues(log: &OpenLogState, end: LogEnd) -> bool {
    match end.epoch {
        Some(_) => log.end.epoch == end.epoch || log.committed >= end,
        None => log.committed.offset >= end.offset,
    }
}

/// The leader epoch of the last unclean election. Up to `janus.version` 3, only a deletion proof
/// recorded it.
pub(crate) fn last_unclean_epoch(
    image: &ClusterImage,
    topic_id: Uuid,
    partition: &Partition,
) -> Option<i32> {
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

    fn log(epoch: impl Into<Option<i32>>, high_watermark: i64, offset: i64) -> OpenLogState {
        let end = LogEnd { epoch: epoch.into(), offset };
        OpenLogState {
            end,
            committed: LogEnd { offset: high_watermark, ..end },
            ..OpenLogState::default()
        }
    }

    #[test]
    fn a_member_leads_unless_another_log_provably_continues_its_own() {
        let deposed = |epoch_start_offset| OpenLogState {
            epoch_start_offset,
            committed: log(1, 5, 5).end,
            ..log(3, 5, 30)
        };
        for (case, own, other, unclean_epoch, leader) in [
            ("equal", log(1, 5, 10), log(1, 10, 10), None, 1),
            ("lost tail", log(1, 10, 10), log(1, 10, 11), None, 2),
            ("restored", log(1, 10, 30), log(2, 20, 20), None, 2),
            ("lost everything", log(None, 0, 0), log(0, 0, 1), None, 2),
            ("tail of an earlier leader", log(2, 10, 10), log(1, 5, 30), None, 1),
            ("tail of a later leader", log(1, 10, 10), deposed(5), None, 1),
            ("high watermark lost", log(1, 5, 10), deposed(5), None, 1),
            ("tails of two later leaders", log(1, 5, 10), deposed(20), None, 1),
            ("emptied by retention", log(None, 10, 10), log(1, 5, 30), None, 1),
            ("given up", log(1, 10, 10), log(1, 20, 20), Some(2), 1),
        ] {
            let logs = [(2, other), (1, own)];
            let logs = logs.map(|(id, log)| Candidate { id, log, is_member: id == 1 });
            assert_eq!(most_complete(logs.into(), unclean_epoch)[0].id, leader, "{case}");
        }
    }
}
