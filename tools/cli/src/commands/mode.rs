//! `janus mode`: shows a cluster's metadata mode, and switches it live.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::{Args, Subcommand};
use futures::future::join_all;
use grpc::client::ControllerClient;
use grpc::{ChangeModeReply, ChangeModeRequest, DescribeModeReply, DescribeModeRequest};
use health::Mode as To;
use local_cluster::OutdatedLine;
use metadata::Mode;
use metadata::switch::StoreHint;
use serde::Serialize;
use util::wait_limit;
use util::words::plain_count_with_noun;

use super::recover::{RecoverOptions, recover};
use super::voters::{ControllerFlags, Controllers};
use crate::arguments::GlobalOptions;
use crate::output::Table;

const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to retry while no controller responds, because a machine may stall briefly.
const ANSWERED_WITHIN: Duration = Duration::from_secs(5);
/// The timeout of the ChangeMode request. It is long enough for the precondition checks, which
/// contact every controller and ZooKeeper.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
const NAME_ENSEMBLE: &str = "specify the ensemble with --zookeeper HOST:PORT,...";
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long to wait after a mode switch for the new active controller's first response. The wait is
/// needed only to report how long metadata changes were blocked.
const FIRST_ANSWER_WITHIN: Duration = Duration::from_secs(5);

/// Show or switch the coordination mode of a running cluster
#[derive(Debug, Subcommand)]
pub(crate) enum ModeCommand {
    Status(ModeStatusCommand),
    Plan(ModePlanCommand),
    Switch(ModeSwitchCommand),
    Abort(ModeAbortCommand),
    Recover(ModeRecoverCommand),
}

/// Show the current mode and the progress of a switch
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus mode status")]
pub(crate) struct ModeStatusCommand {
    /// Update the controller configuration files of a local cluster after a switch
    #[arg(long)]
    write: bool,
}

/// Check the preconditions for a mode switch without changing anything
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus mode plan --to zookeeper --zookeeper zk1:2181,zk2:2181")]
pub(crate) struct ModePlanCommand {
    #[command(flatten)]
    target: TargetModeArgs,
}

/// Migrate the cluster to the other coordination mode without downtime
///
/// After --timeout, the switch continues unless you run `janus mode abort`.
#[derive(Debug, Args)]
#[command(after_help = "Servers are not restarted. For a local cluster, a ZooKeeper ensemble is \
                  started if needed.\n\nExamples:\n  janus mode switch --to zookeeper\n  janus \
                  mode switch --to raft")]
pub(crate) struct ModeSwitchCommand {
    #[command(flatten)]
    target: TargetModeArgs,
}

/// Abort a mode switch that has not been committed
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  janus mode abort")]
pub(crate) struct ModeAbortCommand {
    #[command(flatten)]
    controllers: ControllerFlags,
}

/// Recover from a lost or rejected metadata store, or from lost broker disks
#[derive(Debug, Args)]
#[command(
    after_help = "The running controllers form a new quorum from the most recent copy of the \
                  metadata on any server. The recovered cluster runs in raft mode.\n\nExample:\n  \
                  janus mode recover"
)]
pub(crate) struct ModeRecoverCommand {
    #[command(flatten)]
    options: RecoverOptions,
}

#[derive(Debug, Args)]
struct TargetModeArgs {
    /// Target mode
    #[arg(long, value_enum)]
    to: To,
    /// ZooKeeper connection string, for `--to zookeeper`
    #[arg(long, value_name = "HOST:PORT,...")]
    zookeeper: Option<String>,
}

#[derive(Debug, Serialize)]
struct Status {
    mode: Mode,
    generation: u32,
    active: Option<i32>,
    /// The ZooKeeper connection string, if the cluster uses ZooKeeper.
    zookeeper: Option<String>,
    /// The mode switch in progress, if any.
    switch: Option<SwitchProgress>,
    /// How long the last mode switch blocked metadata changes, in milliseconds. `None` unless the
    /// active controller took part in that switch.
    freeze_ms: Option<i64>,
    controllers: Vec<ControllerMode>,
    /// Lines of the controllers' configuration files that a mode switch has made obsolete. They do
    /// not prevent a controller from starting.
    outdated: Vec<OutdatedLine>,
}

