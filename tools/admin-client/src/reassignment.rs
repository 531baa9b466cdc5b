//! Partition reassignment, preferred leader election, and broker decommissioning.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use anyhow::{Result, bail};
use kafka::ErrorCode;
use kafka::messages::alter_partition_reassignments::{ReassignablePartition, ReassignableTopic};
use kafka::messages::elect_leaders::TopicPartitions;
use kafka::messages::list_partition_reassignments::{
    ListPartitionReassignmentsTopics, OngoingPartitionReassignment,
};
use kafka::messages::{
    AlterPartitionReassignmentsRequest, ElectLeadersRequest, ListPartitionReassignmentsRequest,
    UnregisterBrokerRequest,
};

use crate::mover::{MoveProgress, Origin};
use crate::outcomes::require_each;
use crate::placement::throttles::Ownership;
use crate::placement::{self, PLANNER_CLIENT_ID, Placement, RELEASE_CLIENT_ID};
use crate::propagation::PROPAGATION_MAX;
use crate::routing::RETRY_INTERVAL;
use crate::{ADMIN_TIMEOUT_MS, Client, PartitionName, check_error_code};

/// The maximum number of partitions in a request that copies nothing.
const NAMED_AT_ONCE: usize = 1_000;

/// The result of preferred leader elections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ElectionResults {
    /// The number of partitions whose leader changed.
    pub elected: usize,
    /// The errors of the failed elections, such as a preferred leader that is down.
    pub refused: Vec<String>,
}

impl Client {
    /// Cancels reassignments, and removes their throttles.
    pub async fn cancel_reassignments(&mut self, partitions: &[PartitionName]) -> Result<()> {
        let changes = partitions.iter().map(|name| (name.clone(), None));
        let rejected = match partitions.is_empty() {
            true => Vec::new(),
            false => self.submit_reassignments(changes, Origin::User).await?,
        };
        let is_cancelled = |name: &&PartitionName| rejected.iter().all(|it| it.0 != **name);
        let cancelled = Vec::from_iter(partitions.iter().filter(is_cancelled).cloned());
        let ownership = self.throttle_ownership();
        if self.unthrottle(&cancelled, ownership).await? {
            self.restore_rates_if_idle(ownership).await?;
        } else if ownership == Ownership::Recorded {
            // Without the permission to describe brokers, the controller removes the rates.
            self.restore_rates_if_idle(ownership).await.ok();
        }
        self.wait_for_propagation(&distinct(partitions.iter().map(|(topic, _)| topic))).await;
        fail_if_rejected(&rejected)
    }

    /// Submits the replicas that these partitions already have, which changes only whether their
    /// assignment is explicit.
    pub async fn name_replicas(&mut self, partitions: &[Placement], origin: Origin) -> Result<()> {
        for some in partitions.chunks(NAMED_AT_ONCE) {
            let changes = some.iter().map(|it| (it.name(), Some(it.replicas.clone())));
            fail_if_rejected(&self.submit_reassignments(changes, origin).await?)?;
        }
        Ok(())
    }

