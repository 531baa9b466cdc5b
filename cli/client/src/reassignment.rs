//! Moves of partitions between brokers, elections of preferred leaders, and brokers that leave for good.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Result;
use kafka::ErrorCode;
use kafka::messages::alter_partition_reassignments::{ReassignablePartition, ReassignableTopic};
use kafka::messages::elect_leaders::TopicPartitions;
use kafka::messages::list_partition_reassignments::{
    ListPartitionReassignmentsTopics, OngoingPartitionReassignment,
};
use kafka::messages::{
    AlterPartitionReassignmentsRequest, ElectLeadersRequest, ListPartitionReassignmentsRequest,
    MetadataResponse, UnregisterBrokerRequest,
};

use crate::copies::Copies;
use crate::placement::{self, Placement, Racks};
use crate::{ADMIN_TIMEOUT_MS, Client, PartitionName, check};

/// So many partitions move at once: followers that copy everything would slow down those that keep up.
const MOVES_AT_ONCE: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Where partitions are, and which brokers could hold them.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    /// Every partition of every topic, or of those that were asked for.
    pub partitions: Vec<Placement>,
    /// The brokers that run.
    pub racks: Racks,
    /// Partitions that move, with the brokers that they leave. These are not among their replicas here.
    pub leaving: BTreeMap<PartitionName, Vec<i32>>,
}

/// What came of elections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Elections {
    /// Partitions that got another leader.
    pub elected: usize,
    /// Why others did not, such as a first replica that is down.
    pub refused: Vec<String>,
}

impl Layout {
    fn of(metadata: &MetadataResponse) -> Self {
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
        let rack = |rack: &kafka::Str| rack.to_string();
        let racks = metadata.brokers.iter().map(|it| (it.node_id, it.rack.as_ref().map(rack)));
        Self { partitions, racks: racks.collect(), leaving: BTreeMap::new() }
    }

    /// Metadata counts the brokers that a partition leaves among its replicas. A plan that took them over would give it
    /// more replicas for good.
    fn take_away(&mut self, leaving: BTreeMap<PartitionName, Vec<i32>>) {
        for it in &mut self.partitions {
            if let Some(leaving) = leaving.get(&(it.topic.clone(), it.partition)) {
                it.replicas.retain(|id| !leaving.contains(id));
            }
        }
        self.leaving = leaving;
    }

    /// Partitions that are on their way away from a broker.
    fn leave(&self, id: i32) -> impl Iterator<Item = &Placement> {
        self.partitions.iter().filter(move |it| {
            let leaving = self.leaving.get(&(it.topic.clone(), it.partition));
            leaving.is_some_and(|leaving| leaving.contains(&id))
        })
    }
}