#[derive(Debug, Serialize)]
struct SwitchProgress {
    to: Mode,
    decided_offset: u64,
    copied_offset: u64,
    records_copied: u64,
    waits_for: Option<String>,
}

#[derive(Debug, Serialize)]
struct ControllerMode {
    id: i32,
    mode: Mode,
    generation: u32,
}

#[derive(Debug, Serialize)]
struct PreconditionReport {
    to: String,
    possible: bool,
    preconditions: Vec<Precondition>,
    /// The voters of the new quorum, for a switch to raft.
    voters: Vec<i32>,
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Precondition {
    name: String,
    /// Why the precondition for a mode switch is not met, or `None` if it is met.
    problem: Option<String>,
}

/// The result of a completed switch between ZooKeeper mode and raft mode.
#[derive(Debug, Serialize)]
pub(super) struct SwitchReport {
    from: Mode,
    to: Mode,
    generation: u32,
    result: &'static str,
    /// How long metadata changes were blocked: from the last command processed in the old mode to
    /// the first response in the new mode.
    freeze_ms: Option<i64>,
    /// The number of metadata changes that the mode switch delayed and that were retried.
    queued: i64,
    leaderless_partitions: i64,
    records_copied: u64,
    image_hash: String,
    /// The voters that the new quorum was seen to have, after a switch to raft.
    voters: Vec<i32>,
    pub(super) warnings: Vec<String>,
}

impl ModeCommand {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        match self {
            Self::Status(command) => command.run(common).await,
            Self::Plan(command) => command.run(common).await,
            Self::Switch(command) => command.run(common).await,
            Self::Recover(command) => recover(common, command.options).await,
            Self::Abort(command) => {
                let controllers = command.controllers.find(common, None).await?;
                let before = ModeResponses::fetch(&controllers).await?;
                change_mode(&controllers, "", "", false).await?;
                let after = ModeResponses::fetch(&controllers).await?.hint;
                if after.generation > before.hint.generation {
                    bail!(
                        "cannot abort: the cluster has already switched to {} mode",
                        after.home.mode()
                    );
                }
                let document = serde_json::json!({ "aborted": before.hint.target.is_some() });
                Ok(common.output().print_json_or_message(&document, || {
                    match before.hint.target {
                        Some(target) => format!("cancelled the switch to {}", target.mode()),
                        None => "no switch is in progress".into(),
                    }
                })?)
            }
        }
    }
}

impl ModeStatusCommand {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let local = common.selected_local_cluster()?;
        if self.write && local.is_none() {
            let reason = "--write requires a local cluster; for a remote cluster, update \
                          zookeeper.connect or controller.quorum.voters manually";
            return Err(util::UsageError::new(reason).into());
        }
        let mut status = ModeResponses::fetch(&Controllers::find(common).await?).await?.status();
        if let Some(cluster) = local {
            status.outdated = cluster.find_or_fix_outdated_config_lines(self.write)?;
        }
        common.output().print_json_or_table(&status, || table(&status))?;
        if self.write && !status.outdated.is_empty() {
            common.output().note("the outdated settings were replaced");
        }
        Ok(())
    }
}

/// Warns of a likely mistake in `--zookeeper`. The controllers reject an invalid value.
fn warn_about_connect_string(connect: String, common: &GlobalOptions) -> String {
    if let Some(warning) = config::address::ZooKeeperConnectString::parse(&connect)
        .ok()
        .and_then(|it| it.comma_in_chroot_warning())
    {
        common.output().warn(format!("--zookeeper: {warning}"));
    }
    connect
}

