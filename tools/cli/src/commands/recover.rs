//! The flags, confirmation prompt and report of `janus mode recover` and `janus quorum recover`.
//! The `recovery` crate implements the recovery itself.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use indicatif::ProgressBar;
use recovery::{
    ControllerConnector, ExportedMetadata, Operator, Options, Plan, Report, WaitingPartition,
};
use util::words::plain_count_with_noun;

use super::metadata::read_export;
use super::voters::ControllerFlags;
use crate::AlreadyReported;
use crate::arguments::GlobalOptions;
use crate::output::{Output, confirm, print_stderr};

/// The maximum number of partitions listed in one output line. The JSON report lists all.
const NAMED_MAX: usize = 10;

#[derive(Debug, Args)]
pub(super) struct RecoverOptions {
    /// Do not ask for confirmation
    #[arg(short, long)]
    yes: bool,
    /// Show the recovery plan without changing anything
    #[arg(long)]
    dry_run: bool,
    /// A file from `janus metadata export`, to consider along with the servers' copies of the
    /// metadata
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    /// Metadata copy to recover from instead of the best one, such as broker-1, controller-101 or
    /// export; `logs` rebuilds the metadata from the partition logs
    #[arg(long = "use", value_name = "COPY")]
    copy: Option<String>,
    /// Elect leaders without waiting for replicas that are down or have lost their logs
    #[arg(long)]
    accept_data_loss: bool,
    #[command(flatten)]
    controllers: ControllerFlags,
}

pub(super) async fn recover(common: &GlobalOptions, flags: RecoverOptions) -> Result<()> {
    let output = common.output();
    let export = flags.from.as_ref().map(|path| {
        let (header, image) = read_export(path)?;
        anyhow::Ok(ExportedMetadata {
            name: path.display().to_string(),
            position: header.position(),
            image,
        })
    });
    let export = export.transpose()?;
    let cluster = find_cluster(common, &flags, export.as_ref()).await?;
    let options =
        Options { export, copy: flags.copy.clone(), accept_data_loss: flags.accept_data_loss };
    let progress = output.start_spinner("recovering");
    let mut terminal =
        TerminalOperator { flags: &flags, output, progress, plan: None, confirmed: Ok(()) };
    let result = recovery::recover(&cluster, &options, &mut terminal).await;
    terminal.progress.finish_and_clear();
    if let Some(plan) = terminal.plan.filter(|_| flags.dry_run) {
        return Ok(
            output.print_json_or_message(&plan, || format_plan(&plan, flags.accept_data_loss))?
        );
    }
    terminal.confirmed?;
    let report = result?;
    output.print_json_or_message(&report, || summarize(&report))?;
    if flags.accept_data_loss && !report.silent_brokers.is_empty() {
        output.note(
            "a partition with fewer running replicas than min.insync.replicas rejects acks=all and hides its newest \
             records from consumers; `janus status` lists them: replace the brokers, or lower that setting",
        );
    }
    if !report.given_up.is_empty() && report.voters.len() < 3 {
        output.note("the quorum tolerates no failure until it has three voters");
    }
    for id in &report.given_up {
        let endpoint = &cluster.controllers[id];
        output.note(format!(
            "when controller {id} is running again, run `janus quorum add {id}@{endpoint}`"
        ));
    }
    if report.result == "recovered" { Ok(()) } else { Err(AlreadyReported.into()) }
}

async fn find_cluster(
    common: &GlobalOptions,
    flags: &RecoverOptions,
    export: Option<&ExportedMetadata>,
) -> Result<ControllerConnector> {
    let exported = export.and_then(|it| it.image.cluster_id.as_deref());
    Ok(flags.controllers.find(common, exported).await?.to_recovery_cluster())
}

struct TerminalOperator<'a> {
    flags: &'a RecoverOptions,
    output: Output,
    progress: ProgressBar,
    plan: Option<Plan>,
    confirmed: Result<()>,
}

impl Operator for TerminalOperator<'_> {
    fn show(&mut self, plan: &Plan) {
        self.plan = Some(plan.clone());
        // Print the recovery plan even with `--quiet` if the user will be asked to confirm it.
        if !self.flags.dry_run && (self.output.wants_notes() || !self.flags.yes) {
            self.progress.suspend(|| print_stderr(&format_plan(plan, self.flags.accept_data_loss)));
        }
    }

    fn confirm(&mut self, plan: &Plan) -> bool {
        if self.flags.dry_run || self.flags.yes {
            return !self.flags.dry_run;
        }
        let question = match plan.replaces_store {
            true => {
                "If the store is only down or misconfigured, fix that instead. Replace it permanently?"
            }
            false => "Recover these partitions?",
        };
        self.confirmed = self.progress.suspend(|| confirm(question));
        self.confirmed.is_ok()
    }

    fn report_progress(&mut self, step: &str) {
        self.progress.set_message(step.to_owned());
    }
}

