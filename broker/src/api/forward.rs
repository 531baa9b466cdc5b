//! Admin requests end in commands to the controller: how they get there, and what comes back.

use std::sync::Arc;
use std::time::Duration;

use kafka::ErrorCode;
use metadata::{ClusterImage, Command, Record};
use tokio::time::Instant;

use super::Context;
use super::refusal::Refusal;
use crate::clock::monotonic_ms;
use crate::control::SubmitError;

/// Longest time that any request waits for the controller, whatever the client asks for.
const TIMEOUT_MAX: Duration = Duration::from_secs(300);
/// For requests that carry no timeout. It is below the default request timeout of clients.
pub(super) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(25);
/// Commands that are decided, and that fail to be answered, together.
const CHUNK: usize = 64;
/// How long a request waits at a broker that cannot reach a controller.
const CUT_OFF_PAUSE: Duration = Duration::from_millis(500);
/// Changes in one request, as in Kafka.
pub(super) const CHANGES_MAX: usize = 10_000;

/// The time that a request gives the cluster. Nothing can be done in none at all.
pub(super) fn request_timeout(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0)).min(TIMEOUT_MAX)
}

/// Asks the controller for something, and gives up when the broker's lease has run out: it has heard from no
/// controller for a whole session. Where that is so already, the answer waits a moment all the same, or
/// clients would come back at once, again and again.
pub(super) async fn while_in_touch<T>(
    context: &Context,
    asked: impl Future<Output = Result<T, SubmitError>>,
) -> Result<T, SubmitError> {
    let lease = &context.broker.membership.lease;
    let cut_off = async {
        let mut left = CUT_OFF_PAUSE;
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
        answered = asked => answered,
        () = cut_off => Err(SubmitError::CutOff),
    }
}

/// Asks the active controller for all of `commands`, and waits until this broker's own image shows
/// their effects. One outcome for each command: what is not answered within `timeout` is
/// REQUEST_TIMED_OUT, what is not answered before this broker has lost touch with the controllers is
/// NOT_CONTROLLER, and both may be carried out all the same.
pub(super) async fn forward(
    context: &Context,
    commands: &[Command],
    timeout: Duration,
) -> Vec<Result<Vec<Record>, Refusal>> {
    if commands.len() > CHANGES_MAX {
        let refusal = Refusal::new(
            ErrorCode::PolicyViolation,
            format!(
                "Unable to perform excessively large batch operation: {} changes in one request, \
                 and {CHANGES_MAX} is the most; send several requests",
                commands.len()
            ),
        );
        return commands.iter().map(|_| Err(refusal.clone())).collect();
    }
    let deadline = Instant::now() + timeout;
    let mut outcomes = Vec::with_capacity(commands.len());
    let requester = context.requester();
    let mut is_cut_off = false;
    for commands in commands.chunks(CHUNK) {
        let left = deadline.saturating_duration_since(Instant::now());
        let answered = if is_cut_off {
            Err(SubmitError::CutOff)
        } else if left.is_zero() {
            Err(SubmitError::TimedOut)
        } else {
            let controller = &context.broker.membership.controller;
            while_in_touch(context, controller.submit(commands, &requester, left)).await
        };
        match answered {
            Ok(answered) => {
                outcomes.extend(answered.into_iter().map(|it| it.map_err(Refusal::from)));
            }
            Err(error) => {
                is_cut_off = matches!(error, SubmitError::CutOff);
                outcomes.extend(commands.iter().map(|_| Err(Refusal::from(error.clone()))));
            }
        }
    }
    outcomes
}

/// Forwards the commands that passed validation. Returns one outcome for each item.
pub(super) async fn forward_valid(
    context: &Context,
    items: Vec<Result<Command, Refusal>>,
) -> Vec<Result<(), Refusal>> {
    let commands: Vec<Command> = items.iter().flatten().cloned().collect();
    let mut outcomes = forward(context, &commands, DEFAULT_TIMEOUT).await.into_iter();
    let mut next = |_| outcomes.next().expect("one outcome per command").map(drop);
    items.into_iter().map(|item| item.and_then(&mut next)).collect()
}

/// An image with every change that was committed before this call, through any broker.
pub(super) async fn current_image(context: &Context) -> Result<Arc<ClusterImage>, Refusal> {
    while_in_touch(context, context.broker.membership.controller.catch_up(DEFAULT_TIMEOUT)).await?;
    Ok(context.broker.image())
}
