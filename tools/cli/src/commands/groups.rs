//! `janus groups`: consumer, share and streams groups, their members, their offsets and how far they lag.

use std::collections::BTreeMap;

use admin_client::Position;
use admin_client::groups::{Group, OffsetReset, SHARE, STREAMS, partition_names};
use anyhow::Result;
use clap::{Args, Subcommand};
use serde_json::json;
use util::text;
use util::words::plain_count_with_noun;

use crate::arguments::GlobalOptions;
use crate::output::{Output, Table};

/// List, describe and delete consumer, share and streams groups; reset their offsets
#[derive(Debug, Subcommand)]
pub(crate) enum Groups {
    List(List),
    Describe(Describe),
    Delete(Delete),
    ResetOffsets(ResetOffsets),
}

/// List groups
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus groups list")]
pub(crate) struct List {}

/// Show the committed offsets, lag and members of a group
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus groups describe billing\n  \
    janus groups describe billing --members")]
pub(crate) struct Describe {
    /// Group ID
    group: String,
    /// Show members instead of offsets
    #[arg(long)]
    members: bool,
}

/// Delete groups that have no active members
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus groups delete billing")]
pub(crate) struct Delete {
    /// IDs of the groups to delete
    #[arg(required = true)]
    groups: Vec<String>,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
}

/// Reset the offsets of an inactive group (a dry run unless --execute is given)
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  janus groups reset-offsets billing --topic orders --to earliest\n  \
    janus groups reset-offsets billing --topic orders --to -1h --execute\n  \
    janus groups reset-offsets billing --topic orders --partition 0 --to @2026-12-17T08:00 --execute"
)]
pub(crate) struct ResetOffsets {
    /// Group ID
    group: String,
    /// Topic name
    #[arg(long)]
    topic: String,
    /// Reset only this partition
    #[arg(long, value_name = "P")]
    partition: Option<i32>,
    /// New position: earliest, latest, an offset, +N or -N from the committed offset, a relative
    /// time (-1h, -90s, -2d), or a timestamp (@2026-12-17T08:00, @MILLISECONDS)
    #[arg(long, value_name = "WHERE", allow_hyphen_values = true)]
    to: Position,
    /// If the group does not exist, create it as a share group
    #[arg(long)]
    share: bool,
    /// Commit the new offsets
    #[arg(long)]
    execute: bool,
    /// Show the new offsets without committing them (default)
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
}

impl Groups {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        match self {
            Self::List(it) => it.run(common).await,
            Self::Describe(it) => it.run(common).await,
            Self::Delete(it) => it.run(common).await,
            Self::ResetOffsets(it) => it.run(common).await,
        }
    }
}

impl List {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let mut groups = BTreeMap::new();
        for (id, (broker, group)) in common.connect().await?.list_groups().await? {
            let (state, kind) = (group.group_state.to_string(), group.group_type.to_string());
            groups.insert(id, (broker, state, kind, group.protocol_type.to_string()));
        }
        let document: Vec<_> = groups
            .iter()
            .map(|(group, (coordinator, state, kind, protocol))| {
                json!({
                    "group": group,
                    "state": state,
                    "type": kind,
                    "protocol": protocol,
                    "coordinator": coordinator,
                })
            })
            .collect();
        Ok(common.output().print_json_or_table(&document, || {
            let mut table = Table::new(["group", "state", "type", "protocol", "coordinator"]);
            for (group, (broker, state, kind, protocol)) in &groups {
                let cells = [group, state, kind, protocol].map(String::clone);
                let [group, state, kind, protocol] = cells;
                table.add_row([group, state, kind, protocol, broker.to_string()]);
            }
            table
        })?)
    }
}

impl Describe {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let group = common.connect().await?.describe_group(&self.group).await?;
        Ok(common.output().print_json_or_table(&group, || match self.members {
            true if group.group_type == "consumer" => member_table_with_target_assignment(&group),
            true if group.group_type == STREAMS => member_table_with_tasks(&group),
            true => member_table(&group),
            false => offset_table(&group),
        })?)
    }
}

