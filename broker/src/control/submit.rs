//! Commands to the active controller, for clients' admin requests and for partition leaders.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use grpc::client::ControllerClient;
use metadata::features::Build;
use metadata::{Command, CommandResult, ControllerEpoch, codec};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tonic::Code;

use super::{ImagePublisher, epoch};
use crate::throttle::ConnectionThrottle;

/// The maximum number of commands in one call, which is the controller's batch size.
pub const COMMANDS_PER_CALL: usize = 1000;
/// The maximum size of the encoded commands in one call, unless a single command is larger.
/// Controllers reject messages above 4 MiB.
const BYTES_PER_CALL: usize = 1 << 20;
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// On whose behalf a command is submitted. The controller logs it with the change.
#[derive(Clone, Debug, Default)]
pub struct Requester {
    /// The principal, for example `User:ANONYMOUS`.
    pub principal: String,
    /// The client's id and address; empty if the command does not come from a client.
    pub client: String,
    /// The Kafka client whose permissions the controller checks. `None` for the broker's own
    /// commands.
    pub forwarded: Option<grpc::ForwardedClient>,
    /// Receives the throttle time of the controller mutation quota.
    pub throttle: ConnectionThrottle,
}

impl Requester {
    /// The requester of the broker's own commands.
    pub fn broker() -> Self {
        Self { principal: "broker".into(), ..Self::default() }
    }
}

/// Why a submission returned no outcome. The commands may have been committed anyway.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SubmitError {
    #[error("timed out waiting for the active controller")]
    TimedOut,
    /// This broker cannot reach the controller, but another broker may.
    #[error("this broker has lost its connection to the active controller")]
    Disconnected,
    #[error("cannot decode the controller's response: {0}")]
    InvalidResponse(String),
    /// The controller does not support the request. Nothing was committed, and a retry would fail
    /// too.
    #[error("the active controller does not support this request; upgrade the controllers ({0})")]
    Unsupported(String),
    #[error("the active controller denied the request: {0}")]
    Denied(String),
}

pub(super) fn to_wire(build: &Build) -> grpc::Build {
    grpc::Build { id: build.id.clone(), max_level: build.max_level.into() }
}

/// Splits encoded commands into gRPC calls of at most [`COMMANDS_PER_CALL`] commands and
/// [`BYTES_PER_CALL`] bytes.
fn split_into_calls(commands: impl Iterator<Item = Bytes>) -> Vec<Vec<Bytes>> {
    let mut calls: Vec<Vec<Bytes>> = Vec::new();
    let mut bytes = 0;
    for command in commands {
        bytes += command.len();
        match calls.last_mut() {
            Some(call) if call.len() < COMMANDS_PER_CALL && bytes <= BYTES_PER_CALL => {
                call.push(command);
            }
            _ => {
                bytes = command.len();
                calls.push(vec![command]);
            }
        }
    }
    calls
}

/// A client of the active controller that follows failovers.
#[derive(Clone)]
pub struct ActiveControllerClient {
    cluster_id: Arc<str>,
    build: grpc::Build,
    /// The gRPC client of the active controller, or `None` while the broker is disconnected.
    active: watch::Receiver<Option<ControllerClient>>,
    images: ImagePublisher,
}

impl ActiveControllerClient {
    pub fn new(
        cluster_id: Arc<str>,
        build: &Build,
        active: watch::Receiver<Option<ControllerClient>>,
        images: ImagePublisher,
    ) -> Self {
        Self { cluster_id, build: to_wire(build), active, images }
    }

    /// The connection to the active controller, if there is one.
    pub fn client(&self) -> Option<ControllerClient> {
        self.active.borrow().clone()
    }

    /// Submits commands until a controller has responded to all of them, then waits until the
    /// broker's own image shows their effects (read your writes), both within `deadline`.
    ///
    /// A call whose response was lost is retried, so commands must tolerate being executed twice.
    pub async fn submit(
        &self,
        commands: &[Command],
        requester: &Requester,
        deadline: Duration,
    ) -> Result<Vec<CommandResult>, SubmitError> {
        let received = Instant::now();
        let deadline = received + deadline;
        let mut outcomes = Vec::with_capacity(commands.len());
        let encoded = commands.iter().map(|it| Bytes::from(codec::encode_command(it)));
        for encoded in split_into_calls(encoded) {
            let (call_outcomes, epoch, offset) =
                timeout_at(deadline, self.submit_batch_with_retries(encoded, requester, deadline))
                    .await
                    .map_err(|_| SubmitError::TimedOut)??;
            outcomes.extend(call_outcomes);
            timeout_at(deadline, self.images.wait_for(epoch, offset)).await.ok();
            if requester.forwarded.is_some() {
                recorder::record(recorder::Event::RequestForwarded {
                    position: recorder::MetadataPosition { epoch: epoch.into(), offset },
                    took_us: received.elapsed().as_micros() as u64,
                });
            }
        }
        Ok(outcomes)
    }

