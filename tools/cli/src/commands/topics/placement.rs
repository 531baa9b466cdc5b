//! `janus topics move` and `elect`: partition reassignment and preferred leader election.

use std::collections::BTreeSet;
use std::str::FromStr;

use admin_client::placement::Placement;
use admin_client::{Client, ElectionResults, Origin, ReplicaLayout, placement};
use anyhow::{Result, bail};
use clap::Args;
use metadata::FULL_REPLICATION_FACTOR;
use serde::Serialize;
use serde_json::json;
use util::UsageError;
use util::words::{bytes, plain_count_with_noun};

use super::replication_factor::FactorChange;
use crate::arguments::GlobalOptions;
use crate::commands::reassigning::{
    ThrottleArgs, add_disks_or_warn, format_placement, plan_json, show_progress,
    warn_of_fewer_racks,
};
use crate::output::{Output, Table};

/// Reassign partitions to other brokers and wait for completion
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus topics move orders --to 2,3,4\n  \
    janus topics move orders:0,5 --to 4,2\n  janus topics move --balance --throttle 50MB\n  \
    janus topics move orders payments --replication-factor 3\n  \
    janus topics move --list\n  janus topics move --cancel")]
#[group(skip)]
pub(crate) struct Move {
    /// Topics or partitions to reassign [default, except with --to and --release: all topics]
    #[arg(value_name = "TOPIC[:P,...]", required_unless_present_any = ["balance", "cancel", "list", "replication_factor"])]
    what: Vec<PartitionSelection>,
    /// Brokers to place the replicas on. The first is the preferred leader; the order rotates
    /// across multiple partitions
    #[arg(long, value_name = "ID,...", value_delimiter = ',', required_unless_present_any = ["balance", "cancel", "release", "list", "replication_factor"])]
    to: Vec<i32>,
    /// Rebalance rack placement, each topic's replicas, disk usage and preferred leaders across the
    /// brokers
    #[arg(long, conflicts_with = "to")]
    balance: bool,
    /// Add or remove replicas until each partition has this many. Without a topic, only add them
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..), conflicts_with_all = ["to", "balance", "cancel", "release", "list"])]
    replication_factor: Option<u16>,
    #[command(flatten)]
    throttle: ThrottleArgs,
    /// Cancel the reassignments in progress, and remove their throttles
    #[arg(long, conflicts_with_all = ["to", "balance", "throttle"])]
    cancel: bool,
    /// Let continuous balancing move these partitions again, after their brokers were named
    #[arg(long, conflicts_with_all = ["to", "balance", "throttle", "cancel", "dry_run"])]
    release: bool,
    /// List the reassignments in progress, including those of healing and balancing
    #[arg(long, conflicts_with_all = ["to", "balance", "throttle", "cancel", "release", "dry_run"])]
    list: bool,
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

/// One row of `--list`.
#[derive(Serialize)]
struct MoveInProgress {
    topic: String,
    partition: i32,
    /// The replicas once the move is complete.
    replicas: Vec<i32>,
    adding: Vec<i32>,
    removing: Vec<i32>,
    /// What the adding replicas have to copy in all, if it is known.
    bytes: Option<u64>,
    copied_bytes: u64,
}

/// A topic and optionally some of its partitions, parsed from `TOPIC` or `TOPIC:P,...`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct PartitionSelection {
    topic: String,
    /// The selected partitions. An empty set means all partitions of the topic.
    partitions: BTreeSet<i32>,
}

impl FromStr for PartitionSelection {
    type Err = UsageError;

    fn from_str(text: &str) -> Result<Self, UsageError> {
        let (topic, partitions) = text.split_once(':').map_or((text, None), |(a, b)| (a, Some(b)));
        let partitions: Result<BTreeSet<i32>, _> =
            partitions.iter().flat_map(|it| it.split(',')).map(str::parse).collect();
        match partitions {
            Ok(partitions) if !topic.is_empty() => Ok(Self { topic: topic.to_owned(), partitions }),
            _ => Err(UsageError::new("expected TOPIC or TOPIC:0,1,2")),
        }
    }
}

impl PartitionSelection {
    fn contains(&self, placement: &Placement) -> bool {
        self.topic == placement.topic
            && (self.partitions.is_empty() || self.partitions.contains(&placement.partition))
    }
}

