//! `janus deploy apply`: observes the hosts and the cluster, plans, and repeats until nothing is left.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Args;
use deployment::apply::{
    ClusterState, Consent, DEFAULT_REMOTE_COMMAND, HostConnection, HostState, Plan, Refusal, Step,
    Wanted,
};
use deployment::{Deployment, UpdateOptions};
use futures::future::join_all;
use health::{Health, Role, Status};
use serde_json::json;
use util::UsageError;
use util::wait_limit;
use util::words::list;

use super::steps::{Executor, switch_in_progress};
use crate::arguments::GlobalOptions;
use crate::commands::reassigning::ThrottleArgs;
use crate::commands::status::{POLL_INTERVAL, create_probe};
use crate::output::Format;

/// A first start, a mode switch and a new CA together need seven.
const PLANS_MAX: usize = 10;
/// How long a cluster whose servers run may take to respond, as during an election.
const RESPONDS_WITHIN: Duration = Duration::from_secs(15);

/// Make the hosts match the deployment's directory, without downtime
///
/// It prints a plan, checks the files on every host, and then starts, restarts and removes servers, each when the
/// cluster can do without it. A server that does not come back gets its previous files again. If the command is
/// interrupted, run it again.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus deploy apply --out my-cluster --dry-run\n  \
    janus deploy apply --out my-cluster --remote-command 'ssh admin@{host}'")]
pub(crate) struct Apply {
    /// The directory that `janus deploy init` wrote
    #[arg(long, value_name = "DIR")]
    out: PathBuf,
    /// Print the plan, and change no host
    #[arg(long)]
    dry_run: bool,
    /// Shell command that runs a program on {host}, as root or as a user with sudo [default: ssh {host}]
    #[arg(long, value_name = "COMMAND")]
    remote_command: Option<String>,
    /// Replace files that were edited on a host
    #[arg(long)]
    overwrite: bool,
    /// Accept files that no longer list a directory with data; the directory stays on its disk
    #[arg(long)]
    abandon_directories: bool,
    /// Accept downtime that a lack of redundancy makes unavoidable, as for a topic with one replica
    #[arg(long)]
    allow_downtime: bool,
    #[command(flatten)]
    throttle: ThrottleArgs,
}

pub(super) type Connections = BTreeMap<String, HostConnection>;

/// What a plan was made from.
pub(super) struct Observation {
    /// The options with which commands reach the deployment's cluster.
    pub(super) options: GlobalOptions,
    pub(super) hosts: BTreeMap<String, HostState>,
    pub(super) status: Status,
    pub(super) cluster: Option<ClusterState>,
}

impl Apply {
    pub(super) async fn run(self, common: &GlobalOptions) -> Result<()> {
        if self.remote_command.as_ref().is_some_and(|it| !it.contains("{host}")) {
            return Err(UsageError::new("--remote-command must contain {host}").into());
        }
        let _lock = deployment::lock_directory(&self.out)?;
        let deployment = Deployment::update(&self.out, UpdateOptions::default())?;
        deployment.warnings.iter().for_each(|it| common.output().warn(it));
        let (mut wanted, mut connections) =
            (Wanted::read(&self.out, deployment)?, Connections::new());
        let result = self.plan_and_apply(common, &mut wanted, &mut connections).await;
        join_all(connections.into_values().map(HostConnection::close)).await;
        result
    }

