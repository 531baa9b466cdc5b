//! Reads the planner's input from a cluster: assignments, moves in progress, racks, sizes and space.

use std::collections::BTreeMap;

use anyhow::Result;
use kafka::messages::describe_cluster::DescribeClusterBroker;
use kafka::messages::{DescribeClusterRequest, MetadataResponse};

use crate::placement::{Availability, Brokers, Placement, ReplicaLayout};
use crate::{Client, check_error_code};

/// The layout of the topics in `metadata`, without the replicas that are `leaving`, which Metadata
/// still lists. A new assignment that kept them would permanently raise the replication factor.
fn layout_of(
    metadata: &MetadataResponse,
    leaving: BTreeMap<(String, i32), Vec<i32>>,
) -> ReplicaLayout {
    let partitions = metadata.topics.iter().flat_map(|topic| {
        let name = topic.name.as_deref().unwrap_or_default();
        topic.partitions.iter().map(|partition| Placement {
            topic: name.to_owned(),
            partition: partition.partition_index,
            replicas: partition.replica_nodes.clone(),
        })
    });
    let mut partitions: Vec<Placement> = partitions.collect();
    partitions.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    for it in &mut partitions {
        if let Some(leaving) = leaving.get(&it.name()) {
            it.replicas.retain(|id| !leaving.contains(id));
        }
    }
    let mut brokers = Brokers::default();
    for it in &metadata.brokers {
        brokers.register(it.node_id, it.rack.as_deref(), Availability::Available);
    }
    let mut out_of_sync: BTreeMap<_, Vec<i32>> = BTreeMap::new();
    for topic in &metadata.topics {
        let name = topic.name.as_deref().unwrap_or_default();
        for it in &topic.partitions {
            for id in it.replica_nodes.iter().filter(|id| !it.isr_nodes.contains(id)) {
                out_of_sync.entry((name.to_owned(), it.partition_index)).or_default().push(*id);
            }
        }
    }
    ReplicaLayout { partitions, brokers, leaving, out_of_sync, ..ReplicaLayout::default() }
}

impl Client {
    /// The replica assignment of some topics, or of all.
    pub async fn fetch_replica_layout(
        &mut self,
        topics: Option<&[String]>,
    ) -> Result<ReplicaLayout> {
        let (layout, metadata) = self.fetch_layout_of_existing(topics).await?;
        for topic in &metadata.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            check_error_code(format!("cannot find topic '{name}'"), topic.error_code, None)?;
        }
        Ok(layout)
    }

    /// Like [`Self::fetch_replica_layout`], but omits the topics that Metadata does not describe.
    pub(crate) async fn fetch_layout_of_existing(
        &mut self,
        topics: Option<&[String]>,
    ) -> Result<(ReplicaLayout, MetadataResponse)> {
        // List reassignments before fetching metadata. In the opposite order, a reassignment that
        // completed in between would leave its removed replicas in the result.
        let moving = self.reassignments(None).await?.map(|(name, it)| {
            let adding = it.adding_replicas.into_iter().map(|id| (id, 0)).collect();
            ((name.clone(), it.removing_replicas), (name, adding))
        });
        let (leaving, adding) = moving.unzip();
        let metadata = self.complete_metadata(topics).await?;
        let mut layout = ReplicaLayout { adding, ..layout_of(&metadata, leaving) };
        for it in self.fenced_brokers().await {
            layout.brokers.register(it.broker_id, it.rack.as_deref(), Availability::Fenced);
        }
        Ok((layout, metadata))
    }

    /// Lists fenced brokers, which Metadata omits or does not distinguish from running ones. Kafka
    /// before 4.0 does not report them, so their racks stay unknown to the planner.
    pub(crate) async fn fenced_brokers(&mut self) -> Vec<DescribeClusterBroker> {
        let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
        let brokers = self.call(&request).await.map(|it| it.brokers).unwrap_or_default();
        brokers.into_iter().filter(|it| it.is_fenced).collect()
    }

    /// Adds the partition sizes, the free space and the cordoned brokers to `layout`, for planning
    /// reassignments. Returns the running brokers whose disks cannot be read.
    pub async fn add_disks(&mut self, layout: &mut ReplicaLayout) -> Vec<i32> {
        let running: Vec<i32> =
            self.broker_ids().filter(|id| !layout.brokers.is_down(*id)).collect();
        let (disks, cordoned) =
            futures::future::join(self.disks_of(&running), self.cordoned_among(&running)).await;
        // Exclude cordoned brokers as reassignment targets. A cordoned broker that did not respond
        // is missed here, but the controller still rejects reassignments to it.
        for id in cordoned {
            layout.brokers.exclude(id);
        }
        let unknown = running.into_iter().filter(|id| !disks.contains_key(id)).collect();
        for (id, usage) in disks {
            usage.capacity.inspect(|disk| layout.brokers.set_disk(id, *disk));
            for (name, bytes) in usage.replicas {
                if let Some(copied) = layout.adding.get_mut(&name).and_then(|it| it.get_mut(&id)) {
                    *copied = bytes;
                }
                let size = layout.sizes.entry(name).or_default();
                *size = bytes.max(*size);
            }
        }
        unknown
    }
}

#[cfg(test)]
mod tests {
    use kafka::messages::metadata::{MetadataResponsePartition, MetadataResponseTopic};

    use super::*;

    #[test]
    fn a_plan_counts_only_the_replicas_that_stay() {
        // A replica is being reassigned from broker 4 to broker 5.
        let partition =
            MetadataResponsePartition { replica_nodes: vec![1, 2, 5, 4], ..Default::default() };
        let topic = MetadataResponseTopic {
            name: Some("orders".into()),
            partitions: vec![partition],
            ..Default::default()
        };
        let metadata = MetadataResponse { topics: vec![topic], ..Default::default() };
        let layout = layout_of(&metadata, BTreeMap::from([(("orders".into(), 0), vec![4])]));
        assert_eq!(layout.partitions[0].replicas, [1, 2, 5]);
        assert_eq!(Vec::from_iter(layout.partitions_leaving(4)), [&layout.partitions[0]]);
        assert_eq!(layout.partitions_leaving(5).next(), None);
    }
}
