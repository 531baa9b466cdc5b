//! Carries out the steps of `janus deploy apply` that change the cluster's members and mode.

use admin_client::Credentials;
use anyhow::{Context, Result, bail, ensure};
use deployment::CaStage;
use deployment::apply::{ClusterState, Part, Server, Step, Wanted};
use health::{BrokerState, ControllerRole, Health, Mode, Role, ServerId};
use indicatif::ProgressBar;

use super::apply::{Connections, Observation, silence_cause};
use super::servers::ServerChanges;
use crate::arguments::GlobalOptions;
use crate::commands::mode::{ModeResponses, switch};
use crate::commands::reassigning::show_progress;
use crate::commands::restarting::{Restarts, with_healing_paused};
use crate::commands::status::{self, POLL_INTERVAL};
use crate::commands::voters::{Controllers, add_voter};

pub(super) struct Executor<'a> {
    seen: &'a Observation,
    connections: &'a Connections,
    servers: ServerChanges<'a>,
    progress: ProgressBar,
    /// The limit for draining a broker, in bytes per second.
    throttle: Option<u64>,
}

impl<'a> Executor<'a> {
    pub(super) fn new(
        seen: &'a Observation,
        connections: &'a Connections,
        allow_downtime: bool,
        throttle: Option<u64>,
    ) -> Result<Self> {
        let progress = seen.options.output().start_spinner("");
        let restarts =
            Restarts::new(&seen.options, seen.options.wait_policy(&progress), allow_downtime)?;
        let servers = ServerChanges { seen, connections, restarts, allow_downtime };
        Ok(Self { seen, connections, servers, progress, throttle })
    }

    /// Fails if the cluster has too few servers for a step, and no earlier step adds any.
    pub(super) async fn check(&mut self, steps: &[Step]) -> Result<()> {
        let mut started = Vec::new();
        for step in steps {
            match step {
                Step::Start(servers) => started.extend(servers.iter().map(Server::role)),
                Step::RemoveBrokers(servers) if !started.contains(&Role::Broker) => {
                    self.check_drain(servers).await?;
                }
                _ => {}
            }
            for server in step.restarts() {
                if server.role() == Role::Broker || !started.contains(&server.role()) {
                    self.servers.check_redundancy(server).await?;
                }
            }
        }
        Ok(())
    }

    pub(super) async fn run(&mut self, steps: &[Step], wanted: &mut Wanted) -> Result<()> {
        let seen = self.seen;
        let stops_broker = |step: &Step| step.restarts().iter().any(|it| it.role() == Role::Broker);
        // Each stretch of restarts has its own pause, so that healing stays on during a long drain.
        for stretch in steps.chunk_by(|_, next| !matches!(next, Step::RemoveBrokers(_))) {
            let (first, rest) =
                stretch.split_at(usize::from(matches!(stretch[0], Step::RemoveBrokers(_))));
            self.run_each(first, wanted).await?;
            match rest.iter().any(stops_broker) {
                true => drop(
                    with_healing_paused(&seen.options, &seen.status, self.run_each(rest, wanted))
                        .await?,
                ),
                false => self.run_each(rest, wanted).await?,
            }
        }
        Ok(())
    }

    pub(super) async fn wait_until_all_are_up(&mut self, wanted: &Wanted) -> Result<()> {
        for server in wanted.servers() {
            let up = self.servers.wait_until_up(&server, None).await;
            up.with_context(|| {
                format!("{server} has its files, but is not up; see `janus status`")
            })?;
            self.servers.check_reachable(&server).await?;
        }
        Ok(())
    }

    /// Passes on what `janus status` would say, such as a setting that a dynamic value overrides.
    pub(super) async fn report_health(&self) -> Result<()> {
        let options = &self.seen.options;
        self.retry(async || {
            let status = status::fetch(options).await?;
            ensure!(status.health != Health::Failing, "{}", silence_cause(&status));
            self.progress
                .suspend(|| status.problems.iter().for_each(|it| options.output().warn(it)));
            Ok(())
        })
        .await
        .context("the hosts match the deployment, but the cluster is failing")
    }

    async fn run_each(&mut self, steps: &[Step], wanted: &mut Wanted) -> Result<()> {
        for step in steps {
            self.progress.set_message(step.to_string());
            self.progress.suspend(|| self.seen.options.output().note(format!("> {step}")));
            let result = Box::pin(self.run_step(step, wanted)).await;
            result.with_context(|| format!("stopped at \"{step}\""))?;
        }
        Ok(())
    }

