//! `janus backup`: saves the servers of this machine, and lists or verifies the backup of a cluster.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail};
use backup::{
    BackupOptions, BackupSet, ListedRun, Location, Selection, ServerFile, Servers, Summary,
};
use clap::Args;
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use serde_json::json;
use util::UsageError;
use util::words::{bytes, count_with_noun, duration};

use super::explain::parse_duration;
use super::reassigning::parse_rate;
use crate::arguments::GlobalOptions;
use crate::output::{Output, Table};

/// Back up this machine's running servers, or list or verify the backup of a cluster
///
/// Run it on every machine. It saves the broker's in-sync replicas and metadata, and the settings
/// and keys, and copies only what is new. The exit status is 1 if a replica could not be copied, or
/// if --verify finds the backup incomplete or corrupt.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  janus backup --to /mnt/backup/janus --no-create --rate 50MB\n  \
    janus backup --to s3://backups/janus --s3-config s3.properties\n  \
    janus backup --list /mnt/backup/janus\n  \
    janus backup --verify /mnt/backup/janus --max-age 25h"
)]
pub(crate) struct Backup {
    /// Directory, or s3://BUCKET/PREFIX, in which each machine has its part
    #[arg(long, value_name = "DIR", required_unless_present_any = ["verify", "list"])]
    to: Option<PathBuf>,
    #[command(flatten)]
    s3: S3Config,
    /// Fail if the directory of --to does not exist, as when its storage is not mounted
    #[arg(long, conflicts_with_all = ["verify", "list"])]
    no_create: bool,
    /// Bytes per second to copy, such as 50MB or 64MiB [default: no limit]
    #[arg(long, value_name = "BYTES", value_parser = parse_rate, conflicts_with_all = ["verify", "list"])]
    rate: Option<u64>,
    #[command(flatten)]
    servers: ServerFiles,
    /// Another file or directory to save; may be repeated
    #[arg(long, value_name = "PATH")]
    include: Vec<PathBuf>,
    /// How many backups of this machine to keep
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..))]
    keep: u16,
    /// How long to wait while the broker is unavailable
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_duration)]
    wait: Duration,
    /// List the runs of all machines in this directory, with their ages and sizes
    #[arg(long, value_name = "DIR", conflicts_with_all = ["to", "verify", "broker", "controller", "include", "keep", "wait", "before", "max_age"])]
    list: Option<PathBuf>,
    /// Read the parts of all machines in this directory, and check that they can be restored
    #[arg(long, value_name = "DIR", conflicts_with_all = ["to", "broker", "controller", "include", "keep", "wait"])]
    verify: Option<PathBuf>,
    /// Verify the backups that started before this time, such as 2027-01-01 or 2027-01-01T12:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "to")]
    before: Option<Timestamp>,
    /// Also fail if some partition's newest copy is older than this
    #[arg(long, value_name = "DURATION", conflicts_with = "to", value_parser = parse_duration)]
    max_age: Option<Duration>,
}

#[derive(Debug, Args)]
pub(super) struct S3Config {
    /// File with the janus.remote.* settings for a backup in S3, such as its credentials
    #[arg(long, value_name = "FILE")]
    s3_config: Option<PathBuf>,
}

impl S3Config {
    pub(super) fn locate(&self, name: &Path) -> Result<Location> {
        Location::new(name, self.s3_config.as_deref()).map_err(classify)
    }
}

#[derive(Debug, Args)]
pub(super) struct ServerFiles {
    /// Configuration file of this machine's broker [default: /etc/janus/broker.properties]
    #[arg(long, value_name = "FILE")]
    broker: Option<PathBuf>,
    /// Configuration file of this machine's controller [default: /etc/janus/controller.properties]
    #[arg(long, value_name = "FILE")]
    controller: Option<PathBuf>,
    /// An --override that the broker is started with; may be repeated
    #[arg(long, value_name = "KEY=VALUE", requires = "broker")]
    broker_override: Vec<String>,
    /// An --override that the controller is started with; may be repeated
    #[arg(long, value_name = "KEY=VALUE", requires = "controller")]
    controller_override: Vec<String>,
}

impl ServerFiles {
    pub(super) fn resolve(self) -> Result<Servers> {
        let broker = self.broker.map(|path| ServerFile { path, overrides: self.broker_override });
        let overrides = self.controller_override;
        Servers::new(broker, self.controller.map(|path| ServerFile { path, overrides }))
            .map_err(classify)
    }
}