    async fn plan_and_apply(
        &self,
        common: &GlobalOptions,
        wanted: &mut Wanted,
        connections: &mut Connections,
    ) -> Result<()> {
        let output = common.output();
        let mut planned = self.observe_and_plan(common, wanted, connections).await;
        if let Ok((Observation { cluster: Some(cluster), .. }, _)) = &planned
            && wanted.deployment.has_outgrown_replication_settings(cluster.level)
        {
            output.note(
                "replication now follows the number of brokers, so the files no longer set it",
            );
            let changes = UpdateOptions { drops_replication_settings: true, ..Default::default() };
            *wanted = Wanted::read(&self.out, Deployment::update(&self.out, changes)?)?;
            planned = self.observe_and_plan(common, wanted, connections).await;
        }
        let (seen, plan) = planned.context("no host was changed")?;
        plan.warnings.iter().for_each(|it| output.warn(it));
        let steps = Vec::from_iter(plan.steps.iter().chain(&plan.later).map(Step::to_string));
        let mut document = json!({ "hosts": plan.hosts, "steps": steps, "done": false });
        let is_json = output.format == Format::Json;
        if !is_json && !steps.is_empty() {
            output.print_json_or_message(&(), || describe(&plan))?;
        }
        let result = match self.dry_run {
            true => Ok(()),
            false => self.converge(common, wanted, connections, seen, plan).await,
        };
        document["done"] = json!(result.is_ok() && !self.dry_run);
        if is_json || result.is_ok() {
            output.print_json_or_message(&document, || match (steps.is_empty(), self.dry_run) {
                (true, _) => "nothing to do".into(),
                (false, true) => "this was a dry run; no host was changed".into(),
                (false, false) => "done: all servers are up, and run the deployment's files".into(),
            })?;
        }
        result
    }

    async fn converge(
        &self,
        common: &GlobalOptions,
        wanted: &mut Wanted,
        connections: &mut Connections,
        mut seen: Observation,
        mut plan: Plan,
    ) -> Result<()> {
        for _ in 0..PLANS_MAX {
            if plan.steps.is_empty() {
                let mut executor = self.executor(&seen, connections)?;
                executor.wait_until_all_are_up(wanted).await?;
                return executor.report_health().await;
            }
            self.executor(&seen, connections)?.run(&plan.steps, wanted).await?;
            let done = std::mem::take(&mut plan.steps);
            (seen, plan) = self.observe_and_plan(common, wanted, connections).await?;
            ensure!(plan.steps != done, "these steps had no effect: {}", list(&done));
        }
        bail!("the hosts keep changing; still to do: {}", list(&plan.steps))
    }

    fn executor<'a>(&self, seen: &'a Observation, hosts: &'a Connections) -> Result<Executor<'a>> {
        Executor::new(seen, hosts, self.allow_downtime, self.throttle.throttle)
    }

    /// Checks everything that can be checked without changing a host.
    async fn observe_and_plan(
        &self,
        common: &GlobalOptions,
        wanted: &Wanted,
        connections: &mut Connections,
    ) -> Result<(Observation, Plan)> {
        let options = common.for_deployment(&self.out, wanted.bootstrap())?;
        let names = Vec::from_iter(wanted.deployment.hosts.iter().map(|it| it.name.clone()));
        self.connect(wanted, &names, connections).await?;
        let mut hosts = inspect(wanted, &names, connections).await?;
        let may_respond = [Role::Controller, Role::Broker]
            .iter()
            .all(|role| hosts.values().any(|it| it.is_running(*role)));
        let (status, cluster) = observe_cluster(&options, wanted, may_respond).await?;
        let leaving = wanted.leaving_hosts(cluster.as_ref());
        self.connect(wanted, &leaving, connections).await?;
        hosts.extend(inspect(wanted, &leaving, connections).await?);
        let staged = hosts.keys().map(|host| async {
            let state = wanted.stage(&connections[host], host, &hosts, cluster.as_ref()).await?;
            Ok((host.clone(), state))
        });
        let hosts = BTreeMap::from_iter(all_or_errors(join_all(staged).await)?);
        let plan = Plan::new(wanted, &hosts, cluster.as_ref(), self.allow_downtime);
        let plan = plan.map_err(|refusal| match refusal {
            Refusal::ClusterUnreachable => anyhow!(
                "{refusal}: {}\nIf changed files are the remedy, --allow-downtime restarts their servers \
                 all at once",
                silence_cause(&status)
            ),
            refusal => refusal.into(),
        })?;
        let seen = Observation { options, hosts, status, cluster };
        self.executor(&seen, connections)?.check(&plan.steps).await?;
        Ok((seen, plan))
    }

