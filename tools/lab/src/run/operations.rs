//! The faults that run to completion in the background: a rolling restart, a broker replacement and
//! a mode switch.

use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use health::ServerId;
use util::locks::lock;
use util::wait_limit;

use super::active_faults::{ActiveFaults, ProcessState};
use super::confirm::ServerProber;
use super::describe::join_server_names;
use crate::experiment::FaultKind;
use crate::system::{Signal, SystemUnderTest};

/// How long the cluster may take to become healthy after a server restarts.
const RESTART_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a mode switch may take, even if servers fail during it.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(60);
const PAUSE: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// Signals a server. Ignores a failure if the server is not running, because another fault may have
/// stopped it.
pub(super) async fn signal_if_running(
    system: &dyn SystemUnderTest,
    server: ServerId,
    signal: Signal,
) -> Result<()> {
    let sent = system.signal(server, signal).await;
    let runs = system.servers_with_pids()?.iter().any(|(id, pid)| *id == server && pid.is_some());
    if runs { sent } else { Ok(()) }
}

/// A description of a completed fault, and the reason if its effect was not confirmed.
pub(super) type ClusterOperationResult = (String, Option<String>);

/// Runs a rolling restart, a broker replacement or a mode switch to completion.
pub(super) async fn run_cluster_operation(
    system: &dyn SystemUnderTest,
    kind: FaultKind,
    servers: &[ServerId],
    endpoints: &ServerProber,
    active: &Mutex<ActiveFaults>,
) -> Result<ClusterOperationResult> {
    // This closure waits until no other fault keeps `server` paused or stopped. Restarting the
    // server any sooner would end that fault early.
    let released = |server: ServerId| async move {
        while lock(active).required_process_state(server) != ProcessState::Running {
            tokio::time::sleep(PAUSE).await;
        }
    };
    let mut unconfirmed = None;
    match kind {
        FaultKind::Switch => {
            let mode = system.switch_mode(wait_limit(SWITCH_TIMEOUT)).await?;
            return Ok((format!("the cluster is in {mode} mode"), None));
        }
        FaultKind::Replace => {
            for server in servers {
                released(*server).await;
                system.replace_broker(*server).await?;
                unconfirmed = unconfirmed.or(endpoints.confirm_exit(*server).await);
            }
            return Ok((format!("{} replaced", join_server_names(servers)), unconfirmed));
        }
        _ => {}
    }
    // Restart one server at a time, while all others are healthy. Brokers go first, so that the
    // controllers do not lose track of a live broker.
    for server in servers.iter().rev() {
        released(*server).await;
        let connections = endpoints.open_pre_fault_connections(&[*server]).await;
        signal_if_running(system, *server, Signal::Stop).await?;
        unconfirmed = unconfirmed.or(endpoints.confirm_exit(*server).await);
        released(*server).await;
        system.start_server(*server).await?;
        unconfirmed = unconfirmed.or(connections.unexpected_state_reason(false).await);
        wait_until_healthy(system, wait_limit(RESTART_TIMEOUT)).await?;
    }
    Ok((format!("{} restored", join_server_names(servers)), unconfirmed))
}

/// Waits until all servers are running and all replicas are in sync. The error reports what is
/// missing.
pub(super) async fn wait_until_healthy(
    system: &dyn SystemUnderTest,
    limit: Duration,
) -> Result<()> {
    let deadline = Instant::now() + limit;
    loop {
        let asked = Instant::now();
        match system.health().await {
            Ok(()) => return Ok(()),
            Err(missing) if Instant::now() >= deadline => {
                bail!("timed out after {} s: {missing}", limit.as_secs())
            }
            // Sleep for about as long as the health check took, so that polling does not slow down
            // the recovery of a large cluster.
            Err(_) => tokio::time::sleep(asked.elapsed().clamp(PAUSE, PAUSE_MAX)).await,
        }
    }
}
