//! Computes how long the throttle on automatic reassignments may delay the cluster's recovery. Only
//! bytes that were actually replicated count, so a stalled replica gets no extra time.

use std::collections::BTreeMap;

use metadata::TopicPartition;

use super::replicas::replica_bytes;
use crate::cluster::{Cluster, id_of};
use crate::history::History;
use crate::kernel::{SECOND, Time};

/// The size in bytes of each replica that reassignments have been adding since the last fault, by
/// destination broker.
#[derive(Default)]
pub struct ThrottledReassignments(BTreeMap<i32, BTreeMap<TopicPartition, u64>>);

impl ThrottledReassignments {
    /// The extra recovery time to allow for throttled replication. Zero unless every out-of-sync
    /// replica is being added by a reassignment.
    pub fn extra_recovery_time(&mut self, history: &History, cluster: &Cluster) -> Time {
        let rate = history.setting("janus.healing.throttled.rate");
        let Some(rate) = rate.and_then(|it| it.parse::<u64>().ok()) else { return 0 };
        let (image, mut is_copying, mut lacks_others) = (cluster.metadata.image(), false, false);
        for partition in image.partitions.values() {
            for node in
                cluster.layout.broker_nodes().filter(|it| !partition.isr.contains(&id_of(*it)))
            {
                if !partition.adding_replicas.contains(&id_of(node)) {
                    lacks_others |= partition.replicas.contains(&id_of(node));
                    continue;
                }
                let bytes = replica_bytes(cluster, node, partition);
                self.0.entry(id_of(node)).or_default().insert(partition.id.clone(), bytes);
                is_copying = true;
            }
        }
        let most_bytes = self.0.values().map(|it| it.values().sum::<u64>()).max();
        most_bytes.filter(|_| is_copying && !lacks_others).map_or(0, |it| it * SECOND / rate)
    }
}
