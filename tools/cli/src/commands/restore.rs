//! `janus restore`: rebuilds the servers of a lost cluster, or one topic of a running one.

use std::fmt::Write;
use std::path::PathBuf;

use anyhow::{Result, bail};
use backup::{BackupSet, Expiring, RestorePlan, Selection, TopicOptions, TopicPlan};
use clap::Args;
use jiff::Timestamp;
use metadata::migration;
use mirror::Pattern;
use serde_json::json;
use util::UsageError;
use util::words::{bytes, count_with_noun, list};

use super::backup::{
    S3Config, ServerFiles, classify, completeness, describe, parse_time, read_backup,
    warn_of_problems,
};
use super::reassigning::parse_rate;
use crate::arguments::GlobalOptions;
use crate::output::Output;

/// Restore this machine's servers from the backup of a lost cluster, or one topic
///
/// Run it on every machine before any server starts. It takes the best intact copy of each of the
/// machine's partitions, and changes nothing if records would be lost, or if a directory has data.
/// With --topic, run it once: it adds that topic to the running cluster.
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  janus restore --from /mnt/backup/janus --part broker-1 --files saved\n  \
    janus restore --from /mnt/backup/janus\n  \
    janus restore --from /mnt/backup/janus --topic orders --groups"
)]
pub(crate) struct Restore {
    /// Directory, or s3://BUCKET/PREFIX, with the parts of all machines
    #[arg(long, value_name = "DIR")]
    from: PathBuf,
    #[command(flatten)]
    s3: S3Config,
    #[command(flatten)]
    servers: ServerFiles,
    /// Use the backups that started before this time, such as 2027-01-01 or 2027-01-01T12:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    before: Option<Timestamp>,
    /// Brokers and controllers that will not return; must be the same on all machines
    #[arg(long, value_name = "ID,...", value_delimiter = ',', conflicts_with = "files")]
    without: Vec<i32>,
    /// Continue although the backup lacks records or metadata
    #[arg(long, conflicts_with = "files")]
    accept_data_loss: bool,
    /// Let the brokers delete the records and offsets that are past their retention
    #[arg(long, conflicts_with = "files")]
    accept_expiration: bool,
    /// Only write the settings and keys of --part below this new directory
    #[arg(long, value_name = "DIR", requires = "part", conflicts_with_all = ["broker", "controller"])]
    files: Option<PathBuf>,
    /// The part of the machine that this one replaces, such as broker-1
    #[arg(long, value_name = "NAME", requires = "files")]
    part: Option<String>,
    /// Restore only this topic, into the running cluster
    #[arg(long, value_name = "TOPIC", conflicts_with_all = ["broker", "controller", "without", "files"])]
    topic: Option<String>,
    /// Name of the restored topic [default: its former name]
    #[arg(long = "as", value_name = "NAME", requires = "topic")]
    name: Option<String>,
    /// Also restore the topic's committed offsets, of all groups or of those that match
    #[arg(long, value_name = "REGEX", num_args = 0..=1, default_missing_value = backup::ALL_GROUPS, requires = "topic")]
    groups: Option<Pattern>,
    /// Number of replicas of the restored topic [default: as many as it had]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..), requires = "topic")]
    replication_factor: Option<i16>,
    /// Bytes per second to write to the topic, such as 50MB or 64MiB [default: no limit]
    #[arg(long, value_name = "BYTES", value_parser = parse_rate, requires = "topic")]
    rate: Option<u64>,
}