impl Move {
    pub(super) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let output = common.output();
        let factor = self.replication_factor.map(usize::from);
        if factor.is_some() && self.what.iter().any(|it| !it.partitions.is_empty()) {
            bail!(UsageError::new(
                "--replication-factor applies to whole topics; name no partitions"
            ));
        }
        let mut client = common.connect().await?;
        let named = BTreeSet::from_iter(self.what.iter().map(|it| it.topic.clone()));
        let topics = (!named.is_empty()).then(|| Vec::from_iter(named));
        let mut layout = client.fetch_replica_layout(topics.as_deref()).await?;
        for PartitionSelection { topic, partitions } in &self.what {
            if partitions.iter().any(|it| layout.index_of(topic, *it).is_none()) {
                bail!("topic '{topic}' has no such partition");
            }
        }
        layout.partitions.retain(|it| match topics {
            Some(_) => self.what.iter().any(|selection| selection.contains(it)),
            None => factor.is_none_or(|factor| {
                it.replicas.len() < factor
                    || it.replicas.len() == factor && layout.leaving.contains_key(&it.name())
            }),
        });
        if self.cancel {
            return self.cancel(common, &mut client, &layout).await;
        }
        if self.list {
            client.add_disks(&mut layout).await;
            return list_moves(&output, &layout);
        }
        if self.release {
            let count = layout.partitions.len();
            client.name_replicas(&layout.partitions, Origin::Release).await?;
            return Ok(output.print_json_or_message(&json!({ "released": count }), || {
                format!("released {}", plain_count_with_noun(count, "partition"))
            })?);
        }
        if let Some(missing) = self.to.iter().find(|id| layout.brokers.is_down(**id)) {
            bail!(
                "broker {missing} is not running or does not exist; run `janus brokers list` to list brokers"
            );
        }
        let shrinks = |it: &&Placement| {
            !layout.leaving.contains_key(&it.name())
                && (1..it.replicas.len()).contains(&self.to.len())
        };
        if let Some(first) = layout.partitions.iter().find(shrinks) {
            output.warn(format!(
                "--to lowers the replication factor of topic '{}' to {}; to keep it, name every replica",
                first.topic,
                self.to.len()
            ));
        }
        add_disks_or_warn(&output, &mut client, &mut layout).await;
        let (mut moves, origin) = match (factor, self.balance) {
            (Some(factor), _) => (placement::resize(&layout, factor)?, Origin::Balance),
            (None, true) => (placement::balance(&layout), Origin::Balance),
            (None, false) => (placement::assign(&layout, &self.to)?, Origin::User),
        };
        let change = match factor {
            Some(factor) => Some(
                FactorChange::check(&output, &mut client, &layout, factor, topics.is_some())
                    .await?,
            ),
            None => None,
        };
        check_target_brokers(&layout, &moves)?;
        warn_of_fewer_racks(&output, &layout, &moves);
        if self.balance {
            for id in layout.brokers_down() {
                output.warn(format!(
                    "broker {id} is down and keeps its replicas; if it is lost, run `janus brokers drain {id}`"
                ));
            }
        }
        // Include the reassignments that an interrupted command left in progress.
        let planned: BTreeSet<_> = moves.iter().map(Placement::name).collect();
        moves.splice(
            ..0,
            partitions_being_reassigned(&layout)
                .filter(|it| !planned.contains(&it.name()))
                .cloned(),
        );
        if !self.dry_run {
            let progress = output.start_spinner("reassigning");
            client.wait_policy = common.wait_policy(&progress);
            let is_chosen = origin == Origin::User
                || topics.is_some() && factor.is_some_and(|it| it < FULL_REPLICATION_FACTOR);
            if is_chosen && client.is_janus() {
                // The controller must record the choice for the partitions that already match it too.
                let moving: BTreeSet<_> = moves.iter().map(Placement::name).collect();
                let mut staying = layout.partitions.clone();
                staying.retain(|it| !moving.contains(&it.name()));
                client.name_replicas(&staying, origin).await?;
            }
            client
                .reassign_and_wait(&moves, origin, self.throttle.throttle, |it| {
                    show_progress(&progress, it)
                })
                .await?;
            // Elect preferred leaders, because the reassignment may have changed the replica order.
            client.elect_preferred_leaders(topics.as_deref()).await?;
            if let Some(change) = change {
                change.finish(&output, &mut client).await?;
            }
            progress.finish_and_clear();
        }
        let total: u64 = moves.iter().map(|it| layout.bytes_to_copy(it)).sum();
        let document = json!({ "moved": plan_json(&moves), "bytes": total, "done": !self.dry_run });
        output.print_json_or_message(&document, || {
            let moved = if self.dry_run { "would move" } else { "moved" };
            let shown = if self.dry_run {
                moves.iter().map(format_placement).collect()
            } else {
                String::new()
            };
            format!("{moved} {}{shown}", plain_count_with_noun(moves.len(), "partition"))
        })?;
        if self.dry_run && total > 0 {
            output.note(format!("the brokers would copy {}", bytes(total)));
        }
        Ok(())
    }

    async fn cancel(
        &self,
        common: &GlobalOptions,
        client: &mut Client,
        layout: &ReplicaLayout,
    ) -> Result<()> {
        let moves: Vec<&Placement> = partitions_being_reassigned(layout).collect();
        if !self.dry_run {
            client.cancel_reassignments(&Vec::from_iter(moves.iter().map(|it| it.name()))).await?;
        }
        let document =
            moves.iter().map(|it| json!({ "topic": it.topic, "partition": it.partition }));
        let document = json!({ "cancelled": document.collect::<Vec<_>>(), "done": !self.dry_run });
        Ok(common.output().print_json_or_message(&document, || {
            let cancelled = if self.dry_run { "would cancel" } else { "cancelled" };
            let lines: String = moves.iter().copied().map(format_placement).collect();
            format!("{cancelled} {}{lines}", plain_count_with_noun(moves.len(), "reassignment"))
        })?)
    }
}

