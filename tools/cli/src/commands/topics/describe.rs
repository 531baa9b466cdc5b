//! `janus topics list` and `describe`: where partitions are, how large, and what is wrong with
//! them.

use std::collections::BTreeMap;

use admin_client::{Resource, check_error_code};
use anyhow::Result;
use clap::Args;
use indicatif::HumanBytes;
use kafka::messages::metadata::MetadataResponseTopic;
use serde::Serialize;
use serde_json::json;

use crate::arguments::GlobalOptions;
use crate::output::Table;

/// The DescribeConfigs source DYNAMIC_TOPIC_CONFIG.
const SOURCE_TOPIC: i8 = 1;

const OFFLINE_REMEDY: &str = "for an offline partition, start the brokers of its offline replicas \
    with their log directories; if those are lost, run `janus mode recover --accept-data-loss`";

/// List topics
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus topics list -o json")]
pub(crate) struct List {
    /// Include internal topics
    #[arg(long)]
    internal: bool,
}

/// Show the leaders, replicas, sizes and configuration of one or all topics
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  janus topics describe orders\n  janus topics describe --unhealthy"
)]
pub(crate) struct Describe {
    /// Topic name [default: all topics]
    name: Option<String>,
    /// Show only offline and under-replicated partitions
    #[arg(long)]
    unhealthy: bool,
}

#[derive(Debug, Serialize)]
struct Description {
    name: String,
    id: String,
    internal: bool,
    partitions: Vec<Partition>,
    /// The topic's config overrides.
    configs: BTreeMap<String, String>,
}

#[derive(Debug, Serialize)]
struct Partition {
    partition: i32,
    state: PartitionHealth,
    leader: Option<i32>,
    leader_epoch: i32,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    offline_replicas: Vec<i32>,
    /// The size of the leader's replica.
    size_bytes: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum PartitionHealth {
    /// All replicas are in sync.
    Healthy,
    /// Fully available, but a replica is out of sync.
    UnderReplicated,
    /// The ISR is below `min.insync.replicas`. Reads and `acks=1` writes work, but `acks=all`
    /// fails.
    UnderMinIsr,
    /// There is no leader, or the leader has no log.
    Offline,
}

impl PartitionHealth {
    fn name(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::UnderReplicated => "under-replicated",
            Self::UnderMinIsr => "under-min-isr",
            Self::Offline => "offline",
        }
    }
}

impl List {
    pub(super) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let metadata = common.connect().await?.metadata(None).await?;
        let shown = metadata.topics.iter().filter(|topic| self.internal || !topic.is_internal);
        let mut topics: Vec<_> = shown.map(description_from_metadata).collect();
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        let row = |topic: &Description| {
            let replicas = topic.partitions.iter().map(|it| it.replicas.len()).max();
            (topic.name.clone(), topic.partitions.len(), replicas.unwrap_or_default())
        };
        let document: Vec<_> = topics
            .iter()
            .map(|topic| {
                let (name, partitions, replication_factor) = row(topic);
                json!({
                    "name": name,
                    "id": topic.id,
                    "internal": topic.internal,
                    "partitions": partitions,
                    "replication_factor": replication_factor,
                })
            })
            .collect();
        Ok(common.output().print_json_or_table(&document, || {
            let mut table = Table::new(["topic", "partitions", "replication factor"]);
            for topic in &topics {
                let (name, partitions, replicas) = row(topic);
                table.add_row([name, partitions.to_string(), replicas.to_string()]);
            }
            table
        })?)
    }
}

