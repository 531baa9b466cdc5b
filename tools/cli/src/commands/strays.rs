//! `janus strays`: manages strays (logs that a broker keeps but does not serve), and followers that
//! stopped replicating to avoid losing records.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_client::{Client, Connection, Credentials};
use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::{Args, Subcommand};
use config::directory::{format_uuid, parse_uuid};
use indicatif::HumanBytes;
use metadata::Uuid;
use serde::Serialize;
use serde_json::{Value, json};
use strays::{
    BrokerStorageReport, ExistingTopic, RestoreOptions, RestorePlan, RestoreSource, StrayFilter,
    StraysRequest, plan_restore,
};

use super::status;
use crate::Inconclusive;
use crate::arguments::GlobalOptions;
use crate::output::{Table, confirm};

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// List, restore and delete records that brokers keep but do not serve
#[derive(Debug, Subcommand)]
pub(crate) enum Strays {
    List(List),
    Restore(Restore),
    Resume(Resume),
    Delete(Delete),
}

/// List stray logs (kept but not served), followers that stopped replicating, and offline replicas
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus strays list")]
pub(crate) struct List {
    /// A topic, or the directory name of one stray (unserved) log [default: all]
    name: Option<String>,
    #[command(flatten)]
    filter: StrayFilterArgs,
}

/// Restore records from stray (unserved) logs or halted followers, at their original offsets
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus strays restore orders\n  \
    janus strays restore orders --as orders-old\n  janus strays restore orders --replace")]
pub(crate) struct Restore {
    /// A topic, or the directory name of one stray (unserved) log
    name: String,
    #[command(flatten)]
    filter: StrayFilterArgs,
    /// Restore into a new topic
    #[arg(long = "as", value_name = "TOPIC", value_parser = parse_topic_name)]
    rename: Option<String>,
    /// Replace the logs of existing partitions; the replaced records are kept in stray (unserved)
    /// logs
    #[arg(long, conflicts_with = "rename")]
    replace: bool,
    /// Continue even if a broker does not respond or a partition has no stray log to restore
    #[arg(long)]
    allow_missing: bool,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

/// Resume replication on halted followers; records that the leader lacks are kept in stray
/// (unserved) logs
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus strays resume orders")]
pub(crate) struct Resume {
    #[command(flatten)]
    target: StraySelectionArgs,
}

/// Permanently delete stray logs, which brokers keep but do not serve
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus strays delete orders --broker 2")]
pub(crate) struct Delete {
    #[command(flatten)]
    target: StraySelectionArgs,
}

#[derive(Debug, Args)]
struct StraySelectionArgs {
    /// A topic, or the directory name of one stray (unserved) log
    #[arg(required_unless_present = "all")]
    name: Option<String>,
    /// Select all topics
    #[arg(long, conflicts_with = "name")]
    all: bool,
    #[command(flatten)]
    filter: StrayFilterArgs,
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
}

impl StraySelectionArgs {
    /// Fetches each broker's report, which lists its stray logs (kept but not served), followers
    /// that stopped replicating, and offline replicas. `part` selects one of these lists. Fails if
    /// that list is empty on every broker.
    async fn fetch_reports_requiring_match<T>(
        &self,
        common: &GlobalOptions,
        noun: &str,
        part: fn(&BrokerStorageReport) -> &Vec<T>,
    ) -> Result<BrokerReports> {
        let survey =
            BrokerReports::fetch(common, &self.filter.to_selection(self.name.clone())).await?;
        if survey.items_by_broker(part).is_empty() {
            survey.check_all_brokers_reported()?;
            bail!("no {noun} matches; see `janus strays list`, and add --retired for retired logs");
        }
        Ok(survey)
    }
}

#[derive(Debug, Args)]
struct StrayFilterArgs {
    /// Select only logs on this broker
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// Select only logs of this partition
    #[arg(long, value_name = "N")]
    partition: Option<i32>,
    /// Select only logs with this topic ID
    #[arg(long, value_name = "ID", value_parser = parse_topic_id, allow_hyphen_values = true)]
    topic_id: Option<Uuid>,
    /// Select the retired logs, which brokers delete by themselves, instead of the strays
    #[arg(long)]
    retired: bool,
}

impl StrayFilterArgs {
    fn to_selection(&self, name: Option<String>) -> StrayFilter {
        let Self { broker, partition, topic_id, retired } = *self;
        StrayFilter { name, topic_id, partition, broker, retired }
    }
}

pub(super) fn parse_topic_id(text: &str) -> Result<Uuid> {
    parse_uuid(text).context("expected a topic id as shown by `janus strays list`")
}

pub(super) fn parse_topic_name(text: &str) -> Result<String> {
    metadata::control::check_topic_name(text)?;
    Ok(text.to_owned())
}

impl Strays {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        match self {
            Self::List(it) => it.run(common).await,
            Self::Restore(it) => it.run(common).await,
            Self::Resume(it) => it.run(common).await,
            Self::Delete(it) => it.run(common).await,
        }
    }
}

