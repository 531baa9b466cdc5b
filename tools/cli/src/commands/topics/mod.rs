//! `janus topics`: create, alter and delete topics; `describe` shows them, `placement` moves them,
//! and `delete_records` deletes their records.

use std::time::{Duration, Instant};

use admin_client::{Change, Client, NewTopic, Resource};
use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use kafka::messages::metadata::MetadataResponseTopic;
use serde_json::json;
use util::UsageError;

use crate::arguments::{GlobalOptions, parse_key_value};

mod delete_records;
mod describe;
mod placement;
mod replication_factor;

use delete_records::DeleteRecords;
use describe::{Describe, List};
use placement::{Elect, Move};
use util::wait_limit;

/// How long `janus topics create` waits for the new topic's partition leaders to appear in the
/// brokers' metadata.
const VISIBLE_TIMEOUT: Duration = Duration::from_secs(10);
const VISIBLE_POLL: Duration = Duration::from_millis(10);

/// Create, list, describe, alter, move and delete topics
#[derive(Debug, Subcommand)]
pub(crate) enum Topics {
    Create(Create),
    List(List),
    Describe(Describe),
    Move(Move),
    Elect(Elect),
    Alter(Alter),
    Delete(Delete),
    DeleteRecords(DeleteRecords),
}

/// Create a topic
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  janus topics create orders --partitions 6 --config retention.ms=3600000"
)]
pub(crate) struct Create {
    /// Topic name
    name: String,
    /// Number of partitions [default: the cluster's num.partitions]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Number of replicas per partition [default: the cluster's default.replication.factor]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// Topic configuration override (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_key_value)]
    config: Vec<(String, String)>,
    /// Succeed if the topic already exists
    #[arg(long)]
    if_not_exists: bool,
}

/// Add partitions to a topic or change its configuration
#[derive(Debug, Args)]
#[command(
    after_help = "`janus topics move --replication-factor` changes the number of replicas.\n\n\
    Examples:\n  janus topics alter orders --partitions 12\n  \
    janus topics alter orders --config retention.ms=60000 --delete-config cleanup.policy"
)]
pub(crate) struct Alter {
    /// Topic name
    name: String,
    /// New total number of partitions
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Topic configuration override (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_key_value)]
    config: Vec<(String, String)>,
    /// Configuration key to reset to its default (repeatable)
    #[arg(long, value_name = "KEY")]
    delete_config: Vec<String>,
}

/// Delete topics and all their records
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus topics delete orders")]
pub(crate) struct Delete {
    /// Names of the topics to delete
    #[arg(required = true)]
    names: Vec<String>,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
}

impl Topics {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        match self {
            Self::Create(it) => it.run(common).await,
            Self::List(it) => it.run(common).await,
            Self::Describe(it) => it.run(common).await,
            Self::Move(it) => it.run(common).await,
            Self::Elect(it) => it.run(common).await,
            Self::Alter(it) => it.run(common).await,
            Self::Delete(it) => it.run(common).await,
            Self::DeleteRecords(it) => it.run(common).await,
        }
    }
}

impl Create {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let output = common.output();
        let new = NewTopic {
            name: self.name.clone(),
            partitions: self.partitions,
            replication_factor: self.replication_factor,
            configs: self.config,
        };
        let mut client = common.connect().await?;
        let created = client.create_topic(&new, self.if_not_exists).await?;
        let topic = wait_until_visible(&mut client, &self.name).await?;
        let document = json!({
            "name": self.name,
            "id": config::directory::format_uuid(&topic.topic_id),
            "partitions": topic.partitions.len(),
            "replication_factor": topic.partitions.first().map(|it| it.replica_nodes.len()),
            "created": created,
        });
        Ok(output.print_json_or_message(&document, || match created {
            true => format!("created topic {}", self.name),
            false => format!("topic {} exists", self.name),
        })?)
    }
}

/// Waits until a new topic has propagated from the controller to the brokers, so that clients can
/// use it.
pub(super) async fn wait_until_visible(
    client: &mut Client,
    name: &str,
) -> Result<MetadataResponseTopic> {
    let deadline = Instant::now() + wait_limit(VISIBLE_TIMEOUT);
    loop {
        let metadata = client.metadata(Some(&[name.to_owned()])).await?;
        let topic = metadata.topics.into_iter().next().filter(|topic| topic.error_code == 0);
        let led =
            |topic: &MetadataResponseTopic| topic.partitions.iter().all(|it| it.leader_id >= 0);
        match topic {
            Some(topic) if led(&topic) || Instant::now() >= deadline => {
                client.wait_for_propagation(&[name.to_owned()]).await;
                return Ok(topic);
            }
            None if Instant::now() >= deadline => bail!(
                "topic '{name}' was created but is not in the broker metadata after {} s; run \
                 `janus status` for details",
                wait_limit(VISIBLE_TIMEOUT).as_secs()
            ),
            _ => tokio::time::sleep(VISIBLE_POLL).await,
        }
    }
}

impl Alter {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let set = self.config.iter().map(|(key, value)| Change::Set(key.clone(), value.clone()));
        let unset = self.delete_config.iter().cloned().map(Change::Unset);
        let changes: Vec<Change> = set.chain(unset).collect();
        if self.partitions.is_none() && changes.is_empty() {
            let reason = "nothing to change; specify --partitions, --config or --delete-config";
            return Err(UsageError::new(reason).into());
        }
        let mut client = common.connect().await?;
        if !changes.is_empty() {
            client.alter_configs(&Resource::topic(&self.name), &changes).await?;
        }
        if let Some(count) = self.partitions {
            client.add_partitions(&self.name, count).await?;
            client.wait_for_propagation(std::slice::from_ref(&self.name)).await;
        }
        let document = json!({ "name": self.name, "altered": true });
        Ok(common
            .output()
            .print_json_or_message(&document, || format!("altered topic {}", self.name))?)
    }
}

impl Delete {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        if self.names.iter().any(|name| name == metadata::TRANSACTION_STATE_TOPIC) {
            common.output().note(
                "warning: deleting __transaction_state leaves open transactions hanging, which stops \
                 read_committed consumers; find them with `janus transactions list --hanging`",
            );
        }
        common.confirm_deletion_if_required(&self.names.join(", "), self.yes)?;
        let mut client = common.connect().await?;
        client.delete_topics(&self.names).await?;
        client.wait_for_propagation(&self.names).await;
        let document = json!({ "deleted": self.names });
        Ok(common
            .output()
            .print_json_or_message(&document, || format!("deleted {}", self.names.join(", ")))?)
    }
}
