//! The metadata of a KRaft cluster, as `janus adopt` passes it to the first controllers.

use serde::{Deserialize, Serialize};

use crate::{Cluster, ClusterImage, FeatureLevels, Partition, Record};

/// The name of the file in a controller's directory that holds the [`AdoptedMetadata`] to import,
/// encoded by [`crate::identity::frame`].
pub const FILE: &str = "adopted-metadata";

/// The last leader epoch and the end offset of a KRaft metadata log. Among any majority of the
/// voters, the log with the highest value has every committed record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogEnd {
    pub epoch: i32,
    pub offset: i64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AdoptedMetadata {
    pub end: LogEnd,
    /// The records to import. The cluster id is last, so its presence shows a complete import.
    pub records: Vec<Record>,
}

impl AdoptedMetadata {
    /// Prepares a KRaft cluster's metadata for import. The ISRs are dropped as unreliable: when
    /// Kafka shuts down, the last brokers often have no controller quorum and are killed. The first
    /// leaders are instead elected by comparing the replicas' logs ([`crate::log_report`]).
    pub fn new(cluster_id: String, end: LogEnd, kafka: &ClusterImage) -> Self {
        let adopt = |record| match record {
            Record::Partition(it) => Record::from(Partition {
                // Set a last known leader. Without one, the first election distrusts the replica
                // assignment, and waits for every broker to report its logs.
                last_known_leader: it.leader.or(it.replicas.first().copied()),
                ..it.without_leader_isr_and_elr().with_epochs_bumped_above(it.leader_epoch)
            }),
            // Set the finalized features epoch to the KRaft log's end offset. Kafka uses the offset
            // as this epoch, and clients ignore feature levels whose epoch is lower than one they
            // have seen.
            Record::FeatureLevels(it) => {
                Record::FeatureLevels(FeatureLevels { epoch: end.offset, ..it })
            }
            other => other,
        };
        let records = kafka.records().into_iter().map(adopt);
        Self {
            end,
            records: records.chain([Record::Cluster(Cluster { id: cluster_id })]).collect(),
        }
    }
}
