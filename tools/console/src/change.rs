//! Cluster changes that users request from the web page. Each request names its target.

use std::collections::BTreeMap;

use admin_client::Origin;
use admin_client::placement::{assign, balance};
use admin_client::{
    ADMIN_TIMEOUT_MS, Change as Setting, Client, NewTopic, Position, Resource, check_error_code,
    partition_of_key,
};
use anyhow::{Context, Result, bail};
use bytes::Bytes;
use fault_injection::Network;
use health::{Mode, Role, ServerId};
use kafka::messages::ProduceRequest;
use kafka::messages::produce::{PartitionProduceData, TopicProduceData};
use local_cluster::LocalCluster;
use records::{BatchBuilder, Record};
use serde::Deserialize;
use serde_json::{Value, json};
use util::words::count_with_noun;

use crate::observe::ClusterMonitor;

/// A change that the web page can request.
#[derive(Clone, Debug, Deserialize)]
#[serde(tag = "change", rename_all = "snake_case", deny_unknown_fields)]
pub(crate) enum ChangeRequest {
    /// Writes one record.
    Produce {
        topic: String,
        /// The partition to produce to. If absent, it is chosen from the key.
        partition: Option<i32>,
        key: Option<String>,
        /// The record value, or `None` for a tombstone.
        value: Option<String>,
        #[serde(default)]
        headers: Vec<(String, String)>,
    },
    CreateTopic {
        name: String,
        partitions: Option<i32>,
        replication_factor: Option<i16>,
        #[serde(default)]
        configs: BTreeMap<String, String>,
    },
    /// Alters configs. A `null` value resets a config to its default.
    Configure {
        topic: String,
        configs: BTreeMap<String, Option<String>>,
    },
    AddPartitions {
        topic: String,
        count: i32,
    },
    DeleteTopic {
        name: String,
    },
    /// Reassigns a topic to exactly these brokers.
    Move {
        topic: String,
        to: Vec<i32>,
    },
    /// Balances replicas across the brokers.
    Balance,
    /// Runs a preferred leader election.
    Elect {
        topic: Option<String>,
    },
    /// Moves all replicas off a broker.
    Drain {
        broker: i32,
    },
    ResetOffsets {
        group: String,
        topic: String,
        partition: Option<i32>,
        to: String,
    },
    DeleteGroup {
        name: String,
    },
    /// Starts a live mode switch of a local cluster.
    SwitchMode {
        to: Mode,
    },
    AbortSwitch,
    /// Injects a fault into a server of a local cluster, or heals it.
    Fault {
        fault: FaultAction,
        server: ServerId,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum FaultAction {
    Kill,
    Stop,
    Pause,
    Resume,
    Start,
    /// Partitions the server from all other servers.
    Cut,
    /// Heals all network partitions.
    Heal,
}

impl ClusterMonitor {
    /// Applies a change and returns its result.
    pub(crate) async fn apply_change(&self, change: ChangeRequest) -> Result<Value> {
        let done = match change {
            ChangeRequest::Fault { fault, server } => {
                let cluster =
                    self.local.as_ref().context("this action requires a local cluster")?;
                apply_fault_action(cluster, fault, server).await?;
                format!("{server}: {}", fault.past_tense())
            }
            ChangeRequest::SwitchMode { to } => self.switch_mode(to).await?,
            ChangeRequest::AbortSwitch => self.abort_switch().await?,
            ChangeRequest::Produce { topic, partition, key, value, headers } => {
                let record = Record {
                    offset: 0,
                    timestamp: util::clock::now_ms(),
                    key: key.map(Bytes::from),
                    value: value.map(Bytes::from),
                    headers: headers
                        .into_iter()
                        .map(|(key, value)| (key.into(), Some(value.into())))
                        .collect(),
                };
                return produce(
                    &mut self.connect_admin_client().await?,
                    &topic,
                    partition,
                    &record,
                )
                .await;
            }
            other => apply_admin_change(&mut self.connect_admin_client().await?, other).await?,
        };
        Ok(json!({ "done": done }))
    }
}

/// Applies the changes that need only Kafka's admin APIs, and so work on any cluster.
async fn apply_admin_change(client: &mut Client, change: ChangeRequest) -> Result<String> {
    let quiet = |_| {};
    Ok(match change {
        ChangeRequest::CreateTopic { name, partitions, replication_factor, configs } => {
            let configs = configs.into_iter().collect();
            let topic = NewTopic { name, partitions, replication_factor, configs };
            client.create_topic(&topic, false).await?;
            format!("created topic {}", topic.name)
        }
        ChangeRequest::Configure { topic, configs } => {
            let setting = |(key, value): (String, Option<String>)| match value {
                Some(value) => Setting::Set(key, value),
                None => Setting::Unset(key),
            };
            let settings: Vec<Setting> = configs.into_iter().map(setting).collect();
            client.alter_configs(&Resource::topic(&topic), &settings).await?;
            format!("updated the configuration of topic {topic}")
        }
        ChangeRequest::AddPartitions { topic, count: total } => {
            client.add_partitions(&topic, total).await?;
            format!("topic {topic} now has {}", count_with_noun(total, "partition"))
        }
        ChangeRequest::DeleteTopic { name } => {
            client.delete_topics(std::slice::from_ref(&name)).await?;
            format!("deleted topic {name}")
        }
        ChangeRequest::Move { topic, to } => {
            let mut layout =
                client.fetch_replica_layout(Some(std::slice::from_ref(&topic))).await?;
            if let Some(missing) = to.iter().find(|id| layout.brokers.is_down(**id)) {
                bail!("broker {missing} is not running");
            }
            client.add_disks(&mut layout).await;
            let moves = assign(&layout, &to)?;
            client.reassign_and_wait(&moves, Origin::User, None, quiet).await?;
            client.elect_preferred_leaders(Some(&[topic])).await?;
            format!("reassigned {}", count_with_noun(moves.len(), "partition"))
        }
        ChangeRequest::Balance => {
            let mut layout = client.fetch_replica_layout(None).await?;
            client.add_disks(&mut layout).await;
            let moves = balance(&layout);
            client.reassign_and_wait(&moves, Origin::Balance, None, quiet).await?;
            client.elect_preferred_leaders(None).await?;
            format!("reassigned {}", count_with_noun(moves.len(), "partition"))
        }
        ChangeRequest::Elect { topic } => {
            let topics = topic.map(|it| vec![it]);
            let elections = client.elect_preferred_leaders(topics.as_deref()).await?;
            if let Some(first) = elections.refused.first() {
                bail!(
                    "preferred leader election failed for {}: {first}",
                    count_with_noun(elections.refused.len(), "partition")
                );
            }
            format!(
                "elected the preferred leader for {}",
                count_with_noun(elections.elected, "partition")
            )
        }
        ChangeRequest::Drain { broker } => {
            let moved = client.drain_broker(broker, None, quiet).await?;
            format!("drained broker {broker}; reassigned {}", count_with_noun(moved, "partition"))
        }
        ChangeRequest::ResetOffsets { group, topic, partition, to } => {
            let to: Position = to.parse()?;
            let reset = client.plan_reset(&group, &topic, partition, to).await?;
            client.apply_reset(&group, &reset).await?;
            format!("reset the offsets of group {group}")
        }
        ChangeRequest::DeleteGroup { name } => {
            client.delete_group(&name).await?;
            format!("deleted group {name}")
        }
        ChangeRequest::Produce { .. }
        | ChangeRequest::Fault { .. }
        | ChangeRequest::SwitchMode { .. }
        | ChangeRequest::AbortSwitch => unreachable!("it is done elsewhere"),
    })
}

async fn apply_fault_action(
    cluster: &LocalCluster,
    fault: FaultAction,
    server: ServerId,
) -> Result<()> {
    match fault {
        FaultAction::Kill => cluster.kill(server).await,
        FaultAction::Stop => cluster.stop(server).await.map(drop),
        FaultAction::Pause => cluster.pause(server).await,
        FaultAction::Resume => cluster.resume(server).await,
        FaultAction::Cut => cluster.isolate(server),
        FaultAction::Heal => {
            cluster.network().into_iter().for_each(Network::heal);
            Ok(())
        }
        FaultAction::Start => {
            cluster.start(server).await?;
            // Wait for readiness only if the started server is a broker. A controller may never
            // become ready, because that needs a majority of the controllers.
            match server.role {
                Role::Broker => cluster.wait_until_serving(&[server]).await,
                _ => Ok(()),
            }
        }
    }
}

impl FaultAction {
    fn past_tense(self) -> &'static str {
        match self {
            Self::Kill => "killed",
            Self::Stop => "stopped",
            Self::Pause => "paused",
            Self::Resume => "resumed",
            Self::Start => "started",
            Self::Cut => "isolated from the other servers",
            Self::Heal => "network restored",
        }
    }
}

/// Produces one record with `acks=all`.
async fn produce(
    client: &mut Client,
    topic: &str,
    partition: Option<i32>,
    record: &Record,
) -> Result<Value> {
    let metadata = client.metadata(Some(&[topic.to_owned()])).await?;
    let found = metadata.topics.first().context("the response does not include the topic")?;
    check_error_code(format!("cannot find topic '{topic}'"), found.error_code, None)?;
    let partitions = found.partitions.len() as i32;
    let partition = match (partition, &record.key) {
        (Some(partition), _) => partition,
        (None, Some(key)) => partition_of_key(key, partitions),
        // Without a key, pick an arbitrary partition, using the timestamp as a random number.
        (None, None) => (record.timestamp % i64::from(partitions.max(1))) as i32,
    };
    let place = found.partitions.iter().find(|it| it.partition_index == partition);
    let place = place.with_context(|| format!("topic '{topic}' has no partition {partition}"))?;
    let mut batch = BatchBuilder::new(0);
    batch.push(record);
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: ADMIN_TIMEOUT_MS,
        topic_data: vec![TopicProduceData {
            name: topic.into(),
            topic_id: found.topic_id,
            partition_data: vec![PartitionProduceData {
                index: partition,
                records: Some(batch.build()?.into()),
            }],
        }],
        ..Default::default()
    };
    let response = client.call_broker(place.leader_id, &request).await?;
    let written = response.responses.iter().flat_map(|it| &it.partition_responses).next();
    let written = written.context("the response does not include the partition")?;
    check_error_code(
        format!("cannot write to {topic}-{partition}"),
        written.error_code,
        written.error_message.as_deref(),
    )?;
    Ok(json!({ "partition": partition, "offset": written.base_offset }))
}