    async fn run_step(&mut self, step: &Step, wanted: &mut Wanted) -> Result<()> {
        let (hosts, options) = (self.connections, &self.seen.options);
        match step {
            Step::Credentials { host, part, restarts } => {
                self.servers.replace_credentials(host, *part, restarts).await?;
            }
            Step::Package { host, .. } => {
                let package = wanted.package.as_ref().expect("the version is that of a package");
                self.servers.install_package(host, package).await?;
            }
            Step::SetUp { host } => hosts[host].set_up().await?,
            Step::Start(servers) => self.servers.start(servers).await?,
            Step::AwaitCluster => {
                self.retry(async || {
                    let status = status::fetch(options).await?;
                    ClusterState::of(&status).with_context(|| silence_cause(&status)).map(drop)
                })
                .await?;
            }
            Step::AddVoter(server) => {
                self.retry(async || make_voter(options, server).await).await?
            }
            Step::RemoveBrokers(servers) => self.remove_brokers(servers).await?,
            Step::RemoveController(server) => self.remove_controller(server).await?,
            Step::Restart(server) => self.servers.restart(server, wanted).await?,
            Step::Confirm(server) => self.servers.confirm(server).await?,
            Step::Install(it) => hosts[&it.host].install(Part::Server(it.role())).await?,
            Step::Switch { to, connect } => self.switch(*to, connect).await?,
            Step::RetireZooKeeper(server) => {
                self.retry(async || require_mode(options, Mode::Raft).await).await?;
                hosts[&server.host].retire(Role::ZooKeeper).await?;
            }
            Step::Finish { host } => {
                hosts[host].install(Part::Other).await?;
                hosts[host].confirm(Part::Package).await?;
            }
            Step::Forget { host } => wanted.forget(host)?,
            Step::AdvanceCa(stage) => {
                self.wait_until_all_are_up(wanted).await?;
                self.servers.wait_until_all_have_reloaded(wanted).await?;
                if *stage == CaStage::Signed {
                    self.check_old_ca_is_unused(wanted).await?;
                }
                wanted.advance_ca()?;
            }
        }
        Ok(())
    }

    async fn check_old_ca_is_unused(&mut self, wanted: &Wanted) -> Result<()> {
        let file =
            self.seen.options.absolute_command_config()?.context("client.properties is missing")?;
        let credentials = Credentials::read_trusting(&file, &wanted.final_trust_store()?)?;
        for broker in wanted.servers().iter().filter(|it| it.role() == Role::Broker) {
            self.servers.check_login(broker, &credentials).await.context(
                "a key store of your own may still need the old CA; issue it again with ca-next.pem \
                 and ca-next-key.pem",
            )?;
        }
        Ok(())
    }

    async fn check_drain(&self, leaving: &[Server]) -> Result<()> {
        let layout = self.seen.options.connect().await?.fetch_replica_layout(None).await?;
        let is_leaving = |id: i32| leaving.iter().any(|it| it.id.id == id);
        let staying = self.seen.status.brokers.iter().filter(|it| !is_leaving(it.id)).count();
        for it in layout.partitions.iter().filter(|it| it.replicas.iter().any(|id| is_leaving(*id)))
        {
            ensure!(
                it.replicas.len() <= staying,
                "topic {} has {} replicas, but only {staying} brokers would remain; add a host, or \
                 lower its replication factor",
                it.topic,
                it.replicas.len()
            );
        }
        Ok(())
    }

    async fn remove_brokers(&mut self, servers: &[Server]) -> Result<()> {
        let (options, status) = (&self.seen.options, &self.seen.status);
        let is_registered = |it: &&Server| status.brokers.iter().any(|own| own.id == it.id.id);
        let mut client = options.connect().await?;
        client.wait_policy = options.wait_policy(&self.progress);
        // All are cordoned first, so that none receives the replicas of another.
        for server in servers.iter().filter(|it| status.is_up(it.id)) {
            client.set_cordoned(server.id.id, true).await?;
        }
        for server in servers.iter().filter(is_registered) {
            let show = |it| show_progress(&self.progress, it);
            client.drain_broker(server.id.id, self.throttle, show).await?;
        }
        for server in servers {
            let broker = async || {
                let brokers = status::fetch(options).await?.brokers;
                anyhow::Ok(brokers.into_iter().find(|it| it.id == server.id.id))
            };
            self.retry(async || {
                let replicas = broker().await?.map_or(0, |it| it.replicas);
                ensure!(replicas == 0, "{server} still has {replicas} replicas");
                Ok(())
            })
            .await?;
            self.retire(server).await?;
            self.retry(async || match broker().await?.map(|it| it.state) {
                None => Ok(()),
                Some(BrokerState::Down | BrokerState::Fenced) => {
                    options.connect().await?.unregister_broker(server.id.id).await?;
                    ensure!(broker().await?.is_none(), "{server} is still registered");
                    Ok(())
                }
                Some(_) => bail!("{server} is still running"),
            })
            .await?;
        }
        Ok(())
    }