    /// Submits reassignments. A replica list of `None` cancels one. Returns those that the
    /// controller rejected, each with its reason.
    pub(crate) async fn submit_reassignments(
        &mut self,
        changes: impl Iterator<Item = (PartitionName, Option<Vec<i32>>)>,
        origin: Origin,
    ) -> Result<Vec<(PartitionName, String)>> {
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
        let usual = self.client_id;
        self.client_id = match origin {
            Origin::User => usual,
            Origin::Balance | Origin::Drain(_) => PLANNER_CLIENT_ID,
            Origin::Release => RELEASE_CLIENT_ID,
        };
        let response = self.call_controller_with_retries(&request, |it| it.error_code).await;
        self.client_id = usual;
        let response = response?;
        check_error_code(
            "cannot reassign partitions",
            response.error_code,
            response.error_message.as_deref(),
        )?;
        // A reassignment may have completed, or its topic been deleted, since it was listed.
        let harmless = [
            ErrorCode::None,
            ErrorCode::NoReassignmentInProgress,
            ErrorCode::UnknownTopicOrPartition,
        ];
        let mut rejected = Vec::new();
        for topic in &response.responses {
            for it in &topic.partitions {
                let (name, code) =
                    ((topic.name.to_string(), it.partition_index), it.error_code.into());
                if code == ErrorCode::ClusterAuthorizationFailed {
                    let what = format!("cannot move {}-{}", name.0, name.1);
                    check_error_code(what, it.error_code, it.error_message.as_deref())?;
                } else if !harmless.contains(&code) {
                    let message = it.error_message.as_deref().unwrap_or("no reason given");
                    rejected.push((
                        name,
                        format!("{} ({code})", message.replace(char::is_control, " ")),
                    ));
                }
            }
        }
        let requested = request
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|it| (&*topic.name, it.partition_index)));
        let answered = response
            .responses
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|it| (&*topic.name, it.partition_index)));
        require_each(requested, answered, |(topic, partition)| {
            format!("cannot confirm the reassignment of {topic}-{partition}")
        })?;
        Ok(rejected)
    }

    /// The number of these partitions that are being reassigned.
    pub(crate) async fn count_ongoing(
        &mut self,
        partitions: impl Iterator<Item = &PartitionName>,
    ) -> Result<usize> {
        let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
        for (topic, partition) in partitions {
            topics.entry(topic).or_default().push(*partition);
        }
        let topics = topics.into_iter().map(|(name, partition_indexes)| {
            ListPartitionReassignmentsTopics { name: name.into(), partition_indexes }
        });
        Ok(self.reassignments(Some(topics.collect())).await?.count())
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

    /// Moves all replicas off a broker. Returns the number of partitions moved. With continuous
    /// balancing, it cordons the broker first, which would otherwise get its share again.
    pub async fn drain_broker(
        &mut self,
        id: i32,
        throttle: Option<u64>,
        mut progress: impl FnMut(MoveProgress),
    ) -> Result<usize> {
        let (mut moved, mut moved_at) = (BTreeSet::new(), Instant::now());
        let mut wait = self.wait_policy.start();
        let mut must_cordon = self.is_balancing().await;
        loop {
            let (mut layout, _) = self.fetch_layout_of_existing(None).await?;
            let is_left = layout.partitions.iter().all(|it| !it.replicas.contains(&id))
                && layout.partitions_leaving(id).next().is_none();
            // Plan again, because topics created meanwhile may have replicas on the drained broker.
            // Skip the partitions that have just moved, because stale metadata may still list
            // them on that broker.
            let mut moves = Vec::new();
            if !is_left {
                let may_be_stale = moved_at.elapsed() < PROPAGATION_MAX;
                layout.partitions.retain(|it| !may_be_stale || !moved.contains(&it.name()));
                self.add_disks(&mut layout).await;
                moves = placement::drain(&layout, id)?;
            }
            if std::mem::take(&mut must_cordon) && layout.brokers.iter().any(|it| it.0 == id) {
                self.set_cordoned(id, true).await?;
                continue;
            }
            if is_left {
                return Ok(moved.len());
            }
            if moves.is_empty() {
                wait.report_stall_or_time_out(
                    "the reassignment has not propagated to all brokers yet",
                )?;
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }
            self.reassign_and_wait(&moves, Origin::Drain(id), throttle, &mut progress).await?;
            moved.extend(moves.into_iter().map(|it| (it.topic, it.partition)));
            moved_at = Instant::now();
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
        let requested = request.topic_partitions.iter().flatten();
        let requested =
            requested.flat_map(|topic| topic.partitions.iter().map(|it| (&*topic.topic, *it)));
        let answered = response.replica_election_results.iter().flat_map(|topic| {
            topic.partition_result.iter().map(|it| (&*topic.topic, it.partition_id))
        });
        require_each(requested, answered, |(topic, partition)| {
            format!("cannot confirm the election in {topic}-{partition}")
        })?;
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

fn fail_if_rejected(rejected: &[(PartitionName, String)]) -> Result<()> {
    match rejected.first() {
        Some(((topic, partition), reason)) => bail!("cannot move {topic}-{partition}: {reason}"),
        None => Ok(()),
    }
}

fn distinct<'a>(topics: impl Iterator<Item = &'a String>) -> Vec<String> {
    BTreeSet::from_iter(topics).into_iter().cloned().collect()
}
