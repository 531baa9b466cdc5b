//! The standby's task, which registers this controller with the active one.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use tracing::{debug, error, info};

use grpc::{DescribeQuorumReply, SubmitReply, SubmitRequest};
use metadata::features::Build;
use metadata::{Command, ControlError, Controller, ControllerId, Leadership, codec};

use crate::features;
use crate::peers::{PeerError, Peers};

const SUBMIT_DEADLINE: Duration = Duration::from_secs(5);
/// Short, because the first attempt usually finds the new leader still loading the metadata.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_secs(5);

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
    pub(crate) leadership: watch::Receiver<Leadership>,
    pub(crate) peers: Peers,
    /// Notified while the leader has this controller as a voter, but not its registration.
    pub(crate) unregistered: Arc<Notify>,
}

impl StandbyRegistrar {
    /// Registers this controller again whenever the leader changes or has lost the registration, as
    /// after `janus quorum remove` and `add`. Never returns. Cancellation safe.
    pub(crate) async fn run(&self) -> ! {
        let mut leadership = self.leadership.clone();
        loop {
            let leader = leadership.borrow_and_update().leader;
            let registering = self.stay_registered(leader);
            tokio::select! {
                changed = leadership.changed() => if changed.is_err() {
                    // Stop registering: the store has closed, and the process is about to exit.
                    pending().await
                },
                never = registering => match never {},
            }
        }
    }

    /// Does nothing if this controller is the leader, whose event loop registers it.
    async fn stay_registered(&self, leader: Option<ControllerId>) -> Infallible {
        if let Some(leader) = leader.filter(|leader| *leader != self.me.id) {
            while self.register(leader).await {
                self.unregistered.notified().await;
            }
        }
        pending().await
    }

    /// Registers this controller with `leader`, retrying until it is accepted or its software
    /// version is rejected. Returns whether it was accepted.
    async fn register(&self, leader: ControllerId) -> bool {
        let mut backoff = BACKOFF_MIN;
        loop {
            match self.try_register(leader).await {
                Ok(()) => {
                    info!("Registered with the active controller {leader}");
                    return true;
                }
                Err(RegistrationError::Rejected(ControlError::UnsupportedVersion(reason))) => {
                    error!("Controller {leader} rejected the registration: {reason}");
                    return false;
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