    async fn remove_controller(&mut self, server: &Server) -> Result<()> {
        let (options, id) = (&self.seen.options, server.id.id);
        // A voter leaves the quorum while it runs, because the change may need its vote.
        if self.seen.cluster.as_ref().is_some_and(|it| it.mode == Mode::Raft) {
            self.retry(async || {
                Controllers::find_waiting_for_active(options)
                    .await?
                    .remove_voter(id)
                    .await
                    .map(drop)
            })
            .await?;
        } else if self.seen.status.is_up(server.id) {
            self.servers.restarts.wait_until_it_can_stop(server.id).await?;
        }
        self.retire(server).await?;
        self.retry(async || {
            Controllers::find_waiting_for_active(options).await?.unregister(id).await?;
            let controllers = status::fetch(options).await?.controllers;
            ensure!(controllers.iter().all(|it| it.id != id), "{server} is still registered");
            Ok(())
        })
        .await
    }

    /// A host that is lost has no connection.
    async fn retire(&self, server: &Server) -> Result<()> {
        if let Some(host) = self.connections.get(&server.host) {
            host.retire(server.role()).await?;
        }
        Ok(())
    }

    /// Starts the switch, unless it is in progress or done, and waits for its end.
    async fn switch(&self, to: Mode, connect: &str) -> Result<()> {
        let options = &self.seen.options;
        self.retry(async || {
            let controllers = Controllers::find(options).await?;
            let hint = ModeResponses::fetch(&controllers).await?.hint;
            if hint.target.is_none() && mode(hint.home.mode()) != to {
                let say = |step| self.progress.set_message(step);
                let report = switch(&controllers, to, connect, options.timeout(), say).await?;
                self.progress.suspend(|| {
                    options.output().note(report.to_string());
                    report.warnings.iter().for_each(|it| options.output().warn(it));
                });
            }
            require_mode(options, to).await
        })
        .await
    }

    /// Repeats an action that can safely be repeated, until it succeeds or the timeout expires.
    async fn retry(&self, action: impl AsyncFn() -> Result<()>) -> Result<()> {
        let mut wait = self.servers.restarts.wait_policy.start();
        while let Err(error) = action().await {
            wait.report_stall_or_time_out(&format!("{error:#}"))?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

impl Drop for Executor<'_> {
    fn drop(&mut self) {
        self.progress.finish_and_clear();
    }
}

/// Gives a running controller a vote, in place of a voter with its ID and a lost disk.
async fn make_voter(options: &GlobalOptions, server: &Server) -> Result<()> {
    let ServerId { id, .. } = server.id;
    let is_done = async || {
        let controllers = status::fetch(options).await?.controllers;
        let own = controllers.into_iter().find(|it| it.id == id);
        let role = own.filter(|it| it.voter == Some(true)).map(|it| it.role);
        anyhow::Ok(matches!(role, Some(ControllerRole::Active | ControllerRole::Standby)))
    };
    let controllers = Controllers::find_waiting_for_active(options).await?;
    controllers.check_reachable(id, &server.endpoint).await?;
    if !is_done().await? {
        if controllers.member(id).is_ok_and(|it| it.voter) {
            let status = status::fetch(options).await?;
            let own = status.controllers.iter().find(|it| it.id == id);
            ensure!(
                own.is_some_and(|it| it.role == ControllerRole::Observer),
                "{server} is not up"
            );
            controllers.remove_voter(id).await?;
        }
        add_voter(options, id, server.endpoint.clone()).await?;
        ensure!(is_done().await?, "{server} is not a voter yet");
    }
    Ok(())
}

pub(super) async fn switch_in_progress(options: &GlobalOptions) -> Result<Option<Mode>> {
    let hint = ModeResponses::fetch(&Controllers::find(options).await?).await?.hint;
    Ok(hint.target.map(|it| mode(it.mode())))
}

/// Fails unless a controller is active in `wanted` mode, and every controller that responds knows it.
async fn require_mode(options: &GlobalOptions, wanted: Mode) -> Result<()> {
    let seen = ModeResponses::fetch(&Controllers::find(options).await?).await?;
    let is_settled = |reply| {
        crate::commands::mode::store_hint(reply)
            .is_some_and(|it| it.target.is_none() && mode(it.home.mode()) == wanted)
    };
    ensure!(
        seen.active.is_some() && seen.replies.iter().all(is_settled),
        "the switch to {wanted} mode has not finished; `janus mode status` shows why"
    );
    Ok(())
}

fn mode(mode: metadata::Mode) -> Mode {
    if mode.to_string() == Mode::Raft.to_string() { Mode::Raft } else { Mode::ZooKeeper }
}