impl ModePlanCommand {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let controllers = Controllers::find(common).await?;
        let connect = match self.target.zookeeper {
            Some(connect) => warn_about_connect_string(connect, common),
            // Without `--zookeeper`, use the cluster's current ZooKeeper connection string, if any.
            // `janus mode plan` can then report that the cluster is already in ZooKeeper mode.
            None if self.target.to == To::ZooKeeper => {
                ModeResponses::fetch(&controllers).await?.hint.home.zookeeper_connect().to_owned()
            }
            None => String::new(),
        };
        if self.target.to == To::ZooKeeper && connect.is_empty() {
            if common.selected_local_cluster()?.is_none() {
                return Err(util::UsageError::new(NAME_ENSEMBLE).into());
            }
            common.output().note("the switch will start a ZooKeeper ensemble on this machine");
        }
        let reply = change_mode(&controllers, &self.target.to.to_string(), &connect, true).await?;
        let plan = PreconditionReport::new(self.target.to, reply);
        common.output().print_json_or_table(&plan, || plan.table())?;
        plan.warnings.iter().for_each(|it| common.output().warn(it));
        if plan.possible { Ok(()) } else { bail!("the preconditions for the switch are not met") }
    }
}

impl PreconditionReport {
    fn new(to: To, reply: ChangeModeReply) -> Self {
        let preconditions = reply.preconditions.into_iter().map(|it| Precondition {
            name: it.name,
            problem: Some(it.problem).filter(|problem| !problem.is_empty()),
        });
        let preconditions: Vec<_> = preconditions.collect();
        let possible = preconditions.iter().all(|it| it.problem.is_none());
        let (voters, warnings) = (reply.voters, reply.warnings);
        Self { to: to.to_string(), possible, preconditions, voters, warnings }
    }

    fn table(&self) -> Table {
        let mut table = Table::new(["precondition", "state"]);
        for it in &self.preconditions {
            table.add_row([it.name.clone(), it.problem.clone().unwrap_or_else(|| "met".into())]);
        }
        if self.possible && !self.voters.is_empty() {
            table.set_footer(format!("voters of the new quorum: {}", join_ids(&self.voters)));
        }
        table
    }
}

impl ModeSwitchCommand {
    async fn run(self, common: &GlobalOptions) -> Result<()> {
        let (output, to) = (common.output(), self.target.to);
        let controllers = Controllers::find(common).await?;
        let from = ModeResponses::fetch(&controllers).await?.hint.home.mode();
        if from.to_string() == to.to_string() {
            bail!("the cluster is already in {to} mode");
        }
        let progress = output.start_spinner(format!("switching from {from} to {to}"));
        let connect = match self.target.zookeeper {
            Some(connect) => warn_about_connect_string(connect, common),
            None if to == To::ZooKeeper => {
                progress.set_message("starting a ZooKeeper ensemble");
                start_local_ensemble(common).await?
            }
            None => String::new(),
        };
        let limit = common.timeout();
        let report = switch(&controllers, to, &connect, limit, |step| progress.set_message(step));
        let report = report.await?;
        progress.finish_and_clear();
        output.print_json_or_message(&report, || report.to_string())?;
        report.warnings.iter().for_each(|it| output.warn(it));
        if let Some(cluster) = common.selected_local_cluster()?.filter(|_| to == To::Raft) {
            let running = cluster.running_servers()?;
            let unused = running.iter().filter(|it| it.role == health::Role::ZooKeeper).count();
            if unused > 0 {
                output.note(format!(
                    "the local ensemble ({}) is no longer used and keeps running; stop it with `janus stop zookeeper N`",
                    plain_count_with_noun(unused, "server")
                ));
            }
        }
        Ok(())
    }
}

