//! Logs authorization decisions. Denials are rate-limited per principal, so one cannot hide those of another.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::authorizer::{Action, Client, Decision};
use crate::principal::Principal;
use crate::token_bucket::{RateLimit, TokenBuckets};

/// The logger name of audit events.
pub const AUDIT_TARGET: &str = "audit";

const DENIALS: RateLimit = RateLimit::new(10.0, Duration::from_secs(20));
/// The maximum length of a name in an audit log line. Longer names are truncated.
const NAME_BYTES_MAX: usize = 512;

#[derive(Debug, Default)]
pub struct AuditLog {
    budgets: TokenBuckets<Principal>,
    denials: AtomicU64,
    /// The number of denials that the rate limit has suppressed since the last logged one.
    suppressed: AtomicU64,
}

impl AuditLog {
    /// How many denials there were, logged or not.
    pub fn denial_count(&self) -> u64 {
        self.denials.load(Ordering::Relaxed)
    }

    /// Logs an authorization decision. `now` reads a monotonic clock, and is called only for a
    /// denial.
    pub fn record(
        &self,
        request: &str,
        client: Client<'_>,
        action: Action<'_>,
        decision: &Decision,
        audit_only: bool,
        now: impl FnOnce() -> Duration,
    ) {
        let event = || format_audit_event(request, client, action);
        if *decision == Decision::Allowed {
            return tracing::debug!(target: AUDIT_TARGET, "Allowed {}", event());
        }
        self.denials.fetch_add(1, Ordering::Relaxed);
        if self.budgets.try_charge(client.principal, DENIALS, 1.0, now()).is_err() {
            self.suppressed.fetch_add(1, Ordering::Relaxed);
            return;
        }
        let verdict = if audit_only { "Would deny" } else { "Denied" };
        let reason = match decision {
            Decision::DeniedBy(acl) => acl.to_string(),
            _ => "no matching ACL".to_owned(),
        };
        let suppressed = match self.suppressed.swap(0, Ordering::Relaxed) {
            0 => String::new(),
            count => format!(" suppressed={count}"),
        };
        tracing::info!(target: AUDIT_TARGET, "{verdict} {} reason={:?}{suppressed}", event(), truncate(&reason));
    }
}

fn format_audit_event(request: &str, client: Client<'_>, action: Action<'_>) -> String {
    format!(
        "{} on {} {:?}: principal={:?} host={} client={:?} request={request}",
        action.operation,
        action.resource_type,
        truncate(action.name),
        truncate(client.principal.as_str()),
        client.address.to_canonical(),
        truncate(client.id),
    )
}

fn truncate(text: &str) -> &str {
    &text[..text.floor_char_boundary(NAME_BYTES_MAX)]
}
