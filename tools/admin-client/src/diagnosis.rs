//! Explains in one sentence why a command that waits for the cluster makes no progress.

use std::time::Duration;

use kafka::ErrorCode;
use kafka::messages::describe_quorum::{PartitionData, TopicData};
use kafka::messages::metadata::{MetadataResponsePartition, MetadataResponseTopic};
use kafka::messages::{DescribeQuorumRequest, MetadataResponse};
use util::words::plain_count_with_noun;

use crate::internal_topics::OFFSETS_TOPIC;
use crate::{Client, LONG_WAIT, Resource};

/// The metadata topic, which a DescribeQuorum request must name.
const METADATA_TOPIC: &str = "__cluster_metadata";
/// The timeout of one diagnostic request. A broker that is waiting for a controller does not
/// respond within this time.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// The activity of the producer or consumer that is being monitored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientActivity {
    /// Producing to a topic.
    Write { topic: String },
    /// Consuming from a topic.
    Read { topic: String },
}

impl Client {
    /// Monitors a producer or consumer in this process. If it stalls, reports the cause, and
    /// returns that cause once the timeout expires. `progress` returns a value that changes with
    /// any progress, or `None` if no work is pending.
    pub async fn watch_for_stall(
        &mut self,
        work: &ClientActivity,
        progress: impl Fn() -> Option<u64>,
    ) -> anyhow::Error {
        let mut wait = self.wait_policy.start();
        let mut last = None;
        loop {
            tokio::time::sleep(WATCH_INTERVAL).await;
            let now = progress();
            if now.is_none() || now != last {
                last = now;
                wait = self.wait_policy.start();
            }
            if wait.time_since_progress() < LONG_WAIT {
                continue;
            }
            match self.diagnose_topic(work).await {
                Some(reason) => {
                    if let Err(error) = wait.report_stall_or_time_out(&reason) {
                        return error;
                    }
                }
                // No problem was found, so restart the timeout: a consumer of an idle topic may
                // wait indefinitely.
                None => wait = self.wait_policy.start(),
            }
        }
    }

    async fn diagnose_topic(&mut self, work: &ClientActivity) -> Option<String> {
        let (ClientActivity::Write { topic } | ClientActivity::Read { topic }) = work;
        let Some(metadata) = self.try_metadata(topic).await else {
            return Some("no broker is reachable".into());
        };
        let found = metadata.topics.first()?;
        let code = ErrorCode::from(found.error_code);
        if let Some(partition) = found.partitions.iter().find(|it| it.leader_id < 0) {
            return Some(describe_leaderless(topic, partition));
        }
        if matches!(work, ClientActivity::Read { .. }) {
            return (code != ErrorCode::None).then(|| format!("topic '{topic}': {code}"));
        }
        if let Some(problem) = self.diagnose_min_isr(found).await {
            return Some(problem);
        }
        let problem = self.diagnose_controllers().await;
        problem.or_else(|| {
            Some(match code {
                ErrorCode::None => format!("the leaders of '{topic}' are not acknowledging writes"),
                code => format!("topic '{topic}': {code}"),
            })
        })
    }

    /// Why a group has no coordinator, or why its coordinator cannot write to the offsets topic.
    pub async fn diagnose_group(&mut self, group: &str) -> Option<String> {
        let Some(metadata) = self.try_metadata(OFFSETS_TOPIC).await else {
            return Some("no broker is reachable".into());
        };
        let brokers = metadata.brokers.len();
        let topic = metadata.topics.into_iter().next()?;
        if topic.error_code != 0 {
            let key = "offsets.topic.replication.factor";
            let resource = Resource::broker(self.broker_ids().next()?);
            let wanted = self.numeric_config(&resource, key).await?;
            return match brokers < wanted {
                true => Some(format!(
                    "group '{group}' has no coordinator: {key} is {wanted}, but the cluster has \
                     only {}",
                    plain_count_with_noun(brokers, "live broker")
                )),
                false => self.diagnose_controllers().await,
            };
        }
        let count = i32::try_from(topic.partitions.len()).ok().filter(|it| *it > 0)?;
        let partition = offsets_partition_of(group, count);
        let partitions = topic.partitions.into_iter().filter(|it| it.partition_index == partition);
        let topic = MetadataResponseTopic { partitions: partitions.collect(), ..topic };
        let problem = match topic.partitions.first().filter(|it| it.leader_id < 0) {
            Some(partition) => describe_leaderless(OFFSETS_TOPIC, partition),
            None => self.diagnose_min_isr(&topic).await?,
        };
        Some(format!("the coordinator of group '{group}' is unavailable: {problem}"))
    }

