//! `janus roll`: a rolling restart of any cluster.

use std::process::Stdio;

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, ValueEnum};
use deployment::apply::{check_finalized_level, insert_host};
use health::{ControllerRole, ServerId, Status};
use metadata::features::JANUS_VERSION;
use serde::Serialize;
use serde_json::json;
use util::UsageError;

use super::restarting::{Restarts, with_healing_paused};
use super::status::json_name;
use crate::arguments::GlobalOptions;

/// Restart all servers, each when it can stop, then restore the preferred leaders
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  janus roll\n  \
    janus roll --restart-command 'ssh {host} sudo systemctl restart janus-{role}' --dry-run")]
pub(crate) struct Roll {
    /// Shell command that restarts one server; {role}, {id} and {host} are replaced [default: restart the
    /// processes of the local cluster]
    #[arg(long, value_name = "COMMAND")]
    restart_command: Option<String>,
    /// Restart only the servers of this type
    #[arg(long, value_name = "TYPE")]
    only: Option<ServerTypeFilter>,
    /// Accept downtime that a lack of redundancy makes unavoidable, as for a topic with one replica
    #[arg(long)]
    allow_downtime: bool,
    /// Show the order and the commands without restarting anything
    #[arg(long)]
    dry_run: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ServerTypeFilter {
    Brokers,
    Controllers,
}

#[derive(Debug, Serialize)]
struct ServerRestart {
    #[serde(flatten)]
    server: ServerId,
    command: Option<String>,
    /// Whether the cluster confirmed that the server restarted. Only Janus controllers report this.
    confirmed: bool,
}

impl Roll {
    pub(crate) async fn run(self, common: &GlobalOptions) -> Result<()> {
        self.validate_restart_command(common)?;
        let output = common.output();
        let progress = output.start_spinner("checking the cluster");
        let mut restarts =
            Restarts::new(common, common.wait_policy(&progress), self.allow_downtime)?;
        let status = restarts.probe.status().await?;
        let mut steps = self.plan(&status)?;
        // The restarts may start the programs of this release.
        let level = match &status.features {
            Some(features) => features.finalized.get(JANUS_VERSION).copied(),
            None => common.connect().await?.janus_version().await?,
        };
        level.map_or(Ok(()), check_finalized_level)?;
        // Check every server up front, so that the rolling restart does not fail halfway.
        for step in &steps {
            restarts.check_redundancy(step.server).await?;
        }
        let mut elected = 0;
        if !self.dry_run {
            let restart_all = async {
                for step in &mut steps {
                    let server = step.server;
                    progress.set_message(format!("restarting {server}"));
                    let restarted = restart_when_safe(common, &mut restarts, step).await;
                    restarted
                        .with_context(|| format!("the rolling restart stopped at {server}"))?;
                    progress.suspend(|| output.note(format!("{server} restarted")));
                }
                restarts.wait_until_in_sync().await
            };
            elected = with_healing_paused(common, &status, restart_all).await?;
        }
        progress.finish_and_clear();
        let document = json!({ "servers": steps, "elected": elected, "done": !self.dry_run });
        Ok(output.print_json_or_message(&document, || self.summary(&steps))?)
    }

    fn validate_restart_command(&self, common: &GlobalOptions) -> Result<()> {
        let problem = match &self.restart_command {
            None if common.selected_local_cluster()?.is_none() => {
                "a remote cluster needs --restart-command"
            }
            Some(it) if !it.contains("{id}") && !it.contains("{host}") => {
                "--restart-command must contain {id} or {host}"
            }
            Some(it) if self.only.is_none() && !it.contains("{id}") && !it.contains("{role}") => {
                "--restart-command must contain {role} or {id}, unless --only is given"
            }
            _ => return Ok(()),
        };
        Err(UsageError::new(problem).into())
    }

    /// Orders the restarts: standby controllers, the active controller, then the brokers.
    fn plan(&self, status: &Status) -> Result<Vec<ServerRestart>> {
        if let Some(problem) = status.unreachable_error() {
            bail!("{problem}");
        }
        let mut controllers = Vec::from_iter(&status.controllers);
        controllers.sort_by_key(|it| it.role == ControllerRole::Active);
        let controllers =
            controllers.into_iter().filter(|_| self.only != Some(ServerTypeFilter::Brokers));
        let controllers = controllers.map(|it| {
            let host = config::parse_host_port(&it.endpoint).map_or("", |it| it.0);
            (ServerId::controller(it.id), host)
        });
        let brokers =
            status.brokers.iter().filter(|_| self.only != Some(ServerTypeFilter::Controllers));
        let servers = controllers.chain(brokers.map(|it| (ServerId::broker(it.id), &*it.host)));
        let step = |(server, host): (ServerId, &str)| {
            ensure!(
                status.is_up(server),
                "{server} is not running; start it first, in a local cluster with `janus up`"
            );
            let command =
                self.restart_command.as_deref().map(|it| expand_restart_command(it, server, host));
            Ok(ServerRestart { server, command: command.transpose()?, confirmed: false })
        };
        servers.map(step).collect()
    }

    fn summary(&self, steps: &[ServerRestart]) -> String {
        let line = |it: &ServerRestart| match &it.command {
            Some(command) if self.dry_run => format!("\n  {}: {command}", it.server),
            _ if self.dry_run || it.confirmed => format!("\n  {}", it.server),
            _ => format!("\n  {} (the cluster does not report restarts)", it.server),
        };
        let verb = if self.dry_run { "would restart" } else { "restarted" };
        let count = util::words::plain_count_with_noun(steps.len(), "server");
        format!("{verb} {count}{}", steps.iter().map(line).collect::<String>())
    }
}

async fn restart_when_safe(
    common: &GlobalOptions,
    restarts: &mut Restarts<'_>,
    step: &mut ServerRestart,
) -> Result<()> {
    let before = restarts.wait_until_it_can_stop(step.server).await?;
    match &step.command {
        Some(command) => run_shell(command).await?,
        None => drop(common.cluster_to_start()?.restart(step.server).await?),
    }
    restarts.wait_until_back(step.server, before).await?;
    step.confirmed = before.is_some();
    Ok(())
}

/// Fills in a command template's placeholders. The host comes from the cluster.
fn expand_restart_command(template: &str, server: ServerId, host: &str) -> Result<String> {
    let command = template
        .replace("{role}", &json_name(&server.role))
        .replace("{id}", &server.id.to_string());
    insert_host(&command, host).with_context(|| format!("{server} advertises an invalid host"))
}

/// Runs a shell command. Its output goes to stderr, so that stdout holds only our result.
async fn run_shell(command: &str) -> Result<()> {
    let mut shell = tokio::process::Command::new("sh");
    shell.args(["-c", command]).stdout(Stdio::from(std::io::stderr()));
    let status = shell.status().await.context("cannot run sh")?;
    ensure!(status.success(), "`{command}` failed with {status}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_host_name_reaches_the_shell() {
        let expand = |host| {
            expand_restart_command("ssh {host} restart {role}-{id}", ServerId::broker(2), host)
        };
        assert_eq!(expand("kafka2.my.net").unwrap(), "ssh kafka2.my.net restart broker-2");
        for host in ["", "a;b", "$(a)", "a b", "-oOption"] {
            assert!(expand(host).is_err(), "{host}");
        }
    }
}