impl Restore {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        let output = common.output();
        if let Some(topic) = &self.topic {
            return self.restore_topic(topic, common).await;
        }
        let (Some(out), Some(part)) = (&self.files, &self.part) else {
            return self.restore_servers(&output);
        };
        let location = self.s3.locate(&self.from)?;
        let (files, warnings) =
            backup::extract_files(&location, part, self.before, out).map_err(classify)?;
        warnings.iter().for_each(|it| output.warn(it));
        Ok(output.print_json_or_message(&json!({ "files": files }), || {
            format!("wrote {} below {}", count_with_noun(files.len(), "file"), out.display())
        })?)
    }

    fn restore_servers(self, output: &Output) -> Result<()> {
        startup::close_new_files_to_other_users();
        let servers = self.servers.resolve()?;
        let set = BackupSet::open(&self.s3.locate(&self.from)?, self.before, None)
            .and_then(|it| it.with_users(&servers, self.accept_data_loss))
            .and_then(|it| it.without_servers(&self.without.into_iter().collect()))
            .map_err(classify)?;
        if let Some(obstacle) = migration::obstacles(set.metadata()).pop() {
            bail!(
                "the backup cannot be migrated, so restore it with the release that wrote it: {obstacle}"
            );
        }
        for effect in migration::effects(set.metadata(), None) {
            output.warn(format!("the backup is migrated, so {effect}"));
        }
        let plan = read_backup(output, |progress| RestorePlan::new(&set, &servers, progress))?;
        check_losses(&plan.selection, self.accept_data_loss, output)?;
        let spinner = output.start_spinner("restoring");
        let progress =
            |done, total| spinner.set_message(format!("restored {done} of {total} replicas"));
        let restored = plan.execute(!self.accept_expiration, &progress);
        spinner.finish_and_clear();
        let (restored, summary) = (restored.map_err(classify)?, plan.selection.summary());
        warn_of_expiration(&plan.expiring, output);
        if !plan.expiring.is_empty() && !self.accept_expiration {
            output.warn(
                "the cluster starts with expiration paused, so these stay; raise the retention of \
                 what you need, and then run `janus config unset broker default \
                 janus.expiration.paused`",
            );
        }
        let document = json!({ "backup": summary, "servers": restored, "expiring": plan.expiring });
        Ok(output.print_json_or_message(&document, || {
            restored.iter().fold(describe(&summary, ""), |mut text, it| {
                _ = write!(text, "\nrestored {}", it.server);
                if it.replicas > 0 {
                    _ = write!(
                        text,
                        ": {}; aborted {}, moved back {}",
                        count_with_noun(it.replicas, "replica"),
                        count_with_noun(it.aborted_transactions, "open transaction"),
                        count_with_noun(it.corrected_offsets, "committed offset")
                    );
                }
                text
            })
        })?)
    }

    async fn restore_topic(&self, topic: &str, common: &GlobalOptions) -> Result<()> {
        let (output, name) = (common.output(), self.name.as_deref().unwrap_or(topic));
        metadata::control::check_topic_name(name).map_err(|it| UsageError::new(it.to_string()))?;
        common.load_credentials()?;
        let cluster = common.bootstrap()?;
        let options = TopicOptions {
            topic: topic.into(),
            name: name.into(),
            groups: self.groups.clone(),
            replication_factor: self.replication_factor,
            rate: self.rate,
            keeps_expired: !self.accept_expiration,
        };
        let location = self.s3.locate(&self.from)?;
        let set = BackupSet::open(&location, self.before, Some(topic)).map_err(classify)?;
        let plan = read_backup(&output, |progress| TopicPlan::new(&set, &options, progress))?;
        check_losses(&plan.selection, self.accept_data_loss, &output)?;
        let spinner = output.start_spinner("restoring");
        let progress =
            |done, total| spinner.set_message(format!("restored {done} of {total} partitions"));
        let restored = plan.execute(&cluster, common.wait_policy(&spinner), &progress).await;
        spinner.finish_and_clear();
        let (restored, summary) = (restored.map_err(classify)?, plan.selection.summary());
        warn_of_expiration(&restored.expiring, &output);
        if let Some(ms) = restored.suspended_retention_ms {
            output.warn(format!(
                "the topic has retention.ms=-1, so these stay; to let them expire, run `janus config \
                 set topic {name} retention.ms={ms}`"
            ));
        }
        output.print_json_or_message(&json!({ "backup": summary, "topic": restored }), || {
            format!(
                "restored topic {name}: {}, {}, the offsets of {}; aborted {}\nit has {}",
                count_with_noun(restored.partitions, "partition"),
                bytes(restored.log_bytes),
                count_with_noun(restored.groups.len(), "group"),
                count_with_noun(restored.aborted_transactions, "open transaction"),
                completeness(&summary)
            )
        })?;
        for it in &restored.uncommitted_offsets {
            output.warn(format!(
                "group {} was at offset {} of {name}-{}",
                it.group, it.offset, it.partition
            ));
        }
        if !restored.uncommitted_offsets.is_empty() {
            bail!(
                "the topic is restored, but not these offsets, because their groups have members \
                 now; stop those, and set the offsets with `janus groups reset-offsets`"
            );
        }
        Ok(())
    }
}

fn check_losses(selection: &Selection<'_>, is_accepted: bool, output: &Output) -> Result<()> {
    warn_of_problems(&selection.summary(), output);
    match is_accepted {
        true => Ok(()),
        false => selection.check_nothing_is_lost().map_err(classify),
    }
}

fn warn_of_expiration(expiring: &Expiring, output: &Output) {
    for (topic, partitions) in &expiring.records {
        let offsets: i64 = partitions.values().map(|(from, to)| to - from).sum();
        output.warn(format!(
            "topic {topic} has up to {} past its retention, in {}",
            count_with_noun(offsets, "record"),
            count_with_noun(partitions.len(), "partition")
        ));
    }
    for (group, topics) in &expiring.offsets {
        output.warn(format!(
            "group {group} has offsets past offsets.retention.minutes, in {}",
            list(topics)
        ));
    }
}
