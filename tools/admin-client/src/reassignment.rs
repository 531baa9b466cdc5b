//! Partition reassignment, preferred leader election, and broker decommissioning.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use kafka::ErrorCode;
use kafka::messages::alter_partition_reassignments::{ReassignablePartition, ReassignableTopic};
use kafka::messages::describe_cluster::DescribeClusterBroker;
use kafka::messages::elect_leaders::TopicPartitions;
use kafka::messages::list_partition_reassignments::{
    ListPartitionReassignmentsTopics, OngoingPartitionReassignment,
};
use kafka::messages::{
    AlterPartitionReassignmentsRequest, DescribeClusterRequest, ElectLeadersRequest,
    ListPartitionReassignmentsRequest, MetadataResponse, UnregisterBrokerRequest,
};

use crate::copies::CatchUpTracker;
use crate::placement::{self, Availability, Brokers, PartitionSizes, Placement};
use crate::propagation::PROPAGATION_MAX;
use crate::{ADMIN_TIMEOUT_MS, Client, PartitionName, check_error_code};

/// The maximum number of concurrent partition reassignments. New replicas that copy whole logs slow
/// down the in-sync followers.
const MOVES_AT_ONCE: usize = 100;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The current replica assignment, and the brokers that can take replicas.
#[derive(Clone, Debug, Default)]
pub struct ReplicaLayout {
    /// The replica assignment of each partition of the requested topics, or of all topics.
    pub partitions: Vec<Placement>,
    /// The registered brokers. [`Client::add_sizes_and_cordons`] excludes the cordoned ones.
    pub brokers: Brokers,
    /// The removing replicas of ongoing reassignments. They are excluded from `partitions`.
    pub leaving: BTreeMap<PartitionName, Vec<i32>>,
    /// The adding replicas of ongoing reassignments.
    pub adding: BTreeMap<PartitionName, Vec<i32>>,
    /// The partition sizes, filled in by [`Client::add_sizes_and_cordons`].
    pub sizes: PartitionSizes,
}

/// The progress of a reassignment.
#[derive(Clone, Copy, Debug)]
pub struct MoveProgress {
    pub partitions_left: usize,
    /// The bytes copied so far by the adding replicas of ongoing reassignments.
    pub bytes_in_flight: u64,
}

/// The result of preferred leader elections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ElectionResults {
    /// The number of partitions whose leader changed.
    pub elected: usize,
    /// The errors of the failed elections, such as a preferred leader that is down.
    pub refused: Vec<String>,
}

impl ReplicaLayout {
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
        let mut brokers = Brokers::default();
        for it in &metadata.brokers {
            brokers.register(it.node_id, it.rack.as_deref(), Availability::Available);
        }
        Self { partitions, brokers, ..Self::default() }
    }

    /// Removes the replicas that ongoing reassignments are removing, which Metadata still lists. A
    /// new assignment that kept them would permanently raise the replication factor.
    fn exclude_removing(&mut self, leaving: BTreeMap<PartitionName, Vec<i32>>) {
        for it in &mut self.partitions {
            if let Some(leaving) = leaving.get(&(it.topic.clone(), it.partition)) {
                it.replicas.retain(|id| !leaving.contains(id));
            }
        }
        self.leaving = leaving;
    }

    /// The current replicas of the partition that `planned` reassigns.
    fn current_replicas(&self, planned: &Placement) -> &[i32] {
        let key = (&planned.topic, planned.partition);
        let found = self.partitions.binary_search_by(|it| (&it.topic, it.partition).cmp(&key));
        found.map_or(&[][..], |at| &self.partitions[at].replicas)
    }

    /// The brokers that get a new replica in the `planned` reassignment.
    pub fn brokers_added_by(&self, planned: &Placement) -> Vec<i32> {
        let current = self.current_replicas(planned);
        planned.replicas.iter().copied().filter(|id| !current.contains(id)).collect()
    }

    /// The number of bytes that new replicas must copy for the `planned` reassignment.
    pub fn bytes_to_copy(&self, planned: &Placement) -> u64 {
        self.sizes
            .get(&planned.name())
            .map_or(0, |size| size * self.brokers_added_by(planned).len() as u64)
    }

    pub fn reduces_rack_count(&self, planned: &Placement) -> bool {
        self.brokers.rack_count(&planned.replicas)
            < self.brokers.rack_count(self.current_replicas(planned))
    }

    /// The brokers that are down and have replicas.
    pub fn brokers_down(&self) -> BTreeSet<i32> {
        let replicas = self.partitions.iter().flat_map(|it| it.replicas.iter().copied());
        replicas.filter(|id| self.brokers.is_down(*id)).collect()
    }

    /// Plans the reassignments that move all replicas off broker `id`.
    pub fn plan_drain(&self, id: i32) -> Result<Vec<Placement>> {
        let mut moves = placement::drain(&self.partitions, &self.brokers, &self.sizes, id)?;
        // Also include reassignments off this broker that are already in progress, for example from
        // an interrupted command. Resubmitting them is idempotent, and makes this command wait for
        // them.
        moves.extend(self.partitions_leaving(id).cloned());
        Ok(moves)
    }

    /// The partitions that are being reassigned away from a broker.
    fn partitions_leaving(&self, id: i32) -> impl Iterator<Item = &Placement> {
        self.partitions.iter().filter(move |it| {
            let leaving = self.leaving.get(&(it.topic.clone(), it.partition));
            leaving.is_some_and(|leaving| leaving.contains(&id))
        })
    }
}

