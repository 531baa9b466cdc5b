//! Decides whether a topic's logs may be deleted. Absence from the cluster metadata is never enough,
//! because the metadata store may be empty or outdated, or may belong to another cluster.

use std::collections::{BTreeMap, BTreeSet};

use metadata::deletion_proof::DELETION_PROOFS_MAX;
use metadata::{ClusterImage, DeletionCause, DeletionProof, Uuid};
use mutants::Mutant;

/// An index of the controller's records of topic deletions and unclean elections.
#[derive(Debug, Default)]
pub struct DeletionProofIndex {
    deleted: BTreeSet<Uuid>,
    /// The leader epoch of each partition's last unclean election, by topic id and partition.
    unclean: BTreeMap<(Uuid, i32), i32>,
}

impl DeletionProofIndex {
    pub fn of(image: &ClusterImage) -> Self {
        let mut proofs = Self::default();
        image.deletion_proofs.values().for_each(|deletion_proof| proofs.add(deletion_proof));
        proofs
    }

    /// Whether this index should be rebuilt, because it has grown to over ten times the number of
    /// [`DeletionProof`]s that the cluster metadata retains.
    pub fn needs_rebuild(&self) -> bool {
        self.deleted.len() + self.unclean.len() > 10 * DELETION_PROOFS_MAX
    }

    pub fn add(&mut self, deletion_proof: &DeletionProof) {
        match deletion_proof.cause {
            DeletionCause::TopicDeleted => drop(self.deleted.insert(deletion_proof.topic_id)),
            DeletionCause::UncleanElection { partition, leader_epoch } => {
                let known = self.unclean.entry((deletion_proof.topic_id, partition)).or_default();
                *known = leader_epoch.max(*known);
            }
            DeletionCause::Reassigned { .. } => {}
        }
    }

    pub fn last_unclean_election_epoch(&self, topic_id: Uuid, partition: i32) -> Option<i32> {
        self.unclean.get(&(topic_id, partition)).copied()
    }

    pub fn is_topic_proven_deleted(&self, image: &ClusterImage, topic_id: Uuid) -> bool {
        (self.deleted.contains(&topic_id) || mutants::active(Mutant::DeleteOnAbsence))
            && image.topic_by_id(&topic_id).is_none()
    }
}

#[cfg(test)]
mod tests {
    use metadata::{Record, Topic};

    use super::*;

    #[test]
    fn a_log_is_deleted_only_if_its_topic_id_is_absent_and_has_a_tombstone() {
        let (id, empty) = (Uuid::from_u128(7), ClusterImage::default());
        let topic = Record::Topic(Topic { name: "orders".into(), id, partitions: 1 });
        let mut proofs = DeletionProofIndex::default();
        assert!(!proofs.is_topic_proven_deleted(&empty, id));
        proofs.add(&DeletionProof {
            sequence: 0,
            topic_id: id,
            cause: DeletionCause::TopicDeleted,
        });
        assert!(proofs.is_topic_proven_deleted(&empty, id));
        assert!(!proofs.is_topic_proven_deleted(&ClusterImage::from_records(&[topic]), id));
        assert!(!proofs.is_topic_proven_deleted(&empty, Uuid::from_u128(8)));
    }
}