fn offset_table(group: &Group) -> Table {
    let position = if group.group_type == SHARE { "start" } else { "committed" };
    let mut table = Table::new(["topic", "partition", position, "end", "lag", "member"]);
    let dash = || "-".to_owned();
    let number = |value: Option<i64>| value.map_or_else(dash, |value| value.to_string());
    for it in &group.offsets {
        table.add_row([
            it.topic.clone(),
            it.partition.to_string(),
            number(it.committed),
            number(it.end),
            number(it.lag),
            it.member.clone().unwrap_or_else(dash),
        ]);
    }
    set_title_and_footer(&mut table, group);
    table
}

fn member_table(group: &Group) -> Table {
    let mut table = Table::new(["member", "client", "host", "partitions"]);
    for it in &group.members {
        let (id, client, host) = (it.id.clone(), it.client_id.clone(), it.host.clone());
        table.add_row([id, client, host, partition_names(&it.partitions).join(",")]);
    }
    set_title_and_footer(&mut table, group);
    table
}

fn member_table_with_target_assignment(group: &Group) -> Table {
    let mut table =
        Table::new(["member", "client", "host", "partitions", "target", "epoch", "protocol"]);
    for it in &group.members {
        let Some(progress) = &it.reconciliation else { continue };
        table.add_row([
            it.id.clone(),
            it.client_id.clone(),
            it.host.clone(),
            partition_names(&it.partitions).join(","),
            partition_names(&progress.target_partitions).join(","),
            progress.epoch.to_string(),
            progress.protocol.to_owned(),
        ]);
    }
    set_title_and_footer(&mut table, group);
    table
}

fn member_table_with_tasks(group: &Group) -> Table {
    let mut table = Table::new(["member", "client", "host", "process", "active", "standby"]);
    for it in &group.members {
        let Some(tasks) = &it.tasks else { continue };
        table.add_row([
            it.id.clone(),
            it.client_id.clone(),
            it.host.clone(),
            tasks.process_id.clone(),
            tasks.active_tasks.join(","),
            tasks.standby_tasks.join(","),
        ]);
    }
    set_title_and_footer(&mut table, group);
    table
}

fn set_title_and_footer(table: &mut Table, group: &Group) {
    table.set_title(format!(
        "group {}, {}, {}, coordinator {}, type {}",
        text::escape(&group.group),
        group.state,
        plain_count_with_noun(group.members.len(), "member"),
        group.coordinator,
        group.group_type
    ));
    table.set_footer(format!("total lag: {}", group.lag));
}

impl Delete {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let names = text::escape(&self.groups.join(", ")).into_owned();
        common.confirm_deletion_if_required(&names, self.yes)?;
        let mut client = common.connect().await?;
        for group in &self.groups {
            client.delete_group(group).await?;
        }
        let document = json!({ "deleted": self.groups });
        Ok(common.output().print_json_or_message(&document, || format!("deleted {names}"))?)
    }
}

impl ResetOffsets {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let mut client = common.connect().await?;
        let mut reset =
            client.plan_reset(&self.group, &self.topic, self.partition, self.to).await?;
        reset.is_share_group |= self.share;
        if self.execute {
            client.apply_reset(&self.group, &reset).await?;
        }
        show_reset(&common.output(), &reset)?;
        if !self.execute {
            common
                .output()
                .note("dry run: no offsets were changed; add --execute to apply the reset");
        }
        Ok(())
    }
}

fn show_reset(output: &Output, reset: &OffsetReset) -> Result<()> {
    let each = || {
        reset.after.iter().map(|(name, after)| {
            let (topic, partition) = name;
            (topic, partition, reset.before.get(name), after)
        })
    };
    let document = each().map(|(topic, partition, before, after)| {
        json!({ "topic": topic, "partition": partition, "before": before, "after": after })
    });
    Ok(output.print_json_or_table(&document.collect::<Vec<_>>(), || {
        let mut table = Table::new(["topic", "partition", "before", "after"]);
        for (topic, partition, before, after) in each() {
            let before = before.map_or_else(|| "-".to_owned(), i64::to_string);
            table.add_row([topic.clone(), partition.to_string(), before, after.to_string()]);
        }
        table
    })?)
}