/// The brokers' reports on the selected replicas and strays (logs kept but not served).
#[derive(Default)]
struct BrokerReports {
    reports: BTreeMap<i32, BrokerStorageReport>,
    addresses: BTreeMap<i32, String>,
    /// The error of each broker that could not be queried, by broker ID.
    failures: BTreeMap<i32, String>,
    credentials: Credentials,
    timeout: Duration,
}

impl BrokerReports {
    /// Collects the brokers' reports. Includes fenced brokers, because one with a full disk may
    /// need its stray logs deleted.
    async fn fetch(common: &GlobalOptions, selection: &StrayFilter) -> Result<Self> {
        let mut brokers = status::fetch(common).await?.brokers;
        brokers.retain(|it| selection.broker.is_none_or(|id| id == it.id));
        ensure!(!brokers.is_empty(), "no such broker; see `janus brokers list`");
        let addresses = brokers.iter().map(|it| (it.id, format!("{}:{}", it.host, it.port)));
        let timeout = common.timeout().min(admin_client::CALL_TIMEOUT);
        let mut survey = Self {
            addresses: addresses.collect(),
            credentials: common.credentials(),
            timeout,
            ..Self::default()
        };
        let requests = brokers.iter().map(|it| survey.send_to_broker(it.id, &StraysRequest::List));
        let responses = futures::future::join_all(requests).await;
        for (id, response) in brokers.iter().map(|it| it.id).zip(responses) {
            match response {
                Ok(BrokerStorageReport { broker_id: Some(other), .. }) if other != id => {
                    survey
                        .failures
                        .insert(id, format!("broker {id}: its address leads to broker {other}"));
                }
                Ok(mut report) => {
                    if selection.retired {
                        report.strays = std::mem::take(&mut report.retired);
                        (report.halted, report.offline) = Default::default();
                    }
                    report.strays.retain(|it| selection.matches_stray(id, it));
                    report.strays.sort_by_cached_key(|it| (it.topic.clone(), it.partition));
                    report.halted.retain(|it| selection.matches_halted(id, it));
                    report.offline.retain(|it| selection.matches_offline(id, it));
                    survey.reports.insert(id, report);
                }
                Err(error) => drop(survey.failures.insert(id, format!("{error:#}"))),
            }
        }
        Ok(survey)
    }

    async fn send_to_broker(
        &self,
        broker: i32,
        request: &StraysRequest,
    ) -> Result<BrokerStorageReport> {
        let sending = async {
            Connection::open(&self.addresses[&broker], &self.credentials, self.timeout)
                .await?
                .send_strays_request(request)
                .await
        };
        let response: Result<BrokerStorageReport> = sending.await;
        response.map_err(|error| anyhow!("broker {broker}: {error}"))
    }

    fn items_by_broker<T>(&self, part: fn(&BrokerStorageReport) -> &Vec<T>) -> Vec<(i32, &T)> {
        self.reports
            .iter()
            .flat_map(|(id, report)| part(report).iter().map(|it| (*id, it)))
            .collect()
    }

    fn check_all_brokers_reported(&self) -> Result<()> {
        if self.failures.is_empty() {
            return Ok(());
        }
        let failures: Vec<&str> = self.failures.values().map(String::as_str).collect();
        Err(Inconclusive(format!(
            "not all brokers reported their strays (see `janus status`): {}",
            failures.join("; ")
        ))
        .into())
    }
}

/// Converts items to JSON, adding each one's broker ID and formatting topic IDs as Kafka does.
fn to_json<T: Serialize>(items: &[(i32, &T)]) -> Vec<Value> {
    let document = |(broker, item): &(i32, &T)| {
        let mut document = json!(item);
        let topic_id = document["topic_id"].as_str().and_then(|it| it.parse::<Uuid>().ok());
        document["topic_id"] = json!(topic_id.as_ref().map(format_uuid));
        document["broker"] = json!(broker);
        document
    };
    items.iter().map(document).collect()
}

