//! A simulated operator that switches the cluster's mode, as `janus mode switch` does.

use std::time::Duration;

use futures::future::join_all;
use grpc::client::{ControllerClient, connect};
use grpc::{ChangeModeRequest, DescribeModeReply, DescribeModeRequest};
use metadata::switch::StoreHint;
use metadata::{Mode, StoreLocation};
use tokio::time::sleep;
use tonic::Request;

use super::Client;
use crate::cluster::{CLUSTER_ID, NEW_CHROOT, has_slow_ensemble, tool_credentials};
use crate::judge::now;
use crate::kernel::{SECOND, Time};

const DEADLINE: Duration = Duration::from_secs(1);
/// The timeout of a mode switch request. The controller's checks can take ten seconds.
const CHANGE_DEADLINE: Duration = Duration::from_secs(12);
/// The time allowed for verifying the ZooKeeper ensemble that a mode switch moves the metadata to.
/// The check reads the znode tree several times, which takes seconds on a throttled link.
const SLOW_TARGET_CHECKS: Time = 20 * SECOND;
/// The polling interval.
const PAUSE: Duration = Duration::from_millis(250);
const TARGET_IN_USE: &str = "choose an empty chroot";
const TARGET_LEADERLESS: &str = "the target store has no leader";
/// How long the operator waits for the target store of a mode switch to elect a leader.
const TARGET_ELECTION_MAX: Time = 4 * SECOND;

impl Client {
    /// Switches the cluster between ZooKeeper and raft mode. Returns once the mode has changed,
    /// even if another client requested the switch.
    pub(super) async fn switch_mode(&mut self) {
        let Some((mut ensemble, controllers)) = self.other_mode.clone() else {
            return self.log_event("memory mode cannot be switched");
        };
        let (since, mut left, mut told) = (now(), None, String::new());
        let extra_time = if has_slow_ensemble(self.history.seed) { SLOW_TARGET_CHECKS } else { 0 };
        let mut leaderless_since = None;
        loop {
            let problem = match find_active_controller(&controllers).await {
                None => "no controller is active".to_owned(),
                Some((client, hint)) => {
                    let left = *left.get_or_insert(hint.generation);
                    if hint.generation > left {
                        let (mode, generation) = (hint.home.mode(), hint.generation);
                        return self.log_event(format!(
                            "the mode is {mode} now, in generation {generation}"
                        ));
                    }
                    match hint.target {
                        Some(_) if self.evidence.borrow().store_tampered => {
                            let blocked = abort_if_blocked(client, &mut leaderless_since).await;
                            blocked.unwrap_or("in progress".into())
                        }
                        Some(_) => "in progress".to_owned(),
                        None => match request_switch(client, &hint.home, &ensemble).await {
                            Ok(()) => "requested".to_owned(),
                            Err(problem) => problem,
                        },
                    }
                }
            };
            if self.evidence.borrow().store_tampered && problem.contains(TARGET_IN_USE) {
                ensemble.push_str(NEW_CHROOT);
            }
            if problem != told {
                self.log_event(format!("mode switch: {problem}"));
                told = problem;
            }
            if self.evidence.borrow().is_overdue_with_grace(since, extra_time) {
                let what =
                    format!("the mode switch is incomplete long after the last fault: {told}");
                return self.evidence.borrow_mut().report_violation("switch", "", what);
            }
            sleep(PAUSE).await;
        }
    }
}

/// Finds the active controller, and its [`StoreHint`] of which metadata store is in use. If several
/// claim to be active, picks the one with the highest generation (a counter of mode switches and
/// recoveries).
pub(super) async fn find_active_controller(
    controllers: &[String],
) -> Option<(ControllerClient, StoreHint)> {
    let answers =
        join_all(controllers.iter().map(|endpoint| connect_and_describe_mode(endpoint))).await;
    let active = answers.into_iter().flatten().filter(|(_, reply)| reply.active);
    let active = active
        .filter_map(|(client, reply)| Some((client, serde_json::from_str(&reply.hint).ok()?)));
    active.max_by_key(|(_, hint): &(_, StoreHint)| hint.generation)
}

async fn connect_and_describe_mode(
    endpoint: &str,
) -> Option<(ControllerClient, DescribeModeReply)> {
    let mut client = connect(endpoint, DEADLINE, tool_credentials()).await.ok()?;
    let reply = describe_mode(&mut client).await?;
    Some((client, reply))
}

async fn describe_mode(client: &mut ControllerClient) -> Option<DescribeModeReply> {
    let mut request = Request::new(DescribeModeRequest { cluster_id: CLUSTER_ID.into() });
    request.set_timeout(DEADLINE);
    Some(client.describe_mode(request).await.ok()?.into_inner())
}

/// Runs `janus mode abort` if the metadata store that a mode switch targets stays leaderless or
/// already holds other data. Returns the reason if it aborted the switch.
async fn abort_if_blocked(
    mut client: ControllerClient,
    leaderless_since: &mut Option<Time>,
) -> Option<String> {
    let problem = describe_mode(&mut client).await?.problem;
    *leaderless_since =
        problem.contains(TARGET_LEADERLESS).then(|| leaderless_since.unwrap_or_else(now));
    let is_lost = leaderless_since.take_if(|since| now() > *since + TARGET_ELECTION_MAX).is_some();
    if !is_lost && !problem.contains(TARGET_IN_USE) {
        return None;
    }
    let abort = ChangeModeRequest { cluster_id: CLUSTER_ID.into(), ..Default::default() };
    let mut request = Request::new(abort);
    request.set_timeout(CHANGE_DEADLINE);
    client.change_mode(request).await.ok().map(|_| problem)
}

/// Asks the active controller to start a mode switch. The error is the reason why it cannot.
async fn request_switch(
    mut client: ControllerClient,
    home: &StoreLocation,
    ensemble: &str,
) -> Result<(), String> {
    let other = match home.mode() {
        Mode::Raft => Mode::ZooKeeper,
        Mode::ZooKeeper => Mode::Raft,
    };
    let mut request = Request::new(ChangeModeRequest {
        cluster_id: CLUSTER_ID.into(),
        to: other.to_string(),
        zookeeper_connect: ensemble.to_owned(),
        plan: false,
    });
    request.set_timeout(CHANGE_DEADLINE);
    let reply = client.change_mode(request).await;
    let reply = reply.map_err(|status| status.message().to_owned())?.into_inner();
    if reply.not_active.is_some() {
        return Err("the controller is no longer active".into());
    }
    let unmet = reply.preconditions.into_iter().find(|it| !it.problem.is_empty());
    unmet.map_or(Ok(()), |it| Err(it.problem))
}
