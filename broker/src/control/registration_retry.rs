//! Decides for how long a broker repeats a registration that the controller rejects.

use metadata::ControlError;

const LOG_INTERVAL_MS: i64 = 10_000;
/// The registration timeout restarts if two rejected registrations are further apart than this.
/// Such a gap means that no controller was active, and a newly active controller restarts all
/// broker session timers.
const PAUSE_MS_MAX: i64 = 5_000;

/// Tracks one uninterrupted series of rejected broker registrations.
#[derive(Default)]
pub(super) struct RegistrationRetry {
    first_ms: i64,
    last_ms: Option<i64>,
    next_log_ms: i64,
}

impl RegistrationRetry {
    pub(super) fn log_rejection_and_should_retry(
        &mut self,
        error: &ControlError,
        now_ms: i64,
        timeout_ms: i64,
    ) -> bool {
        if self.last_ms.replace(now_ms).is_none_or(|last_ms| now_ms - last_ms > PAUSE_MS_MAX) {
            (self.first_ms, self.next_log_ms) = (now_ms, now_ms);
        }
        if now_ms >= self.next_log_ms {
            self.next_log_ms = now_ms + LOG_INTERVAL_MS;
            tracing::warn!("the registration was rejected: {error}; retrying");
        }
        let is_misconfigured = matches!(
            error,
            ControlError::DuplicateBrokerRegistration(_)
                | ControlError::InvalidRequest(_)
                | ControlError::WeakerAccessRules(_)
        );
        !is_misconfigured || now_ms - self.first_ms < timeout_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_without_a_controller_does_not_count_toward_the_timeout() {
        let mut retry = RegistrationRetry::default();
        let error = ControlError::DuplicateBrokerRegistration(1);
        let retries = [0, 4, 60, 64, 68]
            .map(|seconds| retry.log_rejection_and_should_retry(&error, seconds * 1000, 8000));
        assert_eq!(retries, [true, true, true, true, false]);
    }
}
