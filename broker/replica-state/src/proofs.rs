//! Decides whether a log that is no longer assigned to this broker may be deleted. Absence from the
//! cluster metadata is never enough, because the metadata store may be empty or outdated, or may
//! belong to another cluster.

use std::collections::{BTreeMap, BTreeSet};

use metadata::deletion_proof::DELETION_PROOFS_MAX;
use metadata::{BrokerId, ClusterImage, DeletionCause, DeletionProof, Uuid};
use mutants::Mutant;

/// A log on disk that the metadata does not assign to this broker.
#[derive(Clone, Copy, Debug)]
pub struct UnassignedLog {
    pub topic_id: Uuid,
    pub partition: i32,
    /// The leader epoch of the log's last record.
    pub last_epoch: Option<i32>,
    /// Whether the log may be the last copy of committed records, because a leader lacked them.
    pub is_held: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogDisposition {
    TopicDeleted,
    Reassigned,
    /// Keep the log on disk without serving it (as a "stray").
    Keep,
}

/// An index of the deletion proofs that concern one broker. A deletion proof is the controller's
/// record of a topic deletion, reassignment or unclean election. The broker uses these records to
/// decide whether a log may be deleted.
#[derive(Debug, Default)]
pub struct DeletionProofIndex {
    deleted: BTreeSet<Uuid>,
    /// The leader epoch that began when a reassignment last removed the replica from this broker,
    /// keyed by topic id and partition.
    reassigned: BTreeMap<(Uuid, i32), i32>,
    /// The leader epoch of each partition's last unclean election, by topic id and partition.
    unclean: BTreeMap<(Uuid, i32), i32>,
}

impl DeletionProofIndex {
    pub fn of(image: &ClusterImage, me: BrokerId) -> Self {
        let mut proofs = Self::default();
        image.deletion_proofs.values().for_each(|deletion_proof| proofs.add(deletion_proof, me));
        proofs
    }

    /// Whether this index should be rebuilt, because it has grown to over ten times the number of
    /// [`DeletionProof`]s that the cluster metadata retains.
    pub fn needs_rebuild(&self) -> bool {
        self.deleted.len() + self.reassigned.len() + self.unclean.len() > 10 * DELETION_PROOFS_MAX
    }

    pub fn add(&mut self, deletion_proof: &DeletionProof, me: BrokerId) {
        let (epochs, partition, leader_epoch) = match deletion_proof.cause {
            DeletionCause::TopicDeleted => {
                self.deleted.insert(deletion_proof.topic_id);
                return;
            }
            DeletionCause::Reassigned { broker, .. } if broker != me => return,
            DeletionCause::Reassigned { partition, leader_epoch, .. } => {
                (&mut self.reassigned, partition, leader_epoch)
            }
            DeletionCause::UncleanElection { partition, leader_epoch } => {
                (&mut self.unclean, partition, leader_epoch)
            }
        };
        let known = epochs.entry((deletion_proof.topic_id, partition)).or_insert(leader_epoch);
        *known = leader_epoch.max(*known);
    }

    pub fn last_unclean_election_epoch(&self, topic_id: Uuid, partition: i32) -> Option<i32> {
        self.unclean.get(&(topic_id, partition)).copied()
    }

    pub fn is_topic_proven_deleted(&self, image: &ClusterImage, topic_id: Uuid) -> bool {
        (self.deleted.contains(&topic_id) || mutants::active(Mutant::DeleteOnAbsence))
            && image.topic_by_id(&topic_id).is_none()
    }

    pub fn disposition(
        &self,
        image: &ClusterImage,
        me: BrokerId,
        log: &UnassignedLog,
    ) -> LogDisposition {
        if self.is_topic_proven_deleted(image, log.topic_id) {
            return LogDisposition::TopicDeleted;
        }
        let key = (log.topic_id, log.partition);
        let topic = image.topic_by_id(&log.topic_id);
        let partition = topic.and_then(|topic| image.partition(&topic.name, log.partition));
        // Find the leader epoch in which the replica was last removed from this broker. Prefer the
        // value in the partition's metadata, which is stored from `janus.version` 4 on.
        let removal_epoch =
            partition.and_then(|it| it.removal_epoch(me)).or(self.reassigned.get(&key).copied());
        let unclean_epoch =
            self.unclean.get(&key).copied().max(partition.and_then(|it| it.unclean_epoch()));
        let was_moved = log.last_epoch < removal_epoch;
        // Whether this log may hold records that no other replica has, such as after an unclean
        // leader election.
        let may_be_last_copy =
            log.is_held || log.last_epoch.is_some() && log.last_epoch < unclean_epoch;
        let is_served_elsewhere =
            partition.is_some_and(|it| it.leader.is_some() && !it.replicas.contains(&me));
        let is_proven = was_moved && !may_be_last_copy || mutants::active(Mutant::DeleteOnAbsence);
        match is_proven && is_served_elsewhere {
            true => LogDisposition::Reassigned,
            false => LogDisposition::Keep,
        }
    }
}

#[cfg(test)]
mod tests {
    use metadata::contract::partition;
    use metadata::{Partition, Record, RemovedReplica, ReplicaStates, Topic};