    /// Connects to one host after the other, so that ssh can ask questions, and so that one of two
    /// simultaneous runs gets all locks.
    async fn connect(
        &self,
        wanted: &Wanted,
        names: &[String],
        all: &mut Connections,
    ) -> Result<()> {
        let command = self.remote_command.as_deref().unwrap_or(DEFAULT_REMOTE_COMMAND);
        let consent = Consent {
            overwrites_edits: self.overwrite,
            abandons_directories: self.abandon_directories,
        };
        for name in names.iter().filter(|it| !all.contains_key(*it)).collect::<Vec<_>>() {
            let connection = match HostConnection::open(command, name, consent).await {
                Err(error) if wanted.deployment.hosts.iter().all(|it| it.name != *name) => bail!(
                    "{error}\nIf that machine is lost for good, delete {}",
                    wanted.host_directory(name).display()
                ),
                connection => connection?,
            };
            all.insert(name.clone(), connection);
        }
        Ok(())
    }
}

async fn inspect(
    wanted: &Wanted,
    names: &[String],
    connections: &Connections,
) -> Result<BTreeMap<String, HostState>> {
    let inspected = names.iter().map(|name| async {
        let state = connections[name].inspect().await?;
        Plan::check_identity(wanted, name, &state)?;
        Ok((name.clone(), state))
    });
    Ok(all_or_errors(join_all(inspected).await)?.into_iter().collect())
}

async fn observe_cluster(
    options: &GlobalOptions,
    wanted: &Wanted,
    may_respond: bool,
) -> Result<(Status, Option<ClusterState>)> {
    let (mut probe, deadline) =
        (create_probe(options)?, Instant::now() + wait_limit(RESPONDS_WITHIN));
    loop {
        // Expired certificates make the probe fail, and are among the things to replace.
        let status = probe.status().await.unwrap_or_else(|error| Status {
            problems: vec![format!("{error:#}")],
            ..Status::default()
        });
        ensure!(
            status.cluster_id.is_empty() || status.cluster_id == wanted.deployment.cluster_id,
            "the brokers at {} belong to cluster {}, not to this one",
            options.bootstrap()?,
            status.cluster_id
        );
        if let Some(mut cluster) = ClusterState::of(&status)
            && let Ok(target) = switch_in_progress(options).await
        {
            cluster.switching_to = target;
            return Ok((status, Some(cluster)));
        }
        if !may_respond || Instant::now() >= deadline {
            return Ok((status, None));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(super) fn silence_cause(status: &Status) -> String {
    let unchecked = status.unchecked.iter().map(ToString::to_string);
    let failure = status.problems.first().filter(|_| status.health == Health::Failing).cloned();
    let cause = failure.into_iter().chain(unchecked).chain(status.problems.clone()).next();
    cause.unwrap_or_else(|| "no controller is active".into())
}

/// Reports the errors of all hosts at once.
fn all_or_errors<T>(results: Vec<Result<T>>) -> Result<Vec<T>> {
    let errors = results.iter().filter_map(|it| Some(format!("{:#}", it.as_ref().err()?)));
    let errors = Vec::from_iter(errors);
    ensure!(errors.is_empty(), "{}", errors.join("\n"));
    results.into_iter().collect()
}

fn describe(plan: &Plan) -> String {
    let mut lines = Vec::new();
    for it in &plan.hosts {
        lines.push(it.host.clone());
        let version = Vec::from_iter(it.version.clone());
        let rows = [
            ("version", &version),
            ("files", &it.files),
            ("keys", &it.keys),
            ("formats", &it.formats),
            ("restarts", &it.restarts),
        ];
        let rows = rows.into_iter().filter(|(_, names)| !names.is_empty());
        lines.extend(rows.map(|(title, names)| format!("  {title:<9} {}", names.join(", "))));
    }
    lines.push("steps".into());
    let steps = (1..).zip(plan.steps.iter().chain(&plan.later));
    lines.extend(steps.map(|(number, step)| format!("  {number}. {step}")));
    lines.join("\n")
}