pub(super) fn format_offset_range(start: i64, end: i64) -> String {
    if start < end { format!("{start}-{}", end - 1) } else { "-".to_owned() }
}

impl List {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let survey = BrokerReports::fetch(common, &self.filter.to_selection(self.name)).await?;
        let (strays, halted, offline) = (
            survey.items_by_broker(|it| &it.strays),
            survey.items_by_broker(|it| &it.halted),
            survey.items_by_broker(|it| &it.offline),
        );
        let document = json!({
            "strays": to_json(&strays),
            "halted": to_json(&halted),
            "offline": to_json(&offline),
            "unreachable_brokers": Vec::from_iter(survey.failures.keys()),
        });
        common.output().print_json_or_table(&document, || {
            let mut table = Table::new([
                "broker",
                "partition",
                "topic id",
                "reason",
                "offsets",
                "size",
                "detail",
            ]);
            let mut row =
                |broker: &i32, topic: &str, partition: i32, id: Option<Uuid>, rest: [&str; 4]| {
                    let [reason, offsets, size, detail] = rest;
                    let id = id.as_ref().map_or("-".to_owned(), format_uuid);
                    let (broker, partition) = (broker.to_string(), format!("{topic}-{partition}"));
                    let cells: [&str; 7] =
                        [&broker, &partition, &id, reason, offsets, size, detail];
                    table.add_row(cells.map(str::to_owned));
                };
            for (broker, it) in &strays {
                let (offsets, size) = (
                    format_offset_range(it.start_offset, it.end_offset),
                    HumanBytes(it.size_bytes).to_string(),
                );
                row(
                    broker,
                    &it.topic,
                    it.partition,
                    it.topic_id,
                    [&it.reason.to_string(), &offsets, &size, &it.name],
                );
            }
            for (broker, it) in &halted {
                let offsets = format_offset_range(it.start_offset, it.end_offset);
                let advice = "the leader lacks these records; use `restore --replace` or `resume`";
                row(
                    broker,
                    &it.topic,
                    it.partition,
                    Some(it.topic_id),
                    ["halted", &offsets, "-", advice],
                );
            }
            for (broker, it) in &offline {
                row(
                    broker,
                    &it.topic,
                    it.partition,
                    Some(it.topic_id),
                    ["offline", "-", "-", &it.error],
                );
            }
            table
        })?;
        survey.check_all_brokers_reported()
    }
}

impl Restore {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let (output, selection) = (common.output(), self.filter.to_selection(Some(self.name)));
        let survey = BrokerReports::fetch(common, &selection).await?;
        if !self.allow_missing
            && let Err(error) = survey.check_all_brokers_reported()
        {
            bail!("{error}; they may have better copies, so start them or use --allow-missing");
        }
        let mut client = common.connect().await?;
        let topics = client.metadata(None).await?.topics.into_iter().filter_map(|it| {
            Some(ExistingTopic {
                name: it.name?.to_string(),
                id: it.topic_id,
                partitions: it.partitions.len() as i32,
            })
        });
        let options = RestoreOptions {
            rename: self.rename,
            replace: self.replace,
            allow_missing: self.allow_missing,
            new_topic_id: Uuid::new_v4(),
        };
        let plan =
            plan_restore(&survey.reports, &selection, &topics.collect::<Vec<_>>(), &options)?;
        let topic = parse_topic_name(&plan.topic).context("choose another name with --as")?;
        let describe = |it: &RestoreSource| {
            let offsets = format_offset_range(it.start_offset, it.end_offset);
            format!("{topic}-{} with offsets {offsets} from broker {}", it.partition, it.broker)
        };
        // With `--yes`, replace a live log with a stray (a log that is kept but not served) only if
        // the user named that stray. A replaced log becomes a stray itself, so running the command
        // twice would otherwise undo the first run.
        let mut strays = plan.replaced.iter().filter_map(|it| it.stray.as_ref());
        ensure!(
            !self.yes || strays.all(|it| selection.name.as_ref() == Some(&it.name)),
            "no halted replica matches; to replace a log with a stray, name the stray's directory \
             or omit --yes"
        );
        if !plan.replaced.is_empty() && !self.yes {
            let replaced: Vec<String> = plan.replaced.iter().map(describe).collect();
            confirm(&format!(
                "Replace {}? The displaced records become strays.",
                replaced.join(", ")
            ))?;
        }
        for (broker, request) in plan.requests() {
            survey.send_to_broker(*broker, request).await?;
        }
        wait_for_leaders(&mut client, &plan).await?;
        let aborted = abort_transactions_without_coordinator(&mut client, &plan).await?;
        let restored = || plan.replaced.iter().chain(&plan.created);
        let partitions = restored().map(|it| {
            json!({
                "partition": it.partition,
                "broker": it.broker,
                "start_offset": it.start_offset,
                "end_offset": it.end_offset,
            })
        });
        let document = json!({
            "topic": topic,
            "topic_id": format_uuid(&plan.topic_id),
            "restored": Vec::from_iter(partitions),
            "aborted_transactions": aborted,
        });
        output.print_json_or_message(&document, || {
            Vec::from_iter(restored().map(|it| format!("restored {}", describe(it)))).join("\n")
        })?;
        if aborted > 0 {
            output.note(format!(
                "aborted {aborted} open transaction{}; read those records with \
                 isolation.level=read_uncommitted",
                if aborted == 1 { "" } else { "s" }
            ));
        }
        if plan.is_new_topic {
            output.note("the topic has unlimited retention; set its configuration again");
        }
        Ok(())
    }
}

