//! `janus adopt`: migrates an Apache Kafka cluster to Janus in place, or rolls the migration back.

use std::path::PathBuf;

use adopt::{ClientVisibleSnapshot, KafkaConfig, ReplacementServers, Report};
use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use serde_json::json;
use util::words::plain_count_with_noun;
use util::{UsageError, text};

use super::voters::parse_voter;
use crate::AlreadyReported;
use crate::arguments::GlobalOptions;

const DIFFERENCES_SHOWN: usize = 50;

/// Migrate an Apache Kafka cluster to Janus in place, or roll the migration back
#[derive(Debug, Subcommand)]
pub(crate) enum Adopt {
    Plan(Plan),
    Prepare(Prepare),
    Verify(Verify),
    Undo(Undo),
}

/// Check whether Janus can replace the Kafka server on this machine; changes nothing
///
/// The exit status is 1 if a problem blocks the migration.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus adopt plan --config /etc/kafka/server.properties")]
pub(crate) struct Plan {
    /// The Kafka server's configuration file
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// Add or override a setting from the --config file; an empty value removes it
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
}

/// Write this machine's configuration files, and give the stopped Kafka server's directories to Janus
///
/// Needs the cluster secret as --secret-file, at the path where the servers will read it.
#[derive(Debug, Args)]
#[command(
    after_help = "Example:\n  janus adopt prepare --config /etc/kafka/server.properties \\\n    \
    --controllers 101@node1:9093,102@node2:9093,103@node3:9093 --controller 101 \\\n    \
    --secret-file /etc/janus/secret"
)]
pub(crate) struct Prepare {
    #[command(flatten)]
    source: Plan,
    /// All controllers of the cluster, with IDs that no broker has; must be the same on all machines
    #[arg(long, value_name = "ID@HOST:PORT,...", value_delimiter = ',', required = true, value_parser = parse_voter)]
    controllers: Vec<(i32, String)>,
    /// ID of the controller in --controllers that runs on this machine, if any; when migrating from
    /// KRaft, it replaces this machine's voter
    #[arg(long, value_name = "ID")]
    controller: Option<i32>,
    /// Data directory of the controller given by --controller
    #[arg(long, value_name = "DIR", default_value = "/var/lib/janus/controller")]
    controller_dir: PathBuf,
    /// Directory for broker.properties and controller.properties
    #[arg(long, value_name = "DIR", default_value = "/etc/janus")]
    out: PathBuf,
}

/// Give the stopped Janus server's directories back to Apache Kafka
///
/// Lists any data that Kafka could not read. If a problem blocks the rollback, nothing is changed
/// and the exit status is 1. A cluster can return to KRaft only until its first Janus broker
/// starts.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus adopt undo --config /etc/janus/broker.properties")]
pub(crate) struct Undo {
    /// Configuration file of the Janus broker or, when returning to KRaft, of the Kafka server
    #[arg(long, value_name = "FILE")]
    config: PathBuf,
    /// ZooKeeper connection string [default: zookeeper.connect in the --config file]
    #[arg(long, value_name = "HOST:PORT,.../CHROOT")]
    zookeeper: Option<String>,
    /// Run the checks without changing anything; works while the cluster is running
    #[arg(long)]
    dry_run: bool,
}

/// Save a snapshot of a running cluster's client-visible state, or compare the cluster with one
///
/// Compares topics, assignments, dynamic configuration, ACLs, users and quotas, and the checksum of
/// the last recorded batch of each partition. Log ends and committed offsets may have advanced. The
/// exit status is 1 if anything differs.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  janus adopt verify --save before.json\n  janus adopt verify --against before.json"
)]
#[group(required = true, multiple = false)]
pub(crate) struct Verify {
    /// Save a snapshot of the cluster to this new file
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
    /// Compare the cluster with the snapshot in this file
    #[arg(long, value_name = "FILE")]
    against: Option<PathBuf>,
}

impl Adopt {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let report = match self {
            Self::Plan(it) => adopt::check_adoptable(&it.into()).await?,
            Self::Prepare(it) => it.run(common).await?,
            Self::Verify(it) => return it.run(common).await,
            Self::Undo(it) => adopt::undo(&it.config, it.zookeeper.as_deref(), it.dry_run).await?,
        };
        print_report_and_fail_if_blocked(common, report)
    }
}

impl From<Plan> for KafkaConfig {
    fn from(plan: Plan) -> Self {
        Self { file: plan.config, overrides: plan.set }
    }
}

impl Prepare {
    async fn run(self, common: &GlobalOptions) -> Result<Report> {
        let secret_file = common.absolute_secret_file()?.ok_or_else(|| {
            UsageError::new(
                "--secret-file is required; generate one with `head -c 32 /dev/urandom | base64`, and copy it to \
                 every machine",
            )
        })?;
        let Self { source, controllers, controller, controller_dir, out } = self;
        let target =
            ReplacementServers { controllers, controller, controller_dir, secret_file, out };
        adopt::prepare(&source.into(), &target).await
    }
}

impl Verify {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let read = |path: &PathBuf| -> Result<ClientVisibleSnapshot> {
            serde_json::from_str(&text::read(path)?).map_err(|error| {
                let path = path.display();
                UsageError::new(format!("{path} is not from `janus adopt verify --save`: {error}"))
                    .into()
            })
        };
        let before = self.against.as_ref().map(read).transpose()?;
        common.load_credentials()?;
        let now =
            ClientVisibleSnapshot::take(&mut common.connect().await?, before.as_ref()).await?;
        let counts = now.format_counts();
        if let Some(path) = &self.save {
            util::atomic_file::save_new(path, &serde_json::to_vec_pretty(&now)?)
                .with_context(|| format!("cannot create {}", path.display()))?;
            return Ok(common
                .output()
                .print_json_or_message(&json!({ "saved": path }), || format!("saved {counts}"))?);
        }
        let differences = before.unwrap_or_default().differences(&now);
        let document = json!({ "equal": differences.is_empty(), "differences": differences });
        common.output().print_json_or_message(&document, || match differences.len() {
            0 => format!("no differences in {counts}"),
            count => {
                let shown = differences[..count.min(DIFFERENCES_SHOWN)].join("\n");
                format!("{shown}\n{}", plain_count_with_noun(count, "difference"))
            }
        })?;
        if differences.is_empty() { Ok(()) } else { Err(AlreadyReported.into()) }
    }
}

fn print_report_and_fail_if_blocked(
    common: &GlobalOptions,
    Report { blockers, warnings, summary }: Report,
) -> Result<()> {
    let is_ready = blockers.is_empty();
    let document = json!({ "ready": is_ready, "blockers": blockers, "warnings": warnings });
    common.output().print_json_or_message(&document, || {
        let warnings = warnings.iter().map(|it| format!("warning: {it}"));
        let blockers = blockers.iter().map(|it| format!("blocked: {it}"));
        Vec::from_iter(warnings.chain(blockers).chain([summary])).join("\n")
    })?;
    if is_ready { Ok(()) } else { Err(AlreadyReported.into()) }
}
