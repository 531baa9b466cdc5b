//! Tracks the processes whose broker registration is rejected.
//!
//! A broker that restarts after a crash is rejected until its previous session expires, which is
//! normal. If the registered broker still sends heartbeats a session timeout later, the process is
//! a duplicate. It then stays rejected, so that it cannot take the id when that broker restarts.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use grpc::RejectedBroker;
use metadata::control::RegisterBroker;
use metadata::{BrokerId, ControlError, Uuid};
use tokio::time::Instant;
use util::locks;

/// A rejected broker process is presumed to have exited after this long without a new attempt to
/// register.
const EXPIRY: Duration = Duration::from_secs(5);
const PROCESSES_MAX: usize = 64;

/// The rejected registrations, by broker id and incarnation id.
type Rejections = BTreeMap<(BrokerId, Uuid), Rejection>;

pub(crate) struct RejectedBrokers {
    session_timeout: Duration,
    rejections: Mutex<Rejections>,
}

struct Rejection {
    endpoint: String,
    error: ControlError,
    first: Instant,
    last: Instant,
    /// Whether the registration has been rejected for longer than a session timeout. If so, the
    /// cause cannot be the leftover session of a crashed broker.
    is_confirmed: bool,
}

impl Rejection {
    fn is_duplicate(&self) -> bool {
        matches!(self.error, ControlError::DuplicateBrokerRegistration(_))
    }
}

impl RejectedBrokers {
    pub(crate) fn new(session_timeout: Duration) -> Self {
        Self { session_timeout, rejections: Mutex::default() }
    }

    /// Rejects the registration of a process that is known to duplicate another broker's id.
    pub(crate) fn reject_known_duplicate(
        &self,
        request: &RegisterBroker,
        now: Instant,
    ) -> Result<(), ControlError> {
        match self.lock_unexpired(now).get_mut(&(request.id, request.incarnation)) {
            Some(it) if it.is_confirmed && it.is_duplicate() => {
                it.last = now;
                Err(it.error.clone())
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn record_registration_outcome(
        &self,
        request: &RegisterBroker,
        error: Option<&ControlError>,
        now: Instant,
    ) {
        let (mut rejections, key) = (self.lock_unexpired(now), (request.id, request.incarnation));
        let before = rejections.remove(&key);
        let Some(error) = error.filter(|_| rejections.len() < PROCESSES_MAX) else { return };
        let mut rejection = before.filter(|it| it.error == *error).unwrap_or_else(|| {
            let endpoint = request
                .listeners
                .first()
                .map(|it| config::address::format_host_port(&it.host, it.port));
            let (endpoint, error) = (endpoint.unwrap_or_default(), error.clone());
            Rejection { endpoint, error, first: now, last: now, is_confirmed: false }
        });
        rejection.last = now;
        if !rejection.is_duplicate() && self.confirm_if_persistent(&mut rejection) {
            tracing::warn!("Rejecting the registration of broker {}: {error}", request.id);
        }
        rejections.insert(key, rejection);
    }

    pub(crate) fn confirm_duplicates_on_heartbeat(&self, id: BrokerId, now: Instant) {
        for (_, rejection) in self.lock_unexpired(now).iter_mut().filter(|(key, _)| key.0 == id) {
            if rejection.is_duplicate() && self.confirm_if_persistent(rejection) {
                tracing::error!(
                    "Rejecting a second process with the id of broker {id}, which advertises {}; \
                     stop it, or give it a unique node.id",
                    rejection.endpoint.escape_debug()
                );
            }
        }
    }

    pub(crate) fn confirmed_rejections(&self, now: Instant) -> Vec<RejectedBroker> {
        let rejections = self.lock_unexpired(now);
        let confirmed = rejections.iter().filter(|(_, it)| it.is_confirmed);
        confirmed
            .map(|((id, _), it)| RejectedBroker {
                id: *id,
                endpoint: it.endpoint.clone(),
                reason: it.error.to_string(),
            })
            .collect()
    }

    /// Marks a rejection as confirmed once it has lasted longer than a session timeout. Returns
    /// true only the first time.
    fn confirm_if_persistent(&self, rejection: &mut Rejection) -> bool {
        rejection.last - rejection.first > self.session_timeout
            && !std::mem::replace(&mut rejection.is_confirmed, true)
    }

    fn lock_unexpired(&self, now: Instant) -> MutexGuard<'_, Rejections> {
        let mut rejections = locks::lock(&self.rejections);
        rejections.retain(|_, it| now - it.last < EXPIRY);
        rejections
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registration(incarnation: u128) -> RegisterBroker {
        RegisterBroker {
            id: 3,
            incarnation: Uuid::from_u128(incarnation),
            listeners: Vec::new(),
            rack: None,
            log_dirs: Vec::new(),
            previous_epoch: None,
        }
    }

    #[test]
    fn only_a_process_that_runs_alongside_the_broker_stays_rejected() {
        let (rejected, start) = (RejectedBrokers::new(Duration::from_secs(3)), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        let error = ControlError::DuplicateBrokerRegistration(3);
        rejected.record_registration_outcome(&registration(1), Some(&error), at(0));
        rejected.confirm_duplicates_on_heartbeat(3, at(1));
        rejected.record_registration_outcome(&registration(1), Some(&error), at(4));
        rejected.confirm_duplicates_on_heartbeat(2, at(4));
        assert_eq!(
            rejected.reject_known_duplicate(&registration(1), at(4)),
            Ok(()),
            "broker 3 may have crashed"
        );
        assert_eq!(rejected.confirmed_rejections(at(4)), []);

        rejected.confirm_duplicates_on_heartbeat(3, at(5));
        assert_eq!(rejected.reject_known_duplicate(&registration(1), at(6)), Err(error));
        assert_eq!(
            rejected.reject_known_duplicate(&registration(2), at(6)),
            Ok(()),
            "the restarted broker"
        );
        assert_eq!(rejected.confirmed_rejections(at(10)).len(), 1);
        assert_eq!(rejected.confirmed_rejections(at(11)), [], "the duplicate has exited");
    }
}
