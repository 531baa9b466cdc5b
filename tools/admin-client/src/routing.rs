//! Routes a request to the controller, a group or transaction coordinator, or a partition leader.
//!
//! Any of these roles can move to another broker during a command. Every attempt therefore looks
//! its broker up again, and [`Client::back_off_if_retriable`] decides whether a failed one is repeated.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Error, Result, bail};
use kafka::messages::FindCoordinatorRequest;
use kafka::{ErrorCode, Request};

use crate::{ACL_ADVICE, Client, ClientError, LONG_WAIT, RetryState, check_error_code};

pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(50);
const LONG_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// FindCoordinator's key types.
const GROUP_KEY: i8 = 0;
const TRANSACTION_KEY: i8 = 1;
/// The broker ID with which Kafka names no particular broker.
const ANY_BROKER: i32 = -1;

/// The role of the broker that must receive a request.
#[derive(Clone, Copy, Debug)]
pub enum Destination<'a> {
    /// The broker that Metadata names as the controller, or any broker if it names none.
    Controller,
    GroupCoordinator(&'a str),
    TransactionCoordinator(&'a str),
    /// The leader of a topic's partition.
    Leader(&'a str, i32),
}

/// The response of the broker that had the role.
#[derive(Debug)]
pub struct RoutedResponse<T> {
    pub broker: i32,
    pub response: T,
    /// Whether an earlier attempt was sent. It may have been applied despite its failure. So an
    /// error such as "already exists" means success, but only if the caller saw before that it did
    /// not apply.
    pub is_repeated: bool,
}

/// An attempt failed because a role is moving to another broker.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct RetriableError(pub String);

/// Fails with [`RetriableError`] if `code` means that the broker has lost its role, or cannot serve it
/// yet.
pub(crate) fn fail_if_retriable(code: i16, reason: impl FnOnce() -> String) -> Result<()> {
    match ErrorCode::from(code) {
        error @ (ErrorCode::NotController
        | ErrorCode::NotCoordinator
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::ConcurrentTransactions
        | ErrorCode::NotLeaderOrFollower
        | ErrorCode::LeaderNotAvailable
        | ErrorCode::FencedLeaderEpoch
        | ErrorCode::UnknownLeaderEpoch) => bail!(RetriableError(format!("{}: {error}", reason()))),
        _ => Ok(()),
    }
}

impl Destination<'_> {
    fn why_unavailable(self) -> String {
        match self {
            Self::Controller => "no broker can reach an active controller".into(),
            Self::GroupCoordinator(group) => format!("group '{group}' has no coordinator"),
            Self::TransactionCoordinator(id) => {
                format!("the coordinator of '{}' is not ready", id.escape_debug())
            }
            Self::Leader(topic, partition) => format!("{topic}-{partition} has no leader"),
        }
    }
}

impl Client {
    /// Sends a request to `destination`, and repeats it until the broker that has this role
    /// responds. `code` extracts the response's error code. The request must be safe to repeat.
    pub async fn call_with_retries<R: Request>(
        &mut self,
        destination: Destination<'_>,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<RoutedResponse<R::Response>> {
        let (mut wait, mut is_repeated) = (self.wait_policy.start(), false);
        loop {
            let broker = self.connect_to(destination, &mut wait).await?;
            let response = match broker {
                ANY_BROKER => self.call(request).await,
                id => self.call_broker(id, request).await,
            };
            let response = response.and_then(|response| {
                fail_if_retriable(code(&response), || destination.why_unavailable())
                    .map(|()| response)
            });
            match response {
                Ok(response) => return Ok(RoutedResponse { broker, response, is_repeated }),
                Err(error) => self.diagnose_and_back_off(destination, &mut wait, error).await?,
            }
            is_repeated = true;
        }
    }

    /// Like [`Self::call_with_retries`], for an admin request to the controller.
    pub async fn call_controller_with_retries<R: Request>(
        &mut self,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response> {
        Ok(self.call_with_retries(Destination::Controller, request, code).await?.response)
    }

    /// Handles the failure of an attempt. If a role is moving or a broker did not respond, pauses
    /// and refreshes the metadata for the next attempt. Returns any other error, and fails once
    /// `wait` has timed out.
    pub(crate) async fn back_off_if_retriable(
        &mut self,
        wait: &mut RetryState,
        error: Error,
    ) -> Result<()> {
        let is_unreachable = matches!(error.downcast_ref(), Some(ClientError::Unreachable { .. }));
        if !is_unreachable && !error.is::<RetriableError>() {
            return Err(error);
        }
        wait.report_stall_or_time_out(&error.to_string())?;
        let is_long = wait.time_since_progress() >= LONG_WAIT;
        tokio::time::sleep(if is_long { LONG_RETRY_INTERVAL } else { RETRY_INTERVAL }).await;
        self.metadata(Some(&[])).await.map(drop)
    }

    /// Like [`Self::back_off_if_retriable`], but finds the cause of a long wait for a group coordinator.
    async fn diagnose_and_back_off(
        &mut self,
        destination: Destination<'_>,
        wait: &mut RetryState,
        mut error: Error,
    ) -> Result<()> {
        if let Destination::GroupCoordinator(group) = destination
            && error.is::<RetriableError>()
            && wait.time_since_progress() >= LONG_WAIT
            && let Some(cause) = self.diagnose_group(group).await
        {
            error = RetriableError(cause).into();
        }
        self.back_off_if_retriable(wait, error).await
    }

    /// Waits for a connection to the broker that has a role, and returns its ID.
    async fn connect_to(
        &mut self,
        destination: Destination<'_>,
        wait: &mut RetryState,
    ) -> Result<i32> {
        loop {
            let connected = match self.find_destination_broker(destination).await {
                Ok(ANY_BROKER) => Ok(ANY_BROKER),
                Ok(id) => self.connect_to_broker(id).await.map(|()| id),
                Err(error) => Err(error),
            };
            match connected {
                Ok(id) => return Ok(id),
                Err(error) => self.diagnose_and_back_off(destination, wait, error).await?,
            }
        }
    }

    async fn find_destination_broker(&mut self, destination: Destination<'_>) -> Result<i32> {
        let (key_type, key) = match destination {
            Destination::Controller => return Ok(self.controller().unwrap_or(ANY_BROKER)),
            Destination::Leader(topic, partition) => return self.leader(topic, partition).await,
            Destination::GroupCoordinator(group) => (GROUP_KEY, group),
            Destination::TransactionCoordinator(id) => (TRANSACTION_KEY, id),
        };
        let coordinator_keys = vec![key.into()];
        let request = FindCoordinatorRequest { key_type, coordinator_keys, ..Default::default() };
        let found = self.call(&request).await?.coordinators.pop();
        let found = found.context("the response does not include a coordinator")?;
        fail_if_retriable(found.error_code, || destination.why_unavailable())?;
        if let error @ ErrorCode::GroupAuthorizationFailed = found.error_code.into() {
            bail!("not authorized to access group '{key}' ({error}); {ACL_ADVICE}");
        }
        let what = format!("cannot find the coordinator of '{}'", key.escape_debug());
        check_error_code(what, found.error_code, None).map(|()| found.node_id)
    }

    /// The leader and leader epoch of each partition of a coordinator's topic. A listing of all
    /// brokers is complete only if these are the same before and after it.
    pub(crate) async fn leaders_and_epochs(
        &mut self,
        topic: &str,
    ) -> Result<BTreeMap<i32, (i32, i32)>> {
        let metadata = self.metadata(Some(&[topic.to_owned()])).await?;
        let each = metadata.topics.iter().flat_map(|it| &it.partitions).map(|it| {
            let leader = known_leader(topic, it.partition_index, it.leader_id)?;
            Ok((it.partition_index, (leader, it.leader_epoch)))
        });
        each.collect()
    }

    /// Fails with [`RetriableError`] if [`Self::leaders_and_epochs`] no longer returns `before`.
    pub(crate) async fn check_coordinators_unchanged(
        &mut self,
        topic: &str,
        before: &BTreeMap<i32, (i32, i32)>,
    ) -> Result<()> {
        if self.leaders_and_epochs(topic).await? != *before {
            bail!(RetriableError(format!("the leaders of {topic} are changing")));
        }
        Ok(())
    }

    async fn leader(&mut self, name: &str, partition: i32) -> Result<i32> {
        let metadata = self.metadata(Some(&[name.to_owned()])).await?;
        let topic = metadata.topics.first().context("the response does not include the topic")?;
        check_error_code(format!("cannot find topic '{name}'"), topic.error_code, None)?;
        let found = topic.partitions.iter().find(|it| it.partition_index == partition);
        let found =
            found.with_context(|| format!("topic '{name}' has no partition {partition}"))?;
        known_leader(name, partition, found.leader_id)
    }
}

/// Fails with [`RetriableError`] unless `leader_id`, from a Metadata response, names a broker.
pub(crate) fn known_leader(topic: &str, partition: i32, leader_id: i32) -> Result<i32> {
    if leader_id < 0 {
        let reason = Destination::Leader(topic, partition).why_unavailable();
        bail!(RetriableError(format!("{reason}; run `janus status` for details")));
    }
    Ok(leader_id)
}

#[cfg(test)]
mod tests;