    async fn diagnose_min_isr(&mut self, topic: &MetadataResponseTopic) -> Option<String> {
        let name = topic.name.as_deref().unwrap_or_default();
        let fewest = topic.partitions.iter().min_by_key(|it| it.isr_nodes.len())?;
        let needed = self.numeric_config(&Resource::topic(name), "min.insync.replicas").await?;
        let in_sync = fewest.isr_nodes.len();
        (in_sync < needed).then(|| {
            let replicas = if in_sync == 1 { "replica" } else { "replicas" };
            format!(
                "partition {} of '{name}' has {in_sync} in-sync {replicas}, but \
                 min.insync.replicas is {needed}",
                fewest.partition_index
            )
        })
    }

    async fn diagnose_controllers(&mut self) -> Option<String> {
        let partition = PartitionData { partition_index: 0 };
        let topic = TopicData { topic_name: METADATA_TOPIC.into(), partitions: vec![partition] };
        let request = DescribeQuorumRequest { topics: vec![topic] };
        let asked = tokio::time::timeout(RESPONSE_TIMEOUT, self.call_controller(&request)).await;
        let active = match asked {
            Ok(Ok(response)) if response.error_code == 0 => {
                let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
                partitions.map(|it| it.leader_id).next().is_none_or(|id| id >= 0)
            }
            // An authorization failure does not mean that no controller is active.
            Ok(Ok(response)) => response.error_code == ErrorCode::ClusterAuthorizationFailed.code(),
            Err(_) => false,
            // The broker may not support DescribeQuorum, so assume that a controller is active.
            Ok(Err(_)) => true,
        };
        (!active).then(|| "no controller is active; run `janus status` for details".into())
    }

    async fn try_metadata(&mut self, topic: &str) -> Option<MetadataResponse> {
        let topics = [topic.to_owned()];
        let asked = tokio::time::timeout(RESPONSE_TIMEOUT, self.metadata(Some(&topics))).await;
        asked.ok()?.ok()
    }

    async fn numeric_config(&mut self, resource: &Resource, key: &str) -> Option<usize> {
        let asked = tokio::time::timeout(RESPONSE_TIMEOUT, self.describe_configs(resource)).await;
        let configs = asked.ok()?.ok()?;
        configs.iter().find(|it| &*it.name == key)?.value.as_deref()?.parse().ok()
    }
}

fn describe_leaderless(topic: &str, partition: &MetadataResponsePartition) -> String {
    let replicas: Vec<String> = partition.replica_nodes.iter().map(i32::to_string).collect();
    let brokers = if replicas.len() == 1 { "broker" } else { "brokers" };
    format!(
        "partition {} of '{topic}' has no leader; its replicas are on {brokers} {}",
        partition.partition_index,
        replicas.join(", ")
    )
}

/// The group's `__consumer_offsets` partition, from Java's `hashCode` of the group ID, as in Kafka.
fn offsets_partition_of(group: &str, partitions: i32) -> i32 {
    let hash = group
        .encode_utf16()
        .fold(0_i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)));
    // Map `i32::MIN` to 0, as Kafka's `Utils.abs` does, because its absolute value overflows.
    (if hash == i32::MIN { 0 } else { hash.abs() }) % partitions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_maps_to_the_same_offsets_partition_as_in_kafka() {
        // "billing".hashCode() is -109829509, "a".hashCode() is 97 in Java.
        assert_eq!(offsets_partition_of("billing", 50), 9);
        assert_eq!(offsets_partition_of("a", 50), 47);
        // Java's `hashCode` of this string is `i32::MIN`, which has no absolute value.
        assert_eq!(offsets_partition_of("polygenelubricants", 50), 0);
    }
}
