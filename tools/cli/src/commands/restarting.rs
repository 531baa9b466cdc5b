//! The parts of a safe restart, which `janus roll` and `janus deploy apply` share.

use admin_client::WaitPolicy;
use anyhow::Result;
use health::{Probe, Role, ServerId, Status};
use local_cluster::wait_until_in_sync;

use super::can_stop::{poll_can_stop, require_safe};
use super::healing_pause::HealingPause;
use super::status::{POLL_INTERVAL, create_probe};
use crate::arguments::GlobalOptions;

/// Identifies a server's process by a value that changes at every restart. `None` if the cluster
/// reports none.
pub(super) type Incarnation = Option<u128>;

pub(super) struct Restarts<'a> {
    common: &'a GlobalOptions,
    pub(super) probe: Probe,
    pub(super) wait_policy: WaitPolicy,
    allow_downtime: bool,
}

impl<'a> Restarts<'a> {
    pub(super) fn new(
        common: &'a GlobalOptions,
        wait_policy: WaitPolicy,
        allow_downtime: bool,
    ) -> Result<Self> {
        Ok(Self { common, probe: create_probe(common)?, wait_policy, allow_downtime })
    }

    /// Fails if waiting would not let the server stop.
    pub(super) async fn check_redundancy(&mut self, server: ServerId) -> Result<()> {
        let check = self.probe.can_stop(server, self.allow_downtime).await?;
        match check.lacks_redundancy || !check.unknown.is_empty() {
            true => require_safe(server, &check),
            false => Ok(()),
        }
    }

    pub(super) async fn wait_until_it_can_stop(&mut self, server: ServerId) -> Result<Incarnation> {
        // A broker that is not up has no replica to wait for.
        if server.role == Role::Broker && self.probe.status().await?.is_up(server) {
            self.wait_until_in_sync().await?;
        }
        let (probe, allow_downtime) = (&mut self.probe, self.allow_downtime);
        let check = poll_can_stop(probe, server, allow_downtime, &self.wait_policy).await?;
        require_safe(server, &check)?;
        Ok(incarnation(&check.status, server))
    }

    /// Waits until the server is up, with another process than `before`.
    pub(super) async fn wait_until_back(
        &mut self,
        server: ServerId,
        before: Incarnation,
    ) -> Result<()> {
        let mut wait = self.wait_policy.start();
        loop {
            let status = self.probe.status().await?;
            let now = incarnation(&status, server);
            let is_new = before.is_none() || now.is_some() && now != before;
            if is_new && status.is_up(server) {
                return Ok(());
            }
            wait.report_stall_or_time_out(&match status.is_up(server) {
                true => format!("{server} still runs its old process"),
                false => format!("{server} is not running yet"),
            })?;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) async fn wait_until_in_sync(&self) -> Result<()> {
        wait_until_in_sync(&self.common.bootstrap()?, &self.wait_policy).await
    }
}

/// Runs `restarts` while healing and balancing are paused, and then restores the preferred leaders.
/// Returns how many partitions changed their leader.
pub(super) async fn with_healing_paused(
    common: &GlobalOptions,
    status: &Status,
    restarts: impl Future<Output = Result<()>>,
) -> Result<usize> {
    let pause = HealingPause::begin(common, status).await?;
    tokio::select! {
        restarted = restarts => restarted?,
        never = pause.keep_renewing(common) => match never {},
    }
    pause.end(common).await?;
    let elections = common.connect().await?.elect_preferred_leaders(None).await?;
    elections.refused.first().inspect(|it| common.output().warn(it));
    Ok(elections.elected)
}

pub(super) fn incarnation(status: &Status, ServerId { role, id }: ServerId) -> Incarnation {
    match role {
        Role::Broker => status.brokers.iter().find(|it| it.id == id)?.epoch.map(|it| it as u128),
        _ => Some(status.controllers.iter().find(|it| it.id == id)?.incarnation?.as_u128()),
    }
}
