//! The metadata of a KRaft cluster, as `janus adopt` passes it to the first controllers.

use serde::{Deserialize, Serialize};

use crate::{Cluster, ClusterImage, FeatureLevels, Partition, Record};

/// The file in a controller's directory: one [`crate::identity::frame`] of [`AdoptedMetadata`].
pub const FILE: &str = "adopted-metadata";

/// The end of a KRaft log. Among a majority of the voters, the greatest has every committed record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogEnd {
    pub epoch: i32,
    pub offset: i64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AdoptedMetadata {
    pub end: LogEnd,
    /// The cluster id is last, so a store that has it has all of them.
    pub records: Vec<Record>,
}

impl AdoptedMetadata {
    /// Kafka's ISRs are dropped, because its last brokers often stop without a quorum and are then
    /// killed. The first leaders are elected by comparing logs ([`crate::log_report`]).
    pub fn new(cluster_id: String, end: LogEnd, kafka: &ClusterImage) -> Self {
        let adopt = |record| match record {
            Record::Partition(it) => Record::from(Partition {
                // Without one, the election would distrust the assignment.
                last_known_leader: it.leader.or(it.replicas.first().copied()),
                ..it.without_isr().after_epoch(it.leader_epoch)
            }),
            // Clients keep the levels with the highest epoch, which in Kafka is the log offset.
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
