//! `janus topics move` and `elect`: which brokers hold a topic, and which of them lead.

use std::collections::BTreeSet;
use std::str::FromStr;

use anyhow::{Result, bail};
use clap::Args;
use serde_json::json;

use crate::Usage;
use crate::arguments::Common;
use client::Elections;
use client::placement::{self, Placement};
use client::words::plural;

/// Reassign partitions to other brokers and wait for completion
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus topics move orders --to 2,3,4\n  \
    janus topics move orders:0,5 --to 4,2\n  janus topics move --balance")]
#[group(skip)]
pub(crate) struct Move {
    /// Topic or partitions to reassign [default with --balance: all topics]
    #[arg(value_name = "TOPIC[:P,...]", required_unless_present = "balance")]
    what: Option<Selection>,
    /// Brokers to place the replicas on. The first is the preferred leader; the order rotates
    /// across multiple partitions
    #[arg(long, value_name = "ID,...", value_delimiter = ',', required_unless_present = "balance")]
    to: Vec<i32>,
    /// Distribute replicas evenly across brokers with as few moves as possible
    #[arg(long, conflicts_with = "to")]
    balance: bool,
    /// Show the reassignment plan without executing it
    #[arg(long)]
    dry_run: bool,
}

/// Move partition leadership to the preferred replicas
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus topics elect\n  janus topics elect orders")]
pub(crate) struct Elect {
    /// Topic name [default: all topics]
    topic: Option<String>,
}

/// `TOPIC` or `TOPIC:P,...`
#[derive(Clone, Debug, PartialEq, Eq)]
struct Selection {
    topic: String,
    /// Empty: all.
    partitions: BTreeSet<i32>,
}

impl FromStr for Selection {
    type Err = Usage;

    fn from_str(text: &str) -> Result<Self, Usage> {
        let (topic, partitions) = text.split_once(':').map_or((text, None), |(a, b)| (a, Some(b)));
        let partitions: Result<BTreeSet<i32>, _> =
            partitions.iter().flat_map(|it| it.split(',')).map(str::parse).collect();
        match partitions {
            Ok(partitions) if !topic.is_empty() => Ok(Self { topic: topic.to_owned(), partitions }),
            _ => Err(Usage::new("expected TOPIC or TOPIC:0,1,2")),
        }
    }
}

impl Selection {
    fn contains(&self, placement: &Placement) -> bool {
        self.partitions.is_empty() || self.partitions.contains(&placement.partition)
    }
}

impl Move {
    pub(super) async fn run(self, common: &Common) -> Result<()> {
        let output = common.output();
        let mut client = common.client().await?;
        let topics = self.what.as_ref().map(|it| vec![it.topic.clone()]);
        let mut layout = client.layout(topics.as_deref()).await?;
        if let Some(selection) = &self.what {
            layout.partitions.retain(|it| selection.contains(it));
            if layout.partitions.len() < selection.partitions.len() {
                bail!("topic '{}' has no such partition", selection.topic);
            }
        }
        if let Some(missing) = self.to.iter().find(|id| !layout.racks.contains_key(id)) {
            bail!("broker {missing} is not running; run `janus brokers list` to list brokers");
        }
        let moves = match self.balance {
            true => placement::balance(&layout.partitions, &layout.racks),
            false => placement::place(&layout.partitions, &self.to),
        };
        if !self.dry_run {
            let progress =
                output.progress(format!("reassigning {}", plural(moves.len(), "partition")));
            client.patience = common.patience(&progress);
            let tell =
                |left| progress.set_message(format!("reassigning {}", plural(left, "partition")));
            client.move_partitions(&moves, tell).await?;
            // The order of replicas has changed, and with it who should lead.
            client.elect_preferred_leaders(topics.as_deref()).await?;
            progress.finish_and_clear();
        }
        let document = moves.iter().map(
            |it| json!({ "topic": it.topic, "partition": it.partition, "replicas": it.replicas }),
        );
        let document = json!({ "moved": document.collect::<Vec<_>>(), "done": !self.dry_run });
        Ok(output.say(&document, || {
            let moved = if self.dry_run { "would move" } else { "moved" };
            let list = |it: &Placement| {
                let replicas: Vec<String> = it.replicas.iter().map(i32::to_string).collect();
                format!("\n  {}-{} to {}", it.topic, it.partition, replicas.join(","))
            };
            let shown = if self.dry_run { moves.iter().map(list).collect() } else { String::new() };
            format!("{moved} {}{shown}", plural(moves.len(), "partition"))
        })?)
    }
}

impl Elect {
    pub(super) async fn run(self, common: &Common) -> Result<()> {
        let topics = self.topic.map(|topic| vec![topic]);
        let mut client = common.client().await?;
        let Elections { elected, refused } =
            client.elect_preferred_leaders(topics.as_deref()).await?;
        let document = json!({ "elected": elected, "refused": refused });
        common.output().say(&document, || {
            format!("{} moved to the preferred leader", plural(elected, "partition"))
        })?;
        match refused.first() {
            Some(first) => bail!(
                "preferred leader election failed for {}: {first}",
                plural(refused.len(), "partition")
            ),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selection_is_a_topic_or_some_of_its_partitions() {
        let parse = |text: &str| text.parse::<Selection>();
        let selection = |partitions: &[i32]| Selection {
            topic: "orders".into(),
            partitions: partitions.iter().copied().collect(),
        };
        assert_eq!(parse("orders").unwrap(), selection(&[]));
        assert_eq!(parse("orders:2,0").unwrap(), selection(&[0, 2]));
        for wrong in ["orders:", "orders:a", ":1", ""] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