/// Switches the mode, and waits until the new active controller has responded to its first command.
/// `say` receives the current step.
pub(super) async fn switch(
    controllers: &Controllers,
    to: To,
    connect: &str,
    limit: Duration,
    say: impl Fn(String),
) -> Result<SwitchReport> {
    let before = ModeResponses::fetch(controllers).await?;
    let plan = PreconditionReport::new(
        to,
        change_mode(controllers, &to.to_string(), connect, false).await?,
    );
    if let Some(problem) = plan.preconditions.iter().find_map(|it| it.problem.as_ref()) {
        bail!("{problem}");
    }
    let deadline = Instant::now() + limit;
    let after = loop {
        let seen = ModeResponses::fetch(controllers).await?;
        if seen.hint.generation > before.hint.generation && seen.active.is_some() {
            break seen;
        }
        seen.progress_message().into_iter().for_each(&say);
        if Instant::now() >= deadline {
            let why = seen.problem().unwrap_or_else(|| "the metadata copy is not complete".into());
            bail!(
                "the switch did not complete within {} s: {why}; it continues in the background; \
                 monitor it with `janus mode status`, or cancel it with `janus mode abort`",
                limit.as_secs()
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    let after = after.wait_for_freeze_duration(controllers).await?;
    let voters = match to {
        To::Raft => verify_voters(controllers, &plan.voters).await?,
        To::ZooKeeper => Vec::new(),
    };
    Ok(SwitchReport {
        voters,
        warnings: plan.warnings,
        ..after.switch_report(before.hint.home.mode())
    })
}

/// Returns the voters that the active controller reports, if they include the `planned` ones.
async fn verify_voters(controllers: &Controllers, planned: &[i32]) -> Result<Vec<i32>> {
    let deadline = Instant::now() + wait_limit(ANSWERED_WITHIN);
    loop {
        let voters = controllers.fetch_voters().await;
        if !voters.is_empty() && planned.iter().all(|it| voters.contains(it)) {
            return Ok(voters);
        }
        if Instant::now() >= deadline {
            bail!(
                "the cluster has switched to raft mode, but no active controller confirms that {} \
                 are voters; see `janus quorum status`",
                join_ids(planned)
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn join_ids(ids: &[i32]) -> String {
    Vec::from_iter(ids.iter().map(i32::to_string)).join(", ")
}

impl fmt::Display for SwitchReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let freeze = self.freeze_ms.map_or("an unknown time".into(), |it| format!("{it} ms"));
        write!(
            f,
            "switched from {} to {}, generation {}: metadata writes paused for {freeze}, {} \
             queued, {} without a leader",
            self.from,
            self.to,
            self.generation,
            plain_count_with_noun(self.queued, "command"),
            plain_count_with_noun(self.leaderless_partitions, "partition")
        )
    }
}

async fn start_local_ensemble(common: &GlobalOptions) -> Result<String> {
    match common.selected_local_cluster()? {
        Some(cluster) => cluster.start_ensemble().await,
        None => Err(util::UsageError::new(NAME_ENSEMBLE).into()),
    }
}

/// The DescribeMode responses of all controllers.
pub(super) struct ModeResponses {
    pub(super) replies: Vec<DescribeModeReply>,
    /// Which metadata store the cluster uses. Controllers can disagree, so this comes from the one
    /// that has seen the latest mode switch or recovery. A tie goes to the active controller.
    pub(super) hint: StoreHint,
    pub(super) active: Option<DescribeModeReply>,
}

impl ModeResponses {
    /// Queries all controllers, retrying for a while if none responds.
    pub(super) async fn fetch(controllers: &Controllers) -> Result<Self> {
        let deadline = Instant::now() + wait_limit(ANSWERED_WITHIN);
        loop {
            match Self::fetch_once(controllers).await {
                None if Instant::now() < deadline => tokio::time::sleep(POLL_INTERVAL).await,
                seen => {
                    return seen.context("no controller responds; run `janus status` for details");
                }
            }
        }
    }

    async fn fetch_once(controllers: &Controllers) -> Option<Self> {
        let asked = controllers.endpoints().into_values().map(|endpoint| async move {
            let mut client = controllers.connect(&endpoint).await.ok()?;
            let cluster_id = controllers.cluster_id.clone();
            let mut request = tonic::Request::new(DescribeModeRequest { cluster_id });
            request.set_timeout(CALL_TIMEOUT);
            Some(client.describe_mode(request).await.ok()?.into_inner())
        });
        let replies: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
        let known = replies.iter().filter_map(|it| Some((it.active, store_hint(it)?)));
        let newest = known.max_by_key(|(active, hint)| (hint.generation, *active));
        let (_, hint) = newest?;
        let active = replies.iter().find(|it| it.active).cloned();
        Some(Self { replies, hint, active })
    }

    fn is_in_or_switching_to(&self, mode: &str) -> bool {
        let target = self.hint.target.as_ref().unwrap_or(&self.hint.home);
        target.mode().to_string() == mode
    }

    async fn connect_to_active(&self, controllers: &Controllers) -> Option<ControllerClient> {
        let endpoints = controllers.endpoints();
        let endpoint = endpoints.get(&self.active.as_ref()?.answered_by)?;
        controllers.connect(endpoint).await.ok()
    }

    /// The current step of the mode switch in progress, if any.
    fn progress_message(&self) -> Option<String> {
        let (active, target) = (self.active.as_ref()?, self.hint.target.as_ref()?);
        Some(format!(
            "copying metadata to {}: {}, offset {} of {}",
            target.mode(),
            plain_count_with_noun(active.records_copied, "record"),
            active.copied_offset,
            active.decided_offset
        ))
    }

    fn problem(&self) -> Option<String> {
        let mut problems = self.replies.iter().map(|it| &it.problem);
        problems.find(|problem| !problem.is_empty()).cloned()
    }

    /// After a mode switch, waits briefly for the controller to process its first command, to learn
    /// how long metadata changes were blocked.
    async fn wait_for_freeze_duration(self, controllers: &Controllers) -> Result<Self> {
        let (deadline, mut seen) = (Instant::now() + FIRST_ANSWER_WITHIN, self);
        while seen.active.as_ref().is_none_or(|it| it.freeze_ms < 0) && Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
            seen = Self::fetch(controllers).await?;
        }
        Ok(seen)
    }

    fn status(&self) -> Status {
        let active = self.active.as_ref();
        Status {
            mode: self.hint.home.mode(),
            generation: self.hint.generation,
            active: active.map(|it| it.answered_by),
            zookeeper: Some(self.hint.home.zookeeper_connect().to_owned())
                .filter(|connect| !connect.is_empty()),
            switch: self.hint.target.as_ref().map(|target| SwitchProgress {
                to: target.mode(),
                decided_offset: active.map_or(0, |it| it.decided_offset),
                copied_offset: active.map_or(0, |it| it.copied_offset),
                records_copied: active.map_or(0, |it| it.records_copied),
                waits_for: self.problem(),
            }),
            freeze_ms: active.map(|it| it.freeze_ms).filter(|it| *it >= 0),
            controllers: self
                .replies
                .iter()
                .filter_map(|it| {
                    let hint = store_hint(it)?;
                    let (mode, generation) = (hint.home.mode(), hint.generation);
                    Some(ControllerMode { id: it.answered_by, mode, generation })
                })
                .collect(),
            outdated: Vec::new(),
        }
    }

    fn switch_report(&self, from: Mode) -> SwitchReport {
        let active = self.active.as_ref();
        SwitchReport {
            from,
            to: self.hint.home.mode(),
            generation: self.hint.generation,
            result: "switched",
            freeze_ms: active.map(|it| it.freeze_ms).filter(|it| *it >= 0),
            queued: self.replies.iter().map(|it| it.queued).max().unwrap_or_default(),
            leaderless_partitions: active.map_or(0, |it| it.leaderless_partitions),
            records_copied: self
                .replies
                .iter()
                .map(|it| it.records_copied)
                .max()
                .unwrap_or_default(),
            image_hash: format!("{:016x}", active.map_or(0, |it| it.fingerprint)),
            voters: Vec::new(),
            warnings: Vec::new(),
        }
    }
}

pub(super) fn store_hint(reply: &DescribeModeReply) -> Option<StoreHint> {
    serde_json::from_str(&reply.hint).ok()
}

/// Sends ChangeMode to the active controller, retrying across failovers.
async fn change_mode(
    controllers: &Controllers,
    to: &str,
    connect: &str,
    plan: bool,
) -> Result<ChangeModeReply> {
    let deadline = Instant::now() + wait_limit(CHANGE_TIMEOUT);
    let mut unanswered = false;
    loop {
        let seen = ModeResponses::fetch(controllers).await?;
        if unanswered && !plan && seen.is_in_or_switching_to(to) {
            // Report success, because an earlier attempt started the mode switch and only its
            // response was lost.
            return Ok(ChangeModeReply::default());
        }
        if let Some(mut client) = seen.connect_to_active(controllers).await {
            let mut request = tonic::Request::new(ChangeModeRequest {
                cluster_id: controllers.cluster_id.clone(),
                to: to.to_owned(),
                zookeeper_connect: connect.to_owned(),
                plan,
            });
            request.set_timeout(wait_limit(CHANGE_TIMEOUT));
            match client.change_mode(request).await.map(tonic::Response::into_inner) {
                Ok(reply) if reply.not_active.is_some() => {}
                // Retry after a failed precondition if an earlier attempt got no response. That
                // attempt may have started the mode switch, which itself makes a precondition fail.
                Ok(reply)
                    if unanswered
                        && !preconditions_are_met(&reply)
                        && Instant::now() < deadline => {}
                Ok(reply) => return Ok(reply),
                Err(status) if is_controller_response(&status) => bail!("{}", status.message()),
                Err(_) => unanswered = true,
            }
        }
        if Instant::now() >= deadline {
            bail!("no controller is active; run `janus status` for details");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn preconditions_are_met(reply: &ChangeModeReply) -> bool {
    reply.preconditions.iter().all(|it| it.problem.is_empty())
}

/// Whether the status is a controller's response, as opposed to a transport error.
fn is_controller_response(status: &tonic::Status) -> bool {
    use tonic::Code::{Cancelled, DeadlineExceeded, Internal, Unavailable, Unknown};
    !matches!(status.code(), Cancelled | DeadlineExceeded | Internal | Unavailable | Unknown)
}

fn table(status: &Status) -> Table {
    let mut table = Table::new(["controller", "mode", "generation"]);
    for it in &status.controllers {
        table.add_row([it.id.to_string(), it.mode.to_string(), it.generation.to_string()]);
    }
    let connect = status.zookeeper.as_ref().map(|it| format!(" at {it}")).unwrap_or_default();
    table.set_title(format!("mode {}{connect}, generation {}", status.mode, status.generation));
    let mut footer = Vec::new();
    if !status.outdated.is_empty() {
        footer.push(
            "outdated settings from before the switch (update them with `janus mode status \
                   --write`):"
                .to_owned(),
        );
        let lines = status.outdated.iter();
        footer.extend(lines.map(|it| format!("{}:{}: {}", it.file, it.line, it.found)));
    }
    if let Some(switch) = &status.switch {
        let waits = switch.waits_for.as_ref().map(|it| format!("; waiting: {it}"));
        footer.push(format!(
            "a switch to {} is in progress: copied up to offset {} of {}{}",
            switch.to,
            switch.copied_offset,
            switch.decided_offset,
            waits.unwrap_or_default()
        ));
    }
    if !footer.is_empty() {
        table.set_footer(footer.join("\n"));
    }
    table
}
