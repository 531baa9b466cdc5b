//! Deletion proofs: metadata records that permit a broker to remove log data, because a topic was
//! deleted or a leader elected uncleanly.
//!
//! They are derived from the records that a controller command produces. The metadata keeps
//! the newest `DELETION_PROOFS_MAX` proofs.
//!
//! Proofs are not kept until the brokers acknowledge them. That would need more commits, and a
//! broker would acknowledge a proof while the directory with the topic's log is missing.

use std::collections::BTreeSet;

use crate::{ClusterImage, DeletionCause, DeletionProof, Record, Uuid};

/// The number of deletion proofs (records that permit a broker to remove a log) that the metadata
/// retains. A broker that misses more than this while it is down keeps the affected logs on disk,
/// but does not serve them.
pub const DELETION_PROOFS_MAX: usize = 10_000;

/// The ids of the topics whose deletion the image records in a [`DeletionProof`].
pub fn deleted_topics(image: &ClusterImage) -> BTreeSet<Uuid> {
    let deletions =
        image.deletion_proofs.values().filter(|it| it.cause == DeletionCause::TopicDeleted);
    deletions.map(|it| it.topic_id).collect()
}

/// Returns a [`DeletionProof`] for each topic deletion and unclean election in
/// `records`. One active controller must have produced `records`, starting from `before`. Do not
/// pass a diff of arbitrary images: a missing topic may have been lost, not deleted.
fn proofs_for_records(before: &ClusterImage, records: &[Record]) -> Vec<DeletionProof> {
    let mut found = Vec::new();
    let mut removed = BTreeSet::new();
    for record in records {
        match record {
            Record::TopicRemoved(name) if removed.insert(name) => {
                found
                    .extend(before.topics.get(name).map(|it| (it.id, DeletionCause::TopicDeleted)));
            }
            Record::Partition(new) if new.recovering && new.leader.is_some() => {
                if let Some(old) = before.partitions.get(&new.id)
                    && old.leader_epoch < new.leader_epoch
                    && (old.replicas.len() > 1 || new.replicas.len() > 1)
                    && !removed.contains(&new.id.topic)
                    && let Some(topic) = before.topics.get(&new.id.topic)
                {
                    let (partition, leader_epoch) = (new.id.partition, new.leader_epoch);
                    found.push((
                        topic.id,
                        DeletionCause::UncleanElection { partition, leader_epoch },
                    ));
                }
            }
            _ => {}
        }
    }
    let first = before.deletion_proofs.get_max().map_or(0, |(sequence, _)| sequence + 1);
    let numbered = (first..).zip(found);
    numbered
        .map(|(sequence, (topic_id, cause))| DeletionProof { sequence, topic_id, cause })
        .collect()
}

/// Appends to a command's `records` the [`DeletionProof`]s for its changes, and evicts the oldest
/// proofs beyond `DELETION_PROOFS_MAX`. Proofs come last, so that a partial commit never lets a
/// broker remove log data for an uncommitted change.
pub(crate) fn append_proofs_and_evict_oldest(before: &ClusterImage, records: &mut Vec<Record>) {
    let mut new = proofs_for_records(before, records);
    new.truncate(DELETION_PROOFS_MAX);
    let excess = (before.deletion_proofs.len() + new.len()).saturating_sub(DELETION_PROOFS_MAX);
    records.extend(
        before.deletion_proofs.keys().take(excess).copied().map(Record::DeletionProofRemoved),
    );
    records.extend(new.into_iter().map(Record::DeletionProof));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contract::partition;
    use crate::{Partition, Topic};

    const ID: Uuid = Uuid::from_u128(7);

    fn image() -> ClusterImage {
        ClusterImage::from_records(&[
            Record::from(partition("orders", 0, &[1, 2])),
            Record::Topic(Topic { name: "orders".into(), id: ID, partitions: 1 }),
        ])
    }

    #[test]
    fn deletions_and_unclean_elections_leave_deletion_proofs() {
        let causes = |records: &[Record]| -> Vec<DeletionCause> {
            proofs_for_records(&image(), records).iter().map(|it| it.cause).collect()
        };
        let next = |replicas: &[i32], recovering| {
            Record::from(Partition {
                leader_epoch: 1,
                recovering,
                ..partition("orders", 0, replicas)
            })
        };
        assert_eq!(causes(&[next(&[2, 1], false)]), []);
        let unclean = DeletionCause::UncleanElection { partition: 0, leader_epoch: 1 };
        assert_eq!(causes(&[next(&[2, 1], true)]), [unclean]);
        assert_eq!(causes(&[next(&[2, 3], false)]), []);
        let recreated = [Record::TopicRemoved("orders".into()), next(&[2, 3], false)];
        assert_eq!(causes(&recreated), [DeletionCause::TopicDeleted]);
    }

    #[test]
    fn the_oldest_deletion_proof_is_dropped_at_the_limit() {
        let mut image = image();
        for sequence in 0..DELETION_PROOFS_MAX as u64 {
            let (topic_id, cause) = (Uuid::from_u64_pair(1, sequence), DeletionCause::TopicDeleted);
            image.apply(&Record::DeletionProof(DeletionProof { sequence, topic_id, cause }));
        }
        let mut records = vec![Record::TopicRemoved("orders".into())];
        append_proofs_and_evict_oldest(&image, &mut records);
        records.iter().for_each(|record| image.apply(record));
        assert_eq!(image.deletion_proofs.len(), DELETION_PROOFS_MAX);
        assert!(!image.deletion_proofs.contains_key(&0));
        assert_eq!(image.deletion_proofs[&(DELETION_PROOFS_MAX as u64)].topic_id, ID);
    }
}