fn list_moves(output: &Output, layout: &ReplicaLayout) -> Result<()> {
    let describe = |it: &Placement| {
        let name = it.name();
        let adding = layout.adding.get(&name).cloned().unwrap_or_default();
        MoveInProgress {
            bytes: layout.sizes.get(&name).map(|size| size.saturating_mul(adding.len() as u64)),
            copied_bytes: adding.values().sum(),
            adding: adding.into_keys().collect(),
            removing: layout.leaving[&name].clone(),
            replicas: it.replicas.clone(),
            topic: name.0,
            partition: name.1,
        }
    };
    let moves = Vec::from_iter(partitions_being_reassigned(layout).map(describe));
    Ok(output.print_json_or_table(&moves, || {
        let mut table =
            Table::new(["topic", "partition", "replicas", "adding", "removing", "copied", "size"]);
        let ids = |ids: &[i32]| match ids {
            [] => "-".to_owned(),
            _ => Vec::from_iter(ids.iter().map(i32::to_string)).join(","),
        };
        for it in &moves {
            table.add_row([
                it.topic.clone(),
                it.partition.to_string(),
                ids(&it.replicas),
                ids(&it.adding),
                ids(&it.removing),
                bytes(it.copied_bytes),
                it.bytes.map_or_else(|| "-".to_owned(), bytes),
            ]);
        }
        table
    })?)
}

/// Rejects duplicate or cordoned target brokers up front. The controller validates each partition
/// separately, so it would apply part of an invalid plan.
fn check_target_brokers(layout: &ReplicaLayout, moves: &[Placement]) -> Result<()> {
    for planned in moves {
        if BTreeSet::from_iter(&planned.replicas).len() < planned.replicas.len() {
            bail!("--to names a broker more than once");
        }
        // Allow a cordoned broker as a target if it still hosts this replica, and a reassignment in
        // progress is about to remove it.
        let leaving = layout.leaving.get(&planned.name());
        for id in layout.brokers_added_by(planned) {
            if !layout.brokers.is_available(id) && leaving.is_none_or(|it| !it.contains(&id)) {
                bail!(
                    "broker {id} is cordoned; choose another, or run `janus brokers uncordon {id}`"
                );
            }
        }
    }
    Ok(())
}

fn partitions_being_reassigned(layout: &ReplicaLayout) -> impl Iterator<Item = &Placement> {
    layout.partitions.iter().filter(|it| layout.leaving.contains_key(&it.name()))
}

impl Elect {
    pub(super) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let topics = self.topic.map(|topic| vec![topic]);
        let mut client = common.connect().await?;
        let ElectionResults { elected, refused } =
            client.elect_preferred_leaders(topics.as_deref()).await?;
        let document = json!({ "elected": elected, "refused": refused });
        common.output().print_json_or_message(&document, || {
            format!("{} moved to the preferred leader", plain_count_with_noun(elected, "partition"))
        })?;
        match refused.first() {
            Some(first) => bail!(
                "preferred leader election failed for {}: {first}",
                plain_count_with_noun(refused.len(), "partition")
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
        let parse = |text: &str| text.parse::<PartitionSelection>();
        let selection = |partitions: &[i32]| PartitionSelection {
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