async fn wait_for_leaders(client: &mut Client, plan: &RestorePlan) -> Result<()> {
    let mut wait = client.wait_policy.start();
    loop {
        let metadata = client.metadata(Some(std::slice::from_ref(&plan.topic))).await?;
        let partitions = metadata.topics.iter().flat_map(|it| &it.partitions);
        let leaders: BTreeMap<i32, i32> =
            partitions.map(|it| (it.partition_index, it.leader_id)).collect();
        if plan.created.iter().all(|it| leaders.get(&it.partition).is_some_and(|id| *id >= 0)) {
            return Ok(());
        }
        wait.report_stall_or_time_out("the restored partitions have no leader yet")?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A coordinator sends its markers to the original topic, or has sent them to the log that was
/// replaced. Such a transaction would block `read_committed` consumers forever. Returns how many there
/// were.
async fn abort_transactions_without_coordinator(
    client: &mut Client,
    plan: &RestorePlan,
) -> Result<usize> {
    let is_renamed =
        |it: &&RestoreSource| it.stray.as_ref().is_some_and(|it| it.topic != plan.topic);
    let mut count = 0;
    for source in plan.created.iter().filter(is_renamed).chain(&plan.replaced) {
        let partition = (plan.topic.as_str().into(), source.partition);
        let abort = async {
            let open = client.hanging_transactions(Some(&partition)).await?;
            for transaction in open.iter().filter(|it| it.start_offset < source.end_offset) {
                client.abort_hanging(transaction).await?;
                count += 1;
            }
            anyhow::Ok(())
        };
        abort.await.with_context(|| {
            format!(
                "topic {} is restored, but may have open transactions; see `janus transactions \
                 list --hanging`",
                plan.topic
            )
        })?;
    }
    Ok(count)
}

impl Resume {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let survey = self
            .target
            .fetch_reports_requiring_match(common, "halted replica", |it| &it.halted)
            .await?;
        let halted = survey.items_by_broker(|it| &it.halted);
        let what = format!("{} replica{}", halted.len(), if halted.len() == 1 { "" } else { "s" });
        if !self.target.yes {
            confirm(&format!("Resume {what}? The records that the leader lacks become strays."))?;
        }
        for (broker, it) in &halted {
            survey
                .send_to_broker(
                    *broker,
                    &StraysRequest::Resume { topic_id: it.topic_id, partition: it.partition },
                )
                .await?;
        }
        let document = json!({ "resumed": to_json(&halted) });
        common.output().print_json_or_message(&document, || format!("resumed {what}"))?;
        survey.check_all_brokers_reported()
    }
}

impl Delete {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let noun = if self.target.filter.retired { "retired log" } else { "stray" };
        let survey =
            self.target.fetch_reports_requiring_match(common, noun, |it| &it.strays).await?;
        let strays = survey.items_by_broker(|it| &it.strays);
        let size =
            HumanBytes(strays.iter().map(|(_, it)| it.size_bytes).fold(0, u64::saturating_add));
        let what =
            format!("{} {noun}{} ({size})", strays.len(), if strays.len() == 1 { "" } else { "s" });
        if !self.target.yes {
            confirm(&format!("Delete {what}? There may be no other copy of these records."))?;
        }
        for (broker, stray) in &strays {
            survey.send_to_broker(*broker, &StraysRequest::Delete(stray.id())).await?;
        }
        let document = json!({ "deleted": to_json(&strays) });
        common.output().print_json_or_message(&document, || format!("deleted {what}"))?;
        survey.check_all_brokers_reported()
    }
}
