//! The topics of an experiment: one test topic per repeat, and idle topics that only raise the
//! cluster's partition count.

use std::time::Duration;

use admin_client::{Client, NewTopic};
use anyhow::{Context, Result};
use kafka::ErrorCode;
use kafka::messages::DeleteTopicsRequest;
use kafka::messages::delete_topics::DeleteTopicState;
use tokio::time::{sleep, timeout};

use crate::experiment::Experiment;
use crate::system::SystemUnderTest;

/// The maximum length of the experiment's name within a topic name, which is limited to 249
/// characters.
const NAME_LENGTH_MAX: usize = 100;
/// The partition count of each idle topic, which exists only to make the cluster larger.
const IDLE_TOPIC_PARTITIONS: u32 = 1000;
/// How long to wait for the test topic to be deleted at the end of a repeat.
const DELETE_TIMEOUT: Duration = Duration::from_secs(10);
/// How many times to look up a topic before giving up. A broker that has just started may not have
/// the topic's metadata yet.
const LOOKUPS: u32 = 20;
const LOOKUP_INTERVAL: Duration = Duration::from_millis(250);

/// Names the topics of one run.
#[derive(Debug)]
pub(super) struct RunTopics {
    name: String,
    /// A random run ID, because another run of the same experiment may use the same cluster.
    run: u32,
    idle_partitions: u32,
    replication_factor: Option<u32>,
}

impl RunTopics {
    pub(super) fn new(experiment: &Experiment) -> Self {
        let legal = |it: char| if it.is_ascii_alphanumeric() || it == '_' { it } else { '-' };
        let name: String = experiment.name.chars().map(legal).take(NAME_LENGTH_MAX).collect();
        Self {
            name: Some(name.trim_matches('-')).filter(|it| !it.is_empty()).unwrap_or("run").into(),
            run: rand::random(),
            idle_partitions: experiment.cluster.idle_partitions,
            replication_factor: experiment.load.replication_factor,
        }
    }

    pub(super) fn test_topic_name(&self, repeat: u32) -> String {
        format!("lab-{}-{repeat}-{:08x}", self.name, self.run)
    }

    /// The names of the idle topics, which carry no traffic and sort before every test topic. Janus
    /// fails partitions over in name order, so the test topic's outage includes the failover of all
    /// idle partitions.
    pub(super) fn idle_topic_names(&self) -> Vec<String> {
        let numbers = 0..self.idle_partitions.div_ceil(IDLE_TOPIC_PARTITIONS);
        numbers.map(|number| format!("lab--idle-{:08x}-{number:04}", self.run)).collect()
    }

    /// Creates the idle topics, which only raise the cluster's partition count. For a topic that
    /// already exists, runs a preferred leader election, because a broker that was killed earlier
    /// has lost its leaderships.
    pub(super) async fn create_or_rebalance_idle_topics(
        &self,
        system: &dyn SystemUnderTest,
    ) -> Result<()> {
        let mut left = self.idle_partitions;
        for name in self.idle_topic_names() {
            let mut client = Client::connect(&system.bootstrap()?).await?;
            let partitions = left.min(IDLE_TOPIC_PARTITIONS);
            left -= partitions;
            let default = client.broker_ids().count().min(3) as u32;
            let topic = NewTopic {
                name,
                partitions: Some(partitions as i32),
                replication_factor: Some(self.replication_factor.unwrap_or(default) as i16),
                configs: Vec::new(),
            };
            if !client.create_topic(&topic, true).await? {
                let elected = client.elect_preferred_leaders(Some(&[topic.name])).await;
                elected.context("cannot balance the idle partitions")?;
            }
        }
        Ok(())
    }
}

/// Whether every broker keeps reporting that the topic does not exist.
pub(super) async fn is_unknown_to_all_brokers(system: &dyn SystemUnderTest, topic: &str) -> bool {
    let unknown_to_all = || async {
        let bootstrap = system.bootstrap().ok()?;
        let brokers =
            Client::connect(&bootstrap).await.ok()?.metadata(Some(&[])).await.ok()?.brokers;
        for broker in &brokers {
            let mut client = Client::connect(
                &bootstrap.with_servers(format!("{}:{}", broker.host, broker.port)),
            )
            .await
            .ok()?;
            let metadata =
                client.fetch_possibly_stale_metadata(Some(&[topic.to_owned()])).await.ok()?;
            let error = ErrorCode::from(metadata.topics.first()?.error_code);
            (error == ErrorCode::UnknownTopicOrPartition).then_some(())?;
        }
        (!brokers.is_empty()).then_some(())
    };
    for _ in 0..LOOKUPS {
        if unknown_to_all().await.is_none() {
            return false;
        }
        sleep(LOOKUP_INTERVAL).await;
    }
    true
}

/// Deletes topics on a best-effort basis, ignoring errors.
pub(super) async fn delete_best_effort(system: &dyn SystemUnderTest, names: Vec<String>) {
    if names.is_empty() {
        return;
    }
    let state =
        |it: &String| DeleteTopicState { name: Some(it.as_str().into()), ..Default::default() };
    let request = DeleteTopicsRequest {
        topics: names.iter().map(state).collect(),
        topic_names: names.iter().map(|name| name.as_str().into()).collect(),
        timeout_ms: 5000,
    };
    let delete = async {
        let mut client = Client::connect(&system.bootstrap()?).await?;
        client.call_controller(&request).await
    };
    let _ = timeout(DELETE_TIMEOUT, delete).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiment::BuiltInExperiment;

    #[test]
    fn any_experiment_name_gives_a_valid_topic_that_sorts_after_the_idle_topics() {
        let mut experiment = BuiltInExperiment::find("leader-kill").unwrap().experiment();
        experiment.cluster.idle_partitions = 1001;
        for name in ["my test", "\u{65e5}\u{672c}", "--a.b", "", &"x".repeat(250)] {
            let topics = RunTopics::new(&Experiment { name: name.into(), ..experiment.clone() });
            let topic = topics.test_topic_name(10_000);
            let legal = |it: char| it.is_ascii_alphanumeric() || "_-".contains(it);
            assert!(topic.len() < 200 && topic.chars().all(legal), "{topic}");
            assert!(
                topics.idle_topic_names().len() == 2 && topics.idle_topic_names()[1] < topic,
                "{topic}"
            );
        }
    }
}
