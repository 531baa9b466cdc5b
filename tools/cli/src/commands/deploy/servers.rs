//! Gives servers new files for `janus deploy apply`, and their previous ones if they do not work.

use admin_client::{Bootstrap, Credentials, Resource};
use anyhow::{Context, Error, Result, anyhow, bail, ensure};
use deployment::Package;
use deployment::apply::{HostConnection, Part, RemoteError, Server, Wanted};
use futures::future::{select_all, try_join_all};
use health::{Role, ensemble_role};

use super::apply::{Connections, Observation};
use crate::commands::restarting::{Incarnation, Restarts, incarnation};
use crate::commands::status::POLL_INTERVAL;
use crate::commands::voters::Controllers;

pub(super) struct ServerChanges<'a> {
    pub(super) seen: &'a Observation,
    pub(super) connections: &'a Connections,
    pub(super) restarts: Restarts<'a>,
    pub(super) allow_downtime: bool,
}

/// A server that was just started, with systemd's ID of that invocation.
type Started<'a> = (&'a Server, String);

impl ServerChanges<'_> {
    pub(super) async fn check_redundancy(&mut self, server: &Server) -> Result<()> {
        if server.role() != Role::ZooKeeper {
            return self.restarts.check_redundancy(server.id).await;
        }
        let ensemble = self.seen.status.zookeeper.as_ref().map_or(0, |it| it.servers.len());
        ensure!(
            ensemble >= 3 || self.allow_downtime,
            "{server} cannot stop, because the ensemble has fewer than three servers; accept the \
             outage with --allow-downtime"
        );
        Ok(())
    }

    pub(super) async fn install_package(&self, host: &str, package: &Package) -> Result<()> {
        let host = &self.connections[host];
        let installed = host.install_package(package).await;
        if installed.is_err() {
            host.restore(Part::Package).await.ok();
        }
        Ok(installed?)
    }

    pub(super) async fn replace_credentials(
        &mut self,
        name: &str,
        part: Part,
        restarts: &[Server],
    ) -> Result<()> {
        let host = &self.connections[name];
        host.replace(part).await?;
        let since_ms = host.now_ms().await?;
        let reloading = self.seen.hosts[name].reloading_servers();
        for role in reloading.filter(|role| restarts.iter().all(|it| it.role() != *role)) {
            if let Err(error) = self.wait_until_reloaded(host, role, since_ms).await {
                host.restore(part).await?;
                bail!("{error:#}\n{name} has its previous files again");
            }
        }
        for server in restarts {
            let before = self.restarts.wait_until_it_can_stop(server.id).await?;
            let (own, mut parts) = (Part::Server(server.role()), vec![part]);
            if part == Part::Keys {
                host.replace(own).await?;
                parts.extend(server_parts(server));
            }
            let started = (server, host.restart(server.role()).await?);
            self.verify(started, before, &parts).await?;
            host.confirm(own).await?;
        }
        // Servers that report nothing are restarted once the cluster responds.
        if self.seen.cluster.is_some() {
            host.confirm(part).await?;
        }
        Ok(())
    }

    pub(super) async fn wait_until_all_have_reloaded(&self, wanted: &Wanted) -> Result<()> {
        let hosts = wanted.deployment.hosts.iter().map(|it| async {
            let host = &self.connections[&it.name];
            let since_ms = host.now_ms().await?;
            for role in host.inspect().await?.reloading_servers() {
                let reloaded = self.wait_until_reloaded(host, role, since_ms).await;
                reloaded.with_context(|| it.name.clone())?;
            }
            anyhow::Ok(())
        });
        try_join_all(hosts).await.map(drop)
    }

    async fn wait_until_reloaded(
        &self,
        host: &HostConnection,
        role: Role,
        since_ms: u64,
    ) -> Result<()> {
        let (mut wait, server) = (self.restarts.wait_policy.start(), Part::Server(role));
        loop {
            match host.rejected_credentials(role, since_ms).await?.as_deref() {
                Some([]) => return Ok(()),
                Some([problem, ..]) => bail!("the {server} rejects the credentials of {problem}"),
                None => {}
            }
            if wait.time_since_progress() >= self.restarts.wait_policy.stall_timeout() {
                wait.report_stall_or_time_out(&format!(
                    "the {server} has not reloaded its credentials"
                ))?;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts servers together, because each may need the others to come up.
    pub(super) async fn start(&mut self, servers: &[Server]) -> Result<()> {
        let connections = self.connections;
        let mut started = Vec::new();
        for server in servers {
            let (host, part) = (&connections[&server.host], Part::Server(server.role()));
            match self.seen.hosts[&server.host].is_installed(server.role()) {
                true => host.replace(part).await?,
                false => host.install(part).await?,
            }
            started.push((server, host.restart(server.role()).await?));
        }
        for server in servers {
            let exits = started.iter().map(|it| Box::pin(wait_for_exit(connections, it)));
            let failure = tokio::select! {
                (exited, at, _) = select_all(exits) => Some((started[at].0, exited)),
                up = self.wait_until_started(server) => up.err().map(|it| (server, it)),
            };
            if let Some((server, error)) = failure {
                return Err(self.roll_back_together(servers, server, error).await?);
            }
        }
        for server in servers {
            connections[&server.host].confirm(Part::Server(server.role())).await?;
        }
        Ok(())
    }

    pub(super) async fn restart(&mut self, server: &Server, wanted: &Wanted) -> Result<()> {
        let (host, part) = (&self.connections[&server.host], Part::Server(server.role()));
        let before = if server.role() == Role::ZooKeeper {
            // Older releases of ZooKeeper can lose data unless all others are in the quorum.
            let others = wanted.servers().into_iter();
            for other in others.filter(|it| it.role() == Role::ZooKeeper && it != server) {
                self.wait_until_up(&other, None).await?;
            }
            None
        } else {
            self.restarts.wait_until_it_can_stop(server.id).await?
        };
        if let Err(error) = host.replace(part).await {
            host.restore(part).await.ok();
            return Err(error.into());
        }
        let started = (server, host.restart(server.role()).await?);
        self.verify(started, before, &server_parts(server)).await?;
        Ok(host.confirm(part).await?)
    }

    pub(super) async fn confirm(&mut self, server: &Server) -> Result<()> {
        let host = &self.connections[&server.host];
        let invocation = host.invocation(server.role()).await?.unwrap_or_default();
        self.verify((server, invocation), None, &server_parts(server)).await?;
        Ok(host.confirm(Part::Server(server.role())).await?)
    }

    /// Waits until a server is up and has caught up. Otherwise restores `parts`.
    async fn verify(
        &mut self,
        started: Started<'_>,
        before: Incarnation,
        parts: &[Part],
    ) -> Result<()> {
        let (server, connections) = (started.0, self.connections);
        let serves = async {
            self.wait_until_up(server, before).await?;
            self.check_reachable(server).await?;
            let brokers = self.restarts.probe.status().await?;
            // Replicas on a broker that is down would never catch up.
            let all_are_up =
                brokers.brokers.iter().all(|it| brokers.is_up(health::ServerId::broker(it.id)));
            if server.role() == Role::Broker && all_are_up {
                self.restarts.wait_until_in_sync().await?;
            }
            Ok(())
        };
        let result = tokio::select! {
            exited = wait_for_exit(connections, &started) => Err(exited),
            result = serves => result,
        };
        match result {
            Ok(()) => Ok(()),
            Err(error) => Err(self.roll_back(server, error, parts).await),
        }
    }

    pub(super) async fn wait_until_up(
        &mut self,
        server: &Server,
        before: Incarnation,
    ) -> Result<()> {
        if server.role() != Role::ZooKeeper {
            return self.restarts.wait_until_back(server.id, before).await;
        }
        let mut wait = self.restarts.wait_policy.start();
        while ensemble_role(&server.endpoint).await.is_none() {
            wait.report_stall_or_time_out(&format!("{server} is not in a quorum yet"))?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Like [`Self::wait_until_up`], but a controller, which may still lack its vote, need only respond.
    async fn wait_until_started(&mut self, server: &Server) -> Result<()> {
        if server.role() != Role::Controller {
            self.wait_until_up(server, None).await?;
            return self.check_reachable(server).await;
        }
        let mut wait = self.restarts.wait_policy.start();
        loop {
            let responds = async {
                let controllers = Controllers::find(&self.seen.options).await?;
                controllers.check_reachable(server.id.id, &server.endpoint).await
            };
            let Err(error) = responds.await else { return Ok(()) };
            wait.report_stall_or_time_out(&format!("{server} is not up yet: {error:#}"))?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Checks that clients and followers can use a broker. Being up shows only that it reaches the
    /// controller.
    pub(super) async fn check_reachable(&mut self, server: &Server) -> Result<()> {
        if server.role() != Role::Broker {
            return Ok(());
        }
        self.check_login(server, &self.seen.options.credentials()).await?;
        let mut others = self.seen.hosts.iter().filter(|it| *it.0 != server.host);
        let follower = others.find(|it| it.1.is_running(Role::Broker)).map(|it| it.0);
        let Some((host, port)) = &server.replication else { return Ok(()) };
        match self.connections[follower.unwrap_or(&server.host)].reach(host, *port).await {
            Err(error @ RemoteError::Failed { .. }) => {
                bail!("other brokers cannot reach {} at its advertised address: {error}", server.id)
            }
            result => Ok(result?),
        }
    }

    pub(super) async fn check_login(
        &mut self,
        broker: &Server,
        credentials: &Credentials,
    ) -> Result<()> {
        let status = self.restarts.probe.status().await?;
        let own = status.brokers.iter().find(|it| it.id == broker.id.id);
        let own = own.map(|it| config::address::format_host_port(&it.host, it.port));
        let own = Bootstrap::new(own.unwrap_or(broker.endpoint.clone()), credentials);
        let used = async {
            let mut client = self.seen.options.connect_to(&own).await?;
            client.describe_configs(&Resource::broker(broker.id.id)).await
        };
        used.await.map(drop).with_context(|| format!("{broker} does not serve the administrator"))
    }

    /// Like [`Self::roll_back`], and also for those of `servers` that are not up, which may have the
    /// same fault and may be needed for `failed` to come up.
    async fn roll_back_together(
        &mut self,
        servers: &[Server],
        failed: &Server,
        error: Error,
    ) -> Result<Error> {
        let (status, mut restored) =
            (self.restarts.probe.status().await.unwrap_or_default(), Vec::new());
        for server in servers.iter().filter(|it| *it != failed) {
            let (host, role) = (&self.connections[&server.host], server.role());
            let is_up = match role {
                Role::ZooKeeper => ensemble_role(&server.endpoint).await.is_some(),
                _ => status.is_up(server.id) && host.invocation(role).await?.is_some(),
            };
            if !is_up && self.seen.hosts[&server.host].is_installed(role) {
                for part in server_parts(server) {
                    host.restore(part).await?;
                }
                host.restart(role).await?;
                restored.push(server);
            }
        }
        let mut message =
            format!("{:#}", self.roll_back(failed, error, &server_parts(failed)).await);
        for server in restored {
            let up = self.wait_until_up(server, None).await;
            message += &format!("\n{}", describe_rollback(server, up));
        }
        Ok(anyhow!(message))
    }

    /// Gives a server that has failed its previous files, and describes the cause and the outcome.
    async fn roll_back(&mut self, server: &Server, error: Error, parts: &[Part]) -> Error {
        if error.is::<RemoteError>() {
            return error;
        }
        let log = self.connections[&server.host].log_excerpt(server.role()).await;
        let log = log.unwrap_or_else(|error| vec![format!("(it cannot be read: {error})")]);
        let outcome = self.restore(server, parts).await;
        let outcome = outcome.unwrap_or_else(|error| format!("Restoring it failed: {error:#}"));
        anyhow!("{error:#}. Its log ends with:\n  {}\n{outcome}", log.join("\n  "))
    }

    async fn restore(&mut self, server: &Server, parts: &[Part]) -> Result<String> {
        let (connections, role) = (self.connections, server.role());
        let host = &connections[&server.host];
        if !self.seen.hosts[&server.host].is_installed(role) {
            // It stays running if it may only be waiting for another server.
            if host.invocation(role).await?.is_none() {
                host.stop(role).await?;
            }
            return Ok("It is new, so it has no previous files".into());
        }
        // The server's new files may be why the cluster cannot be checked.
        let status = self.restarts.probe.status().await.unwrap_or_default();
        if role != Role::ZooKeeper
            && status.is_up(server.id)
            && host.invocation(role).await?.is_some()
            && let Ok(check) = self.restarts.probe.can_stop(server.id, self.allow_downtime).await
            && !check.blockers.is_empty()
        {
            return Ok(format!(
                "It keeps the new files, because it cannot stop: {}",
                check.reason()
            ));
        }
        for part in parts {
            host.restore(*part).await?;
        }
        let before = incarnation(&status, server.id).filter(|_| role != Role::ZooKeeper);
        let started = (server, host.restart(role).await?);
        let back = tokio::select! {
            exited = wait_for_exit(connections, &started) => Err(exited),
            result = self.wait_until_up(server, before) => result,
        };
        Ok(describe_rollback(server, back))
    }
}

fn describe_rollback(server: &Server, up: Result<()>) -> String {
    match up {
        Ok(()) => format!("{server} runs again, with its previous files"),
        Err(error) => format!("{server} has its previous files again, but is not up: {error:#}"),
    }
}

fn server_parts(server: &Server) -> Vec<Part> {
    let package = (server.role() != Role::ZooKeeper).then_some(Part::Package);
    [Part::Server(server.role())].into_iter().chain(package).collect()
}

/// Completes when the process has ended, or its host no longer responds.
async fn wait_for_exit(connections: &Connections, (server, invocation): &Started<'_>) -> Error {
    loop {
        match connections[&server.host].invocation(server.role()).await {
            Ok(now) if now.as_ref() == Some(invocation) => {
                tokio::time::sleep(POLL_INTERVAL * 3).await
            }
            Ok(_) => return anyhow!("{server} exited after its start"),
            Err(error) => return error.into(),
        }
    }
}