impl Client {
    /// The replica assignment of some topics, or of all.
    pub async fn fetch_replica_layout(
        &mut self,
        topics: Option<&[String]>,
    ) -> Result<ReplicaLayout> {
        // List reassignments before fetching metadata. In the opposite order, a reassignment that
        // completed in between would leave its removed replicas in the result.
        let moving = self.reassignments(None).await?;
        let (leaving, adding) = moving
            .map(|(name, it)| ((name.clone(), it.removing_replicas), (name, it.adding_replicas)))
            .unzip();
        let metadata = self.metadata(topics).await?;
        for topic in &metadata.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            check_error_code(format!("cannot find topic '{name}'"), topic.error_code, None)?;
        }
        let mut layout = ReplicaLayout { adding, ..ReplicaLayout::of(&metadata) };
        layout.exclude_removing(leaving);
        for it in self.fenced_brokers().await {
            layout.brokers.register(it.broker_id, it.rack.as_deref(), Availability::Fenced);
        }
        Ok(layout)
    }

    /// Lists fenced brokers, which Metadata omits or does not distinguish from running ones. Kafka
    /// before 4.0 does not report them, so their racks stay unknown to the planner.
    pub(crate) async fn fenced_brokers(&mut self) -> Vec<DescribeClusterBroker> {
        let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
        let brokers = self.call(&request).await.map(|it| it.brokers).unwrap_or_default();
        brokers.into_iter().filter(|it| it.is_fenced).collect()
    }

    /// Adds the partition sizes and cordoned brokers to `layout`, for planning reassignments.
    /// Returns the running brokers that did not report their sizes.
    pub async fn add_sizes_and_cordons(&mut self, layout: &mut ReplicaLayout) -> Vec<i32> {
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
        for (name, bytes) in disks.into_values().flat_map(|it| it.replicas) {
            let size = layout.sizes.entry(name).or_default();
            *size = bytes.max(*size);
        }
        unknown
    }

    /// Reassigns partitions and waits for completion. `throttle` is in bytes per second per broker.
    /// After an error, ongoing reassignments continue and stay throttled.
    pub async fn reassign_and_wait(
        &mut self,
        moves: &[Placement],
        throttle: Option<u64>,
        mut progress: impl FnMut(MoveProgress),
    ) -> Result<()> {
        let (mut left, mut was_throttled) = (moves.len(), false);
        for some in moves.chunks(MOVES_AT_ONCE) {
            if let Some(rate) = throttle {
                self.throttle(some, rate).await?;
            }
            let mut names: Vec<PartitionName> = some.iter().map(Placement::name).collect();
            self.submit_reassignments(some.iter().map(|it| (it.name(), Some(it.replicas.clone()))))
                .await?;
            left -= some.len();
            let mut copies = CatchUpTracker::new(&self.wait_policy);
            loop {
                let ongoing = self.ongoing_adding_replicas(some).await?;
                let partitions_left = left + ongoing.len();
                progress(MoveProgress {
                    partitions_left,
                    bytes_in_flight: copies.lagging_replica_bytes(),
                });
                if ongoing.is_empty() {
                    break;
                }
                if throttle.is_some() {
                    // Remove the throttles of completed reassignments right away, because a later
                    // `--cancel` removes only those of ongoing reassignments.
                    let arrived = names.extract_if(.., |it| !ongoing.contains_key(it));
                    self.unthrottle(&Vec::from_iter(arrived)).await?;
                }
                if let Err(error) = copies.check_progress(self, &ongoing).await {
                    bail!(
                        "{error:#}; the reassignment is still pending: run the command again to \
                         wait for it, or run `janus topics move --cancel`"
                    );
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            self.verify_target_replicas(some).await?;
            // Remove replication throttles even if this command set none, because an interrupted
            // command may have left some. In that case ignore errors, because a user who cannot
            // describe configs cannot have set a throttle.
            was_throttled |= match self.unthrottle(&names).await {
                Err(_) if throttle.is_none() => false,
                listed => listed? || throttle.is_some(),
            };
        }
        if was_throttled {
            self.remove_throttle_rates_if_idle().await?;
        }
        self.wait_for_propagation(&distinct(moves.iter().map(|it| &it.topic))).await;
        Ok(())
    }

    /// Verifies that the partitions have their target replicas, because a reassignment also ends
    /// when another client cancels or replaces it.
    async fn verify_target_replicas(&mut self, moves: &[Placement]) -> Result<()> {
        let topics = distinct(moves.iter().map(|it| &it.topic));
        let deadline = Instant::now() + PROPAGATION_MAX;
        loop {
            let current = ReplicaLayout::of(&self.metadata(Some(&topics)).await?).partitions;
            let elsewhere = moves.iter().find(|wanted| {
                let same = |it: &&Placement| {
                    (&it.topic, it.partition) == (&wanted.topic, wanted.partition)
                };
                current.iter().find(same).is_some_and(|it| it.replicas != wanted.replicas)
            });
            match elsewhere {
                None => return Ok(()),
                Some(Placement { topic, partition, .. }) if Instant::now() > deadline => {
                    bail!("the reassignment of {topic}-{partition} was cancelled or replaced")
                }
                Some(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    /// Cancels reassignments, and removes their throttles.
    pub async fn cancel_reassignments(&mut self, partitions: &[PartitionName]) -> Result<()> {
        if !partitions.is_empty() {
            self.submit_reassignments(partitions.iter().map(|name| (name.clone(), None))).await?;
        }
        if self.unthrottle(partitions).await? {
            self.remove_throttle_rates_if_idle().await?;
        }
        self.wait_for_propagation(&distinct(partitions.iter().map(|(topic, _)| topic))).await;
        Ok(())
    }

    /// Submits reassignments. A replica list of `None` cancels one.
    async fn submit_reassignments(
        &mut self,
        changes: impl Iterator<Item = (PartitionName, Option<Vec<i32>>)>,
    ) -> Result<()> {
        let mut topics: BTreeMap<String, Vec<ReassignablePartition>> = BTreeMap::new();
        for ((topic, partition_index), replicas) in changes {
            topics
                .entry(topic)
                .or_default()
                .push(ReassignablePartition { partition_index, replicas });
        }
        let topics = topics
            .into_iter()
            .map(|(name, partitions)| ReassignableTopic { name: name.into(), partitions });
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: ADMIN_TIMEOUT_MS,
            topics: topics.collect(),
            ..Default::default()
        };
        let response =
            self.call_controller_with_retries(&request, |response| response.error_code).await?;
        check_error_code(
            "cannot reassign partitions",
            response.error_code,
            response.error_message.as_deref(),
        )?;
        for topic in &response.responses {
            // Ignore a reassignment that has completed since it was listed.
            let completed = ErrorCode::NoReassignmentInProgress.code();
            for it in topic.partitions.iter().filter(|it| it.error_code != completed) {
                let what = format!("cannot move {}-{}", topic.name, it.partition_index);
                check_error_code(what, it.error_code, it.error_message.as_deref())?;
            }
        }
        Ok(())
    }

    /// Those of `moves` that are still in progress, each with its adding replicas.
    async fn ongoing_adding_replicas(
        &mut self,
        moves: &[Placement],
    ) -> Result<BTreeMap<PartitionName, Vec<i32>>> {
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

    /// The ongoing reassignments of these partitions, or of all.
    pub(crate) async fn reassignments(
        &mut self,
        topics: Option<Vec<ListPartitionReassignmentsTopics>>,
    ) -> Result<impl Iterator<Item = (PartitionName, OngoingPartitionReassignment)> + use<>> {
        let request = ListPartitionReassignmentsRequest { timeout_ms: ADMIN_TIMEOUT_MS, topics };
        let response =
            self.call_controller_with_retries(&request, |response| response.error_code).await?;
        let what = "cannot list partition reassignments";
        check_error_code(what, response.error_code, response.error_message.as_deref())?;
        Ok(response.topics.into_iter().flat_map(|topic| {
            let name = topic.name.to_string();
            topic.partitions.into_iter().map(move |it| ((name.clone(), it.partition_index), it))
        }))
    }

    /// Moves all replicas off a broker. Returns the number of partitions moved.
    pub async fn drain_broker(
        &mut self,
        id: i32,
        throttle: Option<u64>,
        mut progress: impl FnMut(MoveProgress),
    ) -> Result<usize> {
        let mut moved = BTreeSet::new();
        let mut wait = self.wait_policy.start();
        loop {
            let mut layout = self.fetch_replica_layout(None).await?;
            let is_left = layout.partitions.iter().all(|it| !it.replicas.contains(&id));
            if is_left && layout.partitions_leaving(id).next().is_none() {
                return Ok(moved.len());
            }
            // Plan again, because topics created meanwhile may have replicas on the drained broker.
            // Skip the partitions that were already moved, because stale metadata may still list
            // them on that broker.
            layout.partitions.retain(|it| !moved.contains(&(it.topic.clone(), it.partition)));
            self.add_sizes_and_cordons(&mut layout).await;
            let moves = layout.plan_drain(id)?;
            if moves.is_empty() {
                wait.report_stall_or_time_out(
                    "the reassignment has not propagated to all brokers yet",
                )?;
                tokio::time::sleep(POLL_INTERVAL).await;
                continue;
            }
            self.reassign_and_wait(&moves, throttle, &mut progress).await?;
            moved.extend(moves.into_iter().map(|it| (it.topic, it.partition)));
            wait.record_progress();
        }
    }

    /// Elects the preferred leader of each partition where it is in sync.
    pub async fn elect_preferred_leaders(
        &mut self,
        topics: Option<&[String]>,
    ) -> Result<ElectionResults> {
        let wanted =
            match topics {
                None => None,
                Some(names) => {
                    let mut partitions: BTreeMap<String, Vec<i32>> = BTreeMap::new();
                    for it in self.fetch_replica_layout(Some(names)).await?.partitions {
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
        let response =
            self.call_controller_with_retries(&request, |response| response.error_code).await?;
        check_error_code("cannot elect preferred leaders", response.error_code, None)?;
        let mut elections = ElectionResults::default();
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
                        let refused =
                            check_error_code(what, it.error_code, it.error_message.as_deref());
                        elections.refused.extend(refused.err().map(|error| error.to_string()));
                    }
                }
            }
        }
        Ok(elections)
    }

    /// Unregisters a decommissioned broker.
    pub async fn unregister_broker(&mut self, broker_id: i32) -> Result<()> {
        let request = UnregisterBrokerRequest { broker_id };
        let response =
            self.call_controller_with_retries(&request, |response| response.error_code).await?;
        let what = format!("cannot unregister broker {broker_id}");
        check_error_code(what, response.error_code, response.error_message.as_deref())
    }
}

fn distinct<'a>(topics: impl Iterator<Item = &'a String>) -> Vec<String> {
    BTreeSet::from_iter(topics).into_iter().cloned().collect()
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
        // A replica is being reassigned from broker 4 to broker 5.
        let mut layout =
            ReplicaLayout { partitions: vec![of(&[1, 2, 5, 4])], ..ReplicaLayout::default() };
        layout.exclude_removing(BTreeMap::from([(("orders".into(), 0), vec![4])]));
        assert_eq!(layout.partitions, [of(&[1, 2, 5])]);
        assert_eq!(layout.partitions_leaving(4).cloned().collect::<Vec<_>>(), [of(&[1, 2, 5])]);
        assert_eq!(layout.partitions_leaving(5).next(), None);
    }
}
