//! The standby's task, which registers this controller with the active one.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use tracing::{debug, info, warn};

use grpc::{DescribeQuorumReply, SubmitReply, SubmitRequest};
use metadata::control::{OlderReleaseRunning, Server};
use metadata::features::{Build, FLOOR};
use metadata::{Command, ControlError, Controller, ControllerId, Leadership, codec};

use crate::features;
use crate::peers::{PeerError, Peers};

const SUBMIT_DEADLINE: Duration = Duration::from_secs(5);
/// Short, because the first attempt usually finds the new leader still loading the metadata.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Why a registration failed.
#[derive(Debug, thiserror::Error)]
enum RegistrationError {
    #[error(transparent)]
    Unreachable(#[from] PeerError),
    #[error("{}", .0.message())]
    Status(#[from] Box<tonic::Status>),
    #[error("it is not active yet")]
    NotActive,
    #[error(transparent)]
    Malformed(#[from] codec::DecodeError),
    #[error(transparent)]
    Rejected(#[from] ControlError),
}

/// Whether the active controller's `reply` has `id` as a voter that has not registered.
pub(crate) fn is_unregistered_voter(reply: &DescribeQuorumReply, id: ControllerId) -> bool {
    let mut servers = reply.features.iter().flat_map(|it| &it.servers);
    reply.members.iter().any(|it| it.id == id && it.voter)
        && servers.any(|it| it.controller && it.id == id && it.build.is_none())
}

/// Registers this controller with every active controller that it learns of.
pub(crate) struct StandbyRegistrar {
    pub(crate) me: Controller,
    pub(crate) build: Build,
    pub(crate) declared: grpc::DeclaredSettings,
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) peers: Peers,
    /// Notified while the leader has this controller as a voter, but not its registration.
    pub(crate) unregistered: Arc<Notify>,
}

impl StandbyRegistrar {
    /// Registers this controller again whenever the leader changes or has lost the registration, as
    /// after `janus quorum remove` and `add`. Returns only if this controller must not join the
    /// cluster. Cancellation safe.
    pub(crate) async fn run(&self) -> OlderReleaseRunning {
        let mut leadership = self.leadership.clone();
        loop {
            let leader = leadership.borrow_and_update().leader;
            let registering = self.stay_registered(leader);
            tokio::select! {
                changed = leadership.changed() => if changed.is_err() {
                    // Stop registering: the store has closed, and the process is about to exit.
                    pending().await
                },
                older = registering => return older,
            }
        }
    }

    /// Does nothing if this controller is the leader, whose event loop registers it.
    async fn stay_registered(&self, leader: Option<ControllerId>) -> OlderReleaseRunning {
        if let Some(leader) = leader.filter(|leader| *leader != self.me.id) {
            loop {
                self.register(leader).await;
                if let Some(older) = self.check_level(leader).await {
                    return older;
                }
                self.unregistered.notified().await;
            }
        }
        pending().await
    }

    /// Only an older release accepts a registration below the floor. This controller would stall
    /// that cluster once it is elected.
    async fn check_level(&self, leader: ControllerId) -> Option<OlderReleaseRunning> {
        let endpoint = self.peers.other_member_endpoints().remove(&leader)?;
        let level = self.peers.describe_quorum_of(leader, &endpoint).await?.finalized_level()?;
        (level < FLOOR).then_some(OlderReleaseRunning { server: Server::Controller(leader), level })
    }

    /// Registers this controller with `leader`, retrying until it is accepted.
    async fn register(&self, leader: ControllerId) {
        let (mut backoff, mut was_rejected) = (BACKOFF_MIN, false);
        loop {
            match self.try_register(leader).await {
                Ok(()) => return info!("Registered with the active controller {leader}"),
                Err(RegistrationError::Rejected(reason)) if !was_rejected => {
                    warn!("Controller {leader} rejected the registration: {reason}");
                    was_rejected = true;
                }
                Err(reason) => debug!("Not registered with controller {leader} yet: {reason}"),
            }
            sleep(backoff).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    async fn try_register(&self, leader: ControllerId) -> Result<(), RegistrationError> {
        let mut client = self.peers.connect(leader).await?;
        let command = Command::RegisterController(self.me.clone());
        let mut request = tonic::Request::new(SubmitRequest {
            cluster_id: self.peers.cluster_id.to_string(),
            commands: vec![codec::encode_command(&command).into()],
            principal: format!("controller {}", self.me.id),
            client: String::new(),
            forwarded: None,
            declared: Some(self.declared.clone()),
            build: Some(features::to_wire(&self.build)),
        });
        request.set_timeout(SUBMIT_DEADLINE);
        let reply = client.submit(request).await.map_err(Box::new)?;
        match reply.into_inner() {
            SubmitReply { not_active: Some(_), .. } => Err(RegistrationError::NotActive),
            SubmitReply { outcomes, .. } => {
                let outcome = outcomes.first().cloned().unwrap_or_default();
                codec::decode_outcome(&outcome)??;
                Ok(())
            }
        }
    }
}
