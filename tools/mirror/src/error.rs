//! The errors of the copier and the commands, and the retry loop of the commands.

use std::fmt;
use std::time::Duration;

use admin_client::{ClientError, WaitPolicy};
use kafka::ErrorCode;
use mirror_protocol::Failure;
use security::Operation;

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// The longest text of a broker that an error repeats.
const QUOTED_CHARS_MAX: usize = 300;

pub(crate) type Result<T, E = MirrorError> = std::result::Result<T, E>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Source,
    Target,
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Source => "the source",
            Self::Target => "the target",
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MirrorError {
    /// An argument is wrong.
    #[error("{0}")]
    Usage(String),
    /// The same attempt may succeed later.
    #[error("{0}")]
    NotYet(String),
    #[error("{side} is unreachable: {reason}")]
    Unreachable { side: Side, reason: String },
    /// The principal lacks a permission.
    #[error("{0}")]
    Denied(String),
    /// The broker does not serve the request.
    #[error("{0}")]
    Unsupported(String),
    /// A group keeps its offsets while it has members.
    #[error("group {} has members in the target, and keeps its offsets there", quoted(.0))]
    HasMembers(String),
    /// An operator must change something else first.
    #[error("{0}")]
    Rejected(String),
}

impl MirrorError {
    pub(crate) fn is_retriable(&self) -> bool {
        matches!(self, Self::NotYet(_) | Self::Unreachable { .. })
    }

    pub(crate) fn of_client(side: Side, error: &ClientError) -> Self {
        let reason = quoted(&error.to_string());
        match (error, side) {
            (ClientError::Unreachable { .. }, _) => Self::Unreachable { side, reason },
            (ClientError::Authentication { .. }, Side::Source) => Self::Rejected(format!(
                "{side}: {}",
                reason.replace("--command-config", "--source")
            )),
            (ClientError::Unsupported { message: "MirrorRequest", address }, _) => {
                Self::Unsupported(format!(
                    "the broker at {address} has no mirrors; it must run Janus"
                ))
            }
            (ClientError::Unsupported { .. }, _) => Self::Unsupported(format!("{side}: {reason}")),
            _ => Self::Rejected(format!("{side}: {reason}")),
        }
    }

    /// The error for a response with `code`. `action` continues "cannot".
    pub(crate) fn of_code(side: Side, action: impl fmt::Display, code: ErrorCode) -> Self {
        Self::of_failure(side, action, &Failure::new(code, code.name()))
    }

    pub(crate) fn of_failure(side: Side, action: impl fmt::Display, failure: &Failure) -> Self {
        let text = format!("cannot {action} in {side}: {}", quoted(&failure.message));
        match failure.code().retriable() {
            true => Self::NotYet(text),
            false => Self::Rejected(text),
        }
    }

    /// `kind` is `topic` or `group`.
    pub(crate) fn missing_permission(
        side: Side,
        needed: Operation,
        kind: &str,
        name: &str,
    ) -> Self {
        Self::Denied(format!(
            "the {needed} permission on {kind} {} is missing in {side}",
            quoted(name)
        ))
    }

    pub(crate) fn incomplete_response(side: Side) -> Self {
        Self::NotYet(format!("a response of {side} does not match its request"))
    }
}

/// Fails unless `code` is 0. `action` continues "cannot".
pub(crate) fn check(side: Side, action: impl fmt::Display, code: i16) -> Result<()> {
    match ErrorCode::from(code) {
        ErrorCode::None => Ok(()),
        code => Err(MirrorError::of_code(side, action, code)),
    }
}

/// Shortens text that a broker has chosen, and removes its control characters.
pub(crate) fn quoted(text: &str) -> String {
    text.chars().take(QUOTED_CHARS_MAX).map(|it| if it.is_control() { ' ' } else { it }).collect()
}

/// Repeats `attempt` while its error is retriable, up to the policy's timeout.
pub(crate) async fn retry<T>(
    policy: &WaitPolicy,
    mut attempt: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let mut wait = policy.start();
    loop {
        match attempt().await {
            Err(error) if error.is_retriable() => {
                let waited = wait.report_stall_or_time_out(&error.to_string());
                waited.map_err(|timed_out| MirrorError::Rejected(timed_out.to_string()))?;
            }
            outcome => return outcome,
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}
