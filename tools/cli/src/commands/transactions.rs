//! `janus transactions`: lists, describes and aborts transactions, which block `read_committed`
//! consumers while they are open.

use admin_client::PartitionName;
use admin_client::transactions::Transaction;
use anyhow::{Result, bail};
use clap::{Args, Subcommand};
use serde_json::json;
use util::words::duration;

use crate::arguments::GlobalOptions;
use crate::output::{Table, confirm};

const STATES: [&str; 7] = [
    "Empty",
    "Ongoing",
    "PrepareCommit",
    "PrepareAbort",
    "PrepareEpochFence",
    "CompleteCommit",
    "CompleteAbort",
];

/// List, describe and abort transactions
#[derive(Debug, Subcommand)]
pub(crate) enum Transactions {
    List(List),
    Describe(Describe),
    Abort(Abort),
}

/// List transactional IDs, or hanging transactions
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus transactions list --state Ongoing\n  \
    janus transactions list --hanging")]
pub(crate) struct List {
    /// List only transactions in this state (repeatable)
    #[arg(long, value_parser = STATES, ignore_case = true)]
    state: Vec<String>,
    /// List transactions that are open in a partition but unknown to the coordinators
    #[arg(long, conflicts_with = "state")]
    hanging: bool,
}

/// Show the state, producer and partitions of a transactional ID
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus transactions describe payments")]
pub(crate) struct Describe {
    /// Transactional ID
    id: String,
}

/// Abort a transaction and fence its producer, or abort a hanging transaction in one partition
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus transactions abort payments --yes\n  \
    janus transactions abort --topic orders --partition 0 --start-offset 1200 --yes")]
pub(crate) struct Abort {
    /// Transactional ID
    #[arg(required_unless_present = "topic", conflicts_with_all = ["topic", "partition", "start_offset"])]
    id: Option<String>,
    /// Topic of the hanging transaction
    #[arg(long, requires_all = ["partition", "start_offset"])]
    topic: Option<String>,
    /// Partition of the hanging transaction
    #[arg(long, value_name = "P", requires = "topic")]
    partition: Option<i32>,
    /// First offset of the hanging transaction, as shown by `list --hanging`
    #[arg(long, value_name = "OFFSET", requires = "topic")]
    start_offset: Option<i64>,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
}

impl Transactions {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        match self {
            Self::List(List { hanging: true, .. }) => list_hanging(common).await,
            Self::List(it) => it.run(common).await,
            Self::Describe(it) => it.run(common).await,
            Self::Abort(it) => it.run(common).await,
        }
    }
}

impl List {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let states = STATES
            .into_iter()
            .filter(|state| self.state.iter().any(|it| it.eq_ignore_ascii_case(state)));
        let states: Vec<String> = states.map(str::to_owned).collect();
        let all = common.connect().await?.list_transactions(&states, Vec::new()).await?;
        Ok(common
            .output()
            .print_json_or_table(&all, || table(&all, |partitions| partitions.len().to_string()))?)
    }
}

async fn list_hanging(common: &GlobalOptions) -> Result<()> {
    let hanging = common.connect().await?.hanging_transactions(None).await?;
    Ok(common.output().print_json_or_table(&hanging, || {
        let mut table =
            Table::new(["topic", "partition", "start offset", "producer", "epoch", "idle"]);
        for it in &hanging {
            table.add_row([
                it.topic.escape_debug().to_string(),
                it.partition.to_string(),
                it.start_offset.to_string(),
                it.producer_id.to_string(),
                it.producer_epoch.to_string(),
                format_elapsed(it.last_timestamp_ms),
            ]);
        }
        table
    })?)
}

impl Describe {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let found = common.connect().await?.describe_transaction(&self.id).await?;
        let names = |all: &[String]| {
            if all.is_empty() { "-".into() } else { all.join(",").escape_debug().to_string() }
        };
        Ok(common
            .output()
            .print_json_or_table(&found, || table(std::slice::from_ref(&found), names))?)
    }
}

impl Abort {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        match (self.topic.clone().zip(self.partition), self.start_offset) {
            (Some(name), Some(start_offset)) => {
                self.abort_hanging(common, &name, start_offset).await
            }
            _ => self.fence(common, self.id.as_deref().unwrap_or_default()).await,
        }
    }

    async fn fence(&self, common: &GlobalOptions, id: &str) -> Result<()> {
        let mut client = common.connect().await?;
        let found = client.describe_transaction(id).await?;
        let name = id.escape_debug();
        if found.state != "Ongoing" {
            bail!("'{name}' has no ongoing transaction: its state is {}", found.state);
        }
        if !self.yes {
            confirm(&format!("Abort the transaction of '{name}' and fence its producer?"))?;
        }
        client.fence_producer(&found).await?;
        Ok(common.output().print_json_or_message(&json!({ "fenced": id }), || {
            format!("fenced the producer of '{name}' and aborted what it had not committed")
        })?)
    }

    async fn abort_hanging(
        &self,
        common: &GlobalOptions,
        name: &PartitionName,
        start_offset: i64,
    ) -> Result<()> {
        let mut client = common.connect().await?;
        let place = format!("offset {start_offset} of {}-{}", name.0, name.1);
        if !client
            .open_transactions(Some(name))
            .await?
            .iter()
            .any(|it| it.start_offset == start_offset)
        {
            bail!("no open transaction starts at {place}; run `janus transactions list --hanging`");
        }
        if !self.yes {
            confirm(&format!("Abort the transaction at {place}?"))?;
        }
        let hanging = client.hanging_transactions(Some(name)).await?;
        let Some(found) = hanging.iter().find(|it| it.start_offset == start_offset) else {
            bail!(
                "the transaction at {place} is not hanging and may still commit in its other \
                 partitions; abort it by the ID that `janus transactions list` shows"
            );
        };
        client.abort_hanging(found).await?;
        Ok(common.output().print_json_or_message(&json!({ "aborted": found }), || {
            format!("aborted the transaction at {place}")
        })?)
    }
}

fn table(transactions: &[Transaction], partitions: fn(&[String]) -> String) -> Table {
    let mut table = Table::new([
        "id",
        "state",
        "age",
        "timeout",
        "producer",
        "epoch",
        "coordinator",
        "partitions",
    ]);
    for it in transactions {
        table.add_row([
            it.transactional_id.escape_debug().to_string(),
            it.state.escape_debug().to_string(),
            it.start_time_ms.map_or_else(|| "-".into(), format_elapsed),
            duration(it.timeout_ms.max(0) as u64),
            it.producer_id.to_string(),
            it.producer_epoch.to_string(),
            it.coordinator.to_string(),
            partitions(&it.partitions),
        ]);
    }
    table
}

fn format_elapsed(timestamp_ms: i64) -> String {
    let now_ms = util::clock::unix_time().as_millis() as u64;
    duration(now_ms.saturating_sub(timestamp_ms.max(0) as u64))
}