fn format_plan(plan: &Plan, accept_data_loss: bool) -> String {
    let mut lines = vec!["copies of the metadata:".to_owned()];
    lines.extend(plan.copies.iter().map(|it| {
        format!(
            "  {:<22} epoch {}.{}, offset {}, {}, {}: {}",
            it.name,
            it.generation,
            it.term,
            it.offset,
            plain_count_with_noun(it.topics, "topic"),
            plain_count_with_noun(it.partitions, "partition"),
            it.status
        )
    }));
    for (role, ids) in
        [("controllers", &plan.silent_controllers), ("brokers", &plan.silent_brokers)]
    {
        if !ids.is_empty() {
            lines.push(format!("no report from {role} {ids:?}"));
        }
    }
    lines.push(match plan.replaces_store {
        true => "the store will be replaced by a new raft quorum with the chosen copy".into(),
        false => "the store is intact and will be kept".into(),
    });
    for it in
        plan.copies.iter().filter(|it| it.status == "diverged" && it.name.starts_with("broker"))
    {
        lines.push(format!(
            "WARNING: {} followed another history and may have other records at the same offsets; read \"Restored \
             backup\" in docs/operations/recovery.md first",
            it.name
        ));
    }
    if plan.copies.iter().any(|it| it.status == "chosen" && it.name == "logs") {
        lines.push(
            "WARNING: the logs have no users, ACLs or quotas, so all SCRAM logins will fail; read \"If no copy is \
             left\" in docs/operations/recovery.md first"
                .into(),
        );
    }
    for it in &plan.restored_topics {
        let configuration = match &it.configuration_from {
            Some(copy) => format!("the configuration in copy {copy}"),
            None => "unlimited retention, because its configuration is lost".into(),
        };
        let (topic, partitions) = (it.topic.escape_debug(), it.partitions);
        lines.push(format!(
            "topic {topic} will be restored with {} and {configuration}",
            plain_count_with_noun(partitions, "partition")
        ));
    }
    if !plan.restored_topics.is_empty() {
        lines.push("restored topics may have missed transaction markers; afterwards, run `janus transactions list --hanging`".into());
    }
    lines.extend(plan.migration.iter().map(|it| format!("WARNING: the copy is migrated, so {it}")));
    for it in &plan.omitted_configs {
        let (topic, copy, values) = (&it.topic, &it.copy, &it.values);
        lines.push(format!("topic {topic} has another configuration in copy {copy}, of which only a longer retention is applied: {values:?}"));
    }
    for it in plan.omitted_access.iter().take(NAMED_MAX) {
        let (subject, copy) = (it.subject.escape_debug(), &it.copy);
        let is_superseded =
            plan.copies.iter().any(|it| it.name == *copy && it.status == "superseded");
        lines.push(match is_superseded {
            true => format!("copy {copy} from before an earlier recovery differs in {subject}; unless you changed that since, repeat any revocation"),
            false => format!("WARNING: copy {copy} has a change to {subject} that is not applied; check it and repeat any revocation"),
        });
    }
    if plan.omitted_access.len() > NAMED_MAX {
        lines.push("WARNING: more users and ACLs differ; --dry-run -o json lists all".into());
    }
    for it in &plan.omitted_topics {
        lines.push(format!(
            "topic {} will not be restored: {}",
            it.topic.escape_debug(),
            it.reason.escape_debug()
        ));
    }
    lines.extend(format_waiting_partitions(
        &plan.waiting,
        if accept_data_loss {
            "will LOSE any records that exist only on"
        } else {
            "will wait for the logs of"
        },
    ));
    lines.join("\n")
}

fn summarize(report: &Report) -> String {
    let Report { mode, generation, from, topics, partitions, .. } = report;
    let state = format!(
        "{mode} mode, generation {generation}, {}, {}, {} offline",
        plain_count_with_noun(topics, "topic"),
        plain_count_with_noun(partitions, "partition"),
        report.waiting.len()
    );
    let mut lines = vec![match report.store_replaced {
        true => {
            format!("recovered from {from}: {state}\nmay be missing: {}", report.may_be_missing)
        }
        false => format!("kept the store: {state}"),
    }];
    lines.extend(format_waiting_partitions(&report.waiting, "waiting for the logs of"));
    // Advise starting the missing brokers, unless all partitions that wait for them belong to
    // topics that the recovery omitted. The recovery plan, printed earlier, already covers those
    // topics.
    let is_omitted = |it: &WaitingPartition| {
        report.omitted_topics.iter().any(|omitted| omitted.topic == it.topic)
    };
    if !report.waiting.iter().all(is_omitted) {
        lines.push(
            "start these brokers with their disks; if the disks are lost, run \
             `janus mode recover --accept-data-loss`"
                .into(),
        );
    }
    if !report.silent_brokers.is_empty() {
        lines.push(format!(
            "brokers {:?} may have topics that the metadata lacks: run this command again when they are back",
            report.silent_brokers
        ));
    }
    lines.join("\n")
}

/// Lists the partitions that cannot be recovered until certain brokers return, with one line for
/// each set of brokers.
fn format_waiting_partitions(waiting: &[WaitingPartition], verb: &str) -> Vec<String> {
    let mut groups: BTreeMap<Vec<i32>, Vec<String>> = BTreeMap::new();
    for WaitingPartition { topic, partition, brokers } in waiting {
        groups
            .entry(brokers.clone())
            .or_default()
            .push(format!("{}-{partition}", topic.escape_debug()));
    }
    let line = |(brokers, mut names): (Vec<i32>, Vec<String>)| {
        let count = names.len();
        if count > NAMED_MAX {
            names.truncate(NAMED_MAX);
            names.push("...".into());
        }
        format!(
            "{} {verb} brokers {brokers:?}: {}",
            plain_count_with_noun(count, "partition"),
            names.join(", ")
        )
    };
    groups.into_iter().map(line).collect()
}
