//! Forwards admin requests to the active controller as commands, and maps the results.

use std::sync::Arc;
use std::time::Duration;

use kafka::ErrorCode;
use metadata::{ClusterImage, Command, Record};
use tokio::time::Instant;

use super::RequestContext;
use super::error::ApiError;
use crate::clock::monotonic_ms;
use crate::control::SubmitError;

/// The longest time that a request waits for the controller, regardless of the client's timeout.
const TIMEOUT_MAX: Duration = Duration::from_secs(300);
/// How long to wait for the controller if the request has no timeout field. It is below the default
/// request timeout of clients.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(25);
/// The number of commands per submission to the controller. A timeout fails the whole submission.
const CHUNK: usize = 64;
/// How long a request waits before it fails, if this broker has lost contact with the controllers.
const EXPIRED_LEASE_DELAY: Duration = Duration::from_millis(500);
/// The limit on changes in one request, as in Kafka.
pub(super) const CHANGES_MAX: usize = 10_000;

/// Converts a request's `timeout_ms`, capped at [`TIMEOUT_MAX`]. Zero or less leaves no time to
/// wait, so [`forward`] fails the commands without submitting them.
pub(super) fn request_timeout(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)).min(TIMEOUT_MAX)
}

/// Awaits a controller call, but fails it once the broker's lease has expired (no contact with a
/// controller for a whole session timeout). If the lease has already expired, the failure is
/// delayed briefly, so that clients do not retry in a tight loop.
pub(super) async fn while_lease_valid<T>(
    context: &RequestContext,
    call: impl Future<Output = Result<T, SubmitError>>,
) -> Result<T, SubmitError> {
    let lease = &context.broker.membership.lease;
    let lease_expiry = async {
        let mut left = EXPIRED_LEASE_DELAY;
        loop {
            tokio::time::sleep(left).await;
            let (now_ms, until_ms) = (monotonic_ms(), lease.valid_until_ms());
            if now_ms > until_ms {
                return;
            }
            left = Duration::from_millis((until_ms - now_ms + 1).unsigned_abs());
        }
    };
    tokio::select! {
        result = call => result,
        () = lease_expiry => Err(SubmitError::Disconnected),
    }
}

/// Submits `commands` to the active controller, and waits until this broker's image reflects them.
/// Returns one result for each command. A command without a response fails with REQUEST_TIMED_OUT
/// after `timeout`, or with NOT_CONTROLLER once this broker's lease has expired. In both cases it
/// may still take effect.
pub(super) async fn forward(
    context: &RequestContext,
    commands: &[Command],
    timeout: Duration,
) -> Vec<Result<Vec<Record>, ApiError>> {
    if commands.len() > CHANGES_MAX {
        let error = ApiError::new(
            ErrorCode::PolicyViolation,
            format!(
                "Unable to perform excessively large batch operation: {} changes in one request, \
                 and {CHANGES_MAX} is the most; send several requests",
                commands.len()
            ),
        );
        return commands.iter().map(|_| Err(error.clone())).collect();
    }
    let deadline = Instant::now() + timeout;
    let mut outcomes = Vec::with_capacity(commands.len());
    let requester = context.requester();
    let mut lease_expired = false;
    for commands in commands.chunks(CHUNK) {
        let left = deadline.saturating_duration_since(Instant::now());
        let result = if lease_expired {
            Err(SubmitError::Disconnected)
        } else if left.is_zero() {
            Err(SubmitError::TimedOut)
        } else {
            let controller = &context.broker.membership.controller;
            while_lease_valid(context, controller.submit(commands, &requester, left)).await
        };
        match result {
            Ok(result) => {
                outcomes.extend(result.into_iter().map(|it| it.map_err(ApiError::from)));
            }
            Err(error) => {
                lease_expired = matches!(error, SubmitError::Disconnected);
                outcomes.extend(commands.iter().map(|_| Err(ApiError::from(error.clone()))));
            }
        }
    }
    outcomes
}

/// Forwards the commands that passed validation. Returns one outcome for each item.
pub(super) async fn forward_valid(
    context: &RequestContext,
    items: Vec<Result<Command, ApiError>>,
) -> Vec<Result<(), ApiError>> {
    let commands: Vec<Command> = items.iter().flatten().cloned().collect();
    let mut outcomes = forward(context, &commands, DEFAULT_TIMEOUT).await.into_iter();
    let mut next = |_| outcomes.next().expect("one outcome per command").map(drop);
    items.into_iter().map(|item| item.and_then(&mut next)).collect()
}

/// Returns a metadata image that includes every change committed before this call, even changes
/// made through other brokers.
pub(super) async fn catch_up_and_load_image(
    context: &RequestContext,
) -> Result<Arc<ClusterImage>, ApiError> {
    while_lease_valid(context, context.broker.membership.controller.catch_up(DEFAULT_TIMEOUT))
        .await?;
    Ok(context.broker.image())
}