impl Describe {
    pub(super) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let mut client = common.connect().await?;
        let names = self.name.map(|name| vec![name]);
        let metadata = client.metadata(names.as_deref()).await?;
        let disks = client.disks_by_broker().await;
        let mut topics = Vec::new();
        for topic in &metadata.topics {
            let name = topic.name.as_deref().unwrap_or_default();
            check_error_code(format!("cannot describe topic '{name}'"), topic.error_code, None)?;
            let mut description = description_from_metadata(topic);
            let configs = client.describe_configs(&Resource::topic(name)).await?;
            let minimum = configs.iter().find(|it| &*it.name == "min.insync.replicas");
            let minimum = minimum.and_then(|it| it.value.as_deref()?.parse().ok()).unwrap_or(1);
            for it in &mut description.partitions {
                if it.state == PartitionHealth::UnderReplicated && it.isr.len() < minimum {
                    it.state = PartitionHealth::UnderMinIsr;
                }
                let disk = it.leader.and_then(|leader| disks.get(&leader));
                let size = disk.and_then(|it_| it_.replicas.get(&(name.to_owned(), it.partition)));
                it.size_bytes = size.copied();
            }
            let own = configs.into_iter().filter(|config| config.config_source == SOURCE_TOPIC);
            description.configs = own
                .map(|it| (it.name.to_string(), it.value.as_deref().unwrap_or("").to_owned()))
                .collect();
            topics.push(description);
        }
        topics.sort_by(|a, b| a.name.cmp(&b.name));
        if self.unhealthy {
            topics
                .iter_mut()
                .for_each(|it| it.partitions.retain(|it| it.state != PartitionHealth::Healthy));
            topics.retain(|topic| !topic.partitions.is_empty());
        }
        Ok(common.output().print_json_or_table(&topics, || table(&topics))?)
    }
}

fn description_from_metadata(topic: &MetadataResponseTopic) -> Description {
    let mut partitions: Vec<Partition> = topic
        .partitions
        .iter()
        .map(|it| Partition {
            partition: it.partition_index,
            state: match it.leader_id {
                ..0 => PartitionHealth::Offline,
                _ if it.isr_nodes.len() < it.replica_nodes.len() => {
                    PartitionHealth::UnderReplicated
                }
                _ => PartitionHealth::Healthy,
            },
            leader: Some(it.leader_id).filter(|id| *id >= 0),
            leader_epoch: it.leader_epoch,
            replicas: it.replica_nodes.clone(),
            isr: it.isr_nodes.clone(),
            offline_replicas: it.offline_replicas.clone(),
            size_bytes: None,
        })
        .collect();
    partitions.sort_by_key(|partition| partition.partition);
    Description {
        name: topic.name.as_deref().unwrap_or_default().to_owned(),
        id: config::directory::format_uuid(&topic.topic_id),
        internal: topic.is_internal,
        partitions,
        configs: BTreeMap::new(),
    }
}

fn table(topics: &[Description]) -> Table {
    let headers = [
        "topic",
        "partition",
        "leader",
        "epoch",
        "replicas",
        "in sync",
        "offline",
        "size",
        "state",
    ];
    let mut table = Table::new(headers);
    let list = |ids: &[i32]| match ids {
        [] => "-".to_owned(),
        ids => ids.iter().map(i32::to_string).collect::<Vec<_>>().join(","),
    };
    for topic in topics {
        for it in &topic.partitions {
            table.add_row([
                topic.name.clone(),
                it.partition.to_string(),
                it.leader.map_or("-".to_owned(), |id| id.to_string()),
                it.leader_epoch.to_string(),
                list(&it.replicas),
                list(&it.isr),
                list(&it.offline_replicas),
                it.size_bytes.map_or("-".to_owned(), |bytes| HumanBytes(bytes).to_string()),
                it.state.name().to_owned(),
            ]);
        }
    }
    let configs = topics.iter().flat_map(|topic| {
        topic.configs.iter().map(|(key, value)| format!("{}: {key}={value}", topic.name))
    });
    let mut footer: Vec<String> = configs.collect();
    let mut partitions = topics.iter().flat_map(|topic| &topic.partitions);
    if partitions.any(|it| it.state == PartitionHealth::Offline && !it.offline_replicas.is_empty())
    {
        footer.push(OFFLINE_REMEDY.to_owned());
    }
    if !footer.is_empty() {
        table.set_footer(footer.join("\n"));
    }
    table
}