impl Client {
    /// Where the partitions of some topics are, or of all.
    pub async fn layout(&mut self, topics: Option<&[String]>) -> Result<Layout> {
        // First: what has arrived in between has left these brokers in the metadata, too.
        let moving = self.reassignments(None).await?;
        let leaving = moving.map(|(name, it)| (name, it.removing_replicas)).collect();
        let metadata = self.metadata(topics).await?;
        for topic in &metadata.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            check(format!("cannot find topic '{name}'"), topic.error_code, None)?;
        }
        let mut layout = Layout::of(&metadata);
        layout.take_away(leaving);
        Ok(layout)
    }

    /// Moves partitions and returns when all of them have arrived. `progress` hears how many are left.
    pub async fn move_partitions(
        &mut self,
        moves: &[Placement],
        mut progress: impl FnMut(usize),
    ) -> Result<()> {
        let mut left = moves.len();
        for some in moves.chunks(MOVES_AT_ONCE) {
            self.begin_to_move(some).await?;
            let mut copies = Copies::new(&self.patience);
            let mut moving = some.len();
            while moving > 0 {
                let ongoing = self.moving(some).await?;
                if ongoing.len() < moving {
                    left -= moving - ongoing.len();
                    moving = ongoing.len();
                    progress(left);
                }
                if moving > 0 {
                    copies.go_on(self, &ongoing).await?;
                    tokio::time::sleep(POLL_INTERVAL).await;
                }
            }
        }
        Ok(())
    }

    async fn begin_to_move(&mut self, moves: &[Placement]) -> Result<()> {
        let mut topics: BTreeMap<&str, Vec<ReassignablePartition>> = BTreeMap::new();
        for it in moves {
            let (partition_index, replicas) = (it.partition, Some(it.replicas.clone()));
            let partition = ReassignablePartition { partition_index, replicas };
            topics.entry(&it.topic).or_default().push(partition);
        }
        let topics = topics
            .into_iter()
            .map(|(name, partitions)| ReassignableTopic { name: name.into(), partitions });
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: ADMIN_TIMEOUT_MS,
            topics: topics.collect(),
            ..Default::default()
        };
        let response = self.administer(&request, |response| response.error_code).await?;
        check(
            "cannot reassign partitions",
            response.error_code,
            response.error_message.as_deref(),
        )?;
        for topic in &response.responses {
            for it in &topic.partitions {
                let what = format!("cannot move {}-{}", topic.name, it.partition_index);
                check(what, it.error_code, it.error_message.as_deref())?;
            }
        }
        Ok(())
    }

    /// Those of these partitions that still move, each with the brokers that it moves to.
    async fn moving(&mut self, moves: &[Placement]) -> Result<BTreeMap<PartitionName, Vec<i32>>> {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for it in moves {
            topics.entry(&it.topic).or_default().push(it.partition);
        }
        let topics = topics.into_iter().map(|(name, partition_indexes)| {
            ListPartitionReassignmentsTopics { name: name.into(), partition_indexes }
        });
        let moving = self.reassignments(Some(topics.collect())).await?;
        Ok(moving.map(|(name, it)| (name, it.adding_replicas)).collect())
    }

    /// What moves of these partitions, or of all.
    async fn reassignments(
        &mut self,
        topics: Option<Vec<ListPartitionReassignmentsTopics>>,
    ) -> Result<impl Iterator<Item = (PartitionName, OngoingPartitionReassignment)>> {
        let request = ListPartitionReassignmentsRequest { timeout_ms: ADMIN_TIMEOUT_MS, topics };
        let response = self.administer(&request, |response| response.error_code).await?;
        let what = "cannot list partition reassignments";
        check(what, response.error_code, response.error_message.as_deref())?;
        Ok(response.topics.into_iter().flat_map(|topic| {
            let name = topic.name.to_string();
            topic.partitions.into_iter().map(move |it| ((name.clone(), it.partition_index), it))
        }))
    }

    /// Moves everything away from a broker. How many partitions that were.
    pub async fn drain_broker(
        &mut self,
        id: i32,
        mut progress: impl FnMut(usize),
    ) -> Result<usize> {
        let mut moved = BTreeSet::new();
        let mut wait = self.patience.wait();
        loop {
            let mut layout = self.layout(None).await?;
            let is_left = layout.partitions.iter().all(|it| !it.replicas.contains(&id));
            if is_left && layout.leave(id).next().is_none() {
                return Ok(moved.len());
            }
            // Brokers hear late of what has moved. Topics that were created meanwhile may have replicas there.
            layout.partitions.retain(|it| !moved.contains(&(it.topic.clone(), it.partition)));
            let mut moves = placement::drain(&layout.partitions, &layout.racks, id)?;
            // An earlier command was cut off: to ask again for the same changes nothing, and tells when it is done.
            moves.extend(layout.leave(id).cloned());
            if moves.is_empty() {
                wait.goes_on("the reassignment has not propagated to all brokers yet")?;
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            progress(moves.len());
            self.move_partitions(&moves, &mut progress).await?;
            moved.extend(moves.into_iter().map(|it| (it.topic, it.partition)));
            wait.moved();
        }
    }

    /// Gives leadership back to the first replica of each partition where that is in sync.
    pub async fn elect_preferred_leaders(
        &mut self,
        topics: Option<&[String]>,
    ) -> Result<Elections> {
        let wanted =
            match topics {
                None => None,
                Some(names) => {
                    let mut partitions: BTreeMap<String, Vec<i32>> = BTreeMap::new();
                    for it in self.layout(Some(names)).await?.partitions {
                        partitions.entry(it.topic).or_default().push(it.partition);
                    }
                    let topics = partitions.into_iter();
                    Some(topics.map(|(topic, partitions)| TopicPartitions {
                        topic: topic.into(),
                        partitions,
                    }))
                }
            };
        let request = ElectLeadersRequest {
            election_type: 0,
            topic_partitions: wanted.map(Iterator::collect),
            timeout_ms: ADMIN_TIMEOUT_MS,
        };
        let response = self.administer(&request, |response| response.error_code).await?;
        check("cannot elect preferred leaders", response.error_code, None)?;
        let mut elections = Elections::default();
        for topic in &response.replica_election_results {
            for it in &topic.partition_result {
                match ErrorCode::from(it.error_code) {
                    ErrorCode::None => elections.elected += 1,
                    ErrorCode::ElectionNotNeeded => {}
                    _ => {
                        let what = format!(
                            "cannot elect the leader of {}-{}",
                            topic.topic, it.partition_id
                        );
                        let refused = check(what, it.error_code, it.error_message.as_deref());
                        elections.refused.extend(refused.err().map(|error| error.to_string()));
                    }
                }
            }
        }
        Ok(elections)
    }

    /// Forgets a broker that will not come back.
    pub async fn unregister_broker(&mut self, broker_id: i32) -> Result<()> {
        let request = UnregisterBrokerRequest { broker_id };
        let response = self.administer(&request, |response| response.error_code).await?;
        let what = format!("cannot unregister broker {broker_id}");
        check(what, response.error_code, response.error_message.as_deref())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_counts_only_the_replicas_that_stay() {
        let of = |replicas: &[i32]| Placement {
            topic: "orders".into(),
            partition: 0,
            replicas: replicas.to_vec(),
        };
        // It moves from broker 4 to broker 5.
        let mut layout = Layout { partitions: vec![of(&[1, 2, 5, 4])], ..Layout::default() };
        layout.take_away(BTreeMap::from([(("orders".into(), 0), vec![4])]));
        assert_eq!(layout.partitions, [of(&[1, 2, 5])]);
        assert_eq!(layout.leave(4).cloned().collect::<Vec<_>>(), [of(&[1, 2, 5])]);
        assert_eq!(layout.leave(5).next(), None);
    }
}