    use super::*;

    const ID: Uuid = Uuid::from_u128(7);
    const LOG: UnassignedLog =
        UnassignedLog { topic_id: ID, partition: 0, last_epoch: Some(3), is_held: false };

    fn image(leader: Option<BrokerId>) -> ClusterImage {
        ClusterImage::from_records(&[
            Record::from(Partition { leader, ..partition("orders", 0, &[2, 3]) }),
            Record::Topic(Topic { name: "orders".into(), id: ID, partitions: 1 }),
        ])
    }

    fn disposition(
        image: &ClusterImage,
        causes: &[DeletionCause],
        log: UnassignedLog,
    ) -> LogDisposition {
        let mut proofs = DeletionProofIndex::default();
        for cause in causes {
            proofs.add(&DeletionProof { sequence: 0, topic_id: ID, cause: *cause }, 1);
        }
        proofs.disposition(image, 1, &log)
    }

    #[test]
    fn a_log_is_deleted_only_if_its_topic_id_is_absent_and_has_a_tombstone() {
        let (empty, deleted) = (ClusterImage::default(), [DeletionCause::TopicDeleted]);
        assert_eq!(disposition(&empty, &deleted, LOG), LogDisposition::TopicDeleted);
        assert_eq!(disposition(&empty, &[], LOG), LogDisposition::Keep);
        assert_eq!(disposition(&image(Some(2)), &deleted, LOG), LogDisposition::Keep);
        let other = UnassignedLog { topic_id: Uuid::from_u128(8), ..LOG };
        assert_eq!(disposition(&empty, &deleted, other), LogDisposition::Keep);
    }

    #[test]
    fn deletion_proofs_stored_in_a_partition_apply_like_global_ones() {
        let with = |broker, leader_epoch, unclean_epoch| {
            let removed = vec![RemovedReplica { broker, leader_epoch }];
            let states = ReplicaStates { removed, unclean_epoch, ..Default::default() }.into();
            let mut image = image(Some(2));
            image.apply(&Record::from(Partition { states, ..partition("orders", 0, &[2, 3]) }));
            image
        };
        assert_eq!(disposition(&with(1, 5, Some(3)), &[], LOG), LogDisposition::Reassigned);
        for image in [with(4, 5, None), with(1, 3, None), with(1, 5, Some(4))] {
            assert_eq!(
                disposition(&image, &[], LOG),
                LogDisposition::Keep,
                "{:?}",
                image.partitions
            );
        }
        let unclean = DeletionCause::UncleanElection { partition: 0, leader_epoch: 4 };
        assert_eq!(disposition(&with(1, 5, None), &[unclean], LOG), LogDisposition::Keep);
        let moved = DeletionCause::Reassigned { partition: 0, broker: 1, leader_epoch: 5 };
        assert_eq!(disposition(&with(4, 5, Some(4)), &[moved], LOG), LogDisposition::Keep);
        let unreconciled = with(1, RemovedReplica::KEEP_RECORDS, None);
        assert_eq!(disposition(&unreconciled, &[moved], LOG), LogDisposition::Keep);
    }

    #[test]
    fn a_reassignment_deletes_only_what_the_other_replicas_have() {
        let moved =
            |broker, leader_epoch| DeletionCause::Reassigned { partition: 0, broker, leader_epoch };
        let unclean = |leader_epoch| DeletionCause::UncleanElection { partition: 0, leader_epoch };
        let led = image(Some(2));
        assert_eq!(disposition(&led, &[unclean(3), moved(1, 5)], LOG), LogDisposition::Reassigned);
        for causes in [&[][..], &[moved(4, 5)], &[moved(1, 3)], &[unclean(4), moved(1, 5)]] {
            assert_eq!(disposition(&led, causes, LOG), LogDisposition::Keep, "{causes:?}");
        }
        assert_eq!(disposition(&image(None), &[moved(1, 5)], LOG), LogDisposition::Keep);
        let held = UnassignedLog { is_held: true, ..LOG };
        assert_eq!(disposition(&led, &[moved(1, 5)], held), LogDisposition::Keep);
    }
}
