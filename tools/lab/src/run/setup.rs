//! The server counts and topic configuration that the cluster under test reports.

use std::collections::BTreeMap;

use admin_client::{Client, Resource};
use anyhow::Result;
use serde::{Deserialize, Serialize};

use crate::system::SystemUnderTest;

/// The topic settings that determine the durability of an acknowledged record.
pub const DURABILITY_KEYS: [&str; 3] =
    ["flush.messages", "min.insync.replicas", "unclean.leader.election.enable"];

/// The cluster's size and topic configuration before the first fault. `None` means unknown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportedClusterSetup {
    pub cluster_id: Option<String>,
    /// The number of brokers that clients can use.
    pub brokers: Option<usize>,
    pub controllers: Option<usize>,
    /// The number of ZooKeeper servers.
    pub zookeepers: Option<usize>,
    /// The total number of partitions across all topics.
    pub cluster_partitions: Option<usize>,
    /// The partition count of the test topic.
    pub partitions: Option<usize>,
    /// The lowest replica count among the test topic's partitions.
    pub replication_factor: Option<usize>,
    /// The topic's reported values of [`DURABILITY_KEYS`] and of the keys that the experiment sets.
    pub topic_config: BTreeMap<String, String>,
}

impl ReportedClusterSetup {
    /// Reads the cluster's size and the configuration of `topic`. `keys` are the topic config keys
    /// that the experiment sets.
    pub(super) async fn read(system: &dyn SystemUnderTest, topic: &str, keys: &[&str]) -> Self {
        let mut setup = Self::default();
        if let Ok(status) = system.status().await {
            let known = |count: usize| Some(count).filter(|count| *count > 0);
            setup.controllers = known(status.controllers.len());
            setup.zookeepers = status.zookeeper.and_then(|it| known(it.servers.len()));
            setup.cluster_partitions = status.partitions;
        }
        // Ignore errors: the fields that could not be read stay unknown in the report.
        let _ = setup.read_topic(system, topic, keys).await;
        setup
    }

    async fn read_topic(
        &mut self,
        system: &dyn SystemUnderTest,
        topic: &str,
        keys: &[&str],
    ) -> Result<()> {
        let mut client = Client::connect(&system.bootstrap()?).await?;
        let metadata = client.metadata(Some(&[topic.to_owned()])).await?;
        self.cluster_id = client.cluster_id.clone();
        self.brokers = Some(metadata.brokers.len());
        if let Some(found) = metadata.topics.first().filter(|it| !it.partitions.is_empty()) {
            self.partitions = Some(found.partitions.len());
            self.replication_factor =
                found.partitions.iter().map(|it| it.replica_nodes.len()).min();
        }
        for config in client.describe_configs(&Resource::topic(topic)).await? {
            let name = config.name.to_string();
            let wanted = DURABILITY_KEYS.iter().chain(keys).any(|key| *key == name);
            if let Some(value) = config.value.filter(|_| wanted) {
                self.topic_config.insert(name, value.to_string());
            }
        }
        Ok(())
    }
}
