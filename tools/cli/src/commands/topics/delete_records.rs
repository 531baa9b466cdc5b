//! `janus topics delete-records`: advances the log start offset of a topic's partitions.

use anyhow::{Result, bail};
use clap::{ArgGroup, Args};
use serde_json::{Value, json};
use util::words::plain_count_with_noun;

use crate::arguments::GlobalOptions;
use crate::output::Table;

/// Delete the oldest records of a topic, or all of them
///
/// Prints the new log start offset of each partition. The topic, its configuration and the
/// committed offsets of consumer groups remain. Works while the cluster's disks are full.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus topics delete-records orders --all\n  \
    janus topics delete-records orders --partition 0 --before 1000")]
#[command(group(ArgGroup::new("extent").required(true).args(["before", "all"])))]
pub(crate) struct DeleteRecords {
    /// Topic name
    topic: String,
    /// Delete the records below this offset; requires --partition
    #[arg(long, value_name = "OFFSET", requires = "partition", value_parser = clap::value_parser!(i64).range(0..))]
    before: Option<i64>,
    /// Delete all records up to the high watermark
    #[arg(long)]
    all: bool,
    /// Partition to delete from [default with --all: all partitions]
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<i32>,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
}

impl DeleteRecords {
    pub(super) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let (output, topic) = (common.output(), &self.topic);
        common.confirm_deletion_if_required(&self.describe_records_to_delete(), self.yes)?;
        let mut client = common.connect().await?;
        let results = client.delete_records(topic, self.partition, self.before).await?;

        let mut document: Vec<Value> = Vec::new();
        let mut table = Table::new(["topic", "partition", "log start offset"]);
        let mut errors = Vec::new();
        for (partition, result) in results {
            let deletion = match result {
                Ok(deletion) => deletion,
                Err(error) => {
                    errors.push(error);
                    continue;
                }
            };
            if !deletion.is_replicated {
                output.warn(format!(
                    "the leader of {topic}-{partition} has deleted the records, but a follower has \
                     not confirmed it yet; run `janus status` for details"
                ));
            }
            document.push(json!({
                "topic": topic,
                "partition": partition,
                "log_start_offset": deletion.log_start_offset,
                "replicated": deletion.is_replicated,
            }));
            table.add_row([
                topic.clone(),
                partition.to_string(),
                deletion.log_start_offset.to_string(),
            ]);
        }
        if !document.is_empty() {
            output.print_json_or_table(&document, || table)?;
        }
        match errors.as_slice() {
            [] => Ok(()),
            [only] => bail!("{only:#}"),
            [first, ..] => {
                bail!(
                    "{} failed; the first: {first:#}",
                    plain_count_with_noun(errors.len(), "partition")
                )
            }
        }
    }

    /// What the command deletes, for the confirmation prompt.
    fn describe_records_to_delete(&self) -> String {
        let place = match self.partition {
            Some(partition) => format!("{}-{partition}", self.topic),
            None => self.topic.clone(),
        };
        match self.before {
            Some(offset) if !self.all => format!("the records of {place} below offset {offset}"),
            _ => format!("all records of {place}"),
        }
    }
}