impl Backup {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let output = common.output();
        if let Some(directory) = &self.list {
            return list(&self.s3.locate(directory)?, &output);
        }
        let Some(directory) = self.to else { return self.verify(&output) };
        let options = BackupOptions {
            location: self.s3.locate(&directory)?,
            servers: self.servers.resolve()?,
            included: self.include,
            keep: self.keep.into(),
            timeout: self.wait,
            rate: self.rate,
            creates_directory: !self.no_create,
        };
        let spinner = output.start_spinner("asking the broker what to copy");
        let progress =
            |done, total| spinner.set_message(format!("copied {done} of {total} replicas"));
        let report = backup::back_up(&options, &progress).await;
        spinner.finish_and_clear();
        let report = report.map_err(classify)?;
        report.warnings.iter().for_each(|it| output.warn(it));
        report
            .failed
            .iter()
            .for_each(|(id, reason)| output.warn(format!("cannot copy {id}: {reason}")));
        output.print_json_or_message(&report, || {
            format!(
                "saved {} with {} and {} in {}; copied {}",
                count_with_noun(report.replicas, "replica"),
                bytes(report.log_bytes),
                count_with_noun(report.files, "file"),
                report.part.display(),
                bytes(report.copied_bytes)
            )
        })?;
        if !report.failed.is_empty() {
            bail!(
                "the backup lacks {}; `janus backup --verify` shows whether other machines have copies",
                count_with_noun(report.failed.len(), "in-sync replica")
            );
        }
        Ok(())
    }

    fn verify(&self, output: &Output) -> Result<()> {
        let directory = self.verify.as_deref().expect("--to, --list or --verify is required");
        let location = self.s3.locate(directory)?;
        let set = BackupSet::open(&location, self.before, None).map_err(classify)?;
        let (selection, verdict) =
            read_backup(output, |progress| Selection::verify(&set, progress))?;
        let summary = selection.summary();
        warn_of_problems(&summary, output);
        verdict.map_err(classify)?;
        let age = Timestamp::now().duration_since(selection.complete_until());
        if self.max_age.is_some_and(|limit| age.is_positive() && age.unsigned_abs() > limit) {
            bail!(
                "the backup is complete only until {}, which is longer ago than --max-age; check \
                 that every machine's backup runs",
                summary.complete_until
            );
        }
        Ok(output
            .print_json_or_message(&summary, || describe(&summary, " is complete and intact"))?)
    }
}

fn list(location: &Location, output: &Output) -> Result<()> {
    let runs = backup::list_runs(location).map_err(classify)?;
    runs.iter().filter_map(|it| it.error.as_ref()).for_each(|it| output.warn(it));
    Ok(output.print_json_or_table(&json!({ "runs": runs }), || {
        let mut table = Table::new(["PART", "STARTED", "AGE", "REPLICAS", "SIZE", "ADDED", "NOTE"]);
        for run in &runs {
            let note = match run {
                ListedRun { error: Some(_), .. } => "unreadable",
                ListedRun { is_reduced: true, .. } => "only last copies",
                _ => "",
            };
            table.add_row([
                run.part.clone(),
                run.started.clone(),
                duration(run.age_ms.max(0).unsigned_abs()),
                run.replicas.to_string(),
                bytes(run.log_bytes),
                bytes(run.added_bytes),
                note.into(),
            ]);
        }
        table
    })?)
}

/// A date means its start in UTC, the time zone in which runs are named.
pub(super) fn parse_time(text: &str) -> Result<Timestamp, UsageError> {
    let day = || TimeZone::UTC.to_timestamp(Date::strptime("%F", text).ok()?.at(0, 0, 0, 0)).ok();
    text.parse().ok().or_else(day).ok_or_else(|| {
        UsageError::new("expected a date, or a time with its zone: 2027-01-01 or 2027-01-01T12:00Z")
    })
}

/// Shows the progress of `read`.
pub(super) fn read_backup<T>(
    output: &Output,
    read: impl FnOnce(&dyn Fn(usize, usize)) -> Result<T, backup::Error>,
) -> Result<T> {
    let spinner = output.start_spinner("reading the backup");
    let read =
        read(&|done, total| spinner.set_message(format!("read {done} of {total} partitions")));
    spinner.finish_and_clear();
    read.map_err(classify)
}

pub(super) fn warn_of_problems(summary: &Summary, output: &Output) {
    summary.warnings.iter().for_each(|it| output.warn(it));
    summary.problems.iter().for_each(|it| output.warn(it.to_string()));
}

/// `verdict` follows the name of the backup.
pub(super) fn describe(summary: &Summary, verdict: &str) -> String {
    let mut text = format!(
        "backup {} of cluster {}{verdict}: {}, {}, {}\n",
        summary.id,
        summary.cluster_id,
        count_with_noun(summary.topics, "topic"),
        count_with_noun(summary.partitions, "partition"),
        bytes(summary.log_bytes)
    );
    for (part, started) in &summary.parts {
        _ = writeln!(text, "  {part} from {started}");
    }
    text + &format!("it has {}", completeness(summary))
}

pub(super) fn completeness(summary: &Summary) -> String {
    let is_lossy =
        summary.problems.iter().any(|it| it.loses_data) || !summary.only_in_bucket.is_empty();
    let but = if is_lossy { ", except what the warnings name" } else { "" };
    format!("the records that were acknowledged before {}{but}", summary.complete_until)
}

pub(super) fn classify(error: backup::Error) -> anyhow::Error {
    match error {
        backup::Error::Usage(message) => UsageError::new(message).into(),
        // Its message includes its cause.
        other => anyhow::Error::msg(other.to_string()),
    }
}