    /// Waits until the broker's own image contains every change committed before this call.
    pub async fn catch_up(&self, deadline: Duration) -> Result<(), SubmitError> {
        let deadline = Instant::now() + deadline;
        let caught_up = async {
            let (_, epoch, offset) =
                self.submit_batch_with_retries(Vec::new(), &Requester::broker(), deadline).await?;
            self.images.wait_for(epoch, offset).await;
            Ok(())
        };
        timeout_at(deadline, caught_up).await.map_err(|_| SubmitError::TimedOut)?
    }

    /// Like [`Self::submit`], for a single command.
    pub async fn submit_one(
        &self,
        command: Command,
        requester: &Requester,
        deadline: Duration,
    ) -> Result<CommandResult, SubmitError> {
        let mut outcomes = self.submit(&[command], requester, deadline).await?;
        outcomes.pop().ok_or_else(|| SubmitError::InvalidResponse("no outcome".into()))
    }

    /// The quorum as the active controller sees it.
    pub async fn describe_quorum(
        &self,
        deadline: Duration,
    ) -> Result<grpc::DescribeQuorumReply, SubmitError> {
        let deadline = Instant::now() + deadline;
        let describing = async {
            let mut active = self.active.clone();
            loop {
                let client = active.wait_for(Option::is_some).await;
                let Some(mut client) = client.ok().and_then(|it| it.clone()) else {
                    // Give up: the controller session task has exited, so the broker is stopping.
                    return Err(SubmitError::TimedOut);
                };
                let mut request = tonic::Request::new(grpc::DescribeQuorumRequest {
                    include_settings: true,
                    cluster_id: self.cluster_id.to_string(),
                    ..Default::default()
                });
                request.set_timeout(deadline.saturating_duration_since(Instant::now()));
                let response = tokio::select! {
                    response = client.describe_quorum(request) => response,
                    Ok(()) = active.changed() => continue,
                };
                match response.map(tonic::Response::into_inner) {
                    Ok(reply) if reply.active_id == reply.answered_by => return Ok(reply),
                    Ok(_) => {}
                    Err(status) => tracing::debug!("describe quorum: {}", status.message()),
                }
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        };
        timeout_at(deadline, describing).await.map_err(|_| SubmitError::TimedOut)?
    }

    async fn submit_batch_with_retries(
        &self,
        commands: Vec<Bytes>,
        requester: &Requester,
        deadline: Instant,
    ) -> Result<(Vec<CommandResult>, ControllerEpoch, u64), SubmitError> {
        let mut active = self.active.clone();
        loop {
            let client = active.wait_for(Option::is_some).await;
            let Some(mut client) = client.ok().and_then(|it| it.clone()) else {
                // Give up: the controller session task has exited, so the broker is stopping.
                return Err(SubmitError::TimedOut);
            };
            let mut request = tonic::Request::new(grpc::SubmitRequest {
                cluster_id: self.cluster_id.to_string(),
                commands: commands.clone(),
                principal: requester.principal.clone(),
                client: requester.client.clone(),
                forwarded: requester.forwarded.clone(),
                declared: None,
                build: Some(self.build.clone()),
            });
            request.set_timeout(deadline.saturating_duration_since(Instant::now()));
            let response = tokio::select! {
                response = client.submit(request) => response,
                // The session has disconnected from this controller. Retry with its successor.
                Ok(()) = active.changed() => continue,
            };
            match response.map(tonic::Response::into_inner) {
                Ok(reply) if reply.not_active.is_none() => {
                    if let Some(client) = &requester.forwarded {
                        let key = security::QuotaKey::ControllerMutationRate;
                        let time = Duration::from_millis(reply.throttle_time_ms.into());
                        requester.throttle.mute_for_at_least(key, &client.client_id, None, time);
                    }
                    let epoch = epoch::from_wire(reply.epoch);
                    let outcomes = reply
                        .outcomes
                        .iter()
                        .map(|it| codec::decode_outcome(it))
                        .collect::<Result<Vec<_>, _>>()
                        .map_err(|error| SubmitError::InvalidResponse(error.to_string()))?;
                    if outcomes.len() != commands.len() {
                        return Err(SubmitError::InvalidResponse("outcomes are missing".into()));
                    }
                    return Ok((outcomes, epoch, reply.offset));
                }
                // This controller is no longer active. Retry once the session task finds the new
                // one.
                Ok(_) => {}
                Err(status)
                    if matches!(status.code(), Code::InvalidArgument | Code::Unimplemented) =>
                {
                    return Err(SubmitError::Unsupported(status.message().to_owned()));
                }
                Err(status) if status.code() == Code::PermissionDenied => {
                    return Err(SubmitError::Denied(status.message().to_owned()));
                }
                Err(status) => tracing::debug!("submit to the controller: {}", status.message()),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_respect_the_count_and_size_limits() {
        let lengths = |sizes: &[usize]| -> Vec<usize> {
            let commands = sizes.iter().map(|size| Bytes::from(vec![0; *size]));
            split_into_calls(commands).iter().map(Vec::len).collect()
        };
        assert_eq!(lengths(&[]), [0; 0]);
        assert_eq!(lengths(&[10; COMMANDS_PER_CALL + 1]), [COMMANDS_PER_CALL, 1]);
        let half = BYTES_PER_CALL / 2;
        assert_eq!(lengths(&[half, half, 1, 3 * half, 1]), [2, 1, 1, 1]);
    }
}
